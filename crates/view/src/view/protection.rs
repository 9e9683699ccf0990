//! What this agent has found out about the instances and prepared queries with protected names.

use super::View;
use crate::model::protection::{Protection, ServicePublicKey};
use crate::model::{EntryKey, NodeKey, PackedService};
use imbl::OrdMap;
use std::sync::Arc;

/// By owner and entry.
pub type ProtectedEntries = OrdMap<(NodeKey, EntryKey), Arc<ProtectedEntry>>;

/// Why an entry may not be shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProtectionFault {
    /// Its owner has no key or no rule.
    Unsigned,
    /// The rule does not list the key that it names.
    UnlistedKey,
    /// It was changed after it was signed.
    BadSignature,
    /// Its node no longer has the signed address.
    NodeMoved,
    /// Another host has defined a prepared query that leads to a service with another name.
    ForeignQuery,
}

/// The verdict on one entry.
#[derive(Debug, PartialEq, Eq)]
pub struct ProtectedEntry {
    /// The last complete version of an instance. `None` for a prepared query.
    pub record: Option<PackedService>,
    /// The key with which its signature was verified.
    pub signer: Option<ServicePublicKey>,
    /// `None` if it may be shown.
    pub fault: Option<ProtectionFault>,
    /// Whether it has a fault, and its rule is enforced.
    pub is_hidden: bool,
}

impl View {
    /// The rules and keys of this agent.
    pub fn protection(&self) -> &Protection {
        &self.protection
    }

    /// All entries with protected names, hidden or not.
    pub const fn protected_entries(&self) -> &ProtectedEntries {
        &self.protected
    }

    /// The verdict on an entry of this host.
    pub fn own_verdict(&self, key: EntryKey) -> Option<&Arc<ProtectedEntry>> {
        self.protected.get(&(self.own, key))
    }
}
