//! The Rust that the user docs of 0.8.0 show. Every later version must compile this file unchanged.
//!
//! Most modules are copies of examples. Those whose names end in `_calls` use what the pages name in prose and tables.

/// From clients/rust/README.md.
pub mod client_readme {
    use shoal_client::{Client, Service};

    #[tokio::main]
    async fn main() -> Result<(), shoal_client::Error> {
        let shoal = Client::connect_default()?;
        let web = shoal.keep_alive(Service::new("web").port(8080)).await?; // stays registered until you call `close`
        if let Some(cart) = shoal.choose("cart").await? {
            println!("http://{cart}/"); // one instance, chosen at random by weight
        }
        for instance in shoal.resolve("cart").await? {
            println!("{}:{}", instance.address, instance.port); // the preferred instances, nearest first
        }
        web.close().await
    }
}

/// From clients/rust/README.md.
pub mod client_readme_call {
    use shoal_client::{Balancer, CallError, CallOptions, TryAnother};
    use std::time::Duration;
    use tokio::{io::AsyncReadExt, net::TcpStream, time::timeout};

    // `tickets` comes from `shoal.follow("tickets")`, once, when the application starts.
    async fn draw_ticket(tickets: &Balancer) -> Result<u32, CallError> {
        let options = CallOptions::new(Duration::from_millis(500));
        tickets
            .call(options, |endpoint, limit| async move {
                let connecting = timeout(limit, TcpStream::connect(endpoint.to_string()));
                let mut stream = connecting.await.map_err(TryAnother::new)??;
                Ok(timeout(limit, stream.read_u32()).await??)
            })
            .await
    }
}

/// From clients/rust/README.md.
pub mod client_readme_follow {
    use shoal_client::{Client, Error, WatchEvent};

    async fn follow(shoal: &Client) -> Result<(), Error> {
        let mut changes = shoal.watch("payment").await?;
        while let Some(event) = changes.next().await {
            match event? {
                WatchEvent::Snapshot(all) => println!("{} instances", all.instances.len()),
                WatchEvent::Change(change) => println!("{change:?}"),
                WatchEvent::Interrupted(error) => println!("{error}; what is known may be old"),
                _ => {}
            }
        }
        Ok(())
    }
}

/// From the front page of `shoal_client`.
pub mod client_front_page {
    use shoal_client::{Client, Service};

    async fn example() -> Result<(), shoal_client::Error> {
    let shoal = Client::connect_default()?;
    // The instance stays registered until `close`, or until the program ends.
    let web = shoal.keep_alive(Service::new("web").port(8080)).await?;
    for cart in shoal.resolve("cart").await? {
        println!("{cart} on {}", cart.node);
    }
    web.close().await?;
    Ok(())
    }
}

/// From clients/rust/README.md and docs/links.md.
pub mod client_calls {
    use shoal_client::{CallOptions, Client, Error, Query, Service, WatchEvent};
    use std::time::Duration;

    pub async fn run(socket: &std::path::Path) -> Result<(), Box<dyn std::error::Error>> {
        let shoal = Client::connect(socket)?;
        let web = shoal.keep_alive(Service::new("web").port(8080)).await?;
        let cart = shoal.register(Service::new("cart").port(8081).ttl("1h")).await?;
        cart.heartbeat().await?;

        assert_eq!(shoal.resolve("cart").await?[0].port, 8081);
        assert_eq!(shoal.clone().retry_outages().choose("web").await?.ok_or("no instance")?.port, 8080);
        assert_eq!(shoal.in_cluster("shoal").resolve("web").await?.len(), 1);
        assert_eq!(shoal.health("web", &Query::default()).await?.len(), 1);
        let first = shoal.watch("web").await?.next().await.ok_or("no event")??;
        assert!(matches!(first, WatchEvent::Snapshot(all) if all.instances.len() == 1));

        let carts = shoal.follow("cart").await?;
        let options = CallOptions::new(Duration::from_secs(5)).idempotent().standby();
        assert_eq!(carts.call(options, |endpoint, _limit| async move { Ok(endpoint.port) }).await?, 8081);
        carts.avoid(&carts.choose().ok_or("no instance")?, Duration::from_secs(10));

        cart.deregister().await?;
        web.close().await?;
        assert!(shoal.resolve("web").await?.is_empty());

        let absent = Client::connect(socket.with_extension("absent"))?;
        assert!(absent.resolve("web").await.is_err_and(|error| Error::is_unreachable(&error)));
        assert!(absent.follow_eventually("web").await.get().is_err());
        Ok(())
    }
}

