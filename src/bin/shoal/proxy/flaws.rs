//! Which instances give wrong results, although their connections work.
//!
//! Lookups exclude an instance for many reasons, and most say nothing about its server. A drain among equals exists to let
//! streams finish, and an agent's crash or a check of the node leaves the server as it was. Only the reasons below end connections.

use super::routes::PeerAddress;
use crate::server_state::{is_about_server, is_stopping};
use shoal::client::{Check, Instance, RankedInstance};
use shoal_protocol::model::phrases::TTL_EXPIRED;
use shoal_protocol::model::{ALL_INSTANCES_KEY, CheckStatus, LISTENER_CHECK_PREFIX, PRIORITY_KEY};
use shoal_types::InstanceCause;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InstanceFlaw {
    Standby,
    Critical,
    Untagged,
    /// It is drained, and lookups return only its standbys.
    Relieved,
}

impl InstanceFlaw {
    /// Completes "because".
    pub(super) const fn describe(self) -> &'static str {
        match self {
            Self::Standby => "it is a standby, and the primary is back",
            Self::Critical => "its health check is critical",
            Self::Untagged => "it has lost the wanted tag",
            Self::Relieved => "it is in maintenance, and lookups return its standby",
        }
    }
}

/// The peers whose instances all have a flaw. `selected` are the instances with the wanted tags, and `all` also has the others.
pub(super) fn flaws_of(
    selected: &[RankedInstance],
    all: &[RankedInstance],
) -> BTreeMap<PeerAddress, InstanceFlaw> {
    let is_in_use =
        |ranked: &&RankedInstance| ranked.weight.is_some() && ranked.left_out != Some(InstanceCause::Standby);
    let ignores_priorities = all.iter().any(|ranked| {
        ranked.instance.service.meta.get(ALL_INSTANCES_KEY).is_some_and(|value| value == "true")
    });
    let mut priorities = BTreeSet::new();
    if !ignores_priorities {
        priorities.extend(selected.iter().filter(is_in_use).map(priority_of));
    }
    let mut found: BTreeMap<PeerAddress, Option<InstanceFlaw>> = BTreeMap::new();
    for ranked in selected {
        let flaw = flaw_of(ranked, &priorities);
        let known = found.entry(PeerAddress::of_instance(ranked)).or_insert(flaw);
        *known = known.and(flaw);
    }
    for ranked in all {
        found.entry(PeerAddress::of_instance(ranked)).or_insert(Some(InstanceFlaw::Untagged));
    }
    found.into_iter().filter_map(|(peer, flaw)| Some((peer, flaw?))).collect()
}

/// `priorities` has the priority of each instance that gets new connections. It is empty if lookups ignore priorities.
fn flaw_of(ranked: &RankedInstance, priorities: &BTreeSet<u16>) -> Option<InstanceFlaw> {
    let is_drained = ranked.cause == Some(InstanceCause::Maintenance) || is_stopping(&ranked.instance);
    if is_drained {
        let own = priority_of(ranked);
        return match priorities.first() {
            Some(_) if priorities.contains(&own) => None,
            Some(best) if *best < own => Some(InstanceFlaw::Standby),
            Some(_) => Some(InstanceFlaw::Relieved),
            None => None,
        };
    }
    if ranked.weight.is_some() && ranked.left_out == Some(InstanceCause::Standby) {
        return Some(InstanceFlaw::Standby);
    }
    (matches!(ranked.cause, Some(InstanceCause::Critical | InstanceCause::Retired))
        && fails_own_check(&ranked.instance))
    .then_some(InstanceFlaw::Critical)
}

fn priority_of(ranked: &RankedInstance) -> u16 {
    ranked.instance.service.meta.get(PRIORITY_KEY).and_then(|priority| priority.parse().ok()).unwrap_or(0)
}

fn fails_own_check(instance: &Instance) -> bool {
    // Heartbeats also stop when the agent is down, and a server may close its port long before its last stream has ended.
    let has_judged_server = |check: &Check| {
        let has_expired = check.kind == "ttl" && check.output.starts_with(TTL_EXPIRED);
        !has_expired && !check.id.starts_with(LISTENER_CHECK_PREFIX)
    };
    let failing = || {
        let own = instance.checks.iter().filter(|check| !check.service_id.is_empty());
        own.filter(|check| check.status == CheckStatus::Critical)
    };
    failing().any(has_judged_server) && failing().all(|check| is_about_server(instance, check))
}

