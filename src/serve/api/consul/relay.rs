//! The Consul agent on this host during a migration, as `shoal consul` reports it.
//!
//! Once this agent has Consul's ports, it gets requests that are meant for Consul's agent. It refuses `consul leave` and
//! `consul reload`.
//! Changes of an instance that it knows only as a copy, or of a check that it does not know, go into a queue, from which
//! `shoal consul` takes them with its next report. The report after that brings the results.
//!
//! A report is `PUT /v1/shoal/registrars/consul`. For a day after any report, the agent refuses `/v1/agent/leave` and
//! `/v1/agent/reload` from Consul's own clients. A report with a body also takes requests: the body is a JSON list of results,
//! which may be empty, and the response has the queued `requests`. If none are queued, the agent waits up to a second for one.
//! Requests and results have an internal format, which `definition::relayed` defines.

use crate::model::{CheckStatus, LocalState, ServiceRecord};
use crate::node::definition::relayed::{RelayedChange, RelayedRequest, RelayedResult, RelayedRights};
use crate::serve::api::access::policy::Permission;
use crate::serve::api::access::tokens::Credential;
use crate::serve::api::access::{self, Caller};
use crate::serve::api::call::Call;
use crate::serve::api::call::exchange::{unknown_check, unknown_service};
use crate::serve::api::call::reply::{Failure, HandlerResult, done, json};
use crate::serve::pools::{PoolMeters, PoolName};
use http::StatusCode;
use http::header::USER_AGENT;
use serde_json::json as object;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout};

/// For how long after `shoal consul` has ended this host still counts as having an agent of Consul.
const CONSUL_COUNTS_FOR: Duration = Duration::from_secs(24 * 3_600);
/// How long a report waits for a request.
const REPORT_WAIT: Duration = Duration::from_secs(1);
/// How long a request waits for `shoal consul`, which may be restarting.
const TAKEN_WITHIN: Duration = Duration::from_secs(5);
/// How long it then waits for Consul's response.
const RESULT_WITHIN: Duration = Duration::from_secs(10);
/// Maximum number of requests in the queue. Further ones are refused, and heartbeats dropped.
const QUEUED_MAX: usize = 256;
/// Maximum length of a relayed output or reason in characters. Consul keeps 4,096 bytes.
const TEXT_CHARS_MAX: usize = 4_096;

#[derive(Debug, Default)]
struct RelayState {
    reported_at: Option<Instant>,
    /// When `shoal consul` last asked for requests.
    taken_at: Option<Instant>,
    last_number: u64,
    queued: Vec<(Instant, RelayedRequest)>,
    callers: BTreeMap<u64, oneshot::Sender<RelayedResult>>,
}

impl RelayState {
    /// Drops the requests that nobody waits for any more, and counts the rest.
    fn count_pending(&mut self) -> usize {
        self.queued.retain(|(at, _)| at.elapsed() < TAKEN_WITHIN * 2);
        self.callers.retain(|_, caller| !caller.is_closed());
        self.queued.len().max(self.callers.len())
    }
}

#[derive(Debug, Default)]
pub(crate) struct ConsulPresence {
    state: Mutex<RelayState>,
    has_requests: Notify,
}

impl ConsulPresence {
    fn state(&self) -> MutexGuard<'_, RelayState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Refuses `consul COMMAND`, which arrives here because this agent has the port that Consul had. Consul's CLI and its
    /// library send Go's default user agent. Other clients may well mean this agent.
    pub(crate) fn rule_out(&self, call: &Call, command: &str) -> Result<(), Failure> {
        let is_present = self.state().reported_at.is_some_and(|at| at.elapsed() < CONSUL_COUNTS_FOR);
        let is_go =
            call.headers.get(USER_AGENT).is_some_and(|name| name.as_bytes().starts_with(b"Go-http-client/"));
        if !is_present || !is_go || !matches!(call.caller.peer, Caller::Tcp(_)) {
            return Ok(());
        }
        let text = format!(
            "This is Shoal's agent, and `shoal consul` has run on this host within a day: expected `consul {command} \
             -http-addr=ADDRESS` with the new address of Consul's agent, or `shoal {command}` on the Unix \
             socket for Shoal's agent"
        );
        Err(Failure::new(StatusCode::CONFLICT, text))
    }

