//! Stores the evidence about the ports of all members, and derives each port's [`PortState`] and each host's [`HostVerdict`].
//!
//! Inputs only store evidence. [`PortChecks::review`] then derives everything about that member from its current state, so the
//! order of the inputs does not matter.

use super::deputy::{Candidacy, CheckedMember, Deputy, DeputyLimits, OwnerStatus};
use super::evidence::Availability;
use super::host::HostEvent;
use super::port::{PortEvidence, PortState};
use super::queue::CHECK_EVERY;
use super::reports::{AuthoredReport, PortReports};
use super::restart_watch::HostPower;
use super::session::{CheckSession, PortResult, SessionPurpose};
use super::targets::CheckTargets;
use crate::core::context::Cx;
use crate::core::deadline::earliest;
use crate::core::event::Event;
use crate::core::members::swim::Peers;
use crate::core::replica::catalog::{Catalog, Owner};
use crate::core::saved::{SavedMember, SavedPorts, SavedStatus};
use crate::core::signal::Signal;
use crate::core::transport::proof::Proofs;
use crate::model::{Instant, NodeKey, OpenPorts, Port, PortSign, PortTroubles};
use crate::wire::codec;
use crate::wire::frame::MemberUpdate;
use crate::wire::port_report::{PortReport, ServerState, report_key};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

/// What port checks say about whether a member's host runs. Lookups avoid a silent member unless it is `Serving` or `Awaited`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum HostVerdict {
    #[default]
    Unknown,
    /// Many members are silent, perhaps after a bad upgrade of their agents, so callers wait for this agent's first attempt.
    Awaited,
    /// A server runs there.
    Serving,
    /// All its ports are closed or mute.
    NotServing,
    /// It was switched off during a restart.
    Off,
}

#[derive(Debug, Default)]
struct MemberPorts {
    reports: PortReports,
    deputy: Deputy,
    /// Omits the unverified ports.
    states: BTreeMap<Port, PortState>,
    /// The `states` as the view takes them: the open and mute ports, and all ports that are not open.
    open: Arc<OpenPorts>,
    troubles: Arc<PortTroubles>,
    /// Whether a server has responded at one of the open ports.
    has_running_server: bool,
    verdict: HostVerdict,
    /// A vouch is ignored until this agent has as much of the member's catalog entries as the deputy had.
    awaits_table: bool,
    due: Option<Instant>,
}

const fn runs(server: ServerState) -> bool {
    matches!(server, ServerState::Alive | ServerState::Unwatched)
}

fn gather_evidence(port: Port, reports: &PortReports, own: Option<&CheckSession>) -> PortEvidence {
    let own_closure = own.and_then(|session| session.closed_in(port));
    let counts = |by: &&AuthoredReport| by.author.may_run() && own_closure <= Some(by.report.ports.round);
    let servers = || {
        let of_others = reports.vouches(port).map(|(_, by)| by).filter(counts).map(|by| by.server_at(port));
        of_others.chain(own.and_then(|session| session.vouch_for(port, reports)))
    };
    PortEvidence {
        vouches: servers().count(),
        server: servers().max().unwrap_or_default(),
        is_closed: own_closure.or(reports.closed_in(port)).is_some(),
        is_host_reached: reports.is_reached(),
    }
}

impl MemberPorts {
    fn update_ports(&mut self, member: &CheckedMember<'_>, now: Instant) {
        let had_running_server = std::mem::take(&mut self.has_running_server);
        self.awaits_table = false;
        if member.state == OwnerStatus::Gone
            || (member.state == OwnerStatus::Answers && member.shown.is_live())
        {
            return self.set_states(BTreeMap::new());
        }
        let session = self.deputy.session.as_ref().filter(|session| session.purpose == SessionPurpose::Vouch);
        let own_ports = session.into_iter().flat_map(CheckSession::ports).map(|(port, _)| port);
        let reported = self.reports.open_ports().chain(self.reports.closed_ports());
        let ports: BTreeSet<Port> = reported.chain(own_ports).chain(self.accepting_ports()).collect();
        // If the agent has died behind a partition, a vouch can arrive before the agent's last deregistrations.
        let lacks_table = !member.shown.is_live()
            && self.reports.newest_table > member.catalog.owner(member.known.key).map(Owner::position);
        let mut states = BTreeMap::new();
        for port in ports {
            let before = self.states.get(&port).copied().unwrap_or(PortState::Unverified);
            let mut evidence = gather_evidence(port, &self.reports, session);
            if lacks_table && evidence.vouches > 0 && before.support().is_none() {
                (self.awaits_table, evidence.vouches) = (true, 0);
            }
            let state = before.next(evidence, now);
            if let PortState::Open(_) = state {
                self.has_running_server |= runs(evidence.server) || had_running_server;
            }
            if state != PortState::Unverified {
                states.insert(port, state);
            }
        }
        self.set_states(states);
    }

