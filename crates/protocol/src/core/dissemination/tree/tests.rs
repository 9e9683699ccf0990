//! What one agent does with branches. `simulations/tests/trees.rs` tests whole trees.

use super::*;
use crate::core::Outgoing;
use crate::model::{EntryKey, Generation};
use crate::wire::ClusterHash;
use crate::wire::Frame;
use crate::wire::datagram::open;
use crate::wire::frame::{Body, Epoch, Head, Item, Liveness, MemberUpdate};
use crate::wire::tree::TreePosition;

const OWN: NodeKey = NodeKey(1);
const SENDER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1)), 2);
const CALM: Need = Need { live: 8, factor: 1.0 };

/// An agent's tree with what surrounds it, in a cluster of nine.
struct TreeFixture {
    tree: Tree,
    now: Instant,
    config: Config,
    peers: Peers,
    relays: Relays,
    datagrams: Datagrams,
    rumours: Rumours,
}

impl TreeFixture {
    fn new() -> Self {
        let (now, config, cluster) = (Instant::START, Config::default(), ClusterHash::of("test"));
        let (mut peers, mut relays) = (Peers::default(), Relays::default());
        relays.set(OWN, Some(0));
        for port in 2..=9 {
            let (key, addr) = (NodeKey(port.into()), SocketAddr::from(([10, 0, 0, 1], port)));
            let epoch = Epoch::first_of(Generation(1));
            peers.put(&MemberUpdate { key, epoch, incarnation: 0, state: Liveness::Alive, addr }, now);
            relays.set(key, Some(0));
        }
        let datagrams = Datagrams::new(cluster, config.clone());
        let rumours = Rumours::new(OWN, config.clone(), cluster, 1, now);
        Self { tree: Tree::new(1, now), now, config, peers, relays, datagrams, rumours }
    }

