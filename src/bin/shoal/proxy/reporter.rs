//! Tells the agent that this process lives, and what its forwarders have counted.
//!
//! It runs on the main thread, and only asks the forwarders for copies, so a slow agent delays no byte. A report has only the services
//! that have changed. An agent that knows no reports gets none, because its doctor would warn of them.

use super::services::ProxyServices;
use super::tally::ServiceTally;
use nix::unistd::{Uid, User};
use serde::de::IgnoredAny;
use shoal::client::{Client, Error};
use shoal_types::api::{ProxyPhase, ProxyReport, ProxyServiceReport};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const CHECK_EVERY: Duration = Duration::from_secs(2);
/// The time between the reports of an idle proxy, less a margin for the checks' delay.
const HEARTBEAT_FROM: Duration = Duration::from_secs(7);
const RESPONSE_WITHIN: Duration = Duration::from_secs(4);
/// A stop waits no longer for the agent. Without that report, the stop looks like a crash.
const LAST_REPORT_WITHIN: Duration = Duration::from_secs(3);
/// With more instances, a report could exceed the limit of a request's body. The other services follow in the next one.
const ROWS_MAX: usize = 1_000;
const USER_NAMES_MAX: usize = 1_024;

/// The latest counts of each service that this process has forwarded, by label.
#[derive(Debug, Default)]
pub(super) struct CopiedTallies {
    /// Each with the number of its copy, which is 0 before the first.
    latest: BTreeMap<String, (ServiceTally, u64)>,
    /// The number of the copy that the agent has.
    sent: BTreeMap<String, u64>,
}

impl CopiedTallies {
    pub(super) fn for_new_forwarder(&mut self, label: &str) -> ServiceTally {
        let (tally, _) = self.latest.entry(label.to_owned()).or_default();
        tally.note_change();
        tally.clone()
    }

    pub(super) fn has_changed(&self, label: &str) -> bool {
        self.latest.get(label).is_some_and(|(tally, _)| tally.has_changed.load(Ordering::Relaxed))
    }

    pub(super) fn store(&mut self, label: String, tally: ServiceTally) {
        let known = self.latest.entry(label).or_default();
        *known = (tally, known.1 + 1);
    }

    fn unsent(&self) -> impl Iterator<Item = (&String, &(ServiceTally, u64))> {
        self.latest.iter().filter(|(label, (_, number))| self.sent.get(*label).unwrap_or(&0) < number)
    }

    /// The next services to report, and the numbers of their copies.
    fn next_batch(&self, user_name: impl Fn(u32) -> String) -> (Vec<ProxyServiceReport>, Vec<(String, u64)>) {
        let (mut reports, mut numbers, mut rows) = (Vec::new(), Vec::new(), 0);
        for (label, (tally, number)) in self.unsent() {
            let mut report = tally.report(label, &user_name);
            // In a huge service, the instances with open connections matter most.
            report.instances.sort_by_key(|instance| instance.counts.open == 0);
            report.instances.truncate(2 * ROWS_MAX);
            rows += 1 + report.instances.len();
            if rows > ROWS_MAX && !reports.is_empty() {
                break;
            }
            reports.push(report);
            numbers.push((label.clone(), *number));
        }
        (reports, numbers)
    }
}

/// What a proxy's reports say about itself.
pub(super) struct ProxyIdentity {
    pub(super) client: Client,
    /// `names`, or the address of `--listen`.
    pub(super) listen: String,
    /// Adds what only the proxy of names knows.
    pub(super) complete: Box<dyn Fn(&mut ProxyReport)>,
}

pub(super) struct ProxyReporter<'a> {
    services: &'a ProxyServices,
    identity: ProxyIdentity,
    run: u64,
    /// What the last report that the agent took has said, apart from its services.
    accepted: Option<(Instant, serde_json::Value)>,
    user_names: BTreeMap<u32, String>,
}

impl<'a> ProxyReporter<'a> {
    pub(super) const fn new(services: &'a ProxyServices, identity: ProxyIdentity, run: u64) -> Self {
        Self { services, identity, run, accepted: None, user_names: BTreeMap::new() }
    }

    pub(super) async fn report_regularly(&mut self) -> std::convert::Infallible {
        loop {
            let phase = if self.services.has_retired() { ProxyPhase::Retired } else { ProxyPhase::Serving };
            timeout(RESPONSE_WITHIN, self.report(phase)).await.ok();
            sleep(CHECK_EVERY).await;
        }
    }

    pub(super) async fn report_end(&mut self, phase: ProxyPhase) {
        timeout(LAST_REPORT_WITHIN, self.report(phase)).await.ok();
    }

    /// Cancelling this loses nothing, because a service counts as sent only once the agent has responded.
    async fn report(&mut self, phase: ProxyPhase) {
        if self.accepted.is_none() && self.is_unsupported().await {
            return;
        }
        self.services.collect_tallies().await;
        self.find_users().await;
        loop {
            let mut report = ProxyReport {
                listen: self.identity.listen.clone(),
                run: self.run,
                process: std::process::id(),
                version: shoal::VERSION.to_owned(),
                phase,
                problems: self.services.log.problems(),
                ..ProxyReport::default()
            };
            (self.identity.complete)(&mut report);
            let head = serde_json::json!(report);
            let name_of = |uid| self.user_names.get(&uid).cloned().unwrap_or_else(|| format!("uid {uid}"));
            let numbers;
            (report.services, numbers) = self.services.tallies.borrow().next_batch(name_of);
            report.is_first = self.accepted.is_none();
            let is_known = |(at, known): &(Instant, _)| at.elapsed() < HEARTBEAT_FROM && *known == head;
            if report.services.is_empty() && self.accepted.as_ref().is_some_and(is_known) {
                return;
            }
            match self.identity.client.put_json("/v1/shoal/proxies/report", &serde_json::json!(report)).await
            {
                Ok(()) => {
                    self.accepted = Some((Instant::now(), head));
                    self.services.tallies.borrow_mut().sent.extend(numbers);
                }
                Err(Error::Api { status: status @ (404 | 409), .. }) if !report.is_first => {
                    self.accepted = None;
                    self.services.tallies.borrow_mut().sent.clear();
                    if status == 404 {
                        return;
                    }
                }
                Err(_) => return,
            }
        }
    }

    async fn is_unsupported(&self) -> bool {
        let listing = self.identity.client.get_with_index::<IgnoredAny>("/v1/shoal/proxies").await;
        matches!(listing, Err(Error::Api { status: 404, .. }))
    }

    /// Users may come from a directory server, so one that does not respond gets a number, and is not asked again.
    async fn find_users(&mut self) {
        let uids = BTreeSet::from_iter(
            self.services.tallies.borrow().unsent().flat_map(|(_, (tally, _))| tally.uids()),
        );
        for uid in uids {
            if self.user_names.len() < USER_NAMES_MAX && !self.user_names.contains_key(&uid) {
                self.user_names.insert(uid, format!("uid {uid}"));
                if let Ok(Ok(Some(user))) =
                    tokio::task::spawn_blocking(move || User::from_uid(Uid::from_raw(uid))).await
                {
                    self.user_names.insert(uid, user.name);
                }
            }
        }
    }
}
