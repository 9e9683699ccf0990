//! Keeps the records of the services that were asked for, for all responders of an agent together.
//!
//! An entry is valid while the index of its lookup stays the same, and is then the start for the next one. The lock is not held
//! during that update. A full cache is cleared.

use super::endpoints::{ServiceRecords, WantedRecords};
use super::options::Options;
use crate::view::{LookupRequest, PreferenceScope, View};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Maximum number of entries. Each combination of service, tag and kind of query counts.
const CACHED_MAX: usize = 1_024;
/// Maximum number of records in all entries, besides [`CATALOG_COPIES`] times the catalog.
const RECORDS_MAX: usize = 100_000;
/// An entry also counts a record for this many instances of its service, whether they match or not.
const INSTANCES_PER_RECORD: usize = 20;
/// Callers ask for A, AAAA and SRV records, and even the largest service must fit.
const CATALOG_COPIES: usize = 4;

/// The text stands for the cluster and the request.
pub(super) type RecordsKey = (WantedRecords, PreferenceScope, String);

/// A query needs more work than its budget allows. This has the size of its service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OverBudget(pub(crate) usize);

#[derive(Debug)]
struct CachedRecords {
    view_index: u64,
    lookup_index: u64,
    size: usize,
    records: Arc<ServiceRecords>,
}

#[derive(Debug, Default)]
struct CachedServices {
    known: BTreeMap<RecordsKey, CachedRecords>,
    size: usize,
}

/// See the [module documentation](self). Clones share their entries.
#[derive(Debug, Clone, Default)]
pub(crate) struct DnsCache(Arc<Mutex<CachedServices>>);

impl DnsCache {
    fn lock(&self) -> MutexGuard<'_, CachedServices> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The current records for a request, or `None` if there is no such service. It reads at most `budget` instances.
    pub(super) fn get(
        &self,
        view: &View,
        key: RecordsKey,
        request: impl Fn() -> LookupRequest,
        options: &Options,
        budget: usize,
    ) -> Result<Option<Arc<ServiceRecords>>, OverBudget> {
        let earlier = match self.lock().known.get_mut(&key) {
            Some(known)
                if known.view_index == view.index()
                    || known.lookup_index == view.lookup_index(&request()) =>
            {
                known.view_index = view.index();
                return Ok(Some(Arc::clone(&known.records)));
            }
            known => known.map(|known| Arc::clone(&known.records)),
        };
        let request = request();
        let (instances, lookup_index) = (view.lookup_size(&request), view.lookup_index(&request));
        if instances == 0 {
            self.lock().remove(&key);
            return Ok(None);
        }
        let records = earlier.unwrap_or_default().update(view, request, key.0, options, budget);
        let records = Arc::new(records.ok_or(OverBudget(instances))?);
        let mut cache = self.lock();
        cache.remove(&key);
        if cache.known.len() >= CACHED_MAX
            || cache.size >= RECORDS_MAX + CATALOG_COPIES * view.instance_count()
        {
            *cache = CachedServices::default();
        }
        let size = records.count() + instances / INSTANCES_PER_RECORD;
        cache.size += size;
        cache.known.insert(
            key,
            CachedRecords { view_index: view.index(), lookup_index, size, records: Arc::clone(&records) },
        );
        Ok(Some(records))
    }
}

impl CachedServices {
    fn remove(&mut self, key: &RecordsKey) {
        self.size -= self.known.remove(key).map_or(0, |known| known.size);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::dns::tests::world::{World, service, tagged};

    fn world() -> World {
        let mut world = World::empty(Options::default());
        world.node("n1", "127.0.0.1", crate::model::MemberStatus::Alive, &[]);
        world
    }

    fn exists(cache: &DnsCache, world: &World, name: &str, budget: usize) -> Result<bool, OverBudget> {
        let key = (WantedRecords::Ipv4, PreferenceScope::Zone, name.to_owned());
        let found = cache.get(
            &world.view.load(),
            key,
            || LookupRequest::dotted(name, PreferenceScope::Zone),
            &Options::default(),
            budget,
        )?;
        Ok(found.is_some())
    }

    #[test]
    fn limits_cached_services() {
        let (mut world, cache) = (world(), DnsCache::default());
        for n in 0..CACHED_MAX + 100 {
            let name = format!("s{n}");
            world.service("n1", service(&name, &name, "10.0.0.1", 1));
            assert_eq!(exists(&cache, &world, &name, 1), Ok(true));
            assert!(cache.lock().known.len() <= CACHED_MAX);
        }
        assert_eq!(exists(&cache, &world, "absent", 1), Ok(false));
        let cache = cache.lock();
        assert_eq!((cache.known.len(), cache.size), (100, 100), "absent services are not cached");
    }

    #[test]
    fn many_tags_of_a_large_service_stay_cached() {
        let (mut world, cache) = (world(), DnsCache::default());
        let tags: Vec<String> = (0..200).map(|shard| format!("s{shard}")).collect();
        for (port, tag) in (0..1_000).zip(tags.iter().cycle()) {
            world.service("n1", tagged(service(&format!("w{port}"), "web", "10.0.0.1", port), &[tag]));
        }
        for budget in [1_000, 0] {
            for tag in &tags {
                assert_eq!(exists(&cache, &world, &format!("{tag}.web"), budget), Ok(true));
            }
        }
    }

    #[test]
    fn only_the_first_query_reads_all_of_a_large_service() {
        let (mut world, cache) = (world(), DnsCache::default());
        (0..1_000).for_each(|n| world.service("n1", service(&format!("w{n}"), "web", "10.0.0.1", n)));
        assert_eq!(exists(&cache, &world, "web", 999), Err(OverBudget(1_000)));
        assert_eq!(exists(&cache, &world, "web", 1_000), Ok(true));
        world.service("n1", service("w500", "web", "10.0.0.2", 1));
        assert_eq!(exists(&cache, &world, "web", 24), Ok(true));
    }
}
