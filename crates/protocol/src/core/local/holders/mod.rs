//! Instances that are kept alive by processes, their *holders*. A deployment of `web` from port 8080 to 8081 goes like this:
//!
//! 1. The old process is a holder: every few seconds it sends a *claim* with its port and phase. Callers get 8080.
//! 2. The new process sends a claim in the phase `Starting`. `choice` finds its instance, and `admit` adds it as a second
//!    holder. Callers still get 8080.
//! 3. Its next claim says `Ready`. The instance shows the newest holder that can serve, so callers now get 8081.
//! 4. The old process drains, and is released. If it is killed instead, it expires after its TTL.
//!
//! Each step changes only the [`InstanceFacts`]: the holders, a definition from a file or a plain registration, and what an
//! `operator` has decided. Then `rebuild` writes the instance and its checks into the [`LocalState`], so gossip and the
//! state file see an ordinary instance. An instance that was only registered has no facts, and follows the rules in [`super`].
//!
//! A claim repeats everything, including the `Receipt` from the last response: the instance's id and the holder's order of
//! arrival. So the agent can restore a holder that it has forgotten, but not one that an operator has deregistered
//! (*dismissed*). With bare heartbeats, the client would have to guess which of the two has happened.
//!
//! Once a new holder is ready, the definition's checks run again before they count, unless another holder still serves the instance.
//!
//! After a restart of the agent, every holder gets a full TTL for its next claim. Further restarts do not extend that TTL until a claim
//! has arrived. A holder that was draining when the agent stopped, and sends no further claim, counts as released.

mod choice;
mod derive;
mod operator;
mod stand_in;

pub(super) use operator::{after_result, apply_to_held, dismiss};

use super::{checks_of, files, may_have, ttl_of};
use crate::model::{
    CheckDefinition, CheckStatus, ClaimResponse, CrashCause, DismissalCause, FactTable, Holder, HolderClaim,
    HolderCommand, HolderError, HolderPhase, HolderReceipt, HolderRole, HolderTraits, InstanceFacts,
    InstanceId, Instant, LocalState, ServiceDefinition, truncate_output,
};
use derive::rebuild;
use std::sync::Arc;
use std::time::Duration;

/// Holders of one instance. Each worker of a server can be one.
const HOLDERS_MAX: usize = 256;
/// The TTL of a holder if neither it nor the definition has one.
const TTL: Duration = Duration::from_secs(10);
/// The default of [`Holder::removed_after`].
const REMOVED_AFTER: Duration = Duration::from_secs(3_600);
/// The maintenance reason of an instance whose holder drains. It tells a drain from an operator's maintenance.
pub(in crate::core) const DRAIN_REASON: &str = "the command is being stopped";
/// Begins the id of the check that is critical until a holder is ready: `_start:ID:PORT`.
const START_PREFIX: &str = "_start:";

/// Applies `command` to `state`. On an error `state` is unchanged.
pub fn apply(state: &mut LocalState, command: &HolderCommand, now: Instant) -> Result<(), HolderError> {
    let mut after = state.clone();
    match command {
        HolderCommand::Claim(claim) => take_claim(&mut after, claim, now)?,
        HolderCommand::Release(number) => release(&mut after, *number, None, now),
        HolderCommand::Crash(number, cause) => release(&mut after, *number, Some(*cause), now),
    }
    *state = after;
    Ok(())
}

/// Whether a claim changes nothing that has to be on disk before it is answered.
pub fn is_heartbeat(state: &LocalState, claim: &HolderClaim) -> bool {
    match find(state, claim.number) {
        Some((_, _, holder)) => claim.phase <= holder.phase,
        None => dismissal_of(state, claim).is_some(),
    }
}

/// Whether a claim concerns an instance that is registered already.
pub fn is_for_known_instance(state: &LocalState, claim: &HolderClaim) -> bool {
    find(state, claim.number).is_some()
        || choice::choose(state, claim).is_ok_and(|choice| state.services.contains_key(&choice.id))
}

