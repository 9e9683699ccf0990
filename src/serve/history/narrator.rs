//! Turns observations into events: drops those that say nothing new, and adds what only their context shows.

use super::authors::ChangeAuthor;
use super::difference;
use super::event::HistoryEvent;
use super::inbox::FeedItem;
use super::planned::{self, MAINTENANCE};
use crate::model::{CheckStatus, EntryKey, Health, InstanceId, MemberStatus, without_passwords};
use crate::view::{Change, ChangeKind, Check, EventName, MemberView, Observation, ReplacedRecord, View};
use nix::unistd::{Uid, User};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The table of a member arrives within this time of contact with it.
const TABLE_WITHIN_MS: u64 = 2_000;
/// A member that started within this time has nothing old to tell.
const NEW_RUN_MS: u64 = 10_000;
/// The deletions of a leaving node arrive within this time of its announcement.
const LEAVE_WITHIN_MS: u64 = 20;
const USER_NAMES_MAX: usize = 1_024;

pub(super) const DEFINITION_FILE: &str = "a definition file";

/// What the other observations of a batch say about one of them.
#[derive(Default)]
pub(super) struct BatchContext {
    /// The ID, status and time of each result of a check of this host.
    results: BTreeSet<(String, CheckStatus, u64)>,
    /// The node, the ID and the index of each registration that has checks.
    registrations: BTreeSet<(String, String, u64)>,
    /// The ID and time of each new check of a node. Such a check appears with its first result.
    node_checks: BTreeSet<(String, u64)>,
    leaves: BTreeMap<String, u64>,
    /// The nodes that were drained. One that also left is drained in neither view of the batch.
    drains: BTreeMap<String, Check>,
}

impl BatchContext {
    pub(super) fn of(items: &[FeedItem]) -> Self {
        let mut context = Self::default();
        for item in items {
            let FeedItem::Observed(Observation { event, change, reported, .. }, _) = item else { continue };
            let (node, at_ms) = (change.node.as_str(), change.at_unix_ms);
            if let (EventName::MaintenanceOn, ChangeKind::CheckChanged { check, .. }) = (*event, &change.kind)
                && change.service.is_none()
            {
                context.drains.insert(node.to_owned(), check.clone());
            }
            match &change.kind {
                ChangeKind::CheckChanged { check, .. } if reported.is_some() => {
                    context.results.insert((check.record.id().to_owned(), check.record.status(), at_ms));
                }
                ChangeKind::CheckChanged { check, previous: None, .. } if change.service.is_none() => {
                    context.node_checks.insert((check.record.id().to_owned(), at_ms));
                }
                ChangeKind::InstanceAdded(instance, _) if !instance.checks.is_empty() => {
                    context.registrations.insert((
                        node.to_owned(),
                        instance.record.id().to_owned(),
                        change.index,
                    ));
                }
                _ if *event == EventName::MemberLeft => drop(context.leaves.insert(node.to_owned(), at_ms)),
                _ => {}
            }
        }
        context
    }
}

/// The views before and after a batch.
#[derive(Clone, Copy)]
pub(super) struct ViewPair<'a> {
    pub(super) before: &'a View,
    pub(super) after: &'a View,
}

impl ViewPair<'_> {
    fn both(&self) -> [&View; 2] {
        [self.after, self.before]
    }

    pub(super) fn own_name(&self) -> &str {
        self.after.own_member().map_or("", |own| own.record.name.as_str())
    }

    /// The services on a node, in lower case.
    pub(super) fn services_on(&self, node: &str) -> Vec<String> {
        let instances =
            self.both().into_iter().filter_map(|view| view.node(node)).flat_map(|it| it.instances.values());
        let names: BTreeSet<&str> = instances.map(|instance| instance.record.name()).collect();
        names.into_iter().map(str::to_lowercase).collect()
    }

    pub(super) fn is_from_file(&self, id: &str) -> bool {
        let is_listed = |key: EntryKey| self.both().iter().any(|view| view.local().from_files.contains(&key));
        InstanceId::new(id).map(EntryKey::Service).is_ok_and(is_listed)
    }
}

#[derive(Default)]
pub(super) struct Narrator {
    /// When this agent got in touch with members that had been running without it.
    contacts: BTreeMap<String, u64>,
    /// When the last gap ended.
    resumed_ms: Option<u64>,
    users: BTreeMap<u32, String>,
    last_author: Option<(Arc<ChangeAuthor>, String)>,
}

