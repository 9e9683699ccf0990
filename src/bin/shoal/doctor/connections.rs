//! Tries the addresses that callers get. A check proves only that its own target answers, which is often loopback.

use super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::reachability::returned_addresses;
use futures_util::{StreamExt as _, stream};
use shoal::client::{Check, Client, Endpoint, Error, Instance, Member, Query};
use shoal::host::edge::{AwaitGreeting, Knock};
use shoal::host::os::connect::connect_unseen;
use shoal_protocol::model::{
    CheckStatus, HANDSHAKE_ONLY, HealthReport, MemberStatus, PORT_CHECK_KEY, ServiceHealth, WriterReport,
};
use shoal_view::view::SERF_HEALTH;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// For the handshake, and again for a sign of life. It allows one lost SYN.
const WAIT_MAX: Duration = Duration::from_secs(2);
const CONCURRENT_MAX: usize = 128;

#[derive(Debug)]
pub(super) enum ConnectOutcome {
    Responds,
    Mute,
    Refused,
    TimedOut,
    Failed(io::Error),
}

impl ConnectOutcome {
    /// Connects, shuts down the sending side and waits for a sign of life, as port checks do.
    async fn of(address: &str, port: u16) -> Self {
        match timeout(WAIT_MAX, TcpStream::connect((address, port))).await {
            Ok(Ok(stream)) => {
                match timeout(WAIT_MAX, Knock::Real(stream).await_response(AwaitGreeting::Always)).await {
                    Ok(_) => Self::Responds,
                    Err(_) => Self::Mute,
                }
            }
            Ok(Err(error)) => Self::of_error(error),
            Err(_) => Self::TimedOut,
        }
    }

    /// Makes a connection that the server does not see, so an accepted one counts as a response.
    pub(super) async fn of_handshake(address: &str, port: u16) -> Self {
        match timeout(WAIT_MAX, connect_unseen((address, port))).await {
            Ok(Ok(_)) => Self::Responds,
            Ok(Err(error)) => Self::of_error(error),
            Err(_) => Self::TimedOut,
        }
    }

    fn of_error(error: io::Error) -> Self {
        if error.kind() == ErrorKind::ConnectionRefused { Self::Refused } else { Self::Failed(error) }
    }

    pub(super) fn describe(&self) -> String {
        match self {
            Self::Responds => "accepts connections and responds".to_owned(),
            Self::Mute => format!("accepts connections, but stays mute for {WAIT_MAX:?}"),
            Self::Refused => "refuses TCP connections".to_owned(),
            Self::TimedOut => format!("times out after {WAIT_MAX:?}"),
            Self::Failed(error) => format!("is unreachable: {error}"),
        }
    }
}

/// Connects to each address that a lookup returns, and to the instances that are excluded with their failed agents.
pub(crate) async fn examine_service(client: &Client, name: &str) -> Result<DoctorReport, Error> {
    let mut report = DoctorReport::default();
    let returned = client.resolve(name).await?;
    let instances = client.health(name, &Query::default()).await?;
    let query = url::form_urlencoded::Serializer::new(String::new()).append_pair("service", name).finish();
    let (mut reports, _): (Vec<HealthReport>, _) =
        client.get_with_index(&format!("/v1/shoal/services?{query}")).await?;
    let health = reports.pop();
    if returned.is_empty() {
        report.add(
            DoctorFinding::new(FindingName::ServiceUnavailable, Severity::Warning, name)
                .seen(health.as_ref().map_or("no instance is registered", |health| &health.reason))
                .means("lookups return nothing")
                .remedy("run `shoal services` to see the names of the services and the reasons"),
        );
    }
    let rows = returned_addresses(client, name).await;
    let mut udp = udp_instances(&instances);
    udp.extend(rows.iter().filter(|row| row.udp).map(|row| (&*row.node, &*row.id)));
    let attempts = returned
        .iter()
        .map(async |endpoint| (endpoint, ConnectOutcome::of(&endpoint.address, endpoint.port).await));
    for (endpoint, outcome) in stream::iter(attempts).buffered(CONCURRENT_MAX).collect::<Vec<_>>().await {
        if matches!(outcome, ConnectOutcome::Refused | ConnectOutcome::TimedOut)
            && udp.contains(&(&endpoint.node, &endpoint.id))
        {
            report.pass("untested", format!("{} on {} serves UDP", endpoint.id, endpoint.node));
        } else {
            judge_returned(endpoint, &outcome, &mut report);
        }
    }
    let has_failed_agent = |instance: &&Instance| {
        instance.checks.iter().any(|check| check.id == SERF_HEALTH && check.status == CheckStatus::Critical)
    };
    let attempts = instances
        .iter()
        .filter(has_failed_agent)
        .filter(|instance| instance.service.port != 0)
        .map(examine_excluded);
    report.findings.extend(stream::iter(attempts).buffered(CONCURRENT_MAX).collect::<Vec<_>>().await);
    if let Some(health) = &health
        && returned.is_empty()
        && (health.single_writer || health.last_writer.is_some())
    {
        report.findings.extend(examine_writers(client, name, health, &instances).await?);
    }
    report.sort();
    Ok(report)
}

