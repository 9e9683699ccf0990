//! Connects to the ports of simulated hosts, as the agent's shell does for [`Event::PortCheckDue`].
//!
//! [`Event::PortCheckDue`]: crate::core::Event::PortCheckDue

use super::{GOSSIP_PORT, PlannedEvent, World};
use crate::calls::{Reach, Surroundings};
use crate::core::PortCheck;
use crate::judge::RecentFaults;
use crate::model::{Instant, NodeKey, Port, PortSign};
use crate::{HostId, seed};
use std::net::SocketAddr;
use std::time::Duration;

/// How long a port has to accept, as in the agent's shell.
const CONNECT_MAX: Duration = Duration::from_millis(2_500);
/// Results within this time are reported together, as in the agent's shell.
const TOGETHER: Duration = Duration::from_millis(10);
/// How long the result waits for an agent that is paused.
const PAUSED_RETRY: Duration = Duration::from_secs(1);
/// How often a waiting connection looks whether its server has thawed.
const FROZEN_RETRY: Duration = Duration::from_millis(100);

/// What an agent's port check found since its last report.
pub(super) struct SimPortsFound {
    host: HostId,
    /// When the agent started that asked.
    started: Instant,
    node: NodeKey,
    number: u64,
    signs: Vec<(Port, PortSign)>,
    /// The report is made only if this frozen server thaws by that time.
    awaits_thaw: Option<(SocketAddr, Instant)>,
}

impl World {
    /// Connects from `host` to all ports of the check, and schedules the reports.
    pub(super) fn check_ports(&mut self, host: HostId, check: &PortCheck) {
        let (now, started) = (self.now(), self.engine.host(host).started);
        let mut rng = seed::stream(self.seed, "port checks", host.index() as u64 ^ (now.as_nanos() << 16));
        let Some(to) = self.engine.host_at(SocketAddr::new(check.addr, GOSSIP_PORT)) else { return };
        let found = |signs, awaits_thaw| {
            PlannedEvent::PortsFound(SimPortsFound {
                host,
                started,
                node: check.node,
                number: check.number,
                signs,
                awaits_thaw,
            })
        };
        let mut signs: Vec<(Duration, Port, PortSign)> = Vec::new();
        for &port in &check.ports {
            let addr = SocketAddr::new(check.addr, port);
            let reach = self.reach(host, addr);
            let handshake = self.engine.network.connect(host, to, CONNECT_MAX, &mut rng);
            if let (Some(judge), Reach::Open(..) | Reach::Frozen) = (&mut self.judge, reach)
                && RecentFaults::is_failed_connection(handshake)
            {
                *judge.faults.failed_connections.entry(to).or_default() += 1;
            }
            let Some(after) = handshake else { continue };
            match reach {
                Reach::Dead | Reach::Cut => {}
                Reach::Refused => signs.push((after, port, PortSign::Refused)),
                Reach::Frozen if self.node(to).programs.has_full_queue(port) => {}
                Reach::Frozen => {
                    signs.push((after, port, PortSign::Accepted));
                    let wait = (addr, now + after + PortCheck::WAIT_MAX);
                    self.plan(now + after + FROZEN_RETRY, found(vec![(port, PortSign::Alive)], Some(wait)));
                }
                Reach::Open(..) => {
                    signs.push((after, port, PortSign::Accepted));
                    let response = self.engine.network.round_trip(host, to, PortCheck::WAIT_MAX, &mut rng);
                    signs.extend(response.map(|takes| (after + takes, port, PortSign::Alive)));
                }
            }
        }
        signs.sort_unstable();
        if self.judge.is_some() {
            self.tell(&format!(
                "{} checks the ports of {}, and finds {signs:?}",
                self.name_of(host),
                check.addr
            ));
        }
        let mut rest = &signs[..];
        while let Some((first, ..)) = rest.first() {
            let (batch, later) =
                rest.split_at(rest.partition_point(|(after, ..)| *after <= *first + TOGETHER));
            let (last, ..) = batch[batch.len() - 1];
            self.plan(now + last, found(batch.iter().map(|(_, port, sign)| (*port, *sign)).collect(), None));
            rest = later;
        }
    }

    /// Reports what a port check found to the agent that asked, if it still runs.
    pub(super) fn ports_found(&mut self, found: SimPortsFound) {
        let SimPortsFound { host, started, node, number, ref signs, awaits_thaw } = found;
        if self.engine.host(host).started != started {
            return;
        }
        match awaits_thaw.map(|(addr, until)| (self.reach(host, addr), until)) {
            None | Some((Reach::Open(..), _)) => {}
            Some((Reach::Frozen | Reach::Cut, until)) if self.now() < until => {
                return self.plan(self.now() + FROZEN_RETRY, PlannedEvent::PortsFound(found));
            }
            Some(_) => return,
        }
        if self.engine.host(host).is_frozen() {
            return self.plan(self.now() + PAUSED_RETRY, PlannedEvent::PortsFound(found));
        }
        self.call(host, |agent, now| agent.handle_port_signs(node, number, signs, now));
        self.handle_events();
    }
}
