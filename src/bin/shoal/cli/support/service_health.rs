//! Fetches the health of services from the agent, and words it for the commands.

use crate::cli::history::path_with;
use crate::cli::support::status_age::unix_ms;
use crate::console::output::Output;
use shoal::client::{Client, Error};
use shoal::host::os::shell_word;
use shoal_protocol::model::{CrashReport, HealthReport, ServiceHealth};
use shoal_types::short_age;
use std::collections::BTreeMap;
use std::time::Duration;

/// The health of services, by their lower-case names.
#[derive(Debug, Default)]
pub(in crate::cli) struct HealthTable(BTreeMap<String, HealthReport>);

impl HealthTable {
    /// For one service or for all.
    pub(in crate::cli) async fn fetch(client: &Client, service: Option<&str>) -> Result<Self, Error> {
        let path = path_with("/v1/shoal/services", service.map(|name| ("service", name.to_owned())));
        Self::read(client, &path).await
    }

    /// Omits the healthy services, unless they have a single writer or a standby.
    pub(in crate::cli) async fn fetch_exceptions(client: &Client) -> Result<Self, Error> {
        Self::read(client, "/v1/shoal/services?exceptions").await
    }

    async fn read(client: &Client, path: &str) -> Result<Self, Error> {
        let (reports, _) = client.get_with_index::<Vec<HealthReport>>(path).await?;
        Ok(reports.into_iter().collect())
    }

    pub(in crate::cli) fn get(&self, service: &str) -> Option<&HealthReport> {
        self.0.get(&service.to_lowercase())
    }

    pub(in crate::cli) fn reports(&self) -> impl Iterator<Item = &HealthReport> {
        self.0.values()
    }
}

impl FromIterator<HealthReport> for HealthTable {
    fn from_iter<I: IntoIterator<Item = HealthReport>>(reports: I) -> Self {
        Self(reports.into_iter().map(|report| (report.service.to_lowercase(), report)).collect())
    }
}

/// Such as `on a standby for 3m: no instance with priority 0 is usable`.
pub(in crate::cli) fn describe(report: &HealthReport) -> String {
    let HealthReport { health, reason, .. } = report;
    let age = short_age(Duration::from_millis(unix_ms().saturating_sub(report.since_unix_ms)));
    match health {
        ServiceHealth::Healthy if report.single_writer => format!("{health}: {reason}"),
        ServiceHealth::Healthy => health.to_string(),
        ServiceHealth::Vanished => format!("{health} {age} ago: {reason}"),
        _ => format!("{health} for {age}: {reason}"),
    }
}

/// Says when each crash happened, which the reason omits.
pub(in crate::cli) fn print_crashes(report: &HealthReport, output: &mut Output<'_>) {
    for CrashReport { node, id, cause, since_unix_ms } in &report.crashes {
        let age = short_age(Duration::from_millis(unix_ms().saturating_sub(*since_unix_ms)));
        output.note(format_args!("crashed {age} ago: {id} on {node} {cause}"));
    }
    if !report.crashes.is_empty() {
        output.note(format_args!(
            "a replacement on any host ends that, and so does `shoal dismiss {}`",
            shell_word(&report.service)
        ));
    }
}

/// [`describe`] as a sentence about the service.
pub(in crate::cli) fn sentence(report: &HealthReport) -> String {
    let verb = if report.health == ServiceHealth::Vanished { "" } else { "has been " };
    format!("{} {verb}{}", report.service, describe(report))
}
