use super::Exit;
use super::args::Common;
use super::failure::CliFailure;
use super::output::Output;

/// Flags of `shoal monitor`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Prints log lines until the agent or this command ends. --log-level is independent of the agent's own\n\
    log level. If the reader is too slow, lines are left out and their number is printed."
)]
pub struct Monitor {
    /// Minimum level of the lines to print: trace, debug, info, warn or error
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    log_level: String,

    /// Print one JSON object per line, as with --format json
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    common: Common,
}

pub(super) async fn monitor(args: Monitor, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.client(output)?;
    let json = args.json || output.is_json();
    let mut log = client.monitor(&args.log_level, json).await?;
    while let Some(lines) = log.next().await {
        output.raw(&lines?)?;
        output.flush()?;
    }
    Ok(Exit::Done)
}
