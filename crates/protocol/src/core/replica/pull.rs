//! The pull of one owner's table: what its pages have listed so far, and up to which version it is complete.
//!
//! The questions of a pull that has broken off may still be answered during the next one. A pull therefore knows which
//! page and which bodies it waits for. Counting any other would end it early, and missing entries would pass for deleted.

use crate::core::replica::catalog::Pulled;
use crate::model::{Generation, NodeKey, Version, entry_kind};
use crate::wire::frame::{Body, Item, Page, Want};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The pull of one owner's table.
#[derive(Debug, Default)]
pub(super) struct Pull {
    from: Version,
    /// Versions of the writes that still stand, the oldest page first.
    standing: Vec<Version>,
    /// The version up to which the table was reported as complete.
    reported: Version,
    /// The writes whose large bodies are still being fetched, each with the kind of its entry.
    fetching: BTreeMap<(Generation, Version), u8>,
    /// Where the next page begins, unless it is the first.
    cursor: Option<(Generation, Version)>,
    /// The lowest `complete_to` of the pages so far. The peer's table may have changed between two pages, and
    /// the first page could not list the new writes.
    complete_to: Option<Version>,
    /// The last page has arrived.
    ended: bool,
}

impl Pull {
    /// Whether `want` asks for the next page of this pull.
    pub(super) fn awaits_page(&self, want: &Want) -> bool {
        !self.ended && self.cursor == want.cursor.map(|cursor| (want.generation, cursor))
    }

    /// Whether this pull waits for the body that is fetched.
    pub(super) fn awaits_body(&self, fetch: &Fetch) -> bool {
        self.fetching.contains_key(&(fetch.generation, fetch.version()))
    }

    /// Adds a page. Returns its large bodies, which have to be fetched. A body over `max` bytes is refused with
    /// its page and does not delay other entries.
    pub(super) fn add_page(&mut self, page: &Page, max: usize) -> Vec<Fetch> {
        if self.cursor.is_none() {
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
        self.fetching
            .extend(large.iter().map(|fetch| ((fetch.generation, fetch.version()), fetch.item.kind)));
        self.cursor = page.next.map(|next| (page.generation, next));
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
        if !self.fetching.is_empty() || complete_to <= self.reported {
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
    pub(super) fn fetched(&mut self, fetch: &Fetch) {
        self.fetching.remove(&(fetch.generation, fetch.version()));
    }

    /// Whether all pages and all large bodies have arrived.
    pub(super) fn is_complete(&self) -> bool {
        self.fetching.is_empty() && self.ended
    }

    /// Whether everything has arrived that the health of an instance can depend on.
    pub(super) fn lacks_only_values(&self) -> bool {
        self.ended && self.fetching.values().all(|kind| *kind == entry_kind::VALUE)
    }

    /// What all pages have listed.
    pub(super) fn to_pulled(&self, owner: NodeKey, generation: Generation) -> Pulled {
        let mut standing = self.standing.clone();
        standing.sort_unstable();
        let complete_to = self.complete_to.unwrap_or_default();
        Pulled { owner, generation, complete_to, from: self.from, standing, whole: true }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::Config;
    use crate::core::replica::answer::page;
    use crate::core::replica::catalog::Catalog;
    use crate::core::replica::session::{MissingEntries, RepairProgress, RepairSession};
    use crate::model::{EntryKey, Instant};
    use crate::wire::frame::Ask;
    use crate::wire::record;
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};
    use std::net::SocketAddr;

    const OWNER: NodeKey = NodeKey(42);
    /// Bytes in a page or a piece of a body.
    const ROOM: usize = 100;

    /// An owner that keeps writing, and a reader that pulls from it. Questions are answered in any order.
    struct Pulling {
        own: Catalog,
        generation: Generation,
        reader: Catalog,
        session: RepairSession,
        open: Vec<(u32, Ask)>,
        rng: SmallRng,
    }

    impl Pulling {
        fn new(seed: u64) -> Self {
            let [own, reader] = [(); 2].map(|()| Catalog::new(Config::default()));
            let session = RepairSession::targeted(SocketAddr::from(([10, 0, 0, 1], 1)), 1);
            let rng = SmallRng::seed_from_u64(seed);
            Self { own, generation: Generation(1), reader, session, open: Vec::new(), rng }
        }

        fn write(&mut self) {
            let key = EntryKey::Other(
                [99, entry_kind::VALUE][self.rng.random_range(0..2)],
                format!("key{}", self.rng.random_range(0..6)).into(),
            );
            let body = Bytes::from(vec![self.rng.random(); [40, 250, 400][self.rng.random_range(0..3)]]);
            self.own.write_own(OWNER, self.generation, key, self.rng.random_bool(0.9).then_some(body));
        }

        fn restart(&mut self) {
            self.generation = Generation(self.generation.0 + 1);
            self.own.adopt_own(OWNER, self.generation);
        }

        fn want(&mut self) {
            let known = self.reader.owner(OWNER).map(|known| (known.generation(), known.complete_to()));
            let (generation, have) = known.unwrap_or_default();
            let want = Want { owner: OWNER, generation, have, cursor: None };
            self.session.want(MissingEntries { want, upto: (self.generation, Version(u64::MAX)) });
        }

        /// Answers one question. Returns whether there was one.
        fn answer(&mut self) -> bool {
            self.open.extend(self.session.questions(Instant::START, |_| false));
            if self.open.is_empty() {
                return false;
            }
            let table = self.own.owner(OWNER).expect("it has written");
            let progress = match self.open.swap_remove(self.rng.random_range(0..self.open.len())) {
                (id, Ask::Records(wants)) => {
                    self.session.on_records(id, vec![page(table, &wants[0], None, ROOM)], usize::MAX)
                }
                (id, Ask::Chunk { generation, version, offset, .. }) => {
                    let found = table.after(Version(0)).find(|(at, _)| *at == version);
                    let body =
                        found.filter(|_| generation == self.generation).and_then(|it| record::body(it.1));
                    let body = body.unwrap_or_default();
                    let piece: Vec<u8> = body.iter().copied().skip(offset as usize).take(ROOM).collect();
                    self.session.on_chunk(id, body.len().try_into().expect("is small"), &piece)
                }
                (_, ask) => panic!("{ask:?}"),
            };
            for step in progress {
                match step {
                    RepairProgress::Page(page) => self.reader.apply_page(&page),
                    RepairProgress::Item(owner, generation, item) => {
                        self.reader.apply_item(owner, generation, &item)
                    }
                    RepairProgress::LacksValues(pulled) => Ok(self.reader.settle_without_values(&pulled)),
                    RepairProgress::Complete(pulled) => Ok(self.reader.complete(&pulled)),
                }
                .expect("accepted");
            }
            true
        }
    }

    /// A pull breaks off when a large body is replaced. Its other questions are still answered during the next pull.
    #[test]
    fn late_answers_of_an_earlier_pull_lose_no_entry() {
        for seed in shoal_testkit::seeds(0..1_000) {
            let mut pulling = Pulling::new(seed);
            (0..8).for_each(|_| pulling.write());
            for _ in 0..60 {
                match pulling.rng.random_range(0..50) {
                    0 => pulling.restart(),
                    1..8 => pulling.write(),
                    8..20 => pulling.want(),
                    _ => drop(pulling.answer()),
                }
            }
            for _ in 0..3 {
                while pulling.answer() {}
                pulling.want();
            }
            assert_eq!(pulling.reader.head(OWNER), pulling.own.head(OWNER), "seed {seed}");
        }
    }
}
