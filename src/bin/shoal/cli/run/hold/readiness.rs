//! Finds out when a command can serve requests.
//!
//! Usually that is when its port accepts connections. But during a restart on the same port, the previous server still
//! accepts them. The agent says when that can be the case, and the command is then ready only once one of its own
//! processes listens, or the other holder is gone. The agent knows because each holder reports its own listener.
//!
//! Any other socket that existed before the command started belongs to another program, so it counts only if a check decides.
//!
//! A socket that a service manager has passed accepts connections before the command has even started. The command is then ready
//! once it takes a connection from that socket's queue.
//!
//! Behind NAT, the command is ready once it listens on the instance's port. If the NAT also changes the port, the command is ready
//! after five seconds, provided that it listens on any port and that the advertised address does not refuse connections.

use super::port::CommandPort;
use nix::unistd::Pid;
use shoal::client::{ClaimPhase, ClaimStanding, Claimant, Client, ListenerOwner};
use shoal::host::os;
use shoal::host::os::listeners::TcpListeners;
use std::convert::Infallible;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// Limits of the pause between two connections to a port that does not answer. It grows with the time so far.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// After this time a note says that the port does not answer.
const SILENT_MAX: Duration = Duration::from_secs(10);

/// The wait for one command.
pub(super) struct Readiness {
    port: CommandPort,
    /// Whether checks decide the instance's health, so that the port does not have to answer.
    has_checks: bool,
    /// Whether the port was ever found closed. Whatever listens there afterwards is assumed to be the
    /// command's server.
    was_closed: AtomicBool,
    /// The port, if it was open before the command started and no note has said so yet.
    foreign_port: AtomicU16,
    /// Whether a service manager has passed sockets to this process.
    has_passed_sockets: bool,
    /// The length of a passed socket's queue when it was last seen.
    queued: Mutex<Option<u64>>,
}

impl Readiness {
    pub(super) fn new(client: Client, has_checks: bool) -> Self {
        Self {
            port: CommandPort::new(client),
            has_checks,
            was_closed: false.into(),
            foreign_port: 0.into(),
            has_passed_sockets: std::env::var_os("LISTEN_FDS").is_some(),
            queued: Mutex::default(),
        }
    }

    /// Looks at the port before the command can open it, and reports a command as ready that has nothing to wait for.
    /// Returns whether it is.
    pub(super) async fn is_ready_before_start(&self, claimant: &Claimant) -> bool {
        let Some(standing) = claimant.standing() else { return false };
        self.probe(claimant, &standing).await.is_ok()
    }

