//! Tells where TCP servers listen and whether they hang, without a connection and without a new descriptor, port or process.
//!
//! This is the only reader of the kernel's listeners. It asks [sock_diag](super::sock_diag), which walks only the listeners.
//! `/proc/net/tcp` can take a hundred times as long on a busy host, but it is all that a process has under a systemd unit that
//! forbids netlink, as many applications' units do.

use super::sock_diag::SocketDiag;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek as _};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::Instant;

/// The checks of a host share one reading for this long.
const READING_LASTS: Duration = Duration::from_millis(250);
/// `TCP_LISTEN`, as the column `st` shows it.
const LISTEN: &str = "0A";

/// A TCP socket that accepts connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListeningSocket {
    pub address: SocketAddr,
    /// The connections that it has not accepted yet.
    pub(crate) waiting: u64,
    /// Identifies the socket, also among the open files of a process.
    pub inode: u64,
    /// It has `IPV6_V6ONLY`. `/proc` does not show that.
    pub(super) is_v6_only: bool,
}

impl ListeningSocket {
    #[cfg(test)]
    pub(crate) const fn at(address: SocketAddr) -> Self {
        Self { address, waiting: 0, inode: 0, is_v6_only: false }
    }

    /// Whether a connection to `ip`, an address of this host, can reach it.
    pub fn serves(&self, ip: IpAddr) -> bool {
        let (bound, ip) = (self.address.ip(), ip.to_canonical());
        let is_dual_stack = bound.is_ipv6() && !self.is_v6_only;
        bound == ip || (bound.is_unspecified() && (is_dual_stack || bound.is_ipv4() == ip.is_ipv4()))
    }
}

#[derive(Debug)]
enum ListenerSource {
    Netlink(SocketDiag),
    Proc(Vec<File>),
}

/// Keeps the kernel's table of listeners open.
#[derive(Debug)]
pub struct TcpListeners {
    source: ListenerSource,
    reading: Option<(Instant, Vec<ListeningSocket>)>,
}

impl TcpListeners {
    /// `None` on systems other than Linux, and without a free descriptor.
    pub fn open() -> Option<Self> {
        if let Some(netlink) = SocketDiag::open().ok().filter(|netlink| netlink.tcp_listeners().is_ok()) {
            return Some(Self { source: ListenerSource::Netlink(netlink), reading: None });
        }
        Self::open_proc()
    }

    fn open_proc() -> Option<Self> {
        let mut tables = vec![File::open(super::network_table("tcp")).ok()?];
        match File::open(super::network_table("tcp6")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            table => tables.push(table.ok()?),
        }
        Some(Self { source: ListenerSource::Proc(tables), reading: None })
    }

    /// The listeners of this moment. There are none if they are unknown.
    pub fn current() -> Vec<ListeningSocket> {
        Self::open().and_then(|table| table.read()).unwrap_or_default()
    }

    /// Whether nothing listens on the port, at any address. False if that is unknown.
    pub(crate) fn is_closed(&mut self, port: u16) -> bool {
        self.recent().is_some_and(|all| all.iter().all(|socket| socket.address.port() != port))
    }

    /// How many connections the port's listeners have not accepted yet. 0 if that is unknown.
    pub fn waiting(&mut self, port: u16) -> u64 {
        let at_port = self.recent().into_iter().flatten().filter(|socket| socket.address.port() == port);
        at_port.map(|socket| socket.waiting).sum()
    }

    fn recent(&mut self) -> Option<&[ListeningSocket]> {
        if self.reading.as_ref().is_none_or(|(at, _)| at.elapsed() >= READING_LASTS) {
            self.reading = self.read().map(|all| (Instant::now(), all));
        }
        self.reading.as_ref().map(|(_, all)| all.as_slice())
    }

    /// `None` if the listeners are unknown. One can be missing if others come or go during the reading.
    pub(crate) fn read(&self) -> Option<Vec<ListeningSocket>> {
        let tables = match &self.source {
            ListenerSource::Netlink(netlink) => return netlink.tcp_listeners().ok(),
            ListenerSource::Proc(tables) => tables,
        };
        let mut listeners = Vec::new();
        for mut table in tables {
            table.rewind().ok()?;
            listeners.append(&mut parse_table(BufReader::new(table))?);
        }
        Some(listeners)
    }
}

