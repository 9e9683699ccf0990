//! Lists of the items that a release offered: one item per line, with its parts after a colon.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// The parts of each item, by the item's name. Parts contain no space.
pub(crate) type Listing = BTreeMap<String, BTreeSet<String>>;

/// The directory that contains one directory for each release.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases")
}

/// The directories of all releases. `RECORD_RELEASE` names one that is recorded.
pub(crate) fn releases() -> Vec<PathBuf> {
    let entries = fs::read_dir(root()).expect("the directory of releases is there");
    let mut found: Vec<PathBuf> =
        entries.map(|e| e.expect("is readable").path()).filter(|path| path.is_dir()).collect();
    found.sort();
    assert!(!found.is_empty(), "no release in {}", root().display());
    found
}

/// The file or directory `name` of each release that has one.
pub(crate) fn recordings_of(name: &str) -> Vec<PathBuf> {
    let mut found: Vec<PathBuf> = releases().iter().map(|release| release.join(name)).collect();
    found.retain(|path| path.exists());
    assert!(!found.is_empty(), "no release has {name}");
    found
}

/// The directory of the release that is being recorded, if one is.
pub(crate) fn recorded() -> Option<PathBuf> {
    let dir = root().join(std::env::var_os("RECORD_RELEASE")?);
    fs::create_dir_all(&dir).expect("the directory can be made");
    Some(dir)
}

fn read(file: &Path) -> Listing {
    let text = fs::read_to_string(file).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
    let line = |line: &str| {
        let (name, parts) = line.split_once(": ").unwrap_or((line, ""));
        (name.to_owned(), parts.split_whitespace().map(str::to_owned).collect())
    };
    text.lines().map(line).collect()
}

fn write(file: &Path, listing: &Listing) {
    let line = |(name, parts): (&String, &BTreeSet<String>)| {
        let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
        format!("{name}: {}\n", parts.join(" "))
    };
    fs::write(file, listing.iter().map(line).collect::<String>()).expect("the list can be written");
}

/// Checks that this version still has every item in the list `name` of each release that has one. `present` returns
/// the items of this version: those that the given list names, or all of them.
pub(crate) fn check_against_releases(name: &str, present: impl Fn(Option<&Listing>) -> Listing) {
    if let Some(dir) = recorded() {
        write(&dir.join(name), &present(None));
    }
    let mut missing = Vec::new();
    for list in recordings_of(name) {
        let promised = read(&list);
        assert!(!promised.is_empty(), "{} is empty", list.display());
        let now = present(Some(&promised));
        let version = list.parent().and_then(Path::file_name).unwrap_or_default().to_string_lossy();
        for (thing, parts) in &promised {
            match now.get(thing) {
                None => missing.push(format!("release {version} had `{thing}`")),
                Some(have) => missing.extend(
                    parts.difference(have).map(|part| format!("release {version}: `{thing}` had `{part}`")),
                ),
            }
        }
    }
    assert!(
        missing.is_empty(),
        "{name}: this version lacks items that programs and scripts of a release use. Keep them. A renamed item \
         must keep its old name as well:\n{}",
        missing.join("\n")
    );
}
