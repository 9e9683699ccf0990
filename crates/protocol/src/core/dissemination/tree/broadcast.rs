//! One datagram of records on its way through this agent, until each part of its range is acknowledged.

use super::TreeCx;
use super::split::{EVERYBODY, contains, zone_range};
use crate::core::Outgoing;
use crate::core::config::DATAGRAM_BYTES_MIN;
use crate::core::dissemination::Age;
use crate::core::members::Peers;
use crate::model::Instant;
use crate::wire::Frame;
use crate::wire::frame::{Liveness, Record};
use crate::wire::tree::{Branch, BranchReceipt, TreePosition, TreeRange};
use std::net::SocketAddr;
use std::time::Duration;

/// After each attempt for a part but the last, the wait for an acknowledgement in timeouts. The first attempts are for a lost
/// datagram or a dead member. The later ones outlast a short outage, like the rounds of gossip.
const WAITS: [u32; 7] = [1, 1, 2, 2, 4, 16, 48];
/// No wait is stretched beyond this.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The attempts, counted from 0, that go directly to the part. The others go through a helper outside it, because the link from
/// here may be the broken one.
const DIRECT_ATTEMPTS: [usize; 3] = [0, 1, 4];
/// An agent that ends waits for this many attempts.
const QUICK_ATTEMPTS: usize = 3;
/// How long a helper waits for the acknowledgement of its only attempt, in timeouts.
const HELPER_WAIT: u32 = 8;
/// A part with several members is given up after this many attempts, and gossip takes over.
const ATTEMPTS_FOR_SEVERAL: usize = 4;
/// Gossip also takes over if one of this many parts, and at least this many, fail twice. That happens from about 20 % loss.
const FAILING_PARTS: usize = 3;

/// With a timeout of this length, a retry would come later than the rounds of gossip. So copies follow the first attempt.
const DISTANT_TIMEOUT_MIN: Duration = Duration::from_millis(20);
/// Time between copies. A zone has normally spread the first one by then, so that the next causes no further branches.
const COPY_GAP: Duration = Duration::from_millis(5);
/// Copies for another zone. The last ones go through helpers in a third zone, if there is one.
const ZONE_COPIES: usize = 3;
const HELPED_COPIES: usize = 2;

/// Why this agent has to deliver to a range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TreeRole {
    /// It has written the records.
    Owner,
    /// It is in the range.
    Delegate,
    /// The sender has not reached the range itself. It gets this acknowledgement if a member of the range takes it over.
    Helper(SocketAddr, BranchReceipt),
}

#[derive(Debug)]
struct OpenPart {
    range: TreeRange,
    number: u32,
    attempts: usize,
    /// The copies that have followed the first attempt, and those that are still to follow.
    copies: usize,
    copies_left: usize,
    due: Instant,
}

#[derive(Debug)]
pub(super) struct Broadcast {
    id: u64,
    pub(super) role: TreeRole,
    pub(super) records: Vec<(Record, Age)>,
    /// The frame with the records, encoded once for all receivers.
    encoded: Vec<u8>,
    open: Vec<OpenPart>,
    parts: usize,
    failed_twice: usize,
    /// Whether the tree may miss so many members that the records have to be gossiped.
    pub(super) has_failed: bool,
}

impl Broadcast {
    /// `parts` are the ranges with their numbers.
    pub(super) fn new(
        id: u64,
        role: TreeRole,
        records: Vec<(Record, Age)>,
        parts: impl Iterator<Item = (TreeRange, u32)>,
        now: Instant,
    ) -> Self {
        let mut encoded = Vec::new();
        Frame::Records(records.iter().map(|(record, _)| record.clone()).collect()).encode_into(&mut encoded);
        let open: Vec<OpenPart> = parts
            .map(|(range, number)| OpenPart {
                range,
                number,
                attempts: 0,
                copies: 0,
                copies_left: 0,
                due: now,
            })
            .collect();
        Self { id, role, records, encoded, parts: open.len(), open, failed_twice: 0, has_failed: false }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.open.iter().map(|part| part.due).min()
    }

