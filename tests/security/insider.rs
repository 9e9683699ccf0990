//! Attacks of a member that has the key on the resources of another agent: with many datagrams, large ones
//! and odd values. All of them are correctly sealed and well formed. Such a member can spread false claims
//! about the cluster. It must not make an agent crash, hang or grow without bound.

use crate::support::{is_in_own_process, resident_kib};
use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use shoal_protocol::core::{Agent, Config, Identity, Keyring, Settings};
use shoal_protocol::model::{
    Entry, Generation, Instant, KeyMaterial, KeyringCommand, LocalState, NodeId, NodeKey, NodeName,
    NodeRecord, UserEvent, UserEventContent, UserEventId, Version,
};
use shoal_protocol::wire::exam::Exam;
use shoal_protocol::wire::frame::{
    Accusation, Answer, Ask, Body, Charge, Digest, Epoch, Head, Item, JoinRequest, Liveness, MemberUpdate,
    Page, Record, Row, RowMember, RowTable, Want,
};
use shoal_protocol::wire::keyring::{SharedKey, SharedKeyring, SharedStamp};
use shoal_protocol::wire::seal::{NONCE_BYTES, SealKey};
use shoal_protocol::wire::tree::{Branch, BranchReceipt, TreePosition, TreeRange};
use shoal_protocol::wire::{ClusterHash, DatagramBuilder, Frame, record};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

const CLUSTER: &str = "shoal";
const MEMBERS_MAX: usize = 300;
/// After the first of these numbers of datagrams, the agent's memory must no longer grow.
const SETTLED_AFTER: u32 = 12_000;
const DATAGRAMS: u32 = 25_000;
const GROWTH_KIB_MAX: u64 = 16 * 1024;

const VICTIM: u16 = 1;
const INSIDER: u16 = 2;

fn addr(n: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], n))
}

fn name(n: u16) -> NodeName {
    NodeName::new(format!("n{n}")).expect("valid")
}

fn key(n: u8) -> KeyMaterial {
    KeyMaterial::from_bytes([n; 32])
}

fn agent(n: u16, keys: &[KeyMaterial]) -> Agent {
    let identity = Identity {
        cluster: CLUSTER.to_owned(),
        name: name(n),
        id: NodeId::from_random(u128::from(n)),
        addr: addr(n),
        generation: Generation(1_000),
        tags: BTreeMap::new(),
    };
    // Small limits, so that the test reaches them.
    let settings =
        Settings { max_members: MEMBERS_MAX, max_entries_per_node: 100, max_rumours: 500, ..Settings::lan() };
    let config = Config::new(settings).expect("valid");
    let ring = Keyring::new(keys).expect("has keys");
    let nonces = [u8::try_from(n).expect("few agents"); 32];
    Agent::sealed(
        identity,
        config,
        LocalState::default(),
        Vec::new(),
        (ring, nonces),
        u64::from(n),
        Instant::START,
    )
}

/// The attacked agent, and the member from whose address the attack comes.
struct Pair {
    victim: Agent,
    insider: Agent,
    now: Instant,
    seal: SealKey,
    sealed: u64,
}

impl Pair {
    fn new(keys: &[KeyMaterial]) -> Self {
        let (victim, insider) = (agent(VICTIM, keys), agent(INSIDER, keys));
        let seal = SealKey::new(&keys[0], CLUSTER);
        let mut pair = Self { victim, insider, now: Instant::START, seal, sealed: 0 };
        pair.insider.join(&[addr(VICTIM)], pair.now);
        pair.run(Duration::from_secs(3));
        assert!(pair.victim.member(name(INSIDER).key()).is_some(), "the insider is a member");
        pair
    }

