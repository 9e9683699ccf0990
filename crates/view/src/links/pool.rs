//! One link's *pool*: the small gossip cluster formed by the *speakers*, the hosts that each side selects for the link.
//!
//! A link needs failure detection, repair after packet loss and partitions, encryption, and NAT handling. The cluster
//! protocol has all of that, so each speaker runs a second agent in the pool. One speaker of each side, the *writer*,
//! publishes its cluster's exports there, along with its *subscriptions*: the services or node list that it needs in
//! full. When a writer restarts or leaves, its entries remain as *orphans* until the next writer rewrites them or they
//! expire.

use super::completeness::ExportCount;
use super::entries::{LinkEntries, own_body};
use super::export;
use super::speakers::{rank, speaker_name};
use super::{LinkSpec, ORPHAN_LIFETIME};
use crate::core::referral::Referrer;
use crate::core::{Agent, Config, Event, Identity, Keyring, Outgoing, Settings};
use crate::model::{
    ClusterPart, Entry, EntryKey, Generation, Instant, LocalState, Member, MemberStatus, NodeKey,
};
use crate::view::View;
use crate::wire::ClusterHash;
use crate::wire::linked::{LinkState, LinkedKey, decode, encode, is_valid};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// How long a host remains a speaker after others were selected, so that the handover leaves no gap.
const LINGER: Duration = Duration::from_secs(10);
/// Remote speakers that have not returned this long after a link outage have really failed.
const RETURN_WAIT: Duration = Duration::from_secs(3);
/// Maximum number of subscriptions of one cluster to another.
pub(super) const SUBSCRIPTIONS_MAX: usize = 500;
/// Minimum interval between two exports.
const EXPORT_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// Tags that carry a speaker's cluster and its node name there.
const CLUSTER_TAG: &str = "cluster";
const NODE_TAG: &str = "node";

/// Protocol settings for a pool, which has high latency and few members.
fn settings() -> Settings {
    Settings {
        probe_timeout: Duration::from_millis(700),
        heal_interval: Duration::from_secs(1),
        hold_min: Duration::ZERO,
        hold_max: Duration::ZERO,
        restart_grace: Duration::ZERO,
        verify_max: Duration::ZERO,
        max_members: 256,
        max_entries_per_node: 20_000,
        max_rumours: 20_000,
        ..Settings::lan()
    }
}

/// The local host in its role as a speaker.
#[derive(Debug, Clone)]
pub(super) struct LinkSpeaker {
    /// The node in its own cluster. Its address is the one that other clusters reach.
    pub(super) identity: Identity,
    /// Number of live members that it sees in its own cluster.
    pub(super) live: u32,
    /// Whether it has its own cluster's complete catalog.
    pub(super) is_up_to_date: bool,
}

/// The period after a speaker joins the pool. The speaker has no orphans yet, so an entry that it lacks may not be
/// deleted, but only waiting for the next writer.
#[derive(Default)]
struct WarmUp {
    /// Since when the pool has been continuously synced.
    since: Option<Instant>,
    /// The keys that the other side has written or deleted meanwhile.
    seen: BTreeSet<LinkedKey>,
}

pub(super) struct Pool {
    spec: LinkSpec,
    own: Arc<str>,
    remote: Arc<str>,
    /// The pool's cluster name, the same on both sides.
    name: String,
    pub(super) hash: ClusterHash,
    rng: StdRng,
    referrer: Referrer,
    agent: Option<Box<Agent>>,
    starts: u64,
    /// When the next step of retirement is due, if this host is no longer selected as a speaker.
    until: Option<Instant>,
    entries: LinkEntries,
    /// Members of the link, each with its cluster and its name there.
    members: BTreeMap<NodeKey, (Arc<str>, String)>,
    joins: BTreeSet<SocketAddr>,
    /// The local cluster's speakers, to which a host that is not a speaker redirects requests.
    pub(super) speakers: Vec<SocketAddr>,
    /// The local cluster's speaker candidates.
    pub(super) local_candidates: BTreeSet<SocketAddr>,
    /// When a datagram of the other side last arrived.
    pub(super) heard_at: Option<Instant>,
    /// Entries of the other side that have changed.
    remote_changes: BTreeSet<LinkedKey>,
    /// Services of this cluster that have changed; `None` for all.
    changed: Option<BTreeSet<Arc<str>>>,
    /// The sequence number of the last processed change in the local view.
    sequence: u64,
    export_at: Instant,
    /// Whether this host describes its cluster to the other one.
    pub(super) is_writer: bool,
    exported: ExportCount,
    /// Entries of the other side that were malformed, or about something else than it.
    pub(super) refused: u64,
    was_synced: bool,
    warm_up: Option<WarmUp>,
}

