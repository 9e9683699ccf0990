//! Events: what changed inside the agent.

use crate::core::diagnostics::Link;
use crate::core::keys::sealing::MissingKey;
use crate::core::members::availability::PortCheck;
use crate::model::{ActiveCheck, CheckId, EntryKey, Generation, NodeKey, NodeName, UserEvent};
use std::net::SocketAddr;
use std::sync::Arc;

/// A change inside the agent. The caller takes events from [`Agent::poll_event`](crate::core::Agent::poll_event)
/// and reads the details through the getters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A member appeared, or its status, address, generation, incarnation or round-trip time
    /// changed.
    MemberChanged(NodeKey),
    /// A member was forgotten. Nothing is known about it any more.
    MemberRemoved(NodeKey),
    /// One catalog entry was written, changed or deleted
    /// ([`Agent::entry`](crate::core::Agent::entry) is `None` after a deletion).
    EntryChanged(NodeKey, EntryKey),
    /// [`Agent::local`](crate::core::Agent::local) changed, for example because a TTL expired or a heartbeat
    /// changed a status. Save it soon.
    LocalChanged,
    /// A health check is due to run.
    ///
    /// Return the result to [`Agent::handle_finding`](crate::core::Agent::handle_finding),
    /// whatever it is.
    CheckDue {
        /// The check.
        id: CheckId,
        /// The number of this run.
        number: u64,
        /// What to run.
        check: Arc<ActiveCheck>,
    },
    /// Connect to these ports of a node whose agent does not answer. Return what accepted a connection to
    /// [`Agent::handle_port_signs`](crate::core::Agent::handle_port_signs).
    PortCheckDue(PortCheck),
    /// A check that has run was deregistered or replaced. End its current run, and the processes that the
    /// last one may have left behind.
    CheckEnded(CheckId),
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
    /// [`Agent::keyring`](crate::core::Agent::keyring) changed. Save it at once.
    KeyringChanged,
    /// A datagram of this cluster could not be decrypted because this agent lacks its key. Reported once a
    /// minute for each key.
    KeyMissing(MissingKey),
    /// The outcome of the pings after [`Agent::await_failure`](crate::core::Agent::await_failure). A member that
    /// answered stays. A silent one counts as left as soon as it has failed.
    FailureAwaited {
        /// The member.
        key: NodeKey,
        /// Whether the member did not answer.
        is_silent: bool,
    },
    /// A diagnostic has ended; see [`Agent::examine`](crate::core::Agent::examine).
    Examined(Vec<Link>),
    /// Leaving is complete: enough members have confirmed, or the time for it is over.
    Left {
        /// Members that confirmed.
        acknowledged_by: usize,
    },
}
