//! Keeps the other users of this host out of a cluster that gossips without a key.
//!
//! Loopback is open to every local user, so the kernel is asked who owns the socket at the other end. A member that leaves
//! closes its socket, possibly before its last datagrams are read. So an address keeps its last verified owner until the
//! agent has seen it closed and has then emptied its own socket.

use crate::host::os::sock_diag::SocketDiag;
use crate::model::Instant;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// Addresses that are remembered. Only the agent's own user can add one, and any of them makes room for a new one.
const ADDRESSES_MAX: usize = 4_096;
/// The shortest time between two warnings.
const WARNING_GAP: Duration = Duration::from_secs(60);

/// What has become of an address at which the agent's user has had a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OwnSocketState {
    Open,
    /// Its last datagrams may still be queued.
    Closing,
    Gone,
}

/// Who has the socket at the destination of a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Recipient {
    OwnUserOrNobody,
    /// The address was never a member's, so it gets only join requests. They let its agent report the refusal too.
    OtherUser,
    /// Another user has taken a member's address, and must not get that member's gossip.
    Successor,
}

/// Decides which addresses belong to the agent's own user.
#[derive(Debug)]
pub(in crate::node) struct OwnUserFilter {
    owners: SocketDiag,
    own_addr: SocketAddr,
    addresses: VerifiedAddresses,
    next_warning: Instant,
}

impl OwnUserFilter {
    /// `own_addr` is that of the gossip socket. Fails if the kernel does not even report that socket.
    pub(in crate::node) fn new(own_addr: SocketAddr) -> io::Result<Self> {
        let owners = SocketDiag::open()?;
        let missing = || io::Error::other("the kernel does not list UDP sockets (module udp_diag)");
        let user = owners.of_udp(own_addr, own_addr)?.ok_or_else(missing)?;
        let addresses = VerifiedAddresses { user, states: BTreeMap::new(), has_closing: false };
        Ok(Self { owners, own_addr, addresses, next_warning: Instant::START })
    }

    /// Whether a plain datagram from `from` may be read.
    pub(in crate::node) fn accepts(&mut self, from: SocketAddr, now: Instant) -> bool {
        let owner = self.owner(from);
        let is_accepted = self.addresses.accepts(from, owner);
        if !is_accepted {
            self.warn(from, owner, now);
        }
        is_accepted
    }

    /// Who would receive a plain datagram that is sent to `to`.
    pub(in crate::node) fn recipient(&mut self, to: SocketAddr, now: Instant) -> Recipient {
        let owner = self.owner(to);
        let is_foreign = owner.is_some_and(|user| user != self.addresses.user);
        let was_own = self.addresses.note(to, owner);
        if !is_foreign {
            return Recipient::OwnUserOrNobody;
        }
        self.warn(to, owner, now);
        if was_own { Recipient::Successor } else { Recipient::OtherUser }
    }

    /// Call this when the gossip socket has no datagram left.
    pub(in crate::node) fn note_drained(&mut self) {
        self.addresses.note_drained();
    }

    fn owner(&self, addr: SocketAddr) -> Option<u32> {
        self.owners.of_udp(self.own_addr, addr).ok().flatten()
    }

    fn warn(&mut self, addr: SocketAddr, owner: Option<u32>, now: Instant) {
        if now >= self.next_warning {
            self.next_warning = now + WARNING_GAP;
            tracing::warn!(
                %addr,
                user = owner.map_or("unknown".to_owned(), |uid| uid.to_string()),
                own_user = self.addresses.user,
                advice = "give both agents the same --key-file, or start both with --allow-plaintext",
                "an agent without a key accepts gossip only from its own user"
            );
        }
    }
}

/// The addresses at which `user` has had a socket.
#[derive(Debug)]
struct VerifiedAddresses {
    user: u32,
    states: BTreeMap<SocketAddr, OwnSocketState>,
    has_closing: bool,
}

impl VerifiedAddresses {
    fn accepts(&mut self, from: SocketAddr, owner: Option<u32>) -> bool {
        if owner == Some(self.user) && !self.states.contains_key(&from) {
            if self.states.len() >= ADDRESSES_MAX {
                self.states.pop_first();
            }
            self.states.insert(from, OwnSocketState::Open);
        }
        self.note(from, owner);
        self.states.get(&from).is_some_and(|state| *state != OwnSocketState::Gone)
    }

    /// Records what the kernel has said about a known address. Returns whether the address is known.
    fn note(&mut self, addr: SocketAddr, owner: Option<u32>) -> bool {
        let Some(state) = self.states.get_mut(&addr) else { return false };
        *state = match (owner, *state) {
            (Some(user), _) if user == self.user => OwnSocketState::Open,
            (None, OwnSocketState::Open | OwnSocketState::Closing) => OwnSocketState::Closing,
            (Some(_), _) | (None, OwnSocketState::Gone) => OwnSocketState::Gone,
        };
        self.has_closing |= *state == OwnSocketState::Closing;
        true
    }

    fn note_drained(&mut self) {
        if std::mem::take(&mut self.has_closing) {
            let closing = self.states.values_mut().filter(|state| **state == OwnSocketState::Closing);
            closing.for_each(|state| *state = OwnSocketState::Gone);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const OWN: u32 = 1_000;
    const OTHER: u32 = 1_001;

    fn addresses() -> VerifiedAddresses {
        VerifiedAddresses { user: OWN, states: BTreeMap::new(), has_closing: false }
    }

    fn addr(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn last_datagrams_of_a_closed_socket_count_but_later_ones_do_not() {
        let mut addresses = addresses();
        assert!(!addresses.accepts(addr(1), None));
        assert!(addresses.accepts(addr(1), Some(OWN)));
        addresses.note_drained();
        assert!(addresses.accepts(addr(1), None) && addresses.accepts(addr(1), None));
        addresses.note_drained();
        assert!(!addresses.accepts(addr(1), None));
    }

    #[test]
    fn remembers_a_limited_number_of_addresses() {
        let mut addresses = addresses();
        assert!((0..5_000).all(|port| addresses.accepts(addr(port), Some(OWN))));
        assert_eq!(addresses.states.len(), ADDRESSES_MAX);
    }

    proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        #[test]
        fn datagram_counts_only_if_the_last_owner_that_was_seen_is_the_own_user(
            steps in prop::collection::vec((0..3_u16, prop::option::of(OWN..=OTHER), any::<bool>()), 0..40),
        ) {
            let (mut addresses, mut last) = (addresses(), BTreeMap::new());
            for (port, owner, drains) in steps {
                last.extend(owner.map(|user| (port, user)));
                let is_accepted = addresses.accepts(addr(port), owner);
                prop_assert!(!is_accepted || last.get(&port) == Some(&OWN));
                prop_assert!(is_accepted || owner != Some(OWN));
                if drains {
                    addresses.note_drained();
                }
            }
        }
    }
}
