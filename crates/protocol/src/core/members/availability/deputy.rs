//! Decides whether this agent is one of a member's deputies, and what it publishes.
//!
//! A deputy connects only to the member's registered ports, or to its gossip port for a [`PowerCheck`]. The address must be
//! *proven*: the member has answered this agent there, or another deputy has reached the host there. Otherwise a forged record
//! could make the whole cluster connect to any address.
//!
//! Nobody knows which agents have such proof. So all agents order the candidates by a hash, and step in after delays that grow
//! with their position, until three vouch. The agents whose probes have failed do not wait. If that makes more than three, the
//! first three in that order stay.

use super::evidence::Availability;
use super::host::{HostEvent, HostReach};
use super::power_check::PowerCheck;
use super::queue::{CheckQueue, connect_within};
use super::reports::{PortReports, UNREACHED_ROUND};
use super::restart_watch::{HostPower, RestartWatch};
use super::session::{CheckSession, SessionPurpose};
use super::targets::CheckTargets;
use crate::core::context::Cx;
use crate::core::members::swim::{Peers, rank_for};
use crate::core::replica::catalog::Catalog;
use crate::model::{Instant, NodeKey, Port};
use crate::wire::frame::MemberUpdate;
use crate::wire::port_report::{PortFindings, ServerFindings, ServerState};
use std::collections::BTreeMap;
use std::time::Duration;

const DEPUTIES: usize = 3;
/// Candidates that step in if fewer than three reach a port, and the unit of their delays.
const CANDIDATES_MAX: f64 = 12.0;
const CANDIDATE_DELAY: Duration = Duration::from_millis(50);
/// Most reports of silence are refuted within this time.
const UNCONFIRMED_FOR: Duration = Duration::from_millis(500);
/// Time between two sessions that begin before then, which a single lost datagram can cause.
const EARLY_AGAIN_AFTER: Duration = Duration::from_secs(60);
/// How long a candidate without proof of its own waits. It may be joining, and not have the other deputies' reports yet.
const UNPROVEN_DELAY: Duration = Duration::from_secs(2);
/// The longest probe, in probe intervals.
const PROBE_INTERVALS: u32 = 3;
/// Most restarts are over after this time.
const WATCH_AFTER: Duration = Duration::from_secs(1);

/// What the cluster knows about the member's own agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OwnerStatus {
    Answers,
    Restarting,
    /// A single member reports it as silent.
    Reported,
    /// Several accuse it, it has failed, or its restart grace is about to end.
    Unresponsive,
    /// Nobody may vouch for it: it has left, was replaced, or has been failed for `verify_max`.
    Gone,
}

/// Whether this agent can be one of the member's deputies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Candidacy {
    /// It does not run, or is configured to make no port checks.
    Barred,
    /// Only once another deputy has reached the host.
    Unproven,
    /// The member has proven its address to this agent.
    Proven,
}

/// When this agent steps in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Precedence {
    /// After the candidates before it.
    InTurn,
    /// At once, because it accuses the member or cannot count on other deputies.
    First,
    /// At once and only for itself, because only its saved catalog has the member.
    Restored,
}

/// Reading a large table takes long, so the result is used for a while.
#[derive(Debug, Clone, Copy)]
enum TargetsAge {
    /// The table may be read again at this time.
    Current(Instant),
    /// A review has had to do without the table, so another one is due at this time.
    Stale(Instant),
}

impl Default for TargetsAge {
    fn default() -> Self {
        Self::Current(Instant::default())
    }
}

/// The member lacks deputies, and it is not yet this agent's turn.
#[derive(Debug, Clone, Copy)]
struct Vacancy {
    since: Instant,
    review_at: Instant,
}

/// What port checks need to know of a member.
pub(crate) struct CheckedMember<'a> {
    pub(crate) known: MemberUpdate,
    pub(crate) state: OwnerStatus,
    /// When `state` ends by itself.
    pub(crate) until: Option<Instant>,
    /// What lookups have been told about it so far.
    pub(crate) shown: Availability,
    pub(crate) candidacy: Candidacy,
    pub(crate) precedence: Precedence,
    /// Several members are silent, so most reports may go to dead agents.
    pub(crate) is_mass_outage: bool,
    /// The network is lossy, or the host is known to run.
    pub(crate) deserves_patience: bool,
    pub(crate) peers: &'a Peers,
    pub(crate) catalog: &'a Catalog,
}

