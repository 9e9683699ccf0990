//! One process of a proxy, from its start to its exit: the [leader](super::leader), or one of its successors.

use super::budget::ConnectionBudget;
use super::channel::{LeaderMessage, ProcessChannel, ProxyHandover, ProxyOrder, SuccessorMessage};
use super::forwarder::ForwardingRules;
use super::leader::ProxyLeader;
use super::log::ProxyLog;
use super::reporter::{ProxyIdentity, ProxyReporter};
use super::services::{CHECK_EVERY, ProxyServices};
use super::store::{SocketSource, SocketStore};
use crate::console::signals::signals_of;
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use shoal::host::os::ignored_signals;
use shoal_types::api::ProxyPhase;
use std::cell::Cell;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};

/// How long open connections may go on after SIGTERM.
pub(super) const STOP_WAIT_MAX: Duration = Duration::from_secs(5);

/// Turns the signals that stop a proxy into the time that open connections still get.
pub(super) struct StopSignals {
    signals: mpsc::UnboundedReceiver<Signal>,
    wait: Duration,
    has_hung_up: Rc<Cell<bool>>,
}

impl StopSignals {
    fn install() -> io::Result<Self> {
        let mut numbers = vec![Signal::SIGINT, Signal::SIGTERM];
        // Closing its terminal stops a proxy in good order. Under `nohup`, and as a container's first process, SIGHUP does nothing.
        if std::process::id() != 1 && !ignored_signals(Pid::this()).contains(&(Signal::SIGHUP as i32)) {
            numbers.push(Signal::SIGHUP);
        }
        Ok(Self { signals: signals_of(&numbers)?, wait: STOP_WAIT_MAX, has_hung_up: Rc::default() })
    }

    pub(super) async fn next(&mut self) -> Duration {
        let signal = self.signals.recv().await;
        self.has_hung_up.update(|has| has || signal == Some(Signal::SIGHUP));
        // An operator at a terminal does not want to wait, nor does one who repeats the signal.
        let wait = std::mem::take(&mut self.wait);
        if signal == Some(Signal::SIGTERM) { wait } else { Duration::ZERO }
    }
}

/// Create it first, because SIGUSR2 would end the process until then.
pub(crate) struct ProxyProcess {
    reloads: mpsc::UnboundedReceiver<Signal>,
    /// `None` in the leader.
    leader: Option<ProcessChannel>,
    handover: ProxyHandover,
    run: u64,
    store: Option<Arc<SocketStore>>,
}

impl ProxyProcess {
    pub(crate) async fn begin(is_successor: bool) -> io::Result<Self> {
        let reloads = signals_of(&[Signal::SIGUSR2])?;
        if !is_successor {
            return Ok(Self {
                reloads,
                leader: None,
                run: rand::random(),
                handover: ProxyHandover::new(),
                store: None,
            });
        }
        let mut leader = ProcessChannel::new(io::stdin().as_fd().try_clone_to_owned()?.into())?;
        let Some(LeaderMessage::TakeOver { run, handover }) = leader.receive().await else {
            return Err(io::Error::other("only a running proxy can start a successor"));
        };
        Ok(Self {
            reloads,
            leader: Some(leader),
            run,
            handover: serde_json::from_value(handover)?,
            store: None,
        })
    }

    pub(crate) const fn is_successor(&self) -> bool {
        self.leader.is_some()
    }

    /// The leader passes its store, and a successor none.
    pub(super) fn sockets(&mut self, store: Option<Arc<SocketStore>>) -> io::Result<SocketSource> {
        self.store.clone_from(&store);
        Ok(match store {
            Some(store) => SocketSource::Own(store),
            None => SocketSource::Leader(UnixStream::from(io::stdout().as_fd().try_clone_to_owned()?)),
        })
    }

    pub(super) fn services(
        &mut self,
        rules: ForwardingRules,
        has_several: bool,
    ) -> io::Result<ProxyServices> {
        let handover = std::mem::take(&mut self.handover);
        Ok(ProxyServices::new(rules, ConnectionBudget::new(has_several)?, handover, ProxyLog::to_stderr()?))
    }

    /// Runs until the proxy stops, or this process has retired and has nothing left to do. Call this when callers are accepted.
    /// `work` ends with the last forwarder. The leader calls `on_start` once it handles signals.
    pub(super) async fn run(
        self,
        (services, identity): (&ProxyServices, ProxyIdentity),
        work: impl Future<Output = io::Result<()>>,
        on_start: impl FnOnce(),
    ) -> io::Result<()> {
        let stops = StopSignals::install()?;
        let has_hung_up = Rc::clone(&stops.has_hung_up);
        let work = async {
            work.await?;
            services.finish_errands().await;
            Ok(())
        };
        let (is_leader, mut reporter) =
            (self.leader.is_none(), ProxyReporter::new(services, identity, self.run));
        let serve = async {
            match self.leader {
                Some(leader) => follow_leader(leader, services, work, stops).await,
                None => {
                    on_start();
                    let store = self.store.expect("the leader has got its sockets from its store");
                    ProxyLeader::run(services, (self.run, store), work, (stops, self.reloads)).await
                }
            }
        };
        let result = tokio::select! {
            result = serve => result,
            never = reporter.report_regularly() => match never {},
        };
        // Only the leader knows whether the whole proxy ends in good order.
        reporter
            .report_end(if is_leader && result.is_ok() { ProxyPhase::Stopped } else { ProxyPhase::Ended })
            .await;
        services.log.flush().await;
        if is_leader && has_hung_up.get() {
            // A supervisor that restarts only after a failure would take status 0 for a wanted stop.
            return result
                .and(Err(io::Error::other("SIGHUP has stopped the proxy; to reload it, send SIGUSR2")));
        }
        result
    }
}

async fn follow_leader(
    mut leader: ProcessChannel,
    services: &ProxyServices,
    work: impl Future<Output = io::Result<()>>,
    mut stops: StopSignals,
) -> io::Result<()> {
    leader.send(&SuccessorMessage::Serving { version: shoal::VERSION.to_owned() }).await;
    let (mut work, mut checks) = (pin!(work), interval(CHECK_EVERY));
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            result = &mut work => return result,
            wait = stops.next() => services.order(ProxyOrder::Stop(wait)),
            _ = checks.tick() => {
                services.check()?;
                leader.send(&SuccessorMessage::Alive).await;
            }
            message = leader.receive() => match message {
                Some(LeaderMessage::Order(order)) => services.order(order),
                Some(LeaderMessage::Describe) => leader.send(&SuccessorMessage::Described(services.describe().await)).await,
                Some(LeaderMessage::Alone) => services.note_alone(),
                Some(LeaderMessage::TakeOver { .. }) => {}
                // The proxy that replaces it needs the ports.
                None => return Err(io::Error::other("the proxy's first process has ended")),
            },
        }
    }
}
