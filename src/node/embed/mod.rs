//! A node inside another program. [`Node`] is the handle; [`Builder`] starts it.

mod allowance;
mod builder;
mod error;
mod events;
pub(crate) mod members;
mod messages;
mod reordering;
#[cfg(test)]
mod tests;
mod values;

pub use builder::Builder;
pub use error::Error;
pub use events::{Event, Events};
pub use members::{Member, Members, owner};
pub use messages::{Message, Messages};
pub use values::{Value, ValueEvent, Values};

use super::{Ended, Steps, checks, start};
use crate::client::{Endpoint, Service};
use crate::model::{
    CheckId, CheckKind, CheckStatus, InstanceId, KEY_WANT, KeyMaterial, KeyringCommand, LocalCommand,
    UserEventContent, ValueKey, truncate_output,
};
use crate::node::definition::{make_ids_unique, service_registration};
use crate::node::request::{Reply, Request, RequestError};
use crate::view::{View, ViewReader};
use allowance::MessageAllowance;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::sync::{Mutex, oneshot};
use tokio::time::Instant;

/// A member of a Shoal cluster inside this program: a node to embed.
///
/// It takes part like any agent, in the same cluster as agents. It finds out who is alive, knows the services of
/// all nodes, and shares small values and messages. It needs no agent on the host, claims no socket path, and
/// writes no file unless [`Builder::data_dir`] is given.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use shoal::{Node, Service, node::Event};
///
/// let node = Node::builder("db-1").bind("10.0.0.5:7946").join(["10.0.0.6"]).key_file("/etc/db/key").start().await?;
/// node.register(Service::new("db").port(5432)).await?;
/// node.put("shard/7", "primary").await?;
///
/// let mut events = node.events();
/// while let Some(event) = events.next().await {
///     match event {
///         Event::Failed(member) | Event::Left(member) => println!("{} is gone", member.name()),
///         other => println!("{other:?}"),
///     }
/// }
/// # Ok(())
/// # }
/// ```
///
/// | to | call |
/// |---|---|
/// | see who is there | [`members`](Self::members), [`events`](Self::events) |
/// | share the state of this node | [`put`](Self::put), [`values`](Self::values), [`watch`](Self::watch) |
/// | send a message to all | [`broadcast`](Self::broadcast), [`subscribe`](Self::subscribe) |
/// | offer and find services | [`register`](Self::register), [`resolve`](Self::resolve) |
/// | end | [`leave`](Self::leave) |
///
/// # Clones
///
/// A clone is a handle to the same node. All methods can be called from anywhere, also while an event is
/// handled: the node never waits for its callers. Reads come from memory. When the last clone is dropped, the
/// node ends without a word, as in a crash, and other members notice after some seconds. Use
/// [`leave`](Self::leave) to tell them.
///
/// # Limits
///
/// | kind | limits | lifetime |
/// |---|---|---|
/// | [tags](Self::set_tag) | 64 tags | until changed |
/// | [values](Self::put) | 16 KiB each; 50,000 per node, counting its services and checks | until deleted, or until the node stops or fails |
/// | [messages](Self::broadcast) | 512 bytes, including the name; 4,096 a minute across the cluster | not stored |
/// | [services](Self::register) | the same as for agents | until deregistered, or until the node stops; restored after a restart with [`Builder::data_dir`] |
///
/// The gossip queue and each subscriber's buffer hold 256 messages, so spread larger bursts over time. A lost message is
/// undetectable until its sender's next one arrives. A member can receive a message up to 30 s late, even after it was marked as
/// failed. If a late message could do harm, put a timestamp or version in the payload.
///
/// # Failures
///
/// A completely isolated node takes up to 30 s to mark its peers as failed. Unlike an agent, an embedded node does not damp
/// flapping: it shows a member as alive as soon as that member recovers.
///
/// If a live node already uses this node's name, [`Builder::start`] fails with `NameTaken`. If another node takes the name while
/// this node is paused or partitioned, [`ended`](Self::ended) returns `NameTaken`, and writes fail.
#[derive(Clone)]
pub struct Node {
    inner: Arc<NodeInner>,
}

struct NodeInner {
    running: start::RunningNode,
    view: ViewReader,
    steps: Steps,
    /// Held while the tags are changed, so that changes of single ones do not undo each other.
    tags: Mutex<()>,
    allowance: std::sync::Mutex<MessageAllowance>,
}

