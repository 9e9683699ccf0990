//! Records that some agents refuse, because of another version or another limit, and large records.

use super::*;
use proptest::prelude::*;
use serde::Deserialize;
use shoal_protocol::wire::{codec, record};

fn with_settings(net: &mut Net, n: u16, settings: Settings, join: &[SocketAddr]) {
    let config = Config::new(settings).expect("valid");
    let agent =
        Agent::new(identity(n, 1_000), config, LocalState::default(), join.to_vec(), u64::from(n), net.now);
    net.agents.insert(addr(n), agent);
    net.drain(addr(n));
}

fn register(net: &mut Net, n: u16, service: ServiceRecord) {
    let definition = Box::new(ServiceDefinition { service, checks: Vec::new() });
    let command = LocalCommand::RegisterService { definition, replace_existing_checks: false };
    net.with(n, |a, now| a.apply(&command, now)).expect("accepted");
}

fn named(id: &str) -> ServiceRecord {
    ServiceRecord::new(InstanceId::new(id).expect("valid"), ServiceName::new("web").expect("valid"))
}

fn with_meta(id: &str, bytes: usize) -> ServiceRecord {
    ServiceRecord { meta: [("k".to_owned(), "x".repeat(bytes))].into(), ..named(id) }
}

fn shown(a: &Agent, owner: u16, id: &str) -> Option<ServiceRecord> {
    match a.service(key(owner), &InstanceId::new(id).expect("valid")) {
        ServiceState::Whole(service) => Some(service.unpack()),
        ServiceState::Absent | ServiceState::Incomplete => None,
    }
}

#[test]
fn refused_record_hides_no_other_and_is_requested_again_after_a_restart() {
    let small = Settings { max_record_bytes: 600, ..Settings::lan() };
    // A record that fits into a datagram, and one that has to be fetched in chunks.
    for bytes in [800, 5_000] {
        let mut net = Net::of(1);
        register(&mut net, 1, with_meta("big", bytes));
        (0..5).for_each(|n| register(&mut net, 1, named(&format!("old{n}"))));
        with_settings(&mut net, 2, small.clone(), &[addr(1)]);
        net.run(Duration::from_secs(2));
        let count = |net: &Net, prefix: &str| {
            (0..5).filter(|n| shown(net.agent(2), 1, &format!("{prefix}{n}")).is_some()).count()
        };
        assert_eq!((count(&net, "old"), shown(net.agent(2), 1, "big")), (5, None));
        let unshown: Vec<_> = net.agent(2).unshown_records().collect();
        assert_eq!(unshown, [(key(1), 0, Some("record_oversize"))]);

        // The other agent follows what the owner removes and adds afterwards.
        for n in 0..5 {
            let id = InstanceId::new(format!("old{n}")).expect("valid");
            net.with(1, |a, now| a.apply(&LocalCommand::DeregisterService(id), now)).expect("known");
            register(&mut net, 1, named(&format!("new{n}")));
        }
        net.run(Duration::from_secs(2));
        assert_eq!((count(&net, "old"), count(&net, "new")), (0, 5));

        // An agent that joins through this one receives the complete table from others.
        with_settings(&mut net, 3, Settings::lan(), &[addr(2)]);
        net.until(Duration::from_secs(20), |net| shown(net.agent(3), 1, "big").is_some());

        with_settings(&mut net, 2, Settings::lan(), &[addr(1)]);
        net.until(Duration::from_secs(5), |net| shown(net.agent(2), 1, "big").is_some());
        assert_eq!(net.agent(2).unshown_records().count(), 0);
    }
}

#[test]
fn table_is_complete_again_once_the_refused_record_is_gone() {
    let mut net = Net::of(1);
    register(&mut net, 1, with_meta("big", 800));
    register(&mut net, 1, named("small"));
    with_settings(&mut net, 2, Settings { max_record_bytes: 600, ..Settings::lan() }, &[addr(1)]);
    net.run(Duration::from_secs(2));
    assert_eq!(net.agent(2).unshown_records().count(), 1);
    register(&mut net, 1, named("big"));
    net.run(Duration::from_secs(2));
    assert_eq!(net.agent(2).unshown_records().count(), 0);
    assert_eq!(net.agent(1).root_digest(), net.agent(2).root_digest());
}

