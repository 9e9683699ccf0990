//! Flags and values that several commands share.

use crate::console::failure::CliFailure;
use crate::console::output::{Output, OutputFormat};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use shoal::client::{
    CheckSpec, Client, LookupPurpose, Service, default_socket_path, default_socket_path_for,
};
use shoal_protocol::model::{CheckStatus, OnAgentFailure, parse_duration};
use shoal_types::{ConnectionPlacement, PATIENCE_KEY, PATIENCE_WANTED, PLACEMENT_KEY, parse_patience};
use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

/// Environment variable with the token for agents that require one over TCP.
const TOKEN_VARIABLE: &str = "SHOAL_HTTP_TOKEN";

/// Flags for the agent's address and the output format.
#[derive(Debug, Clone, clap::Args)]
pub(in crate::cli) struct Common {
    /// The agent's socket, or tcp://HOST:PORT [default: $SHOAL_SOCKET, or the socket of the user's agent]
    #[arg(long, value_name = "PATH")]
    pub(in crate::cli) socket: Option<OsString>,

    /// Rejected with a hint: the token is read only from `SHOAL_HTTP_TOKEN`
    #[arg(long, value_name = "TOKEN", hide = true)]
    pub(in crate::cli) http_token: Option<String>,

    /// Output format [default: table, but json for `shoal watch`]
    #[arg(long, value_enum, value_name = "FORMAT")]
    pub(in crate::cli) format: Option<OutputFormat>,

    /// Print only results and errors, no confirmations or notes
    #[arg(short, long)]
    pub(in crate::cli) quiet: bool,
}

impl Common {
    /// Creates the client for the selected agent and sets the output format. Its lookups are not recorded as
    /// lookups of a caller, because most commands only show services.
    pub(in crate::cli) fn client(&self, output: &mut Output<'_>) -> Result<Client, CliFailure> {
        output.set(self.format.unwrap_or(OutputFormat::Table), self.quiet);
        let client = match &self.socket {
            Some(socket) => Client::connect(socket),
            None => Client::connect_default(),
        };
        if self.http_token.is_some() {
            return Err(CliFailure::usage(
                "--http-token is not accepted: every user of this host can read the arguments of a running command. \
                 Set the environment variable SHOAL_HTTP_TOKEN instead",
            ));
        }
        let client = match std::env::var(TOKEN_VARIABLE) {
            Ok(token) if token.trim().contains('\n') => {
                return Err(CliFailure::usage(format!(
                    "{TOKEN_VARIABLE} has several lines: expected one secret"
                )));
            }
            Ok(token) if !token.is_empty() => client.and_then(|c| c.with_token(&token)),
            _ => client,
        };
        let client =
            client.map_err(|e| CliFailure::usage(e.to_string()))?.with_purpose(LookupPurpose::Monitor);
        output.agent = Some(client.clone());
        Ok(client)
    }

    /// Like [`Self::client`], for a command that changes nothing. It falls back on the system's agent if no socket was named and
    /// this user runs no agent.
    pub(in crate::cli) fn reader(&self, output: &mut Output<'_>) -> Result<Client, CliFailure> {
        let (own, system) = (default_socket_path(), default_socket_path_for(|_| None, 0));
        let is_named =
            self.socket.is_some() || std::env::var_os("SHOAL_SOCKET").is_some_and(|path| !path.is_empty());
        if is_named || !falls_back(&own, &system) {
            return self.client(output);
        }
        let is_first = output.agent.is_none();
        let client = Self { socket: Some(system.into()), ..self.clone() }.client(output)?;
        if is_first {
            output.note(format_args!(
                "this user runs no agent; asking the system's agent at {}",
                client.address()
            ));
        }
        Ok(client)
    }
}

/// Whether only the system has a socket. An agent that exits removes its socket, so one that refuses connections belongs
/// to a crashed agent, whose cluster may differ from the system's.
fn falls_back(own: &Path, system: &Path) -> bool {
    system.exists() && own.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound)
}

pub(in crate::cli) fn duration(text: &str) -> Result<Duration, String> {
    match parse_duration(text) {
        Some(duration) if !duration.is_zero() => Ok(duration),
        _ => Err("expected a duration above zero, such as 10s, 1m30s or 500ms".to_owned()),
    }
}

pub(in crate::cli) fn duration_or_zero(text: &str) -> Result<Duration, &'static str> {
    parse_duration(text).ok_or("expected a duration such as 10s, 1m30s or 500ms")
}

pub(in crate::cli) fn status() -> impl TypedValueParser<Value = CheckStatus> {
    PossibleValuesParser::new(["passing", "warning", "critical"])
        .map(|word| CheckStatus::from_word(&word).expect("the parser accepts only valid statuses"))
}

pub(in crate::cli) fn placement() -> impl TypedValueParser<Value = ConnectionPlacement> {
    PossibleValuesParser::new(ConnectionPlacement::ALL.map(ConnectionPlacement::as_str))
        .map(|word| ConnectionPlacement::parse(&word).expect("the parser accepts only valid words"))
}

