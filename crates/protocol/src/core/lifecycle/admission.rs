//! Join requests: this node's own, whose schedule is in [`super::join_schedule`], and the answers to those of others. Answering
//! keeps no state: the tables of members and entries decide.

use super::bootstrap::PeerSource;
use super::join_schedule::{ADDRESSES_MAX, ELSEWHERE_MAX, JoinStep};
use super::tenure::NameRival;
use super::{CatalogBootstrap, Ending, Lifecycle, LowerParts, SearchInput, end_silently, healing};
use crate::core::context::Cx;
use crate::core::dissemination::NewRumour;
use crate::core::event::Event;
use crate::core::keys::{KeyEvidence, KeySearchRound, Keys, is_key_search};
use crate::core::members::{MemberList, Peers};
use crate::core::transport::JoinSender;
use crate::model::{Instant, JoinProgramStatus, NodeKey};
use crate::wire::Frame;
use crate::wire::frame::{Digest, Epoch, JoinReply, JoinRequest, Liveness, MemberUpdate, Restarting};
use crate::wire::readiness::CatalogReadiness;
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// Members that are asked to admit this node again, at a new address or under the name that it has taken back.
const CONTACTS: usize = 3;

impl Lifecycle {
    // ---- getters

    pub(crate) fn is_joined(&self) -> bool {
        self.join.is_joined()
    }

    pub(crate) const fn bootstrap(&self) -> &CatalogBootstrap {
        &self.bootstrap
    }

    pub(crate) const fn unreached_by(&self) -> Option<(SocketAddr, SocketAddr)> {
        self.join.unreached_by()
    }

    /// Join addresses that did not answer, and at which no live member is known.
    pub(crate) fn unanswered(&self, peers: &Peers) -> impl Iterator<Item = SocketAddr> {
        // In a cluster it is normal that the program prints hosts without an agent.
        let printed = self.printed.asked().filter(|_| peers.live().is_empty());
        self.join.unanswered().chain(printed).filter(|addr| !peers.is_live_at(*addr))
    }

    /// Live members first, then join addresses, failed members and forgotten ones.
    pub(crate) fn address_book(&self, peers: &Peers, cx: &Cx) -> Vec<SocketAddr> {
        // Each agent begins after its own key, so that a joint restart does not converge on the same members.
        let (before, after) = peers.live().split_at(peers.live().partition_point(|key| *key < cx.own.key()));
        let live = after.iter().chain(before).filter_map(|key| peers.get(*key)).map(|peer| peer.addr);
        let mut seen = BTreeSet::new();
        // The last host of an orderly shutdown has only seen the others leave, and they may be back before it is.
        let is_last = cx.own.phase() == super::Phase::Leaving && peers.live().is_empty();
        let left = is_last.then(|| peers.iter()).into_iter().flatten();
        let left = left.filter(|(_, peer)| {
            peer.state == Liveness::Left && peer.in_state_for(cx.now) < cx.config.verify_max
        });
        live.chain(left.map(|(_, peer)| peer.addr))
            .take(ADDRESSES_MAX / 2)
            .chain(self.join.addresses())
            .chain(healing::failed_by_recency(peers, cx.now))
            .chain(self.join.forgotten())
            .filter(|addr| *addr != cx.own.addr() && seen.insert(*addr))
            .take(ADDRESSES_MAX)
            .collect()
    }

    // ---- commands and signals

    pub(crate) fn join(&mut self, addrs: &[SocketAddr], keys: &mut Keys, cx: &Cx) {
        for addr in addrs.iter().filter(|addr| **addr != cx.own.addr()) {
            self.join.add(*addr, cx.now);
            keys.hurry_key_search(cx.now);
        }
    }

    /// Asks the addresses that an earlier run knew.
    pub(crate) fn recall(&mut self, address_book: &[SocketAddr], cx: &Cx) {
        let others = address_book.iter().filter(|addr| **addr != cx.own.addr());
        others.take(ADDRESSES_MAX).for_each(|addr| self.join.add_hint(*addr, cx.now));
    }

    /// Returns whether the join program is to run now.
    pub(crate) fn poll_program(&mut self, cx: &Cx) -> bool {
        cx.own.is_running() && self.program.as_mut().is_some_and(|program| program.poll_run(cx.now))
    }

