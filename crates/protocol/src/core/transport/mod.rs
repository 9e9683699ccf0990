//! Who may send to this agent, and where datagrams go.

pub(crate) mod detours;
pub(crate) mod proof;
pub(crate) mod unknown_senders;
