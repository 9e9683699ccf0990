//! A judge for what agents answer: it compares the instances that they return with what is true.
//!
//! The oracle asks whether agents agree with each other. They can agree on something wrong, and callers then fail. So
//! the judge reads the view that applications read, after each change and four times a second, and ends the run if an agent
//!
//! - brings an instance back without newer evidence, or shows it healthier than its owner had it ([`evidence`]),
//! - returns an instance for longer than [`GoneReason`](crate::truth::GoneReason) allows,
//! - returns an instance without its checks, or although it knows that one is critical,
//! - does not return a serving instance exactly once, or takes its host for silent for longer than [`SILENT_MAX`],
//! - prefers other instances than the rule says ([`preference`]).
//!
//! Each instance has deadlines of its own, so changes elsewhere excuse nothing. Faults extend a deadline only by what they
//! prevented between the two hosts ([`faults`]). The rules without a deadline hold under all faults.

mod evidence;
mod faults;
mod preference;

pub use evidence::{NodeKnowledge, TrueHistory};
pub use faults::{NetworkSample, RecentFaults};

use super::HostId;
use super::calls::given_out;
use super::truth::{DefinedInstance, DoubtReason, ServedAddress, TrueInstances, TrueStanding};
use super::window::AgentView;
use crate::core::{Agent, Event};
use crate::model::{CheckStatus, Entry, Instant, Member, NodeKey, NodeName, ServiceLocality};
use crate::view::View;
use preference::{CallerZone, follows_preference};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::net::SocketAddr;
use std::time::Duration;

/// Time between two regular looks.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How soon an agent that has met a host returns its instances. A member's address and its table travel separately.
const TABLE_AFTER: Duration = Duration::from_secs(1);
/// How long callers may avoid a host that runs. Its agent may be down, and a port check has to show the difference.
const SILENT_MAX: Duration = Duration::from_secs(2);
/// How long a flapping instance may stay hidden when no other one passes. Its owner looks for others once a second, and
/// then has to spread the real status.
const HELD_MAX: Duration = Duration::from_millis(1_100);

/// An instance that an agent returns.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GivenOut {
    pub(crate) service: String,
    pub(crate) addr: SocketAddr,
    pub(crate) owner: NodeKey,
    pub(crate) id: String,
    pub(crate) priority: u16,
    /// Its agent is flapping or down.
    pub(crate) is_doubted: bool,
    pub(crate) is_silent: bool,
    pub(crate) zone: ServiceLocality,
    /// Whether programs on the agent's host get it by the preference rule.
    pub(crate) is_preferred: bool,
    /// Whether it is in the response to `?passing`.
    pub(crate) is_listed: bool,
    /// Whether the agent shows a check of it.
    pub(crate) has_checks: bool,
}

impl GivenOut {
    fn place(&self, cluster: &str) -> ServedAddress {
        ServedAddress { cluster: cluster.to_owned(), service: self.service.clone(), addr: self.addr }
    }
}

impl fmt::Display for GivenOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {} ({})", self.service, self.addr, self.id)
    }
}

/// What an agent returns for one service.
#[derive(Default)]
struct JudgedService {
    /// The service's index when it was read last. It is the same while the answer does not change.
    index: u64,
    given: Vec<GivenOut>,
    /// The [revision](TrueInstances::revision) of the truth that the answer equals. No deadline runs while both stay.
    equals: Option<u64>,
    /// Since when each serving instance has been missing or taken for silent.
    wronged: BTreeMap<SocketAddr, Instant>,
}

/// The answers of the agent on one host.
struct AgentAnswers {
    /// The number of the process that answers.
    run: u64,
    window: AgentView,
    /// The index of the view when it was read last.
    index: u64,
    /// The nodes that the view may show differently since then.
    changed: BTreeSet<NodeKey>,
    nodes: BTreeMap<NodeKey, NodeKnowledge>,
    services: BTreeMap<String, JudgedService>,
    /// The last time at which the agent had an excuse for not knowing the instances of each host.
    strangers: BTreeMap<HostId, Instant>,
}

