//! Finds this host's addresses, and selects the ones that users refer to by a [`Place`].
//!
//! A host can lose an address and get another one. [`AddressWatch`] follows such changes.
//!
//! Every two seconds the node checks that its addresses still exist, by binding a socket to each and closing
//! it. Interfaces are read only if an address is gone or a rule selected it.
//! `core::Agent::move_to` then starts a new epoch at the new address, as a restart there would.

mod aliases;
mod watch;

pub(crate) use aliases::{OwnAliases, is_only_this_node};
pub(crate) use watch::{AddressWatch, Purpose, WatchedAddress};

use super::GOSSIP_PORT;
use super::net::place::{Place, Which, is_link_local, zone_index};
use crate::core::Agent;
use crate::host::os;
use crate::model::Instant;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV6, UdpSocket};

/// Maximum number of addresses in an error text.
const NAMED_MAX: usize = 12;

/// An address and its interface.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Owned {
    interface: String,
    ip: IpAddr,
}

impl Owned {
    /// `None` unless it is an IP address of an interface that is up.
    fn of(found: InterfaceAddress) -> Option<Self> {
        let address = found.address.filter(|_| found.flags.contains(InterfaceFlags::IFF_UP))?;
        let v4 = || address.as_sockaddr_in().map(|a| IpAddr::V4(a.ip()));
        let ip = v4().or_else(|| address.as_sockaddr_in6().map(|a| IpAddr::V6(a.ip())))?;
        Some(Self { interface: found.interface_name, ip })
    }
}

/// The addresses of this host, without reading its routes. `None` if a sandbox forbids netlink.
pub(crate) fn interface_addresses() -> Option<BTreeSet<IpAddr>> {
    Some(getifaddrs().ok()?.filter_map(Owned::of).map(|owned| owned.ip).collect())
}

/// The addresses and default routes of this host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostNetwork {
    /// The addresses of interfaces that are up, in the kernel's order. The primary address of an interface is
    /// its first one.
    owned: Vec<Owned>,
    /// Interfaces with a default route.
    routed: BTreeSet<String>,
    /// Temporary addresses (RFC 8981).
    temporary: BTreeSet<IpAddr>,
    /// Addresses of a prefix that the provider has withdrawn.
    deprecated: BTreeSet<IpAddr>,
    /// IPv4 addresses without a network (`/32`). keepalived and the like move such addresses between hosts. But in
    /// some clouds and tunnels a host has no other.
    floating: BTreeSet<IpAddr>,
}

/// The usable IP versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    Any,
    V4,
    V6,
}

impl Family {
    pub(crate) const fn of(ip: IpAddr) -> Self {
        if ip.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    const fn admits(self, ip: IpAddr) -> bool {
        match self {
            Self::Any => true,
            Self::V4 => ip.is_ipv4(),
            Self::V6 => ip.is_ipv6(),
        }
    }
}

/// The IP versions among some addresses.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Families {
    has_v4: bool,
    has_v6: bool,
}

impl Families {
    pub(crate) fn of(addrs: impl IntoIterator<Item = SocketAddr>) -> Self {
        let each = addrs.into_iter().map(|addr| Self { has_v4: addr.is_ipv4(), has_v6: addr.is_ipv6() });
        each.fold(Self::default(), Self::and)
    }

    pub(crate) const fn and(self, other: Self) -> Self {
        Self { has_v4: self.has_v4 || other.has_v4, has_v6: self.has_v6 || other.has_v6 }
    }

    pub(crate) const fn is_empty(self) -> bool {
        !self.has_v4 && !self.has_v6
    }

    /// The version of all addresses, if there are any and they agree.
    pub(crate) fn only(self) -> Option<Family> {
        (self.has_v4 != self.has_v6).then_some(if self.has_v4 { Family::V4 } else { Family::V6 })
    }
}

/// A configured value does not match any current address of the host. This may change later.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{key} = \"{value}\": expected {want}; this host has {has}")]
pub struct NoAddress {
    pub(crate) key: &'static str,
    pub(crate) value: String,
    pub(crate) want: String,
    pub(crate) has: String,
}

