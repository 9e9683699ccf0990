//! A program that uses what release 62bb510 added to the Rust API.

use shoal::Node;
use shoal::client::Service;
use std::time::Duration;

pub(crate) async fn run_nodes() -> Result<(), Box<dyn std::error::Error>> {
    let node = Node::builder("one").start().await?;
    while node.try_resolve("db").is_none() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    for (id, writers) in [("first", 1), ("second", 0)] {
        node.register(Service::new("db").id(id).port(5432).single_writer()).await?;
        assert_eq!(node.try_resolve("db").map(|endpoints| endpoints.len()), Some(writers));
    }
    Ok(())
}
