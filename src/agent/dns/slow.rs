//! Answers queries that need more than the data in memory: those for recursors, those that wait for the catalog or for the
//! records of a large service, and reverse lookups with an outdated index.

use super::{DnsServerState, forward, system};
use crate::host::edge;
use crate::host::edge::lanes::IN_PLACE_MAX;
use crate::node::clock;
use crate::serve::clusters::ANY;
use crate::serve::dns::{
    Asked, AskedService, Options, Outcome, OverBudget, Reply, Responder, ServiceTtl, Transport, fits,
};
use crate::serve::pools::{Lease, PoolClient};
use crate::view::{ClusterFailover, LookupRequest, View};
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;

/// Maximum number of attempts to answer a query: the reverse index, another cluster, an alias (CNAME) and the
/// final answer each need one.
const STEPS_MAX: usize = 5;

/// Another cluster than this one, or the result of a prepared query.
struct RemoteLookup {
    view: Arc<View>,
    responder: Responder,
}

/// A query that occupies one of [`super::SLOW_MAX`] or [`super::HELD_MAX`] slots.
pub(super) struct SlowQuery {
    shared: Arc<DnsServerState>,
    from: IpAddr,
    message: Vec<u8>,
    transport: Transport,
    /// Whether it waits for the catalog first.
    is_held: bool,
    lease: Lease,
}

/// Answers a query that got no slot, or has lost it, with SERVFAIL.
pub(super) fn refuse(shared: &DnsServerState, message: &[u8], transport: Transport, out: &mut Vec<u8>) {
    shared.metrics.recursion_refused();
    let rtype = shared.responder().fail(message, transport, out);
    shared.metrics.answered(rtype, Outcome::ServFail, false);
}

/// Only the first step knows which cluster was asked for, and only that cluster's view knows what a dotted name means.
fn refine(asked: &mut Vec<AskedService>, elsewhere: &[AskedService]) {
    let Some(cluster) = asked.first().map(|it| it.cluster.clone()) else { return };
    if !elsewhere.is_empty() && !asked.iter().any(|it| it.is_query) {
        asked.clear();
    }
    for it in elsewhere.iter().map(|it| AskedService { cluster: cluster.clone(), ..it.clone() }) {
        if !asked.contains(&it) {
            asked.push(it);
        }
    }
}

impl SlowQuery {
    /// Returns `None` if the pool refuses the query.
    pub(super) fn new(
        shared: &Arc<DnsServerState>,
        from: IpAddr,
        message: &[u8],
        transport: Transport,
        is_held: bool,
    ) -> Option<Self> {
        let slots = if is_held { &shared.held } else { &shared.slow };
        let lease = slots.take(PoolClient::Address(from))?;
        Some(Self { shared: Arc::clone(shared), from, message: message.to_vec(), transport, is_held, lease })
    }

    /// Returns the answer, or `None` if the agent ends or the query gets no answer.
    pub(super) async fn answer(self) -> Option<Vec<u8>> {
        if let Some(answer) = self.lease.unless_evicted(pin!(self.wait_for_answer())).await {
            return answer;
        }
        let mut out = Vec::new();
        refuse(&self.shared, &self.message, self.transport, &mut out);
        Some(out)
    }

    async fn wait_for_answer(&self) -> Option<Vec<u8>> {
        let stop = self.shared.stop.clone();
        if self.is_held {
            stop.run_until_cancelled(self.shared.view.settled()).await;
        }
        tokio::select! {
            // A query that was held fails at once, also when the agent exits.
            biased;
            answer = self.steps() => answer,
            () = stop.cancelled() => None,
        }
    }