impl HostNetwork {
    /// The addresses of all interfaces that are up.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.owned.iter().map(|owned| owned.ip)
    }

    /// Reads the state of the system. Data that cannot be read is missing.
    pub fn read() -> Self {
        #[cfg(test)]
        if let Some(process) = crate::host::edge::simulated() {
            return Self::with([("eth0".to_owned(), process.ip())].into_iter(), "eth0");
        }
        let found: Vec<InterfaceAddress> = getifaddrs().map(|all| all.collect()).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the addresses of this host");
            Vec::new()
        });
        let floating = found.iter().filter_map(|a| {
            let is_single = a.netmask?.as_sockaddr_in()?.ip().is_broadcast();
            is_single.then_some(IpAddr::V4(a.address?.as_sockaddr_in()?.ip()))
        });
        let floating = floating.collect();
        let [temporary, deprecated] = os::short_lived_addresses();
        let owned = found.into_iter().filter_map(Owned::of);
        Self {
            owned: owned.collect(),
            routed: os::default_route_interfaces(),
            temporary,
            deprecated,
            floating,
        }
    }

    /// A host with these addresses on these interfaces, of which `routed` has the default route.
    pub fn with(addresses: impl Iterator<Item = (String, IpAddr)>, routed: &str) -> Self {
        let owned = addresses.map(|(interface, ip)| Owned { interface, ip }).collect();
        Self { owned, routed: [routed.to_owned()].into(), ..Self::default() }
    }

    /// Returns the interface that has this address.
    fn interface_of(&self, ip: IpAddr) -> Option<String> {
        self.owned.iter().find(|a| a.ip == ip).map(|a| a.interface.clone())
    }

    /// Whether an interface has a default route.
    pub(crate) fn has_default_route(&self) -> bool {
        !self.routed.is_empty()
    }

    /// Returns the same host with only this interface.
    fn only(&self, interface: &str) -> Self {
        let owned = self.owned.iter().filter(|a| a.interface == interface).cloned().collect();
        Self { owned, ..self.clone() }
    }

    /// Returns the interface index for a link-local address of this host.
    fn zone_of(&self, ip: IpAddr) -> Option<u32> {
        zone_index(&self.interface_of(ip).filter(|_| is_link_local(ip))?)
    }

    /// Returns the address that `place` selects. For an interface this is its first address, IPv4 before
    /// IPv6. If several interfaces have an address in a network or in `private`, the interface with the
    /// default route is used.
    pub fn find(&self, key: &'static str, place: &Place, family: Family) -> Result<SocketAddr, NoAddress> {
        let fault = |want: String| NoAddress { key, value: place.to_string(), want, has: self.to_string() };
        if let Which::Fixed(ip, zone) = place.host() {
            let zone = zone.as_deref().map(|zone| {
                zone_index(zone).ok_or_else(|| fault(format!("the interface {zone} to be there")))
            });
            let zone = zone.transpose()?.or_else(|| self.zone_of(*ip));
            return Ok(with_zone(*ip, place.port(), zone.unwrap_or(0)));
        }
        // Ignore link-local addresses unless a network selects them: an interface has one before it gets its
        // actual address.
        let is_meant = |a: &&Owned| !is_link_local(a.ip) || matches!(place.host(), Which::Network(..));
        let fitting = self.owned.iter().filter(is_meant);
        let fitting = fitting.filter(|a| place.host().covers(&a.interface, a.ip) && family.admits(a.ip));
        let mut fitting: Vec<&Owned> = fitting.collect();
        let interfaces = |all: &[&Owned]| all.iter().map(|a| a.interface.clone()).collect::<BTreeSet<_>>();
        if interfaces(&fitting).len() > 1 {
            let routed: Vec<&Owned> =
                fitting.iter().copied().filter(|a| self.routed.contains(&a.interface)).collect();
            if interfaces(&routed).len() != 1 {
                let names = interfaces(&fitting).into_iter().collect::<Vec<_>>().join(", ");
                return Err(fault(format!(
                    "an address of one interface, but {names} have one and the default route does not select one \
                     of them: name an interface or a smaller network"
                )));
            }
            fitting = routed;
        }
        let rank = |a: &&&Owned| {
            (
                a.ip.is_ipv6(),
                [&self.deprecated, &self.temporary, &self.floating].map(|set| set.contains(&a.ip)),
            )
        };
        let Some(best) = fitting.iter().min_by_key(rank) else {
            let kind = match family {
                Family::Any => "an address",
                Family::V4 => "an IPv4 address",
                Family::V6 => "an IPv6 address",
            };
            return Err(fault(match place.host() {
                Which::Interface(name) => format!("{kind} on interface {name}"),
                Which::Private => {
                    format!("{kind} for private use (10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16, fc00::/7)")
                }
                network => format!("{kind} in the network {network}"),
            }));
        };
        let zone = if is_link_local(best.ip) { zone_index(&best.interface).unwrap_or(0) } else { 0 };
        Ok(with_zone(best.ip, place.port(), zone))
    }
}

