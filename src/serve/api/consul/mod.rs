//! The handlers of Consul's API.

pub(super) mod agent;
pub(super) mod catalog;
pub(super) mod catalog_writes;
pub(super) mod coordinate;
pub(super) mod event;
pub(super) mod forward;
pub(super) mod health;
pub(super) mod local_reads;
pub(super) mod local_writes;
pub(super) mod monitor;
pub(super) mod queries;
pub(super) mod relay;
pub(super) mod unsupported;
