//! Judges that nothing comes back from the dead: an instance that an agent knows as withdrawn or failed becomes usable
//! again only on newer evidence.
//!
//! An agent may be late by any time, but it may not go back. So for each agent and instance the judge keeps the earliest
//! moment in the owner's history that explains what the agent has shown. When the agent shows the instance as healthy
//! again, the owner must have offered it at that moment or later. This needs no deadline, so no fault excuses anything.

use crate::model::{Health, Incarnation, NodeKey, NodeName, Port};
use crate::truth::{DefinedInstance, GoneReason, TrueStanding};
use crate::view::{Check, View};
use shoal_protocol::wire::frame::Epoch;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Counts the judge's looks at the truth. Several can have the same virtual time.
type Moment = u64;
/// An instance on a node, by id and port.
type InstanceAtPort = (String, Port);

/// When something held.
#[derive(Debug, Default)]
struct Periods(Vec<Range<Moment>>);

impl Periods {
    fn add(&mut self, moment: Moment) {
        match self.0.last_mut() {
            Some(last) if last.end >= moment => last.end = moment + 1,
            _ => self.0.push(moment..moment + 1),
        }
    }

    fn at_or_after(&self, moment: Moment) -> Option<&Range<Moment>> {
        self.0.iter().find(|period| period.end > moment)
    }
}

#[derive(Debug, Default)]
struct InstanceHistory {
    /// Its owner had it registered, with passing checks.
    offered: Periods,
    /// Since when its port has been closed.
    closed_since: Option<Moment>,
}

#[derive(Debug, Default)]
struct NodeHistory {
    instances: BTreeMap<InstanceAtPort, InstanceHistory>,
    /// When the node began each epoch and incarnation.
    began: BTreeMap<(Epoch, Incarnation), Moment>,
}

/// What has been true of all nodes.
#[derive(Debug, Default)]
pub struct TrueHistory {
    now: Moment,
    nodes: BTreeMap<NodeKey, NodeHistory>,
}

impl TrueHistory {
    /// Adds the next moment: the instances that are defined then, and each node's epoch and incarnation.
    pub fn record(
        &mut self,
        instances: &[DefinedInstance],
        epochs: impl Iterator<Item = (NodeKey, (Epoch, Incarnation))>,
    ) {
        self.now += 1;
        for (node, epoch) in epochs {
            self.nodes.entry(node).or_default().began.entry(epoch).or_insert(self.now);
        }
        for instance in instances {
            let node = self.nodes.entry(instance.node).or_default();
            let history =
                node.instances.entry((instance.id.clone(), instance.place.addr.port())).or_default();
            if matches!(
                instance.standing,
                TrueStanding::Serves { .. } | TrueStanding::Gone(GoneReason::Unnoticed | GoneReason::Frozen)
            ) {
                history.offered.add(self.now);
            }
            history.closed_since =
                if instance.listens { None } else { history.closed_since.or(Some(self.now)) };
        }
    }
}

/// What an agent has shown of one instance.
#[derive(Debug, Default)]
struct InstanceKnowledge {
    /// The earliest moment that the agent's knowledge can stem from.
    as_of: Moment,
    /// It is registered, and its owner's checks pass.
    is_offered: bool,
    /// A port check keeps it in use.
    is_verified: bool,
    /// When that ended during the present failure of its node.
    closed_at: Option<Moment>,
}

/// What an agent has shown of one node.
#[derive(Debug, Default)]
pub struct NodeKnowledge {
    instances: BTreeMap<InstanceAtPort, InstanceKnowledge>,
    /// The agent shows the node as failed. Only something after this epoch and incarnation is newer.
    failed_in: Option<(Epoch, Incarnation)>,
    failed_at: Moment,
    was_shown: bool,
}

impl NodeKnowledge {
    /// Whether the agent has ever shown the node.
    pub const fn was_shown(&self) -> bool {
        self.was_shown
    }

    /// Compares what `view` shows of a node with what it has shown before. `epoch` is the node's, as the agent knows it.
    pub fn follow(
        &mut self,
        view: &View,
        name: &NodeName,
        epoch: Option<(Epoch, Incarnation)>,
        history: &TrueHistory,
    ) -> Result<(), String> {
        let Some(truth) = history.nodes.get(&name.key()) else { return Ok(()) };
        let member = view.member(name.as_str()).map(|shown| &shown.member);
        self.was_shown |= member.is_some();
        let is_held = member.is_some_and(|member| member.held);
        let is_back = is_held || member.is_some_and(|member| member.status.is_live());
        let mut returned_at = 0;
        if let Some(failed_in) = self.failed_in.take_if(|_| is_back) {
            let later = truth.began.iter().filter(|(began, _)| **began > failed_in && Some(**began) <= epoch);
            returned_at = later.map(|(_, moment)| *moment).min().unwrap_or(self.failed_at);
        } else if let (false, None, Some(member)) = (is_back, self.failed_in, member) {
            self.failed_at = history.now;
            // A verdict is final for its epoch. A suspect whose address another node has taken can still refute.
            let is_replaced = member.open_ports.as_ref().is_some_and(|ports| ports.is_empty());
            // The agent may know of a later run already, and wait for its table.
            let of_shown_run = epoch.filter(|known| known.0.generation() == member.generation);
            let known = of_shown_run.unwrap_or((Epoch::first_of(member.generation), 0));
            self.failed_in = Some(if is_replaced { known } else { (known.0, Incarnation::MAX) });
        }

        let mut offered = BTreeSet::new();
        let node = view.node(name.as_str());
        for (node, instance) in node.iter().flat_map(|node| node.instances.values().map(move |it| (node, it)))
        {
            let checks = node.checks.values().chain(instance.checks.values());
            if Health::worst(checks.map(Check::health)) != Health::Passing {
                continue;
            }
            let key = (instance.record.id().to_owned(), instance.record.read().port);
            let what = || format!("{} at port {} of {name}", key.0, key.1);
            let Some(truth) = truth.instances.get(&key) else {
                return Err(format!("shows {}, which never existed", what()));
            };
            let known = self.instances.entry(key.clone()).or_default();
            known.as_of = known.as_of.max(returned_at);
            let Some(period) = truth.offered.at_or_after(known.as_of) else {
                return Err(format!(
                    "brings back {}, which has not been healthy since the agent knew better",
                    what()
                ));
            };
            known.as_of = known.as_of.max(period.start);
            known.is_offered = true;

            let is_usable = node.instance_health(instance) == Health::Passing;
            if known.is_verified && !is_usable {
                if is_held {
                    return Err(format!(
                        "drops {} because its host flaps, although its port was open",
                        what()
                    ));
                }
                known.closed_at = Some(history.now);
            }
            let closed_at = known.closed_at.take_if(|_| is_usable);
            if !is_back && closed_at.zip(truth.closed_since).is_some_and(|(shown, since)| since <= shown) {
                return Err(format!("brings back {} because of an outdated port check", what()));
            }
            known.is_verified = is_usable && !is_back;
            offered.insert(key);
        }

        for (key, known) in self.instances.iter_mut().filter(|(key, _)| !offered.contains(*key)) {
            let ended = truth.instances[key].offered.at_or_after(known.as_of).map(|period| period.end);
            let withdrawn_at = ended.filter(|end| known.is_offered && *end <= history.now);
            let as_of = withdrawn_at.unwrap_or(known.as_of).max(returned_at);
            *known = InstanceKnowledge { as_of, ..InstanceKnowledge::default() };
        }
        Ok(())
    }
}
