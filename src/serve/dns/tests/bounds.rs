//! Tests the limits of responses, and that no message causes a panic.

use super::world::{World, question, service};
use crate::model::MemberStatus;
use crate::serve::dns::{Dropped, Options, Outcome, Reply, Transport};
use domain::base::Message;
use domain::base::iana::Rtype;
use proptest::prelude::*;

/// Query, number of answers, maximum number of bytes.
const CUTS: &[(&str, u16, usize)] = &[
    ("many.service.consul A +noedns", 3, 85),
    ("many.service.consul SRV +noedns", 3, 217),
    // The EDNS record is kept. It takes 11 bytes that Consul does not use.
    ("many.service.consul SRV +bufsize=512", 3, 217 + 11),
    ("many.service.consul A", 70, 1_168),
    ("many.service.consul SRV", 19, 1_177 + 11),
    ("many.service.consul SRV +bufsize=4096", 67, 4_057 + 11 + 20),
    ("many.service.consul A +tcp +noedns", 70, 1_157),
    ("many.service.consul SRV +tcp", 70, 8_176),
    ("a.b.many.service.consul A +noedns", 3, 89),
];

#[test]
fn truncates_at_the_same_limits_as_consul() {
    for set_tc in [false, true] {
        let mut world =
            World::new(Options { enable_truncate: set_tc, udp_answer_limit: 3, ..Options::default() });
        world.many(70);
        for (words, answers, bytes) in CUTS {
            let response = world.dig(words);
            assert_eq!(response.counts[0], *answers, "{words}");
            assert!(response.bytes <= *bytes, "{words}: {} bytes", response.bytes);
            let all = if words.starts_with('a') { 3 } else { 70 };
            assert_eq!(response.truncated, set_tc && *answers < all, "{words}");
            let edns = u16::from(!words.contains("+noedns"));
            if words.contains("SRV") {
                let texts = u16::from(words.contains("+tcp"));
                assert_eq!(response.counts[2], answers + edns + texts, "{words}");
            }
        }
    }
}

#[test]
fn udp_response_has_the_records_that_fit_and_sends_nobody_to_tcp() {
    for (instances, rtype, answers) in [(4, "A", 4), (70, "A", 29), (70, "SRV", 7)] {
        let mut world = World::new(Options::default());
        world.many(instances);
        let response = world.dig(&format!("many.service.consul {rtype} +noedns"));
        assert_eq!((response.counts[0], response.truncated), (answers, false));
        assert!(response.bytes <= 512);
    }
}

#[test]
fn returns_12_instances_to_clients_with_edns_or_tcp() {
    let mut world = World::new(Options::default());
    world.many(12);
    let response = world.dig("many.service.consul A");
    assert_eq!((response.counts[0], response.bytes), (12, 240));
    let response = world.dig("many.service.consul A +tcp +noedns");
    assert_eq!((response.counts[0], response.bytes), (12, 229));
    // Consul has no space for the tags of the node, because it would repeat them twelve times.
    assert_eq!(world.dig("many.service.consul SRV").counts, [12, 0, 12 + 1 + 1]);
    let response = world.dig("many.service.consul SRV +tcp +noedns");
    assert_eq!(response.counts, [12, 0, 12 + 1]);
}

#[test]
fn response_without_space_for_any_answer_is_marked_as_truncated() {
    let mut world = World::empty(Options::default());
    world.node("n1", "10.9.0.1", MemberStatus::Alive, &[("k", &"v".repeat(512))]);
    let response = world.dig("n1.node.consul TXT +noedns");
    assert_eq!((response.counts[0], response.truncated), (0, true));
    assert_eq!(world.dig("n1.node.consul TXT").counts[0], 1);
    // Texts that were not requested are omitted without a mark.
    assert_eq!(world.dig("n1.node.consul A +noedns").counts, [1, 0, 0]);
}

