//! Lines between clusters: what a datagram that crosses one costs and risks beyond the rest of its way.

use super::HostId;
use super::network::LINE_QUEUE_BYTES_MAX;
use super::seed;
use crate::model::Instant;
use rand::RngExt as _;
use rand::rngs::SmallRng;
use std::time::Duration;

/// A line between two clusters, the same in both directions.
#[derive(Debug, Clone, PartialEq)]
pub struct Line {
    /// The clusters at its ends.
    pub clusters: [String; 2],
    /// Added to the travel time of a datagram.
    pub latency: Duration,
    /// Share of datagrams that are lost, 0 to 1.
    pub loss: f64,
    /// Bytes per second in each direction; `None` for no limit.
    pub bandwidth: Option<u64>,
}

/// The lines of a world.
pub(crate) struct NetworkLines {
    lines: Vec<Line>,
    /// The cluster of each host, as an index of `names`.
    of: Vec<usize>,
    names: Vec<String>,
    /// When the direction of a line becomes free, by line and direction.
    free: Vec<[Instant; 2]>,
    /// Bytes that were sent over all lines.
    pub(crate) bytes: u64,
    rng: SmallRng,
}

impl NetworkLines {
    pub(crate) fn new(seed: u64) -> Self {
        let rng = seed::stream(seed, "lines between clusters", 0);
        Self { lines: Vec::new(), of: Vec::new(), names: Vec::new(), free: Vec::new(), bytes: 0, rng }
    }

    pub(crate) fn add(&mut self, line: Line) {
        self.lines.push(line);
        self.free.push([Instant::START; 2]);
    }

    /// Adds the next host.
    pub(crate) fn add_host(&mut self, cluster: &str) {
        let known = self.names.iter().position(|name| name == cluster);
        self.of.push(known.unwrap_or_else(|| {
            self.names.push(cluster.to_owned());
            self.names.len() - 1
        }));
    }

    /// The number of a host's cluster.
    pub(crate) fn cluster_of(&self, host: HostId) -> usize {
        self.of.get(host.index()).copied().unwrap_or_default()
    }

    /// The additional time of a datagram between these hosts, or `None` if it is lost.
    pub(crate) fn cross(&mut self, from: HostId, to: HostId, bytes: usize, now: Instant) -> Option<Duration> {
        let (from, to) = (self.cluster_of(from), self.cluster_of(to));
        if from == to {
            return Some(Duration::ZERO);
        }
        self.bytes += bytes as u64;
        let ends = [&self.names[from], &self.names[to]];
        let found = self.lines.iter().position(|line| {
            let [a, b] = &line.clusters;
            ends == [a, b] || ends == [b, a]
        });
        let Some(at) = found else { return Some(Duration::ZERO) };
        let line = &self.lines[at];
        let lost = self.rng.random::<f64>() < line.loss;
        let mut takes = line.latency;
        if let Some(per_second) = line.bandwidth {
            let free = &mut self.free[at][usize::from(from > to)];
            let waits = free.since(now);
            let per_second = per_second.max(1);
            let queued = waits.as_nanos().saturating_mul(per_second.into()) / 1_000_000_000;
            if queued + bytes as u128 > LINE_QUEUE_BYTES_MAX.into() {
                return None;
            }
            let sending =
                Duration::from_nanos((bytes as u64).saturating_mul(1_000_000_000).div_ceil(per_second));
            *free = now + waits + sending;
            takes += waits + sending;
        }
        (!lost).then_some(takes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(loss: f64, bandwidth: Option<u64>) -> NetworkLines {
        let mut lines = NetworkLines::new(1);
        ["us", "us", "eu"].into_iter().for_each(|cluster| lines.add_host(cluster));
        let latency = Duration::from_millis(40);
        lines.add(Line { clusters: ["eu".to_owned(), "us".to_owned()], latency, loss, bandwidth });
        lines
    }

    #[test]
    fn only_datagrams_between_clusters_cross_a_line() {
        let mut lines = lines(0.0, None);
        assert_eq!(lines.cross(HostId(0), HostId(1), 100, Instant::START), Some(Duration::ZERO));
        assert_eq!(lines.cross(HostId(1), HostId(2), 100, Instant::START), Some(Duration::from_millis(40)));
        assert_eq!(lines.bytes, 100);
    }

    #[test]
    fn lines_lose_and_delay_datagrams() {
        let mut lossy = lines(0.5, None);
        let arrived = (0..1_000).filter(|_| lossy.cross(HostId(0), HostId(2), 10, Instant::START).is_some());
        assert!((400..600).contains(&arrived.count()));
        let mut narrow = lines(0.0, Some(100_000));
        let times: Vec<_> =
            (0..3).map(|_| narrow.cross(HostId(0), HostId(2), 1_000, Instant::START)).collect();
        assert_eq!(times, [50, 60, 70].map(|ms| Some(Duration::from_millis(ms))));
        let back = narrow.cross(HostId(2), HostId(0), 1_000, Instant::START);
        assert_eq!(back, Some(Duration::from_millis(50)), "each direction has its own queue");
        let full = (0..400).map(|_| narrow.cross(HostId(0), HostId(2), 1_000, Instant::START)).last();
        assert_eq!(full, Some(None), "the queue is bounded");
    }
}
