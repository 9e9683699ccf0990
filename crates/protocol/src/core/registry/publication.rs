//! Writes this host's registrations as this node's catalog entries.

use super::LocalRegistry;
use super::aliases::Changed;
use crate::core::config::Config;
use crate::core::context::Cx;
use crate::core::replica::OwnTable;
use crate::core::replica::catalog::Catalog;
use crate::model::remote_drains::{DrainLedger, maintenance_id};
use crate::model::{
    CheckId, CheckRecord, CheckStatus, Entry, EntryKey, Extensions, InstanceId, LocalCheck, ServiceRecord,
    entry_kind, shareable_output, shorten_output, without_passwords,
};
use crate::wire::large::{self, Split};
use crate::wire::{record, signature};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Bytes of a check's output that are sent with a change of its status.
const OUTPUT_BYTES_SPREAD: usize = 512;

impl LocalRegistry {
    /// Writes all registrations in key order. [`crate::core::replica::catalog`] numbers an unchanged table
    /// in the same way after a restart.
    pub(super) fn publish_all(&self, table: &mut OwnTable<'_>, cx: &mut Cx) {
        let mut parts: BTreeMap<String, Vec<u8>> = BTreeMap::new();
        let state = self.registrations.state();
        let services = state.services.values().filter(|s| !state.checks.suspended().contains(&s.id));
        let services: Vec<Arc<ServiceRecord>> = services.cloned().collect();
        for service in services {
            let entries = signed_entries(&service, cx);
            table.write(EntryKey::Service(service.id.clone()), Some(Bytes::from(entries.record)), cx);
            parts.extend(entries.parts);
        }
        let checks: Vec<EntryKey> =
            self.registrations.state().checks.keys().cloned().map(EntryKey::Check).collect();
        for key in checks {
            if let Some(body) = self.check_body(&key, table.catalog(), cx) {
                table.write(key, Some(body), cx);
            }
        }
        for (id, body) in parts {
            table.write(EntryKey::from_parts(entry_kind::PART, &id), Some(Bytes::from(body)), cx);
        }
    }

    /// Writes an entry if it differs from the last one written. Returns whether it did.
    pub(super) fn publish(&self, key: &EntryKey, table: &mut OwnTable<'_>, cx: &mut Cx) -> bool {
        let entries = match key {
            EntryKey::Service(id) => {
                let state = self.registrations.state();
                let service = state.services.get(id).filter(|_| !state.checks.suspended().contains(id));
                service.map(|service| signed_entries(service, cx))
            }
            EntryKey::Node | EntryKey::Check(_) | EntryKey::Other(..) => None,
        };
        let (body, parts) = match entries {
            Some(Split { record, parts }) => (Some(Bytes::from(record)), parts),
            None => (self.check_body(key, table.catalog(), cx), Vec::new()),
        };
        let known = table.catalog().packed(cx.own.key(), key).map(|(_, _, entry)| entry);
        if body == known.and_then(record::body) {
            return false;
        }
        let old_parts = known.and_then(record::unpack_service).map_or_else(Vec::new, |s| large::parts_of(&s));
        let parts: Vec<(EntryKey, Vec<u8>)> =
            parts.into_iter().map(|(id, body)| (EntryKey::from_parts(entry_kind::PART, &id), body)).collect();
        let (gone, kept): (Vec<EntryKey>, Vec<EntryKey>) =
            old_parts.into_iter().partition(|old| parts.iter().all(|(new, _)| new != old));
        // New parts are written first and old ones deleted last, so that a reader of any prefix of these
        // writes has a complete service.
        for (part, body) in parts {
            if !kept.contains(&part) {
                table.tell(part, Some(Bytes::from(body)), cx);
            }
        }
        table.tell(key.clone(), body, cx);
        for part in gone {
            table.tell(part, None, cx);
        }
        true
    }

    /// Signs these instances as the current rules, keys and address require.
    pub(crate) fn sign_again(&self, ids: &[InstanceId], table: &mut OwnTable<'_>, cx: &mut Cx) {
        if cx.own.serves_host() {
            for id in ids {
                self.publish(&EntryKey::Service(id.clone()), table, cx);
            }
        }
    }

    /// Publishes this host's remote drains as maintenance checks, for readers that have not received the drain itself. These
    /// checks are no registrations, so they are never saved, and no local command removes them.
    pub(crate) fn follow_drains(&mut self, drains: &DrainLedger, table: &mut OwnTable<'_>, cx: &mut Cx) {
        let before = std::mem::replace(&mut self.registrations.drains, drains.clone());
        let is_affected =
            drains.changed_since(&before).iter().any(|(_, drain)| drain.node.key() == cx.own.key());
        if is_affected && cx.own.serves_host() {
            for instance in self.state().services.keys().map(Some).chain([None]) {
                self.publish(&EntryKey::Check(maintenance_id(instance)), table, cx);
            }
            if let Some(after) = self.registrations.followed_here(&Changed::all(), cx.now) {
                self.set(after, table, cx);
            }
        }
    }

