//! `watch`: prints each change as a line, and runs a command for each batch of changes.

use super::Exit;
use super::link::ClusterFlag;
use super::support::args::{self, Common};
use super::support::change_text::{describe, describe_instance, describe_rerouted, is_redundant};
use super::support::service_name;
use crate::console::failure::CliFailure;
use crate::console::output::{Output, OutputFormat};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use shoal::client::{Client, LookupPurpose, WatchEvent};
use shoal::follow::command_run::{CommandRun, ShellCommand};
use shoal::follow::debounce::Debounce;
use shoal::follow::exit::describe_exit;
use shoal_protocol::model::visible_json;
use shoal_types::api::{ChangeEvent, RoutingEvent, SnapshotEvent, read_or_default};
use std::future::pending;
use std::io;
use std::process::ExitStatus;
use std::time::Duration;
use tokio::sync::mpsc;

/// Maximum number of lines in a waiting batch. Later lines are counted, but not passed to the command.
const BATCH_LINES_MAX: usize = 10_000;
/// Maximum size of a waiting batch in bytes. The first line is kept even if it is larger.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// Pause after a failed lookup.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The kind of line that says that lookups return something else, although no instance has changed.
const RANKS_CHANGED: &str = "ranks-changed";

/// The event with the instances that lookups treat differently. Scripts do not expect it, so they must ask for it.
const ROUTING_CHANGED: &str = "routing-changed";

/// Flags of `shoal watch`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Prints changes as JSON by default, or as text with --format table.\n\n\
    Each change has the fields subject, text and event (more specific than kind; see docs/reference/history.md).\n\
    For instance and check changes, the routing field shows whether lookups on this host return the\n\
    instance, and explains any exclusion.\n\n\
    Each line has the fields index and kind, plus member, instance or check depending on the kind:\n\
    member-*         a node joined, changed status or left: name, address, status, generation\n\
    instance-*       an instance was added, changed or removed: node, address, port, status, service,\n\
    \x20           checks\n\
    check-*          a check changed status: id, status, output, service_id\n\
    ranks-changed    with NAME: lookups now prefer other instances although no instance has changed,\n\
    \x20           for example because a host stopped responding or this host's zone changed\n\
    routing-changed  with --routing: lookups now return or exclude these instances, although their\n\
    \x20           health is unchanged, for example because another instance has failed\n\
    snapshot         the full state (members, instances): printed first with --snapshot, and whenever\n\
    \x20           changes were missed, for example after an agent restart\n\n\
    CMD runs in /bin/sh, with the batch's lines on standard input and these environment variables:\n\
    SHOAL_SERVICE  NAME, if given\n\
    SHOAL_INDEX    the index of the last change in the batch\n\
    SHOAL_CHANGES  the number of changes; standard input holds at most the first 10,000\n\
    SHOAL_SOCKET   the agent's address\n\n\
    Runs of CMD never overlap: changes that arrive during a run form the next batch. If CMD fails, its\n\
    exit status is printed and the watch continues. SIGINT, SIGTERM and SIGHUP are forwarded to a\n\
    running CMD; the watch then waits for it and exits with status 0. A second signal kills CMD.\n\n\
    To keep a file up to date, use `shoal render` instead.\n\n\
    Examples:\n  shoal watch web\n  shoal watch web -q --exec 'systemctl reload my-app'\n  \
    shoal watch -q --debounce 1s --max-wait 10s --exec 'jq -r .kind | sort -u | mail -s changes ops'")]
pub(crate) struct Watch {
    /// Watch only this service
    name: Option<String>,

    /// Run this command for each batch of changes
    #[arg(long, value_name = "CMD")]
    exec: Option<String>,

    /// Delay CMD until nothing has changed for this long [default: 200ms]
    #[arg(long, value_name = "DURATION", value_parser = args::duration, requires = "exec")]
    debounce: Option<Duration>,

    /// Maximum time to collect a batch of changes before running CMD [default: 2s]
    #[arg(long, value_name = "DURATION", value_parser = args::duration, requires = "exec")]
    max_wait: Option<Duration>,

