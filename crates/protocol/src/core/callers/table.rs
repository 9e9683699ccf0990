//! The callers of one host.
//!
//! Services that were registered when they were looked up have one quota, and all other names another, so a flood of random
//! names displaces only its own kind. An open watch is never dropped; the limits on waiting requests bound those.
//! Whatever is dropped leaves a mark in the [`CallerCoverage`].

pub use shoal_types::api::ANY_CLUSTER;

use crate::model::Instant;
use crate::wire::callers::{
    CallerCoverage, CallerIdentity, CallerKey, CallerPage, CallerQuery, CallerRow, CallerSelection,
    LookupInterface, ServiceHash,
};
use crate::wire::codec;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Bound;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// How long a row is kept after its last lookup.
pub const REMEMBERED_FOR: Duration = Duration::from_secs(30 * 24 * 3_600);
/// Rows for registered services, and for other names.
pub(super) const REGISTERED_MAX: usize = 16_384;
pub(super) const UNKNOWN_MAX: usize = 2_048;
/// A full quota drops this fraction of its rows at once, so that a flood does not sort the table for every name.
const DROPPED_ONE_IN: usize = 8;
/// Services for which drops are known one by one. Further drops count for all services.
const DROP_MARKS_MAX: usize = 1_024;
/// Users whose names are known.
const USERS_MAX: usize = 4_096;
/// Longer texts are cut, so that any row fits into a datagram. No service has a longer name.
const SERVICE_BYTES_MAX: usize = 256;
const TEXT_BYTES_MAX: usize = 64;

/// Milliseconds on the process's clock. Restored rows are older than the process, so it can be negative.
type Millis = i64;

/// One lookup of a service.
#[derive(Debug, Clone, Copy)]
pub struct ServiceLookup<'a> {
    /// The name, in any case.
    pub service: &'a str,
    /// See [`CallerRow::cluster`].
    pub cluster: &'a str,
    /// How it was looked up.
    pub interface: LookupInterface,
    /// By whom.
    pub caller: CallerIdentity<&'a str>,
    /// Whether the service has instances, healthy or not.
    pub is_registered: bool,
    /// Whether an instance was returned. `None` if that is not known yet.
    pub has_returned: Option<bool>,
    /// Whether it adds to the count. A template that merely still uses a service does not.
    pub is_counted: bool,
}

impl ServiceLookup<'_> {
    fn key(&self) -> CallerKey {
        let CallerIdentity { address, uid, program, parent, service } = self.caller;
        let mut numbers = [0; 23];
        let kinds = [self.interface.into(), address.is_some().into(), uid.is_some().into()];
        numbers[..3].copy_from_slice(&kinds);
        numbers[3..7].copy_from_slice(&uid.unwrap_or(0).to_le_bytes());
        numbers[7..].copy_from_slice(&match address {
            Some(IpAddr::V4(ip)) => ip.to_ipv6_mapped().octets(),
            Some(IpAddr::V6(ip)) => ip.octets(),
            None => [0; 16],
        });
        let texts = [self.cluster, program, parent].map(|text| cut(text, TEXT_BYTES_MAX));
        let caller = (texts.into_iter().chain([cut(service, SERVICE_BYTES_MAX)]))
            .fold(xxh3_64_with_seed(&numbers, 0), |hash, text| xxh3_64_with_seed(text.as_bytes(), hash));
        CallerKey { service: ServiceHash::of(cut(self.service, SERVICE_BYTES_MAX)), caller }
    }
}

