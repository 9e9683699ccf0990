//! Answers the questions of other members' repair sessions, from this agent's own tables.
//!
//! The answering agent keeps no state about the asking one, so any question may be repeated. An answer always
//! fits into one datagram.

use crate::core::bucket::{Bucket, Rate};
use crate::core::config::Config;
use crate::core::members::swim::Peers;
use crate::core::replica::catalog::{Catalog, Owner};
use crate::core::replica::digest::DigestTree;
use crate::core::replica::session::WANTS_PER_ASK;
use crate::model::{Generation, Instant, NodeKey, PackedEntry, Version};
use crate::wire::frame::{Answer, Ask, Body, Head, Held, Item, MemberUpdate, Page, Row, RowMember, Want};
use crate::wire::{codec, record};

/// Maximum number of wants that are served in one question.
const WANTS_MAX: usize = 32;
/// Bytes of a page besides its items: numbers, lengths and the page's own fields.
const PAGE_BYTES: usize = 40;
/// Maximum size of a survivor in the variable-length encoding.
const GAP_BYTES: usize = 9;
/// The same for one that follows the previous one closely. Many take a single byte, but the receiver needs eight
/// for each, and decodes no list that would take more than [`codec::DECODE_BYTES_MAX`].
const SHORT_GAP_BYTES: usize = 3;
/// Bytes of the frame around an answer.
const ANSWER_BYTES: usize = 16;

/// The bytes that answers may use: `gossip_bytes_per_s_max`, the same limit as for rumours.
#[derive(Debug)]
pub(crate) struct AnswerBudget {
    rate: Rate,
    bytes: Bucket,
}

impl AnswerBudget {
    pub(crate) fn new(config: &Config, now: Instant) -> Self {
        let rate = Rate::steady(config.gossip_bytes_per_s_max as f64);
        Self { rate, bytes: Bucket::new(rate, now) }
    }

    /// Whether another answer may be sent.
    pub(crate) fn has_room(&mut self, now: Instant) -> bool {
        self.bytes.refill(self.rate, now) > 0.0
    }

    /// An answer of this size was sent. It may use more than is left; then the next ones wait.
    pub(crate) fn spend(&mut self, bytes: usize) {
        self.bytes.spend(bytes as f64);
    }
}

/// The tables from which answers are made.
pub(crate) struct RepairTables<'a> {
    pub(crate) tree: &'a DigestTree,
    pub(crate) peers: &'a Peers,
    pub(crate) own: MemberUpdate,
    pub(crate) catalog: &'a Catalog,
    /// What the asking member has above the gaps in the tables that it asks for, in the order of its wants.
    pub(crate) held: &'a [Held],
}

