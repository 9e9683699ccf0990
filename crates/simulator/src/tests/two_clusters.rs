//! Tests the guarantees of `SECURITY.md` about starts, on two clusters and a listener that has the first key of one of
//! them. Hosts move, are cloned, restored from backups and switched off, and their clocks step, while keys and names
//! change. `SIM_SEEDS` sets the number of runs.
//!
//! The hosts run on the engine without a [`World`](crate::World), whose oracle expects each host to stay in one cluster.

mod outages;

use crate::core::start::{AgentParts, FormerSettings, SavedMembership, StartDecision, WantedMembership};
use crate::core::{Agent, Config, Identity};
use crate::engine::Engine;
use crate::model::*;
use crate::process::HostProgram;
use crate::{Conditions, HostId, seed};
use rand::RngExt as _;
use rand::rngs::SmallRng;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const EPOCH_MS: u64 = 1_800_000_000_000;
const HOUR_MS: i64 = 3_600_000;
/// The hosts that the others join, one for each cluster. They never move, and are never off.
const ANCHORS: [u16; 2] = [1, 2];
const HOSTS: u16 = 6;
const LISTENER: u16 = 7;

const fn host_id(n: u16) -> HostId {
    HostId(n as usize - 1)
}

fn addr(n: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], n))
}

fn name(n: u16) -> NodeName {
    NodeName::new(format!("n{n}")).expect("is valid")
}

fn key(n: u16) -> NodeKey {
    name(n).key()
}

fn service(id: &str) -> LocalCommand {
    let (id, name) = (InstanceId::new(id).expect("is valid"), ServiceName::new("web").expect("is valid"));
    let definition = ServiceDefinition { service: ServiceRecord::new(id, name), checks: Vec::new() };
    LocalCommand::RegisterService { definition: Box::new(definition), replace_existing_checks: false }
}

fn has_service(agent: &Agent, owner: u16, id: &str) -> bool {
    agent.entry(key(owner), &EntryKey::Service(InstanceId::new(id).expect("is valid"))).is_some()
}

/// A data directory.
#[derive(Debug, Clone, Default)]
struct HostDisk {
    membership: SavedMembership,
    book: Vec<SocketAddr>,
    generation: Option<Generation>,
}

impl HostDisk {
    fn of(agent: &Agent) -> Self {
        let membership = SavedMembership {
            keyring: agent.keyring().cloned(),
            key_history: agent.key_history().cloned(),
            cluster: Some(agent.identity().cluster.clone()),
            passed_deadline: agent.passed_deadline(),
            members: None,
        };
        Self { membership, book: agent.address_book(), generation: Some(agent.identity().generation) }
    }
}

#[derive(Debug, Default)]
struct MovingHost {
    cluster: usize,
    disk: HostDisk,
    backups: Vec<HostDisk>,
    clock_error_ms: i64,
    /// The deadline with which it was started, and whether its clock has been right or fast since.
    deadline: Option<(u64, bool)>,
    /// The cluster names under which its agent can send, and when an agent last ran here with each name.
    names: Vec<String>,
    ran_as: BTreeMap<String, Instant>,
}

struct TwoClusters {
    engine: Engine<HostProgram>,
    rng: SmallRng,
    /// What a host of each cluster gets as its configuration when it starts.
    configs: [WantedMembership; 2],
    hosts: BTreeMap<u16, MovingHost>,
    /// The cluster for which each key was made.
    owners: BTreeMap<KeyId, usize>,
    /// The keys that were made after the listener's had leaked, and those that have leaked.
    secret: Vec<KeyId>,
    leaked: Vec<KeyMaterial>,
    log: Vec<String>,
}

