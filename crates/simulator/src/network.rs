//! The network between hosts. It decides for each datagram whether it arrives, how often, and how long it
//! takes.
//!
//! It owns the network conditions (latency, loss, duplication, reordering, impaired links) and their random
//! streams. Loss, delay and duplication each draw from a stream of their own. It knows hosts only by number
//! and datagrams only by length; it never reads their contents.

use super::seed;
use crate::HostId;
use crate::model::Instant;
use rand::RngExt as _;
use rand::rngs::SmallRng;
use std::time::Duration;

/// Limit of bytes that wait before a host's outgoing line.
pub(crate) const LINE_QUEUE_BYTES_MAX: u64 = 256 * 1_024;

/// Time after which the first packet of a connection is sent again. It doubles each time.
const RETRANSMIT_AFTER: Duration = Duration::from_secs(1);

/// One-way travel time.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Latency {
    /// Uniformly distributed between the bounds.
    Uniform {
        /// Shortest.
        min: Duration,
        /// Longest.
        max: Duration,
    },
    /// Log-normal around `median`, clamped to the bounds. Real network paths have this shape: most datagrams
    /// take a little less than the median, few take far more.
    Skewed {
        /// Shortest.
        min: Duration,
        /// The median.
        median: Duration,
        /// Longest.
        max: Duration,
    },
}

impl Latency {
    /// Hosts within one building: 0.5 to 2 ms.
    pub const LAN: Self = Self::Uniform { min: Duration::from_micros(500), max: Duration::from_millis(2) };
    /// Hosts on different continents.
    pub const WAN: Self = Self::Skewed {
        min: Duration::from_millis(20),
        median: Duration::from_millis(60),
        max: Duration::from_millis(250),
    };

    /// The mean: half-way between the bounds for a uniform latency, a little above the median for a skewed
    /// one.
    pub fn mean(self) -> Duration {
        match self {
            Self::Uniform { min, max } => (min + max) / 2,
            // The mean of a log-normal distribution is its median times e^(variance / 2). The sum of six
            // uniform numbers, times 0.7, has a variance of 0.245.
            Self::Skewed { min, median, max } => median.mul_f64(1.13).clamp(min, max),
        }
    }

    fn draw(self, rng: &mut SmallRng) -> Duration {
        match self {
            Self::Uniform { min, max } => min + max.saturating_sub(min).mul_f64(rng.random::<f64>()),
            Self::Skewed { min, median, max } => {
                // A sum of uniform numbers is close enough to a normal deviate, and gives the same bits on
                // every platform.
                let deviate: f64 = (0..6).map(|_| rng.random::<f64>()).sum::<f64>() - 3.0;
                median.mul_f64((deviate * 0.7).exp()).clamp(min, max)
            }
        }
    }
}

/// The travel time between two groups of hosts, in both directions. It is no fault.
#[derive(Debug, Clone, PartialEq)]
pub struct GroupLatency {
    /// The groups. They may be the same.
    pub between: [Vec<HostId>; 2],
    /// Replaces that of the [`Conditions`].
    pub latency: Latency,
}

/// Conditions of the whole network.
#[derive(Debug, Clone, PartialEq)]
pub struct Conditions {
    /// One-way travel time.
    pub latency: Latency,
    /// Share of datagrams that are lost, 0 to 1.
    pub loss: f64,
    /// Share of datagrams that arrive twice, 0 to 1.
    pub duplicate: f64,
    /// Share of datagrams that are delayed, so that later ones can overtake them, 0 to 1.
    pub reorder: f64,
    /// Longest additional delay of such a datagram.
    pub reorder_delay: Duration,
    /// Longest datagram that arrives, in bytes. Longer ones are lost.
    pub mtu: usize,
    /// A running host reports a datagram to a closed port back to its sender, like ICMP "port unreachable".
    pub unreachable_reports: bool,
    /// Bytes per second that each host can send; `None` for no limit. Up to 256 KiB wait before the line.
    /// Further datagrams are dropped and counted.
    pub bandwidth: Option<u64>,
}

impl Default for Conditions {
    fn default() -> Self {
        Self {
            latency: Latency::LAN,
            loss: 0.0,
            duplicate: 0.0,
            reorder: 0.0,
            reorder_delay: Duration::from_millis(20),
            mtu: 1_472,
            unreachable_reports: false,
            bandwidth: None,
        }
    }
}

impl Conditions {
    /// A local network without faults except this share of lost datagrams.
    pub fn with_loss(loss: f64) -> Self {
        Self { loss, ..Self::default() }
    }
}

/// The links that an impairment affects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Links {
    /// Every link between hosts of different groups, in both directions. Hosts that are in no group form one
    /// more group.
    Between(Vec<Vec<HostId>>),
    /// From any host of the first list to any host of the second, in this direction only.
    OneWay(Vec<HostId>, Vec<HostId>),
    /// All links into these hosts.
    Into(Vec<HostId>),
    /// All links out of these hosts.
    OutOf(Vec<HostId>),
}

