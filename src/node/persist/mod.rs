//! The data directory: everything that an agent keeps across restarts.
//!
//! It contains a lock, the state file with its journal, the holders of instances, the keyring and its history, this host's former names,
//! the name of its cluster, the last deadline of a migration, remote drains, and files that were set aside. The journal holds
//! the changes since the state file was written ([`journal`]), and the [`reserve`] what must be saved on a full disk. The [`catalog`] and
//! the other [`caches`] may be lost.
//! Each other file is replaced as a whole: the new content is written to a
//! second file, synced and renamed. After a crash at any byte either the old or the new content is there. A file that
//! cannot be read is renamed and never deleted.

mod backoff;
mod caches;
pub(in crate::node) mod catalog;
pub(super) mod commit_queue;
mod format;
pub(super) mod former;
mod holders;
mod journal;
mod lease;
mod losses;
mod membership;
pub(super) mod pending;
mod reserve;
mod saved;
pub(crate) mod start_plan;
mod store;
#[cfg(test)]
mod tests;
mod writer;

pub(crate) use backoff::WriteBackoff;
#[cfg(feature = "agent")]
pub(crate) use caches::fuzz_caches;
pub(in crate::node) use caches::{CacheFile, PortsIgnoringEof, WatchedListeners};
pub(crate) use holders::HoldersFile;
pub(in crate::node) use lease::StateLease;
pub(in crate::node) use losses::open_losses;
pub(crate) use reserve::{ReserveFile, SavedWithdrawal};
pub(crate) use saved::SavedFactTable;
pub(crate) use saved::{Content, Saved, StateAuthor};
pub(crate) use writer::{StateWriter, WriteRequest};

use super::clock;
use super::persist::former::FormerName;
use crate::core::Keyring;
use crate::core::start::SavedMembership;
use crate::host::edge::disk::{DiskFile, OpenMode, disk};
use crate::host::os;
use crate::model::remote_drains::DrainLedger;
use crate::node::net::inherited::take_when_released;
use format::Damage;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::TryLockError;
use std::io::{self, Read, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

const STATE: &str = "state";
const JOURNAL: &str = "journal";
const KEYRING: &str = "keyring";
const KEY_HISTORY: &str = "key-history";
const FORMER: &str = "former-names";
const CLUSTER: &str = "cluster";
const HOLDERS: &str = "holders";
const DEADLINE: &str = "passed-deadline";
const MEMBERS: &str = "members";
const RESERVE: &str = "reserve";
const DRAINS: &str = "remote-drains";
const LOCK: &str = "lock";
/// Free space that is left to registrations, in addition to what a new copy of them needs.
const SPARE_BYTES: u64 = 4 << 20;

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another agent uses it.
    #[error(
        "data directory {} is in use by another agent{holder}; stop it, or give this one another --data-dir (or --no-persist)",
        dir.display()
    )]
    InUse {
        /// The directory.
        dir: PathBuf,
        /// A description of the other agent's process, if known.
        holder: String,
    },
    /// A system call failed.
    #[error("cannot {what} {}: {error} (see --data-dir and --no-persist)", path.display())]
    Io {
        /// The operation that failed.
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the system.
        error: io::Error,
    },
}

