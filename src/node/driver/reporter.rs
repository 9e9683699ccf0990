//! Shows the node's state to others: the view for readers, the node's own status, the log, the history, and the
//! saved catalog for its next run.
//!
//! Changes are copied into the next view as they happen, and become visible together with
//! [`StateReporter::publish`].

use super::catalog_saver::CatalogSaver;
use super::keys::KeyWatch;
use super::schedule::StatusSchedule;
use super::storage::StateKeeper;
use crate::core::Agent;
use crate::model::{
    CatalogState, CheckId, CheckStatus, EntryKey, Instant, Member, NodeKey, ProcessFacts, UserEvent,
};
use crate::node::ViewObserver;
use crate::node::clock::ClockReading;
use crate::node::net::udp::SocketStats;
use crate::node::persist::CacheFile;
use crate::node::reporting::check_log::CheckLog;
use crate::node::reporting::host_diagnostics::{self, ClockWatch, millis};
use crate::node::reporting::member_log::MemberLog;
use crate::node::reporting::publish::{LoopStats, NodeCounters, Publisher, WriteStats};
use crate::view::LossLedger;
use crate::view::{LinkedCluster, ObservationScope};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// A change reaches all hosts within this time. Waking another thread sooner would take CPU time from that.
const SPREAD_TIME: Duration = Duration::from_millis(25);

/// A timer that fires later than this has waited for the CPU. The alert `ShoalShortOfCpu` has the same bound.
const TIMER_LATE: Duration = Duration::from_millis(25);

/// The writing end of the view, and the measurements that go into the status.
pub(super) struct StateReporter {
    publisher: Publisher,
    member_log: MemberLog,
    check_log: CheckLog,
    observer: Option<Box<dyn ViewObserver>>,
    /// When the observer may begin to work on the published changes.
    settles_at: Option<Instant>,
    saver: Option<CatalogSaver>,
    losses_file: Option<CacheFile<LossLedger>>,
    key_watch: KeyWatch,
    clock_watch: ClockWatch,
    schedule: StatusSchedule,
    stats: LoopStats,
    /// One bit for each of the last timers, set if it was late. That covers most of a minute on an idle agent.
    late_timers: u128,
    /// Members other than this node, in any state, at the last count.
    others: usize,
    /// Whether there are any, or members of the saved catalog.
    shows_others: bool,
    needs_recount: bool,
    /// All members, with the addresses of the live ones. Reading all of them from the agent costs more than a datagram does.
    addresses: BTreeMap<NodeKey, Option<SocketAddr>>,
    /// The address of another node with this node's name, as last reported.
    name_holder: Option<SocketAddr>,
}

impl StateReporter {
    /// `own` is the key of this node.
    pub(super) fn new(publisher: Publisher, key_watch: KeyWatch, own: NodeKey, now: Instant) -> Self {
        Self {
            publisher,
            member_log: MemberLog::new(own),
            check_log: CheckLog::new(),
            observer: None,
            settles_at: None,
            saver: None,
            losses_file: None,
            key_watch,
            clock_watch: ClockWatch::default(),
            schedule: StatusSchedule::new(now),
            stats: LoopStats::default(),
            late_timers: 0,
            others: 0,
            shows_others: false,
            needs_recount: true,
            addresses: BTreeMap::new(),
            name_holder: None,
        }
    }

    pub(super) fn next_wake(&self) -> Option<Instant> {
        let save = self.saver.as_ref().and_then(CatalogSaver::next_wake);
        [self.schedule.next_wake(), self.check_log.next_wake(), save, self.settles_at]
            .into_iter()
            .flatten()
            .min()
    }

    // ---- the saved catalog

    pub(super) fn set_saver(&mut self, saver: CatalogSaver) {
        self.saver = Some(saver);
    }

    pub(super) fn set_losses_file(&mut self, file: CacheFile<LossLedger>) {
        self.losses_file = Some(file);
    }

    /// Call this after the last publication of a turn.
    pub(super) fn save_catalog(&mut self, agent: &Agent, now: Instant) {
        if let Some(saver) = &mut self.saver {
            saver.save(agent, self.publisher.mirror.last_resorts(), self.shows_others, now);
        }
    }

    pub(super) async fn close_catalog(&mut self, agent: &mut Agent, now: Instant) {
        if let Some(saver) = self.saver.take() {
            saver.close(agent, self.publisher.mirror.last_resorts(), self.shows_others, now).await;
        }
    }

    fn note_unsaved(&mut self, key: NodeKey, entry: Option<&EntryKey>, agent: &Agent) {
        if let Some(saver) = &mut self.saver {
            saver.note(key, entry, agent);
        }
    }

    // ---- the view

