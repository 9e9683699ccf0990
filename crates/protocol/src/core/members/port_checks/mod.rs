//! Port checks: an agent that died is not a service that died.
//!
//! When an agent crashes, the programs beside it usually go on. So the members that accuse a node connect to
//! the ports of its services, while they wait for the node to refute. What accepts a connection stays in use
//! after the verdict, and the rest becomes critical with it.
//!
//! Each member writes what it found into a table entry of its own ([`PortReport`]). Thus all agents learn it,
//! joining ones too. After the first round one member at a time repeats the check, a minute after the
//! last report. That is rare because some databases lock out hosts that connect and say nothing. The members
//! that have reported take turns by rank; when none of them is live, others follow.
//!
//! A check uses only ports that are registered on the node, and only the address at which the node itself has
//! answered this agent. So no record can make the cluster connect to an address of somebody else. In a young or
//! large cluster most accusers have never probed the node before. So when it does not refute at once, about
//! eight members that have probed it check it as well, one after the other, until a few have reported.
//!
//! A prober begins its check when it asks for help. So it knows in time whether the host is silent, or only its agent.
//!
//! When many members are silent at once, each agent also tries a few ports for its own callers ([`crate::core::members::avoidance`]). It
//! does not report these.
//!
//! A node that has announced a restart is not checked, except by [`restart_watch`].
//!
//! A check ends when the agent is back, when another member appears at the address, or after `verify_max`.
//!
//! This module decides who checks and reports. The caller connects, and writes the reports.

mod restart_watch;
mod results;

pub use results::PortCheck;
pub(super) use results::REPEAT_AFTER;

use crate::core::config::Config;
use crate::core::deadline::earliest;
use crate::core::members::restarts::Restarts;
use crate::core::members::swim::{Peer, Peers, Swim};
use crate::core::replica::catalog::{Catalog, Owner};
use crate::core::saved::SavedMember;
use crate::core::transport::proof::Proofs;
use crate::model::{EntryKey, Instant, NodeKey, OnAgentFailure, OpenPorts, Port, PortToCheck};
use crate::wire::frame::{Accusation, Epoch, Liveness};
use crate::wire::port_report::{PortReport, report_key, subject_of};
use crate::wire::record;
use bytes::Bytes;
use restart_watch::RestartWatch;
use results::{Accused, PORTS_MAX, PortCheckTimer, PortResults, PortTarget};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Accusers after which a report is spread. Most suspicions have one accuser and are refuted.
const ACCUSERS_TO_REPORT: usize = 2;
/// Members that report open ports before others no longer check them. When many members fail together, most
/// rumours go to dead ones, and a single report would not reach every agent in time.
const REPORTERS: usize = 3;

/// Ports that an agent tries when it only wants to know whether a host runs.
const HOST_PORTS_MAX: usize = 4;

/// What port checks read of the agent's other parts during one input.
pub(crate) struct PortCheckContext<'a> {
    pub(crate) own: NodeKey,
    /// Whether the agent takes part in the cluster.
    pub(crate) is_running: bool,
    pub(crate) config: &'a Config,
    pub(crate) swim: &'a Swim,
    pub(crate) catalog: &'a Catalog,
    pub(crate) proofs: &'a Proofs,
    pub(crate) restarts: &'a Restarts,
    pub(crate) now: Instant,
}

impl PortCheckContext<'_> {
    /// The epoch in which a member has failed or restarts.
    fn absent_in(&self, key: NodeKey) -> Option<Epoch> {
        let peer = self.swim.peers().get(key)?;
        (peer.state == Liveness::Down || self.is_restarting(key)).then_some(peer.epoch)
    }

    fn is_restarting(&self, key: NodeKey) -> bool {
        self.swim.peers().get(key).is_some_and(|peer| self.restarts.is_restarting(key, peer))
    }
}

/// What the caller has to do.
#[derive(Debug)]
pub(crate) enum PortCheckOutput {
    /// Connect to these ports.
    Connect(PortCheck),
    /// Write or delete this agent's report about a node.
    Report(NodeKey, Option<Bytes>),
    /// The open ports of this node have changed.
    Changed(NodeKey),
    /// Send a ping, to which the host of a restarting agent responds with an ICMP error.
    Ping(NodeKey),
}

/// The port checks of one agent. Drain [`Self::poll`] after each input.
#[derive(Debug, Default)]
pub(crate) struct PortChecks {
    results: PortResults,
    restart_watch: RestartWatch,
    /// The addresses at which members have answered an earlier run.
    proven_before: BTreeMap<NodeKey, SocketAddr>,
    output: VecDeque<PortCheckOutput>,
}

