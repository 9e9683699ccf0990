//! Decides with which keys and peers an agent starts, given its configuration and its data directory.
//!
//! The two can disagree: the host was moved, cloned or restored from a backup. A keyring spreads to anyone who has one of
//! its keys, so merging unrelated ones would join two clusters, or hand a new key to the holder of a leaked one. They are
//! therefore merged only if they are *related*: the key file has a key that the saved keyring accepts or has removed.
//!
//! Otherwise one of them wins. It cannot simply be the file, because an operator may roll out a new key file that no
//! member uses yet, and each restarted host would be alone. So the agent keeps its saved keyring until it finds a cluster
//! with the file's keys (`keys/key_search.rs`), or until its whole cluster has that file (`keys/file_rotation.rs`). Only on a
//! host that has never had a peer does the file win at once.

use super::{Agent, Config, FormerEnvelope, Identity, KeyHistory, Keyring};
use crate::model::{
    Instant, KeyId, KeyMaterial, KeyringError, LocalState, MigrationNotice, RememberedMember,
};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::net::SocketAddr;
use std::time::Duration;

/// What the data directory says about the host's cluster.
#[derive(Debug, Clone, Default)]
pub struct SavedMembership {
    /// The keyring.
    pub keyring: Option<Keyring>,
    /// The history of the keyring, if the release that wrote the directory saved it.
    pub key_history: Option<KeyHistory>,
    /// The cluster's name, if the release that wrote the directory saved it.
    pub cluster: Option<String>,
    /// The latest `former_until` that this host has seen pass, in milliseconds since 1970.
    pub passed_deadline: u64,
    /// The members to wait for, if the release that wrote the directory saved them.
    pub members: Option<Vec<RememberedMember>>,
}

/// What the configuration says about it.
#[derive(Debug, Clone)]
pub struct WantedMembership {
    /// The cluster's name.
    pub cluster: String,
    /// The keys of the key file, the primary one first.
    pub keys: Vec<KeyMaterial>,
    /// Whether a new host with this configuration could start without keys.
    pub allows_plaintext: bool,
    /// The `former_` settings.
    pub former: Option<FormerSettings>,
}

/// What the cluster was like before a migration.
#[derive(Debug, Clone)]
pub struct FormerSettings {
    /// `None` if the name stays.
    pub cluster: Option<String>,
    /// `None` if the keys stay; empty if there were none.
    pub keys: Option<Vec<KeyMaterial>>,
    /// The deadline, in milliseconds since 1970.
    pub until_unix_ms: u64,
}

/// Something that an operator should know about a start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartNote {
    /// There is no key file, but the agent encrypts with its saved keyring.
    KeyringWithoutFile,
    /// A key of the file is not accepted: because of this error, or with `None` because it was removed.
    KeyRefused(KeyId, Option<KeyringError>),
    /// A key of the file is not accepted because it has leaked.
    KeyLeaked(KeyId),
    /// The key that replaces a leaked one was in one keyring with it.
    NewKeyExposed,
    /// The host encrypted with this key, which the `former_` settings do not have.
    FormerKeyMismatch(KeyId),
    /// The host was in the cluster with this name, which is neither `cluster` nor `former_cluster`.
    FormerNameMismatch(String),
}

/// How an agent starts.
#[derive(Debug, Clone)]
pub struct StartDecision {
    /// The keyring of this run; `None` if it does not encrypt.
    pub keyring: Option<Keyring>,
    /// Whether the saved address book belongs to this run's cluster.
    pub keeps_address_book: bool,
    /// Whether the host has moved to a cluster with another name.
    pub has_moved: bool,
    /// What to tell the operator.
    pub notes: Vec<StartNote>,
    history: KeyHistory,
    /// The keys of the file, if the agent waits for a member that uses them.
    awaited: Vec<KeyMaterial>,
    /// The migration that is still open, with the former keyring.
    open: Option<(FormerSettings, Option<Keyring>)>,
    notice: Option<MigrationNotice>,
    passed_deadline: u64,
}

/// What an agent is built from, besides the [`StartDecision`].
#[derive(Debug)]
pub struct AgentParts {
    /// Its identity.
    pub identity: Identity,
    /// Its configuration.
    pub config: Config,
    /// Its registrations.
    pub local: LocalState,
    /// The addresses to join.
    pub address_book: Vec<SocketAddr>,
    /// 32 unpredictable bytes.
    pub secret: [u8; 32],
}

