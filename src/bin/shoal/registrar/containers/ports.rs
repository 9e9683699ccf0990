//! Finds out where the ports of a container can be reached.

use super::Options;
use super::container::{Binding, Container};
use crate::registrar::instance::ReachedAt;
use crate::registrar::settings::{LabelSettings, split_list};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Protocol {
    Tcp,
    Udp,
    Sctp,
}

impl Protocol {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }
}

/// A port inside of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Port {
    pub(super) number: u16,
    pub(super) protocol: Protocol,
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.protocol.as_str())
    }
}

impl Port {
    /// Reads `80/tcp`, or `80`, which is TCP as well.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let protocol =
            [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter().find(|p| p.as_str() == protocol)?;
        Some(Self { number: number.trim().parse().ok()?, protocol })
    }
}

/// The ports of a container. The error says why other hosts cannot reach a port.
pub(super) type Places = BTreeMap<Port, Result<ReachedAt, String>>;

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Finds the ports of a container, or says why it has none.
///
/// `network` has the running containers that use the same network.
pub(super) fn places(
    container: &Container,
    settings: &LabelSettings,
    options: &Options,
    network: &[&Container],
) -> Result<Places, String> {
    let id = container.network_owner();
    let owner = std::iter::once(&container).chain(network).find(|other| other.id == id);
    let owner =
        owner.ok_or_else(|| format!("it uses the network of the container {id}, which does not run"))?;
    let is_shared = owner.id != container.id;
    let declared = declared(container, settings);
    let mut places = if owner.host_config.network_mode == "host" {
        of_host(&declared, options)?
    } else if options.internal {
        internal(&declared, owner, is_shared, settings)?
    } else {
        published(&declared, owner, is_shared, options)?
    };
    for other in network.iter().filter(|other| other.id != container.id) {
        let its_settings = other.settings();
        for port in self::declared(other, &its_settings) {
            if let Some(place) = places.get_mut(&port)
                && PortClaim::of(other, &its_settings, port) > PortClaim::of(container, settings, port)
            {
                *place = Err(format!("it belongs to {}, which uses the same network", other.name()));
            }
        }
    }
    choose(places, settings)
}

/// Why a port in a shared network seems to be that of a container. The strongest claim, which is the last, gets it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PortClaim {
    /// The owner of a network publishes the ports of all containers in it.
    Published,
    Exposed,
    /// A setting names it.
    Named,
}

impl PortClaim {
    fn of(container: &Container, settings: &LabelSettings, port: Port) -> Self {
        let selected = split_list(settings.general("port").unwrap_or_default());
        if selected.iter().any(|text| Port::parse(text) == Some(port))
            || settings.of_port(port.number, "name").is_some()
        {
            Self::Named
        } else if container.network_owner() != container.id
            || container.image_ports.contains(&port.to_string())
        {
            Self::Exposed
        } else {
            Self::Published
        }
    }
}

/// The ports that the container, its image or a setting names.
fn declared(container: &Container, settings: &LabelSettings) -> BTreeSet<Port> {
    let exposed = container.config.exposed_ports.keys().chain(&container.image_ports);
    let mut ports: BTreeSet<Port> = exposed.filter_map(|text| Port::parse(text)).collect();
    ports.extend(
        settings
            .general("port")
            .iter()
            .flat_map(|list| split_list(list))
            .filter_map(|text| Port::parse(&text)),
    );
    for number in settings.ports() {
        if !ports.iter().any(|port| port.number == number) {
            ports.insert(Port { number, protocol: Protocol::Tcp });
        }
    }
    ports
}

fn of_host(declared: &BTreeSet<Port>, options: &Options) -> Result<Places, String> {
    if declared.is_empty() {
        return Err("it uses the network of the host and names no port: add the label shoal.port".to_owned());
    }
    let place =
        |port: &Port| ReachedAt { address: options.address(), from_here: LOOPBACK, port: port.number };
    Ok(declared.iter().map(|port| (*port, Ok(place(port)))).collect())
}

fn internal(
    declared: &BTreeSet<Port>,
    owner: &Container,
    is_shared: bool,
    settings: &LabelSettings,
) -> Result<Places, String> {
    let networks = &owner.network_settings.networks;
    let address = match settings.general("network") {
        Some(name) => networks
            .get(name)
            .ok_or_else(|| {
                let names: Vec<&str> = networks.keys().map(String::as_str).collect();
                format!("it has no network {name:?}: expected {}", names.join(" or "))
            })?
            .address(),
        None => networks.values().find_map(super::container::Network::address),
    };
    let Some(address) = address else { return Err("it has no address of its own".to_owned()) };
    let published = owner.network_settings.ports.keys().filter_map(|text| Port::parse(text));
    let ports: BTreeSet<Port> = declared.iter().copied().chain(published.filter(|_| !is_shared)).collect();
    if ports.is_empty() {
        return Err("it names no port: add the label shoal.port".to_owned());
    }
    let place =
        |port: &Port| ReachedAt { address: address.to_string(), from_here: address, port: port.number };
    Ok(ports.iter().map(|port| (*port, Ok(place(port)))).collect())
}

