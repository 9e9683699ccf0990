//! Witnesses: the few members that probe a suspect at once when they receive the suspicion.
//!
//! They are chosen by rendezvous hashing (Thaler, Ravishankar 1998) of the suspicion with each member's key.
//! All agents that receive a suspicion thus agree on who they are, without asking each other.

use crate::core::members::swim::Swim;
use crate::model::{Incarnation, NodeKey};
use crate::wire::frame::Liveness;

/// Hashes three numbers into one (Steele, Lea, Flood 2014: SplitMix's finaliser).
pub(in crate::core::members::swim) const fn mixed(a: u64, b: u64, c: u64) -> u64 {
    let mut x = a ^ b.rotate_left(21) ^ c.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

impl Swim {
    /// Whether this agent is a witness of this suspicion, and so probes the subject itself.
    pub(in crate::core::members::swim) fn is_witness(
        &self,
        subject: NodeKey,
        accuser: NodeKey,
        incarnation: Incarnation,
    ) -> bool {
        let rank = |key: NodeKey| mixed(subject.0, key.0, u64::from(incarnation));
        let own = rank(self.id.key);
        let before = |key: &&NodeKey| {
            let key = **key;
            let ranks = key != subject && key != accuser && rank(key) > own;
            // A suspect cannot be a witness.
            ranks && self.peers.get(key).is_some_and(|p| p.state == Liveness::Alive)
        };
        self.peers.live().iter().filter(before).take(self.config.witnesses).count() < self.config.witnesses
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn witnesses_are_spread_evenly_over_members() {
        let mut chosen = BTreeMap::<u64, u32>::new();
        for subject in 0..1_000 {
            let best = (0..10_u64).max_by_key(|key| mixed(subject, *key, 3));
            *chosen.entry(best.expect("there are ten")).or_default() += 1;
        }
        assert!(chosen.len() == 10 && chosen.values().all(|n| (60..=140).contains(n)), "{chosen:?}");
    }
}
