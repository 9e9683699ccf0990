//! Decides whether the states that `shoal pods` and `shoal containers` have reported can still be believed.
//!
//! These states never expire. But while a node is down, its pods are replaced elsewhere and their addresses reused. So the
//! agent makes them critical, until their registrar has read its source again, in three cases:
//!
//! - At the start, unless the last run's [`StateLease`] still holds.
//! - When other members have marked the running agent as failed, unless the registrar was following its source meanwhile.
//!   Without that exception every healed partition would withdraw all pods of the cluster for a moment.
//! - When `shoal pods` was restarted with another node name, because nothing follows the earlier pods then.
//!
//! A registrar reports once a second, and vouches only for the states of its *origin*: its Kubernetes node or its container
//! engine. Several can share an agent. While one is in trouble, the node has a value that says so, for the doctor.

use crate::core::{Agent, local};
use crate::host::edge::task;
use crate::model::{
    CheckStatus, Instant, LocalCheck, LocalCommand, LocalState, REPLACED_OUTPUT, RegistrarKind,
    RegistrarTrouble, ValueKey,
};
use crate::node::persist::StateLease;
use crate::node::request::RegistrarReport;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

const REVIEW_EVERY: Duration = Duration::from_secs(1);
/// How long after a crash the next run still believes the states. Other members mark a node as failed at about that time.
const LEASE: Duration = Duration::from_secs(3);
/// A longer time between two reports interrupts a registrar's following.
const REPORT_GAP_MAX: Duration = Duration::from_secs(3);
/// For how long an interruption counts. After it, the node learns within this time that it was marked as failed.
const INTERRUPTION_COUNTS_FOR: Duration = Duration::from_secs(10);
/// For how long a registrar has to be silent or cut off before other hosts are told. Restarts take less.
const TROUBLE_AFTER: Duration = Duration::from_secs(10);
/// How long the end of the node waits for the disk to store the lease.
const LAST_WRITE_MAX: Duration = Duration::from_secs(1);

/// What is known about one registrar.
#[derive(Debug)]
struct RegistrarRecord {
    /// The last report, or when the agent began to expect one.
    heard_at: Instant,
    /// The last report that said that it follows its source.
    following_at: Instant,
    /// When it last began to follow; `None` while it does not.
    following_since: Option<Instant>,
    /// Its states were withdrawn because a registrar with another origin has taken its place.
    is_replaced: bool,
}

impl RegistrarRecord {
    const fn new(now: Instant) -> Self {
        Self { heard_at: now, following_at: now, following_since: None, is_replaced: false }
    }

    fn is_steady(&self, now: Instant) -> bool {
        now.since(self.heard_at) <= REPORT_GAP_MAX
            && self.following_since.is_some_and(|since| now.since(since) >= INTERRUPTION_COUNTS_FOR)
    }

    fn is_silent(&self, now: Instant) -> bool {
        now.since(self.heard_at) >= TROUBLE_AFTER
    }

    /// Whether it runs, and began only after `other` had stopped. Two that ran at the same time follow different nodes.
    fn succeeds(&self, other: &Self, now: Instant) -> bool {
        now.since(self.heard_at) <= REPORT_GAP_MAX
            && self.following_since.is_some_and(|since| since >= other.heard_at)
    }

    fn trouble(&self, now: Instant) -> Option<RegistrarTrouble> {
        if self.is_silent(now) {
            return Some(if self.is_replaced {
                RegistrarTrouble::Replaced
            } else {
                RegistrarTrouble::Silent
            });
        }
        (now.since(self.following_at) >= TROUBLE_AFTER).then_some(RegistrarTrouble::CutOff)
    }
}

/// The registrars of this host. Without any, it has no timer and touches no file.
pub(super) struct RegistrarWatch {
    /// By kind and origin.
    records: BTreeMap<(RegistrarKind, String), RegistrarRecord>,
    review_at: Option<Instant>,
    /// How often the agent had been marked as failed at the last look.
    renewals: u64,
    lease: Option<StateLease>,
    writing: Option<JoinHandle<()>>,
    runtime: Handle,
}

impl RegistrarWatch {
    /// Withdraws the states in `saved` unless the `lease` holds.
    pub(super) fn new(
        saved: &mut LocalState,
        lease: Option<StateLease>,
        runtime: Handle,
        now: Instant,
    ) -> Self {
        let is_over = lease.as_ref().is_some_and(StateLease::is_over);
        for kind in RegistrarKind::ALL.into_iter().filter(|_| is_over) {
            for command in unconfirm(saved, kind, |_| true) {
                local::apply(saved, &command, now).expect("the check exists and has a TTL");
            }
        }
        let records = BTreeMap::new();
        let mut watch = Self { records, review_at: None, renewals: 0, lease, writing: None, runtime };
        watch.add_records(saved, now);
        watch.expect_reports(saved, now);
        watch
    }

