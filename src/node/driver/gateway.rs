//! The gossip socket, and the three protocols that share it: the node's own agent, its links with other clusters,
//! and its [`Farewell`] from a former cluster.
//!
//! The gateway passes each datagram to the protocol that it belongs to, and sends the datagrams of all three.

use super::jobs::BackgroundJobs;
use super::requesters::Requesters;
use crate::core::{Agent, Event, Outgoing};
use crate::host::os::DeliveryFailure;
use crate::model::{ClusterPart, Instant, LinkCounts, RefusedSend, SocketFacts};
use crate::node::host::OwnAliases;
use crate::node::joining::farewell::Farewell;
use crate::node::links::NodeLinks;
use crate::node::net::interference::Interference;
use crate::node::net::own_user::{OwnUserFilter, Recipient};
use crate::node::net::send_refusals::SendRefusals;
use crate::node::net::udp::{GatewaySocket, SocketStats};
use crate::node::request::Reply;
use crate::node::{StartError, reporting::host_diagnostics};
use crate::view::{LinkedCluster, ViewReader};
use crate::wire::datagram;
use std::net::SocketAddr;
use std::sync::Arc;

const DATAGRAM_BYTES_MAX: usize = 65_536;

/// A datagram in the gateway's buffer. The next [`Gateway::receive`] overwrites it.
pub(super) struct ReceivedDatagram {
    from: SocketAddr,
    length: usize,
}

/// Everything that the node sends and receives over the gossip socket.
pub(super) struct Gateway {
    socket: GatewaySocket,
    buffer: Vec<u8>,
    refusals: SendRefusals,
    /// `None` if gossip is open to whoever has the key, or to everybody. The error says why other users cannot be kept out.
    own_user: Option<std::io::Result<OwnUserFilter>>,
    interference: Option<Arc<dyn Interference>>,
    links: NodeLinks,
    /// The membership in this host's former cluster, until it has ended.
    farewell: Option<Farewell>,
}

impl Gateway {
    /// With `is_private`, plain datagrams are accepted only from the user that this process runs as.
    pub(super) fn new(
        socket: GatewaySocket,
        is_private: bool,
        links: NodeLinks,
        farewell: Option<Farewell>,
    ) -> Self {
        // A simulated socket has no inode, and the kernel knows nothing of it.
        let own_user =
            socket.addr().filter(|_| is_private && socket.inode().is_some()).map(OwnUserFilter::new);
        Self {
            own_user,
            socket,
            buffer: vec![0; DATAGRAM_BYTES_MAX],
            refusals: SendRefusals::default(),
            interference: None,
            links,
            farewell,
        }
    }

    pub(super) fn next_wake(&self) -> Option<Instant> {
        let farewell = self.farewell.as_ref().and_then(Farewell::next_wake);
        self.links.next_wake().into_iter().chain(farewell).min()
    }

    pub(super) fn handle_timeout(&mut self, agent: &Agent, jobs: &BackgroundJobs, now: Instant) {
        self.links.links.handle_timeout(now);
        let names = self.links.due(now);
        if !names.is_empty() {
            jobs.resolve_links(names);
        }
        if let Some(farewell) = &mut self.farewell {
            farewell.handle_timeout(agent, now);
        }
    }

    // ---- datagrams

    /// Waits until a datagram or a report of a closed port can be read.
    pub(super) fn ready(&self) -> impl Future<Output = ()> {
        self.socket.ready()
    }

    pub(super) fn receive(&mut self) -> Option<ReceivedDatagram> {
        let Some((length, from)) = self.socket.receive(&mut self.buffer) else {
            self.own_user.iter_mut().flatten().for_each(OwnUserFilter::note_drained);
            return None;
        };
        tracing::trace!(%from, bytes = length, "received a datagram");
        Some(ReceivedDatagram { from, length })
    }

    /// Passes a datagram to its protocol. Returns whether that was `agent`.
    pub(super) fn deliver(&mut self, datagram: ReceivedDatagram, agent: &mut Agent, now: Instant) -> bool {
        let (from, bytes) = (datagram.from, &self.buffer[..datagram.length]);
        // `shoal proxy` sends one to learn whether this socket is still open.
        if bytes.is_empty() {
            return false;
        }
        if let Some(Ok(filter)) = &mut self.own_user
            && datagram::is_plain(bytes)
            && !filter.accepts(from, now)
        {
            agent.handle_other_user(from, now);
            return false;
        }
        let is_of_former =
            self.farewell.as_mut().is_some_and(|it| it.handle_datagram(from, bytes, agent, now));
        let is_own = !is_of_former && !self.links.links.handle_datagram(from, bytes, now);
        if is_own {
            agent.handle_datagram(from, bytes, now);
        }
        is_own
    }

    /// Reads the network's reports of undeliverable datagrams, for [`Self::poll_unreachable`].
    pub(super) fn read_reports(&mut self) {
        self.socket.take_reports();
    }

    pub(super) fn poll_unreachable(&mut self) -> Option<(SocketAddr, DeliveryFailure)> {
        self.socket.next_unreachable()
    }

    pub(super) fn deliver_closed_port(&mut self, addr: SocketAddr, agent: &mut Agent, now: Instant) {
        agent.handle_unreachable(addr, now);
        self.links.links.handle_unreachable(addr, now);
    }

