//! The domain types: names, versions and catalog records. They are plain values with checked constructors.
//!
//! This module defines the vocabulary of all other layers and the limits on each value. It does no I/O and
//! reads no clock. The encoding of these values on the network is the task of [`crate::wire`].

mod active_check;
mod catalog_state;
mod check;
mod cluster_part;
pub(crate) mod consul_copy;
mod coordinate;
mod duration;
mod encoding;
mod holder_commands;
#[cfg(feature = "http-checks")]
mod http_url;
mod ids;
mod instance_facts;
mod key;
mod local_checks;
mod local_state;
mod locality;
mod member;
mod migration;
mod node;
mod output;
mod packed;
mod pasted;
mod port_checks;
mod ports;
mod prepared_query;
pub mod protection;
mod reach;
mod registrars;
pub mod remote_drains;
mod secrets;
mod service;
mod tagged_urls;
mod text;
mod text_rules;
mod time;
mod user_event;
mod wire_numbers;

pub use active_check::{ActiveCheck, CheckTarget, CheckTls, HttpCheck};
pub use catalog_state::{CatalogEvent, CatalogState, RememberedMember};
pub use check::{Alias, CheckDefinition, CheckKind, CheckRecord};
pub use cluster_part::ClusterPart;
pub use consul_copy::{COPY_MARK, copy_id};
pub use coordinate::{COORDINATE_DIMENSIONS, Coordinate, Rtt};
pub use duration::{DURATION_WANT, parse_duration, show_duration};
pub use encoding::{EncodingError, read_text};
pub use holder_commands::{
    ClaimResponse, HolderClaim, HolderCommand, HolderError, HolderReceipt, HolderRole,
};
#[cfg(feature = "http-checks")]
pub use http_url::parse_http_url;
pub use ids::{
    CheckId, Generation, InstanceId, NameError, NodeId, NodeKey, NodeName, ServiceName, ValueKey, Version,
};
pub use instance_facts::{
    DefinedCheck, DerivedCheck, Dismissal, DismissalCause, FactTable, Holder, HolderPhase, HolderTraits,
    InstanceFacts,
};
pub use key::{KEYS_MAX, KeyringCommand, KeyringError, Stamp};
pub use local_checks::LocalChecks;
pub use local_state::{FileDefinitions, LocalCheck, LocalCommand, LocalError, LocalState};
pub use locality::ServiceLocality;
pub use member::Silence;
pub use member::{Incarnation, Member};
pub use migration::{MIGRATION_MS_MAX, MigrationNotice};
pub(crate) use node::JoinProgramStatus;
pub use node::NodeRecord;
pub use output::{OUTPUT_BYTES_MAX, captured_output, shareable_output, shorten_output, truncate_output};
pub use packed::{CheckText, PackedCheck, PackedEntry, PackedService, ServiceText};
pub use pasted::syntax_error_cause;
pub use port_checks::{
    ContactablePorts, HANDSHAKE_ONLY, LISTENER_CHECK_PREFIX, OpenPorts, PORT_CHECK_KEY, PortSign,
    PortToCheck, PortTrouble, PortTroubles, UnaskedContact,
};
pub use ports::{NamedPort, PORT_NAME_BYTES_MAX, named_ports};
pub use prepared_query::PreparedQuery;
pub use reach::HostPort;
pub use registrars::{REPLACED_OUTPUT, RegistrarKind, RegistrarTrouble, STATE_TTL};
pub use secrets::{names_secret, without_keys, without_passwords};
pub use service::{Port, ServiceDefinition, ServiceRecord, TaggedAddress, Weights};
pub use shoal_types::api::{
    CrashCause, CrashReport, HealthReport, MIGRATION_CUT_OFF_MS, RestartForecast, ReturnedCounts, Routing,
    ServiceHealth, WriterReport, phrases,
};
pub use shoal_types::{ALL_INSTANCES_KEY, InstanceCause, PRIORITY_KEY, SINGLE_WRITER_KEY, Usability};
pub use tagged_urls::{is_url, tagged_urls};
pub use text::{abridged, is_hidden, visible, visible_json, visible_line};
pub use text_rules::{TextError, fault_in_dns, is_host, is_line, is_loopback};
pub use time::Instant;
pub use user_event::{
    USER_EVENT_BYTES_MAX, USER_EVENT_FILTER_BYTES_MAX, USER_EVENT_REGEX_BYTES_MAX,
    USER_EVENTS_PER_MINUTE_MAX, UserEvent, UserEventContent, UserEventError, UserEventId,
};
pub use wire_numbers::{check_field, entry_kind, node_field, service_field};

// Clients of the agent use these types as well.
#[doc(inline)]
pub use shoal_types::parse_duration as parse_go_duration;
#[doc(inline)]
pub use shoal_types::{
    CheckStatus, ClusterLink, ClusterSpeaker, DiskFacts, Examination, Health, JoinFacts, JoinProgramFacts,
    KEY_BYTES, KEY_WANT, KeyId, KeyMaterial, LinkCounts, LinkFacts, LostAddress, MemberStatus,
    NODE_MAINTENANCE, NetworkFacts, OnAgentFailure, PathSample, ProcessFacts, RecordFacts, RefusedSend,
    RegistrarFacts, SERVICE_MAINTENANCE_PREFIX, SocketFacts, StrangerFacts, TripFacts, unquoted,
};

use std::collections::BTreeMap;

/// The optional fields of a record, by their number in [`node_field`], [`service_field`] or [`check_field`].
/// An agent also relays the fields that it does not know.
pub type Extensions = BTreeMap<u16, Vec<u8>>;

/// Identifies a catalog entry of one owner. The order puts the node's own record first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EntryKey {
    /// The node's own record: name, address, tags, whether it left.
    Node,
    /// One service instance of the node.
    Service(InstanceId),
    /// One check of the node or of one of its instances.
    Check(CheckId),
    /// Any other entry: its number in [`entry_kind`], and its id. Kinds that this version does not know are
    /// relayed, but never shown.
    Other(u8, std::sync::Arc<str>),
}

impl EntryKey {
    /// Returns the key of the entry with this kind number and id. The key is [`Self::Other`] if the kind
    /// has no variant of its own, or if the id is invalid for it.
    pub fn from_parts(kind: u8, id: &str) -> Self {
        let typed = match kind {
            entry_kind::NODE if id.is_empty() => Some(Self::Node),
            entry_kind::SERVICE => InstanceId::new(id).ok().map(Self::Service),
            entry_kind::CHECK => CheckId::new(id).ok().map(Self::Check),
            _ => None,
        };
        typed.unwrap_or_else(|| Self::Other(kind, std::sync::Arc::from(id)))
    }
}

/// A decoded catalog entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    /// See [`NodeRecord`].
    Node(NodeRecord),
    /// See [`ServiceRecord`].
    Service(ServiceRecord),
    /// See [`CheckRecord`].
    Check(CheckRecord),
}
