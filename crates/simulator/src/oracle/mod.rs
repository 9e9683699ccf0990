//! The oracle: checks invariants after every step, and knows how far the cluster is from the expected state.
//!
//! The oracle learns of changes from the events that agents report ([`Event`](crate::core::Event)) and from
//! the actions of the world. It reads only what has changed, and never acts on the world. It returns a
//! violation as a sentence; the world turns it into a failure with seed and time.

mod catalog;
mod content;
mod distribution;
mod grid;
mod hosts;
mod members;
mod metrics;
mod observe;
mod waits;
mod watch;

pub(crate) use content::EntryReader;
pub use distribution::Distribution;
pub(crate) use distribution::quantile_of;
pub use metrics::{Departure, DepartureKind, FalseFailure, Metrics, Verdict};
pub use watch::Tally;

use crate::model::{EntryKey, Generation, Instant, MemberStatus, NodeKey, NodeName};
use crate::process::HostProgram;
use crate::{HostId, Journal};
use catalog::CatalogOracle;
use hosts::HostSet;
use members::{MemberOracle, ObservedMember};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use watch::ObserverCounters;

/// The index of a node name, in order of first use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct OwnerIx(usize);

/// The state of a node, which determines what other agents should show for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NodeState {
    /// It runs on this host. All agents should show its current state.
    Live(HostId),
    /// It is paused, blocked, clogged or starved. Agents may show anything.
    Suspended,
    /// Its process was killed.
    Crashed,
    /// It left.
    Left,
    /// It does not run, but agents may show it in different ways. It was killed while leaving, its name was
    /// taken, or it failed so long ago that agents may have forgotten it.
    Uncertain,
}

/// What the world knows about an observer and a subject at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Standing {
    /// They have been able to reach each other for long enough that a failure verdict would be wrong.
    pub(crate) healthy: bool,
    /// A fault has affected the observer before.
    pub(crate) observer_faulty: bool,
    /// A fault has affected the subject before.
    pub(crate) subject_faulty: bool,
}

/// How a process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Crash,
    Left,
    /// It ended for a planned restart. Agents show it as failed if no other process follows.
    Restart,
    NameTaken,
}

/// A difference between an agent's view and the expected state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("{wrong} wrong views, the first at {observer} about {subject}: {what}")]
pub struct Difference {
    /// The node whose agent has the view.
    pub observer: NodeName,
    /// The node that the view is about.
    pub subject: NodeName,
    /// The view and the expected state.
    pub what: String,
    /// Total number of wrong views.
    pub wrong: usize,
}

struct OracleOwner {
    key: NodeKey,
    name: NodeName,
    state: NodeState,
    /// The generation of the holder's process, or of the last one.
    generation: Generation,
    generations: BTreeSet<Generation>,
    /// The host whose process holds the name.
    holder: Option<HostId>,
    /// The hosts whose processes claim the name, with their generations.
    claimants: BTreeMap<HostId, Generation>,
    /// Two live processes have claimed the name at some time.
    contested: bool,
    /// An operator declared that the node has left, so other agents may show it as left.
    forced: bool,
    departure: Option<usize>,
    /// The hosts whose agents do not show that departure yet.
    unaware: HostSet,
}

/// The oracle of one world.
pub(crate) struct Oracle {
    owners: Vec<OracleOwner>,
    by_key: BTreeMap<NodeKey, OwnerIx>,
    /// For each host, the name of its node and the start time of its current process.
    observers: Vec<(OwnerIx, Instant)>,
    members: MemberOracle,
    catalog: CatalogOracle,
    watch: ObserverCounters,
    /// The end of the run, once it is over.
    writes_until: Option<Instant>,
    pub(crate) metrics: Metrics,
    /// The log of the run, if one was requested.
    pub(crate) journal: Option<Journal>,
}

impl Oracle {
    pub(crate) const fn new() -> Self {
        Self {
            owners: Vec::new(),
            by_key: BTreeMap::new(),
            observers: Vec::new(),
            members: MemberOracle::new(),
            catalog: CatalogOracle::new(),
            watch: ObserverCounters::new(),
            writes_until: None,
            metrics: Metrics::EMPTY,
            journal: None,
        }
    }