/// What an impairment does to datagrams.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Impairment {
    /// Share of datagrams that are lost, 0 to 1; 1 cuts the links.
    pub loss: f64,
    /// Added to the travel time.
    pub delay: Duration,
}

impl Impairment {
    /// Loses every datagram.
    pub const CUT: Self = Self { loss: 1.0, delay: Duration::ZERO };

    /// Loses this share of datagrams.
    pub const fn loss(loss: f64) -> Self {
        Self { loss, delay: Duration::ZERO }
    }
}

/// Identifies an impairment, so that it can be lifted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImpairmentId(u64);

struct Active {
    id: ImpairmentId,
    links: Compiled,
    impairment: Impairment,
}

/// [`Links`] as lookup tables by host number. A host beyond the end of a table is in no set.
enum Compiled {
    Groups(Vec<u16>),
    Sets { from: Option<Vec<bool>>, to: Option<Vec<bool>> },
}

impl Compiled {
    fn new(links: &Links) -> Self {
        let set = |hosts: &[HostId]| {
            let mut table = Vec::new();
            for &host in hosts {
                put(&mut table, host, true);
            }
            Some(table)
        };
        match links {
            Links::Between(groups) => {
                let mut table = Vec::new();
                for (number, group) in (1..).zip(groups) {
                    for &host in group {
                        put(&mut table, host, number);
                    }
                }
                Self::Groups(table)
            }
            Links::OneWay(from, to) => Self::Sets { from: set(from), to: set(to) },
            Links::Into(to) => Self::Sets { from: None, to: set(to) },
            Links::OutOf(from) => Self::Sets { from: set(from), to: None },
        }
    }

    fn covers(&self, from: HostId, to: HostId) -> bool {
        match self {
            Self::Groups(table) => at(table, from) != at(table, to),
            Self::Sets { from: f, to: t } => {
                f.as_ref().is_none_or(|t| at(t, from)) && t.as_ref().is_none_or(|t| at(t, to))
            }
        }
    }
}

fn put<T: Clone + Default>(table: &mut Vec<T>, host: HostId, value: T) {
    if table.len() <= host.index() {
        table.resize(host.index() + 1, T::default());
    }
    table[host.index()] = value;
}

fn at<T: Copy + Default>(table: &[T], host: HostId) -> T {
    table.get(host.index()).copied().unwrap_or_default()
}

/// What happens to one datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Passage {
    /// Travel time of the first copy; `None` if the datagram is lost.
    pub first: Option<Duration>,
    /// Travel time of the second copy, if the datagram is duplicated.
    pub second: Option<Duration>,
}

/// The network of one world.
pub struct SimNetwork {
    conditions: Conditions,
    /// When each host's outgoing line becomes free.
    lines: Vec<Instant>,
    /// Receivers, as tables by host number, with the latency to them.
    routes: Vec<(Vec<bool>, Latency)>,
    /// For each sender, its places in `routes`. The last one that has the receiver applies.
    routes_from: Vec<Vec<usize>>,
    active: Vec<Active>,
    issued: u64,
    loss: SmallRng,
    delay: SmallRng,
    copies: SmallRng,
}

impl SimNetwork {
    /// A network without impairments. `seed` determines all losses, delays and duplicates.
    pub fn new(seed: u64, conditions: Conditions) -> Self {
        Self {
            conditions,
            lines: Vec::new(),
            routes: Vec::new(),
            routes_from: Vec::new(),
            active: Vec::new(),
            issued: 0,
            loss: seed::stream(seed, "network loss", 0),
            delay: seed::stream(seed, "network delay", 0),
            copies: seed::stream(seed, "network copies", 0),
        }
    }

    /// The conditions that apply to every link.
    pub const fn conditions(&self) -> &Conditions {
        &self.conditions
    }

    pub(crate) fn set_conditions(&mut self, conditions: Conditions) {
        self.conditions = conditions;
    }

    pub(crate) fn add_latency(&mut self, GroupLatency { between: [a, b], latency }: &GroupLatency) {
        for (senders, receivers) in [(a, b), (b, a)] {
            for host in senders {
                self.routes_from.resize(self.routes_from.len().max(host.index() + 1), Vec::new());
                self.routes_from[host.index()].push(self.routes.len());
            }
            let mut table = Vec::new();
            receivers.iter().for_each(|host| put(&mut table, *host, true));
            self.routes.push((table, *latency));
        }
    }

    fn latency(&self, from: HostId, to: HostId) -> Latency {
        let mut routes = self.routes_from.get(from.index()).into_iter().flatten().map(|n| &self.routes[*n]);
        routes.rfind(|(receivers, _)| at(receivers, to)).map_or(self.conditions.latency, |route| route.1)
    }