impl CheckedMember<'_> {
    /// The expected number of candidates that come before this agent.
    fn candidates_ahead(&self, cx: &Cx) -> f64 {
        // As large a share of the members has probed this one as this agent has probed of them.
        let share = if self.candidacy == Candidacy::Proven { self.peers.answered_share() } else { 1.0 };
        self.peers.alive_before(self.known.key, cx.own.key()) as f64 * share
    }

    /// Whether the member has not answered since it was `earlier`.
    fn is_unchanged_since(&self, earlier: &MemberUpdate) -> bool {
        MemberUpdate { state: earlier.state, ..self.known } == *earlier
    }
}

/// What the sessions for all members share.
#[derive(Debug, Default)]
pub(super) struct DeputyLimits {
    pub(super) queue: CheckQueue,
    /// When each member last had a session before its silence was confirmed.
    pub(super) early: BTreeMap<NodeKey, Instant>,
    /// See [`CheckSession::unsure_until`].
    pub(super) unsure_until: Instant,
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
    pub(super) session: Option<CheckSession>,
    pub(super) watch: Option<RestartWatch>,
    pub(super) power: Option<PowerCheck>,
    pub(super) targets: CheckTargets,
    targets_age: TargetsAge,
    /// This agent's entry about the member.
    pub(super) published: Option<(PortFindings, ServerFindings)>,
    /// An overdue probe, or a suspected partition, asks for a session before anybody has reported the member.
    pub(super) requested: Option<SessionPurpose>,
    vacancy: Option<Vacancy>,
    /// The member fell silent together with several others. Every agent has then tried it, so those that never reached it publish
    /// nothing. After a partition, everybody would have to pull each table with such a report.
    was_mass_outage: bool,
}

impl Deputy {
    /// Ends, begins or continues the session and the restart watch. Returns whether to ping the member.
    pub(super) fn review(
        &mut self,
        member: &CheckedMember<'_>,
        reports: &mut PortReports,
        limits: &mut DeputyLimits,
        cx: &mut Cx,
    ) -> bool {
        let now = cx.now;
        self.was_mass_outage =
            member.is_mass_outage || (self.was_mass_outage && member.state != OwnerStatus::Answers);
        let is_suspect = matches!(member.state, OwnerStatus::Reported | OwnerStatus::Unresponsive)
            && member.shown.is_live();
        self.power.take_if(|check| !is_suspect || !member.is_unchanged_since(&check.member));
        let requested = self.requested.take();
        let vacant_since = self.vacancy.take().map_or(now, |vacancy| vacancy.since);
        let may_connect = match member.candidacy {
            Candidacy::Barred => false,
            Candidacy::Unproven => reports.is_reached(),
            Candidacy::Proven => true,
        };
        if !may_connect || member.state == OwnerStatus::Gone {
            (self.session, self.watch) = (None, None);
            return false;
        }
        self.session
            .take_if(|session| !is_still_needed(session, self.published.is_some(), member, reports, cx));
        self.watch.take_if(|watch| !member.is_unchanged_since(&watch.member));
        if member.state != OwnerStatus::Answers || requested.is_some() {
            self.read_targets(member, cx);
        }
        if member.state == OwnerStatus::Restarting {
            return self.watch_restart(vacant_since, member, limits, cx);
        }
        self.watch.take_if(|watch| watch.power != HostPower::Off || member.state == OwnerStatus::Answers);
        let is_uncheckable = self.targets.ports.is_empty() && self.targets.instances > 0;
        if is_suspect && is_uncheckable && self.power.is_none() && cx.pace.is_starved(now) {
            self.power = PowerCheck::begin(member.known, &mut limits.queue, cx);
        }

        let may_succeed = |session: &CheckSession| {
            session.purpose == SessionPurpose::Rank
                && (!session.has_ranked()
                    || session.has_open_port()
                    || reports.is_reached()
                    || reports.open_ports().next().is_some())
        };
        if self.session.as_ref().is_none_or(may_succeed)
            && let Some(purpose) = self.choose(requested, vacant_since, member, reports, limits, cx)
        {
            self.session = Some(CheckSession::new(purpose, member.known, limits.unsure_until, now));
        }
        self.continue_session(member, reports, &mut limits.queue, cx)
    }

    fn read_targets(&mut self, member: &CheckedMember<'_>, cx: &Cx) {
        self.targets_age = match self.targets_age {
            TargetsAge::Current(until) | TargetsAge::Stale(until) if cx.now < until => {
                TargetsAge::Stale(until)
            }
            TargetsAge::Current(_) | TargetsAge::Stale(_) => {
                self.targets = CheckTargets::read(&member.known, member.catalog);
                TargetsAge::Current(cx.now + self.targets.reusable_for())
            }
        };
    }

