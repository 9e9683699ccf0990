//! Tells the pool of connections what a connection is doing, so that the pool can choose which one to close.
//!
//! A connection counts as idle whenever the agent is waiting for the client. Otherwise a client could protect any number of
//! connections by never finishing its requests.

use crate::serve::pools::{LeaseActivity, OpenRequest};
use axum::body::Body;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// A request, from its head to its response.
pub(super) enum TrackedRequest {
    Read(OpenRequest),
    Change(Arc<LeaseActivity>),
    /// A read with a body. No client needs to send one, so it leaves the connection idle.
    Untracked,
}

impl TrackedRequest {
    /// Returns `None` for a change on a connection that is already evicted.
    pub(super) fn begin(
        activity: &Arc<LeaseActivity>,
        request: Request<Incoming>,
    ) -> Option<(Self, Request<RequestBody>)> {
        // HTTP/2 carries only xDS, whose streams are reads although their method is POST.
        let is_xds = request.version() == http::Version::HTTP_2;
        let (tracked, of_change) = if !is_xds && !request.method().is_safe() {
            if !activity.begin_change() {
                return None;
            }
            (Self::Change(Arc::clone(activity)), Some(Arc::clone(activity)))
        } else if is_xds || request.body().is_end_stream() {
            (Self::Read(activity.begin_read()), None)
        } else {
            (Self::Untracked, None)
        };
        Some((tracked, request.map(|body| RequestBody { body, of_change })))
    }

    /// Ends the request, unless the response is a stream, which stays open until its body is dropped.
    pub(super) fn end(self, response: Response<Body>) -> Response<Body> {
        match self {
            Self::Read(open) if response.body().size_hint().exact().is_none() => response.map(|body| {
                Body::new(body.map_frame(move |frame| {
                    let _held_until_the_end = &open;
                    frame
                }))
            }),
            Self::Change(activity) => {
                activity.touch();
                activity.end_change();
                response
            }
            Self::Read(_) | Self::Untracked => response,
        }
    }
}

/// The body of a request. A change loses its protection while its handler waits for more of the body.
pub(crate) struct RequestBody {
    body: Incoming,
    of_change: Option<Arc<LeaseActivity>>,
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        if let Some(activity) = &self.of_change {
            if frame.is_pending() {
                activity.end_change();
            } else if !activity.begin_change() {
                // The eviction has already woken this task, which will drop the request.
                return Poll::Pending;
            }
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