    pub(super) const fn next_wake(&self) -> Option<Instant> {
        self.review_at
    }

    /// Begins to watch the registrars that have states in `state`.
    pub(super) fn expect_reports(&mut self, state: &LocalState, now: Instant) {
        if RegistrarKind::ALL.into_iter().any(|kind| kind.states(state).next().is_some()) {
            self.review_at.get_or_insert(now);
        }
    }

    /// Gives each origin in `state` a record. This visits all states, so it does not run for each change.
    fn add_records(&mut self, state: &LocalState, now: Instant) {
        for kind in RegistrarKind::ALL {
            for origin in kind.states(state).map(|(origin, _)| origin).collect::<BTreeSet<_>>() {
                self.records.entry((kind, origin.to_owned())).or_insert(RegistrarRecord::new(now));
            }
        }
    }

    pub(super) fn handle_report(&mut self, report: RegistrarReport, now: Instant) {
        let RegistrarReport { kind, origin, is_following } = report;
        let record = self.records.entry((kind, origin)).or_insert(RegistrarRecord::new(now));
        let since = record.following_since.filter(|_| now.since(record.heard_at) <= REPORT_GAP_MAX);
        record.following_since = is_following.then(|| since.unwrap_or(now));
        (record.heard_at, record.is_replaced) = (now, false);
        if is_following {
            record.following_at = now;
        }
        self.review_at.get_or_insert(now);
    }

    /// Looks whether the agent has just learned that it was marked as failed.
    pub(super) fn handle_member_change(&mut self, agent: &mut Agent, now: Instant) {
        let renewals = agent.renewals();
        if std::mem::replace(&mut self.renewals, renewals) >= renewals {
            return;
        }
        for kind in RegistrarKind::ALL {
            let record = |origin: &str| self.records.get(&(kind, origin.to_owned()));
            let is_doubted = |origin: &str| record(origin).is_none_or(|it| !it.is_steady(now));
            for command in unconfirm(agent.local(), kind, is_doubted) {
                // Fails only while the node leaves.
                agent.apply(&command, now).ok();
            }
        }
    }

    pub(super) fn handle_timeout(&mut self, agent: &mut Agent, now: Instant) {
        if self.review_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        self.add_records(agent.local(), now);
        let had_records = RegistrarKind::ALL.map(|kind| self.records.keys().any(|key| key.0 == kind));
        // One that has removed its instances and ended is not missed.
        self.records.retain(|(kind, origin), record| {
            !record.is_silent(now) || kind.states(agent.local()).any(|(of, _)| of == origin)
        });
        for (earlier, present) in self.take_replaced(now) {
            let states = RegistrarKind::Pods.states(agent.local()).filter(|(origin, _)| *origin == earlier);
            let commands: Vec<_> = states.map(|(_, check)| withdrawal(check, REPLACED_OUTPUT)).collect();
            tracing::warn!(
                instances = commands.len(),
                earlier,
                present,
                "`shoal pods` runs with another --node-name now, so the pods of the earlier name are critical"
            );
            for command in commands {
                // Fails only while the node leaves.
                agent.apply(&command, now).ok();
            }
        }
        for (kind, _) in RegistrarKind::ALL.into_iter().zip(had_records).filter(|(_, had)| *had) {
            let records = self.records.iter().filter(|(key, _)| key.0 == kind);
            let worst = records.filter_map(|(_, record)| record.trouble(now)).min();
            let key = ValueKey::new(kind.value_key()).expect("is valid");
            // Fails only while the node leaves, or if its table is full.
            agent.put_value(&key, worst.map(|it| Bytes::from_static(it.as_str().as_bytes())), now).ok();
        }
        self.review_at = (!self.records.is_empty()).then(|| now + REVIEW_EVERY);
        if self.writing.as_ref().is_none_or(JoinHandle::is_finished) {
            self.renew_lease(LEASE);
        }
    }

