//! The watch's decisions over minutes and hours. `tests/agent/listeners.rs` has those with real sockets.

use super::instances::WatchedInstances;
use super::refusal::ConnectionResult;
use super::*;
use crate::host::os::listeners::ListeningSocket;
use crate::model::{CheckStatus, LocalCheck, LocalCommand};
use crate::node::definition;
use crate::node::driver::testing::{NOW, addr, name};
use crate::view::ViewBuilder;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

const ANY: Option<[u8; 4]> = Some([0, 0, 0, 0]);
const TTL: &str = r#"{"TTL": "24h"}"#;
const HTTP: &str = r#"{"HTTP": "http://localhost:8080/", "Interval": "10s"}"#;
const SCRIPT: &str = r#"{"Args": ["true"], "Interval": "10s"}"#;
const LOOPBACK: Option<[u8; 4]> = Some([127, 0, 0, 1]);
/// The only instance of a service gets five seconds to restart.
const WITHDRAWN_AFTER_S: u64 = 6;

/// One instance at port 80, whose address refuses local connections unless it has a listener.
struct WatchedHost {
    check: &'static str,
    registrations: LocalRegistrations,
    instances: WatchedInstances,
    saved: WatchedListeners,
    view: ViewReader,
    now: Instant,
    is_withdrawn: bool,
    rechecks: usize,
}

impl WatchedHost {
    fn new(check: &'static str, status: CheckStatus) -> Self {
        let mut host = Self {
            check,
            registrations: LocalRegistrations { local: LocalState::default(), node_ip: addr(1).ip() },
            instances: WatchedInstances::new(name("one").key(), NOW),
            saved: WatchedListeners::default(),
            view: ViewBuilder::new("test".to_owned(), name("one").key(), 0).1,
            now: NOW,
            is_withdrawn: false,
            rechecks: 0,
        };
        host.register();
        host.set_check(status);
        host
    }

    fn apply(&mut self, command: &LocalCommand) {
        crate::core::local::apply(&mut self.registrations.local, command, self.now).unwrap();
        self.instances.follow(&self.registrations);
    }

    fn register(&mut self) {
        let body =
            format!(r#"{{"Name": "web", "Port": 80, "Tags": ["{:?}"], "Check": {}}}"#, self.now, self.check);
        let definition = Box::new(definition::service_registration(body.as_bytes()).unwrap());
        self.apply(&LocalCommand::RegisterService { definition, replace_existing_checks: false });
    }

    fn set_check(&mut self, status: CheckStatus) {
        let checks = &mut self.registrations.local.checks;
        let check = LocalCheck::clone(checks.values().next().unwrap());
        checks.put(LocalCheck { status, ..check });
        self.instances.follow(&self.registrations);
    }

    fn restart_agent(&mut self) {
        self.instances = WatchedInstances::new(name("one").key(), self.now);
        self.instances.follow(&self.registrations);
        self.instances.restore(self.saved.clone(), false, addr(1).ip(), self.now);
    }

    /// Lets time pass while the port has a listener at `ip`. Returns whether the instance was ever withdrawn.
    fn pass(&mut self, seconds: u64, ip: Option<[u8; 4]>) -> bool {
        let mut was_withdrawn = false;
        for _ in 0..seconds {
            self.now += READ_EVERY;
            self.instances
                .observe(Vec::from_iter(ip.map(|ip| ListeningSocket::at((ip, 80).into()))), self.now);
            for test in self.instances.take_due_tests(&self.view.load(), self.now) {
                self.instances.handle_outcome(&(test, ConnectionResult::Refused));
            }
            for verdict in self.instances.take_verdicts() {
                match verdict {
                    ListenerVerdict::Judged { fault, .. } => self.is_withdrawn = fault.is_some(),
                    ListenerVerdict::Recheck(_) => self.rechecks += 1,
                }
            }
            self.saved = self.instances.take_unsaved().unwrap_or(self.saved.clone());
            was_withdrawn |= self.is_withdrawn;
        }
        was_withdrawn
    }
}

#[test]
fn forwarded_port_is_never_withdrawn_because_of_other_programs_that_come_and_go() {
    for seed in shoal_testkit::seeds(0..200) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let (check, start_up_s) = [(HTTP, 0), (TTL, 60)][rng.random_range(0..2)];
        let mut host = WatchedHost::new(check, CheckStatus::Passing);
        host.pass(start_up_s, None);
        for _ in 0..30 {
            assert!(!host.pass(rng.random_range(1..30), None), "seed {seed}");
            let visitor = [ANY, LOOPBACK][rng.random_range(0..2)];
            assert!(!host.pass(rng.random_range(0..30), visitor), "seed {seed}");
            match rng.random_range(0..4) {
                0 => host.register(),
                1 => host.restart_agent(),
                // A certificate client stops the server while it runs.
                2 => host.set_check(CheckStatus::Critical),
                _ => {}
            }
            assert!(!host.pass(rng.random_range(0..30), visitor), "seed {seed}");
            host.set_check(CheckStatus::Passing);
        }
    }
}

