//! The files that an agent writes: its data directory and rendered templates. Every call may block.

use std::fmt::Debug;
use std::fs::{self, DirBuilder, File, Metadata, Permissions, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{
    DirBuilderExt as _, FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown,
};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// Flags that keep the opening of a named pipe from blocking.
pub(crate) const NO_WAITING: i32 = nix::fcntl::OFlag::O_NONBLOCK.bits();

/// The disk of this host.
pub(crate) fn disk() -> &'static dyn HostDisk {
    #[cfg(test)]
    if let Some(process) = super::simulated() {
        return process.disk();
    }
    &SystemDisk
}

/// What a file is opened for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OpenMode {
    Read,
    /// Writing to an existing file.
    Write,
    /// Reading and writing. A missing file is created, for this user only.
    Update,
    /// Writing to a file that is emptied, or created for this user only.
    Truncate,
    /// Writing to a file that must not exist, not even as a link. The umask decides who may read it.
    CreateShared,
    /// The same, for this user only.
    CreatePrivate,
}

/// A file system. Nothing is durable before it is synced: neither the content of a file, nor its name.
pub(crate) trait HostDisk: Sync {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>>;
    /// Opens an existing file for reading and writing, if it is no link and only this user can access it.
    #[cfg(feature = "agent")]
    fn open_private(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;
    fn size(&self, path: &Path) -> io::Result<u64>;
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Creates a directory and its parents, for this user only.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>>;
    /// Makes the names in a directory durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// `u64::MAX` for a file system without a size.
    fn free_bytes(&self, dir: &Path) -> io::Result<u64>;

    fn exists(&self, path: &Path) -> bool {
        self.size(path).is_ok()
    }

    /// Opens a regular file for reading.
    fn open_regular(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let file = self.open(path, OpenMode::Read)?;
        file.size()?;
        Ok(file)
    }
}

/// An open file.
pub(crate) trait DiskFile: Read + Write + Seek + Debug + Send + Sync {
    /// Fails unless it is a regular file. What is written to a link to a device is not stored.
    fn size(&self) -> io::Result<u64>;
    fn resize(&self, bytes: u64) -> io::Result<()>;
    /// Makes its content and its size durable.
    fn sync_content(&self) -> io::Result<()>;
    /// Also makes its owner and mode durable.
    fn sync(&self) -> io::Result<()>;
    fn lock_now(&self) -> Result<(), TryLockError>;
    /// When it was created, if its file system tells.
    fn created(&self) -> Option<SystemTime>;
    /// Gives it the owner and the mode of another file.
    fn copy_access(&self, from: &Path) -> io::Result<()>;

    fn write_from(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.seek(io::SeekFrom::Start(offset))?;
        self.write_all(bytes)
    }
}

struct SystemDisk;

impl HostDisk for SystemDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let mut options = File::options();
        match mode {
            OpenMode::Read => options.read(true),
            OpenMode::Write => options.write(true),
            OpenMode::Update => options.read(true).write(true).create(true).truncate(false).mode(0o600),
            OpenMode::Truncate => options.write(true).create(true).truncate(true).mode(0o600),
            OpenMode::CreateShared => options.write(true).create_new(true),
            OpenMode::CreatePrivate => options.write(true).create_new(true).mode(0o600),
        };
        Ok(Box::new(options.custom_flags(NO_WAITING).open(path)?))
    }

    #[cfg(feature = "agent")]
    fn open_private(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let flags = NO_WAITING | nix::fcntl::OFlag::O_NOFOLLOW.bits();
        let file = File::options().read(true).write(true).custom_flags(flags).open(path)?;
        let about = file.metadata()?;
        let is_own = about.uid() == nix::unistd::geteuid().as_raw() && about.nlink() == 1;
        if !about.is_file() || !is_own || about.mode() & 0o077 != 0 {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        Ok(Box::new(file))
    }

    fn size(&self, path: &Path) -> io::Result<u64> {
        Ok(path.metadata()?.len())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        Ok(fs::read_dir(dir)?.flatten().map(|entry| entry.path()).collect())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        let space = rustix::fs::statvfs(dir)?;
        Ok(if space.f_blocks == 0 { u64::MAX } else { space.f_bavail.saturating_mul(space.f_frsize) })
    }
}

impl DiskFile for File {
    fn size(&self) -> io::Result<u64> {
        regular_size(&self.metadata()?)
    }

    fn write_from(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        std::os::unix::fs::FileExt::write_all_at(self, bytes, offset)
    }

    fn resize(&self, bytes: u64) -> io::Result<()> {
        self.set_len(bytes)
    }

    fn sync_content(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_all()
    }

    fn lock_now(&self) -> Result<(), TryLockError> {
        self.try_lock()
    }

    fn created(&self) -> Option<SystemTime> {
        self.metadata().ok()?.created().ok()
    }

    fn copy_access(&self, from: &Path) -> io::Result<()> {
        let (wanted, present) = (from.metadata()?, self.metadata()?);
        let (uid, gid) = (wanted.uid(), wanted.gid());
        if (present.uid(), present.gid()) != (uid, gid) {
            fchown(self, Some(uid), Some(gid)).map_err(|e| {
                io::Error::new(e.kind(), format!("its owner {uid}:{gid} cannot be kept: {e}"))
            })?;
        }
        // Set the mode after the owner, because changing the owner clears bits of the mode.
        self.set_permissions(Permissions::from_mode(wanted.mode() & 0o7777))
    }
}

fn regular_size(about: &Metadata) -> io::Result<u64> {
    let kind = about.file_type();
    let what = match () {
        () if kind.is_file() => return Ok(about.len()),
        () if kind.is_dir() => "a directory",
        () if kind.is_fifo() => "a named pipe",
        () if kind.is_socket() => "a socket",
        () => "a device",
    };
    Err(io::Error::other(format!("it is {what}, expected a regular file")))
}
