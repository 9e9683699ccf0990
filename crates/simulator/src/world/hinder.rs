//! Faults of a host's process (paused, blocked, clogged, starved or slow) and of its links.
//!
//! The oracle expects nothing of a process that is paused, blocked, clogged or starved, and does not count
//! its views. After the fault ends, failure verdicts that may result from it are excused for a while.

use super::{EXCUSED_AFTER_FAULT, World};
use crate::node::ProcessStage;
use crate::{Conditions, HostId, Impairment, ImpairmentId, Links, seed};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

impl World {
    /// Is the agent's process paused?
    pub fn is_paused(&self, host: HostId) -> bool {
        self.engine.host(host).is_paused()
    }

    /// Is the agent blocked at its socket?
    pub fn is_blocked(&self, host: HostId) -> bool {
        self.engine.host(host).is_blocked()
    }

    /// Does the host's agent get only slices of CPU time?
    pub fn is_starved(&self, host: HostId) -> bool {
        self.engine.host(host).is_starved()
    }

    /// Does the agent run, but with a socket that passes no datagrams?
    pub(crate) fn is_clogged(&self, host: HostId) -> bool {
        self.engine.host(host).is_clogged()
    }

    /// Is it paused, blocked, clogged or starved? Then the oracle expects nothing of it.
    pub(super) fn is_silenced(&self, host: HostId) -> bool {
        self.is_paused(host) || self.is_blocked(host) || self.is_clogged(host) || self.is_starved(host)
    }

    /// Has a fault affected this host at any time?
    #[cfg(test)]
    pub(crate) fn is_faulty(&self, host: HostId) -> bool {
        self.node(host).faulty
    }

    /// Pauses the process: it sends and handles nothing, and its socket buffer fills.
    pub fn pause(&mut self, host: HostId) {
        if self.node(host).stage == ProcessStage::Running && !self.is_paused(host) {
            let before = self.is_silenced(host);
            self.engine.pause(host);
            self.silenced(host, before, true);
        }
    }

    /// Resumes a paused process.
    pub fn resume(&mut self, host: HostId) {
        if self.is_paused(host) {
            self.engine.resume(host);
            self.end_silence(host);
        }
    }

    /// Blocks the agent immediately before it sends and immediately after it receives. It stops at its next
    /// send.
    pub fn block(&mut self, host: HostId) {
        if self.node(host).stage == ProcessStage::Running && !self.is_blocked(host) {
            let before = self.is_silenced(host);
            self.engine.block(host);
            self.silenced(host, before, true);
        }
    }

    /// Unblocks the agent. It sends what was waiting, then handles the datagrams that arrived.
    pub(crate) fn unblock(&mut self, host: HostId) {
        if self.is_blocked(host) {
            self.engine.unblock(host);
            self.end_silence(host);
        }
    }

    /// Blocks the agent's socket in both directions; the socket buffers hold the datagrams as long as there
    /// is room. The agent keeps running, its timers fire, and it does not notice.
    pub fn clog(&mut self, host: HostId) {
        if self.node(host).stage == ProcessStage::Running && !self.is_clogged(host) {
            let before = self.is_silenced(host);
            self.engine.clog(host);
            self.silenced(host, before, true);
        }
    }

    /// Unblocks the socket. It sends what was waiting, then the agent handles the datagrams that arrived.
    pub fn unclog(&mut self, host: HostId) {
        if self.is_clogged(host) {
            self.engine.unclog(host);
            self.end_silence(host);
        }
    }

    /// Gives the host's agent about `share` (0 to 1) of a core, in random slices of this mean length. This
    /// also applies to later processes on the host.
    pub fn starve(&mut self, host: HostId, share: f64, slice: Duration) {
        let before = self.is_silenced(host);
        self.starved += 1;
        let rng = seed::stream(self.seed, "starve", self.starved);
        self.engine.starve(host, share, slice, rng);
        self.silenced(host, before, false);
    }

