//! Connects to the `host:port` of a target.
//!
//! Each run resolves the name again. Several addresses are tried in the way of "Happy Eyeballs" (RFC 8305).

use super::spare::CheckStream;
use super::{CheckFault, Context};
use crate::host::edge::turns::CallTurns;
use crate::host::os::connect::{connect, connect_unseen};
use crate::host::os::shortage;
use crate::model::HostPort;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::Instant;

/// Maximum number of addresses that are tried for one name.
const ADDRESSES_MAX: usize = 8;

/// Time after which the next address is tried in parallel (RFC 8305, section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// The running lookups. Each leaves its result and end time for the runs that have waited for it.
pub(super) type Lookups = CallTurns<Option<(Instant, Vec<SocketAddr>)>>;

/// Whether the server gets to see a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Handshake {
    Complete,
    /// See [`connect_unseen`].
    Withheld,
}

/// Host and port of a target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CheckAddress {
    /// A name or an IP address, without brackets.
    pub(super) host: String,
    pub(super) port: u16,
}

impl CheckAddress {
    /// Reads `host:port`.
    pub(super) fn parse(address: &str) -> Result<Self, CheckFault> {
        let HostPort { host, port } = HostPort::parse(address).map_err(CheckFault::new)?;
        Ok(Self { host, port })
    }

    /// Formats the endpoint as in a URL.
    pub(super) fn authority(&self) -> String {
        let (host, port) = (&self.host, self.port);
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// Returns its addresses in the system's order of preference, at least one.
    pub(super) async fn addresses(&self, context: &Context) -> Result<Vec<SocketAddr>, CheckFault> {
        if let Ok(ip) = self.host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(ip, self.port)]);
        }
        let failed = |why: &str| CheckFault::new(format!("lookup {}: {why}", self.host));
        let (asked_at, host) = (Instant::now(), self.host.clone());
        context.is_resolving.store(true, Ordering::Relaxed);
        let turn = context.lookups.acquire(&host).await;
        let lookup = tokio::task::spawn_blocking(move || {
            // The closure would otherwise capture only the field.
            let mut turn = turn;
            if let Some((_, found)) = turn.shared.as_ref().filter(|(ended_at, _)| *ended_at >= asked_at) {
                return Ok(found.clone());
            }
            let found = (host, 0).to_socket_addrs().map_err(|error| shortage::current().unwrap_or(error))?;
            io::Result::Ok(
                turn.shared.insert((Instant::now(), found.take(ADDRESSES_MAX).collect())).1.clone(),
            )
        });
        let found = lookup.await;
        context.is_resolving.store(false, Ordering::Relaxed);
        match found {
            Ok(Ok(found)) if found.is_empty() => Err(failed("no such host")),
            Ok(Ok(mut found)) => {
                found.iter_mut().for_each(|address| address.set_port(self.port));
                Ok(found)
            }
            Ok(Err(error)) => {
                context.note_failure(shortage::is_shortage(&error));
                let text = error.to_string();
                Err(failed(text.trim_prefix("failed to lookup address information: ")))
            }
            Err(_) => Err(failed("the lookup was aborted")),
        }
    }

    /// Connects to the first address that accepts the connection. If all fail, returns the error of the first
    /// address.
    pub(super) async fn connect(&self, context: &Context) -> Result<CheckStream, CheckFault> {
        self.connect_with(Handshake::Complete, context).await
    }

    pub(super) async fn connect_with(
        &self,
        handshake: Handshake,
        context: &Context,
    ) -> Result<CheckStream, CheckFault> {
        if context.uses_spares {
            let Some(connected) = context.spares.connect(self).await else {
                context.note_failure(true);
                return Err(CheckFault::new("dial tcp: no spare socket"));
            };
            return connected.map_err(|error| {
                CheckFault::at(format_args!("dial tcp {}: connect", self.authority()), &error)
            });
        }
        let found =
            self.addresses(context).await.map_err(|fault| CheckFault::new(format!("dial tcp: {fault}")))?;
        let stream = connect_first(&found, handshake).await.map_err(|(address, error)| {
            context.note_failure(shortage::prevented_connection(&error, address));
            CheckFault::at(format_args!("dial tcp {address}: connect"), &error)
        })?;
        // HTTP/2 sends small packets, which Nagle's algorithm could delay by 40 ms each. If setting the
        // option fails, the connection is only slower.
        let _ = stream.set_nodelay(true);
        if let Ok(peer) = stream.peer_addr() {
            context.spares.prepare(self, peer);
        }
        Ok(stream.into())
    }
}

