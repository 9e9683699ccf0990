//! Runs the diagnostics that callers request, one at a time.

use super::{Driver, answer_later};
use crate::core::diagnostics::{Link, SUBJECTS_MAX, Trip};
use crate::model::{
    DiskFacts, EntryKey, Examination, Instant, LinkFacts, MemberStatus, NodeKey, NodeName, ProcessFacts,
    RecordFacts, StrangerFacts, TripFacts,
};
use crate::node::host_diagnostics::{self, SystemQuery, millis};
use crate::node::transition::TransitionPlan;
use crate::request::{Reply, RequestError};
use crate::wire::record;
use std::collections::VecDeque;

/// Callers that can be queued. A diagnostic takes two seconds.
const WAITING_MAX: usize = 4;

/// Upper limit for the nodes that are reported because their records are not shown.
const UNSHOWN_MAX: usize = 16;

/// A caller with the members that it wants to diagnose. An empty list selects a sample.
type DiagnosticCaller = (Vec<NodeName>, Reply<Box<Examination>>);

/// Queued callers. If a diagnostic is running, it belongs to the first caller.
#[derive(Debug)]
pub(in crate::node) struct DiagnosticQueue {
    waiting: VecDeque<DiagnosticCaller>,
    under_way: bool,
    /// The cluster of the last run, if this run has left it.
    moved_from: Option<String>,
    /// The former datagrams that this run began to accept, in words.
    former: Option<String>,
}

impl DiagnosticQueue {
    pub(in crate::node) fn new(moved_from: Option<String>, plan: Option<&TransitionPlan>) -> Self {
        let former = plan.map(|plan| format!("{} until {}", plan.describe(), plan.until));
        Self { waiting: VecDeque::new(), under_way: false, moved_from, former }
    }
}

impl Driver {
    pub(super) fn queue_diagnostic(
        &mut self,
        nodes: Vec<NodeName>,
        reply: Reply<Box<Examination>>,
        now: Instant,
    ) {
        if self.diagnostics.waiting.len() >= WAITING_MAX {
            let busy = RequestError::Busy("too many diagnostics are already waiting");
            self.answers.push(answer_later(reply, Err(busy)));
            return;
        }
        self.diagnostics.waiting.push_back((nodes, reply));
        self.next_diagnostic(now);
    }

    fn next_diagnostic(&mut self, now: Instant) {
        if self.diagnostics.under_way {
            return;
        }
        let Some((nodes, _)) = self.diagnostics.waiting.front() else { return };
        let keys = if nodes.is_empty() { self.sample() } else { nodes.iter().map(NodeName::key).collect() };
        self.agent.set_wall_clock(self.clock.moment().unix_ms, now);
        self.diagnostics.under_way = true;
        if self.agent.examine(&keys, now) {
            self.drain(now);
        } else {
            self.diagnostics.under_way = false;
            if let Some((_, reply)) = self.diagnostics.waiting.pop_front() {
                self.answers.push(answer_later(reply, Err(RequestError::ShuttingDown)));
            }
        }
    }

    /// Selects members to diagnose: suspect and failed ones first, up to half of the limit, then random live
    /// ones.
    fn sample(&self) -> Vec<NodeKey> {
        let own = self.agent.identity().name.key();
        let of = |matches: &dyn Fn(MemberStatus) -> bool| -> Vec<NodeKey> {
            self.agent.members().filter(|m| m.key != own && matches(m.status)).map(|m| m.key).collect()
        };
        let troubled = of(&|status| matches!(status, MemberStatus::Suspect | MemberStatus::Failed));
        let mut alive = of(&|status| status == MemberStatus::Alive);
        let first = troubled.len().min(SUBJECTS_MAX / 2);
        let room = (SUBJECTS_MAX - first).min(alive.len());
        // A partial Fisher-Yates shuffle, which stops after the needed number of members.
        for at in 0..room {
            let pick = at + (rand::random::<u64>() % (alive.len() - at) as u64) as usize;
            alive.swap(at, pick);
        }
        troubled.into_iter().take(first).chain(alive.into_iter().take(room)).collect()
    }

