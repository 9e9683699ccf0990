//! The flags and subcommands of `shoal sandbox`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

pub(super) const DIRECTORY_VARIABLE: &str = "SANDBOX_DIRECTORY";
pub(super) const PROFILES: [&str; 4] = ["local", "fast", "lan", "wan"];
const HOSTS_MAX: usize = 64;
/// A name is part of a socket's path.
const NAME_BYTES_MAX: usize = 24;

/// Flags of `shoal sandbox`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Runs real agents on this machine, without root. At a terminal, it prints its hosts and\n\
    a dashboard's address, and otherwise one line of JSON. It ends, with all of its applications, on\n\
    Ctrl-C, when its parent exits, or when a pipe on its standard input closes. See docs/testing.md.\n\n\
    Examples:\n  shoal sandbox sandbox.toml\n  shoal sandbox --hosts web,main,spare\n  \
    shoal sandbox exec main -- ./payment\n  shoal sandbox power-off main\n  \
    shoal sandbox --isolate -- ./failover-test.sh\n  shoal sandbox explore sandbox.toml"
)]
pub(crate) struct SandboxArgs {
    #[command(subcommand)]
    pub(super) command: Option<SandboxCommand>,

    /// TOML file with the hosts and their commands; the sandbox starts them, and waits until the services are healthy
    #[arg(conflicts_with_all = ["hosts", "isolate", "config_dir"])]
    pub(super) file: Option<PathBuf>,

    /// What follows a mistyped subcommand
    #[arg(hide = true)]
    pub(super) surplus: Vec<String>,

    /// Run the file's hosts in this machine's network, where they reach the internet and need no namespaces
    #[arg(long, requires = "file")]
    pub(super) no_isolate: bool,

    /// How long the file's commands may take to start
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration, requires = "file")]
    pub(super) start_timeout: Duration,

    /// What to print when ready; with json, a file's fixed ports give way to free ones [default: text with a file or at a terminal]
    #[arg(long, value_name = "FORMAT", value_parser = ["text", "json"])]
    pub(super) format: Option<String>,

    /// Number of hosts, up to 64, or their names with optional zones, such as web:a,db:b
    #[arg(long, value_name = "HOSTS", default_value = "3", value_parser = hosts)]
    pub(super) hosts: Box<[HostSpec]>,

    /// Give each host its own network, so that faults also apply to the traffic of applications
    #[arg(long)]
    pub(super) isolate: bool,

    /// Timings of failure detection; agents in production default to lan
    #[arg(long, value_name = "NAME", default_value = "local", value_parser = PROFILES)]
    pub(super) profile: String,

    /// Directory with a host's definitions and settings, as in production; without HOSTS=, for all hosts; repeatable
    #[arg(long, value_name = "[HOSTS=]DIR")]
    pub(super) config_dir: Vec<String>,

    /// Variable for applications and script checks; ${NAME}, $PATH, $HOME and $SANDBOX_... are expanded for each host; repeatable
    #[arg(long, value_name = "NAME=VALUE", value_parser = variable)]
    pub(super) env: Vec<(String, String)>,

    /// What the agents log [default: error with a script, warn at a terminal, otherwise info]
    #[arg(long, value_name = "LEVEL", value_parser = ["off", "error", "warn", "info", "debug"])]
    pub(super) log_level: Option<String>,

    /// For subcommands, the sandbox's directory [default: that of the current directory's file, or of your only running sandbox]
    #[arg(long, value_name = "DIR", env = DIRECTORY_VARIABLE, hide_env_values = true, global = true)]
    pub(super) sandbox: Option<PathBuf>,

    /// Script to run once the sandbox is ready; the sandbox then ends with its exit status
    #[arg(last = true, value_name = "SCRIPT")]
    pub(super) script: Vec<OsString>,
}

impl SandboxArgs {
    /// Whether a file is started by a test, and not for development.
    pub(super) fn is_for_test(&self) -> bool {
        !self.script.is_empty() || self.format.as_deref() == Some("json")
    }

