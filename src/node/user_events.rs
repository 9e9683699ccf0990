//! Decides which user events are meant for this node.
//!
//! A user event can contain filters: regular expressions for the names of nodes and services and for tags.
//! They match any part of a name unless they are anchored. Matching takes linear time, and the size of a
//! compiled expression is limited. Compiling one still takes milliseconds, so filters are evaluated outside
//! the driver loop. Events keep the order in which they were received.

use crate::model::{LocalState, NodeName, USER_EVENT_REGEX_BYTES_MAX, UserEvent, UserEventContent};
use regex::{Regex, RegexBuilder};
use std::collections::VecDeque;
use std::sync::Arc;

/// Maximum number of events whose filters have not been evaluated. This is also the number of events whose
/// ids are remembered for a minute, so the limit is only reached if no filter was evaluated for that long.
const WAITING_MAX: usize = 4_096;

/// An event, and whether it is meant for this node. The error describes an invalid filter.
pub(super) type Evaluated = (Arc<UserEvent>, Result<bool, regex::Error>);

/// What the caller of [`PendingEvents::take`] must do.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PendingEventStep {
    /// Publish the event: it is meant for all nodes.
    Show,
    /// Wait until its filters have been evaluated.
    Later,
    /// Drop the event, because too many are waiting.
    Shed,
}

/// Received events whose filters have not been evaluated yet.
#[derive(Debug, Default)]
pub(super) struct PendingEvents {
    waiting: VecDeque<Arc<UserEvent>>,
    judging: bool,
}

impl PendingEvents {
    /// Accepts a received event.
    pub(super) fn take(&mut self, event: &Arc<UserEvent>) -> PendingEventStep {
        let content = &event.content;
        let for_all = content.node_filter.is_empty() && content.service_filter.is_empty();
        if for_all && !self.judging && self.waiting.is_empty() {
            return PendingEventStep::Show;
        }
        if self.waiting.len() >= WAITING_MAX {
            return PendingEventStep::Shed;
        }
        self.waiting.push_back(Arc::clone(event));
        PendingEventStep::Later
    }

    /// Returns the events to pass to [`evaluate`], unless an evaluation is running. [`Self::done`] must be
    /// called after it.
    pub(super) fn next(&mut self) -> Option<Vec<Arc<UserEvent>>> {
        if self.judging || self.waiting.is_empty() {
            return None;
        }
        self.judging = true;
        Some(self.waiting.drain(..).collect())
    }

    /// Ends the running evaluation.
    pub(super) const fn done(&mut self) {
        self.judging = false;
    }
}

/// Evaluates the filters of these events for a node with this name and these registrations.
pub(super) fn evaluate(events: Vec<Arc<UserEvent>>, node: &NodeName, local: &LocalState) -> Vec<Evaluated> {
    let each = |event: Arc<UserEvent>| {
        let verdict = is_meant_for(&event.content, node, local);
        (event, verdict)
    };
    events.into_iter().map(each).collect()
}

/// Whether an event is meant for this node. The error describes an invalid filter.
fn is_meant_for(
    content: &UserEventContent,
    node: &NodeName,
    local: &LocalState,
) -> Result<bool, regex::Error> {
    if !matches(&content.node_filter, [node.as_str()])? {
        return Ok(false);
    }
    if content.service_filter.is_empty() {
        return Ok(true);
    }
    let name = compile(&content.service_filter)?;
    let tag = compile(&content.tag_filter)?;
    let tagged = |tags: &[String]| content.tag_filter.is_empty() || tags.iter().any(|t| tag.is_match(t));
    Ok(local.services.values().any(|s| name.is_match(s.name.as_str()) && tagged(&s.tags)))
}

fn matches<'a>(filter: &str, names: impl IntoIterator<Item = &'a str>) -> Result<bool, regex::Error> {
    if filter.is_empty() {
        return Ok(true);
    }
    let regex = compile(filter)?;
    Ok(names.into_iter().any(|name| regex.is_match(name)))
}

