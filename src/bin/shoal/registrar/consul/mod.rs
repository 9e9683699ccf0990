//! Keeps the services of this host's Consul agent in Shoal, and Shoal's services in Consul.
//!
//! Each host copies only its own services, so no process writes for the whole cluster, and a copy fails with its host in
//! both directories. [`agent`] speaks with Consul, [`original`] reads what an agent has, [`copies`] derives what the other one
//! should have, and [`sync`] connects them. Once programs talk to Shoal, [`handover`], [`drains`] and [`relay`] make their old
//! registrations follow them, and [`alias_targets`] keeps their ids. [`diff()`] compares the results, and [`preflight`] and [`stored`]
//! everything else that callers would miss. [`same_host`] keeps all of this away from other hosts' agents.

mod agent;
mod alias_targets;
mod copies;
mod diff;
mod drains;
mod handover;
mod nomad;
mod original;
mod preflight;
mod relay;
mod same_host;
mod stored;
mod sync;

pub(crate) use agent::ConsulAgent;
pub(super) use agent::encode;
pub(crate) use diff::diff;
pub(crate) use handover::PrimaryAgent;
pub(crate) use sync::keep;

use super::Registrar;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use original::{Directory, HostListing};
use relay::announce;
use same_host::HostMatcher;
use shoal::client::Client;
use shoal_protocol::model::COPY_MARK;

/// In which directions instances are copied.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CopyDirections {
    pub(crate) from_consul: bool,
    pub(crate) to_consul: bool,
}

/// Removes the copies on this host.
pub(crate) async fn deregister(
    consul: &ConsulAgent,
    shoal: &Client,
    directions: CopyDirections,
    primary: Option<PrimaryAgent>,
    output: &mut Output<'_>,
) -> Result<(), CliFailure> {
    announce(shoal).await;
    // First, so that a wrong address removes nothing.
    let listing = if directions.to_consul { Some(HostListing::read_once(consul).await?) } else { None };
    if let Some(listing) = &listing
        && let Some(mismatch) = HostMatcher::default().mismatch(listing, shoal, &shoal.node().await?).await?
    {
        return Err(CliFailure::usage(mismatch));
    }
    if directions.from_consul {
        drains::apply(shoal, &HostListing::read_once(shoal).await?, &[].into()).await?;
        Registrar::new(shoal, (COPY_MARK, ConsulAgent::ORIGIN)).clear(output).await?;
    }
    if let Some(listing) = listing {
        drains::apply(consul, &listing, &[].into()).await?;
        alias_targets::remove_others(consul, &listing, &[].into()).await?;
        Registrar::new(consul, (COPY_MARK, Client::ORIGIN)).clear(output).await?;
        let left_behind = preflight::left_behind(primary, &listing, &HostListing::read_once(shoal).await?);
        let sessions = preflight::sessions(consul, &listing.node).await;
        left_behind.into_iter().chain(sessions).for_each(|warning| output.error(warning));
    }
    Ok(())
}
