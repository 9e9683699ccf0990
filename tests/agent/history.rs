//! The history of real agents, against the faults that a test injects. Also their logs, routing and metrics of services.

use crate::support::{Agent, PATIENCE, Place, finish, poll};
use nix::sys::signal::Signal;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const HISTORY: &str = "/v1/shoal/history";

fn unix_ms() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis()
}

/// A time after everything that has happened, and before everything that follows.
fn moment() -> u128 {
    let next = |after| poll(PATIENCE, || Some(unix_ms()).filter(|now| *now > after)).expect("time passes");
    let moment = next(unix_ms());
    next(moment);
    moment
}

fn start(place: &Place, node: &str, config: &str, more: &[&str]) -> Agent {
    let file = place.path("shoal.toml");
    std::fs::write(&file, config).expect("is writable");
    place.start(node, &[&["--config", file.to_str().expect("is text")], more].concat())
}

/// Agents n0, n1 and n2 that know each other.
fn cluster(config: &str) -> (Vec<Place>, Vec<Agent>) {
    let places: Vec<Place> = (0..3).map(|_| Place::new()).collect();
    let mut agents = vec![start(&places[0], "n0", config, &[])];
    for (n, place) in places.iter().enumerate().skip(1) {
        agents.push(start(place, &format!("n{n}"), config, &["--join", &agents[0].gossip()]));
    }
    for agent in &agents {
        agent.get_until("/v1/shoal/status", |status| {
            status["members"]["alive"] == 3 && status["ready"] == true
        });
    }
    (places, agents)
}

fn put(agent: &Agent, target: &str, body: &Value) {
    let answer = agent.put(target, &body.to_string());
    assert_eq!(answer.status, 200, "{target}: {}", answer.body);
}

fn register(agent: &Agent, id: &str, priority: u16) {
    let check = json!({"TTL": "1h", "Status": "passing"});
    let service = json!({"Name": "web", "ID": id, "Port": 80, "Check": check, "Meta": {"shoal-priority": priority.to_string()}});
    put(agent, "/v1/agent/service/register", &service);
}

fn report(agent: &Agent, id: &str, status: &str, output: &str) {
    put(agent, &format!("/v1/agent/check/update/service:{id}"), &json!({"Status": status, "Output": output}));
}

fn list(answer: &Value) -> &[Value] {
    answer.as_array().unwrap_or_else(|| panic!("expected an array: {answer}"))
}

/// The field `of` of the events whose name begins with one of `prefixes`, after that name.
fn told(events: &Value, prefixes: &[&str], of: &str) -> Vec<String> {
    let line =
        |it: &Value| format!("{} {}", it["event"].as_str().unwrap_or(""), it[of].as_str().unwrap_or("-"));
    list(events).iter().map(line).filter(|line| prefixes.iter().any(|it| line.starts_with(it))).collect()
}

fn command(agent: &Agent, line: &[&str]) -> crate::support::Finished {
    let socket = ["--socket", agent.socket().to_str().expect("is text")];
    finish(&line.iter().chain(&socket).map(|it| (*it).to_owned()).collect::<Vec<_>>())
}

