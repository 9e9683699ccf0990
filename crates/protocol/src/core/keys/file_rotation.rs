//! Rotates a whole cluster to the key in its key files, without sending that key.
//!
//! An agent that starts with an unrelated key file keeps its saved keyring, and *offers* the file: its node record lists
//! the file's key ids. Once every live member offers the same file, the operator's intent is clear. The members then take
//! the steps of an ordinary rotation, each as soon as the records show that the step cuts nobody off:
//!
//! | step | begins when | the agent then |
//! |---|---|---|
//! | `Accepting` | all live members offer the file and are a majority, and no silent host may need the old key; or one of them accepts it already | also opens datagrams with the file's keys |
//! | `Using` | all members that offer the file accept it | seals with the file's first key |
//! | `Done` | all members that offer the file use it | replaces its keyring, with the old keys marked as removed |
//!
//! The keys enter the keyring only in the last step, because a keyring is sent under whichever key a peer uses, and the old
//! key may have leaked. Until then nothing is saved either: an agent that restarts has the file, and catches up.
//!
//! A step is never taken back, because the others may have acted on it. So a member that joins with the old key after the
//! first step is locked out, as it would be a moment later. For the same reason a silent host gets [`SILENCE_MAX`] to return.
//! Waiting for good would be worse, because new hosts cannot join until the switch, and a fleet of spot machines always has a
//! failed member. Once such a host is waiting, that harm is certain, so the time shrinks to [`URGENT_SILENCE_MAX`].
//!
//! An agent with an unrelated key file also follows former peers that have already changed their key. It keeps the remote drains
//! during such a rollout, but not when it moves to another cluster.
//!
//! If all agents have restarted together, they no longer know when a member failed, so they count from the restart.

use crate::model::{Instant, KeyId, NodeName, NodeRecord};
use std::time::Duration;

/// The pause between two reviews of the members' records, which cost time in proportion to the cluster's size.
const WAITING_PAUSE: Duration = Duration::from_secs(1);
const ROTATING_PAUSE: Duration = Duration::from_millis(100);
/// The key search gets this long to find another cluster first. Hosts that move together must not bring their old one along.
const OFFER_AFTER: Duration = Duration::from_secs(3);
/// A host that has been silent for less than this may only be cut off or rebooting, so it still counts as a member.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(900);
/// The same while the old key locks out a host that has only the key file.
pub(super) const URGENT_SILENCE_MAX: Duration = Duration::from_secs(90);
/// Members that a [`RotationObstacle`] names.
const NAMES_MAX: usize = 5;

/// See the table in the module's documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RotationStep {
    Starting,
    Offering,
    Accepting,
    Using,
    Done,
}

/// Why the cluster does not rotate to an agent's key file yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RotationObstacle {
    /// The agent has just started, lacks its cluster's catalog, or takes part in a migration.
    NotReady,
    /// These live members, and possibly more, have not started with the same file.
    OtherFiles(Vec<NodeName>),
    /// The agent is alone, or the hosts that it misses are at least as many as the live members.
    NoMajority {
        /// Including this agent.
        live: usize,
        /// Members that have failed or left, and known addresses that do not respond.
        absent: usize,
    },
    /// The file is older than this host's history of keys, and the keyring has forgotten some removals.
    MayBeRetired,
    /// Hosts without the file have been silent for a short time, and the switch would lock them out.
    SilentHosts {
        /// The node names or addresses of some of them.
        names: Vec<String>,
        /// How long the agent waits for the last of them.
        left: Duration,
    },
}

/// A host that has stopped responding without leaving, and is not known to have the key file.
pub(super) struct SilentHost {
    /// Its node name, or else its address.
    pub(super) name: String,
    pub(super) silent_for: Duration,
}

/// What an agent knows about the other members.
pub(super) struct RotationEvidence {
    /// The records of the other live members; `None` for one that has not arrived.
    pub(super) records: Vec<Option<NodeRecord>>,
    /// The hosts that may be the rest of the cluster. `None` while the agent is not ready to judge that.
    pub(super) absent: Option<usize>,
    pub(super) silent: Vec<SilentHost>,
    /// How long each of them is awaited.
    pub(super) silence_max: Duration,
}

#[derive(Debug)]
pub(super) struct FileRotation {
    /// The ids of the file's keys, the primary one first.
    file: Vec<KeyId>,
    step: RotationStep,
    began: Instant,
    due: Instant,
    obstacle: Option<RotationObstacle>,
    may_be_retired: bool,
    /// An operator has said that the file is right, and that the absent hosts are gone.
    is_confirmed: bool,
}

