//! The files under `--out DIR`.
//!
//! Finished runs are stored one per line, so that an interrupted call can be continued. Reports are replaced
//! atomically, so that readers never see an incomplete file.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::Path;
use std::time::Duration;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

/// Number of attempts to lock a file, and the pause between them.
const LOCK_TRIES: u32 = 20;
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// A finished run with its key.
#[derive(Serialize, serde::Deserialize)]
struct KeyedRun<T> {
    key: String,
    run: T,
}

/// The finished runs of one scenario file, on disk.
pub(super) struct RunStore {
    file: File,
}

impl RunStore {
    /// Opens or creates the file, and returns its runs by key. An incomplete last line is removed, and lines
    /// that this version cannot read are skipped. With `fresh`, the file is emptied first.
    pub(super) fn open<T: DeserializeOwned>(
        path: &Path,
        fresh: bool,
    ) -> io::Result<(Self, BTreeMap<String, T>)> {
        let mut options = File::options();
        let mut file = options.read(true).write(true).create(true).truncate(false).open(path)?;
        lock(&file)?;
        if fresh {
            file.set_len(0)?;
        }
        let mut text = Vec::new();
        file.read_to_end(&mut text)?;
        let whole = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        file.set_len(whole as u64)?;
        file.seek(SeekFrom::End(0))?;
        let lines = text[..whole].split(|byte| *byte == b'\n');
        let runs = lines.filter_map(|line| serde_json::from_slice::<KeyedRun<T>>(line).ok());
        Ok((Self { file }, runs.map(|line| (line.key, line.run)).collect()))
    }

    /// Appends a finished run and syncs the file.
    pub(super) fn append<T: Serialize>(&mut self, key: &str, run: &T) -> io::Result<()> {
        let mut line = serde_json::to_vec(&KeyedRun { key: key.to_owned(), run })?;
        line.push(b'\n');
        self.file.write_all(&line)?;
        self.file.sync_data()
    }
}

/// Locks the file, with several attempts within a fifth of a second.
///
/// A process that is just being started inherits the lock until it executes its own program, so a lock can be
/// held for a moment by accident. A longer wait would not help, because another `shoal simulate` holds the
/// lock until it ends.
#[expect(clippy::disallowed_methods, reason = "the command has nothing else to do during this short wait")]
fn lock(file: &File) -> io::Result<()> {
    for _ in 0..LOCK_TRIES {
        match file.try_lock() {
            Ok(()) => return Ok(()),
            Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_PAUSE),
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
    Err(io::Error::other("another shoal simulate is writing this file"))
}

/// Returns a hash of this program, which is part of every key because another build may give other results.
pub(super) fn program() -> u64 {
    let itself = std::env::current_exe().and_then(std::fs::read);
    itself.map_or_else(|_| xxh3_64(shoal::VERSION.as_bytes()), |bytes| xxh3_64(&bytes))
}

/// Returns the key of a run: a hash of everything that its result depends on.
pub(super) fn key(program: u64, parts: &[&str]) -> String {
    let mut hash = Xxh3::with_seed(program);
    for part in parts {
        hash.update(&(part.len() as u64).to_le_bytes());
        hash.update(part.as_bytes());
    }
    format!("{:032x}", hash.digest128())
}

/// Replaces the file atomically, or leaves the old one.
pub(super) fn write_whole(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."));
    let mut file = tempfile::Builder::new().prefix(".shoal-").tempfile_in(dir)?;
    file.write_all(bytes)?;
    // Temporary files are private. A report is readable for everyone who has access to the directory.
    file.as_file().set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o644))?;
    file.as_file().sync_data()?;
    file.persist(path)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(path: &Path) -> BTreeMap<String, u32> {
        RunStore::open(path, false).expect("it opens").1
    }

    #[test]
    fn loads_finished_runs_and_removes_an_incomplete_line() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("runs.jsonl");
        {
            let (mut store, runs) = RunStore::open::<u32>(&path, false).expect("it opens");
            assert!(runs.is_empty());
            store.append("a", &1_u32).expect("written");
            store.append("b", &2_u32).expect("written");
        }
        let whole = std::fs::read(&path).expect("it is there");
        for cut in 0..whole.len() {
            std::fs::write(&path, &whole[..cut]).expect("cut");
            let runs = open(&path);
            let want = whole[..cut].iter().filter(|byte| **byte == b'\n').count();
            assert_eq!(runs.len(), want, "cut at {cut}");
            let (mut store, _) = RunStore::open::<u32>(&path, false).expect("it opens");
            store.append("c", &3_u32).expect("written");
            drop(store);
            assert_eq!(open(&path).get("c"), Some(&3), "cut at {cut}");
        }
        RunStore::open::<u32>(&path, true).expect("it opens");
        assert!(open(&path).is_empty(), "fresh");
    }

    #[test]
    fn preserves_figures_exactly() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("runs.jsonl");
        let figures: Vec<f64> =
            (1..2_000).map(|n| f64::from(n) * 0.001_234_567_890_123_456_7 / 7.3).collect();
        let (mut store, _) = RunStore::open::<Vec<f64>>(&path, false).expect("it opens");
        store.append("a", &figures).expect("written");
        drop(store);
        let (_, found) = RunStore::open::<Vec<f64>>(&path, false).expect("it opens");
        assert_eq!(found.get("a"), Some(&figures));
    }

    #[test]
    fn rejects_a_second_writer() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("runs.jsonl");
        let _first = RunStore::open::<u32>(&path, false).expect("it opens");
        let second = RunStore::open::<u32>(&path, false).err().expect("refused");
        assert!(second.to_string().contains("another shoal simulate"), "{second}");
    }

    #[test]
    fn keys_separate_their_parts() {
        assert_ne!(key(1, &["ab", "c"]), key(1, &["a", "bc"]));
        assert_ne!(key(1, &["a"]), key(2, &["a"]));
        assert_eq!(key(1, &["a"]), key(1, &["a"]));
    }
}
