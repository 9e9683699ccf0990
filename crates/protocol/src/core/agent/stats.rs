//! The agent's counters, including those of its parts.

use super::Agent;
use crate::core::stats::Stats;

impl Agent {
    /// Counters since the start, and a few current values.
    pub fn stats(&self) -> Stats {
        let mut stats = self.cx.out.stats.clone();
        self.members.add_stats(&mut stats);
        self.replica.add_stats(&mut stats);
        self.registry.add_stats(&mut stats);
        Stats {
            rumours_queued: self.cx.out.rumours.queued(),
            rumours_sent: self.cx.out.rumours.sent(),
            rumours_shed: self.cx.out.rumours.shed(),
            rumours_waiting: self.cx.out.rumours.waiting(),
            challenges: self.transport.proofs().challenges(),
            keys: self.keys.ids().len(),
            ..stats
        }
    }

    /// Whether this agent has completed its first exchange with a cluster.
    pub fn has_joined(&self) -> bool {
        self.join.is_joined()
    }

    /// Whether this agent has joined, and waits for no further tables. The first member that admits it may
    /// have just started itself and know little, so all that have answered count.
    pub fn is_up_to_date(&self) -> bool {
        self.has_joined() && !self.is_pulling()
    }
}
