//! Remembers whether the `join` setting leads to this node's own cluster.
//!
//! A host with a new key file may find nothing but a reinstalled seed under that key. An operator who moves a host changes its `join`,
//! whereas the rollout of a key file leaves it as it is. Only an earlier run can tell the two apart, so this fact is saved.

use std::net::SocketAddr;

/// What a run knows about its `join` setting.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JoinSetting {
    /// Differs between two settings.
    pub fingerprint: u64,
    /// Whether this setting has led to a member, in this run or an earlier one.
    pub is_proven: bool,
    /// The address book of the last run.
    pub known: Vec<SocketAddr>,
}

impl JoinSetting {
    /// Whether the addresses in `join` are still this cluster's. The same name can lead to another cluster at another site, where the
    /// host reaches no member, and knows no address.
    pub(super) fn leads_home(&self, join: &[SocketAddr], has_members: bool) -> bool {
        self.is_proven && (has_members || join.iter().any(|addr| self.known.contains(addr)))
    }
}
