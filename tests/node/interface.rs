//! Nodes inside a program, through the public interface: with each other, with agents, and through failures.

#![allow(clippy::unwrap_used, reason = "tests")]

use crate::support::{embedded, is_in_own_process};
use shoal::client::{CheckSpec, Client};
use shoal::node::{Ended, Error, Event, Settings, StartError, ValueEvent};
use shoal::testing::Cluster;
use shoal::{Node, Service};
use shoal_protocol::model::CheckStatus;
use shoal_protocol::model::protection::ServiceKey;
use std::time::Duration;
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(30);

async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    timeout(PATIENCE, future).await.unwrap_or_else(|_| panic!("{what}: not within {PATIENCE:?}"))
}

/// Polls until `found` returns something.
async fn until<T>(what: &str, mut found: impl FnMut() -> Option<T>) -> T {
    let poll = async {
        loop {
            if let Some(found) = found() {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    soon(what, poll).await
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_share_members_values_messages_and_services() {
    let a = Node::builder("a").tag("role", "db").start().await.unwrap();
    let mut events = a.events();
    let Some(Event::Members(members)) = events.next().await else { panic!("expected a snapshot first") };
    assert_eq!(members.iter().count(), 1, "{members:?}");
    let mut shards = a.watch("shard/");
    let Some(ValueEvent::Values(none)) = shards.next().await else { panic!("expected a snapshot first") };
    assert!(none.is_empty());
    let mut reloads = a.subscribe("reload");

    let b = Node::builder("b").join([a.addr()]).start().await.unwrap();
    assert_eq!(b.members().get("A").expect("is known at the start").tag("role"), Some("db"));
    let Some(Event::Joined(member)) = soon("the event", events.next()).await else { panic!("expected b") };
    assert_eq!((member.name(), member.addr(), member.is_live()), ("b", b.addr(), true));

    // 16 KiB fit, one more byte does not.
    let large = vec![7_u8; 16 * 1024];
    b.put("shard/7", large.clone()).await.unwrap();
    b.put("other", "x").await.unwrap();
    let Some(ValueEvent::Put(value)) = soon("the value", shards.next()).await else {
        panic!("expected a value")
    };
    assert_eq!((value.node(), value.key(), value.bytes()), ("b", "shard/7", large.as_slice()));
    let error = b.put("shard/7", vec![7; 16 * 1024 + 1]).await.expect_err("is too large").to_string();
    assert!(error.contains("16385 bytes: expected at most 16384"), "{error}");
    let error = b.put("", "x").await.expect_err("has no key").to_string();
    assert!(error.starts_with("key \"\": expected 1 to 256 bytes"), "{error}");
    b.delete("shard/7").await.unwrap();
    b.delete("shard/7").await.unwrap();
    let Some(ValueEvent::Removed(value)) = soon("the deletion", shards.next()).await else {
        panic!("expected one")
    };
    assert_eq!(value.key(), "shard/7");
    until("the other value", || a.value("b", "other")).await;

    b.broadcast("reload", "now").unwrap();
    let message = soon("the message", reloads.next()).await.unwrap();
    assert_eq!((message.from.as_str(), message.payload.as_slice()), ("b", b"now".as_slice()));
    assert!(b.broadcast("reload", vec![0; 600]).expect_err("is too large").to_string().contains("512"));

    let service = Service::new("db").port(5432).ttl("1m").tag("primary");
    b.register(service).await.unwrap();
    let found = until("the service", || a.resolve("db").into_iter().next()).await;
    assert_eq!((found.to_string().as_str(), found.node.as_str()), ("127.0.0.1:5432", "b"));
    b.report("db", CheckStatus::Critical, "the disk is full").await.unwrap();
    until("the report", || a.resolve("db").is_empty().then_some(())).await;
    let error = b.report("cache", CheckStatus::Passing, "").await.expect_err("is unknown").to_string();
    assert!(error.contains("service:cache"), "{error}");
    let error = b.register(Service::new("")).await.expect_err("has no name").to_string();
    assert!(error.contains("service name"), "{error}");
    b.register(Service::new("db").port(5432).check(CheckSpec::tcp(b.addr().to_string()))).await.unwrap();

    b.leave(PATIENCE).await.unwrap();
    let left = async {
        loop {
            match events.next().await {
                Some(Event::Left(member)) => return member,
                Some(_) => {}
                None => panic!("a lives"),
            }
        }
    };
    assert_eq!(soon("the end", left).await.name(), "b");
    assert_eq!(b.put("x", "y").await, Err(Error::Ended));
    assert_eq!(b.broadcast("x", "y"), Err(Error::Ended));
    assert!(b.events().next().await.is_some(), "the last state can still be read");
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_and_partitions_are_seen_and_heal() {
    let mut cluster = Cluster::start(3).await.unwrap();
    let mut events = cluster.node(0).events();
    events.next().await;
    cluster.node(2).put("job", "2").await.unwrap();
    until("the value", || cluster.node(0).value("node-2", "job")).await;

    cluster.partition(&[&[0, 1], &[2]]);
    cluster.converged().await.unwrap();
    assert!(!cluster.is_reachable(0, 2) && cluster.is_reachable(0, 1));
    assert!(cluster.node(0).values("job").is_empty(), "the value of a failed member is not shown");
    cluster.heal();
    cluster.converged().await.unwrap();
    until("the value", || cluster.node(0).value("node-2", "job")).await;

    cluster.kill(1).await;
    cluster.converged().await.unwrap();
    cluster.restart(1).await.unwrap();
    cluster.converged().await.unwrap();
    let mut failed = Vec::new();
    while failed.len() < 2 {
        if let Some(Event::Failed(member)) = soon("the events", events.next()).await {
            failed.push(member.name().to_owned());
        }
    }
    assert_eq!(failed, ["node-2", "node-1"]);

    cluster.set_loss(0.2);
    cluster.converged().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn registrations_survive_a_crash_only_with_a_data_directory() {
    let dir = tempfile::tempdir().unwrap();
    let build = || Node::builder("a").data_dir(dir.path().join("a"));
    let node = build().start().await.unwrap();
    node.register(Service::new("db").port(1)).await.unwrap();
    node.put("job", "1").await.unwrap();
    let second = build().start().await.expect_err("the directory is in use").to_string();
    assert!(second.contains("in use by another node") && !second.contains("--"), "{second}");
    let clone = node.clone();
    drop(node);
    assert_eq!(clone.resolve("db").len(), 1, "a clone keeps the node running");
    let waiting = tokio::spawn({
        let mut events = clone.events();
        async move { while events.next().await.is_some() {} }
    });
    drop(clone);
    soon("the end of the events", waiting).await.unwrap();
    let again = until_started(build).await;
    assert_eq!(again.resolve("db").len(), 1);
    assert!(again.values("").is_empty(), "values last as long as the process");
}

/// The thread of a dropped node needs a moment to release its files.
async fn until_started(build: impl Fn() -> shoal::node::Builder) -> Node {
    let start = async {
        loop {
            if let Ok(node) = build().start().await {
                return node;
            }
        }
    };
    soon("the directory", start).await
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_a_name_that_is_taken_ends_and_says_why() {
    let a = Node::builder("a").start().await.unwrap();
    // Between two nodes that know no other, the earlier start decides, and both may be in the same millisecond.
    let b = Node::builder("b").join([a.addr()]).start().await.unwrap();
    until("the member", || a.members().get("b")).await;
    let generation = a.members().get("a").unwrap().generation();
    let holder = match Node::builder("A").join([b.addr()]).start().await {
        Err(StartError::NameTaken { holder, .. }) => holder,
        // The start waits for a second only.
        started => match soon("the end", started.unwrap().ended()).await {
            Ended::NameTaken { holder, .. } => holder,
            other => panic!("{other:?}"),
        },
    };
    assert_eq!(holder, a.addr());
    a.set_tag("after", "the twin").await.unwrap();
    let seen = until("the tag", || b.members().get("a").filter(|a| a.tag("after").is_some())).await;
    assert_eq!(seen.generation(), generation, "the holder seems to have restarted");
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_restarts_a_node_while_another_thread_starts_processes() {
    let mut cluster = Cluster::start(1).await.unwrap();
    let (running, ended) = std::sync::mpsc::channel::<()>();
    let starter = std::thread::spawn(move || {
        while ended.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty) {
            assert!(std::process::Command::new("true").status().unwrap().success());
        }
    });
    let addr = cluster.node(0).addr();
    for _ in 0..200 {
        cluster.restart(0).await.unwrap();
        assert_eq!(cluster.node(0).addr(), addr);
    }
    drop(running);
    starter.join().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn node_ends_if_another_one_took_its_name_during_a_pause() {
    let cluster = Cluster::start(3).await.unwrap();
    cluster.pause(1);
    cluster.converged().await.unwrap();
    let successor = Node::builder("node-1").settings(Settings::local()).join([cluster.node(0).addr()]);
    let successor = successor.start().await.unwrap();
    successor.wait_for_peer(PATIENCE).await.unwrap();
    until("the successor", || cluster.node(2).members().get("node-1").filter(|it| it.is_live())).await;
    cluster.resume(1);
    let paused = cluster.node(1);
    assert!(matches!(soon("the end", paused.ended()).await, Ended::NameTaken { .. }));
    assert_eq!(paused.put("k", "v").await, Err(Error::Ended));
    assert!(successor.is_running() && (0..50).all(|key| !paused.owns(&key.to_string())));
}

#[tokio::test(flavor = "multi_thread")]
async fn key_is_replaced_in_running_nodes() {
    let [old, new] =
        [1, 2].map(|byte| shoal_protocol::model::KeyMaterial::from_bytes([byte; 32]).to_base64());
    let a = Node::builder("a").key(&old).tag("role", "db").start().await.unwrap();
    let b = Node::builder("b").key(&old).join([a.addr()]).start().await.unwrap();
    b.wait_for_peer(PATIENCE).await.unwrap();
    a.install_key(&new).await.unwrap();
    let replaced = async {
        while a.use_key(&new).await.is_err() || a.remove_key(&old).await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    soon("the new key", replaced).await;
    a.set_tag("key", "new").await.unwrap();
    until("both tags", || b.members().get("a").filter(|a| a.tags().len() == 2)).await;
    let late = Node::builder("late").key(&old).join([a.addr()]).start().await.unwrap();
    let error = format!("{:?}", late.wait_for_peer(Duration::from_secs(1)).await.unwrap_err());
    assert!(error.contains(&a.addr().to_string()) && error.contains("the same key"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_can_be_given_up_and_repeated() {
    let a = Node::builder("a").start().await.unwrap();
    let nobody = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let nobody_addr = nobody.local_addr().unwrap();
    assert!(timeout(Duration::from_millis(50), a.join([nobody_addr])).await.is_err());
    assert!(a.join(["a b"]).await.expect_err("is no address").to_string().contains("expected HOST[:PORT]"));
    let b = Node::builder("b").start().await.unwrap();
    assert_eq!(soon("the join", a.join([b.addr()])).await, Ok(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn node_is_a_member_like_an_agent() {
    let dir = tempfile::tempdir().unwrap();
    let agent = embedded::start(dir.path(), "agent", &[], &tokio::runtime::Handle::current(), None);
    let node = Node::builder("node").join([agent.gossip_addr()]).start().await.unwrap();
    node.register(Service::new("db").port(5432)).await.unwrap();
    let client = Client::connect(agent.socket()).unwrap();
    client.register(Service::new("web").port(80)).await.unwrap();
    until("the agent's service", || node.resolve("web").into_iter().next()).await;
    let found = async {
        loop {
            if let Some(endpoint) = client.resolve("db").await.unwrap().into_iter().next() {
                return endpoint;
            }
        }
    };
    assert_eq!(soon("the node's service", found).await.node, "node");
}

#[tokio::test]
async fn every_message_that_broadcast_accepts_reaches_the_sender() {
    let cluster = Cluster::start(1).await.unwrap();
    let (node, mut lines) = (cluster.node(0), cluster.node(0).subscribe("line"));
    for number in 0..4_096 {
        node.broadcast("line", "").unwrap();
        let message = soon("the message", lines.next()).await.unwrap();
        assert_eq!((message.number, message.is_after_gap), (Some(number), false));
    }
    let refusal = node.broadcast("line", "").expect_err("is over the limit").to_string();
    assert!(refusal.contains("more than 4096 user events within a minute"), "{refusal}");
}

#[tokio::test]
async fn messages_that_were_accepted_just_before_a_leave_arrive() {
    let cluster = Cluster::start(2).await.unwrap();
    let mut lines = cluster.node(1).subscribe("line");
    (0..100).for_each(|_| cluster.node(0).broadcast("line", "").unwrap());
    cluster.node(0).leave(PATIENCE).await.unwrap();
    for number in 0..100 {
        assert_eq!(soon("the message", lines.next()).await.unwrap().number, Some(number));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_node_refuses_further_messages() {
    let cluster = Cluster::start(2).await.unwrap();
    cluster.pause(0);
    let mut sent = 0;
    while cluster.node(0).broadcast("x", "") != Err(Error::Busy) {
        sent += 1;
        assert!(sent <= 2_000, "the queue is bounded");
    }
    assert!(sent >= 1_000, "{sent}");
}

#[tokio::test]
async fn node_opens_no_file_and_no_socket_path_unless_asked() {
    if !is_in_own_process() {
        return;
    }
    let open = || -> Vec<String> {
        let entries = std::fs::read_dir("/proc/self/fd").unwrap().filter_map(Result::ok);
        let links = entries.filter_map(|entry| std::fs::read_link(entry.path()).ok());
        links.map(|link| link.display().to_string()).collect()
    };
    let files = || open().into_iter().filter(|link| link.starts_with('/')).count();
    let before = files();
    let node = Node::builder("a").start().await.unwrap();
    node.register(Service::new("db").port(1)).await.unwrap();
    node.put("x", "y").await.unwrap();
    assert_eq!(files(), before, "{:?}", open());
    // proc_net(5): the inode is in the seventh column, the path in the eighth.
    let own = open();
    let has_path = |line: &str| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        columns.len() > 7 && own.contains(&format!("socket:[{}]", columns[6]))
    };
    let sockets = std::fs::read_to_string("/proc/self/net/unix").unwrap();
    assert_eq!(sockets.lines().find(|line| has_path(line)), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn try_resolve_tells_an_unknown_service_from_a_missing_one() {
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let a = Node::builder("a").join([silent.local_addr().unwrap()]).start().await.unwrap();
    a.register(Service::new("web").port(80)).await.unwrap();
    let b = Node::builder("b").start().await.unwrap();
    b.register(Service::new("web").port(81)).await.unwrap();

    assert_eq!(until("the local instance", || a.try_resolve("web")).await.len(), 1);
    assert_eq!(a.try_resolve("db"), None);

    a.join([b.addr()]).await.unwrap();
    assert_eq!(until("the catalog", || a.try_resolve("db")).await, []);
    assert_eq!(a.try_resolve("web").unwrap().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn enforcing_node_resolves_only_signed_instances_and_refuses_what_it_cannot_sign() {
    let (line, file) = (ServiceKey::line_of([1; 32]), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(file.path(), &line).unwrap();
    let key = ServiceKey::parse(&line).unwrap().public().to_string();
    let protected = |name: &str| Node::builder(name).protect(["db"], [&key], true);
    let caller = protected("caller").start().await.unwrap();
    let provider =
        protected("provider").service_key_file(file.path()).join([caller.addr()]).start().await.unwrap();
    let other = Node::builder("other").join([caller.addr()]).start().await.unwrap();

    provider.register(Service::new("db").port(5432)).await.unwrap();
    other.register(Service::new("db").port(666)).await.unwrap();
    other.register(Service::new("marker").port(1)).await.unwrap();

    until("both tables arrive", || caller.resolve("db").pop().and(caller.resolve("marker").pop())).await;
    assert_eq!(caller.resolve("db").iter().map(|found| found.port).collect::<Vec<_>>(), [5432]);
    let refusal = caller.register(Service::new("db").port(1)).await.unwrap_err();
    assert!(refusal.to_string().contains(&key), "{refusal}");
}
