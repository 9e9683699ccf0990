//! The two protocols of a stream: the state of the world, and incremental.
//!
//! Both have one subscription for each type of resource. A response has a nonce, and the client answers it with a
//! request that repeats the nonce and may report an error. The next response of this type follows only then, with
//! everything that changed meanwhile. So a slow client costs no more memory than a fast one. A version is sent once:
//! after a client has rejected it, the resource is sent again when it has changed.
//!
//! This module has no sockets and does not wait. It gets requests and the names of changed resources, and returns
//! responses.

use super::messages::{
    DeltaDiscoveryRequest, DeltaDiscoveryResponse, DiscoveryRequest, DiscoveryResponse, NamedResource,
    RpcStatus, XdsNode,
};
use super::resource::{Resource, ResourceKind, configuration, is_name};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use xxhash_rust::xxh3::Xxh3Default;

/// Maximum number of names that one stream can subscribe to, for all types together.
pub(super) const NAMES_MAX: usize = 8_192;

/// Finds the endpoints of a name; `None` while they are not known yet.
pub(super) type Endpoints<'a> = &'a dyn Fn(&str) -> Option<Resource>;

/// What a request meant, for metrics and the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RequestMeaning {
    /// A subscription, or the answer to a response.
    Accepted,
    /// The client rejected the last response of this type for the given reason.
    Rejected(ResourceKind, String),
    /// The agent has no resources of this type.
    UnknownType(String),
    /// There are more than [`NAMES_MAX`] names.
    TooMany,
}

/// A protocol of xDS.
pub(super) trait XdsSession: Send + 'static {
    type Request: prost::Message + Default + 'static;
    type Response: prost::Message + Default + 'static;

    /// A session for streams on which requests need not name their type, because there is only `kind`.
    fn of(kind: Option<ResourceKind>) -> Self;
    fn client(request: &Self::Request) -> Option<&XdsNode>;
    /// Whether the request says that the client has resources from an earlier stream.
    fn resumes(request: &Self::Request) -> bool;
    fn take(&mut self, request: Self::Request) -> RequestMeaning;
    /// Marks the endpoints of a name as changed.
    fn changed(&mut self, name: Arc<str>);
    /// The next response, if there is one.
    fn respond(&mut self, endpoints: Endpoints<'_>) -> Option<(ResourceKind, Self::Response)>;
    /// The names whose endpoints the client wants to know.
    fn names_of_endpoints(&self) -> impl Iterator<Item = &Arc<str>>;
}

/// The resources of one type that a client wants.
#[derive(Debug, Default)]
struct Subscription {
    /// Their names, each with the version that was sent last.
    names: BTreeMap<Arc<str>, Option<u64>>,
    /// Names whose resource may differ from what was sent.
    changed: BTreeSet<Arc<str>>,
    /// Number of responses. It is the nonce of the last one.
    responses: u64,
    is_unanswered: bool,
    has_asked: bool,
    /// The client waits for a response even if it has nothing new.
    is_owed: bool,
}

/// What is new for a client.
#[derive(Debug, Default)]
struct XdsUpdate {
    resources: Vec<(Arc<str>, Resource)>,
    /// Names that do not exist.
    absent: Vec<Arc<str>>,
}

/// The resource with this name. `Ok(None)` if it does not exist, and `Err` if it is not known yet.
fn find(kind: ResourceKind, name: &str, endpoints: Endpoints<'_>) -> Result<Option<Resource>, ()> {
    match kind {
        _ if !is_name(name) => Ok(None),
        ResourceKind::Endpoints => endpoints(name).map(Some).ok_or(()),
        ResourceKind::Listener | ResourceKind::Route | ResourceKind::Cluster => {
            Ok(Some(configuration(kind, name)))
        }
    }
}

impl Subscription {
    /// Takes the answer to a response. Returns the reason if the client rejected it.
    fn answered(&mut self, nonce: &str, error: Option<RpcStatus>) -> Option<String> {
        let is_last = self.is_unanswered && nonce == self.responses.to_string();
        if !is_last {
            return None;
        }
        self.is_unanswered = false;
        error.map(|error| error.message)
    }

    fn subscribe(&mut self, name: Arc<str>, known: Option<u64>) {
        self.changed.insert(Arc::clone(&name));
        self.names.insert(name, known);
    }

    fn unsubscribe(&mut self, name: &str) {
        self.names.remove(name);
        self.changed.remove(name);
    }

