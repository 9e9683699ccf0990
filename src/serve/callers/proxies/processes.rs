//! The last report of one process of a proxy. Any user who may read can send one, so every text and list is cut to a limit.

use crate::core::callers::ServiceHash;
use shoal_types::api::{
    ConnectionCounts, ProxyPhase, ProxyReport, ProxyServiceReport, RESET_CAUSES, ServedNames,
};
use std::collections::BTreeMap;

/// With these limits, a row of connections fits into any datagram.
const NAME_BYTES_MAX: usize = 128;
const USER_BYTES_MAX: usize = 32;
pub(super) const USERS_MAX: usize = 4;
const LABEL_BYTES_MAX: usize = 256;
const SENTENCE_BYTES_MAX: usize = 512;
const PROBLEMS_MAX: usize = 16;
const NAMES_MAX: usize = 32;

#[derive(Debug)]
pub(super) struct ReportedService {
    pub(super) report: ProxyServiceReport,
    /// How much of its time of refusing the metrics have.
    pub(super) credited_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct ReportedProcess {
    /// As this agent's kernel says.
    pub(super) pid: Option<i32>,
    pub(super) version: String,
    pub(super) phase: ProxyPhase,
    pub(super) problems: Vec<String>,
    pub(super) names: Option<ServedNames>,
    pub(super) asked_in_vain: Vec<String>,
    /// By service and label.
    pub(super) services: BTreeMap<(ServiceHash, String), ReportedService>,
    /// The service of each label.
    pub(super) labels: BTreeMap<String, ServiceHash>,
    /// The numbers of the first report, and of the last one that the process has sent while it served.
    pub(super) began: u64,
    pub(super) served: u64,
    pub(super) reported_unix_ms: u64,
    /// Reviews since the last report.
    pub(super) missed_reviews: u32,
}

impl ReportedProcess {
    pub(super) fn reports_on(&self, service: ServiceHash) -> impl Iterator<Item = &ProxyServiceReport> {
        let from = self.services.range((service, String::new())..);
        from.take_while(move |((own, _), _)| *own == service).map(|(_, known)| &known.report)
    }

    /// The reports that queue up while an agent is paused are handled in any order, and a process's totals never fall.
    pub(super) fn has_later_counts(&self, service: &ProxyServiceReport) -> bool {
        let events = |report: &ProxyServiceReport| {
            let total = total_of(report);
            let counts = [total.opened, total.failed_attempts, total.server_resets];
            counts.into_iter().chain(total.proxy_resets.into_values()).fold(0, u64::saturating_add)
        };
        let label = &service.label;
        let known = self.labels.get(label).and_then(|hash| self.services.get(&(*hash, label.clone())));
        known.is_some_and(|known| events(&known.report) > events(service))
    }

    pub(super) fn rows(&self) -> usize {
        self.services.values().map(|known| rows_of(&known.report)).sum()
    }
}

/// What a service costs, in rows of about half a kilobyte.
pub(super) const fn rows_of(service: &ProxyServiceReport) -> usize {
    1 + service.instances.len()
}

pub(super) fn total_of(service: &ProxyServiceReport) -> ConnectionCounts {
    let mut total = ConnectionCounts::default();
    service.instances.iter().for_each(|instance| total.add(&instance.counts));
    total
}

pub(super) fn apply_limits(report: &mut ProxyReport) {
    cut(&mut report.version, USER_BYTES_MAX);
    cut_all(&mut report.problems, PROBLEMS_MAX, SENTENCE_BYTES_MAX);
    cut_all(&mut report.asked_in_vain, NAMES_MAX, LABEL_BYTES_MAX);
    if let Some(names) = &mut report.names {
        cut(&mut names.domain, LABEL_BYTES_MAX);
        cut(&mut names.name_server, USER_BYTES_MAX);
        cut_all(&mut names.without_service, NAMES_MAX, LABEL_BYTES_MAX);
    }
    for service in &mut report.services {
        service.service = service.service.to_lowercase();
        cut(&mut service.label, LABEL_BYTES_MAX);
        cut(&mut service.service, LABEL_BYTES_MAX);
        service.cluster.iter_mut().for_each(|cluster| cut(cluster, 2 * USER_BYTES_MAX));
        service.refusal.iter_mut().for_each(|why| cut(why, LABEL_BYTES_MAX));
        for instance in &mut service.instances {
            for text in [&mut instance.address, &mut instance.node, &mut instance.id] {
                cut(text, NAME_BYTES_MAX);
            }
            cut_all(&mut instance.users, USERS_MAX, USER_BYTES_MAX);
            instance.counts.proxy_resets.retain(|cause, _| RESET_CAUSES.contains(&cause.as_str()));
        }
    }
}

fn cut_all(texts: &mut Vec<String>, count_max: usize, bytes_max: usize) {
    texts.truncate(count_max);
    texts.shrink_to_fit();
    texts.iter_mut().for_each(|text| cut(text, bytes_max));
}

fn cut(text: &mut String, bytes_max: usize) {
    text.truncate(text.floor_char_boundary(bytes_max));
    text.shrink_to_fit();
}
