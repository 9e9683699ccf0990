//! The saved state: the state file, and the journal of the changes since it was written.
//!
//! Appending to the journal takes as long with many registrations as with few. When the journal is as long as the
//! state file, a thread merges both: it writes a new state file, while further changes are appended. So the state file
//! is written each time the number of changes has doubled, and a start never reads much more than the state.
//!
//! If anything fails, the next write replaces the state file as a whole, and is refused if that fails as well.

use super::format;
use super::journal::{self, JournalRecord};
use super::saved::{self, Content, StateDelta};
use super::writer::WriteRequest;
use super::{DataDir, DataDirError, JOURNAL, STATE};
use crate::node::clock::ClockReading;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::Duration;

/// The state file is replaced when the wall clock has moved by more than this, relative to the monotonic clock. The
/// times in it would be wrong.
const DRIFT_MAX: Duration = Duration::from_millis(100);
/// The journal is not merged before it has this many bytes.
const MERGE_BYTES_MIN: u64 = 1 << 20;
/// How many times as long as when its merge began the journal can become. Then writes wait for the merge.
const GROWTH_MAX: u64 = 4;

/// The saved state. One thread writes it.
#[derive(Debug)]
pub(super) struct StateStore {
    files: Arc<Files>,
    merging: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Files {
    dir: Arc<DataDir>,
    /// `None` if the next write has to replace the state file.
    journal: Mutex<Option<JournalFile>>,
}

/// The journal of the current state file.
#[derive(Debug)]
struct JournalFile {
    /// The checksum of the state file.
    state: u128,
    /// What both files contain together.
    content: Content,
    /// The moment to which the saved times relate.
    moment: ClockReading,
    /// The length of the file; 0 if there is none yet.
    bytes: u64,
    /// The length at which the next merge begins.
    merge_at: u64,
    /// The length when the current merge began.
    merged: Option<u64>,
}

impl JournalFile {
    fn of(file: &[u8], content: Content, moment: ClockReading) -> Self {
        let merge_at = MERGE_BYTES_MIN.max(file.len() as u64);
        Self { state: format::checksum(file), content, moment, bytes: 0, merge_at, merged: None }
    }

    fn append(&mut self, dir: &DataDir, record: &[u8]) -> Result<(), DataDirError> {
        if self.bytes == 0 {
            let file = [&journal::header(self.state), record].concat();
            dir.replace_file(JOURNAL, &file)?;
            self.bytes = file.len() as u64;
        } else {
            dir.append(JOURNAL, self.bytes, record)?;
            self.bytes += record.len() as u64;
        }
        Ok(())
    }
}

/// How a write to the journal ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Appended {
    Done,
    /// The caller has to merge the journal into the state file.
    MergeIsDue,
    /// The state file has to be replaced instead.
    Not,
}

impl StateStore {
    pub(super) fn new(dir: DataDir) -> Self {
        Self { files: Arc::new(Files { dir: Arc::new(dir), journal: Mutex::new(None) }), merging: None }
    }

    pub(super) fn dir(&self) -> Arc<DataDir> {
        Arc::clone(&self.files.dir)
    }

    /// Saves a state, which is durable when this returns. After an error either the last or the new state is there,
    /// complete.
    pub(super) fn write(&mut self, request: WriteRequest) -> Result<(), DataDirError> {
        let appended = if request.is_last { Appended::Not } else { self.files.append(&request) };
        match appended {
            Appended::Done => Ok(()),
            Appended::MergeIsDue => {
                self.wait_for_merge();
                self.merge(request.content, request.moment);
                Ok(())
            }
            Appended::Not => {
                self.wait_for_merge();
                self.files.replace(request)
            }
        }
    }

    fn merge(&mut self, content: Content, moment: ClockReading) {
        let files = Arc::clone(&self.files);
        let merge = move || files.merge(&content, moment);
        #[cfg(test)]
        if crate::host::edge::simulated().is_some() {
            return merge();
        }
        match std::thread::Builder::new().name("shoal-merge".to_owned()).spawn(merge) {
            Ok(thread) => self.merging = Some(thread),
            Err(error) => self.files.give_up(&error),
        }
    }

    fn wait_for_merge(&mut self) {
        if let Some(thread) = self.merging.take() {
            // After a panic the journal grows until the state file is replaced.
            let _ = thread.join();
        }
    }
}

impl Drop for StateStore {
    /// The directory is locked until the merge has ended.
    fn drop(&mut self) {
        self.wait_for_merge();
    }
}

