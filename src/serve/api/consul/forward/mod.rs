//! Forwards requests for keys, sessions and ACLs to Consul's servers, so that their users need no Consul agent on this host.
//!
//! A request goes to the server that answered last, and to the next one if that fails. A change is repeated only if it cannot
//! have been made. Like Consul's agents, each host picks a server at random every few minutes, so that a server that has
//! restarted gets its share again.
//!
//! A caller gets what a Consul client agent would give it. `tests/system/consul/forwarding` compares the two.

mod redirect;
mod request;
mod server;
mod token;

use crate::host::edge::task;
use crate::host::outbound::{OutboundError, ServerUrl, TlsSettings, read_body, read_reason};
use crate::serve::api::access::Token;
use crate::serve::api::access::tokens::Credential;
use crate::serve::api::call::Call;
use crate::serve::api::call::query::{WaitLimits, parse_blocking};
use crate::serve::api::call::reply::{Failure, HandlerResult, HttpReply, set_header};
use crate::serve::pools::{PoolMeters, PoolName};
use arc_swap::ArcSwapOption;
use axum::body::Body;
use http::header::{CONNECTION, HeaderValue, TRANSFER_ENCODING};
use http::{Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use request::{ForwardedRequest, RequestEffect};
use serde_json::Value;
use server::{ConsulServer, REQUESTS_MAX, RequestPermit, WATCHES_MAX};
use shoal_types::api::ServerDiagnosis;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, timeout};

/// Maximum time for the response to a read, apart from the wait of a blocking query: Consul's `limits.rpc_client_timeout`.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The same for a change. Consul holds a request for 7 s while it has no leader. A longer wait would cost a session its
/// renewal when a healthy server passes it on to a frozen leader.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time for a short body to follow its headers.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Consul's defaults.
const WAIT: WaitLimits = WaitLimits { default: Duration::from_secs(300), max: Duration::from_secs(600) };
const PICK_INTERVAL: Duration = Duration::from_secs(150);
/// Consul accepts the secret `anonymous` from everybody, for the token with this accessor.
const ANONYMOUS_ACCESSOR: &str = "00000000-0000-0000-0000-000000000002";

/// The servers in the setting `consul`, which a reload may replace.
#[derive(Debug, Default)]
pub(crate) struct ConsulSetting {
    servers: ArcSwapOption<ConsulServers>,
    changed: Notify,
}

impl ConsulSetting {
    pub(crate) fn set(&self, servers: Option<ConsulServers>) {
        self.servers.store(servers.map(Arc::new));
        self.changed.notify_waiters();
    }

    pub(crate) fn servers(&self) -> Option<Arc<ConsulServers>> {
        self.servers.load_full()
    }

    /// Returns once there are servers.
    pub(crate) async fn until_set(&self) {
        loop {
            // Created first, so that it sees a change right after the check.
            let changed = self.changed.notified();
            if self.servers.load().is_some() {
                return;
            }
            changed.await;
        }
    }
}

/// The configured servers.
#[derive(Debug)]
pub(crate) struct ConsulServers {
    servers: Vec<Arc<ConsulServer>>,
    /// For callers without a token of Consul.
    token: Option<Token>,
    /// The position of the server to ask first.
    first: AtomicUsize,
    picked_at: Mutex<Instant>,
    /// Identifies this agent in the header `Via`.
    via: u64,
}

impl ConsulServers {
    /// # Panics
    ///
    /// Without `urls`.
    pub(crate) fn new(urls: Vec<ServerUrl>, tls: &TlsSettings, token: Option<Token>) -> Self {
        Self {
            first: AtomicUsize::new(rand::random_range(0..urls.len())),
            servers: urls.into_iter().map(|url| Arc::new(ConsulServer::new(url, tls.clone()))).collect(),
            token,
            picked_at: Mutex::new(Instant::now()),
            via: rand::random(),
        }
    }

