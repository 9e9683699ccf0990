//! Asks the kernel about this host's sockets, with sock_diag(7): which user owns one, which ones listen, and what a peer has
//! acknowledged.
//!
//! A query needs no privileges, and reads only one of the kernel's hash tables. The files in `/proc/net` have the same data, but
//! reading them walks every socket of the host.

use super::listeners::ListeningSocket;
use socket2::Socket;
use std::io::{self, Read as _};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// Unlike its successor, this request lists both IP versions in one pass, which halves the cost.
const TCPDIAG_GETSOCK: u16 = 18;
const NLMSG_DONE: u16 = 3;
const NLM_F_REQUEST: u16 = 1;
const NLM_F_DUMP: u16 = 0x300;
const TCP_ESTABLISHED: u8 = 1;
const TCP_LISTEN: u8 = 10;
/// The kernel makes no larger part of a list.
const PART_BYTES_MAX: usize = 32 << 10;
/// `struct nlmsghdr`.
const HEADER_BYTES: usize = 16;
/// Where the fields of `struct inet_diag_msg` are in a response.
const FAMILY_AT: usize = HEADER_BYTES;
const STATE_AT: usize = HEADER_BYTES + 1;
const PORT_AT: usize = HEADER_BYTES + 4;
const ADDRESS_AT: usize = HEADER_BYTES + 8;
const QUEUE_AT: usize = HEADER_BYTES + 56;
const SEND_QUEUE_AT: usize = HEADER_BYTES + 60;
const UID_AT: usize = HEADER_BYTES + 64;
const INODE_AT: usize = HEADER_BYTES + 68;
const ATTRIBUTES_AT: usize = HEADER_BYTES + 72;
const INET_DIAG_INFO: u16 = 2;
const INET_DIAG_SKV6ONLY: u16 = 11;
/// Where the fields of `struct tcp_info` are.
const RETRANSMITS_AT: usize = 2;
const PROBES_AT: usize = 3;
const UNACKED_AT: usize = 24;
const LAST_ACK_AT: usize = 56;
const RTT_AT: usize = 68;
/// Enough for one socket with its `struct tcp_info`.
const RESPONSE_BYTES: usize = 1_024;

/// What the peer of a TCP connection has not acknowledged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TcpProgress {
    /// The bytes that were written and are not acknowledged, whether or not they were sent. A FIN counts as one.
    pub queued: u32,
    /// How often data, a keepalive probe or a window probe was sent since the last acknowledgement of one.
    pub unanswered: u32,
    /// The time since anything was acknowledged.
    pub since_ack: Duration,
    /// The smoothed round-trip time.
    pub rtt: Duration,
}

/// Finds the sockets in the network namespace of the thread that has opened it.
#[derive(Debug)]
pub struct SocketDiag(Socket);

impl From<Socket> for SocketDiag {
    /// Takes a socket that [`SocketDiag::open`] has created, perhaps in another process.
    fn from(socket: Socket) -> Self {
        Self(socket)
    }
}

impl From<SocketDiag> for Socket {
    fn from(diag: SocketDiag) -> Self {
        diag.0
    }
}

