//! What all agents of a settled cluster know, collected once.
//!
//! This is for simulations of large clusters that do not test how the cluster forms. Agents that adopt the
//! same [`Knowledge`] share its memory until their states differ. So a thousand agents that know a thousand
//! members need little more memory than one.

use super::catalog::{Catalog, Owner, Totals};
use super::digest::DigestTree;
use crate::core::dissemination::Relays;
use crate::core::members::Peers;
use crate::model::{Instant, NodeKey, NodeRecord};
use crate::wire::frame::MemberUpdate;
use imbl::OrdMap;
use std::sync::Arc;

/// What every agent of a settled cluster knows. All members are alive, and all tables are complete.
#[derive(Debug, Clone, Default)]
pub struct Knowledge {
    peers: Peers,
    owners: OrdMap<NodeKey, Arc<Owner>>,
    totals: Totals,
    tree: DigestTree,
    relays: Relays,
}

impl Knowledge {
    /// The number of nodes.
    pub fn len(&self) -> usize {
        self.owners.len()
    }

    /// Whether no node was added yet.
    pub fn is_empty(&self) -> bool {
        self.owners.is_empty()
    }

    pub(crate) const fn peers(&self) -> &Peers {
        &self.peers
    }

    pub(super) fn add_node(&mut self, member: &MemberUpdate, table: Option<Arc<Owner>>, digest: Option<u64>) {
        // Every state dates from the start of the agent.
        self.peers.put(member, Instant::START);
        if let Some(owner) = table {
            self.totals.add(&owner);
            self.owners.insert(member.key, owner);
        }
        self.tree.set(member.key, digest);
    }

    pub(super) fn add_relay(&mut self, key: NodeKey, record: Option<&NodeRecord>) {
        self.relays.update(key, record);
    }

    pub(super) const fn relays(&self) -> &Relays {
        &self.relays
    }

    /// Gives the catalog of the node `own` the tables of all others. Returns the digests.
    pub(super) fn share_with(&self, catalog: &mut Catalog, own: NodeKey) -> DigestTree {
        catalog.adopt_all(own, self.owners.clone(), self.totals);
        self.tree.clone()
    }
}
