//! A reference model of one host: what its operator last registered, in simple maps.
//!
//! The model was written independently of the core's implementation, so that a mistake in one shows as a
//! difference. It is compared with the entries that the host's own agent shows for itself. The oracle then
//! compares all other agents with the owner.

use crate::core::local::{NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};
use crate::core::{Agent, ServiceState};
use crate::model::{
    CheckDefinition, CheckId, CheckKind, CheckStatus, Entry, EntryKey, FileDefinitions, InstanceId, Instant,
    LocalCommand, ServiceDefinition, ServiceRecord, ValueKey,
};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The id of the instance of a host's [application](crate::world::applications), which this model skips.
pub(crate) const APPLICATION_ID: &str = "simulated-application";

#[derive(Debug, Clone)]
struct ReferenceCheck {
    service: Option<InstanceId>,
    status: CheckStatus,
    time_to_live: Option<Duration>,
    initial_status: CheckStatus,
    survives_reboot: bool,
    /// Virtual time at which the check turns critical unless a heartbeat arrives.
    expires: Option<Instant>,
    deregister_after: Option<Duration>,
    critical_since: Option<Instant>,
    /// How often its status became worse.
    falls: u32,
    /// When its status last changed.
    changed: Instant,
}

/// A check that falls more often than this keeps changing: its agent may announce it as worse than it is.
const UNDAMPED_FALLS_MAX: u32 = 3;
/// How long after the last status change the agent may do so.
const DAMPED_FOR: Duration = Duration::from_secs(61);

impl ReferenceCheck {
    fn becomes(&mut self, status: CheckStatus, now: Instant) {
        if status != self.status {
            self.falls += u32::from(status > self.status);
            self.changed = now;
            self.status = status;
        }
    }

    fn may_be_announced_as(&self, status: CheckStatus, now: Instant) -> bool {
        let keeps_changing = self.falls > UNDAMPED_FALLS_MAX && now <= self.changed + DAMPED_FOR;
        status == self.status || status > self.status && keeps_changing
    }
}

/// What the checks of an instance say, those of its node included.
pub(crate) struct ReferenceHealth {
    pub(crate) passes: bool,
    /// A check keeps changing, so its agent may announce it as worse than it is.
    pub(crate) flaps: bool,
    /// It has a check besides those of maintenance.
    pub(crate) is_checked: bool,
}

/// The registrations of one host.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reference {
    services: BTreeMap<InstanceId, ServiceRecord>,
    /// Instances whose texts agents refuse. They are published, but shown nowhere.
    hidden: BTreeSet<InstanceId>,
    /// Instances that definition files define.
    from_files: BTreeSet<InstanceId>,
    checks: BTreeMap<CheckId, ReferenceCheck>,
    tags: BTreeMap<String, String>,
    values: BTreeMap<ValueKey, Bytes>,
}

impl Reference {
    /// Publishes a value that the agent has accepted, or deletes it.
    pub(crate) fn put_value(&mut self, key: &ValueKey, value: Option<Bytes>) {
        match value {
            Some(value) => self.values.insert(key.clone(), value),
            None => self.values.remove(key),
        };
    }

    /// The published values.
    pub(crate) fn values(&self) -> impl Iterator<Item = (&ValueKey, &Bytes)> {
        self.values.iter()
    }

    pub(crate) fn set_tags(&mut self, tags: BTreeMap<String, String>) {
        self.tags = tags;
    }

    /// The registered instances.
    pub(crate) fn services(&self) -> impl ExactSizeIterator<Item = &ServiceRecord> {
        self.services.values()
    }

    /// The registered instances, with what their checks say.
    pub(crate) fn health(&self, now: Instant) -> impl Iterator<Item = (&ServiceRecord, ReferenceHealth)> {
        self.services.values().map(move |service| {
            let of = |check: &&ReferenceCheck| check.service.as_ref().is_none_or(|id| *id == service.id);
            let checks = || self.checks.values().filter(of);
            let health = ReferenceHealth {
                passes: checks().all(|check| check.status == CheckStatus::Passing),
                flaps: checks().any(|check| check.may_be_announced_as(CheckStatus::Critical, now)),
                is_checked: checks().any(|check| check.time_to_live.is_some()),
            };
            (service, health)
        })
    }

