//! The events of a watch. Parsing is lenient: missing fields are empty, and `raw` keeps all data as received.

use serde::Deserialize;
use serde_json::Value;
use shoal_types::api::MemberReport;
use std::collections::BTreeMap;
use std::fmt;

use super::super::Error;
use super::super::answers::ServiceInstance;
use shoal_types::null_as_default;

/// An event of a watch. Its `Debug` output leaves out the data as received, and is short.
#[non_exhaustive]
pub enum WatchEvent {
    /// The complete current state. It comes first, and again when changes were missed. It replaces all
    /// earlier state.
    Snapshot(Snapshot),
    /// One change since the snapshot.
    Change(Box<Change>),
    /// The connection broke, and the watch is reconnecting. The known state may be out of date until
    /// [`WatchEvent::Resumed`].
    Interrupted(Error),
    /// The connection is back. The missed changes or a new snapshot follow.
    Resumed,
    /// An event that this client does not know, from a newer agent.
    Other {
        /// Its name.
        event: String,
        /// Its data.
        data: Value,
    },
}

impl fmt::Debug for WatchEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Snapshot(snapshot) => snapshot.fmt(f),
            Self::Change(change) => change.fmt(f),
            Self::Interrupted(error) => f.debug_tuple("Interrupted").field(error).finish(),
            Self::Resumed => f.write_str("Resumed"),
            Self::Other { event, .. } => {
                f.debug_struct("Other").field("event", event).finish_non_exhaustive()
            }
        }
    }
}

/// The watched part of the catalog at one moment. `Debug` prints only how much it has.
#[derive(Clone, Default, PartialEq)]
pub struct Snapshot {
    /// The index of that moment: later changes have a higher one.
    pub index: u64,
    /// Members, if the agent sends them.
    pub members: Vec<WatchedMember>,
    /// Instances.
    pub instances: Vec<WatchedInstance>,
    /// The data as received.
    pub raw: Value,
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot")
            .field("index", &self.index)
            .field("members", &self.members.len())
            .field("instances", &self.instances.len())
            .finish_non_exhaustive()
    }
}

/// One change.
#[derive(Clone, Default, PartialEq)]
pub struct Change {
    /// Its position in the order of changes.
    pub index: u64,
    /// What changed.
    pub kind: ChangeKind,
    /// The member's new state.
    pub member: Option<WatchedMember>,
    /// The instance's new state, or its last state if it was removed.
    pub instance: Option<WatchedInstance>,
    /// The check's new state.
    pub check: Option<WatchedCheck>,
    /// The data as received.
    pub raw: Value,
}

impl fmt::Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Change");
        shown.field("index", &self.index).field("kind", &self.kind);
        if let Some(member) = &self.member {
            shown.field("member", member);
        }
        if let Some(instance) = &self.instance {
            shown.field("instance", instance);
        }
        if let Some(check) = &self.check {
            shown.field("check", check);
        }
        shown.finish_non_exhaustive()
    }
}

#[derive(Deserialize)]
struct SnapshotAnswer {
    #[serde(default)]
    index: u64,
    #[serde(default, deserialize_with = "null_as_default")]
    members: Vec<WatchedMember>,
    #[serde(default, deserialize_with = "null_as_default")]
    instances: Vec<WatchedInstance>,
}

impl Snapshot {
    /// Parses an event's data. An invalid part is an error, because skipping it would lose entries silently.
    pub(super) fn parse(data: &str) -> serde_json::Result<Self> {
        let raw: Value = serde_json::from_str(data)?;
        let SnapshotAnswer { index, members, instances } = SnapshotAnswer::deserialize(&raw)?;
        Ok(Self { index, members, instances, raw })
    }
}

#[derive(Deserialize)]
struct ChangeAnswer {
    index: u64,
    kind: ChangeKind,
    #[serde(default, deserialize_with = "null_as_default")]
    node: String,
}

