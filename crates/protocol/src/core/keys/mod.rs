//! The keys that datagrams are sealed with.
//!
//! [`Keys`] changes the cluster's [`keyring`], announces it to other members and merges what they send. `envelopes`
//! chooses how each datagram is opened and sealed: with [`sealing`], with the former name and keys during a migration
//! ([`transition`]), or by the [`key_search`] that looks for the keys of the key file. If the whole cluster has
//! that file, [`file_rotation`] switches to it.

mod envelopes;
pub(crate) mod file_rotation;
pub(crate) mod history;
mod key_search;
pub(crate) mod keyring;
pub(crate) mod sealing;
mod seen;
#[cfg(test)]
mod tests;
pub(crate) mod transition;

pub(crate) use envelopes::KeyEvidence;
pub(crate) use key_search::{KeySearchRound, is_key_search};

use crate::core::context::Cx;
use crate::core::deadline::{AgentTimer, earliest};
use crate::core::event::Event;
use crate::core::members::MemberList;
use crate::core::signal::Signal;
use crate::model::{
    Instant, KeyId, KeyMaterial, KeyringCommand, KeyringError, MigrationNotice, NodeKey, NodeRecord,
};
use crate::wire::Frame;
use crate::wire::frame::{Digest, Liveness};
use crate::wire::keyring::SharedKeyring;
use file_rotation::{
    FileRotation, RotationEvidence, RotationObstacle, RotationStep, SILENCE_MAX, SilentHost,
    URGENT_SILENCE_MAX,
};
use history::KeyHistory;
use key_search::KeySearch;
use keyring::Keyring;
use sealing::{MissingKey, Sealing};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;
use transition::Transition;

/// Waits between the rounds in which a changed keyring is sent to a few random members. The first round
/// starts at once. Members that the rounds miss notice the change by the digest in probes.
const ROUNDS_MS: [u64; 5] = [5, 20, 80, 320, 1_000];
/// Minimum time between two keyrings that are sent because of a differing digest.
const ANSWER_INTERVAL: Duration = Duration::from_millis(20);
/// Member names that an error lists.
const NAMES_MAX: usize = 5;

/// The keys that datagrams are sealed with, and the rounds in which a changed keyring is sent.
pub(crate) struct Keys {
    /// `None` if datagrams are not encrypted.
    sealing: Option<Sealing>,
    transition: Option<Box<Transition>>,
    /// The migration for which this agent is configured, even after its deadline.
    migration: Option<MigrationNotice>,
    /// The latest deadline of a migration that has passed, in milliseconds since 1970.
    passed_deadline: u64,
    /// `Some` while the key file is unrelated to the keyring.
    key_search: Option<Box<KeySearch>>,
    /// `Some` together with `key_search`.
    file_rotation: Option<FileRotation>,
    history: KeyHistory,
    /// The keys that the next start will have. `None` if the node saves nothing.
    durable: Option<Vec<KeyId>>,
    round: usize,
    round_due: Option<Instant>,
    /// When a keyring was last sent because of a differing digest.
    sent_at: Option<Instant>,
}

impl Keys {
    pub(crate) fn new(sealing: Option<Sealing>) -> Self {
        Self {
            sealing,
            transition: None,
            migration: None,
            passed_deadline: 0,
            key_search: None,
            file_rotation: None,
            history: KeyHistory::default(),
            durable: None,
            round: 0,
            round_due: None,
            sent_at: None,
        }
    }

    // ---- getters

    /// The keyring, or `None` if datagrams are not encrypted.
    pub(crate) fn keyring(&self) -> Option<&Keyring> {
        self.sealing.as_ref().map(Sealing::ring)
    }

    /// The ids of the accepted keys, the primary one first.
    pub(crate) fn ids(&self) -> Vec<KeyId> {
        self.sealing.as_ref().map(Sealing::ids).unwrap_or_default()
    }

