//! The outcome of pulling an owner's table from another agent.

use crate::model::{Generation, NodeKey, Version};

/// The outcome of a complete pull, or the part of it that the first pages settle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pulled {
    pub(crate) owner: NodeKey,
    pub(crate) generation: Generation,
    /// The peer accounts for every write up to this version.
    pub(crate) complete_to: Version,
    /// `standing` covers the writes after this version.
    pub(crate) from: Version,
    /// The versions after `from` that were neither deleted nor replaced, oldest first.
    pub(crate) standing: Vec<Version>,
    /// Whether all of the table has arrived.
    pub(crate) whole: bool,
}
