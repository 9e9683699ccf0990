//! The proxy's port.
//!
//! The kernel completes a handshake before the proxy hears of it, and the caller then believes that a server has its bytes. So
//! during an outage the port itself makes callers wait, or refuses them ([`PortAdmission`]). It stays bound throughout, because another
//! user could otherwise take it, and receive the callers' passwords.

use super::destinations::OwnAddresses;
use super::names::NameRange;
use super::sockets::{drop_packets, nonblocking_socket, original_destination, prepare};
use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry, Token};
use shoal::host::os::tcp_port_holder;
use socket2::{SockRef, Socket, TcpKeepalive};
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A caller that has closed its socket looks like one that only waits for the rest of a response, until a probe gets a reset. One on
/// another host may also vanish. That takes two hours to count, as with a server's usual keepalive.
pub(super) const CALLER_PROBES: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(60))
    .with_interval(Duration::from_secs(60))
    .with_retries(127);
/// A stopping proxy keeps its port for this long.
pub(super) const PORT_KEPT_FOR: Duration = Duration::from_secs(2);
/// A new proxy waits a little longer than that for its predecessor's port.
const BIND_WITHIN: Duration = Duration::from_millis(2_500);
const BIND_PAUSE: Duration = Duration::from_millis(20);

/// The value of `--listen`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ListenAddress {
    pub(crate) address: SocketAddr,
    /// Programs that dial `localhost` try `::1` first.
    includes_ipv6_loopback: bool,
}

impl ListenAddress {
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        if let Ok(port) = text.trim_prefix("localhost:").parse::<u16>() {
            return Ok(Self { address: (Ipv4Addr::LOCALHOST, port).into(), includes_ipv6_loopback: true });
        }
        let address = text.parse().map_err(
            |_| "expected a port such as 16379, or an IP address with a port, such as 172.17.0.1:16379 or [::1]:16379",
        )?;
        Ok(Self { address, includes_ipv6_loopback: false })
    }
}

/// What happens to a new caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PortAdmission {
    Open,
    /// Its SYN is dropped, so its kernel repeats that about every second. A kernel that cannot drop it accepts the caller.
    Waiting,
    Refusing,
}

/// Where a caller comes from.
#[derive(Debug, Clone, Copy)]
pub(super) struct CallerOrigin {
    pub(super) address: SocketAddr,
    /// The address and port that the caller of a name has dialled.
    pub(super) dialled: Option<SocketAddr>,
    /// It calls a name from a container's network.
    pub(super) is_foreign: bool,
}

/// The sockets that accept callers.
#[derive(Debug)]
pub(crate) struct ProxyListener {
    /// The first has the address that the proxy reports. There is none once the port is closed.
    sockets: Vec<PortSocket>,
    /// `None` before the first [`Self::set_state`].
    state: Option<PortAdmission>,
    /// The sockets take turns, so that neither starves the other's callers.
    turn: usize,
    /// Set for the listener of a name.
    range: Option<NameRange>,
}

#[derive(Debug)]
struct PortSocket {
    socket: TcpListener,
    address: SocketAddr,
    is_listening: bool,
    has_callers: bool,
    has_ever_dropped_packets: bool,
}

impl ProxyListener {
    /// Takes the port, but accepts nobody yet. The error says what to do. `warn` is called if only `::1` cannot be used.
    pub(crate) async fn bind(wanted: ListenAddress, warn: impl FnOnce(String)) -> Result<Self, String> {
        let deadline = Instant::now() + BIND_WITHIN;
        let first = loop {
            match PortSocket::bind(wanted.address) {
                Err(error) if error.kind() == ErrorKind::AddrInUse && Instant::now() < deadline => {
                    sleep(BIND_PAUSE).await;
                }
                result => break result.map_err(|error| explain(wanted.address, &error))?,
            }
        };
        let second = SocketAddr::from((Ipv6Addr::LOCALHOST, first.address.port()));
        let mut sockets = vec![first];
        if wanted.includes_ipv6_loopback {
            match PortSocket::bind(second) {
                Ok(socket) => sockets.push(socket),
                Err(error) if error.kind() == ErrorKind::AddrInUse => warn(format!(
                    "{}. Until then, programs that dial localhost may reach that process instead of this proxy",
                    explain(second, &error)
                )),
                // The host has no IPv6.
                Err(_) => {}
            }
        }
        Ok(Self { sockets, state: None, turn: 0, range: None })
    }

