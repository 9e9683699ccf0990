//! Builds answers: JSON with the headers that clients need, and errors as plain text.

use super::refusals::RefusalNote;
use crate::model::abridged;
use crate::node::definition::{Invalid, InvalidKind};
use crate::serve::api::access::AccessDenial;
use axum::body::Body;
use http::header::{self, HeaderName, HeaderValue};
use http::{Response, StatusCode};
use serde::Serialize;

/// The answer of a handler.
pub(crate) type HttpReply = Response<Body>;

/// An error answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) status: StatusCode,
    pub(crate) text: String,
}

impl Failure {
    pub(crate) fn new(status: StatusCode, text: impl Into<String>) -> Self {
        Self { status, text: abridged(&text.into()) }
    }

    /// 400: the request is invalid.
    pub(crate) fn bad(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }

    /// 404.
    pub(crate) fn not_found(text: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, text)
    }

    /// 500, which clients of Consul interpret as "try again".
    pub(crate) fn internal(text: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, text)
    }

    /// 501: Shoal does not have this feature. The text says why.
    pub(crate) fn unsupported(thing: &str) -> Self {
        let text = format!(
            "{thing} not supported: this agent keeps no consensus store (see /v1/agent/self DebugConfig)"
        );
        Self::new(StatusCode::NOT_IMPLEMENTED, text)
    }

    pub(crate) fn into_reply(self) -> HttpReply {
        let note = self.note();
        let mut reply = text(self.status, self.text);
        reply.extensions_mut().insert(note);
        reply
    }

    pub(crate) fn note(&self) -> RefusalNote {
        RefusalNote { reason: self.text.clone(), is_unsupported: false }
    }
}

impl From<AccessDenial> for Failure {
    fn from(denial: AccessDenial) -> Self {
        Self::new(StatusCode::FORBIDDEN, denial.text)
    }
}

/// Marks a response whose status is the health of an instance, and so no error of the agent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StatusIsHealth;

impl From<Invalid> for Failure {
    fn from(Invalid { text, kind }: Invalid) -> Self {
        match kind {
            InvalidKind::Value => Self::bad(text),
            InvalidKind::Unknown => Self::not_found(text),
            InvalidKind::TaggedAddress => Self::internal(text),
        }
    }
}

pub(crate) type HandlerResult = Result<HttpReply, Failure>;

fn with_body(status: StatusCode, kind: Option<&'static str>, body: Body) -> HttpReply {
    let mut reply = Response::new(body);
    *reply.status_mut() = status;
    if let Some(kind) = kind {
        reply.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    }
    reply
}

/// 200 with an empty body, after a change.
pub(crate) fn done() -> HttpReply {
    with_body(StatusCode::OK, None, Body::empty())
}

pub(crate) fn text(status: StatusCode, text: impl Into<String>) -> HttpReply {
    with_body(status, Some("text/plain; charset=utf-8"), Body::from(text.into()))
}

/// 200 with JSON that is already rendered.
pub(crate) fn with_json(body: Body) -> HttpReply {
    with_body(StatusCode::OK, Some("application/json"), body)
}

/// Serializes an object or a list. With `pretty`, the JSON is indented by four spaces.
pub(crate) fn to_json<T: Serialize + ?Sized>(value: &T, pretty: bool) -> Result<Vec<u8>, Failure> {
    let failed = |e: serde_json::Error| Failure::internal(format!("could not write the answer: {e}"));
    if !pretty {
        return serde_json::to_vec(value).map_err(failed);
    }
    let mut bytes = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    let mut writer = serde_json::Serializer::with_formatter(&mut bytes, formatter);
    value.serialize(&mut writer).map_err(failed)?;
    bytes.push(b'\n');
    Ok(bytes)
}

/// Answers with an object or a list, as [`to_json`] writes it.
pub(crate) fn json<T: Serialize + ?Sized>(value: &T, pretty: bool) -> HandlerResult {
    Ok(with_json(Body::from(to_json(value, pretty)?)))
}

/// Sets a header. Does nothing if the value is not valid in a header.
pub(crate) fn set_header(reply: &mut HttpReply, name: &'static str, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        reply.headers_mut().insert(HeaderName::from_static(name), value);
    }
}

/// Adds to the [warnings](super::warnings) of a response. Commands print them.
pub(crate) fn with_warning(mut reply: HttpReply, warnings: impl IntoIterator<Item = String>) -> HttpReply {
    /// Proxies refuse long headers.
    const BYTES_MAX: usize = 3_000;
    for warning in warnings {
        let mut text = match reply.headers().get("x-shoal-warning").map(|earlier| earlier.to_str()) {
            Some(Ok(earlier)) => format!("{earlier}; "),
            Some(Err(_)) | None => String::new(),
        };
        text += &warning.replace(|c: char| c != ' ' && !c.is_ascii_graphic(), "?");
        if text.len() > BYTES_MAX {
            text.replace_range(BYTES_MAX.., "... (`shoal doctor` lists more)");
        }
        set_header(&mut reply, "x-shoal-warning", &text);
    }
    reply
}

/// The freshness of an answer. All reads of catalog and health return it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Freshness {
    /// The change index of the answer.
    pub(crate) index: u64,
    /// Milliseconds since the last datagram from a peer; 0 if there is no peer.
    pub(crate) last_contact_ms: u64,
    /// Whether the caller asked for a cached answer.
    pub(crate) cached: bool,
}

impl Freshness {
    pub(crate) fn apply(self, reply: &mut HttpReply) {
        set_header(reply, "x-consul-index", &self.index.to_string());
        set_header(reply, "x-consul-knownleader", "true");
        set_header(reply, "x-consul-lastcontact", &self.last_contact_ms.to_string());
        // `stale` is accurate, because the answer comes from this agent's copy of the catalog.
        set_header(reply, "x-consul-effective-consistency", "stale");
        set_header(reply, "x-consul-query-backend", "blocking-query");
        if self.cached {
            set_header(reply, "x-cache", "HIT");
            set_header(reply, "age", "0");
        }
    }
}
