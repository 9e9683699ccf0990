//! Programs on simulated hosts: they end and start without the agent, report their state to it, and call each
//! other.

use super::{GOSSIP_PORT, PlannedEvent, World};
use crate::HostId;
use crate::calls::{Agents, Caller, Calls, Reach, Requests, Service, Surroundings, Withdrawals, usable};
use crate::core::Agent;
use crate::model::{CheckId, CheckStatus, Instant, LocalCommand};
use crate::trace::TraceTag;
use crate::window::AgentView;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// Programs that report their state to TTL checks, one after the other.
pub(super) struct Heartbeats {
    /// The host and port of each program, and the check of its instance.
    programs: Vec<(HostId, u16, CheckId)>,
    /// Time between two reports of different programs.
    apart: Duration,
    next: usize,
}

impl Heartbeats {
    /// Does the program at this port report?
    pub(super) fn include(&self, host: HostId, port: u16) -> bool {
        self.programs.iter().any(|program| (program.0, program.1) == (host, port))
    }
}

impl World {
    /// Lets programs report to their checks and call each other. Use it once, at the start, when all hosts are
    /// there.
    pub(crate) fn run_programs(&mut self, services: &[Service], callers: &[Caller]) {
        if !callers.is_empty() {
            self.calls = Some(Box::new(Calls::new(self.seed, services, callers)));
        }
        for service in services {
            let Some(every) = service.heartbeat else { continue };
            let programs = self.checked_programs(&service.name);
            if let Ok(count) = u32::try_from(programs.len())
                && count > 0
            {
                let apart = (every / count).max(Duration::from_micros(1));
                self.heartbeats.push(Heartbeats { programs, apart, next: 0 });
                self.plan(self.now() + apart, PlannedEvent::Heartbeat(self.heartbeats.len() - 1));
            }
        }
    }

    /// The programs of a service whose instances have a check.
    fn checked_programs(&self, service: &str) -> Vec<(HostId, u16, CheckId)> {
        let of_host = |host: HostId| {
            let instances = self.node(host).spec.services.iter();
            let named = instances.filter(|instance| instance.service.name.as_str() == service);
            named.flat_map(move |instance| {
                instance
                    .checks
                    .iter()
                    .filter(|check| !check.id.as_str().starts_with(super::ROLE_CHECK))
                    .map(move |check| (host, instance.service.port, check.id.clone()))
            })
        };
        self.hosts().flat_map(of_host).collect()
    }

    /// Lets the next program report its state, if it and the agent run. Schedules the one after it.
    pub(super) fn beat(&mut self, number: usize) {
        let Some(beats) = self.heartbeats.get_mut(number) else { return };
        let (host, port, id) = beats.programs[beats.next].clone();
        beats.next = (beats.next + 1) % beats.programs.len();
        let apart = beats.apart;
        self.plan(self.now() + apart, PlannedEvent::Heartbeat(number));
        let programs = &self.node(host).programs;
        if programs.listening_since(port).is_none() || programs.is_frozen(port) || !self.is_live(host) {
            return;
        }
        let status = if programs.is_failing(port) { CheckStatus::Critical } else { CheckStatus::Passing };
        let command = LocalCommand::UpdateCheck { id, status, output: String::new() };
        self.refused_commands += u64::from(self.command(host, &command).is_err());
    }

    /// The ports of the host's programs: all, or those of one service.
    pub(super) fn ports(&self, host: HostId, service: Option<&str>) -> Vec<u16> {
        let instances = self.node(host).spec.services.iter().map(|definition| &definition.service);
        let wanted = instances.filter(|instance| service.is_none_or(|name| instance.name.as_str() == name));
        wanted.map(|instance| instance.port).collect()
    }

    /// Ends programs of the host: those of one service, or all. Its agent goes on.
    pub fn end_programs(&mut self, host: HostId, service: Option<&str>) {
        let now = self.now();
        for port in self.ports(host, service) {
            self.node_mut(host).programs.end(port, now);
        }
    }

    /// Starts programs that have ended.
    pub fn start_programs(&mut self, host: HostId, service: Option<&str>) {
        let now = self.now();
        for port in self.ports(host, service) {
            self.node_mut(host).programs.start(port, now);
        }
    }

    /// Ends the program that listens at a port of the host. Nothing is reported to its agent.
    pub fn end_program_at(&mut self, host: HostId, port: u16) {
        let now = self.now();
        self.node_mut(host).programs.end(port, now);
    }

    /// Starts the program at a port, if it has ended.
    pub fn start_program_at(&mut self, host: HostId, port: u16) {
        let now = self.now();
        self.node_mut(host).programs.start(port, now);
    }

    /// Freezes or thaws the program at a port. A frozen program accepts connections, but serves no request and sends no heartbeat.
    pub fn freeze_program_at(&mut self, host: HostId, port: u16, is_frozen: bool) {
        self.node_mut(host).programs.set_frozen(port, is_frozen);
    }

