//! Samples of a run at regular times, for its curves. Sampling does not affect the run: its trace is the same
//! with and without samples.

use super::World;
use crate::calls::{Calls, InstanceLoads};
use crate::model::Instant;
use crate::oracle::{Tally, quantile_of};
use crate::{HostId, Requests, Traffic};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Number of observers whose views are stored individually.
const OBSERVERS_MAX: usize = 256;

/// The spread of one quantity over all hosts.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub struct Spread {
    /// Mean.
    pub mean: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// Maximum.
    pub max: f64,
}

impl Spread {
    /// The spread of these values; zero if there are none.
    pub(crate) fn of(mut values: Vec<f64>) -> Self {
        if values.is_empty() {
            return Self::default();
        }
        values.sort_unstable_by(f64::total_cmp);
        let mean = values.iter().sum::<f64>() / values.len() as f64;
        Self { mean, p99: quantile_of(&values, 0.99), max: *values.last().unwrap_or(&0.0) }
    }
}

/// The state of the world at one time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    /// When.
    pub at: Instant,
    /// The member counts that each observer in [`Report::observers`](crate::Report) shows; `None` where
    /// no agent runs.
    pub views: Vec<Option<Tally>>,
    /// The sum of these counts over all running agents.
    pub total: Tally,
    /// Number of running agents.
    pub agents: usize,
    /// Views of members and entries that differ from the expected state.
    pub wrong: usize,
    /// Rumours that wait in each agent.
    pub rumours: Spread,
    /// Bytes per second that each host sent since the last sample.
    pub bytes_per_s: Spread,
    /// Datagrams per second that each host sent since the last sample.
    pub datagrams_per_s: Spread,
    /// Requests that have ended since the last sample; `None` without callers.
    #[serde(default)]
    pub requests: Option<Requests>,
    /// Requests per second that each instance got since the last sample.
    #[serde(default)]
    pub instance_load: Spread,
}

/// Collects the samples of one world.
pub(crate) struct Sampler {
    every: Duration,
    pub(super) next: Instant,
    last: Instant,
    observers: Vec<HostId>,
    traffic: Vec<Traffic>,
    requests: Requests,
    loads: InstanceLoads,
    samples: Vec<Sample>,
}

impl World {
    /// Starts sampling now, with this interval. The observers are chosen among the present hosts.
    pub(crate) fn sample_every(&mut self, every: Duration) {
        let (count, now) = (self.hosts().len(), self.now());
        let chosen = count.min(OBSERVERS_MAX);
        self.sampler = Some(Sampler {
            every: every.max(Duration::from_millis(1)),
            next: now,
            last: now,
            observers: (0..chosen).map(|i| HostId(i * count / chosen.max(1))).collect(),
            traffic: self.hosts().map(|h| self.traffic(h)).collect(),
            requests: self.requests().unwrap_or_default(),
            loads: InstanceLoads::new(),
            samples: Vec::new(),
        });
    }

    /// Removes and returns the samples, and the observers whose views they contain.
    pub(crate) fn take_samples(&mut self) -> (Vec<HostId>, Vec<Sample>) {
        self.sampler.take().map_or_else(Default::default, |s| (s.observers, s.samples))
    }

    /// When the next sample is due.
    pub(super) fn sample_due(&self) -> Option<Instant> {
        self.sampler.as_ref().map(|s| s.next)
    }

    pub(super) fn sample(&mut self) {
        let Some(mut sampler) = self.sampler.take() else { return };
        let now = self.now();
        let seconds = now.since(sampler.last).as_secs_f64();
        let (mut total, mut agents, mut rumours) = (Tally::default(), 0, Vec::new());
        let (mut bytes, mut datagrams) = (Vec::new(), Vec::new());
        for host in self.hosts() {
            if let Some(agent) = self.agent(host) {
                let tally = self.oracle.tally(host);
                total.alive += tally.alive;
                total.suspect += tally.suspect;
                total.failed += tally.failed;
                total.left += tally.left;
                agents += 1;
                rumours.push(agent.rumours_waiting() as f64);
            }
            let traffic = self.traffic(host);
            let former = sampler.traffic.get(host.index()).copied().unwrap_or_default();
            if seconds > 0.0 {
                bytes.push((traffic.bytes_sent - former.bytes_sent) as f64 / seconds);
                datagrams.push((traffic.datagrams_sent - former.datagrams_sent) as f64 / seconds);
            }
        }
        let before =
            std::mem::replace(&mut sampler.loads, self.calls().map(Calls::loads).unwrap_or_default());
        let loads = sampler
            .loads
            .iter()
            .filter(|_| seconds > 0.0)
            .map(|(at, tries)| (tries - before.get(at).unwrap_or(&0)) as f64 / seconds);
        sampler.samples.push(Sample {
            instance_load: Spread::of(loads.collect()),
            at: now,
            views: sampler.observers.iter().map(|h| self.agent(*h).map(|_| self.oracle.tally(*h))).collect(),
            total,
            agents,
            wrong: self.oracle.wrong(),
            rumours: Spread::of(rumours),
            bytes_per_s: Spread::of(bytes),
            datagrams_per_s: Spread::of(datagrams),
            requests: self.requests().map(|requests| requests.since(&sampler.requests)),
        });
        sampler.requests = self.requests().unwrap_or_default();
        sampler.traffic = self.hosts().map(|h| self.traffic(h)).collect();
        sampler.last = now;
        sampler.next = now + sampler.every;
        self.sampler = Some(sampler);
    }
}
