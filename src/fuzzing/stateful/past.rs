//! Compares the state that an agent shows with its earlier state. As long as no attacker has a key, epochs
//! and versions never go back.

use crate::core::{Agent, Keyring};
use crate::model::{EntryKey, Generation, MemberStatus, NodeKey, Version};
use crate::wire::frame::Epoch;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The latest state of other nodes that one agent has shown since it started.
#[derive(Default)]
pub(super) struct ShownHistory {
    epochs: BTreeMap<NodeKey, (Epoch, u16)>,
    /// Generation and version in which an entry was last shown, and whether it still exists.
    entries: BTreeMap<(NodeKey, EntryKey), (Generation, Version, bool)>,
    ring: Option<Keyring>,
}

impl ShownHistory {
    /// Compares the state of `agent` with its earlier one, and records it. A keyring must never go back,
    /// whoever changes it. The rest is checked only if `honest` is set: no attacker has a key.
    pub(super) fn look(&mut self, agent: &Agent, honest: bool) {
        if let (Some(before), Some(ring)) = (&self.ring, agent.keyring()) {
            let mut merged = ring.clone();
            assert!(!merged.merge(before), "a keyring went back from {before:?} to {ring:?}");
            assert!(ring.accepted().contains_key(&ring.primary().id()), "{ring:?} has no primary key");
        }
        self.ring = agent.keyring().cloned();
        if honest {
            self.check_epochs(agent);
            self.check_entries(agent);
        }
    }

    fn check_epochs(&mut self, agent: &Agent) {
        for member in agent.members() {
            let epoch = agent.epoch_of(member.key).expect("is a member");
            let before = self.epochs.insert(member.key, epoch);
            assert!(
                before.is_none_or(|before| before <= epoch),
                "{before:?} went back to {epoch:?}: {member:?}"
            );
        }
    }

    fn check_entries(&mut self, agent: &Agent) {
        for owner in agent.owners() {
            for key in agent.entry_keys(owner) {
                self.entries.entry((owner, key)).or_insert((Generation(0), Version(0), false));
            }
        }
        for ((owner, key), (generation, version, there)) in &mut self.entries {
            let Some((g, v, _)) = agent.entry(*owner, key) else {
                *there = false;
                continue;
            };
            let (then, now) = ((*generation, *version), (g, v));
            let is_newer = if *there { now >= then } else { now > then };
            assert!(is_newer, "{key:?} of {owner:?} came back as {now:?} after {then:?} (there: {there})");
            (*generation, *version, *there) = (g, v, true);
        }
    }
}

/// Epoch with incarnation, status and address of a member.
type ShownMember = (NodeKey, Option<(Epoch, u16)>, MemberStatus, SocketAddr);

/// Everything that a datagram could change.
#[derive(Debug, PartialEq)]
pub(super) struct VisibleState {
    members: Vec<ShownMember>,
    table: u64,
    entries: usize,
    rumours: usize,
    ring: Option<u64>,
    addresses: Vec<SocketAddr>,
}

impl VisibleState {
    pub(super) fn by(agent: &Agent) -> Self {
        Self {
            members: agent.members().map(|m| (m.key, agent.epoch_of(m.key), m.status, m.addr)).collect(),
            table: agent.root_digest(),
            entries: agent.entry_count(),
            rumours: agent.rumours_waiting(),
            ring: agent.keyring().map(Keyring::digest),
            addresses: agent.address_book(),
        }
    }
}
