//! `shoal sandbox`: a throwaway cluster for the tests of an application, with faults on request.
//!
//! The agents run in this process, each on its own loopback address or, with `--isolate`, in its own network.
//! All logic is behind a small HTTP API, so that clients in
//! any language stay thin. That API accepts no commands, paths or process IDs. Instead, the test itself starts each
//! application under a wrapper, which obeys the sandbox over a private socket.
//!
//! ```text
//!   test ── HTTP ──► control ─► hosts ─► guests::GuestAgent
//!     │                           └────► applications ◄── Unix socket ──┐
//!     └── starts ──► wrapper (`shoal sandbox exec`) ────────────────────┘
//!                       └─► the application, and everything that it starts
//! ```

mod applications;
mod args;
mod control;
mod directory;
mod environment;
mod explore;
mod faults;
mod hosts;
mod isolation;
mod lookups;
mod processes;
mod proxies;
mod script;
mod server;
mod system;
mod timeline;
mod wrapper;

pub(crate) use args::SandboxArgs;

use args::SandboxCommand;
use serde_json::json;
use std::io::Write;
use std::process::ExitCode;

/// Runs a sandbox until it is told to end, or one of the subcommands.
pub(crate) fn run(args: SandboxArgs, out: &mut dyn Write, err: &mut dyn Write) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime.map_err(Into::into).and_then(|runtime| {
        let result = runtime.block_on(dispatch(args, out, err));
        runtime.shutdown_background();
        result
    });
    result.unwrap_or_else(|error| {
        writeln!(err, "shoal: {error:#}").ok();
        if error.is::<explore::NotExplored>() {
            return ExitCode::from(2);
        }
        error.downcast_ref::<wrapper::NotStarted>().map_or(ExitCode::FAILURE, |_| ExitCode::from(127))
    })
}

async fn dispatch(
    mut args: SandboxArgs,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> anyhow::Result<ExitCode> {
    let Some(command) = args.command.take() else {
        let Some(file) = &args.file else { return server::serve(args, out, err).await };
        args.check_file(file)?;
        return system::serve(&args, file, out).await;
    };
    if let (SandboxCommand::Launch { words }, Some(directory)) = (&command, &args.sandbox) {
        return script::launch(directory, words).await;
    }
    if let SandboxCommand::Explore(args) = &command {
        return explore::run(args, out, err).await;
    }
    let sandbox = directory::find(args.sandbox)?;
    let of_host = |name: &str, request: &str, body| {
        anyhow::Ok((format!("hosts/{}/{request}", sandbox.host(name)?.name), body))
    };
    let (path, body) = match command {
        SandboxCommand::Exec { on, command } => {
            return wrapper::run(&sandbox, sandbox.host(&on.host)?, &command).await;
        }
        SandboxCommand::Explore(_) => unreachable!("it needs no sandbox, and is handled above"),
        SandboxCommand::Launch { .. } => anyhow::bail!("launch: expected --sandbox"),
        SandboxCommand::PowerOff(on) => of_host(&on.host, "power-off", json!({}))?,
        SandboxCommand::PowerOn(on) => of_host(&on.host, "power-on", json!({}))?,
        SandboxCommand::Restart(on) => of_host(&on.host, "restart", json!({}))?,
        SandboxCommand::Load { action } => (format!("load/{action}"), json!({})),
        SandboxCommand::Freeze(on) => of_host(&on.host, "freeze", json!({}))?,
        SandboxCommand::Hang(on) => of_host(&on.host, "hang", json!({}))?,
        SandboxCommand::Resume(on) => of_host(&on.host, "resume", json!({}))?,
        SandboxCommand::KillAgent(on) => of_host(&on.host, "kill-agent", json!({}))?,
        SandboxCommand::StartAgent(on) => of_host(&on.host, "start-agent", json!({}))?,
        SandboxCommand::RestartAgent(on) => of_host(&on.host, "restart-agent", json!({}))?,
        SandboxCommand::Wait { from, service, on, gone, timeout } => of_host(
            &from.host,
            "wait",
            json!({ "service": service, "on": if gone { Some(Vec::new()) } else { on }, "timeout_s": timeout.as_secs_f64() }),
        )?,
        SandboxCommand::Partition { groups } => {
            let groups: Vec<Vec<&str>> = groups.iter().map(|group| group.split(',').collect()).collect();
            ("partition".to_owned(), json!({ "groups": groups }))
        }
        SandboxCommand::Cut { from, to, one_way } => {
            ("cut".to_owned(), json!({ "from": from, "to": to, "one_way": one_way }))
        }
        SandboxCommand::Slow { on, delay } => {
            of_host(&on.host, "slow", json!({ "delay_s": delay.as_secs_f64() }))?
        }
        SandboxCommand::Lose { on, share } => of_host(&on.host, "lose", json!({ "share": share }))?,
        SandboxCommand::Forward { from, target: (to, port) } => {
            of_host(&from.host, "forward", json!({ "to": to, "port": port }))?
        }
        SandboxCommand::Expose { port } => ("expose".to_owned(), json!({ "port": port })),
        SandboxCommand::Heal => ("heal".to_owned(), json!({})),
        SandboxCommand::Report => ("report".to_owned(), json!({})),
    };
    let response = sandbox.ask(&path, &body).await?;
    write!(out, "{response}")?;
    let has_failed =
        path == "load/stop" && serde_json::from_str::<serde_json::Value>(&response)?["failures"] != json!([]);
    Ok(if has_failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}
