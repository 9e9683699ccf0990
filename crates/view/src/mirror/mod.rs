//! Copies the protocol's state into the view that readers see.
//!
//! [`core::Agent`](crate::core::Agent) reports each change as an event. A [`Mirror`] reads the changed member or
//! entry from the agent and passes it to the [`ViewBuilder`]. Changes become visible together, with
//! [`Mirror::publish`]. The agent's loop and the simulator both use it, so simulated programs get the answers
//! that real ones would get.

mod protection;
mod remote_drains;

use crate::core::{Agent, ServiceState};
use crate::model::remote_drains::{DrainLedger, is_derived};
use crate::model::{
    CheckId, CheckStatus, EntryKey, InstanceId, Instant, LocalCheck, LocalChecks, NodeKey, PackedCheck,
    UserEvent, entry_kind, shorten_output, without_passwords,
};
use crate::view::{
    AgentStatus, LastResorts, LinkedCluster, Observation, ObservationScope, ReplacedRecord, Value,
    ViewBuilder,
};
use crate::wire::{crash_list, dismissals, large, query, record, value};
use imbl::ordmap::DiffItem;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Bytes of a check's output in an observation. Other members get as many.
const OUTPUT_BYTES_OBSERVED: usize = 512;

/// Keeps a view equal to the state of one agent.
#[derive(Debug)]
pub struct Mirror {
    builder: ViewBuilder,
    /// The checks of this host as they were last copied.
    checks: LocalChecks,
    /// The remote drains as they were last copied.
    drains: DrainLedger,
    /// The checks that they give this host.
    own_drains: BTreeMap<CheckId, LocalCheck>,
    /// Signatures that were verified since the last publication.
    verifications: usize,
    pending: BTreeSet<(NodeKey, EntryKey)>,
    dirty: bool,
}

impl Mirror {
    /// Publishes through `builder`. Call [`Mirror::everything`] before the first publication.
    pub fn new(builder: ViewBuilder) -> Self {
        Self {
            builder,
            checks: LocalChecks::default(),
            drains: DrainLedger::default(),
            own_drains: BTreeMap::new(),
            verifications: 0,
            pending: BTreeSet::new(),
            dirty: true,
        }
    }

    /// Sets the time at which the following changes became known, in milliseconds since 1970.
    pub fn set_clock(&mut self, unix_ms: u64) {
        self.builder.set_clock(unix_ms);
    }

    /// Withdraws instances whose time as a last resort is over. Failures that follow begin at `now`.
    pub fn expire_held(&mut self, now: Instant) {
        self.builder.expire_held(u64::try_from(now.since_start().as_millis()).unwrap_or(u64::MAX));
        self.dirty = true;
    }

    /// Copies the complete state.
    pub fn everything(&mut self, agent: &Agent) {
        for member in agent.members() {
            let troubles = agent.port_troubles(member.key);
            self.builder.set_checked_member(member, Duration::ZERO, troubles);
        }
        let mut restored = BTreeSet::new();
        for key in agent.restored_members() {
            self.member(agent, key);
            restored.insert(key);
        }
        if !restored.is_empty() {
            self.builder.set_stale_hosts(restored);
        }
        self.follow_protection(agent);
        self.follow_drains(agent);
        for owner in agent.owners() {
            for key in agent.entry_keys(owner) {
                // The first view must be complete.
                self.verifications = 0;
                self.entry(agent, owner, &key);
            }
        }
        self.local(agent);
    }

    /// Copies a new or changed member.
    pub fn member(&mut self, agent: &Agent, key: NodeKey) {
        if let Some(member) = agent.shown_member(key) {
            self.builder.set_checked_member(member, agent.earlier_absence(key), agent.port_troubles(key));
            self.dirty = true;
        }
    }

    /// Removes a member.
    pub fn member_removed(&mut self, key: NodeKey) {
        self.builder.remove_member(key);
        self.dirty = true;
    }

