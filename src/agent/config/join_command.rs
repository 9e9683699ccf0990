//! Builds the `shoal agent` command with which another agent joins the cluster. If this agent cannot reach
//! the cluster because it is bound to loopback, builds the command that it should have been started with.

use super::table::word;
use super::{AgentConfig, GOSSIP_PORT, JoinAddress, PROFILES, Profile};
use crate::host::os::shell_word;
use crate::node::host;
use crate::node::net::place::Which;
use crate::node::persist::DataDir;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

/// The settings that all agents of a cluster share.
#[derive(Debug, Clone)]
pub(in crate::agent) struct JoinCommand {
    /// The value of `--bind` if other hosts can use the same one, and whether it is an interface.
    bind: Option<(String, bool)>,
    /// The name and the socket for another agent on this host.
    neighbour: (String, PathBuf),
    cluster: String,
    profile: Profile,
    key_file: Option<PathBuf>,
    /// Whether gossip is encrypted.
    is_sealed: bool,
    allow_plaintext: bool,
}

impl JoinCommand {
    pub(in crate::agent) fn of(config: &AgentConfig) -> Self {
        let bind = match config.bind.host() {
            Which::Fixed(..) => None,
            host => {
                let is_usual = config.bind.port() == GOSSIP_PORT;
                let words = if is_usual { host.to_string() } else { config.bind.to_string() };
                Some((words, matches!(host, Which::Interface(_))))
            }
        };
        let kept = config.data_dir.as_deref().is_some_and(DataDir::has_keyring);
        let name = next_name(config.node.as_str());
        let socket = config.socket.with_file_name(format!("{name}.sock"));
        Self {
            bind,
            neighbour: (name, socket),
            cluster: config.cluster.clone(),
            profile: config.profile,
            key_file: config.key_file.clone(),
            is_sealed: kept || !config.keys.is_empty(),
            allow_plaintext: config.allow_plaintext,
        }
    }

    /// Returns the command that joins the agent at `addr`.
    pub(in crate::agent) fn for_agent_at(&self, addr: SocketAddr) -> String {
        let shared = self.shared(!addr.ip().is_loopback());
        if addr.ip().is_loopback() {
            // The other agent must run on this host, so it needs its own name, port and socket.
            let (name, socket) = (&self.neighbour.0, shell_path(&self.neighbour.1));
            return format!(
                "shoal agent --join {addr} --node {name} --bind 127.0.0.1:0 --socket {socket} --no-persist{shared}"
            );
        }
        let bind = match &self.bind {
            // An interface can have another name on the other host, so prefer `private`.
            None | Some((_, true)) if host::is_the_private_one(addr.ip()) => "private",
            Some((bind, _)) => bind,
            None => "ADDRESS",
        };
        format!("shoal agent --join {addr} --bind {bind}{shared}")
    }

    /// Returns the flags for the shared settings, each preceded by a space. Default values are omitted. A key
    /// is required if gossip `leaves_host`.
    fn shared(&self, leaves_host: bool) -> String {
        let mut flags = String::new();
        if self.cluster != super::CLUSTER {
            flags.push_str(&format!(" --cluster {}", self.cluster));
        }
        if self.profile != Profile::Lan
            && let Some(profile) = word(&PROFILES, self.profile)
        {
            flags.push_str(&format!(" --profile {profile}"));
        }
        match &self.key_file {
            Some(path) => flags.push_str(&format!(" --key-file {}", shell_path(path))),
            None if self.is_sealed => flags.push_str(" --key-file FILE"),
            None if leaves_host && self.allow_plaintext => flags.push_str(" --allow-plaintext"),
            None if leaves_host => flags.push_str(" --key-file FILE"),
            None => {}
        }
        flags
    }
}

