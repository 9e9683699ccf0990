//! Derives the copies that one agent should have from what the other one lists.
//!
//! A copy has an id of its own. If it had that of its original, a program that registers directly would inherit the copy's
//! checks, and be deregistered when they expire.

use super::alias_targets::is_placeholder_check;
use super::drains::is_drain;
use super::original::{Directory, HostListing};
use crate::registrar::RegistrarPlan;
use crate::registrar::definition::{CheckDefinition, DefinedCheckKind, InstanceDefinition};
use crate::registrar::instance::{ReportedState, STATE_TTL, WantedInstance, default_port};
use crate::server_state::OWN_CHECK_NOTE;
use serde_json::Value;
use shoal::client::Check;
use shoal_protocol::model::phrases::TTL_EXPIRED;
use shoal_protocol::model::{COPY_MARK, CheckStatus, shareable_output};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;

/// With a heartbeat every 5 s, a copy stays in use for a minute after this command has ended.
const COPY_TTL: &str = "65s";
const COPY_REMOVED_AFTER: &str = "10m";
/// Begins the notes of a copy's own check. The name of the node that has the original follows.
const KEEPER_NOTE: &str = "Copied from the node ";

/// The node of Shoal whose `shoal consul` keeps this check of a copy in Consul passing.
pub(super) fn keeper_of(check: &Check) -> Option<&str> {
    let is_kept = check.id.starts_with("copy:shoal:") && check.status == CheckStatus::Passing;
    check.notes.strip_prefix(KEEPER_NOTE).filter(|_| is_kept)
}

/// The copies of `source` for `target`. `is_outdated`: the source has not answered for too long, so nothing passes.
/// The instances in `handed_over` are copied although the target has their twin.
pub(super) fn plan<Source: Directory, Target: Directory>(
    source: &HostListing,
    target: &HostListing,
    handed_over: &BTreeSet<&str>,
    is_outdated: bool,
) -> RegistrarPlan {
    let identity = |instance| identity(instance, source, target);
    let direct = target.originals.iter().filter(|(id, _)| !is_abandoned(target, id));
    let direct: BTreeSet<_> = direct.map(identity).collect();
    let mut plan = RegistrarPlan::default();
    for (id, reason) in &source.hidden {
        plan.warnings.insert(format!(
            "cannot read {id} at {}, so its copy turns critical in a minute: {reason}",
            Source::ORIGIN
        ));
    }
    for (id, service) in &source.originals {
        if direct.contains(&identity((id, service))) && !handed_over.contains(id.as_str()) {
            continue;
        }
        if let Some(kind) = service["Kind"].as_str().filter(|kind| !kind.is_empty()) {
            plan.left_out.insert(id.clone(), format!("it is a {kind}, and Shoal has no mesh"));
            continue;
        }
        let copy = format!("{}:{id}", Source::ORIGIN);
        let own = format!("copy:{copy}");
        let mut keeper = CheckDefinition::named(
            own.clone(),
            "shoal consul runs",
            DefinedCheckKind::Ttl(COPY_TTL.to_owned()),
        );
        keeper.options.deregister_critical_service_after = Some(COPY_REMOVED_AFTER.to_owned());
        keeper.options.notes = Some(format!("{KEEPER_NOTE}{}", source.node.name));
        let mut checks = vec![keeper];
        let heartbeat = ReportedState { is_heartbeat: true, ..ReportedState::new(CheckStatus::Passing, "") };
        let mut states = BTreeMap::from([(own, heartbeat)]);
        let mut add = |check: &str, name: &str, notes: Option<&str>, state: ReportedState| {
            let check = format!("{copy}:{check}");
            let mut definition =
                CheckDefinition::named(check.clone(), name, DefinedCheckKind::Ttl(STATE_TTL.to_owned()));
            definition.options.notes = notes.map(str::to_owned);
            checks.push(definition);
            states.insert(check, state);
        };
        for (check_id, check) in
            source.checks_of(id).filter(|(id, _)| !is_drain(id) && !is_placeholder_check(id))
        {
            // A maintenance has its reason in the notes.
            let output = if check.output.is_empty() { &check.notes } else { &check.output };
            let is_own = !check.service_id.is_empty() && !check_id.starts_with('_');
            add(
                check_id,
                &check.name,
                is_own.then_some(OWN_CHECK_NOTE),
                ReportedState::new(check.status, shareable_output(output, check.status)),
            );
        }
        if is_outdated {
            let state =
                ReportedState::new(CheckStatus::Critical, "the agent that has the original does not answer");
            add("_outdated", "The original is known", None, state);
        }
        let fields =
            Target::FIELDS.iter().chain(&["Address", "Meta"]).filter(|field| !service[**field].is_null());
        let fields = fields.map(|field| ((*field).to_owned(), service[*field].clone()));
        let name = service["Service"].as_str().unwrap_or_default().to_owned();
        let mut definition = match serde_json::from_value(Value::Object(fields.collect())) {
            Ok(original) => InstanceDefinition { id: copy.clone(), name, checks, ..original },
            Err(error) => {
                plan.left_out.insert(id.clone(), format!("its definition cannot be read: {error}"));
                continue;
            }
        };
        definition.meta.insert(COPY_MARK.to_owned(), Source::ORIGIN.to_owned());
        // An empty address stands for that of the node, which need not be the same in both directories.
        if definition.address.is_empty() && source.node.address != target.node.address {
            definition.address.clone_from(&source.node.address);
        }
        // Agents list the default port as `Port` too, but refuse a registration with both.
        if definition.copied.get("Ports").is_some_and(|ports| ports[0].is_object()) {
            definition.port = 0;
        }
        plan.wanted.insert(copy.clone(), WantedInstance { id: copy, definition, states, run: None });
    }
    plan
}

