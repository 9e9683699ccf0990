//! Carries out the [`rules`](super::rules): looks for replacements, and does what goes with a reset.

use super::destinations::Destinations;
use super::dial::ATTEMPTS_MAX;
use super::errands::{Errand, ErrandSender, ReplacementTest};
use super::log::ProxyLog;
use super::peers::ReplacementState;
use super::routes::{PeerAddress, PeerStanding};
use super::rules::ResetCause;
use super::session::ProxySession;
use super::tally::ConnectionError;
use std::time::Duration;
use tokio::time::Instant;

#[derive(Debug)]
pub(super) struct Failovers {
    /// The caller's flag, which wins over the owner's option.
    pub(super) patience: Option<Duration>,
    pub(super) errands: ErrandSender,
    pub(super) log: ProxyLog,
}

impl Failovers {
    fn patience(&self, to: &Destinations) -> Duration {
        self.patience.unwrap_or(to.routes.patience)
    }

    /// Returns whether the connection with this number is to be reset now.
    pub(super) fn ends(
        &self,
        session: &ProxySession,
        number: usize,
        to: &mut Destinations,
        now: Instant,
    ) -> bool {
        let (peer, silence) = (&session.peer, &session.silence);
        let cause = peer.reset_cause(silence, number, self.patience(to), now);
        let mut replacement = None;
        // The wait for a flaw counts only while there is a replacement, so the tests begin with the flaw.
        if cause.map_or_else(|| peer.verdict.get().has_flaw(), ResetCause::needs_replacement) {
            match peer.replacement(now) {
                ReplacementState::Found(found) => replacement = Some(found),
                ReplacementState::NeedsTest { has_failed } => {
                    self.test_replacements(session, has_failed, to, now)
                }
                ReplacementState::NotYet => {}
            }
        }
        let Some(cause) = cause else { return false };
        let is_outdated = cause.rests_on_silence() && peer.has_returned_since(now - silence.age_of_proof());
        if cause.needs_replacement() && (replacement.is_none() || is_outdated) {
            return false;
        }
        to.tally.note_error(Some(&peer.endpoint), ConnectionError::ProxyReset(cause.label()));
        if cause == ResetCause::Silent {
            to.routes.balancer.note_failure(&peer.endpoint);
            to.placer.release(&peer.address);
        }
        // A host that merely has a flaw gets the reset.
        if !matches!(cause, ResetCause::Flawed(_)) {
            self.errands.send(session.as_errand()).ok();
        }
        if peer.note_reset(cause, now) {
            let (address, node, why) =
                (&peer.address, &peer.endpoint.node, cause.describe(self.patience(to)));
            let replacement = replacement.map(|found| format!("; {found} takes over")).unwrap_or_default();
            self.log.line(format!(
                "resetting the connections to {address} on {node}, because {why}{replacement}"
            ));
        }
        true
    }

    /// Tests where a new connection would go if the peer did not accept it, and the peer itself.
    fn test_replacements(
        &self,
        session: &ProxySession,
        has_failed: bool,
        to: &mut Destinations,
        now: Instant,
    ) {
        let peer = &session.peer;
        let may_replace_itself = ResetCause::is_silent_for_long(&session.silence, self.patience(to));
        if !peer.begin_search(now) && !may_replace_itself {
            return;
        }
        let (mut tried, mut candidates, mut is_resolving) = (vec![peer.endpoint.clone()], Vec::new(), false);
        while tried.len() <= ATTEMPTS_MAX
            && let Some(endpoint) = to.choose(&tried, now)
            && !tried.iter().any(|other| PeerAddress::of(other) == PeerAddress::of(&endpoint))
        {
            if to.routes.standing_of(&PeerAddress::of(&endpoint)) != PeerStanding::Hung {
                match to.addresses.of(&endpoint, now) {
                    Some(Ok(addresses)) => {
                        candidates.extend(addresses.into_iter().map(|address| (endpoint.clone(), address)))
                    }
                    Some(Err(_)) => {}
                    None => is_resolving = true,
                }
            }
            tried.push(endpoint);
        }
        if candidates.is_empty() && !may_replace_itself {
            if !is_resolving {
                peer.note_no_replacement();
            }
            return;
        }
        peer.begin_test();
        let (peer, server) = (peer.address.clone(), session.server());
        let test = ReplacementTest { peer, server, candidates, has_failed, may_replace_itself };
        self.errands.send(Errand::TestReplacement(test)).ok();
    }
}