    /// The cluster that a query asks for, by its name or through a prepared query.
    async fn elsewhere(&self, reply: &Reply) -> Option<RemoteLookup> {
        let shared = &self.shared;
        let options = Arc::clone(&shared.options);
        match reply {
            Reply::Cluster { cluster, part } => {
                let responder = Responder::new(Arc::clone(&options), cluster);
                let view = match responder.request_in(&self.message) {
                    Some(mut request) if cluster == ANY => {
                        request.failover = ClusterFailover::ANY;
                        let chosen = shared.clusters.choose(&request).await.ok()?;
                        let responder = Responder::new(options, chosen.view.datacenter()).asked_as(ANY);
                        return Some(RemoteLookup { view: chosen.view, responder });
                    }
                    Some(request) => shared.clusters.read_for(cluster, &request).await,
                    None => shared.clusters.read(cluster, Some(part.clone())).await,
                };
                Some(RemoteLookup { view: view.ok()?.load(), responder })
            }
            Reply::Query(query) => {
                let mut request = LookupRequest::prepared(query, None);
                request.only_passing |= options.only_passing;
                let chosen = shared.clusters.choose(&request).await.ok()?;
                let options = match query.ttl_s {
                    Some(ttl) => Arc::new(Options {
                        service_ttl: ServiceTtl::new([("*".to_owned(), ttl)]),
                        ..(*options).clone()
                    }),
                    None => options,
                };
                // The name of a query ends with that of this cluster, or with none.
                let responder =
                    Responder::new(options, chosen.view.datacenter()).asked_as(&shared.datacenter);
                Some(RemoteLookup {
                    view: chosen.view,
                    responder: responder.for_request(request, format!("{query:?}")),
                })
            }
            _ => None,
        }
    }

    async fn steps(&self) -> Option<Vec<u8>> {
        let (shared, transport) = (&self.shared, self.transport);
        let seed = edge::random();
        let (mut reverse, mut resolved): (_, Option<Vec<u8>>) = (None, None);
        let mut elsewhere: Option<Arc<View>> = None;
        let mut responder = shared.responder();
        let mut asked_services: Vec<AskedService> = Vec::new();
        for _ in 0..STEPS_MAX {
            let mut out = Vec::new();
            let current_view = || elsewhere.clone().unwrap_or_else(|| shared.view.load());
            let mut attempt = |budget| {
                let asked = Asked {
                    message: &self.message,
                    transport,
                    view: &current_view(),
                    reverse: reverse.as_deref(),
                    resolved: resolved.as_deref(),
                    unix_seconds: (clock::unix_millis() / 1_000) as u32,
                    seed,
                };
                responder.answer_within(budget, Some(self.from), &asked, &mut out)
            };
            let reply = match attempt(IN_PLACE_MAX) {
                Ok(reply) => reply,
                Err(OverBudget(size)) => shared.lanes.update(size, |budget| attempt(budget).ok()).await,
            };
            match elsewhere {
                Some(_) => refine(&mut asked_services, responder.asked_services()),
                None => asked_services = responder.asked_services().to_vec(),
            }
            match reply {
                Reply::Answer { rtype, outcome, cut } => {
                    shared.metrics.answered(rtype, outcome, cut);
                    shared.record(&shared.view.load(), self.from, &asked_services, outcome);
                    return Some(out);
                }
                Reply::Drop(why) => {
                    shared.metrics.dropped(why);
                    return None;
                }
                Reply::Cluster { .. } | Reply::Query(_) if elsewhere.is_some() => break,
                Reply::Cluster { .. } | Reply::Query(_) => match self.elsewhere(&reply).await {
                    Some(RemoteLookup { view, responder: other }) => {
                        elsewhere = Some(view);
                        responder = other.sharing(&shared.cache);
                    }
                    None => break,
                },
                Reply::Reverse => reverse = Some(shared.names.of(current_view()).await),
                Reply::Resolve(question) => {
                    // If the lookup fails, the answer contains only the alias.
                    let answer = if shared.options.recursors.is_empty() {
                        system::ask(&question, shared.options.recursor_timeout).await
                    } else {
                        forward::ask(shared, &question, Transport::Tcp).await
                    };
                    resolved = Some(answer.unwrap_or_default());
                }
                Reply::Forward { rtype } => {
                    let Some(mut answer) = forward::ask(shared, &self.message, transport).await else {
                        break;
                    };
                    if transport == Transport::Udp {
                        fits(&self.message, &mut answer);
                    }
                    shared.metrics.answered(rtype, Outcome::Forwarded, false);
                    return Some(answer);
                }
            }
        }
        let mut out = Vec::new();
        let rtype = responder.fail(&self.message, transport, &mut out);
        shared.metrics.answered(rtype, Outcome::ServFail, false);
        shared.record(&shared.view.load(), self.from, &asked_services, Outcome::ServFail);
        Some(out).filter(|out| !out.is_empty())
    }
}
