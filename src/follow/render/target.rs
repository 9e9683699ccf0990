//! Writes an output file: prepares it beside the old one and renames it into place.
//!
//! A file that is a mount of its own, as in containers, cannot be replaced by a rename. It is overwritten in
//! place.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// Mode of a new file, before the umask applies.
const NEW_MODE: u32 = 0o666;

/// The new content of a file, in a temporary file beside it.
pub(super) struct StagedFile {
    file: NamedTempFile,
    place: PathBuf,
}

/// Prepares `content` for the file at `out`, with the mode and owner of the existing file. Returns `None` if
/// that has the same content already.
pub(super) fn prepare(out: &Path, content: &[u8]) -> io::Result<Option<StagedFile>> {
    let place = place_of(out)?;
    let before = match fs::metadata(&place) {
        Ok(before) if !before.is_file() => return Err(io::Error::other("it is not a regular file")),
        Ok(before) => Some(before),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(error),
    };
    if before.as_ref().is_some_and(|before| before.len() == content.len() as u64)
        && fs::read(&place)? == content
    {
        return Ok(None);
    }
    let directory = match place.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    let name = place.file_name().unwrap_or(OsStr::new("out")).to_string_lossy();
    // The name begins with a dot, because tools that read every file of a directory skip such names.
    let mut file = tempfile::Builder::new()
        .prefix(&format!(".{name}."))
        .suffix(".new")
        .permissions(Permissions::from_mode(NEW_MODE))
        .tempfile_in(directory)?;
    if let Some(before) = &before {
        keep_owner_and_mode(file.as_file(), before)?;
    }
    file.write_all(content)?;
    file.as_file().sync_all()?;
    Ok(Some(StagedFile { file, place }))
}

/// The file that `out` stands for. A symbolic link stays one, and its target gets the new content.
pub(super) fn place_of(out: &Path) -> io::Result<PathBuf> {
    match fs::canonicalize(out) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(out.to_owned()),
        place => place,
    }
}

fn keep_owner_and_mode(file: &File, before: &Metadata) -> io::Result<()> {
    let now = file.metadata()?;
    if (now.uid(), now.gid()) != (before.uid(), before.gid()) {
        fchown(file, Some(before.uid()), Some(before.gid())).map_err(|e| {
            let (uid, gid) = (before.uid(), before.gid());
            io::Error::new(e.kind(), format!("its owner {uid}:{gid} cannot be kept: {e}"))
        })?;
    }
    // Set the mode after the owner, because changing the owner clears bits of the mode.
    file.set_permissions(Permissions::from_mode(before.mode() & 0o7777))
}

impl StagedFile {
    /// Path of the new content.
    pub(super) fn path(&self) -> &Path {
        self.file.path()
    }

    /// Moves it into place.
    pub(super) fn replace(self) -> io::Result<()> {
        let Self { file, place } = self;
        match file.persist(&place) {
            Ok(_) => Ok(()),
            Err(error) if error.error.kind() == io::ErrorKind::ResourceBusy => {
                write_over(&place, &error.file)
            }
            Err(error) => Err(error.error),
        }
    }
}

/// Overwrites the file at `place` with the content of `new`.
fn write_over(place: &Path, new: &NamedTempFile) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).open(place)?;
    let length = io::copy(&mut new.reopen()?, &mut file)?;
    // Truncate last, so that the file is never empty.
    file.set_len(length)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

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
        write_over(&place, &prepared.file).expect("is written");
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
