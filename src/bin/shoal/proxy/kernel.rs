//! Asks the kernel about both ends of the proxy's connections.
//!
//! The sockets that accept the callers of names are in a private network namespace, which the host's sock_diag cannot see.

use super::listener::CallerOrigin;
use mio::net::TcpStream;
use shoal::host::os::sock_diag::{SocketDiag, TcpProgress};
use std::io;
use std::net::SocketAddr;

#[derive(Debug)]
pub(super) struct ConnectionDiag {
    host: SocketDiag,
    /// Sees the accepted sockets, if the host's does not.
    private: Option<SocketDiag>,
}

impl ConnectionDiag {
    /// Fails if the kernel does not report on TCP sockets. A socket must listen at `listener`.
    pub(super) fn new(
        host: SocketDiag,
        private: Option<SocketDiag>,
        listener: SocketAddr,
    ) -> io::Result<Self> {
        private.as_ref().unwrap_or(&host).check_tcp(listener)?;
        Ok(Self { host, private })
    }

    pub(super) fn server_progress(&self, (local, server): (SocketAddr, SocketAddr)) -> Option<TcpProgress> {
        self.host.progress(local, server).ok()?
    }

    pub(super) fn caller_progress(&self, stream: &TcpStream) -> Option<TcpProgress> {
        let diag = self.private.as_ref().unwrap_or(&self.host);
        diag.progress(stream.local_addr().ok()?, stream.peer_addr().ok()?).ok()?
    }

    /// The user of a caller on this host, while its socket is open.
    pub(super) fn caller_user(&self, stream: &TcpStream, origin: &CallerOrigin) -> Option<u32> {
        self.host.of_tcp(origin.dialled.or_else(|| stream.local_addr().ok())?, origin.address).ok()?
    }

    /// Whether a process of this host still has the caller's socket.
    pub(super) fn has_caller_socket(&self, stream: &TcpStream, origin: &CallerOrigin) -> bool {
        let dialled = origin.dialled.or_else(|| stream.local_addr().ok());
        dialled.is_some_and(|dialled| self.host.is_open(origin.address, dialled).unwrap_or(false))
    }
}
