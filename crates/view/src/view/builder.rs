//! Builds the next view. Accepts entries one by one and in any order, and updates tables and indexes.
//!
//! The builder also stores the records that are not shown yet, and decides which indexes a change raises. The
//! cost of a call is proportional to the number of entries that it changes, times the logarithm of the table
//! size. [`ViewBuilder::publish`] reads only the changed nodes, and the changed services that have a single writer.

mod agents;
mod census;
mod checks;
mod health;
mod instances;
mod known;
pub(super) mod late_crashes;
mod losses;
mod nodes;
mod observations;
mod outages;
mod protection;
mod removals;
mod unhealthy;
mod values;
mod withdrawal_limit;
mod writers;

use super::events::{EventName, Observation, ObservationScope};
use super::log::{Change, ChangeKind};
use super::table::{Folded, Node, fold};
use super::touched::Touched;
use super::{AgentStatus, LinkedCluster, PreferenceSettings, USER_EVENTS_MAX, View, ViewReader, index_after};
use crate::model::remote_drains::{DrainId, DrainLedger, is_derived};
use crate::model::{
    CatalogState, CheckId, CheckRecord, Generation, InstanceId, LocalState, Member, NodeKey, NodeName,
    NodeRecord, PackedCheck, PackedService, PortTroubles, PreparedQuery, ServiceRecord, UserEvent, Version,
};
pub(super) use agents::AgentState;
use arc_swap::ArcSwap;
use known::OwnerState;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use values::OwnerValues;
use withdrawal_limit::WithdrawalLimit;
pub use withdrawal_limit::{LastResorts, WITHDRAW_MAX};

/// Builds views on behalf of the agent's loop. Readers see changes only after [`ViewBuilder::publish`].
#[derive(Debug)]
pub struct ViewBuilder {
    next: View,
    owners: BTreeMap<NodeKey, OwnerState>,
    values: BTreeMap<NodeKey, OwnerValues>,
    limit: WithdrawalLimit,
    hosts: census::HostCounts,
    /// The members that have failed.
    failed: BTreeSet<Folded>,
    /// `None` if losses are ignored.
    removals: Option<removals::InstanceRemovals>,
    /// The services whose outage has an origin from an earlier run. It stands until the catalog is complete, because half of a
    /// service can look like anything.
    restored_outages: BTreeSet<Folded>,
    shared: Arc<ArcSwap<View>>,
    wake: watch::Sender<u64>,
    catalog_state: watch::Sender<CatalogState>,
    /// The next view differs from the published one.
    dirty: bool,
    /// The next view has a visible change, so the next publish raises the index.
    visible: bool,
    /// A value or this host's service registrations changed, or a user event arrived. Waiting readers must
    /// wake up, although no index rises.
    wakes: bool,
    /// The names whose index rises with the next publish.
    touched: BTreeSet<Touched>,
    /// The wall clock in milliseconds since 1970, for the log of changes.
    unix_ms: u64,
    observed: ObservationScope,
    /// The owner of the builder takes them at each publication.
    observations: Vec<Observation>,
}

impl ViewBuilder {
    /// Creates an empty view of `datacenter` for the node `own`. `index_seed` (Unix microseconds at the
    /// start) is the first index. The log of changes starts after the same number.
    pub fn new(datacenter: String, own: NodeKey, index_seed: u64) -> (Self, ViewReader) {
        // Clients treat index 0 as "do not block", so it must never be returned.
        let next = View::new(datacenter, own, index_seed.max(1));
        let shared = Arc::new(ArcSwap::from_pointee(next.clone()));
        let (wake, waked) = watch::channel(0);
        let (catalog_state, state) = watch::channel(CatalogState::Complete);
        let created = tokio::time::Instant::now();
        let reader = ViewReader { shared: Arc::clone(&shared), wake: waked, state, created };
        let builder = Self {
            next,
            owners: BTreeMap::new(),
            values: BTreeMap::new(),
            limit: WithdrawalLimit::default(),
            hosts: census::HostCounts::default(),
            failed: BTreeSet::new(),
            restored_outages: BTreeSet::new(),
            removals: Some(removals::InstanceRemovals::default()),
            shared,
            wake,
            catalog_state,
            dirty: false,
            visible: false,
            wakes: false,
            touched: BTreeSet::new(),
            unix_ms: 0,
            observed: ObservationScope::Nothing,
            observations: Vec::new(),
        };
        (builder, reader)
    }

