//! Samples of one quantity, in bounded memory.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Largest number of stored samples. Beyond it, only every second, fourth, ... sample is stored.
const KEPT_MAX: usize = 1 << 20;

/// Samples of one quantity. Quantiles are exact for up to a million samples. For more they are computed from
/// an even selection. Count, mean and maximum are always exact.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "StoredDistribution", from = "StoredDistribution")]
pub struct Distribution {
    samples: Vec<Duration>,
    /// Every `2^stride_log2`-th sample is stored.
    stride_log2: u32,
    count: usize,
    sum_ns: u128,
    max: Duration,
    /// Events that never happened. They are no samples, but rank above all samples in metrics.
    missing: usize,
    /// How long the outstanding events were awaited before they became moot.
    abandoned_after: Duration,
}

impl Distribution {
    pub(crate) const EMPTY: Self = Self {
        samples: Vec::new(),
        stride_log2: 0,
        count: 0,
        sum_ns: 0,
        max: Duration::ZERO,
        missing: 0,
        abandoned_after: Duration::ZERO,
    };

    pub(crate) fn add(&mut self, sample: Duration) {
        if self.count.trailing_zeros() >= self.stride_log2 {
            if self.samples.len() == KEPT_MAX {
                self.thin();
            }
            if self.count.trailing_zeros() >= self.stride_log2 {
                self.samples.push(sample);
            }
        }
        self.count += 1;
        self.sum_ns += sample.as_nanos();
        self.max = self.max.max(sample);
    }

    pub(crate) const fn add_missing(&mut self, count: usize) {
        self.missing += count;
    }

    pub(crate) const fn missing(&self) -> usize {
        self.missing
    }

    pub(crate) const fn abandon_after(&mut self, time: Duration) {
        self.abandoned_after = time;
    }

    pub(crate) const fn abandoned_after(&self) -> Duration {
        self.abandoned_after
    }

    /// Like [`Self::quantile`], in seconds and with missing events as infinite; `None` if nothing was awaited.
    pub(crate) fn seconds_at(&self, share: f64) -> Option<f64> {
        if self.missing == 0 {
            return (self.count > 0).then(|| self.quantile(share).as_secs_f64());
        }
        let rank = ((share * (self.count + self.missing) as f64).ceil() as usize).max(1);
        if rank > self.count {
            return Some(f64::INFINITY);
        }
        let sorted = self.sorted();
        Some(sorted[(rank * sorted.len()).div_ceil(self.count) - 1].as_secs_f64())
    }

    /// Removes every second stored sample.
    fn thin(&mut self) {
        let mut keep = false;
        self.samples.retain(|_| {
            keep = !keep;
            keep
        });
        self.stride_log2 += 1;
    }

    /// Number of samples.
    pub const fn len(&self) -> usize {
        self.count
    }

    /// Are there no samples?
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The stored samples in ascending order.
    pub fn sorted(&self) -> Vec<Duration> {
        let mut sorted = self.samples.clone();
        sorted.sort_unstable();
        sorted
    }

    /// The smallest sample for which at least this share (0 to 1) of all samples are not larger; zero without
    /// samples.
    pub fn quantile(&self, share: f64) -> Duration {
        if share >= 1.0 {
            return self.max;
        }
        quantile_of(&self.sorted(), share)
    }

    /// The mean; zero without samples.
    pub fn mean(&self) -> Duration {
        let mean = self.sum_ns / (self.count as u128).max(1);
        Duration::from_nanos(u64::try_from(mean).unwrap_or(u64::MAX))
    }

    /// The maximum; zero without samples.
    pub const fn max(&self) -> Duration {
        self.max
    }

    /// At most `count` points of the cumulative distribution, evenly spread over the shares. Each point is a
    /// value and the share of samples that do not exceed it. The first and the last sample are always
    /// included. The shares stay below 1 if some events never happened.
    pub fn points(&self, count: usize) -> Vec<(Duration, f64)> {
        let sorted = self.sorted();
        let (last, count) = (sorted.len().saturating_sub(1), count.clamp(2, sorted.len().max(2)));
        if sorted.is_empty() {
            return Vec::new();
        }
        let mut points: Vec<(Duration, f64)> = Vec::with_capacity(count);
        let happened = self.count as f64 / (self.count + self.missing) as f64;
        for number in 0..count {
            let index = last * number / (count - 1);
            points.push((sorted[index], happened * (index + 1) as f64 / sorted.len() as f64));
        }
        points.dedup();
        points
    }

