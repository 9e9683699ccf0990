//! Handles the events that agents report. Each event updates the tables of views, and is checked against the
//! invariants and measured.

use super::catalog::is_measured;
use super::members::ObservedMember;
use super::{FalseFailure, NodeState, Oracle, OwnerIx, Standing, Verdict, content};
use crate::HostId;
use crate::core::Event;
use crate::model::{Entry, EntryKey, Instant, Member, MemberStatus, NodeKey};
use crate::process::HostProgram;

impl Oracle {
    /// Handles an event of an agent. `standing` describes the faults that affect an observer and a subject.
    pub(crate) fn observe(
        &mut self,
        host: HostId,
        agent: &HostProgram,
        event: &Event,
        now: Instant,
        standing: &dyn Fn(HostId, HostId) -> Standing,
    ) -> Result<(), String> {
        match event {
            Event::MemberChanged(key) | Event::MemberRemoved(key) => {
                self.follow_generation(host, agent, now)?;
                self.member_seen(host, agent, *key, agent.member(*key).as_ref(), now, standing)
            }
            Event::EntryChanged(owner, key) => self.entry_seen(host, agent, *owner, key, now),
            Event::GenerationRaised(_) => self.follow_generation(host, agent, now),
            Event::LocalChanged
            | Event::KeyringChanged
            | Event::KeyMissing(_)
            | Event::UserEventHeard(_)
            | Event::CheckDue { .. }
            | Event::PortCheckDue(_)
            | Event::CheckEnded(_)
            | Event::Examined(_)
            | Event::FailureAwaited { .. }
            | Event::Joined { .. }
            | Event::JoinRetried { .. }
            | Event::NameTaken { .. }
            | Event::Left { .. } => Ok(()),
        }
    }

    /// Checks whether the agent has raised its own generation. If so, it has written all its entries again.
    fn follow_generation(&mut self, host: HostId, agent: &HostProgram, now: Instant) -> Result<(), String> {
        let owner = self.observers[host.index()].0;
        let o = &mut self.owners[owner.0];
        let generation = agent.generation();
        if !o.generations.insert(generation) {
            return Ok(());
        }
        if let Some(claimed) = o.claimants.get_mut(&host) {
            *claimed = generation;
        }
        if o.holder == Some(host) {
            o.generation = generation;
        }
        let key = o.key;
        for entry in self.entry_keys(agent, key) {
            self.entry_seen(host, agent, key, &entry, now)?;
        }
        self.update_expected_of_owner(owner);
        Ok(())
    }

    pub(super) fn member_seen(
        &mut self,
        host: HostId,
        agent: &HostProgram,
        key: NodeKey,
        member: Option<&Member>,
        now: Instant,
        standing: &dyn Fn(HostId, HostId) -> Standing,
    ) -> Result<(), String> {
        let Some(&owner) = self.by_key.get(&key) else {
            return Err(format!("shows a member {key:?} that never existed"));
        };
        let column = host.index();
        let (before, seen) = (self.members.seen(owner, column), ObservedMember::from(member));
        let o = &self.owners[owner.0];
        if seen.status.is_some() && !o.generations.contains(&seen.generation) {
            return Err(format!("shows generation {} of {}, which never existed", seen.generation.0, o.name));
        }
        if before.status.is_some()
            && seen.status.is_some()
            && seen.generation < before.generation
            && !o.contested
        {
            return Err(format!(
                "went back from generation {} of {} to {}",
                before.generation.0, o.name, seen.generation.0
            ));
        }
        self.members.set_seen(owner, column, seen);
        if before == seen {
            return Ok(());
        }
        if before.status != seen.status {
            self.metrics.status_changes += 1;
            self.watch.moved(host, before.status, seen.status);
            if let Some(journal) = &mut self.journal {
                let (observer, subject) = (self.observers[column].0, owner);
                let name = |owner: OwnerIx| &self.owners[owner.0].name;
                journal.status(now, name(observer), name(subject), before.status, seen.status);
            }
        }
        let current = seen.generation == o.generation;
        let own = key == agent.key();
        if current && !own {
            self.record_verdicts(host, owner, before, seen, now, standing);
        }
        let o = &self.owners[owner.0];
        match (seen.status, o.state) {
            (Some(MemberStatus::Left), NodeState::Live(_))
                if current && !own && !o.contested && !o.forced =>
            {
                return Err(format!("shows {} as left, although it did not leave", o.name));
            }
            (Some(MemberStatus::Failed), NodeState::Crashed | NodeState::Suspended) if current => {
                self.record_detection(host, owner, now);
            }
            (None | Some(MemberStatus::Left), NodeState::Left)
                if before.status.is_some_and(MemberStatus::is_live) =>
            {
                self.record_detection(host, owner, now);
            }
            _ => {}
        }
        let o = &self.owners[owner.0];
        if o.state == NodeState::Crashed && current && before.generation != seen.generation {
            self.members.update_expected(owner, o.state, o.generation);
        }
        Ok(())
    }

