//! The bounded tables of port checks: what this agent found, and what all members have reported.

use crate::core::deadline::earliest;
use crate::model::{Incarnation, Instant, NodeKey, OpenPorts, Port};
use crate::wire::frame::Epoch;
use crate::wire::port_report::PortReport;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Time between two rounds.
pub(in crate::core::members) const REPEAT_AFTER: Duration = Duration::from_secs(60);
/// How much later the member of the next rank repeats the check. It is longer than a check takes.
const RANK_DELAY: Duration = Duration::from_secs(5);
/// Ranks that repeat a check.
const RANKS_MAX: usize = 8;
/// Minimum time between the first checks of one node by this agent, for a node that is accused again and
/// again.
const AGAIN_AFTER: Duration = Duration::from_secs(5);
/// The same for early checks, which a single lost datagram can cause.
const EARLY_AGAIN_AFTER: Duration = Duration::from_secs(60);
/// How long others wait while a node has a single accuser, and how long that one keeps to itself what it found.
/// Most such suspicions are refuted by then.
const UNCONFIRMED_FOR: Duration = Duration::from_millis(500);
/// Number of members that check a node for accusers that may not, if none of them finds an open port.
const STAND_INS: f64 = 8.0;
/// Time between two of them. All of them take less time than the shortest way to a verdict.
const STAND_IN_DELAY: Duration = Duration::from_millis(50);
/// Nodes that this agent checks or has checked. A further one replaces the oldest check that is
/// [`FORGOTTEN_AFTER`] old. If there is none, it is not checked.
const CHECKS_MAX: usize = 256;
/// Hosts that this agent tries for its own callers within [`AGAIN_AFTER`].
const HOSTS_MAX: usize = 64;
/// Longer than the time between two rounds.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(120);
/// How long the open ports of a deleted report still count. Its author has usually seen the node come back, and that news
/// may be later than the deletion.
const DELETED_COUNTS_FOR: Duration = Duration::from_secs(2);
/// Members whose reports about one node are kept.
const REPORTS_MAX: usize = 16;
/// Distinct ports that are checked on one node.
pub(super) const PORTS_MAX: usize = 512;

/// Ports to connect to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortCheck {
    /// The node whose agent does not answer.
    pub node: NodeKey,
    /// The number of this check.
    pub number: u64,
    /// The address of the node.
    pub addr: IpAddr,
    /// The ports, in ascending order.
    pub ports: Vec<Port>,
}

/// The epoch and incarnation in which a node was accused.
pub(super) type Accused = (Epoch, Incarnation);

/// A check by this agent.
#[derive(Debug)]
struct PortCheckRun {
    accused: Accused,
    addr: IpAddr,
    number: u64,
    round: u16,
    ports: Vec<Port>,
    /// Ports that earlier rounds found closed after they had been open. Each report repeats them, because it replaces the
    /// one in which this member said so.
    closed_before: Vec<Port>,
    open: BTreeSet<Port>,
    began: Instant,
    is_over: bool,
}

/// A node about which there are reports.
#[derive(Debug, Default)]
struct Subject {
    reports: BTreeMap<NodeKey, PortReport>,
    /// Reports that were deleted while the node is still absent here. A deletion is no evidence, so their closed ports stay
    /// closed.
    deleted: Vec<PortReport>,
    /// When their open ports stop to count.
    lapses_at: Option<Instant>,
    /// What the reports say together, for the epoch and incarnation in which the node failed.
    open: Option<Arc<OpenPorts>>,
    failed_in: Option<Accused>,
    /// When this agent repeats the check.
    repeat_at: Option<Instant>,
    /// When the reports stop to count.
    ends_at: Option<Instant>,
}

impl Subject {
    fn evidence(&self) -> impl Iterator<Item = &PortReport> + Clone {
        self.reports.values().chain(&self.deleted)
    }

    fn keep_deleted(&mut self, report: PortReport, now: Instant) {
        self.deleted.insert(0, report);
        self.deleted.truncate(REPORTS_MAX);
        self.lapses_at = Some(now + DELETED_COUNTS_FOR);
    }

    /// The news of a later failure voids all reports like a deletion, and may be faster than the reports about it.
    fn follow_failure(&mut self, failed_in: Option<Accused>, now: Instant) {
        let has_changed = std::mem::replace(&mut self.failed_in, failed_in) != failed_in;
        if let (true, Some((epoch, incarnation)), Some(open)) = (has_changed, failed_in, &self.open) {
            let open = open.keys().copied().collect();
            self.keep_deleted(PortReport { epoch, incarnation, round: 1, open, closed: Vec::new() }, now);
        }
    }
}

