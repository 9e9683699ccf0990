//! Keeps a new host from mistaking other new hosts for its cluster.
//!
//! Hosts that boot together may meet each other before any of them has reached an old one, and then all have the same empty
//! catalog. So a host that knows only new members waits a moment for the rest of its search. A member's generation tells when
//! it started. A wrong clock can only add this wait or skip it.

use crate::core::Agent;
use crate::model::Instant;
use std::time::Duration;

/// A member that started this long before this node has finished its own search.
const ESTABLISHED_AFTER_MS: u64 = 60_000;
/// How long to wait for an address: for three join requests, and the catalog.
const ADDRESS_WAIT: Duration = Duration::from_secs(2);
/// How long to wait for the first run of the join programs. The first readers wait no longer.
const PROGRAM_WAIT: Duration = Duration::from_secs(8);

/// What a search has not found yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct OpenSearch {
    /// A join address has not responded, and no live member is there.
    pub(super) has_silent_address: bool,
    /// The programs have not ended their first run.
    pub(super) has_running_program: bool,
    /// They have just printed an address without a live member.
    pub(super) has_printed_more: bool,
}

/// The start of a host that has never had a peer.
#[derive(Debug, Clone, Copy)]
pub(super) struct FirstBoot {
    pub(super) started: Instant,
}

impl FirstBoot {
    /// Whether `search` may still lead to older hosts than those that the agent has met.
    pub(super) fn expects_older_hosts(self, search: OpenSearch, agent: &Agent, now: Instant) -> bool {
        let own = agent.identity().generation.0;
        let mut live = agent.members().filter(|member| member.status.is_live());
        self.is_open(search, now) && live.all(|it| own.saturating_sub(it.generation.0) < ESTABLISHED_AFTER_MS)
    }

    fn is_open(self, search: OpenSearch, now: Instant) -> bool {
        let runs_for = now.since(self.started);
        (search.has_silent_address && runs_for < ADDRESS_WAIT)
            || (search.has_running_program && runs_for < PROGRAM_WAIT)
            || search.has_printed_more
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{Config, Identity};
    use crate::model::{Generation, LocalState};
    use crate::node::driver::testing::{NOW, addr, lone_agent, name};

    const NONE: OpenSearch =
        OpenSearch { has_silent_address: false, has_running_program: false, has_printed_more: false };

    /// An agent that has joined one that started `earlier_ms` before it.
    fn joined(earlier_ms: u64) -> Agent {
        let mut other = lone_agent();
        let generation = Generation(other.identity().generation.0 + earlier_ms);
        let identity = Identity { name: name("new"), addr: addr(2), generation, ..other.identity().clone() };
        let mut new = Agent::new(identity, Config::default(), LocalState::default(), Vec::new(), 1, NOW);
        new.join(&[addr(1)], NOW);
        new.handle_timeout(NOW);
        for _ in 0..20 {
            while let Some(out) = new.poll_datagram() {
                other.handle_datagram(addr(2), &out.bytes, NOW);
            }
            while let Some(out) = other.poll_datagram() {
                new.handle_datagram(addr(1), &out.bytes, NOW);
            }
        }
        assert_eq!(new.live_count(), 2);
        new
    }

    #[test]
    fn waits_for_a_limited_time_and_only_among_new_hosts() {
        let (boot, among_new, with_old) = (FirstBoot { started: NOW }, joined(1_000), joined(3_600_000));
        assert!(!boot.expects_older_hosts(NONE, &among_new, NOW));
        let searches = [
            (OpenSearch { has_silent_address: true, ..NONE }, ADDRESS_WAIT),
            (OpenSearch { has_running_program: true, ..NONE }, PROGRAM_WAIT),
        ];
        for (search, limit) in searches {
            assert!(boot.expects_older_hosts(search, &among_new, NOW + limit / 2), "{search:?}");
            assert!(!boot.expects_older_hosts(search, &among_new, NOW + limit), "{search:?}");
            assert!(!boot.expects_older_hosts(search, &with_old, NOW), "{search:?}");
        }
        assert!(boot.expects_older_hosts(OpenSearch { has_printed_more: true, ..NONE }, &among_new, NOW));
    }
}
