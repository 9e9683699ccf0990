//! Runs many random days. A sweep passes if exactly the known failures occur, and every rule was exercised.

use super::day;
use super::judge::{DayRule, RuleCoverage};
use super::plan::DayPlan;
use shoal_testkit::{seeds, variable};
use std::collections::BTreeMap;
use std::sync::Mutex;

/// The size of the sweep at depth 100. A smaller sweep need not exercise every rule.
const CI_DAYS: u64 = 20;

/// A seed, the rule that its day breaks, and the harm to users.
type KnownFailure = (u64, DayRule, &'static str);

/// Days that fail because of a known limit of the agent. `docs/reference/limits.md` sums them up for users.
const KNOWN_FAILURES: &[KnownFailure] = &[
    (357, DayRule::GoneInstance, "a host that dies as its agent starts is returned until watchers notice"),
    (359, DayRule::RefusedPort, "a port that closes as its agent crashes at start-up is returned for 14 s"),
    (493, DayRule::GoneInstance, "a host that dies as its crashed agent starts is returned for 9 s"),
];

struct DaySweep {
    /// The rule that each seed broke, if any.
    verdicts: BTreeMap<u64, Option<DayRule>>,
    coverage: RuleCoverage,
}

impl DaySweep {
    /// Runs the days of these seeds on all CPUs.
    fn run(seeds: impl Iterator<Item = u64> + Send) -> Self {
        let seeds = Mutex::new(seeds);
        let next = || seeds.lock().unwrap().next();
        let sweep = Mutex::new(Self { verdicts: BTreeMap::new(), coverage: RuleCoverage::NONE });
        std::thread::scope(|scope| {
            for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
                scope.spawn(|| {
                    while let Some(seed) = next() {
                        let timeline = day::run(&DayPlan::random(seed));
                        match &timeline.broken {
                            Some((rule, how)) => println!("seed {seed}: {rule}: {how}"),
                            None => println!("seed {seed} passes after {:.0?}", timeline.lasted),
                        }
                        let mut sweep = sweep.lock().unwrap();
                        sweep.coverage.add(&timeline.coverage);
                        sweep.verdicts.insert(seed, timeline.broken.map(|(rule, _)| rule));
                    }
                });
            }
        });
        sweep.into_inner().unwrap()
    }

    fn problems(&self, known: &[KnownFailure]) -> Vec<String> {
        let mut problems = Vec::new();
        for (seed, verdict) in &self.verdicts {
            match (verdict, known.iter().find(|(listed, ..)| listed == seed)) {
                (None, None) => {}
                (Some(rule), Some((_, expected, _))) if rule == expected => {}
                (Some(rule), _) => problems.push(format!("seed {seed} breaks `{rule}`")),
                (None, Some((.., harm))) => {
                    problems.push(format!("seed {seed} passes, but is a known failure: {harm}"));
                }
            }
        }
        if self.verdicts.len() as u64 >= CI_DAYS {
            problems.extend(self.coverage.unexercised().map(|rule| format!("no day exercised `{rule}`")));
        }
        problems
    }
}

/// Prints the timeline of a day, and returns the rule that it breaks. A failing day is first shrunk to the events that
/// matter, unless `SIM_SHRINK` is 0.
fn study(seed: u64) -> Option<DayRule> {
    let mut plan = DayPlan::random(seed);
    let mut timeline = day::run(&plan);
    let rule = timeline.broken.as_ref().map(|(rule, _)| *rule);
    if rule.is_some() && variable("SIM_SHRINK") != Some(0) {
        plan = plan.shrink(|smaller| day::run(smaller).broken.map(|(rule, _)| rule) == rule);
        timeline = day::run(&plan);
    }
    println!("{}\n{plan}trace {:016x}", timeline.text, timeline.hash);
    rule
}

#[test]
fn random_days_break_no_rule() {
    if let Some(seed) = variable("SIM_SEED") {
        return assert_eq!(study(seed), None, "seed {seed} fails");
    }
    let sweep = DaySweep::run(seeds(1..CI_DAYS + 1));
    println!("{}", sweep.coverage);
    let problems = sweep.problems(KNOWN_FAILURES).join("\n");
    assert!(
        problems.is_empty(),
        "{problems}\nto study one: SIM_SEED=N cargo test -p shoal --lib random_days"
    );
}

#[test]
fn sweep_accepts_exactly_the_known_failures() {
    let verdicts = [None, Some(DayRule::Index), Some(DayRule::Exit), None, Some(DayRule::Index)];
    let sweep = DaySweep { verdicts: (1..).zip(verdicts).collect(), coverage: RuleCoverage::NONE };
    assert_eq!(
        sweep.problems(&[2, 3, 4, 99].map(|seed| (seed, DayRule::Index, "harm"))),
        ["seed 3 breaks `exit`", "seed 4 passes, but is a known failure: harm", "seed 5 breaks `index`"]
    );
}

#[test]
fn full_sweep_fails_if_a_rule_was_never_exercised() {
    let mut coverage = RuleCoverage::NONE;
    coverage.exercised.fill(1);
    coverage.exercised[DayRule::Denial as usize] = 0;
    let sweep = DaySweep { verdicts: (1..=CI_DAYS).map(|seed| (seed, None)).collect(), coverage };
    assert_eq!(sweep.problems(&[]), ["no day exercised `denial`"]);
}