    pub(crate) const fn history(&self) -> &KeyHistory {
        &self.history
    }

    pub(crate) fn rotation_obstacle(&self) -> Option<&RotationObstacle> {
        self.file_rotation.as_ref()?.obstacle()
    }

    /// Whether the agent accepts the keys of its file without having them in the keyring. Keyrings are neither sent nor
    /// merged meanwhile: a new host's keyring has the file's keys, and a merge would spread them under the old key.
    fn accepts_file(&self) -> bool {
        self.file_rotation.as_ref().is_some_and(|rotation| rotation.step() >= RotationStep::Accepting)
    }

    pub(crate) fn missing_key(&self) -> Option<MissingKey> {
        self.sealing.as_ref().and_then(|sealing| sealing.last_missing)
    }

    /// The keyring digest that accompanies probes, their answers and join requests.
    pub(crate) fn digest_frame(&self) -> Option<Frame> {
        self.keyring().map(|ring| Frame::KeyringDigest(Digest(ring.digest())))
    }

    /// Others switch to a key once all records list it, so a record omits a spare key that a restart would lose.
    fn announced_ids(&self) -> Vec<KeyId> {
        let mut ids = self.ids();
        if let (Some(durable), Some(&primary)) = (&self.durable, ids.first()) {
            ids.retain(|id| *id == primary || durable.contains(id));
        }
        ids
    }

    /// Adds the key ids and the migration to this node's record.
    pub(crate) fn describe(&self, node: &mut NodeRecord) {
        node.set_keys(&self.announced_ids());
        node.set_offered_keys(self.file_rotation.as_ref().map_or(&[], FileRotation::offer));
        self.migration.iter().for_each(|notice| notice.add_to(node));
    }

    /// Whether a live member has replaced this agent's keys with `key`.
    pub(crate) fn is_replacement(&self, key: KeyId, cluster: KeyEvidence<'_>, cx: &Cx) -> bool {
        let (own, live) = (self.ids(), cluster.members.iter(cx).filter(|member| member.status.is_live()));
        let mut records = live.filter_map(|member| cluster.catalog.node_record(member.key));
        records.any(|node| MigrationNotice::is_replacement(&node, &own, key))
    }

    /// Whether the host at `addr` is known to use the keys of the unrelated key file, as a reinstalled member does.
    pub(crate) fn has_seen_file_at(&self, addr: SocketAddr) -> bool {
        self.key_search.as_ref().is_some_and(|search| search.has_responded(addr))
    }

    /// How long a silent host still counts as a member in the rollout of a key file.
    pub(crate) fn silence_max(&self) -> Duration {
        if self.key_search.as_deref().is_some_and(KeySearch::has_responders) {
            URGENT_SILENCE_MAX
        } else {
            SILENCE_MAX
        }
    }

    /// Whether the member at `addr` was live when this agent last stopped.
    pub(crate) fn was_fellow(&self, addr: SocketAddr) -> bool {
        self.key_search.as_ref().is_some_and(|search| search.is_fellow(addr))
    }

    /// The hosts that a switch to the key file would lock out. One that has the file follows the switch when it returns.
    fn silent_hosts(&self, unknown: &[SocketAddr], cluster: KeyEvidence<'_>, cx: &Cx) -> Vec<SilentHost> {
        let Some(rotation) = &self.file_rotation else { return Vec::new() };
        let (peers, mut hosts) = (cluster.members.peers(), Vec::new());
        let (live, now) = (other_members(cluster, cx), cx.now);
        // A member that has just returned is live for SWIM, but is shown as failed until its table has arrived.
        for (key, peer) in
            peers.iter().filter(|(key, peer)| peer.state != Liveness::Left && !live.contains(key))
        {
            let node = cluster.catalog.node_record(key);
            let has_file = node.as_ref().is_some_and(|node| rotation.is_offered_by(node));
            let is_superseded = !peer.state.is_live() && peers.is_live_at(peer.addr);
            if !has_file && !is_superseded && !self.has_seen_file_at(peer.addr) {
                let name = node.map_or_else(|| peer.addr.to_string(), |node| node.name.to_string());
                hosts.push(SilentHost { name, silent_for: peer.in_state_for(now) });
            }
        }
        for addr in unknown.iter().filter(|addr| !self.has_seen_file_at(**addr)) {
            hosts.push(SilentHost { name: addr.to_string(), silent_for: now.since(rotation.began()) });
        }
        hosts
    }