impl fmt::Display for HostNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = self.owned.iter().take(NAMED_MAX).map(|a| format!("{} {}", a.interface, a.ip));
        let mut names: Vec<String> = named.collect();
        match self.owned.len() {
            0 => names.push("none".to_owned()),
            n if n > NAMED_MAX => names.push(format!("{} more", n - NAMED_MAX)),
            _ => {}
        }
        f.write_str(&names.join(", "))
    }
}

fn with_zone(ip: IpAddr, port: u16, zone: u32) -> SocketAddr {
    match ip {
        IpAddr::V6(ip) if ip.is_unicast_link_local() => SocketAddrV6::new(ip, port, 0, zone).into(),
        ip => SocketAddr::new(ip, port),
    }
}

/// Whether the host has this address now, checked by binding a socket. This takes three system calls, however
/// many interfaces there are.
pub(crate) fn has_address(mut addr: SocketAddr) -> bool {
    #[cfg(test)]
    if let Some(process) = crate::host::edge::simulated() {
        return addr.ip() == process.ip();
    }
    addr.set_port(0);
    !UdpSocket::bind(addr).is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}

/// Whether this host has `ip`.
pub(crate) fn is_own(ip: IpAddr) -> bool {
    has_address(SocketAddr::new(ip, 0))
}

/// Tells the cluster where to scrape this agent. Behind address translation, only the port of `listener` means anything
/// to other hosts.
pub(crate) fn advertise_metrics(agent: &mut Agent, listener: SocketAddr, now: Instant) {
    let ip = if is_own(agent.identity().addr.ip()) { listener.ip() } else { IpAddr::from([0; 4]) };
    agent.set_metrics_addr(SocketAddr::new(ip, listener.port()), now);
}

/// Whether `private` currently selects this address.
pub(crate) fn is_the_private_one(ip: IpAddr) -> bool {
    let private = Place::parse("private", Some(0)).expect("the word is valid");
    HostNetwork::read().find("bind", &private, Family::of(ip)).is_ok_and(|found| found.ip() == ip)
}

