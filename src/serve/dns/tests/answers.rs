//! Tests the responses to individual queries. The rows document the dialect. If a response differs from that
//! of Consul 1.10, a comment explains why.

use super::world::{World, question, service, tagged};
use crate::model::{CheckStatus, MemberStatus, NamedPort};
use crate::serve::dns::{Options, Outcome, Reply, ServiceTtl, Soa, Transport, Zone, fits, is_answer_to};
use domain::base::iana::Class;
use domain::base::{Message, MessageBuilder, Name};
use domain::rdata::{A, Cname};
use std::str::FromStr;

const SOA: &str = "\nauthority: consul 0 IN SOA ns.consul hostmaster.consul 1795355242 3600 600 86400 0";

/// A row: the query, the expected response as text, and its size in bytes where that matters. `$SOA` stands
/// for the zone's SOA record.
type Row = (&'static str, &'static str, Option<usize>);

fn check(world: &mut World, rows: &[Row]) {
    for (words, want, bytes) in rows {
        let response = world.dig(words);
        let mut want: String = want.replace("$SOA", SOA);
        if !words.contains("+noedns") && !want.contains("Forward") {
            want.push_str("\nadditional: OPT 1232");
        }
        let mut lines: Vec<&str> = want.split('\n').collect();
        let (head, rest) = lines.split_at_mut(1);
        rest.sort_by_key(|line| {
            let section = line.split(':').next().unwrap_or_default();
            (["answer", "authority", "additional"].iter().position(|s| *s == section), line.to_owned())
        });
        let want = [head, rest].concat().join("\n");
        assert_eq!(response.text, want, "{words}");
        if let Some(bytes) = bytes {
            assert_eq!(response.bytes, *bytes, "{words}");
        }
    }
}

