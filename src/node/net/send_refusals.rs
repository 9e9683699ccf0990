//! Remembers the addresses to which this host's own kernel refuses to send.
//!
//! To the protocol such a datagram is just lost, and the members at the other end look failed. Only the error of the system
//! call shows that the cause is on this host: `EPERM` from a packet filter, and others from the routing table.

use crate::model::{Instant, RefusedSend};
use nix::errno::Errno;
use socket2::{Domain, Socket, Type};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// Addresses that are remembered. One diagnostic sends to 16.
const ADDRESSES_MAX: usize = 64;
/// How long a refusal counts without another send. Join addresses are asked more often.
const COUNTS_FOR: Duration = Duration::from_secs(30);
/// The least time between two warnings.
const WARN_EVERY: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(in crate::node) struct SendRefusals {
    /// The error of the last send to each address, and its time.
    refused: BTreeMap<SocketAddr, (Errno, Instant)>,
    warned_at: Option<Instant>,
}

impl SendRefusals {
    /// Notes the result of a send.
    pub(in crate::node) fn note(&mut self, to: SocketAddr, error: Option<&io::Error>, now: Instant) {
        let Some(error) = error else {
            self.refused.remove(&to);
            return;
        };
        let errno = Errno::from_raw(error.raw_os_error().unwrap_or_default());
        // A route of the type `blackhole` causes `EINVAL`, and one of the type `prohibit` causes `EACCES`.
        if !matches!(
            errno,
            Errno::EPERM | Errno::EACCES | Errno::EINVAL | Errno::ENETUNREACH | Errno::EHOSTUNREACH
        ) {
            return;
        }
        self.refused.insert(to, (errno, now));
        if self.refused.len() > ADDRESSES_MAX {
            let oldest = self.refused.iter().min_by_key(|(_, (_, at))| *at).map(|(addr, _)| *addr);
            oldest.and_then(|addr| self.refused.remove(&addr));
        }
        // Addresses without a route are normal in the address book of a host that has moved.
        if errno == Errno::EPERM && self.warned_at.is_none_or(|at| now.since(at) >= WARN_EVERY) {
            self.warned_at = Some(now);
            tracing::warn!(%to, %error, "cannot send gossip: this host's own firewall refuses outgoing UDP");
        }
    }

    pub(in crate::node) fn facts(&self, now: Instant) -> Vec<RefusedSend> {
        let recent = self.refused.iter().filter(|(_, (_, at))| now.since(*at) < COUNTS_FOR);
        // A route of the type `unreachable` causes `EHOSTUNREACH`, but so does the ICMP error for an earlier datagram.
        let recent = recent.filter(|(addr, (errno, _))| *errno != Errno::EHOSTUNREACH || lacks_route(**addr));
        let fact = |(addr, (errno, _)): (&SocketAddr, &(Errno, Instant))| RefusedSend {
            address: addr.to_string(),
            error: errno.desc().to_lowercase(),
            by_firewall: *errno == Errno::EPERM,
        };
        recent.map(fact).collect()
    }
}

/// Asks the routing table. Connecting a UDP socket sends nothing.
fn lacks_route(to: SocketAddr) -> bool {
    let socket = Socket::new(Domain::for_address(to), Type::DGRAM, None);
    socket.is_ok_and(|socket| socket.connect(&to.into()).is_err())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_last_64_refusals_until_a_send_succeeds() {
        let (mut refusals, addr) = (SendRefusals::default(), |n: u16| SocketAddr::from(([10, 0, 0, 1], n)));
        let at = |n: u16| Instant::START + Duration::from_millis(n.into());
        (0..1_000).for_each(|n| refusals.note(addr(n), Some(&Errno::EPERM.into()), at(n)));
        refusals.note(addr(999), None, at(1_000));
        refusals.note(addr(1), Some(&Errno::EAGAIN.into()), at(1_000));
        let facts = refusals.facts(at(1_000));
        assert!(facts.iter().map(|it| it.address.clone()).eq((936..999).map(|n| addr(n).to_string())));
        assert_eq!((facts[0].error.as_str(), facts[0].by_firewall), ("operation not permitted", true));
        assert_eq!(refusals.facts(at(1_000) + COUNTS_FOR), []);
    }

    #[test]
    fn unreachable_host_with_a_route_is_no_refusal() {
        let mut refusals = SendRefusals::default();
        refusals.note(([127, 0, 0, 1], 7946).into(), Some(&Errno::EHOSTUNREACH.into()), Instant::START);
        assert_eq!(refusals.facts(Instant::START), []);
    }
}
