//! `shoal demo` as a process: its story as text, and its full-screen view.

use crate::support::terminal::{LEAVES_THE_SCREEN, Running, Terminal};
use crate::support::{PATIENCE, poll, shoal};
use nix::sys::signal::Signal;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

fn demo(dir: &Path, more: &[&str]) -> Command {
    let mut command = shoal();
    command.env("TMPDIR", dir).args(["demo", "--profile", "local"]).args(more);
    command
}

fn is_empty(dir: &Path) -> bool {
    std::fs::read_dir(dir).expect("is there").next().is_none()
}

/// The first line that contains all of `words`.
fn line_with<'a>(text: &'a str, words: &[&str]) -> &'a str {
    let found = text.lines().find(|line| words.iter().all(|word| line.contains(word)));
    found.unwrap_or_else(|| panic!("no line with {words:?} in\n{text}"))
}

#[test]
fn plays_a_script_of_failures_and_leaves_no_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let story = "settle; kill n3; settle; heal n3; settle; crash payment-1; settle; heal; settle; drain n2; settle; \
        undrain n2; settle; partition n4,n5; settle; heal; settle";
    // The output is not a terminal, so the story is printed as text.
    let output = demo(dir.path(), &["--script", story]).output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(output.status.code(), Some(0), "{text}{}", String::from_utf8_lossy(&output.stderr));
    for words in [
        ["shoal demo: a shop on five agents", "profile local"].as_slice(),
        &["shoal members --socket", "n1.sock"],
        &["http://127.0.0.1:", "/ui/ in a browser"],
        &["the shop is open: all 5 agents agree after", "14 instances"],
        &["KILL n3: killed its agent, payment-2 and inventory-2"],
        &["marks n3 as failed after"],
        &["n3, host of payment-2 and inventory-2, was killed", "all 4 agents agree after", "requests failed"],
        &["n3 healed: all 5 agents agree after"],
        &["payment-1 crashed: all 5 agents agree after"],
        &["n2 drained", "all 5 agents agree after"],
        &["n2 back in service"],
        &["PARTITION: n1, n2 and n3 | n4 and n5"],
        &["n4 and n5 cut off", "all 5 agents agree after"],
        &["the end: ", "requests"],
    ] {
        line_with(&text, words);
    }
    // Shoppers ask an agent for each request, so they are not sent to a drained host.
    assert!(line_with(&text, &["n2 drained"]).contains(" 0 of "), "{text}");
    assert!(!text.contains("not all agents agree: "), "{text}");
    assert!(is_empty(dir.path()));
}

/// Injects one fault, and keeps it for a while after all agents know it. Returns the output, the line about the fault,
/// and the number of requests that failed in the whole run.
fn with_fault(fault: &str) -> (String, String, u64) {
    let dir = tempfile::tempdir().expect("a directory");
    let script = format!("settle; {fault}; settle; wait 2s");
    let output = demo(dir.path(), &["--script", &script]).output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(output.status.code(), Some(0), "{text}");
    let summary = line_with(&text, &["requests failed"]).to_owned();
    let failed = line_with(&text, &["the end: "]).split(' ').rev().nth(1).and_then(|it| it.parse().ok());
    (text, summary, failed.expect("the last line has the number"))
}

#[test]
fn requests_stop_failing_once_the_agents_know_of_a_fault() {
    for (fault, needs_standby) in shoal_testkit::sample([
        ("kill n2", false),
        ("unplug n2", false),
        ("power-off n2", false),
        ("partition n4,n5", true),
        ("crash payment-1", true),
        ("crash shipping-1", false),
    ]) {
        let (text, summary, failed) = with_fault(fault);
        assert!(summary.contains(&format!(", {failed} of ")) && !summary.contains("keep failing"), "{text}");
        assert_eq!(text.contains("payment-2, the standby, takes over"), needs_standby, "{text}");
    }
}

#[test]
fn no_request_fails_while_the_services_run() {
    for fault in shoal_testkit::sample(["pause n4", "restart n4", "restart n1", "drain n4", "drain cart-1"]) {
        let (text, _, failed) = with_fault(fault);
        assert_eq!((failed, text.contains("takes over")), (0, fault == "drain n4"), "{text}");
    }
}

#[test]
fn shoppers_on_an_unplugged_host_are_reported_to_keep_failing() {
    let (text, summary, _) = with_fault("unplug n1");
    assert!(summary.contains("all 4 agents agree") && summary.ends_with("more keep failing"), "{text}");
}

