//! Listening sockets that stay open while no agent runs.
//!
//! During a restart the kernel queues new connections and DNS queries on these sockets, so callers wait
//! instead of being refused. The service manager holds the sockets and passes them to each run, as
//! `sd_listen_fds(3)` describes. They have one of two origins:
//!
//! - *Stored* sockets are the agent's own. If the manager offers to store descriptors (`$FDSTORE`), the agent
//!   gives it a duplicate of each socket that it has bound (`sd_pid_notify_with_fds(3)`). The manager closes
//!   them when the service is stopped. Such a socket has the prefix [`STORED`] in its name. One that no
//!   longer fits the configuration is dropped.
//! - *Unit* sockets belong to a `.socket` unit, which decides about their files and modes.
//!
//! In both cases the configuration decides where the agent answers: a passed socket replaces the bind of the
//! setting with the same address. An agent does not start with a unit socket for which there is no setting,
//! because its callers would wait for ever.

use super::addresses::AgentAddresses;
use super::dns::DnsSockets;
use super::error::StartError;
use super::listeners::{ListenerKind, ListenerSocket, Listeners};
use super::unix_socket;
use crate::host::os;
use nix::poll::{PollFd, PollFlags, poll};
use sd_notify::NotifyState;
use socket2::{SockAddr, Socket, Type};
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

/// Begins the names of stored sockets.
const STORED: &str = "stored-";
/// How long to wait for the service manager, in milliseconds.
const BARRIER_MAX_MS: u16 = 2_000;
/// The name of the API's Unix socket in `FileDescriptorName=`. The others are named after their settings.
pub(super) const API_SOCKET: &str = "api";

#[derive(Debug)]
struct PassedSocket {
    name: String,
    kind: Type,
    addr: SockAddr,
    socket: Socket,
}

impl PassedSocket {
    fn new(name: String, socket: Socket) -> io::Result<Self> {
        let (kind, addr) = (socket.r#type()?, socket.local_addr()?);
        if kind == Type::STREAM && !os::is_listener(&socket)? {
            return Err(io::Error::other("it does not listen: expected Accept=no"));
        }
        socket.set_nonblocking(true)?;
        Ok(Self { name, kind, addr, socket })
    }

    fn is_stored(&self) -> bool {
        self.name.starts_with(STORED)
    }

    /// Whether the name allows this use. A name that says nothing, such as that of the unit, allows any.
    fn may_serve(&self, what: &str) -> bool {
        let name = self.name.trim_prefix(STORED);
        name == what
            || (name != API_SOCKET && ListenerKind::named(name).is_none_or(|kind| !kind.row().is_passed))
    }
}

impl fmt::Display for PassedSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.kind == Type::DGRAM { "ListenDatagram" } else { "ListenStream" };
        match (self.addr.as_pathname(), self.addr.as_socket()) {
            (Some(path), _) => write!(f, "{kind}={}", path.display())?,
            (None, Some(addr)) => write!(f, "{kind}={addr}")?,
            (None, None) => write!(f, "{kind} of an unknown address")?,
        }
        write!(f, " (named {:?})", self.name)
    }
}

/// The sockets that this process was started with. The configuration takes out those that it asks for.
#[derive(Debug, Default)]
pub(super) struct PassedSockets(Vec<PassedSocket>);

impl PassedSockets {
    /// Takes the sockets over from the environment. Must be called once in a process only.
    pub(super) fn take() -> io::Result<Self> {
        let fault =
            |error: &dyn fmt::Display| io::Error::other(format!("sockets of the service manager: {error}"));
        // This checks that all descriptors are open, and keeps them from the programs that checks run.
        if sd_notify::listen_fds().map_err(|error| fault(&error))?.len() == 0 {
            return Ok(Self::default());
        }
        let descriptors = sd_listen_fds::get().map_err(|error| fault(&error))?;
        let sockets = descriptors.into_iter().map(|(name, descriptor)| {
            let name = name.unwrap_or_default();
            PassedSocket::new(name.clone(), Socket::from(descriptor.into_std())).map_err(|error| {
                fault(&format_args!("the descriptor named {name:?} cannot be used: {error}"))
            })
        });
        Ok(Self(sockets.collect::<io::Result<_>>()?))
    }

