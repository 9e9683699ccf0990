//! What the main thread tells a forwarder, and how it sees that the forwarder still runs.

use super::channel::{InheritedService, ProxyOrder};
use super::errands::PeerAnswer;
use super::outage::InstanceTestResult;
use super::routes::{PeerAddress, ServiceRoutes};
use super::tally::ServiceTally;
use mio::Waker;
use shoal::client::Endpoint;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use tokio::sync::oneshot;

#[derive(Debug)]
pub(super) enum ForwarderInput {
    /// With the service, if that has changed.
    AgentResponded(Option<Box<ServiceRoutes>>),
    AgentFailed,
    Resolved(String, Vec<IpAddr>),
    /// With the test's number.
    InstanceTested(u64, InstanceTestResult),
    ReplacementTested {
        peer: PeerAddress,
        tested: Vec<Endpoint>,
        accepted: Option<Endpoint>,
        peer_answer: PeerAnswer,
    },
    Order(ProxyOrder),
    /// No earlier process has a connection any longer.
    Alone,
    /// Ends the forwarder if it has no connection. The response says whether it ends.
    RetireIfIdle(oneshot::Sender<bool>),
    Describe(oneshot::Sender<InheritedService>),
    CopyTally(oneshot::Sender<ServiceTally>),
}

#[derive(Debug, Clone)]
pub(super) struct ForwarderInputs {
    pub(super) sender: mpsc::Sender<ForwarderInput>,
    pub(super) waker: Arc<Waker>,
    pub(super) turns: TurnCounter,
}

impl ForwarderInputs {
    pub(super) fn send(&self, input: ForwarderInput) {
        if self.sender.send(input).is_ok() {
            self.waker.wake().ok();
        }
    }

    /// `None` if the forwarder has ended. It has handled all earlier inputs when it responds.
    pub(super) async fn ask<T>(
        &self,
        question: impl FnOnce(oneshot::Sender<T>) -> ForwarderInput,
    ) -> Option<T> {
        let (respond, response) = oneshot::channel();
        self.send(question(respond));
        response.await.ok()
    }
}

/// Counts each start and each end of a forwarder's turn, so an idle forwarder need not wake to prove that it lives.
#[derive(Debug, Clone, Default)]
pub(super) struct TurnCounter(Arc<AtomicU64>);

impl TurnCounter {
    pub(super) fn advance(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// A number for the turn that is running. `None` while the forwarder waits for events.
    pub(super) fn running_turn(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Relaxed)).filter(|count| count % 2 == 0)
    }
}
