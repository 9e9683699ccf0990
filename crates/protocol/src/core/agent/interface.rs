//! The agent's getters and commands. Each passes the call on to the part that it concerns.

use super::Agent;
#[cfg(doc)]
use crate::core::Event;
use crate::core::JoinSetting;
use crate::core::callers::CallerExchange;
use crate::core::config::Effective;
use crate::core::context::Cx;
use crate::core::keys::KeyEvidence;
use crate::core::keys::Keys;
use crate::core::lifecycle::{self, Identity, Lifecycle, Phase, SearchInput};
use crate::core::members::ForceLeaveError;
use crate::core::registry::{self, AgentTrouble, RunResult};
use crate::core::replica::catalog::{MergeRefusal, ServiceState};
use crate::core::replica::{Knowledge, TablePool};
use crate::core::{Config, Stats};
use crate::core::{FormerEnvelope, Keyring, MissingKey, UnknownSender};
use crate::model::protection::Protection;
use crate::model::remote_drains::{DrainId, DrainLedger, DrainState};
use crate::model::{
    CheckId, CheckRecord, CheckStatus, Coordinate, Entry, EntryKey, Generation, HolderCommand, HolderError,
    Incarnation, InstanceId, Instant, KeyId, KeyMaterial, KeyringCommand, KeyringError, LocalCommand,
    LocalError, LocalState, Member, NodeKey, NodeName, PackedEntry, Port, PortSign, PreparedQuery, Rtt,
    UserEvent, UserEventContent, UserEventError, ValueKey, Version,
};
use crate::wire::frame::Epoch;
use crate::wire::value;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

impl Knowledge {
    /// Adds a node with its registrations to the cluster. The node must not have met another member yet.
    pub fn add(&mut self, agent: &Agent) {
        agent.replica.add_to(self, &agent.members);
    }
}

impl TablePool {
    /// Lets the agent share its table of `owner` with other agents that have an equal one.
    pub fn share(&mut self, agent: &mut Agent, owner: NodeKey) {
        agent.replica.share_table(owner, self);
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
        self.members.epoch_of(key)?;
        self.members.get(key, &self.cx)
    }

    /// The current epoch and incarnation of a member. A later pair always compares greater.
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

    /// Handles results of [`Event::PortCheckDue`]. Report them as they are found, in any number of calls.
    pub fn handle_port_signs(&mut self, node: NodeKey, check: u64, signs: &[(Port, PortSign)], now: Instant) {
        self.input(now, |agent| agent.members.handle_port_signs(node, check, signs, &agent.cx));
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
        self.replica.catalog().keys_of(owner)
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

    /// The name of a node whose record has arrived.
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
        self.cx.dissemination.waiting()
    }

    /// Adopts the shared knowledge as if this agent had learned it long ago: it announces nothing, spreads
    /// nothing and sends no join requests. Its probes start at a random time within the first interval. Call
    /// this before the agent has met another member. Pending events about the agent itself are dropped,
    /// because the caller reads its tables after [`Self::new`].
    pub fn adopt(&mut self, knowledge: &Knowledge, now: Instant) {
        let cx = self.cx.at(now);
        self.members.adopt(knowledge.peers(), cx);
        self.replica.adopt(knowledge, cx);
        self.lifecycle.set_settled();
        self.registry.note_all_changed();
        cx.out.clear();
        cx.dissemination.clear();
    }

    /// Moves the first probes to a random moment of their cycle. Simulated agents that start at once would probe in step.
    pub fn shift_probes(&mut self, now: Instant) {
        self.members.shift_probes(self.cx.at(now));
    }

    // ---- user events

    /// Fires an event. This agent delivers it at once. Other agents receive it by gossip, on a best-effort
    /// basis: lost events are not repaired.
    pub fn fire(
        &mut self,
        content: UserEventContent,
        now: Instant,
    ) -> Result<Arc<UserEvent>, UserEventError> {
        self.input(now, |it| it.user_events.fire(content, true, &mut it.cx))
    }

    /// Like [`Self::fire`], for a caller that limits the rate of its events itself.
    pub fn fire_unlimited(
        &mut self,
        content: UserEventContent,
        now: Instant,
    ) -> Result<Arc<UserEvent>, UserEventError> {
        self.input(now, |it| it.user_events.fire(content, false, &mut it.cx))
    }