impl TwoClusters {
    fn new(seed: u64) -> Self {
        let config = || WantedMembership {
            cluster: "shoal".to_owned(),
            keys: Vec::new(),
            allows_plaintext: false,
            former: None,
        };
        let mut rng = seed::stream(seed, "two clusters", 0);
        let conditions = Conditions {
            loss: [0.0, 0.0, 0.01, 0.03][rng.random_range(0..4)],
            duplicate: 0.01,
            reorder: 0.05,
            unreachable_reports: rng.random(),
            ..Conditions::default()
        };
        let mut world = Self {
            engine: Engine::new(seed, conditions),
            rng,
            configs: [config(), config()],
            hosts: BTreeMap::new(),
            owners: BTreeMap::new(),
            secret: Vec::new(),
            leaked: Vec::new(),
            log: vec![format!("seed {seed}")],
        };
        if world.rng.random() {
            world.configs[1].cluster = "production".to_owned();
        }
        for cluster in 0..2 {
            world.configs[cluster].keys = vec![world.new_key(cluster)];
        }
        for n in 1..=LISTENER {
            world.engine.add_host(addr(n), Config::default().max_datagram_bytes);
            world.hosts.insert(n, MovingHost { cluster: usize::from(n % 2 == 0), ..MovingHost::default() });
            world.start(n);
        }
        world.pass(2);
        world.hosts.values_mut().for_each(|host| host.backups.push(host.disk.clone()));
        world
    }

    fn new_key(&mut self, cluster: usize) -> KeyMaterial {
        let key = KeyMaterial::from_bytes(self.rng.random());
        self.owners.insert(key.id(), cluster);
        self.secret.extend((cluster == 1 || self.has_first_leaked()).then_some(key.id()));
        key
    }

    fn has_first_leaked(&self) -> bool {
        self.leaked.iter().any(|key| self.owners[&key.id()] == 0)
    }

    fn true_ms(&self) -> u64 {
        EPOCH_MS + self.engine.now().as_nanos() / 1_000_000
    }

    fn start(&mut self, n: u16) {
        self.engine.kill(host_id(n));
        let (true_ms, now) = (self.true_ms(), Instant::START);
        let host = self.hosts.get_mut(&n).expect("is a host");
        let (wanted, unix_ms) =
            (&self.configs[host.cluster], true_ms.saturating_add_signed(host.clock_error_ms));
        let decision = StartDecision::new(&host.disk.membership, wanted, unix_ms);
        let generation = Generation::plausible_for_new_run(host.disk.generation, unix_ms);
        let mut local = LocalState::default();
        crate::core::local::apply(&mut local, &service("own"), now).expect("is valid");
        let parts = AgentParts {
            identity: Identity {
                cluster: wanted.cluster.clone(),
                name: name(n),
                id: NodeId::from_random(n.into()),
                addr: addr(n),
                generation,
                tags: BTreeMap::new(),
            },
            config: Config::default(),
            local,
            address_book: if decision.keeps_address_book { host.disk.book.clone() } else { Vec::new() },
            secret: self.rng.random(),
        };
        let mut agent = decision.build(parts, unix_ms, now);
        agent.join(&[addr(ANCHORS[host.cluster])], now);
        let former_name = wanted.former.as_ref().and_then(|former| former.cluster.clone());
        host.names = former_name.into_iter().chain([wanted.cluster.clone()]).collect();
        host.deadline = wanted.former.as_ref().map(|former| (former.until_unix_ms, false));
        self.engine.start(host_id(n), HostProgram::Shoal(Box::new(agent), None, None));
    }

    fn running(&self, n: u16) -> Option<&Agent> {
        self.engine.host(host_id(n)).process.as_ref()?.agent()
    }

    fn agent(&self, n: u16) -> &Agent {
        self.running(n).expect("is running")
    }

    fn with<R>(&mut self, n: u16, command: impl FnOnce(&mut Agent, Instant) -> R) -> Option<R> {
        self.engine.call(host_id(n), |program, now| program.agent_mut().map(|agent| command(agent, now)))?
    }