    /// Fills a frozen program's queue of connections, so that port checks time out until it thaws or ends.
    pub fn fill_queue_at(&mut self, host: HostId, port: u16) {
        self.node_mut(host).programs.fill_queue(port);
    }

    /// Makes programs report that they fail, although they serve; or ends that.
    pub fn fail_checks(&mut self, host: HostId, service: Option<&str>, failing: bool) {
        for port in self.ports(host, service) {
            self.node_mut(host).programs.set_failing(port, failing);
        }
    }

    /// The addresses that the agent on `host` returns to its callers at this moment, by service. Instances that are kept
    /// because the agents of too many others failed are missing. `None` if no agent answers.
    pub fn given_out(&self, host: HostId) -> Option<BTreeMap<String, Vec<SocketAddr>>> {
        let mut window = AgentView::of(self.answering(host)?, 100, self.now());
        let view = window.view();
        let names = view.services().map(|service| service.name.as_str().to_owned());
        let found = names.map(|name| (usable(&view, &name), name));
        Some(found.filter(|(found, _)| !found.is_empty()).map(|(found, name)| (name, found)).collect())
    }

    /// Like [`Self::given_out`], but with the usable instances that rank behind others.
    pub fn usable(&self, host: HostId) -> Option<BTreeMap<String, Vec<SocketAddr>>> {
        let mut window = AgentView::of(self.answering(host)?, 100, self.now());
        let view = window.view();
        let mut found: BTreeMap<String, Vec<SocketAddr>> = BTreeMap::new();
        for instance in
            view.services().flat_map(|service| crate::calls::given_out(&view, service.name.as_str()))
        {
            found.entry(instance.service).or_default().push(instance.addr);
        }
        Some(found)
    }

    /// When the next request is due.
    pub(super) fn call_due(&self) -> Option<Instant> {
        self.calls.as_ref().map(|calls| calls.due())
    }

    /// Sends the requests that are due.
    pub(super) fn run_calls(&mut self) {
        let Some(mut calls) = self.calls.take() else { return };
        let now = self.now();
        calls.run(now, self);
        for (host, cause) in calls.ended.drain(..) {
            self.engine.trace.record(
                now,
                TraceTag::Called,
                host.index(),
                &[cause.map_or(0, |c| c as u8 + 1)],
            );
        }
        self.calls = Some(calls);
    }

    /// Updates the answers of agents that reported changes, and notes which instances they no longer return.
    pub(super) fn update_answers(&mut self) {
        let Some(mut calls) = self.calls.take() else { return };
        calls.update_answers(self.now(), self);
        self.calls = Some(calls);
    }

    pub(crate) fn calls(&self) -> Option<&Calls> {
        self.calls.as_ref().map(|calls| -> &Calls { calls })
    }

    /// What happened to instances in the answers of agents so far; `None` without callers.
    pub fn withdrawals(&self) -> Option<Withdrawals> {
        self.calls.as_ref().map(|calls| calls.answers.withdrawals(self))
    }

    /// Requests that have ended so far; `None` without callers.
    pub fn requests(&self) -> Option<Requests> {
        self.calls.as_ref().map(|calls| calls.total)
    }
}

impl Agents for World {
    fn answering(&self, host: HostId) -> Option<&Agent> {
        let agent = self.agent(host).filter(|_| !self.is_paused(host) && !self.is_blocked(host))?;
        agent.catalog_state().is_ready().then_some(agent)
    }

    fn withdraw_max(&self, host: HostId) -> u8 {
        self.node(host).spec.withdraw_max
    }
}

impl Surroundings for World {
    fn reach(&self, from: HostId, addr: SocketAddr) -> Reach {
        let Some(host) = self.engine.host_at(SocketAddr::new(addr.ip(), GOSSIP_PORT)) else {
            return Reach::Dead;
        };
        let network = &self.engine.network;
        let programs = &self.node(host).programs;
        if !programs.has_power() {
            Reach::Dead
        } else if from != host && (network.is_cut(from, host) || network.is_cut(host, from)) {
            Reach::Cut
        } else if programs.is_frozen(addr.port()) {
            Reach::Frozen
        } else {
            programs.listening_since(addr.port()).map_or(Reach::Refused, |since| Reach::Open(host, since))
        }
    }

    fn runs_programs(&self, host: HostId) -> bool {
        // A freeze pauses the agent and cuts all links of the host.
        let is_isolated =
            || self.hosts().all(|other| other == host || self.engine.network.is_cut(host, other));
        self.node(host).programs.has_power() && !(self.is_paused(host) && is_isolated())
    }

    fn ended_at(&self, addr: SocketAddr) -> Option<Instant> {
        let host = self.engine.host_at(SocketAddr::new(addr.ip(), GOSSIP_PORT))?;
        self.node(host).programs.ended_at(addr.port())
    }
}
