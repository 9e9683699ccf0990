//! The private network namespace that owns the addresses of names, and the host's routes to it.
//!
//! ```text
//!   host: rule 1244, table 1244 ─► shoal-names ══ eth0 ─► DNAT to one port ─► a listener for each name
//!         rule 1245: unreachable
//! ```
//!
//! On loopback, a server at `0.0.0.0` would take the calls, and any user could bind an address first. Rules in the host's firewall
//! would go with the next `nft flush ruleset`. A namespace has neither problem, and it ends with the proxy's last socket. Rule 1245
//! stays after that, so a call fails at once instead of following the default route.
//!
//! The rules also decide who may call: the host itself, and the listed networks. They apply before address translation, which would
//! hide a container's address.
//!
//! One thread stays in the namespace to create sockets, which needs no privilege. TPROXY would need one for each listener, so the
//! namespace uses DNAT. Its connection tracking does not involve the host's, and the callers' keepalives keep the entries alive.

mod nat;
mod routing;

use super::range::NameRange;
use crate::netlink::{RouteSocket, VethEnd};
use crate::proxy::listener::bind_port;
use crate::proxy::store::{SocketFactory, SocketKey};
use anyhow::{Context as _, bail};
use ipnet::Ipv4Net;
use nix::net::if_::InterfaceFlags;
use nix::sched::{CloneFlags, unshare};
use shoal::host::os::sock_diag::SocketDiag;
use socket2::Socket;
use std::fs::{self, File, TryLockError};
use std::io;
use std::net::UdpSocket;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const HOST_LINK: &str = "shoal-names";
const PRIVATE_LINK: &str = "eth0";
/// Both ends have it. So neither needs ARP, which the host's `arp_ignore` would break.
const HARDWARE_ADDRESS: [u8; 6] = [2, 0, 0, 0, 0x12, 0x44];
/// Large packets cost less, as on loopback.
const MTU: u32 = 65_000;
/// A little longer than a proxy needs to stop.
const LOCK_WITHIN: Duration = Duration::from_millis(6_500);
const LOCK_PAUSE: Duration = Duration::from_millis(20);
const OWN_NAMESPACE: &str = "/proc/thread-self/ns/net";

/// Runs jobs until it is dropped.
struct NamespaceThread(mpsc::Sender<Box<dyn FnOnce() + Send>>);

impl NamespaceThread {
    fn start() -> io::Result<Self> {
        let (jobs, received) = mpsc::channel::<Box<dyn FnOnce() + Send>>();
        std::thread::Builder::new()
            .name("shoal-names".to_owned())
            .spawn(|| received.into_iter().for_each(|job| job()))?;
        Ok(Self(jobs))
    }

    fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        let (done, result) = mpsc::channel();
        self.0.send(Box::new(move || drop(done.send(job())))).ok();
        result.recv().expect("the namespace's thread does not panic")
    }
}

pub(crate) struct NamesNetwork {
    thread: NamespaceThread,
    /// Its port needs a privilege, so it cannot be bound later.
    name_server: Socket,
    has_existed_before: bool,
    _lock: Option<File>,
}

impl NamesNetwork {
    /// Like [`Self::create`], but first makes sure that no other proxy serves names here.
    pub(crate) async fn create_on_host(range: NameRange, callers: &[Ipv4Net]) -> anyhow::Result<Self> {
        let lock = lock_host().await?.1;
        Ok(Self { _lock: Some(lock), ..Self::create(range, callers)? })
    }

    /// Connects it to the calling thread's network. `callers` are the networks from which containers may call.
    pub(crate) fn create(range: NameRange, callers: &[Ipv4Net]) -> anyhow::Result<Self> {
        let host = RouteSocket::open().context("cannot open a netlink socket")?;
        // The kernel takes a moment to remove the namespace of a proxy that has exited.
        host.delete_link(HOST_LINK).context("cannot change the interfaces, which needs CAP_NET_ADMIN")?;
        if let Some(used) = routing::networks_in_use(&host)?.into_iter().find(|used| range.overlaps(*used)) {
            bail!(
                "this host has a route to {used}, which overlaps {range}: choose another range with --range"
            );
        }
        let (thread, outer) = (NamespaceThread::start()?, File::open(OWN_NAMESPACE)?);
        thread.run(move || configure_namespace(range, &outer))?;
        let name_server = thread.run(move || UdpSocket::bind(range.name_server()));
        let name_server =
            Socket::from(name_server.context("cannot use port 53, which needs CAP_NET_BIND_SERVICE")?);
        name_server.set_nonblocking(true)?;
        // An address would make programs take the link for one of the host's networks.
        fs::write(format!("/proc/sys/net/ipv6/conf/{HOST_LINK}/disable_ipv6"), "1").ok();
        host.set_flags(HOST_LINK, InterfaceFlags::IFF_UP | InterfaceFlags::IFF_NOARP)?;
        routing::add_host_routes(&host, range).context("cannot add the routes")?;
        let has_existed_before = routing::replace_rules(&host, range, callers)
            .context("cannot add the routing rules, which need the kernel's CONFIG_IP_MULTIPLE_TABLES")?;
        Ok(Self { thread, name_server, has_existed_before, _lock: None })
    }