    fn with<T>(&mut self, input: impl FnOnce(&mut Tree, &mut TreeCx<'_>) -> T) -> T {
        let Self { tree, now, config, peers, relays, datagrams, rumours } = self;
        let is_catching_up = false;
        input(
            tree,
            &mut TreeCx { now: *now, own: OWN, config, peers, relays, is_catching_up, datagrams, rumours },
        )
    }

    fn write(&mut self, need: Need) {
        self.rumours.own_record(record(OWN, 1), EntryKey::Node, self.now);
        self.with(|tree, cx| tree.send_own(need, cx));
    }

    /// Returns whether the branch is acknowledged.
    fn receive(&mut self, broadcast: u64, members: u32, has_news: bool) -> bool {
        let receipt = BranchReceipt { number: 0, sent_us: 0 };
        let branch = Branch { receipt, broadcast, range: EVERYBODY, members };
        let records = vec![(record(NodeKey(broadcast + 100), 1), Age::none(self.now))];
        self.with(|tree, cx| tree.handle_branch(SENDER, &branch, records, has_news, cx))
    }

    fn sent(&mut self) -> Vec<Branch> {
        let branch_in =
            |out: Outgoing| match open(&out.bytes, ClusterHash::of("test"), 1_400).expect("opens").next() {
                Some(Ok(Frame::Branch(branch))) => branch,
                other => panic!("{other:?} is no branch"),
            };
        std::iter::from_fn(|| self.datagrams.pop()).map(branch_in).collect()
    }

    /// Returns the acknowledgements to pass on.
    fn acknowledge(&mut self, branches: &[Branch]) -> Vec<(SocketAddr, BranchReceipt)> {
        branches
            .iter()
            .filter_map(|it| self.tree.handle_ack(it.receipt, None, &self.relays, self.now))
            .collect()
    }

    fn run_out(&mut self) {
        while let Some(due) = self.tree.next_deadline() {
            self.now = due;
            self.with(Tree::handle_timeout);
        }
    }
}

fn record(owner: NodeKey, version: u64) -> Record {
    let head = Head { owner, generation: Generation(1), version: Version(version), digest: 0 };
    Record { head, item: Item { version: Version(version), kind: 0, id: String::new(), body: Body::Deleted } }
}

#[test]
fn acknowledged_change_is_neither_repeated_nor_gossiped() {
    let mut agent = TreeFixture::new();
    agent.write(CALM);
    let branches = agent.sent();
    assert_eq!(branches.iter().map(|branch| branch.members).sum::<u32>(), 8);
    agent.acknowledge(&branches);
    assert_eq!((agent.tree.next_deadline(), agent.rumours.waiting()), (None, 0));
}

#[test]
fn one_silent_member_gets_eight_attempts_and_causes_no_gossip() {
    let mut agent = TreeFixture::new();
    agent.write(CALM);
    let branches = agent.sent();
    agent.acknowledge(&branches[1..]);
    agent.run_out();
    let repeated = agent.sent();
    assert!(repeated.iter().all(|branch| branch.range == branches[0].range));
    assert_eq!((repeated.len(), agent.rumours.waiting()), (7, 0));
}

#[test]
fn helper_tries_once_and_acknowledges_only_what_has_arrived() {
    let (receipt, position) =
        (BranchReceipt { number: 5, sent_us: 6 }, TreePosition { zone: 0, key: NodeKey(9) });
    let branch =
        Branch { receipt, broadcast: 1, range: TreeRange { first: position, last: position }, members: 1 };
    for arrives in [true, false] {
        let mut agent = TreeFixture::new();
        let records = vec![(record(NodeKey(3), 1), Age::none(agent.now))];
        assert!(!agent.with(|tree, cx| tree.handle_branch(SENDER, &branch, records, true, cx)));
        let sent = agent.sent();
        assert_eq!(sent.len(), 1);
        if arrives {
            assert_eq!(agent.acknowledge(&sent), [(SENDER, receipt)]);
        }
        agent.run_out();
        assert_eq!((agent.sent().len(), agent.rumours.waiting()), (0, 0));
    }
}

#[test]
fn change_is_gossiped_under_loss_and_when_no_branch_arrives() {
    let mut agent = TreeFixture::new();
    agent.write(Need { factor: 1.3, ..CALM });
    assert_eq!((agent.sent().len(), agent.rumours.waiting()), (0, 1));

    let mut agent = TreeFixture::new();
    agent.write(CALM);
    assert_eq!(agent.rumours.waiting(), 0);
    agent.run_out();
    assert_eq!(agent.rumours.waiting(), 1);
}

#[test]
fn agent_that_knows_too_few_members_leaves_the_range_to_another() {
    let mut agent = TreeFixture::new();
    assert!(!agent.receive(1, 10, true));
    assert!(agent.sent().is_empty());
    assert!(agent.receive(2, 9, true));
    assert_eq!(agent.sent().len(), 8);
}

#[test]
fn repeated_branch_is_acknowledged_but_not_relayed() {
    let mut agent = TreeFixture::new();
    assert!(agent.receive(1, 9, true) && agent.receive(1, 9, false));
    assert_eq!(agent.sent().len(), 8);
}

#[test]
fn limits_the_branches_that_recordings_cause() {
    let mut agent = TreeFixture::new();
    assert_eq!((0..1_000).filter(|broadcast| agent.receive(*broadcast, 9, false)).count(), 8);
}

#[test]
fn broadcasts_are_bounded_and_further_ones_are_gossiped() {
    let mut agent = TreeFixture::new();
    for broadcast in 0..1_000 {
        agent.now += Duration::from_millis(10);
        assert!(agent.receive(broadcast, 9, true));
    }
    let tree = &agent.tree;
    assert_eq!((tree.open.len(), agent.rumours.waiting()), (OPEN_MAX, 1_000 - OPEN_MAX));
    assert!(tree.ranges.len() <= RANGES_MAX && tree.ungossiped.len() <= RECORDS_MAX);
}

#[test]
fn limits_the_branches_per_second() {
    let mut agent = TreeFixture::new();
    assert!((0..100).all(|broadcast| agent.receive(broadcast, 9, true)));
    assert_eq!((agent.sent().len(), agent.rumours.waiting()), (200, 75));
}