    pub(crate) fn handle_search(&mut self, input: SearchInput<'_>, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        let peers = lower.members.peers();
        match input {
            SearchInput::Begin { members, has_names } => {
                lower.keys.note_fellows(
                    members.iter().filter(|member| member.key.is_some()).map(|member| member.addr),
                );
                let has_addresses = self.join.addresses().next().is_some();
                self.bootstrap = CatalogBootstrap::begin(members, has_names, has_addresses, cx)
            }
            SearchInput::Resume { generation, waits_briefly } => {
                self.saved_generation = Some(generation);
                if self.bootstrap.missing().next().is_some() {
                    self.naming.tenure.last_run = Some(generation);
                }
                if waits_briefly {
                    self.bootstrap.wait_briefly();
                }
            }
            SearchInput::Restore(saved) => {
                lower.replica.restore(saved);
                lower.members.restore(saved, lower.replica.catalog(), cx);
            }
            SearchInput::Resolved { addrs, failures } => {
                self.bootstrap.handle_source(PeerSource::Names, addrs, failures, peers, cx.now);
            }
            SearchInput::ProgramsEnded { addrs, failures } => {
                self.bootstrap.handle_source(PeerSource::Program, addrs, failures, peers, cx.now);
                self.handle_program_end(addrs, lower, cx);
            }
            SearchInput::RerunPrograms => self.program.iter_mut().for_each(|program| program.rerun()),
            SearchInput::StopWaiting => {
                self.bootstrap.stop_waiting();
                lower.keys.confirm_file();
                lower.members.forget_restored(cx);
            }
        }
    }

    /// The join program has ended. After a run without addresses, those of the run before still count.
    fn handle_program_end(&mut self, printed: &[SocketAddr], lower: &mut LowerParts<'_>, cx: &mut Cx) {
        let status = if printed.is_empty() { JoinProgramStatus::Fails } else { JoinProgramStatus::Works };
        if self.program.as_mut().is_some_and(|program| program.handle_end(status, cx.now)) {
            cx.own.set_join_program(status);
            self.announce_record(lower, cx);
        }
        if !printed.is_empty() {
            self.printed.replace(printed, cx.now);
            lower.keys.hurry_key_search(cx.now);
        }
    }

    pub(crate) fn set_wall(&mut self, unix_ms: u64, now: Instant) {
        self.program.iter_mut().for_each(|program| program.set_wall(unix_ms, now));
    }

    /// Continues after a time without requests, so that nothing counts as late.
    pub(super) fn resume_joining(&mut self, now: Instant) {
        self.join.resume(now);
        self.program.iter_mut().for_each(|program| program.resume(now));
        self.printed.hurry(now);
    }

    /// Sends the requests that are due, and decides whether the join program is.
    pub(super) fn run_joining(&mut self, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        let peers = lower.members.peers();
        if let Some(program) = &mut self.program {
            program.handle_timeout(cx.own.key(), peers, lower.replica.catalog(), cx.now);
        }
        let mut steps = self.join.handle_timeout(&cx.config, peers, cx.now);
        let (is_joined, wait_max) = (self.join.is_joined(), cx.config.heal_interval);
        let printed = self.printed.handle_timeout(cx.own.addr(), peers, is_joined, wait_max, cx.now);
        steps.extend(printed.into_iter().map(|(to, attempts)| JoinStep::Request { to, attempts }));
        for step in steps {
            self.take_step(step, lower, cx);
        }
    }

    pub(crate) const fn leave_once_joined(&mut self) {
        self.join.only_to_leave();
    }

    /// Counts as joined long ago.
    pub(crate) fn set_settled(&mut self) {
        self.join.set_settled();
        self.program.iter_mut().for_each(|program| program.set_settled());
    }

    /// A member that failed and is forgotten now may come back at this address.
    pub(crate) fn remember(&mut self, addr: SocketAddr) {
        self.join.remember(addr);
    }

    /// A member that has left will not come back by itself, so the next run must not wait for it.
    pub(crate) fn follow_member(&mut self, key: NodeKey, peers: &Peers) {
        self.bootstrap.follow_member(key, peers);
        let left = peers.get(key).filter(|peer| peer.state == Liveness::Left && !peers.is_live_at(peer.addr));
        if let Some(peer) = left.filter(|_| self.join.is_joined()) {
            self.join.remove_hint(peer.addr);
        }
    }

