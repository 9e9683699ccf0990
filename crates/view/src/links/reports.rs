//! Link status reports. Each speaker (a host that exchanges datagrams with a linked cluster) publishes the link's
//! status in its own cluster. Every host derives the state of the linked clusters from those reports.

use super::completeness::ExportCount;
use super::entries::own_body;
use super::silence::SilenceClock;
use super::{Links, RunningLink, TICK, is_alive, speakers};
use crate::core::Agent;
use crate::model::{Instant, NodeKey};
use crate::view::LinkedCluster;
use crate::wire::linked::{LinkState, LinkedKey, decode};
use std::sync::Arc;
use std::time::Duration;

/// A cluster counts as silent if no datagram arrived for this long. Speakers exchange several a second.
pub(super) const SILENT_AFTER: Duration = Duration::from_secs(5);
/// Shortest time between two reports of small changes of a link.
const REPORT_INTERVAL_MIN: Duration = Duration::from_secs(30);
/// The same for the number of services, by which operators check their exports.
const SERVICES_INTERVAL_MIN: Duration = Duration::from_secs(3);

/// A speaker's progress in recovering from a link outage. Lookups use the other cluster again once a speaker reports it
/// as reachable, so that report must wait until the missed changes have been imported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LinkContact {
    Steady,
    Lost,
    /// Datagrams have arrived again since this time.
    CatchingUp(Instant),
    Importing,
}

impl RunningLink {
    fn update_contact(&mut self, now: Instant) {
        self.contact = match self.contact {
            _ if self.pool.heard_at.is_some_and(|at| now.since(at) >= SILENT_AFTER) => LinkContact::Lost,
            LinkContact::Lost => LinkContact::CatchingUp(now),
            LinkContact::Importing if self.imports.is_empty() => LinkContact::Steady,
            unchanged => unchanged,
        };
        if matches!(self.contact, LinkContact::CatchingUp(since) if self.pool.has_caught_up(since, now)) {
            self.contact = LinkContact::Importing;
        }
    }
}

/// Failover skips a cluster that has been silent for longer. This is not timed by the wall clock, which can jump.
const BRIEF_SILENCE: Duration = Duration::from_secs(10);

impl Links {
    /// Publishes this host's status report for each link on which it is a speaker. Then selects each link's importer,
    /// the speaker that copies the other cluster's entries into this one.
    pub(super) fn report(&mut self, agent: &mut Agent, now: Instant) {
        let own = self.identity.name.key();
        for (cluster, link) in &mut self.links {
            let Some(entry) = LinkedKey::State(Arc::clone(cluster)).to_entry() else { continue };
            if link.pool.agent().is_none() {
                if link.reported.take().is_some() {
                    agent.put_entry(entry, None, now);
                }
                link.is_importer = false;
                link.contact = LinkContact::Steady;
                continue;
            }
            link.update_contact(now);
            if matches!(link.contact, LinkContact::CatchingUp(_) | LinkContact::Importing) {
                self.members_changed = true;
                continue;
            }
            let silent = link.pool.heard_at.map(|at| now.since(at));
            let remote = link.pool.remote_state();
            let stale_after = link.pool.spec().stale_after;
            // The addresses are needed most when no speaker responds. A restarted speaker has them from the others.
            let last = link.reported.as_ref().map(|(last, _)| &last.speakers);
            let known =
                self.clusters.iter().find(|known| *known.name == **cluster).map(|known| &known.speakers);
            let responsive = link.pool.remote_speakers();
            let speakers = [Some(&responsive), last, known].into_iter().flatten().find(|it| !it.is_empty());
            let state = LinkState {
                is_heard: silent.is_some_and(|silent| silent < SILENT_AFTER) && remote.is_some(),
                silent_ms: silent.map_or(0, millis),
                rtt_us: link.pool.rtt().map_or(0, |rtt| u32::try_from(rtt.as_micros()).unwrap_or(u32::MAX)),
                live: remote.as_ref().map_or(0, |remote| remote.live),
                services: link.pool.services_of(cluster),
                speakers: speakers.cloned().unwrap_or_default(),
                stale_after_ms: millis(stale_after),
            };
            let count = link.pool.remote_count();
            let published =
                self.entries.get_of(own, &LinkedKey::State(Arc::clone(cluster))).map(ExportCount::of);
            if published != Some(count)
                || link.reported.as_ref().is_none_or(|(last, at)| should_report(last, &state, now.since(*at)))
            {
                agent.put_entry(entry, Some(own_body(&count.encode_after(&state))), now);
                link.reported = Some((state, now));
            }
        }
        for (cluster, link) in &mut self.links {
            let key = LinkedKey::State(Arc::clone(cluster));
            let heard = self.entries.owners(&key).filter(|owner| {
                let state = self.entries.get_of(*owner, &key).and_then(|body| decode::<LinkState>(body).ok());
                is_alive(agent, *owner) && state.is_some_and(|state| state.is_heard)
            });
            let resuming = (link.contact == LinkContact::Importing).then_some(own);
            let first = heard.chain(resuming).min_by_key(|owner| speakers::rank(*owner, cluster));
            let is_importer = first == Some(own) && link.pool.agent().is_some();
            if is_importer && !link.is_importer {
                link.imports.extend(link.pool.content().cloned());
                link.imports.extend(self.entries.content(cluster).cloned());
            }
            link.is_importer = is_importer;
        }
    }