    /// Print the current state first
    #[arg(long)]
    snapshot: bool,

    /// Also print routing-changed lines, as --format table always does
    #[arg(long)]
    routing: bool,

    /// Exit after this many changes
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,

    #[command(flatten)]
    elsewhere: ClusterFlag,

    #[command(flatten)]
    common: Common,
}

fn snapshot_line(mut snapshot: Value) -> Value {
    if let Value::Object(fields) = &mut snapshot {
        fields.insert("kind".to_owned(), "snapshot".into());
    }
    snapshot
}

type SignalReceiver = mpsc::UnboundedReceiver<Signal>;

pub(super) async fn watch(args: Watch, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.elsewhere.client(&args.common, args.name.as_deref(), output).await?;
    // Without a command to wait for, the default action of the signals is right.
    let signals = match &args.exec {
        Some(_) => Some(
            crate::console::signals::signals()
                .map_err(|e| CliFailure::no(format!("cannot receive signals: {e}")))?,
        ),
        None => None,
    };
    if let Some(name) = &args.name
        && let Ok(Some(hint)) = service_name::guess(&client, name).await
    {
        output.note(format_args!("no service {name:?} is registered yet{hint}"));
    }
    let is_view = args.exec.is_none() && args.common.format == Some(OutputFormat::Table);
    let purpose = if is_view { LookupPurpose::Monitor } else { LookupPurpose::Call };
    let client = client.with_purpose(purpose);
    let anywhere = args.elsewhere.failing_over(&args.common, output)?.zip(args.name.clone());
    follow(
        args,
        (&client, anywhere.map(|(client, name)| failovers(client.with_purpose(purpose), name))),
        signals,
        output,
    )
    .await
}

/// Reports when the instances change that lookups in any cluster return. A stream of events stays with one cluster.
fn failovers(anywhere: Client, service: String) -> mpsc::Receiver<WatchEvent> {
    let (sender, events) = mpsc::channel(1);
    tokio::spawn(async move {
        let (mut last, mut known) = (None, 0);
        while !sender.is_closed() {
            let Ok((groups, index)) = anywhere.endpoints_after(known, &service).await else {
                // The stream of events reports the outage.
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            };
            known = index;
            if last.replace(groups.clone()).is_some_and(|last| last != groups) {
                let data = json!({"index": 0, "service": service});
                // If the channel is full, the event in it stands for this one too.
                drop(sender.try_send(WatchEvent::Other { event: RANKS_CHANGED.to_owned(), data }));
            }
        }
    });
    events
}

