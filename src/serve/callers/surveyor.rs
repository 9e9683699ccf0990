//! Connects surveys to the node's loop: begins them for the API, delivers their results, and responds to
//! other agents' surveys.

use super::coverage::UnlistedMembers;
use super::proxies::ProxyRegistry;
use super::recorder::CallerRecorder;
use super::{ANY_SERVICE, lock};
use crate::core::callers::{
    CallerExchange, CallerQuery, CallerSelection, MemberCallers, ServiceHash, SurveyOutcome, SurveyState,
};
use crate::model::NodeKey;
use crate::node::request::RequestError;
use crate::node::{StepScope, Steps, clock};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// This host's table is read in pieces of this many bytes, so that lookups do not wait for all of it.
const OWN_PAGE_BYTES: usize = 16 << 10;

/// The number of a survey, and the request that waits for it.
type AwaitedSurvey = (u64, oneshot::Sender<Vec<MemberCallers>>);

/// Asks all members for their callers. Clones share the running surveys.
#[derive(Clone)]
pub(crate) struct CallerSurveyor {
    own: NodeKey,
    recorder: Option<CallerRecorder>,
    proxies: ProxyRegistry,
    steps: Steps,
    awaited: Arc<Mutex<Vec<AwaitedSurvey>>>,
}

impl CallerSurveyor {
    /// A host without a `recorder` can still ask the others.
    pub(crate) fn new(own: NodeKey, recorder: Option<CallerRecorder>, steps: Steps) -> Self {
        let proxies = ProxyRegistry::new(recorder.clone(), steps.clone());
        Self { own, recorder, proxies, steps, awaited: Arc::default() }
    }

    pub(crate) const fn proxies(&self) -> &ProxyRegistry {
        &self.proxies
    }

    pub(crate) const fn recorder(&self) -> Option<&CallerRecorder> {
        self.recorder.as_ref()
    }

    pub(crate) async fn unlisted_members(&self) -> Result<UnlistedMembers, RequestError> {
        let are_unreached = |scope: &mut StepScope<'_>, _| {
            let agent = scope.agent_mut();
            let is_stranded = agent.live_count() == 1 && !agent.address_book().is_empty();
            // Hosts that have joined this one know no more than it does.
            !agent.has_joined() && (is_stranded || agent.unanswered_joins().next().is_some())
        };
        let last_leave = self.recorder.as_ref().and_then(|recorder| recorder.restored_leave().cloned());
        Ok(UnlistedMembers { are_unreached: self.steps.run(are_unreached).await?, last_leave })
    }

    /// What each live member has recorded from `since` on, this host included.
    pub(crate) async fn survey(
        &self,
        selection: CallerSelection,
        since: Instant,
    ) -> Result<Vec<MemberCallers>, RequestError> {
        let ((reply, result), awaited) = (oneshot::channel(), Arc::clone(&self.awaited));
        let begin = move |scope: &mut StepScope<'_>, now| {
            let query = query_since(selection, since);
            scope.agent_mut().callers(now).begin(query).map(|number| lock(&awaited).push((number, reply)))
        };
        self.steps.run(begin).await?.ok_or(RequestError::Busy("this agent is already asking for callers"))?;
        let (mut own, began) = (self.own_callers(selection, since), Instant::now());
        let mut members = result.await.map_err(|_| RequestError::Busy("the agent has switched its keys"))?;
        let took_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(0);
        own.rows.iter_mut().filter(|row| !row.is_open).for_each(|row| row.age_ms += took_ms);
        members.push(own);
        Ok(members)
    }

    /// The callers of one service, and the callers that may use any.
    pub(crate) async fn survey_service(
        &self,
        service: &str,
        since: Instant,
    ) -> Result<Vec<MemberCallers>, RequestError> {
        let of = |name| self.survey(CallerSelection::Service(ServiceHash::of(name)), since);
        let mut members = of(service).await?;
        let mut of_any: BTreeMap<_, _> =
            of(ANY_SERVICE).await?.into_iter().map(|member| (member.node, member)).collect();
        for member in &mut members {
            let Some(more) = of_any.remove(&member.node) else { continue };
            member.rows.extend(more.rows);
            if member.outcome == SurveyOutcome::Complete {
                member.outcome = more.outcome;
            }
        }
        Ok(members)
    }

    /// All callers or, if those are too many, the services that each host has looked up.
    pub(crate) async fn survey_usage(&self, since: Instant) -> Result<Vec<MemberCallers>, RequestError> {
        let members = self.survey(CallerSelection::All, since).await?;
        if members.iter().all(|member| member.outcome != SurveyOutcome::Truncated) {
            return Ok(members);
        }
        drop(members);
        self.survey(CallerSelection::ServiceNames, since).await
    }

    /// The services that this host has looked up in its own cluster within an hour. The latest come first.
    pub(crate) fn latest_services(&self) -> Vec<String> {
        const SERVICES_MAX: usize = 32;
        let since = Instant::now() - std::time::Duration::from_hours(1);
        let mut rows = self.own_callers(CallerSelection::ServiceNames, since).rows;
        rows.sort_by_key(|row| row.age_ms);
        rows.into_iter().map(|row| row.service).take(SERVICES_MAX).collect()
    }

    fn own_callers(&self, selection: CallerSelection, since: Instant) -> MemberCallers {
        let mut own = MemberCallers {
            node: self.own,
            outcome: SurveyOutcome::NotRecording,
            coverage: None,
            rows: Vec::new(),
            connections: Vec::new(),
        };
        let Some(recorder) = &self.recorder else { return own };
        if let CallerSelection::Service(service) = selection {
            own.connections
                .extend(self.proxies.records().connections(service, clock::unix_millis()).into_values());
        }
        recorder.record_aliases();
        let mut after = None;
        while own.outcome != SurveyOutcome::Complete {
            let now = recorder.now();
            let page = recorder.table().page(query_since(selection, since), after, OWN_PAGE_BYTES, now);
            own.rows.extend(page.rows);
            (own.coverage, after) = (page.coverage, page.next);
            if after.is_none() {
                own.outcome = SurveyOutcome::Complete;
            }
        }
        own
    }

    /// The loop calls this in every turn.
    pub(crate) fn exchange(&self, mut exchange: CallerExchange<'_>) {
        if exchange.has_requests() {
            self.recorder.iter().for_each(CallerRecorder::record_aliases);
            let proxies = self.proxies.records();
            let table = self.recorder.as_ref().map(CallerRecorder::table);
            exchange.respond(table.as_deref(), |service| proxies.connections(service, clock::unix_millis()));
        }
        let mut awaited = lock(&self.awaited);
        for (number, reply) in std::mem::take(&mut *awaited) {
            match exchange.poll(number) {
                SurveyState::Running if reply.is_closed() => exchange.cancel(number),
                SurveyState::Running => awaited.push((number, reply)),
                // Ignore a caller that no longer waits.
                SurveyState::Ended(members) => drop(reply.send(members)),
                SurveyState::Unknown => {}
            }
        }
    }
}

/// The query for a table that is read now. Ages are differences of whole milliseconds, so the period is rounded up.
fn query_since(selection: CallerSelection, since: Instant) -> CallerQuery {
    CallerQuery { selection, within_ms: u64::try_from(since.elapsed().as_millis() + 1).unwrap_or(u64::MAX) }
}
