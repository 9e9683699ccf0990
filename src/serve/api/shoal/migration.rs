//! `GET /v1/shoal/migration`: how far a change of the cluster's name or keys has come, and what is wrong with this host's
//! keys.
//!
//! Members that are configured for a migration say so in their records. So a host that has not changed yet can report on
//! it too.

use crate::model::{KeyId, MIGRATION_CUT_OFF_MS, MemberStatus, MigrationNotice, NodeRecord};
use crate::serve::api::call::Call;
use crate::serve::api::call::reply::{HandlerResult, json};
use crate::view::{KeyStatus, KeyWarning, View};
use shoal_types::api::{KeyReport, MigratingMember, MigrationProgress, ReportedWarning};

/// What members look like once they have changed.
struct MigrationGoal {
    notice: MigrationNotice,
    /// Empty if the cluster stops encrypting.
    keys: Vec<KeyId>,
    is_own: bool,
}

impl MigrationGoal {
    fn of(record: &NodeRecord, is_own: bool) -> Option<Self> {
        Some(Self { notice: MigrationNotice::of(record)?, keys: record.keys().unwrap_or_default(), is_own })
    }

    /// This agent's migration if that is open, or else another live member's, or else this agent's finished one.
    fn find(view: &View, status: &KeyStatus, unix_ms: u64) -> Option<Self> {
        let own = view.own_member().and_then(|own| Self::of(&own.record, true));
        if status.is_migration_open {
            return own;
        }
        let finished = own.as_ref().map_or(0, |own| own.notice.until_unix_ms);
        let live = view.members().filter(|it| it.member.status.is_live());
        let open = live
            .filter_map(|it| Self::of(&it.record, false))
            .filter(|it| it.notice.until_unix_ms > unix_ms.max(finished));
        open.max_by_key(|it| it.notice.until_unix_ms).or(own)
    }

    /// `has_new_name` is what is known about a member that publishes no notice.
    fn is_reached_by(&self, record: &NodeRecord, has_new_name: bool) -> bool {
        let keys = record.keys().unwrap_or_default();
        let has_keys =
            if self.keys.is_empty() { keys.is_empty() } else { self.keys.iter().any(|id| keys.contains(id)) };
        let notice = MigrationNotice::of(record);
        let has_name = notice.as_ref().map_or(has_new_name, |it| it.cluster == self.notice.cluster);
        notice.is_none_or(|it| !it.is_mismatched)
            && (has_keys || !self.notice.changes_keys)
            && (has_name || !self.notice.changes_name)
    }
}

pub(crate) fn report(call: &Call) -> HandlerResult {
    let view = call.app.view.load();
    let status = &view.status().keys;
    // The deadline follows the wall clock, also after that has stepped.
    let unix_ms = u64::try_from(crate::host::edge::unix_time().as_millis()).unwrap_or(u64::MAX);
    let migration =
        MigrationGoal::find(&view, status, unix_ms).map(|goal| progress(&view, &goal, status, unix_ms));
    let shape = |KeyWarning { name, seen, remedy }: &KeyWarning| ReportedWarning {
        name: (*name).to_owned(),
        seen: seen.clone(),
        remedy: remedy.clone(),
    };
    json(
        &serde_json::json!(KeyReport { migration, warnings: status.warnings.iter().map(shape).collect() }),
        call.pretty(),
    )
}

fn progress(view: &View, goal: &MigrationGoal, status: &KeyStatus, unix_ms: u64) -> MigrationProgress {
    let is_open = status.is_migration_open || !goal.is_own;
    let members = view.members().filter(|it| it.member.status != MemberStatus::Left).map(|it| {
        // Once this agent accepts only the new name, every live member must be using it.
        let is_heard = if is_open {
            status.heard_as_changed.contains(&it.member.addr)
        } else {
            it.member.status.is_live()
        };
        let has_new_name = is_heard || (!goal.is_own && goal.notice.cluster == view.datacenter());
        MigratingMember {
            node: it.record.name.to_string(),
            status: it.member.status.as_str().to_owned(),
            has_changed: goal.is_reached_by(&it.record, has_new_name),
            until_unix_ms: MigrationNotice::of(&it.record).map(|notice| notice.until_unix_ms),
        }
    });
    // An agent that restarts after hosts were cut off knows only their addresses. Until then it reaches every live host,
    // and a stale join address must not keep the migration from finishing. But if it reaches nobody, it is cut off itself.
    let is_alone = view.members().count() == 1;
    let is_cut_off =
        is_alone || !is_open || goal.notice.until_unix_ms <= unix_ms.saturating_add(MIGRATION_CUT_OFF_MS);
    let unreached = status
        .unreached
        .iter()
        .filter(|addr| is_cut_off && view.members().all(|it| it.member.addr != **addr));
    let unreached = unreached.map(|addr| MigratingMember {
        node: addr.to_string(),
        status: "unreached".to_owned(),
        has_changed: false,
        until_unix_ms: None,
    });
    MigrationProgress {
        cluster: goal.notice.changes_name.then(|| goal.notice.cluster.clone()),
        changes_keys: goal.notice.changes_keys,
        key: goal.keys.first().filter(|_| goal.notice.changes_keys).map(ToString::to_string),
        until_unix_ms: goal.notice.until_unix_ms,
        is_open,
        members: members.chain(unreached).collect(),
    }
}
