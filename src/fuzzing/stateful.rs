//! One agent, an honest peer, and an attacker that sends arbitrary datagrams.
//!
//! The bytes choose what happens: registrations, the passage of time, which datagrams of the two agents
//! arrive, and what the attacker sends. A twin of the agent gets exactly the same inputs and must behave in
//! the same way. The two agents either seal their datagrams or do not. If they do, attackers have overheard
//! them, and may or may not have a key.

mod forgeries;
mod past;
mod sealed;

use super::input::Input;
use super::{CLUSTER, addr, one_agent};
use crate::core::{Agent, Event, Outgoing};
use crate::model::{
    CheckDefinition, CheckId, CheckKind, Entry, EntryKey, Generation, InstanceId, Instant, KeyId,
    LocalCommand, ServiceDefinition, ServiceName, ServiceRecord,
};
use crate::wire::seal::NONCE_BYTES;
use crate::wire::{ClusterHash, DatagramBuilder};
use forgeries::{any_addr, any_name, any_status, forged_frame};
use past::ShownHistory;
use sealed::Attackers;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

/// Limits of one run, so that none takes long.
const STEPS_MAX: usize = 300;
const TIME_MAX: Duration = Duration::from_secs(600);
/// Numbers of overheard datagrams that are kept: the last ones, and the first ones.
const OVERHEARD_MAX: usize = 64;
const RECORDED_MAX: usize = 256;
/// How often our agent may be restarted.
const RESTARTS_MAX: u8 = 8;
/// Maximum number of timeouts at one instant; more indicates a loop.
const TIMEOUTS_AT_ONCE_MAX: usize = 1_000;

const OURS: (&str, u16) = ("ours", 1);
const PEER: (&str, u16) = ("peer", 2);

/// Carries out the steps that the bytes describe, and checks the invariants after each of them.
pub fn agent(data: &[u8]) {
    let mut input = Input::new(data);
    let first = input.byte();
    let mut world = FuzzWorld::new(match (first / 2) % 3 {
        0 => Attackers::Plain,
        1 => Attackers::Outside,
        _ => Attackers::Inside,
    });
    world.drain();
    if first.is_multiple_of(2) {
        world.join();
    }
    for _ in 0..STEPS_MAX {
        if input.is_empty() {
            break;
        }
        world.step(&mut input);
        world.check();
    }
}

struct FuzzWorld {
    now: Instant,
    ours: Agent,
    /// Gets the same inputs as `ours`, and must reach the same state.
    twin: Agent,
    peer: Agent,
    to_ours: VecDeque<Vec<u8>>,
    to_peer: VecDeque<Vec<u8>>,
    overheard: VecDeque<Vec<u8>>,
    recorded: Vec<Vec<u8>>,
    attackers: Attackers,
    /// Nonces of the datagrams that this run of our agent has opened.
    opened: BTreeSet<[u8; NONCE_BYTES]>,
    accepted: BTreeSet<KeyId>,
    /// Keys that are no longer accepted, and since when.
    retired: BTreeMap<KeyId, Instant>,
    past_of_ours: ShownHistory,
    past_of_peer: ShownHistory,
    /// Generations in which our agent left the cluster.
    left: BTreeSet<Generation>,
    /// An operator declared that a member has left.
    forced: bool,
    /// Our agent has left.
    gone: bool,
    restarts_left: u8,
    /// Numbers of datagrams that our agent sent, of events that it reported, and of forgeries that were
    /// sealed.
    sent: u64,
    reported: u64,
    forgeries: u64,
    registered: BTreeMap<InstanceId, String>,
    runs: BTreeSet<(CheckId, u64)>,
    /// A forged claim to our agent's name has stopped it, and the user was informed.
    stopped: bool,
}

