//! `shoal callers` with real agents: what real callers did through each interface comes out, and nothing else.

use crate::support::{Agent, Answer, Finished, PATIENCE, Place, finish, poll, shoal};
use domain::base::iana::Rtype;
use domain::base::{MessageBuilder, Name};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::any::Any;
use std::collections::BTreeSet;
use std::io::Write as _;
use std::net::UdpSocket;
use std::os::unix::net::UnixStream;
use std::process::{Child, Stdio};

/// The services of the demo's shop, each with its host and the services that it calls.
const SHOP: [(&str, usize, &[&str]); 7] = [
    ("frontend", 0, &["cart", "catalog", "orders"]),
    ("cart", 0, &["catalog"]),
    ("catalog", 1, &["inventory"]),
    ("orders", 1, &["payment", "inventory", "shipping"]),
    ("payment", 2, &[]),
    ("inventory", 2, &[]),
    ("shipping", 2, &["inventory"]),
];

fn start(place: &Place, node: &str, config: &str, join: Option<&Agent>) -> Agent {
    let join = join.map(|agent| format!("join = ['{}']", agent.gossip())).unwrap_or_default();
    std::fs::write(place.path("shoal.toml"), format!("{join}\n{config}")).expect("is writable");
    place.start(
        node,
        &["--config", place.path("shoal.toml").to_str().expect("is text"), "--dns", "127.0.0.1:0"],
    )
}

/// Agents n0, n1 and so on that know each other.
fn cluster(configs: &[&str]) -> (Vec<Place>, Vec<Agent>) {
    let (places, mut agents): (Vec<Place>, Vec<Agent>) =
        (configs.iter().map(|_| Place::new()).collect(), Vec::new());
    for (n, (place, config)) in places.iter().zip(configs).enumerate() {
        agents.push(start(place, &format!("n{n}"), config, agents.first()));
    }
    for agent in &agents {
        agent.get_until("/v1/shoal/status", |it| {
            it["members"]["alive"] == configs.len() && it["ready"] == true
        });
    }
    (places, agents)
}

/// Registers one instance of each service on its host, and waits until all agents have them.
fn register(agents: &[Agent], services: &[(&str, usize)]) {
    for (name, host) in services {
        let body = json!({"Name": name, "Port": 80}).to_string();
        assert_eq!(agents[*host].put("/v1/agent/service/register", &body).status, 200);
    }
    for agent in agents {
        agent.get_until("/v1/shoal/status", |it| it["catalog"]["instances"] == services.len());
    }
}

fn command(agent: &Agent, line: &[&str]) -> Finished {
    let socket = ["--socket", agent.socket().to_str().expect("is text")];
    finish(&line.iter().chain(&socket).map(|it| (*it).to_owned()).collect::<Vec<_>>())
}

/// The given fields of each object in a list.
fn rows(list: &Value, fields: &[&str]) -> BTreeSet<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let row = |it: &Value| fields.iter().map(|field| text(&it[field])).collect::<Vec<_>>().join(" ");
    list.as_array().unwrap_or_else(|| panic!("expected a list: {list}")).iter().map(row).collect()
}

/// Waits until the list `field` of a report has exactly these rows.
#[track_caller]
fn expect(agent: &Agent, target: &str, field: &str, fields: &[&str], expected: &[impl ToString]) {
    let expected: BTreeSet<String> = expected.iter().map(ToString::to_string).collect();
    let current = || rows(&agent.get(&format!("/v1/shoal/callers{target}")).json()[field], fields);
    assert_eq!(
        poll(PATIENCE, || Some(current()).filter(|it| *it == expected)).unwrap_or_else(current),
        expected
    );
}

fn dig(agent: &Agent, name: &str, rtype: Rtype) {
    let server = agent.printed.iter().find_map(|line| line.strip_prefix("dns ")).expect("is printed").trim();
    let mut query = MessageBuilder::new_vec().question();
    query.push((Name::vec_from_str(name).expect("is a name"), rtype)).expect("fits");
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    socket.set_read_timeout(Some(PATIENCE)).expect("is set");
    socket.send_to(&query.finish(), server).expect("is sent");
    socket.recv(&mut [0; 1_500]).expect("is answered");
}

