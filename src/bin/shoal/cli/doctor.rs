//! `doctor`: diagnoses an agent, its host and its network paths to other members, and suggests solutions.
//!
//! This module collects facts from the agent and from the host, and prints the findings. [`crate::doctor`]
//! derives the findings from the facts.

use super::Exit;
use super::status::{agent_self, status_report};
use super::support::args::Common;
use super::support::routing_status::routing_rows;
use super::support::service_health::HealthTable;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::console::table::on_one_line;
use crate::doctor::connections;
use crate::doctor::finding::{DoctorFinding, DoctorReport, Severity};
use crate::doctor::judge::{self, Facts, PoolFacts, SocketPermissions, XdsFacts};
use crate::doctor::keys::{key_census, key_report};
use crate::doctor::loopback;
use crate::doctor::names_path::NamesPath;
use crate::doctor::offline;
use crate::doctor::reachability;
use crate::doctor::resolver::ResolverFacts;
use crate::screen::wrap_options;
use serde_json::{Value, json};
use shoal::client::{Address, Client, Error, Query};
use shoal_types::api::DoctorResponse;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

/// Time limit for the agent's answer. A healthy agent answers within milliseconds.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// Width of the text output in columns.
const WIDTH: usize = 80;
/// Width of the labels at the left.
const MARGIN: usize = 9;

/// After this time, a new agent has heard from every proxy.
const PROXIES_REPORT_WITHIN_S: f64 = 12.0;

/// Flags of `shoal doctor`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The agent examines itself, its files, its host and the network paths to at most sixteen members,\n\
    unhealthy ones first. This takes up to two seconds. If the agent serves DNS, the command also looks\n\
    up example.com and this node through the host's resolver. Without --local, it then tries up to 32\n\
    addresses of the services that this host looks up. Each finding says what was observed, what\n\
    it means and what to do, and has its own section in docs/doctor.md. If no agent responds, the\n\
    command examines the socket, the port and the configuration instead.\n\n\
    Exit status: 0 no problems (there may be notes); 1 problems found; 3 no agent at the socket.\n\n\
    With --format json, prints an object with node, cluster, version, examined, well, findings (name,\n\
    severity, about, seen, means, do) and passed (what, seen).\n\n\
    Examples:\n  shoal doctor\n  shoal doctor --node n2\n  shoal doctor --service web\n  shoal doctor --format json | jq -r '.findings[].name'"
)]
pub(crate) struct Doctor {
    /// Examine only the network path to this member
    #[arg(long, value_name = "NAME")]
    node: Option<String>,

    /// Judge only this host: ignore the health of services and the problems of other members
    #[arg(long, conflicts_with = "node")]
    local: bool,

    /// Only connect from this host to each address that lookups return for this service
    #[arg(long, value_name = "NAME", conflicts_with_all = ["node", "local"])]
    service: Option<String>,

    /// Agent configuration file to check if no agent responds; repeatable
    #[arg(long = "config", value_name = "FILE")]
    config_files: Vec<PathBuf>,

    #[command(flatten)]
    common: Common,
}

