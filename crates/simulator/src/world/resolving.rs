//! Join names: to which addresses they resolve, and when agents resolve them again.

use super::World;
use crate::HostId;
use crate::node::{Contact, ProcessStage};
use std::net::SocketAddr;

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

    /// The DNS name of `host` stands for another address.
    pub(super) fn name_moved(&mut self, host: HostId) {
        let joins = |other: &HostId| self.node(*other).spec.join.contains(&Contact::Host(host));
        for other in self.hosts().filter(joins).collect::<Vec<_>>() {
            self.resolve_again(other);
        }
    }
}
