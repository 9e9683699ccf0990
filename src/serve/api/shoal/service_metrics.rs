//! The metrics of single services. Anybody who registers chooses their labels, so their number is limited.

use crate::model::ServiceHealth;
use crate::view::{Exposition, Folded, Health, View, fold};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Services with metrics of their own.
const SERVICES_MAX: usize = 1_000;
/// Other hosts' services keep their downtime counters for this long after an outage.
const OUTAGE_SHOWN_MS: u64 = 3_600_000;
const HEALTHS: [Health; 4] = [Health::Passing, Health::Warning, Health::Critical, Health::Maintenance];

/// The services that have metrics. Unless it is `None`, those that are not healthy always have the metric of their health, because
/// no host may be left that would export it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ServiceMetrics {
    None,
    /// Those with an instance on this host.
    #[default]
    Local,
    All,
}

/// Instances by health, in the order of [`HEALTHS`].
type HealthCounts = [usize; HEALTHS.len()];

fn count(counts: &mut HealthCounts, health: Health) {
    counts.iter_mut().zip(HEALTHS).for_each(|(count, of)| *count += usize::from(of == health));
}

impl ServiceMetrics {
    pub(crate) fn expose(self, view: &View, out: &mut Exposition) {
        if self == Self::None {
            return;
        }
        let own = view.own_member().and_then(|own| view.node(own.record.name.as_str()));
        let instances = own.iter().flat_map(|node| node.instances.values());
        let mut local: BTreeMap<Folded, HealthCounts> =
            instances.map(|it| (fold(it.record.name()), HealthCounts::default())).collect();
        let is_selected = |name: &Folded| match self {
            Self::None => false,
            Self::Local => local.contains_key(name),
            Self::All => view.service(name).is_some(),
        };
        let had_outage = |name: &Folded| {
            view.downtime(name).is_some_and(|downtime| downtime.available_for_ms < OUTAGE_SHOWN_MS)
        };
        let has_health = |name: &Folded, health| health != ServiceHealth::Healthy || is_selected(name);
        let mut listed: Vec<(&Folded, ServiceHealth)> =
            view.healths().filter(|(name, health)| has_health(name, *health) || had_outage(name)).collect();
        let omitted = listed.len().saturating_sub(SERVICES_MAX);
        if omitted > 0 {
            // The alerts need the worst. A conflict has an alert of its own, which no other state would fire.
            listed.sort_by_key(|(name, health)| {
                (
                    *health != ServiceHealth::Conflict,
                    Reverse(*health),
                    !had_outage(name),
                    !local.contains_key(*name),
                )
            });
            listed.truncate(SERVICES_MAX);
        }
        let names: Vec<Folded> =
            listed.iter().map(|(name, _)| Folded::clone(name)).filter(|name| is_selected(name)).collect();
        let with_downtime: Vec<&Folded> = listed
            .iter()
            .map(|(name, _)| *name)
            .filter(|name| is_selected(name) || had_outage(name))
            .collect();
        listed.retain(|(name, health)| has_health(name, *health));
        let in_cluster = |name: Folded| {
            let mut counts = HealthCounts::default();
            for routed in view.routing(&name) {
                count(&mut counts, routed.health);
                if own.is_some_and(|own| Arc::ptr_eq(own, &routed.node)) {
                    count(local.entry(Folded::clone(&name)).or_default(), routed.health);
                }
            }
            (name, counts)
        };
        let services: Vec<(Folded, HealthCounts)> = names.into_iter().map(in_cluster).collect();
        // A part of the catalog says nothing about the health of a service.
        if view.catalog_state().is_ready() {
            for health in ServiceHealth::ALL {
                let count = view.healths().filter(|(_, of)| *of == health).count();
                out.labelled("shoal_services", &[("health", health.as_str())], count);
            }
            for (name, health) in listed {
                out.labelled("shoal_service_health", &[("service", name), ("health", health.as_str())], 1);
            }
            expose_downtime(view, &with_downtime, out);
        }
        let mut write = |metric: &str, service: &str, counts: &HealthCounts| {
            for (health, count) in HEALTHS.iter().zip(counts) {
                out.labelled(metric, &[("service", service), ("status", health.as_str())], count);
            }
        };
        services.iter().for_each(|(name, counts)| write("shoal_service_instances", name, counts));
        for (name, counts) in services.iter().filter_map(|(name, _)| local.get_key_value(name)) {
            write("shoal_local_service_instances", name, counts);
        }
        out.value("shoal_service_metrics_omitted", omitted);
    }
}

