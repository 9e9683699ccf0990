//! Measurements of a run: detection and propagation times, false failures, and changes of status.

use super::Distribution;
use crate::HostId;
use crate::model::{Instant, NodeName};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How a node became unavailable to the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DepartureKind {
    /// Its process was killed.
    Crashed,
    /// It left.
    Left,
    /// Its process still exists, but was paused, blocked or clogged. Other agents notice when they mark it
    /// failed.
    Silenced,
}

/// How other agents learned that a node was unavailable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    /// The node.
    pub node: NodeName,
    /// How it became unavailable.
    pub kind: DepartureKind,
    /// When.
    pub at: Instant,
    /// Number of agents that showed the node as live at that time. It does not count agents that ended before
    /// they learned of the departure.
    pub observers: usize,
    /// For each of these agents that learned of it, the time until then.
    pub known_after: Distribution,
}

impl Departure {
    /// Time until the first agent learned of it.
    pub fn first(&self) -> Option<Duration> {
        (!self.known_after.is_empty()).then(|| self.known_after.quantile(0.0))
    }

    /// Time until all agents had learned of it; `None` if some never did.
    pub fn full(&self) -> Option<Duration> {
        (self.observers > 0 && self.known_after.len() >= self.observers).then(|| self.known_after.max())
    }
}

/// An agent marked a node failed that was running and reachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FalseFailure {
    /// When.
    pub at: Instant,
    /// The agent that marked it failed.
    pub observer: HostId,
    /// The healthy node.
    pub subject: HostId,
}

/// An agent marked a node failed whose process exists. The SWIM and Lifeguard papers count each of these as a
/// false positive, whatever fault affected the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// When.
    pub at: Instant,
    /// The agent that marked it failed.
    pub observer: HostId,
    /// The node whose process exists.
    pub subject: HostId,
    /// A fault had affected the observer before.
    pub observer_faulty: bool,
    /// A fault had affected the subject before.
    pub subject_faulty: bool,
    /// The two could not reach each other at that time or shortly before.
    pub excused: bool,
}

/// All measurements so far.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Metrics {
    /// Crashes, leaves and silenced nodes, in order of time.
    pub departures: Vec<Departure>,
    /// Time from each write until each other agent shows it or a later version. Agents that started after the
    /// write do not count. A write that never arrives gives no sample, so check bounds with
    /// [`Report::figure`](crate::Report::figure), which counts it as infinite.
    pub propagation: Distribution,
    /// Failure verdicts about healthy nodes, in order of time.
    pub false_failures: Vec<FalseFailure>,
    /// All failure verdicts about nodes whose process exists, in order of time.
    pub verdicts: Vec<Verdict>,
    /// Number of status changes of members, over all agents.
    pub status_changes: u64,
    /// The different numbers of live members that agents have shown.
    pub sizes_seen: BTreeSet<usize>,
    /// For each agent, how often its set of live members changed. All changes from one input count as one
    /// batch. Agents without changes are not listed.
    #[serde(with = "pairs")]
    pub batches: BTreeMap<HostId, u64>,
    /// How often an observer showed a subject as failed and then as live again in the same generation. Pairs
    /// without such a change are not listed.
    #[serde(with = "pairs")]
    pub oscillations: BTreeMap<(HostId, HostId), u32>,
}

/// Serializes maps as lists of pairs, because their keys are not strings.
mod pairs {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use std::collections::BTreeMap;

    pub(super) fn serialize<K: Serialize, V: Serialize, S: Serializer>(
        map: &BTreeMap<K, V>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(map)
    }

    pub(super) fn deserialize<'de, K, V, D>(deserializer: D) -> Result<BTreeMap<K, V>, D::Error>
    where
        K: Deserialize<'de> + Ord,
        V: Deserialize<'de>,
        D: Deserializer<'de>,
    {
        Ok(Vec::<(K, V)>::deserialize(deserializer)?.into_iter().collect())
    }
}

impl Metrics {
    pub(crate) const EMPTY: Self = Self {
        departures: Vec::new(),
        propagation: Distribution::EMPTY,
        false_failures: Vec::new(),
        verdicts: Vec::new(),
        status_changes: 0,
        sizes_seen: BTreeSet::new(),
        batches: BTreeMap::new(),
        oscillations: BTreeMap::new(),
    };