    /// Sets the time for the following changes, in milliseconds since 1970.
    pub fn set_clock(&mut self, unix_ms: u64) {
        // A part of the catalog says nothing about the health of a service.
        if self.next.catalog_state().is_ready() {
            self.next.downtime.advance(unix_ms.saturating_sub(self.unix_ms));
        }
        self.unix_ms = unix_ms;
    }

    /// Sets for which answers the preference rule holds. Call this before the first publication.
    pub fn set_preference(&mut self, settings: PreferenceSettings) {
        self.next.preference = settings;
        self.dirty = true;
    }

    /// Sets the addresses of this host, so that callers from any of them get its zone.
    pub fn set_host_addresses(&mut self, addresses: BTreeSet<IpAddr>) {
        self.next.host_addresses = Arc::new(addresses);
        self.dirty = true;
    }

    /// Adds or updates a member.
    pub fn set_member(&mut self, member: Member) {
        self.set_checked_member(member, Duration::ZERO, None);
    }

    /// Like [`Self::set_member`], for a member whose status began that much `earlier`, and whose ports have `troubles`.
    pub fn set_checked_member(
        &mut self,
        member: Member,
        earlier: Duration,
        troubles: Option<Arc<PortTroubles>>,
    ) {
        let key = member.key;
        let owner = self.owners.entry(key).or_default();
        owner.troubles = troubles;
        (owner.member, owner.earlier_ms) = (Some(member), earlier.as_secs().saturating_mul(1_000));
        self.refresh_node(key);
    }

    /// Removes a member. Its records are kept until they are deleted, but are no longer shown.
    pub fn remove_member(&mut self, key: NodeKey) {
        let Some(owner) = self.owners.get_mut(&key) else { return };
        owner.member = None;
        self.refresh_node(key);
        self.forget_if_empty(key);
    }

    /// Sets a node's own record, or deletes it with `None`. The caller has already compared versions. A
    /// record is ignored if its name does not match the key `owner`.
    pub fn set_node(&mut self, owner: NodeKey, record: Option<(Generation, Version, NodeRecord)>) {
        let record = record.filter(|(_, _, record)| record.name.key() == owner);
        let entry = self.owners.entry(owner).or_default();
        match record {
            Some((generation, _, record)) => {
                entry.name.get_or_insert_with(|| fold(record.name.as_str()));
                let record = match &entry.node {
                    Some((_, known)) if **known == record => Arc::clone(known),
                    Some(_) | None => Arc::new(record),
                };
                entry.node = Some((generation, record));
            }
            None => entry.node = None,
        }
        self.refresh_node(owner);
        self.forget_if_empty(owner);
    }

    /// Sets a service instance, or deletes it with `None`.
    pub fn set_service(
        &mut self,
        owner: NodeKey,
        id: &InstanceId,
        record: Option<(Generation, Version, ServiceRecord)>,
    ) {
        match record {
            Some((_, _, record)) => self.put_service(owner, PackedService::new(&record)),
            None => self.remove_service(owner, id),
        }
    }

    /// Sets a service instance. The packed record is shared with the caller.
    pub fn put_service(&mut self, owner: NodeKey, record: PackedService) {
        match self.shown_name(owner) {
            Some(name) => self.refresh_instance(owner, &name, record),
            None => {
                let id = InstanceId::new(record.id()).expect("it was packed from a record");
                self.owners.entry(owner).or_default().services.insert(id, record);
            }
        }
    }

    /// Deletes a service instance.
    pub fn remove_service(&mut self, owner: NodeKey, id: &InstanceId) {
        if let Some(name) = self.shown_name(owner) {
            let shown = self.next.nodes.get(&*name).and_then(|node| node.instances.get(id.as_str())).cloned();
            if let Some(shown) = shown {
                self.remove_instance(owner, &name, &shown, EventName::InstanceDeregistered);
            }
        }
        if let Some(known) = self.owners.get_mut(&owner) {
            known.services.remove(id);
        }
        self.forget_if_empty(owner);
    }

    /// Sets a check, or deletes it with `None`. If its instance is unknown, the check appears together with
    /// the instance.
    pub fn set_check(
        &mut self,
        owner: NodeKey,
        id: &CheckId,
        record: Option<(Generation, Version, CheckRecord)>,
    ) {
        match record {
            Some((_, _, record)) => self.put_check(owner, PackedCheck::new(&record)),
            None => self.delete_check(owner, id),
        }
    }

