//! Linux: its error queue, its abstract sockets, and the tables below `/proc`.

use super::DeliveryFailure;
use super::RunningProcess;
use super::listeners::TcpListeners;
use super::sock_diag::SocketDiag;
use nix::cmsg_space;
use nix::errno::Errno;
use nix::libc;
use nix::sys::prctl::set_child_subreaper;
use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, SockaddrIn, SockaddrIn6, SockaddrStorage, recvmsg, setsockopt, sockopt,
};
use nix::unistd::Pid;
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

static THREADS_HAVE_NETWORKS: AtomicBool = AtomicBool::new(false);

/// The name of a process can contain any byte, and the kernel may cut it within a letter.
fn read(path: impl AsRef<Path>) -> Option<String> {
    fs::read(path).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

/// From now on, the tables of sockets and routes describe the calling thread's network namespace instead of the main
/// thread's. That needs Linux 3.17.
#[cfg(feature = "agent")]
pub fn use_networks_of_threads() {
    THREADS_HAVE_NETWORKS.store(true, Ordering::Relaxed);
}

/// The path of a table of proc_net(5).
pub(crate) fn network_table(name: &str) -> PathBuf {
    let owner = if THREADS_HAVE_NETWORKS.load(Ordering::Relaxed) { "thread-self" } else { "self" };
    format!("/proc/{owner}/net/{name}").into()
}

/// Makes the kernel report closed ports in the error queue of a UDP socket (`IP_RECVERR`, ip(7)). `dual` is for an IPv6
/// socket that also reaches IPv4 addresses.
pub(crate) fn enable_port_reports(socket: &impl AsFd, is_ipv6: bool, dual: bool) -> io::Result<()> {
    if is_ipv6 {
        setsockopt(socket, sockopt::Ipv6RecvErr, &true)?;
    }
    if !is_ipv6 || dual {
        setsockopt(socket, sockopt::Ipv4RecvErr, &true)?;
    }
    Ok(())
}

/// Makes a socket delay the last ACK of its handshake by about 200 ms (`TCP_QUICKACK`, tcp(7)).
pub fn delay_last_ack(socket: &impl AsFd) -> io::Result<()> {
    socket2::SockRef::from(socket).set_tcp_quickack(false)
}

/// Resets a TCP connection, so that its socket can connect again (`AF_UNSPEC`, connect(2)).
pub(crate) fn disconnect(socket: &impl AsFd) -> io::Result<()> {
    Ok(rustix::net::connect_unspec(socket)?)
}

/// Reads one entry of the error queue. Returns its address if the port is closed or the host does not
/// respond. The error is `WouldBlock` if the queue is empty.
pub(crate) fn read_port_report(socket: &impl AsRawFd) -> io::Result<Option<(SocketAddr, DeliveryFailure)>> {
    // The kernel also returns the datagram that failed; its content is not needed.
    let mut bytes = [0_u8; 64];
    let mut slices = [IoSliceMut::new(&mut bytes)];
    let mut control =
        cmsg_space!(libc::sock_extended_err, libc::sockaddr_in6, libc::in6_pktinfo, libc::timespec);
    let flags = MsgFlags::MSG_ERRQUEUE | MsgFlags::MSG_DONTWAIT;
    let message = recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut slices, Some(&mut control), flags)
        .map_err(io::Error::from)?;
    // Local errors, such as a datagram that is too large, arrive in the same way.
    let from_network = |origin: u8| matches!(origin, libc::SO_EE_ORIGIN_ICMP | libc::SO_EE_ORIGIN_ICMP6);
    let failure = message.cmsgs()?.find_map(|c| {
        let (ControlMessageOwned::Ipv4RecvErr(error, _) | ControlMessageOwned::Ipv6RecvErr(error, _)) = c
        else {
            return None;
        };
        delivery_failure(error.ee_errno).filter(|_| from_network(error.ee_origin))
    });
    let to = message.address.and_then(|a| {
        let v4 = || a.as_sockaddr_in().map(|a: &SockaddrIn| SocketAddr::V4((*a).into()));
        let v6 = || a.as_sockaddr_in6().map(|a: &SockaddrIn6| SocketAddr::V6((*a).into()));
        v4().or_else(v6)
    });
    Ok(to.zip(failure))
}