/// Subscribes to endpoints until the result is dropped.
fn subscribe(agent: &Agent, names: &[&str]) -> tokio::runtime::Runtime {
    let field = |tag: u8, text: &str| [&[tag << 3 | 2, text.len() as u8], text.as_bytes()].concat();
    let message: Vec<u8> = names.iter().flat_map(|name| field(3, name)).collect();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime");
    let socket = agent.socket().to_owned();
    runtime.spawn(async move {
        let stream = tokio::net::UnixStream::connect(socket).await.expect("the agent listens");
        let (mut client, connection) = h2::client::handshake(stream).await.expect("the agent listens");
        let request = http::Request::post(
            "http://agent/envoy.service.endpoint.v3.EndpointDiscoveryService/StreamEndpoints",
        );
        let request = request.header("content-type", "application/grpc").body(()).expect("is valid");
        let (_response, mut requests) = client.send_request(request, false).expect("is sent");
        requests
            .send_data([&[0], &(message.len() as u32).to_be_bytes()[..], &message].concat().into(), false)
            .expect("is sent");
        connection.await.ok();
    });
    runtime
}

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

fn render(agent: &Agent, template: &std::path::Path, services: &[&str]) -> Killed {
    let calls: String = services.iter().map(|name| format!("{{{{ service('{name}') | length }}}}")).collect();
    std::fs::write(template, calls).expect("is writable");
    let mut command = shoal();
    command
        .arg("render")
        .arg(template)
        .arg(template.with_extension("out"))
        .env("SHOAL_SOCKET", agent.socket());
    Killed(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("starts"))
}

fn block_on(agent: &Agent, service: &str) -> UnixStream {
    let index = agent.get_index(&format!("/v1/catalog/service/{service}"));
    agent.send("GET", &format!("/v1/catalog/service/{service}?index={index}"), "")
}

#[test]
fn call_graph_of_the_shop_comes_out_exactly_through_each_interface() {
    for interface in ["dns", "http", "xds", "template", "watch"] {
        let (places, agents) = cluster(&["", "", ""]);
        register(&agents, &SHOP.map(|(name, host, _)| (name, host)));
        let (mut open, mut edges): (Vec<Box<dyn Any>>, _) = (Vec::new(), Vec::new());
        for (name, host, called) in SHOP.into_iter().filter(|it| !it.2.is_empty()) {
            let agent = &agents[host];
            edges.extend(called.iter().map(|service| format!("n{host} {service} [\"{interface}\"] true")));
            match interface {
                "dns" => {
                    called.iter().for_each(|it| dig(agent, &format!("{it}.service.consul"), Rtype::AAAA))
                }
                "http" => {
                    called.iter().for_each(|it| drop(agent.get(&format!("/v1/health/service/{it}?passing"))))
                }
                "xds" => open.push(Box::new(subscribe(agent, called))),
                "template" => open.push(Box::new(render(agent, &places[host].path(name), called))),
                _ => {
                    let stream =
                        |it| Box::new(agent.send("GET", &format!("/v1/shoal/watch?service={it}"), "")) as _;
                    open.extend(called.iter().map(stream));
                }
            }
        }
        for view in [
            "services",
            "services frontend",
            "checks frontend",
            "status",
            "resolve frontend --explain",
            "history frontend",
        ] {
            assert_eq!(command(&agents[1], &view.split(' ').collect::<Vec<_>>()).code, Some(0), "{view}");
        }
        expect(&agents[2], "/graph", "edges", &["from", "service", "interfaces", "returned"], &edges);
        expect(&agents[0], "/unused", "unused", &["service", "nodes"], &["frontend [\"n0\"]"]);
        let watching = |is_open: bool| [1, 2].map(|host| format!("n{host} {is_open}"));
        expect(
            &agents[0],
            "?service=Inventory",
            "callers",
            &["node", "watching"],
            &watching(!open.is_empty()),
        );
        drop(open);
        expect(&agents[0], "?service=inventory", "callers", &["node", "watching"], &watching(false));
    }
}