    /// Reports the command as ready once it is.
    pub(super) async fn watch(&self, claimant: &Claimant, note: impl Fn(String)) -> Infallible {
        let mut is_noted = false;
        while claimant.phase() == ClaimPhase::Starting {
            if let Some(standing) = claimant.standing()
                && let Err(error) = self.probe(claimant, &standing).await
                && (self.port.waited() > SILENT_MAX || error.kind() == io::ErrorKind::AddrInUse)
                && !std::mem::replace(&mut is_noted, true)
            {
                note(format!("callers do not get {} until its port answers: {error}", claimant.id()));
            }
            tokio::time::sleep((self.port.waited() / 20).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
        if let port @ 1.. = self.foreign_port.swap(0, Ordering::Relaxed) {
            note(format!(
                "another process already listens on port {port}, and gets the requests for {}",
                claimant.id()
            ));
        }
        if let Some(standing) = self.report_own_listener(claimant).await {
            self.note_refusal(claimant, &standing, note).await;
        }
        std::future::pending().await
    }

    /// Says so if the command listens, but callers would be refused.
    async fn note_refusal(&self, claimant: &Claimant, standing: &ClaimStanding, note: impl Fn(String)) {
        if self.has_checks
            && let Some(error) = self.refusal_despite_listener(standing).await
        {
            note(format!(
                "{} listens on its port, but not at the address that callers get ({error}); have it listen on that \
                 address, or pass --address",
                claimant.id()
            ));
        } else if standing.address.is_empty()
            && let Some(error) = self.port.refusal_by_host(standing.port).await
        {
            note(format!(
                "{} listens in its container, but callers get the host's address ({error}); publish the port, or pass an --address \
                 that other hosts can reach",
                claimant.id()
            ));
        }
    }

    /// Waits for the command's listener, and tells the agent. A command with checks is ready long before it has one, and its
    /// successor must not mistake this server for its own.
    async fn report_own_listener(&self, claimant: &Claimant) -> Option<ClaimStanding> {
        let standing = claimant.standing().filter(|it| it.port != 0)?;
        let mut is_udp = false;
        while !os::listens_below(Pid::this(), standing.port) {
            if !is_udp
                && self.port.serves_udp(standing.port)
                && self.port.accepts(&standing.address, standing.port).await.is_err()
            {
                is_udp = true;
                claimant.advance(ClaimPhase::Ready, ListenerOwner::HolderWithUdp);
            }
            // Some commands never listen, such as `docker run`, so this pause has no upper limit.
            tokio::time::sleep((self.port.waited() / 20).max(PAUSE_MIN)).await;
        }
        claimant.advance(ClaimPhase::Ready, ListenerOwner::Holder);
        Some(standing)
    }

    /// Tries the instance's address once. A check of 127.0.0.1 also passes for a server that listens on loopback alone.
    async fn refusal_despite_listener(&self, standing: &ClaimStanding) -> Option<io::Error> {
        let port = standing.port;
        let error = self.port.accepts(&standing.address, port).await.err()?;
        // The command may have exited meanwhile.
        (error.kind() == io::ErrorKind::ConnectionRefused && os::listens_below(Pid::this(), port))
            .then_some(error)
    }

    /// Succeeds once the queue of a passed socket has shrunk, which only `accept` can cause. The first call adds a connection.
    async fn await_accept(&self, address: &str, port: u16) -> io::Result<()> {
        let queued = || self.queued.lock().unwrap_or_else(PoisonError::into_inner);
        if queued().is_none() {
            self.port.enqueue(address, port).await?;
        }
        let now = TcpListeners::open().map_or(0, |mut listeners| listeners.waiting(port));
        match queued().replace(now) {
            Some(before) if now == 0 || now < before => Ok(()),
            _ => Err(io::Error::other(format!(
                "the command has not accepted a connection at port {port} from the socket that it was passed"
            ))),
        }
    }

    /// Reports the command as ready, or returns why it is not.
    async fn probe(&self, claimant: &Claimant, standing: &ClaimStanding) -> io::Result<()> {
        let ClaimStanding { address, port, port_taken, .. } = standing;
        let mut listener = ListenerOwner::Unknown;
        if *port != 0 && self.has_passed_sockets && os::listens_itself(*port) {
            self.await_accept(address, *port).await?;
            listener = ListenerOwner::Holder;
        } else if *port != 0 {
            let connected = self.port.accepts(address, *port).await;
            let was_closed = self.was_closed.fetch_or(connected.is_err(), Ordering::Relaxed);
            let is_refused =
                connected.as_ref().is_err_and(|it| it.kind() == io::ErrorKind::ConnectionRefused);
            listener = match connected {
                Ok(()) if os::listens_below(Pid::this(), *port) => ListenerOwner::Holder,
                Ok(()) if !was_closed => ListenerOwner::Stranger,
                _ => ListenerOwner::Unknown,
            };
            let must_wait = *port_taken && listener != ListenerOwner::Holder;
            // A holder that was killed must stop vouching for the port. The heartbeats report errors.
            if (*port_taken || standing.is_in_reserve()) && is_refused && !os::has_udp_socket(*port) {
                claimant.report_closed_port().await.ok();
            } else if must_wait {
                claimant.claim().await.ok();
            }
            if must_wait {
                return connected
                    .and(Err(io::Error::other(format!("another command still serves port {port}"))));
            }
            if connected.is_ok()
                && listener != ListenerOwner::Holder
                && !self.has_checks
                && self.port.is_strangers(address, *port).await
                && !self.port.is_checked(&claimant.id()).await
            {
                // The next listener will be the command's, even if no probe finds the port closed in between.
                self.was_closed.store(true, Ordering::Relaxed);
                return Err(io::Error::new(
                    io::ErrorKind::AddrInUse,
                    format!(
                        "port {port} belongs to a process that was there before the command; if that is a proxy in front of the \
                     command, add a check such as --check-http"
                    ),
                ));
            }
            connected.or_else(|error| {
                if self.has_checks || self.port.serves_udp(*port) { Ok(()) } else { Err(error) }
            })?;
        }
        if listener == ListenerOwner::Stranger {
            self.foreign_port.store(*port, Ordering::Relaxed);
        }
        claimant.advance(ClaimPhase::Ready, listener);
        Ok(())
    }
}
