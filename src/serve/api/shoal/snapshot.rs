//! The first event of a stream: all that the agent knows, in one line of JSON.
//!
//! With 10,000 instances the line is 10 MB long. So it is written piece by piece, when the connection accepts
//! the next piece. All pieces come from the same view, which is kept until the last one is written. It shares
//! everything that has not changed since with the current view.

use super::routing::RoutingCache;
use super::status::member;
use super::watch::{check_with_since, instance};
use crate::view::{Instance, MemberView, Node, View};
use bytes::Bytes;
use serde_json::Value;
use std::sync::Arc;

/// Length at which a piece is complete.
const PIECE_BYTES: usize = 32 << 10;

enum SnapshotPart {
    Text(String),
    /// An element of a list; `true` for the first one.
    Element(bool, Value),
}

type SnapshotParts = Box<dyn Iterator<Item = SnapshotPart> + Send>;

/// A snapshot event, in pieces.
pub(crate) struct SnapshotBody(SnapshotParts);

impl SnapshotBody {
    /// A snapshot of the whole cluster, with or without its instances. `index` is the number of the event.
    pub(crate) fn of_cluster(
        view: &Arc<View>,
        with_instances: bool,
        index: u64,
        mut routing: Option<RoutingCache>,
    ) -> Self {
        let members: Vec<Arc<MemberView>> = view.members().cloned().collect();
        let nodes: Vec<Arc<Node>> = view.nodes().cloned().collect();
        let nodes_with_instances = if with_instances { nodes.clone() } else { Vec::new() };
        let of = Arc::clone(view);
        let checks = nodes.into_iter().flat_map(move |node| -> Vec<Value> {
            node.node_checks().map(|check| check_with_since(&of, &node, None, check)).collect()
        });
        let of = Arc::clone(view);
        let placed = nodes_with_instances.into_iter().flat_map(|node| {
            let all: Vec<Arc<Instance>> = node.instances.values().cloned().collect();
            all.into_iter().map(move |i| (Arc::clone(&node), i))
        });
        let instances = placed.map(move |(node, i)| instance(&of, &node, &i, routing.as_mut()));
        let of = Arc::clone(view);
        let members = members.into_iter().map(move |m| serde_json::json!(member(&of, &m)));
        let parts = text(head(index) + r#"{"checks":["#)
            .chain(list(checks))
            .chain(text(format!(r#"],"index":{index},"instances":["#)))
            .chain(list(instances))
            .chain(text(r#"],"members":["#.to_owned()))
            .chain(list(members))
            .chain(text("]}\n\n".to_owned()));
        Self(Box::new(parts))
    }

    /// A snapshot of the instances of one service.
    pub(crate) fn of_service(
        view: &Arc<View>,
        name: &str,
        index: u64,
        mut routing: Option<RoutingCache>,
    ) -> Self {
        let found: Vec<(Arc<Node>, Arc<Instance>)> =
            view.instances_of(name).map(|(node, i)| (Arc::clone(node), Arc::clone(i))).collect();
        let of = Arc::clone(view);
        let instances = found.into_iter().map(move |(node, i)| instance(&of, &node, &i, routing.as_mut()));
        let parts = text(head(index) + &format!(r#"{{"index":{index},"instances":["#))
            .chain(list(instances))
            .chain(text(format!("],\"service\":{}}}\n\n", Value::from(name))));
        Self(Box::new(parts))
    }
}

fn head(index: u64) -> String {
    format!("event: snapshot\nid: {index}\ndata: ")
}

fn text(text: String) -> impl Iterator<Item = SnapshotPart> {
    std::iter::once(SnapshotPart::Text(text))
}

fn list(elements: impl Iterator<Item = Value>) -> impl Iterator<Item = SnapshotPart> {
    elements.enumerate().map(|(n, element)| SnapshotPart::Element(n == 0, element))
}

impl Iterator for SnapshotBody {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let mut piece = Vec::with_capacity(PIECE_BYTES + PIECE_BYTES / 4);
        while piece.len() < PIECE_BYTES
            && let Some(part) = self.0.next()
        {
            match part {
                SnapshotPart::Text(text) => piece.extend(text.as_bytes()),
                SnapshotPart::Element(first, element) => {
                    piece.extend(if first { "" } else { "," }.as_bytes());
                    serde_json::to_writer(&mut piece, &element)
                        .expect("a value has JSON, and memory takes it");
                }
            }
        }
        (!piece.is_empty()).then(|| Bytes::from(piece))
    }
}
