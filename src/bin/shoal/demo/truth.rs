//! The real state of the shop, and what every agent should therefore believe.

use super::script::{Act, MaintenanceTarget};
use super::shop::{DemoHost, DemoInstance, HOSTS, listed};
use shoal::client::Health;
use shoal_protocol::model::MemberStatus;
use std::collections::{BTreeMap, BTreeSet};

/// The state of an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DemoAgentState {
    Running,
    Killed,
    Paused,
}

/// The real state of the shop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Truth {
    agents: [DemoAgentState; HOSTS],
    /// Hosts with the same number can reach each other.
    sides: [u8; HOSTS],
    drained: BTreeSet<MaintenanceTarget>,
    crashed: BTreeSet<DemoInstance>,
}

/// The subject of an agent's opinion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Thing {
    Host(DemoHost),
    Instance(DemoInstance),
}

/// An opinion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ObservedState {
    Member(MemberStatus),
    Instance(Health),
    /// An instance that must not be used, for whatever reason.
    Unusable,
}

impl ObservedState {
    /// Whether the opinion `seen` satisfies this expected one.
    pub(super) fn is_met_by(self, seen: Self) -> bool {
        match (self, seen) {
            (Self::Unusable, Self::Instance(health)) => !health.is_usable(),
            (Self::Member(MemberStatus::Failed), Self::Member(MemberStatus::Left)) => true,
            _ => self == seen,
        }
    }
}

/// Opinions by observer and subject.
pub(super) type Opinions = BTreeMap<(DemoHost, Thing), ObservedState>;

impl Truth {
    /// Everything works.
    pub(super) const fn new() -> Self {
        Self {
            agents: [DemoAgentState::Running; HOSTS],
            sides: [0; HOSTS],
            drained: BTreeSet::new(),
            crashed: BTreeSet::new(),
        }
    }

    pub(super) const fn agent(&self, host: DemoHost) -> DemoAgentState {
        self.agents[host.index()]
    }

    pub(super) fn running(&self) -> impl Iterator<Item = DemoHost> {
        DemoHost::all().filter(|host| self.agent(*host) == DemoAgentState::Running)
    }

    pub(super) const fn sides(&self) -> [u8; HOSTS] {
        self.sides
    }

    pub(super) const fn are_connected(&self, a: DemoHost, b: DemoHost) -> bool {
        self.sides[a.index()] == self.sides[b.index()]
    }

    pub(super) fn is_drained(&self, target: MaintenanceTarget) -> bool {
        self.drained.contains(&target)
    }

    pub(super) fn is_crashed(&self, instance: DemoInstance) -> bool {
        self.crashed.contains(&instance)
    }

    /// Whether the host is cut off from any other.
    pub(super) fn is_cut(&self, host: DemoHost) -> bool {
        DemoHost::all().any(|other| !self.are_connected(host, other))
    }

    /// Whether there is something to repair on a host.
    pub(super) fn is_broken(&self, host: DemoHost) -> bool {
        let has_crashed = host.instances().any(|instance| self.is_crashed(instance));
        self.agent(host) != DemoAgentState::Running || has_crashed || self.is_cut(host)
    }

    /// Whether nothing is broken. Something may be in maintenance.
    pub(super) fn is_whole(&self) -> bool {
        self.agents.iter().all(|agent| *agent == DemoAgentState::Running)
            && self.crashed.is_empty()
            && self.sides.iter().all(|side| *side == self.sides[0])
    }

