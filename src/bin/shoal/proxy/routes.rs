//! What the agent says about the service, reduced to what the proxy decides by.

use super::flaws::{InstanceFlaw, flaws_of};
use super::hangs::HungNodes;
use serde::{Deserialize, Serialize};
use shoal::client::{Balancer, Endpoint, RankedInstance};
use shoal_types::{
    ConnectionPlacement, InstanceCause, PATIENCE_KEY, PLACEMENT_KEY, Usability, parse_patience,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Instances with the same address and port are one peer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct PeerAddress {
    host: String,
    port: u16,
}

impl PeerAddress {
    pub(super) fn of(endpoint: &Endpoint) -> Self {
        Self { host: endpoint.address.clone(), port: endpoint.port }
    }

    pub(super) fn of_instance(ranked: &RankedInstance) -> Self {
        Self { host: ranked.instance.address().to_owned(), port: ranked.instance.service.port }
    }
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Endpoint::join(&self.host, self.port))
    }
}

/// How lookups treat a peer. Of several instances at one address, the first standing in this order counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PeerStanding {
    Returned,
    /// Returned although its host or its server is silent.
    Doubted,
    Standby,
    Hung,
    Drained,
    /// It was the writer of a linked cluster, and has left that cluster's catalog.
    Unlinked,
    /// For any other reason, or no longer registered.
    Excluded,
}

impl PeerStanding {
    fn of(ranked: &RankedInstance, hung: &HungNodes) -> Self {
        match (ranked.cause, ranked.left_out) {
            (Some(InstanceCause::Hung), left_out) if hung.has_crashed_agent(&ranked.instance.node.name) => {
                if left_out.is_none() {
                    Self::Doubted
                } else {
                    Self::Excluded
                }
            }
            (Some(InstanceCause::Hung), _) => Self::Hung,
            (Some(InstanceCause::Maintenance), _) => Self::Drained,
            _ if ranked.weight.is_none() => Self::Excluded,
            (_, Some(InstanceCause::Standby)) => Self::Standby,
            (Some(InstanceCause::Silent), None) => Self::Doubted,
            (_, None | Some(InstanceCause::Warning)) => Self::Returned,
            (_, Some(_)) => Self::Excluded,
        }
    }
}

/// The role of a service's single writer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum WriterRole {
    /// The service lacks the option.
    NotApplicable,
    Vacant,
    Conflict,
    HeldBy(PeerAddress),
}

/// One version of the service.
#[derive(Debug, Clone)]
pub(super) struct ServiceRoutes {
    /// The service, and the cluster in which it is looked up.
    pub(super) subject: (String, Option<String>),
    pub(super) balancer: Balancer,
    /// All that the balancer can choose from, with one instance for each address.
    pub(super) candidates: Arc<[Endpoint]>,
    standings: BTreeMap<PeerAddress, PeerStanding>,
    flaws: BTreeMap<PeerAddress, InstanceFlaw>,
    pub(super) writer: WriterRole,
    /// The named ports of the peers that have any.
    named_ports: BTreeMap<PeerAddress, Vec<u16>>,
    /// What the service's owner has set.
    pub(super) placement: Option<ConnectionPlacement>,
    pub(super) patience: Duration,
    /// For the log, if the balancer has no instance.
    pub(super) why_empty: String,
}

impl ServiceRoutes {
    /// Before the agent has responded.
    pub(super) fn empty(service: &str) -> Self {
        Self {
            subject: (service.to_owned(), None),
            balancer: Balancer::fixed(service, &[]),
            candidates: Arc::default(),
            standings: BTreeMap::new(),
            flaws: BTreeMap::new(),
            writer: WriterRole::NotApplicable,
            named_ports: BTreeMap::new(),
            placement: None,
            patience: Duration::ZERO,
            why_empty: "no lookup has succeeded yet".to_owned(),
        }
    }

