//! Addresses as users write them.

use crate::node::GOSSIP_PORT;
use crate::node::net::place::{Place, Which};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

pub(crate) const GOSSIP_WANT: &str = "ADDR[:PORT] with an IP address, such as 10.0.0.5 or [fd00::5]:7946, or with an \
    interface of this host (eth0), a network (10.0.0.0/8) or private";

/// Whether a value of `join` is a program, or a line for Consul's cloud auto-join, and not an address.
pub(crate) fn is_program_line(text: &str) -> bool {
    let is_provider = |word: &str| word == "provider" || word.starts_with("provider=");
    text.trim_start().starts_with("exec=") || (text.contains('=') && text.split_whitespace().any(is_provider))
}

/// Parses a gossip address. The port is optional.
pub(crate) fn gossip(text: &str) -> Option<SocketAddr> {
    with_port(text, GOSSIP_PORT)
}

/// Parses an IP address with a port. `port` is the default.
pub fn with_port(text: &str, port: u16) -> Option<SocketAddr> {
    let bare = text.strip_circumfix('[', ']').unwrap_or(text);
    text.parse().ok().or_else(|| bare.parse::<IpAddr>().ok().map(|ip| SocketAddr::new(ip, port)))
}

/// An agent to join through: an IP address, or a name that is resolved at each attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct JoinAddress {
    host: String,
    port: u16,
}

impl JoinAddress {
    /// The name or address to resolve.
    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    /// The port; the default is [`GOSSIP_PORT`].
    pub(crate) const fn port(&self) -> u16 {
        self.port
    }
}

impl FromStr for JoinAddress {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        if let Some(addr) = gossip(text) {
            let usable = addr.port() != 0 && !addr.ip().is_unspecified();
            return if usable {
                Ok(Self { host: addr.ip().to_string(), port: addr.port() })
            } else {
                Err(())
            };
        }
        if let Some(place) = Place::parse(text, Some(GOSSIP_PORT))
            && let (Which::Fixed(..), 1..) = (place.host(), place.port())
        {
            // A link-local address with its interface.
            return Ok(Self { host: place.host().to_string(), port: place.port() });
        }
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) => (host, port.parse().map_err(|_| ())?),
            None => (text, GOSSIP_PORT),
        };
        // A name according to RFC 1123. The underscore is also accepted, because service names of container
        // systems contain it.
        let name = (1..=253).contains(&host.len())
            && host.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'));
        if name && port != 0 { Ok(Self { host: host.to_owned(), port }) } else { Err(()) }
    }
}

impl fmt::Display for JoinAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            return write!(f, "[{}]:{}", self.host, self.port);
        }
        write!(f, "{}:{}", self.host, self.port)
    }
}
