//! The gossip socket.
//!
//! One UDP socket with its error queue, through which the kernel reports closed ports if it can. The socket never
//! blocks, and no error is fatal: a datagram that cannot be sent is lost, and the protocol tolerates loss.
//!
//! Translates IPv4 addresses that the kernel maps into IPv6, and the interfaces of link-local addresses, into
//! the form that other hosts use, and back. The protocol sees neither.

use crate::host::os::{self, DeliveryFailure};
use crate::node::StartError;
use crate::node::net::reply_source::ReplySource;
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{Ipv6Addr, SocketAddr, SocketAddrV6};
use std::os::fd::AsFd;
use tokio::io::Interest;
use tokio::net::UdpSocket;

#[cfg(test)]
mod testing;

/// In tests the loop's socket may belong to a simulated host.
#[cfg(not(test))]
pub(in crate::node) use GossipSocket as GatewaySocket;
#[cfg(test)]
pub(in crate::node) use testing::GatewaySocket;

/// Requested size of each socket buffer in bytes; the kernel may grant less. The buffer holds bursts of a
/// large cluster, and the error queue shares it.
pub(in crate::node) const BUFFER_BYTES: usize = 4 << 20;
/// Maximum number of reports that are read from the error queue at once, and that are kept for the loop.
const REPORTS_MAX: usize = 256;

/// Counts errors of the socket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::node) struct SocketStats {
    pub(in crate::node) sends_failed: u64,
    pub(in crate::node) sends_retried: u64,
    pub(in crate::node) receives_failed: u64,
    pub(in crate::node) unreachable_reports: u64,
}

/// Binds the gossip address. An IPv6 socket only receives IPv6, so that each peer has a single address. With
/// `dual` it receives datagrams of IPv4 peers instead, and those of IPv6 peers are dropped.
fn bind(addr: SocketAddr, dual: bool) -> Result<std::net::UdpSocket, StartError> {
    open(addr, dual).map_err(|error| {
        let taken = error.kind() == io::ErrorKind::AddrInUse;
        if taken { StartError::InUse(addr) } else { StartError::Gossip { addr, error } }
    })
}

fn open(addr: SocketAddr, dual: bool) -> io::Result<std::net::UdpSocket> {
    let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_nonblocking(true)?;
    if addr.is_ipv6() {
        socket.set_only_v6(!dual)?;
    }
    os::enable_port_reports(&socket, addr.is_ipv6(), dual)?;
    // Smaller buffers only cause more loss during bursts.
    for granted in [socket.set_recv_buffer_size(BUFFER_BYTES), socket.set_send_buffer_size(BUFFER_BYTES)] {
        if let Err(error) = granted {
            tracing::debug!(%error, "cannot set the size of the socket buffers");
        }
    }
    socket.bind(&addr.into())?;
    Ok(socket.into())
}

/// Removes the interface from a link-local address. Its index differs between hosts, so it is not sent to
/// others.
pub(in crate::node) fn without_zone(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip(), addr.port())
}

/// Translates between the addresses of the kernel and those of the protocol.
#[derive(Debug, Clone, Copy, Default)]
struct AddressMapping {
    /// The kernel maps IPv4 addresses to IPv6 addresses.
    dual: bool,
    /// The index of the interface to which link-local addresses belong.
    zone: u32,
}

impl AddressMapping {
    fn of(socket: &UdpSocket) -> io::Result<Self> {
        let addr = socket.local_addr()?;
        let zone = if let SocketAddr::V6(v6) = addr { v6.scope_id() } else { 0 };
        Ok(Self { dual: addr.is_ipv6() && !SockRef::from(socket).only_v6()?, zone })
    }

    fn to_kernel(self, addr: SocketAddr) -> SocketAddr {
        match addr {
            SocketAddr::V4(v4) if self.dual => (v4.ip().to_ipv6_mapped(), v4.port()).into(),
            SocketAddr::V6(v6) if v6.ip().is_unicast_link_local() => {
                SocketAddrV6::new(*v6.ip(), v6.port(), 0, self.zone).into()
            }
            addr => addr,
        }
    }

    /// Returns `None` for an IPv6 peer if this agent advertises an IPv4 address.
    fn to_protocol(self, addr: SocketAddr) -> Option<SocketAddr> {
        let plain = without_zone(addr);
        if !self.dual {
            return Some(plain);
        }
        let SocketAddr::V6(v6) = plain else { return Some(plain) };
        v6.ip().to_ipv4_mapped().map(|ip| (ip, v6.port()).into())
    }
}

