//! `shoal/proxies`: lists the proxies, each of which reports to `shoal/proxies/report`.
//!
//! A report needs only the permission `read`, because it changes no lookup. The status 409 asks the proxy to report everything again.

use crate::serve::api::access::policy::Permission;
use crate::serve::api::call::Call;
use crate::serve::api::call::reply::{Failure, HandlerResult, done, json};
use crate::serve::callers::ReportRefusal;
use http::StatusCode;

pub(crate) async fn report(mut call: Call) -> HandlerResult {
    let report = serde_json::from_slice(&call.body().await?).map_err(|error| {
        Failure::bad(format!("Request decode failed: {error}: expected a proxy's report"))
    })?;
    call.app.callers.proxies().report(call.caller.peer.source(), report).map_err(|refusal| {
        let status = match refusal {
            ReportRefusal::InvalidAddress(_) => StatusCode::BAD_REQUEST,
            ReportRefusal::UnknownProcess => StatusCode::CONFLICT,
            ReportRefusal::Full => StatusCode::TOO_MANY_REQUESTS,
        };
        Failure::new(status, refusal.to_string())
    })?;
    Ok(done())
}

pub(crate) fn list(call: &Call) -> HandlerResult {
    let mut listing = call.app.callers.proxies().listing(&call.app.view.load());
    if !call.may(Permission::Callers) {
        listing
            .proxies
            .iter_mut()
            .flat_map(|proxy| &mut proxy.names)
            .for_each(|names| names.without_service.clear());
    }
    json(&listing, call.pretty())
}