impl AgentConfig {
    /// If gossip is received on loopback only and all agents to join are on other hosts, returns the text
    /// that follows "expected" in the error message.
    pub(super) fn join_out_of_reach(&self) -> Option<String> {
        let far = |join: &JoinAddress| {
            let ip: IpAddr = join.host().parse().ok()?;
            (!ip.is_loopback() && !host::is_own(ip)).then_some(ip)
        };
        let far: Vec<IpAddr> = self.join.iter().map_while(far).collect();
        let first = far
            .first()
            .filter(|_| self.bind.is_loopback() && far.len() == self.join.len() + self.join_programs.len())?;
        Some(format!(
            "an agent of this host, since gossip is received at {} only; to join another host: {}",
            self.bind,
            JoinCommand::of(self).for_this_host(*first, &self.join[0])
        ))
    }
}

impl JoinCommand {
    /// Returns the command for this host that joins the agent at `join`, which has the address `ip`.
    fn for_this_host(&self, ip: IpAddr, join: &JoinAddress) -> String {
        let bind = host::address_towards(ip).map_or_else(|| "ADDRESS".to_owned(), |own| own.to_string());
        let join = if join.port() == GOSSIP_PORT { join.host().to_owned() } else { join.to_string() };
        format!("shoal agent --bind {bind} --join {join}{}", self.shared(true))
    }
}

/// `node-2`, and for that agent `node-3`. The host's name could make the socket's path too long.
fn next_name(own: &str) -> String {
    let number: u32 = own.strip_prefix("node-").and_then(|number| number.parse().ok()).unwrap_or(1);
    format!("node-{}", u64::from(number) + 1)
}

/// Returns the absolute path, quoted for a shell if necessary.
fn shell_path(path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    shell_word(&path.to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::args::AgentArgs;
    use crate::model::KeyMaterial;
    use std::os::unix::fs::PermissionsExt;

    fn config(edit: impl FnOnce(&mut AgentArgs)) -> Result<AgentConfig, super::super::ConfigFault> {
        let mut args = AgentArgs { node: Some("n1".to_owned()), no_persist: true, ..AgentArgs::default() };
        edit(&mut args);
        AgentConfig::load(&args)
    }

    fn line(addr: &str, edit: impl FnOnce(&mut AgentArgs)) -> String {
        JoinCommand::of(&config(edit).expect("valid")).for_agent_at(addr.parse().expect("an address"))
    }

    #[test]
    fn join_command_contains_shared_settings_without_defaults() {
        let directory = tempfile::tempdir().expect("a directory");
        let keys = directory.path().join("the keys");
        std::fs::write(&keys, KeyMaterial::from_bytes([1; 32]).to_base64()).expect("writes");
        std::fs::set_permissions(&keys, std::fs::Permissions::from_mode(0o600)).expect("the file is ours");
        let sealed = line("192.0.2.1:7946", |args| {
            args.bind = Some("eth0".to_owned());
            args.cluster = Some("shop".to_owned());
            args.key_file = Some(keys.clone());
        });
        let want = format!(
            "shoal agent --join 192.0.2.1:7946 --bind eth0 --cluster shop --key-file '{}'",
            keys.display()
        );
        assert_eq!(sealed, want);
        let plain = line("192.0.2.1:7946", |args| {
            args.bind = Some("192.0.2.1".to_owned());
            args.allow_plaintext = true;
        });
        assert_eq!(plain, "shoal agent --join 192.0.2.1:7946 --bind ADDRESS --allow-plaintext");
        let here = line("127.0.0.1:7946", |args| args.cluster = Some("shop".to_owned()));
        assert!(here.ends_with("--no-persist --cluster shop"), "{here}");
    }

    #[test]
    fn gossip_on_loopback_cannot_join_another_host() {
        let join =
            |list: &[&str]| config(|args| args.join = list.iter().map(|text| (*text).to_owned()).collect());
        let refused = join(&["192.0.2.7"]).expect_err("is elsewhere").to_string();
        assert!(refused.contains("join = [\"192.0.2.7\"]: expected an agent of this host"), "{refused}");
        assert!(refused.contains("shoal agent --bind "), "{refused}");
        assert!(refused.ends_with(" --join 192.0.2.7 --key-file FILE"), "{refused}");
        for well in [&["127.0.0.1:7947"][..], &["192.0.2.7", "127.0.0.1:7947"], &["seed", "192.0.2.7"], &[]] {
            assert!(join(well).is_ok(), "{well:?}");
        }
    }
}
