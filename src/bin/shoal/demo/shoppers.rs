//! The load: requests to the shop's services, each to an instance that an agent has just named.

use super::board::DemoEvent;
use super::observer::Dated;
use super::sales::{SaleError, SaleRequest};
use super::shop::{DemoHost, DemoInstance, HOSTS, SERVICES};
use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use shoal::client::{Client, Endpoint};
use shoal::testing::Network;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

/// Interval between two requests. Each instance then gets one about every quarter of a second.
const EVERY: Duration = Duration::from_millis(20);
/// How long shoppers wait for an agent that is killed or paused, and for a host that is cut off.
const PATIENCE: Duration = Duration::from_millis(500);
/// How long they wait for everything else. A busy machine must not look like a fault of the shop.
const BUSY_MAX: Duration = Duration::from_secs(5);
/// Maximum number of pending requests.
const PENDING_MAX: usize = 256;

/// All shoppers.
#[derive(Debug)]
pub(super) struct Shoppers {
    /// Clients of all agents, by host.
    pub(super) agents: Vec<Client>,
    pub(super) network: Arc<Network>,
    pub(super) news: mpsc::Sender<Dated>,
    pub(super) requests: mpsc::Sender<(Instant, SaleRequest)>,
}

impl Shoppers {
    /// Sends requests for ever. Dropping the future ends the pending ones.
    pub(super) async fn shop(self) {
        let shared = Arc::new((self, AtomicUsize::new(0)));
        let mut ticks = interval(EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut pending = JoinSet::new();
        let mut number = 0_usize;
        loop {
            tokio::select! {
                _ = ticks.tick() => {
                    if pending.len() < PENDING_MAX {
                        let shared = Arc::clone(&shared);
                        pending.spawn(async move { shared.0.buy(number, &shared.1).await });
                        number = number.wrapping_add(1);
                    }
                }
                Some(_) = pending.join_next() => {}
            }
        }
    }

    async fn buy(&self, number: usize, home: &AtomicUsize) {
        let (service, turn) = (number % SERVICES.len(), number / SERVICES.len());
        let at = home.load(Ordering::Relaxed) % HOSTS;
        let from = DemoHost::all().nth(at).expect("the index is below the number of hosts");
        let sent = Instant::now();
        let (instance, outcome) = match self.look_up(from, SERVICES[service]).await {
            Some(found) => self.visit(from, &found, turn).await,
            None => {
                self.move_on(from, home).await;
                (None, Err(SaleError::AgentSilent(from)))
            }
        };
        let request = SaleRequest { at: Duration::ZERO, service, instance, outcome };
        // This fails once the demonstration is over.
        self.requests.send((sent, request)).await.ok();
    }

    /// Asks a host's agent. A lookup waits for one that restarts, as it does on a host where systemd holds the socket.
    async fn look_up(&self, host: DemoHost, service: &str) -> Option<Vec<Endpoint>> {
        let is_down = async {
            sleep(PATIENCE).await;
            while self.network.is_reachable(host.index(), host.index())
                && !self.network.is_paused(host.index())
            {
                sleep(EVERY).await;
            }
        };
        let found = async {
            loop {
                match self.agents[host.index()].resolve(service).await {
                    Ok(found) => return found,
                    Err(_) => sleep(EVERY).await,
                }
            }
        };
        tokio::select! {
            found = timeout(BUSY_MAX, found) => found.ok(),
            () = is_down => None,
        }
    }

    /// Switches to the next host's agent, once for each agent that does not answer.
    async fn move_on(&self, from: DemoHost, home: &AtomicUsize) {
        let next = from.next();
        let moved =
            home.compare_exchange(from.index(), next.index(), Ordering::Relaxed, Ordering::Relaxed).is_ok();
        if moved {
            self.news.send((Instant::now(), DemoEvent::Moved { from, to: next })).await.ok();
        }
    }

    async fn visit(
        &self,
        from: DemoHost,
        found: &[Endpoint],
        turn: usize,
    ) -> (Option<DemoInstance>, Result<(), SaleError>) {
        let Some(endpoint) = found.get(turn % found.len().max(1)) else {
            return (None, Err(SaleError::NoInstance));
        };
        let instance = DemoInstance::named(&endpoint.id);
        if instance.is_some_and(|i| self.network.is_cut(from.index(), i.host().index())) {
            sleep(PATIENCE).await;
            return (instance, Err(SaleError::Unanswered));
        }
        let outcome = match timeout(BUSY_MAX, get(endpoint)).await {
            Ok(Some(())) => Ok(()),
            Ok(None) => Err(SaleError::Refused),
            Err(_) => Err(SaleError::Unanswered),
        };
        (instance, outcome)
    }
}

/// Sends one GET on a connection of its own. Returns `None` if anything fails.
async fn get(endpoint: &Endpoint) -> Option<()> {
    let stream = TcpStream::connect((endpoint.address.as_str(), endpoint.port)).await.ok()?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.ok()?;
    let ask = async {
        let request = http::Request::get("/buy")
            .header("host", endpoint.to_string())
            .body(Empty::<Bytes>::new())
            .ok()?;
        let answer = sender.send_request(request).await.ok()?;
        let good = answer.status().is_success();
        answer.into_body().collect().await.ok()?;
        good.then_some(())
    };
    tokio::select! {
        done = ask => done,
        _ = connection => None,
    }
}
