//! `shoal sandbox FILE`: starts a system, keeps it running until its user is gone, and stops it.

use super::file::SystemFile;
use super::forwards::FixedPorts;
use super::front::SystemFront;
use super::load::ProbeLoad;
use super::output::say;
use super::probe::{self, Prober};
use super::readiness;
use super::running::RunningSystem;
use crate::console::signals::signals;
use crate::sandbox::args::SandboxArgs;
use crate::sandbox::control::ControlListener;
use crate::sandbox::directory::SandboxDescription;
use crate::sandbox::script::SandboxScript;
use crate::sandbox::server::watch_user;
use anyhow::{anyhow, bail};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use serde_json::json;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, interval};

/// A slow start says this often what it is waiting for.
const REPORT_EVERY: Duration = Duration::from_secs(5);
const WATCH_EVERY: Duration = Duration::from_millis(200);

pub(in crate::sandbox) async fn serve(
    args: &SandboxArgs,
    path: &Path,
    out: &mut dyn Write,
) -> anyhow::Result<ExitCode> {
    let mut ended = pin!(watch_user(args.script.is_empty())?);
    let mut system = SystemFile::read(path)?;
    system.isolate &= !args.no_isolate;
    let ports = FixedPorts::take(&system, args.is_for_test()).await?;
    let mut site = RunningSystem::start(&system, &args.flags_for_hosts(), None).await?;
    let project = if args.is_for_test() { None } else { Some(system.directory.canonicalize()?) };
    Arc::make_mut(&mut site.description).project = project;
    site.description.save()?;
    let prober = Prober::start(&system, &site, probe::DEADLINE).await?;
    let mut reported = Instant::now();
    let report = |obstacle: &str| {
        if reported.elapsed() >= REPORT_EVERY {
            say(&format!("still starting: {obstacle}"));
            reported = Instant::now();
        }
    };
    let started = tokio::select! {
        started = readiness::wait(&system, &mut site, &prober, args.start_timeout, report) => started,
        why = &mut ended => Err(anyhow!("the sandbox has ended before it was ready, because {why}")),
    };
    let calm = match started {
        Ok(calm) => calm,
        Err(error) => {
            site.close().await;
            return Err(error);
        }
    };
    let (load, probing) = ProbeLoad::new(prober);
    let (hosts, start_timeout) = (Arc::clone(&site.description), args.start_timeout);
    let front =
        SystemFront { path, system: &system, hosts, site: site.into(), load: &load, calm, start_timeout };
    let listener = ControlListener::bind().await?;
    let session = async {
        let (sandbox, dashboard) = publish(&front, &listener, ports).await?;
        let attended = async {
            if !args.script.is_empty() {
                return run_script(args, &sandbox, ended).await;
            }
            if args.is_for_test() {
                writeln!(out, "{}", serde_json::to_string(&sandbox)?)?;
            } else {
                introduce(&sandbox, dashboard, out)?;
            }
            out.flush()?;
            ended.await;
            Ok(ExitCode::SUCCESS)
        };
        tokio::select! {
            status = attended => status,
            error = answer(&front, listener) => Err(error),
            () = probing => bail!("the load has ended"),
        }
    };
    let status = session.await;
    if status.is_ok() && !args.is_for_test() {
        say("stopping the applications; Ctrl-C again kills them");
        let mut again = signals()?;
        tokio::select! {
            () = front.stop_all() => {}
            _ = again.recv() => {}
        }
    }
    front.site.lock().await.close().await;
    status
}

/// Opens the forwards, and leads the subcommands to `listener`. Also returns the dashboard's address.
async fn publish(
    front: &SystemFront<'_>,
    listener: &ControlListener,
    ports: FixedPorts,
) -> anyhow::Result<(SandboxDescription, SocketAddr)> {
    // The subcommands must also work in a shell on a host.
    front.hosts.ask("expose", &json!({"port": listener.port})).await?;
    let (forwards, dashboard) = ports.open(front.system, &front.hosts).await?;
    let sandbox = SandboxDescription { control: listener.url(), forwards, ..(*front.hosts).clone() };
    sandbox.save()?;
    Ok((sandbox, dashboard))
}

async fn run_script(
    args: &SandboxArgs,
    sandbox: &SandboxDescription,
    ended: impl Future<Output = &'static str>,
) -> anyhow::Result<ExitCode> {
    let code = SandboxScript::prepare(&args.script, &sandbox.directory)?.wait(ended).await?;
    if SandboxScript::deserves_report(code) {
        write!(io::stderr(), "{}", sandbox.ask("report", &json!({})).await?)?;
    }
    Ok(code.into())
}

/// Serves the control API and reports the ends of commands, until the hosts are gone.
async fn answer(front: &SystemFront<'_>, listener: ControlListener) -> anyhow::Error {
    let (sender, mut requests) = mpsc::unbounded_channel();
    listener.serve(move |path, body| {
        let (reply, response) = oneshot::channel();
        sender.send((path, body, reply)).ok();
        async { response.await? }
    });
    let watch = async {
        let mut ticks = interval(WATCH_EVERY);
        loop {
            ticks.tick().await;
            let mut site = front.site.lock().await;
            if site.has_ended() {
                return anyhow!("the process of the hosts has ended");
            }
            site.announce_ends();
        }
    };
    let (mut watch, mut pending) = (pin!(watch), FuturesUnordered::new());
    loop {
        tokio::select! {
            Some((path, body, reply)) = requests.recv() => pending.push(async move {
                reply.send(front.carry_out(&Vec::from_iter(path.iter().map(String::as_str)), &body).await).ok();
            }),
            Some(()) = pending.next() => {}
            error = &mut watch => return error,
        }
    }
}

fn introduce(sandbox: &SandboxDescription, dashboard: SocketAddr, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "\nThe system has started. The dashboard is at http://{dashboard}/ui/")?;
    for forward in &sandbox.forwards {
        writeln!(out, "{} leads to {}:{}", forward.address, forward.host, forward.port)?;
    }
    let host = &sandbox.hosts[0].name;
    writeln!(out, "\nIn another terminal in the file's directory, try:\n")?;
    for command in ["restart", "power-off", "power-on"] {
        writeln!(out, "  shoal sandbox {command} {host}")?;
    }
    writeln!(out, "\nCtrl-C stops the applications and ends the sandbox.\n")
}