fn compile(filter: &str) -> Result<Regex, regex::Error> {
    RegexBuilder::new(filter).size_limit(USER_EVENT_REGEX_BYTES_MAX).build()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{InstanceId, ServiceName, ServiceRecord, UserEventId};

    fn content(node: &str, service: &str, tag: &str) -> UserEventContent {
        UserEventContent {
            name: "deploy".to_owned(),
            payload: Vec::new(),
            node_filter: node.to_owned(),
            service_filter: service.to_owned(),
            tag_filter: tag.to_owned(),
        }
    }

    fn event(n: u8, node: &str) -> Arc<UserEvent> {
        let (id, from) = (UserEventId::from_random(n.into()), NodeName::new("n2").expect("valid"));
        Arc::new(UserEvent { id, from, content: content(node, "", "") })
    }

    fn local() -> LocalState {
        let record = ServiceRecord {
            tags: vec!["blue".to_owned(), "v2".to_owned()],
            port: 80,
            ..ServiceRecord::new(
                InstanceId::new("web1").expect("valid"),
                ServiceName::new("web").expect("valid"),
            )
        };
        let mut local = LocalState::default();
        local.services.insert(record.id.clone(), Arc::new(record));
        local
    }

    #[test]
    fn filters_select_nodes_by_name_service_and_tag() {
        let node = NodeName::new("n1").expect("valid");
        let cases = [
            (("", "", ""), Some(true)),
            (("n1", "", ""), Some(true)),
            (("^n[0-9]$", "", ""), Some(true)),
            (("n2", "", ""), Some(false)),
            (("", "web", ""), Some(true)),
            (("", "we", ""), Some(true)),
            (("", "^we$", ""), Some(false)),
            (("n1", "web", "blue"), Some(true)),
            (("", "web", "green|v2"), Some(true)),
            (("", "web", "green"), Some(false)),
            (("n2", "web", ""), Some(false)),
            (("(", "", ""), None),
            (("", "[", ""), None),
            (("", "web", "*"), None),
            (("(.{1000}){1000}", "", ""), None),
        ];
        for ((n, s, t), want) in cases {
            assert_eq!(is_meant_for(&content(n, s, t), &node, &local()).ok(), want, "{n} {s} {t}");
        }
    }

    #[test]
    fn events_keep_their_order_while_filters_are_evaluated() {
        let (mut bench, node) = (PendingEvents::default(), NodeName::new("n1").expect("valid"));
        assert_eq!(bench.take(&event(1, "")), PendingEventStep::Show);
        assert_eq!(bench.next(), None);
        assert_eq!(bench.take(&event(2, "n1")), PendingEventStep::Later);
        assert_eq!(bench.take(&event(3, "")), PendingEventStep::Later, "what is for all does not overtake");
        let first = bench.next().expect("two wait");
        assert_eq!(bench.take(&event(4, "n2")), PendingEventStep::Later);
        assert_eq!(bench.next(), None, "one batch at a time");
        assert_eq!(bench.take(&event(5, "")), PendingEventStep::Later);
        let evaluated = evaluate(first, &node, &LocalState::default());
        bench.done();
        let second = evaluate(bench.next().expect("two wait"), &node, &LocalState::default());
        bench.done();
        let verdicts: Vec<_> = evaluated.into_iter().chain(second).map(|(e, v)| (e.id, v.ok())).collect();
        let want = [(2, true), (3, true), (4, false), (5, true)];
        assert_eq!(verdicts, want.map(|(n, meant)| (UserEventId::from_random(n), Some(meant))));
        assert_eq!(bench.take(&event(6, "")), PendingEventStep::Show);
    }

    #[test]
    fn limits_events_that_wait_for_their_filters() {
        let mut bench = PendingEvents::default();
        for _ in 0..WAITING_MAX {
            assert_eq!(bench.take(&event(1, "n1")), PendingEventStep::Later);
        }
        assert_eq!(bench.take(&event(2, "n1")), PendingEventStep::Shed);
        assert_eq!(bench.next().map(|batch| batch.len()), Some(WAITING_MAX));
        assert_eq!(bench.take(&event(2, "n1")), PendingEventStep::Later);
    }
}
