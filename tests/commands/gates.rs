//! The commands that scripts and runbooks use as gates, judged by the faults that a sandbox really has.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "tests")]

use crate::support::{Finished, PATIENCE, finish, poll};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;
use shoal_client::Service;
use shoal_client::sandbox::{Host, Sandbox};
use std::net::TcpListener;

async fn start(hosts: &str) -> Sandbox {
    Sandbox::start_with(env!("CARGO_BIN_EXE_shoal"), &["--hosts", hosts]).await.unwrap()
}

fn run(host: &Host, line: &str) -> Finished {
    let line = format!("{line} --socket {}", host.socket.display());
    finish(&line.split(' ').map(str::to_owned).collect::<Vec<_>>())
}

/// The name and the subject of each finding that is more than a note.
fn problems(host: &Host, flags: &str) -> Vec<String> {
    let report: Value =
        serde_json::from_str(&run(host, &format!("doctor --format json {flags}")).out).unwrap();
    let findings =
        report["findings"].as_array().unwrap().iter().filter(|finding| finding["severity"] != "note");
    findings
        .map(|finding| {
            format!("{}: {}", finding["name"].as_str().unwrap(), finding["about"].as_str().unwrap())
        })
        .collect()
}

#[tokio::test]
async fn local_doctor_fails_exactly_if_no_member_can_answer() {
    // A busy test machine causes these, and they are this host's own problems.
    let is_load =
        |problem: &String| ["cpu_shortage", "stalls", "disk_"].iter().any(|name| problem.starts_with(name));
    for seed in shoal_testkit::seeds(0..30) {
        let (sandbox, mut rng) = (start("4").await, SmallRng::seed_from_u64(seed));
        let (own, others) = sandbox.hosts().split_first().unwrap();
        let mut has_answering_peer = false;
        for other in others {
            match rng.random_range(0..5) {
                0 => other.power_off().await.unwrap(),
                1 => other.freeze().await.unwrap(),
                2 => other.kill_agent().await.unwrap(),
                _ => has_answering_peer = true,
            }
        }
        if seed % 3 == 0 {
            sandbox.partition(&[&[own]]).await.unwrap();
            has_answering_peer = false;
        }

        let mut found = problems(own, "--local");

        if has_answering_peer {
            found.retain(|problem| !is_load(problem));
        }
        assert_eq!(found.is_empty(), has_answering_peer, "seed {seed}: {found:?}");
    }
}

#[tokio::test]
async fn doctor_tries_the_last_writer_whatever_became_of_its_agent() {
    for fate in ["leaves", "is killed", "deregisters"] {
        let sandbox = start("app,old,standby").await;
        let [app, old, standby] = sandbox.hosts() else { unreachable!() };
        let server = TcpListener::bind((old.ip, 0)).unwrap();
        let port = server.local_addr().unwrap().port();
        let writer = Service::new("pg").port(port).single_writer();
        standby.client().register(writer.clone()).await.unwrap();
        assert_eq!(run(standby, "maintenance on").code, Some(0));
        old.client().register(writer).await.unwrap();
        app.wait_for("pg", &[old]).await.unwrap();
        match fate {
            "leaves" => assert_eq!(run(old, "leave").code, Some(0)),
            "is killed" => old.kill_agent().await.unwrap(),
            _ => assert_eq!(run(old, "deregister pg").code, Some(0)),
        }
        app.wait_for("pg", &[]).await.unwrap();
        let of_writer = || {
            let mut found = problems(app, "--service pg");
            found.retain(|problem| problem.starts_with("writer_"));
            found
        };

        assert_eq!(of_writer(), ["writer_answers: pg on old"], "its agent {fate}");
        drop(server);
        assert_eq!(of_writer(), ["writer_refuses: pg on old"], "its agent {fate}");
        app.restart_agent().await.unwrap();
        assert_eq!(of_writer(), ["writer_unknown: pg"], "its agent {fate}");
    }
}

#[tokio::test]
async fn forced_drain_prints_the_objection() {
    let sandbox = start("2").await;

    let forced = run(&sandbox.hosts()[0], "maintenance on --node n2.example.net --force");

    assert_eq!(forced.code, Some(0));
    assert!(
        forced.err.contains(r#"warning: forced although no member is named "n2.example.net""#),
        "{}",
        forced.err
    );
}

#[tokio::test]
async fn doctor_finds_a_second_primary_and_knows_when_it_is_cut_off() {
    let sandbox = start("app,old,new").await;
    let [app, old, new] = sandbox.hosts() else { unreachable!() };
    let mut servers = Vec::new();
    for (host, writers) in [(old, &[old][..]), (new, &[])] {
        let server = TcpListener::bind((host.ip, 0)).unwrap();
        let writer = Service::new("pg").port(server.local_addr().unwrap().port()).single_writer();
        host.client().register(writer.ttl("1h")).await.unwrap();
        assert_eq!(run(host, "heartbeat pg").code, Some(0));
        app.wait_for("pg", writers).await.unwrap();
        servers.push(server);
    }
    let await_findings = |expected: &[&str]| {
        let mut found = Vec::new();
        poll(PATIENCE, || {
            found = problems(app, "--service pg");
            found.retain(|problem| problem.starts_with("writer_"));
            found.sort();
            (found == expected).then_some(())
        });
        assert_eq!(found, expected);
    };
    await_findings(&["writer_answers: pg on new", "writer_answers: pg on old", "writer_conflict: pg"]);

    assert_eq!(run(new, "maintenance on").code, Some(0));
    app.wait_for("pg", &[old]).await.unwrap();
    assert_eq!(run(old, "heartbeat pg --status critical").code, Some(0));
    servers.remove(0);
    await_findings(&["writer_answers: pg on new", "writer_refuses: pg on old"]);

    for host in [old, new] {
        host.kill_agent().await.unwrap();
    }
    await_findings(&["writer_answers: pg on new", "writer_refuses: pg on old", "writer_unknown: pg"]);
}

#[tokio::test]
async fn doctor_tries_the_writers_port_on_members_that_have_left() {
    let sandbox = start("app,old,new,retired").await;
    let [app, old, new, retired] = sandbox.hosts() else { unreachable!() };
    let server = TcpListener::bind((new.ip, 0)).unwrap();
    let writer = Service::new("pg").port(server.local_addr().unwrap().port()).single_writer();
    old.client().register(writer.clone()).await.unwrap();
    app.wait_for("pg", &[old]).await.unwrap();
    new.client().register(writer).await.unwrap();
    app.wait_for("pg", &[]).await.unwrap();
    for host in [retired, new] {
        assert_eq!(run(host, "leave").code, Some(0));
    }
    app.wait_for("pg", &[old]).await.unwrap();
    assert_eq!(run(old, "maintenance on").code, Some(0));
    app.wait_for("pg", &[]).await.unwrap();

    let mut found = problems(app, "--service pg");

    found.sort();
    assert_eq!(found, ["service_unavailable: pg", "writer_answers: pg on new", "writer_refuses: pg on old"]);
}