impl Node {
    /// Begins a node with this name, which must be unique in the cluster.
    pub fn builder(name: impl Into<String>) -> Builder {
        Builder::new(name.into())
    }

    fn new(running: start::RunningNode, view: ViewReader, steps: Steps) -> Self {
        Self {
            inner: Arc::new(NodeInner {
                running,
                view,
                steps,
                tags: Mutex::default(),
                allowance: Default::default(),
            }),
        }
    }

    fn view(&self) -> Arc<View> {
        self.inner.view.load()
    }

    /// This node's name.
    pub fn name(&self) -> &str {
        self.inner.running.node.as_str()
    }

    /// The address through which other nodes join.
    pub fn addr(&self) -> SocketAddr {
        self.inner.running.join_addr
    }

    // ---- members

    /// The members as this node sees them now, including itself. The snapshot never changes.
    pub fn members(&self) -> Members {
        Members::new(self.view())
    }

    /// Whether this node runs and is responsible for `key`; see [`owner`].
    pub fn owns(&self, key: &str) -> bool {
        self.is_running() && self.members().owner(key).is_some_and(|owner| owner.name() == self.name())
    }

    /// Follows the members: first a snapshot of this moment, then each change.
    pub fn events(&self) -> Events {
        Events::new(self.inner.view.waiter())
    }

    /// Joins the cluster through these `HOST[:PORT]` addresses. Returns the number of live members after one of
    /// them has answered. Dropping the future ends the wait, but the node goes on trying.
    pub async fn join<A: ToString>(&self, addresses: impl IntoIterator<Item = A>) -> Result<usize, Error> {
        let addresses = addresses.into_iter().map(|address| address.to_string()).collect();
        self.ask(|reply| Request::Join(addresses, reply)).await
    }

    /// Waits until this node knows another live member, and returns the members.
    ///
    /// Members do not answer a node with another key or cluster name. So these mistakes show after `timeout`, as
    /// [`Error::Alone`] with what came from each join address. The node goes on trying.
    pub async fn wait_for_peer(&self, timeout: Duration) -> Result<Members, Error> {
        let mut events = self.events();
        let found = async {
            loop {
                events.next().await.filter(|_| self.is_running()).ok_or(Error::Ended)?;
                let members = self.members();
                if members.live_count() > 1 {
                    return Ok(members);
                }
            }
        };
        if let Ok(found) = tokio::time::timeout(timeout, found).await {
            return found;
        }
        let joins = self.inner.steps.run(|scope, _| scope.join_facts()).await?;
        let seen: Vec<String> = joins.iter().map(|join| format!("{}: {}", join.name, join.seen)).collect();
        let seen = if seen.is_empty() { "no join address".to_owned() } else { seen.join("; ") };
        Err(Error::Alone { timeout, seen })
    }

    /// Sets one tag of this node, and keeps the others.
    pub async fn set_tag(&self, name: impl Into<String>, value: impl Into<String>) -> Result<(), Error> {
        let _changing = self.inner.tags.lock().await;
        let mut tags = self.members().get(self.name()).map(|own| own.tags().clone()).unwrap_or_default();
        tags.insert(name.into(), value.into());
        self.send_tags(tags).await
    }

    /// Replaces this node's tags.
    pub async fn set_tags(&self, tags: BTreeMap<String, String>) -> Result<(), Error> {
        let _changing = self.inner.tags.lock().await;
        self.send_tags(tags).await
    }

    async fn send_tags(&self, tags: BTreeMap<String, String>) -> Result<(), Error> {
        builder::check_tags(&tags)?;
        self.ask(|reply| Request::SetTags(tags, reply)).await
    }

    // ---- keys

    /// Makes all members accept a further key. This is the first step to replace one, and any one member can do it.
    pub async fn install_key(&self, base64: &str) -> Result<(), Error> {
        self.change_keyring(base64, KeyringCommand::Install).await
    }

    /// Makes all members encrypt with an installed key. It is refused while a live member lacks the key, so try again.
    pub async fn use_key(&self, base64: &str) -> Result<(), Error> {
        self.change_keyring(base64, |key| KeyringCommand::Use { id: key.id(), force: false }).await
    }

    /// Makes all members drop a key. It is refused while a live member encrypts with the key, so try again.
    pub async fn remove_key(&self, base64: &str) -> Result<(), Error> {
        self.change_keyring(base64, |key| KeyringCommand::Remove { id: key.id(), force: false }).await
    }

