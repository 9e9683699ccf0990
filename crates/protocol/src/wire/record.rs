//! Encodes and decodes catalog records: the bodies that owners write and other agents relay.
//!
//! Every body ends in a map of extensions by field number. A newer version can thus add fields that an older
//! one keeps. Relays pass on the exact bytes of the owner. An agent may keep a record in packed form and
//! encode it again, but only if it has verified that this results in the same bytes.

use super::codec::{self, Malformed};
use crate::model::{
    CheckRecord, CheckStatus, Entry, EntryKey, Extensions, InstanceId, NodeId, NodeKey, NodeName, NodeRecord,
    PackedCheck, PackedEntry, PackedService, Port, ServiceName, ServiceRecord, TaggedAddress, Weights,
    entry_kind,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;

#[derive(Serialize, Deserialize)]
struct NodeBody {
    name: NodeName,
    id: NodeId,
    addr: SocketAddr,
    tags: BTreeMap<String, String>,
    agent_version: String,
    left: bool,
    extensions: Extensions,
}

#[derive(Serialize, Deserialize)]
struct ServiceBody {
    name: ServiceName,
    tags: Vec<String>,
    address: String,
    tagged_addresses: BTreeMap<String, TaggedAddress>,
    port: u16,
    socket_path: String,
    meta: BTreeMap<String, String>,
    weights: Weights,
    enable_tag_override: bool,
    extensions: Extensions,
}

#[derive(Serialize, Deserialize)]
struct CheckBody {
    name: String,
    service_id: Option<InstanceId>,
    status: u8,
    notes: String,
    output: String,
    kind: String,
    interval: String,
    timeout: String,
    extensions: Extensions,
}

/// [`ServiceBody`] with borrowed fields. Pairs and tuples are encoded like maps and structs.
#[derive(Serialize)]
struct ServiceBodyOf<'a> {
    name: &'a str,
    tags: Vec<&'a str>,
    address: &'a str,
    tagged_addresses: Vec<(&'a str, (&'a str, Port))>,
    port: u16,
    socket_path: &'a str,
    meta: Vec<(&'a str, &'a str)>,
    weights: Weights,
    enable_tag_override: bool,
    extensions: Extensions,
}

/// [`CheckBody`] with borrowed fields.
#[derive(Serialize)]
struct CheckBodyOf<'a> {
    name: &'a str,
    service_id: Option<&'a str>,
    status: u8,
    notes: &'a str,
    output: &'a str,
    kind: &'a str,
    interval: &'a str,
    timeout: &'a str,
    extensions: Extensions,
}

pub(super) const fn status_byte(status: CheckStatus) -> u8 {
    match status {
        CheckStatus::Passing => 0,
        CheckStatus::Warning => 1,
        CheckStatus::Critical => 2,
    }
}

/// A newer version may have other statuses. They count as critical, so that the instance gets no traffic.
pub(super) const fn status_from_byte(byte: u8) -> CheckStatus {
    match byte {
        0 => CheckStatus::Passing,
        1 => CheckStatus::Warning,
        _ => CheckStatus::Critical,
    }
}

/// Initial capacity of a buffer, in bytes. Most bodies fit. A buffer that grows while it is written is copied
/// repeatedly.
const USUAL_BODY_BYTES: usize = 256;

fn encode_to_vec<T: Serialize>(body: &T) -> Vec<u8> {
    let mut out = Vec::with_capacity(USUAL_BODY_BYTES);
    codec::encode_into(body, &mut out);
    out
}

fn service_bytes(service: &PackedService) -> Vec<u8> {
    let s = service.read();
    encode_to_vec(&ServiceBodyOf {
        name: s.name,
        tags: s.tags,
        address: s.address,
        tagged_addresses: s.tagged_addresses,
        port: s.port,
        socket_path: s.socket_path,
        meta: s.meta,
        weights: s.weights,
        enable_tag_override: s.enable_tag_override,
        extensions: s.extensions,
    })
}

fn check_bytes(check: &PackedCheck) -> Vec<u8> {
    let c = check.read();
    encode_to_vec(&CheckBodyOf {
        name: c.name,
        service_id: c.service_id,
        status: status_byte(c.status),
        notes: c.notes,
        output: c.output,
        kind: c.kind,
        interval: c.interval,
        timeout: c.timeout,
        extensions: c.extensions,
    })
}

