//! Derives an instance and its checks from its [`InstanceFacts`].
//!
//! The instance shows one holder. The agent also runs the checks of the other ready holders, because their results
//! decide which holder that is. Such a check belongs to an instance that does not exist, so nobody else sees it.

use super::{DRAIN_REASON, START_PREFIX};
use crate::core::local::{deregister_service, remove_check, service_maintenance, ttl_of};
use crate::model::phrases::TTL_EXPIRED;
use crate::model::{
    ActiveCheck, CheckDefinition, CheckId, CheckKind, CheckStatus, DefinedCheck, DerivedCheck, EntryKey,
    Holder, HolderPhase, InstanceFacts, InstanceId, Instant, LocalCheck, LocalState, Port, ServiceRecord,
    Weights, captured_output, named_ports, service_field,
};
use std::sync::Arc;
use std::time::Duration;

/// Begins the ids of the checks of a holder that the instance does not show, and the id of their owner.
pub(super) const RESERVE_PREFIX: &str = "_holder:";
/// The TTL of the start check, which never expires. The check for heartbeats does.
const START_TTL: Duration = Duration::from_secs(8_760 * 3_600);

/// The last results of checks, by their description.
pub(super) type CheckResults = Vec<(Arc<CheckDefinition>, Arc<LocalCheck>)>;

/// Stores `facts`, and makes the instance `id` and its checks follow from it.
pub(super) fn rebuild(state: &mut LocalState, id: &InstanceId, facts: InstanceFacts, now: Instant) {
    let results = results_of(state, &facts);
    rebuild_with(state, id, facts, results, now);
}

/// The results of the checks that exist because of holders.
pub(super) fn results_of(state: &LocalState, facts: &InstanceFacts) -> CheckResults {
    let result = |it: &DerivedCheck| Some((it.source.clone()?, Arc::clone(state.checks.get(&it.id)?)));
    facts.derived.iter().filter_map(result).collect()
}

/// Like [`rebuild`], with the results of checks that may no longer be in `state`.
pub(super) fn rebuild_with(
    state: &mut LocalState,
    id: &InstanceId,
    mut facts: InstanceFacts,
    mut results: CheckResults,
    now: Instant,
) {
    let has_expired = drop_expired(&mut facts);
    let mut defined = std::mem::take(&mut facts.set_aside);
    if facts.definition.is_some() {
        for check in own_checks(state, id, &facts).filter(|check| is_run_by_agent(&check.definition)) {
            let is_from_file = state.from_files.contains(&EntryKey::Check(check.definition.id.clone()));
            defined.retain(|it| it.definition.id != check.definition.id);
            defined.push(DefinedCheck { definition: Arc::clone(&check.definition), is_from_file });
            results.push((Arc::clone(&check.definition), Arc::clone(check)));
        }
    }
    let mut derivation = Derivation { state, id, facts: &facts, defined, results, derived: Vec::new(), now };
    let shown = derivation.best_holder();
    let record = match shown {
        Some(holder) => {
            let mut record = record_of(id, &facts, holder);
            if holder.traits.serves_udp {
                record.mark_as_udp();
            }
            Some(Arc::new(record))
        }
        None => facts.definition.clone(),
    };
    let set_aside = derivation.write(shown, record.as_ref(), has_expired);
    let (derived, shown) = (derivation.derived, shown.map(|holder| (holder.number, holder.phase)));
    let is_needed = !facts.holders.is_empty() || facts.maintenance.is_some();
    let last = record.filter(|record| *record != facts.last).unwrap_or(facts.last);
    state
        .fact_table_mut()
        .set(id, is_needed.then_some(InstanceFacts { set_aside, last, shown, derived, ..facts }));
}

/// Forgets expired holders, and returns whether there were any. An instance that has nothing else keeps the newest one,
/// so that operators see it as critical, unless that one was being stopped when the agent went down. A forgotten holder that was only late returns with its next heartbeat.
fn drop_expired(facts: &mut InstanceFacts) -> bool {
    let has_more = facts.definition.is_some() || facts.holders.iter().any(Holder::is_live);
    // Its release has fallen into the agent's outage.
    let has_stopped =
        |holder: &Holder| holder.phase == HolderPhase::Draining && holder.granted_until_ms.is_some();
    let is_missed = |holder: &&Holder| holder.description.is_some() && !has_stopped(holder);
    let described = facts.holders.iter().filter(|holder| is_missed(holder) && !has_more);
    let kept = described.max_by_key(|holder| holder.order).map(|holder| holder.number);
    let before = facts.holders.len();
    facts.holders.retain(|holder| holder.is_live() || Some(holder.number) == kept);
    facts.holders.len() < before
}

