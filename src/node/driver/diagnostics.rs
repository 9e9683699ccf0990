//! Runs the diagnostics that callers request, one at a time.

use super::requesters::Requesters;
use crate::core::Agent;
use crate::core::diagnostics::{Link, SUBJECTS_MAX, Trip};
use crate::host::edge::{self, task};
use crate::model::{
    EntryKey, Examination, Instant, LinkFacts, MemberStatus, NodeKey, NodeName, PathSample, RecordFacts,
    StrangerFacts, TripFacts,
};
use crate::node::clock;
use crate::node::joining::transition::TransitionPlan;
use crate::node::reporting::host_diagnostics::{self, SystemQuery, millis};
use crate::node::request::{Reply, RequestError};
use crate::wire::record;
use std::collections::VecDeque;
use std::net::{IpAddr, UdpSocket};
use tokio::runtime::Handle;

/// Callers that can be queued. A diagnostic takes two seconds.
const WAITING_MAX: usize = 4;

/// Upper limit for the nodes that are reported because their records are not shown.
const UNSHOWN_MAX: usize = 16;

#[derive(Debug)]
struct DiagnosticCaller {
    /// The members to diagnose. An empty list selects a sample.
    nodes: Vec<NodeName>,
    reply: Reply<Box<Examination>>,
}

/// Queued callers. If a diagnostic is running, it belongs to the first caller.
///
/// [`Self::request`] makes the protocol test its links. When the protocol reports them, build the result from
/// [`Self::protocol_facts`] and pass it to [`Self::finish`].
#[derive(Debug)]
pub(super) struct DiagnosticQueue {
    waiting: VecDeque<DiagnosticCaller>,
    is_running: bool,
    /// It stays open during the diagnostic, because an agent without a key accepts datagrams only from an open socket.
    newcomer: Option<UdpSocket>,
    /// The IP address of the gossip socket, if that is a real one.
    bound: Option<IpAddr>,
    /// The cluster of the last run, if this run has left it.
    moved_from: Option<String>,
    /// The former datagrams that this run began to accept, in words.
    former: Option<String>,
    /// The runtime of the surrounding program. The loop's runtime ends with the loop, without waiting for its
    /// jobs.
    runtime: Handle,
}

impl DiagnosticQueue {
    pub(super) fn new(moved_from: Option<String>, plan: Option<&TransitionPlan>, runtime: Handle) -> Self {
        let former = plan.map(|plan| format!("{} until {}", plan.describe(), plan.until));
        Self {
            waiting: VecDeque::new(),
            is_running: false,
            newcomer: None,
            bound: None,
            moved_from,
            former,
            runtime,
        }
    }

    pub(super) const fn is_running(&self) -> bool {
        self.is_running
    }

    pub(super) const fn set_bound(&mut self, bound: Option<IpAddr>) {
        self.bound = bound;
    }

    pub(super) fn request(
        &mut self,
        nodes: Vec<NodeName>,
        reply: Reply<Box<Examination>>,
        agent: &mut Agent,
        requesters: &mut Requesters,
        now: Instant,
    ) {
        if self.waiting.len() >= WAITING_MAX {
            requesters.respond(reply, Err(RequestError::Busy("too many diagnostics are already waiting")));
            return;
        }
        self.waiting.push_back(DiagnosticCaller { nodes, reply });
        if !self.is_running {
            self.start_next(agent, requesters, now);
        }
    }

    fn start_next(&mut self, agent: &mut Agent, requesters: &mut Requesters, now: Instant) {
        let Some(DiagnosticCaller { nodes, .. }) = self.waiting.front() else { return };
        let keys =
            if nodes.is_empty() { sample(agent, now) } else { nodes.iter().map(NodeName::key).collect() };
        agent.set_wall_clock(clock::unix_millis(), now);
        self.is_running = agent.examine(&keys, now);
        self.newcomer = self.bound.and_then(|ip| UdpSocket::bind((ip, 0)).ok());
        if let Some(socket) = &self.newcomer {
            // A question that is not sent counts as lost, as it would be for a new host behind this firewall.
            for question in agent.newcomer_questions(now) {
                socket.send_to(&question.bytes, question.to).ok();
            }
        }
        if !self.is_running
            && let Some(caller) = self.waiting.pop_front()
        {
            requesters.respond(caller.reply, Err(RequestError::ShuttingDown));
        }
    }

    /// Ends the running diagnostic and starts the next. A background job adds what only the system can tell to
    /// `found`, and responds to the caller.
    pub(super) fn finish(
        &mut self,
        found: Examination,
        query: SystemQuery,
        agent: &mut Agent,
        requesters: &mut Requesters,
        now: Instant,
    ) {
        (self.is_running, self.newcomer) = (false, None);
        if let Some(caller) = self.waiting.pop_front() {
            self.runtime.spawn(task::inherit(async move {
                let found = host_diagnostics::with_system(query, found).await;
                // Ignore a caller that no longer waits.
                drop(caller.reply.send(Ok(Box::new(found))));
            }));
        }
        self.start_next(agent, requesters, now);
    }

