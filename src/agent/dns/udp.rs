//! DNS over UDP.
//!
//! One task receives, answers and sends in batches, each with one view. A second task would be woken for the same datagrams.
//! Queries that have to wait get tasks of their own.

use super::{DnsServerState, QuickOutcome, slow};
use crate::host::edge::{self, task};
use crate::host::os::batch;
use crate::node::clock;
use crate::serve::dns::{Asked, Dropped, Transport};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::UdpSocket;

/// Maximum number of datagrams that are answered before other tasks run.
const BATCH_MAX: usize = 32;
/// Maximum size of a query in bytes. Real queries are shorter.
const QUERY_BYTES_MAX: usize = 4_096;

/// The socket at which queries arrive.
pub(super) trait QuerySocket: Send + Sync + 'static {
    fn has_query(&self) -> impl Future<Output = io::Result<()>> + Send;
    /// See [`batch::receive`]. Queries that came before an error count.
    fn take_queries(&self, buffer: &mut [u8], queries: &mut Vec<(usize, SocketAddr)>) -> io::Result<()>;
    /// See [`batch::send`].
    fn respond(&self, responses: &[(Vec<u8>, SocketAddr)]) -> io::Result<usize>;
}

impl QuerySocket for UdpSocket {
    async fn has_query(&self) -> io::Result<()> {
        self.readable().await
    }

    fn take_queries(&self, buffer: &mut [u8], queries: &mut Vec<(usize, SocketAddr)>) -> io::Result<()> {
        batch::receive(self, buffer, QUERY_BYTES_MAX, queries)
    }

    fn respond(&self, responses: &[(Vec<u8>, SocketAddr)]) -> io::Result<usize> {
        batch::send(self, responses)
    }
}

#[cfg(test)]
impl QuerySocket for crate::virtual_time::SimulatedSocket {
    async fn has_query(&self) -> io::Result<()> {
        self.ready().await;
        Ok(())
    }

    fn take_queries(&self, buffer: &mut [u8], queries: &mut Vec<(usize, SocketAddr)>) -> io::Result<()> {
        queries.extend(buffer.chunks_mut(QUERY_BYTES_MAX).map_while(|part| self.receive(part)));
        Ok(())
    }

    fn respond(&self, responses: &[(Vec<u8>, SocketAddr)]) -> io::Result<usize> {
        responses.iter().for_each(|(bytes, to)| self.send(*to, bytes));
        Ok(responses.len())
    }
}

/// Answers queries until the agent exits.
pub(super) async fn serve(shared: Arc<DnsServerState>, socket: Arc<impl QuerySocket>) {
    let mut responder = shared.responder();
    let mut rng = SmallRng::seed_from_u64(edge::random());
    let (mut buffer, mut queries) = (vec![0; BATCH_MAX * QUERY_BYTES_MAX], Vec::new());
    let mut responses = vec![(Vec::new(), SocketAddr::from(([0; 4], 0))); BATCH_MAX];
    let mut stopped = std::pin::pin!(shared.stop.cancelled());
    loop {
        let ready = task::select! {
            () = &mut stopped => return,
            ready = socket.has_query() => ready,
        };
        if let Err(error) = ready {
            // This only happens when the runtime is shutting down.
            tracing::debug!(%error, "the runtime of the DNS socket is shutting down");
            return;
        }
        queries.clear();
        if let Err(error) = socket.take_queries(&mut buffer, &mut queries)
            && error.kind() != io::ErrorKind::WouldBlock
        {
            tracing::trace!(%error, "cannot receive a query");
        }
        let view = shared.view.load();
        let unix_seconds = (clock::unix_millis() / 1_000) as u32;
        let mut answered = 0;
        for (&(length, from), part) in queries.iter().zip(buffer.chunks(QUERY_BYTES_MAX)) {
            let asked = Asked {
                message: &part[..length],
                transport: Transport::Udp,
                view: &view,
                reverse: None,
                resolved: None,
                unix_seconds,
                seed: rng.random(),
            };
            let (out, to) = &mut responses[answered];
            *to = from;
            match shared.answer_now(&mut responder, from.ip(), &asked, out) {
                QuickOutcome::Answered => answered += 1,
                QuickOutcome::Dropped => {}
                QuickOutcome::Slow { is_held } => later(&shared, &socket, asked.message, from, is_held),
            }
        }
        send(&shared, &socket, &responses[..answered]);
        if queries.len() == BATCH_MAX {
            tokio::task::yield_now().await;
        } else {
            tokio::task::coop::consume_budget().await;
        }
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
        send(shared, socket, &[(out, from)]);
        return;
    };
    let (shared, socket) = (Arc::clone(shared), Arc::clone(socket));
    let tasks = shared.tasks.clone();
    tasks.spawn(task::inherit(async move {
        if let Some(out) = job.answer().await {
            send(&shared, &socket, &[(out, from)]);
        }
    }));
}

/// A response that cannot be sent is lost, as in any network.
fn send(shared: &DnsServerState, socket: &Arc<impl QuerySocket>, mut responses: &[(Vec<u8>, SocketAddr)]) {
    while let Some((_, to)) = responses.first() {
        let done = socket.respond(responses).unwrap_or_else(|error| {
            shared.metrics.dropped(Dropped::Unsent);
            tracing::debug!(%to, %error, "cannot send an answer");
            1
        });
        responses = &responses[done.max(1)..];
    }
}