pub(in crate::cli) fn patience(text: &str) -> Result<Duration, String> {
    parse_patience(text).ok_or_else(|| format!("expected {PATIENCE_WANTED}"))
}

fn on_agent_failure() -> impl TypedValueParser<Value = OnAgentFailure> {
    PossibleValuesParser::new(["verify", "critical"])
        .map(|word| OnAgentFailure::parse(&word).expect("the parser accepts only valid words"))
}

pub(in crate::cli) fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}

/// Flags that describe a service instance.
#[derive(Debug, Clone, Default, clap::Args)]
pub(in crate::cli) struct Definition {
    /// Instance ID, unique on this host [default: NAME]
    #[arg(long)]
    pub(in crate::cli) id: Option<String>,

    /// IP address or host name of the instance [default: the node's address]
    #[arg(long)]
    pub(in crate::cli) address: Option<String>,

    /// Port of the instance
    #[arg(long)]
    pub(in crate::cli) port: Option<u16>,

    /// Tag; repeatable
    #[arg(long = "tag", value_name = "TAG")]
    pub(in crate::cli) tags: Vec<String>,

    /// Metadata; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    pub(in crate::cli) meta: Vec<(String, String)>,

    /// Share of traffic relative to other instances [default: 1]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub(in crate::cli) weight: Option<u16>,

    /// Failover priority; lookups prefer lower numbers, so a value above 0 makes the instance a standby [default: 0]
    #[arg(long)]
    pub(in crate::cli) priority: Option<u16>,

    /// Return every instance of this service in lookups, regardless of zone and priority
    #[arg(long)]
    pub(in crate::cli) all_instances: bool,

    /// Return an instance of this service only while it is the only one that passes, as for the primary of a
    /// database; implies `--on-agent-failure critical`
    #[arg(long)]
    pub(in crate::cli) single_writer: bool,

    /// How proxies place the connections to this service [default: together for port 3306, 5432 or 6432, otherwise spread]
    #[arg(long, value_name = "HOW", value_parser = placement())]
    pub(in crate::cli) placement: Option<ConnectionPlacement>,

    /// Make proxies wait this much longer before they reset a connection, for long transactions [default: 0s]
    #[arg(long, value_name = "DURATION", value_parser = patience)]
    pub(in crate::cli) patience: Option<Duration>,

    /// Deregister the instance once a check has been critical for this long (minimum 1m) [default: never]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(in crate::cli) deregister_after: Option<Duration>,

    /// What happens if this host's agent fails: `verify` keeps the instance usable while its server
    /// responds, and `critical` excludes it from lookups [default: verify]
    #[arg(long, value_name = "ACTION", value_parser = on_agent_failure())]
    pub(in crate::cli) on_agent_failure: Option<OnAgentFailure>,
}

impl Definition {
    /// Whether any flag except `--id` was given.
    pub(in crate::cli) fn is_given(&self) -> bool {
        self.address.is_some()
            || self.port.is_some()
            || self.weight.is_some()
            || self.priority.is_some()
            || self.all_instances
            || self.single_writer
            || self.placement.is_some()
            || self.patience.is_some()
            || self.deregister_after.is_some()
            || self.on_agent_failure.is_some()
            || !self.tags.is_empty()
            || !self.meta.is_empty()
    }

    /// Returns the described instance of service `name`.
    pub(in crate::cli) fn service(self, name: &str) -> Service {
        let mut service = Service::new(name);
        if let Some(id) = self.id {
            service = service.id(id);
        }
        if let Some(address) = self.address {
            service = service.address(address);
        }
        if let Some(port) = self.port {
            service = service.port(port);
        }
        if let Some(priority) = self.priority {
            service = service.priority(priority);
        }
        if self.all_instances {
            service = service.all_instances();
        }
        if self.single_writer {
            service = service.single_writer();
        }
        if let Some(weight) = self.weight {
            service = service.weight(weight);
        }
        if let Some(after) = self.deregister_after {
            service = service.deregister_after(after);
        }
        if let Some(value) = self.on_agent_failure {
            service = service.on_agent_failure(value);
        }
        service = self.tags.into_iter().fold(service, Service::tag);
        service = self.meta.into_iter().fold(service, |service, (key, value)| service.meta(key, value));
        if let Some(placement) = self.placement {
            service = service.meta(PLACEMENT_KEY, placement.as_str());
        }
        if let Some(patience) = self.patience {
            service = service.meta(PATIENCE_KEY, shoal::client::format_duration(patience));
        }
        service
    }
}

/// Flags for checks that the agent runs.
#[derive(Debug, Clone, Default, clap::Args)]
pub(in crate::cli) struct CheckFlags {
    /// Add an HTTP health check, which passes if a GET returns a 2xx status; repeatable
    #[arg(long, value_name = "URL")]
    check_http: Vec<String>,

    /// Add a TCP health check, which passes if the port accepts a connection; repeatable
    #[arg(long, value_name = "HOST:PORT")]
    check_tcp: Vec<String>,

    /// Add a health check that uses the gRPC health checking protocol; repeatable
    #[arg(long, value_name = "HOST:PORT[/SERVICE]")]
    check_grpc: Vec<String>,

