//! `shoal/protect` and its metric: what the rules for protected services show and hide, and why.

use crate::model::{EntryKey, NodeKey, NodeRecord};
use crate::node::request::Request;
use crate::serve::api::call::Call;
use crate::serve::api::call::exchange::refused;
use crate::serve::api::call::reply::{HandlerResult, json};
use crate::view::{Exposition, ProtectedEntry, ProtectionFault, View};
use shoal_types::api::{ProtectReport, ProtectedRow};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Any member can cause further series.
const SERIES_MAX: usize = 100;

pub(crate) async fn report(call: &Call) -> HandlerResult {
    let view = call.app.view.load();
    let rules = view.protection().rules();
    let linked = if rules.is_empty() {
        Vec::new()
    } else {
        call.ask(Request::LinkedProtected).await?.map_err(refused)?
    };
    let patterns = |enforce| {
        rules.iter().filter(|rule| rule.enforce == enforce).flat_map(|rule| rule.services.clone()).collect()
    };
    let list = || {
        let mut instances =
            rows(&view, &|entry| entry.fault.is_some() || has_hostname(entry) || !call.query.has("rejected"));
        for row in instances.iter_mut().filter(|row| row.problem.is_none() && has_internal_name(row, call)) {
            (row.problem, row.hidden) =
                (Some("internal_name".to_owned()), view.protection().enforces(&row.service));
            row.why = "only in DNS, because any member can redirect its hostname; register an IP address"
                .to_owned();
        }
        instances.retain(|row| row.problem.is_some() || !call.query.has("rejected"));
        instances.extend(linked.into_iter().map(|service| linked_row(&view, service)));
        instances.sort_by_cached_key(ProtectedRow::subject);
        let defects = view.protection().defects();
        let complete = view.catalog_state().is_confirmed();
        json(
            &ProtectReport {
                enforced: patterns(true),
                unenforced: patterns(false),
                complete,
                instances,
                defects,
            },
            call.pretty(),
        )
    };
    call.app.lanes.run(view.protected_entries().len(), list).await
}

fn has_hostname(entry: &ProtectedEntry) -> bool {
    entry.record.as_ref().is_some_and(|record| record.read().address.contains(char::is_alphabetic))
}

/// Whether the address is the name of another node or service in this agent's DNS zone.
fn has_internal_name(row: &ProtectedRow, call: &Call) -> bool {
    let config = &call.app.info.config;
    let address = row.address.as_deref().unwrap_or_default().to_lowercase();
    let host = format!(".{}", address.split(':').next().unwrap_or_default().trim_end_matches('.'));
    let mut zones = ["dns_domain", "dns_alt_domain"].into_iter().filter_map(|key| config.get(key)?.as_str());
    let node = row.node.as_deref().unwrap_or_default();
    let safe = [format!(".{node}.node."), format!(".{}.service.", row.service), ".addr.".to_owned()];
    config.get("dns").is_some()
        && zones.any(|zone| host.ends_with(&format!(".{}", zone.trim_matches('.'))))
        && !safe.iter().any(|labels| host.contains(&labels.to_lowercase()))
}

pub(super) fn expose(view: &View, out: &mut Exposition) {
    let mut counts = BTreeMap::new();
    for row in rows(view, &|entry| entry.is_hidden) {
        *counts
            .entry([row.service, row.node.unwrap_or_default(), row.problem.unwrap_or_default()])
            .or_insert(0_u64) += 1;
    }
    for ([service, host, reason], count) in counts.iter().take(SERIES_MAX) {
        out.labelled(
            "shoal_hidden_instances",
            &[("service", service), ("host", host), ("reason", reason)],
            *count,
        );
    }
}

fn rows(view: &View, is_wanted: &dyn Fn(&ProtectedEntry) -> bool) -> Vec<ProtectedRow> {
    let mut nodes: Option<BTreeMap<NodeKey, &NodeRecord>> = None;
    let mut rows = Vec::new();
    for ((owner, key), entry) in view.protected_entries().iter().filter(|(_, entry)| is_wanted(entry)) {
        let nodes = nodes.get_or_insert_with(|| view.nodes().map(|node| (node.key, &*node.record)).collect());
        let Some(node) = nodes.get(owner) else { continue };
        let mut row = match (key, &entry.record) {
            (_, Some(packed)) => {
                let record = packed.read();
                let address = match (record.address, record.address.parse()) {
                    ("", _) => SocketAddr::new(node.addr.ip(), record.port).to_string(),
                    (_, Ok(ip)) => SocketAddr::new(ip, record.port).to_string(),
                    (host, Err(_)) => format!("{host}:{}", record.port),
                };
                ProtectedRow {
                    service: record.name.to_owned(),
                    id: Some(record.id.to_owned()),
                    address: Some(address),
                    key: packed.claimed_key(),
                    ..ProtectedRow::default()
                }
            }
            // Other hosts' definitions do not matter if this host has its own.
            (EntryKey::Other(_, name), None)
                if entry.fault.is_some() && view.own_verdict(key.clone()).is_none() =>
            {
                ProtectedRow { service: name.to_string(), ..ProtectedRow::default() }
            }
            _ => continue,
        };
        let (problem, why) = explain(entry.fault, row.key.as_deref().unwrap_or_default(), node);
        (row.problem, row.why) = (problem.map(str::to_owned), why);
        rows.push(ProtectedRow { node: Some(node.name.to_string()), hidden: entry.is_hidden, ..row });
    }
    rows
}

fn explain(fault: Option<ProtectionFault>, key: &str, node: &NodeRecord) -> (Option<&'static str>, String) {
    let (problem, why) = match fault {
        None => return (None, format!("signed with {key}")),
        Some(ProtectionFault::Unsigned) => (
            "unsigned",
            "it is unsigned, so its host lacks the rule, or a key that the rule lists".to_owned(),
        ),
        Some(ProtectionFault::UnlistedKey) => {
            ("unlisted_key", format!("it is signed with {key}, which this host's rule does not list"))
        }
        Some(ProtectionFault::BadSignature) => {
            ("bad_signature", "its signature does not match its record".to_owned())
        }
        Some(ProtectionFault::NodeMoved) => {
            ("node_moved", format!("it was signed for another address than its node's {}", node.addr.ip()))
        }
        Some(ProtectionFault::ForeignQuery) => (
            "foreign_query",
            "it is a prepared query for another service, which counts only if this host defines it too"
                .to_owned(),
        ),
    };
    (Some(problem), why)
}

fn linked_row(view: &View, (cluster, service, count): (String, String, usize)) -> ProtectedRow {
    let trust = view.protection().rules_for(&service).iter().map(|rule| rule.trust_links).min().flatten();
    let setting = match trust {
        Some(trusts) => format!("the rule has trust_links = {trusts}"),
        None => "set trust_links = true to return them, or false to confirm this".to_owned(),
    };
    ProtectedRow {
        hidden: view.protection().hides_linked(&service),
        problem: trust.is_none().then(|| "linked".to_owned()),
        why: format!("instances in a linked cluster ({count}) cannot be verified; {setting}"),
        service,
        cluster: Some(cluster),
        ..ProtectedRow::default()
    }
}
