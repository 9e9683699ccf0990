//! The files `vanished` and `lost-primaries`: what services have lost, so that a restart of the agent does not end their alerts.
//!
//! Nothing waits for a write, and a failure is only logged, because the other agents remember the same services. Each file has
//! the name of the cluster and a list of rows. Releases ignore the files that they do not know.

use super::{format, new_name, read_file};
use crate::edge::disk::{OpenMode, disk};
use crate::edge::task;
use crate::view::{LostPrimaries, LostPrimary, VanishedService, VanishedServices, ViewBuilder};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// A row has a service, a time and a reason.
const VANISHED: &str = "vanished";
/// A row has a service, a time and a priority.
const LOST_PRIMARIES: &str = "lost-primaries";

type ServiceLosses = (VanishedServices, LostPrimaries);

/// The loop's end of the task that writes the files.
pub(in crate::node) struct VanishedFile(watch::Sender<ServiceLosses>);

impl VanishedFile {
    /// Gives `builder` what an earlier run in the same cluster has saved in `dir`, and starts the task.
    pub(in crate::node) fn start(
        dir: PathBuf,
        cluster: String,
        builder: &mut ViewBuilder,
        runtime: &Handle,
    ) -> Self {
        let services = read(&dir.join(VANISHED), &cluster).into_iter();
        builder.restore_vanished(services.map(|(name, since_unix_ms, reason)| VanishedService {
            name,
            since_unix_ms,
            reason,
        }));
        let primaries = read(&dir.join(LOST_PRIMARIES), &cluster).into_iter();
        builder.restore_lost_primaries(
            primaries
                .map(|(name, since_unix_ms, priority)| (name.into(), LostPrimary { priority, since_unix_ms }))
                .collect(),
        );
        let (sender, mut latest) =
            watch::channel((builder.vanished().clone(), builder.lost_primaries().clone()));
        runtime.spawn(task::inherit(async move {
            while latest.changed().await.is_ok() {
                let losses = latest.borrow_and_update().clone();
                let (dir, cluster) = (dir.clone(), cluster.clone());
                if let Ok(Err(error)) = task::spawn_blocking(move || save(&dir, &cluster, &losses)).await {
                    tracing::debug!(%error, "cannot save the vanished services");
                }
            }
        }));
        Self(sender)
    }

    /// Saves both soon, if either has changed.
    pub(in crate::node) fn follow(&self, services: &VanishedServices, primaries: &LostPrimaries) {
        if !Arc::ptr_eq(&self.0.borrow().0, services) || !Arc::ptr_eq(&self.0.borrow().1, primaries) {
            self.0.send_replace((Arc::clone(services), Arc::clone(primaries)));
        }
    }
}

fn read<T: DeserializeOwned>(path: &Path, cluster: &str) -> Vec<(String, u64, T)> {
    let Ok(Some(Ok(file))) = read_file(path) else { return Vec::new() };
    let (saved_in, rows): (String, Vec<_>) = format::decode(&file).unwrap_or_default();
    if saved_in == cluster { rows } else { Vec::new() }
}

fn save(dir: &Path, cluster: &str, (services, primaries): &ServiceLosses) -> io::Result<()> {
    let services = services.values().map(|service| (&*service.name, service.since_unix_ms, &service.reason));
    let primaries = primaries.iter().map(|(name, lost)| (&**name, lost.since_unix_ms, lost.priority));
    write(dir, VANISHED, cluster, services.collect()).and(write(
        dir,
        LOST_PRIMARIES,
        cluster,
        primaries.collect(),
    ))
}

fn write<T: Serialize>(dir: &Path, name: &str, cluster: &str, rows: Vec<(&str, u64, T)>) -> io::Result<()> {
    let (path, new) = (dir.join(name), dir.join(new_name(name)));
    // This needs no room, so a full disk cannot keep a service vanished that has returned.
    if rows.is_empty() {
        return if disk().exists(&path) { disk().remove(&path) } else { Ok(()) };
    }
    let mut file = disk().open(&new, OpenMode::Truncate)?;
    file.write_all(&format::encode(&(cluster, rows)).map_err(io::Error::other)?)?;
    file.sync()?;
    disk().rename(&new, &path)
}
