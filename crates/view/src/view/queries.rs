//! Prepared queries in the view, and the instances that match them.

use super::table::{Instance, Node};
use super::{View, folded};
use crate::model::{Health, NodeKey, PreparedQuery, Rtt};
use std::sync::Arc;
use std::time::Duration;

/// The queries that nodes have defined under one name, ordered by node. All agents use the first.
pub(super) type QueryDefinitions = Arc<[(NodeKey, Arc<PreparedQuery>)]>;

impl View {
    /// All prepared queries, ordered by their lower-case names.
    pub fn queries(&self) -> impl Iterator<Item = &Arc<PreparedQuery>> {
        self.queries.values().filter_map(|defined| defined.first().map(|(_, query)| query))
    }

    /// Index of the list of prepared queries.
    pub fn queries_index(&self) -> u64 {
        self.queries_index
    }

    /// A prepared query by its name, ignoring case.
    pub fn query(&self, name: &str) -> Option<&Arc<PreparedQuery>> {
        self.queries.get(&*folded(name))?.first().map(|(_, query)| query)
    }

    /// The instances that match a query, the nearest first if it asks for that.
    pub fn matching(&self, query: &PreparedQuery) -> Vec<(&Arc<Node>, &Arc<Instance>)> {
        let last_resort = self.is_last_resort(&query.service);
        let matches = |node: &Node, instance: &Instance| {
            let is_usable = match node.health_of(instance, last_resort) {
                Health::Passing => true,
                Health::Warning => !query.only_passing || last_resort,
                Health::Critical | Health::Maintenance => false,
            };
            let text = instance.record.read();
            let has_tag = |tag: &str| text.tags.iter().any(|own| own.eq_ignore_ascii_case(tag));
            is_usable
                && query.tags.iter().all(|tag| match tag.strip_prefix('!') {
                    Some(tag) => !has_tag(tag),
                    None => has_tag(tag),
                })
                && query.node_meta.iter().all(|(key, value)| node.record.tags.get(key) == Some(value))
                && query
                    .service_meta
                    .iter()
                    .all(|(key, value)| text.meta.contains(&(key.as_str(), value.as_str())))
        };
        let found = self.instances_of(&query.service);
        let mut found: Vec<_> = found.filter(|(node, instance)| matches(node, instance)).collect();
        let near = match query.near.as_str() {
            "" => None,
            "_agent" => self.own_member(),
            name => self.member(name),
        };
        if let Some(near) = near {
            found.sort_by_cached_key(|(node, _)| {
                let member = self.member(node.record.name.as_str());
                member.and_then(|member| self.rtt_between(near, member)).map_or(Duration::MAX, Rtt::time)
            });
        }
        found
    }

    /// The same view with only those instances of the query's service that match it.
    pub fn narrowed(&self, query: &PreparedQuery) -> Self {
        let matching: Vec<Arc<Instance>> =
            self.matching(query).into_iter().map(|(_, instance)| Arc::clone(instance)).collect();
        let mut view = self.clone();
        let name = folded(&query.service);
        if let Some(service) = view.services.get_mut(&*name) {
            let service = Arc::make_mut(service);
            service.instances = super::PlaceSet::new();
            matching.into_iter().for_each(|instance| service.instances.insert(instance));
        }
        view
    }
}
