//! Silence notices: callers avoid a host long before it is marked failed.
//!
//! A verdict has to be patient, because virtual machines stop for seconds. Callers need no patience: a silent host cannot
//! answer them, whatever the reason. So the view prefers other hosts to a suspect.
//!
//! There is evidence before the suspicion. Half way through a probe its helpers send nacks. The member has then answered
//! none of three or four hosts, and the nacks show that the prober's own link works. The prober spreads that as a
//! [`SilenceNotice`]. An early accusation would also start the suspicion timeout.
//!
//! A notice ends with the member's next incarnation. If no suspicion follows, it expires.

use crate::core::members::swim::{Peer, Peers};
use crate::model::{Instant, NodeKey};
use crate::wire::frame::{Liveness, SilenceNotice};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Probe intervals for which a notice holds. That is the longest time of a probe.
const HOLDS_INTERVALS: u32 = 3;
/// Notices that hold at one time. Further ones are ignored.
const NOTICES_MAX: usize = 1_024;

/// The last notice about each member.
#[derive(Debug, Default)]
pub(crate) struct SilenceNotices {
    /// With whether it still holds. An expired one stays, so that its copies are not spread again.
    table: BTreeMap<NodeKey, (SilenceNotice, bool)>,
    ends: VecDeque<(Instant, SilenceNotice)>,
}

fn is_about(notice: &SilenceNotice, peer: &Peer) -> bool {
    peer.state == Liveness::Alive && peer.epoch == notice.epoch && peer.incarnation == notice.incarnation
}

impl SilenceNotices {
    pub(crate) fn is_silent(&self, key: NodeKey, peer: &Peer) -> bool {
        self.table.get(&key).is_some_and(|(notice, holds)| *holds && is_about(notice, peer))
    }

    /// Returns whether the notice is new and applies. Spread it then.
    pub(crate) fn handle_notice(
        &mut self,
        notice: SilenceNotice,
        peers: &Peers,
        probe_interval: Duration,
        now: Instant,
    ) -> bool {
        let is_new = self.ends.len() < NOTICES_MAX
            && peers.get(notice.key).is_some_and(|peer| is_about(&notice, peer))
            && self.table.get(&notice.key).is_none_or(|(known, _)| *known != notice);
        if is_new {
            self.table.insert(notice.key, (notice, true));
            self.ends.push_back((now + probe_interval * HOLDS_INTERVALS, notice));
        }
        is_new
    }

    /// The state of a member changed. Returns whether this ends a notice, which need not be spread any more.
    pub(crate) fn handle_member(&mut self, key: NodeKey, peers: &Peers) -> bool {
        let is_over =
            |(notice, _): &(SilenceNotice, bool)| !peers.get(key).is_some_and(|peer| is_about(notice, peer));
        self.table.get(&key).is_some_and(is_over) && self.table.remove(&key).is_some()
    }

    pub(crate) fn next(&self) -> Option<Instant> {
        self.ends.front().map(|(at, _)| *at)
    }

    /// Returns a member whose notice has expired.
    pub(crate) fn expire(&mut self, now: Instant) -> Option<NodeKey> {
        while self.next()? <= now {
            let (_, notice) = self.ends.pop_front()?;
            if let Some((_, holds)) = self.table.get_mut(&notice.key).filter(|(known, _)| *known == notice) {
                *holds = false;
                return Some(notice.key);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::frame::{Epoch, MemberUpdate};

    #[test]
    fn silence_notices_are_bounded_and_expire_for_good() {
        let (mut notices, mut peers, now) = (SilenceNotices::default(), Peers::default(), Instant::START);
        let (epoch, interval) = (Epoch(1), Duration::from_secs(1));
        let about = |n| SilenceNotice { key: NodeKey(n), epoch, incarnation: 0 };
        for n in 0..2_000 {
            let addr = ([10, 0, 0, 1], 1).into();
            peers.put(
                &MemberUpdate { key: NodeKey(n), epoch, incarnation: 0, state: Liveness::Alive, addr },
                now,
            );
            notices.handle_notice(about(n), &peers, interval, now);
        }
        let silent = |notices: &SilenceNotices| {
            peers.iter().filter(|(key, peer)| notices.is_silent(*key, peer)).count()
        };
        assert_eq!(silent(&notices), NOTICES_MAX);
        let later = now + interval * HOLDS_INTERVALS;
        assert_eq!(std::iter::from_fn(|| notices.expire(later)).count(), NOTICES_MAX);
        assert!(!notices.handle_notice(about(0), &peers, interval, later));
        assert_eq!(silent(&notices), 0);
    }
}