fn io_error(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DataDirError {
    move |error| DataDirError::Io { what, path: path.to_owned(), error }
}

/// A file is written and synced in pieces of this size. While the state file is merged, the journal is synced too, and a
/// file system may first write everything that is waiting: 20 MB delay it by 25 ms, pieces by 8 ms.
const PIECE_BYTES: usize = 1 << 20;

/// Locks the data directory at `dir` for this process. Returns `None` if the lock is free but the file system
/// is read-only: an open file would prevent the file system from being unmounted and repaired.
fn lock(dir: &Path) -> Result<Option<Box<dyn DiskFile>>, DataDirError> {
    let path = dir.join(LOCK);
    let (mut lock, failed) = match disk().open(&path, OpenMode::Update) {
        Ok(lock) => (lock, None),
        // The file system became read-only or is full. The saved state can still be read, and taking a lock
        // does not write.
        Err(error) => {
            let lock = disk().open_regular(&path).or_else(|_| disk().open(dir, OpenMode::Read));
            match lock.ok().filter(|_| disk().exists(&dir.join(STATE))) {
                Some(lock) => (lock, Some(error.kind())),
                None => return Err(io_error("open", &path)(error)),
            }
        }
    };
    match take_when_released(|| lock.lock_now(), |error| matches!(error, TryLockError::WouldBlock)) {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut pid = String::new();
            let known = lock.take(20).read_to_string(&mut pid).is_ok();
            let number = known.then(|| pid.trim().parse::<u32>().ok()).flatten();
            let holder = number.map_or_else(String::new, |pid| format!(" (process {pid})"));
            return Err(DataDirError::InUse { dir: dir.to_owned(), holder });
        }
        Err(TryLockError::Error(error)) => return Err(io_error("lock", &path)(error)),
    }
    // The process ID is only informative, for users and for the error above. Only the lock counts.
    let pid = format!("{}\n", std::process::id());
    if failed.is_none()
        && let Err(error) = lock.resize(0).and_then(|()| lock.write_all(pid.as_bytes()))
    {
        tracing::warn!(file = %path.display(), %error, "cannot write the process ID to the lock file");
    }
    Ok((failed != Some(io::ErrorKind::ReadOnlyFilesystem)).then_some(lock))
}

/// A data directory that this process keeps locked while the value exists.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    /// `None` while the file system is read-only; the next write takes the lock.
    lock: Mutex<Option<Box<dyn DiskFile>>>,
    /// Reserves a directory on a read-only file system.
    _reserved: Option<os::Reservation>,
    /// Whether the journal is damaged. It is set aside when a new state file holds what could be read.
    has_damaged_journal: AtomicBool,
}