fn cut(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

fn millis(time: Duration) -> Millis {
    Millis::try_from(time.as_millis()).unwrap_or(Millis::MAX)
}

fn age(at: Millis, now: Instant) -> u64 {
    u64::try_from(millis(now.since_start()).saturating_sub(at)).unwrap_or(0)
}

#[derive(Debug)]
struct CallerEntry {
    service: Box<str>,
    cluster: Box<str>,
    interface: LookupInterface,
    caller: CallerIdentity<Box<str>>,
    count: u64,
    last: Millis,
    watches: u32,
    has_returned: bool,
    /// Whether the service was registered at any of the lookups.
    is_registered: bool,
}

impl CallerEntry {
    fn new(lookup: &ServiceLookup<'_>) -> Self {
        let CallerIdentity { address, uid, program, parent, service } = lookup.caller;
        let [cluster, program, parent] =
            [lookup.cluster, program, parent].map(|text| cut(text, TEXT_BYTES_MAX).into());
        Self {
            service: cut(&lookup.service.to_lowercase(), SERVICE_BYTES_MAX).into(),
            cluster,
            interface: lookup.interface,
            caller: CallerIdentity {
                address,
                uid,
                program,
                parent,
                service: cut(service, SERVICE_BYTES_MAX).into(),
            },
            count: 0,
            last: Millis::MIN,
            watches: 0,
            has_returned: lookup.is_registered,
            is_registered: lookup.is_registered,
        }
    }

    fn age(&self, now: Instant) -> u64 {
        if self.watches > 0 { 0 } else { age(self.last, now) }
    }

    fn is_expired(&self, now: Instant) -> bool {
        u128::from(self.age(now)) > REMEMBERED_FOR.as_millis()
    }
}

/// The rows of one kind.
#[derive(Debug, Default)]
struct RowQuota {
    used: usize,
    /// Open watches may exceed the quota. Then rows are dropped again only at this number.
    drop_at: usize,
    /// The newest lookup that was dropped.
    dropped: Option<Millis>,
}

/// A table as it is saved. All times are ages in milliseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerSnapshot {
    /// Without the drops in `dropped`.
    pub coverage: CallerCoverage,
    /// The newest lookup that was dropped, for single services.
    pub dropped: Vec<(ServiceHash, u64)>,
    /// The rows of registered services.
    pub registered: Vec<CallerRow>,
    /// The other rows.
    pub unknown: Vec<CallerRow>,
}

/// Who has looked up which service on this host.
#[derive(Debug)]
pub struct CallerTable {
    entries: BTreeMap<CallerKey, CallerEntry>,
    /// For other names, and for registered services.
    quotas: [RowQuota; 2],
    dropped: BTreeMap<ServiceHash, Millis>,
    users: BTreeMap<u32, Box<str>>,
    began: Millis,
    watches: usize,
    additions: u64,
}

impl CallerTable {
    /// An empty table that records from now on.
    pub fn new(now: Instant) -> Self {
        Self {
            entries: BTreeMap::new(),
            quotas: Default::default(),
            dropped: BTreeMap::new(),
            users: BTreeMap::new(),
            began: millis(now.since_start()),
            watches: 0,
            additions: 0,
        }
    }

    // ---- recording

    /// Records a lookup.
    pub fn record(&mut self, lookup: &ServiceLookup<'_>, now: Instant) {
        self.update(lookup, now, |_| {});
    }

    /// Records what a proxy says about a service. `attempts` is its total, or 0 if it has not tried to connect since its start.
    pub fn record_proxy(&mut self, lookup: &ServiceLookup<'_>, attempts: u64, now: Instant) {
        let known = self.entries.get(&lookup.key()).map(|entry| (entry.count, entry.last));
        let is_waiting = lookup.has_returned == Some(false);
        if known.is_none() && attempts == 0 && !is_waiting {
            return;
        }
        self.update(lookup, now, |entry| match known {
            Some((count, last)) if !is_waiting && [0, count].contains(&attempts) => entry.last = last,
            _ if attempts > 0 => entry.count = attempts,
            _ => {}
        });
    }

