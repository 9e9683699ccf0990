//! Names each change for people.
//!
//! [`ChangeKind`] says which table changed. An [`EventName`] says what happened: a `member-changed` can be a power loss,
//! a planned restart or a new tag. The builder names each change, because only it has the state before. The history,
//! `shoal watch`, `shoal top` and the dashboard all use that name.

use super::log::{Change, ChangeKind};
use super::table::{Check, MemberView, SERF_HEALTH};
use crate::model::{CheckDefinition, CheckStatus, Health, MemberStatus, PackedCheck, PackedService};
use std::sync::Arc;

macro_rules! event_names {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// What happened. `docs/reference/history.md` lists the names.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum EventName {
            $($(#[$doc])* $variant,)*
        }

        impl EventName {
            /// All names.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The name in JSON and in history files.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// The inverse of [`Self::as_str`].
            pub fn parse(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$variant),)*
                    _ => None,
                }
            }
        }
    };
}

event_names! {
    /// A live member became known.
    MemberJoined = "member-joined",
    /// A member became known that had already failed or left.
    MemberFound = "member-found",
    /// A member missed a probe.
    MemberSilent = "member-silent",
    /// A member is under suspicion.
    MemberSuspect = "member-suspect",
    /// A member is no longer silent or suspect.
    MemberResponding = "member-responding",
    /// A member was marked failed.
    MemberFailed = "member-failed",
    /// A member that had failed or left is live again.
    MemberReturned = "member-returned",
    /// A member announced a restart.
    MemberRestarting = "member-restarting",
    /// A member runs in a new generation.
    MemberRestarted = "member-restarted",
    /// A member left.
    MemberLeft = "member-left",
    /// A member was removed from the list.
    MemberRemoved = "member-removed",
    /// A member has another address.
    MemberMoved = "member-moved",
    /// A member keeps failing and returning.
    MemberFlapping = "member-flapping",
    /// A member no longer flaps.
    MemberStable = "member-stable",
    /// A member has other tags.
    MemberTags = "member-tags",
    /// A member runs another version.
    MemberVersion = "member-version",
    /// Other members have checked the ports of a failed member.
    MemberPorts = "member-ports",
    /// Anything else about a member changed, such as its keys.
    MemberUpdated = "member-updated",
    /// An instance was added.
    InstanceRegistered = "instance-registered",
    /// An instance existed when the history began.
    InstanceFound = "instance-found",
    /// The registration of an instance changed.
    InstanceUpdated = "instance-updated",
    /// An instance was removed from its node.
    InstanceDeregistered = "instance-deregistered",
    /// An instance left the catalog together with its node.
    InstanceWithdrawn = "instance-withdrawn",
    /// The health of an instance changed without a change of its own checks.
    InstanceHealth = "instance-health",
    /// The record of an instance's node changed.
    InstanceNodeUpdated = "instance-node-updated",
    /// Lookups no longer return a usable instance.
    InstanceExcluded = "instance-excluded",
    /// Lookups return a usable instance that they had excluded.
    InstanceIncluded = "instance-included",
    /// Lookups of a service return nothing.
    ServiceUnavailable = "service-unavailable",
    /// Lookups of a service return an instance again.
    ServiceAvailable = "service-available",
    /// Any other change of the health of a service.
    ServiceHealth = "service-health",
    /// A check was added.
    CheckAdded = "check-added",
    /// A check turned passing.
    CheckPassing = "check-passing",
    /// A check turned warning.
    CheckWarning = "check-warning",
    /// A check turned critical.
    CheckCritical = "check-critical",
    /// A check of this host has stopped flapping, so its real status is reported again.
    CheckStable = "check-stable",
    /// The description of a check changed.
    CheckUpdated = "check-updated",
    /// A check was removed.
    CheckRemoved = "check-removed",
    /// The `serfHealth` check followed a change of its member.
    CheckOfAgent = "check-of-agent",
    /// Maintenance was turned on, or got another reason.
    MaintenanceOn = "maintenance-on",
    /// Maintenance was turned off.
    MaintenanceOff = "maintenance-off",
    /// This agent heard of a remote drain.
    RemoteDrainOn = "remote-drain-on",
    /// This agent heard of the end of a remote drain.
    RemoteDrainOff = "remote-drain-off",
    /// This agent started.
    AgentStarted = "agent-started",
    /// This agent stopped in an orderly way.
    AgentStopped = "agent-stopped",
    /// This host's wall clock jumped.
    ClockStepped = "clock-stepped",
    /// This agent could not observe or record for a while.
    Gap = "gap",
    /// The history has nothing older.
    HistoryBegins = "history-begins",
    /// Older events exceed the limit of the query.
    HistoryTruncated = "history-truncated",
}

impl EventName {
    /// Names the most important difference between two states of a member.
    pub(super) fn of_member(before: Option<&MemberView>, after: &MemberView) -> Self {
        use MemberStatus::{Alive, Failed, Left, Suspect};
        let now = &after.member;
        let Some(MemberView { member: was, record: old, .. }) = before else {
            return if now.status.is_live() { Self::MemberJoined } else { Self::MemberFound };
        };
        let is_doubted = |it: &crate::model::Member| it.status == Suspect || it.silence.is_some();
        match (was.status, now.status) {
            (Alive | Suspect | Failed, Left) => Self::MemberLeft,
            (Alive | Suspect | Left, Failed) => Self::MemberFailed,
            _ if now.restarting && !was.restarting => Self::MemberRestarting,
            (Failed | Left, Alive | Suspect) => Self::MemberReturned,
            _ if was.addr != now.addr => Self::MemberMoved,
            _ if was.generation != now.generation => Self::MemberRestarted,
            (_, Alive | Suspect) if now.silence.is_some() && was.silence.is_none() => Self::MemberSilent,
            (Alive, Suspect) => Self::MemberSuspect,
            (_, Alive) if is_doubted(was) && !is_doubted(now) => Self::MemberResponding,
            _ if now.flapping && !was.flapping => Self::MemberFlapping,
            (_, Alive | Suspect) if was.flapping && !now.flapping => Self::MemberStable,
            _ if old.tags != after.record.tags => Self::MemberTags,
            _ if old.agent_version != after.record.agent_version => Self::MemberVersion,
            _ if was.open_ports != now.open_ports => Self::MemberPorts,
            _ => Self::MemberUpdated,
        }
    }

