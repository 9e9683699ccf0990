//! Prepared queries in the view, and the instances that match them.

use super::lookup::{FoundInstance, LookupRequest};
use super::table::{Instance, Node};
use super::{View, folded};
use crate::model::{NodeKey, PreparedQuery};
use std::sync::Arc;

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
        let request = LookupRequest::prepared(query, None);
        let usable = self.lookup(&request).instances.into_iter().filter(|it| it.is_usable);
        // The result borrows from the request, so find its instances in the view again.
        let in_view = |it: FoundInstance<'_>| {
            let node = self.nodes.get(&**it.instance.node)?;
            Some((node, node.instances.get(it.record.id)?))
        };
        usable.filter_map(in_view).collect()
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