    /// Records a lookup that stays current until [`Self::close_watch`].
    pub fn open_watch(&mut self, lookup: &ServiceLookup<'_>, now: Instant) -> CallerKey {
        self.watches += 1;
        // A blocking query follows a plain one. Until it returns, nothing else tells what another cluster has for it.
        let plain = ServiceLookup { interface: LookupInterface::Http, ..*lookup };
        let is_elsewhere =
            !lookup.cluster.is_empty() && self.entries.get(&plain.key()).is_some_and(|it| it.has_returned);
        let lookup = ServiceLookup { is_registered: lookup.is_registered || is_elsewhere, ..*lookup };
        self.update(&lookup, now, |entry| entry.watches += 1)
    }

    /// Notes whether the last response to an open watch had an instance.
    pub fn set_returned(&mut self, watch: CallerKey, has_returned: bool) {
        let Some(entry) = self.entries.get_mut(&watch) else { return };
        entry.has_returned = has_returned;
        if has_returned && !std::mem::replace(&mut entry.is_registered, true) {
            self.count_promotion();
        }
    }

    /// Ends a watch. Call this once for each [`Self::open_watch`].
    pub fn close_watch(&mut self, watch: CallerKey, now: Instant) {
        let Some(entry) = self.entries.get_mut(&watch).filter(|entry| entry.watches > 0) else { return };
        entry.watches -= 1;
        entry.last = millis(now.since_start());
        self.watches -= 1;
        // A response may have moved it to the other quota.
        let is_registered = entry.is_registered;
        self.make_room(is_registered, now);
    }

    fn update(
        &mut self,
        lookup: &ServiceLookup<'_>,
        now: Instant,
        change: impl FnOnce(&mut CallerEntry),
    ) -> CallerKey {
        let key = lookup.key();
        let apply = |entry: &mut CallerEntry| {
            if entry.is_expired(now) {
                entry.count = 0;
            }
            entry.count = entry.count.saturating_add(lookup.is_counted.into());
            entry.last = millis(now.since_start());
            entry.has_returned = lookup.has_returned.unwrap_or(entry.has_returned);
            change(entry);
        };
        match self.entries.get_mut(&key) {
            Some(entry) => {
                apply(entry);
                if lookup.is_registered && !std::mem::replace(&mut entry.is_registered, true) {
                    self.count_promotion();
                    self.make_room(true, now);
                }
            }
            None => {
                let mut entry = CallerEntry::new(lookup);
                apply(&mut entry);
                self.insert(key, entry, now);
            }
        }
        key
    }

    fn count_promotion(&mut self) {
        self.quotas[0].used -= 1;
        self.quotas[1].used += 1;
        self.additions += 1;
    }

    fn insert(&mut self, key: CallerKey, entry: CallerEntry, now: Instant) {
        self.make_room(entry.is_registered, now);
        self.quotas[usize::from(entry.is_registered)].used += 1;
        self.additions += u64::from(entry.is_registered);
        if let Some(twin) = self.entries.insert(key, entry) {
            self.quotas[usize::from(twin.is_registered)].used -= 1;
        }
    }

    /// Drops rows of one kind if its quota is full.
    ///
    /// Among registered services, those with the most callers lose their oldest ones, so a service with a few rare callers
    /// keeps them. Among other names, those with the fewest lookups go first, so a mistyped name outlasts random ones.
    fn make_room(&mut self, is_registered: bool, now: Instant) {
        let (kind, max) = if is_registered { (1, REGISTERED_MAX) } else { (0, UNKNOWN_MAX) };
        if self.quotas[kind].used < max.max(self.quotas[kind].drop_at) {
            return;
        }
        self.expire(now);
        let closed =
            self.entries.iter().filter(|(_, it)| it.is_registered == is_registered && it.watches == 0);
        let mut victims: Vec<(i64, Millis, CallerKey)> =
            closed.map(|(key, it)| (it.count.max(1).ilog2().into(), it.last, *key)).collect();
        if is_registered {
            for service in victims.chunk_by_mut(|a, b| a.2.service == b.2.service) {
                service.sort_unstable_by_key(|(_, last, _)| Reverse(*last));
                (0..).zip(service).for_each(|(newer, (worth, ..))| *worth = -newer);
            }
        }
        victims.sort_unstable();
        let batch = max / DROPPED_ONE_IN;
        for (_, last, key) in victims.into_iter().take(self.quotas[kind].used.saturating_sub(max - batch)) {
            self.entries.remove(&key);
            self.quotas[kind].used -= 1;
            if is_registered
                && (self.dropped.len() < DROP_MARKS_MAX || self.dropped.contains_key(&key.service))
            {
                self.dropped.entry(key.service).and_modify(|at| *at = last.max(*at)).or_insert(last);
            } else {
                self.quotas[kind].dropped = self.quotas[kind].dropped.max(Some(last));
            }
        }
        self.quotas[kind].drop_at = self.quotas[kind].used + batch;
    }

