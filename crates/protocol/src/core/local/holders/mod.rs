//! Instances that processes hold: a state machine over three facts, from which it derives the instance.
//!
//! - The **definition** comes from a file, or from a registration without a holder. It outlives its holders.
//! - Each **holder** has its own port, phase and heartbeats. The instance shows the newest holder that can serve.
//! - An **operator's orders** are maintenance, which lasts until it is turned off, and the dismissal of current holders.
//!
//! Every command changes facts only, and then [`derive`] writes the instance and its checks into the [`LocalState`]. So
//! gossip, the state file and earlier releases see an ordinary instance. An instance without holders and orders has no
//! [`Holding`]: it is its own definition, and [`super`] alone applies to it.
//!
//! A holder repeats its whole claim with each heartbeat, along with the receipt from the last response. The alternative,
//! a registration followed by bare heartbeats, leaves the client to guess why the agent no longer knows it.

mod choice;
mod derive;
mod earlier;
mod orders;

pub(super) use orders::{after_result, apply_to_held, dismiss};

use super::{checks_of, files, may_have, ttl_of};
use crate::model::{
    CheckDefinition, DismissalCause, Holder, HolderClaim, HolderCommand, HolderError, HolderPhase,
    HolderReceipt, HolderRole, HolderStanding, HolderTraits, Holding, Holdings, InstanceId, Instant,
    LocalState, ServiceDefinition, truncate_output,
};
use derive::settle;
use std::sync::Arc;
use std::time::Duration;

/// Holders of one instance. Each worker of a server can be one.
const HOLDERS_MAX: usize = 256;
/// The TTL of a holder if neither it nor the definition has one.
const TTL: Duration = Duration::from_secs(10);
/// The default of [`Holder::removed_after`].
const REMOVED_AFTER: Duration = Duration::from_secs(3_600);
/// The maintenance reason of an instance whose holder drains. Clients of earlier releases recognise a drain by it.
pub(in crate::core) const DRAIN_REASON: &str = "the command is being stopped";
/// Begins the id of the check that is critical until a holder is ready: `_start:ID:PORT`.
const START_PREFIX: &str = "_start:";

