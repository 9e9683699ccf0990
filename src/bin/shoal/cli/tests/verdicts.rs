//! Tests that the commands show the agent's one reason for each instance, to people and to scripts.

use super::{answer, refused, shoal};
use crate::cli::{Commands, dispatch};
use crate::console::output::Output;
use clap::{CommandFactory as _, Parser as _};
use shoal::agent::testing::TestAgent;
use shoal::serve::api::testing::{key, service_record};
use shoal_protocol::model::{CheckId, CheckRecord, CheckStatus, MemberStatus, PackedCheck, ServiceRecord};

/// The lines that a command prints on a terminal, with single spaces between their words.
fn on_terminal(agent: &TestAgent, line: &[&str]) -> Vec<String> {
    let socket = agent.socket();
    let cli = Commands::parse_from(
        [&["shoal"], line, &["--socket", socket.to_str().expect("a plain path")]].concat(),
    );
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let mut output = Output::new(&mut out, &mut err).on_terminal(Some(200));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    assert!(runtime.block_on(dispatch(cli.command, Commands::command(), &mut output)).is_ok());
    lines(&String::from_utf8([out, err].concat()).expect("text"))
}

fn lines(text: &str) -> Vec<String> {
    text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

/// An agent whose service `web` has a passing instance, a critical one, and one on a failed host.
fn degraded() -> TestAgent {
    let agent = TestAgent::start();
    answer(&agent, &["register", "web", "80", "--id", "a"]);
    answer(&agent, &["register", "web", "81", "--id", "b", "--check-ttl", "1h"]);
    answer(&agent, &["heartbeat", "b", "--status", "critical", "--note", "disk full"]);
    agent.world().node("n2", 2, MemberStatus::Alive);
    agent.world().checked_service("n2", service_record("c", "web", &[], 80), CheckStatus::Critical);
    agent.world().node("n2", 2, MemberStatus::Failed);
    agent
}

#[test]
fn people_see_how_many_are_returned_and_one_reason_for_each_of_the_rest() {
    let agent = degraded();
    let counts = "1 of 3 returned, 1 critical, 1 on a failed host";

    let overview = on_terminal(&agent, &["services"]);
    assert_eq!(overview[0], "SERVICE HEALTH INSTANCES");
    assert!(overview[1].starts_with("web degraded for ") && overview[1].ends_with(counts), "{overview:?}");

    let table = on_terminal(&agent, &["services", "web"]);
    assert_eq!(
        table[..3],
        [
            "NODE ID ADDRESS RETURNED NOTE",
            "n1 a 10.0.0.1:80 yes -",
            "n1 b 10.0.0.1:81 no, critical service:b: disk full"
        ]
    );
    assert!(table[3].starts_with("n2 c 10.0.0.2:80 no, on a failed host "), "{table:?}");
    assert!(table[4].ends_with(counts), "{table:?}");
}

#[test]
fn scripts_keep_their_columns() {
    let agent = degraded();
    let overview = lines(&answer(&agent, &["services"]));
    assert_eq!(overview[0], "SERVICE INSTANCES PASSING WARNING CRITICAL TAGS HEALTH");
    assert!(overview[1].starts_with("web 3 1 0 2 - degraded for "), "{overview:?}");

    let table = lines(&shoal(&agent, &["services", "web"]).1);
    assert_eq!(table[0], "NODE ID ADDRESS STATUS TAGS RETURNED NOTE");
    assert_eq!(table[2], "n1 b 10.0.0.1:81 critical - no service:b is critical (disk full)");
    assert!(table[3].starts_with("n2 c 10.0.0.2:80 critical - no its node has failed"), "{table:?}");
}

#[test]
fn drained_instance_is_never_called_critical() {
    let agent = TestAgent::start();
    answer(&agent, &["register", "web", "80", "--id", "a"]);
    answer(&agent, &["register", "web", "81", "--id", "b", "--check-ttl", "1h", "--status", "critical"]);
    answer(&agent, &["maintenance", "on", "--service", "b", "--reason", "new disks"]);

    assert_eq!(on_terminal(&agent, &["services"])[1], "web healthy 1 of 2 returned, 1 in maintenance");
    assert_eq!(on_terminal(&agent, &["services", "web"])[2], "n1 b 10.0.0.1:81 no, in maintenance new disks");
    assert_eq!(
        lines(&answer(&agent, &["services", "web"]))[2],
        "n1 b 10.0.0.1:81 maintenance - no new disks"
    );
    let (_, _, explained) = shoal(&agent, &["resolve", "web", "--explain"]);
    assert!(explained.ends_with("(b on n1): it is in maintenance (new disks)\n"), "{explained}");
}

#[test]
fn service_on_another_hosts_loopback_is_explained() {
    let agent = TestAgent::start();
    agent.world().node("n2", 2, MemberStatus::Alive);
    let record = ServiceRecord { address: "127.0.0.1".to_owned(), ..service_record("a", "web", &[], 80) };
    agent.world().service("n2", record);

    let (_, why) = refused(&agent, &["resolve", "web"]);
    assert!(
        why.ends_with("a on n2: its address is on loopback, so only its own host can reach it\n"),
        "{why}"
    );
    let overview = on_terminal(&agent, &["services"]);
    assert!(overview[1].ends_with("0 of 1 returned, 1 on another host's loopback"), "{overview:?}");
    let (_, finding, _) = shoal(&agent, &["doctor", "--service", "web", "--format", "json"]);
    assert!(finding.contains("1 on another host's loopback"), "{finding}");
}

#[test]
fn passing_lists_the_writer_that_lookups_return_despite_its_hosts_warning() {
    let agent = TestAgent::start();
    answer(
        &agent,
        &["register", "db", "5432", "--single-writer", "--check-ttl", "1h", "--status", "passing"],
    );
    let disk = CheckRecord::new(CheckId::new("disk").expect("a valid ID"), None, CheckStatus::Warning);
    agent.world().edit(|builder| builder.put_check(key("n1"), PackedCheck::new(&disk)));

    assert_eq!(answer(&agent, &["resolve", "db", "--passing"]), "10.0.0.1:5432\n");
    assert!(shoal(&agent, &["services", "db", "--passing"]).1.contains("10.0.0.1:5432"));
    assert!(answer(&agent, &["services", "--passing"]).contains("\ndb "));
}
