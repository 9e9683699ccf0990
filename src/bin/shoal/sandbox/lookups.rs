//! Waits for lookups, and reports what they return. Both ask the agents through their sockets, as an application does.

use super::control::SandboxState;
use super::directory::HostDescription;
use super::faults::NetworkFaults;
use super::isolation::NetworkStack;
use crate::console::routing::reason_after_status;
use crate::console::table::on_one_line;
use anyhow::{Context as _, bail};
use serde::Deserialize;
use shoal::client::{Client, Endpoint, Error, LookupPurpose, Query};
use shoal::host::os::listeners::TcpListeners;
use shoal::serve::suggest::did_you_mean;
use shoal_protocol::model::CatalogState;
use shoal_types::api::{HistoryEntry, RoutingRow, StatusReport};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

const POLL_EVERY: Duration = Duration::from_millis(10);
/// A running agent answers within milliseconds.
const CALL_MAX: Duration = Duration::from_secs(2);
const WAIT_S: f64 = 15.0;
const WAIT_S_MAX: f64 = 3_600.0;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WaitRequest {
    service: String,
    on: Option<BTreeSet<String>>,
    timeout_s: Option<f64>,
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct WaitTimeout(String);

pub(super) fn client(host: &HostDescription) -> Result<Client, Error> {
    Ok(Client::connect(&host.socket)?.with_purpose(LookupPurpose::Monitor))
}

/// Returns once every agent is ready and sees all others.
pub(super) async fn wait_until_formed(hosts: &[HostDescription]) -> anyhow::Result<()> {
    for host in hosts {
        let client = client(host)?;
        loop {
            let (status, _): (StatusReport, _) = client.get_with_index("/v1/shoal/status").await?;
            if status.ready && !status.catching_up && status.members.alive == hosts.len() {
                break;
            }
            sleep(POLL_EVERY).await;
        }
    }
    Ok(())
}

/// Returns the addresses, one on each line.
pub(super) async fn wait(
    sandbox: &SandboxState,
    host: &HostDescription,
    request: WaitRequest,
) -> anyhow::Result<String> {
    let WaitRequest { service, on, timeout_s } = request;
    // An agent without its catalog answers a monitor, but refuses callers.
    let client = client(host)?.with_purpose(LookupPurpose::Call);
    let seconds = timeout_s.unwrap_or(WAIT_S);
    if !(0.0..=WAIT_S_MAX).contains(&seconds) {
        bail!("timeout of {seconds} s: expected 0 to {WAIT_S_MAX}");
    }
    on.iter().flatten().try_for_each(|name| sandbox.description.host(name).map(drop))?;
    let deadline = Instant::now() + Duration::from_secs_f64(seconds);
    let last = loop {
        let last = match timeout_at(deadline.max(Instant::now() + CALL_MAX), client.resolve(&service)).await {
            Ok(Ok(found)) => {
                let hosts: BTreeSet<String> = found.iter().map(|endpoint| endpoint.node.clone()).collect();
                // The name can be that of a query.
                sandbox.timeline.note_services(found.first().map(|_| service.clone()));
                if !on.as_ref().map_or(!hosts.is_empty(), |wanted| *wanted == hosts) {
                    format!("finds {service} on {}", listed(&hosts))
                } else if hosts.is_empty() && !has_had(sandbox, &service).await {
                    let similar =
                        did_you_mean(&service, sandbox.timeline.services().iter().map(String::as_str));
                    format!("finds no {service}, but this sandbox has never had that service{similar}")
                } else if let Some(node) = rebooted_without(sandbox, &service, &found).await {
                    format!("finds {service} on {node} only from before that host's reboot")
                } else {
                    return Ok(found.iter().map(|endpoint| format!("{endpoint}\n")).collect());
                }
            }
            Ok(Err(error)) => format!("cannot look up {service} ({error})"),
            Err(_) => format!("gets no answer for {service}"),
        };
        if Instant::now() >= deadline {
            break last;
        }
        sleep(POLL_EVERY).await;
    };
    let wanted = on.as_ref().map_or_else(|| "some host".to_owned(), listed);
    let report = report(sandbox).await;
    Err(WaitTimeout(format!(
        "after {seconds} s, {} {}: expected it on {wanted}\n\n{}",
        host.name,
        on_one_line(&last),
        report.trim_end()
    ))
    .into())
}

/// Whether a lookup of this name could ever have returned an instance. The timeline misses one that lasted only a moment.
async fn has_had(sandbox: &SandboxState, name: &str) -> bool {
    if sandbox.timeline.services().iter().any(|service| service.eq_ignore_ascii_case(name)) {
        return true;
    }
    let path = format!(
        "/v1/shoal/history?service={}",
        String::from_iter(url::form_urlencoded::byte_serialize(name.as_bytes()))
    );
    for host in &sandbox.description.hosts {
        let history = async { client(host)?.get_with_index::<Vec<HistoryEntry>>(&path).await };
        if let Ok(Ok((entries, _))) = timeout(CALL_MAX, history).await
            && entries.iter().any(|entry| entry.service.is_some())
        {
            return true;
        }
    }
    false
}

/// The host of one of these instances, if it has rebooted and its own agent does not consider the instance usable.
async fn rebooted_without<'a>(
    sandbox: &SandboxState,
    service: &str,
    found: &'a [Endpoint],
) -> Option<&'a str> {
    for Endpoint { node, id, port, .. } in found {
        let Ok(number) = sandbox.description.number_of(node) else { continue };
        let cluster = sandbox.cluster.lock().await;
        if !cluster.hosts[number].has_rebooted || cluster.hosts[number].outage().is_some() {
            continue;
        }
        let (owner, own) = (
            client(&sandbox.description.hosts[number]).ok()?,
            Query { node: Some(node.clone()), ..Query::default() },
        );
        let instances = timeout(CALL_MAX, owner.health(service, &own))
            .await
            .ok()
            .and_then(Result::ok)
            .unwrap_or_default();
        let mut usable = instances.iter().filter(|instance| instance.health().is_usable());
        if !usable.any(|instance| instance.service.id == *id && instance.service.port == *port) {
            return Some(node);
        }
    }
    None
}

