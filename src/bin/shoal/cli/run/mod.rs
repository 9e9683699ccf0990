//! `shoal run` and `shoal heartbeat`: keep an instance alive.

pub(super) mod hold;
pub(super) mod wrap;

use super::Exit;
use super::support::args::{self, CheckFlags, Common, Definition};
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use nix::sys::signal::Signal;
use shoal::client::{Client, Error};
use shoal::serve::suggest::did_you_mean;
use shoal_protocol::model::phrases::NO_TTL;
use shoal_protocol::model::{COPY_MARK, CheckStatus};
use std::ffi::OsString;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::MissedTickBehavior;

pub(super) const RUN_HELP: &str = "Runs CMD, and keeps an instance alive with heartbeats until CMD exits. Exits with CMD's status:\n\
    128+n if signal n killed CMD, or 127 if CMD does not exist. To run the agent, use `shoal agent`.\n\n\
    Flags that describe an instance, such as --port or --check-http, register a new instance for CMD.\n\
    The ID (--id) defaults to NAME, or NAME-PORT if NAME is taken. Lookups return the instance once the\n\
    given checks pass or, if there are none, once its port accepts connections. The instance is\n\
    deregistered when CMD exits. If this command is killed, CMD gets SIGTERM on Linux, and the instance\n\
    stays registered as critical. Restarting the command on the same port reuses the instance. The agent\n\
    removes the instance after an hour without heartbeats.\n\n\
    Without such flags, this command uses the existing instance, or registers one with no port.\n\
    An instance from a definition file or `shoal register` stays registered, as critical, when CMD\n\
    exits.\n\n\
    If the agent cannot save the registration, CMD runs anyway and the registration is retried. If no\n\
    agent is running, the command exits with status 3 instead, unless you pass --start-without-agent.\n\n\
    The first SIGINT or SIGTERM drains the instance, so that lookups stop returning it. After the drain,\n\
    CMD gets that signal or the --stop-signal. A second one is forwarded immediately, as are HUP,\n\
    QUIT, USR1, USR2, WINCH, ALRM and real-time signals. CMD runs in its own process group, so Ctrl-C does\n\
    not reach it early, unless it reads from the terminal. Under systemd, set KillMode=mixed. A\n\
    supervisor's stop timeout must cover the drain and CMD's own shutdown.\n\n\
    If several commands share an instance, lookups return the port of the newest command that is ready\n\
    and not draining. Maintenance mode survives restarts of this command. `shoal deregister` permanently\n\
    detaches the running commands from the instance, but does not stop them. A new command can register\n\
    the instance again.\n\n\
    Examples:\n  shoal run web --port 8080 -- python3 -m http.server 8080\n  \
    shoal run web --port 8080 --drain 10s -- ./serve\n  \
    shoal run web --port 80 --stop-signal QUIT -- nginx -g 'daemon off;'";

/// Adapts an argument of `shoal heartbeat` to `shoal run`, whose help opens with the flags that everybody needs.
pub(super) fn for_run(argument: clap::Arg) -> clap::Arg {
    let id = argument.get_id().to_string();
    let help = argument.get_help().map(ToString::to_string).unwrap_or_default().replace(" with -- CMD", "");
    let help = match help.strip_prefix("With -- CMD: ") {
        Some(rest) => rest[..1].to_uppercase() + &rest[1..],
        None => help,
    };
    match (
        id.as_str(),
        ["port", "check_http", "drain", "tag", "tags"].iter().position(|common| *common == id),
    ) {
        ("command", _) => argument.required(true),
        ("target", _) => {
            argument.value_name("NAME").help("Name of the service, or the ID of an instance on this host")
        }
        (_, Some(position)) => argument.help(help).display_order(position),
        ("status" | "note" | "every", None) => argument.help(help).help_heading("Heartbeats"),
        (_, None) => {
            let position = argument.get_display_order() + 10;
            argument.help(help).display_order(position)
        }
    }
}

/// Flags of `shoal heartbeat` and `shoal run`.
#[derive(Debug, Clone, clap::Args)]
#[command(
    after_help = "ID-or-NAME is matched against this host's instance IDs, then its check IDs, then its\n\
    service names. For a service, the heartbeat goes to all of its TTL checks on this host.\n\n\
    With -- CMD, this is another name for `shoal run`, whose help has the details.\n\n\
    Examples:\n  shoal heartbeat web\n  shoal heartbeat web --status warning --note 'disk 91% full'"
)]
pub(crate) struct Heartbeat {
    /// Instance, check or service on this host
    #[arg(value_name = "ID-or-NAME")]
    pub(super) target: String,

    /// Status to report
    #[arg(long, value_parser = args::status(), default_value = "passing")]
    pub(super) status: CheckStatus,

    /// Human-readable note to show with the check
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(super) note: String,

    /// Repeat the heartbeat at this interval [default with -- CMD: a third of the TTL]
    #[arg(long, value_name = "DURATION", value_parser = args::duration)]
    pub(super) every: Option<Duration>,

    /// With -- CMD: TTL of the registration [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = args::duration)]
    pub(super) ttl: Option<Duration>,

