//! The measured systems: how an agent of each starts, what its log reports about members, and how something
//! is changed on it.

use crate::http::Api;
use crate::views::Status;
use crate::{chitchat_agent, consul, library_agent, node_agent};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::fs::Permissions;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A program that maintains membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum System {
    /// Agents of Shoal.
    Shoal,
    /// Nodes of Shoal inside another program.
    Node,
    /// Client agents of Consul. Their cluster also has three servers.
    Consul,
    Serf,
    Chitchat,
}

/// The place of one agent, which stays the same when the agent is restarted.
#[derive(Debug, Clone)]
pub(crate) struct Seat {
    pub(crate) number: usize,
    /// Port for gossip.
    pub(crate) port: u16,
    /// Port for Consul's HTTP API, and for the commands of Serf and of agents around libraries.
    pub(crate) rpc_port: u16,
    /// Directory of the cluster, with Shoal's sockets and data.
    pub(crate) directory: PathBuf,
}

impl Seat {
    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub(crate) fn rpc_address(&self) -> String {
        format!("127.0.0.1:{}", self.rpc_port)
    }

    /// The file with the key that all agents of a Shoal cluster share.
    pub(crate) fn key_file(directory: &Path) -> PathBuf {
        directory.join("key")
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.directory.join(format!("{}.sock", self.number))
    }
}

/// The member that a log line is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subject {
    Number(usize),
    Port(u16),
}

impl System {
    pub(crate) const ALL: [Self; 5] = [Self::Shoal, Self::Node, Self::Consul, Self::Serf, Self::Chitchat];

    /// The name in `SYSTEMS`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Shoal => "shoal",
            Self::Node => "node",
            Self::Consul => "consul",
            Self::Serf => "serf",
            Self::Chitchat => "chitchat",
        }
    }

    /// The name in tables.
    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::Shoal => "Shoal",
            Self::Node => "embedded Shoal node",
            Self::Consul => "Consul",
            Self::Serf => "Serf",
            Self::Chitchat => "Chitchat",
        }
    }

    fn program(self) -> PathBuf {
        match self {
            Self::Shoal => {
                std::env::var_os("SHOAL").unwrap_or_else(|| env!("CARGO_BIN_EXE_shoal").into()).into()
            }
            Self::Consul => consul::program(),
            Self::Serf => "serf".into(),
            // These are libraries, so this program is their agent as well.
            Self::Node | Self::Chitchat => std::env::current_exe().expect("this program has a path"),
        }
    }

    /// The version that the program prints, in one line. `None` if it is not installed.
    pub(crate) fn version(self) -> Option<String> {
        let argument = match self {
            Self::Shoal => "--version",
            Self::Consul | Self::Serf => "version",
            Self::Node => return Some(node_agent::VERSION.to_owned()),
            Self::Chitchat => return Some(chitchat_agent::VERSION.to_owned()),
        };
        let output = Command::new(self.program()).arg(argument).output().ok()?;
        Some(String::from_utf8_lossy(&output.stdout).lines().next()?.trim().to_owned())
    }

    /// The command that runs an agent at `seat`, which joins `other`.
    pub(crate) fn command(self, seat: &Seat, other: Option<&Seat>) -> Command {
        let mut command = Command::new(self.program());
        match self {
            Self::Shoal => shoal_flags(&mut command, seat, other),
            Self::Node => library_agent::flags(&mut command, node_agent::AGENT, seat, other),
            Self::Consul => return consul::client(seat, other, None),
            Self::Serf => serf_flags(&mut command, seat, other),
            Self::Chitchat => library_agent::flags(&mut command, chitchat_agent::AGENT, seat, other),
        }
        command
    }

    /// Creates what the agents of a cluster in `directory` share, before the first one starts.
    pub(crate) fn prepare(self, directory: &Path) {
        if self == Self::Shoal {
            let made = Command::new(self.program()).arg("keygen").output().expect("shoal starts");
            let path = Seat::key_file(directory);
            std::fs::write(&path, made.stdout).expect("the directory is ours");
            // Shoal refuses a key that others may read.
            std::fs::set_permissions(&path, Permissions::from_mode(0o600)).expect("the file is ours");
        }
    }

    /// Whether the agent at `seat` accepts joins.
    pub(crate) fn is_up(self, seat: &Seat) -> bool {
        match self {
            Self::Shoal => UnixStream::connect(seat.socket()).is_ok(),
            Self::Consul | Self::Serf => TcpStream::connect(seat.address()).is_ok(),
            Self::Node | Self::Chitchat => TcpStream::connect(seat.rpc_address()).is_ok(),
        }
    }

    /// The member and its status, if a line of an agent's log reports one.
    pub(crate) fn read_line(self, line: &str) -> Option<(Subject, Status)> {
        match self {
            Self::Shoal => shoal_line(line),
            Self::Consul | Self::Serf => serf_line(line),
            Self::Node | Self::Chitchat => library_agent::read_line(line),
        }
    }

    /// Changes something on the agent at `seat`, as its users do, and returns when the agent reports that it
    /// is done. Two changes on one agent need different numbers.
    pub(crate) fn change(self, seat: &Seat, number: usize) {
        match self {
            Self::Shoal | Self::Consul => {
                let body = format!(r#"{{"Name": "spread-{number}", "Port": 80}}"#);
                self.api(seat).expect("both have it").put("/v1/agent/service/register", &body);
            }
            Self::Serf => serf_change(seat, number),
            Self::Node | Self::Chitchat => library_agent::change(seat, number),
        }
    }

    /// Where the agent at `seat` serves Consul's HTTP API, if the system has a catalog.
    pub(crate) fn api(self, seat: &Seat) -> Option<Api> {
        match self {
            Self::Shoal => Some(Api::Socket(seat.socket())),
            Self::Consul => Some(Api::Tcp(seat.rpc_address())),
            Self::Node | Self::Serf | Self::Chitchat => None,
        }
    }

    /// The signal that makes an agent leave and exit. Chitchat has none: the other agents wait until it has
    /// been silent long enough.
    pub(crate) const fn leave_signal(self) -> Option<Signal> {
        match self {
            Self::Shoal | Self::Node | Self::Consul | Self::Serf => Some(Signal::SIGINT),
            Self::Chitchat => None,
        }
    }

    /// Whether the system's gossip is sealed in this bench.
    pub(crate) const fn is_sealed(self) -> bool {
        matches!(self, Self::Shoal | Self::Consul)
    }
}

