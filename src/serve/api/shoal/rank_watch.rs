//! Notices when lookups of a service return something else although none of its instances has changed: a host fell
//! silent, this host got another zone, or a zone has too many hosts for its instances.

use crate::view::{HostDoubt, LookupRequest, PreferenceScope, View};
use std::hash::{Hash as _, Hasher as _};
use std::net::IpAddr;
use xxhash_rust::xxh3::Xxh3Default;

/// Tags of a service whose lookups are compared.
const TAGS_MAX: usize = 32;

/// The ranks of one service for one caller.
///
/// The index of the ranks alone would not do: it rises whenever any host with a zone joins or leaves, and those who
/// watch reload a proxy for each event.
#[derive(Debug)]
pub(crate) struct RankWatch {
    caller: Option<IpAddr>,
    index: u64,
    digest: u64,
}

impl RankWatch {
    pub(crate) fn new(view: &View, service: &str, caller: Option<IpAddr>) -> Self {
        Self { caller, index: view.ranks_index(service), digest: digest(view, service, caller) }
    }

    pub(crate) fn is_outdated(&self, view: &View, service: &str) -> bool {
        view.ranks_index(service) != self.index
    }

    /// Returns whether the ranks in this view differ from those in the last one.
    pub(crate) fn update(&mut self, view: &View, service: &str) -> bool {
        std::mem::replace(self, Self::new(view, service, self.caller)).digest != self.digest
    }
}

/// Hashes the results for the whole service and for each of its tags, and which instances are silent.
fn digest(view: &View, service: &str, caller: Option<IpAddr>) -> u64 {
    let mut hasher = Xxh3Default::new();
    let tags = view.service(service).into_iter().flat_map(|service| service.tags.keys()).take(TAGS_MAX);
    let selections = tags.map(|tag| (view.scope_for(caller), Some(tag)));
    for (scope, tag) in
        [(PreferenceScope::Silence, None), (view.scope_for(caller), None)].into_iter().chain(selections)
    {
        let mut request = LookupRequest::new(service, Some(scope));
        request.tags.extend(tag.cloned());
        for found in view.lookup(&request).instances {
            let is_silent = found.verdict.doubt == Some(HostDoubt::Silent);
            (found.record.id, found.rank.map(|rank| rank.group), found.weight, is_silent).hash(&mut hasher);
        }
    }
    hasher.finish()
}
