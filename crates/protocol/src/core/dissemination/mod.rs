//! Spreads news to all members.
//!
//! Other parts only say what is new. This one chooses the way: this node's records go along a [`tree`] if they can, and everything
//! else by gossip ([`rumours`]). Both share one limit on bytes, and gossip takes over what a tree gives up.

mod queue;
mod rumours;
mod tree;

pub(crate) use rumours::{Age, Need};
pub(crate) use tree::Relays;

use crate::core::deadline::{AgentTimer, earliest};
use crate::core::members::Peers;
use crate::core::outbox::datagrams::Datagrams;
use crate::core::stats::Stats;
use crate::core::{Config, Identity};
use crate::model::{EntryKey, Instant, NodeKey, UserEvent};
use crate::wire::frame::{Accusation, Head, MemberUpdate, Record, Restarting, SilenceNotice};
use crate::wire::tree::{Branch, BranchReceipt};
use crate::wire::{ClusterHash, DatagramBuilder};
use rumours::Rumours;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tree::{Tree, TreeCx};

/// See the [module documentation](self). Call [`Self::flush`] at the end of each input.
pub(crate) struct Dissemination {
    rumours: Rumours,
    tree: Tree,
}

/// Something that all members should learn.
pub(crate) enum NewRumour {
    Member(MemberUpdate),
    Accusation(Accusation),
    Silence(SilenceNotice),
    Restart(Restarting),
    /// This agent has the table up to there, and others can pull it.
    Head(Head),
    Record(Record, EntryKey, Age),
    /// A record that this node has just written.
    OwnRecord(Record, EntryKey),
    /// A record of one of many new members.
    BulkRecord(Record, EntryKey, Age),
    /// Gossip has brought it again. It is passed on if it first came along a tree.
    KnownRecord(Record, Age),
    UserEvent(Arc<UserEvent>, Age),
}

/// The members to reach, and the way out.
pub(crate) struct SpreadCx<'a> {
    pub(crate) now: Instant,
    pub(crate) own: NodeKey,
    pub(crate) config: &'a Config,
    pub(crate) peers: &'a Peers,
    pub(crate) relays: &'a Relays,
    /// Whether members may be missing from `relays`, because this node or many others have just joined.
    pub(crate) is_catching_up: bool,
    /// Whether gossip has to wait; see [`crate::core::pace`].
    pub(crate) holds_back: bool,
    pub(crate) datagrams: &'a mut Datagrams,
}

impl SpreadCx<'_> {
    const fn with<'a>(&'a mut self, rumours: &'a mut Rumours) -> TreeCx<'a> {
        let Self { now, own, config, peers, relays, is_catching_up, .. } = *self;
        TreeCx { now, own, config, peers, relays, is_catching_up, datagrams: self.datagrams, rumours }
    }
}

impl Dissemination {
    /// `seed` chooses the receivers.
    pub(crate) fn new(identity: &Identity, config: &Config, seed: u64, now: Instant) -> Self {
        let cluster = ClusterHash::of(&identity.cluster);
        Self {
            rumours: Rumours::new(identity.name.key(), config.clone(), cluster, seed, now),
            tree: Tree::new(!seed, now),
        }
    }

    // ---- getters

    /// The number of rumours that will be sent again.
    pub(crate) fn waiting(&self) -> usize {
        self.rumours.waiting()
    }

    pub(crate) fn has_unsent_events(&self) -> bool {
        self.rumours.has_unsent_events()
    }

    /// Whether members would probably miss records if this agent ended now.
    pub(crate) fn has_unsent_records(&self) -> bool {
        self.rumours.has_unsent_records() || self.tree.awaits_first_acks()
    }

    pub(crate) fn add_stats(&self, stats: &mut Stats) {
        stats.rumours_queued = self.rumours.queued();
        stats.rumours_sent = self.rumours.sent() + self.tree.records_sent();
        stats.rumours_shed = self.rumours.shed();
        stats.rumours_waiting = self.rumours.waiting();
    }

    // ---- commands

