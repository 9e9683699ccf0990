//! The field `network` of an [`Examination`](crate::Examination).

use serde::{Deserialize, Serialize};

/// What an agent knows about loss, its own sends, its join programs and the registrars of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkFacts {
    /// One for each examined member.
    pub samples: Vec<PathSample>,
    /// Addresses to which the kernel refused the last send.
    pub refused_sends: Vec<RefusedSend>,
    /// One for each configured program.
    pub join_programs: Vec<JoinProgramFacts>,
    /// The share of the loop's recent timers that had to wait for the CPU.
    pub late_timers_percent: u32,
    /// Those on any host that are in trouble.
    pub registrars: Vec<RegistrarFacts>,
    /// For each join address that does not answer, the address of this host that the routing table selects for it.
    pub join_sources: std::collections::BTreeMap<String, String>,
}

/// A `shoal pods` or `shoal containers` whose instances may be outdated.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RegistrarFacts {
    /// Its host.
    pub node: String,
    /// `pods` or `containers`.
    pub registrar: String,
    /// `silent` or `cut_off`.
    pub trouble: String,
}

/// The test datagrams to one member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PathSample {
    /// The member.
    pub node: String,
    /// Small datagrams that were sent.
    pub small_sent: u32,
    /// Those that were answered.
    pub small_answered: u32,
    /// Datagrams of the largest size that were sent.
    pub large_sent: u32,
    /// Those that were answered.
    pub large_answered: u32,
    /// Whether a datagram from a new port has arrived, if that was tested.
    pub newcomer_arrived: Option<bool>,
}

/// An address to which the kernel refused the last send.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RefusedSend {
    /// `IP:PORT`.
    pub address: String,
    /// The kernel's error.
    pub error: String,
    /// Whether a packet filter refused it, and not the routing table.
    pub by_firewall: bool,
}

/// The last run of a join program.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JoinProgramFacts {
    /// The program without its arguments, which may hold secrets.
    pub program: String,
    /// When the run ended; `None` during the first one.
    pub ago_ms: Option<u64>,
    /// How many addresses it printed.
    pub addresses: usize,
    /// What went wrong, with the exit status and the last line.
    pub trouble: Option<String>,
}
