//! The instance that a command holds while it runs.
//!
//! The agent chooses the instance and derives it from its holders. This module only reports how far the command has
//! come: [`readiness`] finds out when it can serve.

mod port;
mod readiness;
mod substitutes;

use crate::cli::register::print_warning;
use crate::cli::run::Heartbeat;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use futures_util::future::LocalBoxFuture;
use nix::sys::signal::Signal;
pub(in crate::cli) use port::is_served_by;
use readiness::Readiness;
use shoal::client::{
    Address, ClaimPhase, ClaimTerms, Claimant, Client, Error, ListenerOwner, Service, default_socket_path,
    format_duration,
};
use shoal_protocol::model::phrases::NOT_SAVED;
use std::convert::Infallible;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;
use substitutes::SubstituteScope;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// Default TTL of the registration.
const TTL: Duration = Duration::from_secs(10);
/// Time limit for the call that starts draining, so that an unresponsive agent does not delay the signal.
/// It is longer than the agent waits for a hanging disk.
const DRAIN_CALL_MAX: Duration = Duration::from_secs(3);
/// The longest drain without `--drain` under systemd, which waits 90 s for the exit. It covers a rendered file's slowest reload.
const SYSTEMD_DRAIN_MAX: Duration = Duration::from_secs(3);
/// Other supervisors send SIGKILL within seconds, and scripts start the next version after a fixed pause. So they get a short
/// drain, and only if the next version already runs on this host.
const OTHER_DRAIN_MAX: Duration = Duration::from_millis(500);
/// Time limit for the first registration, so that an agent that waits for its disk does not delay the command.
const REGISTER_MAX: Duration = Duration::from_secs(5);

/// Whether the end of a command should alert anybody.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cli) enum CommandEnd {
    /// It has succeeded, or was asked to stop.
    Intended,
    Crashed,
}

/// The instance that this command keeps registered.
pub(in crate::cli) struct Hold {
    client: Client,
    claimant: Claimant,
    readiness: Readiness,
    /// The interval of heartbeats, if it is not the default.
    every: Option<Duration>,
    /// The time between the start of the drain and the signal to the command, if it is not the default.
    drain: Option<Duration>,
}

impl Hold {
    /// Claims the instance. If the agent cannot save that at the moment, a note says so, and [`keep`](Self::keep) tries
    /// it again.
    pub(in crate::cli) async fn start(
        args: &Heartbeat,
        client: Client,
        output: &mut Output<'_>,
    ) -> Result<Self, CliFailure> {
        // No heartbeat follows a release, so it must not fall into a restart of the agent.
        let client = client.waiting_for_restarts();
        let checks = args.checks.specs()?;
        let has_checks = !checks.is_empty();
        let attaches = !args.definition.is_given() && !has_checks;
        let mut service =
            checks.into_iter().fold(args.definition.clone().service(&args.target), Service::check);
        // Without a TTL of its own, the holder gets the definition's TTL.
        if let Some(ttl) = args.ttl.or((!attaches).then_some(TTL)) {
            service = service.ttl(ttl);
        }
        if let Some(every) = args
            .every
            .filter(|every| args.ttl.or((!attaches).then_some(TTL)).is_some_and(|ttl| *every >= ttl))
        {
            output.note(format_args!(
                "--every {} is not shorter than the TTL, so the instance turns critical between heartbeats",
                format_duration(every)
            ));
        }
        let (chooses_id, status, note) = (args.definition.id.is_none(), args.status, args.note.clone());
        let terms = ClaimTerms { service, chooses_id, attaches, phase: ClaimPhase::Starting, status, note };
        // If one server has several names, they all drain while the innermost `shoal run` waits.
        let is_outer = matches!(&args.command[..], [program, word, ..] if word == "run" && is_shoal(program));
        let drain = args.drain.or(is_outer.then_some(Duration::ZERO));
        let claimant = Claimant::new(client.clone(), terms);
        let readiness = Readiness::new(client.clone(), has_checks);
        let hold = Self { client, claimant, readiness, every: args.every, drain };
        let refused = match timeout(REGISTER_MAX, hold.first_claim()).await {
            Ok(Ok(())) => None,
            Ok(Err(error)) if is_temporary(&error) || (args.start_without_agent && is_down(&error)) => {
                Some(error.to_string())
            }
            Ok(Err(Error::Api { status: 409, message })) => return Err(CliFailure::usage(message)),
            Ok(Err(error)) => return Err(error.into()),
            Err(_) => Some("the agent has not saved it in time; its disk may hang".to_owned()),
        };
        if let Some(why) = refused.filter(|_| hold.claimant.standing().is_none()) {
            output.note(format_args!("{} is not registered yet: {why}; retrying", hold.claimant.id()));
        } else if !output.is_quiet() {
            print_warning(&hold.client, output);
        }
        Ok(hold)
    }

