//! Repair sessions: requests to other agents, their answers, and answers to the requests of others.

use super::answer::RepairTables;
use super::catalog::{Catalog, Owner};
use super::repair::{PullTiming, SyncMethod, SyncPurpose};
use super::session::{MissingEntries, RepairProgress};
use super::{Replica, admits};
use crate::core::context::Cx;
use crate::core::deadline::AgentTimer;
use crate::core::members::{MemberList, Peers};
use crate::core::signal::Signal;
use crate::model::{Generation, Instant, NodeKey, Version};
use crate::wire::Frame;
use crate::wire::datagram::HEADER_BYTES;
use crate::wire::frame::{Answer, Ask, Digest, FRAME_OVERHEAD_BYTES, Head, Held, Row, Want};
use crate::wire::readiness::CatalogReadiness;
use rand::RngExt;
use rand::rngs::SmallRng;
use std::net::SocketAddr;

/// Maximum size of what a question says about the entries that this agent has, in bytes. The question must fit
/// into the smallest datagram.
const HELD_BYTES_MAX: usize = 800;

/// A repair request of another agent.
#[derive(Clone, Copy)]
pub(crate) struct RepairQuestion<'a> {
    pub(crate) id: u32,
    pub(crate) ask: &'a Ask,
    /// What the sender has of the tables that it asks for. `None` if it reads no packed answers.
    pub(crate) held: Option<&'a [Held]>,
}

/// What an answer has brought. Each item can change the member list, and with it what the next one means.
pub(crate) struct AnswerContent {
    pub(crate) peer: SocketAddr,
    /// For the member list, and then for [`Replica::handle_row`].
    pub(crate) rows: Vec<Row>,
    /// For [`Replica::handle_progress`].
    pub(crate) progress: Vec<RepairProgress>,
}

/// The address to pull from when a datagram with the source `from` reveals that data is missing.
///
/// This is always a member's address. Unanswered requests are repeated, so pulling from any source would let a replayed
/// datagram direct many times its size at a spoofed address.
pub(super) fn pull_source(from: SocketAddr, peers: &Peers, cx: &Cx) -> Option<SocketAddr> {
    if peers.at(from).next().is_some() {
        return Some(from);
    }
    // A host with several addresses may send from one that it does not advertise.
    Some(peers.get(cx.sender?)?.addr)
}

impl Replica {
    /// Whether this agent is fetching tables from another member.
    pub(crate) fn is_pulling(&self) -> bool {
        !self.repair.is_idle()
    }

    /// Whether tables that are known to be missing are on their way. A comparison that has found none does not count.
    pub(crate) fn is_fetching(&self) -> bool {
        self.repair.is_fetching()
    }

    /// How ready the best of the members is from which this agent is pulling its first catalog.
    pub(crate) fn best_pull(&self) -> Option<CatalogReadiness> {
        self.repair.best_pull()
    }

    /// Whether the table of each live member is whole.
    pub(crate) fn has_all_tables(&self, peers: &Peers) -> bool {
        let is_whole =
            |owner: &Owner| owner.live_count() > 0 && !owner.is_behind() && !owner.is_unconfirmed();
        peers.live().iter().all(|key| self.catalog.owner(*key).is_some_and(is_whole))
    }

    // ---- asking

    /// Begins to pull from a member that has admitted this node. Returns false if there is no room for a session.
    /// With `readiness`, success is reported as [`Signal::Pulled`].
    pub(crate) fn pull_after_admission(
        &mut self,
        peer: SocketAddr,
        is_first: bool,
        readiness: Option<CatalogReadiness>,
        cx: &Cx,
    ) -> bool {
        // Digests omit the members that have left, for which a search may be waiting.
        let lists_all = self.tree.has_only(cx.own.key()) || (is_first && readiness.is_some());
        let method = if lists_all { SyncMethod::ListAll } else { SyncMethod::Compare };
        let purpose = if is_first { SyncPurpose::Join } else { SyncPurpose::Repair };
        let has_begun = self.repair.start_sync(peer, purpose, method, readiness);
        if has_begun && is_first {
            self.repair.resync_after_join(cx.now);
        }
        has_begun
    }

    /// Compares all tables with a peer's. For `readiness` see [`Self::pull_after_admission`].
    pub(crate) fn compare_with(&mut self, peer: SocketAddr, readiness: Option<CatalogReadiness>) {
        self.repair.start_sync(peer, SyncPurpose::Repair, SyncMethod::Compare, readiness);
    }

