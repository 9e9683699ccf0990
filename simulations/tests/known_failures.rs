//! Seeds that fail because of a known limit, with their harm. `docs/reference/limits.md` sums them up for users.
//!
//! A listed seed still runs, and must fail with the listed message. `--nocapture` shows the failure.

use KnownHarm::{Says, Takes};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// The failing seeds of one test, grouped by their harm.
#[derive(Clone, Copy, Default)]
pub(crate) struct KnownFailures(&'static [(&'static [u64], KnownHarm)]);

#[derive(Clone, Copy)]
enum KnownHarm {
    /// The message contains this text.
    Says(&'static str),
    /// This text comes before a time of at most this many seconds.
    Takes(&'static str, f64),
}

impl KnownHarm {
    fn fits(self, message: &str) -> bool {
        match self {
            Says(text) => message.contains(text),
            Takes(text, most_s) => {
                let seconds =
                    message.split_once(text).and_then(|(_, rest)| rest.split_once('s')?.0.parse().ok());
                seconds.is_some_and(|seconds: f64| seconds <= most_s)
            }
        }
    }
}

pub(crate) const SWARM: KnownFailures = KnownFailures(&[
    // Two groups of hosts merge while an agent is down or restarts. It lacks the other group's instances for up to 3 s.
    (&[1_727], Says("returns web at 10.1.0.5:8080 0 times")),
    (&[5_857], Says("returns db at 10.0.0.3:5000 0 times")),
    // A slow host flaps under packet loss. One agent does not count its healthy instances as passing for 3.4 s.
    (&[124], Says("because its host flaps, although its port was open")),
    // A host or its server dies while a reader is cut off. After the partition, the reader follows the deputies' outdated port
    // check, and returns the dead instances for up to 10 s.
    (&[6_493, 7_858], Says("because of an outdated port check")),
    // Two agents start at the same moment after long outages. For less than 250 ms, one of them returns the other's former
    // address, or lacks one of its instances.
    (&[2_907, 6_122], Says("returns web at 10.0.0.5:8080 (web-0), which is replaced")),
    (&[3_382], Says("returns service0 at 10.0.0.7:8080 0 times")),
]);

/// An agent crashes while a second one hangs and a third restarts. Some agents avoid its host for up to 1.5 s.
pub(crate) const CRASHED_AGENT: KnownFailures = KnownFailures(&[(&[5, 16], Says("left: [0, 20, 0]"))]);

/// The network suddenly loses half of all packets. A change reaches the last agent only by repair.
pub(crate) const SUDDEN_LOSS: KnownFailures =
    KnownFailures(&[(&[9, 15, 25, 32, 45], Takes("a change after ", 7.0))]);

/// A host dies while one rack is short of CPU time, and the last agent marks it as failed late.
pub(crate) const SLOW_RACK: KnownFailures = KnownFailures(&[(&[123, 146], Takes("failed in ", 25.0))]);

impl KnownFailures {
    /// Asserts that `test` fails as listed for this seed, or passes if the seed is not listed.
    pub(crate) fn check<T>(self, seed: u64, test: impl FnOnce() -> T) -> Option<T> {
        let Some((_, expected)) = self.0.iter().find(|(seeds, _)| seeds.contains(&seed)) else {
            return Some(test());
        };
        let Err(panic) = catch_unwind(AssertUnwindSafe(test)) else {
            panic!("seed {seed} passes: remove it from simulations/tests/known_failures.rs")
        };
        if !panic.downcast_ref::<String>().is_some_and(|message| expected.fits(message)) {
            resume_unwind(panic);
        }
        None
    }
}

#[test]
fn only_the_listed_failure_of_a_listed_seed_is_accepted() {
    let known = KnownFailures(&[(&[7], Says("late"))]);
    let accepts = |seed, failure: Option<&str>| {
        catch_unwind(|| known.check(seed, || assert_eq!(failure, None))).is_ok()
    };
    let outcomes = [None, Some("late"), Some("lost")];

    assert_eq!(outcomes.map(|failure| accepts(7, failure)), [false, true, false]);
    assert_eq!(outcomes.map(|failure| accepts(8, failure)), [true, false, false]);
}

#[test]
fn late_result_is_accepted_only_up_to_its_bound() {
    let fits = |message| Takes("after ", 7.0).fits(message);

    assert_eq!(["after 6.1s, at last", "after 7.2s", "never"].map(fits), [true, false, false]);
}
