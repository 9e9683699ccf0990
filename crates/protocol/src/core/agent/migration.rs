//! This agent's part in a migration to another name or other keys: its deadline, and the envelope for each peer.
//! [`crate::core::keys::transition`] has the envelope itself.

use super::Agent;
use crate::core::keys::transition::{FormerEnvelope, Transition};
use crate::model::{EntryKey, Instant, KeyId, MigrationNotice};
use crate::wire::Frame;
use crate::wire::datagram::frames_of_plain;
use std::net::SocketAddr;
use std::time::Duration;

impl Agent {
    /// Until when the cluster's former name or keys are accepted, if they still are.
    pub fn accepts_former_until(&self) -> Option<Instant> {
        self.keys.transition.as_ref().map(|transition| transition.until())
    }

    /// The latest deadline of a migration that this host has seen pass, in milliseconds since 1970. Save it, so that a
    /// clock that steps back cannot reopen that migration.
    #[doc(hidden)]
    pub const fn passed_deadline(&self) -> u64 {
        self.keys.passed_deadline
    }

    /// The peers whose last datagram had this agent's new name and keys, while it still accepts the former ones.
    #[doc(hidden)]
    pub fn heard_as_changed(&self) -> Vec<SocketAddr> {
        self.keys.transition.iter().flat_map(|transition| transition.heard_as_changed()).collect()
    }

    /// Whether a live member has replaced this agent's keys with `key`; see [`MigrationNotice::is_replacement`].
    #[doc(hidden)]
    pub fn is_replacement_key(&self, key: KeyId) -> bool {
        let (own, live) = (self.key_ids(), self.members().filter(|member| member.status.is_live()));
        let mut records = live.filter_map(|member| self.replica.catalog().node_record(member.key));
        records.any(|node| MigrationNotice::is_replacement(&node, &own, key))
    }

    /// Keeps in touch with members that still have the cluster's former name or keys. Call this before the first
    /// datagram is sent. `nonces` are 32 unpredictable bytes.
    pub fn accept_former(&mut self, former: FormerEnvelope, nonces: [u8; 32], now: Instant) {
        self.cx.at(now);
        self.keys.transition = Some(Box::new(Transition::new(former, nonces, self.cx.config.max_members)));
        self.run_transition(now);
    }

    /// Publishes the migration for which this agent is configured.
    pub(in crate::core) fn set_migration(
        &mut self,
        notice: Option<MigrationNotice>,
        passed: u64,
        now: Instant,
    ) {
        self.cx.at(now);
        (self.keys.migration, self.keys.passed_deadline) = (notice, passed);
        if self.keys.migration.is_some() {
            self.announce_own_node(now);
            self.settle(now);
        }
    }

    /// Moves the deadline forward if the wall clock says so. It never moves back, because a clock that steps back looks
    /// the same whether it is being corrected or is going wrong.
    pub(super) fn follow_wall_clock(&mut self, unix_ms: u64, now: Instant) {
        if let (Some(transition), Some(notice)) = (&mut self.keys.transition, &self.keys.migration) {
            transition.end_by(now + Duration::from_millis(notice.until_unix_ms.saturating_sub(unix_ms)));
            self.run_transition(now);
        }
    }

    pub(super) fn run_transition(&mut self, now: Instant) {
        if self.keys.transition.take_if(|transition| transition.is_over(now)).is_some() {
            tracing::info!(target: "shoal::core::agent", "datagrams of the former kind are no longer accepted");
            let until = self.keys.migration.as_ref().map_or(0, |notice| notice.until_unix_ms);
            self.keys.passed_deadline = self.keys.passed_deadline.max(until);
        }
    }

    /// Whether a plain datagram to `to` gets the former envelope.
    pub(super) fn needs_former(&self, to: SocketAddr, bytes: &[u8]) -> bool {
        let Some(transition) = self.keys.transition.as_ref().filter(|it| it.is_sending()) else {
            return false;
        };
        let has_changed = self.has_new_keys(to, transition).unwrap_or_else(|| !transition.applies_to(to));
        !has_changed && !frames_of_plain(bytes).any(|frame| matches!(frame, Ok(Frame::Keyring(_))))
    }

    /// What the record of the member at `addr` says. It outweighs its last datagram, which may be from before it went back.
    fn has_new_keys(&self, addr: SocketAddr, transition: &Transition) -> Option<bool> {
        let new = self.keyring().map(|ring| ring.primary().id());
        if new.map_or(!transition.is_sealed(), |id| transition.has_key(id)) {
            return None;
        }
        let key = self.members.peers().live_at(addr)?;
        let (generation, ..) = self.replica.catalog().packed(key, &EntryKey::Node)?;
        // The record of an earlier run says nothing.
        let is_current = generation == self.members.peers().get(key)?.epoch.generation();
        let keys = self.replica.catalog().node_record(key).filter(|_| is_current)?.keys().unwrap_or_default();
        match new {
            // A member can lack the primary key during a rotation, and still have another new one.
            Some(_) => Some(self.key_ids().iter().any(|id| keys.contains(id))),
            None => Some(keys.is_empty()),
        }
    }
}
