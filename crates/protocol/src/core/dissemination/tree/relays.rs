//! The members that take part in trees, in the order that trees divide.

use crate::model::{NodeKey, NodeRecord, ServiceLocality};
use crate::wire::tree::{TreePosition, TreeRange, zone_number};
use std::sync::Arc;

/// The positions of the live members whose records say that they relay, including this node.
///
/// Simulated agents that start in one settled cluster share the list until it changes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Relays(Arc<Vec<TreePosition>>);

impl Relays {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn all(&self) -> &[TreePosition] {
        &self.0
    }

    pub(crate) fn within(&self, range: TreeRange) -> &[TreePosition] {
        let from_first = &self.0[self.0.partition_point(|it| *it < range.first)..];
        &from_first[..from_first.partition_point(|it| *it <= range.last)]
    }

    pub(crate) fn position_of(&self, key: NodeKey) -> Option<TreePosition> {
        let mut rest = self.all();
        while let Some(&TreePosition { zone, .. }) = rest.first() {
            let (of_zone, later) = rest.split_at(rest.partition_point(|it| it.zone == zone));
            if of_zone.binary_search(&TreePosition { zone, key }).is_ok() {
                return Some(TreePosition { zone, key });
            }
            rest = later;
        }
        None
    }

    /// Follows the record of a member. `None` stands for a member that is not live, or has no record.
    pub(crate) fn update(&mut self, key: NodeKey, record: Option<&NodeRecord>) {
        let locality = record.filter(|it| it.is_relay()).map(ServiceLocality::of_node);
        self.set(key, locality.map(|it| zone_number(&it.region, &it.zone)));
    }

    pub(crate) fn set(&mut self, key: NodeKey, zone: Option<u32>) {
        let (old, new) = (self.position_of(key), zone.map(|zone| TreePosition { zone, key }));
        if old == new {
            return;
        }
        let list = Arc::make_mut(&mut self.0);
        if let Some(at) = old.and_then(|old| list.binary_search(&old).ok()) {
            list.remove(at);
        }
        if let Some(new) = new {
            list.insert(list.partition_point(|it| *it < new), new);
        }
    }
}
