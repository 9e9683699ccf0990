//! The socket options that the proxy relies on. None of them needs a privilege.

use socket2::{Domain, Socket, Type};
use std::io;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::os::fd::AsFd;
use std::time::Duration;

/// Sets the options of both sockets of a link.
pub(super) fn prepare(socket: &Socket) -> io::Result<()> {
    // The programs at both ends have already decided what to send together.
    socket.set_tcp_nodelay(true)?;
    // Otherwise a read skips an urgent byte.
    socket.set_out_of_band_inline(true)?;
    socket.set_linger(Some(Duration::ZERO))
}

pub(super) fn nonblocking_socket(target: SocketAddr) -> io::Result<Socket> {
    cfg_select! {
        target_os = "linux" => { Socket::new(Domain::for_address(target), Type::STREAM.nonblocking(), None) }
        _ => {
            let socket = Socket::new(Domain::for_address(target), Type::STREAM, None)?;
            socket.set_nonblocking(true).map(|()| socket)
        }
    }
}

pub(super) fn begin_handshake(socket: &Socket, target: SocketAddr) -> io::Result<()> {
    match socket.connect(&target.into()) {
        Err(error) if error.raw_os_error() != Some(nix::libc::EINPROGRESS) => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

cfg_select! {
    target_os = "linux" => {
        mod options {
            use nix::{libc, setsockopt_impl, sockopt_impl};

            const IP_LOCAL_PORT_RANGE: i32 = 51;

            sockopt_impl!(LocalPortRange, SetOnly, libc::IPPROTO_IP, IP_LOCAL_PORT_RANGE, u32);
        }

        /// Makes `connect` choose one of these source ports (`IP_LOCAL_PORT_RANGE`, ip(7)). Fails before Linux 6.3.
        pub(super) fn limit_source_ports(socket: &Socket, ports: RangeInclusive<u16>) -> io::Result<()> {
            let range = u32::from(*ports.end()) << 16 | u32::from(*ports.start());
            Ok(nix::sys::socket::setsockopt(socket, options::LocalPortRange, &range)?)
        }

        /// What the caller has dialled, before the kernel's address translation changed the port.
        pub(super) fn original_destination(socket: &impl AsFd) -> Option<SocketAddr> {
            socket2::SockRef::from(socket).original_dst_v4().ok()?.as_socket()
        }

        /// Makes the kernel drop a socket's incoming packets without a response, by demanding the highest TTL (`IP_MINTTL`, ip(7)).
        /// A socket filter would need `CAP_NET_ADMIN`. Packets that were sent with a TTL of 255 still pass, and gVisor
        /// ignores the option.
        pub(super) fn drop_packets(socket: &impl AsFd, is_ipv6: bool, drops: bool) -> io::Result<()> {
            let (socket, ttl) = (socket2::SockRef::from(socket), if drops { 255 } else { 0 });
            if is_ipv6 {
                socket.set_min_hopcount_v6(ttl)?;
            }
            // An IPv6 socket can have IPv4 callers too.
            socket.set_min_ttl_v4(ttl)
        }
    }
    _ => {
        pub(super) fn limit_source_ports(_socket: &Socket, _ports: RangeInclusive<u16>) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }

        pub(super) fn original_destination(_socket: &impl AsFd) -> Option<SocketAddr> {
            None
        }

        pub(super) fn drop_packets(_socket: &impl AsFd, _is_ipv6: bool, _drops: bool) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }
}