    /// Call this at the end of each input: this node announces itself when it is no longer alone.
    pub(crate) fn follow_members(&mut self, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        let is_alone = lower.members.peers().live().is_empty();
        if !is_alone && !self.join_setting.is_proven {
            let mut join = self.join.given().chain(self.printed.sample());
            self.join_setting.is_proven =
                join.any(|addr| addr == cx.own.addr() || lower.members.peers().is_live_at(addr));
        }
        self.naming.note_company(!is_alone, cx);
        if let Some(program) = self.program.as_mut().filter(|_| is_alone != self.join.was_alone()) {
            program.handle_company(is_alone, cx.now);
            self.printed.follow_up(cx.now);
        }
        for step in self.join.handle_members(is_alone) {
            self.take_step(step, lower, cx);
        }
        for member in self.bootstrap.update(lower.members, lower.replica, cx) {
            self.send_request(member, lower, cx);
        }
        if let Some(program) = &mut self.program {
            program.set_awaited(!self.bootstrap.state().is_confirmed());
        }
        lower.members.follow_search(self.bootstrap.state(), !self.bootstrap.is_presumed(cx.now), cx);
    }

    pub(crate) fn handle_pull(&mut self, peer: SocketAddr, readiness: CatalogReadiness) {
        self.bootstrap.handle_pull(peer, readiness);
    }

    pub(crate) fn handle_first_pull(
        &mut self,
        peer: SocketAddr,
        has_failed: bool,
        members: &MemberList,
        cx: &mut Cx,
    ) {
        if self.join.is_joined() {
            return;
        }
        if has_failed {
            self.join.again(peer, cx.now);
        } else {
            self.join.set_joined();
            cx.out.emit(Event::Joined { via: peer, members: members.live_count() });
        }
    }

    /// Asks all known addresses whether they use the key file's keys.
    pub(crate) fn send_key_search(&mut self, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        let request = Frame::Join(self.join.request(cx.own.identity(), &lower.members.own_update()));
        let is_other = |addr: &SocketAddr| *addr != cx.own.addr();
        let join: Vec<SocketAddr> = self.join.given().chain(self.printed.sample()).filter(is_other).collect();
        let live = lower.members.iter(cx).filter(|member| member.status.is_live());
        let mut members: BTreeSet<SocketAddr> = live.map(|member| member.addr).filter(is_other).collect();
        for (_, peer) in lower.members.peers().iter().filter(|(_, peer)| peer.state != Liveness::Left) {
            if peer.in_state_for(cx.now) < lower.keys.silence_max() && !lower.keys.has_seen_file_at(peer.addr)
            {
                members.insert(peer.addr);
            }
        }
        let joins_members = members.iter().any(|addr| join.contains(addr) || self.printed.contains(*addr));
        let leads_home = joins_members || self.join_setting.leads_home(&join);
        let failed = healing::failed_by_recency(lower.members.peers(), cx.now);
        let others = self.address_book(lower.members.peers(), cx);
        lower.keys.key_search(
            KeySearchRound { join, others, failed, members: members.len(), joins_members, leads_home },
            &request,
            cx,
        );
    }

    /// Lets the rotation to the key file go on. A restart forgets failed members, so their addresses count as absent too.
    pub(crate) fn review_key_file(&self, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        let peers = lower.members.peers();
        let known: BTreeSet<SocketAddr> = peers.iter().map(|(_, peer)| peer.addr).collect();
        let silent = self.join.addresses().chain(self.join.forgotten());
        let silent = silent.filter(|addr| !known.contains(addr) && !self.join.has_answered(*addr));
        let mut silent: Vec<SocketAddr> = silent.filter(|addr| *addr != cx.own.addr()).collect();
        // A host that was shut down has left, and returns with the old key.
        let gone = peers.iter().filter(|(_, peer)| !peer.state.is_live() && !peers.is_live_at(peer.addr));
        let absent = gone.count() + silent.len();
        // Many a `join` lists a host that was retired long ago, and that must not delay every switch.
        let given: BTreeSet<SocketAddr> = self.join.given().collect();
        silent.retain(|addr| !given.contains(addr) || lower.keys.was_fellow(*addr));
        let cluster = KeyEvidence { members: lower.members, catalog: lower.replica.catalog() };
        lower.keys.review_file(self.bootstrap.state().is_confirmed().then_some(absent), &silent, cluster, cx);
    }

