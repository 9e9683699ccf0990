//! Tells a running server from a frozen one.
//!
//! The kernel completes handshakes for a frozen process. So a deputy shuts down the sending side of its connection, and waits.
//! Nearly every server responds to that with a byte, EOF or a reset, whatever its protocol. A busy server does so late, because
//! the connection waits in its queue. The deadlines therefore grow by the time that its last sign of life took.
//!
//! That extra time is at most 10 s, and a late sign of life counts at once.

use super::queue::CHECK_EVERY;
use crate::core::config::Config;
use crate::model::Instant;
use crate::wire::port_report::ServerState;
use std::time::Duration;

/// Leaves time to retransmit a lost packet twice.
const MUTE_AFTER: Duration = Duration::from_secs(1);
/// If a server freezes together with its agent, this is the longest wait with which a standby still takes over within 10 s. A
/// server that freezes later is noticed only by the next check.
const HUNG_AFTER: Duration = Duration::from_secs(7);

/// One deputy's wait for signs of life at one open port.
#[derive(Debug, Default)]
pub(super) struct ServerWait {
    state: ServerState,
    /// The first handshake since the last sign of life.
    since: Option<Instant>,
    lag: Duration,
}

impl ServerWait {
    pub(super) const fn state(&self) -> ServerState {
        self.state
    }

    /// When to call [`Self::handle_timeout`].
    pub(super) fn next(&self) -> Option<Instant> {
        let patience = match self.state {
            ServerState::Pending | ServerState::Unwatched | ServerState::Alive => MUTE_AFTER,
            ServerState::Mute => HUNG_AFTER,
            ServerState::Hung => return None,
        };
        Some(self.since? + self.lag + patience)
    }

    pub(super) fn begin(&mut self, now: Instant) {
        self.since.get_or_insert(now);
    }

    pub(super) fn end(&mut self, state: ServerState, now: Instant) {
        self.state = state;
        if let Some(since) = self.since.take() {
            // A longer wait was a freeze, and not a queue.
            self.lag = if now.since(since) < CHECK_EVERY { now.since(since) } else { Duration::ZERO };
        }
    }

    pub(super) fn handle_timeout(&mut self, config: &Config, now: Instant) {
        let Some(due) = self.next().filter(|due| *due <= now) else { return };
        if config.is_stall(now.since(due)) {
            // The sign of life may be waiting to be read.
            self.since = Some(now);
        } else if self.state == ServerState::Mute {
            self.state = ServerState::Hung;
        } else {
            self.state = ServerState::Mute;
        }
    }
}