    /// Lets time pass. Every second, agents read their clocks and save their state, and the guarantees are checked.
    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let until = self.engine.now() + SECOND;
            while self.engine.step(until).is_some() {}
            self.engine.events.clear();
            assert_eq!(self.engine.violation, None, "{}", self.story());
            for n in 1..=LISTENER {
                let unix_ms = self.true_ms().saturating_add_signed(self.hosts[&n].clock_error_ms);
                let saved = self.with(n, |agent, now| {
                    agent.set_wall_clock(unix_ms, now);
                    HostDisk::of(agent)
                });
                let (Some(saved), Some(host)) = (saved, self.hosts.get_mut(&n)) else { continue };
                host.deadline.iter_mut().for_each(|(_, knows)| *knows |= host.clock_error_ms >= 0);
                host.ran_as.extend(host.names.iter().map(|name| (name.clone(), until)));
                host.disk = saved;
            }
            self.judge();
        }
    }

    fn story(&self) -> String {
        self.log.join("\n")
    }

    fn judge(&self) {
        for (n, host) in &self.hosts {
            let Some(agent) = self.running(*n) else { continue };
            let ids = agent.keyring().expect("every agent encrypts").ids();
            let cluster = self.owners[&ids[0]];
            assert!(
                ids.iter().all(|id| self.owners[id] == cluster),
                "n{n} has keys of both clusters\n{}",
                self.story()
            );
            assert!(
                agent.member(key(ANCHORS[1 - cluster])).is_none(),
                "n{n} knows the other cluster\n{}",
                self.story()
            );
            assert!(
                !has_service(agent, ANCHORS[1 - cluster], "own"),
                "n{n} has its service\n{}",
                self.story()
            );
            let has_secret = ids.iter().any(|id| self.secret.contains(id));
            assert!(*n != LISTENER || !has_secret, "the listener has a new key\n{}", self.story());
            let started = self.engine.host(host_id(*n)).started;
            for peer in agent.heard_as_changed().iter().map(SocketAddr::port) {
                let last = self.hosts[&peer].ran_as.get(&agent.identity().cluster);
                let has_changed = last.is_some_and(|last| *last >= started);
                assert!(has_changed, "n{n} reports n{peer} as changed\n{}", self.story());
            }
            let is_over = host.deadline.is_some_and(|(until, knows)| knows && until <= self.true_ms());
            assert!(!is_over || agent.accepts_former_until().is_none(), "n{n} is late\n{}", self.story());
        }
    }

    fn is_migrating(&self, cluster: usize) -> bool {
        self.configs[cluster].former.as_ref().is_some_and(|former| former.until_unix_ms > self.true_ms())
    }

    fn change_keyring(&mut self, cluster: usize, command: &KeyringCommand) -> bool {
        self.with(ANCHORS[cluster], |agent, now| agent.change_keyring(command, now))
            .expect("is running")
            .is_ok()
    }

    fn rotate(&mut self, cluster: usize) {
        let (old, new) = (self.configs[cluster].keys[0].id(), self.new_key(cluster));
        let id = new.id();
        for command in [
            KeyringCommand::Install(new.clone()),
            KeyringCommand::Use { id, force: true },
            KeyringCommand::Remove { id: old, force: true },
        ] {
            assert!(self.change_keyring(cluster, &command), "{command:?}\n{}", self.story());
            self.pass(2);
        }
        self.configs[cluster].keys = vec![new];
    }

    fn migrate(&mut self, cluster: usize, is_leak: bool) {
        let until_unix_ms = self.true_ms() + self.rng.random_range(0..60_000);
        let mut former = FormerSettings { cluster: None, keys: None, until_unix_ms };
        if is_leak {
            self.leaked.extend(self.configs[cluster].keys.clone());
            let keys = vec![self.new_key(cluster)];
            former.keys = Some(std::mem::replace(&mut self.configs[cluster].keys, keys));
        } else {
            let name = if self.configs[cluster].cluster == "shoal" { "production" } else { "shoal" };
            former.cluster = Some(std::mem::replace(&mut self.configs[cluster].cluster, name.to_owned()));
        }
        self.configs[cluster].former = Some(former);
        self.start(ANCHORS[cluster]);
    }

    fn step(&mut self) {
        let (n, cluster) = (self.rng.random_range(3..=HOSTS), self.rng.random_range(0..2));
        let (source, backup) = (self.rng.random_range(1..=LISTENER), self.rng.random_range(0..100));
        let (step, is_migrating) = (self.rng.random_range(0..14), self.is_migrating(cluster));
        let backups = &self.hosts[if step == 1 { &source } else { &n }].backups;
        let backup = backups[backup % backups.len()].clone();
        let host = self.hosts.get_mut(&n).expect("is a host");
        let (what, restarts) = match step {
            0 => {
                host.cluster = 1 - host.cluster;
                ("moves", true)
            }
            1 | 2 => {
                host.disk = backup;
                // Old data directories do not have the name.
                host.disk.membership.cluster.take_if(|_| cluster == 0);
                (if step == 1 { "is cloned from another host" } else { "is restored" }, true)
            }
            3 => {
                host.backups.push(host.disk.clone());
                ("is backed up", false)
            }
            4 => {
                self.engine.kill(host_id(n));
                self.engine.set_powered(host_id(n), false);
                ("is switched off", false)
            }
            5 | 6 => {
                host.clock_error_ms = [0, 0, -3 * HOUR_MS, 3 * HOUR_MS][usize::from(source) % 4];
                ("has its clock stepped", step == 5)
            }
            7..=10 if !is_migrating => {
                self.log.push(format!(
                    "cluster {cluster}: {}",
                    ["rotation", "leak", "rename", "tidying"][step - 7]
                ));
                match step {
                    7 => self.rotate(cluster),
                    8 | 9 => self.migrate(cluster, step == 8),
                    _ => self.configs[cluster].former = None,
                }
                ("is left alone", false)
            }
            _ => ("restarts", true),
        };
        self.log.push(format!("at {:?} n{n} {what}", self.engine.now()));
        if restarts {
            self.start(n);
        }
        let everybody: Vec<SocketAddr> = (1..=HOSTS).map(addr).collect();
        self.with(LISTENER, |agent, now| agent.join(&everybody, now));
        let seconds = self.rng.random_range(1..6);
        self.pass(seconds);
    }

    /// Finishes all migrations, steps the clocks back, and checks where everybody is.
    fn finish(&mut self) {
        self.log.push("all hosts restart with right clocks".to_owned());
        self.hosts.values_mut().for_each(|host| host.clock_error_ms = 0);
        (1..=HOSTS).for_each(|n| self.start(n));
        self.pass(2);
        while self.is_migrating(0) || self.is_migrating(1) {
            self.pass(1);
        }
        self.log.push("some clocks step back, and their hosts restart".to_owned());
        for n in 3..=HOSTS {
            if self.rng.random() {
                self.hosts.get_mut(&n).expect("is a host").clock_error_ms = -3 * HOUR_MS;
                self.start(n);
            }
        }
        if let Some(key) = self.leaked.last().cloned() {
            let cluster = self.owners[&key.id()];
            assert!(!self.change_keyring(cluster, &KeyringCommand::Install(key)), "{}", self.story());
        }
        self.with(LISTENER, |agent, now| agent.apply(&service("forged"), now).expect("is valid"));
        self.pass(20);
        for (n, m) in (1..=HOSTS).flat_map(|n| (1..=HOSTS).map(move |m| (n, m))) {
            let agent = self.agent(n);
            let is_returned =
                agent.member(key(m)).is_some_and(|it| it.status.is_live()) && has_service(agent, m, "own");
            assert_eq!(
                is_returned,
                self.hosts[&n].cluster == self.hosts[&m].cluster,
                "n{m} at n{n}\n{}",
                self.story()
            );
            let is_fooled = self.has_first_leaked() && has_service(agent, LISTENER, "forged");
            assert!(!is_fooled, "n{n} believes the listener\n{}", self.story());
        }
    }
}