    /// `from` is the member that has brought the news.
    pub(crate) fn spread(&mut self, rumour: NewRumour, from: Option<NodeKey>, now: Instant) {
        let rumours = &mut self.rumours;
        match rumour {
            NewRumour::Member(update) => rumours.member(update, from, now),
            NewRumour::Accusation(accusation) => rumours.accusation(accusation, from, now),
            NewRumour::Silence(notice) => rumours.silence(notice, from, now),
            NewRumour::Restart(notice) => rumours.restart(notice, from, now),
            NewRumour::Head(head) => rumours.head(head, from, now),
            NewRumour::Record(record, key, age) => rumours.record(record, key, age, from, now),
            NewRumour::OwnRecord(record, key) => rumours.own_record(record, key, now),
            NewRumour::BulkRecord(record, key, age) => rumours.bulk_record(record, key, age, now),
            NewRumour::KnownRecord(record, age) => {
                if self.tree.take_ungossiped(&record) {
                    rumours.late_record(record, age, now);
                }
            }
            NewRumour::UserEvent(event, age) => rumours.user_event(event, age, from, now),
        }
    }

    /// Stops spreading that a member is silent.
    pub(crate) fn end_silence(&mut self, key: NodeKey) {
        self.rumours.end_silence(key);
    }

    /// Stops spreading these accusations.
    pub(crate) fn absolve(&mut self, subject: NodeKey, accusers: &[NodeKey]) {
        self.rumours.absolve(subject, accusers);
    }

    /// Spreads nothing about this node. `None` ends that.
    pub(crate) const fn mute(&mut self, node: Option<NodeKey>) {
        self.rumours.mute(node);
    }

    /// Drops everything that waits.
    pub(crate) fn clear(&mut self) {
        self.rumours.forget_all();
        self.tree.clear();
    }

    // ---- frames

    /// See [`Tree::handle_branch`].
    pub(crate) fn handle_branch(
        &mut self,
        from: SocketAddr,
        branch: &Branch,
        records: Vec<(Record, Age)>,
        has_news: bool,
        cx: &mut SpreadCx<'_>,
    ) -> bool {
        self.tree.handle_branch(from, branch, records, has_news, &mut cx.with(&mut self.rumours))
    }

    /// See [`Tree::handle_ack`].
    pub(crate) fn handle_ack(
        &mut self,
        receipt: BranchReceipt,
        member: Option<NodeKey>,
        relays: &Relays,
        now: Instant,
    ) -> Option<(SocketAddr, BranchReceipt)> {
        self.tree.handle_ack(receipt, member, relays, now)
    }

    /// A member has answered a probe.
    pub(crate) fn note_round_trip(&mut self, member: NodeKey, took: Duration, relays: &Relays) {
        self.tree.note_round_trip(member, took, relays);
    }

    // ---- sending

    pub(crate) fn poll_timeout(&self) -> Option<(Instant, AgentTimer)> {
        earliest(&[
            self.rumours.next_deadline().map(|at| (at, AgentTimer::Gossip)),
            self.tree.next_deadline().map(|at| (at, AgentTimer::Branch)),
        ])
    }

    /// Repeats the branches whose acknowledgements are overdue.
    pub(crate) fn handle_timeout(&mut self, cx: &mut SpreadCx<'_>) {
        self.tree.handle_timeout(&mut cx.with(&mut self.rumours));
    }

    /// Sends this node's new records, and the rounds of gossip that are due.
    pub(crate) fn flush(&mut self, need: Need, cx: &mut SpreadCx<'_>) {
        self.tree.send_own(need, &mut cx.with(&mut self.rumours));
        if cx.holds_back {
            return;
        }
        let max_to = |addr| cx.datagrams.plain_bytes_to(addr);
        for datagram in self.rumours.flush(cx.peers, need, cx.now, &max_to) {
            cx.datagrams.push(datagram);
        }
    }

    /// Fills the spare room of a datagram to `to` with rumours.
    pub(crate) fn fill(&mut self, datagram: &mut DatagramBuilder, to: NodeKey, need: Need, now: Instant) {
        self.rumours.fill(datagram, to, need, now);
    }
}
