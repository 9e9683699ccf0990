//! Random days of a held instance, compared with a model of what callers should get.
//!
//! The real agent core runs in virtual time, and each restart passes through the encoded files. `SIM_SEEDS` sets
//! the number of days.

use super::{MOMENT, author};
use crate::core::local::holders;
use crate::core::{Agent, Config, Event, Identity};
use crate::model::{
    CheckStatus, CheckTarget, FactTable, FileDefinitions, Generation, HolderClaim, HolderCommand,
    HolderPhase, HolderReceipt, HolderRole, InstanceId, Instant, LocalCommand, LocalState, ServiceDefinition,
    ServiceRecord,
};
use crate::node::clock::ClockReading;
use crate::node::definition::service_registration;
use crate::node::persist::holders::union;
use crate::node::persist::saved::SavedFactTable;
use crate::node::persist::{
    DataDir, DataDirError, HOLDERS, HoldersFile, Saved, StateAuthor, file_bytes, file_value,
};
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const TTL: Duration = Duration::from_secs(10);
const SECOND: Duration = Duration::from_secs(1);
const DEFINED_PORT: u16 = 80;

/// Where the definition of `web` comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DefinitionSource {
    Nowhere,
    File,
    Api,
}

/// What stays the same during a day.
#[derive(Debug, Clone, Copy)]
struct DayRules {
    source: DefinitionSource,
    /// Whether all holders name the id `web`. Otherwise each port is an instance.
    shares_id: bool,
    /// The share of holders that serve the definition as it is.
    attaching: f64,
    has_defined_ttl: bool,
    has_defined_check: bool,
}

/// A process as it really is.
#[derive(Debug)]
struct ModelHolder {
    /// Since the agent last started.
    has_new_heartbeat: bool,
    number: u64,
    port: u16,
    attaches: bool,
    has_check: bool,
    service: ServiceDefinition,
    phase: HolderPhase,
    is_running: bool,
    is_dismissed: bool,
    /// Until then nobody can know that it was killed.
    counts_until: Instant,
    receipt: Option<HolderReceipt>,
}

struct HolderDay {
    rules: DayRules,
    rng: SmallRng,
    agent: Agent,
    now: Instant,
    /// The oldest first.
    processes: Vec<ModelHolder>,
    /// The tag of the definition in its file, if the file has it.
    in_file: Option<&'static str>,
    /// The tag of the definition in effect.
    defined: Option<&'static str>,
    /// A definition without a TTL is healthy until its first holder comes.
    is_defined_healthy: bool,
    is_in_maintenance: bool,
    log: Vec<String>,
}

fn web() -> InstanceId {
    InstanceId::new("web").expect("valid")
}

fn parsed(body: &serde_json::Value) -> ServiceDefinition {
    service_registration(body.to_string().as_bytes()).expect("is valid")
}

fn tcp_check(port: u16) -> serde_json::Value {
    json!({"TCP": format!("127.0.0.1:{port}"), "Interval": "1s"})
}

fn agent_with(local: LocalState, now: Instant) -> Agent {
    let author = author(1);
    let identity = Identity {
        cluster: "test".to_owned(),
        name: author.node,
        id: author.node_id,
        addr: ([10, 0, 0, 1], 7946).into(),
        generation: author.generation,
        tags: Default::default(),
    };
    Agent::new(identity, Config::default(), local, Vec::new(), 0, now)
}

impl HolderDay {
    fn new(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let source = *[DefinitionSource::Nowhere, DefinitionSource::File, DefinitionSource::Api]
            .choose(&mut rng)
            .expect("there are some");
        let has_defined_ttl = rng.random_bool(0.7);
        let rules = DayRules {
            source,
            shares_id: source != DefinitionSource::Nowhere || rng.random(),
            attaching: [0.0, 0.5, 1.0][rng.random_range(0..3)],
            has_defined_ttl,
            has_defined_check: has_defined_ttl && rng.random(),
        };
        let mut day = Self {
            rules,
            rng,
            agent: agent_with(LocalState::default(), MOMENT.now),
            now: MOMENT.now,
            processes: Vec::new(),
            in_file: (source == DefinitionSource::File).then_some("v1"),
            defined: None,
            is_defined_healthy: false,
            is_in_maintenance: false,
            log: vec![format!("seed {seed}: {rules:?}")],
        };
        day.take_files();
        day.register("v1");
        day
    }

