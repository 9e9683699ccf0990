//! A cluster inside one test process, to test programs against failures.
//!
//! [`Cluster`] starts real [`Node`]s on free ports of the loopback interface. Calls cut the network between them,
//! lose datagrams, pause nodes, kill them and start them again. Only the traffic of the nodes is concerned. For the
//! requests of the tested program itself, ask [`Cluster::is_reachable`], or in a task [`Cluster::network`].
//!
//! ```no_run
//! use shoal::testing::Cluster;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let mut cluster = Cluster::start(3).await?;
//! let mut events = cluster.node(0).events();
//! cluster.partition(&[&[0, 1], &[2]]);
//! cluster.converged().await?; // nodes 0 and 1 have noticed, and so has node 2
//! cluster.heal();
//! cluster.kill(1).await;
//! cluster.converged().await?;
//! # Ok(())
//! # }
//! ```
//!
//! The nodes have the timings of [`Settings::local`](crate::core::Settings::local), so a failure is noticed after one
//! or two seconds. Wait for what you expect instead of sleeping.

mod network;

pub use network::{Access, Network};

use crate::core::Settings;
use crate::node::{Builder, Node, StartError};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long [`Cluster::converged`] waits.
const CONVERGED_WITHIN: Duration = Duration::from_secs(60);
const POLL_EVERY: Duration = Duration::from_millis(20);

/// Changes the configuration of a node, given its number.
type Configure = Box<dyn Fn(usize, Builder) -> Builder + Send + Sync>;

/// Nodes in this process, and the network between them. Dropping it ends all nodes.
pub struct Cluster {
    network: Arc<Network>,
    configure: Configure,
    members: Vec<Member>,
}

struct Member {
    addr: SocketAddr,
    node: Option<Node>,
}

/// The nodes of a [`Cluster`] do not see each other as they should.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("after {CONVERGED_WITHIN:?} {node} sees {seen:?}: expected {expected:?}")]
pub struct NotConverged {
    /// The name of a node.
    pub node: String,
    /// The members that it takes for live.
    pub seen: BTreeSet<String>,
    /// The members that it can reach.
    pub expected: BTreeSet<String>,
}

/// Why a [`Cluster`] did not start.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A node did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The nodes did not find each other.
    #[error(transparent)]
    NotConverged(#[from] NotConverged),
}

impl Cluster {
    /// Starts `count` nodes named `node-0`, `node-1` and so on, and waits until they know each other.
    pub async fn start(count: usize) -> Result<Self, Error> {
        Self::start_with(count, |_, builder| builder).await
    }

    /// Like [`start`](Self::start). `configure` sets up each node further, also when it is started again. It must
    /// leave `name`, `bind`, `join` and `interference` as they are.
    pub async fn start_with(
        count: usize,
        configure: impl Fn(usize, Builder) -> Builder + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let (network, configure) = (Arc::new(Network::default()), Box::new(configure));
        let mut cluster = Self { network, configure, members: Vec::new() };
        for number in 0..count {
            let node = cluster.launch(number, SocketAddr::from(([127, 0, 0, 1], 0))).await?;
            cluster.network.set_address(number, node.addr());
            cluster.members.push(Member { addr: node.addr(), node: Some(node) });
        }
        cluster.converged().await?;
        Ok(cluster)
    }

    async fn launch(&self, number: usize, addr: SocketAddr) -> Result<Node, StartError> {
        let others = self.members.iter().filter(|member| member.node.is_some()).map(|member| member.addr);
        let access = Access::new(Arc::clone(&self.network), number);
        let builder = Node::builder(name(number)).settings(Settings::local()).bind(addr).join(others);
        (self.configure)(number, builder).interference(Arc::new(access)).start().await
    }

    /// A running node.
    ///
    /// # Panics
    /// If there is no node with this number, or if it was killed.
    pub fn node(&self, number: usize) -> &Node {
        let running = self.members.get(number).and_then(|member| member.node.as_ref());
        running.unwrap_or_else(|| panic!("node {number} is not running"))
    }

