//! A caller that was accepted and has no server yet: how long it waits, and whether its bytes are still to be delivered.
//!
//! During an outage the port accepts nobody, so this matters only for the callers that arrive before the proxy has noticed one.
//! A caller that merely writes believes that its bytes were sent, and would lose them unless they are kept for the next server.
//! A caller that has waited for a response and then closed has given up. It may repeat its request, so delivering that later could
//! execute it twice. The bytes do not say which kind a caller is, so its pauses decide. Between the two clear cases, the bytes are
//! delivered if the outage is short.

use super::kernel::ConnectionDiag;
use super::link::LinkEnd;
use super::listener::CallerOrigin;
use super::outage::OUTAGE_WAIT;
use mio::event::Event;
use std::time::Duration;
use tokio::time::Instant;

/// The longest wait for a silent instance. A direct connection gives up after about as long.
const SILENT_WAIT_MAX: Duration = Duration::from_mins(2);
/// How long the bytes of a caller that merely writes are kept. A kernel repeats sent bytes for about as long.
const ONE_WAY_WAIT_MAX: Duration = Duration::from_mins(15);
/// A caller without a longer pause has waited for nothing.
const PROMPT_WITHIN: Duration = Duration::from_millis(75);
/// A caller that closes this long after its last byte has given up. Most timeouts are a second or longer.
const GIVEN_UP_FROM: Duration = Duration::from_millis(800);
/// A caller that still writes after this long is not waiting for a response.
const ONE_WAY_FROM: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct WaitingCaller {
    pub(super) end: LinkEnd,
    pub(super) origin: CallerOrigin,
    accepted: Instant,
    /// How many bytes it has sent, and when the last ones arrived.
    sent: (u64, Instant),
    /// The time from its last byte to its end.
    final_pause: Option<Duration>,
    /// It has paused between two bytes, or before its end.
    has_paused: bool,
}

impl WaitingCaller {
    pub(super) const fn new(end: LinkEnd, origin: CallerOrigin, now: Instant) -> Self {
        Self { end, origin, accepted: now, sent: (0, now), final_pause: None, has_paused: false }
    }

    /// Returns whether it still needs a server.
    pub(super) fn note_event(&mut self, event: &Event, now: Instant) -> bool {
        self.end.note_event(event);
        let bytes = rustix::io::ioctl_fionread(&self.end.stream).unwrap_or(0);
        if bytes > self.sent.0 {
            self.has_paused |= self.sent.0 > 0 && now > self.sent.1 + PROMPT_WITHIN;
            self.sent = (bytes, now);
        }
        if !self.end.has_ended() {
            return true;
        }
        let is_prompt = *self.final_pause.get_or_insert(now - self.sent.1) <= PROMPT_WITHIN;
        self.has_paused |= !is_prompt;
        if self.end.is_broken {
            return is_prompt && self.sent.0 > 0;
        }
        // Otherwise it has waited for a greeting in vain, and its server would count an empty connection.
        is_prompt || self.sent.0 > 0
    }

    /// Whether it has waited after its last byte, and then closed. Such bytes go only to a service that has had no outage.
    pub(super) fn has_given_up(&self, diag: Option<&ConnectionDiag>) -> bool {
        self.final_pause.is_some_and(|pause| pause >= GIVEN_UP_FROM) && !self.still_reads(diag)
    }

    /// Whether its wait is over. At `hoped_at`, it last waited for a silent instance that lookups return.
    pub(super) fn is_overdue(&self, hoped_at: Instant, diag: Option<&ConnectionDiag>, now: Instant) -> bool {
        let since = if self.end.has_ended() { self.accepted } else { hoped_at };
        if now < since + OUTAGE_WAIT && now < self.accepted + SILENT_WAIT_MAX {
            return false;
        }
        now >= self.accepted + ONE_WAY_WAIT_MAX || !self.merely_writes(diag)
    }

    fn merely_writes(&self, diag: Option<&ConnectionDiag>) -> bool {
        let (bytes, last_at) = self.sent;
        if self.end.has_ended() {
            return bytes > 0 && !self.has_paused && !self.still_reads(diag);
        }
        last_at >= self.accepted + ONE_WAY_FROM
    }

    /// A FIN may only end the request, as with `nc -N`.
    fn still_reads(&self, diag: Option<&ConnectionDiag>) -> bool {
        diag.is_some_and(|diag| diag.has_caller_socket(&self.end.stream, &self.origin))
    }
}
