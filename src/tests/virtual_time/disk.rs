//! A disk in memory that promises no more than POSIX does (Pillai et al. 2014, "All File Systems Are Not Created Equal").
//!
//! A call takes effect at once, and the disk notes when it would have finished. If the process is killed before that, the
//! call is undone. So blocking code can crash between any two calls, although it runs without interruption.
//!
//! At a power cut, each directory keeps only the first of its unsynced changes, and each unsynced sector has its old or its
//! new content. A failed sync forgets which sectors it had to write, as Linux does (Rebello et al. 2020).

use super::machine::machine;
use super::process::simulated;
use super::timeline::{self, now};
use crate::host::edge::disk::{DiskFile, HostDisk, OpenMode};
use imbl::OrdMap;
use rand::RngExt as _;
use rand::rngs::SmallRng;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::{OsStr, OsString};
use std::fs::TryLockError;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, SystemTime};
use tokio::sync::Notify;
use xxhash_rust::xxh3::xxh3_64;

const SECTOR_BYTES: usize = 512;
const BLOCK_BYTES: usize = 4_096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DiskFault {
    /// This many bytes are free. Another program takes whatever is released.
    Full(usize),
    ReadOnly,
    /// Each sync takes this long.
    Slow(Duration),
    /// Every third sync fails.
    FailingSyncs,
}

#[derive(Clone, Default)]
struct Inode {
    bytes: Rc<Vec<u8>>,
    synced: Rc<Vec<u8>>,
    dirty_sectors: BTreeSet<usize>,
}

impl Inode {
    /// Gives the file this size on the disk, and writes the dirty sectors that get there.
    fn write_back(&mut self, size: usize, mut gets_there: impl FnMut() -> bool) {
        let synced = Rc::make_mut(&mut self.synced);
        synced.resize(size, 0);
        for sector in std::mem::take(&mut self.dirty_sectors) {
            let range = sector * SECTOR_BYTES..((sector + 1) * SECTOR_BYTES).min(size).min(self.bytes.len());
            if !range.is_empty() && gets_there() {
                synced[range.clone()].copy_from_slice(&self.bytes[range]);
            }
        }
    }
}

type DirectoryEntries = Rc<BTreeMap<OsString, usize>>;

#[derive(Clone, Default)]
struct FileSystem {
    inodes: OrdMap<usize, Rc<Inode>>,
    /// The entries of each directory at its last sync, and after each change since.
    directories: Rc<BTreeMap<OsString, Vec<DirectoryEntries>>>,
}

fn split(path: &Path) -> (&OsStr, &OsStr) {
    (path.parent().expect("has a directory").as_os_str(), path.file_name().expect("has a name"))
}

impl FileSystem {
    fn entries(&self, dir: &OsStr) -> io::Result<&DirectoryEntries> {
        self.directories.get(dir).and_then(|states| states.last()).ok_or(ErrorKind::NotFound.into())
    }

    fn find(&self, path: &Path) -> io::Result<usize> {
        let (dir, name) = split(path);
        self.entries(dir)?.get(name).copied().ok_or(ErrorKind::NotFound.into())
    }

    fn states_of(&mut self, dir: &OsStr) -> &mut Vec<DirectoryEntries> {
        Rc::make_mut(&mut self.directories).entry(dir.to_owned()).or_insert_with(|| vec![Rc::default()])
    }

    /// Gives a file another name in its directory, or none.
    fn relink(&mut self, inode: usize, dir: &OsStr, name: Option<&OsStr>) -> io::Result<()> {
        let mut entries = BTreeMap::clone(self.entries(dir)?);
        entries.retain(|_, other| *other != inode);
        entries.extend(name.map(|name| (name.to_owned(), inode)));
        self.states_of(dir).push(Rc::new(entries));
        Ok(())
    }

    fn inode(&mut self, number: usize) -> &mut Inode {
        Rc::make_mut(self.inodes.entry(number).or_default())
    }
}

pub(super) struct SimulatedDisk {
    rng: SmallRng,
    files: FileSystem,
    /// When each recent call finishes, with the files before it.
    calls: VecDeque<(Duration, FileSystem)>,
    /// The last fault, and when it ends.
    fault: Option<(DiskFault, Duration)>,
    /// How many calls a fault has failed, delayed or warned of a full disk.
    pub(super) faulted_calls: u64,
    /// The files that could not be opened for writing, and have been neither opened nor removed since. The paths have no
    /// extension, so that `state.new` counts as `state`.
    pub(super) unwritten: BTreeSet<PathBuf>,
    /// The target of each rename, with the hash of the content that it received.
    renames: BTreeSet<(PathBuf, u64)>,
    /// Is notified of each call that changes something.
    pub(super) on_write: Rc<Notify>,
}

