//! The node's pods, the cluster's Services, and which of them select which pod.
//!
//! Each change returns whether it can affect this node's instances. That costs one pass over the node's pods, so the
//! Services of other teams cost next to nothing.

use super::objects::{KubeService, ObjectKey, ObjectTable, Pod};
use std::collections::{BTreeMap, BTreeSet};

/// A change of the objects of one kind.
#[derive(Debug)]
pub(super) enum ObjectChange<T> {
    /// All objects of a namespace, or of all namespaces.
    Listed(Option<String>, ObjectTable<T>),
    /// `None` deletes it.
    Put(ObjectKey, Option<T>),
}

#[derive(Debug, Default)]
pub(super) struct Inventory {
    pods: ObjectTable<Pod>,
    services: ObjectTable<KubeService>,
    /// The names of the Services that select each pod.
    selections: BTreeMap<ObjectKey, BTreeSet<String>>,
}

impl Inventory {
    pub(super) const fn pods(&self) -> &ObjectTable<Pod> {
        &self.pods
    }

    pub(super) fn len(&self) -> usize {
        self.pods.len() + self.services.len()
    }

    /// The Services that select a pod, with their names, the oldest first.
    pub(super) fn selecting(&self, pod: &ObjectKey) -> Vec<(&str, &KubeService)> {
        let names = self.selections.get(pod).into_iter().flatten();
        let mut found: Vec<_> =
            names.map(|name| (name.as_str(), &self.services[&(pod.0.clone(), name.clone())])).collect();
        found.sort_by_key(|(_, service)| service.created);
        found
    }

    /// The Services with a selector whose [`default_name`] is `name`.
    pub(super) fn named<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a KubeService)> {
        let splits = name.match_indices('-').map(|(at, _)| (&name[..at], &name[at + 1..]));
        let keys = splits.filter(|(namespace, _)| *namespace != "default").chain([("default", name)]);
        keys.filter_map(|(namespace, name)| {
            self.services.get_key_value(&(namespace.to_owned(), name.to_owned()))
        })
        .filter(|(_, service)| service.has_selector())
    }

    pub(super) fn change_pods(&mut self, change: ObjectChange<Pod>) -> bool {
        match change {
            ObjectChange::Listed(namespace, pods) => {
                replace(&mut self.pods, namespace.as_deref(), pods);
                self.select_all();
            }
            ObjectChange::Put(key, None) => {
                self.selections.remove(&key);
                return self.pods.remove(&key).is_some();
            }
            ObjectChange::Put(key, Some(pod)) => {
                match self.pods.get(&key) {
                    Some(known) if *known == pod => return false,
                    Some(known) if known.labels == pod.labels => {}
                    _ => drop(self.selections.insert(key.clone(), self.select(&key.0, &pod))),
                }
                self.pods.insert(key, pod);
            }
        }
        true
    }

    /// `names` are those for which the last plan has called [`Self::named`].
    pub(super) fn change_services(
        &mut self,
        change: ObjectChange<KubeService>,
        names: &BTreeSet<String>,
    ) -> bool {
        let (key, service) = match change {
            ObjectChange::Listed(namespace, services) => {
                replace(&mut self.services, namespace.as_deref(), services);
                self.select_all();
                return true;
            }
            ObjectChange::Put(key, service) if self.services.get(&key) == service.as_ref() => return false,
            ObjectChange::Put(key, service) => (key, service),
        };
        let mut matters = names.contains(&default_name(&key.0, &key.1));
        let has_same_pods =
            service.as_ref().zip(self.services.get(&key)).is_some_and(|(new, old)| new.selects_like(old));
        // Both tables have the same keys.
        let selections = self.selections.range_mut((key.0.clone(), String::new())..);
        for ((_, pod), (_, selection)) in in_namespace(&self.pods, &key.0).zip(selections) {
            matters |= selection.contains(&key.1);
            if has_same_pods {
                continue;
            }
            if service.as_ref().is_some_and(|service| service.selects(pod)) {
                matters |= selection.insert(key.1.clone());
            } else {
                selection.remove(&key.1);
            }
        }
        match service {
            Some(service) => self.services.insert(key, service),
            None => self.services.remove(&key),
        };
        matters
    }

    fn select(&self, namespace: &str, pod: &Pod) -> BTreeSet<String> {
        let selecting = in_namespace(&self.services, namespace).filter(|(_, service)| service.selects(pod));
        selecting.map(|((_, name), _)| name.clone()).collect()
    }

    fn select_all(&mut self) {
        self.selections =
            self.pods.iter().map(|(key, pod)| (key.clone(), self.select(&key.0, pod))).collect();
    }
}

/// The name of a service without an annotation. The same name in two namespaces is often production and a test.
pub(super) fn default_name(namespace: &str, name: &str) -> String {
    if namespace == "default" { name.to_owned() } else { format!("{namespace}-{name}") }
}

fn in_namespace<'a, T>(
    table: &'a ObjectTable<T>,
    namespace: &'a str,
) -> impl Iterator<Item = (&'a ObjectKey, &'a T)> {
    table.range((namespace.to_owned(), String::new())..).take_while(move |(key, _)| key.0 == namespace)
}

fn replace<T>(table: &mut ObjectTable<T>, namespace: Option<&str>, mut objects: ObjectTable<T>) {
    table.retain(|key, _| namespace.is_some_and(|namespace| key.0 != namespace));
    table.append(&mut objects);
}
