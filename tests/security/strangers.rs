//! Addresses that have not shown that they receive: how much an agent sends to them in answer to datagrams
//! with a forged sender, and what replayed datagrams can still do.

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use shoal::sim::scenario::service;
use shoal_protocol::core::{Agent, Config, Identity, Keyring};
use shoal_protocol::model::{
    Generation, Instant, KeyMaterial, LocalCommand, LocalState, MemberStatus, NodeId, NodeKey, NodeName,
};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

fn addr(n: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], n))
}

fn victim(n: u16) -> SocketAddr {
    SocketAddr::from(([203, 0, 113, 1], n))
}

fn identity(n: u16, generation: u64) -> Identity {
    Identity {
        cluster: "shoal".to_owned(),
        name: NodeName::new(format!("n{n}")).expect("valid"),
        id: NodeId::from_random(u128::from(n)),
        addr: addr(n),
        generation: Generation(generation),
        tags: BTreeMap::new(),
    }
}

fn agent(n: u16, generation: u64, sealed: bool) -> Agent {
    let identity = identity(n, generation);
    let (config, local, seed) = (Config::default(), LocalState::default(), generation + u64::from(n));
    if !sealed {
        return Agent::new(identity, config, local, Vec::new(), seed, Instant::START);
    }
    let ring = Keyring::new(&[KeyMaterial::from_bytes([7; 32])]).expect("has a key");
    let nonces = SmallRng::seed_from_u64(generation << 16 | u64::from(n)).random();
    Agent::sealed(identity, config, local, Vec::new(), (ring, nonces), seed, Instant::START)
}

fn key(n: u16) -> NodeKey {
    identity(n, 1).name.key()
}

/// Agents on a network that delivers at once and records everything.
struct Net {
    now: Instant,
    agents: BTreeMap<SocketAddr, Agent>,
    recorded: Vec<(SocketAddr, SocketAddr, Vec<u8>)>,
    /// Bytes sent to addresses without an agent.
    reflected: BTreeMap<SocketAddr, u64>,
    /// The victim and the choices of an attacker who copies datagrams in flight.
    eavesdropper: Option<(IpAddr, SmallRng)>,
    /// The size of the one copy that was sent in each victim's name.
    spoofed: BTreeMap<SocketAddr, u64>,
}

impl Net {
    fn new(count: u16, sealed: bool) -> Self {
        let mut net = Self {
            now: Instant::START,
            agents: BTreeMap::new(),
            recorded: Vec::new(),
            reflected: BTreeMap::new(),
            eavesdropper: None,
            spoofed: BTreeMap::new(),
        };
        for n in 1..=count {
            let mut agent = agent(n, 1_000, sealed);
            agent.join(&[addr(1)], net.now);
            net.agents.insert(addr(n), agent);
        }
        net
    }

    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now += Duration::from_millis(2);
            let now = self.now;
            for agent in self.agents.values_mut() {
                if agent.poll_timeout().is_some_and(|(at, _)| at <= now) {
                    agent.handle_timeout(now);
                }
            }
            self.deliver();
        }
    }

    fn deliver(&mut self) {
        loop {
            let mut flying = Vec::new();
            for (from, agent) in &mut self.agents {
                while let Some(out) = agent.poll_datagram() {
                    flying.push((*from, out.to, out.bytes));
                }
                while agent.poll_event().is_some() {}
            }
            if flying.is_empty() {
                return;
            }
            for (from, to, bytes) in flying {
                self.spoof(&bytes);
                let now = self.now;
                match self.agents.get_mut(&to) {
                    Some(agent) => agent.handle_datagram(from, &bytes, now),
                    None => *self.reflected.entry(to).or_default() += bytes.len() as u64,
                }
                self.recorded.push((from, to, bytes));
            }
        }
    }

    /// May send this datagram or an earlier one to any agent, in a new victim's name. The copy overtakes the original.
    fn spoof(&mut self, in_flight: &[u8]) {
        let Some((victim, rng)) = &mut self.eavesdropper else { return };
        let bytes = match (rng.random_range(0..6), self.recorded.choose(rng)) {
            (0 | 1, _) => in_flight,
            (2, Some((_, _, earlier))) => earlier,
            _ => return,
        };
        let port = u16::try_from(1_000 + self.spoofed.len()).expect("few datagrams");
        let from = SocketAddr::new(*victim, port);
        self.spoofed.insert(from, bytes.len() as u64);
        self.agents.values_mut().choose(rng).expect("has agents").handle_datagram(from, bytes, self.now);
    }

    fn send(&mut self, from: SocketAddr, to: SocketAddr, bytes: &[u8]) {
        let now = self.now;
        self.agents.get_mut(&to).expect("is there").handle_datagram(from, bytes, now);
    }

    fn known(&self, by: u16, of: u16) -> Option<(Generation, u16, MemberStatus)> {
        self.agents[&addr(by)].member(key(of)).map(|m| (m.generation, m.incarnation, m.status))
    }
}