#[test]
fn clusters_never_merge_and_a_leaked_key_stays_replaced() {
    for seed in shoal_testkit::seeds(0..100) {
        let mut world = TwoClusters::new(seed);
        (0..25).for_each(|_| world.step());
        world.finish();
    }
}

#[test]
fn unused_key_file_causes_no_outage_and_is_never_sent() {
    let mut world = TwoClusters::new(0);
    let (old, new) = (world.configs[0].keys[0].id(), world.new_key(0));
    world.configs[0].keys = vec![new.clone()];
    for n in [1, 3, 5] {
        world.start(n);
        world.pass(30);
        assert_eq!(world.agent(n).awaited_keys(), [new.id()]);
        assert!([1, 3, 5].iter().all(|m| has_service(world.agent(n), *m, "own")));
    }
    // Nor does a reload of the same file send it.
    world.with(3, |agent, now| agent.add_file_keys(&[new], now));
    world.pass(5);
    assert!([1, 3, 5, LISTENER].iter().all(|n| world.agent(*n).keyring().expect("has one").ids() == [old]));
}

#[test]
fn host_whose_new_key_was_corrected_still_reaches_unchanged_hosts() {
    let mut world = TwoClusters::new(0);
    let (old, wrong) = (world.configs[0].keys[0].clone(), world.new_key(0));
    let (right, until) = (world.new_key(0), world.true_ms() + 3_600_000);
    for new in [wrong, right] {
        world.configs[0].keys = vec![new.clone()];
        world.configs[0].former =
            Some(FormerSettings { cluster: None, keys: Some(vec![old.clone()]), until_unix_ms: until });
        world.start(3);
        world.pass(20);
        let is_alive = |n| world.agent(3).member(key(n)).is_some_and(|it| it.status.is_live());
        assert!([1, 5].into_iter().all(is_alive), "with key {}", new.id());
    }
}