/// The ports to connect to.
pub(super) struct PortTarget {
    pub(super) addr: IpAddr,
    pub(super) ports: Vec<Port>,
}

/// The checks of this agent and the reports of all members.
#[derive(Debug, Default)]
pub(super) struct PortResults {
    runs: BTreeMap<NodeKey, PortCheckRun>,
    /// Checks that began during a probe, before any accusation.
    early: BTreeMap<NodeKey, PortCheckRun>,
    /// Checks of a few ports, which only show this agent whether a host runs.
    of_hosts: BTreeMap<NodeKey, PortCheckRun>,
    subjects: BTreeMap<NodeKey, Subject>,
    /// When [`PortCheckTimer::StandIn`] is due for a node.
    standing_in: BTreeMap<NodeKey, Instant>,
    number: u64,
}

/// Something that is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PortCheckTimer {
    /// This agent reports what it found on the node. If it has not checked the node, it does so now, unless
    /// enough members have reported.
    StandIn(NodeKey),
    /// The check of this node is to be repeated.
    Repeat(NodeKey),
    /// The open ports of deleted reports count no longer.
    Lapse(NodeKey),
    /// The reports about this node count no longer.
    End(NodeKey),
}

impl PortResults {
    /// The open ports of a failed node.
    pub(super) fn open(&self, node: NodeKey) -> Option<&Arc<OpenPorts>> {
        self.subjects.get(&node)?.open.as_ref()
    }

    /// Whether this agent has checked the node at this address.
    pub(super) fn has_checked(&self, node: NodeKey, addr: IpAddr) -> bool {
        self.runs.get(&node).is_some_and(|run| run.addr == addr)
    }

    /// Whether this agent may begin a first check of the node.
    pub(super) fn may_begin(&self, node: NodeKey, accused: Accused, now: Instant) -> bool {
        match self.runs.get(&node) {
            Some(run) => run.accused != accused && now.since(run.began) >= AGAIN_AFTER,
            None => self.runs.len() < CHECKS_MAX || self.oldest(now).is_some(),
        }
    }

    /// Whether this agent's last check of the node was about an earlier accusation.
    pub(super) fn is_outdated(&self, node: NodeKey, accused: Accused) -> bool {
        self.runs.get(&node).is_some_and(|run| run.accused != accused)
    }

    /// The node whose check makes room for another one.
    fn oldest(&self, now: Instant) -> Option<NodeKey> {
        let old = self.runs.iter().filter(|(_, run)| now.since(run.began) >= FORGOTTEN_AFTER);
        old.min_by_key(|(_, run)| run.began).map(|(node, _)| *node)
    }

    /// Other members accuse a node. `is_confirmed` says whether there are several, and `place` is the expected
    /// number of members that have probed the node and check it before this one.
    pub(super) fn stand_in(&mut self, node: NodeKey, place: f64, is_confirmed: bool, now: Instant) {
        let is_known = self.runs.contains_key(&node) || self.standing_in.contains_key(&node);
        if !is_known && place < STAND_INS && self.standing_in.len() < CHECKS_MAX {
            let wait = if is_confirmed { Duration::ZERO } else { UNCONFIRMED_FOR };
            self.standing_in.insert(node, now + wait + STAND_IN_DELAY.mul_f64(place));
        }
    }

    /// Begins the first check of a node by this agent.
    pub(super) fn begin(
        &mut self,
        node: NodeKey,
        accused: Accused,
        target: PortTarget,
        now: Instant,
    ) -> PortCheck {
        self.standing_in.insert(node, now + UNCONFIRMED_FOR);
        self.start(node, accused, 1, target, now)
    }

