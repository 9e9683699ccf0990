//! Makes a request to some instance of a service, and tries others if that instance fails.
//!
//! Only the caller can see that it is cut off from one host, or that a host loses packets. So it remembers its own failures.

use super::unsent::{ErrorEvidence, RequestTrace};
use super::{Balancer, Endpoint};
use std::error::Error as StdError;
use std::time::Duration;

const TRIES_MAX: usize = 3;
const AVOID_FOR: Duration = Duration::from_secs(10);

type BoxError = Box<dyn StdError + Send + Sync>;

/// How [`Balancer::call`] treats a request.
#[derive(Debug, Clone, Copy)]
#[must_use]
pub struct CallOptions {
    timeout: Duration,
    is_idempotent: bool,
    uses_standby: bool,
}

impl CallOptions {
    /// Gives each try this long. Only requests that were not sent are retried, and no standby is used.
    pub const fn new(timeout: Duration) -> Self {
        Self { timeout, is_idempotent: false, uses_standby: false }
    }

    /// Declares the request safe to repeat, so that it is retried after any error, including a timeout.
    pub const fn idempotent(self) -> Self {
        Self { is_idempotent: true, ..self }
    }

    /// If the primaries fail, uses a standby before lookups do. That suits a cache, but not a database.
    pub const fn standby(self) -> Self {
        Self { uses_standby: true, ..self }
    }
}

/// Why [`Balancer::call`] has given up.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// No request was made.
    #[error("no instance of {service:?} is usable")]
    #[non_exhaustive]
    NoInstance {
        /// The service's name.
        service: String,
    },
    /// The last try has failed.
    #[error("the request to {service} at {address} has failed on try {tries}: {source}")]
    #[non_exhaustive]
    Failed {
        /// The service's name.
        service: String,
        /// The address and port of the last try.
        address: String,
        /// How many tries there were.
        tries: usize,
        /// The error of the last try.
        source: BoxError,
    },
}

/// Wraps the error of a request that is known not to have been executed, so that [`Balancer::call`] may retry it.
///
/// A connect timeout needs this, because it looks like any other timeout. With reqwest, turn redirects off, and wrap the
/// errors for which `is_connect()` is true. A library's network error may come from a redirect, so even this wrapper does not
/// make it count if the request had already received something.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct TryAnother(pub(super) BoxError);

impl TryAnother {
    /// Wraps an error or a message.
    pub fn new(error: impl Into<BoxError>) -> Self {
        Self(error.into())
    }
}

impl Balancer {
    /// Runs `request` for one instance, and tries others if it fails, three times at most.
    ///
    /// `request` makes one request, and must give up after the timeout that it is given. Every error counts against the
    /// instance, which calls then avoid, apart from one trial every 10 s. So return a response such as status 404 as `Ok`.
    ///
    /// Unless the request is [idempotent](CallOptions::idempotent), it is retried only if its first connection was refused
    /// or unreachable, or if the error is a [`TryAnother`]. The package's README has the details and an example.
    pub async fn call<T, F>(
        &self,
        options: CallOptions,
        mut request: impl FnMut(Endpoint, Duration) -> F,
    ) -> Result<T, CallError>
    where
        F: Future<Output = Result<T, BoxError>>,
    {
        let (mut tried, mut failure) = (Vec::new(), None);
        while let Some(endpoint) = self.choose_for_call(&tried, options.uses_standby) {
            // A request that began before the failure of another does not prove a recovery.
            let is_trial = self.begin_try(&endpoint, options.timeout);
            let (result, trace) = RequestTrace::record(request(endpoint.clone(), options.timeout)).await;
            let error = match result {
                Ok(response) => {
                    if is_trial {
                        self.note_recovery(&endpoint);
                    }
                    return Ok(response);
                }
                Err(error) => error,
            };
            self.note_failure(&endpoint);
            let evidence = ErrorEvidence::of(error.as_ref());
            let may_repeat =
                options.is_idempotent || trace.was_not_sent(evidence, &endpoint, options.timeout).await;
            failure = Some((endpoint.to_string(), error));
            tried.push(endpoint);
            if !may_repeat || tried.len() == TRIES_MAX {
                break;
            }
        }
        let service = self.service.to_string();
        Err(match failure {
            Some((address, source)) => CallError::Failed { service, address, tries: tried.len(), source },
            None => CallError::NoInstance { service },
        })
    }

