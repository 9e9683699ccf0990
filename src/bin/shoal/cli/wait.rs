//! `shoal wait`: blocks a script until an instance on this host is healthy.
//!
//! `shoal resolve` cannot do that job. It also returns the instances of other hosts, and it omits a healthy instance that
//! is a standby or in another zone.

use super::Exit;
use super::resolve::why_excluded;
use super::support::args::{self, Common};
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use nix::unistd::Pid;
use shoal::client::{Client, Endpoint, Error, HeldId, Instance, Query, ServiceInstance, format_duration};
use shoal::host::os;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Pause between two requests. A blocking query would not notice that the process has exited.
const PAUSE: Duration = Duration::from_millis(50);

/// Flags of `shoal wait`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Waits until a matching instance on this host is passing or warning, then prints its address.\n\
    Instances on other hosts are ignored, and a standby counts like any other instance. The command\n\
    keeps waiting while the agent restarts.\n\n\
    With --pid, that process or one of its descendants must listen on the instance's port or be its\n\
    current holder (a process such as `shoal run` that keeps the instance alive). Either way, the\n\
    port must be open. A previous server that is still listening on the port does not count.\n\n\
    JSON fields: id, address, port, status.\n\
    Exit status 1: the timeout has expired, or the process given with --pid has exited.\n\n\
    Examples:\n  shoal wait web\n  \
    shoal run web --port 8081 -- ./serve & shoal wait web --port 8081 --pid $! && kill $blue"
)]
pub(crate) struct Wait {
    /// Name of the service
    name: String,

    /// Wait for the instance with this port
    #[arg(long)]
    port: Option<u16>,

    /// Wait for the instance with this ID
    #[arg(long)]
    id: Option<String>,

    /// Wait until this process serves the instance, and fail as soon as the process exits
    #[arg(long, value_parser = clap::value_parser!(i32).range(1..))]
    pid: Option<i32>,

    /// Fail after this long
    #[arg(long, value_name = "DURATION", value_parser = args::duration, default_value = "1m")]
    timeout: Duration,

    #[command(flatten)]
    common: Common,
}

impl Wait {
    /// Names the instance in a message.
    fn subject(&self) -> String {
        let id = self.id.as_ref().map(|id| format!(" with ID {id}"));
        let port = self.port.map(|port| format!(" on port {port}"));
        format!("{}{}{}", self.name, id.unwrap_or_default(), port.unwrap_or_default())
    }

    /// Returns the instance if it is healthy, or else why none is.
    async fn look(&self, client: &Client) -> Result<Result<Instance, String>, Error> {
        // Read on both sides of the health, which must not come from another holder.
        let before = if self.pid.is_some() { client.held_ids().await? } else { Vec::new() };
        let query = Query { node: client.status().await?.node, ..Query::default() };
        let found = client.ranked(&self.name, &query, None).await?;
        let after = if self.pid.is_some() { client.held_ids().await? } else { Vec::new() };
        let (mut why, mut other) = (None, String::new());
        for ranked in found {
            let (instance, service) = (&ranked.instance, &ranked.instance.service);
            if self.port.is_some_and(|port| service.port != port)
                || self.id.as_ref().is_some_and(|id| service.id != *id)
            {
                other = format!(", only {} on port {}", service.id, service.port);
                continue;
            }
            let is_served = |pid| serves(pid, service, &before) && serves(pid, service, &after);
            why = Some(match self.pid {
                _ if !ranked.is_usable() => why_excluded(&ranked, None),
                Some(pid) if !is_served(Pid::from_raw(pid)) => {
                    format!("{} is healthy, but not because of process {pid}", service.id)
                }
                // A check that was copied from another instance can pass before this one listens.
                Some(pid) if !is_open(client, Pid::from_raw(pid), instance).await => {
                    format!("{} is healthy, but nothing listens at {}", service.id, Endpoint::from(instance))
                }
                _ => return Ok(Ok(ranked.instance)),
            });
        }
        if why.is_none() && !other.is_empty() {
            let held = client.held_ids().await.unwrap_or_default();
            let mut holders = held.iter().flat_map(|instance| &instance.holders);
            if holders.any(|holder| Some(holder.port) == self.port && holder.role != "current") {
                why = Some(format!(
                    "its command has not opened the port or fails a check, so this host has{}",
                    &other[1..]
                ));
            }
        }
        Ok(Err(why.unwrap_or_else(|| format!("this host has no such instance{other}"))))
    }
}

/// Whether an instance's health comes from a process or from one of its descendants.
fn serves(pid: Pid, service: &ServiceInstance, held: &[HeldId]) -> bool {
    let holders = held.iter().filter(|it| it.id == service.id).flat_map(|it| &it.holders);
    let family = os::family_of(pid);
    let own = holders.filter(|holder| family.iter().any(|it| i64::from(it.as_raw()) == holder.pid));
    match own.min_by_key(|holder| holder.role != "current") {
        Some(holder) if holder.role != "current" => false,
        Some(holder) if !holder.port_foreign => true,
        _ => os::listens_below(pid, service.port),
    }
}

async fn is_open(client: &Client, pid: Pid, instance: &Instance) -> bool {
    let port = instance.service.port;
    port == 0
        || os::has_udp_socket(port)
        || super::run::hold::is_served_by(client, pid, instance.address(), port).await
}

pub(super) async fn wait(args: Wait, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.reader(output)?;
    // Some platforms cannot represent later instants.
    let deadline = Instant::now() + args.timeout.min(Duration::from_secs(365 * 24 * 3_600));
    let mut why = Ok("the agent does not respond".to_owned());
    while let Ok(found) = timeout_at(deadline, args.look(&client)).await {
        if let Some(pid) = args.pid.filter(|pid| os::family_of(Pid::from_raw(*pid)).is_empty()) {
            return Err(CliFailure::no(format!(
                "process {pid} exited before {} was healthy",
                args.subject()
            )));
        }
        why = match found {
            Ok(Ok(instance)) => return print(&instance, output),
            Ok(Err(why)) => Ok(why),
            Err(error) if error.is_unreachable() => Err(error),
            Err(error) => return Err(error.into()),
        };
        sleep(PAUSE).await;
    }
    let why = why?;
    // The agent may hang.
    let explained = super::protect::note_hidden(&args.common, Some(&args.name), output);
    timeout_at(Instant::now() + Duration::from_secs(1), explained).await.ok();
    let (subject, timeout) = (args.subject(), format_duration(args.timeout));
    Err(CliFailure::no(format!("gave up on {subject} after {timeout}: {why}")))
}

fn print(instance: &Instance, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let endpoint = Endpoint::from(instance);
    if output.is_json() {
        let Endpoint { id, address, port, health, .. } = &endpoint;
        output.json(&serde_json::json!({"id": id, "address": address, "port": port, "status": health}))?;
    } else {
        output.line(crate::console::table::on_one_line(&endpoint.to_string()))?;
    }
    Ok(Exit::Done)
}