    /// The protocol has measured the links to the members. Adds the agent's own data and passes the rest to a
    /// background job, which answers the caller.
    pub(super) fn finish_diagnostic(&mut self, links: &[Link], now: Instant) {
        self.diagnostics.under_way = false;
        if let Some((_, reply)) = self.diagnostics.waiting.pop_front() {
            let found = self.own_facts(links, now);
            let query = SystemQuery { data_dir: self.data_dir.clone(), inode: self.socket.inode() };
            // Use the program's runtime: the loop's runtime ends with the loop, without waiting for this job.
            self.runtime.spawn(async move {
                let found = host_diagnostics::with_system(query, found).await;
                // Ignore a caller that no longer waits.
                drop(reply.send(Ok(Box::new(found))));
            });
        }
        self.next_diagnostic(now);
    }

    /// Answers the caller of a diagnostic that the protocol will not finish.
    pub(super) fn abandon_diagnostic(&mut self, now: Instant) {
        if self.diagnostics.under_way {
            self.finish_diagnostic(&[], now);
        }
    }

    fn own_facts(&self, links: &[Link], now: Instant) -> Examination {
        let identity = self.agent.identity();
        let stats = self.agent.stats();
        let socket = self.socket.stats();
        let strangers = self.agent.unknown_senders().map(|s| StrangerFacts {
            address: s.addr.to_string(),
            why: s.why.to_owned(),
            name: s.name.as_ref().map(ToString::to_string),
            count: s.count,
            ago_ms: millis(now.since(s.at)),
        });
        let max = self.agent.config().max_datagram_bytes;
        Examination {
            node: identity.name.to_string(),
            node_id: identity.id.to_string(),
            cluster: identity.cluster.clone(),
            version: crate::VERSION.to_owned(),
            advertised: identity.addr.to_string(),
            bound: self.socket.addr().map_or_else(String::new, |addr| addr.to_string()),
            sealed: self.agent.keyring().is_some(),
            name_held_by: self.agent.name_holder().map(|addr| addr.to_string()),
            key_advice: crate::node::publish::key_advice(&self.agent, now),
            others: self.others,
            since_heard_ms: stats.last_heard.map(|at| millis(now.since(at))),
            process: ProcessFacts {
                stalls: self.stats.stalls,
                stall_longest_ms: self.stats.stall_longest_ms,
                local_health: u64::from(stats.local_health),
                ..host_diagnostics::process(self.clock_watch, self.clock.moment())
            },
            socket: host_diagnostics::socket(self.socket.buffers(), socket.sends_failed, max),
            disk: self.data_dir.as_ref().map(|path| DiskFacts {
                path: path.display().to_string(),
                hangs_ms: self.commits.hangs_for(now).map(millis),
                writes_failed: self.writes.failed,
                keys_unsaved: self.keys_at_risk.iter().map(ToString::to_string).collect(),
                ..DiskFacts::default()
            }),
            links: links.iter().map(|link| self.link_facts(link)).collect(),
            strangers: strangers.collect(),
            records: self.unshown_records(),
            joins: self.join_facts(),
            lost_addresses: self.host.lost(),
            moved_from: self.diagnostics.moved_from.clone(),
            accepts_former: self.agent.accepts_former_until().and(self.diagnostics.former.clone()),
        }
    }

    fn unshown_records(&self) -> Vec<RecordFacts> {
        let unshown = self.agent.unshown_records().take(UNSHOWN_MAX);
        unshown
            .map(|(key, hidden, refused)| RecordFacts {
                node: self.name_of(key),
                hidden,
                refused: refused.map(str::to_owned),
            })
            .collect()
    }

    fn name_of(&self, key: NodeKey) -> String {
        let record = self.agent.packed_entry(key, &EntryKey::Node);
        let record = record.and_then(|(_, _, entry)| record::unpack_node(entry));
        record.map_or_else(|| format!("{:016x}", key.0), |node| node.name.to_string())
    }

    fn link_facts(&self, link: &Link) -> LinkFacts {
        let status = self.agent.member(link.key).map_or(MemberStatus::Failed, |member| member.status);
        LinkFacts {
            node: self.name_of(link.key),
            address: link.addr.to_string(),
            status: status.as_str().to_owned(),
            small: trip(link.small),
            large: trip(link.large),
            saw: link.saw.map(|addr| addr.to_string()),
            skew_ms: link.skew_ms,
        }
    }
}

fn trip(trip: Trip) -> TripFacts {
    let us = |rtt: std::time::Duration| u64::try_from(rtt.as_micros()).unwrap_or(u64::MAX);
    TripFacts { rtt_us: trip.rtt.map(us), arrived: trip.arrived }
}