    pub(super) const fn mirror(&mut self) -> &mut crate::mirror::Mirror {
        &mut self.publisher.mirror
    }

    pub(super) fn is_verifying(&self) -> bool {
        self.publisher.mirror.has_pending()
    }

    /// Publishes the restored state.
    pub(super) fn publish_first(&mut self, agent: &Agent, storage: &StateKeeper, now: Instant) {
        self.publisher.mirror.everything(agent);
        self.addresses.extend(agent.members().map(|member| (member.key, live_address(&member))));
        self.publisher.keys = self.key_watch.status(agent, storage.data_dir(), storage.has_key_file());
        self.publisher.status(agent, now, NodeCounters::default());
        self.publish(now);
        self.publisher.mirror.set_observed(ObservationScope::OwnChecks);
    }

    /// Reports the given checks whose TTL ended while the node was down. Each comes with its status before.
    pub(super) fn report_expired(&mut self, agent: &Agent, checks: &[(CheckId, CheckStatus)]) {
        checks.iter().for_each(|(id, status)| self.publisher.mirror.observe_expiry(agent, id, *status));
    }

    /// Passes all changes after the first publication to `observer`.
    pub(super) fn set_observer(&mut self, observer: Box<dyn ViewObserver>) {
        self.publisher.mirror.set_observed(ObservationScope::Everything);
        self.observer = Some(observer);
    }

    /// Makes all changes since the last call visible.
    pub(super) fn publish(&mut self, now: Instant) {
        let mirror = &mut self.publisher.mirror;
        let is_new = mirror.is_dirty();
        mirror.publish();
        let observations = mirror.take_observations();
        if let Some(file) = &self.losses_file {
            file.follow(mirror.losses());
        }
        if mirror.losses().size() > 0 {
            // They expire with a status, which a node without peers would not publish.
            self.schedule.mark_stale();
        }
        self.check_log.log(observations.iter().filter(|it| it.reported.is_some()).map(|it| &it.change), now);
        if let Some(observer) = self.observer.as_mut().filter(|_| is_new) {
            let delay = if observations.is_empty() { Duration::ZERO } else { SPREAD_TIME };
            self.settles_at.get_or_insert(now + delay);
            observer.published(observations);
        }
    }

    /// Call this at the end of each turn.
    pub(super) fn settle(&mut self, now: Instant) {
        if self.settles_at.take_if(|at| *at <= now).is_some() {
            self.observer.iter_mut().for_each(|observer| observer.settled());
        }
    }

    /// Publishes the view that readers keep after the node has ended.
    pub(super) fn publish_last(
        &mut self,
        agent: &Agent,
        socket: SocketStats,
        writes: WriteStats,
        now: Instant,
    ) {
        self.check_log.finish();
        self.observer.iter_mut().for_each(|observer| observer.ended());
        let counters = NodeCounters { socket, turns: self.stats, writes };
        self.publisher.status(agent, now, counters);
        self.publisher.mirror.publish_last();
    }

    /// Sets the time at which the following changes became known.
    pub(super) fn set_clock(&mut self, unix_ms: u64) {
        self.publisher.mirror.set_clock(unix_ms);
    }

    pub(super) fn member_changed(&mut self, key: NodeKey, agent: &Agent) {
        if let Some(member) = agent.member(key) {
            self.member_log.changed(agent, &member);
            self.addresses.insert(key, live_address(&member));
        }
        self.publisher.mirror.member(agent, key);
        self.note_unsaved(key, None, agent);
        self.needs_recount = true;
    }

    pub(super) fn member_removed(&mut self, key: NodeKey, agent: &Agent) {
        self.member_log.removed(agent, key);
        self.addresses.remove(&key);
        self.publisher.mirror.member_removed(key);
        self.note_unsaved(key, None, agent);
        self.needs_recount = true;
    }

    pub(super) fn entry_changed(&mut self, owner: NodeKey, key: &EntryKey, agent: &Agent) {
        if *key == EntryKey::Node {
            self.member_log.named(agent, owner);
        }
        self.publisher.mirror.entry(agent, owner, key);
        self.note_unsaved(owner, Some(key), agent);
    }

    /// Copies this host's registrations, including what other nodes never get, such as the output of checks.
    pub(super) fn local_changed(&mut self, agent: &Agent) {
        self.publisher.mirror.local(agent);
    }

    pub(super) fn clusters_changed(&mut self, clusters: Vec<LinkedCluster>, briefly_silent: &[String]) {
        self.publisher.mirror.briefly_silent(briefly_silent);
        self.publisher.mirror.clusters(clusters);
    }

