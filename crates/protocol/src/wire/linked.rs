//! What linked clusters tell each other, and what the members of a cluster tell each other about links.
//!
//! All of it travels as entries in the tables of nodes, with a kind of its own. So it is spread, repaired and
//! bounded like every entry, and agents that do not know the kind relay it. The id of an entry says what it is
//! about ([`LinkedKey`]). Its body begins with a stamp of eight bytes: several nodes may write about the same
//! thing, and the highest stamp counts.

use super::codec::{self, Malformed};
use super::record;
use crate::model::{
    CheckStatus, ClusterPart, Entry, EntryKey, InstanceId, NodeKey, NodeRecord, PackedService, ServiceName,
    ServiceRecord, entry_kind,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::sync::Arc;

/// Separates the parts of an id. No name contains a control character.
const SEPARATOR: char = '\n';
/// Maximum length of an entry's id, in bytes.
const ID_BYTES_MAX: usize = 512;

/// What an entry is about. Clusters are given by their names, services by their lower-case names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkedKey {
    /// The node can speak with other clusters: a [`Speaker`].
    Speaker,
    /// What the node knows about a cluster: a [`LinkState`].
    State(Arc<str>),
    /// A program on the node reads this part of a cluster. The body is empty.
    Wanted(Arc<str>, ClusterPart),
    /// A service of a cluster: a [`LinkedService`].
    Service(Arc<str>, Arc<str>),
    /// One instance of a service that is wanted as a whole: a [`LinkedInstance`].
    Instance(Arc<str>, Arc<str>, u64),
    /// A node of a cluster: a [`LinkedNode`].
    Node(Arc<str>, NodeKey),
    /// For how many milliseconds a cluster has been silent. Only the members of one cluster tell each other this.
    Silence(Arc<str>),
}

impl LinkedKey {
    /// The cluster that the entry is about.
    pub fn cluster(&self) -> Option<&Arc<str>> {
        match self {
            Self::Speaker => None,
            Self::State(cluster)
            | Self::Wanted(cluster, _)
            | Self::Service(cluster, _)
            | Self::Instance(cluster, ..)
            | Self::Node(cluster, _)
            | Self::Silence(cluster) => Some(cluster),
        }
    }

    /// Whether the entry describes something inside the other cluster.
    pub const fn is_content(&self) -> bool {
        matches!(self, Self::Service(..) | Self::Instance(..) | Self::Node(..))
    }

    fn id(&self) -> String {
        const S: char = SEPARATOR;
        match self {
            Self::Speaker => "p".to_owned(),
            Self::State(cluster) => format!("l{S}{cluster}"),
            Self::Wanted(cluster, ClusterPart::Nodes) => format!("w{S}{cluster}"),
            Self::Wanted(cluster, ClusterPart::Service(name)) => format!("w{S}{cluster}{S}{name}"),
            Self::Service(cluster, name) => format!("s{S}{cluster}{S}{name}"),
            Self::Instance(cluster, name, at) => format!("i{S}{cluster}{S}{name}{S}{at:016x}"),
            Self::Node(cluster, key) => format!("n{S}{cluster}{S}{:016x}", key.0),
            Self::Silence(cluster) => format!("q{S}{cluster}"),
        }
    }

    /// The key of the entry in its owner's table. `None` if the names together are too long.
    pub fn to_entry(&self) -> Option<EntryKey> {
        let id = self.id();
        (id.len() <= ID_BYTES_MAX).then(|| EntryKey::Other(entry_kind::LINKED, Arc::from(id)))
    }

    /// What an entry is about; `None` if it is of another kind, or of one that this version does not know.
    pub fn of(entry: &EntryKey) -> Option<Self> {
        let EntryKey::Other(entry_kind::LINKED, id) = entry else { return None };
        let parts: Vec<&str> = id.split(SEPARATOR).collect();
        let hex = |text: &str| (text.len() == 16).then(|| u64::from_str_radix(text, 16).ok())?;
        let key = match parts.as_slice() {
            ["p"] => Self::Speaker,
            ["l", cluster] => Self::State(Arc::from(*cluster)),
            ["w", cluster] => Self::Wanted(Arc::from(*cluster), ClusterPart::Nodes),
            ["w", cluster, name] => Self::Wanted(Arc::from(*cluster), ClusterPart::Service(Arc::from(*name))),
            ["s", cluster, name] => Self::Service(Arc::from(*cluster), Arc::from(*name)),
            ["i", cluster, name, at] => Self::Instance(Arc::from(*cluster), Arc::from(*name), hex(at)?),
            ["n", cluster, key] => Self::Node(Arc::from(*cluster), NodeKey(hex(key)?)),
            ["q", cluster] => Self::Silence(Arc::from(*cluster)),
            _ => return None,
        };
        let is_whole = parts.iter().all(|part| !part.is_empty());
        (is_whole && key.id() == **id).then_some(key)
    }
}

