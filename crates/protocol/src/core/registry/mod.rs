//! The local registry: what this host has registered, its checks, and their publication as this node's entries.
//!
//! [`crate::core::local`] has the rules for commands, and [`registrations`] keeps the state that results from them.
//! [`LocalRegistry`] applies each new state, and `publication` writes the entries that it changes. `other_entries` are
//! those that follow from no registration.

mod aliases;
mod capacity;
mod check_outputs;
mod checks;
mod crash_log;
pub(crate) mod limits;
mod listeners;
mod other_entries;
mod publication;
mod registrations;
mod remote_aliases;
#[cfg(test)]
mod tests;

use crate::core::context::Cx;
use crate::core::deadline::AgentTimer;
use crate::core::event::Event;
use crate::core::local;
use crate::core::replica::OwnTable;
use crate::core::replica::catalog::Catalog;
use crate::core::stats::Stats;
use crate::model::{
    CheckId, CheckStatus, EntryKey, HolderCommand, HolderError, InstanceId, Instant, LocalCommand,
    LocalError, LocalState, NodeKey,
};
use crate::wire::crash_list;
use aliases::Changed;
use bytes::Bytes;
use check_outputs::RUMOURS_MAX;
use checks::DueCheck;
use crash_log::CrashLog;
use registrations::Registrations;
use std::time::Duration;

/// This host's registrations.
pub(crate) struct LocalRegistry {
    registrations: Registrations,
    crashes: CrashLog,
}

/// The result of a check run; see [`Event::CheckDue`].
#[derive(Clone, Copy)]
pub(crate) struct RunResult<'a> {
    pub(crate) id: &'a CheckId,
    pub(crate) number: u64,
    pub(crate) status: CheckStatus,
    pub(crate) output: &'a str,
}

/// Something that keeps the agent from watching its host's instances.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum AgentTrouble<'a> {
    /// The process did not run for this time. Heartbeats that were sent meanwhile get as long to arrive. The other parts notice a
    /// stall by a late timeout, which an idle agent may not have.
    Stall(Duration),
    /// The agent lacked a descriptor, port or process for a check. It comes with the number of the run and the error.
    CheckNotRun(&'a CheckId, u64, &'a str),
}

/// Applies `command` to a copy of `state`. Returns the resulting state, or why the command is refused.
pub(crate) fn dry_run(
    state: &LocalState,
    command: &LocalCommand,
    catalog: &Catalog,
    cx: &Cx,
    now: Instant,
) -> Result<LocalState, LocalError> {
    if !cx.own.serves_host() {
        return Err(LocalError::Leaving);
    }
    let mut after = state.clone();
    local::apply(&mut after, command, now)?;
    limits::validate_change(state, &after, catalog, cx)?;
    Ok(after)
}

/// Like [`dry_run`], for the command of a holder.
pub(crate) fn dry_run_holder(
    state: &LocalState,
    command: &HolderCommand,
    catalog: &Catalog,
    cx: &Cx,
    now: Instant,
) -> Result<LocalState, HolderError> {
    if !cx.own.serves_host() {
        return Err(LocalError::Leaving.into());
    }
    let mut after = state.clone();
    local::holders::apply(&mut after, command, now)?;
    let validate = |after: &LocalState| limits::validate_change(state, after, catalog, cx);
    match command {
        // A holder is validated once, in the state in which it takes the most. Its later steps must not fail.
        HolderCommand::Claim(claim) if state.fact_table().of_holder(claim.number).is_none() => {
            validate(&after)?;
            validate(&local::holders::showing(&after, claim.number, now))?;
        }
        HolderCommand::Claim(_) | HolderCommand::Release(_) | HolderCommand::Crash(..) => {}
    }
    Ok(after)
}

impl LocalRegistry {
    pub(crate) fn new(state: LocalState, cx: &Cx) -> Self {
        // It draws from a copy, so that the agent's other random choices do not depend on it.
        let registrations = Registrations::new(cx.own.key(), state, cx.rng.clone());
        Self { registrations, crashes: CrashLog::default() }
    }

