//! Notices changes in the files that settings refer to: tokens, certificates, templates, and the keys of links.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::{Path, PathBuf};

/// No valid template is larger.
const BYTES_MAX: u64 = 16 << 20;

/// A hash of each file's content, or `None` if it is not a readable regular file.
#[derive(Clone, Default)]
pub(super) struct FileDigests(BTreeMap<PathBuf, Option<u64>>);

impl FileDigests {
    pub(super) fn read<'a>(paths: impl Iterator<Item = &'a Path>) -> Self {
        Self(paths.map(|path| (path.to_owned(), digest(path))).collect())
    }

    /// The files of both whose content differs.
    pub(super) fn changed(&self, other: &Self) -> impl Iterator<Item = &Path> {
        let changed =
            self.0.iter().filter(|(path, digest)| other.0.get(*path).is_some_and(|other| other != *digest));
        changed.map(|(path, _)| path.as_path())
    }
}

/// Omits the hashes, because some files hold secrets.
impl std::fmt::Debug for FileDigests {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.keys().fmt(f)
    }
}

fn digest(path: &Path) -> Option<u64> {
    if !path.is_file() {
        return None;
    }
    let mut bytes = Vec::new();
    std::fs::File::open(path).ok()?.take(BYTES_MAX).read_to_end(&mut bytes).ok()?;
    Some(xxhash_rust::xxh3::xxh3_64(&bytes))
}
