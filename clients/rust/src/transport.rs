//! One HTTP/1.1 connection to the agent, kept open between requests and reopened after it broke.
//!
//! Concurrent requests use a connection each; one of these is kept afterwards.

use super::route::AgentRoute;
use super::trust::Trust;
use super::{Address, Error};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tokio::net::{TcpStream, UnixStream};

/// Maximum size of an answer in bytes.
const ANSWER_BYTES_MAX: usize = 256 << 20;

/// Maximum length of an error message in bytes.
const MESSAGE_BYTES_MAX: usize = 4096;

const RETRY_PAUSE: Duration = Duration::from_millis(20);

type RequestSender = SendRequest<Full<Bytes>>;

/// One request, stored as a value so that it can be sent again.
#[derive(Debug, Clone)]
pub(super) struct ClientRequest {
    /// Method.
    pub(super) method: Method,
    /// Path and query, already percent-encoded.
    pub(super) path: String,
    /// JSON body; empty for none.
    pub(super) body: Bytes,
    /// Whether the request is idempotent, so that it may be retried after the connection broke.
    pub(super) repeatable: bool,
}

impl ClientRequest {
    /// Method and path, for messages.
    pub(super) fn name(&self) -> String {
        format!("{} {}", self.method, self.path)
    }
}

/// The connection to one agent.
#[derive(Debug)]
pub(super) struct AgentConnection {
    address: Address,
    trust: Trust,
    /// Replaces the socket in simulations.
    pub(super) dialer: Option<fn() -> io::Result<DuplexStream>>,
    /// Value of the `Authorization` header, if any.
    authorization: Option<header::HeaderValue>,
    /// Tells the agent how to record the lookups; see `Client::with_purpose`.
    pub(super) purpose: Option<&'static str>,
    /// `None` for most of Shoal's own commands, which choose their agent and report its outages themselves.
    route: Option<AgentRoute>,
    kept: Mutex<Option<(Address, RequestSender)>>,
    /// The last warning that came with an answer.
    pub(super) warning: Mutex<Option<String>>,
    /// The state of the catalog in the last answer, if that was incomplete. Shared with the transports for other purposes.
    pub(super) incomplete: Arc<Mutex<Option<String>>>,
}

impl AgentConnection {
    pub(super) fn new(address: Address, trust: Trust) -> Self {
        Self {
            address,
            trust,
            dialer: None,
            authorization: None,
            purpose: None,
            route: Some(AgentRoute::default()),
            kept: Mutex::new(None),
            warning: Mutex::new(None),
            incomplete: Arc::default(),
        }
    }

    /// Sends `token` with every request.
    pub(super) fn with_token(mut self, token: &str) -> Result<Self, Error> {
        let wrong = |_| Error::Invalid {
            what: "token",
            value: "(hidden)".to_owned(),
            want: "visible ASCII characters",
        };
        let mut value = header::HeaderValue::from_str(&format!("Bearer {token}")).map_err(wrong)?;
        value.set_sensitive(true);
        self.authorization = Some(value);
        Ok(self)
    }

    /// Another connection to the same agent, with the same token.
    pub(super) fn with_purpose(&self, purpose: Option<&'static str>) -> Self {
        Self {
            authorization: self.authorization.clone(),
            purpose,
            route: None,
            dialer: self.dialer,
            incomplete: Arc::clone(&self.incomplete),
            ..Self::new(self.address.clone(), self.trust)
        }
    }

    /// Makes calls wait in every outage, or only after an announced restart.
    pub(super) fn with_retried_outages(self, is_on: bool) -> Self {
        Self { route: Some(AgentRoute::new(is_on)), ..self }
    }

    pub(super) fn retries_outages(&self) -> bool {
        self.route.as_ref().is_some_and(AgentRoute::retries_outages)
    }

    pub(super) fn address(&self) -> &Address {
        &self.address
    }

    pub(super) fn trust(&self) -> Trust {
        self.trust
    }

