//! Spreads rumours: in eager rounds to a few members, and in the spare room of other datagrams.
//!
//! Membership always spreads this way. Records do so when the [`super::tree`] does not take them.
//!
//! A rumour goes to a few members at once. It is sent again at growing intervals until its budget of
//! transmissions is used up (Karp et al. 2000; the budget is SWIM's lambda log n).
//!
//! One target of each round is the sender's successor on the ring of keys, and the others are random. Random
//! targets reach most members in a few hops, but each round leaves out some by chance. The ring leaves out
//! only those whose predecessor lacks the rumour or whose datagram was lost.
//!
//! Membership and catalog have separate queues and separate shares of a datagram, so that a storm in one does
//! not starve the other. Accusations have their own queue and get at most half of membership's share. User
//! events get what is left.
//!
//! # Spreading
//!
//! A change goes to a few random members at once, and again after 5, 20, 80 and 320 ms, within a budget that
//! grows with the logarithm of the cluster's size. Probes and their answers carry more rumours in their spare
//! room. Bytes per second are capped and queues are bounded; repair delivers what they drop.
//!
//! - *Loss*: if probes show that a fifth of all datagrams or more is lost, everything is sent more often, up
//!   to three times.
//! - *Overload*: if more waits than a quarter of a second can carry, second copies would delay first ones.
//!   Then each round goes to one member, first copies go first, no record is sent more than twice, and repair
//!   delivers the rest.
//! - *Bursts*: records of one owner resemble each other. Compressed, several times more of them fit into a datagram
//!   ([`crate::core::outbox::packing`], [`crate::wire::packed`]). The limit on bytes decides how long a burst takes.
//! - *Many members at once* get rounds of their own ([`bulk`]).
//! - *Large records* are announced by their head, and members pull them in chunks.
//! - *Fired events* ([`crate::core::user_events`]) travel last in each datagram and are never repaired.
//!
//! Agents measure how long a change takes without a common clock. Each rumour carries its age. Each agent on
//! the way adds the time that it kept the record and half of the round-trip time of the hop. Only news
//! counts, not what came by repair.

mod bulk;
mod payload;
#[cfg(test)]
mod tests;

pub(crate) use payload::Age;

use crate::core::Outgoing;
use crate::core::bucket::{Bucket, Rate};
use crate::core::config::Config;
use crate::core::deadline::earliest;
use crate::core::dissemination::queue::RumourQueue;
use crate::core::members::swim::Peers;
use crate::core::outbox::packing::Packing;
use crate::model::{EntryKey, Instant, NodeKey, UserEvent, entry_kind};
use crate::wire::frame::{
    Accusation, Body, Charge, FRAME_OVERHEAD_BYTES, Head, Liveness, MemberUpdate, Record, Restarting,
    SilenceNotice,
};
use crate::wire::packed::share_heads;
use crate::wire::{ClusterHash, DatagramBuilder, Frame, codec};
use bulk::BulkRumours;
use payload::{Payload, RumourTopic};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Minimum time between two eager flushes. Updates that arrive together are thus sent together.
const FLUSH_GAP: Duration = Duration::from_millis(2);
/// One of this many targets of a round is a successor on the ring. With fewer targets all are random, because
/// a rumour that travels along the ring alone takes one hop for each member.
const TARGETS_PER_SUCCESSOR: usize = 3;
/// Maximum number of rumours of one queue in one flush. The others follow in the next.
const DUE_MAX: usize = 512;
/// Rate limit for eager rounds that carry only news about members, including their return marks and port reports. The burst
/// covers a failure from the first report to the verdict. In a storm of suspicions, each round then carries all that is due.
/// Refutations are not exempt: slow members would otherwise drown in the news of their own returns.
const MEMBER_ROUNDS: Rate = Rate { at_once: 20.0, per_s: 5.0 };
/// With this many waiting updates of members, arrivals also spread in [`bulk`].
const MANY_MEMBERS: usize = 64;
/// Accusations are sent this many times less often than other rumours. A suspect has several accusers, so a
/// member that misses one accusation receives the others, and the verdict.
const ACCUSATION_BUDGET_SHARE: u32 = 2;
/// Room for the length of a list and the header of its frame, in bytes.
const LIST_BYTES: usize = 8;
/// Room for an age, in bytes.
const AGE_BYTES: usize = 5;
/// There is a storm if more rumours wait than can be sent in this time. Then the first copy of every record
/// is sent before the second copy of any.
const STORM_AFTER: Duration = Duration::from_millis(250);
/// In a storm, each round goes to one member, and each agent sends a record this often at most. The byte
/// limit is reached then, so a second copy for one member replaces the first copy for another. Repair
/// delivers the rest: it has a byte limit of its own and asks only for what is missing.
const STORM_SENDS: u32 = 2;
/// Records are packed if at least this many are due. Fewer fit into about one plain datagram.
const PACKED_MIN: usize = 16;
/// Maximum size of a record in a rumour, in bytes. Of a larger one only the head is spread, and members that
/// lack the record pull it.
const RECORD_BYTES_EAGER_MAX: usize = 1_000;
/// This many new records of this node are a burst, which is not offered to the tree.
const OWN_RECORDS_MAX: usize = 64;
/// Maximum number of user events that wait to be spread. Delivery is best effort: events that are dropped
/// here are lost.
const USER_EVENTS_MAX: usize = 256;