    pub(crate) fn measure_pool(&self, pools: &PoolMeters) {
        pools.get(PoolName::RelayedRequests).set(self.state().count_pending(), QUEUED_MAX);
    }

    fn is_running(&self) -> bool {
        self.state().reported_at.is_some_and(|at| at.elapsed() < TAKEN_WITHIN)
    }

    /// Returns the request's number and its result, or `None` if the queue is full.
    fn queue(
        &self,
        call: &Call,
        rights: RelayedRights,
        change: RelayedChange,
    ) -> Option<(u64, oneshot::Receiver<RelayedResult>)> {
        let mut state = self.state();
        if state.count_pending() >= QUEUED_MAX {
            call.app.pools.get(PoolName::RelayedRequests).count_refusal(call.caller.peer.pool_client());
            return None;
        }
        state.last_number += 1;
        let (number, (reply, result)) = (state.last_number, oneshot::channel());
        state.callers.insert(number, reply);
        state.queued.push((Instant::now(), RelayedRequest { number, rights, change }));
        self.has_requests.notify_one();
        Some((number, result))
    }

    /// Returns whether the request was still in the queue.
    fn withdraw(&self, number: u64) -> bool {
        let queued = &mut self.state().queued;
        queued.iter().position(|(_, it)| it.number == number).map(|at| queued.remove(at)).is_some()
    }

    /// An old request may have been followed by a contrary one that went to Consul directly.
    fn take(&self) -> Vec<RelayedRequest> {
        let queued = std::mem::take(&mut self.state().queued).into_iter();
        queued.filter(|(at, _)| at.elapsed() < TAKEN_WITHIN * 2).map(|(_, request)| request).collect()
    }
}

/// `PUT /v1/shoal/registrars/consul`. With a body, the caller takes requests.
pub(crate) async fn report(mut call: Call) -> HandlerResult {
    call.permits(Permission::SomeService)?;
    // A report changes how the agent treats the requests of others.
    match call.caller.credential {
        Credential::Named(_) => call.permits(Permission::Service("*"))?,
        Credential::TrustedNetwork => call.permits(Permission::Administer)?,
        Credential::NotRequired | Credential::Shared | Credential::ForConsul | Credential::Invalid => {}
    }
    call.app.consul_presence.state().reported_at = Some(Instant::now());
    call.note_consul();
    let body = call.body().await?;
    let mut requests = Vec::new();
    if !body.is_empty() {
        // The requests concern any service.
        call.permits(Permission::Service("*"))?;
        let results: Vec<RelayedResult> = serde_json::from_slice(&body)
            .map_err(|e| Failure::bad(format!("Request decode failed: expected a list of results: {e}")))?;
        let relay = &call.app.consul_presence;
        relay.state().taken_at = Some(Instant::now());
        for result in results {
            let caller = relay.state().callers.remove(&result.number);
            // The caller may have given up.
            caller.map(|caller| caller.send(result).ok());
        }
        requests = relay.take();
        if requests.is_empty() {
            timeout(REPORT_WAIT, relay.has_requests.notified()).await.ok();
            requests = relay.take();
        }
    }
    json(&object!({ "unconfirmed": 0, "requests": requests }), call.pretty())
}

/// The copy of the instance `id`, if that is registered only with Consul's agent.
pub(crate) fn copy_of<'a>(local: &'a LocalState, id: &str) -> Option<&'a ServiceRecord> {
    local.consul_copy(id).filter(|_| local.service_of(id).is_none())
}

pub(crate) fn shortened(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}

/// The copy that the call names by its own id. The caller means the original then, unless it is `shoal consul`.
fn named_copy<'a>(call: &Call, local: &'a LocalState) -> Option<&'a ServiceRecord> {
    let copy = local.consul_copy(call.id.strip_prefix("consul:")?).filter(|_| !call.query.has("copy"))?;
    call.app.consul_presence.state().taken_at.is_some_and(|at| at.elapsed() < TAKEN_WITHIN).then_some(copy)
}

/// Has Consul's agent make the change. Returns `None` unless the instance of the call is registered only there.
pub(crate) async fn relay(call: &Call, change: RelayedChange) -> Option<HandlerResult> {
    let copy = {
        let view = call.app.view.load();
        copy_of(view.local(), &call.id).or_else(|| named_copy(call, view.local()))?.clone()
    };
    if let Err(failure) = call.may_change(&copy.id) {
        return Some(Err(failure));
    }
    Some(exchange(call, RelayedRights { instance: original_of(&copy), node_checks: false }, change).await)
}

