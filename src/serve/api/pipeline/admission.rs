//! The one admission step, for every listener and for cached responses too.
//!
//! A handler checks only what the row cannot know: the name of the service that a change is about.

use super::routes::{ANY, ApiRoute, Forwarding};
use crate::serve::api::App;
use crate::serve::api::access::policy::Permission;
use crate::serve::api::access::tokens::{Credential, Requester, SentTokens};
use crate::serve::api::access::{Access, AccessDenial, Caller};
use crate::serve::api::call::reply::{HandlerResult, HttpReply};
use crate::serve::api::consul::forward::ConsulServers;
use axum::body::{Body, HttpBody as _};
use futures_util::StreamExt as _;
use http::Method;
use http::request::Parts;
use http_body_util::{BodyStream, StreamBody};
use std::sync::Arc;

/// Who has sent a request, and whether it may go on.
pub(super) struct Admission {
    pub(super) caller: Requester,
    pub(super) permission: Permission<'static>,
    /// Set if the request is for these servers.
    pub(super) consul: Option<Arc<ConsulServers>>,
    pub(super) verdict: Result<(), AccessDenial>,
}

impl Admission {
    pub(super) fn new(app: &App, parts: &Parts, permission: Permission<'static>) -> Self {
        let (caller, verdict) = app.access.admit(Caller::of(&parts.extensions), parts, permission);
        Self { caller, permission, consul: None, verdict }
    }

    /// `route` is `None` for an unknown path.
    pub(super) fn for_route(app: &App, parts: &Parts, route: Option<&ApiRoute>) -> Self {
        let Some(route) = route else { return Self::new(app, parts, Permission::Connect) };
        let method = if parts.method == Method::HEAD { &Method::GET } else { &parts.method };
        if route.forwarding == Forwarding::Consul
            && (ANY.contains(method) || method == Method::OPTIONS)
            && let Some(servers) = app.reloaded.consul.servers()
        {
            let permission = Permission::Consul { is_read: method.is_safe() };
            return Self { consul: Some(servers), ..Self::new(app, parts, permission) };
        }
        // The response to another method only lists the valid ones.
        let is_handled = route.methods.contains(method) || route.permission == Permission::Nothing;
        Self::new(app, parts, if is_handled { route.permission } else { Permission::Connect })
    }
}

/// Admits a read again after each reload, because a blocking query lasts for minutes and a stream for months.
///
/// A change is never interrupted: its caller would not know whether it has been made.
pub(super) struct PermissionWatch(Option<Box<WatchedRead>>);

struct WatchedRead {
    access: Arc<Access>,
    caller: Requester,
    sent: SentTokens,
    permission: Permission<'static>,
}

impl PermissionWatch {
    pub(super) fn new(app: &App, caller: Requester, permission: Permission<'static>, parts: &Parts) -> Self {
        if !permission.is_read() {
            return Self(None);
        }
        let sent = SentTokens::of(caller.peer, parts);
        Self(Some(Box::new(WatchedRead { access: Arc::clone(&app.access), caller, sent, permission })))
    }

    /// Returns the outcome of `handler`, or the denial if that comes first.
    pub(super) async fn guard(self, handler: impl Future<Output = HandlerResult> + Unpin) -> HandlerResult {
        let Some(read) = &self.0 else { return handler.await };
        // A change that wakes the handler after a revocation must not reach the caller.
        let reply = tokio::select! {
            biased;
            denial = read.denial() => return Err(denial.into()),
            outcome = handler => outcome?,
        };
        Ok(self.guard_stream(reply))
    }

    /// Ends the body at a denial, if it is a stream.
    pub(super) fn guard_stream(self, reply: HttpReply) -> HttpReply {
        let Some(read) = self.0.filter(|_| reply.body().size_hint().exact().is_none()) else { return reply };
        let denial = async move { read.denial().await };
        reply.map(|body| Body::new(StreamBody::new(BodyStream::new(body).take_until(denial))))
    }
}

impl WatchedRead {
    async fn denial(&self) -> AccessDenial {
        // A revoked token must not pass for one of Consul's.
        let may_be_consuls = self.caller.credential == Credential::ForConsul;
        self.access.until_denied(self.caller.peer, &self.sent, may_be_consuls, self.permission).await
    }
}
