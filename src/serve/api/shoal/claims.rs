//! `/v1/shoal/holders`: processes claim an instance of this host, repeat the claim as their heartbeat, and release it.
//!
//! The rules are in `core::local::holders`.

use crate::model::{
    CheckDefinition, CheckKind, CheckStatus, ClaimResponse, CrashCause, Holder, HolderClaim, HolderCommand,
    HolderError, HolderPhase, HolderReceipt, HolderRole, InstanceFacts, InstanceId, LocalState, Port,
    ServiceDefinition, ServiceRecord,
};
use crate::node::definition::{repeated_registration, service_registration};
use crate::node::request::{HolderRefusal, HolderRequest, HolderResponse, Request, RequestError};
use crate::serve::api::access;
use crate::serve::api::access::policy::Permission;
use crate::serve::api::call::Call;
use crate::serve::api::call::exchange::refused;
use crate::serve::api::call::reply::{Failure, HandlerResult, done, json, with_warning};
use crate::serve::api::consul::local_writes::not_saved;
use crate::serve::api::consul::relay::copy_of;
use crate::serve::history::{ChangeTarget, PendingChange};
use http::StatusCode;
use serde::Deserialize;
use shoal_types::api::{ClaimStanding, HeldId, ListedHolder};
use tokio::sync::oneshot;

/// A holder's claim on an instance.
///
/// It is parsed into a [`HolderClaim`].
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ClaimBody {
    /// The instance. The TTL check `service:ID` sets the holder's TTL. Without that check, the TTL comes from the
    /// instance's definition, or defaults to 10 s.
    ///
    /// Schema: `SERVICE`
    service: serde_json::Value,
    /// Lets the agent [choose the ID](reference/holders.md#which-instance-the-command-uses).
    #[serde(default, rename = "ChooseID")]
    choose_id: bool,
    /// The ID is only a default, so the agent chooses one unless the name has a definition or is a single writer.
    #[serde(default, rename = "DefaultID")]
    default_id: bool,
    /// The holder has opened only a UDP socket at the port.
    #[serde(default, rename = "UDP")]
    udp: bool,
    /// Attaches to the existing instance without changing it. `Service` applies only if no instance exists.
    #[serde(default)]
    attach: bool,
    /// `ready` by default. A holder cannot return to an earlier phase.
    phase: Option<HolderPhase>,
    /// The heartbeat's status; `passing` by default.
    ///
    /// Schema: `Option<CheckStatus>`
    status: Option<String>,
    /// The heartbeat's output.
    #[serde(default)]
    note: String,
    /// The holder is known to own the listening socket.
    #[serde(default)]
    owns_port: bool,
    /// Nothing listens on the port, so other holders of that port are ignored until their next heartbeat.
    #[serde(default)]
    port_closed: bool,
    /// Another process had the port open before the holder started.
    #[serde(default)]
    port_foreign: bool,
    /// The weights in `Service` override the definition's, even if they are 1.
    #[serde(default)]
    sets_weight: bool,
    /// The holder's process ID, for `shoal wait --pid`.
    #[serde(default, rename = "PID")]
    pid: u32,
    /// The receipt from the last response.
    receipt: Option<HolderReceipt>,
}

impl Call {
    /// Sends a holder's command to the agent's loop, and waits for the reply.
    async fn ask_for_holder(&self, command: HolderCommand) -> Result<HolderResponse, Failure> {
        let (reply, answer) = oneshot::channel();
        let held = |number| Some(self.app.view.load().local().fact_table().of_holder(number)?.0.to_string());
        let reason = matches!(command, HolderCommand::Release(_) | HolderCommand::Crash(..)).then(|| {
            match self.query.get("reason") {
                "" => "its holder ended",
                given => given,
            }
        });
        let pending = self.expect_change(|| ChangeTarget::of_holder(&command, held), reason);
        let exchange = async {
            self.app.requests.send(Request::Holder(HolderRequest { command, reply })).await.ok()?;
            answer.await.ok()
        };
        let response = self.app.within_timeout(exchange).await?;
        pending.into_iter().for_each(PendingChange::answered);
        match response {
            Some(Ok(response)) => Ok(response),
            None => Err(refused(RequestError::ShuttingDown)),
            Some(Err(HolderRefusal::Request(error))) => Err(refused(error)),
            Some(Err(HolderRefusal::Rules(HolderError::Local(error)))) => Err(refused(error.into())),
            Some(Err(HolderRefusal::Rules(error))) => Err(conflict(&error)),
        }
    }

    /// The number in the path, and the instance of the holder with that number if the agent knows one.
    fn named_holder(&self) -> Result<(u64, Option<InstanceId>), Failure> {
        self.permits(Permission::SomeService)?;
        let invalid =
            || Failure::bad(format!("Invalid holder {:?}: expected a whole number above 0", self.id));
        let number = self.id.parse().ok().filter(|number| *number != 0).ok_or_else(invalid)?;
        let id = self.app.view.load().local().fact_table().of_holder(number).map(|(id, _)| id.clone());
        id.iter().try_for_each(|id| self.may_change(id))?;
        Ok((number, id))
    }