impl Pool {
    pub(super) fn new(own: &Arc<str>, spec: LinkSpec, secret: [u8; 32], now: Instant) -> Self {
        let mut ends = [&**own, spec.cluster.as_str()];
        ends.sort_unstable();
        // Cluster names contain no spaces, so this name cannot collide with one.
        let name = format!("link {} {}", ends[0], ends[1]);
        let mut rng = StdRng::from_seed(secret);
        let bytes_max = settings().max_datagram_bytes;
        Self {
            referrer: Referrer::new(&name, &spec.keys, rng.random(), bytes_max, now),
            hash: ClusterHash::of(&name),
            own: Arc::clone(own),
            remote: Arc::from(spec.cluster.as_str()),
            spec,
            name,
            rng,
            agent: None,
            starts: 0,
            until: None,
            entries: LinkEntries::of_link(),
            members: BTreeMap::new(),
            joins: BTreeSet::new(),
            speakers: Vec::new(),
            local_candidates: BTreeSet::new(),
            heard_at: None,
            remote_changes: BTreeSet::new(),
            changed: None,
            sequence: 0,
            export_at: now,
            is_writer: false,
            exported: ExportCount::Pending,
            refused: 0,
            was_synced: false,
            warm_up: None,
        }
    }

    // ---- getters

    pub(super) const fn spec(&self) -> &LinkSpec {
        &self.spec
    }

    /// The protocol's state, while this host is a speaker.
    pub(super) fn agent(&self) -> Option<&Agent> {
        self.agent.as_deref()
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let due = self.agent.as_ref().and_then(|agent| agent.poll_timeout()).map(|(at, _)| at);
        let export = (self.is_writer && self.has_changes()).then_some(self.export_at);
        [due, export, self.until].into_iter().flatten().min()
    }

