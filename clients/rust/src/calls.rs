use super::answers::{Instance, Key, Member, Rtt, ServiceInstance, Status, Trouble};
use super::resolve::RankedInstance;
use super::transport::{AgentConnection, ClientRequest};
use super::trust::Trust;
use super::{Address, Error, Registration, Service, Watch};
use crate::model::{Check, CheckStatus};
use bytes::Bytes;
use http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::json;
use shoal_types::InstanceCause;
use shoal_types::api::KeyCensus;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::sync::Arc;
use std::time::Duration;

/// Maximum time for an answer. The agent answers from memory, so this only ends a call that hangs.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a blocking query waits for a change.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(CALL_TIMEOUT.as_secs() / 2);
/// Maximum time for slow calls: joining waits for other hosts, and leaving waits until they are informed.
const SLOW_CALL_TIMEOUT: Duration = Duration::from_secs(90);

/// Encodes everything but the unreserved characters of RFC 3986 (section 2.3); `/` is encoded as well.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

pub(super) fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

/// Which instances of a service to list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Query {
    /// Only instances whose checks all pass; a warning excludes an instance.
    pub passing: bool,
    /// Only instances that have all of these tags.
    pub tags: Vec<String>,
    /// Only instances on this node.
    pub node: Option<String>,
    /// Sort by distance from this node; `_agent` is the node of the answering agent.
    pub near: Option<String>,
}

impl Query {
    fn encoded(&self) -> String {
        let mut pairs: Vec<String> = Vec::new();
        if self.passing {
            pairs.push("passing=true".to_owned());
        }
        pairs.extend(self.tags.iter().map(|tag| format!("tag={}", encode(tag))));
        pairs.extend(self.near.iter().map(|near| format!("near={}", encode(near))));
        if pairs.is_empty() { String::new() } else { format!("?{}", pairs.join("&")) }
    }
}

fn ranked_path(name: &str, query: &Query) -> String {
    let mut path =
        format!("/v1/health/service/{}?ranked{}", encode(name), query.encoded().replacen('?', "&", 1));
    path.extend(query.node.iter().map(|node| format!("&node={}", encode(node))));
    path
}

fn port_parameter(port: Option<&str>) -> String {
    port.map(|port| format!("&port={}", encode(port))).unwrap_or_default()
}

/// A client of one agent. Cloning is cheap, and clones share a connection.
///
/// Creating a client does no I/O: the first call connects, and a later call reconnects if the connection
/// broke. Once the agent has answered on its socket, calls wait up to 2 s for an announced restart.
/// Calls need a Tokio runtime with I/O and time enabled.
///
/// ```no_run
/// # async fn example() -> Result<(), shoal_client::Error> {
/// use shoal_client::{Client, Query};
///
/// let shoal = Client::connect_default()?;
/// for instance in shoal.health("cart", &Query { passing: true, ..Query::default() }).await? {
///     println!("{} on {}", instance.service.id, instance.node.name);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Client {
    pub(super) transport: Arc<AgentConnection>,
    /// The linked cluster to read; `None` for the agent's own.
    pub(super) cluster: Option<Arc<str>>,
}

impl Client {
    /// Creates a client of this host's agent, at [`default_socket_path`](super::default_socket_path). Unless
    /// `SHOAL_SOCKET` names that path, the agent must run as this user or as root, or be the system's agent
    /// at `/run/shoal`. Otherwise calls fail with [`Error::Untrusted`].
    ///
    /// If this user runs no agent, lookups use the system's agent. They keep to the first socket that has answered.
    pub fn connect_default() -> Result<Self, Error> {
        let trust = if super::socket::is_named() { Trust::Anyone } else { Trust::Own };
        Self::with_trust(super::default_socket_path(), trust)
    }

    /// Creates a client of the agent at a socket path or a `tcp://HOST:PORT`; see [`Address::parse`].
    pub fn connect(address: impl AsRef<OsStr>) -> Result<Self, Error> {
        Self::with_trust(address, Trust::Anyone)
    }

    fn with_trust(address: impl AsRef<OsStr>, trust: Trust) -> Result<Self, Error> {
        Ok(Self { transport: Arc::new(AgentConnection::new(Address::parse(address)?, trust)), cluster: None })
    }

    /// Connects through `dialer`, to an agent in a simulation.
    #[doc(hidden)]
    #[must_use]
    pub fn with_dialer(self, dialer: fn() -> std::io::Result<tokio::io::DuplexStream>) -> Self {
        let mut transport = self.transport.with_purpose(None);
        transport.dialer = Some(dialer);
        Self { transport: Arc::new(transport), ..self }
    }

