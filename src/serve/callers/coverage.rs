//! Lists everything that a survey may have missed, so that "nobody" can be trusted when the list is empty.

use super::query_row_name;
use crate::core::callers::{CallerCoverage, LookupInterface, MemberCallers, SurveyOutcome};
use crate::model::{MemberStatus, NodeKey};
use crate::view::{Node, View};
use serde::{Deserialize, Serialize};
use shoal_types::api::{CallerGap, CoverageGapReason};
use std::collections::BTreeMap;

/// Members that a note names. The gaps have all of them.
const NAMED_MAX: usize = 12;

/// What a survey was about.
#[derive(Debug, Clone, Copy)]
pub struct SurveyScope {
    pub(crate) since_unix_ms: u64,
    /// When the survey ended.
    pub(crate) now_unix_ms: u64,
    /// Whether the result depends on lookups of registered services, and on lookups of other names.
    pub(crate) has_registered: bool,
    pub(crate) has_unknown: bool,
}

/// A member that has left, and when.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberLeave {
    node: String,
    unix_ms: u64,
}

impl MemberLeave {
    /// The latest of the leaves in `view` and an `earlier` one.
    pub(super) fn latest(view: &View, earlier: Option<&Self>) -> Option<Self> {
        let left = view.members().filter(|it| it.member.status == MemberStatus::Left);
        let leaves = left.map(|it| Self { node: it.record.name.to_string(), unix_ms: it.since_unix_ms });
        let others =
            leaves.filter(|it| view.own_member().is_none_or(|own| own.record.name.as_str() != it.node));
        others.chain(earlier.cloned()).max_by_key(|it| it.unix_ms)
    }
}

/// What the view lacks after a restart. The member list is not stored, so only other members can restore it.
#[derive(Debug, Clone, Default)]
pub(crate) struct UnlistedMembers {
    /// The agent has addresses to join through, but none has admitted it.
    pub(super) are_unreached: bool,
    /// The last leave before the restart.
    pub(super) last_leave: Option<MemberLeave>,
}

/// Finds the names of members.
pub(super) struct MemberNames<'a>(BTreeMap<NodeKey, &'a str>);

impl<'a> MemberNames<'a> {
    pub(super) fn new(view: &'a View) -> Self {
        Self(view.members().map(|it| (it.member.key, it.record.name.as_str())).collect())
    }

    /// The key stands in for the name of a member whose record has not arrived.
    pub(super) fn of(&self, key: NodeKey) -> String {
        self.0.get(&key).map_or_else(|| format!("{:016x}", key.0), |name| (*name).to_owned())
    }
}

/// All gaps, by reason and name.
pub(super) fn gaps(
    members: &[MemberCallers],
    view: &View,
    unlisted: &UnlistedMembers,
    scope: SurveyScope,
) -> Vec<CallerGap> {
    let (names, mut gaps) = (MemberNames::new(view), Vec::new());
    let mut add = |reason, name: String, until_unix_ms: Option<u64>| {
        if until_unix_ms.is_none_or(|until| until > scope.since_unix_ms) {
            gaps.push(CallerGap { reason, name, until_unix_ms });
        }
    };
    for member in members {
        let reason = match member.outcome {
            SurveyOutcome::Complete => None,
            SurveyOutcome::Silent => Some(CoverageGapReason::NoResponse),
            SurveyOutcome::NotRecording => Some(CoverageGapReason::NotRecording),
            SurveyOutcome::Truncated => Some(CoverageGapReason::Truncated),
        };
        reason.into_iter().for_each(|reason| add(reason, names.of(member.node), None));
        let Some(CallerCoverage { began_ms, dropped_registered_ms, dropped_unknown_ms }) = member.coverage
        else {
            continue;
        };
        let at = |age_ms: u64| Some(scope.now_unix_ms.saturating_sub(age_ms));
        add(CoverageGapReason::ShortMemory, names.of(member.node), at(began_ms));
        let syncs = member.rows.iter().filter(|row| row.interface == LookupInterface::Consul);
        if let Some(age_ms) = syncs.map(|row| row.age_ms).min() {
            add(CoverageGapReason::Consul, names.of(member.node), at(age_ms));
        }
        let dropped =
            [(scope.has_registered, dropped_registered_ms), (scope.has_unknown, dropped_unknown_ms)];
        if let Some(age_ms) =
            dropped.into_iter().filter_map(|(matters, age_ms)| age_ms.filter(|_| matters)).min()
        {
            add(CoverageGapReason::DroppedEntries, names.of(member.node), at(age_ms));
        }
    }
    let asked: std::collections::BTreeSet<NodeKey> = members.iter().map(|member| member.node).collect();
    for it in view.members().filter(|it| !asked.contains(&it.member.key)) {
        let name = it.record.name.to_string();
        match it.member.status {
            MemberStatus::Left => add(CoverageGapReason::Left, name, Some(it.since_unix_ms)),
            MemberStatus::Failed if view.node(&name).is_some_and(|node| is_drained(node)) => {
                add(CoverageGapReason::InMaintenance, name, None);
            }
            MemberStatus::Failed => add(CoverageGapReason::Failed, name, None),
            // It has joined or returned since the survey began.
            MemberStatus::Alive | MemberStatus::Suspect => add(CoverageGapReason::NoResponse, name, None),
        }
    }
    if let Some(MemberLeave { node, unix_ms }) = &unlisted.last_leave
        && view.members().all(|it| it.record.name.as_str() != node)
    {
        add(CoverageGapReason::Left, node.clone(), Some(*unix_ms));
    }
    if let Some(own) = view.own_member().filter(|_| unlisted.are_unreached || !view.is_agent_ready()) {
        add(CoverageGapReason::NotJoined, own.record.name.to_string(), None);
    }
    for cluster in view.clusters().iter().filter(|_| scope.has_registered) {
        add(CoverageGapReason::LinkedCluster, cluster.name.clone(), None);
    }
    gaps.sort();
    gaps
}

