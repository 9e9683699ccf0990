//! Ends the measurements of a run.
//!
//! At the end of a run, a write that is in flight looks like one that is lost. Its age cannot tell them apart,
//! because latencies differ by orders of magnitude between scenarios. So the world runs on, with its faults as
//! they are and without further actions, until everything has arrived or [`GRACE`] is over.

use super::{PlannedEvent, World};
use crate::{Difference, Distribution, Metrics};
use std::time::Duration;

/// How long after the end of a run a write can still arrive.
const GRACE: Duration = Duration::from_secs(30);
/// How often the writes are checked meanwhile.
const POLL: Duration = Duration::from_millis(100);

/// What became of the changes that were under way at the end of a run.
pub(crate) struct Aftermath {
    /// The samples for [`Metrics::propagation`] that were outstanding.
    pub(crate) propagation: Distribution,
    /// All samples of [`World::linked_after`], with the missing ones.
    pub(crate) linked: Distribution,
    /// A difference, if the views were to agree and did not at any time of the grace period.
    pub(crate) difference: Option<Difference>,
}

impl World {
    /// Removes and returns the measurements so far.
    pub(crate) fn take_metrics(&mut self) -> Metrics {
        self.oracle.end_silences(self.now());
        self.oracle.take_metrics()
    }

    /// Waits for what is under way. Take all other measurements first, because this advances the time.
    /// Without `awaits_convergence` only writes are awaited, because membership may never settle under loss.
    pub(crate) fn finish(mut self, awaits_convergence: bool) -> Aftermath {
        let deadline = self.now() + GRACE;
        self.oracle.ignore_writes_after(self.now());
        self.calls = None;
        self.plans.retain(|_, plan| {
            !matches!(plan, PlannedEvent::Act(_) | PlannedEvent::Load(_) | PlannedEvent::Hostile(_))
        });
        let difference = if awaits_convergence { self.run_until_converged(GRACE).err() } else { None };
        while !self.oracle.entries_agree() && self.now() < deadline {
            self.run_for(POLL);
        }
        let mut linked = self.linked_with_missing();
        while linked.missing() > 0 && self.now() < deadline {
            self.run_for(POLL);
            linked = self.linked_with_missing();
        }
        self.oracle.count_missing_writes();
        Aftermath { propagation: self.oracle.take_metrics().propagation, linked, difference }
    }
}