#[test]
fn lookups_in_vain_are_listed_until_they_succeed() {
    let (_places, agents) = cluster(&["[[query]]\nname = 'best'\nservice = 'mail'", ""]);
    register(&agents, &[("payments", 0), ("v2.api", 0)]);
    let [asker, caller] = &agents[..] else { unreachable!() };
    for name in ["paymnets.service", "v3.payments.service", "_tcp.service", "v2.api.service", "n0.node"] {
        dig(caller, &format!("{name}.consul"), Rtype::A);
    }
    dig(asker, "best.query.consul", Rtype::A);
    // The second one comes from the cache.
    (0..2).for_each(|_| drop(caller.get("/v1/health/service/Payments?tag=v3")));
    (0..2).for_each(|_| drop(caller.get("/v1/health/service/LATE")));
    let waiting = block_on(caller, "late");
    assert_eq!(caller.get("/v1/health/service/invalid?filter=%21").status, 400);
    let mut monitor = UnixStream::connect(caller.socket()).unwrap();
    write!(monitor, "GET /v1/health/service/Payments?tag=v3 HTTP/1.0\r\nX-Shoal-Purpose: monitor\r\n\r\n")
        .unwrap();
    std::io::copy(&mut monitor, &mut std::io::sink()).unwrap();

    let fields = ["service", "interface", "count", "registered"];
    let lasting = [
        "paymnets dns 1 false",
        "payments dns 1 true",
        "payments http 2 true",
        "v3.payments dns 1 false",
        "mail dns 1 false",
    ];
    expect(
        asker,
        "/missing",
        "missing",
        &fields,
        &[&lasting[..], &["late http 3 false", "late watch 1 false"]].concat(),
    );
    let printed = command(asker, &["callers", "--missing"]);
    assert!(printed.out.contains("not registered; did you mean \"payments\"?"), "{}", printed.out);

    register(&agents, &[("payments", 0), ("v2.api", 0), ("late", 0)]);
    assert_eq!(Answer::read(waiting).status, 200);
    caller.get("/v1/health/service/late");
    expect(asker, "/missing", "missing", &fields, &lasting);
    expect(asker, "/unused", "unused", &["service"], &[""; 0]);
}

#[test]
fn dotted_name_without_an_instance_counts_for_all_that_it_may_mean() {
    let (_places, agents) = cluster(&[""]);
    let agent = &agents[0];
    dig(agent, "v1.shop.cart.service.consul", Rtype::A);
    let _open = subscribe(agent, &["shop.cart"]);
    for service in ["shop.cart", "cart"] {
        expect(
            agent,
            &format!("?service={service}"),
            "callers",
            &["interface", "returned"],
            &["dns false", "xds false"],
        );
    }
    assert_eq!(command(agent, &["register", "shop.cart", "80", "--tag", "v1"]).code, Some(0));
    let names = ["v1.shop.cart.service", "_shop.cart._tcp.service", "_v1.shop.cart._tcp"];
    for (count, name) in (2..).zip(names) {
        dig(agent, &format!("{name}.consul"), Rtype::SRV);
        let fields = ["interface", "returned", "count"];
        agent.get_until("/v1/shoal/callers?service=shop.cart", |it| {
            rows(&it["callers"], &fields).contains(&format!("dns true {count}"))
        });
    }
    expect(agent, "?service=shop.cart", "callers", &["interface", "returned"], &["dns true", "xds true"]);
    expect(agent, "?service=cart", "callers", &["watching"], &[false]);
    expect(agent, "/missing", "missing", &["service"], &["cart"]);
}

#[test]
fn prepared_queries_and_unknown_clusters_have_callers_too() {
    let (_places, agents) = cluster(&["[[query]]\nname = 'payment'\nservice = 'db'"]);
    register(&agents, &[("db", 0)]);
    let agent = &agents[0];
    for name in ["payment", "paymnet"] {
        dig(agent, &format!("{name}.query.consul"), Rtype::A);
        agent.get(&format!("/v1/query/{name}/execute"));
    }
    for name in ["db.service.ue", "v1.db.service.ue.dc", "db.service.consul.service"] {
        dig(agent, &format!("{name}.consul"), Rtype::A);
    }
    dig(agent, "_db._tcp.ue.consul", Rtype::SRV);
    let missing = ["paymnet.query dns null 1", "paymnet.query http null 1", "db dns ue 3", "v1.db dns ue 1"];
    expect(agent, "/missing", "missing", &["service", "interface", "cluster", "count"], &missing);
    expect(
        agent,
        "?service=payment.query",
        "callers",
        &["interface", "returned"],
        &["dns true", "http true"],
    );
    expect(
        agent,
        "?service=payment",
        "gaps",
        &["reason", "name"],
        &["prepared-query payment", "short-memory n0"],
    );
    expect(agent, "/graph", "edges", &["service", "cluster"], &["db null", "db ue"]);
    let printed = command(agent, &["callers", "--missing"]).out;
    assert!(printed.contains("did you mean \"payment.query\"?"), "{printed}");

    dig(agent, "payment.query.ue.consul", Rtype::A);
    assert_eq!(agent.get("/v1/query/payment/execute?dc=ue").status, 500);
    let callers = ["dns null true", "http null true", "dns ue false", "http ue false"];
    expect(agent, "?service=payment.query", "callers", &["interface", "cluster", "returned"], &callers);
}

