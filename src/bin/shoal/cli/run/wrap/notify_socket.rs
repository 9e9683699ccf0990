//! The socket that the command finds in `NOTIFY_SOCKET`.
//!
//! It is the same kind of socket as the service manager's, which is normally a path. Many libraries support only paths, and
//! Puma exits if it gets an abstract name. Like systemd's socket, it is writable by all users, because a server may drop its
//! privileges before it notifies. The relay checks the sender of each message instead.
//!
//! The file is named `shoal-notify-*`, and is in the first of these directories that is writable and short enough for a socket's path:
//!
//! 1. the directory of the manager's socket
//! 2. `/dev/shm`, which stays writable under `ProtectSystem=strict` and in a read-only container
//! 3. `/tmp`
//! 4. each entry of `$RUNTIME_DIRECTORY`, then `$TMPDIR`; a server that changes its user must still be able to enter the directory

use nix::sys::stat::{Mode, umask};
use nix::unistd::geteuid;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, utimensat};
use rustix::net::{SocketAddrUnix, bind};
use std::ffi::OsString;
use std::fs::{self, DirEntry};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};

const PREFIX: &str = "shoal-notify-";
/// Calls of [`NotifySocket::maintain`] between two updates of the file's timestamps. Updating them at every call would keep
/// an idle disk busy.
const TOUCH_EVERY: u32 = 600;

/// A bound socket that reports each sender's credentials. The caller removes its file.
pub(super) struct NotifySocket {
    /// Stays open even if its file is deleted, because some servers connect only once.
    original: UnixDatagram,
    /// Bound to the same path after the file was deleted.
    replacement: Option<UnixDatagram>,
    location: SocketLocation,
    calls_since_touch: u32,
}

#[derive(Clone)]
pub(super) enum SocketLocation {
    File(PathBuf),
    Abstract(String),
}

impl SocketLocation {
    /// The value of `NOTIFY_SOCKET`.
    pub(super) fn to_variable(&self) -> OsString {
        match self {
            Self::File(path) => path.into(),
            Self::Abstract(name) => format!("@{name}").into(),
        }
    }

    fn bind(&self) -> io::Result<UnixDatagram> {
        let socket = UnixDatagram::unbound()?;
        rustix::net::sockopt::set_socket_passcred(&socket, true)?;
        match self {
            Self::File(path) => {
                // Unlike the kernel, clients need room for a terminating NUL. This check leaves it.
                SocketAddr::from_pathname(path)?;
                let address = SocketAddrUnix::new(path)?;
                // A chmod after the bind could follow a symbolic link that the directory's owner has put there.
                let previous = umask(Mode::S_IXUSR | Mode::S_IXGRP | Mode::S_IXOTH);
                let bound = bind(&socket, &address);
                umask(previous);
                bound?;
            }
            Self::Abstract(name) => bind(&socket, &SocketAddrUnix::new_abstract_name(name.as_bytes())?)?,
        }
        Ok(socket)
    }
}

impl NotifySocket {
    /// Binds a socket with a random name, which is abstract if the `manager`'s socket has no path. This briefly changes the
    /// umask, so no other thread may start the command meanwhile.
    pub(super) fn bind_like(manager: Option<&Path>) -> io::Result<Self> {
        let name = format!("{PREFIX}{:016x}", rand::random::<u64>());
        let Some(manager) = manager else { return Self::bind(SocketLocation::Abstract(name)) };
        for directory in candidate_directories(manager) {
            // This fails if the directory is missing or read-only, or if the path is too long for a socket.
            if let Ok(socket) = Self::bind(SocketLocation::File(directory.join(&name))) {
                // A huge /tmp must not delay the command.
                std::thread::Builder::new().spawn(move || remove_abandoned(&directory)).ok();
                return Ok(socket);
            }
        }
        Err(io::Error::other("no writable directory for a socket"))
    }

    fn bind(location: SocketLocation) -> io::Result<Self> {
        Ok(Self { original: location.bind()?, replacement: None, location, calls_since_touch: 0 })
    }

    pub(super) const fn location(&self) -> &SocketLocation {
        &self.location
    }

    /// The sockets on which messages can arrive.
    pub(super) fn receivers(&self) -> impl Iterator<Item = &UnixDatagram> {
        std::iter::once(&self.original).chain(&self.replacement)
    }

    /// Restores a deleted file, and keeps it too young for cleaners of temporary directories. Call it about once a second,
    /// and only after the command has started.
    pub(super) fn maintain(&mut self) {
        let SocketLocation::File(path) = &self.location else { return };
        if fs::symlink_metadata(path).is_err()
            && let Ok(socket) = self.location.bind()
        {
            self.replacement = Some(socket);
        }
        self.calls_since_touch = (self.calls_since_touch + 1) % TOUCH_EVERY;
        if self.calls_since_touch == 0 {
            let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
            let times = Timestamps { last_access: now, last_modification: now };
            utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW).ok();
        }
    }
}

/// The directories to try, best first.
///
/// A process that can reach the manager's socket can also reach one next to it. Any user can reach `/dev/shm` and `/tmp`.
/// `/dev/shm` stays writable under `ProtectSystem=strict` and in read-only containers, and a command is less likely to empty or
/// replace it. The rest come last because they may be closed to a server that drops its privileges. A runtime directory may also
/// be emptied by the server, or removed when another unit that shares it stops.
fn candidate_directories(manager: &Path) -> Vec<PathBuf> {
    let mut directories: Vec<PathBuf> = manager.parent().into_iter().map(PathBuf::from).collect();
    directories.extend(["/dev/shm", "/tmp"].map(PathBuf::from));
    directories.extend(std::env::split_paths(&std::env::var_os("RUNTIME_DIRECTORY").unwrap_or_default()));
    directories.extend(std::env::var_os("TMPDIR").map(PathBuf::from));
    directories.retain(|directory| directory.is_absolute());
    directories
}

/// Removes the sockets that this user's killed `shoal run` processes have left in `directory`.
fn remove_abandoned(directory: &Path) {
    let (Ok(entries), Ok(client)) = (fs::read_dir(directory), UnixDatagram::unbound()) else { return };
    for entry in entries.flatten().filter(is_own_socket) {
        // Unlike a process ID in the name, this test also works across PID and network namespaces.
        if client.connect(entry.path()).is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
            fs::remove_file(entry.path()).ok();
        }
    }
}

fn is_own_socket(entry: &DirEntry) -> bool {
    entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes())
        && entry.metadata().is_ok_and(|file| file.file_type().is_socket() && file.uid() == geteuid().as_raw())
}
