//! Judges the history at the end of a day, against what a witness on the host has seen.

use super::DayRule;
use crate::serve::history::when::rfc_3339;
use crate::virtual_time::host::DayHost;
use crate::virtual_time::machine::machine;
use crate::virtual_time::plan::{OutageKind, Workload};
use crate::virtual_time::requests::{Addresses, get_json};
use crate::virtual_time::timeline::{exercise, fail, now, require};
use std::ops::Range;
use std::time::Duration;

/// What the history has written is on the disk after this time.
const SYNCED_AFTER: Duration = Duration::from_secs(6);
/// Smaller steps of the clock are not recorded.
const STEP_MARGIN_MS: u64 = 3_000;
/// How many of the answers are compared.
const QUESTIONS_MAX: usize = 8;

#[derive(Default)]
pub(in crate::virtual_time) struct HistoryWitness {
    /// What callers got, by the host's clock.
    answers: Vec<(u64, Workload, Addresses)>,
    /// The times that the clock has shown twice, or stepped over.
    ambiguous: Vec<Range<u64>>,
    ends: usize,
    /// The ends that were crashes, or after which the disk may not tell otherwise.
    crashes: usize,
    /// Clean ends that a power cut can still undo.
    recent_stops: usize,
    /// The runs whose start has reached the disk.
    synced_runs: usize,
}

impl HistoryWitness {
    /// Whether no agent has run on the host yet.
    pub(in crate::virtual_time) const fn is_new(&self) -> bool {
        self.ends == 0
    }

    pub(in crate::virtual_time) fn note_answer(
        &mut self,
        unix_ms: u64,
        workload: Workload,
        addresses: Addresses,
    ) {
        self.answers.push((unix_ms, workload, addresses));
    }

    pub(in crate::virtual_time) fn note_clock_step(&mut self, from_ms: u64, by_ms: i64) {
        let to_ms = from_ms.saturating_add_signed(by_ms);
        self.ambiguous.push(from_ms.min(to_ms) - STEP_MARGIN_MS..from_ms.max(to_ms) + STEP_MARGIN_MS);
    }

    pub(in crate::virtual_time) fn note_end(&mut self, host: &DayHost, kind: OutageKind) {
        let started_at = host.started_at.get();
        self.ends += 1;
        if host.sound_from.get() <= started_at && now() > started_at + SYNCED_AFTER {
            self.synced_runs += 1;
            self.recent_stops = self.recent_stops.saturating_sub(1);
        }
        match kind {
            OutageKind::Stop | OutageKind::Leave if host.writable_from.get() <= started_at => {
                self.recent_stops += 1
            }
            OutageKind::PowerCut => {
                self.crashes += 1 + std::mem::take(&mut self.recent_stops);
            }
            _ => self.crashes += 1,
        }
    }
}

pub(in crate::virtual_time) async fn question_history(host: &DayHost) {
    let witness = host.witness.take();
    let events = get_json(host.id, "/v1/shoal/history").await.expect("the agent has recovered");
    let count = |field: &str, value: &str| {
        events.as_array().expect("a list").iter().filter(|event| event[field] == value).count()
    };
    let (crashes, starts) = (count("reason", "crashed"), count("event", "agent-started"));
    if witness.ends > witness.crashes {
        exercise(DayRule::HistoryCrashes);
    }
    if crashes > witness.crashes {
        fail(
            host.id,
            DayRule::HistoryCrashes,
            format!("it has {crashes}, expected at most {}", witness.crashes),
        );
    }
    if witness.synced_runs > 0 {
        exercise(DayRule::HistoryRuns);
    }
    if starts <= witness.synced_runs {
        fail(
            host.id,
            DayRule::HistoryRuns,
            format!("it has {starts}, expected more than {}", witness.synced_runs),
        );
    }
    let now_ms = machine(host.id, |machine| machine.unix_ms());
    for (unix_ms, workload, got) in witness.answers.iter().step_by(witness.answers.len() / QUESTIONS_MAX + 1)
    {
        if *unix_ms > now_ms || witness.ambiguous.iter().any(|times| times.contains(unix_ms)) {
            continue;
        }
        let path =
            format!("/v1/shoal/history/instances?service={}&at={}", workload.name(), rfc_3339(*unix_ms));
        let past = get_json(host.id, &path).await.expect("the request is valid");
        let Some(rows) = past["instances"].as_array() else {
            if witness.ends == 0 {
                fail(
                    host.id,
                    DayRule::History,
                    format!("{path} is not covered, although the agent ran all day: {past}"),
                );
            }
            continue;
        };
        let returned = rows.iter().filter(|row| row["returned"] == true);
        let address =
            |row: &serde_json::Value| format!("{}:{}", row["address"].as_str()?, row["port"]).parse().ok();
        let told: Addresses = returned.filter_map(address).collect();
        if past["gap"].is_null() {
            require(
                host.id,
                DayRule::History,
                told == *got,
                format_args!("{path} has {told:?}, but callers got {got:?}"),
            );
        }
    }
}