/// Returns the source address that the kernel would choose for datagrams to `ip`. Sends nothing.
pub(crate) fn address_towards(ip: IpAddr) -> Option<IpAddr> {
    let any = if ip.is_ipv4() { IpAddr::from([0; 4]) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((ip, GOSSIP_PORT)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The addresses for gossip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GossipAddresses {
    /// Where gossip is received. With port 0 the system chooses one.
    pub(crate) bind: SocketAddr,
    /// The advertised address, if it differs from the bound one. Port 0 means the bound port.
    pub(crate) advertise: Option<SocketAddr>,
}

impl GossipAddresses {
    /// Finds the current addresses. The advertised one must have the same IP version as the one where gossip
    /// is received.
    pub(crate) fn find(
        host: &HostNetwork,
        bind: &Place,
        advertise: Option<&Place>,
    ) -> Result<Self, NoAddress> {
        let family = advertise.and_then(Place::ip).map_or(Family::Any, Family::of);
        let bind = host.find("bind", bind, family)?;
        let family = if bind.ip() == Ipv6Addr::UNSPECIFIED { Family::Any } else { Family::of(bind.ip()) };
        let advertise = advertise.map(|place| host.find("advertise", place, family)).transpose()?;
        Ok(Self { bind, advertise })
    }

    /// Whether an IPv6 socket must also receive IPv4.
    pub(crate) fn is_dual(&self) -> bool {
        self.bind.is_ipv6() && self.advertise.is_some_and(|advertise| advertise.is_ipv4())
    }
}

impl HostNetwork {
    /// Reads the state of the system if one of these places depends on it.
    pub(crate) fn read_for<'a>(places: impl IntoIterator<Item = &'a Place>) -> Self {
        let by_number = |place: &Place| matches!(place.host(), Which::Fixed(ip, None) if !is_link_local(*ip));
        if places.into_iter().all(by_number) { Self::default() } else { Self::read() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn host(owned: &[(&str, &str)], routed: &[&str]) -> HostNetwork {
        let owned = owned
            .iter()
            .map(|(name, ip)| Owned { interface: (*name).to_owned(), ip: ip.parse().expect("valid") });
        HostNetwork {
            owned: owned.collect(),
            routed: routed.iter().map(|name| (*name).to_owned()).collect(),
            temporary: BTreeSet::from(["fd00::bad".parse().expect("valid")]),
            deprecated: BTreeSet::from(["fd00::dead".parse().expect("valid")]),
            floating: BTreeSet::from(["10.0.0.100".parse().expect("valid")]),
        }
    }

    fn find(host: &HostNetwork, text: &str, family: Family) -> Result<String, String> {
        let place = Place::parse(text, Some(1)).expect("valid");
        host.find("bind", &place, family).map(|addr| addr.to_string()).map_err(|error| error.to_string())
    }

    #[test]
    fn interface_selects_its_first_address_and_prefers_ipv4() {
        let host = host(
            &[
                ("eth0", "169.254.1.1"),
                ("eth0", "fe80::1"),
                ("eth0", "fd00::bad"),
                ("eth0", "fd00::5"),
                ("eth0", "10.0.0.5"),
                ("eth0", "10.0.0.6"),
                ("eth1", "fe80::2"),
            ],
            &[],
        );
        assert_eq!(find(&host, "eth0", Family::Any).as_deref(), Ok("10.0.0.5:1"));
        assert_eq!(find(&host, "eth0:9", Family::V6).as_deref(), Ok("[fd00::5]:9"));
        assert_eq!(find(&host, "169.254.0.0/16", Family::Any).as_deref(), Ok("169.254.1.1:1"));
        let error = find(&host, "eth1", Family::V4).expect_err("has none");
        assert!(error.starts_with(
            "bind = \"eth1:1\": expected an IPv4 address on interface eth1; this host has eth0 169"
        ));
    }

    #[test]
    fn network_prefers_the_interface_with_the_default_route() {
        let owned =
            [("lo", "127.0.0.1"), ("docker0", "172.17.0.1"), ("eth0", "10.0.0.5"), ("eth1", "192.0.2.1")];
        let routed = host(&owned, &["eth0", "eth1"]);
        assert_eq!(find(&routed, "private", Family::Any).as_deref(), Ok("10.0.0.5:1"));
        assert_eq!(find(&routed, "192.0.2.0/24", Family::Any).as_deref(), Ok("192.0.2.1:1"));
        let error = find(&host(&owned, &[]), "private", Family::Any).expect_err("may be either");
        assert!(error.contains("docker0, eth0 have one") && error.contains("eth1 192.0.2.1"), "{error}");
        let error = find(&routed, "10.9.0.0/16", Family::Any).expect_err("is not there");
        assert!(
            error.contains("\"10.9.0.0/16:1\": expected an address in the network 10.9.0.0/16; this host"),
            "{error}"
        );
        assert!(
            find(&HostNetwork::default(), "eth0", Family::Any)
                .expect_err("has nothing")
                .ends_with("has none")
        );
    }

    #[test]
    fn finds_the_loopback_address_of_this_host() {
        let host = HostNetwork::read();
        assert_eq!(find(&host, "127.0.0.0/8", Family::V4).as_deref(), Ok("127.0.0.1:1"), "{host}");
        assert_eq!(find(&host, "lo", Family::V4).as_deref(), Ok("127.0.0.1:1"));
        assert!(has_address("127.0.0.1:1".parse().expect("valid")));
        assert!(!has_address("192.0.2.77:1".parse().expect("valid")), "it is for documentation");
    }
}
