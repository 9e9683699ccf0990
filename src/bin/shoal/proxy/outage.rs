//! Finds out whether any instance accepts connections, and so what the port does with new callers.
//!
//! An outage begins when lookups return no instance, or when each one has failed a test. A *search* runs those tests. It starts
//! when something raises a doubt, such as a refused attempt, and ends when any instance accepts. No caller tries the instances
//! during an outage, so the search then keeps repeating its tests. A server never sees a test, because the handshake is not
//! completed, and a healthy service gets none at all.
//!
//! Callers wait at first, which hides a restart, and are refused after that. While an instance is merely silent they keep
//! waiting, as they would directly.

use super::listener::PortAdmission;
use super::routes::PeerAddress;
use shoal::client::Endpoint;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// For how long callers wait for a service that is down.
pub(super) const OUTAGE_WAIT: Duration = Duration::from_secs(5);
/// An unanswered test counts as failed after this long, but it may still succeed.
const SILENT_FROM: Duration = Duration::from_millis(500);
/// Tests at the same time. Each failure allows one more than the first two.
const TESTS_MAX: usize = 12;
/// Repeated tests of silent instances leave room for a new one.
const REPEATED_TESTS_MAX: usize = 8;
/// How soon an instance is tested again. The pause grows with the service, so that an outage cannot take a core.
const RETEST_AFTER: Duration = Duration::from_millis(100);
const RETEST_AFTER_PER_INSTANCE: Duration = Duration::from_millis(5);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum InstanceTestResult {
    Accepted,
    /// With the reason, for the log.
    Failed(String),
    Silent,
}

/// Call [`Self::set_candidates`] and [`Self::advance`] after every other method, and regularly while it [`Self::needs_time`].
#[derive(Debug, Default)]
pub(super) struct OutageWatch {
    /// The instances that a new connection could go to, with different addresses.
    candidates: Arc<[Endpoint]>,
    search: Option<InstanceSearch>,
    pending: Vec<PendingTest>,
    last_number: u64,
    since: Option<Instant>,
}

#[derive(Debug, Default)]
struct InstanceSearch {
    /// The positions of the candidates that have had no test yet. The last one is next.
    untested: Vec<usize>,
    /// Those that have failed, each with the time of its next test.
    failed: VecDeque<(Endpoint, Instant)>,
    /// Those whose latest test got no response at all.
    silent: BTreeSet<PeerAddress>,
    last_failure: Option<String>,
}

#[derive(Debug)]
struct PendingTest {
    number: u64,
    endpoint: Endpoint,
    began: Instant,
    /// It waits for a name server until then.
    has_started: bool,
    /// The instance has failed an earlier test of this search.
    is_repeated: bool,
    /// Otherwise its search has ended, or its instance has gone.
    is_wanted: bool,
}

impl OutageWatch {
    pub(super) fn set_candidates(&mut self, candidates: &Arc<[Endpoint]>) {
        if Arc::ptr_eq(&self.candidates, candidates) {
            return;
        }
        let former = std::mem::replace(&mut self.candidates, Arc::clone(candidates));
        let Some(search) = &mut self.search else { return };
        let addresses = BTreeSet::from_iter(candidates.iter().map(PeerAddress::of));
        search.silent.retain(|address| addresses.contains(address));
        search.failed.retain(|(endpoint, _)| addresses.contains(&PeerAddress::of(endpoint)));
        for test in &mut self.pending {
            test.is_wanted &= addresses.contains(&PeerAddress::of(&test.endpoint));
        }
        let running = self.pending.iter().filter(|test| test.is_wanted).map(|test| &test.endpoint);
        let tested = search.failed.iter().map(|(endpoint, _)| endpoint).chain(running);
        let (tested, known) = (
            BTreeSet::from_iter(tested.map(PeerAddress::of)),
            BTreeSet::from_iter(former.iter().map(PeerAddress::of)),
        );
        let address_at = |position: &usize| PeerAddress::of(&candidates[*position]);
        search.untested =
            (0..candidates.len()).rev().filter(|position| !tested.contains(&address_at(position))).collect();
        // An instance that has just appeared is the most likely one to accept.
        search.untested.sort_by_cached_key(|position| !known.contains(&address_at(position)));
    }

    /// Something suggests that the service may be down.
    pub(super) fn note_doubt(&mut self) {
        let untested = (0..self.candidates.len()).rev();
        self.search.get_or_insert_with(|| InstanceSearch {
            untested: untested.collect(),
            ..InstanceSearch::default()
        });
    }

    /// The previous process has found an outage, which lasts until an instance accepts.
    pub(super) fn inherit_outage(&mut self, since: Instant) {
        self.note_doubt();
        self.since = Some(since);
    }

    /// An instance has accepted a connection.
    pub(super) fn note_success(&mut self) {
        if self.search.take().is_some() {
            self.since = None;
            self.pending.iter_mut().for_each(|test| test.is_wanted = false);
        }
    }

