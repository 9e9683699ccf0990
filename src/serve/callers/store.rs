//! Keeps the table in the file `callers` of the data directory.
//!
//! The file is JSON, and is replaced as a whole. No lookup waits for it. A new caller is saved within a second or two, because
//! losing one could make a service look unused; counts and times follow within a minute. Whenever the file may have missed
//! more than that, its rows stay, but the recording counts as having begun anew.
//!
//! Open watches are saved only every ten minutes. So the records count as outdated if the agent restarts after a crash and its last
//! save is over 15 minutes old, and also if they come from a backup. The agent cannot notice the restoration of a disk snapshot that
//! is less than 15 minutes old, or that was taken while it was stopped.

use super::coverage::MemberLeave;
use super::identities::SavedProvider;
use super::lock;
use super::recorder::{CallerRecorder, RestoredCallers};
use crate::core::callers::{CallerSnapshot, CallerTable, REMEMBERED_FOR};
use crate::host::edge::disk::{DiskFile, OpenMode, disk};
use crate::host::edge::task;
use crate::model::Instant;
use crate::node::clock;
use crate::node::persist::WriteBackoff;
use serde::{Deserialize, Serialize};
use std::io::{self, BufReader, BufWriter, ErrorKind, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

const FILE: &str = "callers";
const NEW_FILE: &str = "callers.new";
/// The name of the file while it cannot be replaced. Renaming needs no room on the disk.
const STALE_FILE: &str = "callers.stale";
const VERSION: u32 = 1;
/// A full table with the longest texts takes less.
const FILE_BYTES_MAX: u64 = 128 << 20;

/// The pause after a write: this much, or longer if new callers keep a large file changing.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const WRITTEN_BYTES_PER_S: u64 = 50_000;
/// How long other changes wait.
const CHANGES_WAIT: Duration = Duration::from_secs(60);
/// How often the file says that the open watches are still open.
const WATCHES_EVERY: Duration = Duration::from_secs(600);
/// A crash and the restore of a disk's snapshot look alike. If the file is older than this, it may have missed anything.
const CRASH_DOWNTIME_MAX: Duration = Duration::from_secs(900);
/// How long the end of the agent waits for a disk that hangs.
const LAST_WRITE_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Serialize, Deserialize)]
struct SavedCallers {
    version: u32,
    node: String,
    saved_unix_ms: u64,
    /// When the file was created, if its file system tells. A copy from a backup has another time.
    created_unix_us: Option<u64>,
    content: CallerFileContent,
}

/// What one write saves.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct CallerFileContent {
    /// Whether the agent has exited with this write.
    pub(super) is_final: bool,
    pub(super) providers: Vec<SavedProvider>,
    pub(super) last_leave: Option<MemberLeave>,
    pub(super) table: CallerSnapshot,
}

/// The file of one node.
#[derive(Debug)]
pub(crate) struct CallerFile {
    directory: PathBuf,
    node: String,
}

impl CallerFile {
    pub(crate) fn new(data_dir: &Path, node: &str) -> Self {
        Self { directory: data_dir.to_owned(), node: node.to_owned() }
    }

    /// Deletes what an earlier run has recorded.
    pub(crate) fn remove(&self) {
        for path in [FILE, NEW_FILE, STALE_FILE].map(|name| self.directory.join(name)) {
            if disk().exists(&path)
                && let Err(error) = disk().remove(&path)
            {
                tracing::warn!(path = %path.display(), %error, "cannot delete the recorded callers");
            }
        }
    }

    /// What was saved, if anything.
    pub(crate) fn load(&self, unix_ms: u64, now: Instant) -> RestoredCallers {
        for name in [FILE, STALE_FILE] {
            let path = self.directory.join(name);
            let (saved, is_copy) = match read(&path) {
                Ok(read) => read,
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                Err(error) => {
                    tracing::warn!(path = %path.display(), %error, "cannot read the recorded callers; \
                        recording starts from scratch");
                    // If this fails, so will the next write.
                    disk()
                        .rename(&path, &self.directory.join(format!("{FILE}.damaged-{}", unix_ms / 1_000)))
                        .ok();
                    break;
                }
            };
            let CallerFileContent { is_final, providers, last_leave, table } = saved.content;
            let downtime = Duration::from_millis(unix_ms.saturating_sub(saved.saved_unix_ms));
            let mut table = CallerTable::restore(&table, downtime, now);
            // Another node's file comes from a cloned disk, and a very old one from a wrong clock.
            let is_old = downtime > if is_final { REMEMBERED_FOR } else { CRASH_DOWNTIME_MAX };
            if is_copy || is_old || name == STALE_FILE || saved.node != self.node {
                table.begin_anew(now);
            }
            return RestoredCallers { table, providers, last_leave };
        }
        RestoredCallers::none(now)
    }

