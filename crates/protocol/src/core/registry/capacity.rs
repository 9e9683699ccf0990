//! Finds the roles that cannot spare an instance. A flapping check of such a role is not damped; see [`crate::core::damping`].
//!
//! A role consists of a service's instances with the same tags and named ports, except drained ones and those on dead hosts. It
//! cannot spare an instance while less than half of its weight passes. A standby counts as much as the heaviest instance, so traffic
//! does not bounce between a flapping primary and its standby.

use crate::core::context::Cx;
use crate::core::damping::InstanceRole;
use crate::core::members::MemberList;
use crate::core::replica::catalog::{Catalog, Owner};
use crate::model::{CheckStatus, Member, NODE_MAINTENANCE, PortToCheck, SERVICE_MAINTENANCE_PREFIX, Silence};
use crate::wire::record;
use std::collections::{BTreeMap, BTreeSet};

/// The weight of a role's instances. Drained ones and those on dead hosts do not count, because they can stay for days.
#[derive(Default)]
struct RoleWeight {
    /// Passing minus failing primaries, by weight.
    primaries: i64,
    /// Passing minus failing standbys, by count.
    standbys: i64,
    heaviest: i64,
    has_passing: bool,
}

impl RoleWeight {
    fn add(&mut self, weight: i64, is_standby: bool, passes: bool) {
        let sign = if passes { 1 } else { -1 };
        self.heaviest = self.heaviest.max(weight);
        self.has_passing |= passes;
        if is_standby {
            self.standbys += sign;
        } else {
            self.primaries += sign * weight;
        }
    }

    /// Weights only divide the traffic within a priority, so a standby can replace any instance.
    const fn is_short(&self) -> bool {
        !self.has_passing || self.primaries + self.standbys * self.heaviest < 0
    }
}

/// The `roles` in which less than half of the weight passes, or no instance does.
///
/// This reads the whole catalog, so [`CheckDamping`](crate::core::damping::CheckDamping) limits how often that happens.
pub(super) fn short_roles(
    roles: impl Iterator<Item = InstanceRole>,
    catalog: &Catalog,
    members: &MemberList,
    cx: &Cx,
) -> BTreeSet<InstanceRole> {
    let mut weights = roles.map(|role| (role, RoleWeight::default())).collect();
    for (key, owner) in catalog.owners() {
        if let Some(member) = members.get(key, cx) {
            add_weights(owner, &member, &mut weights);
        }
    }
    weights.retain(|_, weight| weight.is_short());
    weights.into_keys().collect()
}

fn add_weights(owner: &Owner, member: &Member, weights: &mut BTreeMap<InstanceRole, RoleWeight>) {
    let mut services = Vec::new();
    for service in owner.entries().filter_map(record::unpack_service) {
        let name = || service.name().chars().flat_map(char::to_lowercase);
        if weights.keys().any(|role| role.service.chars().eq(name()))
            && is_vouched_for(member, service.port_to_check(member.addr.ip()))
        {
            services.push(service);
        }
    }
    if services.is_empty() {
        return;
    }
    // By instance, or `None` for the whole node.
    let (mut failing, mut drained) = (BTreeSet::new(), BTreeSet::new());
    for check in owner.entries().filter_map(record::unpack_check) {
        if check.id() == NODE_MAINTENANCE || check.id().starts_with(SERVICE_MAINTENANCE_PREFIX) {
            drained.insert(check.service_id().map(str::to_owned));
        } else if check.status() != CheckStatus::Passing {
            failing.insert(check.service_id().map(str::to_owned));
        }
    }
    for service in services {
        let (text, id) = (service.read(), Some(service.id().to_owned()));
        let is_in = |set: &BTreeSet<Option<String>>| set.contains(&None) || set.contains(&id);
        if !is_in(&drained)
            && let Some(weight) = weights.get_mut(&InstanceRole::of(&text))
        {
            let passes = !is_in(&failing) && member.silence != Some(Silence::Host);
            weight.add(text.weights.passing.into(), service.priority() > 0, passes);
        }
    }
}

fn is_vouched_for(member: &Member, port: PortToCheck) -> bool {
    match (&member.open_ports, port) {
        (Some(open), PortToCheck::Port(port)) => open.contains_key(&port),
        _ => member.status.is_live(),
    }
}

#[cfg(test)]
mod tests {
    use super::RoleWeight;

    #[test]
    fn light_standby_replaces_a_heavy_primary_but_a_light_primary_does_not() {
        for is_standby in [false, true] {
            let mut role = RoleWeight::default();
            role.add(10, false, false);
            role.add(1, is_standby, true);
            assert_eq!(role.is_short(), !is_standby);
        }
    }
}
