//! Judges the shipped alert rules by what callers got.
//!
//! A day is a sequence of [`episodes`]. A [`recorder`] scrapes every agent as Prometheus would, and adds series with the
//! truth. `promtool` then evaluates the alert rules together with `verdicts.yml`, which says when they are wrong.

mod episodes;
mod recorder;

use super::day;
use super::plan::DayPlan;
use crate::sim::seed;
use episodes::AlertEpisode;
use rand::RngExt as _;
use recorder::{SCRAPE_EVERY, ScrapeRecorder};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tokio::time::sleep;

const RULES: &str = "packaging/prometheus/alerts.yml";
const RULES_OF_0_4: &str = "tests/releases/0.4.0/alerts.yml";
const VERDICTS: &str = "src/tests/virtual_time/alerts/verdicts.yml";
const HOSTS: usize = 5;
/// Longer than `verdicts.yml` lets any alert outlast its cause.
const CALM_END: Duration = Duration::from_secs(17 * 60);

/// The input series of `promtool`, and how long they last.
struct ScrapedDay {
    series: Vec<Value>,
    lasted: Duration,
}

impl ScrapedDay {
    fn run(seed: u64, episodes: &[AlertEpisode]) -> Self {
        let mut scraped = None;
        let timeline = day::run_with(&DayPlan { seed, ..DayPlan::calm(HOSTS) }, async |day| {
            day.judge.borrow_mut().retire();
            episodes::register_services().await;
            if episodes.contains(&AlertEpisode::UnreplacedCrash) {
                episodes::start_cart().await;
            }
            let recorder = ScrapeRecorder::new(include_str!("../../../../packaging/prometheus/alerts.yml"));
            let story = async {
                let rng = &mut seed::stream(seed, "episodes", 0);
                for episode in episodes {
                    sleep(Duration::from_secs(rng.random_range(60..180))).await;
                    println!("seed {seed}, {:?}: {episode:?}", recorder.lasted());
                    recorder.episode.set(Some(*episode));
                    episode.run(day, rng).await;
                    recorder.episode.set(None);
                }
                sleep(CALM_END).await;
            };
            tokio::select! {
                biased;
                () = recorder.run() => {}
                () = story => {}
            }
            scraped = Some(Self { series: recorder.series(), lasted: recorder.lasted() });
        });
        assert_eq!(timeline.broken, None, "seed {seed}");
        scraped.expect("the day has ended")
    }

    /// The verdicts that these rules earn, each followed by the alert or the service.
    fn verdicts(&self, rules: &str) -> BTreeSet<String> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let (interval, end) = (format!("{SCRAPE_EVERY:?}"), format!("{:?}", self.lasted));
        // No result is expected, so `promtool` prints each verdict with the second in which it first held.
        let query =
            json!({"expr": format!("min_over_time(timestamp(verdict)[{end}:{interval}])"), "eval_time": end});
        let test = json!({
            "rule_files": [root.join(rules), root.join(VERDICTS)],
            "group_eval_order": ["shoal", "verdicts"],
            "evaluation_interval": interval,
            "tests": [{"interval": interval, "input_series": self.series, "promql_expr_test": [query]}],
        });
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, test.to_string()).unwrap();
        let output = Command::new("promtool")
            .args(["test", "rules"])
            .arg(file.path())
            .output()
            .expect("promtool is installed");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        println!("{rules}: {text}");
        let describe = |sample: &str| {
            let label = |name: &str| sample.split_once(&format!("{name}=\""))?.1.split('"').next();
            Some(format!(
                "{}: {}",
                label("wrong")?,
                label("alertname").or(label("service")).unwrap_or_default()
            ))
        };
        let verdicts: BTreeSet<String> = text.split('{').filter_map(describe).collect();
        assert_eq!(output.status.success(), verdicts.is_empty(), "{text}");
        verdicts
    }
}

#[test]
#[ignore = "needs promtool"]
fn alerts_fire_when_callers_suffer_and_only_then() {
    let mut wrong = Vec::new();
    for seed in shoal_testkit::seeds(1..7) {
        let verdicts = ScrapedDay::run(seed, &AlertEpisode::of_day(seed)).verdicts(RULES);
        wrong.extend(verdicts.into_iter().map(|verdict| format!("seed {seed}: {verdict}")));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
#[ignore = "needs promtool"]
fn only_a_crash_without_a_replacement_degrades_its_service() {
    for seed in shoal_testkit::seeds(1..2) {
        let episodes = [AlertEpisode::Rollback, AlertEpisode::ReplacedCrash, AlertEpisode::UnreplacedCrash];
        assert_eq!(ScrapedDay::run(seed, &episodes).verdicts(RULES), BTreeSet::new(), "seed {seed}");
    }
}

#[test]
#[ignore = "needs promtool"]
fn one_way_loss_names_its_host_and_background_loss_nobody() {
    for seed in shoal_testkit::seeds(1..3) {
        let loss = AlertEpisode::OneWayLoss { is_incoming: seed % 2 == 1 };
        let day = ScrapedDay::run(seed, &[AlertEpisode::BackgroundLoss, loss]);
        assert_eq!(day.verdicts(RULES), BTreeSet::new(), "seed {seed}");
    }
}

#[test]
#[ignore = "needs promtool"]
fn rules_of_0_4_fail_for_a_drain_an_isolated_client_and_a_crash_loop() {
    let day = ScrapedDay::run(
        0,
        &[AlertEpisode::Maintenance, AlertEpisode::IsolatedClient, AlertEpisode::CrashLoop],
    );

    let verdicts = day.verdicts(RULES_OF_0_4);

    for expected in [
        "page without an outage: ShoalServiceDown",
        "page without an outage: ShoalLastResort",
        "missed downtime: solo",
    ] {
        assert!(verdicts.contains(expected), "{verdicts:?}");
    }
    assert_eq!(day.verdicts(RULES), BTreeSet::new());
}
