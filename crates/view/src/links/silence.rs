//! Tracks how long a linked cluster has been *silent* (unreachable), even on a host that started during the outage.
//!
//! A speaker (a host on the link) reports the loss of contact once, and each host counts from there. A host that starts
//! later cannot know how old that report is, and a timestamp would not help, because clocks need not agree. So a few
//! *witnesses* publish the duration of the silence, and republish it whenever a member starts. Some witnesses are not
//! speakers, because the speakers may all be down.
//!
//! A published duration is a lower bound by the time it arrives, so the longest one is the most accurate.

use super::entries::own_body;
use super::reports::{SILENT_AFTER, millis};
use super::{Links, TICK, is_alive, speakers};
use crate::core::Agent;
use crate::model::{EntryKey, Instant, NodeKey};
use crate::wire::linked::{LinkedKey, decode, encode, split_stamp};
use std::collections::BTreeMap;
use std::time::Duration;

/// Witnesses in addition to the speakers. One is left if the other restarts.
const OTHER_WITNESSES: usize = 2;

/// A silence of this length at this time. An [`Instant`] alone cannot lie before the start of the process.
#[derive(Debug, Clone, Copy)]
struct SilenceSpan(Duration, Instant);

impl SilenceSpan {
    fn at(self, now: Instant) -> Duration {
        self.0.saturating_add(now.since(self.1))
    }
}

/// The silence of one linked cluster.
#[derive(Debug)]
pub(super) struct SilenceClock {
    span: SilenceSpan,
    /// Whether the cluster has been reachable since this host started. If so, the host ignores witness reports.
    has_heard: bool,
    /// From the last report; zero for never.
    stale_after: Duration,
    /// What this host has published as a witness.
    published: Option<SilenceSpan>,
    /// The sum of the members' generations at the last tick as a witness. It changes when one of them starts.
    generations: u64,
}

impl SilenceClock {
    pub(super) const fn new(now: Instant) -> Self {
        let span = SilenceSpan(Duration::ZERO, now);
        Self { span, has_heard: false, stale_after: Duration::ZERO, published: None, generations: 0 }
    }

    pub(super) fn silent_for(&self, now: Instant) -> Duration {
        self.span.at(now)
    }

    pub(super) fn is_stale(&self, now: Instant) -> bool {
        self.is_stale_after(self.silent_for(now))
    }

    fn is_stale_after(&self, silence: Duration) -> bool {
        !self.stale_after.is_zero() && silence >= self.stale_after
    }

    /// Handles the best status report of any speaker. `silent` is `None` if that speaker is in contact with the
    /// cluster.
    pub(super) fn handle_report(&mut self, silent: Option<Duration>, stale_after: Duration, now: Instant) {
        self.stale_after = stale_after;
        match silent {
            Some(silent) => self.raise(silent, now),
            None => (self.span, self.has_heard) = (SilenceSpan(Duration::ZERO, now), true),
        }
    }

    pub(super) fn handle_witness_report(&mut self, silent: Duration, now: Instant) {
        if !self.has_heard {
            self.raise(silent, now);
        }
    }

    fn raise(&mut self, silent: Duration, now: Instant) {
        self.span = SilenceSpan(self.silent_for(now).max(silent), now);
    }

    /// Whether this witness must republish the duration. A starting host uses the last published value until it gets a
    /// new one, so that value must not be far off, nor on the wrong side of `stale_after`.
    fn poll_due(&mut self, agent: &Agent, now: Instant) -> bool {
        let generations = agent.members().fold(0, |sum: u64, member| sum.wrapping_add(member.generation.0));
        let has_member_started = std::mem::replace(&mut self.generations, generations) != generations;
        let silent = self.silent_for(now);
        self.published.is_none_or(|published| {
            has_member_started
                || silent / 2 >= published.0
                || silent.saturating_sub(published.at(now)) > TICK
                || self.is_stale_after(silent) != self.is_stale_after(published.0)
        })
    }
}

/// The silence durations that witnesses have published.
#[derive(Debug, Default)]
pub(super) struct WitnessReports {
    by_cluster: BTreeMap<String, BTreeMap<NodeKey, Duration>>,
}

impl WitnessReports {
    /// Handles the change of `owner`'s entry about the silence of `cluster`.
    pub(super) fn update(&mut self, agent: &Agent, owner: NodeKey, cluster: &str, entry: &EntryKey) {
        let body = agent.packed_entry(owner, entry).and_then(|(_, _, entry)| split_stamp(entry.raw_body()?));
        let silent_ms = body.and_then(|(_, body)| decode(body.get(1..)?).ok());
        let witnesses = self.by_cluster.entry(cluster.to_owned()).or_default();
        match silent_ms {
            Some(silent_ms) => witnesses.insert(owner, Duration::from_millis(silent_ms)),
            None => witnesses.remove(&owner),
        };
        if witnesses.is_empty() {
            self.by_cluster.remove(cluster);
        }
    }

    /// The longest silence of `cluster` that a live witness reports. A failed witness's report may refer to an earlier
    /// outage.
    pub(super) fn longest(&self, agent: &Agent, cluster: &str) -> Duration {
        let witnesses = self.by_cluster.get(cluster).into_iter().flatten();
        witnesses
            .filter(|(owner, _)| is_alive(agent, **owner))
            .map(|(_, silent)| *silent)
            .max()
            .unwrap_or_default()
    }
}

impl Links {
    /// Publishes the silences of which this host is a witness, and withdraws the others. Call it once a tick.
    pub(super) fn publish_silences(&mut self, agent: &mut Agent, now: Instant) {
        let own = self.identity.name.key();
        self.silences.retain(|cluster, clock| {
            let known = self.clusters.iter().find(|known| *known.name == **cluster);
            // The addresses of its speakers are known from the first contact on.
            let is_lost =
                known.is_some_and(|it| it.silent_since_unix_ms.is_some() && !it.speakers.is_empty());
            let silent = clock.silent_for(now);
            let is_witness = is_lost && silent >= SILENT_AFTER && {
                let reporters: Vec<NodeKey> =
                    self.entries.owners(&LinkedKey::State(cluster.clone())).collect();
                let rank = speakers::rank(own, cluster);
                let outranking = agent.members().map(|member| member.key).filter(|key| {
                    speakers::rank(*key, cluster) < rank && !reporters.contains(key) && is_alive(agent, *key)
                });
                reporters.contains(&own) || outranking.take(OTHER_WITNESSES).count() < OTHER_WITNESSES
            };
            let is_due = if is_witness { clock.poll_due(agent, now) } else { clock.published.is_some() };
            if is_due && let Some(entry) = LinkedKey::Silence(cluster.clone()).to_entry() {
                agent.put_entry(entry, is_witness.then(|| own_body(&encode(&millis(silent)))), now);
                clock.published = is_witness.then_some(SilenceSpan(silent, now));
            }
            known.is_some()
        });
    }
}
