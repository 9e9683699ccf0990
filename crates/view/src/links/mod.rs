//! Links between clusters: exports local services to other clusters, and imports theirs.
//!
//! Clusters stay gossip pools of their own. A link is an explicit pair of clusters with a key of its own. Three hosts
//! on each side, the *speakers*, exchange datagrams across it. All others learn from their speakers, by the gossip of
//! their own cluster.
//!
//! ```text
//!   cluster us                                          cluster eu
//!   every agent ◄─gossip─ speaker ◄──── link ────► speaker ◄─ view of every agent there
//!                         (writes imports)        (writes exports)
//! ```
//!
//! # Example
//!
//! Cluster `eu` exports the service `web`, which has ten instances. An application in `us` looks it up.
//!
//! 1. Each side selects its speakers by rendezvous hashing (`speakers`). The six speakers form a small gossip cluster of
//!    their own (`pool`).
//! 2. One speaker of `eu`, the *writer*, publishes a summary of `web` in the pool: the instance counts by health, and up
//!    to four instances (`export`).
//! 3. One speaker of `us`, the *importer*, copies the summary into its table in `us`. Gossip takes it to every agent.
//! 4. The lookup calls [`Links::read`], which builds a view of `eu` (`remote`) and reports that `web` is incomplete.
//! 5. The application's agent publishes a *subscription* to `web`, which the writer of `us` forwards to the pool. The
//!    writer of `eu` then exports all ten instances, until `web` has not been read for about 16 minutes.
//! 6. The network between the clusters fails. After 5 s the speakers report `eu` as *silent* (`reports`). Lookups keep
//!    returning the last known instances, which become critical after [`LinkSpec::stale_after`], if that is set.
//!
//! Writers and importers change over time, so `entries` resolves conflicts between their entries. `silence` lets a host
//! that starts during step 6 learn how old the entries are.
//!
//! **Why not one pool over all regions?** A change would cross the WAN once for each host, and one bad record would
//! reach everybody. Over a link a cluster can only write about itself, in a bounded number of entries, and the
//! receiving speakers drop malformed ones.
//!
//! **Why not a dedicated protocol for links?** It would need failure detection, repair, encryption, key rotation, NAT
//! handling and a simulator. The cluster protocol has all of these.
//!
//! Everything here is a state machine like [`crate::core`]: no sockets, clocks or files.

mod completeness;
mod entries;
mod export;
mod pool;
mod protection;
mod remote;
mod reports;
mod silence;
mod speakers;
mod spec;
#[cfg(test)]
mod tests;

pub use export::Exports;
pub use spec::{Bounds, LinkSpec};

use crate::core::{Agent, Event, Identity, Outgoing};
use crate::model::protection::Protection;
use crate::model::{CatalogState, ClusterPart, Instant, LinkCounts, MemberStatus, NodeKey};
use crate::view::{INDEX_STEP, LinkedCluster, PreferenceSettings, View, ViewReader, index_after};
use crate::wire::datagram;
use crate::wire::linked::{LinkState, LinkedKey, Speaker, decode, encode};
use entries::{LinkEntries, own_body};
use pool::{LinkSpeaker, Pool};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use remote::Remote;
use reports::LinkContact;
use silence::{SilenceClock, WitnessReports};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// How long after startup a host waits to discover its cluster before it acts as a speaker.
const SETTLED_AFTER: Duration = Duration::from_secs(5);
/// The same wait for a host that sees no other live member. It is bounded, because the others may all be down.
const ALONE_MAX: Duration = Duration::from_secs(15);
/// Interval of the periodic work.
const TICK: Duration = Duration::from_secs(1);
/// Time for a host's candidacy as a speaker to reach all members.
const ANNOUNCED_AFTER: Duration = Duration::from_secs(1);
/// How long the entries of a departed speaker (*orphans*) are kept for its successor to rewrite, which takes a few
/// seconds at most.
const ORPHAN_LIFETIME: Duration = Duration::from_secs(15);
/// The same while no host reports on the link: either all speakers restart, or the link was removed.
const UNLINKED_LIFETIME: Duration = Duration::from_secs(60);
/// How long a subscription to a service or to the node list lasts after its last read. It outlasts a blocking query.
const READ_FOR: Duration = Duration::from_secs(15 * 60);
/// The distance between the indexes of two clusters' views, so that a lookup in `any` gets another index when it switches.
const INDEXES_APART: u64 = 10_000 * INDEX_STEP;
/// How long a speaker keeps forwarding a subscription after its last subscriber has gone, since another may replace it.
const WANTED_FOR: Duration = Duration::from_secs(60);
/// Maximum number of entries that one link imports in one call of [`Links::run`].
const IMPORT_BATCH_MAX: usize = 1_000;
/// Maximum number of subscriptions of one host.
const READS_MAX: usize = 1_000;