    /// The next version. `selected` are the instances with the wanted tags, and `all` also has the others, because one of those
    /// can be the writer.
    pub(super) fn next(&self, selected: &[RankedInstance], all: &[RankedInstance], hung: &HungNodes) -> Self {
        let mut standings: BTreeMap<PeerAddress, PeerStanding> = BTreeMap::new();
        let drained = all.iter().filter(|ranked| ranked.cause == Some(InstanceCause::Maintenance));
        for ranked in selected.iter().chain(drained) {
            let standing = PeerStanding::of(ranked, hung);
            let known = standings.entry(PeerAddress::of_instance(ranked)).or_insert(standing);
            *known = standing.min(*known);
        }
        let writer = match all.first() {
            // Only instances carry the option.
            None if self.writer != WriterRole::NotApplicable => WriterRole::Vacant,
            Some(first) if first.single_writer => {
                match all.iter().find(|ranked| ranked.verdict == Usability::Usable) {
                    Some(writer) => WriterRole::HeldBy(PeerAddress::of_instance(writer)),
                    None if all.iter().any(|ranked| ranked.cause == Some(InstanceCause::Conflict)) => {
                        WriterRole::Conflict
                    }
                    None => WriterRole::Vacant,
                }
            }
            Some(_) | None => WriterRole::NotApplicable,
        };
        let ranked = Vec::from_iter(selected.iter().filter(|ranked| ranked.weight.is_some()).cloned());
        let why_empty = if writer == WriterRole::Conflict {
            "several instances pass, so none is the single writer"
        } else {
            "lookups return no instance"
        };
        let balancer = self.balancer.with_instances(&ranked);
        let (mut candidates, mut addresses) = (balancer.endpoints_for_calls(), BTreeSet::new());
        candidates.retain(|endpoint| addresses.insert(PeerAddress::of(endpoint)));
        let mut named_ports: BTreeMap<PeerAddress, Vec<u16>> = BTreeMap::new();
        for ranked in selected.iter().filter(|ranked| !ranked.instance.service.ports.is_empty()) {
            let ports = ranked.instance.service.ports.iter().map(|named| named.port);
            named_ports.entry(PeerAddress::of_instance(ranked)).or_default().extend(ports);
        }
        let values_of = |key| selected.iter().filter_map(move |ranked| ranked.instance.service.meta.get(key));
        let (placement, patience) = if selected.is_empty() {
            // Only instances carry the options, and connections outlast them.
            (self.placement, self.patience)
        } else {
            (
                values_of(PLACEMENT_KEY).filter_map(|word| ConnectionPlacement::parse(word)).max(),
                values_of(PATIENCE_KEY).filter_map(|text| parse_patience(text)).max().unwrap_or_default(),
            )
        };
        Self {
            balancer,
            named_ports,
            subject: self.subject.clone(),
            placement,
            patience,
            candidates: candidates.into(),
            standings,
            flaws: flaws_of(selected, all),
            writer,
            why_empty: why_empty.to_owned(),
        }
    }

    /// The same verdicts, but no instance to connect to.
    pub(super) fn closed(self, why: &str) -> Self {
        let balancer = self.balancer.with_instances(&[]);
        Self { balancer, candidates: Arc::default(), why_empty: why.to_owned(), ..self }
    }

    /// Gives a peer without an instance a standing. Returns whether that is news.
    pub(super) fn note_absent(&mut self, peer: PeerAddress, standing: PeerStanding) -> bool {
        self.standings.insert(peer, standing) != Some(standing)
    }

    /// The port that a caller has dialled if the instance has registered it, and otherwise the instance's default port.
    pub(super) fn port_for(&self, endpoint: &Endpoint, dialled: Option<u16>) -> u16 {
        let is_registered = |port: &u16| {
            !self.named_ports.is_empty()
                && self.named_ports.get(&PeerAddress::of(endpoint)).is_some_and(|ports| ports.contains(port))
        };
        dialled.filter(is_registered).unwrap_or(endpoint.port)
    }

    /// A port that the name selects wins over the dialled one.
    pub(super) fn ignore_dialled_ports(&mut self) {
        self.named_ports.clear();
    }

    pub(super) fn has_peer(&self, peer: &PeerAddress) -> bool {
        self.standings.contains_key(peer)
    }

    pub(super) fn has_peers(&self) -> bool {
        !self.standings.is_empty()
    }

    pub(super) fn flaw_of(&self, peer: &PeerAddress) -> Option<InstanceFlaw> {
        self.flaws.get(peer).copied()
    }

    pub(super) fn standing_of(&self, peer: &PeerAddress) -> PeerStanding {
        self.standings.get(peer).copied().unwrap_or(PeerStanding::Excluded)
    }

    pub(super) fn returns(&self, peer: &PeerAddress) -> bool {
        matches!(self.standing_of(peer), PeerStanding::Returned | PeerStanding::Doubted)
    }

    /// Whether a connection that is still being opened may be used. It must not reach an instance that has been drained, or that
    /// is no longer the writer.
    pub(super) fn admits(&self, peer: &PeerAddress) -> bool {
        match &self.writer {
            WriterRole::HeldBy(writer) => writer == peer,
            WriterRole::Vacant | WriterRole::Conflict => false,
            WriterRole::NotApplicable => {
                !matches!(self.standing_of(peer), PeerStanding::Standby | PeerStanding::Drained)
            }
        }
    }
}
