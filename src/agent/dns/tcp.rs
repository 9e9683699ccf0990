//! DNS over TCP (RFC 7766). A connection can have several pending queries, which are answered as soon as each
//! answer is ready.

use super::{DnsServerState, QuickOutcome, slow};
use crate::agent::accept::AcceptReserve;
use crate::host::edge;
use crate::host::edge::task;
use crate::node::clock;
use crate::serve::dns::{Asked, Dropped, Transport};
use crate::serve::pools::{LeaseActivity, PoolClient};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::tcp::OwnedWriteHalf;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};

/// Maximum number of pending queries per connection. At this limit nothing more is read from the connection.
pub(super) const IN_FLIGHT_MAX: usize = 32;
/// The same for answers that are ready. Each can have 64 KiB, so the kernel's buffer is the better place for them.
const UNSENT_BYTES_MAX: usize = 16 << 10;
/// A connection without queries is closed after this time.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// Time limit for receiving the rest of a query and for sending an answer.
const STALL_MAX: Duration = Duration::from_secs(5);

/// Accepts connections until the agent ends.
pub(super) async fn serve(shared: Arc<DnsServerState>, listener: TcpListener) {
    let mut reserve = AcceptReserve::new("dns", &shared.connections);
    while let Some((stream, from)) =
        shared.stop.run_until_cancelled(reserve.accept(|| listener.accept())).await
    {
        let Some(lease) = shared.connections.take(PoolClient::Address(from.ip())) else {
            shared.metrics.dropped(Dropped::Connection);
            continue;
        };
        let state = Arc::clone(&shared);
        shared.tasks.spawn(task::inherit(async move {
            state.metrics.connected();
            tokio::select! {
                () = state.stop.cancelled() => {}
                () = lease.evicted() => state.metrics.dropped(Dropped::Connection),
                () = connection(&state, stream, lease.activity()) => {}
            }
            state.metrics.disconnected();
        }));
        shared.connections.let_evicted_close().await;
    }
}

async fn connection(shared: &Arc<DnsServerState>, stream: TcpStream, activity: &Arc<LeaseActivity>) {
    // Answers are small and clients wait for them, so do not delay them.
    if let Err(error) = stream.set_nodelay(true) {
        tracing::trace!(%error, "cannot disable Nagle's algorithm for a DNS connection");
    }
    let Ok(from) = stream.peer_addr() else { return };
    let (reader, writer) = stream.into_split();
    let (answers, to_send) = mpsc::channel(IN_FLIGHT_MAX);
    // When reading or writing ends, the connection ends. Answers that are ready are still sent.
    let write = write(writer, to_send);
    let read = read(shared, from.ip(), BufReader::new(reader), answers, activity);
    tokio::pin!(write);
    let result = tokio::select! {
        result = &mut write => result,
        result = read => match result {
            Ok(()) => write.await,
            Err(error) => Err(error),
        },
    };
    if let Err(error) = result {
        if error.kind() == io::ErrorKind::TimedOut {
            shared.metrics.dropped(Dropped::Stalled);
        }
        tracing::trace!(%error, "a DNS connection ended");
    }
}

/// Reads queries until the client closes its side.
async fn read(
    shared: &Arc<DnsServerState>,
    from: std::net::IpAddr,
    mut reader: impl AsyncReadExt + Unpin,
    answers: mpsc::Sender<Vec<u8>>,
    activity: &Arc<LeaseActivity>,
) -> io::Result<()> {
    let waiting = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
    let mut responder = shared.responder();
    let mut unsent = 0;
    let mut message = Vec::new();
    loop {
        let length = match tokio::time::timeout(IDLE_MAX, reader.read_u16()).await {
            Ok(Ok(length)) => usize::from(length),
            Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            Ok(Err(error)) => return Err(error),
            Err(_) => return Ok(()),
        };
        message.resize(length, 0);
        within(reader.read_exact(&mut message)).await?;
        let open = activity.begin_read();
        let mut out = Vec::new();
        let outcome = {
            let view = shared.view.load();
            let asked = Asked {
                message: &message,
                transport: Transport::Tcp,
                view: &view,
                reverse: None,
                resolved: None,
                unix_seconds: (clock::unix_millis() / 1_000) as u32,
                seed: edge::random(),
            };
            shared.answer_now(&mut responder, from, &asked, &mut out)
        };
        match outcome {
            QuickOutcome::Answered => {}
            // The client does not speak DNS.
            QuickOutcome::Dropped => return Ok(()),
            QuickOutcome::Slow { is_held } => {
                let Ok(place) = Arc::clone(&waiting).acquire_owned().await else { return Ok(()) };
                match slow::SlowQuery::new(shared, from, &message, Transport::Tcp, is_held) {
                    // Further queries would wait for the same records, and their answers would all be ready at once.
                    Some(job) if is_held && !shared.view.load().catalog_state().holds_lookups() => {
                        match job.answer().await {
                            Some(answer) => out = answer,
                            None => return Ok(()),
                        }
                    }
                    Some(job) => {
                        let answers = answers.clone();
                        shared.tasks.spawn(task::inherit(async move {
                            let _held_until_the_answer = (place, open);
                            if let Some(out) = job.answer().await {
                                // Ignore a connection that is closed.
                                let _ = answers.send(out).await;
                            }
                        }));
                        continue;
                    }
                    None => slow::refuse(shared, &message, Transport::Tcp, &mut out),
                }
            }
        }
        // A client that does not read its answers counts as idle.
        drop(open);
        unsent += out.len();
        if answers.send(out).await.is_err() {
            return Ok(());
        }
        if unsent >= UNSENT_BYTES_MAX {
            // The channel is empty once the writer has got rid of all earlier answers.
            drop(answers.reserve_many(IN_FLIGHT_MAX).await);
            unsent = 0;
        }
    }
}

/// Sends answers until the channel is closed.
async fn write(mut writer: OwnedWriteHalf, mut answers: mpsc::Receiver<Vec<u8>>) -> io::Result<()> {
    let mut framed = Vec::new();
    while let Some(answer) = answers.recv().await {
        framed.clear();
        frame(&mut framed, &answer);
        while framed.len() < UNSENT_BYTES_MAX
            && let Ok(more) = answers.try_recv()
        {
            frame(&mut framed, &more);
        }
        within(writer.write_all(&framed)).await?;
    }
    within(writer.shutdown()).await
}

fn frame(out: &mut Vec<u8>, answer: &[u8]) {
    // Answers always fit into 16 bits.
    let Ok(length) = u16::try_from(answer.len()) else { return };
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(answer);
}

async fn within<T>(io: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(STALL_MAX, io).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}
