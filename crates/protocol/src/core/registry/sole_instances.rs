//! Finds the roles in which no instance passes. A check whose instance nothing can replace is not held; see
//! [`crate::core::damping`].

use crate::core::context::Cx;
use crate::core::damping::InstanceRole;
use crate::core::members::MemberList;
use crate::core::replica::catalog::{Catalog, Owner};
use crate::model::{CheckStatus, Member, MemberStatus, PortToCheck, Silence};
use crate::wire::record;
use std::collections::BTreeSet;

/// Those of `roles` in which no instance passes.
///
/// This reads the whole catalog until it has found an instance in each role, so
/// [`CheckDamping`](crate::core::damping::CheckDamping) limits how often that happens.
pub(super) fn unfilled(
    mut roles: BTreeSet<InstanceRole>,
    catalog: &Catalog,
    members: &MemberList,
    cx: &Cx,
) -> BTreeSet<InstanceRole> {
    for (key, owner) in catalog.owners() {
        if roles.is_empty() {
            break;
        }
        if let Some(member) = members.get(key, cx) {
            remove_passing(owner, &member, &mut roles);
        }
    }
    roles
}

/// Removes the roles in which an instance on this node passes. One on a silent host replaces nothing.
fn remove_passing(owner: &Owner, member: &Member, roles: &mut BTreeSet<InstanceRole>) {
    if !matches!(member.status, MemberStatus::Alive | MemberStatus::Suspect) && member.open_ports.is_none() {
        return;
    }
    let mut found: Vec<(InstanceRole, String)> = Vec::new();
    for service in owner.entries().filter_map(record::unpack_service) {
        let name = service.name().to_lowercase();
        if roles.iter().any(|role| role.service == name)
            && answers(member, service.port_to_check(member.addr.ip()))
        {
            found.push((InstanceRole::of(&service.read()), service.id().to_owned()));
        }
    }
    if found.is_empty() {
        return;
    }
    let failing =
        owner.entries().filter_map(record::unpack_check).filter(|it| it.status() != CheckStatus::Passing);
    let failing: BTreeSet<Option<String>> =
        failing.map(|check| check.service_id().map(str::to_owned)).collect();
    if failing.contains(&None) {
        return;
    }
    for (role, _) in found.into_iter().filter(|(_, id)| !failing.contains(&Some(id.clone()))) {
        roles.remove(&role);
    }
}

/// Whether an instance is in use as far as its node decides that.
fn answers(member: &Member, port: PortToCheck) -> bool {
    match (&member.open_ports, port) {
        _ if member.status.is_live() => member.silence != Some(Silence::Host),
        (Some(open), PortToCheck::Port(port)) => open.contains_key(&port),
        _ => false,
    }
}