fn expose_downtime(view: &View, services: &[&Folded], out: &mut Exposition) {
    let downtimes = || services.iter().map(|name| (name, view.downtime(name).unwrap_or_default()));
    for (name, _) in downtimes().filter(|(_, downtime)| downtime.is_in_maintenance()) {
        out.labelled("shoal_service_maintenance", &[("service", name)], 1);
    }
    for (name, downtime) in downtimes() {
        for (cause, ms) in [("failure", downtime.failure_ms), ("maintenance", downtime.maintenance_ms)] {
            out.labelled(
                "shoal_service_unavailable_seconds_total",
                &[("service", name), ("cause", cause)],
                ms as f64 / 1e3,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::MemberStatus;
    use crate::serve::api::testing::{World, service_record};

    #[tokio::test]
    async fn keeps_the_services_without_a_healthy_instance_if_there_are_too_many() {
        let world = World::new();
        world.node("n2", 2, MemberStatus::Alive);
        world.node("n3", 3, MemberStatus::Failed);
        (0..SERVICES_MAX)
            .for_each(|n| world.service("n2", service_record(&n.to_string(), &format!("s{n}"), &[], 1)));
        world.service("n3", service_record("last", "Z\"z", &[], 1));
        let mut out = Exposition::default();
        ServiceMetrics::All.expose(&world.context.view.load(), &mut out);

        let text = out.into_text();
        assert_eq!(
            text.lines().filter(|line| line.starts_with("shoal_service_instances{")).count(),
            4 * SERVICES_MAX
        );
        assert!(text.contains(r#"{service="z\"z",status="critical"} 1"#));
        assert!(text.ends_with("shoal_service_metrics_omitted 1\n"));
    }

    #[tokio::test]
    async fn downtime_of_another_hosts_service_is_exported_for_an_hour() {
        let world = World::new();
        world.node("n2", 2, MemberStatus::Failed);
        world.service("n2", service_record("db", "db", &[], 1));
        world.edit(|builder| builder.set_clock(1_500));
        world.node("n2", 2, MemberStatus::Alive);
        for (seconds, is_exported) in [(2..3_600, true), (3_600..3_610, false)] {
            world.edit(|builder| {
                seconds.for_each(|second| builder.set_clock(second * 1_000));
                builder.set_unsaved_keys(&[]);
            });
            for (selection, is_exported) in
                [(ServiceMetrics::Local, is_exported), (ServiceMetrics::All, true)]
            {
                let mut out = Exposition::default();
                selection.expose(&world.context.view.load(), &mut out);
                assert_eq!(out.into_text().contains(r#"{service="db",cause="failure"} 1.5"#), is_exported);
            }
        }
    }

    #[tokio::test]
    async fn exports_the_health_of_other_hosts_services_unless_they_are_healthy() {
        let world = World::new();
        for (node, service) in [("n2", "web"), ("n3", "db")] {
            world.node(node, 2, MemberStatus::Alive);
            world.service(node, service_record(service, service, &[], 1));
        }
        world.node("n3", 2, MemberStatus::Left);
        let mut out = Exposition::default();
        ServiceMetrics::Local.expose(&world.context.view.load(), &mut out);

        let text = out.into_text();
        let of_services: Vec<&str> = text.lines().filter(|line| line.contains("{service=")).collect();
        assert_eq!(
            of_services,
            [
                r#"shoal_service_health{service="db",health="vanished"} 1"#,
                r#"shoal_service_unavailable_seconds_total{service="db",cause="failure"} 0"#,
                r#"shoal_service_unavailable_seconds_total{service="db",cause="maintenance"} 0"#
            ]
        );
        assert!(text.contains(r#"shoal_services{health="healthy"} 1"#));
    }
}
