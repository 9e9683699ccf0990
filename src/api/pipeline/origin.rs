//! Protection against web pages of other sites that send requests to this agent through a browser.
//!
//! A browser sends some requests of a page to other sites without asking them first. It hides the answer from
//! the page, but the agent would already have made the change. Except for reads, the browser adds the origin
//! of the page to each request (WHATWG Fetch, section 3.1). The agent rejects a change if this origin is not
//! the host that the request is addressed to. Other programs send no origin.

use crate::api::call::reply::Failure;
use http::header::{HOST, ORIGIN};
use http::request::Parts;
use http::{Method, StatusCode};

/// Rejects changes on behalf of a page from another site.
pub(crate) fn admits(parts: &Parts) -> Result<(), Failure> {
    if matches!(parts.method, Method::GET | Method::HEAD | Method::OPTIONS) {
        return Ok(());
    }
    let Some(header) = parts.headers.get(ORIGIN) else { return Ok(()) };
    let host = parts.headers.get(HOST).map(|host| host.as_bytes());
    let own =
        header.to_str().ok().and_then(|header| header.split_once("://")).map(|(_, authority)| authority);
    if own.is_some_and(|own| host.is_some_and(|host| own.as_bytes().eq_ignore_ascii_case(host))) {
        return Ok(());
    }
    let origin: String = String::from_utf8_lossy(header.as_bytes()).chars().take(100).collect();
    tracing::info!(target: "shoal::api::origin", origin, path = parts.uri.path(), "refused a change on behalf of a page from another site");
    let text = format!(
        "Permission denied: a web page of {origin:?} sent this request: expected no Origin, or this agent's own"
    );
    Err(Failure::new(StatusCode::FORBIDDEN, text))
}
