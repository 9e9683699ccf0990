//! Serves the API on the agent's listeners.
//!
//! hyper handles HTTP/1.1 without further layers, because most answers come from memory within microseconds.
//! [`http2`] takes over the connections of xDS clients. Each request carries its caller: the peer credentials of the Unix socket or the TCP address. When the
//! agent ends, waiting requests get an answer, streams are closed, and requests that do not finish shortly
//! afterwards are abandoned. The routes are defined in [`crate::serve::api`].
//!
//! Each connection holds a lease of one [`FairPool`], and is closed when the pool evicts it.

mod activity;
mod authority;
mod backlog;
mod http2;
mod metrics;
mod parking;
mod tls;

pub(crate) use activity::RequestBody;
pub(super) use metrics::serve_metrics;
pub(super) use tls::{CertificateFiles, TlsTerminator};

use super::connections::{allowed, connection_pool};
use crate::agent::accept::AcceptReserve;
use crate::host::edge::task;
use crate::serve::api::access::{Caller, TcpConnection};
use crate::serve::api::{Answering, Api};
use crate::serve::pools::{FairPool, LeaseActivity, PoolMeters, PoolName};
use activity::TrackedRequest;
use axum::body::{Body, HttpBody as _};
use backlog::{BacklogShare, ResponseBacklog};
use futures_util::{StreamExt, stream};
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking::{BufferedSocket, Flight, may_be_parked};
use std::convert::Infallible;
use std::os::unix::net::UnixListener;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

/// How long running requests may take when the agent ends.
const GRACE: Duration = Duration::from_millis(300);
/// How long a connection that has just been accepted may take to send its first request when the agent ends.
const FIRST_REQUEST: Duration = Duration::from_millis(100);

/// What a TCP address answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Offer {
    /// The API and xDS.
    Everything,
    Xds,
}

type Tls = Option<Arc<TlsTerminator>>;
type Listen =
    dyn Fn(std::net::TcpListener, Offer, Tls, CancellationToken) -> std::io::Result<()> + Send + Sync;

/// The running API server.
pub(crate) struct ApiServer {
    stop: CancellationToken,
    tasks: TaskTracker,
    /// Serves a listener until the token is cancelled.
    listen: Box<Listen>,
    pub(super) serve_unix: ServeUnix,
}

/// Accepts connections on a further Unix socket until the result is dropped.
pub(super) type ServeUnix = Arc<dyn Fn(UnixListener) -> std::io::Result<DropGuard> + Send + Sync>;

/// A service that answers requests.
pub(crate) trait HttpHandler: Clone + Send + Sync + 'static {
    type Future: Future<Output = Result<Response<Body>, Infallible>> + Send + 'static;

    fn call(&self, request: Request<RequestBody>) -> Self::Future;
}

impl HttpHandler for Api {
    type Future = Answering;

    fn call(&self, request: Request<RequestBody>) -> Answering {
        self.answer(request)
    }
}

impl ApiServer {
    /// Serves `api` on its Unix socket, in tasks of `runtime`.
    pub(crate) fn start(
        runtime: &Handle,
        api: impl HttpHandler,
        unix: Option<UnixListener>,
        meters: &PoolMeters,
    ) -> std::io::Result<Self> {
        Self::with_limit(runtime, api, unix, meters, allowed())
    }

    /// Like [`Self::start`], with the given limit of connections for all listeners together.
    fn with_limit(
        runtime: &Handle,
        api: impl HttpHandler,
        unix: Option<UnixListener>,
        meters: &PoolMeters,
        limit: usize,
    ) -> std::io::Result<Self> {
        let _inside = runtime.enter();
        let stop = CancellationToken::new();
        let tasks = TaskTracker::new();
        let pool = connection_pool(meters, limit);
        let backlog = Arc::new(ResponseBacklog::new(meters.get(PoolName::UnreadBytes)));
        let serving = ListenerState { api, pool, backlog, stop: stop.clone(), tasks: tasks.clone() };
        if let Some(unix) = unix {
            serving.spawn_unix(unix, stop.clone(), runtime)?;
        }
        #[cfg(test)]
        if let Some(process) = crate::host::edge::simulated() {
            let serving = serving.clone();
            process.listen(move |stream, caller| serving.take(stream, caller, None, Offer::Everything));
        }
        let (state, handle) = (serving.clone(), runtime.clone());
        let serve_unix = Arc::new(move |unix| {
            let until = state.stop.child_token();
            state.spawn_unix(unix, until.clone(), &handle)?;
            Ok(until.drop_guard())
        });
        let runtime = runtime.clone();
        let listen = Box::new(move |tcp: std::net::TcpListener, offer, tls, until: CancellationToken| {
            let _inside = runtime.enter();
            let tcp = tokio::net::TcpListener::from_std(tcp)?;
            serving.tasks.spawn_on(serving.clone().tcp(tcp, offer, tls, until), &runtime);
            Ok(())
        });
        tasks.close();
        Ok(Self { stop, tasks, listen, serve_unix })
    }

