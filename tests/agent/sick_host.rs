//! An agent whose host refuses it threads, processes or descriptors, or does not read its log.

#![allow(clippy::unwrap_used, reason = "tests of real processes")]

use crate::support::http_server::ScriptedServer;
use crate::support::{Agent, PATIENCE, Place, poll, shoal};
use nix::sys::signal::Signal;
use nix::sys::stat::Mode;
use nix::unistd::{Uid, mkfifo};
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, UdpSocket};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const NOBODY: u32 = 65_534;
const NOT_RUN: &str = "The agent could not run this check";

/// Root is exempt from the process limit.
fn unprivileged(program: &str) -> Command {
    let mut command = Command::new(program);
    if Uid::effective().is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

/// An agent under a watchdog, whose limits a test can lower, and a healthy peer.
struct SickHost {
    agent: Agent,
    peer: Agent,
    manager: UnixDatagram,
    place: Place,
    _peer_place: Place,
}

impl SickHost {
    fn start() -> Self {
        let (place, peer_place) = (Place::new(), Place::new());
        // Under root, the two agents have different users.
        let peer = peer_place.start("peer", &["--allow-plaintext"]);
        let manager = UnixDatagram::bind(place.path("notify")).unwrap();
        manager.set_nonblocking(true).unwrap();
        fs::write(place.path("agent.toml"), "").unwrap();
        fs::set_permissions(place.path("notify"), fs::Permissions::from_mode(0o666)).unwrap();
        if Uid::effective().is_root() {
            std::os::unix::fs::chown(place.path(""), Some(NOBODY), None).unwrap();
        }
        // The build directory may be closed to that user.
        let mut command = unprivileged("/proc/self/fd/0");
        command.stdin(File::open(shoal().get_program()).unwrap()).current_dir(place.path(""));
        command.env_clear().env("NOTIFY_SOCKET", place.path("notify")).env("WATCHDOG_USEC", "100000");
        let mut flags = place.flags("sick");
        flags.extend(
            ["--config=agent.toml", "--enable-script-checks", "--allow-plaintext", "--join", &peer.gossip()]
                .map(str::to_owned),
        );
        let agent = Agent::start(command, &flags, place.path("log"));
        peer.get_until("/v1/catalog/nodes", |nodes| nodes[1].is_object());
        Self { agent, peer, manager, place, _peer_place: peer_place }
    }

    fn prlimit(&self, flags: &[&str]) -> String {
        let output =
            unprivileged("prlimit").arg(format!("--pid={}", self.agent.pid())).args(flags).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    fn with_limit(&self, resource: &str, soft: usize, test: impl FnOnce()) {
        let usual = self.prlimit(&[&format!("--{resource}"), "--output=SOFT", "--noheadings"]);
        self.prlimit(&[&format!("--{resource}={soft}:")]);
        test();
        self.prlimit(&[&format!("--{resource}={usual}:")]);
        assert!(!self.agent.log().contains("panicked"), "{}", self.agent.log());
    }

    /// The socket has been full until now, as if the service manager had hung.
    fn assert_feeds_watchdog(&self) {
        let mut message = [0; 256];
        let mut count = 0;
        while self.manager.recv(&mut message).is_ok() {}
        let has_two = || {
            count += u32::from(self.manager.recv(&mut message).is_ok() && message.starts_with(b"WATCHDOG=1"));
            (count == 2).then_some(())
        };
        poll(PATIENCE, has_two).expect("the watchdog is fed");
    }

    fn register(&self, service: &serde_json::Value) {
        let response = self.agent.put("/v1/agent/service/register", &service.to_string());
        assert_eq!(response.status, 200, "{}", response.body);
    }

    fn await_log(&self, text: &str) {
        let found = poll(PATIENCE, || self.agent.log().contains(text).then_some(()));
        assert!(found.is_some(), "{text}:\n{}", self.agent.log());
    }
}

#[test]
fn check_that_cannot_run_withdraws_only_the_instances_that_ask_for_it() {
    let host = SickHost::start();
    let port = ScriptedServer::start(|_| Some((200, String::new()))).addr.port();
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let checks = [
        ("Args", json!(["/bin/true"])),
        ("HTTP", json!(format!("http://localhost:{port}/"))),
        ("TCP", json!(format!("127.0.0.1:{port}"))),
        ("UDP", json!(udp.local_addr().unwrap())),
    ]
    .map(|(kind, target)| json!({ kind: target, "Interval": "1s" }));
    host.register(&json!({ "Name": "usual", "Port": port, "Checks": checks }));
    host.register(&json!({ "Name": "strict", "Port": port, "Checks": checks, "OnAgentFailure": "critical" }));
    let await_count = |service: &str, field: &str, prefix: &str, count: usize| {
        host.peer.get_until(&format!("/v1/health/checks/{service}"), |found| {
            found
                .as_array()
                .unwrap()
                .iter()
                .filter(|check| check[field].as_str().unwrap().starts_with(prefix))
                .count()
                == count
        })
    };
    let before = await_count("usual", "Status", "passing", 4);
    await_count("strict", "Status", "passing", 4);

    for (resource, affected) in [("nofile", 4), ("nproc", 1)] {
        host.with_limit(resource, 0, || {
            await_count("strict", "Output", NOT_RUN, affected);
            host.assert_feeds_watchdog();
        });
        await_count("strict", "Status", "passing", 4);
    }

    assert_eq!(await_count("usual", "Status", "passing", 4), before, "not even an index has changed");
    host.await_log("cannot run a check");
}

#[test]
fn server_that_exits_or_hangs_while_its_check_cannot_run_is_withdrawn() {
    for seed in shoal_testkit::seeds(0..4) {
        let (host, mut rng) = (SickHost::start(), SmallRng::seed_from_u64(seed));
        let mut servers = Vec::from_iter((0..4).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()));
        let port_of = |server: &TcpListener| server.local_addr().unwrap().port();
        for port in servers.iter().map(port_of) {
            let check = json!({ "Args": ["/bin/true"], "Interval": "1s" });
            let address = ["", "127.0.0.1", "localhost"][rng.random_range(0..3)];
            host.register(&json!({ "Name": "web", "ID": port.to_string(), "Address": address, "Port": port, "Check": check }));
        }
        let await_only = |servers: &[TcpListener]| {
            host.peer.get_until("/v1/health/service/web?passing", |found| {
                for server in servers {
                    server.set_nonblocking(true).unwrap();
                    while server.accept().is_ok() {}
                }
                let found = found.as_array().unwrap();
                found.len() == servers.len()
                    && servers
                        .iter()
                        .all(|it| found.iter().any(|entry| entry["Service"]["Port"] == port_of(it)))
            });
        };
        await_only(&servers);

        host.with_limit(["nofile", "nproc"][seed as usize % 2], 0, || {
            host.await_log("cannot run a check");
            let mut hung = Vec::new();
            while servers.len() > 1 {
                let server = servers.remove(rng.random_range(0..servers.len()));
                if servers.len() % 2 == 0 {
                    hung.push((std::net::TcpStream::connect(server.local_addr().unwrap()).unwrap(), server));
                } else {
                    drop(server);
                }
                await_only(&servers);
            }
        });
    }
}

#[test]
fn server_that_fails_requests_is_withdrawn_although_the_agent_has_no_descriptors() {
    type Fault = Box<dyn FnOnce()>;
    for seed in shoal_testkit::seeds(0..4) {
        let (host, mut rng) = (SickHost::start(), SmallRng::seed_from_u64(seed));
        // Without a port of the instance, the kernel's tables say nothing.
        let register = |id: &str, kind: &str, target: String| {
            let check = json!({ kind: target, "Interval": "1s", "Timeout": "2s" });
            host.register(&json!({ "Name": "web", "ID": id, "Check": check }));
        };
        let mut faults = Vec::<(_, Fault)>::new();
        for id in ["503", "429", "closes", "hangs", "healthy"] {
            let is_sick = Arc::new(AtomicBool::new(false));
            let switch = Arc::clone(&is_sick);
            let server = ScriptedServer::start(move |_| {
                if !is_sick.load(Ordering::Relaxed) {
                    return Some((200, String::new()));
                }
                if id == "hangs" {
                    std::thread::park();
                }
                Some((id.parse().ok()?, String::new()))
            });
            let name = ["127.0.0.1", "localhost"][rng.random_range(0..2)];
            register(id, "HTTP", format!("http://{name}:{}/", server.addr.port()));
            if id != "healthy" {
                faults.push((id, Box::new(move || switch.store(true, Ordering::Relaxed))));
            }
        }
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        register("exits", "TCP", listener.local_addr().unwrap().to_string());
        faults.push(("exits", Box::new(move || drop(listener))));
        for id in ["statsd", "syslog"] {
            let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
            register(id, "UDP", socket.local_addr().unwrap().to_string());
            faults.push((id, Box::new(move || drop(socket))));
        }
        faults.shuffle(&mut rng);
        let await_passing = |count: usize| {
            host.peer
                .get_until("/v1/health/service/web?passing", |found| found.as_array().unwrap().len() == count)
        };
        await_passing(faults.len() + 1);

        host.with_limit("nofile", 0, || {
            host.await_log("cannot run a check");
            while let Some((id, inject)) = faults.pop() {
                inject();
                let found = await_passing(faults.len() + 1);
                assert!(
                    found.as_array().unwrap().iter().all(|entry| entry["Service"]["ID"] != id),
                    "{found}"
                );
            }
        });
    }
}

/// The limit on processes counts those of the whole user, as a container's limit counts those of its application.
#[test]
fn script_check_fails_at_once_only_if_others_have_used_up_the_process_limit() {
    const LIMIT: usize = 80;
    // The processes end when the test closes the pipe.
    let leak = format!(
        "[ -e done ] && exit; : > done; exec 3< pipe; for n in $(seq {LIMIT}); do cat <&3 > /dev/null 2>&1 & done"
    );
    for is_leaked_by_check in [true, false] {
        let host = SickHost::start();
        mkfifo(&host.place.path("pipe"), Mode::S_IRWXU).unwrap();
        fs::set_permissions(host.place.path("pipe"), fs::Permissions::from_mode(0o666)).unwrap();
        let _pipe = File::options().read(true).write(true).open(host.place.path("pipe")).unwrap();
        if !is_leaked_by_check {
            assert!(
                unprivileged("/bin/sh")
                    .args(["-c", &leak])
                    .current_dir(host.place.path(""))
                    .status()
                    .unwrap()
                    .success()
            );
        }
        host.register(
            &json!({ "Name": "web", "Check": { "Args": ["/bin/sh", "-c", leak], "Interval": "1s" } }),
        );
        host.agent.get_until("/v1/agent/checks", |checks| checks["service:web"]["Status"] == "passing");

        host.with_limit("nproc", LIMIT, || {
            let checks =
                host.agent.get_until("/v1/agent/checks", |checks| checks.to_string().contains("exec: "));

            assert_eq!(checks["service:web"]["Status"] == "passing", is_leaked_by_check, "{checks}");
        });
    }
}

#[test]
fn requests_succeed_in_any_order_at_the_process_limit() {
    for seed in shoal_testkit::seeds(0..10) {
        let (mut host, mut rng) = (SickHost::start(), SmallRng::seed_from_u64(seed));
        let join = format!("/v1/agent/join/{}", host.peer.gossip().replace("127.0.0.1", "localhost"));
        let mut requests = [
            ("PUT", "/v1/agent/reload"),
            ("PUT", "/v1/event/fire/deploy?node=sick"),
            ("PUT", &join),
            ("GET", "/v1/health/service/web"),
            ("GET", "/v1/shoal/callers?service=web"),
            ("GET", "/v1/shoal/doctor"),
            ("GET", "/v1/shoal/history"),
            ("GET", "/v1/agent/metrics?format=prometheus"),
        ];
        requests.shuffle(&mut rng);

        host.with_limit("nproc", 0, || {
            // Enough to merge the journal, and to make a lookup leave its thread.
            for number in 0..rng.random_range(260..300) {
                host.register(&json!({ "Name": "web", "ID": format!("web-{number}"), "Meta": { "text": "x".repeat(400) } }));
            }
            for (method, target) in requests {
                let response = crate::support::Answer::read(host.agent.send(method, target, ""));
                assert_eq!(response.status, 200, "{target}: {}", response.body);
            }
            host.agent.get_until("/v1/event/list", |events| events[0]["Name"] == "deploy");
        });

        host.prlimit(&["--nproc=0:", "--nofile=0:"]);
        host.agent.signal(Signal::SIGTERM);
        assert_eq!(host.agent.exit_code(PATIENCE), 0);
    }
}

#[test]
fn templates_catch_up_after_a_shortage() {
    let host = SickHost::start();
    let [template, out] = ["list.j2", "list"].map(|name| host.place.path(name));
    fs::write(&template, "{{ service('web') | length }}").unwrap();
    fs::write(
        host.place.path("agent.toml"),
        format!("[[template]]\ntemplate = {template:?}\nout = {out:?}\nexec = '/bin/cp list used'"),
    )
    .unwrap();
    let await_used = |count: usize| {
        let used = poll(PATIENCE, || {
            (fs::read_to_string(host.place.path("used")).ok()?.trim().parse() == Ok(count)).then_some(())
        });
        assert!(used.is_some(), "{}", host.agent.log());
    };

    host.with_limit("nproc", 0, || {
        assert_eq!(host.agent.put("/v1/agent/reload", "").status, 200);
        host.await_log("cannot start the thread that generates files");
    });
    await_used(0);

    for (count, resource, error) in [(1, "nproc", "os error 11"), (2, "nofile", "os error 24")] {
        host.with_limit(resource, 0, || {
            let start = host.agent.log().len();
            host.peer
                .put("/v1/agent/service/register", &json!({ "Name": "web", "ID": resource }).to_string());
            let is_reported = |line: &str| line.contains("templates") && line.contains(error);
            let reported =
                poll(PATIENCE, || host.agent.log()[start..].lines().any(is_reported).then_some(()));
            assert!(reported.is_some(), "{}", host.agent.log());
        });
        await_used(count);
    }
}

#[test]
fn lookups_work_when_all_descriptors_are_in_use() {
    let host = SickHost::start();
    host.register(&json!({ "Name": "web" }));
    let open = fs::read_dir(format!("/proc/{}/fd", host.agent.pid())).unwrap();
    let highest =
        open.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<usize>().ok()).max().unwrap();

    host.with_limit("nofile", highest + 1, || {
        let _leaked = [(); 6].map(|()| std::os::unix::net::UnixStream::connect(host.agent.socket()).unwrap());
        for _ in 0..20 {
            assert_eq!(host.agent.get("/v1/catalog/service/web").json()[0]["ServiceName"], "web");
        }
    });

    host.with_limit("nofile", 0, || {
        host.agent.signal(Signal::SIGHUP);
        host.await_log("the configuration was not changed");
    });
    assert_eq!(host.agent.put("/v1/agent/reload", "").status, 200);
}