#[test]
fn answers_queries_for_services() {
    let rows: &[Row] = &[
        (
            "web.service.consul A",
            "NOERROR aa\nanswer: web.service.consul 0 IN A 10.0.0.1\nanswer: web.service.consul 0 IN A 127.0.0.2",
            Some(79),
        ),
        (
            "web.service.consul A +noedns",
            "NOERROR aa\nanswer: web.service.consul 0 IN A 10.0.0.1\nanswer: web.service.consul 0 IN A 127.0.0.2",
            Some(68),
        ),
        ("web.service.consul AAAA", "NOERROR aa$SOA", Some(97)),
        // The tags of a node are included once, even if two of its instances are. The tag that Consul adds
        // automatically does not exist here.
        (
            "_web._tcp.service.consul SRV",
            "NOERROR aa\nanswer: _web._tcp.service.consul 0 IN SRV 1 1 9090 0a000001.addr.dc1.consul\
             \nanswer: _web._tcp.service.consul 0 IN SRV 1 1 9091 n2.node.dc1.consul\
             \nadditional: 0a000001.addr.dc1.consul 0 IN A 10.0.0.1\
             \nadditional: n2.node.dc1.consul 0 IN A 127.0.0.2\
             \nadditional: n2.node.dc1.consul 0 IN TXT \"rack=r2\"",
            None,
        ),
        (
            "_web._a.service.consul SRV",
            "NOERROR aa\nanswer: _web._a.service.consul 0 IN SRV 1 1 9090 0a000001.addr.dc1.consul\
             \nadditional: 0a000001.addr.dc1.consul 0 IN A 10.0.0.1\
             \nadditional: n2.node.dc1.consul 0 IN TXT \"rack=r2\"",
            // 36 bytes less, for the tag that Consul adds.
            Some(175 - 36),
        ),
        (
            "_web._a.consul SRV +noedns",
            "NOERROR aa\nanswer: _web._a.consul 0 IN SRV 1 1 9090 0a000001.addr.dc1.consul\
             \nadditional: 0a000001.addr.dc1.consul 0 IN A 10.0.0.1\
             \nadditional: n2.node.dc1.consul 0 IN TXT \"rack=r2\"",
            None,
        ),
        ("_web._zz.service.consul SRV", "NXDOMAIN aa$SOA", Some(102)),
        ("a.web.service.dc1.consul A", "NOERROR aa\nanswer: a.web.service.dc1.consul 0 IN A 10.0.0.1", None),
        // Consul 1.10 returns NXDOMAIN, 1.21 answers.
        (
            "a.web.service.dc1.dc.consul A",
            "NOERROR aa\nanswer: a.web.service.dc1.dc.consul 0 IN A 10.0.0.1",
            None,
        ),
        ("web.service.mars.consul A", "NXDOMAIN aa$SOA", Some(102)),
        ("nope.service.consul A", "NXDOMAIN aa$SOA", Some(98)),
        ("nope.service.consul SRV", "NXDOMAIN aa$SOA", None),
        // Consul returns addresses to TXT queries; this server does not.
        ("web.service.consul TXT", "NOERROR aa$SOA", None),
        (
            "web.service.consul ANY",
            "NOERROR aa\nanswer: web.service.consul 0 IN A 10.0.0.1\nanswer: web.service.consul 0 IN A 127.0.0.2",
            Some(79),
        ),
        ("web.service.consul MX", "NOERROR aa$SOA", Some(97)),
        ("db.service.consul A", "NOERROR aa\nanswer: db.service.consul 0 IN A 127.0.0.2", Some(62)),
        (
            "db.service.consul SRV",
            "NOERROR aa\
             \nanswer: db.service.consul 0 IN SRV 1 10 5432 fd000000000000000000000000000005.addr.dc1.consul\
             \nanswer: db.service.consul 0 IN SRV 1 1 5432 n2.node.dc1.consul\
             \nadditional: fd000000000000000000000000000005.addr.dc1.consul 0 IN AAAA fd00::5\
             \nadditional: n1.node.dc1.consul 0 IN TXT \"rack=r1\"\
             \nadditional: n2.node.dc1.consul 0 IN A 127.0.0.2\
             \nadditional: n2.node.dc1.consul 0 IN TXT \"rack=r2\"",
            // Two tags that Consul adds are missing.
            None,
        ),
        ("v6.service.consul A", "NOERROR aa$SOA", Some(96)),
        ("v6.service.consul AAAA", "NOERROR aa\nanswer: v6.service.consul 0 IN AAAA fd00::1", Some(74)),
        (
            "v6.service.consul SRV",
            "NOERROR aa\
             \nanswer: v6.service.consul 0 IN SRV 1 1 1 fd000000000000000000000000000001.addr.dc1.consul\
             \nadditional: fd000000000000000000000000000001.addr.dc1.consul 0 IN AAAA fd00::1\
             \nadditional: n2.node.dc1.consul 0 IN TXT \"rack=r2\"",
            Some(206 - 36),
        ),
        (
            "host.service.consul SRV",
            "NOERROR aa\nanswer: host.service.consul 0 IN SRV 1 1 1 foo.example.com\
             \nadditional: n2.node.dc1.consul 0 IN TXT \"rack=r2\"",
            None,
        ),
        ("crit.service.consul A", "NXDOMAIN aa$SOA", Some(98)),
        (
            "warn.service.consul SRV",
            "NOERROR aa\nanswer: warn.service.consul 0 IN SRV 1 3 1 7f000009.addr.dc1.consul\
             \nadditional: 7f000009.addr.dc1.consul 0 IN A 127.0.0.9\
             \nadditional: n2.node.dc1.consul 0 IN TXT \"rack=r2\"",
            Some(172 - 36),
        ),
        ("zz.web.service.consul A", "NXDOMAIN aa$SOA", Some(100)),
        ("A.WEB.service.consul A", "NOERROR aa\nanswer: A.WEB.service.consul 0 IN A 10.0.0.1", Some(65)),
        (
            "WeB.SeRvIcE.CoNsUl A",
            "NOERROR aa\nanswer: WeB.SeRvIcE.CoNsUl 0 IN A 10.0.0.1\nanswer: WeB.SeRvIcE.CoNsUl 0 IN A 127.0.0.2",
            Some(79),
        ),
    ];
    check(&mut World::new(Options::default()), rows);
}