    /// Updates what readers see of the linked clusters themselves.
    pub(super) fn update_clusters(&mut self, agent: &Agent, unix_ms: u64, now: Instant) {
        let mut clusters: Vec<LinkedCluster> = Vec::new();
        for key in self.entries.keys_from(LinkedKey::State(Arc::from(""))) {
            let LinkedKey::State(cluster) = key else { break };
            let states = self.entries.owners(key).filter_map(|owner| {
                let state = decode::<LinkState>(self.entries.get_of(owner, key)?).ok()?;
                Some((owner, is_alive(agent, owner), state))
            });
            let mut states: Vec<(NodeKey, bool, LinkState)> = states.collect();
            states.sort_by_key(|(owner, alive, state)| (!alive, source_order(state), *owner));
            let Some((_, is_reporter_alive, best)) = states.first() else { continue };
            let is_heard = *is_reporter_alive && best.is_heard;
            let clock = self.silences.entry(Arc::clone(cluster)).or_insert(SilenceClock::new(now));
            // The report contains the length of the silence at the time when it was published.
            let silent = (!is_heard).then(|| Duration::from_millis(best.silent_ms));
            clock.handle_report(silent, Duration::from_millis(best.stale_after_ms), now);
            let name_of = |owner: &NodeKey| agent.node_name(*owner).map(|name| name.to_string());
            let known = self.clusters.iter().find(|known| *known.name == **cluster);
            let since = known.and_then(|known| known.silent_since_unix_ms);
            let speakers =
                known.filter(|_| best.speakers.is_empty()).map_or(&best.speakers, |it| &it.speakers);
            clusters.push(LinkedCluster {
                name: cluster.to_string(),
                silent_since_unix_ms: (!is_heard).then(|| since.unwrap_or(unix_ms)),
                rtt: (best.rtt_us > 0).then(|| Duration::from_micros(best.rtt_us.into())),
                live: best.live,
                services: best.services,
                speakers: speakers.clone(),
                through: states
                    .iter()
                    .filter(|(_, alive, _)| *alive)
                    .filter_map(|(key, ..)| name_of(key))
                    .collect(),
                is_stale: false,
            });
        }
        // While all speakers restart, nobody reports on the cluster.
        let has_orphans =
            |name: &str| self.entries.orphaned().any(|key| key.cluster().is_some_and(|it| **it == *name));
        for known in &self.clusters {
            if let Err(at) = clusters.binary_search_by(|it| it.name.cmp(&known.name))
                && has_orphans(&known.name)
            {
                let silent_since_unix_ms = known.silent_since_unix_ms.or(Some(unix_ms));
                clusters
                    .insert(at, LinkedCluster { silent_since_unix_ms, through: Vec::new(), ..known.clone() });
            }
        }
        // A cluster that is configured on a live host exists, even if no speaker has reported on it yet.
        for name in self.links.keys().map(|name| &**name).chain(self.announced.iter().map(String::as_str)) {
            if let Err(at) = clusters.binary_search_by(|known| known.name.as_str().cmp(name)) {
                let known = self.clusters.iter().find(|known| known.name == name);
                let since = known.and_then(|known| known.silent_since_unix_ms).unwrap_or(unix_ms);
                clusters.insert(
                    at,
                    LinkedCluster {
                        name: name.to_string(),
                        silent_since_unix_ms: Some(since),
                        rtt: None,
                        live: 0,
                        services: 0,
                        speakers: Vec::new(),
                        through: Vec::new(),
                        is_stale: false,
                    },
                );
            }
        }
        clusters.iter_mut().for_each(|cluster| self.apply_silence(cluster, agent, unix_ms, now));
        let silent_from = std::mem::take(&mut self.silent_from);
        let mut briefly_silent = Vec::new();
        for LinkedCluster { name, .. } in
            clusters.iter().filter(|cluster| cluster.silent_since_unix_ms.is_some())
        {
            let from = silent_from.get(name).copied().unwrap_or(now);
            self.silent_from.insert(name.clone(), from);
            let reported = self.silences.get(name.as_str()).map(|clock| clock.silent_for(now));
            if now.since(from).max(reported.unwrap_or_default()) < BRIEF_SILENCE {
                briefly_silent.push(name.clone());
            }
        }
        if clusters != self.clusters || briefly_silent != self.briefly_silent {
            (self.clusters, self.briefly_silent) = (clusters, briefly_silent);
            self.clusters_changed = true;
        }
    }

