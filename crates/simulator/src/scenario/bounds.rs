//! Which values a metric can take, and so which bounds on it mean anything.
//!
//! A bound is a check only if some value of the metric meets it and another violates it. The unit limits the
//! values, and a scenario can narrow them: without standbys, the share of requests to standbys is always 0.

use super::{FigureKind, Relation, Scenario, Unit};
use crate::model::{LocalCommand, PRIORITY_KEY, ServiceDefinition};
use crate::{Action, LoadKind};
use std::collections::BTreeSet;
use std::time::Duration;

/// A relation, and the value on its right side.
pub(crate) type Bound = (Relation, f64);

/// The finite values that a metric can take.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ValueRange {
    min: f64,
    max: f64,
    is_whole: bool,
}

impl ValueRange {
    /// Does some value violate one of the bounds? Those that meet all form an interval, so the ends decide.
    fn can_violate(self, bounds: &[Bound]) -> bool {
        !(meets(self.min, bounds) && meets(self.max, bounds))
    }

    /// Does some value meet all the bounds?
    pub(crate) fn can_meet(self, bounds: &[Bound]) -> bool {
        let edges: Vec<f64> = bounds.iter().map(|(_, value)| *value).chain([self.min, self.max]).collect();
        let middles = edges.iter().flat_map(|a| edges.iter().map(|b| a.midpoint(*b)));
        let mut values = middles.flat_map(|it| if self.is_whole { [it.floor(), it.ceil()] } else { [it; 2] });
        values.any(|value| (self.min..=self.max).contains(&value) && meets(value, bounds))
    }

    /// The range as a clause for error messages.
    pub(crate) fn describe(self) -> String {
        match (self.max < f64::MAX, self.is_whole) {
            (true, _) => "it is a share from 0 to 1, so 5 % is 0.05".to_owned(),
            (false, true) => "it is a whole number from 0".to_owned(),
            (false, false) => format!("it is at least {}", self.min),
        }
    }
}

fn meets(value: f64, bounds: &[Bound]) -> bool {
    bounds.iter().all(|(relation, bound)| relation.holds(value, *bound))
}

impl FigureKind {
    /// The values that the metric can take in any scenario.
    pub(crate) fn range(&self) -> ValueRange {
        match (self.name, self.unit) {
            ("instance_load_max", _) => ValueRange { min: 1.0, max: f64::MAX, is_whole: false },
            (_, Unit::Share) => ValueRange { min: 0.0, max: 1.0, is_whole: false },
            (_, unit) => ValueRange { min: 0.0, max: f64::MAX, is_whole: unit == Unit::Count },
        }
    }

    /// Is less of it better? Only then does a plain number clearly mean a maximum.
    pub(crate) fn is_cost(&self) -> bool {
        !matches!(self.name, "members_alive_min" | "instances_given_out_min" | "requests" | "lasted_s")
    }
}

impl Scenario {
    /// Why no run of this scenario can violate these bounds on a metric; `None` if one can.
    pub(crate) fn why_always_met(&self, figure: &FigureKind, bounds: &[Bound]) -> Option<String> {
        let range = figure.range();
        if !range.can_violate(bounds) {
            return Some(range.describe());
        }
        let (max, cause) = self.ceiling(figure.name)?;
        (!ValueRange { max, ..range }.can_violate(bounds)).then_some(cause)
    }

    /// The number of hosts on which an agent starts at some time.
    pub(crate) fn agents(&self) -> usize {
        let started = self.actions().filter_map(|action| match action {
            Action::Start(host) => Some(host),
            _ => None,
        });
        started.chain(&self.settled).collect::<BTreeSet<_>>().len()
    }

    /// The largest value that a metric can take in this scenario, with the reason.
    fn ceiling(&self, name: &str) -> Option<(f64, String)> {
        let zero_if = |is_zero: bool, cause: &str| is_zero.then(|| (0.0, cause.to_owned()));
        let needs_peers = name.contains("false")
            || matches!(name, "converged_s" | "wrong_views" | "oscillations_max" | "rejoins_per_node_hour");
        match name {
            _ if needs_peers && self.agents() < 2 => zero_if(true, "fewer than two agents ever run"),
            "members_alive_min" | "members_falsely_failed" => {
                Some((self.agents() as f64, format!("only {} agents ever run", self.agents())))
            }
            "converged_s" => zero_if(
                self.timeline.iter().map(|(at, _)| *at).min().is_some_and(|first| self.calm() < first),
                "calm_from is before the first fault, load or start",
            ),
            "refused_commands" => zero_if(!self.gives_commands(), "no load or fault gives a command"),
            // The remaining metrics are missing without callers, which fails any bound.
            _ if self.callers.is_empty() => None,
            "requests_left_zone" => zero_if(!self.has_zones(), "the nodes are not in different zones"),
            "requests_to_standbys" => {
                let is_standby = |it: &ServiceDefinition| {
                    it.service.meta.get(PRIORITY_KEY).is_some_and(|priority| priority != "0")
                };
                zero_if(!self.instances().any(is_standby), "no instance has a priority above 0")
            }
            "requests_behind_caches" => {
                zero_if(self.services.iter().all(|it| it.cache.is_none()), "no program is a cache")
            }
            "requests_overloaded" => {
                zero_if(self.services.iter().all(|it| it.capacity.is_none()), "no program has a capacity")
            }
            "requests_retried" => zero_if(self.callers.iter().all(|it| it.retries == 0), "no caller retries"),
            "requests_failed_until" => {
                let end = self.lasts.max(self.calm() + self.patience());
                let last = end.saturating_sub(Duration::from_nanos(1));
                Some((last.as_secs_f64(), format!("the run ends at {end:?}")))
            }
            _ => None,
        }
    }

    fn actions(&self) -> impl Iterator<Item = &Action> {
        self.timeline.iter().map(|(_, action)| action)
    }

    /// The instances of all nodes, and those that commands register.
    fn instances(&self) -> impl Iterator<Item = &ServiceDefinition> {
        let registered = self.actions().filter_map(|action| match action {
            Action::Command(_, LocalCommand::RegisterService { definition, .. }) => Some(&**definition),
            _ => None,
        });
        self.nodes.iter().flat_map(|node| &node.services).chain(registered)
    }

    fn gives_commands(&self) -> bool {
        let is_command = |action: &Action| {
            matches!(
                action,
                Action::Load(_)
                    | Action::Command(..)
                    | Action::SetTags(..)
                    | Action::PutValue(..)
                    | Action::ForceLeave { .. }
            )
        };
        self.actions().any(is_command) || self.services.iter().any(|it| it.heartbeat.is_some())
    }

    /// Can a caller and an instance be in different zones?
    fn has_zones(&self) -> bool {
        let places = self.nodes.iter().map(|node| ["region", "zone"].map(|key| node.tags.get(key)));
        let changes_tags = |action: &Action| match action {
            Action::Load(load) => load.kind == LoadKind::Tags,
            other => matches!(other, Action::SetTags(..)),
        };
        // An instance can name a zone of its own in an extension field.
        let has_own = |it: &ServiceDefinition| !it.service.extensions.is_empty();
        places.collect::<BTreeSet<_>>().len() > 1
            || self.actions().any(changes_tags)
            || self.instances().any(has_own)
    }
}
