//! The attacks. Each runs until `stop` is set. The attackers have only a recording of the cluster, except
//! those that flood it with join requests: they have its key.

use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};
use shoal_protocol::model::{Generation, KeyMaterial, NodeId, NodeName};
use shoal_protocol::wire::frame::{Epoch, JoinRequest, Liveness, MemberUpdate, SwimFrame, SwimMessage};
use shoal_protocol::wire::seal::{NONCE_BYTES, SEAL_BYTES, SealKey};
use shoal_protocol::wire::{ClusterHash, DatagramBuilder, Frame};
use std::io::{Read, Write};
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Pause between two datagrams of one attacker. The test is about their content, not their number, and other
/// tests run on the same machine.
const PACE: Duration = Duration::from_millis(2);
/// Position of the key id in a datagram.
const KEY_ID: std::ops::Range<usize> = 3..7;

/// Sends datagrams to all targets, given the recording and the cluster's current key.
pub(crate) type DatagramAttack = fn(&[SocketAddr], &[Vec<u8>], &KeyMaterial, &AtomicBool);
/// Calls the API of all agents.
pub(crate) type ApiAttack = fn(&[PathBuf], &AtomicBool);

pub(crate) const DATAGRAM_ATTACKS: [DatagramAttack; 5] =
    [replay, mutate, send_false_claims, send_nonsense, request_joins];
pub(crate) const API_ATTACKS: [ApiAttack; 3] = [call_slowly, call_badly, wait_and_never_read];

/// Ends the attacks when the observer is done, or when one of its assertions fails.
pub(crate) struct StopAtEnd<'a>(pub(crate) &'a AtomicBool);

impl Drop for StopAtEnd<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A socket at one of the many addresses of this host.
fn socket_at(n: u8) -> UdpSocket {
    UdpSocket::bind(SocketAddr::from(([127, 0, 0, n.max(2)], 0))).expect("all of 127.0.0.0/8 is this host")
}

fn send_until_stopped(
    targets: &[SocketAddr],
    stop: &AtomicBool,
    seed: u64,
    mut next: impl FnMut(&mut SmallRng) -> Vec<u8>,
) {
    let mut random = SmallRng::seed_from_u64(seed);
    let sockets: Vec<UdpSocket> = (2..10).map(socket_at).collect();
    while !stop.load(Ordering::Relaxed) {
        let (bytes, target) = (next(&mut random), targets[random.random_range(0..targets.len())]);
        let socket = &sockets[random.random_range(0..sockets.len())];
        // An error such as a full buffer does not matter.
        socket.send_to(&bytes, target).ok();
        std::thread::sleep(PACE);
    }
}

/// Replays what was sent before the keys changed, including a failure, a departure and a deletion.
fn replay(targets: &[SocketAddr], recorded: &[Vec<u8>], _: &KeyMaterial, stop: &AtomicBool) {
    send_until_stopped(targets, stop, 1, |random| recorded[random.random_range(0..recorded.len())].clone());
}

/// Sends the same datagrams truncated, extended and changed.
fn mutate(targets: &[SocketAddr], recorded: &[Vec<u8>], _: &KeyMaterial, stop: &AtomicBool) {
    send_until_stopped(targets, stop, 2, |random| {
        let mut bytes = recorded[random.random_range(0..recorded.len())].clone();
        match random.random_range(0..8) {
            0 => bytes.truncate(random.random_range(0..bytes.len())),
            1 => bytes.extend((0..random.random_range(1..200)).map(|_| random.random::<u8>())),
            2 => bytes.resize(random.random_range(1_401..9_000), 0),
            _ => {
                for _ in 0..random.random_range(1..5) {
                    let at = random.random_range(0..bytes.len());
                    bytes[at] ^= random.random_range(1..=255);
                }
            }
        }
        bytes
    });
}

/// False claims about real members, in the name of one of them: they failed or left, in epochs and
/// incarnations that nothing can follow.
fn false_claims(random: &mut SmallRng) -> Vec<Frame> {
    let key = |n: usize| NodeName::new(format!("n{n}")).expect("is a name").key();
    let (from, about) = (random.random_range(0..4), random.random_range(0..4));
    let generation =
        if random.random() { Generation::MAX } else { Generation(random.random_range(0..1 << 47)) };
    let epoch = Epoch::first_of(generation);
    let state =
        [Liveness::Alive, Liveness::Suspect, Liveness::Down, Liveness::Left][random.random_range(0..4)];
    let addr = SocketAddr::from(([127, 0, 0, 1], 9));
    let swim = SwimFrame {
        from: key(from),
        from_epoch: epoch,
        from_incarnation: u16::MAX,
        to: key(about),
        to_epoch: epoch,
        from_addr: Some(addr),
        message: if random.random() { SwimMessage::Ping(1) } else { SwimMessage::TurnUndead },
    };
    let update = MemberUpdate { key: key(about), epoch, incarnation: u16::MAX, state, addr };
    vec![Frame::Swim(swim), Frame::Members(vec![update]), Frame::DownNotice(key(about), epoch)]
}

fn datagram(cluster: &str, frames: &[Frame]) -> Vec<u8> {
    let mut datagram = DatagramBuilder::new(ClusterHash::of(cluster), 1_400 - SEAL_BYTES);
    for frame in frames {
        datagram.push(frame);
    }
    datagram.finish()
}

fn seal(key: &KeyMaterial, cluster: &str, random: &mut SmallRng, mut bytes: Vec<u8>) -> Vec<u8> {
    let mut nonce = [0; NONCE_BYTES];
    random.fill_bytes(&mut nonce);
    SealKey::new(key, cluster).seal(nonce, &mut bytes);
    bytes
}