#[test]
fn lone_new_host_draws_nobody_out_of_a_cluster_whose_key_file_is_being_replaced() {
    for seed in shoal_testkit::seeds(0..40) {
        let mut world = TwoClusters::new(seed);
        let old = world.configs[0].keys[0].id();
        world.configs[0].keys = vec![world.new_key(0)];
        let (members, new_host) = ([1, 3, 5, LISTENER], 4);
        let (boots_at, lists_all) = (world.rng.random_range(0..6), world.rng.random());
        for step in 0..6 {
            let mut n = members[world.rng.random_range(0..3)];
            if step == boots_at {
                n = new_host;
                world.hosts.insert(n, MovingHost::default());
            }
            world.start(n);
            // As with a DNS name or a cloud API in `join`.
            if lists_all {
                world.with(n, |agent, now| agent.join(&[1, 3, 5, new_host].map(addr), now));
            }
            let seconds = world.rng.random_range(3..20);
            world.pass(seconds);
            for n in members {
                let agent = world.agent(n);
                assert_eq!(agent.keyring().expect("has one").ids(), [old], "seed {seed}, n{n}");
                assert!(members.iter().all(|m| has_service(agent, *m, "own")), "seed {seed}, n{n}");
            }
        }
    }
}

#[test]
fn host_follows_its_join_to_a_cluster_of_one() {
    for seed in shoal_testkit::seeds(0..20) {
        let mut world = TwoClusters::new(seed);
        for n in [4, 6] {
            world.engine.kill(host_id(n));
        }
        world.hosts.get_mut(&3).expect("is a host").cluster = 1;
        world.start(3);
        world.pass(10);
        assert!(has_service(world.agent(ANCHORS[1]), 3, "own"), "seed {seed}");
    }
}

#[test]
fn host_follows_a_single_member_that_has_replaced_the_key() {
    let mut world = TwoClusters::new(0);
    let (new, until_unix_ms) = (world.new_key(0), world.true_ms());
    let old = std::mem::replace(&mut world.configs[0].keys, vec![new.clone()]);
    world.configs[0].former = Some(FormerSettings { cluster: None, keys: Some(old), until_unix_ms });
    world.start(1);
    world.pass(15);
    world.configs[0].former = None;
    world.start(3);
    world.with(3, |agent, now| agent.join(&[1, 5].map(addr), now));
    world.pass(5);
    assert_eq!(world.agent(3).keyring().expect("has one").ids(), [new.id()]);
}

