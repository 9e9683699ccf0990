//! Connections to one server that are used for more than one request.

use super::{ByteStream, OutboundError, ServerUrl, TlsSettings};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::error::Error as _;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

const IDLE_MAX: usize = 4;
/// Shorter than the minute after which load balancers commonly close a connection, so that no request meets its end.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct ConnectionPool {
    client: Client<PoolConnector, Full<Bytes>>,
    authority: String,
}

impl ConnectionPool {
    pub(crate) fn new(url: ServerUrl, tls: TlsSettings) -> Self {
        let mut builder = Client::builder(TokioExecutor::new());
        builder
            .pool_max_idle_per_host(IDLE_MAX)
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_timer(TokioTimer::new());
        Self { authority: url.authority(), client: builder.build(PoolConnector(Arc::new((url, tls)))) }
    }

    /// Like [`ServerUrl::send`].
    pub(crate) async fn send(
        &self,
        mut request: Request<Bytes>,
    ) -> Result<Response<Incoming>, OutboundError> {
        // The connector decides about TLS, so the scheme means nothing.
        let uri = format!("http://{}{}", self.authority, request.uri()).parse();
        *request.uri_mut() = uri.map_err(|e| OutboundError::Connect(io::Error::other(e)))?;
        self.client.request(request.map(Full::new)).await.map_err(|error| {
            let causes = std::iter::successors(error.source(), |cause| (*cause).source());
            let text = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
            if error.is_connect() {
                OutboundError::Connect(io::Error::other(text))
            } else {
                OutboundError::Broken(text)
            }
        })
    }
}

#[derive(Debug, Clone)]
struct PoolConnector(Arc<(ServerUrl, TlsSettings)>);

impl tower::Service<http::Uri> for PoolConnector {
    type Response = TokioIo<Box<dyn ByteStream>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Uri) -> Self::Future {
        let server = Arc::clone(&self.0);
        Box::pin(async move { server.0.connect(&server.1).await.map(TokioIo::new) })
    }
}

impl Connection for Box<dyn ByteStream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}
