//! Says whether callers on this host get an instance: in `shoal/routing`, and in streams with `?routing`.

use crate::serve::api::call::Call;
use crate::serve::api::call::reply::{HandlerResult, json};
use crate::serve::history::{InstanceState, port_finding, routing_of};
use crate::view::{
    Folded, Health, Instance, LookupRequest, Node, RoutedInstance, View, fold, pair_instances,
};
use shoal_types::api::{Routing, RoutingRow};
use shoal_types::{InstanceCause, Usability};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Whether the health of an instance alone would mislead: it is usable but excluded, or a last resort.
fn is_exception(routed: &RoutedInstance) -> bool {
    routed.is_returned() != routed.node.instance_health(&routed.instance).is_usable()
}

const fn has_cause(routed: &RoutedInstance) -> bool {
    routed.exclusion.is_some() || routed.cause.is_some()
}

fn row(routed: &RoutedInstance) -> RoutingRow {
    let mut row = RoutingRow::from(InstanceState::from(routed));
    row.routing.port_check = port_finding(&routed.node, &routed.instance);
    row.last_resort = routed.health.is_usable() && row.routing.verdict == Usability::LastResort;
    row
}

pub(crate) fn list(call: &Call) -> HandlerResult {
    let view = call.app.view.load();
    let (service, node) = (call.query.get("service"), call.query.get("node"));
    let tags: Vec<String> = call.query.all("tag").map(str::to_owned).collect();
    let services: BTreeSet<Folded> = match (service, node) {
        ("", "") => view.services().map(|it| fold(it.name.as_str())).collect(),
        ("", node) => view
            .node(node)
            .iter()
            .flat_map(|it| it.instances.values())
            .map(|it| fold(it.record.name()))
            .collect(),
        (service, _) => BTreeSet::from([fold(service)]),
    };
    let is_listed = |it: &RoutedInstance| {
        (node.is_empty() || it.instance.node.eq_ignore_ascii_case(node))
            && (!call.query.has("exceptions") || is_exception(it))
            && (!call.query.has("causes") || has_cause(it))
    };
    let look_up = |service: &Folded| {
        let mut request = LookupRequest::new(service, Some(view.scope_for(None)));
        (request.tags, request.only_passing) = (tags.clone(), call.query.has("passing"));
        view.routing_for_callers(&request)
    };
    let routed = services.iter().flat_map(look_up).filter(is_listed);
    json(&routed.map(|it| row(&it)).collect::<Vec<_>>(), call.pretty())
}

/// The routing of single instances in one view. It looks up each service once.
pub(crate) struct RoutingCache {
    view: Arc<View>,
    /// The instances with a cause, by service, and then by node and ID.
    causes: BTreeMap<Folded, BTreeMap<(Folded, String), RoutedInstance>>,
}

impl RoutingCache {
    pub(crate) const fn new(view: Arc<View>) -> Self {
        Self { view, causes: BTreeMap::new() }
    }

    /// `health` may come from an earlier view.
    pub(crate) fn of(&mut self, node: &Node, instance: &Instance, health: Health) -> Routing {
        let place = |it: &Instance| (Folded::clone(&it.node), it.record.id().to_owned());
        let causes = self.causes.entry(fold(instance.record.name())).or_insert_with_key(|service| {
            let routed = self.view.routing(service).into_iter().filter(has_cause);
            routed.map(|it| (place(&it.instance), it)).collect()
        });
        let current = causes.get(&place(instance)).map(|it| (it, it.node.instance_health(&it.instance)));
        let (exclusion, cause) = match (current, health) {
            (Some((routed, now)), _) if now == health => (routed.exclusion, routed.cause),
            (Some((routed, now)), _) if now.is_usable() && health.is_usable() => (routed.exclusion, None),
            (_, Health::Passing | Health::Warning) => (None, None),
            (_, Health::Critical) => (Some(InstanceCause::Critical), None),
            (_, Health::Maintenance) => (Some(InstanceCause::Maintenance), None),
        };
        routing_of(node, instance, Routing::new(exclusion, cause))
    }
}

fn changed_services(before: &View, after: &View, service: Option<&Folded>) -> BTreeSet<Folded> {
    match service {
        Some(name) if before.ranks_index(name) == after.ranks_index(name) => BTreeSet::new(),
        Some(name) => BTreeSet::from([Folded::clone(name)]),
        None => after.rerouted_since(before),
    }
}

/// The number of instances that [`rerouted`] reads.
pub(crate) fn rerouted_size(before: &View, after: &View, service: Option<&Folded>) -> usize {
    changed_services(before, after, service).iter().map(|name| after.size_of(name)).sum()
}

/// The instances that lookups treat differently although their health is the same, which no change reports.
pub(crate) fn rerouted(before: &View, after: &View, service: Option<&Folded>) -> Vec<RoutingRow> {
    let mut rows = Vec::new();
    for name in changed_services(before, after, service) {
        let [old, new] = [before, after].map(|view| view.routing(&name));
        let pairs = pair_instances(&old, &new).filter_map(|(old, new)| old.zip(new));
        let health = |it: &RoutedInstance| it.node.instance_health(&it.instance);
        rows.extend(
            pairs
                .filter(|(old, new)| old.exclusion != new.exclusion && health(old) == health(new))
                .map(|(_, new)| row(new)),
        );
    }
    rows
}
