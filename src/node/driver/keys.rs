//! Follows the node's keys in the loop: the switch to those of the key file, the end of a migration, and what operators
//! are told about both.

use super::{CATCH_UP_MAX, Driver};
use crate::core::start::StartNote;
use crate::model::Instant;
use crate::node::farewell::Farewell;
use crate::node::{clock, keys};
use crate::request::{KeyStatus, SharedKeyStatus};
use std::net::SocketAddr;
use std::sync::Arc;

/// What the loop has last reported about its keys.
#[derive(Debug, Default)]
pub(in crate::node) struct KeyWatch {
    pub(super) notes: Vec<StartNote>,
    pub(super) passed_deadline: u64,
    /// See [`KeyStatus::unreached`]. Empty without `former_` settings.
    pub(super) unreached: Vec<SocketAddr>,
    pub(super) status: SharedKeyStatus,
}

impl Driver {
    /// Ends a migration whose deadline has passed by the wall clock. Call this before handling datagrams.
    pub(super) fn watch_deadline(&mut self, now: Instant) {
        if self.agent.accepts_former_until().is_some() {
            self.agent.set_wall_clock(clock::unix_millis(), now);
        }
        let passed = self.agent.passed_deadline();
        if std::mem::replace(&mut self.key_watch.passed_deadline, passed) != passed {
            self.commits.changed_for_good(now);
            (self.status_stale, self.status_at) = (true, now);
        }
    }

    /// Switches to the keys of the key file if a member has responded to them.
    pub(super) fn switch_keys(&mut self, now: Instant) {
        if self.leave_by.is_some() {
            return;
        }
        let Some(switch) = self.agent.switch_keys(now) else { return };
        tracing::warn!(
            member = %switch.responder,
            former_key = %switch.keyring.primary().id(),
            "a member uses the keys of the key file; this agent switches to them, and sets its saved keyring aside"
        );
        let (identity, config) = (self.agent.identity().clone(), self.agent.config().clone());
        self.farewell = Some(Farewell::new(identity, config, switch.address_book, Some(switch.keyring), now));
        // The view is empty again, so readers wait as they do after a start.
        self.catch_up_by = Some(now + CATCH_UP_MAX);
        self.joiner.start_over(now);
        self.abandon_diagnostic(now);
    }

    pub(super) fn publish_key_status(&mut self) {
        self.key_watch.unreached.retain(|addr| self.agent.members().all(|member| member.addr != *addr));
        let (ring, dir) = (self.agent.keyring(), self.data_dir.as_deref());
        let awaited =
            ring.and_then(|ring| keys::unused_file(&self.agent.awaited_keys(), ring.primary().id(), dir));
        // A reload may have brought a key file.
        let holds = |note: &&StartNote| **note != StartNote::KeyringWithoutFile || self.file_keys.is_empty();
        let notes = self.key_watch.notes.iter().filter(holds).filter_map(|note| keys::warning(note, dir));
        self.key_watch.status.store(Arc::new(KeyStatus {
            leaked: ring.into_iter().flat_map(|ring| ring.leaked()).map(|(id, _)| id).collect(),
            is_migration_open: self.agent.accepts_former_until().is_some(),
            heard_as_changed: self.agent.heard_as_changed(),
            unreached: self.key_watch.unreached.clone(),
            warnings: awaited.into_iter().chain(notes).collect(),
        }));
    }
}