    /// Pulls the table of a member that is back: at once `from` that address, or from any member if no rumour brings it.
    pub(crate) fn pull_returned(&mut self, owner: NodeKey, from: Option<SocketAddr>, now: Instant) {
        let timing = if from.is_some() { PullTiming::Immediate } else { PullTiming::Delayed };
        self.repair.schedule_pull(owner, from, timing, now);
    }

    /// Asks `peer` once what follows the saved table of `owner`.
    pub(crate) fn pull_withdrawals(&mut self, owner: NodeKey, peer: SocketAddr) {
        if let Some(known) = self.catalog.owner(owner)
            && !self.repair.is_pulling(owner)
        {
            self.repair.pull_once(peer, later_entries(owner, known));
        }
    }

    pub(crate) fn handle_root(&mut self, from: SocketAddr, theirs: Digest, peers: &Peers, cx: &Cx) {
        if let Some(peer) = pull_source(from, peers, cx) {
            self.repair.handle_root_digest(peer, theirs, self.tree.root(), &cx.config, cx.now);
        }
    }

    /// Repeats the open questions to a peer that has refused them.
    pub(crate) fn ask_again(&mut self, peer: SocketAddr, now: Instant) {
        for session in self.repair.sessions().filter(|it| it.peer == peer) {
            session.ask_again(now);
        }
    }

    /// When [`Self::run_pulls`] has something to do, unless a datagram comes first.
    pub(crate) fn poll_timeout(&self, cx: &Cx) -> Option<(Instant, AgentTimer)> {
        if cx.own.serves_host() { self.repair.next_deadline() } else { None }
    }

    /// When to call [`Self::mark_return`].
    pub(crate) fn next_mark(&self) -> Option<(Instant, AgentTimer)> {
        self.mark_due.map(|at| (at, AgentTimer::ReturnMark))
    }

    /// Sends the requests that are due and ends the sessions that are finished.
    pub(crate) fn run_pulls(&mut self, members: &MemberList, cx: &mut Cx) {
        if !cx.own.serves_host() {
            return;
        }
        let (catalog, own, now) = (&self.catalog, cx.own.key(), cx.now);
        let peers = members.peers();
        let want = |owner| {
            let is_awaited = members.awaits_table(owner);
            let known =
                catalog.owner(owner).filter(|known| owner != own && (known.is_behind() || is_awaited))?;
            Some(later_entries(owner, known))
        };
        let mut other = || random_peer(peers, &mut cx.rng);
        self.repair.split_download(&mut other);
        if !cx.pace.holds_back(now) {
            self.repair.start_due_resync(now, &mut other);
            self.repair.start_due_pulls(now, want, other);
        }
        self.send_questions(peers, cx);
        let ended = self.repair.take_ended(&cx.config, now);
        for failed in ended.iter().filter(|it| it.has_failed()) {
            self.repair.reassign(failed, || random_peer(peers, &mut cx.rng));
        }
        for ended in ended.iter().filter(|it| it.joining) {
            cx.out.signal(Signal::FirstPullEnded { peer: ended.peer, has_failed: ended.has_failed() });
        }
        for session in ended.iter().filter(|it| !it.has_failed()) {
            if let Some(readiness) = session.readiness {
                cx.out.signal(Signal::Pulled(session.peer, readiness));
            }
        }
    }

    fn send_questions(&mut self, peers: &Peers, cx: &mut Cx) {
        // Rumours may have brought the table already. When many nodes join at once, rumours are faster than a
        // single peer that has to send everything.
        let has_come = |wanted: &MissingEntries| {
            let known = self.catalog.owner(wanted.want.owner);
            known.is_some_and(|known| (known.generation(), known.complete_to()) >= wanted.upto)
        };
        let mut questions: Vec<(SocketAddr, bool, u32, Ask)> = Vec::new();
        for session in self.repair.sessions() {
            let peer = session.peer;
            let lossy = cx.out.datagrams.path_sizes.is_lossy(peer);
            let asked = if cx.pace.holds_back(cx.now) {
                session.new_questions(cx.now, has_come)
            } else {
                session.questions(cx.now, has_come)
            };
            questions
                .extend(asked.into_iter().map(|(id, ask)| (peer, lossy || session.wants_small(id), id, ask)));
        }
        for (peer, small, id, ask) in questions {
            let mut frames: Vec<Frame> = peers.live_at(peer).map(Frame::For).into_iter().collect();
            frames.extend(cx.out.datagrams.size_limit().filter(|_| small));
            frames.extend(self.held(&ask, cx).map(Frame::Held));
            frames.push(Frame::Ask(id, ask));
            cx.out.send(peer, &frames);
        }
    }