/// The bound socket, used by the driver loop.
#[derive(Debug)]
pub(in crate::node) struct GossipSocket {
    socket: UdpSocket,
    edge: AddressMapping,
    reply_source: Option<ReplySource>,
    unreachable: VecDeque<(SocketAddr, DeliveryFailure)>,
    /// Whether a warning about rejected IPv6 peers was logged.
    is_refusal_told: bool,
    stats: SocketStats,
}

impl GossipSocket {
    /// Binds a socket as [`bind`] does. Must be called inside a tokio runtime.
    pub(in crate::node) fn open(addr: SocketAddr, dual: bool) -> Result<Self, StartError> {
        Ok(Self::new(bind(addr, dual)?)?)
    }

    fn new(socket: std::net::UdpSocket) -> io::Result<Self> {
        let socket = UdpSocket::from_std(socket)?;
        Ok(Self {
            edge: AddressMapping::of(&socket)?,
            reply_source: ReplySource::of(&socket, socket.local_addr()?)?,
            socket,
            unreachable: VecDeque::new(),
            is_refusal_told: false,
            stats: SocketStats::default(),
        })
    }

    /// Continues at another address.
    pub(in crate::node) fn rebind(&mut self, addr: SocketAddr) -> Result<(), StartError> {
        Ok(self.replace(bind(addr, false)?)?)
    }

    fn replace(&mut self, socket: std::net::UdpSocket) -> io::Result<()> {
        *self = Self { stats: self.stats, ..Self::new(socket)? };
        Ok(())
    }

    /// Makes a socket on all IPv6 addresses serve peers of the IP version of `advertised`. Other sockets stay as they are.
    pub(in crate::node) fn follow_family(&mut self, advertised: SocketAddr) -> Result<(), StartError> {
        let bound = self.socket.local_addr()?;
        if bound.ip() != Ipv6Addr::UNSPECIFIED || self.edge.dual == advertised.is_ipv4() {
            return Ok(());
        }
        // The option is fixed once a socket is bound, and the port is free only when the old socket is closed.
        self.replace(bind((Ipv6Addr::UNSPECIFIED, 0).into(), self.edge.dual)?)?;
        match bind(bound, advertised.is_ipv4()) {
            Ok(socket) => Ok(self.replace(socket)?),
            Err(error) => {
                self.replace(bind(bound, self.edge.dual)?)?;
                Err(error)
            }
        }
    }

    pub(in crate::node) const fn stats(&self) -> SocketStats {
        self.stats
    }

    /// The local address.
    pub(in crate::node) fn addr(&self) -> Option<SocketAddr> {
        self.socket.local_addr().ok()
    }

    /// The inode of the socket, which identifies it in the kernel's tables.
    pub(in crate::node) fn inode(&self) -> Option<u64> {
        nix::sys::stat::fstat(self.socket.as_fd()).ok().map(|about| about.st_ino)
    }

    /// The sizes of the receive and send buffers in bytes, as Linux reports them.
    pub(in crate::node) fn buffers(&self) -> (Option<u64>, Option<u64>) {
        let socket = SockRef::from(&self.socket);
        let bytes = |size: io::Result<usize>| size.ok().map(|size| os::reported_buffer(size as u64));
        (bytes(socket.recv_buffer_size()), bytes(socket.send_buffer_size()))
    }

    /// Waits until a datagram or an error report can be read.
    pub(in crate::node) async fn ready(&self) {
        if let Err(error) = self.socket.ready(Interest::READABLE | Interest::ERROR).await {
            // This only happens when the runtime is shutting down. The loop learns that in another way.
            tracing::debug!(%error, "the runtime of the gossip socket is shutting down");
            std::future::pending::<()>().await;
        }
    }

    /// Returns the next datagram, if there is one.
    pub(in crate::node) fn receive(&mut self, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
        // The kernel also reports errors of earlier sends here, each of them once.
        for _ in 0..REPORTS_MAX {
            let received = match &mut self.reply_source {
                Some(source) => {
                    self.socket.try_io(Interest::READABLE, || source.receive(&self.socket, buffer))
                }
                None => self.socket.try_recv_from(buffer),
            };
            match received {
                Ok((length, from)) => match self.edge.to_protocol(from) {
                    Some(from) => return Some((length, from)),
                    None => self.refuse(from),
                },
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return None,
                Err(error) => {
                    self.stats.receives_failed += 1;
                    tracing::trace!(%error, "receiving failed");
                }
            }
        }
        None
    }

    fn refuse(&mut self, from: SocketAddr) {
        if !std::mem::replace(&mut self.is_refusal_told, true) {
            tracing::warn!(
                %from,
                "datagrams from IPv6 addresses are dropped, because this agent advertises an IPv4 address: expected \
                 members of one IP version"
            );
        }
    }

