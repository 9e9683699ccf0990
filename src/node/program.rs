//! The interface between a node's loop and the program around it.

use crate::core::Agent;
use crate::core::callers::CallerExchange;
use crate::model::Instant;
use crate::node::request::{Reply, RequestError};
use std::net::SocketAddr;

/// What a program does in the loop of its node, alongside the protocol. The loop waits for these calls, so they
/// must return at once.
///
/// `shoal agent` serves its API, renders templates and notifies systemd. A node that is embedded in another
/// program does none of this, and uses `()`.
pub(crate) trait NodeProgram: Send + 'static {
    /// Whether the node is part of a user's program. That acts under the node's name, so the node ends when it loses the
    /// name. And advice in the log must not name flags or commands.
    fn is_embedded(&self) -> bool {
        false
    }

    /// The next time at which [`Self::turned`] must be called.
    fn next_wake(&self) -> Option<Instant> {
        None
    }

    /// A turn of the loop has ended.
    fn turned(&mut self, _now: Instant) {}

    /// The inputs of a turn have been handled. Among them may be requests for this host's callers, and responses to its own.
    fn exchange_callers(&mut self, mut exchange: CallerExchange<'_>) {
        exchange.respond(None, |_| Default::default());
    }

    /// The host has a new address for one of the program's servers.
    fn move_server(&mut self, _key: &str, _: SocketAddr, _: &mut Agent, _: Instant) -> Result<(), String> {
        Ok(())
    }

    /// A caller wants the configuration to be read again.
    fn reload(&mut self, reply: Reply<()>) {
        let none = RequestError::Reload("this node has no configuration files".to_owned());
        // Ignore a caller that no longer waits.
        drop(reply.send(Err(none)));
    }

    /// The node has begun to leave, or to end for a restart.
    fn ending(&mut self) {}

    /// The node has ended. Its last view is published and all callers are answered.
    fn ended(self, _is_restart: bool) -> impl Future<Output = ()> + Send
    where
        Self: Sized,
    {
        std::future::ready(())
    }
}

/// No program around the node.
impl NodeProgram for () {
    fn is_embedded(&self) -> bool {
        true
    }
}