#[test]
fn intermediate_names_exist() {
    // Consul returns NXDOMAIN for these names. A resolver that queries label by label would conclude that
    // there are no names below them (RFC 8020).
    let rows: &[Row] = &[
        ("service.consul A", "NOERROR aa$SOA", Some(93)),
        ("consul A", "NOERROR aa$SOA", Some(85)),
        ("node.dc1.consul A", "NOERROR aa$SOA", None),
        ("dc1.consul NULL", "NOERROR aa$SOA", None),
        ("_tcp.service.consul A", "NOERROR aa$SOA", None),
        ("_tcp.consul SRV", "NOERROR aa$SOA", None),
        ("_web._tcp.consul A", "NOERROR aa$SOA", None),
        ("_nope._tcp.consul A", "NXDOMAIN aa$SOA", None),
        ("b.many.service.consul A", "NOERROR aa$SOA", None),
        ("x.many.service.consul A", "NXDOMAIN aa$SOA", None),
        ("10.in-addr.arpa NS", "NOERROR aa$SOA", None),
    ];
    let mut world = World::new(Options::default());
    world.many(2);
    check(&mut world, rows);
}

#[test]
fn answers_queries_for_nodes_and_addresses() {
    let rows: &[Row] = &[
        (
            "n2.node.consul A",
            "NOERROR aa\nanswer: n2.node.consul 0 IN A 127.0.0.2\nadditional: n2.node.consul 0 IN TXT \"rack=r2\"",
            Some(115 - 36),
        ),
        // Consul omits the SOA record.
        ("n2.node.consul AAAA", "NOERROR aa$SOA\nadditional: n2.node.consul 0 IN TXT \"rack=r2\"", None),
        ("n2.node.consul TXT", "NOERROR aa\nanswer: n2.node.consul 0 IN TXT \"rack=r2\"", Some(99 - 36)),
        ("n2.node.consul SRV", "NOERROR aa$SOA", None),
        (
            "n2.node.consul ANY",
            "NOERROR aa\nanswer: n2.node.consul 0 IN A 127.0.0.2\nanswer: n2.node.consul 0 IN TXT \"rack=r2\"",
            Some(115 - 36),
        ),
        (
            "N2.NODE.consul A",
            "NOERROR aa\nanswer: N2.NODE.consul 0 IN A 127.0.0.2\nadditional: N2.NODE.consul 0 IN TXT \"rack=r2\"",
            None,
        ),
        ("serfHealth.node.consul A", "NXDOMAIN aa$SOA", Some(101)),
        ("7f000001.addr.consul A", "NOERROR aa\nanswer: 7f000001.addr.consul 0 IN A 127.0.0.1", Some(65)),
        (
            "7f000001.addr.dc1.consul A",
            "NOERROR aa\nanswer: 7f000001.addr.dc1.consul 0 IN A 127.0.0.1",
            Some(69),
        ),
        // Consul 1.10 answers with the address of the other IP version; 1.21 adds it to the additional
        // section. The SOA record contains the TTL of the negative response.
        (
            "7f000001.addr.consul AAAA",
            "NOERROR aa$SOA\nadditional: 7f000001.addr.consul 0 IN A 127.0.0.1",
            None,
        ),
        (
            "7f000001.addr.consul SRV",
            "NOERROR aa$SOA\nadditional: 7f000001.addr.consul 0 IN A 127.0.0.1",
            None,
        ),
        ("7f000001.addr.consul ANY", "NOERROR aa\nanswer: 7f000001.addr.consul 0 IN A 127.0.0.1", Some(65)),
        // Consul 1.10 returns NOERROR, 1.21 NXDOMAIN.
        ("7f00.addr.consul A", "NXDOMAIN aa$SOA", None),
        (
            "fd000000000000000000000000000001.addr.consul AAAA",
            "NOERROR aa\nanswer: fd000000000000000000000000000001.addr.consul 0 IN AAAA fd00::1",
            Some(101),
        ),
        (
            "1.0.0.10.in-addr.arpa PTR",
            "NOERROR aa\nanswer: 1.0.0.10.in-addr.arpa 0 IN PTR web.service.dc1.consul",
            Some(86),
        ),
        (
            "2.0.0.127.in-addr.arpa PTR",
            "NOERROR aa\nanswer: 2.0.0.127.in-addr.arpa 0 IN PTR n2.node.dc1.consul",
            Some(83),
        ),
        (
            "3.0.1.10.in-addr.arpa PTR",
            "NOERROR aa\nanswer: 3.0.1.10.in-addr.arpa 0 IN PTR many.service.dc1.consul",
            Some(87),
        ),
        ("3.0.1.10.in-addr.arpa A", "NOERROR aa$SOA", None),
        (
            "1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa PTR +noedns",
            "NOERROR aa\nanswer: 1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa 0 IN PTR \
             v6.service.dc1.consul",
            None,
        ),
        // Consul 1.10 returns SERVFAIL, 1.21 NXDOMAIN.
        ("3.0.99.10.in-addr.arpa PTR", "NXDOMAIN aa$SOA", None),
    ];
    let mut world = World::new(Options::default());
    world.many(3);
    check(&mut world, rows);
}

