//! The types of the state file. They are separate from the model's types, so that the model can change
//! without changing files on disk. A change here needs a new format version.

mod changes;
mod holders;

pub(crate) use changes::Content;
pub(super) use changes::StateDelta;
pub(crate) use holders::SavedFactTable;

use super::format;
use crate::core::{Agent, local};
use crate::host::edge;
use crate::model::{
    CheckDefinition, CheckId, CheckKind, CheckStatus, EntryKey, Extensions, FactTable, Generation,
    InstanceId, LocalCheck, LocalState, NameError, NodeId, NodeName, OUTPUT_BYTES_MAX, ServiceName,
    ServiceRecord, TaggedAddress, Weights,
};
use crate::node::clock::ClockReading;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The node and generation that write a state, and the version in the node's record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StateAuthor {
    pub(crate) node: NodeName,
    pub(crate) node_id: NodeId,
    pub(crate) generation: Generation,
    pub(crate) version: String,
    /// The boot of the host to which the results of checks belong.
    pub(crate) boot_id: Option<&'static str>,
    /// See [`Agent::proven_join`].
    pub(crate) proven_join: Option<u64>,
}

impl From<&Agent> for StateAuthor {
    fn from(agent: &Agent) -> Self {
        let identity = agent.identity();
        Self {
            node: identity.name.clone(),
            node_id: identity.id,
            generation: identity.generation,
            version: agent.config().agent_version().to_owned(),
            boot_id: edge::boot_id(),
            proven_join: agent.proven_join(),
        }
    }
}

