//! Asks all live members for their callers, and queues the requests of others.
//!
//! Requests are paced instead of limited by a window, so members that never respond delay nobody else. A member has one
//! request outstanding, and keeps no state: any request may be repeated.

use crate::core::bucket::{Bucket, Rate};
use crate::core::context::Cx;
use crate::core::deadline::{AgentTimer, earliest};
use crate::core::members::Peers;
use crate::model::{Instant, NodeKey};
use crate::wire::callers::{
    CallerCoverage, CallerKey, CallerQuery, CallerRequest, CallerResponse, CallerRow, ConnectionRow,
};
use crate::wire::{Frame, codec};
use rand::RngExt as _;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Surveys that an agent runs at a time.
pub const SURVEYS_MAX: usize = 4;
/// Requests of all surveys together. The responses to one burst fit into a socket buffer of the default size.
const PACE: Rate = Rate { at_once: 64.0, per_s: 2_000.0 };
/// Requests that are sent together once the burst is used up.
const BATCH: f64 = 16.0;
/// The range of the time between two attempts. Within it, that time is two round trips.
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// Attempts for each page. At 10 % loss in both directions, all of them fail for one page in 400 million.
const ATTEMPTS_MAX: u32 = 12;
/// Later attempts ask for a small datagram, in case the path drops large ones.
const FULL_SIZE_ATTEMPTS: u32 = 4;
/// The time after which a survey ends with what it has.
const SURVEY_MAX: Duration = Duration::from_secs(20);
/// Memory for the rows of one survey, in bytes.
pub(super) const ROW_BYTES_MAX: usize = 32 << 20;
/// Requests of others that wait for a response.
pub(super) const REQUESTS_MAX: usize = 64;

/// How asking one member has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SurveyOutcome {
    /// It has sent all its pages.
    Complete,
    /// It did not respond, or stopped responding.
    Silent,
    /// It does not record lookups.
    NotRecording,
    /// The survey ran out of time or memory before the member's last page.
    Truncated,
}

/// What one member has contributed to a survey.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberCallers {
    /// The member.
    pub node: NodeKey,
    /// Whether the rows are all that it has.
    pub outcome: SurveyOutcome,
    /// As of its last page.
    pub coverage: Option<CallerCoverage>,
    /// Its rows. Their ages count from the end of the survey.
    pub rows: Vec<CallerRow>,
    /// What its proxies report, in a survey of one service.
    pub connections: Vec<ConnectionRow>,
}

/// The state of a survey.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SurveyState {
    /// Some members are still being asked.
    Running,
    /// One result for each member that was live at the start.
    Ended(Vec<MemberCallers>),
    /// There is no such survey. An agent forgets them when it switches its keys.
    Unknown,
}

/// A member that has not sent its last page.
struct PendingMember {
    result: MemberCallers,
    after: Option<CallerKey>,
    attempts: u32,
    /// `None` while it is in the queue.
    retry_at: Option<Instant>,
}

struct Survey {
    number: u64,
    query: CallerQuery,
    deadline: Instant,
    pending: BTreeMap<NodeKey, PendingMember>,
    /// The members whose next request is due.
    queue: VecDeque<NodeKey>,
    retries: BTreeSet<(Instant, NodeKey)>,
    /// Until the survey ends, the ages in all results count from the deadline.
    results: Vec<MemberCallers>,
    ended: Instant,
    row_bytes: usize,
}

impl Survey {
    fn finish(&mut self, key: NodeKey, outcome: SurveyOutcome, now: Instant) {
        let Some(member) = self.pending.remove(&key) else { return };
        if let Some(at) = member.retry_at {
            self.retries.remove(&(at, key));
        }
        self.results.push(MemberCallers { outcome, ..member.result });
        self.ended = now;
    }