/// What an error says about the peer. A missing route says nothing.
fn delivery_failure(errno: u32) -> Option<DeliveryFailure> {
    match Errno::from_raw(errno.cast_signed()) {
        Errno::ECONNREFUSED => Some(DeliveryFailure::PortClosed),
        Errno::EHOSTUNREACH => Some(DeliveryFailure::HostUnreachable),
        _ => None,
    }
}

/// Whether a socket accepts connections.
pub(crate) fn is_listener(socket: &socket2::Socket) -> io::Result<bool> {
    socket.is_listener()
}

/// The limit of `SO_RCVBUF` for ordinary users in bytes.
pub(crate) fn receive_buffer_max() -> Option<u64> {
    read("/proc/sys/net/core/rmem_max")?.trim().parse().ok()
}

/// Converts what `SO_RCVBUF` and `SO_SNDBUF` return to what Linux returns: twice the size, because it counts its own
/// overhead (socket(7)).
pub(crate) const fn reported_buffer(bytes: u64) -> u64 {
    bytes
}

/// A UDP socket in the kernel's table (proc_net_udp).
#[derive(Debug, PartialEq, Eq)]
struct UdpSocketEntry {
    address: std::net::SocketAddr,
    inode: u64,
    drops: u64,
}

/// Maximum number of times that one search reads the table of UDP sockets.
const READS_MAX: usize = 16;

/// Searches the table of UDP sockets.
///
/// The kernel gives it in pieces, and resumes by position. If a socket of an earlier piece is closed meanwhile, another
/// one is left out. So a search that finds nothing is repeated until two tables have the same sockets.
fn udp_sockets(is_wanted: impl Fn(&UdpSocketEntry) -> bool) -> Vec<UdpSocketEntry> {
    let mut former = Vec::new();
    for _ in 0..READS_MAX {
        let tables = ["udp", "udp6"].map(network_table).into_iter().filter_map(read);
        let mut sockets: Vec<UdpSocketEntry> = tables.flat_map(|table| parse_udp_sockets(&table)).collect();
        let inodes: Vec<u64> = sockets.iter().map(|socket| socket.inode).collect();
        sockets.retain(&is_wanted);
        if !sockets.is_empty() || inodes == former {
            return sockets;
        }
        former = inodes;
    }
    Vec::new()
}

fn parse_udp_sockets(table: &str) -> Vec<UdpSocketEntry> {
    let parse = |line: &str| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        Some(UdpSocketEntry {
            address: super::listeners::parse_address(columns.get(1)?)?,
            inode: columns.get(9)?.parse().ok()?,
            drops: columns.get(12)?.parse().ok()?,
        })
    };
    table.lines().skip(1).filter_map(parse).collect()
}

/// The number of datagrams that the kernel has dropped for the UDP socket with this inode.
pub(crate) fn dropped_datagrams(inode: u64) -> Option<u64> {
    udp_sockets(|socket| socket.inode == inode).first().map(|socket| socket.drops)
}

/// Whether a program on this host receives datagrams at the port.
pub fn has_udp_socket(port: u16) -> bool {
    !udp_sockets(|socket| socket.address.port() == port).is_empty()
}

/// The addresses of the UDP sockets at these ports.
pub(crate) fn udp_addresses(ports: &BTreeSet<u16>) -> BTreeSet<SocketAddr> {
    let is_wanted = |address: &SocketAddr| ports.contains(&address.port());
    match SocketDiag::open().and_then(|netlink| netlink.udp_sockets()) {
        Ok(sockets) => sockets.iter().map(|socket| socket.address).filter(is_wanted).collect(),
        Err(_) => {
            udp_sockets(|socket| is_wanted(&socket.address)).iter().map(|socket| socket.address).collect()
        }
    }
}

/// Whether a firewall rule may forward other hosts' connections to loopback.
pub(crate) fn routes_to_loopback() -> bool {
    let interfaces = std::fs::read_dir("/proc/sys/net/ipv4/conf").into_iter().flatten().flatten();
    interfaces
        .map(|interface| std::fs::read(interface.path().join("route_localnet")))
        .any(|value| value.is_ok_and(|value| value == b"1\n"))
}

/// The inodes of the UDP sockets at a port, or at all.
#[cfg(feature = "agent")]
pub fn udp_inodes(port: Option<u16>) -> Vec<u64> {
    let sockets = udp_sockets(|socket| port.is_none_or(|port| socket.address.port() == port));
    sockets.iter().map(|socket| socket.inode).collect()
}

