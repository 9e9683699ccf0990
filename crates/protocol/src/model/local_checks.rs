use super::{CheckId, CheckStatus, InstanceId, Instant, LocalCheck};
use imbl::{OrdMap, OrdSet};
use std::ops::Deref;
use std::sync::Arc;

/// The checks of one host by id, with indexes by instance and by next deadline. Dereferences to the map by
/// id. Only its own methods change it, since they update the indexes as well. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalChecks {
    table: OrdMap<CheckId, Arc<LocalCheck>>,
    by_deadline: OrdSet<(Instant, CheckId)>,
    by_owner: OrdMap<Option<InstanceId>, OrdSet<CheckId>>,
    /// Instances that other nodes do not see until their checks pass; see [`Self::suspend`].
    suspended: OrdSet<InstanceId>,
}

impl Deref for LocalChecks {
    type Target = OrdMap<CheckId, Arc<LocalCheck>>;

    fn deref(&self) -> &Self::Target {
        &self.table
    }
}

impl LocalChecks {
    /// Adds a check, or replaces the one with the same id.
    pub fn put(&mut self, check: LocalCheck) {
        let id = check.definition.id.clone();
        let owner = check.definition.service_id.clone();
        let old = self.table.get(&id).cloned();
        if old.as_ref().is_none_or(|old| old.definition.service_id != owner) {
            self.remove(&id);
            self.by_owner.entry(owner.clone()).or_default().insert(id.clone());
        } else if let Some(at) = old.and_then(|old| self.deadline_of(&old)) {
            self.by_deadline.remove(&(at, id.clone()));
        }
        if let Some(at) = self.deadline_of(&check) {
            self.by_deadline.insert((at, id.clone()));
        }
        self.table.insert(id, Arc::new(check));
        self.resume(owner.as_ref());
    }

    /// Removes and returns a check.
    pub fn remove(&mut self, id: &CheckId) -> Option<Arc<LocalCheck>> {
        let old = self.table.get(id).cloned()?;
        if let Some(at) = self.deadline_of(&old) {
            self.by_deadline.remove(&(at, id.clone()));
        }
        self.table.remove(id);
        let owner = &old.definition.service_id;
        if let Some(ids) = self.by_owner.get_mut(owner) {
            ids.remove(id);
            if ids.is_empty() {
                self.by_owner.remove(owner);
            }
        }
        self.resume(owner.as_ref());
        Some(old)
    }

    /// Hides an instance from other nodes while one of the checks that can remove it is critical. Does nothing if none
    /// is.
    pub fn suspend(&mut self, instance: &InstanceId) {
        if self.demand_removal(instance) {
            self.set_suspended(instance, true);
        }
    }

    /// Ends the suspension of an instance if none of its checks requires it any more.
    fn resume(&mut self, instance: Option<&InstanceId>) {
        if let Some(instance) = instance
            && self.suspended.contains(instance)
            && !self.demand_removal(instance)
        {
            self.set_suspended(instance, false);
        }
    }

    fn demand_removal(&self, instance: &InstanceId) -> bool {
        let demands = |check: &Arc<LocalCheck>| {
            check.status == CheckStatus::Critical && check.definition.deregister_critical_after.is_some()
        };
        self.of(Some(instance)).any(demands)
    }

    fn set_suspended(&mut self, instance: &InstanceId, is_suspended: bool) {
        let checks: Vec<Arc<LocalCheck>> = self.of(Some(instance)).cloned().collect();
        let entries = |all: &Self| -> Vec<(Instant, CheckId)> {
            checks.iter().filter_map(|c| Some((all.deadline_of(c)?, c.definition.id.clone()))).collect()
        };
        entries(self).iter().for_each(|entry| drop(self.by_deadline.remove(entry)));
        if is_suspended {
            self.suspended.insert(instance.clone());
        } else {
            self.suspended.remove(instance);
        }
        self.by_deadline.extend(entries(self));
    }

    /// The suspended instances.
    pub fn suspended(&self) -> &OrdSet<InstanceId> {
        &self.suspended
    }

    /// Whether `self` is a clone of `other`, without comparing the contents.
    pub(crate) fn is_clone_of(&self, other: &Self) -> bool {
        self.table.ptr_eq(&other.table) && self.suspended.ptr_eq(&other.suspended)
    }

    /// The next time at which a check changes without a new result. A check of a suspended instance does not remove it
    /// again.
    fn deadline_of(&self, check: &LocalCheck) -> Option<Instant> {
        let is_suspended = check.definition.service_id.as_ref().is_some_and(|id| self.suspended.contains(id));
        if is_suspended { check.deadline } else { check.next_deadline() }
    }

    /// The checks of an instance, or of the node itself for `None`, in the order of their ids.
    pub fn of(&self, instance: Option<&InstanceId>) -> impl Iterator<Item = &Arc<LocalCheck>> {
        let ids = self.by_owner.get(&instance.cloned());
        ids.into_iter().flat_map(|ids| ids.iter()).filter_map(|id| self.table.get(id))
    }

    /// The check with the earliest deadline, and that deadline.
    pub(crate) fn next_due(&self) -> Option<(Instant, &Arc<LocalCheck>)> {
        let (at, id) = self.by_deadline.get_min()?;
        Some((*at, self.table.get(id)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{CheckDefinition, CheckKind, CheckStatus};
    use std::time::Duration;

    fn check(id: &str, instance: Option<&str>, deadline: Option<u64>) -> LocalCheck {
        let definition = CheckDefinition::new(
            CheckId::new(id).expect("valid"),
            instance.map(|i| InstanceId::new(i).expect("valid")),
            CheckKind::Ttl { ttl: Duration::from_secs(1) },
        );
        LocalCheck {
            definition: Arc::new(definition),
            status: CheckStatus::Passing,
            output: Arc::from(""),
            deadline: deadline.map(Instant::from_nanos),
            critical_since: None,
        }
    }

    fn ids(checks: &LocalChecks, instance: &str) -> Vec<String> {
        let instance = InstanceId::new(instance).expect("valid");
        checks.of(Some(&instance)).map(|c| c.definition.id.to_string()).collect()
    }

    #[test]
    fn indexes_of_checks_follow_every_change() {
        let mut checks = LocalChecks::default();
        checks.put(check("a", Some("web"), Some(30)));
        checks.put(check("b", Some("web"), Some(20)));
        checks.put(check("c", None, Some(40)));
        assert_eq!(ids(&checks, "web"), ["a", "b"]);
        assert_eq!(checks.of(None).count(), 1);
        assert_eq!(checks.next_due().map(|(at, _)| at.as_nanos()), Some(20));
        checks.put(check("b", Some("db"), Some(50)));
        assert_eq!((ids(&checks, "web"), ids(&checks, "db")), (vec!["a".to_owned()], vec!["b".to_owned()]));
        assert_eq!(checks.next_due().map(|(at, _)| at.as_nanos()), Some(30));
        checks.put(check("a", Some("web"), None));
        assert_eq!(checks.next_due().map(|(at, _)| at.as_nanos()), Some(40));
        for id in ["a", "b", "c"] {
            checks.remove(&CheckId::new(id).expect("valid"));
        }
        assert_eq!(checks, LocalChecks::default());
    }
}
