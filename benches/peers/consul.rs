//! Consul as it is deployed: three servers, and a client agent on every host.
//!
//! Everything is at its default except the ports, gossip encryption, `raft_multiplier = 1` (which Consul's manual
//! recommends for production), and the check for updates, which would contact HashiCorp.

use crate::http::Api;
use crate::ports;
use crate::process::{self, Process};
use crate::system::Seat;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const SERVERS: usize = 3;
/// Maximum time until the servers have elected a leader, on a busy machine.
const ELECTION_PATIENCE: Duration = Duration::from_secs(60);
/// 32 bytes in Base64. The cluster lives on loopback for minutes, so the key need not be secret.
const GOSSIP_KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

/// The file in `CONSUL`, or `consul` in `PATH`.
pub(crate) fn program() -> PathBuf {
    std::env::var_os("CONSUL").map_or_else(|| "consul".into(), PathBuf::from)
}

/// The servers of one cluster. Dropping this kills them.
pub(crate) struct Servers {
    processes: Vec<Process>,
    /// The first server, which client agents join.
    first: Seat,
}

impl Servers {
    /// Returns when the servers have a leader.
    pub(crate) fn start(directory: &Path) -> Self {
        let seat = |number| Seat {
            number,
            port: ports::free(),
            rpc_port: ports::free(),
            directory: directory.to_owned(),
        };
        let seats: Vec<Seat> = (0..SERVERS).map(seat).collect();
        let start = |seat: &Seat| {
            let mut settings = settings(&format!("server{}", seat.number), seat, Some(&seats[0]));
            settings["server"] = true.into();
            settings["bootstrap_expect"] = SERVERS.into();
            settings["ports"]["server"] = ports::free().into();
            settings["retry_interval"] = "200ms".into();
            settings["performance"] = json!({"raft_multiplier": 1});
            Process::start(&command(&settings, directory), |_| ())
        };
        let servers = Self { processes: seats.iter().map(start).collect(), first: seats[0].clone() };
        let deadline = Instant::now() + ELECTION_PATIENCE;
        let api = Api::Tcp(servers.first.rpc_address());
        while !api.get("/v1/status/leader").is_ok_and(|response| response.body.contains(':')) {
            assert!(Instant::now() < deadline, "Consul's servers elect a leader");
            process::sleep(Duration::from_millis(50));
        }
        servers
    }

    pub(crate) const fn first(&self) -> &Seat {
        &self.first
    }

    pub(crate) fn processes(&self) -> Vec<u32> {
        self.processes.iter().map(Process::id).collect()
    }
}

/// The command of the client agent at `seat`, which joins `other` and answers DNS queries at `dns`.
pub(crate) fn client(seat: &Seat, other: Option<&Seat>, dns: Option<SocketAddr>) -> Command {
    let mut settings = settings(&format!("n{}", seat.number), seat, other);
    if let Some(dns) = dns {
        settings["ports"]["dns"] = dns.port().into();
    }
    command(&settings, &seat.directory)
}

fn settings(name: &str, seat: &Seat, other: Option<&Seat>) -> Value {
    json!({
        "node_name": name,
        "data_dir": seat.directory.join(name),
        "bind_addr": "127.0.0.1",
        "ports": {"serf_lan": seat.port, "http": seat.rpc_port, "serf_wan": -1, "dns": -1},
        "retry_join": Vec::from_iter(other.map(Seat::address)),
        "encrypt": GOSSIP_KEY,
        "disable_update_check": true,
    })
}

fn command(settings: &Value, directory: &Path) -> Command {
    let file = directory.join(format!("{}.json", settings["node_name"].as_str().expect("is text")));
    std::fs::write(&file, settings.to_string()).expect("the directory is ours");
    let mut command = Command::new(program());
    command.arg("agent").arg("-config-file").arg(file);
    command
}
