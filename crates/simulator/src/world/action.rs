//! The actions of a scenario's timeline, as values.

use super::{HostileKind, World};
use crate::model::{LocalCommand, NodeName, ValueKey};
use crate::{Conditions, HostId, Impairment, Links, Load};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;

/// An action on the world. An action that does not apply, such as starting an agent that runs already, has no
/// effect.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Starts an agent from the host's disk.
    Start(HostId),
    /// Kills the agent.
    Crash(HostId),
    /// Kills the agent and powers off its machine.
    PowerOff(HostId),
    /// Erases the host's disk. Has no effect while an agent runs.
    LoseDisk(HostId),
    /// Copies one host's disk to another, as cloning a machine does. Has no effect while an agent runs on the
    /// target.
    CloneDisk {
        /// The host whose disk is copied.
        from: HostId,
        /// The host that gets the copy.
        to: HostId,
    },
    /// Stops the process, like SIGSTOP.
    Pause(HostId),
    /// Resumes a paused process.
    Resume(HostId),
    /// Blocks the process at its next send, and holds back all datagrams that arrive. This is the anomaly of
    /// the Lifeguard paper.
    Block(HostId),
    /// Unblocks the process. The waiting datagrams are sent and handled, in order.
    Unblock(HostId),
    /// Blocks the socket in both directions. The process keeps running and its timers fire.
    Clog(HostId),
    /// Unblocks the socket. The waiting datagrams are sent and handled, in order.
    Unclog(HostId),
    /// Limits the host's processes to a share of a core. They run in random slices and stand still in
    /// between.
    Starve {
        /// The host.
        host: HostId,
        /// Share of a core, above 0 and below 1.
        share: f64,
        /// Mean length of a slice.
        slice: Duration,
    },
    /// Gives a starved host a whole core again.
    Feed(HostId),
    /// Makes each datagram cost the host's processes this much time; zero ends it.
    SlowCpu(HostId, Duration),
    /// Ends the agent for a planned restart, which it announces.
    EndForRestart(HostId),
    /// Makes the node leave.
    Leave(HostId),
    /// An operator declares that a failed node has left.
    ForceLeave {
        /// The host whose operator gives the command.
        at: HostId,
        /// The failed node.
        name: NodeName,
        /// That agent also forgets the node.
        prune: bool,
    },
    /// Gives the host another address. Has no effect while an agent runs.
    Readdress(HostId),
    /// Steps the host's wall clock by this many milliseconds.
    StepClock(HostId, i64),
    /// Impairs links, under a label.
    Impair {
        /// Identifies the impairment for [`Action::Lift`].
        label: String,
        /// The affected links.
        links: Links,
        /// What happens to datagrams on them.
        impairment: Impairment,
    },
    /// Ends the impairment with this label.
    Lift(String),
    /// Ends all impairments of links.
    Heal,
    /// Changes the conditions of the whole network.
    SetConditions(Conditions),
    /// Ends programs of the host. Its agent goes on.
    EndPrograms {
        /// The host.
        host: HostId,
        /// The service whose instances they are; `None` for all programs.
        service: Option<String>,
    },
    /// Starts programs of the host that have ended.
    StartPrograms {
        /// The host.
        host: HostId,
        /// The service whose instances they are; `None` for all programs.
        service: Option<String>,
    },
    /// Makes programs report to their checks that they fail, although they serve; or ends that.
    FailChecks {
        /// The host.
        host: HostId,
        /// The service whose instances they are; `None` for all programs.
        service: Option<String>,
        /// Whether they report failures from now on.
        failing: bool,
    },
    /// Gives a command as the host's operator.
    Command(HostId, LocalCommand),
    /// Changes the node's tags.
    SetTags(HostId, BTreeMap<String, String>),
    /// Publishes a value of the node, or deletes it with `None`.
    PutValue(HostId, ValueKey, Option<Bytes>),
    /// Starts a load.
    Load(Load),
    /// Sends hostile datagrams from outside the cluster.
    Hostile {
        /// The host under attack.
        target: HostId,
        /// The kind of datagrams.
        kind: HostileKind,
        /// Mean time between two datagrams.
        every: Duration,
        /// How long the attack lasts.
        lasts: Duration,
    },
}

