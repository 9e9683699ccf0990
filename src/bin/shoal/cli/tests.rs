//! Tests the output and exit codes of the commands.

mod lookup_model;
mod maintenance;
mod verdicts;

use super::support::status_age::ago;
use super::{Exit, run};
use serde_json::{Value, json};
use shoal::agent::testing::TestAgent;
use shoal::serve::api::LogStyle;
use shoal::serve::api::testing::{key, member, service_record};
use shoal_protocol::model::{
    CheckId, CheckKind, CheckStatus, CheckTarget, InstanceId, LocalCheck, Member, MemberStatus,
    OnAgentFailure, PackedService, ServiceRecord,
};
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Arc;
use std::thread;
use std::time::Duration;
use tracing::Level;

/// Runs a command against `agent`. Returns the exit, standard output and standard error.
fn shoal(agent: &TestAgent, line: &[&str]) -> (Exit, String, String) {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let socket = agent.socket();
    let socket = socket.to_str().expect("a plain path");
    // Insert the socket before the other flags, because everything after `--` belongs to the command that
    // runs.
    let mut words = vec!["shoal", line[0], "--socket", socket];
    words.extend(&line[1..]);
    let exit = run(words, &mut out, &mut err);
    (exit, String::from_utf8(out).expect("text"), String::from_utf8(err).expect("text"))
}

fn answer(agent: &TestAgent, line: &[&str]) -> String {
    let (exit, out, err) = shoal(agent, line);
    assert_eq!((exit, err.as_str()), (Exit::Done, ""), "{line:?} printed {out}");
    out
}

fn answer_json(agent: &TestAgent, line: &[&str]) -> Value {
    serde_json::from_str(&answer(agent, &[line, &["--format", "json"]].concat())).expect("JSON")
}

fn refused(agent: &TestAgent, line: &[&str]) -> (Exit, String) {
    let (exit, out, err) = shoal(agent, line);
    assert_eq!(out, "", "{line:?} must print nothing on standard output");
    (exit, err)
}

/// The registered instance with this id.
fn registered(agent: &TestAgent, id: &str) -> Arc<ServiceRecord> {
    Arc::clone(&agent.local().services[&InstanceId::new(id).expect("valid")])
}

/// The registered check with this id.
fn registered_check(agent: &TestAgent, id: &str) -> Arc<LocalCheck> {
    Arc::clone(agent.local().checks.get(&CheckId::new(id).expect("valid")).expect("is registered"))
}

fn wait_until(condition: impl Fn() -> bool) {
    for _ in 0..4_000 {
        if condition() {
            return;
        }
        thread::park_timeout(Duration::from_millis(5));
    }
    panic!("it should not take 20 seconds");
}

#[test]
fn registers_resolves_and_deregisters_a_service() {
    let agent = TestAgent::start();
    assert_eq!(answer(&agent, &["register", "web", "http://10.0.0.7:8080"]), "web\n");
    assert_eq!(
        answer(&agent, &["register", "web", "--id", "web-2", "--port", "8081", "--tag", "v2"]),
        "web-2\n"
    );
    assert_eq!(answer(&agent, &["resolve", "web"]), "10.0.0.7:8080\n10.0.0.1:8081\n");
    assert_eq!(answer(&agent, &["deregister", "web"]), "deregistered web\n");
    assert_eq!(answer(&agent, &["deregister", "web-2", "-q"]), "");
    assert_eq!(refused(&agent, &["resolve", "web"]).0, Exit::No);
}

