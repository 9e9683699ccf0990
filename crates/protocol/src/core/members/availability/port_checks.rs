//! The ports that somebody vouches for, of each member whose agent is unresponsive.
//!
//! Inputs only store evidence. [`PortChecks::review`] then derives everything about that member from its current state, so the
//! order of the inputs does not matter.

use super::Availability;
use super::deputy::{CheckedMember, Deputy, DeputyLimits, OwnerVouch, ports_to_check};
use super::reports::{AuthoredReport, PortReports, says_off, says_on};
use super::run::{CHECK_EVERY, HOST_PORT, PortRun, PortState, RunPurpose};
use crate::core::context::Cx;
use crate::core::deadline::earliest;
use crate::core::event::Event;
use crate::core::members::swim::Peers;
use crate::core::replica::catalog::{Catalog, Owner};
use crate::core::saved::{SavedMember, SavedStatus};
use crate::core::signal::Signal;
use crate::core::transport::proof::Proofs;
use crate::model::{Instant, NodeKey, OpenPorts, Port};
use crate::wire::frame::MemberUpdate;
use crate::wire::port_report::{PortReport, report_key};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// How long a port stays in use after a break, so that the other deputies can answer it. Without a break, a port whose
/// vouches are gone stays for [`CHECK_EVERY`]: they are usually deleted because the member is back, and that news may be later.
const DISPUTED_FOR: Duration = Duration::from_secs(2);

/// What port checks say about whether a member's host runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum HostSign {
    #[default]
    Unknown,
    /// Many members are silent, perhaps after a bad upgrade of their agents, so callers wait for this agent's first attempt.
    Awaited,
    Reached,
    Unreached,
    /// It was switched off during a restart.
    Off,
}

#[derive(Debug, Default)]
struct MemberPorts {
    reports: PortReports,
    deputy: Deputy,
    open: Arc<OpenPorts>,
    /// The `open` ports that nobody vouches for any more: when each goes out of use, and whether a break is the reason.
    lapses: BTreeMap<Port, (Instant, bool)>,
    sign: HostSign,
    awaits_table: bool,
    due: Option<Instant>,
}

impl MemberPorts {
    fn update_open(&mut self, member: &CheckedMember<'_>, now: Instant) {
        let (reports, lapses) = (&self.reports, std::mem::take(&mut self.lapses));
        self.awaits_table = false;
        if member.state == OwnerVouch::Gone || (member.state == OwnerVouch::Answers && member.shown.is_live())
        {
            self.open = Arc::default();
            return;
        }
        let run = self.deputy.run.as_ref().filter(|run| run.purpose == RunPurpose::Vouch);
        let own_ports = run.into_iter().flat_map(PortRun::ports).map(|(port, _)| port);
        let ports: BTreeSet<Port> =
            reports.open_ports().chain(own_ports).chain(self.open.keys().copied()).collect();
        let table = member.catalog.owner(member.known.key).map(Owner::position);
        let mut open = OpenPorts::new();
        for port in ports {
            let own_break = run.and_then(|run| run.break_of(port));
            let is_own = matches!(run.map(|run| run.state_of(port)), Some(PortState::Open(round)) if reports.break_of(port) <= Some(round));
            let counts = |by: &&AuthoredReport| by.author.may_run() && own_break <= Some(by.report.round);
            let vouches = || reports.vouches(port).map(|(_, by)| by).filter(counts);
            match (vouches().count() + usize::from(is_own), self.open.get(&port)) {
                (0, None) => {}
                (0, Some(&members)) => {
                    let is_broken = own_break.or(reports.break_of(port)).is_some();
                    let linger = if is_broken { DISPUTED_FOR } else { CHECK_EVERY };
                    let (lapse, was_broken) = lapses.get(&port).copied().unwrap_or((now + linger, is_broken));
                    // Nobody is left to answer a break that comes later.
                    if now < lapse && (was_broken || !is_broken) {
                        self.lapses.insert(port, (lapse, was_broken));
                        open.insert(port, members);
                    }
                }
                // A vouch overtakes the member's last withdrawals if its agent has died behind a partition.
                (_, None) if !member.shown.is_live() && vouches().any(|by| by.table > table) => {
                    self.awaits_table = true;
                }
                (members, _) => {
                    open.insert(port, members);
                }
            }
        }
        self.open = Arc::new(open);
    }

