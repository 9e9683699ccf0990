//! Foca without Shoal's additions: with its own queues, timers and recommended configuration.
//!
//! It is a baseline for simulations. They measure what Shoal adds to the library as a ratio within one run,
//! and they show when a new version of the library behaves differently. No released program uses it. It only
//! knows members: it has no catalog, no join protocol of Shoal and no watchdog for timers.

use super::timers::Timers;
use crate::core::deadline::AgentTimer;
use crate::core::{Event, Outgoing};
use crate::model::{Generation, Incarnation, Instant, Member, MemberStatus, NodeKey};
use crate::wire::frame::Epoch;
use bytes::{Buf, BufMut};
use foca::{Foca, Header, Message, NoCustomBroadcast, Notification, Runtime, State, Timer};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU32;
use std::time::Duration;

/// How long a leaving node stays to announce its departure.
const LINGER: Duration = Duration::from_secs(1);

/// A node in one epoch, with everything that is sent about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StockId {
    addr: SocketAddr,
    key: NodeKey,
    epoch: Epoch,
}

impl foca::Identity for StockId {
    type Addr = SocketAddr;

    fn renew(&self) -> Option<Self> {
        Some(Self { epoch: self.epoch.next(), ..*self })
    }

    fn addr(&self) -> SocketAddr {
        self.addr
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.epoch > adversary.epoch
    }
}

/// The wire format. It is compact, as an application of the library would make it.
struct Wire;

#[derive(Debug, thiserror::Error)]
#[error("a datagram that no such node sent")]
struct StockCodecError;

/// Size of an encoded identity: address, port, key, epoch.
const ID_BYTES: usize = 4 + 2 + 8 + 8;

fn put_id(id: &StockId, buf: &mut impl BufMut) -> Result<(), StockCodecError> {
    if buf.remaining_mut() < ID_BYTES {
        return Err(StockCodecError);
    }
    let IpAddr::V4(ip) = id.addr.ip() else { return Err(StockCodecError) };
    buf.put_slice(&ip.octets());
    buf.put_u16(id.addr.port());
    buf.put_u64(id.key.0);
    buf.put_u64(id.epoch.0);
    Ok(())
}

fn get_id(buf: &mut impl Buf) -> Result<StockId, StockCodecError> {
    if buf.remaining() < ID_BYTES {
        return Err(StockCodecError);
    }
    let addr = (Ipv4Addr::from(buf.get_u32()), buf.get_u16()).into();
    Ok(StockId { addr, key: NodeKey(buf.get_u64()), epoch: Epoch(buf.get_u64()) })
}

fn get<T>(
    buf: &mut impl Buf,
    bytes: usize,
    read: impl FnOnce(&mut dyn Buf) -> T,
) -> Result<T, StockCodecError> {
    if buf.remaining() < bytes { Err(StockCodecError) } else { Ok(read(buf)) }
}

impl foca::Codec<StockId> for Wire {
    type Error = StockCodecError;

    fn encode_header(
        &mut self,
        header: &Header<StockId>,
        mut buf: impl BufMut,
    ) -> Result<(), StockCodecError> {
        put_id(&header.src, &mut buf)?;
        put_id(&header.dst, &mut buf)?;
        let (tag, number, third) = match &header.message {
            Message::Ping(n) => (0, *n, None),
            Message::Ack(n) => (1, *n, None),
            Message::PingReq { target, probe_number } => (2, *probe_number, Some(target)),
            Message::IndirectPing { origin, probe_number } => (3, *probe_number, Some(origin)),
            Message::IndirectAck { target, probe_number } => (4, *probe_number, Some(target)),
            Message::ForwardedAck { origin, probe_number } => (5, *probe_number, Some(origin)),
            Message::Announce => (6, 0, None),
            Message::Feed => (7, 0, None),
            Message::Gossip => (8, 0, None),
            Message::Broadcast => (9, 0, None),
            Message::TurnUndead => (10, 0, None),
        };
        if buf.remaining_mut() < 4 {
            return Err(StockCodecError);
        }
        buf.put_u16(header.src_incarnation);
        buf.put_u8(tag);
        buf.put_u8(number);
        third.map_or(Ok(()), |id| put_id(id, &mut buf))
    }

