//! Addresses of this host as users write them: an IP address, or a rule that selects one.
//!
//! An interface, a network or `private` selects a different address on each host, so all hosts can share one
//! configuration file. [`Host`](crate::node::host::HostNetwork) determines the current address.

use crate::host::subnet::Subnet;
use crate::node::net::address;
use nix::net::if_::if_nametoindex;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

/// The longest name of an interface on Linux, in bytes.
const INTERFACE_BYTES_MAX: usize = 15;

/// An address of this host and a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    host: Which,
    port: u16,
}

/// Selects an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Which {
    /// This address. A link-local address also has its interface, by name or number.
    Fixed(IpAddr, Option<String>),
    /// The address of this interface.
    Interface(String),
    /// The address in this network.
    Network(Subnet),
    /// The address in a private network (RFC 1918, RFC 4193).
    Private,
}

impl Place {
    /// A fixed IP address.
    pub(crate) const fn fixed(addr: SocketAddr) -> Self {
        Self { host: Which::Fixed(addr.ip(), None), port: addr.port() }
    }

    /// Parses `text`. `port` is the default port; with `None` the text must contain one.
    pub fn parse(text: &str, port: Option<u16>) -> Option<Self> {
        if let Some(addr) = port.map_or_else(|| text.parse().ok(), |port| address::with_port(text, port)) {
            let zone = if let SocketAddr::V6(v6) = addr { v6.scope_id() } else { 0 };
            let zone = (zone != 0).then(|| zone.to_string());
            return Some(Self { host: Which::Fixed(addr.ip(), zone), port: addr.port() });
        }
        let (host, written) = split(text)?;
        let port = match written {
            Some(written) => written.parse().ok()?,
            None => port?,
        };
        Some(Self { host: Which::parse(host)?, port })
    }

    pub(crate) const fn host(&self) -> &Which {
        &self.host
    }

    /// The port. With 0 the system chooses one.
    pub(crate) const fn port(&self) -> u16 {
        self.port
    }

    /// The IP address, if the text contains one.
    pub(crate) const fn ip(&self) -> Option<IpAddr> {
        match self.host {
            Which::Fixed(ip, _) => Some(ip),
            Which::Interface(_) | Which::Network(..) | Which::Private => None,
        }
    }

    /// Whether it can only select a loopback address, which other hosts cannot reach.
    pub(crate) fn is_loopback(&self) -> bool {
        match self.host {
            Which::Fixed(ip, _) => ip.is_loopback(),
            Which::Network(Subnet { ip: IpAddr::V4(ip), bits }) => ip.is_loopback() && bits >= 8,
            Which::Network(Subnet { ip: IpAddr::V6(ip), bits }) => ip.is_loopback() && bits == 128,
            Which::Interface(_) | Which::Private => false,
        }
    }

    /// Whether it selects all addresses of the host.
    pub(crate) fn is_unspecified(&self) -> bool {
        self.ip().is_some_and(|ip| ip.is_unspecified())
    }
}

/// Splits an address and its port. An IPv6 address or network with a port must be in brackets.
fn split(text: &str) -> Option<(&str, Option<&str>)> {
    if let Some(rest) = text.strip_prefix('[') {
        let (host, rest) = rest.split_once(']')?;
        return if rest.is_empty() {
            Some((host, None))
        } else {
            Some((host, Some(rest.strip_prefix(':')?)))
        };
    }
    match text.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') => Some((host, Some(port))),
        Some(_) | None => Some((text, None)),
    }
}

impl Which {
    fn parse(text: &str) -> Option<Self> {
        if text == "private" {
            return Some(Self::Private);
        }
        if text.contains('/') {
            return Subnet::parse(text).map(Self::Network);
        }
        if let Some((ip, zone)) = text.split_once('%') {
            let ip: IpAddr = ip.parse().ok()?;
            return (is_link_local(ip) && zone_index(zone).is_some())
                .then(|| Self::Fixed(ip, Some(zone.to_owned())));
        }
        is_interface(text).then(|| Self::Interface(text.to_owned()))
    }

    /// Whether it selects this address of this interface.
    pub(crate) fn covers(&self, interface: &str, ip: IpAddr) -> bool {
        match self {
            Self::Fixed(fixed, _) => *fixed == ip,
            Self::Interface(name) => name == interface,
            Self::Network(network) => network.contains(ip),
            Self::Private => match ip {
                IpAddr::V4(ip) => ip.is_private(),
                IpAddr::V6(ip) => ip.is_unique_local(),
            },
        }
    }
}

pub fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

