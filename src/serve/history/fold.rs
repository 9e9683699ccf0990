//! Folds events into lines that a person can read: first whatever flaps, then whatever happens to many at once.

use super::event::{HistoryEvent, length_text};
use crate::view::EventName;
use shoal_types::api::HistoryEntry;
use std::collections::{BTreeMap, BTreeSet};

/// Something flaps if it falls this often, with at most `FLAP_PAUSE_MS` between two of its events.
const FALLS_MIN: usize = 3;
const FLAP_PAUSE_MS: u64 = 120_000;
/// A mass event has this many like events of different subjects, at most `MASS_PAUSE_MS` apart. It ends after
/// `MASS_LENGTH_MS`, so that steady churn does not hide an hour in one line.
const MASS_MIN: usize = 5;
const MASS_PAUSE_MS: u64 = 2_000;
const MASS_LENGTH_MS: u64 = 60_000;
/// Names that a folded line lists.
const NAMES_MAX: usize = 4;

/// What can flap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum FlapKind {
    Check,
    Member,
    Registration,
    Health,
    Routing,
    Availability,
    ServiceHealth,
}

/// What flaps in such an event, and whether the event is a change for the worse.
fn flap_of(event: &HistoryEvent) -> Option<(FlapKind, bool)> {
    use EventName as Name;
    Some(match event.name {
        Name::CheckCritical | Name::CheckWarning => (FlapKind::Check, true),
        Name::CheckPassing => (FlapKind::Check, false),
        Name::MemberSilent | Name::MemberSuspect | Name::MemberFailed => (FlapKind::Member, true),
        Name::MemberResponding | Name::MemberReturned | Name::MemberRestarted => (FlapKind::Member, false),
        // A crash loop must not read like a series of deployments.
        Name::InstanceDeregistered if event.reason == super::event::CRASHED => return None,
        Name::InstanceDeregistered => (FlapKind::Registration, true),
        Name::InstanceRegistered => (FlapKind::Registration, false),
        Name::InstanceHealth if event.status != "maintenance" => {
            (FlapKind::Health, event.status != "passing")
        }
        Name::InstanceExcluded => (FlapKind::Routing, true),
        Name::InstanceIncluded => (FlapKind::Routing, false),
        // Two writers must not disappear among earlier outages.
        Name::ServiceUnavailable | Name::ServiceAvailable
            if event.status == "conflict" || event.previous == "conflict" =>
        {
            return None;
        }
        Name::ServiceUnavailable => (FlapKind::Availability, true),
        Name::ServiceAvailable => (FlapKind::Availability, false),
        // An outage goes on, so the same recovery ends it.
        Name::ServiceHealth
            if event.previous != "conflict" && matches!(&*event.status, "unavailable" | "vanished") =>
        {
            (FlapKind::Availability, true)
        }
        Name::ServiceHealth => (FlapKind::ServiceHealth, event.status != "healthy"),
        _ => return None,
    })
}

/// Groups the positions of events that have the same key and follow each other closely. A gap or a step of the clock ends
/// all groups.
fn runs<'a, K: Ord>(
    events: &'a [HistoryEvent],
    key: impl Fn(usize, &'a HistoryEvent) -> Option<K>,
    (pause_ms, length_ms): (u64, u64),
) -> Vec<Vec<usize>> {
    let (mut open, mut runs) = (BTreeMap::<K, usize>::new(), Vec::<Vec<usize>>::new());
    for (at, event) in events.iter().enumerate() {
        if matches!(event.name, EventName::Gap | EventName::ClockStepped) {
            open.clear();
        }
        let Some(key) = key(at, event) else { continue };
        let age = |of: Option<&usize>| of.map_or(0, |of| event.at_ms.abs_diff(events[*of].at_ms));
        match open.get(&key).map(|run| &mut runs[*run]) {
            Some(run) if age(run.last()) <= pause_ms && age(run.first()) <= length_ms => run.push(at),
            _ => {
                open.insert(key, runs.len());
                runs.push(vec![at]);
            }
        }
    }
    runs
}

