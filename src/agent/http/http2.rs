//! Connections over HTTP/2, which gRPC clients and Envoy use for xDS.
//!
//! Such a client opens the connection without an upgrade, on the same addresses as the API. hyper recognises that when
//! it reads the first request, so ordinary connections pay nothing for it.

use super::activity::TrackedRequest;
use super::authority::Readable;
use super::parking::BufferedSocket;
use super::{ApiStream, Caller, HttpHandler};
use crate::serve::pools::LeaseActivity;
use futures_util::TryFutureExt as _;
use http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::sync::Arc;
use std::time::Duration;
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
pub(super) async fn serve(
    socket: BufferedSocket<Box<dyn ApiStream>>,
    caller: Caller,
    api: impl HttpHandler,
    activity: &Arc<LeaseActivity>,
    stop: Arc<CancellationToken>,
) {
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(caller);
        let (tracked, request) =
            TrackedRequest::begin(activity, request).expect("only a change can fail to begin");
        api.call(request).map_ok(|response| tracked.end(response))
    });
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .header_table_size(0)
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PONG_WITHIN)
        .max_concurrent_streams(STREAMS_MAX)
        .max_send_buf_size(SEND_BYTES_MAX);
    let stream: Box<dyn ApiStream> = match caller {
        // A client over TCP has to address the agent by a permitted name.
        Caller::Tcp(_) => Box::new(socket),
        Caller::Unix { .. } | Caller::Unknown => Box::new(Readable::new(socket)),
    };
    let mut connection = std::pin::pin!(builder.serve_connection(TokioIo::new(stream), service));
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
