//! Reads both agents again and again, and keeps the copies at each equal to the originals at the other.
//!
//! While an agent does not answer, the copies of its instances stay registered. Nobody runs their checks meanwhile, so they
//! turn critical after a minute.

use super::agent::ConsulAgent;
use super::copies::plan;
use super::handover::{Handovers, PrimaryAgent};
use super::nomad::NomadLeftovers;
use super::original::{Directory, HostListing, watch};
use super::preflight::{ACLS_END, hidden_node};
use super::relay::{self, RelayScope};
use super::same_host::HostMatcher;
use super::{CopyDirections, alias_targets, drains};
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::registrar::{Outage, RETRY_PAUSE, Registrar};
use shoal::client::{Client, Error};
use shoal_protocol::model::COPY_MARK;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

/// Time between two readings without a notification. Consul sends none while it has no servers.
const READ_INTERVAL: Duration = Duration::from_millis(600);
/// How long the last listing of an agent counts as true.
const LISTING_VALID_FOR: Duration = Duration::from_secs(60);
/// How often refused copies are tried again.
const RETRY_REFUSED_INTERVAL: Duration = Duration::from_secs(30);
/// Minimum time between two errors about heartbeats that Consul did not take.
const LOST_HEARTBEAT_LOG_INTERVAL: Duration = Duration::from_secs(30);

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
        let registrar = gets_copies_of.map(|origin| Registrar::new(agent, (COPY_MARK, origin)));
        Self { agent, listing: None, away_for: None, outage: Outage::new(D::NAME), registrar }
    }

    fn is_outdated(&self) -> bool {
        self.away_for.is_some_and(|away| away > LISTING_VALID_FOR)
    }

    /// The other agent's copies say which instances this one had, also before this command started.
    async fn read<Other>(&mut self, other: &SyncSide<'_, Other>, output: &mut Output<'_>) {
        let none = BTreeSet::new();
        let known =
            other.listing.as_ref().filter(|_| other.registrar.is_some()).map_or(&none, |it| &it.copied);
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
        handed_over: &BTreeSet<&str>,
        output: &mut Output<'_>,
    ) -> Result<(), CliFailure> {
        let (Some(registrar), Some(own), Some(originals), None) =
            (&mut self.registrar, &mut self.listing, &source.listing, self.away_for)
        else {
            return Ok(());
        };
        let plan = plan::<Source, D>(originals, own, handed_over, source.is_outdated());
        own.copied = plan.wanted.keys().map(|id| id[Source::ORIGIN.len() + 1..].to_owned()).collect();
        own.copied.extend(originals.hidden.keys().cloned());
        // Without heartbeats their copies turn critical, and are removed later.
        registrar.registrations.spared_ids =
            originals.hidden.keys().map(|id| format!("{}:{id}", Source::ORIGIN)).collect();
        registrar.update(&plan, output).await
    }

    /// Deregisters the instances `ids` and the node's `checks`, whose programs have moved to the other agent.
    async fn retire(&self, ids: &[String], checks: &[String], output: &mut Output<'_>) -> Result<(), Error> {
        let mut result = Ok(());
        for (id, is_check) in ids.iter().map(|id| (id, false)).chain(checks.iter().map(|id| (id, true))) {
            let removed = if is_check {
                self.agent.deregister_check(id).await
            } else {
                self.agent.deregister(id).await
            };
            match removed {
                Ok(()) => output.note(format_args!(
                    "deregistered {id} at {}, because its program talks to the other agent now",
                    D::ORIGIN
                )),
                Err(error) if error.is_unknown() => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }
}

/// Makes the instances of the agent that programs have left follow the other one.
struct Ownership {
    /// Set if the user has named the primary agent.
    named: Option<PrimaryAgent>,
    handovers: Handovers,
    nomad: NomadLeftovers,
    outage: Outage,
    /// Of the check that [`Self::drain_shoal`] adds.
    drain_outage: Outage,
}

impl Ownership {
    fn primary(&self, consul: &HostListing, shoal: &HostListing) -> Option<PrimaryAgent> {
        self.named.or_else(|| PrimaryAgent::by_port(&consul.node, &shoal.node))
    }

    /// Applies Consul's node checks to Shoal's instances. That ends when Consul is gone, since it may never return.
    async fn drain_shoal(
        &mut self,
        consul: &SyncSide<'_, ConsulAgent>,
        shoal: &SyncSide<'_, Client>,
        output: &mut Output<'_>,
    ) {
        let (Some(at_shoal), Some(_), None) = (&shoal.listing, &shoal.registrar, shoal.away_for) else {
            return;
        };
        let wanted = match &consul.listing {
            _ if consul.registrar.is_none() || consul.is_outdated() => BTreeMap::new(),
            Some(at_consul) if self.primary(at_consul, at_shoal) == Some(PrimaryAgent::Shoal) => {
                drains::for_shoal(at_consul, at_shoal)
            }
            Some(_) => BTreeMap::new(),
            None => return,
        };
        match drains::apply(shoal.agent, at_shoal, &wanted).await {
            Ok(()) => self.drain_outage.end(output),
            Err(error) => {
                self.drain_outage
                    .begin(format_args!("cannot apply Consul's node checks: {error}; retrying"), output);
            }
        }
    }

    /// Returns what relayed requests may change. Call this after reading, and before the copies are changed.
    async fn follow(
        &mut self,
        consul: &SyncSide<'_, ConsulAgent>,
        shoal: &SyncSide<'_, Client>,
        output: &mut Output<'_>,
    ) -> RelayScope {
        let (Some(at_consul), Some(at_shoal)) = (&consul.listing, &shoal.listing) else {
            return RelayScope::Unknown;
        };
        let primary = self.primary(at_consul, at_shoal);
        let (writes_consul, writes_shoal) = (consul.registrar.is_some(), shoal.registrar.is_some());
        let follows_shoal = writes_consul && primary == Some(PrimaryAgent::Shoal);
        self.handovers.update(primary.filter(|_| writes_consul && writes_shoal), at_consul, at_shoal);
        if writes_consul && consul.away_for.or(shoal.away_for).is_none() {
            let drains =
                if follows_shoal { drains::for_consul(at_consul, at_shoal) } else { BTreeMap::new() };
            let mut drained = drains::apply(consul.agent, at_consul, &drains).await;
            for (id, reason) in self.handovers.inherited_maintenances(at_consul, at_shoal) {
                drained = drained.and(if follows_shoal {
                    shoal.agent.maintain(id, true, reason).await
                } else {
                    consul.agent.maintain(id, true, reason).await
                });
            }
            let mut finished = self.handovers.finished(at_consul, at_shoal);
            if let Some((new, old)) = self.handovers.new_and_old(at_consul, at_shoal) {
                finished.extend(self.nomad.find(new, old).await);
            }
            let followed = alias_targets::followed(at_consul, at_shoal);
            drained = drained.and(alias_targets::remove_others(consul.agent, at_consul, &followed).await);
            // While programs talk to Consul, a placeholder could overwrite a registration that is newer than the listing.
            for id in followed.into_iter().filter(|id| follows_shoal && !at_consul.placeholders.contains(*id))
            {
                if !at_consul.may_have(id) || finished.contains(id) {
                    finished.retain(|it| it != id);
                    drained = drained.and(alias_targets::register(consul.agent, at_consul, id).await);
                }
            }
            let checks = self.handovers.replaced_node_checks(at_consul, at_shoal);
            let retired = if follows_shoal {
                consul.retire(&finished, &checks, output).await
            } else {
                shoal.retire(&finished, &checks, output).await
            };
            match drained.and(retired) {
                Ok(()) => self.outage.end(output),
                Err(error) => _ = self.outage.begin(format_args!("{error}; retrying"), output),
            }
        }
        if follows_shoal { RelayScope::Registrations(at_consul.clone()) } else { RelayScope::Nothing }
    }
}

/// Copies from Consul, to Consul, or both.
pub(crate) async fn keep(
    consul: &ConsulAgent,
    shoal: &Client,
    CopyDirections { from_consul: from, to_consul: to }: CopyDirections,
    primary: Option<PrimaryAgent>,
    output: &mut Output<'_>,
) -> Result<Infallible, CliFailure> {
    let changed = Notify::new();
    let watching = async { tokio::join!(watch(consul, &changed), watch(shoal, &changed)).0 };
    let (scope, lost_heartbeat) = (RefCell::default(), RefCell::default());
    let relaying = relay::serve(consul, shoal, &scope, &lost_heartbeat, &changed);
    let copying = async {
        let (mut token, mut has_warned) = (None, !to);
        let mut consul = SyncSide::new(consul, to.then_some(Client::ORIGIN));
        let mut shoal = SyncSide::new(shoal, from.then_some(ConsulAgent::ORIGIN));
        let (mut hosts, mut wrong_host) = (HostMatcher::default(), Outage::new("this host's Consul agent"));
        let mut lost_logged_at: Option<Instant> = None;
        let mut retried = Instant::now();
        let outage = Outage::new("write access to the old registrations");
        let mut ownership = Ownership {
            named: primary,
            handovers: Handovers::default(),
            nomad: NomadLeftovers::default(),
            outage,
            drain_outage: Outage::new("write access to Shoal's node checks"),
        };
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
            if to && let (Some(at_consul), Some(at_shoal)) = (&consul.listing, &shoal.listing) {
                let mismatch = hosts.mismatch(at_consul, shoal.agent, &at_shoal.node).await;
                if let Some(problem) = mismatch.unwrap_or_else(|error| Some(error.to_string())) {
                    wrong_host.begin(format_args!("{problem}; nothing is copied, retrying"), output);
                    scope.replace(RelayScope::Unknown);
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
                wrong_host.end(output);
            }
            if consul.listing.as_ref().is_some_and(|it| it.node.has_acls)
                && !std::mem::replace(&mut has_warned, true)
            {
                output.error(ACLS_END);
            }
            if let Ok(present) = consul.agent.token().await
                && let Some(listing) = &consul.listing
                && token.as_ref() != Some(&present)
            {
                if listing.node.has_acls
                    && let Some(warning) = hidden_node(consul.agent, &listing.node.name).await
                {
                    output.error(warning);
                }
                // Consul syncs a copy to its catalog with the token of its registration, which may be deleted soon.
                if token.replace(present).is_some() {
                    consul.registrar.iter_mut().for_each(|it| it.registrations.register_again());
                }
            }
            ownership.drain_shoal(&consul, &shoal, output).await;
            scope.replace(ownership.follow(&consul, &shoal, output).await);
            shoal.copy_from(&consul, &ownership.handovers.ids_at(PrimaryAgent::Consul), output).await?;
            consul.copy_from(&shoal, &ownership.handovers.ids_at(PrimaryAgent::Shoal), output).await?;
            if let Some(error) = lost_heartbeat.take()
                && lost_logged_at.is_none_or(|at| at.elapsed() > LOST_HEARTBEAT_LOG_INTERVAL)
            {
                lost_logged_at = Some(Instant::now());
                output.error(format_args!("cannot forward a heartbeat: {error}"));
            }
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
        never = relaying => Ok(never),
        ended = copying => ended,
    }
}