/// The hosts of the first cluster that an operator looks after. The listener has only the old key.
const STAFF: [u16; 3] = [1, 3, 5];

impl TwoClusters {
    /// Gives the first cluster a new key file, which the listener must never learn. Returns the ids of the old and the new key.
    fn replace_key_file(&mut self) -> (KeyId, KeyId) {
        let (old, new) = (self.configs[0].keys[0].id(), self.new_key(0));
        self.secret.push(new.id());
        self.configs[0].keys = vec![new.clone()];
        (old, new.id())
    }

    fn keys_of(&self, n: u16) -> Vec<KeyId> {
        self.agent(n).keyring().expect("has one").ids()
    }

    fn staff_is_together(&self) -> bool {
        STAFF.iter().all(|n| STAFF.iter().all(|m| has_service(self.agent(*n), *m, "own")))
    }
}

#[test]
fn cluster_rotates_to_the_key_file_of_all_its_members_and_loses_nothing() {
    for seed in shoal_testkit::seeds(0..100) {
        let mut world = TwoClusters::new(seed);
        world.with(LISTENER, Agent::leave);
        world.pass(3);
        let (old, new) = world.replace_key_file();
        for n in STAFF {
            assert!(STAFF.iter().all(|n| world.keys_of(*n) == [old]), "seed {seed}: too early");
            world.start(n);
            let seconds = world.rng.random_range(2..10);
            world.pass(seconds);
        }
        let generations = STAFF.map(|n| world.agent(n).identity().generation);
        for _ in 0..20 {
            world.pass(1);
            assert!(world.staff_is_together(), "seed {seed}");
        }
        assert!(STAFF.iter().all(|n| world.keys_of(*n) == [new]), "seed {seed}");
        assert_eq!(STAFF.map(|n| world.agent(n).identity().generation), generations, "seed {seed}");
    }
}

#[test]
fn rotation_to_the_key_file_survives_restarts_and_new_hosts_and_never_sends_the_key() {
    for seed in shoal_testkit::seeds(0..300) {
        let mut world = TwoClusters::new(seed);
        let old_file = world.configs[0].keys.clone();
        world.with(LISTENER, Agent::leave);
        world.pass(3);
        let (_, new) = world.replace_key_file();
        STAFF.into_iter().for_each(|n| world.start(n));
        // The steps begin after about four seconds, and take a few hundred milliseconds.
        let mut until = world.engine.now() + SECOND * 3;
        let mut has_listened = false;
        for _ in 0..3 {
            until += Duration::from_millis(world.rng.random_range(0..1_000));
            while world.engine.step(until).is_some() {}
            match world.rng.random_range(0..4) {
                0 => {
                    let new_file = std::mem::replace(&mut world.configs[0].keys, old_file.clone());
                    world.start(LISTENER);
                    (world.configs[0].keys, has_listened) = (new_file, true);
                }
                1 => {
                    world.hosts.insert(4, MovingHost::default());
                    world.start(4);
                }
                _ => {
                    let n = STAFF[world.rng.random_range(0..3)];
                    world.hosts.get_mut(&n).expect("is a host").disk = HostDisk::of(world.agent(n));
                    world.start(n);
                }
            }
        }
        world.pass(10);
        if has_listened {
            // As a member with the old file, it holds the rotation up, also for a while after it has failed.
            world.engine.kill(host_id(LISTENER));
            world.pass(15 * 60);
        }
        world.pass(60);
        assert!(STAFF.iter().all(|n| world.keys_of(*n) == [new]), "seed {seed}");
        assert!(world.staff_is_together(), "seed {seed}");
    }
}