    // ---- the model

    fn listens(&self, port: u16) -> bool {
        self.processes.iter().any(|it| it.port == port && it.is_running && it.phase != HolderPhase::Starting)
    }

    /// The ports that callers should get.
    fn expected(&self) -> BTreeSet<u16> {
        let is_checked =
            |it: &ModelHolder| it.has_check || (self.defined.is_some() && self.rules.has_defined_check);
        let serving = self.processes.iter().filter(|it| {
            it.phase == HolderPhase::Ready
                && !it.is_dismissed
                && (it.is_running || self.now < it.counts_until)
                && (!it.attaches || self.defined.is_some())
                && (!is_checked(it) || self.listens(it.port))
        });
        let mut ports = serving.map(|it| it.port);
        match (self.is_in_maintenance, self.rules.shares_id) {
            (true, _) => BTreeSet::new(),
            (false, true) => {
                ports.next_back().or(self.is_defined_healthy.then_some(DEFINED_PORT)).into_iter().collect()
            }
            (false, false) => ports.collect(),
        }
    }

    fn set_defined(&mut self, tag: Option<&'static str>) {
        let is_held =
            self.processes.iter().any(|it| !it.is_dismissed && (it.is_running || self.now < it.counts_until));
        if self.defined.is_none() || tag.is_none() {
            self.is_defined_healthy = tag.is_some() && !self.rules.has_defined_ttl && !is_held;
        }
        self.defined = tag;
    }

    fn judge(&self) {
        let state = self.agent.local();
        let is_healthy = |record: &&Arc<ServiceRecord>| {
            state.checks.of(Some(&record.id)).all(|check| check.status != CheckStatus::Critical)
        };
        let got: BTreeSet<u16> = state.services.values().filter(is_healthy).map(|it| it.port).collect();
        let story = || {
            format!(
                "{}\n{:#?}\n{:#?}",
                self.log.join("\n"),
                self.processes,
                state.checks.values().collect::<Vec<_>>()
            )
        };
        assert_eq!(got, self.expected(), "{}", story());
        let record = state.services.get("web");
        if let Some(tag) = self.defined {
            let record = record.unwrap_or_else(|| panic!("the definition is gone\n{}", story()));
            assert!(record.tags == [tag] && record.meta["shoal-priority"] == "1", "{record:?}\n{}", story());
            let is_held = state.fact_table().get("web").is_some_and(|it| !it.holders.is_empty());
            assert!(is_held || **record == self.definition(tag).service, "{record:?}\n{}", story());
        } else if self.processes.iter().all(|it| it.is_dismissed) {
            assert!(state.services.is_empty() && state.checks.is_empty(), "something is left\n{}", story());
        }
    }

    // ---- the agent

    fn definition(&self, tag: &str) -> ServiceDefinition {
        let ttl = self.rules.has_defined_ttl.then(|| json!({"CheckID": "beat", "TTL": "10s"}));
        let checks: Vec<_> =
            ttl.into_iter().chain(self.rules.has_defined_check.then(|| tcp_check(DEFINED_PORT))).collect();
        parsed(&json!({"Name": "web", "Port": DEFINED_PORT, "Tags": [tag], "Priority": 1, "Checks": checks}))
    }

    fn take_files(&mut self) {
        let services = self.in_file.map(|tag| self.definition(tag)).into_iter().collect();
        let files = Arc::new(FileDefinitions { services, checks: Vec::new() });
        self.agent.apply(&LocalCommand::TakeFiles(files), self.now).expect("the files are valid");
        if self.rules.source == DefinitionSource::File {
            self.set_defined(self.in_file);
        }
    }

    fn register(&mut self, tag: &'static str) {
        if self.rules.source == DefinitionSource::Api {
            let definition = Box::new(self.definition(tag));
            assert!(
                self.operate(&LocalCommand::RegisterService { definition, replace_existing_checks: false })
            );
            self.set_defined(Some(tag));
        }
    }

    /// Applies an operator's command. Returns whether it was accepted.
    fn operate(&mut self, command: &LocalCommand) -> bool {
        self.agent.apply(command, self.now).is_ok()
    }

