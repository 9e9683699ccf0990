//! Generates the schemas in `openapi.json` and `docs/reference/api-schemas.md` from the types that the API uses.
//!
//! `source` parses the Rust files, `shape` works out the JSON that serde makes of a type, and `render` writes both
//! documents. A derive such as `schemars` would do the same, but every build would then pay for it, and the agent would have to
//! export its private types. `serve::api::tests::openapi` checks the result against real responses.
//!
//! The conventions for a documented type:
//!
//! - The first paragraph of a comment is the description, and every field needs one. Later paragraphs are for maintainers.
//! - Links are relative to `docs`. The page keeps them, and `openapi.json` keeps only their text.
//! - `None` in backquotes becomes "null".
//! - If the Rust type does not show the JSON, a last paragraph such as ``Schema: `Vec<String>` `` gives a type that does.
//!   ``Schema: `"a" | "b"` `` lists the values of a string.

mod render;
mod shape;
mod source;

use super::generated::check_or_update;
use shape::Schema;
use source::Sources;

/// The files and folders that define the types.
const SOURCES: &[&str] = &[
    "crates/protocol/src/model/holder_commands.rs",
    "crates/protocol/src/model/instance_facts.rs",
    "crates/types/src",
    "src/node/definition/check.rs",
    "src/node/definition/service.rs",
    "src/serve/api/consul",
    "src/serve/api/reads/member_shape.rs",
    "src/serve/api/reads/shapes.rs",
    "src/serve/api/shoal",
];

/// The page's sections, each with the names of its schemas and their Rust types. Releases have published the names, so
/// they stay when a type is renamed. Any other type is described where it is used.
///
/// A tuple stands for any one of its types. A name in capitals is a table of `request_fields!`.
const SECTIONS: &[(&str, &[(&str, &str)])] = &[
    (
        "Request bodies",
        &[
            ("RegisterService", "SERVICE"),
            ("RegisterCheck", "CHECK"),
            ("UpdateCheck", "UPDATE"),
            ("CatalogRegistration", "REGISTER"),
            ("CatalogDeregistration", "DEREGISTER"),
        ],
    ),
    (
        "Catalog objects",
        &[
            ("ResolvedInstance", "ResolvedInstance"),
            ("Entry", "ServiceEntry"),
            ("Node", "NodeJson"),
            ("Service", "NodeService"),
            ("AgentService", "AgentService"),
            ("CatalogService", "ServiceNode"),
            ("Check", "HealthCheck"),
            ("Status", "CheckStatus"),
            ("NodeWithServices", "NodeServices<BTreeMap<String, NodeService>>"),
            ("NodeServices", "NodeServices<Vec<NodeService>>"),
            ("ServiceHealth", "AggregatedHealth"),
            ("Locality", "RegionAndZone"),
            ("Weights", "WeightsJson"),
            ("Address", "TaggedAddressJson"),
            ("NamedPort", "NamedPortJson"),
        ],
    ),
    (
        "Holder objects",
        &[
            ("Claim", "ClaimBody"),
            ("Receipt", "HolderReceipt"),
            ("Standing", "ClaimStanding<HolderReceipt>"),
            ("Holding", "HeldId"),
        ],
    ),
    (
        "Agent and cluster objects",
        &[
            ("Self", "SelfJson"),
            ("Member", "MemberJson"),
            ("Version", "VersionJson"),
            ("Host", "HostJson"),
            ("Metrics", "MetricsJson"),
            ("Event", "EventObject"),
            ("Coordinate", "Coord"),
            ("Located", "Located"),
            ("LocatedDatacenter", "DatacenterJson"),
            ("Rtt", "RttReport"),
            ("Refusal", "RefusalEntry"),
            ("ShoalStatus", "StatusReport"),
            ("ShoalMember", "MemberReport"),
            ("Trouble", "Trouble"),
            ("ClusterLink", "ClusterLink"),
            ("ProtectReport", "ProtectReport"),
            ("ProtectedRow", "ProtectedRow"),
            ("RemoteDrain", "DrainReport"),
            ("DrainOutcome", "DrainOutcome"),
            ("Encryption", "EncryptionSummary"),
            ("Keyring", "KeyCensus"),
            ("MigrationReport", "KeyReport"),
            ("Examination", "DoctorResponse"),
        ],
    ),
    (
        "Change and history objects",
        &[
            ("ShoalChanges", "LatestChanges"),
            ("ShoalChange", "ChangeEvent"),
            ("RoutedInstance", "RoutingRow"),
            ("HistoryEntry", "HistoryEntry"),
            ("HealthReport", "HealthReport"),
            ("PastInstances", "PastInstances"),
        ],
    ),
    (
        "Caller objects",
        &[
            ("CallerReport", "CallerReport<(ServiceCallers, UnusedServices, MissingNames, DependencyGraph)>"),
            ("Caller", "(ListedCaller, MissingName)"),
            ("CallerGap", "CallerGap"),
            ("Connections", "ListedConnections"),
            ("Proxies", "ProxyListing"),
            ("LocalProxy", "LocalProxy"),
            ("ZoneConcentration", "ZoneConcentration"),
            ("UnusedService", "UnusedService"),
            ("Dependency", "DependencyEdge"),
        ],
    ),
];

/// Types that appear only as "object". Releases have published them that way, and a schema with their fields would
/// promise that those fields stay.
const OPAQUE: &[&str] = &[
    "CheckReport",
    "DiskFacts",
    "Empty",
    "InstanceReport",
    "JoinFacts",
    "LinkFacts",
    "LostAddress",
    "NetworkFacts",
    "ProcessFacts",
    "Proxy",
    "RecordFacts",
    "ServerDiagnosis",
    "SocketFacts",
    "StrangerFacts",
    "Value",
];

#[test]
fn schemas_match_the_types() {
    let sources = Sources::read(SOURCES);
    let names: Vec<(&str, &str)> = SECTIONS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
    let resolver = shape::Resolver::new(&sources, &names, OPAQUE);
    let sections: Vec<(&str, Vec<Schema>)> = SECTIONS
        .iter()
        .map(|(title, names)| (*title, names.iter().map(|(name, _)| resolver.schema(name)).collect()))
        .collect();
    let schemas: Vec<&Schema> = sections.iter().flat_map(|(_, schemas)| schemas).collect();
    check_or_update("src/serve/api/openapi.json", |document| render::openapi(document, &schemas));
    check_or_update("docs/reference/api-schemas.md", |_| render::page(&sections));
}
