//! `shoal/drains`: lists, begins and ends [remote drains](crate::model::remote_drains).

use crate::model::remote_drains::{DrainId, DrainState, ISSUED_MAX, RemoteDrain, TEXT_BYTES_MAX, is_derived};
use crate::model::{Health, InstanceId, MemberStatus, NodeName, without_passwords};
use crate::node::clock;
use crate::node::request::Request;
use crate::serve::api::access::Caller;
use crate::serve::api::call::Call;
use crate::serve::api::call::exchange::refused;
use crate::serve::api::call::query::{check_datacenter, check_tenancy};
use crate::serve::api::call::reply::{Failure, HandlerResult, json, with_warning};
use crate::view::{CallerPlace, Instance, InstanceVerdict, MemberView, Node, View, fold};
use http::{Method, StatusCode};
use shoal_types::api::{DrainOutcome, DrainReport};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// By this time, the 32 members with the lowest keys have had their turn to republish a drain.
const CONFIRM_MAX: Duration = Duration::from_secs(5);
const USER_BYTES_MAX: usize = 64;

pub(crate) fn list(call: &Call) -> HandlerResult {
    json(&reports(call.app.view.load().drains().active()), call.pretty())
}

fn reports<'a>(drains: impl Iterator<Item = (DrainId, &'a RemoteDrain)>) -> Vec<DrainReport> {
    let mut drains: Vec<_> = drains.collect();
    drains.sort_by_key(|(_, drain)| (&drain.node, &drain.service, drain.since_unix_ms));
    let report = |(id, drain): (DrainId, &RemoteDrain)| DrainReport {
        id: format!("{id:016x}"),
        node: drain.node.to_string(),
        service: drain.service.as_ref().map(ToString::to_string),
        reason: drain.reason.clone(),
        by: drain.by.clone(),
        since_unix_ms: drain.since_unix_ms,
    };
    drains.into_iter().map(report).collect()
}

pub(crate) async fn change(mut call: Call) -> HandlerResult {
    // Ignoring any of these would drain more than was meant.
    if !matches!(call.body().await?.trim_ascii(), b"" | b"{}" | b"null") {
        return Err(Failure::bad("The request has a body: expected service and reason as query parameters"));
    }
    let call = &call;
    check_tenancy(&call.query, &call.headers)?;
    // A linked cluster may have a host of the same name.
    check_datacenter(&call.query, &call.app.info.datacenter)?;
    let turn = call.app.within_timeout(call.app.drain_turn.lock()).await?;
    let view = call.app.view.load();
    let mut wanted = parse(call, &view)?;
    let mut warnings = Vec::new();
    let (changed, state) = if call.method == Method::PUT {
        let id = choose_id(&mut wanted, &view)?;
        warnings.extend(unless_forced(call, check_target(&wanted, &view))?);
        (vec![(id, &wanted)], DrainState::Active(Arc::new(wanted.clone())))
    } else {
        let service = |drain: &RemoteDrain| drain.service.as_ref().map(|service| fold(service.as_str()));
        let matching =
            view.drains().of_node(wanted.node.key()).filter(|(_, drain)| service(drain) == service(&wanted));
        let matching: Vec<_> = matching.collect();
        warnings.extend(unless_forced(call, check_return(&matching, &view))?);
        (matching, view.drains().end(wanted.by.clone()))
    };
    let ids: Vec<DrainId> = changed.iter().map(|(id, _)| *id).collect();
    if !ids.is_empty() {
        call.ask(|reply| Request::Drain(ids.clone(), state, reply)).await?.map_err(refused)?;
    }
    drop(turn);
    let confirmed = tokio::time::timeout(CONFIRM_MAX, confirmation(call, &ids)).await == Ok(Some(()));

    let after = call.app.view.load();
    let outcome = DrainOutcome {
        changed: reports(changed.into_iter()),
        remaining: reports(after.drains().of_node(wanted.node.key()).filter(|(id, _)| !ids.contains(id))),
        local_maintenance: after
            .node(wanted.node.as_str())
            .map(|node| own_maintenance(node))
            .unwrap_or_default(),
        confirmed,
        old_members: Vec::new(),
    };
    let covered: Vec<&str> = covered_by(&wanted, &after).map(|instance| instance.record.id()).collect();
    if call.method == Method::PUT && covered.len() > 1 && covered.contains(&call.query.get("service")) {
        warnings.push(format!(
            "this ID is also a service's name, so the drain covers {} instances",
            covered.len()
        ));
    }
    Ok(with_warning(json(&outcome, call.pretty())?, warnings))
}

