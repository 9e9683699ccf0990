//! What Shoal adds to SWIM and Lifeguard, one predicate for each addition.
//!
//! Only simulations that compare them turn the additions off, and all at once. An adapter could not do that from
//! outside: the additions change timers and verdicts, not only messages.

use super::{Config, Membership};

macro_rules! additions {
    ($($(#[$doc:meta])+ $name:ident,)+) => {
        impl Config {
            $(
                $(#[$doc])+
                pub(crate) const fn $name(&self) -> bool {
                    matches!(self.membership, Membership::Shoal)
                }
            )+
        }
    };
}

additions! {
    /// Local health is restored when others accuse the same member.
    refunds_health,
    /// All members are probed at once when several seem to be gone.
    calls_roll,
    /// Members probe their successors on a ring, and send rumours along it.
    probes_ring,
    /// A closed port, an accusation or a new member at the same address causes a probe at once.
    sends_extra_probes,
    /// Waits follow the measured round trips, and repetitions the measured loss.
    adapts_to_network,
    /// An agent that receives nothing suspends its verdicts.
    notices_isolation,
    /// Callers avoid a member that does not answer, before it has failed.
    reports_silence,
    /// A `Down` from another member is evidence and not a verdict.
    verifies_reported_failures,
    /// New epochs are limited in rate, and a member that uses an outdated one is told.
    guards_epochs,
    /// Time in which the agent did not run counts against nobody.
    compensates_stalls,
    /// A suspicion's timeout follows `suspicion_min`, the suspect's record and the number of witnesses.
    adapts_suspicions,
    /// Suspicions time out in the agent's one loop, and not in a thread of their own.
    has_one_thread,
    /// Pings ask for network coordinates.
    exchanges_coordinates,
    /// A member that keeps failing is held back.
    damps_members,
    /// A member that comes back is shown once its table is up to date.
    ties_returns_to_tables,
    /// A node marks each of its own returns in its table.
    marks_returns,
    /// A restart is announced again when the state of its member changes.
    spreads_restarts,
    /// The ports of a member whose agent does not answer can be checked.
    checks_ports,
    /// Records travel compressed, and questions say what their sender has.
    packs_records,
    /// Accusations, and records in a storm, are sent less often than other rumours.
    rations_rumours,
    /// Records spread along trees.
    spreads_along_trees,
    /// News about many members at once travels in a few full datagrams.
    spreads_in_bulk,
    /// Rumours do not wait for a tick.
    gossips_at_once,
}