    /// Whether the next step of this speaker's retirement is due.
    pub(super) fn is_retirement_due(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| until <= now)
    }

    fn has_changes(&self) -> bool {
        self.changed.as_ref().is_none_or(|names| !names.is_empty())
    }

    /// The speakers of the other side that respond, with their node names and their addresses.
    pub(super) fn remote_speakers(&self) -> Vec<(String, SocketAddr)> {
        let Some(agent) = &self.agent else { return Vec::new() };
        let live = agent.members().filter(|member| member.status == MemberStatus::Alive);
        live.filter_map(|member| {
            let (cluster, node) = self.members.get(&member.key)?;
            (*cluster == self.remote).then(|| (node.clone(), member.addr))
        })
        .collect()
    }

    /// The shortest round-trip time to a speaker of the other side.
    pub(super) fn rtt(&self) -> Option<Duration> {
        let agent = self.agent.as_ref()?;
        let remote =
            |key: &NodeKey| self.members.get(key).is_some_and(|(cluster, _)| *cluster == self.remote);
        agent.members().filter(|member| remote(&member.key)).filter_map(|member| member.rtt).min()
    }

    /// How the other side describes itself.
    pub(super) fn remote_state(&self) -> Option<LinkState> {
        let key = LinkedKey::State(Arc::clone(&self.remote));
        let states = self.entries.all(&key).filter_map(|body| decode::<LinkState>(body).ok());
        states.max_by_key(|state| state.live)
    }

    /// The other side's subscriptions to this cluster.
    fn wanted(&self) -> BTreeSet<ClusterPart> {
        let from = LinkedKey::Wanted(Arc::clone(&self.own), ClusterPart::Nodes);
        let keys = self.entries.keys_from(from);
        keys.map_while(|key| match key {
            LinkedKey::Wanted(cluster, part) if *cluster == self.own => Some((key, part)),
            _ => None,
        })
        .filter(|(key, _)| self.entries.get(key).is_some())
        .map(|(_, part)| part.clone())
        .take(SUBSCRIPTIONS_MAX)
        .collect()
    }

    /// Whether the other side is reachable and the pool's catalog is complete, so that a missing entry is really gone.
    pub(super) fn is_synced(&self) -> bool {
        self.agent.as_ref().is_some_and(|agent| agent.is_up_to_date()) && !self.remote_speakers().is_empty()
    }

    /// Whether this host has what the other side wrote during an outage that ended at `since`. Any remote speaker may
    /// have been the writer, and a speaker counts as alive only once its table has arrived.
    pub(super) fn has_caught_up(&self, since: Instant, now: Instant) -> bool {
        let is_missing = |member: Member| {
            let is_away = !matches!(member.status, MemberStatus::Alive | MemberStatus::Left)
                || member.silence.is_some();
            is_away && self.members.get(&member.key).is_some_and(|(side, _)| *side == self.remote)
        };
        let has_all =
            self.is_synced() && !self.agent.iter().flat_map(|agent| agent.members()).any(is_missing);
        has_all || now.since(since) >= RETURN_WAIT
    }

    /// Whether the absence of `key` means that it was deleted. During warm-up, that holds only for keys that were seen.
    pub(super) fn can_trust_absence(&self, key: &LinkedKey) -> bool {
        self.warm_up.as_ref().is_none_or(|warm_up| warm_up.seen.contains(key))
    }

    pub(super) const fn is_warming_up(&self) -> bool {
        self.warm_up.is_some()
    }

    /// Entries of the other side that have changed since the last call.
    pub(super) fn take_remote_changes(&mut self) -> BTreeSet<LinkedKey> {
        std::mem::take(&mut self.remote_changes)
    }

    /// What the other side has under `key`.
    pub(super) fn get(&self, key: &LinkedKey) -> Option<&[u8]> {
        self.entries.get(key)
    }

    /// All keys that the other side has written.
    pub(super) fn content(&self) -> impl Iterator<Item = &LinkedKey> {
        self.entries.content(&self.remote)
    }

    pub(super) fn remote_count(&self) -> ExportCount {
        ExportCount::of_all(self.entries.all(&LinkedKey::State(Arc::clone(&self.remote))))
    }

    /// The number of services that one side has written.
    pub(super) fn services_of(&self, cluster: &Arc<str>) -> u32 {
        let keys = self.entries.keys_from(LinkedKey::Service(Arc::clone(cluster), Arc::from("")));
        let services = keys.take_while(|key| matches!(key, LinkedKey::Service(of, _) if of == cluster));
        u32::try_from(services.filter(|key| self.entries.get(key).is_some()).count()).unwrap_or(u32::MAX)
    }

    // ---- speaking

    /// Addresses of hosts of the other cluster.
    pub(super) fn join(&mut self, addrs: impl IntoIterator<Item = SocketAddr>, now: Instant) {
        let new: Vec<SocketAddr> = addrs.into_iter().filter(|addr| self.joins.insert(*addr)).collect();
        if let Some(agent) = &mut self.agent {
            agent.join(&new, now);
        }
        while self.joins.len() > 64 {
            self.joins.pop_first();
        }
    }

    /// Makes this host a speaker, or cancels its retirement.
    pub(super) fn activate(&mut self, host: &LinkSpeaker, now: Instant) {
        match self.agent {
            None => self.start(host, now),
            Some(_) => self.until = None,
        }
    }

    /// Advances the retirement of a host that is no longer selected: it lingers, leaves the pool, and then stops.
    pub(super) fn retire(&mut self, now: Instant) {
        let Some(agent) = &mut self.agent else { return };
        match self.until {
            None => self.until = Some(now + LINGER),
            Some(until) if now < until => {}
            // No member has acknowledged the leave in time.
            Some(_) if agent.is_leaving() => self.stop(),
            Some(_) => {
                tracing::info!(
                    target: "shoal::links",
                    cluster = %self.remote, "other hosts speak with this cluster now"
                );
                agent.leave(now);
                self.until = Some(now + Duration::from_secs(5));
            }
        }
    }

    pub(super) fn move_to(&mut self, addr: SocketAddr, now: Instant) {
        if let Some(agent) = &mut self.agent {
            agent.move_to(addr, now);
            self.drain_events();
        }
    }

    pub(super) fn leave(&mut self, now: Instant) {
        if let Some(agent) = &mut self.agent {
            agent.leave(now);
            self.until = Some(now + Duration::from_secs(5));
        }
    }

    fn start(&mut self, host: &LinkSpeaker, now: Instant) {
        let Identity { name, id, addr, generation, .. } = &host.identity;
        self.starts += 1;
        let tags = [(CLUSTER_TAG, &*self.own), (NODE_TAG, name.as_str())];
        let identity = Identity {
            cluster: self.name.clone(),
            name: speaker_name(&self.own, name),
            id: *id,
            addr: *addr,
            // Members remember that an earlier run left. This is a later one.
            generation: Generation(generation.0 + self.starts),
            tags: tags.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        };
        let config = Config::new(settings()).expect("the settings of links are valid");
        let book: Vec<SocketAddr> = self.joins.iter().copied().collect();
        let seed = self.rng.random();
        let agent = match Keyring::new(&self.spec.keys) {
            Some(ring) => {
                let seal = (ring, self.rng.random());
                Agent::sealed(identity, config, LocalState::default(), book, seal, seed, now)
            }
            None => Agent::new(identity, config, LocalState::default(), book, seed, now),
        };
        tracing::info!(
            target: "shoal::links",
            cluster = %self.remote, %addr, "this host speaks with another cluster"
        );
        (self.entries, self.members) = (LinkEntries::of_link(), BTreeMap::new());
        (self.changed, self.was_synced, self.until) = (None, false, None);
        self.warm_up = Some(WarmUp::default());
        self.agent = Some(Box::new(agent));
        self.drain_events();
    }

    fn stop(&mut self) {
        self.agent = None;
        (self.until, self.is_writer, self.heard_at) = (None, false, None);
        self.entries = LinkEntries::of_link();
        self.members.clear();
    }

    // ---- inputs and outputs

    /// Handles a datagram of this link. If this host is not a speaker, returns a redirect to the speakers.
    pub(super) fn handle_datagram(
        &mut self,
        from: SocketAddr,
        bytes: &[u8],
        now: Instant,
    ) -> Option<Outgoing> {
        let Some(agent) = &mut self.agent else {
            return self.referrer.answer(from, bytes, &self.speakers, now);
        };
        agent.handle_datagram(from, bytes, now);
        if agent.last_heard() == Some(now) && !self.local_candidates.contains(&from) {
            self.heard_at = Some(now);
        }
        self.drain_events();
        None
    }

    pub(super) fn handle_unreachable(&mut self, addr: SocketAddr, now: Instant) {
        if let Some(agent) = &mut self.agent {
            agent.handle_unreachable(addr, now);
            self.drain_events();
        }
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        if let Some(agent) = &mut self.agent
            && agent.poll_timeout().is_some_and(|(at, _)| at <= now)
        {
            agent.handle_timeout(now);
            self.drain_events();
        }
    }

    /// Expires the orphans that no writer has rewritten, and ends the warm-up when it is over.
    pub(super) fn expire_orphans(&mut self, now: Instant) {
        let lifetime = self.is_synced().then_some(ORPHAN_LIFETIME);
        if let Some(warm_up) = &mut self.warm_up {
            warm_up.since = lifetime.and(warm_up.since.or(Some(now)));
        }
        self.warm_up.take_if(|it| it.since.is_some_and(|since| now.since(since) >= ORPHAN_LIFETIME));
        for key in self.entries.expire_orphans(|_| lifetime, now) {
            if key.cluster() == Some(&self.remote) {
                self.remote_changes.insert(key);
            } else {
                // Export everything again, to remove the tombstones that hid the orphan, or the instances that it
                // subscribed to.
                self.changed = None;
            }
        }
    }

    pub(super) fn poll_datagram(&mut self) -> Option<Outgoing> {
        self.agent.as_mut()?.poll_datagram()
    }

    /// Handles all pending events of the pool's agent.
    fn drain_events(&mut self) {
        let mut has_ended = false;
        while let Some(event) = self.agent.as_mut().and_then(|agent| agent.poll_event()) {
            match event {
                Event::EntryChanged(owner, EntryKey::Node) => self.handle_node_record(owner),
                Event::EntryChanged(owner, entry) => self.handle_entry(owner, &entry),
                Event::Left { .. } | Event::NameTaken { .. } => has_ended = true,
                _ => {}
            }
        }
        if has_ended {
            self.stop();
        }
        let is_synced = self.is_synced();
        if is_synced && !self.was_synced {
            // What is missing now is gone for good.
            self.remote_changes.extend(self.content().cloned().collect::<Vec<_>>());
            self.remote_changes.insert(LinkedKey::State(Arc::clone(&self.remote)));
        }
        self.was_synced = is_synced;
    }

    /// Handles a pool member's node record, which names its cluster. Its other entries may have arrived earlier.
    fn handle_node_record(&mut self, owner: NodeKey) {
        let Some(agent) = &self.agent else { return };
        let Some((_, _, Entry::Node(record))) = agent.entry(owner, &EntryKey::Node) else { return };
        let tag = |name| record.tags.get(name).map_or("", String::as_str);
        let side = (Arc::from(tag(CLUSTER_TAG)), tag(NODE_TAG).to_owned());
        let is_new = self.members.insert(owner, side.clone()) != Some(side);
        if is_new {
            let entries: Vec<EntryKey> = agent.entry_keys(owner).collect();
            entries.iter().for_each(|entry| self.handle_entry(owner, entry));
        }
    }

    /// Accepts an entry if its owner may write it: each side describes only itself, and subscribes only to the other.
    fn handle_entry(&mut self, owner: NodeKey, entry: &EntryKey) {
        let (Some(agent), Some(key)) = (&self.agent, LinkedKey::of(entry)) else { return };
        let Some((side, _)) = self.members.get(&owner) else { return };
        let other = if *side == self.own { &self.remote } else { &self.own };
        let about = if matches!(key, LinkedKey::Wanted(..)) { other } else { side };
        let is_internal = matches!(key, LinkedKey::Silence(_));
        if is_internal || key.cluster() != Some(about) || (*side != self.own && *side != self.remote) {
            self.refused += 1;
            return;
        }
        self.entries.update(agent, owner, &key, entry);
        if self.entries.get_of(owner, &key).is_some_and(|body| !is_valid(&key, body)) {
            self.refused += 1;
            self.entries.forget(owner, &key);
            return;
        }
        if *side == self.remote {
            if matches!(key, LinkedKey::Wanted(..)) {
                // Describe the service again, with or without all instances.
                self.changed = None;
            }
            if let Some(warm_up) = &mut self.warm_up {
                warm_up.seen.insert(key.clone());
            }
            self.remote_changes.insert(key);
        } else if self.entries.needs_adoption(&key) {
            self.changed = None;
        }
    }

    // ---- this cluster, for the other one

    /// Exports the local cluster's changes and publishes its subscriptions, if this host is the writer.
    pub(super) fn write(
        &mut self,
        view: &View,
        subscriptions: &BTreeSet<ClusterPart>,
        host: &LinkSpeaker,
        now: Instant,
    ) {
        let Some(mut agent) = self.agent.take() else { return };
        if agent.is_leaving() {
            self.is_writer = false;
        } else {
            self.publish_candidacy(&mut agent, view, host, now);
            self.is_writer = host.is_up_to_date && agent.is_up_to_date() && self.is_selected_writer(&agent);
            self.collect_changes(view);
            if self.is_writer {
                self.publish_subscriptions(&mut agent, subscriptions, now);
                if self.has_changes() && self.export_at <= now {
                    self.export(&mut agent, view, now);
                    self.publish_candidacy(&mut agent, view, host, now);
                }
            }
            agent.send_entries(now);
        }
        self.agent = Some(agent);
        self.drain_events();
    }

    /// Publishes this host's count of live local members, which makes it a candidate for writer. A new speaker waits for
    /// the pool's catalog first, or the others would defer to it while its sync waits for a failed member.
    fn publish_candidacy(&mut self, agent: &mut Agent, view: &View, host: &LinkSpeaker, now: Instant) {
        let own = agent.identity().name.key();
        let key = LinkedKey::State(Arc::clone(&self.own));
        let known = self.entries.get_of(own, &key).and_then(|body| decode::<LinkState>(body).ok());
        if known.is_none() && !agent.is_up_to_date() {
            return;
        }
        // The number decides who writes. Small changes would only cost datagrams.
        let has_count = self.entries.get_of(own, &key).map(ExportCount::of) == Some(self.exported);
        if has_count && known.is_some_and(|known| known.live.abs_diff(host.live) * 10 <= host.live) {
            return;
        }
        let state = LinkState {
            is_heard: true,
            silent_ms: 0,
            rtt_us: 0,
            live: host.live,
            services: u32::try_from(view.service_count()).unwrap_or(u32::MAX),
            speakers: Vec::new(),
            stale_after_ms: 0,
        };
        if let Some(entry) = key.to_entry() {
            agent.put_entry(entry, Some(own_body(&self.exported.encode_after(&state))), now);
        }
    }

    /// Whether this host is selected as its cluster's writer. The writer must see most of the cluster, because a host
    /// that is partitioned from it would export everything as failed.
    fn is_selected_writer(&self, agent: &Agent) -> bool {
        let key = LinkedKey::State(Arc::clone(&self.own));
        let live = |owner: NodeKey| {
            let state = self.entries.get_of(owner, &key).and_then(|body| decode::<LinkState>(body).ok());
            state.map_or(0, |state| state.live)
        };
        let own = agent.identity().name.key();
        let sides: Vec<(Member, u32)> = agent
            .members()
            .filter(|member| member.key == own || member.status == MemberStatus::Alive)
            .filter(|member| self.members.get(&member.key).is_some_and(|(side, _)| *side == self.own))
            .map(|member| {
                let live = live(member.key);
                (member, live)
            })
            .collect();
        let most = sides.iter().map(|(_, live)| *live).max().unwrap_or_default();
        // The local cluster often detects a speaker's failure before the pool does.
        let is_candidate =
            |member: &Member| member.key == own || self.local_candidates.contains(&member.addr);
        let eligible = sides.iter().filter(|(member, live)| live * 4 >= most * 3 && is_candidate(member));
        eligible.map(|(member, _)| member.key).min_by_key(|key| rank(*key, &self.remote)) == Some(own)
    }

    fn collect_changes(&mut self, view: &View) {
        let last = view.log().last();
        let since = std::mem::replace(&mut self.sequence, last);
        if !self.is_writer {
            (self.changed, self.exported) = (None, ExportCount::Pending);
        }
        let Some(names) = &mut self.changed else { return };
        let Some(changes) = view.log().after(since) else {
            self.changed = None;
            return;
        };
        for change in changes {
            match &change.service {
                Some(name) => drop(names.insert(Arc::clone(name))),
                // A node has another address or other tags.
                None => {
                    let node = view.node(change.node.as_str());
                    let instances = node.into_iter().flat_map(|node| node.instances.values());
                    names.extend(instances.map(|it| Arc::from(it.record.name().to_lowercase())));
                }
            }
        }
    }

    fn publish_subscriptions(&self, agent: &mut Agent, subscriptions: &BTreeSet<ClusterPart>, now: Instant) {
        let own = agent.identity().name.key();
        let key = |part: &ClusterPart| LinkedKey::Wanted(Arc::clone(&self.remote), part.clone());
        for part in subscriptions.iter().take(SUBSCRIPTIONS_MAX) {
            self.entries.set(agent, own, &key(part), Some(&[]), now);
        }
        let from = key(&ClusterPart::Nodes);
        let published = self.entries.keys_from(from).map_while(|key| match key {
            LinkedKey::Wanted(cluster, part) if *cluster == self.remote => Some((key, part)),
            _ => None,
        });
        for (key, _) in published.filter(|(_, part)| !subscriptions.contains(part)) {
            self.entries.set(agent, own, key, None, now);
        }
    }

    fn export(&mut self, agent: &mut Agent, view: &View, now: Instant) {
        self.export_at = now + EXPORT_INTERVAL_MIN;
        let own = agent.identity().name.key();
        let wanted = self.wanted();
        let all = self.changed.is_none();
        let bounds = self.spec.bounds;
        // `self.entries` reflects these writes only after the agent's events have been handled, so count them here.
        let mut count = self.services_of(&self.own);
        let names: BTreeSet<Arc<str>> = match self.changed.replace(BTreeSet::new()) {
            Some(names) => names,
            None => {
                let local = view.services().map(|service| Arc::from(service.name.as_str().to_lowercase()));
                let exported = self.entries.content(&self.own).filter_map(|key| match key {
                    LinkedKey::Service(_, name) | LinkedKey::Instance(_, name, _) => Some(Arc::clone(name)),
                    _ => None,
                });
                local.chain(exported).collect()
            }
        };
        for name in names {
            let key = LinkedKey::Service(Arc::clone(&self.own), Arc::clone(&name));
            let is_known = self.entries.get(&key).is_some();
            let is_allowed =
                self.spec.exports.allows(&name) && (is_known || (count as usize) < bounds.services);
            let service = is_allowed.then(|| export::service(view, &name)).flatten();
            let total = service.as_ref().map_or(0, |service| service.total());
            let is_whole = service.as_ref().is_some_and(|service| service.instances.len() == total);
            if self.entries.set(agent, own, &key, service.as_ref().map(encode).as_deref(), now) {
                count = count + u32::from(service.is_some()) - u32::from(is_known);
            }
            let mut instances = BTreeMap::new();
            if is_allowed && !is_whole && wanted.contains(&ClusterPart::Service(Arc::clone(&name))) {
                let described = export::instances(view, &name).take(bounds.instances);
                instances.extend(described.map(|(hash, instance)| (hash, encode(&instance))));
            }
            self.set_instances(agent, own, &name, &instances, now);
        }
        self.exported = ExportCount::Services(count);
        if all || wanted.contains(&ClusterPart::Nodes) {
            let nodes =
                wanted.contains(&ClusterPart::Nodes).then(|| export::nodes(view).take(bounds.instances));
            let nodes: BTreeMap<NodeKey, Vec<u8>> =
                nodes.into_iter().flatten().map(|(key, node)| (key, encode(&node))).collect();
            self.set_nodes(agent, own, &nodes, now);
        }
    }

    fn set_instances(
        &self,
        agent: &mut Agent,
        own: NodeKey,
        name: &Arc<str>,
        instances: &BTreeMap<u64, Vec<u8>>,
        now: Instant,
    ) {
        let key = |hash| LinkedKey::Instance(Arc::clone(&self.own), Arc::clone(name), hash);
        for (hash, body) in instances {
            self.entries.set(agent, own, &key(*hash), Some(body), now);
        }
        let known = self.entries.keys_from(key(0)).map_while(|known| match known {
            LinkedKey::Instance(cluster, of, hash) if *cluster == self.own && of == name => {
                Some((known, hash))
            }
            _ => None,
        });
        for (key, _) in known.filter(|(_, hash)| !instances.contains_key(hash)) {
            self.entries.set(agent, own, key, None, now);
        }
    }

    fn set_nodes(&self, agent: &mut Agent, own: NodeKey, nodes: &BTreeMap<NodeKey, Vec<u8>>, now: Instant) {
        let key = |node| LinkedKey::Node(Arc::clone(&self.own), node);
        for (node, body) in nodes {
            self.entries.set(agent, own, &key(*node), Some(body), now);
        }
        let known = self.entries.keys_from(key(NodeKey(0))).map_while(|known| match known {
            LinkedKey::Node(cluster, node) if *cluster == self.own => Some((known, node)),
            _ => None,
        });
        for (key, _) in known.filter(|(_, node)| !nodes.contains_key(node)) {
            self.entries.set(agent, own, key, None, now);
        }
    }
}
