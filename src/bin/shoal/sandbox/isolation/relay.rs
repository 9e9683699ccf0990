//! Carries TCP connections and UDP datagrams from a port in one network to an address in another.
//!
//! Forwards and exposed ports use this, and so do each agent's HTTP and DNS addresses on the machine's loopback. While the agent is
//! dead, connections to those addresses are therefore reset instead of refused. If a host loses power, its connections to an exposed
//! port stay open but carry nothing, and are reset when the host is back.

use super::stack::NetworkStack;
use futures_util::FutureExt as _;
use socket2::{Domain, SockRef, Socket, Type};
use std::collections::VecDeque;
use std::io;
use std::net::{self, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio::sync::{Semaphore, watch};
use tokio_util::task::AbortOnDropHandle;

/// Further connections wait in the listener's backlog.
const CONNECTIONS_MAX: usize = 1_024;
/// A further sender replaces the one that has been quiet for longest.
const SENDERS_MAX: usize = 256;
const BUFFER_BYTES: usize = 1 << 16;
const BIND_ATTEMPTS: usize = 100;
/// How often a connection attempt checks that its client still waits.
const CLIENT_CHECK_EVERY: Duration = Duration::from_secs(1);

/// A host's stack in its current boot, or `None` while the host is off.
pub(super) type CurrentStack = watch::Receiver<Option<Arc<NetworkStack>>>;

/// Where a relay's onward traffic starts.
#[derive(Clone)]
pub(super) enum RelayOrigin {
    /// The clients are on this host. While it is off, their connections are silent.
    Outside(CurrentStack),
    /// While the host is off, connections are reset.
    Agent(CurrentStack),
    /// While the host is off, connections are silent.
    Host(CurrentStack),
}

/// A port, bound for both protocols.
pub(super) struct RelayPort(net::TcpListener, net::UdpSocket);

/// Dropping it closes the port.
pub(super) struct PortRelay {
    pub(super) address: SocketAddr,
    _tasks: [AbortOnDropHandle<()>; 2],
}

impl RelayPort {
    pub(super) fn bind(address: SocketAddr) -> io::Result<Self> {
        let bind = || {
            let listener = net::TcpListener::bind(address)?;
            let datagrams = net::UdpSocket::bind(listener.local_addr()?)?;
            listener.set_nonblocking(true)?;
            datagrams.set_nonblocking(true)?;
            Ok(Self(listener, datagrams))
        };
        // The port that the kernel chooses for TCP may be taken for UDP.
        let retries = if address.port() == 0 { BIND_ATTEMPTS } else { 0 };
        (0..retries).find_map(|_| bind().ok()).map_or_else(bind, Ok)
    }

    pub(super) fn relay(self, origin: RelayOrigin, target: SocketAddr) -> io::Result<PortRelay> {
        let address = self.0.local_addr()?;
        let tasks = [
            tokio::spawn(relay_connections(TcpListener::from_std(self.0)?, origin.clone(), target)),
            tokio::spawn(relay_datagrams(Arc::new(UdpSocket::from_std(self.1)?), origin, target)),
        ];
        Ok(PortRelay { address, _tasks: tasks.map(AbortOnDropHandle::new) })
    }
}

impl RelayOrigin {
    fn socket(&self, kind: Type) -> io::Result<Socket> {
        let open = || Socket::new(Domain::IPV4, kind.nonblocking(), None);
        match self {
            Self::Outside(_) => open(),
            Self::Agent(stack) | Self::Host(stack) => {
                let stack = stack.borrow().clone();
                stack.ok_or(io::ErrorKind::NetworkDown)?.open_socket(open)
            }
        }
    }

    /// Whether the host has been powered off or on since the last call.
    fn has_rebooted(&mut self) -> bool {
        match self {
            Self::Outside(_) => false,
            Self::Agent(stack) | Self::Host(stack) => stack.borrow_and_update().has_changed(),
        }
    }
}

async fn relay_connections(mut listener: TcpListener, origin: RelayOrigin, target: SocketAddr) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
        let (mut client, _) = axum::serve::Listener::accept(&mut listener).await;
        let origin = origin.clone();
        tokio::spawn(async move {
            if relay_connection(&mut client, &origin, target, permit.semaphore()).await.is_err() {
                reset_on_close(&client);
            }
        });
    }
}

async fn relay_connection(
    client: &mut TcpStream,
    origin: &RelayOrigin,
    target: SocketAddr,
    permits: &Semaphore,
) -> io::Result<()> {
    match origin {
        RelayOrigin::Agent(_) => {
            let mut server = connect(client, origin, target, permits).await?;
            copy(client, &mut server).await
        }
        RelayOrigin::Host(stack) => {
            let relayed = async {
                let mut server = connect(client, origin, target, permits).await?;
                copy(client, &mut server).await
            };
            match until_power_cut(stack, relayed).await {
                Some(result) => result,
                None => stay_silent(client, stack).await,
            }
        }
        RelayOrigin::Outside(stack) => {
            let mut server = connect(client, origin, target, permits).await?;
            match until_power_cut(stack, copy(client, &mut server)).await {
                Some(result) => result,
                None => stay_silent(&mut server, stack).await,
            }
        }
    }
}

/// `None` if the host is off, or loses power before `work` is done.
async fn until_power_cut<T>(stack: &CurrentStack, work: impl Future<Output = T>) -> Option<T> {
    let mut stack = stack.clone();
    stack.borrow_and_update().as_ref()?;
    tokio::select! {
        biased;
        _ = stack.changed() => None,
        result = work => Some(result),
    }
}