#[cfg(test)]
mod tests {
    use super::*;
    use InstanceFlaw::{Critical, Relieved, Standby, Untagged};
    use serde_json::{Value, json};

    /// `fields` holds what `?ranked` adds to an instance.
    fn instance(port: u16, meta: Value, fields: Value) -> RankedInstance {
        let mut entry = json!({"Node": {"Address": "10.0.0.1"}, "Service": {"Service": "db", "Port": port, "Meta": meta}, "Verdict": "usable"});
        entry.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        serde_json::from_value(entry).unwrap()
    }

    fn flaw_of_first(selected: &[RankedInstance]) -> Option<InstanceFlaw> {
        flaws_of(selected, selected).get(&PeerAddress::of_instance(&selected[0])).copied()
    }

    fn check(id: &str, more: Value) -> Value {
        let mut check = json!({"CheckID": id, "Status": "critical", "ServiceID": "db", "Type": "ttl"});
        check.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        check
    }

    #[test]
    fn only_a_check_that_has_judged_the_server_is_a_flaw() {
        let (own, copy) = (check("http", json!({})), json!({"shoal-copied-from": "consul"}));
        let copied = check("consul:db:http", json!({"Notes": crate::server_state::OWN_CHECK_NOTE}));
        let stopping = check("pod", json!({"Output": "the pod is being deleted"}));
        for (cause, meta, checks, expected) in [
            ("critical", json!({}), json!([own]), Some(Critical)),
            ("critical", json!({}), json!([own, check("disk", json!({"ServiceID": ""}))]), Some(Critical)),
            ("critical", json!({}), json!([check("disk", json!({"ServiceID": ""}))]), None),
            ("critical", json!({}), json!([check("beat", json!({"Output": "TTL expired"}))]), None),
            ("critical", json!({}), json!([check("_listener:db", json!({}))]), None),
            ("critical", json!({}), json!([own, stopping]), None),
            ("critical", copy.clone(), json!([copied]), Some(Critical)),
            ("critical", copy.clone(), json!([check("consul:db:disk", json!({}))]), None),
            ("critical", copy, json!([copied, check("consul:db:_node_maintenance", json!({}))]), None),
            ("host_failed", json!({}), json!([own]), None),
            ("maintenance", json!({}), json!([own]), None),
        ] {
            let failing = instance(1, meta, json!({"Cause": cause, "Checks": checks}));
            let healthy = instance(2, json!({}), json!({"Weight": 1}));
            assert_eq!(flaw_of_first(&[failing, healthy]), expected, "{cause}: {checks}");
        }
    }

    #[test]
    fn drain_is_a_flaw_only_if_no_equal_takes_over() {
        let with = |port, priority: &str, fields| instance(port, json!({PRIORITY_KEY: priority}), fields);
        for (drained, returned, expected) in
            [("0", "0", None), ("1", "1", None), ("0", "1", Some(Relieved)), ("1", "0", Some(Standby))]
        {
            let selected = [
                with(1, drained, json!({"Cause": "maintenance"})),
                with(2, returned, json!({"Weight": 1})),
                with(3, "2", json!({"Weight": 1, "Rank": 1, "LeftOut": "standby"})),
            ];
            assert_eq!(flaw_of_first(&selected), expected, "{drained} and {returned}");
            let equal =
                instance(2, json!({PRIORITY_KEY: returned, ALL_INSTANCES_KEY: "true"}), json!({"Weight": 1}));
            assert_eq!(flaw_of_first(&[selected[0].clone(), equal]), None, "{drained} and {returned}");
        }
    }

    #[test]
    fn peer_has_no_flaw_while_one_of_its_instances_has_none() {
        let healthy = instance(1, json!({}), json!({"Weight": 1}));
        let failing =
            instance(1, json!({}), json!({"Cause": "critical", "Checks": [check("http", json!({}))]}));
        let all = [failing.clone(), healthy.clone()];

        assert_eq!([flaw_of_first(&all), flaw_of_first(&[healthy, failing])], [None, None]);
        assert!(flaws_of(&all[1..], &all).is_empty());
        assert_eq!(Vec::from_iter(flaws_of(&[], &all).into_values()), [Untagged]);
    }
}
