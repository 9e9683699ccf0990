//! Tells operators how the keys in use differ from the configuration, and how far a migration has come.

use crate::core::Agent;
use crate::core::start::StartNote;
use crate::node::keys;
use crate::view::KeyStatus;
use std::net::SocketAddr;
use std::path::Path;

/// What the [`KeyStatus`] needs to know about the start.
#[derive(Debug)]
pub(super) struct KeyWatch {
    notes: Vec<StartNote>,
    /// See [`KeyStatus::unreached`]. Empty without `former_` settings.
    unreached: Vec<SocketAddr>,
}

impl KeyWatch {
    pub(super) const fn new(notes: Vec<StartNote>, unreached: Vec<SocketAddr>) -> Self {
        Self { notes, unreached }
    }

    pub(super) fn status(&mut self, agent: &Agent, data_dir: Option<&Path>, has_key_file: bool) -> KeyStatus {
        self.unreached.retain(|addr| agent.members().all(|member| member.addr != *addr));
        let ring = agent.keyring();
        let awaited = ring.and_then(|ring| {
            keys::unused_file(&agent.awaited_keys(), ring.primary().id(), agent.rotation_obstacle(), data_dir)
        });
        // A reload may have brought a key file.
        let holds = |note: &&StartNote| **note != StartNote::KeyringWithoutFile || !has_key_file;
        let notes = self.notes.iter().filter(holds).filter_map(|note| keys::warning(note, data_dir));
        KeyStatus {
            leaked: ring.into_iter().flat_map(|ring| ring.leaked()).map(|(id, _)| id).collect(),
            is_migration_open: agent.accepts_former_until().is_some(),
            heard_as_changed: agent.heard_as_changed(),
            unreached: self.unreached.clone(),
            warnings: awaited.into_iter().chain(notes).collect(),
        }
    }
}