pub(super) async fn doctor(args: Doctor, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.reader(output)?;
    // A suspended agent never answers, hence the time limit.
    match tokio::time::timeout(ANSWER_MAX, client.status()).await {
        Ok(Ok(_)) => {}
        Ok(Err(error)) if is_absent(&error) => {
            return without_agent(&args, &client, Some(&error), output).await;
        }
        Ok(Err(error)) => return Err(error.into()),
        Err(_) => return without_agent(&args, &client, None, output).await,
    }
    if let Some(service) = &args.service {
        return of_service(&client, service, output).await;
    }
    let query: String = url::form_urlencoded::Serializer::new(String::new())
        .extend_pairs(args.node.iter().map(|node| ("node", node)))
        .finish();
    let DoctorResponse {
        examination,
        certificate_defects,
        consul_servers,
        restart,
        refusals,
        restricts_changes,
        warnings,
        looked_up,
    } = match client.get_with_index(&format!("/v1/shoal/doctor?{query}")).await {
        Ok((diagnostic, _)) => diagnostic,
        Err(error) if is_absent(&error) => {
            return without_agent(&args, &client, Some(&error), output).await;
        }
        Err(error) => return Err(error.into()),
    };
    let status = status_report(&client).await?;
    // The agent does not send the keys over TCP or to users without administrator rights. The other facts
    // do not depend on them.
    let census = key_census(&client).await.unwrap_or_default();
    let metrics = client.metrics().await.unwrap_or_default();
    let mut resolver = None;
    if args.node.is_none() && matches!(client.address(), Address::Unix(_)) && !status.catching_up {
        let agent = agent_self(&client).await.unwrap_or_default();
        resolver = ResolverFacts::gather(&examination.node, &agent.debug_config).await;
    }
    let proxies = super::support::proxies::fetch(&client).await?;
    let is_here = args.node.is_none() && matches!(client.address(), Address::Unix(_));
    let names_path = match &proxies {
        Some(proxies) if is_here => NamesPath::test(proxies, status.uptime_s > PROXIES_REPORT_WITHIN_S).await,
        Some(_) | None => NamesPath::Untested,
    };
    let services = HealthTable::fetch(&client, None).await.unwrap_or_default();
    let facts = Facts {
        proxies: proxies.unwrap_or_default(),
        names_path,
        resolver,
        catalog_state: status
            .catalog_state
            .and_then(|name| {
                shoal_protocol::model::CatalogState::from_status(&name, status.catching_up, status.cut_off)
            })
            .unwrap_or_default(),
        missing_members: status.missing_members,
        certificate_defects,
        consul_servers,
        is_about_one_node: args.node.is_some(),
        members: client.members().await?,
        locked_out: census.failed_without(|id| census.accepts(id)).into_iter().map(str::to_owned).collect(),
        keys: census.keys,
        restart: Some(restart),
        refusals,
        restricts_changes,
        warnings,
        services: services.reports().cloned().collect(),
        pools: PoolFacts::all(&metrics),
        rejected: super::protect::rejected(&client).await?,
        drains: super::maintenance::remote_drain::fetch(&client).await?,
        // If the agent refuses one of these, the other findings are still worth printing.
        key_report: key_report(&client).await.unwrap_or_default(),
        links: client.links().await.unwrap_or_default(),
        xds: XdsFacts::of(&metrics),
        templates_failing: judge::metric(&metrics, "shoal_templates_failing"),
        unix_ms: super::support::status_age::unix_ms(),
        socket: socket_file(&client),
        examination,
    };
    let mut report = if args.local { judge::judge_this_host(&facts) } else { judge::judge(&facts) };
    let e = &facts.examination;
    if !args.local && args.node.is_none() {
        let own = Query { node: Some(e.node.clone()), ..Query::default() };
        report.findings.extend(loopback::loopback_only(&routing_rows(&client, None, &own).await?));
        report.findings.extend(reachability::unreachable_addresses(&client, &looked_up).await);
        report.sort();
    }
    let head = json!({"node": e.node, "cluster": e.cluster, "version": e.version, "examined": e.links.len()});
    let title = format!(
        "{} of cluster {}, version {}: examined the network paths to {} of {} other members",
        e.node,
        e.cluster,
        e.version,
        e.links.len(),
        e.others
    );
    print_report(&report, head, &title, output)?;
    Ok(if report.is_well() { Exit::Done } else { Exit::No })
}

async fn of_service(client: &Client, service: &str, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let status = status_report(client).await?;
    let report = connections::examine_service(client, service).await?;
    let head = json!({"node": status.node, "cluster": status.cluster, "version": status.versions.shoal, "examined": 0});
    print_report(&report, head, &format!("tried the addresses of {service} from this host"), output)?;
    Ok(if report.is_well() { Exit::Done } else { Exit::No })
}

