//! Finds a server for a new connection, with the choice that `call` makes.
//!
//! A refusal moves on at once. A silent attempt is not given up, because it may only be slow or the only one. Another starts
//! alongside it each second instead, as in RFC 8305. The caller's bytes stay in its socket until one attempt has won.

use super::caller::WaitingCaller;
use super::destinations::{Destinations, leads_to_loopback};
use super::kernel::ConnectionDiag;
use super::link::LinkEnd;
use super::listener::CallerOrigin;
use super::placement::LoadShare;
use super::routes::PeerAddress;
use super::sockets::{begin_handshake, limit_source_ports, nonblocking_socket, prepare};
use super::tally::ConnectionError;
use mio::event::Event;
use mio::net::TcpStream;
use shoal::client::Endpoint;
use shoal::host::os::shortage::prevented_connection;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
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

#[derive(Debug)]
struct DialAttempt {
    stream: TcpStream,
    endpoint: Endpoint,
    target: SocketAddr,
    began: Instant,
    /// The instance counts as failed, so a success clears it.
    is_avoided: bool,
    /// Its silence has been noted.
    is_overdue: bool,
    load: LoadShare,
}

/// A server that has accepted.
pub(super) struct DialedServer {
    pub(super) end: LinkEnd,
    pub(super) endpoint: Endpoint,
    /// The local address and the server's.
    pub(super) addresses: (SocketAddr, SocketAddr),
    pub(super) load: LoadShare,
}

/// Registers the socket of the attempt with this number.
pub(super) type AttemptRegistrar<'a> = &'a dyn Fn(&mut TcpStream, usize) -> io::Result<()>;

/// A caller that has no server yet.
#[derive(Debug)]
pub(super) struct PendingDial {
    pub(super) caller: WaitingCaller,
    /// It is in the forwarder's queue of dials to advance.
    pub(super) is_queued: bool,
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
    pub(super) fn new(caller: LinkEnd, origin: CallerOrigin, now: Instant) -> Self {
        Self {
            caller: WaitingCaller::new(caller, origin, now),
            is_queued: false,
            hoped_at: now,
            attempts: Default::default(),
            tried: Vec::new(),
            unresolved: None,
            last_try: now,
            failure: None,
        }
    }

    /// Returns the server if the attempt has succeeded. Otherwise call [`Self::advance`].
    pub(super) fn note_attempt_event(
        &mut self,
        number: usize,
        event: &Event,
        to: &mut Destinations,
        now: Instant,
    ) -> Option<DialedServer> {
        let attempt = self.attempts[number].as_ref()?;
        let local = match connected_from(&attempt.stream, event) {
            Ok(None) => return None,
            Ok(Some(local)) if local == attempt.target => Err(ErrorKind::ConnectionRefused.into()),
            Ok(Some(local)) => Ok(local),
            Err(error) => Err(error),
        };
        let DialAttempt { stream, endpoint, target, is_avoided, is_overdue, load, .. } =
            self.attempts[number].take()?;
        if local.is_err() && !is_overdue {
            to.tally.note_error(Some(&endpoint), ConnectionError::FailedAttempt);
        }
        let local = local.inspect_err(|error| self.note_failure(&endpoint, target, error, to)).ok()?;
        if is_avoided {
            to.routes.balancer.note_recovery(&endpoint);
        }
        if to.lacks_agent(now) || !to.routes.admits(&PeerAddress::of(&endpoint)) {
            return None;
        }
        to.outage.note_success();
        let mut end = LinkEnd::new(stream);
        end.note_event(event);
        Some(DialedServer { end, endpoint, addresses: (local, target), load })
    }

    fn note_failure(
        &mut self,
        endpoint: &Endpoint,
        target: SocketAddr,
        error: &io::Error,
        to: &mut Destinations,
    ) {
        if !prevented_connection(error, target) {
            to.routes.balancer.note_failure(endpoint);
            to.outage.note_doubt();
        }
        self.failure = Some(format!("cannot connect to {target}: {error}"));
    }