#[test]
fn killed_script_leaves_no_zombie_at_the_process_limit() {
    let host = SickHost::start();
    let script = ["/bin/sh", "-c", "/bin/sleep 600 & echo $! > child; wait"];
    host.register(&json!({ "Name": "web", "Check": { "Args": script, "Interval": "1s", "Timeout": "1h" } }));
    let child: u32 =
        poll(PATIENCE, || fs::read_to_string(host.place.path("child")).ok()?.trim().parse().ok()).unwrap();

    host.with_limit("nproc", 0, || {
        assert_eq!(host.agent.put("/v1/agent/service/deregister/web", "").status, 200);

        poll(PATIENCE, || fs::metadata(format!("/proc/{child}")).err()).expect("the child is reaped");
    });
}

#[test]
fn blocked_log_loses_lines_and_stops_nothing() {
    let place = Place::new();
    mkfifo(&place.path("log"), Mode::S_IRWXU).unwrap();
    let mut pipe = File::options()
        .read(true)
        .write(true)
        .custom_flags(nix::libc::O_NONBLOCK)
        .open(place.path("log"))
        .unwrap();
    while pipe.write(b"\n").is_ok() {}
    let config = place.path("agent.toml");
    fs::write(&config, "").unwrap();
    let mut agent = place.start("one", &["--config", &config.display().to_string()]);
    fs::remove_file(place.path("log")).unwrap();
    let has_dropped =
        || !agent.get("/v1/agent/metrics?format=prometheus").body.contains("shoal_log_lines_dropped_total 0");

    let mut round = 0;
    while !has_dropped() {
        round += 1;
        assert!(round < 1_000, "the queue has no bound");
        // The loop logs all tags.
        let tags: Vec<String> = (0..30).map(|number| format!("tag.t{number} = '{round:0400}'\n")).collect();
        fs::write(&config, tags.concat()).unwrap();
        assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
    }

    let mut log = String::new();
    let reported = poll(PATIENCE, || {
        pipe.read_to_string(&mut log).ok();
        log.contains("log lines were dropped").then_some(())
    });
    assert!(reported.is_some() && log.contains("agent starts"));

    while pipe.write(b"\n").is_ok() {}
    agent.signal(Signal::SIGTERM);
    assert_eq!(agent.exit_code(PATIENCE), 0);
}

