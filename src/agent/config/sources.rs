//! Selects the configuration files to read and their formats.
//!
//! Every file of a configuration directory is read or causes a warning. Only an error in `*.toml` or `*.json`
//! prevents the agent from starting. An error in any other file is reported, and the file is skipped.

use super::ConfigFault;
use std::path::{Path, PathBuf};

/// The format of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Language {
    /// Settings and definitions.
    Toml,
    /// Only definitions.
    Json,
    /// Only definitions.
    Hcl,
}

impl Language {
    fn of(path: &Path) -> Option<Self> {
        match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
            "toml" => Some(Self::Toml),
            "json" => Some(Self::Json),
            "hcl" => Some(Self::Hcl),
            _ => None,
        }
    }
}

/// A configuration file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ConfigFile {
    pub(super) path: PathBuf,
    pub(super) language: Language,
    /// An error in this file is reported, but does not prevent the start.
    pub(super) is_optional: bool,
}

impl ConfigFile {
    /// A file that the user named.
    pub(super) fn named(path: &Path) -> Self {
        let language = Language::of(path).unwrap_or(Language::Toml);
        Self { path: path.to_owned(), language, is_optional: false }
    }
}

/// The content of a configuration directory.
#[derive(Debug, Default)]
pub(super) struct ConfigDirectory {
    /// Sorted by name.
    pub(super) sources: Vec<ConfigFile>,
    /// Files with an unsupported extension. Hidden files are ignored: editors, version control and Kubernetes
    /// volumes use them for their own purposes.
    pub(super) others: Vec<PathBuf>,
}

impl ConfigDirectory {
    pub(super) fn read(dir: &Path) -> Result<Self, ConfigFault> {
        let unreadable = |error: std::io::Error| ConfigFault::Unreadable {
            path: dir.to_owned(),
            error: format!("{error}{}", if dir.is_file() { "; pass a file with --config" } else { "" }),
        };
        let mut found = Self::default();
        for entry in std::fs::read_dir(dir).map_err(unreadable)? {
            let path = entry.map_err(unreadable)?.path();
            if path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".")) {
                continue;
            }
            let was_read = matches!(path.extension().and_then(|e| e.to_str()), Some("toml" | "json"));
            match Language::of(&path) {
                Some(language) => found.sources.push(ConfigFile { path, language, is_optional: !was_read }),
                None if path.is_dir() && !holds_sources(&path) => {}
                None => found.others.push(path),
            }
        }
        found.sources.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        found.others.sort_unstable();
        Ok(found)
    }
}

/// Whether a directory contains files that a user may expect to be read.
fn holds_sources(dir: &Path) -> bool {
    std::fs::read_dir(dir).is_ok_and(|entries| entries.flatten().any(|e| Language::of(&e.path()).is_some()))
}
