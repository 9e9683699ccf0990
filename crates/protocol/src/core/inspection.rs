//! Read access to details of the parts that only other packages of Shoal need. They can change in every version, so they
//! stay out of the agent's own interface.

use super::diagnostics::{LinkSample, LinkTests};
use super::keys::Keys;
use super::lifecycle::Lifecycle;
use super::members::Peers;
use super::replica::Replica;
use crate::model::{Instant, KeyId, NodeKey};
use std::net::SocketAddr;
use std::time::Duration;

/// Borrows the parts of an agent for reading.
#[derive(Clone, Copy)]
pub struct Inspection<'a> {
    pub(super) keys: &'a Keys,
    pub(super) peers: &'a Peers,
    pub(super) replica: &'a Replica,
    pub(super) lifecycle: &'a Lifecycle,
    pub(super) link_tests: &'a LinkTests,
    pub(super) last_heard: Option<Instant>,
}

impl<'a> Inspection<'a> {
    /// When the last valid datagram arrived.
    pub const fn last_heard(self) -> Option<Instant> {
        self.last_heard
    }

    /// Whether the agent is the first host of a cluster, and has the tables of all that have joined it. Such a host has no
    /// address to ask, so it never joins.
    pub fn has_all_tables_as_first_host(self) -> bool {
        !self.lifecycle.has_join_addresses()
            && !self.replica.is_pulling()
            && self.replica.has_all_tables(self.peers)
    }

    /// The addresses that the join program has printed last, and at which no other live member is.
    pub fn unmet_printed(self) -> impl Iterator<Item = SocketAddr> + 'a {
        self.lifecycle.printed().filter(move |addr| !self.peers.is_live_at(*addr))
    }

    /// For how long a member has had its state.
    pub fn in_state_for(self, key: NodeKey, now: Instant) -> Option<Duration> {
        self.peers.get(key).map(|peer| peer.in_state_for(now))
    }

    /// For how long a member had been failed or left when the agent first learned of it.
    pub fn earlier_absence(self, key: NodeKey) -> Duration {
        self.peers.get(key).map_or(Duration::ZERO, |peer| peer.earlier())
    }

    /// Identifies the memory of an owner's table. Agents of a settled cluster share tables until they change.
    pub fn table_address(self, owner: NodeKey) -> Option<usize> {
        self.replica.catalog().owner(owner).map(|o| std::ptr::from_ref(o).addr())
    }

    /// The peers whose last datagram had the agent's new name and keys, while it still accepts the former ones.
    pub fn heard_as_changed(self) -> Vec<SocketAddr> {
        self.keys.transition().into_iter().flat_map(|transition| transition.heard_as_changed()).collect()
    }

    /// The latest deadline of a migration that this host has seen pass, in milliseconds since 1970. Save it, so that a
    /// clock that steps back cannot reopen that migration.
    pub const fn passed_deadline(self) -> u64 {
        self.keys.passed_deadline()
    }

    /// The keys of the key file, if the agent still waits for a member that uses them.
    pub fn awaited_keys(self) -> Vec<KeyId> {
        self.keys.awaited()
    }

    /// The questions and answers of the last diagnostic, for each member.
    pub fn link_samples(self) -> &'a [LinkSample] {
        self.link_tests.samples()
    }
}