    /// Applies `act`. The error says why it is impossible in the current state.
    pub(super) fn apply(&mut self, act: &Act) -> Result<(), String> {
        match act {
            Act::Kill(host) => {
                self.refuse_unless(self.agent(*host) != DemoAgentState::Killed, *host)?;
                self.agents[host.index()] = DemoAgentState::Killed;
            }
            Act::PowerOff(host) => {
                self.apply(&Act::Kill(*host))?;
                self.sides[host.index()] = 10 + host.number();
            }
            Act::Pause(host) => {
                self.refuse_unless(self.agent(*host) == DemoAgentState::Running, *host)?;
                self.agents[host.index()] = DemoAgentState::Paused;
            }
            Act::Restart(host) => self.refuse_unless(self.agent(*host) == DemoAgentState::Running, *host)?,
            Act::Unplug(host) => {
                let alone = DemoHost::all().all(|o| o == *host || !self.are_connected(o, *host));
                if alone {
                    return Err(format!("{host} is already disconnected from all other hosts"));
                }
                // A host that is alone has a side of its own.
                self.sides[host.index()] = 10 + host.number();
            }
            Act::Partition(hosts) => {
                self.sides = [0; HOSTS];
                for host in hosts {
                    self.sides[host.index()] = 1;
                }
            }
            Act::Drain(target) => {
                self.refuse_unless(self.agent(target.host()) == DemoAgentState::Running, target.host())?;
                if !self.drained.insert(*target) {
                    return Err(format!("{target} is already in maintenance"));
                }
            }
            Act::Undrain(target) => {
                self.refuse_unless(self.agent(target.host()) == DemoAgentState::Running, target.host())?;
                if !self.drained.remove(target) {
                    return Err(format!("{target} is not in maintenance"));
                }
            }
            Act::Crash(instance) => {
                let killed = self.agent(instance.host()) == DemoAgentState::Killed;
                if killed || !self.crashed.insert(*instance) {
                    return Err(format!("{instance} is not running"));
                }
            }
            Act::Heal(None) => {
                if self.is_whole() {
                    let hint =
                        if self.drained.is_empty() { "" } else { "; maintenance ends with undrain (d)" };
                    return Err(format!("nothing is broken{hint}"));
                }
                (self.agents, self.sides) = ([DemoAgentState::Running; HOSTS], [0; HOSTS]);
                self.crashed.clear();
            }
            Act::Heal(Some(host)) => {
                if !self.is_broken(*host) {
                    return Err(format!("nothing is broken on {host}"));
                }
                self.agents[host.index()] = DemoAgentState::Running;
                self.sides[host.index()] = self.main_side(*host);
                self.crashed.retain(|i| i.host() != *host);
            }
        }
        Ok(())
    }

    /// The side that most of the other hosts are on.
    fn main_side(&self, but: DemoHost) -> u8 {
        let others = || DemoHost::all().filter(|host| *host != but).map(|host| self.sides[host.index()]);
        others().max_by_key(|side| (others().filter(|s| s == side).count(), u8::MAX - side)).unwrap_or(0)
    }

    fn refuse_unless(&self, sensible: bool, host: DemoHost) -> Result<(), String> {
        if sensible {
            return Ok(());
        }
        Err(match self.agent(host) {
            DemoAgentState::Running => format!("{host}'s agent is running"),
            DemoAgentState::Killed => format!("{host} was killed: heal it first"),
            DemoAgentState::Paused => format!("{host}'s agent is paused: heal it first"),
        })
    }

    /// What the running agents should believe, as far as they can know it.
    pub(super) fn expected(&self) -> Opinions {
        let mut opinions = Opinions::new();
        for observer in self.running() {
            // An agent that hears nobody suspects its own network first, and takes half a minute to blame the others.
            let is_isolated = self.running().all(|it| it == observer || !self.are_connected(observer, it));
            for host in DemoHost::all().filter(|host| !is_isolated || self.are_connected(observer, *host)) {
                let is_reached = self.are_connected(observer, host);
                let alive = is_reached && self.agent(host) == DemoAgentState::Running;
                let status = if alive { MemberStatus::Alive } else { MemberStatus::Failed };
                opinions.insert((observer, Thing::Host(host)), ObservedState::Member(status));
                let states = host.instances().filter_map(|it| Some((it, self.expected_of(it, is_reached)?)));
                opinions
                    .extend(states.map(|(instance, state)| ((observer, Thing::Instance(instance)), state)));
            }
        }
        opinions
    }

    /// What an agent should believe of an instance. `None` if that depends on when others last checked its port.
    fn expected_of(&self, instance: DemoInstance, is_reached: bool) -> Option<ObservedState> {
        let agent = self.agent(instance.host());
        let is_drained = self.is_drained(MaintenanceTarget::Host(instance.host()))
            || self.is_drained(MaintenanceTarget::Instance(instance));
        match agent {
            DemoAgentState::Killed => Some(ObservedState::Unusable),
            _ if !is_reached => Some(ObservedState::Unusable),
            DemoAgentState::Paused if is_drained => Some(ObservedState::Unusable),
            DemoAgentState::Paused if self.is_crashed(instance) => None,
            _ if is_drained => Some(ObservedState::Instance(Health::Maintenance)),
            _ if self.is_crashed(instance) => Some(ObservedState::Instance(Health::Critical)),
            DemoAgentState::Running | DemoAgentState::Paused => {
                Some(ObservedState::Instance(Health::Passing))
            }
        }
    }