#[test]
fn registers_what_the_flags_describe() {
    let agent = TestAgent::start();
    let line = "register web --port 80 --address 10.0.0.7 --tag a --tag b --meta k=v --weight 5 --check-ttl 1m30s \
                --check-http http://10.0.0.7/health --interval 5s --timeout 2s";
    let row = answer_json(&agent, &line.split_whitespace().collect::<Vec<_>>());
    assert_eq!(row, json!({"id": "web", "service": "web", "status": "passing"}));
    let service = registered(&agent, "web");
    assert_eq!((service.address.as_str(), service.port), ("10.0.0.7", 80));
    assert_eq!(service.tags, ["a", "b"]);
    assert_eq!(service.meta, BTreeMap::from([("k".to_owned(), "v".to_owned())]));
    assert_eq!((service.weights.passing, service.weights.warning), (5, 5));
    let ttl = registered_check(&agent, "service:web");
    assert_eq!(ttl.definition.kind, CheckKind::Ttl { ttl: Duration::from_secs(90) });
    assert_eq!(ttl.status, CheckStatus::Passing);
    let http = registered_check(&agent, "service:web:2");
    let CheckKind::ActiveCheck(http) = &http.definition.kind else { panic!("{http:?}") };
    assert!(matches!(&http.target, CheckTarget::Http(http) if http.url == "http://10.0.0.7/health"));
    assert_eq!((http.interval, http.timeout), (Duration::from_secs(5), Duration::from_secs(2)));
}

#[test]
fn unknown_id_error_lists_instances_on_other_hosts() {
    let agent = TestAgent::start();
    for (node, number, id) in [("n2", 2, "web-1"), ("n3", 3, "web-2")] {
        agent.world().node(node, number, MemberStatus::Alive);
        agent.world().service(node, service_record(id, "web", &[], 80));
    }
    for line in [["maintenance", "on", "--service", "web"].as_slice(), &["deregister", "web"]] {
        let (exit, err) = refused(&agent, line);
        assert_eq!(exit, Exit::No);
        assert!(err.contains("web-1 on n2, web-2 on n3"), "{err}");
    }
    let (_, err) = refused(&agent, &["deregister", "web-2"]);
    assert!(err.contains("host that has it: web-2 on n3"), "{err}");
}

#[test]
fn registration_is_the_first_heartbeat_unless_a_status_is_given() {
    let agent = TestAgent::start();
    let status = || registered_check(&agent, "service:web").status;
    answer(&agent, &["register", "web", "--check-ttl", "10s", "--status", "critical"]);
    assert_eq!(status(), CheckStatus::Critical);
    answer(&agent, &["register", "web", "--check-ttl", "10s"]);
    assert_eq!(status(), CheckStatus::Passing);
    answer(&agent, &["heartbeat", "web", "--status", "warning", "--note", "slow"]);
    assert_eq!(status(), CheckStatus::Warning);
}

#[test]
fn prints_the_agents_error_text() {
    let agent = TestAgent::start();
    let (exit, err) = refused(&agent, &["register", "web", "--address", "10.0.0.7:80"]);
    assert_eq!(exit, Exit::Usage);
    assert_eq!(
        err,
        "shoal: Invalid Address \"10.0.0.7:80\": expected an IP address or a host name, without a port\n"
    );
}

#[test]
fn invalid_arguments_exit_with_2_and_send_no_request() {
    let agent = TestAgent::start();
    for line in [
        "register",
        "register web http://10.0.0.7:8080 --port 80",
        "register web grpc://10.0.0.7",
        "register web --check-ttl 10",
        "register web --check-ttl 0s",
        "register web --status critical",
        "register web --interval 5s",
        "register web --meta k",
        "register web --port 70000",
        "heartbeat web --status sick",
        "heartbeat web --port 80",
        "members --status gone",
        "services --near n1",
        "watch --count 0",
        "watch --debounce 1s",
        "render only-one",
        "render a - --once --verify true",
        "render a b --once --interval 1s",
        "top --format json",
        "join",
        "maintenance perhaps",
        "frobnicate",
        "services --format yaml",
    ] {
        let (exit, err) = refused(&agent, &line.split_whitespace().collect::<Vec<_>>());
        assert_eq!(exit, Exit::Usage, "{line}: {err}");
        assert!(!err.is_empty(), "{line}");
    }
    assert_eq!(agent.asked(""), 0);
    let (exit, _, err) = shoal(&agent, &["services", "--socket", "tcp://nowhere"]);
    assert_eq!(exit, Exit::Usage, "{err}");
}

