//! The processes behind a host's instances: they start after a boot, send heartbeats, crash and are deployed.

use super::day::Day;
use super::host::DayHost;
use super::machine::machine;
use super::plan::Workload;
use super::requests::{command, request};
use super::timeline::now;
use crate::sim::HostId;
use rand::RngExt as _;
use serde_json::{Value, json};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;

const HEARTBEAT_EVERY: Duration = Duration::from_secs(3);
const TTL: &str = "8s";

fn listens(host: HostId, port: u16) -> bool {
    machine(host, |machine| machine.listens(port))
}

fn close(host: HostId, port: u16, until: Duration) {
    machine(host, |machine| {
        let closed = machine.closed_until.entry(port).or_default();
        *closed = until.max(*closed);
    });
}

/// The applications start later than the agent.
pub(super) fn boot(day: &Rc<Day>, host: HostId) {
    for workload in Workload::ALL {
        let delay = machine(host, |machine| machine.rng.random_range(1..5_000));
        close(host, workload.port(0), now() + Duration::from_millis(delay));
    }
    deploy(day, host);
}

/// A holder does not come back, but the others do.
pub(super) fn crash(host: &DayHost, workload: Workload, until: Duration) {
    close(host.id, workload.port(0), until);
    if workload == Workload::Api {
        (workload.port(1)..=host.port(workload)).for_each(|port| close(host.id, port, Duration::MAX));
    }
}

/// Starts a new version of `api`. The earlier one drains and exits once the agent has accepted it.
pub(super) fn deploy(day: &Rc<Day>, host: HostId) {
    day.spawn(async move |day| {
        while !listens(host, Workload::Api.port(0)) {
            sleep(Duration::from_millis(500)).await;
        }
        hold(day.host(host)).await;
    });
}

async fn hold(host: &DayHost) {
    let port = host.next_port(Workload::Api);
    let path = format!("/v1/shoal/holders/{port}");
    let mut claim =
        json!({"Service": {"Name": "api", "Port": port, "Check": {"TTL": TTL}}, "OwnsPort": true});
    while listens(host.id, port) {
        if host.deployed.get() > port {
            claim["Phase"] = "draining".into();
            command(host.id, "PUT", &path, &claim).await;
            sleep(Duration::from_secs(1)).await;
            command(host.id, "DELETE", &path, &Value::Null).await;
            return close(host.id, port, Duration::MAX);
        }
        if let Some(response) =
            request(host.id, "PUT", &path, &claim).await.filter(|response| response.status == 200)
        {
            claim["Receipt"] = response.json()["Receipt"].take();
            host.deployed.update(|newest| newest.max(port));
        }
        sleep(HEARTBEAT_EVERY).await;
    }
}

/// Registers `job` once, and sends its heartbeats while it runs.
pub(super) async fn run_job(host: &DayHost) {
    let port = host.next_port(Workload::Job);
    let definition = json!({"Name": "job", "Port": port, "Check": {"TTL": TTL}});
    super::requests::insist(host.id, "/v1/agent/service/register", &definition).await;
    loop {
        if listens(host.id, port) {
            request(host.id, "PUT", "/v1/agent/check/pass/service:job", &Value::Null).await;
        }
        sleep(HEARTBEAT_EVERY).await;
    }
}
