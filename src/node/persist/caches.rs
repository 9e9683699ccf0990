//! Small files with what the agent has observed, so that a restart changes neither its alerts nor its port checks.
//!
//! Nothing waits for a write, and a failure is only logged, because other agents remember the same or this one can learn it again.
//! Each file has the name of the cluster and a list of rows. Releases ignore the files that they do not know.

use super::{format, new_name, read_file};
use crate::host::edge::disk::{OpenMode, disk};
use crate::host::edge::task;
use crate::model::{CrashReport, Port};
use crate::view::{
    LostPrimaries, LostPrimary, OutageOrigin, OutageOrigins, ServiceShortfall, ServiceShortfalls,
    VanishedService, VanishedServices, ViewBuilder,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// The pause after a write, so that changes to thousands of services do not keep the disk busy.
const PAUSE_PER_ROW: Duration = Duration::from_micros(100);

/// The content of one file. A clone is cheap.
pub(in crate::node) trait CachedRows: Clone + Send + Sync + 'static {
    const FILE: &str;
    /// Part of the file's format.
    type Row: Serialize + DeserializeOwned + Send;

    fn from_rows(rows: Vec<Self::Row>) -> Self;
    fn to_rows(&self) -> Vec<Self::Row>;
    /// The loop calls this in every turn. It may return false for equal contents.
    fn is_same(&self, other: &Self) -> bool;
}

impl CachedRows for VanishedServices {
    const FILE: &str = "vanished";
    /// A service, a time and a reason.
    type Row = (String, u64, String);

    fn from_rows(rows: Vec<Self::Row>) -> Self {
        let entry = |(name, since_unix_ms, reason): Self::Row| {
            (Arc::<str>::from(name.to_lowercase()), VanishedService { name, since_unix_ms, reason })
        };
        rows.into_iter().map(entry).collect()
    }

    fn to_rows(&self) -> Vec<Self::Row> {
        self.values().map(|lost| (lost.name.clone(), lost.since_unix_ms, lost.reason.clone())).collect()
    }

    fn is_same(&self, other: &Self) -> bool {
        self.ptr_eq(other)
    }
}

impl CachedRows for LostPrimaries {
    const FILE: &str = "lost-primaries";
    /// A service, a time and a priority.
    type Row = (String, u64, u16);

    fn from_rows(rows: Vec<Self::Row>) -> Self {
        let entry = |(name, since_unix_ms, priority): Self::Row| {
            (Arc::<str>::from(name), LostPrimary { priority, since_unix_ms })
        };
        rows.into_iter().map(entry).collect()
    }

    fn to_rows(&self) -> Vec<Self::Row> {
        self.iter().map(|(name, lost)| (name.to_string(), lost.since_unix_ms, lost.priority)).collect()
    }

    fn is_same(&self, other: &Self) -> bool {
        self.ptr_eq(other)
    }
}

impl CachedRows for ServiceShortfalls {
    const FILE: &str = "crashes";
    /// A service, the instances that it needs, its open crashes and its settled ones. A crash is a node, an ID, a cause and a time.
    type Row = (String, u32, [Vec<(String, String, String, u64)>; 2]);

    fn from_rows(rows: Vec<Self::Row>) -> Self {
        let crash = |(node, id, cause, since_unix_ms)| CrashReport { node, id, cause, since_unix_ms };
        let entry = |(name, needed, lists): Self::Row| {
            let [crashes, settled] = lists.map(|list| list.into_iter().map(crash).collect());
            (
                Arc::<str>::from(name),
                Arc::new(ServiceShortfall { needed, crashes, settled, ..ServiceShortfall::default() }),
            )
        };
        rows.into_iter().map(entry).collect()
    }

    fn to_rows(&self) -> Vec<Self::Row> {
        let row = |crash: CrashReport| (crash.node, crash.id, crash.cause, crash.since_unix_ms);
        let lists = |known: &ServiceShortfall| {
            [&known.crashes, &known.settled].map(|list| list.iter().cloned().map(row).collect())
        };
        self.iter().map(|(name, known)| (name.to_string(), known.needed, lists(known))).collect()
    }

