//! A member that records the datagrams of the cluster.
//!
//! It is a real member with the cluster's key, on a socket of this process. It records what it receives and
//! sends, which is what somebody on the network could record of it.

use shoal_protocol::core::{Agent, Config, Event, Identity, Keyring, Settings};
use shoal_protocol::model::{Generation, Instant as Moment, KeyMaterial, LocalState, NodeId, NodeName};
use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

/// Its node name, which no agent has.
pub(crate) const NAME: &str = "recorder";
/// Maximum number of datagrams that it records.
const RECORDED_MAX: usize = 50_000;

fn member(addr: SocketAddr, via: SocketAddr, settings: Settings, key: Option<&KeyMaterial>) -> Agent {
    let unix_ms = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_millis();
    let identity = Identity {
        cluster: "shoal".to_owned(),
        name: NodeName::new(NAME).expect("is a name"),
        id: NodeId::from_random(7),
        addr,
        generation: Generation::for_new_run(None, u64::try_from(unix_ms).expect("fits")),
        tags: BTreeMap::new(),
    };
    let config = Config::new(settings).expect("is valid");
    let (local, now) = (LocalState::default(), Moment::START);
    match key.and_then(|key| Keyring::new(std::slice::from_ref(key))) {
        Some(ring) => Agent::sealed(identity, config, local, vec![via], (ring, rand::random()), 7, now),
        None => Agent::new(identity, config, local, vec![via], 7, now),
    }
}

/// Takes part as a member until told to stop, and then leaves. Returns all datagrams that it received and
/// sent.
pub(crate) fn record_until_stopped(
    via: SocketAddr,
    settings: Settings,
    key: Option<&KeyMaterial>,
    stop: &AtomicBool,
) -> Vec<Vec<u8>> {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("binds");
    socket.set_read_timeout(Some(Duration::from_millis(2))).expect("is set");
    let started = Instant::now();
    let now = || Moment::START + started.elapsed();
    let mut agent = member(socket.local_addr().expect("is bound"), via, settings, key);
    let (mut recorded, mut buffer) = (Vec::new(), [0; 65_536]);
    let mut record = |bytes: &[u8]| {
        if recorded.len() < RECORDED_MAX {
            recorded.push(bytes.to_vec());
        }
    };
    let mut gone = false;
    while !gone {
        if stop.load(Ordering::Relaxed) {
            agent.leave(now());
        }
        if let Ok((length, from)) = socket.recv_from(&mut buffer) {
            record(&buffer[..length]);
            agent.handle_datagram(from, &buffer[..length], now());
        }
        if agent.poll_timeout().is_some_and(|(at, _)| at <= now()) {
            agent.handle_timeout(now());
        }
        while let Some(out) = agent.poll_datagram() {
            record(&out.bytes);
            socket.send_to(&out.bytes, out.to).ok();
        }
        while let Some(event) = agent.poll_event() {
            gone |= matches!(event, Event::Left { .. });
        }
    }
    recorded
}
