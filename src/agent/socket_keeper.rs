//! Creates the API's socket again after something has deleted its file, such as a cleaner of temporary files.
//!
//! The listener itself notices nothing, and its clients cannot report it. So a task looks for the file. It polls, because inotify
//! instances are a resource that a sick host runs out of.

use super::config::{AgentConfig, SocketGroup};
use super::error::StartError;
use super::http::ServeUnix;
use super::unix_socket::{self, SocketFile};
use crate::host::edge::task;
use std::fs::{self, DirBuilder, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tokio_util::sync::DropGuard;

const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Owns the socket's file, and keeps it in place. Dropping it removes the file as [`SocketFile`] does.
pub(super) struct SocketKeeper {
    kept: Arc<KeptSocket>,
    task: AbortHandle,
}

struct KeptSocket {
    path: PathBuf,
    mode: u32,
    group: Option<SocketGroup>,
    /// As the agent found them at its start.
    directory_permissions: Permissions,
    serve: ServeUnix,
    /// `None` once the agent has ended.
    claim: Mutex<Option<SocketClaim>>,
}

#[derive(Default)]
struct SocketClaim {
    /// `None` if an earlier run has created the file.
    file: Option<SocketFile>,
    /// Closes the latest replacement of the listener. The first listener stays open, because a container that has mounted its
    /// file still reaches it.
    _accepting: Option<DropGuard>,
}

impl SocketKeeper {
    pub(super) fn start(
        runtime: &Handle,
        file: Option<SocketFile>,
        config: &AgentConfig,
        serve: ServeUnix,
    ) -> io::Result<Self> {
        let directory = fs::metadata(unix_socket::directory_of(config.socket()))?;
        let kept = Arc::new(KeptSocket {
            path: config.socket().to_owned(),
            mode: config.socket_mode(),
            group: config.socket_group().cloned(),
            directory_permissions: directory.permissions(),
            serve,
            claim: Mutex::new(Some(SocketClaim { file, _accepting: None })),
        });
        let task = runtime.spawn(task::inherit(Arc::clone(&kept).keep())).abort_handle();
        Ok(Self { kept, task })
    }

    /// See [`SocketFile::announce_restart`].
    pub(super) fn announce_restart(&self) {
        if let Some(SocketClaim { file: Some(file), .. }) = &*self.kept.claim() {
            file.announce_restart();
        }
    }
}

impl Drop for SocketKeeper {
    fn drop(&mut self) {
        self.task.abort();
        *self.kept.claim() = None;
    }
}

impl KeptSocket {
    fn claim(&self) -> MutexGuard<'_, Option<SocketClaim>> {
        self.claim.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn keep(self: Arc<Self>) {
        let mut has_warned = false;
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let kept = Arc::clone(&self);
            let Ok(result) = task::spawn_blocking(move || kept.restore()).await else { return };
            if let Err(error) = &result
                && !has_warned
            {
                tracing::error!(socket = %self.path.display(), %error, "the socket was deleted, and cannot be created yet");
            }
            has_warned = result.is_err();
        }
    }

    /// Leaves anything else at the path alone, because it may be another agent's socket.
    fn restore(&self) -> Result<(), StartError> {
        if !fs::symlink_metadata(&self.path).is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Ok(());
        }
        let mut held = self.claim();
        let Some(claim) = held.as_mut() else { return Ok(()) };
        // This releases the lock file, which the new claim needs.
        *claim = SocketClaim::default();
        self.restore_directory()?;
        let (listener, file) = unix_socket::claim(&self.path, self.mode, self.group.as_ref())?;
        *claim = SocketClaim { _accepting: Some((self.serve)(listener)?), file: Some(file) };
        tracing::warn!(socket = %self.path.display(), "the socket was deleted, and has been created again");
        Ok(())
    }

    /// Creates no parents, because a missing one may be a file system that is not mounted.
    fn restore_directory(&self) -> Result<(), StartError> {
        let directory = unix_socket::directory_of(&self.path);
        let created = match DirBuilder::new().mode(0o700).create(directory) {
            Ok(()) => fs::set_permissions(directory, self.directory_permissions.clone()),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            Err(error) => Err(error),
        };
        created.map_err(unix_socket::fault("create directory", directory))
    }
}
