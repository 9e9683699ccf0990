//! Two clusters, and a listener that has the first key of one of them. Hosts move, are cloned, restored from backups and
//! switched off, and their clocks step, while keys and names change. `SIM_SEEDS` sets the number of runs.

use super::*;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use shoal_protocol::core::start::{
    AgentParts, FormerSettings, SavedMembership, StartDecision, StartNote, WantedMembership,
};
use shoal_protocol::model::{KeyId, KeyringCommand};

const SECOND: Duration = Duration::from_secs(1);
const EPOCH_MS: u64 = 1_800_000_000_000;
const HOUR_MS: i64 = 3_600_000;
/// The hosts that the others join, one for each cluster. They never move, and are never off.
const ANCHORS: [u16; 2] = [1, 2];
const HOSTS: u16 = 6;
const LISTENER: u16 = 7;

/// A data directory.
#[derive(Debug, Clone, Default)]
struct HostDisk {
    membership: SavedMembership,
    book: Vec<SocketAddr>,
    generation: Option<Generation>,
}

#[derive(Debug, Default)]
struct MovingHost {
    cluster: usize,
    disk: HostDisk,
    backups: Vec<HostDisk>,
    clock_error_ms: i64,
    /// The deadline with which it was started, and whether its clock has been right or fast since.
    deadline: Option<(u64, bool)>,
}

struct TwoClusters {
    net: Net,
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
        let config = || WantedMembership { cluster: "shoal".to_owned(), keys: Vec::new(), former: None };
        let mut world = Self {
            net: Net::of(0),
            rng: SmallRng::seed_from_u64(seed),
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
        EPOCH_MS + self.net.now.as_nanos() / 1_000_000
    }

    fn start(&mut self, n: u16) {
        let (true_ms, now) = (self.true_ms(), self.net.now);
        let host = self.hosts.get_mut(&n).expect("is a host");
        let (wanted, unix_ms) =
            (&self.configs[host.cluster], true_ms.saturating_add_signed(host.clock_error_ms));
        let decision = StartDecision::new(&host.disk.membership, wanted, unix_ms);
        let generation = Generation::plausible_for_new_run(host.disk.generation, unix_ms);
        let mut local = LocalState::default();
        shoal_protocol::core::local::apply(&mut local, &service("own"), now).expect("is valid");
        let parts = AgentParts {
            identity: Identity { cluster: wanted.cluster.clone(), ..identity(n, generation.0) },
            config: Config::default(),
            local,
            address_book: if decision.keeps_address_book { host.disk.book.clone() } else { Vec::new() },
            secret: self.rng.random(),
        };
        let mut agent = decision.build(parts, unix_ms, now);
        agent.join(&[addr(ANCHORS[host.cluster])], now);
        host.deadline = wanted.former.as_ref().map(|former| (former.until_unix_ms, false));
        self.net.agents.insert(addr(n), agent);
        self.net.drain(addr(n));
    }

