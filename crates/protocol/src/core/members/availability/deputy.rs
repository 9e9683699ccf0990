//! Decides when this agent checks the ports of a member, and what it publishes.
//!
//! A check uses only ports that the member has registered, and only an address at which the member itself has answered this
//! agent. So no record can make the cluster connect to somebody else. Who has such proof is unknown, so candidates step in by
//! rank with growing delays until three vouch. Probers and accusers do not wait, so there can be more, of which the best three stay.

use super::Availability;
use super::reports::{PortReports, UNREACHED_ROUND, says_off};
use super::run::{CONNECT_WITHIN, CheckQueue, HOST_PORT, PortRun, RunPurpose};
use crate::core::context::Cx;
use crate::core::members::swim::{Peers, rank_for};
use crate::core::replica::catalog::{Catalog, Owner};
use crate::model::{EntryKey, Instant, NodeKey, OnAgentFailure, Port, PortToCheck, RegistrarKind};
use crate::wire::frame::MemberUpdate;
use crate::wire::port_report::PortReport;
use crate::wire::record;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const DEPUTIES: usize = 3;
/// Candidates that step in if fewer than three reach a port, and the unit of their delays.
const CANDIDATES_MAX: f64 = 12.0;
const CANDIDATE_DELAY: Duration = Duration::from_millis(50);
/// Most reports of silence are refuted within this time.
const UNCONFIRMED_FOR: Duration = Duration::from_millis(500);
/// Time between two runs that begin before then, which a single lost datagram can cause.
const EARLY_AGAIN_AFTER: Duration = Duration::from_secs(60);
/// The longest probe, in probe intervals.
const PROBE_INTERVALS: u32 = 3;
/// Most restarts are over after this time.
const WATCH_AFTER: Duration = Duration::from_secs(1);

/// Whether the member's own agent vouches for its instances.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OwnerVouch {
    Answers,
    Restarting,
    /// A single member reports it as silent.
    Reported,
    /// Several accuse it, it has failed, or its restart grace is about to end.
    Unresponsive,
    /// Nobody may vouch for it: it has left, was replaced, or has been failed for `verify_max`.
    Gone,
}

/// What port checks need to know of a member.
pub(crate) struct CheckedMember<'a> {
    pub(crate) known: MemberUpdate,
    pub(crate) state: OwnerVouch,
    /// When `state` ends by itself.
    pub(crate) until: Option<Instant>,
    /// What readers have seen of it so far.
    pub(crate) shown: Availability,
    pub(crate) may_connect: bool,
    /// Only this agent's saved catalog has it.
    pub(crate) is_restored: bool,
    /// This agent accuses it, or cannot count on other deputies.
    pub(crate) is_own_job: bool,
    /// Several members are silent, so most reports may go to dead agents.
    pub(crate) is_one_of_many: bool,
    /// The network is lossy, or the host is known to run.
    pub(crate) deserves_patience: bool,
    pub(crate) peers: &'a Peers,
    pub(crate) catalog: &'a Catalog,
}

impl CheckedMember<'_> {
    /// The expected number of candidates that come before this agent.
    fn place(&self, cx: &Cx) -> f64 {
        // As large a share of the members has probed this one as this agent has probed of them.
        self.peers.alive_before(self.known.key, cx.own.key()) as f64 * self.peers.answered_share()
    }

    fn has_pods(&self) -> bool {
        let mut entries = self.catalog.owner(self.known.key).into_iter().flat_map(Owner::keys);
        entries.any(
            |entry| matches!(entry, EntryKey::Check(id) if RegistrarKind::of_check_id(id.as_str()).is_some()),
        )
    }
}

pub(super) fn ports_to_check(member: &MemberUpdate, purpose: RunPurpose, catalog: &Catalog) -> Vec<Port> {
    let (Some(owner), Some(node)) = (catalog.owner(member.key), catalog.node_record(member.key)) else {
        return Vec::new();
    };
    let (watches, ports_max) = match purpose {
        RunPurpose::WatchRestart => (true, 16),
        _ if node.on_agent_failure() == OnAgentFailure::Critical => return Vec::new(),
        RunPurpose::Vouch => (false, 512),
        RunPurpose::Rank => (false, 4),
    };
    let mut ports = BTreeSet::new();
    for service in owner.entries().filter_map(record::unpack_service) {
        let is_datagram = watches && (service.id().contains(":udp") || service.id().contains(":sctp"));
        match service.port_to_check(member.addr.ip()) {
            PortToCheck::Port(port) if !is_datagram && ports.len() < ports_max => ports.insert(port),
            _ => watches && ports.insert(HOST_PORT),
        };
    }
    ports.into_iter().collect()
}