    /// The TTL checks with their current status.
    pub(crate) fn heartbeats(&self) -> impl Iterator<Item = (&CheckId, CheckStatus)> {
        self.checks.iter().filter(|(_, c)| c.time_to_live.is_some()).map(|(id, c)| (id, c.status))
    }

    /// Removes every registration, because the disk was lost.
    pub(crate) fn lose_registrations(&mut self) {
        self.services.clear();
        self.hidden.clear();
        self.from_files.clear();
        self.checks.clear();
    }

    /// A new process started. It has no values, and all time limits start again.
    pub(crate) fn restarted(&mut self, now: Instant) {
        self.values.clear();
        for check in self.checks.values_mut() {
            if check.expires.is_some() {
                check.expires = check.time_to_live.map(|ttl| now + ttl);
            }
            check.critical_since = check.critical_since.map(|_| now);
        }
    }

    /// The host has booted, which invalidates results. Returns the heartbeats that report the same results again.
    pub(crate) fn rebooted(&mut self, now: Instant) -> Vec<LocalCommand> {
        let mut heartbeats = Vec::new();
        for (id, check) in self.checks.iter_mut().filter(|(_, check)| !check.survives_reboot) {
            let status = std::mem::replace(&mut check.status, CheckStatus::Critical);
            if let Some(ttl) = check.time_to_live.filter(|_| status != CheckStatus::Critical) {
                check.expires = Some(now + ttl);
                heartbeats.push(LocalCommand::UpdateCheck { id: id.clone(), status, output: String::new() });
            }
        }
        heartbeats
    }

    /// Applies a command that the agent has accepted.
    pub(crate) fn apply(&mut self, command: &LocalCommand, now: Instant) {
        match command {
            LocalCommand::RegisterService { definition, replace_existing_checks } => {
                let id = &definition.service.id;
                if *replace_existing_checks {
                    let named = |c: &CheckId| definition.checks.iter().any(|d| d.id == *c);
                    self.checks.retain(|check, c| {
                        c.service.as_ref() != Some(id)
                            || named(check)
                            || check.as_str().starts_with(SERVICE_MAINTENANCE_PREFIX)
                    });
                }
                for check in &definition.checks {
                    self.put_check(check, now);
                }
                self.follow_move(&definition.service, now);
                if definition.service.check_texts().is_ok() {
                    self.hidden.remove(id);
                    self.services.insert(id.clone(), definition.service.clone());
                } else {
                    self.services.remove(id);
                    self.hidden.insert(id.clone());
                }
            }
            LocalCommand::TakeFiles(files) => self.take_files(files, now),
            LocalCommand::DeregisterService(id) => self.deregister(id),
            LocalCommand::RegisterCheck(check) => self.put_check(check, now),
            LocalCommand::DeregisterCheck(id) => {
                self.checks.remove(id);
            }
            LocalCommand::UpdateCheck { id, status, .. } => {
                if let Some(check) = self.checks.get_mut(id) {
                    check.becomes(*status, now);
                    check.expires = check.time_to_live.map(|ttl| now + ttl);
                    let critical = *status == CheckStatus::Critical;
                    check.critical_since = critical.then(|| check.critical_since.unwrap_or(now));
                }
            }
            LocalCommand::ServiceMaintenance { id, enable, .. } => {
                self.maintenance(
                    &format!("{SERVICE_MAINTENANCE_PREFIX}{id}"),
                    Some(id.clone()),
                    *enable,
                    now,
                );
            }
            LocalCommand::NodeMaintenance { enable, .. } => {
                self.maintenance(NODE_MAINTENANCE, None, *enable, now);
            }
        }
    }

    /// Applies the passing of time: TTL checks without a heartbeat turn critical, and instances that have
    /// been critical for too long are deregistered.
    pub(crate) fn expire(&mut self, now: Instant) {
        for check in self.checks.values_mut() {
            if let Some(at) = check.expires.filter(|at| *at <= now) {
                check.expires = None;
                check.becomes(CheckStatus::Critical, at);
                check.critical_since.get_or_insert(at);
            }
        }
        let over = |c: &ReferenceCheck| Some(c.critical_since? + c.deregister_after? <= now);
        let gone: Vec<InstanceId> = self
            .checks
            .values()
            .filter(|c| over(c) == Some(true))
            .filter_map(|c| c.service.clone())
            .collect();
        for id in gone {
            self.deregister(&id);
        }
    }

