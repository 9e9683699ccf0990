//! Finds a server for a new connection, with the choice that `call` makes.
//!
//! A refusal moves on at once. A silent attempt is not given up, because it may only be slow or the only one. Another starts
//! alongside it each second instead, as in RFC 8305. The caller's bytes stay in its socket until one attempt has won.

use super::errands::{Errand, ErrandSender};
use super::link::{LinkEnd, prepare};
use super::listener::objection;
use super::placement::ConnectionPlacer;
use super::routes::{PeerAddress, ServiceRoutes, WriterRole};
use mio::event::Event;
use mio::net::TcpStream;
use shoal::client::Endpoint;
use shoal::host::os::shortage::prevented_connection;
use socket2::{Domain, Socket, Type};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::Instant;

/// Attempts at the same time. A further one replaces the oldest.
pub(super) const ATTEMPTS_MAX: usize = 3;
const NEXT_ATTEMPT_AFTER: Duration = Duration::from_secs(1);
/// How soon an instance that has refused is tried again, if there is no other.
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// Further tries wait for that pause too.
const IMMEDIATE_TRIES_MAX: usize = 16;
/// The tries that a waiting caller remembers.
const TRIED_MAX: usize = 48;
/// How long a caller waits after its end, or while no instance that lookups return may still answer.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The longest wait in any case. A direct connection gives up after about as long.
const SILENT_WAIT_MAX: Duration = Duration::from_mins(2);
/// A caller that ends later than this has waited for something. With a reset, it has given up its request. With only a FIN, it has
/// given up waiting for a greeting, and its server would count an empty connection. All other bytes are delivered, because a caller
/// that closes after them may believe that they have been sent.
const PROMPT_END_WITHIN: Duration = Duration::from_millis(250);
/// For how long the agent's last response says who the single writer is.
const WRITER_KNOWN_FOR: Duration = Duration::from_secs(5);
/// For how long new connections share one lookup of a name.
const ADDRESSES_FRESH_FOR: Duration = Duration::from_secs(1);

/// What all new connections choose by.
#[derive(Debug)]
pub(super) struct Destinations {
    pub(super) routes: ServiceRoutes,
    pub(super) agent_heard: Instant,
    pub(super) placer: ConnectionPlacer,
    own: SocketAddr,
    /// The instances whose address is a name.
    names: BTreeMap<String, ResolvedName>,
    errands: ErrandSender,
}

#[derive(Debug, Default)]
struct ResolvedName {
    addresses: Vec<IpAddr>,
    at: Option<Instant>,
    is_asked: bool,
}

impl Destinations {
    pub(super) const fn new(
        routes: ServiceRoutes,
        placer: ConnectionPlacer,
        own: SocketAddr,
        errands: ErrandSender,
        now: Instant,
    ) -> Self {
        Self { routes, agent_heard: now, placer, own, names: BTreeMap::new(), errands }
    }

    /// Whether the writer may have changed unnoticed.
    fn lacks_agent(&self, now: Instant) -> bool {
        self.routes.writer != WriterRole::NotApplicable && now > self.agent_heard + WRITER_KNOWN_FOR
    }

    pub(super) fn choose(&self, tried: &[Endpoint], now: Instant) -> Option<Endpoint> {
        if self.lacks_agent(now) {
            return None;
        }
        self.placer.kept_instance(tried).or_else(|| self.routes.balancer.choose_for_call(tried, false))
    }

    /// The addresses that the proxy may connect to, or why there is none. `None` while the name is being resolved.
    pub(super) fn addresses_of(
        &mut self,
        endpoint: &Endpoint,
        now: Instant,
    ) -> Option<Result<Vec<SocketAddr>, &'static str>> {
        if endpoint.port == 0 {
            return Some(Err("it has no port"));
        }
        let host = endpoint.address.strip_circumfix('[', ']').unwrap_or(&endpoint.address);
        let ips = match host.parse() {
            Ok(ip) => vec![ip],
            Err(_) => self.resolved(host, now)?,
        };
        let mut addresses = Vec::from_iter(ips.into_iter().map(|ip| SocketAddr::new(ip, endpoint.port)));
        let mut why = "its name does not resolve";
        addresses
            .retain(|address| objection(self.own, *address).inspect(|objection| why = objection).is_none());
        Some(if addresses.is_empty() { Err(why) } else { Ok(addresses) })
    }

    fn resolved(&mut self, name: &str, now: Instant) -> Option<Vec<IpAddr>> {
        let known = self.names.entry(name.to_owned()).or_default();
        let is_fresh = known.at.is_some_and(|at| now < at + ADDRESSES_FRESH_FOR);
        if !is_fresh && !std::mem::replace(&mut known.is_asked, true) {
            self.errands.send(Errand::Resolve(name.to_owned())).ok();
        }
        is_fresh.then(|| known.addresses.clone())
    }

    /// A name that does not resolve loses its addresses, because it may have been a writer's.
    pub(super) fn set_addresses(&mut self, name: String, addresses: Vec<IpAddr>, now: Instant) {
        self.names
            .retain(|_, known| known.is_asked || known.at.is_some_and(|at| now < at + ADDRESSES_FRESH_FOR));
        self.names.insert(name, ResolvedName { addresses, at: Some(now), is_asked: false });
    }
}