    // ---- keys

    /// The keyring, or `None` if datagrams are not encrypted.
    pub fn keyring(&self) -> Option<&Keyring> {
        self.keys.keyring()
    }

    /// The last key that a received datagram was sealed with and that this agent lacks.
    pub fn missing_key(&self) -> Option<MissingKey> {
        self.keys.missing_key()
    }

    /// Changes the cluster's keyring. Refuses a change that would cut off live members, unless it is forced.
    pub fn change_keyring(&mut self, command: &KeyringCommand, now: Instant) -> Result<(), KeyringError> {
        self.input(now, |it| it.with_keys(|keys, _, cluster, cx| keys.change(command, cluster, cx)))
    }

    /// Accepts the keys of a reloaded file. Returns the keys that were not accepted, each with the error, or
    /// with `None` if the key was removed from the cluster's keyring. An unrelated file replaces the keyring
    /// if the host has never had a peer, and changes nothing otherwise.
    pub fn add_file_keys(
        &mut self,
        keys: &[KeyMaterial],
        now: Instant,
    ) -> Vec<(KeyId, Option<KeyringError>)> {
        self.input(now, |it| it.keys.add_from_file(keys, &it.members, &mut it.cx))
    }

    /// Whether a live member has replaced this agent's keys with `key`; see `MigrationNotice::is_replacement`.
    pub fn is_replacement_key(&self, key: KeyId) -> bool {
        let cluster = KeyEvidence { members: &self.members, catalog: self.replica.catalog() };
        self.keys.is_replacement(key, cluster, &self.cx)
    }

    /// Keeps in touch with members that still have the cluster's former name or keys. Call this before the first
    /// datagram is sent. `nonces` are 32 unpredictable bytes.
    pub fn accept_former(&mut self, former: FormerEnvelope, nonces: [u8; 32], now: Instant) {
        self.keys.accept_former(former, nonces, self.cx.at(now));
    }

    /// Until when the cluster's former name or keys are accepted, if they still are.
    pub fn accepts_former_until(&self) -> Option<Instant> {
        self.keys.transition().map(|transition| transition.until())
    }

    /// Says which keys the next start will have. Other members are then told only of these, and of the primary key.
    pub fn set_durable_keys(&mut self, ids: Vec<KeyId>, now: Instant) {
        self.change_keys(now, |keys, cx| keys.set_durable(ids, cx));
    }

    pub(in crate::core) fn change_keys(&mut self, now: Instant, change: impl FnOnce(&mut Keys, &mut Cx)) {
        self.input(now, |it| change(&mut it.keys, &mut it.cx));
    }

    // ---- diagnostics

    /// Tests whether datagrams reach these members and come back. [`Event::Examined`] reports the result.
    /// Unknown members are skipped. Returns `false` if a diagnostic is already under way or the agent is
    /// leaving.
    pub fn examine(&mut self, members: &[NodeKey], now: Instant) -> bool {
        self.link_tests.examine(members, self.members.peers(), self.cx.at(now))
    }

    /// Returns datagrams to send from a new port, right after [`Self::examine`]. They show whether a new host could reach the members.
    pub fn newcomer_questions(&mut self, now: Instant) -> Vec<crate::core::Outgoing> {
        let mut questions = self.link_tests.newcomer_questions(self.cx.at(now));
        for question in &mut questions {
            self.with_keys(|keys, _, cluster, _| keys.seal(question.to, &mut question.bytes, cluster));
        }
        questions
    }

    /// Senders whose datagrams are dropped, and why. Source addresses can be forged.
    pub fn unknown_senders(&self) -> impl Iterator<Item = &UnknownSender> {
        self.transport.unknown_senders()
    }

    /// Join addresses that did not answer, and at which no live member is known.
    pub fn unanswered_joins(&self) -> impl Iterator<Item = SocketAddr> {
        self.lifecycle.unanswered(self.members.peers())
    }

