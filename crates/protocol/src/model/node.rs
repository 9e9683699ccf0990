use super::{Extensions, KeyId, NodeId, NodeName, node_field};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// The record that a node publishes about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeRecord {
    /// The name of the node.
    pub name: NodeName,
    /// The identifier of the node, created once per data directory.
    pub id: NodeId,
    /// The address that the node advertises for gossip.
    pub addr: SocketAddr,
    /// Node tags (`--tag K=V`), at most 64.
    pub tags: BTreeMap<String, String>,
    /// The version of Shoal that the node runs.
    pub agent_version: String,
    /// The node has announced that it leaves. Its other entries no longer count.
    pub left: bool,
    /// Optional fields by number, including those of newer versions.
    pub extensions: Extensions,
}

/// The `suspicion_min` of nodes whose record has no such field.
const SUSPICION_MIN: Duration = Duration::from_secs(2);

/// The result of the last run of a node's join program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JoinProgramStatus {
    /// It printed addresses, or has not ended yet.
    Works = 0,
    Fails = 1,
}

impl NodeRecord {
    /// Creates the record of a node without tags, with an empty version.
    pub const fn new(name: NodeName, id: NodeId, addr: SocketAddr) -> Self {
        Self {
            name,
            id,
            addr,
            tags: BTreeMap::new(),
            agent_version: String::new(),
            left: false,
            extensions: Extensions::new(),
        }
    }

    /// The ids of the keys with which the node can decrypt datagrams. The first one is the key that it
    /// encrypts with. Returns `None` if the record does not list keys.
    pub fn keys(&self) -> Option<Vec<KeyId>> {
        self.key_ids(node_field::KEYS)
    }

    /// Lists these keys in the record. An empty slice removes the list.
    pub fn set_keys(&mut self, ids: &[KeyId]) {
        self.set_key_ids(node_field::KEYS, ids);
    }

    /// The ids of the keys in the node's key file, if the node wants the cluster to rotate to them.
    pub(crate) fn offered_keys(&self) -> Vec<KeyId> {
        self.key_ids(node_field::OFFERED_KEYS).unwrap_or_default()
    }

    pub(crate) fn set_offered_keys(&mut self, ids: &[KeyId]) {
        self.set_key_ids(node_field::OFFERED_KEYS, ids);
    }

    fn key_ids(&self, field: u16) -> Option<Vec<KeyId>> {
        let (ids, rest) = self.extensions.get(&field)?.as_chunks::<4>();
        (rest.is_empty() && !ids.is_empty())
            .then(|| ids.iter().map(|id| KeyId(u32::from_le_bytes(*id))).collect())
    }

    fn set_key_ids(&mut self, field: u16, ids: &[KeyId]) {
        if ids.is_empty() {
            self.extensions.remove(&field);
        } else {
            self.extensions.insert(field, ids.iter().flat_map(|id| id.0.to_le_bytes()).collect());
        }
    }

    /// `None` if the node has no join program.
    pub(crate) fn join_program(&self) -> Option<JoinProgramStatus> {
        let works = self.extensions.get(&node_field::JOIN_PROGRAM)?.first()
            == Some(&(JoinProgramStatus::Works as u8));
        Some(if works { JoinProgramStatus::Works } else { JoinProgramStatus::Fails })
    }

    pub(crate) fn set_join_program(&mut self, status: Option<JoinProgramStatus>) {
        match status {
            Some(status) => self.extensions.insert(node_field::JOIN_PROGRAM, vec![status as u8]),
            None => self.extensions.remove(&node_field::JOIN_PROGRAM),
        };
    }

    /// Whether the node relays records along trees.
    pub(crate) fn is_relay(&self) -> bool {
        self.extensions.contains_key(&node_field::RELAY)
    }

    pub(crate) fn mark_relay(&mut self) {
        self.extensions.insert(node_field::RELAY, Vec::new());
    }

    /// The address of the node's metrics listener. An unspecified IP address stands for the node's own.
    pub fn metrics_addr(&self) -> Option<SocketAddr> {
        str::from_utf8(self.extensions.get(&node_field::METRICS)?).ok()?.parse().ok()
    }

    pub(crate) fn set_metrics_addr(&mut self, addr: SocketAddr) {
        self.extensions.insert(node_field::METRICS, addr.to_string().into_bytes());
    }

    /// Whether the node cannot come back as it is.
    pub(crate) fn is_transient(&self) -> bool {
        self.extensions.contains_key(&node_field::TRANSIENT)
    }

    pub(crate) fn mark_transient(&mut self) {
        self.extensions.insert(node_field::TRANSIENT, Vec::new());
    }

    /// Whether the node marks its returns in its table.
    pub(crate) fn marks_returns(&self) -> bool {
        self.extensions.contains_key(&node_field::RETURN_MARKS)
    }

    pub(crate) fn promise_return_marks(&mut self) {
        self.extensions.insert(node_field::RETURN_MARKS, Vec::new());
    }

    /// The node's own setting of `suspicion_min`: the time that it needs to refute a suspicion.
    pub fn suspicion_min(&self) -> Duration {
        let bytes = self.extensions.get(&node_field::SUSPICION_MIN);
        let ms = bytes.and_then(|bytes| Some(u32::from_le_bytes(bytes.as_slice().try_into().ok()?)));
        ms.map_or(SUSPICION_MIN, |ms| Duration::from_millis(ms.into()))
    }

    /// Sets the node's `suspicion_min`. The default takes no room in the record.
    pub(crate) fn set_suspicion_min(&mut self, value: Duration) {
        if value == SUSPICION_MIN {
            self.extensions.remove(&node_field::SUSPICION_MIN);
        } else {
            let ms = u32::try_from(value.as_millis()).unwrap_or(u32::MAX);
            self.extensions.insert(node_field::SUSPICION_MIN, ms.to_le_bytes().to_vec());
        }
    }
}
