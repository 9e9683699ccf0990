//! What the network really prevented between two hosts. Only that extends the judge's deadlines.

use crate::HostId;
use crate::model::Instant;
use crate::truth::UNATTENDED_MAX;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// The longest time for which a fault matters after it has ended. Members that were marked failed have to find each other
/// again, and are then held back if they flap.
const RECOVERY_MAX: Duration = Duration::from_secs(20);
/// What one lost datagram can cost: it is made up for by a repair, which begins with a later probe.
const PER_LOST_DATAGRAM: Duration = Duration::from_secs(2);
/// Datagrams that may have to travel one after the other, for a rumour and a repair.
const HOPS_MAX: u32 = 20;
/// Deputies give a host up a minute after its last response, which can precede an outage by a period of port checks.
const OUTAGE_MAX: Duration = Duration::from_secs(47);

/// The last time during which two hosts could not talk to each other.
#[derive(Debug, Clone, Copy)]
struct Separation {
    from: Instant,
    until: Instant,
}

impl Separation {
    /// Retries back off, so the recovery from a short separation is short too.
    fn matters_at(self, now: Instant) -> bool {
        now.since(self.until) <= (PER_LOST_DATAGRAM + self.until.since(self.from) * 4).min(RECOVERY_MAX)
    }
}

/// The state of the network at one moment.
#[derive(Debug)]
pub struct NetworkSample {
    /// When the sample was taken.
    pub at: Instant,
    /// For each host, how many datagrams from or to it have been lost so far.
    pub lost: Vec<u64>,
    /// How much longer than on a LAN a datagram can take.
    pub lag: Duration,
    /// An agent cannot reach a host through which it joins.
    pub blocks_a_join: bool,
}

/// The faults that still matter.
#[derive(Debug, Default)]
pub struct RecentFaults {
    /// By the host that asks and the host that it is about.
    separations: BTreeMap<(HostId, HostId), Separation>,
    samples: VecDeque<NetworkSample>,
    /// The longest lag in the samples.
    lag: Duration,
    /// Whether any sample blocks a join, so that some hosts may not have met.
    pub(super) has_blocked_a_join: bool,
    /// Hosts whose agent is down, and whose port checks may have failed. One that was reached before has the time at which
    /// deputies must have found its ports again.
    unchecked: BTreeMap<HostId, Option<Instant>>,
    /// When the latest outage of each such host began.
    hidden_since: BTreeMap<HostId, Instant>,
    /// Connections to each such host that the network has lost or delayed.
    pub failed_connections: BTreeMap<HostId, u32>,
    /// Hosts that were cut off from everybody when their agent last ran, so that nobody knows its last changes.
    pub unheard: BTreeSet<HostId>,
}

impl RecentFaults {
    /// Notes the state of the network, and the pairs of hosts that cannot talk to each other.
    pub fn note(&mut self, sample: NetworkSample, pairs: impl Iterator<Item = (HostId, HostId)>) {
        let now = sample.at;
        self.separations.retain(|_, separation| separation.matters_at(now));
        for pair in pairs {
            self.separations.entry(pair).or_insert(Separation { from: now, until: now }).until = now;
        }
        self.samples.retain(|earlier| now.since(earlier.at) <= RECOVERY_MAX);
        self.samples.push_back(sample);
        self.lag = self.samples.iter().map(|sample| sample.lag).max().unwrap_or_default();
        self.has_blocked_a_join = self.samples.iter().any(|sample| sample.blocks_a_join);
    }

    /// `host` gets its first copy of the owner's table, possibly from a peer that was separated from the owner.
    pub fn note_first_copy(&mut self, host: HostId, owner: HostId, now: Instant) {
        if self.separations.keys().any(|(peer, of)| *peer != host && *of == owner) {
            let separation =
                self.separations.entry((host, owner)).or_insert(Separation { from: now, until: now });
            *separation = Separation { from: separation.from + now.since(separation.until), until: now };
        }
    }

    /// Whether `host` may know nothing new about `owner`.
    pub fn separate(&self, host: HostId, owner: HostId) -> bool {
        self.separations.contains_key(&(host, owner))
    }

    /// Whether a deputy may give up on a connection that takes this long.
    pub fn is_failed_connection(takes: Option<Duration>) -> bool {
        takes.is_none_or(|takes| takes > Duration::from_millis(240))
    }

    /// Notes the state of a host for which no agent has vouched `since` then. A host that stays undisturbed for a whole period
    /// of port checks is reached.
    pub fn note_unattended(
        &mut self,
        host: HostId,
        since: Instant,
        is_separated: bool,
        has_dead_server: bool,
        now: Instant,
    ) {
        // The network has to fail both a connection and its retry.
        let is_hidden = is_separated || self.failed_connections.get(&host) >= Some(&2);
        if now < since + UNATTENDED_MAX && (is_hidden || has_dead_server) {
            self.unchecked.insert(host, None);
        } else if is_hidden && self.unchecked.get(&host) != Some(&None) {
            if !self.is_unchecked(host, now) {
                self.hidden_since.insert(host, now);
            }
            let is_brief = now < self.hidden_since[&host] + OUTAGE_MAX;
            self.unchecked.insert(host, is_brief.then_some(now + UNATTENDED_MAX));
            self.failed_connections.remove(&host);
        }
    }

    /// The host's agent runs.
    pub fn note_attended(&mut self, host: HostId) {
        self.unchecked.remove(&host);
        self.failed_connections.remove(&host);
    }

    /// Whether failed port checks may exclude the host's serving instances.
    pub fn is_unchecked(&self, host: HostId, now: Instant) -> bool {
        self.unchecked.get(&host).is_some_and(|until| until.is_none_or(|until| now < until))
    }

    /// How many datagrams from or to the host were lost recently.
    pub fn lost(&self, host: HostId) -> u64 {
        let count = |sample: Option<&NetworkSample>| sample?.lost.get(host.index()).copied();
        count(self.samples.back()).unwrap_or(0) - count(self.samples.front()).unwrap_or(0)
    }

    /// How much later than usual `host` may learn something about `owner`.
    pub fn delay(&self, host: HostId, owner: HostId) -> Duration {
        // Most lost datagrams are about something else, and each repair that fails as well is less likely.
        let lost = (self.lost(host) + self.lost(owner) + 1).ilog2();
        (PER_LOST_DATAGRAM * lost + self.lag * HOPS_MAX).min(RECOVERY_MAX)
    }
}
