//! Finds the local servers that ignore EOF, so that port checks do not mistake them for frozen ones once this agent is down.
//!
//! Only servers whose [`UnaskedContact`] allows it are tested. A server has an *occasion* for a test when its TCP check passes,
//! and in each round in which it is healthy. It may still be starting, so it is tested at the 1st, 2nd, 4th, 8th... occasion,
//! until it has responded once.
//!
//! The silent ports are saved, because the next run may crash before its first round. A response is not saved, because another
//! program may have the port by then.

use super::jobs::BackgroundJobs;
use crate::core::Agent;
use crate::model::{
    CheckId, CheckKind, CheckStatus, CheckTarget, ContactablePorts, HostPort, Instant, PackedService, Port,
    ServiceRecord, UnaskedContact,
};
use crate::node::persist::{CacheFile, PortsIgnoringEof};
use crate::wire::port_report::handshake_key;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

const ROUND_EVERY: Duration = Duration::from_secs(30);

#[derive(Default)]
struct TestedServer {
    occasions: u64,
    has_responded: bool,
}

#[derive(Default)]
pub(super) struct EofSurvey {
    servers: BTreeMap<Port, TestedServer>,
    /// The TCP checks that have passed, with the ports of their instances.
    checked: BTreeMap<CheckId, Port>,
    /// The ports to test at the next tick.
    due: BTreeSet<Port>,
    /// The ports at which this agent tells deputies to expect no response.
    silent: PortsIgnoringEof,
    file: Option<CacheFile<PortsIgnoringEof>>,
    next_round: Option<Instant>,
}

impl EofSurvey {
    /// Continues the survey of an earlier run. Call this before the agent's first datagram.
    pub(super) fn resume(file: CacheFile<PortsIgnoringEof>, agent: &mut Agent, now: Instant) -> Self {
        let (saved, contactable) = (file.content(), contactable_ports(agent));
        let mut survey = Self::default();
        for port in saved.0.into_iter().filter(|port| contactable.allows_eof_test(*port)) {
            survey.set_silent(port, true, agent, now);
        }
        file.follow(&survey.silent);
        Self { file: Some(file), ..survey }
    }

    /// A run of the check has passed.
    pub(super) fn handle_pass(&mut self, id: &CheckId, agent: &Agent) {
        if !self.checked.contains_key(id)
            && let Some(port) = checked_port(id, agent)
        {
            self.checked.insert(id.clone(), port);
        }
        if let Some(&port) = self.checked.get(id) {
            self.count_occasion(port);
        }
    }

    /// The check was removed or replaced, so its port may have another server.
    pub(super) fn forget_check(&mut self, id: &CheckId) {
        if let Some(port) = self.checked.remove(id) {
            self.servers.remove(&port);
        }
    }

    /// Starts the tests that are due. Call this about once a second.
    pub(super) fn tick(&mut self, agent: &mut Agent, jobs: &BackgroundJobs, now: Instant) {
        // An agent without peers has no deputies.
        let has_round = now >= *self.next_round.get_or_insert(now + ROUND_EVERY) && agent.live_count() > 1;
        if !has_round && self.due.is_empty() {
            return;
        }
        let contactable = contactable_ports(agent);
        if has_round {
            self.next_round = Some(now + ROUND_EVERY);
            self.servers.retain(|port, _| contactable.allows_eof_test(*port));
            for port in self.silent.0.clone() {
                self.set_silent(port, contactable.allows_eof_test(port), agent, now);
            }
            for port in healthy_ports(agent).into_iter().filter(|port| contactable.allows_eof_test(*port)) {
                self.count_occasion(port);
            }
        }
        for port in std::mem::take(&mut self.due) {
            if contactable.allows_eof_test(port) {
                jobs.test_eof(SocketAddr::new(agent.identity().addr.ip(), port));
            }
        }
    }

    pub(super) fn handle_result(&mut self, port: Port, has_responded: bool, agent: &mut Agent, now: Instant) {
        let Some(server) = self.servers.get_mut(&port) else { return };
        server.has_responded |= has_responded;
        let is_silent = !server.has_responded;
        if is_silent && !self.silent.0.contains(&port) {
            tracing::info!(port, "a server ignores EOF, so port checks cannot tell whether it hangs");
        }
        self.set_silent(port, is_silent, agent, now);
    }

    fn count_occasion(&mut self, port: Port) {
        let server = self.servers.entry(port).or_default();
        server.occasions += 1;
        if !server.has_responded && server.occasions.is_power_of_two() {
            self.due.insert(port);
        }
    }

    fn set_silent(&mut self, port: Port, is_silent: bool, agent: &mut Agent, now: Instant) {
        if is_silent == self.silent.0.contains(&port)
            || !agent.put_entry(handshake_key(port), is_silent.then(|| vec![1].into()), now)
        {
            return;
        }
        if is_silent {
            self.silent.0.insert(port);
        } else {
            self.silent.0.remove(&port);
        }
        if let Some(file) = &self.file {
            file.follow(&self.silent);
        }
    }
}

fn contact_of(service: &ServiceRecord, agent: &Agent) -> UnaskedContact {
    PackedService::new(service).unasked_contact(agent.identity().addr.ip(), agent.config().on_agent_failure())
}

fn contactable_ports(agent: &Agent) -> ContactablePorts {
    let mut ports = ContactablePorts::default();
    for service in agent.local().services.values() {
        ports.add(contact_of(service, agent));
    }
    ports
}

/// The ports of the instances that have no critical check.
fn healthy_ports(agent: &Agent) -> BTreeSet<Port> {
    let local = agent.local();
    let is_healthy = |id| local.checks.of(Some(id)).all(|check| check.status != CheckStatus::Critical);
    local.services.iter().filter(|(id, _)| is_healthy(id)).map(|(_, service)| service.port).collect()
}

/// The port of the check's instance, if the check only connects to that port.
fn checked_port(id: &CheckId, agent: &Agent) -> Option<Port> {
    let definition = &agent.local().checks.get(id)?.definition;
    let CheckKind::ActiveCheck(check) = &definition.kind else { return None };
    let CheckTarget::Tcp { address, tls: None } = &check.target else { return None };
    let service = agent.local().services.get(definition.service_id.as_ref()?)?;
    let port = HostPort::parse(address).ok()?.port;
    (contact_of(service, agent) == UnaskedContact::EofTest(port)).then_some(port)
}
