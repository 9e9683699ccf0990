//! Values that programs publish for their node, and what programs on other hosts see of them.

use super::World;
use crate::HostId;
use crate::core::{Agent, Event};
use crate::model::{Instant, LocalError, NodeKey, ValueKey};
use crate::view::WITHDRAW_MAX;
use crate::window::AgentView;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The view of each host's agent. A scenario without values has none.
#[derive(Default)]
pub(super) struct ValueViews {
    are_watched: bool,
    windows: BTreeMap<HostId, AgentView>,
}

impl ValueViews {
    pub(super) const fn watch(&mut self) {
        self.are_watched = true;
    }

    /// Updates the view of an agent that has reported a change.
    pub(super) fn follow(&mut self, host: HostId, agent: &Agent, event: &Event, now: Instant) {
        if self.are_watched {
            self.window(host, agent, now).follow(agent, event);
        }
    }

    pub(super) fn window(&mut self, host: HostId, agent: &Agent, now: Instant) -> &mut AgentView {
        self.windows.entry(host).or_insert_with(|| AgentView::of(agent, WITHDRAW_MAX, now))
    }

    /// Forgets the view of an agent that has ended.
    pub(super) fn forget(&mut self, host: HostId) {
        self.windows.remove(&host);
    }
}

/// Values by key and node.
type ExpectedValues = BTreeMap<(String, NodeKey), Vec<u8>>;

fn sizes(values: &ExpectedValues) -> BTreeMap<&(String, NodeKey), usize> {
    values.iter().map(|(place, value)| (place, value.len())).collect()
}

impl World {
    /// Publishes a value of the host's node, or deletes it with `None`.
    pub fn put_value(
        &mut self,
        host: HostId,
        key: &ValueKey,
        value: Option<Bytes>,
    ) -> Result<(), LocalError> {
        self.value_views.watch();
        if self.engine.host(host).is_frozen() {
            return Err(LocalError::Leaving);
        }
        let put = self.call(host, |agent, now| agent.put_value(key, value.clone(), now));
        put.unwrap_or(Err(LocalError::Leaving))?;
        self.node_mut(host).reference.put_value(key, value);
        self.handle_events();
        self.compare(host);
        Ok(())
    }

    /// Compares the values that programs on this host see with those that live nodes have published. Call it when
    /// the cluster has converged.
    pub(super) fn compare_values(&mut self, host: HostId) {
        let now = self.now();
        let Some(agent) = self.engine.host(host).process.as_ref().and_then(|program| program.agent()) else {
            return;
        };
        if !self.value_views.are_watched {
            return;
        }
        let view = self.value_views.window(host, agent, now).view();
        let shown = view.values("").map(|(member, value)| {
            let place = (value.key().to_owned(), member.record.name.key());
            (place, value.bytes().to_vec())
        });
        let shown: ExpectedValues = shown.collect();
        let mut expected = ExpectedValues::new();
        for subject in self.hosts().filter(|subject| self.is_live(*subject)) {
            let node = self.name_of(subject).key();
            // A node that keeps failing is shown as failed for a while after it has returned.
            if agent.member(node).is_some_and(|member| !member.held) {
                let values = self.node(subject).reference.values();
                expected.extend(values.map(|(key, value)| ((key.as_str().to_owned(), node), value.to_vec())));
            }
        }
        if shown != expected {
            let (shown, expected) = (sizes(&shown), sizes(&expected));
            self.violated(host, &format!("shows values {shown:?}: expected {expected:?}"));
        }
    }
}
