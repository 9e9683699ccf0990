//! The fields of each object that an expression can select, and their kinds.

/// The kind of a field. It determines which operators are valid.
#[derive(Debug, Clone, Copy)]
pub(in crate::api) enum Kind {
    Text,
    Int,
    Bool,
    /// A list of texts.
    Texts,
    /// An object with free keys and texts as values.
    Map,
    /// An object with free keys and objects as values.
    MapOf(Schema),
    /// An object.
    Record(Schema),
    /// A list of objects. A condition is true if it is true for any of them.
    Records(Schema),
}

/// The fields of an element by name, as in its JSON.
pub(in crate::api) type Schema = &'static [(&'static str, Kind)];

const WEIGHTS: Schema = &[("Passing", Kind::Int), ("Warning", Kind::Int)];
const ADDRESS: Schema = &[("Address", Kind::Text), ("Port", Kind::Int)];
const LOCALITY: Schema = &[("Region", Kind::Text), ("Zone", Kind::Text)];

// The fields of a mesh are empty in every instance. Callers select them to leave out sidecars.
const CONNECT: Schema = &[("Native", Kind::Bool)];
const MESH_GATEWAY: Schema = &[("Mode", Kind::Text)];
const UPSTREAM: Schema = &[
    ("Datacenter", Kind::Text),
    ("DestinationName", Kind::Text),
    ("DestinationNamespace", Kind::Text),
    ("DestinationPeer", Kind::Text),
    ("DestinationType", Kind::Text),
    ("LocalBindAddress", Kind::Text),
    ("LocalBindPort", Kind::Int),
    ("MeshGateway", Kind::Record(MESH_GATEWAY)),
];
const PROXY: Schema = &[
    ("DestinationServiceID", Kind::Text),
    ("DestinationServiceName", Kind::Text),
    ("LocalServiceAddress", Kind::Text),
    ("LocalServicePort", Kind::Int),
    ("LocalServiceSocketPath", Kind::Text),
    ("MeshGateway", Kind::Record(MESH_GATEWAY)),
    ("Mode", Kind::Text),
    (
        "TransparentProxy",
        Kind::Record(&[("OutboundListenerPort", Kind::Int), ("DialedDirectly", Kind::Bool)]),
    ),
    ("Upstreams", Kind::Records(UPSTREAM)),
];

pub(in crate::api) const NODE: Schema = &[
    ("ID", Kind::Text),
    ("Node", Kind::Text),
    ("Address", Kind::Text),
    ("Datacenter", Kind::Text),
    ("TaggedAddresses", Kind::Map),
    ("Meta", Kind::Map),
];

pub(in crate::api) const AGENT_SERVICE: Schema = &[
    ("Kind", Kind::Text),
    ("ID", Kind::Text),
    ("Service", Kind::Text),
    ("Tags", Kind::Texts),
    ("Meta", Kind::Map),
    ("Port", Kind::Int),
    ("Address", Kind::Text),
    ("SocketPath", Kind::Text),
    ("TaggedAddresses", Kind::MapOf(ADDRESS)),
    ("Weights", Kind::Record(WEIGHTS)),
    ("EnableTagOverride", Kind::Bool),
    ("Locality", Kind::Record(LOCALITY)),
    ("Connect", Kind::Record(CONNECT)),
    ("Proxy", Kind::Record(PROXY)),
];

pub(in crate::api) const NODE_SERVICE: Schema = AGENT_SERVICE;

pub(in crate::api) const SERVICE_NODE: Schema = &[
    ("ID", Kind::Text),
    ("Node", Kind::Text),
    ("Address", Kind::Text),
    ("Datacenter", Kind::Text),
    ("TaggedAddresses", Kind::Map),
    ("NodeMeta", Kind::Map),
    ("ServiceKind", Kind::Text),
    ("ServiceID", Kind::Text),
    ("ServiceName", Kind::Text),
    ("ServiceTags", Kind::Texts),
    ("ServiceAddress", Kind::Text),
    ("ServiceTaggedAddresses", Kind::MapOf(ADDRESS)),
    ("ServiceWeights", Kind::Record(WEIGHTS)),
    ("ServiceMeta", Kind::Map),
    ("ServicePort", Kind::Int),
    ("ServiceSocketPath", Kind::Text),
    ("ServiceEnableTagOverride", Kind::Bool),
    ("ServiceLocality", Kind::Record(LOCALITY)),
    ("ServiceConnect", Kind::Record(CONNECT)),
    ("ServiceProxy", Kind::Record(PROXY)),
];

pub(in crate::api) const HEALTH_CHECK: Schema = &[
    ("Node", Kind::Text),
    ("CheckID", Kind::Text),
    ("Name", Kind::Text),
    ("Status", Kind::Text),
    ("Notes", Kind::Text),
    ("Output", Kind::Text),
    ("ServiceID", Kind::Text),
    ("ServiceName", Kind::Text),
    ("ServiceTags", Kind::Texts),
    ("Type", Kind::Text),
    ("Interval", Kind::Text),
    ("Timeout", Kind::Text),
    ("ExposedPort", Kind::Int),
];

pub(in crate::api) const SERVICE_ENTRY: Schema = &[
    ("Node", Kind::Record(NODE)),
    ("Service", Kind::Record(NODE_SERVICE)),
    ("Checks", Kind::Records(HEALTH_CHECK)),
];

pub(in crate::api) const MEMBER: Schema = &[
    ("Name", Kind::Text),
    ("Addr", Kind::Text),
    ("Port", Kind::Int),
    ("Tags", Kind::Map),
    ("Status", Kind::Int),
];