/// Whether an entry is neither a node's record nor a service nor a check.
pub fn is_other(entry: &PackedEntry) -> bool {
    entry.kind() > entry_kind::CHECK
}

/// The kind byte and the id that stand for `key` on the wire.
pub fn key_parts(key: &EntryKey) -> (u8, &str) {
    match key {
        EntryKey::Node => (entry_kind::NODE, ""),
        EntryKey::Service(id) => (entry_kind::SERVICE, id.as_str()),
        EntryKey::Check(id) => (entry_kind::CHECK, id.as_str()),
        EntryKey::Other(kind, id) => (*kind, id),
    }
}

/// Maximum length of an entry's id, for all kinds, in bytes.
const ID_BYTES_MAX: usize = 512;

/// The key that `kind` and `id` stand for. See [`EntryKey::from_parts`].
pub fn key_from_parts(kind: u8, id: &str) -> Result<EntryKey, Malformed> {
    if id.len() > ID_BYTES_MAX {
        return Err(Malformed);
    }
    Ok(EntryKey::from_parts(kind, id))
}

/// Encodes the body of `entry`. The key is sent alongside it.
pub fn encode(entry: &Entry) -> Vec<u8> {
    match entry {
        Entry::Node(n) => codec::encode(&NodeBody {
            name: n.name.clone(),
            id: n.id,
            addr: n.addr,
            tags: n.tags.clone(),
            agent_version: n.agent_version.clone(),
            left: n.left,
            extensions: n.extensions.clone(),
        }),
        Entry::Service(s) => codec::encode(&ServiceBody {
            name: s.name.clone(),
            tags: s.tags.clone(),
            address: s.address.clone(),
            tagged_addresses: s.tagged_addresses.clone(),
            port: s.port,
            socket_path: s.socket_path.clone(),
            meta: s.meta.clone(),
            weights: s.weights,
            enable_tag_override: s.enable_tag_override,
            extensions: s.extensions.clone(),
        }),
        Entry::Check(c) => codec::encode(&CheckBody {
            name: c.name.clone(),
            service_id: c.service_id.clone(),
            status: status_byte(c.status),
            notes: c.notes.clone(),
            output: c.output.clone(),
            kind: c.kind.clone(),
            interval: c.interval.clone(),
            timeout: c.timeout.clone(),
            extensions: c.extensions.clone(),
        }),
    }
}

/// Decodes `body` as the entry with this key. Fails for [`EntryKey::Other`] as well, which has no
/// [`Entry`].
pub fn decode(key: &EntryKey, body: &[u8]) -> Result<Entry, Malformed> {
    match key {
        EntryKey::Node => {
            let b: NodeBody = codec::decode(body)?;
            Ok(Entry::Node(NodeRecord {
                name: b.name,
                id: b.id,
                addr: b.addr,
                tags: b.tags,
                agent_version: b.agent_version,
                left: b.left,
                extensions: b.extensions,
            }))
        }
        EntryKey::Service(id) => {
            let b: ServiceBody = codec::decode(body)?;
            Ok(Entry::Service(ServiceRecord {
                id: id.clone(),
                name: b.name,
                tags: b.tags,
                address: b.address,
                tagged_addresses: b.tagged_addresses,
                port: b.port,
                socket_path: b.socket_path,
                meta: b.meta,
                weights: b.weights,
                enable_tag_override: b.enable_tag_override,
                extensions: b.extensions,
            }))
        }
        EntryKey::Check(id) => {
            let b: CheckBody = codec::decode(body)?;
            Ok(Entry::Check(CheckRecord {
                id: id.clone(),
                name: b.name,
                service_id: b.service_id,
                status: status_from_byte(b.status),
                notes: b.notes,
                output: b.output,
                kind: b.kind,
                interval: b.interval,
                timeout: b.timeout,
                extensions: b.extensions,
            }))
        }
        EntryKey::Other(..) => Err(Malformed),
    }
}

/// Packs an entry for the catalog. Fails where [`decode`] fails, except for [`EntryKey::Other`], whose body
/// is kept undecoded.
///
/// There are many instances and checks, so they are kept in decoded form, without the original bytes. But if
/// encoding them again would result in other bytes, the original ones are kept, because they must be relayed
/// unchanged.
pub fn pack(key: &EntryKey, body: &[u8]) -> Result<PackedEntry, Malformed> {
    if let EntryKey::Other(kind, id) = key {
        return Ok(PackedEntry::raw(*kind, id, body));
    }
    Ok(pack_decoded(key, &decode(key, body)?, body))
}