impl Change {
    /// Parses an event's data. An invalid part remains in `raw` only.
    pub(super) fn parse(data: &str) -> serde_json::Result<Self> {
        let raw: Value = serde_json::from_str(data)?;
        let ChangeAnswer { index, kind, node } = ChangeAnswer::deserialize(&raw)?;
        let member = part(&raw, "member");
        let instance = part(&raw, "instance");
        let mut check: Option<WatchedCheck> = part(&raw, "check");
        if let Some(check) = check.as_mut().filter(|check| check.node.is_empty()) {
            check.node = node;
        }
        Ok(Self { index, kind, member, instance, check, raw })
    }
}

fn part<'a, T: Deserialize<'a>>(raw: &'a Value, key: &str) -> Option<T> {
    T::deserialize(raw.get(key)?).ok()
}

/// What a [`Change`] is about.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "String")]
#[non_exhaustive]
pub enum ChangeKind {
    /// A node joined, left or changed its status.
    Member,
    /// An instance appeared or changed.
    Instance,
    /// An instance was removed.
    Removed,
    /// A check changed its status.
    Check,
    /// A kind that this client does not know, from a newer agent.
    Other(String),
}

impl Default for ChangeKind {
    fn default() -> Self {
        Self::Other(String::new())
    }
}

impl From<String> for ChangeKind {
    /// The longer names also say how it changed.
    fn from(word: String) -> Self {
        match word.as_str() {
            "member" | "member-changed" => Self::Member,
            "instance" | "instance-added" | "instance-changed" => Self::Instance,
            "removed" | "instance-removed" => Self::Removed,
            "check" | "check-changed" => Self::Check,
            _ => Self::Other(word),
        }
    }
}

/// A member as a watch reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "MemberReport")]
pub struct WatchedMember {
    /// Name.
    pub name: String,
    /// Gossip address.
    pub address: String,
    /// `alive`, `suspect`, `failed` or `left`.
    pub status: String,
    /// The node's generation, which identifies its run.
    pub generation: u64,
}

impl From<MemberReport> for WatchedMember {
    fn from(MemberReport { name, address, status, generation, .. }: MemberReport) -> Self {
        Self { name, address, status, generation }
    }
}

/// An instance as a watch reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "InstanceAnswer")]
pub struct WatchedInstance {
    /// The node it runs on.
    pub node: String,
    /// Unique on its node.
    pub id: String,
    /// The service it is an instance of.
    pub service: String,
    /// Where to connect.
    pub address: String,
    /// Port; 0 for none.
    pub port: u16,
    /// Labels.
    pub tags: Vec<String>,
    /// Key-value metadata.
    pub meta: BTreeMap<String, String>,
    /// The worst of its checks.
    pub status: String,
    /// Status of its node, if the agent sends it.
    pub node_status: String,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct InstanceAnswer {
    #[serde(deserialize_with = "null_as_default")]
    node: String,
    #[serde(deserialize_with = "null_as_default")]
    id: String,
    service: ServiceAnswer,
    #[serde(deserialize_with = "null_as_default")]
    address: String,
    #[serde(deserialize_with = "null_as_default")]
    port: u16,
    #[serde(deserialize_with = "null_as_default")]
    tags: Vec<String>,
    #[serde(deserialize_with = "null_as_default")]
    meta: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_as_default")]
    status: String,
    #[serde(deserialize_with = "null_as_default")]
    node_status: String,
}

/// The service's name, or the whole registration in Consul's format.
#[derive(Deserialize, Default)]
#[serde(untagged)]
enum ServiceAnswer {
    Name(String),
    Whole(Box<ServiceInstance>),
    #[default]
    None,
}

impl From<InstanceAnswer> for WatchedInstance {
    fn from(answer: InstanceAnswer) -> Self {
        let InstanceAnswer { node, id, service, address, port, tags, meta, status, node_status } = answer;
        let mut instance =
            Self { node, id, service: String::new(), address, port, tags, meta, status, node_status };
        match service {
            ServiceAnswer::Name(name) => instance.service = name,
            ServiceAnswer::Whole(whole) => {
                (instance.id, instance.service) = (whole.id, whole.name);
                (instance.tags, instance.meta) = (whole.tags, whole.meta);
            }
            ServiceAnswer::None => {}
        }
        instance
    }
}

/// A check as a watch reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct WatchedCheck {
    /// The node it runs on.
    #[serde(deserialize_with = "null_as_default")]
    pub node: String,
    /// Unique on its node.
    #[serde(deserialize_with = "null_as_default")]
    pub id: String,
    /// The instance it belongs to; empty for a check of the node.
    #[serde(deserialize_with = "null_as_default")]
    pub service_id: String,
    /// `passing`, `warning` or `critical`.
    #[serde(deserialize_with = "null_as_default")]
    pub status: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn keeps_unknown_kinds_and_fields() {
        let data =
            json!({"index": 9, "kind": "weather", "sky": {"rain": true}, "instance": {"node": ["odd"]}});
        let change = Change::parse(&data.to_string()).expect("lenient");
        assert_eq!(change.kind, ChangeKind::Other("weather".to_owned()));
        assert_eq!((change.instance, change.raw), (None, data));
    }