/// The checks of an instance that do not exist because of a holder.
pub(super) fn own_checks<'a>(
    state: &'a LocalState,
    id: &InstanceId,
    facts: &'a InstanceFacts,
) -> impl Iterator<Item = &'a Arc<LocalCheck>> {
    state.checks.of(Some(id)).filter(|check| facts.derived.iter().all(|it| it.id != check.definition.id))
}

/// Makes the definition's checks run again before they count, because their results are about an earlier server.
pub(super) fn forget_defined_results(state: &mut LocalState, id: &InstanceId, facts: &InstanceFacts) {
    let checks = own_checks(state, id, facts).filter(|check| is_run_by_agent(&check.definition));
    for definition in checks.map(|check| Arc::clone(&check.definition)).collect::<Vec<_>>() {
        let (status, output) = (CheckStatus::Critical, Arc::from(""));
        state.checks.put(LocalCheck { definition, status, output, deadline: None, critical_since: None });
    }
}

const fn is_run_by_agent(check: &CheckDefinition) -> bool {
    matches!(check.kind, CheckKind::ActiveCheck(_))
}

/// One run of [`rebuild`].
struct Derivation<'a> {
    state: &'a mut LocalState,
    id: &'a InstanceId,
    facts: &'a InstanceFacts,
    /// The definition's checks that the agent runs.
    defined: Vec<DefinedCheck>,
    results: CheckResults,
    /// The checks written so far.
    derived: Vec<DerivedCheck>,
    now: Instant,
}

