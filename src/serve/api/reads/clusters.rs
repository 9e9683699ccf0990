//! Linked clusters: reads with `?dc=NAME`, and the list of links.
//!
//! A linked cluster has a view like this one. Its reads are answered by an [`App`] of its own around that view, so
//! every endpoint, blocking query and event stream works for it without knowing.

use super::lookups::{self, HealthListing};
use super::topics::{IndexScope, TopicSubscription};
use crate::model::{ClusterLink, ClusterPart, ClusterSpeaker};
use crate::node::request::{Request, RequestError};
use crate::serve::api::App;
use crate::serve::api::access::Caller;
use crate::serve::api::call::Call;
use crate::serve::api::call::exchange::refused;
use crate::serve::api::call::query::wanted_cluster;
use crate::serve::api::call::query::{QueryString, ReadOptions, WaitLimits, check_datacenter};
use crate::serve::api::call::reply::{Failure, HandlerResult, json};
use crate::serve::clusters::ANY;
use crate::view::{ClusterFailover, View};
use futures_util::future::{select, select_all};
use http::HeaderMap;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// How often a waiting request chooses its cluster again even if nothing has changed. That keeps the other clusters
/// sending its service.
const CHOOSE_EVERY: Duration = Duration::from_secs(5);
/// How often those who wait look whether a link has come or gone. Time alone makes a silent cluster unusable.
const LINKS_EVERY: Duration = Duration::from_millis(500);

/// What answers for each linked cluster that was read.
#[derive(Default)]
pub(crate) struct Clusters(Mutex<BTreeMap<String, Arc<App>>>);

/// Whether an endpoint can read a linked cluster, and which part of that cluster it then needs as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClusterScope {
    /// It reads only its own cluster.
    Own,
    /// The service in the path, with the parameters of `health/service`.
    Health,
    /// The same with the parameters of `catalog/service`.
    Catalog,
    /// The same with the parameters that all reads have.
    Checks,
    /// The service in the parameter `service`, if there is one.
    Parameter,
    Nodes,
    /// Whatever has arrived.
    All,
}

/// What answers a request.
pub(crate) struct AskedCluster {
    pub(crate) app: Arc<App>,
    pub(crate) query: QueryString,
    /// Whether the request leaves the choice of the cluster to the agent. The next one may get another cluster.
    pub(crate) is_anywhere: bool,
}

impl App {
    /// What answers this request, and its parameters: this value, unless the request names a linked cluster.
    pub(crate) async fn where_asked(
        self: Arc<Self>,
        caller: Caller,
        scope: ClusterScope,
        is_consuls: bool,
        id: &str,
        query: QueryString,
    ) -> Result<AskedCluster, Failure> {
        let here = |app, query| Ok(AskedCluster { app, query, is_anywhere: false });
        let Some(name) = wanted_cluster(&query, &self.info.datacenter) else { return here(self, query) };
        let part = match scope {
            ClusterScope::Own => return here(self, query),
            ClusterScope::Health | ClusterScope::Catalog | ClusterScope::Checks => {
                Some(ClusterPart::service(id))
            }
            ClusterScope::Parameter => {
                Some(query.get("service")).filter(|name| !name.is_empty()).map(ClusterPart::service)
            }
            ClusterScope::Nodes => Some(ClusterPart::Nodes),
            ClusterScope::All => None,
        };
        let is_linked = self.view.load().cluster(name).is_some();
        if name == ANY
            && !is_linked
            && let Some(ClusterPart::Service(service)) = &part
        {
            let app = self.nearest(caller, scope, service, &query).await?;
            // The wait is over, and the index that it was for may be that of another cluster.
            let query = query.with("datacenter", &app.info.datacenter).with("index", "0");
            return Ok(AskedCluster { app, query, is_anywhere: true });
        }
        if !is_linked {
            // Consul's endpoints refuse unknown clusters themselves, after their other parameters.
            if name != ANY && !is_consuls {
                check_datacenter(&query, &self.info.datacenter)?;
            }
            return here(self, query);
        }
        here(self.of_cluster(name, part).await?, query)
    }

