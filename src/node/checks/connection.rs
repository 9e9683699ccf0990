//! An HTTP connection for a single request. Dropping the [`Connection`] ends the tasks that drive it.

use super::net::CheckAddress;
use super::{CheckFault, Context, tls};
use crate::model::CheckTls;
use ::http::{Request, Response, Version};
use bytes::Bytes;
use hyper::body::{Body, Incoming};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::AbortHandle;

/// The HTTP versions that may be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Versions {
    /// HTTP/1.1, or HTTP/2 if TLS is used and the server prefers it.
    Any,
    /// Only HTTP/2, without negotiation.
    Two,
}

/// A connection that sends requests with bodies of type `B`.
pub(super) struct Connection<B> {
    sender: HttpSender<B>,
    /// Aborts the tasks when the connection is dropped.
    _tasks: AbortOnDrop,
}

enum HttpSender<B> {
    One(http1::SendRequest<B>),
    Two(http2::SendRequest<B>),
}

impl<B> Connection<B>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    /// Connects to `endpoint`, with TLS if `with_tls` is given.
    pub(super) async fn open(
        endpoint: &CheckAddress,
        with_tls: Option<&CheckTls>,
        versions: Versions,
        context: &Context,
    ) -> Result<Self, CheckFault> {
        let Some(with_tls) = with_tls else {
            let stream = endpoint.connect(context).await?;
            return Self::over(stream, versions == Versions::Two).await;
        };
        let offered: &[&[u8]] = match versions {
            Versions::Any => &[tls::H2, tls::HTTP_1_1],
            Versions::Two => &[tls::H2],
        };
        let stream = tls::connect(endpoint, with_tls, offered, context).await?;
        let is_two = versions == Versions::Two || tls::negotiated_h2(&stream);
        Self::over(stream, is_two).await
    }

    async fn over<S>(stream: S, is_two: bool) -> Result<Self, CheckFault>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let failed = |error: hyper::Error| CheckFault::at("http", &error);
        let tasks = Tasks::default();
        let ends = AbortOnDrop(tasks.clone());
        let stream = TokioIo::new(stream);
        let sender = if is_two {
            let mut builder = http2::Builder::new(tasks.clone());
            let (sender, driver) =
                builder.timer(TokioTimer::new()).handshake(stream).await.map_err(failed)?;
            tasks.spawn(driver);
            HttpSender::Two(sender)
        } else {
            let mut builder = http1::Builder::new();
            // Write header names as Go does. Some servers require `Host` instead of `host`.
            let (sender, driver) =
                builder.title_case_headers(true).handshake(stream).await.map_err(failed)?;
            tasks.spawn(driver);
            HttpSender::One(sender)
        };
        Ok(Self { sender, _tasks: ends })
    }

    /// The HTTP version in use.
    pub(super) const fn version(&self) -> Version {
        match self.sender {
            HttpSender::One(_) => Version::HTTP_11,
            HttpSender::Two(_) => Version::HTTP_2,
        }
    }

    /// Sends `request` and returns when the head of the response has arrived.
    pub(super) async fn send(&mut self, request: Request<B>) -> hyper::Result<Response<Incoming>> {
        match &mut self.sender {
            HttpSender::One(sender) => sender.send_request(request).await,
            HttpSender::Two(sender) => sender.send_request(request).await,
        }
    }
}

/// The tasks of one connection. hyper starts additional tasks for HTTP/2.
#[derive(Debug, Clone, Default)]
struct Tasks(Arc<Mutex<Vec<AbortHandle>>>);

impl Tasks {
    fn spawn<F>(&self, task: F)
    where
        F: Future + Send + 'static,
        F::Output: Send,
    {
        let handle = tokio::spawn(task).abort_handle();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(handle);
    }
}

impl<F> hyper::rt::Executor<F> for Tasks
where
    F: Future + Send + 'static,
    F::Output: Send,
{
    fn execute(&self, task: F) {
        self.spawn(task);
    }
}

/// Aborts all tasks of a connection when it is dropped.
#[derive(Debug)]
struct AbortOnDrop(Tasks);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        for task in self.0.0.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            task.abort();
        }
    }
}
