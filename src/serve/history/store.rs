//! Keeps the segments of the history within their limit, in files or in memory.
//!
//! A new block goes to memory first, where queries find it, and from there to the end of its file. So a disk that is full,
//! read-only or absent needs no other path: the blocks just stay in memory, under a smaller limit.
//!
//! Registrations matter more than the history. It never writes into a reserve of free space, and it deletes its oldest
//! segments to restore that reserve.

use crate::host::edge::disk::{OpenMode, disk};
use crate::node::persist::DataDir;
use std::collections::VecDeque;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

const DIRECTORY: &str = "history";
/// The limit for blocks in memory is this many times smaller than the history's limit.
const MEMORY_SHARE: u64 = 8;
/// A file takes at least this much of the disk. Counting it bounds the number of files after many restarts.
const FILE_BYTES_MIN: u64 = 4_096;
/// A history of this size is not what has filled the disk, and it explains the outage that follows. So it is kept.
const KEPT_BYTES: u64 = 1 << 20;
/// Bytes that are written after one look at the free space, which costs more than a write. Each sync looks again.
const ALLOWANCE_MAX: u64 = 64 << 10;

#[derive(Debug, Clone)]
pub(super) struct Segment {
    pub(super) number: u64,
    /// The length of its file.
    saved: u64,
    /// The blocks that follow those in the file.
    unsaved: Vec<Arc<[u8]>>,
    unsaved_bytes: u64,
}

impl Segment {
    const fn new(number: u64, saved: u64) -> Self {
        Self { number, saved, unsaved: Vec::new(), unsaved_bytes: 0 }
    }

    pub(super) const fn size(&self) -> u64 {
        self.saved + self.unsaved_bytes
    }
}

/// The segments, oldest first. Only the [`SegmentStore`] changes them, and nobody holds the lock during I/O.
#[derive(Debug)]
pub(super) struct SegmentList {
    data_dir: Option<PathBuf>,
    segments: Mutex<VecDeque<Segment>>,
}