struct RunningLink {
    pool: Pool,
    /// Keys that are queued for import from the other cluster.
    imports: BTreeSet<LinkedKey>,
    is_importer: bool,
    contact: LinkContact,
    /// [`Pool::is_synced`] and [`Pool::is_warming_up`] at the last import. A change requires comparing all entries
    /// again.
    sync_state: (bool, bool),
    /// When each part of the other cluster last had a live subscriber.
    wanted: BTreeMap<ClusterPart, Instant>,
    reported: Option<(LinkState, Instant)>,
}

/// The links of one agent, and its views of the linked clusters that local applications read.
pub struct Links {
    /// The node, with the address at which other clusters reach it.
    identity: Identity,
    /// The agent's last observed address in its own cluster.
    agent_addr: Option<SocketAddr>,
    /// Whether this host may be a speaker.
    speaks: bool,
    links: BTreeMap<Arc<str>, RunningLink>,
    entries: LinkEntries,
    /// The local subscriptions, each with the time of its last read.
    reads: BTreeMap<(Arc<str>, ClusterPart), Instant>,
    remotes: BTreeMap<Arc<str>, Remote>,
    silences: BTreeMap<Arc<str>, SilenceClock>,
    witness_reports: WitnessReports,
    /// The clusters for which a live member is a speaker candidate, and those in the saved catalog.
    announced: BTreeSet<String>,
    clusters: Vec<LinkedCluster>,
    preference: PreferenceSettings,
    protection: Arc<Protection>,
    /// When each silent cluster fell silent. `briefly_silent` lists those that failover still tries.
    silent_from: BTreeMap<String, Instant>,
    briefly_silent: Vec<String>,
    clusters_changed: bool,
    members_changed: bool,
    outgoing: Vec<Outgoing>,
    tick_at: Instant,
    started: Instant,
    /// When each cluster was last silent.
    silent_at: BTreeMap<String, Instant>,
    /// The highest index that a view of another cluster has had, or else the first index of this cluster's view.
    highest_index: Option<u64>,
    /// Whether the startup wait ([`SETTLED_AFTER`] or [`ALONE_MAX`]) is over.
    has_waited: bool,
}

impl Links {
    /// Creates the links of the node `identity`. Its address is the one that other clusters reach. `speaks` says
    /// whether it may be a speaker. `secret` are 32 unpredictable bytes.
    pub fn new(
        identity: Identity,
        speaks: bool,
        specs: impl IntoIterator<Item = LinkSpec>,
        secret: [u8; 32],
        now: Instant,
    ) -> Self {
        let own: Arc<str> = Arc::from(identity.cluster.as_str());
        let mut rng = StdRng::from_seed(secret);
        let links = specs.into_iter().filter(|spec| *spec.cluster != *own).map(|spec| {
            let cluster = Arc::from(spec.cluster.as_str());
            let link = RunningLink {
                pool: Pool::new(&own, spec, rng.random(), now),
                imports: BTreeSet::new(),
                is_importer: false,
                contact: LinkContact::Steady,
                sync_state: (false, true),
                wanted: BTreeMap::new(),
                reported: None,
            };
            (cluster, link)
        });
        let links = links.collect();
        Self {
            identity,
            agent_addr: None,
            speaks,
            links,
            entries: LinkEntries::default(),
            reads: BTreeMap::new(),
            remotes: BTreeMap::new(),
            preference: PreferenceSettings::default(),
            protection: Arc::default(),
            silences: BTreeMap::new(),
            witness_reports: WitnessReports::default(),
            announced: BTreeSet::new(),
            clusters: Vec::new(),
            silent_from: BTreeMap::new(),
            briefly_silent: Vec::new(),
            clusters_changed: false,
            members_changed: true,
            outgoing: Vec::new(),
            tick_at: now,
            started: now,
            silent_at: BTreeMap::new(),
            highest_index: None,
            has_waited: false,
        }
    }

