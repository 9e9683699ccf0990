//! The handlers of Shoal's own endpoints, and of the metrics.

pub(super) mod callers;
pub(super) mod claims;
pub(super) mod diagnostics;
pub(super) mod drains;
pub(super) mod history;
pub(super) mod keyring;
pub(super) mod metrics;
pub(super) mod migration;
pub(super) mod openapi;
pub(super) mod protect;
pub(crate) mod proxies;
pub(super) mod rank_watch;
pub(super) mod registrars;
pub(super) mod resolve;
pub(super) mod routing;
pub(super) mod service_metrics;
pub(super) mod services;
pub(super) mod snapshot;
pub(super) mod status;
pub(super) mod targets;
pub(super) mod watch;
