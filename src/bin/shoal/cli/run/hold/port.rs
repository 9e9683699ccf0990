//! Finds out whether the port of a command is open.
//!
//! The best evidence is a connection to the address that callers get. But if that address is not this host's own, a
//! failure proves nothing: behind NAT, the host often cannot reach its public address, or gets a refusal from the router.
//! The host's own sockets decide then.

use nix::unistd::Pid;
use shoal::client::{Client, Endpoint};
use shoal::host::os;
use shoal::host::os::listeners::TcpListeners;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::{Instant, timeout};

/// Time limit for a connection to the port.
const CONNECT_MAX: Duration = Duration::from_secs(1);
/// After this time without a connection, another socket is enough: one for UDP, or behind NAT one at another port.
const TCP_MAX: Duration = Duration::from_secs(5);
/// How long a command is watched for its listener. Some never have one, such as a reverse tunnel.
const LISTENER_MAX: Duration = Duration::from_secs(120);

/// The port of one command, which is this process or one of its descendants.
pub(super) struct CommandPort {
    client: Client,
    began: Instant,
    /// Whether the port was ever closed on loopback. A container engine, for example, opens it for its command.
    was_closed_here: AtomicBool,
    /// The inodes of the TCP listeners and UDP sockets that existed before the command started.
    earlier: BTreeSet<u64>,
}

impl CommandPort {
    /// Call this before the command starts.
    pub(super) fn new(client: Client) -> Self {
        let earlier =
            TcpListeners::current().iter().map(|socket| socket.inode).chain(os::udp_inodes(None)).collect();
        Self { client, began: Instant::now(), was_closed_here: false.into(), earlier }
    }

    pub(super) fn waited(&self) -> Duration {
        self.began.elapsed()
    }

    /// Whether the command has had time to open a TCP port, and has opened a UDP port instead.
    pub(super) fn serves_udp(&self, port: u16) -> bool {
        self.waited() > TCP_MAX
            && os::has_udp_socket(port)
            && !self.are_strangers(&os::udp_inodes(Some(port)))
    }

    /// Whether connections to the address go to a listener that existed before the command started, and that it does not hold.
    pub(super) async fn is_strangers(&self, address: &str, port: u16) -> bool {
        let Ok(host) = host_of(&self.client, address).await else { return false };
        let (ips, mut listeners) = (resolve(&host).await, TcpListeners::current());
        listeners.retain(|socket| socket.address.port() == port && ips.iter().any(|ip| socket.serves(*ip)));
        self.are_strangers(&Vec::from_iter(listeners.iter().map(|socket| socket.inode)))
            && (address.is_empty() || is_this_host(&host).await)
    }

    fn are_strangers(&self, inodes: &[u64]) -> bool {
        !inodes.is_empty()
            && inodes.iter().all(|inode| self.earlier.contains(inode))
            && !os::holds_below(Pid::this(), inodes)
    }

    /// Leaves a connection in the queue of the port's listener.
    pub(super) async fn enqueue(&self, address: &str, port: u16) -> io::Result<()> {
        let host = host_of(&self.client, address).await?;
        let connected = timeout(CONNECT_MAX, os::connect::connect((host.as_str(), port))).await;
        if matches!(connected, Ok(Ok(_))) { Ok(()) } else { self.accepts(address, port).await }
    }

    /// Whether the instance has a check that the agent runs, such as one of its definition.
    pub(super) async fn is_checked(&self, id: &str) -> bool {
        let checks = self.client.local_checks().await.unwrap_or_default();
        checks.values().any(|check| {
            check.service_id == id && !["", "ttl", "maintenance", "alias"].contains(&check.kind.as_str())
        })
    }

    /// Explains that this command runs in a container whose host refuses the port at the node's address. That proves nothing, because a
    /// port that only the firewall forwards refuses the host's own containers too.
    pub(super) async fn refusal_by_host(&self, port: u16) -> Option<io::Error> {
        let node = crate::cli::status::agent_self(&self.client).await.ok()?.member;
        if os::has_udp_socket(node.port) || is_this_host(&node.addr).await {
            return None;
        }
        connect(&node.addr, port).await.err().filter(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// Succeeds if callers can connect, as far as this host can tell. An empty address means the node's.
    pub(super) async fn accepts(&self, address: &str, port: u16) -> io::Result<()> {
        let host = host_of(&self.client, address).await?;
        let Err(error) = connect(&host, port).await else { return Ok(()) };
        if is_this_host(&host).await {
            return Err(error);
        }
        let is_open_here = connect(&Ipv4Addr::LOCALHOST.to_string(), port).await.is_ok();
        let was_closed_here = self.was_closed_here.fetch_or(!is_open_here, Ordering::Relaxed);
        if os::listens_below(Pid::this(), port) || (is_open_here && was_closed_here) {
            return Ok(());
        }
        // NAT may change the port too. A refusal more likely comes from a server that has only opened another port first.
        let is_translated =
            error.kind() != io::ErrorKind::ConnectionRefused && os::listens_anywhere(Pid::this());
        let patience = if is_translated { TCP_MAX } else { LISTENER_MAX };
        if self.waited() > patience { Ok(()) } else { Err(error) }
    }
}

/// Whether callers can connect to the server of the process `pid`, as far as this host can tell.
pub(in crate::cli) async fn is_served_by(client: &Client, pid: Pid, address: &str, port: u16) -> bool {
    let Ok(host) = host_of(client, address).await else { return false };
    match connect(&host, port).await {
        Ok(()) => true,
        // The server may listen on loopback alone.
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused && is_this_host(&host).await => false,
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => os::listens_below(pid, port),
        Err(_) => os::listens_anywhere(pid),
    }
}

async fn host_of(client: &Client, address: &str) -> io::Result<String> {
    if !address.is_empty() {
        return Ok(address.to_owned());
    }
    Ok(crate::cli::status::agent_self(client).await.map_err(io::Error::other)?.member.addr)
}

async fn connect(host: &str, port: u16) -> io::Result<()> {
    let place = Endpoint::join(host, port);
    match timeout(CONNECT_MAX, os::connect::connect_unseen((host, port))).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(io::Error::new(error.kind(), format!("{place}: {error}"))),
        Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, format!("{place}: no answer"))),
    }
}

async fn resolve(host: &str) -> Vec<IpAddr> {
    let found = timeout(CONNECT_MAX, lookup_host((host, 0))).await;
    found.into_iter().flatten().flatten().map(|addr| addr.ip()).collect()
}

/// Binding would not tell, because hosts of load balancers often allow any address.
async fn is_this_host(host: &str) -> bool {
    let found = resolve(host).await;
    let own: Vec<IpAddr> = nix::ifaddrs::getifaddrs()
        .into_iter()
        .flatten()
        .filter_map(|interface| {
            let address = interface.address?;
            let v4 = address.as_sockaddr_in().map(|v4| v4.ip().into());
            v4.or_else(|| Some(address.as_sockaddr_in6()?.ip().into()))
        })
        .collect();
    found.into_iter().any(|ip| ip.is_loopback() || ip.is_unspecified() || own.contains(&ip))
}