    /// Applies a holder's command. Now and then the agent is killed between the writes of its two files, and the holder
    /// repeats the command.
    fn hold(&mut self, command: &HolderCommand, may_tear: bool) {
        let tried = |day: &Self| {
            let before = day.agent.local().clone();
            let after = day.agent.dry_run_holder(&before, command, day.now);
            (after.unwrap_or_else(|error| panic!("{error}\n{}", day.log.join("\n"))), before)
        };
        let (mut after, mut before) = tried(self);
        if may_tear && self.rng.random_bool(0.1) {
            let (both, _) = union(before.fact_table(), after.fact_table());
            let has_state = self.rng.random();
            self.log
                .push(format!("  the agent is killed while it saves that; the state is saved: {has_state}"));
            self.restart(if has_state { &after } else { &before }, Some(&both), Duration::ZERO);
            (after, before) = tried(self);
        }
        assert!(self.agent.apply_checked(&before, after, self.now));
    }

    fn claim(&mut self, index: usize, found_port_closed: bool, may_tear: bool) {
        let process = &self.processes[index];
        let claim = HolderClaim {
            number: process.number,
            service: process.service.clone(),
            chooses_id: !self.rules.shares_id,
            attaches: process.attaches,
            phase: process.phase,
            status: CheckStatus::Passing,
            note: String::new(),
            owns_port: process.phase != HolderPhase::Starting,
            has_foreign_port: false,
            has_default_id: false,
            serves_udp: false,
            pid: 0,
            found_port_closed,
            receipt: process.receipt.clone(),
            unix_us: self.now.as_nanos() / 1_000,
        };
        self.hold(&HolderCommand::Claim(Box::new(claim.clone())), may_tear);
        let claim_response =
            holders::claim_response(self.agent.local(), &claim).expect("it was not released");
        let process = &mut self.processes[index];
        assert_eq!(
            claim_response.role == HolderRole::Dismissed,
            process.is_dismissed,
            "{}",
            self.log.join("\n")
        );
        (process.receipt, process.counts_until) = (Some(claim_response.receipt), self.now + TTL);
        process.has_new_heartbeat = true;
    }

    /// Starts a new agent on files with this content.
    fn restart(&mut self, state: &LocalState, fact_table: Option<&FactTable>, down: Duration) {
        let moment =
            |now: Instant| ClockReading { now, unix_ms: MOMENT.unix_ms + now.as_nanos() / 1_000_000 };
        let file = file_bytes(&Saved::new(author(1), state, Vec::new(), moment(self.now))).expect("encodes");
        let text = fact_table
            .map(|it| serde_json::to_string(&SavedFactTable::new(it, vec![Generation(1)])).expect("encodes"));
        let found = text.map(|text| serde_json::from_str(&text).expect("decodes"));
        for process in self.processes.iter_mut().filter(|it| self.now < it.counts_until) {
            if std::mem::take(&mut process.has_new_heartbeat) {
                process.counts_until = self.now + down + TTL;
            }
        }
        self.now += down;
        let (local, _) =
            HoldersFile::restore(&file_value(&file).expect("decodes"), found.as_ref(), moment(self.now));
        self.agent = agent_with(local, self.now);
        self.take_files();
    }

