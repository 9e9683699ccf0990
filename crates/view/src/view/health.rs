//! The health of a whole service: what its callers get.
//!
//! The dashboard, the commands, the history and the metrics all show this one value. It follows from the steps of the
//! [lookup](super::lookup) that do not depend on the caller: writer, health and priority. A service counts
//! the [verdicts](super::verdict) on its instances, so a change costs the same in a service of any size. The test
//! `health_agrees_with_lookups_after_random_changes` compares the result with real lookups.

use super::table::{Check, Folded, Instance, Node};
use super::{InstanceVerdict, LossLedger, ServiceLosses, VanishedService, View, folded};
use crate::model::{
    CrashReport, Health, HealthReport, InstanceCause, ReturnedCounts, ServiceHealth, Usability, WriterReport,
};

/// The first word of the reason with which `docs/operations/autoscaling.md` drains a host that is about to be deleted. Apart from that word,
/// peers see the same events as for the reboot of a drained host.
const SCALE_IN_REASON: &str = "scale-in";
/// Instances that a reason names.
const NAMED_MAX: usize = 4;

/// The instances of a service, by their verdicts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct VerdictCounts {
    all: u32,
    by_cause: [u32; InstanceCause::ALL.len()],
    /// The drained instances that will not come back.
    scaled_in: u32,
    /// See [`Instance::is_established`].
    pub(super) established: u32,
    /// Priority 0 has a field of its own, so that most services need no allocation.
    zero: PriorityCount,
    /// The other registered priorities, in ascending order.
    above_zero: Vec<PriorityCount>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct PriorityCount {
    priority: u16,
    registered: u32,
    usable: u32,
    /// They serve their own hosts, on loopback.
    elsewhere: u32,
    /// They have a problem, and this host could reach them otherwise.
    troubled: u32,
}

impl VerdictCounts {
    /// Adds an instance if `change` is 1, and removes it if `change` is -1.
    pub(super) fn count(&mut self, node: &Node, instance: &Instance, verdict: InstanceVerdict, change: i32) {
        let apply = |count: &mut u32| *count = count.wrapping_add_signed(change);
        apply(&mut self.all);
        if let Some(cause) = verdict.cause {
            apply(&mut self.by_cause[cause as usize]);
        }
        if verdict.cause == Some(InstanceCause::Maintenance) && is_scaled_in(node, instance) {
            apply(&mut self.scaled_in);
        }
        if instance.is_established() {
            apply(&mut self.established);
        }
        let level = self.level_mut(instance.record.priority());
        apply(&mut level.registered);
        if verdict.is_usable() {
            apply(&mut level.usable);
        }
        if verdict.cause == Some(InstanceCause::Loopback) {
            apply(&mut level.elsewhere);
        }
        if verdict.barred_by.is_none() && verdict.cause.is_some_and(InstanceCause::is_problem) {
            apply(&mut level.troubled);
        }
        if level.registered == 0 {
            self.above_zero.retain(|level| level.registered > 0);
        }
    }

    fn level_mut(&mut self, priority: u16) -> &mut PriorityCount {
        if priority == 0 {
            return &mut self.zero;
        }
        let position = self.above_zero.partition_point(|level| level.priority < priority);
        if self.above_zero.get(position).is_none_or(|level| level.priority != priority) {
            self.above_zero.insert(position, PriorityCount { priority, ..PriorityCount::default() });
        }
        &mut self.above_zero[position]
    }

    fn lowest_priority(&self) -> Option<u16> {
        if self.zero.registered > 0 { Some(0) } else { Some(self.above_zero.first()?.priority) }
    }

    /// Where priorities differ, the lowest marks the primaries. If all instances have one priority above 0, they are standbys.
    fn primaries(&self, losses: Option<&ServiceLosses>) -> PriorityCount {
        match (losses.and_then(|losses| losses.primary), &self.above_zero[..]) {
            (Some(lost), _) => PriorityCount { priority: lost.priority, ..PriorityCount::default() },
            (None, [lowest, _, ..]) if self.zero.registered == 0 => *lowest,
            (None, _) => self.zero,
        }
    }