#[test]
fn late_listener_counts_after_a_minute_or_after_as_long_as_the_checks_passed_without_it() {
    for (passed_s, listened_s, counts) in
        [(2, 55, false), (2, 65, true), (3_600, 3_500, false), (3_600, 3_700, true)]
    {
        let mut host = WatchedHost::new(HTTP, CheckStatus::Passing);
        host.pass(passed_s, None);
        host.pass(listened_s, ANY);

        assert_eq!(host.pass(WITHDRAWN_AFTER_S, None), counts, "{passed_s} s, then {listened_s} s");
    }
}

#[test]
fn end_of_a_late_listener_either_withdraws_the_instance_or_runs_its_checks() {
    for seed in shoal_testkit::seeds(0..200) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut host = WatchedHost::new([HTTP, SCRIPT][rng.random_range(0..2)], CheckStatus::Passing);
        host.pass(rng.random_range(0..100), None);
        host.pass(rng.random_range(1..100), ANY);
        host.rechecks = 0;

        // The only instance of a service has time for a restart.
        assert!(!host.pass(rng.random_range(0..WITHDRAWN_AFTER_S), None), "seed {seed}");
        host.pass(1, ANY);
        assert_eq!(host.rechecks, 0, "seed {seed}");
        let is_withdrawn = host.pass(WITHDRAWN_AFTER_S, None);

        assert_eq!(host.rechecks, usize::from(!is_withdrawn), "seed {seed}");
        host.pass(1, ANY);
        assert_eq!(host.rechecks, 2 * usize::from(!is_withdrawn), "seed {seed}");
    }
}

#[test]
fn server_whose_checks_say_nothing_about_its_start_is_watched_at_once() {
    for seed in shoal_testkit::seeds(0..200) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let (check, status, start_up_s_max) = [
            (TTL, CheckStatus::Passing, 60),
            (SCRIPT, CheckStatus::Passing, 60),
            (SCRIPT, CheckStatus::Warning, 600),
            (HTTP, CheckStatus::Warning, 600),
        ][rng.random_range(0..4)];
        let mut host = WatchedHost::new(check, status);
        host.pass(rng.random_range(0..start_up_s_max), None);
        host.pass(1, ANY);

        assert!(host.pass(WITHDRAWN_AFTER_S, [None, LOOPBACK][rng.random_range(0..2)]), "seed {seed}");
    }
}

#[test]
fn server_that_listens_before_its_check_passes_is_watched_at_once_and_for_good() {
    for seed in shoal_testkit::seeds(0..100) {
        let (mut rng, mut host) =
            (SmallRng::seed_from_u64(seed), WatchedHost::new(TTL, CheckStatus::Critical));
        host.pass(rng.random_range(0..100), None);
        host.pass(1, ANY);
        host.set_check(CheckStatus::Passing);
        for _ in 0..10 {
            let mistake = [None, LOOPBACK][rng.random_range(0..2)];
            match rng.random_range(0..3) {
                0 => host.register(),
                1 => host.restart_agent(),
                _ => {}
            }
            assert!(host.pass(WITHDRAWN_AFTER_S, mistake), "seed {seed}");
            host.pass(rng.random_range(0..100), mistake);
            assert!(host.is_withdrawn, "seed {seed}");
            assert!(!host.pass(1, ANY), "seed {seed}");
        }
    }
}
