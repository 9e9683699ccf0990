//! Finds the addresses that Consul's settings select on this host, and a rule of Shoal that selects each.

use super::sockaddr::{HostAddress, TemplateResult};
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::{InterfaceFlags, if_nametoindex};
use shoal::node::host::{Family, HostNetwork};
use shoal::node::net::place::Place;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Where Consul looks for an address to advertise if it is bound to 0.0.0.0.
const DETECTED_V4: &str = "10.0.0.0/8 100.64.0.0/10 169.254.0.0/16 172.16.0.0/12 192.0.0.0/24 192.0.2.0/24 \
                           192.88.99.0/24 192.168.0.0/16 198.18.0.0/15";
/// Where it does not look if it is bound to `::`.
const UNDETECTED_V6: &str = "::1/128 fc00::/16 fe80::/10";

/// The network of a host, as each of the two agents sees it.
#[derive(Debug, Default)]
pub(crate) struct ConsulHost {
    /// In the order of the interfaces.
    pub(super) addresses: Vec<HostAddress>,
    pub(super) for_shoal: HostNetwork,
}

/// An address that Consul uses.
#[derive(Debug, Clone)]
pub(super) struct ConsulAddress {
    pub(super) ip: IpAddr,
    /// How Shoal's configuration names it.
    pub(super) rule: String,
}

impl ConsulAddress {
    pub(super) fn fixed(ip: impl Into<IpAddr>) -> Self {
        let ip = ip.into();
        Self { ip, rule: ip.to_string() }
    }
}

/// The meaning of a setting with addresses, templates and Unix sockets.
#[derive(Debug, Default)]
pub(super) struct ExpandedAddresses {
    pub(super) addresses: Vec<ConsulAddress>,
    /// With their `unix://`.
    pub(super) sockets: Vec<String>,
    /// For a template that selects nothing here, a rule that may work on the host that it was written for.
    pub(super) similar_rule: Option<String>,
    /// Whether Consul may have addresses that are missing here, because a template could not be evaluated.
    pub(super) is_incomplete: bool,
    /// What the operator has to know about a template.
    pub(super) doubt: Option<&'static str>,
}

impl ExpandedAddresses {
    pub(super) fn is_empty(&self) -> bool {
        self.addresses.is_empty() && self.sockets.is_empty() && !self.is_incomplete
    }
}

impl ConsulHost {
    pub(crate) fn read() -> Result<Self, String> {
        let routed = shoal::host::os::ipv4_gateway_interface();
        let all = getifaddrs().map_err(|error| format!("cannot read the addresses of this host: {error}"))?;
        let mut addresses: Vec<HostAddress> =
            all.filter_map(|one| host_address(&one, routed.as_deref())).collect();
        addresses.sort_by_cached_key(|address| if_nametoindex(address.interface.as_str()).ok());
        Ok(Self { addresses, for_shoal: HostNetwork::read() })
    }

    pub(super) fn expand(&self, setting: &str) -> ExpandedAddresses {
        let mut expanded = ExpandedAddresses::default();
        for part in split(setting) {
            if part.starts_with("unix://") {
                expanded.sockets.push(part);
            } else if let Ok(ip) = part.trim_matches(['[', ']']).parse::<IpAddr>() {
                expanded.addresses.push(ConsulAddress::fixed(ip));
            } else if let Some(result) = TemplateResult::evaluate(&part, &self.addresses) {
                let similar = result.similar_rule.filter(|rule| Place::parse(rule, Some(0)).is_some());
                expanded
                    .addresses
                    .extend(result.addresses.iter().map(|one| self.name(one, similar.as_deref())));
                if result.addresses.is_empty() {
                    expanded.doubt = Some("the template selects no address on this host");
                    expanded.similar_rule = similar;
                } else if result.is_arbitrary {
                    expanded.doubt =
                        Some("the template ranks several addresses equally, so Consul may use another");
                }
            } else {
                expanded.is_incomplete = true;
                expanded.doubt = Some("Shoal cannot evaluate this template");
            }
        }
        expanded
    }

    /// The address that Consul advertises if it is bound to `wildcard`. It does not start unless there is exactly one.
    pub(super) fn detect(&self, wildcard: IpAddr) -> Option<ConsulAddress> {
        let is_candidate = |address: &&HostAddress| match wildcard {
            IpAddr::V4(_) => {
                address.is_up && HostAddress { prefix_bits: 32, ..(*address).clone() }.is_in(DETECTED_V4)
            }
            IpAddr::V6(_) => address.ip.is_ipv6() && !address.is_in(UNDETECTED_V6),
        };
        match self.addresses.iter().filter(is_candidate).collect::<Vec<_>>()[..] {
            [only] => Some(self.name(only, Some("private"))),
            _ => None,
        }
    }

    /// Takes the most general rule that selects the address, so that the agent follows a change of it.
    fn name(&self, address: &HostAddress, preferred: Option<&str>) -> ConsulAddress {
        let ip = address.ip;
        let selects = |rule: &&str| {
            let found =
                Place::parse(rule, Some(0)).map(|place| self.for_shoal.find("bind", &place, Family::Any));
            matches!(found, Some(Ok(found)) if found.ip() == ip)
        };
        let subnet = subnet(address);
        match preferred.into_iter().chain([address.interface.as_str(), subnet.as_str()]).find(selects) {
            // The API needs a token unless its address is known to be loopback.
            Some(rule) if !ip.is_loopback() => ConsulAddress { ip, rule: rule.to_owned() },
            _ => ConsulAddress::fixed(ip),
        }
    }
}

fn host_address(found: &InterfaceAddress, routed: Option<&str>) -> Option<HostAddress> {
    let (address, mask) = (found.address?, found.netmask?);
    let (ip, prefix_bits) = match address.as_sockaddr_in() {
        Some(v4) => (IpAddr::V4(v4.ip()), mask.as_sockaddr_in()?.ip().to_bits().count_ones()),
        None => {
            (IpAddr::V6(address.as_sockaddr_in6()?.ip()), mask.as_sockaddr_in6()?.ip().to_bits().count_ones())
        }
    };
    // Go ignores labels such as `eth0:1`.
    let interface = found.interface_name.split(':').next()?;
    Some(HostAddress {
        interface: interface.to_owned(),
        ip,
        prefix_bits: prefix_bits.try_into().ok()?,
        is_up: found.flags.contains(InterfaceFlags::IFF_UP),
        has_default_route: routed == Some(interface),
    })
}

fn subnet(address: &HostAddress) -> String {
    let bits = u32::from(address.prefix_bits);
    let network: IpAddr = match address.ip {
        IpAddr::V4(ip) => Ipv4Addr::from_bits(ip.to_bits() & !u32::MAX.checked_shr(bits).unwrap_or(0)).into(),
        IpAddr::V6(ip) => {
            Ipv6Addr::from_bits(ip.to_bits() & !u128::MAX.checked_shr(bits).unwrap_or(0)).into()
        }
    };
    format!("{network}/{bits}")
}

/// Splits at the spaces outside of templates.
fn split(text: &str) -> Vec<String> {
    let (mut all, mut depth) = (vec![String::new()], 0_i32);
    for c in text.chars() {
        depth += i32::from(c == '{') - i32::from(c == '}');
        match all.last_mut() {
            Some(last) if depth > 0 || !c.is_whitespace() => last.push(c),
            _ => all.push(String::new()),
        }
    }
    all.retain(|it| !it.is_empty());
    all
}
