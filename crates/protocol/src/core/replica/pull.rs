//! The pull of one owner's table: what its pages have listed so far, and up to which version it is complete.

use crate::core::replica::catalog::Pulled;
use crate::model::{Generation, NodeKey, Version};
use crate::wire::frame::{Body, Item, Page};
use bytes::Bytes;

/// The pull of one owner's table.
#[derive(Debug, Default)]
pub(super) struct Pull {
    from: Version,
    /// Versions of the writes that still stand, the oldest page first.
    standing: Vec<Version>,
    /// The version up to which the table was reported as complete.
    reported: Version,
    /// Number of large bodies that are still being fetched.
    fetching: usize,
    /// The lowest `complete_to` of the pages so far. The peer's table may have changed between two pages, and
    /// the first page could not list the new writes.
    complete_to: Option<Version>,
    /// The last page has arrived.
    ended: bool,
}

impl Pull {
    /// Adds a page. Returns its large bodies, which have to be fetched. A body over `max` bytes is refused with
    /// its page and does not delay other entries.
    pub(super) fn add_page(&mut self, page: &Page, is_first: bool, max: usize) -> Vec<Fetch> {
        if is_first {
            (self.from, self.reported) = (page.from, page.from);
        }
        let (mut at, begin) = (page.from.0, self.standing.len());
        for gap in &page.survivors {
            at = at.saturating_add(*gap);
            self.standing.push(Version(at));
        }
        self.standing.extend(page.items.iter().map(|item| item.version));
        // Writes that this agent has may be among the survivors, between the items.
        self.standing[begin..].sort_unstable();
        self.complete_to = Some(self.complete_to.map_or(page.complete_to, |v| v.min(page.complete_to)));
        let large = page.items.iter().filter_map(|item| match item.body {
            Body::Large(total) if total as usize <= max => Some(Fetch {
                owner: page.owner,
                generation: page.generation,
                item: item.clone(),
                total,
                got: Vec::new(),
            }),
            Body::Large(_) | Body::Bytes(_) | Body::Deleted => None,
        });
        let large: Vec<Fetch> = large.collect();
        self.fetching += large.len();
        large
    }

    /// What is complete before the page that begins at `next`, if that is more than was reported. So a pull that
    /// breaks off need not begin again.
    pub(super) fn completed_before(
        &mut self,
        next: Version,
        owner: NodeKey,
        generation: Generation,
    ) -> Option<Pulled> {
        let complete_to = self.complete_to.unwrap_or_default().min(next);
        if self.fetching > 0 || complete_to <= self.reported {
            return None;
        }
        // The last report covers all of it again, with entries that replaced others.
        let from = std::mem::replace(&mut self.reported, complete_to);
        let fresh = self.standing.iter().rev().take_while(|version| **version > from);
        let mut standing: Vec<Version> = fresh.filter(|version| **version <= complete_to).copied().collect();
        standing.sort_unstable();
        Some(Pulled { owner, generation, complete_to, from, standing, whole: false })
    }

    /// The last page has arrived.
    pub(super) const fn end(&mut self) {
        self.ended = true;
    }

    /// A large body has arrived.
    pub(super) const fn fetched(&mut self) {
        self.fetching = self.fetching.saturating_sub(1);
    }

    /// Whether all pages and all large bodies have arrived.
    pub(super) const fn is_complete(&self) -> bool {
        self.fetching == 0 && self.ended
    }

    /// The complete table.
    pub(super) fn into_pulled(mut self, owner: NodeKey, generation: Generation) -> Pulled {
        self.standing.sort_unstable();
        let complete_to = self.complete_to.unwrap_or_default();
        Pulled { owner, generation, complete_to, from: self.from, standing: self.standing, whole: true }
    }
}

/// A large body that is being fetched in pieces.
#[derive(Debug, Clone)]
pub(super) struct Fetch {
    pub(super) owner: NodeKey,
    pub(super) generation: Generation,
    item: Item,
    total: u32,
    got: Vec<u8>,
}

impl Fetch {
    pub(super) const fn version(&self) -> Version {
        self.item.version
    }

    /// Where the next piece begins, in bytes.
    pub(super) fn offset(&self) -> u32 {
        u32::try_from(self.got.len()).expect("a body is at most max_record_bytes")
    }

    /// Adds a piece of a body of `total` bytes. Returns `false` if it does not fit, because the peer has deleted
    /// or replaced the entry.
    pub(super) fn add(&mut self, total: u32, bytes: &[u8]) -> bool {
        let fits = total == self.total && !bytes.is_empty() && self.got.len() + bytes.len() <= total as usize;
        if fits {
            self.got.extend_from_slice(bytes);
        }
        fits
    }

    pub(super) const fn is_complete(&self) -> bool {
        self.got.len() == self.total as usize
    }

    /// The entry with its body.
    pub(super) fn into_item(self) -> Item {
        Item { body: Body::Bytes(Bytes::from(self.got)), ..self.item }
    }
}
