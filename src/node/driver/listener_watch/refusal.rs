//! Confirms with a connection that callers cannot reach an instance whose listener is missing.
//!
//! The table alone is not enough, because a reading can miss a listener, and because a firewall rule may forward the port.

use crate::host::edge::{self, task};
use crate::host::os::listeners::ListeningSocket;
use crate::host::os::{self, connect::connect_unseen};
use crate::model::{InstanceId, ServiceRecord, is_loopback};
use crate::node::host::{has_address, interface_addresses};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// A host refuses a connection to its own address at once.
const REFUSAL_WAIT: Duration = Duration::from_secs(1);
/// Connections at a time, and lookups of names. Further ones wait.
const CONCURRENT_MAX: usize = 16;

/// Where callers connect to an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AdvertisedAddress {
    pub(super) host: String,
    /// `None` for a name, which is resolved only to confirm a refusal.
    pub(super) ip: Option<IpAddr>,
    pub(super) port: u16,
}

impl AdvertisedAddress {
    pub(super) fn of(service: &ServiceRecord, node_ip: IpAddr) -> Self {
        let ip = service.address.parse::<IpAddr>().ok().map(|ip| ip.to_canonical());
        let ip = if service.address.is_empty() { Some(node_ip) } else { ip };
        Self { host: ip.map_or_else(|| service.address.clone(), |ip| ip.to_string()), ip, port: service.port }
    }

    pub(super) fn is_served_by(&self, socket: &ListeningSocket) -> bool {
        match self.ip {
            Some(ip) => socket.serves(ip),
            None => is_loopback(&self.host) || !socket.address.ip().is_loopback(),
        }
    }

    /// Whether a `socket` that does not serve this address shows a mistake. One at another address of the host does not, because
    /// a firewall rule may forward the port to it.
    pub(super) fn is_missed_by(&self, socket: &ListeningSocket) -> bool {
        let ip = socket.address.ip();
        ip.is_unspecified() || (ip.is_loopback() && !is_loopback(&self.host))
    }
}

/// An instance to connect to.
#[derive(Debug)]
pub(super) struct RefusalTest {
    pub(super) id: InstanceId,
    pub(super) address: AdvertisedAddress,
    /// A listener of the port that callers cannot reach.
    pub(super) elsewhere: Option<IpAddr>,
}

impl RefusalTest {
    fn has_listener_on_loopback(&self) -> bool {
        self.elsewhere.is_some_and(|ip| ip.is_ipv4() && ip.is_loopback())
    }
}

/// What a connection to an advertised address has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConnectionResult {
    /// Or a refusal would say nothing about the instance.
    Accepted,
    Refused,
    Unknown,
}

pub(super) type RefusalOutcome = (RefusalTest, ConnectionResult);

/// What the tests of one round know about the host. Reading it for each instance would take seconds on a large host.
struct HostSockets {
    /// `None` if a sandbox forbids listing them.
    interfaces: Option<BTreeSet<IpAddr>>,
    udp: BTreeSet<SocketAddr>,
    routes_to_loopback: bool,
}

impl HostSockets {
    fn read(tests: &[RefusalTest]) -> Self {
        Self {
            interfaces: interface_addresses(),
            udp: os::udp_addresses(&tests.iter().map(|test| test.address.port).collect()),
            routes_to_loopback: tests.iter().any(RefusalTest::has_listener_on_loopback)
                && os::routes_to_loopback(),
        }
    }

    /// Whether callers may reach something that a local TCP connection does not: another host, or a UDP server.
    fn may_serve_otherwise(&self, address: SocketAddr) -> bool {
        let ip = address.ip();
        // Binding is only the fallback, because a host with a floating address often lets programs bind to any.
        let is_own = self.interfaces.as_ref().map_or_else(|| has_address(address), |own| own.contains(&ip));
        let receivers = [ip, Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
        !(is_own || ip.is_loopback())
            || receivers.into_iter().any(|ip| self.udp.contains(&SocketAddr::new(ip, address.port())))
    }
}

/// Names have slots of their own, so that a name server that hangs delays no instance with an IP address.
struct TestSlots {
    lookups: Semaphore,
    connections: Semaphore,
}

/// The tests that are under way, at most one for each time that a listener was found missing.
pub(super) struct RefusalTests {
    running: JoinSet<RefusalOutcome>,
    slots: Arc<TestSlots>,
}

impl RefusalTests {
    pub(super) fn new() -> Self {
        let [lookups, connections] = [CONCURRENT_MAX; 2].map(Semaphore::new);
        Self { running: JoinSet::new(), slots: Arc::new(TestSlots { lookups, connections }) }
    }

    pub(super) fn start(&mut self, tests: Vec<RefusalTest>) {
        if tests.is_empty() {
            return;
        }
        let host = Arc::new(HostSockets::read(&tests));
        for test in tests {
            let (host, slots) = (Arc::clone(&host), Arc::clone(&self.slots));
            self.running.spawn(task::inherit(async move {
                let result = try_to_connect(&test, &host, &slots).await;
                (test, result)
            }));
        }
    }

    /// Waits for a test, and returns all that have ended. `None` if none is running.
    pub(super) async fn finished(&mut self) -> Option<Vec<RefusalOutcome>> {
        let first = self.running.join_next().await?;
        let others = std::iter::from_fn(|| self.running.try_join_next());
        Some([first].into_iter().chain(others).flatten().collect())
    }
}

async fn try_to_connect(test: &RefusalTest, host: &HostSockets, slots: &TestSlots) -> ConnectionResult {
    let addresses = if let Some(ip) = test.address.ip {
        vec![SocketAddr::new(ip, test.address.port)]
    } else {
        let _slot = slots.lookups.acquire().await;
        let lookup = timeout(REFUSAL_WAIT, edge::resolve(&test.address.host, test.address.port));
        let Ok(Ok(addresses)) = lookup.await else { return ConnectionResult::Unknown };
        addresses
    };
    // A firewall rule that forwards to loopback need not apply to local connections.
    if addresses.iter().any(|address| host.may_serve_otherwise(*address))
        || (test.has_listener_on_loopback() && host.routes_to_loopback)
    {
        return ConnectionResult::Accepted;
    }
    let _slot = slots.connections.acquire().await;
    let mut result = ConnectionResult::Unknown;
    for address in addresses {
        match timeout(REFUSAL_WAIT, connect_unseen(address)).await {
            Ok(Ok(_)) => return ConnectionResult::Accepted,
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                result = ConnectionResult::Refused
            }
            Ok(Err(_)) => {}
            Err(_) => return ConnectionResult::Unknown,
        }
    }
    result
}
