//! A comparison with Consul, row by row: what Consul answers, and where and why this agent differs.
//!
//! Each row is one request. All rows of a table run in order on the same state. A row with `difference` is a
//! deliberate difference and contains the reason. These tests check that every part of the API exists. The
//! exact objects are checked in `shapes`, and the exact error texts in `errors`.

mod filters;
mod recorded;
mod rows;

use crate::model::MemberStatus;
use crate::serve::api::testing::{Answer, World, service_record};
use serde_json::Value;

/// The expected body.
#[derive(Debug, Clone, Copy)]
enum Expected {
    /// No body.
    Empty,
    /// Exactly this text.
    Text(&'static str),
    /// A text with this beginning.
    Begins(&'static str),
    /// A JSON value of this kind, with exactly these fields and kinds of fields. For a list, they are those
    /// of the first item. Written as `Name:s Port:n Tags:l Meta:o EnableTagOverride:b Coord:?`.
    Shape(&'static str, &'static str),
    /// Exactly this JSON.
    Json(&'static str),
}

/// The expected headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Headers {
    /// The headers of a read of catalog and health.
    Indexed,
    /// No index.
    Plain,
}

struct Row {
    method: &'static str,
    target: &'static str,
    body: &'static str,
    status: u16,
    expected: Expected,
    headers: Headers,
    /// Why the answer differs from Consul's; `None` if it does not.
    difference: Option<&'static str>,
}

const fn row(
    method: &'static str,
    target: &'static str,
    body: &'static str,
    status: u16,
    expected: Expected,
) -> Row {
    Row { method, target, body, status, expected, headers: Headers::Plain, difference: None }
}

/// A read with an index.
const fn read(target: &'static str, expected: Expected) -> Row {
    Row {
        method: "GET",
        target,
        body: "",
        status: 200,
        expected,
        headers: Headers::Indexed,
        difference: None,
    }
}

const fn get(target: &'static str, status: u16, expected: Expected) -> Row {
    row("GET", target, "", status, expected)
}

const fn put(target: &'static str, body: &'static str, status: u16, expected: Expected) -> Row {
    row("PUT", target, body, status, expected)
}

impl Row {
    const fn difference(mut self, why: &'static str) -> Self {
        self.difference = Some(why);
        self
    }

    const fn indexed(mut self) -> Self {
        self.headers = Headers::Indexed;
        self
    }

    fn name(&self) -> String {
        format!("{} {} {}", self.method, self.target, self.body)
    }
}

fn kind(value: &Value) -> char {
    match value {
        Value::Null => '0',
        Value::Bool(_) => 'b',
        Value::Number(_) => 'n',
        Value::String(_) => 's',
        Value::Array(_) => 'l',
        Value::Object(_) => 'o',
    }
}

/// The fields with their kinds, in the order of their names.
fn fields(value: &Value) -> String {
    let first = match value {
        Value::Array(items) => items.first().unwrap_or(&Value::Null),
        other => other,
    };
    let Some(object) = first.as_object() else { return kind(first).to_string() };
    let fields: Vec<String> = object.iter().map(|(name, v)| format!("{name}:{}", kind(v))).collect();
    fields.join(" ")
}

#[track_caller]
fn check_row(row: &Row, answer: &Answer) {
    let name = row.name();
    assert_eq!(answer.status, row.status, "{name}: {answer:?}");
    let content_type = answer.header("content-type");
    match row.expected {
        Expected::Empty => assert_eq!(answer.body, "", "{name}"),
        Expected::Text(text) => assert_eq!(answer.body, text, "{name}"),
        Expected::Begins(text) => assert!(answer.body.starts_with(text), "{name}: {}", answer.body),
        Expected::Shape(wanted, in_it) => {
            let value = answer.json();
            assert_eq!(kind(&value).to_string(), wanted, "{name}: {value}");
            let mut sorted: Vec<&str> = in_it.split_whitespace().collect();
            sorted.sort_unstable();
            assert_eq!(fields(&value), sorted.join(" "), "{name}: {value}");
        }
        Expected::Json(text) => {
            let wanted: Value = serde_json::from_str(text).expect("rows are JSON");
            assert_eq!(answer.json(), wanted, "{name}");
        }
    }
    match row.expected {
        Expected::Shape(..) | Expected::Json(_) => assert_eq!(content_type, "application/json", "{name}"),
        Expected::Text(_) | Expected::Begins(_) => {
            assert_eq!(content_type, "text/plain; charset=utf-8", "{name}")
        }
        Expected::Empty => assert_eq!(content_type, "", "{name}"),
    }
    let index = answer.header("x-consul-index");
    match row.headers {
        Headers::Indexed => {
            // Some clients read 64 bits with a sign, others 53 bits. An index of 0 would not block.
            assert!(index.parse::<i64>().is_ok_and(|n| (1..1 << 53).contains(&n)), "{name}: {index}");
            assert_eq!(answer.header("x-consul-knownleader"), "true", "{name}");
            assert!(answer.header("x-consul-lastcontact").parse::<u64>().is_ok(), "{name}");
            assert_eq!(answer.header("x-consul-effective-consistency"), "stale", "{name}");
        }
        Headers::Plain => assert_eq!(index, "", "{name}"),
    }
    if row.target.starts_with("/v1/") {
        assert_eq!(answer.header("x-consul-default-acl-policy"), "allow", "{name}");
    }
}

/// This node with a service of two instances, and another node with one.
async fn world() -> World {
    let world = World::new();
    *world.config_fault.lock().expect("not poisoned") = Some("a.toml: bad key".to_owned());
    world.node("n2", 2, MemberStatus::Alive);
    world.service("n2", service_record("db", "db", &[], 5_432));
    world
        .register(
            r#"{"Name":"web","ID":"web1","Address":"10.0.0.1","Port":9090,"Tags":["prom","a"],
            "Meta":{"v":"1"},"Check":{"TTL":"600s","Status":"passing"}}"#,
        )
        .await;
    world
        .register(
            r#"{"Name":"web","ID":"web2","Port":9091,"Checks":[{"TTL":"600s","Status":"warning"},
            {"CheckID":"mine","Name":"my check","TTL":"600s","Status":"passing","Notes":"note"}]}"#,
        )
        .await;
    world
}

async fn check_rows(rows: &[Row]) {
    let world = world().await;
    for row in rows {
        let answer = world.send(World::request(row.method, row.target, row.body)).await;
        check_row(row, &answer);
        assert!(row.difference.is_none_or(|why| why.len() > 20), "{}: the reason is missing", row.name());
    }
}

#[tokio::test]
async fn supports_all_reads_of_catalog_and_health() {
    check_rows(rows::READS).await;
}

#[tokio::test]
async fn supports_all_agent_endpoints() {
    check_rows(rows::AGENT).await;
}

#[tokio::test]
async fn query_parameters_have_consuls_meaning() {
    check_rows(rows::PARAMETERS).await;
}

#[tokio::test]
async fn unsupported_features_are_reported_as_such() {
    check_rows(rows::ABSENT).await;
}

#[tokio::test]
async fn endpoints_accept_consuls_methods() {
    let world = world().await;
    for (target, methods, difference) in rows::METHODS {
        let answer = world.send(World::request("OPTIONS", target, "")).await;
        assert_eq!((answer.status, answer.header("allow")), (200, *methods), "{target}");
        assert!(difference.is_none_or(|why| why.len() > 20), "{target}: the reason is missing");
        let refused = world.send(World::request("PATCH", target, "")).await;
        assert_eq!((refused.status, refused.header("allow")), (405, *methods), "{target}");
        assert_eq!(refused.body, "method PATCH not allowed");
    }
}