    /// Sends `call` and reads the whole answer. A status other than 2xx becomes an [`Error::Api`].
    pub(super) async fn call(&self, call: &ClientRequest, within: Duration) -> Result<Bytes, Error> {
        Ok(self.call_with_index(call, within).await?.0)
    }

    /// Like [`Self::call`], with the index for a blocking query. It is 0 if the answer has none.
    pub(super) async fn call_with_index(
        &self,
        call: &ClientRequest,
        within: Duration,
    ) -> Result<(Bytes, u64), Error> {
        let address = self.address_for(call);
        let answer = tokio::time::timeout(within, async {
            let (response, sender) =
                self.ride_out_restart(call, &address, || self.send(call, &address)).await?;
            let status = response.status();
            if let Some(warning) = response.headers().get("x-shoal-warning").and_then(|it| it.to_str().ok()) {
                *self.warning.lock().unwrap_or_else(PoisonError::into_inner) = Some(warning.to_owned());
            }
            let state = response.headers().get("x-shoal-catalog").and_then(|it| it.to_str().ok());
            *self.incomplete.lock().unwrap_or_else(PoisonError::into_inner) = state.map(str::to_owned);
            let index =
                response.headers().get("x-consul-index").and_then(|it| it.to_str().ok()?.parse().ok());
            let body = read(call, response).await?;
            self.keep(address.clone(), sender);
            Ok((status, body, index.unwrap_or(0)))
        });
        let (status, body, index) = answer.await.map_err(|_| Error::Timeout {
            request: call.name(),
            path: address.to_string(),
            after: within,
        })??;
        if status.is_success() { Ok((body, index)) } else { Err(refused(call, status, &body)) }
    }

    /// Opens a separate connection for a streaming answer. `within` limits the wait for the response head.
    pub(super) async fn open_stream(
        &self,
        path: String,
        last_event_id: Option<&str>,
        within: Duration,
    ) -> Result<Incoming, Error> {
        let call = ClientRequest { method: Method::GET, path, body: Bytes::new(), repeatable: true };
        let address = self.address_for(&call);
        let send = || async {
            let mut sender = self.connect(&call, &address).await?;
            let mut request = self.request(&call)?;
            let headers = request.headers_mut();
            headers.insert(header::ACCEPT, header::HeaderValue::from_static("text/event-stream"));
            if let Some(id) = last_event_id.and_then(|id| header::HeaderValue::from_str(id).ok()) {
                headers.insert("last-event-id", id);
            }
            sender.send_request(request).await.map_err(|e| broken(&call, e))
        };
        let opened = tokio::time::timeout(within, async {
            let response = self.ride_out_restart(&call, &address, send).await?;
            let status = response.status();
            if status.is_success() {
                return Ok(response.into_body());
            }
            let body = read(&call, response).await?;
            Err(refused(&call, status, &body))
        });
        opened.await.map_err(|_| Error::Timeout {
            request: call.name(),
            path: address.to_string(),
            after: within,
        })?
    }

    fn address_for(&self, call: &ClientRequest) -> Address {
        self.route.as_ref().map_or_else(
            || self.address.clone(),
            |route| route.address(&self.address, self.trust, &call.path),
        )
    }