/// Whether a process or one of its descendants listens at a TCP port.
pub fn listens_below(root: Pid, port: u16) -> bool {
    has_listener(|| super::family_of(root), Some(port))
}

/// Like [`listens_below`], for any port.
pub fn listens_anywhere(root: Pid) -> bool {
    has_listener(|| super::family_of(root), None)
}

/// Like [`listens_below`], for this process alone.
#[cfg(feature = "agent")]
pub fn listens_itself(port: u16) -> bool {
    has_listener(|| vec![Pid::this()], Some(port))
}

fn has_listener(processes: impl FnOnce() -> Vec<Pid>, port: Option<u16>) -> bool {
    let listeners = TcpListeners::current().into_iter();
    let wanted = listeners.filter(|socket| port.is_none_or(|port| socket.address.port() == port));
    holds_any(processes, &Vec::from_iter(wanted.map(|socket| socket.inode)))
}

/// Whether a process or one of its descendants has one of these sockets open.
#[cfg(feature = "agent")]
pub fn holds_below(root: Pid, inodes: &[u64]) -> bool {
    holds_any(|| super::family_of(root), inodes)
}

fn holds_any(processes: impl FnOnce() -> Vec<Pid>, inodes: &[u64]) -> bool {
    let links: Vec<String> = inodes.iter().map(|inode| format!("socket:[{inode}]")).collect();
    let owns_one = |process: &Pid| has_open(Path::new(&format!("/proc/{process}")), &links);
    !links.is_empty() && processes().iter().any(owns_one)
}

/// Describes the process that uses a UDP port.
pub fn udp_port_holder(port: u16) -> String {
    let sockets = udp_sockets(|socket| socket.address.port() == port);
    describe_holder(sockets.iter().map(|socket| socket.inode))
}

/// Describes the process that listens at a TCP port.
pub fn tcp_port_holder(port: u16) -> String {
    let listeners = TcpListeners::current().into_iter().filter(|socket| socket.address.port() == port);
    describe_holder(listeners.map(|socket| socket.inode))
}

fn describe_holder(inodes: impl Iterator<Item = u64>) -> String {
    let links: Vec<String> = inodes.map(|inode| format!("socket:[{inode}]")).collect();
    owner_of(&links).map_or_else(|| "an unidentified process".to_owned(), describe_process)
}

/// Sets the name that `ps`, `ss` and the agent's record of callers show. Call this on the main thread.
pub fn set_program_name(name: &std::ffi::CStr) {
    nix::sys::prctl::set_name(name).ok();
}

/// Makes an idle connection probe its peer after `idle`, and then every second while there is no answer. With the longest
/// `TCP_USER_TIMEOUT`, 24 days, the kernel no longer gives up after a number of probes.
pub fn probe_without_giving_up(socket: &impl AsFd, idle: std::time::Duration) -> io::Result<()> {
    use std::time::Duration;
    let socket = socket2::SockRef::from(socket);
    socket.set_tcp_user_timeout(Some(Duration::from_millis(i32::MAX.cast_unsigned().into())))?;
    socket.set_tcp_keepalive(
        &socket2::TcpKeepalive::new().with_time(idle).with_interval(Duration::from_secs(1)),
    )
}

/// Finds a process that has one of the sockets open.
fn owner_of(links: &[String]) -> Option<u32> {
    let processes = fs::read_dir("/proc").ok()?.filter_map(Result::ok);
    processes.map(|entry| entry.path()).find_map(|process| {
        let id = process.file_name()?.to_str()?.parse().ok()?;
        has_open(&process, links).then_some(id)
    })
}

/// Whether the process with this directory in `/proc` has one of the sockets open.
fn has_open(process: &Path, links: &[String]) -> bool {
    let is_wanted = |entry: fs::DirEntry| {
        fs::read_link(entry.path()).is_ok_and(|to| links.iter().any(|link| to == Path::new(link)))
    };
    fs::read_dir(process.join("fd")).into_iter().flatten().filter_map(Result::ok).any(is_wanted)
}

/// Names a process by its number and program.
pub fn describe_process(id: u32) -> String {
    format!("process {id} ({})", program_name(id.cast_signed()).unwrap_or_default())
}

/// The name of the program that a process runs. `None` if it has exited or is hidden.
pub(crate) fn program_name(id: i32) -> Option<String> {
    Some(read(format!("/proc/{id}/comm"))?.trim().to_owned())
}

