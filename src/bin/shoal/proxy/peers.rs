//! The instances that have open connections, and the search for their replacements.

use super::errands::PeerAnswer;
use super::routes::{PeerAddress, PeerStanding, ServiceRoutes};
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
/// Tests that end further apart say nothing about the time between them.
const SERIES_GAP_MAX: Duration = Duration::from_secs(8);
/// A transmission is noticed some time after it was sent, so it must follow the peer's return by this much.
const RETURN_MARGIN: Duration = Duration::from_secs(1);
/// For how long one connection's silence makes the others probe sooner.
const ALERT_FOR: Duration = Duration::from_secs(5);
/// So few connections need no such reason.
const ALERT_CONNECTIONS_MAX: usize = 1_000;

/// Its connections share it.
#[derive(Debug)]
pub(super) struct ProxyPeer {
    pub(super) address: PeerAddress,
    pub(super) endpoint: Endpoint,
    pub(super) verdict: Cell<PeerVerdict>,
    search: RefCell<ReplacementSearch>,
    last_reset: Cell<Option<(ResetCause, Instant)>>,
    /// When one of its connections was last found silent.
    silent_at: Cell<Option<Instant>>,
    /// Added to the numbers of its connections, so that different proxies do not reset their first one at the same moment.
    turn_offset: u16,
}

#[derive(Debug, Default)]
struct ReplacementSearch {
    is_running: bool,
    /// The replacement that the last test has found, and when it ended.
    last: Option<(Option<PeerAddress>, Instant)>,
    /// Since when the peer itself has answered the tests.
    answers_since: Option<Instant>,
    /// Since when it has accepted each of them.
    accepts_since: Option<Instant>,
    /// Since when each test has found a replacement.
    found_since: Option<Instant>,
    /// When the proxy last looked for instances to test.
    searched_at: Option<Instant>,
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
        let (turn, found_since) = (number + usize::from(self.turn_offset), self.search.borrow().found_since);
        match self.verdict.get().reset_cause(silence, turn, found_since, patience, now) {
            Some(cause) if !cause.needs_replacement() => Some(cause),
            _ if ResetCause::is_silent_for_long(silence, patience)
                && self.accepted_around(now - silence.age_of_proof()) =>
            {
                Some(ResetCause::Severed)
            }
            cause => cause.or(shared.map(|(cause, _)| cause)),
        }
    }

    /// Whether the peer has accepted new connections both before and after `at`, and has no other replacement. A packet that
    /// it did not acknowledge at that time was not lost in a cut.
    fn accepted_around(&self, at: Instant) -> bool {
        let search = self.search.borrow();
        let is_later = matches!(search.last, Some((None, tested_at)) if tested_at > at);
        is_later && search.accepts_since.is_some_and(|since| since + RETURN_MARGIN <= at)
    }

    /// Whether its connections should probe every second. A drain or a flaw can last for hours. Of many connections, one then
    /// notices a death soon enough, and alerts the others.
    pub(super) fn may_be_dead(self: &Rc<Self>, now: Instant) -> bool {
        let verdict = self.verdict.get();
        let is_alert = || {
            Rc::strong_count(self) <= ALERT_CONNECTIONS_MAX
                || self.silent_at.get().is_some_and(|at| now < at + ALERT_FOR)
        };
        match verdict.standing {
            PeerStanding::Returned => false,
            PeerStanding::Standby | PeerStanding::Drained => is_alert(),
            PeerStanding::Excluded if verdict.has_flaw() => is_alert(),
            PeerStanding::Doubted | PeerStanding::Hung | PeerStanding::Unlinked | PeerStanding::Excluded => {
                true
            }
        }
    }

    pub(super) fn note_silence(&self, now: Instant) {
        self.silent_at.set(Some(now));
    }

    /// Returns false if another connection has just looked for instances to test, and found none.
    pub(super) fn begin_search(&self, now: Instant) -> bool {
        self.search.borrow_mut().searched_at.replace(now) != Some(now)
    }

    pub(super) fn note_no_replacement(&self) {
        self.search.borrow_mut().found_since = None;
    }

    pub(super) fn begin_test(&self) {
        self.search.borrow_mut().is_running = true;
    }

    pub(super) fn end_test(&self, accepted: Option<PeerAddress>, peer_answer: PeerAnswer, now: Instant) {
        let mut search = self.search.borrow_mut();
        let is_recent = search.last.as_ref().is_some_and(|(_, at)| now < *at + SERIES_GAP_MAX);
        let continued = |since: Option<Instant>, holds: bool| match since {
            _ if !holds => None,
            Some(since) if is_recent => Some(since),
            Some(_) | None => Some(now),
        };
        *search = ReplacementSearch {
            is_running: false,
            answers_since: continued(search.answers_since, peer_answer != PeerAnswer::Missing),
            accepts_since: continued(search.accepts_since, peer_answer == PeerAnswer::Accepted),
            found_since: continued(search.found_since, accepted.is_some()),
            last: Some((accepted, now)),
            searched_at: None,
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

    pub(super) fn connections_to(&self, address: &PeerAddress) -> usize {
        self.get(address).map_or(0, |peer| Rc::strong_count(peer) - 1)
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
            let (search, last_reset, silent_at) = Default::default();
            Rc::new(ProxyPeer {
                address: address.clone(),
                endpoint,
                verdict: Cell::new(verdict),
                search,
                last_reset,
                silent_at,
                turn_offset: rand::random(),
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