/// The response to a claim that was applied. `None` if the holder has been released since.
pub fn claim_response(state: &LocalState, claim: &HolderClaim) -> Option<ClaimResponse> {
    let Some((id, facts, holder)) = find(state, claim.number) else {
        let dismissed = Some(dismissal_of(state, claim)?);
        return Some(ClaimResponse {
            receipt: HolderReceipt { dismissed, ..claim.receipt.clone()? },
            role: HolderRole::Dismissed,
            ttl: heartbeat_check(&claim.service).and_then(ttl_of).unwrap_or(TTL),
            address: String::new(),
            port: 0,
            is_port_taken: false,
            maintenance: None,
        });
    };
    let (address, port) = facts.place_of(holder);
    let takes_port = |other: &Holder| {
        other.number != holder.number
            && other.is_live()
            && (other.owns_port || other.phase == HolderPhase::Draining)
            && facts.place_of(other) == (address, port)
    };
    let name = holder.description.as_ref().map_or(&facts.last.name, |it| &it.service.name).clone();
    let (order, attached) = (holder.order, holder.traits.is_attached);
    Some(ClaimResponse {
        receipt: HolderReceipt { id: id.clone(), name, order, attached, dismissed: None },
        role: facts.role_of(holder),
        ttl: holder.ttl,
        address: address.to_owned(),
        port,
        is_port_taken: port != 0 && facts.holders.iter().any(takes_port),
        maintenance: facts.maintenance.clone(),
    })
}

/// The state in which the instance shows this holder, to check its size before that happens.
pub(in crate::core) fn showing(state: &LocalState, number: u64, now: Instant) -> LocalState {
    let mut shown = state.clone();
    if let Some((id, facts, holder)) = find(state, number) {
        let holders = vec![Holder { phase: HolderPhase::Ready, ..holder.clone() }];
        rebuild(&mut shown, id, InstanceFacts { holders, ..facts.clone() }, now);
    }
    shown
}

/// Adds the saved facts to a state that was read from disk, and derives the instances again.
pub fn restore(state: &mut LocalState, saved: &FactTable, now: Instant) {
    saved.dismissals().for_each(|dismissal| state.fact_table_mut().add_dismissal(dismissal.clone()));
    for (id, facts) in saved.iter() {
        rebuild(state, id, facts.clone(), now);
    }
}

/// Lets the holders expire whose TTL is over. Returns whether there were any.
pub(super) fn expire(state: &mut LocalState, now: Instant) -> bool {
    let mut changed = false;
    while let Some((_, id)) = state.fact_table().next_expiry().filter(|(at, _)| *at <= now).cloned() {
        change_holders(state, &id, now, |holder| holder.deadline = holder.deadline.filter(|at| *at > now));
        changed = true;
    }
    changed
}

/// Lets no holder expire for the time `grace`, or for its TTL if that is shorter.
pub(super) fn postpone(state: &mut LocalState, grace: Duration, now: Instant) {
    let is_near = |holder: &Holder| holder.deadline.is_some_and(|at| at < now + grace);
    let near = state.fact_table().iter().filter(|(_, facts)| facts.holders.iter().any(is_near));
    for id in near.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
        change_holders(state, &id, now, |holder| {
            holder.deadline = holder.deadline.map(|at| at.max(now + grace.min(holder.ttl)));
        });
    }
}

fn change_holders(state: &mut LocalState, id: &InstanceId, now: Instant, change: impl FnMut(&mut Holder)) {
    let mut facts = state.fact_table().get(id.as_str()).expect("the instance has facts").clone();
    facts.holders.iter_mut().for_each(change);
    rebuild(state, id, facts, now);
}

fn find(state: &LocalState, number: u64) -> Option<(&InstanceId, &InstanceFacts, &Holder)> {
    let (id, facts) = state.fact_table().of_holder(number)?;
    Some((id, facts, facts.holder(number)?))
}

/// Why a holder that the agent does not know was dismissed, if it was.
fn dismissal_of(state: &LocalState, claim: &HolderClaim) -> Option<DismissalCause> {
    let receipt = claim.receipt.as_ref()?;
    let dismissal = || state.fact_table().dismissal(&receipt.id).filter(|it| receipt.order <= it.up_to);
    receipt.dismissed.or_else(|| Some(dismissal()?.cause))
}

