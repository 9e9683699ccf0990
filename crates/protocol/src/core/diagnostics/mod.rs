//! Diagnostics of the paths to other members: whether datagrams arrive and come back, up to which size, and
//! in which direction they get lost. The results do not change what this agent believes about its members.
//!
//! The agent sends each tested member two or three questions of two sizes, and the member answers each with as many
//! bytes. A few questions cannot tell random loss from a size limit or a firewall. So if a member answers only some,
//! all members that answer get 42 more. If a member answers none of one size, the agent asks other members whether they
//! arrived. If they did, the path back is broken, otherwise the path there. An answering agent remembers only the numbers
//! of the last questions, and limits the rate of its answers.
//!
//! A stateful firewall passes the datagrams of members that a host already talks to. So the node also asks a few members from a new
//! port, as a *newcomer*. A stateless firewall here would drop their answers, so it asks from its usual port what has arrived.

mod exchange;

use crate::core::bucket::{Bucket, Rate};
use crate::core::members::Peers;
use crate::model::{Instant, NodeKey};
use crate::wire::exam::QUESTION_BITS;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

/// Members that one diagnostic can test.
pub const SUBJECTS_MAX: usize = 16;
/// Other members that are asked whether a question arrived.
pub(crate) const HELPERS: usize = 3;
/// Diagnostics of others whose received questions are remembered.
const ARRIVED_MAX: usize = 256;
/// Rate limit for answers to others, and for datagrams that are forwarded for them.
const ANSWERS: Rate = Rate { at_once: 100.0, per_s: 50.0 };
/// The bit in the number of a full-sized question.
const LARGE: u32 = 4;
/// The bits that distinguish the questions of one diagnostic. To the member that answers, each four rounds are a
/// diagnostic of their own, and inquiries are about the first four.
const OWN_BITS: u32 = 0b1_1111;
/// The own bits of a newcomer's questions, which no round uses.
const NEWCOMER: u32 = 0b1_1000;
/// Members that get a newcomer's questions.
const NEWCOMER_SUBJECTS: usize = 4;
/// Rounds of questions.
const ROUNDS: u32 = 10;
/// Questions of each size in a later round that measures loss.
const MEASURING_QUESTIONS: u32 = 3;

