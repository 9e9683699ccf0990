//! A judge for what agents answer: it compares the instances that they give out with what is true.
//!
//! The oracle asks whether agents agree with each other. They can agree on something wrong, and callers then fail. So
//! the judge reads the view that programs read, after each change and four times a second, and ends the run if
//!
//! - an agent gives out an instance for longer than [`GoneReason`](crate::truth::GoneReason) allows,
//! - an agent gives out an instance without its checks, or although it knows that one is critical,
//! - [`COMPLETE_AFTER`] the last change an agent does not give out each serving instance exactly once,
//! - an agent prefers nothing, or a standby while a primary passes, or, after that time, another zone although its own has
//!   enough instances.
//!
//! It suspends judgement while links are cut or processes are held, because agents cannot know better then.

use super::HostId;
use super::calls::given_out;
use super::truth::{DefinedInstance, InstanceState, ServedAddress, TrueInstances};
use super::window::AgentView;
use crate::core::{Agent, Event};
use crate::model::{CheckStatus, Entry, InstanceId, Instant, NodeKey};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::net::SocketAddr;
use std::time::Duration;

/// Time between two regular looks.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How soon after the last change agents give out every serving instance.
const COMPLETE_AFTER: Duration = Duration::from_secs(10);

/// An instance that an agent gives out.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GivenOut {
    pub(crate) service: String,
    pub(crate) addr: SocketAddr,
    pub(crate) owner: NodeKey,
    pub(crate) id: String,
    pub(crate) priority: u16,
    pub(crate) is_flapping: bool,
    /// Whether it is in the agent's zone.
    pub(crate) is_in_zone: bool,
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
    window: AgentView,
    /// The index of the view when it was read last. It is the same while no answer changes.
    read_at: u64,
    /// The answers before the last change, until they have been compared.
    before: Vec<GivenOut>,
    answers: Vec<GivenOut>,
}

/// What the judge has to know of a host.
pub(crate) struct JudgedHost<'a> {
    pub(crate) host: HostId,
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
    /// When anything changed last.
    changed: Instant,
    /// What happened, line by line.
    story: Vec<String>,
}

impl Judge {
    /// Adds a line to the story. What follows may take a while until all agents know it.
    pub(crate) fn tell(&mut self, what: &str, now: Instant) {
        self.changed = now;
        self.story.push(format!("  {:?}: {what}", now.since_start()));
    }

    /// Takes over how all defined instances stand; see [`TrueInstances::update`].
    pub(crate) fn learn(
        &mut self,
        current: Vec<DefinedInstance>,
        undefined: impl Fn(HostId) -> InstanceState,
        now: Instant,
    ) {
        for change in self.truth.update(current, undefined, now) {
            self.tell(&change, now);
        }
    }

    /// Agents cannot know the truth at this moment.
    pub(crate) fn suspend(&mut self, now: Instant) {
        self.changed = now;
        self.truth.tolerate_again(now);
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
                let reader =
                    AgentAnswers { run: asked.run, window, read_at: 0, before: vec![], answers: vec![] };
                self.readers.insert(asked.host, reader);
            }
            let reader = self.readers.get_mut(&asked.host).expect("it was inserted");
            let view = reader.window.view();
            let index = view.index();
            if index != reader.read_at {
                reader.read_at = index;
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
            let reader = &self.readers[&asked.host];
            let mut verdict = Ok(());
            if is_changed {
                verdict = reader.answers.iter().try_for_each(|given| {
                    knows_its_checks(agent, given, self.truth.is_checked(&given.place(asked.cluster)))
                });
            }
            // Those that are missing now were given out until this moment.
            verdict
                .and_then(|()| self.compare_gone(asked.cluster, before.iter().chain(&reader.answers), now))
                .and_then(|()| self.compare_serving(asked.cluster, &reader.answers, now))
                .and_then(|()| {
                    let is_calm =
                        now > self.changed + COMPLETE_AFTER && !doubts_a_crashed_agent(agent, hosts);
                    let share = is_calm.then(|| zone_share(agent, hosts));
                    reader
                        .answers
                        .chunk_by(|a, b| a.service == b.service)
                        .try_for_each(|all| follows_preference(all, share))
                })
                .map_err(|what| (asked.host, self.report(asked.host, &what)))?;
        }
        Ok(())
    }

    fn compare_gone<'a>(
        &self,
        cluster: &str,
        mut answers: impl Iterator<Item = &'a GivenOut>,
        now: Instant,
    ) -> Result<(), String> {
        answers.try_for_each(|given| {
            let allowed = self.truth.may_give_out(&given.place(cluster), now);
            allowed.map_err(|why| format!("gives out {given}, {why}"))
        })
    }

    fn compare_serving(&self, cluster: &str, answers: &[GivenOut], now: Instant) -> Result<(), String> {
        if now <= self.changed + COMPLETE_AFTER {
            return Ok(());
        }
        for (ServedAddress { service, addr, .. }, doubt) in self.truth.serving(cluster) {
            let of_service = || answers.iter().filter(|given| given.service == *service);
            let found = of_service().filter(|given| given.addr == *addr).count();
            let others_pass = doubt && of_service().any(|given| given.addr != *addr);
            if found != 1 && !(found == 0 && others_pass) {
                return Err(format!("gives out {service} at {addr} {found} times: expected once"));
            }
        }
        Ok(())
    }

    fn report(&self, host: HostId, what: &str) -> String {
        let mut text = format!("{what}\nwhat happened:\n{}\ngiven out there:\n", self.story.join("\n"));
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
        return Err(format!("gives out {given}, but knows that its check {} is critical", failed.id));
    }
    if is_checked && checks.iter().all(|check| check.service_id.is_none()) {
        return Err(format!("gives out {given}, but does not know its checks yet"));
    }
    Ok(())
}

