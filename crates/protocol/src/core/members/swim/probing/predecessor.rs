//! The predecessor on the ring: if its regular ping is late, this agent probes it.
//!
//! Each member pings its successor every 1.5 intervals ([`super::ring`]). So the successor notices a crash, too:
//! the next ping does not arrive. It then starts a probe like any other, and the suspect has as much time as
//! always. While the pings arrive, this costs no datagram.
//!
//! A ping is only expected from a member that has pinged at this pace before. A member with a longer
//! `probe_interval` does not.

use crate::core::config::Config;
use crate::core::members::swim::Swim;
use crate::model::{Instant, NodeKey};
use crate::wire::frame::{SwimFrame, SwimMessage};
use std::time::Duration;

/// Part of `probe_timeout` by which a ping may be late.
const LATE_SHARE: u32 = 5;

/// The last ping of the predecessor, and when the next one is late.
#[derive(Debug, Default)]
pub(super) struct ExpectedPing {
    last: Option<(NodeKey, Instant)>,
    due: Option<Instant>,
}

impl ExpectedPing {
    /// When the next ping is late.
    pub(super) const fn next(&self) -> Option<Instant> {
        self.due
    }

    pub(super) fn postpone(&mut self, by: Duration, now: Instant) {
        if let (Some((_, last)), Some(due)) = (self.last, &mut self.due) {
            *due += by.min(now.since(last));
        }
    }

    /// Records a ping of the predecessor.
    fn accept(&mut self, from: NodeKey, config: &Config, now: Instant) {
        let gap = self.last.replace((from, now)).filter(|(key, _)| *key == from).map(|(_, at)| now.since(at));
        let paces = [config.probe_interval * super::CYCLE_INTERVALS / 2, config.probe_interval * 2];
        let mut paces = paces.into_iter().map(|pace| pace + config.probe_timeout / LATE_SHARE);
        self.due = gap.and_then(|gap| paces.find(|pace| gap <= *pace)).map(|pace| now + pace);
    }

    /// The member whose ping is late. Each late ping is returned once.
    fn late(&mut self, now: Instant) -> Option<NodeKey> {
        self.due.take_if(|due| *due <= now)?;
        self.last.take().map(|(key, _)| key)
    }
}

impl Swim {
    /// Handles a ping if it comes from the predecessor.
    pub(in crate::core::members::swim) fn note_ping(&mut self, frame: &SwimFrame, now: Instant) {
        if matches!(frame.message, SwimMessage::Ping(_))
            && self.walks_ring()
            && self.peers.predecessor(self.id.key) == Some(frame.from)
        {
            self.probing.expected.accept(frame.from, &self.config, now);
        }
    }

    /// Probes the predecessor if its ping is late.
    pub(super) fn probe_late_predecessor(&mut self, now: Instant) {
        if let Some(key) = self.probing.expected.late(now)
            && self.peers.predecessor(self.id.key) == Some(key)
        {
            // It is late already, so an unknown round-trip time is no reason to wait longer.
            let rtt = self.peers.rtt(key).unwrap_or_default();
            self.begin_probe_with_help(key, self.direct_wait(Some(rtt)), now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PREDECESSOR: NodeKey = NodeKey(3);

    fn at(ms: u64) -> Instant {
        Instant::START + Duration::from_millis(ms)
    }

    #[test]
    fn late_ping_is_noticed_once_and_only_after_regular_ones() {
        let (mut expected, config) = (ExpectedPing::default(), Config::default());
        expected.accept(PREDECESSOR, &config, at(1_000));
        assert_eq!(expected.next(), None, "one ping may be a random probe");
        expected.accept(PREDECESSOR, &config, at(3_000));
        assert_eq!(expected.next(), Some(at(5_100)));
        assert_eq!(expected.late(at(5_099)), None);
        assert_eq!(expected.late(at(5_100)), Some(PREDECESSOR));
        assert_eq!((expected.late(at(9_000)), expected.next()), (None, None));
    }

    #[test]
    fn slower_member_is_not_expected_to_ping_sooner() {
        let (mut expected, config) = (ExpectedPing::default(), Config::default());
        for second in [0, 6, 12] {
            expected.accept(PREDECESSOR, &config, at(second * 1_000));
            assert_eq!(expected.next(), None);
        }
    }

    #[test]
    fn stall_moves_the_time_at_which_a_ping_is_late() {
        let (mut expected, config) = (ExpectedPing::default(), Config::default());
        expected.accept(PREDECESSOR, &config, at(0));
        expected.accept(PREDECESSOR, &config, at(2_000));
        expected.postpone(Duration::from_secs(5), at(7_100));
        assert_eq!(expected.next(), Some(at(9_100)));
    }
}
