//! Systems other than Linux, first of all macOS.
//!
//! There is no error queue, so a closed port is noticed when a probe gets no answer.

use super::RunningProcess;
use nix::ifaddrs::getifaddrs;
use nix::sys::resource::{UsageWho, getrusage};
use nix::unistd::Pid;
use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A path that does not exist, because only Linux has these tables.
pub(crate) fn network_table(name: &str) -> std::path::PathBuf {
    format!("/proc/self/net/{name}").into()
}

/// Does nothing: the kernel does not report closed ports to a socket that has no single peer.
pub(crate) fn enable_port_reports<S>(_socket: &S, _is_ipv6: bool, _dual: bool) -> io::Result<()> {
    Ok(())
}

/// Does nothing: the server sees every connection.
pub fn delay_last_ack<S>(_socket: &S) -> io::Result<()> {
    Ok(())
}

/// Always fails: a TCP socket connects only once.
pub(crate) fn disconnect<S>(_socket: &S) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Always returns `WouldBlock`, as an empty queue does.
pub(crate) fn read_port_report<S>(_socket: &S) -> io::Result<Option<(SocketAddr, super::DeliveryFailure)>> {
    Err(io::ErrorKind::WouldBlock.into())
}

/// Believes it: macOS declares `SO_ACCEPTCONN` without implementing it.
pub(crate) fn is_listener(_socket: &socket2::Socket) -> io::Result<bool> {
    Ok(true)
}

/// Not known.
pub(crate) const fn receive_buffer_max() -> Option<u64> {
    None
}

/// Converts the size of a socket buffer to what Linux reports: twice the size, because it counts its own overhead.
pub(crate) const fn reported_buffer(bytes: u64) -> u64 {
    bytes.saturating_mul(2)
}

/// Not known.
pub(crate) const fn dropped_datagrams(_inode: u64) -> Option<u64> {
    None
}

/// Only the ports are known.
pub(crate) fn udp_addresses(ports: &BTreeSet<u16>) -> BTreeSet<SocketAddr> {
    ports
        .iter()
        .filter(|port| has_udp_socket(**port))
        .map(|port| (Ipv4Addr::UNSPECIFIED, *port).into())
        .collect()
}

pub(crate) const fn routes_to_loopback() -> bool {
    false
}

/// Whether a program on this host receives datagrams at the port. Takes the port for a moment if it is free.
pub fn has_udp_socket(port: u16) -> bool {
    let is_taken =
        |ip: IpAddr| UdpSocket::bind((ip, port)).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse);
    is_taken(Ipv4Addr::UNSPECIFIED.into()) || is_taken(Ipv6Addr::UNSPECIFIED.into())
}

/// Not known, so it is denied.
pub const fn listens_below(_root: Pid, _port: u16) -> bool {
    false
}

/// Not known, so it is denied.
pub const fn listens_anywhere(_root: Pid) -> bool {
    false
}

/// Not known, so it is denied.
#[cfg(feature = "agent")]
pub const fn listens_itself(_port: u16) -> bool {
    false
}

/// Not known.
#[cfg(feature = "agent")]
pub const fn udp_inodes(_port: Option<u16>) -> Vec<u64> {
    Vec::new()
}

/// Not known, so it is denied.
#[cfg(feature = "agent")]
pub const fn holds_below(_root: Pid, _inodes: &[u64]) -> bool {
    false
}

/// Says how to find the process that uses a UDP port.
pub fn udp_port_holder(port: u16) -> String {
    format!("another process (see `lsof -nP -iUDP:{port}`)")
}

/// Says how to find the process that listens at a TCP port.
pub fn tcp_port_holder(port: u16) -> String {
    format!("another process (see `lsof -nP -iTCP:{port} -sTCP:LISTEN`)")
}

/// The name of a process cannot change.
pub const fn set_program_name(_name: &std::ffi::CStr) {}

/// Unanswered probes would end the connection, so there are none.
pub fn probe_without_giving_up<S>(_socket: &S, _idle: std::time::Duration) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Names a process by its number.
pub fn describe_process(id: u32) -> String {
    format!("process {id}")
}

/// The programs of other processes are unknown.
pub(crate) const fn program_name(_id: i32) -> Option<String> {
    None
}

/// Other processes are unknown.
pub const fn process_origin(_id: i32) -> Option<super::ProcessOrigin> {
    None
}

/// One of the interfaces with a default route.
pub fn ipv4_gateway_interface() -> Option<String> {
    default_route_interfaces().pop_first()
}

/// The interfaces whose addresses the kernel would use towards other networks.
pub(crate) fn default_route_interfaces() -> BTreeSet<String> {
    // Connecting a UDP socket sends nothing. These addresses are for documentation (RFC 5737, RFC 3849).
    let source = |own: IpAddr, to: IpAddr| {
        let socket = UdpSocket::bind((own, 0)).ok()?;
        socket.connect((to, 9)).ok()?;
        socket.local_addr().ok().map(|addr| addr.ip())
    };
    let v4 = source(Ipv4Addr::UNSPECIFIED.into(), Ipv4Addr::new(192, 0, 2, 1).into());
    let v6 = source(Ipv6Addr::UNSPECIFIED.into(), Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into());
    let is_source = |ip: IpAddr| v4 == Some(ip) || v6 == Some(ip);
    let interfaces = getifaddrs().into_iter().flatten().filter(|interface| {
        let Some(address) = &interface.address else { return false };
        address.as_sockaddr_in().is_some_and(|a| is_source(a.ip().into()))
            || address.as_sockaddr_in6().is_some_and(|a| is_source(a.ip().into()))
    });
    interfaces.map(|interface| interface.interface_name).collect()
}