fn listed(hosts: &BTreeSet<String>) -> String {
    if hosts.is_empty() {
        "no host".to_owned()
    } else {
        Vec::from_iter(hosts.iter().map(String::as_str)).join(", ")
    }
}

/// The timeline, and then each host with its faults and applications, and what its lookups return and exclude.
pub(super) async fn report(sandbox: &SandboxState) -> String {
    let cluster = sandbox.cluster.lock().await;
    let hosts = &sandbox.description.hosts;
    let mut lines = Vec::new();
    for (number, (host, about)) in cluster.hosts.iter().zip(hosts).enumerate() {
        lines.push(format!("{} ({}) {}", about.name, about.ip, host.outage().unwrap_or("is up")));
        lines.extend(describe_faults(cluster.faults(), number, hosts));
        lines.extend(host.applications.iter().map(|application| format!("  {}", application.describe())));
        if host.outage().is_none() {
            lines.extend(
                describe_lookups(about, cluster.stack(number).as_deref())
                    .await
                    .unwrap_or_else(|error| vec![format!("  lookups fail: {error}")]),
            );
        }
    }
    sandbox.timeline.copy().show() + &lines.join("\n") + "\n"
}

fn describe_faults(faults: &NetworkFaults, number: usize, hosts: &[HostDescription]) -> Vec<String> {
    let (mut both_ways, mut one_way) = (BTreeSet::new(), BTreeSet::new());
    for (other, about) in hosts.iter().enumerate().filter(|(other, _)| faults.is_cut(number, *other)) {
        let names = if faults.is_cut(other, number) { &mut both_ways } else { &mut one_way };
        names.insert(about.name.clone());
    }
    let mut lines = Vec::new();
    if !both_ways.is_empty() {
        lines.push(format!("  cut off from {}", listed(&both_ways)));
    }
    if !one_way.is_empty() {
        lines.push(format!("  cannot send to {}", listed(&one_way)));
    }
    let uplink = faults.hosts[number];
    if !uplink.delay.is_zero() {
        lines.push(format!("  slow: {:?} added to each round trip", uplink.delay));
    }
    if uplink.loss > 0.0 {
        // With fewer digits, 0.07 is not shown as 7.000000000000001.
        lines.push(format!("  loses {}% of its packets", (uplink.loss * 100.0) as f32));
    }
    lines
}

async fn describe_lookups(
    host: &HostDescription,
    stack: Option<&NetworkStack>,
) -> anyhow::Result<Vec<String>> {
    let client = client(host)?;
    let answer = timeout(CALL_MAX, client.get_with_index::<Vec<RoutingRow>>("/v1/shoal/routing")).await;
    let state = client.incomplete_catalog().and_then(|name| CatalogState::from_name(&name));
    let mut lines = Vec::from_iter(
        state.map(|state| format!("  lookups may fail, because its agent {}", state.describe())),
    );
    for row in answer.context("the agent does not answer")??.0 {
        let RoutingRow { service, node, address, port, status, routing, .. } = &row;
        let zone = routing.zone.as_ref().map(|zone| format!(" in zone {zone}")).unwrap_or_default();
        let verb = if routing.returned { "return" } else { "exclude" };
        let why = reason_after_status(&row).map(|why| format!(": {why}")).unwrap_or_default();
        lines.push(format!(
            "  {}",
            on_one_line(&format!(
                "lookups {verb} {service} on {node}{zone} at {address}:{port} ({status}{why})"
            ))
        ));
        let is_own = *node == host.name && *address == host.ip.to_string() && *port != 0;
        if is_own && closed_port(host, stack, *port).is_some() {
            lines.push(format!("    {}", binding_hint(stack, Ipv4Addr::LOCALHOST.into())));
        }
    }
    lines.extend(lines.is_empty().then(|| "  lookups find no service".to_owned()));
    Ok(lines)
}

/// Why nothing can be reached at this port of the host's address, if that is so.
pub(super) fn closed_port(host: &HostDescription, stack: Option<&NetworkStack>, port: u16) -> Option<String> {
    // A connection would reach the application, and binding the port could take it away from a server that is starting.
    let read = || Ok(TcpListeners::current());
    let mut listeners = stack.map_or_else(read, |stack| stack.open_socket(read)).ok()?;
    listeners.retain(|socket| socket.address.port() == port);
    if listeners.iter().any(|socket| socket.serves(host.ip.into())) {
        return None;
    }
    let local =
        listeners.iter().find(|socket| socket.serves(Ipv4Addr::LOCALHOST.into()) || socket.address.is_ipv6());
    Some(local.map_or_else(
        || "nothing listens there".to_owned(),
        |socket| binding_hint(stack, socket.address.ip()),
    ))
}

fn binding_hint(stack: Option<&NetworkStack>, bound: IpAddr) -> String {
    let address = if stack.is_some() { "0.0.0.0" } else { "$SANDBOX_IP" };
    format!("nothing listens there: a server must bind {address}, not {bound}")
}