impl SimulatedDisk {
    pub(super) fn new(rng: SmallRng) -> Self {
        Self {
            rng,
            files: FileSystem::default(),
            calls: VecDeque::new(),
            fault: None,
            faulted_calls: 0,
            unwritten: BTreeSet::new(),
            renames: BTreeSet::new(),
            on_write: Rc::default(),
        }
    }

    pub(super) fn set_fault(&mut self, fault: DiskFault, until: Duration) {
        self.fault = Some((fault, until));
    }

    fn fault(&self) -> Option<DiskFault> {
        self.fault.filter(|(_, until)| *until > now()).map(|(fault, _)| fault)
    }

    pub(super) fn create_dir(&mut self, dir: &Path) {
        self.files.states_of(dir.as_os_str());
    }

    /// Removes the files of a directory for good. No process may be running.
    pub(super) fn erase(&mut self, dir: &Path) {
        *self.files.states_of(dir.as_os_str()) = vec![DirectoryEntries::default()];
    }

    pub(super) fn text(&self, path: &Path) -> Option<String> {
        Some(String::from_utf8_lossy(&self.files.inodes[&self.files.find(path).ok()?].bytes).into_owned())
    }

    /// Whether a file with exactly this content was ever renamed to `path`.
    pub(super) fn was_renamed_to(&self, path: &Path, content: &str) -> bool {
        self.renames.contains(&(path.to_owned(), xxh3_64(content.as_bytes())))
    }

    pub(super) fn idle_at(&self) -> Duration {
        self.calls.back().map_or(now(), |(at, _)| now().max(*at))
    }

    /// Lets all calls finish now.
    pub(super) fn finish_calls(&mut self) {
        self.calls.clear();
    }

    /// Undoes the calls that have not finished.
    pub(super) fn abandon_calls(&mut self) {
        if let Some((_, before)) = self.calls.drain(..).find(|(at, _)| *at > now()) {
            self.files = before;
        }
    }

    pub(super) fn cut_power(&mut self) {
        let mut linked = BTreeSet::<usize>::new();
        for states in Rc::make_mut(&mut self.files.directories).values_mut() {
            *states = vec![states.swap_remove(self.rng.random_range(0..states.len()))];
            linked.extend(states[0].values());
        }
        for number in linked {
            let inode = self.files.inode(number);
            let (old, new) = (inode.synced.len(), inode.bytes.len());
            let size =
                [old, new, self.rng.random_range(old.min(new)..=old.max(new))][self.rng.random_range(0..3)];
            inode.write_back(size, || self.rng.random_bool(0.7));
            inode.bytes = Rc::clone(&inode.synced);
        }
    }

    fn begin_call(&mut self, takes: Duration) {
        self.calls.retain(|(at, _)| *at > now());
        let jitter = Duration::from_micros(self.rng.random_range(10..600));
        self.calls.push_back((self.idle_at() + takes + jitter, self.files.clone()));
        self.on_write.notify_waiters();
    }

    fn begin_change(&mut self) -> io::Result<()> {
        if self.fault() == Some(DiskFault::ReadOnly) {
            self.faulted_calls += 1;
            return Err(ErrorKind::ReadOnlyFilesystem.into());
        }
        self.begin_call(Duration::ZERO);
        Ok(())
    }

    fn begin_sync(&mut self) -> io::Result<()> {
        self.faulted_calls += u64::from(matches!(self.fault(), Some(DiskFault::Slow(_))));
        self.begin_call(match self.fault {
            Some((DiskFault::Slow(takes), until)) => takes.min(until.saturating_sub(self.idle_at())),
            _ => Duration::from_millis(1),
        });
        if self.fault() == Some(DiskFault::FailingSyncs) && self.rng.random_ratio(1, 3) {
            self.faulted_calls += 1;
            return Err(io::Error::other("Input/output error"));
        }
        Ok(())
    }

    /// Writes as much as fits.
    fn write(&mut self, number: usize, at: usize, bytes: &[u8]) -> io::Result<usize> {
        self.begin_change()?;
        let inode = self.files.inode(number);
        let mut end = at + bytes.len();
        if let Some((DiskFault::Full(free), until)) = &mut self.fault
            && *until > now()
        {
            let allocated = inode.bytes.len().next_multiple_of(BLOCK_BYTES);
            end = end.min(allocated + *free);
            if end <= at {
                self.faulted_calls += 1;
                return Err(ErrorKind::StorageFull.into());
            }
            *free -= end.next_multiple_of(BLOCK_BYTES).saturating_sub(allocated);
        }
        let content = Rc::make_mut(&mut inode.bytes);
        content.resize(content.len().max(end), 0);
        content[at..end].copy_from_slice(&bytes[..end - at]);
        inode.dirty_sectors.extend(at / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES));
        timeline::trace(&end.to_le_bytes());
        Ok(end - at)
    }
}

