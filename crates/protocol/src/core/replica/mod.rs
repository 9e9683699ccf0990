//! The replica: this agent's copy of the [`catalog`], and how it is kept equal to the copies of others.
//!
//! Follows Demers et al. 1987: rumour mongering, backed by anti-entropy. [`Replica`] merges the records that arrive as
//! rumours and passes the news on ([`crate::core::dissemination`]). `pulls` finds and repairs what rumours missed
//! ([`repair`], [`session`], [`answer`]). [`OwnTable`] writes this node's entries.
//!
//! # Repair
//!
//! Probes carry a digest of 8 bytes over one row for each node: its epoch, whether it is live, and the digest
//! of its table. If it differs for a while, an agent asks for the digests of 64 buckets, then of their parts,
//! then for the rows that differ, and at last for the missing writes. One differing row among ten thousand is
//! found with 2 kB. Rows also carry the newest known version: without it, two agents with different late
//! writes of a dead owner would differ for ever.
//!
//! A burst leaves gaps in the tables of readers. A question therefore names what its sender has above the first
//! gap, and the answer contains only the rest.
//!
//! Answers are made from present knowledge only. The answering agent keeps no state, so every question may be
//! repeated. A pull counts page by page, so an interrupted one is not lost.
//!
//! A joining node has nothing to compare and asks for ranges of rows instead. It sends its own records itself
//! if they fit into one datagram, because each agent that receives only a head has to pull them before it can
//! pass them on. A long list is shared with three other members by the size of its tables, since each answers
//! at its own capped rate. If one of them falls silent, another takes over. When many nodes join at once, each
//! compares again until nothing differs.

mod answer;
mod branches;
pub(crate) mod catalog;
mod digest;
mod influx;
mod knowledge;
mod own_table;
mod pool;
mod pull;
mod pulls;
mod repair;
mod session;
#[cfg(test)]
mod tests;
mod window;

pub use knowledge::Knowledge;
pub(crate) use own_table::OwnTable;
pub use pool::TablePool;
pub(crate) use pulls::RepairQuestion;

use crate::core::context::Cx;
use crate::core::dissemination::{Age, NewRumour, Relays};
use crate::core::event::Event;
use crate::core::members::{MemberList, Peers};
use crate::core::outbox::packing::Packing;
use crate::core::saved::RestoredCatalog;
use crate::core::signal::Signal;
use crate::core::stats::Stats;
use crate::model::{EntryKey, Generation, Instant, NodeKey, entry_kind};
use crate::wire::Frame;
use crate::wire::frame::{Digest, Epoch, Head, Item, Liveness, Record};
use crate::wire::return_mark::{self, ReturnMark};
use answer::{AnswerBudget, RepairTables};
use catalog::{Catalog, MergeOutcome, MergeRefusal, Owner};
use digest::{DigestTree, row_digest};
use influx::Influx;
use pulls::pull_source;
use repair::{PullTiming, Repair};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The entries of all nodes, their digests, and the repairs that are under way.
pub(crate) struct Replica {
    catalog: Catalog,
    /// Digests of everything that agents must agree on: the catalog and the member list.
    tree: DigestTree,
    repair: Repair,
    answers: AnswerBudget,
    influx: Influx,
    relays: Relays,
    /// How much fits into packed answers.
    packing: Packing,
    /// The last epoch and incarnation of this node that need no further return mark, and since when one is due.
    marked: ReturnMark,
    mark_due: Option<Instant>,
}

impl Replica {
    /// `first_id` is that of the first question.
    pub(crate) fn new(first_id: u32, cx: &Cx) -> Self {
        Self {
            catalog: Catalog::new(cx.config.clone()),
            tree: DigestTree::default(),
            repair: Repair::new(first_id),
            answers: AnswerBudget::new(&cx.config, cx.now),
            influx: Influx::new(cx.now),
            relays: Relays::default(),
            packing: Packing::default(),
            marked: (Epoch::first_of(cx.own.generation()), 0),
            mark_due: None,
        }
    }

    pub(crate) const fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    pub(crate) const fn relays(&self) -> &Relays {
        &self.relays
    }

    /// The digest of everything that agents must agree on.
    pub(crate) fn root(&self) -> Digest {
        self.tree.root()
    }

    pub(crate) fn add_stats(&self, stats: &mut Stats) {
        stats.dropped.insert("record_refused", self.catalog.refused);
        stats.records_hidden = self.catalog.hidden_count();
        stats.sync_rounds = self.repair.rounds;
        stats.last_difference = self.repair.last_difference;
    }

