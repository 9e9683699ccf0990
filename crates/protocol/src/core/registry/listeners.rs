//! The checks of instances whose listener has gone.
//!
//! The node watches the kernel's table of listeners, and reports each instance that refuses connections. Such an instance gets a
//! critical check, which exists only while it fails or is damped. The check is no registration, so it is never saved, and
//! heartbeats and registrars do not see it.

use crate::model::{CheckId, CheckRecord, CheckStatus, InstanceId, LISTENER_CHECK_PREFIX};
use std::collections::BTreeMap;

pub(super) const NAME: &str = "Listener";
const DAMPED_OUTPUT: &str = "the port accepts connections again, but its listener keeps disappearing";

/// What is wrong with each instance that refuses connections.
pub(super) type ListenerFaults = BTreeMap<InstanceId, String>;

pub(super) fn check_id(instance: &InstanceId) -> CheckId {
    CheckId::new(format!("{LISTENER_CHECK_PREFIX}{instance}"))
        .expect("the ID of a check can be twice as long")
}

pub(super) fn instance_of(check: &CheckId) -> Option<InstanceId> {
    InstanceId::new(check.as_str().strip_prefix(LISTENER_CHECK_PREFIX)?).ok()
}

/// Without a `fault`, the check is critical only because it is damped.
pub(super) fn record(instance: InstanceId, fault: Option<&String>) -> CheckRecord {
    CheckRecord {
        name: NAME.to_owned(),
        output: fault.map_or(DAMPED_OUTPUT, String::as_str).to_owned(),
        ..CheckRecord::new(check_id(&instance), Some(instance), CheckStatus::Critical)
    }
}