    // ---- commands

    pub(crate) fn set_history(&mut self, history: KeyHistory) {
        self.history = history;
    }

    pub(crate) const fn note_peer(&mut self) {
        self.history.set_has_had_peer(true);
    }

    /// An operator says that the key file is right, and that the hosts that do not respond are gone.
    pub(crate) fn confirm_file(&mut self) {
        self.file_rotation.iter_mut().for_each(FileRotation::confirm);
    }

    pub(crate) fn set_durable(&mut self, ids: Vec<KeyId>, cx: &mut Cx) {
        let before = self.announced_ids();
        self.durable = Some(ids);
        if self.announced_ids() != before {
            cx.out.signal(Signal::KeysChanged);
        }
    }

    /// Refuses a change that would cut off live members, unless it is forced.
    pub(crate) fn change(
        &mut self,
        command: &KeyringCommand,
        cluster: KeyEvidence<'_>,
        cx: &mut Cx,
    ) -> Result<(), KeyringError> {
        if !cx.own.serves_host() {
            return Err(KeyringError::Leaving);
        }
        if self.accepts_file() {
            return Err(KeyringError::Rotating);
        }
        let mut ring = self.keyring().ok_or(KeyringError::Plaintext)?.clone();
        let own = cx.own.key();
        match command {
            KeyringCommand::Install(key) => {
                ring.install(key, own)?;
            }
            KeyringCommand::Use { id, force } => {
                ring.choose(*id, own)?;
                let (count, names) = members_where(|keys| !keys.contains(id), cluster, cx);
                if count > 0 && !force {
                    return Err(KeyringError::Missing { id: *id, count, names });
                }
            }
            KeyringCommand::Remove { id, force } => {
                ring.remove(*id, own)?;
                let (count, names) =
                    members_where(|keys| keys.first().is_none_or(|first| first == id), cluster, cx);
                if count > 0 && !force {
                    return Err(KeyringError::InUse { id: *id, count, names });
                }
            }
        }
        self.adopt(ring, cluster.members, cx);
        Ok(())
    }

    /// Follows a reloaded key file. Returns the keys that were not accepted. The keys of an unrelated file are never spread:
    /// they replace the keyring of a host that has never had a peer, and are ignored otherwise.
    pub(crate) fn add_from_file(
        &mut self,
        keys: &[KeyMaterial],
        members: &MemberList,
        cx: &mut Cx,
    ) -> Vec<(KeyId, Option<KeyringError>)> {
        let Some(mut ring) = self.keyring().cloned() else { return Vec::new() };
        let mut refused = Vec::new();
        if self.history.is_related(&ring, keys) {
            refused = ring.install_from_file(keys, &self.history);
        } else if let Some(replacement) = Keyring::new(keys).filter(|_| !self.history.has_had_peer()) {
            ring = replacement;
        } else {
            return refused;
        }
        // Other members may rely on the steps that this agent has taken.
        if !self.accepts_file() {
            self.stop_awaiting(cx);
            self.adopt(ring, members, cx);
        }
        refused
    }

