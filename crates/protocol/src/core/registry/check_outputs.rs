//! Decides when other nodes receive a new output of a check whose status stays the same.
//!
//! A change of status is sent at once, with the output of that moment. While the check does not pass, its output
//! can change to another reason, which people on other hosts have to see. But it can also contain the time or a
//! counter, and change with every run. So a new output is sent after a delay, and the delay is also the shortest time
//! between two of them. If gossip has much to send at that time, the output waits for another delay: during a large
//! failure the changes of status come first. Outputs of passing checks are not sent.
//!
//! The first output of a check that was registered as critical is sent at once, but not after a restart. Then the table
//! stays as it was, and nobody has to pull it.

use crate::model::{CheckId, Instant, LocalCheck};
use rand::RngExt as _;
use rand::rngs::SmallRng;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Limits of the delay. It is random, so that checks which failed together do not stay together.
const DELAY_MIN: Duration = Duration::from_secs(20);
const DELAY_MAX: Duration = Duration::from_secs(40);
/// Number of waiting rumours from which on outputs wait.
pub(super) const RUMOURS_MAX: usize = 32;

/// The checks of this host of which other nodes have an old output, each with the time to send the new one.
#[derive(Debug)]
pub(super) struct OutdatedOutputs {
    rng: SmallRng,
    due: BTreeMap<CheckId, Instant>,
    by_due: BTreeSet<(Instant, CheckId)>,
    /// Checks of an earlier run that had no output yet.
    resumed: BTreeSet<CheckId>,
}

impl OutdatedOutputs {
    pub(super) fn new(rng: SmallRng) -> Self {
        Self { rng, due: BTreeMap::new(), by_due: BTreeSet::new(), resumed: BTreeSet::new() }
    }

    /// Notes a check of an earlier run.
    pub(super) fn resume(&mut self, check: &LocalCheck) {
        if check.output.is_empty() {
            self.resumed.insert(check.definition.id.clone());
        }
    }

    pub(super) fn forget(&mut self, id: &CheckId) {
        self.resumed.remove(id);
    }

    /// Whether also the first output of a check waits.
    pub(super) fn is_resumed(&self, id: &CheckId) -> bool {
        self.resumed.contains(id)
    }

    pub(super) fn next(&self) -> Option<Instant> {
        self.by_due.first().map(|(at, _)| *at)
    }

    /// Notes whether other nodes have an old output of a check. One that is noted already keeps its time.
    pub(super) fn note(&mut self, id: &CheckId, is_outdated: bool, now: Instant) {
        if !is_outdated {
            if let Some(at) = self.due.remove(id) {
                self.by_due.remove(&(at, id.clone()));
            }
        } else if !self.due.contains_key(id) {
            let at = now + self.rng.random_range(DELAY_MIN..DELAY_MAX);
            self.due.insert(id.clone(), at);
            self.by_due.insert((at, id.clone()));
        }
    }

    /// Removes and returns a check whose output is to be sent now.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<CheckId> {
        let (_, id) = self.by_due.first().filter(|(at, _)| *at <= now).cloned()?;
        self.note(&id, false, now);
        Some(id)
    }
}
