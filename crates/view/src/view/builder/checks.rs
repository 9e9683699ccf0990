//! Updates the checks of nodes and instances, and decides which changes are visible.

use super::ViewBuilder;
use crate::model::{CheckStatus, CheckText, Health, PackedCheck};
use crate::view::events::ReplacedRecord;
use crate::view::log::ChangeKind;
use crate::view::table::{Check, Folded, Node, fold};
use std::sync::Arc;

/// A change of the checks of a node or an instance.
enum Edit<'a> {
    Put(&'a Check),
    Remove(&'a str),
}

impl ViewBuilder {
    /// Shows a check. Returns `false` if its instance is unknown.
    pub(super) fn show_check(&mut self, name: &Folded, record: PackedCheck) -> bool {
        let node = self.next.nodes.get(&**name).expect("only checks of shown nodes are put");
        let known = match record.service_id() {
            None => node.checks.get(record.id()).cloned(),
            Some(service) => match node.instances.get(service) {
                Some(instance) => instance.checks.get(record.id()).cloned(),
                None => return false,
            },
        };
        if known.as_ref().is_some_and(|known| known.record == record) {
            return true;
        }
        let quiet = known.as_ref().is_some_and(|known| differs_in_output_only(&known.record, &record));
        let index = if quiet { 0 } else { self.stamp() };
        let check = Check {
            create_index: known.as_ref().map_or(index, |known| known.create_index),
            modify_index: known.as_ref().filter(|_| quiet).map_or(index, |known| known.modify_index),
            record,
        };
        if known.is_none() {
            self.next.checks += 1;
        }
        self.dirty = true;
        let had_no_output = known.as_ref().is_some_and(|known| known.record.read().output.is_empty());
        if quiet && had_no_output && check.record.status() != CheckStatus::Passing {
            self.observe_first_output(name, &check.record);
        }
        let previous = known.as_ref().map(|known| known.record.status());
        if check.has_expired() && previous.is_some_and(|status| status != CheckStatus::Critical) {
            self.note_expiry(name, check.record.service_id());
        }
        let redefined = known.filter(|known| is_redefined(&known.record, &check.record));
        let mut replaced = redefined.map(|known| ReplacedRecord::Check(known.record));
        // The log names only the new status then.
        if previous != Some(check.record.status())
            && let Some(replaced) = replaced.take()
        {
            self.observe_redefinition(Some(name), &check.record, replaced);
        }
        let position = self.observations.len();
        self.track_status(name, &check.record, previous);
        self.edit_check(name, check.record.service_id(), quiet, &Edit::Put(&check), |health| {
            ChangeKind::CheckChanged { check: check.clone(), previous, health }
        });
        if let Some(replaced) = replaced {
            self.note_replaced(position, replaced);
        }
        true
    }

    pub(super) fn remove_check(&mut self, name: &Folded, record: &PackedCheck) {
        let node = self.next.nodes.get(&**name).expect("only checks of shown nodes are removed");
        let shown = match record.service_id() {
            None => node.checks.get(record.id()),
            Some(service) => node.instances.get(service).and_then(|i| i.checks.get(record.id())),
        };
        let Some(check) = shown.cloned() else { return };
        self.untrack_status(name, record);
        self.next.checks -= 1;
        self.edit_check(name, record.service_id(), false, &Edit::Remove(record.id()), |health| {
            ChangeKind::CheckRemoved { check: check.clone(), health }
        });
    }

    /// Edits the checks of a node (if `service` is `None`) or of one of its instances. A quiet edit only changes an
    /// output: it raises no index and is not logged.
    fn edit_check(
        &mut self,
        name: &Folded,
        service: Option<&str>,
        quiet: bool,
        edit: &Edit<'_>,
        kind: impl FnOnce(Health) -> ChangeKind,
    ) {
        let Some(id) = service else {
            let edit = |node: &mut Node| match edit {
                Edit::Put(check) => node.checks.insert((*check).clone()),
                Edit::Remove(id) => node.checks.remove(id),
            };
            if quiet {
                self.edit_node(name, edit);
                self.next.outputs_revision += 1;
                let revision = self.next.outputs_revision;
                self.edit_services_of(name, |service| service.outputs_revision = revision);
            } else {
                self.edit_node_checks(name, edit, kind);
            }
            return;
        };
        let node = self.next.nodes.get(&**name).expect("only checks of shown nodes are edited");
        let Some(shown) = node.instances.get(id) else { return };
        let mut instance = (**shown).clone();
        match edit {
            Edit::Put(check) => instance.checks.insert((*check).clone()),
            Edit::Remove(id) => instance.checks.remove(id),
        }
        let instance = Arc::new(instance);
        let folded = fold(instance.record.name());
        if quiet {
            let (index, at_service) = (node.index, self.next.services.get(&*folded).map_or(0, |s| s.index));
            self.store_instance(name, &folded, &instance, index);
            self.next.outputs_revision += 1;
            let revision = self.next.outputs_revision;
            self.edit_service(&folded, |service| {
                (service.index, service.outputs_revision) = (at_service, revision);
            });
            return;
        }
        let stamp = self.stamp();
        self.store_instance(name, &folded, &instance, stamp);
        self.next.checks_index = stamp;
        self.log_instance(name, folded, kind, &instance);
    }
}

/// Whether only the output differs. Such a change does not wake waiting readers.
fn differs_in_output_only(a: &PackedCheck, b: &PackedCheck) -> bool {
    a.status() == b.status() && !is_redefined(a, b)
}

/// Whether more differs than the result.
fn is_redefined(a: &PackedCheck, b: &PackedCheck) -> bool {
    CheckText { output: "", status: b.status(), ..a.read() } != CheckText { output: "", ..b.read() }
}