/// More tags and metadata than any other catalog accepts: 500 tags of 40 bytes, and 64 pairs of maximum
/// length.
fn large(id: &str) -> ServiceRecord {
    ServiceRecord {
        tags: (0..500).map(|n| format!("{n:040}")).collect(),
        meta: (0..64).map(|n| (format!("{n:0128}"), "x".repeat(512))).collect(),
        port: 80,
        ..named(id)
    }
}

#[test]
fn large_service_is_always_shown_completely() {
    let mut net = Net::of(3);
    register(&mut net, 1, large("db"));
    net.until(Duration::from_secs(2), |net| net.all(|a| shown(a, 1, "db") == Some(large("db"))));
    let id = InstanceId::new("db").expect("valid");
    for port in 81..85 {
        register(&mut net, 1, ServiceRecord { port, tags: vec!["a".repeat(60); 300], ..large("db") });
        // Agents keep showing the old version while they wait for the rest of the new one.
        let late = |a: &Agent| a.service(key(1), &id) != ServiceState::Absent;
        net.until(Duration::from_secs(2), |net| {
            assert!(net.all(late));
            net.all(|a| shown(a, 1, "db").is_some_and(|s| s.port == port && s.tags.len() == 300))
        });
    }
    let entries = |a: &Agent| a.entry_keys(key(1)).count();
    assert_eq!(entries(net.agent(3)), entries(net.agent(1)), "parts of earlier versions are gone");
    net.with(1, |a, now| a.apply(&LocalCommand::DeregisterService(id.clone()), now)).expect("known");
    net.until(Duration::from_secs(2), |net| net.all(|a| entries(a) == 1));
}

#[test]
fn large_service_survives_an_unchanged_restart_without_a_pull() {
    let mut net = Net::of(3);
    register(&mut net, 1, large("db"));
    register(&mut net, 1, named("web"));
    net.run(Duration::from_secs(3));
    let local = net.agent(1).local().clone();
    let before = net.agent(2).stats().sync_records;
    let again = Agent::new(identity(1, 2_000), Config::default(), local, vec![addr(2)], 7, net.now);
    net.agents.insert(addr(1), again);
    net.drain(addr(1));
    net.until(Duration::from_secs(5), |net| {
        let generation = |a: &Agent| a.packed_entry(key(1), &EntryKey::Node).map(|(g, _, _)| g);
        net.all(|a| shown(a, 1, "db") == Some(large("db")) && generation(a) == Some(Generation(2_000)))
    });
    assert_eq!(net.agent(2).stats().sync_records, before);
}

#[test]
fn upgraded_agent_names_its_version_without_a_pull() {
    let mut net = Net::of(3);
    (0..100).for_each(|n| register(&mut net, 1, named(&format!("web-{n}"))));
    net.run(Duration::from_secs(3));
    let local = net.agent(1).local().clone();
    let before = net.agent(2).stats().sync_records;
    let again = Agent::new(identity(1, 2_000), Config::default(), local, vec![addr(2)], 7, net.now);
    net.agents.insert(addr(1), again);
    net.drain(addr(1));
    net.run(Duration::from_secs(3));
    net.with(1, |agent, now| agent.set_agent_version("9.0.0+a", now));
    let node = |a: &Agent| match a.entry(key(1), &EntryKey::Node) {
        Some((generation, _, Entry::Node(node))) => Some((generation, node.agent_version)),
        _ => None,
    };
    let expected = Some((Generation(2_000), "9.0.0+a".to_owned()));
    net.until(Duration::from_secs(1), |net| net.all(|a| node(a) == expected));
    assert_eq!(net.agent(2).stats().sync_records, before);
}

/// The records that every agent accepts from others. This is written independently of the code that writes records.
mod acceptance {
    use super::*;

    type Extensions = BTreeMap<u16, Vec<u8>>;

