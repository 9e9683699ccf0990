//! Waits for as long as another instance takes the traffic of one that is draining.
//!
//! A drain helps callers that still have the old address, and only if they have somewhere else to go. Without a *substitute*, waiting
//! would only lengthen the outage, or let a primary serve while lookups return its standby.

use futures_util::future::select_all;
use nix::unistd::getppid;
use shoal::client::{Client, Error, Query, RankedInstance, ServiceInstance};
use shoal::host::os;
use shoal_protocol::model::{ALL_INSTANCES_KEY, HolderPhase, PRIORITY_KEY, SINGLE_WRITER_KEY};
use shoal_types::api::ListedHolder;
use shoal_types::{InstanceCause, Usability};
use std::time::Duration;

const WAIT: Duration = Duration::from_secs(5);
/// Changes within this time share one request.
const COALESCE: Duration = Duration::from_millis(20);

/// Further commands around this one are ignored.
const NESTING_MAX: usize = 16;

/// Where a substitute may run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SubstituteScope {
    SameHost,
    AnyHost,
}

/// Returns once nothing takes the place of `own`, which is the instance as it was before the drain.
///
/// A server with several names runs under nested commands, of which only the innermost waits. So the same goes for the outer names.
pub(super) async fn until_none_remains(client: &Client, own: ServiceInstance, scope: SubstituteScope) {
    let mut instances = outer_instances(client).await.unwrap_or_default();
    instances.push(own);
    let waits = instances.iter().map(|instance| Box::pin(until_none_remains_for(client, instance, scope)));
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

async fn until_none_remains_for(
    client: &Client,
    own: &ServiceInstance,
    scope: SubstituteScope,
) -> Result<(), Error> {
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
        if !found.iter().any(|other| is_substitute(other, own, &node, scope)) {
            return Ok(());
        }
        known = index;
        tokio::time::sleep(COALESCE).await;
    }
}

/// `other` can be the same instance, if it shows another holder by now.
fn is_substitute(other: &RankedInstance, own: &ServiceInstance, node: &str, scope: SubstituteScope) -> bool {
    let priority = |service: &ServiceInstance| {
        service.meta.get(PRIORITY_KEY).and_then(|number| number.parse::<u64>().ok()).unwrap_or(0)
    };
    let service = &other.instance.service;
    let has_tag = |tag: &String| service.tags.iter().any(|other| other.eq_ignore_ascii_case(tag));
    let is_ready = other.verdict == Usability::Usable && other.cause != Some(InstanceCause::Silent);
    // A tag can name a shard or a role. On the same host, the instance can be the next version, whose tags differ.
    let can_take_over = other.instance.node.name == node
        || (scope == SubstituteScope::AnyHost && own.tags.iter().all(has_tag));
    is_ready && can_take_over && !other.single_writer && priority(service) == priority(own)
}

#[cfg(test)]
mod tests {
    use super::SubstituteScope::{AnyHost, SameHost};
    use super::*;
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};
    use serde_json::{Value, json};

    fn on_host_b() -> Value {
        json!({
            "Node": {"Node": "b"}, "Service": {"Tags": ["shard-1"], "Meta": {}}, "Checks": [],
            "Weight": 1, "Verdict": "usable", "Cause": null, "SingleWriter": false,
        })
    }

    #[test]
    fn substitute_is_ready_has_the_same_priority_and_shares_the_host_or_the_tags() {
        let own: ServiceInstance = serde_json::from_value(json!({"Port": 1, "Tags": ["shard-1"]})).unwrap();
        for (field, value, on_other_host, on_same_host) in [
            ("/Weight", json!(0), true, true),
            ("/Cause", json!("warning"), true, true),
            ("/Service/Tags", json!(["v2", "SHARD-1"]), true, true),
            ("/Service/Meta", json!({PRIORITY_KEY: "0"}), true, true),
            ("/Verdict", json!("excluded"), false, false),
            ("/Verdict", json!("last_resort"), false, false),
            ("/Cause", json!("silent"), false, false),
            ("/SingleWriter", json!(true), false, false),
            ("/Service/Meta", json!({PRIORITY_KEY: "1"}), false, false),
            ("/Service/Tags", json!(["shard-2"]), false, true),
        ] {
            let mut entry = on_host_b();
            *entry.pointer_mut(field).unwrap() = value;
            let other = serde_json::from_value(entry).unwrap();
            assert_eq!(is_substitute(&other, &own, "a", AnyHost), on_other_host, "{other:?}");
            assert!(!is_substitute(&other, &own, "a", SameHost), "{other:?}");
            for scope in [AnyHost, SameHost] {
                assert_eq!(is_substitute(&other, &own, "b", scope), on_same_host, "{other:?}");
            }
        }
    }

    #[test]
    fn renaming_tags_and_metadata_changes_no_drain() {
        const WORDS: [&str; 10] =
            ["v1", "v2", "version=7", "blue", "green", "shard", "role", "partition", "3f2a9c1", "east"];
        let judge = |seed: u64, shift: usize| {
            let mut rng = SmallRng::seed_from_u64(seed);
            let mut word = || WORDS[(rng.random_range(0..4) + shift) % WORDS.len()];
            let [own, other] = [(); 2].map(|()| json!({"Tags": [word(), word()], "Meta": {word(): word()}}));
            let mut entry = on_host_b();
            entry["Service"] = other;
            let (own, other) = (serde_json::from_value(own).unwrap(), serde_json::from_value(entry).unwrap());
            ["a", "b"].map(|node| is_substitute(&other, &own, node, AnyHost))
        };
        for seed in shoal_testkit::seeds(0..300) {
            for shift in 1..WORDS.len() {
                assert_eq!(judge(seed, shift), judge(seed, 0), "seed {seed}, shift {shift}");
            }
        }
    }
}
