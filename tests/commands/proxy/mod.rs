//! `shoal proxy` with a real agent, on loopback. `tests/system/proxy` has the faults of hosts and links.

#[cfg(target_os = "linux")]
mod outages;
#[cfg(target_os = "linux")]
mod streams;

use crate::support::terminal::Running;
use crate::support::{Agent, PATIENCE, Place, finish, poll, shoal};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};

struct Proxy {
    process: Running,
    address: SocketAddr,
    log: PathBuf,
}

impl Proxy {
    fn start(place: &Place, agent: &Agent, flags: &[&str]) -> Self {
        Self::start_at(shoal(), 0, place, agent, flags)
    }

    fn start_at(mut command: Command, port: u16, place: &Place, agent: &Agent, flags: &[&str]) -> Self {
        let log = place.path("proxy.log");
        command
            .args(["proxy", "db", "--listen", &port.to_string(), "--format", "json", "--socket"])
            .arg(agent.socket())
            .args(flags);
        let mut child =
            command.stdout(Stdio::piped()).stderr(std::fs::File::create(&log).unwrap()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let started: Value =
            serde_json::from_str(&line).unwrap_or_else(|_| panic!("{:?}", std::fs::read_to_string(&log)));
        Self {
            process: Running::own(child),
            address: started["listen"].as_str().unwrap().parse().unwrap(),
            log,
        }
    }

    fn try_connect(&self) -> Result<TcpStream, ErrorKind> {
        let stream = TcpStream::connect_timeout(&self.address, PATIENCE).map_err(|error| error.kind())?;
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        Ok(stream)
    }

    fn connect(&self) -> TcpStream {
        self.try_connect().unwrap()
    }

    fn wait_until_refused(&self) {
        let is_refused = || self.try_connect().err().filter(|kind| *kind == ErrorKind::ConnectionRefused);
        poll(PATIENCE, is_refused).expect("the proxy refuses callers");
    }

    /// A connection to the server with this name, as soon as new ones go there.
    fn connect_to(&self, name: char) -> TcpStream {
        poll(PATIENCE, || self.try_connect().ok().filter(|stream| ask(stream) == Ok(name)))
            .expect("the proxy forwards to it")
    }

    fn log_with(&self, text: &str) -> String {
        let read = || std::fs::read_to_string(&self.log).unwrap();
        poll(PATIENCE, || Some(read()).filter(|log| log.contains(text)))
            .unwrap_or_else(|| panic!("{}", read()))
    }
}

/// Starts a server that answers each byte with its name, and returns its port.
fn serve(name: char) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                while stream.read_exact(&mut [0]).is_ok() && stream.write_all(&[name as u8]).is_ok() {}
            });
        }
    });
    port
}

fn ask(mut stream: &TcpStream) -> Result<char, ErrorKind> {
    let mut name = [0];
    stream.write_all(b"?").and_then(|()| stream.read_exact(&mut name)).map_err(|error| error.kind())?;
    Ok(name[0].into())
}

/// Waits for the end of an idle connection.
fn assert_is_reset(mut stream: &TcpStream) {
    assert_eq!(stream.read(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::ConnectionReset));
}

/// Registers an instance of `db` with a passing TTL check. `more` has further fields.
fn register(agent: &Agent, id: char, port: u16, more: Value) {
    let mut body = json!({"Name": "db", "ID": id, "Port": port, "Check": {"CheckID": id, "TTL": "1h", "Status": "passing"}});
    body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    agent.put("/v1/agent/service/register", &body.to_string());
}

fn start() -> (Place, Agent) {
    let place = Place::new();
    let agent = place.start("n1", &[]);
    (place, agent)
}

#[test]
fn new_connections_follow_weights_pass_a_refusal_and_spare_the_standby() {
    let (place, agent) = start();
    let weight = |passing: u32| json!({"Weights": {"Passing": passing, "Warning": 1}});
    register(&agent, 'a', serve('a'), weight(9));
    register(&agent, 'b', serve('b'), weight(1));
    // No test server has this port.
    register(&agent, 'c', 9, weight(100));
    register(&agent, 's', serve('s'), json!({"Priority": 1}));
    let proxy = Proxy::start(&place, &agent, &[]);

    let names: String = (0..400).map(|_| ask(&proxy.connect()).unwrap()).collect();

    let [a, b] = ['a', 'b'].map(|name| names.matches(name).count());
    assert!(a + b == 400 && (10..90).contains(&b), "{a} and {b}");
}

