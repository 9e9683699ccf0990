//! A judge for what agents answer: it compares the instances that they return with what is true.
//!
//! The oracle asks whether agents agree with each other. They can agree on something wrong, and callers then fail. So
//! the judge reads the view that applications read, after each change and four times a second, and ends the run if an agent
//!
//! - returns an instance for longer than [`GoneReason`](crate::truth::GoneReason) allows,
//! - returns an instance without its checks, or although it knows that one is critical,
//! - does not return a serving instance exactly once, or takes its host for silent for longer than [`SILENT_MAX`],
//! - prefers other instances than the rule says ([`preference`]).
//!
//! Each instance has deadlines of its own, so changes elsewhere excuse nothing. A fault excuses only the hosts that it
//! separates, and gives all others a bounded delay ([`faults`]).

mod faults;
mod preference;

pub(crate) use faults::RecentFaults;

use super::HostId;
use super::calls::given_out;
use super::truth::{DefinedInstance, DoubtReason, InstanceState, ServedAddress, TrueInstances};
use super::window::AgentView;
use crate::core::{Agent, Event};
use crate::model::{CheckStatus, Entry, InstanceId, Instant, NodeKey, ServiceLocality};
use preference::{CallerZone, follows_preference};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::net::SocketAddr;
use std::time::Duration;

/// Time between two regular looks.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How long an agent that has started may lack instances.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);
/// How soon an agent that has met a host returns its instances. A member's address and its table travel separately.
const TABLE_AFTER: Duration = Duration::from_secs(1);
/// How long callers may avoid a host that runs. Its agent may be down, and a port check has to show the difference.
const SILENT_MAX: Duration = Duration::from_secs(2);
/// How long a flapping instance may stay hidden when no other one passes. Its owner looks for others once a second, and
/// then has to spread the real status.
const HELD_MAX: Duration = Duration::from_millis(1_100);

/// An instance that an agent gives out.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GivenOut {
    pub(crate) service: String,
    pub(crate) addr: SocketAddr,
    pub(crate) owner: NodeKey,
    pub(crate) id: String,
    pub(crate) priority: u16,
    pub(crate) is_flapping: bool,
    pub(crate) is_silent: bool,
    pub(crate) zone: ServiceLocality,
    /// Whether programs on the agent's host get it by the preference rule.
    pub(crate) is_preferred: bool,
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

/// The answers of the agent on one host.
struct AgentAnswers {
    /// The number of the process that answers.
    run: u64,
    started: Instant,
    window: AgentView,
    zone: Option<CallerZone>,
    /// Since when each serving instance has been missing or taken for silent.
    wronged: BTreeMap<ServedAddress, Instant>,
    /// The last time at which the agent had an excuse for not knowing each host at its address.
    strangers: BTreeMap<HostId, Instant>,
    /// The index of the view when it was read last. It is the same while no answer changes.
    read_at: u64,
    /// The answers before the last change, until they have been compared.
    before: Vec<GivenOut>,
    answers: Vec<GivenOut>,
}

/// What the judge has to know of a host.
pub(crate) struct JudgedHost<'a> {
    pub(crate) host: HostId,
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
    truth: TrueInstances,
    readers: BTreeMap<HostId, AgentAnswers>,
    /// Hosts whose agents may answer differently now.
    touched: BTreeSet<HostId>,
    /// Hosts whose views have changed since they were compared.
    changed_views: BTreeSet<HostId>,
    pub(crate) faults: RecentFaults,
    /// What happened, line by line.
    story: Vec<String>,
}

impl Judge {
    /// Adds a line to the story.
    pub(crate) fn tell(&mut self, what: &str, now: Instant) {
        self.story.push(format!("  {:?}: {what}", now.since_start()));
    }

    /// Takes over how all defined instances stand; see [`TrueInstances::update`].
    pub(crate) fn learn(
        &mut self,
        current: Vec<DefinedInstance>,
        undefined: impl Fn(&ServedAddress, HostId, InstanceState) -> InstanceState,
        now: Instant,
    ) {
        for change in self.truth.update(current, undefined, now) {
            self.tell(&change, now);
        }
    }