    /// Selects the sockets that the configuration asks for, before the agent binds the others. `socket` and
    /// `addresses` are its addresses. `prepare` sets mode and group of the agent's own socket file.
    pub(super) fn select(
        mut self,
        socket: &Path,
        addresses: &AgentAddresses,
        prepare: impl Fn() -> Result<(), StartError>,
    ) -> Result<Listeners, StartError> {
        let mut selected = Listeners::default();
        if let Some(found) = self.find(API_SOCKET, Type::STREAM, |addr| addr.as_pathname() == Some(socket)) {
            if !found.is_stored() {
                selected.is_api_from_unit = true;
                selected.api = Some(found.socket.into());
            } else if unix_socket::is_served(socket) {
                prepare()?;
                selected.api = Some(found.socket.into());
            } else {
                // Its file is gone, so nobody can connect any longer.
                self.0.push(found);
            }
        }
        for (kind, wanted) in addresses.listeners.iter().filter(|(kind, _)| kind.row().is_passed) {
            selected.sockets.extend(self.find_listener(*kind, *wanted).map(|socket| (*kind, socket)));
        }
        self.drop_rest()?;
        Ok(selected)
    }

    fn find_listener(&mut self, kind: ListenerKind, wanted: SocketAddr) -> Option<ListenerSocket> {
        let key = kind.row().key;
        if kind != ListenerKind::Dns {
            return Some(ListenerSocket::Tcp(
                self.find(key, Type::STREAM, |addr| is_at(addr, wanted))?.socket.into(),
            ));
        }
        let udp = self.find(key, Type::DGRAM, |addr| is_at(addr, wanted))?;
        let Some(tcp) = self.find(key, Type::STREAM, |addr| addr.as_socket() == udp.addr.as_socket()) else {
            self.0.push(udp);
            return None;
        };
        Some(ListenerSocket::Dns(DnsSockets::Bound(udp.socket.into(), tcp.socket.into())))
    }

    fn find(&mut self, what: &str, kind: Type, fits: impl Fn(&SockAddr) -> bool) -> Option<PassedSocket> {
        let is_it =
            |passed: &PassedSocket| passed.kind == kind && passed.may_serve(what) && fits(&passed.addr);
        self.0.iter().position(is_it).map(|at| self.0.swap_remove(at))
    }

    /// Closes stored sockets that no longer fit, here and in the service manager. Fails if a socket of a unit
    /// is left.
    fn drop_rest(self) -> io::Result<()> {
        if let Some(left) = self.0.iter().find(|passed| !passed.is_stored()) {
            return Err(io::Error::other(format!(
                "no setting uses {left} of the socket unit: expected socket, http, https, xds or dns with this address (dns needs \
                 ListenDatagram and ListenStream), or a unit without it"
            )));
        }
        if self.0.is_empty() {
            return Ok(());
        }
        for passed in &self.0 {
            tracing::info!(socket = %passed, "a socket of the last run no longer fits the configuration");
            // Not queued, because it has to arrive before the barrier.
            if let Err(error) =
                sd_notify::notify(&[NotifyState::FdStoreRemove, NotifyState::FdName(&passed.name)])
            {
                tracing::warn!(%error, "cannot notify the service manager");
            }
        }
        drop(self);
        // The new sockets may overlap with these, so wait until the manager has closed them as well.
        wait_for_manager()
    }
}

/// Waits until the service manager has processed all notifications: it then closes its copy of a pipe.
fn wait_for_manager() -> io::Result<()> {
    let (reader, writer) = io::pipe()?;
    sd_notify::notify_with_fds(&[NotifyState::Custom("BARRIER=1")], &[writer.as_fd()])?;
    drop(writer);
    let mut ends = [PollFd::new(reader.as_fd(), PollFlags::POLLIN)];
    if poll(&mut ends, BARRIER_MAX_MS)? == 0 {
        tracing::warn!("the service manager does not react to notifications");
    }
    Ok(())
}

/// Whether a socket has the wanted address. Port 0 stands for any.
fn is_at(addr: &SockAddr, wanted: SocketAddr) -> bool {
    let found = addr.as_socket();
    found.is_some_and(|addr| addr.ip() == wanted.ip() && (wanted.port() == 0 || addr.port() == wanted.port()))
}

/// Gives the service manager duplicates of these sockets, if it stores descriptors. Returns whether it does.
pub(super) fn store(what: &str, sockets: &[BorrowedFd<'_>]) -> bool {
    let offered = std::env::var("FDSTORE").ok().and_then(|most| most.parse::<u32>().ok());
    if offered.is_none_or(|most| most == 0) || std::env::var_os("NOTIFY_SOCKET").is_none() {
        return false;
    }
    let name = format!("{STORED}{what}");
    // Without FDPOLL=0 the manager closes a socket after an error, such as one that ICMP reports.
    let state = [NotifyState::FdStore, NotifyState::FdName(&name), NotifyState::Custom("FDPOLL=0")];
    let stored = sd_notify::notify_with_fds(&state, sockets);
    if let Err(error) = &stored {
        tracing::warn!(socket = name, %error, "the service manager cannot keep a socket open over restarts");
    }
    stored.is_ok()
}
