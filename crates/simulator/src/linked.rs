//! The links of a simulated agent, as the shipped agent's loop runs them.

use super::window::AgentView;
use crate::core::{Agent, Event, Outgoing};
use crate::links::Links;
use crate::model::{ClusterPart, Health, Instant, NodeKey};
use crate::view::{View, ViewBuilder, ViewReader, WITHDRAW_MAX};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// How often programs ask for the services that they read.
const READ_EVERY: Duration = Duration::from_secs(1);

/// An instance of another cluster that a host sees for the first time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Arrived {
    pub(crate) cluster: String,
    pub(crate) service: String,
    pub(crate) id: String,
}

/// Links, and the view that they need on a speaker.
pub(crate) struct Linked {
    links: Links,
    /// The linked clusters.
    clusters: Vec<String>,
    /// Services that programs on this host read in all linked clusters.
    reads: Vec<String>,
    read_at: Instant,
    /// The clusters that are read, each with the index of the view that was looked at last.
    readers: BTreeMap<String, (ViewReader, u64)>,
    window: Option<AgentView>,
    /// What hosts pass to their links that do not speak on any.
    empty: Arc<View>,
    /// Something has happened since the links last ran.
    is_dirty: bool,
    seen: BTreeSet<Arrived>,
    /// When this host first saw instances, for the world's measurements.
    pub(crate) arrived: Vec<(Arrived, Instant)>,
    now: Instant,
    wall_ms: u64,
}

impl Linked {
    /// `wall_ms` is the wall clock at the start, in milliseconds since 1970.
    pub(crate) fn new(links: Links, clusters: Vec<String>, reads: Vec<String>, wall_ms: u64) -> Self {
        let (window, now) = (None, Instant::START);
        let (seen, arrived, readers) = (BTreeSet::new(), Vec::new(), BTreeMap::new());
        let empty = ViewBuilder::new("sim".to_owned(), NodeKey(0), 1).1.load();
        Self {
            links,
            clusters,
            reads,
            read_at: now,
            readers,
            window,
            empty,
            is_dirty: true,
            seen,
            arrived,
            now,
            wall_ms,
        }
    }

    pub(crate) fn join(&mut self, cluster: &str, addrs: &[SocketAddr], now: Instant) {
        self.links.join(cluster, addrs.iter().copied(), now);
    }

    /// Does this host speak with another cluster on behalf of its own?
    pub(crate) fn speaks(&self) -> bool {
        self.links.needs_view()
    }

    /// Have programs on this host seen the instance?
    pub(crate) fn has_seen(&self, instance: &Arrived) -> bool {
        self.seen.contains(instance)
    }

    pub(crate) fn leave(&mut self, now: Instant) {
        self.links.leave(now);
    }

    /// Handles a datagram if it belongs to a link.
    pub(crate) fn handle_datagram(&mut self, from: SocketAddr, bytes: &[u8], now: Instant) -> bool {
        (self.now, self.is_dirty) = (now, true);
        self.links.handle_datagram(from, bytes, now)
    }

    pub(crate) fn handle_unreachable(&mut self, addr: SocketAddr, now: Instant) {
        (self.now, self.is_dirty) = (now, true);
        self.links.handle_unreachable(addr, now);
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        (self.now, self.is_dirty) = (now, true);
        self.links.handle_timeout(now);
    }

    pub(crate) fn poll_datagram(&mut self) -> Option<Outgoing> {
        self.links.poll_datagram()
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        let read = (!self.reads.is_empty()).then_some(self.read_at);
        self.links.poll_timeout().into_iter().chain(read).min()
    }

    /// Takes note of an event of the agent.
    pub(crate) fn note(&mut self, agent: &Agent, event: &Event) {
        self.is_dirty = true;
        self.links.note(agent, event);
        if let Some(window) = &mut self.window {
            window.follow(agent, event);
        }
    }

    /// Carries changes between the clusters, once after each input. Returns whether there were any.
    pub(crate) fn run(&mut self, agent: &mut Agent) -> bool {
        if !std::mem::take(&mut self.is_dirty) {
            return false;
        }
        let unix_ms = self.wall_ms + u64::try_from(self.now.since_start().as_millis()).unwrap_or_default();
        if !self.links.needs_view() {
            self.window = None;
        } else if self.window.is_none() {
            self.window = Some(AgentView::of(agent, WITHDRAW_MAX, self.now));
        }
        match &mut self.window {
            Some(window) => self.links.run(agent, &window.view(), unix_ms, self.now),
            None => self.links.run(agent, &self.empty, unix_ms, self.now),
        }
        self.read(unix_ms);
        true
    }

    /// The instances of a service that programs on this host see in a linked cluster.
    pub(crate) fn instances(&mut self, cluster: &str, service: &str) -> Option<Vec<(String, Health)>> {
        let unix_ms = self.wall_ms + u64::try_from(self.now.since_start().as_millis()).unwrap_or_default();
        let (reader, _) = self.links.read(cluster, Some(ClusterPart::service(service)), unix_ms, self.now)?;
        let view = reader.load();
        let found = view.instances_of(service);
        Some(found.map(|(node, it)| (it.record.id().to_owned(), node.instance_health(it))).collect())
    }

    /// Reads on behalf of the programs on this host, and notes the instances that it sees for the first time.
    fn read(&mut self, unix_ms: u64) {
        if self.reads.is_empty() {
            return;
        }
        if self.read_at <= self.now {
            self.read_at = self.now + READ_EVERY;
            for cluster in &self.clusters {
                for service in &self.reads {
                    let part = Some(ClusterPart::service(service));
                    if let Some((reader, _)) = self.links.read(cluster, part, unix_ms, self.now) {
                        self.readers.entry(cluster.clone()).or_insert((reader, 0));
                    }
                }
            }
        }
        for (cluster, (reader, index)) in &mut self.readers {
            let view = reader.load();
            if std::mem::replace(index, view.index()) == view.index() {
                continue;
            }
            for service in &self.reads {
                for (_, instance) in view.instances_of(service) {
                    let (cluster, service) = (cluster.clone(), service.clone());
                    let arrived = Arrived { cluster, service, id: instance.record.id().to_owned() };
                    if self.seen.insert(arrived.clone()) {
                        self.arrived.push((arrived, self.now));
                    }
                }
            }
        }
    }
}
