//! Words the agent's verdict on an instance for the commands and the sandbox.
//!
//! Nothing here names a cause, so a new one needs no change.

use shoal_types::Health;
use shoal_types::api::{Routing, RoutingRow};

/// What checks and port checks say about the cause. A finding that would be a second reason is omitted, such as the warning
/// of a standby or the closed port of a drained host.
pub(crate) fn evidence(row: &RoutingRow) -> Option<String> {
    let explains_cause = match row.status {
        Health::Critical | Health::Maintenance => true,
        Health::Warning => row.routing.returned,
        // The reason then describes the instance's agent.
        Health::Passing => !is_expected_exclusion(&row.routing),
    };
    let check = row.reason.as_deref().filter(|_| explains_cause);
    join(check, port_problem(&row.routing), "; ")
}

/// What the last port check found wrong, unless the instance would not be returned anyway.
pub(crate) fn port_problem(routing: &Routing) -> Option<&'static str> {
    if is_expected_exclusion(routing) { None } else { routing.port_check?.problem() }
}

/// Whether the instance is not returned, for a cause that needs no attention.
pub(crate) fn is_expected_exclusion(routing: &Routing) -> bool {
    !routing.returned && routing.cause.is_some_and(|cause| !cause.is_problem())
}

/// The one reason with its evidence, to follow the instance's status. The reason is omitted if the status states it.
pub(crate) fn reason_after_status(row: &RoutingRow) -> Option<String> {
    let is_stated = !row.status.is_usable() && row.routing.cause == row.routing.left_out;
    let why = row.routing.why.as_deref().filter(|_| !is_stated);
    join(why, evidence(row).as_deref(), ": ")
}

fn join(first: Option<&str>, second: Option<&str>, separator: &str) -> Option<String> {
    match (first, second) {
        (Some(first), Some(second)) => Some(format!("{first}{separator}{second}")),
        (one, other) => one.or(other).map(str::to_owned),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_types::InstanceCause;

    #[test]
    fn each_cause_is_the_only_reason_whatever_else_is_wrong() {
        for cause in InstanceCause::ALL {
            let routing = Routing::new(Some(*cause), Some(*cause));
            let reason = Some("slow disk".to_owned());
            let row = RoutingRow { status: Health::Warning, reason, routing, ..RoutingRow::default() };
            assert_eq!(reason_after_status(&row).as_deref(), Some(cause.explanation()));
            assert_eq!(row.routing.label.as_deref(), Some(cause.label()));
        }
    }
}
