//! Examines the socket, the port, the configuration and the data directory when no agent answers.

use super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use shoal::client::{Address, Error};
use shoal::host::os;
use shoal::host::os::shell_word;
use std::io::ErrorKind;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::Command;

/// Time limit for checking the configuration, which only reads a few files.
const CHECK_MAX: Duration = Duration::from_secs(10);

/// The state of the socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SocketState {
    /// The agent's address is a TCP address.
    Tcp,
    Missing,
    /// Another kind of file.
    Other,
    /// A socket without a listening process.
    Stale,
    Denied,
    /// A process listens, but does not answer.
    Silent,
}

/// The state of the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ConfigState {
    /// Valid, with the gossip address and the data directory.
    Good {
        bind: String,
        data_dir: Option<String>,
    },
    Bad(String),
    /// The reason why it could not be checked.
    Unknown(String),
}

/// The facts when no agent answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OfflineFacts {
    pub(crate) address: String,
    pub(crate) socket: SocketState,
    pub(crate) config: ConfigState,
    /// The `--config` flags for the given files, to repeat in suggested commands.
    pub(crate) config_files: String,
    /// The process that uses the gossip port.
    pub(crate) port_taken_by: Option<String>,
    /// The process that has locked the data directory.
    pub(crate) data_dir_held_by: Option<String>,
}

/// Collects the facts. `error` is the result of the request to the agent, or `None` if it did not answer in
/// time.
pub(crate) async fn gather(
    address: &Address,
    error: Option<&Error>,
    config_files: &[PathBuf],
) -> OfflineFacts {
    let config = check(config_files).await;
    let (port_taken_by, data_dir_held_by) = match &config {
        ConfigState::Good { bind, data_dir } => (port_holder(bind), data_dir.as_deref().and_then(dir_holder)),
        ConfigState::Bad(_) | ConfigState::Unknown(_) => (None, None),
    };
    let files = config_files.iter().map(|path| path.display().to_string());
    OfflineFacts {
        address: address.to_string(),
        socket: socket(address, error),
        config,
        config_files: files.map(|path| format!(" --config {}", shell_word(&path))).collect(),
        port_taken_by,
        data_dir_held_by,
    }
}

fn socket(address: &Address, error: Option<&Error>) -> SocketState {
    let Address::Unix(path) = address else { return SocketState::Tcp };
    let kind = match error {
        Some(Error::NoAgent { source, .. }) => source.kind(),
        _ => return SocketState::Silent,
    };
    match std::fs::symlink_metadata(path) {
        Err(e) if e.kind() == ErrorKind::PermissionDenied => SocketState::Denied,
        Err(_) => SocketState::Missing,
        Ok(found) if !found.file_type().is_socket() => SocketState::Other,
        Ok(_) if kind == ErrorKind::PermissionDenied => SocketState::Denied,
        Ok(_) => SocketState::Stale,
    }
}

/// Checks the configuration with this program's `config check`, which reads it as the agent does.
async fn check(files: &[PathBuf]) -> ConfigState {
    let program = match std::env::current_exe() {
        Ok(program) => program,
        Err(error) => return ConfigState::Unknown(error.to_string()),
    };
    let mut command = Command::new(program);
    command.args(["config", "check"]).kill_on_drop(true).stdin(std::process::Stdio::null());
    for file in files {
        command.arg("--config").arg(file);
    }
    match tokio::time::timeout(CHECK_MAX, command.output()).await {
        Ok(Ok(done)) if done.status.success() => parse_config(&String::from_utf8_lossy(&done.stdout)),
        Ok(Ok(done)) => {
            let text = String::from_utf8_lossy(&done.stderr).trim().to_owned();
            // Warnings come before the error.
            ConfigState::Bad(
                text.split_once("shoal: error: ").map_or(text.as_str(), |(_, error)| error).to_owned(),
            )
        }
        Ok(Err(error)) => ConfigState::Unknown(error.to_string()),
        Err(_) => ConfigState::Unknown(format!("no answer within {CHECK_MAX:?}")),
    }
}