/// Tries each address at which a primary may run, although lookups of its single writer return nothing. Whatever became of an
/// agent, its server may still take writes.
async fn examine_writers(
    client: &Client,
    name: &str,
    health: &HealthReport,
    instances: &[Instance],
) -> Result<Vec<DoctorFinding>, Error> {
    let last = health.last_writer.clone().filter(|writer| writer.port != 0);
    let is_conflict = health.health == ServiceHealth::Conflict;
    let mut findings = Vec::from_iter(is_conflict.then(|| {
        DoctorFinding::new(FindingName::WriterConflict, Severity::Critical, name)
            .seen(&health.reason)
            .means("two instances accept writes, so callers get neither")
            .remedy("promote nothing; decide which one has the right data, and stop or drain the other")
    }));
    let unknown = DoctorFinding::new(FindingName::WriterUnknown, Severity::Warning, name);
    let members = client.members().await?;
    if reaches_nobody(&members) {
        findings.push(
            unknown
                .seen("this agent reaches no other member")
                .means("another host may have been promoted since it was cut off")
                .remedy("run this command on another host, or check every database host yourself"),
        );
    } else if last.is_none() {
        findings.push(
            unknown
                .seen("this agent knows no address of the last writer")
                .means("it has seen none since it started, so the old primary may still run")
                .remedy("run this command on a host whose agent has run for longer, or check every database host yourself"),
        );
    }
    let claimants = instances.iter().filter(|it| it.service.port != 0 && claims_to_write(it, is_conflict));
    let claimants = claimants.map(|it| WriterReport {
        id: it.service.id.clone(),
        node: it.node.name.clone(),
        address: it.address().to_owned(),
        port: it.service.port,
    });
    let is_last = |it: &WriterReport| {
        last.as_ref().is_some_and(|last| (&last.address, last.port) == (&it.address, it.port))
    };
    let mut writers: Vec<_> = claimants
        .filter(|it| !is_last(it))
        .map(|it| (it, "its own checks pass, as a primary's do"))
        .collect();
    let left = last.as_ref().map_or_else(Vec::new, |last| places_on_left_members(last, &members));
    writers.extend(last.map(|writer| (writer, "it was the last writer")));
    let attempts = writers.iter().map(|(writer, why)| examine_writer(writer, why));
    findings.extend(stream::iter(attempts).buffered(CONCURRENT_MAX).collect::<Vec<_>>().await);
    let attempts =
        left.iter().map(|place| examine_writer(place, "its agent has left, so its role is unknown"));
    let found = stream::iter(attempts).buffered(CONCURRENT_MAX).collect::<Vec<_>>().await;
    findings.extend(found.into_iter().filter(|finding| finding.name == FindingName::WriterAnswers));
    Ok(findings)
}

/// A member that leaves takes its instances along. It may have been a writer that this agent never returned, on the same port.
fn places_on_left_members(last: &WriterReport, members: &[Member]) -> Vec<WriterReport> {
    let left =
        members.iter().filter(|member| member.status == MemberStatus::Left && member.name != last.node);
    left.filter_map(|member| {
        let address = member.address.parse::<SocketAddr>().ok()?.ip().to_string();
        let (id, node) = (last.id.clone(), member.name.clone());
        (address != last.address).then_some(WriterReport { id, node, address, port: last.port })
    })
    .collect()
}

/// Whether the cluster has other members, of which none is alive.
pub(crate) fn reaches_nobody(members: &[Member]) -> bool {
    let count = |status| members.iter().filter(|member| member.status == status).count();
    count(MemberStatus::Alive) <= 1 && count(MemberStatus::Suspect) + count(MemberStatus::Failed) > 0
}

/// Whether only a drain, its host or a conflict keeps the instance out of lookups. Without checks, a drain is what marks a standby.
fn claims_to_write(instance: &Instance, is_conflict: bool) -> bool {
    // The checks that agents add, for maintenance or a conflict, begin with an underscore.
    let is_own = |check: &&Check| !check.service_id.is_empty() && !check.id.starts_with('_');
    let own: Vec<_> = instance.checks.iter().filter(is_own).collect();
    let is_drained = instance.checks.iter().any(Check::is_maintenance);
    own.iter().all(|check| check.status != CheckStatus::Critical)
        && (!own.is_empty() || (is_conflict && !is_drained))
}

