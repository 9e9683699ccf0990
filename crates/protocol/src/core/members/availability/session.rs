//! One deputy's checks of one member, from the time when its agent stops answering until it answers again.
//!
//! Each check connects to all of the member's ports, and tries twice. A port without a connection is *closed*. That may be this
//! deputy's own fault, so the deputies that had the port open check again at once, and one success keeps it open.

use super::host::{CheckedHost, HostEvent};
use super::queue::{ATTEMPTS, CHECK_EVERY, CHECK_GAP, CheckQueue, PortCheck};
use super::reports::{PortReports, UNREACHED_ROUND};
use super::server::ServerWait;
use super::targets::CheckTargets;
use crate::core::context::Cx;
use crate::core::event::Event;
use crate::model::{Instant, Port, PortSign};
use crate::wire::frame::MemberUpdate;
use crate::wire::port_report::{PortFindings, ServerState};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::time::Duration;

/// Ports that a session tries if it only ranks the host.
const RANKING_PORTS: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionPurpose {
    /// To keep the member's instances in use.
    Vouch,
    /// To learn once whether its host runs, for this agent's own ranking.
    Rank,
}

/// What this deputy's latest check has found at a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PortResult {
    Untried,
    /// This agent could not try it, which says nothing about the port.
    Skipped,
    /// With the round in which its last connection began.
    Open(u16),
    Closed,
}

#[derive(Debug)]
struct RunningCheck {
    number: u64,
    began: Instant,
    /// When the current attempt ends, or the first one begins.
    due: Instant,
    round: u16,
    attempts: u32,
    unanswered: BTreeSet<Port>,
    /// The ports that this agent has lacked the resources to try.
    skipped: BTreeSet<Port>,
}

#[derive(Debug)]
enum SessionPhase {
    /// The next check begins at this time.
    Resting(Instant),
    Checking(RunningCheck),
}

impl SessionPhase {
    const fn check(&self) -> Option<&RunningCheck> {
        match self {
            Self::Resting(_) => None,
            Self::Checking(check) => Some(check),
        }
    }

    const fn check_mut(&mut self) -> Option<&mut RunningCheck> {
        match self {
            Self::Resting(_) => None,
            Self::Checking(check) => Some(check),
        }
    }
}

#[derive(Debug)]
pub(super) struct CheckSession {
    pub(super) purpose: SessionPurpose,
    /// The member as of its last answer.
    pub(super) member: MemberUpdate,
    pub(super) began: Instant,
    /// This agent was away lately, and may have missed a report of a closed port. Until this time, such a report ends its own
    /// checks of that port, and its signs of life do not make the host reached.
    pub(super) unsure_until: Instant,
    /// The current result. A check in progress changes it only when it has found something.
    pub(super) report: Option<PortFindings>,
    pub(super) host: CheckedHost,
    ports: BTreeMap<Port, PortResult>,
    /// For each open port, with the number of the check that opened it.
    servers: BTreeMap<Port, (u64, ServerWait)>,
    phase: SessionPhase,
    round: u16,
}

impl CheckSession {
    pub(super) const fn new(
        purpose: SessionPurpose,
        member: MemberUpdate,
        unsure_until: Instant,
        now: Instant,
    ) -> Self {
        Self {
            purpose,
            member,
            began: now,
            unsure_until,
            report: None,
            host: CheckedHost::new(now),
            ports: BTreeMap::new(),
            servers: BTreeMap::new(),
            phase: SessionPhase::Resting(now),
            round: UNREACHED_ROUND,
        }
    }

    /// When the running attempt ends, or the next one begins.
    pub(super) const fn due(&self) -> Instant {
        match self.phase {
            SessionPhase::Resting(due) | SessionPhase::Checking(RunningCheck { due, .. }) => due,
        }
    }

    pub(super) fn is_check_due(&self, now: Instant) -> bool {
        matches!(self.phase, SessionPhase::Resting(due) if due <= now)
    }

    /// Whether the session has made the one check that ranks the host.
    pub(super) fn has_ranked(&self) -> bool {
        self.purpose == SessionPurpose::Rank
            && matches!(self.phase, SessionPhase::Resting(due) if due > self.began)
    }

    pub(super) fn ports(&self) -> impl Iterator<Item = (Port, PortResult)> {
        self.ports.iter().map(|(port, state)| (*port, *state))
    }

    pub(super) fn state_of(&self, port: Port) -> PortResult {
        self.ports.get(&port).copied().unwrap_or(PortResult::Untried)
    }

    pub(super) fn has_open_port(&self) -> bool {
        !self.servers.is_empty()
    }

    /// Whether this agent has lacked the resources to try a port.
    pub(super) fn has_skipped(&self) -> bool {
        self.ports.values().any(|state| *state == PortResult::Skipped)
            || self.phase.check().is_some_and(|check| !check.skipped.is_empty())
    }

    /// The open ports.
    pub(super) fn servers(&self) -> impl Iterator<Item = (Port, ServerState)> {
        self.servers.iter().map(|(port, (_, wait))| (*port, wait.state()))
    }

