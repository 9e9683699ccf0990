//! Predicts the next start for `shoal doctor`: reads the files as that start would, and compares them with the running agent.
//!
//! The agent does this itself, because only the agent has its flags, its environment, its user and its sandbox.

use super::addresses::AgentAddresses;
use super::config::{AgentConfig, SettingEffect, SocketGroup};
use super::program::Live;
use super::reload::{self, CheckedDefinitions};
use crate::core::{Agent, Keyring};
use crate::host::edge::task;
use crate::model::{Instant, RestartForecast};
use crate::node::persist::DataDir;
use crate::node::persist::start_plan::StartPreview;
use crate::node::{StepScope, Steps, files};
use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid, getgroups};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

/// Time limit for reading the files, which may be on a file system that hangs.
const READ_MAX: Duration = Duration::from_secs(3);

/// Makes forecasts, one at a time.
#[derive(Clone)]
pub(super) struct Forecaster {
    live: Weak<Mutex<Live>>,
    steps: Steps,
    reading: Arc<tokio::sync::Mutex<()>>,
}

impl Forecaster {
    pub(super) fn new(live: &Arc<Mutex<Live>>, steps: Steps) -> Self {
        Self { live: Arc::downgrade(live), steps, reading: Arc::default() }
    }

    pub(super) async fn run(self) -> RestartForecast {
        let why = match tokio::time::timeout(READ_MAX, self.try_run()).await {
            Ok(Ok(forecast)) => return forecast,
            Ok(Err(why)) => why,
            Err(_) => format!("reading the files took more than {} s", READ_MAX.as_secs()),
        };
        RestartForecast { unchecked: Some(why), ..RestartForecast::default() }
    }

    async fn try_run(self) -> Result<RestartForecast, String> {
        if files::has_read_a_pipe() {
            return Err(
                "a part of the configuration came through a pipe, which can be read only once".to_owned()
            );
        }
        let reading = self.reading.lock_owned().await;
        let live = self.live.upgrade().ok_or("the agent is exiting")?;
        let current = live.lock().unwrap_or_else(PoisonError::into_inner).config.clone();
        drop(live);
        let read = task::spawn_blocking(move || {
            let _reading = reading;
            let new = current.load_again().map_err(|fault| fault.to_string())?;
            let saved =
                new.data_dir().map_or(Ok(None), DataDir::peek_keyring).map_err(|error| error.to_string())?;
            Ok::<_, String>((compare_settings(&current, &new), current, new, saved))
        });
        let (mut forecast, current, new, saved) = match read.await.map_err(|died| died.to_string())? {
            Ok(read) => read,
            Err(fault) => {
                return Ok(RestartForecast { failure: Some(fault), ..RestartForecast::default() });
            }
        };
        let compare = move |scope: &mut StepScope<'_>, now| {
            let agent = scope.agent_mut();
            compare_identity(&mut forecast, &new, agent);
            compare_definitions(&mut forecast, &new, agent, now);
            forecast.failure = forecast.failure.or_else(|| lost_signature(&new, agent));
            if let Some(ring) = agent.keyring() {
                compare_keys(&mut forecast, &current, &new, ring, saved.as_ref());
            }
            forecast
        };
        self.steps.run(compare).await.map_err(|error| error.to_string())
    }
}

/// The agent would start, but a service that it signs now would be hidden.
fn lost_signature(new: &AgentConfig, agent: &Agent) -> Option<String> {
    let names = agent.local().services.values().map(|service| service.name.as_str());
    let signed = names.filter(|name| agent.config().protection().signer_for(name).is_some());
    signed.filter(|name| new.protection().enforces(name)).find_map(|name| new.protection().missing_key(name))
}

