//! `shoal/callers`: asks all members who has looked up which service.
//!
//! `PUT /v1/shoal/callers/template` is for `shoal render`. The body is a JSON list of up to 10,000 service names, and `dc`
//! names their cluster. The request blocks for 25 seconds, during which the agent records the client as an active `template`
//! caller of those services. It requires the `read` permission, and returns 409 if the agent does not record callers.

use crate::host::edge::task;
use crate::serve::api::call::Call;
use crate::serve::api::call::exchange::refused;
use crate::serve::api::call::query::wanted_cluster;
use crate::serve::api::call::reply::done;
use crate::serve::api::call::reply::{Failure, HandlerResult, to_json, with_json};
use crate::serve::callers::report::{FinishedSurvey, SurveyScope};
use crate::serve::callers::{CallerSelection, REMEMBERED_FOR, is_defined};
use crate::serve::callers::{LookupInterface, ObservedLookup, WatchRecord};
use crate::serve::history::when;
use http::StatusCode;
use std::time::Duration;
use tokio::time::Instant;

/// What a request wants to know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallerListing {
    OfService,
    Unused,
    Missing,
    Graph,
}

pub(crate) async fn list(call: &Call, listing: CallerListing) -> HandlerResult {
    let surveyor = &call.app.callers;
    if !["", &call.app.info.datacenter].contains(&call.query.get("dc")) {
        let cluster = call.query.get("dc");
        return Err(Failure::bad(format!(
            "dc={cluster}: an agent can ask only the members of its own cluster"
        )));
    }
    let service = call.query.get("service").to_owned();
    let is_registered = match listing {
        CallerListing::OfService if service.is_empty() => {
            return Err(Failure::bad("service is missing: expected a name"));
        }
        CallerListing::OfService => is_defined(&call.app.view.load(), &service),
        CallerListing::Unused | CallerListing::Graph => true,
        CallerListing::Missing => false,
    };
    let (since_unix_ms, since) = period(call)?;
    let survey = async {
        match listing {
            CallerListing::OfService => surveyor.survey_service(&service, since).await,
            CallerListing::Unused => surveyor.survey_usage(since).await,
            CallerListing::Missing => surveyor.survey(CallerSelection::InVain, since).await,
            CallerListing::Graph => surveyor.survey(CallerSelection::All, since).await,
        }
    };
    let members = call.app.within_timeout(survey).await?.map_err(refused)?;
    let unlisted = call.app.within_timeout(surveyor.unlisted_members()).await?.map_err(refused)?;
    let scope = SurveyScope {
        since_unix_ms,
        now_unix_ms: when::unix_ms_of(&when::now()),
        // A service that is gone may have been registered when it was looked up.
        has_registered: listing != CallerListing::Missing,
        has_unknown: !is_registered,
    };
    let (view, pretty) = (call.app.view.load(), call.pretty());
    // A hundred thousand rows would hold up lookups.
    let render = move || {
        let survey = FinishedSurvey { members: &members, view: &view, unlisted, scope };
        match listing {
            CallerListing::OfService => to_json(&survey.of_service(&service), pretty),
            CallerListing::Unused => to_json(&survey.unused(), pretty),
            CallerListing::Missing => to_json(&survey.missing(), pretty),
            CallerListing::Graph => to_json(&survey.graph(), pretty),
        }
    };
    let body = task::spawn_blocking(render).await.map_err(|error| Failure::internal(error.to_string()))??;
    Ok(with_json(body.into()))
}

/// The start of the period that the request is about, by the wall clock and by the monotonic clock.
fn period(call: &Call) -> Result<(u64, Instant), Failure> {
    // In this order, a delay between the two makes the period longer and not shorter.
    let (instant, now) = (Instant::now(), when::now());
    let now_ms = when::unix_ms_of(&now);
    let since_ms = call.when("since")?.map_or(0, |since| since.start_ms(&now));
    let within_ms = now_ms.checked_sub(since_ms).ok_or_else(|| {
        Failure::bad(format!("since is {}: expected a time in the past", when::rfc_3339(since_ms)))
    })?;
    let within = Duration::from_millis(within_ms).min(REMEMBERED_FOR);
    // `now_ms` is rounded down.
    Ok((now_ms - u64::try_from(within.as_millis()).unwrap_or(0), instant - within - Duration::from_millis(1)))
}

/// How long one request keeps the services of a template current. Clients give up after 30 seconds.
const TEMPLATE_WAIT: Duration = Duration::from_secs(25);
/// The services of one template, as `shoal render` limits them.
const TEMPLATE_SERVICES_MAX: usize = 10_000;

/// `shoal/callers/template`: the services in the body count as current for as long as the request waits. A template follows
/// the changes of the whole catalog, so no other request shows what it depends on.
pub(crate) async fn keep_template_current(mut call: Call) -> HandlerResult {
    let invalid =
        |why: String| Failure::bad(format!("Request decode failed: {why}: expected a list of service names"));
    let services: Vec<String> =
        serde_json::from_slice(&call.body().await?).map_err(|e| invalid(e.to_string()))?;
    if services.len() > TEMPLATE_SERVICES_MAX {
        return Err(invalid(format!("more than {TEMPLATE_SERVICES_MAX} names")));
    }
    let off = || {
        Failure::new(StatusCode::CONFLICT, "this agent records no callers: expected record_callers = true")
    };
    let recorder = call.app.callers.recorder().ok_or_else(off)?;
    let permit = call.app.waiter_permit(call.caller.peer)?;
    let cluster = wanted_cluster(&call.query, &call.app.info.datacenter).unwrap_or_default();
    let (interface, source) = (LookupInterface::Template, call.caller.peer.source());
    let keep = |service: String| {
        recorder.keep_current(ObservedLookup { service: &service, cluster, interface, source })
    };
    let _watches: Vec<WatchRecord> = services.into_iter().filter(|name| !name.is_empty()).map(keep).collect();
    call.app.wait_with(&permit, std::pin::pin!(tokio::time::sleep(TEMPLATE_WAIT))).await?;
    Ok(done())
}
