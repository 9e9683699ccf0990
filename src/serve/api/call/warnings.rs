//! Warnings for whoever changes the agent.
//!
//! A warning is a function of the present state, not an event. The response to a change carries those about what it has
//! changed in `X-Shoal-Warning`, which commands print. The doctor lists all of them for as long as they hold.

use crate::host::subnet::Subnet;
use crate::model::is_loopback;
use crate::model::{CheckStatus, EntryKey, MemberStatus, ServiceDefinition, ServiceRecord, fault_in_dns};
use crate::node::definition::options::check_options;
use crate::node::definition::warnings::short_interval;
use crate::serve::api::App;
use crate::view::View;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Members that a warning names.
const NAMED_MAX: usize = 8;
const HOST_NETWORKS: [(Subnet, &str); 4] = [
    (Subnet { ip: IpAddr::V4(Ipv4Addr::new(172, 17, 0, 0)), bits: 16 }, "in Docker's default network"),
    (Subnet { ip: IpAddr::V4(Ipv4Addr::new(10, 88, 0, 0)), bits: 16 }, "in Podman's default network"),
    (Subnet { ip: IpAddr::V4(Ipv4Addr::new(169, 254, 0, 0)), bits: 16 }, "a link-local address"),
    (Subnet { ip: IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0)), bits: 10 }, "a link-local address"),
];

impl App {
    /// All that hold now. Those about files and keys are only for administrators.
    pub(crate) fn standing_warnings(&self, is_for_administrator: bool) -> Vec<String> {
        let mut warnings = Vec::new();
        if is_for_administrator {
            warnings.extend(
                self.reloaded.failure.load().iter().map(|error| format!("the last reload failed: {error}")),
            );
            warnings.extend(self.reloaded.remarks.load().iter().cloned());
            warnings.extend(self.keyring_warnings());
        }
        warnings.extend(self.local_warnings(false));
        warnings
    }

    pub(crate) fn reload_warnings(&self) -> Vec<String> {
        let reloaded = &self.reloaded;
        [reloaded.warnings.load().to_vec(), reloaded.remarks.load().to_vec(), self.local_warnings(true)]
            .concat()
    }

    /// Call this before the registration. Logs the warnings too, unless it only repeats an earlier one.
    pub(crate) fn registration_warnings(&self, definition: &ServiceDefinition) -> Vec<String> {
        let (view, service) = (self.view.load(), &definition.service);
        let mut warnings = Vec::from_iter(self.missing_from_dns(service));
        warnings.extend(unproven_writer(&view, definition));
        warnings.extend(view.protection().missing_key(service.name.as_str()));
        if view.local().services.get(&service.id).is_none_or(|known| **known != *service) {
            for warning in &warnings {
                tracing::warn!(target: "shoal::api::call::warnings", id = %service.id, "{warning}");
            }
        }
        // The node and the parser log these, because embedded nodes have no API.
        warnings.extend(local_address(&view, service));
        warnings.extend(definition.checks.iter().filter_map(short_interval));
        warnings
    }

    fn local_warnings(&self, only_of_files: bool) -> Vec<String> {
        let view = self.view.load();
        let local = view.local();
        let mut warnings = Vec::new();
        for service in local.services.values() {
            let mut found = Vec::from_iter(local_address(&view, service));
            // For a file, the remarks have these with their line.
            if !local.from_files.contains(&EntryKey::Service(service.id.clone())) {
                if only_of_files {
                    continue;
                }
                // An earlier version may have saved the instance.
                let ignored =
                    check_options(&service.meta).err().map(|why| format!("an option is ignored: {why}"));
                found.extend(ignored.into_iter().chain(self.missing_from_dns(service)));
            }
            warnings.extend(found.into_iter().map(|warning| format!("instance {}: {warning}", service.id)));
        }
        let names: BTreeSet<&str> = local.services.values().map(|service| service.name.as_str()).collect();
        let unsigned = names.into_iter().filter_map(|name| view.protection().missing_key(name));
        warnings.extend(unsigned.map(|problem| format!("{problem}; agents that enforce the rule hide it")));
        for check in local.listed_checks() {
            if !only_of_files || local.from_files.contains(&EntryKey::Check(check.definition.id.clone())) {
                warnings.extend(short_interval(&check.definition));
            }
        }
        warnings
    }

    fn missing_from_dns(&self, service: &ServiceRecord) -> Option<String> {
        self.info.config.get("dns")?;
        fault_in_dns(service.name.as_str())
    }

