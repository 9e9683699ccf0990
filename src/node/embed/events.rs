//! Follows the members of the cluster.

use super::members::{Member, Members};
use crate::model::NodeKey;
use crate::view::{Change, ChangeKind, MemberView, View, ViewWaiter};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A change of the members, as this node sees them.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Event {
    /// The members when the reader was created. This is the first event of every reader.
    Members(Members),
    /// A member has joined, or is back after it had failed or left.
    Joined(Member),
    /// A member was restarted so quickly that it was not missed. What it had in memory is lost.
    Restarted(Member),
    /// A member has other tags or another address, or became suspect or alive again.
    Changed(Member),
    /// A member does not answer any more.
    Failed(Member),
    /// A member has left the cluster.
    Left(Member),
    /// This reader was too slow and missed events. These are the members now; events go on from here.
    Lagged(Members),
}

/// Reads events, see [`Node::events`](super::Node::events).
#[derive(Debug)]
pub struct Events {
    waiter: ViewWaiter,
    /// Number of the last change that was read.
    last: u64,
    /// The members as the reader knows them.
    known: BTreeMap<NodeKey, Arc<MemberView>>,
    /// Events that are ready.
    ready: VecDeque<Event>,
}

impl Events {
    pub(super) fn new(mut waiter: ViewWaiter) -> Self {
        let view = waiter.load();
        let mut events = Self { waiter, last: 0, known: BTreeMap::new(), ready: VecDeque::new() };
        let members = events.begin(view);
        events.ready.push_back(Event::Members(members));
        events
    }

    /// The next event, or `None` once the node has ended. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<Event> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Some(event);
            }
            let view = self.waiter.load();
            let Some(changes) = view.log().after(self.last) else {
                return Some(Event::Lagged(self.begin(view)));
            };
            let events: Vec<Event> = changes.filter_map(|change| self.read(change)).collect();
            self.ready.extend(events);
            self.last = view.log().last();
            if self.ready.is_empty() {
                self.waiter.changed().await.ok()?;
            }
        }
    }

    fn begin(&mut self, view: Arc<View>) -> Members {
        self.last = view.log().last();
        self.known = view.members().map(|member| (member.member.key, Arc::clone(member))).collect();
        Members::new(view)
    }

    fn read(&mut self, change: &Change) -> Option<Event> {
        match &change.kind {
            ChangeKind::MemberChanged(now) => {
                let before = self.known.insert(now.member.key, Arc::clone(now));
                event(before.as_deref(), now)
            }
            ChangeKind::MemberRemoved(name) => {
                let before = self.known.remove(&name.key())?;
                before.member.status.is_live().then(|| Event::Left(Member::new(&before)))
            }
            _ => None,
        }
    }
}

fn event(before: Option<&MemberView>, now: &Arc<MemberView>) -> Option<Event> {
    use crate::model::MemberStatus::Left;
    let member = Member::new(now);
    let before = before.filter(|before| before.member.status != Left);
    let was_live = before.is_some_and(|before| before.member.status.is_live());
    let is_restarted = before.is_some_and(|before| before.member.generation != now.member.generation);
    // Other differences matter only for the choice of services.
    let seen = |view: &MemberView| (view.member.status, view.member.addr, view.record.tags.clone());
    let is_same = before.is_some_and(|before| seen(before) == seen(now));
    match (was_live, now.member.status.is_live()) {
        (false, true) => Some(Event::Joined(member)),
        (true, true) if is_restarted => Some(Event::Restarted(member)),
        (true, true) if is_same => None,
        (true, true) => Some(Event::Changed(member)),
        // This node learned late of a member that is gone.
        (false, false) if before.is_none() => None,
        (_, false) if now.member.status == Left => Some(Event::Left(member)),
        (true, false) => Some(Event::Failed(member)),
        (false, false) => None,
    }
}
