//! Reads the rest of request bodies that no handler has read.
//!
//! A request can be rejected before its body is read. If the connection was then closed with unread bytes,
//! the kernel would reset it. A client that is still writing would get a broken pipe instead of the answer.
//! So the rest of the body is read first, within limits (RFC 9112, section 9.6).

use axum::body::{Body, HttpBody as _};
use http_body_util::BodyExt as _;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// Maximum number of bytes to read and discard.
const BYTES_MAX: usize = 16 << 20;
/// Maximum time for that.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The part of a request body that has not been read yet.
pub(crate) struct UnreadBody(Mutex<Body>);

impl UnreadBody {
    pub(crate) const fn new(body: Body) -> Self {
        Self(Mutex::new(body))
    }

    /// Takes the body, and leaves an empty one.
    pub(crate) fn take(&self) -> Body {
        std::mem::replace(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner), Body::empty())
    }

    pub(crate) fn put_back(&self, body: Body) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = body;
    }

    pub(crate) async fn read_rest(&self) {
        let mut body = self.take();
        if body.is_end_stream() {
            return;
        }
        let rest = async {
            let mut read = 0;
            while read < BYTES_MAX
                && let Some(Ok(frame)) = body.frame().await
            {
                read += frame.data_ref().map_or(0, |data| data.len());
            }
        };
        // A slower client gets its answer anyway.
        let _ = tokio::time::timeout(TIMEOUT, rest).await;
    }
}