#[test]
fn answers_queries_for_the_zone_and_refuses_other_names() {
    let rows: &[Row] = &[
        (
            "consul SOA",
            "NOERROR aa\nanswer: consul 0 IN SOA ns.consul hostmaster.consul 1795355242 3600 600 86400 0\
             \nauthority: consul 0 IN NS n1.node.dc1.consul\nadditional: n1.node.dc1.consul 0 IN A 127.0.0.1\
             \nauthority: consul 0 IN NS n2.node.dc1.consul\nadditional: n2.node.dc1.consul 0 IN A 127.0.0.2",
            None,
        ),
        // Shoal has no servers, so agents are listed as name servers.
        (
            "consul NS",
            "NOERROR aa\nanswer: consul 0 IN NS n1.node.dc1.consul\nadditional: n1.node.dc1.consul 0 IN A 127.0.0.1\
             \nanswer: consul 0 IN NS n2.node.dc1.consul\nadditional: n2.node.dc1.consul 0 IN A 127.0.0.2",
            None,
        ),
        (
            "web.service.consul SOA",
            "NOERROR aa\nanswer: consul 0 IN SOA ns.consul hostmaster.consul 1795355242 3600 600 86400 0\
             \nauthority: consul 0 IN NS n1.node.dc1.consul\nadditional: n1.node.dc1.consul 0 IN A 127.0.0.1\
             \nauthority: consul 0 IN NS n2.node.dc1.consul\nadditional: n2.node.dc1.consul 0 IN A 127.0.0.2",
            None,
        ),
        // Only the zone has name servers. Consul returns them for every name in it.
        ("web.service.consul NS", "NOERROR aa$SOA", None),
        ("n1.node.consul NS", "NOERROR aa$SOA", None),
        ("nope.service.consul NS", "NXDOMAIN aa$SOA", None),
        // Consul does not resolve the name server that it returns.
        ("ns.consul A", "NOERROR aa\nanswer: ns.consul 0 IN A 127.0.0.1", None),
        ("ns.consul AAAA", "NOERROR aa$SOA", None),
        // Consul omits the EDNS record.
        ("example.com A", "REFUSED", None),
        ("example.com A +noedns", "REFUSED", Some(29)),
        (". NS +noedns", "REFUSED", None),
        ("x.query.consul A", "NXDOMAIN aa$SOA", Some(93)),
        ("web.connect.consul A", "NXDOMAIN aa$SOA", Some(97)),
        ("web.virtual.consul A", "NXDOMAIN aa$SOA", None),
        ("web.ingress.consul A", "NXDOMAIN aa$SOA", None),
        ("consul AXFR +tcp", "NOTIMP", None),
    ];
    check(&mut World::new(Options::default()), rows);
}

#[test]
fn zone_responses_have_the_same_size_as_consul() {
    let mut world = World::empty(Options::default());
    world.node("n1", "127.0.0.1", MemberStatus::Alive, &[]);
    for (words, bytes) in [("consul SOA", 127), ("consul NS", 77), ("web.service.consul SOA", 139)] {
        assert_eq!(world.dig(words).bytes, bytes, "{words}");
    }
}