    /// What answers for the nearest cluster with usable instances that match the request. A blocking query waits until its index
    /// is no longer that of the answer: the service changed in that cluster, or another cluster is chosen.
    async fn nearest(
        self: &Arc<Self>,
        caller: Caller,
        scope: ClusterScope,
        service: &str,
        query: &QueryString,
    ) -> Result<Arc<Self>, Failure> {
        let limits = &self.info.limits;
        let limits = WaitLimits { default: limits.wait_default, max: limits.wait_max };
        // The handler checks the headers.
        let options = ReadOptions::parse(query, &HeaderMap::new(), ANY, limits)?;
        let (mut request, question) = match scope {
            ClusterScope::Health => {
                (lookups::of_health(service, query, &options)?, HealthListing::of(query).index_scope(service))
            }
            ClusterScope::Catalog => (lookups::of_catalog(service, &options)?, IndexScope::Service(service)),
            ClusterScope::Checks
            | ClusterScope::Parameter
            | ClusterScope::Own
            | ClusterScope::Nodes
            | ClusterScope::All => (lookups::of_options(service, &options), IndexScope::Service(service)),
        };
        request.failover = ClusterFailover::ANY;
        let (known, wait) = (options.index, options.wait);
        let part = Some(ClusterPart::service(service));
        let deadline = Instant::now() + self.shorten(wait);
        let mut permit = None;
        loop {
            let mut all = vec![Arc::clone(self)];
            let linked = self.usable_clusters();
            for name in linked.iter().filter(|_| known != 0) {
                // A cluster that was silent until now is asked again later.
                all.extend(self.of_cluster(name, part.clone()).await);
            }
            let seats: Vec<TopicSubscription> =
                all.iter().map(|app| app.topics.register(question, &app.view)).collect();
            // Register for the wake-ups before choosing. Otherwise a change between the two steps would be missed.
            let mut woken: Vec<_> = seats.iter().map(|seat| Box::pin(seat.woken())).collect();
            for woken in &mut woken {
                woken.as_mut().enable();
            }
            let chosen = self.reader().choose(&request).await.map_err(refused)?;
            let is_over = Instant::now() >= deadline || seats.iter().any(TopicSubscription::is_closed);
            if known == 0 || question.index(&chosen.view) != known || is_over {
                return match &chosen.cluster {
                    Some(name) => self.of_cluster(name, part).await,
                    None => Ok(Arc::clone(self)),
                };
            }
            let permit = match &mut permit {
                Some(permit) => permit,
                None => permit.insert(self.waiter_permit(caller)?),
            };
            // An error means that the time is over.
            let changed = select(select_all(woken), Box::pin(self.links_differ_from(linked)));
            let changed = std::pin::pin!(timeout_at(deadline.min(Instant::now() + CHOOSE_EVERY), changed));
            drop(self.wait_with(permit, changed).await?);
        }
    }

    /// The linked clusters that can be chosen now, the nearest first.
    pub(crate) fn usable_clusters(&self) -> Vec<String> {
        self.view.load().usable_clusters()
    }

    /// Returns when [`Self::usable_clusters`] are others than `known`. Without any links it never does.
    pub(crate) async fn links_differ_from(&self, mut known: Vec<String>) {
        if self.view.load().clusters().is_empty() {
            return std::future::pending().await;
        }
        known.sort();
        loop {
            tokio::time::sleep(LINKS_EVERY).await;
            let mut current = self.usable_clusters();
            current.sort();
            if current != known {
                return;
            }
        }
    }

    /// What answers for a linked cluster, once all of `part` has arrived.
    pub(crate) async fn of_cluster(
        &self,
        name: &str,
        part: Option<ClusterPart>,
    ) -> Result<Arc<Self>, Failure> {
        let view = self.reader().read(name, part).await.map_err(refused)?;
        let mut known = self.clusters.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(app) = known.get(name).filter(|app| app.view.is_same(&view)) {
            return Ok(Arc::clone(app));
        }
        let app = Arc::new(self.for_cluster(name, view));
        // Forget clusters that are no longer linked.
        let linked = self.view.load();
        known.retain(|name, _| linked.cluster(name).is_some());
        known.insert(name.to_owned(), Arc::clone(&app));
        Ok(app)
    }
}

/// The names of this cluster and of the linked ones, the nearest first.
pub(crate) fn names(call: &Call) -> HandlerResult {
    let view = call.app.view.load();
    let linked = view.nearest_clusters().into_iter().map(|cluster| cluster.name.as_str());
    let all: Vec<&str> = std::iter::once(call.app.info.datacenter.as_str()).chain(linked).collect();
    json(&all, call.pretty())
}

/// The linked clusters, with the traffic of this host's own links.
pub(crate) async fn links(call: &Call) -> HandlerResult {
    let (reply, counts) = oneshot::channel();
    let gone = || refused(RequestError::ShuttingDown);
    call.app.requests.send(Request::Links(reply)).await.map_err(|_| gone())?;
    let counts = counts.await.map_err(|_| gone())?.map_err(refused)?;
    let view: Arc<View> = call.app.view.load();
    let mut links: BTreeMap<String, ClusterLink> = BTreeMap::new();
    for cluster in view.clusters() {
        let speakers = cluster.speakers.iter();
        let link = ClusterLink {
            cluster: cluster.name.clone(),
            is_heard: cluster.silent_since_unix_ms.is_none(),
            // Speakers are known from the first contact on.
            silent_since_unix_ms: cluster
                .silent_since_unix_ms
                .filter(|_| cluster.live > 0 || !cluster.speakers.is_empty()),
            is_stale: cluster.is_stale,
            rtt_ms: cluster.rtt.map(|rtt| rtt.as_secs_f64() * 1_000.0),
            members: cluster.live,
            services: cluster.services,
            speakers: speakers
                .map(|(node, addr)| ClusterSpeaker { node: node.clone(), address: addr.to_string() })
                .collect(),
            through: cluster.through.clone(),
            here: None,
        };
        links.insert(cluster.name.clone(), link);
    }
    for counts in counts {
        let link = links.entry(counts.cluster.clone()).or_default();
        link.cluster.clone_from(&counts.cluster);
        link.here = Some(counts);
    }
    json(&links.into_values().collect::<Vec<_>>(), call.pretty())
}
