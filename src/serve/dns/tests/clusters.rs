//! Names in linked clusters, and names of prepared queries.

use super::world::{Response, World, key, question, service, tagged};
use crate::model::{ClusterPart, MemberStatus, PreparedQuery};
use crate::serve::dns::{Asked, Options, Reply, Responder};
use crate::view::LinkedCluster;
use std::sync::Arc;

fn linked(name: &str) -> LinkedCluster {
    LinkedCluster {
        name: name.to_owned(),
        silent_since_unix_ms: None,
        rtt: None,
        live: 1,
        services: 1,
        speakers: Vec::new(),
        through: Vec::new(),
        is_stale: false,
    }
}

fn world() -> World {
    let mut world = World::empty(Options::default());
    world.node("n1", "127.0.0.1", MemberStatus::Alive, &[]);
    world.service("n1", tagged(service("web-1", "web", "", 80), &["v1"]));
    world.service("n1", tagged(service("web-2", "web", "", 81), &["v2"]));
    world.builder.set_clusters(vec![linked("eu.west")]);
    let query = PreparedQuery {
        name: "new-web".to_owned(),
        service: "web".to_owned(),
        tags: vec!["v2".to_owned()],
        ..PreparedQuery::default()
    };
    world.builder.set_query(key("n1"), "new-web", Some(query));
    world.builder.publish();
    world
}

fn reply(world: &mut World, words: &str) -> Reply {
    let (message, transport) = question(words);
    world.send(&message, transport).0
}

#[test]
fn names_in_linked_clusters_are_answered_there() {
    let mut world = world();
    let elsewhere = |cluster: &str, part| Reply::Cluster { cluster: cluster.to_owned(), part };
    for (name, cluster, part) in [
        ("web.service.eu.west.consul A", "eu.west", ClusterPart::service("web")),
        ("v1.Web.service.eu.west.dc.consul SRV", "eu.west", ClusterPart::service("web")),
        ("_web._tcp.eu.west.consul SRV", "eu.west", ClusterPart::service("web")),
        ("n9.node.eu.west.consul A", "eu.west", ClusterPart::Nodes),
        ("web.service.any.consul A", "any", ClusterPart::service("web")),
    ] {
        assert_eq!(reply(&mut world, name), elsewhere(cluster, part), "{name}");
    }
    // Resolvers that minimise names ask for each part (RFC 9156).
    for name in ["eu.west.consul A", "west.consul A", "service.eu.west.consul A"] {
        assert_eq!(world.dig(name).text.split([' ', '\n']).next(), Some("NOERROR"), "{name}");
    }
    for name in ["web.service.mars.consul A", "n1.node.any.consul A", "new-web.query.any.consul A"] {
        assert_eq!(world.dig(name).text.split([' ', '\n']).next(), Some("NXDOMAIN"), "{name}");
    }
}

#[test]
fn linked_cluster_whose_name_ends_in_port_keeps_its_meaning() {
    let mut world = world();
    world.builder.set_clusters(vec![linked("eu.west"), linked("air.port")]);
    world.builder.publish();

    for (name, cluster) in
        [("air.port", "air.port"), ("grpc.port.eu.west.dc", "eu.west"), ("grpc.port.air.port", "air.port")]
    {
        let expected = Reply::Cluster { cluster: cluster.to_owned(), part: ClusterPart::service("web") };
        assert_eq!(reply(&mut world, &format!("web.service.{name}.consul SRV")), expected, "{name}");
    }
}

#[test]
fn nearest_cluster_is_this_one_if_none_is_linked() {
    let mut world = world();
    world.builder.set_clusters(Vec::new());
    world.builder.publish();
    let answer =
        |world: &mut World, name: &str| world.dig(name).text.split([' ', '\n']).next().map(str::to_owned);
    for name in ["web.service.any.consul A", "_web._v2.any.consul SRV", "any.consul A"] {
        assert_eq!(answer(&mut world, name).as_deref(), Some("NOERROR"), "{name}");
    }
    assert!(world.dig("web.service.any.consul A").text.contains("127.0.0.1"));
    for name in [
        "other.service.any.consul A",
        "web.service.mars.consul A",
        "n1.node.any.consul A",
        "new-web.query.any.consul A",
    ] {
        assert_eq!(answer(&mut world, name).as_deref(), Some("NXDOMAIN"), "{name}");
    }
}

#[test]
fn name_of_a_prepared_query_has_the_matching_instances() {
    let mut world = world();
    let Reply::Query(query) = reply(&mut world, "New-Web.query.consul SRV") else {
        panic!("the query is known");
    };
    assert_eq!(world.dig("other.query.consul A").text.split([' ', '\n']).next(), Some("NXDOMAIN"));
    let view = world.view.load().narrowed(&query);
    let mut responder = Responder::new(Arc::default(), "dc1").for_query(&query.service);
    let (message, transport) = question("new-web.query.consul SRV");
    let (unix_seconds, seed) = (1, 1);
    let asked = Asked {
        message: &message,
        transport,
        view: &view,
        reverse: None,
        resolved: None,
        unix_seconds,
        seed,
    };
    let mut out = Vec::new();
    assert!(matches!(responder.answer(&asked, &mut out), Reply::Answer { .. }));
    let ports: Vec<String> = Response::new(&out).answers;
    assert!(ports.len() == 1 && ports[0].contains(" 81 "), "{ports:?}");
}
