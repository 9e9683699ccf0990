//! Records which scheduled actions took effect.
//!
//! An action that does not apply, such as the crash of an agent that is down, is silently ignored. A scenario
//! asks here whether the faults and loads that it describes really happened.

use super::{PlannedEvent, World};
use crate::model::Instant;
use crate::node::ProcessStage;
use crate::{Action, HostId, Links};
use std::collections::BTreeMap;

/// What became of a scheduled action, from the least effect to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ActionOutcome {
    /// The run ended before the action was due, or at that moment.
    TooLate,
    /// It found nothing to act on.
    Ignored,
    /// Agents refused all its commands.
    Refused,
    Applied,
}

/// Identifies a scheduled action.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ActionId(u64);

/// The scheduled actions that were due, by the number of their plan.
#[derive(Default)]
pub(super) struct ActionLog {
    outcomes: BTreeMap<u64, (Instant, ActionOutcome)>,
    /// The number of the load that an action started.
    loads: BTreeMap<u64, usize>,
}

impl World {
    /// Like [`Self::at`], for an action whose [outcome](Self::outcome_of) matters.
    pub(crate) fn schedule(&mut self, at: Instant, action: Action) -> ActionId {
        self.at(at, action);
        debug_assert!(matches!(self.plans.get(&self.planned), Some(PlannedEvent::Act(_))));
        ActionId(self.planned)
    }

    /// What has become of an action so far.
    pub(crate) fn outcome_of(&self, ActionId(plan): ActionId) -> ActionOutcome {
        match (self.actions.outcomes.get(&plan), self.actions.loads.get(&plan)) {
            (Some((at, _)), Some(load)) if *at < self.now() => self.loads[*load].outcome,
            (Some((at, outcome)), None) if *at < self.now() => *outcome,
            _ => ActionOutcome::TooLate,
        }
    }

    /// Has an agent ever run on this host?
    pub(crate) fn has_run(&self, host: HostId) -> bool {
        self.node(host).runs > 0
    }

    /// Performs a scheduled action, and records its outcome.
    pub(super) fn perform(&mut self, plan: u64, action: &Action) {
        let (applies, refused) = (self.applies(action), self.refused_commands);
        if matches!(action, Action::Load(_)) {
            self.actions.loads.insert(plan, self.loads.len());
        }
        self.act(action);
        let outcome = match applies {
            false => ActionOutcome::Ignored,
            true if self.refused_commands > refused => ActionOutcome::Refused,
            true => ActionOutcome::Applied,
        };
        self.actions.outcomes.insert(plan, (self.now(), outcome));
    }

    fn applies(&self, action: &Action) -> bool {
        let runs = |host: &HostId| self.node(*host).stage == ProcessStage::Running;
        match action {
            Action::Start(host) => !runs(host),
            Action::Crash(host) => self.program(*host).is_some(),
            Action::PowerOff(host) => self.node(*host).programs.has_power(),
            Action::LoseDisk(host) | Action::Readdress(host) | Action::CloneDisk { to: host, .. } => {
                self.agent(*host).is_none()
            }
            Action::Pause(host) => runs(host) && !self.is_paused(*host),
            Action::Block(host) => runs(host) && !self.is_blocked(*host),
            Action::Clog(host) => runs(host) && !self.is_clogged(*host),
            Action::Resume(host) => self.is_paused(*host),
            Action::Leave(host) | Action::EndForRestart(host) => {
                (runs(host) || self.is_displaced(*host)) && !self.engine.host(*host).is_frozen()
            }
            Action::EndPrograms { host, service } => {
                let listens = |port| self.node(*host).programs.listening_since(port).is_some();
                self.ports(*host, service.as_deref()).into_iter().any(listens)
            }
            Action::FailChecks { host, service, .. } => {
                let reports = |port| self.heartbeats.iter().any(|beats| beats.include(*host, port));
                self.ports(*host, service.as_deref()).into_iter().any(reports)
            }
            _ => action.why_inert(self.nodes.len()).is_none(),
        }
    }
}

impl Action {
    /// What the action lacks to have any effect in a world of this many hosts, whatever their state.
    pub(crate) fn why_inert(&self, hosts: usize) -> Option<&'static str> {
        match self {
            Self::Impair { impairment, .. } if impairment.loss <= 0.0 && impairment.delay.is_zero() => {
                Some("a loss or delay of more than zero")
            }
            Self::Impair { links, .. } if !has_link(links, hosts) => Some("nodes on both sides of a link"),
            Self::Starve { share, .. } if *share >= 1.0 => Some("a share of less than a whole core"),
            Self::SlowCpu(_, cost) if cost.is_zero() => Some("a cost of more than zero"),
            Self::Hostile { lasts, .. } if lasts.is_zero() => Some("an attack that lasts more than zero"),
            _ => None,
        }
    }
}

fn has_link(links: &Links, hosts: usize) -> bool {
    match links {
        Links::Between(groups) => groups.iter().any(|group| (1..hosts).contains(&group.len())),
        Links::OneWay(from, to) => from.iter().any(|from| to.iter().any(|to| from != to)),
        Links::Into(ends) | Links::OutOf(ends) => !ends.is_empty() && hosts > 1,
    }
}
