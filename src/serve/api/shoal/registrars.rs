//! `PUT /v1/shoal/registrars/:id`: the report of `shoal pods` or `shoal containers` that it runs. The report
//! of `shoal consul` goes to [`crate::serve::api::consul::relay`].
//!
//! Each command reports once a second, with the ID `pods` or `containers` and two query parameters:
//!
//! - `following` says whether the command can read from its source.
//! - `origin` names the Kubernetes node or container engine. A report covers only the instances from that origin.
//!
//! The response has the form `{"unconfirmed":0}`. It counts the instances that remain critical until the command has read its
//! source again. `node::driver::registrars` decides when an instance needs that confirmation.

use crate::model::{RegistrarFacts, RegistrarKind};
use crate::node::request::{RegistrarReport, Request};
use crate::serve::api::access::policy::Permission;
use crate::serve::api::call::Call;
use crate::serve::api::call::query::parse_bool;
use crate::serve::api::call::reply::{Failure, HandlerResult, json};
use crate::serve::api::consul::relay;
use crate::view::View;
use serde_json::json as object;

pub(crate) async fn report(call: Call) -> HandlerResult {
    if call.id == "consul" {
        return relay::report(call).await;
    }
    let (kind, view) =
        (RegistrarKind::ALL.into_iter().find(|kind| kind.as_str() == call.id), call.app.view.load());
    let origin = call.query.get("origin");
    let states = || kind.into_iter().flat_map(|kind| kind.states(view.local()));
    // A report vouches for the states, so it needs the permission to change them.
    match states().next() {
        Some((_, check)) => call.may_change_check(&check.definition.id)?,
        None => call.permits(Permission::Administer)?,
    }
    let kind = kind.ok_or_else(|| {
        Failure::not_found(format!("Unknown registrar {:?}: expected pods, containers or consul", call.id))
    })?;
    let text = call.query.get("following");
    let is_following = parse_bool(text).ok_or_else(|| {
        Failure::bad(format!("Invalid value for following: {text:?}: expected true or false"))
    })?;
    let report = RegistrarReport { kind, origin: origin.to_owned(), is_following };
    // An agent that has ended needs no report.
    call.app.within_timeout(call.app.requests.send(Request::Report(report))).await?.ok();
    let unconfirmed =
        states().filter(|(of, check)| *of == origin && kind.is_withdrawal(&check.output)).count();
    json(&object!({ "unconfirmed": unconfirmed }), call.pretty())
}

/// The registrars in the cluster that are in trouble.
pub(crate) fn troubles(view: &View) -> Vec<RegistrarFacts> {
    let of_kind = |kind: RegistrarKind| {
        view.values(kind.value_key()).map(move |(member, value)| RegistrarFacts {
            node: member.record.name.to_string(),
            registrar: kind.as_str().to_owned(),
            trouble: String::from_utf8_lossy(value.bytes()).into_owned(),
        })
    };
    RegistrarKind::ALL.into_iter().flat_map(of_kind).collect()
}
