//! The getters for what the node saves, mirrors into the view and reports to operators.

use super::Agent;
use crate::core::diagnostics::LinkSample;
use crate::core::members::Peers;
use crate::core::replica::catalog::Catalog;
use crate::core::saved::SavedMember;
use crate::core::{KeyHistory, RotationObstacle};
use crate::model::remote_drains::{DrainId, DrainLedger};
use crate::model::{
    CatalogState, EntryKey, Generation, Instant, KeyId, Member, NodeKey, PortTroubles, RememberedMember,
};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

impl Agent {
    pub(in crate::core) const fn catalog(&self) -> &Catalog {
        self.replica.catalog()
    }

    pub(in crate::core) fn peers(&self) -> &Peers {
        self.members.peers()
    }

    pub(in crate::core) fn member_to_save(&self, key: NodeKey, now: Instant) -> Option<SavedMember> {
        self.members.to_save(key, self.transport.proofs(), &self.cx, now)
    }

    /// The remote drains. They change only together with an entry of their kind.
    pub const fn drains(&self) -> &DrainLedger {
        self.drains.ledger()
    }

    /// The drains that this agent has begun or ended, until another member republishes that.
    pub fn unshared_drains(&self) -> impl Iterator<Item = DrainId> {
        self.drains.unshared().iter().copied()
    }

    /// When the last valid datagram arrived.
    pub const fn last_heard(&self) -> Option<Instant> {
        self.cx.out.stats.last_heard
    }

    /// Whether the agent has its cluster's catalog. No event reports a change, so read it after each input.
    pub const fn catalog_state(&self) -> CatalogState {
        self.lifecycle.bootstrap().state()
    }

    /// A member as readers see it. It may be known only from the saved catalog.
    pub fn shown_member(&self, key: NodeKey) -> Option<Member> {
        self.members.get(key, &self.cx)
    }

    /// The generation of a table that lacks an entry without having a deletion of it. Normally the owner has begun that
    /// generation without the entry, but a pull can also skip a deletion.
    pub fn generation_without(&self, owner: NodeKey, key: &EntryKey) -> Option<Generation> {
        let table = self.replica.catalog().owner(owner)?;
        (!table.may_have_deleted(key)).then(|| table.generation())
    }

    /// Whether the member is live, and this run has received or confirmed the whole table of its current generation.
    pub fn has_current_table(&self, key: NodeKey) -> bool {
        let Some(table) = self.replica.catalog().owner(key) else { return false };
        !table.is_unconfirmed()
            && table.is_whole()
            && self.members.peers().get(key).is_some_and(|peer| peer.state.is_live())
            && self.shown_member(key).is_some_and(|member| member.generation <= table.generation())
    }

    /// The members that readers see as they were saved.
    pub fn restored_members(&self) -> impl Iterator<Item = NodeKey> {
        self.members.restored().iter().map(|member| member.key)
    }

    /// The age of the saved catalog, until the agent has the cluster's.
    pub fn saved_age(&self, now: Instant) -> Option<Duration> {
        self.members.restored().age(self.last_heard().is_some(), now)
    }

    /// Whether the next timeout is late only because the saved catalog had to be loaded.
    pub fn is_loading(&self) -> bool {
        self.members.restored().is_loading()
    }

    /// The last addresses of the remembered members that the agent still waits for.
    pub fn missing_members(&self) -> impl Iterator<Item = SocketAddr> {
        self.lifecycle.bootstrap().missing()
    }

    /// The members that the next run has to wait for. Save them with the address book.
    pub fn members_to_remember(&self) -> Vec<RememberedMember> {
        self.lifecycle.bootstrap().to_remember(&self.members, &self.replica, &self.cx)
    }

    /// For how long a member has had its state.
    pub fn in_state_for(&self, key: NodeKey, now: Instant) -> Option<Duration> {
        self.members.peers().get(key).map(|peer| peer.in_state_for(now))
    }

    /// For how long a member had been failed or left when the agent first learned of it.
    pub fn earlier_absence(&self, key: NodeKey) -> Duration {
        self.members.earlier_absence(key, &self.cx)
    }

    /// What port checks have found wrong with the ports of a member.
    pub fn port_troubles(&self, key: NodeKey) -> Option<Arc<PortTroubles>> {
        self.members.port_checks().troubles(key).cloned()
    }

    /// Whether a deputy has seen a server's sign of life on the member's host since its agent's last answer.
    pub fn is_reached(&self, key: NodeKey) -> bool {
        self.members.port_checks().to_save(key).is_reached
    }

    /// Identifies the memory of an owner's table. Agents of a settled cluster share tables until they change.
    pub fn table_address(&self, owner: NodeKey) -> Option<usize> {
        self.replica.catalog().owner(owner).map(|o| std::ptr::from_ref(o).addr())
    }

    /// The peers whose last datagram had the agent's new name and keys, while it still accepts the former ones.
    pub fn heard_as_changed(&self) -> Vec<SocketAddr> {
        self.keys.transition().into_iter().flat_map(|transition| transition.heard_as_changed()).collect()
    }

    /// The latest deadline of a migration that this host has seen pass, in milliseconds since 1970. Save it, so that a
    /// clock that steps back cannot reopen that migration.
    pub const fn passed_deadline(&self) -> u64 {
        self.keys.passed_deadline()
    }

    /// The keys of the key file, if the agent still waits for a member that uses them.
    pub fn awaited_keys(&self) -> Vec<KeyId> {
        self.keys.awaited()
    }

    /// Why the cluster does not rotate to the [awaited keys](Self::awaited_keys) yet.
    pub fn rotation_obstacle(&self) -> Option<&RotationObstacle> {
        self.keys.rotation_obstacle()
    }

    /// What to save together with the keyring. `None` without encryption.
    pub fn key_history(&self) -> Option<&KeyHistory> {
        self.keyring().map(|_| self.keys.history())
    }

    /// The questions and answers of the last diagnostic, for each member.
    pub fn link_samples(&self) -> &[LinkSample] {
        self.link_tests.samples()
    }
}
