//! The rules of `shoal doctor`: pure functions from facts to findings. [`judge`] has those for an agent that answers,
//! and [`offline`] those for one that does not.

pub(crate) mod finding;
pub(crate) mod judge;
pub(crate) mod key_report;
pub(crate) mod offline;
