//! What programs learn from the agent of their host: the addresses of the usable instances of a service.
//!
//! The answers come from the view that the shipped agent publishes, by its preference rule. The
//! view of a host with callers follows the events of its agent. Each change of an answer is compared with what
//! the programs really do; see [`Withdrawals`].

use super::Surroundings;
use super::withdrawals::{WithdrawalLog, Withdrawals};
use crate::HostId;
use crate::core::{Agent, Event};
use crate::judge::GivenOut;
use crate::model::{Instant, ServiceLocality};
use crate::view::{FoundInstance, LookupRequest, PreferenceScope, View};
use crate::window::AgentView;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

/// The agents that programs can ask.
pub(crate) trait Agents {
    /// The agent of a host, if it answers.
    fn answering(&self, host: HostId) -> Option<&Agent>;

    /// The `withdraw_max` of the agent on a host.
    fn withdraw_max(&self, host: HostId) -> u8;
}

/// The last answer about one service.
#[derive(Default)]
struct CallerAnswer {
    /// Index of the service in the view that it was read from; `None` if that agent has ended.
    index: Option<u64>,
    at: Instant,
    /// What `?passing` lists.
    passing: Vec<SocketAddr>,
    /// What callers use.
    usable: Vec<SocketAddr>,
    /// The weight of each of them.
    weights: Vec<u16>,
    /// Those of them in other zones.
    remote: Vec<SocketAddr>,
    /// Whether they are standbys.
    is_standby: bool,
    changes: WithdrawalLog,
}

/// The views and answers of all hosts with callers.
pub(crate) struct CallerViews {
    hosts: BTreeSet<HostId>,
    /// The services that are called, by number.
    services: Vec<String>,
    windows: BTreeMap<HostId, AgentView>,
    /// By host and number of the service.
    last: BTreeMap<(HostId, usize), CallerAnswer>,
    /// Hosts whose agents may answer differently now.
    touched: BTreeSet<HostId>,
    withdrawals: Withdrawals,
}

impl CallerViews {
    pub(super) fn new(hosts: BTreeSet<HostId>, services: Vec<String>) -> Self {
        Self {
            touched: hosts.clone(),
            hosts,
            services,
            windows: BTreeMap::new(),
            last: BTreeMap::new(),
            withdrawals: Withdrawals::default(),
        }
    }

    /// Updates the view of a host whose agent has reported a change.
    pub(crate) fn follow(&mut self, host: HostId, agent: &Agent, event: &Event) {
        if !self.hosts.contains(&host) {
            return;
        }
        self.touched.insert(host);
        if let Some(window) = self.windows.get_mut(&host) {
            window.follow(agent, event);
        }
    }

    /// Forgets the view of a host whose agent has ended. Its programs may still remember answers.
    pub(crate) fn forget(&mut self, host: HostId) {
        if self.windows.remove(&host).is_some() {
            self.last.range_mut((host, 0)..=(host, usize::MAX)).for_each(|(_, last)| last.index = None);
        }
    }

    /// Withdraws instances whose time as a last resort is over.
    pub(super) fn expire_held(&mut self, now: Instant) {
        self.windows.values_mut().for_each(|window| window.expire_held(now));
        self.touched.clone_from(&self.hosts);
    }

    /// Reads the answers again that may have changed.
    pub(super) fn update(&mut self, now: Instant, world: &impl Surroundings) {
        while let Some(host) = self.touched.pop_first() {
            let Some(agent) = world.answering(host) else { continue };
            let window = self
                .windows
                .entry(host)
                .or_insert_with(|| AgentView::of(agent, world.withdraw_max(host), now));
            let view = window.view();
            for (number, name) in self.services.iter().enumerate() {
                let last = self.last.entry((host, number)).or_default();
                let index = Some(view.ranks_index(name));
                if last.index != index {
                    let passing = usable(&view, name);
                    self.withdrawals.note(host, &mut last.changes, (&last.passing, &passing), now, world);
                    (last.index, last.passing) = (index, passing);
                    let request = passing_request(name, PreferenceScope::Zone);
                    let chosen: Vec<_> = view.lookup(&request).preferred().collect();
                    let own = own_zone(&view);
                    let remote = chosen.iter().filter(|it| own.is_known() && zone_of(it) != own);
                    last.remote = remote.map(addr_of).collect();
                    last.usable = chosen.iter().map(addr_of).collect();
                    last.weights = chosen.iter().map(|it| it.weight).collect();
                    last.is_standby = chosen.iter().all(|it| it.instance.record.priority() > 0);
                }
            }
        }
    }