#[test]
fn reinstalled_member_draws_nobody_out_of_a_rollout_and_returns_after_it() {
    for seed in shoal_testkit::seeds(0..40) {
        let mut world = TwoClusters::new(seed);
        world.with(LISTENER, Agent::leave);
        world.pass(3);
        let (old, new) = world.replace_key_file();
        let reinstalled_at = world.rng.random_range(0..2);
        for (step, n) in [3, 1].into_iter().enumerate() {
            if step == reinstalled_at {
                world.hosts.insert(5, MovingHost::default());
                world.start(5);
                let seconds = world.rng.random_range(1..30);
                world.pass(seconds);
            }
            assert!([1, 3].iter().all(|n| world.keys_of(*n) == [old]), "seed {seed}: too early");
            world.start(n);
            world.pass(3);
        }
        let generations = STAFF.map(|n| world.agent(n).identity().generation);
        world.pass(30);
        // The listener and the reinstalled host are half of the known hosts.
        world.with(1, |agent, now| agent.handle_search(crate::core::SearchInput::StopWaiting, now));
        world.pass(60);
        assert!(STAFF.iter().all(|n| world.keys_of(*n) == [new]) && world.staff_is_together(), "seed {seed}");
        assert_eq!(
            [1, 3].map(|n| world.agent(n).identity().generation),
            generations[..2],
            "seed {seed}: a move"
        );
    }
}

#[test]
fn minority_never_rotates_to_its_key_file_until_an_operator_says_so() {
    for (survivors, others_leave) in [(&[1][..], false), (&[1, 3], false), (&[1], true), (&[1, 3], true)] {
        let mut world = TwoClusters::new(0);
        for n in [1, 3, 5, LISTENER].into_iter().filter(|n| !survivors.contains(n)) {
            if others_leave {
                world.with(n, Agent::leave);
                world.pass(3);
            }
            world.engine.kill(host_id(n));
        }
        world.pass(60);
        let (old, new) = world.replace_key_file();
        // A joint restart forgets the failed members, and their addresses are soon asked only now and then.
        for n in survivors {
            world.start(*n);
            // Only the other survivor remembers those that have left.
            world.pass(if others_leave { 5 } else { 0 });
        }
        world.pass(600);
        assert!(survivors.iter().all(|n| world.keys_of(*n) == [old]));

        world.with(1, |agent, now| agent.handle_search(crate::core::SearchInput::StopWaiting, now));
        world.pass(5);
        assert!(survivors.iter().all(|n| world.keys_of(*n) == [new]));
    }
}

#[test]
fn key_file_that_is_older_than_the_history_needs_an_operators_word() {
    let mut world = TwoClusters::new(0);
    world.with(LISTENER, Agent::leave);
    world.pass(3);
    (0..20).for_each(|_| world.rotate(0));
    let (old, new) = world.replace_key_file();
    for n in STAFF {
        world.hosts.get_mut(&n).expect("is a host").disk.membership.key_history = None;
        world.start(n);
        world.pass(3);
    }
    world.pass(30);
    assert!(STAFF.iter().all(|n| world.keys_of(*n) == [old]));

    world.with(1, |agent, now| agent.handle_search(crate::core::SearchInput::StopWaiting, now));
    world.pass(5);
    assert!(STAFF.iter().all(|n| world.keys_of(*n) == [new]));
}

#[test]
fn key_file_that_has_missed_many_rotations_never_brings_its_key_back() {
    for has_history in [true, false] {
        let mut world = TwoClusters::new(0);
        world.with(LISTENER, Agent::leave);
        world.pass(3);
        let first_file = world.configs[0].keys.clone();
        (0..20).for_each(|_| world.rotate(0));
        let current = std::mem::replace(&mut world.configs[0].keys, first_file)[0].id();
        for n in STAFF {
            // Older data directories have no history.
            world.hosts.get_mut(&n).expect("is a host").disk.membership.key_history.take_if(|_| !has_history);
            world.start(n);
            world.pass(3);
        }
        world.pass(30);
        assert!(STAFF.iter().all(|n| world.keys_of(*n) == [current]), "{has_history}");
    }
}
