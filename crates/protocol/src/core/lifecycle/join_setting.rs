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
    /// Whether the addresses in `join` are still this cluster's. The same name or program can come to lead to another cluster.
    pub(super) fn leads_home(&self, join: &[SocketAddr]) -> bool {
        self.is_proven && join.iter().any(|addr| self.known.contains(addr))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unchanged_setting_leads_home_only_through_a_known_address() {
        let [seed, stranger] = ["10.0.0.1:7946", "10.0.9.1:7946"].map(|addr| addr.parse().unwrap());
        let proven = JoinSetting { fingerprint: 1, is_proven: true, known: vec![seed] };
        assert!(proven.leads_home(&[seed]));
        assert!(!proven.leads_home(&[stranger]));
        assert!(!JoinSetting { is_proven: false, ..proven }.leads_home(&[seed]));
    }
}