    fn decode_header(&mut self, mut buf: impl Buf) -> Result<Header<StockId>, StockCodecError> {
        let (src, dst) = (get_id(&mut buf)?, get_id(&mut buf)?);
        let src_incarnation = get(&mut buf, 2, |b| b.get_u16())?;
        let tag = get(&mut buf, 1, |b| b.get_u8())?;
        let probe_number = get(&mut buf, 1, |b| b.get_u8())?;
        let message = match tag {
            0 => Message::Ping(probe_number),
            1 => Message::Ack(probe_number),
            2 => Message::PingReq { target: get_id(&mut buf)?, probe_number },
            3 => Message::IndirectPing { origin: get_id(&mut buf)?, probe_number },
            4 => Message::IndirectAck { target: get_id(&mut buf)?, probe_number },
            5 => Message::ForwardedAck { origin: get_id(&mut buf)?, probe_number },
            6 => Message::Announce,
            7 => Message::Feed,
            8 => Message::Gossip,
            9 => Message::Broadcast,
            10 => Message::TurnUndead,
            _ => return Err(StockCodecError),
        };
        Ok(Header { src, src_incarnation, dst, message })
    }

    fn encode_member(
        &mut self,
        member: &foca::Member<StockId>,
        mut buf: impl BufMut,
    ) -> Result<(), StockCodecError> {
        put_id(member.id(), &mut buf)?;
        if buf.remaining_mut() < 3 {
            return Err(StockCodecError);
        }
        buf.put_u16(member.incarnation());
        buf.put_u8(match member.state() {
            State::Alive => 0,
            State::Suspect => 1,
            State::Down => 2,
        });
        Ok(())
    }

    fn decode_member(&mut self, mut buf: impl Buf) -> Result<foca::Member<StockId>, StockCodecError> {
        let id = get_id(&mut buf)?;
        let incarnation: Incarnation = get(&mut buf, 2, |b| b.get_u16())?;
        let state = match get(&mut buf, 1, |b| b.get_u8())? {
            0 => State::Alive,
            1 => State::Suspect,
            2 => State::Down,
            _ => return Err(StockCodecError),
        };
        Ok(foca::Member::new(id, incarnation, state))
    }
}

/// Foca's interface to the outside.
struct Outside {
    now: Instant,
    timers: Timers<StockId>,
    outgoing: VecDeque<Outgoing>,
    /// Members that changed. Without a status, the member has a new epoch and its old status.
    told: Vec<(StockId, Option<MemberStatus>)>,
    renewed: Option<StockId>,
}

impl Runtime<StockId> for Outside {
    fn notify(&mut self, notification: Notification<'_, StockId>) {
        match notification {
            Notification::MemberUp(id) => self.told.push((*id, Some(MemberStatus::Alive))),
            Notification::MemberDown(id) => self.told.push((*id, Some(MemberStatus::Failed))),
            Notification::Rename(_, id) => self.told.push((*id, None)),
            Notification::Rejoin(id) => self.renewed = Some(*id),
            Notification::Active
            | Notification::Idle
            | Notification::Defunct
            | Notification::ProbeFailed(..)
            | Notification::DataReceived(_)
            | Notification::DataSent(_) => {}
        }
    }

    fn send_to(&mut self, to: StockId, data: &[u8]) {
        self.outgoing.push_back(Outgoing { to: to.addr, bytes: data.to_vec() });
    }

    fn submit_after(&mut self, timer: Timer<StockId>, after: Duration) {
        self.timers.submit(timer, self.now, after);
    }
}

/// A node that runs foca alone. Driven like an [`Agent`](crate::core::Agent).
pub struct StockFoca {
    foca: Foca<StockId, Wire, SmallRng, NoCustomBroadcast>,
    outside: Outside,
    id: StockId,
    members: BTreeMap<NodeKey, Member>,
    events: VecDeque<Event>,
    renewals: u64,
    gone_at: Option<Instant>,
}

impl StockFoca {
    /// Creates a node for a cluster of about `size` members, none of which it knows yet. `interval` is the
    /// probe interval.
    pub fn new(
        key: NodeKey,
        addr: SocketAddr,
        generation: Generation,
        interval: Duration,
        size: u32,
        seed: u64,
        now: Instant,
    ) -> Self {
        let id = StockId { addr, key, epoch: Epoch::first_of(generation) };
        let mut config = foca::Config::new_lan(NonZeroU32::new(size.max(1)).unwrap_or(NonZeroU32::MIN));
        // The library's recommended times are for a probe interval of one second.
        let scale = interval.as_secs_f64() / config.probe_period.as_secs_f64();
        config.probe_period = interval;
        config.probe_rtt = config.probe_rtt.mul_f64(scale);
        config.suspect_to_down_after = config.suspect_to_down_after.mul_f64(scale);
        let outside = Outside {
            now,
            timers: Timers::default(),
            outgoing: VecDeque::new(),
            told: Vec::new(),
            renewed: None,
        };
        let foca = Foca::new(id, config, SmallRng::seed_from_u64(seed), Wire);
        let mut stock = Self {
            foca,
            outside,
            id,
            members: BTreeMap::new(),
            events: VecDeque::new(),
            renewals: 0,
            gone_at: None,
        };
        stock.put(id, MemberStatus::Alive);
        stock
    }