impl FuzzWorld {
    fn new(attackers: Attackers) -> Self {
        let start =
            |who: (&str, u16)| if attackers.seal() { sealed::first(who) } else { one_agent(who.0, who.1) };
        let [ours, twin] = [(); 2].map(|()| start(OURS));
        Self {
            now: Instant::START,
            ours,
            twin,
            peer: start(PEER),
            to_ours: VecDeque::new(),
            to_peer: VecDeque::new(),
            overheard: VecDeque::new(),
            recorded: Vec::new(),
            attackers,
            opened: BTreeSet::new(),
            accepted: BTreeSet::new(),
            retired: BTreeMap::new(),
            past_of_ours: ShownHistory::default(),
            past_of_peer: ShownHistory::default(),
            left: BTreeSet::new(),
            forced: false,
            gone: false,
            restarts_left: RESTARTS_MAX,
            sent: 0,
            reported: 0,
            forgeries: 0,
            registered: BTreeMap::new(),
            runs: BTreeSet::new(),
            stopped: false,
        }
    }

    /// Lets the two agents find each other before the attacker acts.
    fn join(&mut self) {
        self.both(|agent, now| agent.join(&[addr(PEER.1)], now));
        for _ in 0..8 {
            self.advance(Duration::from_millis(20));
            self.deliver(0);
        }
        assert_eq!(
            (self.ours.live_count(), self.peer.live_count()),
            (2, 2),
            "each agent knows the other one"
        );
    }

    fn both<T: PartialEq + std::fmt::Debug>(&mut self, mut act: impl FnMut(&mut Agent, Instant) -> T) -> T {
        let result = act(&mut self.ours, self.now);
        assert_eq!(result, act(&mut self.twin, self.now), "the twin returned another result");
        self.drain();
        result
    }

    fn step(&mut self, input: &mut Input<'_>) {
        // Agents that seal have further kinds of steps.
        let kinds = if self.attackers.seal() { 24 } else { 16 };
        match input.byte() % kinds {
            0 => self.register(input),
            1 => self.deregister(input),
            2 => self.heartbeat(input),
            3 => self.maintain(input),
            4 => self.advance(Duration::from_millis([1, 20, 300, 1_500, 10_000][input.below(5)])),
            5 => {
                let from = any_addr(input);
                let mut bytes = header();
                bytes.extend(input.bytes());
                self.receive_forged(from, &bytes);
            }
            6 => {
                let from = any_addr(input);
                let bytes = input.bytes();
                self.receive_forged(from, bytes);
            }
            7 | 8 => self.mutate(input),
            9 => {
                let at = any_addr(input);
                self.both(|agent, now| agent.handle_unreachable(at, now));
            }
            10 => {
                let at = any_addr(input);
                self.both(|agent, now| agent.join(&[at], now));
            }
            11 => {
                let (name, prune) = (any_name(input), input.flip());
                self.forced |= self.both(|agent, now| agent.force_leave(&name, prune, now)).is_ok();
            }
            12 => self.find(input),
            13 => self.deliver(input.below(8)),
            14 | 15 => {
                let from = any_addr(input);
                let mut datagram = DatagramBuilder::new(ClusterHash::of(CLUSTER), 1_400);
                for _ in 0..=input.below(3) {
                    datagram.push(&forged_frame(input));
                }
                self.receive_forged(from, &datagram.finish());
            }
            _ => self.sealed_step(input),
        }
    }

    /// Delivers a datagram that an attacker made without a key.
    fn receive_forged(&mut self, from: SocketAddr, bytes: &[u8]) {
        if self.attackers.seal() { self.outside(from, bytes) } else { self.receive(from, bytes) }
    }

    fn receive(&mut self, from: SocketAddr, bytes: &[u8]) {
        self.both(|agent, now| agent.handle_datagram(from, bytes, now));
    }

    fn register(&mut self, input: &mut Input<'_>) {
        let n = input.byte() % 40;
        let (id, name) = (instance(n), format!("web{}", input.byte() % 4));
        let checks = if input.flip() { Vec::new() } else { vec![ttl_check(&id)] };
        let definition = Box::new(ServiceDefinition { service: service(&id, &name), checks });
        let command = LocalCommand::RegisterService { definition, replace_existing_checks: false };
        if self.both(|agent, now| agent.apply(&command, now)).is_ok() {
            self.registered.insert(id, name);
        }
    }

