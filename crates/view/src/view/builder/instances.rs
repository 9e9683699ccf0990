//! Updates service instances: their places in the tables, the tags of their service, and the index of the
//! list of services.

use super::ViewBuilder;
use crate::model::{Health, NodeKey, PackedService, ServiceName};
use crate::view::events::{EventName, ReplacedRecord};
use crate::view::gone::RemovalMark;
use crate::view::keyed::Checks;
use crate::view::log::ChangeKind;
use crate::view::table::{Check, Folded, Instance, Service, fold};
use crate::view::touched::Touched;
use std::sync::Arc;

impl ViewBuilder {
    /// Adds or updates an instance of a node that the catalog shows.
    pub(super) fn refresh_instance(&mut self, key: NodeKey, name: &Folded, record: PackedService) {
        let shown = self.next.nodes.get(&**name).and_then(|node| node.instances.get(record.id())).cloned();
        match shown {
            None => self.add_instance(key, name, record),
            Some(shown) if shown.record == record => {}
            Some(shown) if fold(shown.record.name()) == fold(record.name()) => {
                self.change_instance(name, &shown, record);
            }
            Some(shown) => {
                self.remove_instance(key, name, &shown, EventName::InstanceDeregistered);
                self.add_instance(key, name, record);
            }
        }
    }

    fn add_instance(&mut self, key: NodeKey, name: &Folded, record: PackedService) {
        let stamp = self.stamp();
        let mut checks = Checks::new();
        if let Some(owner) = self.owners.get_mut(&key) {
            for record in owner.checks.take_waiting(Some(record.id())) {
                checks.insert(Check { record, create_index: stamp, modify_index: stamp });
            }
        }
        checks.values().for_each(|check| self.track_status(name, &check.record, None));
        self.next.instances += 1;
        self.next.checks += checks.len();
        if !checks.is_empty() {
            self.next.checks_index = stamp;
        }
        let folded = fold(record.name());
        if !self.next.services.contains_key(&*folded) {
            let mark = self.next.services_gone.take(&folded);
            let service = Service::new(service_name(&record), mark.sequence);
            self.next.services.insert(folded.clone(), Arc::new(service));
        }
        let node = self.next.nodes.get(&**name).expect("instances are added to shown nodes");
        let node = Arc::clone(&node.folded);
        let instance = Arc::new(Instance { record, node, checks, create_index: stamp, modify_index: stamp });
        self.note_addition(key, &instance);
        self.store_on_node(name, &instance, stamp);
        self.edit_service(&folded, |service| {
            service.put(&instance, stamp);
            service.count(&instance.record);
            update_spelling(service);
        });
        self.next.services_index = stamp;
        self.next.catalog_index = stamp;
        self.log_instance(
            name,
            folded.clone(),
            |health| ChangeKind::InstanceAdded(Arc::clone(&instance), health),
            &instance,
        );
        // Watchers get the same events whether a check arrives before or after its instance.
        for check in instance.checks.values() {
            let kind = |health| ChangeKind::CheckChanged { check: check.clone(), previous: None, health };
            self.log_instance(name, folded.clone(), kind, &instance);
        }
    }

    fn change_instance(&mut self, name: &Folded, shown: &Arc<Instance>, record: PackedService) {
        let stamp = self.stamp();
        let folded = fold(record.name());
        let instance = Arc::new(Instance { record, modify_index: stamp, ..(**shown).clone() });
        self.store_on_node(name, &instance, stamp);
        self.edit_service(&folded, |service| {
            service.put(&instance, stamp);
            service.count(&instance.record);
            service.discount(&shown.record);
            update_spelling(service);
        });
        self.next.services_index = stamp;
        self.next.catalog_index = stamp;
        // Answers about checks contain the tags of their service.
        if !instance.checks.is_empty() {
            self.next.checks_index = stamp;
        }
        let position = self.observations.len();
        self.log_instance(
            name,
            folded,
            |health| ChangeKind::InstanceChanged(Arc::clone(&instance), health),
            &instance,
        );
        self.note_replaced(position, ReplacedRecord::Instance(shown.record.clone()));
    }

    /// Removes an instance. Its checks are kept, in case it returns.
    pub(super) fn remove_instance(
        &mut self,
        key: NodeKey,
        name: &Folded,
        shown: &Arc<Instance>,
        event: EventName,
    ) {
        let stamp = self.stamp();
        let folded = fold(shown.record.name());
        let id = shown.record.id();
        if let Some(owner) = self.owners.get_mut(&key) {
            let own = shown.checks.values().filter(|check| !check.is_veto());
            own.for_each(|check| owner.checks.set_waiting(&check.record));
        }
        self.note_removal(&folded, shown);
        if let Some(node) = self.next.nodes.get(&**name).map(|node| node.record.name.clone()) {
            self.log(&node, Some(folded.clone()), event, ChangeKind::InstanceRemoved(Arc::clone(shown)));
        }
        self.edit_node(name, |node| {
            node.instances.remove(id);
            node.index = stamp;
        });
        shown.checks.values().for_each(|check| self.untrack_status(name, &check.record));
        self.next.instances -= 1;
        self.next.checks -= shown.checks.len();
        if !shown.checks.is_empty() {
            self.next.checks_index = stamp;
        }
        self.next.catalog_index = stamp;
        let (empty, sequence) = self.edit_service(&folded, |service| {
            service.instances.remove((name, id));
            service.index = stamp;
            service.discount(&shown.record);
            update_spelling(service);
            (service.instances.is_empty(), service.sequence)
        });
        if empty {
            self.next.services.remove(&*folded);
            if self.next.services_gone.put(folded, RemovalMark { index: stamp, sequence }) {
                self.touched.insert(Touched::Absent);
            }
        }
        self.next.services_index = stamp;
    }

    /// Stores an instance in the tables of its node and its service.
    pub(super) fn store_instance(
        &mut self,
        name: &Folded,
        folded: &Folded,
        instance: &Arc<Instance>,
        stamp: u64,
    ) {
        self.store_on_node(name, instance, stamp);
        self.edit_service(folded, |service| service.put(instance, stamp));
    }

    fn store_on_node(&mut self, name: &Folded, instance: &Arc<Instance>, stamp: u64) {
        self.edit_node(name, |node| {
            node.instances.insert(Arc::clone(instance));
            node.index = stamp;
        });
    }

    pub(super) fn edit_service<T>(&mut self, folded: &Folded, edit: impl FnOnce(&mut Service) -> T) -> T {
        self.touched.insert(Touched::Service(folded.clone()));
        let service = self.next.services.get_mut(folded).expect("only shown services are edited");
        edit(Arc::make_mut(service))
    }

    pub(super) fn log_instance(
        &mut self,
        name: &Folded,
        folded: Folded,
        kind: impl FnOnce(Health) -> ChangeKind,
        instance: &Instance,
    ) {
        let Some(node) = self.next.nodes.get(&**name) else { return };
        let kind = kind(node.instance_health(instance));
        let node = node.record.name.clone();
        self.log(&node, Some(folded), EventName::of_kind(&kind), kind);
    }
}

/// Gives the service the spelling of its first instance.
fn update_spelling(service: &mut Service) {
    if let Some(first) = service.instances.values().next()
        && first.record.name() != service.name.as_str()
    {
        service.name = service_name(&first.record);
    }
}

fn service_name(record: &PackedService) -> ServiceName {
    ServiceName::new(record.name()).expect("it was packed from a record")
}