async fn follow(
    args: Watch,
    (client, mut failovers): (&Client, Option<mpsc::Receiver<WatchEvent>>),
    mut signals: Option<SignalReceiver>,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    let for_people = args.common.format == Some(OutputFormat::Table);
    let mut events = client.watch_with_routing(args.name.as_deref()).await?;
    let mut runner = args.exec.map(|command| {
        let debounce = Debounce::new(
            args.debounce.unwrap_or(Duration::from_millis(200)),
            args.max_wait.unwrap_or(Duration::from_secs(2)),
        );
        BatchRunner::new(command, args.name, client.address().to_string(), debounce)
    });
    // With --exec, -q also suppresses the lines.
    let prints = runner.is_none() || !output.is_quiet();
    let mut left = args.count;
    let mut begun = false;
    loop {
        let ended = left == Some(0);
        if ended && runner.as_ref().is_none_or(BatchRunner::is_idle) {
            return Ok(Exit::Done);
        }
        let event = tokio::select! {
            event = events.next(), if !ended => event,
            Some(event) = async { failovers.as_mut()?.recv().await }, if !ended => Some(Ok(event)),
            status = step(&mut runner) => {
                if let Some(status) = status.map_err(|e| CliFailure::no(format!("cannot run /bin/sh: {e}")))? {
                    report_failure(status, output);
                }
                continue;
            }
            signal = next_signal(&mut signals) => {
                if let Some(runner) = runner {
                    runner.stop(signal, &mut signals, output).await?;
                }
                return Ok(Exit::Done);
            }
        };
        let Some(event) = event else { return Ok(Exit::No) };
        let index_of = |data: &Value| read_or_default::<ChangeEvent>(data).index;
        let (index, line): (u64, Value) = match event? {
            WatchEvent::Snapshot(snapshot) => {
                // A later snapshot replaces changes that were missed, so it is always printed.
                if !std::mem::replace(&mut begun, true) && !args.snapshot {
                    continue;
                }
                // Only the stream for people begins without the whole catalog.
                if for_people && client.status().await.is_ok() {
                    super::status::note_if_catching_up(client, output);
                }
                (snapshot.index, snapshot_line(snapshot.raw))
            }
            WatchEvent::Change(change) => (change.index, change.raw),
            WatchEvent::Other { event, data } if event == RANKS_CHANGED => {
                let ChangeEvent { index, service, .. }: ChangeEvent = read_or_default(&data);
                (index, json!({"index": index, "kind": event, "service": service}))
            }
            WatchEvent::Other { event, mut data }
                if event == ROUTING_CHANGED && args.routing && !for_people =>
            {
                data["kind"] = event.into();
                (index_of(&data), data)
            }
            WatchEvent::Other { event, data } if event == ROUTING_CHANGED => {
                let data: RoutingEvent = read_or_default(&data);
                for text in describe_rerouted(&data).into_iter().filter(|_| prints && for_people) {
                    output.line(time_of(data.at_unix_ms) + &text)?;
                }
                output.flush()?;
                continue;
            }
            WatchEvent::Other { event, data } => (index_of(&data), json!({"kind": event, "data": data})),
            WatchEvent::Interrupted(error) => {
                output.note(format_args!("{error}; waiting for the agent"));
                continue;
            }
            WatchEvent::Resumed => {
                output.note("the agent is back");
                continue;
            }
            _ => continue,
        };
        let text = (prints && for_people).then(|| as_text(&line));
        let is_shown = !(for_people && is_redundant(&read_or_default(&line)));
        let line = visible_json(&line.to_string()).into_owned();
        if prints && is_shown {
            output.line(text.as_ref().unwrap_or(&line))?;
            output.flush()?;
        }
        if let Some(runner) = &mut runner {
            runner.add(index, &line);
        }
        left = left.map(|left| left - 1);
    }
}

/// Describes a change with its time, or the instances of a snapshot.
fn as_text(line: &Value) -> String {
    let change: ChangeEvent = read_or_default(line);
    if change.kind == "snapshot" {
        let SnapshotEvent { members, instances } = read_or_default(line);
        let head = format!("snapshot: {} members, {} instances", members.len(), instances.len());
        let instances = instances.iter().filter_map(describe_instance);
        return instances.fold(head, |text, instance| format!("{text}\n  {instance}"));
    }
    if change.kind == RANKS_CHANGED {
        return time_of(Some(super::support::status_age::unix_ms())) + "lookups prefer other instances";
    }
    time_of(change.at_unix_ms) + &describe(&change).0
}

fn time_of(unix_ms: Option<u64>) -> String {
    let at = unix_ms.and_then(|ms| jiff::Timestamp::from_second(i64::try_from(ms / 1_000).ok()?).ok());
    at.map_or_else(String::new, |at| format!("{at}  "))
}

/// Reports a failed command, also with `-q`.
fn report_failure(status: ExitStatus, output: &mut Output<'_>) {
    if !status.success() {
        output.error(format_args!("the command of --exec failed: {}", describe_exit(status)));
    }
}

async fn step(runner: &mut Option<BatchRunner>) -> io::Result<Option<ExitStatus>> {
    match runner {
        Some(runner) => runner.step().await,
        None => pending().await,
    }
}

async fn next_signal(signals: &mut Option<SignalReceiver>) -> Signal {
    match signals {
        Some(signals) => match signals.recv().await {
            Some(signal) => signal,
            None => pending().await,
        },
        None => pending().await,
    }
}

