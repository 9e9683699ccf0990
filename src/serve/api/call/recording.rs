//! Tells the record of callers about the lookups that come through the API.
//!
//! A client can say why it asks, in the header [`PURPOSE_HEADER`]. `monitor` is not recorded at all, and `template` is recorded
//! as that interface. `proxy` is not recorded either, because a proxy reports its connections. An older agent takes no reports, and
//! records the lookups.

use super::Call;
use super::reply::HttpReply;
use crate::model::LocalCommand;
use crate::serve::api::App;
use crate::serve::api::access::Caller;
use crate::serve::callers::{
    ANY_CLUSTER, ANY_SERVICE, CallerRecorder, CallerSource, LookupInterface, ObservedLookup, WatchRecord,
};
use http::{HeaderMap, HeaderName};

pub(crate) const PURPOSE_HEADER: HeaderName = HeaderName::from_static("x-shoal-purpose");

/// Marks a response that has no instance for its caller.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NothingFound;

impl NothingFound {
    pub(crate) fn mark(reply: &mut HttpReply, is_empty: bool) {
        if is_empty {
            reply.extensions_mut().insert(Self);
        }
    }
}

impl Caller {
    pub(crate) const fn source(self) -> CallerSource {
        match self {
            Self::Unix { uid, pid, .. } => CallerSource::Process { uid, pid },
            Self::Tcp(addr) => CallerSource::Address(addr.ip()),
            Self::Unknown => CallerSource::Unknown,
        }
    }
}

/// A caller whose lookups are recorded.
#[derive(Debug, Clone)]
pub(crate) struct RecordedCaller<Recorder> {
    pub(crate) recorder: Recorder,
    source: CallerSource,
    is_template: bool,
}

impl App {
    /// `None` if this agent does not record, or if the request comes from a monitor or a proxy.
    pub(crate) fn recorded(
        &self,
        caller: Caller,
        headers: &HeaderMap,
    ) -> Option<RecordedCaller<&CallerRecorder>> {
        let recorder = self.callers.recorder()?;
        let purpose = headers.get(&PURPOSE_HEADER).map_or(&[][..], |value| value.as_bytes());
        let is_template = purpose.eq_ignore_ascii_case(b"template");
        (!purpose.eq_ignore_ascii_case(b"monitor") && purpose != b"proxy").then(|| RecordedCaller {
            recorder,
            source: caller.source(),
            is_template,
        })
    }
}

impl RecordedCaller<&CallerRecorder> {
    pub(crate) fn owned(&self) -> RecordedCaller<CallerRecorder> {
        RecordedCaller { recorder: self.recorder.clone(), source: self.source, is_template: self.is_template }
    }

    /// Records a lookup of this cluster that the cache has answered.
    pub(crate) fn record_cached(&self, view: &crate::view::View, service: &str, has_returned: bool) {
        self.recorder.record(view, self.lookup(service, "", LookupInterface::Http), has_returned);
    }
}

impl<Recorder: std::borrow::Borrow<CallerRecorder>> RecordedCaller<Recorder> {
    pub(crate) const fn lookup<'a>(
        &self,
        service: &'a str,
        cluster: &'a str,
        interface: LookupInterface,
    ) -> ObservedLookup<'a> {
        let interface = if self.is_template { LookupInterface::Template } else { interface };
        ObservedLookup { service, cluster, interface, source: self.source }
    }

    pub(crate) fn open_watch(&self, service: &str, cluster: &str, interface: LookupInterface) -> WatchRecord {
        self.recorder.borrow().open_watch(self.lookup(service, cluster, interface))
    }
}

impl Call {
    /// Records a stream of changes.
    pub(crate) fn open_watch(&self, service: &str) -> Option<WatchRecord> {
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
    pub(crate) fn note_consul(&self) {
        if let Some(recorder) = self.app.callers.recorder() {
            let (interface, source) = (LookupInterface::Consul, CallerSource::Unknown);
            recorder.record(
                &self.app.view.load(),
                ObservedLookup { service: ANY_SERVICE, cluster: "", interface, source },
                true,
            );
        }
    }

    /// Notes that the caller provides a service, so that its own lookups are attributed to that service.
    pub(crate) fn note_provider(&self, service: &str, is_holder: bool) {
        if let Some(recorder) = self.app.callers.recorder() {
            recorder.note_provider(self.caller.peer.source(), service, is_holder);
        }
    }

    /// Like [`Self::note_provider`], if the command is a registration or a heartbeat.
    pub(crate) fn note_provider_of(&self, command: &LocalCommand) {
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