impl Narrator {
    /// `None` if the observation is of no interest, or another one says the same.
    pub(super) fn narrate(
        &mut self,
        observation: &Observation,
        author: Option<&Arc<ChangeAuthor>>,
        context: &BatchContext,
        views: ViewPair<'_>,
    ) -> Option<HistoryEvent> {
        let change = &observation.change;
        let is_own = change.node.as_str() == views.own_name();
        let name = rename(observation, is_own, author.is_some(), context)?;
        if name == EventName::InstanceHealth && stays_in_maintenance(change, views) {
            return None;
        }
        let node = views.both().into_iter().find_map(|view| view.node(change.node.as_str()));
        let mut event =
            HistoryEvent::of_change(name, change, node.map(|it| &**it), observation.cause.as_ref());
        match difference::of_update(observation) {
            // Another observation has the part of a definition that is in the catalog.
            Some(difference) if difference.is_empty() && name == EventName::CheckUpdated => return None,
            Some(difference) => event.detail = difference,
            None => {}
        }
        // Its status alone would say that callers get it.
        if let ChangeKind::InstanceAdded(instance, _) = &change.kind
            && let Some(cause) = node.and_then(|node| views.after.verdict(node, instance).barred_by)
            && event.detail.is_empty()
        {
            event.detail = format!("not returned on this host, because {}", cause.explanation());
        }
        if is_own && name == EventName::MemberRestarted {
            super::event::REJOINED.clone_into(&mut event.reason);
            let [now, before] = views.both().map(|view| view.own_keys().first().copied());
            if let Some(key) = now
                && now != before
            {
                event.detail =
                    format!("it moved to the cluster with key {key}, and forgot its former members");
            }
        }
        if name == EventName::InstanceDeregistered
            && let Ok(key) = InstanceId::new(&event.id).map(EntryKey::Service)
            && views
                .after
                .protected_entries()
                .get(&(change.node.key(), key))
                .is_some_and(|entry| entry.is_hidden)
        {
            super::event::HIDDEN.clone_into(&mut event.reason);
        }
        if observation.crash.is_some() {
            super::event::CRASHED.clone_into(&mut event.reason);
        }
        if event.service.is_empty() {
            event.affected = views.services_on(&event.node);
        }
        if let Some(reported) = observation.reported.filter(|it| it.as_str() != event.status) {
            reported.as_str().clone_into(&mut event.reason);
        }
        let has_crashed = observation.crash.is_some();
        if node.is_some_and(|node| planned::explains_change(name, &change.kind, node, has_crashed)) {
            MAINTENANCE.clone_into(&mut event.reason);
        }
        // The drain leaves the catalog with its node, so only this event can say why the host is down.
        if name == EventName::MemberLeft
            && let Some(drain) =
                node.and_then(|node| planned::drain_of(node)).or(context.drains.get(&event.node))
        {
            MAINTENANCE.clone_into(&mut event.reason);
            event.detail = without_passwords(drain.record.read().notes).into_owned();
        }
        event.is_late = !is_own && self.is_late(observation, views.before);
        let follows_definition = match (name, &change.kind) {
            // The agent itself deregisters an instance that stays critical.
            (EventName::InstanceDeregistered, ChangeKind::InstanceRemoved(instance)) => {
                instance.checks.values().all(|check| check.record.status() != CheckStatus::Critical)
            }
            _ => matches!(name, EventName::InstanceRegistered | EventName::InstanceUpdated),
        };
        if let Some(ChangeAuthor::WithReason(_, reason)) = author.map(|it| &**it) {
            event.prepend_detail(reason);
        } else if let Some(cause) = observation.crash {
            event.prepend_detail(&format!("its process {cause}"));
        }
        event.by = match author {
            Some(author) => self.describe(author),
            None if is_own && follows_definition && views.is_from_file(&event.id) => {
                DEFINITION_FILE.to_owned()
            }
            None => String::new(),
        };
        Some(event)
    }

    /// What arrives right after a gap may have happened during it.
    pub(super) const fn note_end_of_gap(&mut self, until_ms: u64) {
        self.resumed_ms = Some(until_ms);
    }

    fn is_late(&mut self, observation: &Observation, before: &View) -> bool {
        let (node, at_ms) = (observation.change.node.as_str(), observation.change.at_unix_ms);
        // A generation is the time of the start.
        let is_old = |view: &MemberView| view.member.generation.0.saturating_add(NEW_RUN_MS) < at_ms;
        let is_recent = |since: &u64| at_ms.abs_diff(*since) < TABLE_WITHIN_MS;
        match (&observation.change.kind, observation.event) {
            (ChangeKind::MemberChanged(member), EventName::MemberJoined | EventName::MemberReturned) => {
                self.contacts.retain(|_, since| is_recent(since));
                let is_new = observation.event == EventName::MemberJoined;
                if !is_new || is_old(member) {
                    self.contacts.insert(node.to_owned(), at_ms);
                }
                is_new && is_old(member)
            }
            (ChangeKind::MemberChanged(member), EventName::MemberRestarted) => is_old(member),
            (ChangeKind::MemberChanged(_), event)
                if !matches!(event, EventName::MemberTags | EventName::MemberVersion) =>
            {
                false
            }
            (_, EventName::InstanceHealth | EventName::InstanceWithdrawn | EventName::MemberRemoved) => false,
            // The changes of a member can arrive before the news of its return.
            _ if before.member(node).is_some_and(|known| known.member.status == MemberStatus::Failed) => true,
            _ => self.contacts.get(node).into_iter().chain(&self.resumed_ms).any(is_recent),
        }
    }