/// Makes a call of the running process. One that was killed gets nowhere.
fn call<T>(call: impl FnOnce(&mut SimulatedDisk) -> io::Result<T>) -> io::Result<T> {
    let process = simulated().filter(|process| process.is_alive()).ok_or(ErrorKind::BrokenPipe)?;
    machine(process.host, |machine| call(&mut machine.disk))
}

/// The disk of whichever process calls it.
pub(super) struct ProcessDisk;

impl HostDisk for ProcessDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let inode = call(|disk| {
            if mode != OpenMode::Read {
                let file = path.with_extension("");
                if let Err(error) = disk.begin_change() {
                    disk.unwritten.insert(file);
                    return Err(error);
                }
                disk.unwritten.remove(&file);
            }
            match (disk.files.find(path), mode) {
                (Ok(_), OpenMode::CreateShared | OpenMode::CreatePrivate) => {
                    Err(ErrorKind::AlreadyExists.into())
                }
                (
                    Err(_),
                    OpenMode::Update | OpenMode::Truncate | OpenMode::CreateShared | OpenMode::CreatePrivate,
                ) => {
                    let (inode, (dir, name)) = (disk.files.inodes.len(), split(path));
                    disk.files.inode(inode);
                    disk.files.relink(inode, dir, Some(name))?;
                    Ok(inode)
                }
                (found, _) => found,
            }
        })?;
        let file = SimulatedFile { inode, position: 0 };
        if mode == OpenMode::Truncate {
            file.resize(0)?;
        }
        Ok(Box::new(file))
    }

    fn open_private(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.open(path, OpenMode::Write)
    }

    fn size(&self, path: &Path) -> io::Result<u64> {
        self.open(path, OpenMode::Read)?.size()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (dir, name) = split(to);
        call(|disk| {
            disk.begin_change()?;
            let inode = disk.files.find(from)?;
            disk.renames.insert((to.to_owned(), xxh3_64(&disk.files.inodes[&inode].bytes)));
            disk.files.relink(inode, dir, Some(name))
        })
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        call(|disk| {
            disk.begin_change()?;
            disk.unwritten.remove(&path.with_extension(""));
            let inode = disk.files.find(path)?;
            disk.files.relink(inode, split(path).0, None)
        })
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        call(|disk| {
            if disk.files.entries(dir.as_os_str()).is_err() {
                disk.begin_change()?;
                disk.create_dir(dir);
            }
            Ok(())
        })
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        call(|disk| Ok(disk.files.entries(dir.as_os_str())?.keys().map(|name| dir.join(name)).collect()))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        call(|disk| {
            disk.begin_sync()?;
            let entries = Rc::clone(disk.files.entries(dir.as_os_str())?);
            *disk.files.states_of(dir.as_os_str()) = vec![entries];
            Ok(())
        })
    }

    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        call(|disk| {
            let Some(DiskFault::Full(free)) = disk.fault() else { return Ok(1 << 40) };
            disk.faulted_calls += 1;
            Ok(free as u64)
        })
    }
}

#[derive(Debug)]
struct SimulatedFile {
    inode: usize,
    position: usize,
}

impl Read for SimulatedFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = call(|disk| {
            disk.files.inodes[&self.inode].bytes.get(self.position..).unwrap_or_default().read(buffer)
        })?;
        self.position += count;
        Ok(count)
    }
}

impl Write for SimulatedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = call(|disk| disk.write(self.inode, self.position, bytes))?;
        self.position += count;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for SimulatedFile {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let SeekFrom::Start(position) = to else { return Err(ErrorKind::Unsupported.into()) };
        self.position = position as usize;
        Ok(position)
    }
}

impl DiskFile for SimulatedFile {
    fn size(&self) -> io::Result<u64> {
        call(|disk| Ok(disk.files.inodes[&self.inode].bytes.len() as u64))
    }

    fn resize(&self, bytes: u64) -> io::Result<()> {
        call(|disk| {
            disk.begin_change()?;
            Rc::make_mut(&mut disk.files.inode(self.inode).bytes).resize(bytes as usize, 0);
            Ok(())
        })
    }

    fn sync_content(&self) -> io::Result<()> {
        call(|disk| {
            let result = disk.begin_sync();
            let inode = disk.files.inode(self.inode);
            inode.write_back(inode.bytes.len(), || result.is_ok() || disk.rng.random());
            result
        })
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_content()
    }

    /// A host runs one agent at a time.
    fn lock_now(&self) -> Result<(), TryLockError> {
        Ok(())
    }

    fn created(&self) -> Option<SystemTime> {
        None
    }

    /// All files have the same owner and mode.
    fn copy_access(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }
}
