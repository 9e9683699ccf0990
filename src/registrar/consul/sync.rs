//! Reads both agents again and again, and keeps the copies at each equal to the originals at the other.
//!
//! While an agent does not answer, the copies of its instances stay registered. Nobody runs their checks meanwhile, so they
//! turn critical after a minute.

use super::agent::ConsulAgent;
use super::copies::{MARK_KEY, plan};
use super::original::{Directory, HostListing, watch};
use super::preflight::ACLS_END;
use super::{CopyDirections, announce};
use crate::client::Client;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::registrar::{Outage, Registrar};
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

/// Time between two readings without a notification. Consul sends none while it has no servers.
const READ_INTERVAL: Duration = Duration::from_millis(600);
/// How long the last listing of an agent counts as true.
const LISTING_VALID_FOR: Duration = Duration::from_secs(60);
/// How often Shoal's agent is told that this command runs. It forgets that when it restarts.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
/// How often refused copies are tried again.
const RETRY_REFUSED_INTERVAL: Duration = Duration::from_secs(30);

/// One of the two agents.
struct SyncSide<'a, D> {
    agent: &'a D,
    /// `None` before its first answer.
    listing: Option<HostListing>,
    /// `None` while it answers.
    away_for: Option<Duration>,
    outage: Outage,
    /// Keeps the copies at this agent, if it gets any.
    registrar: Option<Registrar<'a, D>>,
}

impl<'a, D: Directory> SyncSide<'a, D> {
    fn new(agent: &'a D, gets_copies_of: Option<&'a str>) -> Self {
        let registrar = gets_copies_of.map(|origin| Registrar::new(agent, (MARK_KEY, origin)));
        Self { agent, listing: None, away_for: None, outage: Outage::new(D::NAME), registrar }
    }

    /// The other agent's copies say which instances this one had, also before this command started.
    async fn read<Other>(&mut self, other: &SyncSide<'_, Other>, output: &mut Output<'_>) {
        let known =
            other.listing.as_ref().filter(|_| other.registrar.is_some()).map_or(&[][..], |it| &it.copied);
        match HostListing::read(self.agent, known, self.listing.as_ref()).await {
            Ok(listing) => {
                (self.listing, self.away_for) = (Some(listing), None);
                self.outage.end(output);
            }
            Err(error) => {
                self.away_for =
                    Some(self.outage.begin(format_args!("{error}; the copies remain, retrying"), output));
            }
        }
    }

    async fn copy_from<Source: Directory>(
        &mut self,
        source: &SyncSide<'_, Source>,
        output: &mut Output<'_>,
    ) -> Result<(), CliFailure> {
        let (Some(registrar), Some(own), Some(originals), None) =
            (&mut self.registrar, &mut self.listing, &source.listing, self.away_for)
        else {
            return Ok(());
        };
        let is_outdated = source.away_for.is_some_and(|away| away > LISTING_VALID_FOR);
        let plan = plan::<Source, D>(originals, own, is_outdated);
        own.copied = plan.wanted.keys().map(|id| id[Source::ORIGIN.len() + 1..].to_owned()).collect();
        registrar.update(&plan, output).await
    }
}

/// Copies from Consul, to Consul, or both.
pub(crate) async fn keep(
    consul: &ConsulAgent,
    shoal: &Client,
    CopyDirections { from_consul: from, to_consul: to }: CopyDirections,
    output: &mut Output<'_>,
) -> Result<Infallible, CliFailure> {
    let changed = Notify::new();
    let watching = async { tokio::join!(watch(consul, &changed), watch(shoal, &changed)).0 };
    let reporting = async {
        loop {
            announce(shoal).await;
            sleep(ANNOUNCE_INTERVAL).await;
        }
    };
    let copying = async {
        let (mut token, mut has_warned) = (None, !to);
        let mut consul = SyncSide::new(consul, to.then_some(Client::ORIGIN));
        let mut shoal = SyncSide::new(shoal, from.then_some(ConsulAgent::ORIGIN));
        let mut retried = Instant::now();
        loop {
            // The first listing of an agent is only complete if the copies at the other one were known.
            let is_first = consul.listing.is_none() || shoal.listing.is_none();
            shoal.read(&consul, output).await;
            consul.read(&shoal, output).await;
            if is_first {
                shoal.listing = None;
                shoal.read(&consul, output).await;
                consul.listing = None;
                consul.read(&shoal, output).await;
            }
            if consul.listing.as_ref().is_some_and(|it| it.node.has_acls)
                && !std::mem::replace(&mut has_warned, true)
            {
                output.error(ACLS_END);
            }
            // Consul syncs a copy to its catalog with the token of its registration, which may be deleted soon.
            if let Ok(present) = consul.agent.token().await
                && token.replace(present.clone()).is_some_and(|former| former != present)
            {
                consul.registrar.iter_mut().for_each(|it| it.registrations.register_again());
            }
            shoal.copy_from(&consul, output).await?;
            consul.copy_from(&shoal, output).await?;
            if retried.elapsed() > RETRY_REFUSED_INTERVAL {
                retried = Instant::now();
                shoal.registrar.iter_mut().for_each(|it| it.registrations.retry_refused());
                consul.registrar.iter_mut().for_each(|it| it.registrations.retry_refused());
            }
            timeout(READ_INTERVAL, changed.notified()).await.ok();
        }
    };
    tokio::select! {
        never = watching => Ok(never),
        never = reporting => Ok(never),
        ended = copying => ended,
    }
}
