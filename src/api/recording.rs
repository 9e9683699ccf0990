//! Tells the record of callers about the lookups that come through the API.
//!
//! A client can say why it asks, in the header [`PURPOSE_HEADER`]. `monitor` is not recorded at all, and `template` is recorded
//! as that interface.

use super::App;
use super::access::Caller;
use super::query::QueryString;
use super::reply::{Failure, HandlerResult, HttpReply, done};
use super::route::{ApiEndpoint, Call};
use super::subjects::LookupSubject;
use crate::callers::{
    ANY_CLUSTER, ANY_SERVICE, CallerRecorder, CallerSource, LookupInterface, ObservedLookup, WatchRecord,
};
use crate::model::LocalCommand;
use http::{HeaderMap, HeaderName, StatusCode};
use std::sync::Arc;
use std::time::Duration;

pub(super) const PURPOSE_HEADER: HeaderName = HeaderName::from_static("x-shoal-purpose");

/// How long one request keeps the services of a template current. Clients give up after 30 seconds.
const TEMPLATE_WAIT: Duration = Duration::from_secs(25);
/// The services of one template, as `shoal render` limits them.
const TEMPLATE_SERVICES_MAX: usize = 10_000;

/// Marks a response that has no instance for its caller.
#[derive(Debug, Clone, Copy)]
pub(super) struct NothingFound;

impl NothingFound {
    pub(super) fn mark(reply: &mut HttpReply, is_empty: bool) {
        if is_empty {
            reply.extensions_mut().insert(Self);
        }
    }
}

impl Caller {
    const fn source(self) -> CallerSource {
        match self {
            Self::Unix { uid, pid, .. } => CallerSource::Process { uid, pid },
            Self::Tcp(addr) => CallerSource::Address(addr.ip()),
            Self::Unknown => CallerSource::Unknown,
        }
    }
}

/// A caller whose lookups are recorded.
#[derive(Debug, Clone)]
pub(super) struct RecordedCaller<Recorder> {
    recorder: Recorder,
    source: CallerSource,
    is_template: bool,
}

impl App {
    /// `None` if this agent does not record, or if the request comes from a monitor.
    pub(super) fn recorded(
        &self,
        caller: Caller,
        headers: &HeaderMap,
    ) -> Option<RecordedCaller<&CallerRecorder>> {
        let recorder = self.callers.get()?.recorder()?;
        let purpose = headers.get(&PURPOSE_HEADER).map_or(&[][..], |value| value.as_bytes());
        let is_template = purpose.eq_ignore_ascii_case(b"template");
        (!purpose.eq_ignore_ascii_case(b"monitor")).then(|| RecordedCaller {
            recorder,
            source: caller.source(),
            is_template,
        })
    }
}

impl RecordedCaller<&CallerRecorder> {
    pub(super) fn owned(&self) -> RecordedCaller<CallerRecorder> {
        RecordedCaller { recorder: self.recorder.clone(), source: self.source, is_template: self.is_template }
    }

    /// Records a lookup of this cluster that the cache has answered.
    pub(super) fn record_cached(&self, view: &crate::view::View, service: &str, has_returned: bool) {
        self.recorder.record(view, self.lookup(service, "", LookupInterface::Http), has_returned);
    }
}

impl<Recorder: std::borrow::Borrow<CallerRecorder>> RecordedCaller<Recorder> {
    const fn lookup<'a>(
        &self,
        service: &'a str,
        cluster: &'a str,
        interface: LookupInterface,
    ) -> ObservedLookup<'a> {
        let interface = if self.is_template { LookupInterface::Template } else { interface };
        ObservedLookup { service, cluster, interface, source: self.source }
    }

    pub(super) fn open_watch(&self, service: &str, cluster: &str, interface: LookupInterface) -> WatchRecord {
        self.recorder.borrow().open_watch(self.lookup(service, cluster, interface))
    }
}

/// The lookup of a request that has no response yet.
pub(super) enum PendingLookup {
    Waiting(Vec<WatchRecord>),
    Immediate { app: Arc<App>, caller: RecordedCaller<CallerRecorder>, names: Vec<String>, cluster: String },
}

impl PendingLookup {
    /// `None` unless the request is a recorded lookup.
    pub(super) fn begin(
        app: &Arc<App>,
        (endpoint, id): (ApiEndpoint, &str),
        query: &QueryString,
        (caller, headers): (Caller, &HeaderMap),
    ) -> Option<Self> {
        let caller = app.recorded(caller, headers)?;
        let (subject, view) = (LookupSubject::of(endpoint), app.view.load());
        let names = subject.names(id, query, &view);
        if names.is_empty() {
            return None;
        }
        let mut cluster = super::clusters::wanted(query, &app.info.datacenter).unwrap_or_default();
        if subject == LookupSubject::Query {
            if ["", ANY_CLUSTER].contains(&cluster) {
                let found = super::queries::find(&view, id.strip_suffix("/execute")?);
                cluster = if found.is_some_and(|it| it.fails_over()) { ANY_CLUSTER } else { "" };
            }
        } else if !["", "0"].contains(&query.get("index")) || !query.get("hash").is_empty() {
            let open = |name: &String| caller.open_watch(name, cluster, LookupInterface::Watch);
            return Some(Self::Waiting(names.iter().map(open).collect()));
        }
        Some(Self::Immediate {
            app: Arc::clone(app),
            caller: caller.owned(),
            names,
            cluster: cluster.to_owned(),
        })
    }