impl StartDecision {
    /// Decides. `unix_ms` is the wall clock.
    pub fn new(saved: &SavedMembership, wanted: &WantedMembership, unix_ms: u64) -> Self {
        let (file, former) = (wanted.keys.as_slice(), wanted.former.as_ref());
        let former_name = former.and_then(|former| former.cluster.as_ref());
        let has_moved =
            saved.cluster.as_ref().is_some_and(|it| *it != wanted.cluster && Some(it) != former_name);
        let former_keys = former.and_then(|former| former.keys.as_deref());
        let history = recall_history(saved, wanted, has_moved);
        let is_related = |ring: &&Keyring| {
            history.is_related(ring, file) || ring.is_related_to(former_keys.unwrap_or_default())
        };
        let related = saved.keyring.as_ref().filter(is_related);
        // A clock that has stepped back must not reopen a migration.
        let unix_ms = unix_ms.max(saved.passed_deadline);
        let passed = former.map(|former| former.until_unix_ms).filter(|until| *until <= unix_ms);
        let mismatches = find_mismatches(saved, wanted, has_moved);
        let mut decision = Self {
            keyring: None,
            keeps_address_book: !has_moved,
            has_moved,
            history,
            awaited: Vec::new(),
            open: None,
            notice: former.map(|former| MigrationNotice {
                cluster: wanted.cluster.clone(),
                changes_name: former.cluster.is_some(),
                changes_keys: former.keys.is_some(),
                is_mismatched: !mismatches.is_empty(),
                until_unix_ms: former.until_unix_ms,
            }),
            notes: mismatches,
            passed_deadline: saved.passed_deadline.max(passed.unwrap_or(0)),
        };
        let former_ring = match (former_keys, &saved.keyring) {
            (Some(keys), _) => {
                // The `former_` settings say which keys the cluster has, so a third keyring belongs to another one.
                decision.keeps_address_book &= saved.keyring.is_none() || related.is_some();
                let until = former.map_or(0, |former| former.until_unix_ms);
                decision.change_keys(related, keys, file, until, unix_ms)
            }
            (None, Some(ring)) if file.is_empty() && !(has_moved && wanted.allows_plaintext) => {
                decision.notes.push(StartNote::KeyringWithoutFile);
                decision.keyring = Some(ring.clone());
                Some(decision.keyring.clone())
            }
            (None, Some(ring)) if related.is_none() && decision.history.has_had_peer() => {
                (decision.keyring, decision.awaited) = (Some(ring.clone()), file.to_vec());
                Some(decision.keyring.clone())
            }
            (None, _) => {
                decision.take_file(related, file);
                Some(decision.keyring.clone())
            }
        };
        decision.keyring.iter().for_each(|ring| decision.history.follow(ring));
        decision.open = former.filter(|_| passed.is_none()).cloned().zip(former_ring);
        decision
    }

    /// Starts with the keys of the file, and with a saved keyring that is related to them.
    fn take_file(&mut self, related: Option<&Keyring>, file: &[KeyMaterial]) {
        let Some(mut ring) = related.cloned() else { return self.keyring = Keyring::new(file) };
        for (id, error) in ring.install_from_file(file, &self.history) {
            let is_leaked = ring.leaked().any(|(leaked, _)| leaked == id);
            self.notes.push(if is_leaked {
                StartNote::KeyLeaked(id)
            } else {
                StartNote::KeyRefused(id, error)
            });
        }
        self.keyring = Some(ring);
    }

    /// Chooses the keyring for a migration from the keys `former` to those of the `file`; either can be empty. Returns
    /// the former keyring, or `None` if the migration is refused.
    #[expect(clippy::option_option, reason = "a migration that goes ahead can have no former keyring")]
    fn change_keys(
        &mut self,
        related: Option<&Keyring>,
        former: &[KeyMaterial],
        file: &[KeyMaterial],
        until: u64,
        unix_ms: u64,
    ) -> Option<Option<Keyring>> {
        if former.is_empty() {
            self.take_file(related, file);
            return Some(None);
        }
        let in_file = |id: KeyId| file.iter().any(|key| key.id() == id);
        let leaked: Vec<(KeyId, u64)> = related.into_iter().flat_map(Keyring::leaked).collect();
        // Swapping the two key files calls a replacement off, but only before its deadline.
        if leaked.iter().any(|(id, deadline)| in_file(*id) && *deadline <= unix_ms) {
            self.take_file(related, file);
            return None;
        }
        let is_going_back = leaked.iter().any(|(id, _)| in_file(*id));
        let knows_new = related.is_some_and(|ring| ring.is_related_to(file)) && !is_going_back;
        let is_first_start = related.is_none_or(|ring| !has_replaced(ring, former, until));
        let unreplaced = related.filter(|ring| (!knows_new && is_first_start) || ring.accepts_any(former));
        if knows_new && unreplaced.is_none() {
            // An earlier run has replaced the keys.
            self.take_file(related, file);
        } else {
            self.notes.extend(knows_new.then_some(StartNote::NewKeyExposed));
            // Any key of the saved keyring may have travelled under a former one.
            self.keyring = Keyring::replacing(former, file, until.max(1));
        }
        if let Some(ring) = &mut self.keyring {
            let earlier = leaked.iter().map(|(id, _)| *id).filter(|id| !in_file(*id));
            // The former key file may lag behind a rotation, and then lacks the key that has leaked. Settings that were
            // left over from an earlier migration say nothing about later keys.
            let is_current = |ring: &&Keyring| until > unix_ms || ring.accepts_any(former);
            let saved = unreplaced.filter(is_current).into_iter().flat_map(Keyring::ids);
            ring.mark_leaked(
                former.iter().map(KeyMaterial::id).chain(saved.filter(|id| !in_file(*id))),
                until,
            );
            ring.mark_leaked(earlier, 0);
        }
        let Some(mut ring) = unreplaced.cloned() else { return Some(Keyring::new(former)) };
        ring.install_from_file(former, &KeyHistory::default());
        Some(Some(ring))
    }

