//! `shoal run NAME -- CMD`: keeps a service registered while a command runs.
//!
//! This module starts the command, drains its instance at the first signal to stop, and deregisters it when the command
//! ends. Meanwhile [`Hold`] keeps the instance registered. Errors of the agent never stop the command, and the
//! command's exit code is the result.
//!
//! To a supervisor, this process should look like the command itself. `tests/commands/transparency.rs` compares the two, and
//! lists the intended differences. `tests/system/transparency` does the same with real servers.

mod job;
#[cfg(target_os = "linux")]
mod notify;
#[cfg(target_os = "linux")]
mod notify_socket;
mod signals;
mod steps;

pub(in crate::cli) use signals::{SignalInbox, stop_signal};
pub(in crate::cli) use steps::run_step;

use crate::cli::Exit;
use crate::cli::run::Heartbeat;
use crate::cli::run::hold::{CommandEnd, Hold};
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use futures_util::future::LocalBoxFuture;
use job::ChildJob;
use nix::sys::signal::Signal;
use shoal::client::Client;
use shoal::follow::exit::describe_exit;
use shoal::host::os;
use signals::CommandSignal;
use std::collections::BTreeSet;
use std::os::unix::process::ExitStatusExt;
use std::pin::pin;
use std::process::ExitStatus;
use steps::Reaper;
use tokio::sync::mpsc;

/// How far a request to stop has come.
enum StopPhase<'a> {
    NotAsked,
    /// The instance is out of lookups, and the command gets `signal` when the drain is over.
    Draining {
        signal: Signal,
        over: LocalBoxFuture<'a, ()>,
    },
    /// The command has been told to stop.
    Stopping,
}

impl StopPhase<'_> {
    /// Returns the signal that began a drain, at its end. It is cancel-safe.
    async fn drained(&mut self) -> Signal {
        let Self::Draining { signal, over } = self else { return std::future::pending().await };
        let signal = *signal;
        over.await;
        *self = Self::Stopping;
        signal
    }
}

/// Runs the command until it ends, and keeps the instance registered meanwhile.
pub(in crate::cli) async fn run_command(
    args: Heartbeat,
    client: &Client,
    mut signals: SignalInbox,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    let program = args.command.first().expect("a command was given").to_string_lossy().into_owned();
    // Register first, so that the command does not start if the agent refuses the registration.
    let held = Hold::start(&args, client.clone(), output).await?;
    #[cfg(target_os = "linux")]
    let relay = notify::NotifyRelay::start(output);
    #[cfg(target_os = "linux")]
    let notify_socket = relay.as_ref().map(|relay| ("NOTIFY_SOCKET", relay.variable()));
    #[cfg(not(target_os = "linux"))]
    let notify_socket = None;
    let variables = notify_socket.into_iter().chain(held.socket_variable()).collect();
    let mut job = match ChildJob::start(&args.command, variables) {
        Ok(job) => job,
        Err(error) => {
            let (message, code) = steps::start_failure(&program, &error);
            held.release(CommandEnd::Crashed, None, &message, output).await;
            output.error(message);
            return Ok(Exit::Command(code));
        }
    };
    signals.handle_ignored();
    #[cfg(target_os = "linux")]
    if let Some(relay) = &relay {
        relay.relay_for(job.id());
    }
    let (note, mut notes) = mpsc::unbounded_channel();
    let mut received = BTreeSet::new();
    let (mut phase, mut reaper) = (StopPhase::NotAsked, None);
    let ended = {
        let mut keeping = pin!(held.keep(note));
        let ended = loop {
            tokio::select! {
                ended = job.ended() => break ended,
                signal = phase.drained() => stop_command(&mut job, signal, args.stop_signal, &signals),
                signal = signals.next() => {
                    received.insert(signal.number());
                    match signal {
                        CommandSignal::Named(signal) if asks_to_stop(signal, args.stop_signal) => match phase {
                            StopPhase::NotAsked => {
                                reaper = Reaper::start(job.id());
                                phase = StopPhase::Draining { signal, over: held.begin_drain(signal, output).await };
                            }
                            StopPhase::Draining { .. } | StopPhase::Stopping => stop_command(&mut job, signal, None, &signals),
                        },
                        _ => job.forward(signal),
                    }
                }
                Some(note) = notes.recv() => output.note(note),
                never = &mut keeping => match never {},
            }
        };
        if let Some(reaper) = reaper {
            reaper.dismiss().await;
        }
        ended
    };
    let how = ended.as_ref().map_or_else(ToString::to_string, |status| describe_exit(*status));
    // systemd signals both processes, and the command may react first.
    while let Some(signal) = signals.try_next() {
        received.insert(signal.number());
    }
    let end = match &ended {
        Ok(_) if !matches!(phase, StopPhase::NotAsked) => CommandEnd::Intended,
        Ok(status) => end_of(exit_code(*status), &received),
        Err(_) => CommandEnd::Crashed,
    };
    held.release(end, ended.as_ref().ok().copied(), &format!("its process stopped: {how}"), output).await;
    let status = ended.map_err(|e| CliFailure::no(format!("cannot wait for {program}: {e}")))?;
    Ok(Exit::Command(exit_code(status)))
}