    /// Takes the next step of the rotation to the key file, if it is safe. `absent` counts the hosts that may be the rest of
    /// the cluster, and is `None` without the cluster's catalog. `unknown` are the silent addresses of former members of which
    /// no agent remembers when they failed.
    pub(crate) fn review_file(
        &mut self,
        absent: Option<usize>,
        unknown: &[SocketAddr],
        cluster: KeyEvidence<'_>,
        cx: &mut Cx,
    ) {
        let (silent, silence_max) = (self.silent_hosts(unknown, cluster, cx), self.silence_max());
        let (Some(rotation), Some(search), Some(sealing)) =
            (&mut self.file_rotation, &self.key_search, &mut self.sealing)
        else {
            return;
        };
        let records =
            other_members(cluster, cx).into_iter().map(|key| cluster.catalog.node_record(key)).collect();
        let absent = absent.filter(|_| self.transition.is_none() && !search.may_switch());
        let (before, file) = (rotation.step(), search.keys().to_vec());
        rotation.review(&RotationEvidence { records, absent, silent, silence_max }, cx.now);
        let (old, new) = (sealing.ring().primary().id(), file[0].id());
        match rotation.step() {
            unchanged if unchanged == before => return,
            RotationStep::Starting | RotationStep::Offering => {}
            RotationStep::Accepting => sealing.set_unshared(file, old, cx.now),
            RotationStep::Using => sealing.set_unshared(file, new, cx.now),
            RotationStep::Done => {
                tracing::info!(
                    target: "shoal::core::agent",
                    %old, %new, "every member has this key file; the cluster now uses its keys, and has dropped the old ones"
                );
                let mut ring = sealing.ring().clone();
                ring.replace_all(&file, cx.own.key());
                self.stop_awaiting(cx);
                self.adopt(ring, cluster.members, cx);
            }
        }
        cx.out.signal(Signal::KeysChanged);
    }

    fn stop_awaiting(&mut self, cx: &mut Cx) {
        self.key_search = None;
        if self.file_rotation.take().is_some() {
            cx.out.signal(Signal::KeysChanged);
        }
    }

    // ---- frames

    /// `is_vouched_for` says whether the sender may be sent the keyring.
    pub(crate) fn handle_digest(
        &mut self,
        from: SocketAddr,
        theirs: Digest,
        is_vouched_for: bool,
        cx: &mut Cx,
    ) {
        let differs = self.keyring().is_some_and(|ring| ring.digest() != theirs.0);
        let lately = self.sent_at.is_some_and(|at| cx.now.since(at) < ANSWER_INTERVAL);
        if differs && !lately && is_vouched_for {
            self.answer(from, cx);
        }
    }

    /// `is_vouched_for` says whether the sender may be sent the keyring.
    pub(crate) fn handle_keyring(
        &mut self,
        from: SocketAddr,
        shared: &SharedKeyring,
        is_vouched_for: bool,
        members: &MemberList,
        cx: &mut Cx,
    ) {
        if self.accepts_file() {
            return;
        }
        let Some(ours) = self.keyring() else { return cx.out.count_drop("keyring_unasked") };
        let Some(theirs) = Keyring::from_shared(shared) else { return cx.out.count_drop("keyring_refused") };
        let mut merged = ours.clone();
        if merged.merge(&theirs) {
            tracing::info!(
                target: "shoal::core::agent",
                %from, keys = ?merged.ids(), "the cluster's keyring changed"
            );
            self.adopt(merged, members, cx);
        }
        // The sender lacks something that this agent has. After this answer both have the same keyring.
        if self.keyring().is_some_and(|ring| *ring != theirs) && is_vouched_for {
            self.answer(from, cx);
        }
    }

    // ---- time

    pub(crate) fn poll_timeout(&self, cx: &Cx) -> Option<(Instant, AgentTimer)> {
        let transition = self.transition.as_ref().map(|it| (it.next_deadline(), AgentTimer::Transition));
        let key_search = self.search_due().map(|at| (at, AgentTimer::KeyFile));
        let rotation = self.file_rotation.as_ref().map(|rotation| (rotation.due(), AgentTimer::KeyFile));
        earliest(&[self.round_due.map(|at| (at, AgentTimer::Keyring)), transition, key_search, rotation])
            .filter(|_| cx.own.serves_host())
    }