    /// Takes sockets that are already bound, and that another process may have used.
    pub(super) fn adopt(sockets: Vec<Socket>, range: Option<NameRange>) -> io::Result<Self> {
        let adopt = |socket: Socket| {
            let socket = TcpListener::from_std(socket.into());
            let address = socket.local_addr()?;
            Ok(PortSocket {
                socket,
                address,
                is_listening: false,
                has_callers: false,
                has_ever_dropped_packets: true,
            })
        };
        let sockets = sockets.into_iter().map(adopt).collect::<io::Result<_>>()?;
        Ok(Self { sockets, state: None, turn: 0, range })
    }

    /// Further descriptors of the sockets.
    pub(super) fn duplicate(&self) -> io::Result<Vec<Socket>> {
        self.sockets.iter().map(|port| SockRef::from(&port.socket).try_clone()).collect()
    }

    pub(super) fn own_addresses(&self) -> OwnAddresses {
        self.range.map_or_else(|| OwnAddresses::Port(self.addresses()), OwnAddresses::Names)
    }

    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.sockets.iter().map(|port| port.address).collect()
    }

    /// The sockets get `first` and the token after it.
    pub(super) fn register(&mut self, registry: &Registry, first: Token) -> io::Result<()> {
        for (port, token) in self.sockets.iter_mut().zip(first.0..) {
            registry.register(&mut port.socket, Token(token), Interest::READABLE)?;
        }
        Ok(())
    }

    /// Takes the event of the socket with this position.
    pub(super) fn note_event(&mut self, position: usize) {
        if let Some(port) = self.sockets.get_mut(position) {
            port.has_callers = port.is_listening;
        }
    }

    /// Makes [`Self::accept`] look at each queue, also before its event has arrived.
    pub(super) fn expect_callers(&mut self) {
        (0..self.sockets.len()).for_each(|position| self.note_event(position));
    }

    pub(super) fn has_callers(&self) -> bool {
        self.sockets.iter().any(|port| port.has_callers)
    }

    /// `None` if no caller is queued.
    pub(super) fn accept(&mut self) -> io::Result<Option<(TcpStream, CallerOrigin)>> {
        while self.has_callers() {
            self.turn = (self.turn + 1) % self.sockets.len();
            if let Some((stream, address)) = self.sockets[self.turn].accept()? {
                let dialled = self.range.and_then(|_| original_destination(&stream));
                let is_foreign = self.range.is_some_and(|range| address.ip() != range.local_source());
                return Ok(Some((stream, CallerOrigin { address, dialled, is_foreign })));
            }
        }
        Ok(None)
    }

    pub(super) const fn state(&self) -> Option<PortAdmission> {
        self.state
    }

    /// Another process may have changed the sockets, so the next state has to be set in full.
    pub(super) const fn forget_state(&mut self) {
        self.state = None;
    }

    /// Refusing resets the callers that are still queued, so accept those first.
    pub(super) fn set_state(&mut self, state: PortAdmission) -> Result<(), String> {
        self.state = None;
        for port in &mut self.sockets {
            port.set_state(state).map_err(|error| explain(port.address, &error))?;
        }
        self.state = Some(state);
        Ok(())
    }

    pub(super) const fn is_closed(&self) -> bool {
        self.sockets.is_empty()
    }

    /// Frees the port, unless another process has the sockets too.
    pub(super) fn close(&mut self, registry: &Registry) {
        // A restarted proxy waits only for the first address, so that one is freed last.
        while let Some(mut port) = self.sockets.pop() {
            // While another descriptor keeps the socket open, closing this one does not end its events.
            registry.deregister(&mut port.socket).ok();
        }
    }
}

