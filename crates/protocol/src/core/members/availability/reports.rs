//! What other members currently report about the ports of one member.
//!
//! Reports are ordered by a counter, the *round*, because agents share no clock. A deputy that finds an open port closed
//! reports that in a round above all that it has seen, which voids the earlier vouches. A deputy that connects after seeing that
//! round reports in the same round, and within a round a vouch wins. So a stale vouch from behind a partition revives nothing.

use super::evidence::Availability;
use crate::model::{Generation, Incarnation, NodeKey, Port, Version};
use crate::wire::frame::Epoch;
use crate::wire::port_report::{PortFindings, PortReport, ServerFindings, ServerState};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The round of reports that only say whether a restarting member's host is off.
pub(super) const RESTART_ROUND: u16 = 0;
/// The round of a deputy that has never reached a port. It may be behind a firewall, so it must void no vouch.
pub(super) const UNREACHED_ROUND: u16 = 1;
const FIRST_VOUCH_ROUND: u16 = 2;

#[derive(Debug)]
pub(super) struct AuthoredReport {
    pub(super) report: PortReport,
    pub(super) author: Availability,
}

impl AuthoredReport {
    /// The state behind one of its open ports.
    pub(super) fn server_at(&self, port: Port) -> ServerState {
        self.report.servers.state_of(port)
    }

    /// Whether the author can be relied on to notice a frozen server or a reopened port.
    pub(super) fn is_by_deputy(&self) -> bool {
        self.author == Availability::Responsive && self.report.ports.round > RESTART_ROUND
    }
}

/// Each report is also an entry of the catalog, whose limits therefore bound this table.
#[derive(Debug, Default)]
pub(super) struct PortReports {
    pub(super) by_author: BTreeMap<NodeKey, AuthoredReport>,
    /// The member's last answer. Reports about an earlier one are void.
    about: Option<(Epoch, Incarnation)>,
    /// The round in which each port was found closed, unless a vouch has contradicted that. This outlives the report, whose
    /// deletion says nothing about the port.
    closures: BTreeMap<Port, u16>,
    is_host_off: bool,
    /// All running deputies have lost the host, so it is no longer reached.
    is_lost: bool,
    /// The member's address, if the host is reached. This outlives its reports too, and so does `newest_table`.
    pub(super) reached_at: Option<IpAddr>,
    /// The most that any author had of the member's table.
    pub(super) newest_table: Option<(Generation, Version)>,
}

impl PortReports {
    pub(super) fn current(&self) -> impl Iterator<Item = (NodeKey, &AuthoredReport)> {
        let is_current = |report: &PortFindings| {
            self.about.is_some_and(|(epoch, incarnation)| {
                report.epoch == epoch && report.incarnation >= incarnation
            })
        };
        let all = self.by_author.iter().map(|(author, authored)| (*author, authored));
        all.filter(move |(_, authored)| is_current(&authored.report.ports))
    }

    /// Call this after a change of the reports or the member, with `None` if the member answers. `own` is this agent's report.
    pub(super) fn update(
        &mut self,
        about: Option<(Epoch, Incarnation)>,
        addr: IpAddr,
        mut own: Option<&ServerFindings>,
    ) {
        if about.is_none() || about > self.about {
            *self = Self { by_author: std::mem::take(&mut self.by_author), ..Self::default() };
            own = None;
        }
        self.about = about;
        self.newest_table =
            self.current().map(|(_, by)| Some(by.report.table)).fold(self.newest_table, Ord::max);
        let running = || {
            self.current().filter(|(_, by)| by.author.may_run()).map(|(_, by)| &by.report.servers).chain(own)
        };
        self.is_lost = (self.is_lost || running().any(|servers| servers.is_lost))
            && running().all(|servers| servers.reached_at != Some(addr));
        let is_reported = self.current().any(|(_, by)| by.report.servers.reached_at == Some(addr));
        self.reached_at = (!self.is_lost && (is_reported || self.reached_at == Some(addr))).then_some(addr);
        let mut closures = std::mem::take(&mut self.closures);
        let mut is_host_off = self.is_host_off;
        for report in self.current().map(|(_, by)| &by.report.ports) {
            is_host_off |= says_off(report);
            for port in &report.closed {
                let round = closures.entry(*port).or_default();
                *round = report.round.max(*round);
            }
        }
        for report in self.current().map(|(_, by)| &by.report.ports) {
            closures.retain(|port, round| *round > report.round || !lists(&report.open, *port));
        }
        self.closures = closures;
        self.is_host_off = is_host_off && !self.says_host_runs();
    }

    /// Adds the closed ports that this agent knew of before its restart.
    pub(super) fn restore(&mut self, about: (Epoch, Incarnation), closed: impl Iterator<Item = Port>) {
        self.about = Some(about);
        self.closures.extend(closed.map(|port| (port, FIRST_VOUCH_ROUND)));
    }

    /// The round in which the port was found closed, if it still is.
    pub(super) fn closed_in(&self, port: Port) -> Option<u16> {
        self.closures.get(&port).copied()
    }

    pub(super) fn closed_ports(&self) -> impl Iterator<Item = Port> {
        self.closures.iter().filter(|(_, round)| **round > RESTART_ROUND).map(|(port, _)| *port)
    }

    pub(super) const fn is_reached(&self) -> bool {
        self.reached_at.is_some()
    }

    /// Whether an agent that joins now would learn that the port is closed.
    pub(super) fn is_closure_published(&self, port: Port) -> bool {
        self.closures.contains_key(&port)
            && self.current().any(|(_, by)| lists(&by.report.ports.closed, port))
    }

    /// The round for a connection that begins now.
    pub(super) fn round(&self) -> u16 {
        let rounds = self.current().map(|(_, authored)| authored.report.ports.round);
        rounds.chain(self.closures.values().copied()).fold(FIRST_VOUCH_ROUND, Ord::max)
    }

    /// The reports that have the port as open, unless it was found closed since.
    pub(super) fn vouches(&self, port: Port) -> impl Iterator<Item = (NodeKey, &AuthoredReport)> {
        let stands = !self.closures.contains_key(&port);
        self.current().filter(move |(_, authored)| stands && lists(&authored.report.ports.open, port))
    }

    /// The ports that any report has as open, with repetitions.
    pub(super) fn open_ports(&self) -> impl Iterator<Item = Port> {
        self.current().flat_map(|(_, authored)| authored.report.ports.open.iter().copied())
    }

    pub(super) const fn is_host_off(&self) -> bool {
        self.is_host_off
    }

    pub(super) fn says_host_runs(&self) -> bool {
        self.current().any(|(_, by)| by.author.may_run() && says_on(&by.report.ports))
    }
}

pub(super) fn lists(ports: &[Port], port: Port) -> bool {
    ports.binary_search(&port).is_ok()
}

const fn says_off(report: &PortFindings) -> bool {
    report.round == RESTART_ROUND && !report.closed.is_empty()
}

const fn says_on(report: &PortFindings) -> bool {
    report.closed.is_empty() || !report.open.is_empty()
}