    /// Frees the rows that are older than [`REMEMBERED_FOR`].
    pub fn expire(&mut self, now: Instant) {
        for (_, entry) in self.entries.iter().filter(|(_, entry)| entry.is_expired(now)) {
            self.quotas[usize::from(entry.is_registered)].used -= 1;
        }
        self.entries.retain(|_, entry| !entry.is_expired(now));
        self.dropped.retain(|_, at| u128::from(age(*at, now)) <= REMEMBERED_FOR.as_millis());
    }

    /// Whether [`Self::set_user`] has been called for this user.
    pub fn knows_user(&self, uid: u32) -> bool {
        self.users.contains_key(&uid) || self.users.len() >= USERS_MAX
    }

    /// Sets the name that rows show for a user.
    pub fn set_user(&mut self, uid: u32, name: &str) {
        if self.users.len() < USERS_MAX || self.users.contains_key(&uid) {
            self.users.insert(uid, cut(name, TEXT_BYTES_MAX).into());
        }
    }

    // ---- reading

    /// A number that rises whenever a registered service gets a new caller.
    pub const fn additions(&self) -> u64 {
        self.additions
    }

    /// Whether any watch is open.
    pub const fn has_watches(&self) -> bool {
        self.watches > 0
    }

    /// The rows that follow `after`, as far as they fit into `room` bytes.
    pub fn page(
        &self,
        query: CallerQuery,
        after: Option<CallerKey>,
        mut room: usize,
        now: Instant,
    ) -> CallerPage {
        let only = if let CallerSelection::Service(service) = query.selection { Some(service) } else { None };
        let first = only.map(|service| CallerKey { service, caller: 0 });
        let start = match (after, first) {
            (Some(after), first) if Some(after) >= first => Bound::Excluded(after),
            (_, first) => first.map_or(Bound::Unbounded, Bound::Included),
        };
        let mut page = CallerPage { coverage: Some(self.coverage(only, now)), ..CallerPage::default() };
        let mut last = after;
        for (key, entry) in self.entries.range((start, Bound::Unbounded)) {
            let is_selected = match query.selection {
                CallerSelection::Service(service) if service != key.service => break,
                CallerSelection::All | CallerSelection::Service(_) => true,
                CallerSelection::InVain => !entry.has_returned,
                CallerSelection::ServiceNames => {
                    ["", ANY_CLUSTER].contains(&&*entry.cluster)
                        && last.is_none_or(|it| it.service != key.service)
                }
            };
            // A proxy that has only waited for the service is no caller once the service is there.
            let is_idle_proxy =
                entry.interface == LookupInterface::Proxy && entry.count == 0 && entry.has_returned;
            if !is_selected || is_idle_proxy || entry.age(now) > query.within_ms || entry.is_expired(now) {
                continue;
            }
            let mut row = self.row(entry, now);
            if query.selection == CallerSelection::ServiceNames {
                (row.caller, row.user) = Default::default();
            }
            let Some(left) = room.checked_sub(codec::encode(&row).len()) else {
                page.next = last;
                break;
            };
            (room, last) = (left, Some(*key));
            page.rows.push(row);
        }
        page
    }