    /// Like [`Self::publish`]. No prefix of the writes has a drained instance without its check.
    pub(super) fn publish_with_drain(&self, key: &EntryKey, table: &mut OwnTable<'_>, cx: &mut Cx) -> bool {
        let check = match key {
            EntryKey::Service(id) if self.registrations.drains.of_node(cx.own.key()).next().is_some() => {
                maintenance_id(Some(id))
            }
            _ => return self.publish(key, table, cx),
        };
        let is_drained = self.drain_check(&check, cx).is_some();
        let check = EntryKey::Check(check);
        let [first, second] = if is_drained { [&check, key] } else { [key, &check] };
        self.publish(first, table, cx) | self.publish(second, table, cx)
    }

    fn drain_check(&self, id: &CheckId, cx: &Cx) -> Option<CheckRecord> {
        self.registrations
            .drains
            .check(cx.own.key(), id, &|instance| Some(self.state().services.get(instance)?.name.to_string()))
    }

    /// Writes a check with its current output, if others have an older one.
    pub(super) fn publish_output(&self, id: &CheckId, table: &mut OwnTable<'_>, cx: &mut Cx) {
        if let Some(record) = self.newer_output(id, table.catalog(), cx) {
            let body = Bytes::from(record::encode(&Entry::Check(record)));
            table.tell(EntryKey::Check(id.clone()), Some(body), cx);
        }
    }

    /// The current record of a check that is not passing, if other nodes have an older output of it.
    pub(super) fn newer_output(&self, id: &CheckId, catalog: &Catalog, cx: &Cx) -> Option<CheckRecord> {
        self.state().checks.get(id).filter(|check| check.status != CheckStatus::Passing)?;
        let current =
            self.with_output(id, |check| shareable_output(&check.output, check.status), catalog, cx)?;
        let known = catalog.entry(cx.own.key(), &EntryKey::Check(id.clone()));
        matches!(known, Some((_, _, Entry::Check(known))) if known.output != current.output)
            .then_some(current)
    }

    /// The published record of a check, but with its current output, for readers on this host.
    pub(crate) fn current_check(&self, id: &CheckId, catalog: &Catalog, cx: &Cx) -> Option<CheckRecord> {
        self.with_output(id, |check| &check.output, catalog, cx)
    }

    /// A check that is reported as worse than it is keeps the output from that time.
    fn with_output(
        &self,
        id: &CheckId,
        output: fn(&LocalCheck) -> &str,
        catalog: &Catalog,
        cx: &Cx,
    ) -> Option<CheckRecord> {
        let check = self.shown_check(id)?;
        let mut record = self.published_check(id, check, catalog, cx);
        if record.status == check.status {
            record.output = excerpt(output(check));
        }
        Some(record)
    }

    /// What to write for the key of a check.
    fn check_body(&self, key: &EntryKey, catalog: &Catalog, cx: &Cx) -> Option<Bytes> {
        let EntryKey::Check(id) = key else { return None };
        let record = match self.shown_check(id) {
            Some(check) => self.published_check(id, check, catalog, cx),
            None => self.registrations.listener_check(id).or_else(|| self.drain_check(id, cx))?,
        };
        Some(Bytes::from(record::encode(&Entry::Check(record))))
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
    fn published_check(&self, id: &CheckId, check: &LocalCheck, catalog: &Catalog, cx: &Cx) -> CheckRecord {
        let mut record = check_record(id, check);
        record.status = self.registrations.damping.told(id, check.status);
        // Only a critical check needs its removal delay.
        if record.status != CheckStatus::Critical {
            record.extensions.clear();
        }
        if let Some((_, _, Entry::Check(known))) = catalog.entry(cx.own.key(), &EntryKey::Check(id.clone()))
            && known.status == record.status
            && (known.status == CheckStatus::Passing
                || !known.output.is_empty()
                || self.registrations.outdated_outputs.is_resumed(id))
        {
            record.output = known.output;
        }
        record
    }
}

/// The signature exists only here, so no saved registration keeps one from a former key or address.
fn signed_entries(service: &ServiceRecord, cx: &Cx) -> Split {
    match cx.config.protection().signer_for(service.name.as_str()) {
        Some(key) => split(&signature::sign(service, cx.own.key(), cx.own.addr().ip(), key), &cx.config),
        None => split(service, &cx.config),
    }
}

/// Splits a service into entries that other agents accept. A stored service that does not fit, because
/// the limit was different then, is written whole: agents with that limit accept it.
pub(super) fn split(service: &ServiceRecord, config: &Config) -> Split {
    Split::new(service, config.max_record_bytes).unwrap_or_else(|_| Split::whole(service))
}

fn excerpt(output: &str) -> String {
    shorten_output(&without_passwords(output), OUTPUT_BYTES_SPREAD)
}

pub(super) fn check_record(id: &CheckId, check: &LocalCheck) -> CheckRecord {
    let d = &check.definition;
    let shown = |text: &str| without_passwords(text).into_owned();
    let mut record = CheckRecord {
        id: id.clone(),
        name: shown(&d.name),
        service_id: d.service_id.clone(),
        status: check.status,
        notes: shown(&d.notes),
        output: excerpt(shareable_output(&check.output, check.status)),
        kind: d.kind.as_str().to_owned(),
        interval: d.interval.clone(),
        timeout: d.timeout.clone(),
        extensions: Extensions::new(),
    };
    if let Some(delay) = d.deregister_critical_after {
        record.set_removal_delay(delay);
    }
    record
}
