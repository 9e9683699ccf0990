//! Records a request as a lookup of its subject, for the record of callers.

use super::subjects::RequestSubject;
use crate::serve::api::App;
use crate::serve::api::access::Caller;
use crate::serve::api::call::query::QueryString;
use crate::serve::api::call::query::wanted_cluster;
use crate::serve::api::call::recording::{NothingFound, RecordedCaller};
use crate::serve::api::call::reply::HandlerResult;
use crate::serve::callers::{ANY_CLUSTER, CallerRecorder, LookupInterface, WatchRecord};
use http::HeaderMap;
use std::sync::Arc;

/// The lookup of a request that has no response yet.
pub(crate) enum PendingLookup {
    Waiting(Vec<WatchRecord>),
    Immediate { app: Arc<App>, caller: RecordedCaller<CallerRecorder>, names: Vec<String>, cluster: String },
}

impl PendingLookup {
    /// `None` unless the request is a recorded lookup.
    pub(crate) fn begin(
        app: &Arc<App>,
        (subject, id): (RequestSubject, &str),
        query: &QueryString,
        (caller, headers): (Caller, &HeaderMap),
    ) -> Option<Self> {
        let caller = app.recorded(caller, headers)?;
        let view = app.view.load();
        let names = subject.names(id, query, &view);
        if names.is_empty() {
            return None;
        }
        let mut cluster = wanted_cluster(query, &app.info.datacenter).unwrap_or_default();
        if subject == RequestSubject::Query {
            if ["", ANY_CLUSTER].contains(&cluster) {
                let found = crate::serve::api::consul::queries::find(&view, id.strip_suffix("/execute")?);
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
    pub(crate) fn end(lookup: Option<Box<Self>>, outcome: HandlerResult) -> HandlerResult {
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