/// `None` if the process has exited or is hidden. Its command line would say more, but reading that can block for as long as
/// the process likes.
pub fn process_origin(id: i32) -> Option<super::ProcessOrigin> {
    let stat = read(format!("/proc/{id}/stat"))?;
    // The name is in parentheses and can contain any character.
    let (name, rest) = stat.split_once('(')?.1.rsplit_once(") ")?;
    let mut fields = rest.split(' ');
    let (parent, started) = (fields.nth(1)?.parse().ok()?, fields.nth(17)?.parse().ok()?);
    Some(super::ProcessOrigin { name: name.to_owned(), parent, started })
}

/// The interfaces with a default route.
pub(crate) fn default_route_interfaces() -> BTreeSet<String> {
    let table = |name| read(network_table(name)).unwrap_or_default();
    parse_default_routes(&table("route"), &table("ipv6_route"))
}

/// The interface of the preferred IPv4 default route that has a gateway.
pub fn ipv4_gateway_interface() -> Option<String> {
    const NONE: &str = "00000000";
    let table = read(network_table("route")).unwrap_or_default();
    table.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [name, NONE, gateway, _, _, _, _, NONE, ..] if gateway != NONE => Some(name.to_owned()),
        _ => None,
    })
}

fn parse_default_routes(v4: &str, v6: &str) -> BTreeSet<String> {
    let columns = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    let v4 = v4.lines().skip(1).map(columns).filter_map(|c| {
        let is_default = c.get(1)? == "00000000" && c.get(7)? == "00000000";
        is_default.then(|| c[0].clone())
    });
    let v6 = v6.lines().map(columns).filter_map(|c| {
        let is_default = c.first()?.bytes().all(|b| b == b'0') && c.get(1)? == "00";
        // The kernel lists rejected destinations as routes to `lo`.
        c.get(9).filter(|name| is_default && *name != "lo").cloned()
    });
    v4.chain(v6).collect()
}

/// Whether an interface is a bridge.
pub(crate) fn is_bridge(interface: &str) -> bool {
    Path::new("/sys/class/net").join(interface).join("bridge").exists()
}

/// Temporary addresses (RFC 8981), and deprecated ones.
pub(crate) fn short_lived_addresses() -> [BTreeSet<IpAddr>; 2] {
    let table = read(network_table("if_inet6")).unwrap_or_default();
    [TEMPORARY, DEPRECATED].map(|flag| parse_flagged(&table, flag))
}

const TEMPORARY: u8 = 0x01;
const DEPRECATED: u8 = 0x20;

fn parse_flagged(table: &str, flag: u8) -> BTreeSet<IpAddr> {
    let line = |line: &str| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let ip = Ipv6Addr::from_bits(u128::from_str_radix(columns.first()?, 16).ok()?);
        let flags = u8::from_str_radix(columns.get(4)?, 16).ok()?;
        (flags & flag != 0).then_some(IpAddr::V6(ip))
    };
    table.lines().filter_map(line).collect()
}

/// Keeps a directory reserved while it exists.
pub(crate) type Reservation = UnixListener;

/// Reserves a directory for this process without an open file in it: by a socket in the abstract namespace
/// (unix(7)) that is named after it. Returns `None` if another process has it.
pub(crate) fn reserve(dir: &Path) -> io::Result<Option<Reservation>> {
    let about = fs::metadata(dir)?;
    let name = format!("shoal/data/{}/{}", about.dev(), about.ino());
    match UnixListener::bind_addr(&std::os::unix::net::SocketAddr::from_abstract_name(name)?) {
        Ok(reserved) => Ok(Some(reserved)),
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Ok(None),
        Err(error) => Err(error),
    }
}

/// While this is set, orphaned descendants of this process become its children (`PR_SET_CHILD_SUBREAPER`). If the
/// kernel does not support this, process 1 adopts them.
pub fn adopt_orphans(adopts: bool) {
    let _ = set_child_subreaper(adopts);
}

/// Reaps the exited children of the calling thread alone. The kernel gives adopted orphans to a process's main thread, so there
/// this takes no exit status from the threads that start programs.
#[cfg(feature = "agent")]
pub(crate) fn reap_children_of_thread() {
    use rustix::process::{WaitOptions, wait};
    // nix's `waitpid` fails for a process that a real-time signal has killed.
    let options = WaitOptions::NOHANG | WaitOptions::from_bits_retain(libc::__WNOTHREAD.cast_unsigned());
    while let Ok(Some(_)) = wait(options) {}
}

