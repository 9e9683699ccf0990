//! Port checks of nodes whose agent fails. See [`crate::core::port_checks`].

use super::{Agent, Phase};
use crate::core::config::Capability;
use crate::core::event::Event;
use crate::core::port_checks::{Accused, Due, PORTS_MAX};
use crate::model::{EntryKey, Instant, NodeKey, OnAgentFailure, Port, PortToCheck};
use crate::wire::frame::{Accusation, Liveness};
use crate::wire::port_report::{PortReport, report_key, subject_of};
use crate::wire::record;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Accusers after which a report is spread. Most suspicions have one accuser and are refuted.
const ACCUSERS_TO_REPORT: usize = 2;
/// Members that report open ports before others no longer check them. When many members fail together, most
/// rumours go to dead ones, and a single report would not reach every agent in time.
const REPORTERS: usize = 3;

impl Agent {
    /// Handles results of [`Event::PortCheckDue`]: the ports that accepted a connection. `is_last` ends the
    /// check; until then results may come in any number of calls.
    pub fn handle_port_check(
        &mut self,
        node: NodeKey,
        number: u64,
        open: &[Port],
        is_last: bool,
        now: Instant,
    ) {
        if self.phase == Phase::Running && self.details.port_checks.found(node, number, open, is_last) {
            self.report_ports(node, now);
            self.process_outputs(None, now);
        }
    }

    /// A member is accused. The agents that accuse it themselves check its ports.
    pub(super) fn follow_accusation(&mut self, accusation: &Accusation, now: Instant) {
        if accusation.accuser == self.own {
            self.begin_port_check(accusation.subject, now);
        } else {
            self.stand_in(accusation.subject, now);
        }
        self.report_ports(accusation.subject, now);
    }

    /// Checks a member that others accuse, if they may not do it themselves.
    fn stand_in(&mut self, key: NodeKey, now: Instant) {
        if self.accused(key, now).is_none() {
            return;
        }
        let peers = self.swim.peers();
        // How many members have probed the node is unknown. This agent has probed the same share of all members.
        let probed = peers.live().iter().filter(|key| peers.rtt(**key).is_some()).count();
        let share = probed as f64 / peers.live().len().max(1) as f64;
        let place = self.swim.rank(key, peers.live()) as f64 * share;
        let is_confirmed = self.swim.accusers_of(key) >= ACCUSERS_TO_REPORT;
        self.details.port_checks.stand_in(key, place, is_confirmed, now);
    }

    /// Begins to check the ports of a member that this agent accuses.
    pub(super) fn begin_port_check(&mut self, key: NodeKey, now: Instant) {
        let Some((accused, addr)) = self.accused(key, now) else { return };
        if self.is_restarting(key) || !self.details.port_checks.may_begin(key, accused, now) {
            return;
        }
        let ports = self.ports_to_check(key, addr);
        if !ports.is_empty() {
            let check = self.details.port_checks.begin(key, accused, (addr, ports), now);
            self.events.push_back(Event::PortCheckDue(check));
        }
    }

    /// The epoch and incarnation of a suspect or failed member, and its address, if this agent may connect to
    /// it.
    fn accused(&self, key: NodeKey, now: Instant) -> Option<(Accused, IpAddr)> {
        let peers = self.swim.peers();
        let peer = peers.get(key).filter(|peer| matches!(peer.state, Liveness::Suspect | Liveness::Down))?;
        // A member proves its address to this agent when it answers a probe or a join request there, or returns a cookie to
        // join. The cookie expires, but not between two checks.
        let is_proven = peers.rtt(key).is_some()
            || self.proofs.is_proven(peer.addr, now)
            || self.proofs.was_admitted_by(peer.addr)
            || self.details.port_checks.has_checked(key, peer.addr.ip());
        let may_check = self.phase == Phase::Running
            && self.config.has(Capability::PortChecks)
            && self.config.on_agent_failure() == OnAgentFailure::Verify
            && is_proven
            && !self.swim.is_replaced(key);
        may_check.then_some(((peer.epoch, peer.incarnation), peer.addr.ip()))
    }

    fn ports_to_check(&self, key: NodeKey, addr: IpAddr) -> Vec<Port> {
        let node =
            self.catalog.packed(key, &EntryKey::Node).and_then(|(_, _, entry)| record::unpack_node(entry));
        let (Some(owner), Some(node)) = (self.catalog.owner(key), node) else { return Vec::new() };
        if node.on_agent_failure() == OnAgentFailure::Critical {
            return Vec::new();
        }
        let mut ports = BTreeSet::new();
        for entry in owner.keys().filter(|entry| matches!(entry, EntryKey::Service(_))) {
            let service = owner.entry(&entry).and_then(|(_, _, entry)| record::unpack_service(entry));
            if let Some(PortToCheck::Port(port)) = service.map(|service| service.port_to_check(addr)) {
                ports.insert(port);
            }
            if ports.len() == PORTS_MAX {
                break;
            }
        }
        ports.into_iter().collect()
    }

