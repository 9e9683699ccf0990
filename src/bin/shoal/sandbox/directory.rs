//! A sandbox's private directory and range of addresses, and the description by which others find it.

use anyhow::{Context as _, bail};
use serde::{Deserialize, Serialize};
use shoal_protocol::model::KeyMaterial;
use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::net::{self, UnixDatagram};
use std::path::{Path, PathBuf};

const PREFIX: &str = "shoal-sandbox-";
const DESCRIPTION: &str = "sandbox.json";
pub(super) const KEY_FILE: &str = "gossip.key";
pub(super) const WRAPPER_SOCKET: &str = ".wrappers.sock";
/// A socket's whole path can have only 107 bytes.
const PARENT_BYTES_MAX: usize = 40;

/// What a sandbox prints when it is ready. `docs/reference/sandbox.md` describes the fields.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SandboxDescription {
    pub(super) format: u32,
    pub(super) control: String,
    pub(super) directory: PathBuf,
    #[serde(default)]
    pub(super) isolated: bool,
    pub(super) hosts: Vec<HostDescription>,
    #[serde(default)]
    pub(super) forwards: Vec<ForwardDescription>,
    /// The directory of its file, unless a test has started it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) project: Option<PathBuf>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ForwardDescription {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) address: SocketAddr,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct HostDescription {
    pub(super) name: String,
    pub(super) ip: Ipv4Addr,
    pub(super) socket: PathBuf,
    pub(super) http: SocketAddr,
    pub(super) dns: SocketAddr,
    pub(super) env: BTreeMap<String, String>,
    pub(super) exec: Vec<String>,
}

impl SandboxDescription {
    pub(super) fn number_of(&self, name: &str) -> anyhow::Result<usize> {
        let names: Vec<&str> = self.hosts.iter().map(|host| host.name.as_str()).collect();
        let found = names.iter().position(|known| *known == name);
        found.with_context(|| format!("host {name:?}: expected one of {}", names.join(", ")))
    }

    pub(super) fn host(&self, name: &str) -> anyhow::Result<&HostDescription> {
        Ok(&self.hosts[self.number_of(name)?])
    }

    /// The host with this name or address.
    pub(super) fn host_at(&self, place: &str) -> anyhow::Result<&HostDescription> {
        self.hosts.iter().find(|host| host.ip.to_string() == place).map_or_else(|| self.host(place), Ok)
    }

    /// Sends a request to its control API.
    pub(super) async fn ask(&self, path: &str, body: &serde_json::Value) -> anyhow::Result<String> {
        Ok(shoal_client::sandbox::control(&self.control, path, body).await?)
    }

    /// Replaces the file in one step, because wrappers may be reading it.
    pub(super) fn save(&self) -> anyhow::Result<()> {
        let draft = self.directory.join(".description");
        fs::write(&draft, serde_json::to_vec(self)?)?;
        Ok(fs::rename(draft, self.directory.join(DESCRIPTION))?)
    }

    fn load(directory: &Path) -> anyhow::Result<Self> {
        Ok(serde_json::from_slice(
            &fs::read(directory.join(DESCRIPTION)).context("the sandbox is not ready yet")?,
        )?)
    }
}

pub(super) struct SandboxDirectory {
    pub(super) path: PathBuf,
    /// The middle of its addresses, 127.X.Y.N.
    range: [u8; 2],
    _range_reservation: UnixDatagram,
    _lock: File,
}

impl SandboxDirectory {
    /// Also removes the directories of this user's sandboxes that were killed.
    pub(super) fn create() -> anyhow::Result<Self> {
        // The key is written after the lock is taken, so this spares a sandbox that is just starting.
        for abandoned in own_directories().filter(|path| path.join(KEY_FILE).exists() && !is_running(path)) {
            fs::remove_dir_all(abandoned).ok();
        }
        let (range, reservation) = (0..1_000)
            .find_map(|_| reserve_range())
            .context("cannot reserve a range of loopback addresses")?;
        let created = tempfile::Builder::new()
            .prefix(PREFIX)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent());
        let directory =
            created.with_context(|| format!("cannot create a directory in {}", parent().display()))?;
        let lock = File::open(&directory)?;
        lock.lock()?;
        let key_file = directory.path().join(KEY_FILE);
        fs::write(&key_file, KeyMaterial::from_bytes(rand::random()).to_base64())?;
        fs::set_permissions(key_file, Permissions::from_mode(0o600))?;
        Ok(Self { path: directory.keep(), range, _range_reservation: reservation, _lock: lock })
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = Ipv4Addr> {
        (1..u8::MAX).map(|last| Ipv4Addr::new(127, self.range[0], self.range[1], last))
    }
}

fn reserve_range() -> Option<([u8; 2], UnixDatagram)> {
    let range @ [1..=254, _] = rand::random::<[u8; 2]>() else { return None };
    let name =
        net::SocketAddr::from_abstract_name(format!("shoal/sandbox/{}.{}", range[0], range[1])).ok()?;
    Some((range, UnixDatagram::bind_addr(&name).ok()?))
}

fn parent() -> PathBuf {
    let preferred = std::env::temp_dir();
    if preferred.is_absolute() && preferred.as_os_str().len() <= PARENT_BYTES_MAX {
        preferred
    } else {
        "/tmp".into()
    }
}

fn own_directories() -> impl Iterator<Item = PathBuf> {
    let is_own = |entry: &fs::DirEntry| {
        entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry
                .metadata()
                .is_ok_and(|about| about.is_dir() && about.uid() == nix::unistd::geteuid().as_raw())
    };
    fs::read_dir(parent()).into_iter().flatten().flatten().filter(is_own).map(|entry| entry.path())
}

pub(super) fn is_running(path: &Path) -> bool {
    File::open(path).is_ok_and(|directory| directory.try_lock_shared().is_err())
}

/// Describes the sandbox in the `named` directory, or else that of the project around the current directory, or this user's only one.
pub(super) fn find(named: Option<PathBuf>) -> anyhow::Result<SandboxDescription> {
    let running: Vec<PathBuf> = match named {
        Some(path) if is_running(&path) => vec![path],
        Some(path) => bail!("--sandbox {}: expected the directory of a running sandbox", path.display()),
        None => nearest(own_directories().filter(|path| is_running(path)).collect()),
    };
    match &running[..] {
        [] => bail!("no sandbox is running for this directory: start one with `shoal sandbox`"),
        [path] => SandboxDescription::load(path),
        _ => bail!("several sandboxes are running: expected --sandbox with one of {running:?}"),
    }
}

/// Those sandboxes whose project is the closest one around the current directory. Otherwise all, except for projects elsewhere.
fn nearest(mut running: Vec<PathBuf>) -> Vec<PathBuf> {
    let here = std::env::current_dir().unwrap_or_default();
    let project_of = |path: &PathBuf| SandboxDescription::load(path).ok()?.project;
    match running.iter().filter_map(project_of).filter(|project| here.starts_with(project)).max() {
        None => running.retain(|path| project_of(path).is_none_or(|project| project.starts_with(&here))),
        closest => running.retain(|path| project_of(path) == closest),
    }
    running
}