/// The command's own stop signal counts too, because it would otherwise stop the command without a drain.
fn asks_to_stop(signal: Signal, stop_signal: Option<Signal>) -> bool {
    matches!(signal, Signal::SIGINT | Signal::SIGTERM) || Some(signal) == stop_signal
}

/// Passes on the `received` request to stop, as `stop_signal` if there is one.
fn stop_command(job: &mut ChildJob, received: Signal, stop_signal: Option<Signal>, signals: &SignalInbox) {
    let signal = stop_signal.unwrap_or(received);
    // A script's background job ignores SIGINT. A drain is final, so that command would run on outside lookups.
    if signals.was_ignored(signal) && os::ignored_signals(job.id()).contains(&(signal as i32)) {
        job.send(Signal::SIGTERM);
    } else if signal == received {
        job.forward(CommandSignal::Named(signal));
    } else {
        job.send(signal);
    }
}

/// `received` has the numbers of the signals that this process got. Ctrl-C and `kill` can also reach the command directly. SIGHUP
/// and SIGQUIT only make many servers reload or dump their threads, so they excuse no later crash. Nobody sends the other signals
/// to stop a server, so dying of one is a crash.
fn end_of(code: u8, received: &BTreeSet<i32>) -> CommandEnd {
    let died_of = |signal: Signal| i32::from(code) == 128 + signal as i32;
    let was_received = |signal: Signal| received.contains(&(signal as i32));
    let was_stopped = [Signal::SIGINT, Signal::SIGTERM].into_iter().any(|it| was_received(it) || died_of(it))
        || [Signal::SIGHUP, Signal::SIGQUIT].into_iter().any(|it| was_received(it) && died_of(it));
    if code == 0 || was_stopped { CommandEnd::Intended } else { CommandEnd::Crashed }
}

fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap_or(1);
    u8::try_from(code).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use shoal::agent::testing::TestAgent;
    use shoal::client::Service;
    use shoal_protocol::model::CheckStatus;
    use std::time::Duration;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        heartbeat: Heartbeat,
    }

    fn parse(line: &[&str]) -> Heartbeat {
        Line::try_parse_from([&["heartbeat"], line].concat()).expect("valid flags").heartbeat
    }

    async fn run(agent: &TestAgent, line: &[&str], signals: SignalInbox) -> (Exit, String) {
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let mut output = Output::new(&mut out, &mut err);
        let client = Client::connect(agent.socket()).expect("a path");
        let exit = run_command(parse(line), &client, signals, &mut output).await.expect("runs");
        (exit, String::from_utf8(err).expect("text"))
    }

    const CLAIM: &str = "PUT /v1/shoal/holders/";
    const NO_ROUTE: &str = "404: expected a Shoal agent of version 0.8.0 or later";
    const RELEASE: &str = "DELETE /v1/shoal/holders/";
    const TERM: CommandSignal = CommandSignal::Named(Signal::SIGTERM);

    fn no_signals() -> SignalInbox {
        SignalInbox::without_handlers()
    }

    fn signal_channel() -> (mpsc::UnboundedSender<CommandSignal>, SignalInbox) {
        let inbox = SignalInbox::without_handlers();
        (inbox.sender(), inbox)
    }

    #[tokio::test]
    async fn keeps_the_service_registered_while_the_command_runs_and_returns_its_exit_code() {
        let agent = TestAgent::start();
        // Without a port, nothing connects to the made-up address of the test's node.
        let flags = ["web", "--tag", "v2", "--every", "20ms"];
        let line = [&flags[..], &["--", "/bin/sh", "-c", "sleep 0.3; exit 7"][..]].concat();
        assert_eq!(run(&agent, &line, no_signals()).await, (Exit::Command(7), String::new()));
        let count = agent.asked(CLAIM);
        // Two claims precede the command.
        assert!(count >= 5, "{count} claims");
        assert_eq!(agent.asked(RELEASE), 1);
        assert_eq!(agent.local().services.len(), 0);
    }

    #[test]
    fn only_a_failure_that_nobody_asked_for_is_a_crash() {
        use Signal::{SIGABRT, SIGHUP, SIGTERM};
        let end =
            |code, signal: Option<Signal>| end_of(code, &signal.map(|it| it as i32).into_iter().collect());
        for (code, signal) in [
            (0, None),
            (130, None),
            (143, None),
            (1, Some(SIGTERM)),
            (137, Some(SIGTERM)),
            (129, Some(SIGHUP)),
        ] {
            assert_eq!(end(code, signal), CommandEnd::Intended, "{code} {signal:?}");
        }
        for (code, signal) in [(1, None), (137, None), (139, None), (139, Some(SIGHUP)), (134, Some(SIGABRT))]
        {
            assert_eq!(end(code, signal), CommandEnd::Crashed, "{code} {signal:?}");
        }
    }

    #[tokio::test]
    async fn forwards_signals_to_the_command() {
        let agent = TestAgent::start();
        let (signal, signals) = signal_channel();
        // The signal waits in the queue until the command runs. The test expects its default action, because
        // a shell might not have set a trap by then.
        signal.send(TERM).expect("the receiver is alive");
        let (exit, _) = run(&agent, &["web", "--", "/bin/sleep", "30"], signals).await;
        assert_eq!(exit, Exit::Command(128 + 15));
        assert_eq!(agent.local().services.len(), 0);
    }

    #[tokio::test]
    async fn first_signal_drains_the_instance_and_second_is_forwarded_at_once() {
        let agent = TestAgent::start();
        let (signal, signals) = signal_channel();
        signal.send(TERM).expect("the receiver is alive");
        let started = tokio::time::Instant::now();
        let line = ["web", "--drain", "300ms", "--", "/bin/sleep", "30"];
        let drained =
            until(|| agent.local().checks.keys().any(|id| id.as_str() == "_service_maintenance:web"));
        let ((exit, _), ()) = tokio::join!(run(&agent, &line, signals), drained);
        assert_eq!(exit, Exit::Command(128 + 15));
        assert!(started.elapsed() >= Duration::from_millis(300), "{:?}", started.elapsed());
        assert_eq!(agent.local().services.len(), 0);

        let (signal, signals) = signal_channel();
        for _ in 0..2 {
            signal.send(TERM).expect("the receiver is alive");
        }
        let line = ["web", "--drain", "1h", "--", "/bin/sleep", "30"];
        assert_eq!(run(&agent, &line, signals).await.0, Exit::Command(128 + 15));
    }

    #[tokio::test]
    async fn missing_command_leaves_nothing_registered() {
        let agent = TestAgent::start();
        let (exit, err) = run(&agent, &["web", "--", "/no/such/command"], no_signals()).await;
        assert_eq!(exit, Exit::Command(127));
        assert!(err.contains("/no/such/command"), "{err}");
        assert_eq!(agent.local().services.len(), 0);
    }

    async fn until(holds: impl Fn() -> bool) {
        let wait = async {
            while !holds() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(20), wait).await.expect("should not take that long");
    }

    /// Runs a command with frequent heartbeats. `action` begins when the command runs, and the command ends after it.
    async fn run_during(agent: &TestAgent, action: impl Future<Output = ()>) -> (Exit, String) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let running = directory.path().join("running");
        let command = format!("touch {0}; while [ -e {0} ]; do sleep 0.01; done", running.display());
        let line = ["web", "--every", "10ms", "--", "/bin/sh", "-c", &command];
        let meanwhile = async {
            until(|| running.exists()).await;
            action.await;
            std::fs::remove_file(&running).expect("exists");
        };
        tokio::join!(run(agent, &line, no_signals()), meanwhile).0
    }

    #[tokio::test]
    async fn registers_again_after_the_agent_lost_its_state() {
        let agent = TestAgent::start();
        let forget = async {
            agent.restart_empty();
            until(|| agent.local().services.len() == 1).await;
        };
        assert_eq!(run_during(&agent, forget).await.0, Exit::Command(0));
    }

    #[tokio::test]
    async fn does_not_start_the_command_if_the_server_lacks_the_route_for_claims() {
        let agent = TestAgent::start();
        agent.set_claim_status(Some(404));
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let mut output = Output::new(&mut out, &mut err);
        let client = Client::connect(agent.socket()).expect("a path");
        let args = parse(&["web", "--start-without-agent", "--", "/bin/true"]);
        let failure = run_command(args, &client, no_signals(), &mut output).await.expect_err("is refused");
        assert!(format!("{failure:?}").contains(NO_ROUTE), "{failure:?}");
        assert_eq!(agent.asked(""), 1);
    }

    #[tokio::test]
    async fn reports_a_404_once_even_after_an_outage_and_keeps_claiming() {
        let agent = TestAgent::start();
        let fail = async {
            for status in [Some(503), Some(404), None] {
                agent.set_claim_status(status);
                let before = agent.asked(CLAIM);
                until(|| agent.asked(CLAIM) > before + 5).await;
            }
        };
        let (exit, err) = run_during(&agent, fail).await;
        assert_eq!(exit, Exit::Command(0));
        let lines: Vec<&str> = err.lines().collect();
        let [outage, no_route, recovery] = lines[..] else { panic!("{err}") };
        assert!(outage.contains("are failing") && !outage.contains(NO_ROUTE), "{err}");
        assert!(no_route.contains(NO_ROUTE) && recovery.contains("have recovered"), "{err}");
    }

    #[tokio::test]
    async fn does_not_register_a_deregistered_instance_again() {
        let agent = TestAgent::start();
        let client = Client::connect(agent.socket()).expect("a path");
        let deregister = async {
            client.deregister("web").await.expect("is registered");
            let before = agent.asked("");
            until(|| agent.asked("") > before + 20).await;
            assert_eq!(agent.local().services.len(), 0);
        };
        let (exit, err) = run_during(&agent, deregister).await;
        assert_eq!(exit, Exit::Command(0));
        assert_eq!(err.matches("web was deregistered").count(), 1, "{err}");
    }

    #[tokio::test]
    async fn only_sends_heartbeats_for_a_registered_instance() {
        let agent = TestAgent::start();
        let client = Client::connect(agent.socket()).expect("a path");
        let defined = Service::new("web").id("web-7").tag("v2").ttl("5s").status(CheckStatus::Critical);
        client.register(defined).await.expect("registers");
        let before = client.local_services().await.expect("answers");
        let status = async || client.local_checks().await.expect("answers")["service:web-7"].status;
        let observe = async {
            assert_eq!(client.local_services().await.expect("answers"), before);
            assert_eq!(status().await, CheckStatus::Passing);
        };
        assert_eq!(run_during(&agent, observe).await.0, Exit::Command(0));
        assert_eq!(client.local_services().await.expect("answers"), before);
        assert_eq!(status().await, CheckStatus::Critical);
    }
}
