//! The gossip socket and its addresses.

pub(crate) mod address;
pub(super) mod inherited;
pub(super) mod interference;
pub(super) mod own_user;
pub(crate) mod place;
pub(super) mod reply_source;
pub(super) mod send_refusals;
pub(super) mod udp;
