//! What an agent tells `shoal doctor`.

use crate::Examination;
use serde::{Deserialize, Serialize};

/// `/v1/shoal/doctor`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DoctorResponse {
    #[serde(flatten)]
    pub examination: Examination,
    pub certificate_defects: Vec<String>,
    pub consul_servers: Vec<ServerDiagnosis>,
    pub restart: RestartForecast,
    pub refusals: Vec<RefusalEntry>,
    pub restricts_changes: bool,
    pub warnings: Vec<String>,
    /// The services that this host has looked up lately, the latest first. Only for a caller who may list callers.
    #[serde(default)]
    pub looked_up: Vec<String>,
}

responses! {
    /// `/v1/shoal/doctor?restart-only`.
    ForecastReport {
        restart: RestartForecast,
        /// The configuration files and directories that the agent reads.
        sources: Vec<String>,
        version: String,
    }
}

/// How a restart would differ from the running agent. Everything is empty if it would not.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartForecast {
    /// Why the files could not be examined.
    pub unchecked: Option<String>,
    /// Why the agent would not start, or could not rejoin.
    pub failure: Option<String>,
    /// The parts of the files that the agent would skip.
    pub faults: Vec<String>,
    /// The settings, definitions and files that differ, and that a reload would apply.
    pub needs_reload: Vec<String>,
    /// The other differences.
    pub needs_restart: Vec<String>,
    /// What the next start would do.
    pub plan: Option<String>,
    /// The live cluster that it would leave.
    pub leaves_cluster: Option<String>,
    /// The changes whose effect is unknown.
    pub untested: Vec<String>,
}

impl RestartForecast {
    /// Errors quote the files, which not every reader of the API may see.
    pub fn hide_errors(&mut self) {
        self.faults.truncate(1);
        for text in self.failure.iter_mut().chain(&mut self.faults) {
            "the files have an error, which only callers with the right to administer can see"
                .clone_into(text);
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RefusalKind {
    /// By access control.
    Denied,
    Unsupported,
    Invalid,
    /// By a limit on shared resources.
    Limited,
    /// A registration that the agent could not carry out.
    Failed,
    /// One that a later version reports.
    #[serde(other)]
    Other,
}

/// What equal refusals have in common.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusalSource {
    pub kind: RefusalKind,
    pub caller: String,
    pub method: String,
    /// The path in the table of routes. An id may be a secret.
    pub endpoint: String,
    /// Empty if the request names none.
    pub service: String,
    pub status: u16,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RefusalEntry {
    #[serde(flatten)]
    pub source: RefusalSource,
    /// The reason for the latest one.
    pub reason: String,
    pub count: u64,
    pub first_unix_ms: u64,
    pub last_unix_ms: u64,
    /// Whether this is a registration, and a later one of the same service has succeeded.
    pub registered_since: bool,
}

/// The result of testing a server, for `shoal doctor`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ServerDiagnosis {
    pub url: String,
    /// Why the server cannot serve requests.
    pub problem: Option<String>,
    pub refuses_token: bool,
}
