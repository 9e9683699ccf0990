//! Senders whose datagrams were dropped, by address and reason, for troubleshooting.

use crate::model::{Instant, NodeName};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Pairs of address and reason that are remembered.
const SENDERS_MAX: usize = 64;

/// A sender whose datagrams are dropped, or a node that uses the name of another one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownSender {
    /// The source address, which can be forged.
    pub addr: SocketAddr,
    /// The reason: the word of a [`Dropped`](crate::wire::Dropped), or `name_taken`.
    pub why: &'static str,
    /// The contested name, if that is the reason.
    pub name: Option<NodeName>,
    /// How often this happened.
    pub count: u64,
    /// When it last happened.
    pub at: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct UnknownSenders {
    known: BTreeMap<(SocketAddr, &'static str), UnknownSender>,
}

impl UnknownSenders {
    pub(crate) fn note(
        &mut self,
        addr: SocketAddr,
        why: &'static str,
        name: Option<&NodeName>,
        now: Instant,
    ) {
        if let Some(known) = self.known.get_mut(&(addr, why)) {
            known.count += 1;
            known.at = now;
            return;
        }
        // A port scan must not displace the hosts whose configuration is wrong.
        if self.known.len() >= SENDERS_MAX
            && let Some(oldest) =
                self.known.iter().min_by_key(|(_, s)| (s.why != "malformed", s.at)).map(|(key, _)| *key)
        {
            self.known.remove(&oldest);
        }
        let sender = UnknownSender { addr, why, name: name.cloned(), count: 1, at: now };
        self.known.insert((addr, why), sender);
    }

    /// All senders, ordered by address.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &UnknownSender> {
        self.known.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn remembers_64_senders_and_forgets_the_longest_silent_one() {
        let mut senders = UnknownSenders::default();
        let addr = |n: u16| SocketAddr::from(([10, 0, 0, 1], n));
        for n in 1..1_000 {
            senders.note(addr(n), "forged", None, Instant::START + Duration::from_secs(u64::from(n)));
            senders.note(addr(1), "forged", None, Instant::START + Duration::from_secs(u64::from(n)));
        }
        assert_eq!(senders.known.len(), SENDERS_MAX);
        let first = senders.iter().next().expect("is there");
        assert_eq!((first.addr, first.count), (addr(1), 1_000));
    }
}