    fn set_states(&mut self, states: BTreeMap<Port, PortState>) {
        let (mut open, mut troubles) = (OpenPorts::new(), PortTroubles::new());
        for (&port, state) in &states {
            if let PortState::Open(support) | PortState::Mute(support) = state {
                open.insert(port, support.vouches);
            }
            troubles.extend(state.trouble().map(|trouble| (port, trouble)));
        }
        (self.states, self.open, self.troubles) = (states, Arc::new(open), Arc::new(troubles));
    }

    fn accepting_ports(&self) -> impl Iterator<Item = Port> {
        self.states.iter().filter(|(_, state)| state.support().is_some()).map(|(port, _)| *port)
    }

    fn host_verdict(&self, member: &CheckedMember<'_>) -> HostVerdict {
        let session = self.deputy.session.as_ref();
        let is_off = match self.deputy.watch.as_ref().map(|watch| watch.power) {
            _ if session.is_some_and(CheckSession::has_open_port) => false,
            Some(HostPower::On) => false,
            Some(HostPower::Off) => !self.reports.says_host_runs(),
            Some(HostPower::Unknown) | None => self.reports.is_host_off(),
        };
        let own_servers = || session.into_iter().flat_map(CheckSession::servers).map(|(_, server)| server);
        let is_pending = own_servers().any(|server| server == ServerState::Pending)
            || self.states.values().any(|state| matches!(state, PortState::Open(_)));
        let is_first_attempt = session.and_then(CheckSession::attempts).is_some_and(|attempts| attempts <= 1);
        if is_off {
            HostVerdict::Off
        } else if self.has_running_server || own_servers().any(runs) {
            HostVerdict::Serving
        } else if !is_pending
            && (!self.troubles.is_empty()
                || (session.is_some_and(|session| !session.has_skipped()) && !is_first_attempt))
        {
            HostVerdict::NotServing
        } else if (is_pending || is_first_attempt)
            && member.is_mass_outage
            && member.shown > Availability::HostSilent
        {
            // A host that callers avoid already does not come back on a guess.
            HostVerdict::Awaited
        } else {
            HostVerdict::Unknown
        }
    }