    /// `call` must have all headers that the caller has sent.
    pub(crate) async fn forward(self: Arc<Self>, mut call: Call) -> HandlerResult {
        self.pick_again_if_due();
        let token = token::choose(&call, self.token.as_ref());
        if call.caller.credential == Credential::ForConsul && !self.is_issued(&call, token.as_ref()).await? {
            return Err(call.app.access.deny_unknown_token(call.caller).into());
        }
        if let Some(redirect) = redirect::to_clean_path(&call.method, &call.question) {
            return Ok(redirect);
        }
        let body = call.body().await?;
        let is_anonymous = token.is_none();
        let request = ForwardedRequest::new(&call, body, token, self.via)?;
        let effect = request.effect;
        // The servers reject invalid values, on the endpoints that use them.
        let wait = match parse_blocking(&call.query, WAIT) {
            Ok((index, wait)) if index != 0 && effect == RequestEffect::Read => Some(wait + wait / 16),
            _ => None,
        };
        let (mut response, permit) = self.send(&call, request, wait).await?;
        if effect == RequestEffect::CreateSession && response.status() == StatusCode::FORBIDDEN {
            return Err(session_refusal(response.into_body()).await);
        }
        if is_anonymous {
            // Consul does not tell a caller without a token that there is more to see.
            response.headers_mut().remove("x-consul-results-filtered-by-acls");
        }
        Ok(reply(response, permit))
    }

    /// Whether Consul has issued this token. Without ACLs it has issued none.
    async fn is_issued(&self, call: &Call, token: Option<&HeaderValue>) -> Result<bool, Failure> {
        let Some(token) = token else { return Ok(false) };
        let (response, _permit) =
            self.send(call, ForwardedRequest::of_token(call, token, self.via)?, None).await?;
        let status = response.status();
        if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            return Err(Failure::new(status, "Consul's servers cannot check the token now"));
        }
        let body = timeout(BODY_TIMEOUT, read_body(response.into_body(), 1 << 20)).await;
        let token: Option<Value> = body.ok().and_then(|body| serde_json::from_slice(&body.ok()?).ok());
        let accessor = token.as_ref().and_then(|token| token["AccessorID"].as_str());
        Ok(status == StatusCode::OK && accessor.is_some_and(|it| it != ANONYMOUS_ACCESSOR))
    }

    /// Tries the servers in turn. `wait` is the wait time of a blocking query.
    async fn send(
        &self,
        call: &Call,
        mut request: ForwardedRequest,
        mut wait: Option<Duration>,
    ) -> Result<(Response<Incoming>, RequestPermit), Failure> {
        let (first, count) = (self.first.load(Ordering::Relaxed), self.servers.len());
        let (mut problems, mut refusal) = (Vec::new(), None);
        let (pools, client) = (&call.app.pools, call.caller.peer.pool_client());
        // A blocking query displaces another one only if no server has room.
        let must_displace = wait.is_some() && !self.servers.iter().any(|server| server.has_room_for_watch());
        for at in (first..first + count).map(|at| at % count) {
            let server = &self.servers[at];
            if wait.is_some() && !must_displace && !server.has_room_for_watch() {
                continue;
            }
            let Some(permit) = server.permit(pools, wait.map(|_| client)) else { continue };
            let response = if request.effect == RequestEffect::Read {
                let patience = READ_TIMEOUT + wait.unwrap_or_default();
                tokio::select! {
                    response = server.send_unless_frozen(request.http.clone(), patience) => response,
                    () = permit.evicted() => return Err(too_many_requests()),
                }
            } else {
                server.send(request.http.clone(), CHANGE_TIMEOUT).await
            };
            let status = response.as_ref().ok().map(Response::status);
            let is_turned_away =
                matches!(status, Some(StatusCode::TOO_MANY_REQUESTS | StatusCode::LOOP_DETECTED));
            // A server that is cut off from its leader answers 500.
            let has_failed = is_turned_away || status.is_none_or(|status| status.is_server_error());
            if has_failed {
                // Another request may have moved on already.
                self.first.compare_exchange(at, (at + 1) % count, Ordering::Relaxed, Ordering::Relaxed).ok();
            }
            match response {
                Ok(response) if is_turned_away || (has_failed && request.effect.is_repeatable()) => {
                    refusal = Some((response, permit));
                }
                Ok(response) => return Ok((response, permit)),
                Err(OutboundError::Broken(problem)) if !request.effect.is_repeatable() => {
                    let text = format!("Consul at {}: {problem}; the change may have been made", server.url);
                    return Err(Failure::new(StatusCode::BAD_GATEWAY, text));
                }
                Err(error) => {
                    // Much of the caller's time may be over. It asks again after an early response.
                    if matches!(error, OutboundError::Broken(_)) && wait.take().is_some() {
                        request.stop_blocking();
                    }
                    problems.push(format!("{}: {error}", server.url));
                }
            }
        }
        refusal.ok_or_else(|| {
            if problems.is_empty() {
                // The pools of blocking queries have counted their own refusals.
                if !must_displace {
                    pools.get(PoolName::ConsulRequests).count_refusal(client);
                }
                return too_many_requests();
            }
            let text = format!("No server of the setting consul answers: {}", problems.join("; "));
            Failure::new(StatusCode::BAD_GATEWAY, text)
        })
    }

    /// Reports the pools of all servers combined. `None` means that forwarding is off.
    pub(crate) fn measure_pools(this: Option<&Self>, pools: &PoolMeters) {
        let servers = this.map_or(&[][..], |this| &this.servers);
        let in_flight = servers.iter().map(|server| server.requests_in_flight()).sum();
        pools.get(PoolName::ConsulRequests).set(in_flight, servers.len() * REQUESTS_MAX);
        pools.get(PoolName::ConsulWatches).set_limit(servers.len() * WATCHES_MAX);
    }

    /// Tests all servers concurrently.
    pub(crate) async fn diagnose(&self) -> Vec<ServerDiagnosis> {
        let token = self.token.as_ref().map(Token::as_bytes);
        futures_util::future::join_all(self.servers.iter().map(|server| server.diagnose(token))).await
    }

    /// Moves to a random server if it responds, so that no caller has to find out that it does not.
    fn pick_again_if_due(self: &Arc<Self>) {
        let Some(mut picked_at) = self.picked_at.try_lock().ok().filter(|at| at.elapsed() >= PICK_INTERVAL)
        else {
            return;
        };
        *picked_at = Instant::now();
        let (all, at) = (Arc::clone(self), rand::random_range(0..self.servers.len()));
        tokio::spawn(task::inherit(async move {
            if all.servers[at].responds().await {
                all.first.store(at, Ordering::Relaxed);
            }
        }));
    }
}