    /// Lets time pass, with a heartbeat of each process every second, and runs the checks.
    fn pass(&mut self, seconds: u32) {
        for _ in 0..seconds {
            let mut running: Vec<usize> =
                (0..self.processes.len()).filter(|it| self.processes[*it].is_running).collect();
            running.shuffle(&mut self.rng);
            running.into_iter().for_each(|index| self.claim(index, false, false));
            self.run_for(SECOND);
        }
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            while let Some(event) = self.agent.poll_event() {
                let Event::CheckDue { id, number, check } = event else { continue };
                let CheckTarget::Tcp { address, .. } = &check.target else { panic!("only TCP checks exist") };
                let port = address.rsplit(':').next().and_then(|port| port.parse().ok()).expect("has a port");
                let status = if self.listens(port) { CheckStatus::Passing } else { CheckStatus::Critical };
                self.agent.handle_finding(&id, number, status, "", self.now);
            }
            let Some((at, _)) = self.agent.poll_timeout().filter(|(at, _)| *at <= end) else { break };
            self.now = self.now.max(at);
            self.agent.handle_timeout(self.now);
        }
        self.now = end;
    }

    // ---- the events of a day

    fn start(&mut self) {
        let can_attach = self.in_file.or(self.defined).is_some();
        let attaches =
            self.rules.source != DefinitionSource::Nowhere && self.rng.random_bool(self.rules.attaching);
        if attaches && !can_attach {
            return;
        }
        let port =
            if attaches { DEFINED_PORT } else { self.rng.random_range(DEFINED_PORT..DEFINED_PORT + 3) };
        let has_check = !attaches && self.rng.random_bool(0.3);
        let number = self.rng.random_range(1..u64::MAX);
        self.log
            .push(format!("{number} starts at port {port}; attaches: {attaches}; has a check: {has_check}"));
        let ttl = (!attaches || !self.rules.has_defined_ttl)
            .then(|| json!({"CheckID": "service:web", "TTL": "10s"}));
        let checks: Vec<_> = ttl.into_iter().chain(has_check.then(|| tcp_check(port))).collect();
        let service =
            parsed(&json!({"Name": "web", "Port": if attaches { 0 } else { port }, "Checks": checks}));
        self.processes.push(ModelHolder {
            has_new_heartbeat: false,
            number,
            port,
            attaches,
            has_check,
            service,
            phase: HolderPhase::Starting,
            is_running: true,
            is_dismissed: false,
            counts_until: self.now,
            receipt: None,
        });
        let index = self.processes.len() - 1;
        self.claim(index, false, true);
        // A new holder brings back what a file defines.
        (self.defined, self.is_defined_healthy) = (self.in_file.or(self.defined), false);
        if !self.listens(port) {
            self.claim(index, true, false);
            let killed = self.processes.iter_mut().filter(|it| it.port == port && !it.is_running);
            killed.filter(|it| it.phase != HolderPhase::Starting).for_each(|it| it.counts_until = self.now);
        }
    }

    fn change_process(&mut self) {
        let running: Vec<usize> =
            (0..self.processes.len()).filter(|it| self.processes[*it].is_running).collect();
        let Some(&index) = running.choose(&mut self.rng) else { return };
        let ModelHolder { number, phase, .. } = self.processes[index];
        match (self.rng.random_range(0..10), phase) {
            (0..2, _) => {
                self.log.push(format!("{number} is killed"));
                self.processes[index].is_running = false;
            }
            (2..4, _) | (_, HolderPhase::Draining) => {
                self.log.push(format!("{number} exits"));
                self.hold(&HolderCommand::Release(number), true);
                self.processes.remove(index);
            }
            (4, _) | (5..7, HolderPhase::Ready) => self.advance(index, HolderPhase::Draining),
            (_, HolderPhase::Starting) => self.advance(index, HolderPhase::Ready),
            (_, HolderPhase::Ready) => {}
        }
    }

    fn advance(&mut self, index: usize, phase: HolderPhase) {
        self.log.push(format!("{} is {phase:?}", self.processes[index].number));
        self.processes[index].phase = phase;
        self.claim(index, false, true);
    }

    fn redefine(&mut self) {
        let tag = if self.rng.random() { "v1" } else { "v2" };
        // An attached holder without a definition would take over the description of another one.
        let may_remove = self.rules.attaching != 0.5 && self.rng.random_bool(0.3);
        self.in_file = (self.rules.source == DefinitionSource::File && !may_remove).then_some(tag);
        self.log.push(format!("reload with {:?}, or registration with {tag}", self.in_file));
        self.take_files();
        self.register(tag);
    }

    fn switch_maintenance(&mut self) {
        let enable = !self.is_in_maintenance;
        let is_possible = self.is_in_maintenance || self.agent.local().services.contains_key("web");
        if is_possible {
            self.log.push(format!("maintenance: {enable}"));
            let is_accepted =
                self.operate(&LocalCommand::ServiceMaintenance { id: web(), enable, reason: String::new() });
            assert!(is_accepted, "{}", self.log.join("\n"));
            self.is_in_maintenance = enable;
        }
    }

    fn deregister(&mut self) {
        let was_held = self.agent.local().fact_table().get("web").is_some();
        if self.operate(&LocalCommand::DeregisterService(web())) {
            self.log.push("deregistered".to_owned());
            self.is_in_maintenance &= was_held;
            self.set_defined(None);
            self.processes.iter_mut().for_each(|it| it.is_dismissed = true);
        }
    }

    fn restart_agent(&mut self) {
        let down = Duration::from_secs(*[0, 3, 12, 4_000].choose(&mut self.rng).expect("there are some"));
        self.log.push(format!("the agent is down for {down:?}"));
        let state = self.agent.local().clone();
        self.restart(&state, Some(state.fact_table()), down);
        // Before any heartbeat, although checks that ran for a holder in reserve have no result yet.
        if !self.rules.has_defined_check && self.processes.iter().all(|it| !it.has_check) {
            self.judge();
        }
    }

    fn lose_data_directory(&mut self) {
        self.log.push("the agent starts with an empty data directory".to_owned());
        let defined = self.defined;
        self.processes.retain(|it| it.is_running);
        (self.defined, self.is_in_maintenance) = (None, false);
        self.restart(&LocalState::default(), None, SECOND);
        defined.into_iter().for_each(|tag| self.register(tag));
    }

    fn step(&mut self) {
        match (self.rng.random_range(0..100), self.rules.shares_id) {
            (0..22, _) if self.processes.iter().filter(|it| it.is_running).count() < 4 => self.start(),
            (0..62, _) => self.change_process(),
            (62..70, _) => self.redefine(),
            (70..77, true) => self.switch_maintenance(),
            (77..81, true) => self.deregister(),
            (81..91, _) => self.restart_agent(),
            (91..93, _) => self.lose_data_directory(),
            (93..96, _) if self.processes.iter().all(|it| !it.is_running) => {
                self.log.push("two hours pass".to_owned());
                self.run_for(Duration::from_secs(if self.rules.has_defined_check { 60 } else { 7_200 }));
            }
            _ => self.pass(8),
        }
        self.pass(3);
        self.judge();
    }
}

