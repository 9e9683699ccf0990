//! Waits for as long as another instance takes the traffic of one that is draining.
//!
//! A drain helps callers that still have the old address, and only if they have somewhere else to go. Without a *substitute*, waiting
//! would only lengthen the outage, or let a primary serve while lookups return its standby.

use futures_util::future::select_all;
use nix::unistd::getppid;
use shoal::client::{Client, Error, Health, Query, RankedInstance, ServiceInstance};
use shoal::host::os;
use shoal_protocol::model::{
    ALL_INSTANCES_KEY, HolderPhase, PRIORITY_KEY, SINGLE_WRITER_KEY, names_role, names_version,
};
use shoal_types::InstanceCause;
use shoal_types::api::ListedHolder;
use std::time::Duration;

const WAIT: Duration = Duration::from_secs(5);
/// Changes within this time share one request.
const COALESCE: Duration = Duration::from_millis(20);

/// Further commands around this one are ignored.
const NESTING_MAX: usize = 16;

/// Returns once nothing takes the place of `own`, which is the instance as it was before the drain.
///
/// A server with several names runs under nested commands, of which only the innermost waits. So the same goes for the outer names.
pub(super) async fn until_none_remains(client: &Client, own: ServiceInstance) {
    let mut instances = outer_instances(client).await.unwrap_or_default();
    instances.push(own);
    let waits = instances.iter().map(|instance| Box::pin(until_none_remains_for(client, instance)));
    select_all(waits).await.0.ok();
}

/// The instances with a port that this process's ancestors hold.
async fn outer_instances(client: &Client) -> Result<Vec<ServiceInstance>, Error> {
    let held = client.held_ids().await?;
    // A process of another container can have the same ID, but is hardly draining too.
    let is_outer = |holder: &ListedHolder, pid: i32| {
        holder.pid == i64::from(pid) && holder.phase == HolderPhase::Draining.as_str()
    };
    let held_by = |pid: i32| held.iter().find(|id| id.holders.iter().any(|holder| is_outer(holder, pid)));
    let ancestors =
        std::iter::successors(Some(getppid().as_raw()), |pid| Some(os::process_origin(*pid)?.parent));
    let outer = Vec::from_iter(ancestors.take(NESTING_MAX).take_while(|pid| *pid > 0).filter_map(held_by));
    if outer.is_empty() {
        return Ok(Vec::new());
    }
    let mut local = client.local_services().await?;
    Ok(outer.iter().filter_map(|held| local.remove(&held.id)).filter(|instance| instance.port != 0).collect())
}

async fn until_none_remains_for(client: &Client, own: &ServiceInstance) -> Result<(), Error> {
    let has_option = |key: &str| own.meta.get(key).is_some_and(|value| value == "true");
    // Callers of such a service want this very instance.
    if own.port == 0 || has_option(SINGLE_WRITER_KEY) || has_option(ALL_INSTANCES_KEY) {
        return Ok(());
    }
    let node = client.status().await?.node.unwrap_or_default();
    let mut known = 0;
    loop {
        let (found, index) =
            client.ranked_for_calls((known, WAIT), &own.name, &Query::default(), None).await?;
        if !found.iter().any(|other| is_substitute(other, own, &node)) {
            return Ok(());
        }
        known = index;
        tokio::time::sleep(COALESCE).await;
    }
}

/// `other` can be the same instance, if it shows another holder by now.
fn is_substitute(other: &RankedInstance, own: &ServiceInstance, node: &str) -> bool {
    let priority = |service: &ServiceInstance| {
        service.meta.get(PRIORITY_KEY).and_then(|number| number.parse::<u64>().ok()).unwrap_or(0)
    };
    let service = &other.instance.service;
    let has_tag = |tag: &String| service.tags.iter().any(|other| other.eq_ignore_ascii_case(tag));
    let is_ready = other.weight.is_some()
        && other.instance.health() < Health::Critical
        && !other.instance.is_last_resort()
        && other.cause != Some(InstanceCause::Silent);
    // Tags can name a shard or a role. Only on the same host can the instance be the next version.
    let has_same_role =
        own.tags.iter().all(|tag| has_tag(tag) || (other.instance.node.name == node && names_version(tag)));
    let has_same_data =
        own.meta.iter().all(|(key, value)| !names_role(key) || service.meta.get(key) == Some(value));
    is_ready && has_same_role && has_same_data && !other.single_writer && priority(service) == priority(own)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn only_a_ready_instance_of_the_same_priority_and_role_is_a_substitute() {
        let own: ServiceInstance = serde_json::from_value(json!({"Port": 1, "Tags": ["shard-1"]})).unwrap();
        let check = |status: &str| json!([{"CheckID": "c", "Status": status}]);
        for (field, value, expected) in [
            ("/Weight", json!(0), true),
            ("/Checks", check("warning"), true),
            ("/Service/Tags", json!(["v2", "SHARD-1"]), true),
            ("/Service/Meta", json!({PRIORITY_KEY: "0"}), true),
            ("/Weight", Value::Null, false),
            ("/Checks", check("critical"), false),
            ("/Cause", json!("silent"), false),
            ("/SingleWriter", json!(true), false),
            ("/Service/Meta", json!({PRIORITY_KEY: "1"}), false),
            ("/Service/Tags", json!(["shard-2"]), false),
        ] {
            let mut entry = json!({
                "Node": {"Node": "b"}, "Service": {"Tags": ["shard-1"], "Meta": {}}, "Checks": [],
                "Weight": 1, "Verdict": "usable", "Cause": null, "SingleWriter": false,
            });
            *entry.pointer_mut(field).unwrap() = value;
            let other = serde_json::from_value(entry).unwrap();
            assert_eq!(is_substitute(&other, &own, "a"), expected, "{other:?}");
            assert_eq!(is_substitute(&other, &own, "b"), expected, "{other:?}");
            let sharded =
                ServiceInstance { meta: [("Shard".to_owned(), "1".to_owned())].into(), ..own.clone() };
            assert!(!is_substitute(&other, &sharded, "a"), "{other:?}");
            let versioned =
                ServiceInstance { tags: vec!["shard-1".to_owned(), "v1.4".to_owned()], ..own.clone() };
            assert!(!is_substitute(&other, &versioned, "a"), "{other:?}");
            assert_eq!(is_substitute(&other, &versioned, "b"), expected, "{other:?}");
        }
    }
}