fn parse_config(text: &str) -> ConfigState {
    let Ok(table) = text.parse::<toml::Table>() else {
        return ConfigState::Unknown("`shoal config check` printed invalid TOML".to_owned());
    };
    let text = |key: &str| table.get(key).and_then(toml::Value::as_str).map(str::to_owned);
    match text("bind") {
        Some(bind) => ConfigState::Good { bind, data_dir: text("data_dir") },
        None => ConfigState::Unknown("`shoal config check` printed no bind".to_owned()),
    }
}

/// Returns the process that uses a UDP port, if any.
fn port_holder(bind: &str) -> Option<String> {
    let addr: std::net::SocketAddr = bind.parse().ok()?;
    if addr.port() == 0 {
        return None;
    }
    match std::net::UdpSocket::bind(addr) {
        Err(error) if error.kind() == ErrorKind::AddrInUse => {}
        _ => return None,
    }
    Some(os::udp_port_holder(addr.port()))
}

/// Returns the agent that has locked a data directory, if any.
fn dir_holder(dir: &str) -> Option<String> {
    let lock = Path::new(dir).join("lock");
    let file = std::fs::File::open(&lock).ok()?;
    match file.try_lock_shared() {
        Err(std::fs::TryLockError::WouldBlock) => {}
        _ => return None,
    }
    let pid = std::fs::read_to_string(&lock).ok().and_then(|text| text.trim().parse().ok());
    Some(pid.map_or_else(|| "an agent".to_owned(), os::describe_process))
}

/// Derives the findings.
pub(crate) fn judge(facts: &OfflineFacts) -> DoctorReport {
    let mut report = DoctorReport::default();
    let path = &facts.address;
    let start = format!("start one with `systemctl start shoal` or `shoal agent{}`", facts.config_files);
    let found = |name, seen: &str, means: &str, remedy: &str| {
        DoctorFinding::new(name, Severity::Critical, path).seen(seen).means(means).remedy(remedy)
    };
    report.add(match facts.socket {
        SocketState::Tcp => found(
            FindingName::NoAgent,
            "no agent answers at this address",
            "no agent runs there, or it was started without --http and this address",
            "use the agent's Unix socket (--socket PATH), and check its --http flag",
        ),
        SocketState::Missing => found(
            FindingName::NoAgent,
            "the socket does not exist",
            "no agent runs for this user, or its socket has another path",
            &format!(
                "{start}; if one is running, pass the path that it printed with --socket or $SHOAL_SOCKET, and use sudo \
                 if root started it"
            ),
        ),
        SocketState::Other => found(
            FindingName::NoSocket,
            "the file is not a socket",
            "an agent does not start with this path, because it would have to replace the file",
            &format!("look at the file (`ls -l {}`) and move it away, or pass another --socket", shell_word(path)),
        ),
        SocketState::Stale => found(
            FindingName::StaleSocket,
            "the socket exists, but no process listens",
            "the agent was killed, or crashed; the next start replaces the file",
            &format!("look for the reason in the log (`journalctl -u shoal -n 50`), and {start}"),
        ),
        SocketState::Denied => found(
            FindingName::SocketDenied,
            "this user does not have permission to connect",
            "the socket belongs to the agent's user; the agent itself may be healthy",
            "run this command as that user or as root (`sudo shoal doctor`), or set socket_group and socket_mode",
        ),
        SocketState::Silent => found(
            FindingName::AgentSilent,
            "a process listens, but does not answer",
            "the agent is suspended or the host swaps, or the process is not an agent",
            "run `systemctl status shoal`; continue a suspended agent with `kill -CONT PID`, otherwise restart it",
        ),
    });
    judge_config(facts, &mut report);
    if let Some(holder) = &facts.port_taken_by {
        let bind = if let ConfigState::Good { bind, .. } = &facts.config { bind } else { "" };
        report.add(
            DoctorFinding::new(FindingName::PortInUse, Severity::Critical, bind)
                .seen(format!("{holder} uses UDP {bind}, the agent's gossip address"))
                .means("an agent with this configuration does not start")
                .remedy(
                    "if that is a Shoal agent, pass --socket with the path that it printed; otherwise stop the process, or \
                     pass another --bind",
                ),
        );
    }
    if let Some(holder) = &facts.data_dir_held_by {
        let dir = if let ConfigState::Good { data_dir: Some(dir), .. } = &facts.config { dir } else { "" };
        report.add(
            DoctorFinding::new(FindingName::DataDirInUse, Severity::Critical, dir)
                .seen(format!("{holder} has locked {dir}"))
                .means("an agent uses this data directory, and its socket has another path")
                .remedy("pass --socket with the path that this agent printed (`ps -o args= -p PID` shows its flags)"),
        );
    }
    report.sort();
    report
}

