//! The faults of a sandbox's network, and what they mean for a packet from one host to another. Hosts are numbers here.

use std::collections::BTreeSet;
use std::time::Duration;

#[derive(Debug, Clone, Default)]
pub(super) struct NetworkFaults {
    pub(super) hosts: Vec<UplinkFaults>,
    /// Pairs of a sender and the receiver that it cannot reach.
    pub(super) cuts: BTreeSet<(usize, usize)>,
}

/// The faults that affect all traffic between one host and the others.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct UplinkFaults {
    /// The host is off or frozen.
    pub(super) is_silent: bool,
    /// Its group in a partition.
    pub(super) side: usize,
    /// Added to each round trip.
    pub(super) delay: Duration,
    /// The share of packets that is dropped in each direction, from 0 to 1.
    pub(super) loss: f64,
}

impl NetworkFaults {
    /// Whether a partition or a cut is in the way.
    pub(super) fn is_cut(&self, from: usize, to: usize) -> bool {
        self.hosts[from].side != self.hosts[to].side || self.cuts.contains(&(from, to))
    }

    pub(super) fn can_send(&self, from: usize, to: usize) -> bool {
        !self.is_cut(from, to) && !self.hosts[from].is_silent && !self.hosts[to].is_silent
    }

    pub(super) fn one_way_delay(&self, from: usize, to: usize) -> Duration {
        (self.hosts[from].delay + self.hosts[to].delay) / 2
    }

    pub(super) fn loss(&self, from: usize, to: usize) -> f64 {
        1.0 - (1.0 - self.hosts[from].loss) * (1.0 - self.hosts[to].loss)
    }

    /// Hosts that are off or frozen stay silent.
    pub(super) fn heal(&mut self) {
        self.cuts.clear();
        for host in &mut self.hosts {
            *host = UplinkFaults { is_silent: host.is_silent, ..UplinkFaults::default() };
        }
    }
}
