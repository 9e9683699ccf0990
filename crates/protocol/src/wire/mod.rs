//! The wire format: encodes and decodes datagrams, their frames and the records inside them.
//!
//! All functions are pure: they use no peers, clocks or sockets. They accept any input, and allocate memory
//! only in proportion to it.

pub mod accusation;
pub mod callers;
pub mod codec;
pub mod coordinate;
pub mod crash_list;
pub mod datagram;
pub mod dismissals;
pub mod exam;
pub mod frame;
pub mod fuzzing;
pub mod keyring;
pub mod large;
pub mod linked;
mod messages;
pub mod packed;
pub mod port_report;
pub mod query;
pub mod readiness;
pub mod record;
pub mod remote_drain;
pub mod return_mark;
pub mod seal;
pub mod signature;
#[cfg(test)]
mod tests;
pub mod tree;
pub mod value;

pub use datagram::{ClusterHash, DatagramBuilder, Dropped};
pub use frame::Frame;