/// What the runs for all members share.
#[derive(Debug, Default)]
pub(super) struct DeputyLimits {
    pub(super) queue: CheckQueue,
    /// When each member last had an early run.
    pub(super) early: BTreeMap<NodeKey, Instant>,
    /// See [`PortRun::yields_until`].
    pub(super) yields_until: Instant,
}

impl DeputyLimits {
    fn take_early(&mut self, key: NodeKey, now: Instant) -> bool {
        let is_allowed = self.early.get(&key).is_none_or(|last| now.since(*last) >= EARLY_AGAIN_AFTER);
        if is_allowed {
            self.early.insert(key, now);
        }
        is_allowed
    }
}

/// This agent's part in the checks of one member.
#[derive(Debug, Default)]
pub(super) struct Deputy {
    pub(super) run: Option<PortRun>,
    /// This agent's entry about the member.
    pub(super) published: Option<PortReport>,
    /// A probe or a headcount wants a run before anybody has reported the member.
    pub(super) requested: Option<RunPurpose>,
    /// Since when the member has lacked deputies, and when to think about stepping in again.
    vacancy: Option<(Instant, Instant)>,
    /// The member fell silent together with several others. Every agent has then tried it, so those that never reached it publish
    /// nothing. After a partition, everybody would have to pull each table with such a report.
    was_one_of_many: bool,
}

impl Deputy {
    /// Ends, begins or continues the run. Returns whether to ping the member.
    pub(super) fn review(
        &mut self,
        member: &CheckedMember<'_>,
        reports: &PortReports,
        limits: &mut DeputyLimits,
        cx: &mut Cx,
    ) -> bool {
        let now = cx.now;
        self.run.take_if(|run| !is_still_needed(run, self.published.is_some(), member, reports, cx));
        self.was_one_of_many =
            member.is_one_of_many || (self.was_one_of_many && member.state != OwnerVouch::Answers);
        let may_succeed = |run: &PortRun| {
            run.purpose == RunPurpose::Rank
                && (!is_finished(run) || run.is_reached() || reports.open_ports().next().is_some())
        };
        let (requested, vacancy) = (self.requested.take(), self.vacancy.take());
        if member.may_connect
            && self.run.as_ref().is_none_or(may_succeed)
            && let Some(purpose) =
                self.choose(requested, vacancy.map_or(now, |(since, _)| since), member, reports, limits, cx)
        {
            self.run = Some(PortRun::new(purpose, member.known, limits.yields_until, now));
        }
        let Some(run) = &mut self.run else { return false };
        if is_finished(run) {
            return false;
        }
        if now.since(run.due) >= cx.config.isolated_after() {
            run.interrupt(now);
        }
        run.follow_breaks(reports, now);
        if run.attempts().is_none() && run.due <= now {
            let ports = ports_to_check(&member.known, run.purpose, member.catalog);
            run.begin_check(&ports, reports, &mut limits.queue, now);
        }
        let is_first_contact = run.purpose != RunPurpose::WatchRestart
            && !run.is_reached()
            && reports.open_ports().next().is_none();
        let patience = if is_first_contact && !member.deserves_patience {
            // Callers are about to avoid the host. Whatever responds at its address after that may be another machine.
            cx.config.probe_timeout / 2 + member.peers.rtt(member.known.key).unwrap_or_default() * 2
        } else {
            CONNECT_WITHIN.max(cx.config.probe_timeout / 2)
        };
        run.continue_check(patience, !member.shown.is_live(), reports, cx)
    }