    /// Accepts connections until the result is dropped. Existing connections then continue.
    pub(super) fn serve(
        &self,
        tcp: std::net::TcpListener,
        offer: Offer,
        tls: Tls,
    ) -> std::io::Result<DropGuard> {
        let until = self.stop.child_token();
        (self.listen)(tcp, offer, tls, until.clone())?;
        Ok(until.drop_guard())
    }

    /// Stops accepting connections, ends waiting requests, and gives the others a moment.
    pub(crate) async fn stop(&self) {
        self.stop.cancel();
        if tokio::time::timeout(GRACE, self.tasks.wait()).await.is_err() {
            tracing::debug!("abandoned requests that did not finish before the agent ended");
        }
    }
}

impl std::fmt::Debug for ApiServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server").field("tasks", &self.tasks).finish_non_exhaustive()
    }
}

impl Drop for ApiServer {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// The state that all listeners share.
#[derive(Clone)]
struct ListenerState<A> {
    api: A,
    backlog: Arc<ResponseBacklog>,
    pool: Arc<FairPool>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl<A: HttpHandler> ListenerState<A> {
    /// Serves a connection unless the pool refuses it.
    fn take(
        &self,
        stream: impl ApiStream + 'static,
        caller: Caller,
        tcp: Option<TcpConnection>,
        offer: Offer,
    ) {
        let Some(lease) = self.pool.take(caller.pool_client()) else { return };
        let (state, stream) = (self.clone(), Box::new(stream));
        drop(self.tasks.spawn(task::inherit(async move {
            lease.unless_evicted(pin!(connection(stream, caller, tcp, offer, state, lease.activity()))).await;
        })));
    }

    /// Like [`Self::take`], after a handshake.
    fn take_tls(&self, stream: tokio::net::TcpStream, caller: Caller, tls: Arc<TlsTerminator>) {
        let Some(lease) = self.pool.take(caller.pool_client()) else { return };
        let state = self.clone();
        drop(self.tasks.spawn(task::inherit(async move {
            let Some(Some(stream)) = lease.unless_evicted(pin!(tls.accept(stream, caller))).await else {
                return;
            };
            let (socket, session) = stream.get_ref();
            let tcp = tcp_connection(socket, session.peer_certificates().is_some());
            let stream = Box::new(stream);
            lease
                .unless_evicted(pin!(connection(
                    stream,
                    caller,
                    tcp,
                    Offer::Everything,
                    state,
                    lease.activity()
                )))
                .await;
        })));
    }

    fn spawn_unix(
        &self,
        listener: UnixListener,
        until: CancellationToken,
        runtime: &Handle,
    ) -> std::io::Result<()> {
        let _inside = runtime.enter();
        self.tasks.spawn(self.clone().unix(tokio::net::UnixListener::from_std(listener)?, until));
        Ok(())
    }

    async fn unix(self, listener: tokio::net::UnixListener, until: CancellationToken) {
        let mut reserve = AcceptReserve::new("api", &self.pool);
        while let Some((stream, _)) = until.run_until_cancelled(reserve.accept(|| listener.accept())).await {
            let caller = who_calls(&stream);
            self.take(stream, caller, None, Offer::Everything);
            self.pool.let_evicted_close().await;
        }
    }

    async fn tcp(self, listener: tokio::net::TcpListener, offer: Offer, tls: Tls, until: CancellationToken) {
        let mut reserve = AcceptReserve::new("api", &self.pool);
        while let Some((stream, from)) = until.run_until_cancelled(reserve.accept(|| listener.accept())).await
        {
            // An answer is written at once, so Nagle's algorithm would only delay it.
            if let Err(error) = stream.set_nodelay(true) {
                tracing::debug!(%error, "cannot disable Nagle's algorithm for a connection");
            }
            match &tls {
                Some(tls) => self.take_tls(stream, Caller::Tcp(from), Arc::clone(tls)),
                None => {
                    let tcp = tcp_connection(&stream, false);
                    self.take(stream, Caller::Tcp(from), tcp, offer);
                }
            }
            self.pool.let_evicted_close().await;
        }
    }
}

/// How serving a connection has ended.
enum After<F> {
    Ended,
    /// The client speaks HTTP/2.
    Http2,
    /// Its request is waiting and will be parked.
    Waits(Pin<Box<F>>),
}

/// Returns the credentials that the peer had when it connected.
fn who_calls(stream: &tokio::net::UnixStream) -> Caller {
    match stream.peer_cred() {
        Ok(peer) => Caller::Unix { uid: peer.uid(), gid: peer.gid(), pid: peer.pid() },
        Err(error) => {
            tracing::debug!(%error, "cannot read the credentials of a caller");
            Caller::Unknown
        }
    }
}

fn tcp_connection(stream: &tokio::net::TcpStream, has_client_certificate: bool) -> Option<TcpConnection> {
    Some(TcpConnection { local: stream.local_addr().ok()?, has_client_certificate })
}

/// Any connection. hyper's servers are large, so they are compiled once for a boxed stream instead of once per transport.
trait ApiStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> ApiStream for S {}

async fn connection(
    stream: Box<dyn ApiStream>,
    caller: Caller,
    tcp: Option<TcpConnection>,
    offer: Offer,
    ListenerState { api, backlog, stop, .. }: ListenerState<impl HttpHandler>,
    activity: &Arc<LeaseActivity>,
) {
    let mut socket = BufferedSocket::new(stream);
    let full = &socket.full();
    let share = &BacklogShare::new(&backlog);
    let stop = Arc::new(stop);
    let mut answered = None;
    let has_asked = AtomicBool::new(false);
    loop {
        let flight = Flight::new();
        let waited = Mutex::new(answered.take());
        let service = service_fn(|mut request: Request<Incoming>| {
            has_asked.store(true, Ordering::Relaxed);
            request.extensions_mut().insert(caller);
            if let Some(tcp) = tcp.filter(|_| !request.method().is_safe()) {
                request.extensions_mut().insert(tcp);
            }
            let waited = waited.lock().unwrap_or_else(PoisonError::into_inner).take();
            let waited = waited.or_else(|| (offer == Offer::Xds).then(only_xds));
            let parkable = may_be_parked(&request);
            // The answer of a parked request is ready. This request is only its stand-in.
            let status = status_at_stop(request.uri().path());
            let begun = if waited.is_none() { TrackedRequest::begin(activity, request) } else { None };
            let answer = begun.map(|(tracked, request)| {
                cut_when_stopped(api.call(request), tracked, status, Arc::clone(&stop))
            });
            let flight = flight.clone();
            async move {
                let response = match (waited, answer) {
                    (Some(response), _) => Ok(response),
                    (None, Some(answer)) if parkable => flight.answer(answer).await,
                    (None, Some(answer)) => answer.await,
                    // The connection is evicted, and is about to be closed.
                    (None, None) => std::future::pending().await,
                };
                response.inspect(|response| share.begin(response, full.load(Ordering::Relaxed)))
            }
        });
        // Consul's spelling, which some of its clients compare exactly.
        let mut connection =
            http1::Builder::new().title_case_headers(true).serve_connection(TokioIo::new(socket), service);
        let mut timer = None;
        let mut stopping = pin!(async {
            stop.cancelled().await;
            if !has_asked.load(Ordering::Relaxed) {
                // hyper would close the connection, although a request may be on its way.
                Box::pin(tokio::time::sleep(FIRST_REQUEST)).await;
            }
        });
        let mut stopped = false;
        let after = std::future::poll_fn(|cx| {
            if let Poll::Ready(ended) = Pin::new(&mut connection).poll(cx) {
                return Poll::Ready(match ended {
                    Err(error) if error.is_parse_version_h2() => After::Http2,
                    Err(error) => {
                        tracing::debug!(%error, "a connection to the API failed");
                        After::Ended
                    }
                    Ok(()) => After::Ended,
                });
            }
            if !share.may_stay(full.load(Ordering::Relaxed), cx.waker()) {
                backlog.count_eviction(caller.pool_client());
                return Poll::Ready(After::Ended);
            }
            if !stopped && stopping.as_mut().poll(cx).is_ready() {
                stopped = true;
                Pin::new(&mut connection).graceful_shutdown();
                cx.waker().wake_by_ref();
            }
            if stopped { Poll::Pending } else { flight.poll_overdue(&mut timer, full, cx).map(After::Waits) }
        })
        .await;
        if matches!(after, After::Ended) {
            return;
        }
        let parts = connection.into_parts();
        socket = parts.io.into_inner();
        socket.unread(&parts.read_buf);
        let After::Waits(mut answer) = after else {
            // Boxed, so that ordinary connections take no memory for it.
            return Box::pin(http2::serve(socket, caller, api.clone(), activity, Arc::clone(&stop))).await;
        };
        // Drop the read buffer: even an empty remainder keeps the whole allocation.
        drop((parts.service, parts.read_buf, timer));
        task::select! {
            response = answer.as_mut() => {
                let Ok(response) = response;
                socket.stand_in();
                answered = Some(response);
            }
            () = socket.closed() => return,
        }
    }
}

/// The answer to HTTP/1.1 on an address for xDS alone.
fn only_xds() -> Response<Body> {
    let text = "This address answers only xDS: gRPC over HTTP/2. The API is at the agent's socket, and at the address of --http.\n";
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = StatusCode::NOT_FOUND;
    response
}

/// Consul's client library keeps a lock through a 500 and a refused connection, but gives it up at a 503.
fn status_at_stop(path: &str) -> StatusCode {
    if crate::serve::api::is_forwarded(path) {
        StatusCode::INTERNAL_SERVER_ERROR
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    }
}

/// Ends a request when the agent ends. A blocking query can wait for minutes, and a stream never ends by
/// itself.
async fn cut_when_stopped(
    answer: impl Future<Output = Result<Response<Body>, Infallible>>,
    tracked: TrackedRequest,
    status: StatusCode,
    stop: Arc<CancellationToken>,
) -> Result<Response<Body>, Infallible> {
    let response = tokio::select! {
        biased;
        response = answer => response?,
        () = stop.cancelled() => {
            let mut response = Response::new(Body::from("the agent is shutting down\n"));
            *response.status_mut() = status;
            return Ok(response);
        }
    };
    // Only streams have no known length.
    if response.body().size_hint().exact().is_some() {
        return Ok(tracked.end(response));
    }
    let streamed = |body: Body| {
        let mut data = body.into_data_stream();
        let mut stopped = Box::pin(CancellationToken::clone(&stop).cancelled_owned());
        // Send what is ready before the stream ends, such as the last lines of the log.
        Body::from_stream(stream::poll_fn(move |cx| match data.poll_next_unpin(cx) {
            Poll::Pending => stopped.as_mut().poll(cx).map(|()| None),
            ready => ready,
        }))
    };
    Ok(tracked.end(response.map(streamed)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::Router;
    use axum::routing::get;
    use http::header;
    use hyper_util::service::{TowerToHyperService, TowerToHyperServiceFuture};
    use std::io::{ErrorKind, Read, Write};
    use std::os::unix::net::UnixStream;
    use std::path::PathBuf;

    impl HttpHandler for Router {
        type Future = TowerToHyperServiceFuture<Self, Request<RequestBody>>;

        fn call(&self, request: Request<RequestBody>) -> Self::Future {
            hyper::service::Service::call(&TowerToHyperService::new(self.clone()), request)
        }
    }

    /// A running server.
    struct Served {
        server: ApiServer,
        runtime: tokio::runtime::Runtime,
        path: PathBuf,
        _dir: tempfile::TempDir,
    }

    fn serve(router: Router) -> Served {
        serve_with(router, allowed())
    }

    fn serve_with(router: Router, limit: usize) -> Served {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("s");
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("builds");
        let listener = UnixListener::bind(&path).expect("binds");
        listener.set_nonblocking(true).expect("is set");
        let server =
            ApiServer::with_limit(runtime.handle(), router, Some(listener), &PoolMeters::default(), limit)
                .expect("starts");
        Served { server, runtime, path, _dir: dir }
    }

    fn ask(path: &std::path::Path, target: &str) -> UnixStream {
        let mut stream = UnixStream::connect(path).expect("listens");
        stream.set_read_timeout(Some(Duration::from_secs(10))).expect("is set");
        write!(stream, "GET {target} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").expect("writes");
        stream
    }

    fn answer(mut stream: UnixStream) -> String {
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("reads to the end");
        text
    }

    #[test]
    fn closes_the_oldest_connections_when_too_much_is_unread() {
        const BYTES: usize = 20 << 20;
        let served = serve(Router::new().route("/large", get(async || vec![b'x'; BYTES])));
        let stall = |_| {
            let mut stream = ask(&served.path, "/large");
            stream.read_exact(&mut [0]).expect("the response begins");
            stream
        };
        let mut readers: Vec<_> = (0..6).map(stall).collect();
        readers.reverse();
        let are_whole: Vec<_> = readers.into_iter().map(|stream| answer(stream).len() > BYTES).collect();
        assert!(are_whole[..4] == [true; 4] && !are_whole[5], "{are_whole:?}");
    }

    #[test]
    fn stop_answers_waiting_requests_and_closes_streams() {
        let (reached, reaches) = std::sync::mpsc::channel();
        let waits = move || {
            reached.send(()).expect("the test waits");
            std::future::pending::<()>()
        };
        let streams = async || {
            let first = futures_util::stream::iter([Ok::<_, std::io::Error>("data: x\n\n")]);
            let body = Body::from_stream(first.chain(futures_util::stream::pending()));
            ([(header::CONTENT_TYPE, "text/event-stream")], body)
        };
        let router = Router::new()
            .route("/quick", get(async || "quick"))
            .route("/wait", get(waits.clone()))
            .route("/v1/kv/lock", get(waits))
            .route("/stream", get(streams));
        let Served { server, runtime, path, _dir } = serve(router);
        assert!(answer(ask(&path, "/quick")).ends_with("quick"));
        let mut stream = ask(&path, "/stream");
        let mut seen = String::new();
        while !seen.contains("data: x") {
            let mut byte = [0];
            stream.read_exact(&mut byte).expect("streams");
            seen.push(char::from(byte[0]));
        }
        let [waiting, lock] = ["/wait", "/v1/kv/lock"].map(|target| {
            let request = ask(&path, target);
            reaches.recv_timeout(Duration::from_secs(10)).expect("is being handled");
            request
        });
        runtime.block_on(server.stop());
        assert!(answer(waiting).starts_with("HTTP/1.1 503"));
        assert!(answer(lock).starts_with("HTTP/1.1 500"));
        answer(stream);
        assert!(UnixStream::connect(&path).is_err());
    }

    #[tokio::test]
    async fn ready_data_is_sent_before_a_stream_ends() {
        let stop = CancellationToken::new();
        let lines = stream::iter(["a line\n", "the last\n"].map(Ok::<_, Infallible>));
        let body = Body::from_stream(lines.chain(stream::pending()));
        let answer = std::future::ready(Ok(Response::new(body)));
        let Ok(response) =
            cut_when_stopped(answer, TrackedRequest::Untracked, status_at_stop("/"), Arc::new(stop.clone()))
                .await;
        stop.cancel();
        let body = axum::body::to_bytes(response.into_body(), 100).await.expect("ends well");
        assert_eq!(body, "a line\nthe last\n");
    }

    #[test]
    fn stop_answers_the_first_request_of_a_new_connection() {
        let Served { server, runtime, path, _dir } =
            serve(Router::new().route("/quick", get(async || "quick")));
        let mut stream = UnixStream::connect(&path).expect("listens");
        // The server accepts the connection, and then sees that it is to stop.
        std::thread::park_timeout(Duration::from_millis(50));
        server.stop.cancel();
        std::thread::park_timeout(Duration::from_millis(5));
        write!(stream, "GET /quick HTTP/1.1\r\nhost: x\r\n\r\n").expect("writes");
        assert!(answer(stream).ends_with("quick"));
        runtime.block_on(server.stop());
    }

    #[test]
    fn full_pool_closes_unfinished_requests_and_then_reads_but_no_change() {
        let (reached, reaches) = std::sync::mpsc::channel();
        let finish = CancellationToken::new();
        let finished = finish.clone();
        let slow = move |_body: bytes::Bytes| {
            reached.send(()).expect("the test waits");
            finished.clone().cancelled_owned()
        };
        let served = serve_with(Router::new().route("/slow", get(slow.clone()).put(slow)), 4);
        let send = |text: &str| {
            let mut stream = UnixStream::connect(&served.path).expect("listens");
            stream.set_read_timeout(Some(Duration::from_secs(30))).expect("is set");
            stream.write_all(text.as_bytes()).expect("writes");
            stream
        };
        let begin = |method: &str, body: &str| {
            let length = body.len();
            let stream = send(&format!(
                "{method} /slow HTTP/1.1\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
            ));
            reaches.recv_timeout(Duration::from_secs(30)).expect("is being handled");
            stream
        };
        let (first_change, read) = (begin("PUT", "body"), begin("GET", ""));
        let mut half_body = send("PUT /slow HTTP/1.1\r\nexpect: 100-continue\r\ncontent-length: 9\r\n\r\n");
        half_body.read_exact(&mut [0; "HTTP/1.1 100 Continue\r\n\r\n".len()]).expect("the handler waits");
        let mut half_head = send("GET /slow HT");

        let second_change = begin("PUT", "");
        assert_eq!(answer(half_body), "");
        let third_change = begin("PUT", "");
        assert_eq!(answer(read), "", "the last idle connection may be about to carry a heartbeat");
        let fourth_change = begin("PUT", "");
        // Closing a socket with unread data resets it.
        assert!(half_head.read(&mut [0]).map_or_else(|e| e.kind() == ErrorKind::ConnectionReset, |n| n == 0));
        assert_eq!(answer(send("")), "", "only changes are left");

        finish.cancel();
        for change in [first_change, second_change, third_change, fourth_change] {
            assert!(answer(change).starts_with("HTTP/1.1 200"));
        }
    }

    /// Sends a message when it is dropped.
    struct Gone(std::sync::mpsc::Sender<()>);

    impl Drop for Gone {
        fn drop(&mut self) {
            let _ = self.0.send(());
        }
    }

    #[test]
    fn parked_request_is_answered_on_its_connection_in_order() {
        let (tell, gone) = std::sync::mpsc::channel();
        let forever = move || {
            let gone = Gone(tell.clone());
            async move {
                std::future::pending::<()>().await;
                drop(gone);
            }
        };
        let slow = async || {
            tokio::time::sleep(Duration::from_millis(300)).await;
            "slow"
        };
        let router = Router::new()
            .route("/quick", get(async || "quick"))
            .route("/slow", get(slow))
            .route("/forever", get(forever));
        let served = serve(router);
        let mut stream = UnixStream::connect(&served.path).expect("listens");
        stream.set_read_timeout(Some(Duration::from_secs(10))).expect("is set");
        let until = |stream: &mut UnixStream, end: &str| {
            let mut seen = String::new();
            while !seen.ends_with(end) {
                let mut byte = [0];
                stream.read_exact(&mut byte).expect("answers");
                seen.push(char::from(byte[0]));
            }
            seen
        };
        for _ in 0..2 {
            write!(stream, "GET /slow HTTP/1.1\r\nhost: x\r\n\r\n").expect("writes");
            let seen = until(&mut stream, "slow");
            assert!(seen.starts_with("HTTP/1.1 200") && seen.contains("Content-Length: 4"), "{seen}");
        }
        // Pipelined requests, sent together and while another one is waiting.
        write!(stream, "GET /slow HTTP/1.1\r\nhost: x\r\n\r\nGET /quick HTTP/1.1\r\nhost: x\r\n\r\n")
            .expect("writes");
        std::thread::park_timeout(Duration::from_millis(150));
        write!(stream, "GET /slow HTTP/1.1\r\nhost: x\r\n\r\n").expect("writes");
        until(&mut stream, "slow");
        until(&mut stream, "quick");
        until(&mut stream, "slow");
        // When a client disconnects, its waiting request is dropped.
        write!(stream, "GET /forever HTTP/1.1\r\nhost: x\r\n\r\n").expect("writes");
        std::thread::park_timeout(Duration::from_millis(150));
        assert!(gone.try_recv().is_err(), "it waits");
        drop(stream);
        gone.recv_timeout(Duration::from_secs(10)).expect("it was dropped");
    }
}