impl SegmentList {
    pub(super) fn new(data_dir: Option<&Path>) -> Self {
        Self { data_dir: data_dir.map(Path::to_owned), segments: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Segment>> {
        self.segments.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn path(&self, number: u64) -> Option<PathBuf> {
        Some(self.data_dir.as_ref()?.join(DIRECTORY).join(format!("{number:010}")))
    }

    pub(super) fn newest_first(&self) -> Vec<Segment> {
        self.lock().iter().rev().cloned().collect()
    }

    /// The bytes in files, and those in memory.
    pub(super) fn sizes(&self) -> (u64, u64) {
        self.lock().iter().fold((0, 0), |(saved, unsaved), it| (saved + it.saved, unsaved + it.unsaved_bytes))
    }

    /// Replaces `bytes` with the content of a segment. What cannot be read looks like a damaged block.
    pub(super) fn read(&self, segment: &Segment, bytes: &mut Vec<u8>) {
        bytes.clear();
        if let Some(path) = self.path(segment.number).filter(|_| segment.saved > 0) {
            bytes.reserve_exact(usize::try_from(segment.saved + segment.unsaved_bytes).unwrap_or(0));
            let _ = disk().open_regular(&path).and_then(|file| file.take(segment.saved).read_to_end(bytes));
            // A short result would look like a write that a crash has interrupted.
            bytes.resize(usize::try_from(segment.saved).unwrap_or(bytes.len() + 1), 0);
        }
        segment.unsaved.iter().for_each(|block| bytes.extend_from_slice(block));
    }
}

/// The writing end of the segments.
#[derive(Debug)]
pub(super) struct SegmentStore {
    list: Arc<SegmentList>,
    bytes_max: u64,
    /// The current segment has lost its file, and with it its snapshot.
    is_broken: bool,
    /// The segments that were written since the last sync begin with this one.
    unsynced_from: Option<u64>,
    /// The directory has a name that is not synced.
    has_new_file: bool,
    is_failing: bool,
    /// Bytes that can be written without another look at the free space.
    allowance: u64,
}

impl SegmentStore {
    /// Finds the segments of earlier runs.
    pub(super) fn open(list: Arc<SegmentList>, bytes_max: u64) -> Self {
        let paths = list.data_dir.iter().filter_map(|dir| disk().list(&dir.join(DIRECTORY)).ok()).flatten();
        let mut found: Vec<Segment> = paths
            .filter_map(|path| {
                let number = path.file_name()?.to_str()?.parse::<u32>().ok()?.into();
                (list.path(number)? == path).then_some(Segment::new(number, disk().size(&path).ok()?))
            })
            .collect();
        found.sort_unstable_by_key(|segment| segment.number);
        // The last run may have exited before it had synced.
        let unsynced_from = found.iter().rev().take(2).map(|segment| segment.number).min();
        *list.lock() = found.into();
        let bytes_max = if list.data_dir.is_some() { bytes_max } else { bytes_max / MEMORY_SHARE };
        Self {
            list,
            bytes_max,
            is_broken: false,
            unsynced_from,
            has_new_file: false,
            is_failing: false,
            allowance: 0,
        }
    }

    pub(super) fn list(&self) -> &SegmentList {
        &self.list
    }

    pub(super) const fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// Whether the next block belongs in a new segment.
    pub(super) const fn is_broken(&self) -> bool {
        self.is_broken
    }

    /// Whether [`Self::save`] or [`Self::sync`] has work left.
    pub(super) const fn is_behind(&self) -> bool {
        self.is_failing || self.unsynced_from.is_some()
    }

    pub(super) fn begin_segment(&mut self) {
        let mut segments = self.list.lock();
        let number = segments.back().map_or(1, |last| last.number + 1);
        segments.push_back(Segment::new(number, 0));
        self.is_broken = false;
    }

    /// Adds a block to the current segment, and drops old segments that exceed the limit.
    pub(super) fn append(&mut self, block: Vec<u8>) {
        if let Some(current) = self.list.lock().back_mut() {
            current.unsaved_bytes += block.len() as u64;
            current.unsaved.push(block.into());
        }
        let size = |it: &Segment| (it.saved + it.unsaved_bytes).next_multiple_of(FILE_BYTES_MIN);
        let mut bytes: u64 = self.list.lock().iter().map(size).sum();
        while bytes > self.bytes_max
            && let Some(oldest) = self.drop_oldest()
        {
            bytes -= size(&oldest);
        }
        if self.is_failing {
            self.limit_memory();
        } else {
            self.write_unsaved();
        }
    }

    /// Drops the unsaved blocks of old segments. Queries show a gap in their place.
    fn limit_memory(&self) {
        let mut excess = self.list.sizes().1.saturating_sub(self.bytes_max / MEMORY_SHARE);
        let mut segments = self.list.lock();
        let current = segments.back().map(|it| it.number);
        segments.retain_mut(|it| {
            if excess > 0 && Some(it.number) != current {
                excess = excess.saturating_sub(it.unsaved_bytes);
                *it = Segment::new(it.number, it.saved);
                return it.saved > 0;
            }
            true
        });
    }

    /// Never drops the current segment.
    fn drop_oldest(&self) -> Option<Segment> {
        let oldest = {
            let mut segments = self.list.lock();
            (segments.len() > 1).then(|| segments.pop_front())??
        };
        if let Some(path) = self.list.path(oldest.number)
            && let Err(error) = disk().remove(&path)
        {
            tracing::debug!(file = %path.display(), %error, "cannot remove a segment of the history");
        }
        Some(oldest)
    }

    /// Writes the blocks that are in memory, if the disk has room for them.
    pub(super) fn save(&mut self) {
        self.allowance = 0;
        self.write_unsaved();
    }

    fn write_unsaved(&mut self) {
        let Some(data_dir) = self.list.data_dir.clone() else { return };
        let result = self.make_room(&data_dir).and_then(|()| {
            let unsaved: Vec<Segment> =
                self.list.lock().iter().filter(|it| it.unsaved_bytes > 0).cloned().collect();
            unsaved.iter().try_for_each(|segment| self.write(segment))
        });
        match (&result, std::mem::replace(&mut self.is_failing, result.is_err())) {
            (Err(error), false) => tracing::warn!(
                dir = %data_dir.join(DIRECTORY).display(),
                %error,
                "cannot save the history; the newest part stays in memory until this works again"
            ),
            (Ok(()), true) => tracing::info!("the history is saved again"),
            (Err(_), true) | (Ok(()), false) => {}
        }
    }

    fn make_room(&mut self, data_dir: &Path) -> io::Result<()> {
        self.allowance = self.allowance.saturating_sub(self.list.sizes().1);
        if self.allowance > 0 {
            return Ok(());
        }
        let reserve = DataDir::bytes_for_registrations(data_dir);
        loop {
            let (free, (saved, unsaved)) = (disk().free_bytes(data_dir)?, self.list.sizes());
            if let Some(spare) = free.checked_sub(reserve + unsaved) {
                self.allowance = spare.min(ALLOWANCE_MAX);
                return Ok(());
            }
            if saved <= KEPT_BYTES || self.drop_oldest().is_none() {
                return Err(io::Error::other(format!(
                    "{free} bytes are free: expected {reserve} for registrations, and {unsaved} more"
                )));
            }
        }
    }

    fn write(&mut self, segment: &Segment) -> io::Result<()> {
        let Some(path) = self.list.path(segment.number) else { return Ok(()) };
        // The file is not kept open, so that its removal is noticed and the file system can be unmounted.
        let mut file = disk().open(&path, OpenMode::Update).or_else(|_| {
            path.parent().map_or(Ok(()), |dir| disk().create_dir(dir))?;
            disk().open(&path, OpenMode::Update)
        })?;
        let start = file.size()?.min(segment.saved);
        self.has_new_file |= start == 0;
        self.is_broken |= start < segment.saved;
        // After an error, the next attempt overwrites the part that was written.
        file.write_from(start, &segment.unsaved.concat())?;
        self.unsynced_from.get_or_insert(segment.number);
        if let Some(stored) = self.list.lock().iter_mut().rfind(|it| it.number == segment.number) {
            *stored = Segment::new(segment.number, start + segment.unsaved_bytes);
        }
        Ok(())
    }

    /// The agent stops. If its last records cannot be saved, an empty segment follows, which takes no space. Queries then show
    /// that records are missing, where they would otherwise infer a crash.
    pub(super) fn close(&mut self) {
        self.save();
        if self.is_failing {
            let next = self.list.lock().back().map_or(1, |last| last.number + 1);
            self.write(&Segment::new(next, 0)).ok();
        }
    }

    /// Makes the files survive a power failure.
    pub(super) fn sync(&mut self) {
        self.allowance = 0;
        let Some(from) = self.unsynced_from.take() else { return };
        let written: Vec<u64> =
            self.list.lock().iter().map(|it| it.number).filter(|number| *number >= from).collect();
        for path in written.into_iter().filter_map(|number| self.list.path(number)) {
            if let Err(error) = disk().open_regular(&path).and_then(|file| file.sync_content()) {
                tracing::debug!(file = %path.display(), %error, "cannot sync a segment of the history");
            }
        }
        if let (Some(data_dir), true) = (&self.list.data_dir, self.has_new_file) {
            self.has_new_file = disk().sync_dir(&data_dir.join(DIRECTORY)).is_err();
        }
    }
}
