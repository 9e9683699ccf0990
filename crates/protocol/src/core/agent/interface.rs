//! The agent's getters and commands. Each passes the call on to the part that it concerns.

use super::Agent;
use crate::core::config::Effective;
use crate::core::members::{ForceLeaveError, OpenPortsFound};
use crate::core::replica::Knowledge;
use crate::core::replica::catalog::{MergeRefusal, ServiceState};
use crate::model::*;
use crate::wire::frame::Epoch;
use crate::wire::value;

impl Knowledge {
    /// Adds a node with its registrations to the cluster. The node must not have met another member yet.
    pub fn add(&mut self, agent: &Agent) {
        agent.replica.add_to(self, &agent.members);
    }
}

impl Agent {
    // ---- members

    /// All members, including this node, ordered by key.
    pub fn members(&self) -> impl Iterator<Item = Member> + '_ {
        self.members.iter(&self.cx)
    }

    /// What this agent believes about a node, or `None` if it does not know the node.
    pub fn member(&self, key: NodeKey) -> Option<Member> {
        self.members.get(key, &self.cx)
    }

    /// The current epoch and incarnation of a member. A later pair always compares greater.
    #[doc(hidden)]
    pub fn epoch_of(&self, key: NodeKey) -> Option<(Epoch, Incarnation)> {
        self.members.epoch_of(key)
    }

    /// The number of live members, including this node.
    pub fn live_count(&self) -> usize {
        self.members.live_count()
    }

    /// This node's network coordinate, or `None` before it has measured a round trip.
    pub fn coordinate(&self) -> Option<Coordinate> {
        self.coordinate_of(self.cx.own.key())
    }

    /// The network coordinate of a node, including this one, or `None` before the node has reported one.
    pub fn coordinate_of(&self, key: NodeKey) -> Option<Coordinate> {
        self.members.coordinate_of(key, &self.cx)
    }

    /// The round-trip time between two nodes. It is measured if this node is one of them and has probed the
    /// other. Otherwise it is estimated from their coordinates.
    pub fn rtt_between(&self, a: NodeKey, b: NodeKey) -> Option<Rtt> {
        Rtt::between(self.cx.own.key(), &self.member(a)?, &self.member(b)?)
    }

    /// How often this node continued in a new epoch, because others had marked it failed.
    #[doc(hidden)]
    pub fn renewals(&self) -> u64 {
        self.members.renewals()
    }

    /// Timings and counts that apply at the current cluster size and local health.
    pub fn effective(&self) -> Effective {
        self.members.effective(&self.cx.config)
    }

    /// Shows a flapping member as live as soon as it is back. Call this before the first input.
    pub const fn show_returns_at_once(&mut self) {
        self.members.show_returns_at_once();
    }

    /// Marks a failed member as left in the whole cluster. With `prune` this agent also forgets it.
    pub fn force_leave(&mut self, name: &NodeName, prune: bool, now: Instant) -> Result<(), ForceLeaveError> {
        self.input(now, |it| it.members.force_leave(name, prune, &it.cx))
    }

    /// Waits up to a minute for a live member to be marked failed, and then marks it as left. Pings it first;
    /// [`Event::FailureAwaited`] reports whether it was silent. Returns whether there is such a member.
    pub fn await_failure(&mut self, name: &NodeName, prune: bool, now: Instant) -> bool {
        self.input(now, |it| it.members.await_failure(name.key(), prune, &mut it.cx))
    }

    /// Handles results of [`Event::PortCheckDue`]: the ports that accepted a connection. `is_last` ends the
    /// check; until then results may come in any number of calls.
    pub fn handle_port_check(
        &mut self,
        node: NodeKey,
        number: u64,
        open: &[Port],
        is_last: bool,
        now: Instant,
    ) {
        let found = OpenPortsFound { node, number, open, is_last };
        self.input(now, |it| {
            it.with_members(|members, evidence, cx| members.handle_open_ports(found, evidence, cx))
        });
    }

    // ---- catalog

    /// A decoded entry, with the generation and the version in which it was written.
    pub fn entry(&self, owner: NodeKey, key: &EntryKey) -> Option<(Generation, Version, Entry)> {
        self.replica.catalog().entry(owner, key)
    }

    /// A packed entry, which can be shared without a copy, with its generation and version.
    pub fn packed_entry(
        &self,
        owner: NodeKey,
        key: &EntryKey,
    ) -> Option<(Generation, Version, &PackedEntry)> {
        self.replica.catalog().packed(owner, key)
    }

    /// A service, with the content of all its parts.
    pub fn service(&self, owner: NodeKey, id: &InstanceId) -> ServiceState {
        self.replica.catalog().service(owner, id)
    }

    /// Nodes with records that are not shown here: the number of hidden records, and the reason if others
    /// were refused.
    pub fn unshown_records(&self) -> impl Iterator<Item = (NodeKey, usize, Option<&'static str>)> + '_ {
        let all = self
            .replica
            .catalog()
            .owners()
            .map(|(key, o)| (key, o.hidden_count(), o.refused().map(MergeRefusal::as_str)));
        all.filter(|(_, hidden, refused)| *hidden > 0 || refused.is_some())
    }

    /// The keys of an owner's entries.
    pub fn entry_keys(&self, owner: NodeKey) -> impl Iterator<Item = EntryKey> + '_ {
        self.replica.catalog().owner(owner).into_iter().flat_map(|o| o.keys())
    }

    /// Identifies the memory of an owner's table. Agents of a settled cluster share tables until they change.
    #[doc(hidden)]
    pub fn table_address(&self, owner: NodeKey) -> Option<usize> {
        self.replica.catalog().owner(owner).map(|o| std::ptr::from_ref(o).addr())
    }

    /// All nodes with known entries, ordered by key.
    pub fn owners(&self) -> impl Iterator<Item = NodeKey> + '_ {
        self.replica.catalog().owners().map(|(key, _)| key)
    }

    /// The number of entries of all owners, including their node records.
    pub fn entry_count(&self) -> usize {
        self.replica.catalog().owners().map(|(_, o)| o.live_count()).sum()
    }

    /// The value in an entry: its key, the generation and the version in which it was written, and its bytes.
    /// `None` if there is none, or if the entry is none of a value.
    pub fn value(&self, owner: NodeKey, entry: &EntryKey) -> Option<(ValueKey, Generation, Version, &[u8])> {
        let key = value::key_of(entry)?;
        let (generation, version, entry) = self.replica.catalog().packed(owner, entry)?;
        Some((key, generation, version, entry.raw_body()?))
    }

    /// The bytes of an entry.
    pub(crate) fn entry_bytes(&self, owner: NodeKey, entry: &EntryKey) -> Option<&[u8]> {
        self.replica.catalog().packed(owner, entry)?.2.raw_body()
    }

    /// The name of a node whose record has arrived.
    #[doc(hidden)]
    pub fn node_name(&self, key: NodeKey) -> Option<NodeName> {
        self.replica.catalog().node_record(key).map(|node| node.name)
    }

    /// The digest of everything that agents must agree on. It is equal on all agents of a converged cluster.
    pub fn root_digest(&self) -> u64 {
        self.replica.root().0
    }

    /// Whether this agent is fetching tables from another member.
    pub fn is_pulling(&self) -> bool {
        self.replica.is_pulling()
    }

    /// Whether this agent is up to date, and has the whole table of each live member. Members that restarted at the same
    /// time lack tables themselves, so a pull can end without them. This visits all members.
    pub fn has_all_tables(&self) -> bool {
        self.is_up_to_date() && self.replica.has_all_tables(self.members.peers())
    }

    /// The number of rumours that wait to be sent.
    pub fn rumours_waiting(&self) -> usize {
        self.cx.out.rumours.waiting()
    }

    /// Adopts the shared knowledge as if this agent had learned it long ago: it announces nothing, spreads
    /// nothing and sends no join requests. Its probes start at a random time within the first interval. Call
    /// this before the agent has met another member. Pending events about the agent itself are dropped,
    /// because the caller reads its tables after [`Self::new`].
    pub fn adopt(&mut self, knowledge: &Knowledge, now: Instant) {
        let cx = self.cx.at(now);
        self.members.adopt(knowledge.peers(), cx);
        self.replica.adopt(knowledge, cx);
        self.join.set_settled();
        self.registrations.aliases.note_all_changed();
        cx.out.clear();
    }
}