/// All processes except zombies.
pub fn processes() -> impl Iterator<Item = RunningProcess> {
    let ids = fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<i32>().ok().map(Pid::from_raw));
    ids.filter_map(|id| {
        let stat = read(format!("/proc/{id}/stat"))?;
        // The name is in parentheses and can contain any character.
        let mut fields = stat.rsplit_once(") ")?.1.split(' ');
        let state = fields.next()?;
        let mut number = || fields.next()?.parse::<i32>().ok().map(Pid::from_raw);
        let (parent, group) = (number()?, number()?);
        (!matches!(state, "Z" | "X")).then_some(RunningProcess { id, parent, group })
    })
}

/// The environment with which a process was started: `NAME=VALUE`, each followed by a zero byte. Empty if it cannot be
/// read.
pub fn environment(process: Pid) -> Vec<u8> {
    fs::read(format!("/proc/{process}/environ")).unwrap_or_default()
}

/// This executable, even if a package has replaced its file.
pub fn own_program() -> io::Result<PathBuf> {
    Ok(PathBuf::from("/proc/self/exe"))
}

/// The numbers of the signals that a process ignores.
#[cfg(feature = "agent")]
pub fn ignored_signals(process: Pid) -> Vec<i32> {
    let status = read(format!("/proc/{process}/status")).unwrap_or_default();
    let mask =
        status.lines().find_map(|line| u128::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    (1..=128).filter(|number| mask.unwrap_or(0) >> (number - 1) & 1 == 1).collect()
}

/// The numbers of the real-time signals that the C library leaves to programs.
#[cfg(feature = "agent")]
pub fn real_time_signals() -> Vec<i32> {
    (nix::libc::SIGRTMIN()..=nix::libc::SIGRTMAX()).collect()
}

/// Sends one of the [`real_time_signals`], if the process still exists.
#[cfg(feature = "agent")]
pub fn send_real_time_signal(process: Pid, number: i32) {
    use rustix::process::{Pid, Signal, kill_process};
    use rustix_libc_wrappers::process::SignalExt as _;
    if let (Some(process), Some(signal)) = (Pid::from_raw(process.as_raw()), Signal::from_raw(number)) {
        kill_process(process, signal).ok();
    }
}

/// Has the kernel send a signal to this process when the thread that started it ends. That holds across `exec`, but not across
/// `fork` or a change of user.
#[cfg(feature = "agent")]
pub fn signal_when_parent_dies(signal: nix::sys::signal::Signal) {
    nix::sys::prctl::set_pdeathsig(signal).ok();
}

/// A random text that the kernel draws at each boot.
pub(crate) fn boot_id() -> Option<&'static str> {
    static READ: std::sync::OnceLock<Option<String>> = std::sync::OnceLock::new();
    let text = READ.get_or_init(|| std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok());
    text.as_deref().filter(|text| !text.is_empty())
}

/// The load average of the last minute, in thousandths.
pub(crate) fn load_milli() -> Option<u64> {
    parse_load(&read("/proc/loadavg")?)
}

/// Parses proc_loadavg(5).
fn parse_load(text: &str) -> Option<u64> {
    let load: f64 = text.split_whitespace().next()?.parse().ok()?;
    (load.is_finite() && load >= 0.0).then_some((load * 1_000.0) as u64)
}

/// The number of open file descriptors of this process.
pub(crate) fn open_files() -> Option<u64> {
    // Subtract the descriptor that was opened to read the list.
    fs::read_dir("/proc/self/fd").ok().map(|entries| (entries.count() as u64).saturating_sub(1))
}

/// The resident memory of this process in bytes.
pub(crate) fn resident_bytes() -> Option<u64> {
    parse_status(&read("/proc/self/status")?, "VmRSS:")
}

/// The size of this process's address space in bytes.
pub(crate) fn address_space_bytes() -> Option<u64> {
    parse_status(&read("/proc/self/status")?, "VmSize:")
}

/// Parses a line such as `VmRSS:  1234 kB` and returns bytes.
fn parse_status(status: &str, field: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(field))?;
    line.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok().map(|kb| kb * 1_024)
}