#[cfg(target_os = "linux")]
#[test]
fn caller_on_the_socket_is_named_with_its_user_program_and_service() {
    let (_places, agents) = cluster(&[""]);
    register(&agents, &[("db", 0)]);
    let script = format!("{} resolve db; true", env!("CARGO_BIN_EXE_shoal"));
    let mut held = shoal();
    held.args(["heartbeat", "worker", "--", "sh", "-c", &script]).env("SHOAL_SOCKET", agents[0].socket());
    assert!(held.output().unwrap().status.success());
    let user = nix::unistd::User::from_uid(nix::unistd::getuid()).unwrap().unwrap().name;
    let fields = ["user", "program", "parent", "caller_service"];
    expect(&agents[0], "?service=db", "callers", &fields, &[format!("{user} shoal sh worker")]);
    expect(&agents[0], "/graph", "edges", &["from", "from_host", "service"], &["worker false db"]);
    let printed = command(&agents[0], &["callers", "db"]).out;
    assert!(printed.ends_with(&format!("yes       worker   shoal from sh ({user})\n")), "{printed}");
}

#[test]
fn callers_survive_a_stop_and_a_kill_but_not_a_run_without_recording() {
    let place = Place::new();
    let mut agents = [start(&place, "n0", "", None)];
    register(&agents, &[("stopped", 0), ("killed", 0)]);
    let began = |agent: &Agent| {
        agent.get("/v1/shoal/callers/unused").json()["gaps"][0]["until_unix_ms"].as_u64().unwrap()
    };
    let _open = block_on(&agents[0], "stopped");
    expect(&agents[0], "?service=stopped", "callers", &["interface"], &["http", "watch"]);
    agents[0].signal(Signal::SIGUSR2);
    assert_eq!(agents[0].exit_code(PATIENCE), 0);
    let stopped_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;

    let agent = start(&place, "n0", "", None);
    agent.get("/v1/health/service/killed");
    let is_saved =
        || std::fs::read_to_string(place.path("data/callers")).unwrap().contains("killed").then_some(());
    poll(PATIENCE, is_saved).expect("a new caller is saved soon");
    agent.kill();

    let agent = start(&place, "n0", "", None);
    expect(&agent, "/graph", "edges", &["service", "count"], &["killed 1", "stopped 2"]);
    expect(&agent, "?service=stopped", "callers", &["watching"], &[false]);
    assert!(began(&agent) < stopped_ms);
    agent.kill();

    start(&place, "n0", "record_callers = false", None).kill();
    let agent = start(&place, "n0", "", None);
    expect(&agent, "/unused", "unused", &["service"], &["killed", "stopped"]);
    assert!(began(&agent) > stopped_ms);
}

#[test]
fn nobody_comes_with_the_members_that_could_not_tell() {
    let (_places, agents) = cluster(&["", "record_callers = false", "", "[access]\nadminister = []"]);
    register(&agents, &[("web", 0)]);
    agents[1].get("/v1/health/service/web");
    agents[2].signal(Signal::SIGSTOP);
    let printed = command(&agents[1], &["callers", "web", "-q"]);
    assert_eq!((printed.code, printed.out.as_str()), (Some(0), ""));
    let warning = |words: &str, names: &str| {
        printed.err.trim().split("; ").any(|it| it.contains(words) && it.ends_with(names))
    };
    assert!(warning("did not respond", ": n2") || warning("marked failed", ": n2"), "{}", printed.err);
    assert!(warning("not recording", ": n1") && warning("began to record", ": n0, n3"), "{}", printed.err);
    assert_eq!(printed.err.lines().count(), 1);
    assert_eq!(agents[3].get("/v1/shoal/callers/unused").status, 403);
}

