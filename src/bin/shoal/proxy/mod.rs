//! Forwards a local TCP port to one service, and resets the connections that can no longer work.
//!
//! A program keeps its connection to a dead host for 15 minutes, whatever lookups say. The proxy sits in that connection, so it can
//! make the program reconnect, as the server's crash would. It resets only on two pieces of evidence: the agent's verdict, and what
//! the connection itself shows ([`rules`]). In every other respect it must do no worse than a direct connection, so it accepts only
//! callers that it can deliver ([`outage`]).
//!
//! | thread | does | in |
//! |---|---|---|
//! | the forwarder | everything about connections; it never waits | [`forwarder`], [`listener`], [`outage`], [`dial`], [`session`], [`link`], [`failover`] |
//! | the caller's | everything that can wait: the agent, name servers, tests of instances | [`follower`], [`hangs`], [`flaws`], [`errands`] |
//! | the log | standard error, which can block | [`log`] |

mod caller;
mod destinations;
mod dial;
mod errands;
mod failover;
mod flaws;
mod follower;
mod forwarder;
mod hangs;
mod last_writer;
mod link;
mod listener;
mod log;
mod outage;
mod peers;
mod placement;
mod routes;
mod rules;
mod session;
mod silence;
mod sockets;
mod transfer;

pub(crate) use follower::{ProxiedService, ServiceFollower};
pub(crate) use forwarder::ForwardingRules;
pub(crate) use listener::{ListenAddress, ProxyListener};
pub(crate) use placement::ConnectionPlacement;

use crate::console::signals::signals_of;
use forwarder::ForwarderInput;
use log::ProxyLog;
use nix::sys::signal::Signal;
use std::io;
use std::time::Duration;

/// How long open connections may go on after SIGTERM.
const STOP_WAIT_MAX: Duration = Duration::from_secs(5);

/// Forwards until a signal ends the proxy. `on_start` is called once signals are handled.
pub(crate) async fn run(
    listener: ProxyListener,
    mut follower: ServiceFollower,
    rules: ForwardingRules,
    on_start: impl FnOnce(),
) -> io::Result<()> {
    follower.listen_port = listener.addresses()[0].port();
    let mut signals = signals_of(&[Signal::SIGINT, Signal::SIGTERM])?;
    let (log, log_thread) = ProxyLog::start()?;
    let (errands, requests) = tokio::sync::mpsc::unbounded_channel();
    let (inputs, result) = forwarder::start(listener, follower.routes(), rules, errands, log.clone())?;
    on_start();
    let stop = async {
        // An operator at a terminal does not want to wait, nor does one who repeats the signal.
        let mut wait = STOP_WAIT_MAX;
        while let Some(signal) = signals.recv().await {
            inputs.send(ForwarderInput::Stop(if signal == Signal::SIGTERM { wait } else { Duration::ZERO }));
            wait = Duration::ZERO;
        }
    };
    let assist = async {
        tokio::join!(stop, follower.follow(&inputs, log), errands::run(requests, &inputs));
        std::future::pending().await
    };
    let result = tokio::select! {
        result = result => result.unwrap_or_else(|_| Err(io::Error::other("the forwarding thread has failed"))),
        never = assist => never,
    };
    log_thread.finish().await;
    result
}
