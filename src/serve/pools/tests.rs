use super::lease::ConnectionUse::{self, Changing, Idle, Reading};
use super::*;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::cmp::Reverse;
use std::task::{Context, Waker};

const ROOT: PoolClient = PoolClient::User { uid: 0, pid: Some(1) };

const fn process(pid: i32) -> PoolClient {
    PoolClient::User { uid: 1_000, pid: Some(pid) }
}

fn host(number: u8) -> PoolClient {
    PoolClient::Address([10, 0, 0, number].into())
}

fn is_evicted(lease: &Lease) -> bool {
    lease.poll_evicted(&Context::from_waker(Waker::noop())).is_ready()
}

fn take(pool: &Arc<FairPool>, client: PoolClient, count: usize) -> Vec<Lease> {
    (0..count).map(|_| pool.take(client).expect("is admitted")).collect()
}

/// A lease, with what the model knows about it.
struct ModelLease {
    lease: Lease,
    read: Option<OpenRequest>,
    client: PoolClient,
    state: ConnectionUse,
    used_at: u64,
}

/// The rule once more, on a flat list in the order of admission.
struct PoolModel {
    limit: usize,
    reserved: usize,
    has_connections: bool,
    held: Vec<ModelLease>,
}

fn is_same_client(a: PoolClient, b: PoolClient) -> bool {
    match (a, b) {
        (PoolClient::User { uid: a, .. }, PoolClient::User { uid: b, .. }) => a == b,
        _ => a == b,
    }
}

fn is_tcp(client: PoolClient) -> bool {
    matches!(client, PoolClient::Address(_))
}

impl PoolModel {
    fn count(&self, matches: impl Fn(&ModelLease) -> bool) -> usize {
        self.held.iter().filter(|lease| matches(lease)).count()
    }

    fn is_closed_to_tcp(&self) -> bool {
        self.count(|lease| is_tcp(lease.client)) == self.limit - self.reserved
    }

    fn is_full_for(&self, client: PoolClient) -> bool {
        self.held.len() == self.limit || (is_tcp(client) && self.is_closed_to_tcp())
    }

    /// Among the leases that `may_go`: the best of each client, and then the best of those. Only leases that `count` add to a
    /// client's or a process's size.
    fn choose(&self, may_go: impl Fn(usize) -> bool, counts: impl Fn(&ModelLease) -> bool) -> Option<usize> {
        let order = |at: usize, is_same: fn(PoolClient, PoolClient) -> bool| {
            let lease = &self.held[at];
            let size = self.count(|other| counts(other) && is_same(other.client, lease.client));
            (Reverse(size), lease.state, lease.used_at, at)
        };
        let candidates: Vec<usize> = (0..self.held.len()).filter(|at| may_go(*at)).collect();
        let best_of_client = |at: &usize| {
            let siblings = candidates.iter().copied();
            siblings
                .filter(|other| is_same_client(self.held[*other].client, self.held[*at].client))
                .min_by_key(|other| order(*other, |a, b| a == b))
        };
        candidates.iter().filter_map(best_of_client).min_by_key(|at| order(*at, is_same_client))
    }

    /// The step that finds a victim, and the victim's position.
    fn victim(&self, newcomer: PoolClient) -> Option<(usize, usize)> {
        let client = |at: usize| self.held[at].client;
        let of_client = |client| self.count(|lease| is_same_client(lease.client, client));
        let of_process = |client| self.count(|lease| lease.client == client);
        let idle_of =
            |client| self.count(|lease| lease.state == Idle && is_same_client(lease.client, client));
        let in_reach = |at| is_tcp(client(at)) || !is_tcp(newcomer) || !self.is_closed_to_tcp();
        let is_oldest = |at| self.held.iter().position(|lease| lease.client == client(at)) == Some(at);
        let is_connection = |at| self.has_connections && in_reach(at);
        let steps = [
            self.choose(
                |at| is_connection(at) && self.held[at].state == Idle && idle_of(client(at)) > 1,
                |lease| lease.state == Idle,
            ),
            self.choose(
                |at| {
                    is_connection(at)
                        && self.held[at].state != Changing
                        && of_client(client(at)) >= of_client(newcomer)
                },
                |_| true,
            ),
            self.choose(
                |at| in_reach(at) && is_oldest(at) && of_client(client(at)) >= of_client(newcomer) + 2,
                |_| true,
            ),
            self.choose(
                |at| {
                    is_same_client(client(at), newcomer)
                        && is_oldest(at)
                        && of_process(client(at)) >= of_process(newcomer) + 2
                },
                |_| true,
            ),
        ];
        steps.into_iter().enumerate().find_map(|(step, victim)| Some((step, victim?)))
    }
}

