//! This host's registrations, with the schedule of the checks that the agent runs, the alias checks, the damping of
//! flapping checks, and the outputs that other nodes do not have yet.
//!
//! The rules for commands are in [`crate::core::local`]. This module keeps the state that results from them, and
//! says what a new state changes: which catalog entries, runs and alias checks it concerns.

use super::aliases::{AliasStatus, Aliases, Changed, alias_of};
use super::check_outputs::OutdatedOutputs;
use super::checks::Schedule;
use super::listeners::{self, ListenerFaults};
use crate::core::config::Config;
use crate::core::damping::CheckDamping;
use crate::core::damping::InstanceRole;
use crate::core::deadline::{AgentTimer, earliest};
use crate::core::local;
use crate::model::remote_drains::DrainLedger;
use crate::model::{
    Alias, CheckId, CheckRecord, CheckStatus, EntryKey, InstanceId, Instant, LocalCheck, LocalState, NodeKey,
    OnAgentFailure, ServiceRecord, ServiceText,
};
use imbl::ordmap::DiffItem;
use imbl::ordset;
use rand::rngs::SmallRng;
use std::sync::Arc;

pub(super) struct Registrations {
    state: LocalState,
    /// When [`local::expire`] next has something to do.
    expires_at: Option<Instant>,
    pub(super) damping: CheckDamping,
    pub(super) schedule: Schedule,
    pub(super) outdated_outputs: OutdatedOutputs,
    pub(super) aliases: Aliases,
    listener_faults: ListenerFaults,
    /// The remote drains that the table and the alias checks reflect.
    pub(super) drains: DrainLedger,
}

/// What a new state changes.
#[derive(Debug, Default)]
pub(super) struct RegistrationDelta {
    /// The instances that were removed because their last holder crashed.
    pub(super) crashed: std::collections::BTreeMap<InstanceId, crate::model::CrashCause>,
    /// The catalog entries that may differ, in the order in which to write them.
    pub(super) entries: Vec<EntryKey>,
    /// Checks whose last run has to end.
    pub(super) ended_runs: Vec<CheckId>,
    /// What alias checks of this host have to look at.
    pub(super) for_aliases: Changed,
    /// Whether facts about holders have changed, which no entry may show.
    pub(super) has_new_facts: bool,
}

impl Registrations {
    pub(super) fn new(own: NodeKey, state: LocalState, rng: SmallRng) -> Self {
        Self {
            expires_at: local::next_deadline(&state),
            state,
            damping: CheckDamping::default(),
            schedule: Schedule::new(rng.clone()),
            outdated_outputs: OutdatedOutputs::new(rng),
            aliases: Aliases::new(own),
            listener_faults: ListenerFaults::new(),
            drains: DrainLedger::default(),
        }
    }

    pub(super) const fn state(&self) -> &LocalState {
        &self.state
    }

    pub(super) fn next_deadline(&self) -> Option<(Instant, AgentTimer)> {
        let expiry = self.expires_at.map(|at| (at, AgentTimer::CheckExpiry));
        let due = self.schedule.next().map(|at| (at, AgentTimer::CheckDue));
        let delayed = self.damping.next().map(|at| (at, AgentTimer::DelayedCheck));
        let look = self.damping.next_look().map(|at| (at, AgentTimer::OtherInstances));
        let output = self.outdated_outputs.next().map(|at| (at, AgentTimer::CheckOutput));
        earliest(&[expiry, due, delayed, look, output])
    }

    /// The checks that are reported as worse than they are, each with the roles of the instances here that it concerns.
    pub(super) fn delayed(&self) -> Vec<(CheckId, Vec<InstanceRole>)> {
        let concerned = |id: &CheckId| {
            let registered = self.state.checks.get(id).map(|check| check.definition.service_id.clone());
            let of = registered.unwrap_or_else(|| listeners::instance_of(id));
            let services = self.state.services.values();
            let services = services.filter(|service| of.as_ref().is_none_or(|of| service.id == *of));
            services.map(|service| InstanceRole::of(&ServiceText::of(service))).collect()
        };
        self.damping.delayed_checks().map(|id| (id.clone(), concerned(id))).collect()
    }

    /// The check with this ID, if it is for a listener that has gone or keeps going.
    pub(super) fn listener_check(&self, id: &CheckId) -> Option<CheckRecord> {
        let instance = listeners::instance_of(id)
            .filter(|instance| !self.state.checks.suspended().contains(instance))?;
        let fault = self.listener_faults.get(&instance);
        let is_damped = self.damping.told(id, CheckStatus::Passing) == CheckStatus::Critical;
        (fault.is_some() || is_damped).then(|| listeners::record(instance, fault))
    }

    // ---- changes

    pub(super) fn recheck(&mut self, id: &InstanceId, now: Instant) {
        for check in self.state.checks.of(Some(id)) {
            self.schedule.run_by(&check.definition.id, now);
        }
    }