    /// What this deputy has found at the port, if it is open and nobody has found it closed since.
    pub(super) fn vouch_for(&self, port: Port, reports: &PortReports) -> Option<ServerState> {
        match self.state_of(port) {
            PortResult::Open(round) if reports.closed_in(port) <= Some(round) => {
                Some(self.servers.get(&port)?.1.state())
            }
            PortResult::Open(_) | PortResult::Untried | PortResult::Skipped | PortResult::Closed => None,
        }
    }

    /// When to call [`Self::expire_waits`].
    pub(super) fn next_wait(&self) -> Option<Instant> {
        self.servers.values().filter_map(|(_, wait)| wait.next()).min()
    }

    pub(super) fn expire_waits(&mut self, cx: &Cx) {
        for (_, wait) in self.servers.values_mut() {
            wait.handle_timeout(&cx.config, cx.now);
        }
    }

    /// The attempts of the running check so far.
    pub(super) fn attempts(&self) -> Option<u32> {
        self.phase.check().map(|check| check.attempts)
    }

    /// The round in which this deputy has found the port closed, if it has.
    pub(super) fn closed_in(&self, port: Port) -> Option<u16> {
        (self.state_of(port) == PortResult::Closed).then_some(self.round)
    }

    /// Whether an open port would prove anything. Unless the host is reached, it does so only if some deputy has had the port
    /// open all along. Otherwise another machine may be answering.
    pub(super) fn may_try(&self, port: Port, reports: &PortReports, now: Instant) -> bool {
        match self.state_of(port) {
            _ if reports.is_reached() => true,
            PortResult::Open(_) if now >= self.unsure_until => true,
            PortResult::Open(_) | PortResult::Untried | PortResult::Skipped => {
                reports.closed_in(port).is_none()
            }
            PortResult::Closed => reports.vouches(port).any(|(_, by)| by.report.ports.round >= self.round),
        }
    }

    /// Follows other deputies' reports of closed ports: gives up the ports that it [may not try](Self::may_try), and checks the
    /// others again at once.
    pub(super) fn follow_closures(&mut self, reports: &PortReports, now: Instant) {
        let is_closed = |port: &Port| !self.may_try(*port, reports, now);
        let mut has_changed = false;
        for port in self.ports.keys().copied().filter(is_closed).collect::<Vec<_>>() {
            has_changed |= self.ports.insert(port, PortResult::Closed) != Some(PortResult::Closed);
            if let SessionPhase::Checking(check) = &mut self.phase {
                check.unanswered.remove(&port);
            }
        }
        if has_changed {
            self.note_result(reports);
        }
        let checked_in = self.phase.check().map_or(0, |check| check.round);
        let is_disputed = |(port, state)| matches!(state, PortResult::Open(round) if reports.closed_in(port) > Some(round.max(checked_in)));
        if self.ports().any(is_disputed) {
            self.phase = SessionPhase::Resting(now);
        }
    }

    /// Voids what the session has found, because the agent has not run for a long time.
    pub(super) fn interrupt(&mut self, now: Instant) {
        self.ports.retain(|_, state| *state == PortResult::Closed);
        self.servers.clear();
        (self.phase, self.report) = (SessionPhase::Resting(now), None);
        (self.began, self.unsure_until) = (now, now + CHECK_EVERY);
    }

    pub(super) fn begin_check(
        &mut self,
        targets: &CheckTargets,
        reports: &PortReports,
        queue: &mut CheckQueue,
        now: Instant,
    ) {
        let count = if self.purpose == SessionPurpose::Rank { RANKING_PORTS } else { targets.ports.len() };
        self.ports = targets.ports.iter().take(count).map(|port| (*port, self.state_of(*port))).collect();
        let unanswered: BTreeSet<Port> =
            self.ports.keys().copied().filter(|port| self.may_try(*port, reports, now)).collect();
        if unanswered.is_empty() {
            self.phase = SessionPhase::Resting(now + CHECK_EVERY);
        } else {
            let (number, began) = queue.reserve(now);
            let round = reports.round().max(self.round);
            self.phase = SessionPhase::Checking(RunningCheck {
                number,
                began,
                due: began,
                round,
                attempts: 0,
                unanswered,
                skipped: BTreeSet::new(),
            });
        }
        self.follow_closures(reports, now);
    }