#[test]
fn without_an_agent_commands_exit_with_3_and_name_the_socket() {
    let agent = TestAgent::start();
    agent.stop();
    for line in [
        "register web",
        "deregister web",
        "heartbeat web",
        "heartbeat web --every 1s",
        "heartbeat web -- /bin/true",
        "services",
        "services web",
        "resolve web",
        "members",
        "checks",
        "checks web",
        "watch",
        "render /dev/null /dev/null",
        "top --once",
        "join 10.0.0.2",
        "leave",
        "force-leave n2",
        "maintenance on",
        "info",
        "metrics",
        "rtt n2",
        "reload",
    ] {
        let (exit, err) = refused(&agent, &line.split_whitespace().collect::<Vec<_>>());
        assert_eq!(exit, Exit::NoAgent, "{line}: {err}");
        assert!(
            err.contains(agent.socket().to_str().expect("plain")) && err.contains("shoal agent"),
            "{err}"
        );
    }
}

#[test]
fn suggests_a_similar_name_for_an_unknown_one() {
    let agent = TestAgent::start();
    for id in ["web-1", "web-2"] {
        answer(&agent, &["register", "web", "--id", id, "--check-ttl", "10s"]);
    }
    answer(&agent, &["register", "db"]);
    for (line, want) in [
        ("deregister wbe-1", "did you mean \"web-1\"?"),
        ("deregister web", "expected one of web-1, web-2"),
        (
            "deregister orders",
            "this host has no instance \"orders\"; `shoal services NAME` shows the IDs of a service\n",
        ),
        ("maintenance on --service wep-2", "did you mean \"web-2\"?"),
        ("heartbeat wb-1", "did you mean \"web-1\"?"),
        ("heartbeat db", "no TTL check"),
        ("services wbe", "did you mean \"web\"?"),
        ("resolve we", "did you mean \"web\"?"),
        ("checks wbe", "did you mean \"web\"?"),
        ("force-leave n3", "did you mean \"n1\"?"),
        ("services web --node n9", "none of the 2 instances of web matches --node n9"),
    ] {
        let words: Vec<&str> = line.split_whitespace().collect();
        let (exit, err) = refused(&agent, &words);
        assert_eq!(exit, Exit::No, "{line}: {err}");
        assert!(err.contains(want), "{line}: {err}");
    }
}

#[test]
fn distinguishes_unhealthy_from_unknown_services() {
    let agent = TestAgent::start();
    answer(&agent, &["register", "web", "--port", "80", "--check-ttl", "10s"]);
    let sick = ["heartbeat", "web", "--status", "critical", "--note", "disk\nfull"];
    answer(&agent, &sick);
    let (exit, err) = refused(&agent, &["resolve", "web"]);
    assert_eq!(exit, Exit::No);
    assert_eq!(
        err,
        "shoal: the only instance of web is not usable:\n  web on n1: service:web is critical (disk full)\n"
    );
    let (exit, out, err) = shoal(&agent, &["resolve", "nope", "--format", "json"]);
    assert_eq!((exit, out.as_str()), (Exit::No, "[]\n"));
    assert!(err.contains("no service \"nope\" is registered"), "{err}");
    answer(&agent, &["heartbeat", "web", "--status", "warning"]);
    assert_eq!(answer(&agent, &["resolve", "web"]), "10.0.0.1:80\n");
}

