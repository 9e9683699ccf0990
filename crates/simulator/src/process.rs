//! The interface between the engine and the programs that run on simulated hosts.
//!
//! [`core::Agent`](crate::core::Agent) is the program that ships. [`StockFoca`] is the library alone, for
//! comparison. The tests of the engine use smaller programs.

use super::linked::Linked;
use crate::core::callers::CallerTable;
use crate::core::{Agent, Event, Membership, Outgoing, StockFoca, StockId};
use crate::model::{Entry, EntryKey, Generation, Instant, Member, NodeKey, Version};
use std::net::SocketAddr;

/// A state machine without sockets, clocks or threads. All times are on the process's own clock, which reads
/// zero when the process starts.
pub(crate) trait SimProcess {
    fn handle_datagram(&mut self, from: SocketAddr, bytes: &[u8], now: Instant);
    fn handle_timeout(&mut self, now: Instant);
    fn handle_unreachable(&mut self, addr: SocketAddr, now: Instant);
    fn poll_datagram(&mut self) -> Option<Outgoing>;
    fn poll_event(&mut self) -> Option<Event>;
    fn poll_timeout(&self) -> Option<(Instant, &'static str)>;

    /// Does the process send, receive and run timers in loops that do not wait for each other?
    fn has_many_loops(&self) -> bool {
        false
    }

    /// When the next task is due that separate threads would do while the loops are blocked.
    fn poll_timeout_aside(&self) -> Option<(Instant, &'static str)> {
        None
    }

    /// Runs the tasks that are due according to [`Self::poll_timeout_aside`].
    fn handle_timeout_aside(&mut self, _now: Instant) {}
}

/// The program on a host.
pub(crate) enum HostProgram {
    /// The agent, its links with other clusters if it has any, and its callers if it records them.
    Shoal(Box<Agent>, Option<Box<Linked>>, Option<Box<CallerTable>>),
    /// The foca library alone, for comparison.
    Foca(Box<StockFoca>),
}

impl HostProgram {
    /// The agent; `None` for foca alone.
    pub(crate) fn agent(&self) -> Option<&Agent> {
        match self {
            Self::Shoal(agent, ..) => Some(agent),
            Self::Foca(_) => None,
        }
    }

    pub(crate) fn agent_mut(&mut self) -> Option<&mut Agent> {
        match self {
            Self::Shoal(agent, ..) => Some(agent),
            Self::Foca(_) => None,
        }
    }

    /// Its links with other clusters, if it has any.
    pub(crate) fn linked_mut(&mut self) -> Option<&mut Linked> {
        match self {
            Self::Shoal(_, linked, _) => linked.as_deref_mut(),
            Self::Foca(_) => None,
        }
    }

    /// The state of a node that runs foca alone; `None` for an agent.
    pub(crate) fn stock_id(&self) -> Option<StockId> {
        match self {
            Self::Shoal(..) => None,
            Self::Foca(stock) => Some(stock.id()),
        }
    }

    pub(crate) fn key(&self) -> NodeKey {
        match self {
            Self::Shoal(agent, ..) => agent.identity().name.key(),
            Self::Foca(stock) => stock.key(),
        }
    }

    pub(crate) fn generation(&self) -> Generation {
        match self {
            Self::Shoal(agent, ..) => agent.identity().generation,
            Self::Foca(stock) => stock.generation(),
        }
    }

    pub(crate) fn members(&self) -> Box<dyn Iterator<Item = Member> + '_> {
        match self {
            Self::Shoal(agent, ..) => Box::new(agent.members()),
            Self::Foca(stock) => Box::new(stock.members().cloned()),
        }
    }

    pub(crate) fn member(&self, key: NodeKey) -> Option<Member> {
        match self {
            Self::Shoal(agent, ..) => agent.member(key),
            Self::Foca(stock) => stock.member(key).cloned(),
        }
    }

    pub(crate) fn entry(&self, owner: NodeKey, key: &EntryKey) -> Option<(Generation, Version, Entry)> {
        self.agent()?.entry(owner, key)
    }