    /// Runs both agents for this time.
    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now += Duration::from_millis(2);
            for agent in [&mut self.victim, &mut self.insider] {
                if agent.poll_timeout().is_some_and(|(at, _)| at <= self.now) {
                    agent.handle_timeout(self.now);
                }
                while agent.poll_event().is_some() {}
            }
            while let Some(out) = self.victim.poll_datagram() {
                self.insider.handle_datagram(addr(VICTIM), &out.bytes, self.now);
            }
            while let Some(out) = self.insider.poll_datagram() {
                self.victim.handle_datagram(addr(INSIDER), &out.bytes, self.now);
            }
        }
    }

    /// Sends frames to the victim, sealed like those of a member.
    fn send(&mut self, from: SocketAddr, frames: &[Frame]) {
        self.send_with(from, frames, None);
    }

    fn send_with(&mut self, from: SocketAddr, frames: &[Frame], of_tree: Option<Frame>) {
        let mut datagram = DatagramBuilder::new(ClusterHash::of(CLUSTER), 1_380);
        for frame in frames {
            datagram.push(frame);
        }
        let mut bytes = datagram.finish();
        of_tree.inspect(|frame| frame.encode_into(&mut bytes));
        self.sealed += 1;
        let mut nonce = [0xee; NONCE_BYTES];
        nonce[..8].copy_from_slice(&self.sealed.to_le_bytes());
        self.seal.seal(nonce, &mut bytes);
        self.victim.handle_datagram(from, &bytes, self.now);
    }

    /// The number of datagrams that the victim sends now.
    fn answers(&mut self) -> usize {
        while self.victim.poll_event().is_some() {}
        std::iter::from_fn(|| self.victim.poll_datagram()).count()
    }

    fn dropped(&self, why: &str) -> u64 {
        self.victim.stats().dropped.get(why).copied().unwrap_or_default()
    }
}

/// Extreme values, values near those in use, and arbitrary ones.
fn number(random: &mut SmallRng) -> u64 {
    match random.random_range(0..6) {
        0 => 0,
        1 => u64::MAX,
        2 => Generation::MAX.0,
        3 => random.random_range(990..1_010),
        4 => 1 << random.random_range(0..64),
        _ => random.random(),
    }
}

/// Mostly a node that does not exist, but never the victim itself: a member with the key may claim its name.
fn node(random: &mut SmallRng) -> NodeKey {
    match random.random_range(0..8) {
        0 => name(INSIDER).key(),
        1 => name(random.random_range(3..400)).key(),
        _ => NodeKey(random.random()),
    }
}

fn text(random: &mut SmallRng, max: usize) -> String {
    let any = ["a", "é", "\u{202e}", "\n", "\u{7f}", "'", "%s", "../", "𝕏", "\0"];
    (0..random.random_range(0..max)).map(|_| any[random.random_range(0..any.len())]).collect()
}

fn item(random: &mut SmallRng) -> Item {
    let body = match random.random_range(0..4) {
        0 => Body::Deleted,
        1 => Body::Large(random.random()),
        2 => Body::Bytes(Bytes::from(
            (0..random.random_range(0..900)).map(|_| random.random()).collect::<Vec<u8>>(),
        )),
        _ => {
            let record = NodeRecord {
                name: name(random.random_range(3..400)),
                id: NodeId::from_random(random.random()),
                addr: addr(9),
                tags: (0..5).map(|_| (text(random, 8), text(random, 20))).collect(),
                agent_version: text(random, 10),
                left: random.random(),
                extensions: BTreeMap::new(),
            };
            Body::Bytes(Bytes::from(record::encode(&Entry::Node(record))))
        }
    };
    let kind = random.random_range(0..5);
    Item { version: Version(number(random)), kind, id: text(random, 40), body }
}

fn head(random: &mut SmallRng) -> Head {
    Head {
        owner: node(random),
        generation: Generation(number(random)),
        version: Version(number(random)),
        digest: random.random(),
    }
}

fn epoch(random: &mut SmallRng) -> Epoch {
    Epoch(number(random) << random.random_range(0..17))
}

fn somewhere(random: &mut SmallRng) -> SocketAddr {
    match random.random_range(0..4) {
        0 => addr(random.random()),
        1 => SocketAddr::from(([0, 0, 0, 0], 0)),
        2 => SocketAddr::from(([255, 255, 255, 255], u16::MAX)),
        _ => SocketAddr::from((random.random::<[u8; 16]>(), random.random())),
    }
}

