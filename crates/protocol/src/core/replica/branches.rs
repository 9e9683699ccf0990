//! Connects the replica with [`Dissemination`]: merges the records of branches, and says which members relay.

use super::{RecordPath, Replica, with_ages};
use crate::core::context::Cx;
use crate::core::dissemination::{Age, Dissemination, SpreadCx};
use crate::core::members::MemberList;
use crate::core::transport::SortedFrames;
use crate::model::NodeKey;
use crate::wire::Frame;
use std::net::SocketAddr;

impl Replica {
    /// Handles the datagram's branch and acknowledgement, if it has them. A branch takes its records out of `frames`.
    pub(crate) fn handle_tree_frames(
        &mut self,
        from: SocketAddr,
        frames: &mut SortedFrames,
        members: &MemberList,
        cx: &mut Cx,
    ) {
        // An agent that is about to end could not repeat what gets lost.
        if let Some(branch) = frames.branch
            && cx.own.is_running()
        {
            let (mut records, mut has_news) = (Vec::new(), false);
            for (record, age) in with_ages(from, frames.take_records(), &frames.ages, members.peers()) {
                has_news |= self.merge_record(&record, RecordPath { from, sender: None, age }, members, cx);
                records.push((record, Age::new(age, cx.now)));
            }
            let (dissemination, mut spread_cx) = self.lend_dissemination(members, cx);
            if !records.is_empty()
                && dissemination.handle_branch(from, &branch, records, has_news, &mut spread_cx)
            {
                cx.out.datagrams.send(from, &[Frame::BranchAck(branch.receipt)]);
            }
        }
        if let Some(receipt) = frames.branch_ack {
            let member = members.peers().live_at(from);
            if let Some((to, receipt)) = cx.dissemination.handle_ack(receipt, member, &self.relays, cx.now) {
                cx.out.datagrams.send(to, &[Frame::BranchAck(receipt)]);
            }
        }
    }

    /// Repeats the branches whose acknowledgements are overdue.
    pub(crate) fn retry_branches(&self, members: &MemberList, cx: &mut Cx) {
        let (dissemination, mut spread_cx) = self.lend_dissemination(members, cx);
        dissemination.handle_timeout(&mut spread_cx);
    }

    /// Call this when the record of a node has changed, or whether it is live.
    pub(super) fn follow_relay(&mut self, key: NodeKey, members: &MemberList) {
        let is_live =
            key == members.own_update().key || members.peers().get(key).is_some_and(|it| it.state.is_live());
        self.relays.update(key, is_live.then(|| self.catalog.node_record(key)).flatten().as_ref());
    }

    pub(super) fn lend_dissemination<'a>(
        &'a self,
        members: &'a MemberList,
        cx: &'a mut Cx,
    ) -> (&'a mut Dissemination, SpreadCx<'a>) {
        let spread_cx = SpreadCx {
            now: cx.now,
            own: cx.own.key(),
            config: &cx.config,
            peers: members.peers(),
            relays: &self.relays,
            is_catching_up: self.repair.is_resync_pending(),
            holds_back: cx.pace.holds_back(cx.now),
            datagrams: &mut cx.out.datagrams,
        };
        (&mut cx.dissemination, spread_cx)
    }
}