#[test]
fn reports_that_a_registration_replaced_another_address() {
    let agent = TestAgent::start();
    let register = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        let (exit, out, err) = shoal(&agent, &[&["register"], words.as_slice()].concat());
        assert_eq!(exit, Exit::Done, "{err}");
        (out, err)
    };
    assert_eq!(register("web 8080"), ("web\n".to_owned(), String::new()));
    assert_eq!(register("web 8080").1, "");
    let (_, err) = register("web 10.0.0.7:8081");
    assert_eq!(
        err,
        "shoal: web moved from this node:8080 to 10.0.0.7:8081; to register a second instance, pass --id\n"
    );
    assert_eq!(register("web 10.0.0.7:8082 --id web-2").1, "");
    assert!(
        register("db 1 --id web-2").1.contains("web-2 was an instance of web and is now an instance of db")
    );
}

#[test]
fn warns_of_a_loopback_address_on_a_node_with_another_address() {
    let agent = TestAgent::start();
    let line = ["register", "web", "http://127.0.0.1:8080"];
    let own = member("n1", 1, MemberStatus::Alive);
    let on_loopback = Member { addr: "127.0.0.1:7946".parse().expect("valid"), ..own.clone() };
    agent.world().edit(|builder| builder.set_member(on_loopback));
    assert_eq!(shoal(&agent, &line).2, "");
    agent.world().edit(|builder| builder.set_member(own));
    let (_, out, err) = shoal(&agent, &line);
    assert_eq!(out, "web\n");
    assert!(err.contains("127.0.0.1:8080") && err.contains("10.0.0.1") && err.contains("--address"), "{err}");
    assert_eq!(shoal(&agent, &["register", "web", "8080", "-q"]).2, "");
}

#[test]
fn deregister_after_applies_to_the_check() {
    let agent = TestAgent::start();
    answer(&agent, &["register", "web", "8080", "--check-ttl", "10s", "--deregister-after", "2m"]);
    let definition = &registered_check(&agent, "service:web").definition;
    assert_eq!(definition.deregister_critical_after, Some(Duration::from_secs(120)));
    let (_, err) = refused(&agent, &["register", "web", "8080", "--deregister-after", "2m"]);
    assert!(err.contains("--deregister-after needs a check"), "{err}");
}

#[test]
fn registers_what_happens_if_the_agent_fails() {
    let agent = TestAgent::start();
    answer(&agent, &["register", "web", "8080", "--on-agent-failure", "critical"]);
    assert_eq!(registered(&agent, "web").on_agent_failure(), OnAgentFailure::Critical);
    let (_, err) = refused(&agent, &["register", "web", "8080", "--on-agent-failure", "remove"]);
    assert!(err.contains("remove") && err.contains("verify, critical"), "{err}");
}

#[test]
fn marks_instances_whose_agent_does_not_answer() {
    let agent = TestAgent::start();
    let world = agent.world();
    // Other members can check an instance only at the address of its node.
    let elsewhere = ServiceRecord { address: "db.example".to_owned(), ..service_record("c", "db", &[], 80) };
    for (node, number, record) in [
        ("n2", 2, service_record("a", "web", &[], 80)),
        ("n3", 3, service_record("b", "web", &[], 80)),
        ("n4", 4, elsewhere),
    ] {
        world.node(node, number, MemberStatus::Alive);
        world.service(node, record);
    }
    world.edit(|builder| {
        let open_ports = Some(Arc::new(BTreeMap::from([(80, 3)])));
        builder.set_member(Member { open_ports, ..member("n3", 3, MemberStatus::Failed) });
        builder.set_member(member("n4", 4, MemberStatus::Failed));
    });
    let (_, table, note) = shoal(&agent, &["services", "web"]);
    assert!(note.starts_with("shoal: web has been degraded for "), "{note}");
    assert!(table.lines().next().is_some_and(|header| header.ends_with("NOTE")), "{table}");
    assert!(table.contains("answers to 3 members") && !table.contains("Agent alive"), "{table}");
    let rows = answer_json(&agent, &["services", "web"]);
    assert_eq!((&rows[0]["in_use_because"], &rows[0]["last_resort"]), (&json!(null), &json!(false)));
    assert_eq!(answer_json(&agent, &["services", "db"])[0]["last_resort"], true);
}