    #[derive(Deserialize)]
    struct Service(
        String,
        #[expect(dead_code, reason = "only its form counts")] Vec<String>,
        #[expect(dead_code, reason = "only its form counts")] String,
        #[expect(dead_code, reason = "only its form counts")] BTreeMap<String, (String, u16)>,
        #[expect(dead_code, reason = "only its form counts")] u16,
        #[expect(dead_code, reason = "only its form counts")] String,
        #[expect(dead_code, reason = "only its form counts")] BTreeMap<String, String>,
        #[expect(dead_code, reason = "only its form counts")] (u16, u16),
        #[expect(dead_code, reason = "only its form counts")] bool,
        #[expect(dead_code, reason = "only its form counts")] Extensions,
    );

    type Check = (String, Option<String>, u8, String, String, String, String, String, Extensions);

    fn is_name(text: &str, max: usize) -> bool {
        !text.is_empty() && text.len() <= max && !text.chars().any(char::is_control)
    }

    pub(super) fn accepts(kind: u8, id: &str, body: &[u8]) -> bool {
        let readable = match kind {
            0 => id.is_empty(),
            1 => is_name(id, 256) && codec::decode::<Service>(body).is_ok_and(|s| is_name(&s.0, 256)),
            2 => {
                let of_service = |c: Check| c.1.is_none_or(|service| is_name(&service, 256));
                is_name(id, 512) && codec::decode::<Check>(body).is_ok_and(of_service)
            }
            _ => id.len() <= 512,
        };
        readable && body.len() <= 16 * 1024
    }
}

/// Without field 6, other members stop using trees. Without field 7, they do not wait for this node's return marks.
#[test]
fn node_record_says_that_the_node_relays_and_marks_its_returns_whatever_version_it_names() {
    // After an upgrade, the first record names the version of the last run.
    for config in [Config::default(), Config::default().with_agent_version("0.2.0")] {
        let agent =
            Agent::new(identity(1, 1_000), config, LocalState::default(), Vec::new(), 1, Instant::START);
        let (_, _, entry) = agent.entry(key(1), &EntryKey::Node).expect("written at the start");
        let Entry::Node(node) = entry else { panic!("{entry:?} is not the record of a node") };
        assert_eq!(node.extensions, Extensions::from([(6, Vec::new()), (7, Vec::new())]));
    }
}

proptest! {
    #![proptest_config(shoal_testkit::cases(48))]
    #[test]
    fn other_agents_accept_every_record_of_this_one(
        id in "\\PC{1,64}",
        tags in prop::collection::vec("[ -~ä🦀]{0,50}", 0..800),
        meta in prop::collection::btree_map("[a-z]{1,128}", "[ -~ä🦀]{0,128}", 0..64),
        address in "[a-z]{0,60}",
        value in prop::collection::vec(any::<u8>(), 0..=16 * 1024),
    ) {
        let mut a = Agent::new(
            identity(1, 1_000), Config::default(), LocalState::default(), Vec::new(), 1, Instant::START,
        );
        let service = ServiceRecord { tags, meta, address, ..named(&id) };
        let (check_id, kind) = (CheckId::new(&id).expect("valid"), CheckKind::Ttl { ttl: Duration::from_secs(1) });
        let check = CheckDefinition::new(check_id, Some(service.id.clone()), kind);
        let check = CheckDefinition { notes: "notes".to_owned(), ..check };
        let definition = Box::new(ServiceDefinition { service: service.clone(), checks: vec![check] });
        let command = LocalCommand::RegisterService { definition, replace_existing_checks: false };
        a.apply(&command, Instant::START).expect("it is not too large");
        a.put_value(&ValueKey::new(&id).expect("valid"), Some(value.into()), Instant::START).expect("it fits");
        prop_assert!(shown(&a, 1, &id) == Some(service), "it is shown as it was registered");
        for entry in a.entry_keys(key(1)) {
            let (_, _, packed) = a.packed_entry(key(1), &entry).expect("listed");
            let body = record::body(packed).expect("it is live");
            prop_assert!(acceptance::accepts(packed.kind(), packed.id(), &body), "{entry:?}");
        }
    }
}
