//! The values that the API of Shoal's agent and its clients share. There is no I/O here.
//!
//! Programs use them through the packages `shoal` and `shoal-client`, which export them.

#[doc(hidden)]
pub mod api;
mod check;
mod check_status;
#[cfg(feature = "admin")]
mod cluster_link;
#[cfg(feature = "admin")]
mod diagnostics;
mod duration;
mod health;
#[cfg(feature = "admin")]
mod key;
mod member_status;
#[cfg(feature = "admin")]
mod network_facts;
mod on_agent_failure;
mod preference;
mod proxy_options;
mod text;
mod verdict;

pub use check::Check;
#[doc(hidden)]
pub use check::null_as_default;
pub use check_status::CheckStatus;
#[cfg(feature = "admin")]
pub use cluster_link::{ClusterLink, ClusterSpeaker, LinkCounts};
#[cfg(feature = "admin")]
pub use diagnostics::{
    DiskFacts, Examination, JoinFacts, LinkFacts, LostAddress, ProcessFacts, RecordFacts, SocketFacts,
    StrangerFacts, TripFacts,
};
pub use duration::{DURATION_WANTED, format_duration, parse_duration, parse_signed_nanos, short_age};
pub use health::{Health, NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};
#[cfg(feature = "admin")]
pub use key::{KEY_BYTES, KEY_WANT, KeyId, KeyMaterial};
pub use member_status::MemberStatus;
#[cfg(feature = "admin")]
pub use network_facts::{JoinProgramFacts, NetworkFacts, PathSample, RefusedSend, RegistrarFacts};
pub use on_agent_failure::OnAgentFailure;
pub use preference::{ALL_INSTANCES_KEY, PRIORITY_KEY, SINGLE_WRITER_KEY};
#[doc(hidden)]
pub use proxy_options::{ConnectionPlacement, PATIENCE_KEY, PATIENCE_WANTED, PLACEMENT_KEY, parse_patience};
pub use text::unquoted;
pub use verdict::{InstanceCause, Usability};