/// Joins a stamp and the body that it orders.
pub fn stamped(stamp: u64, body: &[u8]) -> Bytes {
    let mut bytes = Vec::with_capacity(8 + body.len());
    bytes.extend(stamp.to_le_bytes());
    bytes.extend(body);
    Bytes::from(bytes)
}

/// Splits the bytes of an entry into stamp and body.
pub fn split_stamp(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (stamp, body) = bytes.split_first_chunk::<8>()?;
    Some((u64::from_le_bytes(*stamp), body))
}

/// A node that can speak with other clusters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Speaker {
    /// The address at which other clusters reach it.
    pub addr: SocketAddr,
    /// The clusters that it has links with.
    pub clusters: Vec<String>,
}

/// What a speaker knows about a cluster. Between clusters, speakers describe their own one in the same way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkState {
    /// Whether datagrams of the cluster arrive.
    pub is_heard: bool,
    /// How long none had arrived when this was written, in milliseconds.
    pub silent_ms: u64,
    /// Time for a datagram to the cluster and back, in microseconds; 0 if it was not measured yet.
    pub rtt_us: u32,
    /// Number of live members of the cluster.
    pub live: u32,
    /// Number of services that the cluster exports.
    pub services: u32,
    /// The speakers of the cluster: their names and addresses.
    pub speakers: Vec<(String, SocketAddr)>,
    /// Time without a datagram after which nothing in the cluster counts as passing, in milliseconds; 0 for
    /// none.
    pub stale_after_ms: u64,
}

/// A service of another cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkedService {
    /// Its name.
    pub name: ServiceName,
    /// Number of passing instances.
    pub passing: u32,
    /// Number of instances with a warning.
    pub warning: u32,
    /// Number of critical instances.
    pub critical: u32,
    /// Sum of the weights of the passing instances.
    pub weight: u32,
    /// Tags of the instances.
    pub tags: Vec<String>,
    /// Some instances: those that are to be used first.
    pub instances: Vec<LinkedInstance>,
}

impl LinkedService {
    /// Number of all instances.
    pub const fn total(&self) -> usize {
        self.passing as usize + self.warning as usize + self.critical as usize
    }
}

/// An instance of another cluster, with its node and its checks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkedInstance {
    /// Its node.
    pub node: LinkedNode,
    /// Its id.
    pub id: InstanceId,
    /// Its record, encoded as in the table of its node.
    record: Vec<u8>,
    /// Its checks, and those of its node.
    pub checks: Vec<LinkedCheck>,
}

impl LinkedInstance {
    /// Describes an instance.
    pub fn new(node: LinkedNode, service: ServiceRecord, checks: Vec<LinkedCheck>) -> Self {
        let id = service.id.clone();
        Self { node, id, record: record::encode(&Entry::Service(service)), checks }
    }

    /// The record of the instance. Fails if it is malformed or has texts that are not shown.
    pub fn service(&self) -> Result<PackedService, Malformed> {
        let entry = record::decode(&EntryKey::Service(self.id.clone()), &self.record)?;
        let Entry::Service(service) = entry else { return Err(Malformed) };
        service.check_texts().map_err(|_| Malformed)?;
        Ok(PackedService::new(&service))
    }
}

/// A node of another cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkedNode {
    /// Its record, encoded as in its own table.
    record: Vec<u8>,
    /// Whether its agent answers.
    pub is_alive: bool,
}

impl LinkedNode {
    /// Describes a node.
    pub fn new(record: &NodeRecord, is_alive: bool) -> Self {
        let record = NodeRecord { extensions: Default::default(), ..record.clone() };
        Self { record: record::encode(&Entry::Node(record)), is_alive }
    }

    /// The record of the node.
    pub fn node(&self) -> Result<NodeRecord, Malformed> {
        match record::decode(&EntryKey::Node, &self.record)? {
            Entry::Node(node) => Ok(node),
            Entry::Service(_) | Entry::Check(_) => Err(Malformed),
        }
    }
}

/// A check in another cluster. Its output stays there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkedCheck {
    /// Its id.
    pub id: String,
    /// Its display name.
    pub name: String,
    /// Whether it belongs to the node, not to the instance.
    pub is_of_node: bool,
    status: u8,
}

impl LinkedCheck {
    /// Describes a check.
    pub const fn new(id: String, name: String, status: CheckStatus, is_of_node: bool) -> Self {
        Self { id, name, is_of_node, status: record::status_byte(status) }
    }

    /// Its status. A status of a newer version counts as critical.
    pub const fn status(&self) -> CheckStatus {
        record::status_from_byte(self.status)
    }
}

