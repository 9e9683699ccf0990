//! Checks the test vectors of `docs/internals/protocol.md`: each value is encoded to its bytes, and they are decoded to
//! the value.
//!
//! `UPDATE_VECTORS=1 cargo test --test releases vectors::` updates the files. A difference means that the protocol
//! has changed, so that agents in use would not understand it. `tests/vectors/decode.py` reads the same files
//! (`.ci/docs`). It implements the specification and shares nothing with this code.

mod callers;
mod meaning;
mod readiness;
mod released;
mod samples;
mod tree;

use meaning::hex;
use samples::CLUSTER;
use serde_json::{Value, json};
use shoal_protocol::model::{
    EntryKey, InstanceId, KeyMaterial, NodeName, ServiceName, ServiceRecord, ValueKey,
};
use shoal_protocol::wire::datagram::{self, Frames};
use shoal_protocol::wire::large::Split;
use shoal_protocol::wire::seal::SealKey;
use shoal_protocol::wire::{ClusterHash, DatagramBuilder, Dropped, Frame, record, value};
use std::path::PathBuf;

const DATAGRAM_BYTES_MAX: usize = 1_400;

fn path(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/vectors").join(name)
}

/// Compares the file with what it should contain, or writes it if `UPDATE_VECTORS` is set.
fn check_file(file: &str, wanted: &Value) -> Value {
    let text = format!("{wanted:#}\n");
    if std::env::var_os("UPDATE_VECTORS").is_some() {
        std::fs::write(path(file), &text).expect("the file can be written");
    }
    let found = std::fs::read_to_string(path(file)).unwrap_or_default();
    assert!(
        found == text,
        "tests/vectors/{file} differs from the code. If the protocol was meant to change, \
         run UPDATE_VECTORS=1 cargo test --test releases vectors:: and change docs/internals/protocol.md"
    );
    serde_json::from_str(&found).expect("is JSON")
}

fn unhex(text: &Value) -> Vec<u8> {
    let text = text.as_str().expect("bytes are text");
    let digits: Vec<char> = text.chars().collect();
    digits
        .chunks(2)
        .map(|two| u8::from_str_radix(&two.iter().collect::<String>(), 16).expect("is hex"))
        .collect()
}

fn encoded(frame: &Frame) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame.encode_into(&mut bytes);
    bytes
}

fn frame_vectors(samples: &[(&str, Frame)]) -> Value {
    samples
        .iter()
        .map(|(name, frame)| json!({"name": name, "hex": hex(&encoded(frame)), "frame": meaning::frame(frame)}))
        .collect()
}

/// Checks that each vector decodes to its sample.
fn check_frames(samples: &[(&str, Frame)], vectors: &Value) {
    for ((name, frame), vector) in samples.iter().zip(vectors.as_array().expect("a list")) {
        let bytes = unhex(&vector["hex"]);
        let length = usize::from(u16::from_le_bytes([bytes[1], bytes[2]]));
        assert_eq!(length, bytes.len() - 3, "{name}");
        let decoded = Frame::decode(bytes[0], &bytes[3..]).expect("is no nonsense").expect("is known");
        assert_eq!(decoded, *frame, "{name}");
        assert_eq!(encoded(&decoded), bytes, "{name}");
        if matches!(frame, Frame::Padding(_)) {
            continue;
        }
        // A newer version may append further fields.
        let mut longer = bytes[3..].to_vec();
        longer.extend([1, 2, 3]);
        assert_eq!(Frame::decode(bytes[0], &longer), Ok(Some(decoded)), "{name}");
    }
}

#[test]
fn frames_encode_to_their_vectors_and_back() {
    let samples = samples::frames();
    check_frames(&samples, &check_file("frames.json", &frame_vectors(&samples)));
}

/// A kind is one byte. Every kind that this code knows must have a vector.
#[test]
fn every_kind_of_frame_has_a_vector() {
    let samples = [samples::frames(), tree::frames(), callers::frames(), readiness::frames()].concat();
    let known: Vec<u8> = (0..=u8::MAX).filter(|kind| Frame::decode(*kind, &[]) != Ok(None)).collect();
    let sampled: std::collections::BTreeSet<u8> = samples.iter().map(|(_, f)| encoded(f)[0]).collect();
    assert_eq!(known, sampled.into_iter().collect::<Vec<u8>>());
}

