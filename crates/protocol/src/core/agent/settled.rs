//! What all agents of a settled cluster know, collected once.
//!
//! This is for simulations of large clusters that do not test how the cluster forms. Agents that adopt the
//! same [`Knowledge`] share its memory until their states differ. So a thousand agents that know a thousand
//! members need little more memory than one.

use super::Agent;
use crate::core::members::swim::Peers;
use crate::core::replica::catalog::{Owner, Totals};
use crate::core::replica::digest::DigestTree;
use crate::model::{Instant, NodeKey};
use imbl::OrdMap;
use std::sync::Arc;

/// What every agent of a settled cluster knows. All members are alive, and all tables are complete.
#[derive(Debug, Clone, Default)]
pub struct Knowledge {
    peers: Peers,
    owners: OrdMap<NodeKey, Arc<Owner>>,
    totals: Totals,
    tree: DigestTree,
}

impl Knowledge {
    /// Adds a node with its registrations to the cluster. The node must not have met another member yet.
    pub fn add(&mut self, agent: &Agent) {
        let (own, catalog) = (agent.cx.own.key(), &agent.catalog);
        // Every state dates from the start of the agent.
        self.peers.put(&agent.members.own_update(), Instant::START);
        if let Some(owner) = catalog.shared_owner(own) {
            self.totals.add(&owner);
            self.owners.insert(own, owner);
        }
        self.tree.set(own, agent.gossip.tree.digest_of(own));
    }

    /// The number of nodes.
    pub fn len(&self) -> usize {
        self.owners.len()
    }

    /// Whether no node was added yet.
    pub fn is_empty(&self) -> bool {
        self.owners.is_empty()
    }
}

impl Agent {
    /// Adopts the shared knowledge as if this agent had learned it long ago: it announces nothing, spreads
    /// nothing and sends no join requests. Its probes start at a random time within the first interval. Call
    /// this before the agent has met another member. Pending events about the agent itself are dropped,
    /// because the caller reads its tables after [`Self::new`].
    pub fn adopt(&mut self, knowledge: &Knowledge, now: Instant) {
        self.cx.at(now);
        self.members.adopt(&knowledge.peers, &mut self.cx);
        self.catalog.adopt_all(self.cx.own.key(), knowledge.owners.clone(), knowledge.totals);
        self.gossip.tree = knowledge.tree.clone();
        self.join.set_settled();
        self.registrations.aliases.note_all_changed();
        self.cx.out.clear();
    }
}