/// Makes a random change of an instance whose state is `(status, is in maintenance)`. Returns the event's name.
fn inject(agent: &Agent, id: &str, state: &mut Option<(&'static str, bool)>, rng: &mut SmallRng) -> String {
    let Some((status, is_drained)) = state else {
        register(agent, id, 0);
        *state = Some(("passing", false));
        return "instance-registered".to_owned();
    };
    match rng.random_range(0..6) {
        0 if !*is_drained => {
            put(agent, &format!("/v1/agent/service/deregister/{id}"), &Value::Null);
            *state = None;
            "instance-deregistered".to_owned()
        }
        0 | 1 => {
            *is_drained = !*is_drained;
            put(
                agent,
                &format!("/v1/agent/service/maintenance/{id}?enable={is_drained}&reason=why"),
                &Value::Null,
            );
            if *is_drained { "maintenance-on" } else { "maintenance-off" }.to_owned()
        }
        _ => {
            let others = ["passing", "warning", "critical"].into_iter().filter(|it| it != status);
            *status = others.cycle().nth(rng.random_range(0..2)).expect("endless");
            report(agent, id, status, "output");
            format!("check-{status}")
        }
    }
}

const MADE: [&str; 7] = [
    "instance-registered",
    "instance-deregistered",
    "instance-updated",
    "maintenance-",
    "check-passing",
    "check-warning",
    "check-critical",
];

#[test]
fn owner_records_every_change_in_order_with_its_author_however_brief() {
    // Flap damping is on, and hides most of these results from the catalog.
    let (_places, agents) = cluster("");
    register(&agents[1], "other", 0);
    let (mut rng, mut states) = (SmallRng::seed_from_u64(1), [None; 3]);
    let injected: Vec<String> = (0..300)
        .map(|_| {
            let n = rng.random_range(0..3);
            format!("{} web-{n}", inject(&agents[0], &format!("web-{n}"), &mut states[n], &mut rng))
        })
        .collect();

    let events = agents[0].get(&format!("{HISTORY}?service=web&node=n0")).json();
    assert_eq!(told(&events, &MADE, "id"), injected);
    let process = format!("pid {})", std::process::id());
    assert!(told(&events, &MADE, "by").iter().all(|line| line.ends_with(&process)), "{events}");
    assert_eq!(told(&events, &["check-added", "check-removed", "gap"], "id"), [""; 0]);
}

#[test]
fn other_hosts_record_every_change_that_reaches_them_and_invent_none() {
    let (_places, agents) = cluster("check_hold_min = \"0s\"");
    let (mut rng, mut states, mut injected) = (SmallRng::seed_from_u64(2), [None; 2], Vec::new());
    let sight = |agent: &Agent| -> Vec<String> {
        let checks = agent.get("/v1/health/checks/web").json();
        list(&checks).iter().map(|it| format!("{} {}", it["CheckID"], it["Status"])).collect()
    };
    for _ in 0..80 {
        let n = rng.random_range(0..2);
        injected
            .push(format!("{} web-{n}", inject(&agents[n], &format!("web-{n}"), &mut states[n], &mut rng)));
        poll(PATIENCE, || {
            (sight(&agents[2]) == sight(&agents[n]) && sight(&agents[0]) == sight(&agents[1])).then_some(())
        })
        .expect("it spreads");
    }

    let events = agents[2].get(&format!("{HISTORY}?service=web")).json();
    assert_eq!(told(&events, &MADE, "id"), injected);
    assert!(list(&events).iter().all(|it| it["by"].is_null() || it["event"] == "agent-started"), "{events}");
    assert!(
        told(&events, &["check-critical", "maintenance-on"], "detail")
            .iter()
            .all(|it| it.ends_with(" output") || it.ends_with(" why"))
    );
}

#[test]
fn each_fate_of_a_member_has_its_own_name_and_its_gap() {
    let (places, mut agents) = cluster("");
    let address = agents[2].gossip();
    let wait_for = |agent: &Agent, name: &str, count: usize| {
        agent.get_until(&format!("{HISTORY}?node=n2"), |events| told(events, &[name], "node").len() >= count)
    };
    agents[2].signal(Signal::SIGSTOP);
    wait_for(&agents[0], "member-failed", 1);
    agents[2].signal(Signal::SIGCONT);
    wait_for(&agents[0], "member-returned", 1);
    for (n, end) in ["/v1/shoal/stop", "/v1/agent/leave"].into_iter().enumerate() {
        put(&agents[2], end, &Value::Null);
        agents[2].exit_code(PATIENCE);
        wait_for(&agents[0], ["member-restarting", "member-left"][n], 1);
        agents[2] = places[2].start_at("n2", &address, &["--join", &agents[0].gossip()]);
        wait_for(&agents[0], "member-restarted", n + 1);
    }

    let events = wait_for(&agents[0], "member-returned", 2);
    let fates = [
        "member-joined",
        "member-failed",
        "member-ret",
        "member-restart",
        "member-left",
        "member-tags",
        "member-version",
    ];
    let want = ["joined", "failed", "returned", "restarting", "restarted", "left", "restarted", "returned"];
    assert_eq!(told(&events, &fates, "node"), want.map(|name| format!("member-{name} n2")));
    assert!(!told(&events, &["member-silent"], "node").is_empty(), "{events}");
    let own = agents[2].get(HISTORY).json();
    assert_eq!(told(&own, &["gap stalled", "gap down", "gap crashed"], "reason")[..1], ["gap stalled"]);
    assert_eq!(told(&own, &["gap down", "gap crashed"], "reason"), ["gap down"; 2]);
}

#[test]
fn kill_during_writes_keeps_a_prefix_of_the_events_and_shows_a_gap() {
    let (place, mut rng, mut kept) = (Place::new(), SmallRng::seed_from_u64(3), Vec::new());
    let mut agent = place.start("n0", &[]);
    register(&agent, "web", 0);
    for run in 0..5 {
        let result = |n: usize| (["critical", "warning"][n % 2], format!("{run}-{n}-{}", "x".repeat(400)));
        report(&agent, "web", "passing", "");
        let (read_at, count) = (rng.random_range(1..100), rng.random_range(100..400));
        for n in 0..count {
            report(&agent, "web", result(n).0, &result(n).1);
            if n == read_at {
                assert_eq!(agent.get(HISTORY).status, 200);
            }
        }
        agent.kill();
        agent = place.start("n0", &[]);

        let events = agent.get(HISTORY).json();
        let results = told(&events, &["check-critical", "check-warning"], "detail");
        let new = results.strip_prefix(kept.as_slice()).expect("earlier runs are whole");
        assert!(new.len() > read_at, "what a query has returned is on disk");
        assert!(
            new.iter().enumerate().all(|(n, line)| *line == format!("check-{} {}", result(n).0, result(n).1))
        );
        assert_eq!(told(&events, &["gap"], "reason"), vec!["gap crashed"; run + 1]);
        kept = results;
    }
}

#[test]
fn services_at_a_time_shows_what_callers_got_then_even_after_a_restart() {
    let place = Place::new();
    let mut agent = place.start("n0", &["--tag", "zone=a"]);
    register(&agent, "primary", 0);
    register(&agent, "standby", 1);
    // On a busy machine the recorder merges states that follow each other this closely, unless it is read.
    assert_eq!(agent.get(HISTORY).status, 200);
    let calm = moment();
    report(&agent, "primary", "critical", "cannot reach http://user:secret@db/");
    let outage = moment();
    put(&agent, "/v1/shoal/stop", &Value::Null);
    agent.exit_code(PATIENCE);
    let down = moment();
    let agent = place.start("n0", &["--tag", "zone=b"]);
    let at = |time: u128| command(&agent, &["services", "web", "--at", &time.to_string()]);
    let rows = |time| -> Vec<String> {
        at(time).out.lines().skip(1).map(|it| it.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
    };

    assert_eq!(rows(calm)[0], "n0 primary 127.0.0.1:80 passing - yes a 0 -");
    assert!(rows(calm)[1].starts_with("n0 standby 127.0.0.1:80 passing - no a 1 it is a standby"));
    assert_eq!(
        rows(outage),
        [
            "n0 primary 127.0.0.1:80 critical - no a 0 cannot reach http://user:***@db/",
            "n0 standby 127.0.0.1:80 passing - yes a 1 -"
        ]
    );
    for (time, why) in [(down, "was not running"), (calm - 60_000, "it goes back to")] {
        assert!(at(time).code == Some(1) && at(time).err.contains(why), "{}", at(time).err);
    }
    let table = command(&agent, &["history", "web", "--since", "1h"]).out;
    assert!(table.contains("the standby took over") && !table.contains("secret"), "{table}");
    assert!(
        agent.log().lines().any(|it| it.contains("a check is critical") && it.contains("user:***@db")),
        "{}",
        agent.log()
    );
}

#[test]
fn exit_of_a_process_and_a_reload_are_named_as_the_cause() {
    let place = Place::new();
    let agent = start(&place, "n0", "", &[]);
    let socket = agent.socket().to_str().expect("is text");
    let line = ["heartbeat", "web", "--socket", socket, "--", "/bin/sh", "-c", "kill -9 $$"];
    assert_eq!(finish(&line.map(str::to_owned)).code, Some(137));
    std::fs::write(place.path("shoal.toml"), "[[service]]\nname = 'db'\nport = 5432\n").expect("is writable");
    assert_eq!(command(&agent, &["reload"]).code, Some(0));

    let told = told(&agent.get(HISTORY).json(), &["instance-"], "detail");
    assert_eq!(
        told[told.len() - 2..],
        [
            "instance-deregistered its process stopped: ended by SIGKILL",
            "instance-registered reload of the configuration"
        ]
    );
}

#[test]
fn log_of_a_run_ends_with_the_true_status_of_a_check_that_was_over_its_limit() {
    let place = Place::new();
    let mut agent = place.start("n0", &[]);
    register(&agent, "web", 0);
    (0..9).for_each(|n| report(&agent, "web", ["critical", "passing"][n % 2], &format!("result {n}")));
    put(&agent, "/v1/shoal/stop", &Value::Null);
    agent.exit_code(PATIENCE);

    let log = agent.log();
    let last = log.lines().rfind(|line| line.contains("a check is")).unwrap_or_default();
    assert!(last.contains("result 8") && last.contains("skipped=2"), "{log}");
}

#[test]
fn standby_that_joins_the_primary_takes_nothing_over() {
    let place = Place::new();
    let agent = place.start("n0", &[]);
    register(&agent, "primary", 0);
    register(&agent, "standby", 1);
    assert_eq!(agent.get(HISTORY).status, 200);
    assert_eq!(command(&agent, &["register", "web", "81", "--id", "third", "--all-instances"]).code, Some(0));

    assert_eq!(
        told(&agent.get(HISTORY).json(), &["instance-included"], "text"),
        ["instance-included is now returned"]
    );
}

#[test]
fn failing_check_of_a_node_comes_before_its_effect() {
    let place = Place::new();
    let agent = place.start("n0", &[]);
    register(&agent, "web", 0);
    put(&agent, "/v1/agent/check/register", &json!({"Name": "disk", "TTL": "1h", "Status": "passing"}));
    put(&agent, "/v1/agent/check/fail/disk", &Value::Null);

    let told = told(&agent.get(HISTORY).json(), &["check-critical", "instance-health"], "status");
    assert_eq!(told, ["check-critical critical", "instance-health critical"]);
}

#[test]
fn standby_is_returned_to_a_lookup_of_passing_instances_while_the_primary_has_a_warning() {
    let place = Place::new();
    let agent = place.start("n0", &[]);
    register(&agent, "primary", 0);
    register(&agent, "standby", 1);
    report(&agent, "primary", "warning", "slow disk");

    let all = command(&agent, &["services", "web"]).out;
    assert!(all.contains("slow disk") && all.contains("it is a standby"), "{all}");
    let passing = command(&agent, &["services", "web", "--passing"]).out;
    assert!(passing.contains(" yes ") && !passing.contains("it is a standby"), "{passing}");
}

#[test]
fn last_resort_is_named_and_counted_as_callers_get_it() {
    let (_places, agents) = cluster("service_metrics = 'all'");
    put(&agents[1], "/v1/agent/service/register", &json!({"Name": "batch"}));
    agents[0].get_until("/v1/catalog/service/batch", |found| list(found).len() == 1);
    agents[1].signal(Signal::SIGKILL);

    agents[0].get_until(HISTORY, |events| {
        told(events, &["instance-health"], "reason") == ["instance-health last-resort"]
    });
    assert_eq!(command(&agents[0], &["resolve", "batch"]).code, Some(0));
    let metrics = command(&agents[0], &["metrics"]).out;
    assert!(metrics.contains(r#"shoal_service_instances{service="batch",status="warning"} 1"#), "{metrics}");
}

#[test]
fn host_of_a_check_records_its_new_target_without_secrets() {
    let place = Place::new();
    let agent = place.start("n0", &[]);
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("is bound"));
    for (path, header, interval) in
        [("a", "1", "1h"), ("b?token=x", "1", "1h"), ("b?token=x", "2", "1h"), ("b?token=x", "2", "2h")]
    {
        let check =
            json!({"HTTP": format!("{url}/{path}"), "Header": {"X-Key": [header]}, "Interval": interval});
        put(&agent, "/v1/agent/service/register", &json!({"Name": "web", "Check": check}));
    }

    let told = told(&agent.get(HISTORY).json(), &["check-updated"], "detail");
    assert_eq!(
        told[..2],
        [
            &format!("check-updated target {url}/a -> {url}/b?token=***"),
            "check-updated request options changed"
        ]
    );
    assert!(told.len() == 3 && told[2].starts_with("check-updated interval 1h"), "{told:?}");
}

#[test]
fn maintenance_that_goes_on_neither_begins_nor_ends() {
    let place = Place::new();
    let agent = place.start("n0", &[]);
    register(&agent, "web", 0);
    for target in [
        "service/maintenance/web?enable=true",
        "maintenance?enable=true&reason=a",
        "maintenance?enable=true&reason=b",
        "service/maintenance/web?enable=false",
    ] {
        put(&agent, &format!("/v1/agent/{target}"), &Value::Null);
    }

    assert_eq!(
        told(&agent.get(HISTORY).json(), &["maintenance-"], "text")[2..],
        [
            "maintenance-on stays in maintenance, for another reason",
            "maintenance-off left its own maintenance, but its node is still in maintenance"
        ]
    );
}

#[test]
fn idle_agents_write_no_history() {
    let (places, agents) = cluster("");
    register(&agents[0], "web", 0);
    agents[1].get_until(HISTORY, |events| told(events, &MADE, "id").len() == 1);
    let size = || places[1].path("data/history/0000000001").metadata().expect("exists").len();
    let before = size();
    let changed = poll(Duration::from_secs(4), || {
        report(&agents[0], "web", "passing", &unix_ms().to_string());
        (size() != before).then(|| agents[1].get(HISTORY).body)
    });
    assert_eq!(changed, None);
}

#[test]
fn history_can_be_off_or_in_memory_and_needs_the_right_to_read() {
    let place = Place::new();
    let off = start(&place, "n0", "history_max_mb = 0", &[]);
    register(&off, "web", 0);
    let refused = command(&off, &["history"]);
    assert!(refused.code == Some(1) && refused.err.contains("history_max_mb"), "{}", refused.err);
    drop(off);
    let in_memory = start(&place, "n0", "", &["--no-persist"]);
    register(&in_memory, "web", 0);
    assert_eq!(told(&in_memory.get(HISTORY).json(), &MADE, "id"), ["instance-registered web"]);
    assert!(!place.path("data/history").exists());
    drop(in_memory);
    let closed = start(&place, "n0", "[access]\nread = []", &[]);
    for target in [HISTORY, "/v1/shoal/history/instances?service=web&at=now", "/v1/shoal/routing"] {
        assert_eq!(closed.get(target).status, 403, "{target}");
    }
}

#[test]
fn metrics_count_the_instances_of_local_services_or_of_all() {
    let (places, mut agents) = cluster("");
    let address = agents[2].gossip();
    agents.pop();
    std::fs::write(places[2].path("all.toml"), "service_metrics = \"all\"").expect("is writable");
    agents.push(places[2].start_at(
        "n2",
        &address,
        &["--config", places[2].path("all.toml").to_str().expect("is text"), "--join", &agents[0].gossip()],
    ));
    register(&agents[0], "web", 0);
    report(&agents[0], "web", "critical", "");
    let has = |n: usize, line: &str| agents[n].get("/metrics").body.lines().any(|it| it == line);

    for n in [0, 2] {
        poll(PATIENCE, || {
            has(n, r#"shoal_service_instances{service="web",status="critical"} 1"#).then_some(())
        })
        .expect("is counted");
        assert!(has(n, r#"shoal_service_instances{service="web",status="passing"} 0"#));
        assert_eq!(has(n, r#"shoal_local_service_instances{service="web",status="critical"} 1"#), n == 0);
    }
    let unavailable = r#"shoal_service_health{service="web",health="unavailable"} 1"#;
    poll(PATIENCE, || has(1, unavailable).then_some(())).expect("every agent exports a service that is down");
    assert!(!agents[1].get("/metrics").body.contains("instances{service=\"web\""));
}