    /// Spreads what this agent found on a member, once the member has failed, others accuse it as well, or it
    /// has not refuted for a while.
    fn report_ports(&mut self, key: NodeKey, now: Instant) {
        let Some((accused, _)) = self.accused(key, now) else { return };
        let failed = self.swim.peers().get(key).is_some_and(|peer| peer.state == Liveness::Down);
        let is_confirmed = self.swim.accusers_of(key) >= ACCUSERS_TO_REPORT;
        if !(failed || is_confirmed || self.details.port_checks.is_overdue(key, now)) {
            return;
        }
        if let Some(report) = self.details.port_checks.report(key, accused) {
            self.write_report(key, Some(Bytes::from(report.encode())), now);
        }
    }

    fn write_report(&mut self, key: NodeKey, body: Option<Bytes>, now: Instant) {
        let entry = report_key(key);
        let known = self.catalog.packed(self.own, &entry).and_then(|(_, _, entry)| record::body(entry));
        if known != body {
            self.tell_own(entry, body, now);
        }
    }

    /// This runs with every answered probe, so it must cost nothing if there is no report.
    pub(super) fn delete_report(&mut self, key: NodeKey, now: Instant) {
        if self.details.port_checks.reporters(key).any(|by| by == self.own) {
            self.write_report(key, None, now);
        }
    }

    /// Takes in the reports that members have written, changed or deleted.
    pub(super) fn follow_reports(&mut self, now: Instant) {
        while let Some((by, entry)) = self.events.changed_report() {
            let Some(subject) = subject_of(&entry) else { continue };
            let body = self.catalog.packed(by, &entry).and_then(|(_, _, entry)| record::body(entry));
            let report = body.and_then(|body| PortReport::decode(&body).ok());
            self.details.port_checks.put_report(subject, by, report);
            self.evaluate_reports(subject, now);
        }
    }

    pub(super) fn evaluate_reports(&mut self, key: NodeKey, now: Instant) {
        let peers = self.swim.peers();
        let failed = peers
            .get(key)
            .filter(|peer| peer.state == Liveness::Down && !self.swim.is_replaced(key))
            .map(|peer| ((peer.epoch, peer.incarnation), peer.since + self.config.verify_max));
        let rank = self.accused(key, now).map(|_| self.rank_to_repeat(key));
        if self.details.port_checks.evaluate(key, failed, rank, now) {
            self.events.push_back(Event::MemberChanged(key));
        }
    }

    /// This agent's place among the members that repeat the check of a node: those that have reported, and if
    /// none of them is live, all.
    fn rank_to_repeat(&self, key: NodeKey) -> usize {
        let live = |by: &NodeKey| *by == self.own || self.swim.peers().live().binary_search(by).is_ok();
        let reporters: Vec<NodeKey> = self.details.port_checks.reporters(key).filter(live).collect();
        if reporters.is_empty() {
            return self.swim.rank(key, self.swim.peers().live());
        }
        let offset = if reporters.contains(&self.own) { 0 } else { reporters.len() };
        offset + self.swim.rank(key, &reporters)
    }

    /// The state of a member changed: reports about it may begin or cease to count.
    pub(super) fn follow_failure(&mut self, key: NodeKey, now: Instant) {
        match self.swim.peers().get(key).map(|peer| peer.state) {
            Some(Liveness::Down) => self.report_ports(key, now),
            // An agent that hears from nobody accuses nobody. It may be the last one that runs.
            Some(Liveness::Suspect) if self.swim.accusers_of(key) == 0 => self.begin_port_check(key, now),
            Some(Liveness::Suspect) => {}
            Some(Liveness::Alive | Liveness::Left) | None => {
                self.details.port_checks.forget_run(key, now);
                self.delete_report(key, now);
            }
        }
        self.evaluate_reports(key, now);
    }

    pub(super) fn run_port_checks(&mut self, now: Instant) {
        while let Some(due) = self.details.port_checks.due(now) {
            match due {
                Due::StandIn(key) => {
                    self.report_ports(key, now);
                    if self.details.port_checks.reporters(key).count() < REPORTERS {
                        self.begin_port_check(key, now);
                    }
                }
                Due::Repeat(key) => {
                    let is_alone = self.swim.peers().live().is_empty();
                    let check = self
                        .accused(key, now)
                        .filter(|_| is_alone || !self.swim.is_isolated(now))
                        .and_then(|(accused, addr)| {
                            self.details.port_checks.repeat(key, accused, addr, is_alone, now)
                        });
                    match check {
                        Some(check) => self.events.push_back(Event::PortCheckDue(check)),
                        None => self.evaluate_reports(key, now),
                    }
                }
                Due::End(key) => {
                    self.evaluate_reports(key, now);
                    self.write_report(key, None, now);
                }
            }
        }
    }
}
