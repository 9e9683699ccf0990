//! Decides which frames pass between hosts, and when. It has no sockets and no clock: `fabric` drives it.
//!
//! Each ordered pair of hosts has a queue. A frame is due once it has waited for the pair's *current* delay. So frames never
//! overtake each other when the delay changes, and healing releases them at once.

use super::traffic::TrafficMeter;
use super::{address_of, hardware_address_of};
use crate::sandbox::faults::NetworkFaults;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::{BTreeMap, VecDeque};
use std::net::Ipv4Addr;
use std::ops::Range;
use tokio::time::Instant;

/// A frame has 10 bytes about offloads (`virtio_net_hdr`), then an Ethernet header of 14, then an IPv4 packet.
const HARDWARE_DESTINATION: Range<usize> = 10..16;
const IP_DESTINATION: Range<usize> = 40..44;
/// More than the largest default window of a TCP connection. A full queue drops new frames.
const QUEUE_BYTES_MAX: usize = 8 << 20;

pub(super) struct FrameSwitch {
    faults: NetworkFaults,
    /// By sender and receiver. None is empty.
    queues: BTreeMap<(usize, usize), FrameQueue>,
    rng: SmallRng,
    pub(super) meter: TrafficMeter,
}

#[derive(Default)]
struct FrameQueue {
    /// With the time of arrival.
    frames: VecDeque<(Instant, Vec<u8>)>,
    bytes: usize,
}

