//! What the test programs share.
//!
//! There is one program for each subject, because each takes seconds to link and Cargo runs them one after the other.
//! Most tests wait, so those of one program run concurrently.

#![allow(dead_code, unused_imports, reason = "each test program uses its own part")]

mod agent_process;
pub(crate) mod embedded;
pub(crate) mod engine;
pub(crate) mod http_server;
mod own_process;
pub(crate) mod recorder;
pub(crate) mod terminal;

pub(crate) use agent_process::*;
pub(crate) use own_process::{is_in_own_process, resident_kib};
