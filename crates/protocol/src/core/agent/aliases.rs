//! Alias checks of this host whose status follows the checks of another node, or of an instance there.

use super::Agent;
use crate::core::registry::aliases::{AliasStatus, Worst};
use crate::model::{Alias, CheckStatus, Entry, EntryKey, Instant, MemberStatus, NodeKey};

impl Agent {
    /// Updates the alias checks whose target nodes have changed.
    pub(super) fn follow_others(&mut self, now: Instant) {
        while let Some(node) = self.registrations.aliases.take_changed() {
            let verdict = |alias: &Alias| self.verdict_there(node, alias);
            if let Some(after) = self.registrations.followed_there(node, now, verdict) {
                self.set_local(after, now);
            }
        }
    }

    fn verdict_there(&self, node: NodeKey, alias: &Alias) -> AliasStatus {
        let name = alias.node.as_ref().map_or("", |name| name.as_str());
        let critical = |why: String| (CheckStatus::Critical, why);
        match self.member(node).map(|member| member.status) {
            None => return critical(format!("no node is named {name:?}")),
            Some(status @ (MemberStatus::Failed | MemberStatus::Left)) => {
                return critical(format!("node {name:?} is {status}"));
            }
            Some(MemberStatus::Alive | MemberStatus::Suspect) => {}
        }
        if let Some(service) = &alias.service
            && self.replica.catalog().packed(node, &EntryKey::Service(service.clone())).is_none()
        {
            return critical(format!("no instance {:?} on node {name:?}", service.as_str()));
        }
        let mut worst = Worst::default();
        for key in self.entry_keys(node) {
            if let EntryKey::Check(_) = &key
                && let Some((_, _, Entry::Check(check))) = self.replica.catalog().entry(node, &key)
                && (check.service_id.is_none() || check.service_id == alias.service)
            {
                worst.take(&check.name, check.status, &check.output);
            }
        }
        worst.verdict()
    }
}
