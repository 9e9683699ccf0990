//! DNS over UDP.
//!
//! Each task has its own buffer and its own responder with caches. Queries that can be answered from memory
//! are answered in place, in batches that share one view. Other queries are answered in separate tasks.

use super::{DnsServerState, awaits_catalog, slow};
use crate::dns::{Asked, Dropped, Reply, Responder, Transport};
use crate::edge::{self, task};
use crate::node::clock;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use socket2::SockRef;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::UdpSocket;

/// Maximum number of datagrams that are answered before other tasks run.
const BATCH_MAX: usize = 64;
/// Maximum size of a query in bytes. Real queries are shorter.
const QUERY_BYTES_MAX: usize = 4_096;

/// The socket at which queries arrive.
pub(super) trait QuerySocket: Send + Sync + 'static {
    fn has_query(&self) -> impl Future<Output = io::Result<()>> + Send;
    fn take_query(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)>;
    fn respond(&self, to: SocketAddr, bytes: &[u8]) -> io::Result<()>;
}

impl QuerySocket for UdpSocket {
    async fn has_query(&self) -> io::Result<()> {
        self.readable().await
    }

    fn take_query(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.try_recv_from(buffer)
    }

    fn respond(&self, to: SocketAddr, bytes: &[u8]) -> io::Result<()> {
        // Call the kernel directly: if the buffer is full, the answer is lost, as in any network.
        SockRef::from(self).send_to(bytes, &to.into()).map(drop)
    }
}

#[cfg(test)]
impl QuerySocket for crate::virtual_time::SimulatedSocket {
    async fn has_query(&self) -> io::Result<()> {
        self.ready().await;
        Ok(())
    }

    fn take_query(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.receive(buffer).ok_or(io::ErrorKind::WouldBlock.into())
    }

    fn respond(&self, to: SocketAddr, bytes: &[u8]) -> io::Result<()> {
        self.send(to, bytes);
        Ok(())
    }
}

/// Answers queries until the agent ends.
pub(super) async fn serve(shared: Arc<DnsServerState>, socket: Arc<impl QuerySocket>) {
    let mut responder = Responder::new(Arc::clone(&shared.options), &shared.datacenter);
    let mut rng = SmallRng::seed_from_u64(edge::random());
    let (mut buffer, mut out) = (vec![0; QUERY_BYTES_MAX], Vec::with_capacity(QUERY_BYTES_MAX));
    loop {
        let ready = task::select! {
            () = shared.stop.cancelled() => return,
            ready = socket.has_query() => ready,
        };
        if let Err(error) = ready {
            // This only happens when the runtime is shutting down.
            tracing::debug!(%error, "the runtime of the DNS socket is shutting down");
            return;
        }
        let view = shared.view.load();
        let unix_seconds = (clock::unix_millis() / 1_000) as u32;
        for _ in 0..BATCH_MAX {
            let (length, from) = match socket.take_query(&mut buffer) {
                Ok(received) => received,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => {
                    tracing::trace!(%error, "cannot receive a query");
                    continue;
                }
            };
            let asked = Asked {
                message: &buffer[..length],
                transport: Transport::Udp,
                view: &view,
                reverse: None,
                resolved: None,
                unix_seconds,
                seed: rng.random(),
            };
            match responder.answer_to(Some(from.ip()), &asked, &mut out) {
                reply if awaits_catalog(&reply, &view) => later(&shared, &socket, asked.message, from, true),
                Reply::Answer { rtype, outcome, cut } => {
                    send(&shared, &socket, from, &out);
                    shared.metrics.answered(rtype, outcome, cut);
                    shared.record(&view, from.ip(), responder.asked_services(), outcome);
                }
                Reply::Drop(why) => shared.metrics.dropped(why),
                Reply::Forward { .. }
                | Reply::Resolve(_)
                | Reply::Reverse
                | Reply::Cluster { .. }
                | Reply::Query(_) => {
                    later(&shared, &socket, asked.message, from, false);
                }
            }
        }
        tokio::task::yield_now().await;
    }
}

/// Answers a query in a separate task.
fn later(
    shared: &Arc<DnsServerState>,
    socket: &Arc<impl QuerySocket>,
    message: &[u8],
    from: SocketAddr,
    is_held: bool,
) {
    let Some(job) = slow::SlowQuery::new(shared, from.ip(), message, Transport::Udp, is_held) else {
        let mut out = Vec::new();
        slow::refuse(shared, message, Transport::Udp, &mut out);
        send(shared, socket, from, &out);
        return;
    };
    let (shared, socket) = (Arc::clone(shared), Arc::clone(socket));
    let tasks = shared.tasks.clone();
    tasks.spawn(task::inherit(async move {
        if let Some(out) = job.answer().await {
            send(&shared, &socket, from, &out);
        }
    }));
}

/// Sends an answer. If that fails, the answer is lost.
fn send(shared: &DnsServerState, socket: &Arc<impl QuerySocket>, to: SocketAddr, bytes: &[u8]) {
    if let Err(error) = socket.respond(to, bytes) {
        shared.metrics.dropped(Dropped::Unsent);
        tracing::debug!(%to, %error, "cannot send an answer");
    }
}