    /// Returns what the protocol knows. The facts about process, socket, disk and joins are left empty.
    pub(super) fn protocol_facts(&self, links: &[Link], agent: &Agent, now: Instant) -> Examination {
        let identity = agent.identity();
        let strangers = agent.unknown_senders().map(|s| StrangerFacts {
            address: s.addr.to_string(),
            why: s.why.to_owned(),
            name: s.name.as_ref().map(ToString::to_string),
            count: s.count,
            ago_ms: millis(now.since(s.at)),
        });
        Examination {
            node: identity.name.to_string(),
            node_id: identity.id.to_string(),
            cluster: identity.cluster.clone(),
            version: crate::VERSION.to_owned(),
            advertised: identity.addr.to_string(),
            sealed: agent.keyring().is_some(),
            name_held_by: agent.name_holder().map(|addr| addr.to_string()),
            key_advice: crate::node::reporting::publish::key_advice(agent, now),
            since_heard_ms: agent.stats().last_heard.map(|at| millis(now.since(at))),
            links: links.iter().map(|link| link_facts(link, agent)).collect(),
            strangers: strangers.collect(),
            records: unshown_records(agent),
            moved_from: self.moved_from.clone(),
            accepts_former: agent.accepts_former_until().and(self.former.clone()),
            ..Examination::default()
        }
    }
}

/// Selects members to diagnose: those that became suspect or failed last, up to half of the limit, then random live
/// ones.
fn sample(agent: &Agent, now: Instant) -> Vec<NodeKey> {
    let own = agent.identity().name.key();
    let of = |matches: &dyn Fn(MemberStatus) -> bool| -> Vec<NodeKey> {
        agent.members().filter(|m| m.key != own && matches(m.status)).map(|m| m.key).collect()
    };
    let mut troubled = of(&|status| matches!(status, MemberStatus::Suspect | MemberStatus::Failed));
    troubled.sort_by_cached_key(|key| agent.in_state_for(*key, now));
    let mut alive = of(&|status| status == MemberStatus::Alive);
    let first = troubled.len().min(SUBJECTS_MAX / 2);
    let room = (SUBJECTS_MAX - first).min(alive.len());
    // A partial Fisher-Yates shuffle, which stops after the needed number of members.
    for at in 0..room {
        let pick = at + (edge::random::<u64>() % (alive.len() - at) as u64) as usize;
        alive.swap(at, pick);
    }
    troubled.into_iter().take(first).chain(alive.into_iter().take(room)).collect()
}

fn unshown_records(agent: &Agent) -> Vec<RecordFacts> {
    let unshown = agent.unshown_records().take(UNSHOWN_MAX);
    unshown
        .map(|(key, hidden, refused)| RecordFacts {
            node: name_of(key, agent),
            hidden,
            refused: refused.map(str::to_owned),
        })
        .collect()
}

fn name_of(key: NodeKey, agent: &Agent) -> String {
    let record = agent.packed_entry(key, &EntryKey::Node);
    let record = record.and_then(|(_, _, entry)| record::unpack_node(entry));
    record.map_or_else(|| format!("{:016x}", key.0), |node| node.name.to_string())
}

fn link_facts(link: &Link, agent: &Agent) -> LinkFacts {
    let status = agent.member(link.key).map_or(MemberStatus::Failed, |member| member.status);
    LinkFacts {
        node: name_of(link.key, agent),
        address: link.addr.to_string(),
        status: status.as_str().to_owned(),
        small: trip(link.small),
        large: trip(link.large),
        saw: link.saw.map(|addr| addr.to_string()),
        skew_ms: link.skew_ms,
    }
}

/// How many of the test datagrams to each of these members were answered.
pub(super) fn path_samples(links: &[Link], agent: &Agent) -> Vec<PathSample> {
    let samples = links.iter().zip(agent.link_samples()).map(|(link, sample)| {
        let ([small_sent, large_sent], [small_answered, large_answered]) = (sample.sent, sample.answered);
        PathSample {
            node: name_of(link.key, agent),
            small_sent,
            small_answered,
            large_sent,
            large_answered,
            newcomer_arrived: sample.newcomer_arrived,
        }
    });
    samples.collect()
}

fn trip(trip: Trip) -> TripFacts {
    let us = |rtt: std::time::Duration| u64::try_from(rtt.as_micros()).unwrap_or(u64::MAX);
    TripFacts { rtt_us: trip.rtt.map(us), arrived: trip.arrived }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::driver::testing::{NOW, lone_agent};
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn callers_beyond_the_limit_are_refused_while_the_others_wait() {
        let (mut agent, (mut requesters, ..)) = (lone_agent(), Requesters::new());
        let mut queue = DiagnosticQueue::new(None, None, Handle::current());
        let mut responses = Vec::new();
        for _ in 0..=WAITING_MAX {
            let (reply, response) = oneshot::channel();
            queue.request(Vec::new(), reply, &mut agent, &mut requesters, NOW);
            responses.push(response);
        }
        requesters.send_responses();
        assert!(queue.is_running());
        let mut last = responses.pop().expect("was pushed");
        assert!(matches!(last.try_recv(), Ok(Err(RequestError::Busy(_)))));
        assert!(responses.iter_mut().all(|it| it.try_recv() == Err(oneshot::error::TryRecvError::Empty)));
    }
}
