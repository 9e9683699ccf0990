//! The bodies of the frames with which a member asks another one who has looked up services there.
//!
//! All times are ages, so the clocks of the two hosts need not agree.

use super::codec::fixed64;
use crate::model::NodeKey;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// How a caller looks up a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "u8", into = "u8")]
pub enum LookupInterface {
    /// One that a later version has added.
    Other = 0,
    /// A DNS query.
    Dns = 1,
    /// A request to the API that returns at once.
    Http = 2,
    /// A subscription of a gRPC client or Envoy.
    Xds = 3,
    /// A template of the agent or of `shoal render`.
    Template = 4,
    /// A blocking query, or a stream of one service's changes.
    Watch = 5,
    /// An alias check follows an instance of the service.
    Alias = 6,
    /// `shoal consul` runs on the host.
    Consul = 7,
    /// `shoal proxy` has connected to the service, or waits for it.
    Proxy = 8,
}

impl LookupInterface {
    /// Its name in the API.
    pub const fn as_str(self) -> &'static str {
        ["other", "dns", "http", "xds", "template", "watch", "alias", "consul", "proxy"][self as usize]
    }
}

impl From<u8> for LookupInterface {
    fn from(number: u8) -> Self {
        let known = [
            Self::Dns,
            Self::Http,
            Self::Xds,
            Self::Template,
            Self::Watch,
            Self::Alias,
            Self::Consul,
            Self::Proxy,
        ];
        known.into_iter().find(|it| *it as u8 == number).unwrap_or(Self::Other)
    }
}

impl From<LookupInterface> for u8 {
    fn from(interface: LookupInterface) -> Self {
        interface as Self
    }
}

/// Who has looked up a service. A text is empty if it is unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CallerIdentity<Text> {
    /// The source address of a caller over TCP or UDP.
    pub address: Option<IpAddr>,
    /// The user of a caller on the socket.
    pub uid: Option<u32>,
    /// The name of its process.
    pub program: Text,
    /// For a tool such as `curl`, the name of the process that started it.
    pub parent: Text,
    /// The service that the caller itself provides.
    pub service: Text,
}

/// The lookups of one service by one caller through one interface.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerRow {
    /// The name that was looked up, in lower case.
    pub service: String,
    /// The linked cluster that was asked for, or `any`. Empty for the caller's own cluster.
    pub cluster: String,
    /// How it was looked up.
    pub interface: LookupInterface,
    /// By whom.
    pub caller: CallerIdentity<String>,
    /// The name of the caller's user, if it has one.
    pub user: String,
    /// The number of lookups.
    pub count: u64,
    /// Milliseconds since the last one. 0 while a watch is open.
    pub age_ms: u64,
    /// Whether a watch is open.
    pub is_open: bool,
    /// Whether the last lookup returned an instance.
    pub has_returned: bool,
}

/// The connections of one proxy to one instance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionRow {
    /// `names`, or the proxy's address.
    pub proxy: String,
    /// See [`CallerRow::cluster`].
    pub cluster: String,
    /// The instance's address and port. Empty for the callers that reached no instance.
    pub address: String,
    /// The instance's node.
    pub node: String,
    /// The instance's ID.
    pub id: String,
    /// Some of the users whose programs have connected.
    pub users: Vec<String>,
    /// Whether the proxy has died or hangs.
    pub is_silent: bool,
    /// The connections that are open.
    pub open: u64,
    /// The connections that the instance has accepted.
    pub opened: u64,
    /// The attempts that have failed.
    pub failed_attempts: u64,
    /// The connections that the instance has reset.
    pub server_resets: u64,
    /// The connections that the proxy has reset, by cause.
    pub proxy_resets: Vec<(String, u64)>,
    /// Milliseconds since the last failed attempt or reset.
    pub error_age_ms: Option<u64>,
}

/// Identifies a service: see [`ServiceHash::of`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServiceHash(#[serde(with = "fixed64")] pub u64);

impl ServiceHash {
    /// XXH3-64 of the name in lower case.
    pub fn of(name: &str) -> Self {
        let hash = |name: &str| Self(xxhash_rust::xxh3::xxh3_64(name.as_bytes()));
        if name.bytes().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase()) {
            hash(name)
        } else {
            hash(&name.to_lowercase())
        }
    }
}

/// The position of a row in its host's table. Pages list rows in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CallerKey {
    /// The service that was looked up.
    pub service: ServiceHash,
    /// Tells the rows of that service apart. Only the host itself computes it.
    #[serde(with = "fixed64")]
    pub caller: u64,
}

/// Which rows are wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallerSelection {
    /// All of them.
    All,
    /// Those of one service.
    Service(ServiceHash),
    /// One for each service that was looked up in the host's own cluster, without its caller.
    ServiceNames,
    /// Those whose last lookup returned nothing.
    InVain,
}

/// What a survey wants to know from every member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerQuery {
    /// Which rows.
    pub selection: CallerSelection,
    /// Their maximum age in milliseconds.
    pub within_ms: u64,
}

/// Asks for one page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerRequest {
    /// The asker draws this at random, and the response repeats it.
    #[serde(with = "fixed64")]
    pub survey: u64,
    /// The member that gets the response.
    pub asker: NodeKey,
    /// What it wants to know.
    pub query: CallerQuery,
    /// [`CallerPage::next`] of the previous page.
    pub after: Option<CallerKey>,
    /// Whether the response must fit into a datagram that every path carries.
    pub wants_small: bool,
}

/// How far back a host's table is complete. All values are ages in milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerCoverage {
    /// The start of the recording.
    pub began_ms: u64,
    /// The newest lookup that was dropped for lack of room, among those of the selected registered services.
    pub dropped_registered_ms: Option<u64>,
    /// The same among names that were not registered.
    pub dropped_unknown_ms: Option<u64>,
}

/// As many rows as fit into a datagram.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerPage {
    /// `None` if the host does not record lookups.
    pub coverage: Option<CallerCoverage>,
    /// The rows.
    pub rows: Vec<CallerRow>,
    /// Where the next page begins, unless this is the last one.
    pub next: Option<CallerKey>,
}

/// The response to a [`CallerRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerResponse {
    /// As in the request.
    #[serde(with = "fixed64")]
    pub survey: u64,
    /// The member whose table this is.
    pub responder: NodeKey,
    /// As in the request.
    pub after: Option<CallerKey>,
    /// The page.
    pub page: CallerPage,
}
