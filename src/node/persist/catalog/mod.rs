//! The file `catalog`, which holds the [saved catalog](crate::core::saved), and when a new run may trust it.
//!
//! ```text
//! magic "SHOALCT1" | stamp, padded to byte 160 | blocks
//! ```
//!
//! The stamp and each block are framed like a record of the [journal](super::journal). Blocks are appended, and the stamp is then
//! overwritten with the new length and time. The file counts whole or not at all, because a missing block may hold a withdrawal.
//!
//! It is never synced: a crash of the process leaves it in the page cache, and after a crash of the host the boot ID differs. It is
//! a cache, so a version that changes its types only has to change the magic.
//!
//! Only agents on Linux save the file, and embedded nodes never do. After a failed write, or when disk space runs low, the agent
//! deletes the file and recreates it later. A new run ignores the file, and logs why, in these cases:
//!
//! - The host was rebooted, or the agent left the cluster.
//! - The agent was down for longer than both `verify_max` and `restart_grace`.
//! - The node name or cluster name has changed, or the key file is unrelated to the saved keyring. A migration with `former_`
//!   settings keeps the catalog.
//! - An older version of Shoal has run since the file was saved.
//! - The file is damaged, incomplete or not writable.

mod writer;

pub(in crate::node) use writer::{CatalogWrite, CatalogWriter};

use super::journal::read_record;
use crate::core::saved::{RestoredCatalog, SavedRecord};
use crate::core::start::StartDecision;
use crate::core::{Agent, Config, Identity, Keyring};
use crate::host::edge;
use crate::host::edge::disk::{OpenMode, disk};
use crate::model::{Generation, Instant, KeyId};
use crate::node::persist::start_plan::Lineage;
use crate::view::LastResorts;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

const NAME: &str = "catalog";
const MAGIC: &[u8] = b"SHOALCT1";
const STAMP_END: usize = 160;

/// Who has written the file, and when it was last known to be right.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(in crate::node) struct CatalogStamp {
    extent: CatalogExtent,
    node: u64,
    boot: u64,
    key: Option<u32>,
    generation: Generation,
    uptime: Duration,
    unix_time: Duration,
    /// The age of the view at that time.
    age: Duration,
}

/// The length of the file, and how much of it is the first listing of the catalog.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(in crate::node) struct CatalogExtent {
    bytes: u64,
    listing_bytes: u64,
}

#[derive(Serialize, Deserialize)]
struct CatalogBlock<Records> {
    uptime: Duration,
    /// All of them if they have changed, and the time on their clock.
    last_resorts: Option<(LastResorts, Duration)>,
    records: Records,
}

impl CatalogStamp {
    pub(in crate::node) fn new(agent: &Agent, now: Instant) -> Self {
        let unheard_for = now.since(agent.last_heard().unwrap_or(Instant::START));
        Self {
            extent: CatalogExtent::default(),
            node: node_hash(&agent.identity().cluster, agent.identity()),
            boot: boot_hash(),
            key: agent.keyring().map(|ring| ring.primary().id().0),
            generation: agent.identity().generation,
            uptime: edge::uptime(),
            unix_time: edge::unix_time(),
            age: agent.saved_age(now).unwrap_or(unheard_for),
        }
    }
}

fn node_hash(cluster: &str, identity: &Identity) -> u64 {
    xxh3_64(format!("{cluster} {} {}", identity.name, identity.id).as_bytes())
}

fn boot_hash() -> u64 {
    xxh3_64(edge::boot_id().unwrap_or_default().as_bytes())
}

/// Why a saved catalog is not used.
#[derive(Debug, thiserror::Error)]
enum CatalogRefusal {
    #[error("it cannot be read and written: {0}")]
    Io(#[from] io::Error),
    #[error("it is damaged or incomplete, or another version has written it")]
    Damaged,
    #[error("the host has been rebooted")]
    Rebooted,
    #[error("it belongs to another node, cluster or key")]
    Foreign,
    #[error("the agent has run without updating it")]
    Outdated,
    #[error("the agent was down for {} s, expected at most {} s", .0.as_secs(), .1.as_secs())]
    Expired(Duration, Duration),
}

/// The run that wants to use the file.
pub(in crate::node) struct CatalogHeir<'a> {
    pub(in crate::node) identity: &'a Identity,
    pub(in crate::node) config: &'a Config,
    pub(in crate::node) decision: &'a StartDecision,
    pub(in crate::node) lineage: Lineage,
    /// The generation in the state file.
    pub(in crate::node) last_generation: Option<Generation>,
}

/// The content of a file that can be trusted.
#[derive(Default)]
pub(in crate::node) struct LoadedCatalog {
    pub(in crate::node) catalog: RestoredCatalog,
    /// On the clock of the new run.
    pub(in crate::node) last_resorts: LastResorts,
    pub(in crate::node) extent: CatalogExtent,
}

