//! When a write that nobody waits for is repeated after a failure.
//!
//! Nothing announces that a disk has room again, and the next change may be hours away. So a writer keeps trying until it succeeds.

use std::time::Duration;

const PAUSE_MIN: Duration = Duration::from_secs(1);
/// A file is saved at most this long after its disk has recovered.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The exponential back-off of one file's writer.
#[derive(Debug, Default)]
pub(crate) struct WriteBackoff {
    /// Zero unless the last write failed.
    pause: Duration,
}

impl WriteBackoff {
    /// Notes a failed write, and returns the time until the next attempt.
    pub(crate) fn next_pause(&mut self) -> Duration {
        self.pause = (self.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        self.pause
    }

    /// Notes a successful write.
    pub(crate) const fn reset(&mut self) {
        self.pause = Duration::ZERO;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_doubles_up_to_its_limit_until_a_write_succeeds() {
        let mut backoff = WriteBackoff::default();
        assert_eq!([(); 5].map(|()| backoff.next_pause().as_secs()), [1, 2, 4, 5, 5]);
        backoff.reset();
        assert_eq!(backoff.next_pause(), PAUSE_MIN);
    }
}
