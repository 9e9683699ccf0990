//! Connects a check while the agent lacks descriptors or local ports.
//!
//! A shortage often hits the host's servers too, so a check that could not run is tried again with spare resources. Linux can
//! disconnect a TCP socket and connect it again, so one socket for each IP version serves all checks in turn. If only ports are
//! short, a new socket binds to a port that the kernel does not assign. UDP checks share a socket that an earlier run has left.
//!
//! If that does not help, the check's last result stands for up to a minute. In these cases, it fails at once instead:
//!
//! - The repeated check fails, with the spare socket or from one of the [`SPARE_PORTS`].
//! - The instance has this host's address, and its TCP port has no listener, or a queue of connections that does not shrink for a
//!   second. UDP checks are exempt.
//! - The instance has `single_writer` or `on_agent_failure = "critical"`. For a node check, one such instance is enough.
//! - The whole host is out of memory or file handles (ENOMEM, ENFILE).
//! - Other programs have used up most of a process limit that they share with the agent, such as a container's.
//! - A script has started, and then fails because it cannot start a process of its own.

use super::net::CheckAddress;
use socket2::{Domain, Socket, Type};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::Range;
use std::pin::Pin;
use std::sync::{Arc, OnceLock, PoisonError};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::{Mutex, OwnedMutexGuard};

/// Just above Linux's default `ip_local_port_range`.
const SPARE_PORTS: Range<u16> = 61_000..61_064;
const STALE_DATAGRAMS_MAX: usize = 1_024;
const NAMES_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct SpareSockets {
    /// A run holds this from before its timeout starts, so that waiting for a socket is not blamed on its target.
    pub(super) turn: Mutex<()>,
    /// For IPv4 and IPv6.
    sockets: [Arc<Mutex<Option<Socket>>>; 2],
    /// For each IP version, with and without a loopback address. A UDP socket keeps the source address of its first connection.
    udp: [[OnceLock<Arc<UdpSocket>>; 2]; 2],
    /// Where each name was last reached, because resolving it needs descriptors too.
    peers: std::sync::Mutex<BTreeMap<String, SocketAddr>>,
}

impl SpareSockets {
    /// Sets aside what another connection to `endpoint` needs, after one has succeeded.
    pub(super) fn prepare(&self, endpoint: &CheckAddress, peer: SocketAddr) {
        if let Ok(mut slot) = self.slot(peer).try_lock()
            && slot.is_none()
        {
            *slot = open_socket(peer).ok();
        }
        self.remember(endpoint, peer);
    }

    /// The same for UDP, with the socket of a run that has ended.
    pub(super) fn prepare_udp(&self, endpoint: &CheckAddress, peer: SocketAddr, socket: Arc<UdpSocket>) {
        self.udp_slot(peer).get_or_init(|| socket);
        self.remember(endpoint, peer);
    }

    fn remember(&self, endpoint: &CheckAddress, peer: SocketAddr) {
        if endpoint.host.parse::<IpAddr>().is_err() {
            let mut peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
            if peers.len() >= NAMES_MAX {
                peers.clear();
            }
            peers.insert(endpoint.authority(), peer);
        }
    }

    /// Returns `None` if even the spare resources allow no attempt.
    pub(super) async fn connect(&self, endpoint: &CheckAddress) -> Option<io::Result<CheckStream>> {
        let peer = self.peer_of(endpoint)?;
        let mut stream = if let Ok(socket) = open_socket(peer) {
            let any =
                if peer.is_ipv6() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
            SPARE_PORTS.clone().find(|port| socket.bind(&SocketAddr::new(any, *port).into()).is_ok())?;
            // TIME_WAIT would soon use up these ports too.
            socket.set_linger(Some(std::time::Duration::ZERO)).ok()?;
            begin_connection(&socket, peer)?;
            CheckStream::from(TcpStream::from_std(socket.into()).ok()?)
        } else {
            let mut slot = Arc::clone(self.slot(peer)).lock_owned().await;
            begin_connection(slot.as_ref()?, peer)?;
            let stream = TcpStream::from_std(slot.take()?.into()).ok()?;
            CheckStream { stream: Some(stream), slot: Some(slot) }
        };
        stream.inner().writable().await.ok()?;
        match stream.inner().take_error().ok()? {
            Some(error) => Some(Err(error)),
            None => Some(Ok(stream)),
        }
    }

