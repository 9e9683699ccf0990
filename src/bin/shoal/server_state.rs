//! What the checks of a registrar's instance say about its server.
//!
//! A registrar can report only through checks. So a graceful stop, and Consul's maintenance and node checks, look like the failure
//! of a health check. `shoal proxy` must tell them apart, because only a real failure ends open connections.

use shoal::client::{Check, Instance};
use shoal_protocol::model::{COPY_MARK, CheckStatus};

/// The outputs of the check of an instance that is being stopped.
pub(crate) const POD_STOPPING: &str = "the pod is being deleted";
pub(crate) const CONTAINER_STOPPING: &str = "the container is being stopped";
/// The notes of a copied check that belongs to the original instance, and is neither its node's nor a maintenance.
pub(crate) const OWN_CHECK_NOTE: &str = "A health check of the original instance";

/// Whether a pod or a container is being stopped, which amounts to a drain.
pub(crate) fn is_stopping(instance: &Instance) -> bool {
    instance.checks.iter().any(|check| {
        check.status == CheckStatus::Critical
            && [POD_STOPPING, CONTAINER_STOPPING].contains(&check.output.as_str())
    })
}

/// Whether one of the instance's own checks tests its server.
pub(crate) fn is_about_server(instance: &Instance, check: &Check) -> bool {
    !instance.service.meta.contains_key(COPY_MARK) || check.notes == OWN_CHECK_NOTE
}
