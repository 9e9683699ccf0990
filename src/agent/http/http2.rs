//! Connections over HTTP/2, which gRPC clients and Envoy use for xDS.
//!
//! Such a client opens the connection without an upgrade, on the same addresses as the API. hyper recognises that when
//! it reads the first request, so ordinary connections pay nothing for it.

use super::authority::Readable;
use super::parking::BufferedSocket;
use super::{Caller, HttpHandler};
use axum::body::Body;
use http::Request;
use hyper::body::Incoming;
use hyper::rt::{Read, Write};
use hyper::server::conn::http2;
use hyper::service::{HttpService, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

/// Interval of the pings that find dead clients.
const PING_EVERY: Duration = Duration::from_secs(30);
const PONG_WITHIN: Duration = Duration::from_secs(20);
/// A client needs one stream. Envoy opens one for each type of resource, and one for each cluster.
const STREAMS_MAX: u32 = 1_024;
/// Maximum number of bytes that wait for a slow client, for each stream.
const SEND_BYTES_MAX: usize = 64 << 10;
/// Time for telling the clients that the agent ends.
const GRACE: Duration = Duration::from_millis(50);

/// Serves a connection until it ends or the agent stops.
pub(super) async fn serve<S>(
    socket: BufferedSocket<S>,
    caller: Caller,
    api: impl HttpHandler,
    stop: Arc<CancellationToken>,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(caller);
        api.call(request)
    });
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .header_table_size(0)
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PONG_WITHIN)
        .max_concurrent_streams(STREAMS_MAX)
        .max_send_buf_size(SEND_BYTES_MAX);
    match caller {
        // A client over TCP has to address the agent by a permitted name.
        Caller::Tcp(_) => run(builder.serve_connection(TokioIo::new(socket), service), &stop).await,
        Caller::Unix { .. } | Caller::Unknown => {
            let readable = TokioIo::new(Readable::new(socket));
            run(builder.serve_connection(readable, service), &stop).await;
        }
    }
}

/// Runs a connection until it ends or the agent stops.
async fn run<I, S>(connection: http2::Connection<I, S, TokioExecutor>, stop: &CancellationToken)
where
    I: Read + Write + Unpin,
    S: HttpService<Incoming, ResBody = Body, Error = Infallible, Future: Send + 'static>,
{
    let mut connection = std::pin::pin!(connection);
    tokio::select! {
        ended = connection.as_mut() => {
            if let Err(error) = ended {
                tracing::debug!(%error, "a connection for xDS failed");
            }
        }
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            // The streams never end by themselves.
            drop(tokio::time::timeout(GRACE, connection).await);
        }
    }
}
