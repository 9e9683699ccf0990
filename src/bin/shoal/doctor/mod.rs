//! The rules of `shoal doctor`. [`judge`] has pure functions from the facts about a running agent to findings; the command
//! collects those facts, among them the [`key_report`]. If no agent answers, [`offline`] examines the host instead.

pub(crate) mod connections;
pub(crate) mod finding;
pub(crate) mod judge;
pub(crate) mod keys;
pub(crate) mod loopback;
mod names;
pub(crate) mod names_path;
pub(crate) mod offline;
pub(crate) mod reachability;
pub(crate) mod resolver;
