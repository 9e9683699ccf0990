//! Reads linked clusters for the agent's servers, and chooses the one that answers a query.

use crate::model::ClusterPart;
use crate::node::request::{Request, RequestError};
use crate::view::{ClusterFailover, LookupRequest, View, ViewReader};
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// The name that stands for the nearest cluster with matching instances.
pub(crate) const ANY: &str = "any";

/// Reads this cluster and the linked ones.
#[derive(Debug, Clone)]
pub(crate) struct ClusterReader {
    view: ViewReader,
    requests: mpsc::Sender<Request>,
}

/// The cluster that answers a query.
#[derive(Debug)]
pub(crate) struct Chosen {
    /// Its name; `None` for this cluster.
    pub(crate) cluster: Option<String>,
    /// Its view.
    pub(crate) view: Arc<View>,
    /// Number of other clusters that were asked.
    pub(crate) failovers: usize,
}

impl ClusterReader {
    pub(crate) const fn new(view: ViewReader, requests: mpsc::Sender<Request>) -> Self {
        Self { view, requests }
    }

    /// Reads this cluster.
    pub(crate) const fn own(&self) -> &ViewReader {
        &self.view
    }

    /// Reads a linked cluster, once all of `part` has arrived.
    pub(crate) async fn read(
        &self,
        cluster: &str,
        part: Option<ClusterPart>,
    ) -> Result<ViewReader, RequestError> {
        let (reply, reader) = oneshot::channel();
        let request = Request::ReadCluster(cluster.to_owned(), part, reply);
        self.requests.send(request).await.map_err(|_| RequestError::ShuttingDown)?;
        reader.await.map_err(|_| RequestError::ShuttingDown)?
    }

    /// Reads a linked cluster, once it has sent all instances that `request` can depend on.
    pub(crate) async fn read_for(
        &self,
        cluster: &str,
        request: &LookupRequest,
    ) -> Result<ViewReader, RequestError> {
        let mut services = request.services();
        let reader = self.read(cluster, services.next().map(ClusterPart::service)).await?;
        for service in services {
            // A link carries a limited number of whole services, and most readings of a dotted name are none.
            if reader.load().service(service).is_some() {
                self.read(cluster, Some(ClusterPart::service(service))).await?;
            }
        }
        Ok(reader)
    }

    /// Chooses the first cluster with a usable instance for `request`: this one, or one of its failover. If there is
    /// none, this one. A cluster that withholds its writer ends the search too.
    ///
    /// Fails if there is none but a cluster could not be read, as before the first contact with it. An empty result would
    /// make callers drop the instances that they have. This ends when the cluster is skipped for its silence.
    pub(crate) async fn choose(&self, request: &LookupRequest) -> Result<Chosen, RequestError> {
        let own = self.view.load();
        // Another cluster is a standby too.
        let unknown = RequestError::Busy("the agent is still catching up with its own cluster");
        let mut unread = (!own.can_answer_lookup(request)).then_some(unknown);
        if let Some(error) = unread.take_if(|_| !own.catalog_state().is_ready()) {
            return Err(error);
        }
        let mut failovers = 0;
        let others = fallbacks(&own, &request.failover);
        if !others.is_empty() && own.needs_other_cluster(request) && !own.withholds_writer(request) {
            for cluster in others {
                failovers += 1;
                match self.read_for(&cluster, request).await.map(|reader| reader.load()) {
                    Ok(view) if view.has_usable(request) => {
                        return Ok(Chosen { cluster: Some(cluster), view, failovers });
                    }
                    Ok(view) if !view.can_answer_lookup(request) => {
                        unread =
                            Some(RequestError::Busy("the agent is still catching up with a linked cluster"));
                        if view.withholds_writer(request) {
                            break;
                        }
                    }
                    Ok(view) if view.withholds_writer(request) => {
                        return Ok(Chosen { cluster: Some(cluster), view, failovers });
                    }
                    Ok(_) | Err(RequestError::UnknownCluster(_)) => {}
                    Err(error) => unread = Some(error),
                }
            }
            // A hung instance is still better than an error.
            if own.has_usable(request) && own.can_answer_lookup(request) {
                unread = None;
            }
        }
        unread.map_or(Ok(Chosen { cluster: None, view: own, failovers }), Err)
    }
}

/// The linked clusters that a request tries if this one has no matching instance, in order.
fn fallbacks(own: &View, failover: &ClusterFailover) -> Vec<String> {
    let usable = own.usable_clusters();
    let mut names: Vec<String> = usable.iter().take(failover.nearest as usize).cloned().collect();
    for name in failover.named.iter().filter(|name| usable.contains(name)) {
        if !names.contains(name) {
            names.push(name.clone());
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::NodeKey;
    use crate::view::{LinkedCluster, ViewBuilder};
    use std::time::Duration;

    #[test]
    fn asks_near_clusters_first_and_leaves_out_silent_ones() {
        let (mut builder, reader) = ViewBuilder::new("us".to_owned(), NodeKey(1), 1);
        let linked = |name: &str, rtt_ms, silent_since_unix_ms| LinkedCluster {
            name: name.to_owned(),
            silent_since_unix_ms,
            rtt: Some(Duration::from_millis(rtt_ms)),
            live: 3,
            services: 1,
            speakers: Vec::new(),
            through: Vec::new(),
            is_stale: false,
        };
        builder.set_clusters(vec![
            linked("ap", 200, None),
            linked("eu", 80, None),
            linked("sa", 1, Some(1_000)),
            linked("af", 90, Some(85_000)),
        ]);
        builder.set_briefly_silent(&["af".to_owned()]);
        builder.publish();
        let names = |failover: &ClusterFailover| fallbacks(&reader.load(), failover);
        assert_eq!(
            names(&ClusterFailover::ANY),
            ["eu", "ap", "af"],
            "a short silence may be a lost datagram"
        );
        let mut failover = ClusterFailover::default();
        assert_eq!(names(&failover), [""; 0]);
        failover.nearest = 1;
        failover.named = ["ap", "eu", "sa", "mars"].map(str::to_owned).to_vec();
        assert_eq!(names(&failover), ["eu", "ap"]);
    }
}