    /// Sends a datagram. If that fails, the datagram is lost, and the error is returned.
    pub(in crate::node) fn send(&mut self, to: SocketAddr, bytes: &[u8]) -> Option<io::Error> {
        // Call the kernel directly, whatever readiness the runtime has recorded: if the buffer is full, the
        // datagram is lost in any case.
        let there = self.edge.to_kernel(to);
        let error = self.try_send(there, bytes).err()?;
        if error.kind() == io::ErrorKind::WouldBlock {
            self.stats.sends_failed += 1;
            return Some(error);
        }
        // The error can belong to an earlier datagram to another peer. In that case this one was not sent, so
        // send it again.
        self.stats.sends_retried += 1;
        self.take_reports();
        let error = self.try_send(there, bytes).err()?;
        self.stats.sends_failed += 1;
        tracing::debug!(%to, bytes = bytes.len(), %error, "cannot send a datagram");
        Some(error)
    }

    fn try_send(&mut self, there: SocketAddr, bytes: &[u8]) -> io::Result<usize> {
        let answered = self.reply_source.as_mut().and_then(|source| source.send(&self.socket, there, bytes));
        answered.unwrap_or_else(|| SockRef::from(&self.socket).send_to(bytes, &there.into()))
    }

    /// Returns the next address to which the network could not deliver a datagram.
    pub(in crate::node) fn next_unreachable(&mut self) -> Option<(SocketAddr, DeliveryFailure)> {
        self.unreachable.pop_front()
    }

