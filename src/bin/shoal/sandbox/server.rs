//! Starts a sandbox, serves it until its user is gone, and cleans up.

use super::applications::{MessageStream, SandboxApplication, WrapperMessage};
use super::args::SandboxArgs;
use super::control::{self, ControlListener, SandboxState};
use super::directory::{SandboxDescription, SandboxDirectory, WRAPPER_SOCKET};
use super::hosts::SandboxCluster;
use super::isolation::IsolatedNetwork;
use super::lookups;
use super::script::SandboxScript;
use crate::console::signals::signals;
use anyhow::Context as _;
use nix::unistd::{getpid, getppid, getsid};
use shoal::agent::LogControl;
use shoal::agent::config::LogFormat;
use std::io::{self, IsTerminal as _, Write};
use std::os::unix::fs::FileTypeExt as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixListener;
use tokio::sync::Mutex;

const START_MAX: Duration = Duration::from_secs(60);
const CLOSE_MAX: Duration = Duration::from_secs(10);
const WATCH_EVERY: Duration = Duration::from_millis(20);

pub(super) async fn serve(
    args: SandboxArgs,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> anyhow::Result<ExitCode> {
    let mut ended = std::pin::pin!(watch_user(args.script.is_empty())?);
    let directory = SandboxDirectory::create()?;
    let (script, isolated) = match prepare(&args, &directory) {
        Ok(prepared) => prepared,
        Err(error) => {
            crate::guests::remove_directory(&directory.path).await;
            return Err(error);
        }
    };
    let is_for_people =
        args.format.as_ref().map_or_else(|| io::stdout().is_terminal(), |format| format == "text");
    let level = match (args.log_level.as_deref(), args.script.is_empty()) {
        (Some(level), _) => level,
        // A failed script opens with the timeline, which has what the warnings would say.
        (None, false) => "error",
        (None, true) if is_for_people => "warn",
        (None, true) => "info",
    };
    LogControl::install(level, LogFormat::Text)?;
    let cluster = Arc::new(Mutex::new(SandboxCluster::new(isolated)));
    let mut status = ExitCode::SUCCESS;
    let report = async {
        let sandbox = tokio::select! {
            started = tokio::time::timeout(START_MAX, start(&args, &directory, &cluster)) => {
                started.context("the agents have not found each other")??
            }
            why = &mut ended => anyhow::bail!("the sandbox has ended before it was ready, because {why}"),
        };
        for note in std::mem::take(&mut cluster.lock().await.notes) {
            writeln!(err, "shoal: {note}")?;
        }
        if let Some(mut script) = script {
            let code = script.wait(ended).await?;
            status = code.into();
            return Ok(if SandboxScript::deserves_report(code) {
                lookups::report(&sandbox).await
            } else {
                String::new()
            });
        }
        if is_for_people {
            introduce(&sandbox.description, out)?;
        } else {
            writeln!(out, "{}", serde_json::to_string(&sandbox.description)?)?;
        }
        out.flush()?;
        let why = ended.await;
        tracing::info!("the sandbox ends, because {why}");
        Ok(if tracing::enabled!(tracing::Level::INFO) {
            lookups::report(&sandbox).await
        } else {
            String::new()
        })
    }
    .await;
    // Without the lock, the wrappers still kill the applications when this process exits.
    if let Ok(mut cluster) = tokio::time::timeout(CLOSE_MAX, cluster.lock()).await {
        cluster.close().await;
    }
    crate::guests::remove_directory(&directory.path).await;
    LogControl::finish(report.as_deref().unwrap_or_default());
    report.map(|_| status)
}

/// Does what must happen before the process has a second thread.
fn prepare(
    args: &SandboxArgs,
    directory: &SandboxDirectory,
) -> anyhow::Result<(Option<SandboxScript>, Option<IsolatedNetwork>)> {
    let script = match &args.script[..] {
        [] => None,
        words => Some(SandboxScript::prepare(words, &directory.path)?),
    };
    if !args.isolate {
        return Ok((script, None));
    }
    let names: Vec<&str> = args.hosts.iter().map(|host| host.name.as_str()).collect();
    Ok((script, Some(IsolatedNetwork::create(&directory.path, &names)?)))
}

async fn start(
    args: &SandboxArgs,
    directory: &SandboxDirectory,
    cluster: &Arc<Mutex<SandboxCluster>>,
) -> anyhow::Result<Arc<SandboxState>> {
    let listener = ControlListener::bind().await?;
    if let Some(network) = &mut cluster.lock().await.isolated {
        // The subcommands must also work in a shell on a host.
        network.expose(listener.port)?;
    }
    let mut hosts = Vec::new();
    for (spec, ip) in args.hosts.iter().zip(directory.addresses()) {
        hosts.push(cluster.lock().await.add(spec, ip, args, &directory.path).await?);
    }
    lookups::wait_until_formed(&hosts).await?;
    let wrappers = UnixListener::bind(directory.path.join(WRAPPER_SOCKET))?;
    let description = SandboxDescription {
        format: 1,
        control: listener.url(),
        directory: directory.path.clone(),
        isolated: args.isolate,
        hosts,
        forwards: Vec::new(),
        project: None,
    };
    description.save()?;
    let timeline = cluster.lock().await.timeline.clone();
    let sandbox = Arc::new(SandboxState { description, cluster: Arc::clone(cluster), timeline });
    let served = Arc::clone(&sandbox);
    listener.serve(move |path, body| {
        let sandbox = Arc::clone(&served);
        async move { control::carry_out(&sandbox, &Vec::from_iter(path.iter().map(String::as_str)), &body).await }
    });
    tokio::spawn(accept_wrappers(wrappers, Arc::clone(&sandbox)));
    Ok(sandbox)
}

async fn accept_wrappers(mut listener: UnixListener, sandbox: Arc<SandboxState>) {
    loop {
        let mut stream = MessageStream::new(axum::serve::Listener::accept(&mut listener).await.0);
        let sandbox = Arc::clone(&sandbox);
        tokio::spawn(async move {
            if let Some(WrapperMessage::Hello { host, command, mark }) = stream.receive().await
                && let Ok(number) = sandbox.description.number_of(&host)
            {
                sandbox.cluster.lock().await.hosts[number]
                    .adopt(SandboxApplication::new(stream, command, mark, host, sandbox.timeline.clone()))
                    .await;
            }
        });
    }
}

/// The future yields why the sandbox should end.
///
/// The pipe alone is not enough, because a test's forks inherit it. `PR_SET_PDEATHSIG` would fire when the parent's thread exits.
pub(super) fn watch_user(owns_input: bool) -> io::Result<impl Future<Output = &'static str>> {
    let (mut signals, parent) = (signals()?, getppid());
    // The real parent may already have exited. It would have had the same session ID, unless this process is the leader.
    let session = getsid(None)?;
    let is_orphan = session != getpid() && getsid(Some(parent)).is_ok_and(|other| other != session);
    let input = std::fs::metadata("/proc/self/fd/0").map(|about| about.file_type());
    // Node's pipes are sockets.
    let is_piped = owns_input && input.is_ok_and(|kind| kind.is_fifo() || kind.is_socket());
    Ok(async move {
        // This thread starts only when the future is polled, which is after `prepare`.
        let reader =
            is_piped.then(|| tokio::task::spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())));
        loop {
            if tokio::time::timeout(WATCH_EVERY, signals.recv()).await.is_ok() {
                return "it has received a signal";
            } else if is_orphan || getppid() != parent {
                return "its parent has exited";
            } else if reader.as_ref().is_some_and(tokio::task::JoinHandle::is_finished) {
                return "the pipe on its standard input has closed";
            }
        }
    })
}

fn introduce(sandbox: &SandboxDescription, out: &mut dyn Write) -> io::Result<()> {
    let width = sandbox.hosts.iter().map(|host| host.name.len()).max().unwrap_or(0).max(4);
    writeln!(out, "{:width$}  {:20}  {:20}  SOCKET", "HOST", "HTTP", "DNS")?;
    for host in &sandbox.hosts {
        writeln!(out, "{:width$}  {:20}  {:20}  {}", host.name, host.http, host.dns, host.socket.display())?;
    }
    let (first, last) = (&sandbox.hosts[0], &sandbox.hosts[sandbox.hosts.len() - 1].name);
    writeln!(
        out,
        "\nThe dashboard of {} is at http://{}/ui/. In other terminals, try:\n",
        first.name, first.http
    )?;
    writeln!(out, "  shoal sandbox exec {last} -- shoal run web -- sleep 600")?;
    writeln!(out, "  shoal sandbox exec {} -- shoal resolve web", first.name)?;
    writeln!(out, "  shoal sandbox power-off {last}\n\nCtrl-C ends the sandbox and its applications.")
}
