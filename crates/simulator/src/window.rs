//! What programs on a simulated host see: the view that the shipped agent publishes to them.

use crate::core::{Agent, Event};
use crate::mirror::Mirror;
use crate::model::Instant;
use crate::view::{View, ViewBuilder, ViewReader};
use std::sync::Arc;

/// The view of one agent. It follows the agent's events.
pub(crate) struct AgentView {
    mirror: Mirror,
    reader: ViewReader,
}

impl AgentView {
    pub(crate) fn of(agent: &Agent, withdraw_max: u8, now: Instant) -> Self {
        let (mut builder, reader) = ViewBuilder::new("sim".to_owned(), agent.identity().name.key(), 1);
        builder.set_withdraw_max(withdraw_max);
        let mut mirror = Mirror::new(builder);
        mirror.expire_held(now);
        mirror.everything(agent);
        Self { mirror, reader }
    }

    /// Updates the view after a change that the agent has reported.
    pub(crate) fn follow(&mut self, agent: &Agent, event: &Event) {
        match event {
            Event::MemberChanged(key) => self.mirror.member(agent, *key),
            Event::MemberRemoved(key) => self.mirror.member_removed(*key),
            Event::EntryChanged(owner, key) => self.mirror.entry(agent, *owner, key),
            _ => {}
        }
    }

    /// Withdraws instances whose time as a last resort is over.
    pub(crate) fn expire_held(&mut self, now: Instant) {
        self.mirror.expire_held(now);
    }

    /// The current view.
    pub(crate) fn view(&mut self) -> Arc<View> {
        self.mirror.publish();
        self.reader.load()
    }
}
