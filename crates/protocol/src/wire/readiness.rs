//! The frame with which an agent that admits a node says that its own catalog may be incomplete.
//!
//! An agent with a complete catalog sends none, as earlier releases do. [`Frame`](super::Frame) is public and exhaustive, so
//! it cannot get a new variant. Its decoder skips this kind.

use super::codec::{self, Malformed};

/// The number of the kind, with its label in counters.
pub const READINESS_KIND: (u8, &str) = (40, "readiness");

/// What the catalog of an admitting agent is worth. A greater value is worth more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CatalogReadiness {
    /// It is starting, and expects members or a catalog.
    Waiting = 0,
    /// It is starting, and has found only agents that are starting too.
    Willing = 1,
    /// It has just become ready without a pull from a complete member. It may have missed an older cluster.
    Presumed = 2,
    /// It has the catalog.
    Complete = 3,
}

impl CatalogReadiness {
    /// Appends the frame.
    pub fn encode_into(self, out: &mut Vec<u8>) {
        super::frame::enclose(out, |out| {
            codec::encode_into(&(self as u8), out);
            READINESS_KIND.0
        });
    }

    /// Decodes the body of a frame of `kind`; `None` if that is another kind. A value of a later version promises nothing.
    pub fn decode(kind: u8, body: &[u8]) -> Result<Option<Self>, Malformed> {
        if kind != READINESS_KIND.0 {
            return Ok(None);
        }
        Ok(Some(match codec::decode::<u8>(body)? {
            1 => Self::Willing,
            2 => Self::Presumed,
            3 => Self::Complete,
            _ => Self::Waiting,
        }))
    }
}
