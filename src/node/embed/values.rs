//! The values that members share, and changes of them.

use super::members::Member;
use crate::view::{self, MemberView, View, ViewWaiter};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;

/// A value of a live member. Cheap to clone.
#[derive(Clone, PartialEq, Eq)]
pub struct Value {
    member: Member,
    value: view::Value,
}

impl Value {
    pub(super) fn new(member: &Arc<MemberView>, value: &view::Value) -> Self {
        Self { member: Member::new(member), value: value.clone() }
    }

    /// The member that has set it.
    pub const fn member(&self) -> &Member {
        &self.member
    }

    /// The name of that member.
    pub fn node(&self) -> &str {
        self.member.name()
    }

    /// The key.
    pub fn key(&self) -> &str {
        self.value.key()
    }

    /// The content.
    pub fn bytes(&self) -> &[u8] {
        self.value.bytes()
    }

    /// The version: the run of the member, and the number of its write in that run. A later write of the same
    /// member is greater.
    pub const fn version(&self) -> (u64, u64) {
        (self.value.generation.0, self.value.version.0)
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} ({} bytes)", self.key(), self.node(), self.bytes().len())
    }
}

/// A change of the values that a reader follows.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum ValueEvent {
    /// All values when the reader was created, in the order of the keys. This is the first event of every reader.
    Values(Vec<Value>),
    /// A value is new or was changed.
    Put(Value),
    /// A value was deleted, or its member has left or failed. This is its last content.
    Removed(Value),
}

/// Reads changes of values, see [`Node::watch`](super::Node::watch). A slow reader misses intermediate values, but
/// never the latest one.
#[derive(Debug)]
pub struct Values {
    waiter: ViewWaiter,
    prefix: String,
    /// The last view that was read, and the values as the reader knows them.
    read: Arc<View>,
    known: BTreeMap<(String, String), Value>,
    ready: VecDeque<ValueEvent>,
}

/// The values of live members whose key begins with `prefix`.
pub(super) fn of(view: &View, prefix: &str) -> Vec<Value> {
    view.values(prefix).map(|(member, value)| Value::new(member, value)).collect()
}

impl Values {
    pub(super) fn new(mut waiter: ViewWaiter, prefix: String) -> Self {
        let read = waiter.load();
        let values = of(&read, &prefix);
        let known = values.iter().map(|value| (name(value), value.clone())).collect();
        Self { waiter, prefix, read, known, ready: VecDeque::from([ValueEvent::Values(values)]) }
    }

    /// The next event, or `None` once the node has ended. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<ValueEvent> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Some(event);
            }
            let view = self.waiter.load();
            let read = std::mem::replace(&mut self.read, Arc::clone(&view));
            if view.values_revision() != read.values_revision() {
                self.compare(&view);
            }
            if self.ready.is_empty() {
                self.waiter.changed().await.ok()?;
            }
        }
    }

    fn compare(&mut self, view: &View) {
        let mut before = std::mem::take(&mut self.known);
        for value in of(view, &self.prefix) {
            let name = name(&value);
            let is_same = before.remove(&name).is_some_and(|before| before.version() == value.version());
            if !is_same {
                self.ready.push_back(ValueEvent::Put(value.clone()));
            }
            self.known.insert(name, value);
        }
        self.ready.extend(before.into_values().map(ValueEvent::Removed));
    }
}

fn name(value: &Value) -> (String, String) {
    (value.key().to_owned(), value.node().to_owned())
}