    /// All running nodes.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.members.iter().filter_map(|member| member.node.as_ref())
    }

    /// Splits the network. Nodes reach only those in the same group. A node that is in no group reaches nobody.
    pub fn partition(&self, groups: &[&[usize]]) {
        let group_of = |number: usize| groups.iter().position(|group| group.contains(&number));
        let alone = |number: usize| groups.len() + number;
        self.network.cut((0..self.members.len()).map(|n| group_of(n).unwrap_or_else(|| alone(n))).collect());
    }

    /// Ends all partitions and losses.
    pub fn heal(&self) {
        self.network.cut(Vec::new());
        self.network.set_loss(0.0);
    }

    /// Loses this share of all datagrams between nodes, from 0 to 1.
    pub fn set_loss(&self, share: f64) {
        self.network.set_loss(share);
    }

    /// Whether requests of the tested program from the host of one node to that of another would arrive: both nodes
    /// run, and no partition is between them.
    pub fn is_reachable(&self, from: usize, to: usize) -> bool {
        self.network.is_reachable(from, to)
    }

    /// The network, for tasks of the tested program. They can keep it while the test changes the cluster.
    pub fn network(&self) -> Arc<Network> {
        Arc::clone(&self.network)
    }

    /// Stops a node from doing anything, like a process that gets no CPU time.
    pub fn pause(&self, number: usize) {
        self.network.set_paused(number, true);
    }

    /// Lets a paused node continue.
    pub fn resume(&self, number: usize) {
        self.network.set_paused(number, false);
    }

    /// Ends a node without a word, like a crash of its process. Its clones end as well.
    pub async fn kill(&mut self, number: usize) {
        let Some(node) = self.members.get_mut(number).and_then(|member| member.node.take()) else { return };
        node.abort();
        self.network.set_killed(number, true);
        self.network.set_paused(number, false);
        node.ended().await;
    }

    /// Starts a node that was killed, or has left, with the same name and address.
    pub async fn restart(&mut self, number: usize) -> Result<(), StartError> {
        self.kill(number).await;
        let Some(addr) = self.members.get(number).map(|member| member.addr) else { return Ok(()) };
        self.members[number].node = Some(self.launch(number, addr).await?);
        self.network.set_killed(number, false);
        Ok(())
    }

    /// Waits until each running node sees exactly those nodes as live that it can reach, for up to a minute. Paused
    /// nodes are not asked.
    pub async fn converged(&self) -> Result<(), NotConverged> {
        let until = Instant::now() + CONVERGED_WITHIN;
        while let Some(wrong) = self.first_wrong() {
            if Instant::now() >= until {
                return Err(wrong);
            }
            sleep(POLL_EVERY).await;
        }
        Ok(())
    }

    fn first_wrong(&self) -> Option<NotConverged> {
        let is_up = |number: usize| {
            self.members[number].node.as_ref().is_some_and(Node::is_running)
                && !self.network.is_paused(number)
        };
        let numbers = || (0..self.members.len()).filter(|number| is_up(*number));
        numbers().find_map(|from| {
            let seen: BTreeSet<String> =
                self.node(from).members().live().map(|member| member.name().to_owned()).collect();
            let expected: BTreeSet<String> =
                numbers().filter(|to| !self.network.is_cut(from, *to)).map(name).collect();
            (seen != expected).then(|| NotConverged { node: name(from), seen, expected })
        })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for (number, member) in self.members.iter_mut().enumerate() {
            if let Some(node) = member.node.take() {
                node.abort();
            }
            // A paused thread could not end.
            self.network.set_paused(number, false);
        }
    }
}

fn name(number: usize) -> String {
    format!("node-{number}")
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cluster").field("nodes", &self.nodes().collect::<Vec<_>>()).finish_non_exhaustive()
    }
}

/// Prints the sentence, because `main` and `unwrap` show this form.
impl std::fmt::Debug for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

/// Prints the sentence, because `main` and `unwrap` show this form.
impl std::fmt::Debug for NotConverged {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}
