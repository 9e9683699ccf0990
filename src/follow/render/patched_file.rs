//! A private file with one large JSON value, in which a small change costs a small write.
//!
//! The first line is the *base*: a whole value. Each further line is a *patch*, which builds a later value from ranges of the base
//! and new text. Patches do not build on each other, so only the last one counts, and a write that a crash has torn spoils no later
//! one. The file is rewritten once its patches are as large as its base.

use super::target;
use crate::host::edge::disk::{DiskFile, OpenMode, disk};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::Path;

/// A smaller value fits into one block of the disk, so a patch would save nothing.
const PATCHED_BYTES_MIN: usize = 4_096;
/// Separates the objects of a list. Any other split would give a correct patch too, but a larger one.
const ROW_END: &str = "},{";

#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum PatchPiece {
    /// The start and the end of a range of the base.
    Copied(usize, usize),
    New(String),
}

/// Returns the latest value.
pub(super) fn read(path: &Path) -> io::Result<String> {
    let file = String::from_utf8(target::read(path)?).map_err(io::Error::other)?;
    Ok(latest_value(&file).ok_or(io::ErrorKind::InvalidData)?.into_owned())
}

/// Saves `value` durably, unless it is unchanged. It must have no line break.
pub(super) fn save(path: &Path, value: &str) -> io::Result<()> {
    // Reading and appending through one descriptor keeps a patch with its base, even if another renderer replaces the file.
    let is_saved = match disk().open_private(path) {
        Ok(mut file) => append_patch(&mut *file, value).unwrap_or(false),
        Err(_) => read(path).is_ok_and(|saved| saved == value),
    };
    if is_saved {
        return Ok(());
    }
    match disk().remove(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = disk().open(path, OpenMode::CreatePrivate)?;
    file.write_all(value.as_bytes())?;
    file.sync()?;
    let path = std::path::absolute(path)?;
    disk().sync_dir(path.parent().unwrap_or(&path))
}

/// Returns false if the file has to be rewritten instead.
fn append_patch(file: &mut dyn DiskFile, value: &str) -> io::Result<bool> {
    let mut saved = String::new();
    file.read_to_string(&mut saved)?;
    if latest_value(&saved).is_some_and(|latest| latest == value) {
        return Ok(true);
    }
    let base = saved.split('\n').next().unwrap_or_default();
    let patch = format!("\n{}", serde_json::to_string(&diff(base, value))?);
    if value.len() < PATCHED_BYTES_MIN || saved.len() + patch.len() > 2 * base.len().min(value.len()) {
        return Ok(false);
    }
    file.write_from(saved.len() as u64, patch.as_bytes())?;
    file.sync_content()?;
    Ok(true)
}

/// `None` if the last patch is damaged.
fn latest_value(file: &str) -> Option<Cow<'_, str>> {
    let Some((base, patches)) = file.split_once('\n') else { return Some(Cow::Borrowed(file)) };
    let pieces: Vec<PatchPiece> = serde_json::from_str(patches.rsplit('\n').next()?).ok()?;
    let mut value = String::new();
    for piece in &pieces {
        value += match piece {
            PatchPiece::Copied(start, end) => base.get(*start..*end)?,
            PatchPiece::New(text) => text,
        };
        // A real patch copies nothing twice. Without this limit, a small file could stand for a huge value.
        if value.len() > file.len() {
            return None;
        }
    }
    Some(Cow::Owned(value))
}

/// Copies each row of `base` at most once.
fn diff(base: &str, value: &str) -> Vec<PatchPiece> {
    // For each distinct row, its positions from last to first.
    let mut unused: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    let mut start = base.len();
    for row in base.split_inclusive(ROW_END).collect::<Vec<_>>().into_iter().rev() {
        start -= row.len();
        unused.entry(row).or_default().push(start);
    }
    let mut pieces = Vec::new();
    for row in value.split_inclusive(ROW_END) {
        match (unused.get_mut(row).and_then(Vec::pop), pieces.last_mut()) {
            (Some(start), Some(PatchPiece::Copied(_, end))) if *end == start => *end += row.len(),
            (Some(start), _) => pieces.push(PatchPiece::Copied(start, start + row.len())),
            (None, Some(PatchPiece::New(text))) => *text += row,
            (None, _) => pieces.push(PatchPiece::New(row.to_owned())),
        }
    }
    pieces
}

