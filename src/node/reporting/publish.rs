//! Updates the view that readers see from the protocol's state.
//!
//! Changes are copied entry by entry and become visible once per turn of the driver loop, so a burst of
//! changes creates a single new view.

use crate::core::{Agent, Ages, Effective, Stats};
use crate::mirror::Mirror;
use crate::model::{CatalogState, Instant};
use crate::node::host::HostNetwork;
use crate::node::keys;
use crate::node::net::udp::SocketStats;
use crate::node::reporting::host_diagnostics::millis;
use crate::view::{AgentStatus, Counted, Durations, KeyStatus, ViewBuilder};
use std::collections::BTreeMap;
use std::time::Duration;

/// Time between two readings of this host's addresses. A host can have thousands.
const ADDRESSES_EVERY: Duration = Duration::from_secs(10);

/// Counters of the driver loop.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::node) struct LoopStats {
    pub(in crate::node) turns: u64,
    pub(in crate::node) stalls: u64,
    pub(in crate::node) stall_longest_ms: u64,
    /// How late timers were handled.
    pub(in crate::node) late: Ages,
}

/// Counts writes of the state file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::node) struct WriteStats {
    pub(in crate::node) finished: u64,
    pub(in crate::node) failed: u64,
}

/// The counters in the status that the protocol does not keep.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::node) struct NodeCounters {
    pub(in crate::node) socket: SocketStats,
    pub(in crate::node) turns: LoopStats,
    pub(in crate::node) writes: WriteStats,
}

/// Keeps the view up to date: the protocol's state through the mirror, and the agent's own status.
pub(in crate::node) struct Publisher {
    pub(in crate::node) mirror: Mirror,
    /// Goes into the next status.
    pub(in crate::node) keys: KeyStatus,
    catalog_state: CatalogState,
    key_trouble: Option<String>,
    addresses_due: Instant,
}

impl Publisher {
    pub(in crate::node) fn new(mut builder: ViewBuilder, withdraw_max: u8) -> Self {
        builder.set_withdraw_max(withdraw_max);
        Self {
            mirror: Mirror::new(builder),
            catalog_state: CatalogState::default(),
            key_trouble: None,
            keys: KeyStatus::default(),
            addresses_due: Instant::START,
        }
    }

    /// Returns whether the state has changed.
    pub(in crate::node) fn set_catalog_state(
        &mut self,
        state: CatalogState,
        agent: &Agent,
        now: Instant,
    ) -> bool {
        let before = std::mem::replace(&mut self.catalog_state, state);
        if before == state {
            return false;
        }
        self.progress(agent, now);
        tracing::debug!(state = state.as_str(), "the state of the catalog has changed");
        true
    }

    fn progress(&mut self, agent: &Agent, now: Instant) {
        self.mirror.catalog_state(self.catalog_state, agent.missing_members().collect());
        self.mirror.saved_age(agent.saved_age(now).map(millis));
    }

    /// Updates the agent's own status.
    pub(in crate::node) fn status(&mut self, agent: &Agent, now: Instant, counters: NodeCounters) {
        self.progress(agent, now);
        let stats = agent.stats();
        // The node's own coordinate changes with every probe. Copying it once per second is enough.
        self.mirror.member(agent, agent.identity().name.key());
        self.mirror.expire_held(now);
        self.host_addresses(agent, now);
        let ago =
            |at: Option<Instant>| at.map(|at| u64::try_from(now.since(at).as_millis()).unwrap_or(u64::MAX));
        self.mirror.status(AgentStatus {
            root_digest: agent.root_digest(),
            since_difference_ms: ago(stats.last_difference),
            since_heard_ms: ago(stats.last_heard),
            gossip_addr: agent.identity().addr.to_string(),
            catching_up: !self.catalog_state.is_ready(),
            name_held_by: agent.name_holder().map(|addr| addr.to_string()),
            leaving: agent.is_leaving(),
            key_advice: self.key_trouble.clone().or_else(|| key_advice(agent, now)),
            keys: self.keys.clone(),
            effective: effective(agent.effective()),
            propagation: durations(&stats.propagation),
            loop_late: durations(&counters.turns.late),
            counted: counted(agent, &stats, counters),
        });
    }

    /// Updates the addresses that tell local callers from remote ones. Only a host with a location treats them differently.
    fn host_addresses(&mut self, agent: &Agent, now: Instant) {
        let has_location = ["zone", "region"].iter().any(|key| agent.identity().tags.contains_key(*key));
        if has_location && now >= self.addresses_due {
            self.addresses_due = now + ADDRESSES_EVERY;
            self.mirror.host_addresses(HostNetwork::read().addresses().collect());
        }
    }

    /// Sets the keys that could not be saved.
    pub(in crate::node) fn set_unsaved_keys(&mut self, ids: &[crate::model::KeyId]) {
        self.key_trouble = (!ids.is_empty()).then(|| keys::unsaved(ids));
        self.mirror.unsaved_keys(ids);
    }
}

