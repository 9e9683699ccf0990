//! Why a configuration was rejected, in words that repeat no secret.

use super::{Origin, Remark};
use crate::model::{abridged, names_secret, without_keys};
use std::path::PathBuf;

/// Why a configuration was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigFault {
    /// A key has an invalid value.
    #[error("{origin}: {key} = {value}: expected {want}")]
    Value {
        /// Where the value was found.
        origin: Origin,
        /// The key as in a file. Flags use `-` instead of `_`.
        key: String,
        /// The value as written.
        value: String,
        /// The expected values.
        want: String,
    },
    /// An unknown key.
    #[error("{origin}: unknown key {key} = {value}: expected {want}")]
    UnknownKey {
        /// Where the key was found.
        origin: Origin,
        /// The key as written.
        key: String,
        /// Its value, shortened.
        value: String,
        /// Known keys with similar names.
        want: String,
    },
    /// Two files give one key of `[access]` or `[tokens]` different values.
    #[error(
        "{origin}: {key} has another value at {earlier}: expected the key in one file, or the same value in both"
    )]
    Conflict {
        /// Where the later value was found.
        origin: Origin,
        /// The key, with its table.
        key: String,
        /// Where the earlier value was found.
        earlier: Origin,
    },
    /// An invalid definition of a service or check.
    #[error("{origin}: {what}: {why}")]
    Definition {
        /// Where the definition was found.
        origin: Origin,
        /// The name of the definition.
        what: String,
        /// The invalid key, and what was expected.
        why: String,
    },
    /// Something that cannot work as written and is not in the configuration of the running agent.
    #[error("{0}")]
    Unworkable(Remark),
    /// A file with invalid syntax.
    #[error("{}: {error}", path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// The error of the parser, with line and column.
        error: String,
    },
    /// An invalid key file, or one that every user can read.
    #[error("key file {}: {error}", path.display())]
    KeyFile {
        /// The file.
        path: PathBuf,
        /// What is wrong, and what was expected. Never contains any content of the file.
        error: String,
    },
    /// A file or directory that cannot be read.
    #[error("cannot read {}: {error}", path.display())]
    Unreadable {
        /// The file or directory.
        path: PathBuf,
        /// The error.
        error: String,
    },
}

impl ConfigFault {
    /// Hides keys wherever they were typed, and the values of unknown settings such as `token`. Shortens oversized values.
    pub(super) fn without_secrets(mut self) -> Self {
        let hide = |text: &mut String| *text = abridged(&without_keys(text));
        match &mut self {
            Self::UnknownKey { key, value, .. } if names_secret(key) => {
                hide(key);
                "***".clone_into(value);
            }
            Self::Value { key, value, .. } | Self::UnknownKey { key, value, .. } => {
                [key, value].into_iter().for_each(hide)
            }
            Self::Definition { what, why, .. } => [what, why].into_iter().for_each(hide),
            Self::Syntax { path, error }
            | Self::KeyFile { path, error }
            | Self::Unreadable { path, error } => {
                *path = without_keys(&path.to_string_lossy()).into();
                hide(error);
            }
            Self::Conflict { key, .. } => hide(key),
            Self::Unworkable(_) => {}
        }
        self
    }
}