    pub(crate) fn handle_timeout(&mut self, members: &MemberList, cx: &mut Cx) {
        if !cx.own.serves_host() {
            return;
        }
        if self.round_due.is_some_and(|at| at <= cx.now) {
            self.run_round(members, cx);
        }
        self.run_transition(cx.now);
        if self.search_due().is_some_and(|at| at <= cx.now) {
            cx.out.signal(Signal::KeySearchDue);
        }
        if self.file_rotation.as_ref().is_some_and(|rotation| rotation.due() <= cx.now) {
            cx.out.signal(Signal::KeyFileReviewDue);
        }
    }

    fn search_due(&self) -> Option<Instant> {
        self.key_search.as_ref().filter(|_| !self.accepts_file()).map(|key_search| key_search.due())
    }

    // ---- spreading

    /// Switches to this keyring if it differs from the current one, has it saved, and announces it.
    fn adopt(&mut self, ring: Keyring, members: &MemberList, cx: &mut Cx) {
        let before = self.announced_ids();
        let Some(sealing) = self.sealing.as_mut().filter(|it| *it.ring() != ring) else { return };
        self.history.follow(&ring);
        let is_related = self.key_search.as_ref().is_some_and(|search| ring.is_related_to(search.keys()));
        sealing.set_ring(ring, cx.now);
        if is_related {
            self.stop_awaiting(cx);
        }
        cx.out.emit(Event::KeyringChanged);
        if self.announced_ids() != before {
            cx.out.signal(Signal::KeysChanged);
        }
        self.round = 0;
        self.run_round(members, cx);
    }

    /// Sends the keyring to a few members.
    fn run_round(&mut self, members: &MemberList, cx: &mut Cx) {
        self.round_due = ROUNDS_MS.get(self.round).map(|ms| cx.now + Duration::from_millis(*ms));
        self.round += 1;
        let Some(frame) = self.keyring_frame() else { return };
        for to in members.random_addrs(cx.config.gossip_fanout, &mut cx.rng) {
            cx.out.send(to, std::slice::from_ref(&frame));
        }
    }

    fn answer(&mut self, to: SocketAddr, cx: &mut Cx) {
        self.sent_at = Some(cx.now);
        if let Some(frame) = self.keyring_frame() {
            cx.out.send(to, &[frame]);
        }
    }

    fn keyring_frame(&self) -> Option<Frame> {
        self.keyring().filter(|_| !self.accepts_file()).map(|ring| Frame::Keyring(ring.to_shared()))
    }
}

/// The other live members. Unlike SWIM's peers, they include members that have announced a restart, which return with their
/// old keys.
fn other_members(cluster: KeyEvidence<'_>, cx: &Cx) -> BTreeSet<NodeKey> {
    let live =
        cluster.members.iter(cx).filter(|member| member.status.is_live() && member.key != cx.own.key());
    let restored = cluster.members.restored().iter().filter(|member| !member.status.is_gone());
    live.map(|member| member.key).chain(restored.map(|member| member.key)).collect()
}

/// Finds live members whose keys match `wrong`. Returns their number and the names of some. The keys come
/// from the members' own records, the primary key first. A member that publishes no keys has none.
fn members_where(wrong: impl Fn(&[KeyId]) -> bool, cluster: KeyEvidence<'_>, cx: &Cx) -> (usize, String) {
    let mut names = Vec::new();
    let mut count = 0;
    for key in other_members(cluster, cx) {
        let node = cluster.catalog.node_record(key);
        let keys = node.as_ref().and_then(NodeRecord::keys).unwrap_or_default();
        if wrong(&keys) {
            count += 1;
            if names.len() < NAMES_MAX {
                names.push(node.map_or_else(|| format!("{:016x}", key.0), |n| n.name.to_string()));
            }
        }
    }
    if count > names.len() {
        names.push("...".to_owned());
    }
    (count, names.join(", "))
}