    /// Returns whether the instance has failed lately. One call then tries it, and keeps the others away.
    #[doc(hidden)]
    pub fn begin_try(&self, endpoint: &Endpoint, timeout: Duration) -> bool {
        self.failed.renew(endpoint, AVOID_FOR.max(timeout))
    }

    /// Makes calls avoid the instance.
    #[doc(hidden)]
    pub fn note_failure(&self, endpoint: &Endpoint) {
        self.failed.insert(endpoint, AVOID_FOR);
    }

    /// Undoes [`Self::note_failure`].
    #[doc(hidden)]
    pub fn note_recovery(&self, endpoint: &Endpoint) {
        self.failed.remove(endpoint);
    }

    /// All that [`Self::choose_for_call`] can return without standbys, the best group first.
    #[doc(hidden)]
    pub fn endpoints_for_calls(&self) -> Vec<Endpoint> {
        self.groups.borrow().primaries().cloned().collect()
    }

    /// Prefers instances that this call has not tried, then those that are not avoided, and then the better group.
    #[doc(hidden)]
    pub fn choose_for_call(&self, tried: &[Endpoint], uses_standby: bool) -> Option<Endpoint> {
        self.groups.borrow().pick(uses_standby, |endpoint| self.doubt(endpoint, tried)).cloned()
    }

    /// Like [`Self::choose_for_call`], but of equal instances it takes the one with the fewest `connections` for its weight.
    #[doc(hidden)]
    pub fn choose_least_busy(
        &self,
        tried: &[Endpoint],
        connections: impl Fn(&Endpoint) -> usize,
    ) -> Option<Endpoint> {
        self.groups.borrow().pick_least_busy(|endpoint| self.doubt(endpoint, tried), connections).cloned()
    }