/// Replays everything that four agents sent while they joined and worked to a fifth one, from addresses of a
/// victim. Returns the highest ratio of bytes sent to an address to bytes received in its name, and the total
/// of bytes sent.
fn reflected(sealed: bool, before: Duration) -> (f64, u64) {
    let mut net = Net::new(4, sealed);
    net.run(Duration::from_secs(20));
    let recorded = std::mem::take(&mut net.recorded);
    assert!(recorded.len() > 300, "{}", recorded.len());
    // The fifth agent did not run before, so it has seen none of these datagrams.
    let mut fresh = agent(5, 1_000, sealed);
    fresh.join(&[addr(1)], net.now);
    net.agents.insert(addr(5), fresh);
    net.run(before);
    net.reflected.clear();
    let mut came: BTreeMap<SocketAddr, u64> = BTreeMap::new();
    for (n, (_, _, bytes)) in (0_u16..).zip(recorded.iter().take(20_000)) {
        // Each from an address of its own, and all from a common one.
        for from in [victim(n.saturating_add(2)), victim(1)] {
            *came.entry(from).or_default() += bytes.len() as u64;
            net.send(from, addr(5), bytes);
        }
        net.deliver();
    }
    net.run(Duration::from_secs(30));
    let worst = net.reflected.iter().filter(|(to, _)| to.ip() == victim(1).ip()).map(|(to, sent)| {
        let came = came.get(to).copied().unwrap_or(0);
        *sent as f64 / came.max(1) as f64
    });
    let ratio = worst.fold(0.0, f64::max);
    let total: u64 = net.reflected.iter().filter(|(to, _)| to.ip() == victim(1).ip()).map(|(_, b)| b).sum();
    (ratio, total)
}

#[test]
fn reflects_at_most_three_times_the_received_bytes() {
    for sealed in [false, true] {
        for before in [Duration::from_millis(1), Duration::from_secs(10)] {
            let (ratio, total) = reflected(sealed, before);
            println!(
                "sealed: {sealed}, a member for {before:?}: {total} bytes reflected, at most {ratio:.2} times"
            );
            assert!(ratio <= 3.0, "{ratio} times (sealed: {sealed}, after {before:?})");
        }
    }
}

/// An agent sends the most while its tables differ from its peers', so this cluster never comes to rest. If there is a
/// `victim`, an eavesdropper replays datagrams from its ports.
fn changing_cluster(seed: u64, victim: Option<IpAddr>) -> Net {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut net = Net::new(4, true);
    net.eavesdropper = victim.zip(Some(SmallRng::from_rng(&mut rng)));
    for generation in 1_001..1_031 {
        let n = rng.random_range(1..=4);
        let mut chosen = net.agents.remove(&addr(n)).expect("is there");
        let event = rng.random_range(0..6);
        match event {
            0 | 1 => register_drained(&mut chosen, rng.random_range(1..20), net.now),
            2 => net.run(Duration::from_secs(rng.random_range(1..8))),
            3 => chosen.leave(net.now),
            4 => chosen.announce_restart(net.now),
            _ => {}
        }
        net.agents.insert(addr(n), chosen);
        net.run(Duration::from_millis(rng.random_range(2..3_000)));
        if event >= 3 {
            let mut restarted = agent(n, generation, true);
            restarted.join(&[1, 2, 3, 4].map(addr), net.now);
            net.agents.insert(addr(n), restarted);
        }
    }
    net.run(Duration::from_secs(30));
    net
}

#[test]
fn changing_cluster_reflects_at_most_three_times_any_datagram() {
    for seed in shoal_testkit::seeds(1..41) {
        let net = changing_cluster(seed, Some(victim(1).ip()));

        let answered = net.spoofed.iter().filter_map(|(to, came)| Some((*came, *net.reflected.get(to)?)));
        let (came, sent) =
            answered.max_by_key(|(came, sent)| 1_000 * sent / came).expect("some are answered");
        println!("at most {:.2} times", sent as f64 / came as f64);
        assert!(sent <= 3 * came, "a datagram of {came} bytes made agents send {sent}");
    }
}