    fn host_sign(&self, member: &CheckedMember<'_>) -> HostSign {
        let run = self.deputy.run.as_ref();
        let is_off = match run.and_then(|run| run.report.as_ref()).or(self.deputy.published.as_ref()) {
            Some(own) if says_off(own) => !self.reports.says_host_runs(),
            own => self.reports.is_host_off() && !own.is_some_and(says_on),
        };
        match run {
            _ if is_off => HostSign::Off,
            _ if !self.open.is_empty() || run.is_some_and(PortRun::is_reached) => HostSign::Reached,
            Some(run) if run.attempts().is_none_or(|attempts| attempts > 1) => HostSign::Unreached,
            // A host that callers avoid already does not come back on a guess.
            Some(_) if member.is_one_of_many && member.shown > Availability::HostSilent => HostSign::Awaited,
            Some(_) | None => HostSign::Unknown,
        }
    }
}

/// Call [`Self::review`] for a member after each input about it, and when it is [due](Self::take_due).
#[derive(Debug, Default)]
pub(crate) struct PortChecks {
    /// The members that are unresponsive, or that a report is about.
    members: BTreeMap<NodeKey, MemberPorts>,
    /// The author and the subject of each report.
    authors: BTreeSet<(NodeKey, NodeKey)>,
    deadlines: BTreeSet<(Instant, NodeKey)>,
    limits: DeputyLimits,
    /// Proofs of addresses that outlast a cookie or a restart.
    proven: BTreeMap<NodeKey, SocketAddr>,
}

impl PortChecks {
    pub(crate) fn open(&self, key: NodeKey) -> Option<&Arc<OpenPorts>> {
        self.members.get(&key).map(|ports| &ports.open).filter(|open| !open.is_empty())
    }

    pub(crate) fn sign(&self, key: NodeKey) -> HostSign {
        self.members.get(&key).map(|ports| ports.sign).unwrap_or_default()
    }

    pub(crate) fn awaits_table(&self, key: NodeKey) -> bool {
        self.members.get(&key).is_some_and(|ports| ports.awaits_table)
    }

    /// Whether this agent is checking a port of the member for the first time.
    pub(crate) fn awaits_result(&self, key: NodeKey) -> bool {
        let run = self.members.get(&key).and_then(|ports| ports.deputy.run.as_ref());
        run.is_some_and(|run| run.ports().any(|(_, state)| state == PortState::Untried))
    }

    /// A member proves its address by answering a probe or a join request there, or by returning a cookie to join.
    pub(crate) fn is_proven(
        &self,
        member: &MemberUpdate,
        peers: &Peers,
        proofs: &Proofs,
        now: Instant,
    ) -> bool {
        self.proven.get(&member.key) == Some(&member.addr)
            || peers.get(member.key).is_some_and(|peer| peer.addr == member.addr)
                && (peers.has_answered(member.key)
                    || proofs.is_proven(member.addr, now)
                    || proofs.was_admitted_by(member.addr))
    }

