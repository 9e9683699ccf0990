//! Address validation by cookies, and rate limits for unproven senders.
//!
//! The source address of a datagram can be forged. Before an agent sends much data to an address at which it
//! knows no member, or accepts an epoch at that address, it sends a cookie there. The cookie is smaller than
//! the datagram that caused it. The agent continues when the cookie comes back, as in QUIC's Retry (RFC 9000,
//! section 8.1) and in DTLS. Cookies are computed from a secret and the address, so nothing is stored about
//! senders that do not answer. Every table here is bounded.
//!
//! A cookie is required before an agent accepts another node's epoch at an unknown address, before it gives
//! up a name to a rival, and before it answers questions of non-members. The member that let a node in counts
//! its address as verified. In sealed clusters a question names its receiver; otherwise a recorded one could
//! be sent to every other member in the sender's name.

use crate::core::bucket::{Bucket, Rate};
use crate::core::members::swim::Peers;
use crate::model::Instant;
use crate::wire::frame::SwimFrame;
use crate::wire::seal::CookieKey;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// A cookie is valid in the time span in which it was made and in the next one.
const SPAN: Duration = Duration::from_secs(10);
/// A time span that no clock reaches, for the tokens of join requests.
const JOIN_TOKENS: u64 = u64::MAX;
/// How long an address counts as proven.
const PROVEN_FOR: Duration = Duration::from_secs(60);
/// Proven addresses that are remembered.
const PROVEN_MAX: usize = 1_024;
/// Recent destinations that are remembered. Only their challenges are answered.
const CONTACTS_MAX: usize = 1_024;
/// Members that admitted this agent and are remembered. It needs them only until it has probed some.
const ADMITTED_BY_MAX: usize = 16;
/// Sources whose requests are counted.
const SOURCES_MAX: usize = 1_024;
/// Rate limit for the requests of one source.
const REQUESTS: Rate = Rate { at_once: 400.0, per_s: 200.0 };
/// Rate limit for the requests of all proven addresses of a host together. It is enough for all agents that
/// start on one host, and low enough to cost next to nothing.
const REQUESTS_OF_PROVEN: Rate = Rate { at_once: 8_000.0, per_s: 2_000.0 };

/// Why a message is not processed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProofRefusal {
    /// Its sender asks too often.
    OverRate,
    /// Send the cookie to the address. The sender repeats its message when it has returned the cookie.
    Unproven { addr: SocketAddr, cookie: u64 },
}

/// Decides whose messages are processed.
pub(crate) struct Proofs {
    cookies: CookieKey,
    proven: BTreeMap<SocketAddr, Instant>,
    proven_order: VecDeque<(SocketAddr, Instant)>,
    contacts: VecDeque<SocketAddr>,
    admitted_by: VecDeque<SocketAddr>,
    sources: BTreeMap<RateKey, Bucket>,
    sources_order: VecDeque<RateKey>,
    /// Challenges that were sent.
    challenges: u64,
}

/// Whose requests are counted together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RateKey {
    /// All unproven addresses of a host.
    Host(IpAddr),
    /// All proven addresses of a host.
    ProvenHost(IpAddr),
    /// A single proven address. Fifty agents that start on one host are counted separately.
    Proven(SocketAddr),
}

impl RateKey {
    const fn rate(self) -> Rate {
        match self {
            Self::Host(_) | Self::Proven(_) => REQUESTS,
            Self::ProvenHost(_) => REQUESTS_OF_PROVEN,
        }
    }
}

/// The host at `addr`, regardless of the port: an IPv4 address, or the IPv6 network that a host is given.
fn host(addr: SocketAddr) -> IpAddr {
    match addr.ip() {
        IpAddr::V4(ip) => IpAddr::V4(ip),
        IpAddr::V6(ip) => IpAddr::V6((u128::from(ip) >> 64 << 64).into()),
    }
}

impl Proofs {
    pub(crate) fn new(secret: &[u8; 32]) -> Self {
        Self {
            cookies: CookieKey::new(secret),
            proven: BTreeMap::new(),
            proven_order: VecDeque::new(),
            contacts: VecDeque::new(),
            admitted_by: VecDeque::new(),
            sources: BTreeMap::new(),
            sources_order: VecDeque::new(),
            challenges: 0,
        }
    }

    pub(crate) const fn challenges(&self) -> u64 {
        self.challenges
    }

    /// Whether a live member is known at `addr`, or the address was proven to this agent. A member has proven
    /// its address to the agent that admitted it.
    pub(crate) fn is_vouched_for(&self, addr: SocketAddr, peers: &Peers, now: Instant) -> bool {
        peers.is_live_at(addr) || self.is_proven(addr, now)
    }

    /// Requires that `addr` was proven to this agent itself.
    pub(crate) fn require(&mut self, addr: SocketAddr, now: Instant) -> Result<(), ProofRefusal> {
        if self.is_proven(addr, now) {
            return Ok(());
        }
        Err(ProofRefusal::Unproven { addr, cookie: self.cookie(addr, now) })
    }

