//! A pool of workers, one of which is the coordinator and assigns the tasks.
//!
//!     cargo run --example worker_pool
//!
//! The coordinator is the live member with the lowest name, on the side that has the majority. This is no election: for
//! a moment there can be two, or none (docs/integrations/embedding.md). So it must do no harm if a task runs twice.

#![allow(clippy::print_stdout, reason = "an example prints")]

use shoal::node::{Member, Node};
use shoal::testing::Cluster;
use std::time::Duration;

pub(crate) const SIZE: usize = 5;
pub(crate) const TASKS: usize = 12;

fn coordinator(node: &Node) -> Option<Member> {
    let members = node.members();
    members.first_live().filter(|_| node.is_running() && members.has_majority_of(SIZE))
}

pub(crate) fn is_coordinator(node: &Node) -> bool {
    coordinator(node).is_some_and(|member| member.name() == node.name())
}

/// Publishes the worker of each task whenever this node is the coordinator, until it has ended.
pub(crate) async fn coordinate(node: Node) -> Result<(), shoal::node::Error> {
    let mut events = node.events();
    while events.next().await.is_some() {
        if is_coordinator(&node) {
            let workers: Vec<Member> = node.members().live().collect();
            let plan: Vec<&str> = workers.iter().map(Member::name).cycle().take(TASKS).collect();
            node.put("plan", plan.join(" ")).await?;
        } else {
            node.delete("plan").await?;
        }
    }
    Ok(())
}

/// The tasks that a worker has now.
pub(crate) fn tasks(node: &Node) -> Vec<usize> {
    let plan = coordinator(node).and_then(|member| node.value(member.name(), "plan"));
    let workers = plan.iter().flat_map(|plan| plan.bytes().split(|byte| *byte == b' '));
    workers
        .enumerate()
        .filter(|(_, worker)| *worker == node.name().as_bytes())
        .map(|(task, _)| task)
        .collect()
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = Cluster::start(SIZE).await?;
    for node in cluster.nodes() {
        tokio::spawn(coordinate(node.clone()));
    }
    for sides in [&[&[0, 1, 2, 3, 4][..]][..], &[&[0, 1], &[2, 3, 4]]] {
        println!("the network is {sides:?}");
        cluster.partition(sides);
        cluster.converged().await?;
        let assigned = async {
            while cluster.nodes().flat_map(tasks).count() != TASKS {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), assigned).await?;
        for node in cluster.nodes() {
            println!(
                "  {}: {:?}{}",
                node.name(),
                tasks(node),
                if is_coordinator(node) { ", coordinator" } else { "" }
            );
        }
    }
    Ok(())
}
