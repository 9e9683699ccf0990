//! An open connection, with what the proxy knows about its server.
//!
//! A caller that waits for a response sends nothing, so only keepalive probes show that its server is gone. They also replace the
//! caller's own, which reach only the proxy. They never end a connection: a direct one would outlast a cut that they notice.

use super::errands::Errand;
use super::link::ByteLink;
use super::peers::ProxyPeer;
use super::routes::PeerStanding;
use super::silence::PeerSilence;
use shoal::host::os::probe_without_giving_up;
use shoal::host::os::sock_diag::SocketDiag;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;

pub(super) const SWEEP_EVERY: Duration = Duration::from_millis(125);
/// How long a connection is idle before a probe, and how often the result is read, while lookups return the peer and otherwise.
const CALM_IDLE: Duration = Duration::from_secs(5);
const ALERT_IDLE: Duration = Duration::from_secs(1);
/// A shorter connection needs no probes, which saves their system calls.
const PROBED_FROM_AGE: Duration = Duration::from_millis(500);
/// After a server's reset, a caller that takes no byte for this long loses the rest. It may be blocked in a write.
const DRAIN_STALL_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct ProxySession {
    pub(super) link: ByteLink,
    pub(super) peer: Rc<ProxyPeer>,
    pub(super) silence: PeerSilence,
    /// The local address and the server's.
    addresses: (SocketAddr, SocketAddr),
    /// The idle time that the socket has.
    probed_after: Option<Duration>,
    /// The last sample, or else the start. While the caller is drained, its last progress.
    sampled_at: Instant,
    /// What was left for the caller then.
    undelivered: Option<(usize, u32)>,
}

impl ProxySession {
    pub(super) fn new(
        link: ByteLink,
        peer: Rc<ProxyPeer>,
        addresses: (SocketAddr, SocketAddr),
        now: Instant,
    ) -> Self {
        Self {
            link,
            peer,
            silence: PeerSilence::default(),
            addresses,
            probed_after: None,
            sampled_at: now,
            undelivered: None,
        }
    }

    /// Updates the silence if that is due.
    pub(super) fn watch_peer(&mut self, diag: Option<&SocketDiag>, now: Instant) {
        let idle =
            if self.peer.verdict.get().standing == PeerStanding::Returned { CALM_IDLE } else { ALERT_IDLE };
        let (elapsed, server) = (now - self.sampled_at, &mut self.link.server);
        let is_due = match self.probed_after {
            _ if self.silence.has_begun() || server.is_awaited => elapsed >= SWEEP_EVERY / 2,
            None => elapsed >= PROBED_FROM_AGE,
            Some(known) => known != idle || elapsed >= idle,
        };
        if !is_due {
            return;
        }
        if self.probed_after.replace(idle) != Some(idle) {
            probe_without_giving_up(&server.stream, idle).ok();
        }
        let progress =
            diag.and_then(|diag| diag.progress(self.addresses.0, self.addresses.1).ok()?).unwrap_or_default();
        self.silence.note(progress, elapsed);
        (self.sampled_at, server.is_awaited) = (now, false);
    }

    /// Whether the caller has all that the server sent before its reset, or takes no more.
    pub(super) fn is_drained(&mut self, diag: Option<&SocketDiag>, now: Instant) -> bool {
        let stream = &self.link.caller.stream;
        let queued =
            || Some(diag?.progress(stream.local_addr().ok()?, stream.peer_addr().ok()?).ok()??.queued);
        let (backlog, queued) = (self.link.backlog_for_caller(), queued().unwrap_or(0));
        let left = Some((backlog.unwrap_or(0), queued));
        if std::mem::replace(&mut self.undelivered, left) != left {
            self.sampled_at = now;
        }
        (backlog.is_none() && queued == 0) || now >= self.sampled_at + DRAIN_STALL_MAX
    }

    pub(super) const fn server(&self) -> SocketAddr {
        self.addresses.1
    }

    /// Ends the server's side in case the reset is lost.
    pub(super) const fn as_errand(&self) -> Errand {
        Errand::EndSession { local: self.addresses.0, server: self.addresses.1 }
    }
}
