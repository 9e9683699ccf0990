//! Runs the script of `shoal sandbox -- SCRIPT`, which belongs to no host.
//!
//! The script must stay outside an isolated sandbox's namespaces, and a process cannot leave those. So its process is started
//! first, as `shoal sandbox launch`, which waits until the sandbox is ready and then becomes the script.

use super::args::DIRECTORY_VARIABLE;
use super::directory;
use super::wrapper::NotStarted;
use super::{processes, proxies};
use crate::console::signals::signals_of;
use anyhow::Context as _;
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use tokio::process::{Child, Command};

const POLL_EVERY: Duration = Duration::from_millis(5);
/// Nothing listens there. Without any `SHOAL_SOCKET`, a command would use the default socket of the machine's real agent.
const NO_AGENT: &str = "use.sandbox.exec";
/// Likewise, because Consul's clients default to the real agent's port. Many of them accept no socket path and no port 0.
const NO_HTTP_AGENT: &str = "127.0.0.1:1";

pub(super) struct SandboxScript(Child);

impl SandboxScript {
    pub(super) fn prepare(words: &[OsString], directory: &Path) -> anyhow::Result<Self> {
        // If our parent ignores SIGCHLD, so do we, and the kernel discards the script's exit status.
        signals_of(&[Signal::SIGCHLD])?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["sandbox", "launch", "--"]).args(words);
        command.env(DIRECTORY_VARIABLE, directory).env("SHOAL_SOCKET", directory.join(NO_AGENT));
        command.env("CONSUL_HTTP_ADDR", NO_HTTP_AGENT);
        Ok(Self(command.spawn().context(NotStarted(words[0].clone()))?))
    }

    /// Status 127 means that a command could not start, which the report would not explain.
    pub(super) const fn deserves_report(code: u8) -> bool {
        !matches!(code, 0 | 127)
    }

    /// Returns the script's exit status, unless the sandbox has `ended` first.
    pub(super) async fn wait(&mut self, ended: impl Future<Output = &'static str>) -> anyhow::Result<u8> {
        tokio::select! {
            status = self.0.wait() => Ok(status?.code().and_then(|code| code.try_into().ok()).unwrap_or(1)),
            why = ended => anyhow::bail!("the sandbox has ended before its script, because {why}"),
        }
    }
}

impl Drop for SandboxScript {
    fn drop(&mut self) {
        if let Some(id) = self.0.id() {
            processes::signal(&shoal::host::os::family_of(Pid::from_raw(id.cast_signed())), Signal::SIGTERM);
        }
    }
}

/// Returns only if the script could not start.
pub(super) async fn launch(path: &Path, words: &[OsString]) -> anyhow::Result<ExitCode> {
    while directory::is_running(path) {
        if let Ok(sandbox) = directory::find(Some(path.to_owned())) {
            let mut command = std::process::Command::new(&words[0]);
            command.args(&words[1..]).envs(proxies::exceptions(&sandbox));
            return Err(command.exec()).context(NotStarted(words[0].clone()));
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
    Ok(ExitCode::FAILURE)
}