    fn expire(&mut self, now: Instant) {
        while now >= self.deadline
            && let Some(&key) = self.pending.keys().next()
        {
            self.finish(key, SurveyOutcome::Truncated, now);
        }
        while let Some(&(at, key)) = self.retries.first()
            && at <= now
        {
            self.retries.pop_first();
            let Some(member) = self.pending.get_mut(&key) else { continue };
            member.retry_at = None;
            if member.attempts >= ATTEMPTS_MAX {
                self.finish(key, SurveyOutcome::Silent, now);
            } else {
                self.queue.push_back(key);
            }
        }
    }

    /// Sends the request that is first in the queue.
    fn ask_next(&mut self, peers: &Peers, cx: &mut Cx) {
        let Some(key) = self.queue.pop_front() else { return };
        let Some(member) = self.pending.get_mut(&key) else { return };
        let Some(to) = peers.get(key).filter(|peer| peer.state.is_live()).map(|peer| peer.addr) else {
            return self.finish(key, SurveyOutcome::Silent, cx.now);
        };
        member.attempts += 1;
        let retry_at = cx.now + (2 * peers.rtt(key).unwrap_or_default()).clamp(RETRY_MIN, RETRY_MAX);
        member.retry_at = Some(retry_at);
        self.retries.insert((retry_at, key));
        // The member counts back from the arrival of the request, but the period must keep its start.
        let running_ms = millis(SURVEY_MAX.saturating_sub(self.deadline.since(cx.now)));
        let request = Frame::CallersRequest(CallerRequest {
            survey: self.number,
            asker: cx.own.key(),
            query: CallerQuery { within_ms: self.query.within_ms.saturating_add(running_ms), ..self.query },
            after: member.after,
            wants_small: member.attempts > FULL_SIZE_ATTEMPTS,
        });
        cx.out.datagrams.send(to, &[Frame::For(key), request]);
    }

    fn handle_response(&mut self, response: CallerResponse, connections: Vec<ConnectionRow>, now: Instant) {
        let CallerResponse { responder: key, after, page, .. } = response;
        // A response to an earlier attempt is as good as any.
        let Some(member) = self.pending.get_mut(&key).filter(|member| member.after == after) else { return };
        let bytes: usize =
            page.rows.iter().map(memory_of).chain(connections.iter().map(memory_of_connections)).sum();
        if page.coverage.is_none() {
            return self.finish(key, SurveyOutcome::NotRecording, now);
        }
        if self.row_bytes + bytes > ROW_BYTES_MAX || page.next.is_some_and(|next| Some(next) <= after) {
            return self.finish(key, SurveyOutcome::Truncated, now);
        }
        self.row_bytes += bytes;
        let left_ms = millis(self.deadline.since(now));
        let from_deadline = |row: CallerRow| CallerRow { age_ms: row.age_ms.saturating_add(left_ms), ..row };
        member.result.rows.extend(page.rows.into_iter().map(from_deadline));
        member.result.connections.extend(connections);
        member.result.coverage = page.coverage;
        if page.next.is_none() {
            return self.finish(key, SurveyOutcome::Complete, now);
        }
        (member.after, member.attempts) = (page.next, 0);
        if let Some(at) = member.retry_at.take() {
            self.retries.remove(&(at, key));
            self.queue.push_back(key);
        }
    }