    /// Adds a host whose processes will use `name`.
    pub(crate) fn add_host(&mut self, name: &NodeName) {
        let key = name.key();
        let owner = match self.by_key.get(&key) {
            Some(&owner) => owner,
            None => {
                let owner = OwnerIx(self.owners.len());
                self.by_key.insert(key, owner);
                self.members.add_owner();
                self.catalog.add_owner();
                self.owners.push(OracleOwner {
                    key,
                    name: name.clone(),
                    state: NodeState::Uncertain,
                    generation: Generation(0),
                    generations: BTreeSet::new(),
                    holder: None,
                    claimants: BTreeMap::new(),
                    contested: false,
                    forced: false,
                    departure: None,
                    unaware: HostSet::default(),
                });
                owner
            }
        };
        self.observers.push((owner, Instant::START));
        self.members.add_observer();
        self.catalog.add_observer();
        self.watch.add_observer();
    }

    /// Discards the measurements so far.
    pub(crate) fn reset_metrics(&mut self) {
        self.metrics = Metrics::default();
        for owner in &mut self.owners {
            owner.departure = None;
        }
    }

    /// How many members `host`'s agent shows in each state.
    pub(crate) fn tally(&self, host: HostId) -> Tally {
        self.watch.tally(host)
    }

    /// Number of views that differ from the expected state.
    pub(crate) const fn wrong(&self) -> usize {
        self.members.wrong() + self.catalog.wrong()
    }

    // ---- actions of the world

    /// A process has started.
    pub(crate) fn started(&mut self, host: HostId, agent: &HostProgram, now: Instant) -> Result<(), String> {
        let column = host.index();
        let owner = self.observers[column].0;
        self.observers[column].1 = now;
        self.members.forget(column);
        self.catalog.forget(column);
        self.watch.forget(host);
        let o = &mut self.owners[owner.0];
        o.claimants.insert(host, agent.generation());
        o.contested |= o.claimants.len() > 1;
        o.generations.insert(agent.generation());
        let holds = o.holder.is_none();
        if holds {
            o.holder = Some(host);
            o.generation = agent.generation();
            o.state = NodeState::Live(host);
            o.departure = None;
        }
        for member in agent.members() {
            let unknown = |_, _| Standing::default();
            self.member_seen(host, agent, member.key, Some(&member), now, &unknown)?;
        }
        self.input_over();
        let key = self.owners[owner.0].key;
        for entry in self.entry_keys(agent, key) {
            self.entry_seen(host, agent, key, &entry, now)?;
        }
        // A host that lost its disk has lost its own entries, also while another host holds the name.
        let mut lost = self.catalog.current_entries_of(owner, column);
        if holds {
            lost.extend(self.catalog.current_entries(owner));
        }
        for entry in lost {
            if content::shown(agent, key, &entry).is_none() {
                self.catalog.deleted(owner, &entry, column, now);
            }
        }
        if holds {
            self.update_expected_of_owner(owner);
            self.count(host, true);
        }
        Ok(())
    }

    /// These nodes have just started as one settled cluster, in which each shows the current state of all
    /// others.
    pub(crate) fn settled(&mut self, hosts: &[HostId]) {
        for host in hosts {
            let owner = self.observers[host.index()].0;
            let generation = self.owners[owner.0].generation;
            self.members.set_for_all(
                owner,
                ObservedMember { status: Some(MemberStatus::Alive), generation, held: false },
            );
            self.catalog.set_for_all(owner);
            self.watch.settled(*host, hosts.len());
        }
        self.metrics = Metrics::default();
    }

    /// A process has ended, or has lost its name.
    pub(crate) fn stopped(&mut self, host: HostId, end: End, now: Instant) {
        self.end_waits_of(host, now);
        self.count(host, false);
        self.stop_waiting_for(host);
        let owner = self.observers[host.index()].0;
        let o = &mut self.owners[owner.0];
        o.claimants.remove(&host);
        if o.holder != Some(host) {
            return;
        }
        let next = o.claimants.first_key_value().map(|(host, generation)| (*host, *generation));
        o.holder = next.map(|(host, _)| host);
        match (next, end, o.state) {
            (Some((next, generation)), ..) => {
                (o.state, o.generation) = (NodeState::Live(next), generation);
                self.count(next, true);
            }
            (None, End::Left, _) => o.state = NodeState::Left,
            (None, End::NameTaken, _) | (None, End::Crash | End::Restart, NodeState::Left) => {
                o.state = NodeState::Uncertain;
            }
            (None, End::Restart, _) => (o.state, o.departure) = (NodeState::Crashed, None),
            (
                None,
                End::Crash,
                NodeState::Live(_) | NodeState::Suspended | NodeState::Crashed | NodeState::Uncertain,
            ) => {
                o.state = NodeState::Crashed;
                self.record_departure(owner, DepartureKind::Crashed, now);
            }
        }
        self.update_expected_of_owner(owner);
        self.update_expected_of_crashed();
    }