impl PortChecks {
    /// The open ports of a failed node.
    pub(crate) fn open(&self, node: NodeKey) -> Option<&Arc<OpenPorts>> {
        self.results.open(node)
    }

    /// Whether a member that has reported about the node has more of the node's table than this agent.
    pub(crate) fn is_table_behind_reports(&self, node: NodeKey, catalog: &Catalog) -> bool {
        let table_at = |reporter| PortReport::table_in(catalog.bytes(reporter, &report_key(node))?);
        let here = || catalog.owner(node).map(Owner::position);
        self.results.reporters(node).any(|reporter| table_at(reporter) > here())
    }

    /// When to call [`Self::handle_timeout`].
    pub(crate) fn next(&self) -> Option<Instant> {
        earliest(&[self.results.next(), self.restart_watch.next()])
    }

    /// Whether the watchers of a restarting member agree that its host is off.
    pub(crate) fn is_switched_off(&self, key: NodeKey, peer: &Peer) -> bool {
        let mut verdicts = self.results.watchers_say_off(key, peer.epoch).peekable();
        verdicts.peek().is_some() && verdicts.all(|is_off| is_off)
    }

    /// A member has announced a restart.
    pub(crate) fn handle_restart(&mut self, key: NodeKey, cx: &PortCheckContext<'_>) {
        self.restart_watch.handle_restart(key, cx);
    }

    /// The grace of a restarting member is over.
    pub(crate) fn handle_restart_overdue(&mut self, key: NodeKey, cx: &PortCheckContext<'_>) {
        if self.restart_watch.end(key) {
            self.output.push_back(PortCheckOutput::Report(key, None));
        }
        self.begin(key, cx);
    }

    /// The member was reaped.
    pub(crate) fn forget(&mut self, key: NodeKey) {
        self.results.forget_deleted(key);
        self.proven_before.remove(&key);
    }

    /// Continues with a member of the saved catalog. The last run's report is gone with its generation. What this agent knows
    /// counts like any deleted report, until a new check replaces it.
    pub(crate) fn take_over(&mut self, saved: &SavedMember, open: Vec<Port>, cx: &PortCheckContext<'_>) {
        let key = saved.key;
        if saved.is_proven {
            self.proven_before.insert(key, saved.addr);
        }
        let accused = self.accused(key, cx);
        if saved.serves() && accused.is_some() {
            self.results.stand_in(key, 0.0, false, cx.now);
        }
        let Some(peer) = cx.swim.peers().get(key).filter(|peer| peer.addr == saved.addr) else { return };
        // What this agent has stopped returning comes back only by a new check.
        let mut closed = Vec::new();
        if accused.is_some() && saved.status.is_gone() && saved.absent_for() < cx.config.verify_max {
            closed = Self::ports_to_check(key, peer.addr.ip(), cx.catalog);
            closed.retain(|port| !open.contains(port));
        }
        let all: BTreeSet<Port> = open.iter().chain(&closed).copied().collect();
        if all.is_empty() {
            return;
        }
        let mut report =
            PortReport { epoch: peer.epoch, incarnation: peer.incarnation, round: 1, open, closed };
        if let (Some((accused, addr)), false) = (accused, report.closed.is_empty()) {
            // A closed port must outrank the reports that are about to arrive. But this agent may have been cut off, so it
            // repeats that round.
            report.round = results::unreached_round(peer.in_state_for(cx.now));
            let target = PortTarget { addr, ports: all.into_iter().collect() };
            let check = self.results.start(key, accused, report.round, target, cx.now);
            self.output.push_back(PortCheckOutput::Connect(check));
        }
        self.results.keep_saved(key, report, cx.now);
    }

    /// A member proves its address to this agent when it answers a probe or a join request there, or returns a cookie to
    /// join. The cookie expires, but not between two checks.
    pub(crate) fn is_proven(&self, key: NodeKey, peers: &Peers, proofs: &Proofs, now: Instant) -> bool {
        let Some(peer) = peers.get(key) else { return false };
        peers.has_answered(key)
            || proofs.is_proven(peer.addr, now)
            || proofs.was_admitted_by(peer.addr)
            || self.results.has_checked(key, peer.addr.ip())
            || self.proven_before.get(&key) == Some(&peer.addr)
    }

    /// No process listens at `addr`.
    pub(crate) fn handle_closed_port(&mut self, addr: SocketAddr) {
        self.restart_watch.handle_closed_port(addr);
    }

