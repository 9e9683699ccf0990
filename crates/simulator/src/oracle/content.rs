//! A hash over the content of a catalog entry. It is equal when two agents show the same content.

use crate::core::Agent;
use crate::model::{CheckRecord, Entry, EntryKey, Generation, NodeKey, NodeRecord, ServiceRecord, Version};
use crate::process::HostProgram;
use std::collections::BTreeMap;
use std::hash::{Hash as _, Hasher as _};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

/// The entry that an agent shows: its generation, its version and the hash of its content. `None` if there is
/// none, or if agents do not show entries of this kind.
pub(crate) fn shown(
    agent: &HostProgram,
    owner: NodeKey,
    key: &EntryKey,
) -> Option<(Generation, Version, u64)> {
    shown_by(agent.agent()?, owner, key)
}

fn shown_by(agent: &Agent, owner: NodeKey, key: &EntryKey) -> Option<(Generation, Version, u64)> {
    if let Some((_, generation, version, value)) = agent.value(owner, key) {
        return Some((generation, version, xxh3_64(value)));
    }
    let (generation, version, entry) = agent.entry(owner, key)?;
    Some((generation, version, hash(&entry)))
}

/// What an agent shows of one owner, ordered by key, like [`shown`].
type ShownEntries = Vec<(EntryKey, (Generation, Version, u64))>;

/// Reads the tables of many agents at one moment. Agents share most of them, or at least the bytes of their entries, so
/// each is decoded once. It must not be used after an agent has run, because it knows tables by their addresses.
#[derive(Default)]
pub(crate) struct EntryReader {
    /// The last table read of each owner.
    tables: BTreeMap<NodeKey, (Option<usize>, ShownEntries)>,
    /// The hash of the content, if it is shown, for each hash of packed bytes.
    contents: BTreeMap<u64, Option<u64>>,
}

impl EntryReader {
    pub(crate) fn all_shown(&mut self, agent: &Agent, owner: NodeKey) -> &ShownEntries {
        let address = agent.table_address(owner);
        let (known, table) = self.tables.entry(owner).or_default();
        if *known != address {
            let shown = agent.entry_keys(owner).filter_map(|key| {
                let (generation, version, entry) = agent.packed_entry(owner, &key)?;
                let mut bytes = Xxh3Default::new();
                entry.hash(&mut bytes);
                let decode = || shown_by(agent, owner, &key).map(|(_, _, content)| content);
                let content = *self.contents.entry(bytes.finish()).or_insert_with(decode);
                Some((key, (generation, version, content?)))
            });
            *table = shown.collect();
            *known = address;
        }
        table
    }
}

/// Hashes every field. The patterns list all fields, so that a new field causes a compile error here.
fn hash(entry: &Entry) -> u64 {
    let mut h = Xxh3Default::new();
    match entry {
        Entry::Node(NodeRecord { name, id, addr, tags, agent_version, left, extensions }) => {
            (0_u8, name, id, addr, tags, agent_version, left, extensions).hash(&mut h);
        }
        Entry::Service(ServiceRecord {
            id,
            name,
            tags,
            address,
            tagged_addresses,
            port,
            socket_path,
            meta,
            weights,
            enable_tag_override,
            extensions,
        }) => {
            (1_u8, id, name, tags, address, port, socket_path, meta).hash(&mut h);
            (weights.passing, weights.warning, enable_tag_override, extensions).hash(&mut h);
            for (tag, tagged) in tagged_addresses {
                (tag, &tagged.address, tagged.port).hash(&mut h);
            }
        }
        Entry::Check(CheckRecord {
            id,
            name,
            service_id,
            status,
            notes,
            output,
            kind,
            interval,
            timeout,
            extensions,
        }) => {
            (2_u8, id, name, service_id, status, notes, output, kind, interval, timeout).hash(&mut h);
            extensions.hash(&mut h);
        }
    }
    h.finish()
}