    /// Gives the agent a whole core again.
    pub fn feed(&mut self, host: HostId) {
        if self.is_starved(host) {
            self.engine.feed(host);
            self.end_silence(host);
        }
    }

    /// Makes each datagram that the host's agent handles cost this much time; zero ends it. This also applies
    /// to later processes on the host.
    pub fn slow_cpu(&mut self, host: HostId, cost: Duration) {
        self.engine.slow(host, cost);
        let until = self.now() + EXCUSED_AFTER_FAULT;
        let node = self.node_mut(host);
        node.excused_until = until;
        node.faulty |= !cost.is_zero();
    }

    fn silenced(&mut self, host: HostId, before: bool, measured: bool) {
        let now = self.now();
        self.node_mut(host).faulty = true;
        if !before {
            self.oracle.paused(host, true, now);
            if measured {
                self.oracle.silenced(host, now);
            }
        }
    }

    fn end_silence(&mut self, host: HostId) {
        if !self.is_silenced(host) {
            self.node_mut(host).excused_until = self.now() + EXCUSED_AFTER_FAULT;
            self.oracle.paused(host, false, self.now());
            self.resolve_again(host);
        }
    }

    /// Marks the hosts that an impairment affects as faulty. These are all hosts at its ends. For a partition
    /// they are the groups without a majority of all hosts.
    pub(super) fn mark_faulty(&mut self, links: &Links) {
        let named: Vec<HostId> = match links {
            Links::Between(groups) => {
                let mut rest: BTreeSet<HostId> = self.hosts().collect();
                for host in groups.iter().flatten() {
                    rest.remove(host);
                }
                let rest: Vec<HostId> = rest.into_iter().collect();
                let small = |group: &&Vec<HostId>| group.len() * 2 <= self.nodes.len();
                groups.iter().chain([&rest]).filter(small).flatten().copied().collect()
            }
            Links::OneWay(from, to) => from.iter().chain(to).copied().collect(),
            Links::Into(hosts) | Links::OutOf(hosts) => hosts.clone(),
        };
        for host in named {
            self.node_mut(host).faulty = true;
        }
    }

    // ---- network conditions

    /// Changes the conditions of the whole network.
    pub fn set_conditions(&mut self, conditions: Conditions) {
        self.engine.network.set_conditions(conditions);
    }

    /// The conditions of the whole network.
    pub const fn conditions(&self) -> &Conditions {
        self.engine.network.conditions()
    }

    /// Impairs links until [`Self::lift`] or [`Self::heal`].
    pub fn impair(&mut self, links: &Links, impairment: Impairment) -> ImpairmentId {
        self.mark_faulty(links);
        self.engine.network.impair(links, impairment)
    }

    /// Sets the travel time between two groups of hosts.
    pub fn add_latency(&mut self, latency: &crate::GroupLatency) {
        self.engine.network.add_latency(latency);
    }

    /// Cuts all links between these groups of hosts, in both directions.
    pub fn partition(&mut self, groups: &[&[HostId]]) -> ImpairmentId {
        let groups = groups.iter().map(|g| g.to_vec()).collect();
        self.impair(&Links::Between(groups), Impairment::CUT)
    }

    /// Ends one impairment.
    pub fn lift(&mut self, id: ImpairmentId) {
        self.engine.network.lift(id);
        self.excused_until = self.now() + EXCUSED_AFTER_FAULT;
    }

    /// Ends all impairments of links.
    pub fn heal(&mut self) {
        if !self.engine.network.is_whole() {
            self.engine.network.lift_all();
            self.excused_until = self.now() + EXCUSED_AFTER_FAULT;
        }
        self.labels.clear();
    }

    /// Delivers a datagram to `host` that no agent sent.
    pub fn inject(&mut self, from: SocketAddr, host: HostId, bytes: Vec<u8>) {
        let to = self.addr(host);
        self.engine.inject(from, to, bytes);
    }
}