#[test]
fn log_on_a_full_disk_is_counted() {
    let place = Place::new();
    std::os::unix::fs::symlink("/dev/full", place.path("log")).unwrap();
    let agent = place.start("one", &[]);
    fs::remove_file(place.path("log")).unwrap();

    let metrics = agent.get("/v1/agent/metrics?format=prometheus").body;

    assert!(
        metrics.contains("shoal_log_lines_dropped_total")
            && !metrics.contains("shoal_log_lines_dropped_total 0")
    );
}

/// Another process's lease on a file blocks `exec` as a dead mount does, and needs no privileges.
#[test]
fn programs_that_hang_while_loading_fail_only_their_own_checks() {
    let host = SickHost::start();
    let programs = ["a", "b", "c"].map(|name| host.place.path(name));
    let hold = r"$SIG{IO} = 'IGNORE'; $| = 1;
        for (@ARGV) { system('cp', '/bin/true', $_); open(my $file, '<', $_); fcntl($file, 1024, 1) or die $!; push @open, $file }
        print 'x'; <STDIN>";
    let mut holder = std::process::Command::new("perl");
    holder
        .args(["-e", hold])
        .args(&programs)
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped());
    let mut holder = holder.spawn().unwrap();
    std::io::Read::read_exact(holder.stdout.as_mut().unwrap(), &mut [0]).unwrap();
    let await_checks = |text: &str, count| {
        let checks = || host.agent.get("/v1/agent/checks").json().to_string();
        poll(PATIENCE, || (checks().matches(text).count() == count).then_some(()))
            .unwrap_or_else(|| panic!("{}", checks()));
    };

    for (n, program) in programs.iter().chain([&"/bin/true".into()]).enumerate() {
        let check = json!({ "Args": [program], "Interval": "1s", "Timeout": "1s" });
        host.register(&json!({ "Name": format!("web-{n}"), "Check": check }));
    }

    await_checks("Timed out (1s) loading", 3);
    await_checks("passing", 1);
    // This closes its standard input.
    holder.wait().unwrap();
    await_checks("passing", 4);
}

