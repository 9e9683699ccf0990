//! Writes the file `catalog` in a thread of its own.
//!
//! A new listing replaces the file in place. Keeping the old one meanwhile would take twice the space, and a kill would leave a
//! file that lacks the latest withdrawals. For the same reason, any failure removes the file.

use super::{CatalogBlock, CatalogExtent, CatalogStamp, MAGIC, NAME, STAMP_END, remove};
use crate::core::saved::{SavedRecord, UnsavedEntry};
use crate::host::edge::disk::{DiskFile, OpenMode, disk};
use crate::host::edge::task::{self, TaskThread};
use crate::node::persist::{DataDir, format, journal};
use crate::view::LastResorts;
use serde::Serialize;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Writes that can wait for the disk. The last place is kept for the removal of the file.
const QUEUED_MAX: usize = 64;
const BLOCK_RECORDS: usize = 256;
/// Changes may take as much space as the listing before them, and this much in any case.
const CHANGES_BYTES_MIN: u64 = 1 << 20;
/// The free space is read each time the file has grown by this much.
const SPACE_STEP_BYTES: u64 = 64 << 10;
/// How long an agent that exits waits for the last write.
const CLOSE_MAX: Duration = Duration::from_secs(2);

/// What to add to the file.
pub(in crate::node) struct CatalogWrite {
    pub(in crate::node) stamp: CatalogStamp,
    pub(in crate::node) records: Vec<SavedRecord<UnsavedEntry>>,
    /// All of them if they have changed, and the time on their clock.
    pub(in crate::node) last_resorts: Option<(LastResorts, Duration)>,
    /// Whether this is the whole catalog.
    pub(in crate::node) is_listing: bool,
    /// Whether to look at the state of the disk too.
    pub(in crate::node) inspects_disk: bool,
}

/// The loop's end of the thread. `None` in the queue removes the file.
pub(in crate::node) struct CatalogWriter {
    queue: mpsc::Sender<Option<Box<CatalogWrite>>>,
    wants_listing: Arc<AtomicBool>,
    ended: oneshot::Receiver<()>,
}

impl CatalogWriter {
    /// With an `extent`, it continues the file that was loaded from `dir`.
    pub(in crate::node) fn start(dir: PathBuf, extent: Option<CatalogExtent>) -> io::Result<Self> {
        let (queue, mut queued) = mpsc::channel::<Option<Box<CatalogWrite>>>(QUEUED_MAX);
        let (end, ended) = oneshot::channel();
        let wants_listing = Arc::<AtomicBool>::default();
        let mut file = CatalogFile {
            file: extent.and_then(|_| disk().open(&dir.join(NAME), OpenMode::Write).ok()),
            dir,
            extent: extent.unwrap_or_default(),
            is_failing: false,
            wants_listing: Arc::clone(&wants_listing),
        };
        let work = async move {
            while let Some(write) = queued.recv().await {
                task::block(|| match write {
                    Some(write) => file.write(*write),
                    None => drop(file.discard()),
                })
                .await;
            }
        };
        TaskThread::new("shoal-catalog")?.start(work, move |()| drop(end))?;
        Ok(Self { queue, wants_listing, ended })
    }

    pub(in crate::node) fn has_room(&self) -> bool {
        self.queue.capacity() > 1
    }

    pub(in crate::node) fn is_idle(&self) -> bool {
        self.queue.capacity() == QUEUED_MAX
    }

    /// Whether the next write should be a listing, because the file is too long or is gone.
    pub(in crate::node) fn poll_listing(&self) -> bool {
        self.is_idle() && self.wants_listing.swap(false, Ordering::Relaxed)
    }

    /// There must be [room](Self::has_room).
    pub(in crate::node) fn write(&self, write: CatalogWrite) {
        self.queue.try_send(Some(Box::new(write))).ok();
    }

    pub(in crate::node) fn discard(&self) {
        self.queue.try_send(None).ok();
    }

    pub(in crate::node) async fn close(self) {
        drop(self.queue);
        tokio::time::timeout(CLOSE_MAX, self.ended).await.ok();
    }
}