#[test]
fn restart_of_the_last_agent_keeps_the_warning_about_a_member_that_left() {
    let (places, mut agents) = cluster(&["", ""]);
    agents[1].signal(Signal::SIGTERM);
    agents[0].get_until("/v1/shoal/status", |it| it["members"]["left"] == 1);
    for _ in 0..2 {
        agents[0].signal(Signal::SIGUSR2);
        assert_eq!(agents[0].exit_code(PATIENCE), 0);
        agents[0] = start(&places[0], "n0", "", None);
        expect(&agents[0], "/unused", "gaps", &["reason", "name"], &["left n1", "short-memory n0"]);
    }
}

#[test]
fn agent_that_has_reached_no_member_says_so_also_once_it_is_ready() {
    let (_places, agents) = cluster(&[""]);
    let silent = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let _join =
        agents[0].send("PUT", &format!("/v1/agent/join/{}", silent.local_addr().expect("is bound")), "");
    expect(&agents[0], "/unused", "gaps", &["reason", "name"], &["not-joined n0", "short-memory n0"]);
    assert_eq!(agents[0].get("/v1/shoal/status").json()["ready"], true);
    let place = Place::new();
    let _new = start(&place, "n1", "", agents.first());
    let gaps = ["not-joined n0", "short-memory n0", "short-memory n1"];
    expect(&agents[0], "/unused", "gaps", &["reason", "name"], &gaps);
}

#[test]
fn callers_in_one_zone_are_pointed_out() {
    let (_places, agents) = cluster(&["tag = { zone = 'a' }", "tag = { zone = 'b' }"]);
    register(&agents, &[("web", 0), ("web", 1)]);
    agents[0].get("/v1/health/service/web");
    let printed = command(&agents[1], &["callers", "web"]).err;
    let text = "1 of 1 calling hosts are in zone a, which has 1 of 2 usable instances: zone preference overloads them";
    assert!(printed.contains(text), "{printed}");
    agents[1].get("/v1/health/service/web");
    assert_eq!(agents[1].get("/v1/shoal/callers?service=web").json()["concentration"], Value::Null);
}

#[test]
fn lookup_in_a_linked_cluster_is_not_one_of_the_local_service() {
    let (us, eu) = (Place::new(), Place::new());
    let config = |own: &str, link: &str| {
        format!("cluster = '{own}'\nallow_plaintext = true\n[[link]]\nexport = ['db']\n{link}")
    };
    let far = [start(&eu, "far", &config("eu", "cluster = 'us'"), None)];
    let near =
        [start(&us, "near", &config("us", &format!("cluster = 'eu'\njoin = ['{}']", far[0].gossip())), None)];
    [&far, &near].into_iter().for_each(|agents| register(agents, &[("db", 0)]));
    poll(PATIENCE, || near[0].get("/v1/health/service/db?dc=eu").body.contains("far").then_some(())).unwrap();
    dig(&near[0], "db.service.eu.consul", Rtype::A);
    let _open = near[0].send("GET", "/v1/shoal/watch?service=db&dc=eu", "");
    let fields = ["interface", "cluster", "returned"];
    expect(&near[0], "?service=db", "callers", &fields, &["dns eu true", "http eu true", "watch eu true"]);
    expect(&near[0], "/unused", "unused", &["service"], &["db"]);
    assert_eq!(command(&near[0], &["resolve", "db", "--cluster", "any"]).code, Some(0));
    expect(&near[0], "?service=db", "callers", &["cluster"], &["any", "eu"]);
    let index = near[0].get_index("/v1/catalog/service/db?dc=eu");
    assert_eq!(command(&near[0], &["deregister", "db"]).code, Some(0));
    near[0].get_until("/v1/catalog/service/db?dc=any", |found| found[0]["Node"] == "far");
    let _waiting = near[0].send("GET", &format!("/v1/catalog/service/db?dc=any&index={index}"), "");
    near[0].get_until("/v1/shoal/callers?service=db", |it| {
        rows(&it["callers"], &fields).contains("watch any true")
    });
    expect(&far[0], "/unused", "gaps", &["reason", "name"], &["linked-cluster us", "short-memory far"]);
}