    async fn change_keyring(
        &self,
        base64: &str,
        command: fn(KeyMaterial) -> KeyringCommand,
    ) -> Result<(), Error> {
        // An error shows no key.
        let invalid = || Error::Invalid { what: "key", value: String::new(), want: KEY_WANT.to_owned() };
        let command = command(KeyMaterial::parse(base64).ok_or_else(invalid)?);
        self.ask(|reply| Request::Keyring(command, reply)).await
    }

    // ---- values

    /// Sets a value of this node. All members can read it; only this node can change it.
    ///
    /// A key has 1 to 256 bytes, a value up to 16 KiB. Values are for state that changes now and then, such as which
    /// shards a node has: every member stores all of them. They are kept in memory only. They disappear when the
    /// node ends or fails, and are visible again if it was only cut off.
    pub async fn put(&self, key: impl AsRef<str>, value: impl Into<Bytes>) -> Result<(), Error> {
        self.set_value(key.as_ref(), Some(value.into())).await
    }

    /// Deletes a value of this node, if it exists.
    pub async fn delete(&self, key: impl AsRef<str>) -> Result<(), Error> {
        self.set_value(key.as_ref(), None).await
    }

    async fn set_value(&self, key: &str, value: Option<Bytes>) -> Result<(), Error> {
        let key = ValueKey::new(key).map_err(|error| Error::name("key", key, &error))?;
        self.ask(|reply| Request::SetValue(key, value, reply)).await
    }

    /// A value of a live member.
    pub fn value(&self, node: &str, key: &str) -> Option<Value> {
        let view = self.view();
        Some(Value::new(view.member(node)?, view.value(node, key)?))
    }

    /// The values of all live members whose key begins with `prefix`, in the order of the keys.
    pub fn values(&self, prefix: &str) -> Vec<Value> {
        values::of(&self.view(), prefix)
    }

    /// Follows the values of all live members whose key begins with `prefix`: first a snapshot, then changes.
    pub fn watch(&self, prefix: impl Into<String>) -> Values {
        Values::new(self.inner.view.waiter(), prefix.into())
    }

    // ---- messages

    /// Sends a message to all members, this one included. Name and payload have up to 512 bytes together.
    ///
    /// Returns at once. If it returns `Ok`, this node's own subscribers get the message, and the node gossips it. It fails
    /// with [`Error::Refused`] after 4,096 messages within a minute, with [`Error::Busy`] while 1,024 requests are
    /// waiting, and with [`Error::Ended`] once the node is leaving.
    ///
    /// Delivery to other members is not guaranteed; [`Message::is_after_gap`] marks losses. A member that is cut off may
    /// miss the message, or get it up to 30 seconds late. Use [`put`](Self::put) for what has to arrive.
    pub fn broadcast(&self, name: impl Into<String>, payload: impl Into<Vec<u8>>) -> Result<(), Error> {
        let content = UserEventContent {
            name: name.into(),
            payload: payload.into(),
            node_filter: String::new(),
            service_filter: String::new(),
            tag_filter: String::new(),
        };
        content.check().map_err(RequestError::Fire)?;
        let (running, now) = (&self.inner.running, Instant::now());
        let mut allowance = self.inner.allowance.lock().unwrap_or_else(PoisonError::into_inner);
        allowance.check(now).map_err(RequestError::Fire)?;
        let request = Request::Fire(Box::new(content), oneshot::channel().0);
        running.requests.try_send(request).map_err(Error::not_sent)?;
        allowance.spend(now);
        // The loop takes every request that was queued before the leave began.
        if running.is_stopping() { Err(Error::Ended) } else { Ok(()) }
    }

    /// Receives the messages with this name that arrive from now on, those of one sender in their order.
    ///
    /// A message waits for earlier ones for half a second. One that is later than that is delivered all the same, and
    /// has a lower [`Message::number`] than the one before.
    pub fn subscribe(&self, name: impl Into<String>) -> Messages {
        Messages::new(self.inner.view.waiter(), name.into())
    }

    // ---- services

