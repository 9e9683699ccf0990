//! Other clusters that this one has links with.

use super::View;
use std::net::SocketAddr;
use std::time::Duration;

/// A linked cluster, as the speakers of this one know it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkedCluster {
    /// Its name.
    pub name: String,
    /// When it was last heard, in milliseconds since 1970. `None` while it is heard.
    pub silent_since_unix_ms: Option<u64>,
    /// Time for a datagram from the nearest speaker of this cluster to it and back.
    pub rtt: Option<Duration>,
    /// Number of its live members.
    pub live: u32,
    /// Number of the services that it exports to this cluster.
    pub services: u32,
    /// Its speakers: their names and addresses.
    pub speakers: Vec<(String, SocketAddr)>,
    /// The nodes of this cluster that speak with it.
    pub through: Vec<String>,
    /// It has been silent for so long that nothing in it counts as passing any more.
    pub is_stale: bool,
}

impl View {
    /// The linked clusters, ordered by name.
    pub fn clusters(&self) -> &[LinkedCluster] {
        &self.clusters
    }

    /// A linked cluster by its name.
    pub fn cluster(&self, name: &str) -> Option<&LinkedCluster> {
        self.clusters.iter().find(|cluster| cluster.name == name)
    }

    /// The linked clusters that failover can choose, the nearest first.
    pub fn usable_clusters(&self) -> Vec<String> {
        let is_usable = |cluster: &&LinkedCluster| {
            !cluster.is_stale
                && (cluster.silent_since_unix_ms.is_none() || self.briefly_silent.contains(&cluster.name))
        };
        self.nearest_clusters().into_iter().filter(is_usable).map(|cluster| cluster.name.clone()).collect()
    }

    /// The linked clusters, the nearest first. Silent ones come last.
    pub fn nearest_clusters(&self) -> Vec<&LinkedCluster> {
        let mut clusters: Vec<&LinkedCluster> = self.clusters.iter().collect();
        clusters.sort_by_key(|it| (it.silent_since_unix_ms.is_some(), it.rtt.is_none(), it.rtt, &it.name));
        clusters
    }
}
