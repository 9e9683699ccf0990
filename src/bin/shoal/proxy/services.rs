//! The services that one process forwards. Each has a thread of its own, so busy ones use several cores, and a fault in one
//! disturbs no other.

use super::budget::ConnectionBudget;
use super::channel::{InheritedService, ProxyHandover, ProxyOrder};
use super::errands;
use super::follower::ServiceFollower;
use super::forwarder::{self, ForwarderPlan, ForwardingRules};
use super::inputs::{ForwarderInput, ForwarderInputs};
use super::listener::ProxyListener;
use super::log::ProxyLog;
use super::reporter::CopiedTallies;
use futures_util::future::join_all;
use shoal::host::os::sock_diag::SocketDiag;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::task::TaskTracker;

/// How often a process checks its forwarders, and proves that it lives.
pub(super) const CHECK_EVERY: Duration = Duration::from_secs(5);
/// A forwarder hangs if it is in the same turn at this many checks. Checks are counted, because a paused machine runs none.
const HUNG_FROM_CHECKS: u32 = 5;
const COPY_WITHIN: Duration = Duration::from_secs(1);
const DESCRIBE_WITHIN: Duration = Duration::from_secs(5);

/// One service, ready to be forwarded.
pub(super) struct PreparedService {
    /// Tells it from the process's other services.
    pub(super) label: String,
    pub(super) listener: ProxyListener,
    pub(super) private_diag: Option<SocketDiag>,
    pub(super) follower: ServiceFollower,
    pub(super) log: ProxyLog,
}

struct RunningService {
    inputs: ForwarderInputs,
    /// The turn at the last check, and for how many checks it has lasted.
    turn: (Option<u64>, u32),
}

/// Its tasks need a `LocalSet`.
pub(super) struct ProxyServices {
    running: RefCell<BTreeMap<String, RunningService>>,
    /// The latest order. None follows a stop, and only a stop follows the order to retire.
    order: watch::Sender<ProxyOrder>,
    stop_deadline: Cell<Option<Instant>>,
    inherited: RefCell<ProxyHandover>,
    has_retired: Cell<bool>,
    pub(super) tallies: RefCell<CopiedTallies>,
    rules: ForwardingRules,
    budget: ConnectionBudget,
    /// The work that a retired process finishes, but a stopping one does not.
    pub(super) errands: TaskTracker,
    pub(super) log: ProxyLog,
}

impl ProxyServices {
    pub(super) fn new(
        rules: ForwardingRules,
        budget: ConnectionBudget,
        inherited: ProxyHandover,
        log: ProxyLog,
    ) -> Self {
        let (order, inherited) = (watch::Sender::new(ProxyOrder::Lead), RefCell::new(inherited));
        Self {
            running: RefCell::default(),
            has_retired: Cell::new(false),
            tallies: RefCell::default(),
            stop_deadline: Cell::new(None),
            order,
            inherited,
            rules,
            budget,
            errands: TaskTracker::new(),
            log,
        }
    }

    /// What the previous process has said about a service that has not started yet.
    pub(super) fn inherited(&self, label: &str) -> Option<InheritedService> {
        self.inherited.borrow().get(label).cloned()
    }

    /// The port is in its first state when this returns. The future follows the service, and ends with its forwarder.
    pub(super) fn start(
        &self,
        service: PreparedService,
        on_change: impl Fn(&ServiceFollower),
    ) -> io::Result<impl Future<Output = io::Result<()>>> {
        let PreparedService { label, listener, private_diag, follower, log } = service;
        let tally = self.tallies.borrow_mut().for_new_forwarder(&label);
        let plan = ForwarderPlan {
            tally,
            listener,
            private_diag,
            routes: follower.routes(),
            rules: self.rules,
            inherited: self.inherited.borrow_mut().remove(&label).unwrap_or_default(),
            budget: self.budget.for_another_service(),
            log: log.clone(),
        };
        let (errands, requests) = tokio::sync::mpsc::unbounded_channel();
        let (inputs, result) = forwarder::start(plan, errands)?;
        if !self.is_serving() {
            inputs.send(ForwarderInput::Order(*self.order.borrow()));
        }
        let for_errands = inputs.clone();
        self.errands.spawn_local(async move { errands::run(requests, &for_errands).await });
        self.running
            .borrow_mut()
            .insert(label.clone(), RunningService { inputs: inputs.clone(), turn: (None, 0) });
        Ok(async move {
            let result = tokio::select! {
                result = result => result.ok(),
                () = follower.follow(&inputs, log, on_change) => None,
            };
            self.running.borrow_mut().remove(&label);
            let tally =
                result.unwrap_or_else(|| Err(io::Error::other("the forwarding thread has failed")))?;
            self.tallies.borrow_mut().store(label, tally);
            Ok(())
        })
    }

