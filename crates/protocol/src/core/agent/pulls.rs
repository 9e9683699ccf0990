//! Repair sessions: requests to other agents, their answers, and answers to the requests of others.

use super::Agent;
use crate::core::members::swim::Peers;
use crate::core::replica::answer::RepairTables;
use crate::core::replica::catalog::Owner;
use crate::core::replica::session::{MissingEntries, RepairProgress};
use crate::core::signal::Signal;
use crate::model::{Generation, Instant, NodeKey, Version};
use crate::wire::frame::{Answer, Ask, FRAME_OVERHEAD_BYTES, Held, Restarting, Row, Want};
use crate::wire::{Frame, codec};
use rand::RngExt;
use rand::rngs::SmallRng;
use std::net::SocketAddr;

/// Maximum size of what a question says about the entries that this agent has, in bytes. The question must fit
/// into the smallest datagram.
const HELD_BYTES_MAX: usize = 800;

impl Agent {
    /// Sends the requests that are due and ends the sessions that are finished.
    pub(super) fn run_pulls(&mut self, now: Instant) {
        if !self.cx.own.serves_host() {
            return;
        }
        let (catalog, own, peers, rng) =
            (&self.catalog, self.cx.own.key(), self.members.peers(), &mut self.cx.rng);
        let want = |owner| {
            let known = catalog.owner(owner).filter(|known| owner != own && known.is_behind())?;
            let (generation, have) = (known.generation(), known.complete_to());
            let want = Want { owner, generation, have, cursor: None };
            Some(MissingEntries { want, upto: (generation, known.newest()) })
        };
        let mut other = || random_peer(peers, rng);
        self.gossip.repair.share(&mut other);
        self.gossip.repair.run_look(now, &mut other);
        self.gossip.repair.pull_behind(now, want, other);
        let mut questions: Vec<(SocketAddr, bool, u32, Ask)> = Vec::new();
        // Rumours may have brought the table already. When many nodes join at once, rumours are faster than a
        // single peer that has to send everything.
        let has_come = |wanted: &MissingEntries| {
            let known = catalog.owner(wanted.want.owner);
            known.is_some_and(|known| (known.generation(), known.complete_to()) >= wanted.upto)
        };
        for session in self.gossip.repair.sessions() {
            let peer = session.peer;
            let lossy = self.cx.out.datagrams.path_sizes.is_lossy(peer);
            let asked = session.questions(now, has_come).into_iter();
            questions.extend(asked.map(|(id, ask)| (peer, lossy || session.wants_small(id), id, ask)));
        }
        for (peer, small, id, ask) in questions {
            let mut frames: Vec<Frame> =
                self.members.peers().live_at(peer).map(Frame::For).into_iter().collect();
            frames.extend(self.cx.out.datagrams.size_limit().filter(|_| small));
            frames.extend(self.held(peer, &ask).map(Frame::Held));
            frames.push(Frame::Ask(id, ask));
            self.cx.out.send(peer, &frames);
        }
        let ended = self.gossip.repair.ended(&self.cx.config, now);
        for failed in ended.iter().filter(|x| x.has_failed()) {
            let (peers, rng) = (self.members.peers(), &mut self.cx.rng);
            self.gossip.repair.take_over(failed, || random_peer(peers, rng));
        }
        for ended in ended.iter().filter(|it| it.joining) {
            self.cx.out.signal(Signal::FirstPullEnded { peer: ended.peer, has_failed: ended.has_failed() });
        }
    }

    /// What this agent has above the gaps in the tables that it asks for, so that the peer sends only what is
    /// missing. An empty list says that this agent reads packed frames.
    fn held(&self, peer: SocketAddr, ask: &Ask) -> Option<Vec<Held>> {
        let Ask::Records(wants) = ask else { return None };
        if !self.cx.config.is_shoal() {
            return None;
        }
        let peers = self.members.peers();
        let reads_it = peers.live_at(peer).is_some_and(|key| self.gossip.packed_readers.has(key, peers));
        let held = if reads_it { self.catalog.held(wants, HELD_BYTES_MAX) } else { Vec::new() };
        let has_any = held.iter().any(|held| !held.runs.is_empty());
        Some(if has_any { held } else { Vec::new() })
    }

    /// Answers a repair request. Answers have the same limit on bytes per second as rumours. `held` came with the
    /// request.
    pub(super) fn answer(
        &mut self,
        from: SocketAddr,
        id: u32,
        ask: &Ask,
        held: Option<&[Held]>,
        now: Instant,
    ) {
        if !self.gossip.answers.has_room(now) {
            return self.cx.out.count_drop("ask_over_rate");
        }
        let room = self.frame_room(from);
        let mut answer = RepairTables { held: held.unwrap_or_default(), ..self.known() }.answer(ask, room);
        if let Some(held) = held
            && answer.is_part_of(ask)
            && let Some(packed) = self.pack_answer(id, ask, held, room)
        {
            let bytes = self.cx.out.datagrams.send(from, &[packed]);
            return self.gossip.answers.spend(bytes);
        }
        let mut notices = self.restarts_in(&answer, now);
        if !notices.is_empty() {
            // They share the datagram, so that no member is shown as failed in between. Fewer rows then fit.
            let size = |notice: &Restarting| codec::encode(notice).len() + FRAME_OVERHEAD_BYTES;
            answer = self.known().answer(ask, room.saturating_sub(notices.iter().map(size).sum()));
            notices = self.restarts_in(&answer, now);
        }
        let mut frames = vec![Frame::Answer(id, answer)];
        frames.extend(notices.into_iter().map(Frame::Restarting));
        let bytes = self.cx.out.datagrams.send(from, &frames);
        self.gossip.answers.spend(bytes);
    }