/// Encodes the body of an entry, without its stamp.
pub fn encode<T: Serialize>(body: &T) -> Vec<u8> {
    codec::encode(body)
}

/// Decodes the body of an entry, without its stamp.
pub fn decode<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, Malformed> {
    codec::decode(body)
}

/// Whether `body` is what an entry with this key holds. What is not is kept out of the cluster.
pub fn is_valid(key: &LinkedKey, body: &[u8]) -> bool {
    let is_node = |node: &LinkedNode, key: Option<NodeKey>| {
        node.node().is_ok_and(|node| key.is_none_or(|key| node.name.key() == key))
    };
    let is_instance = |instance: &LinkedInstance, of: &str| {
        is_node(&instance.node, None)
            && instance.service().is_ok_and(|service| service.name().to_lowercase() == *of)
    };
    match key {
        LinkedKey::Service(_, name) => decode(body).is_ok_and(|service: LinkedService| {
            service.name.as_str().to_lowercase() == **name
                && service.instances.iter().all(|instance| is_instance(instance, name))
        }),
        LinkedKey::Instance(_, name, _) => decode(body).is_ok_and(|it| is_instance(&it, name)),
        LinkedKey::Node(_, key) => decode(body).is_ok_and(|node| is_node(&node, Some(*key))),
        LinkedKey::Silence(_) => decode::<u64>(body).is_ok(),
        LinkedKey::State(_) => decode::<LinkState>(body).is_ok(),
        LinkedKey::Speaker => decode::<Speaker>(body).is_ok(),
        LinkedKey::Wanted(..) => body.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{NodeId, NodeName};

    fn web(name: &str) -> LinkedInstance {
        let node = NodeRecord::new(
            NodeName::new("n1").expect("valid"),
            NodeId([1; 16]),
            SocketAddr::from(([10, 0, 0, 1], 7946)),
        );
        let id = InstanceId::new("web-1").expect("valid");
        let service = ServiceRecord::new(id, ServiceName::new(name).expect("valid"));
        LinkedInstance::new(LinkedNode::new(&node, true), service, Vec::new())
    }

    #[test]
    fn ids_name_what_an_entry_is_about() {
        let (eu, web) = (Arc::<str>::from("eu"), Arc::<str>::from("web"));
        let keys = [
            LinkedKey::Speaker,
            LinkedKey::State(eu.clone()),
            LinkedKey::Wanted(eu.clone(), ClusterPart::Nodes),
            LinkedKey::Wanted(eu.clone(), ClusterPart::Service(web.clone())),
            LinkedKey::Service(eu.clone(), web.clone()),
            LinkedKey::Instance(eu.clone(), web.clone(), 0xabc),
            LinkedKey::Node(eu.clone(), NodeKey(7)),
            LinkedKey::Silence(eu.clone()),
        ];
        for key in keys {
            let entry = key.to_entry().expect("is short enough");
            assert_eq!(LinkedKey::of(&entry), Some(key));
        }
        for id in ["", "x", "l", "l\n", "s\neu", "i\neu\nweb\nabc", "n\neu\n+00000000000000f", "l\neu\n"] {
            assert_eq!(LinkedKey::of(&EntryKey::Other(entry_kind::LINKED, Arc::from(id))), None, "{id:?}");
        }
        assert_eq!(LinkedKey::Silence(eu).id(), "q\neu");
        let long = LinkedKey::Service("c".repeat(128).into(), "s".repeat(400).into());
        assert_eq!(long.to_entry(), None);
    }

    #[test]
    fn bodies_must_fit_their_key() {
        let key = |name: &str| LinkedKey::Instance("eu".into(), name.into(), 1);
        let body = encode(&web("Web"));
        assert!(is_valid(&key("web"), &body));
        assert!(!is_valid(&key("db"), &body), "another service");
        assert!(!is_valid(&key("web"), &body[..body.len() / 2]), "truncated");
        let node = encode(&web("web").node);
        assert!(is_valid(&LinkedKey::Node("eu".into(), NodeName::new("N1").expect("valid").key()), &node));
        assert!(!is_valid(&LinkedKey::Node("eu".into(), NodeKey(1)), &node), "another node");
        assert!(!is_valid(&LinkedKey::Wanted("eu".into(), ClusterPart::Nodes), b"x"));
    }

    #[test]
    fn unknown_statuses_count_as_critical() {
        let check = LinkedCheck::new("c".to_owned(), String::new(), CheckStatus::Warning, false);
        assert_eq!(check.status(), CheckStatus::Warning);
        assert_eq!(LinkedCheck { status: 9, ..check }.status(), CheckStatus::Critical);
    }
}
