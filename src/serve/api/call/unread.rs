//! Reads the rest of request bodies that no handler has read.
//!
//! A request can be rejected before its body is read. If the connection was then closed with unread bytes,
//! the kernel would reset it. A client that is still writing would get a broken pipe instead of the answer.
//! So the rest of the body is read first, within limits (RFC 9112, section 9.6).

use axum::body::{Body, HttpBody as _};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

/// Maximum number of bytes to read and discard.
const BYTES_MAX: usize = 16 << 20;
/// Maximum number of those that are kept.
const KEPT_BYTES_MAX: usize = 16 << 10;
/// Maximum time for reading them.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The part of a request body that has not been read yet.
pub(crate) struct UnreadBody {
    rest: Mutex<Body>,
    /// What has been read first. It names the service if the request is refused.
    beginning: OnceLock<Bytes>,
}

impl UnreadBody {
    pub(crate) const fn new(body: Body) -> Self {
        Self { rest: Mutex::new(body), beginning: OnceLock::new() }
    }

    /// Takes the body, and leaves an empty one.
    pub(crate) fn take(&self) -> Body {
        std::mem::replace(&mut *self.rest.lock().unwrap_or_else(PoisonError::into_inner), Body::empty())
    }

    pub(crate) fn put_back(&self, body: Body) {
        *self.rest.lock().unwrap_or_else(PoisonError::into_inner) = body;
    }

    /// Keeps and returns what a handler has read.
    pub(crate) fn keep(&self, read: Bytes) -> Bytes {
        self.beginning.get_or_init(|| read.clone());
        read
    }

    pub(crate) fn beginning(&self) -> &[u8] {
        self.beginning.get().map_or(&[], |bytes| bytes)
    }

    pub(crate) async fn read_rest(&self) {
        let mut body = self.take();
        if body.is_end_stream() {
            return;
        }
        let mut kept = Vec::new();
        let rest = async {
            let mut read = 0;
            while read < BYTES_MAX
                && let Some(Ok(frame)) = body.frame().await
            {
                let data = frame.data_ref().map_or(&[][..], |data| data);
                read += data.len();
                if read <= KEPT_BYTES_MAX {
                    kept.extend_from_slice(data);
                }
            }
        };
        // A slower client gets its answer anyway.
        let _ = tokio::time::timeout(TIMEOUT, rest).await;
        self.keep(kept.into());
    }
}
