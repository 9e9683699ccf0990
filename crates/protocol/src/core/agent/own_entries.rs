//! This host's registrations, and their publication as this node's catalog entries.

use super::Agent;
use crate::core::event::Event;
use crate::core::local;
use crate::core::outbox::rumours::Age;
use crate::core::registry::aliases::Changed;
use crate::core::registry::check_outputs::RUMOURS_MAX;
use crate::core::registry::checks::DueCheck;
use crate::core::replica::catalog::Owner;
use crate::model::{
    CheckId, CheckRecord, CheckStatus, Entry, EntryKey, Extensions, HolderCommand, HolderError, Instant,
    LocalCheck, LocalCommand, LocalError, LocalState, NodeRecord, ServiceRecord, Version, shorten_output,
    without_passwords,
};
use crate::wire::frame::{Head, Record};
use crate::wire::large::{self, Split};
use crate::wire::record;
use bytes::Bytes;
use imbl::ordmap::DiffItem;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Bytes of a check's output that are sent with a change of its status.
const OUTPUT_BYTES_SPREAD: usize = 512;

impl Agent {
    // ---- commands

    /// Applies `command` to a copy of `state`. Returns the resulting state, or why the command is refused.
    pub fn dry_run(
        &self,
        state: &LocalState,
        command: &LocalCommand,
        now: Instant,
    ) -> Result<LocalState, LocalError> {
        if !self.cx.own.serves_host() {
            return Err(LocalError::Leaving);
        }
        let mut after = state.clone();
        local::apply(&mut after, command, now)?;
        self.validate_limits(state, &after)?;
        Ok(after)
    }

    /// Like [`Self::dry_run`], for the command of a holder.
    #[doc(hidden)]
    pub fn dry_run_holder(
        &self,
        state: &LocalState,
        command: &HolderCommand,
        now: Instant,
    ) -> Result<LocalState, HolderError> {
        if !self.cx.own.serves_host() {
            return Err(LocalError::Leaving.into());
        }
        let mut after = state.clone();
        local::holders::apply(&mut after, command, now)?;
        match command {
            // A holder is validated once, in the state in which it takes the most. Its later steps must not fail.
            HolderCommand::Claim(claim) if state.holdings().of_holder(claim.number).is_none() => {
                self.validate_limits(state, &after)?;
                self.validate_limits(state, &local::holders::showing(&after, claim.number, now))?;
            }
            HolderCommand::Earlier(_) => self.validate_limits(state, &after)?,
            HolderCommand::Claim(_) | HolderCommand::Release(_) => {}
        }
        Ok(after)
    }

    /// The former name of [`Self::dry_run`].
    #[deprecated(note = "renamed to `dry_run`")]
    pub fn check(
        &self,
        state: &LocalState,
        command: &LocalCommand,
        now: Instant,
    ) -> Result<LocalState, LocalError> {
        self.dry_run(state, command, now)
    }

    /// The number of this node's entries with these registrations, except its own record. Values and parts of
    /// large services count as well.
    pub(super) fn entries_with(&self, state: &LocalState) -> usize {
        let other = self.replica.catalog().owner(self.cx.own.key()).map_or(0, Owner::other_count);
        state.services.len() + state.checks.len() + state.holdings().entries() + other
    }

    /// Applies a command to this host's registrations.
    pub fn apply(&mut self, command: &LocalCommand, now: Instant) -> Result<(), LocalError> {
        self.cx.at(now);
        let after = self.dry_run(self.registrations.state(), command, now)?;
        self.set_local(after, now);
        self.settle(now);
        Ok(())
    }

    /// Replaces this host's registrations by `after`, which [`Self::dry_run`] returned for the state `before`. Returns
    /// false, and changes nothing, if the registrations are no longer those in `before` or if the agent leaves.
    pub fn apply_checked(&mut self, before: &LocalState, after: LocalState, now: Instant) -> bool {
        self.cx.at(now);
        let is_current = self.cx.own.serves_host() && self.registrations.state().is_clone_of(before);
        if is_current {
            self.set_local(after, now);
            self.settle(now);
        }
        is_current
    }

    /// Checks whether the node could have these tags.
    pub fn check_tags(&self, tags: &BTreeMap<String, String>) -> Result<(), LocalError> {
        if !self.cx.own.serves_host() {
            return Err(LocalError::Leaving);
        }
        let mut node = self.own_node(false);
        node.tags.clone_from(tags);
        self.validate_size("node tags", &Entry::Node(node))
    }

    /// Replaces the node's tags.
    pub fn set_tags(&mut self, tags: BTreeMap<String, String>, now: Instant) -> Result<(), LocalError> {
        self.cx.at(now);
        self.check_tags(&tags)?;
        if self.cx.own.identity().tags != tags {
            self.cx.own.set_tags(tags);
            self.announce_own_node(now);
            self.settle(now);
        }
        Ok(())
    }