impl ModelLease {
    fn switch_to(&mut self, state: ConnectionUse, now: u64) {
        let activity = self.lease.activity();
        self.read = None;
        activity.end_change();
        activity.touch();
        match state {
            Idle => {}
            Reading => self.read = Some(activity.begin_read()),
            Changing => assert!(activity.begin_change()),
        }
        (self.state, self.used_at) = (state, now);
    }
}

#[tokio::test(start_paused = true)]
async fn pool_evicts_and_refuses_like_the_model() {
    let clients = [process(1), host(1), process(2), ROOT, host(2), PoolClient::Unknown, process(3), host(3)];
    let mut steps_seen = [0; 4];
    for seed in shoal_testkit::seeds(0..400) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let (limit, has_connections) = (rng.random_range(1..16), rng.random_bool(0.7));
        let reserved = if has_connections { rng.random_range(0..=limit / 3) } else { 0 };
        let meter = Arc::new(PoolMeter::default());
        let pool = if has_connections {
            FairPool::of_connections(&meter, limit, reserved)
        } else {
            FairPool::of_requests(&meter, limit)
        };
        let mut model = PoolModel { limit, reserved, has_connections, held: Vec::new() };
        let (mut refused, mut evicted) = (0, 0);
        let share_of_changes = rng.random_range(0.0..1.0);
        for now in 0..300 {
            tokio::time::advance(Duration::from_millis(1)).await;
            if model.held.is_empty() || rng.random_bool(0.4) {
                let popular = rng.random_range(1..=clients.len());
                let client = clients[rng.random_range(0..popular)];
                let (is_full, victim) = (model.is_full_for(client), model.victim(client));
                let lease = pool.take(client);
                assert_eq!(lease.is_some(), !is_full || victim.is_some(), "seed {seed}, event {now}");
                if is_full && let Some((step, at)) = victim {
                    assert!(is_evicted(&model.held.remove(at).lease), "seed {seed}, event {now}");
                    steps_seen[step] += 1;
                    evicted += 1;
                }
                match lease {
                    Some(lease) => {
                        model.held.push(ModelLease { lease, read: None, client, state: Idle, used_at: now })
                    }
                    None => refused += 1,
                }
            } else if rng.random_bool(0.2) {
                model.held.remove(rng.random_range(0..model.held.len()));
            } else if has_connections {
                let state = if rng.random_bool(share_of_changes) {
                    Changing
                } else {
                    [Idle, Reading][rng.random_range(0..2)]
                };
                let at = rng.random_range(0..model.held.len());
                model.held[at].switch_to(state, now);
            }
            assert_eq!(model.count(|held| is_evicted(&held.lease)), 0, "seed {seed}, event {now}");
            assert!(model.held.len() <= limit && model.count(|held| is_tcp(held.client)) <= limit - reserved);
            let counted = (pool.used(), meter.refused.load(Relaxed), meter.evicted.load(Relaxed));
            assert_eq!(counted, (model.held.len(), refused, evicted), "seed {seed}, event {now}");
        }
        drop(model);
        assert_eq!(pool.used(), 0, "seed {seed}");
    }
    if shoal_testkit::seeds(0..400).count() >= 40 {
        assert!(!steps_seen.contains(&0), "every step found a victim: {steps_seen:?}");
    }
}

#[test]
fn leaked_connections_go_before_the_reads_of_a_larger_client() {
    let pool = FairPool::of_connections(&Arc::default(), 100, 0);
    let proxy = take(&pool, process(1), 90);
    let _reads: Vec<_> = proxy.iter().map(|lease| lease.activity().begin_read()).collect();
    let heartbeats = take(&pool, process(2), 1);
    let leaked = take(&pool, process(3), 50);
    assert!(!proxy.iter().chain(&heartbeats).any(is_evicted));
    assert!(leaked[..41].iter().all(is_evicted));
}

#[test]
fn change_cannot_begin_on_an_evicted_connection_and_prevents_a_pending_eviction() {
    let pool = FairPool::of_connections(&Arc::default(), 1, 0);
    let leases = take(&pool, ROOT, 2);
    assert!(!leases[0].activity().begin_change());
    assert!(leases[1].activity().begin_change());
    assert!(!leases[1].activity().evict(Idle));
}

#[test]
fn evictions_stop_while_too_many_holders_ignore_theirs() {
    let pool = FairPool::of_connections(&Arc::default(), 4, 0);
    let mut leases = take(&pool, ROOT, 8);
    assert!(pool.take(ROOT).is_none());
    leases.remove(0);
    assert!(pool.take(ROOT).is_some());
}

#[test]
fn limits_page_lists_every_pool() {
    let page = include_str!("../../../docs/reference/limits.md");
    for label in LABELS {
        assert!(page.contains(&format!("| `{label}` |")), "{label}");
    }
}