    /// Makes the attempt that is due, or ends the check. Returns whether to ping the member, to rule out an outage.
    pub(super) fn continue_check(
        &mut self,
        patience: Duration,
        has_failed: bool,
        reports: &PortReports,
        cx: &mut Cx,
    ) -> bool {
        let Some(check) = self.phase.check_mut().filter(|check| check.due <= cx.now) else { return false };
        let is_silent = self.host.responded_at <= check.began;
        // The result of an attempt may be waiting to be read after a stall.
        if check.attempts < ATTEMPTS + u32::from(cx.config.is_stall(cx.now.since(check.due))) {
            check.attempts += 1;
            check.due = cx.now + patience;
            let (node, addr) = (self.member.key, self.member.addr.ip());
            let ports = check.unanswered.iter().copied().collect();
            cx.out.emit(Event::PortCheckDue(PortCheck { node, number: check.number, addr, ports }));
            return is_silent && check.attempts > 1 && reports.is_reached() && self.host.outage.is_none();
        }
        let (unanswered, skipped, round) =
            (take(&mut check.unanswered), take(&mut check.skipped), check.round);
        for port in unanswered {
            if !skipped.contains(&port) {
                self.close_port(port, round, has_failed, reports);
            } else if self.state_of(port) != PortResult::Closed {
                self.ports.insert(port, PortResult::Skipped);
            }
        }
        self.note_result(reports);
        if is_silent && skipped.is_empty() {
            let first_port = self.ports.keys().next().copied();
            self.host.handle(HostEvent::Silence { first_port, has_open_port: self.has_open_port() }, cx.now);
        }
        // With a long `probe_timeout`, the attempts can outlast the period.
        self.phase = SessionPhase::Resting(self.due().max(cx.now + CHECK_GAP));
        false
    }

    /// The check of round `checked_in` has got no connection. A report in a higher round voids the others' vouches.
    fn close_port(&mut self, port: Port, checked_in: u16, has_failed: bool, reports: &PortReports) {
        let is_vouched_for = reports.vouches(port).next().is_some();
        let refutes_vouch = match self.ports.insert(port, PortResult::Closed) {
            Some(PortResult::Open(_)) => true,
            Some(PortResult::Untried | PortResult::Skipped) => has_failed && is_vouched_for,
            // This deputy may be behind a firewall, so it contradicts only those that cannot check for themselves.
            Some(PortResult::Closed) | None => {
                is_vouched_for && reports.vouches(port).all(|(_, by)| !by.author.may_run())
            }
        };
        let round = match reports.closed_in(port) {
            Some(round) if refutes_vouch || reports.is_reached() => round,
            None if refutes_vouch => checked_in.saturating_add(1),
            Some(_) | None => UNREACHED_ROUND,
        };
        self.round = self.round.max(round);
    }

    /// Handles results of the check `number`. Returns whether they show that a server runs.
    pub(super) fn handle_signs(
        &mut self,
        number: u64,
        signs: &[(Port, PortSign)],
        targets: &CheckTargets,
        reports: &PortReports,
        now: Instant,
    ) -> bool {
        let mut has_opened = false;
        let mut is_running = false;
        for &(port, sign) in signs {
            self.note_response(port, sign, now);
            let found = match sign {
                PortSign::NotTried => {
                    if let Some(check) = self.phase.check_mut().filter(|check| check.number == number) {
                        check.skipped.insert(port);
                    }
                    continue;
                }
                // A restarting server gets the same time as a lost packet.
                PortSign::Refused => continue,
                PortSign::Accepted if !targets.handshake_only.contains(&port) => None,
                PortSign::Accepted | PortSign::Alive => Some(ServerState::Alive),
                PortSign::Unwatched => Some(ServerState::Unwatched),
            };
            if let SessionPhase::Checking(check) = &mut self.phase
                && check.number == number
                && check.unanswered.remove(&port)
            {
                self.ports.insert(port, PortResult::Open(check.round));
                self.round = self.round.max(check.round);
                self.servers.entry(port).or_insert_with(|| (number, ServerWait::default())).1.begin(now);
                has_opened = true;
            }
            if let (Some(state), Some((opened_by, wait))) = (found, self.servers.get_mut(&port))
                && number >= *opened_by
            {
                wait.end(state, now);
                is_running = true;
                if sign == PortSign::Alive
                    && self.purpose == SessionPurpose::Vouch
                    && now >= self.unsure_until
                {
                    self.host.handle(HostEvent::SignOfLife, now);
                }
            }
        }
        if has_opened {
            self.note_result(reports);
        }
        is_running
    }

    fn note_response(&mut self, port: Port, sign: PortSign, now: Instant) {
        match sign {
            PortSign::NotTried => {}
            PortSign::Refused => self.host.handle(HostEvent::Refused(port), now),
            PortSign::Accepted | PortSign::Unwatched | PortSign::Alive => {
                // The end of an outage deserves a check of all ports at once.
                if let SessionPhase::Resting(due) = &mut self.phase
                    && self.host.outage.is_some()
                {
                    *due = now;
                }
                self.host.handle(HostEvent::Connected(port), now);
            }
        }
    }

    fn note_result(&mut self, reports: &PortReports) {
        self.servers.retain(|port, _| matches!(self.ports.get(port), Some(PortResult::Open(_))));
        if let SessionPhase::Checking(check) = &self.phase
            && check.unanswered.is_empty()
        {
            self.phase = SessionPhase::Resting(check.began + CHECK_EVERY);
        }
        if self.purpose == SessionPurpose::Vouch {
            let ports = || self.ports.keys().copied();
            self.report = Some(PortFindings {
                epoch: self.member.epoch,
                incarnation: self.member.incarnation,
                round: self.round,
                open: ports().filter(|port| self.vouch_for(*port, reports).is_some()).collect(),
                closed: ports().filter(|port| self.closed_in(*port).is_some()).collect(),
            });
        }
    }
}