    #[test]
    fn treats_missing_and_null_fields_as_empty() {
        let data =
            json!({"index": 1, "kind": "removed", "member": null, "instance": {"id": "web", "tags": null}});
        let change = Change::parse(&data.to_string()).expect("lenient");
        assert_eq!((change.kind, change.member), (ChangeKind::Removed, None));
        assert_eq!(change.instance.expect("given").id, "web");
        let snapshot = Snapshot::parse("{\"members\":null}").expect("lenient");
        assert_eq!((snapshot.members.len(), snapshot.instances.len()), (0, 0));
    }

    #[test]
    fn parses_flat_and_nested_instances_alike() {
        let flat = json!({"node": "n1", "id": "web-1", "service": "web", "address": "10.0.0.1", "port": 80,
            "tags": ["v2"], "meta": {"k": "v"}, "status": "passing"});
        let whole = json!({"node": "n1", "address": "10.0.0.1", "port": 80, "status": "passing", "checks": [],
            "service": {"ID": "web-1", "Service": "web", "Tags": ["v2"], "Meta": {"k": "v"}, "Port": 80}});
        let read = |value| serde_json::from_value::<WatchedInstance>(value).expect("an instance");
        assert_eq!(read(flat), read(whole));
    }

    #[test]
    fn check_inherits_the_node_of_its_change() {
        let data = json!({"index": 3, "kind": "check-changed", "node": "n1",
            "check": {"id": "service:web", "status": "critical", "service_id": null}});
        let change = Change::parse(&data.to_string()).expect("lenient");
        assert_eq!((change.kind, change.check.expect("given").node.as_str()), (ChangeKind::Check, "n1"));
    }

    #[test]
    fn debug_output_leaves_out_the_data_as_received() {
        let long = "x".repeat(10_000);
        let data =
            json!({"index": 3, "kind": "check", "check": {"id": "c", "output": long}, "members": [{}]});
        let change = WatchEvent::Change(Box::new(Change::parse(&data.to_string()).expect("valid")));
        let snapshot = WatchEvent::Snapshot(Snapshot::parse(&data.to_string()).expect("valid"));
        let other = WatchEvent::Other { event: "weather".to_owned(), data };
        assert_eq!(format!("{snapshot:?}"), "Snapshot { index: 3, members: 1, instances: 0, .. }");
        assert_eq!(format!("{other:?}"), "Other { event: \"weather\", .. }");
        let change = format!("{change:?}");
        assert!(change.starts_with("Change { index: 3, kind: Check, check: WatchedCheck {"), "{change}");
        assert!(change.len() < 200, "{change}");
    }

    #[test]
    fn rejects_invalid_changes_and_snapshots() {
        for data in ["", "[]", "{}", "{\"index\":-1,\"kind\":\"check\"}", "{\"index\":1}"] {
            assert!(Change::parse(data).is_err(), "{data}");
        }
        assert!(Snapshot::parse("{\"instances\":[7]}").is_err());
    }
}
