//! The JSON that `shoal sandbox` of releases printed, and the requests that its control API served.

use crate::listing::recordings_of;
use crate::support::{Answer, PATIENCE, shoal, write_request};
use serde::Deserialize;
use serde_json::Value;
use std::io::{BufRead as _, BufReader};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::{fs, mem};

/// What `recording/sandbox_session.py` writes.
#[derive(Deserialize)]
struct SandboxSession {
    hosts: String,
    /// Arguments of a `shoal` command that runs on the second host.
    application: Vec<String>,
    description: Value,
    requests: Vec<ControlExchange>,
}

#[derive(Debug, Deserialize)]
struct ControlExchange {
    method: String,
    path: String,
    body: Option<Value>,
    status: u16,
    response: Option<String>,
}

/// The fields of `before` that `now` lacks, or that have another type.
fn lost_fields(path: &str, before: &Value, now: &Value) -> Vec<String> {
    match (before, now) {
        (Value::Object(before), Value::Object(_)) => before
            .iter()
            .flat_map(|(name, value)| lost_fields(&format!("{path}.{name}"), value, &now[name]))
            .collect(),
        (Value::Array(before), Value::Array(_)) if !before.is_empty() => {
            lost_fields(&format!("{path}[]"), &before[0], &now[0])
        }
        _ if mem::discriminant(before) == mem::discriminant(now) => Vec::new(),
        _ => vec![format!("{path} was {before} and is {now}")],
    }
}

fn send(control: &str, exchange: &ControlExchange) -> Answer {
    let (address, secret) = control.trim_start_matches("http://").split_once('/').expect("has a secret");
    let mut stream = TcpStream::connect(address).expect("the sandbox listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("is set");
    let body = exchange.body.as_ref().map(Value::to_string).unwrap_or_default();
    write_request(&mut stream, &exchange.method, &format!("/{secret}/{}", exchange.path), &body);
    Answer::read(stream)
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "the sandbox needs Linux")]
fn keeps_the_description_and_the_control_api_of_releases() {
    for file in recordings_of("sandbox.json") {
        let session: SandboxSession =
            serde_json::from_slice(&fs::read(&file).expect("is readable")).expect("is a session");
        let mut command = shoal();
        command.args(["sandbox", "--log-level", "warn", "--hosts", &session.hosts]);
        let mut sandbox = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("starts");
        let line = BufReader::new(sandbox.stdout.take().expect("is a pipe")).lines().next();
        let description: Value =
            serde_json::from_str(&line.expect("prints a line").expect("is text")).expect("is JSON");

        assert_eq!(lost_fields("", &session.description, &description), [""; 0], "{}", file.display());
        assert_eq!(description["format"], session.description["format"]);

        let host = &description["hosts"][1];
        let exec: Vec<String> = serde_json::from_value(host["exec"].clone()).expect("are words");
        let mut command = Command::new(&exec[0]);
        command.args(&exec[1..]).arg(env!("CARGO_BIN_EXE_shoal")).args(&session.application);
        let mut application = command.stdin(Stdio::null()).spawn().expect("starts");
        for exchange in &session.requests {
            let answer = send(description["control"].as_str().expect("is a URL"), exchange);
            assert_eq!(answer.status, exchange.status, "{exchange:?}: {}", answer.body);
            if let Some(response) = &exchange.response {
                assert_eq!(answer.body, response.replace("MAIN_IP", host["ip"].as_str().expect("is text")));
            }
        }
        // Waiting closes its standard input, which ends it.
        sandbox.wait().expect("exits");
        application.wait().expect("exits");
    }
}
