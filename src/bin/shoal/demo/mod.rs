//! `shoal demo`: a small shop on five agents in one process. The user causes failures and watches the
//! effects.
//!
//! The agents are the ones that ship: they use real UDP sockets on loopback, real Unix sockets, and a
//! temporary data directory. One part does not exist in production:
//! [`agent::Interference`](shoal::agent::Interference), which drops their datagrams and pauses them. The
//! demonstration observes the cluster only through the agents' API, like any other user.
//!
//! ```text
//!   script, keys ─► stage ─► agents, services, network
//!                     │            │
//!                     ▼            ▼
//!   view, plain ◄─ board ◄─ observers (one for each agent), shoppers
//! ```
//!
//! `board` is a pure model, and so is `truth`, which tells the board what the agents should believe.
//!
//! The shoppers begin on `n1`, and move to the next host if their agent is killed or hangs. An agent that is stopped from the command
//! line counts as a killed host.

mod agents;
mod args;
mod board;
mod observer;
mod plain;
mod sales;
mod script;
mod service;
mod shop;
mod shoppers;
mod stage;
mod story;
mod truth;
mod view;

pub(crate) use args::DemoArgs;

use script::ScriptStep;
use shop::HOSTS;
use stage::DemoStage;
use std::io::{self, IsTerminal, Write, stdin, stdout};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Threads for shoppers, services and observers; agents have their own.
const THREADS: usize = 2;
/// Exit code for invalid arguments, as in other commands.
const EXIT_USAGE: u8 = 2;

/// The result of the demonstration.
enum DemoOutcome {
    Success,
    /// A step failed, or a signal ended the demonstration before the script was complete.
    Failure,
}

/// Runs the demonstration until it ends or the user quits. Takes the full terminal if there is one, unless `args`
/// ask for plain text.
pub(crate) fn run(args: &DemoArgs, out: &mut dyn Write, err: &mut dyn Write) -> ExitCode {
    let print_error = |err: &mut dyn Write, error: &str| {
        // If standard error is closed as well, the exit code has to suffice.
        writeln!(err, "shoal: {error}").ok();
    };
    let steps = match args.script.as_deref().map(script::parse).transpose() {
        Ok(steps) => steps,
        Err(error) => {
            print_error(err, &format!("--script: {error}"));
            return ExitCode::from(EXIT_USAGE);
        }
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(THREADS).enable_all().build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => {
            print_error(err, &format!("cannot start the async runtime: {error}"));
            return ExitCode::FAILURE;
        }
    };
    let outcome = runtime.block_on(play(args, steps, out));
    runtime.shutdown_background();
    match outcome {
        Ok(DemoOutcome::Success) => ExitCode::SUCCESS,
        Ok(DemoOutcome::Failure) => ExitCode::FAILURE,
        Err(error) => {
            print_error(err, &error);
            ExitCode::FAILURE
        }
    }
}

async fn play(
    args: &DemoArgs,
    steps: Option<Vec<ScriptStep>>,
    out: &mut dyn Write,
) -> Result<DemoOutcome, String> {
    // Handle signals before anything is bound or written, so that an early signal leaves no files.
    let mut signals = DemoSignals::install().map_err(|e| format!("cannot receive signals: {e}"))?;
    let profile = match args.profile.as_str() {
        "fast" => "fast",
        "local" => "local",
        _ => "lan",
    };
    let mut stage = DemoStage::new(profile)?;
    let opened = tokio::select! {
        opened = stage.open() => opened.map(|()| true),
        () = signals.next() => Ok(false),
    };
    let plain = args.plain || !stdout().is_terminal() || !stdin().is_terminal();
    let ended = if opened != Ok(true) {
        opened.map(|_| DemoOutcome::Failure)
    } else if plain {
        let steps = steps.unwrap_or_else(|| script::parse(script::STORY).expect("the story is a script"));
        tokio::select! {
            played = plain::play(&mut stage, steps, out) => finished(played),
            () = signals.next() => Ok(DemoOutcome::Failure),
        }
    } else {
        view::show(&mut stage, steps.unwrap_or_default(), &mut signals)
            .await
            .map(|()| DemoOutcome::Success)
            .map_err(|e| format!("cannot open a full-screen view on this terminal: {e}"))
    };
    stage.close().await;
    ended
}

fn finished(played: io::Result<bool>) -> Result<DemoOutcome, String> {
    match played {
        Ok(true) => Ok(DemoOutcome::Success),
        Ok(false) => Ok(DemoOutcome::Failure),
        // The reader has closed the pipe.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(DemoOutcome::Success),
        Err(error) => Err(format!("cannot write the output: {error}")),
    }
}

/// Returns commands to try in another terminal.
fn commands(sockets: &[PathBuf; HOSTS], http: Option<SocketAddr>) -> Vec<String> {
    let [first, .., last] = sockets;
    let (first, last) = (first.display(), last.display());
    let mut commands = vec![
        format!("shoal members --socket {first}"),
        format!("shoal resolve cart --socket {last}"),
        format!("shoal watch --socket {first}"),
        format!("shoal top --socket {first}"),
        format!("shoal doctor --socket {first}"),
    ];
    commands.extend(http.map(|http| format!("http://{http}/ui/ in a browser")));
    commands
}

/// The signals that end the demonstration.
struct DemoSignals([Signal; 3]);

impl DemoSignals {
    fn install() -> io::Result<Self> {
        Ok(Self([
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
            signal(SignalKind::hangup())?,
        ]))
    }

    /// Waits for one of them.
    async fn next(&mut self) {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}
