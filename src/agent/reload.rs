//! Applies a configuration that was read again.
//!
//! The services and checks of definition files can change while the agent runs. So can the keys in the key file, and the
//! settings whose [effect](SettingEffect) says so. Other changed keys are
//! logged and need a restart. The whole configuration is checked before any of it is applied. Only a revocation
//! of a token applies even if that check fails.

use super::config::{AgentConfig, Definitions, REQUIRE_TOKEN, Remark, SettingEffect};
use super::program::Live;
use crate::core::{Agent, local};
use crate::model::{InstanceId, Instant, LocalCommand, LocalError, LocalState, PreparedQuery};
use crate::node::request::RequestError;
use crate::node::{keys, warn_of_loopback};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum number of definitions that are left out one by one. After each one all definitions are checked
/// again.
const LEFT_OUT_ALONE_MAX: usize = 20;

/// Whether a reload passes its key file to the protocol. Fails for a file that would let another cluster in.
fn takes_key_file(current: &AgentConfig, new: &AgentConfig, agent: &Agent) -> Result<bool, RequestError> {
    let (Some(ring), Some(history), Some(first)) = (agent.keyring(), agent.key_history(), new.keys().first())
    else {
        return Ok(false);
    };
    // A key that replaces a leaked one must not be announced under that one.
    if new.transition().is_some_and(|plan| Some(plan) != current.transition()) {
        return Ok(false);
    }
    if let Some(key) = new.keys().iter().find(|key| agent.is_replacement_key(key.id())) {
        return Err(RequestError::Reload(format!(
            "key_file: key {} has replaced this host's key on other members, and a reload would send the new \
             key encrypted with the old key: expected a restart with key_file and the former_ settings \
             (docs/operations/transitions.md)",
            key.id()
        )));
    }
    if history.is_related(ring, new.keys()) {
        return Ok(true);
    }
    // The start has dealt with an unchanged file, and the next start will deal with a move.
    let moves = current
        .differences(new)
        .iter()
        .any(|key| key == "cluster" || key == "join" || key.starts_with("former_"));
    if moves || new.keys() == current.keys() {
        return Ok(false);
    }
    if !history.has_had_peer() {
        return Ok(true);
    }
    Err(RequestError::Reload(format!(
        "key_file: key {} is unrelated to this cluster's keys, and a reload would let everybody who has it in: expected a file \
         that has key {} too; to replace the cluster's key, restart every agent with the new file, or rotate with `shoal keyring` \
         (docs/operations/keys.md)",
        first.id(),
        ring.primary().id()
    )))
}

/// Checks all of `new`. Returns the change that must be made durable before [`apply`] is called, if there is
/// one.
pub(super) fn prepare(
    current: &AgentConfig,
    new: &AgentConfig,
    agent: &Agent,
    now: Instant,
) -> Result<Option<LocalCommand>, RequestError> {
    takes_key_file(current, new, agent)?;
    agent.check_tags(new.tags()).map_err(|e| RequestError::Reload(format!("tag: {e}")))?;
    let checked = CheckedDefinitions::new(agent, new.definitions(), now).map_err(RequestError::Reload)?;
    checked.log_left_out();
    // With rules for names, the cause may be a user who must not be able to prevent a reload.
    let is_strict = new.access().policy().rules.register.is_none();
    if is_strict && !checked.left_out.is_empty() {
        // A mistake that the agent has started with does not block other changes.
        let known = CheckedDefinitions::new(agent, current.definitions(), now)
            .map(|it| it.left_out)
            .unwrap_or_default();
        if let Some(mistake) = checked.left_out.iter().find(|it| !known.contains(it)) {
            return Err(RequestError::Reload(mistake.clone()));
        }
    }
    match taken(agent, &checked.definitions) {
        Some(error) if is_strict => Err(RequestError::Reload(checked.definitions.explain(&error))),
        taken => {
            warn_of_taken_check(taken);
            Ok(checked.command)
        }
    }
}