impl CatalogHeir<'_> {
    /// Reads the file in `dir`. One that cannot be trusted is logged and removed.
    pub(in crate::node) fn load(&self, dir: &Path) -> Option<LoadedCatalog> {
        let path = dir.join(NAME);
        match self.read(&path) {
            Ok(loaded) => return Some(loaded),
            Err(CatalogRefusal::Io(error)) if error.kind() == io::ErrorKind::NotFound => return None,
            Err(reason @ (CatalogRefusal::Io(_) | CatalogRefusal::Damaged)) => {
                tracing::warn!(file = %path.display(), %reason, "ignoring the saved catalog")
            }
            Err(reason) => tracing::info!(file = %path.display(), %reason, "ignoring the saved catalog"),
        }
        remove(dir).ok();
        None
    }

    fn read(&self, path: &Path) -> Result<LoadedCatalog, CatalogRefusal> {
        disk().size(path)?;
        // The last run cannot have removed a file that it failed to update.
        disk().open(path, OpenMode::Write)?;
        let file = super::read_file(path)?.and_then(Result::ok).filter(|file| file.starts_with(MAGIC));
        let file = file.ok_or(CatalogRefusal::Damaged)?;
        let (stamp, _): (CatalogStamp, _) =
            read_record(&file, MAGIC.len()).ok().flatten().ok_or(CatalogRefusal::Damaged)?;
        let downtime = self.downtime(&stamp)?;
        let length = usize::try_from(stamp.extent.bytes).unwrap_or(usize::MAX);
        let blocks = file.get(STAMP_END..length).ok_or(CatalogRefusal::Damaged)?;

        let mut loaded = LoadedCatalog { extent: stamp.extent, ..LoadedCatalog::default() };
        let mut at = 0;
        while at < blocks.len() {
            let (block, end): (CatalogBlock<Vec<SavedRecord>>, _) =
                read_record(blocks, at).ok().flatten().ok_or(CatalogRefusal::Damaged)?;
            let age = stamp.uptime.saturating_sub(block.uptime).saturating_add(downtime);
            block.records.into_iter().for_each(|record| loaded.catalog.replay(record, age));
            if let Some((mut held, then)) = block.last_resorts {
                let passed_ms = u64::try_from(then.saturating_add(age).as_millis()).unwrap_or(u64::MAX);
                Arc::make_mut(&mut held)
                    .values_mut()
                    .for_each(|until| *until = until.saturating_sub(passed_ms));
                loaded.last_resorts = held;
            }
            at = end;
        }
        loaded.catalog.finish(stamp.age.saturating_add(downtime));
        Ok(loaded)
    }

    /// The time since the stamp, if this run continues the one that wrote it.
    fn downtime(&self, stamp: &CatalogStamp) -> Result<Duration, CatalogRefusal> {
        let has_written = |(cluster, ring): (Option<&str>, Option<&Keyring>)| {
            let has_key = match (stamp.key.map(KeyId), ring) {
                (Some(key), Some(ring)) => ring.ids().contains(&key),
                (key, ring) => key.is_none() && ring.is_none(),
            };
            has_key && stamp.node == node_hash(cluster.unwrap_or(&self.identity.cluster), self.identity)
        };
        let is_own = has_written((None, self.decision.keyring.as_ref()))
            || self.decision.former().is_some_and(has_written);
        if !is_own || !self.decision.awaited().is_empty() {
            return Err(CatalogRefusal::Foreign);
        }
        let (Some(monotonic), true) = (edge::uptime().checked_sub(stamp.uptime), stamp.boot == boot_hash())
        else {
            return Err(CatalogRefusal::Rebooted);
        };
        if self.lineage != Lineage::Continues || Some(stamp.generation) < self.last_generation {
            return Err(CatalogRefusal::Outdated);
        }
        // The monotonic clock stands still while a host is suspended, and the wall clock can be set back.
        let downtime = monotonic.max(edge::unix_time().saturating_sub(stamp.unix_time));
        let longest = self.config.verify_max.max(self.config.restart_grace);
        if downtime > longest {
            return Err(CatalogRefusal::Expired(downtime, longest));
        }
        Ok(downtime)
    }
}

/// Where the node saves its catalog. If it saves none, this removes the file of an earlier run.
pub(in crate::node) fn directory(data_dir: Option<&Path>, is_wanted: bool) -> Option<&Path> {
    // Without a boot ID no file could be trusted.
    if is_wanted && edge::boot_id().is_some() {
        return data_dir;
    }
    remove(data_dir?).ok();
    None
}

/// Removes the file in `dir`, if there is one.
fn remove(dir: &Path) -> io::Result<()> {
    match disk().remove(&dir.join(NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
