//! Recognises this node in a join list that all hosts share, also under another address than it advertises.
//!
//! The first host of a cluster finds only itself there. If it mistook that address for a peer's, it would wait for a
//! catalog that never comes.

use super::HostNetwork;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// What a host's own name resolves to on Debian and Ubuntu. Other hosts get its real address for that name.
const OWN_NAME: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 1, 1));

/// The addresses that stand for this node.
#[derive(Debug)]
pub(crate) struct OwnAliases {
    advertised: SocketAddr,
    bound: SocketAddr,
    /// Empty unless the socket is bound to all of them.
    interfaces: Vec<IpAddr>,
}

impl OwnAliases {
    pub(crate) fn read(advertised: SocketAddr, bound: SocketAddr) -> Self {
        let network = if bound.ip().is_unspecified() { HostNetwork::read() } else { HostNetwork::default() };
        // Another member may have a floating address at any time.
        let interfaces = network.addresses().filter(|ip| !network.floating.contains(ip)).collect();
        Self { advertised, bound, interfaces }
    }

    /// Replaces the aliases with the advertised address, once.
    pub(crate) fn replace(&self, addrs: &mut Vec<SocketAddr>) {
        if addrs.extract_if(.., |addr| *addr == self.advertised || self.contains(*addr)).count() > 0 {
            addrs.push(self.advertised);
        }
    }

    fn contains(&self, addr: SocketAddr) -> bool {
        let (ip, bound) = (addr.ip(), self.bound.ip());
        let is_own = if bound.is_unspecified() {
            ip.is_loopback() || self.interfaces.contains(&ip)
        } else {
            ip == bound || (ip == OWN_NAME && !bound.is_loopback())
        };
        // An address of the other IP version is evidence for a change of version, so it must stay as it is.
        is_own && addr.port() == self.bound.port() && addr.is_ipv4() == self.advertised.is_ipv4()
    }
}

/// Whether `addrs` are the `advertised` one and, since a name often has both, this host's of the other IP version.
pub(crate) fn is_only_this_node(addrs: &[SocketAddr], advertised: SocketAddr) -> bool {
    let is_twin = |addr: &SocketAddr| {
        addr.is_ipv4() != advertised.is_ipv4()
            && addr.port() == advertised.port()
            && (addr.ip().is_loopback() || HostNetwork::read().addresses().any(|ip| ip == addr.ip()))
    };
    addrs.contains(&advertised) && addrs.iter().all(|addr| *addr == advertised || is_twin(addr))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_that_cannot_be_another_agents_are_aliases() {
        let cases = [
            ("0.0.0.0:7946", "127.0.0.1:7946", true),
            ("0.0.0.0:7946", "10.0.9.1:7946", true),
            ("0.0.0.0:7946", "10.0.9.2:7946", false),
            ("0.0.0.0:7946", "127.0.0.1:7947", false),
            ("[::]:7946", "[::1]:7946", false),
            ("10.0.9.1:7946", "10.0.9.1:7946", true),
            ("10.0.0.1:7946", "10.0.9.1:7946", false),
            ("10.0.0.1:7946", "127.0.1.1:7946", true),
            ("10.0.0.1:7946", "127.0.0.1:7946", false),
            ("127.0.0.1:7946", "127.0.1.1:7946", false),
        ];
        for (bound, addr, is_alias) in cases {
            let parse = |text: &str| text.parse::<SocketAddr>().expect("valid");
            let interfaces = vec![IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 9, 1])];
            let aliases = OwnAliases { advertised: parse("10.0.0.1:7946"), bound: parse(bound), interfaces };
            assert_eq!(aliases.contains(parse(addr)), is_alias, "{addr} with a socket at {bound}");
        }
    }
}
