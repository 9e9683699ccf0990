//! Tells a host that is switched off from one whose agent is replaced.
//!
//! The kubelet stops the agent in the same way for both, so both announce a restart, with a long grace. About three members
//! therefore look for signs of life while a node with pods or containers restarts: an open port of a service, or the ICMP
//! error for its closed gossip port. After two rounds without one they write a [`PortReport`] of round 0 with closed ports.
//! A watcher that disagrees writes one without. Readers see the member as failed while all such reports say that it is off.
//!
//! A firewall can hide both signs. So silence counts only if there was a sign earlier, or if all instances of the node have
//! ports that were tried. Earlier versions find no open port in these reports, and ignore them.

use super::{PortCheck, PortCheckContext, PortCheckOutput, PortChecks};
use crate::core::replica::catalog::Owner;
use crate::model::{EntryKey, Instant, NodeKey, Port, PortToCheck, RegistrarKind};
use crate::wire::port_report::PortReport;
use crate::wire::record;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

/// The round in the reports of watchers.
pub(super) const ROUND: u16 = 0;
/// Time until the first round, in which a quick restart is over.
const FIRST_AFTER: Duration = Duration::from_secs(1);
/// A round leaves time for one repetition of a connection's first packet.
const ROUND_LASTS: Duration = Duration::from_secs(2);
const MISSES_TO_REPORT: u32 = 2;
const WATCHERS: f64 = 3.0;
/// Hosts that one agent watches, and ports that it tries on each.
const HOSTS_MAX: usize = 64;
const PORTS_MAX: usize = 16;
/// Distinguishes the numbers of these checks from those of all others.
const NUMBER_BIT: u64 = 1 << 63;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SignOfLife {
    OpenPort(Port),
    Refusal,
}

#[derive(Debug)]
struct WatchedHost {
    addr: SocketAddr,
    ports: Vec<Port>,
    /// Whether it has instances that `ports` say nothing about.
    has_others: bool,
    next_round: Instant,
    /// The number of the running round's check; `None` before the first.
    number: Option<u64>,
    sign: Option<SignOfLife>,
    had_sign: bool,
    misses: u32,
    /// What this agent has reported: whether the host is off.
    reported: Option<bool>,
}

/// The restarting hosts that this agent watches.
#[derive(Debug, Default)]
pub(super) struct RestartWatch {
    hosts: BTreeMap<NodeKey, WatchedHost>,
    rounds: u64,
}

/// Whether a node has pods or containers.
fn has_states(owner: &Owner) -> bool {
    owner.keys().any(
        |entry| matches!(entry, EntryKey::Check(id) if RegistrarKind::of_check_id(id.as_str()).is_some()),
    )
}

impl RestartWatch {
    pub(super) fn next(&self) -> Option<Instant> {
        self.hosts.values().map(|host| host.next_round).min()
    }

    /// A member has announced a restart.
    pub(super) fn handle_restart(&mut self, key: NodeKey, cx: &PortCheckContext<'_>) {
        let (Some(peer), Some(owner)) = (cx.swim.peers().get(key), cx.catalog.owner(key)) else { return };
        if !has_states(owner) || self.hosts.len() >= HOSTS_MAX || PortChecks::place(key, cx) >= WATCHERS {
            return;
        }
        let (mut ports, mut has_others) = (BTreeSet::new(), false);
        for entry in owner.keys() {
            let EntryKey::Service(id) = &entry else { continue };
            let is_tcp = !id.as_str().contains(":udp") && !id.as_str().contains(":sctp");
            let service = owner.entry(&entry).and_then(|(_, _, entry)| record::unpack_service(entry));
            match service.map(|service| service.port_to_check(peer.addr.ip())) {
                Some(PortToCheck::Port(port)) if is_tcp && ports.len() < PORTS_MAX => {
                    ports.insert(port);
                }
                _ => has_others = true,
            }
        }
        let host = WatchedHost {
            addr: peer.addr,
            ports: ports.into_iter().collect(),
            has_others,
            next_round: cx.now + FIRST_AFTER,
            number: None,
            sign: None,
            had_sign: false,
            misses: 0,
            reported: None,
        };
        self.hosts.insert(key, host);
    }

    /// Ends the watch. Returns whether this agent has a report to delete.
    pub(super) fn end(&mut self, key: NodeKey) -> bool {
        self.hosts.remove(&key).is_some_and(|host| host.reported.is_some())
    }

    pub(super) fn handle_found(&mut self, key: NodeKey, number: u64, open: &[Port]) {
        if let Some((host, port)) =
            self.hosts.get_mut(&key).filter(|it| it.number == Some(number)).zip(open.first())
        {
            host.sign = Some(SignOfLife::OpenPort(*port));
        }
    }

    /// No process listens at `addr`, says its host. That does not vouch for instances whose own ports are closed.
    pub(super) fn handle_closed_port(&mut self, addr: SocketAddr) {
        for host in self.hosts.values_mut().filter(|host| host.addr == addr && host.has_others) {
            host.sign = Some(SignOfLife::Refusal);
        }
    }

    /// `is_reported_off` says whether any member reports that.
    pub(super) fn handle_timeout(
        &mut self,
        is_reported_off: impl Fn(NodeKey) -> bool,
        may_connect: impl Fn(NodeKey) -> bool,
        cx: &PortCheckContext<'_>,
        output: &mut VecDeque<PortCheckOutput>,
    ) {
        self.hosts.retain(|key, host| {
            if host.next_round > cx.now {
                return true;
            }
            let peer = cx.swim.peers().get(*key).filter(|_| cx.is_restarting(*key) && may_connect(*key));
            let Some(peer) = peer else {
                output.extend(host.reported.map(|_| PortCheckOutput::Report(*key, None)));
                return false;
            };
            let sign = host.end_round();
            let is_off = host.misses >= MISSES_TO_REPORT && (host.had_sign || !host.has_others);
            let contradicts = sign.is_some() && is_reported_off(*key);
            if (is_off || contradicts) && host.reported.replace(is_off) != Some(is_off) {
                let closed = if is_off { vec![host.addr.port()] } else { Vec::new() };
                let (epoch, incarnation) = (peer.epoch, peer.incarnation);
                let report = PortReport { epoch, incarnation, round: ROUND, open: Vec::new(), closed };
                output.push_back(PortCheckOutput::Report(*key, Some(Bytes::from(report.encode()))));
            }
            self.rounds += 1;
            let number = *host.number.insert(NUMBER_BIT | self.rounds);
            host.next_round = cx.now + ROUND_LASTS;
            // Some servers count connections that send nothing, so as few as possible are made.
            let ports = match sign {
                Some(SignOfLife::OpenPort(port)) => vec![port],
                Some(SignOfLife::Refusal) => Vec::new(),
                None => host.ports.clone(),
            };
            if !ports.is_empty() {
                output.push_back(PortCheckOutput::Connect(PortCheck {
                    node: *key,
                    number,
                    addr: host.addr.ip(),
                    ports,
                }));
            }
            output.extend(host.has_others.then_some(PortCheckOutput::Ping(*key)));
            true
        });
    }
}

impl WatchedHost {
    /// Returns the sign of life of the round that ends.
    fn end_round(&mut self) -> Option<SignOfLife> {
        let sign = self.sign.take();
        self.had_sign |= sign.is_some();
        self.misses = if sign.is_some() { 0 } else { self.misses + u32::from(self.number.is_some()) };
        sign
    }
}
