//! The loop that owns every connection. It is a plain epoll loop, because a task for each would take several times the memory.

use super::dial::{ATTEMPTS_MAX, Destinations, DialedServer, PendingDial};
use super::errands::{Errand, ErrandSender, ReplacementTest};
use super::link::{ByteLink, ByteLinkState, LinkEnd};
use super::listener::ProxyListener;
use super::log::ProxyLog;
use super::peers::{ProxyPeer, ProxyPeers, ReplacementState};
use super::placement::{ConnectionPlacement, ConnectionPlacer};
use super::routes::{PeerAddress, PeerStanding, ServiceRoutes};
use super::rules::ResetCause;
use super::session::{ProxySession, SWEEP_EVERY};
use super::transfer::TransferSpace;
use mio::event::Event;
use mio::net::TcpListener;
use mio::{Events, Interest, Poll, Token, Waker};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use shoal::client::Endpoint;
use shoal::host::os::sock_diag::SocketDiag;
use slab::Slab;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::time::Instant;

const LISTENER: Token = Token(usize::MAX);
const INPUTS: Token = Token(usize::MAX - 1);
/// A connection has a token for its caller, and one for each attempt. The winner keeps its token.
const TOKENS_PER_CONNECTION: usize = 1 + ATTEMPTS_MAX;
const INTEREST: Interest = cfg_select! {
    target_os = "linux" => Interest::READABLE.add(Interest::WRITABLE).add(Interest::PRIORITY),
    _ => Interest::READABLE.add(Interest::WRITABLE),
};
const ACCEPTS_PER_TURN: usize = 64;
/// Descriptors for the agent, name servers, tests and further attempts.
const RESERVED_FILES: u64 = 32;
const FILES_MAX: u64 = 1 << 20;
/// A lasting trouble is logged this often.
const COMPLAIN_EVERY: Duration = Duration::from_secs(30);

/// What the other thread tells the forwarder.
#[derive(Debug)]
pub(super) enum ForwarderInput {
    /// With the service, if that has changed.
    AgentResponded(Option<Box<ServiceRoutes>>),
    AgentFailed,
    Resolved(String, Vec<IpAddr>),
    Tested {
        peer: PeerAddress,
        tested: Vec<Endpoint>,
        accepted: Option<Endpoint>,
        peer_answers: bool,
    },
    /// Stops accepting, and resets the connections that are still open after this time.
    Stop(Duration),
}

pub(super) struct ForwarderInputs(mpsc::Sender<ForwarderInput>, Arc<Waker>);

impl ForwarderInputs {
    pub(super) fn send(&self, input: ForwarderInput) {
        if self.0.send(input).is_ok() {
            self.1.wake().ok();
        }
    }
}

enum ProxyConnection {
    Dialing(Box<PendingDial>),
    /// With the number of the attempt that has won.
    Open(Box<ProxySession>, usize),
    /// It keeps its number until the events that were read with its own are handled.
    Closed,
}

/// What the operator has chosen.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ForwardingRules {
    /// Lengthens the waits for a peer that is silent or hangs.
    pub(crate) patience: Duration,
    /// `None` lets the instance's port decide.
    pub(crate) placement: Option<ConnectionPlacement>,
}

/// All that the forwarding thread needs.
pub(super) struct Forwarder {
    poll: Poll,
    listener: ProxyListener,
    inputs: mpsc::Receiver<ForwarderInput>,
    routes: ServiceRoutes,
    rules: ForwardingRules,
    errands: ErrandSender,
    log: ProxyLog,
}

struct ForwardingLoop {
    poll: Poll,
    /// `None` once the proxy is stopping.
    listener: Option<TcpListener>,
    has_waiting_callers: bool,
    connections: Slab<ProxyConnection>,
    connections_max: usize,
    /// Those that need another turn, and those whose numbers can be freed.
    busy: Vec<usize>,
    closed: Vec<usize>,
    destinations: Destinations,
    peers: ProxyPeers,
    space: TransferSpace,
    /// `None` where the kernel does not say what a peer has acknowledged.
    diag: Option<SocketDiag>,
    patience: Duration,
    errands: ErrandSender,
    log: ProxyLog,
    complained_at: Option<Instant>,
    next_sweep: Instant,
    stop_at: Option<Instant>,
}

