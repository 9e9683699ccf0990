//! Connects to the ports of simulated hosts, as the agent's shell does for [`Event::PortCheckDue`].
//!
//! [`Event::PortCheckDue`]: crate::core::Event::PortCheckDue

use super::{GOSSIP_PORT, PlannedEvent, World};
use crate::calls::{Reach, Surroundings};
use crate::core::PortCheck;
use crate::judge::RecentFaults;
use crate::model::{Instant, NodeKey, Port};
use crate::{HostId, seed};
use std::net::SocketAddr;
use std::time::Duration;

/// How long a port has to accept, as in the agent's shell.
const CONNECT_MAX: Duration = Duration::from_millis(2_500);
/// Open ports that are found within this time are reported together, as in the agent's shell.
const TOGETHER: Duration = Duration::from_millis(10);
/// How long the result waits for an agent that is paused.
const PAUSED_RETRY: Duration = Duration::from_secs(1);

/// What an agent's port check found since its last report.
pub(super) struct SimPortsFound {
    host: HostId,
    /// When the agent started that asked.
    started: Instant,
    node: NodeKey,
    number: u64,
    open: Vec<Port>,
    is_last: bool,
}

impl World {
    /// Connects from `host` to all ports of the check, and schedules the reports.
    pub(super) fn check_ports(&mut self, host: HostId, check: &PortCheck) {
        let (now, started) = (self.now(), self.engine.host(host).started);
        let mut rng = seed::stream(self.seed, "port checks", host.index() as u64 ^ (now.as_nanos() << 16));
        let checked = self.engine.host_at(SocketAddr::new(check.addr, GOSSIP_PORT));
        let mut open: Vec<(Duration, Port)> = Vec::new();
        let mut ends = Duration::ZERO;
        for port in &check.ports {
            let reach = self.reach(host, SocketAddr::new(check.addr, *port));
            let answers = matches!(reach, Reach::Open(..) | Reach::Refused);
            let answer = checked
                .filter(|_| answers)
                .and_then(|to| self.engine.network.connect(host, to, CONNECT_MAX, &mut rng));
            if let (Some(judge), Some(to), Reach::Open(..)) = (&mut self.judge, checked, reach)
                && RecentFaults::is_failed_connection(answer)
            {
                *judge.faults.failed_connections.entry(to).or_default() += 1;
            }
            ends = ends.max(answer.unwrap_or(CONNECT_MAX));
            if let (Some(after), Reach::Open(..)) = (answer, reach) {
                open.push((after, *port));
            }
        }
        open.sort_unstable();
        if self.judge.is_some() {
            self.tell(&format!(
                "{} checks the ports of {}, and reaches {open:?}",
                self.name_of(host),
                check.addr
            ));
        }
        let mut reports: Vec<(Duration, Vec<Port>)> = Vec::new();
        for (after, port) in open {
            match reports.last_mut() {
                Some((at, ports)) if after <= *at => ports.push(port),
                _ => reports.push((after + TOGETHER, vec![port])),
            }
        }
        let last = reports.pop_if(|(at, _)| *at >= ends).map_or_else(Vec::new, |(_, ports)| ports);
        let found = |open, is_last| SimPortsFound {
            host,
            started,
            node: check.node,
            number: check.number,
            open,
            is_last,
        };
        for (after, ports) in reports {
            self.plan(now + after, PlannedEvent::PortsFound(found(ports, false)));
        }
        self.plan(now + ends, PlannedEvent::PortsFound(found(last, true)));
    }

    /// Reports what a port check found to the agent that asked, if it still runs.
    pub(super) fn ports_found(&mut self, found: SimPortsFound) {
        let SimPortsFound { host, started, node, number, ref open, is_last } = found;
        if self.engine.host(host).started != started {
            return;
        }
        if self.engine.host(host).is_frozen() {
            return self.plan(self.now() + PAUSED_RETRY, PlannedEvent::PortsFound(found));
        }
        self.call(host, |agent, now| agent.handle_port_check(node, number, open, is_last, now));
        self.handle_events();
    }
}