    pub(crate) fn next(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    pub(crate) fn take_due(&mut self, now: Instant) -> Option<NodeKey> {
        self.next().filter(|at| *at <= now)?;
        self.deadlines.pop_first().map(|(_, key)| key)
    }

    // ---- evidence

    /// This agent has started, has been stalled or was marked as failed, so it may have missed reports.
    pub(crate) fn note_own_absence(&mut self, now: Instant) {
        self.limits.yields_until = now + CHECK_EVERY;
    }

    pub(crate) fn restore(&mut self, saved: &SavedMember, catalog: &Catalog) {
        if saved.is_proven {
            self.proven.insert(saved.key, saved.addr);
        }
        let open = saved.open_ports.clone().unwrap_or_default();
        let ports = self.members.entry(saved.key).or_default();
        if saved.status == SavedStatus::Failed {
            let all = ports_to_check(&saved.as_update(), RunPurpose::Vouch, catalog).into_iter();
            ports
                .reports
                .restore((saved.epoch, saved.incarnation), all.filter(|port| !open.contains_key(port)));
        }
        ports.open = Arc::new(open);
    }

    /// Asks for a run although nobody has reported the member yet.
    pub(crate) fn request(&mut self, key: NodeKey, purpose: RunPurpose) {
        self.members.entry(key).or_default().deputy.requested = Some(purpose);
    }

    /// The member has answered, which ends a [requested](Self::request) run. Returns whether it had one.
    pub(crate) fn end_run(&mut self, key: NodeKey) -> bool {
        self.members.get_mut(&key).is_some_and(|ports| ports.deputy.run.take().is_some())
    }

    /// Returns whether the check waited for one of these ports.
    pub(crate) fn handle_open(&mut self, key: NodeKey, number: Option<u64>, open: &[Port], cx: &Cx) -> bool {
        let Some(MemberPorts { deputy: Deputy { run: Some(run), .. }, reports, .. }) =
            self.members.get_mut(&key)
        else {
            return false;
        };
        cx.now.since(run.due) < cx.config.isolated_after() && run.handle_open(number, open, reports, cx.now)
    }

    /// The member's host has responded with an ICMP error. Returns whether a check waited for that.
    pub(crate) fn handle_refusal(&mut self, key: NodeKey, cx: &Cx) -> bool {
        self.handle_open(key, None, &[HOST_PORT], cx)
    }

    /// Another member has written or deleted its report about `key`.
    pub(crate) fn handle_report(
        &mut self,
        key: NodeKey,
        by: NodeKey,
        author: Availability,
        catalog: &Catalog,
    ) {
        let body = catalog.bytes(by, &report_key(key)).unwrap_or_default();
        let reports = &mut self.members.entry(key).or_default().reports.by_author;
        if let Ok(report) = PortReport::decode(body) {
            reports.insert(by, AuthoredReport { report, table: PortReport::table_in(body), author });
            self.authors.insert((by, key));
        } else {
            reports.remove(&by);
            self.authors.remove(&(by, key));
        }
    }

    /// Notes the availability of a member, and adds those to `changed` whose reports it affects.
    pub(crate) fn follow_author(
        &mut self,
        by: NodeKey,
        author: Availability,
        changed: &mut BTreeSet<NodeKey>,
    ) {
        for (_, key) in self.authors.range((by, NodeKey(0))..=(by, NodeKey(u64::MAX))) {
            if let Some(report) =
                self.members.get_mut(key).and_then(|ports| ports.reports.by_author.get_mut(&by))
                && std::mem::replace(&mut report.author, author) != author
            {
                changed.insert(*key);
            }
        }
    }

    // ---- conclusions

    /// Connects, publishes and tells readers as the evidence demands. Returns whether to ping the member.
    pub(crate) fn review(&mut self, member: &CheckedMember<'_>, cx: &mut Cx) -> bool {
        let MemberUpdate { key, epoch, incarnation, addr, .. } = member.known;
        let is_settled = matches!(member.state, OwnerVouch::Answers | OwnerVouch::Gone);
        if is_settled && !self.members.contains_key(&key) {
            return false;
        }
        let ports = self.members.entry(key).or_default();
        ports.reports.update((!is_settled).then_some((epoch, incarnation)));
        let pings = ports.deputy.review(member, &ports.reports, &mut self.limits, cx);
        if ports.deputy.run.is_some() {
            self.proven.insert(key, addr);
        }

        let report = ports.deputy.report(member, &ports.reports, cx.now);
        if report != ports.deputy.published.as_ref() && cx.own.is_running() {
            let table = member.catalog.owner(key).map(Owner::position).unwrap_or_default();
            let body = report.map(|report| report.encode_with_table(table).into());
            cx.out.signal(Signal::PortsChecked { subject: key, report: body });
            ports.deputy.published = report.cloned();
        }

        let (was_open, awaited_table) = (Arc::clone(&ports.open), ports.awaits_table);
        ports.update_open(member, cx.now);
        let sign = ports.host_sign(member);
        if std::mem::replace(&mut ports.sign, sign) != sign || ports.open != was_open {
            cx.out.emit(Event::MemberChanged(key));
        }
        if ports.awaits_table && !awaited_table {
            cx.out.signal(Signal::TableAwaited { owner: key, from: None });
        }

        let due =
            earliest(&[member.until, ports.deputy.next(cx), ports.lapses.values().map(|(at, _)| *at).min()]);
        if let Some(former) = std::mem::replace(&mut ports.due, due) {
            self.deadlines.remove(&(former, key));
        }
        self.deadlines.extend(due.map(|due| (due, key)));
        if is_settled
            && due.is_none()
            && ports.deputy.published.is_none()
            && ports.reports.by_author.is_empty()
        {
            self.members.remove(&key);
        }
        pings
    }

    /// The review of a node that is no member. Reports about it stay, because they can arrive before it does.
    pub(crate) fn forget(&mut self, key: NodeKey, cx: &mut Cx) {
        self.proven.remove(&key);
        self.limits.early.remove(&key);
        let Some(ports) = self.members.remove(&key) else { return };
        if ports.deputy.published.is_some() {
            cx.out.signal(Signal::PortsChecked { subject: key, report: None });
        }
        if !ports.reports.by_author.is_empty() {
            self.members.entry(key).or_default().reports.by_author = ports.reports.by_author;
        }
    }
}