/// Whether the agent shows a member as silent whose agent is really down. Other hosts are then preferred, until a port check
/// shows that the host runs.
fn doubts_a_crashed_agent(agent: &Agent, hosts: &[JudgedHost<'_>]) -> bool {
    let runs = |key| hosts.iter().filter_map(|host| host.agent).any(|it| it.identity().name.key() == key);
    agent.members().any(|member| member.silence.is_some() && !runs(member.key))
}

/// The share of the hosts in the agent's zone, among those that have a zone. `None` if the agent has none. A member whose agent
/// is down counts as long as it is shown as live, and for the agent's zone: that gives the largest share.
fn zone_share(agent: &Agent, hosts: &[JudgedHost<'_>]) -> Option<f64> {
    let own = agent.identity().tags.get("zone")?;
    let running = hosts.iter().filter_map(|host| host.agent).map(Agent::identity);
    let running: Vec<_> = running.filter(|it| it.cluster == agent.identity().cluster).collect();
    let runs = |key| running.iter().any(|it| it.name.key() == key);
    let down = agent.members().filter(|it| it.status.is_live() && !runs(it.key)).map(|_| own);
    let zones: Vec<_> = running.iter().filter_map(|it| it.tags.get("zone")).chain(down).collect();
    Some(zones.iter().filter(|zone| **zone == own).count() as f64 / zones.len() as f64)
}

/// Fails if an agent prefers the wrong ones among `all` instances of a service. `calm` is the result of [`zone_share`], once
/// nothing has changed for a while.
fn follows_preference(all: &[GivenOut], calm: Option<Option<f64>>) -> Result<(), String> {
    let best = all.iter().map(|it| it.priority).min();
    let (primaries, standbys): (Vec<_>, Vec<_>) = all.iter().partition(|it| Some(it.priority) == best);
    if let Some(standby) = standbys.iter().find(|it| it.is_preferred) {
        return Err(format!("prefers the standby {standby}, although {} passes", primaries[0]));
    }
    if !primaries.iter().any(|it| it.is_preferred) {
        return Err(format!("prefers no instance, although {} passes", primaries[0]));
    }
    let Some(hosts) = calm.filter(|_| !primaries.iter().any(|it| it.is_flapping)) else { return Ok(()) };
    let instances = primaries.iter().filter(|it| it.is_in_zone).count() as f64 / primaries.len() as f64;
    let is_wrong = |it: &&GivenOut| match hosts {
        None => !it.is_preferred,
        Some(hosts) => hosts <= instances && it.is_preferred != it.is_in_zone,
    };
    primaries.into_iter().find(is_wrong).map_or(Ok(()), |it| {
        Err(format!("ranks {it} wrongly for a zone with {hosts:?} of the hosts: {it:?}"))
    })
}
