//! The sockets of the DNS server.
//!
//! This module serves UDP and TCP and forwards queries to recursors. [`crate::serve::dns`] computes the answers from
//! the view. The DNS server and the driver loop never wait for each other.
//!
//! All resources that clients can use are limited: [`allowed_for_dns`] connections with
//! [`tcp::IN_FLIGHT_MAX`] pending queries each, and [`SLOW_MAX`] queries that wait for a recursor or for a
//! reverse lookup. Connections and waiting queries are shared fairly between addresses ([`FairPool`]).

mod forward;
mod reverse;
mod slow;
mod system;
mod tcp;
mod udp;

use super::connections::allowed_for_dns;
use super::error::StartError;
use crate::host::edge::lanes::{IN_PLACE_MAX, WorkLanes};
use crate::host::edge::task;
use crate::serve::callers::{
    CallerRecorder, CallerSource, LookupInterface, ObservedLookup, is_defined, query_row_name,
};
use crate::serve::clusters::ClusterReader;
use crate::serve::dns::{
    Asked, AskedService, DnsCache, Metrics, Options, Outcome, OverBudget, Reply, Responder,
};
use crate::serve::pools::{FairPool, PoolMeters, PoolName};
use crate::view::{View, ViewReader};
use reverse::Names;
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Maximum number of queries that cannot be answered from memory, for all clients together.
const SLOW_MAX: usize = 512;
/// Maximum number of further queries that wait for the catalog, or for the records of a large service. They come all at once.
const HELD_MAX: usize = 4_096;
/// Requested size of each UDP socket buffer in bytes.
const BUFFER_BYTES: usize = 4 << 20;
/// Number of attempts to find a port that is free for both UDP and TCP, if the system chooses the port.
const PORT_TRIES: usize = 16;
/// How long running queries may take when the agent ends.
const GRACE: Duration = Duration::from_millis(100);

/// The UDP and TCP sockets of one address.
#[derive(Debug)]
pub(super) enum DnsSockets {
    Bound(std::net::UdpSocket, std::net::TcpListener),
    #[cfg(test)]
    Simulated(crate::virtual_time::SimulatedSocket),
}

impl DnsSockets {
    pub(super) fn descriptors(&self) -> Vec<BorrowedFd<'_>> {
        match self {
            Self::Bound(udp, tcp) => vec![udp.as_fd(), tcp.as_fd()],
            #[cfg(test)]
            Self::Simulated(_) => Vec::new(),
        }
    }

    /// The address with its actual port.
    pub(super) fn addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Bound(udp, _) => udp.local_addr(),
            #[cfg(test)]
            Self::Simulated(socket) => Ok(socket.addr()),
        }
    }
}

/// Binds the DNS address for UDP and TCP.
pub(super) fn bind(addr: SocketAddr) -> Result<DnsSockets, StartError> {
    let mut tries = if addr.port() == 0 { PORT_TRIES } else { 1 };
    loop {
        tries -= 1;
        match open(addr) {
            Ok(bound) => return Ok(bound),
            Err(error) if tries > 0 && error.kind() == io::ErrorKind::AddrInUse => {}
            Err(error) => return Err(StartError::Dns { addr, error }),
        }
    }
}

fn open(addr: SocketAddr) -> io::Result<DnsSockets> {
    let udp = Socket::new(Domain::for_address(addr), Type::DGRAM, Some(Protocol::UDP))?;
    udp.set_nonblocking(true)?;
    if addr.is_ipv6() {
        udp.set_only_v6(true)?;
    }
    // Smaller buffers only cause more loss during bursts.
    for granted in [udp.set_recv_buffer_size(BUFFER_BYTES), udp.set_send_buffer_size(BUFFER_BYTES)] {
        if let Err(error) = granted {
            tracing::debug!(%error, "cannot set the size of the socket buffers");
        }
    }
    udp.bind(&addr.into())?;
    let udp: std::net::UdpSocket = udp.into();
    let tcp = std::net::TcpListener::bind(udp.local_addr()?)?;
    tcp.set_nonblocking(true)?;
    Ok(DnsSockets::Bound(udp, tcp))
}