    pub(crate) fn poll(&mut self) -> Option<PortCheckOutput> {
        self.output.pop_front()
    }

    /// Handles ports that accepted a connection. `is_last` ends the check. Returns whether this was new.
    pub(crate) fn handle_found(
        &mut self,
        node: NodeKey,
        number: u64,
        open: &[Port],
        is_last: bool,
        cx: &PortCheckContext<'_>,
    ) -> bool {
        self.restart_watch.handle_found(node, number, open);
        let is_new = cx.is_running && self.results.found(node, number, open, is_last);
        if is_new {
            self.report_ports(node, cx);
        }
        is_new
    }

    /// Whether a member reaches a port of this one, which is not marked failed.
    pub(crate) fn is_reached(&self, key: NodeKey, peer: &Peer) -> bool {
        self.results.is_reached(key, (peer.epoch, peer.incarnation))
    }

    /// Whether this agent has reached a port of the member during the probe that runs.
    pub(crate) fn was_reached_early(&self, key: NodeKey, config: &Config, now: Instant) -> bool {
        self.results.was_reached_early(key, config.probe_interval, now)
    }

    /// A probe of the member asks for help.
    pub(crate) fn handle_overdue(&mut self, key: NodeKey, cx: &PortCheckContext<'_>) {
        let peer =
            cx.swim.peers().get(key).filter(|peer| peer.state == Liveness::Alive && !cx.is_restarting(key));
        let Some((accused, addr)) = peer.and_then(|peer| self.checkable(key, peer, cx)) else { return };
        let ports = Self::ports_to_check(key, addr, cx.catalog);
        if !ports.is_empty() && cx.swim.loss_factor() <= 1.0 {
            self.output.extend(
                self.results
                    .begin_early(key, accused, PortTarget { addr, ports }, cx.now)
                    .map(PortCheckOutput::Connect),
            );
        }
    }

    /// Tries a few ports of a live member, to learn whether its host runs. Returns whether this agent does that, or `None`
    /// if nobody would.
    pub(crate) fn try_host(&mut self, key: NodeKey, cx: &PortCheckContext<'_>) -> Option<bool> {
        let peer =
            cx.swim.peers().get(key).filter(|_| cx.config.on_agent_failure() == OnAgentFailure::Verify)?;
        let mut ports = Self::ports_to_check(key, peer.addr.ip(), cx.catalog);
        ports.truncate(HOST_PORTS_MAX);
        if ports.is_empty() || cx.swim.is_replaced(key) {
            return None;
        }
        let checkable = self.checkable(key, peer, cx);
        let check = checkable.and_then(|(accused, addr)| {
            self.results.try_host(key, accused, PortTarget { addr, ports }, cx.now)
        });
        Some(check.map(|check| self.output.push_back(PortCheckOutput::Connect(check))).is_some())
    }

    /// A member is accused. The agents that accuse it themselves check its ports.
    pub(crate) fn handle_accusation(&mut self, accusation: &Accusation, cx: &PortCheckContext<'_>) {
        if accusation.accuser == cx.own {
            self.begin(accusation.subject, cx);
        } else {
            self.stand_in(accusation.subject, cx);
        }
        self.report_ports(accusation.subject, cx);
    }

    /// Checks a member that others accuse, if they may not do it themselves.
    fn stand_in(&mut self, key: NodeKey, cx: &PortCheckContext<'_>) {
        if self.accused(key, cx).is_none() {
            return;
        }
        let is_confirmed = cx.swim.accusers_of(key) >= ACCUSERS_TO_REPORT;
        self.results.stand_in(key, Self::place(key, cx), is_confirmed, cx.now);
    }

    /// The expected number of members that have probed the node, and come before this agent.
    fn place(key: NodeKey, cx: &PortCheckContext<'_>) -> f64 {
        let peers = cx.swim.peers();
        // How many members have probed the node is unknown. This agent has probed the same share of all members.
        let probed = peers.live().iter().filter(|key| peers.has_answered(**key)).count();
        let share = probed as f64 / peers.live().len().max(1) as f64;
        cx.swim.rank(key, peers.live()) as f64 * share
    }

