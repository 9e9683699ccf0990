//! One sandbox with the application's commands, and the faults that only their parent can cause.

use super::file::SystemFile;
use super::output;
use crate::sandbox::args::DIRECTORY_VARIABLE;
use crate::sandbox::directory::SandboxDescription;
use crate::sandbox::{lookups, processes};
use anyhow::{Context as _, bail};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use shoal::client::Client;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::fd::OwnedFd;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

const SHELLS: [&str; 4] = ["sh", "dash", "bash", "busybox"];
/// The name that `shoal proxy` gives its process.
const PROXY_NAME: &str = "shoal-proxy";
const POLL_EVERY: Duration = Duration::from_millis(20);
const AGENTS_LOG: &str = "agents.log";
const LINES_SHOWN: usize = 10;

/// The frames that each host has sent to servers on each other host.
pub(in crate::sandbox) type Traffic = BTreeMap<(usize, usize), u64>;

struct RunningCommand {
    host: usize,
    /// Its position in the host's `run`.
    position: usize,
    script: String,
    /// Its standard input stays open, because watchers such as esbuild's exit when that closes.
    wrapper: Child,
    was_powered_off: bool,
    /// Its end has been printed.
    is_announced: bool,
}

/// Dropping it closes the sandbox's pipe, which ends all of its processes.
pub(in crate::sandbox) struct RunningSystem<'a> {
    application: &'a SystemFile,
    pub(in crate::sandbox) description: Arc<SandboxDescription>,
    sandbox: Child,
    commands: Vec<RunningCommand>,
    /// Each host's `run`.
    scripts: Vec<Vec<String>>,
    /// Without it, all output goes to standard error.
    logs: Option<TempDir>,
}