fn is_drained(node: &Node) -> bool {
    node.node_checks().any(|check| check.record.id() == shoal_types::NODE_MAINTENANCE)
}

/// One sentence for each reason.
pub(super) fn notes(gaps: &[CallerGap], now_unix_ms: u64) -> Vec<String> {
    gaps.chunk_by(|a, b| a.reason == b.reason).map(|gaps| note(gaps, now_unix_ms)).collect()
}

/// Joins the first names, and counts the rest.
pub fn listed<'a>(mut names: impl Iterator<Item = &'a str>) -> String {
    let text = names.by_ref().take(NAMED_MAX).collect::<Vec<_>>().join(", ");
    match names.count() {
        0 => text,
        more => format!("{text} and {more} more"),
    }
}

fn note(gaps: &[CallerGap], now_unix_ms: u64) -> String {
    let names = listed(gaps.iter().map(|gap| gap.name.as_str()));
    let newest = gaps.iter().filter_map(|gap| gap.until_unix_ms).max().unwrap_or(0);
    let age = shoal_types::short_age(std::time::Duration::from_millis(now_unix_ms.saturating_sub(newest)));
    match gaps[0].reason {
        CoverageGapReason::NotJoined => {
            format!("{names} is joining, leaving or cut off from its cluster, and may not know all members")
        }
        CoverageGapReason::NoResponse => format!("did not respond: {names}"),
        CoverageGapReason::Failed => format!("marked failed, and not asked: {names}"),
        CoverageGapReason::InMaintenance => format!("down in maintenance, and not asked: {names}"),
        CoverageGapReason::NotRecording => {
            format!("not recording (record_callers = false, or an embedded node): {names}")
        }
        CoverageGapReason::Truncated => {
            format!("too many callers for one response, so narrow the query: {names}")
        }
        CoverageGapReason::DroppedEntries => {
            format!("dropped entries for lack of room, the newest from {age} ago: {names}")
        }
        CoverageGapReason::ShortMemory => {
            format!("members that began to record within the period, the last one {age} ago: {names}")
        }
        CoverageGapReason::Left => {
            format!("left the cluster with their records, the last one {age} ago: {names}")
        }
        CoverageGapReason::Consul => {
            format!("ran `shoal consul` until {age} ago, and callers that ask Consul are not seen: {names}")
        }
        CoverageGapReason::LinkedCluster => {
            format!("linked clusters have their own callers, so ask there too: {names}")
        }
        CoverageGapReason::PreparedQuery => {
            format!("a prepared query has this name; for its callers, ask for {}", query_row_name(&names))
        }
        CoverageGapReason::Other => names,
    }
}