/// Everything that an agent needs to return as the same node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Saved {
    pub(crate) generation: Generation,
    pub(crate) node_id: NodeId,
    services: Vec<SavedService>,
    checks: Vec<SavedCheck>,
    pub(crate) address_book: Vec<SocketAddr>,
    /// The name of the node that wrote the state; empty in files of format version 1.
    pub(crate) node: String,
    /// The ids of services that definition files define, which of them are suspended ([`suspended`]), and facts about
    /// the run ([`run_items`]).
    pub(super) services_from_files: Vec<String>,
    /// The ids of checks that definition files define, and limits of output ([`LIMIT`]).
    checks_from_files: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SavedService {
    id: String,
    name: String,
    tags: Vec<String>,
    address: String,
    tagged_addresses: BTreeMap<String, TaggedAddress>,
    port: u16,
    socket_path: String,
    meta: BTreeMap<String, String>,
    weights: Weights,
    enable_tag_override: bool,
    extensions: Extensions,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SavedCheck {
    id: String,
    name: String,
    notes: String,
    service_id: Option<String>,
    kind: SavedKind,
    initial_status: Option<CheckStatus>,
    interval: String,
    timeout: String,
    deregister_critical_after: Option<Duration>,
    status: CheckStatus,
    output: String,
    /// When the TTL expires, in milliseconds since 1970.
    expires_unix_ms: Option<u64>,
    critical_since_unix_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum SavedKind {
    Ttl(Duration),
    Maintenance,
    /// As JSON, so that later versions can add fields.
    ActiveCheck(String),
    /// As JSON, for the same reason.
    Alias(String),
}

impl Saved {
    /// The state to save for an agent at `moment`.
    pub(crate) fn new(
        author: StateAuthor,
        local: &LocalState,
        address_book: Vec<SocketAddr>,
        moment: ClockReading,
    ) -> Self {
        let services = local.services.values().map(|s| save_service(s)).collect();
        let checks = local.checks.values().map(|c| save_check(c, moment)).collect();
        let (first, last) = around_entries(&author, local, &address_book);
        let ((generation, node_id), (_, node, services_from_files, checks_from_files)) = (first, last);
        Self {
            generation,
            node_id,
            services,
            checks,
            address_book,
            node,
            services_from_files,
            checks_from_files,
        }
    }

    /// The version in the node's record. Only 0.1.0 wrote states without this mark.
    pub(crate) fn agent_version(&self) -> &str {
        self.services_from_files.iter().find_map(|item| item.strip_prefix(VERSION_MARK)).unwrap_or("0.1.0")
    }

    /// Whether the host has booted since this state was written. States before 0.3.0 have no boot ID, and an upgrade must not
    /// withdraw anything. The ID is part of the state, so that no crash can separate it from the results.
    pub(crate) fn predates_boot(&self) -> bool {
        self.boot_id().zip(edge::boot_id()).is_some_and(|(saved, present)| saved != present)
    }

    /// Whether a release before 0.3.0 wrote this state. Without boot IDs on this system, that is unknown.
    pub(crate) fn predates_boot_ids(&self) -> bool {
        self.boot_id().is_none() && edge::boot_id().is_some()
    }

    /// The first format has no name.
    pub(crate) fn is_of(&self, node: &NodeName) -> bool {
        self.node.is_empty() || self.node.eq_ignore_ascii_case(node.as_str())
    }

    /// See [`Agent::proven_join`].
    pub(crate) fn proven_join(&self) -> Option<u64> {
        self.services_from_files.iter().find_map(|item| item.strip_prefix(JOIN_MARK)?.parse().ok())
    }

    fn boot_id(&self) -> Option<&str> {
        self.services_from_files.iter().find_map(|item| item.strip_prefix(BOOT_MARK))
    }

    /// The number of registered services.
    pub(crate) fn services(&self) -> usize {
        self.services.len()
    }

    /// Restores the registrations at `moment`. A TTL check continues with its remaining time, and is critical
    /// if that has run out. Entries that are no longer valid are skipped and logged.
    pub(crate) fn restore(&self, moment: ClockReading) -> LocalState {
        self.restore_with(None, moment).0
    }

    /// Like [`Self::restore`], and derives held instances from their facts. Also returns those that fit this state.
    pub(super) fn restore_with(
        &self,
        found: Option<&SavedFactTable>,
        moment: ClockReading,
    ) -> (LocalState, FactTable) {
        let mut state = LocalState::default();
        for saved in &self.services {
            match restore_service(saved) {
                Ok(service) => {
                    state.services.insert(service.id.clone(), Arc::new(service));
                }
                Err(error) => {
                    tracing::warn!(service = saved.id, %error, "skipped a saved service that is no longer valid")
                }
            }
        }
        let limits: BTreeMap<&str, usize> =
            self.checks_from_files.iter().filter_map(|text| read_limit(text)).collect();
        for saved in &self.checks {
            let limit = limits.get(saved.id.as_str()).copied().unwrap_or(OUTPUT_BYTES_MAX);
            match restore_check(saved, limit, moment) {
                Ok(check) => {
                    let owned =
                        check.definition.service_id.as_ref().is_none_or(|s| state.services.contains_key(s));
                    if owned {
                        state.checks.put(check);
                    }
                }
                Err(error) => {
                    tracing::warn!(check = saved.id, %error, "skipped a saved check that is no longer valid")
                }
            }
        }
        // Before anything expires, because expiry may remove services and checks.
        let services = self.services_from_files.iter().filter_map(|id| InstanceId::new(id).ok());
        let services = services.filter(|id| state.services.contains_key(id)).map(EntryKey::Service);
        let checks = self.checks_from_files.iter().filter_map(|id| CheckId::new(id).ok());
        let checks = checks.filter(|id| state.checks.contains_key(id)).map(EntryKey::Check);
        state.from_files = services.chain(checks).collect();
        for id in self.services_from_files.iter().filter_map(|text| text.strip_prefix(MARK)) {
            InstanceId::new(id).iter().for_each(|id| state.checks.suspend(id));
        }
        let has_rebooted = self.predates_boot();
        if has_rebooted {
            local::forget_results(&mut state, moment.now);
        }
        let restore = |saved: &SavedFactTable| saved.restore((&state, self.generation), has_rebooted, moment);
        let fact_table = found.map(restore).unwrap_or_default();
        local::holders::restore(&mut state, &fact_table, moment.now);
        local::expire(&mut state, moment.now);
        (state, fact_table)
    }

    /// The checks whose TTL had not ended yet, with their status.
    pub(crate) fn running_ttls(&self) -> Vec<(CheckId, CheckStatus)> {
        let running = self.checks.iter().filter(|check| check.expires_unix_ms.is_some());
        running.filter_map(|check| Some((CheckId::new(&check.id).ok()?, check.status))).collect()
    }
}

/// Encodes the [`Saved`] of this state. It is not built as a whole, because it could take much memory.
pub(super) fn encode(content: &Content, moment: ClockReading) -> Result<Vec<u8>, String> {
    let local = &content.local;
    let (first, last) = around_entries(&content.author, local, &content.address_book);
    let mut payload = format::to_bytes(&first)?;
    payload.extend(format::to_bytes(&(local.services.len() as u64))?);
    for service in local.services.values() {
        payload.extend(format::to_bytes(&save_service(service))?);
    }
    payload.extend(format::to_bytes(&(local.checks.len() as u64))?);
    for check in local.checks.values() {
        payload.extend(format::to_bytes(&save_check(check, moment))?);
    }
    payload.extend(format::to_bytes(&last)?);
    Ok(payload)
}

/// Returns the fields before and after the services and checks of a [`Saved`].
#[expect(clippy::type_complexity, reason = "the fields as they stand in the file")]
fn around_entries<'a>(
    author: &StateAuthor,
    local: &LocalState,
    address_book: &'a [SocketAddr],
) -> ((Generation, NodeId), (&'a [SocketAddr], String, Vec<String>, Vec<String>)) {
    let (mut services, mut checks) = (Vec::new(), Vec::new());
    for key in &local.from_files {
        match key {
            EntryKey::Service(id) => services.push(id.to_string()),
            EntryKey::Check(id) => checks.push(id.to_string()),
            EntryKey::Node | EntryKey::Other(..) => {}
        }
    }
    services.extend(local.checks.suspended().iter().map(|id| suspended(id.as_str())));
    let limited =
        local.checks.values().map(|c| &c.definition).filter(|d| d.output_bytes_max != OUTPUT_BYTES_MAX);
    checks.extend(limited.map(|d| limit_of(&d.id, d.output_bytes_max)));
    services.extend(run_items(&author.version, author.boot_id, author.proven_join));
    ((author.generation, author.node_id), (address_book, author.node.to_string(), services, checks))
}

/// Marks items in the lists of ids that are no ids. A reader skips those that it does not know, because an id cannot
/// contain this character.
const MARK: char = '\u{1}';
const VERSION_MARK: &str = "\u{1}\u{1}";
/// The number 2 is taken, because stored files have it.
const BOOT_MARK: &str = "\u{1}\u{3}";
const JOIN_MARK: &str = "\u{1}\u{4}";

/// An instance that is suspended.
fn suspended(id: &str) -> String {
    format!("{MARK}{id}")
}

/// The output limit of a check.
fn limit_of(id: &CheckId, bytes: usize) -> String {
    format!("{MARK}{bytes}{MARK}{id}")
}

fn read_limit(text: &str) -> Option<(&str, usize)> {
    let (bytes, id) = text.strip_prefix(MARK)?.split_once(MARK)?;
    Some((id, bytes.parse().ok()?))
}

/// The version in the node's record, which the next run repeats at first, the boot ID, and the proven `join`.
fn run_items(version: &str, boot_id: Option<&str>, proven_join: Option<u64>) -> Vec<String> {
    let boot = boot_id.map(|id| format!("{BOOT_MARK}{id}"));
    let join = proven_join.map(|fingerprint| format!("{JOIN_MARK}{fingerprint}"));
    [format!("{VERSION_MARK}{version}")].into_iter().chain(boot).chain(join).collect()
}

fn save_service(s: &ServiceRecord) -> SavedService {
    SavedService {
        id: s.id.to_string(),
        name: s.name.to_string(),
        tags: s.tags.clone(),
        address: s.address.clone(),
        tagged_addresses: s.tagged_addresses.clone(),
        port: s.port,
        socket_path: s.socket_path.clone(),
        meta: s.meta.clone(),
        weights: s.weights,
        enable_tag_override: s.enable_tag_override,
        extensions: s.extensions.clone(),
    }
}

fn restore_service(s: &SavedService) -> Result<ServiceRecord, NameError> {
    Ok(ServiceRecord {
        id: InstanceId::new(&s.id)?,
        name: ServiceName::new(&s.name)?,
        tags: s.tags.clone(),
        address: s.address.clone(),
        tagged_addresses: s.tagged_addresses.clone(),
        port: s.port,
        socket_path: s.socket_path.clone(),
        meta: s.meta.clone(),
        weights: s.weights,
        enable_tag_override: s.enable_tag_override,
        extensions: s.extensions.clone(),
    })
}

fn save_check(c: &LocalCheck, moment: ClockReading) -> SavedCheck {
    let d = &c.definition;
    SavedCheck {
        id: d.id.to_string(),
        name: d.name.clone(),
        notes: d.notes.clone(),
        service_id: d.service_id.as_ref().map(ToString::to_string),
        kind: match d.kind {
            CheckKind::Ttl { ttl } => SavedKind::Ttl(ttl),
            CheckKind::Maintenance => SavedKind::Maintenance,
            CheckKind::ActiveCheck(ref probe) => SavedKind::ActiveCheck(
                serde_json::to_string(probe).expect("a probe is plain data with text keys"),
            ),
            CheckKind::Alias(ref alias) => {
                SavedKind::Alias(serde_json::to_string(alias).expect("an alias is plain data"))
            }
        },
        initial_status: d.initial_status,
        interval: d.interval.clone(),
        timeout: d.timeout.clone(),
        deregister_critical_after: d.deregister_critical_after,
        status: c.status,
        output: c.output.to_string(),
        expires_unix_ms: c.deadline.map(|at| moment.unix_ms_at(at)),
        critical_since_unix_ms: c.critical_since.map(|at| moment.unix_ms_at(at)),
    }
}

fn restore_check(
    c: &SavedCheck,
    output_bytes_max: usize,
    moment: ClockReading,
) -> Result<LocalCheck, NameError> {
    let kind = match c.kind {
        SavedKind::Ttl(ttl) => CheckKind::Ttl { ttl },
        SavedKind::Maintenance => CheckKind::Maintenance,
        SavedKind::ActiveCheck(ref text) => {
            let probe = serde_json::from_str(text);
            CheckKind::ActiveCheck(Arc::new(
                probe.map_err(|_| NameError::new("probe", text, "a probe as JSON"))?,
            ))
        }
        SavedKind::Alias(ref text) => {
            let alias = serde_json::from_str(text);
            CheckKind::Alias(Arc::new(alias.map_err(|_| NameError::new("alias", text, "an alias as JSON"))?))
        }
    };
    // If the clock was set back, a TTL must not become longer than it is defined.
    let latest = match kind {
        CheckKind::Ttl { ttl } => moment.now + ttl,
        CheckKind::Maintenance | CheckKind::ActiveCheck(_) | CheckKind::Alias(_) => moment.now,
    };
    let definition = CheckDefinition {
        id: CheckId::new(&c.id)?,
        name: c.name.clone(),
        notes: c.notes.clone(),
        service_id: c.service_id.as_ref().map(InstanceId::new).transpose()?,
        kind,
        initial_status: c.initial_status,
        interval: c.interval.clone(),
        timeout: c.timeout.clone(),
        deregister_critical_after: c.deregister_critical_after,
        output_bytes_max: output_bytes_max.min(OUTPUT_BYTES_MAX),
    };
    let check = LocalCheck {
        definition: Arc::new(definition),
        status: c.status,
        output: Arc::from(c.output.as_str()),
        deadline: c.expires_unix_ms.map(|ms| moment.instant_at(ms).min(latest)),
        critical_since: c.critical_since_unix_ms.map(|_| moment.now),
    };
    Ok(check.restarted(moment.now))
}