    /// Lets time pass. Every second, agents read their clocks and save their state, and the guarantees are checked.
    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.net.run(SECOND);
            self.net.events.clear();
            let (true_ms, now) = (self.true_ms(), self.net.now);
            for (n, host) in &mut self.hosts {
                let Some(agent) = self.net.agents.get_mut(&addr(*n)) else { continue };
                agent.set_wall_clock(true_ms.saturating_add_signed(host.clock_error_ms), now);
                host.deadline.iter_mut().for_each(|(_, knows)| *knows |= host.clock_error_ms >= 0);
                let (keyring, cluster) = (agent.keyring().cloned(), Some(agent.identity().cluster.clone()));
                let membership =
                    SavedMembership { keyring, cluster, passed_deadline: agent.passed_deadline() };
                host.disk = HostDisk {
                    membership,
                    book: agent.address_book(),
                    generation: Some(agent.identity().generation),
                };
            }
            self.judge();
        }
    }

    fn story(&self) -> String {
        self.log.join("\n")
    }

    fn judge(&self) {
        for (n, host) in &self.hosts {
            let Some(agent) = self.net.agents.get(&addr(*n)) else { continue };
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
                !Net::has_service(agent, ANCHORS[1 - cluster], "own"),
                "n{n} has its service\n{}",
                self.story()
            );
            let has_secret = ids.iter().any(|id| self.secret.contains(id));
            assert!(*n != LISTENER || !has_secret, "the listener has a new key\n{}", self.story());
            let is_over = host.deadline.is_some_and(|(until, knows)| knows && until <= self.true_ms());
            assert!(!is_over || agent.accepts_former_until().is_none(), "n{n} is late\n{}", self.story());
        }
    }

    fn is_migrating(&self, cluster: usize) -> bool {
        self.configs[cluster].former.as_ref().is_some_and(|former| former.until_unix_ms > self.true_ms())
    }

    fn change_keyring(&mut self, cluster: usize, command: &KeyringCommand) -> bool {
        self.net.with(ANCHORS[cluster], |agent, now| agent.change_keyring(command, now)).is_ok()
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
                // Release 0663c49 did not save the name.
                host.disk.membership.cluster.take_if(|_| cluster == 0);
                (if step == 1 { "is cloned from another host" } else { "is restored" }, true)
            }
            3 => {
                host.backups.push(host.disk.clone());
                ("is backed up", false)
            }
            4 => {
                self.net.agents.remove(&addr(n));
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
        self.log.push(format!("at {:?} n{n} {what}", self.net.now));
        if restarts {
            self.start(n);
        }
        let everybody: Vec<SocketAddr> = (1..=HOSTS).map(addr).collect();
        self.net.with(LISTENER, |agent, now| agent.join(&everybody, now));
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
        self.net.with(LISTENER, |agent, now| agent.apply(&service("forged"), now)).expect("is valid");
        self.pass(20);
        for (n, m) in (1..=HOSTS).flat_map(|n| (1..=HOSTS).map(move |m| (n, m))) {
            let agent = self.net.agent(n);
            let is_returned = agent.member(key(m)).is_some_and(|it| it.status.is_live())
                && Net::has_service(agent, m, "own");
            assert_eq!(
                is_returned,
                self.hosts[&n].cluster == self.hosts[&m].cluster,
                "n{m} at n{n}\n{}",
                self.story()
            );
            let is_fooled = self.has_first_leaked() && Net::has_service(agent, LISTENER, "forged");
            assert!(!is_fooled, "n{n} believes the listener\n{}", self.story());
        }
    }
}

#[test]
fn clusters_never_merge_and_a_leaked_key_stays_replaced() {
    let seeds = std::env::var("SIM_SEEDS").map_or(100, |text| text.parse().expect("a number"));
    for seed in 0..seeds {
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
        assert_eq!(world.net.agent(n).awaited_keys(), [new.id()]);
        assert!([1, 3, 5].iter().all(|m| Net::has_service(world.net.agent(n), *m, "own")));
    }
    // Nor does a reload of the same file send it.
    world.net.with(3, |agent, now| agent.add_file_keys(&[new], now));
    world.pass(5);
    assert!(
        [1, 3, 5, LISTENER].iter().all(|n| world.net.agent(*n).keyring().expect("has one").ids() == [old])
    );
}

/// The settings that replace the key `former` with `new`.
fn wanted(new: &KeyMaterial, former: &KeyMaterial, until_unix_ms: u64) -> WantedMembership {
    WantedMembership {
        cluster: "shoal".to_owned(),
        keys: vec![new.clone()],
        former: Some(FormerSettings { cluster: None, keys: Some(vec![former.clone()]), until_unix_ms }),
    }
}

#[test]
fn key_that_the_former_key_file_lacks_is_reported_and_counts_as_leaked() {
    let [stale, used, new] = [1, 2, 3].map(|byte| KeyMaterial::from_bytes([byte; 32]));
    let mut rotated = Keyring::new(&[used.clone(), stale.clone()]).expect("has keys");
    rotated.remove(stale.id(), identity(1, 1).name.key()).expect("is not the primary key");
    let saved = SavedMembership { keyring: Some(rotated), ..SavedMembership::default() };
    let decision = StartDecision::new(&saved, &wanted(&new, &stale, 5_000), 0);
    assert_eq!(decision.notes, [StartNote::FormerKeyMismatch(used.id())]);
    assert!(decision.keyring.as_ref().expect("has one").leaked().any(|(id, _)| id == used.id()));
    let saved = SavedMembership { keyring: decision.keyring, ..saved };
    assert_eq!(StartDecision::new(&saved, &wanted(&new, &used, 5_000), 0).notes, []);
}

