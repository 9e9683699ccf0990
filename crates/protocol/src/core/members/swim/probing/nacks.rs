//! The nacks that this agent owes as a helper.
//!
//! A helper pings a member on behalf of another agent. If it gets no answer, it sends a nack. That decides
//! nothing about the member, but shows that the helper and the path to it are well. A helper that sends
//! nothing at all counts against the local health of the asking agent (Dadgar et al. 2018, "LHA Probe").

use crate::core::members::swim::{Swim, SwimOutput};
use crate::model::{Instant, NodeKey};
use crate::wire::frame::{Epoch, Nack, SwimFrame, SwimMessage, Third};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum number of nacks that wait to be sent. For further requests this node still probes the target but
/// sends no nack, and counts them.
const OWED_MAX: usize = 256;

/// A nack to send unless the target answers first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Owed {
    due: Instant,
    asker: NodeKey,
    asker_epoch: Epoch,
    asker_addr: SocketAddr,
    target: NodeKey,
    number: u8,
}

/// Nacks to send, the earliest first.
#[derive(Debug, Default)]
pub(super) struct OwedNacks {
    owed: BTreeSet<Owed>,
    pub(super) shed: u64,
}

impl OwedNacks {
    pub(super) fn next(&self) -> Option<Instant> {
        self.owed.first().map(|o| o.due)
    }

    fn owe(&mut self, owed: Owed) {
        if self.owed.len() >= OWED_MAX {
            self.shed += 1;
            return;
        }
        self.owed.insert(owed);
    }

    /// Drops a nack because the target answered. The asking node receives that answer instead.
    fn settle(&mut self, target: NodeKey, asker: NodeKey, number: u8) {
        self.owed.retain(|o| (o.target, o.asker, o.number) != (target, asker, number));
    }

    fn pop(&mut self, now: Instant) -> Option<Owed> {
        if self.next()? > now {
            return None;
        }
        self.owed.pop_first()
    }

    /// Delays every nack by `by`, but to no later than `after` from now.
    pub(super) fn postpone(&mut self, by: Duration, after: Duration, now: Instant) {
        let moved = |o: Owed| Owed { due: (o.due + by).min(o.due.max(now + after)), ..o };
        self.owed = std::mem::take(&mut self.owed).into_iter().map(moved).collect();
    }
}

impl Swim {
    /// Records a request for help with a probe, or the answer of its target.
    pub(in crate::core::members::swim) fn note_help(
        &mut self,
        frame: &SwimFrame,
        addr: SocketAddr,
        now: Instant,
    ) {
        if !self.config.sends_nacks() {
            return;
        }
        match frame.message {
            SwimMessage::PingRequest(Third { key: target, .. }, number) if target != self.id.key => {
                self.probing.owed.owe(Owed {
                    due: now + self.config.nack_after(),
                    asker: frame.from,
                    asker_epoch: frame.from_epoch,
                    asker_addr: addr,
                    target,
                    number,
                });
            }
            SwimMessage::IndirectAck(Third { key: asker, .. }, number) => {
                self.probing.owed.settle(frame.from, asker, number);
            }
            _ => {}
        }
    }

    pub(super) fn send_owed_nacks(&mut self, now: Instant) {
        while let Some(owed) = self.probing.owed.pop(now) {
            let nack = Nack {
                from: self.id.key,
                to_epoch: owed.asker_epoch,
                target: owed.target,
                number: owed.number,
            };
            self.output.push_back(SwimOutput::Nack(owed.asker_addr, nack));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Generation;

    fn owed(ms: u64, target: u64, number: u8) -> Owed {
        Owed {
            due: Instant::START + Duration::from_millis(ms),
            asker: NodeKey(1),
            asker_epoch: Epoch::first_of(Generation(1)),
            asker_addr: SocketAddr::from(([10, 0, 0, 1], 1)),
            target: NodeKey(target),
            number,
        }
    }

    #[test]
    fn answer_of_the_target_cancels_the_nack() {
        let mut n = OwedNacks::default();
        n.owe(owed(400, 5, 1));
        n.owe(owed(300, 6, 1));
        n.owe(owed(500, 6, 2));
        n.settle(NodeKey(6), NodeKey(1), 1);
        n.settle(NodeKey(6), NodeKey(2), 2);
        let end = Instant::START + Duration::from_secs(1);
        assert_eq!(n.pop(Instant::START), None);
        assert_eq!(
            [n.pop(end), n.pop(end), n.pop(end)],
            [Some(owed(400, 5, 1)), Some(owed(500, 6, 2)), None]
        );
    }

    #[test]
    fn pending_nacks_are_bounded_and_further_ones_counted() {
        let mut n = OwedNacks::default();
        for i in 0..1_000 {
            n.owe(owed(400, i, 1));
        }
        assert_eq!((n.owed.len(), n.shed), (OWED_MAX, 1_000 - OWED_MAX as u64));
    }

    #[test]
    fn stall_delays_the_nacks_owed_before_it() {
        let mut n = OwedNacks::default();
        n.owe(owed(400, 5, 1));
        let now = Instant::START + Duration::from_millis(1_100);
        n.owe(owed(1_500, 6, 1));
        n.postpone(Duration::from_secs(1), Duration::from_millis(400), now);
        let due: Vec<u128> = n.owed.iter().map(|o| o.due.since_start().as_millis()).collect();
        assert_eq!(due, [1_400, 1_500], "one that is owed since then is not moved");
    }
}
