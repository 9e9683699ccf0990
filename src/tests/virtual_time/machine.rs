//! The simulated hosts, and the simulator's network between them.

use super::disk::SimulatedDisk;
use super::process::ProcessState;
use super::timeline::{self, now};
use crate::host::os::DeliveryFailure;
use crate::sim::parts::SimNetwork;
use crate::sim::{Conditions, HostId, seed};
use rand::rngs::SmallRng;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::task::{Poll, Waker};
use std::time::Duration;

/// What correct clocks show when a day begins.
const FIRST_UNIX_MS: i64 = 1_800_000_000_000;
/// A socket drops further datagrams.
const QUEUED_MAX: usize = 512;
/// How long the search for a host without power takes, until the network reports that it is unreachable.
const NEIGHBOUR_TIMEOUT: Duration = Duration::from_secs(3);

thread_local! {
    static SITE: RefCell<Option<VirtualSite>> = const { RefCell::new(None) };
}

pub(super) struct VirtualSite {
    pub(super) machines: Vec<VirtualMachine>,
    pub(super) network: SimNetwork,
    /// When the last partition or loss ends.
    pub(super) impaired_until: Duration,
    /// Numbers tasks and sockets.
    issued: u64,
}

pub(super) struct VirtualMachine {
    pub(super) rng: SmallRng,
    pub(super) has_power: bool,
    pub(super) boots: usize,
    pub(super) clock_offset_ms: i64,
    pub(super) disk: SimulatedDisk,
    pub(super) agent: Option<ProcessState>,
    pub(super) sockets: BTreeMap<u16, SocketQueues>,
    /// Until when nothing listens at a port. A multiple of 1,000 stands for the following ports too.
    pub(super) closed_until: BTreeMap<u16, Duration>,
    /// Until then all its applications are frozen, although their ports accept connections.
    pub(super) hangs_until: Duration,
    /// The servers that ignore EOF, by their ports, and after what time each closes an idle connection.
    pub(super) idle_timeouts: BTreeMap<u16, Duration>,
    /// Attempts to connect to each port, by the host that made them.
    pub(super) connections: BTreeMap<(u16, HostId), u32>,
    /// Firewall rules that drop its datagrams, and let connections pass.
    pub(super) gossip_cuts: u32,
    pub(super) resolver_fails_until: Duration,
    pub(super) failed_resolutions: u64,
    pub(super) proxy_fails_until: Duration,
    pub(super) failed_reloads: u64,
    /// The rendered file as the proxy last read it.
    pub(super) proxy_config: Option<String>,
    /// Datagrams from or to this host that got lost, or went to a frozen agent.
    pub(super) lost: u64,
    /// Port checks of this host that the network has lost or delayed since the judge last looked.
    pub(super) failed_connections: u32,
}

/// Replaces this thread's hosts.
pub(super) fn set_site(site: Option<VirtualSite>) {
    SITE.set(site);
}

pub(super) fn site<T>(edit: impl FnOnce(&mut VirtualSite) -> T) -> T {
    SITE.with_borrow_mut(|site| edit(site.as_mut().expect("a day is running")))
}

pub(super) fn machine<T>(host: HostId, edit: impl FnOnce(&mut VirtualMachine) -> T) -> T {
    site(|site| edit(&mut site.machines[host.index()]))
}

pub(super) fn ip_of(host: HostId) -> IpAddr {
    [10, 0, 0, 100 + host.index() as u8].into()
}

pub(super) fn host_at(ip: IpAddr) -> Option<HostId> {
    match ip {
        IpAddr::V4(ip) if ip.is_private() => Some(HostId(usize::from(ip.octets()[3] - 100))),
        _ => None,
    }
}

impl VirtualSite {
    pub(super) fn new(seed: u64, hosts: usize, conditions: Conditions) -> Self {
        let machine = |number| VirtualMachine {
            rng: seed::stream(seed, "machine", number),
            has_power: false,
            boots: 0,
            hangs_until: Duration::ZERO,
            idle_timeouts: BTreeMap::new(),
            connections: BTreeMap::new(),
            gossip_cuts: 0,
            clock_offset_ms: 0,
            disk: SimulatedDisk::new(seed::stream(seed, "disk", number)),
            agent: None,
            sockets: BTreeMap::new(),
            closed_until: BTreeMap::new(),
            resolver_fails_until: Duration::ZERO,
            failed_resolutions: 0,
            proxy_fails_until: Duration::ZERO,
            failed_reloads: 0,
            proxy_config: None,
            lost: 0,
            failed_connections: 0,
        };
        Self {
            machines: (0..hosts as u64).map(machine).collect(),
            network: SimNetwork::new(seed, conditions),
            issued: 0,
            impaired_until: Duration::ZERO,
        }
    }

    pub(super) const fn next_number(&mut self) -> u64 {
        self.issued += 1;
        self.issued
    }

