//! The index for reverse lookups: names by address.
//!
//! It is built from a complete view, which takes a while in a large cluster. The caller decides when to build
//! it. Each result is compared with the current view before it is used.

use super::endpoints::{Name, node_labels};
use super::name;
use crate::view::{Folded, Instance, View};
use std::net::IpAddr;
use std::sync::Arc;

/// The label that follows the name of a service.
const SERVICE: &[u8] = b"\x07service";

/// Nodes and instances by address.
#[derive(Debug, Default)]
pub struct Reverse {
    index: u64,
    nodes: Vec<(IpAddr, Folded)>,
    instances: Vec<(IpAddr, Arc<Instance>)>,
}

impl Reverse {
    /// Builds the index for `view`.
    pub fn new(view: &View) -> Self {
        let mut nodes = Vec::with_capacity(view.node_count());
        let mut instances = Vec::new();
        for node in view.nodes() {
            nodes.push((node.record.addr.ip(), crate::view::fold(node.record.name.as_str())));
            for instance in node.instances.values() {
                if let Ok(ip) = instance.record.read().address.parse() {
                    instances.push((ip, Arc::clone(instance)));
                }
            }
        }
        // The sort is stable: among several nodes with one address, the first by name stays first.
        nodes.sort_by_key(|(ip, _)| *ip);
        instances.sort_by_key(|(ip, _)| *ip);
        Self { index: view.catalog_index(), nodes, instances }
    }

    /// Whether the index matches the current state of `view`.
    pub fn is_of(&self, view: &View) -> bool {
        self.index == view.catalog_index()
    }

    /// Returns the name for an address. It is the name of the node with this address, or else that of a
    /// service with an instance at this address.
    pub(super) fn name_of(&self, view: &View, ip: IpAddr) -> Option<Name> {
        let from = self.nodes.partition_point(|(at, _)| *at < ip);
        let nodes = self.nodes[from..].iter().take_while(|(at, _)| *at == ip);
        let still = |name: &Folded| view.node(name).filter(|node| node.record.addr.ip() == ip);
        let node = nodes.filter_map(|(_, name)| still(name)).next();
        if let Some(labels) = node.and_then(|node| node_labels(node.record.name.as_str())) {
            return Some(Name::InDatacenter(labels));
        }
        let from = self.instances.partition_point(|(at, _)| *at < ip);
        let instances = self.instances[from..].iter().take_while(|(at, _)| *at == ip);
        instances.filter_map(|(_, instance)| service_labels(view, instance, ip)).next()
    }
}

fn service_labels(view: &View, instance: &Instance, ip: IpAddr) -> Option<Name> {
    let present = view.node(&instance.node)?.instances.get(instance.record.id())?;
    let record = present.record.read();
    if record.address.parse() != Ok(ip) {
        return None;
    }
    let mut labels = Vec::new();
    name::push_labels(&mut labels, record.name)?;
    labels.extend_from_slice(SERVICE);
    // The same limit as for names of nodes.
    (labels.len() <= super::endpoints::NODE_BYTES_MAX).then(|| Name::InDatacenter(labels.into_boxed_slice()))
}
