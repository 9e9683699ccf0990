//! The loop that owns every connection to one service. It is a plain epoll loop, because a task for each would take several times the memory.
//!
//! Open connections come first in each turn. New ones then get a fixed time, because one `connect` can take milliseconds.

use super::budget::ConnectionBudget;
use super::channel::{InheritedService, ProxyOrder};
use super::destinations::Destinations;
use super::dial::{ATTEMPTS_MAX, DialedServer, PendingDial};
use super::errands::ErrandSender;
use super::failover::Failovers;
use super::inputs::{ForwarderInput, ForwarderInputs, TurnCounter};
use super::kernel::ConnectionDiag;
use super::link::{ByteLinkState, LinkEnd};
use super::listener::{PORT_KEPT_FOR, PortAdmission, ProxyListener};
use super::log::ProxyLog;
use super::outage::OUTAGE_WAIT;
use super::peers::ProxyPeers;
use super::placement::ConnectionPlacer;
use super::routes::{PeerAddress, ServiceRoutes};
use super::session::{ProxySession, SWEEP_EVERY};
use super::tally::{ConnectionError, ServiceTally};
use super::transfer::TransferSpace;
use mio::event::Event;
use mio::{Events, Interest, Poll, Token, Waker};
use shoal::host::os::sock_diag::SocketDiag;
use shoal_types::ConnectionPlacement;
use slab::Slab;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The listener's sockets have this token and the next.
const LISTENER: Token = Token(usize::MAX - 2);
const INPUTS: Token = Token(usize::MAX - 3);
/// A connection has a token for its caller, and one for each attempt. The winner keeps its token.
const TOKENS_PER_CONNECTION: usize = 1 + ATTEMPTS_MAX;
const INTEREST: Interest = cfg_select! {
    target_os = "linux" => Interest::READABLE.add(Interest::WRITABLE).add(Interest::PRIORITY),
    _ => Interest::READABLE.add(Interest::WRITABLE),
};
/// The time for new connections in each turn.
const DIALING_PER_TURN: Duration = Duration::from_millis(1);
/// A lasting trouble is logged this often.
const COMPLAIN_EVERY: Duration = Duration::from_secs(30);

enum ProxyConnection {
    Dialing(Box<PendingDial>),
    /// With the number of the attempt that has won.
    Open(Box<ProxySession>, usize),
    /// It keeps its number until the events that were read with its own are handled.
    Closed,
}

/// What the caller has chosen. It wins over the options of the service's owner.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ForwardingRules {
    /// Lengthens the waits for a peer that is silent, hangs or fails its check.
    pub(crate) patience: Option<Duration>,
    pub(crate) placement: Option<ConnectionPlacement>,
}

/// What a forwarder starts with.
pub(super) struct ForwarderPlan {
    pub(super) listener: ProxyListener,
    /// Sees the listener's sockets, if the host's sock_diag does not.
    pub(super) private_diag: Option<SocketDiag>,
    pub(super) routes: ServiceRoutes,
    pub(super) rules: ForwardingRules,
    pub(super) inherited: InheritedService,
    pub(super) budget: ConnectionBudget,
    pub(super) tally: ServiceTally,
    pub(super) log: ProxyLog,
}

#[derive(Debug, Clone, Copy)]
struct StopDeadlines {
    port: Instant,
    connections: Instant,
}

struct Forwarder {
    poll: Poll,
    listener: ProxyListener,
    /// False after an error that needs time to pass.
    can_accept: bool,
    connections: Slab<ProxyConnection>,
    budget: ConnectionBudget,
    /// Those that need another turn, and those whose numbers can be freed.
    busy: Vec<usize>,
    closed: Vec<usize>,
    /// The dials that may have an attempt to start.
    due_dials: VecDeque<usize>,
    destinations: Destinations,
    peers: ProxyPeers,
    failovers: Failovers,
    space: TransferSpace,
    /// `None` where the kernel does not say what a peer has acknowledged.
    diag: Option<ConnectionDiag>,
    log: ProxyLog,
    complained_at: Option<Instant>,
    outage_report: OutageReport,
    next_sweep: Instant,
    stop: Option<StopDeadlines>,
}

/// What the log has said about the current outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OutageReport {
    Nothing,
    /// The command has explained why the proxy starts without an instance.
    AtStart,
    Logged,
}