    // ---- getters

    /// Key of this node's name.
    pub fn key(&self) -> NodeKey {
        self.id.key
    }

    /// Generation of this run.
    pub fn generation(&self) -> Generation {
        self.id.epoch.generation()
    }

    /// This node's identity, for other nodes.
    pub const fn id(&self) -> StockId {
        self.id
    }

    /// All members, including this node. Foca does not report suspicions, so no member is shown as suspect.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// The entry of one member.
    pub fn member(&self, key: NodeKey) -> Option<&Member> {
        self.members.get(&key)
    }

    /// Number of times that this node took a new identity because others had declared it down.
    pub const fn renewals(&self) -> u64 {
        self.renewals
    }

    /// Updates that wait to be spread.
    pub fn updates_waiting(&self) -> usize {
        self.foca.updates_backlog()
    }

    // ---- commands

    /// Announces this node to these addresses, once, as the library does.
    pub fn join(&mut self, addrs: &[SocketAddr], now: Instant) {
        for addr in addrs {
            let anybody = StockId { addr: *addr, key: NodeKey(0), epoch: Epoch(0) };
            self.with(now, |foca, outside| foca.announce(anybody, outside).ok());
        }
    }

    /// Adds all of these members except this node, as if it had known them for long. The first probe starts
    /// after the share `phase` of the first interval.
    pub fn adopt(&mut self, all: &[StockId], phase: f64, now: Instant) {
        let own = self.id.key;
        let members = all.iter().filter(|l| l.key != own).map(|l| foca::Member::alive(*l));
        self.with(now, |foca, outside| foca.apply_many(members, false, outside).ok());
        self.outside.timers.hasten_probe(now, phase);
        self.outside.outgoing.clear();
        self.events.clear();
    }

    /// Announces the departure of this node once. The node leaves a moment later.
    pub fn leave(&mut self, now: Instant) {
        self.with(now, |foca, outside| foca.leave_cluster(outside).ok());
        self.gone_at.get_or_insert(now + LINGER);
    }

    // ---- inputs

    /// Handles a datagram. Errors of the library are ignored.
    pub fn handle_datagram(&mut self, bytes: &[u8], now: Instant) {
        self.with(now, |foca, outside| foca.handle_data(bytes, outside).ok());
    }

    /// Runs the timers that are due. Call it at the time that [`Self::poll_timeout`] returns.
    pub fn handle_timeout(&mut self, now: Instant) {
        while let Some(timer) = self.outside.timers.pop(now) {
            self.with(now, |foca, outside| foca.handle_timer(timer, outside).ok());
        }
        if self.gone_at.is_some_and(|at| at <= now) {
            self.gone_at = None;
            self.events.push_back(Event::Left { acknowledged_by: 0 });
        }
    }

    // ---- outputs

    /// The next datagram to send.
    pub fn poll_datagram(&mut self) -> Option<Outgoing> {
        self.outside.outgoing.pop_front()
    }

    /// The next event.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// When to call [`Self::handle_timeout`], and why.
    pub fn poll_timeout(&self) -> Option<(Instant, &'static str)> {
        let gone = self.gone_at.map(|at| (at, AgentTimer::Leave));
        [self.outside.timers.next(), gone].into_iter().flatten().min().map(|(at, timer)| (at, timer.as_str()))
    }

    // ---- internals

    fn with<R>(
        &mut self,
        now: Instant,
        f: impl FnOnce(&mut Foca<StockId, Wire, SmallRng, NoCustomBroadcast>, &mut Outside) -> R,
    ) -> R {
        self.outside.now = now;
        let result = f(&mut self.foca, &mut self.outside);
        for (id, status) in std::mem::take(&mut self.outside.told) {
            let known = self.members.get(&id.key).map(|m| m.status);
            self.put(id, status.or(known).unwrap_or(MemberStatus::Alive));
        }
        if let Some(id) = self.outside.renewed.take() {
            self.id = id;
            self.renewals += 1;
        }
        result
    }

    fn put(&mut self, id: StockId, status: MemberStatus) {
        let member = Member::new(id.key, id.epoch.generation(), status, id.addr);
        self.members.insert(id.key, member);
        self.events.push_back(Event::MemberChanged(id.key));
    }
}
