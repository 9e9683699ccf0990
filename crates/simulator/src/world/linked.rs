//! Links between the clusters of a world.

use super::{Distribution, World};
use crate::core::Identity;
use crate::linked::{Arrived, Linked};
use crate::links::{Bounds, Exports, LinkSpec, Links};
use crate::model::{Health, Instant, KeyMaterial, LocalCommand};
use crate::node::NodeSpec;
use crate::process::HostProgram;
use crate::{HostId, Line, seed};
use std::collections::BTreeMap;
use std::time::Duration;

/// When instances were registered, and how long other clusters took to see them.
#[derive(Default)]
pub(super) struct LinkDelays {
    registered: BTreeMap<Arrived, (HostId, Instant)>,
    /// By host and id of the instance.
    deregistered: BTreeMap<(HostId, String), Instant>,
    took: Distribution,
}

impl LinkDelays {
    /// An operator gave this command on a host.
    pub(super) fn note(&mut self, host: HostId, spec: &NodeSpec, command: &LocalCommand, now: Instant) {
        if spec.links.is_empty() {
            return;
        }
        if let LocalCommand::DeregisterService(id) = command {
            self.deregistered.insert((host, id.as_str().to_owned()), now);
        } else if let LocalCommand::RegisterService { definition, .. } = command {
            let arrived = Arrived {
                cluster: spec.cluster.clone(),
                service: definition.service.name.as_str().to_owned(),
                id: definition.service.id.as_str().to_owned(),
            };
            self.deregistered.remove(&(host, arrived.id.clone()));
            self.registered.entry(arrived).or_insert((host, now));
        }
    }
}

/// The links of a node, if its specification has any.
pub(super) fn links_of(spec: &NodeSpec, identity: &Identity, seed: u64, wall_ms: u64) -> Option<Box<Linked>> {
    if spec.links.is_empty() {
        return None;
    }
    let specs = spec.links.iter().map(|(cluster, _)| LinkSpec {
        cluster: cluster.clone(),
        keys: vec![KeyMaterial::from_bytes([7; 32])],
        exports: Exports::new(["*".to_owned()]),
        stale_after: Duration::ZERO,
        bounds: Bounds::default(),
    });
    let links = Links::new(identity.clone(), true, specs, seed::bytes(seed ^ 1), Instant::START);
    let clusters = spec.links.iter().map(|(cluster, _)| cluster.clone()).collect();
    Some(Box::new(Linked::new(links, clusters, spec.reads.clone(), wall_ms)))
}

impl World {
    /// Adds a line between two clusters. Without one, datagrams between them take as long as within a cluster.
    pub fn add_line(&mut self, line: Line) {
        self.engine.lines.add(line);
    }

    /// Bytes that were sent between clusters.
    pub(crate) const fn line_bytes(&self) -> u64 {
        self.engine.lines.bytes
    }

    /// For each new instance and each host of another cluster that reads its service, the time until it saw the
    /// instance.
    pub(crate) fn linked_after(&mut self) -> &Distribution {
        self.hosts().for_each(|host| self.note_arrivals(host));
        &self.arrivals.took
    }

    /// Like [`Self::linked_after`], with the readers that have not seen an instance. They count as missing, or
    /// with the lifetime of the instance if it was deregistered.
    pub(super) fn linked_with_missing(&mut self) -> Distribution {
        let mut took = self.linked_after().clone();
        for reader in self.hosts() {
            if !self.is_live(reader) {
                continue;
            }
            let HostProgram::Shoal(_, Some(linked), _) =
                self.program(reader).expect("a live host has a process")
            else {
                continue;
            };
            let (spec, started) = (&self.node(reader).spec, self.engine.host(reader).started);
            for (instance, (owner, at)) in &self.arrivals.registered {
                let is_read = spec.reads.contains(&instance.service)
                    && spec.links.iter().any(|(cluster, _)| *cluster == instance.cluster);
                if !is_read || started > *at || linked.has_seen(instance) {
                    continue;
                }
                match self.arrivals.deregistered.get(&(*owner, instance.id.clone())) {
                    Some(ended) => took.add(ended.since(*at)),
                    None if self
                        .node(*owner)
                        .reference
                        .services()
                        .any(|it| it.id.as_str() == instance.id) =>
                    {
                        took.add_missing(usize::from(self.is_live(*owner)));
                    }
                    None => {}
                }
            }
        }
        took
    }

    /// Does this host speak with another cluster on behalf of its own?
    pub fn speaks(&mut self, host: HostId) -> bool {
        self.engine.process_mut(host).and_then(HostProgram::linked_mut).is_some_and(|linked| linked.speaks())
    }

    /// The instances of a service that programs on `host` see in a linked cluster, with their health. `None` if the
    /// host does not know the cluster.
    pub fn linked_instances(
        &mut self,
        host: HostId,
        cluster: &str,
        service: &str,
    ) -> Option<Vec<(String, Health)>> {
        self.engine.process_mut(host)?.linked_mut()?.instances(cluster, service)
    }

    /// Gives the links of a host the addresses of hosts in the other clusters.
    pub(super) fn join_links(&mut self, host: HostId) {
        for (cluster, contacts) in self.node(host).spec.links.clone() {
            let addrs: Vec<_> = contacts.iter().map(|contact| self.addr(*contact)).collect();
            self.engine.call(host, |program, now| {
                if let Some(linked) = program.linked_mut() {
                    linked.join(&cluster, &addrs, now);
                }
            });
        }
    }

    /// Takes over what the process of `host` has measured.
    pub(super) fn note_arrivals(&mut self, host: HostId) {
        let Some(linked) = self.engine.process_mut(host).and_then(HostProgram::linked_mut) else { return };
        for (arrived, seen_at) in std::mem::take(&mut linked.arrived) {
            // Instances that existed at the start of a settled cluster were never registered, or only again later.
            if let Some((_, at)) = self.arrivals.registered.get(&arrived).filter(|(_, at)| *at <= seen_at) {
                self.arrivals.took.add(seen_at.since(*at));
            }
        }
    }
}