#[test]
fn limits_number_and_size_of_tcp_answers() {
    let mut world = World::empty(Options::default());
    world.node("n1", "10.9.0.1", MemberStatus::Alive, &[]);
    for n in 0_u16..5_000 {
        let [a, b] = n.to_be_bytes();
        let record = service(&format!("i{n}"), "big", &format!("10.8.{a}.{b}"), 1);
        let id = record.id.clone();
        let version = (crate::model::Generation(1), crate::model::Version(1), record);
        world.builder.set_service(super::world::key("n1"), &id, Some(version));
    }
    world.builder.publish();
    let response = world.dig("big.service.consul A +tcp");
    assert_eq!(response.counts[0], 4_092, "as many as fit");
    assert!(response.bytes <= 65_523);
    let response = world.dig("big.service.consul SRV +tcp");
    // Compression pointers cannot refer to names after the first 16 KiB, so fewer than 1,024 records fit.
    assert!((900..=1_024).contains(&response.counts[0]), "{:?}", response.counts);
    assert!(response.bytes <= 65_523);
    let response = world.dig("big.service.consul A +bufsize=65535");
    assert!(response.bytes <= 65_467 - 8);
}

#[test]
fn rejects_or_drops_invalid_messages() {
    let mut world = World::new(Options::default());
    let (good, _) = question("web.service.consul A");
    let mut edit = |edit: &dyn Fn(&mut Vec<u8>)| {
        let mut message = good.clone();
        edit(&mut message);
        world.send(&message, Transport::Udp)
    };
    assert_eq!(edit(&|m| m.truncate(11)).0, Reply::Drop(Dropped::Short));
    assert_eq!(edit(&|m| m[2] |= 0x80).0, Reply::Drop(Dropped::NotAQuery));
    let outcome = |(reply, out): (Reply, Vec<u8>)| match reply {
        Reply::Answer { outcome, .. } => (outcome, out[3] & 0xf, out.len()),
        other => panic!("{other:?}"),
    };
    assert_eq!(outcome(edit(&|m| m[2] = 0x28)), (Outcome::NotImp, 4, 12), "an update");
    assert_eq!(outcome(edit(&|m| m.truncate(20))), (Outcome::FormErr, 1, 12));
    assert_eq!(outcome(edit(&|m| m[5] = 0)), (Outcome::FormErr, 1, 12), "no question");
    // EDNS version 1. BADVERS is 16, of which the header contains only the lower four bits.
    let bad = outcome(edit(&|m| {
        let at = m.len() - 5;
        m[at] = 1;
    }));
    assert_eq!((bad.0, bad.1), (Outcome::NotImp, 0));
    // The class CHAOS.
    let end = good.len() - 11;
    assert_eq!(outcome(edit(&|m| m[end - 1] = 3)).0, Outcome::Refused);
    assert_eq!(outcome(edit(&|m| m[5] = 2)), (Outcome::FormErr, 1, 12), "two questions");
}

#[test]
fn client_subnet_is_returned_with_scope_0() {
    let mut world = World::new(Options::default());
    let (mut message, transport) = question("web.service.consul A");
    let at = message.len() - 2;
    message[at..].copy_from_slice(&[0, 11]);
    message.extend_from_slice(&[0, 8, 0, 7, 0, 1, 24, 0, 10, 1, 2]);
    let (_, out) = world.send(&message, transport);
    let answer = Message::from_slice(&out).expect("whole");
    let opt = answer.opt().expect("EDNS is answered");
    let subnet = opt.opt().first::<domain::base::opt::ClientSubnet>().expect("the answer has this option");
    assert_eq!((subnet.source_prefix_len(), subnet.scope_prefix_len()), (24, 0));
    assert_eq!(subnet.addr().to_string(), "10.1.2.0");
}

#[test]
fn cache_is_updated_after_a_change() {
    let mut world = World::new(Options::default());
    assert_eq!(world.dig("web.service.consul A").counts[0], 2);
    world.service("n1", service("web3", "web", "10.0.0.3", 1));
    assert_eq!(world.dig("web.service.consul A").counts[0], 3);
    world.builder.set_service(
        super::world::key("n1"),
        &crate::model::InstanceId::new("web3").expect("valid"),
        None,
    );
    world.builder.publish();
    assert_eq!(world.dig("web.service.consul A").counts[0], 2);
    // More services than the cache holds.
    for n in 0..1_100 {
        world.service("n1", service(&format!("s{n}"), &format!("s{n}"), "", 1));
        assert_eq!(world.dig(&format!("s{n}.service.consul A")).counts[0], 1);
    }
    assert_eq!(world.dig("web.service.consul A").counts[0], 2);
}

