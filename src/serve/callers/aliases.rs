//! An alias check depends on the instance that it follows, without ever looking it up.
//!
//! So its count of lookups increases whenever somebody lists the callers.

use crate::model::{CheckKind, InstanceId, copy_id};
use crate::view::{Node, View};
use std::collections::BTreeSet;

/// The service of each alias check on this host, with the service that the check follows. The first is empty for a check of
/// the node.
pub(super) fn dependencies(view: &View) -> BTreeSet<(String, String)> {
    let mut found = BTreeSet::new();
    let Some(own) = view.own_member() else { return found };
    for check in view.local().checks.values() {
        let CheckKind::Alias(alias) = &check.definition.kind else { continue };
        let node = view.node(alias.node.as_ref().unwrap_or(&own.record.name).as_str());
        let (Some(node), Some(id)) = (node, &alias.service) else { continue };
        let Some(target) = service_of(node, id).or_else(|| service_of(node, &copy_id(id.as_str())?)) else {
            continue;
        };
        let follower =
            check.definition.service_id.as_ref().and_then(|id| view.local().service_of(id.as_str()));
        let follower = follower.map(|name| name.as_str().to_lowercase()).unwrap_or_default();
        if follower != target {
            found.insert((follower, target));
        }
    }
    found
}

fn service_of(node: &Node, id: &InstanceId) -> Option<String> {
    Some(node.instances.get(id.as_str())?.record.name().to_lowercase())
}