    /// Copies the counts that have changed from their forwarders.
    pub(super) async fn collect_tallies(&self) {
        let has_changed = |label: &String| self.tallies.borrow().has_changed(label);
        let copy = |(label, service): (&String, &RunningService)| {
            let (label, inputs) = (label.clone(), service.inputs.clone());
            async move {
                // The last counts of a forwarder that ends arrive with its result.
                if let Ok(Some(tally)) = timeout(COPY_WITHIN, inputs.ask(ForwarderInput::CopyTally)).await
                    && self.running.borrow().contains_key(&label)
                {
                    self.tallies.borrow_mut().store(label, tally);
                }
            }
        };
        let copies = join_all(self.running.borrow().iter().filter(|(label, _)| has_changed(label)).map(copy));
        copies.await;
    }

    /// Whether a successor has taken over, also if the proxy stops now.
    pub(super) const fn has_retired(&self) -> bool {
        self.has_retired.get()
    }

    pub(super) fn order(&self, order: ProxyOrder) {
        if order == ProxyOrder::Retire {
            self.has_retired.set(true);
            self.log.end_problems();
        }
        if let ProxyOrder::Stop(wait) = order {
            let deadline = Instant::now() + wait;
            self.stop_deadline
                .update(|earlier| Some(earlier.map_or(deadline, |earlier| earlier.min(deadline))));
        }
        if self.is_serving() || matches!(order, ProxyOrder::Stop(_)) {
            self.order.send_replace(order);
            self.running
                .borrow()
                .values()
                .for_each(|service| service.inputs.send(ForwarderInput::Order(order)));
        }
    }

    /// No earlier process has a connection any longer.
    pub(super) fn note_alone(&self) {
        self.running.borrow().values().for_each(|service| service.inputs.send(ForwarderInput::Alone));
    }

    /// Whether a successor has the listeners.
    pub(super) fn is_retired(&self) -> bool {
        *self.order.borrow() == ProxyOrder::Retire
    }

    /// When the time for open connections ends, if the proxy stops.
    pub(super) const fn stop_deadline(&self) -> Option<Instant> {
        self.stop_deadline.get()
    }

    pub(super) fn orders(&self) -> watch::Receiver<ProxyOrder> {
        self.order.subscribe()
    }

    /// Whether new callers are this process's.
    pub(super) fn is_serving(&self) -> bool {
        *self.order.borrow() == ProxyOrder::Lead
    }

    pub(super) async fn until_not_serving(&self) {
        self.orders().wait_for(|order| *order != ProxyOrder::Lead).await.ok();
    }

    /// Call this when every forwarder has ended.
    pub(super) async fn finish_errands(&self) {
        self.errands.close();
        let mut orders = self.orders();
        tokio::select! {
            () = self.errands.wait() => {}
            _ = orders.wait_for(|order| matches!(order, ProxyOrder::Stop(_))) => {}
        }
    }

    /// Returns whether the service had no connection, and so ends.
    pub(super) async fn retire_if_idle(&self, label: &str) -> bool {
        let Some(inputs) = self.running.borrow().get(label).map(|service| service.inputs.clone()) else {
            return false;
        };
        inputs.ask(ForwarderInput::RetireIfIdle).await == Some(true)
    }

    /// The [`ProxyHandover`] for a successor. Every forwarder has carried out the earlier orders when this returns.
    pub(super) async fn describe(&self) -> serde_json::Value {
        let describe = |(label, service): (&String, &RunningService)| {
            let (label, inputs) = (label.clone(), service.inputs.clone());
            async move {
                Some((label, timeout(DESCRIBE_WITHIN, inputs.ask(ForwarderInput::Describe)).await.ok()??))
            }
        };
        let described = join_all(self.running.borrow().iter().map(describe));
        serde_json::json!(ProxyHandover::from_iter(described.await.into_iter().flatten()))
    }

    /// Call this at [`CHECK_EVERY`]. It fails if a forwarder hangs, because only a new process can help then.
    pub(super) fn check(&self) -> io::Result<()> {
        for (label, service) in self.running.borrow_mut().iter_mut() {
            let turn = service.inputs.turns.running_turn();
            let checks = if turn.is_some() && turn == service.turn.0 { service.turn.1 + 1 } else { 0 };
            if checks >= HUNG_FROM_CHECKS {
                return Err(io::Error::other(format!("the thread that forwards {label} hangs")));
            }
            service.turn = (turn, checks);
        }
        Ok(())
    }
}