    pub(super) fn is_over(&self) -> bool {
        self.open.is_empty() || self.has_failed
    }

    /// Whether several parts have failed twice, or the only one. A single part among many may just be unlucky.
    pub(super) fn has_met_a_fault(&self) -> bool {
        self.failed_twice >= self.parts.min(2)
    }

    /// Whether a part is still in its quick attempts.
    pub(super) fn awaits_first_acks(&self) -> bool {
        self.open.iter().any(|part| part.attempts <= QUICK_ATTEMPTS)
    }

    /// Returns whether `number` belongs to this broadcast.
    pub(super) fn handle_ack(&mut self, number: u32) -> bool {
        let at = self.open.iter().position(|part| part.number == number);
        at.map(|at| self.open.remove(at)).is_some()
    }

    /// Makes the attempts that are due. `admit` is called for each with its receiver and the part's members. It returns
    /// how long to wait, or `None` if nothing more may be sent.
    pub(super) fn send_due(
        &mut self,
        cx: &mut TreeCx<'_>,
        mut admit: impl FnMut(TreePosition, &[TreePosition]) -> Option<Duration>,
    ) {
        let (mut open, now) = (std::mem::take(&mut self.open), cx.now);
        let is_helper = matches!(self.role, TreeRole::Helper(..));
        open.retain_mut(|part| {
            if part.due > now || self.has_failed {
                return true;
            }
            if is_helper && part.attempts > 0 {
                return false;
            }
            let members = cx.relays.within(part.range);
            let Some(to) = self.receiver(part, members, cx) else { return false };
            self.note_attempt(part.attempts, members, cx.peers);
            let timeout = (!self.has_failed).then(|| admit(to, members)).flatten();
            let Some(timeout) = timeout.filter(|_| self.send(part, members.len(), to, cx)) else {
                self.has_failed = true;
                return true;
            };
            if part.copies_left > 0 {
                part.copies += 1;
                part.copies_left -= 1;
            } else {
                part.attempts += 1;
                if part.attempts == 1 && timeout >= DISTANT_TIMEOUT_MIN {
                    part.copies_left = self.copies_for(members, cx);
                }
            }
            let Some(wait) = WAITS.get(part.attempts - 1) else { return false };
            let wait = (timeout * if is_helper { HELPER_WAIT } else { *wait }).min(WAIT_MAX).max(timeout);
            part.due = now + if part.copies_left > 0 { COPY_GAP } else { wait };
            true
        });
        self.open = open;
    }

    /// The number of copies for a distant part.
    fn copies_for(&self, members: &[TreePosition], cx: &TreeCx<'_>) -> usize {
        match (self.role, members) {
            (TreeRole::Helper(..), _) => 0,
            (_, [first, ..]) if cx.relays.position_of(cx.own).is_some_and(|own| own.zone != first.zone) => {
                ZONE_COPIES
            }
            // A zone that is spread out has a second delegate for this range.
            (TreeRole::Delegate, [_]) => 0,
            _ => 1,
        }
    }

    /// Decides from the failures so far whether to give the tree up. Members that are suspect say nothing about the network.
    fn note_attempt(&mut self, attempts: usize, members: &[TreePosition], peers: &Peers) {
        if attempts == 0 {
            return;
        }
        let alive = members.iter().filter(|it| is_alive(**it, peers)).take(2).count();
        if attempts == 2 && alive > 0 {
            self.failed_twice += 1;
            let is_cut_off = self.role == TreeRole::Owner && self.failed_twice == self.parts;
            self.has_failed |=
                is_cut_off || self.failed_twice >= FAILING_PARTS.max(self.parts.div_ceil(FAILING_PARTS));
        }
        // Helpers find a way around one broken link, but around many only by chance.
        self.has_failed |=
            attempts >= ATTEMPTS_FOR_SEVERAL && (alive > 1 || (alive == 1 && self.failed_twice > 1));
    }

