//! Decides how many seeds and cases the random tests of all packages run.
//!
//! A test states its full size, and `TEST_DEPTH` scales it in percent: 10 by default, 100 in the release tier, and more in the
//! deep run. Every test runs at every depth, with at least one seed.

use proptest::test_runner::Config;
use std::ops::Range;

const DEFAULT_DEPTH: u64 = 10;

/// The number in an environment variable, if it is set.
pub fn variable(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    Some(value.parse().unwrap_or_else(|_| panic!("{name}={value}: expected a whole number")))
}

/// How many rounds to run at the current depth, if depth 100 runs `count`.
pub fn scaled(count: u64) -> u64 {
    at_depth(count, variable("TEST_DEPTH").unwrap_or(DEFAULT_DEPTH))
}

/// A number of hosts or a duration, for a test that is slow even with one seed. It is `full` from depth 100 upward. `least`
/// is the smallest size that still reaches what the test is about.
#[expect(clippy::print_stdout, reason = "the test runner shows this only for a failed test")]
pub fn sized(least: u64, full: u64) -> u64 {
    println!("a replay needs TEST_DEPTH={}", scaled(100));
    scaled(full).clamp(least, full)
}

fn at_depth(count: u64, percent: u64) -> u64 {
    count.saturating_mul(percent).div_ceil(100).max(1)
}

/// The seeds to run, if depth 100 runs `range`. `SIM_SEED` selects a single seed instead, and `SIM_SEEDS` sets their number.
/// Each seed is printed before it runs, so that a failure shows it.
#[expect(clippy::print_stdout, reason = "the test runner shows this only for a failed test")]
pub fn seeds(range: Range<u64>) -> impl Iterator<Item = u64> + Clone {
    let (first, count) = match variable("SIM_SEED") {
        Some(seed) => (seed, 1),
        None => (range.start, variable("SIM_SEEDS").unwrap_or_else(|| scaled(range.end - range.start))),
    };
    (first..first + count.max(1)).inspect(|seed| println!("SIM_SEED={seed}"))
}

/// An evenly spread part of a fixed list of cases. Depth 100 runs all of them.
pub fn sample<T>(all: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    all.into_iter().step_by(100_usize.div_ceil(scaled(100) as usize))
}

/// The configuration of a property test for which depth 100 runs `count` cases.
pub fn cases(count: u64) -> Config {
    Config::with_cases(u32::try_from(scaled(count)).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn depth_is_a_percentage_that_never_leaves_a_test_empty() {
        assert_eq!([0, 10, 100, 1_000].map(|percent| at_depth(12, percent)), [1, 2, 12, 120]);
    }
}
