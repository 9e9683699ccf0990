//! An open connection, with what the proxy knows about its server.
//!
//! A caller that waits for a response sends nothing, so only keepalive probes show that its server is gone. They never end a
//! connection: a direct one would outlast a cut that they notice.
//!
//! While they go unanswered, the proxy ignores the caller's packets too. The caller's own keepalive and `TCP_USER_TIMEOUT` then
//! work as they do directly. That also keeps new bytes out of the proxy's socket. The kernel would count the probes against them,
//! and give up at once if this host's link is down.

use super::dial::DialedServer;
use super::errands::Errand;
use super::kernel::ConnectionDiag;
use super::link::{ByteLink, LinkEnd};
use super::listener::CALLER_PROBES;
use super::peers::{ProxyPeer, ProxyPeers};
use super::placement::LoadShare;
use super::routes::ServiceRoutes;
use super::silence::PeerSilence;
use super::sockets::drop_packets;
use shoal::host::os::probe_without_giving_up;
use socket2::{SockRef, TcpKeepalive};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;

pub(super) const SWEEP_EVERY: Duration = Duration::from_millis(125);
/// How long a connection is idle before a probe, and how often the result is read, normally and while the peer may be dead.
const CALM_IDLE: Duration = Duration::from_secs(5);
const ALERT_IDLE: Duration = Duration::from_secs(1);
/// Where the proxy cannot see the result of a probe, the kernel ends a silent connection after about 15 minutes.
const BLIND_PROBES: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_mins(2))
    .with_interval(Duration::from_mins(2))
    .with_retries(7);
