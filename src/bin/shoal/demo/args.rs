//! The flags of `shoal demo`.

/// Flags of `shoal demo`.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(
    after_help = "Runs a small shop of seven services on five agents in this process, using real loopback\n\
    sockets and a temporary directory. Simulated shoppers send 50 requests a second, and look up\n\
    an instance before each request. Break something, and see how long it takes every agent to\n\
    notice and how many requests fail.\n\n\
    The lan profile is also the default for `shoal agent`, so the timings are typical of hosts in\n\
    one data centre. The fast profile (for hosts that never pause for a second) and the local\n\
    profile (for agents on one machine) detect failures in about half the time.\n\n\
    Give --script any of these steps, separated by semicolons: power-off HOST, power-on HOST, pause HOST,\n\
    resume HOST, restart-agent HOST, partition HOST[,HOST], drain HOST|INSTANCE, undrain HOST|INSTANCE,\n\
    crash INSTANCE, heal [HOST], wait DURATION, and settle, which waits until every agent has seen the changes. The hosts are\n\
    n1 to n5, and the instances are listed on screen.\n\n\
    Exit status: 0, or 1 if a step failed or did not reach every agent within a minute.\n\n\
    Examples:\n  shoal demo\n  shoal demo --plain\n  shoal demo --plain --script 'settle; power-off n3; settle; heal; settle'"
)]
pub(crate) struct DemoArgs {
    /// Timing profile for the agents: lan, fast or local
    #[arg(long, value_name = "PROFILE", default_value = "lan", value_parser = ["lan", "fast", "local"])]
    pub profile: String,

    /// Run these steps in order [default without a terminal: a built-in script of about a minute]
    #[arg(long, value_name = "STEPS")]
    pub script: Option<String>,

    /// Print plain text instead of the full-screen view; this is the default without a terminal
    #[arg(long)]
    pub plain: bool,
}
