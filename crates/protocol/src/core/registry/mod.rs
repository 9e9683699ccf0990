//! This host's registrations.

pub(crate) mod aliases;
pub(crate) mod check_outputs;
pub(crate) mod checks;
pub(crate) mod registrations;
