//! A caller that was accepted and has no server yet: how long it waits, and whether its bytes are still to be delivered.
//!
//! During an outage the port accepts nobody, so this matters only for the callers that arrive before the proxy has noticed one.
//! A caller that merely writes believes that its bytes were sent, and would lose them unless they are kept for the next server.
//! A caller that has waited for a response and then closed has given up. It may repeat its request, so delivering that later could
//! execute it twice.

use super::link::LinkEnd;
use super::outage::OUTAGE_WAIT;
use mio::event::Event;
use shoal::host::os::sock_diag::SocketDiag;
use std::time::Duration;
use tokio::time::Instant;

/// The longest wait for a silent instance. A direct connection gives up after about as long.
const SILENT_WAIT_MAX: Duration = Duration::from_mins(2);
/// How long the bytes of a caller that merely writes are kept. A kernel repeats sent bytes for about as long.
const ONE_WAY_WAIT_MAX: Duration = Duration::from_mins(15);
/// A caller that ends later than this after its last byte has waited for something.
const PROMPT_END_WITHIN: Duration = Duration::from_millis(75);
/// A caller that still writes after this long is not waiting for a response.
const ONE_WAY_FROM: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct WaitingCaller {
    pub(super) end: LinkEnd,
    accepted: Instant,
    /// How many bytes it has sent, and when the last ones arrived.
    sent: (u64, Instant),
    has_given_up: bool,
}

impl WaitingCaller {
    pub(super) const fn new(end: LinkEnd, now: Instant) -> Self {
        Self { end, accepted: now, sent: (0, now), has_given_up: false }
    }

    /// Returns whether it still needs a server.
    pub(super) fn note_event(&mut self, event: &Event, now: Instant) -> bool {
        let had_ended = self.end.has_ended();
        self.end.note_event(event);
        let bytes = rustix::io::ioctl_fionread(&self.end.stream).unwrap_or(0);
        if bytes > self.sent.0 {
            self.sent = (bytes, now);
        }
        self.has_given_up |= !had_ended && self.end.has_ended() && now > self.sent.1 + PROMPT_END_WITHIN;
        if self.end.is_broken {
            return !self.has_given_up && self.sent.0 > 0;
        }
        // It has waited for a greeting in vain, and its server would count an empty connection.
        !self.has_given_up || self.sent.0 > 0
    }

    /// Whether it has waited after its last byte, and then closed. Such bytes go only to a service that has had no outage.
    pub(super) const fn has_given_up(&self) -> bool {
        self.has_given_up
    }

    /// Whether its wait is over. At `hoped_at`, it last waited for a silent instance that lookups return.
    pub(super) fn is_overdue(&self, hoped_at: Instant, diag: Option<&SocketDiag>, now: Instant) -> bool {
        let since = if self.has_given_up { self.accepted } else { hoped_at };
        if now < since + OUTAGE_WAIT && now < self.accepted + SILENT_WAIT_MAX {
            return false;
        }
        now >= self.accepted + ONE_WAY_WAIT_MAX || !self.merely_writes(diag)
    }

    fn merely_writes(&self, diag: Option<&SocketDiag>) -> bool {
        let (stream, (bytes, last_at)) = (&self.end.stream, self.sent);
        if bytes == 0 || self.has_given_up {
            return false;
        }
        // A FIN may only end the request, as with `nc -N`.
        let still_reads = || diag?.is_open(stream.peer_addr().ok()?, stream.local_addr().ok()?).ok();
        last_at >= self.accepted + ONE_WAY_FROM || (self.end.has_ended() && still_reads() != Some(true))
    }
}
