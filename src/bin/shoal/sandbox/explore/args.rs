//! The command line of `shoal sandbox explore`.

use crate::sandbox::args;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

/// Flags of `shoal sandbox explore`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The file names the hosts, their commands and one probe; see docs/testing.md. Each fault gets a verdict:\n\
    survives (no probe failed), recovers (probes failed for a while), down (they failed until the repair)\n\
    or stuck (they still failed after it).\n\
    Exit status 1: a verdict is worse than the file accepts. 2: the application fails without any fault."
)]
pub(in crate::sandbox) struct ExploreArgs {
    /// TOML file that describes the application
    pub(super) file: PathBuf,

    /// Try only this fault, such as 'power-off db1', and print its timeline; repeatable
    #[arg(long, value_name = "FAULT")]
    pub(super) only: Vec<String>,

    /// With --only, hit the busiest of the hosts that are like the named one, as a full run does
    #[arg(long, requires = "only")]
    pub(super) busiest: bool,

    /// Number of sandboxes that run at once [default: five for each core]
    #[arg(long, value_name = "N")]
    pub(super) jobs: Option<NonZeroUsize>,

    /// A probe fails if it takes longer
    #[arg(long, value_name = "DURATION", default_value = "4s", value_parser = args::positive_duration)]
    pub(super) deadline: Duration,

    /// Each fault lasts at least this long
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = args::duration)]
    pub(super) hold: Duration,

    /// How long the application may take to start
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = args::duration)]
    pub(super) start_timeout: Duration,

    /// Timings of failure detection
    #[arg(long, value_name = "NAME", default_value = "lan", value_parser = args::PROFILES)]
    pub(super) profile: String,

    /// Where to keep the logs of the first fault that is not accepted
    #[arg(long, value_name = "DIR", default_value = "sandbox-failures")]
    pub(super) logs: PathBuf,

    /// Output format
    #[arg(long, value_name = "FORMAT", default_value = "table", value_parser = ["table", "json"])]
    pub(super) format: String,
}

impl ExploreArgs {
    pub(super) const fn aims_at_busiest(&self) -> bool {
        self.only.is_empty() || self.busiest
    }
}
