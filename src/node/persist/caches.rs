//! Small files with what the agent has observed, so that a restart changes neither its alerts nor its port checks.
//!
//! Nothing waits for a write, because other agents remember the same or this one can learn it again. A failed write is repeated.
//! Each file has the name of the cluster and a list of rows. Releases ignore the files that they do not know.

use super::{WriteBackoff, format, new_name, read_file};
use crate::host::edge::disk::{OpenMode, disk};
use crate::host::edge::task;
use crate::model::Port;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// The pause after a write, so that changes to thousands of services do not keep the disk busy.
const PAUSE_PER_BYTE: Duration = Duration::from_micros(2);
/// The shortest time between two attempts while the content keeps changing.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(100);

/// The content of one file. A clone is cheap.
pub(in crate::node) trait CachedRows: Clone + Send + Sync + 'static {
    const FILE: &str;
    /// The files of earlier releases whose content this one has taken over. They are removed once it is saved.
    const REPLACES: &[&str] = &[];
    /// Part of the file's format.
    type Row: Serialize + DeserializeOwned + Send;

    fn from_rows(rows: Vec<Self::Row>) -> Self;
    fn to_rows(&self) -> Vec<Self::Row>;
    /// The loop calls this in every turn. It may return false for equal contents.
    fn is_same(&self, other: &Self) -> bool;
}

/// The local ports whose servers accept connections, but have not responded to EOF.
#[derive(Clone, Default, PartialEq, Eq)]
pub(in crate::node) struct PortsIgnoringEof(pub(in crate::node) BTreeSet<Port>);

impl CachedRows for PortsIgnoringEof {
    const FILE: &str = "ignores-eof";
    type Row = Port;

    fn from_rows(rows: Vec<Port>) -> Self {
        Self(rows.into_iter().collect())
    }

    fn to_rows(&self) -> Vec<Port> {
        self.0.iter().copied().collect()
    }

    fn is_same(&self, other: &Self) -> bool {
        self == other
    }
}

/// The ID and port of each local instance that has had a listener, and whether it is withdrawn because that has gone.
#[derive(Clone, Default, PartialEq, Eq)]
pub(in crate::node) struct WatchedListeners(pub(in crate::node) Vec<(String, Port, bool)>);

impl CachedRows for WatchedListeners {
    const FILE: &str = "listeners";
    type Row = (String, Port, bool);

    fn from_rows(rows: Vec<Self::Row>) -> Self {
        Self(rows)
    }

    fn to_rows(&self) -> Vec<Self::Row> {
        self.0.clone()
    }

    fn is_same(&self, other: &Self) -> bool {
        self == other
    }
}

/// The loop's end of the task that writes one file.
pub(in crate::node) struct CacheFile<T>(watch::Sender<T>);

impl<T: CachedRows> CacheFile<T> {
    /// Reads what an earlier run in the same cluster has saved in `dir`, and starts the task.
    pub(in crate::node) fn open(dir: &Path, cluster: &str, runtime: &Handle) -> Self {
        let (sender, latest) = watch::channel(T::from_rows(read(&dir.join(T::FILE), cluster)));
        runtime.spawn(task::inherit(save_changes(dir.to_owned(), cluster.to_owned(), latest)));
        Self(sender)
    }

    pub(in crate::node) fn content(&self) -> T {
        self.0.borrow().clone()
    }

    /// Saves `content` soon, if it has changed.
    pub(in crate::node) fn follow(&self, content: &T) {
        if !self.0.borrow().is_same(content) {
            self.0.send_replace(content.clone());
        }
    }
}

pub(super) fn read<Row: DeserializeOwned>(path: &Path, cluster: &str) -> Vec<Row> {
    let Ok(Some(Ok(file))) = read_file(path) else { return Vec::new() };
    let (saved_in, rows): (String, Vec<_>) = format::decode(&file).unwrap_or_default();
    if saved_in == cluster { rows } else { Vec::new() }
}