    /// A process that had lost its name holds it again, in a new generation.
    pub(crate) fn regained_name(&mut self, host: HostId, agent: &HostProgram) {
        let owner = self.observers[host.index()].0;
        let o = &mut self.owners[owner.0];
        o.claimants.insert(host, agent.generation());
        o.generations.insert(agent.generation());
        if o.holder.is_none() {
            (o.holder, o.state, o.generation) = (Some(host), NodeState::Live(host), agent.generation());
            o.departure = None;
            self.count(host, true);
            self.update_expected_of_owner(owner);
        }
    }

    /// A process has begun to leave.
    pub(crate) fn leaving(&mut self, host: HostId, now: Instant) {
        let owner = self.observers[host.index()].0;
        self.end_waits_of(host, now);
        self.count(host, false);
        self.stop_waiting_for(host);
        if self.owners[owner.0].holder == Some(host) && self.owners[owner.0].state != NodeState::Left {
            self.owners[owner.0].state = NodeState::Left;
            self.catalog.deleted_all(owner, host.index(), now);
            self.record_departure(owner, DepartureKind::Left, now);
            self.update_expected_of_owner(owner);
        }
        self.update_expected_of_crashed();
    }

    /// A process was paused, blocked or clogged. From now on the oracle measures when other agents mark it
    /// failed, until the fault ends. It does not wait for this process to learn of other departures.
    pub(crate) fn silenced(&mut self, host: HostId, now: Instant) {
        let owner = self.observers[host.index()].0;
        self.stop_waiting_for(host);
        if self.owners[owner.0].holder == Some(host) && self.owners[owner.0].state == NodeState::Suspended {
            self.record_departure(owner, DepartureKind::Silenced, now);
        }
    }

    /// A process was paused, blocked, clogged or starved, or all of these faults have ended.
    pub(crate) fn paused(&mut self, host: HostId, paused: bool, now: Instant) {
        let owner = self.observers[host.index()].0;
        let o = &mut self.owners[owner.0];
        if o.holder != Some(host) {
            return;
        }
        match (paused, o.state) {
            (true, NodeState::Live(_)) => o.state = NodeState::Suspended,
            (false, NodeState::Suspended) => {
                o.state = NodeState::Live(host);
                self.end_silence(owner, now);
                self.owners[owner.0].departure = None;
            }
            (
                _,
                NodeState::Live(_)
                | NodeState::Suspended
                | NodeState::Crashed
                | NodeState::Left
                | NodeState::Uncertain,
            ) => return,
        }
        self.count(host, !paused);
        self.update_expected_of_owner(owner);
        self.update_expected_of_crashed();
    }

    /// The node's process with this generation has been dead for `reap_after`, so agents may forget it.
    pub(crate) fn reaped(&mut self, host: HostId, generation: Generation) {
        let owner = self.observers[host.index()].0;
        let o = &mut self.owners[owner.0];
        if o.state == NodeState::Crashed && o.generation == generation {
            o.state = NodeState::Uncertain;
            self.update_expected_of_owner(owner);
        }
    }

    /// An operator declared that a failed node has left.
    pub(crate) fn forced(&mut self, name: &NodeName, now: Instant) {
        let Some(&owner) = self.by_key.get(&name.key()) else { return };
        let o = &mut self.owners[owner.0];
        o.forced = true;
        if o.state == NodeState::Crashed {
            o.state = NodeState::Left;
            self.catalog.deleted_all(owner, usize::MAX, now);
            self.update_expected_of_owner(owner);
        }
    }

    /// Do all agents show the expected state?
    pub(crate) const fn is_settled(&self) -> bool {
        self.members.wrong() == 0 && self.catalog.wrong() == 0
    }

    /// The first difference from the expected state.
    pub(crate) fn difference(&self) -> Option<Difference> {
        let wrong = self.members.wrong() + self.catalog.wrong();
        let (owner, observer, what) = match self.members.first_wrong() {
            Some(found) => found,
            None => {
                let (owner, key, observer, what) = self.catalog.first_wrong()?;
                (owner, observer, format!("{key:?} {what}"))
            }
        };
        Some(Difference {
            observer: self.owners[self.observers[observer].0.0].name.clone(),
            subject: self.owners[owner.0].name.clone(),
            what,
            wrong,
        })
    }

    /// The status that `host`'s agent last reported for the node called `name`.
    pub(crate) fn status_of(&self, host: HostId, name: &NodeName) -> Option<MemberStatus> {
        let owner = self.by_key.get(&name.key())?;
        self.members.seen(*owner, host.index()).status
    }

