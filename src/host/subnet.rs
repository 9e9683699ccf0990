//! IP networks in CIDR notation (RFC 4632).

use ipnet::IpNet;
use std::fmt;
use std::net::IpAddr;

/// The addresses whose first `bits` bits equal those of `ip`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subnet {
    pub ip: IpAddr,
    pub bits: u8,
}

impl Subnet {
    /// Parses text such as `10.0.0.0/8`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (ip, bits) = text.split_once('/')?;
        // `IpNet`'s own parser accepts `010.0.0.0`, which other programs read as octal, and rejects `/008`.
        IpNet::new(ip.parse().ok()?, bits.parse().ok()?).ok().map(Self::from)
    }

    /// The network of this address alone.
    #[cfg(feature = "agent")]
    pub fn of_address(ip: IpAddr) -> Self {
        IpNet::from(ip).into()
    }

    /// Also accepts a single address.
    ///
    /// Callers' addresses are compared in their canonical form, so `::ffff:10.0.0.0/104` becomes `10.0.0.0/8`.
    #[cfg(feature = "agent")]
    pub fn parse_or_address(text: &str) -> Option<Self> {
        let Self { ip, bits } = Self::parse(text).or_else(|| text.parse().ok().map(Self::of_address))?;
        let prefix_bits = if ip.to_canonical() == ip { 0 } else { 96 };
        Some(Self { ip: ip.to_canonical(), bits: bits.checked_sub(prefix_bits)? })
    }

    #[cfg(feature = "agent")]
    pub fn overlaps(self, other: Self) -> bool {
        self.contains(other.ip) || other.contains(self.ip)
    }

    pub fn contains(self, ip: IpAddr) -> bool {
        IpNet::new(self.ip, self.bits).is_ok_and(|network| network.contains(&ip))
    }
}

impl From<IpNet> for Subnet {
    fn from(network: IpNet) -> Self {
        Self { ip: network.addr(), bits: network.prefix_len() }
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.ip, self.bits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_networks_and_addresses_into_the_form_of_callers() {
        for (text, want) in [
            ("10.1.2.3/8", Some("10.1.2.3/8")),
            ("10.0.0.0/008", Some("10.0.0.0/8")),
            ("10.0.0.1", Some("10.0.0.1/32")),
            ("FD00::1", Some("fd00::1/128")),
            ("::ffff:10.0.0.0/104", Some("10.0.0.0/8")),
            ("::ffff:10.0.0.0/95", None),
            ("010.0.0.0/8", None),
            ("10.0.0.0/33", None),
            ("::/129", None),
        ] {
            assert_eq!(Subnet::parse_or_address(text).map(|network| network.to_string()).as_deref(), want);
        }
    }

    #[test]
    fn contains_addresses_of_its_own_family_whatever_its_host_bits() {
        for (network, ip, want) in [
            ("10.1.2.3/8", "10.255.255.255", true),
            ("10.1.2.3/8", "11.0.0.0", false),
            ("0.0.0.0/0", "192.0.2.1", true),
            ("::/0", "fd00::1", true),
            ("::/0", "192.0.2.1", false),
        ] {
            let contains = Subnet::parse(network).expect("is valid").contains(ip.parse().expect("is valid"));
            assert_eq!(contains, want, "{network} {ip}");
        }
    }
}