    /// Asks the other members who has looked up services, and responds when they ask.
    pub fn callers(&mut self, now: Instant) -> CallerExchange<'_> {
        let Self { surveys, members, replica, cx, .. } = self;
        CallerExchange { surveys, peers: members.peers(), replica, cx: cx.at(now) }
    }

    /// Sets the wall clock time. Other agents compare it with theirs, and it limits generations and ends a migration.
    pub fn set_wall_clock(&mut self, unix_ms: u64, now: Instant) {
        self.link_tests.set_wall(unix_ms, now);
        self.lifecycle.set_wall(unix_ms, now);
        self.members.set_generation_max(Generation::max_at(unix_ms));
        self.replica.set_generation_max(Generation::max_at(unix_ms));
        self.keys.follow_wall_clock(unix_ms, now);
    }

    // ---- this host's registrations

    /// What is registered on this host.
    pub fn local(&self) -> &LocalState {
        self.registry.state()
    }

    /// The published record of a check, but with its current output, which this host's users see at once. A check that
    /// is reported as worse than it is keeps the output from that time.
    pub fn current_check(&self, id: &CheckId) -> Option<CheckRecord> {
        self.registry.current_check(id, self.replica.catalog(), &self.cx)
    }

    /// Applies `command` to a copy of `state`. Returns the resulting state, or why the command is refused.
    pub fn dry_run(
        &self,
        state: &LocalState,
        command: &LocalCommand,
        now: Instant,
    ) -> Result<LocalState, LocalError> {
        registry::dry_run(state, command, self.replica.catalog(), &self.cx, now)
    }

    /// Like [`Self::dry_run`], for the command of a holder.
    pub fn dry_run_holder(
        &self,
        state: &LocalState,
        command: &HolderCommand,
        now: Instant,
    ) -> Result<LocalState, HolderError> {
        registry::dry_run_holder(state, command, self.replica.catalog(), &self.cx, now)
    }

    /// Applies a command to this host's registrations.
    pub fn apply(&mut self, command: &LocalCommand, now: Instant) -> Result<(), LocalError> {
        let after = self.dry_run(self.local(), command, now)?;
        self.input(now, |it| it.with_registry(|registry, table, cx| registry.set(after, table, cx)));
        Ok(())
    }

    /// Replaces this host's registrations by `after`, which [`Self::dry_run`] returned for the state `before`. Returns
    /// false, and changes nothing, if the registrations are no longer those in `before` or if the agent leaves.
    pub fn apply_checked(&mut self, before: &LocalState, after: LocalState, now: Instant) -> bool {
        let is_current = self.cx.own.serves_host() && self.local().is_clone_of(before);
        if is_current {
            self.input(now, |it| it.with_registry(|registry, table, cx| registry.set(after, table, cx)));
        }
        is_current
    }

    /// Handles the result of a check run that [`Event::CheckDue`] asked for.
    pub fn handle_finding(
        &mut self,
        id: &CheckId,
        number: u64,
        status: CheckStatus,
        output: &str,
        now: Instant,
    ) {
        let result = RunResult { id, number, status, output };
        self.input(now, |it| {
            it.with_registry(|registry, table, cx| registry.handle_result(result, table, cx))
        });
    }

    /// Keeps the agent's own trouble from counting against this host's instances.
    pub fn handle_trouble(&mut self, trouble: AgentTrouble<'_>, now: Instant) {
        self.input(now, |agent| agent.with_registry(|local, table, cx| local.excuse(trouble, table, cx)));
    }

    /// Makes a local instance critical because it refuses connections, with `fault` as the check's output. `None` ends that, and so
    /// does a new address or port.
    pub fn report_listener(&mut self, id: &InstanceId, fault: Option<String>, now: Instant) {
        self.input(now, |agent| {
            agent.with_registry(|local, table, cx| local.report_listener(id, fault, table, cx))
        });
    }

    /// Runs the checks of a local instance now, instead of at their next interval.
    pub fn recheck(&mut self, id: &InstanceId, now: Instant) {
        self.input(now, |agent| agent.registry.recheck(id, now));
    }

    /// Publishes a value under `key`, or deletes it with `None`. An empty value is a value too. Nothing is sent
    /// if nothing changes. Values last until the agent ends: they are not part of [`Self::local`], which is
    /// saved.
    pub fn put_value(
        &mut self,
        key: &ValueKey,
        value: Option<Bytes>,
        now: Instant,
    ) -> Result<(), LocalError> {
        self.cx.at(now);
        if self.with_registry(|registry, table, cx| registry.put_value(key, value, table, cx))? {
            self.send_entries(now);
        }
        Ok(())
    }

    /// Replaces the prepared queries of this node. Returns false if there are too many entries.
    pub fn set_queries(&mut self, queries: &[PreparedQuery], now: Instant) -> bool {
        self.input(now, |it| it.with_registry(|registry, table, cx| registry.set_queries(queries, table, cx)))
    }

    /// Writes or deletes an entry of this node. Returns false, and writes nothing, if the entry is too large, the node
    /// has too many entries, or the agent ends. Call [`Self::send_entries`] after the last one.
    pub fn put_entry(&mut self, entry: EntryKey, body: Option<Bytes>, now: Instant) -> bool {
        self.cx.at(now);
        let is_written = self.with_registry(|registry, table, cx| registry.put_entry(entry, body, table, cx));
        self.drain();
        is_written
    }

    /// Sends what [`Self::put_entry`] wrote.
    pub fn send_entries(&mut self, now: Instant) {
        self.input(now, |_| {});
    }

    /// Replaces the rules and keys for protected services. Pass this host's instances to [`Self::sign_again`] afterwards.
    pub fn set_protection(&mut self, protection: Arc<Protection>) {
        self.cx.config = self.cx.config.clone().with_protection(protection);
    }

    /// Publishes each instance again if its signature is outdated.
    pub fn sign_again(&mut self, ids: &[InstanceId], now: Instant) {
        self.input(now, |agent| {
            agent.with_registry(|registry, table, cx| registry.sign_again(ids, table, cx))
        });
    }

    // ---- remote drains

    /// Begins or ends a remote drain. Save [`Self::drains`] whenever it changes.
    pub fn issue_drain(&mut self, id: DrainId, state: &DrainState, now: Instant) -> Result<(), LocalError> {
        self.input(now, |Self { drains, registry, replica, members, cx, .. }| {
            drains.issue(id, state, registry, &mut replica.own_table(members), cx)
        })
    }

    /// Adds the drains that the last run has saved. Call this after restoring the catalog, and before the first lookup.
    pub fn restore_drains(&mut self, saved: &DrainLedger, now: Instant) {
        self.input(now, |agent| agent.drains.restore(saved, agent.replica.catalog(), &agent.cx));
    }

    /// Says what the last run knew about the `join` setting. Call this before the first input.
    pub fn set_join_setting(&mut self, setting: JoinSetting) {
        self.lifecycle.set_join_setting(setting);
    }

    /// The fingerprint of the `join` setting, if that has led to a member. The next run needs it.
    pub fn proven_join(&self) -> Option<u64> {
        self.lifecycle.proven_join()
    }

    // ---- this node

    /// This node's identity. Its generation may have been raised since the start.
    pub fn identity(&self) -> &Identity {
        self.cx.own.identity()
    }

    /// The configuration in use.
    pub fn config(&self) -> &Config {
        &self.cx.config
    }

    /// Whether this agent has begun to leave.
    pub fn is_leaving(&self) -> bool {
        self.cx.own.phase() == Phase::Leaving || self.lifecycle.waits_to_leave()
    }

    /// Whether this agent has completed its first exchange with a cluster.
    pub fn has_joined(&self) -> bool {
        self.lifecycle.is_joined()
    }

    /// Whether this agent has joined, and waits for no further tables. The first member that admits it may
    /// have just started itself and know little, so all that have answered count.
    pub fn is_up_to_date(&self) -> bool {
        self.has_joined() && !self.is_pulling()
    }

    /// An agent that was asked to admit this one but does not reach it at its advertised address, and the
    /// address at which it sees this one.
    pub fn unreached_by(&self) -> Option<(SocketAddr, SocketAddr)> {
        self.lifecycle.unreached_by()
    }

    /// The address of the node that holds this node's name, if there is one. Until that node has left or
    /// failed, this agent serves only its own host. [`Event::MemberChanged`] for this node reports when this
    /// begins and ends.
    pub fn name_holder(&self) -> Option<SocketAddr> {
        self.lifecycle.name_holder()
    }

    /// Addresses to try after a restart: live members first, then join addresses and failed members. At most
    /// 256.
    pub fn address_book(&self) -> Vec<SocketAddr> {
        self.lifecycle.address_book(self.members.peers(), &self.cx)
    }

    /// Checks whether the node could have these tags.
    pub fn check_tags(&self, tags: &BTreeMap<String, String>) -> Result<(), LocalError> {
        lifecycle::check_tags(tags, &self.keys, &self.cx)
    }

    /// Replaces the node's tags.
    pub fn set_tags(&mut self, tags: BTreeMap<String, String>, now: Instant) -> Result<(), LocalError> {
        self.input(now, |it| it.with_lifecycle(|lifecycle, lower, cx| lifecycle.set_tags(tags, lower, cx)))
    }

    /// Changes the version in the node's record.
    pub fn set_agent_version(&mut self, version: &str, now: Instant) {
        self.input(now, |agent| {
            agent.with_lifecycle(|lifecycle, lower, cx| lifecycle.set_agent_version(version, lower, cx))
        });
    }

    /// Advertises the address of the metrics listener in the node's record, if the record has room for it.
    pub fn set_metrics_addr(&mut self, addr: SocketAddr, now: Instant) {
        self.input(now, |agent| {
            agent.with_lifecycle(|lifecycle, lower, cx| lifecycle.set_metrics_addr(addr, lower, cx))
        });
    }

    /// Sends join requests to these addresses until each has answered. Keeps the addresses to reconnect after
    /// a partition.
    pub fn join(&mut self, addrs: &[SocketAddr], now: Instant) {
        self.lifecycle.join(addrs, &mut self.keys, self.cx.at(now));
    }

    /// Returns whether the join program is to run now. Pass what it printed to [`Self::handle_search`].
    pub fn poll_join_program(&mut self) -> bool {
        self.lifecycle.poll_program(&self.cx)
    }

    /// Handles news about the search for peers, from which [`Self::catalog_state`] follows.
    pub fn handle_search(&mut self, input: SearchInput<'_>, now: Instant) {
        self.input(now, |it| it.with_lifecycle(|it, lower, cx| it.handle_search(input, lower, cx)));
    }

    /// Changes the address at which other members reach this node. The node starts a new epoch, as after a
    /// restart at that address. Members that know it as alive at the old address, or as failed, learn the new
    /// address from that epoch, once the address is proven.
    pub fn move_to(&mut self, addr: SocketAddr, now: Instant) {
        let ids: Vec<InstanceId> = self.local().services.keys().cloned().collect();
        self.input(now, |agent| {
            agent.with_lifecycle(|lifecycle, lower, cx| lifecycle.move_to(addr, lower, cx));
            agent.with_registry(|registry, table, cx| registry.sign_again(&ids, table, cx));
        });
    }

    /// Leaves the cluster. [`Event::Left`] reports when enough members have confirmed, or the time for it is
    /// over. Leaving cannot be undone. An agent in the middle of its join first waits up to a second for a member to tell.
    pub fn leave(&mut self, now: Instant) {
        self.input(now, |it| it.with_lifecycle(Lifecycle::leave));
    }

    /// Leaves as soon as a member has admitted this agent. A host that now belongs to another cluster ends its membership
    /// in the former one with this. If the name belongs to another live host there, as after a clone, nothing happens to
    /// that one. [`Event::Left`] reports the end in both cases.
    pub fn leave_once_joined(&mut self) {
        self.lifecycle.leave_once_joined();
    }

    /// Announces that this agent ends and starts again soon. Other members keep its instances in use for
    /// `restart_grace`. [`Event::Left`] reports when enough members have confirmed, or the time for it is
    /// over; end the process then.
    pub fn announce_restart(&mut self, now: Instant) {
        self.input(now, |it| it.with_lifecycle(Lifecycle::announce_restart));
    }

    /// The probes of random members that got a direct answer, and how many of them needed a further ping.
    pub fn loss_samples(&self) -> (u64, u64) {
        self.members.loss_samples()
    }

    /// Counters since the start, and a few current values.
    pub fn stats(&self) -> Stats {
        let mut stats = self.cx.out.stats.clone();
        self.cx.dissemination.add_stats(&mut stats);
        self.members.add_stats(&mut stats);
        self.replica.add_stats(&mut stats);
        self.registry.add_stats(&mut stats);
        Stats { challenges: self.transport.proofs().challenges(), keys: self.keys.ids().len(), ..stats }
    }
}
