//! A pool in which no client can starve the others.
//!
//! Anybody may take a free slot. A full pool makes room by the first of these steps that finds a victim:
//!
//! 1. The client with the most idle connections loses the one that has been idle longest. Each client is allowed a few,
//!    because a connection that has just been opened, or that carries a heartbeat every few seconds, looks idle too.
//! 2. The client with the most connections loses its oldest read, or else an idle connection. This may be the newcomer itself,
//!    because one address can stand for many processes. A client that holds less than the newcomer loses nothing.
//! 3. The largest client loses its oldest slot, even during a change, if it holds at least two more than the newcomer. With a
//!    smaller lead, two clients would take turns evicting each other.
//! 4. The same among the processes of the newcomer's own user.
//!
//! Otherwise the newcomer is refused. Within a client, each step takes from the process that has the most. A pool of requests
//! begins at step 3: a refused request gets an error that says why, so a client gains nothing by displacing its own.
//!
//! Steps 1 and 2 scan the pool. An index by idle time would avoid that, but every request would have to lock it.

use super::PoolMeter;
use super::lease::{ConnectionUse, Lease, LeaseActivity};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// A younger connection may be about to send a request.
const SHED_AFTER: Duration = Duration::from_millis(500);

/// See the [module documentation](self).
#[derive(Debug)]
pub(crate) struct FairPool {
    limit: usize,
    /// Slots that only clients of the Unix socket can take.
    reserved: usize,
    /// The idle connections that step 1 allows each client. `None` in a pool of requests.
    idle_allowed: Option<usize>,
    meter: Arc<PoolMeter>,
    epoch: Instant,
    ledger: Mutex<PoolLedger>,
}

/// Who holds a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PoolClient {
    /// A user of the Unix socket, and the process if it is known.
    User {
        uid: u32,
        pid: Option<i32>,
    },
    Address(IpAddr),
    /// A caller on the Unix socket whose credentials cannot be read.
    Unknown,
}

impl PoolClient {
    /// What all processes of this client have in common.
    const fn without_process(self) -> Self {
        match self {
            Self::User { uid, .. } => Self::User { uid, pid: None },
            Self::Address(_) | Self::Unknown => self,
        }
    }

    const fn is_remote(self) -> bool {
        matches!(self, Self::Address(_))
    }
}

impl fmt::Display for PoolClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User { uid, pid: Some(pid) } => write!(f, "uid {uid} (pid {pid})"),
            Self::User { uid, pid: None } => write!(f, "uid {uid}"),
            Self::Address(ip) => ip.fmt(f),
            Self::Unknown => f.write_str("unknown"),
        }
    }
}

impl FairPool {
    /// A pool of connections, of which `reserved` are kept for the Unix socket. Holders report their [`Lease::activity`].
    pub(crate) fn of_connections(meter: &Arc<PoolMeter>, limit: usize, reserved: usize) -> Arc<Self> {
        Self::new(meter, limit, reserved, Some((limit / 64).clamp(1, 16)))
    }

    /// A pool of requests that wait.
    pub(crate) fn of_requests(meter: &Arc<PoolMeter>, limit: usize) -> Arc<Self> {
        Self::new(meter, limit, 0, None)
    }

    fn new(meter: &Arc<PoolMeter>, limit: usize, reserved: usize, idle_allowed: Option<usize>) -> Arc<Self> {
        meter.limit.store(limit, Relaxed);
        let meter = Arc::clone(meter);
        Arc::new(Self {
            limit,
            reserved,
            idle_allowed,
            meter,
            epoch: Instant::now(),
            ledger: Mutex::default(),
        })
    }