    fn into_results(mut self) -> Vec<MemberCallers> {
        let left_ms = millis(self.deadline.since(self.ended));
        for row in self.results.iter_mut().flat_map(|member| &mut member.rows) {
            row.age_ms = if row.is_open { 0 } else { row.age_ms.saturating_sub(left_ms) };
        }
        self.results
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn memory_of(row: &CallerRow) -> usize {
    let caller = &row.caller;
    let texts = [&row.service, &row.cluster, &row.user, &caller.program, &caller.parent, &caller.service];
    size_of::<CallerRow>() + texts.iter().map(|text| text.len()).sum::<usize>()
}

fn memory_of_connections(row: &ConnectionRow) -> usize {
    let parts = row.users.len() + row.proxy_resets.len();
    size_of::<ConnectionRow>() + parts * size_of::<(String, u64)>() + codec::encode(row).len()
}

/// This agent's surveys, and the requests from those of others.
pub(crate) struct CallerSurveys {
    surveys: Vec<Survey>,
    pace: Bucket,
    requests: VecDeque<CallerRequest>,
}

impl CallerSurveys {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { surveys: Vec::new(), pace: Bucket::new(PACE, now), requests: VecDeque::new() }
    }

    pub(super) fn begin(&mut self, query: CallerQuery, peers: &Peers, cx: &mut Cx) -> Option<u64> {
        if self.surveys.len() >= SURVEYS_MAX {
            return None;
        }
        let pending = |&node: &NodeKey| {
            let result = MemberCallers {
                node,
                outcome: SurveyOutcome::Silent,
                coverage: None,
                rows: Vec::new(),
                connections: Vec::new(),
            };
            (node, PendingMember { result, after: None, attempts: 0, retry_at: None })
        };
        let number = cx.rng.random();
        self.surveys.push(Survey {
            number,
            query,
            deadline: cx.now + SURVEY_MAX,
            pending: peers.live().iter().map(pending).collect(),
            queue: peers.live().iter().copied().collect(),
            retries: BTreeSet::new(),
            results: Vec::new(),
            ended: cx.now,
            row_bytes: 0,
        });
        self.send_due(peers, cx);
        Some(number)
    }

    pub(super) fn poll(&mut self, number: u64) -> SurveyState {
        match self.surveys.iter().position(|survey| survey.number == number) {
            None => SurveyState::Unknown,
            Some(at) if self.surveys[at].pending.is_empty() => {
                SurveyState::Ended(self.surveys.remove(at).into_results())
            }
            Some(_) => SurveyState::Running,
        }
    }

    pub(super) fn cancel(&mut self, number: u64) {
        self.surveys.retain(|survey| survey.number != number);
    }

    pub(super) fn has_requests(&self) -> bool {
        !self.requests.is_empty()
    }

    pub(super) fn poll_request(&mut self) -> Option<CallerRequest> {
        self.requests.pop_front()
    }

    /// `may_be_replayed` says that the datagram is sealed and names no receiver.
    pub(crate) fn handle_request(
        &mut self,
        request: CallerRequest,
        may_be_replayed: bool,
        peers: &Peers,
        cx: &mut Cx,
    ) {
        let is_member = peers.get(request.asker).is_some_and(|peer| peer.state.is_live());
        if !is_member || may_be_replayed || cx.own.is_displaced() {
            cx.out.count_drop("unproved");
        } else if self.requests.len() >= REQUESTS_MAX {
            cx.out.count_drop("ask_over_rate");
        } else {
            self.requests.push_back(request);
        }
    }

    pub(crate) fn handle_response(
        &mut self,
        response: CallerResponse,
        connections: Vec<ConnectionRow>,
        peers: &Peers,
        cx: &mut Cx,
    ) {
        if let Some(survey) = self.surveys.iter_mut().find(|survey| survey.number == response.survey) {
            survey.handle_response(response, connections, cx.now);
            self.send_due(peers, cx);
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<(Instant, AgentTimer)> {
        let next = |survey: &Survey| {
            let paced = (!survey.queue.is_empty()).then(|| self.pace.ready_at(BATCH, PACE));
            earliest(&[paced, survey.retries.first().map(|(at, _)| *at), Some(survey.deadline)])
        };
        let running = self.surveys.iter().filter(|survey| !survey.pending.is_empty());
        running.filter_map(next).min().map(|at| (at, AgentTimer::Callers))
    }

    pub(crate) fn handle_timeout(&mut self, peers: &Peers, cx: &mut Cx) {
        self.surveys.iter_mut().for_each(|survey| survey.expire(cx.now));
        self.send_due(peers, cx);
    }

    /// The surveys take turns, so a large one does not hold up a small one.
    fn send_due(&mut self, peers: &Peers, cx: &mut Cx) {
        while let Some(at) = self.surveys.iter().position(|survey| !survey.queue.is_empty())
            && self.pace.take(PACE, cx.now)
        {
            self.surveys[at].ask_next(peers, cx);
            self.surveys.rotate_left(at + 1);
        }
    }
}
