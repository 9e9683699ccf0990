//! The work that the forwarder cannot wait for: resolving a name, testing an instance or a replacement, and ending a server's side of a session.
//!
//! A reset that a silent host misses leaves its session open for hours, with its locks. So the proxy remembers the ports, and sends
//! a SYN from each once the host is back. A server that still has the session answers with an ACK (RFC 5961, section 4). The socket
//! is closed by then, so this host's kernel answers with the reset that the server expects. Any other server's SYN-ACK gets a reset
//! too. No handshake is completed, because MariaDB blocks a host after 100 connections that do not log in.

use super::inputs::{ForwarderInput, ForwarderInputs};
use super::outage::InstanceTestResult;
use super::routes::PeerAddress;
use super::sockets::{begin_handshake, limit_source_ports, nonblocking_socket};
use futures_util::future::{LocalBoxFuture, select_ok};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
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
/// A little longer than ARP needs to report a host as unreachable, which fails a direct connection too.
const INSTANCE_TEST_TIMEOUT: Duration = Duration::from_millis(3_500);
/// How much later than its replacement the peer may answer.
const PEER_LATER: Duration = Duration::from_millis(50);
/// The same if no other instance accepts, and the peer may be its own replacement.
const PEER_ALONE_WITHIN: Duration = Duration::from_secs(1);
/// The same if this host may have been cut off. Each SYN and each ARP request is then repeated on its own timer.
const PEER_LATER_AFTER_CUT: Duration = Duration::from_millis(2_250);
/// A replacement that takes this long has missed a SYN.
const SYN_LOST_FROM: Duration = Duration::from_millis(200);
const REMEMBERED_FOR: Duration = Duration::from_mins(10);
/// Further sessions are left to their server's keepalive.
const REMEMBERED_MAX: usize = 20_000;
const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// A SYN or its answers can be lost.
const ROUNDS: u8 = 3;
/// Older kernels send only 1,000 such ACKs a second.
const SESSION_PAUSE: Duration = Duration::from_millis(1);

pub(super) type ErrandSender = mpsc::UnboundedSender<Errand>;

/// The queue needs no bound: each name and each peer has one errand at most, each reset one, and a search a few.
#[derive(Debug)]
pub(super) enum Errand {
    Resolve(String),
    TestInstance { number: u64, addresses: Vec<SocketAddr> },
    TestReplacement(ReplacementTest),
    EndSession { local: SocketAddr, server: SocketAddr },
}

/// Finds out whether one of the candidates accepts a connection in place of the peer, and whether the peer is back.
#[derive(Debug)]
pub(super) struct ReplacementTest {
    pub(super) peer: PeerAddress,
    pub(super) server: SocketAddr,
    pub(super) candidates: Vec<(Endpoint, SocketAddr)>,
    /// No candidate has accepted in the previous test.
    pub(super) has_failed: bool,
    /// A connection has been silent for long enough that the peer may be its own replacement.
    pub(super) may_replace_itself: bool,
}

/// How a peer's host has treated a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PeerAnswer {
    Accepted,
    Refused,
    Missing,
}

/// A connection whose reset may have been lost.
struct OrphanedSession {
    local: SocketAddr,
    reset_at: Instant,
    rounds: u8,
}

/// By server.
type OrphanedSessions = RefCell<BTreeMap<SocketAddr, Vec<OrphanedSession>>>;