#[test]
fn reports_checks_that_have_not_run_yet() {
    let agent = TestAgent::start();
    answer(&agent, &["register", "web", "--check-http", "http://10.0.0.1/health"]);
    let (_, err) = refused(&agent, &["resolve", "web"]);
    assert!(err.contains("service:web has not run yet, first run within 1s"), "{err}");
}

#[test]
fn lists_passing_instances_first_and_puts_brackets_around_ipv6() {
    let agent = TestAgent::start();
    agent.world().node("n2", 2, MemberStatus::Alive);
    for (id, address, status) in [
        ("a", "10.0.0.5", CheckStatus::Warning),
        ("b", "10.0.0.6", CheckStatus::Critical),
        ("c", "2001:db8::7", CheckStatus::Passing),
    ] {
        let record = ServiceRecord { address: address.to_owned(), ..service_record(id, "web", &["v2"], 80) };
        agent.world().checked_service("n2", record, status);
    }
    assert_eq!(answer(&agent, &["resolve", "web"]), "[2001:db8::7]:80\n10.0.0.5:80\n");
    assert_eq!(agent.asked("GET /v1/health/service/web?ranked&near=_agent"), 1);
    assert_eq!(answer(&agent, &["resolve", "web", "--one"]), "[2001:db8::7]:80\n");
    let rows = answer_json(&agent, &["resolve", "web", "--passing", "--tag", "v2"]);
    assert_eq!((&rows[0]["id"], &rows[0]["status"]), (&json!("c"), &json!("passing")));
    assert_eq!(agent.asked("GET /v1/health/service/web?ranked&passing=true&tag=v2&near=_agent"), 1);
}

#[test]
fn prints_lists_as_tables_or_json_arrays() {
    let agent = TestAgent::start();
    let (exit, out, err) = shoal(&agent, &["services"]);
    assert_eq!((exit, out.as_str(), err.as_str()), (Exit::Done, "", "shoal: no services are registered\n"));
    assert_eq!(answer(&agent, &["services", "-q"]), "");
    assert_eq!(answer_json(&agent, &["services"]), json!([]));

    answer(&agent, &["register", "web", "--port", "80", "--tag", "v2", "--check-ttl", "10s"]);
    let want = "SERVICE  INSTANCES  PASSING  WARNING  CRITICAL  TAGS  HEALTH\n\
                web      1          1        0        0         v2    healthy\n";
    assert_eq!(answer(&agent, &["services"]), want);
    let want =
        "NODE  ID   ADDRESS      STATUS   TAGS  RETURNED\nn1    web  10.0.0.1:80  passing  v2    yes\n";
    assert_eq!(answer(&agent, &["services", "web"]), want);
    let rows = answer_json(&agent, &["services", "web"]);
    assert_eq!(
        rows[0]["checks"][1],
        json!({"id": "service:web", "name": "Service 'web' check", "status": "passing", "output": ""})
    );

    let want = "NODE  CHECK        SERVICE  STATUS   OUTPUT\nn1    service:web  web      passing  -\n";
    assert_eq!(answer(&agent, &["checks", "web"]), want);
    assert_eq!(answer_json(&agent, &["checks"])[1]["service_id"], "web");
    assert_eq!(shoal(&agent, &["checks", "--fail-on", "passing"]).0, Exit::No);
    answer(&agent, &["checks", "--fail-on", "warning"]);

    let failed = member("n2", 2, MemberStatus::Failed);
    agent.world().node("n2", 2, MemberStatus::Alive);
    agent.world().edit(|builder| {
        builder.set_member(Member { rtt: Some(Duration::from_micros(420)), ..failed });
    });
    let (since, gap) = (ago(0), " ".repeat(ago(0).len() - "SINCE".len()));
    let want = format!(
        "NAME  ADDRESS        STATUS  RTT    SINCE{gap}  TAGS\n\
         n1    10.0.0.1:7946  alive   -      -    {gap}  rack=r1\n\
         n2    10.0.0.2:7946  failed  420us  {since}  rack=r2\n"
    );
    assert_eq!(answer(&agent, &["members"]), want);
    let rows = answer_json(&agent, &["members", "--status", "alive"]);
    let want = json!([{"name": "n1", "address": "10.0.0.1:7946", "status": "alive",
        "tags": {"rack": "r1"}, "rtt_ms": null, "flapping": false, "restarting": false, "since_unix_ms": 0,
        "version": "0.1.0"}]);
    assert_eq!(rows, want);
}

