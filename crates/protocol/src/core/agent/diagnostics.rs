//! Diagnostics of the paths to other members, and answers to the diagnostics of others.

use super::Agent;
use crate::core::diagnostics::{DiagnosticStep, LinkTests};
use crate::core::event::Event;
use crate::core::transport::unknown_senders::{UnknownSender, UnknownSenders};
use crate::model::{Generation, Instant, NodeKey};
use crate::wire::exam::Exam;
use crate::wire::frame::{FRAME_OVERHEAD_BYTES, Frame};
use crate::wire::seal::SEAL_BYTES;
use crate::wire::{DatagramBuilder, Dropped};
use rand::RngExt;
use std::net::SocketAddr;

/// Padding of a small question in bytes, so that its answer is not larger.
const SMALL_PADDING: u16 = 40;

/// Diagnostics of links, and senders that this agent has no link with.
pub(super) struct PathDiagnostics {
    link_tests: LinkTests,
    pub(super) unknown_senders: UnknownSenders,
}

impl PathDiagnostics {
    pub(super) fn new(now: Instant) -> Self {
        Self { link_tests: LinkTests::new(now), unknown_senders: UnknownSenders::default() }
    }

    pub(super) fn next_deadline(&self) -> Option<(Instant, &'static str)> {
        self.link_tests.next().map(|at| (at, "diagnostic"))
    }
}

impl Agent {
    // ---- getters

    /// Senders whose datagrams are dropped, and why. Source addresses can be forged.
    pub fn unknown_senders(&self) -> impl Iterator<Item = &UnknownSender> {
        self.diagnostics.unknown_senders.iter()
    }

    /// The former name of [`Self::unknown_senders`].
    #[deprecated(note = "renamed to `unknown_senders`")]
    pub fn strangers(&self) -> impl Iterator<Item = &UnknownSender> {
        self.unknown_senders()
    }

    /// Join addresses that did not answer, and at which no live member is known.
    pub fn unanswered_joins(&self) -> impl Iterator<Item = SocketAddr> {
        self.join.unanswered().filter(|addr| !self.members.peers().is_live_at(*addr))
    }

    // ---- commands

    /// Sets the wall clock time. Other agents compare it with theirs, and it limits generations and ends a migration.
    pub fn set_wall_clock(&mut self, unix_ms: u64, now: Instant) {
        self.cx.at(now);
        self.diagnostics.link_tests.set_wall(unix_ms, now);
        self.set_generation_max(Generation::max_at(unix_ms));
        self.follow_wall_clock(unix_ms, now);
    }

    /// Tests whether datagrams reach these members and come back. [`Event::Examined`] reports the result.
    /// Unknown members are skipped. Returns `false` if a diagnostic is already under way or the agent is
    /// leaving.
    pub fn examine(&mut self, members: &[NodeKey], now: Instant) -> bool {
        self.cx.at(now);
        let peers = self.members.peers();
        let known = |key: &NodeKey| peers.get(*key).map(|peer| (*key, peer.addr));
        let subjects: Vec<(NodeKey, SocketAddr)> = members.iter().filter_map(known).collect();
        let begins = self.cx.own.serves_host()
            && self.diagnostics.link_tests.begin(self.cx.rng.random(), &subjects, now);
        if begins {
            self.run_link_tests(now);
        }
        begins
    }

    // ---- internal

    pub(super) fn run_link_tests(&mut self, now: Instant) {
        while let Some(step) = self.diagnostics.link_tests.due(now) {
            match step {
                DiagnosticStep::Ask(round) => {
                    for (to, addr, number, full) in self.diagnostics.link_tests.questions(round, now) {
                        let exam = Exam::Question { number, from: self.cx.own.key(), to };
                        let size = if full { self.cx.config.plain_bytes_max() } else { 0 };
                        self.send_padded(addr, exam, size, SMALL_PADDING);
                    }
                }
                DiagnosticStep::Inquire => self.inquire(),
                DiagnosticStep::End => {
                    let found = self.diagnostics.link_tests.end().unwrap_or_default();
                    self.cx.out.emit(Event::Examined(found));
                }
            }
        }
    }

    fn inquire(&mut self) {
        for (number, about, helpers) in self.diagnostics.link_tests.inquiries(self.members.peers().live()) {
            for to in helpers {
                if let Some(addr) = self.members.peers().get(to).map(|peer| peer.addr) {
                    let exam = Exam::Inquiry { number, asker: self.cx.own.key(), to, about };
                    self.cx.out.send(addr, &[Frame::Exam(exam)]);
                }
            }
        }
    }