/// The state that all tasks share.
struct DnsServerState {
    view: ViewReader,
    options: Arc<Options>,
    datacenter: String,
    clusters: ClusterReader,
    metrics: Arc<Metrics>,
    recorder: Option<CallerRecorder>,
    names: Names,
    cache: DnsCache,
    lanes: WorkLanes,
    connections: Arc<FairPool>,
    slow: Arc<FairPool>,
    held: Arc<FairPool>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl DnsServerState {
    fn answer_now(
        &self,
        responder: &mut Responder,
        from: IpAddr,
        asked: &Asked<'_>,
        out: &mut Vec<u8>,
    ) -> QuickOutcome {
        // A delay for everybody is better than a failure.
        let budget = if self.held.used() < HELD_MAX { IN_PLACE_MAX } else { usize::MAX };
        match responder.answer_within(budget, Some(from), asked, out) {
            Err(OverBudget(_)) => QuickOutcome::Slow { is_held: true },
            Ok(Reply::Answer { outcome: Outcome::ServFail, .. })
                if asked.view.catalog_state().holds_lookups() =>
            {
                QuickOutcome::Slow { is_held: true }
            }
            Ok(Reply::Answer { rtype, outcome, cut }) => {
                self.metrics.answered(rtype, outcome, cut);
                self.record(asked.view, from, responder.asked_services(), outcome);
                QuickOutcome::Answered
            }
            Ok(Reply::Drop(why)) => {
                self.metrics.dropped(why);
                QuickOutcome::Dropped
            }
            Ok(
                Reply::Forward { .. }
                | Reply::Resolve(_)
                | Reply::Reverse
                | Reply::Cluster { .. }
                | Reply::Query(_),
            ) => QuickOutcome::Slow { is_held: false },
        }
    }

    /// Records the lookups of a query that has got its response. A name that exists counts as returned, because resolvers
    /// ask for both address families.
    fn record(&self, view: &View, from: IpAddr, asked: &[AskedService], outcome: Outcome) {
        let Some(recorder) = &self.recorder else { return };
        for AskedService { service, is_query, cluster } in asked {
            let query = is_query.then(|| query_row_name(service));
            let service = query.as_ref().unwrap_or(service);
            let (interface, source) = (LookupInterface::Dns, CallerSource::Address(from));
            // An alias can lead to a service that does not exist.
            let has_returned = matches!(outcome, Outcome::Answered | Outcome::NoData)
                && (asked.len() == 1 || !cluster.is_empty() || is_defined(view, service));
            // The name may exist only as the end of a longer one.
            if has_returned || outcome != Outcome::NoData {
                recorder.record(view, ObservedLookup { service, cluster, interface, source }, has_returned);
            }
        }
    }

    fn responder(&self) -> Responder {
        Responder::new(Arc::clone(&self.options), &self.datacenter).sharing(&self.cache)
    }
}

/// What has become of a query without waiting.
enum QuickOutcome {
    /// The response is written, and counted.
    Answered,
    Dropped,
    /// It needs a [`slow::SlowQuery`].
    Slow {
        is_held: bool,
    },
}

/// The running DNS server.
#[derive(Debug)]
pub(super) struct DnsServer {
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl DnsServer {
    /// Serves DNS at `bound`, in tasks of `runtime`.
    pub(super) fn start(
        runtime: &Handle,
        bound: DnsSockets,
        options: Options,
        clusters: ClusterReader,
        metrics: Arc<Metrics>,
        pools: &PoolMeters,
        recorder: Option<CallerRecorder>,
    ) -> io::Result<Self> {
        let _inside = runtime.enter();
        let options = Arc::new(options);
        let view = clusters.own().clone();
        let datacenter = view.load().datacenter().to_owned();
        let shared = Arc::new(DnsServerState {
            clusters,
            view,
            cache: DnsCache::default(),
            lanes: WorkLanes::default(),
            options,
            datacenter,
            metrics,
            recorder,
            names: Names::default(),
            connections: FairPool::of_connections(pools.get(PoolName::DnsConnections), allowed_for_dns(), 0),
            slow: FairPool::of_requests(pools.get(PoolName::DnsSlowQueries), SLOW_MAX),
            held: FairPool::of_requests(pools.get(PoolName::DnsHeldQueries), HELD_MAX),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
        });
        let server = Self { stop: shared.stop.clone(), tasks: shared.tasks.clone() };
        match bound {
            DnsSockets::Bound(udp, tcp) => {
                server.serve_udp(&shared, tokio::net::UdpSocket::from_std(udp)?);
                server
                    .tasks
                    .spawn(task::inherit(tcp::serve(shared, tokio::net::TcpListener::from_std(tcp)?)));
            }
            #[cfg(test)]
            DnsSockets::Simulated(socket) => server.serve_udp(&shared, socket),
        }
        Ok(server)
    }

    fn serve_udp(&self, shared: &Arc<DnsServerState>, socket: impl udp::QuerySocket) {
        self.tasks.spawn(task::inherit(udp::serve(Arc::clone(shared), Arc::new(socket))));
    }

    /// Stops accepting queries, and gives running ones a moment.
    pub(super) async fn stop(&self) {
        self.stop.cancel();
        self.tasks.close();
        if tokio::time::timeout(GRACE, self.tasks.wait()).await.is_err() {
            tracing::debug!("abandoned queries that were not answered before the agent ended");
        }
    }
}

impl Drop for DnsServer {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
