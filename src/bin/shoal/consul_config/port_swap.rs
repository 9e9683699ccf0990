//! Moves Consul's agent away from the ports that Shoal takes over, and back (`docs/consul/migrating.md`, step 3).
//!
//! One more file in Consul's directory overrides the ports, so the way back is to remove it. Only listeners that are on
//! get a port there. A firewall does not know the new ports, so those listeners are restricted to loopback where
//! `shoal consul` can still reach them. The environment file of that command follows the move.

use super::files::MOVED_PORTS_FILE;
use super::listeners::ConsulListener;
use super::{ConsulHost, ConsulSettings};
use shoal::host::outbound::ServerUrl;
use shoal_protocol::model::read_text;
use std::fs::Permissions;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

const ADDRESS_VARIABLE: &str = "CONSUL_HTTP_ADDR";
const PRIMARY_VARIABLE: &str = "SHOAL_CONSUL_PRIMARY";

/// The moves of one host's listeners. Reading checks everything, so that an error leaves all files as they were.
#[derive(Debug)]
pub(crate) struct PortSwap {
    moves: Vec<PortMove>,
    ports_file: PathBuf,
    environment: EnvironmentFile,
    /// The index of the move that affects `shoal consul`, and its URL without the port. `None` if it uses a Unix socket.
    copier: Option<(usize, String)>,
}

#[derive(Debug)]
struct PortMove {
    listener: ConsulListener,
    to: u16,
    is_restricted: bool,
}

impl PortSwap {
    /// `paths` are Consul's files and directories. The last one is the directory for the new file.
    pub(crate) fn read(paths: &[PathBuf], environment: &Path, host: &ConsulHost) -> Result<Self, String> {
        let directory = paths.last().expect("the command requires a path");
        if !directory.is_dir() {
            return Err(format!("{}: expected Consul's configuration directory", directory.display()));
        }
        let ports_file = directory.join(MOVED_PORTS_FILE);
        let mut consul = ConsulSettings::default();
        paths.iter().try_for_each(|path| consul.read(path))?;
        for (key, file) in consul.files_of(&["ports.dns", "ports.http", "addresses.dns", "addresses.http"]) {
            if file.parent() == ports_file.parent() && file > ports_file.as_path() {
                return Err(format!(
                    "{}: {key}: expected in a file that sorts before {MOVED_PORTS_FILE}",
                    file.display()
                ));
            }
        }
        let mut swap = Self {
            moves: plan(consul, &ports_file, host)?,
            ports_file,
            environment: EnvironmentFile::read(environment)?,
            copier: None,
        };
        swap.find_copier()?;
        Ok(swap)
    }

    fn find_copier(&mut self) -> Result<(), String> {
        let file = self.environment.path.display();
        let options = self.environment.get("OPTIONS").unwrap_or_default();
        if let Some(flag) = ["--consul", "--primary"].iter().find(|flag| options.contains(**flag)) {
            return Err(format!(
                "{file}: OPTIONS has {flag}: expected {ADDRESS_VARIABLE} and {PRIMARY_VARIABLE} instead"
            ));
        }
        let url = self.environment.get(ADDRESS_VARIABLE).unwrap_or("127.0.0.1:8500").trim_end_matches('/');
        let (host, port) = match ServerUrl::parse(url) {
            Some(ServerUrl::Tcp { host, port, .. }) => (host, port),
            Some(ServerUrl::Unix(_)) => return Ok(()),
            // It may hold a password.
            None => return Err(format!("{file}: {ADDRESS_VARIABLE}: expected {}", ServerUrl::WANT)),
        };
        let is_used =
            |one: &PortMove| one.listener.name != "dns" && [one.listener.port, one.to].contains(&port);
        let Some(index) = self.moves.iter().position(is_used) else {
            return Err(format!(
                "{file}: {ADDRESS_VARIABLE} = {url}: expected a port at which Consul serves its API"
            ));
        };
        self.moves[index].is_restricted &= matches!(host.as_str(), "127.0.0.1" | "localhost");
        self.copier = Some((index, url.trim_suffix(&format!(":{port}")).to_owned()));
        Ok(())
    }

    /// Writes the files, and returns a line for each move.
    pub(crate) fn apply(&mut self) -> Result<Vec<String>, String> {
        let (mut ports, mut addresses, mut report) = (String::new(), String::new(), Vec::new());
        for PortMove { listener: ConsulListener { name, port, at, .. }, to, is_restricted } in &self.moves {
            ports += &format!("  {name} = {to}\n");
            if *is_restricted {
                let kept = [&[Ipv4Addr::LOCALHOST.to_string()][..], &at.sockets].concat().join(" ");
                addresses += &format!("  {name} = {}\n", serde_json::Value::from(kept));
            }
            report
                .push(format!("{name}: {port} -> {to}{}", if *is_restricted { " on loopback" } else { "" }));
        }
        let text = format!(
            "# Written by `shoal consul swap-ports`.\nports {{\n{ports}}}\naddresses {{\n{addresses}}}\n"
        );
        // Consul's user must be able to read it, whatever root's umask is.
        std::fs::write(&self.ports_file, text)
            .and_then(|()| std::fs::set_permissions(&self.ports_file, Permissions::from_mode(0o644)))
            .map_err(|error| format!("cannot write {}: {error}", self.ports_file.display()))?;
        self.redirect_copier(|one| one.to, "shoal")?;
        Ok(report)
    }

