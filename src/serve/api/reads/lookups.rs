//! Translates the parameters of a read of one service into a [`LookupRequest`].

use super::filter::{self, Filter};
use super::shapes::{ServiceEntry, ServiceNode};
use super::topics::IndexScope;
use crate::serve::api::call::query::{QueryString, ReadOptions, parse_passing};
use crate::serve::api::call::reply::Failure;
use crate::view::{LookupRequest, PreferenceScope, View};
use std::net::IpAddr;
use std::sync::Arc;

/// Which of the matching instances `health/service` returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HealthListing {
    /// All, as in Consul. A waiting standby has a critical check, because clients such as Traefik select by checks.
    All,
    /// `?passing`: the best group, by as much of the rule as `prefer_in_passing` allows.
    Passing,
    /// `?preferred`: the best group.
    Preferred,
    /// `?ranked`: all, with their ranks.
    Ranked,
}

impl HealthListing {
    pub(crate) fn of(query: &QueryString) -> Self {
        if query.has("ranked") {
            Self::Ranked
        } else if query.has("preferred") {
            Self::Preferred
        } else if parse_passing(query).unwrap_or(false) {
            Self::Passing
        } else {
            Self::All
        }
    }

    /// What the index of the response covers.
    pub(crate) fn index_scope(self, service: &str) -> IndexScope<'_> {
        if self == Self::All { IndexScope::Service(service) } else { IndexScope::Ranks(service) }
    }

    /// How much of the preference rule applies for a caller at this address.
    pub(crate) fn scope(self, view: &View, caller: Option<IpAddr>) -> PreferenceScope {
        match self {
            Self::All => PreferenceScope::Silence,
            Self::Passing if !view.preference().in_passing => PreferenceScope::Silence,
            Self::Passing | Self::Preferred | Self::Ranked => view.scope_for(caller),
        }
    }
}

/// The request of `health/service`, without a scope.
pub(crate) fn of_health(
    service: &str,
    query: &QueryString,
    options: &ReadOptions,
) -> Result<LookupRequest, Failure> {
    let mut request = of_options(service, options);
    request.only_passing = parse_passing(query)?;
    let filter = Filter::of_read(options, filter::SERVICE_ENTRY)?;
    if !filter.is_empty() {
        request.filter.get_or_insert(Arc::new(move |view, node, instance, last_resort| {
            filter.keeps(&ServiceEntry::new(node, instance, last_resort, view.datacenter()))
        }));
    }
    if matches!(HealthListing::of(query), HealthListing::Preferred | HealthListing::Ranked) {
        let given = |name: &str| Some(query.get(name).to_owned()).filter(|value| !value.is_empty());
        (request.node, request.port) = (given("node"), given("port"));
        request.prefers_passing = query.get("prefer") == "passing";
    }
    Ok(request)
}

/// The request of `catalog/service`.
pub(crate) fn of_catalog(service: &str, options: &ReadOptions) -> Result<LookupRequest, Failure> {
    let mut request = of_options(service, options);
    let filter = Filter::of_read(options, filter::SERVICE_NODE)?;
    if !filter.is_empty() {
        request.filter.get_or_insert(Arc::new(move |view, node, instance, _| {
            filter.keeps(&ServiceNode::new(node, instance, view.datacenter()))
        }));
    }
    Ok(request)
}

/// What all reads of a service have in common.
pub(crate) fn of_options(service: &str, options: &ReadOptions) -> LookupRequest {
    let mut request = LookupRequest::new(service, None);
    request.tags.clone_from(&options.tags);
    request.node_meta.clone_from(&options.node_meta);
    request.near.clone_from(&options.near);
    if !options.peer.is_empty() {
        // There are no peers, so no instance is imported from one.
        request.filter = Some(Arc::new(|_, _, _, _| false));
    }
    request
}