    /// Reads all reports from the error queue.
    pub(in crate::node) fn take_reports(&mut self) {
        let mut reported = BTreeMap::new();
        for _ in 0..REPORTS_MAX {
            // The runtime must see the queue empty. Otherwise it would always report it as ready.
            match self.socket.try_io(Interest::ERROR, || os::read_port_report(&self.socket)) {
                Ok(report) => reported.extend(report),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    match os::read_port_report(&self.socket) {
                        // The runtime has not yet noticed the report, for example between a send and the next
                        // turn.
                        Ok(report) => reported.extend(report),
                        Err(_) => break,
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot read the error queue");
                    break;
                }
            }
        }
        self.stats.unreachable_reports += reported.len() as u64;
        let room = REPORTS_MAX.saturating_sub(self.unreachable.len());
        let reported =
            reported.into_iter().filter_map(|(addr, why)| Some((self.edge.to_protocol(addr)?, why)));
        self.unreachable.extend(reported.take(room));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn socket(addr: &str) -> (GossipSocket, SocketAddr) {
        let socket = bind(addr.parse().expect("valid"), false).expect("binds");
        let addr = socket.local_addr().expect("is bound");
        (GossipSocket::new(socket).expect("is driven"), addr)
    }

    async fn within<T>(future: impl Future<Output = T>) -> T {
        tokio::time::timeout(Duration::from_secs(10), future).await.expect("in time")
    }

    #[tokio::test]
    async fn socket_on_all_addresses_replies_from_the_address_that_was_used() {
        let (mut a, bound) = socket("0.0.0.0:0");
        let (mut b, b_addr) = socket("127.0.0.1:0");
        for asked in ["127.0.0.2", "127.0.0.1", "127.0.0.3"] {
            let asked = SocketAddr::new(asked.parse().expect("valid"), bound.port());
            b.send(asked, b"hello");
            let mut buffer = [0; 64];
            let from = within(received(&mut a, &mut buffer)).await;
            assert_eq!(from, (5, b_addr));
            a.send(b_addr, b"answer");
            assert_eq!(within(received(&mut b, &mut buffer)).await, (6, asked));
        }
    }

    async fn received(socket: &mut GossipSocket, buffer: &mut [u8]) -> (usize, SocketAddr) {
        loop {
            if let Some(received) = socket.receive(buffer) {
                return received;
            }
            socket.ready().await;
        }
    }

    async fn reports_a_closed_port_and_goes_on(host: &str) {
        let (mut a, _) = socket(host);
        let (mut b, b_addr) = socket(host);
        // A socket that is connected to itself keeps its port, and is closed for all others.
        let reserved = std::net::UdpSocket::bind(host).expect("binds");
        let closed = reserved.local_addr().expect("is bound");
        reserved.connect(closed).expect("connects");
        a.send(closed, b"to nobody");
        within(async {
            loop {
                a.ready().await;
                a.take_reports();
                assert_eq!(a.receive(&mut [0; 64]), None);
                if let Some(addr) = a.next_unreachable() {
                    assert_eq!(addr, (closed, DeliveryFailure::PortClosed));
                    return;
                }
            }
        })
        .await;
        // Datagrams to other peers must still arrive while reports are queued.
        for _ in 0..3 {
            a.send(closed, b"to nobody");
            a.send(b_addr, b"hello");
        }
        let mut buffer = [0; 64];
        for _ in 0..3 {
            within(async {
                loop {
                    b.ready().await;
                    if let Some((n, _)) = b.receive(&mut buffer) {
                        assert_eq!(&buffer[..n], b"hello");
                        return;
                    }
                }
            })
            .await;
        }
        assert_eq!(a.stats().sends_failed, 0);
    }

    #[tokio::test]
    async fn reports_the_address_of_a_closed_port() {
        reports_a_closed_port_and_goes_on("127.0.0.1:0").await;
    }

    #[tokio::test]
    #[ignore = "needs IPv6; the step ipv6 of .ci/run runs it"]
    async fn reports_the_ipv6_address_of_a_closed_port() {
        reports_a_closed_port_and_goes_on("[::1]:0").await;
    }

    #[tokio::test]
    #[ignore = "needs IPv6; the step ipv6 of .ci/run runs it"]
    async fn dual_stack_socket_reaches_ipv4_peers() {
        let bound = bind("[::]:0".parse().expect("valid"), true).expect("the host has IPv6");
        let port = bound.local_addr().expect("is bound").port();
        let mut dual = GossipSocket::new(bound).expect("is driven");
        let (mut a, a_addr) = socket("127.0.0.1:0");
        a.send(SocketAddr::from(([127, 0, 0, 1], port)), b"to all");
        let mut buffer = [0; 64];
        let received = within(async {
            loop {
                dual.ready().await;
                if let Some(received) = dual.receive(&mut buffer) {
                    return received;
                }
            }
        });
        assert_eq!(received.await, (6, a_addr), "the protocol sees an IPv4 peer");
        dual.send(a_addr, b"back");
        within(async {
            while a.receive(&mut [0; 64]).is_none() {
                a.ready().await;
            }
        })
        .await;
        // Closed ports of IPv4 peers are reported as well.
        drop(a);
        dual.send(a_addr, b"to nobody");
        within(async {
            loop {
                dual.ready().await;
                dual.take_reports();
                assert_eq!(dual.receive(&mut [0; 64]), None);
                if let Some(addr) = dual.next_unreachable() {
                    assert_eq!(addr, (a_addr, DeliveryFailure::PortClosed));
                    return;
                }
            }
        })
        .await;
    }

    #[test]
    fn interface_of_a_link_local_address_stays_local() {
        let edge = AddressMapping { dual: false, zone: 7 };
        let advertised: SocketAddr = "[fe80::1]:7946".parse().expect("valid");
        let kernel: SocketAddr = "[fe80::1%7]:7946".parse().expect("valid");
        assert_eq!((edge.to_kernel(advertised), edge.to_protocol(kernel)), (kernel, Some(advertised)));
        let dual = AddressMapping { dual: true, zone: 0 };
        assert_eq!(
            dual.to_protocol("[fd00::1]:1".parse().expect("valid")),
            None,
            "this agent advertises an IPv4 address"
        );
    }

    #[tokio::test]
    async fn oversized_datagram_does_not_prevent_the_next_send() {
        let (mut a, _) = socket("127.0.0.1:0");
        let (mut b, b_addr) = socket("127.0.0.1:0");
        a.send(b_addr, &vec![0; 70_000]);
        assert_eq!(a.stats().sends_failed, 1);
        a.send(b_addr, b"hello");
        within(async {
            while b.receive(&mut [0; 64]).is_none() {
                b.ready().await;
            }
        })
        .await;
        assert_eq!(a.next_unreachable(), None);
    }

    #[test]
    fn error_names_a_gossip_address_in_use() {
        let first = bind("127.0.0.1:0".parse().expect("valid"), false).expect("binds");
        let addr = first.local_addr().expect("is bound");
        let error = bind(addr, false).expect_err("is taken").to_string();
        assert!(error.contains(&format!("gossip address {addr} is in use")), "{error}");
    }

    #[tokio::test]
    async fn limits_queued_reports_of_closed_ports() {
        let (mut a, _) = socket("127.0.0.1:0");
        let (_, closed) = socket("127.0.0.1:0");
        for n in 0..2_000_u16 {
            let [high, low] = n.to_be_bytes();
            a.send(SocketAddr::from(([127, 1, high, low], closed.port())), b"x");
            a.take_reports();
        }
        assert!((1..=REPORTS_MAX).contains(&a.unreachable.len()), "{}", a.unreachable.len());
    }
}
