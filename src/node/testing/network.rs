//! The network between nodes of one process.

use crate::node::Interference;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

/// Which nodes can reach each other, and which are paused. Nodes have numbers. [`Access`] connects one of them.
#[derive(Debug, Default)]
pub struct Network {
    state: Mutex<State>,
    resumed: Condvar,
}

#[derive(Debug)]
struct State {
    numbers: BTreeMap<SocketAddr, usize>,
    /// The side of each node. Missing ones are on side 0.
    sides: Vec<usize>,
    paused: BTreeMap<usize, bool>,
    /// How often each node was resumed.
    resumptions: BTreeMap<usize, u64>,
    killed: BTreeMap<usize, bool>,
    loss: f64,
    rng: SmallRng,
}

impl Default for State {
    fn default() -> Self {
        let (numbers, paused) = (BTreeMap::new(), BTreeMap::new());
        Self {
            numbers,
            sides: Vec::new(),
            paused,
            resumptions: BTreeMap::new(),
            killed: BTreeMap::new(),
            loss: 0.0,
            rng: SmallRng::seed_from_u64(1),
        }
    }
}

impl State {
    fn is_cut(&self, from: usize, to: usize) -> bool {
        let side = |number: usize| self.sides.get(number).copied().unwrap_or_default();
        side(from) != side(to)
    }
}

impl Network {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the gossip address of a node. Datagrams to unknown addresses always arrive.
    pub fn set_address(&self, number: usize, addr: SocketAddr) {
        let mut state = self.state();
        state.numbers.retain(|_, known| *known != number);
        state.numbers.insert(addr, number);
    }

    /// Splits the network. `sides` has the side of each node; nodes on the same side reach each other.
    pub fn cut(&self, sides: Vec<usize>) {
        self.state().sides = sides;
    }

    /// Whether the network is split between these nodes.
    pub fn is_cut(&self, from: usize, to: usize) -> bool {
        self.state().is_cut(from, to)
    }

    /// The number of the node with this gossip address.
    pub fn number_of(&self, addr: SocketAddr) -> Option<usize> {
        self.state().numbers.get(&addr).copied()
    }

    /// Whether both nodes exist, neither is killed, and the network is not split between them.
    pub fn is_reachable(&self, from: usize, to: usize) -> bool {
        let state = self.state();
        let runs = |number| {
            state.numbers.values().any(|known| *known == number) && state.killed.get(&number) != Some(&true)
        };
        runs(from) && runs(to) && !state.is_cut(from, to)
    }

    pub fn set_killed(&self, number: usize, is_killed: bool) {
        self.state().killed.insert(number, is_killed);
    }

    /// Loses this share of all datagrams between nodes, from 0 to 1.
    pub fn set_loss(&self, share: f64) {
        self.state().loss = share.clamp(0.0, 1.0);
    }

    /// Pauses or resumes a node.
    pub fn set_paused(&self, number: usize, is_paused: bool) {
        let mut state = self.state();
        state.paused.insert(number, is_paused);
        *state.resumptions.entry(number).or_default() += u64::from(!is_paused);
        self.resumed.notify_all();
    }

    /// Whether a node is paused.
    pub fn is_paused(&self, number: usize) -> bool {
        self.state().paused.get(&number) == Some(&true)
    }

    /// Pauses a node, and returns a function that blocks until this pause is over, even if the next has begun by then.
    pub fn begin_pause(self: &Arc<Self>, number: usize) -> impl FnOnce() + use<> {
        self.set_paused(number, true);
        let (network, before) = (Arc::clone(self), self.state().resumptions[&number]);
        move || {
            drop(network.resumed.wait_while(network.state(), |state| state.resumptions[&number] == before))
        }
    }

    /// Blocks this thread as long as the node is paused.
    pub fn wait_for(&self, number: usize) {
        let is_paused = |state: &mut State| state.paused.get(&number) == Some(&true);
        // Blocking this thread is the purpose: nothing else may run on it during the pause.
        drop(self.resumed.wait_while(self.state(), is_paused).unwrap_or_else(PoisonError::into_inner));
    }
}

/// Connects one node to a [`Network`].
#[derive(Debug)]
pub struct Access {
    network: Arc<Network>,
    number: usize,
}

impl Access {
    /// Creates the access of the node with this number.
    pub const fn new(network: Arc<Network>, number: usize) -> Self {
        Self { network, number }
    }
}

impl Interference for Access {
    fn lets_out(&self, to: SocketAddr, _bytes: usize) -> bool {
        let mut state = self.network.state();
        let Some(there) = state.numbers.get(&to).copied() else { return true };
        let loss = state.loss;
        !state.is_cut(self.number, there) && (loss == 0.0 || state.rng.random::<f64>() >= loss)
    }

    fn lets_connect(&self, member: SocketAddr) -> bool {
        self.network.number_of(member).is_none_or(|there| !self.network.is_cut(self.number, there))
    }

    fn stand_still(&self) {
        self.network.wait_for(self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delivers_datagrams_within_a_side_and_to_unknown_addresses() {
        let network = Arc::new(Network::default());
        let addr = |n: u16| SocketAddr::from(([127, 0, 0, 1], n));
        for number in 0..5 {
            network.set_address(number, addr(number as u16));
        }
        let access = Access::new(Arc::clone(&network), 0);
        assert!(access.lets_out(addr(1), 100) && access.lets_out(addr(99), 100));
        network.cut(vec![0, 1, 0, 1, 0]);
        assert!(!access.lets_out(addr(1), 100) && access.lets_out(addr(2), 100));
        assert!(
            !access.lets_connect(addr(1)) && access.lets_connect(addr(2)) && access.lets_connect(addr(99))
        );
        assert!(network.is_cut(1, 0) && !network.is_cut(1, 3));
        network.set_loss(1.0);
        assert!(!access.lets_out(addr(2), 100) && access.lets_out(addr(99), 100));
    }

    #[test]
    fn paused_node_can_be_resumed() {
        let network = Arc::new(Network::default());
        network.set_paused(1, true);
        let (done, ended) = std::sync::mpsc::channel();
        let access = Access::new(Arc::clone(&network), 1);
        let thread = std::thread::spawn(move || {
            access.stand_still();
            done.send(()).ok();
        });
        assert!(ended.try_recv().is_err());
        network.set_paused(1, false);
        ended.recv().expect("the node continues");
        thread.join().expect("ends");
    }
}
