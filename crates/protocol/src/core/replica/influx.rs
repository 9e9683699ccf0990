//! Tells a flood of new members from the normal arrivals.

use crate::core::bucket::{Bucket, Rate};
use crate::core::members::swim::Peer;
use crate::model::Instant;
use std::time::Duration;

/// Arrivals beyond this are a flood.
const NORMAL_ARRIVALS: Rate = Rate { at_once: 16.0, per_s: 8.0 };
/// A flood lasts this long after its last member, and a member is new for this long.
const NEW_FOR: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Influx {
    normal: Bucket,
    flooded_at: Option<Instant>,
}

impl Influx {
    pub(super) const fn new(now: Instant) -> Self {
        Self { normal: Bucket::new(NORMAL_ARRIVALS, now), flooded_at: None }
    }

    /// Counts a live member whose table is missing here. Returns whether other agents may count it as part of a flood, which
    /// can last longer for them.
    pub(super) fn note_arrival(&mut self, now: Instant) -> bool {
        if !self.normal.take(NORMAL_ARRIVALS, now) {
            self.flooded_at = Some(now);
        }
        self.flooded_at.is_some_and(|at| now.since(at) < NEW_FOR * 2)
    }

    /// Whether the owner of a record has come with a flood. `owner` is `None` if it is no member yet.
    pub(super) fn has_brought(&self, owner: Option<&Peer>, now: Instant) -> bool {
        // A refutation also begins a new state.
        let is_new = |it: &Peer| it.state.is_live() && it.incarnation == 0 && it.in_state_for(now) < NEW_FOR;
        self.flooded_at.is_some_and(|at| now.since(at) < NEW_FOR) && owner.is_none_or(is_new)
    }
}
