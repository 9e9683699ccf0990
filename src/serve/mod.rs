//! What an agent serves to its own host from the view: HTTP, DNS, the history, and the record of callers.
//!
//! Nothing here opens a socket or changes the catalog. `agent` owns the listeners, and changes go to the loop in `node`.

pub mod api;
pub mod callers;
pub(crate) mod clusters;
pub mod dns;
pub mod history;
pub(crate) mod pools;
pub mod suggest;