    /// Names the new state of a check. `previous` is `None` for a new check.
    pub(super) fn of_check(check: &Check, previous: Option<CheckStatus>) -> Self {
        match previous {
            _ if check.record.id() == SERF_HEALTH => Self::CheckOfAgent,
            _ if check.health() == Health::Maintenance => Self::MaintenanceOn,
            None => Self::CheckAdded,
            Some(status) if status == check.record.status() => Self::CheckUpdated,
            Some(_) => Self::of_status(check.record.status()),
        }
    }

    /// The name of a change of a check to this status.
    pub const fn of_status(status: CheckStatus) -> Self {
        match status {
            CheckStatus::Passing => Self::CheckPassing,
            CheckStatus::Warning => Self::CheckWarning,
            CheckStatus::Critical => Self::CheckCritical,
        }
    }

    /// The name of a change that needs no earlier state.
    pub(super) fn of_kind(kind: &ChangeKind) -> Self {
        match kind {
            ChangeKind::MemberChanged(_) => Self::MemberUpdated,
            ChangeKind::MemberRemoved(_) => Self::MemberRemoved,
            ChangeKind::InstanceAdded(..) => Self::InstanceRegistered,
            ChangeKind::InstanceChanged(..) => Self::InstanceUpdated,
            ChangeKind::InstanceRemoved(_) => Self::InstanceDeregistered,
            ChangeKind::CheckChanged { check, previous, .. } => Self::of_check(check, *previous),
            ChangeKind::CheckRemoved { check, .. } if check.health() == Health::Maintenance => {
                Self::MaintenanceOff
            }
            ChangeKind::CheckRemoved { .. } => Self::CheckRemoved,
        }
    }
}

/// A named change, for the agent's log and history. Unlike the bounded [log of changes](super::ChangeLog), observations
/// are complete, and they include results of this host's checks that change no table.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Observation {
    /// What happened.
    pub event: EventName,
    /// The change. Its numbers are 0 if it is not in the log of changes.
    pub change: Arc<Change>,
    /// The check that explains the health of an instance.
    pub cause: Option<Check>,
    /// Set for the result of a check of this host: the status that is reported for the check, which is worse than the
    /// result while the check flaps.
    pub reported: Option<CheckStatus>,
    /// What an update has replaced.
    pub replaced: Option<ReplacedRecord>,
    /// Set if an instance was deregistered because its process had failed.
    pub crash: Option<crate::model::CrashCause>,
}

/// A record before its update. It shares its memory with the earlier views.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum ReplacedRecord {
    /// A member.
    Member(Arc<MemberView>),
    /// The registration of an instance.
    Instance(PackedService),
    /// A check in the catalog.
    Check(PackedCheck),
    /// The definition of a check of this host, most of which is not in the catalog.
    Definition {
        /// Before the update.
        old: Arc<CheckDefinition>,
        /// After it.
        new: Arc<CheckDefinition>,
    },
}

/// Which observations a builder collects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ObservationScope {
    /// None.
    #[default]
    Nothing,
    /// The results of this host's checks that differ from the ones before.
    OwnChecks,
    /// All.
    Everything,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Generation, Member, NodeId, NodeName, NodeRecord, Silence};

    fn member(edit: impl FnOnce(&mut Member, &mut NodeRecord)) -> MemberView {
        let (name, addr) = (NodeName::new("n1").expect("valid"), ([10, 0, 0, 1], 1).into());
        let mut member = Member::new(name.key(), Generation(1), MemberStatus::Alive, addr);
        let mut record = NodeRecord::new(name, NodeId::from_random(1), addr);
        edit(&mut member, &mut record);
        MemberView { member, record: Arc::new(record), since_unix_ms: 0 }
    }

    fn names(states: &[MemberView]) -> Vec<&'static str> {
        states.windows(2).map(|pair| EventName::of_member(Some(&pair[0]), &pair[1]).as_str()).collect()
    }

    #[test]
    fn names_each_step_of_a_power_loss() {
        let states = [
            member(|_, _| ()),
            member(|it, _| it.silence = Some(Silence::Host)),
            member(|it, _| (it.silence, it.status) = (Some(Silence::Host), MemberStatus::Suspect)),
            member(|it, _| it.status = MemberStatus::Failed),
            member(|it, _| it.generation = Generation(2)),
        ];
        assert_eq!(names(&states), ["member-silent", "member-suspect", "member-failed", "member-returned"]);
    }

    #[test]
    fn planned_restart_is_no_suspicion() {
        let states = [
            member(|_, _| ()),
            member(|it, _| (it.restarting, it.status) = (true, MemberStatus::Suspect)),
            member(|it, _| it.generation = Generation(2)),
            member(|it, record| (it.generation, record.agent_version) = (Generation(2), "9".to_owned())),
        ];
        assert_eq!(names(&states), ["member-restarting", "member-restarted", "member-version"]);
    }
}