#[test]
fn host_whose_new_key_was_corrected_still_reaches_unchanged_hosts() {
    let mut world = TwoClusters::new(0);
    let (old, wrong) = (world.configs[0].keys[0].clone(), world.new_key(0));
    let (right, until) = (world.new_key(0), world.true_ms() + 3_600_000);
    for new in [wrong, right] {
        world.configs[0] = wanted(&new, &old, until);
        world.start(3);
        world.pass(20);
        let is_alive = |n| world.net.agents[&addr(3)].member(key(n)).is_some_and(|it| it.status.is_live());
        assert!([1, 5].into_iter().all(is_alive), "with key {}", new.id());
    }
}

#[test]
fn replacement_can_be_called_off_only_before_its_deadline() {
    let [old, new] = [1, 2].map(|byte| KeyMaterial::from_bytes([byte; 32]));
    let keyring = StartDecision::new(&SavedMembership::default(), &wanted(&new, &old, 5_000), 0).keyring;
    for (unix_ms, passed_deadline, key) in [(4_999, 0, &old), (5_000, 0, &new), (0, 5_000, &new)] {
        let saved = SavedMembership { keyring: keyring.clone(), cluster: None, passed_deadline };
        let back = StartDecision::new(&saved, &wanted(&old, &new, 9_000), unix_ms);
        assert_eq!(back.keyring.expect("has one").ids(), [key.id()], "at {unix_ms}");
    }
}

#[test]
fn leaked_key_that_an_earlier_release_installs_again_is_removed_everywhere() {
    let [old, new] = [1, 2].map(|byte| KeyMaterial::from_bytes([byte; 32]));
    let mut ours =
        Keyring::replacing(std::slice::from_ref(&old), std::slice::from_ref(&new), 5_000).expect("has one");
    // What such a release sends after `keyring install` and `keyring use`.
    let mut shared = ours.to_shared();
    for entry in shared.keys.iter_mut().filter(|entry| entry.material.is_none()) {
        (entry.material, entry.stamp.counter, entry.stamp.node) = (Some(old.clone()), 5_001, key(1));
        (shared.primary, shared.primary_stamp) = (old.clone(), entry.stamp);
    }
    let mut theirs = Keyring::from_shared(&shared).expect("is valid");
    assert!(ours.merge(&theirs) && theirs.merge(&ours));
    assert_eq!((ours.ids(), &theirs), (vec![new.id()], &ours));
    // The earlier release goes by the counters alone.
    let sent = ours.to_shared();
    assert!(
        sent.primary_stamp.counter > 5_001
            && sent.keys.iter().any(|it| it.material.is_none() && it.stamp.counter > 5_001)
    );
}

#[test]
fn absurd_generation_does_not_block_a_name() {
    let ceiling = Generation::max_at(EPOCH_MS).0;
    for absurd in [Generation::MAX.0, Generation::MAX.0 - 1, ceiling + 1_000_000, ceiling, ceiling - 1] {
        let mut net = Net::of(2);
        let pass = |net: &mut Net, seconds| {
            for _ in 0..seconds {
                let (now, unix_ms) = (net.now, EPOCH_MS + net.now.as_nanos() / 1_000_000);
                // The third agent stands for one of an earlier release while its generation is absurd.
                let is_careful = |it: &&mut Agent| it.identity().generation.0 != absurd;
                net.agents
                    .values_mut()
                    .filter(is_careful)
                    .for_each(|agent| agent.set_wall_clock(unix_ms, now));
                net.run(SECOND);
            }
        };
        pass(&mut net, 1);
        for generation in [absurd, Generation::plausible_for_new_run(None, EPOCH_MS).0] {
            net.start(3, generation);
            net.with(3, |agent, now| agent.join(&[addr(1)], now));
            pass(&mut net, 5);
        }
        net.with(3, |agent, now| agent.apply(&service("web"), now)).expect("is valid");
        pass(&mut net, 20);
        assert!(net.see_each_other() && net.all(|it| Net::has_service(it, 3, "web")), "after {absurd}");
    }
    assert!(Generation::plausible_for_new_run(Some(Generation::MAX), u64::MAX).0 < ceiling);
}
