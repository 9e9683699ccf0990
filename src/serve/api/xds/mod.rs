//! xDS, version 3: gRPC clients and Envoy subscribe to the endpoints of services.
//!
//! A client opens a stream (gRPC over HTTP/2) on any address of the API, names what it wants, and gets it again
//! whenever it has changed. [`resource`] makes the resources of a name, [`endpoints`] its endpoints from the view, and
//! [`table`] keeps the endpoints that anybody wants. [`session`] has the protocols of a stream.
//!
//! Everything that clients can use is limited: the number of streams ([`Limits::waiters_max`](super::Limits)), the
//! names of one stream and of all, and the size of requests. A response is made when the connection can take it.

mod endpoints;
mod messages;
mod resource;
mod session;
mod table;
#[cfg(test)]
pub(super) mod tests;

use super::access::{Caller, DenialCause};
use crate::serve::api::App;
use crate::serve::api::call::recording::RecordedCaller;
use crate::serve::api::call::refusals::one_line;
use crate::serve::api::call::reply::HttpReply;
use crate::serve::callers::{CallerRecorder, LookupInterface, WatchRecord};
use crate::serve::pools::{Lease, PoolMeters, PoolName};
use crate::view::Exposition;
use axum::body::Body;
use futures_util::{Stream, stream};
use http::Request;
use resource::ResourceKind;
use session::{Incremental, NAMES_MAX, RequestMeaning, StateOfTheWorld, XdsSession};
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use table::{Inbox, Seat, XdsTable};
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, Streaming};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// Maximum size of a request in bytes.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// Initial size of the two buffers of a stream in bytes. Most messages fit, and a host can have thousands of streams.
const BUFFER_BYTES: usize = 512;
/// Maximum number of characters that the log repeats from a client.
const LOGGED_CHARS_MAX: usize = 300;

const AGGREGATED: &str = "/envoy.service.discovery.v3.AggregatedDiscoveryService/";
const ENDPOINTS: &str = "/envoy.service.endpoint.v3.EndpointDiscoveryService/";

/// The state that all streams share.
#[derive(Default)]
pub(super) struct XdsState {
    table: XdsTable,
    streams: AtomicU64,
    responses: [AtomicU64; ResourceKind::ALL.len()],
    rejected: AtomicU64,
}

impl XdsState {
    pub(super) fn measure_pool(&self, pools: &PoolMeters) {
        pools.get(PoolName::XdsNames).set(self.table.len(), table::NAMES_MAX);
    }

    /// Appends the metrics.
    pub(super) fn expose(&self, out: &mut Exposition) {
        out.value("shoal_xds_streams", self.streams.load(Ordering::Relaxed));
        out.value("shoal_xds_names", self.table.len());
        for (kind, count) in ResourceKind::ALL.into_iter().zip(&self.responses) {
            let labels = [("type", kind.label())];
            out.labelled("shoal_xds_responses_total", &labels, count.load(Ordering::Relaxed));
        }
        out.value("shoal_xds_rejected_total", self.rejected.load(Ordering::Relaxed));
    }
}

/// Answers an admitted call.
pub(super) async fn answer(app: Arc<App>, permit: Lease, request: Request<Body>) -> HttpReply {
    let path = request.uri().path().to_owned();
    let (only, method) = match (path.strip_prefix(AGGREGATED), path.strip_prefix(ENDPOINTS)) {
        (Some(method), _) => (None, method),
        (_, Some(method)) => (Some(ResourceKind::Endpoints), method),
        (None, None) => (None, ""),
    };
    match method {
        "StreamAggregatedResources" | "StreamEndpoints" => {
            serve::<StateOfTheWorld>(app, permit, only, request).await
        }
        "DeltaAggregatedResources" | "DeltaEndpoints" => {
            serve::<Incremental>(app, permit, only, request).await
        }
        _ => {
            let want =
                "expected a stream of AggregatedDiscoveryService or EndpointDiscoveryService, version 3";
            Status::unimplemented(format!("{path}: {want}")).into_http()
        }
    }
}

/// The response to a call that access control has denied for this `cause`, or else to one too many.
pub(super) fn refusal(cause: Option<DenialCause>, text: String) -> HttpReply {
    match cause {
        Some(DenialCause::Host | DenialCause::Token) => Status::unauthenticated(text).into_http(),
        Some(DenialCause::Rule) => Status::permission_denied(text).into_http(),
        None => Status::resource_exhausted(text).into_http(),
    }
}

async fn serve<S: XdsSession>(
    app: Arc<App>,
    permit: Lease,
    only: Option<ResourceKind>,
    request: Request<Body>,
) -> HttpReply {
    let mut permit = Some(permit);
    let caller = app.recorded(Caller::of(request.extensions()), request.headers()).map(|it| it.owned());
    let open = tower::service_fn(move |request: tonic::Request<Streaming<S::Request>>| {
        let permit = permit.take().expect("a request opens one stream");
        let mut client = XdsClient::<S>::new(Arc::clone(&app), permit, only, request.into_inner());
        client.caller.clone_from(&caller);
        std::future::ready(Ok::<_, Status>(tonic::Response::new(client.responses())))
    });
    let mut grpc =
        tonic::server::Grpc::new(XdsCodec::<S>(PhantomData)).max_decoding_message_size(REQUEST_BYTES_MAX);
    grpc.streaming(open, request).await.map(Body::new)
}

/// Encodes the messages of a protocol, with small buffers.
struct XdsCodec<S>(PhantomData<fn() -> S>);

impl<S: XdsSession> Codec for XdsCodec<S> {
    type Encode = S::Response;
    type Decode = S::Request;
    type Encoder = ProstEncoder<S::Response>;
    type Decoder = ProstDecoder<S::Request>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(BUFFER_BYTES, BUFFER_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(BUFFER_BYTES, BUFFER_BYTES))
    }
}

