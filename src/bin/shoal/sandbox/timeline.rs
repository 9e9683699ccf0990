//! Records what happens in a sandbox, in one list: faults, exits of applications, and changes of what lookups return.
//!
//! The agents' own history cannot serve for this. It lacks the faults, its lines about checks bury the rest, and a dead host's
//! is out of reach.

use crate::console::table::on_one_line;
use serde::{Deserialize, Serialize};
use shoal::client::Client;
use shoal_types::api::RoutingRow;
use shoal_view::view::ViewReader;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

/// A further entry replaces the oldest.
const ENTRIES_MAX: usize = 200;
/// Hosts that see the same change within this time share an entry.
const MERGE_WITHIN_S: f64 = 0.1;
const COMPARE_EVERY: Duration = Duration::from_millis(20);
/// A fault does not wait longer than this for a busy agent.
const CATCH_UP_MAX: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct TimelineEntry {
    pub(super) at_s: f64,
    /// The hosts on which it happened. A fault has none.
    pub(super) hosts: BTreeSet<String>,
    pub(super) text: String,
}

/// The response of the control API.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct TimelineCopy {
    pub(super) now_s: f64,
    /// The number of earlier entries.
    pub(super) dropped: u64,
    pub(super) entries: VecDeque<TimelineEntry>,
}

#[derive(Default)]
struct TimelineState {
    copy: TimelineCopy,
    /// What each host's lookup of each service returned last.
    lookups: BTreeMap<String, BTreeMap<String, LookupText>>,
    /// Every service that a host has seen.
    services: BTreeSet<String>,
}

/// What a lookup returns, such as `cache is on c2 (c1: silent)`.
#[derive(Clone, PartialEq)]
struct LookupText {
    by_host: String,
    /// For changes that `by_host` does not show.
    by_port: String,
}

#[derive(Clone)]
pub(super) struct SandboxTimeline {
    began: Instant,
    state: Arc<Mutex<TimelineState>>,
    /// For each host, the time up to which its lookups are recorded.
    recorded_until: watch::Sender<BTreeMap<String, Instant>>,
    compare_now: Arc<Notify>,
}