    /// Finds what is new. Names whose resource is not known yet stay marked as changed.
    fn news(&mut self, kind: ResourceKind, endpoints: Endpoints<'_>) -> XdsUpdate {
        let mut news = XdsUpdate::default();
        for name in std::mem::take(&mut self.changed) {
            let Some(sent) = self.names.get_mut(&name) else { continue };
            match find(kind, &name, endpoints) {
                Ok(Some(resource)) if *sent != Some(resource.version) => {
                    *sent = Some(resource.version);
                    news.resources.push((name, resource));
                }
                Ok(Some(_)) => {}
                Ok(None) => news.absent.push(name),
                Err(()) => {
                    self.changed.insert(name);
                }
            }
        }
        news
    }

    /// Begins a response and returns its nonce.
    fn begin_response(&mut self) -> String {
        self.responses += 1;
        self.is_unanswered = true;
        self.is_owed = false;
        self.responses.to_string()
    }

    /// All resources that exist.
    fn all(&self, kind: ResourceKind, endpoints: Endpoints<'_>) -> Vec<(Arc<str>, Resource)> {
        let found = self.names.keys().map(|name| (name, find(kind, name, endpoints)));
        found.filter_map(|(name, found)| Some((Arc::clone(name), found.ok()??))).collect()
    }
}

/// The subscriptions of a client.
#[derive(Debug, Default)]
struct Subscriptions {
    by_kind: BTreeMap<ResourceKind, Subscription>,
    /// The type of requests that do not name one.
    only: Option<ResourceKind>,
}

impl Subscriptions {
    fn kind_of(&self, type_url: &str) -> Option<ResourceKind> {
        match self.only {
            Some(only) if type_url.is_empty() || type_url == only.type_url() => Some(only),
            Some(_) => None,
            None => ResourceKind::of(type_url),
        }
    }

    fn count(&self) -> usize {
        self.by_kind.values().map(|subscription| subscription.names.len()).sum()
    }

    fn changed(&mut self, name: Arc<str>) {
        if let Some(subscription) = self.by_kind.get_mut(&ResourceKind::Endpoints)
            && subscription.names.contains_key(&name)
        {
            subscription.changed.insert(name);
        }
    }

    fn names_of_endpoints(&self) -> impl Iterator<Item = &Arc<str>> {
        let subscription = self.by_kind.get(&ResourceKind::Endpoints);
        subscription.into_iter().flat_map(|it| it.names.keys()).filter(|name| is_name(name))
    }
}

fn show(version: u64) -> String {
    format!("{version:016x}")
}

/// The state of the world: a request names everything that the client wants.
#[derive(Debug, Default)]
pub(super) struct StateOfTheWorld(Subscriptions);

impl XdsSession for StateOfTheWorld {
    type Request = DiscoveryRequest;
    type Response = DiscoveryResponse;

    fn of(kind: Option<ResourceKind>) -> Self {
        Self(Subscriptions { only: kind, ..Subscriptions::default() })
    }

    fn client(request: &DiscoveryRequest) -> Option<&XdsNode> {
        request.node.as_ref()
    }

    fn resumes(request: &DiscoveryRequest) -> bool {
        request.response_nonce.is_empty() && !request.version_info.is_empty()
    }

    fn take(&mut self, request: DiscoveryRequest) -> RequestMeaning {
        let Some(kind) = self.0.kind_of(&request.type_url) else {
            return RequestMeaning::UnknownType(request.type_url);
        };
        let subscription = self.0.by_kind.entry(kind).or_default();
        // The request was sent before the client received the last response. It will answer that one too, and repeat
        // all names.
        if subscription.is_unanswered && request.response_nonce != subscription.responses.to_string() {
            return RequestMeaning::Accepted;
        }
        let rejected = subscription.answered(&request.response_nonce, request.error_detail);
        let names: BTreeSet<Arc<str>> = request.resource_names.into_iter().map(Arc::from).collect();
        subscription.names.retain(|name, _| names.contains(name));
        subscription.changed.retain(|name| names.contains(name));
        for name in names {
            if !subscription.names.contains_key(&name) {
                subscription.subscribe(name, None);
            }
        }
        if !std::mem::replace(&mut subscription.has_asked, true) {
            subscription.is_owed = kind.is_listed_whole();
        }
        match rejected {
            _ if self.0.count() > NAMES_MAX => RequestMeaning::TooMany,
            Some(reason) => RequestMeaning::Rejected(kind, reason),
            None => RequestMeaning::Accepted,
        }
    }