fn too_many_requests() -> Failure {
    let text = format!(
        "Too many requests wait for Consul's servers: expected at most {REQUESTS_MAX} for each, of which \
         {WATCHES_MAX} may be blocking queries"
    );
    Failure::new(StatusCode::TOO_MANY_REQUESTS, text)
}

/// Consul's reason, and the likely cause if the token is valid.
async fn session_refusal(body: Incoming) -> Failure {
    let mut text = timeout(BODY_TIMEOUT, read_reason(body)).await.unwrap_or_default();
    if text.contains("Permission denied") {
        text += ". The session would belong to a Consul server and not to this host: expected a token that \
                 may write sessions of the servers' nodes, as with session_prefix \"\" { policy = \"write\" \
                 }";
    }
    Failure::new(StatusCode::FORBIDDEN, text)
}

fn reply(answer: Response<Incoming>, permit: RequestPermit) -> HttpReply {
    let mut reply = answer.map(|body| {
        Body::new(body.map_frame(move |frame| {
            let _held_until_the_end = &permit;
            frame
        }))
    });
    reply.headers_mut().remove(CONNECTION);
    reply.headers_mut().remove(TRANSFER_ENCODING);
    // A value may be a web page, and the dashboard has the same origin.
    set_header(&mut reply, "content-security-policy", "sandbox");
    reply.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    reply
}
