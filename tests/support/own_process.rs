//! For tests that measure their whole process, such as its memory or its open files, which concurrent tests would disturb.

use std::process::Command;

/// Set in the process that runs a single test.
const IS_CHILD: &str = "SHOAL_TEST_IN_OWN_PROCESS";

/// Returns `true` if the calling test has this process to itself. Otherwise runs the test in a new process, panics if it
/// fails there, and returns `false`.
#[must_use]
#[allow(clippy::print_stdout, reason = "passes on what the test prints")]
pub(crate) fn is_in_own_process() -> bool {
    if std::env::var_os(IS_CHILD).is_some() {
        return true;
    }
    let thread = std::thread::current();
    let test = thread.name().expect("the test harness names the thread after the test");
    let mut child = Command::new(std::env::current_exe().expect("the test program has a path"));
    let output = child.args(["--exact", test, "--nocapture"]).env(IS_CHILD, "1").output().expect("it starts");
    let stdout = String::from_utf8_lossy(&output.stdout);
    print!("{stdout}");
    // The harness also succeeds if the name matches no test.
    assert!(stdout.contains("test result: ok. 1 passed"), "{}", String::from_utf8_lossy(&output.stderr));
    false
}

/// The resident memory of this process.
pub(crate) fn resident_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("this is Linux");
    let line = status.lines().find(|l| l.starts_with("VmRSS:")).expect("has a resident size");
    line.split_whitespace().nth(1).and_then(|n| n.parse().ok()).expect("a number")
}