    /// Adds all samples of `other`.
    pub fn merge(&mut self, other: &Self) {
        let mut other_samples = other.clone();
        while self.stride_log2 < other_samples.stride_log2
            || self.samples.len() + other_samples.samples.len() > KEPT_MAX
        {
            self.thin();
            while other_samples.stride_log2 < self.stride_log2 {
                other_samples.thin();
            }
        }
        while other_samples.stride_log2 < self.stride_log2 {
            other_samples.thin();
        }
        self.samples.append(&mut other_samples.samples);
        self.count += other.count;
        self.missing += other.missing;
        self.sum_ns += other.sum_ns;
        self.max = self.max.max(other.max);
    }
}

/// Number of samples that are written to a file. That is enough for any curve.
const WRITTEN_MAX: usize = 2_000;

/// A distribution in a file: an even selection of its samples, in ascending order.
#[derive(Serialize, Deserialize)]
struct StoredDistribution {
    samples_ns: Vec<u64>,
    count: usize,
    mean_ns: u64,
    max_ns: u64,
    #[serde(default)]
    missing: usize,
    #[serde(default)]
    abandoned_after_ns: u64,
}

impl From<Distribution> for StoredDistribution {
    fn from(d: Distribution) -> Self {
        let sorted = d.sorted();
        let ns = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let kept = sorted.len().min(WRITTEN_MAX);
        let last = sorted.len().saturating_sub(1);
        // The smallest and the largest sample are always included.
        let even = (0..kept).map(|number| sorted[last * number / (kept - 1).max(1)]);
        Self {
            samples_ns: even.map(ns).collect(),
            count: d.count,
            mean_ns: ns(d.mean()),
            max_ns: ns(d.max),
            missing: d.missing,
            abandoned_after_ns: ns(d.abandoned_after),
        }
    }
}

impl From<StoredDistribution> for Distribution {
    fn from(written: StoredDistribution) -> Self {
        Self {
            samples: written.samples_ns.into_iter().map(Duration::from_nanos).collect(),
            stride_log2: 0,
            count: written.count,
            sum_ns: u128::from(written.mean_ns) * written.count as u128,
            max: Duration::from_nanos(written.max_ns),
            missing: written.missing,
            abandoned_after: Duration::from_nanos(written.abandoned_after_ns),
        }
    }
}

/// The quantile of samples in ascending order.
pub(crate) fn quantile_of<T: Copy + Default>(sorted: &[T], share: f64) -> T {
    let rank = (share * sorted.len() as f64).ceil() as usize;
    sorted.get(rank.saturating_sub(1)).or(sorted.last()).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn quantiles_are_values_of_samples() {
        let mut d = Distribution::default();
        assert_eq!(d.quantile(0.5), Duration::ZERO);
        assert!(d.points(9).is_empty());
        for millis in [30, 10, 20, 40] {
            d.add(ms(millis));
        }
        assert_eq!(d.quantile(0.5), ms(20));
        assert_eq!(d.quantile(0.99), ms(40));
        assert_eq!(d.quantile(0.0), ms(10));
        assert_eq!((d.max(), d.mean()), (ms(40), ms(25)));
    }

    #[test]
    fn points_include_the_first_and_the_last_sample() {
        let mut d = Distribution::default();
        d.add(ms(5));
        assert_eq!(d.points(100), [(ms(5), 1.0)]);
        for millis in 6..1_005 {
            d.add(ms(millis));
        }
        let points = d.points(11);
        assert_eq!(points.len(), 11);
        assert_eq!((points[0], points[10]), ((ms(5), 0.001), (ms(1_004), 1.0)));
        assert!(points.is_sorted());
    }

    #[test]
    fn excess_samples_are_thinned_evenly() {
        let mut d = Distribution::default();
        let count = KEPT_MAX * 3;
        for n in 0..count {
            d.add(Duration::from_nanos(n as u64));
        }
        assert_eq!(d.len(), count);
        assert!(d.samples.len() <= KEPT_MAX);
        let middle = d.quantile(0.5).as_nanos() as f64 / count as f64;
        assert!((middle - 0.5).abs() < 0.001, "{middle}");
        assert_eq!(d.quantile(1.0), d.max());
        let mut twice = d.clone();
        twice.merge(&d);
        assert_eq!((twice.len(), twice.mean()), (count * 2, d.mean()));
        let mut one = Distribution::default();
        one.add(ms(1));
        one.merge(&d);
        assert_eq!(one.len(), count + 1);
        assert!((one.quantile(0.5).as_nanos() as f64 / count as f64 - 0.5).abs() < 0.001);
    }
}