    /// Begins the next round for a node, with the ports that are open. `None` if there are none. An agent without other
    /// live members repeats the last round: it may be cut off, and then what others found in that round counts.
    pub(super) fn repeat(
        &mut self,
        node: NodeKey,
        accused: Accused,
        addr: IpAddr,
        is_alone: bool,
        now: Instant,
    ) -> Option<PortCheck> {
        let subject = self.subjects.get_mut(&node)?;
        subject.repeat_at = None;
        let ports: Vec<Port> = subject.open.as_ref()?.keys().copied().collect();
        let last = subject.evidence().map(|report| report.round).max()?;
        let closed = subject.evidence().flat_map(|report| &report.closed).copied();
        let closed: BTreeSet<Port> = closed.filter(|port| ports.binary_search(port).is_err()).collect();
        let round = if is_alone { last.max(2) } else { last.saturating_add(1) };
        let check = self.start(node, accused, round, PortTarget { addr, ports }, now);
        if let Some(run) = self.runs.get_mut(&node) {
            run.closed_before = closed.into_iter().collect();
        }
        Some(check)
    }

    /// The open ports of a node, if this agent is among those that repeat its check.
    pub(super) fn watched(&self, node: NodeKey) -> Option<Arc<OpenPorts>> {
        self.subjects.get(&node).filter(|subject| subject.repeat_at.is_some())?.open.clone()
    }

    /// Joins the last round if that has closed any of the `target`'s ports. Its reporter may have been cut off from the node.
    pub(super) fn second_opinion(
        &mut self,
        node: NodeKey,
        accused: Accused,
        target: PortTarget,
        now: Instant,
    ) -> Option<PortCheck> {
        let reports = self.subjects.get(&node)?.reports.values().filter(|report| report.epoch == accused.0);
        let last = reports.max_by_key(|report| report.round)?;
        let (disputed, closed): (Vec<Port>, Vec<Port>) =
            last.closed.iter().partition(|port| target.ports.contains(port));
        let has_taken_part =
            self.runs.get(&node).is_some_and(|run| run.accused == accused && run.round >= last.round);
        if disputed.is_empty() || has_taken_part {
            return None;
        }
        let check = self.start(node, accused, last.round, target, now);
        self.runs.entry(node).and_modify(|run| run.closed_before = closed);
        Some(check)
    }

    pub(super) fn start(
        &mut self,
        node: NodeKey,
        accused: Accused,
        round: u16,
        target: PortTarget,
        now: Instant,
    ) -> PortCheck {
        if self.runs.len() >= CHECKS_MAX
            && !self.runs.contains_key(&node)
            && let Some(oldest) = self.oldest(now)
        {
            self.runs.remove(&oldest);
        }
        let (run, check) = self.new_run(node, accused, round, target, now);
        self.runs.insert(node, run);
        check
    }

    fn new_run(
        &mut self,
        node: NodeKey,
        accused: Accused,
        round: u16,
        target: PortTarget,
        now: Instant,
    ) -> (PortCheckRun, PortCheck) {
        let PortTarget { addr, ports } = target;
        self.number += 1;
        let run = PortCheckRun {
            accused,
            addr,
            number: self.number,
            round,
            ports: ports.clone(),
            closed_before: Vec::new(),
            open: BTreeSet::new(),
            began: now,
            is_over: false,
        };
        (run, PortCheck { node, number: self.number, addr, ports })
    }

    /// Begins a check while a probe of the node runs, unless there was a recent one.
    pub(super) fn begin_early(
        &mut self,
        node: NodeKey,
        accused: Accused,
        target: PortTarget,
        now: Instant,
    ) -> Option<PortCheck> {
        self.early.retain(|_, run| now.since(run.began) < EARLY_AGAIN_AFTER);
        if self.early.len() >= CHECKS_MAX || self.early.contains_key(&node) {
            return None;
        }
        let (run, check) = self.new_run(node, accused, 1, target, now);
        self.early.insert(node, run);
        Some(check)
    }

    /// Begins a check of whether a host runs, unless there was a recent one or there were too many.
    pub(super) fn try_host(
        &mut self,
        node: NodeKey,
        accused: Accused,
        target: PortTarget,
        now: Instant,
    ) -> Option<PortCheck> {
        self.of_hosts.retain(|_, run| now.since(run.began) < AGAIN_AFTER);
        if self.of_hosts.len() >= HOSTS_MAX || self.of_hosts.contains_key(&node) {
            return None;
        }
        let (run, check) = self.new_run(node, accused, 1, target, now);
        self.of_hosts.insert(node, run);
        Some(check)
    }

    /// Whether an early check that is younger than `age` has found an open port.
    pub(super) fn was_reached_early(&self, node: NodeKey, age: Duration, now: Instant) -> bool {
        self.early.get(&node).is_some_and(|run| now.since(run.began) < age && !run.open.is_empty())
    }