    /// Whether this host gets no primary only because all that work are on other hosts' loopback, as with a sidecar.
    fn is_for_other_hosts(&self, has_single_writer: bool, losses: Option<&ServiceLosses>) -> bool {
        let PriorityCount { usable, mut elsewhere, mut troubled, .. } = self.primaries(losses);
        // Where nothing is usable, any standby would have served this host.
        if !has_single_writer && self.with(Usability::Usable) == 0 {
            elsewhere = self.of(InstanceCause::Loopback);
            troubled = self.zero.troubled + self.above_zero.iter().map(|level| level.troubled).sum::<u32>();
        }
        let has_crashes = losses.is_some_and(|losses| losses.crashes.are_pressing());
        usable == 0 && elsewhere > 0 && !has_crashes && (has_single_writer || troubled == 0)
    }

    /// The number of instances, if nothing is wrong with any, and all have priority 0.
    pub(super) fn count_if_all_alike(&self) -> Option<usize> {
        (self.above_zero.is_empty() && self.sum(|_| true) == 0).then_some(self.all as usize)
    }

    pub(super) const fn of(&self, cause: InstanceCause) -> u32 {
        self.by_cause[cause as usize]
    }

    fn sum(&self, is_counted: impl Fn(InstanceCause) -> bool) -> u32 {
        InstanceCause::ALL.iter().filter(|cause| is_counted(**cause)).map(|cause| self.of(*cause)).sum()
    }

    pub(super) fn with(&self, usability: Usability) -> u32 {
        match usability {
            Usability::Usable => self.all - self.sum(|cause| cause.usability() != usability),
            Usability::LastResort | Usability::Excluded => self.sum(|cause| cause.usability() == usability),
        }
    }

    /// The number of instances, without those on hosts that are gone.
    const fn instances(&self) -> u32 {
        self.all - self.of(InstanceCause::HostGone)
    }

    /// The instances on other hosts' loopback have never served this host.
    pub(super) const fn are_all_drained(&self) -> bool {
        let drained = self.of(InstanceCause::Maintenance);
        drained > 0 && drained + self.of(InstanceCause::Loopback) == self.instances()
    }

    /// Whether an undrained instance is on a failed host, or all instances are being scaled in.
    pub(super) const fn has_lost_hosts(&self) -> bool {
        self.of(InstanceCause::HostFailed) > 0 || self.scaled_in == self.instances()
    }

    /// With a single writer, all other instances are expected to fail their check.
    pub(super) fn health(&self, has_single_writer: bool, losses: Option<&ServiceLosses>) -> ServiceHealth {
        let has_crashes = losses.is_some_and(|losses| losses.crashes.are_pressing());
        let retired = losses.map_or(0, |losses| losses.crashes.retired() as u32);
        let problems = self.sum(|cause| {
            cause.is_problem() && (!has_single_writer || cause.usability() == Usability::Usable)
        });
        let retired = if has_single_writer { 0 } else { retired.min(self.of(InstanceCause::Critical)) };
        match self.with(Usability::Usable) {
            _ if self.of(InstanceCause::Conflict) > 0 => ServiceHealth::Conflict,
            0 if self.with(Usability::LastResort) > 0 => ServiceHealth::LastResort,
            0 => ServiceHealth::Unavailable,
            _ if self.primaries(losses).usable == 0 => ServiceHealth::Standby,
            _ if has_crashes || problems > retired => ServiceHealth::Degraded,
            _ => ServiceHealth::Healthy,
        }
    }
}

impl View {
    /// `None` if this agent has seen none since it started. It outlasts the writer's host, because its server may too.
    fn last_writer(&self, service: &str) -> Option<&WriterReport> {
        self.last_writers.get(&*folded(service))
    }

    /// Call this while the service is available.
    pub(super) fn note_writer(&mut self, service: &Folded) {
        if !self.has_single_writer(service) {
            self.last_writers.remove(service);
            return;
        }
        let mut instances = self.instances_of(service);
        let usable = instances.find(|(node, instance)| self.verdict(node, instance).is_usable());
        let Some((node, instance)) = usable else { return };
        let record = instance.record.read();
        let writer = WriterReport {
            id: record.id.to_owned(),
            node: node.record.name.to_string(),
            address: if record.address.is_empty() {
                node.record.addr.ip().to_string()
            } else {
                record.address.to_owned()
            },
            port: record.port,
        };
        drop(instances);
        self.last_writers.insert(Folded::clone(service), writer);
    }

    /// `None` if the service has no instance.
    pub(super) fn lowest_priority(&self, service: &str) -> Option<u16> {
        self.service(service)?.verdicts.lowest_priority()
    }

    /// What the services have lost.
    pub const fn losses(&self) -> &LossLedger {
        &self.losses
    }

    pub(super) fn losses_of(&self, service: &str) -> Option<&ServiceLosses> {
        self.losses.get(&folded(service))
    }

