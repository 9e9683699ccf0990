//! Port checks: when a node's agent fails, other members connect to the ports of its services.
//!
//! This module defines which port of an instance they try, and what a service says about it. [`UnaskedContact`] limits every
//! connection that Shoal makes to a server on its own initiative. The protocol is in `core::members::availability`.

use super::{
    Extensions, NodeRecord, OnAgentFailure, PackedService, Port, ServiceRecord, node_field, service_field,
};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Port checks cover no more ports of one host.
const PORTS_MAX: usize = 512;

/// Ports of a node that accept connections although its agent does not answer. Each has the number of members
/// that connected.
pub type OpenPorts = BTreeMap<Port, usize>;

/// Begins the ID of the check that an instance has while its listener is gone. The instance's ID follows.
pub const LISTENER_CHECK_PREFIX: &str = "_listener:";

/// The metadata key with which an instance asks for port checks of the TCP handshake alone.
pub const PORT_CHECK_KEY: &str = "shoal-port-check";
/// The value of [`PORT_CHECK_KEY`] that does so.
pub const HANDSHAKE_ONLY: &str = "handshake";

/// What has happened on one connection of a port check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum PortSign {
    /// The host has refused the connection.
    Refused,
    /// The handshake has completed, and the caller waits for a sign of life.
    Accepted,
    /// The handshake has completed, and the caller has closed the connection without waiting.
    Unwatched,
    /// The server has sent a byte, or has closed or reset the connection.
    Alive,
    /// The caller lacks a descriptor or a local port for the connection.
    NotTried,
}

/// What port checks have found wrong with a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortTrouble {
    /// It accepts connections, but its server shows no sign of life. Its instances rank last.
    Mute,
    /// It has stayed mute, so its instances are last resorts.
    Hung,
    /// It refuses connections, or is unreachable.
    Closed,
    /// It is closed and its host is not reached, so it is not checked again.
    Abandoned,
}

impl PortTrouble {
    /// Whether the port still completes handshakes.
    pub const fn accepts_connections(self) -> bool {
        matches!(self, Self::Mute | Self::Hung)
    }
}

/// The troubled ports of a node whose agent is unresponsive.
pub type PortTroubles = BTreeMap<Port, PortTrouble>;

/// How other members can find out whether an instance works.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortToCheck {
    /// By connecting to this port at the address of its node.
    Port(Port),
    /// They cannot: it has no port, or an address that its node has not proven, such as a loopback address.
    None,
    /// They must not. The instance becomes critical when its agent fails.
    Forbidden,
}

/// The most that Shoal may do to an instance's server unasked. A health check counts as asked, and so does a command that names
/// the instance, such as `shoal wait`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnaskedContact {
    /// No connection at all.
    Nothing,
    /// Deputies connect to this port while the server's agent is down, and need only the handshake.
    Handshake(Port),
    /// Deputies also wait for a response to EOF, so the server's own agent tests whether it sends one.
    EofTest(Port),
}

/// The ports of one host that Shoal may contact unasked. Several instances can share a server.
#[derive(Debug, Default)]
pub struct ContactablePorts(BTreeMap<Port, UnaskedContact>);

impl ContactablePorts {
    /// Adds the next instance, in the order of the IDs. Returns its port if deputies check it.
    pub fn add(&mut self, contact: UnaskedContact) -> Option<Port> {
        match contact {
            UnaskedContact::Nothing => None,
            _ if self.0.len() >= PORTS_MAX => None,
            UnaskedContact::Handshake(port) => {
                self.0.insert(port, contact);
                Some(port)
            }
            UnaskedContact::EofTest(port) => {
                self.0.entry(port).or_insert(contact);
                Some(port)
            }
        }
    }

    /// False as soon as one instance at the port asks for the handshake alone.
    pub fn allows_eof_test(&self, port: Port) -> bool {
        self.0.get(&port) == Some(&UnaskedContact::EofTest(port))
    }
}

fn read_field(extensions: &Extensions, field: u16) -> OnAgentFailure {
    // A newer version may have more words. Verifying is safe for all of them.
    let is_critical = extensions.get(&field).is_some_and(|value| *value == [1]);
    if is_critical { OnAgentFailure::Critical } else { OnAgentFailure::Verify }
}

fn set_field(extensions: &mut Extensions, field: u16, value: OnAgentFailure) {
    match value {
        OnAgentFailure::Verify => extensions.remove(&field),
        OnAgentFailure::Critical => extensions.insert(field, vec![1]),
    };
}

