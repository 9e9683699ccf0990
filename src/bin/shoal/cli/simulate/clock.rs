//! The real time that runs take. It is only shown to people and never influences a run.

use std::time::{Duration, Instant};

/// A moment of real time.
#[derive(Debug, Clone, Copy)]
pub(super) struct RealInstant(Instant);

impl RealInstant {
    #[expect(clippy::disallowed_methods, reason = "progress needs real time; runs use virtual time")]
    pub(super) fn now() -> Self {
        Self(Instant::now())
    }

    pub(super) fn elapsed(self) -> Duration {
        Self::now().0.saturating_duration_since(self.0)
    }
}
