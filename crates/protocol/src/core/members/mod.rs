//! Who is a member, and what readers see of each.

pub(crate) mod avoidance;
pub(crate) mod coordinates;
pub(crate) mod headcount;
pub(crate) mod pending_leaves;
pub(crate) mod port_checks;
pub(crate) mod restarts;
pub(crate) mod silence;
pub(crate) mod swim;