    /// What this agent has above the gaps in the tables that it asks for, so that the peer sends only what is
    /// missing. An empty list is sent too, because the peer packs its answer only if the frame is present.
    fn held(&self, ask: &Ask, cx: &Cx) -> Option<Vec<Held>> {
        let Ask::Records(wants) = ask else { return None };
        if !cx.config.packs_records() {
            return None;
        }
        let held = self.catalog.held(wants, HELD_BYTES_MAX);
        let has_any = held.iter().any(|held| !held.runs.is_empty());
        Some(if has_any { held } else { Vec::new() })
    }

    // ---- answering

    /// Answers have the same limit on bytes per second as rumours.
    pub(crate) fn answer(
        &mut self,
        from: SocketAddr,
        question: RepairQuestion<'_>,
        members: &MemberList,
        cx: &mut Cx,
    ) {
        if !self.answers.has_room(cx.now) {
            return cx.out.count_drop("ask_over_rate");
        }
        let heads = self.tables(members).heads_to_adopt(question.ask);
        if !heads.is_empty() {
            self.answers.spend(cx.out.datagrams.send(from, &[Frame::Heads(heads)]));
        }
        let room = cx.out.datagrams.plain_bytes_to(from) - HEADER_BYTES - FRAME_OVERHEAD_BYTES;
        let frames = self.answer_frames(question, room, members, cx.now);
        self.answers.spend(cx.out.datagrams.send(from, &frames));
    }

    /// Takes `bytes` from the budget of answers, for a response of another part. Returns `false` if it is used up.
    pub(crate) fn charge_response(&mut self, bytes: usize, now: Instant) -> bool {
        let has_room = self.answers.has_room(now);
        if has_room {
            self.answers.spend(bytes);
        }
        has_room
    }

    fn answer_frames(
        &mut self,
        question: RepairQuestion<'_>,
        room: usize,
        members: &MemberList,
        now: Instant,
    ) -> Vec<Frame> {
        let RepairQuestion { id, ask, held } = question;
        let mut answer =
            RepairTables { held: held.unwrap_or_default(), ..self.tables(members) }.answer(ask, room);
        if held.is_some()
            && answer.is_part_of(ask)
            && let Some(packed) = self.pack_answer(question, room, members)
        {
            return vec![packed];
        }
        let mut notes = notes_on(&answer, members, &self.catalog, now);
        if !notes.is_empty() {
            // They share the datagram, so that no member is shown wrongly in between. Fewer rows then fit.
            answer =
                self.tables(members).answer(ask, room.saturating_sub(notes.iter().map(note_bytes).sum()));
            notes = notes_on(&answer, members, &self.catalog, now);
        }
        [Frame::Answer(id, answer)].into_iter().chain(notes).collect()
    }

    /// A packed frame with more records than fit into a plain one.
    fn pack_answer(
        &mut self,
        question: RepairQuestion<'_>,
        room: usize,
        members: &MemberList,
    ) -> Option<Frame> {
        let mut packing = self.packing;
        let tables = RepairTables { held: question.held.unwrap_or_default(), ..self.tables(members) };
        let packed = packing.fill(room, |plain| {
            let answer = tables.answer(question.ask, plain.saturating_sub(FRAME_OVERHEAD_BYTES));
            Some((vec![Frame::Answer(question.id, answer)], ()))
        });
        self.packing = packing;
        packed.map(|(frame, ())| frame)
    }

    // ---- answers of others