    /// Returns the test's instance, if the result still matters.
    pub(super) fn note_test(
        &mut self,
        number: u64,
        result: InstanceTestResult,
        now: Instant,
    ) -> Option<Endpoint> {
        let position = self.pending.iter().position(|test| test.number == number)?;
        let PendingTest { endpoint, is_wanted, .. } = self.pending.swap_remove(position);
        let search = self.search.as_mut().filter(|_| is_wanted)?;
        match result {
            InstanceTestResult::Accepted => {
                self.note_success();
                return Some(endpoint);
            }
            InstanceTestResult::Failed(why) => {
                search.silent.remove(&PeerAddress::of(&endpoint));
                search.last_failure = Some(why);
            }
            InstanceTestResult::Silent => {
                search.silent.insert(PeerAddress::of(&endpoint));
                search.last_failure = Some(format!("{endpoint} does not respond"));
            }
        }
        let pause = RETEST_AFTER.max(RETEST_AFTER_PER_INSTANCE * self.candidates.len() as u32);
        search.failed.push_back((endpoint.clone(), now + pause));
        Some(endpoint)
    }

    /// Starts the tests that are due. `start` gets a test's number and instance. It returns `None` while a name is being resolved,
    /// and an error if the instance cannot be used.
    pub(super) fn advance(
        &mut self,
        now: Instant,
        mut start: impl FnMut(u64, &Endpoint) -> Option<Result<(), String>>,
    ) {
        if self.candidates.is_empty() {
            self.note_doubt();
        }
        self.pending.retain(|test| test.is_wanted || test.has_started);
        self.add_due_tests(now);
        let mut failures = Vec::new();
        for test in self.pending.iter_mut().filter(|test| !test.has_started) {
            match start(test.number, &test.endpoint) {
                Some(Ok(())) => test.has_started = true,
                Some(Err(why)) => failures.push((test.number, why)),
                None if now >= test.began + SILENT_FROM => {
                    let why = format!("the name server does not respond for {}", test.endpoint.address);
                    failures.push((test.number, why));
                }
                None => {}
            }
        }
        for (number, why) in failures {
            self.note_test(number, InstanceTestResult::Failed(why), now);
        }
        let may_succeed = |test: &PendingTest| test.is_wanted && !test.has_failed(now);
        if self.search.as_ref().is_some_and(|search| search.untested.is_empty())
            && !self.pending.iter().any(may_succeed)
        {
            self.since.get_or_insert(now);
        }
    }

    fn add_due_tests(&mut self, now: Instant) {
        let Some(search) = &mut self.search else { return };
        let failures = search.failed.len() + self.pending.iter().filter(|test| test.has_failed(now)).count();
        while self.pending.len() < TESTS_MAX
            && self.pending.iter().filter(|test| test.is_wanted).count() < 2 + failures
        {
            let (endpoint, is_repeated) = if let Some(position) = search.untested.pop() {
                (self.candidates[position].clone(), false)
            } else if self.pending.len() < REPEATED_TESTS_MAX
                && let Some((endpoint, _)) = search.failed.pop_front_if(|(_, due)| *due <= now)
            {
                (endpoint, true)
            } else {
                return;
            };
            self.last_number += 1;
            let number = self.last_number;
            self.pending.push(PendingTest {
                number,
                endpoint,
                began: now,
                has_started: false,
                is_repeated,
                is_wanted: true,
            });
        }
    }

    /// When the outage began. `None` if there is none.
    pub(super) const fn since(&self) -> Option<Instant> {
        self.since
    }

    /// What the latest test has found. `None` if there is no instance to test.
    pub(super) fn last_failure(&self) -> Option<&str> {
        self.search.as_ref()?.last_failure.as_deref().filter(|_| !self.candidates.is_empty())
    }

    pub(super) fn port_state(&self, now: Instant) -> PortAdmission {
        let is_silent = self.search.as_ref().is_some_and(|search| !search.silent.is_empty());
        let has_new_instance = self.pending.iter().any(|test| test.is_wanted && !test.is_repeated);
        match self.since {
            None => PortAdmission::Open,
            Some(since) if is_silent || has_new_instance || now < since + OUTAGE_WAIT => {
                PortAdmission::Waiting
            }
            Some(_) => PortAdmission::Refusing,
        }
    }

    /// Whether time alone can change anything.
    pub(super) fn needs_time(&self, now: Instant) -> bool {
        self.search.is_some()
            && (!self.candidates.is_empty() || self.port_state(now) != PortAdmission::Refusing)
    }
}

impl PendingTest {
    fn has_failed(&self, now: Instant) -> bool {
        self.is_repeated || now >= self.began + SILENT_FROM
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};
    use shoal::client::{Health, Instance};

    const STEP: Duration = Duration::from_millis(50);