/// From docs/embedding.md.
pub mod embedding {
    use shoal::node::{Node, Service, ValueEvent};
    use std::time::Duration;

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let node = Node::builder("db-1")
            .bind("private") // use this host's private address
            .join(["db-2", "db-3"]) // one reachable peer is enough; the first node needs none
            .key_file("/etc/db/cluster.key") // `shoal keygen FILE` creates one
            .tag("role", "db")
            .start()
            .await?;

        node.register(Service::new("db").port(5432)).await?; // discoverable from agents and other nodes
        node.put("shard/7", "primary").await?; // all members can read it
        node.broadcast("reload", "")?; // best effort, to all members

        let mut shards = node.watch("shard/");
        tokio::spawn(async move {
            while let Some(change) = shards.next().await {
                match change {
                    ValueEvent::Values(existing) => existing.iter().for_each(|value| println!("{value:?}")),
                    ValueEvent::Put(value) => println!("{value:?}"),
                    ValueEvent::Removed(value) => println!("gone: {value:?}"),
                    _ => {}
                }
            }
        });

        let mut events = node.events();
        loop {
            tokio::select! {
                Some(event) = events.next() => println!("{event:?}"),
                why = node.ended() => return Err(format!("{why:?}").into()),
                _ = tokio::signal::ctrl_c() => break,
            }
        }
        node.leave(Duration::from_secs(5)).await?; // members see this node as left rather than failed
        Ok(())
    }
}

/// From docs/embedding.md and docs/reference/embedded-nodes.md.
pub mod node_calls {
    use shoal::node::{Builder, Ended, Event, Node, Service, StartError, ValueEvent};
    use std::time::Duration;

    const PATIENCE: Duration = Duration::from_secs(30);
    const OLD_KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
    const NEW_KEY: &str = "ICEiIyQlJicoKSorLC0uLzAxMjM0NTY3ODk6Ozw9Pj8=";

    pub async fn run(data: &std::path::Path) -> Result<(), Box<dyn std::error::Error>> {
        let one = Node::builder("one").key(OLD_KEY).data_dir(data).start().await?;
        one.install_key(NEW_KEY).await?;
        one.use_key(NEW_KEY).await?;
        one.remove_key(OLD_KEY).await?;
        let mut values = one.watch("shard/");
        let mut messages = one.subscribe("reload");
        assert!(matches!(values.next().await, Some(ValueEvent::Values(existing)) if existing.is_empty()));
        let two = Node::builder("two").key(NEW_KEY).join([one.addr()]).start().await?;
        one.wait_for_peer(PATIENCE).await?;
        two.wait_for_peer(PATIENCE).await?;

        let members = one.members();
        assert!(members.has_majority() && members.has_majority_of(3) && !members.has_majority_of(4));
        assert_eq!(members.first_live().ok_or("no member")?.name(), "one");
        assert_eq!(members.owner("report-7").ok_or("no owner")?.name() == "one", one.owns("report-7"));

        two.put("shard/7", "primary").await?;
        let Some(ValueEvent::Put(older)) = values.next().await else { return Err("no value".into()) };
        two.put("shard/7", "replica").await?;
        let Some(ValueEvent::Put(newer)) = values.next().await else { return Err("no value".into()) };
        assert!(newer.version() > older.version());
        two.delete("shard/7").await?;
        assert!(matches!(values.next().await, Some(ValueEvent::Removed(_))));

        two.broadcast("reload", "")?;
        let message = messages.next().await.ok_or("no message")?;
        assert!(message.number.is_some() && !message.is_after_gap);

        one.set_tag("role", "db").await?;
        one.register(Service::new("db").port(5432)).await?;
        assert_eq!((one.resolve("db").len(), one.choose("db").ok_or("no instance")?.port), (1, 5432));
        one.deregister("db").await?;
        two.leave(PATIENCE).await?;
        Ok(())
    }

