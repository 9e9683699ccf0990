//! Finds the *broad* callers, which look up nearly every service.
//!
//! Monitors and many load balancers do so, and their lookups say nothing about whether a service is needed. They cannot be ignored
//! either, because a load balancer may be the only user of a service.
//!
//! A caller is broad once it has looked up at least 80 % of all services, and at least five. In a cluster with only three or four
//! services, it must look up all of them.

use crate::view::View;
use shoal_types::api::ListedCaller;
use std::collections::{BTreeMap, BTreeSet};

/// A caller is broad with this share of the registered services, if those are at least [`SERVICES_MIN`].
const SHARE_PERCENT: usize = 80;
const SERVICES_MIN: usize = 5;
/// In a smaller catalog it needs all services, and at least this many.
const ALL_SERVICES_MIN: usize = 3;

/// Sets [`ListedCaller::is_broad`]. `callers` must have the lookups of all services.
pub(super) fn mark_broad(callers: &mut [ListedCaller], view: &View) {
    let mut by_caller: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (position, caller) in callers.iter().enumerate() {
        // A blocking query begins with a plain one.
        let interface = if caller.interface == "watch" { "http" } else { &caller.interface };
        // `shoal proxy` counts only for the services that it has connected to.
        if !["alias", "proxy"].contains(&interface) && caller.asks_own_cluster() {
            let ListedCaller { node, address, uid, program, parent, caller_service, .. } = caller;
            by_caller
                .entry((node, interface, address, uid, program, parent, caller_service))
                .or_default()
                .push(position);
        }
    }
    let is_broad = |positions: &Vec<usize>| {
        let names = positions.iter().map(|position| &callers[*position].service);
        let count = names.filter(|name| view.service(name).is_some()).collect::<BTreeSet<_>>().len();
        let all = view.service_count();
        (count >= SERVICES_MIN && count * 100 >= all * SHARE_PERCENT)
            || (count >= ALL_SERVICES_MIN && count == all)
    };
    let broad: Vec<usize> = by_caller.into_values().filter(is_broad).flatten().collect();
    for position in broad {
        callers[position].is_broad = true;
    }
}