    /// Records failure verdicts about a process that exists, and later changes back to live.
    fn record_verdicts(
        &mut self,
        observer: HostId,
        owner: OwnerIx,
        before: ObservedMember,
        seen: ObservedMember,
        now: Instant,
        standing: &dyn Fn(HostId, HostId) -> Standing,
    ) {
        let o = &self.owners[owner.0];
        let (NodeState::Live(_) | NodeState::Suspended, Some(subject)) = (o.state, o.holder) else { return };
        let failed = |seen: ObservedMember| seen.status == Some(MemberStatus::Failed);
        if failed(seen) {
            let Standing { healthy, observer_faulty, subject_faulty } = standing(observer, subject);
            if healthy && o.state != NodeState::Suspended {
                self.metrics.false_failures.push(FalseFailure { at: now, observer, subject });
            }
            if !failed(before) {
                let excused = !healthy;
                self.metrics.verdicts.push(Verdict {
                    at: now,
                    observer,
                    subject,
                    observer_faulty,
                    subject_faulty,
                    excused,
                });
            }
        }
        if failed(before)
            && before.generation == seen.generation
            && seen.status.is_some_and(MemberStatus::is_live)
        {
            *self.metrics.oscillations.entry((observer, subject)).or_default() += 1;
        }
    }

    /// The agent shows the departure of `owner` for the first time.
    fn record_detection(&mut self, host: HostId, owner: OwnerIx, now: Instant) {
        let o = &mut self.owners[owner.0];
        if let Some(number) = o.departure
            && o.unaware.remove(host)
        {
            let departure = &mut self.metrics.departures[number];
            departure.known_after.add(now.since(departure.at));
        }
    }

    /// The agent has reported all changes from one input. Its readers now see the result.
    pub(crate) fn input_over(&mut self) {
        let Some(shown) = self.watch.input_over() else { return };
        if shown.changed {
            *self.metrics.batches.entry(shown.host).or_default() += 1;
        }
        self.metrics.sizes_seen.extend(shown.live);
    }

    pub(super) fn entry_seen(
        &mut self,
        host: HostId,
        agent: &HostProgram,
        owner_key: NodeKey,
        key: &EntryKey,
        now: Instant,
    ) -> Result<(), String> {
        let Some(&owner) = self.by_key.get(&owner_key) else {
            return Err(format!("shows {key:?} of {owner_key:?}, which never existed"));
        };
        let column = host.index();
        let own = owner == self.observers[column].0;
        let arrival = match content::shown(agent, owner_key, key) {
            Some((generation, version, content)) => {
                let mut left = false;
                if *key == EntryKey::Node
                    && let Some((_, _, Entry::Node(record))) = agent.entry(owner_key, key)
                {
                    left = record.left;
                    if record.name.key() != owner_key {
                        return Err(format!(
                            "shows the record of {} under the key of another node",
                            record.name
                        ));
                    }
                }
                if own {
                    self.catalog.written(owner, key, column, (generation, version), content, now)?;
                    if left {
                        self.catalog.deleted_all(owner, column, now);
                    }
                }
                let o = &self.owners[owner.0];
                let arrival =
                    self.catalog.shown(owner, key, column, (generation, version), content, !o.contested);
                match arrival {
                    Err(what) if !o.forced => return Err(format!("{key:?} of {}: {what}", o.name)),
                    Err(_) => None,
                    Ok(arrival) => arrival,
                }
            }
            None => {
                if own {
                    self.catalog.deleted(owner, key, column, now);
                }
                self.catalog.absent(owner, key, column)
            }
        };
        let state = self.owners[owner.0].state;
        if own || (state == NodeState::Crashed && self.catalog.is_wrong(owner, key, column)) {
            self.catalog.update_expected_of(owner, key, state);
        }
        if let Some(arrival) = arrival.filter(|_| is_measured(key)) {
            self.record_arrival(owner, column, &arrival, now);
        }
        Ok(())
    }
}
