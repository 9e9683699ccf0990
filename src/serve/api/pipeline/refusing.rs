//! Decides which responses are refusals, and enters them in the [record](crate::serve::api::call::refusals).

use super::routes::ApiRoute;
use super::subjects::RequestSubject;
use crate::serve::api::App;
use crate::serve::api::access::Caller;
use crate::serve::api::access::policy::Permission;
use crate::serve::api::access::tokens::Requester;
use crate::serve::api::call::query::{QueryString, decode};
use crate::serve::api::call::recording::PURPOSE_HEADER;
use crate::serve::api::call::refusals::RefusalNote;
use crate::serve::api::call::reply::HttpReply;
use crate::serve::api::call::unread::UnreadBody;
use http::header::USER_AGENT;
use http::request::Parts;
use http::{Method, StatusCode};
use shoal_types::api::{RefusalKind, RefusalSource};

/// The beginning of a user agent names the program.
const USER_AGENT_BYTES_MAX: usize = 60;

/// What the record needs to know about a request. It holds no part of the connection's buffer.
pub(super) struct RequestSummary {
    caller: Requester,
    user_agent: Box<[u8]>,
    method: Method,
    /// `None` if the request is not to be recorded.
    endpoint: Option<&'static str>,
    route: Option<&'static ApiRoute>,
    /// The path and the query.
    target: Box<str>,
}

impl RequestSummary {
    pub(super) fn new(parts: &Parts, route: Option<&'static ApiRoute>, caller: Requester) -> Self {
        // Shoal's commands and the dashboard ask for more than their user may see, and show their errors themselves.
        let is_monitor = parts.method == Method::GET
            && parts.headers.get(PURPOSE_HEADER).is_some_and(|purpose| purpose == "monitor");
        let endpoint = match route {
            _ if is_monitor => None,
            Some(route) => Some(route.path),
            // Browsers ask for icons.
            None => parts.uri.path().contains("/v1/").then_some("other"),
        };
        let user_agent = parts.headers.get(USER_AGENT).map_or(&[][..], |name| name.as_bytes());
        Self {
            caller,
            user_agent: user_agent[..user_agent.len().min(USER_AGENT_BYTES_MAX)].into(),
            method: parts.method.clone(),
            endpoint,
            route,
            target: parts.uri.path_and_query().map_or("", |target| target.as_str()).into(),
        }
    }

    pub(super) fn of_xds(parts: &Parts, caller: Requester) -> Self {
        Self { endpoint: Some("xDS"), ..Self::new(parts, None, caller) }
    }

    pub(super) fn record_if_refused(&self, app: &App, reply: &HttpReply, body: &UnreadBody) {
        if let Some(note) = reply.extensions().get::<RefusalNote>() {
            self.record(app, reply.status(), note, body.beginning());
        }
    }

    pub(super) fn record(&self, app: &App, status: StatusCode, note: &RefusalNote, body: &[u8]) {
        let (Some(endpoint), Some(kind)) = (self.endpoint, self.kind(status, note)) else { return };
        let (path, query) = self.target.split_once('?').unwrap_or((&self.target, ""));
        let service = self.route.and_then(|route| {
            let (id, query) = (decode(route.id(path), false)?, QueryString::parse_lossy(query));
            route.subject.service(&id, &query, body, &app.view.load())
        });
        let reason = match self.route {
            // Later segments may be secrets, as in `/v1/acl/info/TOKEN`.
            None if kind == RefusalKind::Unsupported => {
                format!(
                    "{} is not an endpoint of this agent",
                    Vec::from_iter(path.split('/').take(4)).join("/")
                )
            }
            _ => note.reason.clone(),
        };
        let source = RefusalSource {
            kind,
            caller: self.caller_name(),
            method: self.method.to_string(),
            endpoint: endpoint.to_owned(),
            service: service.unwrap_or_default(),
            status: status.as_u16(),
        };
        app.refusals.add(source, &reason, crate::node::clock::unix_millis());
    }

    /// `None` for the errors of normal operation: something does not exist, a holder has been replaced, or the catalog has
    /// not arrived.
    fn kind(&self, status: StatusCode, note: &RefusalNote) -> Option<RefusalKind> {
        let is_registration = self.route.is_some_and(|route| route.permission == Permission::Register);
        // An application that sends heartbeats for an unknown check believes that it is registered.
        let needs_entry = self
            .route
            .is_some_and(|route| matches!(route.subject, RequestSubject::Body | RequestSubject::Check));
        match status.as_u16() {
            403 => Some(RefusalKind::Denied),
            401 | 501 => Some(RefusalKind::Unsupported),
            404 if note.is_unsupported || self.route.is_none() => Some(RefusalKind::Unsupported),
            400 | 405 | 408 | 413 => Some(RefusalKind::Invalid),
            404 if needs_entry => Some(RefusalKind::Invalid),
            429 => Some(RefusalKind::Limited),
            500.. if is_registration => Some(RefusalKind::Failed),
            _ => None,
        }
    }

    /// Names a program rather than a connection or a process, so that its refusals add up.
    fn caller_name(&self) -> String {
        let (mut name, program) = match self.caller.peer {
            Caller::Unix { uid, pid, .. } => {
                (format!("uid {uid}"), pid.and_then(crate::serve::callers::program_name))
            }
            Caller::Tcp(addr) => (addr.ip().to_canonical().to_string(), None),
            Caller::Unknown => ("unknown".to_owned(), None),
        };
        if let Some(token) = self.caller.token() {
            name = format!("token {} from {name}", token.as_str());
        }
        let program = program.unwrap_or_else(|| String::from_utf8_lossy(&self.user_agent).into_owned());
        if program.is_empty() { name } else { format!("{name} ({program})") }
    }
}
