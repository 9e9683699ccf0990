//! The file `reserve`: what the next run has to know even if the disk is full.
//!
//! It holds the withdrawals that the state lacks, and a limit on the indexes that callers have seen. Its space is taken once,
//! and then only overwritten. Freeing a spare file would not do, because whatever has filled the disk takes that space too.
//!
//! The file has two slots, each a length (u32, little-endian) and a note in the [usual format](super::format). Writes
//! alternate between them, so a torn one leaves the previous note.

use super::{DataDir, DataDirError, RESERVE, format, io_error, read_file};
use crate::core::local;
use crate::host::edge::disk::{OpenMode, disk};
use crate::model::{Generation, HolderCommand, InstanceId, Instant, LocalCommand, LocalState};
use serde::{Deserialize, Serialize};
use std::io;

/// Enough for some hundred withdrawals.
const SLOT_BYTES: usize = 32 << 10;
/// Longer reasons are cut, so that one cannot crowd the other withdrawals out.
const REASON_CHARS_MAX: usize = 200;

/// A change that takes instances out of use. The order of the variants is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SavedWithdrawal {
    Deregistration(String),
    /// Of an instance, or of the node.
    Maintenance {
        id: Option<String>,
        reason: String,
    },
    HolderExit(u64),
}

impl SavedWithdrawal {
    pub(crate) fn of(command: &LocalCommand) -> Option<Self> {
        let (id, reason) = match command {
            LocalCommand::DeregisterService(id) => return Some(Self::Deregistration(id.to_string())),
            LocalCommand::ServiceMaintenance { id, enable: true, reason } => (Some(id.to_string()), reason),
            LocalCommand::NodeMaintenance { enable: true, reason } => (None, reason),
            _ => return None,
        };
        Some(Self::Maintenance { id, reason: reason.chars().take(REASON_CHARS_MAX).collect() })
    }