    /// The hosts on each side of the partition, if there is one.
    pub(super) fn cut(&self) -> Option<String> {
        let mut sides: BTreeMap<u8, Vec<DemoHost>> = BTreeMap::new();
        for host in DemoHost::all() {
            sides.entry(self.sides[host.index()]).or_default().push(host);
        }
        (sides.len() > 1).then(|| sides.values().map(listed).collect::<Vec<_>>().join(" | "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(name: &str) -> DemoHost {
        DemoHost::named(name).expect("is there")
    }

    fn opinion(truth: &Truth, by: &str, of: &str) -> Option<ObservedState> {
        let thing = DemoHost::named(of)
            .map(Thing::Host)
            .or_else(|| DemoInstance::named(of).map(Thing::Instance))
            .expect("is there");
        truth.expected().get(&(host(by), thing)).copied()
    }

    #[test]
    fn unusable_matches_critical_and_maintenance() {
        for health in [Health::Critical, Health::Maintenance] {
            assert!(ObservedState::Unusable.is_met_by(ObservedState::Instance(health)));
        }
        assert!(!ObservedState::Unusable.is_met_by(ObservedState::Instance(Health::Warning)));
        assert!(
            !ObservedState::Instance(Health::Critical)
                .is_met_by(ObservedState::Instance(Health::Maintenance))
        );
    }

    const FAILED: Option<ObservedState> = Some(ObservedState::Member(MemberStatus::Failed));
    const ALIVE: Option<ObservedState> = Some(ObservedState::Member(MemberStatus::Alive));
    const CRITICAL: Option<ObservedState> = Some(ObservedState::Instance(Health::Critical));

    #[test]
    fn killed_host_is_failed_and_has_no_opinions() {
        let mut truth = Truth::new();
        truth.apply(&Act::Kill(host("n3"))).expect("makes sense");
        assert_eq!(opinion(&truth, "n1", "n3"), FAILED);
        assert_eq!(opinion(&truth, "n1", "payment-2"), Some(ObservedState::Unusable));
        assert_eq!(opinion(&truth, "n3", "n1"), None);
        assert_eq!(truth.apply(&Act::Kill(host("n3"))), Err("n3 was killed: heal it first".to_owned()));
        truth.apply(&Act::Heal(Some(host("n3")))).expect("makes sense");
        assert_eq!(truth, Truth::new());
        assert!(truth.apply(&Act::Heal(None)).is_err());
    }

    #[test]
    fn each_side_of_a_partition_sees_the_other_as_failed() {
        let mut truth = Truth::new();
        truth.apply(&Act::Partition(vec![host("n4"), host("n5")])).expect("makes sense");
        assert_eq!(truth.cut().as_deref(), Some("n1, n2 and n3 | n4 and n5"));
        assert_eq!((opinion(&truth, "n1", "n4"), opinion(&truth, "n4", "n1")), (FAILED, FAILED));
        assert_eq!((opinion(&truth, "n1", "n2"), opinion(&truth, "n4", "n5")), (ALIVE, ALIVE));
        truth.apply(&Act::Unplug(host("n4"))).expect("makes sense");
        assert_eq!((opinion(&truth, "n5", "n4"), opinion(&truth, "n1", "n4")), (None, FAILED));
        // It returns to the side that most hosts are on.
        truth.apply(&Act::Heal(Some(host("n4")))).expect("makes sense");
        assert_eq!((opinion(&truth, "n4", "n1"), opinion(&truth, "n4", "n5")), (ALIVE, FAILED));
    }

    #[test]
    fn drained_instances_are_in_maintenance_and_crashed_ones_are_critical() {
        let mut truth = Truth::new();
        let cart = DemoInstance::named("cart-1").expect("is there");
        truth.apply(&Act::Drain(MaintenanceTarget::Host(host("n2")))).expect("makes sense");
        truth.apply(&Act::Crash(cart)).expect("makes sense");
        assert_eq!(opinion(&truth, "n5", "orders-1"), Some(ObservedState::Instance(Health::Maintenance)));
        assert_eq!(opinion(&truth, "n5", "cart-1"), CRITICAL);
        assert!(truth.apply(&Act::Drain(MaintenanceTarget::Host(host("n2")))).is_err());
        truth.apply(&Act::Heal(None)).expect("makes sense");
        assert_eq!(opinion(&truth, "n5", "cart-1"), Some(ObservedState::Instance(Health::Passing)));
        assert_eq!(opinion(&truth, "n5", "orders-1"), Some(ObservedState::Instance(Health::Maintenance)));
        // A paused agent accepts no commands.
        truth.apply(&Act::Pause(host("n2"))).expect("makes sense");
        assert!(truth.apply(&Act::Undrain(MaintenanceTarget::Host(host("n2")))).is_err());
    }
}
