//! Connects the replica with the [`Tree`]: merges the records of branches, and tells the tree which members relay.

use super::{RecordPath, Replica, with_ages};
use crate::core::context::Cx;
use crate::core::members::MemberList;
use crate::core::outbox::rumours::Age;
use crate::core::outbox::tree::{Tree, TreeCx};
use crate::core::transport::SortedFrames;
use crate::model::NodeKey;
use crate::wire::tree::TreeFrame;
use std::net::SocketAddr;

impl Replica {
    /// Handles the datagram's frame of a tree, if it has one. A branch takes its records out of `frames`.
    pub(crate) fn handle_tree_frame(
        &mut self,
        from: SocketAddr,
        frames: &mut SortedFrames,
        members: &MemberList,
        cx: &mut Cx,
    ) {
        match frames.tree {
            // An agent that is about to end could not repeat what gets lost.
            Some(TreeFrame::Branch(branch)) if cx.own.is_running() => {
                let (mut records, mut has_news) = (Vec::new(), false);
                for (record, age) in with_ages(from, frames.take_records(), &frames.ages, members.peers()) {
                    has_news |=
                        self.merge_record(&record, RecordPath { from, sender: None, age }, members, cx);
                    records.push((record, Age::new(age, cx.now)));
                }
                let (tree, mut tree_cx) = self.lend_tree(members, cx);
                if !records.is_empty() && tree.handle_branch(from, &branch, records, has_news, &mut tree_cx) {
                    cx.out.datagrams.send_tree_frame(from, &TreeFrame::BranchAck(branch.receipt));
                }
            }
            Some(TreeFrame::BranchAck(receipt)) => {
                let member = members.peers().live_at(from);
                if let Some((to, receipt)) = cx.out.tree.handle_ack(receipt, member, &self.relays, cx.now) {
                    cx.out.datagrams.send_tree_frame(to, &TreeFrame::BranchAck(receipt));
                }
            }
            _ => {}
        }
    }

    /// Repeats the branches whose acknowledgements are overdue.
    pub(crate) fn retry_branches(&self, members: &MemberList, cx: &mut Cx) {
        let (tree, mut tree_cx) = self.lend_tree(members, cx);
        tree.handle_timeout(&mut tree_cx);
    }

    /// Call this when the record of a node has changed, or whether it is live.
    pub(super) fn follow_relay(&mut self, key: NodeKey, members: &MemberList) {
        let is_live =
            key == members.own_update().key || members.peers().get(key).is_some_and(|it| it.state.is_live());
        self.relays.update(key, is_live.then(|| self.catalog.node_record(key)).flatten().as_ref());
    }

    pub(super) fn lend_tree<'a>(
        &'a self,
        members: &'a MemberList,
        cx: &'a mut Cx,
    ) -> (&'a mut Tree, TreeCx<'a>) {
        let tree_cx = TreeCx {
            now: cx.now,
            own: cx.own.key(),
            config: &cx.config,
            peers: members.peers(),
            relays: &self.relays,
            is_catching_up: self.repair.is_looking(),
            datagrams: &mut cx.out.datagrams,
            rumours: &mut cx.out.rumours,
        };
        (&mut cx.out.tree, tree_cx)
    }
}
