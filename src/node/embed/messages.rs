//! Messages to all members.

use super::reordering::{Reordering, WAIT_MAX};
use crate::model::{UserEvent, UserEventId};
use crate::view::{USER_EVENTS_MAX, View, ViewWaiter};
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

/// A message that a member has sent to all.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// The name of the member that has sent it.
    pub from: String,
    /// Its name.
    pub name: String,
    /// Its content.
    pub payload: Vec<u8>,
    /// Counts the messages of the sender since its start, whatever their names. `None` for events
    /// of agents that have filters.
    pub number: Option<u32>,
    /// Messages before this one may be lost: on their way, or because this reader was too slow. It is also set if their
    /// sender began before this node knew of it, or has restarted.
    pub is_after_gap: bool,
}

/// Reads messages, see [`Node::subscribe`](super::Node::subscribe).
#[derive(Debug)]
pub struct Messages {
    waiter: ViewWaiter,
    name: String,
    /// The last message that was seen, whatever its name.
    last: Option<UserEventId>,
    /// Messages may be lost, and the reader does not know it yet.
    has_gap: bool,
    reordering: Reordering,
    ready: VecDeque<Message>,
}

impl Messages {
    pub(super) fn new(mut waiter: ViewWaiter, name: String) -> Self {
        let (view, mut reordering) = (waiter.load(), Reordering::default());
        view.user_events().for_each(|event| reordering.skip(event));
        Self { waiter, name, last: newest(&view), reordering, has_gap: false, ready: VecDeque::new() }
    }

    /// The next message, or `None` once the node has ended. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<Message> {
        loop {
            if let Some(message) = self.ready.pop_front() {
                return Some(message);
            }
            let view = self.waiter.load();
            self.read(&view, Instant::now());
            if !self.ready.is_empty() {
                continue;
            }
            let Some(deadline) = self.reordering.next_deadline() else {
                self.waiter.changed().await.ok()?;
                continue;
            };
            if let Ok(Err(_)) = timeout_at(deadline, self.waiter.changed()).await {
                // The node has ended, so nothing is worth waiting for.
                self.read(&view, deadline + WAIT_MAX);
            }
        }
    }

    fn read(&mut self, view: &View, now: Instant) {
        let mut new: Vec<Arc<UserEvent>> =
            view.user_events().rev().take_while(|event| Some(event.id) != self.last).cloned().collect();
        new.reverse();
        // The view keeps the latest messages only. If all of them are new, earlier ones may be lost.
        self.has_gap |= new.len() >= USER_EVENTS_MAX;
        self.last = newest(view).or(self.last);
        for (event, is_after_gap) in self.reordering.advance(new, now) {
            self.has_gap |= is_after_gap;
            if event.content.name != self.name {
                continue;
            }
            self.ready.push_back(Message {
                from: event.from.to_string(),
                name: event.content.name.clone(),
                payload: event.content.payload.clone(),
                number: event.id.sequence().map(|(_, number)| number),
                is_after_gap: std::mem::take(&mut self.has_gap),
            });
        }
    }
}

fn newest(view: &View) -> Option<UserEventId> {
    view.user_events().next_back().map(|event| event.id)
}