    /// Sets a check. The packed record is shared with the caller. If its instance is unknown, the check
    /// appears together with the instance.
    pub fn put_check(&mut self, owner: NodeKey, record: PackedCheck) {
        if let Some(known) = self.check_with_id(owner, record.id())
            && known.service_id() != record.service_id()
        {
            self.delete_scoped_check(owner, known.id(), known.service_id());
        }
        self.put_scoped_check(owner, record);
    }

    /// Deletes a check.
    pub(crate) fn delete_check(&mut self, owner: NodeKey, id: &CheckId) {
        if let Some(known) = self.check_with_id(owner, id.as_str()) {
            self.delete_scoped_check(owner, known.id(), known.service_id());
        }
    }

    fn check_with_id(&self, owner: NodeKey, id: &str) -> Option<PackedCheck> {
        self.owners.get(&owner)?.checks.with_id(id).cloned()
    }

    /// Like [`Self::put_check`], but the id is unique only within its instance, so it never moves a check.
    pub(crate) fn put_scoped_check(&mut self, owner: NodeKey, record: PackedCheck) {
        self.owners.entry(owner).or_default().checks.insert(record.clone());
        let name = self.shown_name(owner);
        let shown = name.is_some_and(|name| self.show_check(&name, record.clone()));
        if !shown && let Some(owner) = self.owners.get_mut(&owner) {
            owner.checks.set_waiting(&record);
        }
    }

    /// Deletes a check of one instance, or of the node if `service` is `None`.
    pub(crate) fn delete_scoped_check(&mut self, owner: NodeKey, id: &str, service: Option<&str>) {
        let known = self.owners.get_mut(&owner).and_then(|known| known.checks.remove(id, service));
        if let Some(known) = known
            && let Some(name) = self.shown_name(owner)
        {
            self.remove_check(&name, &known);
        }
        self.forget_if_empty(owner);
    }

    /// Sets the registrations of this host, with check output and TTL deadlines.
    pub fn set_local(&mut self, local: LocalState) {
        let same_services =
            self.next.local.services.ptr_eq(&local.services) || self.next.local.services == local.services;
        self.wakes |= !same_services;
        self.next.local = local;
        self.dirty = true;
    }

    /// The checks that remote drains have given an owner.
    pub(crate) fn derived_checks(&self, owner: NodeKey) -> Vec<CheckId> {
        let checks = self.owners.get(&owner).into_iter().flat_map(|known| known.checks.all());
        checks.filter(|check| is_derived(check)).filter_map(|check| CheckId::new(check.id()).ok()).collect()
    }

    /// Sets the list of remote drains. Their checks come like any others.
    pub(crate) fn set_drains(&mut self, drains: DrainLedger, unshared: Arc<[DrainId]>) {
        self.wakes |= self.next.drains != drains || self.next.unshared_drains != unshared;
        (self.next.drains, self.next.unshared_drains) = (drains, unshared);
    }

    /// Adds a user event that is addressed to this node.
    pub fn push_user_event(&mut self, event: Arc<UserEvent>) {
        let events = Arc::make_mut(&mut self.next.user_events);
        if events.len() >= USER_EVENTS_MAX {
            events.pop_front();
        }
        events.push_back(event);
        self.wakes = true;
    }

    /// Sets the status of the agent itself. This wakes no waiting reader.
    pub fn set_status(&mut self, status: AgentStatus) {
        if status.catching_up == self.next.progress.state.is_ready() {
            let state = if status.catching_up { CatalogState::Searching } else { CatalogState::Complete };
            self.set_catalog_state(state, Vec::new());
        }
        self.next.status = Arc::new(status);
        self.dirty = true;
    }

    /// Sets whether the agent has its cluster's catalog, and the members that it waits for. [`AgentStatus::catching_up`] follows.
    pub fn set_catalog_state(&mut self, state: CatalogState, missing: Vec<SocketAddr>) {
        if self.next.progress.state.is_ready() != state.is_ready() {
            self.next.progress.since_index = self.next.index;
            Arc::make_mut(&mut self.next.status).catching_up = !state.is_ready();
        }
        (self.next.progress.state, self.next.progress.missing) = (state, missing.into());
        self.dirty = true;
    }

    /// Sets the keys that the agent has failed to save.
    pub fn set_unsaved_keys(&mut self, keys: &[crate::model::KeyId]) {
        self.next.unsaved_keys = keys.into();
        self.dirty = true;
    }