    // ---- this node's requests

    pub(crate) fn send_request(&mut self, to: SocketAddr, lower: &LowerParts<'_>, cx: &mut Cx) {
        self.join.note_asked(to, cx.now);
        cx.out.send(to, &self.request_frames(to, lower, cx));
    }

    /// They include the digest of this node's keyring, because the node may need the current keyring first.
    fn request_frames(&self, to: SocketAddr, lower: &LowerParts<'_>, cx: &Cx) -> Vec<Frame> {
        let token = Frame::JoinToken(Digest(lower.transport.proofs().join_token(to)));
        let request = self.join.request(cx.own.identity(), &lower.members.own_update());
        [Frame::Join(request), token].into_iter().chain(lower.keys.digest_frame()).collect()
    }

    /// Asks a few members to admit this node again.
    pub(super) fn ask_contacts(&mut self, lower: &LowerParts<'_>, cx: &mut Cx) {
        for contact in self.contacts(CONTACTS, lower.members, cx) {
            self.send_request(contact, lower, cx);
        }
    }

    /// Random addresses of live members or, if there are none, from the address book.
    pub(super) fn contacts(&self, count: usize, members: &MemberList, cx: &mut Cx) -> Vec<SocketAddr> {
        let live = members.random_addrs(count, &mut cx.rng);
        if !live.is_empty() {
            return live;
        }
        let known = self.address_book(members.peers(), cx);
        let picks = rand::seq::index::sample(&mut cx.rng, known.len(), count.min(known.len()));
        picks.into_iter().filter_map(|at| known.get(at).copied()).collect()
    }

    pub(super) fn take_step(&mut self, step: JoinStep, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        match step {
            JoinStep::Announce | JoinStep::Leave if !cx.own.is_running() => {}
            JoinStep::Request { to, attempts } => {
                if attempts != 1 && !lower.members.peers().is_live_at(to) {
                    lower.keys.try_another(to);
                }
                self.send_request(to, lower, cx);
                if attempts > 1 && !self.join.is_joined() {
                    self.join.explain_retry(to, attempts, cx.own.addr());
                    cx.out.emit(Event::JoinRetried { addr: to, attempts });
                }
            }
            JoinStep::AskHolder(holder) => self.naming.send_claim(holder, lower.members, cx),
            JoinStep::NameIsFree(epoch) => {
                self.naming.tenure.note_unanswered(cx);
                self.renew_after(epoch, lower, cx);
            }
            JoinStep::NameHeld(holder, epoch) => {
                self.naming.begin_contest(NameRival::reported(holder, epoch), true, lower.members, cx)
            }
            JoinStep::Admitted(by, readiness) => {
                let readiness = self.bootstrap.if_searching(readiness);
                if lower.replica.pull_after_admission(by, !self.join.is_joined(), readiness, cx) {
                    self.join.settled(by);
                }
            }
            JoinStep::Remembered(by, epoch) => {
                self.renew_after(epoch, lower, cx);
                // Without a later epoch the answer would be the same again.
                if lower.members.epoch() > epoch {
                    self.join.again(by, cx.now);
                    // A peer that this agent has marked failed is not among the join addresses, so ask it here.
                    self.send_request(by, lower, cx);
                }
            }
            JoinStep::Announce => {
                cx.dissemination.spread(NewRumour::Member(lower.members.own_update()), None, cx.now);
                lower.own_table().announce(cx);
            }
            // The first member that it hears of may be gone too, so a farewell waits for the whole list.
            JoinStep::Leave if self.postponed.is_none() && !self.join.is_joined() => {}
            JoinStep::Leave => {
                let ending = self.postponed.take().map_or(Ending::Leave, |(ending, _)| ending);
                self.end_now(ending, lower, cx);
            }
            JoinStep::End => end_silently(cx),
        }
    }

    // ---- answers to them

