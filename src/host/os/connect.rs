//! Connects to an address, and never to itself.
//!
//! The kernel chooses the source port of a connection. If nothing listens on a port of this host, it can choose that
//! very port, and TCP then connects the socket to itself (RFC 9293, section 3.5: simultaneous open). A check would
//! report a service that does not run.

use std::io;
use std::net::SocketAddr;
use tokio::net::{TcpSocket, TcpStream, ToSocketAddrs, lookup_host};

/// Connects to the first address that accepts. A socket that is connected to itself counts as refused.
pub async fn connect(address: impl ToSocketAddrs) -> io::Result<TcpStream> {
    refuse_itself(TcpStream::connect(address).await?)
}

/// Like [`connect`], but the server does not see the connection if it is dropped at once.
///
/// The last ACK of the handshake is withheld, and dropping the stream sends a reset, as in HAProxy's checks. MySQL blocks a host
/// after 100 connections that it has seen and that did not log in.
pub async fn connect_unseen(address: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let mut result = Err(io::ErrorKind::NotFound.into());
    for address in lookup_host(address).await? {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
        let attempt = async {
            let socket = socket?;
            // Some sandboxes lack the option, and the server then merely sees the connection.
            super::delay_last_ack(&socket).ok();
            socket.set_zero_linger()?;
            refuse_itself(socket.connect(address).await?)
        };
        result = attempt.await;
        if result.is_ok() {
            break;
        }
    }
    result
}

fn refuse_itself(stream: TcpStream) -> io::Result<TcpStream> {
    if !is_itself(stream.local_addr(), stream.peer_addr()) {
        return Ok(stream);
    }
    // Without a reset the kernel would keep the port in use for a minute, and the service could not start.
    stream.set_zero_linger()?;
    Err(refused())
}

/// Whether a socket with these addresses is connected to itself.
pub(crate) fn is_itself(local: io::Result<SocketAddr>, peer: io::Result<SocketAddr>) -> bool {
    matches!((local, peer), (Ok(local), Ok(peer)) if local == peer)
}

/// The error for a port on which nothing listens.
pub(crate) fn refused() -> io::Error {
    nix::errno::Errno::ECONNREFUSED.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::{TcpListener, TcpSocket, UdpSocket};

    #[tokio::test]
    async fn connection_to_itself_counts_as_refused_and_frees_the_port() {
        let socket = TcpSocket::new_v4().expect("opens");
        socket.bind("127.0.0.1:0".parse().expect("parses")).expect("binds");
        let address = socket.local_addr().expect("is bound");
        let stream = socket.connect(address).await.expect("the kernel connects a socket to itself");
        let error = refuse_itself(stream).expect_err("nothing listens");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        let service = TcpSocket::new_v4().expect("opens");
        service.bind(address).expect("the service can use its port at once");
    }

    #[tokio::test]
    async fn recognizes_a_udp_socket_that_is_connected_to_itself() {
        let socket = UdpSocket::bind("0.0.0.0:0").await.expect("binds");
        let other = UdpSocket::bind("127.0.0.1:0").await.expect("binds");
        let ends = |socket: &UdpSocket| is_itself(socket.local_addr(), socket.peer_addr());
        socket.connect(other.local_addr().expect("is bound")).await.expect("connects");
        assert!(!ends(&socket));
        let port = socket.local_addr().expect("is bound").port();
        socket.connect(("127.0.0.1", port)).await.expect("connects");
        assert!(ends(&socket));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn server_does_not_see_a_connection_whose_last_ack_is_withheld() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let address = listener.local_addr().expect("is bound");
        for _ in 0..100 {
            connect_unseen(address).await.expect("the port is open");
        }
        let last = connect(address).await.expect("connects").local_addr().expect("is bound");
        let mut seen = 0;
        while listener.accept().await.expect("accepts").1 != last {
            seen += 1;
        }
        // The kernel does send the ACK if this thread loses the CPU for 200 ms.
        assert!(seen < 10, "{seen} of 100");
    }

    #[tokio::test]
    async fn connects_to_a_listener() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let address = listener.local_addr().expect("is bound");
        let stream = connect(address).await.expect("connects");
        assert_eq!(stream.peer_addr().expect("is connected"), address);
    }
}