fn take_claim(state: &mut LocalState, claim: &HolderClaim, now: Instant) -> Result<(), HolderError> {
    let earlier_phase = find(state, claim.number).map(|(.., holder)| holder.phase);
    let (id, mut facts) = match find(state, claim.number) {
        Some((id, facts, _)) => (id.clone(), facts.clone()),
        None if dismissal_of(state, claim).is_some() => return Ok(()),
        None if state.fact_table().is_released(claim.number) => {
            return Err(HolderError::Released(claim.number));
        }
        None => admit(state, claim, now)?,
    };
    let is_excluded = || state.checks.of(Some(&id)).any(|check| check.status == CheckStatus::Critical);
    let becomes_ready = claim.phase == HolderPhase::Ready
        && match earlier_phase {
            Some(phase) => phase == HolderPhase::Starting,
            // A definition can be in service without any holder.
            None => claim.receipt.is_none() && is_excluded(),
        };
    // While another holder serves, the results are in use. Otherwise nobody gets the instance, so waiting for new ones is free.
    let serves = |it: &Holder| it.number != claim.number && it.is_live() && it.phase == HolderPhase::Ready;
    if becomes_ready && !facts.holders.iter().any(serves) {
        derive::forget_defined_results(state, &id, &facts);
    }
    // An attached holder takes over what another one has described. After a loss of state that one may come later.
    let described = facts.holders.iter().filter(|it| it.description.is_some()).max_by_key(|it| it.order);
    let described = described.filter(|_| facts.definition.is_none()).and_then(|it| it.description.clone());
    let holder = facts.holder_mut(claim.number).expect("it was found or admitted");
    holder.description = holder.description.take().or(described);
    holder.phase = holder.phase.max(claim.phase);
    holder.owns_port |= claim.owns_port;
    holder.traits.has_foreign_port |= claim.has_foreign_port;
    holder.traits.serves_udp = claim.serves_udp;
    holder.status = claim.status;
    holder.note = Arc::from(truncate_output(&claim.note));
    holder.note_heartbeat(now);
    if claim.found_port_closed {
        let holder = holder.clone();
        expire_others_at_port(&mut facts, &holder);
    }
    rebuild(state, &id, facts, now);
    Ok(())
}

/// A holder that was killed would otherwise vouch for its closed port until its TTL is over.
fn expire_others_at_port(facts: &mut InstanceFacts, witness: &Holder) {
    let is_gone = |other: &Holder| {
        other.number != witness.number
            && other.phase != HolderPhase::Starting
            && facts.place_of(other) == facts.place_of(witness)
    };
    let gone: Vec<bool> = facts.holders.iter().map(is_gone).collect();
    for (holder, _) in facts.holders.iter_mut().zip(gone).filter(|(_, is_gone)| *is_gone) {
        holder.deadline = None;
    }
}