    /// Records a lookup with its outcome, and returns that. A request that was refused as invalid has looked nothing up.
    pub(super) fn end(lookup: Option<Box<Self>>, outcome: HandlerResult) -> HandlerResult {
        let Some(lookup) = lookup else { return outcome };
        let has_returned = match &outcome {
            Ok(reply) => reply.status().is_success() && reply.extensions().get::<NothingFound>().is_none(),
            Err(failure) if failure.status.is_client_error() => return outcome,
            Err(_) => false,
        };
        match *lookup {
            Self::Waiting(watches) => watches.iter().for_each(|watch| watch.set_returned(has_returned)),
            Self::Immediate { app, caller, names, cluster } => {
                for name in &names {
                    let lookup = caller.lookup(name, &cluster, LookupInterface::Http);
                    caller.recorder.record(&app.view.load(), lookup, has_returned);
                }
            }
        }
        outcome
    }
}

impl Call {
    /// Records a stream of changes.
    pub(super) fn open_watch(&self, service: &str) -> Option<WatchRecord> {
        let is_linked = self.app.view.load().own_member().is_none();
        let cluster = match () {
            () if self.is_anywhere => ANY_CLUSTER,
            () if is_linked => &self.app.info.datacenter,
            () => "",
        };
        Some(self.app.recorded(self.caller.peer, &self.headers)?.open_watch(
            service,
            cluster,
            LookupInterface::Watch,
        ))
    }

    /// Notes that `shoal consul` runs on this host, so that services may have callers that only Consul sees.
    pub(super) fn note_consul(&self) {
        if let Some(recorder) = self.app.callers.get().and_then(|callers| callers.recorder()) {
            let (interface, source) = (LookupInterface::Consul, CallerSource::Unknown);
            recorder.record(
                &self.app.view.load(),
                ObservedLookup { service: ANY_SERVICE, cluster: "", interface, source },
                true,
            );
        }
    }

    /// Notes that the caller provides a service, so that its own lookups are attributed to that service.
    pub(super) fn note_provider(&self, service: &str, is_holder: bool) {
        if let Some(recorder) = self.app.callers.get().and_then(|callers| callers.recorder()) {
            recorder.note_provider(self.caller.peer.source(), service, is_holder);
        }
    }

    /// Like [`Self::note_provider`], if the command is a registration or a heartbeat.
    pub(super) fn note_provider_of(&self, command: &LocalCommand) {
        match command {
            LocalCommand::RegisterService { definition, .. } => {
                self.note_provider(definition.service.name.as_str(), false)
            }
            LocalCommand::UpdateCheck { id, .. } => {
                let view = self.app.view.load();
                let instance =
                    view.local().checks.get(id).and_then(|check| check.definition.service_id.as_ref());
                if let Some(service) = instance.and_then(|id| view.local().service_of(id.as_str())) {
                    self.note_provider(service.as_str(), false);
                }
            }
            _ => {}
        }
    }
}

/// `shoal/callers/template`: the services in the body count as current for as long as the request waits. A template follows
/// the changes of the whole catalog, so no other request shows what it depends on.
pub(super) async fn keep_template_current(mut call: Call) -> HandlerResult {
    let invalid =
        |why: String| Failure::bad(format!("Request decode failed: {why}: expected a list of service names"));
    let services: Vec<String> =
        serde_json::from_slice(&call.body().await?).map_err(|e| invalid(e.to_string()))?;
    if services.len() > TEMPLATE_SERVICES_MAX {
        return Err(invalid(format!("more than {TEMPLATE_SERVICES_MAX} names")));
    }
    let off = || {
        Failure::new(StatusCode::CONFLICT, "this agent records no callers: expected record_callers = true")
    };
    let recorder = call.app.callers.get().and_then(|callers| callers.recorder()).ok_or_else(off)?;
    let _permit = call.app.waiter_permit()?;
    let cluster = super::clusters::wanted(&call.query, &call.app.info.datacenter).unwrap_or_default();
    let (interface, source) = (LookupInterface::Template, call.caller.peer.source());
    let keep = |service: String| {
        recorder.keep_current(ObservedLookup { service: &service, cluster, interface, source })
    };
    let _watches: Vec<WatchRecord> = services.into_iter().filter(|name| !name.is_empty()).map(keep).collect();
    tokio::time::sleep(TEMPLATE_WAIT).await;
    Ok(done())
}