    /// The flags for the sandbox that runs a file's hosts.
    pub(super) fn flags_for_hosts(&self) -> Vec<String> {
        let level = if self.is_for_test() && self.script.is_empty() { "info" } else { "error" };
        let own = [
            format!("--profile={}", self.profile),
            format!("--log-level={}", self.log_level.as_deref().unwrap_or(level)),
        ];
        self.env.iter().map(|(name, value)| format!("--env={name}={value}")).chain(own).collect()
    }

    /// Fails unless `file` is meant as a file. The parser also puts a mistyped subcommand there.
    pub(super) fn check_file(&self, file: &std::path::Path) -> anyhow::Result<()> {
        let command =
            <SandboxCommand as clap::Subcommand>::augment_subcommands(clap::Command::new("sandbox"));
        let names =
            command.get_subcommands().filter(|known| !known.is_hide_set()).map(clap::Command::get_name);
        let word = file.to_string_lossy();
        let similar = shoal::serve::suggest::did_you_mean(&word, names);
        anyhow::ensure!(
            file.exists() || word.contains(['.', '/']),
            "{word:?}: expected a file or a subcommand{similar}"
        );
        anyhow::ensure!(
            self.surplus.is_empty(),
            "{:?}: expected one file, and a script only after --",
            self.surplus
        );
        Ok(())
    }

    /// The directories of `--config-dir` for this host.
    pub(super) fn config_dirs_of(&self, host: &str) -> anyhow::Result<Vec<PathBuf>> {
        let mut directories = Vec::new();
        for item in &self.config_dir {
            let (names, path) =
                item.split_once('=').filter(|(names, _)| !names.contains('/')).unwrap_or((host, item));
            if let Some(unknown) =
                names.split(',').find(|name| self.hosts.iter().all(|known| known.name != *name))
            {
                anyhow::bail!("--config-dir {item}: {unknown:?} is no host: expected names from --hosts");
            }
            directories.extend(names.split(',').any(|name| name == host).then(|| path.into()));
        }
        Ok(directories)
    }
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum SandboxCommand {
    /// Try each single fault against an application, and print which ones take it down
    Explore(super::explore::ExploreArgs),
    /// Run a command as an application of a host
    Exec {
        #[command(flatten)]
        on: HostArgument,
        /// Command to run, with its arguments
        #[arg(last = true, required = true, value_name = "CMD")]
        command: Vec<OsString>,
    },
    /// Wait until the sandbox is ready, and then become its script
    #[command(hide = true)]
    Launch {
        #[arg(last = true, required = true)]
        words: Vec<OsString>,
    },
    /// Kill a host's agent and applications without warning
    PowerOff(HostArgument),
    /// Boot a host, which starts its agent, and its commands from the sandbox's file
    PowerOn(HostArgument),
    /// Stop a host's commands from the sandbox's file, and start them again
    Restart(HostArgument),
    /// Send the file's probe ten times a second; stop prints the result, and exits with status 1 if a probe has failed
    Load {
        /// What to do with the load
        #[arg(value_parser = ["start", "stop"])]
        action: String,
    },
    /// Suspend a host's agent and applications
    Freeze(HostArgument),
    /// Suspend a host's agent and applications, while its kernel still accepts connections
    Hang(HostArgument),
    /// Let a frozen or hung host continue
    Resume(HostArgument),
    /// Kill a host's agent, and leave its applications running
    KillAgent(HostArgument),
    /// Start a killed agent
    StartAgent(HostArgument),
    /// Restart an agent as an upgrade does
    RestartAgent(HostArgument),
    /// Cut the traffic between groups of hosts; without --isolate, only between their agents
    Partition {
        /// Hosts that still reach each other, such as n1,n2; the remaining hosts form another group
        #[arg(required = true, value_name = "GROUP")]
        groups: Vec<String>,
    },
    /// Cut the traffic between two hosts (needs --isolate)
    Cut {
        /// Name of one host
        #[arg(value_name = "A")]
        from: String,
        /// Name of the other host
        #[arg(value_name = "B")]
        to: String,
        /// Drop only the packets from A to B
        #[arg(long)]
        one_way: bool,
    },
    /// Delay a host's traffic (needs --isolate)
    Slow {
        #[command(flatten)]
        on: HostArgument,
        /// Time to add to each round trip, such as 200ms
        #[arg(value_parser = duration)]
        delay: Duration,
    },
    /// Drop some of a host's packets (needs --isolate)
    Lose {
        #[command(flatten)]
        on: HostArgument,
        /// Share to drop in each direction, such as 30%
        #[arg(value_parser = percentage)]
        share: f64,
    },
    /// End the partition, and all cuts, delays and losses
    Heal,
    /// Print a local address whose connections start from a host (needs --isolate)
    Forward {
        #[command(flatten)]
        from: HostArgument,
        /// Where they go: the name or address of a host, and a port, such as web:80
        #[arg(value_parser = target)]
        target: (String, u16),
    },
    /// Let the hosts reach a port of this machine's loopback, at 127.0.0.1
    Expose {
        /// The port, which is the same on the hosts
        port: u16,
    },
    /// Wait until a host's lookup returns a service, and print its addresses
    Wait {
        #[command(flatten)]
        from: HostArgument,
        /// Name of the service
        service: String,
        /// Wait for exactly these hosts [default: any]
        #[arg(long, value_name = "HOSTS", value_delimiter = ',', num_args = 0..=1)]
        on: Option<Vec<String>>,
        /// Wait until the lookup returns nothing, for a service that this sandbox has had
        #[arg(long, conflicts_with = "on")]
        gone: bool,
        /// Fail after this long
        #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
        timeout: Duration,
    },
    /// Print the timeline, and each host's faults, applications and lookups
    Report,
}

#[derive(Debug, clap::Args)]
pub(super) struct HostArgument {
    /// Name of the host
    pub(super) host: String,
}

#[derive(Debug, Clone)]
pub(super) struct HostSpec {
    pub(super) name: String,
    pub(super) zone: Option<String>,
}

pub(super) fn duration(text: &str) -> Result<Duration, &'static str> {
    shoal_protocol::model::parse_duration(text).ok_or("expected a duration such as 10s")
}

