//! Tells the judge what is true in the world.

use super::{PlannedEvent, World};
use crate::HostId;
use crate::calls::Agents as _;
use crate::judge::{JudgedHost, LOOK_EVERY, RecentFaults};
use crate::node::ProcessStage;
use crate::truth::{DefinedInstance, DoubtReason, GoneReason, InstanceState, ServedAddress};
use std::net::SocketAddr;
use std::time::Duration;

/// A network with a longer mean latency counts as a fault, because the judge's deadlines are for a LAN.
const LATENCY_MAX: Duration = Duration::from_millis(10);

impl World {
    /// From now on, the run ends when an agent returns an instance that is gone, or excludes one that serves. The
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
            key: self.name_of(host).key(),
            addr: self.addr(host),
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
        let undefined = |place: &ServedAddress, host, before| self.undefined(place, host, before);
        judge.learn(self.hosts().flat_map(|host| self.defined(host)).collect(), undefined, now);
        self.note_faults(&mut judge.faults);
        let verdict = judge.compare(&asked, all, now);
        self.judge = Some(judge);
        if let Err((host, what)) = verdict {
            self.violated(host, &what);
        }
    }

    fn note_faults(&self, faults: &mut RecentFaults) {
        let (network, conditions) = (&self.engine.network, self.engine.network.conditions());
        let is_lossy =
            conditions.loss > 0.0 || conditions.reorder > 0.0 || conditions.latency.mean() > LATENCY_MAX;
        // Of two agents with one name, one serves only its own host.
        let has_twin =
            |host| self.hosts().any(|other| other != host && self.name_of(other) == self.name_of(host));
        let hindered: Vec<_> =
            self.hosts().filter(|host| self.engine.host(*host).is_hindered() || has_twin(*host)).collect();
        faults.unchecked.retain(|host| self.agent(*host).is_none());
        faults.unheard.retain(|host| self.has_left(*host));
        if hindered.is_empty() && network.is_whole() && !is_lossy {
            return;
        }
        let are_separated = |&(a, b): &(HostId, HostId)| {
            hindered.contains(&a) || hindered.contains(&b) || network.is_impaired(a, b)
        };
        let pairs = || self.hosts().flat_map(|a| self.hosts().map(move |b| (a, b)));
        faults.note(pairs().filter(are_separated), self.now());
        let disturbed = pairs().filter(|pair| is_lossy || are_separated(pair)).map(|(_, host)| host);
        let is_cut_off =
            |host: &HostId| self.hosts().all(|other| other == *host || are_separated(&(other, *host)));
        let leaving = self.hosts().filter(|host| self.node(*host).stage == ProcessStage::Leaving);
        faults.unheard.extend(leaving.filter(is_cut_off));
        faults.unchecked.extend(disturbed.filter(|host| self.agent(*host).is_none()));
    }

    fn has_left(&self, host: HostId) -> bool {
        let node = self.node(host);
        node.stage == ProcessStage::Leaving || node.stage == ProcessStage::Down && node.left_in == node.runs
    }

    /// How an instance stands that a host no longer defines at this place. A host can lose its disk or its address while
    /// its agent is down, and then nobody announces that.
    fn undefined(&self, place: &ServedAddress, host: HostId, before: InstanceState) -> InstanceState {
        let node = self.node(host);
        let was_announced =
            matches!(before, InstanceState::Gone(GoneReason::Withdrawn | GoneReason::Replaced));
        if node.changes_cluster {
            InstanceState::Gone(GoneReason::Replaced)
        } else if was_announced || self.agent(host).is_some() || self.has_left(host) {
            InstanceState::Gone(GoneReason::Withdrawn)
        } else if self.addr(host).ip() == place.addr.ip()
            && node.programs.listening_since(place.addr.port()).is_some()
        {
            InstanceState::Serves { doubt: Some(DoubtReason::Unchecked) }
        } else {
            InstanceState::Gone(GoneReason::Unnoticed)
        }
    }

    /// How the instances stand that are defined on a host.
    fn defined(&self, host: HostId) -> Vec<DefinedInstance> {
        let (node, addr) = (self.node(host), self.addr(host));
        let of_host = if self.engine.host_at(addr) != Some(host) || node.changes_cluster {
            Some(GoneReason::Replaced)
        } else if !node.programs.has_power() {
            Some(GoneReason::Silent)
        } else {
            self.has_left(host).then_some(GoneReason::Withdrawn)
        };
        let standing = |port, is_healthy: bool, flaps| match of_host {
            Some(gone) => InstanceState::Gone(gone),
            None if !is_healthy => InstanceState::Gone(GoneReason::Withdrawn),
            None if node.programs.listening_since(port).is_none() => {
                InstanceState::Gone(GoneReason::Unnoticed)
            }
            None if flaps => InstanceState::Serves { doubt: Some(DoubtReason::Flaps) },
            None => {
                let is_unchecked = port == 0 && self.agent(host).is_none();
                InstanceState::Serves { doubt: is_unchecked.then_some(DoubtReason::Unchecked) }
            }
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
