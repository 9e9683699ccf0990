//! Counts who sends to whom, so that the explorer can aim its faults at the hosts that carry the traffic.
//!
//! It counts frames rather than connections, because a client may keep one connection forever. The first frame between two
//! ports tells which of them is the server's.

use std::collections::{BTreeMap, BTreeSet};

/// Where the IPv4 packet begins in a frame.
const PACKET_AT: usize = 24;
const TCP: u8 = 6;
const UDP: u8 = 17;
/// Further ports are not counted.
const SERVERS_MAX: usize = 65_536;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::sandbox) struct ServerPort {
    pub(in crate::sandbox) host: usize,
    pub(in crate::sandbox) port: u16,
    pub(in crate::sandbox) is_udp: bool,
}

#[derive(Default)]
pub(super) struct TrafficMeter {
    servers: BTreeSet<ServerPort>,
    /// By the calling host.
    pub(super) frames: BTreeMap<(usize, ServerPort), u64>,
}

impl TrafficMeter {
    pub(super) fn count(&mut self, from: usize, to: usize, frame: &[u8]) {
        let Some((is_udp, [source, target])) = frame.get(PACKET_AT..).and_then(ports) else { return };
        let server = ServerPort { host: to, port: target, is_udp };
        let is_response = self.servers.contains(&ServerPort { host: from, port: source, is_udp });
        if !is_response && (self.servers.len() < SERVERS_MAX || self.servers.contains(&server)) {
            self.servers.insert(server);
            *self.frames.entry((from, server)).or_default() += 1;
        }
    }
}

/// `None` for other protocols, and for a fragment that is not the first.
fn ports(packet: &[u8]) -> Option<(bool, [u16; 2])> {
    let &[version_and_length, _, _, _, _, _, offset_high, offset_low, _, protocol @ (TCP | UDP), ..] = packet
    else {
        return None;
    };
    let &[a, b, c, d] = packet.get(usize::from(version_and_length & 0xf) * 4..)?.first_chunk()?;
    let is_first = (offset_high & 0x1f, offset_low) == (0, 0);
    is_first.then_some((protocol == UDP, [[a, b], [c, d]].map(u16::from_be_bytes)))
}
