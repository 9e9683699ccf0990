//! The file of the API's Unix socket.
//!
//! An agent never takes over the socket of a running agent, but replaces a stale one. At its end it removes
//! the file if it is still its own, unless the service manager keeps the socket open ([`super::passed`]).

use super::config::SocketGroup;
use super::error::StartError;
use crate::host::edge::disk::NO_WAITING;
use socket2::{Domain, SockAddr, Socket, Type};
use std::fs::{DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, FileTypeExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

const BACKLOG: i32 = 1_024;

/// The agent's own socket file. Dropping it removes the file.
#[derive(Debug)]
pub(super) struct SocketFile {
    path: PathBuf,
    device: u64,
    inode: u64,
    /// The service manager keeps the socket open, so the file stays.
    is_stored: bool,
    lock: File,
}

impl SocketFile {
    /// Leaves the file in place at the end, because the service manager passes its socket to the next run.
    pub(super) fn keep(&mut self) {
        self.is_stored = true;
    }

    /// Tells clients that the agent is restarting. They take the time from the lock file, once that is not empty. After a crash
    /// or a leave they find no recent time, and fail at once.
    pub(super) fn announce_restart(&self) {
        if !self.is_stored
            && let Err(error) = self.lock.write_all_at(b"\n", 0)
        {
            tracing::warn!(socket = %self.path.display(), %error, "cannot tell clients to wait for a restart");
        }
    }
}

pub(super) fn fault(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StartError {
    move |error| StartError::Socket { what, path: path.to_owned(), error }
}

/// Binds `path`. Creates its directory if it does not exist. Other users may pass through that only if `mode` admits some.
pub(super) fn claim(
    path: &Path,
    mode: u32,
    group: Option<&SocketGroup>,
) -> Result<(UnixListener, SocketFile), StartError> {
    let dir = directory_of(path);
    let is_new = !dir.exists();
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(fault("create directory", dir))?;
    refuse_foreign(dir)?;
    if is_new && mode & 0o077 != 0 {
        std::fs::set_permissions(dir, Permissions::from_mode(0o711))
            .map_err(fault("set the mode of", dir))?;
    }
    // Without the lock, two agents that start at the same time could both find a stale socket, and the later
    // one would remove the new socket of the earlier one. The lock file is never removed, because that would
    // cause the same race.
    let lock_path = lock_path(path);
    let lock = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .custom_flags(NO_WAITING)
        .open(&lock_path)
        .map_err(fault("open", &lock_path))?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(StartError::SocketInUse(path.to_owned())),
        Err(TryLockError::Error(error)) => return Err(fault("lock", &lock_path)(error)),
    }
    remove_stale(path)?;
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None).map_err(fault("create socket", path))?;
    let addr = SockAddr::unix(path).map_err(fault("use", path))?;
    socket.bind(&addr).map_err(fault("bind", path))?;
    // Before anybody can connect.
    permit(path, mode, group)?;
    let made = std::fs::symlink_metadata(path).map_err(fault("inspect", path))?;
    socket.listen(BACKLOG).and_then(|()| socket.set_nonblocking(true)).map_err(fault("listen at", path))?;
    let file =
        SocketFile { path: path.to_owned(), device: made.dev(), inode: made.ino(), is_stored: false, lock };
    Ok((socket.into(), file))
}

pub(super) fn directory_of(socket: &Path) -> &Path {
    socket.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

pub(super) fn lock_path(socket: &Path) -> PathBuf {
    let mut path = socket.as_os_str().to_owned();
    path.push(".lock");
    path.into()
}

/// Sets who may use the socket.
pub(super) fn permit(path: &Path, mode: u32, group: Option<&SocketGroup>) -> Result<(), StartError> {
    std::fs::set_permissions(path, Permissions::from_mode(mode)).map_err(fault("set the mode of", path))?;
    if let Some(group) = group {
        std::os::unix::fs::chown(path, None, Some(group.gid())).map_err(fault("set the group of", path))?;
    }
    Ok(())
}

/// Whether a socket at `path` accepts connections, or would if its queue were not full.
pub(super) fn is_served(path: &Path) -> bool {
    try_connect(path).map_or_else(|error| error.kind() == io::ErrorKind::WouldBlock, |()| true)
}

/// Rejects a directory that belongs to another user, who could replace the socket with their own.
fn refuse_foreign(dir: &Path) -> Result<(), StartError> {
    let owner = std::fs::metadata(dir).map_err(fault("inspect", dir))?.uid();
    let me = nix::unistd::geteuid();
    if me.is_root() || owner == 0 || owner == me.as_raw() {
        return Ok(());
    }
    let error = io::Error::other(format!("it belongs to user {owner}"));
    Err(fault("trust directory", dir)(error))
}

/// Connects without blocking if the listener does not accept connections.
fn try_connect(path: &Path) -> io::Result<()> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.connect(&SockAddr::unix(path)?)
}