impl<'a> Derivation<'a> {
    /// The newest of the holders that are most useful to callers.
    fn best_holder(&self) -> Option<&'a Holder> {
        let passes =
            |check: &CheckDefinition| self.result(check).is_some_and(|it| it.status != CheckStatus::Critical);
        let usefulness = |holder: &Holder| match holder.phase {
            _ if !holder.is_live() => 0,
            HolderPhase::Draining => 1,
            HolderPhase::Starting => 2,
            HolderPhase::Ready if holder.status == CheckStatus::Critical => 3,
            HolderPhase::Ready => 3 + u8::from(self.deciding_checks(holder).iter().all(passes)),
        };
        let facts = self.facts;
        let described =
            facts.holders.iter().filter(|it| it.description.is_some() || facts.definition.is_some());
        described.max_by_key(|holder| (usefulness(holder), holder.order))
    }

    /// The checks that the agent runs to find out whether a holder can serve.
    fn deciding_checks(&self, holder: &Holder) -> Vec<CheckDefinition> {
        let own = holder.description.iter().flat_map(|it| &it.checks).filter(|check| is_run_by_agent(check));
        let defined = self.defined.iter().filter(|_| self.is_at_defined_port(holder));
        own.chain(defined.map(|check| &*check.definition))
            .cloned()
            .chain(self.borrowed_checks(holder))
            .collect()
    }

    /// For a holder without a check of its own: the checks of its definition's port, aimed at the holder's.
    fn borrowed_checks(&self, holder: &Holder) -> Vec<CheckDefinition> {
        if holder.description.iter().flat_map(|it| &it.checks).any(is_run_by_agent) {
            return Vec::new();
        }
        let (defined_port, checks) = match &self.facts.definition {
            Some(_) if self.is_at_defined_port(holder) => return Vec::new(),
            Some(defined) => {
                (defined.port, self.defined.iter().map(|check| Arc::clone(&check.definition)).collect())
            }
            None => self.namesake_of(holder).unwrap_or_default(),
        };
        let port = self.facts.place_of(holder).1;
        let aimed = |check: &Arc<CheckDefinition>| {
            let CheckKind::ActiveCheck(active) = &check.kind else { return None };
            if port == 0 || active.target.port() != Some(defined_port) {
                return None;
            }
            let active = ActiveCheck { target: active.target.at_port(port)?, ..ActiveCheck::clone(active) };
            let id = &check.id;
            Some(CheckDefinition {
                id: CheckId::new(format!("{id}@{port}")).unwrap_or_else(|_| id.clone()),
                kind: CheckKind::ActiveCheck(Arc::new(active)),
                initial_status: None,
                ..CheckDefinition::clone(check)
            })
        };
        checks.iter().filter_map(aimed).collect()
    }

    /// The port and the checks of the definition that has the service's name as its ID, so that the holder got another.
    fn namesake_of(&self, holder: &Holder) -> Option<(Port, Vec<Arc<CheckDefinition>>)> {
        let service = &holder.description.as_ref().filter(|_| holder.traits.has_chosen_id)?.service;
        let (id, record) =
            self.state.services.get_key_value(service.name.as_str()).filter(|(id, _)| *id != self.id)?;
        let (defined, checks): (_, Vec<_>) = match self.state.fact_table().get(id.as_str()) {
            None => {
                (record, self.state.checks.of(Some(id)).map(|check| Arc::clone(&check.definition)).collect())
            }
            Some(facts) => {
                let in_use = own_checks(self.state, id, facts).map(|check| &check.definition);
                let set_aside = facts.set_aside.iter().map(|check| &check.definition);
                (facts.definition.as_ref()?, in_use.chain(set_aside).cloned().collect())
            }
        };
        (defined.name == service.name && defined.address == service.address).then_some((defined.port, checks))
    }

    fn is_at_defined_port(&self, holder: &Holder) -> bool {
        let port = self.facts.definition.as_ref().map_or(0, |defined| defined.port);
        port == 0 || self.facts.place_of(holder).1 == port
    }

    fn result(&self, check: &CheckDefinition) -> Option<&Arc<LocalCheck>> {
        self.results.iter().find(|(source, _)| **source == *check).map(|(_, result)| result)
    }

    /// Writes the instance. Returns the definition's checks that do not apply to it.
    fn write(
        &mut self,
        shown: Option<&Holder>,
        record: Option<&Arc<ServiceRecord>>,
        has_expired: bool,
    ) -> Vec<DefinedCheck> {
        let (id, facts) = (self.id, self.facts);
        let mut set_aside = Vec::new();
        if let Some(record) = record {
            if self.state.services.get(id) != Some(record) {
                self.state.services.insert(id.clone(), Arc::clone(record));
            }
            let applies = shown.is_none_or(|holder| self.is_at_defined_port(holder));
            for check in self.defined.clone() {
                let key = check.definition.id.clone();
                if applies {
                    self.put_with_result(&check.definition, CheckDefinition::clone(&check.definition));
                    self.state.from_files.extend(check.is_from_file.then_some(EntryKey::Check(key)));
                } else {
                    if facts.derived.iter().all(|derived| derived.id != key) {
                        remove_check(self.state, &key);
                    }
                    set_aside.push(check);
                }
            }
            match shown {
                Some(holder) => self.write_holder(holder, record, applies),
                None if facts.shown.is_some() => self.write_vacancy(has_expired),
                None => {}
            }
            let is_draining = shown.is_some_and(|it| it.is_live() && it.phase == HolderPhase::Draining);
            let reason = facts.maintenance.as_deref().or(is_draining.then_some(DRAIN_REASON));
            service_maintenance(self.state, id, reason, self.now);
        } else {
            deregister_service(self.state, id).ok();
        }
        let is_restored = |check: &CheckId| {
            set_aside.is_empty() && self.defined.iter().any(|it| it.definition.id == *check)
        };
        for old in &facts.derived {
            if self.derived.iter().all(|new| new.id != old.id) && !is_restored(&old.id) {
                remove_check(self.state, &old.id);
            }
        }
        set_aside
    }

    fn write_holder(&mut self, holder: &Holder, record: &ServiceRecord, has_defined_checks: bool) {
        let (id, facts) = (self.id, self.facts);
        let waiting = match record.port {
            0 => "the command has not started yet".to_owned(),
            port => format!("port {port} does not answer yet"),
        };
        let waiting = (holder.phase == HolderPhase::Starting && holder.is_live()).then_some(waiting.as_str());
        if facts.definition.is_some() {
            self.write_defined_heartbeats(holder, waiting);
        } else {
            let definition = CheckDefinition {
                name: format!("Service '{}' check", record.name),
                initial_status: Some(CheckStatus::Passing),
                deregister_critical_after: Some(holder.removed_after),
                ..self.ttl_check(format!("service:{id}"), holder.ttl)
            };
            self.derived.push(DerivedCheck { id: definition.id.clone(), source: None });
            self.put_heartbeat(Arc::new(definition), holder, None);
            if holder.traits.reports_start || waiting.is_some() {
                let name = "start of the command".to_owned();
                let definition = self.ttl_check(format!("{START_PREFIX}{id}:{}", record.port), START_TTL);
                self.derived.push(DerivedCheck { id: definition.id.clone(), source: None });
                let status = if waiting.is_some() { CheckStatus::Critical } else { CheckStatus::Passing };
                let (definition, output) =
                    (Arc::new(CheckDefinition { name, ..definition }), waiting.unwrap_or(""));
                self.put(LocalCheck {
                    definition,
                    status,
                    output: Arc::from(output),
                    deadline: None,
                    critical_since: None,
                });
            }
        }
        // Until a holder is ready, another server may respond at its port. A result from that time would mislead.
        if holder.is_live() && holder.phase != HolderPhase::Starting {
            let borrowed = self.borrowed_checks(holder);
            for source in
                holder.description.iter().flat_map(|description| &description.checks).chain(&borrowed)
            {
                let check = relabelled(source, id);
                self.put_derived(source, CheckDefinition { id: self.free_id(check.id.as_str()), ..check });
            }
        }
        let is_in_reserve = |it: &&Holder| it.number != holder.number && it.phase == HolderPhase::Ready;
        for other in facts.holders.iter().filter(is_in_reserve) {
            let owner = format!("{RESERVE_PREFIX}{}", other.number);
            let sources: Vec<CheckDefinition> = self.deciding_checks(other);
            for (index, source) in sources.iter().enumerate() {
                let is_running = self.derived.iter().any(|it| it.source.as_deref() == Some(source))
                    || (has_defined_checks && self.defined.iter().any(|it| *it.definition == *source));
                if !is_running {
                    let (id, service_id) =
                        (self.free_id(&format!("{owner}:{index}")), InstanceId::new(&owner).ok());
                    self.put_derived(
                        source,
                        CheckDefinition { id, service_id, deregister_critical_after: None, ..source.clone() },
                    );
                }
            }
        }
    }

    /// The holder's heartbeats go to the TTL checks of the definition. One is added if there is none, and stays when the
    /// holders are gone, to keep the instance out of use.
    fn write_defined_heartbeats(&mut self, holder: &Holder, waiting: Option<&str>) {
        let mut checks = self.defined_ttl_checks();
        if checks.is_empty() {
            let usual = format!("service:{}", self.id);
            let is_taken = self.state.checks.contains_key(usual.as_str())
                || self.defined.iter().any(|check| check.definition.id.as_str() == usual);
            let check =
                self.ttl_check(if is_taken { format!("heartbeat:{}", self.id) } else { usual }, holder.ttl);
            checks.push(Arc::new(CheckDefinition { name: "heartbeat".to_owned(), ..check }));
        }
        for definition in checks {
            self.put_heartbeat(definition, holder, waiting);
        }
    }

    /// Takes a definition out of use whose last holder has gone.
    fn write_vacancy(&mut self, has_expired: bool) {
        let output: Arc<str> = Arc::from(if has_expired { TTL_EXPIRED } else { "its process has exited" });
        for definition in self.defined_ttl_checks() {
            let (status, critical_since) = (CheckStatus::Critical, Some(self.now));
            self.put(LocalCheck {
                definition,
                status,
                output: Arc::clone(&output),
                deadline: None,
                critical_since,
            });
        }
    }

    fn defined_ttl_checks(&self) -> Vec<Arc<CheckDefinition>> {
        let checks = own_checks(self.state, self.id, self.facts).map(|check| &check.definition);
        checks.filter(|check| ttl_of(check).is_some()).cloned().collect()
    }

    fn ttl_check(&self, id: String, ttl: Duration) -> CheckDefinition {
        CheckDefinition::new(self.free_id(&id), Some(self.id.clone()), CheckKind::Ttl { ttl })
    }

    /// `wanted`, or a similar id if another check has that one.
    fn free_id(&self, wanted: &str) -> CheckId {
        let is_free = |id: &CheckId| {
            let was_derived = self.facts.derived.iter().any(|it| it.id == *id);
            (was_derived || !self.state.checks.contains_key(id))
                && self.derived.iter().all(|it| it.id != *id)
                && self.defined.iter().all(|it| it.definition.id != *id)
        };
        // An id of the greatest length has no room for a suffix.
        let stem = if wanted.len() > 480 { self.id.as_str() } else { wanted };
        let ids = std::iter::once(wanted.to_owned()).chain((2_u64..).map(|n| format!("{stem}~{n}")));
        ids.filter_map(|id| CheckId::new(id).ok()).find(is_free).expect("there are more ids than checks")
    }

    fn put_heartbeat(&mut self, definition: Arc<CheckDefinition>, holder: &Holder, waiting: Option<&str>) {
        let (status, output) = match waiting {
            Some(waiting) => (CheckStatus::Critical, waiting),
            None if holder.is_live() => (holder.status, &*holder.note),
            None => (CheckStatus::Critical, TTL_EXPIRED),
        };
        let since = self.state.checks.get(&definition.id).and_then(|known| known.critical_since);
        let critical_since =
            (status == CheckStatus::Critical && waiting.is_none()).then(|| since.unwrap_or(self.now));
        let output =
            Arc::from(captured_output(output, output.len() as u64, true, definition.output_bytes_max));
        self.put(LocalCheck { definition, status, output, deadline: holder.deadline, critical_since });
    }

    fn put_derived(&mut self, source: &CheckDefinition, definition: CheckDefinition) {
        self.derived.push(DerivedCheck { id: definition.id.clone(), source: Some(Arc::new(source.clone())) });
        self.put_with_result(source, definition);
    }

    /// Writes a check with the last result of `source`, under whatever id that was found.
    fn put_with_result(&mut self, source: &CheckDefinition, definition: CheckDefinition) {
        let definition = Arc::new(definition);
        self.put(match self.result(source) {
            Some(result) => LocalCheck { definition, ..LocalCheck::clone(result) },
            None => LocalCheck {
                status: definition.initial_status.unwrap_or(CheckStatus::Critical),
                output: Arc::from(""),
                deadline: ttl_of(&definition).map(|ttl| self.now + ttl),
                critical_since: None,
                definition,
            },
        });
    }

    /// Keeps the identity of what has not changed, because differences between states are found by it.
    fn put(&mut self, mut check: LocalCheck) {
        if let Some(known) = self.state.checks.get(&check.definition.id) {
            if **known == check {
                return;
            }
            if known.definition == check.definition {
                check.definition = Arc::clone(&known.definition);
            }
        }
        self.state.checks.put(check);
    }
}

