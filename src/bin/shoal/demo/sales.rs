//! The results of the shoppers' requests.

use super::shop::{DemoHost, DemoInstance, SERVICES};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// How long single requests are kept.
const REMEMBERED: Duration = Duration::from_secs(60);
/// Maximum number of requests kept.
const REQUESTS_MAX: usize = 10_000;
/// The period that recent counts cover.
pub(super) const LATELY: Duration = Duration::from_secs(5);

/// One request and its outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SaleRequest {
    /// When it was sent, as time since the start.
    pub(super) at: Duration,
    /// Index in [`SERVICES`].
    pub(super) service: usize,
    /// The instance that received the request, if any.
    pub(super) instance: Option<DemoInstance>,
    pub(super) outcome: Result<(), SaleError>,
}

/// Why a request failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SaleError {
    /// The agent that should name an instance did not answer.
    AgentSilent(DemoHost),
    /// The agent knows no usable instance.
    NoInstance,
    /// The instance refused the connection.
    Refused,
    /// The instance did not answer in time.
    Unanswered,
}

impl SaleError {
    pub(super) fn words(self) -> String {
        match self {
            Self::AgentSilent(host) => format!("{host}'s agent does not answer"),
            Self::NoInstance => "no usable instance".to_owned(),
            Self::Refused => "connection refused".to_owned(),
            Self::Unanswered => "no answer".to_owned(),
        }
    }
}

/// Counts of the requests to one service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct SalesTally {
    pub(super) ok: u64,
    pub(super) failed: u64,
}

/// The results of all requests so far.
#[derive(Debug, Default)]
pub(super) struct Sales {
    recent: VecDeque<SaleRequest>,
    tallies: [SalesTally; SERVICES.len()],
}

/// The requests since a moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Since {
    pub(super) requests: usize,
    pub(super) failed: usize,
    /// The last failure, as time after that moment, and the most common reason of all failures.
    pub(super) last: Option<(Duration, SaleError)>,
}

impl Sales {
    pub(super) fn take(&mut self, request: SaleRequest) {
        let tally = &mut self.tallies[request.service];
        match request.outcome {
            Ok(()) => tally.ok += 1,
            Err(_) => tally.failed += 1,
        }
        let old = |r: &SaleRequest| r.at + REMEMBERED < request.at || self.recent.len() >= REQUESTS_MAX;
        if self.recent.front().is_some_and(old) {
            self.recent.pop_front();
        }
        self.recent.push_back(request);
    }

    pub(super) const fn of(&self, service: usize) -> SalesTally {
        self.tallies[service]
    }

    pub(super) fn total(&self) -> SalesTally {
        self.tallies.iter().fold(SalesTally::default(), |sum, t| SalesTally {
            ok: sum.ok + t.ok,
            failed: sum.failed + t.failed,
        })
    }

    pub(super) fn since(&self, moment: Duration) -> Since {
        self.between(moment, Duration::MAX)
    }

    pub(super) fn between(&self, moment: Duration, end: Duration) -> Since {
        let mut since = Since::default();
        let mut faults: BTreeMap<SaleError, usize> = BTreeMap::new();
        for request in self.recent.iter().filter(|r| (moment..end).contains(&r.at)) {
            since.requests += 1;
            if let Err(fault) = request.outcome {
                since.failed += 1;
                *faults.entry(fault).or_default() += 1;
                let last = since.last.map_or(Duration::ZERO, |(at, _)| at);
                since.last = Some((last.max(request.at - moment), fault));
            }
        }
        let common = faults.into_iter().max_by_key(|(_, count)| *count);
        if let (Some((_, fault)), Some((most, _))) = (&mut since.last, common) {
            *fault = most;
        }
        since
    }

    /// Successful requests per instance of a service in the last seconds before `now`, and the number of
    /// failed ones.
    pub(super) fn lately(&self, service: usize, now: Duration) -> (BTreeMap<DemoInstance, usize>, usize) {
        let (mut answered, mut failed) = (BTreeMap::new(), 0);
        for request in self.recent.iter().filter(|r| r.at + LATELY >= now) {
            match (request.service == service, request.outcome, request.instance) {
                (true, Ok(()), Some(instance)) => *answered.entry(instance).or_default() += 1,
                (true, Err(_), _) => failed += 1,
                _ => {}
            }
        }
        (answered, failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(ms: u64, outcome: Result<(), SaleError>) -> SaleRequest {
        let instance = DemoInstance::named("cart-1");
        SaleRequest { at: Duration::from_millis(ms), service: 1, instance, outcome }
    }

    #[test]
    fn counts_failures_since_a_moment_with_the_most_common_reason() {
        let mut sales = Sales::default();
        for (ms, outcome) in [
            (100, Err(SaleError::Unanswered)),
            (1_000, Ok(())),
            (1_200, Err(SaleError::Refused)),
            (1_300, Err(SaleError::Refused)),
            (1_500, Err(SaleError::Unanswered)),
            (1_600, Ok(())),
        ] {
            sales.take(request(ms, outcome));
        }
        let since = sales.since(Duration::from_secs(1));
        assert_eq!((since.requests, since.failed), (5, 3));
        assert_eq!(since.last, Some((Duration::from_millis(500), SaleError::Refused)));
        assert_eq!(sales.total(), SalesTally { ok: 2, failed: 4 });
        let (answered, failed) = sales.lately(1, Duration::from_secs(6));
        assert_eq!((answered.values().sum::<usize>(), failed), (2, 3));
    }

    #[test]
    fn keeps_at_most_10000_requests() {
        let mut sales = Sales::default();
        for _ in 0..REQUESTS_MAX + 10 {
            sales.take(request(5, Ok(())));
        }
        assert_eq!(sales.recent.len(), REQUESTS_MAX);
        assert_eq!(sales.of(1).ok, REQUESTS_MAX as u64 + 10);
    }
}
