//! The agent's counters, including those of its parts.

use super::Agent;
use crate::core::stats::Stats;
use crate::model::NodeKey;

impl Agent {
    /// Counters since the start, and a few current values.
    pub fn stats(&self) -> Stats {
        let mut stats = self.cx.out.stats.clone();
        self.members.add_stats(&mut stats);
        stats.dropped.insert("record_refused", self.catalog.refused);
        Stats {
            checks_held: self.registrations.damping.held(),
            probes_scheduled: self.registrations.schedule.len(),
            probe_runs: self.registrations.schedule.begun,
            rumours_queued: self.cx.out.rumours.queued(),
            rumours_sent: self.cx.out.rumours.sent(),
            rumours_shed: self.cx.out.rumours.shed(),
            rumours_waiting: self.cx.out.rumours.waiting(),
            challenges: self.proofs.challenges(),
            keys: self.key_ids().len(),
            sync_rounds: self.gossip.repair.rounds,
            records_hidden: self.catalog.hidden_count(),
            last_difference: self.gossip.repair.last_difference,
            ..stats
        }
    }

    /// The number of rumours that wait to be sent.
    pub fn rumours_waiting(&self) -> usize {
        self.cx.out.rumours.waiting()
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

    /// Whether this agent is up to date, and has the whole table of each live member. Members that restarted at the same
    /// time lack tables themselves, so a pull can end without them. This visits all members.
    pub fn has_all_tables(&self) -> bool {
        let is_whole =
            |key: &NodeKey| self.catalog.owner(*key).is_some_and(|it| it.live_count() > 0 && !it.is_behind());
        self.is_up_to_date() && self.members.peers().live().iter().all(is_whole)
    }

    /// Whether this agent is fetching tables from another member.
    pub fn is_pulling(&self) -> bool {
        !self.gossip.repair.is_idle()
    }
}
