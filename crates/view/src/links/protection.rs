//! Hides the instances of protected services in linked clusters.
//!
//! Any local member can write such entries, or invent a cluster. Exports may also omit signed fields, so nobody can verify them.

use super::Links;
use crate::core::Agent;
use crate::wire::linked::{LinkedKey, LinkedService, decode};
use std::sync::Arc;

impl Links {
    /// Copies the agent's protection rules. Pass each returned key to [`Self::judge_again`], then call
    /// [`Self::end_judging`].
    pub fn follow_protection(&mut self, agent: &Agent) -> Vec<LinkedKey> {
        self.protection = Arc::clone(agent.config().protection());
        self.remotes.values_mut().for_each(|remote| remote.protection = Arc::clone(&self.protection));
        self.remotes.keys().flat_map(|cluster| self.entries.content(cluster)).cloned().collect()
    }

    /// Applies the current rules to an entry.
    pub fn judge_again(&mut self, key: LinkedKey) {
        self.propagate_change(key);
    }

    /// Signals that the current rules have been applied to all entries.
    pub fn end_judging(&mut self) {
        self.remotes.values_mut().for_each(super::Remote::end_judging);
    }

    /// The protected services of linked clusters: the cluster, the service, and its number of instances.
    pub fn protected_services(&self) -> Vec<(String, String, usize)> {
        let mut found = Vec::new();
        for key in self.entries.keys_from(LinkedKey::Service(Arc::from(""), Arc::from(""))) {
            let LinkedKey::Service(cluster, name) = key else { break };
            if self.protection.allowed_keys(name).is_some()
                && let Some(Ok(service)) = self.entries.get(key).map(decode::<LinkedService>)
            {
                found.push((cluster.to_string(), name.to_string(), service.total()));
            }
        }
        found
    }
}