#[test]
fn connections_that_belong_together_stay_on_one_instance_until_it_is_drained() {
    let (place, agent) = start();
    for name in ['a', 'b', 'c'] {
        register(&agent, name, serve(name), json!({}));
    }
    let proxy = Proxy::start(&place, &agent, &["--placement", "together"]);
    let names_of_a_pool = || {
        let pool = [(); 20].map(|()| proxy.connect());
        (BTreeSet::from_iter(pool.iter().map(|stream| ask(stream).unwrap())), pool)
    };
    let (first, _pool) = names_of_a_pool();
    assert_eq!((first.len(), &names_of_a_pool().0), (1, &first));

    agent.put(&format!("/v1/agent/service/maintenance/{}?enable=true", first.first().unwrap()), "");

    let moved = poll(PATIENCE, || Some(names_of_a_pool().0).filter(|names| names.is_disjoint(&first)));
    assert_eq!(moved.map(|names| names.len()), Some(1));
}

#[test]
fn first_of_the_connections_that_belong_together_chooses_freely() {
    let (place, agent) = start();
    for name in ['a', 'b'] {
        register(&agent, name, serve(name), json!({}));
    }
    let proxy = Proxy::start(&place, &agent, &["--placement", "together"]);

    for name in ['a', 'b', 'a'] {
        proxy.connect_to(name);
    }
}

#[test]
fn tag_and_named_port_select_the_server_and_its_name_is_resolved() {
    let (place, agent) = start();
    let ports = |admin: char| json!([{"Name": "sql", "Port": serve('x'), "Default": true}, {"Name": "admin", "Port": serve(admin)}]);
    register(&agent, 'a', 0, json!({"Tags": ["v2"], "Ports": ports('a'), "Address": "localhost"}));
    register(&agent, 'b', 0, json!({"Ports": ports('b')}));
    register(&agent, 'c', serve('c'), json!({"Tags": ["v2"]}));
    let proxy = Proxy::start(&place, &agent, &["--tag", "v2", "--port", "admin"]);

    assert!((0..30).all(|_| ask(&proxy.connect()) == Ok('a')));
}

#[test]
fn connection_outlasts_a_drain_a_briefly_failing_check_a_deregistration_and_its_agent() {
    let (place, agent) = start();
    register(&agent, 'a', serve('a'), json!({}));
    let proxy = Proxy::start(&place, &agent, &[]);
    let open = proxy.connect_to('a');
    let changes = [
        "/v1/agent/service/maintenance/a?enable=true",
        "/v1/agent/check/fail/a",
        "/v1/agent/service/deregister/a",
    ];

    for (change, marker) in changes.into_iter().zip(['b', 'c', 'd']) {
        agent.put("/v1/agent/service/maintenance/a?enable=false", "");
        agent.put(change, "");
        // The proxy has seen the change once it knows a later one.
        register(&agent, marker, serve(marker), json!({}));
        proxy.connect_to(marker);
        assert_eq!(ask(&open), Ok('a'), "{change}");
    }
    agent.kill();

    proxy.log_with("new connections go to the last known instances");
    assert_eq!(ask(&open), Ok('a'));
    assert!(ask(&proxy.connect()).is_ok());
}

#[test]
fn former_writer_loses_its_connections_but_not_for_a_failing_check_alone() {
    let changes: [(&[&str], &str); 3] = [
        (&["check/fail/a", "check/pass/b"], "another instance is the writer now"),
        (&["service/maintenance/a?enable=true"], "is in maintenance"),
        (&["check/pass/b"], "several instances pass"),
    ];
    for (paths, logged) in changes {
        let (place, agent) = start();
        // The other instance lacks the tag, and still counts.
        register(&agent, 'b', serve('b'), json!({"SingleWriter": true}));
        agent.put("/v1/agent/check/fail/b", "");
        register(&agent, 'a', serve('a'), json!({"SingleWriter": true, "Tags": ["x"]}));
        let proxy = Proxy::start(&place, &agent, &["--tag", "x"]);
        let open = [proxy.connect_to('a'), proxy.connect_to('a')];
        if paths.len() > 1 {
            agent.put("/v1/agent/check/fail/a", "");
            proxy.wait_until_refused();
            assert_eq!(ask(&open[0]), Ok('a'));
        }

        for path in paths {
            agent.put(&format!("/v1/agent/{path}"), "");
        }

        open.iter().for_each(assert_is_reset);
        assert_eq!(proxy.log_with(logged).matches("resetting the connections").count(), 1);
    }
}

#[test]
fn writer_whose_agent_has_left_keeps_its_connections_until_it_is_drained() {
    let (place, agent) = start();
    let writers_place = Place::new();
    let mut writers_agent = writers_place.start("n2", &["--join", &agent.gossip()]);
    register(&writers_agent, 'a', serve('a'), json!({"SingleWriter": true}));
    let proxy = Proxy::start(&place, &agent, &[]);
    let open = proxy.connect_to('a');
    writers_agent.signal(Signal::SIGTERM);
    writers_agent.exit_code(PATIENCE);
    agent.put("/v1/shoal/drains/n2?force&service=other", "");
    proxy.wait_until_refused();
    assert_eq!(ask(&open), Ok('a'));

    agent.put("/v1/shoal/drains/n2?force", "");

    assert_is_reset(&open);
    proxy.log_with("is in maintenance");
}

