//! The datagrams of diagnostics: this agent's questions, and its answers to those of others.

use super::{DiagnosticStep, LinkTests, NEWCOMER, NEWCOMER_SUBJECTS};
use crate::core::Outgoing;
use crate::core::context::Cx;
use crate::core::deadline::AgentTimer;
use crate::core::event::Event;
use crate::core::members::Peers;
use crate::model::{Instant, NodeKey};
use crate::wire::DatagramBuilder;
use crate::wire::exam::Exam;
use crate::wire::frame::{FRAME_OVERHEAD_BYTES, Frame};
use rand::RngExt as _;
use std::net::SocketAddr;

/// Padding of a small question in bytes, so that its answer is not larger.
const SMALL_PADDING: u16 = 40;

impl LinkTests {
    /// Begins a diagnostic of the paths to these members. Returns false if one is under way, or the agent ends.
    pub(crate) fn examine(&mut self, members: &[NodeKey], peers: &Peers, cx: &mut Cx) -> bool {
        let known = |key: &NodeKey| peers.get(*key).map(|peer| (*key, peer.addr));
        let subjects: Vec<(NodeKey, SocketAddr)> = members.iter().filter_map(known).collect();
        let begins = cx.own.serves_host() && self.begin(cx.rng.random(), &subjects, cx.now);
        if begins {
            self.handle_timeout(peers, cx);
        }
        begins
    }

    /// Returns unsealed questions of the running diagnostic, which must be sent at once and from a new port.
    pub(crate) fn newcomer_questions(&mut self, cx: &mut Cx) -> Vec<Outgoing> {
        let Some(running) = &mut self.running else { return Vec::new() };
        // A sample ends with its live members.
        let subjects = running.links.iter().rev().take(NEWCOMER_SUBJECTS);
        running.asked_as_newcomer = subjects.map(|link| (link.key, link.addr)).collect();
        let mut questions = Vec::new();
        for (to, addr) in &running.asked_as_newcomer {
            for number in [0, 1].map(|copy| running.number | NEWCOMER | copy) {
                let exam = Exam::Question { number, from: cx.own.key(), to: *to };
                questions.push(padded(*addr, exam, 0, SMALL_PADDING, cx));
            }
        }
        questions
    }

    fn inquire_about_newcomer(&self, round: u32, cx: &mut Cx) {
        let Some(running) = self.running.as_ref().filter(|running| round + 1 == running.first_rounds())
        else {
            return;
        };
        for (to, addr) in &running.asked_as_newcomer {
            let exam =
                Exam::Inquiry { number: running.number | NEWCOMER, asker: cx.own.key(), to: *to, about: *to };
            cx.out.send(*addr, &[Frame::Exam(exam)]);
        }
    }

    pub(crate) fn poll_timeout(&self, cx: &Cx) -> Option<(Instant, AgentTimer)> {
        self.next().filter(|_| cx.own.serves_host()).map(|at| (at, AgentTimer::Diagnostic))
    }

    pub(crate) fn handle_timeout(&mut self, peers: &Peers, cx: &mut Cx) {
        while cx.own.serves_host()
            && let Some(step) = self.due(cx.now)
        {
            match step {
                DiagnosticStep::Ask(round) => {
                    self.inquire_about_newcomer(round, cx);
                    for (to, addr, number, full) in self.questions(round, cx.now) {
                        let exam = Exam::Question { number, from: cx.own.key(), to };
                        let size = if full { cx.config.plain_bytes_max() } else { 0 };
                        send_padded(addr, exam, size, SMALL_PADDING, cx);
                    }
                }
                DiagnosticStep::Inquire(attempt) => self.inquire(attempt, peers, cx),
                DiagnosticStep::End => cx.out.emit(Event::Examined(self.end().unwrap_or_default())),
            }
        }
    }

    fn inquire(&mut self, attempt: usize, peers: &Peers, cx: &mut Cx) {
        for (number, about, helpers) in self.inquiries(attempt, peers) {
            for to in helpers {
                if let Some(addr) = peers.get(to).map(|peer| peer.addr) {
                    let exam = Exam::Inquiry { number, asker: cx.own.key(), to, about };
                    cx.out.send(addr, &[Frame::Exam(exam)]);
                }
            }
        }
    }