    /// Such as `alice (curl, pid 4711)`.
    pub(super) fn describe(&mut self, author: &Arc<ChangeAuthor>) -> String {
        if let Some((_, text)) = self.last_author.as_ref().filter(|(last, _)| last == author) {
            return text.clone();
        }
        let text = match &**author {
            ChangeAuthor::WithReason(author, _) => self.describe(author),
            ChangeAuthor::Ambiguous => "one of several concurrent requests".to_owned(),
            ChangeAuthor::Remote(ip, None) => format!("{ip} over TCP"),
            ChangeAuthor::Remote(ip, Some(token)) => format!("token {token} from {ip}"),
            ChangeAuthor::Process { uid, pid, program } => {
                let user = self.user_name(*uid);
                match (program, pid) {
                    (Some(program), Some(pid)) => format!("{user} ({program}, pid {pid})"),
                    (None, Some(pid @ 1..)) => format!("{user} (pid {pid})"),
                    _ => user,
                }
            }
        };
        self.last_author = Some((Arc::clone(author), text.clone()));
        text
    }

    fn user_name(&mut self, uid: u32) -> String {
        if self.users.len() >= USER_NAMES_MAX {
            self.users.clear();
        }
        let look_up = || {
            User::from_uid(Uid::from_raw(uid))
                .ok()
                .flatten()
                .map_or_else(|| format!("uid {uid}"), |it| it.name)
        };
        self.users.entry(uid).or_insert_with(look_up).clone()
    }
}

/// Whether the host of a drained instance has failed or returned. An event would date the drain at that moment.
fn stays_in_maintenance(change: &Change, views: ViewPair<'_>) -> bool {
    let ChangeKind::InstanceChanged(instance, Health::Maintenance) = &change.kind else { return false };
    let node = change.node.as_str();
    let [now, before] = views.both().map(|view| view.member(node).map(|known| known.member.status));
    now != before
        && views.before.node(node).is_some_and(|node| node.instance_health(instance) == Health::Maintenance)
}

/// The name under which the history lists an observation, if it does.
fn rename(
    observation: &Observation,
    is_own: bool,
    has_author: bool,
    context: &BatchContext,
) -> Option<EventName> {
    use EventName as Name;
    let (change, name) = (&observation.change, observation.event);
    let (node, at_ms) = (change.node.as_str(), change.at_unix_ms);
    let is_leaving = || {
        !has_author && context.leaves.get(node).is_some_and(|left| left.abs_diff(at_ms) <= LEAVE_WITHIN_MS)
    };
    match (name, &change.kind) {
        // The number of members that have reached a port changes with every round.
        (Name::MemberPorts, ChangeKind::MemberChanged(new)) => {
            let Some(ReplacedRecord::Member(old)) = &observation.replaced else { return None };
            let [before, after] =
                [old, new].map(|view| view.member.open_ports.iter().flat_map(|open| open.keys()));
            (new.member.status == MemberStatus::Failed && before.ne(after)).then_some(name)
        }
        // The event of the service says more.
        (_, ChangeKind::CheckChanged { check, .. } | ChangeKind::CheckRemoved { check, .. })
            if check.is_veto() =>
        {
            None
        }
        (Name::MemberUpdated | Name::InstanceNodeUpdated | Name::CheckOfAgent, _) => None,
        (Name::InstanceDeregistered, _) if is_leaving() => Some(Name::InstanceWithdrawn),
        (Name::CheckRemoved | Name::MaintenanceOff, _) if is_leaving() => None,
        (Name::CheckAdded, ChangeKind::CheckChanged { check, .. }) => {
            let registration =
                check.record.service_id().map(|id| (node.to_owned(), id.to_owned(), change.index));
            registration.is_none_or(|it| !context.registrations.contains(&it)).then_some(name)
        }
        (
            Name::CheckPassing | Name::CheckWarning | Name::CheckCritical,
            ChangeKind::CheckChanged { check, previous, .. },
        ) if is_own => {
            let (id, status) = (check.record.id().to_owned(), check.record.status());
            match observation.reported {
                Some(_) => (!context.node_checks.contains(&(id, at_ms))).then_some(name),
                None if context.results.contains(&(id, status, at_ms)) => None,
                // No result has changed, so the catalog has caught up with one that it had hidden.
                None if previous.is_some_and(|previous| previous > status) => Some(Name::CheckStable),
                None => Some(name),
            }
        }
        _ => Some(name),
    }
}
