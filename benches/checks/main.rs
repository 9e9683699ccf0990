//! Checks that one real agent runs, against real servers that fail in every way.
//!
//! - *kinds*: for each kind of check, the time from a change of its target until the agent shows another
//!   status. With an interval and a timeout of one second, that is at most one second for a target that
//!   refuses, and two for a silent one. Until then, users' requests go to a dead instance.
//! - *many*: 2,000 HTTP checks every ten seconds: CPU time and memory of the agent, and how much later
//!   than ten seconds after the last answer the next request arrives.
//! - *memory*: for each kind of check, the agent's memory for an instance with such a check.
//! - *heartbeats*: 100,000 a minute over the Unix socket: CPU time of the agent.
//!
//! Run with `cargo bench -p benches --bench checks`, all of it or the named parts (`-- kinds`). `ROUNDS`, `CHECKS` and
//! `SECONDS` change the size. Servers and agent share the machine, so the delays include what the servers
//! cost.

#![allow(clippy::print_stdout, clippy::disallowed_methods, reason = "a bench reads clocks and prints")]
#![allow(missing_docs)]

mod heartbeats;
mod kinds;
mod many;
mod memory;
mod process;
#[path = "../../tests/support/agent_process.rs"]
mod support;
mod targets;

use std::os::unix::process::CommandExt as _;
use targets::Identity;

/// Names the file with the only certificate authority that the agent trusts.
const TRUST: &str = "SSL_CERT_FILE";
const TRUSTED_KEY: &str = "BENCH_CHECKS_IDENTITY";

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Replaces this process by a new one, whose child processes trust a certificate that this program made.
fn with_trust() -> Identity {
    if let Ok(dir) = std::env::var(TRUSTED_KEY) {
        return Identity::load(dir.as_ref());
    }
    let dir = std::env::temp_dir().join(format!("shoal-bench-checks-{}", std::process::id()));
    std::fs::create_dir_all(&dir).expect("a temporary directory");
    Identity::new().save(&dir);
    let failed = std::process::Command::new(std::env::current_exe().expect("this program"))
        .args(std::env::args_os().skip(1))
        .env(TRUST, dir.join("certificate.pem"))
        .env(TRUSTED_KEY, &dir)
        .exec();
    panic!("cannot start again: {failed}");
}

fn main() {
    benches::build_agent();
    let wanted: Vec<String> = std::env::args().skip(1).filter(|a| !a.starts_with('-')).collect();
    let is_wanted = |part: &str| wanted.is_empty() || wanted.iter().any(|w| w == part);
    let identity = with_trust();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    if is_wanted("kinds") {
        kinds::measure(&runtime, &identity, number("ROUNDS", 3));
    }
    if is_wanted("many") {
        many::measure(&runtime, number("CHECKS", 2_000), number("SECONDS", 60));
    }
    if is_wanted("memory") {
        memory::measure(&runtime, &identity, number("CHECKS", 2_000));
    }
    if is_wanted("heartbeats") {
        heartbeats::measure(number("CHECKS", 2_000), number("SECONDS", 30));
    }
    if let Ok(dir) = std::env::var(TRUSTED_KEY) {
        std::fs::remove_dir_all(dir).ok();
    }
}
