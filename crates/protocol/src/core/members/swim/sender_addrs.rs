//! Addresses of the members that the current input names. Foca does not carry addresses.

use crate::model::NodeKey;
use std::net::SocketAddr;

/// Cleared after each input, which names only a few members. The allocation is kept.
#[derive(Debug, Default)]
pub(super) struct SenderAddrs {
    addrs: Vec<(NodeKey, SocketAddr)>,
}

impl SenderAddrs {
    pub(super) fn insert(&mut self, key: NodeKey, addr: SocketAddr) {
        match self.addrs.iter_mut().find(|(other, _)| *other == key) {
            Some((_, known)) => *known = addr,
            None => self.addrs.push((key, addr)),
        }
    }

    pub(super) fn get(&self, key: NodeKey) -> Option<SocketAddr> {
        self.addrs.iter().find(|(other, _)| *other == key).map(|(_, addr)| *addr)
    }

    pub(super) fn clear(&mut self) {
        self.addrs.clear();
    }
}
