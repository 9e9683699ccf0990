//! Decides which of the members that are reported silent this agent's callers avoid.
//!
//! A report (a silence notice, a suspicion or a headcount) is normally right, so it counts at once. It is wrong in two
//! ways, and for each of them the agent's own evidence decides:
//!
//! - *The reporter cannot reach the member, but this agent can.* In a segmented network that happens all day. A member that
//!   this agent has heard from since the report is not silent. After a few wrong reports the agent pings the member first,
//!   and believes a report only if the ping is not answered. Large or slow clusters omit that ping, which would swamp the member.
//! - *The report is outdated*, because the member never learned of it or its refutation was lost. That is common after a
//!   partition. The agent pings members whose report has stood for a while without enough accusers, and all
//!   reported members once one of many has come back.
//!
//! Without reports this part sends nothing and has no timer. Verdicts are not affected.
//!
//! Where the ping is omitted, in a cluster of more than 64 hosts, a doubted report counts after half a second. Reports are trusted
//! again after a minute without a false one.
//!
//! If three or more hosts fall silent at once, callers keep each of them until this agent has confirmed the outage by trying that
//! host's ports for 0.3 s. It tries only hosts that it has probed before.

use crate::core::bucket::{Bucket, Rate};
use crate::core::config::Config;
use crate::model::{Incarnation, Instant, NodeKey};
use crate::wire::frame::Epoch;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Wrong reports about one member, and about all together, after which reports need this agent's own confirmation.
const MISTAKES_OF_ONE: u32 = 2;
const MISTAKES_OF_ALL: u32 = 4;
/// Probe intervals without a wrong report after which the earlier ones are forgotten.
const FORGIVEN_INTERVALS: u32 = 60;
/// Members that are reported at one time, from which on a common cause is likely.
const MANY: usize = 3;
/// Probe intervals for which all reports are verified after one of many members has come back.
const RECOVERY_INTERVALS: u32 = 3;
/// Pings that verify reports. A member costs every agent that doubts one, so they are limited.
const PINGS: Rate = Rate { at_once: 16.0, per_s: 8.0 };
/// Reviews in one probe timeout, while a decision is pending.
const REVIEWS_PER_TIMEOUT: u32 = 4;

/// What the caller has to do.
#[derive(Debug)]
pub(crate) enum AvoidanceOutput {
    /// Ping the member, and tell it that it is suspect if it is.
    Ping(NodeKey),
    /// [`Avoidance::is_believed`] may have changed.
    Changed(NodeKey),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Belief {
    Believed,
    /// Not until a ping goes unanswered.
    Doubted,
    /// The member was heard at this time.
    Disproved(Instant),
}

#[derive(Debug)]
struct SilenceReport {
    about: (Epoch, Incarnation),
    since: Instant,
    belief: Belief,
    /// The member was heard again only after the report had proved right.
    was_right: bool,
    /// The first ping that is not answered yet, and the last one.
    unanswered_since: Option<Instant>,
    pinged: Instant,
}

#[derive(Debug, Clone, Copy, Default)]
struct Mistakes {
    count: u32,
    last: Instant,
}

impl Mistakes {
    fn recent(self, config: &Config, now: Instant) -> u32 {
        if now.since(self.last) < config.probe_interval * FORGIVEN_INTERVALS { self.count } else { 0 }
    }

    fn add(&mut self, config: &Config, now: Instant) {
        *self = Self { count: self.recent(config, now).saturating_add(1), last: now };
    }
}

/// The reports that stand. Both tables have at most one entry for each member. Drain [`Self::poll`] after each input.
#[derive(Debug)]
pub(crate) struct Avoidance {
    reports: BTreeMap<NodeKey, SilenceReport>,
    mistakes: BTreeMap<NodeKey, Mistakes>,
    all_mistakes: Mistakes,
    pings: Bucket,
    /// Until then all reports may be outdated.
    recovers_until: Instant,
    due: Option<Instant>,
    output: VecDeque<AvoidanceOutput>,
}

impl Avoidance {
    pub(crate) fn new() -> Self {
        Self {
            reports: BTreeMap::new(),
            mistakes: BTreeMap::new(),
            all_mistakes: Mistakes::default(),
            pings: Bucket::new(PINGS, Instant::START),
            recovers_until: Instant::START,
            due: None,
            output: VecDeque::new(),
        }
    }

    /// Whether callers avoid a reported member.
    pub(crate) fn is_believed(&self, key: NodeKey) -> bool {
        self.reports.get(&key).is_none_or(|report| report.belief == Belief::Believed)
    }