    /// Counts a request against the rate limits of its sender.
    pub(crate) fn count_request(&mut self, from: SocketAddr, now: Instant) -> Result<(), ProofRefusal> {
        if self.admits(from, now) { Ok(()) } else { Err(ProofRefusal::OverRate) }
    }

    /// A SWIM frame must come from a member at its known address, or from an address that is vouched for. Otherwise foca
    /// would accept any name at any address as a member.
    pub(crate) fn handle_swim(
        &mut self,
        from: SocketAddr,
        swim: &SwimFrame,
        peers: &Peers,
        now: Instant,
    ) -> Result<(), ProofRefusal> {
        let addr = swim.from_addr.unwrap_or(from);
        let is_known = peers.get(swim.from).is_some_and(|peer| peer.addr == addr) || peers.is_live_at(addr);
        if is_known { Ok(()) } else { self.require(addr, now) }
    }

    /// A repair request of a few bytes can ask for whole pages. A live member needs no further proof, unless the request
    /// `may_be_replayed`: a recorded one that names no receiver may have been meant for another agent.
    pub(crate) fn handle_ask(
        &mut self,
        from: SocketAddr,
        may_be_replayed: bool,
        peers: &Peers,
        now: Instant,
    ) -> Result<(), ProofRefusal> {
        if peers.is_live_at(from) && !may_be_replayed {
            return Ok(());
        }
        self.count_request(from, now)?;
        self.require(from, now)
    }

    /// Handles a returned cookie. Returns whether it was sent to `from`, or to the address that the sender gives as its own.
    pub(crate) fn handle_echo(
        &mut self,
        from: SocketAddr,
        cookie: u64,
        own: SocketAddr,
        now: Instant,
    ) -> bool {
        self.show(from, cookie, now) || (own != from && self.show(own, cookie, now))
    }

    fn span(now: Instant) -> u64 {
        now.as_nanos() / u64::try_from(SPAN.as_nanos()).unwrap_or(u64::MAX)
    }

    /// The cookie that proves that an agent receives at `addr`.
    fn cookie(&mut self, addr: SocketAddr, now: Instant) -> u64 {
        self.challenges += 1;
        self.cookies.cookie(addr, Self::span(now))
    }

    /// The token of a join request to `addr`. Only the agent at that address learns it.
    pub(crate) fn join_token(&self, addr: SocketAddr) -> u64 {
        self.cookies.cookie(addr, JOIN_TOKENS)
    }

    /// Notes that a join request to `addr` was accepted, if the answer has its token.
    pub(crate) fn note_admission(&mut self, addr: SocketAddr, token: Option<u64>) {
        if token == Some(self.join_token(addr)) && !self.was_admitted_by(addr) {
            self.admitted_by.truncate(ADMITTED_BY_MAX - 1);
            self.admitted_by.push_front(addr);
        }
    }

    /// Whether an agent has received a join request at `addr`. A token does not expire, so unlike [`Self::is_proven`] this
    /// says nothing about the sender of a later datagram.
    pub(crate) fn was_admitted_by(&self, addr: SocketAddr) -> bool {
        self.admitted_by.contains(&addr)
    }

    /// Handles a cookie that came back from `addr`. Returns whether it is valid for that address.
    fn show(&mut self, addr: SocketAddr, cookie: u64, now: Instant) -> bool {
        let span = Self::span(now);
        let good = [span, span.saturating_sub(1)].iter().any(|s| self.cookies.cookie(addr, *s) == cookie);
        if good {
            self.proven_order.push_back((addr, now));
            self.proven.insert(addr, now);
            while self.proven.len() > PROVEN_MAX || self.proven_order.len() > 2 * PROVEN_MAX {
                let Some((oldest, at)) = self.proven_order.pop_front() else { break };
                if self.proven.get(&oldest) == Some(&at) {
                    self.proven.remove(&oldest);
                }
            }
        }
        good
    }

    pub(crate) fn is_proven(&self, addr: SocketAddr, now: Instant) -> bool {
        self.proven.get(&addr).is_some_and(|at| now.since(*at) < PROVEN_FOR)
    }

    /// Notes that a datagram is sent to `addr`.
    pub(crate) fn note_contact(&mut self, addr: SocketAddr) {
        if self.contacts.back() == Some(&addr) {
            return;
        }
        if self.contacts.len() >= CONTACTS_MAX {
            self.contacts.pop_front();
        }
        self.contacts.push_back(addr);
    }

    /// Whether a challenge from `addr` can be the answer to a datagram of this agent. Answering any other
    /// challenge would prove this agent's address for a request that it never sent.
    pub(crate) fn is_contact(&self, addr: SocketAddr) -> bool {
        self.contacts.contains(&addr)
    }

