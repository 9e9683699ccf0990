//! Delays the return of a failed member that has pods or containers.
//!
//! Such a member withdraws them when it learns that it was down, because they may be gone. But the news that it is alive
//! can overtake those records. So readers go on seeing it as failed until the records have had time to arrive.

use crate::model::{Instant, NodeKey};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct DelayedReturns {
    /// Members that are down, and that readers see as failed.
    down: BTreeSet<NodeKey>,
    delayed_until: BTreeMap<NodeKey, Instant>,
}

impl DelayedReturns {
    pub(super) fn is_delayed(&self, key: NodeKey) -> bool {
        self.delayed_until.contains_key(&key)
    }

    pub(super) fn next(&self) -> Option<Instant> {
        self.delayed_until.values().min().copied()
    }

    pub(super) fn set_down(&mut self, key: NodeKey, is_down: bool) {
        if is_down {
            self.down.insert(key);
        } else {
            self.down.remove(&key);
        }
    }

    /// A member is live. `needs_delay` is asked if it was down.
    pub(super) fn handle_live(&mut self, key: NodeKey, needs_delay: impl FnOnce() -> bool, now: Instant) {
        if self.down.remove(&key) && needs_delay() {
            self.delayed_until.insert(key, now + DELAY);
        }
    }

    /// Returns a member whose delay is over.
    pub(super) fn release(&mut self, now: Instant) -> Option<NodeKey> {
        let key = *self.delayed_until.iter().find(|(_, until)| **until <= now)?.0;
        self.delayed_until.remove(&key).map(|_| key)
    }
}