    /// Restores the files, and returns a line for each move.
    pub(crate) fn undo(&mut self) -> Result<Vec<String>, String> {
        self.redirect_copier(|one| one.listener.port, "consul")?;
        match std::fs::remove_file(&self.ports_file) {
            Ok(()) => Ok(self
                .moves
                .iter()
                .map(|one| format!("{}: {} -> {}", one.listener.name, one.to, one.listener.port))
                .collect()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(format!("cannot remove {}: {error}", self.ports_file.display())),
        }
    }

    /// One line for each new port that other hosts may reach.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let is_exposed = |one: &&PortMove| {
            let at = &one.listener.at;
            !one.is_restricted
                && (at.is_incomplete || at.addresses.iter().any(|address| !address.ip.is_loopback()))
        };
        self.moves.iter().filter(is_exposed).map(|PortMove { listener, to, .. }| {
            let ConsulListener { name, port, key, .. } = listener;
            format!("{key}: other hosts can reach Consul's {name} at port {to}. Give it the firewall rules of port {port}.")
        })
    }

    fn redirect_copier(&mut self, port: fn(&PortMove) -> u16, primary: &str) -> Result<(), String> {
        if let Some((index, start)) = &self.copier {
            self.environment.set(ADDRESS_VARIABLE, &format!("{start}:{}", port(&self.moves[*index])));
        }
        // `shoal consul` recognises the primary agent only by the usual ports.
        let api = || self.moves.iter().map(|one| &one.listener).filter(|listener| listener.name != "dns");
        let is_unusual = |listener: &ConsulListener| {
            !matches!((listener.name, listener.port), ("http", 8500) | ("https", 8501))
        };
        if api().any(is_unusual) || self.environment.get(PRIMARY_VARIABLE).is_some() {
            self.environment.set(PRIMARY_VARIABLE, primary);
        }
        self.environment.write()
    }
}

/// Chooses a port for each listener: the one from an earlier run, or else the first free one.
fn plan(mut consul: ConsulSettings, ports_file: &Path, host: &ConsulHost) -> Result<Vec<PortMove>, String> {
    let mut earlier = ConsulSettings::default();
    if ports_file.exists() {
        earlier.read_file(ports_file)?;
    }
    let earlier = earlier.ports();
    let mut taken: Vec<u16> = consul.ports().values().chain(earlier.values()).copied().collect();
    let mut moves = Vec::new();
    for listener in ConsulListener::take_all(&mut consul, host)?.into_iter().filter(ConsulListener::uses_port)
    {
        let first = match listener.name {
            "http" => 8510,
            "https" => 8511,
            _ => 8610,
        };
        let is_free =
            |port: &u16| !taken.contains(port) && TcpListener::bind((Ipv4Addr::UNSPECIFIED, *port)).is_ok();
        let to = match earlier.get(listener.name) {
            Some(port) => *port,
            None => {
                (first..=u16::MAX).find(is_free).ok_or_else(|| format!("no port above {first} is free"))?
            }
        };
        taken.push(to);
        let has_loopback = listener
            .at
            .addresses
            .iter()
            .any(|address| address.ip == Ipv4Addr::LOCALHOST || address.ip.is_unspecified());
        moves.push(PortMove { listener, to, is_restricted: has_loopback });
    }
    Ok(moves)
}

/// A file of `NAME=VALUE` lines, as systemd and the shell read it.
#[derive(Debug)]
struct EnvironmentFile {
    path: PathBuf,
    lines: Vec<String>,
}

impl EnvironmentFile {
    /// A missing file is empty.
    fn read(path: &Path) -> Result<Self, String> {
        let text = match std::fs::read(path) {
            Ok(bytes) => read_text(bytes).map_err(|error| format!("{}: {error}", path.display()))?,
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            Err(error) => return Err(format!("cannot read {}: {error}", path.display())),
        };
        Ok(Self { path: path.to_owned(), lines: text.lines().map(str::to_owned).collect() })
    }

    /// The line that sets the variable last, and the value without quotes.
    fn find(&self, name: &str) -> Option<(usize, &str)> {
        self.lines.iter().enumerate().rev().find_map(|(index, line)| {
            let (key, value) = line.split_once('=')?;
            (key.trim() == name).then(|| (index, value.trim().trim_matches(['"', '\''])))
        })
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.find(name).map(|(_, value)| value).filter(|value| !value.is_empty())
    }

    fn set(&mut self, name: &str, value: &str) {
        let line = format!("{name}={value}");
        match self.find(name) {
            Some((index, _)) => self.lines[index] = line,
            None => self.lines.push(line),
        }
    }

    /// Writes in place, which keeps the owner and mode of a file that may hold a token. The result is plain UTF-8
    /// with line feeds however it was saved, because neither systemd nor the shell knows byte-order marks.
    fn write(&self) -> Result<(), String> {
        std::fs::write(&self.path, self.lines.join("\n") + "\n")
            .map_err(|error| format!("cannot write {}: {error}", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environment_file_from_windows_is_rewritten_as_systemd_reads_it() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let text = "\u{feff}A=1\r\n# Büro\r\n";
        for bytes in [text.as_bytes().to_vec(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
            std::fs::write(file.path(), bytes).expect("writes");
            let mut environment = EnvironmentFile::read(file.path()).expect("is text");
            environment.set("A", "2");
            environment.write().expect("writes");
            assert_eq!(std::fs::read_to_string(file.path()).expect("is UTF-8"), "A=2\n# Büro\n");
        }
    }
}