/// What identifies an instance at either agent. Registrations with the same identity are *twins*.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TwinIdentity {
    service: String,
    /// Empty for the node's address.
    address: String,
    port: u64,
    /// Set for an instance without a port, because nothing else distinguishes the workers of one service.
    id: Option<String>,
}

pub(super) fn identity(
    (id, service): (&String, &Value),
    one: &HostListing,
    other: &HostListing,
) -> TwinIdentity {
    let address = canonical_address(service["Address"].as_str().unwrap_or_default());
    let is_of_node = [one, other].iter().any(|it| canonical_address(&it.node.address) == address);
    let port = default_port(service);
    TwinIdentity {
        service: service["Service"].as_str().unwrap_or_default().to_lowercase(),
        address: if is_of_node { String::new() } else { address },
        port,
        id: (port == 0).then(|| id.clone()),
    }
}

/// One spelling of an address, for comparisons. Shoal removes the brackets of an IPv6 address, and Consul keeps them.
pub(super) fn canonical_address(address: &str) -> String {
    let ip = address.trim_matches(['[', ']']).parse::<Ipv6Addr>();
    ip.map_or_else(|_| address.to_lowercase(), |ip| ip.to_string())
}

/// Whether the program of an instance has stopped its heartbeats, as one does that has moved to the other agent. An
/// operator's maintenance still has to keep copies away.
pub(super) fn is_abandoned(listing: &HostListing, id: &str) -> bool {
    let checks = || listing.checks_of(id).map(|(_, check)| check);
    checks().any(|it| it.service_id == id && has_expired(it)) && !checks().any(Check::is_maintenance)
}

pub(super) fn has_expired(check: &Check) -> bool {
    check.status == CheckStatus::Critical && check.output.starts_with(TTL_EXPIRED)
}

#[cfg(test)]
mod tests {
    use super::super::agent::ConsulAgent;
    use super::super::original::AgentNode;
    use super::*;
    use serde_json::json;
    use shoal::client::Client;

    fn listing(address: &str, services: Value, checks: Value) -> HostListing {
        HostListing {
            node: AgentNode { address: address.to_owned(), ..AgentNode::default() },
            originals: serde_json::from_value(services).unwrap(),
            checks: serde_json::from_value(checks).unwrap(),
            ..HostListing::default()
        }
    }