impl SandboxTimeline {
    pub(super) fn new() -> Self {
        Self {
            began: Instant::now(),
            state: Arc::default(),
            recorded_until: watch::Sender::default(),
            compare_now: Arc::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, TimelineState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn copy(&self) -> TimelineCopy {
        TimelineCopy { now_s: self.began.elapsed().as_secs_f64(), ..self.state().copy.clone() }
    }

    pub(super) fn services(&self) -> BTreeSet<String> {
        self.state().services.clone()
    }

    pub(super) fn note_services(&self, names: impl IntoIterator<Item = String>) {
        self.state().services.extend(names);
    }

    pub(super) fn record_fault(&self, text: &str) {
        tracing::info!("{text}");
        self.state().copy.add(self.began.elapsed().as_secs_f64(), None, text);
    }

    pub(super) fn record(&self, host: &str, text: &str) {
        self.state().copy.add(self.began.elapsed().as_secs_f64(), Some(host), text);
    }

    /// Records the changes of a host's lookups, until this future is dropped. The `view` only says when to ask.
    pub(super) async fn follow(self, host: String, client: Client, view: ViewReader) {
        let mut compared = None;
        loop {
            let asked = self.compare_now.notified();
            let began = Instant::now();
            let index = Some(view.load().index());
            if index != compared
                && let Ok((rows, _)) = client.get_with_index::<Vec<RoutingRow>>("/v1/shoal/routing").await
                && client.incomplete_catalog().is_none()
            {
                compared = index;
                self.compare(&host, describe_services(&rows));
            }
            self.recorded_until.send_modify(|until| {
                until.insert(host.clone(), began);
            });
            timeout(COMPARE_EVERY, asked).await.ok();
        }
    }

    /// Returns once the changes that these hosts have seen so far are recorded.
    pub(super) async fn catch_up(&self, hosts: Vec<&str>) {
        let now = Instant::now();
        let mut recorded = self.recorded_until.subscribe();
        self.compare_now.notify_waiters();
        let is_current = |until: &BTreeMap<String, Instant>| {
            hosts.iter().all(|host| until.get(*host).is_some_and(|until| *until >= now))
        };
        timeout(CATCH_UP_MAX, recorded.wait_for(is_current)).await.ok();
    }

    fn compare(&self, host: &str, services: BTreeMap<String, LookupText>) {
        self.note_services(services.keys().cloned());
        let before = self.state().lookups.insert(host.to_owned(), services.clone()).unwrap_or_default();
        for name in before.keys().filter(|name| !services.contains_key(*name)) {
            self.record(host, &format!("{name} has no instance"));
        }
        for (name, text) in &services {
            match before.get(name) {
                Some(old) if old == text => {}
                Some(old) if old.by_host == text.by_host => self.record(host, &text.by_port),
                _ => self.record(host, &text.by_host),
            }
        }
    }
}

impl TimelineCopy {
    pub(super) fn add(&mut self, at_s: f64, host: Option<&str>, text: &str) {
        let text = on_one_line(text);
        let recent = self.entries.iter_mut().rev().take_while(|entry| at_s - entry.at_s < MERGE_WITHIN_S);
        // An entry never moves in front of a fault, or of an earlier entry of its own host.
        let mut open = recent.take_while(|entry| {
            !entry.hosts.is_empty() && host.is_some_and(|host| !entry.hosts.contains(host))
        });
        if let Some(same) = open.find(|entry| entry.text == text) {
            same.hosts.extend(host.map(str::to_owned));
            return;
        }
        if self.entries.len() >= ENTRIES_MAX {
            self.entries.pop_front();
            self.dropped += 1;
        }
        self.entries.push_back(TimelineEntry {
            at_s,
            hosts: host.into_iter().map(str::to_owned).collect(),
            text,
        });
    }

    /// Ends with an empty line, unless nothing has happened.
    pub(super) fn show(&self) -> String {
        let dropped = (self.dropped > 0).then(|| format!("({} earlier entries)\n", self.dropped));
        let lines = dropped.into_iter().chain(self.entries.iter().map(|entry| entry.line() + "\n"));
        lines.chain((!self.entries.is_empty()).then(|| "\n".to_owned())).collect()
    }
}

impl TimelineEntry {
    pub(super) fn line(&self) -> String {
        let hosts = Vec::from_iter(self.hosts.iter().map(String::as_str)).join(", ");
        format!("{:5.1} s  {hosts}{}{}", self.at_s, if hosts.is_empty() { "" } else { ": " }, self.text)
    }
}

fn describe_services(rows: &[RoutingRow]) -> BTreeMap<String, LookupText> {
    let mut services: BTreeMap<&str, Vec<&RoutingRow>> = BTreeMap::new();
    for row in rows {
        services.entry(&row.service).or_default().push(row);
    }
    let text_of = |(name, rows): (&str, Vec<&RoutingRow>)| {
        let by_host = describe_service(name, &rows, |row| row.node.clone());
        let by_port = describe_service(name, &rows, |row| format!("{}:{}", row.node, row.port));
        (name.to_owned(), LookupText { by_host, by_port })
    };
    services.into_iter().map(text_of).collect()
}

fn describe_service(name: &str, rows: &[&RoutingRow], label: fn(&RoutingRow) -> String) -> String {
    let (mut returned, mut excluded) = (BTreeSet::new(), BTreeSet::new());
    for row in rows {
        match row.routing.cause {
            Some(cause) if !row.routing.returned => excluded.insert(format!("{}: {cause}", label(row))),
            Some(_) | None => returned.insert(label(row)),
        };
    }
    let [returned, excluded] = [returned, excluded].map(|list| Vec::from_iter(list).join(", "));
    let returned = if returned.is_empty() { "no host" } else { &returned };
    let excluded = if excluded.is_empty() { excluded } else { format!(" ({excluded})") };
    format!("{name} is on {returned}{excluded}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_share_an_entry_unless_that_would_change_their_order() {
        let mut timeline = TimelineCopy::default();
        for (at_s, host, text) in [
            (1.0, Some("a"), "up"),
            (1.01, Some("b"), "down"),
            (1.02, Some("c"), "up"),
            (1.03, Some("b"), "up"),
            (1.04, None, "heal"),
            (1.05, Some("d"), "up"),
        ] {
            timeline.add(at_s, host, text);
        }
        let lines = Vec::from_iter(timeline.entries.iter().map(|entry| entry.line()[9..].to_owned()));
        assert_eq!(lines, ["a, c: up", "b: down", "b: up", "heal", "d: up"]);
    }

    #[test]
    fn timeline_keeps_its_latest_entries() {
        let mut timeline = TimelineCopy::default();
        (0..205).for_each(|second| timeline.add(second.into(), None, "heal"));
        assert!(timeline.show().starts_with("(5 earlier entries)\n  5.0 s  heal\n"));
    }
}