    /// Sends `exam`, padded to `size` bytes before it is sealed, with at least `least` bytes of padding.
    fn send_padded(&mut self, to: SocketAddr, exam: Exam, size: usize, least: u16) {
        let mut datagram = self.cx.out.datagrams.build(self.cx.config.plain_bytes_max());
        datagram.push(&Frame::Exam(exam));
        let used = self.cx.config.plain_bytes_max() - datagram.room() - FRAME_OVERHEAD_BYTES;
        let fill = size.saturating_sub(used + FRAME_OVERHEAD_BYTES);
        let fill = u16::try_from(fill).unwrap_or(u16::MAX).max(least);
        if fill > 0 {
            datagram.push(&Frame::Padding(fill));
        }
        self.cx.out.datagrams.push(crate::core::Outgoing { to, bytes: datagram.finish() });
    }

    /// Handles a diagnostic frame that came in a datagram of `bytes` bytes.
    pub(super) fn handle_diagnostic(&mut self, from: SocketAddr, exam: &Exam, bytes: usize, now: Instant) {
        if !self.cx.own.serves_host() {
            return;
        }
        match *exam {
            Exam::Question { number, from: asker, to } => {
                if to != self.cx.own.key() || !self.serves(asker, now) {
                    return;
                }
                self.diagnostics.link_tests.note_arrived(asker, number);
                let unix_ms = self.diagnostics.link_tests.wall(now).unwrap_or(0);
                let answer = Exam::Answer { number, from: self.cx.own.key(), saw: from, unix_ms };
                let seal = if self.keys.sealing.is_some() { SEAL_BYTES } else { 0 };
                let size = bytes.saturating_sub(seal).min(self.cx.config.plain_bytes_max());
                let mut bare = DatagramBuilder::new(self.cx.out.datagrams.cluster, size);
                // An answer that is larger than its question could be used to flood others.
                if bare.push(&Frame::Exam(answer)) {
                    self.send_padded(from, answer, size, 0);
                } else {
                    self.cx.out.count_drop("exam_refused");
                }
            }
            Exam::Answer { number, from: key, saw, unix_ms } => {
                if !self.diagnostics.link_tests.answered((number, key), (saw, unix_ms), now) {
                    self.cx.out.count_drop("exam_refused");
                }
            }
            Exam::Inquiry { number, asker, to, about } => {
                if to != self.cx.own.key() || !self.serves(asker, now) {
                    return;
                }
                if about == self.cx.own.key() {
                    let arrived = self.diagnostics.link_tests.arrived(asker, number);
                    let report = Exam::Report { number, asker, about, arrived };
                    self.cx.out.send(from, &[Frame::Exam(report)]);
                } else if let Some(addr) = self.members.peers().get(about).map(|peer| peer.addr) {
                    let exam = Exam::Inquiry { number, asker, to: about, about };
                    self.cx.out.send(addr, &[Frame::Exam(exam)]);
                }
            }
            Exam::Report { number, asker, about, arrived } if asker == self.cx.own.key() => {
                if !self.diagnostics.link_tests.reported(number, about, arrived) {
                    self.cx.out.count_drop("exam_refused");
                }
            }
            Exam::Report { asker, about, .. } => {
                if self.serves(asker, now)
                    && self.members.peers().get(about).is_some_and(|peer| peer.addr == from)
                    && let Some(addr) = self.members.peers().get(asker).map(|peer| peer.addr)
                {
                    self.cx.out.send(addr, &[Frame::Exam(*exam)]);
                }
            }
        }
    }

    /// Whether to do work for a diagnostic of `asker`. It must be a member, and the rate is limited.
    fn serves(&mut self, asker: NodeKey, now: Instant) -> bool {
        if self.members.peers().get(asker).is_none() {
            self.cx.out.count_drop("exam_refused");
            return false;
        }
        let admitted = self.diagnostics.link_tests.admits(now);
        if !admitted {
            self.cx.out.count_drop("over_rate");
        }
        admitted
    }

    /// Records the sender of a dropped datagram, if the reason says something about the configuration of this
    /// host or the sender's.
    pub(super) fn note_unknown_sender(&mut self, from: SocketAddr, why: Dropped, now: Instant) {
        match why {
            Dropped::Oversize
            | Dropped::Version
            | Dropped::UnknownKey
            | Dropped::OtherCluster
            | Dropped::Unsealed
            | Dropped::Malformed
            | Dropped::Forged => self.diagnostics.unknown_senders.note(from, why.as_str(), None, now),
            Dropped::Replayed => {}
        }
    }
}