#[test]
fn forwards_unknown_names_to_recursors() {
    let options = Options { recursors: vec!["127.0.0.1:53".parse().expect("valid")], ..Options::default() };
    let mut world = World::new(options);
    for (words, want) in [
        ("example.com A", "Forward { rtype: 1 }"),
        ("3.0.99.10.in-addr.arpa PTR", "Forward { rtype: 12 }"),
        ("10.in-addr.arpa NS", "Forward { rtype: 2 }"),
        ("nope.service.consul A +noedns", "NXDOMAIN aa ra\nauthority: consul 0 IN SOA ns.consul"),
        ("1.0.0.10.in-addr.arpa PTR", "NOERROR aa ra\nanswer: 1.0.0.10.in-addr.arpa 0 IN PTR web.service"),
    ] {
        let response = world.dig(words).text;
        assert!(response.starts_with(want), "{words}: {response}");
    }
    let (message, transport) = question("example.com A");
    let mut out = Vec::new();
    world.responder.fail(&message, transport, &mut out);
    assert!(super::world::Response::new(&out).text.starts_with("SERVFAIL ra"));
}

#[test]
fn resolves_host_names_of_instances() {
    let recursors = vec!["127.0.0.1:53".parse().expect("valid")];
    let mut world = World::new(Options { recursors, ..Options::default() });
    world.service("n2", service("in", "in", "web.service.consul", 1));
    world.service("n2", service("in2", "in2", "in.service.consul", 1));
    world.service("n2", service("loop", "loop", "back.service.consul", 1));
    world.service("n2", service("back", "back", "loop.service.consul", 1));
    world.service("n2", service("odd", "odd", "no host", 1));
    let response = world.dig("in2.service.consul A");
    assert_eq!(response.answers.len(), 4, "{response:?}");
    assert_eq!(response.answers[0], "in2.service.consul 0 IN CNAME in.service.consul");
    assert_eq!(response.answers[1], "in.service.consul 0 IN CNAME web.service.consul");
    assert!(response.answers[2].starts_with("web.service.consul 0 IN A "));
    assert_eq!(world.dig("loop.service.consul A").answers.len(), 4);
    assert_eq!(world.dig("odd.service.consul A").text.lines().next(), Some("NOERROR aa ra"));
    // The name is outside of the zone: a recursor is queried, and its records are added.
    let (message, transport) = question("host.service.consul A");
    let (reply, _) = world.send(&message, transport);
    let Reply::Resolve(asked) = reply else { panic!("{reply:?}") };
    let name = |text| Name::<Vec<u8>>::from_str(text).expect("valid");
    let mut builder = MessageBuilder::new_vec()
        .start_answer(Message::from_slice(&asked).expect("whole"), domain::base::iana::Rcode::NOERROR)
        .expect("fits");
    let (foo, bar) = (name("foo.example.com"), name("bar.example.com"));
    builder.push((&foo, Class::IN, 60, Cname::new(&bar))).expect("fits");
    builder.push((&bar, Class::IN, 61, A::new([192, 0, 2, 1].into()))).expect("fits");
    let response = builder.finish();
    assert!(is_answer_to(&response, &asked));
    let (reply, out) = world.send_with(&message, transport, Some(&response));
    assert!(matches!(reply, Reply::Answer { outcome: Outcome::Answered, .. }));
    let response = super::world::Response::new(&out);
    assert_eq!(
        response.answers,
        [
            "host.service.consul 0 IN CNAME foo.example.com",
            "foo.example.com 60 IN CNAME bar.example.com",
            "bar.example.com 61 IN A 192.0.2.1"
        ]
    );
    // Without recursors the host's own resolver is queried in the same way. If it does not know the name, the
    // response contains only the alias.
    let mut world = World::new(Options::default());
    let (reply, _) = world.send(&message, transport);
    assert!(matches!(reply, Reply::Resolve(_)), "{reply:?}");
    let (_, out) = world.send_with(&message, transport, Some(&[]));
    assert_eq!(super::world::Response::new(&out).answers, ["host.service.consul 0 IN CNAME foo.example.com"]);
}

#[test]
fn answers_contain_only_healthy_instances() {
    let mut world = World::new(Options { only_passing: true, ..Options::default() });
    assert!(world.dig("warn.service.consul A").text.starts_with("NXDOMAIN"));
    let mut world = World::new(Options::default());
    assert_eq!(world.dig("warn.service.consul A").counts[0], 1);
    world.check("n2", "warn", CheckStatus::Critical);
    assert!(world.dig("warn.service.consul A").text.starts_with("NXDOMAIN"));
    // A check of the node affects all instances on it, until it passes again.
    world.check("n2", "_node", CheckStatus::Critical);
    assert!(world.dig("web.service.consul SRV").text.starts_with("NXDOMAIN"));
    world.check("n2", "_node", CheckStatus::Passing);
    assert_eq!(world.dig("web.service.consul SRV").counts[0], 2);
    world.node("n2", "127.0.0.2", MemberStatus::Failed, &[]);
    assert!(world.dig("web.service.consul A").text.starts_with("NXDOMAIN"));
    assert_eq!(world.dig("n2.node.consul A").answers, ["n2.node.consul 0 IN A 127.0.0.2"]);
    assert!(!world.dig("consul NS").text.contains("n2"));
}

