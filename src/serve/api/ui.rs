//! The dashboard under `/ui/`: static files that are part of the program.
//!
//! The files contain no data and need no permission. In the browser, the dashboard gets its data from the API
//! with the token of its user. It loads nothing but these files, so the response headers forbid everything
//! else: other origins, inline scripts and styles, frames, and (with trusted types) any conversion of text to
//! markup.
//!
//! The page follows the stream of changes, like `shoal top`, and redraws at most every 80 ms. It polls metrics,
//! round-trip times and coordinates, and requests routing and timelines after changes. It reads the stream with `fetch`, because an `EventSource`
//! cannot send a token. Its memory is bounded: 10,000 instances (in larger clusters only those of the service
//! on view), 500 live events, 5,000 events for each query of the history, 150 readings, and 100 rows of a table.
//! `.ci/ui` tests it in Chromium.

use crate::serve::api::call::Call;
use crate::serve::api::call::reply::{Failure, HandlerResult, HttpReply, set_header};
use axum::body::Body;
use http::header::{ACCEPT, CONTENT_LENGTH, IF_NONE_MATCH};
use http::{HeaderMap, StatusCode};

/// The path of the dashboard.
pub(super) const BASE_PATH: &str = "/ui/";

const POLICY: &str = "default-src 'self'; object-src 'none'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

struct File {
    name: &'static str,
    body: &'static [u8],
}

macro_rules! files {
    ($($name:literal),* $(,)?) => {
        &[$(File { name: $name, body: include_bytes!(concat!("ui/", $name)) }),*]
    };
}

const FILES: &[File] = files![
    "index.html",
    "icon.svg",
    "base.css",
    "parts.css",
    "views.css",
    "states.css",
    "theme.js",
    "main.js",
    "api.js",
    "stream.js",
    "store.js",
    "severity.js",
    "input.js",
    "changes.js",
    "feed.js",
    "dom.js",
    "format.js",
    "table.js",
    "header.js",
    "summary.js",
    "health.js",
    "routing.js",
    "access.js",
    "services.js",
    "attention.js",
    "instances.js",
    "callers.js",
    "dependencies.js",
    "graph.js",
    "impact.js",
    "diagram.js",
    "layout.js",
    "viewport.js",
    "dagre.min.js",
    "drains.js",
    "departures.js",
    "proxies.js",
    "links.js",
    "refusals.js",
    "members.js",
    "latency.js",
    "projection.js",
    "events.js",
    "entries.js",
    "history.js",
    "range.js",
    "timeline.js",
    "spans.js",
    "bars.js",
    "states.js",
    "moment.js",
    "metrics.js",
    "charts.js",
];

impl File {
    fn kind(&self) -> &'static str {
        match self.name.rsplit_once('.') {
            Some((_, "html")) => "text/html; charset=utf-8",
            Some((_, "css")) => "text/css; charset=utf-8",
            Some((_, "js")) => "text/javascript; charset=utf-8",
            Some((_, "svg")) => "image/svg+xml",
            Some(_) | None => "application/octet-stream",
        }
    }

    fn tag(&self) -> String {
        format!("\"{:016x}\"", xxhash_rust::xxh3::xxh3_64(self.body))
    }
}

/// Answers with a file, or with 304 if the caller has the same version.
pub(super) fn file(call: &Call) -> HandlerResult {
    let name = if call.id.is_empty() { "index.html" } else { &call.id };
    let Some(file) = FILES.iter().find(|file| file.name == name) else {
        let text = format!("the dashboard has no file {name:?}; open {BASE_PATH}");
        return Ok(with_policy(Failure::not_found(text).into_reply()));
    };
    let tag = file.tag();
    let mut reply = if has(&call.headers, &tag) {
        let mut reply = HttpReply::new(Body::empty());
        *reply.status_mut() = StatusCode::NOT_MODIFIED;
        reply
    } else {
        let mut reply = HttpReply::new(Body::from(file.body));
        reply.headers_mut().insert(CONTENT_LENGTH, file.body.len().into());
        set_header(&mut reply, "content-type", file.kind());
        reply
    };
    set_header(&mut reply, "etag", &tag);
    // After an upgrade of the agent the files differ. Revalidating a file costs only a few hundred bytes.
    set_header(&mut reply, "cache-control", "no-cache");
    Ok(with_policy(reply))
}

/// Whether the caller has the version with this tag (RFC 9110, section 13.1.2).
fn has(headers: &HeaderMap, tag: &str) -> bool {
    let values = headers.get_all(IF_NONE_MATCH).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|list| list.split(',')).map(str::trim).any(|known| {
        let known = known.trim_prefix("W/");
        known == "*" || known == tag
    })
}

fn with_policy(mut reply: HttpReply) -> HttpReply {
    for (name, value) in [
        ("content-security-policy", POLICY),
        ("x-content-type-options", "nosniff"),
        ("x-frame-options", "DENY"),
        ("referrer-policy", "no-referrer"),
        ("cross-origin-opener-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
    ] {
        set_header(&mut reply, name, value);
    }
    reply
}

/// Redirects the caller to the dashboard.
pub(super) fn redirect() -> HttpReply {
    let mut reply =
        crate::serve::api::call::reply::text(StatusCode::FOUND, format!("the dashboard is at {BASE_PATH}\n"));
    set_header(&mut reply, "location", BASE_PATH);
    set_header(&mut reply, "vary", "accept");
    set_header(&mut reply, "cache-control", "no-cache");
    with_policy(reply)
}

/// Whether the caller is a browser that wants to display a page. Programs that only check whether the agent
/// responds do not ask for HTML.
pub(super) fn wants_page(headers: &HeaderMap) -> bool {
    let values = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|list| list.split(',')).any(|kind| kind.trim_start().starts_with("text/html"))
}

/// Name and content of each file.
#[cfg(test)]
pub(super) fn files() -> impl Iterator<Item = (&'static str, &'static [u8])> {
    FILES.iter().map(|file| (file.name, file.body))
}