    /// With -- CMD: how long to wait between draining the instance and signalling CMD [default: while another instance takes the traffic, up to 3s under systemd, and otherwise up to 500ms if that instance is on this host]
    #[arg(long, value_name = "DURATION", value_parser = args::duration_or_zero)]
    pub(super) drain: Option<Duration>,

    /// With -- CMD: the signal that stops CMD after the drain, such as QUIT for nginx [default: the one received]
    #[arg(long, value_name = "SIGNAL", value_parser = wrap::stop_signal, requires = "command")]
    pub(super) stop_signal: Option<Signal>,

    /// With -- CMD: start CMD even if no agent is running, and register it once the agent is back
    #[arg(long, requires = "command")]
    pub(super) start_without_agent: bool,

    #[command(flatten)]
    pub(super) definition: Definition,

    #[command(flatten)]
    pub(super) checks: CheckFlags,

    #[command(flatten)]
    pub(super) common: Common,

    /// Command to run, with its arguments
    #[arg(last = true, value_name = "CMD")]
    pub(super) command: Vec<OsString>,
}

pub(super) async fn heartbeat(args: Heartbeat, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.client(output)?;
    if !args.command.is_empty() {
        super::support::service_name::check_registration(&args.target, &args.definition, output)?;
        let signals = wrap::SignalInbox::install()
            .map_err(|e| CliFailure::no(format!("cannot receive signals: {e}")))?;
        return wrap::run_command(args, &client, signals, output).await;
    }
    if args.definition.is_given()
        || args.definition.id.is_some()
        || !args.checks.specs()?.is_empty()
        || args.ttl.is_some()
        || args.drain.is_some()
    {
        return Err(CliFailure::usage(
            "--id, --port, --ttl, --drain and similar flags describe a registration: expected a command (-- CMD)",
        ));
    }
    match client.heartbeat(&args.target, args.status, &args.note).await {
        Ok(_) => {}
        Err(Error::Api { message, .. }) if message.contains(NO_TTL) => {
            return Err(CliFailure::no(format!(
                "{} has a check that the agent runs, and needs no heartbeats; to send them, register it with --check-ttl DURATION",
                args.target
            )));
        }
        Err(e) if e.is_unknown() => return Err(unknown_target(&client, &args.target).await?),
        Err(e) => return Err(e.into()),
    }
    match args.every {
        None => Ok(Exit::Done),
        Some(every) => repeat(&args, &client, every, output).await,
    }
}

async fn repeat(
    args: &Heartbeat,
    client: &Client,
    every: Duration,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    let listen = |kind| signal(kind).map_err(|e| CliFailure::no(format!("cannot receive signals: {e}")));
    let (mut interrupt, mut terminate) = (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
    let mut ticks = tokio::time::interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The first tick is immediate, and the caller has sent that heartbeat.
    ticks.tick().await;
    let mut unreachable = false;
    loop {
        let next_heartbeat = async {
            ticks.tick().await;
            client.heartbeat(&args.target, args.status, &args.note).await
        };
        let result = tokio::select! {
            result = next_heartbeat => result,
            _ = interrupt.recv() => return Ok(Exit::Done),
            _ = terminate.recv() => return Ok(Exit::Done),
        };
        match result {
            Ok(_) => {
                if std::mem::take(&mut unreachable) {
                    output.note("the agent is back");
                }
            }
            Err(e) if e.is_unreachable() => {
                if !std::mem::replace(&mut unreachable, true) {
                    output
                        .note(format_args!("{e}; retrying every {}", shoal::client::format_duration(every)));
                }
            }
            Err(e) if e.is_unknown() => return Err(unknown_target(client, &args.target).await?),
            Err(e) => return Err(e.into()),
        }
    }
}

/// Explains why `target` has no TTL check, and suggests similar names.
async fn unknown_target(client: &Client, target: &str) -> Result<CliFailure, Error> {
    let services = client.local_services().await?;
    let copy_id = format!("consul:{target}");
    let named = services
        .iter()
        .filter(|(id, s)| *id == target || **id == copy_id || s.name.eq_ignore_ascii_case(target));
    let (copies, own): (Vec<_>, Vec<_>) = named.partition(|(_, s)| s.meta.contains_key(COPY_MARK));
    if own.is_empty() && !copies.is_empty() {
        return Ok(CliFailure::no(format!(
            "{target} is registered with Consul's agent, and Shoal has only a copy: first run `shoal register` with --check-ttl DURATION"
        )));
    }
    if !own.is_empty() {
        return Ok(CliFailure::no(format!(
            "{target} has no TTL check: register it with --check-ttl DURATION"
        )));
    }
    let checks = client.local_checks().await?;
    let ttl = checks.iter().filter(|(_, check)| check.kind == "ttl").map(|(id, _)| id.as_str());
    let names = services.iter().flat_map(|(id, service)| [id.as_str(), service.name.as_str()]);
    let near = did_you_mean(target, names.chain(ttl));
    Ok(CliFailure::no(format!("this host has no instance, check or service {target:?}{near}")))
}
