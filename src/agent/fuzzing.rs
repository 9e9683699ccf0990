//! Properties that must hold for arbitrary files. See [`crate::fuzzing`].

use super::config;
use crate::core::Keyring;
use crate::model::protection::{Protection, ServiceKey};
use crate::model::remote_drains::DrainLedger;
use crate::model::{Generation, Instant, KeyMaterial, LocalCommand, LocalState, NodeId, NodeName};
use crate::node::clock::ClockReading;
use crate::node::persist::{
    Saved, StateAuthor, drains_value, file_bytes, file_value, file_with, keyring_bytes, keyring_value,
    with_record,
};
use std::time::Duration;

/// The state is saved and restored at the same moment, so no time passes.
const MOMENT: ClockReading = ClockReading { now: Instant::START, unix_ms: 1_700_000_000_000 };

/// Decodes the data as a state file, a record of its journal, a keyring file, a file of remote drains and a service key.
pub(crate) fn state_file(data: &[u8]) {
    survives(&with_record(saved(&LocalState::default()), data).restore(MOMENT));
    for file in [data.to_vec(), file_with(1, data), file_with(2, data)] {
        if let Some(saved) = file_value(&file) {
            survives(&saved.restore(MOMENT));
        }
        if let Some(ring) = keyring_value(&file) {
            keyring(&ring);
        }
        if let Some(drains) = drains_value(&file) {
            assert!(
                drains.states().collect::<DrainLedger>() == drains,
                "restored drains differ from the saved ones"
            );
        }
    }
    service_key(&String::from_utf8_lossy(data));
}

/// Checks that a rule accepts the public half of any private key, and never the private one.
fn service_key(text: &str) {
    let accepts =
        |key: String| Protection::new(Vec::new()).add_rule(&["db".to_owned()], &[key], true, None).is_ok();
    let is_public = accepts(text.to_owned());
    if let Some(key) = ServiceKey::parse(text) {
        assert!(!is_public && accepts(key.public().to_string()));
    }
}

/// Checks that a saved keyring can be read back, and that it can be merged with the one of a key file.
fn keyring(kept: &Keyring) {
    let bytes = keyring_bytes(kept).expect("a keyring can be written");
    assert_eq!(keyring_value(&bytes).as_ref(), Some(kept), "a restored keyring differs from the saved one");
    assert!(kept.accepted().contains_key(&kept.primary().id()), "the primary key is not accepted");
    let file = Keyring::new(&[KeyMaterial::from_bytes([1; 32])]).expect("has a key");
    let (mut one, mut other) = (kept.clone(), file.clone());
    let (grew, _) = (one.merge(&file), other.merge(kept));
    // A keyring that is full accepts no further keys and keeps its own.
    assert!(one == other || (!grew && one == *kept), "two keyrings differ after each merged the other");
    assert_eq!(Keyring::from_shared(&one.to_shared()), Some(one), "the merged keyring is invalid");
}

fn saved(local: &LocalState) -> Saved {
    let author = StateAuthor {
        boot_id: None,
        proven_join: None,
        node: NodeName::new("fuzz").expect("is a name"),
        node_id: NodeId([0; 16]),
        generation: Generation(1),
        version: crate::VERSION.to_owned(),
    };
    Saved::new(author, local, Vec::new(), MOMENT)
}

/// Asserts that registrations are unchanged after they were saved and restored.
pub(crate) fn survives(local: &LocalState) {
    let bytes = file_bytes(&saved(local)).expect("a state can be written");
    let again = file_value(&bytes).expect("what was written can be read").restore(MOMENT);
    assert_eq!(local.services, again.services);
    assert_eq!(local.from_files, again.from_files);
    let mut there = again.checks.iter();
    for (id, check) in local.checks.iter() {
        let (_, restored) = there.next().expect("no check is lost");
        let expires = |c: &crate::model::LocalCheck| c.deadline.map(millis);
        assert_eq!(
            (id, &check.definition, check.status),
            (&restored.definition.id, &restored.definition, restored.status)
        );
        assert_eq!((&check.output, expires(check)), (&restored.output, expires(restored)));
    }
    assert!(there.next().is_none(), "a check came from nowhere");
}

/// Rounds to milliseconds, as files do.
fn millis(at: Instant) -> Duration {
    Duration::from_millis(at.since(Instant::START).as_millis().try_into().unwrap_or(u64::MAX))
}

/// Reads the definitions of a file. Returns `None` if any of them is invalid.
pub(crate) fn definitions(toml: bool, text: &str) -> Option<LocalCommand> {
    config::definitions_in(toml, text).map(LocalCommand::TakeFiles)
}