#[test]
fn members_shows_versions_while_live_members_run_several() {
    let agent = TestAgent::start();
    agent.world().node("n2", 2, MemberStatus::Left);
    agent.world().set_version("n2", "0.0.9");
    assert!(!answer(&agent, &["members"]).contains("VERSION"), "n2 has left");
    agent.world().node("n3", 3, MemberStatus::Alive);
    agent.world().set_version("n3", "0.2.0+a");
    let text = answer(&agent, &["members"]);
    let versions: Vec<&str> = text.lines().filter_map(|line| line.split_whitespace().rev().nth(1)).collect();
    assert_eq!(versions, ["VERSION", "0.1.0", "0.0.9", "0.2.0+a"], "{text}");
}

#[test]
fn agent_commands_reach_the_agent() {
    let agent = TestAgent::start();
    agent.world().node("n2", 2, MemberStatus::Failed);
    answer(&agent, &["register", "web"]);
    let info = answer(&agent, &["info"]);
    let pairs: Vec<(&str, &str)> = info.lines().map(|l| l.split_once("  ").expect("two columns")).collect();
    assert!(pairs.is_sorted(), "{info}");
    let second_column = |(key, value): &(&str, &str)| key.len() + value.len() - value.trim_start().len();
    assert!(pairs.iter().all(|pair| second_column(pair) == second_column(&pairs[0])), "{info}");
    let value = |key| pairs.iter().find(|(known, _)| *known == key).map(|(_, value)| value.trim_start());
    assert_eq!(
        [value("cluster"), value("members.alive"), value("node")],
        [Some("dc1"), Some("1"), Some("n1")]
    );
    assert!(!info.contains("counters"), "`shoal metrics` prints them: {info}");
    assert_eq!(answer_json(&agent, &["info"])["members"]["alive"], 1);
    assert!(answer(&agent, &["metrics"]).contains("\nshoal_members{state=\"alive\"} 1\n"));
    assert_eq!(answer(&agent, &["maintenance", "on", "--reason", "a b"]), "this node is in maintenance\n");
    assert_eq!(agent.asked("PUT /v1/agent/maintenance?enable=true&reason=a b"), 1);
    assert!(refused(&agent, &["resolve", "web"]).1.contains("(a b)"));
    let (_, table, note) = shoal(&agent, &["services", "web"]);
    assert!(table.contains("whole node: a b") && note.ends_with("1 in maintenance\n"), "{table}{note}");
    assert_eq!(answer_json(&agent, &["maintenance"])[0]["reason"], "a b");
    answer(&agent, &["maintenance", "off"]);
    assert_eq!(answer(&agent, &["maintenance", "off", "--service", "web"]), "web is out of maintenance\n");
    assert_eq!(answer(&agent, &["force-leave", "n2", "--prune"]), "marked n2 as left\n");
    assert_eq!(agent.asked("PUT /v1/agent/force-leave/n2?prune=true"), 1);
    answer(&agent, &["reload"]);
    assert_eq!(answer(&agent, &["leave", "-q"]), "");
}

