//! What the proxies of this host report: whether they live, and their connections to each instance.
//!
//! The counts only inform people. They stay in memory, because each report has totals since its process's start. Only the fact that a
//! proxy is silent reaches other hosts, as a value of this node, so that the doctor finds it from anywhere.

mod metrics;
mod processes;
mod records;
#[cfg(test)]
mod tests;

pub(crate) use records::ReportRefusal;

use super::identities::CallerSource;
use super::lock;
use super::recorder::CallerRecorder;
use crate::host::edge::task;
use crate::model::ValueKey;
use crate::node::{StepScope, Steps, clock};
use crate::view::{Exposition, View};
use records::ProxyRecords;
use shoal_types::api::{ProxyListing, ProxyReport, SilentProxy};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

/// Its value lists the addresses of the silent proxies, with spaces between them.
const SILENT_KEY: &str = "shoal/proxies/silent";
const SILENT_NAMED_MAX: usize = 8;

/// Clones share the records.
#[derive(Clone)]
pub(crate) struct ProxyRegistry {
    records: Arc<Mutex<ProxyRecords>>,
    is_reviewing: Arc<AtomicBool>,
    steps: Steps,
}

impl ProxyRegistry {
    pub(super) fn new(recorder: Option<CallerRecorder>, steps: Steps) -> Self {
        Self {
            records: Arc::new(Mutex::new(ProxyRecords::new(recorder))),
            is_reviewing: Arc::default(),
            steps,
        }
    }

    pub(crate) fn report(&self, source: CallerSource, report: ProxyReport) -> Result<(), ReportRefusal> {
        let mut records = self.records();
        records.handle_report(source, report, clock::unix_millis())?;
        if !self.is_reviewing.swap(true, Ordering::Relaxed) {
            tokio::spawn(task::inherit(self.clone().review_regularly()));
        }
        Ok(())
    }

    /// Runs while the host has proxies.
    async fn review_regularly(self) {
        let (mut published, mut has_proxies) = (String::new(), true);
        while has_proxies {
            tokio::time::sleep(records::REVIEW_EVERY).await;
            let silent = {
                let mut records = self.records();
                has_proxies = records.review();
                self.is_reviewing.store(has_proxies, Ordering::Relaxed);
                Vec::from_iter(records.silent().into_iter().take(SILENT_NAMED_MAX)).join(" ")
            };
            if silent == published {
                continue;
            }
            let value = if silent.is_empty() { None } else { Some(silent.clone().into()) };
            let key = ValueKey::new(SILENT_KEY).expect("is valid");
            let put =
                move |scope: &mut StepScope<'_>, now| scope.agent_mut().put_value(&key, value, now).is_ok();
            if self.steps.run(put).await.unwrap_or(false) {
                published = silent;
            }
        }
    }

    pub(crate) fn listing(&self, view: &View) -> ProxyListing {
        let mut silent = Vec::new();
        for (member, value) in view.values(SILENT_KEY) {
            let proxy = |listen: &str| SilentProxy {
                node: member.record.name.to_string(),
                listen: listen.to_owned(),
            };
            silent
                .extend(String::from_utf8_lossy(value.bytes()).split(' ').take(SILENT_NAMED_MAX).map(proxy));
        }
        // This host's own are more recent than its value.
        let (proxies, own) = (
            self.records().proxies(),
            view.own_member().map(|own| own.record.name.to_string()).unwrap_or_default(),
        );
        silent.retain(|proxy| proxy.node != own);
        let own_silent = proxies.iter().filter(|proxy| proxy.silent);
        silent
            .extend(own_silent.map(|proxy| SilentProxy { node: own.clone(), listen: proxy.listen.clone() }));
        silent.sort_by(|a, b| a.node.cmp(&b.node));
        ProxyListing { proxies, silent }
    }

    pub(crate) fn expose(&self, out: &mut Exposition) {
        self.records().expose(out);
    }

    /// Take this lock before the lock of the callers' table.
    pub(super) fn records(&self) -> MutexGuard<'_, ProxyRecords> {
        lock(&self.records)
    }
}