/// Collects lines into batches and runs the command for each batch, one run at a time.
struct BatchRunner {
    command: String,
    service: Option<String>,
    /// The address of the agent.
    socket: String,
    debounce: Debounce,
    lines: String,
    /// Number of lines in `lines`. It is less than `changes` if the batch is full.
    kept: usize,
    /// Number of changes in the batch.
    changes: usize,
    index: u64,
    running: Option<CommandRun>,
}

impl BatchRunner {
    fn new(command: String, service: Option<String>, socket: String, debounce: Debounce) -> Self {
        let lines = String::new();
        Self { command, service, socket, debounce, lines, kept: 0, changes: 0, index: 0, running: None }
    }

    fn is_idle(&self) -> bool {
        self.changes == 0 && self.running.is_none()
    }

    fn add(&mut self, index: u64, line: &str) {
        self.debounce.touch();
        self.index = index;
        // After the first line that did not fit, no shorter one is added, so that the lines have no gaps.
        let has_room = self.kept < BATCH_LINES_MAX && self.lines.len() + line.len() < BATCH_BYTES_MAX;
        if self.changes == 0 || (self.kept == self.changes && has_room) {
            self.lines.push_str(line);
            self.lines.push('\n');
            self.kept += 1;
        }
        self.changes += 1;
    }

    /// Waits until a run ends and returns its status, or until the next run is due and starts it.
    /// Cancel-safe.
    async fn step(&mut self) -> io::Result<Option<ExitStatus>> {
        if let Some(run) = &mut self.running {
            let status = run.ended().await?;
            self.running = None;
            return Ok(Some(status));
        }
        self.debounce.ready().await;
        self.start()?;
        Ok(None)
    }

    fn start(&mut self) -> io::Result<()> {
        let input = std::mem::take(&mut self.lines).into_bytes();
        let command = ShellCommand::new(&self.command)
            .env("SHOAL_CHANGES", Some(self.changes.to_string()))
            .env("SHOAL_INDEX", Some(self.index.to_string()))
            .env("SHOAL_SOCKET", Some(&self.socket))
            .env("SHOAL_SERVICE", self.service.as_ref());
        (self.kept, self.changes) = (0, 0);
        self.debounce.clear();
        self.running = Some(command.start(input)?);
        Ok(())
    }