    pub(crate) fn handle_answer(
        &mut self,
        from: SocketAddr,
        id: u32,
        answer: Answer,
        cx: &mut Cx,
    ) -> Option<AnswerContent> {
        let Some(session) = self.repair.session_for_response(from, id) else {
            cx.out.count_drop("answer_unasked");
            return None;
        };
        let peer = session.peer;
        if session.on_answer(id, cx.now) && cx.out.datagrams.path_sizes.note_lost(peer, cx.now) {
            tracing::warn!(
                target: "shoal::core::agent",
                %peer,
                bytes = cx.config.max_datagram_bytes,
                "full-sized datagrams from this peer get lost; smaller ones arrive and are used (see `shoal doctor`)"
            );
        }
        let mut content = AnswerContent { peer, rows: Vec::new(), progress: Vec::new() };
        match answer {
            Answer::Digests(theirs) => session.on_digests(id, &theirs, &self.tree),
            Answer::Rows { rows, more } => {
                if session.on_rows(id, rows.last().map(|row| row.key), more) {
                    content.rows = rows;
                }
            }
            Answer::Records(pages) => {
                content.progress = session.on_records(id, pages, cx.config.max_record_bytes)
            }
            Answer::Chunk { total, bytes } => content.progress = session.on_chunk(id, total, &bytes),
        }
        Some(content)
    }

    /// Pulls the entries of a node that the peer's row about it shows to be missing.
    pub(crate) fn handle_row(&mut self, peer: SocketAddr, row: &Row, members: &MemberList, cx: &mut Cx) {
        let (owner, Some(table)) = (row.key, &row.table) else { return };
        if owner == cx.own.key() {
            let head = Head {
                owner,
                generation: table.generation,
                version: table.complete_to,
                digest: table.digest,
            };
            return cx.out.signal(Signal::OwnTableSeen(head));
        }
        if !self.catalog.wants(owner, table) {
            if let Some(outcome) = self.catalog.confirm(owner) {
                self.take_outcome(owner, Ok(outcome), members, cx);
                self.report_left(owner, cx);
            }
            return;
        }
        // If two peers are asked for everything, each table is pulled from only one of them.
        if let Some(session) = self.repair.sessions().find(|session| session.is_pulling(owner)) {
            session.has_rival |= session.joining && session.peer != peer;
            return;
        }
        let known = self.catalog.owner(owner);
        let (generation, have) =
            known.map_or((Generation(0), Version(0)), |it| (it.generation(), it.complete_to()));
        if let Some(session) = self.repair.sessions().find(|it| it.peer == peer) {
            let want = Want { owner, generation, have, cursor: None };
            session
                .want(MissingEntries { want, upto: (table.generation, table.complete_to.max(table.newest)) });
        }
    }

    /// A peer has settled the table of an absent member beyond its row's `complete_to`. No pull can bring that: the owner
    /// may have crashed before anybody had fetched the body of a large value.
    pub(crate) fn handle_settled_row(
        &mut self,
        row: &Row,
        settled: &Held,
        members: &MemberList,
        cx: &mut Cx,
    ) {
        if let (Some(table), &[writes @ 1..=u64::MAX]) = (&row.table, &settled.runs[..]) {
            let outcome = self.catalog.settle_like_peer(row.key, table, writes);
            self.take_outcome(row.key, Ok(outcome), members, cx);
        }
    }

    /// Merges a piece of a table that was pulled.
    pub(crate) fn handle_progress(
        &mut self,
        peer: SocketAddr,
        progress: RepairProgress,
        members: &MemberList,
        cx: &mut Cx,
    ) {
        let owner = match &progress {
            RepairProgress::Page(page) => page.owner,
            RepairProgress::Item(owner, ..) => *owner,
            RepairProgress::LacksValues(pulled) | RepairProgress::Complete(pulled) => pulled.owner,
        };
        if owner == cx.own.key() {
            return;
        }
        let is_only_saved = members.peers().get(owner).is_none()
            && self.catalog.owner(owner).is_some_and(Owner::is_unconfirmed);
        let has_ended = matches!(&progress, RepairProgress::Complete(pulled) if pulled.whole);
        let outcome = match progress {
            RepairProgress::Page(mut page) => {
                page.items.retain(|item| admits(members.peers(), owner, page.generation, Some(item)));
                self.catalog.apply_page(&page)
            }
            RepairProgress::Item(_, generation, item)
                if admits(members.peers(), owner, generation, Some(&item)) =>
            {
                self.catalog.apply_item(owner, generation, &item)
            }
            RepairProgress::Item(..) => return,
            RepairProgress::LacksValues(_) if is_only_saved => return,
            RepairProgress::Complete(pulled) if is_only_saved && pulled.whole => {
                Ok(self.catalog.take_withdrawals(&pulled))
            }
            RepairProgress::LacksValues(pulled) => Ok(self.catalog.settle_without_values(&pulled)),
            RepairProgress::Complete(pulled) => Ok(self.catalog.complete(&pulled)),
        };
        let Some(outcome) = self.take_outcome(owner, outcome, members, cx) else { return };
        if outcome.news {
            cx.out.stats.sync_records += 1;
            if let Some(session) = self.repair.sessions().find(|it| it.peer == peer) {
                session.useful = true;
            }
        }
        if has_ended && members.awaits_table(owner) && members.peers().live_at(peer) == Some(owner) {
            cx.out.signal(Signal::OwnerAnswered(owner));
        }
        // A peer that had nothing new may be waiting for the same table, so the pull of a returned member is repeated.
        let is_fruitless = outcome.changed.is_empty() && members.awaits_table(owner);
        if has_ended && !is_fruitless && !is_only_saved {
            self.note_progress(owner, None, &outcome, PullTiming::Delayed, cx);
        }
        self.report_left(owner, cx);
    }
}

