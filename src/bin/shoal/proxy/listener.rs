//! The proxy's port, and the addresses that must not be reached through it.

use shoal::host::os::tcp_port_holder;
use socket2::{Domain, Socket, TcpKeepalive, Type};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

/// A caller that has closed its socket looks like one that only waits for the rest of a response, until a probe gets a reset. One on
/// another host may also vanish. That takes two hours to count, as with a server's usual keepalive.
const CALLER_PROBES: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(60))
    .with_interval(Duration::from_secs(60))
    .with_retries(127);

/// A socket that accepts callers.
#[derive(Debug)]
pub(crate) struct ProxyListener {
    pub(super) socket: mio::net::TcpListener,
    pub(crate) address: SocketAddr,
}

/// Parses `--listen`.
pub(crate) fn listen_address(text: &str) -> Result<SocketAddr, &'static str> {
    let port = text.trim_prefix("localhost:").parse::<u16>();
    let address = port.map(|port| (Ipv4Addr::LOCALHOST, port).into()).or_else(|_| text.parse());
    address.map_err(|_| "expected a port such as 16379, or an IP address with a port, such as 172.17.0.1:16379 or [::1]:16379")
}

impl ProxyListener {
    /// The error says what to do.
    pub(crate) fn bind(address: SocketAddr) -> Result<Self, String> {
        Self::open(address).map_err(|error| {
            let (ip, port) = (address.ip(), address.port());
            let cause = match error.kind() {
                ErrorKind::AddrInUse => {
                    format!(
                        "{} has that port; stop it, or choose another port with --listen",
                        tcp_port_holder(port)
                    )
                }
                ErrorKind::PermissionDenied if port < 1024 => {
                    "only root may use a port below 1024; choose a higher one with --listen".to_owned()
                }
                ErrorKind::AddrNotAvailable => format!("{ip} is not an address of this host"),
                _ => error.to_string(),
            };
            format!("cannot listen on {address}: {cause}")
        })
    }

    fn open(address: SocketAddr) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.set_nonblocking(true)?;
        // Accepted sockets inherit these options.
        super::link::prepare(&socket)?;
        socket.set_tcp_keepalive(&CALLER_PROBES)?;
        socket.bind(&address.into())?;
        socket.listen(i32::from(u16::MAX))?;
        let socket = mio::net::TcpListener::from_std(socket.into());
        Ok(Self { address: socket.local_addr()?, socket })
    }
}

/// Why a proxy that listens on `own` must not connect to `target`.
pub(super) fn objection(own: SocketAddr, target: SocketAddr) -> Option<&'static str> {
    let (own_ip, ip) = (own.ip().to_canonical(), target.ip().to_canonical());
    if !own_ip.is_loopback() && (ip.is_loopback() || ip.is_unspecified()) {
        return Some("its server may trust local callers, and this proxy listens beyond loopback");
    }
    let is_own = || ip == own_ip || ip.is_unspecified() || (own_ip.is_unspecified() && is_of_this_host(ip));
    (target.port() == own.port() && is_own()).then_some("that is this proxy's own port")
}

/// Binding would not tell, because a host with floating addresses lets programs bind to any.
pub(super) fn is_of_this_host(ip: IpAddr) -> bool {
    let source = || {
        let any: IpAddr =
            if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { std::net::Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0))?;
        // This only chooses a route.
        socket.connect((ip, 9))?;
        socket.local_addr()
    };
    ip.is_loopback() || ip.is_unspecified() || source().is_ok_and(|source| source.ip() == ip)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_alone_means_loopback() {
        let parsed = ["6379", "localhost:6379", "0.0.0.0:6379", "[::1]:6379", ":6379", "db:6379", "70000"]
            .map(|text| listen_address(text).map(|address| address.to_string()).unwrap_or_default());
        assert_eq!(parsed, ["127.0.0.1:6379", "127.0.0.1:6379", "0.0.0.0:6379", "[::1]:6379", "", "", ""]);
    }

    #[test]
    fn proxy_reaches_neither_itself_nor_loopback_for_other_hosts() {
        for (own, target, is_refused) in [
            ("127.0.0.1:1", "127.0.0.1:2", false),
            ("127.0.0.1:1", "127.0.0.1:1", true),
            ("127.0.0.1:1", "0.0.0.0:1", true),
            ("192.0.2.1:1", "192.0.2.2:1", false),
            ("192.0.2.1:1", "192.0.2.1:1", true),
            ("0.0.0.0:1", "127.0.0.2:2", true),
            ("0.0.0.0:1", "0.0.0.0:2", true),
            ("[::]:1", "[::ffff:127.0.0.1]:2", true),
            ("192.0.2.1:1", "[::1]:2", true),
        ] {
            let found = objection(own.parse().unwrap(), target.parse().unwrap());
            assert_eq!(found.is_some(), is_refused, "{own} to {target}");
        }
    }
}
