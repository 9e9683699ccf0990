//! This agent's connections to the ports of one member. It is the only place that asks for a connection.

use super::reports::{PortReports, RESTART_ROUND, UNREACHED_ROUND};
use crate::core::context::Cx;
use crate::core::event::Event;
use crate::model::{Instant, NodeKey, Port};
use crate::wire::frame::MemberUpdate;
use crate::wire::port_report::PortReport;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

/// Time between two checks. Some databases lock out a host after 100 connections that send nothing, and this makes 60 within the
/// default `verify_max`.
pub(super) const CHECK_EVERY: Duration = Duration::from_secs(10);
const WATCH_EVERY: Duration = Duration::from_secs(2);
/// How long a connection may take. The kernel repeats its first packet after a second.
pub(super) const CONNECT_WITHIN: Duration = Duration::from_millis(1_250);
const ATTEMPTS: u32 = 2;
/// Checks that an agent begins at once, and the time between further ones.
const CHECKS_AT_ONCE: u32 = 64;
const CHECK_GAP: Duration = Duration::from_millis(40);
/// Stands for the instances without a port. It is open if the host responds to a ping with an ICMP error.
pub(super) const HOST_PORT: Port = 0;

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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunPurpose {
    /// To keep the member's instances in use.
    Vouch,
    /// To learn once whether its host runs, for this agent's own ranking.
    Rank,
    /// To notice that a restarting member's host was switched off. The kubelet stops an agent in the same way for both.
    WatchRestart,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PortState {
    Untried,
    /// With the round in which its last connection began.
    Open(u16),
    Broken,
}

/// Numbers and spaces the checks of all runs.
#[derive(Debug, Default)]
pub(super) struct CheckQueue {
    number: u64,
    busy_until: Instant,
}

impl CheckQueue {
    /// When a further check can begin.
    pub(super) fn next_slot(&self, now: Instant) -> Instant {
        now + self.busy_until.since(now).saturating_sub(CHECK_GAP * (CHECKS_AT_ONCE - 1))
    }
}

#[derive(Debug)]
struct RunningCheck {
    number: u64,
    round: u16,
    attempts: u32,
    unanswered: BTreeSet<Port>,
}

#[derive(Debug)]
pub(super) struct PortRun {
    pub(super) purpose: RunPurpose,
    /// The member as of its last answer.
    pub(super) member: MemberUpdate,
    pub(super) began: Instant,
    /// Until then a break that the agent has missed may still arrive.
    pub(super) yields_until: Instant,
    /// When the running attempt ends, or the next one begins.
    pub(super) due: Instant,
    /// The current result. A check in progress changes it only when it has found something.
    pub(super) report: Option<PortReport>,
    ports: BTreeMap<Port, PortState>,
    check: Option<RunningCheck>,
    round: u16,
}

impl PortRun {
    pub(super) const fn new(
        purpose: RunPurpose,
        member: MemberUpdate,
        yields_until: Instant,
        now: Instant,
    ) -> Self {
        Self {
            purpose,
            member,
            began: now,
            yields_until,
            due: now,
            report: None,
            ports: BTreeMap::new(),
            check: None,
            round: UNREACHED_ROUND,
        }
    }

    pub(super) fn ports(&self) -> impl Iterator<Item = (Port, PortState)> {
        self.ports.iter().map(|(port, state)| (*port, *state))
    }

    pub(super) fn state_of(&self, port: Port) -> PortState {
        self.ports.get(&port).copied().unwrap_or(PortState::Untried)
    }

    pub(super) fn is_reached(&self) -> bool {
        self.ports.values().any(|state| matches!(state, PortState::Open(_)))
    }

    /// The attempts of the running check so far.
    pub(super) fn attempts(&self) -> Option<u32> {
        self.check.as_ref().map(|check| check.attempts)
    }

    /// The round of this run's break of the port.
    pub(super) fn break_of(&self, port: Port) -> Option<u16> {
        (self.state_of(port) == PortState::Broken).then_some(self.round)
    }

    /// Whether a connection to the port would continue a run, this one or another deputy's.
    pub(super) fn may_try(&self, port: Port, reports: &PortReports, now: Instant) -> bool {
        match self.state_of(port) {
            PortState::Open(_) if now >= self.yields_until => true,
            PortState::Open(_) | PortState::Untried => reports.break_of(port).is_none(),
            PortState::Broken => reports.vouches(port).any(|(_, by)| by.report.round >= self.round),
        }
    }

    /// Gives up the ports that a break has closed for this run, and asks for a check of those on which it still stands.
    pub(super) fn follow_breaks(&mut self, reports: &PortReports, now: Instant) {
        let is_lost = |port: &Port| !self.may_try(*port, reports, now);
        let mut has_changed = false;
        for port in self.ports.keys().copied().filter(is_lost).collect::<Vec<_>>() {
            has_changed |= self.ports.insert(port, PortState::Broken) != Some(PortState::Broken);
            if let Some(check) = &mut self.check {
                check.unanswered.remove(&port);
            }
        }
        if has_changed {
            self.note_result(reports, now);
        }
        let checked_in = self.check.as_ref().map_or(0, |check| check.round);
        let is_disputed = |(port, state)| matches!(state, PortState::Open(round) if reports.break_of(port) > Some(round.max(checked_in)));
        if self.ports().any(is_disputed) {
            (self.check, self.due) = (None, now);
        }
    }

    /// Voids what the run has found, because the agent has not run for a long time.
    pub(super) fn interrupt(&mut self, now: Instant) {
        self.ports.retain(|_, state| *state == PortState::Broken);
        (self.check, self.report) = (None, None);
        (self.began, self.due, self.yields_until) = (now, now, now + CHECK_EVERY);
    }

    pub(super) fn begin_check(
        &mut self,
        ports: &[Port],
        reports: &PortReports,
        queue: &mut CheckQueue,
        now: Instant,
    ) {
        self.ports = ports.iter().map(|port| (*port, self.state_of(*port))).collect();
        let unanswered: BTreeSet<Port> =
            ports.iter().copied().filter(|port| self.may_try(*port, reports, now)).collect();
        if unanswered.is_empty() {
            self.due = now + CHECK_EVERY;
        } else {
            self.due = queue.next_slot(now);
            queue.busy_until = queue.busy_until.max(now) + CHECK_GAP;
            queue.number += 1;
            self.check =
                Some(RunningCheck { number: queue.number, round: reports.round(), attempts: 0, unanswered });
        }
        self.follow_breaks(reports, now);
    }

    /// Makes the attempt that is due, or ends the check. Returns whether to ping the member.
    pub(super) fn continue_check(
        &mut self,
        patience: Duration,
        has_failed: bool,
        reports: &PortReports,
        cx: &mut Cx,
    ) -> bool {
        let Some(check) = self.check.as_mut().filter(|_| self.due <= cx.now) else { return false };
        // The result of an attempt may be waiting to be read after a stall.
        if check.attempts < ATTEMPTS + u32::from(cx.config.is_stall(cx.now.since(self.due))) {
            check.attempts += 1;
            self.due = cx.now + patience;
            let ports: Vec<Port> =
                check.unanswered.iter().copied().filter(|port| *port != HOST_PORT).collect();
            if !ports.is_empty() {
                let (node, addr) = (self.member.key, self.member.addr.ip());
                cx.out.emit(Event::PortCheckDue(PortCheck { node, number: check.number, addr, ports }));
            }
            return check.unanswered.contains(&HOST_PORT);
        }
        for port in std::mem::take(&mut check.unanswered) {
            let ends_run = match self.ports.insert(port, PortState::Broken) {
                Some(PortState::Open(_)) => true,
                Some(PortState::Untried) => has_failed && reports.vouches(port).next().is_some(),
                Some(PortState::Broken) | None => false,
            };
            if ends_run {
                let round = reports.break_of(port).unwrap_or(check.round.saturating_add(1));
                self.round = self.round.max(round);
            }
        }
        self.note_result(reports, cx.now);
        false
    }

    /// Handles ports that responded to the check `number`, or to any. Returns whether the check waited for one of them.
    pub(super) fn handle_open(
        &mut self,
        number: Option<u64>,
        open: &[Port],
        reports: &PortReports,
        now: Instant,
    ) -> bool {
        let Some(check) = &mut self.check else { return false };
        if number.is_some_and(|number| number != check.number) {
            return false;
        }
        let found: Vec<Port> = open.iter().copied().filter(|port| check.unanswered.remove(port)).collect();
        if found.is_empty() {
            return false;
        }
        self.ports.extend(found.into_iter().map(|port| (port, PortState::Open(check.round))));
        self.round = self.round.max(check.round);
        self.note_result(reports, now);
        true
    }

    fn note_result(&mut self, reports: &PortReports, now: Instant) {
        if self.check.take_if(|check| check.unanswered.is_empty()).is_some() {
            self.due = now + if self.purpose == RunPurpose::WatchRestart { WATCH_EVERY } else { CHECK_EVERY };
        }
        let MemberUpdate { epoch, incarnation, addr, .. } = self.member;
        let mut report =
            PortReport { epoch, incarnation, round: RESTART_ROUND, open: Vec::new(), closed: Vec::new() };
        match self.purpose {
            RunPurpose::Vouch => {
                report.round = self.round;
                for (port, state) in self.ports() {
                    match state {
                        PortState::Open(round) if reports.break_of(port) <= Some(round) => {
                            report.open.push(port)
                        }
                        PortState::Broken => report.closed.push(port),
                        PortState::Open(_) | PortState::Untried => {}
                    }
                }
            }
            RunPurpose::WatchRestart if self.is_reached() && reports.is_host_off() => {}
            // A firewall can drop ICMP errors, so their absence counts only after a sign of life.
            RunPurpose::WatchRestart
                if self.ports().all(|(_, state)| state == PortState::Broken)
                    && (self.round > UNREACHED_ROUND || !self.ports.contains_key(&HOST_PORT)) =>
            {
                report.closed.push(addr.port());
            }
            RunPurpose::WatchRestart | RunPurpose::Rank => return,
        }
        self.report = Some(report);
    }
}