    /// Impairs these links until the returned ID is passed to [`Self::lift`].
    pub fn impair(&mut self, links: &Links, impairment: Impairment) -> ImpairmentId {
        self.issued += 1;
        let id = ImpairmentId(self.issued);
        self.active.push(Active { id, links: Compiled::new(links), impairment });
        id
    }

    /// Ends an impairment. Does nothing if it has ended already.
    pub fn lift(&mut self, id: ImpairmentId) {
        self.active.retain(|a| a.id != id);
    }

    pub(crate) fn lift_all(&mut self) {
        self.active.clear();
    }

    /// Is no link impaired?
    pub fn is_whole(&self) -> bool {
        self.active.is_empty()
    }

    /// Are all datagrams from `from` to `to` lost?
    pub fn is_cut(&self, from: HostId, to: HostId) -> bool {
        self.active.iter().any(|a| a.impairment.loss >= 1.0 && a.links.covers(from, to))
    }

    /// Puts a datagram of `bytes` bytes on the host's outgoing line. Returns the time until the last byte has
    /// left, or `None` if the queue before the line is full.
    pub(crate) fn queue(&mut self, from: HostId, now: Instant, bytes: usize) -> Option<Duration> {
        let Some(per_second) = self.conditions.bandwidth else { return Some(Duration::ZERO) };
        let per_second = per_second.max(1);
        let busy = at(&self.lines, from).since(now);
        let waiting = busy.as_nanos().saturating_mul(u128::from(per_second)) / 1_000_000_000;
        let bytes = bytes as u64;
        if waiting.saturating_add(u128::from(bytes)) > u128::from(LINE_QUEUE_BYTES_MAX) {
            return None;
        }
        // Rounded up, so that the line never exceeds its bandwidth.
        let takes = busy + Duration::from_nanos(bytes.saturating_mul(1_000_000_000).div_ceil(per_second));
        put(&mut self.lines, from, now + takes);
        Some(takes)
    }

    /// The share of datagrams that pass a link, and their additional delay.
    pub fn link(&self, from: HostId, to: HostId) -> (f64, Duration) {
        let covering = self.active.iter().filter(|a| a.links.covers(from, to));
        covering.fold((1.0 - self.conditions.loss, Duration::ZERO), |(pass, extra), a| {
            (pass * (1.0 - a.impairment.loss), extra + a.impairment.delay)
        })
    }

    /// The time until a host that runs accepts or refuses a connection. `None` if that takes longer than
    /// `within`. Draws from `rng`, so that connections do not change what happens to datagrams.
    pub fn connect(
        &self,
        from: HostId,
        to: HostId,
        within: Duration,
        rng: &mut SmallRng,
    ) -> Option<Duration> {
        self.exchange([from, to], RETRANSMIT_AFTER, within, rng)
    }

    /// Like [`Self::connect`], for a round trip on an open connection, where Linux retransmits after 200 ms.
    pub fn round_trip(
        &self,
        from: HostId,
        to: HostId,
        within: Duration,
        rng: &mut SmallRng,
    ) -> Option<Duration> {
        self.exchange([from, to], Duration::from_millis(200), within, rng)
    }

    fn exchange(
        &self,
        [from, to]: [HostId; 2],
        mut wait: Duration,
        within: Duration,
        rng: &mut SmallRng,
    ) -> Option<Duration> {
        let links = [self.link(from, to), self.link(to, from)];
        let mut begins = Duration::ZERO;
        while begins < within {
            let is_lost = links.iter().fold(false, |lost, (pass, _)| lost | (rng.random::<f64>() >= *pass));
            let takes: Duration =
                links.iter().map(|(_, extra)| self.latency(from, to).draw(rng) + *extra).sum();
            if !is_lost {
                return Some(begins + takes).filter(|after| *after <= within);
            }
            begins += wait;
            wait *= 2;
        }
        None
    }

    /// Decides what happens to a datagram of `bytes` bytes. Each call draws the same number of values from
    /// each stream, whatever the outcome, so that one lost datagram does not change later ones.
    pub fn send(&mut self, from: HostId, to: HostId, bytes: usize) -> Passage {
        let (pass, extra) = self.link(from, to);
        let (c, latency) = (&self.conditions, self.latency(from, to));
        let lost = self.loss.random::<f64>() >= pass || bytes > c.mtu;
        let mut first = latency.draw(&mut self.delay) + extra;
        let held_up = self.delay.random::<f64>() < c.reorder;
        let hold = c.reorder_delay.mul_f64(self.delay.random::<f64>());
        if held_up {
            first += hold;
        }
        let doubled = self.copies.random::<f64>() < c.duplicate;
        let second = latency.draw(&mut self.copies) + extra;
        Passage { first: (!lost).then_some(first), second: (doubled && !lost).then_some(second) }
    }
}

#[cfg(test)]
mod tests;
