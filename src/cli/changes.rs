//! Describes a change of the cluster in one line, for people.

use super::reason;
use crate::console::table::on_one_line;
use crate::history::{EventName, Routing, RoutingRow, instance_name};
use crate::model::CheckStatus;
use serde::Deserialize as _;
use serde_json::Value;

/// Whether another change says the same: a change of the member, or of the instance that a check came with.
pub(super) fn is_redundant(change: &Value) -> bool {
    let event = change["event"].as_str().and_then(EventName::parse);
    matches!(event, Some(EventName::CheckOfAgent | EventName::InstanceNodeUpdated))
        || (event == Some(EventName::CheckAdded) && change["check"]["status"] == "passing")
}

/// Describes a change in one line. The status says how good the change is, if that can be said.
pub(super) fn describe(change: &Value) -> (String, Option<CheckStatus>) {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (member, instance, check) = (&change["member"], &change["instance"], &change["check"]);
    let (node, event) = (text(&change["node"]), EventName::parse(&text(&change["event"])));
    let mut status = [check, instance, member].map(|it| text(&it["status"])).concat();
    let detail = match event {
        Some(EventName::MaintenanceOn) => text(&check["notes"]),
        Some(EventName::MaintenanceOff | EventName::CheckRemoved) => {
            status = text(&change["status"]);
            String::new()
        }
        _ if status == "passing" => String::new(),
        _ => text(&check["output"]),
    };
    let mut line = match (change["subject"].as_str(), change["text"].as_str()) {
        (Some(_), Some(what)) if change["service"].is_null() => format!("{node} {what}"),
        (Some(subject), Some(what)) => format!("{subject} on {node} {what}"),
        // An agent before 0.2.1 does not name its changes.
        _ => match check["id"].as_str().or(instance["service"]["ID"].as_str()) {
            Some(id) => format!("{} {id} on {node} {status}", text(&change["kind"])),
            None => format!("{} {node} {status}", text(&change["kind"])),
        },
    };
    line.extend((!detail.is_empty()).then(|| format!(": {}", reason::one_line(&detail, None))));
    if let Ok(routing) = Routing::deserialize(&change["routing"]) {
        line.push_str(&format!("; {}", routing.summary()));
    }
    match event {
        Some(EventName::MemberSilent) => "suspect".clone_into(&mut status),
        Some(EventName::MemberRestarting) => status.clear(),
        _ => {}
    }
    let status = match status.as_str() {
        "passing" | "alive" => Some(CheckStatus::Passing),
        "warning" | "suspect" => Some(CheckStatus::Warning),
        "critical" | "failed" | "maintenance" => Some(CheckStatus::Critical),
        _ => None,
    };
    (on_one_line(&line), status)
}

/// Describes an instance of a snapshot. `None` if the agent is too old to send its routing.
pub(super) fn describe_instance(instance: &Value) -> Option<String> {
    let routing = Routing::deserialize(&instance["routing"]).ok()?;
    let name = instance_name(instance["service"]["Service"].as_str()?, instance["service"]["ID"].as_str()?);
    let (node, status) = (instance["node"].as_str()?, instance["status"].as_str()?);
    Some(on_one_line(&format!("{name} on {node} is {status}; {}", routing.summary())))
}

/// Describes each instance of a `routing-changed` event.
pub(super) fn describe_rerouted(event: &Value) -> Vec<String> {
    let rows = Vec::<RoutingRow>::deserialize(&event["instances"]).unwrap_or_default();
    let line = |row: &RoutingRow| {
        format!("{} on {} is now {}", instance_name(&row.service, &row.id), row.node, row.routing.summary())
    };
    rows.iter().map(|row| on_one_line(&line(row))).collect()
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
        assert_eq!(describe(&raw), (want.to_owned(), Some(CheckStatus::Critical)));
    }

    #[test]
    fn removes_control_characters() {
        let raw =
            json!({"kind": "instance-added", "node": "\u{1b}[2J", "instance": {"service": {"ID": "a\nb"}}});
        assert_eq!(describe(&raw).0, "instance-added a b on [2J");
    }
}