#[test]
fn monitor_prints_all_log_lines_until_the_agent_ends() {
    for (flags, style, query) in [
        (["--log-level", "warn"].as_slice(), LogStyle::Text, "loglevel=warn"),
        (&["--json"], LogStyle::Json, "loglevel=info&logjson=true"),
    ] {
        let agent = TestAgent::start();
        let logs = agent.world().logs;
        let out = thread::scope(|scope| {
            scope.spawn(|| {
                wait_until(|| logs.wanted(style).is_some());
                for (level, line) in
                    [(Level::WARN, "a line\n"), (Level::DEBUG, "a detail\n"), (Level::ERROR, "another\n")]
                {
                    logs.publish(level, style, line.as_bytes());
                }
                agent.stop();
            });
            answer(&agent, &[&["monitor"], flags].concat())
        });
        assert_eq!(out, "a line\nanother\n");
        assert_eq!(agent.asked(&format!("GET /v1/agent/monitor?{query}")), 1);
    }
}

#[test]
fn join_succeeds_if_one_address_answers() {
    let agent = TestAgent::start();
    assert!(shoal(&agent, &["join", "10.0.0.1"]).2.contains("still the only member"));
    agent.world().node("n2", 2, shoal_protocol::model::MemberStatus::Alive);
    let (exit, out, err) = shoal(&agent, &["join", "192.0.2.1:7946", "10.0.0.2"]);
    assert_eq!((exit, out.as_str()), (Exit::Done, "joined through 10.0.0.2\n"));
    assert_eq!(err, "shoal: no answer yet from 192.0.2.1:7946; the agent keeps trying\n");
    assert_eq!(refused(&agent, &["join", "192.0.2.1:7946"]).0, Exit::No);
}

/// Runs `shoal watch` with these arguments, and `change` as soon as it watches.
fn watch(agent: &TestAgent, line: &[&str], change: impl FnOnce() + Send) -> String {
    let before = agent.asked("GET /v1/shoal/watch");
    thread::scope(|scope| {
        scope.spawn(|| {
            wait_until(|| agent.asked("GET /v1/shoal/watch") > before);
            change();
        });
        answer(agent, &[&["watch"], line].concat())
    })
}

#[test]
fn watch_prints_one_json_line_per_change() {
    let agent = TestAgent::start();
    let world = agent.world();
    let out = watch(&agent, &["web", "--count", "2"], || {
        world.service("n1", service_record("web", "web", &[], 80));
        world.service("n1", service_record("web", "web", &[], 81));
    });
    let lines: Vec<Value> = out.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert_eq!(lines.len(), 2);
    assert_eq!(
        (&lines[0]["kind"], &lines[0]["instance"]["service"]["ID"]),
        (&json!("instance-added"), &json!("web"))
    );
    assert_eq!((&lines[1]["kind"], &lines[1]["instance"]["port"]), (&json!("instance-changed"), &json!(81)));
    let index = |line: &Value| line["index"].as_u64().expect("a number");
    assert_eq!(index(&lines[1]), index(&lines[0]) + 1);
    assert_eq!(agent.asked("GET /v1/shoal/watch?service=web"), 1);
    let out = answer(&agent, &["watch", "--snapshot", "--count", "1"]);
    assert!(out.contains("\"kind\":\"snapshot\""), "{out}");
}

#[test]
fn watch_runs_its_command_once_per_batch() {
    let agent = TestAgent::start();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("runs");
    let command = format!("echo \"$SHOAL_SERVICE $SHOAL_CHANGES $(wc -l)\" >> {}", file.display());
    let two_changes = || {
        agent.world().edit(|builder| {
            for id in ["web-1", "web-2"] {
                builder.put_service(key("n1"), PackedService::new(&service_record(id, "web", &[], 80)));
            }
        });
    };
    assert_eq!(watch(&agent, &["web", "-q", "--count", "2", "--exec", &command], two_changes), "");
    let runs = std::fs::read_to_string(&file).expect("it ran");
    assert_eq!(runs.split_whitespace().collect::<Vec<_>>(), ["web", "2", "2"]);
}

