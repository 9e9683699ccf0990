//! `shoal monitor`: streams the agent's log.

use super::Exit;
use super::support::args::Common;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use shoal::client::Error;

/// Flags of `shoal monitor`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Prints log lines until the agent exits or you stop the command. The --log-level flag is\n\
    independent of the agent's own log level. If the reader falls behind, lines are dropped and the\n\
    number of dropped lines is printed."
)]
pub(crate) struct Monitor {
    /// Minimum log level to print: trace, debug, info, warn or error
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    log_level: String,

    /// Print one JSON object per line, as with --format json
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    common: Common,
}

pub(super) async fn monitor(args: Monitor, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.reader(output)?;
    let json = args.json || output.is_json();
    let mut log = client.monitor(&args.log_level, json).await.map_err(|error| match error {
        Error::Api { status: 400, message } => {
            CliFailure::usage(format!("{message}: expected trace, debug, info, warn or error"))
        }
        error => error.into(),
    })?;
    while let Some(lines) = log.next().await {
        output.raw(&lines?)?;
        output.flush()?;
    }
    // The agent also ends the stream if its caller loses the right to read.
    match client.status().await {
        Err(error @ Error::Api { status: 403, .. }) => Err(error.into()),
        _ => Ok(Exit::Done),
    }
}
