//! The interface between a node's loop and the agent's history.

use crate::view::Observation;
use std::time::Duration;

/// Follows everything that a node observes. The loop waits for these calls, so they must return at once.
pub(crate) trait ViewObserver: Send {
    /// A view with these changes has been published. Their callers have not got their responses yet.
    fn published(&mut self, observations: Vec<Observation>);

    /// The first of the changes since the last call has had time to spread, so work on them no longer delays that.
    fn settled(&mut self);

    /// The process did not run for this long.
    fn stalled(&mut self, length: Duration);

    /// The registrations could not be saved.
    fn write_failed(&mut self);

    /// The node has ended in an orderly way. No further call follows.
    fn ended(&mut self);
}