    // ---- getters

    /// The linked clusters, if something about them has changed since the last call.
    pub fn take_clusters(&mut self) -> Option<Vec<LinkedCluster>> {
        std::mem::take(&mut self.clusters_changed).then(|| self.clusters.clone())
    }

    /// The state of the links that are configured on this host.
    pub fn facts(&self) -> Vec<LinkCounts> {
        let facts = self.links.iter().map(|(cluster, link)| {
            let agent = link.pool.agent();
            let stats = agent.map(Agent::stats).unwrap_or_default();
            let dropped = stats.dropped.into_iter().filter(|(_, count)| *count > 0);
            LinkCounts {
                cluster: cluster.to_string(),
                speaks: agent.is_some(),
                datagrams_sent: stats.datagrams_sent,
                bytes_sent: stats.bytes_sent,
                datagrams_received: stats.datagrams_received,
                bytes_received: stats.bytes_received,
                dropped: dropped.map(|(why, count)| (why.to_owned(), count)).collect(),
                refused: link.pool.refused,
                unanswered: agent
                    .into_iter()
                    .flat_map(Agent::unanswered_joins)
                    .map(|it| it.to_string())
                    .collect(),
            }
        });
        facts.collect()
    }

    /// The clusters whose join addresses should be resolved again, because none of their hosts responds.
    pub fn missing(&self) -> impl Iterator<Item = &str> {
        let missing = self
            .links
            .iter()
            .filter(|(_, link)| link.pool.agent().is_some() && link.pool.remote_speakers().is_empty());
        missing.map(|(cluster, _)| &**cluster)
    }

    /// When to call [`Self::handle_timeout`].
    pub fn poll_timeout(&self) -> Option<Instant> {
        let pools = self.links.values().filter_map(|link| link.pool.poll_timeout());
        pools.chain(self.is_active().then_some(self.tick_at)).min()
    }

    /// Whether there is anything to do at all.
    fn is_active(&self) -> bool {
        !(self.links.is_empty()
            && self.reads.is_empty()
            && self.entries.is_empty()
            && self.silences.is_empty()
            && self.announced.is_empty())
    }

    // ---- inputs

    /// Joins `cluster` through these addresses of its hosts.
    pub fn join(&mut self, cluster: &str, addrs: impl IntoIterator<Item = SocketAddr>, now: Instant) {
        if let Some(link) = self.links.get_mut(cluster) {
            link.pool.join(addrs, now);
        }
    }

    /// Sets which lookups in linked clusters return only the best instances. Call this before the first read.
    pub const fn set_preference(&mut self, settings: PreferenceSettings) {
        self.preference = settings;
    }

    /// Takes the names of the linked clusters from the agent's saved catalog, so that lookups there fail instead of being
    /// denied. Their services wait for a peer, because they may have become stale.
    pub fn restore(&mut self, agent: &Agent) {
        for entry in agent.restored_members().flat_map(|owner| agent.entry_keys(owner)) {
            if let Some(LinkedKey::State(cluster)) = LinkedKey::of(&entry) {
                self.announced.insert(cluster.to_string());
            }
        }
    }

    /// Leaves all links at shutdown, so that the next speakers take over.
    pub fn leave(&mut self, now: Instant) {
        self.links.values_mut().for_each(|link| link.pool.leave(now));
    }

    /// Handles a datagram if it belongs to a link. Returns whether it does.
    pub fn handle_datagram(&mut self, from: SocketAddr, bytes: &[u8], now: Instant) -> bool {
        if self.links.is_empty() {
            return false;
        }
        let Some(hash) = datagram::cluster_of(bytes) else { return false };
        let Some(link) = self.links.values_mut().find(|link| link.pool.hash == hash) else { return false };
        self.outgoing.extend(link.pool.handle_datagram(from, bytes, now));
        true
    }