    pub(crate) const fn set_generation_max(&mut self, max: Generation) {
        self.catalog.generation_max = max;
    }

    /// Lends this node's table for writing.
    pub(crate) const fn own_table<'a>(&'a mut self, members: &'a MemberList) -> OwnTable<'a> {
        OwnTable::new(self, members)
    }

    // ---- rumours

    /// Writes the return mark if it is due. That waits for a timeout, so that it follows whatever the host withdraws when it
    /// learns that it was marked failed.
    pub(crate) fn mark_return(&mut self, members: &MemberList, cx: &mut Cx) {
        if self.mark_due.take().is_none() || !cx.own.is_running() {
            return;
        }
        let own = members.own_update();
        self.marked = (own.epoch, own.incarnation);
        let body = return_mark::encode(self.marked).into();
        let record = self.own_table(members).write(return_mark::key(), Some(body), cx);
        cx.dissemination.spread(
            NewRumour::Record(record, return_mark::key(), Age::new(None, cx.now)),
            None,
            cx.now,
        );
    }

    /// Sends the rumours that are due. The news that this node is back waits for its mark, so that both travel together.
    pub(crate) fn flush_rumours(&mut self, members: &MemberList, cx: &mut Cx) {
        let own = members.own_update();
        let marked = self.marked.max((Epoch::first_of(cx.own.generation()), 0));
        if own.epoch == marked.0 && own.incarnation > marked.1 && members.is_lossy() {
            // Refutations are routine then. Each mark that got lost would be a gap, which delays this node's later writes.
            self.marked = (own.epoch, own.incarnation);
        } else if (own.epoch, own.incarnation) > marked && cx.own.is_running() && cx.config.marks_returns() {
            self.mark_due.get_or_insert(cx.now);
            return;
        }
        let (dissemination, mut spread_cx) = self.lend_dissemination(members, cx);
        dissemination.flush(members.need(), &mut spread_cx);
    }

    /// Handles records, with their ages if the sender gave them.
    pub(crate) fn handle_records(
        &mut self,
        from: SocketAddr,
        records: Vec<Record>,
        ages: &[u32],
        members: &MemberList,
        cx: &mut Cx,
    ) {
        for (record, age) in with_ages(from, records, ages, members.peers()) {
            self.handle_rumour(record, RecordPath { from, sender: cx.sender, age }, members, cx);
        }
    }

    /// Handles the last record of a node that leaves, and confirms it.
    pub(crate) fn handle_leave(
        &mut self,
        from: SocketAddr,
        record: Record,
        members: &MemberList,
        cx: &mut Cx,
    ) {
        let (owner, generation) = (record.head.owner, record.head.generation);
        self.handle_rumour(record, RecordPath { from, sender: Some(owner), age: None }, members, cx);
        let is_known = self.catalog.left_in(owner) == Some(generation)
            || members.peers().get(owner).is_some_and(|peer| peer.state == Liveness::Left);
        if is_known {
            cx.out.send(from, &[Frame::LeaveAck(cx.own.key(), generation)]);
        }
    }

    /// Merges a record that gossip has brought, and passes it on if this agent has not done so yet.
    fn handle_rumour(&mut self, record: Record, path: RecordPath, members: &MemberList, cx: &mut Cx) {
        let age = Age::new(path.age, cx.now);
        if self.merge_record(&record, path, members, cx) {
            let Ok(key) = record.item.key() else { return };
            if self.influx.has_brought(members.peers().get(record.head.owner), cx.now) {
                cx.dissemination.spread(NewRumour::BulkRecord(record, key, age), None, cx.now);
            } else {
                cx.dissemination.spread(NewRumour::Record(record, key, age), path.sender, cx.now);
            }
        } else {
            cx.dissemination.spread(NewRumour::KnownRecord(record, age), None, cx.now);
        }
    }

