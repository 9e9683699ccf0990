//! Keeps the services of this host's Consul agent in Shoal, and those of Shoal in Consul.
//!
//! Each host copies only its own services, so no process writes for the whole cluster, and a copy fails with its host in
//! both directories. [`agent`] speaks with Consul, [`original`] reads what an agent has, [`copies`] derives what the other one
//! should have, and [`sync`] connects them. [`diff()`] compares the results, and [`preflight`] everything else that callers
//! would miss.

mod agent;
mod copies;
mod diff;
mod original;
mod preflight;
mod sync;

pub(crate) use agent::ConsulAgent;
pub(crate) use diff::diff;
pub(crate) use sync::keep;

use super::Registrar;
use crate::client::Client;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use copies::MARK_KEY;
use original::Directory;

/// In which directions instances are copied.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CopyDirections {
    pub(crate) from_consul: bool,
    pub(crate) to_consul: bool,
}

/// Tells Shoal's agent that this host also has one of Consul.
async fn announce(shoal: &Client) {
    // Earlier agents do not know the request, and an outage shows in the other calls.
    shoal.report_registrar("consul", true).await.ok();
}

/// Removes the copies on this host.
pub(crate) async fn deregister(
    consul: &ConsulAgent,
    shoal: &Client,
    directions: CopyDirections,
    output: &mut Output<'_>,
) -> Result<(), CliFailure> {
    announce(shoal).await;
    if directions.from_consul {
        Registrar::new(shoal, (MARK_KEY, ConsulAgent::ORIGIN)).clear(output).await?;
    }
    if directions.to_consul {
        let node = consul.node().await?;
        Registrar::new(consul, (MARK_KEY, Client::ORIGIN)).clear(output).await?;
        preflight::sessions(consul, &node).await.into_iter().for_each(|warning| output.error(warning));
    }
    Ok(())
}