fn compare_settings(current: &AgentConfig, new: &AgentConfig) -> RestartForecast {
    // Whatever still differs after a reload needs a restart.
    let mut reloaded = current.clone();
    let mut needs_restart = reload::take_settings(&mut reloaded, new.clone());
    needs_restart.extend(reloaded.changed_files(new));
    let mut needs_reload = [current.differences(new), current.changed_files(new)].concat();
    needs_reload.retain(|change| !needs_restart.contains(change));
    let faults = new.remarks().iter().filter(|remark| remark.is_fault()).map(ToString::to_string);
    let faults = faults.chain(missing_templates(new)).collect();
    let mut untested = needs_restart.clone();
    untested.retain(|key| matches!(SettingEffect::of(key), SettingEffect::Untested));
    if std::env::current_exe().is_ok_and(|program| !program.exists()) {
        untested.push("the shoal binary".to_owned());
    }
    let mut forecast =
        RestartForecast { faults, needs_reload, needs_restart, untested, ..RestartForecast::default() };
    match preview(new) {
        Ok(StartPreview { summary, leaves }) => {
            (forecast.plan, forecast.leaves_cluster) = (Some(summary), leaves);
            forecast.failure = unavailable_port(current, new).or_else(|| unusable_path(current, new));
        }
        Err(why) => forecast.failure = Some(why),
    }
    forecast
}

/// The agent starts without them, and leaves their output files as they are.
pub(super) fn missing_templates(config: &AgentConfig) -> impl Iterator<Item = String> {
    config.templates().iter().flat_map(|plan| &plan.files).filter_map(|file| {
        let error = std::fs::metadata(&file.template).err()?;
        Some(format!("template {}: {error}: expected a readable file", file.template.display()))
    })
}

/// Makes the plan that a start with `config` would make.
pub(super) fn preview(config: &AgentConfig) -> Result<StartPreview, String> {
    if let Some(missing) = AgentAddresses::missing(config) {
        return Err(missing.to_string());
    }
    let addresses = AgentAddresses::find(config).map_err(|error| error.to_string())?;
    StartPreview::new(&super::shell::setup(config, &addresses)).map_err(|error| error.to_string())
}

/// Tries the ports that the running agent does not hold.
fn unavailable_port(current: &AgentConfig, new: &AgentConfig) -> Option<String> {
    let listeners = |config| -> Option<Vec<(&str, SocketAddr)>> {
        let AgentAddresses { gossip, listeners } = AgentAddresses::find(config).ok()?;
        let servers = listeners.into_iter().map(|(kind, addr)| (kind.row().key, addr));
        Some([("bind", gossip.bind)].into_iter().chain(servers).collect())
    };
    let held = listeners(current)?;
    let mut wanted = listeners(new)?;
    let overlaps = |own: &SocketAddr, addr: &SocketAddr| {
        own.port() == addr.port()
            && (own.ip() == addr.ip() || own.ip().is_unspecified() || addr.ip().is_unspecified())
    };
    // The configuration has ruled out two listeners for TCP at one address.
    if let Some((_, dns)) = wanted.iter().find(|(key, addr)| *key == "dns" && addr.port() != 0)
        && overlaps(&wanted[0].1, dns)
    {
        return Some(format!("dns = {dns}: expected a port other than the gossip port"));
    }
    wanted.retain(|(_, addr)| !held.iter().any(|(_, own)| overlaps(own, addr)));
    wanted.into_iter().find_map(|(key, addr)| {
        let error = match key {
            "bind" => UdpSocket::bind(addr).err(),
            "dns" => UdpSocket::bind(addr).and_then(|_| TcpListener::bind(addr)).err(),
            _ => TcpListener::bind(addr).err(),
        };
        match error?.kind() {
            ErrorKind::AddrInUse => Some(format!("{key} = {addr}: another process uses this address")),
            ErrorKind::PermissionDenied => Some(format!(
                "{key} = {addr}: the running agent may not use this port: expected a port from 1024, or a systemd unit that \
                 grants CAP_NET_BIND_SERVICE or passes the socket"
            )),
            _ => None,
        }
    })
}