    /// The member that gets the next attempt, or `None` if the part has no members any more.
    ///
    /// The choice follows from the broadcast's id, so the work is spread over all members, and two agents that got the same
    /// range choose the same.
    fn receiver(&self, part: &OpenPart, members: &[TreePosition], cx: &TreeCx<'_>) -> Option<TreePosition> {
        let zone = members.first()?.zone;
        let draw =
            xxhash_rust::xxh3::xxh3_64_with_seed(&part.range.first.key.0.to_le_bytes(), self.id) as usize;
        let own_zone = cx.relays.position_of(cx.own).map(|own| own.zone);
        let turn = part.attempts + part.copies;
        if part.copies + HELPED_COPIES >= ZONE_COPIES && part.copies_left > 0 {
            let third = rotated(cx.relays.all(), draw).filter(|member| {
                Some(member.zone) != own_zone && !contains(part.range, *member) && is_alive(*member, cx.peers)
            });
            if let Some(helper) = third.cycle().nth(turn) {
                return Some(helper);
            }
        }
        let helper = |is_near: bool| {
            let is_helper = |it: &TreePosition| {
                (it.zone == zone) == is_near
                    && it.key != cx.own
                    && !contains(part.range, *it)
                    && is_alive(*it, cx.peers)
            };
            let among = cx.relays.within(if is_near { zone_range(zone) } else { EVERYBODY });
            rotated(among, draw).filter(is_helper).cycle().nth(part.attempts)
        };
        // Firewalls treat the hosts of a zone alike, so helpers in the part's zone and outside it take turns. But when
        // several members of this zone fail, that is more likely bad luck, for which a detour is too slow.
        let is_near = part.attempts.is_multiple_of(2) || (own_zone == Some(zone) && members.len() > 1);
        let helper =
            (!DIRECT_ATTEMPTS.contains(&part.attempts)).then(|| helper(is_near).or_else(|| helper(!is_near)));
        // Helpers choose different members.
        let draw = if matches!(self.role, TreeRole::Helper(..)) { draw ^ cx.own.0 as usize } else { draw };
        let others = || rotated(members, draw).filter(|it| it.key != cx.own);
        let alive = || others().filter(|it| is_alive(*it, cx.peers)).cycle().nth(turn);
        helper.flatten().or_else(alive).or_else(|| others().cycle().nth(turn))
    }

    /// Returns whether the datagram could be made. Another sender may have filled its own more than this agent may.
    fn send(&self, part: &OpenPart, members: usize, to: TreePosition, cx: &mut TreeCx<'_>) -> bool {
        let Some(peer) = cx.peers.get(to.key) else { return false };
        let branch = Frame::Branch(Branch {
            receipt: BranchReceipt { number: part.number, sent_us: clock_us(cx.now) },
            broadcast: self.id,
            range: part.range,
            members: u32::try_from(members).unwrap_or(u32::MAX),
        });
        let ages = Frame::Ages(self.records.iter().map(|(_, age)| age.to_wire(cx.now)).collect());
        let mut datagram = cx.datagrams.build(cx.config.plain_bytes(DATAGRAM_BYTES_MIN));
        let fits = datagram.push_with(|out| {
            branch.encode_into(out);
            out.extend(&self.encoded);
            ages.encode_into(out);
        });
        if fits {
            let bytes = datagram.finish();
            cx.rumours.spend(bytes.len());
            cx.datagrams.push(Outgoing { to: peer.addr, bytes });
        }
        fits
    }
}

/// The time as a [`BranchReceipt`] has it.
pub(super) const fn clock_us(now: Instant) -> u32 {
    (now.as_nanos() / 1_000) as u32
}

fn is_alive(position: TreePosition, peers: &Peers) -> bool {
    peers.get(position.key).is_some_and(|peer| peer.state == Liveness::Alive)
}

/// All of `members`, beginning at the one that `draw` selects.
fn rotated(members: &[TreePosition], draw: usize) -> impl Iterator<Item = TreePosition> + Clone {
    let (before, from) = members.split_at(draw % members.len().max(1));
    from.iter().chain(before).copied()
}