/// How long the advice about an unknown key stays after the last datagram with that key.
const KEY_ADVICE_FOR: Duration = Duration::from_secs(120);

pub(in crate::node) fn key_advice(agent: &Agent, now: Instant) -> Option<String> {
    let missing = agent.missing_key().filter(|m| now.since(m.at) < KEY_ADVICE_FOR)?;
    Some(keys::advice(&missing, agent.keyring()?.primary().id()))
}

fn effective(e: Effective) -> BTreeMap<&'static str, u64> {
    let ms = |time: std::time::Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    BTreeMap::from([
        ("probe_interval_ms", ms(e.probe_interval)),
        ("probe_timeout_ms", ms(e.probe_timeout)),
        ("suspicion_longest_ms", ms(e.suspicion_longest)),
        ("suspicion_shortest_ms", ms(e.suspicion_shortest)),
        ("deaf_after_ms", ms(e.deaf_after)),
        ("isolation_ms", ms(e.isolation)),
        ("rumour_sends", u64::from(e.rumour_sends)),
    ])
}

fn durations(ages: &Ages) -> Durations {
    Durations { buckets: ages.cumulative().collect(), count: ages.count, sum_us: ages.sum_us }
}

fn counted(agent: &Agent, stats: &Stats, counters: NodeCounters) -> Vec<Counted> {
    let NodeCounters { socket, turns, writes } = counters;
    let (sampled, retried) = agent.loss_samples();
    let plain = [
        ("shoal_datagrams_received_total", stats.datagrams_received),
        ("shoal_datagrams_received_bytes_total", stats.bytes_received),
        ("shoal_datagrams_sent_total", stats.datagrams_sent),
        ("shoal_datagrams_sent_bytes_total", stats.bytes_sent),
        ("shoal_probes_sent_total", stats.probes_sent),
        ("shoal_probes_failed_total", stats.probes_failed),
        ("shoal_probes_sampled_total", sampled),
        ("shoal_probes_retried_total", retried),
        ("shoal_suspicions_raised_total", stats.suspicions_raised),
        ("shoal_suspicions_confirmed_total", stats.suspicions_confirmed),
        ("shoal_suspicions_refuted_total", stats.suspicions_refuted),
        ("shoal_rejoins_total", stats.rejoins),
        ("shoal_watchdog_total", stats.watchdog),
        ("shoal_witness_checks_total", stats.checks),
        ("shoal_nacks_missed_total", stats.nacks_missed),
        ("shoal_challenges_total", stats.challenges),
        ("shoal_keys", stats.keys as u64),
        ("shoal_local_health", u64::from(stats.local_health)),
        ("shoal_members_held", stats.members_held as u64),
        ("shoal_checks_held", stats.checks_held as u64),
        ("shoal_checks_scheduled", stats.probes_scheduled as u64),
        ("shoal_check_runs_total", stats.probe_runs),
        ("shoal_coordinate_updates_total", stats.coordinate_updates),
        ("shoal_coordinate_resets_total", stats.coordinate_resets),
        ("shoal_coordinates_known", stats.coordinates_known as u64),
        ("shoal_rumours_queued_total", stats.rumours_queued),
        ("shoal_rumours_sent_total", stats.rumours_sent),
        ("shoal_rumours_shed_total", stats.rumours_shed),
        ("shoal_rumours_waiting", stats.rumours_waiting as u64),
        ("shoal_sync_rounds_total", stats.sync_rounds),
        ("shoal_sync_records_total", stats.sync_records),
        ("shoal_catalog_hidden_records", stats.records_hidden as u64),
        ("shoal_socket_sends_failed_total", socket.sends_failed),
        ("shoal_socket_sends_retried_total", socket.sends_retried),
        ("shoal_socket_receives_failed_total", socket.receives_failed),
        ("shoal_unreachable_reports_total", socket.unreachable_reports),
        ("shoal_loop_turns_total", turns.turns),
        ("shoal_loop_stalls_total", turns.stalls),
        ("shoal_loop_stall_longest_milliseconds", turns.stall_longest_ms),
        ("shoal_state_writes_total", writes.finished),
        ("shoal_state_writes_failed_total", writes.failed),
    ];
    let mut counted: Vec<Counted> = Vec::with_capacity(256);
    counted.extend(plain.map(|(name, n)| Counted::new(name, n)));
    let ways = [
        ("shoal_frames_sent_total", "shoal_frames_sent_bytes_total", &stats.frames_sent),
        ("shoal_frames_received_total", "shoal_frames_received_bytes_total", &stats.frames_received),
    ];
    for (number, size, frames) in ways {
        for (kind, n, bytes) in frames.iter() {
            counted.push(Counted::of(number, ("kind", kind), n));
            counted.push(Counted::of(size, ("kind", kind), bytes));
        }
    }
    let dropped = stats.dropped.iter();
    counted.extend(dropped.map(|(why, n)| Counted::of("shoal_datagrams_dropped_total", ("reason", why), *n)));
    counted
}