    /// Copies a changed or deleted catalog entry.
    pub fn entry(&mut self, agent: &Agent, owner: NodeKey, key: &EntryKey) {
        let found = agent.packed_entry(owner, key);
        match key {
            EntryKey::Node => {
                let record = found.and_then(|(g, v, e)| record::unpack_node(e).map(|node| (g, v, node)));
                self.put_node(agent, owner, record);
            }
            EntryKey::Service(id) => return self.service(agent, owner, id),
            EntryKey::Check(id) => self.check(agent, owner, id),
            EntryKey::Other(entry_kind::REMOTE_DRAIN, _) => self.follow_drains(agent),
            EntryKey::Other(entry_kind::CRASH_LIST, _) => {
                let list = found.and_then(|(_, _, entry)| entry.raw_body()).unwrap_or_default();
                self.builder.note_late_crashes(owner, &crash_list::causes(list));
            }
            EntryKey::Other(..) => {
                if let Some(id) = large::service_of(key) {
                    return self.service(agent, owner, &id);
                }
                if let Some(name) = query::name_of(key) {
                    let body = found.and_then(|(_, _, entry)| entry.raw_body());
                    let query = body.and_then(|body| query::decode(name, body).ok());
                    self.put_query(agent, owner, name, query);
                    self.dirty = true;
                }
                let Some(key) = value::key_of(key) else { return };
                if key.as_str() == dismissals::DISMISSALS_KEY {
                    let list = found.and_then(|(_, _, entry)| entry.raw_body()).unwrap_or_default();
                    self.builder.dismiss(&|service| dismissals::time_of(list, service));
                }
                let value = found.and_then(|(g, v, entry)| Value::new(g, v, entry));
                self.builder.set_value(owner, &key, value);
            }
        }
        self.dirty = true;
    }

    fn check(&mut self, agent: &Agent, owner: NodeKey, id: &CheckId) {
        let found = agent.packed_entry(owner, &EntryKey::Check(id.clone()));
        // A host that is down cannot delete the check of a remote drain that has ended.
        let check =
            found.and_then(|(_, _, entry)| record::unpack_check(entry)).filter(|check| !is_derived(check));
        let is_own = owner == agent.identity().name.key();
        // The output of a check of this host is newer than the one that other nodes have.
        let current = if is_own { agent.current_check(id) } else { None };
        let check = check.map(|check| current.map_or(check, |current| PackedCheck::new(&current)));
        match check.or(self.drain_check(agent, owner, id)) {
            Some(check) => self.builder.put_check(owner, check),
            None => self.builder.delete_check(owner, id),
        }
    }

    fn service(&mut self, agent: &Agent, owner: NodeKey, id: &InstanceId) {
        // A stream of changes must never show a drained instance as usable.
        let drain = Self::possible_drain(agent, owner, id);
        if let Some(check) = &drain
            && self.drain_check(agent, owner, check).is_some()
        {
            self.check(agent, owner, check);
        }
        self.instance(agent, owner, id);
        if let Some(check) = &drain {
            self.check(agent, owner, check);
        }
    }

    fn instance(&mut self, agent: &Agent, owner: NodeKey, id: &InstanceId) {
        match agent.service(owner, id) {
            ServiceState::Whole(service) => self.receive_instance(agent, owner, id, service),
            ServiceState::Absent => {
                let place = (owner, EntryKey::Service(id.clone()));
                self.pending.remove(&place);
                self.forget_verdict(&place);
                let crashes =
                    agent.packed_entry(owner, &crash_list::key()).and_then(|(_, _, entry)| entry.raw_body());
                let crash = crashes.and_then(|list| crash_list::cause_of(list, id.as_str()));
                match (crash, agent.generation_without(owner, &EntryKey::Service(id.clone()))) {
                    (Some(cause), _) => self.builder.remove_crashed(owner, id, cause),
                    (None, Some(generation)) => self.builder.lose_service(owner, id, generation),
                    (None, None) => self.builder.remove_service(owner, id),
                }
            }
            // Keep the previous version until all parts of the new one have arrived.
            ServiceState::Incomplete => return,
        }
        self.dirty = true;
    }

    /// Copies this host's registrations.
    pub fn local(&mut self, agent: &Agent) {
        let own = agent.identity().name.key();
        let before = std::mem::replace(&mut self.checks, agent.local().checks.clone());
        for item in before.diff(&agent.local().checks) {
            let DiffItem::Update { old: (_, old), new: (id, new) } = item else { continue };
            // Other changes of checks are changes of their entries.
            if old.output != new.output {
                self.entry(agent, own, &EntryKey::Check(id.clone()));
            }
            // After a restart a critical check awaits a result too, but its reason is known.
            let is_first_result = old.awaits_result() && !new.awaits_result() && old.output.is_empty();
            if (old.status != new.status || is_first_result) && self.builder.observes_own_checks() {
                self.observe_result(agent, id, old.status, new);
            }
            if old.definition != new.definition
                && let Some(record) = agent.current_check(id)
            {
                let replaced =
                    ReplacedRecord::Definition { old: old.definition.clone(), new: new.definition.clone() };
                self.builder.observe_redefinition(None, &PackedCheck::new(&record), replaced);
            }
        }
        self.set_local(agent);
        self.dirty = true;
    }

