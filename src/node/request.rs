//! Requests to the loop of a running agent or node. Reads are answered from the view instead.

use crate::model::phrases::NOT_SAVED;
use crate::model::protection::Protection;
use crate::model::remote_drains::{DrainId, DrainState};
use crate::model::{
    ClaimResponse, ClusterPart, Examination, HolderCommand, HolderError, KeyringCommand, KeyringError,
    LinkCounts, LocalCommand, LocalError, NodeName, UserEvent, UserEventContent, UserEventError, ValueKey,
};
use crate::view::ViewReader;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Why the agent rejected a request, or failed to execute it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The change was rejected.
    #[error(transparent)]
    Local(#[from] LocalError),
    /// The state file could not be written. Nothing was changed.
    #[error("{NOT_SAVED} the change: {0}; nothing was changed")]
    NotDurable(String),
    /// No address answered in time, or no name could be resolved.
    #[error("{0}")]
    Join(String),
    /// The member cannot be marked as [left](crate::model::MemberStatus::Left). The text says why.
    #[error("{0}")]
    ForceLeave(String),
    /// The event was rejected.
    #[error(transparent)]
    Fire(#[from] UserEventError),
    /// The reload was rejected. The text names the file and the key.
    #[error("{0}")]
    Reload(String),
    /// The change of the keyring was rejected.
    #[error(transparent)]
    Keyring(#[from] KeyringError),
    /// The change was made, but could not be saved.
    #[error("the change was made, but could not be saved: {0}; a restart may undo it")]
    NotKept(String),
    /// No cluster with this name is linked.
    #[error("no cluster named {0:?} is linked with this one")]
    UnknownCluster(String),
    /// Too many requests of this kind are waiting already.
    #[error("{0}; try again in a moment")]
    Busy(&'static str),
    /// The agent is shutting down.
    #[error("the agent is shutting down")]
    ShuttingDown,
}

/// Where to send the answer.
pub(crate) type Reply<T> = oneshot::Sender<Result<T, RequestError>>;

/// A request to the agent's loop.
#[derive(Debug)]
pub enum Request {
    /// Changes this host's registrations. Answered when the change is durable, and visible on this host.
    Local(LocalCommand, Reply<()>),
    /// Joins the cluster through these `HOST[:PORT]` addresses. Answers with the number of live members after
    /// one address has responded.
    Join(Vec<String>, Reply<usize>),
    /// Leaves the cluster gracefully. Answered when enough peers know about it; then the process ends.
    Leave(Reply<()>),
    /// Ends the agent for a restart: other members keep its instances in use. Answered when enough peers know
    /// about it; then the process ends.
    Stop(Reply<()>),
    /// Marks a failed member as left.
    ForceLeave {
        /// The member.
        node: NodeName,
        /// Also remove it from the list of members.
        prune: bool,
        /// Where to send the answer.
        reply: Reply<()>,
    },
    /// Changes the cluster's keyring. Answered when the change is durable on this host.
    Keyring(KeyringCommand, Reply<()>),
    /// Replaces the node's tags.
    SetTags(BTreeMap<String, String>, Reply<()>),
    /// Sets a value of this node, or deletes it with `None`. Answered when it is visible on this host.
    SetValue(ValueKey, Option<Bytes>, Reply<()>),
    /// Fires a user event. Answers with the event when its gossip has started.
    Fire(Box<UserEventContent>, Reply<Arc<UserEvent>>),
    /// Collects a diagnostic of this agent, its host and the network paths to these members. An empty list
    /// selects a sample of members.
    Examine(Vec<NodeName>, Reply<Box<Examination>>),
    /// Reads a linked cluster. Answers with its view when all of the given part has arrived, or after a moment
    /// with what has.
    ReadCluster(String, Option<ClusterPart>, Reply<ViewReader>),
    /// Lists the links that are configured on this host.
    Links(Reply<Vec<LinkCounts>>),
    /// Reloads the configuration files.
    Reload(Reply<()>),
    /// Claims or releases an instance of this host.
    Holder(HolderRequest),
    /// Tells the loop that a registrar runs.
    Report(RegistrarReport),
    /// Lets the agent go on without the hosts that have not responded since its start.
    StopWaiting(Reply<()>),
    /// Gives these remote drains a new state. Answered when that is durable on this host.
    Drain(Vec<DrainId>, DrainState, Reply<()>),
    /// Replaces the rules and keys for protected services. Answered when the whole view follows them.
    Protect(Arc<Protection>, Reply<()>),
    /// Lists the protected services of linked clusters: the cluster, the service, and its number of instances.
    LinkedProtected(Reply<Vec<(String, String, usize)>>),
}

#[derive(Debug)]
pub struct HolderRequest {
    pub(crate) command: HolderCommand,
    pub(crate) reply: oneshot::Sender<Result<HolderResponse, HolderRefusal>>,
}

/// The answer to a holder's request that was applied.
#[derive(Debug)]
pub(crate) struct HolderResponse {
    /// For a claim, unless its holder has been released since.
    pub(crate) claim_response: Option<ClaimResponse>,
    /// Why the change is not on disk, if it should be.
    pub(crate) unsaved: Option<String>,
}

/// Why a holder's request was not applied.
#[derive(Debug)]
pub(crate) enum HolderRefusal {
    Rules(HolderError),
    Request(RequestError),
}

/// `shoal pods` or `shoal containers` says that it runs.
#[derive(Debug, Clone)]
pub struct RegistrarReport {
    pub(crate) kind: crate::model::RegistrarKind,
    /// The name of the registrar's Kubernetes node or container engine.
    pub(crate) origin: String,
    /// Whether the registrar can read from its source.
    pub(crate) is_following: bool,
}
