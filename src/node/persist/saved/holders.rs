//! The types of the file `holders`: the definitions, holders and operators' decisions from which held instances are derived.
//!
//! The state file has only the derived instances, so the two can disagree, for example after `state` was restored from a
//! backup. This file therefore names the runs of the agent whose state it belongs to. Its payload is JSON, so that later
//! versions can add fields. It has no deadlines of heartbeats, because those write nothing.

use super::{SavedCheck, SavedService, restore_check, restore_service, save_check, save_service};
use crate::model::{
    CheckDefinition, CheckId, CheckStatus, DefinedCheck, DerivedCheck, Dismissal, FactTable, Generation,
    Holder, HolderPhase, HolderTraits, InstanceFacts, InstanceId, Instant, LocalCheck, LocalState, NameError,
    ServiceDefinition,
};
use crate::node::clock::ClockReading;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// Definitions have no times, so any moment converts them.
const ANY_MOMENT: ClockReading = ClockReading { now: Instant::START, unix_ms: 0 };

/// The content of the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedFactTable {
    /// The generations of the state files that it belongs to: the one on disk, and the one that is written next.
    generations: Vec<Generation>,
    #[serde(rename = "holdings")]
    fact_table: Vec<SavedFacts>,
    dismissals: Vec<Dismissal>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SavedFacts {
    id: InstanceId,
    definition: Option<SavedService>,
    /// Each with whether it is from a definition file.
    set_aside: Vec<(SavedCheckDefinition, bool)>,
    holders: Vec<SavedHolder>,
    maintenance: Option<String>,
    newest: u64,
    last: SavedService,
    shown: Option<(u64, HolderPhase)>,
    derived: Vec<(CheckId, Option<SavedCheckDefinition>)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SavedHolder {
    number: u64,
    order: u64,
    description: Option<(SavedService, Vec<SavedCheckDefinition>)>,
    traits: HolderTraits,
    ttl: Duration,
    removed_after: Duration,
    phase: HolderPhase,
    owns_port: bool,
    status: CheckStatus,
    is_live: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    granted_until_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SavedCheckDefinition {
    check: SavedCheck,
    output_bytes_max: usize,
}

impl SavedFactTable {
    pub(in crate::node::persist) fn new(fact_table: &FactTable, generations: Vec<Generation>) -> Self {
        Self {
            generations,
            fact_table: fact_table.iter().map(|(id, facts)| save_facts(id, facts)).collect(),
            dismissals: fact_table.dismissals().cloned().collect(),
        }
    }

    /// Restores the facts for `state`, which was read from a state file of this generation.
    ///
    /// A holder that was live gets a whole TTL from `now` on, because it could not send heartbeats while the agent was
    /// down. It gets that once for each heartbeat, or a crash loop would keep a dead holder alive.
    /// `has_rebooted` says that no holder can be left.
    pub(super) fn restore(
        &self,
        (state, generation): (&LocalState, Generation),
        has_rebooted: bool,
        now: ClockReading,
    ) -> FactTable {
        let mut fact_table = FactTable::default();
        self.dismissals.iter().for_each(|dismissal| fact_table.add_dismissal(dismissal.clone()));
        let is_stale = !self.generations.contains(&generation);
        for saved in &self.fact_table {
            match restore_facts(saved, (!has_rebooted).then_some(now)) {
                Ok(facts) if !is_stale => fact_table.set(&saved.id, Some(facts)),
                // The file is stale. The state is right about every instance that it has.
                Ok(InstanceFacts { maintenance: maintenance @ Some(_), last, .. })
                    if !state.services.contains_key(&saved.id) =>
                {
                    fact_table
                        .set(&saved.id, Some(InstanceFacts { maintenance, ..InstanceFacts::new(last) }));
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(id = %saved.id, %error, "skipped saved holders that are no longer valid")
                }
            }
        }
        fact_table
    }
}

fn save_facts(id: &InstanceId, facts: &InstanceFacts) -> SavedFacts {
    let set_aside = facts.set_aside.iter().map(|it| (save_definition(&it.definition), it.is_from_file));
    let derived = facts.derived.iter().map(|it| (it.id.clone(), it.source.as_deref().map(save_definition)));
    SavedFacts {
        id: id.clone(),
        definition: facts.definition.as_deref().map(save_service),
        set_aside: set_aside.collect(),
        holders: facts.holders.iter().map(save_holder).collect(),
        maintenance: facts.maintenance.clone(),
        newest: facts.newest,
        last: save_service(&facts.last),
        shown: facts.shown,
        derived: derived.collect(),
    }
}

fn restore_facts(saved: &SavedFacts, live_from: Option<ClockReading>) -> Result<InstanceFacts, NameError> {
    let set_aside = saved.set_aside.iter().map(|(check, is_from_file)| {
        Ok(DefinedCheck { definition: restore_definition(check)?, is_from_file: *is_from_file })
    });
    let derived = saved.derived.iter().map(|(id, source)| {
        Ok(DerivedCheck { id: id.clone(), source: source.as_ref().map(restore_definition).transpose()? })
    });
    Ok(InstanceFacts {
        definition: saved.definition.as_ref().map(restore_service).transpose()?.map(Arc::new),
        set_aside: set_aside.collect::<Result<_, NameError>>()?,
        holders: saved.holders.iter().map(|it| restore_holder(it, live_from)).collect::<Result<_, _>>()?,
        maintenance: saved.maintenance.clone(),
        newest: saved.newest,
        last: Arc::new(restore_service(&saved.last)?),
        shown: saved.shown,
        derived: derived.collect::<Result<_, NameError>>()?,
    })
}

fn save_holder(holder: &Holder) -> SavedHolder {
    let describe =
        |it: &ServiceDefinition| (save_service(&it.service), it.checks.iter().map(save_definition).collect());
    SavedHolder {
        number: holder.number,
        order: holder.order,
        description: holder.description.as_deref().map(describe),
        traits: holder.traits,
        ttl: holder.ttl,
        removed_after: holder.removed_after,
        phase: holder.phase,
        owns_port: holder.owns_port,
        status: holder.status,
        is_live: holder.is_live(),
        granted_until_ms: holder.granted_until_ms,
    }
}

fn restore_holder(saved: &SavedHolder, live_from: Option<ClockReading>) -> Result<Holder, NameError> {
    let describe = |(service, checks): &(SavedService, Vec<SavedCheckDefinition>)| {
        let checks = checks.iter().map(|check| restore_definition(check).map(Arc::unwrap_or_clone));
        let checks = checks.collect::<Result<_, _>>()?;
        Ok::<_, NameError>(Arc::new(ServiceDefinition { service: restore_service(service)?, checks }))
    };
    let (mut deadline, mut granted_until_ms) = (None, None);
    if let Some(ClockReading { now, unix_ms }) = live_from
        && saved.is_live
    {
        let whole_ttl = unix_ms.saturating_add(u64::try_from(saved.ttl.as_millis()).unwrap_or(u64::MAX));
        let until = saved.granted_until_ms.map_or(whole_ttl, |granted| granted.min(whole_ttl));
        deadline = Some(now + Duration::from_millis(until.saturating_sub(unix_ms)));
        granted_until_ms = Some(until);
    }
    Ok(Holder {
        number: saved.number,
        order: saved.order,
        description: saved.description.as_ref().map(describe).transpose()?,
        traits: saved.traits,
        ttl: saved.ttl,
        removed_after: saved.removed_after,
        phase: saved.phase,
        owns_port: saved.owns_port,
        status: saved.status,
        note: Arc::from(""),
        deadline,
        granted_until_ms,
    })
}

fn save_definition(definition: &CheckDefinition) -> SavedCheckDefinition {
    let without_result = LocalCheck {
        definition: Arc::new(definition.clone()),
        status: CheckStatus::Critical,
        output: Arc::from(""),
        deadline: None,
        critical_since: None,
    };
    let check = save_check(&without_result, ANY_MOMENT);
    SavedCheckDefinition { check, output_bytes_max: definition.output_bytes_max }
}

fn restore_definition(saved: &SavedCheckDefinition) -> Result<Arc<CheckDefinition>, NameError> {
    Ok(restore_check(&saved.check, saved.output_bytes_max, ANY_MOMENT)?.definition)
}