    fn ledger(&self) -> MutexGuard<'_, PoolLedger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.ledger().held >= self.limit
    }

    /// The number of slots in use, in all pools that share the meter. Takes no lock.
    pub(crate) fn used(&self) -> usize {
        self.meter.used.load(Relaxed)
    }

    /// Gives `client` a slot, if necessary by evicting another holder. `None` is a refusal.
    pub(crate) fn take(self: &Arc<Self>, client: PoolClient) -> Option<Lease> {
        let activity = Arc::new(LeaseActivity::new(self.epoch));
        let mut ledger = self.ledger();
        let only_remote = client.is_remote() && ledger.remote >= self.limit - self.reserved;
        let mut evicted = None;
        if only_remote || ledger.held >= self.limit {
            evicted = self.evict(&mut ledger, client, only_remote);
            if evicted.is_none() {
                drop(ledger);
                self.meter.count_refusal(client);
                return None;
            }
        } else {
            self.meter.used.fetch_add(1, Relaxed);
        }
        let number = ledger.insert(client, Arc::clone(&activity));
        drop(ledger);
        if let Some(victim) = evicted {
            self.meter.count_eviction(victim);
        }
        Some(Lease { pool: Arc::clone(self), client, number, activity })
    }

    /// Lets evicted holders close their connections. An accept loop calls this after each connection, because it could
    /// otherwise run out of file descriptors during a burst.
    pub(crate) async fn let_evicted_close(&self) {
        if self.ledger().closing > 0 {
            tokio::task::yield_now().await;
        }
    }

    /// Takes step 1 although the pool has room, because the process is out of descriptors.
    pub(crate) fn shed_idle(&self) {
        let mut ledger = self.ledger();
        let idle = ledger.clients.values().filter_map(|leases| leases.candidate(EvictionScope::Idle));
        let Some(victim) = idle.min_by_key(EvictionCandidate::rank) else { return };
        let idle_since = self.epoch + Duration::from_micros(victim.last_used_us);
        if idle_since.elapsed() >= SHED_AFTER && victim.activity.evict(victim.seen) {
            let (client, number) = (victim.client, victim.number);
            ledger.remove(client, number);
            ledger.closing += 1;
            self.meter.used.fetch_sub(1, Relaxed);
            self.meter.count_eviction(client);
        }
    }

    /// Frees one slot for `newcomer`, and returns who has lost it.
    fn evict(&self, ledger: &mut PoolLedger, newcomer: PoolClient, only_remote: bool) -> Option<PoolClient> {
        // A stream whose client does not read is not polled, so it keeps its memory after the eviction.
        if ledger.closing >= self.limit {
            return None;
        }
        loop {
            let victim = ledger.find_victim(newcomer, only_remote, self.idle_allowed)?;
            if victim.activity.evict(victim.seen) {
                let (client, number) = (victim.client, victim.number);
                ledger.remove(client, number);
                ledger.closing += 1;
                return Some(client);
            }
        }
    }

    pub(super) fn release(&self, client: PoolClient, number: u64) {
        let mut ledger = self.ledger();
        if ledger.remove(client, number) {
            self.meter.used.fetch_sub(1, Relaxed);
        } else {
            ledger.closing -= 1;
        }
    }
}

#[derive(Debug, Default)]
struct PoolLedger {
    clients: BTreeMap<PoolClient, ClientLeases>,
    held: usize,
    /// The part of `held` that is not on the Unix socket.
    remote: usize,
    /// Leases that are evicted but not dropped yet.
    closing: usize,
    last_number: u64,
}

#[derive(Debug, Default)]
struct ClientLeases {
    held: usize,
    processes: BTreeMap<PoolClient, ProcessLeases>,
}

/// By number, so the oldest comes first.
type ProcessLeases = BTreeMap<u64, Arc<LeaseActivity>>;

/// Which leases a step may evict.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EvictionScope {
    Idle,
    AllButChanges,
    All,
}

struct EvictionCandidate<'a> {
    /// How much its process or its client holds.
    weight: usize,
    seen: ConnectionUse,
    last_used_us: u64,
    number: u64,
    client: PoolClient,
    activity: &'a LeaseActivity,
}

impl EvictionCandidate<'_> {
    /// The lowest is evicted.
    const fn rank(&self) -> impl Ord + use<> {
        (Reverse(self.weight), self.seen, self.last_used_us, self.number)
    }
}

