//! Builds a host's network stack: a network namespace with `lo` and `eth0`.
//!
//! `eth0` is one end of a veth pair. The other end, the *uplink*, is alone in a second namespace, where applications cannot see
//! it. A packet socket on the uplink receives what the host sends, and sends what the host receives.

use super::{PREFIX_BITS, address_of, hardware_address_of};
use crate::netlink::{RouteSocket, VethEnd};
use anyhow::Context as _;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::socket::{bind, setsockopt};
use nix::unistd::{getegid, geteuid};
use nix::{libc, setsockopt_impl, sockopt_impl};
use socket2::{Domain, Socket, Type};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;

const INTERFACE: &str = "eth0";
const UPLINK: &str = "uplink";
/// The kernel limits this to `net.core.rmem_max`.
const UPLINK_BUFFER_BYTES: usize = 8 << 20;
const PACKET_VNET_HDR: libc::c_int = 15;

sockopt_impl!(
    /// Puts a header about offloads before each frame (packet(7)). Without it, checksums that the sender has left to its
    /// network card would arrive wrong, and large segments could not pass.
    OffloadHeaders,
    SetOnly,
    libc::SOL_PACKET,
    PACKET_VNET_HDR,
    bool
);

/// The namespaces of one boot. The kernel removes them once this, their sockets and their processes are gone.
#[derive(Debug)]
pub(in crate::sandbox) struct NetworkStack {
    network: File,
    /// Without it, the System V shared memory of a killed Postgres would stay on the machine.
    ipc: File,
}

impl NetworkStack {
    /// Also returns the packet socket of the uplink.
    pub(super) fn create(host: usize) -> anyhow::Result<(Self, Socket)> {
        on_new_thread(|| {
            let network = enter_new(CloneFlags::CLONE_NEWNET, "net")?;
            let stack = Self { network, ipc: enter_new(CloneFlags::CLONE_NEWIPC, "ipc")? };
            configure_kernel()?;
            enter_new(CloneFlags::CLONE_NEWNET, "net")?;
            let routes = RouteSocket::open()?;
            let inner = VethEnd { name: INTERFACE, address: Some(hardware_address_of(host)), mtu: None };
            let created =
                routes.add_veth(VethEnd { name: UPLINK, address: None, mtu: None }, inner, &stack.network);
            created.context("cannot create a veth pair")?;
            routes.set_flags(UPLINK, InterfaceFlags::IFF_UP)?;
            let uplink = open_uplink().context("cannot open a packet socket")?;

            stack.enter()?;
            let routes = RouteSocket::open()?;
            routes.set_flags("lo", InterfaceFlags::IFF_UP)?;
            routes.add_address(INTERFACE, address_of(host), PREFIX_BITS)?;
            routes.set_flags(INTERFACE, InterfaceFlags::IFF_UP | InterfaceFlags::IFF_NOARP)?;
            Ok((stack, uplink))
        })
    }

    /// Moves the calling thread here, with the threads that it starts later. It cannot return to the outer network.
    pub(in crate::sandbox) fn enter(&self) -> io::Result<()> {
        Ok(setns(&self.network, CloneFlags::CLONE_NEWNET)?)
    }

    /// Also gives the thread, and the script checks that it starts, the host's name.
    pub(in crate::sandbox) fn enter_as(&self, host: &str) -> io::Result<()> {
        self.enter()?;
        unshare(CloneFlags::CLONE_NEWUTS)?;
        Ok(nix::unistd::sethostname(host)?)
    }

    /// A socket stays in the namespace in which `open` has created it.
    pub(in crate::sandbox) fn open_socket<T: Send>(
        &self,
        open: impl FnOnce() -> io::Result<T> + Send,
    ) -> io::Result<T> {
        on_new_thread(|| {
            self.enter()?;
            open()
        })
    }

    /// The kind of each namespace, and where another process of this user can open it.
    pub(super) fn paths(&self) -> [(&'static str, PathBuf); 2] {
        let path = |file: &File| format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()).into();
        [("net", path(&self.network)), ("ipc", path(&self.ipc))]
    }
}

fn enter_new(flag: CloneFlags, kind: &str) -> anyhow::Result<File> {
    unshare(flag)
        .map_err(io::Error::from)
        .with_context(|| format!("cannot create a namespace of the kind {kind}"))?;
    Ok(File::open(format!("/proc/thread-self/ns/{kind}"))?)
}

pub(super) fn on_new_thread<T: Send, E: Send + From<io::Error>>(
    work: impl FnOnce() -> Result<T, E> + Send,
) -> Result<T, E> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, work)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// These settings belong to the calling thread's network namespace.
fn configure_kernel() -> anyhow::Result<()> {
    // The switch carries IPv4 only. This does not affect `lo`, which already exists.
    fs::write("/proc/sys/net/ipv6/conf/default/disable_ipv6", "1").ok();
    fs::write("/proc/sys/net/ipv4/ping_group_range", format!("{0} {0}", getegid())).ok();
    let low_ports = "/proc/sys/net/ipv4/ip_unprivileged_port_start";
    match fs::write(low_ports, "0") {
        Err(error) if !geteuid().is_root() => Err(error).context(format!("cannot write {low_ports}")),
        _ => Ok(()),
    }
}

fn open_uplink() -> io::Result<Socket> {
    let ipv4 = i32::from((libc::ETH_P_IP as u16).to_be());
    let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(ipv4.into()))?;
    setsockopt(&socket, OffloadHeaders, &true)?;
    socket.set_recv_buffer_size(UPLINK_BUFFER_BYTES)?;
    socket.set_send_buffer_size(UPLINK_BUFFER_BYTES)?;
    let mut addresses = getifaddrs()?.filter(|entry| entry.interface_name == UPLINK);
    let address = addresses.find_map(|entry| entry.address?.as_link_addr().copied());
    bind(socket.as_raw_fd(), &address.ok_or(io::ErrorKind::NotFound)?)?;
    Ok(socket)
}