    /// Connects the spare UDP socket, and discards what earlier runs have left in it.
    pub(super) async fn connect_udp(&self, endpoint: &CheckAddress) -> Option<(Arc<UdpSocket>, SocketAddr)> {
        let peer = self.peer_of(endpoint)?;
        let socket = self.udp_slot(peer).get()?;
        socket.connect(peer).await.ok()?;
        socket.take_error().ok()?;
        (0..STALE_DATAGRAMS_MAX).find(|_| socket.try_recv(&mut [0]).is_err())?;
        Some((Arc::clone(socket), peer))
    }

    fn peer_of(&self, endpoint: &CheckAddress) -> Option<SocketAddr> {
        match endpoint.host.parse() {
            Ok(ip) => Some(SocketAddr::new(ip, endpoint.port)),
            Err(_) => self.peers.lock().ok()?.get(&endpoint.authority()).copied(),
        }
    }

    fn udp_slot(&self, peer: SocketAddr) -> &OnceLock<Arc<UdpSocket>> {
        &self.udp[usize::from(peer.is_ipv6())][usize::from(peer.ip().is_loopback())]
    }

    fn slot(&self, peer: SocketAddr) -> &Arc<Mutex<Option<Socket>>> {
        &self.sockets[usize::from(peer.is_ipv6())]
    }
}

fn open_socket(peer: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(peer), Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.set_tcp_nodelay(true)?;
    Ok(socket)
}

/// Tokio's `connect` would close the socket if it failed or was cancelled.
fn begin_connection(socket: &Socket, peer: SocketAddr) -> Option<()> {
    match socket.connect(&peer.into()) {
        Err(error) if error.raw_os_error() != Some(nix::libc::EINPROGRESS) => None,
        Ok(()) | Err(_) => Some(()),
    }
}

/// A check's connection. If it uses a spare socket, dropping it puts the socket back.
#[derive(Debug)]
pub(super) struct CheckStream {
    stream: Option<TcpStream>,
    slot: Option<OwnedMutexGuard<Option<Socket>>>,
}

impl CheckStream {
    fn inner(&mut self) -> Pin<&mut TcpStream> {
        Pin::new(self.stream.as_mut().expect("only `drop` takes the stream"))
    }
}

impl From<TcpStream> for CheckStream {
    fn from(stream: TcpStream) -> Self {
        Self { stream: Some(stream), slot: None }
    }
}

impl Drop for CheckStream {
    fn drop(&mut self) {
        if let Some(slot) = &mut self.slot
            && let Some(Ok(stream)) = self.stream.take().map(TcpStream::into_std)
            && crate::host::os::disconnect(&stream).is_ok()
        {
            **slot = Some(stream.into());
        }
    }
}

impl AsyncRead for CheckStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.inner().poll_read(cx, buffer)
    }
}

impl AsyncWrite for CheckStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.inner().poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner().poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connects_to_a_known_name_without_a_lookup_or_an_assigned_port() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let peer = listener.local_addr().expect("is bound");
        let endpoint = CheckAddress { host: "db.test".to_owned(), port: peer.port() };
        let spares = SpareSockets::default();
        assert!(spares.connect(&endpoint).await.is_none());
        spares.prepare(&endpoint, peer);

        for _ in 0..2 * SPARE_PORTS.len() {
            let stream = spares.connect(&endpoint).await.expect("has a port").expect("connects");
            let (_accepted, source) = listener.accept().await.expect("accepts");
            assert!(SPARE_PORTS.contains(&source.port()), "{source}");
            drop(stream);
        }
    }

    #[test]
    fn remembers_a_limited_number_of_names() {
        let spares = SpareSockets::default();
        for port in 1..3_000 {
            spares.prepare(
                &CheckAddress { host: "db.test".to_owned(), port },
                (Ipv4Addr::LOCALHOST, port).into(),
            );
        }
        assert!(spares.peers.lock().expect("is not poisoned").len() <= NAMES_MAX);
    }
}
