//! Describes a change of the cluster in one line, for people.

use crate::cli::support::check_output;
use crate::console::table::on_one_line;
use shoal::serve::history::EventName;
use shoal_protocol::model::{CheckStatus, Health};
use shoal_types::api::{ChangeEvent, InstanceReport, RoutingEvent, RoutingRow, instance_name};

/// Whether another change says the same: a change of the member, or of the instance that a check came with.
pub(in crate::cli) fn is_redundant(change: &ChangeEvent) -> bool {
    let event = change.event.as_deref().and_then(EventName::parse);
    matches!(event, Some(EventName::CheckOfAgent | EventName::InstanceNodeUpdated))
        || (event == Some(EventName::CheckAdded)
            && change.check.as_ref().is_some_and(|check| check.status == "passing"))
}

/// Describes a change in one line. The status says how good the change is, if that can be said.
pub(in crate::cli) fn describe(change: &ChangeEvent) -> (String, Option<CheckStatus>) {
    let (node, kind, check) = (&change.node, &change.kind, change.check.as_ref());
    let event = change.event.as_deref().and_then(EventName::parse);
    let (id, mut status) = match (check, &change.instance, &change.member) {
        (Some(check), ..) => (Some(&check.id), check.status.as_str()),
        (_, Some(instance), _) => (Some(&instance.service.id), instance.status.map_or("", Health::as_str)),
        (.., Some(Some(member))) => (None, member.status.as_str()),
        _ => (None, ""),
    };
    let detail = match event {
        Some(EventName::MaintenanceOn) => check.map_or("", |check| &check.notes),
        Some(EventName::MaintenanceOff | EventName::CheckRemoved) => {
            status = change.status.map_or("", Health::as_str);
            ""
        }
        _ if status == "passing" => "",
        _ => check.map_or("", |check| &check.output),
    };
    let mut line = match (&change.subject, &change.text, id) {
        (Some(_), Some(what), _) if change.service.is_none() => format!("{node} {what}"),
        (Some(subject), Some(what), _) => format!("{subject} on {node} {what}"),
        (.., Some(id)) => format!("{kind} {id} on {node} {status}"),
        (.., None) => format!("{kind} {node} {status}"),
    };
    line.extend((!detail.is_empty()).then(|| format!(": {}", check_output::one_line(detail, None))));
    line.extend(change.routing.as_ref().map(|routing| format!("; {}", routing.summary())));
    let status = match status {
        _ if event == Some(EventName::MemberSilent) => Some(CheckStatus::Warning),
        _ if event == Some(EventName::MemberRestarting) => None,
        "passing" | "alive" => Some(CheckStatus::Passing),
        "warning" | "suspect" => Some(CheckStatus::Warning),
        "critical" | "failed" | "maintenance" => Some(CheckStatus::Critical),
        _ => None,
    };
    (on_one_line(&line), status)
}

/// Describes an instance of a snapshot. `None` if the event has no status or routing.
pub(in crate::cli) fn describe_instance(instance: &InstanceReport) -> Option<String> {
    let name = instance_name(&instance.service.name, &instance.service.id);
    let (node, status, routing) = (&instance.node, instance.status.as_ref()?, instance.routing.as_ref()?);
    Some(on_one_line(&format!("{name} on {node} is {status}; {}", routing.summary())))
}

/// Describes each instance of a `routing-changed` event.
pub(in crate::cli) fn describe_rerouted(event: &RoutingEvent) -> Vec<String> {
    let line = |row: &RoutingRow| {
        format!("{} on {} is now {}", instance_name(&row.service, &row.id), row.node, row.routing.summary())
    };
    event.instances.iter().map(|row| on_one_line(&line(row))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn describes_subject_event_reason_and_routing() {
        let raw = json!({"kind": "check-changed", "event": "check-critical", "node": "n1", "service": "web",
            "subject": "web", "text": "check service:web is critical",
            "check": {"status": "critical", "output": "HTTP GET http://h/: 503 Service Unavailable Output: busy"},
            "routing": {"returned": false, "why": "it is critical", "zone": "a", "priority": 1}});
        let want = "web on n1 check service:web is critical: 503 Service Unavailable: busy (GET http://h/); \
                    not returned: it is critical (zone a, priority 1)";
        assert_eq!(
            describe(&serde_json::from_value(raw).expect("is a change")),
            (want.to_owned(), Some(CheckStatus::Critical))
        );
    }

    #[test]
    fn removes_control_characters() {
        let raw =
            json!({"kind": "instance-added", "node": "\u{1b}[2J", "instance": {"service": {"ID": "a\nb"}}});
        assert_eq!(
            describe(&serde_json::from_value(raw).expect("is a change")).0,
            "instance-added a b on [2J"
        );
    }
}
