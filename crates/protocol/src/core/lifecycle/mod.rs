//! How this node joins and leaves.

pub(crate) mod join;
pub(crate) mod leave;
mod own_node;

pub use own_node::Identity;
pub(crate) use own_node::{OwnNode, Phase};
