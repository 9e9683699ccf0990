//! The counters of this host's proxies, by service. They add up each report's increase, so they do not fall when a process ends.

use crate::view::Exposition;
use shoal_types::api::ConnectionCounts;
use std::collections::BTreeMap;

const SERVICES_MAX: usize = 500;
/// The label of the services beyond that, and of names that have never had an instance.
const OTHER: &str = "(other)";

#[derive(Debug, Default)]
struct ServiceTotals {
    counts: ConnectionCounts,
    refusing_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct ProxyMetrics(BTreeMap<String, ServiceTotals>);

impl ProxyMetrics {
    /// Gives a service its own series, if there is room.
    pub(super) fn admit(&mut self, service: &str) {
        if self.0.len() < SERVICES_MAX && !self.0.contains_key(service) {
            self.0.insert(service.to_owned(), ServiceTotals::default());
        }
    }

    pub(super) fn add_increase(&mut self, service: &str, before: &ConnectionCounts, now: &ConnectionCounts) {
        let resets_before = |cause| before.proxy_resets.get(cause).copied().unwrap_or(0);
        let resets = now
            .proxy_resets
            .iter()
            .map(|(cause, count)| (cause.clone(), count.saturating_sub(resets_before(cause))));
        self.totals_of(service).counts.add(&ConnectionCounts {
            opened: now.opened.saturating_sub(before.opened),
            failed_attempts: now.failed_attempts.saturating_sub(before.failed_attempts),
            server_resets: now.server_resets.saturating_sub(before.server_resets),
            proxy_resets: resets.collect(),
            ..ConnectionCounts::default()
        });
    }

    /// A name that has never had an instance is no outage.
    pub(super) fn add_refusing(&mut self, service: &str, ms: u64) {
        if let Some(totals) = self.0.get_mut(service) {
            totals.refusing_ms = totals.refusing_ms.saturating_add(ms);
        }
    }

    fn totals_of(&mut self, service: &str) -> &mut ServiceTotals {
        let label = self.label_of(service).to_owned();
        self.0.entry(label).or_default()
    }

    fn label_of<'a>(&self, service: &'a str) -> &'a str {
        if self.0.contains_key(service) { service } else { OTHER }
    }

    pub(super) fn retain(&mut self, is_reported: impl Fn(&str) -> bool) {
        self.0.retain(|service, _| service == OTHER || is_reported(service));
    }

    /// `open` has the open connections to each service, in any number of parts.
    pub(super) fn expose<'a>(&self, open: impl Iterator<Item = (&'a str, u64)>, out: &mut Exposition) {
        let mut open_by_label: BTreeMap<&str, u64> = BTreeMap::new();
        for (service, count) in open {
            let sum = open_by_label.entry(self.label_of(service)).or_default();
            *sum = sum.saturating_add(count);
        }
        let mut write = |name: &str, value: &dyn Fn(&str, &ServiceTotals) -> f64| {
            for (service, totals) in &self.0 {
                out.labelled(name, &[("service", service)], value(service, totals));
            }
        };
        write("shoal_proxy_open_connections", &|service, _| {
            open_by_label.get(service).map_or(0.0, |open| *open as f64)
        });
        write("shoal_proxy_connections_total", &|_, totals| totals.counts.opened as f64);
        write("shoal_proxy_failed_attempts_total", &|_, totals| totals.counts.failed_attempts as f64);
        write("shoal_proxy_refusing_seconds_total", &|_, totals| totals.refusing_ms as f64 / 1e3);
        write("shoal_proxy_server_resets_total", &|_, totals| totals.counts.server_resets as f64);
        for (service, totals) in &self.0 {
            for (cause, count) in &totals.counts.proxy_resets {
                out.labelled("shoal_proxy_resets_total", &[("service", service), ("cause", cause)], count);
            }
        }
    }
}