/// Another port of a member's host looks like a translated port, so it can receive all of that member's traffic.
#[test]
fn replays_from_a_members_host_do_not_multiply_the_clusters_traffic() {
    let traffic = |net: &Net| net.recorded.iter().map(|(.., bytes)| bytes.len() as u64).sum::<u64>();
    for seed in shoal_testkit::seeds(1..11) {
        let undisturbed = changing_cluster(seed, None);
        let attacked = changing_cluster(seed, Some(addr(1).ip()));

        let replayed: u64 = attacked.spoofed.values().sum();
        let added = traffic(&attacked).saturating_sub(traffic(&undisturbed));
        println!("{:.2} times", added as f64 / replayed as f64);
        assert!((1..=3 * replayed).contains(&added), "{replayed} replayed bytes added {added}");
    }
}

fn register_drained(agent: &mut Agent, count: usize, now: Instant) {
    for number in 0..count {
        let definition = Box::new(service(&format!("web-{number}"), "web"));
        let id = definition.service.id.clone();
        let register = LocalCommand::RegisterService { definition, replace_existing_checks: true };
        let drain = LocalCommand::ServiceMaintenance { id, enable: true, reason: "upgrade".to_owned() };
        for command in [register, drain] {
            agent.apply(&command, now).expect("is valid");
        }
    }
}

#[test]
fn join_requests_under_the_receivers_name_are_rate_limited() {
    let twin = Identity { id: NodeId::from_random(99), addr: addr(2), ..identity(1, 2_000) };
    let mut twin = Agent::new(twin, Config::default(), LocalState::default(), Vec::new(), 1, Instant::START);
    twin.join(&[addr(1)], Instant::START);
    twin.handle_timeout(Instant::START + Duration::from_secs(1));
    let request = twin.poll_datagram().expect("asks to join").bytes;
    let mut holder = agent(1, 1_000, false);

    let mut responses = 0;
    for _ in 0..1_000 {
        holder.handle_datagram(victim(1), &request, Instant::START);
        responses += std::iter::from_fn(|| holder.poll_datagram()).count();
    }

    assert_eq!(responses, 400, "the burst of one source");
}

#[test]
fn replayed_datagrams_never_set_a_node_back() {
    let mut net = Net::new(4, true);
    net.run(Duration::from_secs(10));
    // Agent 4 fails and comes back in a later generation. Agent 3 leaves and comes back as well.
    net.agents.remove(&addr(4));
    net.run(Duration::from_secs(40));
    assert_eq!(net.known(1, 4).map(|k| k.2), Some(MemberStatus::Failed));
    let now = net.now;
    net.agents.get_mut(&addr(3)).expect("is there").leave(now);
    net.run(Duration::from_secs(6));
    net.agents.remove(&addr(3));
    assert_eq!(net.known(1, 3).map(|k| k.2), Some(MemberStatus::Left));
    for n in [3, 4] {
        let mut back = agent(n, 2_000, true);
        back.join(&[addr(1)], net.now);
        net.agents.insert(addr(n), back);
    }
    net.run(Duration::from_secs(30));
    let recorded = std::mem::take(&mut net.recorded);
    let all = [1, 2, 3, 4];
    let before: Vec<_> = all.iter().flat_map(|by| all.map(|of| net.known(*by, of))).collect();
    assert!(before.iter().all(|k| k.is_some_and(|k| k.2 == MemberStatus::Alive)), "{before:?}");
    // Replay all datagrams to all agents, from the original address and from others.
    for (n, (from, _, bytes)) in recorded.iter().enumerate() {
        for to in all {
            if addr(to) != *from {
                net.send(if n % 3 == 0 { victim(9) } else { *from }, addr(to), bytes);
            }
        }
        if n % 50 == 0 {
            net.run(Duration::from_millis(10));
        }
        for (at, (by, of)) in all.iter().flat_map(|by| all.map(|of| (*by, of))).enumerate() {
            if n % 50 == 0 {
                let (then, now) = (before[at].expect("alive"), net.known(by, of).expect("is known"));
                assert!(now.0 >= then.0, "{by} shows an earlier generation of {of}: {now:?} after {then:?}");
                assert_eq!(now.2, MemberStatus::Alive, "{by} of {of}, after {n} datagrams");
                assert!(now.0 > then.0 || now.1 >= then.1, "{by} of {of}: {now:?} after {then:?}");
            }
        }
    }
    net.run(Duration::from_secs(20));
    for by in all {
        assert_eq!(net.agents[&addr(by)].members().count(), 4);
        assert!(all.iter().all(|of| net.known(by, *of).is_some_and(|k| k.2 == MemberStatus::Alive)));
        let dropped = net.agents[&addr(by)].stats().dropped;
        assert!(dropped.get("replayed").copied().unwrap_or(0) > 100, "{dropped:?}");
    }
}