    /// Replaces the version in the node's record.
    #[doc(hidden)]
    pub fn set_agent_version(&mut self, version: &str, now: Instant) {
        self.cx.at(now);
        if self.cx.own.serves_host() && self.cx.config.agent_version() != version {
            self.cx.config = self.cx.config.clone().with_agent_version(version);
            self.announce_own_node(now);
            self.settle(now);
        }
    }

    pub(super) fn announce_own_node(&mut self, now: Instant) {
        let record = self.write_own_node(false);
        self.cx.out.rumours.record(record, EntryKey::Node, Age::none(now), None, now);
    }

    // ---- time

    /// The process did not run for the time `stall`. Heartbeats that were sent meanwhile get as long to arrive.
    #[doc(hidden)]
    pub fn handle_stall(&mut self, stall: Duration, now: Instant) {
        self.cx.at(now);
        let mut after = self.registrations.state().clone();
        local::postpone_expiry(&mut after, stall, now);
        self.set_local(after, now);
        self.settle(now);
    }

    pub(super) fn run_local(&mut self, now: Instant) {
        while let Some(id) = self.registrations.damping.release(now) {
            self.publish(&EntryKey::Check(id));
        }
        self.end_needless_holds(now);
        while let Some(id) = self.registrations.outdated_outputs.take_due(now) {
            if self.cx.out.rumours.waiting() < RUMOURS_MAX {
                self.publish_output(&id);
            } else {
                self.registrations.outdated_outputs.note(&id, true, now);
            }
        }
        while let Some(DueCheck { id, number, probe }) = self.registrations.schedule.begin(now) {
            self.cx.out.emit(Event::ProbeDue { id, number, probe });
        }
        if let Some(after) = self.registrations.expired(now) {
            self.set_local(after, now);
        }
    }

    /// Handles the result of a check run that [`Event::ProbeDue`] asked for.
    pub fn handle_finding(
        &mut self,
        id: &CheckId,
        number: u64,
        status: CheckStatus,
        output: &str,
        now: Instant,
    ) {
        self.cx.at(now);
        if self.cx.own.serves_host()
            && let Some(after) = self.registrations.finding(id, number, status, output, now)
        {
            self.set_local(after, now);
            self.settle(now);
        }
    }

    /// Resumes the checks of an earlier run of this agent.
    pub(super) fn resume_checks(&mut self, now: Instant) {
        self.registrations.resume(now);
        if let Some(after) = self.registrations.followed_here(&Changed::all(), now) {
            self.set_local(after, now);
        }
    }

    // ---- publication as catalog entries

    pub(super) fn set_local(&mut self, after: LocalState, now: Instant) {
        let changes = self.registrations.replace(after, &self.cx.config, now);
        for id in changes.ended_runs {
            self.cx.out.emit(Event::ProbeEnded(id));
        }
        if changes.entries.is_empty() && !changes.has_new_facts {
            return;
        }
        // A heartbeat that only moves its deadline does not concern other nodes, and is not worth a write to
        // disk.
        let mut told = changes.has_new_facts;
        for key in changes.entries {
            told |= self.publish(&key);
            if let EntryKey::Check(id) = &key {
                let is_outdated = self.has_outdated_output(id);
                self.registrations.outdated_outputs.note(id, is_outdated, now);
            }
        }
        if told {
            self.cx.out.emit(Event::LocalChanged);
        }
        if !changes.for_aliases.is_empty()
            && let Some(after) = self.registrations.followed_here(&changes.for_aliases, now)
        {
            self.set_local(after, now);
        }
    }

    /// Writes all of this node's entries in key order. [`crate::core::replica::catalog`] numbers an unchanged table
    /// in the same way after a restart.
    pub(super) fn publish_all(&mut self) {
        self.write_own_node(false);
        let mut parts: BTreeMap<String, Vec<u8>> = BTreeMap::new();
        let state = self.registrations.state();
        let services = state.services.values().filter(|s| !state.checks.suspended().contains(&s.id));
        let services: Vec<Arc<ServiceRecord>> = services.cloned().collect();
        for service in services {
            let split = self.split(&service);
            self.replica.own_table(&self.members).write(
                EntryKey::Service(service.id.clone()),
                Some(Bytes::from(split.record)),
                &mut self.cx,
            );
            parts.extend(split.parts);
        }
        let checks: Vec<EntryKey> =
            self.registrations.state().checks.keys().cloned().map(EntryKey::Check).collect();
        for key in checks {
            if let Some(body) = self.own_body(&key) {
                self.replica.own_table(&self.members).write(key, Some(body), &mut self.cx);
            }
        }
        for (id, body) in parts {
            self.replica.own_table(&self.members).write(
                EntryKey::from_parts(large::PART_KIND, &id),
                Some(Bytes::from(body)),
                &mut self.cx,
            );
        }
    }