    /// Returns `None` if the state does not have the instance or the holder.
    fn apply(self, state: &mut LocalState, now: Instant) -> Option<()> {
        let command = match self {
            Self::HolderExit(number) => {
                return local::holders::apply(state, &HolderCommand::Release(number), now).ok();
            }
            Self::Deregistration(id) => LocalCommand::DeregisterService(InstanceId::new(id).ok()?),
            Self::Maintenance { id: None, reason } => LocalCommand::NodeMaintenance { enable: true, reason },
            Self::Maintenance { id: Some(id), reason } => {
                LocalCommand::ServiceMaintenance { id: InstanceId::new(id).ok()?, enable: true, reason }
            }
        };
        local::apply(state, &command, now).ok()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ReserveNote {
    /// Counts the writes, and chooses the slot.
    sequence: u64,
    /// The run that wrote it. A state of a later run has the withdrawals, or comes from a release that ignores them.
    generation: Generation,
    index_limit: u64,
    withdrawals: Vec<SavedWithdrawal>,
}

impl ReserveNote {
    fn from_slot(slot: &[u8]) -> Option<Self> {
        let (length, rest) = slot.split_first_chunk::<4>()?;
        format::decode(rest.get(..u32::from_le_bytes(*length) as usize)?).ok()
    }

    /// Drops the newest withdrawals if they do not fit.
    fn fill_slot(&mut self) -> io::Result<Vec<u8>> {
        loop {
            let bytes = format::encode(self).map_err(io::Error::other)?;
            if bytes.len() + 4 <= SLOT_BYTES {
                return Ok([&(bytes.len() as u32).to_le_bytes(), bytes.as_slice()].concat());
            }
            self.withdrawals.pop();
        }
    }
}

/// The note that belongs in the file.
#[derive(Debug, Default)]
pub(crate) struct ReserveFile {
    note: ReserveNote,
    /// Whether this run has synced the file with that note.
    is_current: bool,
    /// Whether the file may hold withdrawals, also after a failed write.
    may_withdraw: bool,
}

impl ReserveFile {
    /// Reads the newest note, for a state that was saved in `generation`. A file that cannot be read counts as empty.
    pub(crate) fn load(dir: &DataDir, generation: Option<Generation>) -> Self {
        let bytes =
            read_file(&dir.path.join(RESERVE)).ok().flatten().and_then(Result::ok).unwrap_or_default();
        let notes = bytes.chunks(SLOT_BYTES).take(2).filter_map(ReserveNote::from_slot);
        let mut note = notes.max_by_key(|note| note.sequence).unwrap_or_default();
        let may_withdraw = !note.withdrawals.is_empty();
        if generation.is_none_or(|saved| saved > note.generation) {
            note.withdrawals.clear();
        }
        Self { note, is_current: false, may_withdraw }
    }

    /// No caller has seen an index this high.
    pub(crate) const fn index_limit(&self) -> u64 {
        self.note.index_limit
    }

    /// Whether the last write of the file succeeded.
    pub(crate) const fn is_current(&self) -> bool {
        self.is_current
    }

    /// Repeats the withdrawals on the restored state.
    pub(crate) fn restore(&self, state: &mut LocalState, now: Instant) {
        // Exits come last: a holder that the state lacks may have kept the instance there for a later drain.
        let mut withdrawals = self.note.withdrawals.clone();
        withdrawals.sort_by_key(|withdrawal| matches!(withdrawal, SavedWithdrawal::HolderExit(_)));
        for withdrawal in withdrawals {
            withdrawal.apply(state, now);
        }
    }

    /// Follows a write of the state, which contained `withdrawals`, and returns its result. That becomes an error if the
    /// next run could undo the write with an earlier withdrawal.
    pub(crate) fn follow(
        &mut self,
        dir: &DataDir,
        written: Result<(), DataDirError>,
        withdrawals: Vec<SavedWithdrawal>,
        (generation, index_limit): (Generation, u64),
    ) -> Result<(), DataDirError> {
        let mut note = ReserveNote { generation, index_limit, ..self.note.clone() };
        if written.is_ok() {
            note.withdrawals.clear();
        } else {
            note.withdrawals
                .extend(withdrawals.into_iter().filter(|new| !self.note.withdrawals.contains(new)));
        }
        if self.is_current && note == self.note {
            return written;
        }
        self.note = note;
        let result = self.write(dir).map_err(io_error("write", &dir.path.join(RESERVE)));
        self.is_current = result.is_ok();
        self.may_withdraw = !self.note.withdrawals.is_empty() || (self.may_withdraw && !self.is_current);
        if self.may_withdraw { written.and(result) } else { written }
    }

    fn write(&mut self, dir: &DataDir) -> io::Result<()> {
        let mut next = ReserveNote { sequence: self.note.sequence.wrapping_add(1), ..self.note.clone() };
        let slot = next.fill_slot()?;
        self.note.withdrawals.truncate(next.withdrawals.len());
        let mut file = disk().open(&dir.path.join(RESERVE), OpenMode::Update)?;
        let size = file.size()?;
        // Not zeros, which a file system may store as a hole.
        file.write_from(size, &vec![0xff; (2 * SLOT_BYTES as u64).saturating_sub(size) as usize])?;
        if !self.is_current {
            // A copy on XFS shares the file's blocks, so the first write to each needs space. If there is none, the slot may
            // still be writable.
            if let Ok(Some(Ok(bytes))) = read_file(&dir.path.join(RESERVE)) {
                file.write_from(0, &bytes).ok();
            }
            // An earlier run may have been killed before it had synced the other slot, or the name.
            file.sync_content()?;
            disk().sync_dir(&dir.path)?;
        }
        file.write_from(next.sequence % 2 * SLOT_BYTES as u64, &slot)?;
        file.sync_content()?;
        self.note = next;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUN: Generation = Generation(7);

    fn fail_to_save(reserve: &mut ReserveFile, dir: &DataDir, holders: std::ops::Range<u64>) {
        let full = io_error("write", &dir.path)(io::ErrorKind::StorageFull.into());
        assert!(
            reserve
                .follow(dir, Err(full), holders.map(SavedWithdrawal::HolderExit).collect(), (RUN, 9))
                .is_err()
        );
    }

    #[test]
    fn reserve_keeps_its_size_and_the_oldest_withdrawals() {
        let home = tempfile::tempdir().unwrap();
        let (dir, mut reserve) = (DataDir::open(home.path()).unwrap(), ReserveFile::default());
        fail_to_save(&mut reserve, &dir, u64::MAX - 3_300..u64::MAX);
        let found = ReserveFile::load(&dir, Some(RUN)).note;
        assert_eq!(found, reserve.note);
        assert!((3_000..3_300).contains(&found.withdrawals.len()));
        assert_eq!(found.withdrawals[0], SavedWithdrawal::HolderExit(u64::MAX - 3_300));
        assert_eq!(disk().size(&home.path().join(RESERVE)).unwrap(), 2 * SLOT_BYTES as u64);
    }

    #[test]
    fn withdrawals_do_not_apply_to_the_state_of_a_later_run() {
        let home = tempfile::tempdir().unwrap();
        let dir = DataDir::open(home.path()).unwrap();
        fail_to_save(&mut ReserveFile::default(), &dir, 1..2);
        let found = ReserveFile::load(&dir, Some(Generation(8)));
        assert_eq!((found.note.withdrawals.len(), found.index_limit()), (0, 9));
    }
}
