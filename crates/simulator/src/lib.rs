//! A deterministic simulator for whole clusters: virtual time, a network with faults, many agents, and an
//! oracle that checks every step.
//!
//! The simulator runs the same [`core::Agent`] that ships. It supplies everything that a
//! host gives an agent: time, sockets, a disk, an operator. It never reads a clock, a file or the system's
//! randomness, so the same seed always gives the same run, bit for bit. [`World::trace_hash`] proves it.
//!
//! This crate is internal to Shoal and has no stable API. Only the calls that this page names keep working in later
//! versions. Scenario files and `shoal simulate` are the stable way to run it.
//!
//! ```text
//!   scenario, swarm      nodes, timeline and expectations; swarm draws them from a seed
//!        |
//!      world             hosts with disks and operators; faults; load
//!        |     \
//!      engine   oracle   virtual time and sockets  |  invariants, expected state, figures
//!        |
//!      network           latency, loss, partitions
//! ```
//!
//! # Design
//!
//! - *Randomness*: each part draws from a stream of its own, so one more draw in one part changes nothing in
//!   another.
//! - *Faults* are of three kinds. The network loses, delays, duplicates, reorders and cuts. Hosts crash, lose
//!   or swap disks, move and step their clocks, and their processes are paused, blocked, starved or slow.
//!   Unknown senders send noise, damaged and replayed datagrams, and those of another cluster.
//! - *The oracle* learns what agents report, event by event. What must never happen ends the run at once,
//!   with seed, time, node and the command that replays it. An ERROR in the core's log counts as that.
//! - *The judge* knows which program answers where. Agents can agree on something wrong, so it compares what they give
//!   out with that. [`World::judge_answers`] adds it to a run.
//! - *A wrong failure verdict* is counted in several senses: about a process that existed; about one that
//!   could be reached for a while; about one that no fault ever named; and the last one by an observer that
//!   no fault named either. The last two are FP and FP- of the Lifeguard paper.
//! - *Figures* have stable names in one list. One that does not apply is missing, and one that was never
//!   reached is infinite, so no upper bound holds for it.
//! - *Settled starts* spare the time in which a cluster forms. Agents share what all of them know in
//!   persistent maps, which are copied where they start to differ. Beyond 2,048 members each foca starts with
//!   a random share, because loading n members costs it n²/2 comparisons. Every member is still probed once
//!   an interval on average.
//! - *Validation*: `simulations/tests/textbook.rs` compares the simulator with published figures of protocols that
//!   others have studied.

mod calls;
mod engine;
mod errors;
pub mod file;
mod journal;
mod judge;
mod lines;
mod linked;
mod mode;
mod network;
mod node;
mod oracle;
mod oracles;
mod process;
mod programs;
pub mod questions;
mod queue;
mod reference;
pub mod report;
pub mod scenario;
pub mod seed;
mod swarm;
#[cfg(test)]
mod tests;
mod trace;
mod truth;
mod window;
mod world;
mod zones;

pub use calls::{Cache, Caller, Cause, Requests, Service, Withdrawals};
pub use journal::{Happening, Journal, Logged};
pub use lines::Line;
pub use mode::Mode;
pub use network::{Conditions, GroupLatency, Impairment, ImpairmentId, Latency, Links};
pub use node::{Contact, NodeSpec};
pub use oracle::{Departure, DepartureKind, Difference, Distribution, FalseFailure, Metrics, Tally, Verdict};
pub use scenario::{Expectation, Figure, Load, LoadKind, Report, Scenario, Unit, Violation};
pub use swarm::swarm;
pub use world::{Action, HostileKind, Sample, Spread, World, remote_drains, surveys};

/// The network and the rules of the judge, for Shoal's own tests of whole agents.
pub mod parts {
    pub use crate::judge::{NetworkSample, NodeKnowledge, RecentFaults, TrueHistory, judge_preference};
    pub use crate::network::{Passage, SimNetwork};
    pub use crate::truth::{
        DefinedInstance, DoubtReason, GoneReason, ServedAddress, TrueInstances, TrueStanding,
    };
}

use serde::{Deserialize, Serialize};
use shoal_protocol::{core, model};
use shoal_view::{links, mirror, view};

/// A simulated machine, by number. At most one agent runs on it at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HostId(pub usize);

impl HostId {
    /// Its number, from 0.
    pub const fn index(self) -> usize {
        self.0
    }
}

/// Counters of one host's socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Traffic {
    /// Datagrams handed to the network.
    pub datagrams_sent: u64,
    /// Bytes in those datagrams.
    pub bytes_sent: u64,
    /// Datagrams that reached the agent.
    pub datagrams_received: u64,
    /// Bytes in those datagrams.
    pub bytes_received: u64,
    /// Datagrams dropped at a full socket buffer, because the process was paused, blocked or too slow.
    pub datagrams_overflowed: u64,
    /// Datagrams that arrived while no agent ran on this host.
    pub datagrams_unheard: u64,
    /// Datagrams dropped because the queue before the outgoing line was full.
    pub datagrams_shed: u64,
}
