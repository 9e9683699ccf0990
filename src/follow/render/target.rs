//! Writes an output file: prepares it next to the old one and renames it into place.
//!
//! The new file is named `.NAME.XXXXXXXX.new`, with eight random hex digits. It gets the old file's mode and owner, and is
//! synced to disk before the rename.
//!
//! A file that is a mount of its own, as in containers, cannot be replaced by a rename. It is overwritten in
//! place.

use crate::host::edge;
use crate::host::edge::disk::{OpenMode, disk};
use std::ffi::OsStr;
use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// The new content of a file, in a temporary file in the same directory. Dropping it removes that file.
pub(super) struct StagedFile {
    path: PathBuf,
    place: PathBuf,
}

/// Prepares `content` for the file at `out`, with the mode and owner of the existing file. Returns `None` if
/// that has the same content already.
pub(super) fn prepare(out: &Path, content: &[u8]) -> io::Result<Option<StagedFile>> {
    prepare_at(place_of(out)?, content)
}

/// Like [`prepare`], but a symbolic link at `place` is replaced, so that it cannot redirect the write.
pub(super) fn prepare_at(place: PathBuf, content: &[u8]) -> io::Result<Option<StagedFile>> {
    if place.metadata().is_ok_and(|about| !about.is_file()) {
        return Err(io::Error::other("it is not a regular file"));
    }
    let size = match disk().size(&place) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        size => Some(size?),
    };
    if size == Some(content.len() as u64) && read(&place)? == content {
        return Ok(None);
    }
    let path = std::path::absolute(beside(&place, &format!("{:08x}.new", edge::random::<u32>())))?;
    let mut file = disk().open(&path, OpenMode::CreateShared)?;
    let staged = StagedFile { path, place };
    if size.is_some() {
        file.copy_access(&staged.place)?;
    }
    file.write_all(content)?;
    file.sync()?;
    Ok(Some(staged))
}

/// The file that `out` stands for. A symbolic link stays one, and its target gets the new content.
pub(super) fn place_of(out: &Path) -> io::Result<PathBuf> {
    match fs::canonicalize(out) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(out.to_owned()),
        place => place,
    }
}

/// A file that belongs to the one at `place`. Its name begins with a dot, because tools that read every file of a directory
/// skip such names.
pub(super) fn beside(place: &Path, suffix: &str) -> PathBuf {
    let name = place.file_name().unwrap_or(OsStr::new("out")).to_string_lossy();
    place.with_file_name(format!(".{name}.{suffix}"))
}

pub(super) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    disk().open(path, OpenMode::Read)?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

impl StagedFile {
    /// Path of the new content.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Moves it into place.
    pub(super) fn replace(self) -> io::Result<()> {
        match disk().rename(&self.path, &self.place) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                write_over(&self.place, &read(&self.path)?)
            }
            renamed => renamed,
        }
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        // It is gone if it was moved into place.
        disk().remove(&self.path).ok();
    }
}

fn write_over(place: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = disk().open(place, OpenMode::Write)?;
    file.write_all(content)?;
    // Truncate last, so that the file is never empty.
    file.resize(content.len() as u64)?;
    file.sync()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::Permissions;
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    fn write(out: &Path, content: &str) -> bool {
        let prepared = prepare(out, content.as_bytes()).expect("can be prepared");
        let changed = prepared.is_some();
        if let Some(prepared) = prepared {
            assert_eq!(fs::read_to_string(prepared.path()).expect("is there"), content);
            prepared.replace().expect("is put in place");
        }
        changed
    }

    #[test]
    fn keeps_mode_and_links_and_skips_unchanged_content() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (out, link) = (directory.path().join("out"), directory.path().join("link"));
        assert!(write(&out, "one"));
        fs::set_permissions(&out, Permissions::from_mode(0o640)).expect("the file is ours");
        std::os::unix::fs::symlink(&out, &link).expect("a link");
        let inode = fs::metadata(&out).expect("is there").ino();
        assert!(!write(&out, "one") && fs::metadata(&out).expect("is there").ino() == inode);
        assert!(write(&link, "two"));
        assert!(fs::symlink_metadata(&link).expect("is there").is_symlink());
        assert_eq!(fs::read_to_string(&out).expect("is there"), "two");
        assert_eq!(fs::metadata(&out).expect("is there").mode() & 0o7777, 0o640);
        assert_eq!(fs::read_dir(directory.path()).expect("a directory").count(), 2, "nothing is left over");
    }

    #[test]
    fn overwrites_a_file_that_cannot_be_replaced() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let place = directory.path().join("out");
        fs::write(&place, "longer than the new one").expect("is written");
        let inode = fs::metadata(&place).expect("is there").ino();
        let prepared = prepare(&place, b"new").expect("can be prepared").expect("differs");
        write_over(&place, &read(prepared.path()).expect("is there")).expect("is written");
        assert_eq!(fs::read_to_string(&place).expect("is there"), "new");
        assert_eq!(fs::metadata(&place).expect("is there").ino(), inode);
    }

    #[test]
    fn unused_preparation_leaves_no_file() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        drop(prepare(&directory.path().join("out"), b"x").expect("can be prepared"));
        assert_eq!(fs::read_dir(directory.path()).expect("a directory").count(), 0);
        assert!(prepare(directory.path(), b"x").is_err(), "a directory");
        assert!(prepare(&directory.path().join("no/out"), b"x").is_err(), "no such directory");
    }
}