#[derive(Debug)]
struct DialAttempt {
    stream: TcpStream,
    endpoint: Endpoint,
    target: SocketAddr,
    began: Instant,
    /// The instance counts as failed, so a success clears it.
    is_avoided: bool,
}

/// A server that has accepted.
pub(super) struct DialedServer {
    pub(super) end: LinkEnd,
    pub(super) endpoint: Endpoint,
    /// The local address and the server's.
    pub(super) addresses: (SocketAddr, SocketAddr),
}

/// Registers the socket of the attempt with this number.
pub(super) type AttemptRegistrar<'a> = &'a dyn Fn(&mut TcpStream, usize) -> io::Result<()>;

/// A caller that has no server yet.
#[derive(Debug)]
pub(super) struct PendingDial {
    pub(super) caller: LinkEnd,
    accepted: Instant,
    /// When it last waited for a silent instance that lookups return.
    hoped_at: Instant,
    attempts: [Option<DialAttempt>; ATTEMPTS_MAX],
    tried: Vec<Endpoint>,
    /// The instance whose name is being resolved.
    unresolved: Option<Endpoint>,
    last_try: Instant,
    /// The last instance that has failed, and how.
    failure: Option<String>,
}

impl PendingDial {
    pub(super) fn new(caller: LinkEnd, now: Instant) -> Self {
        Self {
            caller,
            accepted: now,
            hoped_at: now,
            attempts: Default::default(),
            tried: Vec::new(),
            unresolved: None,
            last_try: now,
            failure: None,
        }
    }

    /// Returns whether the caller still waits.
    pub(super) fn note_caller_event(&mut self, event: &Event, now: Instant) -> bool {
        let is_late = !self.caller.has_ended() && now > self.accepted + PROMPT_END_WITHIN;
        self.caller.note_event(event);
        let has_bytes = || self.caller.stream.peek(&mut [0]).is_ok_and(|count| count > 0);
        if self.caller.is_broken {
            !is_late && has_bytes()
        } else {
            !is_late || !self.caller.has_ended() || has_bytes()
        }
    }

    /// Returns the server if the attempt has succeeded. Otherwise call [`Self::advance`].
    pub(super) fn note_attempt_event(
        &mut self,
        number: usize,
        event: &Event,
        to: &Destinations,
        now: Instant,
    ) -> Option<DialedServer> {
        let attempt = self.attempts[number].as_ref()?;
        let local = match connected_from(&attempt.stream, event) {
            Ok(None) => return None,
            Ok(Some(local)) if local == attempt.target => Err(ErrorKind::ConnectionRefused.into()),
            Ok(Some(local)) => Ok(local),
            Err(error) => Err(error),
        };
        let DialAttempt { stream, endpoint, target, is_avoided, .. } = self.attempts[number].take()?;
        let local = local.inspect_err(|error| self.note_failure(&endpoint, target, error, to)).ok()?;
        if is_avoided {
            to.routes.balancer.note_recovery(&endpoint);
        }
        if to.lacks_agent(now) || !to.routes.admits(&PeerAddress::of(&endpoint)) {
            return None;
        }
        let mut end = LinkEnd::new(stream);
        end.note_event(event);
        Some(DialedServer { end, endpoint, addresses: (local, target) })
    }

    fn note_failure(
        &mut self,
        endpoint: &Endpoint,
        target: SocketAddr,
        error: &io::Error,
        to: &Destinations,
    ) {
        if !prevented_connection(error, target) {
            to.routes.balancer.note_failure(endpoint);
        }
        self.failure = Some(format!("cannot connect to {target}: {error}"));
    }

    /// Starts the attempts that are due. The error says why the caller is to be reset.
    pub(super) fn advance(
        &mut self,
        to: &mut Destinations,
        register: AttemptRegistrar<'_>,
        now: Instant,
    ) -> Result<(), String> {
        for slot in &mut self.attempts {
            // An attempt that completes would count as an empty connection at the server.
            slot.take_if(|attempt| {
                to.lacks_agent(now) || !to.routes.admits(&PeerAddress::of(&attempt.endpoint))
            });
            if let Some(attempt) = slot
                .as_mut()
                .filter(|attempt| !attempt.is_avoided && now >= attempt.began + NEXT_ATTEMPT_AFTER)
            {
                to.routes.balancer.note_failure(&attempt.endpoint);
                attempt.is_avoided = true;
            }
        }
        while self.pending().all(|attempt| now >= attempt.began + NEXT_ATTEMPT_AFTER)
            && self.try_next(to, register, now)
        {}
        // An attempt that is refused soon gives no hope.
        let is_hopeful = |attempt: &DialAttempt| {
            now >= attempt.began + NEXT_ATTEMPT_AFTER
                && to.routes.returns(&PeerAddress::of(&attempt.endpoint))
        };
        if self.pending().any(is_hopeful) {
            self.hoped_at = now;
        }
        let waits_since = if self.caller.has_ended() { self.accepted } else { self.hoped_at };
        if now < waits_since + WAIT_MAX && now < self.accepted + SILENT_WAIT_MAX {
            return Ok(());
        }
        Err(match (self.failure.take(), &self.unresolved, self.pending().next()) {
            _ if to.lacks_agent(now) => {
                "the agent does not respond, so the writer may have changed".to_owned()
            }
            (_, _, Some(attempt)) => format!("{} does not respond", attempt.target),
            (Some(failure), ..) => failure,
            (None, Some(endpoint), _) => format!("the name server does not respond for {}", endpoint.address),
            (None, ..) => to.routes.why_empty.clone(),
        })
    }

