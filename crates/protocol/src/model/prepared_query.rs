use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A query for instances that has a name. Clients ask for the name, so operators can change what it stands for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedQuery {
    /// Its name.
    pub name: String,
    /// The service that it asks for.
    pub service: String,
    /// Tags that instances must have, or must not have if a `!` precedes the tag.
    pub tags: Vec<String>,
    /// Leave out instances with a warning. Critical ones are always left out.
    pub only_passing: bool,
    /// Sort by distance from this node: `_agent` for the agent that is asked, or empty for a random order.
    pub near: String,
    /// Metadata that nodes must have.
    pub node_meta: BTreeMap<String, String>,
    /// Metadata that instances must have.
    pub service_meta: BTreeMap<String, String>,
    /// Number of linked clusters to ask, the nearest first, if this one has no matching instance.
    pub nearest_clusters: u32,
    /// Clusters to ask after these, in this order.
    pub clusters: Vec<String>,
    /// Time for which DNS clients may keep the answer, in seconds. `None` for that of the service.
    pub ttl_s: Option<u32>,
}

impl PreparedQuery {
    /// Whether it tries other clusters if its own one has no usable instance.
    pub const fn fails_over(&self) -> bool {
        self.nearest_clusters > 0 || !self.clusters.is_empty()
    }
}
