//! Logs changes of the membership that matter to an operator.
//!
//! It remembers the last logged state of each member. Each change is therefore logged once, and a
//! new incarnation alone is not logged.

use crate::core::Agent;
use crate::model::{Entry, EntryKey, Member, MemberStatus, NodeKey};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MemberTransition {
    Joined,
    Suspected,
    Refuted,
    Failed,
    Recovered,
    Left,
    Moved,
    Restarted,
}

/// The last logged state of the members.
#[derive(Debug)]
pub(in crate::node) struct MemberLog {
    own: NodeKey,
    logged: BTreeMap<NodeKey, Member>,
    /// Members that have joined but whose names are not known yet.
    nameless: BTreeSet<NodeKey>,
}

impl MemberLog {
    pub(in crate::node) const fn new(own: NodeKey) -> Self {
        Self { own, logged: BTreeMap::new(), nameless: BTreeSet::new() }
    }

    /// Handles a new or changed member.
    pub(in crate::node) fn changed(&mut self, agent: &Agent, member: &Member) {
        let before = self.logged.insert(member.key, member.clone());
        if member.key == self.own {
            return;
        }
        let Some(change) = change(before.as_ref(), member) else { return };
        if change == MemberTransition::Joined && known_name(agent, member.key).is_none() {
            self.nameless.insert(member.key);
            return;
        }
        let (name, addr) = (name_of(agent, member.key), member.addr);
        match change {
            MemberTransition::Joined => {
                tracing::info!(node = name, %addr, "a member joined")
            }
            MemberTransition::Suspected => {
                tracing::debug!(node = name, %addr, "a member is suspected")
            }
            MemberTransition::Refuted => {
                tracing::debug!(node = name, %addr, "a suspicion was refuted")
            }
            MemberTransition::Failed => {
                tracing::warn!(node = name, %addr, "a member failed")
            }
            MemberTransition::Recovered => {
                tracing::info!(node = name, %addr, "a member is back")
            }
            MemberTransition::Left => tracing::info!(node = name, %addr, "a member left"),
            MemberTransition::Moved => {
                tracing::info!(node = name, %addr, "a member has another address")
            }
            MemberTransition::Restarted => {
                tracing::info!(node = name, %addr, "a member was restarted")
            }
        }
    }

    /// Handles a new or changed node record. If its member has joined before, that can now be logged with its
    /// name.
    pub(in crate::node) fn named(&mut self, agent: &Agent, key: NodeKey) {
        if self.nameless.contains(&key)
            && let Some(name) = known_name(agent, key)
        {
            self.nameless.remove(&key);
            if let Some(member) = self.logged.get(&key) {
                tracing::info!(node = name, addr = %member.addr, "a member joined");
            }
        }
    }

    /// Handles the removal of a member.
    pub(in crate::node) fn removed(&mut self, agent: &Agent, key: NodeKey) {
        self.nameless.remove(&key);
        if self.logged.remove(&key).is_some() {
            tracing::info!(node = name_of(agent, key), "a member was removed");
        }
    }
}

fn change(before: Option<&Member>, now: &Member) -> Option<MemberTransition> {
    let was = before.map(|b| b.status);
    match (was, now.status) {
        (None, MemberStatus::Alive | MemberStatus::Suspect) => Some(MemberTransition::Joined),
        // This agent learned of an old failure or leave from other members.
        (None, MemberStatus::Failed | MemberStatus::Left) => None,
        (Some(MemberStatus::Failed | MemberStatus::Left), MemberStatus::Alive | MemberStatus::Suspect) => {
            Some(MemberTransition::Recovered)
        }
        (Some(MemberStatus::Alive), MemberStatus::Suspect) => Some(MemberTransition::Suspected),
        (Some(was), MemberStatus::Failed) if was != MemberStatus::Failed => Some(MemberTransition::Failed),
        (Some(was), MemberStatus::Left) if was != MemberStatus::Left => Some(MemberTransition::Left),
        _ if before.is_some_and(|b| b.addr != now.addr) => Some(MemberTransition::Moved),
        _ if before.is_some_and(|b| b.generation != now.generation) => Some(MemberTransition::Restarted),
        (Some(MemberStatus::Suspect), MemberStatus::Alive) => Some(MemberTransition::Refuted),
        _ => None,
    }
}

/// Returns the name of a node, or its key if its record has not arrived.
fn name_of(agent: &Agent, key: NodeKey) -> String {
    known_name(agent, key).unwrap_or_else(|| format!("{key:?}"))
}

fn known_name(agent: &Agent, key: NodeKey) -> Option<String> {
    match agent.entry(key, &EntryKey::Node) {
        Some((_, _, Entry::Node(record))) => Some(record.name.to_string()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Generation;

    fn member(status: MemberStatus, generation: u64) -> Member {
        Member::new(NodeKey(1), Generation(generation), status, "10.0.0.1:7946".parse().expect("valid"))
    }

    #[test]
    fn each_membership_change_is_logged_once() {
        use MemberStatus::{Alive, Failed, Left, Suspect};
        let logged = |before: Option<MemberStatus>, now| {
            change(before.map(|b| member(b, 1)).as_ref(), &member(now, 1))
        };
        assert_eq!(logged(None, Alive), Some(MemberTransition::Joined));
        assert_eq!(logged(None, Failed), None);
        assert_eq!(logged(Some(Alive), Alive), None);
        assert_eq!(logged(Some(Alive), Suspect), Some(MemberTransition::Suspected));
        assert_eq!(logged(Some(Suspect), Alive), Some(MemberTransition::Refuted));
        assert_eq!(logged(Some(Suspect), Failed), Some(MemberTransition::Failed));
        assert_eq!(logged(Some(Failed), Failed), None);
        assert_eq!(logged(Some(Failed), Alive), Some(MemberTransition::Recovered));
        assert_eq!(logged(Some(Alive), Left), Some(MemberTransition::Left));
        assert_eq!(logged(Some(Failed), Left), Some(MemberTransition::Left));
        let restarted = change(Some(&member(Alive, 1)), &member(Alive, 2));
        assert_eq!(restarted, Some(MemberTransition::Restarted));
        let moved = Member { addr: "10.0.0.2:7946".parse().expect("valid"), ..member(Alive, 2) };
        assert_eq!(change(Some(&member(Alive, 1)), &moved), Some(MemberTransition::Moved));
    }
}