    /// Adds the token that an agent with `http_token_file` requires over TCP.
    pub fn with_token(self, token: &str) -> Result<Self, Error> {
        let (address, trust) = (self.transport.address().clone(), self.transport.trust());
        let transport =
            AgentConnection::new(address, trust).with_retried_outages(self.transport.retries_outages());
        Ok(Self { transport: Arc::new(transport.with_token(token)?), cluster: self.cluster })
    }

    /// Makes calls wait up to 2 s in every outage of the agent: also after a crash or SIGTERM, and over TCP. Use it if a
    /// supervisor restarts the agent and your application has no fallback.
    #[must_use]
    pub fn retry_outages(self) -> Self {
        Self { transport: Arc::new(self.transport.with_purpose(None).with_retried_outages(true)), ..self }
    }

    /// Reads services, instances, nodes and their changes from the cluster `name`, which is linked with the agent's
    /// own one. Calls that change something, and those about the agent itself, still mean this host.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), shoal_client::Error> {
    /// let shoal = shoal_client::Client::connect_default()?;
    /// let carts = shoal.in_cluster("eu").resolve("cart").await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn in_cluster(&self, name: &str) -> Self {
        Self { transport: Arc::clone(&self.transport), cluster: Some(Arc::from(name)) }
    }

    /// The path of a read, with the cluster that it is meant for.
    pub(super) fn located(&self, path: &str) -> String {
        const OF_CLUSTERS: [&str; 8] = [
            "/v1/catalog/",
            "/v1/health/",
            "/v1/coordinate/",
            "/v1/shoal/members",
            "/v1/shoal/routing",
            "/v1/shoal/services",
            "/v1/shoal/troubles",
            "/v1/shoal/watch",
        ];
        match &self.cluster {
            Some(cluster) if OF_CLUSTERS.iter().any(|start| path.starts_with(start)) => {
                let separator = if path.contains('?') { '&' } else { '?' };
                format!("{path}{separator}dc={}", encode(cluster))
            }
            Some(_) | None => path.to_owned(),
        }
    }

    /// The agent's address.
    pub fn address(&self) -> &Address {
        self.transport.address()
    }

    /// Removes and returns the last warning that came with a successful change of this client or its clones: a
    /// deregistration is not saved yet, or a reload needs a restart.
    pub fn take_warning(&self) -> Option<String> {
        self.transport.warning.lock().unwrap_or_else(std::sync::PoisonError::into_inner).take()
    }

    /// The state of the agent's catalog at its last answer, unless that was complete.
    #[doc(hidden)]
    pub fn incomplete_catalog(&self) -> Option<String> {
        self.transport.incomplete.lock().unwrap_or_else(std::sync::PoisonError::into_inner).clone()
    }

    // ---- registrations of this host

    /// Registers an instance, and sends no further heartbeats.
    ///
    /// It replaces the instance with the same id. With a TTL, the call counts as the first
    /// heartbeat: the check gets [`Service::status`], or passing by default, even if it was registered
    /// before. A single writer's check starts as critical instead, and keeps its status if it is registered again.
    /// The program must send further heartbeats; [`Client::keep_alive`] does that in the background.
    pub async fn register(&self, service: Service) -> Result<Registration, Error> {
        let body = service.to_json()?;
        self.put("/v1/agent/service/register?replace-existing-checks=true", Some(&body)).await?;
        let registration = Registration::new(self.clone(), &service);
        if let Some(status) = service.first_heartbeat() {
            // The agent keeps the status of a check that was registered before, so report it again.
            registration.heartbeat_with(status, "").await?;
        }
        Ok(registration)
    }

    /// Removes an instance of this host and its checks.
    pub async fn deregister(&self, id: &str) -> Result<(), Error> {
        self.put(&format!("/v1/agent/service/deregister/{}", encode(id)), None).await
    }

    /// The instances registered on this host, by id.
    pub async fn local_services(&self) -> Result<BTreeMap<String, ServiceInstance>, Error> {
        self.get("/v1/agent/services").await
    }

    /// The checks registered on this host, by id.
    pub async fn local_checks(&self) -> Result<BTreeMap<String, Check>, Error> {
        self.get("/v1/agent/checks").await
    }

    /// Reports the status of one TTL check of this host, by its check id.
    pub async fn heartbeat_check(
        &self,
        check_id: &str,
        status: CheckStatus,
        note: &str,
    ) -> Result<(), Error> {
        let body = json!({"Status": status.as_str(), "Output": note});
        self.put(&format!("/v1/agent/check/update/{}", encode(check_id)), Some(&body)).await
    }

    /// Reports the status of TTL checks of this host and returns their ids. `target` is looked up as an
    /// instance id (check `service:<id>`), then as a check id. If neither exists, the call updates all TTL
    /// checks of the instance or service with that name.
    pub async fn heartbeat(
        &self,
        target: &str,
        status: CheckStatus,
        note: &str,
    ) -> Result<Vec<String>, Error> {
        for id in [format!("service:{target}"), target.to_owned()] {
            match self.heartbeat_check(&id, status, note).await {
                Ok(()) => return Ok(vec![id]),
                Err(e) if e.is_unknown() => {}
                Err(e) => return Err(e),
            }
        }
        let mut updated = Vec::new();
        let checks = self.local_checks().await?;
        // `shoal consul` alone reports the checks of its copies.
        let is_of_copy = |check: &Check| checks.contains_key(&format!("copy:{}", check.service_id));
        for (id, check) in checks.iter().filter(|(_, check)| !is_of_copy(check)) {
            let is_match = check.service_id == target || check.service_name.eq_ignore_ascii_case(target);
            // The agent derives a `_start:` check from the phase of the instance's holder.
            if is_match && check.kind == "ttl" && !id.starts_with("_start:") {
                self.heartbeat_check(id, status, note).await?;
                updated.push(id.clone());
            }
        }
        if updated.is_empty() {
            let message = format!("no TTL check on this host matches {target:?}");
            return Err(Error::Api { status: 404, message });
        }
        Ok(updated)
    }

    /// Puts an instance of this host into maintenance, or takes it out again.
    pub async fn service_maintenance(&self, id: &str, enable: bool, reason: &str) -> Result<(), Error> {
        let path =
            format!("/v1/agent/service/maintenance/{}?enable={enable}&reason={}", encode(id), encode(reason));
        self.put(&path, None).await
    }

    /// Puts this node into maintenance, or takes it out again.
    pub async fn node_maintenance(&self, enable: bool, reason: &str) -> Result<(), Error> {
        self.put(&format!("/v1/agent/maintenance?enable={enable}&reason={}", encode(reason)), None).await
    }

    // ---- the catalog

    /// Every service of the cluster, with the tags of all its instances.
    pub async fn services(&self) -> Result<BTreeMap<String, Vec<String>>, Error> {
        self.get("/v1/catalog/services").await
    }

    /// The names of the agent's own cluster and of those that are linked with it, the nearest first.
    pub async fn clusters(&self) -> Result<Vec<String>, Error> {
        self.get("/v1/catalog/datacenters").await
    }

    /// The cluster to use a service in: the agent's own one if it has a usable instance, else the nearest linked one.
    /// `None` if no cluster has any.
    pub async fn nearest_cluster(&self, service: &str) -> Result<Option<String>, Error> {
        self.nearest_cluster_for(service, &Query::default(), None).await
    }

    /// Like [`Self::nearest_cluster`], for the instances that [`Self::ranked`] compares.
    #[doc(hidden)]
    pub async fn nearest_cluster_for(
        &self,
        service: &str,
        query: &Query,
        port: Option<&str>,
    ) -> Result<Option<String>, Error> {
        #[derive(serde::Deserialize)]
        struct Instance {
            #[serde(rename = "Node")]
            node: Node,
        }
        #[derive(serde::Deserialize)]
        struct Node {
            #[serde(rename = "Datacenter", default)]
            datacenter: String,
        }
        let path = format!("{}{}&dc=any", ranked_path(service, query), port_parameter(port));
        let found: Vec<Instance> = self.get(&path).await?;
        Ok(found.into_iter().next().map(|instance| instance.node.datacenter))
    }

    /// The instances of a service with their checks; empty for an unknown service. With `query.passing`, these are the instances
    /// to call, so waiting standbys and silent hosts are excluded.
    pub async fn health(&self, name: &str, query: &Query) -> Result<Vec<Instance>, Error> {
        let path = format!("/v1/health/service/{}{}", encode(name), query.encoded());
        let mut instances: Vec<Instance> = self.get(&path).await?;
        // These say how lookups from this host treat an instance, and not how healthy it is.
        for instance in &mut instances {
            instance
                .checks
                .retain(|check| InstanceCause::ALL.iter().all(|cause| cause.check_id() != check.id));
        }
        if let Some(node) = &query.node {
            instances.retain(|instance| instance.node.name.eq_ignore_ascii_case(node));
        }
        Ok(instances)
    }

    /// Like [`Self::health`], with the agent's preference among the usable instances. With the name of a `port`, only those
    /// that have it are compared.
    pub async fn ranked(
        &self,
        name: &str,
        query: &Query,
        port: Option<&str>,
    ) -> Result<Vec<RankedInstance>, Error> {
        Ok(self.ranked_after((0, Duration::ZERO), name, query, &port_parameter(port)).await?.0)
    }

    /// What [`Balancer::call`](super::Balancer::call) chooses from, with its index. Waits for at most `wait` while that is `known`.
    #[doc(hidden)]
    pub async fn ranked_for_calls(
        &self,
        (known, wait): (u64, Duration),
        name: &str,
        query: &Query,
        port: Option<&str>,
    ) -> Result<(Vec<RankedInstance>, u64), Error> {
        self.ranked_after((known, wait), name, query, &format!("&prefer=passing{}", port_parameter(port)))
            .await
    }

    /// Waits for at most `wait` while the index of the answer is `known`. Returns the answer with its index. `more` are
    /// further parameters.
    pub(super) async fn ranked_after(
        &self,
        (known, wait): (u64, Duration),
        name: &str,
        query: &Query,
        more: &str,
    ) -> Result<(Vec<RankedInstance>, u64), Error> {
        let mut path = ranked_path(name, query) + more;
        path.extend((known != 0).then(|| format!("&index={known}&wait={}s", wait.as_secs())));
        let (mut found, index): (Vec<RankedInstance>, _) = self.get_with_index(&path).await?;
        found.retain(|it| {
            query.node.as_ref().is_none_or(|node| it.instance.node.name.eq_ignore_ascii_case(node))
        });
        Ok((found, index))
    }

    /// Every check of the cluster.
    pub async fn checks(&self) -> Result<Vec<Check>, Error> {
        self.get("/v1/health/state/any").await
    }

    /// The checks of a service's instances; empty for an unknown service.
    pub async fn service_checks(&self, name: &str) -> Result<Vec<Check>, Error> {
        self.get(&format!("/v1/health/checks/{}", encode(name))).await
    }

    /// The checks that do not pass, with the time when they stopped passing.
    pub async fn troubles(&self) -> Result<Vec<Trouble>, Error> {
        self.get("/v1/shoal/troubles").await
    }

    /// Watches one service. See [`Watch`].
    pub async fn watch(&self, service: &str) -> Result<Watch, Error> {
        Watch::open(self.clone(), &format!("?service={}", encode(service))).await
    }

    /// Like [`Self::watch`] or [`Self::watch_all`], and says for each instance whether lookups return it. For a service,
    /// an event `ranks-changed` reports when only the preference among the instances has changed.
    #[doc(hidden)]
    pub async fn watch_with_routing(&self, service: Option<&str>) -> Result<Watch, Error> {
        let of_service = service.map(|name| format!("service={}&ranks&", encode(name))).unwrap_or_default();
        Watch::open(self.clone(), &format!("?{of_service}routing")).await
    }

    /// Watches everything: members, instances and checks. See [`Watch`].
    pub async fn watch_all(&self) -> Result<Watch, Error> {
        Watch::open(self.clone(), "").await
    }

    /// Like [`Self::watch_all`], but its snapshots have no instances, which can take hundreds of megabytes.
    #[doc(hidden)]
    pub async fn watch_changes(&self) -> Result<Watch, Error> {
        Watch::open(self.clone(), "?snapshot=members").await
    }

    // ---- membership

    /// The nodes this agent knows, including itself.
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        self.get("/v1/shoal/members").await
    }

    /// The round-trip time between two nodes, as far as this agent knows it; `_agent` is the node
    /// that answers.
    pub async fn rtt(&self, a: &str, b: &str) -> Result<Rtt, Error> {
        self.get(&format!("/v1/shoal/rtt?a={}&b={}", encode(a), encode(b))).await
    }

    /// Joins the cluster of the agent at `HOST[:PORT]`.
    pub async fn join(&self, address: &str) -> Result<(), Error> {
        self.put_slow(&format!("/v1/agent/join/{}", encode(address)), true).await
    }

    /// Makes the agent leave its cluster and exit.
    pub async fn leave(&self) -> Result<(), Error> {
        match self.put_slow("/v1/agent/leave", false).await {
            // The agent may exit before its answer arrives. If it no longer runs, the call succeeded.
            Err(Error::Io { .. }) if self.is_gone().await => Ok(()),
            answer => answer,
        }
    }

    /// Ends the agent for a restart. Other hosts keep its instances in use for the agent's `restart_grace`.
    pub async fn stop(&self) -> Result<(), Error> {
        match self.put_slow("/v1/shoal/stop", false).await {
            // As in `leave`.
            Err(Error::Io { .. }) if self.is_gone().await => Ok(()),
            answer => answer,
        }
    }

    /// Marks a failed node as left. With `prune`, also removes it from the list of members.
    pub async fn force_leave(&self, node: &str, prune: bool) -> Result<(), Error> {
        let prune = if prune { "?prune=true" } else { "" };
        self.put_slow(&format!("/v1/agent/force-leave/{}{prune}", encode(node)), true).await
    }

    // ---- keys

    /// The keys of this agent, primary key first.
    pub async fn keyring(&self) -> Result<Vec<Key>, Error> {
        Ok(self.get::<KeyCensus>("/v1/shoal/keyring").await?.with_totals().keys)
    }

    // ---- the agent itself

    /// The agent's own state.
    pub async fn status(&self) -> Result<Status, Error> {
        self.get::<serde_json::Value>("/v1/shoal/status").await.map(Status::from)
    }

    /// The agent's description of itself in Consul's format.
    pub async fn agent_self(&self) -> Result<serde_json::Value, Error> {
        self.get("/v1/agent/self").await
    }

    /// The agent's metrics in the Prometheus text format.
    pub async fn metrics(&self) -> Result<String, Error> {
        let body = self.send(Method::GET, "/metrics", Bytes::new(), true, CALL_TIMEOUT).await?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    /// Makes the agent reload its service files, tags, log level and keyring.
    pub async fn reload(&self) -> Result<(), Error> {
        self.put_slow("/v1/agent/reload", true).await
    }

    // ---- helpers

    async fn is_gone(&self) -> bool {
        // A new connection does not wait for a supervisor to start the agent again.
        let fresh = Self { transport: Arc::new(self.transport.with_purpose(None)), cluster: None };
        matches!(fresh.agent_self().await, Err(Error::NoAgent { .. }))
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        Ok(self.get_with_index(path).await?.0)
    }

    /// The answer to any GET, with its index for a blocking query.
    #[doc(hidden)]
    pub async fn get_with_index<T: DeserializeOwned>(&self, path: &str) -> Result<(T, u64), Error> {
        let call = ClientRequest {
            method: Method::GET,
            path: self.located(path).to_string(),
            body: Bytes::new(),
            repeatable: true,
        };
        let (body, index) = self.transport.call_with_index(&call, CALL_TIMEOUT).await?;
        let read = serde_json::from_slice(&body);
        Ok((
            read.map_err(|e| Error::Protocol {
                request: format!("GET {}", call.path),
                problem: e.to_string(),
            })?,
            index,
        ))
    }

    pub(super) async fn put(&self, path: &str, body: Option<&serde_json::Value>) -> Result<(), Error> {
        let body = body.map_or_else(Bytes::new, |body| Bytes::from(body.to_string()));
        self.exchange(Method::PUT, path, body).await.map(drop)
    }

    /// Sends a request that may be repeated, and returns the body of the answer.
    pub(super) async fn exchange(&self, method: Method, path: &str, body: Bytes) -> Result<Bytes, Error> {
        self.send(method, path, body, true, CALL_TIMEOUT).await
    }

    /// Begins or ends remote drains of a host, and returns the agent's response.
    #[doc(hidden)]
    pub async fn change_drain<T: DeserializeOwned>(
        &self,
        node: &str,
        enable: bool,
        query: &str,
    ) -> Result<T, Error> {
        let method = if enable { Method::PUT } else { Method::DELETE };
        let path = format!("/v1/shoal/drains/{}?{query}", encode(node));
        let request = format!("{method} {path}");
        let body = self.send(method, &path, Bytes::new(), false, SLOW_CALL_TIMEOUT).await?;
        serde_json::from_slice(&body).map_err(|error| Error::Protocol { request, problem: error.to_string() })
    }

    async fn put_slow(&self, path: &str, repeatable: bool) -> Result<(), Error> {
        self.send(Method::PUT, path, Bytes::new(), repeatable, SLOW_CALL_TIMEOUT).await.map(drop)
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        repeatable: bool,
        within: Duration,
    ) -> Result<Bytes, Error> {
        self.transport.call(&ClientRequest { method, path: path.to_owned(), body, repeatable }, within).await
    }
}
