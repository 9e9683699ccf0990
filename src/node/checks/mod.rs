//! Runs the health checks that the agent performs itself.
//!
//! Each run contacts one target ([`CheckTarget`]) once and returns a [`Finding`]: a status and the output, in
//! Consul's wording where Consul has one. A run ends within the timeout of the check and keeps a limited
//! amount of output, whatever the target does. When it ends, its sockets, tasks and processes end as well.
//! [`Runner`] limits the number of concurrent runs.
//!
//! The protocol core decides when a check runs, how many failures make it critical, and who is informed. Runs
//! share no connections, addresses or TLS sessions, because a check must find out whether all of these work
//! now.
//!
//! ```text
//!   Runner ─► run ─┬─► http ─┬─► connection ─┐
//!                  ├─► grpc ─┘               ├─► tls ─┐
//!                  ├─► h2ping, tcp ──────────┘        ├─► net (names, addresses)
//!                  ├─► udp ───────────────────────────┘
//!                  └─► script ─► family (all processes that a program started)
//! ```

mod capture;
#[cfg(feature = "agent")]
mod connection;
mod fault;
#[cfg(feature = "agent")]
mod grpc;
#[cfg(feature = "agent")]
mod h2ping;
#[cfg(feature = "agent")]
mod http;
mod net;
mod runner;
mod script;
mod spare;
mod tcp;
#[cfg(feature = "agent")]
mod tls;
mod udp;

#[cfg(all(test, feature = "agent"))]
mod tests;

pub(super) use runner::{RunReport, Runner};

use crate::model::{ActiveCheck, CheckStatus, CheckTarget, without_passwords};
use crate::node::subprocess::Subprocesses;
use fault::CheckFault;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The result of one run of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    /// The status of the target.
    pub status: CheckStatus,
    /// Text for users: the target's output, or the reason why it could not be reached.
    pub output: String,
}

impl Finding {
    fn passing(output: impl Into<String>) -> Self {
        Self { status: CheckStatus::Passing, output: output.into() }
    }

    pub(super) fn critical(why: impl ToString) -> Self {
        Self { status: CheckStatus::Critical, output: why.to_string() }
    }
}

/// Shared by all runs: the trusted certificates and the limits on their combined resources.
#[derive(Debug, Default)]
pub(crate) struct Context {
    #[cfg(feature = "agent")]
    roots: tls::Roots,
    lookups: net::Lookups,
    scripts: Subprocesses,
    spares: Arc<spare::SpareSockets>,
    udp_needs_answer: bool,
    /// In the copy for one run: the agent itself has lacked a descriptor, port or process.
    has_shortage: AtomicBool,
    /// In the same copy: the run is waiting for a name.
    is_resolving: AtomicBool,
    /// In the same copy: the run connects through `spares`.
    uses_spares: bool,
}

impl Context {
    /// Creates a context that trusts the certificates of the system. They are read when a run first needs
    /// them, also from `SSL_CERT_FILE` and `SSL_CERT_DIR`, and again after a certificate was rejected.
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Sets whether a UDP check fails if its target does not answer. By default it fails only if the port is closed.
    #[must_use]
    pub(crate) fn with_udp_needs_answer(self, udp_needs_answer: bool) -> Self {
        Self { udp_needs_answer, ..self }
    }

    fn for_one_run(&self) -> Self {
        Self {
            #[cfg(feature = "agent")]
            roots: self.roots.clone(),
            lookups: self.lookups.clone(),
            scripts: self.scripts.clone(),
            spares: Arc::clone(&self.spares),
            udp_needs_answer: self.udp_needs_answer,
            has_shortage: AtomicBool::new(false),
            is_resolving: AtomicBool::new(false),
            uses_spares: false,
        }
    }

    /// The failure of this run says nothing about its target if `is_shortage`.
    fn note_failure(&self, is_shortage: bool) {
        self.has_shortage.fetch_or(is_shortage, Ordering::Relaxed);
    }

    /// Kills the programs of all runs immediately, without waiting for their tasks, and prevents new ones.
    fn end_scripts(&self) {
        self.scripts.end();
    }
}

/// Performs one run within [`ActiveCheck::timeout`]. If a program had to be killed, the run waits for its end
/// for up to one more second. Must be called inside a tokio runtime with time and I/O enabled. Dropping the
/// future ends the run and everything that it started.
///
/// Also returns the processes that a script left behind. They are killed when the returned value is dropped or the
/// timeout of the run has passed.
async fn run_and_leave(check: &ActiveCheck, context: &Context) -> (Finding, Option<script::Rest>) {
    let (mut finding, rest) = ask(check, context).await;
    if context.is_resolving.load(Ordering::Relaxed) {
        finding.output.push_str(" while resolving the host name");
    }
    // Remove passwords, because every user of the API can read the output, on every node.
    (Finding { output: without_passwords(&finding.output).into_owned(), ..finding }, rest)
}

/// Repeats a run that a shortage has prevented, and returns its finding if the target is unhealthy. A success is no result,
/// because the run resolves no names, and a lasting shortage must not go unnoticed.
async fn find_fault_with_spares(check: &ActiveCheck, context: &Context) -> Option<Finding> {
    if matches!(check.target, CheckTarget::Script { .. }) {
        return None;
    }
    let _turn = tokio::time::timeout(check.timeout, context.spares.turn.lock()).await.ok()?;
    let context = Context { uses_spares: true, ..context.for_one_run() };
    let (finding, _) = run_and_leave(check, &context).await;
    (finding.status != CheckStatus::Passing && !context.has_shortage.into_inner()).then_some(finding)
}

async fn ask(check: &ActiveCheck, context: &Context) -> (Finding, Option<script::Rest>) {
    let finding = match &check.target {
        CheckTarget::Tcp { address, tls } => tcp::run(address, tls.as_ref(), check, context).await,
        CheckTarget::Udp { address } => udp::run(address, check, context).await,
        CheckTarget::Script { args } => return script::run(args, check, context).await,
        #[cfg(feature = "agent")]
        CheckTarget::Http(http) => http::run(http, check, context).await,
        #[cfg(feature = "agent")]
        CheckTarget::Grpc { address, service, tls } => {
            grpc::run(address, service, tls.as_ref(), check, context).await
        }
        #[cfg(feature = "agent")]
        CheckTarget::H2Ping { address, tls } => h2ping::run(address, tls.as_ref(), check, context).await,
        #[cfg(not(feature = "agent"))]
        CheckTarget::Http(_) | CheckTarget::Grpc { .. } | CheckTarget::H2Ping { .. } => {
            Finding::critical(LEFT_OUT)
        }
    };
    (finding, None)
}

/// What is missing without the feature `agent`.
const LEFT_OUT: &str = "HTTP, gRPC and TLS checks need the feature `agent` of the crate shoal: expected a TCP, UDP or \
                        script check";

/// Returns an error if this build cannot run checks of this kind.
pub(crate) fn require_support(target: &CheckTarget) -> Result<(), String> {
    let is_plain = match target {
        CheckTarget::Tcp { tls, .. } => tls.is_none(),
        CheckTarget::Udp { .. } | CheckTarget::Script { .. } => true,
        CheckTarget::Http(_) | CheckTarget::Grpc { .. } | CheckTarget::H2Ping { .. } => false,
    };
    if is_plain || cfg!(feature = "agent") { Ok(()) } else { Err(LEFT_OUT.to_owned()) }
}
