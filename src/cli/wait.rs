//! `shoal wait`: blocks a script until an instance on this host is healthy.
//!
//! `shoal resolve` cannot do that job. It also returns the instances of other hosts, and it omits a healthy instance that
//! is a standby or in another zone.

use super::Exit;
use super::args::{self, Common};
use super::failure::CliFailure;
use super::output::Output;
use super::resolve::why_unhealthy;
use crate::client::{Client, Endpoint, Error, Instance, Query, format_duration};
use crate::os;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Pause between two requests. A blocking query would not notice that the process has exited.
const PAUSE: Duration = Duration::from_millis(50);

/// Flags of `shoal wait`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Waits until a matching instance on this host is passing or warning, then prints its address.\n\
    Instances on other hosts are ignored, and a standby counts like any other instance. The command\n\
    keeps waiting while the agent restarts.\n\
    JSON fields: id, address, port, status.\n\
    Exit status 1: the timeout has expired, or the process given with --pid has exited.\n\n\
    Examples:\n  shoal wait web\n  \
    shoal heartbeat web --port 8081 -- ./serve & shoal wait web --port 8081 --pid $! && kill $blue"
)]
pub struct Wait {
    /// Name of the service
    name: String,

    /// Wait for the instance with this port
    #[arg(long)]
    port: Option<u16>,

    /// Wait for the instance with this ID
    #[arg(long)]
    id: Option<String>,

    /// Fail as soon as this process exits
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

    async fn matching(&self, client: &Client) -> Result<Vec<Instance>, Error> {
        let query = Query { node: client.status().await?.node, ..Query::default() };
        let mut found = client.health(&self.name, &query).await?;
        found.retain(|it| self.port.is_none_or(|port| it.service.port == port));
        found.retain(|it| self.id.as_ref().is_none_or(|id| it.service.id == *id));
        Ok(found)
    }
}

pub(super) async fn wait(args: Wait, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.client(output)?;
    // Some platforms cannot represent later instants.
    let deadline = Instant::now() + args.timeout.min(Duration::from_secs(365 * 24 * 3_600));
    let mut last = Err(CliFailure::no("the agent does not respond"));
    while let Ok(found) = timeout_at(deadline, args.matching(&client)).await {
        if let Some(pid) = args.pid.filter(|pid| os::processes().all(|it| it.id.as_raw() != *pid)) {
            return Err(CliFailure::no(format!(
                "process {pid} exited before {} was healthy",
                args.subject()
            )));
        }
        last = match found {
            Ok(found) => match found.iter().find(|it| it.health().is_usable()) {
                Some(instance) => return print(instance, output),
                None => Ok(found),
            },
            Err(error) if error.is_unreachable() => Err(error.into()),
            Err(error) => return Err(error.into()),
        };
        sleep(PAUSE).await;
    }
    let why = last?.first().map_or("this host has no such instance".to_owned(), |it| why_unhealthy(it, None));
    Err(CliFailure::no(format!(
        "{} is not healthy after {}: {why}",
        args.subject(),
        format_duration(args.timeout)
    )))
}

fn print(instance: &Instance, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let endpoint = Endpoint::from(instance);
    if output.is_json() {
        let Endpoint { id, address, port, health, .. } = &endpoint;
        output.json(&serde_json::json!({"id": id, "address": address, "port": port, "status": health}))?;
    } else {
        output.line(super::table::on_one_line(&endpoint.to_string()))?;
    }
    Ok(Exit::Done)
}