impl FileRotation {
    pub(super) fn new(file: Vec<KeyId>, may_be_retired: bool, now: Instant) -> Self {
        let obstacle = Some(RotationObstacle::NotReady);
        Self {
            file,
            step: RotationStep::Starting,
            began: now,
            due: now + OFFER_AFTER,
            obstacle,
            may_be_retired,
            is_confirmed: false,
        }
    }

    pub(super) const fn step(&self) -> RotationStep {
        self.step
    }

    /// When the agent started with this file.
    pub(super) const fn began(&self) -> Instant {
        self.began
    }

    pub(super) fn is_offered_by(&self, node: &NodeRecord) -> bool {
        node.offered_keys() == self.file
    }

    pub(super) const fn due(&self) -> Instant {
        self.due
    }

    pub(super) const fn obstacle(&self) -> Option<&RotationObstacle> {
        self.obstacle.as_ref()
    }

    /// What this node's record lists as offered.
    pub(super) fn offer(&self) -> &[KeyId] {
        if self.step == RotationStep::Starting { &[] } else { &self.file }
    }

    /// Counts only while nothing else is in the way. An operator who ends the wait for the catalog on a host that is cut off
    /// has said nothing about its key file.
    pub(super) const fn confirm(&mut self) {
        self.is_confirmed |= matches!(
            self.obstacle,
            Some(
                RotationObstacle::NoMajority { .. }
                    | RotationObstacle::MayBeRetired
                    | RotationObstacle::SilentHosts { .. }
            )
        );
    }

    /// Takes the next step if the members are ready for it.
    pub(super) fn review(&mut self, evidence: &RotationEvidence, now: Instant) {
        let first = self.file[0];
        let offers = |node: &&NodeRecord| node.offered_keys() == self.file;
        let accepts = |node: &NodeRecord| node.keys().is_some_and(|keys| keys.contains(&first));
        let uses = |node: &NodeRecord| node.keys().is_some_and(|keys| keys[0] == first);
        let offering = || evidence.records.iter().flatten().filter(offers);
        let knows_all = evidence.records.iter().all(Option::is_some);
        self.obstacle = self.find_obstacle(evidence).filter(|_| self.step <= RotationStep::Offering);
        self.step = match self.step {
            RotationStep::Starting | RotationStep::Offering if offering().any(accepts) => {
                RotationStep::Accepting
            }
            RotationStep::Starting if evidence.absent.is_some() => RotationStep::Offering,
            RotationStep::Offering if self.obstacle.is_none() => RotationStep::Accepting,
            RotationStep::Accepting if knows_all && offering().all(accepts) => RotationStep::Using,
            RotationStep::Using if knows_all && offering().all(uses) => RotationStep::Done,
            unchanged => unchanged,
        };
        // A member that offers the file may accept it at any moment, and then waits for this agent.
        let is_near = self.step >= RotationStep::Accepting || self.obstacle.is_none();
        self.due = now + if is_near { ROTATING_PAUSE } else { WAITING_PAUSE };
    }

    fn find_obstacle(&self, evidence: &RotationEvidence) -> Option<RotationObstacle> {
        let Some(absent) = evidence.absent.filter(|_| evidence.records.iter().all(Option::is_some)) else {
            return Some(RotationObstacle::NotReady);
        };
        let others = evidence.records.iter().flatten().filter(|node| !self.is_offered_by(node));
        let names: Vec<NodeName> = others.map(|node| node.name.clone()).take(NAMES_MAX).collect();
        if !names.is_empty() {
            return Some(RotationObstacle::OtherFiles(names));
        }
        if self.is_confirmed {
            return None;
        }
        if self.may_be_retired {
            return Some(RotationObstacle::MayBeRetired);
        }
        // A lone agent cannot tell whether the members that have left will return.
        let live = evidence.records.len() + 1;
        if live == 1 || live <= absent {
            return Some(RotationObstacle::NoMajority { live, absent });
        }
        let awaited = || evidence.silent.iter().filter(|host| host.silent_for < evidence.silence_max);
        let left = evidence.silence_max - awaited().map(|host| host.silent_for).min()?;
        let names = awaited().map(|host| host.name.clone()).take(NAMES_MAX).collect();
        Some(RotationObstacle::SilentHosts { names, left })
    }
}
