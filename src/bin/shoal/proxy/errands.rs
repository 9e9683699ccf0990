//! The work that the forwarder cannot wait for: resolving a name, testing a replacement, and ending a server's side of a session.
//!
//! A reset that a silent host misses leaves its session open for hours, with its locks. So the proxy remembers the ports, and sends
//! a SYN from each once the host is back. A server that still has the session answers with an ACK (RFC 5961, section 4). The socket
//! is closed by then, so this host's kernel answers with the reset that the server expects. Any other server's SYN-ACK gets a reset
//! too. No handshake is completed, because MariaDB blocks a host after 100 connections that do not log in.

use super::dial::{begin_handshake, nonblocking_socket};
use super::forwarder::{ForwarderInput, ForwarderInputs};
use super::routes::PeerAddress;
use futures_util::StreamExt as _;
use futures_util::future::{LocalBoxFuture, select_ok};
use futures_util::stream::FuturesUnordered;
use shoal::client::Endpoint;
use shoal::host::os::connect::connect_unseen;
use shoal::host::os::delay_last_ack;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

/// Long enough for a lost SYN on a slow link.
const TEST_TIMEOUT: Duration = Duration::from_secs(3);
const REMEMBERED_FOR: Duration = Duration::from_mins(10);
/// Further sessions are left to their server's keepalive.
const REMEMBERED_MAX: usize = 20_000;
const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// A SYN or its answers can be lost.
const ROUNDS: u8 = 3;
/// Older kernels send only 1,000 such ACKs a second.
const SESSION_PAUSE: Duration = Duration::from_millis(1);

pub(super) type ErrandSender = mpsc::UnboundedSender<Errand>;

/// The queue needs no bound: each name and each peer has one errand at most, and each reset one.
#[derive(Debug)]
pub(super) enum Errand {
    Resolve(String),
    /// Finds out whether one of the candidates accepts a connection in place of the peer.
    TestReplacement(PeerAddress, Vec<(Endpoint, SocketAddr)>),
    EndSession {
        local: SocketAddr,
        server: SocketAddr,
    },
}

/// A connection whose reset may have been lost.
struct OrphanedSession {
    local: SocketAddr,
    reset_at: Instant,
    rounds: u8,
}

/// By server.
type OrphanedSessions = RefCell<BTreeMap<SocketAddr, Vec<OrphanedSession>>>;

pub(super) async fn run(mut errands: mpsc::UnboundedReceiver<Errand>, forwarder: &ForwarderInputs) {
    let sessions = OrphanedSessions::default();
    let mut running: FuturesUnordered<LocalBoxFuture<'_, ()>> = FuturesUnordered::new();
    loop {
        let errand = tokio::select! {
            Some(()) = running.next() => continue,
            errand = errands.recv() => errand,
        };
        match errand {
            None => return,
            Some(Errand::Resolve(name)) => running.push(Box::pin(async move {
                let found = tokio::net::lookup_host((name.clone(), 0)).await.into_iter().flatten();
                forwarder.send(ForwarderInput::Resolved(name, found.map(|address| address.ip()).collect()));
            })),
            Some(Errand::TestReplacement(peer, candidates)) => running.push(Box::pin(async move {
                let accepted = first_to_accept(&candidates).await;
                let tested = candidates.into_iter().map(|(endpoint, _)| endpoint).collect();
                forwarder.send(ForwarderInput::Tested { peer, tested, accepted });
            })),
            Some(Errand::EndSession { local, server }) => {
                if remember(&sessions, local, server) {
                    running.push(Box::pin(end_sessions(server, &sessions)));
                }
            }
        }
    }
}

/// Returns whether it is the server's first session.
fn remember(sessions: &OrphanedSessions, local: SocketAddr, server: SocketAddr) -> bool {
    let mut all = sessions.borrow_mut();
    if all.values().map(Vec::len).sum::<usize>() >= REMEMBERED_MAX {
        return false;
    }
    let own = all.entry(server).or_default();
    own.push(OrphanedSession { local, reset_at: Instant::now(), rounds: 0 });
    own.len() == 1
}

async fn first_to_accept(candidates: &[(Endpoint, SocketAddr)]) -> Option<Endpoint> {
    let tests = candidates.iter().map(|(endpoint, address)| {
        Box::pin(async move { connect_unseen(address).await.map(|_| endpoint.clone()) })
    });
    Some(timeout(TEST_TIMEOUT, select_ok(tests)).await.ok()?.ok()?.0)
}

/// Runs until no session of the server is left.
async fn end_sessions(server: SocketAddr, sessions: &OrphanedSessions) {
    loop {
        let answer = timeout(TEST_TIMEOUT, async { connect_unseen(server).await.map(drop) }).await;
        let is_back = answer.is_ok_and(|answer| {
            answer.err().is_none_or(|error| error.kind() == ErrorKind::ConnectionRefused)
        });
        let count = sessions.borrow()[&server].len();
        for position in (0..count).filter(|_| is_back) {
            if let Some(session) =
                sessions.borrow_mut().get_mut(&server).and_then(|all| all.get_mut(position))
            {
                // The port may be in use for another connection meanwhile.
                session.rounds += u8::from(send_syn(session.local, server).is_ok());
            }
            sleep(SESSION_PAUSE).await;
        }
        {
            let mut all = sessions.borrow_mut();
            let own = all.entry(server).or_default();
            own.retain(|session| session.rounds < ROUNDS && session.reset_at.elapsed() < REMEMBERED_FOR);
            if own.is_empty() {
                all.remove(&server);
                return;
            }
        }
        sleep(ROUND_PAUSE).await;
    }
}

fn send_syn(local: SocketAddr, server: SocketAddr) -> io::Result<()> {
    let socket = nonblocking_socket(server)?;
    // The answer can arrive before the socket is closed.
    delay_last_ack(&socket)?;
    socket.set_linger(Some(Duration::ZERO))?;
    socket.bind(&local.into())?;
    begin_handshake(&socket, server)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_of_orphaned_sessions_is_limited() {
        let (sessions, address) =
            (OrphanedSessions::default(), |port| SocketAddr::from(([127, 0, 0, 1], port)));

        let servers = (0..30_000)
            .filter(|number| remember(&sessions, address(*number), address(number / 10_000)))
            .count();

        assert_eq!((servers, sessions.borrow().values().map(Vec::len).sum::<usize>()), (2, REMEMBERED_MAX));
    }
}