#[test]
fn agents_answer_other_processes_and_a_signal_ends_them() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut child = demo(dir.path(), &["--plain", "--script", "settle; wait 1h"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("the binary starts");
    let mut lines = BufReader::new(child.stdout.take().expect("is piped")).lines().map_while(Result::ok);
    let mut running = Running::own(child);
    let command = lines.find(|line| line.contains("shoal members --socket")).expect("the command is printed");
    lines.find(|line| line.contains("the shop is open")).expect("opens");
    let socket = command.split_whitespace().last().expect("has words").to_owned();
    let members = shoal().args(["members", "--socket", &socket]).output().expect("it runs");
    let members = String::from_utf8_lossy(&members.stdout).into_owned();
    assert_eq!(members.matches(" alive").count(), 5, "{members}");
    // The shoppers are on n1. The observers on all hosts only monitor.
    for service in ["frontend", "cart", "catalog", "payment", "orders", "inventory", "shipping"] {
        let callers = || {
            let printed =
                shoal().args(["callers", service, "--socket", &socket]).output().expect("it runs").stdout;
            let words = |line: &str| line.split_whitespace().take(2).collect::<Vec<_>>().join(" ");
            Some(String::from_utf8_lossy(&printed).lines().skip(1).map(words).collect::<Vec<_>>())
                .filter(|it| !it.is_empty())
        };
        assert_eq!(poll(PATIENCE, callers).expect("shoppers look it up"), ["n1 http"], "{service}");
    }
    running.signal(Signal::SIGTERM);
    assert_eq!(running.code(), Some(1), "the script did not end");
    assert!(is_empty(dir.path()));
}

#[test]
fn agent_that_leaves_on_a_command_from_outside_can_be_healed() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut child = demo(dir.path(), &["--script", "settle; wait 8s; settle; heal; settle"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("the binary starts");
    let mut lines = BufReader::new(child.stdout.take().expect("is piped")).lines().map_while(Result::ok);
    let mut running = Running::own(child);
    let command = lines.find(|line| line.contains("n5.sock")).expect("the socket is printed");
    lines.find(|line| line.contains("the shop is open")).expect("opens");
    let socket = command.split_whitespace().last().expect("has words");
    assert!(shoal().args(["leave", "--socket", socket]).output().expect("it runs").status.success());
    let text = Vec::from_iter(lines).join("\n");
    line_with(&text, &["n5's agent was stopped from another terminal"]);
    line_with(&text, &["healed: all 5 agents agree"]);
    assert_eq!(running.code(), Some(0), "{text}");
}

#[test]
fn host_whose_gossip_port_was_taken_returns_at_another() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut child = demo(dir.path(), &["--script", "settle; kill n2; settle; wait 3s; heal; settle"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("the binary starts");
    let mut lines = BufReader::new(child.stdout.take().expect("is piped")).lines().map_while(Result::ok);
    let mut running = Running::own(child);
    let command = lines.find(|line| line.contains("n5.sock")).expect("the socket is printed");
    let socket = command.split_whitespace().last().expect("has words");
    lines.find(|line| line.contains("was killed")).expect("is reported");
    let members = shoal().args(["members", "--socket", socket]).output().expect("it runs").stdout;
    let members = String::from_utf8_lossy(&members).into_owned();
    let row = members.lines().find(|line| line.starts_with("n2")).expect("is listed");
    let address = row.split_whitespace().find(|cell| cell.starts_with("127.")).expect("has an address");
    // If this fails, another process has taken the port.
    let _taken = std::net::UdpSocket::bind(address);
    let text = Vec::from_iter(lines).join("\n");
    line_with(&text, &["healed: all 5 agents agree"]);
    assert_eq!(running.code(), Some(0), "{text}");
}

#[test]
fn full_screen_handles_keys_and_restores_the_terminal() {
    let dir = tempfile::tempdir().expect("a directory");
    for ends_by_key in [true, false] {
        let terminal = Terminal::open();
        let mut running = terminal.run(&mut demo(dir.path(), &[]));
        terminal.shows("Try from another terminal");
        assert!(terminal.is_raw());
        terminal.types(" ");
        terminal.shows("INSTANCES");
        if ends_by_key {
            terminal.types("3d");
            terminal.shows("DRAIN");
            terminal.types("q");
        } else {
            running.signal(Signal::SIGHUP);
        }
        assert_eq!(running.code(), Some(0));
        terminal.shows(LEAVES_THE_SCREEN);
        assert!(!terminal.is_raw());
        assert!(poll(PATIENCE, || is_empty(dir.path()).then_some(())).is_some());
    }
}

#[test]
fn refuses_invalid_scripts_before_starting() {
    let dir = tempfile::tempdir().expect("a directory");
    let refused = demo(dir.path(), &["--script", "kil n3"]).output().expect("it runs");
    let said = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert_eq!(refused.status.code(), Some(2));
    assert!(said.contains("step 1, \"kil n3\": expected power-off HOST"), "{said}");
    assert!(is_empty(dir.path()));
}