impl Forwarder {
    pub(super) fn new(
        mut listener: ProxyListener,
        routes: ServiceRoutes,
        rules: ForwardingRules,
        errands: ErrandSender,
        log: ProxyLog,
    ) -> io::Result<(Self, ForwarderInputs)> {
        let (poll, (sender, inputs)) = (Poll::new()?, mpsc::channel());
        poll.registry().register(&mut listener.socket, LISTENER, Interest::READABLE)?;
        let waker = Arc::new(Waker::new(poll.registry(), INPUTS)?);
        Ok((Self { poll, listener, inputs, routes, rules, errands, log }, ForwarderInputs(sender, waker)))
    }

    /// Returns once the proxy has stopped.
    pub(super) fn run(self) -> io::Result<()> {
        let Self { poll, listener, inputs, routes, rules, errands, log } = self;
        let (now, diag) = (Instant::now(), SocketDiag::open());
        if let Err(error) = &diag {
            log.line(format!(
                "cannot ask the kernel about connections, so those to a silent host are not reset: {error}"
            ));
        }
        let forwarding = ForwardingLoop {
            poll,
            listener: Some(listener.socket),
            has_waiting_callers: false,
            connections: Slab::new(),
            connections_max: connections_max()?,
            busy: Vec::new(),
            closed: Vec::new(),
            destinations: Destinations::new(
                routes,
                ConnectionPlacer::new(rules.placement),
                listener.address,
                errands.clone(),
                now,
            ),
            peers: ProxyPeers::default(),
            space: TransferSpace::new(),
            diag: diag.ok(),
            patience: rules.patience,
            errands,
            log,
            complained_at: None,
            next_sweep: now,
            stop_at: None,
        };
        forwarding.run(&inputs)
    }
}

/// Raises the limit of open files. Further callers wait in the listener's queue, so that an accepted one can reach a server.
fn connections_max() -> io::Result<usize> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    let wanted = hard.min(FILES_MAX);
    let files =
        if soft < wanted && setrlimit(Resource::RLIMIT_NOFILE, wanted, hard).is_ok() { wanted } else { soft };
    Ok((files.min(FILES_MAX).saturating_sub(RESERVED_FILES) / 2).max(1) as usize)
}