/// Starts the forwarding thread. The port is in its first state when this returns. The receiver gets the thread's result.
pub(super) fn start(
    mut plan: ForwarderPlan,
    errands: ErrandSender,
) -> io::Result<(ForwarderInputs, oneshot::Receiver<io::Result<ServiceTally>>)> {
    let (poll, (sender, inputs)) = (Poll::new()?, mpsc::channel());
    let handle = ForwarderInputs {
        sender,
        waker: Arc::new(Waker::new(poll.registry(), INPUTS)?),
        turns: TurnCounter::default(),
    };
    let is_down = plan.routes.candidates.is_empty() || plan.inherited.down_for.is_some();
    let state = if is_down { PortAdmission::Waiting } else { PortAdmission::Open };
    plan.listener.set_state(state).map_err(io::Error::other)?;
    plan.listener.register(poll.registry(), LISTENER)?;
    let ((ended, result), turns) = (oneshot::channel(), handle.turns.clone());
    let run = move || Forwarder::new(poll, plan, errands).run(&inputs, &turns);
    std::thread::Builder::new().name("shoal-forward".to_owned()).spawn(move || drop(ended.send(run())))?;
    Ok((handle, result))
}

impl Forwarder {
    fn new(poll: Poll, plan: ForwarderPlan, errands: ErrandSender) -> Self {
        let ForwarderPlan { listener, private_diag, routes, rules, inherited, budget, tally, log } = plan;
        let (now, diag) = (Instant::now(), SocketDiag::open());
        // gVisor lacks this socket, which tells it from Linux.
        let space = TransferSpace::new(diag.is_ok());
        let diag = diag.and_then(|diag| ConnectionDiag::new(diag, private_diag, listener.addresses()[0]));
        if let Err(error) = &diag {
            log.line(format!(
                "cannot ask the kernel about connections, so those to a silent host end only after 15 minutes: {error}"
            ));
        }
        let outage_report =
            if routes.candidates.is_empty() { OutageReport::AtStart } else { OutageReport::Nothing };
        let placer = ConnectionPlacer::new(rules.placement, inherited.kept.as_ref(), &routes);
        let mut destinations =
            Destinations::new(routes, placer, tally, listener.own_addresses(), errands.clone(), now);
        if let Some(down_for) = inherited.down_for {
            destinations.watch_for_outage(now);
            destinations.outage.inherit_outage(now - down_for.min(OUTAGE_WAIT));
        }
        Self {
            poll,
            listener,
            can_accept: true,
            connections: Slab::new(),
            budget,
            busy: Vec::new(),
            closed: Vec::new(),
            due_dials: VecDeque::new(),
            destinations,
            peers: ProxyPeers::default(),
            failovers: Failovers { patience: rules.patience, errands, log: log.clone() },
            space,
            diag: diag.ok(),
            log,
            complained_at: None,
            outage_report,
            next_sweep: now,
            stop: None,
        }
    }

    /// Returns once the proxy has stopped, or has retired and has no connection left.
    fn run(
        mut self,
        inputs: &mpsc::Receiver<ForwarderInput>,
        turns: &TurnCounter,
    ) -> io::Result<ServiceTally> {
        let (mut events, mut now) = (Events::with_capacity(1_024), Instant::now());
        loop {
            self.update_port(now);
            let is_done = self.listener.is_closed() && self.connections.is_empty();
            if is_done || self.stop.is_some_and(|stop| now >= stop.connections) {
                self.report_undelivered_callers();
                return Ok(self.finish(now));
            }
            let timeout = self.next_turn(now).map(|at| at - now);
            self.budget.publish(self.connections.len());
            turns.advance();
            let polled = self.poll.poll(&mut events, timeout);
            turns.advance();
            match polled {
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                Ok(()) | Err(_) => now = Instant::now(),
            }
            if events.iter().any(|event| event.token() == INPUTS) {
                inputs.try_iter().for_each(|input| self.handle_input(input, now));
                // A new verdict comes first, so that no further byte reaches a former writer.
                self.sweep_if_due(now);
            }
            let busy = std::mem::take(&mut self.busy);
            for event in &events {
                match event.token() {
                    INPUTS => {}
                    Token(token) if token >= LISTENER.0 => self.listener.note_event(token - LISTENER.0),
                    Token(token) => self.handle_event(token, event, now),
                }
            }
            busy.into_iter().for_each(|number| self.pump(number, now));
            self.sweep_if_due(now);
            self.free_closed();
            now = self.serve_new_connections(now);
        }
    }

    /// Resets the connections that are left.
    fn finish(mut self, now: Instant) -> ServiceTally {
        for connection in self.connections.drain() {
            let endpoint = match &connection {
                ProxyConnection::Open(session, _) => Some(&session.peer.endpoint),
                ProxyConnection::Dialing(_) => None,
                ProxyConnection::Closed => continue,
            };
            self.destinations.tally.note_error(endpoint, ConnectionError::ProxyReset("stop"));
        }
        self.destinations.tally.note_refusing(false, now);
        self.copy_tally(now)
    }

