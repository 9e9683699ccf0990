//! The file `vanished`: the services that have vanished, so that a restart of the agent does not end their alerts.
//!
//! Nothing waits for a write, and a failure is only logged, because the other agents remember the same services.

use super::{format, new_name, read_file};
use crate::edge::disk::{OpenMode, disk};
use crate::edge::task;
use crate::view::{VanishedService, VanishedServices};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// Earlier releases ignore a file with this name.
const NAME: &str = "vanished";

/// The name of the cluster, and each service with its time and its reason.
type SavedVanished = (String, Vec<(String, u64, String)>);

/// The loop's end of the task that writes the file.
pub(in crate::node) struct VanishedFile(watch::Sender<VanishedServices>);

impl VanishedFile {
    /// What an earlier run in the same cluster has saved in `dir`.
    pub(in crate::node) fn load(dir: &Path, cluster: &str) -> Vec<VanishedService> {
        let Ok(Some(Ok(file))) = read_file(&dir.join(NAME)) else { return Vec::new() };
        let (saved_in, services): SavedVanished = format::decode(&file).unwrap_or_default();
        if saved_in != cluster {
            return Vec::new();
        }
        services
            .into_iter()
            .map(|(name, since_unix_ms, reason)| VanishedService { name, since_unix_ms, reason })
            .collect()
    }

    /// `saved` is what the file holds now.
    pub(in crate::node) fn start(
        dir: PathBuf,
        cluster: String,
        saved: VanishedServices,
        runtime: &Handle,
    ) -> Self {
        let (sender, mut latest) = watch::channel(saved);
        runtime.spawn(task::inherit(async move {
            while latest.changed().await.is_ok() {
                let services = Arc::clone(&latest.borrow_and_update());
                let (dir, cluster) = (dir.clone(), cluster.clone());
                if let Ok(Err(error)) = task::spawn_blocking(move || write(&dir, cluster, &services)).await {
                    tracing::debug!(%error, "cannot save the vanished services");
                }
            }
        }));
        Self(sender)
    }

    /// Saves `services` soon, if they have changed.
    pub(in crate::node) fn follow(&self, services: &VanishedServices) {
        if !Arc::ptr_eq(&self.0.borrow(), services) {
            self.0.send_replace(Arc::clone(services));
        }
    }
}

fn write(dir: &Path, cluster: String, services: &VanishedServices) -> io::Result<()> {
    let (path, new) = (dir.join(NAME), dir.join(new_name(NAME)));
    // This needs no room, so a full disk cannot keep a service vanished that has returned.
    if services.is_empty() {
        return disk().remove(&path);
    }
    let services = services.values().map(|it| (it.name.clone(), it.since_unix_ms, it.reason.clone()));
    let saved: SavedVanished = (cluster, services.collect());
    let mut file = disk().open(&new, OpenMode::Truncate)?;
    file.write_all(&format::encode(&saved).map_err(io::Error::other)?)?;
    file.sync()?;
    disk().rename(&new, &path)
}