/// Returns the objection as a warning if the caller has overridden it.
fn unless_forced(call: &Call, check: Result<(), String>) -> Result<Option<String>, Failure> {
    let Err(objection) = check else { return Ok(None) };
    if call.query.has("force") && ["true", "1", ""].contains(&call.query.get("force")) {
        return Ok(Some(format!("forced although {objection}")));
    }
    Err(Failure::new(StatusCode::CONFLICT, format!("{objection}; use --force to do it anyway")))
}

/// For an instance on the drained host.
fn covers(drain: &RemoteDrain, instance: &Instance) -> bool {
    drain.service.is_none() || drain.names(instance.record.id(), instance.record.name())
}

fn covered_by<'a>(drain: &'a RemoteDrain, view: &'a View) -> impl Iterator<Item = &'a Arc<Instance>> {
    let instances = view.node(drain.node.as_str()).into_iter().flat_map(|node| node.instances.values());
    instances.filter(|instance| covers(drain, instance))
}

fn parse(call: &Call, view: &View) -> Result<RemoteDrain, Failure> {
    let text = |name: &str, bytes_max: usize| {
        let text = without_passwords(call.query.get(name)).into_owned();
        if text.len() > bytes_max {
            return Err(Failure::bad(format!(
                "{name} has {} bytes: expected at most {bytes_max}",
                text.len()
            )));
        }
        Ok(text)
    };
    let node = match view.member(&call.id) {
        Some(member) => member.record.name.clone(),
        None => NodeName::new(&call.id).map_err(|error| Failure::bad(error.to_string()))?,
    };
    let mut service = None;
    if call.query.has("service") {
        service = Some(
            InstanceId::new(call.query.get("service")).map_err(|error| Failure::bad(error.to_string()))?,
        );
    }
    let user = match (text("user", USER_BYTES_MAX)?, call.caller.peer) {
        (user, Caller::Unix { uid, .. }) if user.is_empty() => format!("uid {uid}"),
        (user, _) => user,
    };
    let by = format!("{user}@{}", view.own_member().map_or("", |own| own.record.name.as_str()));
    Ok(RemoteDrain {
        node,
        service,
        reason: text("reason", TEXT_BYTES_MAX)?,
        by,
        since_unix_ms: clock::unix_millis(),
    })
}

/// An operator who repeats a drain keeps it, and may correct its reason. Otherwise a periodic job would fill the ledger.
fn choose_id(wanted: &mut RemoteDrain, view: &View) -> Result<DrainId, Failure> {
    let mut known = view.drains().of_node(wanted.node.key());
    if let Some((id, same)) =
        known.find(|(_, drain)| drain.service == wanted.service && drain.by == wanted.by)
    {
        wanted.since_unix_ms = same.since_unix_ms.saturating_add(u64::from(same.reason != wanted.reason));
        return Ok(id);
    }
    let count = view.drains().active().len();
    if count < ISSUED_MAX {
        return Ok(crate::host::edge::random());
    }
    let text =
        format!("the cluster has {count} remote drains: expected fewer than {ISSUED_MAX}; end some first");
    Err(Failure::new(StatusCode::CONFLICT, text))
}

/// The error says why the drain may be a mistake.
fn check_target(drain: &RemoteDrain, view: &View) -> Result<(), String> {
    let name = drain.node.as_str();
    let key = view.member(name).ok_or_else(|| format!("no member is named {name:?}"))?.member.key;
    let mut services: BTreeSet<_> =
        covered_by(drain, view).map(|instance| fold(instance.record.name())).collect();
    if let Some(service) = &drain.service
        && services.is_empty()
    {
        return Err(format!("{name} has no instance or service named {service:?}"));
    }
    // An instance on loopback is no replacement for one that other hosts call.
    let takes_last = |service: &str, caller: CallerPlace| {
        let all = view.instances_of(service);
        let mut usable = all
            .filter(|(node, instance)| InstanceVerdict::new(node, instance, caller).is_usable())
            .peekable();
        usable.peek().is_some() && usable.all(|(node, instance)| node.key == key && covers(drain, instance))
    };
    services.retain(|service| {
        takes_last(service, CallerPlace::SameHost) || takes_last(service, CallerPlace::OtherHost)
    });
    if services.is_empty() {
        return Ok(());
    }
    Err(format!("{name} has the last usable instance of {}", Vec::from_iter(services).join(", ")))
}

