//! Under a supervisor, `shoal run -- CMD` behaves like `CMD`. The bare command is the oracle: both get the same random signals under
//! the same random start conditions, and must see the same and leave the same behind.
//!
//! The servers are Python programs, because Rust needs `unsafe` to ignore a signal.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "tests")]

use crate::support::{Agent, PATIENCE, Place, poll};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, Stdio};

/// Every intended difference. `docs/reference/holders.md` repeats these sentences.
const DIFFERENCES: [&str; 9] = [
    "It gets the agent's Unix socket in `SHOAL_SOCKET`, unless that is already set, or no agent has responded at the default socket yet.",
    "The first SIGINT or SIGTERM, or the `--stop-signal`, drains the instance. The command then gets the `--stop-signal`, or else the signal that arrived.",
    "If the command ignores that signal because it inherited that, as a script's background job ignores SIGINT, it gets SIGTERM instead.",
    "If a signal kills the command, `shoal run` exits with status 128 plus the signal's number.",
    "If `shoal run` is killed, the command gets SIGTERM, or SIGKILL if it started with SIGTERM ignored. A command that has changed its user gets neither.",
    "If `shoal run` is killed during or after the drain, the command gets SIGTERM whatever its user. If it still runs 2 s later, its whole process group gets SIGKILL.",
    "The command has its own process ID and process group, so a signal to the supervisor's group reaches only `shoal run`. SIGSTOP stops only `shoal run`.",
    "SIGPIPE has its default action when the command starts, even if it was ignored.",
    "Signals that arrive within a moment of each other can merge or change their order, and a real-time signal loses its value.",
];

const SHOAL: &str = env!("CARGO_BIN_EXE_shoal");
const FORWARDED: [&str; 13] = [
    "HUP", "QUIT", "USR1", "USR2", "WINCH", "ALRM", "ABRT", "TTIN", "TTOU", "RTMIN", "RTMIN+3", "RTMAX",
    "CONT",
];
const IGNORABLE: [&str; 8] = ["HUP", "INT", "QUIT", "USR1", "ALRM", "RTMIN", "XFSZ", "CHLD"];

/// Logs its start conditions, and each of the signals in `$HANDLED`.
const SERVER: &str = r#"
import os, signal, subprocess, sys
def log(text):
    with open("log", "a") as file:
        print(text, file=file)
def number(name):
    base, _, offset = name.partition("+")
    return getattr(signal, "SIG" + base) + int(offset or 0)
def handle(name):
    log(name)
    if name in ("INT", "TERM"):
        os._exit(7)
with open("/proc/self/status") as status:
    ignored = [line for line in status if line.startswith(("SigIgn", "SigBlk"))]
for name in os.environ["HANDLED"].split():
    signal.signal(number(name), lambda *_, name=name: handle(name))
own = {name: os.environ.get(name) == str(os.getpid()) for name in ("LISTEN_PID", "WATCHDOG_PID")}
log(f"{ignored} {own} {sorted(os.environ)} {sys.argv[1:]} {sorted(os.listdir('/proc/self/fd'))}")
quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
daemon = subprocess.Popen(["sleep", "60"], start_new_session=os.environ["DETACHES"] == "true", **quiet)
with open("pids.new", "w") as file:
    print(os.getpid(), daemon.pid, file=file)
os.rename("pids.new", "pids")
while True:
    signal.pause()
"#;

/// Sets the start conditions, and becomes the main process of a service.
const SUPERVISOR: &str = r#"
import os, signal, sys
for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
    signal.signal(number, signal.SIG_DFL)
for name in os.environ["IGNORED"].split():
    signal.signal(getattr(signal, "SIG" + name), signal.SIG_IGN)
for name, is_own in zip(("LISTEN_PID", "WATCHDOG_PID"), os.environ["PASSES"].split()):
    os.environ[name] = str(os.getpid() if is_own == "true" else 1)
