//! Runs checks against real targets on loopback: working, slow and faulty ones.

mod grpc;
mod h2ping;
mod http;
mod runner;
mod script;
mod targets;
mod tcp;
mod udp;

use super::net::tests::closed_port;
use super::{Context, Finding};
use crate::model::{ActiveCheck, CheckStatus, CheckTarget, CheckTls};
use std::time::{Duration, Instant};

/// The upper limit for waiting, long enough for a busy machine.
const PATIENCE: Duration = Duration::from_secs(20);

/// The timeout of runs that are expected to time out.
const SHORT: Duration = Duration::from_millis(200);

/// A check with the given timeout and the default output limit.
fn active_check(target: CheckTarget, timeout: Duration) -> ActiveCheck {
    ActiveCheck {
        target,
        interval: Duration::from_secs(10),
        timeout,
        successes_before_passing: 1,
        failures_before_warning: 1,
        failures_before_critical: 1,
        output_bytes_max: 4096,
    }
}

/// Runs a check once with a generous timeout.
async fn found(target: CheckTarget) -> Finding {
    found_within(target, PATIENCE).await
}

async fn found_within(target: CheckTarget, timeout: Duration) -> Finding {
    run(&active_check(target, timeout), &Context::new()).await
}

/// Runs a check once and asserts that it ends at its timeout.
async fn timed_out(target: CheckTarget) -> Finding {
    let begin = Instant::now();
    let finding = found_within(target, SHORT).await;
    let took = begin.elapsed();
    assert!(took >= SHORT && took < PATIENCE / 2, "took {took:?}: {finding:?}");
    finding
}

#[track_caller]
fn assert_finding(finding: &Finding, status: CheckStatus, output: &str) {
    assert_eq!((finding.status, finding.output.as_str()), (status, output));
}

#[track_caller]
fn assert_critical(finding: &Finding, part: &str) {
    assert_eq!(finding.status, CheckStatus::Critical, "{finding:?}");
    assert!(finding.output.contains(part), "{finding:?} has no {part:?}");
}

/// TLS settings that accept any certificate.
fn any_certificate() -> CheckTls {
    CheckTls { skips_verification: true, ..CheckTls::default() }
}

/// TLS settings that require a certificate for `name`.
fn certificate_of(name: &str) -> CheckTls {
    CheckTls { server_name: name.to_owned(), skips_verification: false }
}

/// Polls until `done` returns true.
async fn eventually(what: &str, mut done: impl FnMut() -> bool) {
    let begin = Instant::now();
    while !done() {
        assert!(begin.elapsed() < PATIENCE, "never came true: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn run(check: &ActiveCheck, context: &Context) -> Finding {
    super::run_and_leave(check, &context.for_one_run()).await.0
}
