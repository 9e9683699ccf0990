//! The gossip socket and its addresses.

pub mod address;
pub(super) mod inherited;
pub(super) mod interference;
pub(super) mod own_user;
pub mod place;
pub(super) mod reply_source;
pub(super) mod send_refusals;
pub(super) mod udp;