    /// Adds the measurements of another cluster.
    pub(crate) fn merge(&mut self, other: Self) {
        self.departures.extend(other.departures);
        self.departures.sort_by_key(|departure| departure.at);
        self.propagation.merge(&other.propagation);
        self.false_failures.extend(other.false_failures);
        self.false_failures.sort_by_key(|failure| failure.at);
        self.verdicts.extend(other.verdicts);
        self.verdicts.sort_by_key(|verdict| verdict.at);
        self.status_changes += other.status_changes;
        self.sizes_seen.extend(other.sizes_seen);
        self.batches.extend(other.batches);
        self.oscillations.extend(other.oscillations);
    }

    /// Detection times of all crashes, one sample per observer.
    pub fn detection(&self) -> Distribution {
        self.known_after(DepartureKind::Crashed)
    }

    /// Times until other agents showed that a node had left, one sample per observer.
    pub fn leaving(&self) -> Distribution {
        self.known_after(DepartureKind::Left)
    }

    /// Time from each crash to the first agent that shows it, one sample per crash.
    pub fn first_detection(&self) -> Distribution {
        self.each(DepartureKind::Crashed, Departure::first)
    }

    /// Time from each crash to the last agent that shows it, one sample per crash that all agents detected.
    pub(crate) fn full_detection(&self) -> Distribution {
        self.each(DepartureKind::Crashed, Departure::full)
    }

    /// Time from the moment a node was silenced to the first failure verdict about it, while it was silenced.
    pub fn first_silenced(&self) -> Distribution {
        self.each(DepartureKind::Silenced, Departure::first)
    }

    /// Time from the moment a node was silenced to the last failure verdict, if all agents reached one while
    /// it was silenced.
    pub fn full_silenced(&self) -> Distribution {
        self.each(DepartureKind::Silenced, Departure::full)
    }

    /// Failure verdicts about nodes that no fault had affected: the false positives of the Lifeguard paper.
    pub fn about_healthy(&self) -> impl Iterator<Item = &Verdict> {
        self.verdicts.iter().filter(|v| !v.subject_faulty)
    }

    /// The verdicts of [`Self::about_healthy`] by observers that no fault had affected either: FP- in the
    /// Lifeguard paper.
    pub fn at_healthy(&self) -> impl Iterator<Item = &Verdict> {
        self.about_healthy().filter(|v| !v.observer_faulty)
    }

    fn known_after(&self, kind: DepartureKind) -> Distribution {
        let mut all = Distribution::default();
        for d in self.departures.iter().filter(|d| d.kind == kind) {
            all.merge(&d.known_after);
        }
        all
    }

    fn each(&self, kind: DepartureKind, time: impl Fn(&Departure) -> Option<Duration>) -> Distribution {
        let mut all = Distribution::default();
        for took in self.departures.iter().filter(|d| d.kind == kind).filter_map(time) {
            all.add(took);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn departure(kind: DepartureKind, observers: usize, known_after_ms: &[u64]) -> Departure {
        let mut known_after = Distribution::default();
        for ms in known_after_ms {
            known_after.add(Duration::from_millis(*ms));
        }
        let node = NodeName::new("n").expect("a valid name");
        Departure { node, kind, at: Instant::START, observers, known_after }
    }

    #[test]
    fn full_detection_counts_only_crashes_that_all_agents_detected() {
        let metrics = Metrics {
            departures: vec![
                departure(DepartureKind::Crashed, 3, &[7, 5, 6]),
                departure(DepartureKind::Crashed, 3, &[2, 9]),
                departure(DepartureKind::Crashed, 3, &[]),
                departure(DepartureKind::Silenced, 1, &[1]),
                departure(DepartureKind::Left, 1, &[1]),
            ],
            ..Metrics::default()
        };
        let ms = Duration::from_millis;
        assert_eq!(metrics.first_detection().sorted(), [ms(2), ms(5)]);
        assert_eq!(metrics.full_detection().sorted(), [ms(7)]);
        assert_eq!(metrics.detection().len(), 5);
        assert_eq!(metrics.first_silenced().sorted(), [ms(1)]);
        assert_eq!(metrics.leaving().len(), 1);
    }

    #[test]
    fn verdicts_are_classified_by_the_faults_of_observer_and_subject() {
        let verdict = |observer_faulty, subject_faulty| Verdict {
            at: Instant::START,
            observer: HostId(0),
            subject: HostId(1),
            observer_faulty,
            subject_faulty,
            excused: false,
        };
        let metrics = Metrics {
            verdicts: vec![verdict(false, false), verdict(true, false), verdict(false, true)],
            ..Metrics::default()
        };
        assert_eq!((metrics.about_healthy().count(), metrics.at_healthy().count()), (2, 1));
    }
}