    fn copy_tally(&mut self, now: Instant) -> ServiceTally {
        let to = &mut self.destinations;
        let why = to.outage.last_failure().unwrap_or_else(|| to.why_empty(now)).to_owned();
        to.tally.update(&self.peers, (&to.routes, &why), now);
        to.tally.clone()
    }

    fn report_undelivered_callers(&self) {
        let connections = self.connections.iter().map(|(_, connection)| connection);
        let count =
            connections.filter(|connection| matches!(connection, ProxyConnection::Dialing(_))).count();
        if count > 0 {
            self.log.line(format!(
                "stopping, so no server gets the bytes of the callers that still wait for one: {count}"
            ));
        }
    }

    /// `None` if only an event can bring work.
    fn next_turn(&self, now: Instant) -> Option<Instant> {
        if !self.busy.is_empty() || !self.due_dials.is_empty() || self.has_acceptable_caller() {
            return Some(now);
        }
        let is_port_pending = self.listener.has_callers() || self.listener.state().is_none();
        if !self.connections.is_empty() || is_port_pending || self.destinations.outage.needs_time(now) {
            return Some(self.next_sweep);
        }
        self.destinations.writer_known_until().filter(|until| *until > now)
    }

    /// Makes the port follow the service's outages, and closes it for a stop.
    fn update_port(&mut self, now: Instant) {
        if self.listener.is_closed() {
            return self.destinations.tally.note_refusing(false, now);
        }
        self.destinations.watch_for_outage(now);
        self.report_outage(now);
        let wanted = self.destinations.outage.port_state(now);
        self.destinations.tally.note_refusing(wanted != PortAdmission::Open, now);
        if self.stop.is_some_and(|stop| {
            now >= stop.port || self.connections.is_empty() || wanted != PortAdmission::Open
        }) {
            // A caller that arrives from now on repeats its SYN, which a successor can answer.
            self.set_port_state(PortAdmission::Waiting, now);
            self.accept_queued_callers(now);
            self.listener.close(self.poll.registry());
        } else if self.listener.state() != Some(wanted) {
            self.set_port_state(wanted, now);
            if self.listener.state() == Some(PortAdmission::Open) {
                // The callers that were accepted earlier must not wait for a timer.
                self.next_sweep = now;
            }
        }
    }

    fn set_port_state(&mut self, state: PortAdmission, now: Instant) {
        self.accept_queued_callers(now);
        if let Err(why) = self.listener.set_state(state) {
            self.complain(now, || why);
        }
    }

    /// Logs an outage that callers' waiting no longer hides, and its end.
    fn report_outage(&mut self, now: Instant) {
        let to = &self.destinations;
        match (to.outage.since(), self.outage_report) {
            (None, OutageReport::AtStart | OutageReport::Logged) => {
                self.outage_report = OutageReport::Nothing;
                self.log.line("an instance accepts connections, so callers are served".to_owned());
            }
            (Some(since), OutageReport::Nothing | OutageReport::AtStart) if now >= since + OUTAGE_WAIT => {
                self.outage_report = OutageReport::Logged;
                let why = to.outage.last_failure().unwrap_or_else(|| to.why_empty(now));
                self.log.line(format!("accepting no new connections: {why}"));
            }
            (None, OutageReport::Nothing) | (Some(_), _) => {}
        }
    }

    /// Accepts and dials in turn, until nothing is left or the turn's time is up. Returns the time after that.
    fn serve_new_connections(&mut self, mut now: Instant) -> Instant {
        let mut deadline = None;
        while !self.due_dials.is_empty() || self.listener.has_callers() {
            now = Instant::now();
            if now >= *deadline.get_or_insert(now + DIALING_PER_TURN) {
                break;
            }
            let due = self.due_dials.pop_front();
            if let Some(number) = due {
                self.advance(number, now);
            }
            match self.accept(now) {
                Some(number) => self.advance(number, now),
                None if due.is_none() => break,
                None => {}
            }
        }
        self.free_closed();
        now
    }

    fn has_acceptable_caller(&self) -> bool {
        self.listener.has_callers() && self.can_accept && self.budget.has_room(self.connections.len())
    }

    /// These callers have completed their handshakes, so they may have written already.
    fn accept_queued_callers(&mut self, now: Instant) {
        self.listener.expect_callers();
        while let Some(number) = self.accept(now) {
            self.queue_dial(number);
        }
    }

