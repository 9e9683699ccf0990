//! `--trust`: keeps the HTTP API open to containers and other hosts that called Consul without a token.
//!
//! The flag is refused where it would admit callers that Consul denied.

use super::host::{ConsulAddress, ConsulHost};
use super::listeners::ConsulListener;
use super::{ConsulSettings, ShoalFile};
use shoal::host::subnet::Subnet;
use shoal::node::net::place::is_link_local;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The keys with which Consul refuses some callers of its API.
const RESTRICTIONS: [&str; 5] = [
    "acl.enabled",
    "acl_datacenter",
    "auto_config.enabled",
    "http_config.block_endpoints",
    "http_config.allow_write_http_from",
];

/// A key with which Consul refuses some callers, if it has one.
pub(super) fn restriction_of(consul: &ConsulSettings) -> Option<&'static str> {
    RESTRICTIONS.into_iter().find(|key| consul.is_set(key))
}

pub(super) struct TrustedAccess {
    pub(super) address: ConsulAddress,
    networks: Vec<Subnet>,
    pub(super) warning: Option<String>,
}

impl TrustedAccess {
    pub(super) fn new(
        given: &[Subnet],
        http: Option<&ConsulListener>,
        consul: &ConsulSettings,
        host: &ConsulHost,
    ) -> Result<Self, String> {
        if let Some(key) = restriction_of(consul) {
            return Err(format!(
                "--trust would admit callers that Consul restricts with {key}: expected tokens instead (docs/operations/access.md)"
            ));
        }
        let http = http.ok_or("--trust needs Consul's plain HTTP, but ports.http turns it off")?;
        let address = choose_address(http)?;
        let served = &http.at.addresses;
        let is_served = |ip: IpAddr| served.iter().any(|one| one.ip == ip || one.ip.is_unspecified());
        let is_widened = !is_served(address.ip);
        for network in given {
            if network.ip.is_ipv4() != address.ip.is_ipv4() && address.ip != Ipv6Addr::UNSPECIFIED {
                return Err(format!(
                    "--trust {network}: expected the IP version of Consul's address {}",
                    address.ip
                ));
            }
            // Other hosts arrive through the default route, and could not reach Consul on a bridge or on loopback.
            let mut closed = host.addresses.iter().filter(|own| own.has_default_route && !is_served(own.ip));
            if let Some(own) = closed
                .find(|own| is_widened && network.overlaps(Subnet { ip: own.ip, bits: own.prefix_bits }))
            {
                return Err(format!(
                    "--trust {network} would admit other hosts at {}, where Consul does not listen: expected only the \
                     networks of containers",
                    own.ip
                ));
            }
        }
        let mut networks = given.to_vec();
        // A task with the host's network calls from the address that it connects to.
        let own = host.addresses.iter().map(|own| own.ip);
        let own = own.filter(|ip| ip.is_loopback() || (is_served(*ip) && !is_link_local(*ip)));
        for ip in own.filter(|ip| ip.is_ipv4() || address.ip.is_ipv6()) {
            if !networks.iter().any(|network| network.contains(ip)) {
                networks.push(Subnet::of_address(ip));
            }
        }
        let warning = is_widened.then(|| {
            format!(
                "{}: Consul serves HTTP on several addresses, but Shoal takes one, so it will listen on all ({}). Callers \
                 outside http_trusted_networks get status 403.",
                http.key, address.ip
            )
        });
        Ok(Self { address, networks, warning })
    }

    pub(super) fn write(&self, file: &mut ShoalFile) {
        file.comment(
            "These callers may read, and register or deregister any instance, if they send no token. To administer the \
             agent or to use Consul's servers, they need the socket or a token (docs/consul/nomad.md#containers).",
        );
        file.set("http_trusted_networks", Vec::from_iter(self.networks.iter().map(ToString::to_string)));
        file.set("http_allow_remote", true);
    }
}

fn choose_address(http: &ConsulListener) -> Result<ConsulAddress, String> {
    let (key, served) = (&http.key, &http.at.addresses);
    if let Some(wildcard) = served.iter().find(|address| address.ip.is_unspecified()) {
        return Ok(wildcard.clone());
    }
    if http.at.is_incomplete {
        return Err(format!(
            "--trust: cannot evaluate the template in {key}: expected its addresses in an extra file"
        ));
    }
    let Some(outer) = served.iter().find(|address| !address.ip.is_loopback()) else {
        return Err(format!(
            "--trust would admit callers that cannot reach Consul: expected {key} to have an address beyond loopback. If \
             `consul agent` has the flag -client, put client_addr into an extra file"
        ));
    };
    if served.iter().all(|address| address.ip == outer.ip) {
        Ok(outer.clone())
    } else if served.iter().all(|address| address.ip.is_ipv4() || address.ip.is_loopback()) {
        Ok(ConsulAddress::fixed(Ipv4Addr::UNSPECIFIED))
    } else {
        Ok(ConsulAddress::fixed(Ipv6Addr::UNSPECIFIED))
    }
}