    pub(crate) const fn state(&self) -> &LocalState {
        self.registrations.state()
    }

    pub(crate) fn add_stats(&self, stats: &mut Stats) {
        stats.checks_held = self.registrations.damping.delayed();
        stats.probes_scheduled = self.registrations.schedule.len();
        stats.probe_runs = self.registrations.schedule.begun;
    }

    // ---- new states

    /// Writes the registrations of an earlier run of this agent, and resumes their checks.
    pub(crate) fn start(&mut self, table: &mut OwnTable<'_>, cx: &mut Cx) {
        self.publish_all(table, cx);
        self.registrations.resume(cx.now);
        if let Some(after) = self.registrations.followed_here(&Changed::all(), cx.now) {
            self.set(after, table, cx);
        }
    }

    /// Replaces the registrations, and publishes what that changes.
    pub(crate) fn set(&mut self, after: LocalState, table: &mut OwnTable<'_>, cx: &mut Cx) {
        let changes = self.registrations.replace(after, &cx.config, cx.now);
        for id in changes.ended_runs {
            cx.out.emit(Event::CheckEnded(id));
        }
        if changes.entries.is_empty() && !changes.has_new_facts {
            return;
        }
        // A heartbeat that only moves its deadline does not concern other nodes, and is not worth a write to
        // disk.
        let mut is_news = changes.has_new_facts;
        for key in changes.entries {
            // The list comes first, so that a reader of any prefix of the writes knows why an instance is gone.
            if let EntryKey::Service(id) = &key
                && let Some(list) = self.crashes.update(
                    id,
                    changes.crashed.get(id).copied(),
                    cx.config.max_record_bytes,
                    cx.now,
                )
            {
                table.tell(crash_list::key(), (!list.is_empty()).then(|| Bytes::from(list)), cx);
            }
            is_news |= self.publish_with_drain(&key, table, cx);
            if let EntryKey::Check(id) = &key {
                let is_outdated = self.newer_output(id, table.catalog(), cx).is_some();
                self.registrations.outdated_outputs.note(id, is_outdated, cx.now);
            }
        }
        if is_news {
            cx.out.emit(Event::LocalChanged);
        }
        if !changes.for_aliases.is_empty()
            && let Some(after) = self.registrations.followed_here(&changes.for_aliases, cx.now)
        {
            self.set(after, table, cx);
        }
    }

    /// Applies a drain that other members know and the saved state lacks, unless its instance is gone too.
    pub(crate) fn repeat_drain(&mut self, drain: &LocalCommand, table: &mut OwnTable<'_>, cx: &mut Cx) {
        if let Ok(after) = dry_run(self.state(), drain, table.catalog(), cx, cx.now)
            && after != *self.state()
        {
            tracing::warn!(
                target: "shoal::core::agent",
                "the data directory is older than a drain that other members know: the drain stays until `shoal maintenance off`"
            );
            self.set(after, table, cx);
        }
    }

    pub(crate) fn handle_result(&mut self, result: RunResult<'_>, table: &mut OwnTable<'_>, cx: &mut Cx) {
        let RunResult { id, number, status, output } = result;
        if cx.own.serves_host()
            && let Some(after) = self.registrations.finding(id, number, status, output, cx.now)
        {
            self.set(after, table, cx);
        }
    }

    /// Makes an instance critical with this `fault` as the output, or ends that.
    pub(crate) fn report_listener(
        &mut self,
        id: &InstanceId,
        fault: Option<String>,
        table: &mut OwnTable<'_>,
        cx: &mut Cx,
    ) {
        if !cx.own.serves_host() || !self.registrations.set_listener_fault(id, fault, &cx.config, cx.now) {
            return;
        }
        self.publish(&EntryKey::Check(listeners::check_id(id)), table, cx);
        let changed = Changed { of: [Some(id.clone())].into(), ..Changed::default() };
        if let Some(after) = self.registrations.followed_here(&changed, cx.now) {
            self.set(after, table, cx);
        }
    }