    fn protect(builder: Builder, key: &str) -> Builder {
        builder.protect(["db"], [key], true).service_key_file("/etc/db/db.key")
    }

    fn without_key(builder: Builder) -> Builder {
        builder.allow_plaintext()
    }

    fn variants(event: Event, error: StartError, ended: Ended) -> bool {
        matches!(event, Event::Lagged { .. })
            || matches!(error, StartError::NameTaken { .. })
            || matches!(ended, Ended::NameTaken { .. })
    }
}

/// From the module `shoal::testing`.
pub mod testing {
    use shoal::testing::Cluster;

    async fn example() -> Result<(), Box<dyn std::error::Error>> {
    let mut cluster = Cluster::start(3).await?;
    let mut events = cluster.node(0).events();
    cluster.partition(&[&[0, 1], &[2]]);
    cluster.converged().await?; // nodes 0 and 1 have noticed, and so has node 2
    cluster.heal();
    cluster.kill(1).await;
    cluster.converged().await?;
    Ok(())
    }

    async fn other_faults(cluster: &mut Cluster) -> Result<bool, Box<dyn std::error::Error>> {
        cluster.pause(0);
        cluster.resume(0);
        cluster.restart(1).await?;
        Ok(cluster.is_reachable(0, 1) && cluster.network().is_reachable(0, 1))
    }
}

/// From the module `shoal_client::sandbox`.
pub mod sandbox {
    use shoal_client::sandbox::Sandbox;

    async fn example() -> Result<(), Box<dyn std::error::Error>> {
    let sandbox = Sandbox::start(3).await?;
    let [web, main, spare] = sandbox.hosts() else { unreachable!() };
    main.command("./payment").spawn()?;
    spare.command("./payment").arg("--standby").spawn()?;
    web.wait_for("payment", &[main]).await?;
    main.power_off().await?;
    web.wait_for("payment", &[spare]).await?;
    assert_eq!(web.client().resolve("payment").await?[0].node, spare.name);
    Ok(())
    }
}

/// From the module `shoal_client::sandbox`.
pub mod sandbox_isolated {
    async fn example() -> Result<(), Box<dyn std::error::Error>> {
    let sandbox = shoal_client::sandbox::Sandbox::start_isolated(2).await?;
    let [web, db] = sandbox.hosts() else { unreachable!() };
    db.command("redis-server").args(["--protected-mode", "no"]).spawn()?;
    let redis = web.forward((db.ip, 6379).into()).await?; // as `web` reaches it
    db.slow(std::time::Duration::from_millis(200)).await?;
    let connection = std::net::TcpStream::connect(redis)?;
    Ok(())
    }
}

/// From the module `shoal_client::sandbox`.
pub mod sandbox_file {
    async fn example() -> Result<(), Box<dyn std::error::Error>> {
    let sandbox = shoal_client::sandbox::Sandbox::start_file("sandbox.toml").await?;
    sandbox.start_load().await?;
    sandbox.host("a").expect("the file has this host").restart().await?;
    assert_eq!(sandbox.stop_load().await?.failures, []);
    Ok(())
    }
}

/// From docs/testing.md, which says that the Rust module has all faults of `shoal sandbox`.
pub mod sandbox_calls {
    use shoal_client::Service;
    use shoal_client::sandbox::Sandbox;

    pub async fn run(shoal: &str) -> Result<(), Box<dyn std::error::Error>> {
        let sandbox = Sandbox::start_with(shoal, &["--hosts", "web,main,spare"]).await?;
        let [web, main, spare] = sandbox.hosts() else { return Err("expected three hosts".into()) };
        main.client().register(Service::new("db").port(5432)).await?;
        spare.client().register(Service::new("db").port(5432).priority(1)).await?;
        web.wait_for("db", &[main]).await?;
        main.power_off().await?;
        web.wait_for("db", &[spare]).await?;
        assert_eq!(web.client().resolve("db").await?[0].node, spare.name);
        assert!(spare.command("true").status()?.success());
        Ok(())
    }