/// Tries the socket and the data directory, without creating anything.
fn unusable_path(current: &AgentConfig, new: &AgentConfig) -> Option<String> {
    let socket = new.socket();
    // The service manager may own the present socket and pass it in, and the agent then has no lock file for it.
    let binds_socket = socket != current.socket() || super::unix_socket::lock_path(socket).exists();
    if binds_socket && let Some(why) = unwritable(socket.parent()?) {
        return Some(format!("socket = {}: {why}", socket.display()));
    }
    if std::fs::symlink_metadata(socket).is_ok_and(|found| !found.file_type().is_socket()) {
        return Some(format!("socket = {}: the file is not a socket", socket.display()));
    }
    if socket != current.socket() && super::unix_socket::is_served(socket) {
        return Some(format!("socket = {}: another process listens there", socket.display()));
    }
    if let Some(group) =
        new.socket_group().filter(|group| current.socket_group().map(SocketGroup::gid) != Some(group.gid()))
    {
        let mut groups = getgroups().ok()?.into_iter().chain([getegid()]);
        if !geteuid().is_root() && groups.all(|own| own.as_raw() != group.gid()) {
            return Some(format!(
                "socket_group: the agent is not in group {}: expected a group of its user",
                group.gid()
            ));
        }
    }
    // With its present state the agent starts even on a read-only disk.
    let dir = new.data_dir().filter(|dir| Some(*dir) != current.data_dir())?;
    unwritable(dir).map(|why| format!("data_dir = {}: {why}", dir.display()))
}

/// Why the agent can neither write to nor create this directory.
fn unwritable(dir: &Path) -> Option<String> {
    let dir = std::path::absolute(dir).ok()?;
    let existing = dir.ancestors().find(|dir| dir.exists())?;
    let error = if existing.is_dir() {
        access(existing, Access::WRITE_OK | Access::EXEC_OK).err()?
    } else {
        Errno::NOTDIR
    };
    Some(format!("{}: {error}: expected a directory to which the agent may write", existing.display()))
}

fn compare_identity(forecast: &mut RestartForecast, new: &AgentConfig, agent: &Agent) {
    let own = agent.identity();
    let former_name = new.transition().and_then(|plan| plan.settings().cluster);
    if new.cluster() != own.cluster && former_name.as_ref() != Some(&own.cluster) {
        // The agent knows better than its data directory, which it may not even have.
        forecast.leaves_cluster = (agent.live_count() > 1).then(|| own.cluster.clone());
    } else if let Some(holder) = agent.member(new.node().key())
        && holder.key != own.name.key()
        && holder.status.is_live()
    {
        forecast.failure = Some(format!(
            "node = {}: the live member at {} has this name: expected a free name",
            new.node(),
            holder.addr
        ));
    }
}

fn compare_definitions(forecast: &mut RestartForecast, new: &AgentConfig, agent: &Agent, now: Instant) {
    let tags = agent.check_tags(new.tags()).map_err(|error| format!("tag: {error}"));
    match tags.and_then(|()| CheckedDefinitions::new(agent, new.definitions(), now)) {
        Ok(checked) => {
            forecast.needs_reload.extend(checked.changes(agent.local()));
            forecast.faults.extend(checked.left_out);
        }
        Err(error) => forecast.failure = Some(error),
    }
}

/// The key file is compared with the keyring, because operators update the file after each rotation.
fn compare_keys(
    forecast: &mut RestartForecast,
    current: &AgentConfig,
    new: &AgentConfig,
    ring: &Keyring,
    saved: Option<&Keyring>,
) {
    let accepted: Vec<_> = ring.accepted().into_values().collect();
    let stays = new.transition().is_none() && new.cluster() == current.cluster();
    if stays && !ring.accepts_any(new.keys()) {
        let primary = ring.primary().id();
        if !saved.is_some_and(|saved| saved.accepts_any(&accepted)) {
            forecast.failure = Some(format!(
                "neither the key file nor a saved keyring has a key that the cluster accepts: expected key {primary}"
            ));
        } else if ring.is_related_to(new.keys()) {
            forecast.faults.push(format!("the key file has missed a rotation, so a new host cannot join with it: expected key {primary}"));
        }
    }
    let is_new = |key: &&_| !current.keys().contains(key) && !ring.is_related_to(std::slice::from_ref(key));
    // A reload refuses an unrelated file, and would send a key that replaces a leaked one to all members.
    forecast
        .needs_restart
        .extend(new.keys().iter().filter(is_new).map(|key| format!("key {} of the key file", key.id())));
}