impl AgentAnswers {
    fn has_shown(&self, node: NodeKey) -> bool {
        self.nodes.get(&node).is_some_and(NodeKnowledge::was_shown)
    }
}

/// What the judge has to know of a host.
pub(crate) struct JudgedHost<'a> {
    pub(crate) host: HostId,
    pub(crate) name: &'a NodeName,
    pub(crate) key: NodeKey,
    pub(crate) addr: SocketAddr,
    pub(crate) cluster: &'a str,
    pub(crate) run: u64,
    pub(crate) withdraw_max: u8,
    /// Its agent, if it answers.
    pub(crate) agent: Option<&'a Agent>,
}

#[derive(Default)]
pub(crate) struct Judge {
    pub(crate) truth: TrueInstances,
    history: TrueHistory,
    /// An agent has changed something about its own node since [`Self::learn`].
    is_outdated: bool,
    readers: BTreeMap<HostId, AgentAnswers>,
    /// Hosts whose agents may answer differently now.
    touched: BTreeSet<HostId>,
    pub(crate) faults: RecentFaults,
    /// What happened, line by line.
    story: Vec<String>,
}

impl Judge {
    /// Adds a line to the story.
    pub(crate) fn tell(&mut self, what: &str, now: Instant) {
        self.story.push(format!("  {:?}: {what}", now.since_start()));
    }

