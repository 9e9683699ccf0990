//! Shows what follows for instances when the agent of their node fails, restarts or returns.

use super::ViewBuilder;
use super::withdrawal_limit::{LastResorts, WithdrawalLimit};
use crate::model::{
    CheckStatus, InstanceCause, Member, MemberStatus, OnAgentFailure, OpenPorts, Port, PortToCheck,
    PortTrouble, PortTroubles, Silence,
};
use crate::view::log::ChangeKind;
use crate::view::lookup::evidence::Substitutes;
use crate::view::table::{Check, Folded, Instance, Node, Substitute, fold};
use std::collections::BTreeMap;
use std::sync::Arc;

const FLAPPING_OUTPUT: &str =
    "Agent alive again, but it keeps failing; a last resort until it has been alive for a while";
const HUNG_OUTPUT: &str =
    "Agent not reachable; kept as a last resort, because its server shows no sign of life";
const KEPT_OUTPUT: &str =
    "Agent not reachable; kept as a last resort, because the agents of too many instances failed";

/// What matters of a member for its instances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::view) struct AgentState {
    pub(super) status: MemberStatus,
    pub(super) flapping: bool,
    pub(in crate::view) silence: Option<Silence>,
    restarting: bool,
    /// The agent is alive again, but keeps failing.
    pub(in crate::view) is_quarantined: bool,
    pub(in crate::view) open_ports: Option<Arc<OpenPorts>>,
    pub(in crate::view) troubles: Option<Arc<PortTroubles>>,
}

impl AgentState {
    pub(super) fn of(member: &Member, troubles: Option<Arc<PortTroubles>>) -> Self {
        Self {
            status: member.status,
            flapping: member.flapping,
            restarting: member.restarting,
            silence: member.silence,
            is_quarantined: member.held,
            open_ports: member.open_ports.clone(),
            troubles,
        }
    }

    pub(in crate::view) const fn is_down(&self) -> bool {
        !self.restarting && !self.is_quarantined && (self.silence.is_some() || !self.status.is_live())
    }

    /// The ports that accept connections without a sign of life.
    fn quiet_ports(&self) -> impl Iterator<Item = (&Port, &PortTrouble)> {
        let all = self.troubles.iter().flat_map(|troubles| troubles.iter());
        all.filter(|(_, trouble)| trouble.accepts_connections())
    }

    fn accepts_connections_at(&self, port: Port) -> bool {
        self.open_ports.as_ref().is_some_and(|open| open.contains_key(&port))
            || self.quiet_ports().any(|(quiet, _)| *quiet == port)
    }

    /// Whether another member has the address of this one, so that its instances are gone for good.
    fn is_replaced(&self) -> bool {
        self.open_ports.as_ref().is_some_and(|ports| ports.is_empty())
    }

    /// Creates the node's `serfHealth` check.
    pub(super) fn as_check(&self, create_index: u64, modify_index: u64) -> Check {
        let (status, output) = if !self.status.is_live() {
            (CheckStatus::Critical, "Agent not live or unreachable")
        } else if self.restarting {
            (CheckStatus::Passing, "Agent restarting; its services stay in use")
        } else if self.flapping {
            (CheckStatus::Passing, "Agent alive and reachable, but flapping: answers prefer other instances")
        } else {
            (CheckStatus::Passing, "Agent alive and reachable")
        };
        Check::serf(status, output, create_index, modify_index)
    }
}

impl ViewBuilder {
    /// Sets how many percent of a service's instances the failures of agents may withdraw within five
    /// minutes. Beyond that, instances that nobody can check are kept as a last resort.
    pub fn set_withdraw_max(&mut self, percent: u8) {
        self.limit.set_percent(percent);
    }

    /// Withdraws instances whose time as a last resort is over. `now_ms` is a time in milliseconds that never
    /// goes back; failures that follow begin at that time. Also applies what the wall clock alone does to the health of services.
    pub fn expire_held(&mut self, now_ms: u64) {
        self.find_gone_hosts();
        self.expire_losses();
        for name in self.limit.expire(now_ms) {
            if self.next.nodes.contains_key(&*name) {
                self.refresh_substitutes(&name);
            }
        }
    }

    /// The instances that are kept as a last resort, on the clock of [`Self::expire_held`].
    pub const fn last_resorts(&self) -> &LastResorts {
        &self.limit.last_resorts
    }

    /// Keeps the last resorts of an earlier run. Call this before their nodes are shown.
    pub fn restore_last_resorts(&mut self, last_resorts: LastResorts) {
        self.limit.last_resorts = last_resorts;
    }

