//! The fields of each object that an expression can select, and their kinds.

/// The kind of a field. It determines which operators are valid.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FieldKind {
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
pub(crate) type Schema = &'static [(&'static str, FieldKind)];

const WEIGHTS: Schema = &[("Passing", FieldKind::Int), ("Warning", FieldKind::Int)];
const ADDRESS: Schema = &[("Address", FieldKind::Text), ("Port", FieldKind::Int)];
const LOCALITY: Schema = &[("Region", FieldKind::Text), ("Zone", FieldKind::Text)];

// The fields of a mesh are empty in every instance. Callers select them to leave out sidecars.
const CONNECT: Schema = &[("Native", FieldKind::Bool)];
const MESH_GATEWAY: Schema = &[("Mode", FieldKind::Text)];
const UPSTREAM: Schema = &[
    ("Datacenter", FieldKind::Text),
    ("DestinationName", FieldKind::Text),
    ("DestinationNamespace", FieldKind::Text),
    ("DestinationPeer", FieldKind::Text),
    ("DestinationType", FieldKind::Text),
    ("LocalBindAddress", FieldKind::Text),
    ("LocalBindPort", FieldKind::Int),
    ("MeshGateway", FieldKind::Record(MESH_GATEWAY)),
];
const PROXY: Schema = &[
    ("DestinationServiceID", FieldKind::Text),
    ("DestinationServiceName", FieldKind::Text),
    ("LocalServiceAddress", FieldKind::Text),
    ("LocalServicePort", FieldKind::Int),
    ("LocalServiceSocketPath", FieldKind::Text),
    ("MeshGateway", FieldKind::Record(MESH_GATEWAY)),
    ("Mode", FieldKind::Text),
    (
        "TransparentProxy",
        FieldKind::Record(&[("OutboundListenerPort", FieldKind::Int), ("DialedDirectly", FieldKind::Bool)]),
    ),
    ("Upstreams", FieldKind::Records(UPSTREAM)),
];

pub(crate) const NODE: Schema = &[
    ("ID", FieldKind::Text),
    ("Node", FieldKind::Text),
    ("Address", FieldKind::Text),
    ("Datacenter", FieldKind::Text),
    ("TaggedAddresses", FieldKind::Map),
    ("Meta", FieldKind::Map),
];

pub(crate) const AGENT_SERVICE: Schema = &[
    ("Kind", FieldKind::Text),
    ("ID", FieldKind::Text),
    ("Service", FieldKind::Text),
    ("Tags", FieldKind::Texts),
    ("Meta", FieldKind::Map),
    ("Port", FieldKind::Int),
    ("Address", FieldKind::Text),
    ("SocketPath", FieldKind::Text),
    ("TaggedAddresses", FieldKind::MapOf(ADDRESS)),
    ("Weights", FieldKind::Record(WEIGHTS)),
    ("EnableTagOverride", FieldKind::Bool),
    ("Locality", FieldKind::Record(LOCALITY)),
    ("Connect", FieldKind::Record(CONNECT)),
    ("Proxy", FieldKind::Record(PROXY)),
];

pub(crate) const NODE_SERVICE: Schema = AGENT_SERVICE;

pub(crate) const SERVICE_NODE: Schema = &[
    ("ID", FieldKind::Text),
    ("Node", FieldKind::Text),
    ("Address", FieldKind::Text),
    ("Datacenter", FieldKind::Text),
    ("TaggedAddresses", FieldKind::Map),
    ("NodeMeta", FieldKind::Map),
    ("ServiceKind", FieldKind::Text),
    ("ServiceID", FieldKind::Text),
    ("ServiceName", FieldKind::Text),
    ("ServiceTags", FieldKind::Texts),
    ("ServiceAddress", FieldKind::Text),
    ("ServiceTaggedAddresses", FieldKind::MapOf(ADDRESS)),
    ("ServiceWeights", FieldKind::Record(WEIGHTS)),
    ("ServiceMeta", FieldKind::Map),
    ("ServicePort", FieldKind::Int),
    ("ServiceSocketPath", FieldKind::Text),
    ("ServiceEnableTagOverride", FieldKind::Bool),
    ("ServiceLocality", FieldKind::Record(LOCALITY)),
    ("ServiceConnect", FieldKind::Record(CONNECT)),
    ("ServiceProxy", FieldKind::Record(PROXY)),
];

pub(crate) const HEALTH_CHECK: Schema = &[
    ("Node", FieldKind::Text),
    ("CheckID", FieldKind::Text),
    ("Name", FieldKind::Text),
    ("Status", FieldKind::Text),
    ("Notes", FieldKind::Text),
    ("Output", FieldKind::Text),
    ("ServiceID", FieldKind::Text),
    ("ServiceName", FieldKind::Text),
    ("ServiceTags", FieldKind::Texts),
    ("Type", FieldKind::Text),
    ("Interval", FieldKind::Text),
    ("Timeout", FieldKind::Text),
    ("ExposedPort", FieldKind::Int),
];

pub(crate) const SERVICE_ENTRY: Schema = &[
    ("Node", FieldKind::Record(NODE)),
    ("Service", FieldKind::Record(NODE_SERVICE)),
    ("Checks", FieldKind::Records(HEALTH_CHECK)),
];

pub(crate) const MEMBER: Schema = &[
    ("Name", FieldKind::Text),
    ("Addr", FieldKind::Text),
    ("Port", FieldKind::Int),
    ("Tags", FieldKind::Map),
    ("Status", FieldKind::Int),
];