/// A dead host closes nothing. Once it is back, it no longer knows the connection.
async fn stay_silent(survivor: &mut TcpStream, stack: &CurrentStack) -> io::Result<()> {
    let (mut stack, mut sink) = (stack.clone(), tokio::io::sink());
    tokio::select! {
        _ = tokio::io::copy(survivor, &mut sink) => {}
        _ = stack.wait_for(Option::is_some) => {}
    }
    reset_on_close(survivor);
    Ok(())
}

/// Across a cut, the kernel tries for two minutes, and clients that have given up could use up all permits meanwhile. Such a
/// client looks like one that has only finished sending, so it is dropped only when the permits have run out.
async fn connect(
    client: &TcpStream,
    origin: &RelayOrigin,
    target: SocketAddr,
    permits: &Semaphore,
) -> io::Result<TcpStream> {
    let socket = TcpSocket::from_std_stream(origin.socket(Type::STREAM)?.into());
    let mut connecting = std::pin::pin!(socket.connect(target));
    loop {
        if let Ok(result) = tokio::time::timeout(CLIENT_CHECK_EVERY, &mut connecting).await {
            return result;
        }
        let readiness = client.ready(Interest::READABLE).now_or_never().transpose()?;
        if permits.available_permits() == 0 && readiness.is_some_and(|readiness| readiness.is_read_closed()) {
            return Err(io::ErrorKind::TimedOut.into());
        }
    }
}

async fn copy(client: &mut TcpStream, server: &mut TcpStream) -> io::Result<()> {
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let copied = tokio::io::copy_bidirectional_with_sizes(client, server, BUFFER_BYTES, BUFFER_BYTES).await;
    copied.map(drop).inspect_err(|_| reset_on_close(server))
}

fn reset_on_close(stream: &TcpStream) {
    SockRef::from(stream).set_linger(Some(Duration::ZERO)).ok();
}

/// Each sender has an onward socket of its own, so that responses find their way back.
struct DatagramSender {
    address: SocketAddr,
    onward: Arc<UdpSocket>,
    _responses: AbortOnDropHandle<()>,
}

impl DatagramSender {
    fn new(
        address: SocketAddr,
        port: Arc<UdpSocket>,
        origin: &RelayOrigin,
        target: SocketAddr,
    ) -> io::Result<Self> {
        let socket = origin.socket(Type::DGRAM)?;
        socket.connect(&target.into())?;
        let onward = Arc::new(UdpSocket::from_std(socket.into())?);
        let socket = Arc::clone(&onward);
        let responses = tokio::spawn(async move {
            let mut buffer = vec![0; BUFFER_BYTES];
            loop {
                // An error reports an earlier datagram that was refused.
                if let Ok(length) = socket.recv(&mut buffer).await {
                    port.send_to(&buffer[..length], address).await.ok();
                }
            }
        });
        Ok(Self { address, onward, _responses: AbortOnDropHandle::new(responses) })
    }
}

async fn relay_datagrams(port: Arc<UdpSocket>, mut origin: RelayOrigin, target: SocketAddr) {
    let mut senders: VecDeque<DatagramSender> = VecDeque::new();
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let Ok((length, address)) = port.recv_from(&mut buffer).await else { continue };
        if origin.has_rebooted() {
            senders.clear();
        }
        let known = senders.iter().position(|sender| sender.address == address);
        let known = known.and_then(|position| senders.remove(position));
        let Ok(sender) =
            known.map_or_else(|| DatagramSender::new(address, Arc::clone(&port), &origin, target), Ok)
        else {
            continue;
        };
        sender.onward.send(&buffer[..length]).await.ok();
        senders.push_front(sender);
        senders.truncate(SENDERS_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sandbox::isolation::loopback;

    /// Sends a datagram through the relay and back, and returns the address from which it reached the server.
    async fn round_trip(client: &UdpSocket, relay: &PortRelay, server: &UdpSocket) -> SocketAddr {
        client.send_to(b"?", relay.address).await.unwrap();
        let (_, onward) = server.recv_from(&mut [0]).await.unwrap();
        server.send_to(b"!", onward).await.unwrap();
        let mut response = [0];
        client.recv(&mut response).await.unwrap();
        assert_eq!(&response, b"!");
        onward
    }

    #[tokio::test]
    async fn new_sender_of_datagrams_replaces_the_quietest() {
        let bind = || async { UdpSocket::bind(loopback(0)).await.unwrap() };
        let (server, quiet, busy) = (bind().await, bind().await, bind().await);
        let port = RelayPort::bind(loopback(0)).unwrap();
        let relay =
            port.relay(RelayOrigin::Outside(watch::channel(None).1), server.local_addr().unwrap()).unwrap();
        let for_quiet = round_trip(&quiet, &relay, &server).await;
        let for_busy = round_trip(&busy, &relay, &server).await;

        // The kernel may reuse a port, so each client has its own address.
        for number in 0..SENDERS_MAX {
            let client = UdpSocket::bind((net::Ipv4Addr::new(127, 1, number as u8, 1), 0)).await.unwrap();
            round_trip(&client, &relay, &server).await;
            assert_eq!(round_trip(&busy, &relay, &server).await, for_busy);
        }

        assert!(UdpSocket::bind(for_quiet).await.is_ok(), "the relay has closed this socket");
    }
}
