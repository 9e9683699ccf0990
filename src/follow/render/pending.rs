//! Remembers that `--exec` still has to run for a replaced file, also if this process is killed before.
//!
//! The next process finds the file unchanged, so nothing else would make it run the command. The mark is an
//! empty file next to the output file.

use super::target::{beside, place_of};
use crate::host::edge::disk::{OpenMode, disk};
use std::io;
use std::path::{Path, PathBuf};

/// Marks the file at `out`, which is about to be replaced.
pub(super) fn mark(out: &Path) -> io::Result<()> {
    match disk().open(&mark_of(out)?, OpenMode::CreateShared) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

/// Whether the file at `out` was replaced without a successful command after it.
pub(super) fn is_marked(out: &Path) -> bool {
    mark_of(out).is_ok_and(|mark| disk().exists(&mark) || mark.is_symlink())
}

/// Removes the mark of the file at `out`, if there is one.
pub(super) fn unmark(out: &Path) -> io::Result<()> {
    match disk().remove(&mark_of(out)?) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn mark_of(out: &Path) -> io::Result<PathBuf> {
    Ok(beside(&place_of(out)?, "exec"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;

    #[test]
    fn mark_belongs_to_the_file_behind_a_link_and_changes_no_other() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let [out, link, other] = ["out", "link", "other"].map(|name| directory.path().join(name));
        fs::write(&out, "text").expect("is written");
        fs::write(&other, "text").expect("is written");
        symlink(&out, &link).expect("a link");
        assert!(!is_marked(&out));
        for _ in 0..2 {
            mark(&link).expect("is marked");
        }
        assert!(is_marked(&out) && is_marked(&link) && !is_marked(&other));
        for _ in 0..2 {
            unmark(&out).expect("is not marked any more");
        }
        assert!(!is_marked(&link));
        symlink(&other, directory.path().join(".out.exec")).expect("a link");
        mark(&out).expect("is marked");
        assert_eq!(fs::read_to_string(&other).expect("is there"), "text");
    }
}