/// The largest response that the message permits.
fn allowed(message: &[u8], transport: Transport) -> usize {
    if transport == Transport::Tcp {
        return 65_535;
    }
    let size = Message::from_slice(message).ok().and_then(|m| m.opt().map(|o| o.udp_payload_size()));
    usize::from(size.unwrap_or(512)).max(512)
}

fn words() -> impl Strategy<Value = String> {
    let label = prop::sample::select(vec![
        "web", "many", "db", "host", "warn", "_web", "_tcp", "_a", "a", "b", "service", "node", "addr",
        "dc1", "dc", "ns", "n1", "n2", "consul", "0a000001", "in-addr", "arpa", "127", "0", "2", "CONSUL",
    ]);
    // Random labels almost never name a service, and only services have responses that approach the limits.
    let name = prop_oneof![
        prop::collection::vec(label, 1..8).prop_map(|labels| labels.join(".")),
        prop::sample::select(vec!["web", "many", "db", "host"]).prop_map(|name| format!("{name}.service")),
    ];
    let rtype = prop::sample::select(vec!["A", "AAAA", "SRV", "ANY", "TXT", "PTR", "SOA", "NS", "MX"]);
    let edns = prop::option::of(0_u16..5_000);
    (name, rtype, edns, any::<bool>()).prop_map(|(name, rtype, edns, tcp)| {
        let edns = edns.map_or_else(|| "+noedns".to_owned(), |size| format!("+bufsize={size}"));
        format!("{name}.consul {rtype} {edns}{}", if tcp { " +tcp" } else { "" })
    })
}

proptest! {
    #![proptest_config(shoal_testkit::cases(256))]

    #[test]
    fn arbitrary_messages_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..600), tcp in any::<bool>()) {
        let mut world = World::new(Options::default());
        let transport = if tcp { Transport::Tcp } else { Transport::Udp };
        let (_, out) = world.send(&bytes, transport);
        prop_assert!(out.len() <= allowed(&bytes, transport));
    }

    #[test]
    fn damaged_queries_do_not_panic(
        words in words(),
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        cut in prop::option::of(any::<prop::sample::Index>()),
        resolved in prop::collection::vec(any::<u8>(), 0..200),
    ) {
        let mut world = World::new(Options {
            recursors: vec!["127.0.0.1:53".parse().expect("valid")],
            ..Options::default()
        });
        world.many(40);
        let (mut message, transport) = question(&words);
        for (at, byte) in damage {
            let at = at.index(message.len());
            message[at] = byte;
        }
        if let Some(cut) = cut {
            message.truncate(cut.index(message.len()));
        }
        let (reply, out) = world.send(&message, transport);
        prop_assert!(out.len() <= allowed(&message, transport), "{reply:?}");
        if matches!(reply, Reply::Resolve(_)) {
            let (_, out) = world.send_with(&message, transport, Some(&resolved));
            prop_assert!(out.len() <= allowed(&message, transport));
        }
    }

    #[test]
    fn every_response_is_valid_and_within_its_limits(words in words(), count in 0_u16..80) {
        let mut world = World::new(Options::default());
        world.many(count);
        let (message, transport) = question(&words);
        let (reply, out) = match world.send(&message, transport) {
            // The instance's address is a hostname, which the recursor fails to resolve.
            (Reply::Resolve(_), _) => world.send_with(&message, transport, Some(&[])),
            other => other,
        };
        prop_assert!(matches!(reply, Reply::Answer { .. }), "{reply:?}");
        prop_assert!(out.len() <= allowed(&message, transport));
        let answer = Message::from_slice(&out).expect("whole");
        let asked = Message::from_slice(&message).expect("whole");
        prop_assert_eq!(answer.header().id(), asked.header().id());
        let question = answer.question().next().expect("is there").expect("whole");
        prop_assert_eq!(question, asked.question().next().expect("is there").expect("whole"));
        // Every target of an SRV record has its address in the additional section.
        let response = super::world::Response::new(&out);
        let targets = answer.answer().expect("whole").flatten().filter(|r| r.rtype() == Rtype::SRV).count();
        if targets > 0 && !words.starts_with("host") && !words.contains(".host.") && !words.contains("_host") {
            prop_assert!(usize::from(response.counts[2]) >= 1);
        }
    }
}