/// Reads proc_net_tcp(5) up to the first connection, because listeners come first and a busy host has many thousands of rows.
fn parse_table(table: impl BufRead) -> Option<Vec<ListeningSocket>> {
    let mut listeners = Vec::new();
    for line in table.lines().skip(1) {
        let line = line.ok()?;
        let [_, address, _, LISTEN, queues, _, _, _, _, inode, ..] =
            line.split_whitespace().collect::<Vec<_>>()[..]
        else {
            break;
        };
        let waiting = u64::from_str_radix(queues.split_once(':')?.1, 16).ok()?;
        listeners.push(ListeningSocket {
            address: parse_address(address)?,
            waiting,
            inode: inode.parse().ok()?,
            is_v6_only: false,
        });
    }
    Some(listeners)
}

/// The kernel prints an address as 32-bit words in the host's byte order.
pub(super) fn parse_address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..ip.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(ip.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(v4) => IpAddr::from(v4),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

/// Reads `data` in both forms in which the kernel lists listeners; see [`crate::fuzzing`].
#[cfg(feature = "agent")]
pub(crate) fn fuzz_lists(data: &[u8]) {
    drop(super::sock_diag::parse_listener(data));
    parse_table(data);
    parse_address(&String::from_utf8_lossy(data));
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn search_for_listeners_does_not_read_the_connections() {
        let row =
            |own, peer, state, inode| format!("0: 0100007F:{own} {peer} {state} 0:0 00:0 0 0 0 {inode} 1\n");
        let listeners = row("0016", "00000000:0000", "0A", 7) + &row("0050", "00000000:0000", "0A", 8);
        let connection = row("0050", "0100007F:9C4C", "01", 9);
        let table = format!("header\n{listeners}{}", connection.repeat(100));
        let mut unread = table.as_bytes();
        let found = parse_table(&mut unread).unwrap();
        assert_eq!(Vec::from_iter(found.iter().map(|it| (it.address.port(), it.inode))), [(22, 7), (80, 8)]);
        assert_eq!(unread.len(), 99 * connection.len());
    }

    #[test]
    #[ignore = "needs IPv6; the step ipv6 of .ci/run runs it"]
    fn listener_for_ipv6_alone_serves_no_ipv4_address() {
        for is_v6_only in [false, true] {
            let socket = socket2::Socket::new(socket2::Domain::IPV6, socket2::Type::STREAM, None).unwrap();
            socket.set_only_v6(is_v6_only).unwrap();
            socket.bind(&"[::]:0".parse::<SocketAddr>().unwrap().into()).unwrap();
            socket.listen(1).unwrap();
            let inode = nix::sys::stat::fstat(&socket).unwrap().st_ino;

            let found =
                (0..10).flat_map(|_| TcpListeners::current()).find(|found| found.inode == inode).unwrap();

            assert_eq!(found.serves([127, 0, 0, 1].into()), !is_v6_only);
        }
    }

    #[test]
    fn both_sources_agree_with_real_connections() {
        let addresses = ["127.0.0.1", "127.0.0.2", "0.0.0.0", "::1", "::ffff:127.0.0.1"];
        // A host may lack IPv6.
        for listener in addresses.iter().filter_map(|ip| TcpListener::bind((*ip, 0)).ok()) {
            let (own, inode) =
                (listener.local_addr().unwrap(), nix::sys::stat::fstat(&listener).unwrap().st_ino);
            let connections =
                ["127.0.0.1", "127.0.0.2"].map(|ip| (ip, TcpStream::connect((ip, own.port())).ok()));
            for table in [TcpListeners::open().unwrap(), TcpListeners::open_proc().unwrap()] {
                // Other tests open and close listeners, which can hide this one from a reading.
                let found =
                    (0..10).flat_map(|_| table.read().unwrap()).find(|socket| socket.inode == inode).unwrap();
                assert_eq!(found.address, (own.ip().to_canonical(), own.port()).into());
                for (ip, connection) in connections.iter().filter(|(ip, _)| found.serves(ip.parse().unwrap()))
                {
                    assert!(connection.is_some(), "{own} from {ip}");
                }
                let served = connections.iter().filter(|(ip, _)| found.serves(ip.parse().unwrap()));
                assert_eq!(found.waiting, served.count() as u64, "{own}");
            }
        }
    }
}