    fn may_claim(&self, claim: &HolderClaim, known: Option<&InstanceId>) -> Result<(), Failure> {
        claim.service.checks.iter().try_for_each(|check| self.admits(check))?;
        claim.receipt.iter().try_for_each(|receipt| self.may_change(&receipt.id))?;
        self.may_register(&claim.service, known.or(claim.receipt.as_ref().map(|receipt| &receipt.id)))
    }
}

fn conflict(error: &HolderError) -> Failure {
    Failure::new(StatusCode::CONFLICT, error.to_string())
}

pub(crate) async fn claim_or_release(call: Call) -> HandlerResult {
    if call.method == http::Method::DELETE { release(call).await } else { claim(call).await }
}

async fn claim(mut call: Call) -> HandlerResult {
    let (number, known) = call.named_holder()?;
    let body = call.body().await?;
    let unix_us = call.app.steady_unix_us();
    let claim = parse(number, &body, call.app.view.load().local(), unix_us)?;
    call.may_claim(&claim, known.as_ref())?;
    call.note_provider(claim.service.service.name.as_str(), true);
    let mut warnings = Vec::new();
    let is_new = known.is_none() && claim.receipt.is_none();
    if is_new {
        refuse_copy(&claim, call.app.view.load().local())?;
        warnings = call.app.registration_warnings(&claim.service);
    }
    let response = call.ask_for_holder(HolderCommand::Claim(Box::new(claim))).await?;
    let claim_response = response.claim_response.ok_or_else(|| conflict(&HolderError::Released(number)))?;
    if known.is_none() && claim_response.role != HolderRole::Dismissed {
        access::changed(call.caller, "register service", claim_response.receipt.id.as_str());
        call.app.refusals.note_registered(claim_response.receipt.name.as_str());
    }
    if is_new {
        warnings.extend(unchecked_port(number, call.app.view.load().local()));
    }
    let reply = json(&standing(&claim_response), call.pretty())?;
    warnings.extend(response.unsaved.as_deref().map(not_saved));
    Ok(with_warning(reply, warnings))
}

/// Warns a holder without checks of its own if the definition's checks cannot be aimed at its port.
/// It would get traffic however it responds.
fn unchecked_port(number: u64, local: &LocalState) -> Option<String> {
    let (id, facts) = local.fact_table().of_holder(number)?;
    let (holder, defined_port) = (facts.holder(number)?, facts.definition.as_ref()?.port);
    let port = facts.place_of(holder).1;
    let is_active = |check: &&CheckDefinition| matches!(check.kind, CheckKind::ActiveCheck(_));
    let mut own = holder.description.iter().flat_map(|description| &description.checks);
    if port == defined_port || own.any(|check| is_active(&check)) {
        return None;
    }
    let in_use = local.checks.of(Some(id)).map(|check| &*check.definition);
    let in_use = in_use.filter(|check| facts.derived.iter().all(|derived| derived.id != check.id));
    let defined: Vec<_> =
        in_use.chain(facts.set_aside.iter().map(|check| &*check.definition)).filter(is_active).collect();
    // The checks of a definition without a port apply to every holder, and a script may find the port by itself.
    let covers = |check: &&CheckDefinition| match target_port(check) {
        Some(target) if defined_port == 0 => target == port,
        Some(target) => target == defined_port,
        None => defined_port == 0,
    };
    if defined.iter().any(covers) {
        return None;
    }
    Some(format!(
        "the check {} in the definition of {id} does not cover port {port}, so callers get that port as soon as it is open; \
         add a check of your own, such as --check-http http://127.0.0.1:{port}/health",
        defined.first()?.id
    ))
}

fn target_port(check: &CheckDefinition) -> Option<Port> {
    let CheckKind::ActiveCheck(check) = &check.kind else { return None };
    check.target.port()
}

fn parse(number: u64, body: &[u8], local: &LocalState, unix_us: u64) -> Result<HolderClaim, Failure> {
    let body: ClaimBody = serde_json::from_slice(body)
        .map_err(|error| Failure::bad(format!("Request decode failed: {error}")))?;
    let status = body.status.as_deref().unwrap_or("passing");
    let statuses = [CheckStatus::Passing, CheckStatus::Warning, CheckStatus::Critical];
    let Some(status) = statuses.into_iter().find(|known| known.as_str() == status) else {
        return Err(Failure::bad(format!(
            "Invalid Status {status:?}: expected passing, warning or critical"
        )));
    };
    let define = if body.receipt.is_some() { repeated_registration } else { service_registration };
    let mut claim = HolderClaim {
        number,
        service: define(body.service.to_string().as_bytes())?,
        chooses_id: body.choose_id,
        has_default_id: body.default_id,
        serves_udp: body.udp,
        attaches: body.attach,
        phase: body.phase.unwrap_or(HolderPhase::Ready),
        status,
        note: body.note,
        owns_port: body.owns_port,
        has_foreign_port: body.port_foreign,
        pid: body.pid,
        found_port_closed: body.port_closed,
        receipt: body.receipt,
        unix_us,
    };
    if body.sets_weight {
        claim.insist_on_weights();
    }
    resolve_target(&mut claim, local);
    Ok(claim)
}

