//! The addresses that the join names and the join program have yielded, and at how many of them an agent has been met.

use crate::core::members::Peers;
use crate::model::Instant;
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// Where addresses come from.
#[derive(Debug, Clone, Copy)]
pub(in crate::core::lifecycle) enum PeerSource {
    Names = 0,
    Program = 1,
}

/// The latest result of a source.
#[derive(Debug, Default)]
struct SourceResult {
    unmet: BTreeSet<SocketAddr>,
    met: usize,
    /// Names without an address, or programs that failed. Each counts as one host that was not met.
    failures: usize,
}

#[derive(Debug)]
pub(super) struct PeerSources {
    /// By [`PeerSource`]. `None` until the first result.
    results: [Option<SourceResult>; 2],
    /// Addresses that have led to another agent, which may be known by a different one.
    answered: BTreeSet<SocketAddr>,
    /// Addresses that lead to this agent.
    own: BTreeSet<SocketAddr>,
    /// When the latest result with a new address came.
    extended_at: Instant,
}

impl PeerSources {
    pub(super) fn new(has_names: bool, has_program: bool, own: SocketAddr, now: Instant) -> Self {
        let result = |is_configured: bool| if is_configured { None } else { Some(SourceResult::default()) };
        Self {
            results: [result(has_names), result(has_program)],
            answered: BTreeSet::new(),
            own: BTreeSet::from([own]),
            extended_at: now,
        }
    }

    /// Replaces the result of a source.
    pub(super) fn report(
        &mut self,
        source: PeerSource,
        addrs: &[SocketAddr],
        failures: usize,
        peers: &Peers,
        now: Instant,
    ) {
        let others = addrs.iter().filter(|addr| !self.own.contains(addr));
        let (met, unmet): (BTreeSet<SocketAddr>, BTreeSet<SocketAddr>) =
            others.partition(|addr| self.answered.contains(addr) || peers.is_live_at(**addr));
        let result = &mut self.results[source as usize];
        if result.as_ref().is_none_or(|before| !unmet.is_subset(&before.unmet)) {
            self.extended_at = now;
        }
        *result = Some(SourceResult { unmet, met: met.len(), failures });
    }

    pub(super) fn note_met(&mut self, addr: SocketAddr) {
        for result in self.results.iter_mut().flatten() {
            if result.unmet.remove(&addr) {
                result.met += 1;
                self.answered.insert(addr);
            }
        }
    }

    pub(super) fn note_own(&mut self, addr: SocketAddr) {
        for result in self.results.iter_mut().flatten() {
            if result.unmet.remove(&addr) {
                self.own.insert(addr);
            }
        }
    }

    /// How many other hosts were met and how many not. `None` until each source has a result.
    pub(super) fn counts(&self) -> Option<(usize, usize)> {
        let (mut met, mut unmet) = (0, 0);
        for result in &self.results {
            let result = result.as_ref()?;
            met += result.met;
            unmet += result.unmet.len() + result.failures;
        }
        Some((met, unmet))
    }

    /// Whether it is certain that the sources name no other host.
    pub(super) fn name_nobody(&self) -> bool {
        self.counts() == Some((0, 0))
    }

    pub(super) const fn extended_at(&self) -> Instant {
        self.extended_at
    }
}
