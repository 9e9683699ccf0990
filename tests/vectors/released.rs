//! Checks the vectors of releases: what their agents send still has the same meaning, and the hashes on which
//! all agents of a cluster must agree are unchanged.
//!
//! `tests/releases/*/vectors.json` contains the vectors that `tests/vectors` had at the release. They
//! are never rewritten. Later versions may add fields to frames and records, so the bytes are decoded here
//! and not compared.

use super::{meaning, read, samples, unhex};
use serde_json::{Value, json};
use shoal_protocol::model::{EntryKey, InstanceId, KeyMaterial};
use shoal_protocol::wire::{Frame, large, record, value};
use std::path::Path;

/// Whether `now` contains everything that `before` contains.
fn says(now: &Value, before: &Value) -> bool {
    match (now, before) {
        (Value::Object(now), Value::Object(before)) => {
            before.iter().all(|(name, value)| now.get(name).is_some_and(|now| says(now, value)))
        }
        (Value::Array(now), Value::Array(before)) => {
            now.len() == before.len() && now.iter().zip(before).all(|(now, before)| says(now, before))
        }
        _ => now == before,
    }
}

/// The vectors of each release, with the path of their file.
fn releases() -> Vec<(String, Value)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases");
    let dirs = std::fs::read_dir(root).expect("is there").map(|entry| entry.expect("is readable").path());
    let files = dirs.map(|dir| dir.join("vectors.json")).filter(|file| file.exists());
    let read = |file: std::path::PathBuf| {
        let text = std::fs::read_to_string(&file).expect("is readable");
        (file.display().to_string(), serde_json::from_str(&text).expect("is JSON"))
    };
    files.map(read).collect()
}

/// The vectors of one kind in all releases, each with the path of its file.
fn vectors(kind: &str) -> Vec<(String, Value)> {
    let of = |(file, mut vectors): (String, Value)| {
        let list = vectors[kind].as_array_mut().map(std::mem::take).unwrap_or_default();
        list.into_iter().map(move |vector| (file.clone(), vector))
    };
    let found: Vec<(String, Value)> = releases().into_iter().flat_map(of).collect();
    assert!(!found.is_empty(), "a release has {kind}");
    found
}

#[test]
fn reads_frames_of_releases() {
    for (file, vector) in vectors("frames") {
        let bytes = unhex(&vector["hex"]);
        let frame = Frame::decode(bytes[0], &bytes[3..]).unwrap_or_default();
        let now = frame.as_ref().map(meaning::frame);
        let is_same = now.as_ref().is_some_and(|now| says(now, &vector["frame"]));
        assert!(is_same, "{file}: {}: {now:?} was {}", vector["name"], vector["frame"]);
    }
}

#[test]
fn reads_records_of_releases() {
    for (file, vector) in vectors("records") {
        let (kind, id) = (vector["kind"].as_u64(), vector["id"].as_str().expect("is text"));
        let kind = kind.and_then(|kind| u8::try_from(kind).ok()).expect("is a byte");
        let key = record::key_from_parts(kind, id).expect("is a key");
        let body = unhex(&vector["hex"]);
        let now = if value::key_of(&key).is_some() {
            Value::from(meaning::hex(&body))
        } else {
            meaning::entry(&record::decode(&key, &body).unwrap_or_else(|e| panic!("{file}: {e}")))
        };
        assert!(says(&now, &vector["says"]), "{file}: {}: {now} was {}", vector["name"], vector["says"]);
    }
}

#[test]
fn joins_large_services_of_releases() {
    let with_large = releases().into_iter().filter(|(_, vectors)| vectors["large"].is_object());
    let mut count = 0;
    for (file, vector) in with_large.map(|(file, vectors)| (file, vectors["large"].clone())) {
        let key = EntryKey::Service(InstanceId::new(vector["id"].as_str().expect("is text")).expect("an id"));
        let entry = record::pack(&key, &unhex(&vector["hex"])).expect("is readable");
        let service = record::unpack_service(&entry).expect("is a service");
        let parts = vector["parts"].as_array().expect("a list");
        let ids = large::parts_of(&service).into_iter().map(|key| record::key_parts(&key).1.to_owned());
        assert!(ids.eq(parts.iter().map(|part| part["id"].as_str().unwrap_or_default())), "{file}");
        let bodies: Vec<Vec<u8>> = parts.iter().map(|part| unhex(&part["hex"])).collect();
        let whole = large::join(&service, bodies.iter().map(Vec::as_slice)).expect("is readable");
        assert_eq!(
            (Value::from(whole.tags), json!(whole.meta)),
            (vector["tags"].clone(), vector["meta"].clone())
        );
        count += 1;
    }
    assert!(count > 0, "a release has a large service");
}

#[test]
fn reads_datagrams_of_releases() {
    for (file, vector) in vectors("datagrams") {
        let key = (!vector["key"].is_null()).then(|| unhex(&vector["key"]));
        let key = key.map(|bytes| KeyMaterial::from_bytes(bytes.try_into().expect("32 bytes")));
        assert_eq!(vector["cluster"], samples::CLUSTER);
        let now = match read(&unhex(&vector["hex"]), key.as_ref()) {
            Ok(frames) => frames.iter().map(meaning::frame).collect(),
            Err(why) => Value::from(why.as_str()),
        };
        let before = vector.get("frames").or(vector.get("dropped")).expect("one of them");
        assert!(says(&now, before), "{file}: {}: {now} was {before}", vector["name"]);
    }
}

/// `tests/vectors/mod.rs` and the tests of the core compare the current files with the code.
#[test]
fn hashes_of_releases_are_still_vectors() {
    let mut count = 0;
    for (file, vectors) in releases() {
        for name in ["hashes", "digests", "suspicion", "tree"] {
            let path = super::path(&format!("{name}.json"));
            let now: Value =
                serde_json::from_str(&std::fs::read_to_string(path).expect("is there")).expect("is JSON");
            for (group, before) in vectors[name].as_object().into_iter().flatten() {
                let lost = match (before, &now[group]) {
                    (Value::Array(before), Value::Array(now)) => {
                        before.iter().find(|old| !now.iter().any(|new| says(new, old)))
                    }
                    (before, now) => (!says(now, before)).then_some(before),
                };
                assert!(
                    lost.is_none(),
                    "{file}: {name}.json has no {group} like {}",
                    lost.unwrap_or(&Value::Null)
                );
                count += 1;
            }
        }
    }
    assert!(count > 0, "a release has hashes");
}

/// Other tests decode the current vectors of these frames, so those must include the released ones.
#[test]
fn surveys_and_readiness_of_releases_are_still_vectors() {
    for name in ["callers", "readiness"] {
        let current = std::fs::read_to_string(super::path(&format!("{name}.json"))).expect("is there");
        let current: Vec<Value> = serde_json::from_str(&current).expect("is a list");
        for (file, before) in vectors(name) {
            let is_kept = current.iter().any(|now| says(now, &before));
            assert!(is_kept, "{file}: {name}.json has nothing like {before}");
        }
    }
}
