//! The clocks of the agent.
//!
//! The protocol uses the monotonic clock, in nanoseconds since the start. The wall clock is only used for
//! generations and for times in files.

use crate::host::edge;
use crate::model::Instant;
use std::time::Duration;

/// The monotonic clock of an agent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    origin: std::time::Instant,
}

/// One moment on both clocks, which relates them to each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClockReading {
    pub(crate) now: Instant,
    pub(crate) unix_ms: u64,
}

impl Clock {
    /// Starts the clock.
    pub(crate) fn start() -> Self {
        Self { origin: edge::monotonic_time() }
    }

    pub(crate) fn now(&self) -> Instant {
        Instant::START + edge::monotonic_time().duration_since(self.origin)
    }

    pub(crate) fn moment(&self) -> ClockReading {
        ClockReading { now: self.now(), unix_ms: unix_millis() }
    }

    /// Converts an instant for the runtime's timer.
    pub(crate) fn deadline(&self, instant: Instant) -> tokio::time::Instant {
        // Limit the wait to a day, after which the loop checks again. A larger sum could overflow.
        let wait = instant.since(self.now()).min(Duration::from_secs(24 * 3_600));
        tokio::time::Instant::now() + wait
    }
}

impl ClockReading {
    /// Converts an instant to the wall clock. Times in the future are rounded up to whole milliseconds, so
    /// that nothing expires early because it was saved.
    pub(crate) fn unix_ms_at(self, instant: Instant) -> u64 {
        let millis = |nanos: u128| u64::try_from(nanos).unwrap_or(u64::MAX);
        let ahead = millis(instant.since(self.now).as_nanos().div_ceil(1_000_000));
        self.unix_ms.saturating_add(ahead).saturating_sub(millis(self.now.since(instant).as_millis()))
    }

    /// How far the wall clock has moved relative to the monotonic clock until `later`.
    pub(crate) fn drift(self, later: Self) -> Duration {
        let offset = |at: Self| i128::from(at.unix_ms) - i128::from(at.now.as_nanos() / 1_000_000);
        let apart = offset(later).abs_diff(offset(self));
        Duration::from_millis(u64::try_from(apart).unwrap_or(u64::MAX))
    }

    /// Converts a time of the wall clock to an instant. Times before the start return the start.
    pub(crate) fn instant_at(self, unix_ms: u64) -> Instant {
        let ahead = Duration::from_millis(unix_ms.saturating_sub(self.unix_ms));
        self.now + ahead - Duration::from_millis(self.unix_ms.saturating_sub(unix_ms))
    }
}

/// Milliseconds since 1970, or 0 if the clock is set to an earlier time.
pub(crate) fn unix_millis() -> u64 {
    u64::try_from(edge::unix_time().as_millis()).unwrap_or(u64::MAX)
}

/// Microseconds since 1970, or 0 if the clock is set to an earlier time.
pub(crate) fn unix_micros() -> u64 {
    u64::try_from(edge::unix_time().as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_clock_times_convert_back_to_instants() {
        let now = Instant::START + Duration::from_secs(100);
        let moment = ClockReading { now, unix_ms: 1_000_000 };
        for seconds in [0, 40, 160] {
            let at = Instant::START + Duration::from_secs(seconds);
            assert_eq!(moment.instant_at(moment.unix_ms_at(at)), at);
        }
        assert_eq!(moment.instant_at(0), Instant::START);
    }
}
