//! A lookup that is kept from view to view, so that a change costs little more in a large service than in a small one.
//!
//! Views share the unchanged leaves of a service's tree, each with up to 24 instances. For each leaf a kept lookup has a *chunk*:
//! how many contenders of each kind it contains, and the *piece* of the response that the reader has made of it. Ranks depend only
//! on those counts. So an update reads the new leaves, ranks the few kinds, and makes new pieces for the chunks that are new or
//! whose ranks have changed. What remains linear is a few comparisons for each leaf.

use super::{ContenderPlace, FoundInstance, LookupConcession, LookupContender, LookupRequest};
use crate::view::View;
use crate::view::table::Instance;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

type InstanceLeaf = Arc<[Arc<Instance>]>;
/// Sorted, and each with its number of instances.
type ContenderCounts = Vec<(LookupContender, u64)>;

/// The result of one request as pieces of type `T`. All updates must be for that request, but its scope may change.
#[derive(Debug)]
pub struct KeptLookup<T> {
    chunks: Vec<Arc<LookupChunk<T>>>,
    /// What all pieces depend on: the label of a dotted name, whether zones count, whether the service has the option
    /// `single_writer`, and whether it has a writer.
    reading: (String, [bool; 3]),
}

/// The contenders in one leaf.
#[derive(Debug)]
struct LeafCensus {
    /// Weak, so that an outdated lookup does not keep the instances alive.
    leaf: Weak<[Arc<Instance>]>,
    /// Including those that need a concession.
    contenders: ContenderCounts,
    /// Whether a concession can make a difference to any of its instances.
    is_conditional: bool,
}

#[derive(Debug)]
struct LookupChunk<T> {
    census: Arc<LeafCensus>,
    concession: Option<LookupConcession>,
    /// One for each kind of contender.
    places: Vec<ContenderPlace>,
    /// For the instances on steady nodes and for those on flapping ones, if there are any.
    pieces: [Option<T>; 2],
}

/// Applies a request to single leaves.
struct LeafReader<'a> {
    view: &'a View,
    request: &'a LookupRequest,
    label: &'a str,
}

impl<'a> LeafReader<'a> {
    fn matching(&self, leaf: &'a InstanceLeaf, concessions: &[LookupConcession]) -> Vec<FoundInstance<'a>> {
        let matched = |instance: &'a Arc<Instance>| {
            self.view.matched(
                self.request,
                self.label,
                self.view.nodes.get(&**instance.node)?,
                instance,
                concessions,
            )
        };
        leaf.iter().filter_map(matched).collect()
    }

