//! The keys that datagrams are sealed with.

pub(crate) mod keyring;
pub(crate) mod scout;
pub(crate) mod sealing;
pub(crate) mod seen;
pub(crate) mod transition;