/// Indexes of the queues, in the order in which a datagram takes rumours from them.
const ACCUSATIONS: usize = 0;
const MEMBERS: usize = 1;
const CATALOG: usize = 2;
/// User events come last. Anti-entropy does not repair them, and they must not delay membership and catalog.
const USER_EVENTS: usize = 3;
const QUEUES: usize = 4;

/// What determines how often rumours are sent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Need {
    /// Number of other members that are live.
    pub(crate) live: usize,
    /// Factor that compensates for packet loss; 1 on a normal network.
    pub(crate) factor: f64,
}

pub(crate) struct Rumours {
    queues: [RumourQueue<RumourTopic, Payload>; QUEUES],
    bulk: BulkRumours,
    own: NodeKey,
    config: Config,
    cluster: ClusterHash,
    rng: SmallRng,
    /// Bytes that eager rounds may send: `gossip_bytes_per_s_max`.
    byte_rate: Rate,
    bytes: Bucket,
    flush_at: Instant,
    member_rounds: Bucket,
    /// The time of one gossip tick, if gossip runs in fixed ticks.
    phase: Instant,
    /// No rumours about this node are spread.
    muted: Option<NodeKey>,
    packing: Packing,
    /// This node's records since the last flush, in the order of their writes. Cut off after [`OWN_RECORDS_MAX`].
    own_records: Vec<RumourTopic>,
}