    fn deregister(&mut self, input: &mut Input<'_>) {
        let id = instance(input.byte() % 40);
        let command = LocalCommand::DeregisterService(id.clone());
        if self.both(|agent, now| agent.apply(&command, now)).is_ok() {
            self.registered.remove(&id);
        }
    }

    fn heartbeat(&mut self, input: &mut Input<'_>) {
        let id = ttl_check(&instance(input.byte() % 40)).id;
        let command = LocalCommand::UpdateCheck { id, status: any_status(input), output: String::new() };
        let _ = self.both(|agent, now| agent.apply(&command, now));
    }

    fn maintain(&mut self, input: &mut Input<'_>) {
        let (id, enable) = (instance(input.byte() % 40), input.flip());
        let command = match input.byte() % 2 {
            0 => LocalCommand::ServiceMaintenance { id, enable, reason: String::new() },
            _ => LocalCommand::NodeMaintenance { enable, reason: String::new() },
        };
        let _ = self.both(|agent, now| agent.apply(&command, now));
    }

    fn find(&mut self, input: &mut Input<'_>) {
        let run = self.runs.pop_first();
        let (id, number) = run.unwrap_or_else(|| (ttl_check(&instance(0)).id, u64::from(input.byte())));
        let status = any_status(input);
        self.both(|agent, now| agent.handle_finding(&id, number, status, "", now));
    }

    /// Sends an overheard datagram again, possibly with some bytes changed.
    fn mutate(&mut self, input: &mut Input<'_>) {
        let from = any_addr(input);
        let at = usize::from(input.byte());
        let Some(original) = self.overheard.get(at % self.overheard.len().max(1)).cloned() else { return };
        let mut bytes = original.clone();
        for _ in 0..input.below(4) {
            let at = usize::from(u16::from_le_bytes([input.byte(), input.byte()])) % bytes.len();
            bytes[at] = input.byte();
        }
        if bytes == original { self.arrive(from, &bytes) } else { self.receive_forged(from, &bytes) }
    }

    /// Delivers the datagrams between the two agents, and drops one of every `lost`.
    fn deliver(&mut self, lost: usize) {
        for n in 1..=64 {
            let arrives = lost < 2 || n % lost != 0;
            if let Some(bytes) = self.to_ours.pop_front().filter(|_| arrives) {
                self.arrive(addr(PEER.1), &bytes);
            }
            if let Some(bytes) = self.to_peer.pop_front().filter(|_| arrives) {
                self.peer.handle_datagram(addr(OURS.1), &bytes, self.now);
                self.drain();
            }
        }
    }

    fn advance(&mut self, time: Duration) {
        let end = self.now + time;
        if end.since(Instant::START) > TIME_MAX {
            return;
        }
        let mut timeouts = 0;
        while let Some(at) = self.next().filter(|at| *at <= end) {
            timeouts = if at > self.now { 0 } else { timeouts + 1 };
            assert!(
                timeouts < TIMEOUTS_AT_ONCE_MAX,
                "endless timeouts at one instant: {:?}",
                self.ours.poll_timeout()
            );
            self.now = self.now.max(at);
            if self.ours.poll_timeout().is_some_and(|(at, _)| at <= self.now) {
                self.both(|agent, now| agent.handle_timeout(now));
            }
            if self.peer.poll_timeout().is_some_and(|(at, _)| at <= self.now) {
                self.peer.handle_timeout(self.now);
                self.drain();
            }
        }
        self.now = end;
    }

    fn next(&self) -> Option<Instant> {
        [&self.ours, &self.peer].into_iter().filter_map(|a| a.poll_timeout()).map(|(at, _)| at).min()
    }