    /// Writes an entry if it differs from the last one written. Returns whether it did.
    pub(super) fn publish(&mut self, key: &EntryKey) -> bool {
        let split = match key {
            EntryKey::Service(id) => {
                let state = self.registrations.state();
                let service = state.services.get(id).filter(|_| !state.checks.suspended().contains(id));
                service.map(|service| self.split(service))
            }
            EntryKey::Node | EntryKey::Check(_) | EntryKey::Unknown(..) => None,
        };
        let (body, parts) = match split {
            Some(Split { record, parts }) => (Some(Bytes::from(record)), parts),
            None => (self.own_body(key), Vec::new()),
        };
        let known = self.replica.catalog().packed(self.cx.own.key(), key).map(|(_, _, entry)| entry);
        if body == known.and_then(record::body) {
            return false;
        }
        let old_parts = known.and_then(record::unpack_service).map_or_else(Vec::new, |s| large::parts_of(&s));
        let parts: Vec<(EntryKey, Vec<u8>)> =
            parts.into_iter().map(|(id, body)| (EntryKey::from_parts(large::PART_KIND, &id), body)).collect();
        let (gone, kept): (Vec<EntryKey>, Vec<EntryKey>) =
            old_parts.into_iter().partition(|old| parts.iter().all(|(new, _)| new != old));
        // New parts are written first and old ones deleted last, so that a reader of any prefix of these
        // writes has a complete service.
        for (part, body) in parts {
            if !kept.contains(&part) {
                self.replica.own_table(&self.members).tell(part, Some(Bytes::from(body)), &mut self.cx);
            }
        }
        self.replica.own_table(&self.members).tell(key.clone(), body, &mut self.cx);
        for part in gone {
            self.replica.own_table(&self.members).tell(part, None, &mut self.cx);
        }
        true
    }

    /// Writes a check with its current output, if others have an older one.
    fn publish_output(&mut self, id: &CheckId) {
        let current = self.current_check(id).filter(|_| self.has_outdated_output(id));
        if let Some(record) = current {
            let body = Bytes::from(record::encode(&Entry::Check(record)));
            self.replica.own_table(&self.members).tell(EntryKey::Check(id.clone()), Some(body), &mut self.cx);
        }
    }

    /// Whether a check is not passing, and other nodes have an older output of it.
    fn has_outdated_output(&self, id: &CheckId) -> bool {
        let fails = |check: &Arc<LocalCheck>| check.status != CheckStatus::Passing;
        self.registrations.state().checks.get(id).is_some_and(fails)
            && self.current_check(id).is_some_and(|current| {
                let known = self.replica.catalog().entry(self.cx.own.key(), &EntryKey::Check(id.clone()));
                matches!(known, Some((_, _, Entry::Check(known))) if known.output != current.output)
            })
    }

    /// Splits a service into entries that other agents accept. A stored service that does not fit, because
    /// the limit was different then, is written whole: agents with that limit accept it.
    fn split(&self, service: &ServiceRecord) -> Split {
        Split::new(service, self.cx.config.max_record_bytes).unwrap_or_else(|_| Split::whole(service))
    }

    pub(super) fn write_own_node(&mut self, left: bool) -> Record {
        let body = Bytes::from(record::encode(&Entry::Node(self.own_node(left))));
        self.replica.own_table(&self.members).write(EntryKey::Node, Some(body), &mut self.cx)
    }

    fn own_node(&self, left: bool) -> NodeRecord {
        let mut node = NodeRecord {
            name: self.cx.own.identity().name.clone(),
            id: self.cx.own.identity().id,
            addr: self.cx.own.addr(),
            tags: self.cx.own.identity().tags.clone(),
            agent_version: self.cx.config.agent_version().to_owned(),
            left,
            extensions: Extensions::new(),
        };
        node.set_on_agent_failure(self.cx.config.on_agent_failure());
        node.set_suspicion_min(self.cx.config.suspicion_min);
        self.keys.describe(&mut node);
        node
    }

    fn own_body(&self, key: &EntryKey) -> Option<Bytes> {
        let entry = match key {
            EntryKey::Check(id) => Entry::Check(self.check_record(id, self.shown_check(id)?)),
            EntryKey::Node => Entry::Node(self.own_node(false)),
            EntryKey::Service(_) | EntryKey::Unknown(..) => return None,
        };
        Some(Bytes::from(record::encode(&entry)))
    }

    /// A check of this host, unless it is not to be published.
    fn shown_check(&self, id: &CheckId) -> Option<&LocalCheck> {
        let state = self.registrations.state();
        let checks = &state.checks;
        let check = checks.get(id).filter(|check| check.counts() && state.is_listed(check))?;
        let instance = check.definition.service_id.as_ref();
        instance.is_none_or(|id| !checks.suspended().contains(id)).then_some(&**check)
    }