    fn coverage(&self, only: Option<ServiceHash>, now: Instant) -> CallerCoverage {
        let marked = only.map_or_else(|| self.dropped.values().max(), |service| self.dropped.get(&service));
        CallerCoverage {
            began_ms: age(self.began, now),
            dropped_registered_ms: self.quotas[1].dropped.max(marked.copied()).map(|at| age(at, now)),
            dropped_unknown_ms: self.quotas[0].dropped.map(|at| age(at, now)),
        }
    }

    fn row(&self, entry: &CallerEntry, now: Instant) -> CallerRow {
        let CallerIdentity { address, uid, program, parent, service } = &entry.caller;
        let [program, parent, service] = [program, parent, service].map(ToString::to_string);
        CallerRow {
            service: entry.service.to_string(),
            cluster: entry.cluster.to_string(),
            interface: entry.interface,
            caller: CallerIdentity { address: *address, uid: *uid, program, parent, service },
            user: uid.and_then(|uid| self.users.get(&uid)).map(ToString::to_string).unwrap_or_default(),
            count: entry.count,
            age_ms: entry.age(now),
            is_open: entry.watches > 0,
            has_returned: entry.has_returned,
        }
    }

    // ---- saving

    /// Notes that lookups before `now` may be missing.
    pub fn begin_anew(&mut self, now: Instant) {
        self.began = millis(now.since_start());
    }

    /// The whole table.
    pub fn snapshot(&self, now: Instant) -> CallerSnapshot {
        let rows = |is_registered: bool| {
            let kept =
                self.entries.values().filter(|it| it.is_registered == is_registered && !it.is_expired(now));
            kept.map(|entry| self.row(entry, now)).collect()
        };
        let dropped_registered_ms = self.quotas[1].dropped.map(|at| age(at, now));
        CallerSnapshot {
            coverage: CallerCoverage { dropped_registered_ms, ..self.coverage(None, now) },
            dropped: self.dropped.iter().map(|(service, at)| (*service, age(*at, now))).collect(),
            registered: rows(true),
            unknown: rows(false),
        }
    }

    /// The table of a snapshot that was taken `downtime` ago. Its watches ended then.
    pub fn restore(snapshot: &CallerSnapshot, downtime: Duration, now: Instant) -> Self {
        let taken = millis(now.since_start()).saturating_sub(millis(downtime));
        let at = |age_ms: u64| taken.saturating_sub_unsigned(age_ms);
        let mut table = Self::new(now);
        table.began = at(snapshot.coverage.began_ms);
        table.quotas[0].dropped = snapshot.coverage.dropped_unknown_ms.map(at);
        table.quotas[1].dropped = snapshot.coverage.dropped_registered_ms.map(at);
        table.dropped = snapshot.dropped.iter().map(|(service, age_ms)| (*service, at(*age_ms))).collect();
        for (rows, is_registered) in [(&snapshot.registered, true), (&snapshot.unknown, false)] {
            for row in rows {
                let CallerIdentity { address, uid, program, parent, service } = &row.caller;
                let lookup = ServiceLookup {
                    service: &row.service,
                    cluster: &row.cluster,
                    interface: row.interface,
                    caller: CallerIdentity { address: *address, uid: *uid, program, parent, service },
                    is_registered,
                    has_returned: None,
                    is_counted: false,
                };
                let (count, last, has_returned) = (row.count, at(row.age_ms), row.has_returned);
                table.insert(
                    lookup.key(),
                    CallerEntry { count, last, has_returned, ..CallerEntry::new(&lookup) },
                    now,
                );
                if let Some(uid) = uid.filter(|_| !row.user.is_empty()) {
                    table.set_user(uid, &row.user);
                }
            }
        }
        table.expire(now);
        table
    }
}