    /// The members that were shut down in good order, and have missed a step of a rotation.
    pub(crate) fn keyring_warnings(&self) -> Vec<String> {
        let view = self.view.load();
        let accepted = view.own_keys();
        let (mut behind, mut locked_out) = (Vec::new(), Vec::new());
        for stopped in view.members().filter(|known| known.member.status == MemberStatus::Left) {
            let keys = stopped.record.keys().unwrap_or_default();
            match accepted.iter().filter(|key| keys.contains(key)).count() {
                shared if shared == accepted.len() || keys.is_empty() => {}
                0 => locked_out.push(stopped.record.name.as_str()),
                _ => behind.push(stopped.record.name.as_str()),
            }
        }
        let mut warnings = Vec::new();
        for (names, problem) in [
            (behind, "lack a key, and are locked out if you remove theirs"),
            (locked_out, "have no accepted key, and are locked out"),
        ] {
            if !names.is_empty() {
                let more = if names.len() > NAMED_MAX { " and others" } else { "" };
                let names = names[..names.len().min(NAMED_MAX)].join(", ");
                warnings.push(format!("members that have left {problem}: {names}{more}. Update their key files before they start again"));
            }
        }
        warnings
    }
}

/// The warning for an address that other hosts may be unable to reach.
fn local_address(view: &View, service: &ServiceRecord) -> Option<String> {
    let node = view.own_member()?.member.addr.ip();
    loopback_warning(&service.address, service.port, node).or_else(|| network_warning(&service.address, node))
}

/// A further instance of a single writer that passes before anything has checked it.
fn unproven_writer(
    view: &View,
    ServiceDefinition { service, checks, .. }: &ServiceDefinition,
) -> Option<String> {
    let name = service.name.as_str();
    let has_single_writer = view.has_single_writer(name) || service.is_single_writer();
    let passes_at_once = checks.iter().all(|check| check.initial_status == Some(CheckStatus::Passing));
    if !has_single_writer || !passes_at_once || view.local().services.contains_key(&service.id) {
        return None;
    }
    let (node, other) = view.instances_of(name).next()?;
    Some(format!(
        "{name} has a single writer, and this instance passes before any heartbeat or check result. While {} on {} passes \
         too, lookups return neither: give a standby a check that starts as critical",
        other.record.id(),
        node.record.name
    ))
}

/// The warning for an instance in a network that every host has for itself, unless its `node` is in that network too. Lookups still
/// return it, because one host cannot tell such a network from a routed or bridged one.
fn network_warning(address: &str, node: IpAddr) -> Option<String> {
    let ip = address.split('%').next()?.parse::<IpAddr>().ok()?.to_canonical();
    let (network, what) = HOST_NETWORKS.into_iter().find(|(network, _)| network.contains(ip))?;
    if node.is_loopback() || (network.contains(node) && !address.contains('%')) {
        return None;
    }
    Some(format!(
        "{address} is {what}, so callers on other hosts may reach nothing there, or something else: unless they can reach it, \
         serve or publish the port at this node's address, {node}, and register no address"
    ))
}

/// The warning for an instance at a loopback address, if its `node` has another kind of address.
fn loopback_warning(address: &str, port: u16, node: IpAddr) -> Option<String> {
    if !is_loopback(address) || node.is_loopback() {
        return None;
    }
    let endpoint = match address.parse() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) => format!("{address}:{port}"),
    };
    Some(format!(
        "only this host receives {endpoint}, because it is a loopback address: without an address (--address), all hosts receive \
         this node's address, {node}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_of_each_host_gets_a_warning_unless_the_node_is_in_it() {
        for (address, node, expected) in [
            ("172.17.0.2", "10.0.0.5", Some("Docker")),
            ("::ffff:10.88.3.4", "10.0.0.5", Some("Podman")),
            ("fe80::1%eth0", "fe80::2", Some("link-local")),
            ("172.17.0.2", "172.17.5.5", None),
            ("172.17.0.2", "127.0.0.1", None),
            ("172.18.0.2", "10.0.0.5", None),
            ("shop-2", "10.0.0.5", None),
            ("", "10.0.0.5", None),
        ] {
            let warning = network_warning(address, node.parse().unwrap());
            assert_eq!(warning.is_some(), expected.is_some(), "{address} on {node}");
            assert!(warning.zip(expected).is_none_or(|(warning, word)| warning.contains(word)));
        }
    }
}
