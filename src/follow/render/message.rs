//! The messages between the process that keeps files and the workers that render them.
//!
//! A message is its length in eight bytes and then JSON. The main process sends a [`RenderJob`], and then answers
//! about the catalog. The worker sends a [`WorkerReply`] to each message with answers. After [`WorkerOutcome::Rendered`]
//! it sends the text as it is.

use super::escape::EscapeFormat;
use super::table::{TemplateData, TemplateTopic};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io::{self, Read, Write};

/// Maximum size of a rendered file in bytes.
pub(super) const OUTPUT_BYTES_MAX: u64 = 128 << 20;

/// A template for a worker to render.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct RenderJob {
    /// The path of the template, for error messages.
    pub(super) name: String,
    pub(super) source: String,
    pub(super) format: EscapeFormat,
}

/// Answers that the worker does not have yet.
pub(super) type NewTemplateData<'a> = Vec<(&'a TemplateTopic, &'a TemplateData)>;

/// The result of one attempt to render.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct WorkerReply {
    /// All questions that the template asked in this attempt.
    pub(super) asked: BTreeSet<TemplateTopic>,
    pub(super) outcome: WorkerOutcome,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum WorkerOutcome {
    /// The worker needs the answers to these questions and then tries again.
    Missing(BTreeSet<TemplateTopic>),
    /// The text follows. `left_out` lists the rows of the catalog that are not in it, with the reasons.
    Rendered { left_out: Vec<String> },
    /// An error message for people, which begins with the name of the template.
    Failed(String),
}

/// Reads a message; `None` at the end of the stream.
pub(super) fn read(from: &mut impl Read) -> io::Result<Option<Vec<u8>>> {
    let mut length = [0; 8];
    match from.read_exact(&mut length) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        read => read?,
    }
    let mut body = Vec::new();
    let length = u64::from_le_bytes(length);
    let read = from.take(length).read_to_end(&mut body)?;
    if read as u64 == length { Ok(Some(body)) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

/// Writes a message.
pub(super) fn write(to: &mut impl Write, body: &[u8]) -> io::Result<()> {
    to.write_all(&(body.len() as u64).to_le_bytes())?;
    to.write_all(body)
}
