//! Where new connections can go: the routes, the addresses behind names, and the addresses that must not be reached.

use super::errands::{Errand, ErrandSender};
use super::names::NameRange;
use super::outage::{InstanceTestResult, OutageWatch};
use super::placement::ConnectionPlacer;
use super::routes::{ServiceRoutes, WriterRole};
use super::tally::ServiceTally;
use shoal::client::Endpoint;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// For how long the agent's last response says who the single writer is.
const WRITER_KNOWN_FOR: Duration = Duration::from_secs(5);
/// For how long new connections share one lookup of a name.
const ADDRESSES_FRESH_FOR: Duration = Duration::from_secs(1);

/// An instance has no more named ports.
const USED_PORTS_MAX: usize = 64;

/// What all new connections choose by.
#[derive(Debug)]
pub(super) struct Destinations {
    pub(super) routes: ServiceRoutes,
    pub(super) agent_heard: Instant,
    pub(super) placer: ConnectionPlacer,
    pub(super) outage: OutageWatch,
    pub(super) tally: ServiceTally,
    pub(super) addresses: InstanceAddresses,
    /// The ports other than an instance's default one that callers have used. The service is up while any of them accepts.
    used_ports: BTreeSet<u16>,
    errands: ErrandSender,
}

impl Destinations {
    pub(super) fn new(
        routes: ServiceRoutes,
        placer: ConnectionPlacer,
        tally: ServiceTally,
        own: OwnAddresses,
        errands: ErrandSender,
        now: Instant,
    ) -> Self {
        let addresses = InstanceAddresses { own, names: BTreeMap::new(), errands: errands.clone() };
        Self {
            routes,
            agent_heard: now,
            placer,
            outage: OutageWatch::default(),
            tally,
            used_ports: BTreeSet::new(),
            addresses,
            errands,
        }
    }

    /// `None` unless the service has a single writer.
    pub(super) fn writer_known_until(&self) -> Option<Instant> {
        (self.routes.writer != WriterRole::NotApplicable).then(|| self.agent_heard + WRITER_KNOWN_FOR)
    }

    /// Whether the writer may have changed unnoticed.
    pub(super) fn lacks_agent(&self, now: Instant) -> bool {
        self.writer_known_until().is_some_and(|until| now >= until)
    }

    pub(super) fn choose(&self, tried: &[Endpoint], now: Instant) -> Option<Endpoint> {
        if self.lacks_agent(now) {
            return None;
        }
        self.placer.choose(tried, &self.routes)
    }

    /// The port of an instance for a caller that has dialled this one.
    pub(super) fn port_for(&mut self, endpoint: &Endpoint, dialled: Option<u16>) -> u16 {
        let port = self.routes.port_for(endpoint, dialled);
        if port != endpoint.port && self.used_ports.len() < USED_PORTS_MAX {
            self.used_ports.insert(port);
        }
        port
    }

    /// Why there is no instance to choose.
    pub(super) fn why_empty(&self, now: Instant) -> &str {
        if self.lacks_agent(now) {
            return "the agent does not respond, so the writer may have changed";
        }
        &self.routes.why_empty
    }

    /// Brings [`Self::outage`] up to date, and starts the tests that it needs.
    pub(super) fn watch_for_outage(&mut self, now: Instant) {
        if self.lacks_agent(now) {
            self.outage.set_candidates(&Arc::default());
        } else {
            self.outage.set_candidates(&self.routes.candidates);
        }
        self.outage.advance(now, |number, endpoint| {
            let addresses = self.addresses.of(endpoint, now)?;
            Some(addresses.map(|mut addresses| {
                let is_its_own = |port: &&u16| self.routes.port_for(endpoint, Some(**port)) == **port;
                let ip = addresses[0].ip();
                addresses
                    .extend(self.used_ports.iter().filter(is_its_own).map(|port| SocketAddr::new(ip, *port)));
                self.errands.send(Errand::TestInstance { number, addresses }).ok();
            }))
        });
    }

    pub(super) fn note_test(&mut self, number: u64, result: InstanceTestResult, now: Instant) {
        let has_accepted = result == InstanceTestResult::Accepted;
        match self.outage.note_test(number, result, now) {
            Some(endpoint) if has_accepted => self.routes.balancer.note_recovery(&endpoint),
            Some(endpoint) => self.routes.balancer.note_failure(&endpoint),
            None => {}
        }
    }
}

/// Where the proxy accepts callers, and so must not connect to.
#[derive(Debug)]
pub(super) enum OwnAddresses {
    Port(Vec<SocketAddr>),
    Names(NameRange),
}