    /// Counts a request from `addr`. Returns whether it is within the rate limits.
    fn admits(&mut self, addr: SocketAddr, now: Instant) -> bool {
        if self.is_proven(addr, now) {
            self.take(RateKey::Proven(addr), now) && self.take(RateKey::ProvenHost(host(addr)), now)
        } else {
            self.take(RateKey::Host(host(addr)), now)
        }
    }

    fn take(&mut self, source: RateKey, now: Instant) -> bool {
        if !self.sources.contains_key(&source) {
            if self.sources.len() >= SOURCES_MAX
                && let Some(oldest) = self.sources_order.pop_front()
            {
                self.sources.remove(&oldest);
            }
            self.sources_order.push_back(source);
        }
        self.sources.entry(source).or_insert(Bucket::new(source.rate(), now)).take(source.rate(), now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(n: u32) -> SocketAddr {
        SocketAddr::new(IpAddr::V4(n.into()), 7_946)
    }

    #[test]
    fn cookie_proves_one_address_for_a_limited_time() {
        let mut proofs = Proofs::new(&[1; 32]);
        let now = Instant::START + Duration::from_secs(100);
        let cookie = proofs.cookie(addr(1), now);
        assert!(!proofs.show(addr(2), cookie, now));
        assert!(!proofs.is_proven(addr(1), now));
        assert!(!proofs.show(addr(1), cookie, now + 3 * SPAN));
        assert!(proofs.show(addr(1), cookie, now + SPAN));
        assert!(proofs.is_proven(addr(1), now + SPAN));
        assert!(!proofs.is_proven(addr(1), now + SPAN + PROVEN_FOR));
        assert!(!Proofs::new(&[2; 32]).show(addr(1), cookie, now));
    }

    #[test]
    fn limits_the_rate_of_each_source_separately() {
        let mut proofs = Proofs::new(&[1; 32]);
        let now = Instant::START;
        let admitted = (0..10_000).filter(|_| proofs.admits(addr(1), now)).count();
        assert_eq!(admitted, REQUESTS.at_once as usize);
        assert!(proofs.admits(addr(2), now));
        assert!(proofs.admits(addr(1), now + Duration::from_secs(1)));
    }

    #[test]
    fn counts_each_proven_address_separately() {
        let mut proofs = Proofs::new(&[1; 32]);
        let now = Instant::START + Duration::from_secs(100);
        let at = |port| SocketAddr::new(addr(1).ip(), port);
        while proofs.admits(at(1), now) {}
        assert!(!proofs.admits(at(2), now), "its host has used up what it may");
        let cookie = proofs.cookie(at(2), now);
        assert!(proofs.show(at(2), cookie, now));
        let admitted = (0..10_000).filter(|_| proofs.admits(at(2), now)).count();
        assert_eq!(admitted, REQUESTS.at_once as usize);
        assert!(!proofs.admits(at(3), now));
    }

    #[test]
    fn more_proven_addresses_do_not_raise_the_limit_of_a_host() {
        let mut proofs = Proofs::new(&[1; 32]);
        let now = Instant::START + Duration::from_secs(100);
        let mut admitted = 0;
        for port in 1..200 {
            let at = SocketAddr::new(addr(1).ip(), port);
            let cookie = proofs.cookie(at, now);
            assert!(proofs.show(at, cookie, now));
            admitted += (0..1_000).filter(|_| proofs.admits(at, now)).count();
        }
        assert_eq!(admitted, REQUESTS_OF_PROVEN.at_once as usize);
    }

    #[test]
    fn tables_of_proofs_are_bounded() {
        let mut proofs = Proofs::new(&[1; 32]);
        let now = Instant::START;
        for n in 0..10_000 {
            let cookie = proofs.cookie(addr(n), now);
            assert!(proofs.show(addr(n), cookie, now) && proofs.show(addr(n), cookie, now));
            proofs.note_contact(addr(n));
            proofs.admits(addr(n), now);
        }
        assert!(proofs.proven.len() <= PROVEN_MAX && proofs.proven_order.len() <= 2 * PROVEN_MAX);
        assert!(proofs.sources.len() <= SOURCES_MAX && proofs.sources_order.len() <= SOURCES_MAX);
        assert_eq!(proofs.contacts.len(), CONTACTS_MAX);
        assert!(proofs.is_proven(addr(9_999), now) && !proofs.is_proven(addr(1), now));
    }

    #[test]
    fn remembers_the_latest_admissions_with_the_right_token() {
        let mut proofs = Proofs::new(&[1; 32]);
        for n in 0..100 {
            proofs.note_admission(addr(n), Some(proofs.join_token(addr(n))));
        }
        proofs.note_admission(addr(100), None);
        proofs.note_admission(addr(101), Some(proofs.join_token(addr(1))));
        assert!((0..102).filter(|n| proofs.was_admitted_by(addr(*n))).eq(84..100));
    }
}