    /// Add a health check that runs a shell command: passes only with exit status 0; repeatable
    #[arg(long, value_name = "COMMAND")]
    check_script: Vec<String>,

    /// How often to run each check [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    interval: Option<Duration>,

    /// Timeout for each run of a check
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    timeout: Option<Duration>,
}

impl CheckFlags {
    /// Returns the described checks. Fails if there are only settings for them.
    pub(in crate::cli) fn specs(&self) -> Result<Vec<CheckSpec>, CliFailure> {
        let http = self.check_http.iter().map(CheckSpec::http);
        let tcp = self.check_tcp.iter().map(CheckSpec::tcp);
        let grpc = self.check_grpc.iter().map(CheckSpec::grpc);
        let script = self.check_script.iter().map(|command| CheckSpec::script(without_warning(command)));
        let timed = |check: CheckSpec| {
            let check = self.interval.map_or(check.clone(), |interval| check.interval(interval));
            self.timeout.map_or(check.clone(), |timeout| check.timeout(timeout))
        };
        let checks: Vec<CheckSpec> = http.chain(tcp).chain(grpc).chain(script).map(timed).collect();
        if checks.is_empty() && (self.interval.is_some() || self.timeout.is_some()) {
            return Err(CliFailure::usage(
                "--interval and --timeout need a check: expected --check-http, --check-tcp, ...",
            ));
        }
        Ok(checks)
    }
}

/// The agent takes status 1 for a warning, as Consul and Nagios do, but most programs fail with it. Changing the command instead of the
/// check's definition also works with an older agent.
fn without_warning(command: &str) -> String {
    let quoted = command.replace('\'', r"'\''");
    // A shell that stayed with the command among its arguments would be found by `pgrep -f`.
    let wrapper = r#"(eval "$_CHECK"); s=$?; [ $s != 1 ] || { echo " exit status 1"; s=2; }; exit $s"#;
    format!("_CHECK='{quoted}' exec /bin/sh -c '{wrapper}'")
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::fmt::friendly::SpanParser;
    use proptest::prelude::*;

    #[test]
    fn script_runs_as_it_is_and_never_exits_with_the_status_of_a_warning() {
        let run = |script: &str| std::process::Command::new("/bin/sh").args(["-c", script]).output().unwrap();
        for script in [
            "",
            "false",
            "exit 3",
            "exec false",
            "echo \"it's\" '$0' # )",
            "cat <<E\n'\nE\nexit 1",
            "set -e; false; true",
        ] {
            let (plain, wrapped) = (run(script), run(&without_warning(script)));
            let expected = plain.status.code().map(|status| if status == 1 { 2 } else { status });
            assert!(
                wrapped.status.code() == expected && wrapped.stdout.starts_with(&plain.stdout),
                "{script}: {wrapped:?}"
            );
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn script_is_not_among_the_arguments_of_its_shell() {
        let script = without_warning("exec grep -c needle /proc/$$/cmdline");
        let output = std::process::Command::new("/bin/sh").args(["-c", &script]).output().unwrap();
        assert!(output.stdout.starts_with(b"0\n"), "{output:?}");
    }

    #[test]
    fn flags_accept_both_notations_of_durations() {
        for (text, seconds) in [("0", 0), ("1.5h30m", 7_200), ("1m 30s", 90), ("2 minutes", 120)] {
            assert_eq!(duration_or_zero(text), Ok(Duration::from_secs(seconds)), "{text}");
            assert_eq!(duration(text).ok(), (seconds > 0).then(|| Duration::from_secs(seconds)), "{text}");
        }
    }

    proptest! {
        #![proptest_config(shoal_testkit::cases(2048))]

        /// Where both notations accept a text, this also shows that they agree on its value.
        #[test]
        fn flags_and_settings_accept_the_union_of_both_notations(
            text in r"[+-]?(0|([0-9]{0,4}([.,][0-9]{0,11})?(ns|us|µs|μs|ms|s|m|h| ?min| ?hours|d)(, | )?){1,3})"
        ) {
            let friendly = SpanParser::new().parse_unsigned_duration(&text).ok();
            let go = shoal::client::parse_duration(&text);
            let parsed = parse_duration(&text);
            prop_assert_eq!(parsed.is_some(), friendly.is_some() || go.is_some());
            for expected in friendly.into_iter().chain(go) {
                prop_assert_eq!(parsed, Some(expected));
            }
            prop_assert_eq!(duration_or_zero(&text).ok(), parsed);
            prop_assert_eq!(duration(&text).ok(), parsed.filter(|parsed| !parsed.is_zero()));
        }
    }

    #[test]
    fn own_agent_takes_precedence_over_the_systems() {
        let directory = tempfile::tempdir().unwrap();
        let [own, system] = ["own", "system"].map(|name| directory.path().join(name));
        assert!(!falls_back(&own, &system));
        let _system = std::os::unix::net::UnixListener::bind(&system).unwrap();
        assert!(falls_back(&own, &system));
        let agent = std::os::unix::net::UnixListener::bind(&own).unwrap();
        assert!(!falls_back(&own, &system));
        drop(agent);
        assert!(!falls_back(&own, &system), "the agent has crashed");
    }
}