fn remove_stale(path: &Path) -> Result<(), StartError> {
    match std::fs::symlink_metadata(path) {
        Ok(found) if !found.file_type().is_socket() => {
            return Err(fault("replace", path)(io::Error::other("the file is not a socket")));
        }
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(fault("inspect", path)(error)),
    }
    match try_connect(path) {
        Ok(()) => Err(StartError::SocketInUse(path.to_owned())),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            tracing::info!(socket = %path.display(), "replacing a stale socket");
            std::fs::remove_file(path).map_err(fault("remove", path))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        // A listener exists, but its queue of connections is full.
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            Err(StartError::SocketInUse(path.to_owned()))
        }
        Err(error) => Err(fault("try", path)(error)),
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let ours = std::fs::symlink_metadata(&self.path)
            .is_ok_and(|found| found.dev() == self.device && found.ino() == self.inode);
        if ours
            && !self.is_stored
            && let Err(error) = std::fs::remove_file(&self.path)
        {
            tracing::warn!(socket = %self.path.display(), %error, "cannot remove the socket file");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::net::UnixStream;

    fn path() -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("sub/agent.sock");
        (dir, path)
    }

    fn mode(path: &Path) -> u32 {
        std::fs::symlink_metadata(path).expect("is there").permissions().mode() & 0o777
    }

    #[test]
    fn only_the_owner_can_use_the_socket_and_its_directory() {
        let (_dir, path) = path();
        let (_listener, _file) = claim(&path, 0o600, None).expect("claims");
        assert_eq!((mode(path.parent().expect("has one")), mode(&path)), (0o700, 0o600));
        UnixStream::connect(&path).expect("listens");
    }

    #[test]
    fn socket_of_a_running_agent_is_not_replaced() {
        let (_dir, path) = path();
        let (_listener, _file) = claim(&path, 0o600, None).expect("claims");
        let error = claim(&path, 0o600, None).expect_err("is live").to_string();
        assert!(error.contains("another agent is running at socket"), "{error}");
        // A listener that does not use the lock file is detected as well.
        let other = path.with_file_name("other.sock");
        let _other = UnixListener::bind(&other).expect("binds");
        let error = claim(&other, 0o600, None).expect_err("is live").to_string();
        assert!(error.contains("another agent is running"), "{error}");
    }

    #[test]
    fn listener_with_a_full_queue_is_reported_without_waiting() {
        let (_dir, path) = path();
        std::fs::create_dir_all(path.parent().expect("has one")).expect("creates");
        let silent = Socket::new(Domain::UNIX, Type::STREAM, None).expect("a socket");
        let addr = SockAddr::unix(&path).expect("fits");
        silent.bind(&addr).and_then(|()| silent.listen(0)).expect("listens");
        // Fills the queue.
        let _first = UnixStream::connect(&path).expect("there is room for one");
        let error = claim(&path, 0o600, None).expect_err("is live").to_string();
        assert!(error.contains("another agent is running"), "{error}");
    }

    #[test]
    fn stale_socket_is_replaced_and_removed_at_the_end() {
        let (_dir, path) = path();
        std::fs::create_dir_all(path.parent().expect("has one")).expect("creates");
        drop(UnixListener::bind(&path).expect("binds"));
        assert!(path.exists());
        let (_listener, file) = claim(&path, 0o660, None).expect("claims");
        assert_eq!(mode(&path), 0o660);
        drop(file);
        assert!(!path.exists());
    }

    #[test]
    fn socket_of_a_successor_is_not_removed() {
        let (_dir, path) = path();
        let (_listener, file) = claim(&path, 0o600, None).expect("claims");
        std::fs::remove_file(&path).expect("removes");
        let _other = UnixListener::bind(&path).expect("binds");
        drop(file);
        assert!(path.exists());
    }

    #[test]
    fn file_that_is_not_a_socket_is_kept() {
        let (_dir, path) = path();
        std::fs::create_dir_all(path.parent().expect("has one")).expect("creates");
        std::fs::write(&path, "precious").expect("writes");
        let error = claim(&path, 0o600, None).expect_err("in the way").to_string();
        assert!(error.contains("is not a socket"), "{error}");
        assert_eq!(std::fs::read(&path).expect("is there"), b"precious");
    }

    #[test]
    fn new_directory_lets_the_sockets_group_pass_and_an_existing_one_stays_as_it_is() {
        let home = tempfile::tempdir().unwrap();
        let mode_after_claim = |name: &str| {
            claim(&home.path().join(name).join("agent.sock"), 0o660, None).unwrap();
            std::fs::metadata(home.path().join(name)).unwrap().mode() & 0o777
        };
        DirBuilder::new().mode(0o700).create(home.path().join("old")).unwrap();

        assert_eq!(["new", "old"].map(mode_after_claim), [0o711, 0o700]);
    }
}