    /// Sets the age of the saved catalog, or `None` once the agent has its cluster's.
    pub const fn set_saved_age(&mut self, age_ms: Option<u64>) {
        self.next.progress.saved_age_ms = age_ms;
    }

    /// Sets the prepared query that `owner` has defined under this lower-case name, or removes it with `None`.
    pub fn set_query(&mut self, owner: NodeKey, name: &str, query: Option<PreparedQuery>) {
        let known = self.next.queries.get(name).into_iter().flat_map(|defined| defined.iter());
        let mut defined: Vec<(NodeKey, Arc<PreparedQuery>)> =
            known.filter(|(by, _)| *by != owner).cloned().collect();
        defined.extend(query.map(|query| (owner, Arc::new(query))));
        defined.sort_unstable_by_key(|(by, _)| *by);
        if defined.first().map(|(_, query)| query) != self.next.query(name) {
            self.next.queries_index = self.stamp();
        }
        if defined.is_empty() {
            self.next.queries.remove(name);
        } else {
            self.next.queries.insert(Folded::from(name), Arc::from(defined));
        }
        self.dirty = true;
    }

    /// Sets the clusters that this one has links with.
    pub fn set_clusters(&mut self, clusters: Vec<LinkedCluster>) {
        self.next.clusters = Arc::from(clusters);
        self.wakes = true;
    }

    /// Sets the silent clusters that failover still tries.
    pub fn set_briefly_silent(&mut self, clusters: &[String]) {
        self.next.briefly_silent = Arc::from(clusters);
        self.wakes = true;
    }

    /// Publishes all changes since the last call at once. Does nothing if there are none.
    pub fn publish(&mut self) {
        if !(self.dirty || self.visible || self.wakes) {
            return;
        }
        let published = self.shared.load_full();
        self.update_vetoes(&published);
        let recounted = self.update_verdicts(&published);
        self.update_losses(&recounted, &published);
        self.update_health(recounted, &published);
        self.update_downtime(&published);
        self.update_census();
        if self.visible {
            self.next.index = index_after(self.next.index);
            self.next.touched.push(self.next.index, std::mem::take(&mut self.touched));
        }
        // An edit without a visible change raises no index.
        self.touched.clear();
        self.shared.store(Arc::new(self.next.clone()));
        if self.visible || self.wakes {
            self.wake.send_modify(|count| *count = count.wrapping_add(1));
        }
        let state = self.next.progress.state;
        self.catalog_state.send_if_modified(|known| std::mem::replace(known, state) != state);
        self.dirty = false;
        self.visible = false;
        self.wakes = false;
    }

    /// Closes the channel on which readers wait, and leaves its value as it is.
    pub(crate) fn abandon_catch_up(&mut self) {
        self.catalog_state = watch::Sender::new(CatalogState::Complete);
    }

    /// Returns the index of the next publish, and marks the next view as visibly changed.
    fn stamp(&mut self) -> u64 {
        self.visible = true;
        index_after(self.next.index)
    }

    fn forget_if_empty(&mut self, key: NodeKey) {
        if self.owners.get(&key).is_some_and(OwnerState::is_empty) {
            self.owners.remove(&key);
        }
    }

    /// The lower-case name of an owner's node, if the catalog shows the node.
    fn shown_name(&self, key: NodeKey) -> Option<Folded> {
        let name = self.owners.get(&key)?.name.clone()?;
        self.next.nodes.contains_key(&*name).then_some(name)
    }

    fn log(&mut self, node: &NodeName, service: Option<Folded>, event: EventName, kind: ChangeKind) {
        let index = self.stamp();
        let service_sequence = service.as_ref().map_or(0, |name| {
            self.touched.insert(Touched::Service(name.clone()));
            let service =
                self.next.services.get_mut(name).expect("the service of a logged change is in the view");
            let service = Arc::make_mut(service);
            service.sequence += 1;
            service.sequence
        });
        let node = node.clone();
        let at_unix_ms = self.unix_ms;
        let change = Change { sequence: 0, index, node, service, service_sequence, at_unix_ms, kind };
        let change = self.next.log.push(change, event);
        self.observe(event, change);
    }

    fn edit_node(&mut self, name: &Folded, edit: impl FnOnce(&mut Node)) {
        self.touched.insert(Touched::Node(name.clone()));
        let node = self.next.nodes.get_mut(name).expect("only shown nodes are edited");
        edit(Arc::make_mut(node));
    }
}