impl RepairTables<'_> {
    /// The row of a node, according to this agent's tables.
    pub(crate) fn row(&self, key: NodeKey) -> Row {
        let update = if key == self.own.key { Some(self.own) } else { self.peers.as_update(key) };
        let member = update.map(|u| RowMember {
            epoch: u.epoch,
            incarnation: u.incarnation,
            state: u.state,
            addr: u.addr,
        });
        Row { key, member, table: self.catalog.table(key) }
    }

    /// The answer to `ask` in at most `room` bytes.
    pub(crate) fn answer(&self, ask: &Ask, room: usize) -> Answer {
        let room = room.saturating_sub(ANSWER_BYTES);
        match ask {
            Ask::Buckets => Answer::Digests(self.tree.buckets()),
            Ask::Parts { bucket } => Answer::Digests(self.tree.parts(*bucket).to_vec()),
            Ask::Rows { bucket, part, after } => self.rows(self.tree.keys(*bucket, *part, *after), room),
            Ask::Range { after, until } => self.rows(self.tree.keys_between(*after, *until), room),
            Ask::Records(wants) => self.records(wants, room),
            Ask::Chunk { owner, generation, version, offset } => {
                self.chunk(*owner, *generation, *version, *offset, room)
            }
        }
    }

    fn rows(&self, keys: impl Iterator<Item = NodeKey>, mut room: usize) -> Answer {
        let mut rows = Vec::new();
        for key in keys {
            let row = self.row(key);
            let bytes = codec::encode(&row).len();
            if bytes > room {
                return Answer::Rows { rows, more: true };
            }
            room -= bytes;
            rows.push(row);
        }
        Answer::Rows { rows, more: false }
    }

    /// The heads with which the sender of `ask` may carry its tables over into their owners' new generations. A pull can
    /// overtake the rumour of such a head, and after its first page the whole table has to follow.
    pub(crate) fn heads_to_adopt(&self, ask: &Ask) -> Vec<Head> {
        let Ask::Records(wants) = ask else { return Vec::new() };
        let may_adopt = |want: &&Want| {
            self.catalog.owner(want.owner).is_some_and(|table| {
                let is_unchanged = table.newest().0 == table.live_count() as u64 && !table.is_behind();
                want.have > Version(0)
                    && want.generation < table.generation()
                    && is_unchanged
                    && table.is_reliable()
            })
        };
        wants
            .iter()
            .take(WANTS_PER_ASK)
            .filter(may_adopt)
            .filter_map(|want| self.catalog.head(want.owner))
            .collect()
    }

    fn records(&self, wants: &[Want], mut room: usize) -> Answer {
        let mut pages = Vec::new();
        for (number, want) in wants.iter().take(WANTS_MAX).enumerate() {
            let Some(left) = room.checked_sub(PAGE_BYTES) else { break };
            // An agent that has the table of a node that the cluster does not know has saved it too, and takes only withdrawals.
            let compares_saved = want.generation > Generation(0) && self.peers.get(want.owner).is_none();
            // A table with refused entries has gaps, so it is not served. The asking member would take the
            // missing entries for deleted.
            let page = match self
                .catalog
                .owner(want.owner)
                .filter(|owner| owner.is_reliable() || (compares_saved && owner.is_intact()))
            {
                Some(owner) => page(owner, want, self.held.get(number), left),
                None => Page {
                    owner: want.owner,
                    generation: Generation(0),
                    from: Version(0),
                    survivors: Vec::new(),
                    items: Vec::new(),
                    next: None,
                    complete_to: Version(0),
                },
            };
            let empty = page.items.is_empty() && page.survivors.is_empty();
            if page.next.is_some() && empty && !pages.is_empty() {
                break;
            }
            room = room.saturating_sub(codec::encode(&page).len());
            let full = page.next.is_some();
            pages.push(page);
            if full {
                break;
            }
        }
        Answer::Records(pages)
    }

    fn chunk(
        &self,
        owner: NodeKey,
        generation: Generation,
        version: Version,
        offset: u32,
        room: usize,
    ) -> Answer {
        let gone = Answer::Chunk { total: 0, bytes: bytes::Bytes::new() };
        let Some(table) = self.catalog.owner(owner).filter(|o| o.generation() == generation) else {
            return gone;
        };
        let Some((at, entry)) = table.after(Version(version.0.saturating_sub(1))).next() else { return gone };
        let (Some(body), true) = (record::body(entry), at == version) else { return gone };
        let start = (offset as usize).min(body.len());
        let end = (start + room).min(body.len());
        let total = u32::try_from(body.len()).expect("a body is at most max_record_bytes");
        Answer::Chunk { total, bytes: body.slice(start..end) }
    }
}

impl Answer {
    /// Whether these are records, and a larger answer to `ask` would have more of them.
    pub(crate) fn is_part_of(&self, ask: &Ask) -> bool {
        match (self, ask) {
            (Self::Records(pages), Ask::Records(wants)) => {
                pages.len() < wants.len().min(WANTS_MAX) || pages.iter().any(|page| page.next.is_some())
            }
            _ => false,
        }
    }
}

