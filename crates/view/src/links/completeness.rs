//! Decides whether this agent has all services of a linked cluster.
//!
//! The exporting cluster publishes how many services it has written, and the local speakers (the hosts on the link)
//! forward that count. A count works in any delivery order, whereas a "done" flag could overtake the entries.

use super::Links;
use crate::model::{CatalogEvent, CatalogState, Instant};
use crate::view::LinkedCluster;
use crate::wire::linked::{LinkState, LinkedKey, decode, encode};
use std::sync::Arc;

/// The number of exported services, encoded after a [`LinkState`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ExportCount {
    /// A speaker on the way has had no contact.
    #[default]
    Unknown,
    Pending,
    Services(u32),
}

impl ExportCount {
    pub(super) fn of(body: &[u8]) -> Self {
        match decode::<(LinkState, Option<u32>)>(body) {
            Ok((_, Some(count))) => Self::Services(count),
            Ok((_, None)) => Self::Pending,
            Err(_) => Self::Unknown,
        }
    }

    /// Combines the counts of several speakers. `Unknown` beats `Pending`, because no count
    /// may ever follow.
    pub(super) fn of_all<'a>(bodies: impl Iterator<Item = &'a [u8]>) -> Self {
        let counts: Vec<Self> = bodies.map(Self::of).collect();
        // A failed writer's count stays, and may be higher than what is left.
        let written = counts.iter().filter(|count| matches!(count, Self::Services(_))).min();
        written.or(counts.iter().min()).copied().unwrap_or_default()
    }

    pub(super) fn encode_after(self, state: &LinkState) -> Vec<u8> {
        match self {
            Self::Unknown => encode(state),
            Self::Pending => encode(&(state, None::<u32>)),
            Self::Services(count) => encode(&(state, Some(count))),
        }
    }
}

impl Links {
    /// Whether this agent has the services of the linked `cluster`, as far as it was read.
    pub fn catalog_state(&self, cluster: &str, now: Instant) -> CatalogState {
        let remote = self.remotes.get(cluster);
        let known = remote.map_or(CatalogState::Searching, |remote| remote.state);
        let has_entries = remote.is_some_and(|remote| !remote.is_empty());
        let is_silent =
            |linked: &LinkedCluster| linked.name == cluster && linked.silent_since_unix_ms.is_some();
        if !has_entries && self.clusters.iter().any(is_silent) {
            // After startup, a speaker needs time to be selected, and the other side needs time to notice the restart.
            let is_early = now.since(self.started) < CatalogState::LOOKUP_WAIT_MAX;
            return if is_early { CatalogState::Searching } else { CatalogState::Unreached };
        }
        if known.is_confirmed() {
            return known;
        }
        let heard_for = now.since(self.silent_at.get(cluster).copied().unwrap_or(self.started));
        let is_complete = match ExportCount::of_all(self.entries.all(&LinkedKey::State(Arc::from(cluster)))) {
            ExportCount::Services(count) => {
                remote.is_some_and(|remote| remote.service_count() >= count as usize)
            }
            ExportCount::Pending => false,
            ExportCount::Unknown => has_entries || heard_for >= CatalogState::BOOT_TIME,
        };
        known.after(match (is_complete, has_entries) {
            (true, _) => CatalogEvent::HasPulledEnough,
            (false, true) => CatalogEvent::WaitIsOver,
            (false, false) => CatalogEvent::Pulls,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::ExportCount::{Pending, Services, Unknown};
    use super::*;

    #[test]
    fn count_follows_the_state_and_a_speaker_without_one_makes_it_unknown() {
        let state = LinkState {
            is_heard: true,
            silent_ms: 0,
            rtt_us: 0,
            live: 3,
            services: 9,
            speakers: Vec::new(),
            stale_after_ms: 0,
        };
        for (counts, expected) in [
            ([Pending, Pending], Pending),
            ([Pending, Unknown], Unknown),
            ([Unknown, Services(0)], Services(0)),
            ([Services(7), Services(5)], Services(5)),
        ] {
            let bodies = counts.map(|count| count.encode_after(&state));
            assert!(bodies.iter().all(|body| decode(body) == Ok(state.clone())));
            assert_eq!(ExportCount::of_all(bodies.iter().map(Vec::as_slice)), expected);
        }
    }
}