os.setsid()
os.execvp(sys.argv[1], sys.argv[1:])
"#;

#[derive(Debug)]
struct SignalPlan {
    ignored: Vec<&'static str>,
    handled: Vec<&'static str>,
    passes: [bool; 2],
    child_detaches: bool,
    /// None of these ends the server.
    sent: Vec<&'static str>,
    last: &'static str,
}

impl SignalPlan {
    fn random(rng: &mut SmallRng) -> Self {
        let ignored: Vec<_> = IGNORABLE.into_iter().filter(|_| rng.random_bool(0.3)).collect();
        let mut handled: Vec<_> = FORWARDED.into_iter().filter(|_| rng.random_bool(0.7)).collect();
        handled.extend(["INT", "TERM"].into_iter().filter(|_| rng.random()));
        let is_harmless = |name: &&str| {
            handled.contains(name) || ignored.contains(name) || ["WINCH", "CONT"].contains(name)
        };
        let (harmless, mut fatal): (Vec<_>, Vec<_>) = FORWARDED.into_iter().partition(is_harmless);
        // These would stop the server, or leave a core file.
        fatal.retain(|name| !["TTIN", "TTOU", "ABRT", "QUIT"].contains(name));
        fatal.extend(["TERM", "TERM", "KILL", "KILL"]);
        if handled.contains(&"INT") || !ignored.contains(&"INT") {
            fatal.push("INT");
        }
        Self {
            sent: (0..rng.random_range(0..10)).map(|_| *harmless.choose(rng).unwrap()).collect(),
            last: fatal.choose(rng).unwrap(),
            passes: rng.random(),
            child_detaches: rng.random(),
            ignored,
            handled,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
struct ServerFate {
    log: Vec<String>,
    /// As a shell reports it.
    status: i32,
    has_surviving_child: bool,
}

/// A service's main process, in a directory of its own.
struct Supervised {
    place: Place,
    main: Child,
}

impl Supervised {
    fn start(words: &[&str], variables: &[(&str, String)]) -> Self {
        let place = Place::new();
        let mut command = Command::new("python3");
        command.args(["-c", SUPERVISOR]).args(words).current_dir(place.path(""));
        command.stdin(Stdio::null()).stderr(Stdio::null());
        command.envs([("IGNORED", ""), ("PASSES", ""), ("HANDLED", ""), ("DETACHES", "")]);
        // Otherwise only the wrapped command would have this variable.
        command.env("SHOAL_SOCKET", place.path("inherited.sock"));
        Self { main: command.envs(variables.iter().cloned()).spawn().unwrap(), place }
    }

    /// The server and its child, once they run.
    fn pids(&self) -> Vec<Pid> {
        let text =
            poll(PATIENCE, || fs::read_to_string(self.place.path("pids")).ok()).expect("the server starts");
        text.split_whitespace().map(|pid| Pid::from_raw(pid.parse().unwrap())).collect()
    }

    fn log(&self) -> Vec<String> {
        fs::read_to_string(self.place.path("log")).unwrap().lines().map(str::to_owned).collect()
    }

    fn send(&self, name: &str) {
        let line = format!("kill -s {name} {}", self.main.id());
        assert!(Command::new("bash").args(["-c", &line]).status().unwrap().success(), "{line}");
    }

    fn status(&mut self) -> i32 {
        let status = poll(PATIENCE, || self.main.try_wait().unwrap()).expect("the main process exits");
        status.code().unwrap_or_else(|| 128 + status.signal().unwrap())
    }
}

impl Drop for Supervised {
    fn drop(&mut self) {
        self.main.kill().ok();
        self.main.wait().ok();
        if self.place.path("pids").exists() {
            for pid in self.pids().into_iter().filter(|pid| is_running(*pid)) {
                kill(pid, Signal::SIGKILL).ok();
            }
        }
    }
}

fn is_running(pid: Pid) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

fn await_exit(pid: Pid) {
    poll(PATIENCE, || (!is_running(pid)).then_some(())).expect("the server exits");
}

/// The path of Python itself. A version manager's shell script would change the conditions.
fn python() -> String {
    let output = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output().unwrap();
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

fn start_wrapped(agent: &Agent, flags: &[&str], script: &str, variables: &[(&str, String)]) -> Supervised {
    let wrapper = [SHOAL, "run", "web", "--socket", agent.socket().to_str().unwrap()];
    Supervised::start(&[&wrapper, flags, &["--", &python(), "-c", script]].concat(), variables)
}

fn fate(plan: &SignalPlan, wrapper: &[&str], python: &str) -> ServerFate {
    let variables = [
        ("IGNORED", plan.ignored.join(" ")),
        ("HANDLED", plan.handled.join(" ")),
        ("PASSES", plan.passes.map(|passes| passes.to_string()).join(" ")),
        ("DETACHES", plan.child_detaches.to_string()),
    ];
    let mut service =
        Supervised::start(&[wrapper, &[python, "-c", SERVER, "a b", "--", ""]].concat(), &variables);
    let pids = service.pids();
    for name in &plan.sent {
        let lines = service.log().len() + usize::from(plan.handled.contains(name));
        service.send(name);
        poll(PATIENCE, || (service.log().len() >= lines).then_some(()));
    }
    service.send(plan.last);
    let status = service.status();
    await_exit(pids[0]);
    ServerFate { log: service.log(), status, has_surviving_child: is_running(pids[1]) }
}

#[test]
#[ignore = "needs python3; the step run-signals of .ci/run runs it"]
fn wrapped_command_sees_and_leaves_what_the_bare_one_does() {
    let (place, python) = (Place::new(), python());
    let agent = place.start("one", &[]);
    for seed in shoal_testkit::seeds(0..150) {
        let plan = SignalPlan::random(&mut SmallRng::seed_from_u64(seed));
        let mut expected = fate(&plan, &[], &python);
        if plan.last == "KILL" && plan.handled.contains(&"TERM") {
            expected.log.push("TERM".to_owned());
        }

        let wrapper = [SHOAL, "run", "web", "--socket", agent.socket().to_str().unwrap(), "--"];

        assert_eq!(fate(&plan, &wrapper, &python), expected, "seed {seed}: {plan:?}");
    }
}

#[test]
fn reference_lists_the_same_differences() {
    let page = include_str!("../../docs/reference/holders.md");
    let (_, section) = page.split_once("differs from the bare command in these ways:").unwrap();
    let items = section.trim_start().split("\n\n").next().unwrap().split("- ").skip(1);
    let listed: Vec<_> = items.map(|item| item.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    assert_eq!(listed, DIFFERENCES);
}

#[test]
#[ignore = "needs python3; the step run-signals of .ci/run runs it"]
fn stop_signal_follows_the_drain_whichever_signal_asks_for_it() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    for asked in ["TERM", "INT", "QUIT"] {
        let flags = ["--drain", "1s", "--stop-signal", "sigquit"];
        let mut service = start_wrapped(&agent, &flags, SERVER, &[("HANDLED", "QUIT TERM INT".to_owned())]);
        service.pids();

        service.send(asked);

        agent.get_until("/v1/agent/checks", |checks| checks.get("_service_maintenance:web").is_some());
        assert_eq!(service.log()[1..], [""; 0]);
        poll(PATIENCE, || (service.log()[1..] == ["QUIT"]).then_some(())).expect("the server gets SIGQUIT");
        service.send("TERM");
        assert_eq!(service.status(), 7);
    }
}

#[test]
#[ignore = "needs python3; the step run-signals of .ci/run runs it"]
fn background_job_that_ignores_sigint_stops_after_its_drain() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let mut service = start_wrapped(&agent, &[], SERVER, &[("IGNORED", "INT QUIT".to_owned())]);
    service.pids();

    service.send("INT");

    assert_eq!(service.status(), 143);
}

#[test]
#[ignore = "needs python3; the step run-signals of .ci/run runs it"]
fn server_that_ignores_sigterm_dies_with_its_killed_wrapper() {
    let deaf = format!("import signal; signal.signal(signal.SIGTERM, signal.SIG_IGN)\n{SERVER}");
    for (script, ignored, is_asked_first, child_detaches) in
        [(deaf.as_str(), "", true, true), (&deaf, "", true, false), (SERVER, "TERM", false, false)]
    {
        let place = Place::new();
        let agent = place.start("one", &[]);
        let variables = [("IGNORED", ignored.to_owned()), ("DETACHES", child_detaches.to_string())];
        let service = start_wrapped(&agent, &[], script, &variables);
        let pids = service.pids();
        if is_asked_first {
            service.send("TERM");
            agent.get_until("/v1/agent/checks", |checks| checks.get("_service_maintenance:web").is_some());
        }

        service.send("KILL");

        await_exit(pids[0]);
        if is_asked_first && !child_detaches {
            await_exit(pids[1]);
        } else {
            assert!(is_running(pids[1]));
        }
    }
}

#[test]
#[ignore = "needs python3; the step run-signals of .ci/run runs it"]
fn socket_activated_server_is_ready_once_it_accepts() {
    const ACTIVATED: &str = r#"
import contextlib, os, socket, time
assert os.environ["LISTEN_PID"] == str(os.getpid())
open("started", "w").close()
while not os.path.exists("go"):
    time.sleep(0.01)
server = socket.socket(fileno=3)
while True:
    with contextlib.suppress(OSError), server.accept()[0] as client:
        client.sendall(client.recv(9))
"#;
    let place = Place::new();
    let agent = place.start("one", &[]);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let mut command = Command::new("sh");
    command.args([
        "-c",
        r#"LISTEN_FDS=1 LISTEN_PID=$$ exec "$@" 3<&0 </dev/null"#,
        "sh",
        SHOAL,
        "run",
        "web",
    ]);
    command.args(["--port", &address.port().to_string(), "--socket"]).arg(agent.socket());
    command.args(["--", &python(), "-c", ACTIVATED]).stdin(OwnedFd::from(listener));
    let place = Place::new();
    let service = Supervised { main: command.current_dir(place.path("")).spawn().unwrap(), place };
    poll(PATIENCE, || service.place.path("started").exists().then_some(())).expect("the server starts");
    assert_eq!(agent.get("/v1/health/service/web?passing").body, "[]");

    fs::write(service.place.path("go"), "").unwrap();

    agent.get_until("/v1/health/service/web?passing", |found| found[0].is_object());
    let (mut client, mut response) = (TcpStream::connect(address).unwrap(), String::new());
    client.write_all(b"ping").and_then(|()| client.read_to_string(&mut response)).unwrap();
    assert_eq!(response, "ping");
}

#[test]
fn command_that_cannot_start_has_the_status_of_a_shell_and_leaves_no_instance() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    for (program, status) in [("no such", 127), ("/dev/null", 126)] {
        let output = Command::new(SHOAL)
            .args(["run", "web", "--socket"])
            .arg(agent.socket())
            .args(["--", program])
            .output();
        let output = output.unwrap();

        assert_eq!(output.status.code(), Some(status));
        assert!(
            String::from_utf8_lossy(&output.stderr).starts_with(&format!("shoal: cannot run {program}: "))
        );
        assert_eq!(agent.get("/v1/agent/services").body, "{}");
    }
}

#[test]
#[ignore = "slow; the step run-signals of .ci/run runs it"]
fn quick_command_keeps_its_exit_status_if_sigchld_is_ignored() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    for _ in 0..200 {
        let mut command = Command::new("env");
        command.args(["--ignore-signal=CHLD", SHOAL, "run", "web", "--socket"]).arg(agent.socket());
        assert_eq!(command.args(["--", "true"]).status().unwrap().code(), Some(0));
    }
}