impl SocketDiag {
    /// Fails on systems other than Linux, and where a sandbox forbids netlink.
    pub fn open() -> io::Result<Self> {
        const AF_NETLINK: i32 = 16;
        if !cfg!(target_os = "linux") {
            return Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "only Linux reports the owners of sockets",
            ));
        }
        let socket = Socket::new(AF_NETLINK.into(), socket2::Type::DGRAM, Some(NETLINK_SOCK_DIAG.into()))?;
        // The kernel queues its response before `send` returns.
        socket.set_nonblocking(true)?;
        Ok(Self(socket))
    }

    /// The user whose UDP socket would receive a datagram from `own` to `other`. `None` if there is no such socket, and also
    /// if the kernel lacks the module `udp_diag`.
    pub(crate) fn of_udp(&self, own: SocketAddr, other: SocketAddr) -> io::Result<Option<u32>> {
        // For UDP, the kernel reads the two addresses in the order of a datagram's header.
        Ok(self.find(nix::libc::IPPROTO_UDP, own, other)?.map(|(_, uid)| uid))
    }

    /// The user who has connected from `other` to `own`. `None` unless that socket is still open and established, because
    /// the kernel reports user 0 for one that was closed.
    pub fn of_tcp(&self, own: SocketAddr, other: SocketAddr) -> io::Result<Option<u32>> {
        let found = self.find(nix::libc::IPPROTO_TCP, other, own)?;
        Ok(found.filter(|(state, _)| *state == TCP_ESTABLISHED).map(|(_, uid)| uid))
    }

    /// Fails if the kernel lacks the module `tcp_diag`, which would make every connection look closed. A socket must listen at
    /// `listener`.
    pub fn check_tcp(&self, listener: SocketAddr) -> io::Result<()> {
        match self.find(nix::libc::IPPROTO_TCP, listener, listener)? {
            Some(_) => Ok(()),
            None => Err(io::Error::new(io::ErrorKind::Unsupported, "the module tcp_diag is not loaded")),
        }
    }

    /// Whether a process in this network namespace still has the socket of the connection from `own` to `other`.
    pub fn is_open(&self, own: SocketAddr, other: SocketAddr) -> io::Result<bool> {
        let mut response = [0; RESPONSE_BYTES];
        let Some(message) = self.query(nix::libc::IPPROTO_TCP, 0, (own, other), &mut response)? else {
            return Ok(false);
        };
        Ok(field(message, STATE_AT)? != [TCP_LISTEN] && field(message, INODE_AT)? != [0; 4])
    }

    /// For the connection from `own` to `other`. `None` if it is closed. `TCP_INFO` has the same data, but needs `unsafe`.
    pub fn progress(&self, own: SocketAddr, other: SocketAddr) -> io::Result<Option<TcpProgress>> {
        let mut response = [0; RESPONSE_BYTES];
        let wanted = 1 << (INET_DIAG_INFO - 1);
        let Some(message) = self.query(nix::libc::IPPROTO_TCP, wanted, (own, other), &mut response)? else {
            return Ok(None);
        };
        // The kernel falls back on a listener if no connection matches.
        let Some(info) = attribute(message, INET_DIAG_INFO)?.filter(|_| message[STATE_AT] != TCP_LISTEN)
        else {
            return Ok(None);
        };
        let number = |bytes, at| field(bytes, at).map(u32::from_ne_bytes);
        let ([retransmits], [probes]) = (field(info, RETRANSMITS_AT)?, field(info, PROBES_AT)?);
        Ok(Some(TcpProgress {
            queued: number(message, SEND_QUEUE_AT)?,
            unanswered: u32::from(number(info, UNACKED_AT)? > 0) + u32::from(retransmits) + u32::from(probes),
            since_ack: Duration::from_millis(number(info, LAST_ACK_AT)?.into()),
            rtt: Duration::from_micros(number(info, RTT_AT)?.into()),
        }))
    }

    /// Returns the socket's state and owner.
    fn find(&self, protocol: i32, source: SocketAddr, target: SocketAddr) -> io::Result<Option<(u8, u32)>> {
        let mut response = [0; RESPONSE_BYTES];
        let Some(message) = self.query(protocol, 0, (source, target), &mut response)? else {
            return Ok(None);
        };
        let [state] = field(message, STATE_AT)?;
        Ok(Some((state, u32::from_ne_bytes(field(message, UID_AT)?))))
    }

    /// Returns the message about one socket. `extensions` has a bit for each wanted attribute.
    fn query<'a>(
        &self,
        protocol: i32,
        extensions: u8,
        (source, target): (SocketAddr, SocketAddr),
        response: &'a mut [u8; RESPONSE_BYTES],
    ) -> io::Result<Option<&'a [u8]>> {
        let interface = match target {
            SocketAddr::V4(_) => 0,
            SocketAddr::V6(target) => target.scope_id(),
        };
        let (family, source_ip, target_ip) = match (source.ip().to_canonical(), target.ip().to_canonical()) {
            (IpAddr::V4(source), IpAddr::V4(target)) => {
                let padded = |octets: [u8; 4]| [&octets[..], &[0; 12]].concat();
                (nix::libc::AF_INET, padded(source.octets()), padded(target.octets()))
            }
            (IpAddr::V6(source), IpAddr::V6(target)) => {
                (nix::libc::AF_INET6, source.octets().to_vec(), target.octets().to_vec())
            }
            (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => return Ok(None),
        };
        // `struct inet_diag_req_v2`: family, protocol, extensions, all states, the ends, the interface, and no cookie.
        let query: [&[u8]; 8] = [
            &[family as u8, protocol as u8, extensions, 0],
            &[0xff; 4],
            &source.port().to_be_bytes(),
            &target.port().to_be_bytes(),
            &source_ip,
            &target_ip,
            &interface.to_ne_bytes(),
            &[0xff; 8],
        ];
        self.send(SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, &query.concat())?;
        let length = (&self.0).read(response)?;
        // Any other type of message is an error, which normally says that there is no such socket.
        if response[4..6] != SOCK_DIAG_BY_FAMILY.to_ne_bytes() {
            return Ok(None);
        }
        Ok(Some(&response[..length]))
    }

    /// Fails if the kernel lacks the module `tcp_diag`.
    pub(super) fn tcp_listeners(&self) -> io::Result<Vec<ListeningSocket>> {
        // `struct inet_diag_req`: any family, no extensions, any ends, the states, and an unused field.
        let states = 1_u32 << TCP_LISTEN;
        self.list(TCPDIAG_GETSOCK, &[&[0; 52][..], &states.to_ne_bytes(), &[0; 4]].concat())
    }

    /// Fails if the kernel lacks the module `udp_diag`.
    #[cfg(target_os = "linux")]
    pub(super) fn udp_sockets(&self) -> io::Result<Vec<ListeningSocket>> {
        let mut sockets = Vec::new();
        for family in [nix::libc::AF_INET, nix::libc::AF_INET6] {
            // `struct inet_diag_req_v2`: family, protocol, no extensions, all states, and any ends.
            let query: [&[u8]; 3] =
                [&[family as u8, nix::libc::IPPROTO_UDP as u8, 0, 0], &[0xff; 4], &[0; 48]];
            sockets.append(&mut self.list(SOCK_DIAG_BY_FAMILY, &query.concat())?);
        }
        Ok(sockets)
    }

    fn list(&self, kind: u16, query: &[u8]) -> io::Result<Vec<ListeningSocket>> {
        self.send(kind, NLM_F_REQUEST | NLM_F_DUMP, query)?;
        let (mut listeners, mut part) = (Vec::new(), vec![0; PART_BYTES_MAX]);
        loop {
            let length = (&self.0).read(&mut part)?;
            let mut rest = &part[..length];
            while !rest.is_empty() {
                match u16::from_ne_bytes(field(rest, 4)?) {
                    found if found == kind => listeners.push(parse_listener(rest)?),
                    // The last message has the error number, as a message about an error has.
                    NLMSG_DONE if field(rest, HEADER_BYTES)? == [0; 4] => return Ok(listeners),
                    _ => return Err(io::ErrorKind::Unsupported.into()),
                }
                let length = (u32::from_ne_bytes(field(rest, 0)?) as usize).max(HEADER_BYTES);
                rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
            }
        }
    }

    fn send(&self, kind: u16, flags: u16, query: &[u8]) -> io::Result<()> {
        let length = (HEADER_BYTES + query.len()) as u32;
        let request: [&[u8]; 5] =
            [&length.to_ne_bytes(), &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8], query];
        self.0.send(&request.concat()).map(drop)
    }
}