/// Returns the lines for `events`, in the order of their first events.
pub(crate) fn fold_events(events: Vec<HistoryEvent>) -> Vec<HistoryEntry> {
    let mut is_folded = vec![false; events.len()];
    let mut lines: BTreeMap<usize, HistoryEntry> = BTreeMap::new();
    let members = |run: &[usize]| -> Vec<&HistoryEvent> { run.iter().map(|at| &events[*at]).collect() };
    let flapping = runs(
        &events,
        |_, it| Some((flap_of(it)?.0, &it.node, &it.service, &it.id, &it.check)),
        (FLAP_PAUSE_MS, u64::MAX),
    );
    let removals = removals(&events);
    for run in flapping.into_iter().filter(|run| run.len() >= FALLS_MIN) {
        let HistoryEvent { node, id, .. } = &events[run[0]];
        let [first, last] = [run[0], run[run.len() - 1]].map(|at| (node.as_str(), id.as_str(), at));
        let was_removed = removals.range(first..last).any(|(.., at)| run.binary_search(at).is_err());
        if let Some(line) = flap_line(&members(&run), was_removed) {
            run.iter().for_each(|at| is_folded[*at] = true);
            lines.insert(run[0], line);
        }
    }
    let masses = runs(
        &events,
        |at, it| {
            (!is_folded[at]).then_some((
                it.name,
                &it.status,
                &it.reason,
                it.is_late,
                it.name == EventName::MaintenanceOn && it.previous.is_empty(),
                it.name == EventName::MemberPorts && it.detail.is_empty(),
                it.service.is_empty(),
                user_of(&it.by),
            ))
        },
        (MASS_PAUSE_MS, MASS_LENGTH_MS),
    );
    for run in masses.into_iter().filter(|run| run.len() >= MASS_MIN) {
        if let Some(line) = mass_line(&members(&run)) {
            run.iter().for_each(|at| is_folded[*at] = true);
            lines.insert(run[0], line);
        }
    }
    let line = |(at, event): (usize, HistoryEvent)| {
        if is_folded[at] { lines.remove(&at) } else { Some(event.into()) }
    };
    events.into_iter().enumerate().filter_map(line).collect()
}

/// The node, the instance and the position of each event with which a subject ceased to exist.
fn removals(events: &[HistoryEvent]) -> BTreeSet<(&str, &str, usize)> {
    use EventName::{CheckRemoved, InstanceDeregistered, InstanceWithdrawn, MemberLeft};
    let removals = events.iter().enumerate().filter(|(_, event)| {
        matches!(event.name, CheckRemoved | InstanceDeregistered | InstanceWithdrawn | MemberLeft)
    });
    removals.map(|(at, event)| (event.node.as_str(), event.id.as_str(), at)).collect()
}

/// `None` unless the events of one subject are flapping. If it `was_removed` in between, they do not tell how long it failed.
fn flap_line(run: &[&HistoryEvent], was_removed: bool) -> Option<HistoryEntry> {
    let is_bad = |event: &HistoryEvent| flap_of(event).is_some_and(|(_, is_bad)| is_bad);
    let is_fall = |(at, event): &(usize, &&HistoryEvent)| {
        let before = at.checked_sub(1).map(|before| run[before]);
        is_bad(event)
            && !(event.previous == "critical" && event.status == "warning")
            && (event.previous == "passing"
                || before
                    .is_none_or(|it| !is_bad(it) || (it.status == "warning" && event.status == "critical")))
    };
    let falls = run.iter().enumerate().filter(is_fall).count();
    let (first, last, last_bad) = (run.first()?, run.last()?, run.iter().rfind(|it| is_bad(it))?);
    let fell = if run.iter().any(|event| event.status == "warning") { "got worse" } else { "failed" };
    let what = match flap_of(first)?.0 {
        _ if falls < FALLS_MIN => return None,
        FlapKind::Check => format!("check {} flapped: it {fell}", first.check),
        FlapKind::Member => "flapped: it was reported silent, or was marked suspect or failed,".to_owned(),
        FlapKind::Registration => "flapped: it was deregistered".to_owned(),
        FlapKind::Health => format!("flapped: it {fell}"),
        FlapKind::Routing => "flapped: lookups excluded it".to_owned(),
        FlapKind::Availability => "flapped: it had no usable instance".to_owned(),
        FlapKind::ServiceHealth => "flapped: it was not healthy".to_owned(),
    };
    let end = match last.name {
        EventName::InstanceExcluded => "was not returned".to_owned(),
        EventName::InstanceIncluded => "was returned".to_owned(),
        _ if first.check.is_empty() => last.text(),
        _ => format!("was {}", last.status),
    };
    let bad_ms =
        run.windows(2).filter(|pair| is_bad(pair[0])).map(|pair| pair[1].at_ms.abs_diff(pair[0].at_ms)).sum();
    let detail = match run.iter().find(|it| is_bad(it) && !it.detail.is_empty()) {
        // The line ends with the last health, which an earlier reason would contradict.
        _ if last.name == EventName::ServiceHealth => last.detail.clone(),
        Some(earliest) if last_bad.detail.is_empty() => format!("first {}", earliest.detail),
        Some(earliest) if earliest.detail != last_bad.detail => {
            format!("first {}; last {}", earliest.detail, last_bad.detail)
        }
        _ => last_bad.detail.clone(),
    };
    let length = length_text(last.at_ms.abs_diff(first.at_ms));
    // One problem among planned events makes the line a problem.
    let is_problem = |it: &&HistoryEvent| {
        !it.is_planned() && (is_bad(it) || (it.name == EventName::ServiceAvailable && it.status != "healthy"))
    };
    let reason = if last_bad.is_during_maintenance() && !run.iter().any(is_problem) {
        last_bad.reason.clone()
    } else if last.is_during_maintenance() {
        String::new()
    } else {
        last.reason.clone()
    };
    let line = HistoryEntry::from(HistoryEvent { at_ms: first.at_ms, detail, reason, ..(*last).clone() });
    let total = if was_removed { String::new() } else { format!(", for {} in all", length_text(bad_ms)) };
    let text = format!("{what} {falls} times in {length}{total}, and then {end}");
    Some(HistoryEntry { text, ..summary_of(run, line) })
}

