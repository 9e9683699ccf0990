//! Who this node is, and at which stage. All parts read this, and only the lifecycle changes it.

use crate::model::{Generation, JoinProgramStatus, NodeId, NodeKey, NodeName};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The identity of this agent's node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The cluster's name; datagrams of other clusters are dropped.
    pub cluster: String,
    /// This node's name.
    pub name: NodeName,
    /// This node's identifier.
    pub id: NodeId,
    /// The address at which other agents reach this node.
    pub addr: SocketAddr,
    /// The current generation.
    pub generation: Generation,
    /// Node tags.
    pub tags: BTreeMap<String, String>,
}

/// The stages in the life of an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Running,
    /// It has announced that it is leaving.
    Leaving,
    /// It has announced that it restarts.
    Restarting,
    /// Another node holds its name, so it serves only its own host.
    Displaced,
    /// It has ended without telling other members, for example because another node holds its name.
    Stopped,
}

/// This node's identity and phase.
#[derive(Debug)]
pub(crate) struct OwnNode {
    key: NodeKey,
    identity: Identity,
    phase: Phase,
    /// What the node's record says about its join program, if it has one.
    join_program: JoinProgramStatus,
    metrics_addr: Option<SocketAddr>,
}

impl OwnNode {
    pub(crate) fn new(identity: Identity) -> Self {
        Self {
            key: identity.name.key(),
            identity,
            phase: Phase::Running,
            join_program: JoinProgramStatus::Works,
            metrics_addr: None,
        }
    }

    pub(crate) const fn key(&self) -> NodeKey {
        self.key
    }

    pub(crate) const fn identity(&self) -> &Identity {
        &self.identity
    }

    pub(crate) const fn addr(&self) -> SocketAddr {
        self.identity.addr
    }

    pub(crate) const fn generation(&self) -> Generation {
        self.identity.generation
    }

    pub(crate) const fn phase(&self) -> Phase {
        self.phase
    }

    /// Whether this agent takes part in the cluster.
    pub(crate) const fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running)
    }

    pub(crate) const fn is_displaced(&self) -> bool {
        matches!(self.phase, Phase::Displaced)
    }

    /// Whether this agent accepts commands of its host.
    pub(crate) const fn serves_host(&self) -> bool {
        matches!(self.phase, Phase::Running | Phase::Displaced)
    }

    pub(super) const fn join_program(&self) -> JoinProgramStatus {
        self.join_program
    }

    pub(super) const fn set_join_program(&mut self, status: JoinProgramStatus) {
        self.join_program = status;
    }

    pub(super) const fn metrics_addr(&self) -> Option<SocketAddr> {
        self.metrics_addr
    }

    pub(super) const fn set_metrics_addr(&mut self, addr: SocketAddr) {
        self.metrics_addr = Some(addr);
    }

    pub(super) const fn set_phase(&mut self, phase: Phase) {
        self.phase = phase;
    }

    pub(super) const fn set_addr(&mut self, addr: SocketAddr) {
        self.identity.addr = addr;
    }

    pub(super) const fn set_generation(&mut self, generation: Generation) {
        self.identity.generation = generation;
    }

    pub(super) fn set_tags(&mut self, tags: BTreeMap<String, String>) {
        self.identity.tags = tags;
    }
}