    pub(crate) fn recheck(&mut self, id: &InstanceId, now: Instant) {
        self.registrations.recheck(id, now);
    }

    // ---- alias checks that follow other nodes

    pub(crate) fn note_changed(&mut self, node: NodeKey) {
        self.registrations.aliases.note_changed(node);
    }

    pub(crate) fn note_all_changed(&mut self) {
        self.registrations.aliases.note_all_changed();
    }

    /// Updates the alias checks whose target nodes have changed.
    pub(crate) fn follow_others(&mut self, table: &mut OwnTable<'_>, cx: &mut Cx) {
        while let Some(node) = self.registrations.aliases.take_changed() {
            let status = table.members().get(node, cx).map(|member| member.status);
            let verdict = |alias: &_| remote_aliases::verdict(alias, node, status, table.catalog());
            if let Some(after) = self.registrations.followed_there(node, cx.now, verdict) {
                self.set(after, table, cx);
            }
        }
    }

    // ---- time

    pub(crate) fn poll_timeout(&self, cx: &Cx) -> Option<(Instant, AgentTimer)> {
        cx.own.serves_host().then(|| self.registrations.next_deadline()).flatten()
    }

    pub(crate) fn handle_timeout(&mut self, table: &mut OwnTable<'_>, cx: &mut Cx) {
        if !cx.own.serves_host() {
            return;
        }
        let now = cx.now;
        while let Some(id) = self.registrations.damping.release(now) {
            self.publish(&EntryKey::Check(id), table, cx);
        }
        self.end_needless_delays(table, cx);
        while let Some(id) = self.registrations.outdated_outputs.take_due(now) {
            if cx.dissemination.waiting() < RUMOURS_MAX {
                self.publish_output(&id, table, cx);
            } else {
                self.registrations.outdated_outputs.note(&id, true, now);
            }
        }
        while let Some(DueCheck { id, number, check }) = self.registrations.schedule.begin(now) {
            cx.out.emit(Event::CheckDue { id, number, check });
        }
        if let Some(after) = self.registrations.expired(now) {
            self.set(after, table, cx);
        }
    }

    pub(crate) fn excuse(&mut self, trouble: AgentTrouble<'_>, table: &mut OwnTable<'_>, cx: &mut Cx) {
        let mut after = self.state().clone();
        match trouble {
            AgentTrouble::Stall(length) => local::postpone_expiry(&mut after, length, cx.now),
            AgentTrouble::CheckNotRun(id, number, error) => {
                if !cx.own.serves_host() || !self.registrations.skip_run(id, number, &cx.config, cx.now) {
                    let output = &format!("The agent could not run this check: {error}");
                    return self.handle_result(
                        RunResult { id, number, status: CheckStatus::Critical, output },
                        table,
                        cx,
                    );
                }
                let output = format!(
                    "The agent could not run this check, so its last result stands for up to a minute: {error}"
                );
                local::finding(&mut after, id, None, &output, cx.now);
            }
        }
        self.set(after, table, cx);
    }

    /// Reports the actual status of damped checks, if less than half of their role passes.
    fn end_needless_delays(&mut self, table: &mut OwnTable<'_>, cx: &mut Cx) {
        if !self.registrations.damping.looks_for_others(cx.now) {
            return;
        }
        let delayed = self.registrations.delayed();
        let roles = delayed.iter().flat_map(|(_, roles)| roles).cloned();
        let short = capacity::short_roles(roles, table.catalog(), table.members(), cx);
        for (id, _) in delayed.into_iter().filter(|(_, roles)| roles.iter().any(|it| short.contains(it))) {
            tracing::info!(
                target: "shoal::core::agent",
                check = id.as_str(), "too few other instances pass: the check is reported as it is"
            );
            self.registrations.damping.end_delay(&id);
            self.publish(&EntryKey::Check(id), table, cx);
        }
    }
}