fn shoal_flags(command: &mut Command, seat: &Seat, other: Option<&Seat>) {
    let data = seat.directory.join(seat.number.to_string());
    command.arg("agent");
    command.args(["--node", &format!("n{}", seat.number), "--bind", &seat.address()]);
    flag(command, "--socket", &seat.socket());
    flag(command, "--data-dir", &data);
    flag(command, "--key-file", &Seat::key_file(&seat.directory));
    command.args(["--profile", "lan", "--log-level", "info", "--log-format", "json"]);
    if let Some(other) = other {
        command.args(["--join", &other.address()]);
    }
}

fn flag(command: &mut Command, name: &str, path: &Path) {
    command.arg(name).arg(path);
}

fn serf_flags(command: &mut Command, seat: &Seat, other: Option<&Seat>) {
    command.arg("agent");
    command.args([format!("-node=n{}", seat.number), format!("-bind={}", seat.address())]);
    command.arg(format!("-rpc-addr={}", seat.rpc_address()));
    command.args(["-profile=lan", "-log-level=info"]);
    if let Some(other) = other {
        command.arg(format!("-join={}", other.address()));
    }
}

/// A log line of an agent: `{.., "message": "a member failed", "node": "n7", "addr": "127.0.0.1:12345"}`. The
/// address identifies the member, since an agent may not know its name yet.
fn shoal_line(line: &str) -> Option<(Subject, Status)> {
    let fields: Value = serde_json::from_str(line).ok()?;
    let status = match fields["message"].as_str()? {
        "a member joined" | "a member is back" | "a member was restarted" => Status::Alive,
        "a member failed" => Status::Failed,
        "a member left" => Status::Left,
        _ => return None,
    };
    let (_, port) = fields["addr"].as_str()?.rsplit_once(':')?;
    Some((Subject::Port(port.parse().ok()?), status))
}

/// `2026/01/31 12:00:00 [INFO] serf: EventMemberFailed: n7 127.0.0.1`. Serf writes it when the member's entry
/// changes. Event handlers receive the event later, because several are combined.
fn serf_line(line: &str) -> Option<(Subject, Status)> {
    let (_, report) = line.split_once(" serf: EventMember")?;
    let (event, member) = report.split_once(": n")?;
    let status = match event {
        "Join" => Status::Alive,
        "Failed" => Status::Failed,
        "Leave" => Status::Left,
        "Update" => Status::Changed,
        _ => return None,
    };
    // An update contains no address.
    let number = member.split(' ').next()?;
    Some((Subject::Number(number.parse().ok()?), status))
}

/// Sets a new value of a tag.
fn serf_change(seat: &Seat, number: usize) {
    let mut command = Command::new(System::Serf.program());
    command.arg("tags").arg(format!("-rpc-addr={}", seat.rpc_address()));
    command.args(["-set", &format!("spread={number}")]);
    let output = command.output().expect("serf starts");
    assert!(output.status.success(), "setting a tag: {}", String::from_utf8_lossy(&output.stderr));
}