    /// Tells a command where the agent is, unless it inherits that.
    pub(in crate::cli) fn socket_variable(&self) -> Option<(&'static str, OsString)> {
        const NAME: &str = "SHOAL_SOCKET";
        if std::env::var_os(NAME).is_some_and(|inherited| !inherited.is_empty()) {
            return None;
        }
        match self.client.address() {
            // Clients trust whoever listens at a named socket, and another user could still create the default one.
            Address::Unix(path) if self.claimant.standing().is_none() && *path == default_socket_path() => {
                None
            }
            Address::Unix(path) => Some((NAME, std::path::absolute(path).ok()?.into())),
            // Many programs expect a path in this variable.
            Address::Tcp { .. } => None,
        }
    }

    async fn first_claim(&self) -> Result<(), Error> {
        self.claimant.claim().await?;
        if self.readiness.is_ready_before_start(&self.claimant).await {
            self.claimant.claim().await?;
        }
        Ok(())
    }

    /// Sends heartbeats, and reports when the command is ready.
    pub(in crate::cli) async fn keep(&self, notes: mpsc::UnboundedSender<String>) -> Infallible {
        let note = |text: String| drop(notes.send(text));
        tokio::select! {
            never = self.claimant.send_heartbeats(self.every, |change| note(change.to_string())) => never,
            never = self.readiness.watch(&self.claimant, note) => never,
        }
    }

    /// Takes the command out of lookups, and returns the wait until it may get its `signal`. An agent that does not answer delays
    /// this only by a time limit.
    pub(in crate::cli) async fn begin_drain(
        &self,
        signal: Signal,
        output: &mut Output<'_>,
    ) -> LocalBoxFuture<'_, ()> {
        // Somebody who presses Ctrl-C does not want to wait.
        let may_wait =
            self.drain.is_none() && signal != Signal::SIGINT && self.claimant.phase() == ClaimPhase::Ready;
        let drain = async {
            self.claimant.advance(ClaimPhase::Draining, ListenerOwner::Unknown);
            // Afterwards, the instance may show another holder.
            let local = if may_wait { self.client.local_services().await.ok() } else { None };
            self.claimant
                .claim()
                .await
                .map(|()| local.and_then(|mut local| local.remove(&self.claimant.id())))
        };
        let own = match timeout(DRAIN_CALL_MAX, drain).await {
            Ok(Ok(own)) => own,
            Ok(Err(e)) => {
                output.note(format_args!("cannot drain {}: {e}", self.claimant.id()));
                None
            }
            Err(_) => {
                output.note(format_args!("cannot drain {}: the agent does not answer", self.claimant.id()));
                None
            }
        };
        Box::pin(async move {
            match (self.drain, own) {
                (Some(time), _) => tokio::time::sleep(time).await,
                (None, Some(own)) => {
                    let (limit, scope) = if is_run_by_systemd() {
                        (SYSTEMD_DRAIN_MAX, SubstituteScope::AnyHost)
                    } else {
                        (OTHER_DRAIN_MAX, SubstituteScope::SameHost)
                    };
                    timeout(limit, substitutes::until_none_remains(&self.client, own, scope)).await.ok();
                }
                (None, None) => {}
            }
        })
    }

    /// `reason` is for the agent's history.
    pub(in crate::cli) async fn release(
        &self,
        end: CommandEnd,
        exit: Option<std::process::ExitStatus>,
        reason: &str,
        output: &mut Output<'_>,
    ) {
        // An earlier response may have left one.
        self.client.take_warning();
        let released = match end {
            CommandEnd::Intended => self.claimant.release_because(reason).await,
            CommandEnd::Crashed => self.claimant.release_after_crash(reason, exit).await,
        };
        print_warning(&self.client, output);
        if let Err(e) = released {
            output.note(format_args!(
                "cannot deregister {}, which turns critical after its TTL: {e}",
                self.claimant.id()
            ));
        }
    }
}

/// A nested command gets the variable from the outer one.
fn is_run_by_systemd() -> bool {
    std::env::var("SYSTEMD_EXEC_PID").is_ok_and(|pid| pid.parse() == Ok(std::process::id()))
}

fn is_shoal(program: &OsString) -> bool {
    Path::new(program).ends_with("shoal") || std::env::args_os().next().as_ref() == Some(program)
}

/// Whether the agent may answer later. It never would if this user may not open its socket.
fn is_down(error: &Error) -> bool {
    let is_denied =
        matches!(error, Error::NoAgent { source, .. } if source.kind() == ErrorKind::PermissionDenied);
    error.is_unreachable() && !is_denied
}

/// Whether the agent refuses a registration only at the moment: it cannot save it, or is too busy.
fn is_temporary(error: &Error) -> bool {
    match error {
        Error::Timeout { .. } | Error::Api { status: 503, .. } => true,
        // Other errors with this status are final.
        Error::Api { status: 500, message } => message.contains(NOT_SAVED),
        _ => false,
    }
}
