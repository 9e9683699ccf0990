//! Checks a configuration against the agent's limits without starting an agent.
//!
//! The saved state and the definitions are loaded into a protocol agent that sends nothing, with the same
//! code as at a start. This finds records that are too large, too many entries, and checks of unknown
//! services.

use super::config::{AgentConfig, Definitions};
use super::reload;
use crate::core::{Agent, Identity};
use crate::model::{Generation, LocalState, NodeId};
use crate::node::clock::Clock;
use crate::node::persist::DataDir;
use std::net::{Ipv4Addr, SocketAddr};

/// Returns the definitions with which an agent would start and remarks about them, or the reason why it would
/// not start with all of them.
pub(super) fn run(config: &AgentConfig) -> Result<(Definitions, Vec<String>), String> {
    let clock = Clock::start();
    let saved = config.data_dir().map_or(Ok(None), DataDir::peek);
    let local = saved.as_ref().map(|saved| saved.as_ref().map(|saved| saved.restore(clock.moment())));
    let identity = Identity {
        cluster: config.cluster().to_owned(),
        name: config.node().clone(),
        id: NodeId([0; 16]),
        addr: SocketAddr::from((Ipv4Addr::LOCALHOST, 1)),
        generation: Generation(1),
        tags: config.tags().clone(),
    };
    let state = local.as_ref().ok().cloned().flatten().unwrap_or_else(LocalState::default);
    let mut agent = Agent::new(identity, config.core().clone(), state, Vec::new(), 0, clock.now());
    agent.check_tags(config.tags()).map_err(|error| format!("tag: {error}"))?;
    match reload::take_definitions(&mut agent, config.definitions(), clock.now()) {
        Ok(tried) if local.is_ok() && !tried.left_out.is_empty() => Err(tried.left_out.join("; ")),
        Ok(tried) => Ok((tried.definitions, tried.left_out)),
        // The error may concern a service in the state file that this user cannot read.
        Err(error) if local.is_err() => {
            let description =
                format!("{error} (the state file in the data directory cannot be read, which may be why)");
            Ok((config.definitions().clone(), vec![description]))
        }
        Err(error) => Err(error),
    }
}
