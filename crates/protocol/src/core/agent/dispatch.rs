//! Passes datagrams, timeouts and signals to the parts that they concern.
//!
//! Control flows in one direction: from a public method to a part, and from that part into the outbox. Only
//! [`Agent::drain`] takes signals from there, and nothing that it calls can call it.

use super::Agent;
use crate::core::Outgoing;
use crate::core::deadline::{AgentTimer, earliest};
use crate::core::event::Event;
use crate::core::lifecycle::{Lifecycle, Phase};
use crate::core::members::MemberList;
use crate::core::pace::lateness;
use crate::core::registry::LocalRegistry;
use crate::core::replica::RepairQuestion;
use crate::core::signal::Signal;
use crate::core::transport::Inbound;
use crate::model::{CatalogState, Instant};
use crate::wire::frame::{Answer, Frame};
use std::net::SocketAddr;
use std::time::Duration;

impl Agent {
    // ---- datagrams

    /// Counts a datagram from or to an address that belongs to another user of the host, with whom the agent does not gossip.
    pub fn handle_other_user(&mut self, from: SocketAddr, now: Instant) {
        self.cx.at(now);
        self.transport.drop_from(from, crate::wire::Dropped::OtherUser, &mut self.cx);
    }

    /// Handles a datagram that arrived from `from`. Errors are counted, and the rest of an invalid datagram
    /// is dropped.
    pub fn handle_datagram(&mut self, from: SocketAddr, bytes: &[u8], now: Instant) {
        self.cx.at(now);
        let received =
            self.with_keys(|keys, transport, cluster, cx| transport.receive(from, bytes, keys, cluster, cx));
        let Some(mut datagram) = received else { return };
        self.cx.pace.overdue = lateness(self.next_paced(), &self.members, &self.cx).unwrap_or_default();
        let (from, sender) = (datagram.from, datagram.frames.members.swim.map(|swim| swim.from));
        self.members.note_heard(from, &mut self.cx);
        self.cx.sender = sender;
        if self.cx.own.is_running() {
            self.members.handle_frames(
                from,
                &mut datagram.frames.members,
                self.replica.catalog(),
                &mut self.cx,
            );
            self.drain();
            self.members.end_frames();
        }
        self.replica.handle_tree_frames(from, &mut datagram.frames, &self.members, &mut self.cx);
        self.drain();
        if let Some(request) = datagram.frames.callers_request {
            self.surveys.handle_request(
                request,
                datagram.may_be_replayed,
                self.members.peers(),
                &mut self.cx,
            );
        }
        if let Some(response) = datagram.frames.callers_response.take() {
            let connections = std::mem::take(&mut datagram.frames.connections);
            self.surveys.handle_response(*response, connections, self.members.peers(), &mut self.cx);
        }
        let mut others = std::mem::take(&mut datagram.frames.others);
        for frame in others.drain(..) {
            self.cx.sender = sender;
            self.handle_frame(frame, &datagram);
            self.drain();
        }
        datagram.frames.others = others;
        self.transport.reuse(datagram);
        self.replica.run_pulls(&self.members, &mut self.cx);
        self.settle();
        self.cx.pace.overdue = Duration::ZERO;
    }