/// Returns when the forwarder has ended, and the last errand is done.
pub(super) async fn run(mut errands: mpsc::UnboundedReceiver<Errand>, forwarder: &ForwarderInputs) {
    let sessions = OrphanedSessions::default();
    let mut running: FuturesUnordered<LocalBoxFuture<'_, ()>> = FuturesUnordered::new();
    loop {
        let errand = tokio::select! {
            Some(()) = running.next() => continue,
            errand = errands.recv() => errand,
        };
        match errand {
            None => return running.count().map(drop).await,
            Some(Errand::Resolve(name)) => running.push(Box::pin(async move {
                let found = tokio::net::lookup_host((name.clone(), 0)).await.into_iter().flatten();
                forwarder.send(ForwarderInput::Resolved(name, found.map(|address| address.ip()).collect()));
            })),
            Some(Errand::TestInstance { number, addresses }) => running.push(Box::pin(async move {
                forwarder.send(ForwarderInput::InstanceTested(number, test_instance(&addresses).await));
            })),
            Some(Errand::TestReplacement(test)) => {
                running.push(Box::pin(async { forwarder.send(test.run().await) }))
            }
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

impl ReplacementTest {
    async fn run(self) -> ForwarderInput {
        let (began, answer) = (Instant::now(), answer_of(self.server).shared());
        let search = async {
            let accepted = first_to_accept(&self.candidates).await;
            let grace = match accepted {
                Some(_) if self.has_failed || began.elapsed() >= SYN_LOST_FROM => PEER_LATER_AFTER_CUT,
                None if self.may_replace_itself => PEER_ALONE_WITHIN,
                Some(_) | None => PEER_LATER,
            };
            (accepted, timeout(grace, answer.clone()).await.unwrap_or(PeerAnswer::Missing))
        };
        // The peer's handshake begins with the others, and is dropped at once if it succeeds.
        let (accepted, peer_answer) = tokio::select! {
            result = search => result,
            never = answer.clone().then(|_| std::future::pending()) => never,
        };
        let tested = self.candidates.into_iter().map(|(endpoint, _)| endpoint).collect();
        ForwarderInput::ReplacementTested { peer: self.peer, tested, accepted, peer_answer }
    }
}

async fn answer_of(server: SocketAddr) -> PeerAnswer {
    match connect_unseen(server).await {
        Ok(_) => PeerAnswer::Accepted,
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => PeerAnswer::Refused,
        Err(_) => PeerAnswer::Missing,
    }
}

/// `addresses` must not be empty.
async fn test_instance(addresses: &[SocketAddr]) -> InstanceTestResult {
    let tests = addresses.iter().map(|address| {
        Box::pin(async move {
            connect_unseen(address)
                .await
                .map(drop)
                .map_err(|error| format!("cannot connect to {address}: {error}"))
        })
    });
    match timeout(INSTANCE_TEST_TIMEOUT, select_ok(tests)).await {
        Ok(Ok(_)) => InstanceTestResult::Accepted,
        Ok(Err(why)) => InstanceTestResult::Failed(why),
        Err(_) => InstanceTestResult::Silent,
    }
}

async fn first_to_accept(candidates: &[(Endpoint, SocketAddr)]) -> Option<Endpoint> {
    if candidates.is_empty() {
        return None;
    }
    let tests = candidates.iter().map(|(endpoint, address)| {
        Box::pin(async move { connect_unseen(address).await.map(|_| endpoint.clone()) })
    });
    Some(timeout(TEST_TIMEOUT, select_ok(tests)).await.ok()?.ok()?.0)
}

/// Runs until no session of the server is left.
async fn end_sessions(server: SocketAddr, sessions: &OrphanedSessions) {
    loop {
        let is_back =
            timeout(TEST_TIMEOUT, answer_of(server)).await.is_ok_and(|answer| answer != PeerAnswer::Missing);
        let count = sessions.borrow()[&server].len();
        for position in (0..count).filter(|_| is_back) {
            if let Some(session) =
                sessions.borrow_mut().get_mut(&server).and_then(|all| all.get_mut(position))
            {
                // Another program may have bound the port meanwhile.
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
    socket.set_reuse_address(true)?;
    if socket.bind(&local.into()).is_err() {
        // Binding fails while a connection to any server has the port. `connect` needs only this pair of addresses to be free.
        limit_source_ports(&socket, local.port()..=local.port())?;
    }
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