    fn watch_restart(
        &mut self,
        vacant_since: Instant,
        member: &CheckedMember<'_>,
        limits: &mut DeputyLimits,
        cx: &mut Cx,
    ) -> bool {
        let needs_watch =
            self.watch.is_none() && member.precedence != Precedence::Restored && self.targets.instances > 0;
        if needs_watch && member.candidates_ahead(cx) < DEPUTIES as f64 {
            if cx.now < vacant_since + WATCH_AFTER {
                self.vacancy = Some(Vacancy { since: vacant_since, review_at: vacant_since + WATCH_AFTER });
            } else {
                self.watch = Some(RestartWatch::new(member.known, cx.now));
            }
        }
        self.watch.as_mut().is_some_and(|watch| watch.review(&self.targets, &mut limits.queue, cx))
    }

    /// Returns whether to ping the member.
    fn continue_session(
        &mut self,
        member: &CheckedMember<'_>,
        reports: &mut PortReports,
        queue: &mut CheckQueue,
        cx: &mut Cx,
    ) -> bool {
        let Some(session) = &mut self.session else { return false };
        let now = cx.now;
        session.expire_waits(cx);
        if session.has_ranked() {
            return false;
        }
        if session.host.state == HostReach::Reached && member.state != OwnerStatus::Answers {
            reports.reached_at = Some(member.known.addr.ip());
        }
        if now.since(session.due()) >= cx.config.isolated_after() {
            session.interrupt(now);
        }
        session.follow_closures(reports, now);
        if session.is_check_due(now) {
            session.begin_check(&self.targets, reports, queue, now);
        }
        let is_first_contact =
            !reports.is_reached() && !session.has_open_port() && reports.open_ports().next().is_none();
        let patience = if is_first_contact && !member.deserves_patience {
            // Callers are about to avoid the host. Whatever responds at its address after that may be another machine.
            cx.config.probe_timeout / 2 + member.peers.rtt(member.known.key).unwrap_or_default() * 2
        } else {
            connect_within(&cx.config)
        };
        let pings = session.continue_check(patience, !member.shown.is_live(), reports, cx);
        if !reports.is_reached() || session.purpose == SessionPurpose::Rank {
            session.host.handle(HostEvent::NotReached, now);
        }
        session.host.retry_if_due(&session.member, queue, cx);
        pings
    }

    /// The session to begin now, if any.
    fn choose(
        &mut self,
        requested: Option<SessionPurpose>,
        since: Instant,
        member: &CheckedMember<'_>,
        reports: &PortReports,
        limits: &mut DeputyLimits,
        cx: &Cx,
    ) -> Option<SessionPurpose> {
        let (key, now) = (member.known.key, cx.now);
        if self.targets.ports.is_empty() {
            return None;
        }
        if member.state == OwnerStatus::Answers {
            return requested.filter(|_| limits.take_early(key, now));
        }
        let is_off_for_good = self.targets.has_pods && (reports.is_host_off() || self.watch.is_some());
        if is_off_for_good || !self.has_vacancy(reports) {
            return None;
        }
        let candidates_ahead = match member.precedence {
            Precedence::InTurn => member.candidates_ahead(cx),
            Precedence::First | Precedence::Restored => 0.0,
        };
        let is_early = member.state == OwnerStatus::Reported;
        if member.candidacy == Candidacy::Proven
            && candidates_ahead < DEPUTIES as f64
            && (!is_early || limits.take_early(key, now))
        {
            return Some(SessionPurpose::Vouch);
        }
        // The candidates before this one may turn out to be dead too.
        let mut again = now + now.since(since).max(cx.config.probe_interval);
        if candidates_ahead < CANDIDATES_MAX {
            let wait = match member.candidacy {
                Candidacy::Barred | Candidacy::Unproven => UNPROVEN_DELAY,
                Candidacy::Proven if is_early => UNCONFIRMED_FOR,
                Candidacy::Proven => Duration::ZERO,
            };
            let turn = since + wait + CANDIDATE_DELAY.mul_f64((candidates_ahead / 2.0).exp2() - 1.0);
            if turn <= now {
                return Some(SessionPurpose::Vouch);
            }
            again = again.min(turn);
        }
        self.vacancy = Some(Vacancy { since, review_at: again });
        let ranks = member.is_mass_outage && self.session.is_none() && reports.open_ports().next().is_none();
        (ranks && limits.queue.next_slot(now) <= now).then_some(SessionPurpose::Rank)
    }

    fn has_vacancy(&self, reports: &PortReports) -> bool {
        let is_vacant =
            |port: &Port| needs_vouches(*port, reports) && deputies(*port, reports).count() < DEPUTIES;
        lacks_checkers(reports) || self.targets.ports.iter().any(is_vacant)
    }