    /// Passes a frame that stands for itself to its part.
    ///
    /// The arms are in the order of the phases in which they apply: each guard `_ if` ends the frames of one phase.
    fn handle_frame(&mut self, frame: Frame, datagram: &Inbound) {
        let Self { cx, keys, transport, members, replica, user_events, link_tests, lifecycle, .. } = self;
        let (from, asker) = (datagram.from, datagram.join_sender());
        match frame {
            Frame::Exam(exam) => {
                link_tests.handle_exam(datagram.source, &exam, datagram.plain_bytes, members.peers(), cx)
            }
            // The sender has repeated the request by now. A response to each copy would keep it asking this agent.
            Frame::Ask(..) if cx.pace.is_far_behind(&cx.config) => cx.out.count_drop("stalled"),
            Frame::Ask(id, ask) if !cx.own.is_displaced() => {
                if transport.admits_question(datagram, members.peers(), cx) {
                    replica.answer(
                        from,
                        RepairQuestion { id, ask: &ask, held: datagram.frames.held.as_deref() },
                        members,
                        cx,
                    );
                }
            }
            Frame::LeaveAck(by, generation) => {
                lifecycle.handle_leave_ack(by, generation, members.peers(), cx)
            }

            Frame::Restarting(notice) if notice.key == cx.own.key() => lifecycle.handle_namesake(notice, cx),
            Frame::Restarting(notice) if !cx.own.is_displaced() => {
                self.with_members(|it, evidence, cx| it.handle_restarting(from, notice, evidence, cx))
            }
            // An agent that ends merges nothing, admits no nodes and sends no requests.
            _ if !cx.own.serves_host() => {}
            Frame::Join(request) => {
                self.with_lifecycle(|it, lower, cx| it.handle_request(asker, &request, lower, cx))
            }
            Frame::Challenge(cookie) => {
                self.with_lifecycle(|it, lower, cx| it.handle_challenge(asker, cookie, lower, cx))
            }
            Frame::NameClaim(claim) => {
                self.with_lifecycle(|it, lower, cx| it.handle_claim(&claim, lower, cx))
            }
            Frame::Keyring(shared) => {
                let is_vouched_for = transport.proofs().is_vouched_for(from, members.peers(), cx.now);
                keys.handle_keyring(from, &shared, is_vouched_for, members, cx);
            }
            Frame::KeyringDigest(theirs) => {
                let is_vouched_for = transport.proofs().is_vouched_for(from, members.peers(), cx.now);
                keys.handle_digest(from, theirs, is_vouched_for, cx);
            }
            Frame::Answer(id, answer) => self.handle_answer(from, id, answer, datagram),

            // A displaced agent only pulls tables, and takes no part in the cluster.
            _ if cx.own.is_displaced() => {}
            Frame::JoinReply(reply) => self.with_lifecycle(|it, lower, cx| {
                it.handle_reply(asker, reply, datagram.frames.readiness, lower, cx)
            }),
            Frame::JoinElsewhere(addrs) => {
                self.with_lifecycle(|it, lower, cx| it.handle_elsewhere(asker, &addrs, lower, cx))
            }
            Frame::JoinUnreached(seen) => {
                self.with_lifecycle(|it, lower, cx| it.handle_unreached(asker, seen, lower, cx))
            }
            Frame::DownNotice(key, _) if key != cx.own.key() => {}
            Frame::DownNotice(_, epoch) => {
                self.with_lifecycle(|it, lower, cx| it.handle_down_notice(epoch, lower, cx))
            }
            Frame::Records(records) => {
                replica.handle_records(from, records, &datagram.frames.ages, members, cx)
            }
            Frame::Heads(heads) => replica.handle_heads(from, &heads, members, cx),
            Frame::Root(theirs) => replica.handle_root(from, theirs, members.peers(), cx),
            Frame::Leave(record) => replica.handle_leave(from, record, members, cx),
            Frame::Accusations(charges) => members.handle_charges(&charges, cx),
            Frame::Silent(notice) => members.handle_silence(notice, cx),
            Frame::Absent(list) => members.handle_absent(from, &list, cx),
            Frame::Nack(nack) => members.handle_nack(&nack),
            Frame::UserEvent(event, age) => user_events.handle_event(from, event, age, members.peers(), cx),
            other => {
                debug_assert!(false, "a {} frame has a handler, or the transport sorts it", other.kind())
            }
        }
    }

    /// Each row and each page of an answer can change what the next one means, so its signals are delivered first.
    fn handle_answer(&mut self, from: SocketAddr, id: u32, answer: Answer, datagram: &Inbound) {
        let Some(content) = self.replica.handle_answer(from, id, answer, &mut self.cx) else { return };
        let mut ages = datagram.frames.ages.iter().copied();
        let mut held = datagram.frames.held.iter().flatten();
        for row in &content.rows {
            let is_absent = row.member.is_some_and(|member| !member.state.is_live());
            let (absent_s, settled) = if is_absent { (ages.next(), held.next()) } else { (None, None) };
            if !self.lifecycle.takes_row(row, &mut self.cx) {
                self.members.handle_row(content.peer, row, absent_s, self.replica.catalog(), &self.cx);
                self.drain();
                self.replica.handle_row(content.peer, row, &self.members, &mut self.cx);
                if let Some(settled) = settled {
                    self.replica.handle_settled_row(row, settled, &self.members, &mut self.cx);
                }
            }
            self.drain();
        }
        for progress in content.progress {
            self.replica.handle_progress(content.peer, progress, &self.members, &mut self.cx);
            self.drain();
        }
    }

