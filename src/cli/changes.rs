//! Describes a change of the cluster in one line, for people.

use super::checks::title;
use super::reason;
use crate::console::table::on_one_line;
use crate::model::CheckStatus;
use serde_json::Value;

/// Describes a change in one line. The status says how good the change is, if that can be said.
pub(super) fn describe(change: &Value) -> (String, Option<CheckStatus>) {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (kind, node) = (text(&change["kind"]), text(&change["node"]));
    let (member, instance, check) = (&change["member"], &change["instance"], &change["check"]);
    let (line, status) = if check.is_object() {
        let (id, name) = (text(&check["id"]), text(&check["name"]));
        let (status, was) = (text(&check["status"]), text(&change["previous"]));
        let was = if was.is_empty() || was == status { String::new() } else { format!("{was} to ") };
        let output = reason::one_line(&text(&check["output"]), None);
        let why =
            if output.is_empty() || status == "passing" { String::new() } else { format!(": {output}") };
        (format!("{kind} {} on {node}: {was}{status}{why}", title(&id, &name)), status)
    } else if instance.is_object() {
        let (id, status) = (text(&instance["service"]["ID"]), text(&instance["status"]));
        (format!("{kind} {id} on {node} {status}"), status)
    } else {
        let status = text(&member["status"]);
        (format!("{kind} {node} {status}"), status)
    };
    let status = match status.as_str() {
        "passing" | "alive" => Some(CheckStatus::Passing),
        "warning" | "suspect" => Some(CheckStatus::Warning),
        "critical" | "failed" | "maintenance" => Some(CheckStatus::Critical),
        _ => None,
    };
    (on_one_line(&line), status)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn describes_kind_node_status_and_reason() {
        let raw = json!({"kind": "check-changed", "node": "n1", "previous": "passing", "check": {"id": "service:web",
            "status": "critical", "output": "HTTP GET http://h/: 503 Service Unavailable Output: busy"}});
        let want = "check-changed service:web on n1: passing to critical: 503 Service Unavailable: busy (GET http://h/)";
        assert_eq!(describe(&raw), (want.to_owned(), Some(CheckStatus::Critical)));
    }

    #[test]
    fn removes_control_characters() {
        let raw =
            json!({"kind": "instance-added", "node": "\u{1b}[2J", "instance": {"service": {"ID": "a\nb"}}});
        assert_eq!(describe(&raw).0, "instance-added a b on [2J");
    }
}
