//! Ends the damping of checks whose instances nothing can replace. See [`crate::core::damping`].

use super::Agent;
use crate::core::damping::InstanceRole;
use crate::model::{
    CheckStatus, EntryKey, Instant, Member, MemberStatus, NodeKey, PortToCheck, Silence, Version,
};
use crate::wire::record;
use std::collections::BTreeSet;

impl Agent {
    /// Reports the actual status of checks that are held, if no other instance in their role passes.
    ///
    /// This reads the whole catalog until it has found an instance in each role, so [`CheckDamping`] limits how often
    /// that happens.
    ///
    /// [`CheckDamping`]: crate::core::damping::CheckDamping
    pub(super) fn end_needless_holds(&mut self, now: Instant) {
        if !self.registrations.damping.looks_for_others(now) {
            return;
        }
        let held = self.registrations.held();
        let mut missing: BTreeSet<InstanceRole> = held.iter().flat_map(|(_, roles)| roles).cloned().collect();
        for (key, _) in self.replica.catalog().owners() {
            if missing.is_empty() {
                return;
            }
            self.remove_passing(key, &mut missing);
        }
        let needless = held.into_iter().filter(|(_, roles)| roles.iter().any(|it| missing.contains(it)));
        for (id, _) in needless {
            tracing::info!(
                target: "shoal::core::agent",
                check = id.as_str(), "no other instance passes: the check is reported as it is"
            );
            self.registrations.damping.end_hold(&id);
            self.publish(&EntryKey::Check(id));
        }
    }

    /// Removes the roles in which an instance on this node passes. One on a silent host replaces nothing.
    fn remove_passing(&self, key: NodeKey, roles: &mut BTreeSet<InstanceRole>) {
        let (Some(owner), Some(member)) = (self.replica.catalog().owner(key), self.member(key)) else {
            return;
        };
        if !matches!(member.status, MemberStatus::Alive | MemberStatus::Suspect)
            && member.open_ports.is_none()
        {
            return;
        }
        let entries = || owner.after(Version(0)).map(|(_, entry)| entry);
        let mut found: Vec<(InstanceRole, String)> = Vec::new();
        for service in entries().filter_map(record::unpack_service) {
            let name = service.name().to_lowercase();
            if roles.iter().any(|role| role.service == name)
                && answers(&member, service.port_to_check(member.addr.ip()))
            {
                found.push((InstanceRole::of(&service.read()), service.id().to_owned()));
            }
        }
        if found.is_empty() {
            return;
        }
        let failing =
            entries().filter_map(record::unpack_check).filter(|it| it.status() != CheckStatus::Passing);
        let failing: BTreeSet<Option<String>> =
            failing.map(|check| check.service_id().map(str::to_owned)).collect();
        if failing.contains(&None) {
            return;
        }
        for (role, _) in found.into_iter().filter(|(_, id)| !failing.contains(&Some(id.clone()))) {
            roles.remove(&role);
        }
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
