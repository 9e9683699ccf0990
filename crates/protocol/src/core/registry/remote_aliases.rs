//! Alias checks of this host whose status follows the checks of another node, or of an instance there.

use super::aliases::{AliasStatus, Worst};
use crate::core::replica::catalog::Catalog;
use crate::model::consul_copy::copy_id;
use crate::model::{Alias, CheckStatus, Entry, EntryKey, InstanceId, MemberStatus, NodeKey};

/// The status of an alias check that follows `node`. `status` is that of the member, if it is known.
pub(super) fn verdict(
    alias: &Alias,
    node: NodeKey,
    status: Option<MemberStatus>,
    catalog: &Catalog,
) -> AliasStatus {
    let name = alias.node.as_ref().map_or("", |name| name.as_str());
    let critical = |why: String| (CheckStatus::Critical, why);
    match status {
        None => return critical(format!("no node is named {name:?}")),
        Some(status @ (MemberStatus::Failed | MemberStatus::Left)) => {
            return critical(format!("node {name:?} is {status}"));
        }
        Some(MemberStatus::Alive | MemberStatus::Suspect) => {}
    }
    let followed = alias.service.as_ref().and_then(|id| followed_instance(catalog, node, id));
    if let Some(service) = &alias.service
        && followed.is_none()
    {
        return critical(format!("no instance {:?} on node {name:?}", service.as_str()));
    }
    let mut worst = Worst::default();
    for key in catalog.keys_of(node) {
        if let EntryKey::Check(_) = &key
            && let Some((_, _, Entry::Check(check))) = catalog.entry(node, &key)
            && (check.service_id.is_none() || check.service_id == followed)
        {
            worst.take(&check.name, check.status, &check.output);
        }
    }
    worst.verdict()
}

/// The instance `id` of `node`, or its copy if it is registered only with that host's Consul agent.
fn followed_instance(catalog: &Catalog, node: NodeKey, id: &InstanceId) -> Option<InstanceId> {
    if catalog.packed(node, &EntryKey::Service(id.clone())).is_some() {
        return Some(id.clone());
    }
    let (_, _, Entry::Service(copy)) = catalog.entry(node, &EntryKey::Service(copy_id(id.as_str())?))? else {
        return None;
    };
    copy.id_in_consul().map(|_| copy.id.clone())
}
