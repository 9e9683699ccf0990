//! Members that announced a restart of their agent.
//!
//! An agent that ends for a restart sends [`Restarting`] to a few members, which spread it like any rumour.
//! SWIM treats the silent member as it treats every other: probes fail, and it is marked failed. Only what
//! readers see differs. Until the agent returns or its time is over, they see the member as restarting, and
//! its instances stay in use. So digests and verdicts are the same on agents that do not know the frame.
//!
//! An announcement holds for one epoch. The restarted agent begins a new one.

use crate::core::members::swim::{Peer, Peers};
use crate::model::{Instant, NodeKey};
use crate::wire::frame::{Epoch, Liveness, Restarting};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// The longest time for which instances of a silent member stay in use, whatever its announcement says.
pub(crate) const GRACE_MAX: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Copy)]
struct Restart {
    epoch: Epoch,
    until: Instant,
}

/// What to do with an announcement that has arrived.
#[derive(Debug, Default)]
pub(crate) struct RestartOutput {
    /// It comes from the member itself, which waits for a confirmation.
    pub(crate) confirm: bool,
    /// It is new: spread it, and show it to readers.
    pub(crate) spread: bool,
}

/// The announcements that hold. There is at most one for each member.
#[derive(Debug, Default)]
pub(crate) struct Restarts {
    table: BTreeMap<NodeKey, Restart>,
}

impl Restarts {
    /// Handles an announcement, from the member itself or from one that relays it.
    pub(crate) fn handle_notice(
        &mut self,
        from: SocketAddr,
        notice: &Restarting,
        peers: &Peers,
        now: Instant,
    ) -> RestartOutput {
        match peers.get(notice.key) {
            Some(peer) if peer.epoch == notice.epoch && peer.state != Liveness::Left => {
                RestartOutput { confirm: peer.addr == from, spread: self.insert(notice, now) }
            }
            Some(_) | None => RestartOutput::default(),
        }
    }

    /// The state of a member changed. Its announcement is over when it has begun a new epoch. When it is marked failed,
    /// this returns the announcement: spread it again, so that it arrives wherever the failure does.
    pub(crate) fn handle_member(&mut self, key: NodeKey, peers: &Peers, now: Instant) -> Option<Restarting> {
        let notice = self.notice(key, now)?;
        let Some(peer) = peers.get(key).filter(|peer| self.is_restarting(key, peer)) else {
            self.remove(key);
            return None;
        };
        (peer.state == Liveness::Down).then_some(notice)
    }

    /// Whether the member does not answer because its agent restarts.
    pub(crate) fn is_restarting(&self, key: NodeKey, peer: &Peer) -> bool {
        peer.state != Liveness::Left && self.holds_for(key, peer.epoch)
    }

    /// Stores an announcement. Returns whether it is new.
    fn insert(&mut self, notice: &Restarting, now: Instant) -> bool {
        let known = self.table.get(&notice.key);
        if notice.grace_ms == 0 || known.is_some_and(|restart| restart.epoch >= notice.epoch) {
            return false;
        }
        let grace = Duration::from_millis(notice.grace_ms.into()).min(GRACE_MAX);
        self.table.insert(notice.key, Restart { epoch: notice.epoch, until: now + grace });
        true
    }

    /// Whether the member restarts in this epoch.
    fn holds_for(&self, key: NodeKey, epoch: Epoch) -> bool {
        self.table.get(&key).is_some_and(|restart| restart.epoch == epoch)
    }

    /// The announcement of a member as it is sent to others, with the time that is left.
    pub(crate) fn notice(&self, key: NodeKey, now: Instant) -> Option<Restarting> {
        let restart = self.table.get(&key)?;
        let left = restart.until.since(now).as_millis();
        Some(Restarting { key, epoch: restart.epoch, grace_ms: u32::try_from(left).unwrap_or(u32::MAX) })
    }

    /// Removes the announcement of a member.
    pub(crate) fn remove(&mut self, key: NodeKey) {
        self.table.remove(&key);
    }

    /// When the next announcement ends.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.table.values().map(|restart| restart.until).min()
    }

    /// Removes and returns a member whose time is over.
    pub(crate) fn expire(&mut self, now: Instant) -> Option<NodeKey> {
        let key = *self.table.iter().find(|(_, restart)| restart.until <= now)?.0;
        self.table.remove(&key);
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announcement_holds_for_one_epoch_and_a_limited_time() {
        let mut restarts = Restarts::default();
        let now = Instant::START;
        let notice = Restarting { key: NodeKey(1), epoch: Epoch(5), grace_ms: 30_000 };
        assert!(restarts.insert(&notice, now));
        assert!(!restarts.insert(&notice, now + Duration::from_secs(1)), "a copy does not extend it");
        assert!(restarts.holds_for(NodeKey(1), Epoch(5)));
        assert!(!restarts.holds_for(NodeKey(1), Epoch(6)));
        let later = now + Duration::from_secs(29);
        assert_eq!(restarts.notice(NodeKey(1), later).map(|notice| notice.grace_ms), Some(1_000));
        assert_eq!(restarts.expire(later), None);
        assert_eq!(restarts.expire(now + Duration::from_secs(30)), Some(NodeKey(1)));
        assert_eq!(restarts.next(), None);
    }

    #[test]
    fn no_announcement_lasts_longer_than_the_limit() {
        let mut restarts = Restarts::default();
        restarts.insert(&Restarting { key: NodeKey(1), epoch: Epoch(1), grace_ms: u32::MAX }, Instant::START);
        assert_eq!(restarts.next(), Some(Instant::START + GRACE_MAX));
    }
}
