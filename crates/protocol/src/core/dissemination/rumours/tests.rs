use super::*;
use crate::core::config::Settings;
use crate::model::{Generation, Version, entry_kind};
use crate::wire::datagram::open;
use crate::wire::frame::{Epoch, Item, Liveness};
use crate::wire::port_report::report_key;

const TO: NodeKey = NodeKey(7);
const OWN: NodeKey = NodeKey(100);

fn spread(settings: Settings) -> Rumours {
    let config = Config::new(settings).expect("valid");
    Rumours::new(OWN, config, ClusterHash::of("test"), 1, Instant::START)
}

fn accusation(subject: u64, accuser: u64) -> Accusation {
    let (subject, accuser) = (NodeKey(subject), NodeKey(accuser));
    Accusation { subject, epoch: Epoch::first_of(Generation(1)), incarnation: 0, accuser, refused: false }
}

fn filled(s: &mut Rumours) -> Vec<Frame> {
    let mut datagram = DatagramBuilder::new(ClusterHash::of("test"), 1_400);
    s.fill(&mut datagram, TO, Need { live: 10, factor: 1.0 }, Instant::START);
    let bytes = datagram.finish();
    let frames = open(&bytes, ClusterHash::of("test"), 1_400).expect("opens");
    frames.map(|f| f.expect("decodes")).collect()
}

fn members(keys: std::ops::RangeInclusive<u64>, state: impl Fn(u64) -> Liveness) -> Peers {
    let mut peers = Peers::default();
    for key in keys.filter(|key| NodeKey(*key) != OWN) {
        let addr = SocketAddr::from(([10, 0, 0, 1], u16::try_from(key).expect("small")));
        let (epoch, state) = (Epoch::first_of(Generation(1)), state(key));
        peers.put(&MemberUpdate { key: NodeKey(key), epoch, incarnation: 0, state, addr }, Instant::START);
    }
    peers
}

fn targets(s: &mut Rumours, peers: &Peers, factor: f64) -> Vec<u64> {
    let need = Need { live: peers.live().len(), factor };
    s.targets(peers, need).into_iter().map(|(key, _)| key.0).collect()
}

#[test]
fn one_of_three_targets_is_the_next_alive_member_on_the_ring() {
    let suspect = |key| if key == OWN.0 + 1 { Liveness::Suspect } else { Liveness::Alive };
    let peers = members(1..=200, suspect);
    let mut s = spread(Settings::lan());
    let mut random = std::collections::BTreeSet::new();
    for _ in 0..50 {
        let [one, two, successor] = targets(&mut s, &peers, 1.0)[..] else { panic!("three targets") };
        assert_eq!(successor, OWN.0 + 2);
        assert!(one != two && one != successor && two != successor);
        random.extend([one, two]);
    }
    assert!(random.len() > 50, "{random:?}");
    assert_eq!(targets(&mut s, &peers, 2.0)[4..], [OWN.0 + 2, OWN.0 + 3]);
}

#[test]
fn few_targets_are_all_random_and_few_members_all_targets() {
    let mut s = spread(Settings { gossip_fanout: 1, ..Settings::lan() });
    let peers = members(1..=200, |_| Liveness::Alive);
    let drawn: std::collections::BTreeSet<Vec<u64>> = (0..20).map(|_| targets(&mut s, &peers, 1.0)).collect();
    assert!(drawn.len() > 10, "{drawn:?}");
    let mut all = targets(&mut spread(Settings::lan()), &members(1..=3, |_| Liveness::Alive), 1.0);
    all.sort_unstable();
    assert_eq!(all, [1, 2, 3]);
}

#[test]
fn accusations_are_spread_until_the_suspicion_is_over() {
    let mut s = spread(Settings::lan());
    s.accusation(accusation(1, 2), None, Instant::START);
    s.accusation(accusation(1, 3), None, Instant::START);
    s.accusation(accusation(4, 3), None, Instant::START);
    s.accusation(accusation(4, 5), Some(TO), Instant::START);
    let list = [accusation(4, 3), accusation(1, 3), accusation(1, 2)];
    assert_eq!(filled(&mut s), [Frame::Accusations(Charge::group(&list))], "who told it is not told it");
    s.absolve(NodeKey(1), &[NodeKey(2), NodeKey(3), NodeKey(9)]);
    assert_eq!(filled(&mut s), [Frame::Accusations(Charge::group(&[accusation(4, 3)]))]);
    assert_eq!(s.waiting(), 2);
}

#[test]
fn a_storm_of_accusations_leaves_room_for_members_and_is_bounded() {
    let mut s = spread(Settings { max_rumours: 100, ..Settings::lan() });
    for accuser in 0..1_000 {
        s.accusation(accusation(1, accuser), None, Instant::START);
    }
    assert_eq!((s.waiting(), s.shed()), (100, 900));
    let addr = SocketAddr::from(([10, 0, 0, 1], 1));
    let (epoch, state) = (Epoch::first_of(Generation(1)), Liveness::Alive);
    let update = MemberUpdate { key: NodeKey(1), epoch, incarnation: 1, state, addr };
    s.member(update, None, Instant::START);
    let frames = filled(&mut s);
    assert!(
        matches!(&frames[..], [Frame::Accusations(_), Frame::Members(m)] if *m == [update]),
        "{frames:?}"
    );
}

#[test]
fn accusation_never_overtakes_its_port_report() {
    let peers = members(1..=50, |_| Liveness::Alive);
    for seed in shoal_testkit::seeds(0..20) {
        let (mut rumours, mut rng) = (spread(Settings::lan()), SmallRng::seed_from_u64(seed));
        let (mut now, mut reported) = (Instant::START, std::collections::BTreeSet::new());
        for subject in 1..400 {
            now += Duration::from_millis(rng.random_range(0..20));
            if rng.random_bool(0.1) {
                let (version, key) = (Version(subject), report_key(NodeKey(subject)));
                let head = Head { owner: OWN, generation: Generation(1), version, digest: 0 };
                let item = Item {
                    version,
                    kind: entry_kind::PORT_REPORT,
                    id: format!("{subject:016x}"),
                    body: Body::Deleted,
                };
                rumours.accusation(accusation(subject, OWN.0), None, now);
                rumours.record(Record { head, item }, key, Age::none(now), None, now);
            }

            let mut accused = Vec::new();
            for datagram in rumours.flush(&peers, Need { live: 50, factor: 1.0 }, now, &|_| 1_400) {
                for frame in open(&datagram.bytes, ClusterHash::of("test"), 1_400).unwrap() {
                    match frame.unwrap() {
                        Frame::Accusations(charges) => accused.extend(charges.iter().map(|it| it.subject.0)),
                        Frame::Records(records) => {
                            reported.extend(records.iter().map(|it| it.item.version.0))
                        }
                        _ => {}
                    }
                }
            }

            assert!(accused.iter().all(|subject| reported.contains(subject)), "seed {seed}: {accused:?}");
        }
        assert!(!reported.is_empty());
    }
}