    /// Makes the early check of the node this agent's first check.
    pub(super) fn adopt_early(&mut self, node: NodeKey, accused: Accused, now: Instant) -> bool {
        let run =
            self.early.remove(&node).filter(|run| run.accused == accused && self.runs.len() < CHECKS_MAX);
        let Some(run) = run else { return false };
        self.runs.insert(node, run);
        // An agent that hears from nobody gets neither a second accusation nor a verdict.
        self.standing_in.insert(node, now + UNCONFIRMED_FOR);
        true
    }

    /// Whether a member reports an open port of a node that was accused in this epoch and incarnation.
    pub(super) fn is_reached(&self, node: NodeKey, accused: Accused) -> bool {
        self.subjects.get(&node).is_some_and(|subject| !open_ports(subject.evidence(), accused).is_empty())
    }

    /// Whether this agent began to check the node so long ago that it reports without a second accuser.
    pub(super) fn is_overdue(&self, node: NodeKey, now: Instant) -> bool {
        self.runs.get(&node).is_some_and(|run| now.since(run.began) >= UNCONFIRMED_FOR)
    }

    /// Handles ports that accepted a connection. `is_last` ends the check. Returns whether this changed what
    /// the agent can report.
    pub(super) fn found(&mut self, node: NodeKey, number: u64, open: &[Port], is_last: bool) -> bool {
        let tables = [&mut self.runs, &mut self.early, &mut self.of_hosts];
        let mut runs = tables.into_iter().filter_map(|table| table.get_mut(&node));
        let Some(run) = runs.find(|run| run.number == number && !run.is_over) else {
            return false;
        };
        let before = run.open.len();
        run.open.extend(open.iter().filter(|port| run.ports.binary_search(port).is_ok()));
        run.is_over = is_last;
        run.open.len() > before || is_last
    }

    /// What this agent found on a node that was accused in this epoch and incarnation. A first round reports
    /// only open ports, a later one also those that were open and are not any more.
    pub(super) fn report(&self, node: NodeKey, accused: Accused) -> Option<PortReport> {
        let run = self.runs.get(&node).filter(|run| run.accused == accused)?;
        let is_first = run.round == 1;
        if if is_first { run.open.is_empty() } else { !run.is_over } {
            return None;
        }
        let closed = run.ports.iter().filter(|port| !is_first && !run.open.contains(port));
        let closed: BTreeSet<Port> = closed.chain(&run.closed_before).copied().collect();
        Some(PortReport {
            epoch: accused.0,
            incarnation: accused.1,
            round: run.round,
            open: run.open.iter().copied().collect(),
            closed: closed.into_iter().collect(),
        })
    }

    /// Stores or removes the report of a member.
    pub(super) fn put_report(&mut self, node: NodeKey, by: NodeKey, report: Option<PortReport>) {
        match report {
            Some(report) => {
                let reports = &mut self.subjects.entry(node).or_default().reports;
                if reports.len() < REPORTS_MAX || reports.contains_key(&by) {
                    reports.insert(by, report);
                }
            }
            None => {
                let Some(subject) = self.subjects.get_mut(&node) else { return };
                subject.reports.remove(&by);
                if subject.evidence().next().is_none() {
                    self.subjects.remove(&node);
                }
            }
        }
    }

    /// Keeps what a member has reported about a node that is absent in `epoch`. Call this before its report is removed.
    pub(super) fn keep_deleted(&mut self, node: NodeKey, by: NodeKey, epoch: Epoch, now: Instant) {
        let Some(subject) = self.subjects.get_mut(&node) else { return };
        if let Some(report) = subject.reports.get(&by).filter(|report| report.epoch == epoch) {
            subject.keep_deleted(report.clone(), now);
        }
    }

    /// Counts what an earlier run has found like a deleted report.
    pub(super) fn keep_saved(&mut self, node: NodeKey, report: PortReport, now: Instant) {
        self.subjects.entry(node).or_default().keep_deleted(report, now);
    }

    /// The node is no longer absent, or no longer a member.
    pub(super) fn forget_deleted(&mut self, node: NodeKey) {
        let Some(subject) = self.subjects.get_mut(&node) else { return };
        subject.deleted.clear();
        if subject.reports.is_empty() {
            self.subjects.remove(&node);
        }
    }