    /// The usable instances of a service with their weights, as a program on `host` knows them. `None` if it has to wait
    /// for the agent, because it has got no answer within the last `remembers`.
    pub(super) fn usable(
        &mut self,
        host: HostId,
        service: usize,
        remembers: Duration,
        now: Instant,
        world: &impl Surroundings,
    ) -> Option<(&[SocketAddr], &[u16])> {
        let is_current = self.current(host, service, now, world).is_some();
        let last =
            self.last.get(&(host, service)).filter(|last| is_current || now.since(last.at) < remembers)?;
        Some((&last.usable, &last.weights))
    }

    /// What the agent of `host` answers at this moment; `None` if it does not.
    pub(super) fn current(
        &mut self,
        host: HostId,
        service: usize,
        now: Instant,
        world: &impl Surroundings,
    ) -> Option<&[SocketAddr]> {
        world.answering(host)?;
        if !self.windows.contains_key(&host) {
            self.touched.insert(host);
            self.update(now, world);
        }
        let last = self.last.get_mut(&(host, service))?;
        last.at = now;
        Some(&last.usable)
    }

    /// Whether a request from `host` to `addr` leaves its zone, and whether it goes to a standby.
    pub(super) fn route(&self, host: HostId, service: usize, addr: SocketAddr) -> (bool, bool) {
        self.last
            .get(&(host, service))
            .map_or((false, false), |last| (last.remote.contains(&addr), last.is_standby))
    }

    /// The passing instances of a service, as the first agent with callers knows them.
    pub(super) fn passing(&self, service: usize) -> &[SocketAddr] {
        let known = self.last.iter().find(|((_, of), last)| *of == service && last.index.is_some());
        known.map_or(&[], |(_, last)| &last.passing)
    }

    /// Notes the instances that agents return although their programs have ended.
    pub(super) fn note_stale(&mut self, now: Instant, world: &impl Surroundings) {
        let answers = self.last.iter().filter(|((host, _), _)| world.answering(*host).is_some());
        self.withdrawals.note_returned(answers.flat_map(|(_, last)| &last.passing), now, world);
    }

    /// What happened to instances in all answers so far.
    pub(crate) fn withdrawals(&self, world: &impl Surroundings) -> Withdrawals {
        let mut all = self.withdrawals.clone();
        let given_out = self.last.iter().filter(|((host, _), _)| world.answering(*host).is_some());
        all.note_remaining(given_out.flat_map(|(_, last)| &last.passing), world);
        all
    }
}

/// The addresses that an agent with this view lists as passing for a service.
pub(crate) fn usable(view: &View, service: &str) -> Vec<SocketAddr> {
    view.lookup(&passing_request(service, PreferenceScope::Silence))
        .preferred()
        .map(|it| addr_of(&it))
        .collect()
}

fn passing_request(service: &str, scope: PreferenceScope) -> LookupRequest {
    let mut request = LookupRequest::new(service, Some(scope));
    request.only_passing = true;
    request
}

pub(crate) fn own_zone(view: &View) -> ServiceLocality {
    view.own_member().map(|own| ServiceLocality::of_node(&own.record)).unwrap_or_default()
}

fn zone_of(found: &FoundInstance<'_>) -> ServiceLocality {
    ServiceLocality::of_instance(&found.instance.record, &found.node.record)
}

fn addr_of(found: &FoundInstance<'_>) -> SocketAddr {
    // A name leads to the node, as an entry in a hosts file would.
    let ip = found.record.address.parse().unwrap_or_else(|_| found.node.record.addr.ip());
    SocketAddr::new(ip, found.record.port)
}

/// The instances of a service that an agent with this view returns to some caller.
pub(crate) fn given_out(view: &View, service: &str) -> Vec<GivenOut> {
    let requests =
        [PreferenceScope::Zone, PreferenceScope::Silence].map(|scope| passing_request(service, scope));
    // The scope changes only the ranks.
    let [ranked, listed] = requests.each_ref().map(|request| view.lookup(request).instances);
    let usable = ranked.iter().zip(&listed).filter(|(found, _)| found.is_usable);
    let given = usable.map(|(found, listed)| GivenOut {
        service: service.to_owned(),
        addr: addr_of(found),
        owner: found.node.key,
        id: found.record.id.to_owned(),
        priority: found.instance.record.priority(),
        is_doubted: found.node.flapping || found.node.is_unchecked(),
        is_silent: found.node.is_silent_for(found.instance),
        zone: zone_of(found),
        is_preferred: found.is_preferred(),
        is_listed: listed.is_preferred(),
        has_checks: !found.instance.checks.is_empty(),
    });
    given.collect()
}