    /// The agent of a shown node changed its state.
    pub(super) fn change_agent(&mut self, name: &Folded, state: &AgentState) {
        let node = Arc::clone(self.next.nodes.get(&**name).expect("the caller saw that it is shown"));
        if state.silence != node.agent.silence
            || state.is_down() != node.agent.is_down()
            || state.quiet_ports().ne(node.agent.quiet_ports())
        {
            self.touch_ranks_of(name);
        }
        let previous = node.serf.record.status();
        let serf = state.as_check(node.serf.create_index, 0);
        if state.status.is_live() || state.is_replaced() {
            self.limit.returned(name);
        } else if previous == CheckStatus::Passing {
            self.keep_last_resorts(&node, state);
        }
        if serf.record == node.serf.record && state.flapping == node.flapping {
            self.edit_node(name, |node| node.agent = state.clone());
            self.dirty = true;
            return self.refresh_substitutes(name);
        }
        let stamp = self.stamp();
        self.track_status(name, &serf.record, Some(previous));
        let serf = Check { modify_index: stamp, ..serf };
        let shown = serf.clone();
        self.edit_node_checks(
            name,
            |node| (node.serf, node.flapping, node.agent) = (serf, state.flapping, state.clone()),
            |health| ChangeKind::CheckChanged { check: shown, previous: Some(previous), health },
        );
    }

    /// Keeps the instances of a failed node as a last resort whose withdrawal would take too many of their
    /// service. `state` is the agent's new state.
    fn keep_last_resorts(&mut self, node: &Node, state: &AgentState) {
        if node.record.on_agent_failure() == OnAgentFailure::Critical {
            return;
        }
        let mut by_service: BTreeMap<Folded, Vec<&Arc<Instance>>> = BTreeMap::new();
        for instance in node.instances.values() {
            // One that can be checked is judged by the check alone. An open port shows that a UDP server speaks TCP too.
            let is_unverified = match instance.record.port_to_check(node.record.addr.ip()) {
                PortToCheck::Port(port) => instance.may_lack_tcp() && !state.accepts_connections_at(port),
                PortToCheck::None => true,
                PortToCheck::Forbidden => false,
            };
            if is_unverified {
                by_service.entry(fold(instance.record.name())).or_default().push(instance);
            }
        }
        for (service, instances) in by_service {
            let in_use =
                self.next.instances_of(&service).filter(|(node, _)| node.agent.status.is_live()).count();
            let ids: Vec<&str> = instances.iter().map(|instance| instance.record.id()).collect();
            self.limit.withdraw(&service, &node.folded, &ids, in_use);
        }
    }

    /// Updates the checks that replace `serfHealth` for single instances of a node.
    fn refresh_substitutes(&mut self, name: &Folded) {
        let node = Arc::clone(self.next.nodes.get(&**name).expect("only shown nodes are refreshed"));
        let substitutes = substitutes(&node, &self.limit);
        if substitutes != node.substitutes {
            self.edit_agent(name, |node| node.substitutes = substitutes);
        }
    }

    /// Edits what a node shows of its agent. Logs a change for each instance whose health changes as a
    /// result.
    pub(super) fn edit_agent(&mut self, name: &Folded, edit: impl FnOnce(&mut Node)) {
        let stamp = self.stamp();
        let before = Arc::clone(self.next.nodes.get(&**name).expect("only shown nodes are edited"));
        self.edit_node(name, |node| {
            edit(node);
            node.index = stamp;
        });
        self.next.checks_index = stamp;
        self.touch_services_of(name, stamp);
        self.log_affected_instances(&before);
    }
}

/// What replaces `serfHealth` for the instances of a node. `None` if nothing does.
pub(super) fn substitutes(node: &Node, limit: &WithdrawalLimit) -> Option<Arc<Substitutes>> {
    if node.agent.status.is_live() {
        return None;
    }
    let substitute = |last_resort: Option<InstanceCause>, output: &str| {
        let status = if last_resort.is_some() { CheckStatus::Warning } else { CheckStatus::Passing };
        Substitute {
            check: Check::serf(status, output, node.serf.create_index, node.serf.modify_index),
            last_resort,
        }
    };
    let mut found = Substitutes::default();
    for (port, members) in node.agent.open_ports.iter().flat_map(|open| open.iter()) {
        let plural = if *members == 1 { "" } else { "s" };
        let output = format!("Agent not reachable, answers to {members} member{plural}");
        found.by_port.insert(*port, substitute(None, &output));
    }
    for (port, trouble) in node.agent.quiet_ports() {
        if *trouble == PortTrouble::Hung {
            found.by_port.insert(*port, substitute(Some(InstanceCause::Hung), HUNG_OUTPUT));
        }
    }
    if node.agent.is_quarantined {
        found.quarantined = Some(substitute(Some(InstanceCause::Quarantined), FLAPPING_OUTPUT));
    }
    let kept = limit.last_resorts_of(&node.folded);
    if !kept.is_empty() {
        found.uncheckable = Some((kept, substitute(Some(InstanceCause::Unverified), KEPT_OUTPUT)));
    }
    (found != Substitutes::default()).then(|| Arc::new(found))
}