    /// Returns whether that is news.
    pub(super) fn set_listener_fault(
        &mut self,
        id: &InstanceId,
        fault: Option<String>,
        config: &Config,
        now: Instant,
    ) -> bool {
        let known = self.listener_faults.get(id);
        let Some(service) = self.state.services.get(id).filter(|_| known != fault.as_ref()) else {
            return false;
        };
        let [before, after] = [known, fault.as_ref()]
            .map(|fault| if fault.is_some() { CheckStatus::Critical } else { CheckStatus::Passing });
        if !service.is_single_writer() {
            self.damping.note(&listeners::check_id(id), before, after, config, now);
        }
        match fault {
            Some(fault) => self.listener_faults.insert(id.clone(), fault),
            None => self.listener_faults.remove(id),
        };
        true
    }

    /// Resumes the checks of an earlier run of this agent.
    pub(super) fn resume(&mut self, now: Instant) {
        for check in self.state.checks.values() {
            self.outdated_outputs.resume(check);
            self.schedule.resume(check, now);
            self.aliases.put(check);
        }
    }

    /// Replaces the state.
    pub(super) fn replace(&mut self, after: LocalState, config: &Config, now: Instant) -> RegistrationDelta {
        let before = std::mem::replace(&mut self.state, after);
        self.expires_at = local::next_deadline(&self.state);
        let (old, new) = (before.fact_table(), self.state.fact_table());
        let has_new_facts = old.lacks_facts_of(new) || old.changed_in(new).any(|(.., later)| later.is_none());
        let mut changes = RegistrationDelta { has_new_facts, ..RegistrationDelta::default() };
        let of = &mut changes.for_aliases.of;
        let mut with_new_server: Vec<InstanceId> = Vec::new();
        for item in before.services.diff(&self.state.services) {
            changes.entries.push(EntryKey::Service(changed_key(&item).clone()));
            of.insert(Some(changed_key(&item).clone()));
            let has_other_server = match &item {
                DiffItem::Add(..) => false,
                DiffItem::Update { old: (_, old), new: (_, new) } => local::has_moved(old, new),
                DiffItem::Remove(..) => true,
            };
            if has_other_server {
                self.listener_faults.remove(changed_key(&item));
                with_new_server.push(changed_key(&item).clone());
            }
            if let DiffItem::Remove(id, _) = item
                && let Some(facts) = old.get(id.as_str())
                && let Some(cause) = facts.holders.iter().find_map(|holder| new.crash_of(holder.number))
            {
                changes.crashed.insert(id.clone(), cause);
            }
        }
        let mut redefined: Vec<(CheckId, Option<Arc<LocalCheck>>)> = Vec::new();
        for item in before.checks.diff(&self.state.checks) {
            match &item {
                DiffItem::Update { old: (_, old), new: (id, new) } => {
                    if !Arc::ptr_eq(&old.definition, &new.definition) {
                        redefined.push(((*id).clone(), Some(Arc::clone(new))));
                        of.insert(old.definition.service_id.clone());
                        of.insert(new.definition.service_id.clone());
                    }
                    // Alias checks repeat the output of a failing check.
                    let retold = new.status != CheckStatus::Passing && old.output != new.output;
                    if old.status != new.status || old.awaits_result() != new.awaits_result() || retold {
                        of.insert(new.definition.service_id.clone());
                    }
                    // A deployment is no flap: the history of a check is that of one process.
                    let owner = new.definition.service_id.as_ref();
                    let holder = |state: &LocalState| state.fact_table().get(owner?.as_str())?.shown;
                    let starts_again = new.awaits_result() && old.status != CheckStatus::Critical;
                    // Hiding that a writer passes would hide a conflict, and leave callers with the other writer.
                    let is_writer = owner
                        .and_then(|id| self.state.services.get(id))
                        .is_some_and(|service| service.is_single_writer());
                    if holder(&before) == holder(&self.state) && !starts_again && !is_writer {
                        self.damping.note(id, old.status, new.status, config, now);
                    } else {
                        self.damping.forget(id);
                        with_new_server.extend(owner.cloned());
                    }
                    let had_run = starts_again && self.schedule.remove(id);
                    if self.schedule.put(new, now) || had_run {
                        changes.ended_runs.push((*id).clone());
                    }
                }
                DiffItem::Remove(id, old) => {
                    redefined.push(((*id).clone(), None));
                    of.insert(old.definition.service_id.clone());
                    self.damping.forget(id);
                    self.outdated_outputs.forget(id);
                    if self.schedule.remove(id) {
                        changes.ended_runs.push((*id).clone());
                    }
                }
                DiffItem::Add(id, new) => {
                    redefined.push(((*id).clone(), Some(Arc::clone(new))));
                    of.insert(new.definition.service_id.clone());
                    self.schedule.put(new, now);
                }
            }
            changes.entries.push(EntryKey::Check(changed_key(&item).clone()));
        }
        for id in with_new_server.iter().map(listeners::check_id) {
            self.damping.forget(&id);
            changes.entries.push(EntryKey::Check(id));
        }
        for item in before.checks.suspended().diff(self.state.checks.suspended()) {
            let (ordset::DiffItem::Add(id) | ordset::DiffItem::Remove(id)) = item;
            if matches!(item, ordset::DiffItem::Remove(_)) && self.state.services.contains_key(id) {
                tracing::info!(target: "shoal::core", %id, "in the catalog again");
            }
            changes.entries.push(EntryKey::Service(id.clone()));
            let checks = self.state.checks.of(Some(id)).map(|check| check.definition.id.clone());
            changes.entries.extend(checks.chain([listeners::check_id(id)]).map(EntryKey::Check));
        }
        for (id, check) in redefined {
            match check {
                Some(check) => self.aliases.put(&check),
                None => self.aliases.remove(&id),
            }
            changes.for_aliases.defined.insert(id);
        }
        // Other nodes apply the entries one by one. In between, no instance may look healthier than before and after.
        let improves = |new: &LocalCheck| {
            let instance = new.definition.service_id.as_ref();
            let was_published = instance.is_none_or(|id| !before.checks.suspended().contains(id));
            was_published && before.checks.get(&new.definition.id).is_some_and(|old| new.status < old.status)
        };
        changes.entries.sort_by_key(|key| match key {
            EntryKey::Check(id) if self.state.checks.get(id).is_some_and(|check| !improves(check)) => 0,
            EntryKey::Check(id) if self.listener_check(id).is_some() => 0,
            EntryKey::Check(_) => 2,
            EntryKey::Node | EntryKey::Service(_) | EntryKey::Other(..) => 1,
        });
        changes
    }