    /// Repeats `send` while the agent may be restarting, if that cannot apply a change twice.
    async fn ride_out_restart<T, F: Future<Output = Result<T, Error>>>(
        &self,
        call: &ClientRequest,
        address: &Address,
        send: impl Fn() -> F,
    ) -> Result<T, Error> {
        loop {
            let result = send().await;
            let Some(route) = &self.route else { return result };
            match result {
                Err(Error::NoAgent { .. }) if route.may_retry(address) => {}
                Err(Error::Io { .. }) if call.repeatable && route.may_retry(address) => {}
                _ => return result.inspect(|_| route.note_answer(address)),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn send(
        &self,
        call: &ClientRequest,
        address: &Address,
    ) -> Result<(Response<Incoming>, RequestSender), Error> {
        if let Some(mut sender) = self.take_kept(address)
            && sender.ready().await.is_ok()
        {
            match sender.send_request(self.request(call)?).await {
                Ok(response) => return Ok((response, sender)),
                // The agent may close a kept connection at any time, for example when it restarts. A request
                // that hyper reports as cancelled was never written; any other may have been carried out.
                Err(e) if e.is_canceled() || call.repeatable => {}
                Err(e) => return Err(broken(call, e)),
            }
        }
        let mut sender = self.connect(call, address).await?;
        let response = sender.send_request(self.request(call)?).await.map_err(|e| broken(call, e))?;
        Ok((response, sender))
    }

    fn request(&self, call: &ClientRequest) -> Result<Request<Full<Bytes>>, Error> {
        let mut request = Request::builder()
            .method(&call.method)
            .uri(&call.path)
            .header(header::HOST, self.address.host_header())
            .header(header::USER_AGENT, concat!("shoal/", env!("CARGO_PKG_VERSION")));
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        if let Some(purpose) = self.purpose {
            request = request.header("x-shoal-purpose", purpose);
        }
        if !call.body.is_empty() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        request.body(Full::new(call.body.clone())).map_err(|e| Error::Io {
            request: call.name(),
            source: io::Error::new(io::ErrorKind::InvalidInput, e),
        })
    }

    async fn connect(&self, call: &ClientRequest, address: &Address) -> Result<RequestSender, Error> {
        let no_agent = |source| Error::NoAgent { path: address.to_string(), source };
        match (self.dialer, address) {
            (Some(dial), _) => open(call, dial().map_err(no_agent)?).await,
            (None, Address::Unix(path)) => {
                self.trust.check_directory(path)?;
                let stream = UnixStream::connect(path).await.map_err(no_agent)?;
                // The kernel reports which user runs the listening process.
                self.trust.check_peer(path, stream.peer_cred().map_err(no_agent)?.uid())?;
                open(call, stream).await
            }
            (None, Address::Tcp { host, port }) => {
                let stream = TcpStream::connect((host.as_str(), *port)).await.map_err(no_agent)?;
                // Requests are single small writes, which Nagle's algorithm would only delay.
                stream.set_nodelay(true).map_err(no_agent)?;
                open(call, stream).await
            }
        }
    }

    fn take_kept(&self, wanted: &Address) -> Option<RequestSender> {
        let (address, sender) = self.kept.lock().unwrap_or_else(PoisonError::into_inner).take()?;
        (address == *wanted && !sender.is_closed()).then_some(sender)
    }

    fn keep(&self, address: Address, sender: RequestSender) {
        *self.kept.lock().unwrap_or_else(PoisonError::into_inner) = Some((address, sender));
    }
}

async fn open<S>(call: &ClientRequest, stream: S) -> Result<RequestSender, Error>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (sender, connection) = handshake(TokioIo::new(stream)).await.map_err(|e| broken(call, e))?;
    // The task ends with its sender and the last answer. Errors reach the caller that waits for the answer.
    tokio::spawn(async move { connection.await.ok() });
    Ok(sender)
}

async fn read(call: &ClientRequest, response: Response<Incoming>) -> Result<Bytes, Error> {
    let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await;
    body.map(http_body_util::Collected::to_bytes)
        .map_err(|e| Error::Io { request: call.name(), source: io::Error::other(e) })
}

fn broken(call: &ClientRequest, error: hyper::Error) -> Error {
    if error.is_parse() {
        return Error::Protocol { request: call.name(), problem: error.to_string() };
    }
    Error::Io { request: call.name(), source: io::Error::other(error) }
}

fn refused(call: &ClientRequest, status: StatusCode, body: &[u8]) -> Error {
    let text = String::from_utf8_lossy(&body[..body.len().min(MESSAGE_BYTES_MAX)]);
    let message = match text.trim() {
        "" => format!("{}: {status}", call.name()),
        text => text.to_owned(),
    };
    Error::Api { status: status.as_u16(), message }
}