async fn examine_writer(writer: &WriterReport, why: &str) -> DoctorFinding {
    let outcome = ConnectOutcome::of(&writer.address, writer.port).await;
    let (name, means, remedy) = match outcome {
        ConnectOutcome::Responds | ConnectOutcome::Mute => (
            FindingName::WriterAnswers,
            "its server still runs; promoting a standby could make two primaries",
            "see why lookups exclude it with `shoal services`, or stop its server before you promote a standby",
        ),
        ConnectOutcome::Refused => (
            FindingName::WriterRefuses,
            "its server is stopped, unless a firewall rejects this host",
            "on that host, confirm that the server is stopped and cannot start by itself, before you promote a standby",
        ),
        ConnectOutcome::TimedOut | ConnectOutcome::Failed(_) => (
            FindingName::WriterSilent,
            "silence is no proof: a primary behind a partition looks the same, and still takes writes",
            "fence that host, for example by switching it off, before you promote a standby",
        ),
    };
    let address = Endpoint::join(&writer.address, writer.port);
    let finding = DoctorFinding::new(name, Severity::Warning, format!("{} on {}", writer.id, writer.node));
    finding.seen(format!("{why}, and {address} {}", outcome.describe())).means(means).remedy(remedy)
}

/// The node and ID of each instance that has a UDP check.
pub(super) fn udp_instances(instances: &[Instance]) -> BTreeSet<(&str, &str)> {
    let has_udp_check = |instance: &&Instance| {
        instance.checks.iter().any(|check| check.service_id == instance.service.id && check.kind == "udp")
    };
    instances
        .iter()
        .filter(has_udp_check)
        .map(|instance| (&*instance.node.name, &*instance.service.id))
        .collect()
}

fn judge_returned(endpoint: &Endpoint, outcome: &ConnectOutcome, report: &mut DoctorReport) {
    let about = format!("{} on {}", endpoint.id, endpoint.node);
    let seen = format!("{} {}", Endpoint::join(&endpoint.address, endpoint.port), outcome.describe());
    let ignores_eof = endpoint.meta.get(PORT_CHECK_KEY).is_some_and(|kind| kind == HANDSHAKE_ONLY);
    let finding = match outcome {
        _ if endpoint.port == 0 => return report.pass("untested", format!("{about} has no port")),
        ConnectOutcome::Mute if !ignores_eof => DoctorFinding::new(
            FindingName::InstanceMute,
            Severity::Warning,
            about,
        )
        .means("its server hangs or is overloaded, unless it ignores a client that closes the connection")
        .remedy("send it a real request, and look at the process on its host"),
        ConnectOutcome::Responds | ConnectOutcome::Mute => {
            return report.pass("connection", format!("{about}: {seen}"));
        }
        ConnectOutcome::Refused | ConnectOutcome::TimedOut | ConnectOutcome::Failed(_) => {
            failure_finding(about, outcome, Severity::Critical).expect("the connection has failed")
        }
    };
    report.add(finding.seen(seen));
}

/// `None` if the address has accepted the connection.
pub(super) fn failure_finding(
    about: String,
    outcome: &ConnectOutcome,
    severity: Severity,
) -> Option<DoctorFinding> {
    Some(match outcome {
        ConnectOutcome::Responds | ConnectOutcome::Mute => return None,
        ConnectOutcome::Refused => DoctorFinding::new(FindingName::InstanceRefuses, severity, about)
            .means("no TCP server listens there, or a firewall rejects this host; UDP is not tested")
            .remedy(
                "run `ss -ltn` on its host, and compare the server's address and port with the registration",
            ),
        ConnectOutcome::TimedOut | ConnectOutcome::Failed(_) => {
            DoctorFinding::new(FindingName::InstanceUnreachable, severity, about)
                .means("lookups return an address that this host cannot reach")
                .remedy("check the registered address, and the routes and firewalls between the two hosts")
        }
    })
}

async fn examine_excluded(Instance { node, service, .. }: &Instance) -> DoctorFinding {
    let address = if service.address.is_empty() { &node.address } else { &service.address };
    let outcome = ConnectOutcome::of(address, service.port).await;
    let about = format!("{} on {}", service.id, node.name);
    let finding = match outcome {
        ConnectOutcome::Responds | ConnectOutcome::Mute => DoctorFinding::new(
            FindingName::ServerWithoutAgent,
            Severity::Warning,
            about,
        )
        .means("its agent is down or cut off, but its server still runs; promoting a standby would make two primaries")
        .remedy("start the agent on that host, or run `shoal doctor` there if it is running"),
        ConnectOutcome::Refused | ConnectOutcome::TimedOut | ConnectOutcome::Failed(_) => {
            DoctorFinding::new(FindingName::ServerGone, Severity::Note, about)
                .means("neither its agent nor its server answers this host")
                .remedy(
                    "before you promote a standby, make sure that the server is off and not merely cut off",
                )
        }
    };
    finding.seen(format!("{} {}", Endpoint::join(address, service.port), outcome.describe()))
}