    /// Ends a run without a result. Returns false if it has to count as a failure instead.
    pub(super) fn skip_run(&mut self, id: &CheckId, number: u64, config: &Config, now: Instant) -> bool {
        let Some(check) = self.state.checks.get(id) else { return false };
        let needs_results = |service: &Arc<ServiceRecord>| {
            service.is_single_writer() || service.on_agent_failure() == OnAgentFailure::Critical
        };
        let is_needed = match &check.definition.service_id {
            Some(instance) => self.state.services.get(instance).is_some_and(needs_results),
            None => self.state.services.values().any(needs_results),
        };
        check.status != CheckStatus::Critical
            && !is_needed
            && config.on_agent_failure() == OnAgentFailure::Verify
            && self.schedule.skip(id, number, now)
    }

    // ---- new states, for `replace`

    /// The state after the checks that have expired.
    pub(super) fn expired(&self, now: Instant) -> Option<LocalState> {
        if self.expires_at.is_none_or(|at| at > now) {
            return None;
        }
        let mut after = self.state.clone();
        local::expire(&mut after, now).then_some(after)
    }

    /// The state after the result of a check run, unless the result decides nothing yet: output and status
    /// stay unchanged until there are enough successes or failures in a row.
    pub(super) fn finding(
        &mut self,
        id: &CheckId,
        number: u64,
        status: CheckStatus,
        output: &str,
        now: Instant,
    ) -> Option<LocalState> {
        let decided = self.schedule.end(id, number, status, now)?;
        let mut after = self.state.clone();
        local::finding(&mut after, id, Some(decided), output, now);
        Some(after)
    }

    /// The state after the alias checks with targets on this host followed these changes, or `None` if that
    /// changes nothing.
    pub(super) fn followed_here(&self, changed: &Changed, now: Instant) -> Option<LocalState> {
        self.with_verdicts(self.aliases.reached(&self.state, changed), now, |id, alias| {
            self.aliases.verdict_here((&self.state, &self.listener_faults, &self.drains), id, alias)
        })
    }

    /// The same for alias checks with targets on `node`. `verdict` returns their status.
    pub(super) fn followed_there(
        &self,
        node: NodeKey,
        now: Instant,
        verdict: impl Fn(&Alias) -> AliasStatus,
    ) -> Option<LocalState> {
        self.with_verdicts(self.aliases.of_node(node), now, |_, alias| verdict(alias))
    }

    fn with_verdicts(
        &self,
        ids: Vec<CheckId>,
        now: Instant,
        verdict: impl Fn(&CheckId, &Alias) -> AliasStatus,
    ) -> Option<LocalState> {
        let mut after: Option<LocalState> = None;
        for id in ids {
            let Some(check) = self.state.checks.get(&id) else { continue };
            let Some(alias) = alias_of(check) else { continue };
            let (status, output) = verdict(&id, alias);
            if local::is_news(check, status, &output) {
                let after = after.get_or_insert_with(|| self.state.clone());
                local::finding(after, &id, Some(status), &output, now);
            }
        }
        after
    }
}

fn changed_key<'a, K, V>(item: &DiffItem<'a, 'a, K, V>) -> &'a K {
    match item {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) => key,
        DiffItem::Update { old: (key, _), .. } => key,
    }
}