    /// The published record of a check. While the status stays the same, so does the output: a new one follows with
    /// [`Self::publish_output`]. If a check that is not passing has published no output yet, for example because it was
    /// registered as critical, its first output is published, unless that was before a restart.
    fn check_record(&self, id: &CheckId, check: &LocalCheck) -> CheckRecord {
        let mut record = check_record(id, check);
        record.status = self.registrations.damping.told(id, check.status);
        if let Some((_, _, Entry::Check(known))) =
            self.replica.catalog().entry(self.cx.own.key(), &EntryKey::Check(id.clone()))
            && known.status == record.status
            && (known.status == CheckStatus::Passing
                || !known.output.is_empty()
                || self.registrations.outdated_outputs.is_resumed(id))
        {
            record.output = known.output;
        }
        record
    }

    /// The published record of a check, but with its current output, which this host's users see at once. A check that
    /// is reported as worse than it is keeps the output from that time.
    #[doc(hidden)]
    pub fn current_check(&self, id: &CheckId) -> Option<CheckRecord> {
        let check = self.shown_check(id)?;
        let mut record = self.check_record(id, check);
        if record.status == check.status {
            record.output = check_record(id, check).output;
        }
        Some(record)
    }

    // ---- limits

    fn validate_limits(&self, before: &LocalState, after: &LocalState) -> Result<(), LocalError> {
        let more_parts = self.validate_sizes(before, after)?;
        let (have, max) = (self.entries_with(before), self.cx.config.max_entries_per_node);
        if self.entries_with(after) + more_parts > max.max(have) {
            return Err(LocalError::TooManyEntries { have, max });
        }
        Ok(())
    }

    /// Checks the sizes of new and changed records. Returns how many parts of large services they add.
    fn validate_sizes(&self, before: &LocalState, after: &LocalState) -> Result<usize, LocalError> {
        let (mut new_parts, mut old_parts) = (0, 0);
        for item in before.services.diff(&after.services) {
            if let DiffItem::Add(id, s) | DiffItem::Update { new: (id, s), .. } = item {
                let split = Split::new(s, self.cx.config.max_record_bytes).map_err(|why| {
                    let what = format!("service {id:?}");
                    LocalError::RecordTooLarge { what, bytes: why.bytes, max: why.max }
                })?;
                new_parts += split.parts.len();
            }
            if let DiffItem::Remove(_, old) | DiffItem::Update { old: (_, old), .. } = item {
                old_parts += self.split(old).parts.len();
            }
        }
        for item in before.checks.diff(&after.checks) {
            if let DiffItem::Add(id, c) | DiffItem::Update { new: (id, c), .. } = item {
                self.validate_size(&format!("check {id:?}"), &Entry::Check(check_record(id, c)))?;
            }
        }
        Ok(new_parts.saturating_sub(old_parts))
    }

    fn validate_size(&self, what: &str, entry: &Entry) -> Result<(), LocalError> {
        let bytes = record::encode(entry).len();
        let max = self.cx.config.max_record_bytes;
        if bytes <= max {
            return Ok(());
        }
        Err(LocalError::RecordTooLarge { what: what.to_owned(), bytes, max })
    }

    // ---- what other nodes report about this node's table

    /// Other members have a table of this node that this run did not write. Starts an epoch after it.
    pub(super) fn handle_own_head(&mut self, head: &Head, now: Instant) {
        // The table may belong to another node with this name. Two nodes that keep starting later epochs than
        // each other would never stop.
        if self.is_name_contested(now) {
            return;
        }
        let ahead = head.generation > self.cx.own.generation()
            || (head.generation == self.cx.own.generation() && head.version > self.own_version());
        if ahead && head.generation <= self.replica.catalog().generation_max {
            self.renew_after(crate::wire::frame::Epoch((head.generation.0 << 16) | 0xffff), now);
        }
    }

    fn own_version(&self) -> Version {
        self.replica.catalog().owner(self.cx.own.key()).map_or(Version(0), |o| o.complete_to())
    }
}

fn check_record(id: &CheckId, check: &LocalCheck) -> CheckRecord {
    let d = &check.definition;
    let shown = |text: &str| without_passwords(text).into_owned();
    CheckRecord {
        id: id.clone(),
        name: shown(&d.name),
        service_id: d.service_id.clone(),
        status: check.status,
        notes: shown(&d.notes),
        output: shorten_output(&without_passwords(&check.output), OUTPUT_BYTES_SPREAD),
        kind: d.kind.as_str().to_owned(),
        interval: d.interval.clone(),
        timeout: d.timeout.clone(),
        extensions: Extensions::new(),
    }
}
