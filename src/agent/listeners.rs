//! The table of the addresses at which an agent can serve, and their open sockets.

use super::addresses::AgentAddresses;
use super::config::{AgentConfig, Place};
use super::dns::{self, DnsSockets};
use super::error::StartError;
use super::passed::{API_SOCKET, PassedSockets, store};
use super::unix_socket::{self, SocketFile};
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixListener;

pub(super) struct ListenerRow {
    /// Its setting, and its name in a socket unit.
    pub(super) key: &'static str,
    /// Whether the service manager can pass its socket, and keeps it open during a restart.
    pub(super) is_passed: bool,
    /// What the agent prints at its start, with `ADDR` for the address.
    pub(super) url: &'static str,
    place: fn(&AgentConfig) -> Option<&Place>,
    pub(super) bind: fn(SocketAddr) -> Result<ListenerSocket, StartError>,
}

macro_rules! listeners {
    ($($kind:ident $key:literal $is_passed:literal $url:literal $place:expr, $bind:expr;)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(super) enum ListenerKind { $($kind),* }

        impl ListenerKind {
            pub(super) const ALL: &[Self] = &[$(Self::$kind),*];

            pub(super) const fn row(self) -> ListenerRow {
                match self {
                    $(Self::$kind => ListenerRow { key: $key, is_passed: $is_passed, url: $url, place: $place, bind: $bind },)*
                }
            }
        }
    };
}

listeners! {
    Http    "http"    true  "http://ADDR"         |c| c.http(),                |addr| listen(addr).map_err(|error| StartError::Http { addr, error });
    Https   "https"   true  "https://ADDR"        |c| Some(&c.https()?.place), |addr| bind_tcp(addr, "HTTPS", "the setting https");
    Xds     "xds"     true  "ADDR"                |c| c.xds(),                 |addr| bind_tcp(addr, "xDS", "--xds");
    Dns     "dns"     true  "ADDR"                |c| c.dns().addr(),          |addr| dns::bind(addr).map(ListenerSocket::Dns);
    Metrics "metrics" false "http://ADDR/metrics" |c| c.metrics(),             |addr| bind_tcp(addr, "metrics", "the setting metrics");
}

/// A value for each configured listener.
pub(super) type PerListener<T> = BTreeMap<ListenerKind, T>;

impl ListenerKind {
    pub(super) fn named(key: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.row().key == key)
    }

    pub(super) fn configured(config: &AgentConfig) -> impl Iterator<Item = (Self, &Place)> + Clone {
        Self::ALL.iter().filter_map(|kind| Some((*kind, (kind.row().place)(config)?)))
    }
}

pub(super) enum ListenerSocket {
    Tcp(TcpListener),
    Dns(DnsSockets),
}

impl ListenerSocket {
    fn addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(listener) => listener.local_addr(),
            Self::Dns(sockets) => sockets.addr(),
        }
    }

    fn descriptors(&self) -> Vec<BorrowedFd<'_>> {
        match self {
            Self::Tcp(listener) => vec![listener.as_fd()],
            Self::Dns(sockets) => sockets.descriptors(),
        }
    }
}

fn listen(addr: SocketAddr) -> io::Result<ListenerSocket> {
    let listener = TcpListener::bind(addr)?;
    listener.set_nonblocking(true)?;
    Ok(ListenerSocket::Tcp(listener))
}

fn bind_tcp(addr: SocketAddr, what: &str, setting: &str) -> Result<ListenerSocket, StartError> {
    listen(addr).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot serve {what} at {addr}: {error} (see {setting})")).into()
    })
}

/// The open sockets.
#[derive(Default)]
pub(super) struct Listeners {
    /// `None` on a simulated host.
    pub(super) api: Option<UnixListener>,
    /// The file of the API's socket, if this agent has created it.
    pub(super) socket_file: Option<SocketFile>,
    /// A socket unit decides about that file.
    pub(super) is_api_from_unit: bool,
    pub(super) sockets: PerListener<ListenerSocket>,
}

impl Listeners {
    /// Takes the sockets of the service manager where they fit, and binds the others. The manager gets
    /// duplicates of those, if it keeps sockets for the next run.
    pub(super) fn open(
        passed: PassedSockets,
        config: &AgentConfig,
        addresses: &AgentAddresses,
    ) -> Result<Self, StartError> {
        #[cfg(test)]
        if let Some(process) = crate::host::edge::simulated() {
            let dns = addresses.listeners.get_key_value(&ListenerKind::Dns);
            let dns = dns
                .map(|(kind, addr)| (*kind, ListenerSocket::Dns(DnsSockets::Simulated(process.bind(*addr)))));
            return Ok(Self { sockets: dns.into_iter().collect(), ..Self::default() });
        }
        let (path, mode, group) = (config.socket(), config.socket_mode(), config.socket_group());
        let mut open = passed.select(path, addresses, || unix_socket::permit(path, mode, group))?;
        if open.api.is_none() {
            let (listener, mut file) = unix_socket::claim(path, mode, group)?;
            if store(API_SOCKET, &[listener.as_fd()]) {
                file.keep();
            }
            (open.api, open.socket_file) = (Some(listener), Some(file));
        }
        for (kind, addr) in &addresses.listeners {
            if !open.sockets.contains_key(kind) {
                let socket = (kind.row().bind)(*addr)?;
                if kind.row().is_passed {
                    store(kind.row().key, &socket.descriptors());
                }
                open.sockets.insert(*kind, socket);
            }
        }
        Ok(open)
    }

    /// Their addresses, with the actual ports.
    pub(super) fn addresses(&self) -> io::Result<PerListener<SocketAddr>> {
        self.sockets.iter().map(|(kind, socket)| Ok((*kind, socket.addr()?))).collect()
    }
}
