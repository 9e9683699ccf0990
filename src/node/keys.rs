//! Reads the key file, and advises operators about keys that are missing or not in use.
//!
//! A key file that every user of the host can read is rejected, not only warned about. The key is the only
//! protection against forged datagrams, and if the agent started anyway, the file would never be corrected.
//! Read access for a group is permitted, because secrets are often mounted into containers that way.

use super::files;
use crate::core::start::{StartDecision, StartNote};
use crate::core::{MissingKey, RotationObstacle};
use crate::host::os::shell_word;
use crate::model::protection::ServiceKey;
use crate::model::{KEY_WANT, KEYS_MAX, KeyId, KeyMaterial, KeyringError, NodeName};
use crate::view::KeyWarning;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Maximum size of a key file in bytes.
const FILE_BYTES_MAX: usize = 64 * 1024;
/// The permission bits that are not allowed: write access for the group, and any access for others.
const LAX_MODE: u32 = 0o027;
/// The end of the advice about `former_` settings that do not match the data directory.
const IF_INTENDED: &str =
    "if the settings are right, as after a move or a restore, another restart clears this warning";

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

/// Reads a file from `shoal protect keygen`. `#` starts a comment. The error never contains any of its content.
pub(crate) fn read_service_keys(path: &Path) -> Result<Vec<ServiceKey>, String> {
    const WANT: &str = "expected ed25519-private: and a key, as `shoal protect keygen` writes it";
    let (about, text) = files::read_input(path, FILE_BYTES_MAX).map_err(|error| error.to_string())?;
    if about.is_file() && about.mode() & LAX_MODE != 0 {
        let mode = about.mode() & 0o7777;
        return Err(format!(
            "mode {mode:04o} lets others read or change the key: expected 0600, or 0640 for a group"
        ));
    }
    let mut keys = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        let line = line.split('#').next().unwrap_or_default().trim();
        if !line.is_empty() {
            keys.push(ServiceKey::parse(line).ok_or_else(|| format!("line {number}: {WANT}"))?);
        }
    }
    if keys.is_empty() { Err(format!("it has no key: {WANT}")) } else { Ok(keys) }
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

/// Logs what a start has decided about the keys, as far as it differs from the configuration.
pub(super) fn log_start(decision: &StartDecision, file: &[KeyMaterial], data_dir: Option<&Path>) {
    let primary = decision.keyring.as_ref().map(|ring| ring.primary().id());
    let awaited: Vec<KeyId> = decision.awaited().iter().map(KeyMaterial::id).collect();
    let unused = primary.and_then(|primary| unused_file(&awaited, primary, None, data_dir));
    for KeyWarning { seen, remedy, .. } in
        decision.notes.iter().filter_map(|it| warning(it, data_dir)).chain(unused)
    {
        tracing::warn!(advice = %remedy, "{seen}");
    }
    for note in &decision.notes {
        if let StartNote::KeyRefused(id, error) = note {
            log_left_out(&[(*id, error.clone())]);
        }
    }
    if let (Some(first), Some(primary)) = (file.first(), primary)
        && first.id() != primary
        && awaited.is_empty()
    {
        tracing::info!(
            %primary,
            first = %first.id(),
            "the key file does not begin with the primary key: the saved keyring takes precedence"
        );
    }
}

/// How to get the saved keyring out of the way.
fn setting_aside(data_dir: Option<&Path>) -> String {
    let file = data_dir.unwrap_or(Path::new("DATA")).join("keyring");
    format!("stop the agent, run `mv {0} {0}.old`, and start it again", shell_word(&file.to_string_lossy()))
}