    /// Compares an agent's complete tables with the changes that it reported. Without a report of a change,
    /// the agent's readers would keep an old answer.
    pub(crate) fn verify(
        &self,
        host: HostId,
        agent: &HostProgram,
        reader: &mut EntryReader,
    ) -> Result<(), String> {
        let column = host.index();
        let members: Vec<(NodeKey, ObservedMember)> =
            agent.members().map(|m| (m.key, ObservedMember::from(Some(&m)))).collect();
        let mut known_members = 0;
        for (number, owner) in self.owners.iter().enumerate() {
            let reported = self.members.seen(OwnerIx(number), column);
            let shown = find(&members, &owner.key);
            known_members += usize::from(shown.is_some());
            let shown = shown.unwrap_or_default();
            if reported != shown {
                return Err(format!("shows {} as {shown:?}, but last reported {reported:?}", owner.name));
            }
            let entries: &[_] = agent.agent().map_or(&[], |a| reader.all_shown(a, owner.key));
            let mut reported_entries = 0;
            for (key, generation, version, content) in self.catalog.shown_of(OwnerIx(number), column) {
                reported_entries += 1;
                // A new generation that wrote the same content changes nothing for readers, so the agent need
                // not report it. But readers see the version of a value.
                let shown = find(entries, key);
                let as_reported = shown.is_some_and(|(g, v, c)| {
                    (g, v) >= (generation, version)
                        && (!matches!(key, EntryKey::Other(..)) || (g, v) == (generation, version))
                        && c == content
                        && (owner.forced || self.catalog.was_written(OwnerIx(number), key, (g, v), c))
                });
                if !as_reported {
                    let reported = (generation, version);
                    return Err(format!(
                        "shows {key:?} of {} as {shown:?}, but last reported {reported:?}",
                        owner.name
                    ));
                }
            }
            if reported_entries < entries.len() {
                let reported: BTreeSet<_> =
                    self.catalog.shown_of(OwnerIx(number), column).map(|(key, ..)| key).collect();
                let unreported = entries.iter().find(|(key, _)| !reported.contains(key));
                return Err(format!("shows {unreported:?} of {}, but never reported it", owner.name));
            }
        }
        if known_members < members.len() {
            let unknown = members.iter().find(|(key, _)| !self.by_key.contains_key(key));
            return Err(format!("shows {unknown:?}, but no node has such a key"));
        }
        Ok(())
    }

    fn entry_keys(&self, agent: &HostProgram, key: NodeKey) -> Vec<EntryKey> {
        agent.entry_keys(key).collect()
    }

    fn count(&mut self, host: HostId, counted: bool) {
        self.members.count(host.index(), counted);
        self.catalog.count(host.index(), counted);
    }

    fn update_expected_of_owner(&mut self, owner: OwnerIx) {
        let o = &self.owners[owner.0];
        self.members.update_expected(owner, o.state, o.generation);
        self.catalog.update_expected(owner, o.state);
    }

    /// Updates the expected state of crashed nodes. It depends on the newest version that any remaining agent
    /// knows, and an agent that knew a newer one may have ended.
    fn update_expected_of_crashed(&mut self) {
        for number in 0..self.owners.len() {
            if self.owners[number].state == NodeState::Crashed {
                self.update_expected_of_owner(OwnerIx(number));
            }
        }
    }

    /// Stops waiting for this agent to learn of earlier departures.
    fn stop_waiting_for(&mut self, host: HostId) {
        for owner in &mut self.owners {
            if let Some(number) = owner.departure
                && owner.unaware.remove(host)
            {
                self.metrics.departures[number].observers -= 1;
            }
        }
    }

    fn record_departure(&mut self, owner: OwnerIx, kind: DepartureKind, now: Instant) {
        let o = &self.owners[owner.0];
        let generation = o.generation;
        let live = |seen: &ObservedMember| {
            seen.generation == generation && seen.status.is_some_and(MemberStatus::is_live)
        };
        let can_notice =
            |column: usize| self.owners[self.observers[column].0.0].state != NodeState::Suspended;
        let watching =
            self.members.observers(owner).filter(|(column, seen)| live(seen) && can_notice(*column));
        let unaware: HostSet = watching.map(|(column, _)| HostId(column)).collect();
        let o = &mut self.owners[owner.0];
        o.departure = Some(self.metrics.departures.len());
        self.metrics.departures.push(Departure {
            node: o.name.clone(),
            kind,
            at: now,
            observers: unaware.len(),
            known_after: Distribution::default(),
        });
        o.unaware = unaware;
    }
}

/// The value of `key` in a list that is ordered by key.
fn find<K: Ord, V: Copy>(list: &[(K, V)], key: &K) -> Option<V> {
    let place = list.binary_search_by(|(other, _)| other.cmp(key)).ok()?;
    Some(list[place].1)
}
