//! `shoal/history` lists the events of the history, and `shoal/history/instances` the instances of a service at a time.

use crate::host::edge::task;
use crate::serve::api::call::Call;
use crate::serve::api::call::reply::{Failure, HandlerResult, to_json, with_json};
use crate::serve::history::when::{self, WHEN_WANT, When};
use crate::serve::history::{EventFilter, EventName, History, NotCovered, fold_events};
use http::StatusCode;
use shoal_types::api::{HistoryEntry, PastInstances};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Number of events in a response: the default, and the maximum.
const LISTED: usize = 10_000;
const LISTED_MAX: usize = 100_000;
/// Queries that read the history at the same time. Each has a segment and its events in memory.
const QUERIES_MAX: usize = 2;

/// The history, and the queue of its queries.
#[derive(Clone)]
pub(crate) struct HistoryReader {
    pub(crate) history: History,
    queries: Arc<Semaphore>,
}

impl HistoryReader {
    pub(crate) fn new(history: History) -> Self {
        Self { history, queries: Arc::new(Semaphore::new(QUERIES_MAX)) }
    }
}

impl Call {
    /// Runs a query on a thread that may block on the disk. The query returns the body of the response.
    async fn read_history(
        &self,
        query: impl FnOnce(&History) -> Result<Vec<u8>, Failure> + Send + 'static,
    ) -> HandlerResult {
        let off = || {
            Failure::new(StatusCode::CONFLICT, "this agent keeps no history: expected history_max_mb above 0")
        };
        let reader = self.app.history.as_ref().ok_or_else(off)?;
        if !["", &self.app.info.datacenter].contains(&self.query.get("dc")) {
            return Err(Failure::bad(format!(
                "dc={}: an agent has the history of its own cluster only",
                self.query.get("dc")
            )));
        }
        let (history, queries) = (reader.history.clone(), Arc::clone(&reader.queries));
        let read = async {
            let turn = queries.acquire_owned().await;
            history.settled().await;
            task::spawn_blocking(move || (query(&history), turn).0).await
        };
        let body =
            self.app.within_timeout(read).await?.map_err(|error| Failure::internal(error.to_string()))??;
        Ok(with_json(body.into()))
    }

    /// A point in time, or the start of a range.
    pub(crate) fn when(&self, name: &str) -> Result<Option<When>, Failure> {
        let Some(time) = self.parse_time(name)? else { return Ok(None) };
        time.start(&when::now()).map_err(|why| self.bad_time(name, &why))?;
        Ok(Some(time))
    }

    fn parse_time(&self, name: &str) -> Result<Option<When>, Failure> {
        match self.query.get(name) {
            "" => Ok(None),
            text => text.parse::<When>().map(Some).map_err(|why| self.bad_time(name, &why)),
        }
    }

    fn bad_time(&self, name: &str, why: &str) -> Failure {
        Failure::bad(format!("{name}={}: {why}; write + as %2B", self.query.get(name)))
    }

    fn lower_case(&self, name: &str) -> Option<String> {
        Some(self.query.get(name).to_lowercase()).filter(|text| !text.is_empty())
    }
}

pub(crate) async fn events(call: &Call) -> HandlerResult {
    let (since, until) = (call.when("since")?, call.parse_time("until")?);
    let limit =
        match call.query.get("limit") {
            "" => LISTED,
            text => text.parse().ok().filter(|limit| (1..=LISTED_MAX).contains(limit)).ok_or_else(|| {
                Failure::bad(format!("limit={text}: expected a number from 1 to {LISTED_MAX}"))
            })?,
        };
    let (service, node) = (call.lower_case("service"), call.lower_case("node"));
    let (folds, pretty) = (call.query.has("fold"), call.pretty());
    call.read_history(move |history| {
        let now = when::now();
        let since_ms = since.map_or(0, |it| it.start_ms(&now));
        let until_ms = until
            .map_or(Ok(u64::MAX), |until| until.end(since, &now))
            .map_err(|why| Failure::bad(format!("until: {why}; write + as %2B")))?;
        if until_ms < since_ms {
            let [since, until] = [since_ms, until_ms].map(when::rfc_3339);
            return Err(Failure::bad(format!(
                "until is {until}: expected a time after since, which is {since}"
            )));
        }
        let mut events = history.events(&EventFilter { service, node, since_ms, until_ms, limit });
        // A program that has asked for no particular time misses nothing.
        if since.is_none() && until.is_none() && !folds {
            events.retain(|event| event.name != EventName::HistoryBegins);
        }
        to_json(
            &if folds { fold_events(events) } else { events.into_iter().map(HistoryEntry::from).collect() },
            pretty,
        )
    })
    .await
}

pub(crate) async fn instances(call: &Call) -> HandlerResult {
    let service =
        call.lower_case("service").ok_or_else(|| Failure::bad("service is missing: expected a name"))?;
    let at = call.when("at")?.ok_or_else(|| Failure::bad(format!("at is missing: expected {WHEN_WANT}")))?;
    let pretty = call.pretty();
    call.read_history(move |history| {
        let now = when::now();
        let at_unix_ms = at.start_ms(&now);
        if at_unix_ms > when::unix_ms_of(&now) {
            return Err(Failure::bad(format!(
                "at is {}: expected a time in the past",
                when::rfc_3339(at_unix_ms)
            )));
        }
        to_json(&past_instances(history, &service, at_unix_ms), pretty)
    })
    .await
}

fn past_instances(history: &History, service: &str, at_unix_ms: u64) -> PastInstances {
    let unknown = PastInstances { at_unix_ms, ..PastInstances::default() };
    let because = |why: &str| PastInstances { not_covered: Some(why.to_owned()), ..unknown.clone() };
    match history.states_at(service, at_unix_ms) {
        Ok((past, gap)) => PastInstances {
            instances: Some(past.states.into_iter().map(Into::into).collect()),
            health: past.health,
            single_writer: past.single_writer,
            gap: gap.map(Into::into),
            ..unknown
        },
        Err(NotCovered::BeginsAt(begin)) => {
            PastInstances { begins_unix_ms: Some(begin), ..because("too-old") }
        }
        Err(NotCovered::Gap(gap)) => PastInstances { gap: Some((*gap).into()), ..because("gap") },
        Err(NotCovered::Damaged) => because("damaged"),
        Err(NotCovered::TooLarge) => because("too-large"),
    }
}