fn field<const BYTES: usize>(message: &[u8], at: usize) -> io::Result<[u8; BYTES]> {
    Ok(*message.get(at..).and_then(<[u8]>::first_chunk).ok_or(io::ErrorKind::InvalidData)?)
}

pub(super) fn parse_listener(message: &[u8]) -> io::Result<ListeningSocket> {
    let ip = if field(message, FAMILY_AT)? == [nix::libc::AF_INET as u8] {
        IpAddr::from(field::<4>(message, ADDRESS_AT)?)
    } else {
        IpAddr::from(field::<16>(message, ADDRESS_AT)?).to_canonical()
    };
    Ok(ListeningSocket {
        address: SocketAddr::new(ip, u16::from_be_bytes(field(message, PORT_AT)?)),
        waiting: u32::from_ne_bytes(field(message, QUEUE_AT)?).into(),
        inode: u32::from_ne_bytes(field(message, INODE_AT)?).into(),
        is_v6_only: attribute(message, INET_DIAG_SKV6ONLY)?.is_some_and(|value| value.starts_with(&[1])),
    })
}

/// The rest of the message from the value of an attribute on.
fn attribute(message: &[u8], kind: u16) -> io::Result<Option<&[u8]>> {
    let (mut at, end) = (ATTRIBUTES_AT, u32::from_ne_bytes(field(message, 0)?) as usize);
    // Each attribute has its length, its type and its value.
    while at < end {
        if u16::from_ne_bytes(field(message, at + 2)?) == kind {
            return Ok(message.get(at + 4..));
        }
        at += usize::from(u16::from_ne_bytes(field(message, at)?)).max(4).next_multiple_of(4);
    }
    Ok(None)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream, UdpSocket};

    fn own_user() -> Option<u32> {
        Some(nix::unistd::geteuid().as_raw())
    }

    #[test]
    fn udp_socket_has_an_owner_while_it_is_open() {
        let owners = SocketDiag::open().unwrap();
        let own = SocketAddr::from(([127, 0, 0, 1], 9));
        let socket = UdpSocket::bind("127.0.0.77:0").unwrap();
        let addr = socket.local_addr().unwrap();
        assert_eq!(owners.of_udp(own, addr).unwrap(), own_user());
        assert_eq!(owners.of_udp(addr, own).unwrap(), None, "the order of the addresses matters");
    }

    #[test]
    fn udp_sockets_of_both_ip_versions_are_listed() {
        // A host may lack IPv6.
        for socket in ["127.0.0.77", "0.0.0.0", "::1"].iter().filter_map(|ip| UdpSocket::bind((*ip, 0)).ok())
        {
            let listed = SocketDiag::open().unwrap().udp_sockets().unwrap();
            assert!(listed.iter().any(|found| found.address == socket.local_addr().unwrap()), "{socket:?}");
        }
    }

    #[test]
    fn progress_counts_the_bytes_that_a_peer_does_not_take() {
        let (diag, listener) = (SocketDiag::open().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (own, other) = (stream.local_addr().unwrap(), stream.peer_addr().unwrap());
        let idle = diag.progress(own, other).unwrap().unwrap();
        assert_eq!((idle.queued, idle.unanswered), (0, 0));

        stream.set_nonblocking(true).unwrap();
        while io::Write::write(&mut &stream, &[0; 65_536]).is_ok() {}

        assert!(diag.progress(own, other).unwrap().unwrap().queued > 0);
        assert_eq!(diag.progress(other, SocketAddr::from(([127, 0, 0, 1], 9))).unwrap(), None);
    }

    #[test]
    fn half_closed_socket_is_open_and_a_closed_one_is_not() {
        let (diag, listener) = (SocketDiag::open().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (own, other) = (stream.local_addr().unwrap(), stream.peer_addr().unwrap());
        diag.check_tcp(other).unwrap();

        stream.shutdown(std::net::Shutdown::Write).unwrap();
        assert!(diag.is_open(own, other).unwrap());
        drop(stream);
        assert!(!diag.is_open(own, other).unwrap());
    }

    #[test]
    fn only_an_established_connection_identifies_its_user() {
        let owners = SocketDiag::open().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let own = listener.local_addr().unwrap();
        let caller = TcpStream::connect(own).unwrap();
        let (_accepted, from) = listener.accept().unwrap();
        assert_eq!(owners.of_tcp(own, from).unwrap(), own_user());
        assert_eq!(owners.of_tcp(from, own).unwrap(), own_user());

        caller.shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(owners.of_tcp(own, from).unwrap(), None);
        // The kernel falls back on a listener if no connection matches.
        assert_eq!(owners.of_tcp(SocketAddr::from(([127, 0, 0, 1], 9)), own).unwrap(), None);
    }
}