    /// For each watcher of a restart in this epoch that has reported, whether it takes the host for switched off.
    pub(super) fn watchers_say_off(&self, node: NodeKey, epoch: Epoch) -> impl Iterator<Item = bool> + '_ {
        let reports = self.subjects.get(&node).into_iter().flat_map(|subject| subject.evidence());
        reports
            .filter(move |report| report.round == super::restart_watch::ROUND && report.epoch == epoch)
            .map(|report| !report.closed.is_empty())
    }

    /// Members that have reported about a node.
    pub(super) fn reporters(&self, node: NodeKey) -> impl Iterator<Item = NodeKey> + '_ {
        self.subjects.get(&node).into_iter().flat_map(|subject| subject.reports.keys().copied())
    }

    /// Evaluates the reports about a node again. `failed` is the epoch and incarnation in which it failed,
    /// with the time when its reports stop to count; `None` if its agent is live. `rank` is this agent's
    /// place among those that repeat the check. Returns whether the open ports changed.
    pub(super) fn evaluate(
        &mut self,
        node: NodeKey,
        failed: Option<(Accused, Instant)>,
        rank: Option<usize>,
        now: Instant,
    ) -> bool {
        let Some(subject) = self.subjects.get_mut(&node) else { return false };
        let failed = failed.filter(|(_, until)| *until > now);
        subject.follow_failure(failed.map(|(accused, _)| accused), now);
        let open = failed.map(|(accused, _)| open_ports(subject.evidence(), accused));
        let open = open.filter(|open| !open.is_empty());
        let rank = rank.filter(|rank| open.is_some() && *rank < RANKS_MAX);
        subject.repeat_at = rank.map(|rank| now + REPEAT_AFTER + RANK_DELAY * rank as u32);
        subject.ends_at = failed.filter(|_| open.is_some()).map(|(_, until)| until);
        if subject.open.as_deref() == open.as_ref() {
            return false;
        }
        subject.open = open.map(Arc::new);
        true
    }

    /// Brings the second round forward if only this agent has reached the node. It may have been cut off, and so have
    /// checked before the node failed.
    pub(super) fn confirm_sole_report(&mut self, node: NodeKey, own: NodeKey, now: Instant) {
        let is_first = self.runs.get(&node).is_some_and(|run| run.round == 1 && run.is_over);
        if let Some(subject) = self.subjects.get_mut(&node)
            && is_first
            && subject.reports.keys().eq([&own])
        {
            subject.repeat_at = subject.repeat_at.map(|_| now + UNCONFIRMED_FOR);
        }
    }

    /// Forgets what this agent found on a node.
    pub(super) fn forget_run(&mut self, node: NodeKey, now: Instant) {
        // Remember a recent one, so that a node that is accused often is not checked each time.
        if self.runs.get(&node).is_some_and(|run| now.since(run.began) >= AGAIN_AFTER) {
            self.runs.remove(&node);
        }
    }

    /// When there is something to do.
    pub(super) fn next(&self) -> Option<Instant> {
        let standing_in = self.standing_in.values().copied().min();
        self.subjects.values().fold(standing_in, |at, subject| {
            earliest(&[at, subject.repeat_at, subject.lapses_at, subject.ends_at])
        })
    }

    /// Returns what is due first.
    pub(super) fn due(&mut self, now: Instant) -> Option<PortCheckTimer> {
        if let Some((&node, _)) = self.standing_in.iter().find(|(_, at)| **at <= now) {
            self.standing_in.remove(&node);
            return Some(PortCheckTimer::StandIn(node));
        }
        self.subjects.iter_mut().find_map(|(node, subject)| {
            if subject.lapses_at.take_if(|at| *at <= now).is_some() {
                subject.deleted.retain(|report| !report.closed.is_empty());
                subject.deleted.iter_mut().for_each(|report| report.open.clear());
                return Some(PortCheckTimer::Lapse(*node));
            }
            let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= now);
            if is_due(subject.ends_at) {
                return Some(PortCheckTimer::End(*node));
            }
            is_due(subject.repeat_at).then_some(PortCheckTimer::Repeat(*node))
        })
    }
}

/// A round that the checks of a node cannot have reached this long after its failure. The second can come at once.
pub(super) fn unreached_round(failed_for: Duration) -> u16 {
    u16::try_from(3 + failed_for.as_secs() / REPEAT_AFTER.as_secs()).unwrap_or(u16::MAX)
}