    pub(crate) fn are_many(&self) -> bool {
        self.reports.len() >= MANY
    }

    /// When to call [`Self::handle_timeout`].
    pub(crate) const fn next(&self) -> Option<Instant> {
        self.due
    }

    pub(crate) fn poll(&mut self) -> Option<AvoidanceOutput> {
        self.output.pop_front()
    }

    /// The member is reported silent in this epoch and incarnation. Repeating that changes nothing.
    pub(crate) fn handle_report(
        &mut self,
        key: NodeKey,
        about: (Epoch, Incarnation),
        config: &Config,
        now: Instant,
    ) {
        if self.reports.get(&key).is_some_and(|report| report.about == about) {
            return;
        }
        self.handle_end(key, true, config, now);
        let of_member = self.mistakes.get(&key).map_or(0, |it| it.recent(config, now));
        let is_doubted =
            of_member >= MISTAKES_OF_ONE || self.all_mistakes.recent(config, now) >= MISTAKES_OF_ALL;
        let report = SilenceReport {
            about,
            since: now,
            belief: if is_doubted { Belief::Doubted } else { Belief::Believed },
            was_right: false,
            unanswered_since: None,
            pinged: now,
        };
        self.reports.insert(key, report);
        self.review_after(
            if is_doubted || now < self.recovers_until { step(config) } else { config.probe_interval },
            now,
        );
    }

    /// No report about the member stands. `is_alive` says whether that is because it runs.
    pub(crate) fn handle_end(&mut self, key: NodeKey, is_alive: bool, config: &Config, now: Instant) {
        let Some(report) = self.reports.remove(&key) else { return };
        if is_alive && !report.is_right(config, now) {
            self.mistakes.entry(key).or_default().add(config, now);
            self.all_mistakes.add(config, now);
        } else if is_alive {
            // A stall that ends just after its report looks like a mistake. Only mistakes that outnumber true reports count.
            for mistakes in self.mistakes.get_mut(&key).into_iter().chain([&mut self.all_mistakes]) {
                mistakes.count = mistakes.count.saturating_sub(1);
            }
        }
        if is_alive && report.belief == Belief::Believed && self.reports.len() + 1 >= MANY {
            self.recovers_until = now + config.probe_interval * RECOVERY_INTERVALS;
            self.review_after(step(config), now);
        }
        if self.reports.is_empty() {
            self.due = None;
        }
    }

    /// This agent itself has failed to reach the member.
    pub(crate) fn handle_unanswered(&mut self, key: NodeKey) {
        if let Some(report) = self.reports.get_mut(&key).filter(|report| report.belief == Belief::Doubted) {
            report.belief = Belief::Believed;
            self.output.push_back(AvoidanceOutput::Changed(key));
        }
    }

    /// A datagram of the member has arrived.
    pub(crate) fn handle_heard(&mut self, key: NodeKey, epoch: Epoch, config: &Config, now: Instant) {
        let Some(report) = self.reports.get_mut(&key).filter(|report| report.about.0 == epoch) else {
            return;
        };
        report.unanswered_since = None;
        report.was_right = report.is_right(config, now);
        if std::mem::replace(&mut report.belief, Belief::Disproved(now)) == Belief::Believed {
            self.output.push_back(AvoidanceOutput::Changed(key));
        }
        self.review_after(step(config), now);
    }

    pub(crate) fn forget(&mut self, key: NodeKey) {
        self.reports.remove(&key);
        self.mistakes.remove(&key);
    }

    /// `is_confirmed` says whether enough members accuse one, or a headcount keeps verifying it, so that it needs no ping.
    pub(crate) fn handle_timeout(
        &mut self,
        is_confirmed: impl Fn(NodeKey) -> bool,
        config: &Config,
        now: Instant,
    ) {
        if self.due.take_if(|due| *due <= now).is_none() || self.reports.is_empty() {
            return;
        }
        let is_recovering = now < self.recovers_until;
        let (mut to_ping, mut is_pending) = (Vec::new(), is_recovering);
        for (key, report) in &mut self.reports {
            let is_unanswered =
                report.unanswered_since.is_some_and(|since| now.since(since) >= patience(config));
            if is_unanswered && report.belief != Belief::Believed {
                report.belief = Belief::Believed;
                self.output.push_back(AvoidanceOutput::Changed(*key));
            }
            if report.needs_ping(is_confirmed(*key), is_recovering, config, now) {
                to_ping.push((report.belief == Belief::Believed, report.pinged, *key));
            }
            is_pending |= report.belief != Belief::Believed;
        }
        to_ping.sort_unstable();
        for (.., key) in to_ping.into_iter().take_while(|_| self.pings.take(PINGS, now)) {
            if let Some(report) = self.reports.get_mut(&key) {
                report.pinged = now;
                report.unanswered_since.get_or_insert(now);
            }
            self.output.push_back(AvoidanceOutput::Ping(key));
        }
        self.review_after(if is_pending { step(config) } else { config.probe_interval / 2 }, now);
    }

