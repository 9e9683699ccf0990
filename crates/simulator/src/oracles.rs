//! One oracle for each cluster of a world.
//!
//! What agents should show depends on their own cluster alone. So each oracle knows all hosts by number, but learns
//! only of those in its cluster.

use super::oracle::{Difference, End, EntryReader, Metrics, Oracle, Standing, Tally};
use super::process::HostProgram;
use super::{HostId, Journal};
use crate::core::Event;
use crate::model::{Generation, Instant, MemberStatus, NodeName};

pub(crate) struct Oracles {
    all: Vec<Oracle>,
    clusters: Vec<String>,
    /// The cluster of each host.
    of: Vec<usize>,
    names: Vec<NodeName>,
    /// The log of the run, if one was requested.
    pub(crate) journal: Option<Journal>,
}

impl Oracles {
    pub(crate) const fn new() -> Self {
        Self { all: Vec::new(), clusters: Vec::new(), of: Vec::new(), names: Vec::new(), journal: None }
    }

    fn at(&self, host: HostId) -> &Oracle {
        &self.all[self.of[host.index()]]
    }

    fn at_mut(&mut self, host: HostId) -> &mut Oracle {
        &mut self.all[self.of[host.index()]]
    }

    /// Adds a host of `cluster` whose processes will use `name`.
    pub(crate) fn add_host(&mut self, cluster: &str, name: &NodeName) {
        let known = self.clusters.iter().position(|known| known == cluster);
        let number = known.unwrap_or_else(|| {
            let mut oracle = Oracle::new();
            self.names.iter().for_each(|name| oracle.add_host(name));
            self.all.push(oracle);
            self.clusters.push(cluster.to_owned());
            self.all.len() - 1
        });
        self.of.push(number);
        self.names.push(name.clone());
        self.all.iter_mut().for_each(|oracle| oracle.add_host(name));
    }

    /// The measurements of the first cluster.
    pub(crate) fn metrics(&self) -> &Metrics {
        const NONE: &Metrics = &Metrics::EMPTY;
        self.all.first().map_or(NONE, |oracle| &oracle.metrics)
    }

    /// Removes and returns the measurements of all clusters.
    pub(crate) fn take_metrics(&mut self) -> Metrics {
        let mut all = Metrics::default();
        for oracle in &mut self.all {
            all.merge(std::mem::take(&mut oracle.metrics));
            oracle.reset_metrics();
        }
        all
    }

    /// Discards the measurements so far.
    pub(crate) fn reset_metrics(&mut self) {
        self.all.iter_mut().for_each(Oracle::reset_metrics);
    }

    pub(crate) fn end_silences(&mut self, now: Instant) {
        self.all.iter_mut().for_each(|oracle| oracle.end_silences(now));
    }

    pub(crate) fn ignore_writes_after(&mut self, end: Instant) {
        self.all.iter_mut().for_each(|oracle| oracle.ignore_writes_after(end));
    }

    pub(crate) fn entries_agree(&self) -> bool {
        self.all.iter().all(Oracle::entries_agree)
    }

    pub(crate) fn count_missing_writes(&mut self) {
        self.all.iter_mut().for_each(Oracle::count_missing_writes);
    }

    pub(crate) fn forget_batches(&mut self) {
        self.all.iter_mut().for_each(|oracle| oracle.metrics.batches.clear());
    }

    pub(crate) fn tally(&self, host: HostId) -> Tally {
        self.at(host).tally(host)
    }

    pub(crate) fn wrong(&self) -> usize {
        self.all.iter().map(Oracle::wrong).sum()
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.all.iter().all(Oracle::is_settled)
    }

    pub(crate) fn difference(&self) -> Option<Difference> {
        self.all.iter().find_map(Oracle::difference)
    }

    pub(crate) fn status_of(&self, host: HostId, name: &NodeName) -> Option<MemberStatus> {
        self.at(host).status_of(host, name)
    }

    pub(crate) fn verify(
        &self,
        host: HostId,
        agent: &HostProgram,
        reader: &mut EntryReader,
    ) -> Result<(), String> {
        self.at(host).verify(host, agent, reader)
    }

    pub(crate) fn started(&mut self, host: HostId, agent: &HostProgram, now: Instant) -> Result<(), String> {
        self.at_mut(host).started(host, agent, now)
    }

    /// These hosts of one cluster have started as a settled one.
    pub(crate) fn settled(&mut self, hosts: &[HostId]) {
        if let Some(first) = hosts.first() {
            self.at_mut(*first).settled(hosts);
        }
    }

    pub(crate) fn stopped(&mut self, host: HostId, end: End, now: Instant) {
        self.at_mut(host).stopped(host, end, now);
    }

    pub(crate) fn regained_name(&mut self, host: HostId, agent: &HostProgram) {
        self.at_mut(host).regained_name(host, agent);
    }

    pub(crate) fn leaving(&mut self, host: HostId, now: Instant) {
        self.at_mut(host).leaving(host, now);
    }

    pub(crate) fn silenced(&mut self, host: HostId, now: Instant) {
        self.at_mut(host).silenced(host, now);
    }

    pub(crate) fn paused(&mut self, host: HostId, paused: bool, now: Instant) {
        self.at_mut(host).paused(host, paused, now);
    }

    pub(crate) fn reaped(&mut self, host: HostId, generation: Generation) {
        self.at_mut(host).reaped(host, generation);
    }

    /// The operator of `host` declared that a failed node has left.
    pub(crate) fn forced(&mut self, host: HostId, name: &NodeName, now: Instant) {
        self.at_mut(host).forced(name, now);
    }

    pub(crate) fn observe(
        &mut self,
        host: HostId,
        agent: &HostProgram,
        event: &Event,
        now: Instant,
        standing: &dyn Fn(HostId, HostId) -> Standing,
    ) -> Result<(), String> {
        let number = self.of[host.index()];
        let oracle = &mut self.all[number];
        // There is one log for all clusters.
        std::mem::swap(&mut oracle.journal, &mut self.journal);
        let observed = oracle.observe(host, agent, event, now, standing);
        std::mem::swap(&mut oracle.journal, &mut self.journal);
        observed
    }

    pub(crate) fn input_over(&mut self) {
        self.all.iter_mut().for_each(Oracle::input_over);
    }
}