fn pack_decoded(key: &EntryKey, entry: &Entry, body: &[u8]) -> PackedEntry {
    let (kind, id) = key_parts(key);
    let raw = || PackedEntry::raw(kind, id, body);
    match entry {
        Entry::Node(_) => raw(),
        Entry::Service(record) => {
            let packed = PackedService::new(record);
            if service_bytes(&packed) == body { packed.into() } else { raw() }
        }
        Entry::Check(record) => {
            let packed = PackedCheck::new(record);
            if check_bytes(&packed) == body { packed.into() } else { raw() }
        }
    }
}

/// Packs the entry that `owner` wrote, whatever its bytes are. An entry is kept hidden if this version cannot
/// read it or does not show its texts (see [`ServiceRecord::check_texts`]). Other agents may be able to read
/// it, so it is relayed unchanged.
pub(crate) fn pack_or_hide(owner: NodeKey, key: &EntryKey, body: &[u8]) -> PackedEntry {
    let (kind, id) = key_parts(key);
    if kind > entry_kind::CHECK {
        return PackedEntry::raw(kind, id, body);
    }
    match decode(key, body) {
        Ok(entry) if is_shown(owner, &entry) => pack_decoded(key, &entry, body),
        Ok(_) | Err(Malformed) => PackedEntry::hidden(kind, id, body),
    }
}

fn is_shown(owner: NodeKey, entry: &Entry) -> bool {
    match entry {
        // A node may only write a node record for its own name.
        Entry::Node(node) => node.name.key() == owner,
        Entry::Service(service) => service.check_texts().is_ok(),
        // Without its check, a failing instance would look healthy.
        Entry::Check(_) => true,
    }
}

/// Unpacks an entry. Fails for deletions and for [`EntryKey::Other`].
pub fn unpack(entry: &PackedEntry) -> Result<Entry, Malformed> {
    if let Some(service) = entry.as_service() {
        return Ok(Entry::Service(service.unpack()));
    }
    if let Some(check) = entry.as_check() {
        return Ok(Entry::Check(check.unpack()));
    }
    decode(&entry.key(), entry.raw_body().ok_or(Malformed)?)
}

/// Unpacks a node record; `None` if the entry is something else.
pub fn unpack_node(entry: &PackedEntry) -> Option<NodeRecord> {
    if entry.kind() != entry_kind::NODE {
        return None;
    }
    match decode(&EntryKey::Node, entry.raw_body()?) {
        Ok(Entry::Node(node)) => Some(node),
        Ok(Entry::Service(_) | Entry::Check(_)) | Err(Malformed) => None,
    }
}

/// The instance in an entry, in whichever form the entry is kept.
pub fn unpack_service(entry: &PackedEntry) -> Option<PackedService> {
    entry.as_service().or_else(|| match decode(&entry.key(), entry.raw_body()?) {
        Ok(Entry::Service(record)) => Some(PackedService::new(&record)),
        Ok(Entry::Node(_) | Entry::Check(_)) | Err(Malformed) => None,
    })
}

/// The check in an entry, in whichever form the entry is kept.
pub fn unpack_check(entry: &PackedEntry) -> Option<PackedCheck> {
    entry.as_check().or_else(|| match decode(&entry.key(), entry.raw_body()?) {
        Ok(Entry::Check(record)) => Some(PackedCheck::new(&record)),
        Ok(Entry::Node(_) | Entry::Service(_)) | Err(Malformed) => None,
    })
}

/// Calls `read` with the body as the owner wrote it. Returns `None` for a deletion.
pub fn with_body<R>(entry: &PackedEntry, read: impl FnOnce(&[u8]) -> R) -> Option<R> {
    if let Some(service) = entry.as_service() {
        return Some(read(&service_bytes(&service)));
    }
    if let Some(check) = entry.as_check() {
        return Some(read(&check_bytes(&check)));
    }
    entry.relayed_body().map(read)
}

/// The body as the owner wrote it; `None` for a deletion.
pub fn body(entry: &PackedEntry) -> Option<Bytes> {
    with_body(entry, Bytes::copy_from_slice)
}