impl ServiceRecord {
    /// What happens to the instance when its agent fails.
    pub fn on_agent_failure(&self) -> OnAgentFailure {
        read_field(&self.extensions, service_field::ON_AGENT_FAILURE)
    }

    /// Sets what happens to the instance when its agent fails.
    pub fn set_on_agent_failure(&mut self, value: OnAgentFailure) {
        set_field(&mut self.extensions, service_field::ON_AGENT_FAILURE, value);
    }
}

impl NodeRecord {
    /// What happens to the services of this node when its agent fails.
    pub fn on_agent_failure(&self) -> OnAgentFailure {
        read_field(&self.extensions, node_field::ON_AGENT_FAILURE)
    }

    /// Sets what happens to the services of this node when its agent fails.
    pub fn set_on_agent_failure(&mut self, value: OnAgentFailure) {
        set_field(&mut self.extensions, node_field::ON_AGENT_FAILURE, value);
    }
}

impl PackedService {
    /// How other members can check the instance. `node` is the address from which its agent gossips: no
    /// record can make the cluster connect to any other.
    pub fn port_to_check(&self, node: IpAddr) -> PortToCheck {
        let record = self.read();
        if read_field(&record.extensions, service_field::ON_AGENT_FAILURE) == OnAgentFailure::Critical {
            return PortToCheck::Forbidden;
        }
        let is_there = record.address.is_empty()
            || record.address.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical() == node.to_canonical());
        if is_there && record.port != 0 { PortToCheck::Port(record.port) } else { PortToCheck::None }
    }

    /// What Shoal may do to the instance's server unasked. `node` is as for [`Self::port_to_check`], and `of_node` is its agent's
    /// setting.
    pub fn unasked_contact(&self, node: IpAddr, of_node: OnAgentFailure) -> UnaskedContact {
        match self.port_to_check(node) {
            _ if of_node == OnAgentFailure::Critical => UnaskedContact::Nothing,
            PortToCheck::None | PortToCheck::Forbidden => UnaskedContact::Nothing,
            PortToCheck::Port(port) if self.meta(PORT_CHECK_KEY) == Some(HANDSHAKE_ONLY) => {
                UnaskedContact::Handshake(port)
            }
            PortToCheck::Port(port) => UnaskedContact::EofTest(port),
        }
    }

    /// See [`ServiceRecord::excludes_tcp`].
    pub fn excludes_tcp(&self) -> bool {
        excludes_tcp(self.id(), &self.read().extensions)
    }
}

impl ServiceRecord {
    /// Whether its server is known to use another protocol than TCP, from `shoal run` or from the ID of a container or pod.
    pub fn excludes_tcp(&self) -> bool {
        excludes_tcp(self.id.as_str(), &self.extensions)
    }

    pub(crate) fn mark_as_udp(&mut self) {
        self.extensions.insert(service_field::UDP, Vec::new());
    }
}

fn excludes_tcp(id: &str, extensions: &Extensions) -> bool {
    id.contains(":udp") || id.contains(":sctp") || extensions.contains_key(&service_field::UDP)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{InstanceId, ServiceName};

    fn service(address: &str, port: Port) -> ServiceRecord {
        let name = ServiceName::new("web").expect("valid");
        let record = ServiceRecord::new(InstanceId::new("web").expect("valid"), name);
        ServiceRecord { address: address.to_owned(), port, ..record }
    }

    #[test]
    fn only_ports_at_the_address_of_the_node_are_checked() {
        let node: IpAddr = "10.0.0.7".parse().expect("valid");
        let port = |address, port| PackedService::new(&service(address, port)).port_to_check(node);
        assert_eq!(port("", 80), PortToCheck::Port(80));
        assert_eq!(port("10.0.0.7", 80), PortToCheck::Port(80));
        assert_eq!(port("::ffff:10.0.0.7", 80), PortToCheck::Port(80));
        for (address, number) in [("", 0), ("127.0.0.1", 80), ("10.0.0.8", 80), ("db.example", 80)] {
            assert_eq!(port(address, number), PortToCheck::None, "{address}:{number}");
        }
    }

    #[test]
    fn a_service_can_forbid_port_checks() {
        let mut record = service("", 80);
        record.set_on_agent_failure(OnAgentFailure::Critical);
        assert_eq!(record.on_agent_failure(), OnAgentFailure::Critical);
        let node = "10.0.0.7".parse().expect("valid");
        assert_eq!(PackedService::new(&record).port_to_check(node), PortToCheck::Forbidden);
        record.set_on_agent_failure(OnAgentFailure::Verify);
        assert_eq!(record, service("", 80));
    }
}