    /// Handles a report from the kernel that no process listens at `addr`. This alone does not mark a member
    /// failed: the agent pings the member at that address at once, and accuses it if it does not answer.
    pub fn handle_unreachable(&mut self, addr: SocketAddr, now: Instant) {
        tracing::debug!(target: "shoal::core::agent", %addr, "a datagram could not be delivered");
        self.input(now, |it| {
            it.cx.out.count_drop("unreachable");
            it.members.handle_closed_port(addr, &it.cx);
            it.lifecycle.handle_closed_port(addr, it.members.peers(), &mut it.cx);
        });
    }

    // ---- time

    /// When to call [`Self::handle_timeout`], and what is due then.
    pub fn poll_timeout(&self) -> Option<(Instant, &'static str)> {
        let cx = &self.cx;
        let next = earliest(&[
            self.next_paced(),
            self.registry.poll_timeout(cx),
            self.keys.poll_timeout(cx),
            self.link_tests.poll_timeout(cx),
            self.surveys.poll_timeout(),
            self.drains.poll_timeout(),
            self.replica.next_mark(),
        ]);
        next.filter(|_| cx.own.phase() != Phase::Stopped).map(|(at, timer)| (at, timer.as_str()))
    }

    /// The next timer of the parts that follow the agent's [pace](crate::core::pace).
    fn next_paced(&self) -> Option<(Instant, AgentTimer)> {
        let cx = &self.cx;
        let (at, timer) = earliest(&[
            cx.dissemination.poll_timeout(),
            self.transport.poll_timeout(cx),
            self.members.poll_timeout(cx),
            self.lifecycle.poll_timeout(cx),
            self.replica.poll_timeout(cx),
        ])?;
        Some((cx.pace.delay(at), timer))
    }