impl Rumours {
    pub(crate) fn new(own: NodeKey, config: Config, cluster: ClusterHash, seed: u64, now: Instant) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let phase = config.gossip_tick().map_or(Duration::ZERO, |tick| tick.mul_f64(rng.random::<f64>()));
        let byte_rate = Rate::steady(config.gossip_bytes_per_s_max as f64);
        let (most, members) = (config.max_rumours, config.max_rumours.min(config.max_members));
        let limits = [members, members, most, most.min(USER_EVENTS_MAX)];
        Self {
            queues: limits.map(RumourQueue::new),
            bulk: BulkRumours::new(most, cluster, now),
            own,
            byte_rate,
            bytes: Bucket::new(byte_rate, now),
            config,
            cluster,
            rng,
            flush_at: now,
            member_rounds: Bucket::new(MEMBER_ROUNDS, now),
            phase: now + phase,
            muted: None,
            packing: Packing::default(),
            own_records: Vec::new(),
        }
    }

    // ---- getters

    fn all_queues(&self) -> impl Iterator<Item = &RumourQueue<RumourTopic, Payload>> {
        self.queues.iter().chain([&self.bulk.queue])
    }

    pub(crate) fn waiting(&self) -> usize {
        self.all_queues().map(RumourQueue::len).sum()
    }

    pub(crate) fn queued(&self) -> u64 {
        self.all_queues().map(|queue| queue.queued).sum()
    }

    pub(crate) fn sent(&self) -> u64 {
        self.all_queues().map(|queue| queue.sent).sum()
    }

    pub(crate) fn shed(&self) -> u64 {
        self.all_queues().map(|queue| queue.shed).sum()
    }

    /// Whether an event that this node has fired is waiting for its first round.
    pub(crate) fn has_unsent_events(&self) -> bool {
        self.queues[USER_EVENTS].has_unsent()
    }

    /// Whether a change of this node's table is waiting for its first round.
    pub(crate) fn has_unsent_records(&self) -> bool {
        self.queues[CATALOG].has_unsent()
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        earliest(&[self.next_round(), self.next_bulk_round()])
    }

    fn next_bulk_round(&self) -> Option<Instant> {
        self.bulk.next_deadline().map(|at| at.max(self.flush_at))
    }

    fn next_round(&self) -> Option<Instant> {
        let [accusations, members, catalog, user_events] = self.queues.each_ref().map(RumourQueue::next_due);
        let members = earliest(&[accusations, members]);
        let members = members.map(|due| due.max(self.members_may_at().unwrap_or(due)));
        let due = earliest(&[members, catalog, user_events])?;
        let at = due.max(self.flush_at);
        Some(self.config.gossip_tick().map_or(at, |tick| self.tick_after(at, tick)))
    }

    /// When the next eager round with membership rumours only may start. Rounds in fixed ticks have no limit.
    fn members_may_at(&self) -> Option<Instant> {
        let limited = self.config.gossip_tick().is_none();
        limited.then(|| self.member_rounds.ready_at(1.0, MEMBER_ROUNDS))
    }

    /// Whether there is so much news about members that it spreads in bulk.
    fn has_many_members(&self) -> bool {
        self.queues[MEMBERS].len() >= MANY_MEMBERS && self.config.spreads_in_bulk()
    }

    /// Makes a record about a member wait for the next round of membership rumours, instead of starting its own.
    fn delay_member_record(&mut self, topic: &RumourTopic) {
        if topic.is_member_record()
            && let Some(at) = self.members_may_at()
        {
            self.queues[CATALOG].delay_until(topic, at);
        }
    }

    /// The first tick at `at` or later.
    fn tick_after(&self, at: Instant, tick: Duration) -> Instant {
        let ticks = at.since(self.phase).as_nanos().div_ceil(tick.as_nanos());
        self.phase + tick * u32::try_from(ticks).unwrap_or(u32::MAX)
    }

    // ---- new rumours

    /// Stops rumours about this node. `None` allows rumours about all nodes again.
    pub(crate) const fn mute(&mut self, node: Option<NodeKey>) {
        self.muted = node;
    }

    pub(crate) fn member(&mut self, u: MemberUpdate, from: Option<NodeKey>, now: Instant) {
        if self.muted == Some(u.key) {
            return;
        }
        let bytes = codec::encode(&u).len();
        if u.state == Liveness::Alive && self.has_many_members() {
            self.bulk.queue.push(RumourTopic::Member(u.key), Payload::Member(u), bytes, from, now);
        }
        self.queues[MEMBERS].push(RumourTopic::Member(u.key), Payload::Member(u), bytes, from, now);
    }

    pub(crate) fn accusation(&mut self, a: Accusation, from: Option<NodeKey>, now: Instant) {
        let bytes = codec::encode(&Charge::group(&[a])).len();
        let topic = RumourTopic::Accusation(a.subject, a.accuser);
        self.queues[ACCUSATIONS].push(topic, Payload::Accusation(a), bytes, from, now);
    }

    pub(crate) fn silence(&mut self, notice: SilenceNotice, from: Option<NodeKey>, now: Instant) {
        let bytes = codec::encode(&notice).len() + FRAME_OVERHEAD_BYTES;
        self.queues[ACCUSATIONS].push(
            RumourTopic::Silence(notice.key),
            Payload::Silence(notice),
            bytes,
            from,
            now,
        );
    }

    pub(crate) fn end_silence(&mut self, key: NodeKey) {
        self.queues[ACCUSATIONS].remove(&RumourTopic::Silence(key));
    }

    /// Drops the accusations of `subject`, because the suspicion is over.
    pub(crate) fn absolve(&mut self, subject: NodeKey, accusers: &[NodeKey]) {
        for accuser in accusers {
            self.queues[ACCUSATIONS].remove(&RumourTopic::Accusation(subject, *accuser));
        }
    }

    pub(crate) fn head(&mut self, head: Head, from: Option<NodeKey>, now: Instant) {
        if self.muted == Some(head.owner) {
            return;
        }
        let bytes = codec::encode(&head).len();
        self.queues[CATALOG].push(RumourTopic::Head(head.owner), Payload::Head(head), bytes, from, now);
    }

    pub(crate) fn record(
        &mut self,
        record: Record,
        key: EntryKey,
        age: Age,
        from: Option<NodeKey>,
        now: Instant,
    ) {
        if self.muted == Some(record.head.owner) {
            return;
        }
        if record.item.kind == entry_kind::RETURN_MARK && self.has_many_members() {
            return self.bulk_record(record, key, age, now);
        }
        let Some(bytes) = eager_bytes(&record) else { return self.head(record.head, from, now) };
        let topic = RumourTopic::Entry(record.head.owner, key);
        self.queues[CATALOG].push(topic.clone(), Payload::Record(Box::new(record), age), bytes, from, now);
        self.delay_member_record(&topic);
    }

    /// Adds a record of one of many new members. It is sent in one round only.
    pub(crate) fn bulk_record(&mut self, record: Record, key: EntryKey, age: Age, now: Instant) {
        match eager_bytes(&record).filter(|_| self.muted != Some(record.head.owner)) {
            Some(bytes) => {
                let topic = RumourTopic::Entry(record.head.owner, key);
                self.bulk.queue.push(topic, Payload::Record(Box::new(record), age), bytes, None, now);
            }
            None => self.head(record.head, None, now),
        }
    }

    /// Adds a record that this node has just written.
    pub(crate) fn own_record(&mut self, record: Record, key: EntryKey, now: Instant) {
        let topic = RumourTopic::Entry(self.own, key.clone());
        self.record(record, key, Age::none(now), None, now);
        if self.own_records.len() < OWN_RECORDS_MAX {
            self.own_records.retain(|earlier| *earlier != topic);
            self.own_records.push(topic);
        }
    }

    /// Adds a record that has been here for a while, unless a later write of its entry is waiting.
    pub(crate) fn late_record(&mut self, record: Record, age: Age, now: Instant) {
        let Ok(key) = record.item.key() else { return };
        let order = |record: &Record| (record.head.generation, record.item.version);
        let waiting = self.queues[CATALOG].value(&RumourTopic::Entry(record.head.owner, key.clone()));
        if !matches!(waiting, Some(Payload::Record(waiting, _)) if order(waiting) >= order(&record)) {
            self.record(record, key, age, None, now);
        }
    }

    pub(crate) fn restart(&mut self, notice: Restarting, from: Option<NodeKey>, now: Instant) {
        let bytes = codec::encode(&notice).len() + FRAME_OVERHEAD_BYTES;
        self.queues[CATALOG].push(
            RumourTopic::Restart(notice.key),
            Payload::Restart(notice),
            bytes,
            from,
            now,
        );
    }

    pub(crate) fn user_event(
        &mut self,
        event: Arc<UserEvent>,
        age: Age,
        from: Option<NodeKey>,
        now: Instant,
    ) {
        let bytes = codec::encode(&*event).len() + AGE_BYTES + FRAME_OVERHEAD_BYTES;
        let topic = RumourTopic::UserEvent(event.id);
        self.queues[USER_EVENTS].push(topic, Payload::UserEvent(event, age), bytes, from, now);
    }

    pub(crate) fn forget_all(&mut self) {
        self.queues.iter_mut().for_each(RumourQueue::clear);
        self.bulk.queue.clear();
        self.own_records.clear();
    }

    // ---- for the tree

    /// This node's new records, divided into datagrams with `room` bytes, if their first round is due. They are offered once.
    /// Those that the caller does not take are gossiped.
    pub(crate) fn offer_own(&mut self, room: usize, now: Instant) -> Option<Vec<Vec<RumourTopic>>> {
        if self.own_records.is_empty() || self.flush_at > now {
            return None;
        }
        let (mut topics, queue) = (std::mem::take(&mut self.own_records), &self.queues[CATALOG]);
        // A tree would show the gap of a large record to members long before anybody near them has it.
        if topics.len() >= OWN_RECORDS_MAX || queue.value(&RumourTopic::Head(self.own)).is_some() {
            return None;
        }
        topics.retain(|topic| queue.bytes_of(topic).is_some_and(|bytes| bytes <= room));
        let mut rest = topics.as_slice();
        Some(std::iter::from_fn(|| (!rest.is_empty()).then(|| take(queue, &mut rest, room))).collect())
    }

    /// Removes records that were offered. This counts as a flush.
    pub(crate) fn take_own(&mut self, topics: &[RumourTopic], now: Instant) -> Vec<(Record, Age)> {
        self.flush_at = now + FLUSH_GAP;
        let records = topics.iter().filter_map(|topic| match self.queues[CATALOG].remove(topic)? {
            Payload::Record(record, age) => Some((*record, age)),
            _ => None,
        });
        records.collect()
    }

    /// Whether the limit on bytes is reached, or will be by what is waiting.
    pub(crate) fn has_backlog(&mut self, now: Instant) -> bool {
        self.is_storm() || self.bytes.refill(self.byte_rate, now) <= 0.0
    }

    /// Counts a datagram against the limit on bytes.
    pub(crate) fn spend(&mut self, bytes: usize) {
        self.bytes.spend(bytes as f64);
    }

    // ---- sending

    /// Fills the spare room of a datagram to `to` with rumours.
    pub(crate) fn fill(&mut self, datagram: &mut DatagramBuilder, to: NodeKey, need: Need, now: Instant) {
        let mut budgets = self.budgets(need);
        // In a storm, an event that travels alongside a probe is sent no more often than a record.
        budgets[USER_EVENTS] = budgets[CATALOG];
        let (all, share) = (datagram.room(), datagram.room() / 2);
        for (queue, budget) in budgets.into_iter().enumerate() {
            let topics = self.queues[queue].fitting(room_of(queue, datagram, all, share), to);
            self.push(datagram, queue, &topics, now);
            for topic in &topics {
                self.queues[queue].sent(topic, 1, budget);
            }
        }
    }

    /// Adds rumours of one queue to a datagram.
    fn push(&self, datagram: &mut DatagramBuilder, queue: usize, topics: &[RumourTopic], now: Instant) {
        let fit = frames_of(&self.queues[queue], topics, now).iter().all(|frame| datagram.push(frame));
        debug_assert!(fit, "rumours are chosen by their encoded size");
    }

    /// A datagram of at most `max` bytes with packed catalog rumours, which it removes from `due`.
    fn packed(
        &mut self,
        due: &mut &[RumourTopic],
        max: usize,
        now: Instant,
    ) -> Option<(Vec<u8>, Vec<RumourTopic>)> {
        let mut datagram = DatagramBuilder::new(self.cluster, max);
        let (frame, topics) = pack(&self.queues[CATALOG], &mut self.packing, due, datagram.room(), now)?;
        datagram.push(&frame);
        Some((datagram.finish(), topics))
    }

    /// Returns the datagrams of the eager rounds that are due.
    ///
    /// `max_to` returns the largest size of a datagram that arrives at an address, in bytes before sealing.
    pub(crate) fn flush(
        &mut self,
        peers: &Peers,
        need: Need,
        now: Instant,
        max_to: &impl Fn(SocketAddr) -> usize,
    ) -> Vec<Outgoing> {
        let mut out: Vec<Outgoing> = Vec::new();
        if self.next_deadline().is_none_or(|at| at > now) {
            return out;
        }
        if peers.live().is_empty() {
            // A node that joins later pulls everything.
            self.forget_all();
            return out;
        }
        if self.bytes.refill(self.byte_rate, now) <= 0.0 {
            self.flush_at = self.bytes.ready_at(0.0, self.byte_rate) + FLUSH_GAP;
            return out;
        }
        let [has_round, has_bulk_round] =
            [self.next_round(), self.next_bulk_round()].map(|at| at.is_some_and(|at| at <= now));
        self.flush_at = now + FLUSH_GAP;
        let targets = self.targets(peers, need);
        // All targets get the same datagram, so it must be small enough for each of them.
        let max =
            targets.iter().map(|(_, addr)| max_to(*addr)).min().unwrap_or(self.config.plain_bytes_max());
        if has_bulk_round {
            let datagrams = self.bulk.take_round(targets.len() as u32, max, now);
            for (_, to) in &targets {
                out.extend(datagrams.iter().map(|bytes| Outgoing { to: *to, bytes: bytes.clone() }));
            }
            self.spend(out.iter().map(|datagram| datagram.bytes.len()).sum());
        }
        if has_round {
            out.extend(self.round(&targets, max, need, now));
        }
        out
    }

    /// The datagrams of at most `max` bytes with the rumours whose next round is due.
    fn round(
        &mut self,
        targets: &[(NodeKey, SocketAddr)],
        max: usize,
        need: Need,
        now: Instant,
    ) -> Vec<Outgoing> {
        let mut out = Vec::new();
        let (storm, budgets) = (self.is_storm(), self.budgets(need));
        let mut due: [Vec<RumourTopic>; QUEUES] = std::array::from_fn(|at| {
            let queue = &self.queues[at];
            if storm && at == CATALOG { queue.due_least_sent(now, DUE_MAX) } else { queue.due(now, DUE_MAX) }
        });
        // Otherwise a suspicion would overtake the port report that keeps its host in use.
        if !(due[ACCUSATIONS].is_empty() && due[MEMBERS].is_empty()) {
            due[CATALOG].extend(self.queues[CATALOG].delayed(now, DUE_MAX));
        }
        if due[CATALOG].iter().all(RumourTopic::is_member_record) && due[USER_EVENTS].is_empty() {
            self.member_rounds.refill(MEMBER_ROUNDS, now);
            self.member_rounds.spend(1.0);
        }
        let mut due = due.each_ref().map(Vec::as_slice);
        // All targets get the same datagram. A few rumours fit into a plain one.
        let alone = if storm { &targets[..1] } else { targets };
        let packs = self.config.packs_records() && due[CATALOG].len() >= PACKED_MIN;
        while self.bytes.refill(self.byte_rate, now) > 0.0 && due.iter().any(|topics| !topics.is_empty()) {
            let only_catalog = due.iter().enumerate().all(|(at, due)| at == CATALOG || due.is_empty());
            if packs
                && only_catalog
                && let Some((bytes, topics)) = self.packed(&mut due[CATALOG], max, now)
            {
                for (_, addr) in alone {
                    self.bytes.spend(bytes.len() as f64);
                    out.push(Outgoing { to: *addr, bytes: bytes.clone() });
                }
                let times = u32::try_from(alone.len()).unwrap_or(u32::MAX);
                self.note_sent(CATALOG, &topics, times, budgets[CATALOG], now);
                continue;
            }
            let mut sample = DatagramBuilder::new(self.cluster, max);
            // Membership goes first, but if catalog rumours wait as well, each gets half.
            let all = sample.room();
            let share = if due[CATALOG].is_empty() { all } else { all / 2 };
            let mut taken: [Vec<RumourTopic>; QUEUES] = Default::default();
            for (queue, topics) in taken.iter_mut().enumerate() {
                *topics = take(&self.queues[queue], &mut due[queue], room_of(queue, &sample, all, share));
                self.push(&mut sample, queue, topics, now);
            }
            if sample.is_empty() {
                break;
            }
            let bytes = sample.finish();
            // Membership rumours go to all targets even in a storm.
            let no_members = taken[ACCUSATIONS].is_empty() && taken[MEMBERS].is_empty();
            let targets = if no_members { alone } else { targets };
            for (_, addr) in targets {
                self.bytes.spend(bytes.len() as f64);
                out.push(Outgoing { to: *addr, bytes: bytes.clone() });
            }
            let times = u32::try_from(targets.len()).unwrap_or(u32::MAX);
            for (queue, topics) in taken.iter().enumerate() {
                self.note_sent(queue, topics, times, budgets[queue], now);
            }
        }
        out
    }

    /// Records that rumours of a queue were sent in an eager round: how often, of how many times in all.
    fn note_sent(&mut self, queue: usize, topics: &[RumourTopic], times: u32, budget: u32, now: Instant) {
        let tick = self.config.gossip_tick();
        for topic in topics {
            self.queues[queue].next_round(topic, now, tick);
            self.queues[queue].sent(topic, times, budget);
            self.delay_member_record(topic);
        }
    }

    /// Whether more catalog rumours wait than can be sent within [`STORM_AFTER`].
    fn is_storm(&self) -> bool {
        let soon = self.config.gossip_bytes_per_s_max as f64 * STORM_AFTER.as_secs_f64();
        self.config.rations_rumours() && self.queues[CATALOG].bytes() as f64 > soon
    }

    /// How often each agent sends a rumour of each queue.
    fn budgets(&self, need: Need) -> [u32; QUEUES] {
        let budget = (f64::from(self.config.transmissions(need.live + 1)) * need.factor).ceil() as u32;
        let brief = self.config.rations_rumours();
        let accusations = if brief { budget / ACCUSATION_BUDGET_SHARE } else { budget };
        let catalog = if self.is_storm() { budget.min(STORM_SENDS) } else { budget };
        [accusations, budget, catalog, budget]
    }

    /// The targets of a round: random members first, then successors on the ring.
    fn targets(&mut self, peers: &Peers, need: Need) -> Vec<(NodeKey, SocketAddr)> {
        let live = peers.live();
        let wanted = (self.config.gossip_fanout as f64 * need.factor).ceil() as usize;
        let wanted = wanted.min(live.len());
        let on_ring = if self.config.probes_ring() { wanted / TARGETS_PER_SUCCESSOR } else { 0 };
        let successors: Vec<NodeKey> = peers.successors(self.own).take(on_ring).collect();
        // As many as wanted, since successors may be among them.
        let drawn = rand::seq::index::sample(&mut self.rng, live.len(), wanted).into_iter();
        let random = drawn.filter_map(|at| live.get(at).copied()).filter(|key| !successors.contains(key));
        random
            .take(wanted - successors.len())
            .chain(successors.iter().copied())
            .filter_map(|key| peers.get(key).map(|peer| (key, peer.addr)))
            .collect()
    }
}

