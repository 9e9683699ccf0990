//! Join names and join programs: which addresses they yield, and when agents ask again.

use super::World;
use crate::HostId;
use crate::core::SearchInput;
use crate::node::{Contact, ProcessStage};
use std::net::SocketAddr;

/// Lets the agent that has just started on `host` look for its cluster. Its names resolve to `join` at once.
pub(super) fn begin_search(world: &mut World, host: HostId, join: &[SocketAddr]) {
    if !join.is_empty() {
        world.engine.call(host, |program, now| program.join(join, now));
    }
    let members = world.node(host).disk.members.clone();
    world.call(host, |agent, now| {
        agent.handle_search(SearchInput::Begin { members: &members, has_names: true }, now);
        agent.handle_search(SearchInput::Resolved { addrs: join, failures: 0 }, now);
    });
    world.handle_events();
}

impl World {
    /// The addresses for which the join names of `host` stand.
    pub(super) fn resolve(&self, host: HostId) -> Vec<SocketAddr> {
        let contacts = self.node(host).spec.join.iter();
        let addrs = contacts.map(|contact| match *contact {
            Contact::Host(other) => self.node(other).replaced_by.unwrap_or_else(|| self.addr(other)),
            Contact::Addr(addr) => addr,
        });
        addrs.filter(|addr| *addr != self.addr(host)).collect()
    }

    /// The agent resolves its join names again, as the shipped agent's shell does when it is alone or when no
    /// live member has one of their addresses. Here it does so as soon as a name stands for another address.
    pub(super) fn resolve_again(&mut self, host: HostId) {
        if self.node(host).stage != ProcessStage::Running || self.is_silenced(host) {
            return;
        }
        let Some(agent) = self.agent(host) else { return };
        let alone = agent.live_count() == 1;
        let mut addrs = self.resolve(host);
        let resolved = &mut self.node_mut(host).resolved;
        if alone {
            resolved.clear();
        }
        addrs.retain(|addr| resolved.insert(*addr));
        if !addrs.is_empty() {
            self.call(host, |agent, now| agent.join(&addrs, now));
        }
    }

    /// How often the agents of `host` have run their join program.
    pub fn join_program_runs(&self, host: HostId) -> u64 {
        self.node(host).join_program_runs
    }

    /// Runs the join program if it is due. It takes no time, and prints all hosts of the cluster, with or without an agent.
    pub(super) fn run_join_program(&mut self, host: HostId) {
        if self.call(host, |agent, _| agent.poll_join_program()) == Some(true) {
            self.node_mut(host).join_program_runs += 1;
            let is_listed = |other: &HostId| self.node(*other).spec.cluster == self.node(host).spec.cluster;
            let printed: Vec<SocketAddr> = self.hosts().filter(is_listed).map(|it| self.addr(it)).collect();
            let ended = SearchInput::ProgramsEnded { addrs: &printed, failures: 0 };
            self.call(host, |agent, now| agent.handle_search(ended, now));
            self.handle_events();
        }
    }

    /// The DNS name of `host` stands for another address.
    pub(super) fn name_moved(&mut self, host: HostId) {
        let joins = |other: &HostId| self.node(*other).spec.join.contains(&Contact::Host(host));
        for other in self.hosts().filter(joins).collect::<Vec<_>>() {
            self.resolve_again(other);
        }
    }
}