#[test]
fn callers_get_the_newest_ready_holder_after_every_step_of_a_random_day() {
    for seed in shoal_testkit::seeds(0..2_000) {
        let mut day = HolderDay::new(seed);
        (0..30).for_each(|_| day.step());
    }
}

fn plain_claim(number: u64, name: &str) -> HolderCommand {
    HolderCommand::Claim(Box::new(HolderClaim {
        number,
        service: parsed(&json!({"Name": name})),
        chooses_id: false,
        attaches: false,
        phase: HolderPhase::Ready,
        status: CheckStatus::Passing,
        note: String::new(),
        owns_port: false,
        has_foreign_port: false,
        has_default_id: false,
        serves_udp: false,
        pid: 0,
        found_port_closed: false,
        receipt: None,
        unix_us: 0,
    }))
}

#[test]
fn expired_holder_leaves_nothing_behind_only_if_the_agent_went_down_during_its_drain() {
    for (phase, has_restarted, remaining) in
        [(HolderPhase::Ready, true, 1), (HolderPhase::Draining, false, 1), (HolderPhase::Draining, true, 0)]
    {
        let (HolderCommand::Claim(mut claim), mut state) = (plain_claim(1, "web"), LocalState::default())
        else {
            unreachable!("it is a claim")
        };
        claim.phase = phase;
        holders::apply(&mut state, &HolderCommand::Claim(claim), MOMENT.now).expect("is valid");
        if has_restarted {
            let place = super::dir();
            let dir = DataDir::open(place.path()).expect("opens");
            save(&mut HoldersFile::default(), &dir, &state, 1);
            state = load(&dir);
        }
        let mut agent = agent_with(state, MOMENT.now);

        agent.handle_timeout(MOMENT.now + TTL + SECOND);

        assert_eq!(agent.local().services.len(), remaining, "{phase:?}, restarted: {has_restarted}");
    }
}

#[test]
fn limits_the_holders_of_an_instance() {
    let mut state = LocalState::default();
    let refusal =
        (1..).find_map(|number| holders::apply(&mut state, &plain_claim(number, "web"), MOMENT.now).err());
    assert_eq!(
        refusal.expect("there is one").to_string(),
        "web already has 256 holders: expected at most that many"
    );
}

#[test]
fn forgets_the_oldest_dismissals_and_releases() {
    let mut state = LocalState::default();
    for number in 1..=2_000 {
        let id = InstanceId::new(format!("web-{number}")).expect("valid");
        holders::apply(&mut state, &plain_claim(number, id.as_str()), MOMENT.now).expect("claims");
        crate::core::local::apply(&mut state, &LocalCommand::DeregisterService(id), MOMENT.now)
            .expect("exists");
        holders::apply(&mut state, &HolderCommand::Release(number), MOMENT.now).expect("releases");
    }
    let released = (1..=2_000).filter(|number| state.fact_table().is_released(*number));
    assert_eq!((state.fact_table().dismissals().count(), released.min()), (1_024, Some(2_000 - 255)));
}

