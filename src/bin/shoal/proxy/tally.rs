//! Counts one service's connections by instance, for the agent.

use super::kernel::ConnectionDiag;
use super::listener::CallerOrigin;
use super::peers::ProxyPeers;
use super::routes::{PeerAddress, ServiceRoutes};
use mio::net::TcpStream;
use shoal::client::Endpoint;
use shoal_types::api::{ConnectionCounts, ProxyPeerReport, ProxyServiceReport};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::Instant;

/// Beyond this, the instances that are gone and have no connection are counted together.
const INSTANCES_MAX: usize = 256;
const USERS_MAX: usize = 4;
/// Asking the kernel for a caller's user takes microseconds, so only this many connections between two reports get asked about.
const USER_QUERIES_MAX: u32 = 32;

/// What has gone wrong with a connection.
#[derive(Debug, Clone, Copy)]
pub(super) enum ConnectionError {
    FailedAttempt,
    ServerReset,
    /// With one of `RESET_CAUSES`.
    ProxyReset(&'static str),
}

#[derive(Debug, Clone, Default)]
struct PeerTally {
    node: String,
    id: String,
    uids: BTreeSet<u32>,
    counts: ConnectionCounts,
}

/// A copy continues the counts in the service's next forwarder.
#[derive(Debug, Clone, Default)]
pub(super) struct ServiceTally {
    peers: BTreeMap<PeerAddress, PeerTally>,
    /// The callers that reached no instance, and the instances that were dropped.
    rest: ConnectionCounts,
    /// Without the instances. [`Self::update`] fills it.
    summary: ProxyServiceReport,
    refusing_since: Option<Instant>,
    user_queries: u32,
    /// Tells the main thread that asking for a copy is worth waking the forwarder.
    pub(super) has_changed: Arc<AtomicBool>,
}

impl ServiceTally {
    pub(super) fn note_change(&self) {
        self.has_changed.store(true, Ordering::Relaxed);
    }

    pub(super) fn note_open(
        &mut self,
        endpoint: &Endpoint,
        (stream, origin): (&TcpStream, &CallerOrigin),
        diag: Option<&ConnectionDiag>,
    ) {
        self.user_queries = self.user_queries.saturating_add(1);
        let diag = diag.filter(|_| self.user_queries <= USER_QUERIES_MAX);
        let peer = self.peer(endpoint);
        peer.counts.opened += 1;
        if peer.uids.len() < USERS_MAX {
            peer.uids.extend(diag.and_then(|diag| diag.caller_user(stream, origin)));
        }
    }

    /// `endpoint` is `None` for a caller that has reached no instance.
    pub(super) fn note_error(&mut self, endpoint: Option<&Endpoint>, error: ConnectionError) {
        self.note_change();
        let counts = match endpoint {
            Some(endpoint) => &mut self.peer(endpoint).counts,
            None => &mut self.rest,
        };
        match error {
            ConnectionError::FailedAttempt => counts.failed_attempts += 1,
            ConnectionError::ServerReset => counts.server_resets += 1,
            ConnectionError::ProxyReset(cause) => {
                *counts.proxy_resets.entry(cause.to_owned()).or_default() += 1
            }
        }
        counts.last_error_unix_ms = UNIX_EPOCH.elapsed().ok().map(|time| time.as_millis() as u64);
    }

    fn peer(&mut self, endpoint: &Endpoint) -> &mut PeerTally {
        self.note_change();
        let peer = self.peers.entry(PeerAddress::of(endpoint)).or_default();
        if (&peer.node, &peer.id) != (&endpoint.node, &endpoint.id) {
            (peer.node, peer.id) = (endpoint.node.clone(), endpoint.id.clone());
        }
        peer
    }

    /// Call this whenever it may have changed whether the service accepts callers.
    pub(super) fn note_refusing(&mut self, is_refusing: bool, now: Instant) {
        if is_refusing != self.refusing_since.is_some() {
            self.add_refusing(now);
            self.refusing_since = is_refusing.then_some(now);
            self.note_change();
        }
    }

    fn add_refusing(&mut self, now: Instant) {
        if let Some(since) = &mut self.refusing_since {
            let ms = (now - *since).as_millis() as u64;
            (self.summary.refusing_ms, *since) =
                (self.summary.refusing_ms + ms, *since + Duration::from_millis(ms));
        }
    }

    /// Brings up to date what is not counted as it happens. `why` is the reason for an outage.
    pub(super) fn update(&mut self, open: &ProxyPeers, (routes, why): (&ServiceRoutes, &str), now: Instant) {
        self.has_changed.store(false, Ordering::Relaxed);
        self.add_refusing(now);
        self.user_queries = 0;
        for (address, peer) in &mut self.peers {
            peer.counts.open = open.connections_to(address) as u64;
        }
        let excess = self.peers.len().saturating_sub(INSTANCES_MAX);
        let is_over =
            |address: &PeerAddress, peer: &mut PeerTally| peer.counts.open == 0 && !routes.has_peer(address);
        for (_, peer) in self.peers.extract_if(.., is_over).take(excess) {
            self.rest.add(&peer.counts);
        }
        let summary = &mut self.summary;
        (summary.service, summary.cluster) = routes.subject.clone();
        (summary.is_registered, summary.is_returned) = (routes.has_peers(), !routes.candidates.is_empty());
        summary.refusal = self.refusing_since.map(|_| why.to_owned());
    }

    pub(super) fn uids(&self) -> impl Iterator<Item = u32> {
        self.peers.values().flat_map(|peer| peer.uids.iter().copied())
    }

    pub(super) fn report(&self, label: &str, user_name: impl Fn(u32) -> String) -> ProxyServiceReport {
        let instance = |(address, peer): (&PeerAddress, &PeerTally)| ProxyPeerReport {
            address: address.to_string(),
            node: peer.node.clone(),
            id: peer.id.clone(),
            users: peer.uids.iter().map(|uid| user_name(*uid)).collect(),
            counts: peer.counts.clone(),
        };
        let mut instances = Vec::from_iter(self.peers.iter().map(instance));
        if self.rest != ConnectionCounts::default() {
            instances.push(ProxyPeerReport { counts: self.rest.clone(), ..ProxyPeerReport::default() });
        }
        ProxyServiceReport { label: label.to_owned(), instances, ..self.summary.clone() }
    }
}