impl ForwardingLoop {
    fn run(mut self, inputs: &mpsc::Receiver<ForwarderInput>) -> io::Result<()> {
        let (mut events, mut now) = (Events::with_capacity(1_024), Instant::now());
        let mut can_accept = true;
        while self.stop_at.is_none_or(|at| now < at && !self.connections.is_empty()) {
            let has_room = self.connections.len() < self.connections_max;
            let timeout = if !self.busy.is_empty() || (self.has_waiting_callers && can_accept && has_room) {
                Some(Duration::ZERO)
            } else {
                (!self.connections.is_empty() || self.has_waiting_callers).then(|| self.next_sweep - now)
            };
            match self.poll.poll(&mut events, timeout) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                Ok(()) | Err(_) => now = Instant::now(),
            }
            // A new verdict comes first, so that no further byte reaches a former writer.
            if events.iter().any(|event| event.token() == INPUTS) {
                inputs.try_iter().for_each(|input| self.handle_input(input, now));
            }
            let busy = std::mem::take(&mut self.busy);
            for event in &events {
                match event.token() {
                    LISTENER => self.has_waiting_callers = true,
                    INPUTS => {}
                    Token(token) => self.handle_event(token, event, now),
                }
            }
            busy.into_iter().for_each(|number| self.pump(number, now));
            if now >= self.next_sweep {
                self.sweep(now);
                can_accept = true;
            }
            self.closed.drain(..).for_each(|number| drop(self.connections.remove(number)));
            if self.has_waiting_callers && can_accept {
                can_accept = self.accept(now);
            }
        }
        Ok(())
    }

    /// Returns false after an error that needs time to pass.
    fn accept(&mut self, now: Instant) -> bool {
        for _ in 0..ACCEPTS_PER_TURN {
            if self.connections.len() >= self.connections_max {
                let count = self.connections_max;
                self.complain(now, || {
                    format!(
                        "{count} connections are open, so further ones wait: raise the limit of open files"
                    )
                });
                break;
            }
            let accepted =
                self.listener.as_ref().map_or_else(|| Err(ErrorKind::WouldBlock.into()), TcpListener::accept);
            let token = Token(self.connections.vacant_key() * TOKENS_PER_CONNECTION);
            let registered = |(mut stream, _)| {
                self.poll.registry().register(&mut stream, token, INTEREST).map(|()| stream)
            };
            match accepted.and_then(registered) {
                Ok(stream) => {
                    if self.connections.is_empty() {
                        self.destinations.placer.note_idle();
                    }
                    let dial = Box::new(PendingDial::new(LinkEnd::new(stream), now));
                    let number = self.connections.insert(ProxyConnection::Dialing(dial));
                    self.advance(number, now);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.has_waiting_callers = false;
                    break;
                }
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    self.complain(now, || format!("cannot accept a connection: {error}"));
                    return false;
                }
            }
        }
        true
    }

    fn handle_event(&mut self, token: usize, event: &Event, now: Instant) {
        let (number, attempt) =
            (token / TOKENS_PER_CONNECTION, (token % TOKENS_PER_CONNECTION).checked_sub(1));
        match (self.connections.get_mut(number), attempt) {
            (Some(ProxyConnection::Open(session, _)), None) => session.link.caller.note_event(event),
            (Some(ProxyConnection::Open(session, winner)), Some(attempt)) if attempt == *winner => {
                session.link.server.note_event(event);
            }
            (Some(ProxyConnection::Dialing(dial)), None) => {
                if !dial.note_caller_event(event, now) {
                    self.close(number);
                }
            }
            (Some(ProxyConnection::Dialing(dial)), Some(attempt)) => {
                match dial.note_attempt_event(attempt, event, &self.destinations, now) {
                    Some(server) => self.open(number, attempt, server, now),
                    None => self.advance(number, now),
                }
            }
            (Some(ProxyConnection::Open(..) | ProxyConnection::Closed) | None, _) => {}
        }
        self.pump(number, now);
    }

    fn advance(&mut self, number: usize, now: Instant) {
        let ProxyConnection::Dialing(dial) = &mut self.connections[number] else { return };
        let token = |attempt: usize| Token(number * TOKENS_PER_CONNECTION + 1 + attempt);
        let register =
            |stream: &mut _, attempt| self.poll.registry().register(stream, token(attempt), INTEREST);
        if let Err(why) = dial.advance(&mut self.destinations, &register, now) {
            self.close(number);
            self.complain(now, || format!("resetting new connections: {why}"));
        }
    }

    fn open(&mut self, number: usize, attempt: usize, server: DialedServer, now: Instant) {
        let connection = &mut self.connections[number];
        let ProxyConnection::Dialing(dial) = std::mem::replace(connection, ProxyConnection::Closed) else {
            return;
        };
        let peer = self.peers.share(server.endpoint, &self.destinations.routes, now);
        let link = ByteLink { caller: dial.caller, server: server.end };
        *connection =
            ProxyConnection::Open(Box::new(ProxySession::new(link, peer, server.addresses, now)), attempt);
    }

    fn pump(&mut self, number: usize, now: Instant) {
        let Some(ProxyConnection::Open(session, _)) = self.connections.get_mut(number) else { return };
        match session.link.pump(&mut self.space) {
            ByteLinkState::Busy if !self.busy.contains(&number) => return self.busy.push(number),
            ByteLinkState::Draining if session.is_drained(self.diag.as_ref(), now) => {}
            ByteLinkState::Ended => {}
            ByteLinkState::Waiting | ByteLinkState::Busy | ByteLinkState::Draining => return,
        }
        // The reset that the caller's own has caused may be lost like any other.
        if session.link.caller.is_broken && session.silence.has_begun() {
            self.errands.send(session.as_errand()).ok();
        }
        self.close(number);
    }

    fn close(&mut self, number: usize) {
        self.connections[number] = ProxyConnection::Closed;
        self.closed.push(number);
    }

    fn handle_input(&mut self, input: ForwarderInput, now: Instant) {
        match input {
            ForwarderInput::AgentResponded(None) => return self.destinations.agent_heard = now,
            ForwarderInput::AgentResponded(Some(routes)) => {
                self.peers.edit_verdicts(|peer, verdict| verdict.update(peer, &routes, now));
                self.destinations.placer.note_routes(&routes);
                (self.destinations.routes, self.destinations.agent_heard) = (*routes, now);
            }
            ForwarderInput::AgentFailed => {
                return self.peers.edit_verdicts(|_, verdict| verdict.note_agent_failure());
            }
            ForwarderInput::Resolved(name, addresses) => {
                self.destinations.set_addresses(name, addresses, now)
            }
            ForwarderInput::Tested { peer, tested, accepted, peer_answers } => {
                let balancer = &self.destinations.routes.balancer;
                match &accepted {
                    Some(endpoint) => balancer.note_recovery(endpoint),
                    None => tested.iter().for_each(|endpoint| balancer.note_failure(endpoint)),
                }
                if let Some(peer) = self.peers.get(&peer) {
                    peer.end_test(accepted.as_ref().map(PeerAddress::of), peer_answers, now);
                }
            }
            ForwarderInput::Stop(wait) => (self.listener, self.stop_at) = (None, Some(now + wait)),
        }
        self.sweep(now);
    }

    /// Does all that time or a new verdict can make due.
    fn sweep(&mut self, now: Instant) {
        self.next_sweep = now + SWEEP_EVERY;
        let (mut dialing, mut draining, mut doomed) = (Vec::new(), Vec::new(), Vec::new());
        for (number, connection) in &mut self.connections {
            match connection {
                ProxyConnection::Dialing(_) => dialing.push(number),
                ProxyConnection::Open(session, _) if session.link.server.is_broken => draining.push(number),
                ProxyConnection::Open(session, _) => {
                    draining.extend(session.link.caller.is_broken.then_some(number));
                    session.watch_peer(self.diag.as_ref(), now);
                    let cause = session.peer.reset_cause(&session.silence, number, self.patience, now);
                    doomed.extend(cause.map(|cause| (number, cause)));
                }
                ProxyConnection::Closed => {}
            }
        }
        doomed.into_iter().for_each(|(number, cause)| self.reset(number, cause, now));
        draining.into_iter().for_each(|number| self.pump(number, now));
        dialing.into_iter().for_each(|number| self.advance(number, now));
        self.peers.forget_unused();
    }

    /// Resets a connection, unless it needs a replacement that is not found yet.
    fn reset(&mut self, number: usize, cause: ResetCause, now: Instant) {
        let ProxyConnection::Open(session, _) = &self.connections[number] else { return };
        let (peer, errand) = (Rc::clone(&session.peer), session.as_errand());
        let (server, proven_at) = (session.server(), now - session.silence.age_of_proof());
        let mut replacement = String::new();
        if cause.needs_replacement() {
            match peer.replacement(now) {
                ReplacementState::Found(_)
                    if cause.rests_on_silence() && peer.has_returned_since(proven_at) =>
                {
                    return;
                }
                ReplacementState::Found(found) => replacement = format!("; {found} takes over"),
                ReplacementState::NeedsTest { has_failed } => {
                    return self.test_replacements(&peer, server, has_failed, now);
                }
                ReplacementState::NotYet => return,
            }
        }
        self.close(number);
        if cause == ResetCause::Silent {
            self.destinations.routes.balancer.note_failure(&peer.endpoint);
            self.destinations.placer.release(&peer.address);
        }
        if cause != ResetCause::Standby {
            self.errands.send(errand).ok();
        }
        if peer.note_reset(cause, now) {
            let (address, node, why) = (&peer.address, &peer.endpoint.node, cause.describe(self.patience));
            self.log.line(format!(
                "resetting the connections to {address} on {node}, because {why}{replacement}"
            ));
        }
    }

    /// Tests where a new connection would go if the peer did not accept it.
    fn test_replacements(&mut self, peer: &ProxyPeer, server: SocketAddr, has_failed: bool, now: Instant) {
        let (mut tried, mut candidates) = (vec![peer.endpoint.clone()], Vec::new());
        while tried.len() <= ATTEMPTS_MAX
            && let Some(endpoint) = self.destinations.choose(&tried, now)
            && !tried.iter().any(|other| PeerAddress::of(other) == PeerAddress::of(&endpoint))
        {
            if self.destinations.routes.standing_of(&PeerAddress::of(&endpoint)) != PeerStanding::Hung
                && let Some(Ok(addresses)) = self.destinations.addresses_of(&endpoint, now)
            {
                candidates.extend(addresses.into_iter().map(|address| (endpoint.clone(), address)));
            }
            tried.push(endpoint);
        }
        if !candidates.is_empty() {
            peer.begin_test();
            self.errands
                .send(Errand::TestReplacement(ReplacementTest {
                    peer: peer.address.clone(),
                    server,
                    candidates,
                    has_failed,
                }))
                .ok();
        }
    }

    fn complain(&mut self, now: Instant, line: impl FnOnce() -> String) {
        if self.complained_at.is_none_or(|at| now >= at + COMPLAIN_EVERY) {
            self.complained_at = Some(now);
            self.log.line(line());
        }
    }
}