    fn changed(&mut self, name: Arc<str>) {
        self.0.changed(name);
    }

    fn respond(&mut self, endpoints: Endpoints<'_>) -> Option<(ResourceKind, DiscoveryResponse)> {
        for (kind, subscription) in &mut self.0.by_kind {
            if subscription.is_unanswered {
                continue;
            }
            let mut news = subscription.news(*kind, endpoints);
            let is_new = !news.resources.is_empty() || kind.is_listed_whole() && !news.absent.is_empty();
            if !is_new && !subscription.is_owed {
                continue;
            }
            if kind.is_listed_whole() {
                news.resources = subscription.all(*kind, endpoints);
            }
            let mut version = Xxh3Default::new();
            for (_, resource) in &news.resources {
                version.update(&resource.version.to_le_bytes());
            }
            let response = DiscoveryResponse {
                version_info: show(version.digest()),
                resources: news.resources.iter().map(|(_, resource)| resource.to_any(*kind)).collect(),
                type_url: kind.type_url().to_owned(),
                nonce: subscription.begin_response(),
            };
            return Some((*kind, response));
        }
        None
    }

    fn names_of_endpoints(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.names_of_endpoints()
    }
}

/// Incremental: a request names only what the client wants in addition, or no longer.
#[derive(Debug, Default)]
pub(super) struct Incremental(Subscriptions);

impl XdsSession for Incremental {
    type Request = DeltaDiscoveryRequest;
    type Response = DeltaDiscoveryResponse;

    fn of(kind: Option<ResourceKind>) -> Self {
        Self(Subscriptions { only: kind, ..Subscriptions::default() })
    }

    fn client(request: &DeltaDiscoveryRequest) -> Option<&XdsNode> {
        request.node.as_ref()
    }

    fn resumes(request: &DeltaDiscoveryRequest) -> bool {
        !request.initial_resource_versions.is_empty()
    }

    fn take(&mut self, request: DeltaDiscoveryRequest) -> RequestMeaning {
        let Some(kind) = self.0.kind_of(&request.type_url) else {
            return RequestMeaning::UnknownType(request.type_url);
        };
        let subscription = self.0.by_kind.entry(kind).or_default();
        let rejected = subscription.answered(&request.response_nonce, request.error_detail);
        let is_first = !std::mem::replace(&mut subscription.has_asked, true);
        subscription.is_owed |= is_first;
        for name in request.resource_names_unsubscribe {
            subscription.unsubscribe(&name);
        }
        // `*` asks for everything, which the agent does not list.
        for name in request.resource_names_subscribe.into_iter().filter(|name| name != "*") {
            // After a reconnect, the client says which versions it has. A name that it repeats later is sent again.
            let version = request.initial_resource_versions.get(&name).filter(|_| is_first);
            let known = version.and_then(|version| u64::from_str_radix(version, 16).ok());
            subscription.subscribe(Arc::from(name), known);
        }
        match rejected {
            _ if self.0.count() > NAMES_MAX => RequestMeaning::TooMany,
            Some(reason) => RequestMeaning::Rejected(kind, reason),
            None => RequestMeaning::Accepted,
        }
    }

    fn changed(&mut self, name: Arc<str>) {
        self.0.changed(name);
    }

    fn respond(&mut self, endpoints: Endpoints<'_>) -> Option<(ResourceKind, DeltaDiscoveryResponse)> {
        for (kind, subscription) in &mut self.0.by_kind {
            if subscription.is_unanswered {
                continue;
            }
            let news = subscription.news(*kind, endpoints);
            // An empty first response tells the client that it has everything already.
            let is_empty_wanted = subscription.is_owed && subscription.changed.is_empty();
            if news.resources.is_empty() && news.absent.is_empty() && !is_empty_wanted {
                continue;
            }
            let named = |(name, resource): &(Arc<str>, Resource)| NamedResource {
                version: show(resource.version),
                resource: Some(resource.to_any(*kind)),
                name: name.to_string(),
            };
            let response = DeltaDiscoveryResponse {
                resources: news.resources.iter().map(named).collect(),
                type_url: kind.type_url().to_owned(),
                nonce: subscription.begin_response(),
                removed_resources: news.absent.iter().map(ToString::to_string).collect(),
            };
            return Some((*kind, response));
        }
        None
    }

    fn names_of_endpoints(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.names_of_endpoints()
    }
}
