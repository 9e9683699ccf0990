//! The order of evidence: what decides about an instance when its owner, port checks and probes disagree.
//!
//! The more direct evidence wins, for every interface:
//!
//! 1. **The owner's withdrawal.** An instance that is deregistered, drained or critical is not usable. Everything below only
//!    replaces the node's `serfHealth` check, never a check of the owner.
//! 2. **A port check.** An instance whose port accepts connections is usable, whatever is known about its agent.
//! 3. **Silence.** An instance on a silent host is usable, and ranks behind the others of its priority.
//! 4. **Flapping.** An instance whose agent keeps failing ranks before silent ones. While its agent is quarantined it is a
//!    [last resort](crate::view::last_resort), unless its port was open.

use crate::model::{OnAgentFailure, PortToCheck, Silence};
use crate::view::table::{Instance, Node};

/// What is known about an instance whose agent is shown as failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::view) enum AgentlessEvidence {
    /// Its port has accepted connections from this many members.
    OpenPort(usize),
    /// The agent is back, but keeps failing.
    Quarantined,
    /// It has no port that others could check.
    Uncheckable,
    Nothing,
}

/// Why callers avoid the host of a usable instance. Less is better.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::view) enum HostDoubt {
    #[default]
    None,
    Flapping,
    Silent,
}

impl Node {
    pub(in crate::view) fn evidence_without_agent(&self, instance: &Instance) -> AgentlessEvidence {
        let port = match self.record.on_agent_failure() {
            OnAgentFailure::Critical => PortToCheck::Forbidden,
            _ => instance.record.port_to_check(self.record.addr.ip()),
        };
        if let PortToCheck::Port(port) = port
            && let Some(members) = self.agent.open_ports.as_ref().and_then(|open| open.get(&port))
        {
            AgentlessEvidence::OpenPort(*members)
        } else if self.agent.is_quarantined {
            AgentlessEvidence::Quarantined
        } else if port == PortToCheck::None {
            AgentlessEvidence::Uncheckable
        } else {
            AgentlessEvidence::Nothing
        }
    }

    /// Whether nothing shows that the instance still answers. Without a port that others can try, only its agent shows that.
    pub fn is_silent_for(&self, instance: &Instance) -> bool {
        let has_port =
            || matches!(instance.record.port_to_check(self.record.addr.ip()), PortToCheck::Port(_));
        self.agent.silence.is_some_and(|silence| silence == Silence::Host || !has_port())
    }
}
