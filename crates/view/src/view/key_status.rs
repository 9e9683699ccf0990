//! The part of the agent's status that concerns its keys.

use crate::model::KeyId;
use std::net::SocketAddr;

/// How the keys in use differ from the configuration, and how far a migration has come.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyStatus {
    /// The keys that were replaced because they had leaked.
    pub leaked: Vec<KeyId>,
    /// Whether this agent accepts a former name or key.
    pub is_migration_open: bool,
    /// The members that it has heard with the new ones.
    pub heard_as_changed: Vec<SocketAddr>,
    /// The peers of its last run that have not been members in this one.
    pub unreached: Vec<SocketAddr>,
    /// What the operator should change.
    pub warnings: Vec<KeyWarning>,
}

/// A way in which the keys in use differ from the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyWarning {
    /// The finding of `shoal doctor`.
    pub name: &'static str,
    /// What the agent has found.
    pub seen: String,
    /// What to do about it.
    pub remedy: String,
}