/// A shorter connection needs no probes, which saves their system calls.
const PROBED_FROM_AGE: Duration = Duration::from_millis(500);
/// An end that writes to one that is gone, and takes no byte for this long, loses the rest. It may be blocked in that write.
const DRAIN_STALL_MAX: Duration = Duration::from_secs(10);
/// The bytes of a caller that is gone wait this long for a silent server, much as they would in a closed socket.
const ORPHAN_SILENCE_MAX: Duration = Duration::from_secs(60);
/// The last bytes of a caller that has aborted wait at most this long. They were sent, but must not arrive much later.
const ABORTED_WAIT_MAX: Duration = Duration::from_secs(1);
/// A caller whose upload the server has cut short gets this long to read why, such as status 413. Its next write would fail first.
const EARLY_RESPONSE_WAIT: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct ProxySession {
    pub(super) link: ByteLink,
    pub(super) peer: Rc<ProxyPeer>,
    pub(super) silence: PeerSilence,
    pub(super) is_reset_counted: bool,
    /// The local address and the server's.
    addresses: (SocketAddr, SocketAddr),
    /// The idle time that the socket has.
    probed_after: Option<Duration>,
    /// The last sample, or else the start.
    sampled_at: Instant,
    /// While the link is draining: how many bytes are undelivered, and since when that blocks a writer.
    stall: Option<(usize, Instant)>,
    aborted_at: Option<Instant>,
    /// When a caller that was still sending had all of its server's last bytes.
    delivered_at: Option<Instant>,
    contact: CallerContact,
    _load: LoadShare,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CallerContact {
    Normal,
    /// Its packets are dropped.
    Ignored,
    /// Its reset may have been dropped, so it gets a probe at once.
    Resumed,
}

impl ProxySession {
    pub(super) fn new(
        caller: LinkEnd,
        server: DialedServer,
        peers: &mut ProxyPeers,
        routes: &ServiceRoutes,
        now: Instant,
    ) -> Self {
        Self {
            link: ByteLink { caller, server: server.end },
            _load: server.load,
            peer: peers.share(server.endpoint, routes, now),
            silence: PeerSilence::default(),
            is_reset_counted: false,
            addresses: server.addresses,
            probed_after: None,
            sampled_at: now,
            stall: None,
            aborted_at: None,
            delivered_at: None,
            contact: CallerContact::Normal,
        }
    }

    /// Updates the silence if that is due.
    pub(super) fn watch_peer(&mut self, diag: Option<&ConnectionDiag>, now: Instant) {
        let idle = if self.peer.may_be_dead(now) { ALERT_IDLE } else { CALM_IDLE };
        let (elapsed, server) = (now - self.sampled_at, &mut self.link.server);
        let is_due = match self.probed_after {
            _ if self.silence.has_begun() || server.is_awaited => elapsed >= SWEEP_EVERY / 2,
            None => elapsed >= PROBED_FROM_AGE,
            Some(known) => known != idle || elapsed >= idle,
        };
        if !is_due {
            return;
        }
        (self.sampled_at, server.is_awaited) = (now, false);
        let probed_after = self.probed_after.replace(idle);
        let Some(diag) = diag else {
            if probed_after.is_none() {
                SockRef::from(&server.stream).set_tcp_keepalive(&BLIND_PROBES).ok();
            }
            return;
        };
        if probed_after != Some(idle) {
            probe_without_giving_up(&server.stream, idle).ok();
        }
        let progress = diag.server_progress(self.addresses).unwrap_or_default();
        self.silence.note(progress, elapsed);
        if self.silence.confirms_another() {
            self.peer.note_silence(now);
        }
        // With bytes in flight, the proxy must see the caller's reset, which withdraws them.
        let is_idle = progress.queued == 0 && !self.link.caller.has_ended() && !self.link.server.has_ended();
        let ignores = self.silence.is_certain()
            && is_idle
            && (self.contact == CallerContact::Ignored || self.has_caller_got_everything(diag));
        self.ignore_caller(ignores);
    }

    /// Otherwise its acknowledgements are needed.
    fn has_caller_got_everything(&self, diag: &ConnectionDiag) -> bool {
        let caller = &self.link.caller;
        !caller.has_backlog()
            && diag.caller_progress(&caller.stream).is_some_and(|progress| progress.queued == 0)
    }

    pub(super) fn ignore_caller(&mut self, ignores: bool) {
        let stream = &self.link.caller.stream;
        let set_dropping =
            || drop_packets(stream, stream.local_addr().is_ok_and(|own| own.is_ipv6()), ignores);
        self.contact = match (self.contact, ignores) {
            (CallerContact::Normal, false) | (CallerContact::Ignored, true) => return,
            (CallerContact::Normal | CallerContact::Resumed, true) => {
                set_dropping().ok();
                CallerContact::Ignored
            }
            (CallerContact::Ignored, false) => {
                set_dropping().ok();
                SockRef::from(stream).set_tcp_keepalive(&CALLER_PROBES.with_time(ALERT_IDLE)).ok();
                CallerContact::Resumed
            }
            (CallerContact::Resumed, false) => {
                SockRef::from(stream).set_tcp_keepalive(&CALLER_PROBES).ok();
                CallerContact::Normal
            }
        };
    }

    /// Whether the end that is left has all that the other has sent, or takes no more.
    pub(super) fn is_drained(&mut self, diag: Option<&ConnectionDiag>, now: Instant) -> bool {
        let backlog = self.link.remainder();
        let progress = match diag {
            Some(diag) if self.link.server.is_broken => diag.caller_progress(&self.link.caller.stream),
            Some(diag) => diag.server_progress(self.addresses),
            None => None,
        };
        let progress = progress.unwrap_or_default();
        let undelivered = backlog.unwrap_or(0) + progress.queued as usize;
        if backlog.is_none() && undelivered == 0 {
            let is_uploading = self.link.server.is_broken && self.link.has_undeliverable_bytes();
            if is_uploading && now < *self.delivered_at.get_or_insert(now) + EARLY_RESPONSE_WAIT {
                return false;
            }
            self.link.finish_draining();
            return true;
        }
        if self.link.caller.has_aborted() {
            // Directly, the abort would have ended the retransmissions.
            return progress.unanswered > 1 || now >= *self.aborted_at.get_or_insert(now) + ABORTED_WAIT_MAX;
        }
        let stall = self.stall.filter(|(before, _)| *before == undelivered).unwrap_or((undelivered, now));
        self.stall = self.link.has_undeliverable_bytes().then_some(stall);
        now >= stall.1 + DRAIN_STALL_MAX
            || (self.link.caller.is_broken && self.silence.has_lasted(ORPHAN_SILENCE_MAX))
    }

    pub(super) const fn server(&self) -> SocketAddr {
        self.addresses.1
    }

    /// Ends the server's side in case the reset is lost.
    pub(super) const fn as_errand(&self) -> Errand {
        Errand::EndSession { local: self.addresses.0, server: self.addresses.1 }
    }
}