    async fn other_faults(sandbox: &Sandbox) -> Result<(), shoal_client::Error> {
        let [a, b] = sandbox.hosts() else { unreachable!() };
        sandbox.partition(&[&[a], &[b]]).await?;
        sandbox.cut(a, b).await?;
        sandbox.cut_one_way(a, b).await?;
        sandbox.heal().await?;
        sandbox.expose(8080).await?;
        a.power_on().await?;
        a.freeze().await?;
        a.hang().await?;
        a.resume().await?;
        a.lose(0.1).await?;
        a.kill_agent().await?;
        a.start_agent().await?;
        a.restart_agent().await
    }
}

/// The modules that the front page of `shoal` lists as public.
pub mod front_page_modules {
    use shoal::agent::Shell;
    use shoal::{Client, Node, Service, client, node, sim, testing};
}

/// From the front page of `shoal`.
pub mod front_page {
    use shoal::agent::Shell;
    use shoal::client::{Balancer, CallError, CallOptions, Endpoint, KeepAlive, Query, Registration, TryAnother, WatchEvent};
    use shoal::node::{Builder, Ended, Error, Event, Member, Members, Message, StartError, Value, ValueEvent, owner};
    use shoal::testing::{Cluster, Network};
    use shoal::{Node, sim};

    async fn example() -> Result<(), Box<dyn std::error::Error>> {
        use shoal::{Client, Service};

        let shoal = Client::connect_default()?;
        let web = shoal.keep_alive(Service::new("web").port(8080)).await?; // registered until `close`
        for instance in shoal.resolve("cart").await? {
            println!("{}:{}", instance.address, instance.port);
        }
        let mut changes = shoal.watch("cart").await?;
        while let Some(change) = changes.next().await {
            println!("{:?}", change?);
        }
        web.close().await?;
        Ok(())
    }

    pub fn protocol() {
        use shoal::core::{Agent, Config, Identity};
        use shoal::model::{Generation, Instant, LocalState, NodeId, NodeName};
        use std::net::SocketAddr;
        use std::time::Duration;

        let addrs = [SocketAddr::from(([10, 0, 0, 1], 7946)), SocketAddr::from(([10, 0, 0, 2], 7946))];
        let mut agents = [0, 1].map(|n| {
            let identity = Identity {
                cluster: "shoal".to_owned(),
                name: NodeName::new(format!("web-{n}")).expect("a valid name"),
                id: NodeId::from_random(n as u128),
                addr: addrs[n],
                generation: Generation(1),
                tags: [].into(),
            };
            let seed = n as u64;
            Agent::new(identity, Config::default(), LocalState::default(), Vec::new(), seed, Instant::START)
        });
        let mut now = Instant::START;
        agents[1].join(&addrs[..1], now);

        while agents.iter().any(|agent| agent.live_count() < 2) {
            for n in [0, 1] {
                if agents[n].poll_timeout().is_some_and(|(due, _why)| due <= now) {
                    agents[n].handle_timeout(now);
                }
                while agents[n].poll_event().is_some() {} // to the view, the log, the disk
                while let Some(out) = agents[n].poll_datagram() {
                    agents[1 - n].handle_datagram(addrs[n], &out.bytes, now);
                }
            }
            now += Duration::from_millis(1);
        }
        assert!(now.since_start() < Duration::from_secs(1), "they know each other at once");
    }
}

/// From examples/job_runner.rs.
pub mod job_runner {
    use shoal::node::Node;
    use shoal::testing::Cluster;
    use std::collections::{BTreeMap, BTreeSet};
    use std::error::Error;
    use std::sync::{Arc, Mutex};
    use std::time::Duration;

    const JOBS: usize = 30;
    const EVERY: Duration = Duration::from_millis(100);

    /// Where the results go, such as a bucket or a database. It remembers who wrote each report last.
    #[derive(Default)]
    struct Reports {
        written: Mutex<BTreeMap<String, (String, String)>>,
    }

    impl Reports {
        fn write(&self, job: &str, content: String, by: &str) {
            let mut written = self.written.lock().expect("no thread panics while it holds the lock");
            written.insert(job.to_owned(), (content, by.to_owned()));
        }

        /// How many reports each node wrote last.
        fn by_node(&self) -> BTreeMap<String, usize> {
            let mut counts = BTreeMap::new();
            for (_, by) in self.written.lock().expect("no thread panics while it holds the lock").values() {
                *counts.entry(by.clone()).or_default() += 1;
            }
            counts
        }
    }