impl OwnAddresses {
    fn objection(&self, target: SocketAddr) -> Option<&'static str> {
        match self {
            Self::Port(addresses) => addresses.iter().find_map(|own| objection(*own, target)),
            Self::Names(range) => {
                range.contains(target.ip()).then_some("its address is a name of this proxy")
            }
        }
    }
}

/// Turns instances into the addresses that the proxy may connect to.
#[derive(Debug)]
pub(super) struct InstanceAddresses {
    own: OwnAddresses,
    /// The instances whose address is a name.
    names: BTreeMap<String, ResolvedName>,
    errands: ErrandSender,
}

#[derive(Debug, Default)]
struct ResolvedName {
    addresses: Vec<IpAddr>,
    at: Option<Instant>,
    is_asked: bool,
}

impl InstanceAddresses {
    /// The error says why there is none. `None` while the name is being resolved.
    pub(super) fn of(
        &mut self,
        endpoint: &Endpoint,
        now: Instant,
    ) -> Option<Result<Vec<SocketAddr>, String>> {
        let unusable = |why: &str| Some(Err(format!("cannot use {endpoint}, because {why}")));
        if endpoint.port == 0 {
            return unusable("it has no port");
        }
        let host = endpoint.address.strip_circumfix('[', ']').unwrap_or(&endpoint.address);
        let ips = match host.parse() {
            Ok(ip) => vec![ip],
            Err(_) => self.resolved(host, now)?,
        };
        let (mut addresses, mut why) = (Vec::new(), "its name does not resolve");
        for address in ips.into_iter().map(|ip| SocketAddr::new(ip, endpoint.port)) {
            match self.own.objection(address) {
                Some(objection) => why = objection,
                None => addresses.push(address),
            }
        }
        if addresses.is_empty() { unusable(why) } else { Some(Ok(addresses)) }
    }

    fn resolved(&mut self, name: &str, now: Instant) -> Option<Vec<IpAddr>> {
        let known = self.names.entry(name.to_owned()).or_default();
        let is_fresh = known.at.is_some_and(|at| now < at + ADDRESSES_FRESH_FOR);
        if !is_fresh && !std::mem::replace(&mut known.is_asked, true) {
            self.errands.send(Errand::Resolve(name.to_owned())).ok();
        }
        is_fresh.then(|| known.addresses.clone())
    }

    /// A name that does not resolve loses its addresses, because it may have been a writer's.
    pub(super) fn note_resolved(&mut self, name: String, addresses: Vec<IpAddr>, now: Instant) {
        self.names
            .retain(|_, known| known.is_asked || known.at.is_some_and(|at| now < at + ADDRESSES_FRESH_FOR));
        self.names.insert(name, ResolvedName { addresses, at: Some(now), is_asked: false });
    }
}

/// Why a proxy that listens on `own` must not connect to `target`.
fn objection(own: SocketAddr, target: SocketAddr) -> Option<&'static str> {
    let (own_ip, ip) = (own.ip().to_canonical(), target.ip().to_canonical());
    if !own_ip.is_loopback() && leads_to_loopback(ip) {
        return Some("its server may trust local callers, and this proxy listens beyond loopback");
    }
    let is_own = || ip == own_ip || ip.is_unspecified() || (own_ip.is_unspecified() && is_of_this_host(ip));
    (target.port() == own.port() && is_own()).then_some("that is this proxy's own port")
}

pub(super) const fn leads_to_loopback(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback() || ip.to_canonical().is_unspecified()
}

/// Binding would not tell, because a host with floating addresses lets programs bind to any.
pub(super) fn is_of_this_host(ip: IpAddr) -> bool {
    let source = || {
        let any: IpAddr =
            if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0))?;
        // This only chooses a route.
        socket.connect((ip, 9))?;
        socket.local_addr()
    };
    ip.is_loopback() || ip.is_unspecified() || source().is_ok_and(|source| source.ip() == ip)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxy_reaches_neither_itself_nor_loopback_for_other_hosts() {
        for (own, target, is_refused) in [
            ("127.0.0.1:1", "127.0.0.1:2", false),
            ("127.0.0.1:1", "127.0.0.1:1", true),
            ("127.0.0.1:1", "0.0.0.0:1", true),
            ("192.0.2.1:1", "192.0.2.2:1", false),
            ("192.0.2.1:1", "192.0.2.1:1", true),
            ("0.0.0.0:1", "127.0.0.2:2", true),
            ("0.0.0.0:1", "0.0.0.0:2", true),
            ("[::]:1", "[::ffff:127.0.0.1]:2", true),
            ("192.0.2.1:1", "[::1]:2", true),
        ] {
            let found = objection(own.parse().unwrap(), target.parse().unwrap());
            assert_eq!(found.is_some(), is_refused, "{own} to {target}");
        }
    }
}