/// A socket for callers, which does not listen yet.
pub(super) fn bind_port(address: SocketAddr) -> io::Result<Socket> {
    let socket = nonblocking_socket(address)?;
    socket.set_reuse_address(true)?;
    // Accepted sockets inherit these options.
    prepare(&socket)?;
    socket.set_tcp_keepalive(&CALLER_PROBES)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

impl PortSocket {
    fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = TcpListener::from_std(bind_port(address)?.into());
        if address.port() == 0 {
            // A socket that stops listening keeps only a port that it has asked for.
            let chosen = socket.local_addr()?;
            drop(socket);
            return Self::bind(chosen);
        }
        Ok(Self { socket, address, is_listening: false, has_callers: false, has_ever_dropped_packets: false })
    }

    fn accept(&mut self) -> io::Result<Option<(TcpStream, SocketAddr)>> {
        if !self.has_callers {
            return Ok(None);
        }
        let (stream, caller) = match self.socket.accept() {
            Ok(accepted) => accepted,
            Err(error) if error.kind() == ErrorKind::ConnectionAborted => return Ok(None),
            // During a reload, the other process may have stopped the listening.
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::InvalidInput) => {
                self.has_callers = false;
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        // gVisor does not pass this option on, so a reset would reach the caller as a clean end.
        SockRef::from(&stream).set_linger(Some(Duration::ZERO)).ok();
        if self.has_ever_dropped_packets {
            // A handshake that was in flight has inherited that setting.
            drop_packets(&stream, self.address.is_ipv6(), false).ok();
        }
        Ok(Some((stream, caller)))
    }

    fn set_state(&mut self, state: PortAdmission) -> io::Result<()> {
        let is_closed = state != PortAdmission::Open;
        drop_packets(&self.socket, self.address.is_ipv6(), is_closed).ok();
        self.has_ever_dropped_packets |= is_closed;
        let socket = SockRef::from(&self.socket);
        if state != PortAdmission::Refusing {
            // Open connections have the port too.
            socket.set_reuse_address(true)?;
            socket.listen(i32::from(u16::MAX))?;
            self.is_listening = true;
            return Ok(());
        }
        // With this option, others may bind the port of a socket that does not listen.
        socket.set_reuse_address(false)?;
        // macOS cannot stop listening, so its callers are accepted, and reset after their wait.
        if socket.shutdown(Shutdown::Read).is_ok() {
            (self.is_listening, self.has_callers) = (false, false);
        }
        Ok(())
    }
}

fn explain(address: SocketAddr, error: &io::Error) -> String {
    let (ip, port) = (address.ip(), address.port());
    let cause = match error.kind() {
        ErrorKind::AddrInUse => {
            format!("{} has that port; stop it, or choose another port with --listen", tcp_port_holder(port))
        }
        ErrorKind::PermissionDenied if port < 1024 => {
            "only root may use a port below 1024; choose a higher one with --listen".to_owned()
        }
        ErrorKind::AddrNotAvailable => format!("{ip} is not an address of this host"),
        _ => error.to_string(),
    };
    format!("cannot listen on {address}: {cause}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_alone_means_both_loopback_addresses() {
        let texts = ["6379", "localhost:6379", "127.0.0.1:6379", "[::1]:6379", ":6379", "db:6379", "70000"];
        let parsed = texts.map(|text| match ListenAddress::parse(text) {
            Ok(ListenAddress { address, includes_ipv6_loopback: true }) => format!("{address} and ::1"),
            Ok(ListenAddress { address, .. }) => address.to_string(),
            Err(_) => String::new(),
        });
        let both = "127.0.0.1:6379 and ::1";
        assert_eq!(parsed, [both, both, "127.0.0.1:6379", "[::1]:6379", "", "", ""]);
    }

    #[tokio::test]
    #[cfg(target_os = "linux")]
    async fn port_stays_taken_and_completes_a_handshake_only_while_it_is_open() {
        use PortAdmission::{Open, Refusing, Waiting};
        let mut listener = ProxyListener::bind(ListenAddress::parse("0").unwrap(), drop).await.unwrap();

        // Each state follows each other one.
        for state in [Waiting, Open, Refusing, Waiting, Refusing, Open, Waiting] {
            listener.set_state(state).unwrap();

            for address in listener.addresses() {
                let wait = Duration::from_millis(if state == Waiting { 100 } else { 10_000 });
                let error =
                    std::net::TcpStream::connect_timeout(&address, wait).err().map(|error| error.kind());
                let expected = match state {
                    Open => None,
                    Waiting => Some(ErrorKind::TimedOut),
                    Refusing => Some(ErrorKind::ConnectionRefused),
                };
                assert_eq!(error, expected, "{state:?} at {address}");
                assert_eq!(PortSocket::bind(address).unwrap_err().kind(), ErrorKind::AddrInUse, "{state:?}");
            }
        }
    }
}