    fn job(number: usize) -> String {
        format!("report-{number}")
    }

    /// Runs the jobs of this node again and again, until it has ended.
    async fn run_jobs(node: Node, reports: Arc<Reports>) {
        let name = node.name().to_owned();
        let mut ticks = tokio::time::interval(EVERY);
        let ended = node.ended();
        tokio::pin!(ended);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                _ = &mut ended => return,
            }
            let own: Vec<String> = (0..JOBS).map(job).filter(|job| node.owns(job)).collect();
            for job in &own {
                reports.write(job, format!("the content of {job}"), &name);
            }
            // Other nodes can show who works on what.
            if node.put("jobs", own.join(" ")).await.is_err() {
                return;
            }
        }
    }

    /// Waits until exactly these nodes have written the latest reports.
    async fn written_by(reports: &Reports, nodes: &[&str]) -> Result<(), Box<dyn Error>> {
        let expected: BTreeSet<&str> = nodes.iter().copied().collect();
        for _ in 0..1_200 {
            let counts = reports.by_node();
            let seen: BTreeSet<&str> = counts.keys().map(String::as_str).collect();
            if seen == expected && counts.values().sum::<usize>() == JOBS {
                println!("{counts:?}");
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Err(format!("expected reports by {expected:?}, but they are by {:?}", reports.by_node()).into())
    }

    #[tokio::main]
    pub async fn main() -> Result<(), Box<dyn Error>> {
        // A real program starts one node with `Node::builder`. The test kit starts several, and can make them fail.
        let mut cluster = Cluster::start(3).await?;
        let reports = Arc::new(Reports::default());
        for node in cluster.nodes() {
            tokio::spawn(run_jobs(node.clone(), Arc::clone(&reports)));
        }
        written_by(&reports, &["node-0", "node-1", "node-2"]).await?;
        println!("node-1 crashes");
        cluster.kill(1).await;
        written_by(&reports, &["node-0", "node-2"]).await?;
        println!("node-1 is back");
        cluster.restart(1).await?;
        tokio::spawn(run_jobs(cluster.node(1).clone(), Arc::clone(&reports)));
        written_by(&reports, &["node-0", "node-1", "node-2"]).await?;
        for (job, (content, _)) in
            reports.written.lock().expect("no thread panics while it holds the lock").iter()
        {
            assert_eq!(*content, format!("the content of {job}"));
        }
        Ok(())
    }
}

/// From examples/sharded_cache.rs.
pub mod sharded_cache {
    use shoal::node::{Member, Node, owner};
    use std::collections::BTreeMap;
    use std::error::Error;
    use std::sync::Arc;
    use std::time::Duration;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::sync::Mutex;
    use tokio::time::timeout;

    const SHARDS: u64 = 64;
    const AGAIN_AFTER: Duration = Duration::from_millis(500);

    #[derive(Default)]
    pub(crate) struct Store {
        pub(crate) entries: BTreeMap<String, String>,
        /// The node stops, so senders have to keep their entries.
        is_closed: bool,
    }

    #[derive(Clone)]
    pub(crate) struct Cache {
        node: Node,
        store: Arc<Mutex<Store>>,
        /// Held while entries are on their way to other nodes.
        moving: Arc<Mutex<()>>,
    }

    impl Cache {
        pub(crate) async fn start(node: Node, store: Arc<Mutex<Store>>) -> Result<Self, Box<dyn Error>> {
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            node.set_tag("cache", listener.local_addr()?.to_string()).await?;
            let cache = Self { node, store, moving: Arc::default() };
            let running = cache.clone();
            tokio::spawn(async move {
                tokio::select! {
                    () = serve(listener, &running.store) => {}
                    () = rebalance(&running) => {}
                }
            });
            Ok(cache)
        }

        /// Leaves, and then gives all entries to the other nodes. In the other order this node would still be their owner,
        /// and they would be sent back.
        pub(crate) async fn stop(self) -> Result<(), Box<dyn Error>> {
            self.store.lock().await.is_closed = true;
            self.node.leave(Duration::from_secs(10)).await?;
            let mut others: Vec<Member> =
                self.node.members().live().filter(|it| it.name() != self.node.name()).collect();
            while !others.is_empty() {
                let refusing = hand_over(&self, &others).await;
                if refusing.is_empty() {
                    return Ok(());
                }
                others.retain(|member| !refusing.contains(member));
            }
            Err("no other node takes the entries".into())
        }

        pub(crate) async fn set(&self, key: &str, value: &str) -> Result<(), Box<dyn Error>> {
            self.ask(key, format!("SET {key} {value}\n")).await.map(drop)
        }

        pub(crate) async fn get(&self, key: &str) -> Result<Option<String>, Box<dyn Error>> {
            let answer = self.ask(key, format!("GET {key}\n")).await?;
            Ok(answer.strip_prefix("OK ").map(str::to_owned))
        }

        /// Sends a request to the node that has the key.
        async fn ask(&self, key: &str, request: String) -> Result<String, Box<dyn Error>> {
            let owner = self.node.members().owner(&shard_of(key)).ok_or("there is no member")?;
            let address = owner.tag("cache").ok_or("this member has no cache")?;
            Ok(exchange(address, &request).await?)
        }
    }

    fn shard_of(key: &str) -> String {
        let hash = key.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3) // FNV-1a
        });
        format!("shard/{}", hash % SHARDS)
    }

    /// Sends one line and returns the line that comes back, unless that is an error.
    async fn exchange(address: &str, request: &str) -> std::io::Result<String> {
        let exchange = async {
            let mut stream = BufReader::new(TcpStream::connect(address).await?);
            stream.write_all(request.as_bytes()).await?;
            let mut answer = String::new();
            stream.read_line(&mut answer).await?;
            if answer.starts_with("OK") {
                Ok(answer.trim_end().to_owned())
            } else {
                Err(std::io::Error::other(answer))
            }
        };
        timeout(Duration::from_secs(5), exchange).await?
    }

    async fn serve(listener: TcpListener, store: &Arc<Mutex<Store>>) {
        while let Ok((stream, _)) = listener.accept().await {
            let store = Arc::clone(store);
            tokio::spawn(async move {
                let (mut stream, mut line) = (BufReader::new(stream), String::new());
                stream.read_line(&mut line).await?;
                let answer = answer(line.trim_end(), &mut *store.lock().await);
                stream.write_all(answer.as_bytes()).await
            });
        }
    }

    fn answer(request: &str, store: &mut Store) -> String {
        match request.splitn(3, ' ').collect::<Vec<_>>()[..] {
            ["GET", key] => store.entries.get(key).map_or("OK\n".to_owned(), |value| format!("OK {value}\n")),
            _ if store.is_closed => "ERROR this node stops\n".to_owned(),
            // An entry that moves is older than one that was set here.
            ["MOVE", key, _] if store.entries.contains_key(key) => "OK\n".to_owned(),
            ["SET" | "MOVE", key, value] => {
                store.entries.insert(key.to_owned(), value.to_owned());
                "OK\n".to_owned()
            }
            _ => "ERROR expected SET KEY VALUE or GET KEY\n".to_owned(),
        }
    }

    /// Sends the entries that belong to others to their owners, among these members. Returns the members that did not take
    /// theirs; those entries stay here.
    async fn hand_over(cache: &Cache, members: &[Member]) -> Vec<Member> {
        let _moving = cache.moving.lock().await;
        let keys: Vec<String> = cache.store.lock().await.entries.keys().cloned().collect();
        let mut refusing = Vec::new();
        for key in keys {
            let owner = owner(members.iter().cloned(), &shard_of(&key));
            let Some(owner) = owner.filter(|it| it.name() != cache.node.name() && !refusing.contains(it)) else {
                continue;
            };
            // Removed first, because a node that knows other members may send it back before it answers.
            let Some(value) = cache.store.lock().await.entries.remove(&key) else { continue };
            if exchange(owner.tag("cache").unwrap_or_default(), &format!("MOVE {key} {value}\n")).await.is_err() {
                cache.store.lock().await.entries.entry(key).or_insert(value);
                refusing.push(owner);
            }
        }
        refusing
    }

    /// Hands entries over when the members change, and again after a while, until the node has ended. Another node may
    /// have sent an entry here when it did not know all members yet.
    async fn rebalance(cache: &Cache) {
        let mut events = cache.node.events();
        while let Ok(Some(_)) | Err(_) = timeout(AGAIN_AFTER, events.next()).await {
            let members: Vec<Member> = cache.node.members().live().collect();
            hand_over(cache, &members).await;
        }
    }

    /// Waits until `cache` finds `count` of the 1,000 entries.
    async fn found(cache: &Cache, count: usize) -> Result<usize, Box<dyn Error>> {
        for _ in 0..600 {
            let mut found = 0;
            for n in 0..1_000 {
                // While the members change, an entry can be on its way.
                found += usize::from(
                    matches!(cache.get(&format!("key-{n}")).await, Ok(Some(value)) if value == n.to_string()),
                );
            }
            if found >= count {
                return Ok(found);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Err(format!("expected {count} entries").into())
    }

    #[tokio::main]
    pub async fn main() -> Result<(), Box<dyn Error>> {
        let first = Cache::start(Node::builder("cache-1").start().await?, Arc::default()).await?;
        for n in 0..1_000 {
            first.set(&format!("key-{n}"), &n.to_string()).await?;
        }
        let join = [first.node.addr()];
        let second = Cache::start(Node::builder("cache-2").join(join).start().await?, Arc::default()).await?;
        let third = Cache::start(Node::builder("cache-3").join(join).start().await?, Arc::default()).await?;
        println!("three nodes: {} of 1000 entries are found", found(&third, 1_000).await?);
        for cache in [&first, &second, &third] {
            let count = cache.store.lock().await.entries.len();
            println!("{}: has {count}", cache.node.name());
            assert!((1..1_000).contains(&count), "each node has a part");
        }
        second.stop().await?;
        println!("without cache-2: {} are found", found(&first, 1_000).await?);
        Ok(())
    }
}

/// From examples/worker_pool.rs.
pub mod worker_pool {
    use shoal::node::{Member, Node};
    use shoal::testing::Cluster;
    use std::time::Duration;

    pub(crate) const SIZE: usize = 5;
    pub(crate) const TASKS: usize = 12;

    fn coordinator(node: &Node) -> Option<Member> {
        let members = node.members();
        members.first_live().filter(|_| node.is_running() && members.has_majority_of(SIZE))
    }

    pub(crate) fn is_coordinator(node: &Node) -> bool {
        coordinator(node).is_some_and(|member| member.name() == node.name())
    }

    /// Publishes the worker of each task whenever this node is the coordinator, until it has ended.
    pub(crate) async fn coordinate(node: Node) -> Result<(), shoal::node::Error> {
        let mut events = node.events();
        while events.next().await.is_some() {
            if is_coordinator(&node) {
                let workers: Vec<Member> = node.members().live().collect();
                let plan: Vec<&str> = workers.iter().map(Member::name).cycle().take(TASKS).collect();
                node.put("plan", plan.join(" ")).await?;
            } else {
                node.delete("plan").await?;
            }
        }
        Ok(())
    }

    /// The tasks that a worker has now.
    pub(crate) fn tasks(node: &Node) -> Vec<usize> {
        let plan = coordinator(node).and_then(|member| node.value(member.name(), "plan"));
        let workers = plan.iter().flat_map(|plan| plan.bytes().split(|byte| *byte == b' '));
        workers
            .enumerate()
            .filter(|(_, worker)| *worker == node.name().as_bytes())
            .map(|(task, _)| task)
            .collect()
    }

    #[tokio::main]
    pub async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let cluster = Cluster::start(SIZE).await?;
        for node in cluster.nodes() {
            tokio::spawn(coordinate(node.clone()));
        }
        for sides in [&[&[0, 1, 2, 3, 4][..]][..], &[&[0, 1], &[2, 3, 4]]] {
            println!("the network is {sides:?}");
            cluster.partition(sides);
            cluster.converged().await?;
            let assigned = async {
                while cluster.nodes().flat_map(tasks).count() != TASKS {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            };
            tokio::time::timeout(Duration::from_secs(60), assigned).await?;
            for node in cluster.nodes() {
                println!(
                    "  {}: {:?}{}",
                    node.name(),
                    tasks(node),
                    if is_coordinator(node) { ", coordinator" } else { "" }
                );
            }
        }
        Ok(())
    }
}