/// Whatever a peer has beyond the `known` table.
fn later_entries(owner: NodeKey, known: &Owner) -> MissingEntries {
    let (generation, have) = known.position();
    let upto = known.newest().max(Version(have.0.saturating_add(1)));
    MissingEntries { want: Want { owner, generation, have, cursor: None }, upto: (generation, upto) }
}

/// What rows cannot hold about the members in an answer: announced restarts, the seconds since each failure or leave, and
/// how far the tables of those members are settled.
fn notes_on(answer: &Answer, members: &MemberList, catalog: &Catalog, now: Instant) -> Vec<Frame> {
    let Answer::Rows { rows, .. } = answer else { return Vec::new() };
    let restarts = rows.iter().filter_map(|row| members.restart_notice(row.key, now)).map(Frame::Restarting);
    let absent = rows.iter().filter(|row| row.member.is_some_and(|member| !member.state.is_live()));
    let seconds = |row: &Row| members.peers().get(row.key).map_or(0, |peer| peer.in_state_for(now).as_secs());
    let ages: Vec<u32> = absent.clone().map(|row| u32::try_from(seconds(row)).unwrap_or(u32::MAX)).collect();
    let settled: Vec<u64> =
        absent.map(|row| catalog.owner(row.key).map_or(0, Owner::settled_above_prefix)).collect();
    let mut notes: Vec<Frame> = restarts.collect();
    if ages.iter().any(|age| *age > 0) {
        notes.push(Frame::Ages(ages));
    }
    if settled.iter().any(|writes| *writes > 0) {
        notes.push(Frame::Held(settled.into_iter().map(|writes| Held { runs: vec![writes] }).collect()));
    }
    notes
}

fn note_bytes(frame: &Frame) -> usize {
    let mut bytes = Vec::new();
    frame.encode_into(&mut bytes);
    bytes.len()
}

/// The address of a random live member.
fn random_peer(peers: &Peers, rng: &mut SmallRng) -> Option<SocketAddr> {
    let live = peers.live();
    let key = *live.get(rng.random_range(0..live.len().max(1)))?;
    peers.get(key).map(|p| p.addr)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::config::DATAGRAM_BYTES_MIN;
    use crate::core::replica::session::WANTS_PER_ASK;
    use crate::model::NodeKey;
    use crate::wire::seal::SEAL_BYTES;
    use crate::wire::{ClusterHash, DatagramBuilder};

    #[test]
    fn longest_question_fits_into_the_smallest_datagram() {
        let most = Version(u64::MAX);
        let want = Want { owner: NodeKey(1), generation: Generation(most.0), have: most, cursor: Some(most) };
        // Short numbers, so that the lists are long.
        let runs = vec![1; HELD_BYTES_MAX / WANTS_PER_ASK];
        let frames = [
            Frame::For(NodeKey(1)),
            Frame::SizeLimit(u16::MAX),
            Frame::Held(vec![Held { runs }; WANTS_PER_ASK]),
            Frame::Ask(u32::MAX, Ask::Records(vec![want; WANTS_PER_ASK])),
        ];
        let max = DATAGRAM_BYTES_MIN - SEAL_BYTES;
        let mut datagram = DatagramBuilder::new(ClusterHash::of("test"), max);
        assert!(frames.iter().all(|frame| datagram.push(frame)));
    }
}
