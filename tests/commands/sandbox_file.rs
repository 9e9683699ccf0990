//! `shoal sandbox FILE` as a development environment. These files need no namespaces.

#![allow(clippy::unwrap_used, reason = "tests")]

use crate::support::{PATIENCE, poll};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use std::fs::{self, File};
use std::net::TcpListener;
use std::process::{Child, Command, Output, Stdio};
use tempfile::TempDir;

const SHOAL: &str = env!("CARGO_BIN_EXE_shoal");
const WORKERS: &str = r#"
probe = { on = "a", run = "test ! -e broken" }
[[hosts]]
names = ["a", "b"]
run = ["""
trap 'echo stopped; kill $!; exit' TERM
echo $$ >>$SANDBOX_HOST.pids; echo first
shoal run work --ttl 60s -- sleep 600 & wait
"""]
"#;

/// Dropping it closes the sandbox's pipe, which ends it.
struct Project {
    directory: TempDir,
    sandbox: Child,
}

impl Project {
    fn spawn(file: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("sandbox.toml"), format!("isolate = false\n{file}")).unwrap();
        let log = File::create(directory.path().join("log")).unwrap();
        let mut command = Command::new(SHOAL);
        command.args(["sandbox", "sandbox.toml"]).current_dir(&directory).stdin(Stdio::piped());
        let sandbox = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        Self { directory, sandbox }
    }

    fn start(file: &str) -> Self {
        let project = Self::spawn(file);
        project.wait_for_line("Ctrl-C");
        project
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.directory.path().join(name)).unwrap()
    }

    fn wait_for_line(&self, text: &str) {
        let found = poll(4 * PATIENCE, || self.read("log").contains(text).then_some(()));
        assert!(found.is_some(), "no {text:?} in {}", self.read("log"));
    }

    fn run(&self, line: &str) -> Output {
        let mut command = Command::new(SHOAL);
        command.arg("sandbox").args(line.split(' ')).env_remove("SANDBOX_DIRECTORY");
        command.current_dir(&self.directory).output().unwrap()
    }

    fn succeed(&self, line: &str) {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
    }
}

#[test]
fn subcommands_reach_the_sandbox_of_their_directory() {
    let (own, other) = (Project::start(WORKERS), Project::start(WORKERS));
    let path = own.directory.path().join("sandbox.toml");
    fs::write(&path, own.read("sandbox.toml").replace("first", "edited")).unwrap();

    own.succeed("restart b");

    own.wait_for_line("b | stopped");
    own.wait_for_line("b | edited");
    assert_eq!([&own, &other].map(|project| project.read("b.pids").lines().count()), [2, 1]);
}

#[test]
fn each_host_runs_its_commands_once_after_any_sequence_of_faults() {
    let faults = ["power-off", "power-on", "restart", "freeze", "resume", "kill-agent", "start-agent"];
    let project = Project::start(
        "[[hosts]]\nnames = ['a', 'b']\nrun = ['echo $$ >>$SANDBOX_HOST.pids; exec sleep 600']",
    );
    let running = |host: &str| {
        let is_alive = |pid: &&str| kill(Pid::from_raw(pid.parse().unwrap()), None).is_ok();
        project.read(&format!("{host}.pids")).lines().filter(is_alive).count()
    };
    for seed in 0..shoal_testkit::scaled(10) {
        let mut rng = SmallRng::seed_from_u64(seed);
        for _ in 0..12 {
            let (fault, host) =
                (faults[rng.random_range(0..faults.len())], ["a", "b"][rng.random_range(0..2)]);
            let output = project.run(&format!("{fault} {host}"));
            let is_refused = String::from_utf8_lossy(&output.stderr).contains(": expected ");
            assert!(output.status.success() || is_refused, "seed {seed}: {output:?}");
        }
        for host in ["a", "b"] {
            // A host that is off refuses this.
            project.run(&format!("resume {host}"));
            project.succeed(&format!("power-on {host}"));
            let settled = poll(PATIENCE, || (running(host) == 1).then_some(()));
            assert!(settled.is_some(), "seed {seed}: {host} runs {} commands", running(host));
        }
    }
}

#[test]
fn load_reports_the_probes_that_fail() {
    let project = Project::start(WORKERS);
    let load = |fault: &dyn Fn()| {
        project.succeed("load start");
        fault();
        let output = project.run("load stop");
        let result: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        assert!(result["probes"].as_u64().unwrap() >= 10);
        (output.status.success(), result["failures"][0]["error"].as_str().map(str::to_owned))
    };

    assert_eq!(load(&|| ()), (true, None));
    let fault = || fs::write(project.directory.path().join("broken"), "").unwrap();
    assert_eq!(load(&fault), (false, Some("exit status 1".to_owned())));
}

#[test]
fn interrupt_stops_the_commands_in_good_order_even_on_a_frozen_host() {
    let mut project = Project::start(WORKERS);
    project.succeed("freeze b");
    let _input = project.sandbox.stdin.take();

    kill(Pid::from_raw(project.sandbox.id().cast_signed()), Signal::SIGINT).unwrap();

    assert!(project.sandbox.wait().unwrap().success());
    project.wait_for_line("a | stopped");
    project.wait_for_line("b | stopped");
}

#[test]
fn start_names_a_taken_port_or_a_failed_command() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    for (file, cause) in [
        (format!("dashboard = {port}\n{WORKERS}"), format!("dashboard {port}: expected a port that is free")),
        (WORKERS.replace("echo first", "exit 7"), "exited with status 7".to_owned()),
    ] {
        let mut project = Project::spawn(&file);
        let _input = project.sandbox.stdin.take();

        assert_eq!(project.sandbox.wait().unwrap().code(), Some(1));
        project.wait_for_line(&cause);
    }
}

#[test]
fn watcher_keeps_running_and_each_end_is_printed_as_what_it_is() {
    let project = Project::start(
        "[[hosts]]\nnames = ['a']\nrun = ['cat; echo input closed', 'true', 'printf Password:; read x']",
    );
    project.wait_for_line("on a, `true` exited with status 0");
    project.wait_for_line("a | Password:");

    project.succeed("power-off a");

    project.wait_for_line("on a, `cat; echo input closed` ended with the power cut");
    let shown = project.read("log") + &String::from_utf8_lossy(&project.run("report").stdout);
    assert!(!shown.contains("| input closed") && !shown.contains("status 137"), "{shown}");
}

#[test]
fn proxy_gets_its_signal_after_the_applications_of_its_host() {
    let project = Project::start(&format!(
        r#"
[[hosts]]
names = ["a"]
run = ["shoal proxy db --listen $SANDBOX_IP:{} && echo proxy >>order", """
trap 'sleep 3; echo application >>order; kill $!; exit' TERM
shoal run work -- sleep 600 & wait
"""]
"#,
        TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
    ));
    project.wait_for_line("forwarding");

    project.succeed("restart a");

    assert_eq!(project.read("order"), "application\nproxy\n");
}

#[test]
fn each_host_gets_its_own_value_of_a_variable() {
    let project = Project::start(
        "env = { DATA = '${SANDBOX_HOST}.data', PATH = 'bin:$PATH' }\n\
         [[hosts]]\nnames = ['a', 'b']\nrun = ['echo $DATA; exec shoal run work -- sleep 600']",
    );
    project.wait_for_line("a | a.data");
    project.wait_for_line("b | b.data");
}
