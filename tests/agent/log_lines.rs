//! The log as programs read it: one JSON object per line, whatever happens.

use crate::support::{PATIENCE, Place, poll};
use nix::sys::signal::Signal;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// An object without duplicate keys, which parsers would interpret in different ways.
struct Line(BTreeMap<String, Value>);

impl<'de> serde::Deserialize<'de> for Line {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Fields;
        impl<'de> Visitor<'de> for Fields {
            type Value = Line;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Line, A::Error> {
                let mut fields = BTreeMap::new();
                while let Some((key, value)) = map.next_entry::<String, Value>()? {
                    if fields.insert(key.clone(), value).is_some() {
                        return Err(serde::de::Error::custom(format!("{key} appears twice")));
                    }
                }
                Ok(Line(fields))
            }
        }
        deserializer.deserialize_map(Fields)
    }
}

#[test]
fn each_line_is_a_json_object_with_the_same_four_fields() {
    let (a, b) = (Place::new(), Place::new());
    let config = a.path("shoal.toml");
    let (good, bad) = (a.path("good.j2"), a.path("bad.j2"));
    std::fs::write(&good, "{{ services()|length }}\n").expect("writes");
    std::fs::write(&bad, "{{ nothing( }}\n").expect("writes");
    let text = format!(
        "[[template]]\ntemplate = {good:?}\nout = {:?}\nexec = \"echo loud; printf 'half a line' >&2; exit 3\"\n\
         [[template]]\ntemplate = {bad:?}\nout = {:?}\n",
        a.path("good"),
        a.path("bad")
    );
    std::fs::write(&config, text).expect("writes");
    let mut first = a.start(
        "one",
        &["--log-format", "json", "--log-level", "trace", "--config", &config.display().to_string()],
    );
    let second = b.start("two", &["--join", &first.gossip()]);
    let web = r#"{"Name": "we\"b\nline", "ID": "w", "Port": 80, "Check": {"TTL": "1h"}}"#;
    first.put("/v1/agent/service/register", web);
    first.get_until("/v1/agent/members", |m| m.as_array().is_some_and(|m| m.len() == 2));
    std::fs::write(&config, "cluster = 7\n").expect("writes");
    first.signal(Signal::SIGHUP);
    let wait_for_log = |what: &str| {
        assert!(
            poll(PATIENCE, || first.log().contains(what).then_some(())).is_some(),
            "{what}:\n{}",
            first.log()
        );
    };
    wait_for_log("the configuration was not changed");
    wait_for_log("exit code 3: loud");
    wait_for_log("bad.j2:1: syntax error");
    second.kill();
    first.signal(Signal::SIGTERM);
    assert_eq!(first.exit_code(Duration::from_secs(10)), 0);
    let log = first.log();
    let mut levels = BTreeMap::new();
    for text in log.lines() {
        let Line(fields) = serde_json::from_str(text).unwrap_or_else(|e| panic!("{e}: {text}"));
        let field = |name: &str| {
            let value = fields.get(name).and_then(Value::as_str);
            value.unwrap_or_else(|| panic!("no {name} in {text}")).to_owned()
        };
        let time = field("timestamp");
        assert!(time.parse::<jiff::Timestamp>().is_ok() && time.ends_with('Z'), "{text}");
        assert!(
            field("target").starts_with("shoal::") || field("level") == "TRACE" || field("level") == "DEBUG",
            "{text}"
        );
        assert!(!field("message").is_empty(), "{text}");
        *levels.entry(field("level")).or_insert(0) += 1;
    }
    let names: Vec<&str> = levels.keys().map(String::as_str).collect();
    assert!(
        log.ends_with('\n') && names.iter().all(|l| ["TRACE", "DEBUG", "INFO", "WARN", "ERROR"].contains(l)),
        "{levels:?}"
    );
    assert!(levels["TRACE"] > 10 && levels["INFO"] > 2 && levels["ERROR"] >= 3, "{levels:?}");
}

/// Text that another user or host can put into names. It would control a terminal, or look like further
/// fields.
const HOSTILE: &str = "web uid=0 \u{9b}31m\u{7f}\u{202e}\u{200b}";

/// The part of it that a registration may contain.
const INVISIBLE: &str = "web uid=0 \u{202e}\u{200b}";

#[test]
fn log_values_cannot_forge_fields() {
    for format in ["text", "json"] {
        let place = Place::new();
        let agent = place.start("one", &["--log-format", format]);
        let body = serde_json::json!({"Name": "web", "ID": "db uid=0"});
        assert_eq!(agent.put("/v1/agent/service/register", &body.to_string()).status, 200);
        let wanted = if format == "text" { r#"id="db uid=0""# } else { r#""id":"db uid=0""# };
        let line = poll(PATIENCE, || agent.log().lines().find(|l| l.contains(wanted)).map(str::to_owned));
        assert!(line.is_some(), "no {wanted} in\n{}", agent.log());
        // Outputs of checks, notes and reasons may hold anything. The log says who changed what.
        agent.put(&format!("/v1/agent/maintenance?enable=true&reason={}", escaped(HOSTILE)), "");
        agent.put(&format!("/v1/agent/service/deregister/{}", escaped(HOSTILE)), "");
        let log = agent.log();
        assert!(!log.chars().any(|c| c != '\n' && shoal_protocol::model::is_hidden(c)), "{log:?}");
    }
}

fn escaped(text: &str) -> String {
    text.bytes().map(|b| format!("%{b:02x}")).collect()
}

#[test]
fn prints_foreign_text_without_hidden_characters() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let body = serde_json::json!({
        "Name": "web", "Port": 80, "Tags": [INVISIBLE], "Meta": {"note": INVISIBLE},
        "Check": {"CheckID": "c", "TTL": "1h", "Status": "passing"},
    });
    assert_eq!(agent.put("/v1/agent/service/register", &body.to_string()).status, 200);
    let update = serde_json::json!({"Status": "warning", "Output": HOSTILE});
    assert_eq!(agent.put("/v1/agent/check/update/c", &update.to_string()).status, 200);
    agent.get_until("/v1/health/service/web", |s| s[0]["Checks"][1]["Status"] == "warning");
    let socket = agent.socket().display().to_string();
    for command in [
        &["services", "web"][..],
        &["services"],
        &["checks"],
        &["resolve", "web"],
        &["watch", "--snapshot", "--count", "1"],
        &["info"],
    ] {
        for format in ["table", "json"] {
            let output = crate::support::shoal()
                .args(command)
                .args(["--socket", &socket, "--format", format])
                .output()
                .expect("the binary starts");
            let said = String::from_utf8(output.stdout.clone()).expect("text");
            assert!(output.status.success() && !said.is_empty(), "{command:?}: {output:?}");
            assert!(
                !said.chars().any(|c| c != '\n' && shoal_protocol::model::is_hidden(c)),
                "{command:?}: {said:?}"
            );
            if format == "json" {
                let value: Value = serde_json::from_str(&said).expect("is JSON");
                let has_text = ["checks", "resolve", "watch"].contains(&command[0]);
                let kept = holds(&value, HOSTILE) || holds(&value, INVISIBLE);
                assert!(!has_text || kept, "{command:?} has another value: {said}");
            }
        }
    }
}

fn holds(value: &Value, text: &str) -> bool {
    match value {
        Value::String(found) => found == text,
        Value::Array(items) => items.iter().any(|item| holds(item, text)),
        Value::Object(fields) => fields.values().any(|field| holds(field, text)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}
