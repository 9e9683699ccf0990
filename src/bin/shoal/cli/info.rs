//! `shoal info`, `metrics` and `reload`: requests about the local agent.

use super::Exit;
use super::register::print_warning;
use super::support::args::Common;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::console::table::on_one_line;
use serde_json::Value;

/// Flags of `shoal info`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "With --format json, prints the response to GET /v1/shoal/status. For a short summary,\n\
    use `shoal status`."
)]
pub(crate) struct Info {
    #[command(flatten)]
    common: Common,
}

pub(super) async fn info(args: Info, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let status = args.common.reader(output)?.status().await?;
    if output.is_json() {
        output.json(&status.all)?;
        return Ok(Exit::Done);
    }
    let mut pairs = Vec::new();
    let mut all = status.all;
    if let Value::Object(fields) = &mut all {
        // `shoal metrics` prints them.
        fields.remove("counters");
    }
    flatten("", &all, &mut pairs);
    let width = pairs.iter().map(|(key, _)| key.chars().count()).max().unwrap_or(0);
    for (key, value) in pairs {
        output.line(format_args!("{key:width$}  {value}"))?;
    }
    Ok(Exit::Done)
}

/// Flattens nested objects into `outer.inner` keys, sorted by name.
fn flatten(prefix: &str, value: &Value, pairs: &mut Vec<(String, String)>) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (key, value) in fields {
                let key = if prefix.is_empty() { key.clone() } else { format!("{prefix}.{key}") };
                flatten(&key, value, pairs);
            }
        }
        Value::Null => pairs.push((prefix.to_owned(), "-".to_owned())),
        Value::String(text) => pairs.push((prefix.to_owned(), on_one_line(text))),
        Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => {
            pairs.push((prefix.to_owned(), value.to_string()));
        }
    }
}

/// Flags of `shoal metrics`.
#[derive(Debug, clap::Args)]
pub(crate) struct Metrics {
    #[command(flatten)]
    common: Common,
}

pub(super) async fn metrics(args: Metrics, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let text = args.common.reader(output)?.metrics().await?;
    if output.is_json() {
        output.note(
            "metrics are always in the Prometheus text format; `shoal info --format json` has the counters",
        );
    }
    output.raw(text.as_bytes())?;
    Ok(Exit::Done)
}

/// Flags of `shoal reload`.
#[derive(Debug, clap::Args)]
pub(crate) struct Reload {
    #[command(flatten)]
    common: Common,
}

pub(super) async fn reload(args: Reload, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.client(output)?;
    client.reload().await?;
    output.done("the agent reloaded its configuration")?;
    print_warning(&client, output);
    // The reload has succeeded, so an error here is not reported.
    if super::status::agent_self(&client)
        .await
        .is_ok_and(|agent| agent.debug_config.reads_files == Some(false))
    {
        output
            .note("the agent was started without --config or --config-dir, so it read no configuration file");
    }
    Ok(Exit::Done)
}
