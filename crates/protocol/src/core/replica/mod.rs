//! Gossip: spreads updates as rumours ([`super::outbox::rumours`]), and finds and repairs what rumours missed ([`repair`],
//! [`session`], [`answer`]).
//!
//! Follows Demers et al. 1987: rumour mongering, backed by anti-entropy.
//!
//! # Spreading
//!
//! A change goes to a few random members at once, and again after 5, 20, 80 and 320 ms, within a budget that
//! grows with the logarithm of the cluster's size. Probes and their answers carry more rumours in their spare
//! room. Bytes per second are capped and queues are bounded; repair delivers what they drop.
//! `docs/protocol.md` (sections 15 and 16) has the numbers.
//!
//! - *Loss*: if probes show that a fifth of all datagrams or more is lost, everything is sent more often, up
//!   to three times.
//! - *Overload*: if more waits than a quarter of a second can carry, second copies would delay first ones.
//!   Then each round goes to one member, first copies go first, no record is sent more than twice, and repair
//!   delivers the rest.
//! - *Bursts*: records of one owner resemble each other. Compressed, several times more of them fit into a datagram
//!   ([`super::outbox::packing`], [`crate::wire::packed`]). The limit on bytes decides how long a burst takes.
//! - *Large records* are announced by their head, and members pull them in chunks.
//! - *Fired events* ([`crate::core::user_events`]) travel last in each datagram and are never repaired.
//!
//! Agents measure how long a change takes without a common clock. Each rumour carries its age. Each agent on
//! the way adds the time that it kept the record and half of the round-trip time of the hop. Only news
//! counts, not what came by repair.
//!
//! # Repair
//!
//! Probes carry a digest of 8 bytes over one row for each node: its epoch, whether it is live, and the digest
//! of its table. If it differs for a while, an agent asks for the digests of 64 buckets, then of their parts,
//! then for the rows that differ, and at last for the missing writes. One differing row among ten thousand is
//! found with 2 kB. Rows also carry the newest known version: without it, two agents with different late
//! writes of a dead owner would differ for ever.
//!
//! A burst leaves gaps in the tables of readers. A question therefore names what its sender has above the first
//! gap, and the answer contains only the rest.
//!
//! Answers are made from present knowledge only. The answering agent keeps no state, so every question may be
//! repeated. A pull counts page by page, so an interrupted one is not lost.
//!
//! A joining node has nothing to compare and asks for ranges of rows instead. It sends its own records itself
//! if they fit into one datagram, because each agent that receives only a head has to pull them before it can
//! pass them on. A list of 64 owners or more is shared with three other members, since each answers at its
//! own capped rate. If one of them falls silent, another takes over. When many nodes join at once, each
//! compares again until nothing differs.

pub(crate) mod answer;
pub(crate) mod catalog;
pub(crate) mod digest;
pub(crate) mod pull;
pub(crate) mod repair;
pub(crate) mod session;
pub(crate) mod window;

use crate::core::outbox::packing::{PackedReaders, Packing};
use crate::core::replica::digest::DigestTree;
use crate::core::user_events::SeenEvents;
use answer::AnswerBudget;
use repair::Repair;

/// The parts of gossip.
pub(crate) struct Gossip {
    pub(crate) repair: Repair,
    pub(crate) answers: AnswerBudget,
    pub(crate) packed_readers: PackedReaders,
    /// How much fits into packed answers.
    pub(crate) packing: Packing,
    /// Digests of everything that agents must agree on.
    pub(crate) tree: DigestTree,
    /// The user events that were delivered.
    pub(crate) user_events: SeenEvents,
}