    /// The run to begin now, if any.
    fn choose(
        &mut self,
        requested: Option<RunPurpose>,
        since: Instant,
        member: &CheckedMember<'_>,
        reports: &PortReports,
        limits: &mut DeputyLimits,
        cx: &Cx,
    ) -> Option<RunPurpose> {
        let (key, now) = (member.known.key, cx.now);
        let ports = || ports_to_check(&member.known, RunPurpose::Vouch, member.catalog);
        let (purpose, delay) = match member.state {
            OwnerVouch::Answers => {
                return requested.filter(|_| !ports().is_empty() && limits.take_early(key, now));
            }
            OwnerVouch::Restarting
                if !member.is_restored && member.has_pods() && member.place(cx) < DEPUTIES as f64 =>
            {
                (RunPurpose::WatchRestart, Some(WATCH_AFTER))
            }
            OwnerVouch::Gone | OwnerVouch::Restarting => return None,
            OwnerVouch::Reported | OwnerVouch::Unresponsive => {
                let is_vacant =
                    |port| reports.break_of(port).is_none() && deputies(port, reports).count() < DEPUTIES;
                if reports.is_host_off() || !ports().into_iter().any(is_vacant) {
                    return None;
                }
                let place = if member.is_own_job { 0.0 } else { member.place(cx) };
                let is_early = member.state == OwnerVouch::Reported;
                if place < DEPUTIES as f64 && (!is_early || limits.take_early(key, now)) {
                    return Some(RunPurpose::Vouch);
                }
                let wait = if is_early { UNCONFIRMED_FOR } else { Duration::ZERO };
                let delay = (place < CANDIDATES_MAX)
                    .then(|| wait + CANDIDATE_DELAY.mul_f64((place / 2.0).exp2() - 1.0));
                (RunPurpose::Vouch, delay)
            }
        };
        if delay.is_some_and(|delay| since + delay <= now) {
            return Some(purpose);
        }
        // The candidates before this one may turn out to be dead too.
        let again = now + now.since(since).max(cx.config.probe_interval);
        self.vacancy = Some((since, delay.map_or(again, |delay| again.min(since + delay))));
        let ranks = member.is_one_of_many && self.run.is_none() && reports.open_ports().next().is_none();
        (ranks && limits.queue.next_slot(now) <= now).then_some(RunPurpose::Rank)
    }

    /// What this agent's entry about the member has to be.
    pub(super) fn report(
        &self,
        member: &CheckedMember<'_>,
        reports: &PortReports,
        now: Instant,
    ) -> Option<&PortReport> {
        let run = self.run.as_ref().filter(|_| member.state != OwnerVouch::Answers && !member.is_restored)?;
        let is_sure = member.state != OwnerVouch::Reported && now >= run.yields_until;
        let Some(report) = run.report.as_ref().filter(|_| is_sure || now >= run.began + UNCONFIRMED_FOR)
        else {
            return self.published.as_ref();
        };
        let adds_vouch = report.open.iter().any(|port| deputies(*port, reports).count() < DEPUTIES);
        let adds_break = report.closed.iter().any(|port| !reports.is_break_published(*port))
            && (report.round > UNREACHED_ROUND || !self.was_one_of_many);
        let is_news = adds_vouch || adds_break || run.purpose == RunPurpose::WatchRestart;
        (is_news || self.published.is_some()).then_some(report)
    }

    /// When to call [`Self::review`] and [`Self::report`] again.
    pub(super) fn next(&self, cx: &Cx) -> Option<Instant> {
        let of_run = self.run.iter().flat_map(|run| {
            [run.due, run.began + UNCONFIRMED_FOR, run.began + cx.config.probe_interval * PROBE_INTERVALS]
        });
        of_run.chain(self.vacancy.map(|(_, at)| at)).filter(|at| *at > cx.now).min()
    }
}

/// The responsive members that vouch for a port.
fn deputies(port: Port, reports: &PortReports) -> impl Iterator<Item = NodeKey> {
    reports.vouches(port).filter(|(_, by)| by.author == Availability::Responsive).map(|(author, _)| author)
}

fn is_finished(run: &PortRun) -> bool {
    let has_ranked = run.purpose == RunPurpose::Rank && run.attempts().is_none() && run.due > run.began;
    has_ranked || run.report.as_ref().is_some_and(says_off)
}

fn is_still_needed(
    run: &PortRun,
    is_published: bool,
    member: &CheckedMember<'_>,
    reports: &PortReports,
    cx: &Cx,
) -> bool {
    if !member.may_connect || (MemberUpdate { state: run.member.state, ..member.known }) != run.member {
        return false;
    }
    match (member.state, run.purpose) {
        (OwnerVouch::Gone, _) => false,
        (OwnerVouch::Answers, _) => cx.now < run.began + cx.config.probe_interval * PROBE_INTERVALS,
        (OwnerVouch::Restarting, purpose) => purpose == RunPurpose::WatchRestart,
        (_, RunPurpose::WatchRestart) => is_finished(run),
        (_, RunPurpose::Rank) => true,
        (_, RunPurpose::Vouch) if run.attempts().is_some() || cx.now < run.due || !run.is_reached() => true,
        (_, RunPurpose::Vouch) => {
            let rank = |deputy| rank_for(member.known.key, deputy);
            let better = |port| {
                deputies(port, reports)
                    .filter(|other| !is_published || rank(*other) > rank(cx.own.key()))
                    .count()
            };
            run.ports().any(|(port, _)| run.may_try(port, reports, cx.now) && better(port) < DEPUTIES)
        }
    }
}