impl<'a> RunningSystem<'a> {
    /// The `flags` are for the sandbox of the hosts.
    pub(in crate::sandbox) async fn start(
        application: &'a SystemFile,
        flags: &[String],
        logs: Option<TempDir>,
    ) -> anyhow::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["sandbox", "--hosts", &application.host_list])
            .args(application.isolate.then_some("--isolate"));
        // Python would hold back its lines until a pipe's buffer is full.
        command.arg("--env=PYTHONUNBUFFERED=1");
        command.args(application.env.iter().map(|(name, value)| format!("--env={name}={value}")));
        for host in 0..application.hosts.len() {
            let directory = application.group(host).config_dir.as_ref();
            command.args(
                directory.map(|path| format!("--config-dir={}={}", application.name(host), path.display())),
            );
        }
        // Ctrl-C must not reach the hosts, which would kill the commands before they can stop.
        command.args(flags).current_dir(&application.directory).process_group(0);
        let log = logs.as_ref().map(|logs| logs.path().join(AGENTS_LOG));
        if let Some(log) = &log {
            command.stderr(File::create(log)?);
        }
        let mut sandbox = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let Some(line) =
            BufReader::new(sandbox.stdout.take().expect("it is a pipe")).lines().next_line().await?
        else {
            sandbox.wait().await?;
            let log = fs::read_to_string(log.context("the hosts have not started")?)?;
            bail!("{}", log.rsplit_once("shoal: ").map_or(&*log, |(_, error)| error).trim_end());
        };
        let scripts = (0..application.hosts.len()).map(|host| application.group(host).run.clone()).collect();
        let description = Arc::new(serde_json::from_str(&line)?);
        let mut site = Self { application, description, sandbox, commands: Vec::new(), scripts, logs };
        for port in &application.expose {
            site.ask("expose", json!({"port": port})).await?;
        }
        (0..application.hosts.len()).try_for_each(|host| site.start_commands(host))?;
        Ok(site)
    }

    /// Returns the logs, once all processes have ended.
    pub(in crate::sandbox) async fn close(&mut self) -> Option<TempDir> {
        self.sandbox.wait().await.ok();
        self.logs.take()
    }

    pub(super) fn has_ended(&mut self) -> bool {
        !matches!(self.sandbox.try_wait(), Ok(None))
    }

    /// They apply from the next start of the host's commands.
    pub(super) fn set_scripts(&mut self, host: usize, scripts: Vec<String>) {
        self.scripts[host] = scripts;
    }

    pub(in crate::sandbox) fn shell(&self, host: usize, script: &str) -> Command {
        let exec = &self.description.hosts[host].exec;
        let mut command = Command::new(&exec[0]);
        // A subcommand on a host must reach this sandbox, also while the same file runs in another one.
        command.env(DIRECTORY_VARIABLE, &self.description.directory);
        command.args(&exec[1..]).args(["sh", "-c", script]).current_dir(&self.application.directory);
        command
    }

    fn log_name(&self, host: usize, position: usize) -> String {
        format!("{}-{}.log", self.application.name(host), position + 1)
    }

    /// Kills what is left of the host's commands first.
    pub(in crate::sandbox) async fn restart_commands(&mut self, host: usize) -> anyhow::Result<()> {
        for mut command in self.commands.extract_if(.., |command| command.host == host).collect::<Vec<_>>() {
            if let Some(wrapper) = command.pid() {
                processes::kill_all(|| processes::descendants(wrapper, &[])).await;
            }
            command.wrapper.wait().await?;
        }
        self.start_commands(host)
    }

    fn start_commands(&mut self, host: usize) -> anyhow::Result<()> {
        for (position, script) in self.scripts[host].iter().enumerate() {
            let log: OwnedFd = if let Some(logs) = &self.logs {
                File::options()
                    .create(true)
                    .append(true)
                    .open(logs.path().join(self.log_name(host, position)))?
                    .into()
            } else {
                let width = self.application.hosts.iter().map(|host| host.name.len()).max().unwrap_or(0);
                output::show(format!("{:width$} | ", self.application.name(host)), self.application.isolate)?
                    .into()
            };
            let wrapper = self
                .shell(host, script)
                .stdin(Stdio::piped())
                .stdout(log.try_clone()?)
                .stderr(log)
                .spawn()?;
            self.commands.push(RunningCommand {
                host,
                position,
                script: script.clone(),
                wrapper,
                was_powered_off: false,
                is_announced: false,
            });
        }
        Ok(())
    }

    /// The commands that have failed, each with its host.
    pub(super) fn failures(&mut self) -> Vec<(usize, String)> {
        let failure = |command: &mut RunningCommand| {
            let status = command.status().filter(|status| !status.success())?;
            Some((command.host, command.describe_end(status, self.application)))
        };
        self.commands.iter_mut().filter_map(failure).collect()
    }

    /// Prints the ends of commands since the last call, unless their output goes to logs.
    pub(super) fn announce_ends(&mut self) {
        for command in self.commands.iter_mut().filter(|command| self.logs.is_none() && !command.is_announced)
        {
            if let Some(status) = command.status() {
                output::say(&command.describe_end(status, self.application));
                command.is_announced = true;
            }
        }
    }

    pub(in crate::sandbox) async fn power_off(&mut self, host: usize) -> anyhow::Result<()> {
        for command in self.commands.iter_mut().filter(|command| command.host == host) {
            command.was_powered_off |= command.status().is_none();
        }
        self.ask_host(host, "power-off", json!({})).await.map(drop)
    }

    /// Fails if a command has failed.
    pub(in crate::sandbox) fn check_commands(&mut self) -> anyhow::Result<()> {
        self.failures().into_iter().next().map_or(Ok(()), |(_, failure)| bail!(failure))
    }

    pub(super) fn is_running(&mut self, host: usize) -> bool {
        self.commands.iter_mut().any(|command| command.host == host && command.status().is_none())
    }

    /// The last lines of each command that has printed something.
    pub(in crate::sandbox) fn log_ends(&self) -> String {
        let end_of = |command: &RunningCommand| {
            let name = self.log_name(command.host, command.position);
            let log = fs::read(self.logs.as_ref()?.path().join(&name)).ok().filter(|log| !log.is_empty())?;
            let log = String::from_utf8_lossy(&log);
            let lines: Vec<_> =
                log.lines().rev().take(LINES_SHOWN).map(crate::console::table::on_one_line).collect();
            Some(lines.iter().rev().fold(format!("\n\n{name}:"), |text, line| text + "\n  " + line))
        };
        let ends: String = self.commands.iter().filter_map(end_of).collect();
        if output::lacks_internet(&ends) { format!("{ends}\n\nNote: {}.", output::NO_INTERNET) } else { ends }
    }

    /// The warnings about the hosts' configuration.
    pub(in crate::sandbox) fn notes(&self) -> Vec<String> {
        let log = self.logs.as_ref().and_then(|logs| fs::read_to_string(logs.path().join(AGENTS_LOG)).ok());
        log.unwrap_or_default()
            .lines()
            .filter_map(|line| line.strip_prefix("shoal: "))
            .map(str::to_owned)
            .collect()
    }

    /// Sends SIGTERM as a supervisor would, but past the shells without a handler, which would not pass it on. Proxies get it once
    /// the applications have exited, as with systemd's `After=`.
    pub(in crate::sandbox) fn stop_commands(&self, host: usize) {
        let is_skipped =
            |process, name: &str| SHELLS.contains(&name) && !processes::catches(process, Signal::SIGTERM);
        let is_proxy = |process: &Pid| processes::name_of(*process).is_some_and(|name| name == PROXY_NAME);
        let (mut proxies, mut applications): (Vec<Pid>, Vec<Pid>) =
            self.first_processes(host, is_skipped).into_iter().partition(is_proxy);
        processes::signal(&applications, Signal::SIGTERM);
        tokio::spawn(async move {
            while !applications.is_empty() {
                tokio::time::sleep(POLL_EVERY).await;
                applications.retain(|process| processes::name_of(*process).is_some());
            }
            proxies.retain(is_proxy);
            processes::signal(&proxies, Signal::SIGTERM);
        });
    }

    /// Kills each server with its workers, and spares `shoal run`.
    pub(in crate::sandbox) async fn crash_servers(&self, host: usize) {
        let own_name = processes::name_of(Pid::this());
        let servers = self.first_processes(host, |_, name| {
            SHELLS.contains(&name) || name == "shoal" || Some(name) == own_name.as_deref()
        });
        let doomed: Vec<Pid> = servers
            .iter()
            .flat_map(|server| processes::descendants(*server, &[]))
            .chain(servers.clone())
            .collect();
        processes::kill_all(|| {
            doomed.iter().copied().filter(|process| processes::name_of(*process).is_some()).collect()
        })
        .await;
    }

    /// The topmost processes of the host's commands, apart from those that `is_skipped` accepts.
    fn first_processes(&self, host: usize, is_skipped: impl Fn(Pid, &str) -> bool) -> Vec<Pid> {
        let wrappers =
            self.commands.iter().filter(|command| command.host == host).filter_map(RunningCommand::pid);
        let (mut open, mut found) = (Vec::from_iter(wrappers.flat_map(processes::children)), Vec::new());
        while let Some(process) = open.pop() {
            match processes::name_of(process) {
                Some(name) if is_skipped(process, &name) => open.extend(processes::children(process)),
                Some(_) => found.push(process),
                None => {}
            }
        }
        found
    }

    pub(in crate::sandbox) async fn ask(&self, path: &str, body: Value) -> anyhow::Result<String> {
        self.description.ask(path, &body).await
    }

    pub(in crate::sandbox) async fn ask_host(
        &self,
        host: usize,
        word: &str,
        body: Value,
    ) -> anyhow::Result<String> {
        self.ask(&format!("hosts/{}/{word}", self.application.name(host)), body).await
    }

    pub(in crate::sandbox) async fn fetch<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        Ok(serde_json::from_str(&self.ask(path, json!({})).await?)?)
    }

    pub(in crate::sandbox) async fn traffic(&self) -> anyhow::Result<Traffic> {
        Ok(self.fetch::<Vec<_>>("traffic").await?.into_iter().collect())
    }

    /// Says why nothing can be reached at this port of the host, if that is so.
    pub(super) async fn closed_port(&self, host: usize, port: u16) -> Option<String> {
        let hint =
            self.ask_host(host, "port", json!({"port": port})).await.ok().filter(|hint| !hint.is_empty())?;
        Some(format!("{}:{port}: {hint}", self.application.name(host)))
    }

    /// Whether the host's agent has had a DNS query.
    pub(in crate::sandbox) async fn uses_dns(&self, host: usize) -> anyhow::Result<bool> {
        let metrics = lookups::client(&self.description.hosts[host])?.metrics().await?;
        Ok(metrics.lines().any(|line| line.starts_with("shoal_dns_requests_total") && !line.ends_with(" 0")))
    }

    /// The agent on the probe's host.
    pub(in crate::sandbox) fn client(&self) -> anyhow::Result<Client> {
        Ok(lookups::client(&self.description.hosts[self.application.probe_host])?)
    }
}

impl RunningCommand {
    /// `None` while it runs.
    fn status(&mut self) -> Option<ExitStatus> {
        self.wrapper.try_wait().ok()?
    }

    fn describe_end(&self, status: ExitStatus, application: &SystemFile) -> String {
        let end = match status.code() {
            _ if self.was_powered_off => "ended with the power cut".to_owned(),
            Some(code) => format!("exited with status {code}"),
            None => "was killed".to_owned(),
        };
        format!("on {}, `{}` {end}", application.name(self.host), self.script)
    }

    fn pid(&self) -> Option<Pid> {
        Some(Pid::from_raw(self.wrapper.id()?.cast_signed()))
    }
}