    fn count(&self, found: &[FoundInstance<'_>]) -> ContenderCounts {
        let mut counts = BTreeMap::new();
        for contender in self.view.contenders(self.request, found) {
            *counts.entry(contender).or_default() += 1;
        }
        Vec::from(Box::from_iter(counts))
    }

    /// Also returns the instances that match with every concession.
    fn census(&self, leaf: &'a InstanceLeaf) -> (LeafCensus, Vec<FoundInstance<'a>>) {
        let found = self.matching(leaf, LookupConcession::ALL);
        // A filter may drop a last resort only while it counts as one.
        let is_held = |instance: &Arc<Instance>| {
            self.view.nodes.get(&**instance.node).is_some_and(|node| node.is_held(instance))
        };
        let is_conditional = found.iter().any(|found| found.concession.is_some())
            || (self.request.filter.is_some() && leaf.iter().any(is_held));
        (LeafCensus { leaf: Arc::downgrade(leaf), contenders: self.count(&found), is_conditional }, found)
    }

    fn place<T>(&self, found: &mut [FoundInstance<'_>], chunk: &LookupChunk<T>) {
        let kinds = &chunk.census.contenders;
        for found in found {
            if let Some(contender) = self.view.contender(self.request, found)
                && let Ok(at) = kinds.binary_search_by(|(kind, _)| kind.cmp(&contender))
            {
                found.place(chunk.places[at]);
            }
        }
    }
}

impl<T> Default for KeptLookup<T> {
    fn default() -> Self {
        Self { chunks: Vec::new(), reading: Default::default() }
    }
}

impl<T> KeptLookup<T> {
    /// The pieces by node and ID, with those of flapping nodes last. `near` has no effect, because distances change all the time.
    pub fn pieces(&self) -> impl Iterator<Item = &T> {
        (0..2).flat_map(|part| self.chunks.iter().filter_map(move |chunk| chunk.pieces[part].as_ref()))
    }

    /// The result in `view`, or `None` if that means reading more than `budget` instances. `format` makes a piece of some instances.
    pub fn update(
        &self,
        view: &View,
        request: &LookupRequest,
        budget: usize,
        mut format: impl FnMut(&[FoundInstance<'_>]) -> T,
    ) -> Option<Self> {
        let (label, service) = view.reading_of(request);
        let reader = LeafReader { view, request, label };
        let reading = (
            label.to_owned(),
            [view.counts_zones(request.scope), view.has_single_writer(service), view.has_writer(service)],
        );
        let earlier = if reading == self.reading { self.chunks.as_slice() } else { &[] };
        let leaves = pair_leaves(leaves_of(view, service), earlier);
        if leaves.iter().filter(|(_, old)| old.is_none()).map(|(leaf, _)| leaf.len()).sum::<usize>() > budget
        {
            return None;
        }
        let (censuses, read): (Vec<_>, Vec<_>) = leaves
            .iter()
            .map(|(leaf, old)| match old {
                Some(old) => (Arc::clone(&old.census), None),
                None => {
                    let (census, found) = reader.census(leaf);
                    (Arc::new(census), Some(found))
                }
            })
            .unzip();

        let mut totals = sum_counts(&censuses);
        let chosen = view.choose_concession(request, service, totals.keys().copied());
        totals.retain(|kind, _| kind.needs.is_none() || kind.needs == chosen);
        let places =
            view.rank_contenders(request, service, totals.iter().map(|(kind, count)| (*kind, *count)));
        let places: BTreeMap<_, _> = totals.into_keys().zip(places).collect();

        let (mut chunks, mut left) = (Vec::with_capacity(leaves.len()), budget);
        for (((leaf, old), census), found) in leaves.into_iter().zip(&censuses).zip(read) {
            let concession = if census.is_conditional { chosen } else { None };
            let places = census.contenders.iter().map(|(kind, _)| places.get(kind).copied().flatten());
            if let Some(old) = old
                && old.concession == concession
                && places.clone().eq(old.places.iter().copied())
            {
                chunks.push(Arc::clone(old));
                continue;
            }
            left = left.checked_sub(leaf.len())?;
            let mut chunk = LookupChunk {
                census: Arc::clone(census),
                concession,
                places: places.collect(),
                pieces: [None, None],
            };
            let mut found = match found {
                Some(found) if !census.is_conditional => found,
                _ => reader.matching(leaf, concession.as_slice()),
            };
            reader.place(&mut found, &chunk);
            found.sort_by_key(|found| found.node.flapping);
            for part in found.chunk_by(|a, b| a.node.flapping == b.node.flapping) {
                chunk.pieces[usize::from(part[0].node.flapping)] = Some(format(part));
            }
            chunks.push(Arc::new(chunk));
        }
        Some(Self { chunks, reading })
    }

    /// The instances that may be different in `other`, by node and ID, and whether any of the rest is preferred. `view` is that of
    /// the update.
    pub(in crate::view) fn apart_from<'a>(
        &'a self,
        other: &Self,
        view: &'a View,
        request: &'a LookupRequest,
    ) -> (Vec<FoundInstance<'a>>, bool) {
        let reader = LeafReader { view, request, label: &self.reading.0 };
        let shared: BTreeSet<_> = other.chunks.iter().map(Arc::as_ptr).collect();
        let (mut apart, mut has_preferred) = (Vec::new(), false);
        for (chunk, leaf) in self.chunks.iter().zip(leaves_of(view, view.reading_of(request).1)) {
            if shared.contains(&Arc::as_ptr(chunk)) {
                has_preferred =
                    has_preferred || chunk.places.iter().flatten().any(|(rank, _)| rank.group == 0);
            } else {
                let mut found = reader.matching(leaf, chunk.concession.as_slice());
                reader.place(&mut found, chunk);
                apart.append(&mut found);
            }
        }
        (apart, has_preferred)
    }
}

fn leaves_of<'a>(view: &'a View, service: &str) -> Vec<&'a InstanceLeaf> {
    view.service(service).map(|service| service.instances.leaves()).unwrap_or_default()
}

/// Finds the chunk of each leaf that has not changed. A chunk reserves its leaf's address, and `Arc::make_mut` then moves the leaf.
fn pair_leaves<'l, 'c, T>(
    leaves: Vec<&'l InstanceLeaf>,
    chunks: &'c [Arc<LookupChunk<T>>],
) -> Vec<(&'l InstanceLeaf, Option<&'c Arc<LookupChunk<T>>>)> {
    let known: BTreeMap<_, _> =
        chunks.iter().map(|chunk| (chunk.census.leaf.as_ptr().addr(), chunk)).collect();
    leaves.into_iter().map(|leaf| (leaf, known.get(&leaf.as_ptr().addr()).copied())).collect()
}

fn sum_counts(censuses: &[Arc<LeafCensus>]) -> BTreeMap<&LookupContender, u64> {
    let mut totals = BTreeMap::new();
    for (kind, count) in censuses.iter().flat_map(|census| &census.contenders) {
        *totals.entry(kind).or_default() += count;
    }
    totals
}