    /// Registers a service instance of this node, or replaces the one with the same id. All agents and nodes find
    /// it then. It stays registered until [`deregister`](Self::deregister), or until the node ends.
    ///
    /// The address defaults to that of the node. With a TTL, the program must call [`report`](Self::report) in time.
    /// With a data directory, the registration is on disk when this returns, and restored at the next start.
    pub async fn register(&self, service: Service) -> Result<(), Error> {
        let body = crate::client::registration_body(&service)?;
        let invalid = |error: crate::node::definition::Invalid| Error::Service(error.text);
        let mut definition = Box::new(service_registration(body.to_string().as_bytes()).map_err(invalid)?);
        for check in &definition.checks {
            if let CheckKind::ActiveCheck(check) = &check.kind {
                checks::require_support(&check.target).map_err(Error::Service)?;
            }
        }
        let (view, name) = (self.view(), definition.service.name.as_str());
        if view.protection().enforces(name)
            && let Some(problem) = view.protection().missing_key(name)
        {
            return Err(Error::Service(problem));
        }
        make_ids_unique(&mut definition, view.local());
        let command = LocalCommand::RegisterService { definition, replace_existing_checks: true };
        self.ask(|reply| Request::Local(command, reply)).await
    }

    /// Deregisters an instance of this node. The id is the name of the service, unless another one was set.
    pub async fn deregister(&self, id: impl AsRef<str>) -> Result<(), Error> {
        let id = InstanceId::new(id.as_ref()).map_err(|error| Error::name("id", id.as_ref(), &error))?;
        self.ask(|reply| Request::Local(LocalCommand::DeregisterService(id), reply)).await
    }

    /// Reports the health of an instance that was registered with a TTL. Counts as its heartbeat. `output` explains
    /// the status to people.
    pub async fn report(&self, id: impl AsRef<str>, status: CheckStatus, output: &str) -> Result<(), Error> {
        let check = CheckId::new(format!("service:{}", id.as_ref()));
        let id = check.map_err(|error| Error::name("id", id.as_ref(), &error))?;
        let command = LocalCommand::UpdateCheck { id, status, output: truncate_output(output) };
        self.ask(|reply| Request::Local(command, reply)).await
    }

    /// The preferred instances of a service, passing before warning and nearest first.
    pub fn resolve(&self, service: &str) -> Vec<Endpoint> {
        members::endpoints(&self.view(), service, false)
    }

    /// Like [`Self::resolve`], but `None` if the node cannot tell yet. Keep the endpoints that you have then.
    ///
    /// Until it has its cluster's catalog, a node cannot tell for a service that it does not know. For a known service,
    /// it may already return the instances that it has, so that list can be incomplete. Afterwards the result is never `None`.
    pub fn try_resolve(&self, service: &str) -> Option<Vec<Endpoint>> {
        let view = self.view();
        let request = crate::view::LookupRequest::new(service, Some(view.scope_for(None)));
        view.can_answer_lookup(&request).then(|| members::endpoints(&view, service, false))
    }

    /// Chooses one of the preferred instances at random by weight, as [`Client::choose`](crate::client::Client::choose) does.
    pub fn choose(&self, service: &str) -> Option<Endpoint> {
        members::choice(&self.view(), service)
    }

    // ---- the end

    /// Leaves the cluster and ends the node. Other members remove it at once, and don't count it as failed.
    ///
    /// Returns when enough members know, and the node's sockets and files are released. After `timeout` the node
    /// ends anyway, with an error. Other members then notice its absence after some seconds.
    pub async fn leave(&self, timeout: Duration) -> Result<(), Error> {
        let running = &self.inner.running;
        running.stop();
        match tokio::time::timeout(timeout, running.wait()).await {
            Ok(Ended::Left) => Ok(()),
            Ok(_) => Err(Error::Ended),
            Err(_) => {
                running.abort();
                running.wait().await;
                Err(Error::NotLeft(timeout))
            }
        }
    }

    /// Whether the node has not ended. Afterwards reads return what it knew last.
    pub fn is_running(&self) -> bool {
        !self.inner.running.requests.is_closed()
    }

    /// Waits until the node has ended, and returns why. It ends by itself if another node has taken its name, for example
    /// while this one was paused or cut off.
    pub async fn ended(&self) -> Ended {
        self.inner.running.wait().await
    }

    /// Ends the node without a word, as in a crash.
    pub(crate) fn abort(&self) {
        self.inner.running.abort();
    }

    async fn ask<T>(&self, make: impl FnOnce(Reply<T>) -> Request) -> Result<T, Error> {
        let (reply, answer) = oneshot::channel();
        self.inner.running.requests.send(make(reply)).await.map_err(|_| Error::Ended)?;
        Ok(answer.await.map_err(|_| Error::Ended)??)
    }
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node").field("name", &self.name()).field("addr", &self.addr()).finish_non_exhaustive()
    }
}
