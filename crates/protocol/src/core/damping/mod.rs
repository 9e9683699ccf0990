//! Flap damping: a member or check that keeps failing and recovering is shown as failed until it stays up.
//! The idea is that of route-flap damping (RFC 2439).
//!
//! [`members`] damps what this agent shows about other members. [`checks`] damps what this agent reports to
//! others about its own checks. Both only choose among several instances: the only one that works is returned at
//! once (`view::last_resort`). Neither affects membership or health, only what is shown or reported.

mod checks;
mod members;

pub(crate) use checks::{CheckDamping, InstanceRole};
pub(crate) use members::Damping;

use std::time::Duration;

/// After this many times the longest penalty without a fall, the past is forgotten.
const FORGIVEN_AFTER_PENALTIES: u32 = 10;

/// How long something must stay up after `falls` falls before its return is shown. The first `free` returns
/// are shown at once. The next one is shown after `min`, and each further one after twice as long, up to
/// `max`.
fn penalty(falls: u32, free: u32, min: Duration, max: Duration) -> Option<Duration> {
    let further = falls.checked_sub(free + 1)?;
    let times = 1_u32.checked_shl(further).unwrap_or(u32::MAX);
    Some(min.saturating_mul(times).min(max)).filter(|penalty| !penalty.is_zero())
}