fn published(
    declared: &BTreeSet<Port>,
    owner: &Container,
    is_shared: bool,
    options: &Options,
) -> Result<Places, String> {
    let mut places = Places::new();
    for (text, bindings) in &owner.network_settings.ports {
        let (Some(port), Some(bindings)) = (Port::parse(text), bindings) else { continue };
        // Of a shared network, only the ports that this container names are its own.
        if is_shared && !declared.contains(&port) {
            continue;
        }
        if let Some(place) = place_of(bindings, options) {
            places.insert(port, place);
        }
    }
    if places.is_empty() {
        let ports: Vec<String> = declared.iter().map(ToString::to_string).collect();
        return Err(match ports.as_slice() {
            [] => "it publishes no port: publish one with -p, or use --internal".to_owned(),
            ports => format!(
                "it publishes none of its ports ({}): publish one with -p, or use --internal",
                ports.join(", ")
            ),
        });
    }
    Ok(places)
}

/// Chooses the binding that most hosts can use. Returns `None` without a valid one.
fn place_of(bindings: &[Binding], options: &Options) -> Option<Result<ReachedAt, String>> {
    let parsed = bindings.iter().filter_map(|binding| {
        let ip = if binding.host_ip.is_empty() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            binding.host_ip.parse().ok()?
        };
        Some((ip, binding.host_port.parse::<u16>().ok().filter(|port| *port > 0)?))
    });
    let rank = |ip: &IpAddr| (ip.is_loopback(), !ip.is_unspecified(), ip.is_ipv6());
    let (ip, port): (IpAddr, u16) = parsed.min_by_key(|(ip, _)| rank(ip))?;
    let from_here = match ip {
        IpAddr::V4(ip) if ip.is_unspecified() => LOOPBACK,
        IpAddr::V6(ip) if ip.is_unspecified() => std::net::Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    let address = match &options.address {
        Some(address) => address.clone(),
        None if ip.is_loopback() => {
            return Some(Err(format!("it is published on {ip} only, which other hosts cannot reach")));
        }
        None if ip.is_unspecified() => String::new(),
        None => ip.to_string(),
    };
    Some(Ok(ReachedAt { address, from_here, port }))
}

/// Reduces the ports to those that the setting `port` names, if there is one.
fn choose(mut places: Places, settings: &LabelSettings) -> Result<Places, String> {
    let Some(list) = settings.general("port") else { return Ok(places) };
    for text in split_list(list) {
        let port = Port::parse(&text)
            .ok_or_else(|| format!("port = {text:?}: expected a number such as 80, or 53/udp"))?;
        if !places.contains_key(&port) {
            let ports: Vec<String> = places.keys().map(ToString::to_string).collect();
            return Err(format!(
                "port = {text:?}: expected one of the ports that it publishes: {}",
                ports.join(", ")
            ));
        }
    }
    let wanted: BTreeSet<Port> = split_list(list).iter().filter_map(|text| Port::parse(text)).collect();
    places.retain(|port, _| wanted.contains(port));
    Ok(places)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefers_the_binding_that_most_hosts_can_use() {
        let place = |bindings: &[(&str, &str)]| {
            let bindings: Vec<Binding> = bindings
                .iter()
                .map(|&(ip, port)| Binding { host_ip: ip.to_owned(), host_port: port.to_owned() })
                .collect();
            place_of(&bindings, &Options::default())
                .map(|place| place.map(|p| format!("{}|{}|{}", p.address, p.from_here, p.port)))
        };
        let good = |text: &str| Some(Ok(text.to_owned()));
        assert_eq!(place(&[("::", "81"), ("0.0.0.0", "80")]), good("|127.0.0.1|80"));
        assert_eq!(place(&[("", "80")]), good("|127.0.0.1|80"), "Podman leaves the address out");
        assert_eq!(place(&[("::", "81")]), good("|::1|81"));
        assert_eq!(place(&[("127.0.0.1", "80"), ("10.0.0.5", "82")]), good("10.0.0.5|10.0.0.5|82"));
        assert!(place(&[("127.0.0.1", "80")]).is_some_and(|place| place.is_err()));
        assert_eq!(place(&[("", ""), ("x", "80")]), None);
    }
}