fn original_of(copy: &ServiceRecord) -> Option<(String, String)> {
    Some((copy.id_in_consul()?.to_owned(), copy.name.to_string()))
}

/// Queues a request, and waits for its result.
async fn exchange(call: &Call, rights: RelayedRights, change: RelayedChange) -> HandlerResult {
    let is_for_check = matches!(change, RelayedChange::DeregisterCheck { .. });
    let (relay, id) = (&call.app.consul_presence, &call.id);
    let unavailable = |why: &str| {
        Failure::new(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("{id:?} is registered with Consul's agent, {why}"),
        )
    };
    let unknown = |why: &str| {
        if is_for_check {
            return unknown_check(id);
        }
        let failure = unknown_service(id);
        Failure {
            text: format!("{} It is registered with Consul's agent, and {why}", failure.text),
            ..failure
        }
    };
    let (number, mut pending) =
        relay.queue(call, rights, change).ok_or_else(|| unavailable("for which too many requests wait"))?;
    let result = match timeout(TAKEN_WITHIN, &mut pending).await {
        Ok(result) => Ok(result),
        Err(_) if relay.withdraw(number) => {
            return Err(unknown(
                "no `shoal consul` takes requests for it: send this request to Consul's address.",
            ));
        }
        Err(_) => timeout(RESULT_WITHIN, pending).await,
    };
    let Ok(Ok(RelayedResult { status, text, .. })) = result else {
        return Err(unavailable("which did not respond in time; it may still execute the request"));
    };
    match status {
        200 => {
            access::changed(
                call.caller,
                if is_for_check { "deregister check in Consul" } else { "change service in Consul" },
                id,
            );
            Ok(done())
        }
        404 => Err(unknown(&text)),
        _ => Err(unavailable(&format!("and the request failed there: {text}"))),
    }
}

/// The caller's rights for the check of the call, if that may be registered only with Consul's agent.
///
/// A check of an instance shows in its copy. A check of the node need not show anywhere, since no instance may be left in
/// Consul. So while `shoal consul` runs, any unknown check may be one.
fn rights_for_check(call: &Call) -> Result<Option<RelayedRights>, Failure> {
    let view = call.app.view.load();
    let (local, check) = (view.local(), &call.id);
    if local.checks.get(check.as_str()).is_some() {
        return Ok(None);
    }
    let has_check = |copy: &&ServiceRecord| {
        copy.id_in_consul().is_some() && local.checks.get(format!("{}:{check}", copy.id).as_str()).is_some()
    };
    let node_checks = call.may(Permission::Administer);
    let Some(copy) = local.services.values().map(|it| &**it).find(has_check) else {
        let may_exist = node_checks && call.app.consul_presence.is_running();
        return Ok(may_exist.then_some(RelayedRights { instance: None, node_checks }));
    };
    let instance = match call.may_change(&copy.id) {
        Ok(()) => original_of(copy),
        Err(_) if node_checks => None,
        Err(failure) => return Err(failure),
    };
    Ok(Some(RelayedRights { instance, node_checks }))
}

/// Has Consul's agent deregister the check. Returns `None` unless the check may be registered only there.
pub(crate) async fn relay_check_removal(call: &Call) -> Option<HandlerResult> {
    Some(match rights_for_check(call).transpose()? {
        Ok(rights) => exchange(call, rights, RelayedChange::DeregisterCheck { check: call.id.clone() }).await,
        Err(failure) => Err(failure),
    })
}

/// Passes a heartbeat on if its check may be registered only with Consul's agent, and returns the response then.
///
/// That is a 404 even so, because it makes most programs register again, and only that moves them to Shoal. Those that
/// ignore it, such as Vault, keep their health in Consul.
pub(crate) fn relay_heartbeat(call: &Call, status: CheckStatus, output: &str) -> Result<(), Failure> {
    let Some(rights) = rights_for_check(call)? else { return Ok(()) };
    let (check, status, output) = (call.id.clone(), status.as_str().to_owned(), shortened(output));
    call.app.consul_presence.queue(call, rights, RelayedChange::Heartbeat { check, status, output });
    Err(unknown_check(&call.id))
}