/// None are known.
pub(crate) const fn short_lived_addresses() -> [BTreeSet<IpAddr>; 2] {
    [BTreeSet::new(), BTreeSet::new()]
}

/// Whether an interface has the name of a bridge.
pub(crate) fn is_bridge(interface: &str) -> bool {
    interface.starts_with("bridge")
}

/// Keeps a directory reserved while it exists.
pub(crate) type Reservation = File;

/// Reserves a directory for this process by a lock on it. Returns `None` if another process has it.
pub(crate) fn reserve(dir: &Path) -> io::Result<Option<Reservation>> {
    let dir = File::open(dir)?;
    match dir.try_lock() {
        Ok(()) => Ok(Some(dir)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Does nothing: process 1 adopts orphans and reaps them.
pub const fn adopt_orphans(_adopts: bool) {}

/// None are known.
#[cfg(feature = "agent")]
pub const fn ignored_signals(_process: Pid) -> Vec<i32> {
    Vec::new()
}

/// macOS has none.
#[cfg(feature = "agent")]
pub const fn real_time_signals() -> Vec<i32> {
    Vec::new()
}

/// Does nothing: there are no such signals.
#[cfg(feature = "agent")]
pub const fn send_real_time_signal(_process: Pid, _number: i32) {}

/// Does nothing: only Linux can do that.
#[cfg(feature = "agent")]
pub const fn signal_when_parent_dies(_signal: nix::sys::signal::Signal) {}

/// Does nothing: an agent is never process 1 here.
#[cfg(feature = "agent")]
pub(crate) const fn reap_children_of_thread() {}

/// All processes except zombies, as `ps` lists them.
pub fn processes() -> impl Iterator<Item = RunningProcess> {
    let listed = Command::new("ps")
        .args(["-A", "-o", "pid=,ppid=,pgid=,stat="])
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .output();
    let listed = listed.map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&listed).lines().filter_map(parse_process).collect::<Vec<_>>().into_iter()
}

fn parse_process(line: &str) -> Option<RunningProcess> {
    let mut fields = line.split_whitespace();
    let mut number = || fields.next()?.parse::<i32>().ok().map(Pid::from_raw);
    let (id, parent, group) = (number()?, number()?, number()?);
    (!fields.next()?.starts_with('Z')).then_some(RunningProcess { id, parent, group })
}

/// Cannot be read, so a process that has left its parent and its group is not recognised.
pub const fn environment(_process: Pid) -> Vec<u8> {
    Vec::new()
}

/// This executable.
pub fn own_program() -> io::Result<PathBuf> {
    std::env::current_exe()
}

/// Not known.
pub(crate) const fn boot_id() -> Option<&'static str> {
    None
}

/// Not known.
pub(crate) const fn load_milli() -> Option<u64> {
    None
}

/// The number of open file descriptors of this process.
pub(crate) fn open_files() -> Option<u64> {
    // Subtract the descriptor that was opened to read the list.
    fs::read_dir("/dev/fd").ok().map(|entries| (entries.count() as u64).saturating_sub(1))
}

/// The largest resident memory that this process had, in bytes as macOS counts it. The present one is not known.
pub(crate) fn resident_bytes() -> Option<u64> {
    getrusage(UsageWho::RUSAGE_SELF).ok().and_then(|usage| u64::try_from(usage.max_rss()).ok())
}

/// Not known.
pub(crate) const fn address_space_bytes() -> Option<u64> {
    None
}

/// The certificates in the file of the system, and what could not be read. macOS also has a store of its own, which
/// would need one of its frameworks.
#[cfg(feature = "agent")]
pub(crate) fn trusted_certificates() -> (Vec<rustls::pki_types::CertificateDer<'static>>, Vec<String>) {
    use rustls::pki_types::{CertificateDer, pem::PemObject};
    let path = std::env::var_os("SSL_CERT_FILE").unwrap_or_else(|| "/etc/ssl/cert.pem".into());
    let mut errors = Vec::new();
    let read = CertificateDer::pem_file_iter(&path).map(|found| {
        found.filter_map(|found| found.map_err(|error| errors.push(error.to_string())).ok()).collect()
    });
    let certificates = read.unwrap_or_else(|error| {
        errors.push(format!("{}: {error}", path.display()));
        Vec::new()
    });
    (certificates, errors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_list_of_processes() {
        let process = |id, parent, group| {
            let [id, parent, group] = [id, parent, group].map(Pid::from_raw);
            Some(RunningProcess { id, parent, group })
        };
        assert_eq!(parse_process("  812     1   811 Ss+"), process(812, 1, 811));
        assert_eq!((parse_process("813 1 811 Z"), parse_process("PID PPID PGID STAT")), (None, None));
    }

    #[test]
    fn directory_is_reserved_once() {
        let dir = tempfile::tempdir().expect("a directory");
        let reserved = reserve(dir.path()).expect("is there");
        assert!(reserved.is_some() && reserve(dir.path()).expect("is there").is_none());
        drop(reserved);
        assert!(reserve(dir.path()).expect("is there").is_some());
    }

    #[test]
    fn finds_a_udp_socket() {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("binds");
        let port = socket.local_addr().expect("is bound").port();
        assert!(has_udp_socket(port) && !has_udp_socket(0));
    }
}