    /// Applies all definition files of the host. They define instances with their checks, and no others.
    fn take_files(&mut self, files: &FileDefinitions, now: Instant) {
        let ids: BTreeSet<InstanceId> = files.services.iter().map(|it| it.service.id.clone()).collect();
        for id in std::mem::replace(&mut self.from_files, ids.clone()) {
            if !ids.contains(&id) {
                self.deregister(&id);
            }
        }
        for ServiceDefinition { service, checks } in &files.services {
            self.follow_move(service, now);
            self.services.insert(service.id.clone(), service.clone());
            for check in checks {
                if !self.checks.contains_key(&check.id) {
                    self.put_check(check, now);
                }
            }
        }
    }

    /// The checks of an instance that gets another address or port are no better than new ones.
    fn follow_move(&mut self, new: &ServiceRecord, now: Instant) {
        if self.services.get(&new.id).is_none_or(|old| {
            old.port == new.port && old.address == new.address && old.socket_path == new.socket_path
        }) {
            return;
        }
        for check in self.checks.values_mut() {
            if check.service.as_ref() == Some(&new.id) && check.status < check.initial_status {
                check.becomes(check.initial_status, now);
                check.expires = check.time_to_live.map(|ttl| now + ttl);
            }
        }
    }

    fn put_check(&mut self, definition: &CheckDefinition, now: Instant) {
        let time_to_live = match definition.kind {
            CheckKind::Ttl { ttl } => Some(ttl),
            CheckKind::Maintenance | CheckKind::ActiveCheck(_) | CheckKind::Alias(_) => None,
        };
        let known = self.checks.get(&definition.id);
        let status = known.map_or(definition.initial_status.unwrap_or(CheckStatus::Critical), |c| c.status);
        let check = ReferenceCheck {
            service: definition.service_id.clone(),
            status,
            time_to_live,
            initial_status: definition.initial_status.unwrap_or(CheckStatus::Critical),
            survives_reboot: time_to_live.is_some()
                && definition.service_id.is_none()
                && definition.initial_status == Some(CheckStatus::Passing),
            expires: time_to_live.map(|ttl| now + ttl),
            deregister_after: definition.deregister_critical_after,
            // The time starts with the first status report after the registration.
            critical_since: None,
            falls: known.map_or(0, |c| c.falls),
            changed: known.map_or(now, |c| c.changed),
        };
        self.checks.insert(definition.id.clone(), check);
    }

    fn deregister(&mut self, id: &InstanceId) {
        self.services.remove(id);
        self.hidden.remove(id);
        self.checks.retain(|_, c| c.service.as_ref() != Some(id));
    }

    fn maintenance(&mut self, id: &str, service: Option<InstanceId>, enable: bool, now: Instant) {
        let id = CheckId::new(id).expect("a maintenance check id is a prefix and a valid instance id");
        if enable {
            let check = ReferenceCheck {
                initial_status: CheckStatus::Critical,
                survives_reboot: false,
                service,
                status: CheckStatus::Critical,
                time_to_live: None,
                expires: None,
                deregister_after: None,
                critical_since: Some(now),
                falls: 0,
                changed: now,
            };
            self.checks.insert(id, check);
        } else {
            self.checks.remove(&id);
        }
    }

    /// Compares the agent's entries for its own node with this model. The error describes the first
    /// difference.
    pub(crate) fn compare(&self, agent: &Agent, now: Instant) -> Result<(), String> {
        let own = agent.identity().name.key();
        let (mut services, mut checks, mut values) = (0, 0, BTreeMap::new());
        for key in agent.entry_keys(own) {
            match key {
                EntryKey::Service(id) if id.as_str() == APPLICATION_ID => {}
                EntryKey::Check(id) if id.as_str().contains(APPLICATION_ID) => {}
                EntryKey::Service(_) => services += 1,
                EntryKey::Check(_) => checks += 1,
                EntryKey::Node => {}
                EntryKey::Other(..) => {
                    let value = agent.value(own, &key);
                    values.extend(value.map(|(key, _, _, bytes)| (key, Bytes::copy_from_slice(bytes))));
                }
            }
        }
        if values != self.values {
            let keys = |values: &BTreeMap<ValueKey, Bytes>| values.keys().cloned().collect::<Vec<_>>();
            return Err(format!("shows its values {:?}: expected {:?}", keys(&values), keys(&self.values)));
        }
        let expected = self.services.len() + self.hidden.len();
        if (services, checks) != (expected, self.checks.len()) {
            return Err(format!(
                "shows {services} services and {checks} checks of its own: expected {expected} and {}",
                self.checks.len()
            ));
        }
        self.services.keys().try_for_each(|id| self.compare_service(agent, id))?;
        self.checks.keys().try_for_each(|id| self.compare_check(agent, id, now))?;
        match agent.entry(own, &EntryKey::Node) {
            Some((_, _, Entry::Node(shown))) if shown.tags == self.tags => Ok(()),
            shown => Err(format!("shows itself as {shown:?}: expected tags {:?}", self.tags)),
        }
    }