    /// An agent has reported a change.
    pub(crate) fn follow(&mut self, host: HostId, run: u64, agent: &Agent, event: &Event) {
        self.touched.insert(host);
        if let Some(reader) = self.readers.get_mut(&host).filter(|reader| reader.run == run) {
            reader.window.follow(agent, event);
        }
    }

    /// Whether an agent may answer differently than at the last look.
    pub(crate) fn is_due(&self) -> bool {
        !self.touched.is_empty()
    }

    /// Reads the answers that may have changed, or `all`. Returns whether any view has changed.
    pub(crate) fn read(&mut self, hosts: &[JudgedHost<'_>], all: bool, now: Instant) -> bool {
        if all {
            // This may withdraw instances that were kept as a last resort.
            self.readers.values_mut().for_each(|reader| reader.window.expire_held(now));
        }
        let touched = std::mem::take(&mut self.touched);
        for asked in hosts.iter().filter(|asked| all || touched.contains(&asked.host)) {
            let Some(agent) = asked.agent else { continue };
            if self.readers.get(&asked.host).is_none_or(|reader| reader.run != asked.run) {
                let window = AgentView::of(agent, asked.withdraw_max, now);
                let reader = AgentAnswers {
                    run: asked.run,
                    started: now,
                    window,
                    zone: None,
                    wronged: BTreeMap::new(),
                    strangers: BTreeMap::new(),
                    read_at: 0,
                    before: Vec::new(),
                    answers: Vec::new(),
                };
                self.readers.insert(asked.host, reader);
            }
            let reader = self.readers.get_mut(&asked.host).expect("it was inserted");
            let view = reader.window.view();
            let index = view.index();
            if index != reader.read_at {
                reader.read_at = index;
                reader.zone = CallerZone::of(&view);
                reader.before = std::mem::replace(&mut reader.answers, given_out(&view));
                self.changed_views.insert(asked.host);
            }
        }
        !self.changed_views.is_empty()
    }

    /// Compares answers with the truth: those whose view has changed, or `all`. The error names the host.
    pub(crate) fn compare(
        &mut self,
        hosts: &[JudgedHost<'_>],
        all: bool,
        now: Instant,
    ) -> Result<(), (HostId, String)> {
        let changed_views = std::mem::take(&mut self.changed_views);
        for asked in hosts {
            let Some((agent, reader)) = asked.agent.zip(self.readers.get_mut(&asked.host)) else { continue };
            let (is_changed, before) =
                (changed_views.contains(&asked.host), std::mem::take(&mut reader.before));
            if !is_changed && !all {
                continue;
            }
            // A host whose contacts are down cannot join, and an agent that is down cannot announce a new address. The
            // oracle checks that all agents meet after the faults.
            let strangers = hosts.iter().filter(|owner| {
                (owner.agent.is_none() || !self.faults.delay(now).is_zero())
                    && agent.member(owner.key).is_none_or(|it| it.addr != owner.addr)
            });
            reader.strangers.extend(strangers.map(|owner| (owner.host, now)));
            let wronged = std::mem::take(&mut reader.wronged);
            let reader = &self.readers[&asked.host];
            let mut verdict = Ok(());
            if is_changed {
                let mut services = reader.answers.chunk_by(|a, b| a.service == b.service);
                verdict = services
                    .try_for_each(|all| follows_preference(all, reader.zone.as_ref()))
                    .and_then(|()| {
                        reader.answers.iter().try_for_each(|given| {
                            knows_its_checks(agent, given, self.truth.is_checked(&given.place(asked.cluster)))
                        })
                    });
            }
            // Those that are missing now were returned until this moment.
            let wronged = verdict
                .and_then(|()| self.compare_gone(asked, before.iter().chain(&reader.answers), now))
                .and_then(|()| self.compare_serving(asked, reader, &wronged, now))
                .map_err(|what| (asked.host, self.report(asked.host, &what)))?;
            self.readers.entry(asked.host).and_modify(|reader| reader.wronged = wronged);
        }
        Ok(())
    }

    fn compare_gone<'a>(
        &self,
        asked: &JudgedHost<'_>,
        mut answers: impl Iterator<Item = &'a GivenOut>,
        now: Instant,
    ) -> Result<(), String> {
        answers.try_for_each(|given| {
            let place = given.place(asked.cluster);
            if self.truth.owners(&place).any(|owner| self.faults.separate(asked.host, owner, now)) {
                return Ok(());
            }
            let allowed = self.truth.may_give_out(&place, self.faults.delay(now), now);
            allowed.map_err(|why| format!("returns {given}, {why}"))
        })
    }

    /// Returns since when each serving instance has been missing or taken for silent, as long as that is tolerable.
    fn compare_serving(
        &self,
        asked: &JudgedHost<'_>,
        reader: &AgentAnswers,
        before: &BTreeMap<ServedAddress, Instant>,
        now: Instant,
    ) -> Result<BTreeMap<ServedAddress, Instant>, String> {
        let mut wronged = BTreeMap::new();
        let is_known = |owner| {
            now > reader.started + CATCH_UP_MAX
                && !self.faults.separate(asked.host, owner, now)
                && !self.faults.unchecked.contains(&owner)
                && reader.strangers.get(&owner).is_none_or(|at| now > *at + TABLE_AFTER)
        };
        for (place, _, doubt) in
            self.truth.serving(asked.cluster, now).filter(|(_, owner, _)| is_known(*owner))
        {
            let ServedAddress { service, addr, .. } = place;
            let of_service = || reader.answers.iter().filter(|given| given.service == *service);
            let mut found: Vec<_> = of_service().filter(|given| given.addr == *addr).collect();
            // A host may register one address several times.
            found.dedup_by_key(|given| given.owner);
            let (problem, tolerated) = match found[..] {
                [] | [_] if doubt.is_some() && of_service().next().is_some() => continue,
                [] if doubt == Some(DoubtReason::Flaps) => {
                    (format!("hides {service} at {addr}, although it has no other instance,"), HELD_MAX)
                }
                [one] if !one.is_silent => continue,
                [_] => (format!("takes {service} at {addr} for silent"), SILENT_MAX),
                _ => (
                    format!("returns {service} at {addr} {} times instead of once", found.len()),
                    Duration::ZERO,
                ),
            };
            let since = before.get(place).copied().unwrap_or(now);
            if now.since(since) >= tolerated + self.faults.delay(now) {
                return Err(format!("{problem} since {:?}", since.since_start()));
            }
            wronged.insert(place.clone(), since);
        }
        Ok(wronged)
    }

    fn report(&self, host: HostId, what: &str) -> String {
        let mut text = format!("{what}\nwhat happened:\n{}\nreturned there:\n", self.story.join("\n"));
        for given in self.readers.get(&host).iter().flat_map(|reader| &reader.answers) {
            writeln!(text, "  {given}").expect("a string takes everything");
        }
        write!(text, "true:\n{}", self.truth).expect("a string takes everything");
        text
    }
}

/// Fails if an agent gives out an instance before it has got a check of it, or although it knows that one is critical.
fn knows_its_checks(agent: &Agent, given: &GivenOut, is_checked: bool) -> Result<(), String> {
    let checks = agent.entry_keys(given.owner).filter_map(|key| match agent.entry(given.owner, &key) {
        Some((_, _, Entry::Check(check))) => Some(check),
        _ => None,
    });
    let is_of = |of: &Option<InstanceId>| of.as_ref().is_none_or(|of| of.as_str() == given.id);
    let checks: Vec<_> = checks.filter(|check| is_of(&check.service_id)).collect();
    if let Some(failed) = checks.iter().find(|check| check.status == CheckStatus::Critical) {
        return Err(format!("returns {given}, but knows that its check {} is critical", failed.id));
    }
    if is_checked && checks.iter().all(|check| check.service_id.is_none()) {
        return Err(format!("returns {given}, but does not know its checks yet"));
    }
    Ok(())
}