/// Room for rumours of one queue in `datagram`, in bytes. Of its room for `all` rumours, membership gets at most
/// `share`, and accusations half of that.
fn room_of(queue: usize, datagram: &DatagramBuilder, all: usize, share: usize) -> usize {
    let room = datagram.room();
    match queue {
        ACCUSATIONS => (share / 2).saturating_sub(LIST_BYTES),
        MEMBERS => (share + room).saturating_sub(all + LIST_BYTES),
        CATALOG => room.saturating_sub(4 * LIST_BYTES),
        _ => room,
    }
}

/// The size of a record in a rumour, or `None` if only its head is spread.
fn eager_bytes(record: &Record) -> Option<usize> {
    let is_large = match &record.item.body {
        Body::Bytes(bytes) => bytes.len() > RECORD_BYTES_EAGER_MAX,
        Body::Large(_) => true,
        Body::Deleted => false,
    };
    let bytes = (!is_large).then(|| codec::encode(record).len() + AGE_BYTES);
    bytes.filter(|bytes| *bytes <= RECORD_BYTES_EAGER_MAX + 100)
}

fn frames_of(queue: &RumourQueue<RumourTopic, Payload>, topics: &[RumourTopic], now: Instant) -> Vec<Frame> {
    payload::frames(topics.iter().filter_map(|topic| queue.value(topic)), now)
}