/// A check of a holder's description, for the instance `id`. Automatic check ids contain the instance's id.
pub(super) fn relabelled(check: &CheckDefinition, id: &InstanceId) -> CheckDefinition {
    let automatic = check.service_id.as_ref().map(|claimed| format!("service:{claimed}:"));
    let position = automatic.and_then(|prefix| check.id.as_str().strip_prefix(&prefix));
    let renamed = position.and_then(|position| CheckId::new(format!("service:{id}:{position}")).ok());
    CheckDefinition {
        id: renamed.unwrap_or_else(|| check.id.clone()),
        service_id: Some(id.clone()),
        ..check.clone()
    }
}

/// The instance as a holder serves it: the definition, with what the holder sets on top.
fn record_of(id: &InstanceId, facts: &InstanceFacts, holder: &Holder) -> ServiceRecord {
    let own = holder.description.as_ref().map(|description| &description.service);
    let (defined, own) = match (facts.definition.as_deref(), own) {
        (Some(defined), Some(own)) => (defined, own),
        (defined, own) => {
            let only = defined.or(own).expect("a holder without either is never shown");
            let mut record = ServiceRecord { id: id.clone(), ..only.clone() };
            record.extensions.remove(&service_field::OWN_WEIGHTS);
            return record;
        }
    };
    let (address, port) = facts.place_of(holder);
    let mut record = ServiceRecord { address: address.to_owned(), port, ..defined.clone() };
    if address != defined.address {
        record.tagged_addresses.retain(|_, tagged| tagged.address != defined.address);
        record.tagged_addresses.extend(own.tagged_addresses.clone());
    }
    for tagged in
        record.tagged_addresses.values_mut().filter(|it| [defined.port, own.port].contains(&it.port))
    {
        tagged.port = port;
    }
    record.tags.extend(own.tags.iter().filter(|tag| !defined.tags.contains(tag)).cloned());
    record.meta.extend(own.meta.clone());
    record.extensions.extend(own.extensions.clone());
    let mut ports = named_ports(&record.extensions);
    ports.iter_mut().filter(|named| named.is_default).for_each(|named| named.port = port);
    record.set_named_ports(&ports);
    if record.extensions.remove(&service_field::OWN_WEIGHTS).is_some() || own.weights != Weights::default() {
        record.weights = own.weights;
    }
    if !own.socket_path.is_empty() {
        record.socket_path.clone_from(&own.socket_path);
    }
    record
}
