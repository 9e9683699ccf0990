//! Restores the order in which each member sent its messages. They travel on different paths and overtake each other.

use crate::model::{NodeKey, UserEvent};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a message waits for earlier ones, which may be lost.
pub(super) const WAIT_MAX: Duration = Duration::from_millis(500);
/// Senders that are remembered. Beyond that, those without waiting messages are forgotten.
const SENDERS_MAX: usize = 4_096;

/// A member, and one of its runs.
type MessageSource = (NodeKey, u64);

#[derive(Debug, Default)]
pub(super) struct Reordering {
    /// The number of the next message of each sender.
    expected: BTreeMap<MessageSource, u32>,
    /// Messages that came early, each with the time until which it waits.
    early: BTreeMap<(MessageSource, u32), (Arc<UserEvent>, Instant)>,
}

/// A message, and whether earlier ones of its sender are missing.
pub(super) type Released = (Arc<UserEvent>, bool);

fn position(event: &UserEvent) -> Option<(MessageSource, u32)> {
    event.id.sequence().map(|(run, number)| ((event.from.key(), run), number))
}

impl Reordering {
    /// Nothing waits for this message or earlier ones.
    pub(super) fn skip(&mut self, event: &UserEvent) {
        let Some((sender, number)) = position(event) else { return };
        let expected = self.expected.entry(sender).or_default();
        *expected = number.saturating_add(1).max(*expected);
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.early.values().map(|(_, until)| *until).min()
    }

    /// Accepts the messages that have arrived, and returns those whose turn it is.
    pub(super) fn advance(&mut self, arrived: Vec<Arc<UserEvent>>, now: Instant) -> Vec<Released> {
        if self.expected.len() > SENDERS_MAX {
            let early = &self.early;
            self.expected
                .retain(|sender, _| early.range((*sender, 0)..=(*sender, u32::MAX)).next().is_some());
        }
        let mut released = Vec::new();
        for event in arrived {
            match position(&event) {
                Some(position) => drop(self.early.insert(position, (event, now + WAIT_MAX))),
                None => released.push((event, false)),
            }
        }
        let overdue = self.early.iter().filter(|(_, (_, until))| *until <= now);
        let last_overdue: BTreeMap<MessageSource, u32> = overdue.map(|(position, _)| *position).collect();
        for ((sender, number), (event, until)) in std::mem::take(&mut self.early) {
            let expected = self.expected.get(&sender).copied();
            if number <= expected.max(last_overdue.get(&sender).copied()).unwrap_or(0) {
                // The last messages of a sender's previous run may be lost, too.
                let has_restarted =
                    || self.expected.range((sender.0, 0)..=(sender.0, u64::MAX)).next().is_some();
                let is_after_gap =
                    expected.map_or_else(|| number > 0 || has_restarted(), |expected| number > expected);
                self.skip(&event);
                released.push((event, is_after_gap));
            } else {
                self.early.insert((sender, number), (event, until));
            }
        }
        released
    }
}