    /// Everything that the view and the saved catalog see.
    fn conclusions(&self) -> (HostVerdict, Arc<OpenPorts>, Arc<PortTroubles>, bool) {
        (self.verdict, Arc::clone(&self.open), Arc::clone(&self.troubles), self.reports.is_reached())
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

    pub(crate) fn troubles(&self, key: NodeKey) -> Option<&Arc<PortTroubles>> {
        self.members.get(&key).map(|ports| &ports.troubles).filter(|troubles| !troubles.is_empty())
    }

    /// Whether a port of the member accepts connections, even if its server hangs.
    pub(crate) fn accepts_any(&self, key: NodeKey) -> bool {
        self.members.get(&key).is_some_and(|ports| ports.accepting_ports().next().is_some())
    }

    /// Whether the member's ports have been checked and none accepts connections, or its host seems to be off.
    pub(crate) fn are_all_closed(&self, key: NodeKey, now: Instant) -> bool {
        let off_at = self.members.get(&key).and_then(|ports| ports.deputy.power.as_ref()?.off_at);
        off_at.is_some_and(|at| at <= now) || (self.troubles(key).is_some() && !self.accepts_any(key))
    }

    pub(crate) fn to_save(&self, key: NodeKey) -> SavedPorts {
        let Some(ports) = self.members.get(&key) else { return SavedPorts::default() };
        let mut troubles = PortTroubles::clone(&ports.troubles);
        troubles.retain(|_, trouble| trouble.accepts_connections());
        SavedPorts { is_reached: ports.reports.is_reached(), troubles }
    }

    pub(crate) fn verdict(&self, key: NodeKey) -> HostVerdict {
        self.members.get(&key).map(|ports| ports.verdict).unwrap_or_default()
    }

    pub(crate) fn awaits_table(&self, key: NodeKey) -> bool {
        self.members.get(&key).is_some_and(|ports| ports.awaits_table)
    }

    /// Whether this agent is checking a port of the member for the first time.
    pub(crate) fn awaits_result(&self, key: NodeKey) -> bool {
        let session = self.members.get(&key).and_then(|ports| ports.deputy.session.as_ref());
        session.is_some_and(|session| session.ports().any(|(_, state)| state == PortResult::Untried))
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
        self.limits.unsure_until = now + CHECK_EVERY;
    }

    pub(crate) fn restore(&mut self, saved: &SavedMember, catalog: &Catalog) {
        if saved.is_proven {
            self.proven.insert(saved.key, saved.addr);
        }
        let mut accepting = saved.open_ports.clone().unwrap_or_default();
        for port in saved.ports.troubles.keys() {
            accepting.entry(*port).or_insert(1);
        }
        let mut closed = BTreeSet::new();
        if saved.status == SavedStatus::Failed {
            closed = CheckTargets::read(&saved.as_update(), catalog).ports;
            closed.retain(|port| !accepting.contains_key(port));
        }
        let ports = self.members.entry(saved.key).or_default();
        ports.reports.restore((saved.epoch, saved.incarnation), closed.into_iter());
        ports.reports.reached_at = saved.ports.is_reached.then_some(saved.addr.ip());
        ports.has_running_server = accepting.len() > saved.ports.troubles.len();
        let restore =
            |(port, vouches)| (port, PortState::restored(vouches, saved.ports.troubles.get(&port).copied()));
        ports.set_states(accepting.into_iter().map(restore).collect());
    }

    /// Asks for a session although nobody has reported the member yet.
    pub(crate) fn request(&mut self, key: NodeKey, purpose: SessionPurpose) {
        self.members.entry(key).or_default().deputy.requested = Some(purpose);
    }

    /// The member has answered, which ends a [requested](Self::request) session. Returns whether it had one.
    pub(crate) fn end_session(&mut self, key: NodeKey) -> bool {
        self.members.get_mut(&key).is_some_and(|ports| ports.deputy.session.take().is_some())
    }

    /// Returns whether the signs show that a server of an unresponsive member runs.
    pub(crate) fn handle_signs(
        &mut self,
        key: NodeKey,
        number: u64,
        signs: &[(Port, PortSign)],
        cx: &Cx,
    ) -> bool {
        let Some(MemberPorts { deputy, reports, .. }) = self.members.get_mut(&key) else { return false };
        if let Some(check) = deputy.power.as_mut().filter(|_| !signs.is_empty()) {
            check.off_at = None;
        }
        if let Some(watch) = &mut deputy.watch {
            for (_, sign) in signs {
                watch.handle_sign(number, *sign, &deputy.targets);
            }
        }
        let Some(session) = &mut deputy.session else { return false };
        cx.now.since(session.due()) < cx.config.isolated_after()
            && session.handle_signs(number, signs, &deputy.targets, reports, cx.now)
    }

    /// The member's host has responded with an ICMP error. Returns whether a restart watch waited for that.
    pub(crate) fn handle_refusal(&mut self, key: NodeKey, now: Instant) -> bool {
        let Some(MemberPorts { deputy, .. }) = self.members.get_mut(&key) else { return false };
        if let Some(session) = &mut deputy.session {
            session.host.handle(HostEvent::IcmpError, now);
        }
        deputy.watch.as_mut().is_some_and(|watch| watch.handle_icmp(&deputy.targets))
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
        if let Ok(report) = codec::decode(body) {
            reports.insert(by, AuthoredReport { report, author });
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

    /// Connects, publishes and updates the view as the evidence demands. Returns whether to ping the member.
    pub(crate) fn review(&mut self, member: &CheckedMember<'_>, cx: &mut Cx) -> bool {
        let MemberUpdate { key, epoch, incarnation, addr, .. } = member.known;
        let is_settled = matches!(member.state, OwnerStatus::Answers | OwnerStatus::Gone);
        if is_settled && !self.members.contains_key(&key) {
            return false;
        }
        let ports = self.members.entry(key).or_default();
        let before = ports.conclusions();
        let own = ports.deputy.published.as_ref().map(|(_, servers)| servers);
        ports.reports.update((!is_settled).then_some((epoch, incarnation)), addr.ip(), own);
        let pings = ports.deputy.review(member, &mut ports.reports, &mut self.limits, cx);
        if member.candidacy == Candidacy::Proven
            && (ports.deputy.session.is_some() || ports.deputy.watch.is_some())
        {
            self.proven.insert(key, addr);
        }

        let report = ports.deputy.report(member, &ports.reports, cx.now);
        if report != ports.deputy.published && cx.own.is_running() {
            let table = member.catalog.owner(key).map(Owner::position).unwrap_or_default();
            let body = report
                .clone()
                .map(|(ports, servers)| codec::encode(&PortReport { ports, table, servers }).into());
            cx.out.signal(Signal::PortsChecked { subject: key, report: body });
            ports.deputy.published = report;
        }

        let awaited_table = ports.awaits_table;
        ports.update_ports(member, cx.now);
        ports.verdict = ports.host_verdict(member);
        if ports.conclusions() != before {
            cx.out.emit(Event::MemberChanged(key));
        }
        if ports.awaits_table && !awaited_table {
            cx.out.signal(Signal::TableAwaited { owner: key, from: None });
        }

        let expiry = ports.states.values().filter_map(|state| Some(state.support()?.expiry?.at)).min();
        let due = earliest(&[member.until, ports.deputy.next(cx), expiry]);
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