struct CatalogFile {
    dir: PathBuf,
    /// `None` until the next listing.
    file: Option<Box<dyn DiskFile>>,
    extent: CatalogExtent,
    is_failing: bool,
    wants_listing: Arc<AtomicBool>,
}

impl CatalogFile {
    fn write(&mut self, write: CatalogWrite) {
        if self.file.is_none() && !write.is_listing {
            // A listing costs the loop time, so it is only requested when it can succeed.
            if write.inspects_disk
                && self.discard().and_then(|()| self.expect_room(self.extent.bytes)).is_ok()
            {
                self.wants_listing.store(true, Ordering::Relaxed);
            }
            return;
        }
        let result = self.append(write);
        match (&result, std::mem::replace(&mut self.is_failing, result.is_err())) {
            (Err(error), false) => tracing::warn!(
                file = %self.dir.join(NAME).display(),
                %error,
                "cannot save the catalog; until this works again, a restart needs a reachable peer"
            ),
            (Ok(()), true) => tracing::info!("the catalog is saved again"),
            (Err(_), true) | (Ok(()), false) => {}
        }
        if result.is_err() {
            self.discard().ok();
        }
        let CatalogExtent { bytes, listing_bytes } = self.extent;
        let is_too_long = bytes.saturating_sub(listing_bytes) > listing_bytes.max(CHANGES_BYTES_MIN);
        self.wants_listing.store(result.is_ok() && is_too_long, Ordering::Relaxed);
    }

    fn append(&mut self, mut write: CatalogWrite) -> io::Result<()> {
        if write.is_listing {
            self.discard()?;
            self.extent = CatalogExtent { bytes: STAMP_END as u64, listing_bytes: 0 };
            self.expect_room(0)?;
            self.file = Some(disk().open(&self.dir.join(NAME), OpenMode::Truncate)?);
        } else if write.inspects_disk {
            self.expect_room(0)?;
            if disk().size(&self.dir.join(NAME))? < self.extent.bytes {
                return Err(io::Error::other("another process has truncated it"));
            }
        }
        let mut rest = write.records.as_slice();
        while !rest.is_empty() || write.last_resorts.is_some() {
            let (records, later) = rest.split_at(rest.len().min(BLOCK_RECORDS));
            rest = later;
            let block = frame(&CatalogBlock {
                uptime: write.stamp.uptime,
                last_resorts: write.last_resorts.take(),
                records,
            })?;
            let start = self.extent.bytes;
            self.extent.bytes += block.len() as u64;
            if start / SPACE_STEP_BYTES != self.extent.bytes / SPACE_STEP_BYTES {
                self.expect_room(block.len() as u64)?;
            }
            self.write_from(start, &block)?;
        }
        if write.is_listing {
            self.extent.listing_bytes = self.extent.bytes;
        }
        let mut head = [MAGIC, &frame(&CatalogStamp { extent: self.extent, ..write.stamp })?].concat();
        head.resize(STAMP_END, 0);
        self.write_from(0, &head)
    }

    fn write_from(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.as_mut().expect("only an open file is appended to").write_from(offset, bytes)
    }

    fn expect_room(&self, bytes: u64) -> io::Result<()> {
        let (free, reserve) = (disk().free_bytes(&self.dir)?, DataDir::bytes_for_registrations(&self.dir));
        let needed = bytes + SPACE_STEP_BYTES;
        if free < reserve + needed {
            return Err(io::Error::other(format!(
                "{free} bytes are free: expected {reserve} for registrations, and {needed} more"
            )));
        }
        Ok(())
    }

    fn discard(&mut self) -> io::Result<()> {
        // The directory may refuse the removal.
        if let Some(file) = self.file.take() {
            file.resize(0).ok();
        }
        remove(&self.dir)
    }
}

fn frame(value: &impl Serialize) -> io::Result<Vec<u8>> {
    format::to_bytes(value).and_then(|payload| journal::around(&payload)).map_err(io::Error::other)
}