/// Finds the instance of a holder that the agent does not know, and returns its facts with the holder added.
fn admit(
    state: &mut LocalState,
    claim: &HolderClaim,
    now: Instant,
) -> Result<(InstanceId, InstanceFacts), HolderError> {
    let choice::InstanceChoice { id, displaces_to } = choice::choose(state, claim)?;
    if let Some(other) = displaces_to {
        displace(state, &id, &other, now);
    }
    if claim.receipt.is_none() {
        files::revive(state, &id, now);
    }
    let service = &claim.service.service;
    let known = stand_in::facts_of(state, &id);
    let mut facts = known.unwrap_or_else(|| InstanceFacts::new(Arc::new(service.clone())));
    let live = facts.holders.iter().filter(|holder| holder.is_live());
    let described = live.filter_map(|holder| Some(&holder.description.as_ref()?.service));
    let mut names = facts.definition.as_deref().into_iter().chain(described).map(|it| &it.name);
    if let Some(owner) = names.find(|name| !choice::is_same_name(name, &service.name)) {
        return Err(HolderError::OtherService { id, owner: owner.clone(), claimed: service.name.clone() });
    }
    if facts.holders.len() >= HOLDERS_MAX {
        return Err(HolderError::TooManyHolders { id, max: HOLDERS_MAX });
    }
    let exists = state.services.contains_key(&id);
    let is_attached = claim.attaches && claim.receipt.as_ref().map_or(exists, |receipt| receipt.attached);
    let own_ttl = heartbeat_check(&claim.service).and_then(ttl_of);
    let shared_ttl =
        || checks_of(state, &id).filter_map(|check| ttl_of(&state.checks[check].definition)).min();
    let ttl = match own_ttl.or_else(shared_ttl) {
        Some(ttl) => ttl,
        None if is_attached && claim.receipt.is_none() => return Err(HolderError::NoTtl(id)),
        None => TTL,
    };
    let dismissed = state.fact_table().dismissal(&id).map_or(0, |dismissal| dismissal.up_to);
    let next = claim.unix_us.max(facts.newest.max(dismissed).saturating_add(1));
    let order = claim.receipt.as_ref().map_or(next, |receipt| receipt.order);
    let traits = HolderTraits {
        is_attached,
        has_chosen_id: claim.chooses_id,
        reports_start: claim.phase == HolderPhase::Starting || claim.chooses_id,
        pid: claim.pid,
        has_foreign_port: false,
        serves_udp: false,
    };
    let mut holder = new_holder(claim.number, order, &claim.service, ttl, traits);
    if is_attached {
        holder.description = None;
    }
    for check in holder.description.iter().flat_map(|description| &description.checks) {
        may_have(state, &derive::relabelled(check, &id))?;
    }
    if claim.receipt.is_some() {
        stand_in::forget_stand_in(&mut facts, &holder);
    }
    facts.newest = facts.newest.max(order);
    facts.holders.push(holder);
    Ok((id, facts))
}

/// A holder without a heartbeat so far.
fn new_holder(
    number: u64,
    order: u64,
    service: &ServiceDefinition,
    ttl: Duration,
    traits: HolderTraits,
) -> Holder {
    let heartbeat = heartbeat_check(service);
    let is_other = |check: &&CheckDefinition| Some(*check) != heartbeat && !is_start_check(check);
    let checks = service.checks.iter().filter(is_other).cloned().collect();
    Holder {
        number,
        order,
        description: Some(Arc::new(ServiceDefinition { service: service.service.clone(), checks })),
        traits,
        ttl,
        removed_after: heartbeat.and_then(|check| check.deregister_critical_after).unwrap_or(REMOVED_AFTER),
        phase: HolderPhase::Starting,
        owns_port: false,
        status: crate::model::CheckStatus::Passing,
        note: Arc::from(""),
        deadline: None,
        granted_until_ms: None,
    }
}

/// The check of a registration that stands for the holder's heartbeats.
fn heartbeat_check(service: &ServiceDefinition) -> Option<&CheckDefinition> {
    let id = Some(service.service.id.as_str());
    service.checks.iter().find(|it| it.id.as_str().strip_prefix("service:") == id && ttl_of(it).is_some())
}

fn is_start_check(check: &CheckDefinition) -> bool {
    check.id.as_str().starts_with(START_PREFIX)
}

/// Moves the holders of `from`, none of which is ready, to the free id `to`.
fn displace(state: &mut LocalState, from: &InstanceId, to: &InstanceId, now: Instant) {
    let mut facts = state.fact_table().get(from.as_str()).expect("it has live holders").clone();
    let holders = std::mem::take(&mut facts.holders);
    let moved =
        InstanceFacts { holders, newest: facts.newest, ..InstanceFacts::new(Arc::clone(&facts.last)) };
    rebuild(state, from, facts, now);
    rebuild(state, to, moved, now);
}

fn release(state: &mut LocalState, number: u64, crash: Option<CrashCause>, now: Instant) {
    if let Some((id, facts, _)) = find(state, number) {
        let (id, mut facts) = (id.clone(), facts.clone());
        facts.holders.retain(|holder| holder.number != number);
        rebuild(state, &id, facts, now);
    }
    state.fact_table_mut().add_released(number, crash);
}
