//! Validates the options that a service sets in its metadata.
//!
//! An option that is ignored fails open. With `shoal-single-writer = "True"`, for example, lookups would return two writers.

use crate::model::{
    ALL_INSTANCES_KEY, HANDSHAKE_ONLY, PORT_CHECK_KEY, PRIORITY_KEY, SINGLE_WRITER_KEY, TextError,
};
use shoal_types::{ConnectionPlacement, PATIENCE_KEY, PATIENCE_WANTED, PLACEMENT_KEY, parse_patience};
use std::collections::BTreeMap;

const KEYS: [&str; 6] =
    [PRIORITY_KEY, ALL_INSTANCES_KEY, SINGLE_WRITER_KEY, PORT_CHECK_KEY, PLACEMENT_KEY, PATIENCE_KEY];

pub(super) fn is_port_check(word: &str) -> bool {
    ["", "response", HANDSHAKE_ONLY].contains(&word)
}

/// Fails for the first option whose key or value is wrong.
pub(crate) fn check_options(meta: &BTreeMap<String, String>) -> Result<(), TextError> {
    for (key, value) in meta {
        let expected = match key.as_str() {
            PRIORITY_KEY if value.parse::<u16>().is_err() => "a number from 0 to 65535",
            ALL_INSTANCES_KEY | SINGLE_WRITER_KEY if value.parse::<bool>().is_err() => "true or false",
            PORT_CHECK_KEY if !is_port_check(value) => "response or handshake",
            PLACEMENT_KEY if ConnectionPlacement::parse(value).is_none() => "spread, together or least-busy",
            PATIENCE_KEY if parse_patience(value).is_none() => PATIENCE_WANTED,
            _ if !KEYS.contains(&key.as_str()) && KEYS.iter().any(|known| is_misspelling(key, known)) => {
                "the key shoal-priority, shoal-all-instances, shoal-single-writer, shoal-port-check, \
                 shoal-placement or shoal-patience"
            }
            _ => continue,
        };
        return Err(TextError { field: format!("Meta.{key}"), value: value.clone(), expected });
    }
    Ok(())
}

/// Whether the key begins with `shoal`, and differs from a `known` one by at most two letters, apart from their order and case.
fn is_misspelling(key: &str, known: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let difference = |letter: char| key.matches(letter).count().abs_diff(known.matches(letter).count());
    key.starts_with("shoal") && ('a'..='z').map(difference).sum::<usize>() <= 2
}