/// A packed frame of at most `room` bytes with the first of `due`, which it removes and returns.
fn pack(
    queue: &RumourQueue<RumourTopic, Payload>,
    packing: &mut Packing,
    due: &mut &[RumourTopic],
    room: usize,
    now: Instant,
) -> Option<(Frame, Vec<RumourTopic>)> {
    let (frame, (topics, rest)) = packing.fill(room, |plain| {
        let mut rest = *due;
        let topics = take(queue, &mut rest, plain.saturating_sub(4 * LIST_BYTES));
        let mut frames = frames_of(queue, &topics, now);
        for frame in &mut frames {
            if let Frame::Records(records) = frame {
                share_heads(records);
            }
        }
        (!topics.is_empty()).then_some((frames, (topics, rest)))
    })?;
    *due = rest;
    Some((frame, topics))
}

/// Removes the first of `due` that fit into `room` bytes together, and returns them.
fn take(
    queue: &RumourQueue<RumourTopic, Payload>,
    due: &mut &[RumourTopic],
    mut room: usize,
) -> Vec<RumourTopic> {
    let mut taken = Vec::new();
    while let Some((topic, rest)) = due.split_first() {
        let bytes = queue.bytes_of(topic).unwrap_or(0);
        if bytes > room {
            break;
        }
        room -= bytes;
        taken.push(topic.clone());
        *due = rest;
    }
    taken
}