    /// Like [`Self::compare`], but only for the services and checks that `command` names.
    pub(crate) fn compare_touched(
        &self,
        agent: &Agent,
        command: &LocalCommand,
        now: Instant,
    ) -> Result<(), String> {
        match command {
            LocalCommand::RegisterService { definition, .. } => {
                self.compare_service(agent, &definition.service.id)?;
                definition.checks.iter().try_for_each(|check| self.compare_check(agent, &check.id, now))
            }
            LocalCommand::DeregisterService(id) => self.compare_service(agent, id),
            LocalCommand::RegisterCheck(check) => self.compare_check(agent, &check.id, now),
            LocalCommand::DeregisterCheck(id) | LocalCommand::UpdateCheck { id, .. } => {
                self.compare_check(agent, id, now)
            }
            LocalCommand::TakeFiles(_)
            | LocalCommand::ServiceMaintenance { .. }
            | LocalCommand::NodeMaintenance { .. } => self.compare(agent, now),
        }
    }

    fn compare_service(&self, agent: &Agent, id: &InstanceId) -> Result<(), String> {
        let shown = agent.service(agent.identity().name.key(), id);
        match (&shown, self.services.get(id)) {
            (ServiceState::Absent, None) => Ok(()),
            (ServiceState::Whole(shown), Some(service)) if shown.unpack() == *service => Ok(()),
            (_, service) => Err(format!("shows its service {id} as {shown:?}: expected {service:?}")),
        }
    }

    fn compare_check(&self, agent: &Agent, id: &CheckId, now: Instant) -> Result<(), String> {
        let shown = agent.entry(agent.identity().name.key(), &EntryKey::Check(id.clone()));
        match (shown, self.checks.get(id)) {
            (None, None) => Ok(()),
            (Some((_, _, Entry::Check(shown))), Some(check))
                if check.may_be_announced_as(shown.status, now) && shown.service_id == check.service =>
            {
                Ok(())
            }
            (shown, check) => {
                Err(format!("shows its check {id} as {shown:?}: expected {:?}", check.map(|c| c.status)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::service;

    fn register(id: &str, ttl: Duration, deregister_after: Option<Duration>) -> LocalCommand {
        let mut definition = service(id, "web");
        definition.checks[0].kind = CheckKind::Ttl { ttl };
        definition.checks[0].deregister_critical_after = deregister_after;
        LocalCommand::RegisterService { definition: Box::new(definition), replace_existing_checks: false }
    }

    fn at(secs: u64) -> Instant {
        Instant::START + Duration::from_secs(secs)
    }

    #[test]
    fn missing_heartbeats_turn_a_check_critical_and_then_deregister_the_instance() {
        let secs = Duration::from_secs;
        let mut r = Reference::default();
        r.apply(&register("a", secs(10), Some(secs(60))), at(0));
        let status = |r: &Reference| r.heartbeats().next().map(|(_, status)| status);
        r.expire(at(9));
        assert_eq!(status(&r), Some(CheckStatus::Passing));
        r.expire(at(10));
        assert_eq!(status(&r), Some(CheckStatus::Critical));
        r.expire(at(69));
        assert_eq!(r.services().len(), 1);
        r.expire(at(70));
        assert_eq!((r.services().len(), status(&r)), (0, None));
    }

    #[test]
    fn restart_gives_ttl_checks_their_full_time_again() {
        let mut r = Reference::default();
        r.apply(&register("a", Duration::from_secs(10), None), at(0));
        r.restarted(at(9));
        r.expire(at(18));
        assert!(r.heartbeats().all(|(_, status)| status == CheckStatus::Passing));
        r.lose_registrations();
        assert_eq!(r.services().len(), 0);
    }
}