/// Changes the running agent to `new` as far as possible, and updates `live.config` to the
/// configuration in effect. The change that [`prepare`] returned must already be applied. After an error
/// everything else is as before. Returns warnings for the operator.
pub(super) fn apply(
    live: &mut Live,
    new: AgentConfig,
    agent: &mut Agent,
    now: Instant,
) -> Result<Vec<String>, RequestError> {
    let current = &mut live.config;
    let takes_keys = takes_key_file(current, &new, agent)?;
    let differing = current.differences(&new);
    if differing.iter().any(|key| key == "tag") {
        let refused = |e| RequestError::Reload(format!("tag: {e}"));
        agent.set_tags(new.tags().clone(), now).map_err(refused)?;
        tracing::info!(tags = ?new.tags(), "tags changed");
    }
    if differing.iter().any(|key| key == "log_level")
        && let Some(log) = &live.log
    {
        log.set(new.log_level());
        tracing::info!(log_level = new.log_level(), "the log level changed");
    }
    if takes_keys {
        keys::log_left_out(&agent.add_file_keys(new.keys(), now));
    }
    let mut warnings = Vec::new();
    let enforced =
        current.protection().rules().iter().filter(|rule| rule.enforce).flat_map(|rule| &rule.services);
    for pattern in enforced.filter(|pattern| !new.protection().enforces(pattern)) {
        tracing::warn!(services = pattern, "a [[protect]] rule is no longer enforced");
        warnings.push(format!("this agent no longer protects {pattern}"));
    }
    warn_of_definitions(agent, new.definitions());
    take_queries(agent, new.queries(), now);
    new.remarks().iter().filter(|remark| !current.remarks().contains(remark)).for_each(Remark::log);
    let before = current.access().policy();
    let mut waiting = take_settings(current, new);
    let policy = current.access().policy();
    if policy != before {
        tracing::info!(
            rules = (&policy.rules, &policy.callers, &policy.consul, &policy.trusted)
                != (&before.rules, &before.callers, &before.consul, &before.trusted),
            token =
                (&policy.token, &policy.named, policy.mode) != (&before.token, &before.named, before.mode),
            http_hosts = policy.hosts != before.hosts,
            "changed the access rules of the API"
        );
    }
    live.update_api();
    if waiting.extract_if(.., |key| key == REQUIRE_TOKEN).count() > 0 {
        let warning = "the files no longer require tokens, so the next restart opens the API to every caller over TCP: \
                       to prevent that, set http_require_token = true";
        tracing::warn!("{warning}");
        warnings.push(warning.to_owned());
    }
    if !waiting.is_empty() {
        tracing::warn!(
            keys = waiting.join(", "),
            "these keys were changed and need a restart to take effect"
        );
        warnings.push(format!("these changes need a restart of the agent: {}", waiting.join(", ")));
    }
    Ok(warnings)
}

/// Updates `current` with the settings of `new` that a reload changes. Returns the changed keys that need a restart.
/// They include [`REQUIRE_TOKEN`] exactly if a restart would stop requiring tokens.
pub(super) fn take_settings(current: &mut AgentConfig, new: AgentConfig) -> Vec<String> {
    let differing = current.differences(&new);
    let changes_gateway = current.links().speaks != new.links().speaks;
    let opens_api = new.access().would_open(current.access());
    current.take_live_parts(new);
    let waits = |key: &&str| !matches!(SettingEffect::of(key), SettingEffect::Reload(_));
    let mut waiting: Vec<&str> = differing.iter().map(String::as_str).filter(waits).collect();
    if opens_api {
        waiting.push(REQUIRE_TOKEN);
    }
    if changes_gateway && !waiting.contains(&"link") {
        waiting.push("tag (for the speakers of a link)");
    }
    waiting.into_iter().map(str::to_owned).collect()
}

/// Publishes the prepared queries of the configuration.
pub(super) fn take_queries(agent: &mut Agent, queries: &[PreparedQuery], now: Instant) {
    if !agent.set_queries(queries, now) {
        tracing::error!("this node has too many entries: some of its prepared queries are left out");
    }
}