/// Sends false claims unsealed, for another cluster, and sealed with another key under its own id or that of
/// the cluster's key.
fn send_false_claims(targets: &[SocketAddr], _: &[Vec<u8>], key: &KeyMaterial, stop: &AtomicBool) {
    let another = KeyMaterial::from_bytes([99; 32]);
    send_until_stopped(targets, stop, 3, |random| {
        let frames = false_claims(random);
        let plain = datagram("shoal", &frames);
        match random.random_range(0..5) {
            0 => plain,
            1 => datagram("another", &frames),
            2 => seal(key, "another", random, datagram("another", &frames)),
            3 => seal(&another, "shoal", random, plain),
            _ => {
                let mut bytes = seal(&another, "shoal", random, plain);
                bytes[KEY_ID].copy_from_slice(&key.id().0.to_le_bytes());
                bytes
            }
        }
    });
}

/// Sends meaningless bytes, and lengths and counts that no memory can hold.
fn send_nonsense(targets: &[SocketAddr], _: &[Vec<u8>], _: &KeyMaterial, stop: &AtomicBool) {
    send_until_stopped(targets, stop, 4, |random| {
        let mut bytes = if random.random() { datagram("shoal", &[]) } else { Vec::new() };
        if random.random() {
            // A frame of any kind that claims to have two billion elements (bincode's varint).
            let claim = [252, 0, 0, 0, 0x80];
            bytes.extend([random.random_range(0..30), 5, 0]);
            bytes.extend(claim);
        } else {
            let at = bytes.len();
            bytes.resize(at + random.random_range(0..1_500), 0);
            random.fill_bytes(&mut bytes[at..]);
        }
        bytes
    });
}

/// Sends join requests from many addresses, none of which answers a challenge.
fn request_joins(targets: &[SocketAddr], _: &[Vec<u8>], key: &KeyMaterial, stop: &AtomicBool) {
    let mut random = SmallRng::seed_from_u64(5);
    for n in 0_u32.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let socket = socket_at(u8::try_from(2 + n % 250).expect("small"));
        for target in targets {
            let request = JoinRequest {
                name: NodeName::new(format!("ghost{}", n % 5_000)).expect("is a name"),
                id: NodeId::from_random(u128::from(n)),
                epoch: Epoch::first_of(Generation(1 << 40)),
                incarnation: 0,
                addr: socket.local_addr().expect("is bound"),
                name_checked: true,
            };
            let bytes = seal(key, "shoal", &mut random, datagram("shoal", &[Frame::Join(request)]));
            socket.send_to(&bytes, target).ok();
        }
        std::thread::sleep(PACE);
    }
}

/// Connects with short timeouts, so that nothing blocks for long.
fn connect(path: &PathBuf) -> Option<UnixStream> {
    let stream = UnixStream::connect(path).ok()?;
    stream.set_read_timeout(Some(Duration::from_millis(200))).ok()?;
    stream.set_write_timeout(Some(Duration::from_millis(200))).ok()?;
    Some(stream)
}

/// Sends requests that never become complete, one byte at a time.
fn call_slowly(sockets: &[PathBuf], stop: &AtomicBool) {
    let paths = sockets.iter().cycle().take(40);
    let mut lines: Vec<UnixStream> = paths.filter_map(connect).collect();
    for line in &mut lines {
        line.write_all(b"PUT /v1/agent/service/register HTTP/1.1\r\nhost: localhost\r\nx-slow: ").ok();
    }
    while !stop.load(Ordering::Relaxed) {
        for line in &mut lines {
            line.write_all(b"a").ok();
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Sends invalid requests repeatedly. The agent has to answer each of them or close the connection.
fn call_badly(sockets: &[PathBuf], stop: &AtomicBool) {
    let nested = "[".repeat(100_000);
    let filter = "(".repeat(4_000);
    let put = |length: u64, body: &str| {
        format!(
            "PUT /v1/agent/service/register HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
             content-length: {length}\r\n\r\n{body}"
        )
    };
    let bad = [
        put(1 << 31, "{"),
        put(u64::MAX, ""),
        put(nested.len() as u64, &nested),
        format!(
            "GET /v1/catalog/services?filter={filter} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n"
        ),
        format!("GET /{} HTTP/1.1\r\n\r\n", "x".repeat(200_000)),
        "\u{16}\u{3}\u{1}\0\u{5}no HTTP at all\r\n\r\n".to_owned(),
        "GET /v1/agent/self HTTP/1.1\r\nhost: localhost\r\n\r\n".repeat(200),
    ];
    for (path, text) in sockets.iter().cycle().zip(bad.iter().cycle()) {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        if let Some(mut line) = connect(path) {
            line.write_all(text.as_bytes()).ok();
            // Wait for the beginning of an answer, the end of the connection, or the timeout.
            line.read_exact(&mut [0; 16]).ok();
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Opens blocking queries and streams without reading from them, and drops them after a while.
fn wait_and_never_read(sockets: &[PathBuf], stop: &AtomicBool) {
    let targets =
        ["/v1/health/service/web?index=99999999999999999&wait=60s", "/v1/shoal/events", "/v1/agent/monitor"];
    while !stop.load(Ordering::Relaxed) {
        let mut waiting = Vec::new();
        for (path, target) in sockets.iter().cycle().zip(targets.iter().cycle()).take(60) {
            if let Some(mut line) = connect(path) {
                write!(line, "GET {target} HTTP/1.1\r\nhost: localhost\r\n\r\n").ok();
                waiting.push(line);
            }
        }
        std::thread::sleep(Duration::from_millis(300));
    }
}