    /// Sends all pending datagrams.
    pub(super) fn flush(&mut self, agent: &mut Agent, now: Instant) {
        while let Some(out) = self.poll_datagram(agent) {
            tracing::trace!(to = %out.to, bytes = out.bytes.len(), "sent a datagram");
            let recipient = match &mut self.own_user {
                Some(Ok(filter)) if datagram::is_plain(&out.bytes) => filter.recipient(out.to, now),
                Some(_) | None => Recipient::OwnUserOrNobody,
            };
            // The other agent never responds, so this is the only way for the doctor to learn the cause.
            if recipient != Recipient::OwnUserOrNobody {
                agent.handle_other_user(out.to, now);
            }
            if recipient != Recipient::Successor
                && self.interference.as_ref().is_none_or(|i| i.lets_out(out.to, out.bytes.len()))
            {
                self.refusals.note(out.to, self.socket.send(out.to, &out.bytes).as_ref(), now);
            }
            agent.recycle(out.bytes);
        }
        // Only now, so that the farewell's last datagrams are sent.
        self.farewell.take_if(|farewell| farewell.is_over(now));
    }

    fn poll_datagram(&mut self, agent: &mut Agent) -> Option<Outgoing> {
        let of_former = || self.farewell.as_mut().and_then(Farewell::poll_datagram);
        agent.poll_datagram().or_else(of_former).or_else(|| self.links.links.poll_datagram())
    }

    pub(super) fn begin_farewell(&mut self, farewell: Farewell) {
        self.farewell = Some(farewell);
    }

    // ---- the socket

    /// Continues at another address.
    pub(super) fn rebind(&mut self, addr: SocketAddr) -> Result<(), StartError> {
        self.socket.rebind(addr)
    }

    /// See [`GatewaySocket::follow_family`].
    pub(super) fn follow_family(&mut self, advertised: SocketAddr) -> Result<(), StartError> {
        self.socket.follow_family(advertised)
    }

    pub(super) fn refused_sends(&self, now: Instant) -> Vec<RefusedSend> {
        self.refusals.facts(now)
    }

    /// The bound address.
    pub(super) fn addr(&self) -> Option<SocketAddr> {
        self.socket.addr()
    }

    pub(super) fn aliases(&self, agent: &Agent) -> OwnAliases {
        let advertised = agent.identity().addr;
        OwnAliases::read(advertised, self.addr().unwrap_or(advertised))
    }

    /// See [`GatewaySocket::inode`].
    pub(super) fn inode(&self) -> Option<u64> {
        self.socket.inode()
    }

    pub(super) const fn stats(&self) -> SocketStats {
        self.socket.stats()
    }

    pub(super) fn socket_facts(&self, agent: &Agent) -> SocketFacts {
        let datagram_max = agent.config().max_datagram_bytes;
        SocketFacts {
            open_to_all_users: self
                .own_user
                .as_ref()
                .and_then(|filter| Some(filter.as_ref().err()?.to_string())),
            ..host_diagnostics::socket(self.socket.buffers(), self.stats().sends_failed, datagram_max)
        }
    }

    // ---- links

    pub(super) const fn links(&mut self) -> &mut crate::links::Links {
        &mut self.links.links
    }

    /// Keeps the links up to date with an event of `agent`.
    pub(super) fn note_event(&mut self, event: &Event, agent: &Agent) {
        self.links.links.note(agent, event);
    }

    /// Joins linked clusters at the addresses that their names resolved to.
    pub(super) fn join_links(&mut self, found: Vec<(String, Vec<SocketAddr>)>, now: Instant) {
        for (cluster, addrs) in found {
            self.links.links.join(&cluster, addrs, now);
        }
    }

    pub(super) fn leave_links(&mut self, now: Instant) {
        self.links.links.leave(now);
    }

    /// Queues a reader of a linked cluster. [`Self::run_links`] responds to it.
    pub(super) fn read_cluster(
        &mut self,
        cluster: String,
        part: Option<ClusterPart>,
        reply: Reply<ViewReader>,
        now: Instant,
    ) {
        self.links.read(cluster, part, reply, now);
    }

    /// Carries the published view to other clusters, and what they have sent to this one.
    pub(super) fn run_links(&mut self, agent: &mut Agent, requesters: &mut Requesters, now: Instant) {
        requesters.respond_all(self.links.run(agent, now));
    }

    /// Returns the linked clusters and the briefly silent ones, if they have changed since the last call.
    pub(super) fn take_clusters(&mut self) -> Option<(Vec<LinkedCluster>, &[String])> {
        Some((self.links.links.take_clusters()?, self.links.links.briefly_silent()))
    }

    /// See [`NodeLinks::highest_index`].
    pub(super) fn highest_index(&self) -> u64 {
        self.links.highest_index()
    }

    pub(super) fn link_counts(&self) -> Vec<LinkCounts> {
        self.links.links.facts()
    }

    // ---- simulated faults

    pub(super) fn set_interference(&mut self, interference: Option<Arc<dyn Interference>>) {
        self.interference = interference;
    }

    /// See [`Interference::stand_still`].
    pub(super) fn stand_still(&self) {
        if let Some(interference) = &self.interference {
            interference.stand_still();
        }
    }

    /// Returns a test of whether connections currently reach the host of the member that gossips at `member`.
    pub(super) fn reachability(
        &self,
        member: Option<SocketAddr>,
    ) -> impl Fn() -> bool + Clone + Send + use<> {
        let path = self.interference.clone().zip(member);
        move || path.as_ref().is_none_or(|(network, addr)| network.lets_connect(*addr))
    }
}
