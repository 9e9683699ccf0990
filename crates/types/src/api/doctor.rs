//! What an agent tells `shoal doctor`.

use crate::Examination;
use serde::{Deserialize, Serialize};

/// An agent's diagnostics, from which `shoal doctor` derives its findings.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DoctorResponse {
    #[serde(flatten)]
    pub examination: Examination,
    /// Why peers would reject the agent's certificates, prefixed with the setting's name.
    pub certificate_defects: Vec<String>,
    /// Each Consul server's `url`, `problem` (null if it is usable) and `refuses_token` (whether it rejects
    /// `consul_token_file`).
    pub consul_servers: Vec<ServerDiagnosis>,
    /// How the next start would differ: `failure` and `unchecked` (string or null), the string lists `faults`,
    /// `needs_reload`, `needs_restart` and `untested`, and also `plan` and `leaves_cluster`. Only administrators see
    /// the text of errors.
    ///
    /// Schema: `Option<Value>`
    pub restart: RestartForecast,
    /// The requests that the agent has refused. Empty without the `callers` or `administer` permission.
    pub refusals: Vec<RefusalEntry>,
    /// Whether the access rules limit both administration and all registrations to certain callers.
    pub restricts_changes: bool,
    /// The warnings about changes that still hold.
    pub warnings: Vec<String>,
    /// Up to 32 services that this host has looked up within an hour, the latest first. Empty without the `callers` or
    /// `administer` permission.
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
    /// `denied` is by access control, `limited` is status 429, and `failed` is a registration that got a 5xx status.
    pub kind: RefusalKind,
    /// On the socket, the user and program. Over TCP, the address, named token and `User-Agent`.
    pub caller: String,
    /// The request's method.
    pub method: String,
    /// The path without its ID, `other` for an unknown path, or `xDS`.
    ///
    /// The ID is omitted because it may be a secret.
    pub endpoint: String,
    /// The service's name, or the instance's ID if the name is unknown. Empty if the request names neither.
    pub service: String,
    /// The status of the latest response.
    pub status: u16,
}

/// Equal requests that the agent has refused or does not support.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RefusalEntry {
    #[serde(flatten)]
    pub source: RefusalSource,
    /// The reason in the latest response.
    pub reason: String,
    /// The number of requests.
    pub count: u64,
    /// The time of the first request.
    pub first_unix_ms: u64,
    /// The time of the latest request.
    pub last_unix_ms: u64,
    /// Whether the request was a registration, and the service has registered since.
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