    /// Handles a diagnostic frame that came in a datagram of `bytes` bytes, without its seal.
    pub(crate) fn handle_exam(
        &mut self,
        from: SocketAddr,
        exam: &Exam,
        bytes: usize,
        peers: &Peers,
        cx: &mut Cx,
    ) {
        if !cx.own.serves_host() {
            return;
        }
        match *exam {
            Exam::Question { number, from: asker, to } => {
                if to != cx.own.key() || !self.serves(asker, peers, cx) {
                    return;
                }
                self.note_arrived(asker, number);
                let unix_ms = self.wall(cx.now).unwrap_or(0);
                let answer = Exam::Answer { number, from: cx.own.key(), saw: from, unix_ms };
                let size = bytes.min(cx.config.plain_bytes_max());
                let mut bare = DatagramBuilder::new(cx.out.datagrams.cluster, size);
                // An answer that is larger than its question could be used to flood others.
                if bare.push(&Frame::Exam(answer)) {
                    send_padded(from, answer, size, 0, cx);
                } else {
                    cx.out.count_drop("exam_refused");
                }
            }
            Exam::Answer { number, from: key, saw, unix_ms } => {
                if !self.answered(number, key, saw, unix_ms, cx.now) {
                    cx.out.count_drop("exam_refused");
                }
            }
            Exam::Inquiry { number, asker, to, about } => {
                if to != cx.own.key() || !self.serves(asker, peers, cx) {
                    return;
                }
                if about == cx.own.key() {
                    let arrived = self.arrived(asker, number);
                    let report = Exam::Report { number, asker, about, arrived };
                    cx.out.send(from, &[Frame::Exam(report)]);
                } else if let Some(addr) = peers.get(about).map(|peer| peer.addr) {
                    let exam = Exam::Inquiry { number, asker, to: about, about };
                    cx.out.send(addr, &[Frame::Exam(exam)]);
                }
            }
            Exam::Report { number, asker, about, arrived } if asker == cx.own.key() => {
                if !self.reported(number, about, arrived) {
                    cx.out.count_drop("exam_refused");
                }
            }
            Exam::Report { asker, about, .. } => {
                if self.serves(asker, peers, cx)
                    && peers.get(about).is_some_and(|peer| peer.addr == from)
                    && let Some(addr) = peers.get(asker).map(|peer| peer.addr)
                {
                    cx.out.send(addr, &[Frame::Exam(*exam)]);
                }
            }
        }
    }

    /// Whether to do work for a diagnostic of `asker`. It must be a member, and the rate is limited.
    fn serves(&mut self, asker: NodeKey, peers: &Peers, cx: &mut Cx) -> bool {
        if peers.get(asker).is_none() {
            cx.out.count_drop("exam_refused");
            return false;
        }
        let admitted = self.admits(cx.now);
        if !admitted {
            cx.out.count_drop("over_rate");
        }
        admitted
    }
}

fn send_padded(to: SocketAddr, exam: Exam, size: usize, least: u16, cx: &mut Cx) {
    let datagram = padded(to, exam, size, least, cx);
    cx.out.datagrams.push(datagram);
}

/// `exam`, padded to `size` bytes before it is sealed, with at least `least` bytes of padding.
fn padded(to: SocketAddr, exam: Exam, size: usize, least: u16, cx: &mut Cx) -> Outgoing {
    let mut datagram = cx.out.datagrams.build(cx.config.plain_bytes_max());
    datagram.push(&Frame::Exam(exam));
    let used = cx.config.plain_bytes_max() - datagram.room() - FRAME_OVERHEAD_BYTES;
    let fill = size.saturating_sub(used + FRAME_OVERHEAD_BYTES);
    let fill = u16::try_from(fill).unwrap_or(u16::MAX).max(least);
    if fill > 0 {
        datagram.push(&Frame::Padding(fill));
    }
    Outgoing { to, bytes: datagram.finish() }
}
