//! Tells the judge what is true in the world.

use super::{PlannedEvent, World};
use crate::HostId;
use crate::calls::Agents as _;
use crate::judge::{JudgedHost, LOOK_EVERY};
use crate::node::ProcessStage;
use crate::truth::{DefinedInstance, GoneReason, InstanceState, ServedAddress};
use std::net::SocketAddr;

impl World {
    /// From now on, the run ends when an agent gives out an instance that is gone, or keeps one back that serves. The
    /// table in `docs/internals/simulation-tests.md` has the limits.
    ///
    /// Call it before anything is registered: the judge takes what it finds for new.
    pub fn judge_answers(&mut self) {
        self.judge = Some(Box::default());
        self.plan(self.now(), PlannedEvent::Judge);
    }

    /// Adds a line to the story that a verdict of the judge prints.
    pub fn tell(&mut self, what: &str) {
        let now = self.now();
        if let Some(judge) = &mut self.judge {
            judge.tell(what, now);
        }
    }

    /// Reads all answers, and schedules the next time.
    pub(super) fn judge_all(&mut self) {
        self.judge(true);
        self.plan(self.now() + LOOK_EVERY, PlannedEvent::Judge);
    }

    /// Reads the answers that may have changed.
    pub(super) fn judge_changed(&mut self) {
        if self.judge.as_ref().is_some_and(|judge| judge.is_due()) {
            self.judge(false);
        }
    }

    fn judge(&mut self, all: bool) {
        let Some(mut judge) = self.judge.take() else { return };
        let now = self.now();
        let asked = self.hosts().map(|host| JudgedHost {
            host,
            cluster: &self.node(host).spec.cluster,
            run: self.node(host).runs,
            withdraw_max: self.withdraw_max(host),
            agent: self.answering(host),
        });
        let asked: Vec<JudgedHost<'_>> = asked.collect();
        if !judge.read(&asked, all, now) && !all {
            self.judge = Some(judge);
            return;
        }
        let undefined = |host| {
            InstanceState::Gone(if self.node(host).changes_cluster {
                GoneReason::Replaced
            } else {
                GoneReason::Withdrawn
            })
        };
        judge.learn(self.hosts().flat_map(|host| self.defined(host)).collect(), undefined, now);
        let is_hindered = self.hosts().any(|host| self.engine.host(host).is_hindered());
        if is_hindered || !self.engine.network.is_whole() {
            judge.suspend(now);
        }
        let verdict = judge.compare(&asked, all, now);
        self.judge = Some(judge);
        if let Err((host, what)) = verdict {
            self.violated(host, &what);
        }
    }

    /// How the instances stand that are defined on a host.
    fn defined(&self, host: HostId) -> Vec<DefinedInstance> {
        let (node, addr) = (self.node(host), self.addr(host));
        let has_left = node.stage == ProcessStage::Leaving
            || node.stage == ProcessStage::Down && node.left_in == node.runs;
        let of_host = if self.engine.host_at(addr) != Some(host) || node.changes_cluster {
            Some(GoneReason::Replaced)
        } else if !node.programs.has_power() {
            Some(GoneReason::Silent)
        } else {
            has_left.then_some(GoneReason::Withdrawn)
        };
        let standing = |port, is_healthy: bool, flaps| match of_host {
            Some(gone) => InstanceState::Gone(gone),
            None if !is_healthy => InstanceState::Gone(GoneReason::Withdrawn),
            None if node.programs.listening_since(port).is_none() => {
                InstanceState::Gone(GoneReason::Unnoticed)
            }
            None => InstanceState::Serves { doubt: flaps || port == 0 && self.agent(host).is_none() },
        };
        let defined = node.reference.health(self.now()).map(|(service, health)| DefinedInstance {
            place: ServedAddress {
                cluster: node.spec.cluster.clone(),
                service: service.name.as_str().to_owned(),
                addr: SocketAddr::new(service.address.parse().unwrap_or(addr.ip()), service.port),
            },
            host,
            standing: standing(service.port, health.passes, health.flaps),
            is_checked: health.is_checked,
        });
        defined.collect()
    }
}
