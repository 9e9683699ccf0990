//! The diagnostic data of an agent, its host and its network paths to other members. It is the answer of
//! `/v1/shoal/doctor`, used by both server and client.
//!
//! These types hold observations only. `shoal doctor` draws the conclusions.

use crate::NetworkFacts;
use serde::{Deserialize, Serialize};

/// The complete diagnostic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Examination {
    /// Name of this node.
    pub node: String,
    /// Identifier of this node.
    pub node_id: String,
    /// Name of the cluster.
    pub cluster: String,
    /// Version of the agent.
    pub version: String,
    /// The `ip:port` that this agent advertises to others.
    pub advertised: String,
    /// The `ip:port` on which the agent receives gossip.
    pub bound: String,
    /// Whether gossip is encrypted.
    pub sealed: bool,
    /// Address of another live node that has the name of this node.
    pub name_held_by: Option<String>,
    /// What to do about a key that this agent lacks.
    pub key_advice: Option<String>,
    /// Number of other members known at the time of the request.
    pub others: usize,
    /// Milliseconds since the last datagram from another agent; `None` if there was none.
    pub since_heard_ms: Option<u64>,
    /// The agent's process, with its open files and pauses.
    pub process: ProcessFacts,
    /// The gossip socket's buffers, and the datagrams that they dropped.
    pub socket: SocketFacts,
    /// The data directory's disk; `None` if the agent keeps its state in memory.
    pub disk: Option<DiskFacts>,
    /// For each tested member, the results of sending small and large datagrams in both directions.
    pub links: Vec<LinkFacts>,
    /// Senders of dropped datagrams, with the reason. Their source addresses can be forged.
    pub strangers: Vec<StrangerFacts>,
    /// Nodes with records that this agent hides, with the reason.
    pub records: Vec<RecordFacts>,
    /// Failing join addresses, with any responses.
    pub joins: Vec<JoinFacts>,
    /// Configured addresses that this host does not have.
    pub lost_addresses: Vec<LostAddress>,
    /// The previous cluster, if the host changed clusters at its last start.
    pub moved_from: Option<String>,
    /// The former name or keys that the agent accepts during a change of name or key, and until when, in words.
    pub accepts_former: Option<String>,
    /// `samples` (test datagrams sent and answered, per member), `refused_sends`, `join_programs` (latest runs),
    /// `late_timers_percent` (the basis of the finding `cpu_shortage`) and `registrars` (hosts where `shoal pods` or
    /// `shoal containers` is failing).
    pub network: NetworkFacts,
}

/// A join address that does not answer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JoinFacts {
    /// `HOST:PORT` as configured, or `IP:PORT` of a member known from earlier.
    pub name: String,
    /// The `IP:PORT` that was contacted; `None` while the name does not resolve.
    pub address: Option<String>,
    /// What happened instead of an answer, in words.
    pub seen: String,
}

/// See [`Examination::lost_addresses`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LostAddress {
    /// The configuration key: `bind`, `advertise`, `http` or `dns`.
    pub key: String,
    /// Its configured value.
    pub configured: String,
    /// The missing `ip:port`.
    pub address: String,
}

/// See [`Examination::process`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessFacts {
    /// The process id.
    pub pid: u32,
    /// Time since the start, in milliseconds.
    pub uptime_ms: u64,
    /// The wall clock, in milliseconds since 1970.
    pub unix_ms: u64,
    /// How often the wall clock was set while the process ran.
    pub clock_jumps: u64,
    /// The last change of the wall clock, in milliseconds; negative if it was set back.
    pub clock_jump_ms: i64,
    /// Milliseconds since that change.
    pub clock_jump_ago_ms: Option<u64>,
    /// How often the process was not scheduled although it had work to do.
    pub stalls: u64,
    /// The longest such pause, in milliseconds.
    pub stall_longest_ms: u64,
    /// Local health score of the agent; 0 is healthy.
    pub local_health: u64,
    /// Load average over the last minute, in thousandths.
    pub load_milli: Option<u64>,
    /// Number of processors.
    pub processors: Option<u64>,
    /// Number of open file descriptors.
    pub files: Option<u64>,
    /// Limit on open file descriptors.
    pub files_max: Option<u64>,
}

/// See [`Examination::socket`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SocketFacts {
    /// Size of the receive buffer in bytes, as the kernel reports it (twice the granted size).
    pub receive_buffer: Option<u64>,
    /// Size of the send buffer in bytes, as the kernel reports it.
    pub send_buffer: Option<u64>,
    /// The size that the agent requested for each buffer, in bytes.
    pub buffer_wanted: u64,
    /// `net.core.rmem_max`.
    pub receive_buffer_max: Option<u64>,
    /// Datagrams that the kernel dropped because the receive buffer was full.
    pub drops: Option<u64>,
    /// Number of failed sends.
    pub sends_failed: u64,
    /// Maximum size of datagrams sent and accepted, in bytes.
    pub datagram_max: u64,
    /// Why an agent without a key cannot tell its own user's datagrams from those of other users, if it cannot.
    pub open_to_all_users: Option<String>,
}

/// See [`Examination::disk`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskFacts {
    /// Path of the directory.
    pub path: String,
    /// Why the directory is not writable; `None` if it is.
    pub error: Option<String>,
    /// Free bytes available to the agent's user.
    pub free: Option<u64>,
    /// Number of files that can still be created.
    pub free_files: Option<u64>,
    /// For how many milliseconds the disk has not answered; `None` if it does.
    pub hangs_ms: Option<u64>,
    /// Number of failed writes of the state file.
    pub writes_failed: u64,
    /// Ids of keys that a restart would lose, because neither this directory nor the key file has them.
    pub keys_unsaved: Vec<String>,
}

/// Result of test datagrams of one size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TripFacts {
    /// Round-trip time in microseconds; `None` without an answer.
    pub rtt_us: Option<u64>,
    /// Whether the datagrams arrived at the member; `None` if unknown.
    pub arrived: Option<bool>,
}

/// The network path to one member and back.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkFacts {
    /// Name of the member.
    pub node: String,
    /// The address that was tested.
    pub address: String,
    /// Status of the member at that time: `alive`, `suspect` or `failed`.
    pub status: String,
    /// Result for small datagrams.
    pub small: TripFacts,
    /// Result for datagrams of the maximum size.
    pub large: TripFacts,
    /// Source address of this agent's datagrams, as the member saw it.
    pub saw: Option<String>,
    /// How far the member's wall clock is ahead of this one, in milliseconds.
    pub skew_ms: Option<i64>,
}

/// Records of a node that this agent does not show.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecordFacts {
    /// Name of the node.
    pub node: String,
    /// Number of records that this agent relays but does not show. Either this version cannot read them, or
    /// their text is invalid.
    pub hidden: usize,
    /// Why this agent rejected other records of the node, as in `shoal_datagrams_dropped_total`; `None` if it
    /// did not.
    pub refused: Option<String>,
}

/// An unknown sender: one whose datagrams this agent does not accept.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StrangerFacts {
    /// Source address of the datagrams. It can be forged.
    pub address: String,
    /// Reason as in `shoal_datagrams_dropped_total`, or `name_taken`.
    pub why: String,
    /// The node name that the sender claims, if that is the reason.
    pub name: Option<String>,
    /// Number of datagrams or attempts.
    pub count: u64,
    /// Milliseconds since the last one.
    pub ago_ms: u64,
}
