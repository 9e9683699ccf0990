//! How this node joins and leaves.

pub(crate) mod join;
pub(crate) mod leave;