    pub(crate) fn handle_reply(
        &mut self,
        sender: JoinSender,
        reply: JoinReply,
        readiness: Option<CatalogReadiness>,
        lower: &mut LowerParts<'_>,
        cx: &mut Cx,
    ) {
        let Some(asked) = self.asked_address(sender, lower, cx) else { return };
        self.naming.tenure.is_vetted = true;
        let readiness = readiness.unwrap_or(CatalogReadiness::Complete);
        if let JoinReply::Welcome { from } = reply {
            self.bootstrap.handle_welcome(from, readiness, cx.now);
            lower.transport.note_admission(asked, sender.token);
            if lower.members.peers().get(from).is_some_and(|peer| !peer.state.is_live()) {
                super::drains::remind(from, asked, lower.replica.catalog(), cx);
            }
        }
        if !self.join.is_joined() && self.printed.contains(asked) {
            // Joining takes more steps, and each can be lost.
            self.join.add_hint(asked, cx.now + cx.config.probe_timeout);
        }
        let step = self.join.handle_reply(asked, reply, readiness, cx.now);
        self.take_step(step, lower, cx);
    }

    /// A displaced agent names members that can admit this node.
    pub(crate) fn handle_elsewhere(
        &mut self,
        sender: JoinSender,
        addrs: &[SocketAddr],
        lower: &mut LowerParts<'_>,
        cx: &mut Cx,
    ) {
        if self.asked_address(sender, lower, cx).is_some() {
            for step in self.join.handle_elsewhere(addrs, cx.own.addr(), lower.members.peers(), cx.now) {
                self.take_step(step, lower, cx);
            }
        }
    }

    /// A member does not reach this node at its advertised address, and sees it at `seen`.
    pub(crate) fn handle_unreached(
        &mut self,
        sender: JoinSender,
        seen: SocketAddr,
        lower: &mut LowerParts<'_>,
        cx: &mut Cx,
    ) {
        let Some(asked) = self.asked_address(sender, lower, cx) else { return };
        self.join.handle_unreached(asked, seen);
        lower.transport.note_seen_at(seen, cx);
    }

    /// The address that was asked, for an answer to a join request. Other answers are counted as dropped.
    fn asked_address(
        &mut self,
        sender: JoinSender,
        lower: &LowerParts<'_>,
        cx: &mut Cx,
    ) -> Option<SocketAddr> {
        let asked = self.join.asked_for(sender.addr, sender.token, lower.transport.proofs());
        if asked.is_none() {
            cx.out.count_drop("join_reply_unasked");
        }
        asked
    }

    /// Another agent asks for proof that this one receives here. Returns the cookie and repeats the message
    /// that was refused.
    pub(crate) fn handle_challenge(
        &mut self,
        sender: JoinSender,
        cookie: Digest,
        lower: &mut LowerParts<'_>,
        cx: &mut Cx,
    ) {
        let proofs = lower.transport.proofs();
        let asked = self.join.asked_for(sender.addr, sender.token, proofs);
        if asked.is_none() && !proofs.is_contact(sender.addr) {
            return cx.out.count_drop("challenge_unasked");
        }
        let peer = asked.unwrap_or(sender.addr);
        let mut frames = vec![Frame::Echo(cookie, cx.own.addr())];
        if cx.own.is_running() && asked.is_some() {
            self.naming.tenure.is_vetted = true;
            frames.extend(self.request_frames(peer, lower, cx));
        }
        frames.extend(self.naming.recent_claim(lower.members, cx).map(Frame::NameClaim));
        cx.out.send(peer, &frames);
        lower.members.handle_refusal(peer, cx.now);
        lower.replica.ask_again(peer, cx.now);
    }

    // ---- requests of others