    /// A packed frame with more records than fit into a plain one.
    fn pack_answer(&mut self, id: u32, ask: &Ask, held: &[Held], room: usize) -> Option<Frame> {
        let mut packing = self.gossip.packing;
        let known = RepairTables { held, ..self.known() };
        let packed = packing.fill(room, |plain| {
            let answer = known.answer(ask, plain.saturating_sub(FRAME_OVERHEAD_BYTES));
            Some((vec![Frame::Answer(id, answer)], ()))
        });
        self.gossip.packing = packing;
        packed.map(|(frame, ())| frame)
    }

    /// The announced restarts of the members that the answer describes.
    fn restarts_in(&self, answer: &Answer, now: Instant) -> Vec<Restarting> {
        let Answer::Rows { rows, .. } = answer else { return Vec::new() };
        rows.iter().filter_map(|row| self.members.restart_notice(row.key, now)).collect()
    }

    pub(super) fn handle_answer(&mut self, from: SocketAddr, id: u32, answer: Answer, now: Instant) {
        let max = self.cx.config.max_record_bytes;
        let Some(session) = self.gossip.repair.asker(from, id) else {
            return self.cx.out.count_drop("answer_unasked");
        };
        let from = session.peer;
        if session.on_answer(id, now) && self.cx.out.datagrams.path_sizes.note_lost(from, now) {
            tracing::warn!(
                target: "shoal::core::agent",
                peer = %from,
                bytes = self.cx.config.max_datagram_bytes,
                "full-sized datagrams from this peer get lost; smaller ones arrive and are used (see `shoal doctor`)"
            );
        }
        match answer {
            Answer::Digests(theirs) => session.on_digests(id, &theirs, &self.gossip.tree),
            Answer::Rows { rows, more } => {
                if session.on_rows(id, rows.last().map(|r| r.key), more) {
                    for row in rows {
                        self.handle_row(from, &row, now);
                        self.drain(now);
                    }
                }
            }
            Answer::Records(pages) => {
                let progress = session.on_records(id, pages, max);
                self.handle_progress(from, progress, now);
            }
            Answer::Chunk { total, bytes } => {
                let progress = session.on_chunk(id, total, &bytes);
                self.handle_progress(from, progress, now);
            }
        }
    }

    /// Handles a peer's row about one node: merges the membership state, and pulls missing entries of the
    /// node's table.
    fn handle_row(&mut self, from: SocketAddr, row: &Row, now: Instant) {
        if row.key == self.cx.own.key() && self.handle_holder_row(row.member, now) {
            return;
        }
        self.members.handle_row(from, row, &self.catalog, &self.cx);
        self.drain(now);
        let Some(table) = &row.table else { return };
        if row.key == self.cx.own.key() {
            let head = crate::wire::frame::Head {
                owner: row.key,
                generation: table.generation,
                version: table.complete_to,
                digest: table.digest,
            };
            return self.cx.out.signal(Signal::OwnTableSeen(head));
        }
        // If two peers are asked for everything, each table is pulled from only one of them.
        if !self.catalog.wants(row.key, table) || self.gossip.repair.is_pulling(row.key) {
            return;
        }
        let known = self.catalog.owner(row.key);
        let (generation, have) =
            known.map_or((Generation(0), Version(0)), |o| (o.generation(), o.complete_to()));
        if let Some(session) = self.gossip.repair.sessions().find(|x| x.peer == from) {
            let want = Want { owner: row.key, generation, have, cursor: None };
            session
                .want(MissingEntries { want, upto: (table.generation, table.complete_to.max(table.newest)) });
        }
    }

    fn handle_progress(&mut self, from: SocketAddr, progress: Vec<RepairProgress>, now: Instant) {
        for step in progress {
            let owner = match &step {
                RepairProgress::Page(page) => page.owner,
                RepairProgress::Item(owner, ..) => *owner,
                RepairProgress::Complete(pulled) => pulled.owner,
            };
            if owner != self.cx.own.key() {
                self.handle_step(from, owner, step, now);
                self.drain(now);
            }
        }
    }

    fn handle_step(&mut self, from: SocketAddr, owner: NodeKey, step: RepairProgress, now: Instant) {
        let outcome = match step {
            RepairProgress::Page(mut page) => {
                page.items.retain(|i| self.admits(owner, page.generation, Some(i)));
                self.catalog.apply_page(&page)
            }
            RepairProgress::Item(_, generation, item) => {
                if self.admits(owner, generation, Some(&item)) {
                    self.catalog.apply_item(owner, generation, &item)
                } else {
                    return;
                }
            }
            RepairProgress::Complete(pulled) => Ok(self.catalog.complete(&pulled)),
        };
        let Some(outcome) = self.take_outcome(owner, outcome) else { return };
        if outcome.news {
            self.cx.out.stats.sync_records += 1;
            if let Some(session) = self.gossip.repair.sessions().find(|x| x.peer == from) {
                session.useful = true;
            }
        }
        if !outcome.behind && !self.catalog.owner(owner).is_some_and(Owner::is_behind) {
            self.note_progress(owner, from, &outcome, false, now);
        }
        self.report_left(owner);
    }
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