    #[test]
    fn service_with_several_ports_is_copied_however_it_is_listed() {
        let ports = json!([{"Name": "grpc", "Port": 9090}, {"Name": "http", "Port": 8080, "Default": true}]);
        let host = |port: u16| {
            listing("10.0.0.1", json!({"api": {"Service": "api", "Port": port, "Ports": ports}}), json!({}))
        };
        let empty = listing("10.0.0.1", json!({}), json!({}));
        for port in [0, 8080] {
            let copies =
                |target| plan::<ConsulAgent, Client>(&host(port), target, &BTreeSet::new(), false).wanted;
            let copy = &copies(&empty)["consul:api"];
            assert_eq!(
                (&copy.definition.to_json()["Port"], &copy.definition.to_json()["Ports"]),
                (&json!(0), &ports)
            );
            assert_eq!(copy.endpoint(), "NODE:8080");
            assert!(copies(&host(8080)).is_empty(), "it has a twin");
        }
    }

    #[test]
    fn copy_has_the_checks_of_its_original_and_of_the_node() {
        let web =
            json!({"Service": "web", "Port": 80, "Meta": null, "Tags": ["v2"], "Locality": {"Zone": "a"}});
        let checks = json!({
            "up": {"CheckID": "", "Status": "warning", "ServiceID": "web", "Output": "slow"},
            "other": {"CheckID": "", "Status": "critical", "ServiceID": "db"},
            "_node_maintenance": {"CheckID": "", "Status": "critical", "Notes": "new disk"},
        });
        let (source, target) =
            (listing("10.0.0.1", json!({"web": web}), checks), listing("10.9.0.1", json!({}), json!({})));
        let copy =
            &plan::<ConsulAgent, Client>(&source, &target, &BTreeSet::new(), false).wanted["consul:web"];
        let states: Vec<_> =
            copy.states.iter().map(|(id, it)| format!("{id} {} {}", it.status.as_str(), it.output)).collect();
        assert_eq!(
            states,
            [
                "consul:web:_node_maintenance critical new disk",
                "consul:web:up warning slow",
                "copy:consul:web passing "
            ]
        );
        assert_eq!(
            (copy.endpoint().as_str(), &copy.definition.to_json()["Tags"]),
            ("10.0.0.1:80", &json!(["v2"]))
        );
        assert_eq!(copy.definition.to_json()["Locality"]["Zone"], "a");
        let for_consul =
            &plan::<Client, ConsulAgent>(&source, &target, &BTreeSet::new(), true).wanted["shoal:web"];
        assert!(for_consul.definition.copied.get("Locality").is_none());
        assert_eq!(for_consul.states["shoal:web:_outdated"].status, CheckStatus::Critical);
    }

    #[test]
    fn direct_registrations_and_proxies_are_not_copied() {
        let services = json!({
            "same": {"Service": "Web", "Port": 80, "Address": "10.0.0.1"},
            "port": {"Service": "web", "Port": 81, "Address": ""},
            "address": {"Service": "web", "Port": 80, "Address": "10.0.0.7"},
            "proxy": {"Service": "web-sidecar-proxy", "Port": 21000, "Kind": "connect-proxy"},
        });
        let target =
            listing("10.0.0.1", json!({"direct": {"Service": "web", "Port": 80, "Address": ""}}), json!({}));
        let plan = plan::<ConsulAgent, Client>(
            &listing("10.0.0.1", services, json!({})),
            &target,
            &BTreeSet::new(),
            false,
        );
        assert_eq!(plan.wanted.keys().collect::<Vec<_>>(), ["consul:address", "consul:port"]);
        assert_eq!(plan.wanted["consul:port"].endpoint(), "NODE:81");
        assert_eq!(plan.left_out["proxy"], "it is a connect-proxy, and Shoal has no mesh");
    }

    #[test]
    fn registration_that_its_program_has_abandoned_does_not_hide_the_living_one() {
        let web = json!({"web": {"Service": "web", "Port": 80}});
        let living = listing("10.0.0.1", web.clone(), json!({}));
        let is_copied = |checks| {
            !plan::<Client, ConsulAgent>(
                &living,
                &listing("10.0.0.1", web.clone(), checks),
                &BTreeSet::new(),
                false,
            )
            .wanted
            .is_empty()
        };
        let check =
            |id, output| json!({"CheckID": id, "Status": "critical", "ServiceID": "web", "Output": output});
        assert!(is_copied(json!({"ttl": check("ttl", "TTL expired")})));
        assert!(!is_copied(json!({"ttl": check("ttl", "no database")})));
        assert!(!is_copied(
            json!({"ttl": check("ttl", "TTL expired"), "m": check("_service_maintenance:web", "")})
        ));
    }
}
