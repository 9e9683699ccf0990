//! `coordinate/*` and `shoal/rtt`: the positions of nodes in the network, and the distances between them.
//!
//! Coordinates change a little with each probe. Answers contain the current ones, but a change of a
//! coordinate does not wake blocking queries. They wait for a change of the node or of the list of nodes.

use crate::model::Coordinate;
use crate::serve::api::call::Call;
use crate::serve::api::call::reply::{Failure, HandlerResult, json};
use crate::serve::api::reads::catalog::CatalogRead;
use crate::serve::api::reads::topics::IndexScope;
use crate::view::{MemberView, View};
use http::StatusCode;
use serde::Serialize;
use std::sync::Arc;

/// A network coordinate in Consul's format. Lengths are in seconds.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Coord {
    /// The node's position.
    vec: [f64; crate::model::COORDINATE_DIMENSIONS],
    /// The estimated error of the coordinate.
    error: f64,
    /// A correction that is added to the node's distances.
    adjustment: f64,
    /// The latency of the node's own link, which is part of each of its distances.
    height: f64,
}

impl From<&Coordinate> for Coord {
    fn from(c: &Coordinate) -> Self {
        Self { vec: *c.vec(), error: c.error(), adjustment: c.adjustment(), height: c.height() }
    }
}

/// A node with its network coordinate.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Located<'a> {
    /// The node's name.
    node: &'a str,
    /// Always empty.
    segment: &'static str,
    /// The node's coordinate.
    coord: Coord,
}

/// The network coordinates of a cluster's nodes.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct DatacenterJson<'a> {
    /// The cluster's name.
    datacenter: &'a str,
    /// Always `wan`.
    #[serde(rename = "AreaID")]
    area_id: &'static str,
    /// The nodes with their coordinates.
    coordinates: Vec<Located<'a>>,
}

fn locate<'a>(view: &View, name: &'a str) -> Option<Located<'a>> {
    let coordinate = view.member(name)?.member.coordinate?;
    Some(Located { node: name, segment: "", coord: Coord::from(&coordinate) })
}

/// All nodes of the catalog with a known coordinate.
fn located(view: &View) -> Vec<Located<'_>> {
    view.nodes().filter_map(|node| locate(view, node.record.name.as_str())).collect()
}

pub(crate) async fn nodes(call: &Call) -> HandlerResult {
    let read: CatalogRead = call.read(IndexScope::Nodes).await?;
    read.answer(&located(&read.view))
}

pub(crate) async fn node(call: &Call) -> HandlerResult {
    let name = call.id_or("Missing node name")?;
    let read = call.read(IndexScope::Node(name)).await?;
    let node = read.view.node(name).and_then(|node| locate(&read.view, node.record.name.as_str()));
    match node {
        Some(node) => read.answer(&[node]),
        None => Ok(read.nothing()),
    }
}

/// There is only one datacenter, and no network between several.
pub(crate) fn datacenters(call: &Call) -> HandlerResult {
    let view = call.app.view.load();
    let here = DatacenterJson { datacenter: view.datacenter(), area_id: "wan", coordinates: located(&view) };
    json(&[here], call.pretty())
}

/// Rejects coordinates from clients. Agents measure their own, and other values would distort distances.
pub(crate) fn update() -> HandlerResult {
    let text = "coordinate/update is not supported: every agent measures its own coordinate";
    Err(Failure::new(StatusCode::NOT_IMPLEMENTED, text))
}

/// The round-trip time between the nodes `a` and `b`. Each defaults to this agent's node.
pub(crate) fn rtt(call: &Call) -> HandlerResult {
    let view = call.app.view.load();
    let (a, b) = (find_member(&view, call.query.get("a"))?, find_member(&view, call.query.get("b"))?);
    let rtt = view.rtt_between(&a, &b);
    let answer = shoal_types::api::RttReport {
        a: a.record.name.to_string(),
        b: b.record.name.to_string(),
        rtt_ms: rtt.map(|rtt| rtt.time().as_secs_f64() * 1_000.0),
        source: rtt.map(|rtt| rtt.source().to_owned()),
    };
    json(&answer, call.pretty())
}

fn find_member(view: &View, name: &str) -> Result<Arc<MemberView>, Failure> {
    let member = if matches!(name, "" | "_agent") { view.own_member() } else { view.member(name) };
    let unknown = || Failure::not_found(format!("no node is named {name:?}"));
    member.cloned().ok_or_else(unknown)
}