/// Checks that each kind of cache with this payload is unchanged after it was saved again. See [`crate::fuzzing`].
#[cfg(feature = "agent")]
pub(crate) fn fuzz_caches(payload: &[u8]) {
    fn survives<T: CachedRows<Row: PartialEq>>(file: &[u8]) {
        let Ok((_, rows)) = format::decode::<(String, _)>(file) else { return };
        let rows = T::from_rows(rows).to_rows();
        let saved = format::encode(&("fuzz", &rows)).expect("a cache can be written");
        let (_, again): (String, _) = format::decode(&saved).expect("what was written can be read");
        assert!(T::from_rows(again).to_rows() == rows, "{} changes when it is saved again", T::FILE);
    }
    let file = format::file_of(payload);
    survives::<crate::view::LossLedger>(&file);
    survives::<PortsIgnoringEof>(&file);
    survives::<WatchedListeners>(&file);
    if let Ok(history) = format::decode::<crate::core::KeyHistory>(&file) {
        let saved = format::encode(&history).expect("a key history can be written");
        assert_eq!(format::decode(&saved).ok(), Some(history));
    }
}

async fn save_changes<T: CachedRows>(dir: PathBuf, cluster: String, mut latest: watch::Receiver<T>) {
    let mut backoff = WriteBackoff::default();
    let mut is_failing = false;
    loop {
        let next_change = if is_failing {
            // A change ends the back-off early, because it may need no room.
            tokio::time::timeout(backoff.next_pause(), latest.changed()).await.unwrap_or(Ok(()))
        } else {
            backoff.reset();
            latest.changed().await
        };
        if next_change.is_err() {
            return;
        }
        let content = latest.borrow_and_update().clone();
        let (dir, cluster) = (dir.clone(), cluster.clone());
        match task::spawn_blocking(move || write(&dir, &cluster, &content)).await {
            Ok(Ok(bytes)) => {
                is_failing = false;
                tokio::time::sleep(PAUSE_PER_BYTE * bytes as u32).await;
            }
            Ok(Err(error)) => {
                if !is_failing {
                    tracing::debug!(%error, file = T::FILE, "cannot save a cache");
                }
                is_failing = true;
                tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
            }
            Err(_) => return,
        }
    }
}

/// Returns the size of the file.
fn write<T: CachedRows>(dir: &Path, cluster: &str, content: &T) -> io::Result<usize> {
    let remove = |name: &str| {
        let path = dir.join(name);
        if disk().exists(&path) { disk().remove(&path) } else { Ok(()) }
    };
    let (rows, new) = (content.to_rows(), dir.join(new_name(T::FILE)));
    let mut size = 0;
    if rows.is_empty() {
        // This needs no room, so a full disk cannot keep a service vanished that has returned.
        remove(T::FILE)?;
    } else {
        let bytes = format::encode(&(cluster, rows)).map_err(io::Error::other)?;
        let mut file = disk().open(&new, OpenMode::Truncate)?;
        if let Err(error) = file.write_all(&bytes) {
            // Otherwise each attempt would keep whatever room the disk has regained.
            file.resize(0).ok();
            return Err(error);
        }
        file.sync()?;
        disk().rename(&new, &dir.join(T::FILE))?;
        disk().sync_dir(dir)?;
        size = bytes.len();
    }
    T::REPLACES.iter().try_for_each(|name| remove(name))?;
    Ok(size)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    /// The paused clock does not advance during a write.
    #[tokio::test(start_paused = true)]
    async fn failed_write_is_repeated_without_a_further_change_and_only_until_it_succeeds() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(PortsIgnoringEof::FILE);
        let obstacle = dir.path().join(new_name(PortsIgnoringEof::FILE));
        std::fs::create_dir(&obstacle).unwrap();
        let file = CacheFile::<PortsIgnoringEof>::open(dir.path(), "dc1", &Handle::current());
        file.follow(&PortsIgnoringEof(BTreeSet::from([80])));
        sleep(Duration::from_secs(600)).await;
        assert!(!path.exists());

        std::fs::remove_dir(&obstacle).unwrap();
        sleep(Duration::from_secs(6)).await;
        assert_eq!(read::<Port>(&path, "dc1"), [80]);

        std::fs::remove_file(&path).unwrap();
        sleep(Duration::from_secs(600)).await;
        assert!(!path.exists(), "a saved file was written again");
    }
}