    /// Begins to check the ports of a member that this agent accuses.
    pub(crate) fn begin(&mut self, key: NodeKey, cx: &PortCheckContext<'_>) {
        let Some((accused, addr)) = self.accused(key, cx) else { return };
        if cx.is_restarting(key)
            || !(self.results.may_begin(key, accused, cx.now) || self.has_skipped(key, cx))
        {
            return;
        }
        if self.was_reached_early(key, cx.config, cx.now) && self.results.adopt_early(key, accused, cx.now) {
            return;
        }
        let ports = Self::ports_to_check(key, addr, cx.catalog);
        if !ports.is_empty() {
            let check = self.results.begin(key, accused, PortTarget { addr, ports }, cx.now);
            self.output.push_back(PortCheckOutput::Connect(check));
        }
    }

    /// Whether the member has failed, and this agent did not check it because it had done so for an earlier accusation.
    fn has_skipped(&self, key: NodeKey, cx: &PortCheckContext<'_>) -> bool {
        let failed = cx.swim.peers().get(key).filter(|peer| peer.state == Liveness::Down);
        failed.is_some_and(|peer| self.results.is_outdated(key, (peer.epoch, peer.incarnation)))
    }

    /// The epoch and incarnation of a suspect or failed member, and its address, if this agent may connect to
    /// it.
    fn accused(&self, key: NodeKey, cx: &PortCheckContext<'_>) -> Option<(Accused, IpAddr)> {
        let peers = cx.swim.peers();
        let peer = peers.get(key).filter(|peer| matches!(peer.state, Liveness::Suspect | Liveness::Down))?;
        self.checkable(key, peer, cx)
    }

    fn checkable(&self, key: NodeKey, peer: &Peer, cx: &PortCheckContext<'_>) -> Option<(Accused, IpAddr)> {
        let may_check = cx.is_running
            && cx.config.checks_ports()
            && cx.config.on_agent_failure() == OnAgentFailure::Verify
            && self.is_proven(key, cx.swim.peers(), cx.proofs, cx.now)
            && !cx.swim.is_replaced(key);
        may_check.then_some(((peer.epoch, peer.incarnation), peer.addr.ip()))
    }

