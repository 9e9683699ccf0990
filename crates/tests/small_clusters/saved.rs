//! The saved catalog under random writes, restarts and loss, which leave gaps and half-pulled generations in it.

use super::*;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use shoal_protocol::core::saved::{RestoredCatalog, UnsavedChanges};
use shoal_protocol::wire::codec;

const SECOND: Duration = Duration::from_secs(1);

struct SavedFile {
    of: u16,
    changes: UnsavedChanges,
    records: Vec<Vec<u8>>,
}

fn entries(agent: &Agent) -> BTreeMap<(NodeKey, EntryKey), PackedEntry> {
    let keys = (2..=3).map(key).flat_map(|owner| agent.entry_keys(owner).map(move |entry| (owner, entry)));
    keys.map(|key| (key.clone(), agent.packed_entry(key.0, &key.1).expect("is listed").2.clone())).collect()
}

/// The next run of an agent, with the same registrations.
fn successor(net: &Net, n: u16) -> Agent {
    let identity = identity(n, net.agent(n).identity().generation.0 + 1);
    Agent::new(
        identity,
        Config::default(),
        net.agent(n).local().clone(),
        (1..=3).map(addr).collect(),
        7,
        net.now,
    )
}

impl SavedFile {
    fn new(net: &Net, of: u16) -> Self {
        Self { of, changes: UnsavedChanges::new(net.agent(of), false), records: Vec::new() }
    }

    fn save(&mut self, net: &mut Net) {
        let events = std::mem::take(&mut net.events);
        let agent = net.agent(self.of);
        for (_, event) in events.into_iter().filter(|(at, _)| *at == addr(self.of)) {
            match event {
                Event::MemberChanged(key) | Event::MemberRemoved(key) => self.changes.note(key, None, agent),
                Event::EntryChanged(key, entry) => self.changes.note(key, Some(&entry), agent),
                _ => {}
            }
        }
        self.records.extend(self.changes.take(agent, net.now).iter().map(codec::encode));
    }

    fn restart(&mut self, net: &mut Net) {
        let mut saved = RestoredCatalog::default();
        self.records
            .iter()
            .for_each(|record| saved.replay(codec::decode(record).expect("decodes"), Duration::ZERO));
        saved.finish(Duration::ZERO);
        let mut agent = successor(net, self.of);
        let root = agent.root_digest();
        let members = [1, 2, 3].map(addr).map(RememberedMember::at);
        agent.handle_search(SearchInput::Begin { members: &members, has_names: false }, net.now);
        agent.handle_search(SearchInput::Restore(&saved), net.now);
        assert_eq!(agent.root_digest(), root, "peers learn nothing of it");
        self.changes = UnsavedChanges::new(&agent, true);
        net.agents.insert(addr(self.of), agent);
        net.drain(addr(self.of));
    }
}

#[test]
fn next_run_shows_the_same_entries_and_then_catches_up() {
    for seed in shoal_testkit::seeds(0..40) {
        let (mut rng, mut net) = (SmallRng::seed_from_u64(seed), Net::of(3));
        net.run(SECOND);
        let (mut file, mut network) = (SavedFile::new(&net, 1), rng.clone());
        net.router = Box::new(move |from, out, _| network.random_bool(0.7).then_some((from, out.to)));
        for step in 0..150 {
            let owner = rng.random_range(2..=3);
            if rng.random_ratio(1, 10) {
                net.agents.insert(addr(owner), successor(&net, owner));
            }
            for _ in 0..[0, 1, 1, 60][rng.random_range(0..4)] {
                let id = format!("web-{}", rng.random_range(0..200));
                let removal = LocalCommand::DeregisterService(InstanceId::new(&id).unwrap());
                let command = if rng.random() { service(&id) } else { removal };
                net.with(owner, |agent, now| agent.apply(&command, now).ok());
            }
            net.run(Duration::from_millis(1 << rng.random_range(0..10)));
            file.save(&mut net);
            // A table without its member is shown to nobody.
            let shows_all = (2..=3).all(|n| net.agent(1).shown_member(key(n)).is_some());
            if shows_all && rng.random_ratio(1, 5) {
                let before = entries(net.agent(1));
                file.restart(&mut net);
                assert!(entries(net.agent(1)) == before, "seed {seed}, step {step}");
            }
        }
        net.router = Box::new(|from, out, _| Some((from, out.to)));
        net.run(40 * SECOND);
        assert!(entries(net.agent(1)) == entries(net.agent(2)), "seed {seed}");
        assert!(
            net.see_each_other() && net.all(|agent| agent.root_digest() == net.agent(1).root_digest()),
            "seed {seed}"
        );
    }
}

#[test]
fn restart_pulls_only_what_has_changed_even_if_the_owner_has_restarted_too() {
    let mut net = Net::of(3);
    for n in 0..12_000 {
        net.with(2, |agent, now| agent.apply(&service(&format!("web-{n}")), now)).unwrap();
    }
    net.run(10 * SECOND);
    let (whole, mut file) = (net.agent(1).stats().bytes_received, SavedFile::new(&net, 1));
    for round in 0..4 {
        file.save(&mut net);
        if round == 1 {
            net.agents.insert(addr(2), successor(&net, 2));
        } else {
            net.with(2, |agent, now| agent.apply(&service(&format!("new-{round}")), now)).unwrap();
        }
        net.run(2 * SECOND);
        file.restart(&mut net);
        net.until(SECOND, |net| net.agent(1).catalog_state().is_confirmed());
        assert!(entries(net.agent(1)) == entries(net.agent(2)));
        let bytes = net.agent(1).stats().bytes_received;
        assert!(bytes < whole / 20, "round {round}: {bytes} of {whole} bytes");
    }
}

#[test]
fn withdrawal_of_a_dead_member_spreads_even_if_only_a_saved_catalog_has_it() {
    for seed in shoal_testkit::seeds(0..40) {
        let (mut rng, mut net) = (SmallRng::seed_from_u64(seed), Net::of(4));
        net.with(4, |agent, now| agent.apply(&service("web"), now)).unwrap();
        net.run(5 * SECOND);
        let mut files: Vec<_> = (1..=3).map(|n| SavedFile::new(&net, n)).collect();
        net.lost = Box::new(|_, to, _| to != addr(1));
        let removal = LocalCommand::DeregisterService(InstanceId::new("web").unwrap());
        net.with(4, |agent, now| agent.apply(&removal, now)).unwrap();
        net.until(SECOND, |net| !Net::has_service(net.agent(1), 4, "web"));
        net.agents.remove(&addr(4));

        for file in &mut files[..rng.random_range(1..=3)] {
            file.save(&mut net);
            file.restart(&mut net);
            net.flying.clear();
        }
        net.lost = Box::new(|_, _, _| false);
        // Losing the large datagrams lets agents hear of the member without its table.
        let (calm_at, share) = (net.now + rng.random_range(0..8) * SECOND, rng.random_range(0.0..1.0));
        net.router = Box::new(move |from, out, now| {
            (now >= calm_at || out.bytes.len() < 120 || !rng.random_bool(share)).then_some((from, out.to))
        });
        net.run(25 * SECOND);

        assert!(net.all(|agent| !Net::has_service(agent, 4, "web")), "seed {seed}");
    }
}
