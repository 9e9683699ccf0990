//! What real agents report about a service that has lost instances.

use crate::support::{Agent, PATIENCE, Place, finish, poll};
use std::process::Stdio;

fn health(agent: &Agent, service: &str) -> Option<String> {
    let reports = agent.get(&format!("/v1/shoal/services?service={service}")).json();
    Some(reports[0]["health"].as_str()?.to_owned())
}

fn wait_for(agent: &Agent, service: &str, wanted: Option<&str>) {
    let found = poll(PATIENCE, || (health(agent, service).as_deref() == wanted).then_some(()));
    assert!(found.is_some(), "{service} is {:?}: expected {wanted:?}", health(agent, service));
}

#[test]
fn service_vanishes_with_its_host_unless_it_was_deregistered_and_a_crash_does_not_forget_that() {
    let places = [Place::new(), Place::new()];
    let observer = places[0].start("observer", &[]);
    let mut host = places[1].start("host", &["--join", &observer.gossip()]);
    for name in ["retired", "lost"] {
        host.put("/v1/agent/service/register", &format!(r#"{{"Name": "{name}", "Port": 80}}"#));
        wait_for(&observer, name, Some("healthy"));
    }

    host.put("/v1/agent/service/deregister/retired", "");
    // A deregistration that arrives together with the leave cannot be told from it, as docs/reference/service-health.md says.
    wait_for(&observer, "retired", None);
    host.put("/v1/agent/leave", "");
    host.exit_code(PATIENCE);
    wait_for(&observer, "lost", Some("vanished"));
    wait_for(&observer, "retired", None);

    let is_saved = || {
        let file = std::fs::read(places[0].path("data/losses")).ok()?;
        let text = String::from_utf8_lossy(&file);
        (text.contains("lost") && !text.contains("retired")).then_some(())
    };
    poll(PATIENCE, is_saved).expect("is saved");
    let before = observer.get("/v1/shoal/services").json();
    observer.kill();
    let observer = places[0].start("observer", &[]);
    wait_for(&observer, "lost", Some("vanished"));
    assert_eq!(observer.get("/v1/shoal/services").json(), before);

    observer.put("/v1/agent/service/register", r#"{"Name": "lost", "Port": 80}"#);
    wait_for(&observer, "lost", Some("healthy"));
}

#[test]
fn crash_is_visible_on_every_host_until_it_is_dismissed_on_any() {
    let places = [Place::new(), Place::new()];
    let observer = places[0].start("observer", &[]);
    let host = places[1].start("host", &["--join", &observer.gossip()]);
    let shoal = |agent: &Agent, line: &str| {
        let words = line.split(' ').map(str::to_owned);
        let done =
            finish(&words.chain([format!("--socket={}", agent.socket().display())]).collect::<Vec<_>>());
        done.out + &done.err
    };
    observer.put("/v1/agent/service/register", r#"{"Name": "cart"}"#);
    let mut command = crate::support::shoal();
    command.args(["run", "cart", "--", "sh", "-c", "read line; exit 3"]).env("SHOAL_SOCKET", host.socket());
    let mut holder = command.stdin(Stdio::piped()).spawn().unwrap();
    observer.get_until("/v1/shoal/services", |reports| reports[0]["usable"] == 2);

    assert_eq!(holder.wait().unwrap().code(), Some(3));

    wait_for(&observer, "cart", Some("degraded"));
    for line in ["services cart", "doctor --format=json"] {
        let said = shoal(&observer, line);
        assert!(said.contains("cart on host exited with status 3"), "{said}");
    }
    poll(PATIENCE, || shoal(&observer, "history cart").contains("crashed").then_some(()))
        .expect("is recorded");
    poll(PATIENCE, || places[0].path("data/losses").exists().then_some(())).expect("is saved");
    let gossip = observer.gossip();
    observer.kill();
    let observer = places[0].start_at("observer", &gossip, &[]);
    wait_for(&observer, "cart", Some("degraded"));

    assert_eq!(shoal(&host, "dismiss cart"), "dismissed 1 crash of cart\n");

    wait_for(&observer, "cart", Some("healthy"));
}