    /// Takes over how all defined instances stand (see [`TrueInstances::update`]), and the epochs of all agents.
    pub(crate) fn learn<'a>(
        &mut self,
        current: Vec<DefinedInstance>,
        undefined: impl Fn(&ServedAddress, HostId, TrueStanding) -> TrueStanding,
        agents: impl Iterator<Item = &'a Agent>,
        now: Instant,
    ) {
        self.is_outdated = false;
        let epochs = agents.filter_map(|agent| {
            let own = agent.identity().name.key();
            Some((own, agent.epoch_of(own)?))
        });
        self.history.record(&current, epochs);
        for change in self.truth.update(current, undefined, now) {
            self.tell(&change, now);
        }
    }

    /// An agent has reported a change.
    pub(crate) fn follow(&mut self, host: HostId, run: u64, agent: &Agent, event: &Event) {
        let (Event::MemberChanged(node) | Event::MemberRemoved(node) | Event::EntryChanged(node, _)) = event
        else {
            return;
        };
        self.touched.insert(host);
        self.is_outdated |= *node == agent.identity().name.key();
        if let Some(reader) = self.readers.get_mut(&host).filter(|reader| reader.run == run) {
            reader.window.follow(agent, event);
            reader.changed.insert(*node);
        }
    }

    /// Whether an agent may answer differently than at the last look.
    pub(crate) fn is_due(&self) -> bool {
        !self.touched.is_empty()
    }

    /// Whether [`Self::learn`] has to come before the next look.
    pub(crate) const fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    /// Compares answers with the truth: those that may have changed, or `all`. The error names the host.
    pub(crate) fn look(
        &mut self,
        hosts: &[JudgedHost<'_>],
        all: bool,
        now: Instant,
    ) -> Result<(), (HostId, String)> {
        let touched = std::mem::take(&mut self.touched);
        for asked in hosts.iter().filter(|asked| all || touched.contains(&asked.host)) {
            let Some(agent) = asked.agent else { continue };
            let known = self.readers.remove(&asked.host).filter(|reader| reader.run == asked.run);
            for owner in hosts {
                let is_new = |reader: &AgentAnswers| {
                    reader.changed.contains(&owner.key) && !reader.has_shown(owner.key)
                };
                if known.as_ref().is_none_or(is_new) {
                    self.faults.note_first_copy(asked.host, owner.host, now);
                }
            }
            let mut reader = known.unwrap_or_else(|| AgentAnswers {
                run: asked.run,
                window: AgentView::of(agent, asked.withdraw_max, now),
                index: 0,
                changed: agent.owners().collect(),
                nodes: BTreeMap::new(),
                services: BTreeMap::new(),
                strangers: BTreeMap::new(),
            });
            if all {
                // This may withdraw instances that were kept as a last resort.
                reader.window.expire_held(now);
            }
            if all || reader.window.view().index() != reader.index {
                self.compare_nodes(agent, &mut reader, hosts, now)
                    .and_then(|()| self.compare_services(asked, &mut reader, all, now))
                    .map_err(|what| (asked.host, self.report(agent, &reader, &what)))?;
            }
            self.readers.insert(asked.host, reader);
        }
        Ok(())
    }

    fn compare_nodes(
        &self,
        agent: &Agent,
        reader: &mut AgentAnswers,
        hosts: &[JudgedHost<'_>],
        now: Instant,
    ) -> Result<(), String> {
        let view = reader.window.view();
        for owner in hosts {
            // A host whose contacts are down cannot join, and an agent that is down cannot announce a new address. The
            // oracle checks that all agents meet after the faults.
            let is_stranger_to = |agent: &Agent| match owner.agent {
                Some(other) => {
                    let known_run = || agent.epoch_of(owner.key).map(|(epoch, _)| epoch.generation());
                    self.faults.has_blocked_a_join && known_run() != Some(other.identity().generation)
                }
                None => agent.member(owner.key).is_none_or(|member| member.addr != owner.addr),
            };
            // An agent that has just become ready has its catalog from any one of the others.
            let mut sources = hosts.iter().filter_map(|host| host.agent);
            let is_stranger =
                is_stranger_to(agent) || reader.services.is_empty() && sources.any(is_stranger_to);
            if is_stranger || self.faults.is_unchecked(owner.host, now) {
                reader.strangers.insert(owner.host, now);
            }
            if reader.changed.remove(&owner.key) {
                let known = reader.nodes.entry(owner.key).or_default();
                known.follow(&view, owner.name, agent.epoch_of(owner.key), &self.history)?;
                heeds_critical_checks(agent, &view, owner)?;
            }
        }
        Ok(())
    }

    fn compare_services(
        &self,
        asked: &JudgedHost<'_>,
        reader: &mut AgentAnswers,
        all: bool,
        now: Instant,
    ) -> Result<(), String> {
        let view = reader.window.view();
        reader.index = view.index();
        for service in self.truth.services().chain(view.services().map(|service| service.name.as_str())) {
            if !reader.services.contains_key(service) {
                reader.services.insert(service.to_owned(), JudgedService::default());
            }
        }
        let zone = LazyCell::new(|| CallerZone::of(&view));
        for (service, answer) in &mut reader.services {
            let index = view.ranks_index(service);
            if index != answer.index {
                answer.index = index;
                let before = std::mem::replace(&mut answer.given, given_out(&view, service));
                // Those that are missing now were returned until this moment.
                let dropped = before.iter().filter(|old| answer.given.iter().all(|new| new.addr != old.addr));
                self.compare_given(asked, dropped, now)?;
                follows_preference(&answer.given, zone.as_ref())?;
            } else if !all || answer.equals == Some(self.truth.revision(service)) {
                continue;
            }
            let mut returned: Vec<_> = answer.given.iter().map(|given| (given.addr, given.owner)).collect();
            returned.sort_unstable();
            returned.dedup();
            let is_plain = answer.given.iter().all(|given| given.has_checks && !given.is_silent);
            if is_plain
                && returned.iter().map(|(addr, _)| *addr).eq(self.truth.addresses(asked.cluster, service))
            {
                answer.equals = Some(self.truth.revision(service));
                answer.wronged.clear();
                continue;
            }
            answer.equals = None;
            self.compare_given(asked, answer.given.iter(), now)?;
            let is_known = |owner| {
                !self.faults.separate(asked.host, owner)
                    && reader.strangers.get(&owner).is_none_or(|at| now > *at + TABLE_AFTER)
            };
            answer.wronged = self.compare_serving(asked, service, answer, is_known, now)?;
        }
        Ok(())
    }

    fn compare_given<'a>(
        &self,
        asked: &JudgedHost<'_>,
        mut answers: impl Iterator<Item = &'a GivenOut>,
        now: Instant,
    ) -> Result<(), String> {
        let delay = |owner| {
            let is_cut_off = self.faults.separate(asked.host, owner);
            if is_cut_off { now.since_start() } else { self.faults.delay(asked.host, owner) }
        };
        answers.try_for_each(|given| {
            let place = given.place(asked.cluster);
            if !given.has_checks && self.truth.is_checked(&place) {
                return Err(format!("returns {given} without its checks"));
            }
            self.truth.may_give_out(&place, delay, now).map_err(|why| format!("returns {given}, {why}"))
        })
    }

    /// Returns since when each serving instance has been missing or taken for silent, as long as that is tolerable.
    fn compare_serving(
        &self,
        asked: &JudgedHost<'_>,
        service: &str,
        answer: &JudgedService,
        is_known: impl Fn(HostId) -> bool,
        now: Instant,
    ) -> Result<BTreeMap<SocketAddr, Instant>, String> {
        let mut wronged = BTreeMap::new();
        for (addr, owner, doubt) in self.truth.serving(asked.cluster, service, now) {
            let mut found: Vec<_> = answer.given.iter().filter(|given| given.addr == addr).collect();
            // A host may register one address several times.
            found.dedup_by_key(|given| given.owner);
            let (problem, tolerated) = match found[..] {
                [one] if !one.is_silent => continue,
                _ if !is_known(owner) => continue,
                [] | [_] if doubt.is_some() && !answer.given.is_empty() => continue,
                [] if doubt == Some(DoubtReason::Flaps) => {
                    (format!("hides {service} at {addr}, although it has no other instance,"), HELD_MAX)
                }
                [_] => (format!("takes {service} at {addr} for silent"), SILENT_MAX),
                _ => (
                    format!("returns {service} at {addr} {} times instead of once", found.len()),
                    Duration::ZERO,
                ),
            };
            let since = answer.wronged.get(&addr).copied().unwrap_or(now);
            if now.since(since) >= tolerated + self.faults.delay(asked.host, owner) {
                return Err(format!("{problem} since {:?}", since.since_start()));
            }
            wronged.insert(addr, since);
        }
        Ok(wronged)
    }

    fn report(&self, agent: &Agent, reader: &AgentAnswers, what: &str) -> String {
        let mut text = format!("{what}\nwhat happened:\n{}\nreturned there:\n", self.story.join("\n"));
        for given in reader.services.values().flat_map(|answer| &answer.given) {
            writeln!(text, "  {given}").expect("a string takes everything");
        }
        for Member { addr, status, silence, open_ports, held, .. } in agent.members() {
            if !status.is_live() || silence.is_some() {
                writeln!(
                    text,
                    "  {addr} is {status}; silence {silence:?}, open ports {open_ports:?}, held {held}"
                )
                .expect("a string takes everything");
            }
        }
        write!(text, "true:\n{}", self.truth).expect("a string takes everything");
        text
    }
}

/// Fails if the view prefers other instances of a service than the rule says.
pub fn judge_preference(view: &View, service: &str) -> Result<(), String> {
    follows_preference(&given_out(view, service), CallerZone::of(view).as_ref())
}

/// Fails if the view has a usable instance of `owner`, although the agent knows that one of its checks is critical.
fn heeds_critical_checks(agent: &Agent, view: &View, owner: &JudgedHost<'_>) -> Result<(), String> {
    let Some(node) = view.node(owner.name.as_str()) else { return Ok(()) };
    for key in agent.entry_keys(owner.key) {
        let Some((_, _, Entry::Check(check))) = agent.entry(owner.key, &key) else { continue };
        let applies = |id: &str| check.service_id.as_ref().is_none_or(|of| of.as_str() == id);
        let mut concerned = node.instances.values().filter(|instance| applies(instance.record.id()));
        if check.status == CheckStatus::Critical
            && let Some(instance) = concerned.find(|instance| {
                node.checks_for(instance, true)
                    .chain(instance.checks.values())
                    .all(|check| check.health().is_usable())
            })
        {
            return Err(format!(
                "returns {}, but knows that its check {} is critical",
                instance.record.id(),
                check.id
            ));
        }
    }
    Ok(())
}