    /// Returns the size of the file.
    pub(super) fn save(&self, content: CallerFileContent, saved_unix_ms: u64) -> io::Result<u64> {
        let [path, new, stale] = [FILE, NEW_FILE, STALE_FILE].map(|name| self.directory.join(name));
        let saved = SavedCallers {
            version: VERSION,
            node: self.node.clone(),
            saved_unix_ms,
            created_unix_us: None,
            content,
        };
        let replaced = write(&new, saved).and_then(|bytes| disk().rename(&new, &path).map(|()| bytes));
        // Both are attempts to leave things tidy, and the result of the write is what counts.
        if replaced.is_ok() {
            disk().remove(&stale).ok();
            disk().sync_dir(&self.directory)?;
        } else {
            disk().remove(&new).ok();
            disk().rename(&path, &stale).ok();
        }
        replaced
    }
}

fn created_unix_us(file: &dyn DiskFile) -> Option<u64> {
    u64::try_from(file.created()?.duration_since(UNIX_EPOCH).ok()?.as_micros()).ok()
}

/// Also returns whether the file is a copy of the one that was written.
fn read(path: &Path) -> io::Result<(SavedCallers, bool)> {
    let mut file = disk().open_regular(path)?;
    let saved: SavedCallers = serde_json::from_reader(BufReader::new((&mut file).take(FILE_BYTES_MAX)))?;
    if saved.version != VERSION {
        return Err(io::Error::other(format!("its version is {}, expected {VERSION}", saved.version)));
    }
    let is_copy = saved.created_unix_us.zip(created_unix_us(&*file)).is_some_and(|(then, now)| then != now);
    Ok((saved, is_copy))
}

fn write(path: &Path, saved: SavedCallers) -> io::Result<u64> {
    let mut file = BufWriter::new(disk().open(path, OpenMode::Truncate)?);
    let created_unix_us = created_unix_us(&**file.get_ref());
    serde_json::to_writer(&mut file, &SavedCallers { created_unix_us, ..saved })?;
    file.flush()?;
    file.get_ref().sync()?;
    file.get_ref().size()
}

#[derive(Debug)]
struct TableWriter {
    recorder: CallerRecorder,
    file: CallerFile,
    /// Whether the last write failed. The lock keeps writes in order.
    is_failing: Mutex<bool>,
}

impl TableWriter {
    /// Returns the size of the file, or `None` if it could not be written.
    async fn save(self: &Arc<Self>, is_final: bool) -> Option<u64> {
        let writer = Arc::clone(self);
        task::spawn_blocking(move || writer.save_now(is_final)).await.ok()?
    }

    fn save_now(&self, is_final: bool) -> Option<u64> {
        let mut is_failing = lock(&self.is_failing);
        self.recorder.take_changed();
        let table = {
            let (mut table, now) = (self.recorder.table(), self.recorder.now());
            table.expire(now);
            table.snapshot(now)
        };
        let saved = self.file.save(
            CallerFileContent {
                is_final,
                providers: self.recorder.saved_providers(),
                last_leave: self.recorder.last_leave(),
                table,
            },
            clock::unix_millis(),
        );
        if let (Err(error), false) = (&saved, *is_failing) {
            let directory = self.file.directory.display();
            tracing::warn!(%directory, %error, "cannot save the recorded callers; a restart would lose the newest ones");
        }
        *is_failing = saved.is_err();
        saved.ok()
    }

    async fn keep_saved(self: Arc<Self>) {
        let additions = || self.recorder.table().additions();
        let mut backoff = WriteBackoff::default();
        loop {
            let saved_additions = additions();
            let Some(bytes) = self.save(false).await else {
                sleep(backoff.next_pause()).await;
                continue;
            };
            backoff.reset();
            let due = tokio::time::Instant::now() + CHANGES_WAIT;
            sleep(Duration::from_secs(bytes / WRITTEN_BYTES_PER_S).clamp(PAUSE_MIN, CHANGES_WAIT)).await;
            while additions() == saved_additions && timeout_at(due, self.recorder.changed()).await.is_ok() {}
            if !self.recorder.take_changed() && additions() == saved_additions {
                let has_watches = self.recorder.table().has_watches();
                // Without a change, only open watches make the file outdated.
                drop(
                    timeout(if has_watches { WATCHES_EVERY } else { Duration::MAX }, self.recorder.changed())
                        .await,
                );
            }
        }
    }
}

/// Saves a recorder's table until this is closed or dropped.
#[derive(Debug)]
pub(crate) struct CallerStore {
    writer: Arc<TableWriter>,
    task: AbortOnDropHandle<()>,
}

impl CallerStore {
    pub(crate) fn start(recorder: CallerRecorder, file: CallerFile, runtime: &Handle) -> Self {
        let writer = Arc::new(TableWriter { recorder, file, is_failing: Mutex::new(false) });
        let task = AbortOnDropHandle::new(runtime.spawn(task::inherit(Arc::clone(&writer).keep_saved())));
        Self { writer, task }
    }

    /// Saves the table for the last time.
    pub(crate) async fn close(self) {
        drop(self.task);
        if timeout(LAST_WRITE_MAX, self.writer.save(true)).await.is_err() {
            tracing::warn!("the recorded callers were not saved before the agent exited");
        }
    }
}