/// The steps of a diagnostic, with their time in milliseconds after its start.
fn planned(step: u32) -> Option<(u64, DiagnosticStep)> {
    match step.checked_sub(ROUNDS) {
        None => Some((u64::from(step) * 100, DiagnosticStep::Ask(step))),
        Some(0) => Some((1_100, DiagnosticStep::Inquire(0))),
        Some(1) => Some((1_500, DiagnosticStep::Inquire(1))),
        Some(2) => Some((2_000, DiagnosticStep::End)),
        Some(_) => None,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiagnosticStep {
    /// Send the questions of this round.
    Ask(u32),
    /// Ask other members which questions arrived. Each attempt has other helpers, if there are enough.
    Inquire(usize),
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

/// How many questions a member got, and how many it answered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LinkSample {
    /// Small questions, then full-sized ones.
    pub sent: [u32; 2],
    /// The answers to them, in the same order.
    pub answered: [u32; 2],
    /// Whether a question from a new port has arrived. `None` if none was sent, or the member has not said.
    pub newcomer_arrived: Option<bool>,
}

impl LinkSample {
    fn is_silent(&self) -> bool {
        self.answered == [0; 2]
    }
}

/// A diagnostic that is under way.
#[derive(Debug)]
struct RunningDiagnostic {
    number: u32,
    began: Instant,
    step: u32,
    links: Vec<Link>,
    /// Whether a member has answered only some of its questions.
    measures_loss: bool,
    /// The members that have got a newcomer's questions.
    asked_as_newcomer: Vec<(NodeKey, SocketAddr)>,
    /// When the questions of each round were sent.
    sent: [Option<Instant>; ROUNDS as usize],
}

impl RunningDiagnostic {
    /// The rounds that every member gets. A question that [`ANSWERS`] refuses looks like loss, so the limit must admit
    /// these rounds even if all hosts run a diagnostic at once.
    fn first_rounds(&self) -> u32 {
        if self.links.len() <= SUBJECTS_MAX / 2 { 3 } else { 2 }
    }
}

#[derive(Debug)]
pub(crate) struct LinkTests {
    running: Option<RunningDiagnostic>,
    /// One for each link of the running diagnostic, or of the last one.
    samples: Vec<LinkSample>,
    arrived: VecDeque<(NodeKey, u32, u8)>,
    answers: Bucket,
    /// The last known wall clock time, and when it was set.
    wall: Option<(u64, Instant)>,
}

impl LinkTests {
    pub(crate) const fn new(now: Instant) -> Self {
        Self {
            running: None,
            samples: Vec::new(),
            arrived: VecDeque::new(),
            answers: Bucket::new(ANSWERS, now),
            wall: None,
        }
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

    pub(crate) fn samples(&self) -> &[LinkSample] {
        &self.samples
    }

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
        let links: Vec<Link> = subjects.iter().take(SUBJECTS_MAX).map(link).collect();
        self.samples = vec![LinkSample::default(); links.len()];
        let (number, sent) = (number & !OWN_BITS, [None; ROUNDS as usize]);
        self.running = Some(RunningDiagnostic {
            number,
            began: now,
            step: 0,
            links,
            measures_loss: false,
            asked_as_newcomer: Vec::new(),
            sent,
        });
        true
    }

    pub(crate) fn next(&self) -> Option<Instant> {
        let running = self.running.as_ref()?;
        planned(running.step).map(|(ms, _)| running.began + Duration::from_millis(ms))
    }

    /// Returns the step that is due; each step is returned once. If the first rounds are over and all questions are
    /// answered, the diagnostic ends instead.
    pub(crate) fn due(&mut self, now: Instant) -> Option<DiagnosticStep> {
        self.next().filter(|at| *at <= now)?;
        let running = self.running.as_mut()?;
        let (_, step) = planned(running.step)?;
        let may_end = running.step >= running.first_rounds() || running.links.is_empty();
        running.step += 1;
        Some(if may_end && self.samples.iter().all(|it| it.answered == it.sent) {
            DiagnosticStep::End
        } else {
            step
        })
    }

    /// The questions of a round: the member, its address, the number, and whether the question is full-sized.
    pub(crate) fn questions(&mut self, round: u32, now: Instant) -> Vec<(NodeKey, SocketAddr, u32, bool)> {
        let Some(running) = &mut self.running else { return Vec::new() };
        running.sent[round as usize] = Some(now);
        let is_first = round < running.first_rounds();
        running.measures_loss |=
            !is_first && self.samples.iter().any(|it| !it.is_silent() && it.answered != it.sent);
        let number = running.number | ((round / 4) << 3) | (round % 4);
        let mut questions = Vec::new();
        for (link, sample) in running.links.iter().zip(&mut self.samples) {
            let more = if running.measures_loss { MEASURING_QUESTIONS } else { 0 };
            for _ in 0..if is_first || sample.is_silent() { 1 } else { more } {
                sample.sent = sample.sent.map(|sent| sent + 1);
                questions.extend([
                    (link.key, link.addr, number, false),
                    (link.key, link.addr, number | LARGE, true),
                ]);
            }
        }
        questions
    }

    /// Which members to ask about missing questions: the number of the diagnostic, the tested member, and the
    /// members to ask.
    pub(crate) fn inquiries(&self, attempt: usize, peers: &Peers) -> Vec<(u32, NodeKey, Vec<NodeKey>)> {
        let Some(running) = &self.running else { return Vec::new() };
        // Members of one network tend to reach the same hosts, so the helpers come from different ones.
        let mut seen_in: BTreeMap<IpAddr, usize> = BTreeMap::new();
        let answers =
            |key: NodeKey| running.links.iter().find(|l| l.key == key).map(|l| l.small.rtt.is_some());
        let mut helpers: Vec<NodeKey> =
            peers.live().iter().copied().filter(|key| answers(*key) != Some(false)).collect();
        helpers.sort_by_key(|key| answers(*key).is_none());
        helpers.sort_by_cached_key(|key| {
            let seen = seen_in.entry(network_of(peers.get(*key).expect("it is live").addr.ip())).or_default();
            *seen += 1;
            (*seen > 1, answers(*key).is_none())
        });
        let helpers: Vec<NodeKey> = helpers
            .iter()
            .cycle()
            .skip(attempt * HELPERS)
            .take(HELPERS.min(helpers.len()))
            .copied()
            .collect();
        // If small datagrams get through, the member can report itself which others arrived.
        let of = |l: &Link| {
            (running.number, l.key, if l.small.rtt.is_some() { vec![l.key] } else { helpers.clone() })
        };
        running.links.iter().filter(|l| l.small.rtt.is_none() || l.large.rtt.is_none()).map(of).collect()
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
        let Some(running) = self.running.as_mut().filter(|r| r.number == number & !OWN_BITS) else {
            return false;
        };
        let round = ((number & OWN_BITS) >> 3) * 4 + number % 4;
        let sent = running.sent.get(round as usize).copied().flatten();
        let mut links = running.links.iter_mut().zip(&mut self.samples);
        let Some(((link, sample), sent)) = links.find(|(l, _)| l.key == from).zip(sent) else {
            return false;
        };
        let size = usize::from(number & LARGE != 0);
        // The network may duplicate datagrams.
        sample.answered[size] = sample.sent[size].min(sample.answered[size] + 1);
        let rtt = now.since(sent);
        link.saw = Some(saw);
        if let Some(own) = own.filter(|_| unix_ms != 0 && link.skew_ms.is_none()) {
            let half = i64::try_from(rtt.as_millis() / 2).unwrap_or(0);
            let ms = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
            link.skew_ms = Some(ms(unix_ms).saturating_add(half).saturating_sub(ms(own)));
        }
        let trip = if size == 0 { &mut link.small } else { &mut link.large };
        trip.rtt.get_or_insert(rtt);
        trip.arrived = Some(true);
        true
    }

    /// Handles a report about the questions that arrived at a member. Returns whether it was expected.
    pub(crate) fn reported(&mut self, number: u32, about: NodeKey, arrived: u8) -> bool {
        if let Some(running) = self.running.as_ref().filter(|running| running.number | NEWCOMER == number) {
            let Some(position) = running.links.iter().position(|link| link.key == about) else {
                return false;
            };
            self.samples[position].newcomer_arrived = Some(arrived != 0);
            return true;
        }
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

/// The first address of the /24 or /64 that `ip` is in. It stands for the host's network, whose real size is not known.
fn network_of(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(ip) => Ipv4Addr::from_bits(ip.to_bits() >> 8 << 8).into(),
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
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