    /// Forwards `signal` to the running command and waits for its end. Another signal kills the command.
    async fn stop(
        mut self,
        signal: Signal,
        signals: &mut Option<SignalReceiver>,
        output: &mut Output<'_>,
    ) -> Result<(), CliFailure> {
        if self.changes > 0 {
            output.note(format_args!("{} changes were not passed to the command", self.changes));
        }
        let Some(mut run) = self.running.take() else { return Ok(()) };
        run.signal(signal);
        loop {
            tokio::select! {
                status = run.ended() => {
                    let status = status.map_err(|e| CliFailure::no(format!("cannot wait for the command: {e}")))?;
                    report_failure(status, output);
                    return Ok(());
                }
                _ = next_signal(signals) => run.signal(Signal::SIGKILL),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use shoal::agent::testing::{Script, TestAgent};
    use std::path::Path;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        watch: Watch,
    }

    fn change(index: u64) -> String {
        format!("id: {index}\nevent: change\ndata: {{\"index\":{index},\"kind\":\"check\"}}\n\n")
    }

    async fn run(agent: &TestAgent, line: &[&str], signals: Option<SignalReceiver>) -> (Exit, String) {
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let mut output = Output::new(&mut out, &mut err);
        let args = Line::try_parse_from([&["watch"], line].concat()).expect("valid flags").watch;
        let client = Client::connect(agent.socket()).expect("a path");
        let exit = follow(args, (&client, None), signals, &mut output).await.expect("watches");
        (exit, String::from_utf8(err).expect("text"))
    }

    async fn appears(path: &Path) {
        while !path.exists() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test]
    async fn reports_a_failed_command_and_runs_it_for_the_next_batch() {
        let agent = TestAgent::start();
        agent.script_watches([Script::Broken(change(7) + &change(8)), Script::Open(change(9))]);
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("runs");
        let command =
            format!("echo \"${{SHOAL_SERVICE-none}} $SHOAL_INDEX $(wc -l)\" >> {}; exit 3", file.display());
        // Shorter than the pause before the client opens a broken stream again.
        let line = ["--count", "3", "--debounce", "10ms", "--exec", &command];
        let (exit, err) = run(&agent, &line, None).await;
        assert_eq!(exit, Exit::Done);
        let failures = err.matches("the command of --exec failed: exit code 3").count();
        let text = std::fs::read_to_string(&file).expect("it ran");
        let runs: Vec<Vec<&str>> = text.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(failures, runs.len(), "{err}");
        let lines: usize = runs.iter().map(|run| run[2].parse::<usize>().expect("a number")).sum();
        assert_eq!((lines, runs.last().expect("some")[..2].to_vec()), (3, vec!["none", "9"]));
    }

    #[test]
    fn table_format_prints_changes_as_text_with_their_time() {
        let change = json!({"index": 7, "at_unix_ms": 1_700_000_000_500_u64, "kind": "member-changed", "node": "n2",
            "event": "member-failed", "subject": "n2", "text": "failed", "member": {"status": "failed"}});
        assert_eq!(as_text(&change), "2023-11-14T22:13:20Z  n2 failed");
        let snapshot =
            json!({"kind": "snapshot", "members": [{"name": "n1"}, {"name": "n2"}], "instances": []});
        assert_eq!(as_text(&snapshot), "snapshot: 2 members, 0 instances");
    }

    #[tokio::test]
    async fn forwards_a_signal_and_ends_after_the_run() {
        let agent = TestAgent::start();
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (begun, ended) = (directory.path().join("begun"), directory.path().join("ended"));
        let (begun_at, ended_at) = (begun.display(), ended.display());
        let command =
            format!("trap 'touch {ended_at}; exit 0' TERM; touch {begun_at}; while :; do sleep 0.01; done");
        let (signal, signals) = mpsc::unbounded_channel();
        let line = ["-q", "--snapshot", "--debounce", "1ms", "--exec", &command];
        let stop = async {
            appears(&begun).await;
            signal.send(Signal::SIGTERM).expect("the watch listens");
        };
        let ((exit, err), ()) = tokio::join!(run(&agent, &line, Some(signals)), stop);
        assert_eq!((exit, err.as_str(), ended.exists()), (Exit::Done, "", true));
    }

    #[tokio::test]
    async fn second_signal_kills_the_command() {
        let agent = TestAgent::start();
        let directory = tempfile::tempdir().expect("a temporary directory");
        let begun = directory.path().join("begun");
        let command = format!("trap '' INT TERM; touch {}; sleep 300; exit 0", begun.display());
        let (signal, signals) = mpsc::unbounded_channel();
        let line = ["-q", "--snapshot", "--debounce", "1ms", "--exec", &command];
        let stop = async {
            appears(&begun).await;
            signal.send(Signal::SIGTERM).expect("the watch listens");
            signal.send(Signal::SIGTERM).expect("the watch listens");
        };
        let ((exit, err), ()) = tokio::join!(run(&agent, &line, Some(signals)), stop);
        assert_eq!(exit, Exit::Done);
        assert!(err.contains("SIGKILL"), "{err}");
    }

    #[tokio::test(start_paused = true)]
    async fn limits_a_batch_to_10000_lines_and_counts_all_changes() {
        let debounce = Debounce::new(Duration::from_secs(1), Duration::from_secs(1));
        let mut runner = BatchRunner::new(String::new(), None, String::new(), debounce);
        let huge = "x".repeat(BATCH_BYTES_MAX);
        runner.add(1, &huge);
        runner.add(2, "second");
        assert_eq!((runner.kept, runner.changes, runner.index), (1, 2, 2));
        (runner.lines, runner.kept, runner.changes) = (String::new(), 0, 0);
        for index in 0..20_000 {
            runner.add(index, "line");
        }
        assert_eq!((runner.kept, runner.changes), (BATCH_LINES_MAX, 20_000));
    }
}