    fn is_same(&self, other: &Self) -> bool {
        self.ptr_eq(other)
    }
}

impl CachedRows for OutageOrigins {
    const FILE: &str = "outages";
    /// A service, and whether a drain began its outage.
    type Row = (String, bool);

    fn from_rows(rows: Vec<Self::Row>) -> Self {
        let origin = |is_drain| if is_drain { OutageOrigin::Drain } else { OutageOrigin::Loss };
        rows.into_iter().map(|(name, is_drain)| (Arc::<str>::from(name), origin(is_drain))).collect()
    }

    fn to_rows(&self) -> Vec<Self::Row> {
        self.iter().map(|(name, origin)| (name.to_string(), *origin == OutageOrigin::Drain)).collect()
    }

    fn is_same(&self, other: &Self) -> bool {
        self.ptr_eq(other)
    }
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

/// The files that keep the alerts about services as they are.
pub(in crate::node) struct ServiceHealthFiles {
    pub(in crate::node) vanished: CacheFile<VanishedServices>,
    pub(in crate::node) lost_primaries: CacheFile<LostPrimaries>,
    pub(in crate::node) outages: CacheFile<OutageOrigins>,
    pub(in crate::node) shortfalls: CacheFile<ServiceShortfalls>,
}

impl ServiceHealthFiles {
    /// Opens the files, and gives `builder` their contents.
    pub(in crate::node) fn open(
        dir: &Path,
        cluster: &str,
        builder: &mut ViewBuilder,
        runtime: &Handle,
    ) -> Self {
        let files = Self {
            vanished: CacheFile::open(dir, cluster, runtime),
            lost_primaries: CacheFile::open(dir, cluster, runtime),
            outages: CacheFile::open(dir, cluster, runtime),
            shortfalls: CacheFile::open(dir, cluster, runtime),
        };
        builder.restore_vanished(files.vanished.content().values().cloned());
        builder.restore_lost_primaries(files.lost_primaries.content());
        builder.restore_shortfalls(files.shortfalls.content());
        builder.restore_outages(files.outages.content());
        files
    }
}

fn read<Row: DeserializeOwned>(path: &Path, cluster: &str) -> Vec<Row> {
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
    survives::<VanishedServices>(&file);
    survives::<LostPrimaries>(&file);
    survives::<OutageOrigins>(&file);
    survives::<ServiceShortfalls>(&file);
    survives::<PortsIgnoringEof>(&file);
    survives::<WatchedListeners>(&file);
    if let Ok(history) = format::decode::<crate::core::KeyHistory>(&file) {
        let saved = format::encode(&history).expect("a key history can be written");
        assert_eq!(format::decode(&saved).ok(), Some(history));
    }
}

async fn save_changes<T: CachedRows>(dir: PathBuf, cluster: String, mut latest: watch::Receiver<T>) {
    while latest.changed().await.is_ok() {
        let content = latest.borrow_and_update().clone();
        let rows = content.to_rows();
        let pause = PAUSE_PER_ROW * rows.len() as u32;
        let (dir, cluster) = (dir.clone(), cluster.clone());
        if let Ok(Err(error)) = task::spawn_blocking(move || write(&dir, T::FILE, &cluster, rows)).await {
            tracing::debug!(%error, file = T::FILE, "cannot save a cache");
        }
        tokio::time::sleep(pause).await;
    }
}

fn write<Row: Serialize>(dir: &Path, name: &str, cluster: &str, rows: Vec<Row>) -> io::Result<()> {
    let (path, new) = (dir.join(name), dir.join(new_name(name)));
    // This needs no room, so a full disk cannot keep a service vanished that has returned.
    if rows.is_empty() {
        return if disk().exists(&path) { disk().remove(&path) } else { Ok(()) };
    }
    let mut file = disk().open(&new, OpenMode::Truncate)?;
    file.write_all(&format::encode(&(cluster, rows)).map_err(io::Error::other)?)?;
    file.sync()?;
    disk().rename(&new, &path)?;
    disk().sync_dir(dir)
}