    /// Starts one attempt if that is due, because each can take milliseconds. Returns whether another one may be due at once. The
    /// error says why the caller is to be reset.
    pub(super) fn advance(
        &mut self,
        to: &mut Destinations,
        register: AttemptRegistrar<'_>,
        diag: Option<&ConnectionDiag>,
        now: Instant,
    ) -> Result<bool, String> {
        if to.outage.since().is_some() && self.caller.has_given_up(diag) {
            return Err("a caller has given up its request during an outage, so no server gets it".to_owned());
        }
        for slot in &mut self.attempts {
            // An attempt that completes would count as an empty connection at the server.
            slot.take_if(|attempt| {
                to.lacks_agent(now) || !to.routes.admits(&PeerAddress::of(&attempt.endpoint))
            });
            if let Some(attempt) = slot.as_mut().filter(|attempt| now >= attempt.began + NEXT_ATTEMPT_AFTER)
                && !std::mem::replace(&mut attempt.is_overdue, true)
            {
                to.routes.balancer.note_failure(&attempt.endpoint);
                to.outage.note_doubt();
                to.tally.note_error(Some(&attempt.endpoint), ConnectionError::FailedAttempt);
                attempt.is_avoided = true;
            }
        }
        let needs_another_try = self.pending().all(|attempt| now >= attempt.began + NEXT_ATTEMPT_AFTER)
            && self.try_next(to, register, now)
            && self.pending().all(|attempt| now >= attempt.began + NEXT_ATTEMPT_AFTER);
        // An attempt that is refused soon gives no hope.
        let is_hopeful = |attempt: &DialAttempt| {
            now >= attempt.began + NEXT_ATTEMPT_AFTER
                && to.routes.returns(&PeerAddress::of(&attempt.endpoint))
        };
        if self.pending().any(is_hopeful) {
            self.hoped_at = now;
        }
        if !self.caller.is_overdue(self.hoped_at, diag, now) {
            return Ok(needs_another_try);
        }
        Err(match (self.failure.take(), &self.unresolved, self.pending().next()) {
            _ if to.lacks_agent(now) => to.why_empty(now).to_owned(),
            (_, _, Some(attempt)) => format!("{} does not respond", attempt.target),
            (Some(failure), ..) => failure,
            (None, Some(endpoint), _) => format!("the name server does not respond for {}", endpoint.address),
            (None, ..) => to.why_empty(now).to_owned(),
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
        let Some(addresses) = to.addresses.of(&endpoint, now) else {
            // A name server that hangs must not keep the caller from other instances.
            if now >= self.last_try + NEXT_ATTEMPT_AFTER {
                self.tried.push(endpoint.clone());
                self.last_try = now;
                to.outage.note_doubt();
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
        let mut target = match addresses {
            Ok(addresses) => addresses[tries % addresses.len()],
            Err(why) => {
                self.failure = Some(why);
                to.outage.note_doubt();
                return true;
            }
        };
        if self.caller.origin.is_foreign && leads_to_loopback(target.ip()) {
            let caller = self.caller.origin.address.ip();
            self.failure = Some(format!("{endpoint} may trust local callers, and {caller} is not one"));
            return true;
        }
        target.set_port(to.port_for(&endpoint, self.caller.origin.dialled.map(|dialled| dialled.port())));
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
                let load = to.placer.note_attempt(&endpoint, target.port());
                let is_avoided = to.routes.balancer.begin_try(&endpoint, NEXT_ATTEMPT_AFTER);
                self.attempts[number] = Some(DialAttempt {
                    stream,
                    endpoint,
                    target,
                    began: now,
                    is_avoided,
                    is_overdue: false,
                    load,
                });
            }
            Err(error) => {
                to.tally.note_error(Some(&endpoint), ConnectionError::FailedAttempt);
                self.note_failure(&endpoint, target, &error, to);
            }
        }
        true
    }
}

fn connect(target: SocketAddr) -> io::Result<TcpStream> {
    let socket = nonblocking_socket(target)?;
    prepare(&socket)?;
    // Without a range, the kernel tries all even ports first, which takes milliseconds once those are in TIME_WAIT.
    if limit_source_ports(&socket, 1..=u16::MAX).is_err() {
        // On such a kernel, only this option lets the proxy end an old session whose port this connection has taken.
        socket.set_reuse_address(true)?;
    }
    begin_handshake(&socket, target)?;
    Ok(TcpStream::from_std(socket.into()))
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