    fn pending(&self) -> impl Iterator<Item = &DialAttempt> {
        self.attempts.iter().flatten()
    }

    /// Returns whether it has tried an instance, so that another may be worth trying at once.
    fn try_next(&mut self, to: &mut Destinations, register: AttemptRegistrar<'_>, now: Instant) -> bool {
        if self.tried.len() >= TRIED_MAX {
            self.tried.truncate(IMMEDIATE_TRIES_MAX);
        }
        let waited_for = self.unresolved.take();
        let is_still_wanted = |endpoint: &Endpoint| to.routes.admits(&PeerAddress::of(endpoint));
        let Some(endpoint) = waited_for.filter(is_still_wanted).or_else(|| to.choose(&self.tried, now))
        else {
            return false;
        };
        let Some(addresses) = to.addresses_of(&endpoint, now) else {
            // A name server that hangs must not keep the caller from other instances.
            if now >= self.last_try + NEXT_ATTEMPT_AFTER {
                self.tried.push(endpoint.clone());
                self.last_try = now;
                self.failure = Some(format!("the name server does not respond for {}", endpoint.address));
                return true;
            }
            self.unresolved = Some(endpoint);
            return false;
        };
        let tries = self
            .tried
            .iter()
            .filter(|other| (&other.address, other.port) == (&endpoint.address, endpoint.port))
            .count();
        let is_repeated =
            tries >= addresses.as_ref().map_or(1, Vec::len) || self.tried.len() >= IMMEDIATE_TRIES_MAX;
        if is_repeated && now < self.last_try + RETRY_AFTER {
            return false;
        }
        self.last_try = now;
        self.tried.push(endpoint.clone());
        let target = match addresses {
            Ok(addresses) => addresses[tries % addresses.len()],
            Err(why) => {
                self.failure = Some(format!("cannot use {endpoint}, because {why}"));
                return true;
            }
        };
        // The kernel repeats a SYN itself.
        if self.pending().any(|attempt| attempt.target == target) {
            return true;
        }
        let numbers = 0..ATTEMPTS_MAX;
        let number = numbers
            .min_by_key(|number| self.attempts[*number].as_ref().map(|attempt| attempt.began))
            .unwrap_or(0);
        match connect(target).and_then(|mut stream| register(&mut stream, number).map(|()| stream)) {
            Ok(stream) => {
                to.placer.note_attempt(&endpoint);
                let is_avoided = to.routes.balancer.begin_try(&endpoint, NEXT_ATTEMPT_AFTER);
                self.attempts[number] =
                    Some(DialAttempt { stream, endpoint, target, began: now, is_avoided });
            }
            Err(error) => self.note_failure(&endpoint, target, &error, to),
        }
        true
    }
}

fn connect(target: SocketAddr) -> io::Result<TcpStream> {
    let socket = nonblocking_socket(target)?;
    prepare(&socket)?;
    begin_handshake(&socket, target)?;
    Ok(TcpStream::from_std(socket.into()))
}

pub(super) fn nonblocking_socket(target: SocketAddr) -> io::Result<Socket> {
    cfg_select! {
        target_os = "linux" => { Socket::new(Domain::for_address(target), Type::STREAM.nonblocking(), None) }
        _ => {
            let socket = Socket::new(Domain::for_address(target), Type::STREAM, None)?;
            socket.set_nonblocking(true).map(|()| socket)
        }
    }
}

pub(super) fn begin_handshake(socket: &Socket, target: SocketAddr) -> io::Result<()> {
    match socket.connect(&target.into()) {
        Err(error) if error.raw_os_error() != Some(nix::libc::EINPROGRESS) => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// The local address, or `None` while the handshake goes on. A server that has sent something and then reset the connection has
/// accepted it: its bytes, such as "too many clients", are for the caller.
fn connected_from(stream: &TcpStream, event: &Event) -> io::Result<Option<SocketAddr>> {
    if event.is_error() || event.is_write_closed() {
        stream
            .peek(&mut [0])
            .and_then(|count| if count > 0 { Ok(()) } else { Err(ErrorKind::ConnectionReset.into()) })?;
    } else if stream.peer_addr().is_err() {
        return Ok(None);
    }
    stream.local_addr().map(Some)
}