    pub(crate) fn handle_request(
        &mut self,
        sender: JoinSender,
        request: &JoinRequest,
        lower: &mut LowerParts<'_>,
        cx: &mut Cx,
    ) {
        if !lower.transport.is_within_rate(sender, cx) {
            return;
        }
        // This is a second response, so it counts against the rate too.
        if is_key_search(sender.token)
            && let Some(digest) = lower.keys.digest_frame()
            && lower.transport.is_within_rate(sender, cx)
        {
            sender.answer(digest, cx);
        }
        if cx.own.is_displaced() {
            return refer_elsewhere(sender, lower, cx);
        }
        let (key, epoch) = (request.name.key(), lower.members.epoch());
        if key == cx.own.key() && request.epoch == epoch && request.id == cx.own.identity().id {
            // This agent's own request, which arrived through another of its addresses.
            let asked = self.join.asked_for(sender.addr, sender.token, lower.transport.proofs());
            let asked = asked.unwrap_or(sender.addr);
            self.join.settled(asked);
            self.bootstrap.handle_own_address(asked);
        } else if key == cx.own.key() {
            lower.transport.note_name_taken(request.addr, &request.name, cx.now);
            sender.answer(Frame::JoinReply(JoinReply::NameHeld { holder: cx.own.addr(), epoch }), cx);
        } else if self.crowding.is_crowded(cx.now) || cx.pace.is_far_behind(&cx.config) {
            self.hand_on(sender, lower, cx);
        } else if lower.transport.admits_join(sender, request.addr, lower.members.peers(), cx) {
            let holder = absent_holder(request, lower.members, cx);
            let reply = judge(request, lower, cx);
            let catalog = lower.replica.catalog();
            if matches!(reply, JoinReply::Welcome { .. })
                && catalog.owner(key).is_some_and(|table| table.generation() < request.epoch.generation())
            {
                // Only the advertised address is verified, not the datagram's source.
                super::drains::remind(key, request.addr, catalog, cx);
            }
            sender.answer_as(self.bootstrap.readiness(lower.members, cx.now), Frame::JoinReply(reply), cx);
            if matches!(reply, JoinReply::Welcome { .. }) {
                if let Some(notice) = holder {
                    cx.out.send(request.addr, &[Frame::Restarting(notice)]);
                }
                self.crowding.note_admission(cx.now);
                cx.sender = Some(key);
            }
        }
    }

    fn hand_on(&mut self, sender: JoinSender, lower: &LowerParts<'_>, cx: &mut Cx) {
        match self.crowding.refer(sender.addr, lower.members.peers(), &mut cx.rng, cx.now) {
            Some(member) => sender.answer(Frame::JoinElsewhere(vec![member]), cx),
            None => cx.out.count_drop("over_rate"),
        }
    }
}

/// A displaced agent cannot admit other nodes, because it speaks for no member. It names members that can.
fn refer_elsewhere(sender: JoinSender, lower: &LowerParts<'_>, cx: &mut Cx) {
    let members = lower.members.random_addrs(ELSEWHERE_MAX, &mut cx.rng);
    if !members.is_empty() {
        sender.answer(Frame::JoinElsewhere(members), cx);
    }
}

/// How much restart grace is left to a member that has the requested name at another address.
fn absent_holder(request: &JoinRequest, members: &MemberList, cx: &Cx) -> Option<Restarting> {
    let key = request.name.key();
    members.peers().get(key).filter(|known| known.addr != request.addr)?;
    members.restart_notice(key, cx.now)
}

/// Decides about another node's request, and adds the node to the members if it is welcome.
fn judge(request: &JoinRequest, lower: &mut LowerParts<'_>, cx: &mut Cx) -> JoinReply {
    let key = request.name.key();
    if let Some(known) = lower.members.peers().get(key) {
        if known.state.is_live() && known.addr != request.addr && !request.name_checked {
            lower.transport.note_name_taken(request.addr, &request.name, cx.now);
            return JoinReply::NameHeld { holder: known.addr, epoch: known.epoch };
        }
        let is_over = known.epoch == request.epoch && (!known.state.is_live() || known.addr != request.addr);
        if known.epoch > request.epoch || is_over {
            return JoinReply::Remembered { epoch: known.epoch };
        }
    }
    let (catalog, generation) = (lower.replica.catalog(), request.epoch.generation());
    if let Some(table) = catalog.table(key)
        && (table.generation > generation || catalog.left_in(key) == Some(generation))
    {
        return JoinReply::Remembered { epoch: Epoch::first_of(table.generation) };
    }
    let update = MemberUpdate {
        key,
        epoch: request.epoch,
        incarnation: request.incarnation,
        state: Liveness::Alive,
        addr: request.addr,
    };
    if lower.members.welcome(&update, cx.now) {
        JoinReply::Welcome { from: cx.own.key() }
    } else {
        cx.out.count_drop("join_refused");
        JoinReply::Remembered { epoch: request.epoch }
    }
}
