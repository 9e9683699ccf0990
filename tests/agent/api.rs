//! API features that need real agents: the log as a stream, and events between hosts.

use crate::support::{Agent, PATIENCE, Place, poll};
use nix::sys::signal::Signal;
use std::io::Read;

const WEB: &str = r#"{"Name": "web", "Tags": ["blue"], "Port": 8080}"#;

fn register(agent: &Agent) {
    let answer = agent.put("/v1/agent/service/register", WEB);
    assert_eq!(answer.status, 200, "{answer:?}\n{}", agent.log());
}

/// Reads until the received text contains `text`.
fn read_until(stream: &mut impl Read, text: &str) -> String {
    let mut seen = Vec::new();
    let mut buffer = [0; 4096];
    while !String::from_utf8_lossy(&seen).contains(text) {
        let n = stream.read(&mut buffer).expect("the stream continues");
        assert!(n > 0, "it ended: {}", String::from_utf8_lossy(&seen));
        seen.extend(&buffer[..n]);
    }
    String::from_utf8_lossy(&seen).into_owned()
}

#[test]
fn log_stream_can_be_more_detailed_than_the_agents_own_log() {
    let place = Place::new();
    let mut agent = place.start("one", &["--log-level", "error"]);
    let mut text = agent.send("GET", "/v1/agent/monitor?loglevel=info", "");
    let mut json = agent.send("GET", "/v1/agent/monitor?loglevel=debug&logjson=true", "");
    read_until(&mut text, "\r\n\r\n");
    read_until(&mut json, "\r\n\r\n");
    register(&agent);
    let lines = read_until(&mut text, "registered");
    assert!(lines.contains("INFO"), "{lines}");
    let lines = read_until(&mut json, "\"registered\"");
    let line = lines.lines().find(|l| l.contains("\"registered\"")).expect("it was read");
    let line: serde_json::Value = serde_json::from_str(line.trim()).expect("one object in a line");
    assert_eq!((&line["level"], &line["service"]), (&"INFO".into(), &"web".into()), "{line}");
    assert!(!agent.log().contains("registered"), "its own log has no more lines: {}", agent.log());
    // Open streams do not delay the shutdown.
    agent.signal(Signal::SIGTERM);
    assert_eq!(agent.exit_code(PATIENCE), 0);
    let mut rest = Vec::new();
    text.read_to_end(&mut rest).expect("it was closed");
}

#[test]
fn events_reach_only_their_target_agents() {
    let place = Place::new();
    let one = place.start("one", &["--profile", "local"]);
    let elsewhere = Place::new();
    let two = elsewhere.start("two", &["--profile", "local", "--join", &one.gossip()]);
    register(&two);
    let members = || {
        let members = one.get("/v1/agent/members").json();
        members.as_array().is_some_and(|m| m.len() == 2).then_some(())
    };
    poll(PATIENCE, members).expect("two members");
    let fired = one.put("/v1/event/fire/deploy", "hi").json();
    let names = |agent: &Agent| -> Vec<String> {
        let list = agent.get("/v1/event/list").json();
        let list = list.as_array().expect("a list");
        list.iter().map(|e| e["Name"].as_str().expect("a text").to_owned()).collect()
    };
    let event = poll(PATIENCE, || {
        let list = two.get("/v1/event/list?name=deploy").json();
        list.as_array().and_then(|l| l.first().cloned())
    });
    assert_eq!(event.expect("the event arrives"), fired);
    for (target, last) in [
        ("/v1/event/fire/a?node=%5Etwo$", "a"),
        ("/v1/event/fire/b?service=we&tag=blue", "b"),
        ("/v1/event/fire/c?service=web&tag=green", "b"),
        ("/v1/event/fire/d", "d"),
    ] {
        assert_eq!(one.put(target, "").status, 200);
        let arrived = || (names(&two).last().map(String::as_str) == Some(last)).then_some(());
        poll(PATIENCE, arrived).unwrap_or_else(|| panic!("{target}: {:?}", names(&two)));
    }
    assert_eq!(names(&one), ["deploy", "d"], "events for other agents are not listed");
    assert_eq!(names(&two), ["deploy", "a", "b", "d"]);
}

#[test]
fn own_host_sees_the_latest_output_of_a_check_at_once() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let body = r#"{"Name": "web", "Port": 80, "Check": {"TTL": "1h", "Status": "passing"}}"#;
    assert_eq!(agent.put("/v1/agent/service/register", body).status, 200);
    for (status, output) in [("fail", "refused"), ("fail", "disk+full"), ("pass", "fine"), ("pass", "quiet")]
    {
        assert_eq!(agent.put(&format!("/v1/agent/check/{status}/service:web?note={output}"), "").status, 200);
        for path in ["/v1/health/service/web", "/v1/health/checks/web", "/v1/health/node/one"] {
            let body = agent.get(path).body;
            assert!(body.contains(&output.replace('+', " ")), "{path} after {output}: {body}");
        }
    }
}
