//! The saved catalog: what readers saw of other nodes, carried over a restart of the agent.
//!
//! A restarted agent joins as if it knew nobody. What it has saved is only shown to its own readers, node by node, until the
//! cluster tells it better. So it cannot revive anything elsewhere: a saved member is in no probe, rumour or digest
//! (`core::members::restored`), and neither is a saved table until it has caught up with a peer's copy. That pull starts
//! from the saved version, and brings only what has changed. Agents that have both saved a node exchange only its withdrawals.
//!
//! [`UnsavedChanges`] turns the agent's events into [`SavedRecord`]s, and [`RestoredCatalog`] replays them. The caller has the
//! file, and decides whether it can be trusted.

mod ports;

pub use super::agent::unsaved::{UnsavedChanges, UnsavedEntry};
pub(super) use ports::SavedPorts;

use super::replica::catalog::Owner;
use crate::model::{Generation, Member, MemberStatus, NodeKey, OpenPorts, Silence, Version};
use crate::wire::frame::{Epoch, Item, Liveness, MemberUpdate, Restarting};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// One change of the saved catalog. `E` is encoded like an [`Item`].
#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SavedRecord<E = Item> {
    /// A member is new or has changed.
    Member(Box<SavedMember>),
    /// A member was forgotten, with its table.
    Forgotten(NodeKey),
    /// The entries that follow belong to this table.
    Table(Box<SavedHead>),
    /// An entry as readers see it, or its deletion. Directly after a member, it is a note about that member's ports.
    Entry(Generation, E),
}

/// A member as readers see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedMember {
    pub(super) key: NodeKey,
    pub(super) epoch: Epoch,
    pub(super) generation: Generation,
    pub(super) incarnation: u16,
    pub(super) addr: SocketAddr,
    pub(super) status: SavedStatus,
    pub(super) is_flapping: bool,
    /// `None` unless it is silent.
    pub(super) is_host_silent: Option<bool>,
    pub(super) open_ports: Option<OpenPorts>,
    /// Whether it has answered this agent at its address, so that its ports may be checked.
    pub(super) is_proven: bool,
    pub(super) rtt: Option<Duration>,
    /// Milliseconds until it counts as failed, or below zero since it does. `None` if that depends on the agent's last contact.
    pub(super) fails_in_ms: Option<i64>,
    /// Saved in records of its own, because a new field would make existing files unreadable.
    #[serde(skip)]
    pub(super) ports: SavedPorts,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SavedStatus {
    Alive,
    Suspect,
    Restarting,
    /// It is back, but flaps.
    Quarantined,
    Failed,
    Left,
}

impl SavedStatus {
    pub(super) const fn is_gone(self) -> bool {
        matches!(self, Self::Failed | Self::Left)
    }
}

impl SavedMember {
    pub(super) fn new(member: &Member, epoch: Epoch, is_proven: bool, ports: SavedPorts) -> Self {
        let status = match member.status {
            _ if member.restarting => SavedStatus::Restarting,
            _ if member.held => SavedStatus::Quarantined,
            MemberStatus::Alive => SavedStatus::Alive,
            MemberStatus::Suspect => SavedStatus::Suspect,
            MemberStatus::Failed => SavedStatus::Failed,
            MemberStatus::Left => SavedStatus::Left,
        };
        Self {
            key: member.key,
            epoch,
            generation: member.generation,
            incarnation: member.incarnation,
            addr: member.addr,
            status,
            is_flapping: member.flapping,
            is_host_silent: member.silence.map(|silence| silence == Silence::Host),
            open_ports: member.open_ports.as_deref().cloned(),
            is_proven,
            rtt: member.rtt,
            fails_in_ms: None,
            ports,
        }
    }

    pub(super) const fn as_update(&self) -> MemberUpdate {
        let state = match self.status {
            SavedStatus::Alive => Liveness::Alive,
            SavedStatus::Suspect | SavedStatus::Restarting | SavedStatus::Quarantined => Liveness::Suspect,
            SavedStatus::Failed => Liveness::Down,
            SavedStatus::Left => Liveness::Left,
        };
        MemberUpdate {
            key: self.key,
            epoch: self.epoch,
            incarnation: self.incarnation,
            state,
            addr: self.addr,
        }
    }

    pub(super) fn restart_notice(&self) -> Option<Restarting> {
        let grace_ms = u32::try_from(self.fails_in_ms?).ok()?;
        (self.status == SavedStatus::Restarting).then_some(Restarting {
            key: self.key,
            epoch: self.epoch,
            grace_ms,
        })
    }

    /// For how long it has been failed or left.
    pub(super) fn absent_for(&self) -> Duration {
        match self.fails_in_ms {
            Some(ms @ ..0) if self.status.is_gone() => Duration::from_millis(ms.unsigned_abs()),
            _ => Duration::ZERO,
        }
    }

    /// Whether another member has taken its address.
    pub(super) fn is_replaced(&self) -> bool {
        self.open_ports.as_ref().is_some_and(OpenPorts::is_empty)
    }
}

/// How a table stands after the entries that follow.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct SavedHead {
    pub(super) owner: NodeKey,
    pub(super) generation: Generation,
    pub(super) newest: Version,
    /// `None` unless readers see exactly what the owner had at `newest`.
    pub(super) digest: Option<u64>,
    /// Whether all entries follow, and not only the changed ones.
    pub(super) lists_all: bool,
}

/// What an earlier run has saved.
#[derive(Debug, Default)]
pub struct RestoredCatalog {
    pub(super) members: BTreeMap<NodeKey, SavedMember>,
    pub(super) tables: BTreeMap<NodeKey, (SavedHead, Arc<Owner>)>,
    /// The time since that run last heard from a member.
    pub(super) age: Duration,
    current: Option<NodeKey>,
    /// The last member, until a table follows.
    annotated: Option<NodeKey>,
}

impl RestoredCatalog {
    /// Applies the next record, which was made `age` ago.
    pub fn replay(&mut self, record: SavedRecord, age: Duration) {
        match record {
            SavedRecord::Member(mut member) => {
                member.fails_in_ms = member.fails_in_ms.map(|ms| ms.saturating_sub(signed_ms(age)));
                self.annotated = Some(member.key);
                self.members.insert(member.key, *member);
            }
            SavedRecord::Forgotten(key) => {
                self.members.remove(&key);
                self.tables.remove(&key);
            }
            SavedRecord::Table(head) => {
                let mut table = self.tables.remove(&head.owner).map(|(_, table)| table).unwrap_or_default();
                Arc::make_mut(&mut table).replay_head(&head);
                self.tables.insert(head.owner, (*head, table));
                self.current = Some(head.owner);
                self.annotated = None;
            }
            SavedRecord::Entry(generation, item) => {
                if let Some(member) = self.annotated.and_then(|key| self.members.get_mut(&key)) {
                    member.ports.replay(&item.id);
                } else if let Some((head, table)) = self.current.and_then(|owner| self.tables.get_mut(&owner))
                {
                    Arc::make_mut(table).replay_entry(head.owner, generation, &item);
                }
            }
        }
    }

    /// Call this after the last record. `age` is the time since the run last heard from a member.
    pub fn finish(&mut self, age: Duration) {
        self.age = age;
        self.tables.retain(|owner, _| self.members.contains_key(owner));
        for (head, table) in self.tables.values_mut() {
            Arc::make_mut(table).end_replay(head);
        }
    }
}

pub(super) fn signed_ms(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}