impl Files {
    fn journal(&self) -> MutexGuard<'_, Option<JournalFile>> {
        self.journal.lock().unwrap_or_else(|poisoned| {
            // After a panic, what the value says about the files may be wrong.
            self.journal.clear_poison();
            let mut held = poisoned.into_inner();
            *held = None;
            held
        })
    }

    /// Adds the changes since the last write to the journal.
    fn append(&self, request: &WriteRequest) -> Appended {
        let mut held = self.journal();
        let Some(journal) = held.as_mut() else { return Appended::Not };
        if journal.moment.drift(request.moment) > DRIFT_MAX {
            return Appended::Not;
        }
        let changes = StateDelta::between(&journal.content, &request.content, journal.moment);
        let Some(changes) = changes else { return Appended::Done };
        let written = match journal::encode(&JournalRecord::Changes(Box::new(changes))) {
            Ok(record) if journal.bytes + record.len() as u64 > journal.merge_at * GROWTH_MAX => {
                return Appended::Not;
            }
            Ok(record) => journal.append(&self.dir, &record),
            Err(error) => Err(self.dir.not_encoded(JOURNAL, error)),
        };
        if let Err(error) = written {
            tracing::warn!(%error, "cannot write the journal; writing the whole state file instead");
            *held = None;
            return Appended::Not;
        }
        journal.content = request.content.clone();
        if journal.merged.is_some() || journal.bytes < journal.merge_at {
            return Appended::Done;
        }
        journal.merged = Some(journal.bytes);
        Appended::MergeIsDue
    }

    /// Replaces the state file. No merge may be running.
    fn replace(&self, request: WriteRequest) -> Result<(), DataDirError> {
        let mut held = self.journal();
        *held = None;
        let file = self.encode(&request.content, request.moment)?;
        self.dir.save_state(&file)?;
        if !request.is_last {
            *held = Some(JournalFile::of(&file, request.content, request.moment));
        }
        Ok(())
    }

    fn encode(&self, content: &Content, moment: ClockReading) -> Result<Vec<u8>, DataDirError> {
        let payload = saved::encode(content, moment).map_err(|error| self.dir.not_encoded(STATE, error))?;
        Ok(format::file_of(&payload))
    }

    /// Replaces the state file by one with `content`, which was in the journal when the merge began. The journal keeps
    /// later changes.
    fn merge(&self, content: &Content, moment: ClockReading) {
        let merged = self.encode(content, moment).and_then(|file| {
            self.dir.write_new(STATE, &file)?;
            let mut held = self.journal();
            // Without a journal, the other thread waits for this one and then writes the state file itself.
            held.as_mut().map_or(Ok(()), |journal| self.put_in_place(journal, &file, moment))
        });
        if let Err(error) = merged {
            self.give_up(&error);
        }
    }

    /// Puts the new state file in place, and removes the changes that it contains from the journal.
    fn put_in_place(
        &self,
        journal: &mut JournalFile,
        file: &[u8],
        moment: ClockReading,
    ) -> Result<(), DataDirError> {
        let from = journal.merged.take().unwrap_or(journal.bytes);
        let mut next = JournalFile::of(file, journal.content.clone(), moment);
        let later = self.dir.read_range(JOURNAL, from..journal.bytes)?;
        if later.is_empty() {
            self.dir.put_in_place(STATE)?;
            self.dir.remove(JOURNAL)?;
        } else {
            let mark = journal::encode(&JournalRecord::Merged { state: next.state, from });
            journal.append(&self.dir, &mark.map_err(|error| self.dir.not_encoded(JOURNAL, error))?)?;
            self.dir.put_in_place(STATE)?;
            next.append(&self.dir, &later)?;
        }
        *journal = next;
        Ok(())
    }

    /// Lets the next write replace the state file.
    fn give_up(&self, error: &dyn std::error::Error) {
        tracing::warn!(error = %error, "cannot merge the journal into the state file; the next write tries it again");
        *self.journal() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{add, content, found, request, saved};
    use super::*;
    use crate::model::LocalState;

    #[test]
    fn journal_is_bounded_if_a_merge_does_not_end() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut store = StateStore::new(DataDir::open(dir.path()).expect("opens"));
        let mut state = LocalState::default();
        store.write(request(content(&state, 1))).expect("saves");
        store.files.journal().as_mut().expect("was begun").merged = Some(0);
        let mut longest = 0;
        for n in 0..50 {
            add(&mut state, &format!("s{n}"), 100_000);
            store.write(request(content(&state, 1))).expect("saves");
            let journal = std::fs::metadata(dir.path().join(JOURNAL)).map_or(0, |about| about.len());
            longest = longest.max(journal);
            assert_eq!(found(dir.path()), saved(&content(&state, 1)), "after change {n}");
        }
        let limit = GROWTH_MAX * MERGE_BYTES_MIN;
        assert!((limit - 200_000..=limit).contains(&longest), "the journal had {longest} bytes");
    }
}
