//! Events: what changed inside the agent.

use crate::core::diagnostics::Link;
use crate::core::port_checks::PortCheck;
use crate::core::sealing::MissingKey;
use crate::model::{ActiveCheck, CheckId, EntryKey, Generation, NodeKey, NodeName, UserEvent};
use crate::wire::port_report::PORT_REPORT_KIND;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

/// A change inside the agent. The caller takes events from [`Agent::poll_event`](super::Agent::poll_event)
/// and reads the details through the getters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A member appeared, or its status, address, generation, incarnation or round-trip time
    /// changed.
    MemberChanged(NodeKey),
    /// A member was forgotten. Nothing is known about it any more.
    MemberRemoved(NodeKey),
    /// One catalog entry was written, changed or deleted
    /// ([`Agent::entry`](super::Agent::entry) is `None` after a deletion).
    EntryChanged(NodeKey, EntryKey),
    /// [`Agent::local`](super::Agent::local) changed, for example because a TTL expired or a heartbeat
    /// changed a status. Save it soon.
    LocalChanged,
    /// A health check is due to run; it is no SWIM probe.
    ///
    /// Return the result to [`Agent::handle_finding`](super::Agent::handle_finding),
    /// whatever it is.
    ProbeDue {
        /// The check.
        id: CheckId,
        /// The number of this run.
        number: u64,
        /// What to run.
        probe: Arc<ActiveCheck>,
    },
    /// Connect to these ports of a node whose agent does not answer. Return what accepted a connection to
    /// [`Agent::handle_port_check`](super::Agent::handle_port_check).
    PortCheckDue(PortCheck),
    /// A check that has run was deregistered or replaced. End its current run, and the processes that the
    /// last one may have left behind.
    ProbeEnded(CheckId),
    /// This agent received a user event for the first time. The caller decides whether it is meant for this
    /// node.
    UserEventHeard(Arc<UserEvent>),
    /// The generation was raised, because other members remember a higher one. Save it at once.
    GenerationRaised(Generation),
    /// The first exchange with a cluster is complete.
    Joined {
        /// The member that answered.
        via: SocketAddr,
        /// Live members known after the exchange, including this node.
        members: usize,
    },
    /// A join address has not answered yet. The agent keeps trying.
    JoinRetried {
        /// The address.
        addr: SocketAddr,
        /// Requests that were sent to it so far.
        attempts: u32,
    },
    /// Another live node holds this node's name. This agent no longer takes part in the cluster; stop it.
    NameTaken {
        /// The contested name.
        name: NodeName,
        /// The address of the other node.
        holder: SocketAddr,
    },
    /// [`Agent::keyring`](super::Agent::keyring) changed. Save it at once.
    KeyringChanged,
    /// A datagram of this cluster could not be decrypted because this agent lacks its key. Reported once a
    /// minute for each key.
    KeyMissing(MissingKey),
    /// The outcome of the pings after [`Agent::await_failure`](super::Agent::await_failure). A member that
    /// answered stays. A silent one counts as left as soon as it has failed.
    FailureAwaited {
        /// The member.
        key: NodeKey,
        /// Whether the member did not answer.
        is_silent: bool,
    },
    /// A diagnostic has ended; see [`Agent::examine`](super::Agent::examine).
    Examined(Vec<Link>),
    /// Leaving is complete: enough members have confirmed, or the time for it is over.
    Left {
        /// Members that confirmed.
        acknowledged_by: usize,
    },
}

/// The queue of events, and which of the nodes that alias checks of this host follow have changed.
#[derive(Debug, Default)]
pub(super) struct EventQueue {
    queue: VecDeque<Event>,
    /// Watched nodes, each with the number of checks that follow it.
    watched: BTreeMap<NodeKey, usize>,
    news_of: BTreeSet<NodeKey>,
    /// Port reports that changed, with the members that wrote them.
    reports: VecDeque<(NodeKey, EntryKey)>,
}

impl EventQueue {
    pub(super) fn push_back(&mut self, event: Event) {
        if let Event::MemberChanged(key) | Event::MemberRemoved(key) | Event::EntryChanged(key, _) = &event
            && self.watched.contains_key(key)
        {
            self.news_of.insert(*key);
        }
        if let Event::EntryChanged(by, key @ EntryKey::Unknown(PORT_REPORT_KIND, _)) = &event {
            self.reports.push_back((*by, key.clone()));
        }
        self.queue.push_back(event);
    }

    pub(super) fn pop_front(&mut self) -> Option<Event> {
        self.queue.pop_front()
    }

    /// Drops the queued events. Watched nodes stay watched.
    pub(super) fn clear(&mut self) {
        self.queue.clear();
    }

    /// Returns a port report that changed since it was last returned, and the member that wrote it.
    pub(super) fn changed_report(&mut self) -> Option<(NodeKey, EntryKey)> {
        self.reports.pop_front()
    }

    /// Watches a node for one more check. The node counts as changed at first, so that its current state is
    /// read.
    pub(super) fn watch(&mut self, key: NodeKey) {
        *self.watched.entry(key).or_default() += 1;
        self.news_of.insert(key);
    }

    /// Undoes one call of [`Self::watch`].
    pub(super) fn unwatch(&mut self, key: NodeKey) {
        if let Some(count) = self.watched.get_mut(&key) {
            *count -= 1;
            if *count == 0 {
                self.watched.remove(&key);
                self.news_of.remove(&key);
            }
        }
    }

    /// Returns a watched node that has changed since it was last returned.
    pub(super) fn news(&mut self) -> Option<NodeKey> {
        self.news_of.pop_first()
    }
}