    pub(super) fn ports_to_check(key: NodeKey, addr: IpAddr, catalog: &Catalog) -> Vec<Port> {
        let (Some(owner), Some(node)) = (catalog.owner(key), catalog.node_record(key)) else {
            return Vec::new();
        };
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
    fn report_ports(&mut self, key: NodeKey, cx: &PortCheckContext<'_>) {
        let Some((accused, _)) = self.accused(key, cx) else { return };
        let failed = cx.swim.peers().get(key).is_some_and(|peer| peer.state == Liveness::Down);
        let is_confirmed = cx.swim.accusers_of(key) >= ACCUSERS_TO_REPORT;
        if !(failed || is_confirmed || self.results.is_overdue(key, cx.now)) {
            return;
        }
        if let Some(report) = self.results.report(key, accused) {
            let table = cx.catalog.owner(key).map(Owner::position).unwrap_or_default();
            self.output
                .push_back(PortCheckOutput::Report(key, Some(Bytes::from(report.encode_with_table(table)))));
        }
    }

    /// This runs with every answered probe, so it must cost nothing if there is no report.
    fn delete_report(&mut self, key: NodeKey, cx: &PortCheckContext<'_>) {
        if self.results.reporters(key).any(|by| by == cx.own) {
            self.output.push_back(PortCheckOutput::Report(key, None));
        }
    }

    /// A member has written, changed or deleted a report.
    pub(crate) fn handle_report(&mut self, by: NodeKey, entry: &EntryKey, cx: &PortCheckContext<'_>) {
        let Some(subject) = subject_of(entry) else { return };
        let body = cx.catalog.packed(by, entry).and_then(|(_, _, entry)| record::body(entry));
        let report = body.and_then(|body| PortReport::decode(&body).ok());
        if let Some(epoch) = cx.absent_in(subject)
            && report.as_ref().is_none_or(|report| report.epoch != epoch)
        {
            self.results.keep_deleted(subject, by, epoch, cx.now);
        }
        self.results.put_report(subject, by, report);
        if let Some((open, (accused, addr))) = self.results.watched(subject).zip(self.accused(subject, cx)) {
            let target = PortTarget { addr, ports: open.keys().copied().collect() };
            self.output.extend(
                self.results.second_opinion(subject, accused, target, cx.now).map(PortCheckOutput::Connect),
            );
        }
        self.evaluate_reports(subject, cx);
        if cx.swim.peers().get(subject).is_some_and(|peer| peer.state.is_live()) || cx.is_restarting(subject)
        {
            self.output.push_back(PortCheckOutput::Changed(subject));
        }
    }

    /// Another member took or gave up the address of this one.
    pub(crate) fn handle_neighbour(&mut self, key: NodeKey, cx: &PortCheckContext<'_>) {
        // An agent that joins later may not know the member that took the address, and would believe the report.
        if cx.swim.is_replaced(key) {
            self.delete_report(key, cx);
        }
        self.evaluate_reports(key, cx);
    }

    fn evaluate_reports(&mut self, key: NodeKey, cx: &PortCheckContext<'_>) {
        let peers = cx.swim.peers();
        let failed = peers
            .get(key)
            .filter(|peer| peer.state == Liveness::Down && !cx.swim.is_replaced(key))
            .map(|peer| {
                (
                    (peer.epoch, peer.incarnation),
                    peer.since + cx.config.verify_max.saturating_sub(peer.earlier()),
                )
            });
        let rank = self.accused(key, cx).map(|_| self.rank_to_repeat(key, cx));
        if self.results.evaluate(key, failed, rank, cx.now) {
            self.output.push_back(PortCheckOutput::Changed(key));
        }
        if !peers.live().is_empty() {
            self.results.confirm_sole_report(key, cx.own, cx.now);
        }
    }

    /// This agent's place among the members that repeat the check of a node: those that have reported, and if
    /// none of them is live, all.
    fn rank_to_repeat(&self, key: NodeKey, cx: &PortCheckContext<'_>) -> usize {
        let live = |by: &NodeKey| *by == cx.own || cx.swim.peers().live().binary_search(by).is_ok();
        let reporters: Vec<NodeKey> = self.results.reporters(key).filter(live).collect();
        if reporters.is_empty() {
            return cx.swim.rank(key, cx.swim.peers().live());
        }
        let offset = if reporters.contains(&cx.own) { 0 } else { reporters.len() };
        offset + cx.swim.rank(key, &reporters)
    }

    /// The state of a member changed: reports about it may begin or cease to count.
    pub(crate) fn handle_member(&mut self, key: NodeKey, cx: &PortCheckContext<'_>) {
        if cx.absent_in(key).is_none() {
            self.results.forget_deleted(key);
        }
        match cx.swim.peers().get(key).map(|peer| peer.state) {
            Some(Liveness::Down) if self.has_skipped(key, cx) => self.begin(key, cx),
            Some(Liveness::Down) => self.report_ports(key, cx),
            // An agent that hears from nobody accuses nobody. It may be the last one that runs.
            Some(Liveness::Suspect) if cx.swim.accusers_of(key) == 0 => self.begin(key, cx),
            Some(Liveness::Suspect) => {}
            Some(Liveness::Alive | Liveness::Left) | None => {
                self.results.forget_run(key, cx.now);
                self.delete_report(key, cx);
            }
        }
        self.evaluate_reports(key, cx);
    }

    pub(crate) fn handle_timeout(&mut self, cx: &PortCheckContext<'_>) {
        let (mut watch, mut output) = (std::mem::take(&mut self.restart_watch), VecDeque::new());
        let peer = |key| cx.swim.peers().get(key);
        let is_reported_off = |key| {
            peer(key).is_some_and(|it| self.results.watchers_say_off(key, it.epoch).any(|is_off| is_off))
        };
        let may_connect = |key| peer(key).is_some_and(|it| self.checkable(key, it, cx).is_some());
        watch.handle_timeout(is_reported_off, may_connect, cx, &mut output);
        self.restart_watch = watch;
        self.output.extend(output);
        while let Some(due) = self.results.due(cx.now) {
            match due {
                PortCheckTimer::StandIn(key) => {
                    self.report_ports(key, cx);
                    if self.results.reporters(key).count() < REPORTERS {
                        self.begin(key, cx);
                    }
                }
                PortCheckTimer::Repeat(key) => {
                    let is_alone = cx.swim.peers().live().is_empty();
                    let check =
                        self.accused(key, cx).filter(|_| is_alone || !cx.swim.is_isolated(cx.now)).and_then(
                            |(accused, addr)| self.results.repeat(key, accused, addr, is_alone, cx.now),
                        );
                    match check {
                        Some(check) => self.output.push_back(PortCheckOutput::Connect(check)),
                        None => self.evaluate_reports(key, cx),
                    }
                }
                PortCheckTimer::Lapse(key) => {
                    self.evaluate_reports(key, cx);
                    self.output.push_back(PortCheckOutput::Changed(key));
                }
                PortCheckTimer::End(key) => {
                    self.evaluate_reports(key, cx);
                    self.output.push_back(PortCheckOutput::Report(key, None));
                }
            }
        }
    }
}