    fn doubt(&self, endpoint: &Endpoint, tried: &[Endpoint]) -> usize {
        let is_same = |other: &&Endpoint| other.address == endpoint.address && other.port == endpoint.port;
        let is_avoided = self.failed.contains(endpoint) || self.avoided.contains(endpoint);
        2 * tried.iter().filter(is_same).count() + usize::from(is_avoided)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RankedInstance;
    use proptest::prelude::*;
    use serde_json::json;
    use std::future::ready;

    #[derive(Debug, Clone, Copy, PartialEq)]
    enum Behaviour {
        Responds,
        Refuses,
        Hangs,
    }

    /// The instance with port N has `ranks[N]`: 0 is the best group, 1 another zone, and 2 a standby.
    fn balancer(ranks: &[usize]) -> Balancer {
        let instance = |(port, rank): (usize, &usize)| -> RankedInstance {
            let reason = [None, Some("zone"), Some("standby")][*rank];
            let entry = json!({
                "Node": { "Node": "n1", "Address": "10.0.0.1" },
                "Service": { "ID": port.to_string(), "Service": "db", "Port": port },
                "Checks": [], "Rank": rank, "LeftOut": reason, "Weight": 1, "Verdict": "usable",
            });
            serde_json::from_value(entry).unwrap()
        };
        let found: Vec<_> = ranks.iter().enumerate().map(instance).collect();
        Balancer::fixed("db", &found)
    }

    /// Returns whether the call has succeeded, and the ports that it has tried.
    fn call(balancer: &Balancer, options: CallOptions, behaviours: &[Behaviour]) -> (bool, Vec<usize>) {
        let mut tried = Vec::new();
        let called = balancer.call(options, |endpoint, _| {
            tried.push(usize::from(endpoint.port));
            ready(match behaviours[usize::from(endpoint.port)] {
                Behaviour::Responds => Ok(()),
                Behaviour::Refuses => Err(std::io::Error::other(TryAnother::new("refused")).into()),
                Behaviour::Hangs => Err("timed out".into()),
            })
        });
        let result =
            tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(called);
        (result.is_ok(), tried)
    }

    const OPTIONS: CallOptions = CallOptions::new(Duration::from_secs(1));

    proptest! {
        #![proptest_config(shoal_testkit::cases(512))]

        #[test]
        fn calls_follow_the_rule(
            instances in prop::collection::vec(
                (0..3_usize, prop::sample::select(&[Behaviour::Responds, Behaviour::Refuses, Behaviour::Hangs][..])),
                1..6,
            ),
            is_idempotent: bool,
            uses_standby: bool,
        ) {
            let (ranks, behaviours): (Vec<_>, Vec<_>) = instances.into_iter().unzip();
            let (balancer, options) = (balancer(&ranks), CallOptions { is_idempotent, uses_standby, ..OPTIONS });
            let allowed: Vec<usize> = (0..ranks.len()).filter(|port| uses_standby || ranks[*port] < 2).collect();
            let mut failed = Vec::new();
            for _ in 0..6 {
                let (has_succeeded, tried) = call(&balancer, options, &behaviours);

                prop_assert!(tried.len() <= 3 && tried.is_empty() == allowed.is_empty());
                for (number, port) in tried.iter().enumerate() {
                    let doubt = |port: &usize| {
                        (tried[..number].iter().filter(|other| *other == port).count(), failed.contains(port), ranks[*port])
                    };
                    prop_assert!(allowed.contains(port) && Some(doubt(port)) == allowed.iter().map(doubt).min());
                    let may_go_on = match behaviours[*port] {
                        Behaviour::Responds => false,
                        Behaviour::Refuses => true,
                        Behaviour::Hangs => is_idempotent,
                    };
                    prop_assert_eq!(number + 1 < tried.len(), may_go_on && number < 2);
                    failed.extend((behaviours[*port] != Behaviour::Responds).then_some(*port));
                }
                prop_assert_eq!(has_succeeded, tried.last().is_some_and(|port| behaviours[*port] == Behaviour::Responds));
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_call_tries_a_failed_instance_each_time() {
        let (balancer, mut calls) = (balancer(&[0, 0, 0]), tokio::task::JoinSet::new());
        for _ in 0..4_000 {
            let balancer = balancer.clone();
            calls.spawn(async move {
                let began = tokio::time::Instant::now();
                let request = |endpoint: Endpoint, timeout| async move {
                    if endpoint.port > 0 {
                        return Ok(());
                    }
                    tokio::time::sleep(timeout).await;
                    Err("timed out".into())
                };
                balancer.call(OPTIONS.idempotent(), request).await.unwrap();
                (began, !began.elapsed().is_zero())
            });
            tokio::time::sleep(Duration::from_millis(10)).await;
        }

        let mut results = calls.join_all().await;

        results.sort();
        assert_eq!(results[500..].iter().filter(|(_, has_waited)| *has_waited).count(), 3);
    }

    #[test]
    fn failed_call_does_not_send_choose_to_a_standby() {
        let balancer = balancer(&[0, 2]);

        call(&balancer, OPTIONS, &[Behaviour::Hangs, Behaviour::Responds]);

        assert_eq!(balancer.choose().unwrap().port, 0);
    }

    #[test]
    fn instance_that_responds_again_is_preferred_to_one_that_still_fails() {
        let (balancer, options) = (balancer(&[0, 0]), OPTIONS.idempotent());
        call(&balancer, options, &[Behaviour::Hangs; 2]);

        let tried: Vec<_> =
            (0..20).map(|_| call(&balancer, options, &[Behaviour::Hangs, Behaviour::Responds]).1).collect();

        assert!(tried[1..].iter().all(|ports| ports == &[1]), "{tried:?}");
    }

    #[test]
    fn caller_can_mark_an_error_as_safe_to_retry() {
        assert_eq!(ErrorEvidence::of(&TryAnother::new("connect timed out")), ErrorEvidence::CallersWord);
        assert_eq!(
            ErrorEvidence::of(&std::io::Error::from(std::io::ErrorKind::ConnectionReset)),
            ErrorEvidence::None
        );
    }
}
