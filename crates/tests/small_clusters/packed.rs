//! Packed frames: when they are sent, and what an invalid one costs.

use super::*;
use bytes::Bytes;
use shoal_protocol::wire::frame::{Answer, Ask, Digest, Head};
use shoal_protocol::wire::packed::Packed;
use shoal_protocol::wire::{ClusterHash, DatagramBuilder, Frame, datagram};

/// The frames of a datagram, and those inside its packed frames.
pub(super) fn frames(bytes: &[u8]) -> Vec<Frame> {
    let plain = datagram::open(bytes, ClusterHash::of("test"), 1_400).expect("is one");
    let mut all = Vec::new();
    for frame in plain.map(|frame| frame.expect("is valid")) {
        if let Frame::Packed(packed) = &frame {
            let mut room = Vec::new();
            let inner = packed.unpack(&mut room).expect("is valid");
            all.extend(inner.map(|frame| frame.expect("is valid")));
        }
        all.push(frame);
    }
    all
}

fn has_packed(out: &Outgoing) -> bool {
    frames(&out.bytes).iter().any(|frame| matches!(frame, Frame::Packed(_)))
}

fn of_frames(frames: &[Frame]) -> Vec<u8> {
    let mut builder = DatagramBuilder::new(ClusterHash::of("test"), 1_400);
    assert!(frames.iter().all(|frame| builder.push(frame)), "it fits");
    builder.finish()
}

/// The number of datagrams to each agent with and without a packed frame.
type Counts = BTreeMap<SocketAddr, (usize, usize)>;

/// Runs for `time` and counts datagrams.
fn run_counting(net: &mut Net, time: Duration, counts: &mut Counts) {
    let end = net.now + time;
    while net.now < end {
        // Less than the latency, so that each datagram is seen once in flight.
        let before = net.now;
        net.run(LATENCY / 2);
        for (_, _, out) in net.flying.iter().filter(|(at, ..)| *at > before + LATENCY) {
            let (packed, plain) = counts.entry(out.to).or_default();
            *(if has_packed(out) { packed } else { plain }) += 1;
        }
    }
}

fn knows_all(net: &Net) -> bool {
    net.see_each_other() && net.all(|a| (0..1_000).all(|n| Net::has_service(a, 1, &format!("s{n}"))))
}

#[test]
fn many_changes_and_large_answers_are_packed() {
    let mut net = Net::of(4);
    net.run(Duration::from_secs(3));
    for n in 0..1_000 {
        net.with(1, |a, now| a.apply(&service(&format!("s{n}")), now).expect("there is room"));
    }
    let mut counts = Counts::new();
    run_counting(&mut net, Duration::from_secs(3), &mut counts);
    assert!(knows_all(&net), "everybody has everything");
    // One that joins later pulls the table.
    net.start(5, 1_000);
    net.with(5, |a, now| a.join(&[addr(2)], now));
    run_counting(&mut net, Duration::from_secs(3), &mut counts);
    assert!(knows_all(&net), "everybody has everything");
    // The owner of the records needs none of them.
    for to in (2..=5).map(addr) {
        let (packed, plain) = counts[&to];
        assert!(plain > 0 && packed > 0, "{to}: {packed} packed, {plain} plain");
    }
}

/// Agents, including those of the previous release, pack an answer only if the question has this frame.
#[test]
fn question_for_records_has_a_held_frame_even_if_nothing_is_held() {
    let mut net = Net::of(2);
    net.with(1, |a, now| a.apply(&service("web"), now).expect("there is room"));
    // Its rumour ends, so a member that joins has to ask for it.
    net.run(Duration::from_secs(3));
    net.start(3, 1_000);
    net.with(3, |a, now| a.join(&[addr(1)], now));

    let (mut asked, end) = (Vec::new(), net.now + Duration::from_secs(3));
    while net.now < end {
        net.run(LATENCY / 2);
        asked.extend(net.flying.iter().map(|(_, _, out)| frames(&out.bytes)));
    }

    asked.retain(|frames| frames.iter().any(|frame| matches!(frame, Frame::Ask(_, Ask::Records(_)))));
    assert!(!asked.is_empty());
    assert!(asked.iter().all(|frames| frames.contains(&Frame::Held(Vec::new()))), "{asked:?}");
}

#[test]
fn few_changes_are_sent_in_plain_frames() {
    let mut net = Net::of(4);
    net.run(Duration::from_secs(3));
    for n in 0..10 {
        net.with(1, |a, now| a.apply(&service(&format!("s{n}")), now).expect("there is room"));
    }
    let mut counts = Counts::new();
    run_counting(&mut net, Duration::from_secs(3), &mut counts);
    assert!(counts.values().all(|(packed, plain)| *packed == 0 && *plain > 0), "{counts:?}");
}

fn block(frames: &[Frame]) -> Vec<u8> {
    let mut plain = Vec::new();
    frames.iter().for_each(|frame| frame.encode_into(&mut plain));
    lz4_flex::block::compress(&plain)
}

fn head(owner: u64) -> Head {
    Head { owner: NodeKey(owner), generation: Generation(1), version: Version(1), digest: 1 }
}

#[test]
fn invalid_packed_frames_are_counted_and_cost_little() {
    let heads = block(&[Frame::Heads((0..200).map(head).collect())]);
    let bomb = lz4_flex::block::compress(&vec![0; 255 * 1_300]);
    let cut = heads[..heads.len() / 2].to_vec();
    let nested = block(&[Frame::Packed(Packed::from_block(heads.into()))]);
    let mut too_long = Vec::new();
    Frame::Root(Digest(1)).encode_into(&mut too_long);
    too_long[1] = 200;
    let wrong_length = lz4_flex::block::compress(&too_long);
    let invalid = [bomb, cut, nested, wrong_length, Vec::new(), vec![0xff; 1_300]];
    for (n, block) in invalid.into_iter().enumerate() {
        let mut net = Net::of(1);
        assert!(block.len() <= 1_320, "block {n} fits into a datagram");
        let datagram = of_frames(&[Frame::Packed(Packed::from_block(Bytes::from(block)))]);
        net.with(1, |a, now| a.handle_datagram(addr(9), &datagram, now));
        let dropped = &net.agent(1).stats().dropped;
        assert_eq!(dropped.get("malformed"), Some(&1), "block {n}: {dropped:?}");
    }
}

/// A datagram with many small blocks would otherwise mean two hundred times its size.
#[test]
fn one_packed_frame_of_a_datagram_is_read() {
    let answer = block(&[Frame::Answer(7, Answer::Digests(Vec::new()))]);
    let packed = Frame::Packed(Packed::from_block(answer.into()));
    let mut net = Net::of(1);
    net.with(1, |a, now| a.handle_datagram(addr(9), &of_frames(&vec![packed; 20]), now));
    let dropped = &net.agent(1).stats().dropped;
    assert_eq!((dropped.get("answer_unasked"), dropped.get("malformed")), (Some(&1), Some(&1)));
}