    /// Returns the number of the new connection.
    fn accept(&mut self, now: Instant) -> Option<usize> {
        if !self.listener.has_callers() || !self.can_accept {
            return None;
        }
        let count = self.connections.len();
        if !self.budget.has_room(count) {
            if self.may_complain(now) {
                let line = format!(
                    "{count} connections are open, so further ones wait: raise the limit of open files"
                );
                self.log.problem("files", line);
            }
            return None;
        }
        let token = Token(self.connections.vacant_key() * TOKENS_PER_CONNECTION);
        let registered = |(mut stream, origin)| {
            self.poll.registry().register(&mut stream, token, INTEREST).map(|()| (stream, origin))
        };
        match self.listener.accept().transpose()?.and_then(registered) {
            Ok((stream, origin)) => {
                if self.connections.is_empty() {
                    self.destinations.placer.note_idle();
                }
                let dial = Box::new(PendingDial::new(LinkEnd::new(stream), origin, now));
                Some(self.connections.insert(ProxyConnection::Dialing(dial)))
            }
            Err(error) => {
                self.can_accept = false;
                self.complain(now, || format!("cannot accept a connection: {error}"));
                None
            }
        }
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
                if !dial.caller.note_event(event, now) {
                    self.close(number);
                } else if dial.caller.end.has_ended() {
                    self.queue_dial(number);
                }
            }
            (Some(ProxyConnection::Dialing(dial)), Some(attempt)) => {
                match dial.note_attempt_event(attempt, event, &mut self.destinations, now) {
                    Some(server) => self.open(number, attempt, server, now),
                    None => self.queue_dial(number),
                }
            }
            (Some(ProxyConnection::Open(..) | ProxyConnection::Closed) | None, _) => {}
        }
        self.pump(number, now);
    }

    fn queue_dial(&mut self, number: usize) {
        if let Some(ProxyConnection::Dialing(dial)) = self.connections.get_mut(number)
            && !std::mem::replace(&mut dial.is_queued, true)
        {
            self.due_dials.push_back(number);
        }
    }

    fn advance(&mut self, number: usize, now: Instant) {
        let Some(ProxyConnection::Dialing(dial)) = self.connections.get_mut(number) else { return };
        dial.is_queued = false;
        let token = |attempt: usize| Token(number * TOKENS_PER_CONNECTION + 1 + attempt);
        let register =
            |stream: &mut _, attempt| self.poll.registry().register(stream, token(attempt), INTEREST);
        match dial.advance(&mut self.destinations, &register, self.diag.as_ref(), now) {
            Ok(true) => self.queue_dial(number),
            Ok(false) => {}
            Err(why) => {
                self.close(number);
                self.destinations.tally.note_error(None, ConnectionError::ProxyReset("no-instance"));
                self.complain(now, || format!("resetting new connections: {why}"));
            }
        }
    }

    fn open(&mut self, number: usize, attempt: usize, server: DialedServer, now: Instant) {
        let connection = &mut self.connections[number];
        let ProxyConnection::Dialing(dial) = std::mem::replace(connection, ProxyConnection::Closed) else {
            return;
        };
        let caller = (&dial.caller.end.stream, &dial.caller.origin);
        self.destinations.tally.note_open(&server.endpoint, caller, self.diag.as_ref());
        let session =
            ProxySession::new(dial.caller.end, server, &mut self.peers, &self.destinations.routes, now);
        *connection = ProxyConnection::Open(Box::new(session), attempt);
    }

    fn pump(&mut self, number: usize, now: Instant) {
        let Some(ProxyConnection::Open(session, _)) = self.connections.get_mut(number) else { return };
        let had_lost_reader = session.link.has_lost_its_reader();
        let state = session.link.pump(&mut self.space);
        if session.link.has_server_aborted() && !std::mem::replace(&mut session.is_reset_counted, true) {
            self.destinations.tally.note_error(Some(&session.peer.endpoint), ConnectionError::ServerReset);
        }
        if !had_lost_reader && session.link.has_lost_its_reader() {
            // Such a caller reconnects and writes without waiting for a response, so it must not be the one that finds an outage.
            self.destinations.outage.note_doubt();
        }
        match state {
            ByteLinkState::Busy if !self.busy.contains(&number) => return self.busy.push(number),
            ByteLinkState::Draining if session.is_drained(self.diag.as_ref(), now) => {}
            ByteLinkState::Ended => {}
            ByteLinkState::Waiting | ByteLinkState::Busy | ByteLinkState::Draining => return,
        }
        // The reset that the caller's own has caused may be lost like any other.
        if session.link.caller.is_broken && session.silence.has_begun() {
            self.failovers.errands.send(session.as_errand()).ok();
        }
        self.close(number);
    }

    fn close(&mut self, number: usize) {
        self.connections[number] = ProxyConnection::Closed;
        self.closed.push(number);
        self.destinations.tally.note_change();
    }

    fn free_closed(&mut self) {
        self.closed.drain(..).for_each(|number| drop(self.connections.remove(number)));
    }

    fn handle_input(&mut self, input: ForwarderInput, now: Instant) {
        match input {
            ForwarderInput::AgentResponded(None) => return self.destinations.agent_heard = now,
            ForwarderInput::AgentResponded(Some(routes)) => {
                self.peers.edit_verdicts(|peer, verdict| verdict.update(peer, &routes, now));
                self.destinations.placer.note_routes(&routes);
                self.destinations.tally.note_change();
                (self.destinations.routes, self.destinations.agent_heard) = (*routes, now);
            }
            ForwarderInput::AgentFailed => {
                return self.peers.edit_verdicts(|_, verdict| verdict.note_agent_failure());
            }
            ForwarderInput::Resolved(name, addresses) => {
                self.destinations.addresses.note_resolved(name, addresses, now);
            }
            ForwarderInput::InstanceTested(number, result) => {
                return self.destinations.note_test(number, result, now);
            }
            ForwarderInput::ReplacementTested { peer, tested, accepted, peer_answer } => {
                let balancer = &self.destinations.routes.balancer;
                match &accepted {
                    Some(endpoint) => balancer.note_recovery(endpoint),
                    None => tested.iter().for_each(|endpoint| balancer.note_failure(endpoint)),
                }
                if let Some(peer) = self.peers.get(&peer) {
                    peer.end_test(accepted.as_ref().map(PeerAddress::of), peer_answer, now);
                }
            }
            ForwarderInput::Order(ProxyOrder::Lead) => self.listener.forget_state(),
            ForwarderInput::Order(ProxyOrder::Retire) => self.listener.close(self.poll.registry()),
            ForwarderInput::Order(ProxyOrder::Stop(wait)) => {
                if self.stop.is_none_or(|earlier| now + wait < earlier.connections) {
                    let (port, connections) = (now + wait.min(PORT_KEPT_FOR), now + wait);
                    self.stop = Some(StopDeadlines { port, connections });
                }
            }
            ForwarderInput::Alone => self.destinations.placer.end_inheritance(),
            ForwarderInput::RetireIfIdle(respond) => {
                if self.connections.is_empty() {
                    self.listener.close(self.poll.registry());
                }
                respond.send(self.connections.is_empty()).ok();
                return;
            }
            ForwarderInput::CopyTally(respond) => return drop(respond.send(self.copy_tally(now))),
            ForwarderInput::Describe(respond) => {
                let to = &self.destinations;
                let service = InheritedService {
                    has_instances: !to.routes.candidates.is_empty(),
                    down_for: to.outage.since().map(|since| now - since),
                    kept: to
                        .placer
                        .kept_address()
                        .filter(|_| !self.connections.is_empty() || to.placer.is_inherited()),
                };
                return drop(respond.send(service));
            }
        }
        self.next_sweep = now;
    }

    /// Does all that time or a new verdict can make due.
    fn sweep_if_due(&mut self, now: Instant) {
        if now < self.next_sweep {
            return;
        }
        (self.next_sweep, self.can_accept) = (now + SWEEP_EVERY, true);
        let (mut dialing, mut draining, mut doomed) = (Vec::new(), Vec::new(), Vec::new());
        for (number, connection) in &mut self.connections {
            match connection {
                ProxyConnection::Dialing(_) => dialing.push(number),
                ProxyConnection::Open(session, _) if session.link.server.is_broken => {
                    session.ignore_caller(false);
                    draining.push(number);
                }
                ProxyConnection::Open(session, _) => {
                    draining.extend(session.link.caller.is_broken.then_some(number));
                    session.watch_peer(self.diag.as_ref(), now);
                    if self.failovers.ends(session, number, &mut self.destinations, now) {
                        doomed.push(number);
                    }
                }
                ProxyConnection::Closed => {}
            }
        }
        doomed.into_iter().for_each(|number| self.close(number));
        draining.into_iter().for_each(|number| self.pump(number, now));
        dialing.into_iter().for_each(|number| self.queue_dial(number));
        self.peers.forget_unused();
    }

    fn complain(&mut self, now: Instant, line: impl FnOnce() -> String) {
        if self.may_complain(now) {
            self.log.line(line());
        }
    }

    fn may_complain(&mut self, now: Instant) -> bool {
        self.complained_at.take_if(|at| now >= *at + COMPLAIN_EVERY);
        let may = self.complained_at.is_none();
        self.complained_at.get_or_insert(now);
        may
    }
}