    fn drain(&mut self) {
        let max = self.ours.config().max_datagram_bytes;
        loop {
            let (out, same) = (self.ours.poll_datagram(), self.twin.poll_datagram());
            assert_eq!(out, same, "the twin sent another datagram");
            let Some(Outgoing { to, bytes }) = out else { break };
            assert!(bytes.len() <= max, "a datagram of {} bytes, expected at most {max}", bytes.len());
            self.sent += 1;
            self.overhear(&bytes);
            if to == addr(PEER.1) && self.to_peer.len() < 256 {
                self.to_peer.push_back(bytes);
            }
        }
        while let Some(Outgoing { to, bytes }) = self.peer.poll_datagram() {
            self.overhear(&bytes);
            if to == addr(OURS.1) && self.to_ours.len() < 256 {
                self.to_ours.push_back(bytes);
            }
        }
        while self.peer.poll_event().is_some() {}
        loop {
            let (event, same) = (self.ours.poll_event(), self.twin.poll_event());
            assert_eq!(event, same, "the twin reported another event");
            // Not counted, because forged datagrams can cause this event.
            self.reported += u64::from(!matches!(event, None | Some(Event::KeyMissing(_))));
            match event {
                None => break,
                Some(Event::NameTaken { .. }) => self.stopped = true,
                Some(Event::CheckDue { id, number, .. }) => drop(self.runs.insert((id, number))),
                Some(_) => {}
            }
        }
    }

    fn overhear(&mut self, bytes: &[u8]) {
        if self.overheard.len() == OVERHEARD_MAX {
            self.overheard.pop_front();
        }
        self.overheard.push_back(bytes.to_vec());
        if self.recorded.len() < RECORDED_MAX {
            self.recorded.push(bytes.to_vec());
        }
    }

    fn check(&mut self) {
        if self.attackers.seal() {
            self.check_sealed();
        }
        let (ours, config) = (&self.ours, self.ours.config());
        assert_eq!(ours.root_digest(), self.twin.root_digest(), "the twin has another table");
        assert!(ours.members().count() <= config.max_members + 1, "{} members", ours.members().count());
        assert!(ours.owners().count() <= config.max_members + 1, "{} owners", ours.owners().count());
        let rumours_max = config.max_rumours + 2 * config.max_members;
        assert!(ours.rumours_waiting() <= rumours_max, "{} rumours", ours.rumours_waiting());
        assert!(ours.address_book().len() <= 256);
        assert_eq!(ours.stats().watchdog, 0, "the watchdog had to restart the probes");
        for owner in ours.owners() {
            let entries = ours.entry_keys(owner).count();
            // The limit does not include the node record and tombstones.
            assert!(entries <= config.max_entries_per_node + 128, "{entries} entries of one node");
        }
        let local: BTreeMap<InstanceId, String> =
            ours.local().services.iter().map(|(id, s)| (id.clone(), s.name.to_string())).collect();
        assert_eq!(local, self.registered, "the registrations changed without a command");
        if self.stopped || self.gone {
            return;
        }
        let own = ours.identity().name.key();
        for (id, name) in &self.registered {
            match ours.entry(own, &EntryKey::Service(id.clone())) {
                Some((_, _, Entry::Service(s))) if s.name.as_str() == name => {}
                other => panic!("{id} is registered as {name}, but the table contains {other:?}"),
            }
        }
    }
}

fn header() -> Vec<u8> {
    DatagramBuilder::new(ClusterHash::of(CLUSTER), 1_400).finish()
}

fn instance(n: u8) -> InstanceId {
    InstanceId::new(format!("s{n}")).expect("is an id")
}

fn service(id: &InstanceId, name: &str) -> ServiceRecord {
    ServiceRecord { port: 80, ..ServiceRecord::new(id.clone(), ServiceName::new(name).expect("is a name")) }
}

fn ttl_check(service: &InstanceId) -> CheckDefinition {
    CheckDefinition {
        name: "ttl".to_owned(),
        ..CheckDefinition::new(
            CheckId::new(format!("c{service}")).expect("is an id"),
            Some(service.clone()),
            CheckKind::Ttl { ttl: Duration::from_secs(2) },
        )
    }
}
