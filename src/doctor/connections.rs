//! Tries the addresses that callers get. A check proves only that its own target answers, which is often loopback.

use super::finding::{DoctorFinding, DoctorReport, Severity};
use crate::client::{Client, Endpoint, Error, Instance, Query};
use crate::edge::Knock;
use crate::model::{CheckStatus, HANDSHAKE_ONLY, PORT_CHECK_KEY};
use crate::view::SERF_HEALTH;
use futures_util::{StreamExt as _, stream};
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// For the handshake, and again for a sign of life. It allows one lost SYN.
const WAIT_MAX: Duration = Duration::from_secs(2);
const CONCURRENT_MAX: usize = 128;

#[derive(Debug)]
enum ConnectOutcome {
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
            Ok(Ok(stream)) => match timeout(WAIT_MAX, Knock::Real(stream).await_response()).await {
                Ok(_) => Self::Responds,
                Err(_) => Self::Mute,
            },
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Self::Refused,
            Ok(Err(error)) => Self::Failed(error),
            Err(_) => Self::TimedOut,
        }
    }

    fn describe(&self) -> String {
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
    if returned.is_empty() {
        report.add(
            DoctorFinding::new("service_unavailable", Severity::Warning, name)
                .seen(if instances.is_empty() {
                    "no instance is registered"
                } else {
                    "no instance is usable"
                })
                .means("lookups return nothing")
                .remedy("run `shoal services` to see the names of the services and the reasons"),
        );
    }
    let attempts = returned
        .iter()
        .map(async |endpoint| (endpoint, ConnectOutcome::of(&endpoint.address, endpoint.port).await));
    for (endpoint, outcome) in stream::iter(attempts).buffered(CONCURRENT_MAX).collect::<Vec<_>>().await {
        if matches!(outcome, ConnectOutcome::Refused | ConnectOutcome::TimedOut)
            && has_udp_check(endpoint, &instances)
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
    report.sort();
    Ok(report)
}

fn has_udp_check(endpoint: &Endpoint, instances: &[Instance]) -> bool {
    let on_host = instances.iter().filter(|instance| instance.node.name == endpoint.node);
    on_host
        .flat_map(|instance| &instance.checks)
        .any(|check| check.service_id == endpoint.id && check.kind == "udp")
}

fn judge_returned(endpoint: &Endpoint, outcome: &ConnectOutcome, report: &mut DoctorReport) {
    let about = format!("{} on {}", endpoint.id, endpoint.node);
    let seen = format!("{} {}", Endpoint::join(&endpoint.address, endpoint.port), outcome.describe());
    let ignores_eof = endpoint.meta.get(PORT_CHECK_KEY).is_some_and(|kind| kind == HANDSHAKE_ONLY);
    let finding = match outcome {
        _ if endpoint.port == 0 => return report.pass("untested", format!("{about} has no port")),
        ConnectOutcome::Mute if !ignores_eof => DoctorFinding::new("instance_mute", Severity::Warning, about)
            .means("its server hangs or is overloaded, unless it ignores a client that closes the connection")
            .remedy("send it a real request, and look at the process on its host"),
        ConnectOutcome::Responds | ConnectOutcome::Mute => {
            return report.pass("connection", format!("{about}: {seen}"));
        }
        ConnectOutcome::Refused => DoctorFinding::new("instance_refuses", Severity::Critical, about)
            .means("no TCP server listens there, or a firewall rejects this host; UDP is not tested")
            .remedy(
                "run `ss -ltn` on its host, and compare the server's address and port with the registration",
            ),
        ConnectOutcome::TimedOut | ConnectOutcome::Failed(_) => {
            DoctorFinding::new("instance_unreachable", Severity::Critical, about)
                .means("lookups return an address that this host cannot reach")
                .remedy("check the registered address, and the routes and firewalls between the two hosts")
        }
    };
    report.add(finding.seen(seen));
}

async fn examine_excluded(Instance { node, service, .. }: &Instance) -> DoctorFinding {
    let address = if service.address.is_empty() { &node.address } else { &service.address };
    let outcome = ConnectOutcome::of(address, service.port).await;
    let about = format!("{} on {}", service.id, node.name);
    let finding = match outcome {
        ConnectOutcome::Responds | ConnectOutcome::Mute => DoctorFinding::new(
            "server_without_agent",
            Severity::Warning,
            about,
        )
        .means("its agent is down or cut off, but its server still runs; promoting a standby would make two primaries")
        .remedy("start the agent on that host, or run `shoal doctor` there if it is running"),
        ConnectOutcome::Refused | ConnectOutcome::TimedOut | ConnectOutcome::Failed(_) => {
            DoctorFinding::new("server_gone", Severity::Note, about)
                .means("neither its agent nor its server answers this host")
                .remedy(
                    "before you promote a standby, make sure that the server is off and not merely cut off",
                )
        }
    };
    finding.seen(format!("{} {}", Endpoint::join(address, service.port), outcome.describe()))
}