impl PoolLedger {
    fn insert(&mut self, client: PoolClient, activity: Arc<LeaseActivity>) -> u64 {
        self.last_number += 1;
        self.held += 1;
        self.remote += usize::from(client.is_remote());
        let leases = self.clients.entry(client.without_process()).or_default();
        leases.held += 1;
        leases.processes.entry(client).or_default().insert(self.last_number, activity);
        self.last_number
    }

    /// Returns whether the lease was still held.
    fn remove(&mut self, client: PoolClient, number: u64) -> bool {
        let Some(leases) = self.clients.get_mut(&client.without_process()) else { return false };
        let Some(of_process) = leases.processes.get_mut(&client) else { return false };
        if of_process.remove(&number).is_none() {
            return false;
        }
        if of_process.is_empty() {
            leases.processes.remove(&client);
        }
        leases.held -= 1;
        if leases.held == 0 {
            self.clients.remove(&client.without_process());
        }
        self.held -= 1;
        self.remote -= usize::from(client.is_remote());
        true
    }

    /// The steps of the [module documentation](self).
    fn find_victim(
        &self,
        newcomer: PoolClient,
        only_remote: bool,
        idle_allowed: Option<usize>,
    ) -> Option<EvictionCandidate<'_>> {
        let own = self.clients.get(&newcomer.without_process());
        let own_held = own.map_or(0, |leases| leases.held);
        let of_largest_client = |scope, at_least: usize| {
            self.clients
                .iter()
                .filter(|(client, leases)| leases.held >= at_least && (client.is_remote() || !only_remote))
                .filter_map(|(_, leases)| leases.candidate(scope))
                .filter(|candidate| candidate.weight >= at_least)
                .min_by_key(EvictionCandidate::rank)
        };
        if let Some(allowed) = idle_allowed {
            let victim = of_largest_client(EvictionScope::Idle, allowed + 1)
                .or_else(|| of_largest_client(EvictionScope::AllButChanges, own_held));
            if victim.is_some() {
                return victim;
            }
        }
        of_largest_client(EvictionScope::All, own_held + 2).or_else(|| {
            let own = own?;
            let victim = own.candidate(EvictionScope::All)?;
            let held_by = |process| own.processes.get(&process).map_or(0, BTreeMap::len);
            if held_by(victim.client) >= held_by(newcomer) + 2 { Some(victim) } else { None }
        })
    }
}

impl ClientLeases {
    /// The lease that this client would lose, with the weight of the whole client.
    fn candidate(&self, scope: EvictionScope) -> Option<EvictionCandidate<'_>> {
        let mut idle = 0;
        let best = self
            .processes
            .iter()
            .filter_map(|(process, leases)| candidate_of_process(*process, leases, scope))
            .inspect(|candidate| idle += candidate.weight)
            .min_by_key(EvictionCandidate::rank)?;
        let weight = if scope == EvictionScope::Idle { idle } else { self.held };
        Some(EvictionCandidate { weight, ..best })
    }
}

fn candidate_of_process(
    client: PoolClient,
    leases: &ProcessLeases,
    scope: EvictionScope,
) -> Option<EvictionCandidate<'_>> {
    let mut all = leases.iter().map(|(&number, activity)| EvictionCandidate {
        weight: leases.len(),
        seen: activity.current_use(),
        last_used_us: activity.last_used_us(),
        number,
        client,
        activity,
    });
    match scope {
        EvictionScope::Idle => {
            let mut weight = 0;
            let idle = all.filter(|candidate| candidate.seen == ConnectionUse::Idle).inspect(|_| weight += 1);
            let longest = idle.min_by_key(EvictionCandidate::rank)?;
            Some(EvictionCandidate { weight, ..longest })
        }
        EvictionScope::AllButChanges => all
            .filter(|candidate| candidate.seen != ConnectionUse::Changing)
            .min_by_key(EvictionCandidate::rank),
        EvictionScope::All => all.next(),
    }
}
