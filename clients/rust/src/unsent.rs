//! Decides whether a failed request is known not to have been sent.
//!
//! An error does not say which connection has failed: after a redirect, reqwest reports the target's refusal under the
//! instance's URL. So a refusal counts only with two more pieces of evidence. The request has waited for the network just
//! once, whereas a response and a second connection take two waits. And the instance refuses a connection of our own too,
//! which covers waits that cannot be seen: those of another task or thread, and those that end while this thread is preempted.

use super::{Endpoint, TryAnother};
use std::error::Error as StdError;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout};

/// An established connection can also end as refused or unreachable, but only once TCP gives up, which takes longer than
/// this. An unanswered ARP request takes 3 s.
const CONNECT_FAILURE_MAX: Duration = Duration::from_secs(4);

/// What could be seen of a request from outside.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestTrace {
    waits: usize,
    elapsed: Duration,
}

/// Tells the request's own wake-ups from those of other futures in its task.
struct WakeFlag {
    is_woken: AtomicBool,
    task: Waker,
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

impl RequestTrace {
    /// Runs a request to its end.
    pub(super) async fn record<T>(request: impl Future<Output = T>) -> (T, Self) {
        let (mut request, started) = (pin!(request), Instant::now());
        let (mut waits, mut last) = (0, None::<Arc<WakeFlag>>);
        let result = poll_fn(|context| {
            let mut flag = None;
            if let Some(earlier) = last.take() {
                waits += usize::from(earlier.is_woken.swap(false, Ordering::Acquire));
                flag = earlier.task.will_wake(context.waker()).then_some(earlier);
            }
            let flag = last.insert(flag.unwrap_or_else(|| {
                Arc::new(WakeFlag { is_woken: AtomicBool::new(false), task: context.waker().clone() })
            }));
            request.as_mut().poll(&mut Context::from_waker(&Waker::from(Arc::clone(flag))))
        })
        .await;
        (result, Self { waits, elapsed: started.elapsed() })
    }

    /// Whether the request, which has failed with this `evidence`, cannot have reached the instance.
    pub(super) async fn was_not_sent(
        self,
        evidence: ErrorEvidence,
        endpoint: &Endpoint,
        limit: Duration,
    ) -> bool {
        let confirm = async {
            match evidence {
                ErrorEvidence::None => false,
                ErrorEvidence::CallersWord => true,
                // The error may be a connect timeout, so silence confirms it too.
                ErrorEvidence::WrappedNetworkError => match self.had_no_response(endpoint).await {
                    Some(addresses) => {
                        !matches!(timeout(limit / 2, TcpStream::connect(&*addresses)).await, Ok(Ok(_)))
                    }
                    None => false,
                },
                ErrorEvidence::Refusal if self.elapsed > CONNECT_FAILURE_MAX => false,
                ErrorEvidence::Refusal => match self.had_no_response(endpoint).await {
                    Some(addresses) => {
                        TcpStream::connect(&*addresses).await.is_err_and(|error| is_refusal(&error))
                    }
                    None => false,
                },
            }
        };
        timeout(limit, confirm).await.unwrap_or(false)
    }

    /// Returns the endpoint's addresses if resolving and trying them explains all waits.
    async fn had_no_response(self, endpoint: &Endpoint) -> Option<Vec<SocketAddr>> {
        let found = lookup_host((endpoint.address.as_str(), endpoint.port)).await;
        let addresses: Vec<_> = found.into_iter().flatten().collect();
        let is_name = endpoint.address.parse::<IpAddr>().is_err();
        (self.waits <= addresses.len() + usize::from(is_name)).then_some(addresses)
    }
}

/// What an error alone says about its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ErrorEvidence {
    None,
    /// A [`TryAnother`].
    CallersWord,
    /// A [`TryAnother`] around a library's network error, which may come from a redirect.
    WrappedNetworkError,
    /// Some connection was refused, or some host was unreachable.
    Refusal,
}

impl ErrorEvidence {
    pub(super) fn of(error: &(dyn StdError + 'static)) -> Self {
        if let Some(TryAnother(wrapped)) = chain(error).find_map(|link| link.downcast_ref()) {
            let has_network_cause = chain(wrapped.as_ref()).skip(1).any(<dyn StdError>::is::<io::Error>);
            return if has_network_cause { Self::WrappedNetworkError } else { Self::CallersWord };
        }
        if chain(error).filter_map(|link| link.downcast_ref()).any(is_refusal) {
            Self::Refusal
        } else {
            Self::None
        }
    }
}

fn chain<'a>(error: &'a (dyn StdError + 'static)) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |&link| match link.downcast_ref::<io::Error>() {
        // Its `source` would skip the error that it wraps.
        Some(outer) => outer.get_ref().map(|inner| inner as &dyn StdError),
        None => link.source(),
    })
}

fn is_refusal(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::ConnectionRefused | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable
    )
}
