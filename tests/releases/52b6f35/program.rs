//! A program written for release 52b6f35: the call of a node that is new in it.

use shoal::client::{Endpoint, Service};
use shoal::node::Node;

/// Chooses an instance as a member of a cluster.
pub(crate) async fn run_nodes() -> Result<(), Box<dyn std::error::Error>> {
    let node: Node = Node::builder("one").start().await?;
    assert!(node.choose("db").is_none());
    node.register(Service::new("db").id("primary").port(5432)).await?;
    node.register(Service::new("db").id("standby").port(5433).priority(1)).await?;
    let chosen: Option<Endpoint> = node.choose("db");
    assert_eq!(chosen.map(|endpoint| endpoint.port), Some(5432));
    Ok(())
}