    /// Returns whether the record was new.
    fn merge_record(&mut self, record: &Record, path: RecordPath, members: &MemberList, cx: &mut Cx) -> bool {
        let head = record.head;
        if head.owner == cx.own.key() {
            cx.out.signal(Signal::OwnTableSeen(head));
            if head.generation < cx.own.generation() {
                cx.out.signal(Signal::OwnRecordSeen(Box::new(record.clone())));
            }
            return false;
        }
        if !admits(members.peers(), head.owner, head.generation, Some(&record.item)) {
            return false;
        }
        // Gossip brings most records several times, so copies must cost little.
        let outcome = self.catalog.repeated(&head).or_else(|| {
            let outcome = self.catalog.apply_record(record);
            self.take_outcome(head.owner, outcome, members, cx)
        });
        let Some(outcome) = outcome else { return false };
        if let Some(age) = path.age.filter(|_| outcome.news) {
            cx.out.stats.propagation.add(age);
        }
        // No rumour will bring what the owner wrote while it was away.
        let has_returned = outcome.news && record.item.kind == entry_kind::RETURN_MARK;
        let source = pull_source(path.from, members.peers(), cx);
        let timing = if has_returned { PullTiming::Immediate } else { PullTiming::Delayed };
        self.note_progress(head.owner, source, &outcome, timing, cx);
        if has_returned && outcome.behind {
            self.repair.announce_later(head.owner);
        }
        self.report_left(head.owner, cx);
        outcome.news
    }

    pub(crate) fn handle_heads(
        &mut self,
        from: SocketAddr,
        heads: &[Head],
        members: &MemberList,
        cx: &mut Cx,
    ) {
        for head in heads {
            if head.owner == cx.own.key() {
                cx.out.signal(Signal::OwnTableSeen(*head));
            } else if admits(members.peers(), head.owner, head.generation, None) {
                self.merge_head(from, head, members, cx);
            }
        }
    }

    fn merge_head(&mut self, from: SocketAddr, head: &Head, members: &MemberList, cx: &mut Cx) {
        let outcome = self.catalog.apply_head(head);
        let Some(outcome) = self.take_outcome(head.owner, outcome, members, cx) else { return };
        let source = pull_source(from, members.peers(), cx);
        self.note_progress(head.owner, source, &outcome, PullTiming::Immediate, cx);
        // A later record may have overtaken the head, but only a head says who has the entries in between.
        if outcome.behind {
            self.repair.announce_later(head.owner);
        } else if outcome.news {
            cx.dissemination.spread(NewRumour::Head(*head), cx.sender, cx.now);
        }
    }

    // ---- changes of members

    /// Adapts the catalog and the digests to the new state of a member.
    pub(crate) fn follow_member(&mut self, key: NodeKey, members: &MemberList, cx: &mut Cx) {
        if let Some(peer) = members.peers().get(key) {
            let generation = peer.epoch.generation();
            match peer.state {
                Liveness::Alive | Liveness::Suspect => self.catalog.readmit(key, generation),
                // The table may already be that of a later process, as when one of two nodes with the same name leaves.
                Liveness::Left if self.catalog.owner(key).is_none_or(|it| it.generation() <= generation) => {
                    report_entries(key, self.catalog.keep_only_node(key), cx);
                }
                // An owner's writes are valid in any copy, and the saved table may be the only copy of its last ones.
                Liveness::Down if self.catalog.owner(key).is_some_and(Owner::is_whole) => {
                    report_entries(
                        key,
                        self.catalog.confirm(key).into_iter().flat_map(|outcome| outcome.changed),
                        cx,
                    );
                }
                Liveness::Left | Liveness::Down => {}
            }
        }
        self.touch(key, members);
        let is_live = members.peers().get(key).is_some_and(|peer| peer.state.is_live());
        let is_new = is_live && self.catalog.owner(key).is_none();
        // The records of a flood are sent in one round only, so some may not arrive.
        if is_new && cx.config.spreads_in_bulk() && self.influx.note_arrival(cx.now) {
            self.repair.resync_soon(cx.now);
        }
        if is_live != self.relays.position_of(key).is_some() {
            self.follow_relay(key, members);
        }
    }

    pub(crate) fn forget_member(&mut self, key: NodeKey, members: &MemberList, cx: &mut Cx) {
        report_entries(key, self.catalog.forget(key), cx);
        self.repair.finish_pull(key);
        self.touch(key, members);
        self.relays.update(key, None);
    }

    // ---- saved tables

    /// Shows these tables to readers. No digest covers them.
    pub(crate) fn restore(&mut self, saved: &RestoredCatalog) {
        for (key, (_, table)) in &saved.tables {
            self.catalog.restore(*key, Arc::clone(table));
        }
    }

    /// Drops the saved table of a node that the cluster has not mentioned.
    pub(crate) fn forget_restored(&mut self, key: NodeKey, cx: &mut Cx) {
        report_entries(key, self.catalog.discard_unconfirmed(key), cx);
        cx.out.emit(Event::MemberRemoved(key));
    }

    // ---- after a merge