#[test]
fn writer_gets_no_new_connection_while_the_agent_is_frozen() {
    let (place, agent) = start();
    register(&agent, 'a', serve('a'), json!({"SingleWriter": true}));
    let proxy = Proxy::start(&place, &agent, &[]);
    let open = proxy.connect_to('a');

    agent.signal(Signal::SIGSTOP);
    proxy.wait_until_refused();
    agent.signal(Signal::SIGCONT);

    assert_eq!(ask(&open), Ok('a'));
    proxy.log_with("the writer may have changed");
    proxy.connect_to('a');
}

#[test]
fn end_of_the_proxy_is_a_reset_and_sigterm_lets_a_connection_finish() {
    let (place, agent) = start();
    register(&agent, 'a', serve('a'), json!({}));
    for (signal, code) in [(Signal::SIGKILL, None), (Signal::SIGINT, Some(0)), (Signal::SIGTERM, Some(0))] {
        let mut proxy = Proxy::start(&place, &agent, &[]);
        let open = proxy.connect_to('a');

        proxy.process.signal(signal);

        if signal == Signal::SIGTERM {
            assert_eq!(ask(&proxy.connect()), Ok('a'));
            proxy.wait_until_refused();
            assert_eq!(ask(&open), Ok('a'));
        }
        assert_is_reset(&open);
        assert_eq!(proxy.process.code(), code, "{signal}");
    }
}

#[test]
fn callers_beyond_the_limit_of_files_wait_and_harm_nobody() {
    let (place, agent) = start();
    register(&agent, 'a', serve('a'), json!({}));
    let mut limited = Command::new("sh");
    limited.args(["-c", r#"ulimit -n 64; exec "$0" "$@""#]).arg(shoal().get_program());
    let proxy = Proxy::start_at(limited, 0, &place, &agent, &[]);
    let first = proxy.connect_to('a');

    let further: Vec<_> = (0..60).map(|_| proxy.connect()).collect();

    proxy.log_with("raise the limit of open files");
    assert_eq!(ask(&first), Ok('a'));
    assert!(further.into_iter().all(|stream| ask(&stream) == Ok('a')));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux names the holder of a port")]
fn port_that_is_taken_or_belongs_to_a_local_instance_is_explained() {
    let (_place, agent) = start();
    let port = serve('a');
    let run = || {
        let socket = agent.socket().display().to_string();
        let finished =
            finish(&["proxy", "db", "--listen", &port.to_string(), "--socket", &socket].map(str::to_owned));
        assert_eq!(finished.code, Some(1), "{}", finished.err);
        finished.err
    };
    assert!(run().contains(&format!("cannot listen on 127.0.0.1:{port}: process {} (", std::process::id())));

    register(&agent, 'a', port, json!({}));

    assert!(run().contains(r#"the instance "a" on this host has that port"#));
}

#[test]
fn successor_waits_for_the_port_of_a_stopping_proxy() {
    let (place, agent) = start();
    register(&agent, 'a', serve('a'), json!({}));
    let old = Proxy::start(&place, &agent, &[]);
    let open = old.connect_to('a');

    old.process.signal(Signal::SIGTERM);
    assert_eq!(ask(&old.connect()), Ok('a'));
    let new = Proxy::start_at(shoal(), old.address.port(), &place, &agent, &[]);

    assert_eq!((ask(&new.connect()), ask(&open)), (Ok('a'), Ok('a')));
}

#[test]
fn unknown_cluster_is_named() {
    let (place, agent) = start();

    let proxy = Proxy::start(&place, &agent, &["--cluster", "mars"]);

    proxy.log_with(r#"cannot look db up in the cluster "mars" yet"#);
}

#[test]
fn proxy_stops_forwarding_while_a_local_instance_has_its_port() {
    let (place, agent) = start();
    register(&agent, 'a', serve('a'), json!({}));
    let proxy = Proxy::start(&place, &agent, &[]);
    let open = proxy.connect_to('a');

    register(&agent, 's', proxy.address.port(), json!({"Priority": 1}));

    proxy.log_with("its health check could reach another instance");
    proxy.wait_until_refused();
    proxy.log_with("accepting no new connections: cannot forward port");
    assert_eq!(ask(&open), Ok('a'));
    agent.put("/v1/agent/service/deregister/s", "");
    proxy.connect_to('a');
}

#[test]
fn proxy_appears_among_the_callers() {
    let (place, agent) = start();
    register(&agent, 'a', serve('a'), json!({}));
    let proxy = Proxy::start(&place, &agent, &[]);

    proxy.connect_to('a');

    agent.get_until("/v1/shoal/callers?service=db", |callers| callers["callers"][0]["interface"] == "proxy");
}