fn warn_of_definitions(agent: &Agent, definitions: &Definitions) {
    definitions.files().services.iter().for_each(|d| warn_of_loopback(agent, &d.service));
}

/// Definitions that were checked against the state of an agent.
pub(super) struct CheckedDefinitions {
    /// The definitions that remain.
    pub(super) definitions: Definitions,
    /// Descriptions of the definitions that were left out, because the agent can start without them.
    pub(super) left_out: Vec<String>,
    /// Registers the definitions. `None` if that would change nothing.
    command: Option<LocalCommand>,
    /// The registrations after that command.
    after: LocalState,
}

impl CheckedDefinitions {
    fn log_left_out(&self) {
        for reason in &self.left_out {
            tracing::warn!(%reason, "skipped an invalid definition");
        }
    }

    /// Names the instances and checks that these definitions add to `before`, change or remove.
    pub(super) fn changes(&self, before: &LocalState) -> BTreeSet<String> {
        let mut changes = BTreeSet::new();
        for (one, other) in [(before, &self.after), (&self.after, before)] {
            let instances =
                one.services.values().filter(|record| other.services.get(&record.id) != Some(record));
            changes.extend(instances.map(|record| format!("instance {}", record.id)));
            for definition in one.checks.values().map(|check| &check.definition) {
                if other.checks.get(&definition.id).is_none_or(|check| check.definition != *definition) {
                    changes.insert(format!("check {}", definition.id));
                }
            }
        }
        changes
    }

    pub(super) fn new(agent: &Agent, definitions: &Definitions, now: Instant) -> Result<Self, String> {
        let mut definitions = definitions.clone();
        let mut left_out = Vec::new();
        loop {
            let command = LocalCommand::TakeFiles(Arc::clone(definitions.files()));
            let refused = match agent.dry_run(agent.local(), &command, now) {
                Ok(after) => {
                    let command = (after != *agent.local()).then_some(command);
                    let Some(error) = taken(agent, &definitions).filter(|e| definitions.is_optional(e))
                    else {
                        return Ok(Self { definitions, left_out, command, after });
                    };
                    error
                }
                Err(error) => error,
            };
            match definitions.leave_out(&refused, left_out.len() < LEFT_OUT_ALONE_MAX) {
                Some(description) => left_out.push(description),
                None => return Err(definitions.explain(&refused)),
            }
        }
    }
}

/// Registers the definitions of the files when the agent starts. They do not need to be made durable, because
/// they are in files already.
pub(super) fn take_definitions(
    agent: &mut Agent,
    definitions: &Definitions,
    now: Instant,
) -> Result<CheckedDefinitions, String> {
    let checked = CheckedDefinitions::new(agent, definitions, now)?;
    checked.log_left_out();
    // A conflict about one check must not prevent the host's other services from starting.
    warn_of_taken_check(taken(agent, &checked.definitions));
    warn_of_definitions(agent, &checked.definitions);
    if let Some(command) = &checked.command {
        agent.apply(command, now).map_err(|e| checked.definitions.explain(&e))?;
    }
    Ok(checked)
}

/// Returns an error if the files define a check that a caller has registered for another instance.
fn taken(agent: &Agent, definitions: &Definitions) -> Option<LocalError> {
    let (check, owner) = local::taken_from_callers(agent.local(), definitions.files())?;
    Some(LocalError::CheckTaken { check: check.clone(), owner: owner.cloned() })
}

fn warn_of_taken_check(error: Option<LocalError>) {
    if let Some(LocalError::CheckTaken { check, owner }) = error {
        let owner = owner.as_ref().map_or("", InstanceId::as_str);
        tracing::warn!(
            check = check.as_str(),
            service = owner,
            "a definition file defines a check with the id of a registered check of this service, and has \
             replaced it: give one of them another id"
        );
    }
}