fn judge_config(facts: &OfflineFacts, report: &mut DoctorReport) {
    let before = report.findings.len();
    match &facts.config {
        ConfigState::Bad(error) => report.add(
            DoctorFinding::new(FindingName::ConfigInvalid, Severity::Critical, "configuration")
                .seen(error)
                .means("an agent with this configuration does not start")
                .remedy(format!("correct it, then run `shoal config check{}`", facts.config_files)),
        ),
        ConfigState::Unknown(why) => report.add(
            DoctorFinding::new(FindingName::ConfigUnchecked, Severity::Note, "configuration")
                .seen(why)
                .means("the configuration could not be checked")
                .remedy(format!("run `shoal config check{}`", facts.config_files)),
        ),
        ConfigState::Good { bind, .. } => {
            let files = if facts.config_files.is_empty() {
                "only flags and environment variables"
            } else {
                &facts.config_files
            };
            report.pass_since(before, "config", format!("valid ({}), gossip at {bind}", files.trim()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(socket: SocketState) -> OfflineFacts {
        OfflineFacts {
            address: "/run/shoal/agent.sock".to_owned(),
            socket,
            config: ConfigState::Good {
                bind: "10.0.0.1:7946".to_owned(),
                data_dir: Some("/var/lib/shoal".to_owned()),
            },
            config_files: " --config a.toml".to_owned(),
            port_taken_by: None,
            data_dir_held_by: None,
        }
    }

    #[test]
    fn each_socket_state_has_a_finding() {
        for (socket, name) in [
            (SocketState::Tcp, "no_agent"),
            (SocketState::Missing, "no_agent"),
            (SocketState::Other, "no_socket"),
            (SocketState::Stale, "stale_socket"),
            (SocketState::Denied, "socket_denied"),
            (SocketState::Silent, "agent_silent"),
        ] {
            let report = judge(&facts(socket));
            assert_eq!((report.findings.len(), report.findings[0].name.as_str()), (1, name), "{socket:?}");
            assert_eq!(report.passed[0].seen, "valid (--config a.toml), gossip at 10.0.0.1:7946");
        }
        assert!(
            judge(&facts(SocketState::Missing)).findings[0].remedy.contains("shoal agent --config a.toml")
        );
    }

    #[test]
    fn path_of_the_socket_is_quoted() {
        use crate::doctor::judge::hostile_names::{HOSTILE, check_commands};
        let facts = OfflineFacts { address: HOSTILE.to_owned(), ..facts(SocketState::Other) };
        assert_eq!(check_commands(&judge(&facts)), 1);
    }

    #[test]
    fn finds_problems_that_prevent_a_start() {
        let mut stuck = facts(SocketState::Missing);
        stuck.port_taken_by = Some("process 12 (named)".to_owned());
        stuck.data_dir_held_by = Some("process 13 (shoal)".to_owned());
        let names: Vec<&str> = judge(&stuck).findings.iter().map(|f| f.name.as_str()).collect();
        assert_eq!(names, ["no_agent", "port_in_use", "data_dir_in_use"]);
        let bad = OfflineFacts {
            config: ConfigState::Bad("a.toml: bind = 7".to_owned()),
            ..facts(SocketState::Missing)
        };
        assert_eq!(judge(&bad).findings[1].name.as_str(), "config_invalid");
        assert!(matches!(parse_config("bind = \"127.0.0.1:1\"\n# a remark\n"), ConfigState::Good { .. }));
        assert!(matches!(parse_config("<html>"), ConfigState::Unknown(_)));
    }
}