/// Applies `command` to `state`. On an error `state` is unchanged.
pub fn apply(state: &mut LocalState, command: &HolderCommand, now: Instant) -> Result<(), HolderError> {
    let mut after = state.clone();
    match command {
        HolderCommand::Claim(claim) => take_claim(&mut after, claim, now)?,
        HolderCommand::Release(number) => release(&mut after, *number, false, now),
        HolderCommand::Crash(number) => release(&mut after, *number, true, now),
        HolderCommand::Earlier(command) => earlier::apply(&mut after, command, now)?,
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
pub fn standing(state: &LocalState, claim: &HolderClaim) -> Option<HolderStanding> {
    let Some((id, holding, holder)) = find(state, claim.number) else {
        let dismissed = Some(dismissal_of(state, claim)?);
        return Some(HolderStanding {
            receipt: HolderReceipt { dismissed, ..claim.receipt.clone()? },
            role: HolderRole::Dismissed,
            ttl: heartbeat_check(&claim.service).and_then(ttl_of).unwrap_or(TTL),
            address: String::new(),
            port: 0,
            is_port_taken: false,
            maintenance: None,
        });
    };
    let (address, port) = holding.place_of(holder);
    let takes_port = |other: &Holder| {
        other.number != holder.number
            && other.is_live()
            && (other.owns_port || other.phase == HolderPhase::Draining)
            && holding.place_of(other) == (address, port)
    };
    let name = holder.description.as_ref().map_or(&holding.last.name, |it| &it.service.name).clone();
    let (order, attached) = (holder.order, holder.traits.is_attached);
    Some(HolderStanding {
        receipt: HolderReceipt { id: id.clone(), name, order, attached, dismissed: None },
        role: holding.role_of(holder),
        ttl: holder.ttl,
        address: address.to_owned(),
        port,
        is_port_taken: port != 0 && holding.holders.iter().any(takes_port),
        maintenance: holding.maintenance.clone(),
    })
}

/// The state in which the instance shows this holder, to check its size before that happens.
pub(in crate::core) fn showing(state: &LocalState, number: u64, now: Instant) -> LocalState {
    let mut shown = state.clone();
    if let Some((id, holding, holder)) = find(state, number) {
        let holders = vec![Holder { phase: HolderPhase::Ready, ..holder.clone() }];
        settle(&mut shown, id, Holding { holders, ..holding.clone() }, now);
    }
    shown
}

/// Adds the saved facts to a state that was read from disk, and derives the instances again.
pub fn restore(state: &mut LocalState, saved: &Holdings, now: Instant) {
    saved.dismissals().for_each(|dismissal| state.holdings_mut().add_dismissal(dismissal.clone()));
    for (id, holding) in saved.iter() {
        settle(state, id, holding.clone(), now);
    }
}

/// Lets the holders lapse whose TTL is over. Returns whether there were any.
pub(super) fn expire(state: &mut LocalState, now: Instant) -> bool {
    let mut changed = false;
    while let Some((_, id)) = state.holdings().next_lapse().filter(|(at, _)| *at <= now).cloned() {
        change_holders(state, &id, now, |holder| holder.deadline = holder.deadline.filter(|at| *at > now));
        changed = true;
    }
    changed
}

/// Lets no holder lapse for the time `grace`, or for its TTL if that is shorter.
pub(super) fn postpone(state: &mut LocalState, grace: Duration, now: Instant) {
    let is_near = |holder: &Holder| holder.deadline.is_some_and(|at| at < now + grace);
    let near = state.holdings().iter().filter(|(_, holding)| holding.holders.iter().any(is_near));
    for id in near.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
        change_holders(state, &id, now, |holder| {
            holder.deadline = holder.deadline.map(|at| at.max(now + grace.min(holder.ttl)));
        });
    }
}

fn change_holders(state: &mut LocalState, id: &InstanceId, now: Instant, change: impl FnMut(&mut Holder)) {
    let mut holding = state.holdings().get(id.as_str()).expect("the id is that of a holding").clone();
    holding.holders.iter_mut().for_each(change);
    settle(state, id, holding, now);
}

fn find(state: &LocalState, number: u64) -> Option<(&InstanceId, &Holding, &Holder)> {
    let (id, holding) = state.holdings().of_holder(number)?;
    Some((id, holding, holding.holder(number)?))
}

/// Why a holder that the agent does not know was dismissed, if it was.
fn dismissal_of(state: &LocalState, claim: &HolderClaim) -> Option<DismissalCause> {
    let receipt = claim.receipt.as_ref()?;
    let dismissal = || state.holdings().dismissal(&receipt.id).filter(|it| receipt.order <= it.up_to);
    receipt.dismissed.or_else(|| Some(dismissal()?.cause))
}

fn take_claim(state: &mut LocalState, claim: &HolderClaim, now: Instant) -> Result<(), HolderError> {
    let (id, mut holding) = match find(state, claim.number) {
        Some((id, holding, _)) => (id.clone(), holding.clone()),
        None if dismissal_of(state, claim).is_some() => return Ok(()),
        None if state.holdings().is_released(claim.number) => {
            return Err(HolderError::Released(claim.number));
        }
        None => admit(state, claim, now)?,
    };
    // An attached holder takes over what another one has described. After a loss of state that one may come later.
    let described = holding.holders.iter().filter(|it| it.description.is_some()).max_by_key(|it| it.order);
    let described = described.filter(|_| holding.definition.is_none()).and_then(|it| it.description.clone());
    let holder = holding.holder_mut(claim.number).expect("it was found or admitted");
    holder.description = holder.description.take().or(described);
    holder.phase = holder.phase.max(claim.phase);
    holder.owns_port |= claim.owns_port;
    holder.traits.has_foreign_port |= claim.has_foreign_port;
    holder.status = claim.status;
    holder.note = Arc::from(truncate_output(&claim.note));
    holder.note_heartbeat(now);
    if claim.found_port_closed {
        let holder = holder.clone();
        lapse_others_at_port(&mut holding, &holder);
    }
    settle(state, &id, holding, now);
    Ok(())
}

/// A holder that was killed would otherwise vouch for its closed port until its TTL is over.
fn lapse_others_at_port(holding: &mut Holding, witness: &Holder) {
    let is_gone = |other: &Holder| {
        other.number != witness.number
            && other.phase != HolderPhase::Starting
            && holding.place_of(other) == holding.place_of(witness)
    };
    let gone: Vec<bool> = holding.holders.iter().map(is_gone).collect();
    for (holder, _) in holding.holders.iter_mut().zip(gone).filter(|(_, is_gone)| *is_gone) {
        holder.deadline = None;
    }
}

/// Finds the instance of a holder that the agent does not know, and returns its holding with the holder added.
fn admit(
    state: &mut LocalState,
    claim: &HolderClaim,
    now: Instant,
) -> Result<(InstanceId, Holding), HolderError> {
    let choice::InstanceChoice { id, displaces_to } = choice::choose(state, claim)?;
    if let Some(other) = displaces_to {
        displace(state, &id, &other, now);
    }
    if claim.receipt.is_none() {
        files::revive(state, &id, now);
    }
    let service = &claim.service.service;
    let known = earlier::holding_of(state, &id);
    let mut holding = known.unwrap_or_else(|| Holding::new(Arc::new(service.clone())));
    let live = holding.holders.iter().filter(|holder| holder.is_live());
    let described = live.filter_map(|holder| Some(&holder.description.as_ref()?.service));
    let mut names = holding.definition.as_deref().into_iter().chain(described).map(|it| &it.name);
    if let Some(owner) = names.find(|name| !choice::is_same_name(name, &service.name)) {
        return Err(HolderError::OtherService { id, owner: owner.clone(), claimed: service.name.clone() });
    }
    if holding.holders.len() >= HOLDERS_MAX {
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
    let dismissed = state.holdings().dismissal(&id).map_or(0, |dismissal| dismissal.up_to);
    let next = claim.unix_us.max(holding.newest.max(dismissed).saturating_add(1));
    let order = claim.receipt.as_ref().map_or(next, |receipt| receipt.order);
    let traits = HolderTraits {
        is_attached,
        has_chosen_id: claim.chooses_id,
        reports_start: claim.phase == HolderPhase::Starting || claim.chooses_id,
        pid: claim.pid,
        has_foreign_port: false,
    };
    let mut holder = new_holder(claim.number, order, &claim.service, ttl, traits);
    if is_attached {
        holder.description = None;
    }
    for check in holder.description.iter().flat_map(|description| &description.checks) {
        may_have(state, &derive::relabelled(check, &id))?;
    }
    if claim.receipt.is_some() {
        earlier::forget_stand_in(&mut holding, &holder);
    }
    holding.newest = holding.newest.max(order);
    holding.holders.push(holder);
    Ok((id, holding))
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
    let mut holding = state.holdings().get(from.as_str()).expect("it has live holders").clone();
    let holders = std::mem::take(&mut holding.holders);
    let moved = Holding { holders, newest: holding.newest, ..Holding::new(Arc::clone(&holding.last)) };
    settle(state, from, holding, now);
    settle(state, to, moved, now);
}

fn release(state: &mut LocalState, number: u64, has_crashed: bool, now: Instant) {
    if let Some((id, holding, _)) = find(state, number) {
        let (id, mut holding) = (id.clone(), holding.clone());
        holding.holders.retain(|holder| holder.number != number);
        settle(state, &id, holding, now);
    }
    state.holdings_mut().add_released(number, has_crashed);
}