/// The certificates that the host trusts, and what could not be read.
#[cfg(feature = "agent")]
pub(crate) fn trusted_certificates() -> (Vec<rustls::pki_types::CertificateDer<'static>>, Vec<String>) {
    let found = rustls_native_certs::load_native_certs();
    (found.certs, found.errors.iter().map(ToString::to_string).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_kernel_table_of_udp_sockets() {
        let table = "   sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode \
                     ref pointer drops\n  \
                     101: 0100007F:1F0A 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 4711 2 \
                     0000000000000000 12\n  \
                     71: 00000000000000000000000001000000:14E9 00000000000000000000000000000000:0000 07 \
                     00000000:00000000 00:00000000 00000000     0        0 4712 2 0000000000000000 0\n   2: x\n";
        let found = parse_udp_sockets(table);
        let entry =
            |address: &str, inode, drops| UdpSocketEntry { address: address.parse().unwrap(), inode, drops };
        assert_eq!(found, [entry("127.0.0.1:7946", 4_711, 12), entry("[::1]:5353", 4_712, 0)]);
        assert!(parse_udp_sockets("").is_empty());
    }

    #[test]
    fn finds_its_own_socket_in_the_kernel_table() {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").expect("binds");
        let port = socket.local_addr().expect("is bound").port();
        let inode = nix::sys::stat::fstat(socket.as_fd()).expect("is open").st_ino;
        assert_eq!((dropped_datagrams(inode), has_udp_socket(port)), (Some(0), true));
        assert!(udp_port_holder(port).starts_with(&format!("process {} (", std::process::id())));
    }

    #[test]
    fn finds_a_socket_while_others_are_closed() {
        let bind = || std::net::UdpSocket::bind("127.0.0.1:0").expect("binds");
        let open: Vec<_> = (0..100).map(|_| bind()).collect();
        let ports = open.iter().map(|socket| socket.local_addr().expect("is bound").port());
        let is_over = AtomicBool::new(false);
        let missed = std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    drop(bind());
                }
            });
            let missed = ports.cycle().take(1_000).filter(|port| !has_udp_socket(*port)).count();
            is_over.store(true, Ordering::Relaxed);
            missed
        });
        assert_eq!(missed, 0);
    }

    #[test]
    fn parses_routes_and_address_flags_of_the_kernel() {
        let v4 = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
                  eth0\t00000000\t0100000A\t0003\t0\t0\t100\t00000000\t0\t0\t0\n\
                  eth1\t0000000A\t00000000\t0001\t0\t0\t100\t000000FF\t0\t0\t0\n";
        let zeros = "0".repeat(32);
        let v6 = format!(
            "{zeros} 00 {zeros} 00 fe800000000000000000000000000001 00000400 00000001 00000000 00000003 eth2\n\
             {zeros} 00 {zeros} 00 {zeros} ffffffff 00000001 00000000 00200200 lo\n\
             fd000000000000000000000000000000 40 {zeros} 00 {zeros} 00000100 00000001 00000000 00000001 eth3\n"
        );
        let names: Vec<String> = parse_default_routes(v4, &v6).into_iter().collect();
        assert_eq!(names, ["eth0", "eth2"]);
        let table = "fd000000000000000000000000000001 02 40 00 80 eth0\nfd000000000000000000000000000002 02 40 00 01 eth0\n";
        assert_eq!(parse_flagged(table, TEMPORARY), BTreeSet::from(["fd00::2".parse().expect("valid")]));
        assert!(parse_default_routes("x\ny", "z").is_empty() && parse_flagged("a b", TEMPORARY).is_empty());
    }

    #[test]
    fn lists_a_process_whose_name_is_cut_within_a_letter() {
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join("ääääääää");
        std::os::unix::fs::symlink("/bin/sh", &program).unwrap();
        let mut command = std::process::Command::new(program);
        let mut child = command.stdin(std::process::Stdio::piped()).spawn().unwrap();
        let id = child.id().cast_signed();

        let is_listed = processes().any(|process| process.id.as_raw() == id);

        assert!(is_listed && program_name(id).is_some());
        child.wait().unwrap();
    }

    #[test]
    fn parses_load_and_memory() {
        assert_eq!((parse_load("0.52 0.58 0.59 1/500 1\n"), parse_load("x")), (Some(520), None));
        assert_eq!(parse_status("Name:\tx\nVmRSS:\t    1234 kB\n", "VmRSS:"), Some(1_263_616));
        assert_eq!(parse_status("VmRSS: many", "VmRSS:"), None);
    }
}
