//! What programs learn from the agent of their host: the addresses of the usable instances of a service.
//!
//! The answers come from the view that the shipped agent publishes, by the rule of its API for `?passing`. The
//! view of a host with callers follows the events of its agent. Each change of an answer is compared with what
//! the programs really do; see [`Withdrawals`].

use super::Surroundings;
use super::withdrawals::{WithdrawalLog, Withdrawals};
use crate::HostId;
use crate::core::{Agent, Event};
use crate::judge::GivenOut;
use crate::model::Instant;
use crate::view::{Instance, Node, View};
use crate::window::AgentView;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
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
    usable: Vec<SocketAddr>,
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
                let index = Some(view.service(name).map_or(0, |service| service.index));
                if last.index != index {
                    let usable = usable(&view, name);
                    self.withdrawals.note(host, &mut last.changes, (&last.usable, &usable), now, world);
                    (last.index, last.usable) = (index, usable);
                }
            }
        }
    }

    /// The usable instances of a service, as a program on `host` knows them. `None` if it has to wait for the
    /// agent, because it has got no answer within the last `remembers`.
    pub(super) fn usable(
        &mut self,
        host: HostId,
        service: usize,
        remembers: Duration,
        now: Instant,
        world: &impl Surroundings,
    ) -> Option<&[SocketAddr]> {
        if world.answering(host).is_some() {
            return self.current(host, service, now, world);
        }
        let last = self.last.get(&(host, service)).filter(|last| now.since(last.at) < remembers)?;
        Some(&last.usable)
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

    /// What happened to instances in all answers so far.
    pub(crate) fn withdrawals(&self, world: &impl Surroundings) -> Withdrawals {
        let mut all = self.withdrawals.clone();
        let given_out = self.last.iter().filter(|((host, _), _)| world.answering(*host).is_some());
        all.note_remaining(given_out.flat_map(|(_, last)| &last.usable), world);
        all
    }
}

/// The addresses that an agent with this view gives out for a service.
pub(crate) fn usable(view: &View, service: &str) -> Vec<SocketAddr> {
    usable_instances(view, service).map(|(node, instance)| addr_of(node, instance)).collect()
}

/// The instances that an agent with this view gives out for a service.
fn usable_instances<'a>(
    view: &'a View,
    service: &'a str,
) -> impl Iterator<Item = (&'a Arc<Node>, &'a Arc<Instance>)> {
    let last_resort = view.is_last_resort(service);
    view.instances_of(service).filter(move |(node, instance)| node.is_usable(instance, last_resort))
}

fn addr_of(node: &Node, instance: &Instance) -> SocketAddr {
    let record = instance.record.read();
    // A name leads to the node, as an entry in a hosts file would.
    let ip = record.address.parse().unwrap_or_else(|_| node.record.addr.ip());
    SocketAddr::new(ip, record.port)
}

/// Everything that an agent with this view gives out.
pub(crate) fn given_out(view: &View) -> Vec<GivenOut> {
    let of_service = |service: &str| {
        let given = |(node, instance): (&Arc<Node>, &Arc<Instance>)| GivenOut {
            service: service.to_owned(),
            addr: addr_of(node, instance),
            owner: node.key,
            id: instance.record.id().to_owned(),
        };
        usable_instances(view, service).map(given).collect::<Vec<_>>()
    };
    view.services().flat_map(|service| of_service(service.name.as_str())).collect()
}
