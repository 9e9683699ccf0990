//! Decides whether the states that `shoal pods` and `shoal containers` have reported can still be believed.
//!
//! These states never expire. But while a node is down, its pods are replaced elsewhere and their addresses reused. So the
//! agent makes them critical, until their registrar has read its source again, in two cases:
//!
//! - At the start, unless the last run's [`StateLease`] still holds.
//! - When other members have marked the running agent as failed, unless the registrar was following its source meanwhile.
//!   Without that exception every healed partition would withdraw all pods of the cluster for a moment.
//!
//! A registrar reports once a second. While it is silent or cut off, the node has a value that says so, for the doctor.

use crate::core::{Agent, local};
use crate::model::{
    CheckId, CheckStatus, Instant, LocalCommand, LocalState, RegistrarKind, RegistrarTrouble, ValueKey,
};
use crate::node::persist::StateLease;
use crate::request::RegistrarReport;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// Reports that wait for the loop.
const REPORTS_MAX: usize = 4;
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
}

impl RegistrarRecord {
    const fn new(now: Instant) -> Self {
        Self { heard_at: now, following_at: now, following_since: None }
    }

    fn is_steady(&self, now: Instant) -> bool {
        now.since(self.heard_at) <= REPORT_GAP_MAX
            && self.following_since.is_some_and(|since| now.since(since) >= INTERRUPTION_COUNTS_FOR)
    }

    fn trouble(&self, now: Instant) -> Option<RegistrarTrouble> {
        if now.since(self.heard_at) >= TROUBLE_AFTER {
            return Some(RegistrarTrouble::Silent);
        }
        (now.since(self.following_at) >= TROUBLE_AFTER).then_some(RegistrarTrouble::CutOff)
    }
}

/// The registrars of this host. Without any, it has no timer and touches no file.
pub(super) struct RegistrarWatch {
    records: BTreeMap<RegistrarKind, RegistrarRecord>,
    review_at: Option<Instant>,
    /// How often the agent had been marked as failed at the last look.
    renewals: u64,
    lease: Option<StateLease>,
    writing: Option<JoinHandle<()>>,
    runtime: Handle,
    reports: mpsc::Receiver<RegistrarReport>,
}

impl RegistrarWatch {
    /// Withdraws the states in `saved` unless the `lease` holds.
    pub(super) fn new(
        saved: &mut LocalState,
        lease: Option<StateLease>,
        runtime: Handle,
        now: Instant,
    ) -> (Self, mpsc::Sender<RegistrarReport>) {
        let is_over = lease.as_ref().is_some_and(StateLease::is_over);
        for kind in RegistrarKind::ALL.into_iter().filter(|_| is_over) {
            for command in withdrawals(saved, kind) {
                local::apply(saved, &command, now).expect("the check exists and has a TTL");
            }
        }
        let (sender, reports) = mpsc::channel(REPORTS_MAX);
        let records = BTreeMap::new();
        let mut watch =
            Self { records, review_at: None, renewals: 0, lease, writing: None, runtime, reports };
        watch.expect_reports(saved, now);
        (watch, sender)
    }

    /// Waits for a report, which belongs in [`Self::handle_report`].
    pub(super) async fn next(&mut self) -> RegistrarReport {
        match self.reports.recv().await {
            Some(report) => report,
            // An embedded node has no API.
            None => std::future::pending().await,
        }
    }

    pub(super) const fn next_wake(&self) -> Option<Instant> {
        self.review_at
    }

    /// Begins to watch the registrars that have states in `state`.
    pub(super) fn expect_reports(&mut self, state: &LocalState, now: Instant) {
        for kind in RegistrarKind::ALL.into_iter().filter(|kind| has_states(state, *kind)) {
            self.records.entry(kind).or_insert(RegistrarRecord::new(now));
            self.review_at.get_or_insert(now);
        }
    }

    pub(super) fn handle_report(&mut self, report: RegistrarReport, now: Instant) {
        let RegistrarReport { kind, is_following } = report;
        let record = self.records.entry(kind).or_insert(RegistrarRecord::new(now));
        let since = record.following_since.filter(|_| now.since(record.heard_at) <= REPORT_GAP_MAX);
        record.following_since = is_following.then(|| since.unwrap_or(now));
        record.heard_at = now;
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
        for (kind, _) in self.records.iter().filter(|(_, record)| !record.is_steady(now)) {
            for command in withdrawals(agent.local(), *kind) {
                // Fails only while the node leaves.
                agent.apply(&command, now).ok();
            }
        }
    }

    pub(super) fn handle_timeout(&mut self, agent: &mut Agent, now: Instant) {
        if self.review_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        self.records.retain(|kind, record| {
            let trouble = record.trouble(now);
            // One that has removed its instances and ended is not missed.
            let is_expected = trouble != Some(RegistrarTrouble::Silent) || has_states(agent.local(), *kind);
            let value = trouble.filter(|_| is_expected).map(|it| Bytes::from_static(it.as_str().as_bytes()));
            let key = ValueKey::new(kind.value_key()).expect("is valid");
            // Fails only while the node leaves, or if its table is full.
            agent.put_value(&key, value, now).ok();
            is_expected
        });
        self.review_at = (!self.records.is_empty()).then(|| now + REVIEW_EVERY);
        if self.writing.as_ref().is_none_or(JoinHandle::is_finished) {
            self.renew_lease(LEASE);
        }
    }

    /// Sets the lease at the end of the node: other members keep its instances in use for `grace`.
    pub(super) async fn close(&mut self, grace: Duration) {
        if self.records.is_empty() {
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
        self.writing =
            self.lease.clone().map(|lease| self.runtime.spawn_blocking(move || lease.renew(lasts)));
    }
}

fn has_states(state: &LocalState, kind: RegistrarKind) -> bool {
    let from = CheckId::new(kind.check_prefix()).expect("is valid");
    let mut named =
        state.checks.range(from..).take_while(|(id, _)| id.as_str().starts_with(kind.check_prefix()));
    named.any(|(_, check)| RegistrarKind::of_check(&check.definition).is_some())
}

/// The commands that make the states of a registrar critical.
fn withdrawals(state: &LocalState, kind: RegistrarKind) -> Vec<LocalCommand> {
    let checks = state.checks.values().filter(|it| RegistrarKind::of_check(&it.definition) == Some(kind));
    let commands: Vec<LocalCommand> = (checks.filter(|check| check.status != CheckStatus::Critical))
        .map(|check| LocalCommand::UpdateCheck {
            id: check.definition.id.clone(),
            status: CheckStatus::Critical,
            output: kind.unconfirmed().to_owned(),
        })
        .collect();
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
        let (mut watch, _) = RegistrarWatch::new(&mut LocalState::default(), None, Handle::current(), at(0));
        assert_eq!(watch.next_wake(), None);
        let mut report = |seconds: std::ops::RangeInclusive<u64>, is_following, asked| {
            let report = RegistrarReport { kind: RegistrarKind::Pods, is_following };
            seconds.for_each(|second| watch.handle_report(report, at(second)));
            let record = &watch.records[&RegistrarKind::Pods];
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
}