    /// The time of the service's latest loss, in milliseconds since 1970.
    pub fn last_loss_ms(&self, service: &str) -> Option<u64> {
        self.losses_of(service)?.times_ms().max()
    }

    pub(super) fn vanished(&self, service: &str) -> Option<&VanishedService> {
        self.losses_of(service)?.vanished.as_ref()
    }

    /// The health of a service, and since when it has had it. `None` if the service neither exists nor has vanished.
    pub fn health(&self, service: &str) -> Option<(ServiceHealth, u64)> {
        match self.service(service) {
            Some(service) => Some((service.health, service.health_since_ms)),
            None => Some((ServiceHealth::Vanished, self.vanished(service)?.since_unix_ms)),
        }
    }

    /// The lower-case name and the health of each service, with the vanished ones last.
    pub fn healths(&self) -> impl Iterator<Item = (&Folded, ServiceHealth)> {
        let vanished = self.losses.vanished().map(|(name, _)| (name, ServiceHealth::Vanished));
        self.services.iter().map(|(name, service)| (name, service.health)).chain(vanished)
    }

    /// [`Self::health`] with its reason.
    pub fn health_report(&self, name: &str) -> Option<HealthReport> {
        let (health, since_unix_ms) = self.health(name)?;
        let crashed = self.losses_of(name).map(|losses| &losses.crashes);
        let crashes = crashed.map(|crashed| crashed.reports()).unwrap_or_default();
        let (unnamed, _) = crashed.and_then(|crashed| crashed.unnamed).unwrap_or_default();
        let returned = self.returned_counts(name);
        let (service, reason, counts) = match self.service(name) {
            Some(service) => (
                service.name.to_string(),
                self.explain_health(name, health, &service.verdicts, &returned)
                    + &crash_clauses(&crashes, unnamed),
                service.verdicts.clone(),
            ),
            None => {
                let vanished = self.vanished(name)?;
                (vanished.name.clone(), vanished.reason.clone(), VerdictCounts::default())
            }
        };
        Some(HealthReport {
            service,
            health,
            since_unix_ms,
            reason,
            instances: counts.instances(),
            usable: match health {
                ServiceHealth::LastResort => counts.with(Usability::LastResort),
                _ => counts.with(Usability::Usable),
            },
            returned: returned.returned as u32,
            single_writer: self.has_single_writer(name),
            drained: self.downtime(name).is_some_and(|downtime| downtime.is_in_maintenance()),
            for_other_hosts: counts.is_for_other_hosts(self.has_single_writer(name), self.losses_of(name)),
            last_writer: self.last_writer(name).cloned(),
            crashes,
        })
    }

    /// Like [`Self::health_report`], but an agent that waits for its catalog reports no standby, because it returns none.
    pub fn health_for_callers(&self, name: &str) -> Option<HealthReport> {
        let report = self.health_report(name)?;
        if !self.withholds_standbys(name) {
            return Some(report);
        }
        let reason = "this agent returns no standby without its cluster's catalog".to_owned();
        Some(HealthReport { health: ServiceHealth::Unavailable, usable: 0, returned: 0, reason, ..report })
    }

    /// Whether lookups fail although the service has usable instances.
    pub fn withholds_standbys(&self, name: &str) -> bool {
        !self.catalog_state().is_ready()
            && self.service(name).is_some_and(|service| {
                service.verdicts.with(Usability::Usable) > 0 && service.verdicts.zero.usable == 0
            })
    }

    /// Whether an instance of the service was usable in the `earlier` view, and is now drained for maintenance.
    pub(super) fn has_drained_usable_instance(&self, service: &str, earlier: &Self) -> bool {
        let is_drained = |name: &str, id: &str| {
            let Some(node) = self.node(name) else { return false };
            node.instances.get(id).is_some_and(|instance| {
                self.verdict(node, instance).cause == Some(InstanceCause::Maintenance)
                    && !is_scaled_in(node, instance)
            })
        };
        earlier.instances_of(service).any(|(node, instance)| {
            earlier.verdict(node, instance).is_usable() && is_drained(&node.folded, instance.record.id())
        })
    }

    fn writer_of(&self, service: &str) -> String {
        self.named_instances(service, InstanceVerdict::is_usable)
    }

    fn named_instances(&self, service: &str, is_named: fn(&InstanceVerdict) -> bool) -> String {
        let found =
            self.instances_of(service).filter(|(node, instance)| is_named(&self.verdict(node, instance)));
        let names = found.map(|(node, instance)| format!("{} on {}", instance.record.id(), node.record.name));
        names.take(NAMED_MAX).collect::<Vec<_>>().join(", ")
    }