    fn review_after(&mut self, wait: Duration, now: Instant) {
        self.due = Some(self.due.map_or(now + wait, |due| due.min(now + wait)));
    }
}

impl SilenceReport {
    /// A host that was stalled was really silent, and will be the next time, however its return becomes known.
    fn is_right(&self, config: &Config, now: Instant) -> bool {
        self.was_right || (self.belief == Belief::Believed && now.since(self.since) >= config.probe_timeout)
    }

    fn needs_ping(&self, is_confirmed: bool, is_recovering: bool, config: &Config, now: Instant) -> bool {
        match self.belief {
            // Most wrong reports are refuted before the first step is over.
            Belief::Doubted => now.since(self.pinged) >= step(config),
            Belief::Disproved(heard) => now.since(heard.max(self.pinged)) >= step(config) * 2,
            Belief::Believed if is_recovering => now.since(self.pinged) >= step(config) * 2,
            Belief::Believed => {
                let is_old = now.since(self.since) >= config.probe_interval * 3 / 2;
                is_old && !is_confirmed && now.since(self.pinged) >= config.probe_interval / 2
            }
        }
    }
}

fn step(config: &Config) -> Duration {
    config.probe_timeout / REVIEWS_PER_TIMEOUT
}

/// How long a ping has to be answered.
fn patience(config: &Config) -> Duration {
    step(config) * (REVIEWS_PER_TIMEOUT - 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const ABOUT: (Epoch, Incarnation) = (Epoch(1), 0);
    const KEY: NodeKey = NodeKey(1);

    fn at(ms: u64) -> Instant {
        Instant::START + Duration::from_millis(ms)
    }

    /// Runs the timer until `ms`, and returns the members that were pinged.
    fn run(avoidance: &mut Avoidance, ms: u64) -> Vec<NodeKey> {
        while let Some(due) = avoidance.next().filter(|due| *due <= at(ms)) {
            avoidance.handle_timeout(|_| false, &Config::default(), due);
        }
        let outputs = std::iter::from_fn(|| avoidance.poll());
        outputs.filter_map(|it| if let AvoidanceOutput::Ping(key) = it { Some(key) } else { None }).collect()
    }

    #[test]
    fn member_that_was_heard_is_not_silent_until_it_misses_a_ping() {
        let (mut avoidance, config) = (Avoidance::new(), Config::default());
        avoidance.handle_report(KEY, ABOUT, &config, at(0));
        assert!(avoidance.is_believed(KEY));
        avoidance.handle_heard(KEY, ABOUT.0, &config, at(10));
        assert_eq!((run(&mut avoidance, 400), avoidance.is_believed(KEY)), (vec![KEY], false));
        run(&mut avoidance, 800);
        assert!(avoidance.is_believed(KEY));
    }

    #[test]
    fn reports_that_keep_proving_wrong_need_an_unanswered_ping_for_a_minute() {
        let (mut avoidance, config) = (Avoidance::new(), Config::default());
        for ms in [0, 100] {
            avoidance.handle_report(KEY, ABOUT, &config, at(ms));
            avoidance.handle_end(KEY, true, &config, at(ms + 5));
        }
        assert_eq!(avoidance.next(), None, "an agent without reports is idle");
        avoidance.handle_report(KEY, ABOUT, &config, at(1_000));
        assert!(!avoidance.is_believed(KEY));
        assert!(run(&mut avoidance, 1_500).contains(&KEY));
        assert!(avoidance.is_believed(KEY));
        avoidance.handle_end(KEY, true, &config, at(3_000));
        avoidance.handle_report(KEY, ABOUT, &config, at(61_000));
        assert!(avoidance.is_believed(KEY));
    }

    #[test]
    fn limits_pings_and_verifies_every_report_in_turn() {
        let mut avoidance = Avoidance::new();
        (0..100).for_each(|n| avoidance.handle_report(NodeKey(n), ABOUT, &Config::default(), at(0)));
        let pinged = run(&mut avoidance, 15_000);
        assert!(pinged.len() <= 16 + 8 * 15, "{}", pinged.len());
        assert_eq!(pinged.into_iter().collect::<BTreeSet<_>>().len(), 100);
    }
}