    #[derive(Debug, Clone, Copy, PartialEq)]
    enum Server {
        Accepts,
        Refuses,
        Silent,
        Unusable,
    }

    /// The server with position N has port N.
    struct Service {
        watch: OutageWatch,
        servers: Vec<Server>,
        running: Vec<(u64, InstanceTestResult, Instant)>,
        tests: usize,
        now: Instant,
    }

    impl Service {
        fn new() -> Self {
            let watch = OutageWatch::default();
            Self { watch, servers: Vec::new(), running: Vec::new(), tests: 0, now: Instant::now() }
        }

        fn set(&mut self, servers: &[Server]) {
            let endpoint = |port: usize| {
                let entry = serde_json::json!({"Node": {"Address": "10.0.0.1"}, "Service": {"Service": "db", "Port": port}});
                let instance: Instance = serde_json::from_value(entry).unwrap();
                Endpoint { health: Health::Passing, ..Endpoint::from(&instance) }
            };
            self.watch.set_candidates(&(0..servers.len()).map(endpoint).collect());
            self.servers = servers.to_vec();
        }

        /// Returns the port's state after each step.
        fn run(&mut self, duration: Duration) -> Vec<PortAdmission> {
            let (end, mut states) = (self.now + duration, Vec::new());
            while self.now < end {
                for (number, result, _) in self.running.extract_if(.., |(.., at)| *at <= self.now) {
                    self.watch.note_test(number, result, self.now);
                }
                self.watch.advance(self.now, |number, endpoint| {
                    let (result, steps) = match self.servers[usize::from(endpoint.port)] {
                        Server::Accepts => (InstanceTestResult::Accepted, 1),
                        Server::Refuses => (InstanceTestResult::Failed("refused".to_owned()), 1),
                        Server::Silent => (InstanceTestResult::Silent, 70),
                        Server::Unusable => return Some(Err("no port".to_owned())),
                    };
                    self.running.push((number, result, self.now + STEP * steps));
                    self.tests += 1;
                    Some(Ok(()))
                });
                assert!(self.running.len() <= TESTS_MAX);
                states.push(self.watch.port_state(self.now));
                self.now += STEP;
            }
            states
        }
    }

    #[test]
    fn callers_wait_for_five_seconds_and_are_refused_until_an_instance_accepts() {
        let mut service = Service::new();
        let states = service.run(Duration::from_secs(6));
        assert_eq!(
            states,
            [[PortAdmission::Waiting; 100].as_slice(), &[PortAdmission::Refusing; 20]].concat()
        );
        assert!(!service.watch.needs_time(service.now));

        service.set(&[Server::Refuses]);
        assert!(!service.run(Duration::from_secs(1)).contains(&PortAdmission::Open));
        service.set(&[Server::Accepts]);

        assert_eq!(service.run(STEP * 5).last(), Some(&PortAdmission::Open));
    }

    #[test]
    fn new_instance_does_not_wait_for_the_tests_of_silent_ones() {
        let (mut service, mut servers) = (Service::new(), vec![Server::Silent; 40]);
        service.set(&servers);
        service.watch.note_doubt();
        assert_eq!(service.run(Duration::from_secs(30)).last(), Some(&PortAdmission::Waiting));

        servers.push(Server::Accepts);
        service.set(&servers);

        assert_eq!(service.run(STEP * 2).last(), Some(&PortAdmission::Open));
    }

    #[test]
    fn port_follows_the_instances_through_random_changes() {
        for seed in shoal_testkit::seeds(0..300) {
            let (mut rng, mut service) = (SmallRng::seed_from_u64(seed), Service::new());
            for _ in 0..10 {
                let kinds = [Server::Refuses, Server::Unusable, Server::Silent, Server::Accepts];
                let (count, choices) = ([0, 1, 2, 3, 30][rng.random_range(0..5)], rng.random_range(1..=4));
                let servers = Vec::from_iter((0..count).map(|_| kinds[rng.random_range(0..choices)]));
                let was_calm = service.watch.search.is_none();
                service.set(&servers);
                service.watch.note_doubt();
                if rng.random() {
                    service.run(STEP * rng.random_range(0..20));
                    continue;
                }

                let states = service.run(Duration::from_secs(40));

                let context = format!("seed {seed}: {servers:?}");
                if servers.contains(&Server::Accepts) {
                    assert_eq!(states.last(), Some(&PortAdmission::Open), "{context}");
                    assert!(
                        !was_calm || states.iter().all(|state| *state == PortAdmission::Open),
                        "{context}"
                    );
                    let tests = service.tests;
                    service.run(Duration::from_secs(5));
                    assert_eq!(service.tests, tests, "a healthy service gets no tests; {context}");
                } else if servers.contains(&Server::Silent) {
                    assert_eq!(states.last(), Some(&PortAdmission::Waiting), "{context}");
                } else {
                    assert_eq!(states.last(), Some(&PortAdmission::Refusing), "{context}");
                }
            }
        }
    }
}
