//! A program written for release 0663c49: the calls of the client that are new in it, and every call of a node.

use shoal::client::{
    Client, Endpoint, Error, Instance, KeepAlive, Member, NamedPort, OnAgentFailure, Query, Service, Trouble,
};
use shoal::core::config::Settings;
use shoal::model::{CheckStatus, ClusterLink};
use shoal::node::{
    Builder, Ended, Event, Events, Members, Message, Messages, Node, Value, ValueEvent, Values, owner,
};
use shoal::testing::Cluster;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);

/// Does what a program can ask of the agent at `socket`, alone in a cluster, and ends it for a restart.
pub(crate) async fn run(socket: &Path) -> Result<(), Error> {
    let shoal: Client = Client::connect(socket)?;
    let web = Service::new("web")
        .port(8080)
        .ttl("1h")
        .deregister_after(Duration::from_secs(7_200))
        .on_agent_failure(OnAgentFailure::Critical);
    let web: KeepAlive = shoal.keep_alive(web).await?;
    assert_eq!(web.id(), "web");

    let chosen: Option<Endpoint> = shoal.choose("web").await?;
    let endpoints: Vec<Endpoint> = shoal.resolve("web").await?;
    assert_eq!(chosen.as_ref(), Endpoint::choose(&endpoints));
    let instances: Vec<Instance> = shoal.health("web", &Query::default()).await?;
    let ports: &Vec<NamedPort> = &instances[0].service.ports;
    assert!(ports.is_empty() && !instances[0].is_last_resort());
    assert_eq!(instances[0].in_use_because(), None);

    shoal.heartbeat("web", CheckStatus::Warning, "slow").await?;
    let troubles: Vec<Trouble> = shoal.troubles().await?;
    let Trouble { node, id, status, since_unix_ms, .. } = &troubles[0];
    assert_eq!((id.as_str(), *status, node.is_empty()), ("service:web", CheckStatus::Warning, false));
    assert!(*since_unix_ms > 0);

    let members: Vec<Member> = shoal.members().await?;
    let Member { flapping, restarting, since_unix_ms, .. } = &members[0];
    assert!(!flapping && !restarting && since_unix_ms.is_some());
    assert_eq!(members[0].shown_status(), "alive");

    let clusters: Vec<String> = shoal.clusters().await?;
    let nearest: Option<String> = shoal.nearest_cluster("web").await?;
    assert_eq!((clusters.as_slice(), nearest.as_deref()), (&["shoal".to_owned()][..], Some("shoal")));
    assert_eq!(shoal.in_cluster("shoal").resolve("web").await?.len(), 1);
    let links: Vec<ClusterLink> = shoal.links().await?;
    assert!(links.is_empty());

    web.close().await?;
    assert!(shoal.resolve("web").await?.is_empty());
    shoal.stop().await
}

/// Does all that a program can do as a member of a cluster, and with nodes in tests.
pub(crate) async fn run_nodes(data: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let builder: Builder = Node::builder("one").cluster("prod").bind("127.0.0.1:0").tag("role", "db");
    let one: Node = builder.settings(Settings::local()).data_dir(data).start().await?;
    let two: Node = Node::builder("two").cluster("prod").start().await?;
    let mut events: Events = one.events();
    let mut values: Values = one.watch("shard/");
    let mut messages: Messages = one.subscribe("reload");
    assert!(matches!(events.next().await, Some(Event::Members(_))));
    assert!(matches!(values.next().await, Some(ValueEvent::Values(none)) if none.is_empty()));
    // Corrected after it was recorded as 1: the release counts this node too (`.ci/release test 0663c49`).
    assert_eq!(two.join([one.addr()]).await?, 2);
    assert!(matches!(events.next().await, Some(Event::Joined(member)) if member.name() == "two"));

    let members: Members = one.members();
    let member = members.get("one").ok_or("a node is a member")?;
    let (name, addr, tags): (&str, SocketAddr, &BTreeMap<String, String>) =
        (member.name(), member.addr(), member.tags());
    assert_eq!((name, addr, tags.len(), member.tag("role")), (one.name(), one.addr(), 1, Some("db")));
    let (generation, rtt): (u64, Option<Duration>) = (member.generation(), member.rtt());
    assert!(member.is_live() && generation > 0 && rtt.is_none_or(|rtt| rtt < PATIENCE));
    assert_eq!((members.iter().count(), members.live().count()), (2, 2));
    let of_key = members.owner("key").ok_or("a key has an owner")?;
    assert_eq!(
        owner(members.live(), "key").map(|member| member.name().to_owned()),
        Some(of_key.name().into())
    );

    two.put("shard/7", "content").await?;
    let Some(ValueEvent::Put(value)) = values.next().await else { return Err("expected a value".into()) };
    assert_eq!((value.node(), value.key(), value.bytes()), ("two", "shard/7", &b"content"[..]));
    assert!(value.version() > (0, 0) && value.member().is_live());
    let found: (Option<Value>, Vec<Value>) = (one.value("two", "shard/7"), one.values("shard/"));
    assert_eq!((found.0.as_ref(), found.1.len()), (found.1.first(), 1));
    two.delete("shard/7").await?;
    assert!(matches!(values.next().await, Some(ValueEvent::Removed(_))));

    two.broadcast("reload", "now")?;
    let Some(Message { from, name, payload, is_after_gap, .. }) = messages.next().await else {
        return Err("expected a message".into());
    };
    assert_eq!(
        (from.as_str(), name.as_str(), payload.as_slice(), is_after_gap),
        ("two", "reload", &b"now"[..], false)
    );

    one.register(Service::new("db").port(5432).ttl("1h")).await?;
    one.report("db", CheckStatus::Passing, "").await?;
    assert_eq!(one.resolve("db").len(), 1);
    one.deregister("db").await?;
    one.set_tags(BTreeMap::new()).await?;
    two.leave(PATIENCE).await?;
    assert_eq!(two.ended().await, Ended::Left);

    let mut cluster: Cluster = Cluster::start_with(3, |_, builder| builder.cluster("test")).await?;
    cluster.partition(&[&[0], &[1, 2]]);
    assert!(!cluster.is_reachable(0, 1) && cluster.is_reachable(1, 2));
    cluster.heal();
    cluster.set_loss(0.01);
    cluster.pause(0);
    cluster.resume(0);
    cluster.kill(1).await;
    assert_eq!(cluster.nodes().count(), 2);
    cluster.restart(1).await?;
    cluster.converged().await?;
    assert_eq!(cluster.node(1).name(), "node-1");
    Ok(())
}