/// One stream.
struct XdsClient<S: XdsSession> {
    app: Arc<App>,
    session: S,
    requests: Streaming<S::Request>,
    inbox: Arc<Inbox>,
    seats: BTreeMap<Arc<str>, Seat>,
    /// `None` if its lookups are not recorded.
    caller: Option<RecordedCaller<CallerRecorder>>,
    /// For each seat whose endpoints are known.
    records: BTreeMap<Arc<str>, Vec<WatchRecord>>,
    /// What the client says about itself, for the log.
    name: String,
    has_warned: bool,
    /// Whether it has resources from an earlier stream.
    has_resumed: bool,
    permit: Lease,
}

impl<S: XdsSession> Drop for XdsClient<S> {
    fn drop(&mut self) {
        self.app.xds.streams.fetch_sub(1, Ordering::Relaxed);
    }
}

impl<S: XdsSession> XdsClient<S> {
    fn new(
        app: Arc<App>,
        permit: Lease,
        only: Option<ResourceKind>,
        requests: Streaming<S::Request>,
    ) -> Self {
        app.xds.streams.fetch_add(1, Ordering::Relaxed);
        Self {
            app,
            session: S::of(only),
            requests,
            inbox: Arc::default(),
            seats: BTreeMap::new(),
            caller: None,
            records: BTreeMap::new(),
            name: String::new(),
            has_warned: false,
            has_resumed: false,
            permit,
        }
    }

    fn responses(self) -> impl Stream<Item = Result<S::Response, Status>> + Send {
        stream::unfold(Some(self), |client| async move {
            let mut client = client?;
            match client.next().await {
                Ok(response) => Some((Ok(response?), Some(client))),
                Err(status) => Some((Err(status), None)),
            }
        })
    }

    /// The next response. `None` when the client has ended the stream.
    async fn next(&mut self) -> Result<Option<S::Response>, Status> {
        loop {
            for name in self.inbox.take() {
                self.record(&name);
                self.session.changed(name);
            }
            let shared = &self.app.xds;
            if let Some((kind, response)) =
                self.session.respond(&|name| shared.table.find(name, self.has_resumed))
            {
                shared.responses[kind as usize].fetch_add(1, Ordering::Relaxed);
                return Ok(Some(response));
            }
            tokio::select! {
                request = self.requests.message() => match request? {
                    Some(request) => self.take(request)?,
                    None => return Ok(None),
                },
                () = self.inbox.filled() => {}
                () = self.permit.evicted() => return Err(Status::resource_exhausted(self.app.too_many_waiters().text)),
            }
        }
    }

    fn take(&mut self, request: S::Request) -> Result<(), Status> {
        if let Some(node) = S::client(&request) {
            self.name = one_line(&format!("{} {}", node.id, node.user_agent_name), LOGGED_CHARS_MAX);
        }
        self.has_resumed |= S::resumes(&request);
        match self.session.take(request) {
            RequestMeaning::Accepted => {}
            RequestMeaning::Rejected(kind, reason) => {
                self.app.xds.rejected.fetch_add(1, Ordering::Relaxed);
                let (client, reason) = (&self.name, one_line(&reason, LOGGED_CHARS_MAX));
                tracing::warn!(
                    target: "shoal::api::xds",
                    client, kind = kind.label(), reason, "a client of xDS rejected a resource"
                );
            }
            RequestMeaning::UnknownType(type_url) => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    let (client, type_url) = (&self.name, one_line(&type_url, LOGGED_CHARS_MAX));
                    tracing::warn!(
                        target: "shoal::api::xds",
                        client,
                        type_url,
                        "a client of xDS asks for resources that this agent does not have"
                    );
                }
            }
            RequestMeaning::TooMany => {
                let text = format!("too many names: expected at most {NAMES_MAX} on a stream");
                return Err(Status::resource_exhausted(text));
            }
        }
        self.take_seats()
    }

    /// Each version of a name's endpoints counts as a lookup. A dotted name may mean another service each time.
    fn record(&mut self, name: &Arc<str>) {
        let Some(caller) = self.caller.as_ref().filter(|_| self.seats.contains_key(name)) else { return };
        let Some(has_endpoints) = self.app.xds.table.has_endpoints(name) else { return };
        let request = endpoints::request_for(name);
        let open = |service| caller.open_watch(service, "", LookupInterface::Xds);
        let records: Vec<WatchRecord> = self.app.view.load().services_meant(&request).map(open).collect();
        records.iter().for_each(|record| record.set_returned(has_endpoints));
        self.records.insert(Arc::clone(name), records);
    }

    /// Follows the endpoints that the client wants now, and no others.
    fn take_seats(&mut self) -> Result<(), Status> {
        let names: Vec<Arc<str>> = self.session.names_of_endpoints().cloned().collect();
        if names.len() < self.seats.len() || names.iter().any(|name| !self.seats.contains_key(name)) {
            let mut before = std::mem::take(&mut self.seats);
            for name in names {
                let seat =
                    before.remove(&name).or_else(|| XdsTable::subscribe(&self.app, &name, &self.inbox));
                let full = || {
                    self.app.pools.get(PoolName::XdsNames).count_refusal(self.permit.client());
                    Status::resource_exhausted(
                        "too many names: the limit for all streams combined is reached",
                    )
                };
                self.seats.insert(Arc::clone(&name), seat.ok_or_else(full)?);
                if !self.records.contains_key(&name) {
                    self.record(&name);
                }
            }
            self.records.retain(|name, _| self.seats.contains_key(name));
        }
        Ok(())
    }
}