#[test]
fn identical_endpoints_are_returned_once() {
    let mut world = World::empty(Options::default());
    world.node("n1", "10.9.0.1", MemberStatus::Alive, &[]);
    for (id, address, port) in
        [("a", "10.9.0.2", 1), ("b", "10.9.0.2", 2), ("c", "10.9.0.2", 2), ("d", "", 2)]
    {
        world.service("n1", service(id, "web", address, port));
    }
    assert_eq!(world.dig("web.service.consul A").counts, [2, 0, 1]);
    let response = world.dig("web.service.consul SRV");
    assert_eq!(response.counts, [3, 0, 4], "each has an address: {response:?}");
    // An instance may have an address for each IP version.
    world.tagged_address("n1", service("x", "dual", "10.9.0.3", 1), "lan_ipv6", "fd00::3");
    assert_eq!(world.dig("dual.service.consul A").answers, ["dual.service.consul 0 IN A 10.9.0.3"]);
    assert_eq!(world.dig("dual.service.consul AAAA").answers, ["dual.service.consul 0 IN AAAA fd00::3"]);
    assert_eq!(world.dig("dual.service.consul ANY").answers, ["dual.service.consul 0 IN AAAA fd00::3"]);
    assert!(
        world.dig("dual.service.consul SRV").answers[0].contains("fd000000000000000000000000000003.addr")
    );
}

#[test]
fn options_change_ttls_limits_and_zones() {
    let mut world = World::new(Options {
        alt_zone: Zone::new("alt.example"),
        node_ttl: 5,
        service_ttl: ServiceTtl::new([("w*".to_owned(), 7)]),
        a_record_limit: 1,
        node_meta_txt: false,
        soa: Soa { refresh: 1, retry: 2, expire: 3, minimum: 4 },
        ..Options::default()
    });
    let response = world.dig("web.service.alt.example A +tcp");
    assert_eq!(response.counts[0], 1);
    assert!(response.answers[0].starts_with("web.service.alt.example 7 IN A"), "{response:?}");
    let response = world.dig("_web._a.service.alt.example SRV +noedns");
    assert!(
        response.text.ends_with("\nadditional: 0a000001.addr.dc1.alt.example 7 IN A 10.0.0.1"),
        "{response:?}"
    );
    assert_eq!(
        response.answers,
        ["_web._a.service.alt.example 7 IN SRV 1 1 9090 0a000001.addr.dc1.alt.example"]
    );
    assert_eq!(
        world.dig("n2.node.consul A +noedns").text,
        "NOERROR aa\nanswer: n2.node.consul 5 IN A 127.0.0.2"
    );
    assert_eq!(world.dig("n2.node.consul TXT").counts[0], 1);
    let response = world.dig("nope.service.alt.example A").text;
    assert!(
        response.contains("alt.example 4 IN SOA ns.alt.example hostmaster.alt.example 1795355242 1 2 3 4"),
        "{response}"
    );
}

#[test]
fn each_srv_record_has_its_own_address_record() {
    let mut world = World::new(Options::default());
    for port in 1..=5 {
        world.service("n1", service(&format!("own{port}"), "own", "", port));
        world.service("n1", service(&format!("same{port}"), "same", "10.2.0.1", port));
    }
    for (name, address) in [("own", "127.0.0.1"), ("same", "10.2.0.1")] {
        let response = world.dig(&format!("{name}.service.consul SRV"));
        let addresses = response.text.matches(&format!("IN A {address}")).count();
        assert_eq!((response.counts[0], addresses), (5, 5), "{response:?}");
    }
}

