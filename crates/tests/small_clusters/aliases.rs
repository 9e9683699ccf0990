//! Alias checks with targets on the same host, on another host, and on each other.

use super::*;
use std::sync::Arc;

fn check(id: &str, service: Option<&str>, kind: CheckKind) -> LocalCommand {
    LocalCommand::RegisterCheck(Box::new(CheckDefinition::new(
        CheckId::new(id).expect("valid"),
        service.map(|s| InstanceId::new(s).expect("valid")),
        kind,
    )))
}

fn alias(id: &str, of: Option<&str>, node: Option<u16>, target: Option<&str>) -> LocalCommand {
    let alias = Alias {
        node: node.map(|n| identity(n, 1).name),
        service: target.map(|s| InstanceId::new(s).expect("valid")),
    };
    check(id, of, CheckKind::Alias(Arc::new(alias)))
}

fn ttl(id: &str, service: Option<&str>) -> LocalCommand {
    check(id, service, CheckKind::Ttl { ttl: Duration::from_secs(3_600) })
}

fn beat(id: &str, status: CheckStatus) -> LocalCommand {
    let id = CheckId::new(id).expect("valid");
    LocalCommand::UpdateCheck { id, status, output: format!("said {status}") }
}

fn apply(net: &mut Net, n: u16, commands: &[LocalCommand]) {
    for command in commands {
        net.with(n, |a, now| a.apply(command, now)).expect("accepted");
    }
}

fn status(net: &Net, n: u16, id: &str) -> (CheckStatus, String) {
    let check = &net.agent(n).local().checks[id];
    (check.status, check.output.to_string())
}

use CheckStatus::{Critical, Passing, Warning};

#[test]
fn alias_check_has_the_worst_status_of_an_instance_and_its_node() {
    let mut net = Net::of(1);
    apply(&mut net, 1, &[alias("of-db", None, None, Some("db"))]);
    assert_eq!(status(&net, 1, "of-db"), (Critical, "no instance \"db\" on this node".to_owned()));
    apply(&mut net, 1, &[service("db")]);
    // An alias check of the node itself counts for other alias checks, but not for itself.
    assert_eq!(status(&net, 1, "of-db"), (Passing, "No checks found.".to_owned()));
    apply(&mut net, 1, &[ttl("a", Some("db")), ttl("b", Some("db"))]);
    assert_eq!(status(&net, 1, "of-db").0, Critical);
    apply(&mut net, 1, &[beat("a", Passing), beat("b", Warning)]);
    let (worst, why) = status(&net, 1, "of-db");
    assert_eq!((worst, why.as_str()), (Warning, "Aliased check \"b\" failing: said warning"));
    apply(&mut net, 1, &[beat("b", Passing)]);
    assert_eq!(status(&net, 1, "of-db"), (Passing, "All checks passing.".to_owned()));
    let maintain = |enable| LocalCommand::NodeMaintenance { enable, reason: "tea".to_owned() };
    apply(&mut net, 1, &[maintain(true)]);
    assert_eq!(status(&net, 1, "of-db").0, Critical, "the node's own checks count");
    apply(&mut net, 1, &[maintain(false)]);
    assert_eq!(status(&net, 1, "of-db").0, Passing);
    apply(&mut net, 1, &[LocalCommand::DeregisterService(InstanceId::new("db").expect("valid"))]);
    assert_eq!(status(&net, 1, "of-db").0, Critical);
}

#[test]
fn mutual_alias_checks_do_not_keep_each_other_critical() {
    let mut net = Net::of(1);
    apply(&mut net, 1, &[service("a"), service("b"), ttl("real", Some("b"))]);
    apply(&mut net, 1, &[alias("a-as-b", Some("a"), None, Some("b"))]);
    apply(&mut net, 1, &[alias("b-as-a", Some("b"), None, Some("a"))]);
    assert_eq!((status(&net, 1, "a-as-b").0, status(&net, 1, "b-as-a").0), (Critical, Critical));
    apply(&mut net, 1, &[beat("real", Passing)]);
    assert_eq!((status(&net, 1, "a-as-b").0, status(&net, 1, "b-as-a").0), (Passing, Passing));
    apply(&mut net, 1, &[beat("real", Warning)]);
    assert_eq!((status(&net, 1, "a-as-b").0, status(&net, 1, "b-as-a").0), (Warning, Warning));
}

#[test]
fn alias_check_follows_an_instance_on_another_node_and_its_failure() {
    let mut net = Net::of(3);
    net.run(Duration::from_secs(3));
    apply(&mut net, 2, &[service("db"), ttl("db-ttl", Some("db"))]);
    apply(&mut net, 1, &[alias("far", None, Some(2), Some("db")), alias("lost", None, Some(9), None)]);
    assert_eq!(status(&net, 1, "lost"), (Critical, "no node is named \"n9\"".to_owned()));
    let is = |status: CheckStatus| move |net: &Net| net.agent(1).local().checks["far"].status == status;
    apply(&mut net, 2, &[beat("db-ttl", Passing)]);
    let ms = net.until(Duration::from_secs(1), is(Passing));
    assert!(ms <= 50, "took {ms} ms");
    apply(&mut net, 2, &[beat("db-ttl", Critical)]);
    net.until(Duration::from_secs(1), is(Critical));
    assert_eq!(status(&net, 1, "far").1, "Aliased check \"db-ttl\" failing: said critical");
    apply(&mut net, 2, &[beat("db-ttl", Passing)]);
    net.until(Duration::from_secs(1), is(Passing));
    net.agents.remove(&addr(2));
    net.until(Duration::from_secs(15), is(Critical));
    assert_eq!(status(&net, 1, "far").1, "node \"n2\" is failed");
    // Other nodes receive its status like that of any check.
    let key_of = EntryKey::Check(CheckId::new("far").expect("valid"));
    net.until(Duration::from_secs(1), |net| {
        matches!(net.agent(3).entry(key(1), &key_of), Some((_, _, Entry::Check(c))) if c.status == Critical)
    });
    apply(&mut net, 1, &[LocalCommand::DeregisterCheck(CheckId::new("far").expect("valid"))]);
    net.start(2, 2_000);
    net.with(2, |a, now| a.join(&[addr(1)], now));
    net.run(Duration::from_secs(3));
}

#[test]
fn alias_check_is_updated_after_a_restart() {
    let mut net = Net::of(1);
    apply(&mut net, 1, &[service("db"), ttl("t", Some("db")), alias("of-db", None, None, Some("db"))]);
    let mut local = net.agent(1).local().clone();
    // Pretend that its last known status was different.
    let other = LocalCheck { status: Passing, ..(*local.checks["of-db"]).clone() };
    local.checks.put(other);
    let agent = Agent::new(identity(1, 2_000), Config::default(), local, Vec::new(), 1, Instant::START);
    assert_eq!(agent.local().checks["of-db"].status, Critical);
}