    /// Shows a user event that is meant for this node.
    pub(super) fn user_event(&mut self, event: &Arc<UserEvent>) {
        tracing::info!(name = event.content.name, id = %event.id, from = %event.from, "received a user event");
        self.publisher.mirror.user_event(event);
    }

    // ---- members

    /// Makes the next [`Self::recount_members`] count, even if no member has changed.
    pub(super) const fn request_recount(&mut self) {
        self.needs_recount = true;
    }

    /// Counts the members if any has changed, and then returns the addresses of the live ones. Members change in
    /// bursts, so once a turn is enough.
    pub(super) fn recount_members(&mut self, agent: &Agent) -> Option<Vec<SocketAddr>> {
        if !std::mem::take(&mut self.needs_recount) {
            return None;
        }
        self.others = self.addresses.len().saturating_sub(1);
        self.shows_others = self.others > 0 || agent.restored_members().next().is_some();
        self.schedule.set_has_peers(self.shows_others);
        Some(self.addresses.values().flatten().copied().collect())
    }

    pub(super) const fn other_members(&self) -> usize {
        self.others
    }

    /// Returns whether another live node has started or stopped using this node's name since the last call.
    pub(super) fn update_name_holder(&mut self, agent: &Agent, now: Instant) -> bool {
        let holder = agent.name_holder();
        let has_changed = std::mem::replace(&mut self.name_holder, holder) != holder;
        if has_changed {
            self.schedule.expedite(now);
        }
        has_changed
    }

    // ---- the status

    /// Updates the status in this turn instead of at its regular time.
    pub(super) const fn expedite_status(&mut self, now: Instant) {
        self.schedule.expedite(now);
    }

    /// Shows whether the agent has its cluster's catalog. Returns whether that has changed.
    pub(super) fn set_catalog_state(&mut self, state: CatalogState, agent: &Agent, now: Instant) -> bool {
        // Readers would take the instances that wait for their verification as absent.
        if state.is_ready() && self.is_verifying() {
            return false;
        }
        let has_changed = self.publisher.set_catalog_state(state, agent, now);
        self.publisher.mirror.confirm_saved_tables(agent);
        has_changed
    }

    pub(super) fn set_unsaved_keys(&mut self, ids: &[crate::model::KeyId]) {
        self.publisher.set_unsaved_keys(ids);
        self.schedule.mark_stale();
    }

    /// Updates the status if it is due, and returns whether it was. Call this before [`Self::publish`].
    pub(super) fn update_status(
        &mut self,
        agent: &Agent,
        socket: SocketStats,
        storage: &StateKeeper,
        now: Instant,
    ) -> bool {
        if self.schedule.next_wake().is_none_or(|at| at > now) {
            if self.publisher.mirror.is_dirty() {
                self.schedule.mark_stale();
            }
            return false;
        }
        let counters = NodeCounters { socket, turns: self.stats, writes: storage.write_stats() };
        self.publisher.keys = self.key_watch.status(agent, storage.data_dir(), storage.has_key_file());
        self.publisher.status(agent, now, counters);
        self.schedule.published(now);
        true
    }

    // ---- measurements

    /// Returns the number of turns so far.
    pub(super) const fn count_turn(&mut self) -> u64 {
        self.stats.turns += 1;
        self.stats.turns
    }

    pub(super) fn count_timer(&mut self, late: Duration) {
        self.stats.late.add(late);
        self.late_timers = self.late_timers << 1 | u128::from(late > TIMER_LATE);
    }

    pub(super) const fn late_timers_percent(&self) -> u32 {
        self.late_timers.count_ones() * 100 / u128::BITS
    }

    pub(super) fn count_stall(&mut self, length: Duration) {
        self.stats.stalls += 1;
        self.stats.stall_longest_ms = self.stats.stall_longest_ms.max(millis(length));
        self.observer.iter_mut().for_each(|observer| observer.stalled(length));
    }

    /// The registrations could not be saved.
    pub(super) fn write_failed(&mut self) {
        self.observer.iter_mut().for_each(|observer| observer.write_failed());
        self.saver.iter_mut().for_each(CatalogSaver::expedite);
    }

    /// Notices when the wall clock has been set.
    pub(super) fn observe_clock(&mut self, moment: ClockReading) {
        self.clock_watch.observe(moment);
    }

    pub(super) fn process_facts(&self, agent: &Agent, moment: ClockReading) -> ProcessFacts {
        ProcessFacts {
            stalls: self.stats.stalls,
            stall_longest_ms: self.stats.stall_longest_ms,
            local_health: u64::from(agent.stats().local_health),
            ..host_diagnostics::process(self.clock_watch, moment)
        }
    }
}

fn live_address(member: &Member) -> Option<SocketAddr> {
    member.status.is_live().then_some(member.addr)
}
