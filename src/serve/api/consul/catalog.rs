//! `catalog/*`: nodes and services, regardless of their health.

use crate::serve::api::call::Call;
use crate::serve::api::call::reply::{Failure, HandlerResult};
use crate::serve::api::reads::catalog::{CatalogRead, find_node};
use crate::serve::api::reads::filter::{self, Filter};
use crate::serve::api::reads::lookups;
use crate::serve::api::reads::pieces::JsonPiece;
use crate::serve::api::reads::shapes::{NodeJson, NodeService, ServiceNode};
use crate::serve::api::reads::topics::IndexScope;
use crate::view::{self, FoundInstance, ReadKind};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) async fn nodes(call: &Call) -> HandlerResult {
    let read = call.read(IndexScope::Nodes).await?;
    let filter = Filter::parse(&read.options.filter, filter::NODE)?;
    let shapes = || -> Vec<NodeJson<'_>> {
        let mut found: Vec<&view::Node> =
            read.view.nodes().map(|n| &**n).filter(|n| read.matches_node(n)).collect();
        read.sort_by_distance(&mut found, |node| node);
        found
            .into_iter()
            .map(|node| NodeJson::new(node, read.view.datacenter()))
            .filter(|node| filter.keeps(node))
            .collect()
    };
    read.share(call, shapes).await
}

pub(crate) async fn services(call: &Call) -> HandlerResult {
    let options = call.read_options()?;
    let filter = Filter::of_read(&options, filter::SERVICE_NODE)?;
    let plain = options.node_meta.is_empty() && filter.is_empty() && options.peer.is_empty();
    // A filter can also depend on the nodes.
    let question = if plain { IndexScope::Services } else { IndexScope::Catalog };
    let read = call.read_with(options, question).await?;
    if plain {
        let list = || -> BTreeMap<&str, Vec<&String>> {
            read.view.services().map(|s| (s.name.as_str(), s.tags.keys().collect())).collect()
        };
        return read.share(call, list).await;
    }
    let list = || {
        let mut list: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for service in read.view.services() {
            for (node, instance) in read.view.instances_of(service.name.as_str()) {
                if read.matches_node(node)
                    && filter.keeps(&ServiceNode::new(node, instance, read.view.datacenter()))
                {
                    let tags = instance.record.tags();
                    list.entry(service.name.as_str()).or_default().extend(tags);
                }
            }
        }
        list
    };
    read.share(call, list).await
}

pub(crate) async fn service(call: &Call) -> HandlerResult {
    let options = call.read_options()?;
    let name = call.id_or("Missing service name")?;
    let request = lookups::of_catalog(name, &options)?;
    let read = call.read_with(options, IndexScope::Service(name)).await?;
    call.expect_answer(&read.view, || read.view.read_kind(&request, |_| true))?;
    let format = |found: &[FoundInstance<'_>]| {
        JsonPiece::new(
            found.iter(),
            |found| ServiceNode::new(found.node, found.instance, read.view.datacenter()),
            read.pretty,
        )
    };
    read.share_service(call, &request, format).await
}

/// A node with its instances.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeServices<'a, S: Serialize> {
    /// The node; null if it is unknown.
    node: Option<NodeJson<'a>>,
    /// The node's instances. In a map, the keys are their IDs.
    services: Option<S>,
}

async fn read_node(call: &Call) -> Result<(CatalogRead, Filter, &str), Failure> {
    let options = call.read_options()?;
    let name = call.id_or("Missing node name")?;
    let filter = Filter::of_read(&options, filter::NODE_SERVICE)?;
    let read = call.read_with(options, IndexScope::NodeOrId(name)).await?;
    call.expect_answer(&read.view, || ReadKind::finding(find_node(&read.view, name).is_some()))?;
    Ok((read, filter, name))
}

pub(crate) async fn node(call: &Call) -> HandlerResult {
    let (read, filter, name) = read_node(call).await?;
    let shapes = || {
        let node = find_node(&read.view, name).filter(|_| read.options.peer.is_empty())?;
        let services: BTreeMap<&str, NodeService<'_>> = node
            .instances
            .values()
            .map(|i| (i.record.id(), NodeService::new(i)))
            .filter(|(_, shape)| filter.keeps(shape))
            .collect();
        Some(NodeServices {
            node: Some(NodeJson::new(node, read.view.datacenter())),
            services: Some(services),
        })
    };
    read.share(call, shapes).await
}

pub(crate) async fn node_services(call: &Call) -> HandlerResult {
    let (read, filter, name) = read_node(call).await?;
    let shapes = || {
        let node = find_node(&read.view, name).filter(|_| read.options.peer.is_empty());
        let services = node.map(|node| -> Vec<NodeService<'_>> {
            let shapes = node.instances.values().map(|i| NodeService::new(i));
            shapes.filter(|shape| filter.keeps(shape)).collect()
        });
        NodeServices { node: node.map(|node| NodeJson::new(node, read.view.datacenter())), services }
    };
    read.share(call, shapes).await
}
