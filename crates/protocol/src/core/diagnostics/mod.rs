//! Diagnostics of the paths to other members: whether datagrams arrive and come back, up to which size, and
//! in which direction they get lost. The results do not change what this agent believes about its members.
//!
//! The agent sends each tested member a small and a full-sized question, up to three times while there is no
//! answer. The member answers with as many bytes. If a question stays unanswered, the agent asks other
//! members whether it arrived. If it did, the path back is broken, otherwise the path there. An answering
//! agent remembers only the numbers of the last questions, and limits the rate of its answers.

mod exchange;

use crate::core::bucket::{Bucket, Rate};
use crate::model::{Instant, NodeKey};
use crate::wire::exam::QUESTION_BITS;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

/// Members that one diagnostic can test.
pub const SUBJECTS_MAX: usize = 16;
/// Other members that are asked whether a question arrived.
pub(crate) const HELPERS: usize = 3;
/// Diagnostics of others whose received questions are remembered.
const ARRIVED_MAX: usize = 256;
/// Rate limit for answers to others, and for datagrams that are forwarded for them.
const ANSWERS: Rate = Rate { at_once: 100.0, per_s: 50.0 };
/// The number of the first full-sized question.
const LARGE: u32 = 4;

/// The steps of a diagnostic, with their time in milliseconds after its start.
const PLAN: [(u64, DiagnosticStep); 6] = [
    (0, DiagnosticStep::Ask(0)),
    (300, DiagnosticStep::Ask(1)),
    (600, DiagnosticStep::Ask(2)),
    (1_000, DiagnosticStep::Inquire),
    (1_400, DiagnosticStep::Inquire),
    (2_000, DiagnosticStep::End),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiagnosticStep {
    /// Send the questions of this round to all members that have not answered.
    Ask(u32),
    /// Ask other members which questions arrived.
    Inquire,
    End,
}

/// The results for questions of one size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Trip {
    /// The time until the first answer, or `None` if there was none.
    pub rtt: Option<Duration>,
    /// Whether any of the questions arrived, as an answer or another member shows. `None` if no member could
    /// tell.
    pub arrived: Option<bool>,
}

/// The result of a diagnostic for one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Link {
    /// The member.
    pub key: NodeKey,
    /// The address that the questions were sent to.
    pub addr: SocketAddr,
    /// Results for small datagrams.
    pub small: Trip,
    /// Results for datagrams of the largest size.
    pub large: Trip,
    /// The source address of the questions, as the member sees it.
    pub saw: Option<SocketAddr>,
    /// Milliseconds by which the member's wall clock is ahead of the local one. The error is at most half the
    /// round-trip time.
    pub skew_ms: Option<i64>,
}

/// A diagnostic that is under way.
#[derive(Debug)]
struct RunningDiagnostic {
    number: u32,
    began: Instant,
    step: usize,
    links: Vec<Link>,
    /// When the question of each number was sent.
    sent: [Option<Instant>; 8],
}

#[derive(Debug)]
pub(crate) struct LinkTests {
    running: Option<RunningDiagnostic>,
    arrived: VecDeque<(NodeKey, u32, u8)>,
    answers: Bucket,
    /// The last known wall clock time, and when it was set.
    wall: Option<(u64, Instant)>,
}