/// Tries `addresses` in order. The next attempt starts after [`ATTEMPT_DELAY`] or as soon as one has failed.
/// This way an address that drops packets does not use up the time for the others.
async fn connect_first(
    addresses: &[SocketAddr],
    handshake: Handshake,
) -> Result<TcpStream, (SocketAddr, io::Error)> {
    let mut left = addresses.iter().copied();
    let mut trying = FuturesUnordered::new();
    let mut first_failure: Option<(SocketAddr, io::Error)> = None;
    let mut untried = None;
    loop {
        if let Some(address) = left.next() {
            trying.push(async move {
                match handshake {
                    Handshake::Complete => (address, connect(address).await),
                    Handshake::Withheld => (address, connect_unseen(address).await),
                }
            });
        }
        let more = left.len() > 0;
        tokio::select! {
            Some((address, connected)) = trying.next() => match connected {
                Ok(stream) => return Ok(stream),
                Err(error) if shortage::prevented_connection(&error, address) => untried = Some((address, error)),
                Err(error) if address == addresses[0] => first_failure = Some((address, error)),
                Err(error) => first_failure = first_failure.or(Some((address, error))),
            },
            () = tokio::time::sleep(ATTEMPT_DELAY), if more => {}
        }
        if !more && trying.is_empty() {
            let nothing =
                || (SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), 0), io::ErrorKind::NotFound.into());
            return Err(untried.or(first_failure).unwrap_or_else(nothing));
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    fn parsed(address: &str) -> Option<(String, u16)> {
        CheckAddress::parse(address).ok().map(|e| (e.host, e.port))
    }

    #[test]
    fn parses_addresses_with_and_without_brackets() {
        let wanted = |host: &str, port| Some((host.to_owned(), port));
        assert_eq!(parsed("db:5432"), wanted("db", 5432));
        assert_eq!(parsed("127.0.0.1:1"), wanted("127.0.0.1", 1));
        assert_eq!(parsed("[127.0.0.1]:1"), wanted("127.0.0.1", 1));
        assert_eq!(parsed("[::1]:1"), wanted("::1", 1));
        assert_eq!(parsed(":1"), wanted("localhost", 1));
        for wrong in ["", "db", "db:", "db:x", "db:70000", "::1", "::1:1", "[::1:1", "::1]:1"] {
            assert_eq!(parsed(wrong), None, "{wrong}");
        }
        let authority = |address| CheckAddress::parse(address).expect("is one").authority();
        assert_eq!(authority("[127.0.0.1]:1"), "127.0.0.1:1");
        assert_eq!(authority("[::1]:1"), "[::1]:1");
        let fault = CheckAddress::parse("db").expect_err("has no port");
        assert_eq!(fault.to_string(), r#"address "db": expected host:port"#);
    }

    /// An address that refuses connections. It stays bound, so the kernel gives it to no other test.
    pub(in crate::node::checks) fn closed_port() -> SocketAddr {
        let socket = Box::leak(Box::new(tokio::net::TcpSocket::new_v4().expect("a socket")));
        socket.bind(([127, 0, 0, 1], 0).into()).expect("binds");
        socket.local_addr().expect("is bound")
    }

    #[tokio::test]
    async fn connects_to_the_first_address_that_accepts() {
        let open = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let addr = open.local_addr().expect("is bound");
        let closed = closed_port();
        let stream = connect_first(&[closed, closed, addr], Handshake::Complete).await.expect("connects");
        assert_eq!(stream.peer_addr().expect("is connected"), addr);
        let (address, error) = connect_first(&[closed], Handshake::Complete).await.expect_err("is closed");
        assert_eq!((address, error.kind()), (closed, io::ErrorKind::ConnectionRefused));
    }

    #[tokio::test]
    async fn unresponsive_address_does_not_block_the_next() {
        // A listener with a full queue drops further connection attempts.
        let full = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).expect("opens");
        full.bind(&"127.0.0.1:0".parse::<SocketAddr>().expect("parses").into()).expect("binds");
        full.listen(0).expect("listens");
        let silent = full.local_addr().expect("is bound").as_socket().expect("is an address");
        let mut filling = Vec::new();
        while let Ok(Ok(stream)) =
            tokio::time::timeout(Duration::from_millis(100), TcpStream::connect(silent)).await
        {
            filling.push(stream);
        }
        let open = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let addr = open.local_addr().expect("is bound");
        let connected =
            tokio::time::timeout(Duration::from_secs(5), connect_first(&[silent, addr], Handshake::Complete))
                .await;
        let stream = connected.expect("in time").expect("connects");
        assert_eq!(stream.peer_addr().expect("is connected"), addr);
    }

    #[tokio::test]
    async fn name_that_hangs_delays_no_other_name() {
        let context = Context::new();
        let _hanging = context.lookups.acquire("dead.test").await;
        let [dead, first, second] = ["dead.test:1", "localhost:1", "localhost:2"]
            .map(|name| CheckAddress::parse(name).expect("is one"));
        let waiting = futures_util::future::select_all((0..500).map(|_| Box::pin(dead.addresses(&context))));

        let (first, second) = tokio::select! {
            biased;
            _ = waiting => panic!("a second lookup of the name has run"),
            found = futures_util::future::try_join(first.addresses(&context), second.addresses(&context)) => found.expect("is known"),
        };

        assert_eq!([first[0].port(), second[0].port()], [1, 2]);
    }

    #[tokio::test]
    async fn limits_concurrent_lookups() {
        let context = Context::new();
        let mut places = Vec::new();
        for n in 0..crate::host::edge::turns::SUBJECTS_MAX {
            places.push(context.lookups.acquire(&format!("dead-{n}.test")).await);
        }
        let name = CheckAddress::parse("localhost:1").expect("is one");
        let waits = tokio::time::timeout(Duration::from_millis(50), name.addresses(&context)).await;
        assert!(waits.is_err(), "{waits:?}");
        drop(places);
        name.addresses(&context).await.expect("is known");
    }
}
