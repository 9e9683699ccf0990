//! The withdrawal limit: the failures of agents alone withdraw only a share of a service's instances.
//!
//! When many agents fail together, the cause is often something that all of them have, such as a bad update,
//! and the programs alongside them are well. Without a limit a directory then withdraws good capacity until
//! nothing is left. Beyond a share of a service's instances within [`WINDOW_MS`], further ones are last resorts: they
//! are returned only while the service has no passing instance, and for [`WINDOW_MS`] at most.
//!
//! Only instances that nobody can check are held. All others are judged by what other members find at their
//! ports.

use crate::view::table::Folded;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The held instances by node and ID, each with the time in milliseconds at which it is withdrawn. A clone shares its memory
/// until they change.
pub type LastResorts = Arc<BTreeMap<(Folded, Box<str>), u64>>;

/// The time in which withdrawals are counted, and for which an instance is held, in milliseconds.
const WINDOW_MS: u64 = 5 * 60 * 1_000;
/// How many percent of a service's instances the failures of agents may withdraw, unless
/// [`set_withdraw_max`](super::ViewBuilder::set_withdraw_max) says otherwise.
pub const WITHDRAW_MAX: u8 = 50;

#[derive(Debug, Clone)]
struct Withdrawal {
    at_ms: u64,
    node: Folded,
}

/// Withdrawn and held instances.
#[derive(Debug)]
pub(super) struct WithdrawalLimit {
    percent: u8,
    now_ms: u64,
    /// By service, oldest first.
    withdrawn: BTreeMap<Folded, VecDeque<Withdrawal>>,
    pub(super) last_resorts: LastResorts,
}

impl Default for WithdrawalLimit {
    fn default() -> Self {
        Self {
            percent: WITHDRAW_MAX,
            now_ms: 0,
            withdrawn: BTreeMap::new(),
            last_resorts: LastResorts::default(),
        }
    }
}

impl WithdrawalLimit {
    pub(super) fn set_percent(&mut self, percent: u8) {
        self.percent = percent;
    }

    /// The agent of these instances failed. Withdraws each one, or holds it if too many of its service were
    /// withdrawn. `in_use` counts the instances of the service whose agents were live before.
    pub(super) fn withdraw(&mut self, service: &Folded, node: &Folded, ids: &[&str], in_use: usize) {
        let withdrawn = self.withdrawn.entry(Folded::clone(service)).or_default();
        // Those of this node are still among `in_use`.
        let before = withdrawn.iter().filter(|it| it.node != *node).count();
        let allowed = (in_use + before) * usize::from(self.percent) / 100;
        for id in ids {
            if withdrawn.len() < allowed {
                withdrawn.push_back(Withdrawal { at_ms: self.now_ms, node: Folded::clone(node) });
            } else {
                Arc::make_mut(&mut self.last_resorts)
                    .insert((Folded::clone(node), (*id).into()), self.now_ms + WINDOW_MS);
            }
        }
        if withdrawn.is_empty() {
            self.withdrawn.remove(service);
        }
    }

    /// The IDs of a node's held instances.
    pub(super) fn last_resorts_of(&self, node: &Folded) -> BTreeSet<Box<str>> {
        let from_node = self.last_resorts.range((Folded::clone(node), Box::default())..);
        from_node.take_while(|((held, _), _)| held == node).map(|((_, id), _)| id.clone()).collect()
    }

    /// The agent of a node is back, or the node is gone.
    pub(super) fn returned(&mut self, node: &Folded) {
        if !self.withdrawn.is_empty() {
            self.withdrawn.values_mut().for_each(|all| all.retain(|it| it.node != *node));
            self.withdrawn.retain(|_, all| !all.is_empty());
        }
        if self.last_resorts.keys().any(|(held, _)| held == node) {
            Arc::make_mut(&mut self.last_resorts).retain(|(held, _), _| held != node);
        }
    }

    /// Sets the time. Returns the nodes of the instances that are not held any more.
    pub(super) fn expire(&mut self, now_ms: u64) -> Vec<Folded> {
        self.now_ms = now_ms;
        self.withdrawn
            .values_mut()
            .for_each(|all| while all.pop_front_if(|it| it.at_ms + WINDOW_MS <= now_ms).is_some() {});
        self.withdrawn.retain(|_, all| !all.is_empty());
        let mut nodes: Vec<Folded> = Vec::new();
        if self.last_resorts.values().all(|until| *until > now_ms) {
            return nodes;
        }
        Arc::make_mut(&mut self.last_resorts).retain(|(node, _), until| {
            let is_over = *until <= now_ms;
            if is_over && nodes.last() != Some(node) {
                nodes.push(Folded::clone(node));
            }
            !is_over
        });
        nodes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held_of(limit: &mut WithdrawalLimit, nodes: usize) -> usize {
        let service = Folded::from("web");
        for n in 0..nodes {
            limit.withdraw(&service, &format!("n{n}").into(), &["web"], nodes - n);
        }
        (0..nodes).filter(|n| limit.last_resorts_of(&format!("n{n}").into()).contains("web")).count()
    }

    #[test]
    fn half_of_a_service_is_withdrawn_and_the_rest_held() {
        for (nodes, held) in [(1, 1), (2, 1), (3, 2), (10, 5), (11, 6)] {
            assert_eq!(held_of(&mut WithdrawalLimit::default(), nodes), held, "{nodes} instances");
        }
        let mut off = WithdrawalLimit::default();
        off.set_percent(100);
        assert_eq!(held_of(&mut off, 10), 0);
    }

    #[test]
    fn instances_are_held_for_a_limited_time_or_until_their_agent_returns() {
        let mut limit = WithdrawalLimit::default();
        assert_eq!(held_of(&mut limit, 4), 2);
        limit.returned(&"n3".into());
        assert!(limit.last_resorts_of(&"n3".into()).is_empty());
        assert_eq!(limit.expire(WINDOW_MS - 1), Vec::<Folded>::new());
        assert_eq!(limit.expire(WINDOW_MS), ["n2".into()]);
        assert!(limit.withdrawn.is_empty() && limit.last_resorts.is_empty());
    }
}