pub(super) fn positive_duration(text: &str) -> Result<Duration, &'static str> {
    duration(text).ok().filter(|time| !time.is_zero()).ok_or("expected a duration above 0, such as 4s")
}

/// The percent sign is required, because 0.3 could mean 30% or 0.3%.
fn percentage(text: &str) -> Result<f64, &'static str> {
    match text.strip_suffix('%').map(|number| number.trim().parse::<f64>()) {
        Some(Ok(percent @ 0.0..=100.0)) => Ok(percent / 100.0),
        _ => Err("expected a percentage from 0% to 100%"),
    }
}

fn variable(text: &str) -> Result<(String, String), &'static str> {
    let parts = text.split_once('=').filter(|(name, _)| !name.is_empty());
    parts.map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("expected NAME=VALUE")
}

fn target(text: &str) -> Result<(String, u16), &'static str> {
    let parts = text.rsplit_once(':').and_then(|(host, port)| Some((host.to_owned(), port.parse().ok()?)));
    parts.ok_or("expected a host and a port, such as web:80")
}

pub(super) fn hosts(text: &str) -> Result<Box<[HostSpec]>, String> {
    let items: Vec<String> = match text.parse::<usize>() {
        Ok(count) => (1..=count.min(HOSTS_MAX + 1)).map(|number| format!("n{number}")).collect(),
        Err(_) => text.split(',').map(|item| item.trim().to_owned()).collect(),
    };
    if !(1..=HOSTS_MAX).contains(&items.len()) {
        return Err(format!("expected 1 to {HOSTS_MAX} hosts"));
    }
    let mut hosts: Vec<HostSpec> = Vec::new();
    for item in &items {
        let (name, zone) =
            item.split_once(':').map_or((item.as_str(), None), |(name, zone)| (name, Some(zone)));
        let is_label = name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        if !is_label || name.len() > NAME_BYTES_MAX {
            return Err(format!(
                "host {name:?}: expected up to {NAME_BYTES_MAX} letters, digits and hyphens"
            ));
        }
        if zone.is_some_and(str::is_empty) {
            return Err(format!("host {item:?}: expected a zone after the colon, or no colon"));
        }
        if hosts.iter().any(|host| host.name.eq_ignore_ascii_case(name)) {
            return Err(format!("host {name:?} is listed twice: expected different names"));
        }
        hosts.push(HostSpec { name: name.to_owned(), zone: zone.map(str::to_owned) });
    }
    Ok(hosts.into())
}
