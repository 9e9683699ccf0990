//! The edges of an agent: clocks, randomness, threads, name resolution and the disk.
//!
//! Each function here calls the system. In the unit tests it first asks whether its caller runs on a simulated host
//! (`src/tests/virtual_time`), so that whole agents run on one thread, in virtual time and from one seed. Other builds
//! contain none of that. Sockets and child processes have the same test where they are opened.

pub(crate) mod disk;
pub mod guest;
#[cfg(feature = "agent")]
pub(crate) mod lanes;
pub(crate) mod mysql;
pub(crate) mod task;
pub(crate) mod turns;

#[cfg(test)]
pub(crate) use crate::virtual_time::simulated;

use crate::host::os::listeners::TcpListeners;
use rand::distr::{Distribution, StandardUniform};
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Reads the monotonic clock.
#[expect(clippy::disallowed_methods, reason = "this is where the agent's time comes from")]
pub(crate) fn monotonic_time() -> Instant {
    #[cfg(test)]
    if simulated().is_some() {
        return tokio::time::Instant::now().into_std();
    }
    Instant::now()
}

/// Reads the monotonic clock as all processes do until the next boot.
pub(crate) fn uptime() -> Duration {
    #[cfg(test)]
    if let Some(process) = simulated() {
        return process.uptime();
    }
    nix::time::ClockId::CLOCK_MONOTONIC.now().expect("every system has this clock").into()
}

/// The time since 1970, or zero if the clock is set to an earlier time.
#[expect(clippy::disallowed_methods, reason = "this is where the agent's wall clock comes from")]
pub(crate) fn unix_time() -> Duration {
    #[cfg(test)]
    if let Some(process) = simulated() {
        return process.unix_time();
    }
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Changes with each boot of the host. Only Linux has one.
pub(crate) fn boot_id() -> Option<&'static str> {
    #[cfg(test)]
    if let Some(process) = simulated() {
        return Some(process.boot_id());
    }
    host_boot_id()
}

/// The same outside virtual time.
pub(crate) fn host_boot_id() -> Option<&'static str> {
    guest::GuestHost::current().map_or_else(crate::host::os::boot_id, |host| Some(host.boot_id))
}

/// A random value that is good enough for a secret.
pub(crate) fn random<T>() -> T
where
    StandardUniform: Distribution<T>,
{
    #[cfg(test)]
    if let Some(process) = simulated() {
        return process.random();
    }
    rand::random()
}

/// Resolves a name or an IP address with the system's resolver.
pub(crate) async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    #[cfg(test)]
    if let Some(process) = simulated() {
        return process.resolve(host, port).await;
    }
    Ok(tokio::net::lookup_host((host, port)).await?.collect())
}

/// Opens the kernel's table of listeners. A simulated host has none.
pub(crate) fn tcp_listeners() -> Option<TcpListeners> {
    #[cfg(test)]
    if simulated().is_some() {
        return None;
    }
    TcpListeners::open()
}

/// How long a server may take to speak first. It is shorter than the time after which a port counts as mute.
const GREETING_WAIT: Duration = Duration::from_millis(500);
/// How long MySQL may take to deny a login.
const LOGIN_WAIT: Duration = Duration::from_secs(10);

/// Whether a [`Knock`] lets the server speak first. Only then can it spare MySQL a broken handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AwaitGreeting {
    Always,
    /// The wait would delay the first sign of life of all other servers.
    FromKnownMysql,
}

/// An open TCP connection that carries no request.
pub enum Knock {
    Real(tokio::net::TcpStream),
    #[cfg(test)]
    Simulated(SocketAddr),
}

/// Opens a TCP connection.
pub(crate) async fn knock(addr: SocketAddr) -> io::Result<Knock> {
    #[cfg(test)]
    if let Some(process) = simulated() {
        return process.knock(addr).await.map(|()| Knock::Simulated(addr));
    }
    crate::host::os::connect::connect(addr).await.map(Knock::Real)
}

impl Knock {
    /// Waits for data or EOF. Unless the server speaks first, that follows a shutdown of the sending side.
    pub async fn await_response(self, greeting: AwaitGreeting) -> io::Result<()> {
        match self {
            Self::Real(mut stream) => {
                // These two fail after a reset, which the read then reports.
                let peer = stream.peer_addr().ok();
                let waits = greeting == AwaitGreeting::Always || peer.is_some_and(mysql::is_known);
                let has_spoken =
                    waits && tokio::time::timeout(GREETING_WAIT, stream.readable()).await.is_ok();
                if !has_spoken {
                    stream.shutdown().await.ok();
                }
                // Closing with an unread greeting would reset the connection.
                let mut first = [0; 512];
                let length = stream.read(&mut first).await?;
                if peer.is_some_and(|peer| mysql::recognise(peer, &first[..length])) && has_spoken {
                    let login = tokio::spawn(tokio::time::timeout(LOGIN_WAIT, mysql::fail_to_log_in(stream)));
                    // A server may delay its verdict on purpose, but a command that exits too early would break the handshake.
                    if greeting == AwaitGreeting::Always {
                        tokio::time::timeout(GREETING_WAIT, login).await.ok();
                    }
                }
                Ok(())
            }
            #[cfg(test)]
            Self::Simulated(addr) => {
                simulated().expect("a simulated process has connected").await_response(addr).await
            }
        }
    }
}