    /// Observes the change of a check if its TTL ended while the agent was down.
    pub fn observe_expiry(&mut self, agent: &Agent, id: &CheckId, previous: CheckStatus) {
        let Some(check) = agent.local().checks.get(id) else { return };
        if check.deadline.is_none() && check.status == CheckStatus::Critical && previous != check.status {
            self.observe_result(agent, id, previous, check);
            self.dirty = true;
        }
    }

    /// The catalog hides the results of a flapping check, so this host's own are taken from its registrations.
    fn observe_result(&mut self, agent: &Agent, id: &CheckId, previous: CheckStatus, new: &LocalCheck) {
        let Some(mut record) = agent.current_check(id) else { return };
        let reported = std::mem::replace(&mut record.status, new.status);
        record.output = shorten_output(&without_passwords(&new.output), OUTPUT_BYTES_OBSERVED);
        self.builder.observe_result(PackedCheck::new(&record), previous, reported);
    }

    /// See [`ViewBuilder::set_observed`].
    pub const fn set_observed(&mut self, scope: ObservationScope) {
        self.builder.set_observed(scope);
    }

    /// See [`ViewBuilder::take_observations`].
    pub fn take_observations(&mut self) -> Vec<Observation> {
        self.builder.take_observations()
    }

    /// Publishes a user event that is meant for this node.
    pub fn user_event(&mut self, event: &Arc<UserEvent>) {
        self.builder.push_user_event(Arc::clone(event));
        self.dirty = true;
    }

    /// Sets the status of the agent itself.
    pub fn status(&mut self, status: AgentStatus) {
        self.builder.set_status(status);
        self.dirty = true;
    }

    /// See [`ViewBuilder::set_catalog_state`].
    pub fn catalog_state(&mut self, state: crate::model::CatalogState, missing: Vec<std::net::SocketAddr>) {
        self.builder.set_catalog_state(state, missing);
        self.dirty = true;
    }

    /// Notes which tables of the saved catalog are current by now. Call this after all of the agent's events have been copied.
    pub fn confirm_saved_tables(&mut self, agent: &Agent) {
        self.dirty |= self.builder.confirm_hosts(&|key| agent.has_current_table(key));
    }

    /// See [`ViewBuilder::set_saved_age`].
    pub const fn saved_age(&mut self, age_ms: Option<u64>) {
        self.builder.set_saved_age(age_ms);
    }

    /// See [`ViewBuilder::last_resorts`].
    pub const fn last_resorts(&self) -> &LastResorts {
        self.builder.last_resorts()
    }

    /// See [`ViewBuilder::losses`].
    pub const fn losses(&self) -> &crate::view::LossLedger {
        self.builder.losses()
    }

    /// Sets the keys that the agent has failed to save.
    pub fn unsaved_keys(&mut self, keys: &[crate::model::KeyId]) {
        self.builder.set_unsaved_keys(keys);
        self.dirty = true;
    }

    /// Sets the addresses of this host.
    pub fn host_addresses(&mut self, addresses: BTreeSet<IpAddr>) {
        self.builder.set_host_addresses(addresses);
        self.dirty = true;
    }

    /// Sets the silent clusters that failover still tries.
    pub fn briefly_silent(&mut self, clusters: &[String]) {
        self.builder.set_briefly_silent(clusters);
        self.dirty = true;
    }

    /// Sets the clusters that this one has links with.
    pub fn clusters(&mut self, clusters: Vec<LinkedCluster>) {
        self.builder.set_clusters(clusters);
        self.dirty = true;
    }

    /// Whether there are changes that readers cannot see yet.
    pub const fn is_dirty(&self) -> bool {
        self.dirty
    }

    /// Makes all changes since the last call visible at once.
    pub fn publish(&mut self) {
        self.verifications = 0;
        if std::mem::take(&mut self.dirty) {
            self.builder.publish();
        }
    }

    /// Like [`Self::publish`], for an agent that has ended. Readers stop waiting for it to catch up.
    pub fn publish_last(&mut self) {
        self.publish();
        self.builder.abandon_catch_up();
    }
}