fn frame(random: &mut SmallRng) -> Frame {
    let states = [Liveness::Alive, Liveness::Suspect, Liveness::Down, Liveness::Left];
    match random.random_range(0..13) {
        0 => Frame::Members(
            (0..30)
                .map(|_| MemberUpdate {
                    key: node(random),
                    epoch: epoch(random),
                    incarnation: random.random(),
                    state: states[random.random_range(0..4)],
                    addr: somewhere(random),
                })
                .collect(),
        ),
        1 => Frame::Records(vec![Record { head: head(random), item: item(random) }]),
        2 => Frame::Heads((0..40).map(|_| head(random)).collect()),
        3 => Frame::Root(Digest(random.random())),
        4 => {
            let accusation = |random: &mut SmallRng| Accusation {
                subject: node(random),
                epoch: epoch(random),
                incarnation: random.random(),
                accuser: node(random),
                refused: random.random(),
            };
            Frame::Accusations(Charge::group(&(0..30).map(|_| accusation(random)).collect::<Vec<_>>()))
        }
        5 => Frame::Ages((0..200).map(|_| random.random()).collect()),
        6 => {
            let content = UserEventContent {
                name: text(random, 30) + "x",
                payload: vec![0xff; random.random_range(0..600)],
                node_filter: text(random, 20),
                service_filter: "(((a|b)*)*)*$".to_owned(),
                tag_filter: String::new(),
            };
            let event = UserEvent {
                id: UserEventId::from_random(random.random()),
                from: name(random.random_range(3..400)),
                content,
            };
            Frame::UserEvent(event, random.random())
        }
        7 => Frame::Ask(random.random(), Ask::Range { after: None, until: NodeKey(u64::MAX) }),
        8 => {
            let want = |random: &mut SmallRng| Want {
                owner: node(random),
                generation: Generation(number(random)),
                have: Version(number(random)),
                cursor: Some(Version(number(random))),
            };
            Frame::Ask(random.random(), Ask::Records((0..30).map(|_| want(random)).collect()))
        }
        9 => {
            let page = Page {
                owner: node(random),
                generation: Generation(number(random)),
                from: Version(number(random)),
                survivors: (0..50).map(|_| number(random)).collect(),
                items: vec![item(random)],
                next: Some(Version(number(random))),
                complete_to: Version(number(random)),
            };
            Frame::Answer(random.random_range(0..200), Answer::Records(vec![page]))
        }
        10 => {
            let row = |random: &mut SmallRng| Row {
                key: node(random),
                member: Some(RowMember {
                    epoch: epoch(random),
                    incarnation: random.random(),
                    state: Liveness::Alive,
                    addr: somewhere(random),
                }),
                table: Some(RowTable {
                    generation: Generation(number(random)),
                    complete_to: Version(number(random)),
                    newest: Version(number(random)),
                    digest: random.random(),
                }),
            };
            let rows = (0..12).map(|_| row(random)).collect();
            Frame::Answer(random.random_range(0..200), Answer::Rows { rows, more: true })
        }
        11 => {
            // No new primary key: a member with the key may choose one, and that would end this test.
            let keys = (0..12).map(|n| SharedKey {
                id: n * 1_000 + random.random_range(1..1_000),
                stamp: SharedStamp { counter: number(random), node: node(random) },
                material: None,
            });
            let primary_stamp = SharedStamp { counter: 0, node: NodeKey(0) };
            Frame::Keyring(SharedKeyring { keys: keys.collect(), primary: key(1), primary_stamp, floor: 0 })
        }
        _ => Frame::Join(JoinRequest {
            name: name(random.random_range(3..u16::MAX)),
            id: NodeId::from_random(random.random()),
            epoch: epoch(random),
            incarnation: random.random(),
            addr: somewhere(random),
            name_checked: random.random(),
        }),
    }
}

fn tree_frame(random: &mut SmallRng) -> Frame {
    let receipt = BranchReceipt { number: random.random(), sent_us: random.random() };
    let [first, last] = [(); 2].map(|()| match random.random_range(0..4) {
        0 => TreePosition { zone: 0, key: NodeKey(0) },
        1 => TreePosition { zone: u32::MAX, key: NodeKey(u64::MAX) },
        2 => TreePosition { zone: 0, key: name(random.random_range(1..=2)).key() },
        _ => TreePosition { zone: random.random(), key: node(random) },
    });
    let (broadcast, members) = (number(random), random.random_range(0..4));
    match random.random_range(0..4) {
        0 => Frame::BranchAck(receipt),
        _ => Frame::Branch(Branch { receipt, broadcast, range: TreeRange { first, last }, members }),
    }
}