    /// Handles a report from the kernel that no process listens at `addr`.
    pub fn handle_unreachable(&mut self, addr: SocketAddr, now: Instant) {
        self.links.values_mut().for_each(|link| link.pool.handle_unreachable(addr, now));
    }

    /// Does the work that is due.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.links.values_mut().for_each(|link| link.pool.handle_timeout(now));
    }

    /// Handles an event of the local cluster's agent.
    pub fn note(&mut self, agent: &Agent, event: &Event) {
        match event {
            Event::EntryChanged(owner, entry) => {
                let Some(key) = LinkedKey::of(entry) else { return };
                match &key {
                    LinkedKey::Silence(cluster) => self.witness_reports.update(agent, *owner, cluster, entry),
                    _ => self.entries.update(agent, *owner, &key, entry),
                }
                if key.is_content() {
                    self.propagate_change(key);
                } else {
                    self.members_changed = true;
                }
            }
            Event::MemberChanged(_) | Event::MemberRemoved(_) => self.members_changed = true,
            _ => {}
        }
    }

    // ---- outputs

    /// Returns the next datagram to send.
    pub fn poll_datagram(&mut self) -> Option<Outgoing> {
        self.outgoing.pop().or_else(|| self.links.values_mut().find_map(|link| link.pool.poll_datagram()))
    }

    // ---- reading

    /// Bases the indexes of remote views on the local cluster's first index, instead of on the wall clock.
    pub const fn set_first_index(&mut self, index: u64) {
        self.highest_index = Some(index);
    }

    /// No view of another cluster has had a higher index.
    pub fn highest_index(&self) -> u64 {
        self.highest_index.unwrap_or(0)
    }

    /// Whether `cluster` is known here.
    pub fn knows(&self, cluster: &str) -> bool {
        self.clusters.iter().any(|known| known.name == cluster)
    }

    /// Returns the view of `cluster`, and whether it is ready and contains all of `part`. Subscribes to `part` for a
    /// while. Returns `None` if the cluster is unknown.
    pub fn read(
        &mut self,
        cluster: &str,
        part: Option<ClusterPart>,
        unix_ms: u64,
        now: Instant,
    ) -> Option<(ViewReader, bool)> {
        if !self.knows(cluster) {
            return None;
        }
        let name = cluster;
        let cluster: Arc<str> = Arc::from(cluster);
        if !self.remotes.contains_key(&cluster) {
            // A view that is built again continues with higher indexes, so that waiting callers notice.
            let index = index_after(self.highest_index.unwrap_or(unix_ms * 1_000) + INDEXES_APART);
            let mut remote = Remote::new(&cluster, self.preference, index, now);
            remote.set_clock(unix_ms);
            remote.protection = Arc::clone(&self.protection);
            // Even the first response must report its age, and must not show stale instances as passing.
            if let Some(known) = self.clusters.iter().find(|known| *known.name == *cluster) {
                remote.set_stale(known.is_stale);
                let since = known.silent_since_unix_ms;
                remote.set_silent(since.map_or(0, |since| unix_ms.saturating_sub(since)));
            }
            for key in self.entries.content(&cluster) {
                remote.apply(key, self.entries.get(key));
            }
            remote.publish(unix_ms);
            self.highest_index = Some(remote.view().index());
            self.remotes.insert(Arc::clone(&cluster), remote);
        }
        let state = self.catalog_state(name, now);
        let remote = self.remotes.get_mut(&cluster).expect("it was just added");
        remote.set_state(state, unix_ms);
        remote.used_at = now;
        let mut is_complete = true;
        if let Some(part) = part {
            is_complete = remote.has_all_of(&part);
            let read = (cluster, part);
            if self.reads.len() < READS_MAX || self.reads.contains_key(&read) {
                self.members_changed |= self.reads.insert(read, now).is_none();
            }
        }
        let reader = remote.reader();
        Some((reader, is_complete && state.is_ready()))
    }

    // ---- synchronisation

    /// Carries changes from this cluster to the others, and back. Call it after every input. `view` is this
    /// cluster's view, of which only speakers need more than an empty one.
    pub fn run(&mut self, agent: &mut Agent, view: &View, unix_ms: u64, now: Instant) {
        if !self.is_active() {
            return;
        }
        self.remotes.values_mut().for_each(|remote| remote.set_clock(unix_ms));
        let is_tick = self.tick_at <= now || self.links.values().any(|link| link.pool.is_retirement_due(now));
        if is_tick {
            self.tick_at = now + TICK;
        }
        if is_tick || std::mem::take(&mut self.members_changed) {
            self.select_speakers(agent, now);
            self.refresh_subscriptions(agent, now);
            self.update_clusters(agent, unix_ms, now);
            self.silent_at.retain(|_, at| now.since(*at) < CatalogState::BOOT_TIME);
            let silent = self.clusters.iter().filter(|cluster| cluster.silent_since_unix_ms.is_some());
            self.silent_at.extend(silent.map(|cluster| (cluster.name.clone(), now)));
        }
        if is_tick {
            self.handle_orphans(agent, unix_ms, now);
            self.publish_silences(agent, now);
        }
        if self.needs_view() {
            let host = self.host(agent);
            for link in self.links.values_mut() {
                let parts = link.wanted.keys().cloned().collect();
                link.pool.write(view, &parts, &host, now);
            }
        }
        self.import(agent, now);
        agent.send_entries(now);
        let incomplete = self.remotes.iter().filter(|(_, remote)| !remote.state.is_confirmed());
        for cluster in incomplete.map(|(cluster, _)| Arc::clone(cluster)).collect::<Vec<_>>() {
            let state = self.catalog_state(&cluster, now);
            self.remotes.entry(cluster).and_modify(|remote| remote.set_state(state, unix_ms));
        }
        for remote in self.remotes.values_mut() {
            remote.publish(unix_ms);
            self.highest_index = self.highest_index.max(Some(remote.view().index()));
        }
    }

    /// Whether this host is an active speaker, and therefore needs the local cluster's view to export from.
    pub fn needs_view(&self) -> bool {
        self.links.values().any(|link| link.pool.agent().is_some())
    }

    fn host(&self, agent: &Agent) -> LinkSpeaker {
        let generation = agent.identity().generation;
        LinkSpeaker {
            identity: Identity { generation, ..self.identity.clone() },
            live: u32::try_from(agent.live_count()).unwrap_or(u32::MAX),
            // The first host of a cluster never joins. It is alone, or the others have joined it.
            is_up_to_date: agent.is_up_to_date()
                || agent.address_book().is_empty()
                || (self.has_waited && !agent.is_pulling()),
        }
    }

    /// Moves the links to the agent's new address, unless other clusters reach this host at another one.
    fn follow_address(&mut self, agent: &Agent, now: Instant) {
        let addr = agent.identity().addr;
        if self.agent_addr.replace(addr) == Some(self.identity.addr) && addr != self.identity.addr {
            self.identity.addr = addr;
            self.links.values_mut().for_each(|link| link.pool.move_to(addr, now));
        }
    }

    /// Publishes this host's candidacy as a speaker, and selects the speakers of each link.
    fn select_speakers(&mut self, agent: &mut Agent, now: Instant) {
        let own = self.identity.name.key();
        self.follow_address(agent, now);
        if self.speaks && !self.links.is_empty() {
            let clusters = self.links.keys().map(ToString::to_string).collect();
            let speaker = encode(&Speaker { addr: self.identity.addr, clusters });
            let has_changed = self.entries.get_of(own, &LinkedKey::Speaker) != Some(&speaker[..]);
            if let Some(entry) = LinkedKey::Speaker.to_entry().filter(|_| has_changed) {
                agent.put_entry(entry, Some(own_body(&speaker)), now);
            }
        }
        // A host that has just started does not know the others yet, nor those that started with it.
        let runs_for = now.since(self.started);
        self.has_waited |= runs_for >= if agent.live_count() > 1 { SETTLED_AFTER } else { ALONE_MAX };
        let host = self.host(agent);
        // The other side treats anything that a speaker lacks as deleted, but keeps its last state while the link is
        // silent. So no speaker is better than one with an incomplete catalog.
        let is_settled = agent.catalog_state().is_confirmed()
            && runs_for >= if host.is_up_to_date { ANNOUNCED_AFTER } else { SETTLED_AFTER };
        let candidates: Vec<(NodeKey, Speaker)> = self
            .entries
            .owners(&LinkedKey::Speaker)
            .filter(|owner| is_alive(agent, *owner))
            .filter_map(|owner| {
                let body = self.entries.get_of(owner, &LinkedKey::Speaker)?;
                Some((owner, decode::<Speaker>(body).ok()?))
            })
            .collect();
        if agent.saved_age(now).is_none() {
            self.announced.clear();
        }
        self.announced.extend(candidates.iter().flat_map(|(_, speaker)| &speaker.clusters).cloned());
        for (cluster, link) in &mut self.links {
            let candidates: BTreeMap<NodeKey, SocketAddr> = candidates
                .iter()
                .filter(|(_, speaker)| speaker.clusters.iter().any(|name| **name == **cluster))
                .map(|(key, speaker)| (*key, speaker.addr))
                .collect();
            let chosen = speakers::choose(candidates.keys().copied(), cluster);
            link.pool.speakers = chosen.iter().filter_map(|key| candidates.get(key).copied()).collect();
            link.pool.local_candidates = candidates.values().copied().collect();
            let known = self.entries.get(&LinkedKey::State(Arc::clone(cluster)));
            let state = known.and_then(|body| decode::<LinkState>(body).ok());
            link.pool.join(state.into_iter().flat_map(|state| state.speakers).map(|(_, addr)| addr), now);
            if is_settled && chosen.contains(&own) && !agent.is_leaving() {
                link.pool.activate(&host, now);
            } else {
                link.pool.retire(now);
            }
        }
        self.report(agent, now);
    }

    /// Publishes the local subscriptions that no live host has published yet, and withdraws expired ones. Also collects
    /// the subscriptions of all hosts for forwarding.
    fn refresh_subscriptions(&mut self, agent: &mut Agent, now: Instant) {
        let own = self.identity.name.key();
        self.reads.retain(|_, at| now.since(*at) < READ_FOR);
        self.remotes.retain(|_, remote| now.since(remote.used_at) < READ_FOR);
        for (cluster, part) in self.reads.keys() {
            let key = LinkedKey::Wanted(Arc::clone(cluster), part.clone());
            let is_published = self.entries.owners(&key).any(|owner| is_alive(agent, owner));
            if let (false, Some(entry)) = (is_published, key.to_entry()) {
                agent.put_entry(entry, Some(own_body(&[])), now);
            }
        }
        let mut expired = Vec::new();
        for key in self.entries.keys_from(LinkedKey::Wanted(Arc::from(""), ClusterPart::Nodes)) {
            let LinkedKey::Wanted(cluster, part) = key else { break };
            let read = (Arc::clone(cluster), part.clone());
            if self.entries.get_of(own, key).is_some() && !self.reads.contains_key(&read) {
                expired.extend(key.to_entry());
            }
            if let Some(link) = self.links.get_mut(cluster)
                && self.entries.owners(key).any(|owner| is_alive(agent, owner))
            {
                link.wanted.insert(part.clone(), now);
            }
        }
        for entry in expired {
            agent.put_entry(entry, None, now);
        }
        for link in self.links.values_mut() {
            link.wanted.retain(|_, at| now.since(*at) < WANTED_FOR);
        }
    }

    /// Copies the entries of linked clusters into the local cluster, for each link on which this host is the importer.
    fn import(&mut self, agent: &mut Agent, now: Instant) {
        let own = self.identity.name.key();
        for (cluster, link) in &mut self.links {
            let changes = link.pool.take_remote_changes();
            if !link.is_importer {
                // The next importer compares everything.
                link.imports.clear();
                continue;
            }
            link.imports.extend(changes.into_iter().filter(LinkedKey::is_content));
            let is_synced = link.pool.is_synced();
            let sync_state = (is_synced, link.pool.is_warming_up());
            if std::mem::replace(&mut link.sync_state, sync_state) != sync_state && is_synced {
                link.imports.extend(self.entries.content(cluster).cloned());
            }
            if link.imports.is_empty() {
                continue;
            }
            let mut capacity =
                link.pool.spec().bounds.imports.saturating_sub(self.entries.content(cluster).count());
            for _ in 0..IMPORT_BATCH_MAX {
                let Some(key) = link.imports.pop_first() else { break };
                let body = link.pool.get(&key);
                let is_new = self.entries.get(&key).is_none();
                // A missing entry counts as deleted only if the pool is synced, because the link may just be down.
                if body.is_none() && !(is_synced && link.pool.can_trust_absence(&key)) {
                    continue;
                }
                if is_new && body.is_some() {
                    if capacity == 0 {
                        link.pool.refused += 1;
                        continue;
                    }
                    capacity -= 1;
                }
                self.entries.set(agent, own, &key, body, now);
            }
            if !link.imports.is_empty() {
                self.tick_at = now;
            }
        }
    }

    /// Keeps a former importer's entries (*orphans*) until its successor has had time to rewrite them, then expires
    /// them.
    fn handle_orphans(&mut self, agent: &mut Agent, unix_ms: u64, now: Instant) {
        let own = self.identity.name.key();
        let known = |cluster: &str| self.clusters.iter().find(|known| known.name == cluster);
        let is_silent = |cluster: &str| known(cluster).is_some_and(|it| it.silent_since_unix_ms.is_some());
        // Nobody imports from a silent cluster, so the local speakers adopt the orphans. Otherwise hosts that start
        // later would not get the last known state.
        let speaks_with = |cluster: &str| self.links.get(cluster).is_some_and(|it| it.pool.agent().is_some());
        let needs_adoption =
            |key: &&LinkedKey| key.cluster().is_some_and(|it| is_silent(it) && speaks_with(it));
        for key in self.entries.orphaned().filter(needs_adoption) {
            self.entries.set(agent, own, key, self.entries.get(key), now);
        }
        let reported: BTreeSet<&str> = (self.clusters.iter().map(|known| known.name.as_str()))
            .filter(|name| self.entries.owners(&LinkedKey::State(Arc::from(*name))).next().is_some())
            .collect();
        // A speaker that is down may still have the link configured. One that is running but does not report on it does
        // not.
        let is_down = |owner| agent.member(owner).is_some_and(|it| !it.status.is_live());
        let awaited: BTreeSet<Arc<str>> = (self.entries.orphaned())
            .filter(|key| self.entries.owners(key).any(is_down))
            .filter_map(|key| key.cluster().cloned())
            .chain(self.links.keys().cloned())
            .collect();
        let lifetime_in = |cluster: &str| {
            if reported.contains(cluster) {
                (!is_silent(cluster)).then_some(ORPHAN_LIFETIME)
            } else {
                (!awaited.contains(cluster)).then_some(UNLINKED_LIFETIME)
            }
        };
        let expired = self.entries.expire_orphans(lifetime_in, now);
        // The view of a cluster that is no longer linked must not become empty first. Callers would drop their instances.
        let is_unlinked = |cluster: &&Arc<str>| !reported.contains(&***cluster);
        let unlinked: BTreeSet<Arc<str>> =
            expired.iter().filter_map(LinkedKey::cluster).filter(is_unlinked).cloned().collect();
        self.remotes.retain(|cluster, _| !unlinked.contains(cluster));
        expired.into_iter().for_each(|key| self.propagate_change(key));
        if !unlinked.is_empty() {
            self.update_clusters(agent, unix_ms, now);
        }
        self.links.values_mut().for_each(|link| link.pool.expire_orphans(now));
    }

    /// Passes a change of another cluster's content to its readers, and to its importer for comparison.
    fn propagate_change(&mut self, key: LinkedKey) {
        let Some(cluster) = key.cluster() else { return };
        if let Some(remote) = self.remotes.get_mut(cluster) {
            remote.apply(&key, self.entries.get(&key));
        }
        if let Some(link) = self.links.get_mut(cluster) {
            link.imports.insert(key);
        }
    }
}

fn is_alive(agent: &Agent, key: NodeKey) -> bool {
    agent.member(key).is_some_and(|member| member.status == MemberStatus::Alive && !member.restarting)
}
