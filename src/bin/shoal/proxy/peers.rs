//! The instances that have open connections, and the search for their replacements.

use super::routes::{PeerAddress, ServiceRoutes};
use super::rules::{PeerVerdict, ResetCause};
use super::silence::PeerSilence;
use shoal::client::Endpoint;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;

/// For how long a replacement counts after it has accepted a connection.
const ACCEPTED_FOR: Duration = Duration::from_secs(1);
const RETEST_AFTER: Duration = Duration::from_millis(500);
/// Further resets within this time, for the same cause, belong to the same failover.
const FAILOVER_LASTS: Duration = Duration::from_secs(30);

/// Its connections share it.
#[derive(Debug)]
pub(super) struct ProxyPeer {
    pub(super) address: PeerAddress,
    pub(super) endpoint: Endpoint,
    pub(super) verdict: Cell<PeerVerdict>,
    search: RefCell<ReplacementSearch>,
    last_reset: Cell<Option<(ResetCause, Instant)>>,
}

#[derive(Debug, Default)]
struct ReplacementSearch {
    is_running: bool,
    /// The replacement that the last test has found, and when it ended.
    last: Option<(Option<PeerAddress>, Instant)>,
    /// Since when the peer itself has answered the tests.
    answers_since: Option<Instant>,
}

/// Whether a peer has a replacement.
pub(super) enum ReplacementState {
    Found(PeerAddress),
    NeedsTest { has_failed: bool },
    NotYet,
}

impl ProxyPeer {
    pub(super) fn replacement(&self, now: Instant) -> ReplacementState {
        let search = self.search.borrow();
        match &search.last {
            Some((Some(found), at)) if now < *at + ACCEPTED_FOR => ReplacementState::Found(found.clone()),
            Some((None, at)) if now < *at + RETEST_AFTER => ReplacementState::NotYet,
            _ if search.is_running => ReplacementState::NotYet,
            Some((None, at)) if now < *at + FAILOVER_LASTS => {
                ReplacementState::NeedsTest { has_failed: true }
            }
            _ => ReplacementState::NeedsTest { has_failed: false },
        }
    }

    /// Whether the peer has begun to answer new connections since `at`. An older silence then proves nothing, because the
    /// kernel may only be waiting for its next retransmission.
    pub(super) fn has_returned_since(&self, at: Instant) -> bool {
        self.search.borrow().answers_since.is_some_and(|since| since > at)
    }

    /// Why the connection with this number should be reset. The idle connections of a pool notice a dead host last, and would make
    /// the next request wait again. So they go with the first one that has proven the silence.
    pub(super) fn reset_cause(
        &self,
        silence: &PeerSilence,
        number: usize,
        patience: Duration,
        now: Instant,
    ) -> Option<ResetCause> {
        let shared = self.last_reset.get().filter(|(cause, at)| {
            *cause == ResetCause::SilentAndExcluded && now < *at + ACCEPTED_FOR && silence.confirms_another()
        });
        self.verdict.get().reset_cause(silence, number, patience, now).or(shared.map(|(cause, _)| cause))
    }

    pub(super) fn begin_test(&self) {
        self.search.borrow_mut().is_running = true;
    }

    pub(super) fn end_test(&self, accepted: Option<PeerAddress>, peer_answers: bool, now: Instant) {
        let mut search = self.search.borrow_mut();
        let is_recent = search.last.as_ref().is_some_and(|(_, at)| now < *at + FAILOVER_LASTS);
        let since = search.answers_since.filter(|_| is_recent).unwrap_or(now);
        *search = ReplacementSearch {
            is_running: false,
            last: Some((accepted, now)),
            answers_since: peer_answers.then_some(since),
        };
    }

    /// Returns whether this is the first reset of a failover.
    pub(super) fn note_reset(&self, cause: ResetCause, now: Instant) -> bool {
        let last = self.last_reset.replace(Some((cause, now)));
        last.is_none_or(|(earlier, at)| {
            now >= at + FAILOVER_LASTS || earlier.needs_replacement() != cause.needs_replacement()
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct ProxyPeers(BTreeMap<PeerAddress, Rc<ProxyPeer>>);

impl ProxyPeers {
    pub(super) fn get(&self, address: &PeerAddress) -> Option<&Rc<ProxyPeer>> {
        self.0.get(address)
    }

    /// For a new connection.
    pub(super) fn share(
        &mut self,
        endpoint: Endpoint,
        routes: &ServiceRoutes,
        now: Instant,
    ) -> Rc<ProxyPeer> {
        let peer = self.0.entry(PeerAddress::of(&endpoint)).or_insert_with_key(|address| {
            let mut verdict = PeerVerdict::new();
            verdict.update(address, routes, now);
            let (search, last_reset) = Default::default();
            Rc::new(ProxyPeer {
                address: address.clone(),
                endpoint,
                verdict: Cell::new(verdict),
                search,
                last_reset,
            })
        });
        Rc::clone(peer)
    }

    pub(super) fn edit_verdicts(&self, edit: impl Fn(&PeerAddress, &mut PeerVerdict)) {
        for peer in self.0.values() {
            let mut verdict = peer.verdict.get();
            edit(&peer.address, &mut verdict);
            peer.verdict.set(verdict);
        }
    }

    pub(super) fn forget_unused(&mut self) {
        self.0.retain(|_, peer| Rc::strong_count(peer) > 1);
    }
}
