//! Notices that a host has been switched off during its agent's restart grace.
//!
//! A firewall can hide a running host, so a host counts as off only after it has responded to a connection and then stopped.
//! Any response will do, because its agent's last results are valid. Watchers also report that they get responses, so that one
//! watcher with a bad link withdraws nothing. A network outage looks like a power cut, so a server's sign of life undoes the verdict.
//!
//! Hosts with pods are treated more strictly. The kubelet stops an agent in the same way for a restart and a shutdown, and their
//! addresses are soon reused. So only an open port counts as a response there, and the verdict is final.

use super::queue::{ATTEMPTS, CheckQueue, PortCheck, connect_within};
use super::reports::RESTART_ROUND;
use super::targets::CheckTargets;
use crate::core::context::Cx;
use crate::core::event::Event;
use crate::model::{Instant, Port, PortSign};
use crate::wire::frame::MemberUpdate;
use crate::wire::port_report::PortFindings;
use std::time::Duration;

const WATCH_EVERY: Duration = Duration::from_secs(2);
/// The period grows to this fraction of the watch's age, so that the longest grace costs a server fewer than 40 connections.
const AGE_PER_PERIOD: u32 = 8;

/// `Unknown` becomes `On` with the first response, and `On` becomes `Off` after a round without any.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HostPower {
    Unknown,
    On,
    Off,
}

#[derive(Debug)]
struct WatchRound {
    number: u64,
    /// When the running attempt ends, or the first one begins.
    due: Instant,
    attempts: u32,
    /// An ICMP error can end the round before any server is disturbed.
    pings_first: bool,
}

#[derive(Debug)]
pub(super) struct RestartWatch {
    /// The member as of its announcement.
    pub(super) member: MemberUpdate,
    pub(super) power: HostPower,
    began: Instant,
    round: Option<WatchRound>,
    next_round: Instant,
}

impl RestartWatch {
    pub(super) const fn new(member: MemberUpdate, now: Instant) -> Self {
        Self { member, power: HostPower::Unknown, began: now, round: None, next_round: now }
    }

    pub(super) fn next(&self) -> Instant {
        self.round.as_ref().map_or(self.next_round, |round| round.due)
    }

    pub(super) fn report(&self) -> Option<PortFindings> {
        let MemberUpdate { epoch, incarnation, addr, .. } = self.member;
        let closed = match self.power {
            HostPower::Unknown => return None,
            HostPower::On => Vec::new(),
            HostPower::Off => vec![addr.port()],
        };
        Some(PortFindings { epoch, incarnation, round: RESTART_ROUND, open: Vec::new(), closed })
    }

    /// Makes the attempt that is due. Returns whether to ping the member.
    pub(super) fn review(&mut self, targets: &CheckTargets, queue: &mut CheckQueue, cx: &mut Cx) -> bool {
        let now = cx.now;
        let has_failed = |round: &mut WatchRound| {
            // The result of an attempt may be waiting to be read after a stall.
            round.due <= now && round.attempts >= ATTEMPTS && !cx.config.is_stall(now.since(round.due))
        };
        let covers_all_pods = targets.has_pods && !targets.has_unwatched;
        if self.round.take_if(has_failed).is_some() && (self.power == HostPower::On || covers_all_pods) {
            self.power = HostPower::Off;
        }
        if targets.has_pods && self.power == HostPower::Off {
            return false;
        }
        let pings = self.accepts_icmp(targets);
        if self.round.is_none() && self.next_round <= now {
            let (number, due) = queue.reserve(now);
            self.round =
                Some(WatchRound { number, due, attempts: 0, pings_first: pings && !targets.has_pods });
            self.next_round = due + WATCH_EVERY.max(now.since(self.began) / AGE_PER_PERIOD);
        }
        let Some(round) = self.round.as_mut().filter(|round| round.due <= now) else { return false };
        if std::mem::take(&mut round.pings_first) {
            round.due = now + cx.config.probe_timeout / 2;
            return true;
        }
        round.attempts += 1;
        round.due = now + connect_within(&cx.config);
        let mut ports: Vec<Port> = targets.watched.iter().copied().collect();
        if ports.is_empty() && !targets.has_pods {
            // Nothing listens there for TCP, but the refusal is a response.
            ports.push(self.member.addr.port());
        }
        if !ports.is_empty() {
            let (node, addr) = (self.member.key, self.member.addr.ip());
            cx.out.emit(Event::PortCheckDue(PortCheck { node, number: round.number, addr, ports }));
        }
        pings
    }

    /// ICMP errors stop as soon as the starting agent binds its socket, so they must not be an ordinary host's only response.
    fn accepts_icmp(&self, targets: &CheckTargets) -> bool {
        if targets.has_pods { targets.has_unwatched } else { self.power == HostPower::On }
    }

    pub(super) fn handle_sign(&mut self, number: u64, sign: PortSign, targets: &CheckTargets) {
        let is_response = match sign {
            PortSign::NotTried => {
                if self.round.take_if(|round| round.number == number).is_some() && self.power == HostPower::On
                {
                    self.power = HostPower::Unknown;
                }
                false
            }
            PortSign::Alive | PortSign::Unwatched => true,
            PortSign::Accepted => self.power != HostPower::Off,
            PortSign::Refused if targets.has_pods => false,
            // A host that boots refuses connections until its servers have started.
            PortSign::Refused => self.power != HostPower::Off || targets.watched.is_empty(),
        };
        if is_response && self.round.take_if(|round| round.number == number).is_some() {
            self.power = HostPower::On;
        }
    }

    /// The host has responded to a ping with an ICMP error. Returns whether the watch waited for that.
    pub(super) fn handle_icmp(&mut self, targets: &CheckTargets) -> bool {
        let was_awaited = self.accepts_icmp(targets) && self.round.take().is_some();
        if was_awaited {
            self.power = HostPower::On;
        }
        was_awaited
    }
}