/// The warning while the agent waits for a member that uses the `awaited` keys of its file.
pub(super) fn unused_file(
    awaited: &[KeyId],
    primary: KeyId,
    obstacle: Option<&RotationObstacle>,
    data_dir: Option<&Path>,
) -> Option<KeyWarning> {
    let first = awaited.first()?;
    let next = match obstacle {
        Some(RotationObstacle::OtherFiles(names)) => {
            let names: Vec<&str> = names.iter().map(NodeName::as_str).collect();
            format!("restart every other member with the same file, beginning with {}", names.join(", "))
        }
        Some(RotationObstacle::NoMajority { live, absent }) => format!(
            "wait for the other hosts, because only {live} of {} known hosts are live and a minority or a lone host never switches; if \
             the others are gone for good, run `shoal join --stop-waiting`",
            live + absent
        ),
        Some(RotationObstacle::SilentHosts { names, left }) => format!(
            "wait up to {} min for the silent hosts that lack it, such as {}, because the switch would lock them out; if \
             they are gone for good, run `shoal join --stop-waiting`",
            left.as_secs().div_ceil(60),
            names.join(", ")
        ),
        Some(RotationObstacle::MayBeRetired) => {
            "make sure that it is a new key, because the cluster has removed more keys than it \
             remembers, and then run `shoal join --stop-waiting`"
                .to_owned()
        }
        Some(RotationObstacle::NotReady) | None => "restart every member with the same file".to_owned(),
    };
    Some(KeyWarning {
        name: "key_file_unused",
        seen: format!(
            "key {first} of the key file is unrelated to the saved keyring: this agent keeps encrypting with key {primary}, \
             so that old key still works, and new hosts with that file cannot join it"
        ),
        remedy: format!(
            "if the key file is wrong, correct it and restart the agent; to switch this cluster to key {first}, {next} (docs/operations/keys.md); to move to a cluster that uses key {first}, check \
             `cluster`, and put only hosts of that cluster in `join`; to start a new cluster, {}",
            setting_aside(data_dir)
        ),
    })
}

/// The warning for a note of the start. A key file that only lags behind a rotation is normal.
pub(super) fn warning(note: &StartNote, data_dir: Option<&Path>) -> Option<KeyWarning> {
    let (name, seen, remedy) = match note {
        StartNote::KeyRefused(..) => return None,
        StartNote::KeyringWithoutFile => (
            "keyring_without_file",
            "the configuration has no key_file, but this agent encrypts with its saved keyring".to_owned(),
            format!("if the cluster encrypts, set key_file; to gossip without encryption, {}", setting_aside(data_dir)),
        ),
        StartNote::KeyLeaked(id) => (
            "key_leaked",
            format!("key {id} of the key file was replaced because it had leaked, and is not accepted"),
            "point key_file to a file with only the cluster's current key, and restart the agent; docs/operations/transitions.md \
             says how to call off a replacement before its deadline"
                .to_owned(),
        ),
        StartNote::NewKeyExposed => (
            "key_exposed",
            "the new key was in one keyring with the former one, so a holder of that one may know it".to_owned(),
            "generate another key, and replace this key as a leaked key (docs/operations/transitions.md)".to_owned(),
        ),
        StartNote::FormerKeyMismatch(id) => (
            "former_mismatch",
            format!("this host encrypted with key {id}, but former_key_file does not have that key"),
            format!(
                "if the cluster uses key {id}, make it the first key in former_key_file, put only new keys in key_file, \
                 and restart the agent before the deadline; {IF_INTENDED}"
            ),
        ),
        StartNote::FormerNameMismatch(name) => (
            "former_mismatch",
            format!("this host was in cluster {name}, but former_cluster has another name"),
            format!("to rename that cluster, set `former_cluster = \"{name}\"` and restart the agent; {IF_INTENDED}"),
        ),
    };
    Some(KeyWarning { name, seen, remedy })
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
            "{from} encrypts with key {id}, which was removed from this cluster's keyring: that host missed a rotation or \
             was locked out, unless `shoal migration` shows an open migration, for which this host needs the former_ \
             settings; otherwise, only if you trust that host, make key {primary} the only key in its key file, and restart \
             its agent"
        );
    }
    format!(
        "{from} encrypts with key {id}, which this agent does not have: one of the two hosts missed a new key, has the \
         wrong key file, or belongs to another cluster; on the host that lacks its cluster's current key, make that key \
         the only one in the key file, and restart the agent"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::Keyring;
    use crate::core::start::{SavedMembership, WantedMembership};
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
        let at_start = |keyring, keys: &[KeyMaterial]| {
            let wanted = WantedMembership {
                cluster: "shoal".to_owned(),
                keys: keys.to_vec(),
                allows_plaintext: false,
                former: None,
            };
            StartDecision::new(&SavedMembership { keyring, ..SavedMembership::default() }, &wanted, 0).keyring
        };
        let ring = at_start(Some(kept), &[key(1), key(3)]).expect("has keys");
        assert_eq!(ring.primary(), &key(2));
        let mut want = [key(2).id(), key(3).id()];
        want.sort_unstable();
        assert_eq!(ring.accepted().into_keys().collect::<Vec<_>>(), want);
        assert_eq!(at_start(None, &[]), None);
    }
}