/// A pipe that its reader closed, as `head -1` does.
struct Closed;

impl Write for Closed {
    fn write(&mut self, _: &[u8]) -> io::Result<usize> {
        Err(io::ErrorKind::BrokenPipe.into())
    }
    fn flush(&mut self) -> io::Result<()> {
        Err(io::ErrorKind::BrokenPipe.into())
    }
}

#[test]
fn closed_pipe_is_not_an_error() {
    let agent = TestAgent::start();
    answer(&agent, &["register", "web", "--port", "80"]);
    let socket = agent.socket();
    let socket = socket.to_str().expect("plain");
    for command in [["services"].as_slice(), &["members"], &["watch", "--snapshot"], &["info"], &["metrics"]]
    {
        let line = [&["shoal"], command, &["--socket", socket]].concat();
        assert_eq!(run(line, &mut Closed, &mut Closed), Exit::Done, "{command:?}");
    }
    for line in [["shoal", "completions", "bash"].as_slice(), &["shoal", "man"], &["shoal", "--help"]] {
        assert_eq!(run(line, &mut Closed, &mut Closed), Exit::Done, "{line:?}");
    }
}

#[test]
fn help_completions_and_manual_contain_all_commands() {
    let printed = |line: &[&str]| {
        let mut out = Vec::new();
        assert_eq!(run(line, &mut out, &mut io::sink()), Exit::Done, "{line:?}");
        String::from_utf8(out).expect("text")
    };
    for line in [["shoal", "--help"].as_slice(), &["shoal", "completions", "bash"], &["shoal", "man"]] {
        let text = printed(line);
        // Manual pages escape hyphens with a backslash.
        let text = text.replace('\\', "");
        for command in ["register", "heartbeat", "force-leave", "watch", "render", "top", "maintenance"] {
            assert!(text.contains(command), "{line:?} does not contain {command}");
        }
    }
    assert!(printed(&["shoal", "man", "register"]).contains("check"));
    assert!(printed(&["shoal", "--version"]).contains(shoal::VERSION));
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().to_str().expect("plain");
    printed(&["shoal", "man", "--dir", path]);
    assert!(directory.path().join("shoal-register.1").exists());
}

#[test]
fn argument_definitions_are_valid() {
    use clap::CommandFactory;
    super::Commands::command().debug_assert();
}

#[test]
fn rtt_prints_whether_the_time_was_measured() {
    let agent = TestAgent::start();
    let world = agent.world();
    for (name, number) in [("n2", 2), ("n3", 3), ("n4", 4)] {
        world.node(name, number, MemberStatus::Alive);
    }
    world.place("n2", 2, Some(0.42), Some(0.0));
    world.place("n3", 3, None, Some(11.3456));
    assert_eq!(answer(&agent, &["rtt", "n2"]), "n1 to n2: 420us (measured)\n");
    assert_eq!(agent.asked("GET /v1/shoal/rtt?a=_agent&b=n2"), 1);
    assert_eq!(answer(&agent, &["rtt", "n2", "n3"]), "n2 to n3: 12.3ms (estimated)\n");
    let row = answer_json(&agent, &["rtt", "n2", "n3"]);
    assert_eq!(row, json!({"a": "n2", "b": "n3", "rtt_ms": 12.3456, "source": "estimated"}));
    let (exit, err) = refused(&agent, &["rtt", "n4"]);
    assert_eq!(exit, Exit::No);
    assert!(err.contains("no round-trip time between n1 and n4 is known yet"), "{err}");
    let (exit, err) = refused(&agent, &["rtt", "nope"]);
    assert_eq!((exit, err.contains("no node is named \"nope\"")), (Exit::No, true), "{err}");
    assert_eq!(refused(&agent, &["rtt"]).0, Exit::Usage);
}
