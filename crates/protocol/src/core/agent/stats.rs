//! The agent's counters, including those of its parts.

use super::Agent;
use crate::core::config::Effective;
use crate::core::stats::Stats;
use crate::model::NodeKey;

impl Agent {
    /// Counters since the start, and a few current values.
    pub fn stats(&self) -> Stats {
        let swim = self.swim.counters();
        let mut dropped = self.cx.out.stats.dropped.clone();
        dropped.insert("member_refused", swim.members_refused);
        dropped.insert("record_refused", self.catalog.refused);
        for (why, count) in [
            ("accusation_refused", swim.accusations_refused),
            ("nack_refused", swim.nacks_refused),
            ("nack_shed", swim.nacks_shed),
            ("check_shed", swim.extra_probes_shed),
            ("coordinate_refused", self.details.coordinates.refused()),
        ] {
            if count > 0 {
                dropped.insert(why, count);
            }
        }
        Stats {
            dropped,
            probes_sent: swim.probes_sent,
            probes_failed: swim.probes_failed,
            suspicions_raised: swim.suspicions_raised,
            suspicions_confirmed: swim.suspicions_confirmed,
            suspicions_refuted: swim.suspicions_refuted,
            rejoins: swim.renewals,
            watchdog: swim.watchdog,
            local_health: swim.health_score,
            nacks_missed: swim.nacks_missed,
            checks: swim.extra_probes,
            members_held: self.details.damping.flapping(),
            checks_held: self.registrations.damping.held(),
            probes_scheduled: self.registrations.schedule.len(),
            probe_runs: self.registrations.schedule.begun,
            coordinate_updates: self.details.coordinates.updates(),
            coordinate_resets: self.details.coordinates.resets(),
            coordinates_known: self.details.coordinates.known(),
            rumours_queued: self.cx.out.rumours.queued(),
            rumours_sent: self.cx.out.rumours.sent(),
            rumours_shed: self.cx.out.rumours.shed(),
            rumours_waiting: self.cx.out.rumours.waiting(),
            challenges: self.proofs.challenges(),
            keys: self.key_ids().len(),
            sync_rounds: self.gossip.repair.rounds,
            records_hidden: self.catalog.hidden_count(),
            last_difference: self.gossip.repair.last_difference,
            ..self.cx.out.stats.clone()
        }
    }

    /// The number of rumours that wait to be sent.
    pub fn rumours_waiting(&self) -> usize {
        self.cx.out.rumours.waiting()
    }

    /// How often this node continued in a new epoch, because others had marked it failed.
    #[doc(hidden)]
    pub fn renewals(&self) -> u64 {
        self.swim.counters().renewals
    }

    /// Timings and counts that apply at the current cluster size and local health.
    pub fn effective(&self) -> Effective {
        self.cx.config.effective(self.swim.peers().live().len() + 1, self.swim.counters().health_score)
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
        self.is_up_to_date() && self.swim.peers().live().iter().all(is_whole)
    }

    /// Whether this agent is fetching tables from another member.
    pub fn is_pulling(&self) -> bool {
        !self.gossip.repair.is_idle()
    }
}