    /// What this agent's entry about the member has to be.
    pub(super) fn report(
        &self,
        member: &CheckedMember<'_>,
        reports: &PortReports,
        now: Instant,
    ) -> Option<(PortFindings, ServerFindings)> {
        if member.state == OwnerStatus::Answers || member.precedence == Precedence::Restored {
            return None;
        }
        let Some(session) = &self.session else {
            return Some((self.watch.as_ref()?.report()?, ServerFindings::default()));
        };
        let is_sure = member.state != OwnerStatus::Reported && now >= session.unsure_until;
        let Some(report) =
            session.report.as_ref().filter(|_| is_sure || now >= session.began + UNCONFIRMED_FOR)
        else {
            return self.published.clone();
        };
        if report.open.is_empty() && report.closed.is_empty() {
            return None;
        }
        let adds_vouch = report.open.iter().any(|port| deputies(*port, reports).count() < DEPUTIES);
        let adds_closure = report.closed.iter().any(|port| !reports.is_closure_published(*port))
            && (report.round > UNREACHED_ROUND || !self.was_mass_outage);
        if !(adds_vouch || adds_closure || lacks_checkers(reports) || self.published.is_some()) {
            return None;
        }
        let quiet = session.servers().filter(|(_, state)| *state != ServerState::Alive).collect();
        let is_lost = session.host.state == HostReach::Lost;
        let reached_at = if is_lost { None } else { reports.reached_at };
        Some((report.clone(), ServerFindings { reached_at, quiet, is_lost }))
    }

    /// When to call [`Self::review`] and [`Self::report`] again.
    pub(super) fn next(&self, cx: &Cx) -> Option<Instant> {
        let of_session = self.session.iter().flat_map(|session| {
            [
                session.due(),
                session.began + UNCONFIRMED_FOR,
                session.began + cx.config.probe_interval * PROBE_INTERVALS,
            ]
        });
        let others = [
            self.session.as_ref().and_then(CheckSession::next_wait),
            self.session.as_ref().and_then(|session| Some(session.host.outage?.next_attempt)),
            self.watch.as_ref().map(RestartWatch::next),
            self.power.as_ref().and_then(|check| check.off_at),
            self.vacancy.map(|vacancy| vacancy.review_at),
            match self.targets_age {
                TargetsAge::Current(_) => None,
                TargetsAge::Stale(until) => Some(until),
            },
        ];
        of_session.chain(others.into_iter().flatten()).filter(|at| *at > cx.now).min()
    }
}

/// The other deputies that vouch for a port.
fn deputies(port: Port, reports: &PortReports) -> impl Iterator<Item = NodeKey> {
    reports.vouches(port).filter(|(_, by)| by.is_by_deputy()).map(|(author, _)| author)
}

/// False for a closed port. At a reached host, that takes a current report.
fn needs_vouches(port: Port, reports: &PortReports) -> bool {
    if reports.is_reached() { !reports.is_closure_published(port) } else { reports.closed_in(port).is_none() }
}

/// A reached host needs deputies even if all its ports are closed, because they can reopen.
fn lacks_checkers(reports: &PortReports) -> bool {
    reports.is_reached() && reports.current().filter(|(_, by)| by.is_by_deputy()).count() < DEPUTIES
}

fn is_still_needed(
    session: &CheckSession,
    is_published: bool,
    member: &CheckedMember<'_>,
    reports: &PortReports,
    cx: &Cx,
) -> bool {
    match member.state {
        _ if !member.is_unchanged_since(&session.member) => return false,
        OwnerStatus::Gone | OwnerStatus::Restarting => return false,
        OwnerStatus::Answers => return cx.now < session.began + cx.config.probe_interval * PROBE_INTERVALS,
        OwnerStatus::Reported | OwnerStatus::Unresponsive => {}
    }
    let is_between_checks = session.purpose == SessionPurpose::Vouch && session.is_check_due(cx.now);
    // A session without open ports keeps them reported as closed, or waits for them to reopen.
    let holds_closures = !session.has_open_port() && (is_published || !reports.is_reached());
    if !is_between_checks || holds_closures || lacks_checkers(reports) {
        return true;
    }
    let rank = |deputy| rank_for(member.known.key, deputy);
    let is_better = |other: &NodeKey| !is_published || rank(*other) > rank(cx.own.key());
    session.ports().any(|(port, _)| {
        (session.closed_in(port).is_none() || needs_vouches(port, reports))
            && session.may_try(port, reports, cx.now)
            && deputies(port, reports).filter(is_better).count() < DEPUTIES
    })
}