    /// Reports the entries that a merge changed. Returns `None` if the merge was refused.
    fn take_outcome(
        &mut self,
        owner: NodeKey,
        outcome: Result<MergeOutcome, MergeRefusal>,
        members: &MemberList,
        cx: &mut Cx,
    ) -> Option<MergeOutcome> {
        let outcome = outcome.inspect_err(|why| cx.out.count_drop(why.as_str())).ok()?;
        report_entries(owner, outcome.changed.iter().cloned(), cx);
        if let Some(why) = outcome.refused {
            cx.out.count_drop(why.as_str());
        }
        self.touch(owner, members);
        if members.awaits_table(owner) {
            cx.out.signal(Signal::NodeChanged(owner));
        }
        if outcome.changed.contains(&EntryKey::Node) {
            self.follow_relay(owner, members);
        }
        Some(outcome)
    }

    fn note_progress(
        &mut self,
        owner: NodeKey,
        from: Option<SocketAddr>,
        outcome: &MergeOutcome,
        timing: PullTiming,
        cx: &mut Cx,
    ) {
        if outcome.behind {
            self.repair.schedule_pull(owner, from, timing, cx.now);
        } else if self.repair.finish_pull(owner)
            && let Some(head) = self.catalog.head(owner)
        {
            cx.dissemination.spread(NewRumour::Head(head), None, cx.now);
        }
    }

    /// Has an owner marked as left if its own record says that it left.
    fn report_left(&self, owner: NodeKey, cx: &mut Cx) {
        if let Some(generation) = self.catalog.left_in(owner) {
            cx.out.signal(Signal::OwnerLeft(owner, generation));
        }
    }

    /// Updates the digest of a node's row.
    fn touch(&mut self, key: NodeKey, members: &MemberList) {
        let row = self.tables(members).row(key);
        let digest = (row.member.is_some() || row.table.is_some()).then(|| row_digest(&row));
        // A table can have all entries without being settled. It must differ from a settled copy, so that a repair settles it.
        let is_unsettled = self.catalog.owner(key).is_some_and(Owner::withholds);
        self.tree.set(key, digest.map(|digest| if is_unsettled { !digest } else { digest }));
    }

    fn tables<'a>(&'a self, members: &'a MemberList) -> RepairTables<'a> {
        RepairTables {
            tree: &self.tree,
            peers: members.peers(),
            own: members.own_update(),
            catalog: &self.catalog,
            held: &[],
        }
    }

    // ---- simulations

    /// Adds this node to what all agents know.
    pub(crate) fn add_to(&self, knowledge: &mut Knowledge, members: &MemberList) {
        let own = members.own_update();
        knowledge.add_node(&own, self.catalog.shared_owner(own.key), self.tree.digest_of(own.key));
        knowledge.add_relay(own.key, self.catalog.node_record(own.key).as_ref());
    }

    pub(crate) fn share_table(&mut self, owner: NodeKey, pool: &mut TablePool) {
        pool.exchange(&mut self.catalog, owner);
    }

    pub(crate) fn adopt(&mut self, knowledge: &Knowledge, cx: &Cx) {
        self.tree = knowledge.share_with(&mut self.catalog, cx.own.key());
        self.relays = knowledge.relays().clone();
    }
}

/// How a record has come here.
#[derive(Clone, Copy)]
struct RecordPath {
    from: SocketAddr,
    /// The member that need not be told the record.
    sender: Option<NodeKey>,
    age: Option<Duration>,
}

/// Gives each record that has come from `from` its age, including the time on the way.
fn with_ages(
    from: SocketAddr,
    records: Vec<Record>,
    ages: &[u32],
    peers: &Peers,
) -> impl Iterator<Item = (Record, Option<Duration>)> {
    let way = peers.live_at(from).and_then(|key| peers.rtt(key)).unwrap_or_default() / 2;
    let ages = ages.iter().map(move |age| Age::from_wire(*age).map(|age| age + way));
    records.into_iter().zip(ages.chain(std::iter::repeat(None)))
}

/// Whether to accept anything about another owner in `generation`. Of one that left, only the node record is accepted.
fn admits(peers: &Peers, owner: NodeKey, generation: Generation, item: Option<&Item>) -> bool {
    let has_left =
        peers.get(owner).is_some_and(|it| it.state == Liveness::Left && generation <= it.epoch.generation());
    !has_left || item.is_some_and(|item| item.key() == Ok(EntryKey::Node))
}

fn report_entries(owner: NodeKey, keys: impl IntoIterator<Item = EntryKey>, cx: &mut Cx) {
    for key in keys {
        cx.out.emit(Event::EntryChanged(owner, key));
    }
}