    /// Does the work that is due. Call this at the time that [`Self::poll_timeout`] returns, but first pass in the
    /// datagrams that are waiting, because they may be the responses that a timer waits for.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.cx.at(now).own.phase() == Phase::Stopped {
            return;
        }
        let queued = self.cx.out.datagrams.len();
        let may_send = !self.cx.pace.holds_back(now);
        let late = lateness(self.next_paced(), &self.members, &self.cx);
        if let Some(late) = late {
            self.members.handle_lateness(late, &self.cx);
        }
        self.replica.mark_return(&self.members, &mut self.cx);
        if may_send {
            self.transport.handle_timeout(&self.members, &mut self.cx);
            self.members.handle_timeout(&mut self.cx);
            self.with_lifecycle(Lifecycle::handle_timeout);
        }
        self.with_registry(LocalRegistry::handle_timeout);
        self.keys.handle_timeout(&self.members, &mut self.cx);
        self.link_tests.handle_timeout(self.members.peers(), &mut self.cx);
        self.surveys.handle_timeout(self.members.peers(), &mut self.cx);
        if may_send {
            self.replica.retry_branches(&self.members, &mut self.cx);
            self.drain();
            self.replica.run_pulls(&self.members, &mut self.cx);
        }
        self.settle();
        if let Some(late) = late {
            self.cx.pace.note_timeout(
                late,
                self.cx.out.datagrams.len().saturating_sub(queued),
                &self.cx.config,
                now,
            );
        }
    }

    /// Ends suspicions whose time to refute is over. The systems that Shoal is compared with in simulations
    /// do this in a separate thread, even while other threads are blocked. A real agent has only one thread
    /// and does not use this method.
    pub fn handle_timeout_aside(&mut self, now: Instant) {
        self.input(now, |it| it.members.run_suspicions(now));
    }

    /// When to call [`Self::handle_timeout_aside`].
    pub fn poll_timeout_aside(&self) -> Option<(Instant, &'static str)> {
        (!self.cx.config.has_one_thread())
            .then(|| self.members.next_suspicion())
            .flatten()
            .map(|(at, timer)| (at, timer.as_str()))
    }

    // ---- outputs

    /// Returns the next datagram to send.
    pub fn poll_datagram(&mut self) -> Option<Outgoing> {
        self.with_keys(|keys, transport, cluster, cx| transport.poll_datagram(keys, cluster, cx))
    }

    /// Returns the buffer of a sent [`Outgoing`] for reuse. This is optional: without it the agent allocates
    /// new buffers.
    pub fn recycle(&mut self, bytes: Vec<u8>) {
        self.cx.out.datagrams.recycle(bytes);
    }

    /// Returns the next event.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.cx.out.poll_event()
    }

    // ---- signals

    /// Runs an input, and carries out its effects.
    pub(super) fn input<T>(&mut self, now: Instant, input: impl FnOnce(&mut Self) -> T) -> T {
        self.cx.at(now);
        let result = input(self);
        self.settle();
        result
    }

    /// Ends an input: lets the upper parts follow what it has changed, and sends the rumours that result.
    fn settle(&mut self) {
        self.drain();
        self.cx.sender = None;
        loop {
            self.with_members(MemberList::review);
            self.with_registry(LocalRegistry::follow_others);
            if self.lifecycle.bootstrap().state() == CatalogState::Complete {
                self.drains.forget_brought(&mut self.cx);
            }
            self.drains.review(&mut self.registry, &mut self.replica.own_table(&self.members), &mut self.cx);
            self.with_lifecycle(Lifecycle::follow_members);
            if !self.drain() {
                break;
            }
        }
        if self.cx.own.phase() != Phase::Stopped {
            self.replica.flush_rumours(&self.members, &mut self.cx);
        }
    }

    /// Delivers signals and carries out the outputs of membership until none are left. Returns whether there were any.
    pub(super) fn drain(&mut self) -> bool {
        let mut had_any = false;
        loop {
            if let Some(signal) = self.cx.out.poll_signal() {
                self.deliver(signal);
            } else if !self.with_members(MemberList::carry_out_next) {
                return had_any;
            }
            had_any = true;
        }
    }

    fn deliver(&mut self, signal: Signal) {
        let Self { cx, keys, transport, members, replica, registry, drains, lifecycle, .. } = self;
        match signal {
            Signal::SendSwim(swim) => transport.send_swim(swim, replica.root(), keys, members, cx),
            Signal::OwnerLeft(key, generation) => members.mark_left(key, generation, cx.now),
            Signal::OwnerAnswered(key) => members.handle_own_word(key),
            Signal::PortReportChanged { by, entry } => {
                members.handle_port_report(by, &entry, replica.catalog(), cx)
            }
            Signal::MemberChanged(key) => {
                replica.follow_member(key, members, cx);
                lifecycle.follow_member(key, members.peers());
                drains.handle_member(key, cx.now);
                if key != cx.own.key() {
                    keys.note_peer();
                }
                cx.out.emit(Event::MemberChanged(key));
            }
            Signal::MemberRemoved { key, addr } => {
                replica.forget_member(key, members, cx);
                cx.out.emit(Event::MemberRemoved(key));
                addr.into_iter().for_each(|addr| lifecycle.remember(addr));
            }
            Signal::RestoredForgotten(key) => replica.forget_restored(key, cx),
            Signal::RestoredUnconfirmed { owner, ask } => replica.pull_withdrawals(owner, ask),
            Signal::RoundTrip(key, rtt) => cx.dissemination.note_round_trip(key, rtt, replica.relays()),
            Signal::PortsChecked { subject, report } => {
                replica.own_table(members).tell_port_report(subject, report, cx)
            }
            Signal::TableAwaited { owner, from } => replica.pull_returned(owner, from, cx.now),
            Signal::NodeChanged(key) => {
                members.note_changed(key);
                registry.note_changed(key);
            }
            Signal::DrainCopyChanged(owner, id) => drains.handle_entry(owner, id, replica.catalog(), cx),
            Signal::OwnTableSeen(head) => {
                self.with_lifecycle(|it, lower, cx| it.handle_own_head(&head, lower, cx))
            }
            Signal::OwnRecordSeen(record) => {
                if let Some(drain) = lifecycle.missed_drain(&record, cx) {
                    registry.repeat_drain(&drain, &mut replica.own_table(members), cx);
                }
            }
            Signal::Remembered(epoch) => {
                self.with_lifecycle(|it, lower, cx| it.renew_after(epoch, lower, cx))
            }
            Signal::Rival(addr, epoch) => {
                self.with_lifecycle(|it, lower, cx| it.handle_rival(addr, epoch, lower, cx))
            }
            Signal::Rejected(addr) => self.with_lifecycle(|it, lower, cx| it.send_request(addr, lower, cx)),
            Signal::FirstPullEnded { peer, has_failed } => {
                lifecycle.handle_first_pull(peer, has_failed, members, cx)
            }
            Signal::Pulled(peer, readiness) => lifecycle.handle_pull(peer, readiness),
            Signal::KeysChanged => self.with_lifecycle(Lifecycle::announce_record),
            Signal::KeySearchDue => self.with_lifecycle(Lifecycle::send_key_search),
            Signal::KeyFileReviewDue => self.with_lifecycle(|it, lower, cx| it.review_key_file(lower, cx)),
        }
    }
}