#[test]
fn records_encode_to_their_vectors_and_back() {
    let samples = samples::records();
    let mut wanted: Vec<Value> = samples
        .iter()
        .map(|(name, key, entry)| {
            let (kind, id) = record::key_parts(key);
            json!({"name": name, "kind": kind, "id": id, "hex": hex(&record::encode(entry)),
                   "says": meaning::entry(entry)})
        })
        .collect();
    let values: [(&str, &str, &[u8]); 2] =
        [("value", "shard/7", b"\x00 owner \xff"), ("empty_value", "ready", b"")];
    for (name, key, bytes) in values {
        let key = value::entry_key(&ValueKey::new(key).expect("a key"));
        let packed = record::pack(&key, bytes).expect("any bytes are a value");
        let body = record::body(&packed).expect("it is not deleted");
        assert_eq!(body, bytes, "{name}");
        let (kind, id) = record::key_parts(&key);
        wanted.push(json!({"name": name, "kind": kind, "id": id, "hex": hex(&body), "says": hex(bytes)}));
    }
    let vectors = check_file("records.json", &Value::Array(wanted));
    for ((name, key, entry), vector) in samples.iter().zip(vectors.as_array().expect("a list")) {
        let bytes = unhex(&vector["hex"]);
        assert_eq!(record::decode(key, &bytes).as_ref(), Ok(entry), "{name}");
        assert_eq!(record::encode(entry), bytes, "{name}");
    }
}

#[test]
fn large_service_splits_into_the_parts_of_its_vector() {
    let name = ServiceName::new("web").expect("valid");
    let service = ServiceRecord {
        tags: (0..30).map(|n| format!("tag-{n:02}")).collect(),
        meta: [("path".to_owned(), "/".to_owned()), ("zone".to_owned(), "ü".repeat(50))].into(),
        ..ServiceRecord::new(InstanceId::new("web-1").expect("valid"), name)
    };
    let split = Split::new(&service, 150).expect("it fits into parts");
    let parts: Vec<Value> =
        split.parts.iter().map(|(id, body)| json!({"id": id, "hex": hex(body)})).collect();
    assert!(parts.len() > 1);
    let key = EntryKey::Service(service.id.clone());
    let (_, id) = record::key_parts(&key);
    let wanted = json!({"id": id, "tags": service.tags, "meta": service.meta, "hex": hex(&split.record), "parts": parts});
    check_file("large.json", &wanted);
}

fn named_frames(names: &[&str]) -> Vec<Frame> {
    let samples = samples::frames();
    let find = |name: &&str| samples.iter().find(|(n, _)| n == name).map(|(_, f)| f.clone());
    names.iter().map(|name| find(name).expect("a frame of that name")).collect()
}

fn plain(cluster: &str, frames: &[Frame]) -> Vec<u8> {
    let mut datagram = DatagramBuilder::new(ClusterHash::of(cluster), DATAGRAM_BYTES_MAX);
    for frame in frames {
        assert!(datagram.push(frame));
    }
    datagram.finish()
}

const NONCE: [u8; 12] = [0xa0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 0xaf];

fn sealed(cluster: &str, key: &KeyMaterial, frames: &[Frame]) -> Vec<u8> {
    let mut bytes = plain(cluster, frames);
    SealKey::new(key, cluster).seal(NONCE, &mut bytes);
    bytes
}

/// Reads a datagram of `CLUSTER` like an agent with this key, or without keys.
fn read(bytes: &[u8], key: Option<&KeyMaterial>) -> Result<Vec<Frame>, Dropped> {
    let (header, body) = datagram::read(bytes, ClusterHash::of(CLUSTER), DATAGRAM_BYTES_MAX)?;
    let mut opened = Vec::new();
    let body = match (header.key, key) {
        (None, None) => body,
        (None, Some(_)) => return Err(Dropped::Unsealed),
        (Some(id), Some(key)) if key.id() == id => {
            SealKey::new(key, CLUSTER).open(bytes, &mut opened).map_err(|_| Dropped::Forged)?;
            &opened
        }
        (Some(_), _) => return Err(Dropped::UnknownKey),
    };
    Frames::new(body).map(|frame| frame.map_err(|_| Dropped::Malformed)).collect()
}