/// The ports that are open according to the latest round for each. In a round that several members made, one
/// that connected is enough.
fn open_ports<'a>(
    reports: impl Iterator<Item = &'a PortReport> + Clone,
    (epoch, incarnation): Accused,
) -> OpenPorts {
    // A member that missed a refutation knows an older incarnation.
    let reports = reports.filter(|report| report.epoch == epoch && report.incarnation >= incarnation);
    let mut closed = BTreeMap::<Port, u16>::new();
    for report in reports.clone() {
        for port in &report.closed {
            let round = closed.entry(*port).or_default();
            *round = report.round.max(*round);
        }
    }
    let mut open = BTreeMap::<Port, (u16, usize)>::new();
    for report in reports {
        for port in &report.open {
            let (round, members) = open.entry(*port).or_default();
            (*round, *members) = (report.round.max(*round), *members + 1);
        }
    }
    let is_open = |(port, (round, members))| (closed.get(&port) <= Some(&round)).then_some((port, members));
    open.into_iter().filter_map(is_open).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeKey = NodeKey(9);
    const ACCUSED: Accused = (Epoch(7), 3);

    fn report(round: u16, open: &[Port], closed: &[Port]) -> PortReport {
        let (epoch, incarnation) = ACCUSED;
        PortReport { epoch, incarnation, round, open: open.to_vec(), closed: closed.to_vec() }
    }

    fn evaluated(reports: &[PortReport]) -> OpenPorts {
        open_ports(reports.iter(), ACCUSED)
    }

    #[test]
    fn tries_a_limited_number_of_hosts() {
        let mut results = PortResults::default();
        let mut tries = |n, now| {
            results
                .try_host(
                    NodeKey(n),
                    ACCUSED,
                    PortTarget { addr: [10, 0, 0, 1].into(), ports: vec![80] },
                    now,
                )
                .is_some()
        };
        assert_eq!((0..100).filter(|n| tries(*n, Instant::START)).count(), HOSTS_MAX);
        assert!(tries(99, Instant::START + AGAIN_AFTER));
    }

    #[test]
    fn latest_round_decides_for_each_port() {
        let first = [report(1, &[80, 443], &[]), report(1, &[80], &[])];
        assert_eq!(evaluated(&first), [(80, 2), (443, 1)].into());
        let second = [first.to_vec(), vec![report(2, &[443], &[80])]].concat();
        assert_eq!(evaluated(&second), [(443, 2)].into());
        let same = [second.clone(), vec![report(2, &[80], &[443])]].concat();
        assert_eq!(evaluated(&same), [(80, 3), (443, 2)].into(), "one that connected in the round is enough");
        let other_epoch = PortReport { epoch: Epoch(8), ..report(1, &[80], &[]) };
        assert_eq!(evaluated(&[other_epoch]), OpenPorts::new());
    }

    #[test]
    fn first_round_reports_open_ports_at_once_and_later_rounds_at_their_end() {
        let mut checks = PortResults::default();
        let (addr, now) = (IpAddr::from([10, 0, 0, 1]), Instant::START);
        let check = checks.begin(NODE, ACCUSED, PortTarget { addr, ports: vec![80, 443] }, now);
        assert_eq!(checks.report(NODE, ACCUSED), None);
        assert!(checks.found(NODE, check.number, &[80, 22], false), "and a port that was not asked for");
        let first = checks.report(NODE, ACCUSED).expect("a port is open");
        assert_eq!(first, report(1, &[80], &[]));
        checks.put_report(NODE, NodeKey(1), Some(first));
        assert!(checks.evaluate(NODE, Some((ACCUSED, now + REPEAT_AFTER * 9)), Some(0), now));
        assert_eq!(checks.due(now + UNCONFIRMED_FOR), Some(PortCheckTimer::StandIn(NODE)));
        assert_eq!(checks.next(), Some(now + REPEAT_AFTER));
        assert_eq!(checks.due(now + REPEAT_AFTER), Some(PortCheckTimer::Repeat(NODE)));

        let again = checks.repeat(NODE, ACCUSED, addr, false, now + REPEAT_AFTER).expect("a port is open");
        assert_eq!(again.ports, [80]);
        assert!(!checks.found(NODE, check.number, &[80], true), "a result of the first round");
        assert_eq!(checks.report(NODE, ACCUSED), None, "it is not over");
        assert!(checks.found(NODE, again.number, &[], true));
        assert_eq!(checks.report(NODE, ACCUSED), Some(report(2, &[], &[80])));
    }

    /// The report of a round replaces the one before it. Older ones of other members say that the port is open.
    #[test]
    fn port_that_closed_stays_closed_in_later_rounds() {
        let mut checks = PortResults::default();
        let (addr, now) = (IpAddr::from([10, 0, 0, 1]), Instant::START);
        let failed = Some((ACCUSED, now + REPEAT_AFTER * 9));
        for by in [1, 2] {
            checks.put_report(NODE, NodeKey(by), Some(report(1, &[80, 443], &[])));
        }
        for _ in 0..3 {
            assert!(checks.evaluate(NODE, failed, Some(0), now) || checks.open(NODE).is_some());
            let check = checks.repeat(NODE, ACCUSED, addr, false, now).expect("a port is open");
            checks.found(NODE, check.number, &[443], true);
            checks.put_report(NODE, NodeKey(1), checks.report(NODE, ACCUSED));
            checks.evaluate(NODE, failed, Some(0), now);
            assert_eq!(checks.open(NODE).map(|open| open.keys().copied().collect()), Some(vec![443]));
        }
    }

    #[test]
    fn reports_count_while_the_node_is_down_and_not_for_ever() {
        let mut checks = PortResults::default();
        let until = Instant::START + Duration::from_secs(600);
        checks.put_report(NODE, NodeKey(1), Some(report(1, &[80], &[])));
        assert!(!checks.evaluate(NODE, None, Some(0), Instant::START), "its agent is live");
        assert!(checks.evaluate(NODE, Some((ACCUSED, until)), None, Instant::START));
        assert_eq!((checks.open(NODE).map(|open| open.len()), checks.next()), (Some(1), Some(until)));
        assert_eq!(checks.due(until), Some(PortCheckTimer::End(NODE)));
        assert!(checks.evaluate(NODE, Some((ACCUSED, until)), None, until));
        assert_eq!((checks.open(NODE), checks.next()), (None, None));
    }

    #[test]
    fn deleted_report_reopens_no_port_and_keeps_its_open_ones_for_a_moment() {
        let (mut results, node, now) = (PortResults::default(), NodeKey(9), Instant::START);
        let second = report(2, &[81], &[80]);
        let accused = (second.epoch, second.incarnation);
        results.put_report(node, NodeKey(1), Some(report(1, &[80], &[])));
        results.put_report(node, NodeKey(2), Some(second));
        results.keep_deleted(node, NodeKey(2), accused.0, now);
        results.put_report(node, NodeKey(2), None);
        let open = |results: &PortResults| {
            Vec::from_iter(open_ports(results.subjects[&node].evidence(), accused).into_keys())
        };
        assert_eq!(open(&results), [81]);
        assert_eq!(results.due(now + DELETED_COUNTS_FOR), Some(PortCheckTimer::Lapse(node)));
        assert!(open(&results).is_empty());
    }

    #[test]
    fn checks_and_reports_are_bounded() {
        let mut checks = PortResults::default();
        for n in 0..1_000 {
            checks.put_report(NODE, NodeKey(n), Some(report(1, &[80], &[])));
            if checks.may_begin(NodeKey(n), ACCUSED, Instant::START) {
                checks.begin(
                    NodeKey(n),
                    ACCUSED,
                    PortTarget { addr: [10, 0, 0, 1].into(), ports: vec![80] },
                    Instant::START,
                );
            }
        }
        assert_eq!((checks.reporters(NODE).count(), checks.runs.len()), (REPORTS_MAX, CHECKS_MAX));
    }
    #[test]
    fn hosts_that_never_return_do_not_end_port_checks() {
        let mut checks = PortResults::default();
        for n in 0..1_000 {
            let now = Instant::START + Duration::from_secs(60) * n;
            assert!(checks.may_begin(NodeKey(n.into()), ACCUSED, now), "node {n}");
            checks.begin(
                NodeKey(n.into()),
                ACCUSED,
                PortTarget { addr: [10, 0, 0, 1].into(), ports: vec![80] },
                now,
            );
        }
        assert_eq!(checks.runs.len(), CHECKS_MAX);
        assert!(
            checks.has_checked(NodeKey(999), IpAddr::from([10, 0, 0, 1])),
            "the oldest ones are forgotten"
        );
    }
}