#[test]
fn arbitrary_datagrams_of_a_member_cause_no_crash_and_no_growth() {
    if !is_in_own_process() {
        return;
    }
    let mut pair = Pair::new(&[key(1)]);
    let mut random = SmallRng::seed_from_u64(11);
    let mut settled = 0;
    for n in 0..DATAGRAMS {
        let frames: Vec<Frame> = (0..random.random_range(1..4)).map(|_| frame(&mut random)).collect();
        let from =
            if random.random_bool(0.8) { addr(INSIDER) } else { addr(random.random_range(3..u16::MAX)) };
        let of_tree = random.random_bool(0.3).then(|| tree_frame(&mut random));
        pair.send_with(from, &frames, of_tree);
        // About 10,000 datagrams a second.
        if n % 10 == 0 {
            pair.now += Duration::from_millis(1);
            if pair.victim.poll_timeout().is_some_and(|(at, _)| at <= pair.now) {
                pair.victim.handle_timeout(pair.now);
            }
        }
        pair.answers();
        if n == SETTLED_AFTER {
            settled = resident_kib();
        }
    }
    let victim = &pair.victim;
    assert!(victim.members().count() <= MEMBERS_MAX + 1, "{}", victim.members().count());
    assert!(victim.owners().count() <= MEMBERS_MAX + 1, "{}", victim.owners().count());
    let ring = victim.keyring().expect("seals");
    assert_eq!(ring.primary(), &key(1));
    assert!(ring.to_shared().keys.len() <= 32, "{}", ring.to_shared().keys.len());
    assert_eq!(victim.stats().watchdog, 0);
    let grown = resident_kib().saturating_sub(settled);
    assert!(grown < GROWTH_KIB_MAX, "{grown} KiB more than after {SETTLED_AFTER}");
    // The victim still takes part in the cluster.
    assert!(!victim.is_leaving());
    pair.run(Duration::from_secs(1));
    assert!(pair.victim.stats().datagrams_sent > 0);
}

#[test]
fn limits_diagnostic_answers_to_a_member_per_second() {
    let mut pair = Pair::new(&[key(1)]);
    pair.answers();
    let (asker, asked) = (name(INSIDER).key(), name(VICTIM).key());
    let mut answered = 0;
    for number in 0..5_000 {
        let question = Frame::Exam(Exam::Question { number, from: asker, to: asked });
        pair.send(addr(INSIDER), &[question, Frame::Padding(100)]);
        answered += pair.answers();
    }
    assert!((1..=150).contains(&answered), "{answered} answers");
    assert!(pair.dropped("over_rate") >= 4_000, "{:?}", pair.victim.stats().dropped);
}

#[test]
fn limits_joins_from_a_host_per_second() {
    let mut pair = Pair::new(&[key(1)]);
    pair.answers();
    let members = pair.victim.members().count();
    let mut answered = 0;
    for n in 0..20_000_u16 {
        let from = SocketAddr::from(([10, 9, 9, 9], 1_024 + n));
        let join = Frame::Join(JoinRequest {
            name: name(1_000 + n),
            id: NodeId::from_random(u128::from(n)),
            epoch: Epoch::first_of(Generation(1_000)),
            incarnation: 0,
            addr: from,
            name_checked: true,
        });
        pair.send(from, &[join]);
        answered += pair.answers();
    }
    assert!((1..=600).contains(&answered), "{answered} answers");
    assert!(pair.dropped("over_rate") >= 19_000, "{:?}", pair.victim.stats().dropped);
    // None of the senders has shown that it receives at its address.
    assert_eq!(pair.victim.members().count(), members);
}

#[test]
fn removed_key_stays_valid_for_members_for_five_seconds() {
    let (old, new) = (key(1), key(2));
    let mut pair = Pair::new(&[old.clone(), new.clone()]);
    let use_new = KeyringCommand::Use { id: new.id(), force: true };
    let remove_old = KeyringCommand::Remove { id: old.id(), force: true };
    for command in [use_new, remove_old] {
        pair.victim.change_keyring(&command, pair.now).expect("may be done");
    }
    let unknown = |pair: &mut Pair, from: SocketAddr| {
        let before = pair.dropped("unknown_key");
        pair.send(from, &[Frame::Root(Digest(1))]);
        pair.dropped("unknown_key") > before
    };
    // `send` still seals with the old key.
    assert!(!unknown(&mut pair, addr(INSIDER)), "a member may have sent the datagram before the removal");
    assert!(unknown(&mut pair, addr(99)), "datagrams of unknown senders are dropped");
    pair.now += Duration::from_secs(4);
    assert!(!unknown(&mut pair, addr(INSIDER)));
    pair.now += Duration::from_secs(2);
    assert!(unknown(&mut pair, addr(INSIDER)));
}
