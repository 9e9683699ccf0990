//! The rounds for news about many members at once, as when hundreds start together or return after a partition.
//!
//! The normal rounds would send each agent a dozen copies of each record, a few to a datagram, and would hold updates of members
//! back. Here rumours are collected for a moment, and then go out in full datagrams.
//!
//! A record gets one round. One of its targets is the successor on the ring, so it reaches almost everybody, and anti-entropy
//! delivers the rest. An update of a member gets two, because agents disagree about the ring just after a partition.

use super::payload::{Payload, RumourTopic};
use super::{LIST_BYTES, frames_of, pack, take};
use crate::core::dissemination::queue::RumourQueue;
use crate::core::outbox::packing::Packing;
use crate::model::Instant;
use crate::wire::{ClusterHash, DatagramBuilder};
use std::time::Duration;

/// Minimum time between two rounds.
const BULK_GAP: Duration = Duration::from_millis(40);
/// Time between the two rounds of a member's update.
const REPEAT_AFTER: Duration = Duration::from_millis(200);
/// Maximum number of rumours in one round. The others follow in the next.
const ROUND_MAX: usize = 2_048;

pub(super) struct BulkRumours {
    pub(super) queue: RumourQueue<RumourTopic, Payload>,
    cluster: ClusterHash,
    next_round: Instant,
    packing: Packing,
}

impl BulkRumours {
    pub(super) fn new(max: usize, cluster: ClusterHash, now: Instant) -> Self {
        Self { queue: RumourQueue::new(max), cluster, next_round: now, packing: Packing::default() }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.queue.next_due().map(|due| due.max(self.next_round))
    }

    /// Removes the rumours of a round. Returns its datagrams of at most `max` bytes, which each of the `targets` gets.
    pub(super) fn take_round(&mut self, targets: u32, max: usize, now: Instant) -> Vec<Vec<u8>> {
        self.next_round = now + BULK_GAP;
        let mut topics = self.queue.due(now, ROUND_MAX);
        // Members first, and the records of one owner together.
        topics.sort_unstable();
        let datagrams = self.datagrams(&topics, max, now);
        for topic in &topics {
            let rounds =
                if matches!(topic, RumourTopic::Member(_)) || topic.is_member_record() { 2 } else { 1 };
            self.queue.sent(topic, targets, rounds * targets);
            self.queue.postpone(topic, now + REPEAT_AFTER);
        }
        datagrams
    }

    fn datagrams(&mut self, topics: &[RumourTopic], max: usize, now: Instant) -> Vec<Vec<u8>> {
        // Receivers ignore members in a packed frame.
        let members = topics.partition_point(|topic| matches!(topic, RumourTopic::Member(_)));
        let (mut plain, mut packable) = topics.split_at(members);
        let mut datagrams = Vec::new();
        while !plain.is_empty() || !packable.is_empty() {
            let mut datagram = DatagramBuilder::new(self.cluster, max);
            let taken = take(&self.queue, &mut plain, datagram.room() - 4 * LIST_BYTES);
            frames_of(&self.queue, &taken, now).iter().for_each(|frame| _ = datagram.push(frame));
            if plain.is_empty()
                && let Some((frame, _)) =
                    pack(&self.queue, &mut self.packing, &mut packable, datagram.room(), now)
            {
                datagram.push(&frame);
            }
            if !datagram.is_empty() {
                datagrams.push(datagram.finish());
            } else if plain.is_empty() {
                // The records don't get smaller.
                plain = std::mem::take(&mut packable);
            } else {
                break;
            }
        }
        datagrams
    }
}