/// Fails if the end of these drains would take a writer away, because a second one appears.
fn check_return(ending: &[(DrainId, &RemoteDrain)], view: &View) -> Result<(), String> {
    let Some((_, drain)) = ending.first() else { return Ok(()) };
    let Some(node) = view.node(drain.node.as_str()) else { return Ok(()) };
    for instance in covered_by(drain, view).filter(|instance| view.has_single_writer(instance.record.name()))
    {
        let service = instance.record.name();
        let mut checks = node.node_checks().chain(instance.checks.values());
        let mut staying = view.drains().of_node(node.key).filter(|other| !ending.contains(other));
        if checks.all(|check| check.health() == Health::Passing || is_derived(&check.record))
            && !staying.any(|(_, other)| covers(other, instance))
            && view
                .instances_of(service)
                .any(|(node, other)| InstanceVerdict::new(node, other, CallerPlace::SameHost).is_usable())
        {
            return Err(format!(
                "{service} on {} would be a second writer, so lookups would return neither",
                drain.node
            ));
        }
    }
    Ok(())
}

fn peers(view: &View) -> impl Iterator<Item = &Arc<MemberView>> {
    let own = view.own_member().map(|own| own.member.key);
    view.members()
        .filter(move |peer| Some(peer.member.key) != own && peer.member.status != MemberStatus::Left)
}

/// Waits until the result does not depend on this agent alone. Returns `None` if the agent ends first.
async fn confirmation(call: &Call, ids: &[DrainId]) -> Option<()> {
    let mut waiter = call.app.view.waiter();
    loop {
        let view = waiter.load();
        let has_catalog = view.catalog_state().is_confirmed();
        let is_shared = match ids {
            // An agent that is cut off may have missed the drain that the operator wants to end.
            [] => has_catalog && peers(&view).any(|peer| peer.member.status == MemberStatus::Alive),
            _ => !view.unshared_drains().iter().any(|id| ids.contains(id)),
        };
        if is_shared || (has_catalog && peers(&view).next().is_none()) {
            return Some(());
        }
        waiter.changed().await.ok()?;
    }
}

fn own_maintenance(node: &Node) -> Vec<Option<String>> {
    let checks =
        node.checks.values().chain(node.instances.values().flat_map(|instance| instance.checks.values()));
    let own = checks.filter(|check| check.health() == Health::Maintenance && !is_derived(&check.record));
    own.map(|check| check.record.service_id().map(str::to_owned)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{PackedService, ServiceRecord};
    use crate::serve::api::testing::{World, key, service_record};

    #[tokio::test]
    async fn instance_on_loopback_replaces_only_another_one_on_loopback() {
        for (drained, other, is_last) in [
            ("", "", false),
            ("", "127.0.0.1", true),
            ("127.0.0.1", "127.0.0.1", false),
            ("127.0.0.1", "", false),
        ] {
            let world = World::new();
            for (node, number, address) in [("n2", 2, drained), ("n3", 3, other)] {
                world.node(node, number, MemberStatus::Alive);
                let record =
                    ServiceRecord { address: address.to_owned(), ..service_record("a", "cache", &[], 80) };
                world.edit(|builder| builder.put_service(key(node), PackedService::new(&record)));
            }
            let node = NodeName::new("n2").unwrap();
            let drain = RemoteDrain {
                node,
                service: None,
                reason: String::new(),
                by: String::new(),
                since_unix_ms: 0,
            };

            let objection = check_target(&drain, &world.context.view.load());

            assert_eq!(objection.is_err(), is_last, "{drained:?} and {other:?}: {objection:?}");
        }
    }
}