    /// A clause for each of the first hosts that have removed an instance from lookups.
    fn host_causes(&self, service: &str) -> String {
        let mut clauses: Vec<String> = Vec::new();
        for (node, instance) in self.instances_of(service) {
            let cause = match self.verdict(node, instance).cause {
                Some(InstanceCause::HostFailed) => Some(node.describe_failure().to_owned()),
                Some(InstanceCause::Critical | InstanceCause::NotWriter | InstanceCause::Retired) => {
                    excluding_node_check(node, instance)
                }
                _ => None,
            };
            clauses.extend(cause.map(|cause| format!("; {}: {cause}", node.record.name)));
            clauses.dedup();
            if clauses.len() == NAMED_MAX {
                break;
            }
        }
        clauses.concat()
    }

    fn explain_health(
        &self,
        service: &str,
        health: ServiceHealth,
        verdicts: &VerdictCounts,
        counts: &ReturnedCounts,
    ) -> String {
        let has_single_writer = self.has_single_writer(service);
        match health {
            ServiceHealth::Conflict => {
                let names =
                    self.named_instances(service, |verdict| verdict.cause == Some(InstanceCause::Conflict));
                let last = self.last_writer(service).map(|WriterReport { id, node, .. }| {
                    format!("; the last writer that this agent saw was {id} on {node}")
                });
                format!(
                    "more than one instance passes, so lookups return none: {names}{}",
                    last.unwrap_or_default()
                )
            }
            ServiceHealth::Unavailable if self.awaits_writer(service) => {
                "this agent cannot tell the writer without its cluster's catalog".to_owned()
            }
            ServiceHealth::Unavailable if self.has_writer(service) => {
                format!("the writer serves only its own host: {counts}")
            }
            ServiceHealth::Unavailable if has_single_writer => {
                format!("there is no writer: {counts}{}", self.host_causes(service))
            }
            ServiceHealth::Unavailable | ServiceHealth::Vanished => {
                format!("no instance is usable: {counts}{}", self.host_causes(service))
            }
            ServiceHealth::LastResort => {
                format!("callers get only instances that hang or that nobody can check: {counts}")
            }
            ServiceHealth::Standby => {
                let PriorityCount { priority, registered, .. } = verdicts.primaries(self.losses_of(service));
                let state = if registered == 0 { "registered" } else { "usable" };
                format!(
                    "no instance with priority {priority} is {state}: {counts}{}",
                    self.host_causes(service)
                )
            }
            ServiceHealth::Healthy | ServiceHealth::Degraded if has_single_writer => {
                format!("the writer is {}: {counts}", self.writer_of(service))
            }
            ServiceHealth::Healthy | ServiceHealth::Degraded => counts.to_string(),
        }
    }
}

/// Names the latest crashes, and counts all, including those that are `unnamed`.
fn crash_clauses(crashes: &[CrashReport], unnamed: usize) -> String {
    let (earlier, named) = crashes.split_at(crashes.len().saturating_sub(NAMED_MAX));
    let clause = |CrashReport { node, id, cause, .. }: &CrashReport| format!("{id} on {node} {cause}");
    let mut clauses: Vec<String> = named.iter().map(clause).collect();
    let (all, further) = (crashes.len() + unnamed, earlier.len() + unnamed);
    clauses.extend((further > 0).then(|| format!("and {further} more")));
    match (all, named.len()) {
        (0, _) => String::new(),
        (_, 0) => format!("; {all} crashed"),
        _ => format!("; {all} crashed: {}", clauses.join(", ")),
    }
}

fn is_scaled_in(node: &Node, instance: &Instance) -> bool {
    let mut checks = node.checks.values().chain(instance.checks.values());
    checks.any(|check| {
        check.health() == Health::Maintenance
            && check.record.read().notes.split([' ', ':', ',']).next() == Some(SCALE_IN_REASON)
    })
}

/// A warning excludes an instance only through the veto of a single writer.
fn excluding_node_check(node: &Node, instance: &Instance) -> Option<String> {
    let worst = node.checks.values().max_by_key(|check| check.health())?;
    let state = match worst.health() {
        Health::Critical => "is critical",
        Health::Warning if instance.checks.values().any(Check::is_veto) => "has a warning",
        Health::Passing | Health::Warning | Health::Maintenance => return None,
    };
    Some(format!("the node check {} {state}", worst.record.id()))
}