    pub(crate) fn entry_keys(&self, owner: NodeKey) -> impl Iterator<Item = EntryKey> + '_ {
        self.agent().into_iter().flat_map(move |agent| agent.entry_keys(owner))
    }

    /// How often it has renewed its identity.
    pub(crate) fn renewals(&self) -> u64 {
        match self {
            Self::Shoal(agent, ..) => agent.renewals(),
            Self::Foca(stock) => stock.renewals(),
        }
    }

    /// Updates that wait to be spread, and their limit.
    pub(crate) fn queue(&self) -> (usize, usize) {
        match self {
            Self::Shoal(agent, ..) => (agent.rumours_waiting(), agent.config().max_rumours),
            Self::Foca(stock) => (stock.updates_waiting(), usize::MAX),
        }
    }

    pub(crate) fn join(&mut self, addrs: &[SocketAddr], now: Instant) {
        match self {
            Self::Shoal(agent, ..) => agent.join(addrs, now),
            Self::Foca(stock) => stock.join(addrs, now),
        }
    }

    pub(crate) fn leave(&mut self, now: Instant) {
        match self {
            Self::Shoal(agent, linked, _) => {
                agent.leave(now);
                if let Some(linked) = linked {
                    linked.leave(now);
                }
            }
            Self::Foca(stock) => stock.leave(now),
        }
    }

    /// Ends for a restart. Foca alone cannot announce one.
    pub(crate) fn announce_restart(&mut self, now: Instant) {
        if let Self::Shoal(agent, ..) = self {
            agent.announce_restart(now);
        }
    }
}

impl SimProcess for HostProgram {
    fn handle_datagram(&mut self, from: SocketAddr, bytes: &[u8], now: Instant) {
        match self {
            Self::Shoal(agent, linked, callers) => {
                let is_of_link = linked.as_mut().is_some_and(|it| it.handle_datagram(from, bytes, now));
                if !is_of_link {
                    agent.handle_datagram(from, bytes, now);
                    agent.switch_keys(now);
                    agent.callers(now).respond(callers.as_deref(), |_| Default::default());
                }
            }
            Self::Foca(stock) => stock.handle_datagram(bytes, now),
        }
    }
    fn handle_timeout(&mut self, now: Instant) {
        match self {
            Self::Shoal(agent, linked, _) => {
                agent.handle_timeout(now);
                if let Some(linked) = linked {
                    linked.handle_timeout(now);
                }
            }
            Self::Foca(stock) => stock.handle_timeout(now),
        }
    }
    fn handle_unreachable(&mut self, addr: SocketAddr, now: Instant) {
        match self {
            Self::Shoal(agent, linked, _) => {
                agent.handle_unreachable(addr, now);
                if let Some(linked) = linked {
                    linked.handle_unreachable(addr, now);
                }
            }
            Self::Foca(_) => {}
        }
    }
    fn poll_datagram(&mut self) -> Option<Outgoing> {
        match self {
            Self::Shoal(agent, linked, _) => {
                agent.poll_datagram().or_else(|| linked.as_mut()?.poll_datagram())
            }
            Self::Foca(stock) => stock.poll_datagram(),
        }
    }
    fn poll_event(&mut self) -> Option<Event> {
        match self {
            Self::Shoal(agent, linked, _) => {
                let Some(linked) = linked else { return agent.poll_event() };
                let event = match agent.poll_event() {
                    Some(event) => event,
                    // The links run after all events of an input, and write entries themselves.
                    None => linked.run(agent).then(|| agent.poll_event())??,
                };
                linked.note(agent, &event);
                Some(event)
            }
            Self::Foca(stock) => stock.poll_event(),
        }
    }
    fn poll_timeout(&self) -> Option<(Instant, &'static str)> {
        match self {
            Self::Shoal(agent, linked, _) => {
                let links = linked.as_ref().and_then(|it| it.poll_timeout()).map(|at| (at, "links"));
                agent.poll_timeout().into_iter().chain(links).min()
            }
            Self::Foca(stock) => stock.poll_timeout(),
        }
    }
    fn has_many_loops(&self) -> bool {
        self.agent().is_some_and(|agent| agent.config().membership() != Membership::Shoal)
    }
    fn poll_timeout_aside(&self) -> Option<(Instant, &'static str)> {
        self.agent().and_then(Agent::poll_timeout_aside)
    }
    fn handle_timeout_aside(&mut self, now: Instant) {
        if let Some(agent) = self.agent_mut() {
            agent.handle_timeout_aside(now);
        }
    }
}