#[test]
fn nodes_with_invalid_labels_are_named_by_address() {
    let mut world = World::empty(Options::default());
    let name = "x".repeat(100);
    world.node(&name, "10.9.0.1", MemberStatus::Alive, &[("a", "b")]);
    world.service(&name, tagged(service("web", "web", "", 1), &["t"]));
    let response = world.dig("t.web.service.consul SRV +noedns");
    assert_eq!(response.counts, [1, 0, 1]);
    assert!(response.text.ends_with("additional: 0a090001.addr.dc1.consul 0 IN A 10.9.0.1"), "{response:?}");
    let mut responder =
        crate::serve::dns::Responder::new(std::sync::Arc::new(Options::default()), &"d".repeat(70));
    std::mem::swap(&mut responder, &mut world.responder);
    let response = world.dig("t.web.service.consul SRV +noedns");
    assert!(response.text.ends_with("additional: 0a090001.addr.consul 0 IN A 10.9.0.1"), "{response:?}");
}

#[test]
fn record_order_is_random() {
    let mut world = World::new(Options::default());
    world.many(10);
    let orders: std::collections::BTreeSet<Vec<String>> =
        (0..50).map(|_| world.dig("many.service.consul A").answers).collect();
    assert!(orders.len() > 40, "{}", orders.len());
}

#[test]
fn truncates_recursor_responses_for_udp_clients() {
    let (message, _) = question("example.com A +noedns");
    let mut answer = message.clone();
    answer[2] |= 0x80;
    assert!(is_answer_to(&answer, &message));
    answer[7] = 40;
    answer.resize(600, 0);
    fits(&message, &mut answer);
    assert_eq!(answer.len(), message.len());
    assert!(Message::from_slice(&answer).expect("whole").header().tc());
    let (message, _) = question("example.com A +bufsize=700");
    let mut answer = vec![0; 600];
    fits(&message, &mut answer);
    assert_eq!(answer.len(), 600);
    assert!(!is_answer_to(&answer, &message));
    let (other, transport) = question("example.org A");
    assert_eq!(transport, Transport::Udp);
    let mut wrong = other;
    wrong[2] |= 0x80;
    assert!(!is_answer_to(&wrong, &message));
}

#[test]
fn resolves_named_ports_and_service_names_with_dots() {
    let mut world = World::new(Options::default());
    let mut api = tagged(service("api", "api", "10.0.0.3", 8080), &["v2"]);
    let port = |name: &str, port| NamedPort { name: name.to_owned(), port, is_default: port == 8080 };
    api.set_named_ports(&[port("http", 8080), port("grpc", 9090)]);
    world.service("n1", api);
    world.service("n1", service("cart", "shop.cart", "10.0.0.4", 80));
    world.service("n1", tagged(service("v1", "eu.shop.cart", "10.0.0.5", 80), &["v1"]));
    world.service("n1", tagged(service("web3", "a.web", "10.0.0.6", 80), &[]));
    let ports = |world: &mut World, name: &str| {
        let response = world.dig(&format!("{name}.service.consul SRV")).text;
        let port = |line: &str| {
            line.contains(" IN SRV ").then(|| line.split(' ').rev().nth(1).map(str::to_owned))?
        };
        response.lines().filter_map(port).collect::<Vec<_>>()
    };
    for (name, found) in [
        ("api", "8080"),
        ("http.port.api", "8080"),
        ("grpc.port.v2.api", "9090"),
        ("GRPC.port.api", "9090"),
        ("shop.cart", "80"),
        ("v1.eu.shop.cart", "80"),
        // A tag takes precedence over a service name with dots.
        ("a.web", "9090"),
    ] {
        assert_eq!(ports(&mut world, name), [found], "{name}");
    }
    for name in ["admin.port.api", "port.api", "grpc.port.v1.api", "v2.shop.cart", "no.cart"] {
        assert_eq!(ports(&mut world, name), [""; 0], "{name}");
    }
}

#[test]
fn instance_with_its_own_name_as_address_is_at_its_node() {
    let mut world = World::empty(Options::default());
    world.node("n1", "10.9.0.1", MemberStatus::Alive, &[]);
    for (name, address) in
        [("a", "a.service.consul"), ("b", "B.service.dc1.consul."), ("c.d", "c.d.service.consul")]
    {
        world.service("n1", service(name, name, address, 1));
        let answers = world.dig(&format!("{name}.service.consul A")).answers;
        assert_eq!(answers, [format!("{name}.service.consul 0 IN A 10.9.0.1")]);
    }
}