impl Action {
    /// Is the action a fault? Starting an agent, ending a fault and giving a command are not.
    pub const fn is_fault(&self) -> bool {
        match self {
            Self::Crash(_)
            | Self::PowerOff(_)
            | Self::LoseDisk(_)
            | Self::CloneDisk { .. }
            | Self::Pause(_)
            | Self::Block(_)
            | Self::Clog(_)
            | Self::Starve { .. }
            | Self::EndForRestart(_)
            | Self::Leave(_)
            | Self::Readdress(_)
            | Self::StepClock(..)
            | Self::Impair { .. }
            | Self::EndPrograms { .. }
            | Self::Hostile { .. } => true,
            Self::FailChecks { failing, .. } => *failing,
            Self::SlowCpu(_, cost) => !cost.is_zero(),
            Self::Start(_)
            | Self::Resume(_)
            | Self::Unblock(_)
            | Self::Unclog(_)
            | Self::Feed(_)
            | Self::ForceLeave { .. }
            | Self::Lift(_)
            | Self::Heal
            | Self::SetConditions(_)
            | Self::StartPrograms { .. }
            | Self::Command(..)
            | Self::SetTags(..)
            | Self::PutValue(..)
            | Self::Load(_) => false,
        }
    }
}

impl World {
    /// Performs `action` now.
    pub fn act(&mut self, action: &Action) {
        let now = self.now();
        self.engine.trace.record_act(now, action);
        if self.oracle.journal.is_some() || self.judge.is_some() {
            let what = self.describe(action);
            self.tell(&what);
            self.log_action(what);
        }
        let refused = match action {
            Action::Start(host) => {
                self.start(*host);
                false
            }
            Action::Crash(host) => {
                self.crash(*host);
                false
            }
            Action::PowerOff(host) => {
                self.power_off(*host);
                false
            }
            Action::LoseDisk(host) => {
                if self.agent(*host).is_none() {
                    self.lose_disk(*host);
                }
                false
            }
            Action::CloneDisk { from, to } => {
                if self.agent(*to).is_none() {
                    self.clone_disk(*from, *to);
                }
                false
            }
            Action::Pause(host) => {
                self.pause(*host);
                false
            }
            Action::Resume(host) => {
                self.resume(*host);
                false
            }
            Action::Block(host) => {
                self.block(*host);
                false
            }
            Action::Unblock(host) => {
                self.unblock(*host);
                false
            }
            Action::Clog(host) => {
                self.clog(*host);
                false
            }
            Action::Unclog(host) => {
                self.unclog(*host);
                false
            }
            Action::Starve { host, share, slice } => {
                self.starve(*host, *share, *slice);
                false
            }
            Action::Feed(host) => {
                self.feed(*host);
                false
            }
            Action::SlowCpu(host, cost) => {
                self.slow_cpu(*host, *cost);
                false
            }
            Action::EndForRestart(host) => {
                self.end_for_restart(*host);
                false
            }
            Action::Leave(host) => {
                self.leave(*host);
                false
            }
            Action::ForceLeave { at, name, prune } => self.force_leave(*at, name, *prune).is_err(),
            Action::Readdress(host) => {
                if self.agent(*host).is_none() {
                    self.readdress(*host);
                }
                false
            }
            Action::StepClock(host, by_ms) => {
                self.step_clock(*host, *by_ms);
                false
            }
            Action::Impair { label, links, impairment } => {
                let id = self.impair(links, *impairment);
                if let Some(former) = self.labels.insert(label.clone(), id) {
                    self.lift(former);
                }
                false
            }
            Action::Lift(label) => {
                if let Some(id) = self.labels.remove(label) {
                    self.lift(id);
                }
                false
            }
            Action::Heal => {
                self.heal();
                false
            }
            Action::SetConditions(conditions) => {
                self.set_conditions(conditions.clone());
                false
            }
            Action::EndPrograms { host, service } => {
                self.end_programs(*host, service.as_deref());
                false
            }
            Action::StartPrograms { host, service } => {
                self.start_programs(*host, service.as_deref());
                false
            }
            Action::FailChecks { host, service, failing } => {
                self.fail_checks(*host, service.as_deref(), *failing);
                false
            }
            Action::Command(host, command) => self.command(*host, command).is_err(),
            Action::SetTags(host, tags) => self.set_tags(*host, tags.clone()).is_err(),
            Action::PutValue(host, key, value) => self.put_value(*host, key, value.clone()).is_err(),
            Action::Load(load) => {
                self.load(load.clone());
                false
            }
            Action::Hostile { target, kind, every, lasts } => {
                self.hostile(*target, *kind, *every, *lasts);
                false
            }
        };
        self.refused_commands += u64::from(refused);
    }
}
