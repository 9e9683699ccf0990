//! Splits an answer that does not end, such as a stream of events, into lines.

use super::OutboundError;
use bytes::BytesMut;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;

/// Maximum length of a line in bytes. An object of Kubernetes has 1.5 MiB at most.
const LINE_BYTES_MAX: usize = 4 << 20;

pub struct BodyLines {
    body: Incoming,
    buffer: BytesMut,
}

impl BodyLines {
    pub fn new(body: Incoming) -> Self {
        Self { body, buffer: BytesMut::new() }
    }

    /// Waits for the next whole line. Returns `None` at the end. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<BytesMut>, OutboundError> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                return Ok(Some(self.buffer.split_to(end + 1)));
            }
            if self.buffer.len() > LINE_BYTES_MAX {
                return Err(OutboundError::Broken(format!("an event is larger than {LINE_BYTES_MAX} bytes")));
            }
            let Some(frame) = self.body.frame().await else { return Ok(None) };
            self.buffer.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
    }
}
