//! `shoal rtt`: prints round-trip times.

use super::Exit;
use super::support::args::Common;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::console::spans::short_millis;
use serde::Serialize;
use shoal::client::{Client, Error};
use shoal::serve::suggest::did_you_mean;

/// Flags of `shoal rtt`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The round-trip time is measured directly if the agent runs on one of the two nodes and\n\
    has probed the other. Otherwise it is estimated from the two nodes' network coordinates.\n\
    JSON fields: a, b, rtt_ms, source (measured or estimated).\n\
    Exit status 1: a node is unknown, or there is no estimate yet."
)]
pub(crate) struct Rtt {
    /// Name of a node
    node: String,

    /// Name of the other node [default: the agent's own node]
    #[arg(value_name = "NODE", default_value = "_agent", hide_default_value = true)]
    other: String,

    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Serialize)]
struct RttRow {
    a: String,
    b: String,
    rtt_ms: f64,
    source: &'static str,
}

pub(super) async fn rtt(args: Rtt, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.reader(output)?;
    // With one name, print "this node to that node".
    let (a, b) = match args.other.as_str() {
        "_agent" => (args.other, args.node),
        _ => (args.node, args.other),
    };
    let answer = match client.rtt(&a, &b).await {
        Err(e) if e.is_unknown() => return Err(unknown_node(&client, e, &[a, b]).await?),
        answer => answer?,
    };
    let Some(rtt) = answer.rtt else {
        let (a, b) = (answer.a, answer.b);
        return Err(CliFailure::no(format!(
            "no round-trip time between {a} and {b} is known yet: it takes some minutes of probes to estimate it"
        )));
    };
    let source = if answer.measured { "measured" } else { "estimated" };
    let row = RttRow { a: answer.a, b: answer.b, rtt_ms: rtt.as_secs_f64() * 1_000.0, source };
    if output.is_json() {
        output.json(&row)?;
    } else {
        output.line(format_args!("{} to {}: {} ({source})", row.a, row.b, short_millis(row.rtt_ms)))?;
    }
    Ok(Exit::Done)
}

/// Adds a similar node name to the agent's error.
async fn unknown_node(client: &Client, error: Error, named: &[String]) -> Result<CliFailure, CliFailure> {
    let members = client.members().await?;
    let names = || members.iter().map(|member| member.name.as_str());
    let wrong = named.iter().find(|name| *name != "_agent" && !names().any(|n| n.eq_ignore_ascii_case(name)));
    let near = wrong.map(|name| did_you_mean(name, names())).unwrap_or_default();
    Ok(CliFailure::no(format!("{error}{near}")))
}