/// Whether no agent is running or it does not answer.
const fn is_absent(error: &Error) -> bool {
    matches!(error, Error::NoAgent { .. } | Error::Timeout { .. })
}

async fn without_agent(
    args: &Doctor,
    client: &Client,
    error: Option<&Error>,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    let facts = offline::gather(client.address(), error, &args.config_files).await;
    let report = offline::judge(&facts);
    let head = json!({"node": null, "cluster": null, "version": null, "examined": 0});
    print_report(&report, head, &format!("no agent at {}", client.address()), output)?;
    Ok(Exit::NoAgent)
}

fn socket_file(client: &Client) -> Option<SocketPermissions> {
    let Address::Unix(path) = client.address() else { return None };
    let mode = std::fs::metadata(path).ok()?.permissions().mode() & 0o7777;
    Some(SocketPermissions { path: path.display().to_string(), mode })
}

fn print_report(
    report: &DoctorReport,
    mut head: Value,
    title: &str,
    output: &mut Output<'_>,
) -> Result<(), CliFailure> {
    if output.is_json() {
        head["well"] = json!(report.is_well());
        head["findings"] = json!(report.findings);
        head["passed"] = json!(report.passed);
        return output.json(&head);
    }
    output.line(on_one_line(title))?;
    for finding in &report.findings {
        output.line("")?;
        for line in lines(finding) {
            output.line(line)?;
        }
    }
    if output.is_quiet() {
        return Ok(());
    }
    output.line("")?;
    for passed in &report.passed {
        output.line(on_one_line(&format!("ok: {}: {}", passed.what, passed.seen)))?;
    }
    let problems = report.findings.iter().filter(|f| f.severity > Severity::Note).count();
    match problems {
        0 if report.passed.is_empty() => Ok(()),
        0 => {
            output.line("not examined: the files of other hosts")?;
            output.line("no problems found")
        }
        1 => output.line("1 problem found"),
        n => output.line(format_args!("{n} problems found")),
    }
}

/// Formats a finding as text. The remedy stays on one line, so that commands in it can be copied.
fn lines(finding: &DoctorFinding) -> Vec<String> {
    let DoctorFinding { name, severity, about, .. } = finding;
    let mut lines = vec![on_one_line(&format!("{}: {name}: {about}", severity.as_str().to_uppercase()))];
    for (word, text) in [("seen", &finding.seen), ("means", &finding.means)] {
        let text = on_one_line(text);
        if text.is_empty() {
            continue;
        }
        for (n, part) in textwrap::wrap(&text, wrap_options(WIDTH - MARGIN)).into_iter().enumerate() {
            let word = if n == 0 { word } else { "" };
            lines.push(format!("  {word:<5}  {part}"));
        }
    }
    // Repeated spaces stay, because they can be part of a quoted name.
    let words: Vec<String> = finding.remedy.split(' ').map(on_one_line).collect();
    lines.push(format!("  {:<5}  {}", "do", words.join(" ")));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_findings_at_80_columns_with_the_remedy_on_one_line() {
        let finding =
            DoctorFinding::new(crate::doctor::finding::FindingName::ClockSkew, Severity::Warning, "n2")
                .seen("its clock is 1m30s behind this host's, ".repeat(4))
                .means("logs\nlie")
                .remedy(format!("`{}`", "timedatectl ".repeat(12).trim_end()));
        let lines = lines(&finding);
        assert_eq!(lines[0], "WARNING: clock_skew: n2");
        assert!(
            lines[1].starts_with("  seen   its clock is") && lines[2].starts_with("         "),
            "{lines:#?}"
        );
        assert!(lines[..lines.len() - 1].iter().all(|line| line.chars().count() <= WIDTH), "{lines:#?}");
        assert_eq!(lines[lines.len() - 2], "  means  logs lie");
        assert!(lines.last().expect("has lines").ends_with("timedatectl`"));
    }
}