/// `shoal heartbeat` accepts an id in place of a name. The holder then belongs to that instance's service.
fn resolve_target(claim: &mut HolderClaim, local: &LocalState) {
    let ServiceDefinition { service, .. } = &mut claim.service;
    let may_be_id = claim.attaches || claim.chooses_id;
    let name = match &claim.receipt {
        Some(receipt) => Some(&receipt.name),
        None => local.service_of(service.id.as_str()).filter(|_| may_be_id),
    };
    if let Some(name) = name.filter(|name| !name.as_str().eq_ignore_ascii_case(service.name.as_str())) {
        service.name = name.clone();
        claim.chooses_id = false;
    }
}

/// A holder cannot serve a copy of Consul's instance, which `shoal consul` keeps equal to its original. If the claim
/// describes no instance, it would create one without a port, which then replaces the original.
fn refuse_copy(claim: &HolderClaim, local: &LocalState) -> Result<(), Failure> {
    let wanted = &claim.service.service;
    let all = || local.services.values().map(|it| &**it);
    let is_named =
        |it: &&ServiceRecord| claim.chooses_id && it.name.as_str().eq_ignore_ascii_case(wanted.name.as_str());
    let has_own = local.service_of(wanted.id.as_str()).is_some()
        || all().filter(is_named).any(|it| it.id_in_consul().is_none());
    let meant = copy_of(local, wanted.id.as_str()).into_iter().chain(all().filter(is_named));
    let meant = meant.filter(|it| claim.attaches && !has_own && it.port != 0);
    let Some((copy, id)) =
        all().filter(|it| it.id == wanted.id).chain(meant).find_map(|it| Some((it, it.id_in_consul()?)))
    else {
        return Ok(());
    };
    let port = if copy.port == 0 { String::new() } else { format!(" --port {}", copy.port) };
    let text = format!(
        "{id:?} is registered with Consul's agent, and its copy {:?} cannot be held: expected a description of the \
         instance, such as `shoal run {} --id {id}{port} -- CMD`",
        copy.id.as_str(),
        copy.name
    );
    Err(Failure::new(StatusCode::CONFLICT, text))
}

async fn release(call: Call) -> HandlerResult {
    let (number, id) = call.named_holder()?;
    let number_in = |name: &str| match call.query.get(name) {
        "" => Ok(None),
        text => text
            .parse()
            .map(Some)
            .map_err(|_| Failure::bad(format!("Invalid {name}={text:?}: expected a number from 0 to 255"))),
    };
    let cause = number_in("signal")?.map(CrashCause::Signal).or(number_in("status")?.map(CrashCause::Status));
    let command = match call.query.get("crashed") {
        "" | "false" => HolderCommand::Release(number),
        "true" => HolderCommand::Crash(number, cause.unwrap_or(CrashCause::Unknown)),
        other => return Err(Failure::bad(format!("Invalid crashed={other:?}: expected true or false"))),
    };
    let response = call.ask_for_holder(command).await?;
    if let Some(id) = id {
        access::changed(call.caller, "deregister service", id.as_str());
    }
    Ok(with_warning(done(), response.unsaved.as_deref().map(not_saved)))
}

pub(crate) fn list(call: &Call) -> HandlerResult {
    let view = call.app.view.load();
    let all: Vec<_> = view.local().fact_table().iter().map(|(id, facts)| shape(id, facts)).collect();
    json(&all, call.pretty())
}

fn standing(response: &ClaimResponse) -> ClaimStanding<&HolderReceipt> {
    ClaimStanding {
        receipt: &response.receipt,
        role: response.role.as_str().to_owned(),
        ttl_seconds: response.ttl.as_secs_f64(),
        address: response.address.clone(),
        port: response.port,
        port_taken: response.is_port_taken,
        maintenance: response.maintenance.clone(),
    }
}

fn shape(id: &InstanceId, facts: &InstanceFacts) -> HeldId {
    let mut holders: Vec<&Holder> = facts.holders.iter().collect();
    holders.sort_by_key(|holder| holder.order);
    let holders = holders.into_iter().map(|holder| {
        let (address, port) = facts.place_of(holder);
        ListedHolder {
            address: address.to_owned(),
            port,
            phase: holder.phase.as_str().to_owned(),
            role: facts.role_of(holder).as_str().to_owned(),
            live: holder.is_live(),
            port_foreign: holder.traits.has_foreign_port,
            pid: holder.traits.pid.into(),
        }
    });
    HeldId {
        id: id.to_string(),
        name: facts.last.name.to_string(),
        defined: facts.definition.is_some(),
        maintenance: facts.maintenance.clone(),
        holders: holders.collect(),
    }
}