impl FrameSwitch {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            faults: NetworkFaults::default(),
            queues: BTreeMap::new(),
            rng: SmallRng::seed_from_u64(seed),
            meter: TrafficMeter::default(),
        }
    }

    /// Also drops the frames that are on their way across a new cut.
    pub(super) fn set_faults(&mut self, faults: NetworkFaults) {
        self.queues.retain(|(from, to), _| faults.can_send(*from, *to));
        self.faults = faults;
    }

    /// Hosts do not use ARP, which would turn silence into "no route to host". So the IP address selects the receiver.
    pub(super) fn handle_frame(&mut self, now: Instant, from: usize, frame: &[u8]) {
        let Some(&[a, b, c, d]) = frame.get(IP_DESTINATION) else { return };
        let destination = Ipv4Addr::new(a, b, c, d);
        let is_for_all = destination.is_multicast() || d == u8::MAX;
        for to in 0..self.faults.hosts.len() {
            let is_addressed = to != from && (is_for_all || destination == address_of(to));
            if !is_addressed || !self.faults.can_send(from, to) {
                continue;
            }
            if self.rng.random::<f64>() < self.faults.loss(from, to) {
                continue;
            }
            if !is_for_all {
                self.meter.count(from, to, frame);
            }
            let queue = self.queues.entry((from, to)).or_default();
            if queue.bytes < QUEUE_BYTES_MAX {
                let mut frame = frame.to_vec();
                frame[HARDWARE_DESTINATION].copy_from_slice(&hardware_address_of(to));
                queue.bytes += frame.len();
                queue.frames.push_back((now, frame));
            }
        }
    }

    /// When the next frame is due.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.earliest().map(|(due, _)| due)
    }

    /// A frame that is due, with its receiver.
    pub(super) fn poll_frame(&mut self, now: Instant) -> Option<(usize, Vec<u8>)> {
        let (_, pair) = self.earliest().filter(|(due, _)| *due <= now)?;
        let queue = self.queues.get_mut(&pair)?;
        let (_, frame) = queue.frames.pop_front()?;
        queue.bytes -= frame.len();
        if queue.frames.is_empty() {
            self.queues.remove(&pair);
        }
        Some((pair.1, frame))
    }

    fn earliest(&self) -> Option<(Instant, (usize, usize))> {
        let due = |(&(from, to), queue): (&(usize, usize), &FrameQueue)| {
            (queue.frames[0].0 + self.faults.one_way_delay(from, to), (from, to))
        };
        self.queues.iter().map(due).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sandbox::faults::UplinkFaults;
    use std::time::Duration;

    fn frame(destination: Ipv4Addr, number: u32) -> Vec<u8> {
        [&[0; 40][..], &destination.octets(), &number.to_be_bytes()].concat()
    }

    fn three_hosts(change: impl FnOnce(&mut NetworkFaults)) -> FrameSwitch {
        let mut faults =
            NetworkFaults { hosts: vec![UplinkFaults::default(); 3], ..NetworkFaults::default() };
        change(&mut faults);
        let mut switch = FrameSwitch::new(1);
        switch.set_faults(faults);
        switch
    }

    fn receivers(switch: &mut FrameSwitch, now: Instant) -> Vec<usize> {
        std::iter::from_fn(|| switch.poll_frame(now)).map(|(to, _)| to).collect()
    }

    #[test]
    fn frames_arrive_in_order_and_on_time_while_faults_change() {
        for seed in shoal_testkit::seeds(0..200) {
            let (mut rng, mut now) = (SmallRng::seed_from_u64(seed), Instant::now());
            let mut switch = three_hosts(|_| {});
            let mut faults = switch.faults.clone();
            let mut in_flight: Vec<(usize, usize, u32, Instant)> = Vec::new();
            for number in 0..300 {
                let from = rng.random_range(0..3);
                let to = (from + rng.random_range(1..3)) % 3;
                match rng.random_range(0..30) {
                    0 => faults.heal(),
                    1 => drop(faults.cuts.insert((from, to))),
                    2 => faults.hosts[from].side = rng.random_range(0..2),
                    3 => faults.hosts[from].is_silent = rng.random_bool(0.2),
                    4..8 => faults.hosts[from].delay = Duration::from_millis(rng.random_range(0..100)),
                    _ => {
                        switch.handle_frame(now, from, &frame(address_of(to), number));
                        in_flight.push((from, to, number, now));
                    }
                }
                switch.set_faults(faults.clone());
                now += Duration::from_millis(rng.random_range(0..5));

                in_flight.retain(|&(from, to, ..)| {
                    let (sender, receiver) = (faults.hosts[from], faults.hosts[to]);
                    let is_cut = sender.side != receiver.side || faults.cuts.contains(&(from, to));
                    !is_cut && !sender.is_silent && !receiver.is_silent
                });
                let due = |&(from, to, _, sent): &(usize, usize, u32, Instant)| {
                    sent + faults.hosts[from].delay / 2 + faults.hosts[to].delay / 2
                };
                while let Some((receiver, frame)) = switch.poll_frame(now) {
                    let number = u32::from_be_bytes(frame[44..].try_into().unwrap());
                    let position =
                        in_flight.iter().position(|sent| sent.2 == number).expect("it was not cut");
                    let sent = in_flight.remove(position);
                    assert!(receiver == sent.1 && due(&sent) <= now, "seed {seed}");
                    assert_eq!(frame[HARDWARE_DESTINATION], hardware_address_of(receiver));
                    let overtook =
                        in_flight[..position].iter().any(|other| (other.0, other.1) == (sent.0, sent.1));
                    assert!(!overtook, "seed {seed}");
                }
                assert_eq!(switch.poll_timeout(), in_flight.iter().map(due).min(), "seed {seed}");
            }
        }
    }

    #[test]
    fn lossy_host_loses_its_share_in_each_direction() {
        let (mut switch, now) = (three_hosts(|faults| faults.hosts[0].loss = 0.3), Instant::now());
        for ((from, to), expected) in
            [((0, 1), 6_800..7_200), ((1, 0), 6_800..7_200), ((1, 2), 10_000..10_001)]
        {
            (0..10_000).for_each(|number| switch.handle_frame(now, from, &frame(address_of(to), number)));
            assert!(expected.contains(&receivers(&mut switch, now).len()), "{from} to {to}");
        }
    }

    #[test]
    fn broadcast_reaches_all_others_and_a_stray_frame_nobody() {
        let (mut switch, now) = (three_hosts(|_| {}), Instant::now());

        switch.handle_frame(now, 1, &frame(Ipv4Addr::new(198, 18, 0, 255), 0));
        switch.handle_frame(now, 1, &frame(address_of(7), 0));
        switch.handle_frame(now, 1, &[0; 20]);

        assert_eq!(receivers(&mut switch, now), [0, 2]);
    }

    #[test]
    fn full_queue_drops_frames_of_its_pair_only() {
        let delay = Duration::from_secs(1);
        let (mut switch, now) = (three_hosts(|faults| faults.hosts[1].delay = delay), Instant::now());
        let mut large = frame(address_of(1), 0);
        large.resize(1 << 16, 0);

        (0..1_000).for_each(|_| switch.handle_frame(now, 0, &large));
        switch.handle_frame(now, 0, &frame(address_of(2), 0));

        assert_eq!(receivers(&mut switch, now), [2]);
        assert_eq!(receivers(&mut switch, now + delay).len(), QUEUE_BYTES_MAX / large.len());
    }
}