/// Returns the index of an interface that is given by name or number after a link-local address.
pub(crate) fn zone_index(zone: &str) -> Option<u32> {
    zone.parse().ok().filter(|index| *index != 0).or_else(|| if_nametoindex(zone).ok())
}

/// Whether `text` is the name of an interface. A mistyped word should be rejected at once. But some
/// interfaces, such as those of tunnels, appear after the agent has started. Therefore a word that ends in a
/// digit, such as `wg0`, is accepted even if there is no such interface.
fn is_interface(text: &str) -> bool {
    let is_name = (1..=INTERFACE_BYTES_MAX).contains(&text.len())
        && !text.contains(|c: char| c == '/' || c == ':' || c.is_whitespace() || c.is_control());
    let looks_like_one =
        text.starts_with(|c: char| c.is_ascii_alphabetic()) && text.ends_with(|c: char| c.is_ascii_digit());
    is_name && (looks_like_one || if_nametoindex(text).is_ok())
}

impl fmt::Display for Which {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fixed(ip, None) => write!(f, "{ip}"),
            Self::Fixed(ip, Some(zone)) => write!(f, "{ip}%{zone}"),
            Self::Interface(name) => f.write_str(name),
            Self::Network(network) => network.fmt(f),
            Self::Private => f.write_str("private"),
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host {
            Which::Fixed(IpAddr::V6(_), _) | Which::Network(Subnet { ip: IpAddr::V6(_), .. }) => {
                write!(f, "[{}]:{}", self.host, self.port)
            }
            _ => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &str) -> Option<String> {
        Place::parse(text, Some(7946)).map(|place| place.to_string())
    }

    #[test]
    fn parses_addresses_interfaces_networks_and_private() {
        for (text, want) in [
            ("10.0.0.5", "10.0.0.5:7946"),
            ("10.0.0.5:1", "10.0.0.5:1"),
            ("fd00::5", "[fd00::5]:7946"),
            ("[fd00::5]:1", "[fd00::5]:1"),
            ("eth0", "eth0:7946"),
            ("eth0.100:1", "eth0.100:1"),
            ("lo", "lo:7946"),
            ("10.0.0.0/8", "10.0.0.0/8:7946"),
            ("10.0.0.0/8:1", "10.0.0.0/8:1"),
            ("fd00::/8", "[fd00::/8]:7946"),
            ("[fd00::/8]:1", "[fd00::/8]:1"),
            ("private", "private:7946"),
            ("private:0", "private:0"),
            ("fe80::1%lo", "[fe80::1%lo]:7946"),
            ("[fe80::1%lo]:1", "[fe80::1%lo]:1"),
        ] {
            assert_eq!(shown(text).as_deref(), Some(want), "{text}");
            assert_eq!(shown(want).as_deref(), Some(want), "{want} is read as it is shown");
        }
    }

    #[test]
    fn rejects_invalid_addresses_of_this_host() {
        for text in [
            "",
            " ",
            "nowhere",
            "10.0.0.256",
            "10.0.0.0/33",
            "fd00::/129",
            "/8",
            "eth0/8",
            "eth0:x",
            "eth0:99999",
            "[eth0",
            "[fd00::1]x",
            "web-1.rack-a1.example",
            "10.0.0.1%lo",
            "fd00::1%lo",
            "fe80::1%nowhere",
            "a b0",
        ] {
            assert_eq!(shown(text), None, "{text:?}");
        }
        assert_eq!(Place::parse("eth0", None), None, "a port has to be written");
        assert!(Place::parse("eth0:8500", None).is_some());
    }

    #[test]
    fn networks_cover_addresses_with_the_same_prefix() {
        let covers = |network: &str, ip: &str| {
            Which::parse(network).expect("valid").covers("eth0", ip.parse().expect("valid"))
        };
        assert!(covers("10.0.0.0/8", "10.200.0.1") && !covers("10.0.0.0/8", "11.0.0.1"));
        assert!(covers("10.0.0.9/24", "10.0.0.1") && !covers("10.0.0.9/32", "10.0.0.1"));
        assert!(covers("0.0.0.0/0", "192.0.2.1") && !covers("0.0.0.0/0", "fd00::1"));
        assert!(
            covers("::/0", "fd00::1") && covers("fd00::/8", "fd33::1") && !covers("fd00::/16", "fd33::1")
        );
        assert!(
            covers("private", "172.16.0.1")
                && covers("private", "fd33::1")
                && !covers("private", "192.0.2.1")
        );
        assert!(covers("eth0", "192.0.2.1") && !covers("eth1", "192.0.2.1"));
    }
}