#[test]
fn datagrams_encode_to_their_vectors_and_back() {
    let (key, other) = (samples::key_material(1), samples::key_material(100));
    let probe = ["ping", "root", "keyring_digest", "coordinate_wanted", "members", "accusations"];
    let question = ["for", "ask_rows"];
    let mut unknown_kind = plain(CLUSTER, &named_frames(&["root"]));
    unknown_kind.extend([200, 4, 0, 1, 2, 3, 4]);
    unknown_kind.extend(encoded(&named_frames(&["heads"])[0]));
    let mut forged = sealed(CLUSTER, &key, &named_frames(&question));
    forged[40] ^= 1;
    let mut version = plain(CLUSTER, &named_frames(&["root"]));
    version[2] = 2;
    let mut cut = plain(CLUSTER, &named_frames(&["root"]));
    cut.pop();
    let cases: Vec<(&str, Vec<u8>, Option<&KeyMaterial>)> = vec![
        ("a plain probe", plain(CLUSTER, &named_frames(&probe)), None),
        ("nothing but a header", plain(CLUSTER, &[]), None),
        ("a frame of unknown kind between two", unknown_kind, None),
        ("a sealed probe", sealed(CLUSTER, &key, &named_frames(&probe)), Some(&key)),
        ("a sealed question", sealed(CLUSTER, &key, &named_frames(&question)), Some(&key)),
        (
            "a sealed join request",
            sealed(CLUSTER, &key, &named_frames(&["join", "keyring_digest"])),
            Some(&key),
        ),
        ("changed on its way", forged, Some(&key)),
        (
            "sealed with a key that is not known",
            sealed(CLUSTER, &other, &named_frames(&question)),
            Some(&key),
        ),
        ("sealed, where no keys are in use", sealed(CLUSTER, &key, &named_frames(&question)), None),
        ("plain, where keys are in use", plain(CLUSTER, &named_frames(&question)), Some(&key)),
        ("of another cluster", plain("another", &named_frames(&["root"])), None),
        ("of another version", version, None),
        ("a frame that is cut off", cut, None),
        ("shorter than a header", b"Sh\x01".to_vec(), None),
        ("too long", plain(CLUSTER, &[]).into_iter().chain([0; DATAGRAM_BYTES_MAX]).collect(), None),
    ];
    let wanted: Vec<Value> = cases
        .iter()
        .map(|(name, bytes, key)| {
            let mut vector = json!({
                "name": name, "cluster": CLUSTER, "key": key.map(|k| hex(k.bytes())), "hex": hex(bytes),
            });
            match read(bytes, *key) {
                Ok(frames) => vector["frames"] = frames.iter().map(meaning::frame).collect(),
                Err(why) => vector["dropped"] = json!(why.as_str()),
            }
            vector
        })
        .collect();
    let vectors = check_file("datagrams.json", &Value::Array(wanted));
    for vector in vectors.as_array().expect("a list") {
        let key = (!vector["key"].is_null()).then(|| unhex(&vector["key"]));
        let key = key.map(|bytes| KeyMaterial::from_bytes(bytes.try_into().expect("32 bytes")));
        let frames = read(&unhex(&vector["hex"]), key.as_ref());
        let decoded = frames.as_ref().map(|f| f.iter().map(meaning::frame).collect::<Value>());
        match (decoded, vector["dropped"].as_str()) {
            (Ok(decoded), None) => assert_eq!(decoded, vector["frames"], "{}", vector["name"]),
            (Err(why), Some(word)) => assert_eq!(why.as_str(), word, "{}", vector["name"]),
            (decoded, _) => panic!("{}: {decoded:?}", vector["name"]),
        }
    }
}

#[test]
fn hashes_match_their_vectors() {
    let long = "x".repeat(128);
    let names =
        ["a", "web-1", "Web-1", "a-name-of-nineteen-", "n.eu-west-1.example.internal-0123456789", &long];
    let of_names: Vec<Value> = names
        .iter()
        .map(|name| {
            let key = NodeName::new(name).expect("a name").key();
            json!({"name": name, "key": format!("{:016x}", key.0)})
        })
        .collect();
    let clusters = ["shoal", "dc1", "a cluster with a long name, longer than sixteen bytes"];
    let of_clusters: Vec<Value> =
        clusters.iter().map(|name| json!({"name": name, "header": hex(&plain(name, &[]))})).collect();
    let of_keys: Vec<Value> = [0, 1, 100]
        .map(|n| {
            let key = samples::key_material(n);
            json!({"key": hex(key.bytes()), "base64": key.to_base64(), "id": key.id().to_string()})
        })
        .to_vec();
    let ring = samples::frames().into_iter().find_map(|(_, frame)| match frame {
        Frame::Keyring(ring) => shoal_protocol::core::Keyring::from_shared(&ring),
        _ => None,
    });
    let digest = format!("{:016x}", ring.expect("there is a keyring").digest());
    let wanted = json!({
        "node_names": of_names, "clusters": of_clusters, "keys": of_keys, "keyring_digest_of_the_frame": digest,
    });
    check_file("hashes.json", &wanted);
}

/// The datagram that the specification explains byte by byte.
#[test]
fn example_in_the_specification_is_correct() {
    let page = std::fs::read_to_string(path("../../docs/internals/protocol.md")).expect("is there");
    let (_, after) = page.split_once("A whole datagram, plain").expect("it has the example");
    let block = after.split("```").nth(1).expect("it has a block");
    let is_byte = |word: &&str| word.len() == 2 && word.chars().all(|c| c.is_ascii_hexdigit());
    let bytes = block.lines().skip(1).flat_map(|line| line.split(' ').take_while(is_byte));
    let bytes: String = bytes.collect();
    assert_eq!(bytes, hex(&plain(CLUSTER, &named_frames(&["ping", "root"]))));
}

/// A record of an unknown kind is kept as its owner's bytes.
#[test]
fn keeps_records_of_unknown_kinds_unchanged() {
    let key = record::key_from_parts(9, "from the future").expect("is carried");
    assert!(matches!(key, EntryKey::Other(9, _)));
    let kept = record::pack(&key, b"whatever").expect("is not looked into");
    assert_eq!(record::body(&kept).as_deref(), Some(&b"whatever"[..]));
}
