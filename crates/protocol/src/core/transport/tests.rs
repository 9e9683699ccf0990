use super::*;
use crate::core::testing::{LooseParts, addr, alive, key};

fn receive_bytes(node: &mut LooseParts, from: SocketAddr, bytes: &[u8]) -> Option<Inbound> {
    let cluster = KeyEvidence { members: &node.members, catalog: node.replica.catalog() };
    node.transport.receive(from, bytes, &mut node.keys, cluster, &mut node.cx)
}

fn receive(node: &mut LooseParts, from: SocketAddr, frames: &[Frame]) -> Option<Inbound> {
    let mut sender = LooseParts::new(2);
    sender.cx.out.send(node.cx.own.addr(), frames);
    receive_bytes(node, from, &sender.cx.out.datagrams.pop().expect("was sent").bytes)
}

/// A ping from node 2 to node 1, and what it says about node 3.
fn ping() -> Vec<Frame> {
    let (_, ping) = LooseParts::new(2).knowing(&[1]).members.plain_ping(key(1)).expect("is a member");
    vec![ping, Frame::Members(vec![alive(3)])]
}

#[test]
fn unknown_sender_is_heard_only_after_it_has_proven_its_address() {
    let mut node = LooseParts::new(1);
    let frames = receive(&mut node, addr(2), &ping()).expect("is valid").frames.members;
    assert!(frames.swim.is_none() && frames.updates.is_empty());
    let Some((to, Frame::Challenge(cookie))) = node.sent().pop() else { panic!("no challenge") };
    assert_eq!(to, addr(2));
    let proven = [vec![Frame::Echo(cookie, addr(2))], ping()].concat();
    let frames = receive(&mut node, addr(2), &proven).expect("is valid").frames.members;
    assert!(frames.swim.is_some() && frames.updates == [alive(3)]);
}

#[test]
fn dropped_datagrams_are_counted_and_their_senders_remembered() {
    let mut node = LooseParts::new(1);
    assert!(receive(&mut node, addr(2), &[Frame::For(key(9)), Frame::Root(Digest(1))]).is_none());
    assert!(receive_bytes(&mut node, addr(3), b"GET / HTTP/1.1").is_none());
    let dropped = &node.cx.out.stats.dropped;
    assert_eq!((dropped["misaddressed"], dropped.values().sum::<u64>()), (1, 2));
    assert_eq!(Vec::from_iter(node.transport.unknown_senders().map(|it| it.addr)), [addr(3)]);
}

#[test]
fn member_behind_a_translated_port_is_known_by_its_address_and_answered_at_that_port() {
    let mut node = LooseParts::new(1).knowing(&[2]);
    let translated = SocketAddr::new(addr(2).ip(), 40_000);
    let datagram = receive(&mut node, translated, &ping()).expect("is valid");
    assert_eq!((datagram.from, datagram.source), (addr(2), translated));
    node.cx.out.send(addr(2), &[Frame::Root(Digest(1))]);
    let cluster = KeyEvidence { members: &node.members, catalog: node.replica.catalog() };
    let answer = node.transport.poll_datagram(&mut node.keys, cluster, &mut node.cx);
    assert_eq!(answer.map(|it| it.to), Some(translated));
}