#[test]
fn node_address_stands_for_the_nodes_short_name_only_if_no_resolver_knows_that() {
    use crate::serve::dns::answer_with;
    use domain::base::iana::Rcode;

    for (node, address, has_fallback) in
        [("n1", "n1", true), ("n1", "N1.", true), ("n1", "n2", false), ("n1.example", "n1.example", false)]
    {
        let mut world = World::empty(Options::default());
        world.node(node, "10.9.0.1", MemberStatus::Alive, &[]);
        world.service(node, service("web", "web", address, 1));
        for (rtype, own, other) in [("A", Some("10.9.0.1"), Some("192.168.7.1")), ("AAAA", None, None)] {
            let (message, transport) = question(&format!("web.service.consul {rtype}"));
            let (Reply::Resolve(asked), _) = world.send(&message, transport) else { panic!("{address}") };
            let mut data = |resolved: &[u8]| -> Vec<String> {
                let (_, out) = world.send_with(&message, transport, Some(resolved));
                let answers = super::world::Response::new(&out).answers;
                answers.iter().map(|record| record.rsplit(' ').next().unwrap().to_lowercase()).collect()
            };
            let alias = address.trim_end_matches('.').to_lowercase();

            let known = answer_with(&asked, ["192.168.7.1".parse().unwrap()].into_iter()).unwrap();
            assert_eq!(data(&known), Vec::from_iter([alias.as_str()].into_iter().chain(other)));

            let asked = Message::from_slice(&asked).unwrap();
            let denied = MessageBuilder::new_vec().start_answer(asked, Rcode::NXDOMAIN).unwrap().finish();
            let expected = Vec::from_iter(if has_fallback { own } else { Some(alias.as_str()) });
            assert_eq!(data(&denied), expected, "{address} {rtype}");
            assert_eq!(data(&[]), expected, "{address} {rtype}");
        }
    }
}

#[test]
fn srv_response_has_the_address_of_a_target_that_names_a_node() {
    let mut world = World::empty(Options::default());
    world.node("n1", "10.9.0.1", MemberStatus::Alive, &[]);
    world.service("n1", service("a", "a", "n2.node.consul", 1));
    world.service("n1", service("b", "b", "a.service.consul", 1));
    assert_eq!(world.dig("a.service.consul SRV +noedns").counts, [1, 0, 0]);
    world.node("n2", "10.9.0.2", MemberStatus::Alive, &[]);
    let text = world.dig("a.service.consul SRV").text;
    assert!(text.contains("n2.node.consul 0 IN A 10.9.0.2"), "{text}");
    assert_eq!(world.dig("b.service.consul SRV +noedns").counts, [1, 0, 0], "a service is no single host");
}

#[test]
fn extended_errors_tell_a_missing_catalog_from_a_saved_one() {
    use crate::model::CatalogState;
    use domain::base::opt::ExtendedError;

    let mut world = World::new(Options::default());
    for (state, words, rcode, code) in [
        (CatalogState::Pulling, "web.service.consul A", "SERVFAIL", Some(14)),
        (CatalogState::Unreached, "nope.service.consul A", "SERVFAIL", Some(14)),
        (CatalogState::Unreached, "example.com A", "REFUSED", None),
        (CatalogState::Restored, "web.service.consul SRV", "NOERROR", Some(3)),
        (CatalogState::Restored, "web.service.consul A +noedns", "NOERROR", None),
        (CatalogState::Restored, "nope.service.consul A", "SERVFAIL", Some(14)),
        (CatalogState::Complete, "web.service.consul A", "NOERROR", None),
        (CatalogState::Complete, "nope.service.consul A", "NXDOMAIN", None),
    ] {
        world.builder.set_catalog_state(state, Vec::new());
        world.builder.publish();
        let (message, transport) = question(words);
        let response = Message::from_octets(world.send(&message, transport).1).unwrap();
        let error: Option<ExtendedError<_>> = response.opt().and_then(|opt| opt.opt().extended_error());
        let found = (response.header().rcode().to_string(), error.map(|error| error.code().to_int()));
        assert_eq!(found, (rcode.to_owned(), code), "{state:?}: {words}");
    }
}
