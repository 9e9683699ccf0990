//! Reads the key file, builds the keyring at the start, and advises operators about missing keys.
//!
//! A key file that every user of the host can read is rejected, not only warned about. The key is the only
//! protection against forged datagrams, and if the agent started anyway, the file would never be corrected.
//! Read access for a group is permitted, because secrets are often mounted into containers that way.

use super::files;
use crate::core::{Keyring, MissingKey};
use crate::model::{KEY_WANT, KEYS_MAX, KeyId, KeyMaterial, KeyringError};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Maximum size of a key file in bytes.
const FILE_BYTES_MAX: usize = 64 * 1024;
/// The permission bits that are not allowed: write access for the group, and any access for others.
const LAX_MODE: u32 = 0o027;

/// Why a key file was rejected. The text never contains any content of the file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum KeyFileError {
    /// It cannot be read.
    #[error("{0}")]
    Unreadable(String),
    /// It is invalid, or every user can read it.
    #[error("{0}")]
    Invalid(String),
}

/// Reads a key file: one base64 key per line, the primary key first. `#` starts a comment.
pub(crate) fn read(path: &Path) -> Result<Vec<KeyMaterial>, KeyFileError> {
    let unreadable = |error: std::io::Error| {
        let is_missing = error.kind() == std::io::ErrorKind::NotFound;
        let advice = "; copy the key file of another host, or make the first key with `shoal keygen FILE`";
        KeyFileError::Unreadable(format!("{error}{}", if is_missing { advice } else { "" }))
    };
    let refused = KeyFileError::Invalid;
    let (about, text) = files::read_input(path, FILE_BYTES_MAX).map_err(unreadable)?;
    if about.is_file() && about.mode() & LAX_MODE != 0 {
        return Err(refused(format!(
            "mode {:04o} lets others of this host read the cluster's keys or change them: expected 0600, or 0640 for \
             a group (chmod 0600 {})",
            about.mode() & 0o7777,
            path.display()
        )));
    }
    // Do not show an invalid line, which may contain most of a key.
    let keys =
        KeyMaterial::parse_lines(&text).map_err(|n| refused(format!("line {n}: expected {KEY_WANT}")))?;
    if keys.is_empty() || keys.len() > KEYS_MAX {
        return Err(refused(format!(
            "it holds {} keys: expected 1 to {KEYS_MAX}, one per line (`shoal keygen` makes one)",
            keys.len()
        )));
    }
    Ok(keys)
}

/// Returns the keyring for a new run: the saved keyring, and those keys of the file that were not removed
/// since.
pub(crate) fn at_start(kept: Option<Keyring>, file: &[KeyMaterial]) -> Option<Keyring> {
    let Some(mut ring) = kept else { return Keyring::new(file) };
    log_left_out(&ring.install_from_file(file));
    if let Some(first) = file.first()
        && first != ring.primary()
    {
        tracing::info!(
            primary = %ring.primary().id(),
            first = %first.id(),
            "the key file does not begin with the primary key: the saved keyring takes precedence"
        );
    }
    Some(ring)
}

/// Logs which keys of the file are not accepted, and why.
pub(crate) fn log_left_out(left_out: &[(KeyId, Option<KeyringError>)]) {
    for (key, error) in left_out {
        match error {
            None => tracing::warn!(
                %key,
                "this key of the key file was removed from the cluster's keyring and is not accepted: take it out"
            ),
            Some(error) => tracing::warn!(%key, %error, "this key of the key file is not accepted"),
        }
    }
}

/// Returns advice about keys that only this agent's memory contains.
pub(crate) fn unsaved(ids: &[KeyId]) -> String {
    let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
    format!(
        "key {} could not be saved here: after its next start this agent cannot join a cluster that encrypts with \
         it; make room on the disk of --data-dir, or add the key to --key-file, before a restart",
        ids.join(", key ")
    )
}

/// Returns advice about a key that this agent has seen but does not have.
pub(crate) fn advice(missing: &MissingKey, primary: KeyId) -> String {
    let MissingKey { id, from, removed, .. } = missing;
    if *removed {
        return format!(
            "{from} encrypts with key {id}, which was removed from this cluster's keyring: that host was away during \
             a rotation; on that host, run `shoal keyring install --key-file FILE` with key {primary} in FILE, or add \
             the key to its --key-file and run `shoal reload`; but if key {id} has leaked, follow docs/transitions.md"
        );
    }
    format!(
        "{from} encrypts with key {id}, which this agent does not have: compare `shoal keyring list` on both hosts with \
         a healthy member; on a host that missed a rotation, run `shoal keyring install --key-file FILE` with the \
         cluster's key; for a host that started with the wrong key file, follow docs/troubleshooting.md; never install \
         an outsider's key in your cluster"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn file(text: &str, mode: u32) -> (tempfile::TempDir, std::path::PathBuf) {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("keys");
        std::fs::write(&path, text).expect("writes");
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).expect("the file is ours");
        (dir, path)
    }

    fn key(n: u8) -> KeyMaterial {
        KeyMaterial::from_bytes([n; 32])
    }

    #[test]
    fn first_key_of_the_file_is_primary_and_comments_are_ignored() {
        let (a, b) = (key(1), key(2));
        let text =
            format!("# old and new\n{}\n\n  {} # to go\n{}\n", a.to_base64(), b.to_base64(), a.to_base64());
        for mode in [0o600, 0o400, 0o640, 0o440] {
            let (_dir, path) = file(&text, mode);
            assert_eq!(read(&path), Ok(vec![a.clone(), b.clone()]), "{mode:o}");
        }
    }

    #[test]
    fn error_about_an_invalid_key_file_shows_no_key() {
        let secret = &key(1).to_base64()[1..];
        let (_dir, path) = file(&format!("# x\n{secret}\n"), 0o600);
        let error = read(&path).expect_err("is cut").to_string();
        assert!(error.contains("line 2: expected a key of 32 bytes in base64"), "{error}");
        assert!(!error.contains(secret), "{error}");
        let (_dir, path) = file("# none\n", 0o600);
        let error = read(&path).expect_err("is empty").to_string();
        assert!(error.contains("it holds 0 keys: expected 1 to 8"), "{error}");
        let many: String = (0..9).map(|n| key(n).to_base64() + "\n").collect();
        let (_dir, path) = file(&many, 0o600);
        assert!(read(&path).is_err());
    }

    #[test]
    fn rejects_a_key_file_with_lax_permissions() {
        for mode in [0o644, 0o604, 0o602, 0o660, 0o666] {
            let (_dir, path) = file(&key(1).to_base64(), mode);
            let error = read(&path).expect_err("is lax").to_string();
            assert!(error.contains(&format!("mode {mode:04o}")) && error.contains("chmod 0600"), "{error}");
        }
    }

    #[test]
    fn saved_keyring_takes_precedence_over_the_key_file() {
        let mut kept = Keyring::new(&[key(1), key(2)]).expect("has keys");
        kept.choose(key(2).id(), crate::model::NodeKey(1)).expect("is there");
        kept.remove(key(1).id(), crate::model::NodeKey(1)).expect("is not the primary one");
        let ring = at_start(Some(kept), &[key(1), key(3)]).expect("has keys");
        assert_eq!(ring.primary(), &key(2));
        let mut want = [key(2).id(), key(3).id()];
        want.sort_unstable();
        assert_eq!(ring.accepted().into_keys().collect::<Vec<_>>(), want);
        assert_eq!(at_start(None, &[]), None);
    }
}