    /// Removes what a proxy leaves on the host.
    pub(crate) async fn remove() -> anyhow::Result<()> {
        let ((path, _lock), host) = (lock_host().await?, RouteSocket::open()?);
        host.delete_link(HOST_LINK)?;
        routing::remove_rules(&host)?;
        Ok(fs::remove_file(path)?)
    }

    /// Whether a proxy has served this range since the host's boot.
    pub(super) const fn has_existed_before(&self) -> bool {
        self.has_existed_before
    }

    /// Whether a caller has not received all that was sent to it, apart from a FIN.
    pub(super) fn has_undelivered_bytes(&self) -> bool {
        let sockets = self.thread.run(|| fs::read_to_string("/proc/thread-self/net/tcp")).unwrap_or_default();
        let queued =
            |line: &str| u32::from_str_radix(line.split_whitespace().nth(4)?.split_once(':')?.0, 16).ok();
        sockets.lines().any(|line| queued(line) > Some(1))
    }

    pub(super) fn into_factory(self: Arc<Self>) -> SocketFactory {
        Box::new(move |key| self.open_socket(key).map(|socket| vec![socket]))
    }

    fn open_socket(&self, key: SocketKey) -> io::Result<Socket> {
        match key {
            SocketKey::Tcp(address) => self.thread.run(move || bind_port(address)),
            SocketKey::NameServer => self.name_server.try_clone(),
            SocketKey::Diag => self.thread.run(SocketDiag::open).map(Socket::from),
            SocketKey::Port => Err(io::ErrorKind::NotFound.into()),
        }
    }
}

/// Returns the lock's path too. Only root can take it, and each network namespace has its own.
async fn lock_host() -> anyhow::Result<(String, File)> {
    let path =
        format!("/run/shoal-names.{}.lock", fs::metadata(OWN_NAMESPACE).context("cannot read /proc")?.ino());
    let lock = File::options().create(true).append(true).mode(0o600).open(&path);
    let lock = lock.with_context(|| format!("cannot create {path}"))?;
    let deadline = Instant::now() + LOCK_WITHIN;
    loop {
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => sleep(LOCK_PAUSE).await,
            Err(TryLockError::WouldBlock) => bail!("another proxy serves names on this host: stop it first"),
            result => return Ok(result.map(|()| (path, lock))?),
        }
    }
}

/// Moves the calling thread into a new namespace.
fn configure_namespace(range: NameRange, host: &File) -> anyhow::Result<()> {
    unshare(CloneFlags::CLONE_NEWNET)
        .map_err(io::Error::from)
        .context("cannot create a network namespace, which needs CAP_SYS_ADMIN")?;
    nat::send_all_ports_to(super::LISTENER_PORT).context(
        "cannot add an nftables rule, which needs the kernel modules nf_tables, nft_nat and nft_chain_nat",
    )?;
    // The entries of closed connections would otherwise fill the table at 2,000 new ones a second.
    fs::write("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_time_wait", "10").ok();
    // The listeners drop packets on purpose, so the tracker must not judge what follows.
    fs::write("/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal", "1").ok();
    fs::write("/proc/sys/net/ipv6/conf/default/disable_ipv6", "1").ok();
    let routes = RouteSocket::open()?;
    let end = |name| VethEnd { name, address: Some(HARDWARE_ADDRESS), mtu: Some(MTU) };
    routes
        .add_veth(end(PRIVATE_LINK), end(HOST_LINK), host)
        .context("cannot create a veth pair, which needs CAP_NET_ADMIN and the kernel module veth")?;
    routes.set_flags("lo", InterfaceFlags::IFF_UP)?;
    routes.set_flags(PRIVATE_LINK, InterfaceFlags::IFF_UP | InterfaceFlags::IFF_NOARP)?;
    routing::add_private_routes(&routes, range).context("cannot add the namespace's routes")
}