#[test]
fn file_size_limit_fails_only_the_writes() {
    let host = SickHost::start();

    host.with_limit("fsize", 0, || {
        assert_eq!(host.agent.put("/v1/agent/service/register", r#"{"Name": "web"}"#).status, 500);
    });

    host.register(&json!({ "Name": "web" }));
}

#[test]
fn deleted_socket_returns_with_its_permissions() {
    for seed in shoal_testkit::seeds(0..2) {
        let (place, mut rng) = (Place::new(), SmallRng::seed_from_u64(seed));
        let [directory, socket, lock] = ["run", "run/api", "run/api.lock"].map(|name| place.path(name));
        fs::create_dir(&directory).unwrap();
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o751)).unwrap();
        fs::write(place.path("agent.toml"), "socket_mode = '0660'").unwrap();
        let mut flags = place.flags("one");
        flags[5] = socket.display().to_string();
        flags.push(format!("--config={}", place.path("agent.toml").display()));
        let mut agent = Agent::start(shoal(), &flags, place.path("log"));
        let mut deletions = [vec![&socket], vec![&lock, &socket], vec![&directory]];
        deletions.shuffle(&mut rng);

        for paths in deletions {
            for path in &paths {
                fs::remove_file(path).or_else(|_| fs::remove_dir_all(path)).unwrap();
            }

            let connected = poll(PATIENCE, || std::os::unix::net::UnixStream::connect(&socket).ok());
            assert!(connected.is_some(), "{paths:?}\n{}", agent.log());
            assert_eq!(agent.get("/v1/agent/self").status, 200);
            let modes =
                [&directory, &socket].map(|path| fs::metadata(path).unwrap().permissions().mode() & 0o777);
            assert_eq!(modes, [0o751, 0o660]);
            assert!(File::open(&lock).unwrap().try_lock().is_err(), "another agent cannot take the socket");
        }

        agent.signal(Signal::SIGTERM);
        assert_eq!(agent.exit_code(PATIENCE), 0);
        assert!(!socket.exists());
    }
}

#[test]
fn deleted_socket_is_reported_until_it_can_return() {
    let host = SickHost::start();

    host.with_limit("nofile", 0, || {
        fs::remove_file(host.agent.socket()).unwrap();
        host.await_log("the socket was deleted, and cannot be created yet");
    });

    host.with_limit("nproc", 0, || host.await_log("the socket was deleted, and has been created again"));
    host.register(&json!({ "Name": "web" }));
}