/// The next page of `owner`'s table for `want`, with at most `room` bytes of items.
///
/// Writes after `want.have` are listed as items. Earlier ones are listed as survivors, and only if the
/// owner's table no longer remembers some deletion among them.
///
/// Writes that the asking member has, according to `held`, are listed as survivors as well.
pub(super) fn page(owner: &Owner, want: &Want, held: Option<&Held>, mut room: usize) -> Page {
    let same = want.generation == owner.generation();
    let have = if same { want.have } else { Version(0) };
    let mut runs = HeldRuns::new(held.filter(|_| same), have.max(want.cursor.unwrap_or_default()));
    let start = match want.cursor {
        Some(cursor) => cursor,
        None if owner.forgotten_to() > have && have > Version(0) => Version(0),
        None => have,
    };
    let mut page = Page {
        owner: want.owner,
        generation: owner.generation(),
        from: start,
        survivors: Vec::new(),
        items: Vec::new(),
        next: None,
        complete_to: owner.complete_to(),
    };
    let mut cursor = start;
    if start < have {
        cursor = survivors(owner, &mut page.survivors, start, have, &mut room);
        if cursor < have {
            page.next = Some(cursor);
            return page;
        }
    }
    let mut survivor = Version(page.survivors.iter().fold(start.0, |at, gap| at.saturating_add(*gap)));
    for (version, entry) in owner.after(cursor) {
        if runs.have(version) {
            if room < GAP_BYTES {
                page.next = Some(cursor);
                return page;
            }
            if !entry.is_deleted() {
                let gap = version.0 - survivor.0;
                room -= if gap <= u64::from(u16::MAX) { SHORT_GAP_BYTES } else { GAP_BYTES };
                page.survivors.push(gap);
                survivor = version;
            }
            cursor = version;
            continue;
        }
        let item = item(version, entry, room, page.items.is_empty() && page.survivors.is_empty());
        let bytes = codec::encode(&item).len();
        if bytes > room {
            page.next = Some(cursor);
            return page;
        }
        room -= bytes;
        cursor = item.version;
        page.items.push(item);
    }
    page
}

/// Walks through the runs of a [`Held`] in the order of versions.
struct HeldRuns<'a> {
    rest: std::slice::Iter<'a, u64>,
    /// The first version after the current run.
    end: u64,
    held: bool,
}

impl<'a> HeldRuns<'a> {
    fn new(held: Option<&'a Held>, from: Version) -> Self {
        let rest = held.map_or(&[][..], |held| &held.runs).iter();
        Self { rest, end: from.0.saturating_add(1), held: false }
    }

    /// Whether the asking member has this write. Versions must ascend from call to call.
    fn have(&mut self, version: Version) -> bool {
        while version.0 >= self.end {
            let Some(length) = self.rest.next() else { return false };
            self.end = self.end.saturating_add(*length);
            self.held = !self.held;
        }
        self.held
    }
}

/// An entry for a page. If its body does not even fit into a page of its own, only the size of the body is
/// sent.
fn item(version: Version, entry: &PackedEntry, room: usize, first: bool) -> Item {
    let (kind, id) = (entry.kind(), entry.id().to_owned());
    let mut item = Item { version, kind, id, body: Body::Deleted };
    if let Some(body) = record::body(entry) {
        let total = u32::try_from(body.len()).expect("a body is at most max_record_bytes");
        item.body = Body::Bytes(body);
        if first && codec::encode(&item).len() > room {
            item.body = Body::Large(total);
        }
    }
    item
}

/// Adds the live writes in `(from, have]` to `gaps`. Returns the version up to which they are listed.
fn survivors(owner: &Owner, gaps: &mut Vec<u64>, from: Version, have: Version, room: &mut usize) -> Version {
    let mut last = from;
    for version in owner.live_versions(from, have) {
        if *room < GAP_BYTES + PAGE_BYTES {
            return last;
        }
        *room -= GAP_BYTES;
        gaps.push(version.0 - last.0);
        last = version;
    }
    have
}
