//! A cache whose entries are spread over several nodes. Its shards move when nodes come and go.
//!
//!     cargo run --example sharded_cache
//!
//! Each node has a TCP server, whose address is a tag of the node. A key belongs to one of 64 shards, and a shard to one
//! live member. When the members change, each node sends the entries that it lost to their new owners, and a node
//! that stops sends all of them. The entries of a crashed node are lost, as in any cache. Here all nodes are in one
//! process, but they have nothing in common.

#![allow(clippy::print_stdout, reason = "an example prints")]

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
async fn main() -> Result<(), Box<dyn Error>> {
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
