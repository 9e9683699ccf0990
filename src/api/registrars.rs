//! `PUT /v1/shoal/registrars/:id`: the report of `shoal pods`, `shoal containers` or `shoal consul` that it runs.

use super::access::{Caller, Permission};
use super::query::parse_bool;
use super::reply::{Failure, HandlerResult, json};
use super::route::Call;
use crate::model::{RegistrarFacts, RegistrarKind};
use crate::request::RegistrarReport;
use crate::view::View;
use arc_swap::ArcSwapOption;
use http::StatusCode;
use serde_json::json as object;
use std::time::Duration;
use tokio::time::Instant;

/// For how long after `shoal consul` has ended this host still counts as having an agent of Consul.
const CONSUL_COUNTS_FOR: Duration = Duration::from_secs(24 * 3_600);

/// When `shoal consul` has last reported.
#[derive(Debug, Default)]
pub(super) struct ConsulPresence(ArcSwapOption<Instant>);

impl ConsulPresence {
    /// Refuses `shoal COMMAND` over TCP while it may be `consul COMMAND`: this agent has the port that Consul had.
    pub(super) fn rule_out(&self, caller: Caller, command: &str) -> Result<(), Failure> {
        let is_present = self.0.load().as_ref().is_some_and(|at| at.elapsed() < CONSUL_COUNTS_FOR);
        if !is_present || !matches!(caller, Caller::Tcp(_)) {
            return Ok(());
        }
        let text = format!(
            "This is Shoal's agent, and `shoal consul` has run on this host within a day: expected `consul {command} \
             -http-addr=ADDRESS` with the new address of Consul's agent, or `shoal {command}` on the Unix socket for this one"
        );
        Err(Failure::new(StatusCode::CONFLICT, text))
    }
}

pub(super) fn report(call: &Call) -> HandlerResult {
    if call.id == "consul" {
        call.app.access.permits_some_registration(call.caller)?;
        call.app.consul_presence.0.store(Some(Instant::now().into()));
        return json(&object!({ "unconfirmed": 0 }), call.pretty());
    }
    let (kind, view) =
        (RegistrarKind::ALL.into_iter().find(|kind| kind.as_str() == call.id), call.app.view.load());
    let states = || {
        view.local()
            .checks
            .values()
            .filter(|it| kind.is_some() && RegistrarKind::of_check(&it.definition) == kind)
    };
    // A report vouches for the states, so it needs the permission to change them.
    match states().next() {
        Some(check) => call.may_change_check(&check.definition.id)?,
        None => call.app.permits(call.caller, Permission::Administer)?,
    }
    let kind = kind.ok_or_else(|| {
        Failure::not_found(format!("Unknown registrar {:?}: expected pods, containers or consul", call.id))
    })?;
    let text = call.query.get("following");
    let is_following = parse_bool(text).ok_or_else(|| {
        Failure::bad(format!("Invalid value for following: {text:?}: expected true or false"))
    })?;
    if let Some(reports) = call.app.registrar_reports.get() {
        // A loop that does not take reports has a gap in them, which is what it should see.
        reports.try_send(RegistrarReport { kind, is_following }).ok();
    }
    let unconfirmed = states().filter(|check| *check.output == *kind.unconfirmed()).count();
    json(&object!({ "unconfirmed": unconfirmed }), call.pretty())
}

/// The registrars in the cluster that are in trouble.
pub(super) fn troubles(view: &View) -> Vec<RegistrarFacts> {
    let of_kind = |kind: RegistrarKind| {
        view.values(kind.value_key()).map(move |(member, value)| RegistrarFacts {
            node: member.record.name.to_string(),
            registrar: kind.as_str().to_owned(),
            trouble: String::from_utf8_lossy(value.bytes()).into_owned(),
        })
    };
    RegistrarKind::ALL.into_iter().flat_map(of_kind).collect()
}
