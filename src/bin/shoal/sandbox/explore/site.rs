//! One isolated sandbox with the application's commands, and the faults that only their parent can cause.

use super::ExploreArgs;
use super::file::ExploredApplication;
use super::plan::Traffic;
use crate::sandbox::directory::SandboxDescription;
use crate::sandbox::{lookups, processes};
use anyhow::{Context as _, bail};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use shoal::client::Client;
use std::fs::{self, File};
use std::process::Stdio;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

const SHELLS: [&str; 4] = ["sh", "dash", "bash", "busybox"];
const AGENTS_LOG: &str = "agents.log";
const LINES_SHOWN: usize = 10;

struct RunningCommand {
    host: usize,
    /// Its position in the host's `run`.
    position: usize,
    wrapper: Child,
}

/// Dropping it closes the sandbox's pipe, which ends all of its processes.
pub(super) struct TrialSandbox<'a> {
    application: &'a ExploredApplication,
    description: SandboxDescription,
    sandbox: Child,
    commands: Vec<RunningCommand>,
    logs: TempDir,
}

impl<'a> TrialSandbox<'a> {
    pub(super) async fn start(
        application: &'a ExploredApplication,
        args: &ExploreArgs,
    ) -> anyhow::Result<Self> {
        let logs = tempfile::Builder::new().prefix("shoal-explore-").tempdir()?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["sandbox", "--isolate", "--hosts", &application.host_list, "--profile", &args.profile]);
        command.args(application.env.iter().map(|(name, value)| format!("--env={name}={value}")));
        for host in 0..application.hosts.len() {
            let directory = application.group(host).config_dir.as_ref();
            command.args(
                directory.map(|path| format!("--config-dir={}={}", application.name(host), path.display())),
            );
        }
        command.current_dir(&application.directory).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut sandbox = command.stderr(File::create(logs.path().join(AGENTS_LOG))?).spawn()?;
        let Some(line) =
            BufReader::new(sandbox.stdout.take().expect("it is a pipe")).lines().next_line().await?
        else {
            sandbox.wait().await?;
            let log = fs::read_to_string(logs.path().join(AGENTS_LOG))?;
            bail!("{}", log.rsplit_once("shoal: ").map_or(&*log, |(_, error)| error).trim_end());
        };
        let mut site = Self {
            application,
            description: serde_json::from_str(&line)?,
            sandbox,
            commands: Vec::new(),
            logs,
        };
        (0..application.hosts.len()).try_for_each(|host| site.start_commands(host))?;
        Ok(site)
    }

    /// Returns the logs, once all processes have ended.
    pub(super) async fn close(mut self) -> TempDir {
        self.sandbox.wait().await.ok();
        self.logs
    }

    pub(super) fn shell(&self, host: usize, script: &str) -> Command {
        let exec = &self.description.hosts[host].exec;
        let mut command = Command::new(&exec[0]);
        command.args(&exec[1..]).args(["sh", "-c", script]).current_dir(&self.application.directory);
        command
    }

    fn log_name(&self, host: usize, position: usize) -> String {
        format!("{}-{}.log", self.application.name(host), position + 1)
    }

    /// Kills what is left of the host's commands first.
    pub(super) async fn restart_commands(&mut self, host: usize) -> anyhow::Result<()> {
        for mut command in self.commands.extract_if(.., |command| command.host == host).collect::<Vec<_>>() {
            if let Some(wrapper) = command.pid() {
                processes::kill_all(|| processes::descendants(wrapper, &[])).await;
            }
            command.wrapper.wait().await?;
        }
        self.start_commands(host)
    }

    fn start_commands(&mut self, host: usize) -> anyhow::Result<()> {
        for (position, script) in self.application.group(host).run.iter().enumerate() {
            let log = File::options()
                .create(true)
                .append(true)
                .open(self.logs.path().join(self.log_name(host, position)))?;
            let wrapper =
                self.shell(host, script).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
            self.commands.push(RunningCommand { host, position, wrapper });
        }
        Ok(())
    }

    /// Fails if a command has failed.
    pub(super) fn check_commands(&mut self) -> anyhow::Result<()> {
        for RunningCommand { host, position, wrapper } in &mut self.commands {
            if let Some(status) = wrapper.try_wait()?.filter(|status| !status.success()) {
                let (name, script) =
                    (self.application.name(*host), &self.application.group(*host).run[*position]);
                bail!("on {name}, `{script}` exited with status {}", status.code().context("it was killed")?);
            }
        }
        Ok(())
    }

    /// The last lines of each command that has printed something.
    pub(super) fn log_ends(&self) -> String {
        let end_of = |command: &RunningCommand| {
            let name = self.log_name(command.host, command.position);
            let log = fs::read(self.logs.path().join(&name)).ok().filter(|log| !log.is_empty())?;
            let log = String::from_utf8_lossy(&log);
            let lines: Vec<_> =
                log.lines().rev().take(LINES_SHOWN).map(crate::console::table::on_one_line).collect();
            Some(lines.iter().rev().fold(format!("\n\n{name}:"), |text, line| text + "\n  " + line))
        };
        self.commands.iter().filter_map(end_of).collect()
    }

    /// The warnings about the hosts' configuration.
    pub(super) fn notes(&self) -> Vec<String> {
        let log = fs::read_to_string(self.logs.path().join(AGENTS_LOG)).unwrap_or_default();
        log.lines().filter_map(|line| line.strip_prefix("shoal: ")).map(str::to_owned).collect()
    }

    /// Sends SIGTERM as a supervisor would, but past the shells without a handler, which would not pass it on.
    pub(super) fn stop_commands(&self, host: usize) {
        let is_skipped =
            |process, name: &str| SHELLS.contains(&name) && !processes::catches(process, Signal::SIGTERM);
        processes::signal(&self.first_processes(host, is_skipped), Signal::SIGTERM);
    }

    /// Kills each server with its workers, and spares `shoal run`.
    pub(super) async fn crash_servers(&self, host: usize) {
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

    pub(super) async fn ask(&self, path: &str, body: Value) -> anyhow::Result<String> {
        Ok(shoal_client::sandbox::control(&self.description.control, path, &body).await?)
    }

    pub(super) async fn ask_host(&self, host: usize, word: &str, body: Value) -> anyhow::Result<String> {
        self.ask(&format!("hosts/{}/{word}", self.application.name(host)), body).await
    }

    pub(super) async fn fetch<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        Ok(serde_json::from_str(&self.ask(path, json!({})).await?)?)
    }

    pub(super) async fn traffic(&self) -> anyhow::Result<Traffic> {
        Ok(self.fetch::<Vec<_>>("traffic").await?.into_iter().collect())
    }

    /// Whether the host's agent has had a DNS query.
    pub(super) async fn uses_dns(&self, host: usize) -> anyhow::Result<bool> {
        let metrics = lookups::client(&self.description.hosts[host])?.metrics().await?;
        Ok(metrics.lines().any(|line| line.starts_with("shoal_dns_requests_total") && !line.ends_with(" 0")))
    }

    /// The agent on the probe's host.
    pub(super) fn client(&self) -> anyhow::Result<Client> {
        Ok(lookups::client(&self.description.hosts[self.application.probe_host])?)
    }
}

impl RunningCommand {
    fn pid(&self) -> Option<Pid> {
        Some(Pid::from_raw(self.wrapper.id()?.cast_signed()))
    }
}