/// The oracle is the response: a caller that gets the port or the check of an instance must leave a trace.
#[test]
fn every_route_that_returns_an_instance_is_recorded() {
    let (_places, agents) = cluster(&["[[query]]\nname = 'web'\nservice = 'web'"]);
    let agent = &agents[0];
    let body = json!({"Name": "web", "Port": 29_173, "Check": {"TTL": "1h", "Status": "warning", "CheckID": "telltale"}});
    assert_eq!(agent.put("/v1/agent/service/register", &body.to_string()).status, 200);
    let lookups = || -> u64 {
        let callers = agent.get("/v1/shoal/callers?service=web").json()["callers"].take();
        callers.as_array().unwrap().iter().map(|caller| caller["count"].as_u64().unwrap()).sum()
    };
    let has_readers = |since: jiff::Timestamp| {
        let report = agent.get(&format!("/v1/shoal/callers?service=other&since={since:.3}")).json();
        report["caveat"].as_str().unwrap().contains("readers of whole lists")
    };
    let document = agent.get("/v1/shoal/openapi.json").json();
    let parameter = regex::Regex::new(r"\{\w+\}").unwrap();
    let mut recorded = BTreeSet::new();
    for (path, _) in document["paths"].as_object().unwrap().iter().filter(|(_, item)| item["get"].is_object())
    {
        // Streams never end, and nobody routes by the past.
        if ["/watch", "/monitor", "/history"].iter().any(|part| path.contains(part)) {
            continue;
        }
        for target in BTreeSet::from(["web", "n0", "any"].map(|id| parameter.replace(path, id))) {
            let quiet =
                poll(PATIENCE, || Some(jiff::Timestamp::now()).filter(|now| !has_readers(*now))).unwrap();
            let before = lookups();
            let response = agent.get(&format!("{target}?service=web")).body;
            if response.contains("telltale") || response.to_lowercase().contains("port\":29173") {
                assert!(lookups() > before || has_readers(quiet), "{target} is not recorded");
                recorded.insert(path);
            }
        }
    }
    assert!(recorded.len() >= 12, "{recorded:?}");
}

#[test]
fn alias_checks_and_filters_count_for_the_services_that_they_name() {
    let (_places, agents) = cluster(&["", ""]);
    register(&agents, &[("backend", 0), ("cache", 1), ("filtered", 1), ("legacy", 1)]);
    let checks = json!([{"AliasService": "backend", "AliasNode": "n0"}, {"AliasService": "cache"}]);
    agents[1].put("/v1/agent/service/register", &json!({"Name": "proxy", "Checks": checks}).to_string());
    agents[1].get("/v1/agent/services?filter=Service%3D%3Dfiltered");
    for agent in &agents {
        expect(agent, "/unused", "unused", &["service"], &["legacy", "proxy"]);
        expect(
            agent,
            "?service=backend",
            "callers",
            &["node", "interface", "caller_service"],
            &["n1 alias proxy"],
        );
    }
    agents[1].put("/v1/shoal/registrars/consul", "");
    let gaps = ["consul n1", "short-memory n0", "short-memory n1"];
    expect(&agents[0], "?service=legacy", "gaps", &["reason", "name"], &gaps);
}

#[test]
fn monitor_of_all_services_and_the_proxy_example_leave_unused_services_visible() {
    let (_places, agents) = cluster(&["", ""]);
    register(&agents, &[("web", 0), ("db", 0), ("legacy", 0)]);
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/examples/haproxy.cfg.j2");
    assert_eq!(command(&agents[0], &["render", example, "-", "--once"]).code, Some(0));
    dig(&agents[1], "db.service.consul", Rtype::A);
    expect(&agents[0], "/unused", "unused", &["service"], &["legacy"]);

    let _monitor = ["web", "db", "legacy"].map(|service| block_on(&agents[1], service));
    expect(&agents[0], "/unused", "used_only_by", &["service"], &["legacy"]);
    let printed = command(&agents[0], &["callers", "--unused"]);
    assert!(
        !printed.out.contains("legacy") && printed.err.contains("every service: legacy\n"),
        "{}",
        printed.err
    );
    let edges = ["n0 web false", "n1 db false", "n1 db true", "n1 legacy true", "n1 web true"];
    expect(&agents[0], "/graph", "edges", &["from", "service", "broad"], &edges);
}