    /// The silent clusters that failover still tries. They change together with [`Self::take_clusters`].
    pub fn briefly_silent(&self) -> &[String] {
        &self.briefly_silent
    }

    /// Sets since when `cluster` has been silent and whether it is stale, also in its view.
    fn apply_silence(&mut self, cluster: &mut LinkedCluster, agent: &Agent, unix_ms: u64, now: Instant) {
        let name = cluster.name.as_str();
        let Some(clock) = self.silences.get_mut(name) else { return };
        clock.handle_witness_report(self.witness_reports.longest(agent, name), now);
        let silent_ms = millis(clock.silent_for(now));
        cluster.is_stale = clock.is_stale(now);
        // Move the start time only if another host reports a longer silence, not for rounding between the two clocks.
        let since = unix_ms.saturating_sub(silent_ms);
        if let Some(known) = cluster.silent_since_unix_ms.as_mut().filter(|it| **it > since + millis(TICK)) {
            *known = since;
        }
        if let Some(remote) = self.remotes.get_mut(name) {
            remote.set_stale(cluster.is_stale);
            remote.set_silent(silent_ms);
        }
    }
}

/// Sort key for status reports, best first: a speaker that is in contact, then the most recent contact, then the lowest
/// round-trip time. A speaker that never had contact reports a silence of zero, and ranks last.
pub(super) fn source_order(state: &LinkState) -> impl Ord + use<> {
    (
        !state.is_heard,
        state.speakers.is_empty(),
        !state.is_heard && state.silent_ms == 0,
        state.silent_ms,
        state.rtt_us == 0,
        state.rtt_us,
    )
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Whether a status change is worth publishing, `after` the previous report. Round-trip times change constantly.
fn should_report(last: &LinkState, new: &LinkState, after: Duration) -> bool {
    let differs = |a: u32, b: u32| u64::from(a.abs_diff(b)) * 4 > u64::from(a.max(b));
    let is_urgent = last.is_heard != new.is_heard
        || (last.rtt_us == 0) != (new.rtt_us == 0)
        || (last.live == 0) != (new.live == 0)
        || (!new.speakers.is_empty() && last.speakers != new.speakers);
    let is_small = differs(last.rtt_us, new.rtt_us) || last.live != new.live;
    is_urgent
        || (is_small && after >= REPORT_INTERVAL_MIN)
        || (last.services != new.services && after >= SERVICES_INTERVAL_MIN)
}