    /// The keys of the file, if the agent waits for a member that uses them.
    pub fn awaited(&self) -> &[KeyMaterial] {
        &self.awaited
    }

    /// The former name, if that differs, and the former keyring of a migration that is still open.
    pub fn former(&self) -> Option<(Option<&str>, Option<&Keyring>)> {
        self.open.as_ref().map(|(former, ring)| (former.cluster.as_deref(), ring.as_ref()))
    }

    /// What to save as [`SavedMembership::key_history`].
    pub fn key_history(&self) -> Option<&KeyHistory> {
        self.keyring.as_ref().map(|_| &self.history)
    }

    /// What to save as [`SavedMembership::passed_deadline`].
    pub const fn passed_deadline(&self) -> u64 {
        self.passed_deadline
    }

    /// Builds the agent. `unix_ms` is the wall clock at `now`.
    pub fn build(self, parts: AgentParts, unix_ms: u64, now: Instant) -> Agent {
        let AgentParts { identity, config, local, address_book, secret } = parts;
        let (mut rng, own) = (StdRng::from_seed(secret), identity.cluster.clone());
        let mut agent = match self.keyring {
            Some(ring) => {
                Agent::sealed(identity, config, local, address_book, (ring, rng.random()), rng.random(), now)
            }
            None => Agent::new(identity, config, local, address_book, rng.random(), now),
        };
        if let Some((former, keyring)) = self.open {
            let until = now + Duration::from_millis(former.until_unix_ms.saturating_sub(unix_ms));
            let cluster = former.cluster.unwrap_or(own);
            agent.accept_former(FormerEnvelope { cluster, keyring, until }, rng.random(), now);
        }
        agent.change_keys(now, |keys, cx| {
            keys.set_history(self.history);
            keys.set_migration(self.notice, self.passed_deadline, cx);
            keys.await_keys(&self.awaited, rng.random(), cx);
        });
        agent.set_wall_clock(unix_ms, now);
        agent
    }
}

/// The history with which a run begins. Older data directories have none, so what their keyring may have forgotten is assumed to exist.
fn recall_history(saved: &SavedMembership, wanted: &WantedMembership, has_moved: bool) -> KeyHistory {
    let mut history = saved.key_history.clone().unwrap_or_default();
    let Some(ring) = &saved.keyring else { return KeyHistory::default() };
    history.follow(ring);
    let is_unknown = saved.key_history.is_none();
    let has_members = saved.members.as_ref().is_some_and(|members| !members.is_empty());
    history.set_has_had_peer(!has_moved && (is_unknown || has_members || history.has_had_peer()));
    let stays = !has_moved && wanted.former.is_none();
    if is_unknown && stays && ring.may_have_forgotten() && !ring.is_related_to(&wanted.keys) {
        history.set_doubtful(&wanted.keys);
    }
    history
}

/// Whether an earlier run has replaced these keys, with the deadline `until` or a later one.
fn has_replaced(ring: &Keyring, former: &[KeyMaterial], until: u64) -> bool {
    ring.leaked().any(|(id, deadline)| deadline >= until && former.iter().any(|key| key.id() == id))
}

/// Compares the `former_` settings with what the host really was. With a typo, or with swapped or outdated key files, a
/// migration would otherwise look finished although it has replaced nothing.
fn find_mismatches(saved: &SavedMembership, wanted: &WantedMembership, has_moved: bool) -> Vec<StartNote> {
    let Some(former) = wanted.former.as_ref().filter(|former| former.until_unix_ms > saved.passed_deadline)
    else {
        return Vec::new();
    };
    let name = saved.cluster.clone().filter(|_| has_moved && former.cluster.is_some());
    let key = saved.keyring.as_ref().zip(former.keys.as_deref()).filter(|(ring, keys)| {
        let has_changed = ring.is_related_to(&wanted.keys) && (keys.is_empty() || ring.is_related_to(keys));
        !keys.contains(ring.primary()) && !has_changed && !has_replaced(ring, keys, former.until_unix_ms)
    });
    let key = key.map(|(ring, _)| StartNote::FormerKeyMismatch(ring.primary().id()));
    name.map(StartNote::FormerNameMismatch).into_iter().chain(key).collect()
}