impl LinkTests {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { running: None, arrived: VecDeque::new(), answers: Bucket::new(ANSWERS, now), wall: None }
    }

    pub(crate) fn set_wall(&mut self, unix_ms: u64, now: Instant) {
        self.wall = Some((unix_ms, now));
    }

    /// The current wall clock time in Unix milliseconds, if it was ever set.
    pub(crate) fn wall(&self, now: Instant) -> Option<u64> {
        let (unix_ms, at) = self.wall?;
        Some(unix_ms.saturating_add(u64::try_from(now.since(at).as_millis()).unwrap_or(u64::MAX)))
    }

    // ---- sending questions

    /// Starts a diagnostic, unless one is under way. Returns whether it did. `number` is random.
    pub(crate) fn begin(&mut self, number: u32, subjects: &[(NodeKey, SocketAddr)], now: Instant) -> bool {
        if self.running.is_some() {
            return false;
        }
        let link = |(key, addr): &(NodeKey, SocketAddr)| Link {
            key: *key,
            addr: *addr,
            small: Trip::default(),
            large: Trip::default(),
            saw: None,
            skew_ms: None,
        };
        let links = subjects.iter().take(SUBJECTS_MAX).map(link).collect();
        let number = number & !QUESTION_BITS;
        self.running = Some(RunningDiagnostic { number, began: now, step: 0, links, sent: [None; 8] });
        true
    }

    pub(crate) fn next(&self) -> Option<Instant> {
        let running = self.running.as_ref()?;
        PLAN.get(running.step).map(|(ms, _)| running.began + Duration::from_millis(*ms))
    }

    /// Returns the step that is due; each step is returned once. If all members have answered, the diagnostic
    /// ends instead.
    pub(crate) fn due(&mut self, now: Instant) -> Option<DiagnosticStep> {
        self.next().filter(|at| *at <= now)?;
        let running = self.running.as_mut()?;
        let (_, step) = PLAN.get(running.step)?;
        running.step += 1;
        let complete = running.links.iter().all(|l| l.small.rtt.is_some() && l.large.rtt.is_some());
        Some(if complete { DiagnosticStep::End } else { *step })
    }

    /// The questions of a round: the member, its address, the number, and whether the question is full-sized.
    pub(crate) fn questions(&mut self, round: u32, now: Instant) -> Vec<(NodeKey, SocketAddr, u32, bool)> {
        let Some(running) = &mut self.running else { return Vec::new() };
        let (small, large) = (round, LARGE + round);
        for bits in [small, large] {
            if let Some(sent) = running.sent.get_mut(bits as usize) {
                *sent = Some(now);
            }
        }
        let number = running.number;
        let of = |l: &Link| {
            let small = l.small.rtt.is_none().then_some((l.key, l.addr, number | small, false));
            let large = l.large.rtt.is_none().then_some((l.key, l.addr, number | large, true));
            [small, large]
        };
        running.links.iter().flat_map(of).flatten().collect()
    }

    /// Which members to ask about missing questions: the number of the diagnostic, the tested member, and the
    /// members to ask.
    pub(crate) fn inquiries(&self, others: &[NodeKey]) -> Vec<(u32, NodeKey, Vec<NodeKey>)> {
        let Some(running) = &self.running else { return Vec::new() };
        let answers = |key: &NodeKey| running.links.iter().any(|l| l.key == *key && l.small.rtt.is_some());
        let silent = |key: &NodeKey| running.links.iter().any(|l| l.key == *key && l.small.rtt.is_none());
        let of = |l: &Link| {
            if l.small.rtt.is_some() {
                // Small datagrams get through, so the member can report itself which others arrived.
                return (running.number, l.key, vec![l.key]);
            }
            let not_subject = || others.iter().copied().filter(|key| *key != l.key);
            let known_good = not_subject().filter(answers);
            let unknown = not_subject().filter(|key| !answers(key) && !silent(key));
            (running.number, l.key, known_good.chain(unknown).take(HELPERS).collect())
        };
        let incomplete = running.links.iter().filter(|l| l.small.rtt.is_none() || l.large.rtt.is_none());
        incomplete.map(of).collect()
    }

    /// Handles an answer. Returns whether it was expected.
    pub(crate) fn answered(
        &mut self,
        number: u32,
        from: NodeKey,
        saw: SocketAddr,
        unix_ms: u64,
        now: Instant,
    ) -> bool {
        let own = self.wall(now);
        let Some(running) = self.running.as_mut().filter(|r| r.number == number & !QUESTION_BITS) else {
            return false;
        };
        let bits = number & QUESTION_BITS;
        let sent = running.sent.get(bits as usize).copied().flatten();
        let Some((link, sent)) = running.links.iter_mut().find(|l| l.key == from).zip(sent) else {
            return false;
        };
        let rtt = now.since(sent);
        link.saw = Some(saw);
        if let Some(own) = own.filter(|_| unix_ms != 0 && link.skew_ms.is_none()) {
            let half = i64::try_from(rtt.as_millis() / 2).unwrap_or(0);
            let ms = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
            link.skew_ms = Some(ms(unix_ms).saturating_add(half).saturating_sub(ms(own)));
        }
        let trip = if bits < LARGE { &mut link.small } else { &mut link.large };
        trip.rtt.get_or_insert(rtt);
        trip.arrived = Some(true);
        true
    }

    /// Handles a report about the questions that arrived at a member. Returns whether it was expected.
    pub(crate) fn reported(&mut self, number: u32, about: NodeKey, arrived: u8) -> bool {
        let Some(running) = self.running.as_mut().filter(|r| r.number == number & !QUESTION_BITS) else {
            return false;
        };
        let Some(link) = running.links.iter_mut().find(|l| l.key == about) else { return false };
        for (trip, bits) in [(&mut link.small, 0x0f), (&mut link.large, 0xf0)] {
            let there = arrived & bits != 0;
            trip.arrived = Some(there || trip.arrived.unwrap_or(false));
        }
        true
    }

    /// Ends the diagnostic and returns its results.
    pub(crate) fn end(&mut self) -> Option<Vec<Link>> {
        self.running.take().map(|running| running.links)
    }

    // ---- answering questions

    /// Notes that a question of another agent arrived.
    pub(crate) fn note_arrived(&mut self, asker: NodeKey, number: u32) {
        let (exam, bit) = (number & !QUESTION_BITS, 1_u8 << (number & QUESTION_BITS));
        if let Some((.., bits)) = self.arrived.iter_mut().find(|(a, e, _)| (*a, *e) == (asker, exam)) {
            *bits |= bit;
            return;
        }
        if self.arrived.len() >= ARRIVED_MAX {
            self.arrived.pop_front();
        }
        self.arrived.push_back((asker, exam, bit));
    }

    /// The questions of a diagnostic that arrived, one bit for each.
    pub(crate) fn arrived(&self, asker: NodeKey, number: u32) -> u8 {
        let exam = number & !QUESTION_BITS;
        self.arrived.iter().find(|(a, e, _)| (*a, *e) == (asker, exam)).map_or(0, |(.., bits)| *bits)
    }

    /// Whether another datagram may be sent on behalf of others.
    pub(crate) fn admits(&mut self, now: Instant) -> bool {
        self.answers.take(ANSWERS, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remembers_the_questions_of_256_diagnostics() {
        let mut tests = LinkTests::new(Instant::START);
        for n in 0..10_000 {
            tests.note_arrived(NodeKey(n), 8);
        }
        tests.note_arrived(NodeKey(9_999), 8 | 5);
        assert_eq!(tests.arrived.len(), ARRIVED_MAX);
        assert_eq!((tests.arrived(NodeKey(9_999), 8), tests.arrived(NodeKey(1), 8)), (0b10_0001, 0));
        assert_eq!(tests.arrived(NodeKey(9_999), 16), 0, "another examination");
    }

    #[test]
    fn limits_the_rate_of_answers_to_others() {
        let mut tests = LinkTests::new(Instant::START);
        let at_once = (0..10_000).filter(|_| tests.admits(Instant::START)).count();
        assert_eq!(at_once, ANSWERS.at_once as usize);
        let later = Instant::START + Duration::from_secs(1);
        assert_eq!((0..10_000).filter(|_| tests.admits(later)).count(), ANSWERS.per_s as usize);
    }

    #[test]
    fn runs_one_diagnostic_at_a_time_with_at_most_16_members() {
        let mut tests = LinkTests::new(Instant::START);
        let addr = SocketAddr::from(([10, 0, 0, 1], 1));
        let subjects: Vec<(NodeKey, SocketAddr)> = (0..100).map(|n| (NodeKey(n), addr)).collect();
        assert!(tests.begin(0xdead_beef, &subjects, Instant::START));
        assert!(!tests.begin(1, &subjects, Instant::START));
        assert_eq!(tests.due(Instant::START), Some(DiagnosticStep::Ask(0)));
        assert_eq!(tests.questions(0, Instant::START).len(), 2 * SUBJECTS_MAX);
        assert_eq!(tests.end().map(|links| links.len()), Some(SUBJECTS_MAX));
        assert!(tests.end().is_none() && tests.next().is_none());
    }
}
