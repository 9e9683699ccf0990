//! Fetches the health of services from the agent, and words it for the commands.

use crate::cli::history::path_with;
use crate::cli::support::status_age::unix_ms;
use crate::console::output::Output;
use shoal::client::{Client, Error};
use shoal::host::os::shell_word;
use shoal_protocol::model::{CrashReport, HealthReport, ServiceHealth};
use shoal_types::api::{ReturnedCounts, RoutingRow};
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

/// Such as `on a standby for 3m`.
pub(in crate::cli) fn state_with_age(report: &HealthReport) -> String {
    let age = short_age(Duration::from_millis(unix_ms().saturating_sub(report.since_unix_ms)));
    match report.health {
        ServiceHealth::Healthy => report.health.to_string(),
        ServiceHealth::Vanished => format!("{} {age} ago", report.health),
        health => format!("{health} for {age}"),
    }
}

/// Such as `on a standby for 3m: no instance with priority 0 is usable`.
pub(in crate::cli) fn describe(report: &HealthReport) -> String {
    if report.health == ServiceHealth::Healthy && !report.single_writer {
        return state_with_age(report);
    }
    format!("{}: {}", state_with_age(report), report.reason)
}

/// A service in the overviews of `shoal services` and `shoal top`.
#[derive(Debug)]
pub(in crate::cli) struct ServiceOverview {
    pub(in crate::cli) name: String,
    pub(in crate::cli) instances: Vec<RoutingRow>,
    /// `None` if the service has gone since its instances were fetched.
    pub(in crate::cli) report: Option<HealthReport>,
}

impl ServiceOverview {
    /// The services of `rows`, ordered by name, and the vanished ones if `with_vanished`.
    pub(in crate::cli) fn group(
        rows: Vec<RoutingRow>,
        mut healths: HealthTable,
        with_vanished: bool,
    ) -> Vec<Self> {
        let mut grouped: BTreeMap<String, Vec<RoutingRow>> = BTreeMap::new();
        for row in rows {
            grouped.entry(row.service.to_lowercase()).or_default().push(row);
        }
        for (key, report) in &healths.0 {
            if with_vanished && report.health == ServiceHealth::Vanished {
                grouped.entry(key.clone()).or_default();
            }
        }
        let overview = |(key, instances): (String, Vec<RoutingRow>)| {
            let report = healths.0.remove(&key);
            let name =
                report.as_ref().map_or_else(|| &instances[0].service, |report| &report.service).clone();
            Self { name, instances, report }
        };
        let mut services: Vec<Self> = grouped.into_iter().map(overview).collect();
        services.sort_by(|one, other| one.name.cmp(&other.name));
        services
    }

    /// Such as `2 of 3 returned, 1 on a failed host`, followed by the instances that are missing because they crashed.
    pub(in crate::cli) fn returned(&self) -> String {
        let counts = ReturnedCounts::from_iter(self.instances.iter().map(|row| &row.routing));
        match &self.report {
            Some(report) if self.instances.is_empty() => report.reason.clone(),
            Some(report) if !report.crashes.is_empty() => {
                let crashed = report.crashes.iter().map(|crash| format!("{} on {}", crash.id, crash.node));
                format!("{counts}; crashed: {}", Vec::from_iter(crashed).join(", "))
            }
            Some(_) | None => counts.to_string(),
        }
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