impl DataDir {
    /// Creates the directory with mode 0700 if it does not exist, and locks it.
    pub(crate) fn open(path: &Path) -> Result<Self, DataDirError> {
        disk().create_dir(path).map_err(io_error("create", path))?;
        let lock = lock(path)?;
        let is_read_only = lock.is_none();
        #[cfg(test)]
        let is_read_only = is_read_only && crate::host::edge::simulated().is_none();
        let reserved = if is_read_only {
            let reserved = os::reserve(path).map_err(io_error("reserve", path))?;
            let in_use = || DataDirError::InUse { dir: path.to_owned(), holder: String::new() };
            Some(reserved.ok_or_else(in_use)?)
        } else {
            None
        };
        Ok(Self {
            path: path.to_owned(),
            lock: Mutex::new(lock),
            _reserved: reserved,
            has_damaged_journal: AtomicBool::new(false),
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the directory contains a keyring. Does not need the lock.
    pub(crate) fn has_keyring(path: &Path) -> bool {
        disk().exists(&path.join(KEYRING))
    }

    /// The free space that the history and the saved catalog leave to registrations. Does not need the lock.
    pub(crate) fn bytes_for_registrations(path: &Path) -> u64 {
        let bytes: u64 =
            [STATE, JOURNAL, HOLDERS].iter().filter_map(|name| disk().size(&path.join(name)).ok()).sum();
        // The next state file is written alongside the old one, and its journal grows as large again.
        SPARE_BYTES + 2 * bytes
    }

    /// Reads the saved state without the lock, so another agent may be using the directory. Returns an error
    /// if the state cannot be read.
    pub(crate) fn peek(path: &Path) -> io::Result<Option<Saved>> {
        let mut state = read_file(&path.join(STATE))?;
        loop {
            let Some(file) = state else { return Ok(None) };
            let damaged = |damage: Damage| io::Error::other(damage.to_string());
            let bytes = file.as_ref().map_err(|damage| damaged(damage.clone()))?;
            let saved = format::decode(bytes).map_err(damaged)?;
            let (saved, _) = journal::replay(path, saved, format::checksum(bytes))?;
            // The agent may have replaced the state file and its journal in between.
            state = read_file(&path.join(STATE))?;
            if state.as_ref() == Some(&file) {
                return Ok(Some(saved));
            }
        }
    }

    /// Fails if a start would, because a file cannot be opened. Otherwise returns the keyring that a start would find. Needs no
    /// lock, and sets nothing aside.
    pub(crate) fn peek_keyring(path: &Path) -> Result<Option<Keyring>, DataDirError> {
        for file in
            [STATE, JOURNAL, HOLDERS, FORMER, CLUSTER, DEADLINE, MEMBERS, DRAINS].map(|name| path.join(name))
        {
            match disk().open_regular(&file) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(io_error("read", &file)(error));
                }
                _ => {}
            }
        }
        let path = path.join(KEYRING);
        let file = read_file(&path).map_err(io_error("read", &path))?;
        Ok(file.and_then(|file| Keyring::from_shared(&format::decode(&file.ok()?).ok()?)))
    }

    /// Like [`Self::peek_keyring`], with the other files about the cluster.
    pub(crate) fn peek_membership(path: &Path) -> Result<SavedMembership, DataDirError> {
        fn peek<T: serde::de::DeserializeOwned>(file: &Path) -> Option<T> {
            format::decode(&read_file(file).ok()??.ok()?).ok()
        }
        Ok(SavedMembership {
            keyring: Self::peek_keyring(path)?,
            key_history: peek(&path.join(KEY_HISTORY)),
            cluster: peek(&path.join(CLUSTER)),
            passed_deadline: peek(&path.join(DEADLINE)).unwrap_or(0),
            members: peek(&path.join(MEMBERS)),
        })
    }

    /// Reads the saved state. Returns `None` if there is none, or if it is damaged and was set aside.
    pub(crate) fn load(&self) -> Result<Option<Saved>, DataDirError> {
        let lost = "the state file is damaged; it was set aside and this agent starts without registrations";
        let Some((saved, checksum)) = self.read(STATE, lost)? else {
            // Its changes are of no use without the state that they extend.
            if disk().exists(&self.path.join(JOURNAL)) {
                self.set_aside(JOURNAL)?;
            }
            return Ok(None);
        };
        let path = self.path.join(JOURNAL);
        let (saved, damage) =
            journal::replay(&self.path, saved, checksum).map_err(io_error("read", &path))?;
        if let Some(damage) = damage {
            tracing::error!(
                file = %path.display(),
                reason = %damage,
                "the journal is damaged; this agent starts without the changes after the damage"
            );
            self.has_damaged_journal.store(true, Ordering::Relaxed);
        }
        Ok(Some(saved))
    }

    /// Reads this host's former names. Returns an empty list where [`Self::load`] returns `None`.
    pub(crate) fn load_former_names(&self) -> Result<Vec<FormerName>, DataDirError> {
        let lost = "the file of this host's former names is damaged; it was set aside, and members of those names \
                    have to be removed by hand";
        Ok(self.read(FORMER, lost)?.map(|(names, _)| names).unwrap_or_default())
    }

    pub(crate) fn load_drains(&self) -> Result<DrainLedger, DataDirError> {
        let lost = "the file of remote drains is damaged; it was set aside, and this agent learns them from its peers";
        Ok(self.read::<Vec<_>>(DRAINS, lost)?.into_iter().flat_map(|(states, _)| states).collect())
    }

    /// Saves `drains` if they differ from `kept`, which follows what is on disk.
    pub(crate) fn save_drains(
        &self,
        kept: &mut DrainLedger,
        drains: &DrainLedger,
    ) -> Result<(), DataDirError> {
        if kept != drains {
            self.replace(DRAINS, &drains.states().collect::<Vec<_>>())?;
        }
        kept.clone_from(drains);
        Ok(())
    }

    /// Reads a file. Returns its value and its checksum.
    fn read<T: DeserializeOwned>(&self, name: &str, lost: &str) -> Result<Option<(T, u128)>, DataDirError> {
        let path = self.path.join(name);
        let Some(file) = read_file(&path).map_err(io_error("read", &path))? else { return Ok(None) };
        let read = file.and_then(|file| Ok((format::decode(&file)?, format::checksum(&file))));
        match read {
            Ok(read) => Ok(Some(read)),
            Err(damage) => {
                let aside = self.set_aside(name)?;
                tracing::error!(
                    file = %path.display(),
                    set_aside = %aside.display(),
                    reason = %damage,
                    "{lost}"
                );
                Ok(None)
            }
        }
    }

    fn set_aside(&self, name: &str) -> Result<PathBuf, DataDirError> {
        let path = self.path.join(name);
        let seconds = clock::unix_millis() / 1_000;
        let mut aside = self.path.join(format!("{name}.damaged-{seconds}"));
        let mut again = 1;
        while disk().exists(&aside) {
            aside = self.path.join(format!("{name}.damaged-{seconds}-{again}"));
            again += 1;
        }
        disk().rename(&path, &aside).map_err(io_error("set aside", &path))?;
        Ok(aside)
    }

    /// Replaces the saved state, which is durable when this returns. After an error either the old or the new
    /// state is there, complete.
    pub(crate) fn save(&self, saved: &Saved) -> Result<(), DataDirError> {
        let payload = format::to_bytes(saved).map_err(|e| self.not_encoded(STATE, e))?;
        self.save_state(&format::file_of(&payload))
    }

    /// Replaces the state file and removes the journal of the last one.
    fn save_state(&self, file: &[u8]) -> Result<(), DataDirError> {
        self.replace_file(STATE, file)?;
        if self.has_damaged_journal.load(Ordering::Relaxed) {
            self.set_aside(JOURNAL)?;
            self.has_damaged_journal.store(false, Ordering::Relaxed);
        }
        // If a later state file equalled the one that this journal extends, old changes would return.
        self.remove(JOURNAL)
    }

    /// Replaces the saved list of former names.
    pub(crate) fn save_former_names(&self, names: &[FormerName]) -> Result<(), DataDirError> {
        self.replace(FORMER, &names)
    }

    /// Saves `names` if they differ from `kept`, which follows what is on disk.
    pub(crate) fn save_changed_former_names(
        &self,
        kept: &mut Vec<FormerName>,
        names: &[FormerName],
    ) -> Result<(), DataDirError> {
        if kept.as_slice() != names {
            self.save_former_names(names)?;
            *kept = names.to_vec();
        }
        Ok(())
    }

    fn replace(&self, name: &str, value: &impl Serialize) -> Result<(), DataDirError> {
        let bytes = format::encode(value).map_err(|e| self.not_encoded(name, e))?;
        self.replace_file(name, &bytes)
    }

    fn not_encoded(&self, name: &str, error: String) -> DataDirError {
        io_error("encode", &self.path.join(name))(io::Error::other(error))
    }

    fn replace_file(&self, name: &str, bytes: &[u8]) -> Result<(), DataDirError> {
        self.write_new(name, bytes)?;
        self.put_in_place(name)
    }

    /// Writes the next content of a file next to it. It is durable when this returns, but its name may not be.
    fn write_new(&self, name: &str, bytes: &[u8]) -> Result<(), DataDirError> {
        let mut held = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        if held.is_none() {
            *held = lock(&self.path)?;
        }
        drop(held);
        let new = self.path.join(new_name(name));
        let mut file = disk().open(&new, OpenMode::Truncate).map_err(io_error("create", &new))?;
        let written = bytes.chunks(PIECE_BYTES).try_for_each(|piece| {
            file.write_all(piece)?;
            if piece.len() == PIECE_BYTES { file.sync_content() } else { Ok(()) }
        });
        if let Err(error) = written.and_then(|()| file.sync()) {
            // An incomplete file is useless, and it may be what fills the disk.
            let _ = file.resize(0);
            return Err(io_error("write", &new)(error));
        }
        // If the name is a link to a device, the data was written but not stored.
        file.size().map(drop).map_err(io_error("write", &new))
    }

    /// Replaces a file by its next content.
    fn put_in_place(&self, name: &str) -> Result<(), DataDirError> {
        let path = self.path.join(name);
        disk().rename(&self.path.join(new_name(name)), &path).map_err(io_error("replace", &path))?;
        self.sync()
    }

    /// Appends to a file of `length` bytes. After an error it is cut back to that length.
    fn append(&self, name: &str, length: u64, bytes: &[u8]) -> Result<(), DataDirError> {
        let path = self.path.join(name);
        // Opened each time, so that changes are refused if somebody has removed the directory.
        let mut file = disk().open(&path, OpenMode::Write).map_err(io_error("open", &path))?;
        let size = file.size().map_err(io_error("append to", &path))?;
        if size != length {
            let error = format!("it has {size} bytes, expected {length}");
            return Err(io_error("append to", &path)(io::Error::other(error)));
        }
        let written = file.write_from(length, bytes).and_then(|()| file.sync_content());
        if written.is_err() {
            // Nobody is told that these changes are durable, so they should not return after a restart.
            let _ = file.resize(length).and_then(|()| file.sync_content());
        }
        written.map_err(io_error("append to", &path))
    }

    /// Reads a part of a file.
    fn read_range(&self, name: &str, range: Range<u64>) -> Result<Vec<u8>, DataDirError> {
        let path = self.path.join(name);
        let read = || {
            let mut bytes = vec![0; usize::try_from(range.end - range.start).map_err(io::Error::other)?];
            if !bytes.is_empty() {
                let mut file = disk().open_regular(&path)?;
                file.seek(io::SeekFrom::Start(range.start))?;
                file.read_exact(&mut bytes)?;
            }
            Ok(bytes)
        };
        read().map_err(io_error("read", &path))
    }

    /// Removes a file that may not exist.
    fn remove(&self, name: &str) -> Result<(), DataDirError> {
        let path = self.path.join(name);
        match disk().remove(&path) {
            Ok(()) => self.sync(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(io_error("remove", &path)(error)),
        }
    }

    /// Makes the names in the directory durable. Without this, a power failure can undo a rename.
    fn sync(&self) -> Result<(), DataDirError> {
        disk().sync_dir(&self.path).map_err(io_error("sync", &self.path))
    }
}

/// The name under which the next content of a file is written.
fn new_name(name: &str) -> String {
    format!("{name}.new")
}

/// Reads one of the files. Returns `None` if it does not exist. A file that is too large is not read.
fn read_file(path: &Path) -> io::Result<Option<Result<Vec<u8>, Damage>>> {
    let file = match disk().open(path, OpenMode::Read) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let size = file.size()?;
    if size > format::FILE_BYTES_MAX {
        return Ok(Some(Err(Damage::TooLarge(size))));
    }
    let mut bytes = Vec::new();
    file.take(format::FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(Some(Ok(bytes)))
}

/// Encodes a state file.
pub(crate) fn file_bytes(saved: &Saved) -> Option<Vec<u8>> {
    format::encode(saved).ok()
}

/// Decodes a state file. Returns `None` if it is damaged.
pub(crate) fn file_value(file: &[u8]) -> Option<Saved> {
    format::decode(file).ok()
}

/// Builds a valid state file with this format version around any payload.
pub(crate) fn file_with(version: u32, payload: &[u8]) -> Vec<u8> {
    format::around(version, payload)
}

/// Returns `saved` with the changes of a valid journal that has one record with this payload.
pub(crate) fn with_record(saved: Saved, payload: &[u8]) -> Saved {
    let journal = [journal::header(0), journal::around(payload).unwrap_or_default()].concat();
    saved.with(journal::changes_after(&journal, 0).0)
}

/// Encodes a keyring file.
pub(crate) fn keyring_bytes(ring: &Keyring) -> Option<Vec<u8>> {
    format::encode(&ring.to_shared()).ok()
}

/// Decodes a keyring file. Returns `None` if it is damaged.
pub(crate) fn keyring_value(file: &[u8]) -> Option<Keyring> {
    format::decode(file).ok().and_then(|shared| Keyring::from_shared(&shared))
}

/// Decodes a file of remote drains. Returns `None` if it is damaged.
pub(crate) fn drains_value(file: &[u8]) -> Option<DrainLedger> {
    format::decode::<Vec<_>>(file).ok().map(DrainLedger::from_iter)
}
