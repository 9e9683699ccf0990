//! Decides when what readers see of other nodes goes into the [saved catalog](crate::core::saved).

use crate::core::Agent;
use crate::core::saved::UnsavedChanges;
use crate::model::{EntryKey, Instant, NodeKey};
use crate::node::persist::catalog::{CatalogExtent, CatalogStamp, CatalogWrite, CatalogWriter};
use crate::view::LastResorts;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// A change waits this long after the pause for a turn that happens anyway. A `kill -9` loses the changes of both times.
const WRITE_SLACK: Duration = Duration::from_millis(12);
/// Changes are written at once for this many writes in a row. Most of the time a kill therefore loses nothing.
const WRITE_BURST: u32 = 16;
/// The shortest time between two further writes.
const WRITE_PAUSE: Duration = Duration::from_millis(32);
/// The longest. It needs no timer, because an agent with peers updates its status every second.
const STAMP_EVERY: Duration = Duration::from_secs(3);

pub(super) struct CatalogSaver {
    writer: CatalogWriter,
    /// `None` while there is no file.
    changes: Option<UnsavedChanges>,
    last_resorts: Option<LastResorts>,
    /// When the whole burst is available again.
    refilled_at: Instant,
    stamp_at: Instant,
}

impl CatalogSaver {
    /// With an `extent`, `agent` has just been restored from the file in `dir`.
    pub(super) fn start(dir: PathBuf, extent: Option<CatalogExtent>, agent: &Agent) -> io::Result<Self> {
        Ok(Self {
            writer: CatalogWriter::start(dir, extent)?,
            changes: extent.map(|_| UnsavedChanges::new(agent, true)),
            last_resorts: None,
            refilled_at: Instant::START,
            stamp_at: Instant::START,
        })
    }

    pub(super) fn next_wake(&self) -> Option<Instant> {
        self.changes.as_ref()?.is_pending().then(|| self.write_from() + WRITE_SLACK)
    }

    fn write_from(&self) -> Instant {
        self.refilled_at - WRITE_PAUSE * WRITE_BURST
    }

    /// A member has changed or was removed, or one of its entries has changed.
    pub(super) fn note(&mut self, key: NodeKey, entry: Option<&EntryKey>, agent: &Agent) {
        if let Some(changes) = &mut self.changes {
            changes.note(key, entry, agent);
        }
    }

    /// Has the next [`Self::save`] write at once and look at the free space.
    pub(super) const fn expedite(&mut self) {
        self.stamp_at = Instant::START;
    }

    /// Call this at the end of each turn. `has_others` says whether readers see any other member.
    pub(super) fn save(&mut self, agent: &Agent, last_resorts: &LastResorts, has_others: bool, now: Instant) {
        // The next run trusts a saved catalog, so an agent that is cut off must not leave one.
        let is_whole = agent.catalog_state().can_list() || agent.saved_age(now).is_some();
        if !is_whole || !has_others || agent.is_leaving() || !self.writer.has_room() {
            if self.changes.take().is_some() {
                self.writer.discard();
            }
            return;
        }
        let is_listing =
            if self.changes.is_some() { self.writer.poll_listing() } else { self.writer.is_idle() };
        if is_listing {
            self.changes = Some(UnsavedChanges::new(agent, false));
            self.last_resorts = None;
        }
        let is_paused = now < self.write_from();
        let Some(changes) = &mut self.changes else { return };
        let inspects_disk = is_listing || self.stamp_at <= now;
        if inspects_disk {
            self.stamp_at = now + STAMP_EVERY;
        } else if !changes.is_pending() || is_paused {
            return;
        }
        let records = changes.take(agent, now);
        let last_resorts = match self.last_resorts.replace(Arc::clone(last_resorts)) {
            Some(saved) if Arc::ptr_eq(&saved, last_resorts) => None,
            _ => Some((Arc::clone(last_resorts), now.since_start())),
        };
        if inspects_disk || !records.is_empty() || last_resorts.is_some() {
            self.refilled_at = self.refilled_at.max(now) + WRITE_PAUSE;
            let stamp = CatalogStamp::new(agent, now);
            self.writer.write(CatalogWrite { stamp, records, last_resorts, is_listing, inspects_disk });
        }
    }

    /// Like [`Self::save`], for an agent that exits.
    pub(super) async fn close(
        mut self,
        agent: &mut Agent,
        last_resorts: &LastResorts,
        has_others: bool,
        now: Instant,
    ) {
        if let Some(changes) = &mut self.changes {
            changes.note_all(agent);
        }
        self.expedite();
        self.save(agent, last_resorts, has_others, now);
        self.writer.close().await;
    }
}
