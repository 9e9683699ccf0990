//! The body of the frame with which an agent that admits a node says that its own catalog may be incomplete.
//!
//! An agent with a complete catalog sends no such frame.

use serde::{Deserialize, Serialize};

/// What the catalog of an admitting agent is worth. A greater value is worth more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "u8", into = "u8")]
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

impl From<u8> for CatalogReadiness {
    /// A value that a later version has added promises nothing.
    fn from(number: u8) -> Self {
        match number {
            1 => Self::Willing,
            2 => Self::Presumed,
            3 => Self::Complete,
            _ => Self::Waiting,
        }
    }
}

impl From<CatalogReadiness> for u8 {
    fn from(readiness: CatalogReadiness) -> Self {
        readiness as Self
    }
}