    pub(super) fn send(&mut self, from: SocketAddr, to: SocketAddr, bytes: &[u8]) {
        let (Some(sender), Some(receiver)) = (host_at(from.ip()), host_at(to.ip())) else { return };
        if sender == receiver {
            self.machines[receiver.index()].deliver(from, to, bytes.to_vec());
            return;
        }
        if [sender, receiver].iter().any(|host| self.machines[host.index()].gossip_cuts > 0) {
            return;
        }
        let passage = self.network.send(sender, receiver, bytes.len());
        if passage.first.is_none() || self.machines[receiver.index()].is_frozen() {
            self.machines[sender.index()].lost += 1;
            self.machines[receiver.index()].lost += 1;
        }
        let reports = self.network.conditions().unreachable_reports && !self.network.is_cut(receiver, sender);
        for delay in passage.first.into_iter().chain(passage.second) {
            let bytes = bytes.to_vec();
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                let failure = machine(receiver, |machine| machine.deliver(from, to, bytes));
                if let (Some(failure), true) = (failure, reports) {
                    tokio::time::sleep(if failure == DeliveryFailure::PortClosed {
                        delay
                    } else {
                        NEIGHBOUR_TIMEOUT
                    })
                    .await;
                    machine(sender, |machine| machine.report(from, to, failure));
                }
            });
        }
    }
}

impl VirtualMachine {
    pub(super) fn unix_ms(&self) -> u64 {
        (FIRST_UNIX_MS + self.clock_offset_ms + now().as_millis() as i64).cast_unsigned()
    }

    pub(super) fn listens(&self, port: u16) -> bool {
        self.has_listened(port, now())
    }

    pub(super) fn has_listened(&self, port: u16, since: Duration) -> bool {
        let is_open = |port| self.closed_until.get(&port).is_none_or(|until| *until <= since);
        self.has_power && is_open(port) && is_open(port - port % 1_000)
    }

    pub(super) fn is_frozen(&self) -> bool {
        self.agent.as_ref().is_some_and(|agent| agent.is_frozen)
    }

    fn deliver(&mut self, from: SocketAddr, to: SocketAddr, bytes: Vec<u8>) -> Option<DeliveryFailure> {
        let Some(socket) = self.sockets.get_mut(&to.port()) else {
            return Some(if self.has_power {
                DeliveryFailure::PortClosed
            } else {
                DeliveryFailure::HostUnreachable
            });
        };
        if socket.datagrams.len() < QUEUED_MAX {
            socket.datagrams.push_back((from, bytes));
            socket.readers.drain(..).for_each(Waker::wake);
        }
        if let Some(agent) = &mut self.agent {
            agent.heard.extend(host_at(from.ip()));
        }
        None
    }

    fn report(&mut self, from: SocketAddr, to: SocketAddr, failure: DeliveryFailure) {
        if let Some(socket) = self.sockets.get_mut(&from.port()) {
            socket.reports.push_back((to, failure));
            socket.readers.drain(..).for_each(Waker::wake);
        }
    }
}

#[derive(Default)]
pub(super) struct SocketQueues {
    number: u64,
    datagrams: VecDeque<(SocketAddr, Vec<u8>)>,
    reports: VecDeque<(SocketAddr, DeliveryFailure)>,
    readers: Vec<Waker>,
}

/// A UDP socket. It does nothing once the agent on its host has ended.
#[derive(Debug)]
pub(crate) struct SimulatedSocket {
    host: HostId,
    port: u16,
    number: u64,
}

impl SimulatedSocket {
    /// Port 0 chooses a free one.
    pub(super) fn bind(host: HostId, port: u16) -> Self {
        let number = site(VirtualSite::next_number);
        let port = if port == 0 { 30_000 + (number % 30_000) as u16 } else { port };
        machine(host, |machine| {
            machine.sockets.insert(port, SocketQueues { number, ..SocketQueues::default() })
        });
        Self { host, port, number }
    }

    fn queues<T>(&self, edit: impl FnOnce(&mut SocketQueues) -> T) -> Option<T> {
        machine(self.host, |machine| {
            machine.sockets.get_mut(&self.port).filter(|queues| queues.number == self.number).map(edit)
        })
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        (ip_of(self.host), self.port).into()
    }

    pub(crate) async fn ready(&self) {
        std::future::poll_fn(|cx| {
            let poll = self.queues(|queues| {
                if !queues.datagrams.is_empty() || !queues.reports.is_empty() {
                    return Poll::Ready(());
                }
                queues.readers.push(cx.waker().clone());
                Poll::Pending
            });
            poll.unwrap_or(Poll::Pending)
        })
        .await;
    }

    pub(crate) fn receive(&self, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
        let (from, bytes) = self.queues(|queues| queues.datagrams.pop_front())??;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Some((bytes.len(), from))
    }

    pub(crate) fn next_report(&self) -> Option<(SocketAddr, DeliveryFailure)> {
        self.queues(|queues| queues.reports.pop_front())?
    }

    pub(crate) fn send(&self, to: SocketAddr, bytes: &[u8]) {
        if self.queues(|_| ()).is_some() {
            timeline::trace(bytes);
            site(|site| site.send(self.addr(), to, bytes));
        }
    }
}

impl Drop for SimulatedSocket {
    fn drop(&mut self) {
        if self.queues(|_| ()).is_some() {
            machine(self.host, |machine| machine.sockets.remove(&self.port));
        }
    }
}