// ---- the file

/// A day with one ready holder at another port than the definition's.
fn day_with_holder() -> HolderDay {
    let is_fit = |day: &HolderDay| day.rules.source == DefinitionSource::Api && day.rules.attaching == 0.0;
    let days = (0..).map(HolderDay::new).filter(is_fit).map(|mut day| {
        day.start();
        day.advance(0, HolderPhase::Ready);
        day
    });
    let is_plain = |it: &ModelHolder| it.port != DEFINED_PORT && !it.has_check;
    days.into_iter().find(|day| is_plain(&day.processes[0])).expect("there is such a seed")
}

fn save(file: &mut HoldersFile, dir: &DataDir, state: &LocalState, generation: u64) {
    let saved = Saved::new(author(generation), state, Vec::new(), MOMENT);
    file.save_with_state(dir, (state.fact_table(), Generation(generation)), || dir.save(&saved))
        .expect("saves");
}

fn load(dir: &DataDir) -> LocalState {
    let found = dir.load_fact_table().expect("reads");
    HoldersFile::restore(&dir.load().expect("reads").expect("is there"), found.as_ref(), MOMENT).0
}

#[test]
fn file_of_holders_exists_only_while_there_are_any_and_heartbeats_do_not_write_it() {
    let (mut day, place) = (day_with_holder(), super::dir());
    let (dir, path) = (DataDir::open(place.path()).expect("opens"), place.path().join(HOLDERS));
    let mut file = HoldersFile::default();
    save(&mut file, &dir, day.agent.local(), 1);
    let inode = || std::os::unix::fs::MetadataExt::ino(&std::fs::metadata(&path).expect("is there"));
    let (_open, first) = (std::fs::File::open(&path), inode());
    day.pass(5);
    save(&mut file, &dir, day.agent.local(), 1);
    assert_eq!(inode(), first);
    day.hold(&HolderCommand::Release(day.processes[0].number), false);
    save(&mut file, &dir, day.agent.local(), 1);
    assert!(!path.exists());
}

#[test]
fn no_holder_survives_a_reboot() {
    let (day, place) = (day_with_holder(), super::dir());
    let dir = DataDir::open(place.path()).expect("opens");
    save(&mut HoldersFile::default(), &dir, day.agent.local(), 1);
    assert_eq!(load(&dir).services["web"].port, day.processes[0].port);
    let earlier = StateAuthor { boot_id: Some("an earlier boot"), ..author(1) };
    dir.save(&Saved::new(earlier, day.agent.local(), Vec::new(), MOMENT)).expect("saves");
    let rebooted = load(&dir);
    assert_eq!(rebooted.services["web"].port, DEFINED_PORT);
    assert!(rebooted.checks.values().any(|check| &*check.output == "TTL expired"));
}

#[test]
fn holders_are_ignored_once_an_earlier_release_has_written_the_state() {
    let (day, place) = (day_with_holder(), super::dir());
    let dir = DataDir::open(place.path()).expect("opens");
    save(&mut HoldersFile::default(), &dir, day.agent.local(), 1);
    dir.save(&Saved::new(author(2), &LocalState::default(), Vec::new(), MOMENT)).expect("saves");
    assert_eq!(load(&dir), LocalState::default());
}

#[test]
fn holders_still_fit_the_old_state_if_the_new_one_cannot_be_written() {
    let (day, place) = (day_with_holder(), super::dir());
    let dir = DataDir::open(place.path()).expect("opens");
    let mut file = HoldersFile::default();
    save(&mut file, &dir, day.agent.local(), 1);
    let fails = || Err(DataDirError::InUse { dir: place.path().to_owned(), holder: String::new() });
    assert!(file.save_with_state(&dir, (&FactTable::default(), Generation(2)), fails).is_err());
    assert!(load(&dir).fact_table().get("web").is_some_and(|it| it.definition.is_some()));
}

#[test]
fn damaged_file_of_holders_is_set_aside() {
    let place = super::dir();
    let dir = DataDir::open(place.path()).expect("opens");
    dir.replace(HOLDERS, &"{").expect("writes");
    assert!(dir.load_fact_table().expect("reads").is_none() && !place.path().join(HOLDERS).exists());
}