/// `None` unless the like events have enough different subjects.
fn mass_line(run: &[&HistoryEvent]) -> Option<HistoryEntry> {
    let first = *run.first()?;
    let subjects: BTreeSet<(&str, &str, &str)> =
        run.iter().map(|it| (&*it.node, &*it.service, &*it.id)).collect();
    let nodes: BTreeSet<&str> = run.iter().map(|it| &*it.node).filter(|name| !name.is_empty()).collect();
    let services: BTreeSet<&str> =
        run.iter().map(|it| &*it.service).filter(|name| !name.is_empty()).collect();
    let (noun, names) = match () {
        () if subjects.len() < MASS_MIN => return None,
        () if services.is_empty() => ("nodes", listed(&nodes)),
        () if nodes.is_empty() => ("services", listed(&services)),
        () if nodes.len() == 1 => ("instances", listed(&services)),
        () => ("instances", format!("{} on {}", listed(&services), listed(&nodes))),
    };
    let shared = |field: fn(&HistoryEvent) -> &String| {
        if run.iter().all(|it| field(it) == field(first)) { field(first).clone() } else { String::new() }
    };
    let example = HistoryEvent {
        node: shared(|it| &it.node),
        service: shared(|it| &it.service),
        id: shared(|it| &it.id),
        check: shared(|it| &it.check),
        address: shared(|it| &it.address),
        ..first.clone()
    };
    let text = format!("{} ({names})", example.text_of_many());
    let mut line = summary_of(run, example.into());
    if shared(|it| &it.detail).is_empty() {
        line.detail = line.detail.map(|detail| format!("for example {detail}"));
    }
    line.previous.take_if(|previous| run.iter().any(|event| event.previous != *previous));
    Some(HistoryEntry { subject: format!("each of {} {noun}", subjects.len()), text, ..line })
}

/// Adds the number of events and their end to a line. It keeps its author only if all have the same user.
fn summary_of(run: &[&HistoryEvent], line: HistoryEntry) -> HistoryEntry {
    let authors: BTreeSet<&str> = run.iter().map(|it| &*it.by).collect();
    let users: BTreeSet<&str> = authors.iter().map(|by| user_of(by)).collect();
    let by = [authors, users].into_iter().find(|all| all.len() == 1).and_then(|all| all.first().copied());
    let (by, until_unix_ms) =
        (by.filter(|by| !by.is_empty()).map(str::to_owned), run.last().map(|last| last.at_ms));
    HistoryEntry { by, until_unix_ms, count: run.len(), late: run.iter().any(|event| event.is_late), ..line }
}

/// An author without the process.
fn user_of(by: &str) -> &str {
    by.split(" (").next().unwrap_or(by)
}

fn listed(names: &BTreeSet<&str>) -> String {
    let shown: Vec<&str> = names.iter().copied().take(NAMES_MAX).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