/// Checks that any text reads as a value of limited size, and that a patch from its first line to its second reads as the second.
/// See [`crate::fuzzing`].
pub(crate) fn fuzz_patched_file(file: &str) {
    assert!(latest_value(file).is_none_or(|value| value.len() <= file.len()));
    let mut lines = file.split('\n');
    let (Some(base), Some(value)) = (lines.next(), lines.next()) else { return };
    let patch = serde_json::to_string(&diff(base, value)).expect("a patch can be written");
    assert_eq!(latest_value(&format!("{file}\n{patch}")).as_deref(), Some(value));
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};
    use serde_json::{Value, json};
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    fn row(number: u32) -> Value {
        json!({"id": format!("web-{number}"), "meta": {"note": "ä},{\n\"", "version": "1.2.3"}, "port": number})
    }

    fn rows(count: u32) -> Vec<Value> {
        (0..count).map(row).collect()
    }

    #[test]
    fn reads_what_was_last_saved_whatever_an_earlier_crash_has_left() {
        for seed in shoal_testkit::seeds(0..50) {
            let (mut rng, dir) = (SmallRng::seed_from_u64(seed), tempfile::tempdir().expect("a directory"));
            let (path, mut rows) = (dir.path().join("file"), rows(rng.random_range(1..200)));
            for _ in 0..30 {
                for _ in 0..rng.random_range(0..10) {
                    let at = rng.random_range(0..rows.len());
                    match rng.random_range(0..3) {
                        0 if rows.len() > 1 => drop(rows.remove(at)),
                        1 => rows.swap(0, at),
                        _ => rows.insert(at, row(rng.random_range(0..300))),
                    }
                }
                let value = json!(rows).to_string();

                save(&path, &value).expect("is written");

                assert_eq!(read(&path).expect("is readable"), value, "seed {seed}");
                let file = fs::read(&path).expect("is there");
                assert!(file.len() <= 2 * value.len(), "seed {seed}");
                if rng.random_bool(0.2) {
                    let lost = rng.random_range(0..file.len()) >> rng.random_range(0..10);
                    fs::write(&path, &file[..file.len() - lost]).expect("is written");
                }
            }
        }
    }

    #[test]
    fn changing_one_row_writes_a_small_part_of_the_value() {
        let dir = tempfile::tempdir().expect("a directory");
        let (path, mut rows) = (dir.path().join("file"), rows(1_000));
        let (mut written, mut size) = (0, 0);
        for change in 0..100 {
            rows[change * 7] = row(5_000 + change as u32);
            save(&path, &json!(rows).to_string()).expect("is written");
            let before = std::mem::replace(&mut size, fs::read(&path).expect("is there").len());
            written += size.checked_sub(before).unwrap_or(size);
        }
        assert!(written / 100 < json!(rows).to_string().len() / 10, "{written} bytes");
    }

    #[test]
    fn never_appends_to_a_link_or_to_a_file_that_others_can_read() {
        let dir = tempfile::tempdir().expect("a directory");
        let [path, other] = ["file", "other"].map(|name| dir.path().join(name));
        let [old, new] = [200, 201].map(|count| json!(rows(count)).to_string());
        save(&other, &old).expect("is written");
        std::os::unix::fs::symlink(&other, &path).expect("is made");

        save(&path, &new).expect("is written");
        assert_eq!(fs::read_to_string(&other).expect("is there"), old);

        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).expect("the file is ours");
        save(&path, &old).expect("is written");
        assert_eq!(fs::metadata(&path).expect("is there").permissions().mode() & 0o077, 0);
    }
}