    /// Returns each node name whose `shoal pods` has been replaced since the last call, with the name of its successor. This
    /// does not apply to containers, because it is usual for a host to have several engines.
    fn take_replaced(&mut self, now: Instant) -> Vec<(String, String)> {
        let of_pods = || self.records.iter().filter(|((kind, _), _)| *kind == RegistrarKind::Pods);
        let silent = of_pods().filter(|(_, record)| record.trouble(now) == Some(RegistrarTrouble::Silent));
        let replaced: Vec<(String, String)> = silent
            .filter_map(|((_, earlier), record)| {
                let ((_, present), _) =
                    of_pods().find(|(key, it)| !key.1.is_empty() && it.succeeds(record, now))?;
                Some((earlier.clone(), present.clone()))
            })
            .collect();
        for (earlier, _) in &replaced {
            self.records.entry((RegistrarKind::Pods, earlier.clone())).and_modify(|it| it.is_replaced = true);
        }
        replaced
    }

    /// Sets the lease at the end of the node: other members keep its instances in use for `grace`.
    pub(super) async fn close(&mut self, grace: Duration) {
        if self.review_at.is_none() {
            return;
        }
        let writes = async {
            futures_util::future::join_all(self.writing.take()).await;
            self.renew_lease(grace);
            futures_util::future::join_all(self.writing.take()).await;
        };
        // Without the write, the next run only has the states confirmed.
        tokio::time::timeout(LAST_WRITE_MAX, writes).await.ok();
    }

    fn renew_lease(&mut self, lasts: Duration) {
        let Some(lease) = self.lease.clone() else { return };
        // An embedding program's runtime panics if it cannot get a thread, which must not happen in the loop.
        let write = async move { drop(task::spawn_blocking(move || lease.renew(lasts)).await) };
        self.writing = Some(self.runtime.spawn(task::inherit(write)));
    }
}

fn withdrawal(check: &LocalCheck, output: &str) -> LocalCommand {
    let (id, status) = (check.definition.id.clone(), CheckStatus::Critical);
    LocalCommand::UpdateCheck { id, status, output: output.to_owned() }
}

/// The commands that make the states of the doubted origins critical after the node was down.
fn unconfirm(
    state: &LocalState,
    kind: RegistrarKind,
    is_doubted: impl Fn(&str) -> bool,
) -> Vec<LocalCommand> {
    let states =
        kind.states(state).filter(|(origin, it)| it.status != CheckStatus::Critical && is_doubted(origin));
    let commands: Vec<_> = states.map(|(_, check)| withdrawal(check, kind.unconfirmed())).collect();
    if !commands.is_empty() {
        tracing::warn!(
            instances = commands.len(),
            "this node was down, so its {0} are critical until `shoal {0}` has confirmed them",
            kind.as_str()
        );
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::START + Duration::from_secs(seconds)
    }

    #[tokio::test]
    async fn registrar_is_steady_only_after_ten_seconds_of_following_without_a_gap() {
        let mut watch = RegistrarWatch::new(&mut LocalState::default(), None, Handle::current(), at(0));
        assert_eq!(watch.next_wake(), None);
        let mut report = |seconds: std::ops::RangeInclusive<u64>, is_following, asked| {
            let report =
                RegistrarReport { kind: RegistrarKind::Pods, origin: "one".to_owned(), is_following };
            seconds.for_each(|second| watch.handle_report(report.clone(), at(second)));
            let record = &watch.records[&(RegistrarKind::Pods, "one".to_owned())];
            (record.is_steady(at(asked)), record.trouble(at(asked)))
        };
        assert_eq!(report(0..=9, true, 9), (false, None));
        assert_eq!(report(10..=20, true, 21), (true, None));
        assert_eq!(report(21..=21, true, 25), (false, None));
        assert_eq!(report(26..=30, true, 30), (false, None), "after a gap");
        assert_eq!(report(31..=50, true, 60), (false, Some(RegistrarTrouble::Silent)));
        assert_eq!(report(61..=70, false, 70), (false, Some(RegistrarTrouble::CutOff)));
        assert_eq!(report(71..=71, true, 71), (false, None));
    }

    #[tokio::test]
    async fn only_a_pods_command_that_began_after_the_end_of_another_replaces_it() {
        use RegistrarKind::{Containers, Pods};
        for (kind, begins, is_replaced) in [(Pods, 6, true), (Pods, 3, false), (Containers, 6, false)] {
            let mut watch = RegistrarWatch::new(&mut LocalState::default(), None, Handle::current(), at(0));
            for (origin, seconds) in [("first", 0..=5), ("second", begins..=20)] {
                let report = RegistrarReport { kind, origin: origin.to_owned(), is_following: true };
                seconds.for_each(|second| watch.handle_report(report.clone(), at(second)));
            }
            assert_eq!(watch.take_replaced(at(20)).len(), usize::from(is_replaced), "{kind:?} at {begins}");
            assert_eq!(watch.take_replaced(at(21)), []);
            assert!(watch.records[&(kind, "first".to_owned())].trouble(at(21)).is_some());
        }
    }
}
