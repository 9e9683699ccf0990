//! Runs jobs on several nodes, each job on one of them, without a coordinator.
//!
//!     cargo run --example job_runner
//!
//! All nodes know the same list of jobs. A job belongs to one live member by rendezvous hash, so nobody assigns it.
//! When a node fails, the others take over its jobs.
//!
//! Nodes notice a change of the members at slightly different times. Until all agree, a job can run on two nodes or
//! on none. So jobs must be **idempotent**: running one twice gives the same result as running it once. Here a job
//! writes a report whose content depends on its name only. To be sure that something happens only once, use a
//! database with transactions instead.

#![allow(clippy::print_stdout, reason = "an example prints")]

use shoal::node::Node;
use shoal::testing::Cluster;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const JOBS: usize = 30;
const EVERY: Duration = Duration::from_millis(100);

/// Where the results go, such as a bucket or a database. It remembers who wrote each report last.
#[derive(Default)]
struct Reports {
    written: Mutex<BTreeMap<String, (String, String)>>,
}

impl Reports {
    fn write(&self, job: &str, content: String, by: &str) {
        let mut written = self.written.lock().expect("no thread panics while it holds the lock");
        written.insert(job.to_owned(), (content, by.to_owned()));
    }

    /// How many reports each node wrote last.
    fn by_node(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for (_, by) in self.written.lock().expect("no thread panics while it holds the lock").values() {
            *counts.entry(by.clone()).or_default() += 1;
        }
        counts
    }
}

fn job(number: usize) -> String {
    format!("report-{number}")
}

/// Runs the jobs of this node again and again, until it has ended.
async fn run_jobs(node: Node, reports: Arc<Reports>) {
    let name = node.name().to_owned();
    let mut ticks = tokio::time::interval(EVERY);
    let ended = node.ended();
    tokio::pin!(ended);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            _ = &mut ended => return,
        }
        let own: Vec<String> = (0..JOBS).map(job).filter(|job| node.owns(job)).collect();
        for job in &own {
            reports.write(job, format!("the content of {job}"), &name);
        }
        // Other nodes can show who works on what.
        if node.put("jobs", own.join(" ")).await.is_err() {
            return;
        }
    }
}

/// Waits until exactly these nodes have written the latest reports.
async fn written_by(reports: &Reports, nodes: &[&str]) -> Result<(), Box<dyn Error>> {
    let expected: BTreeSet<&str> = nodes.iter().copied().collect();
    for _ in 0..1_200 {
        let counts = reports.by_node();
        let seen: BTreeSet<&str> = counts.keys().map(String::as_str).collect();
        if seen == expected && counts.values().sum::<usize>() == JOBS {
            println!("{counts:?}");
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Err(format!("expected reports by {expected:?}, but they are by {:?}", reports.by_node()).into())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // A real program starts one node with `Node::builder`. The test kit starts several, and can make them fail.
    let mut cluster = Cluster::start(3).await?;
    let reports = Arc::new(Reports::default());
    for node in cluster.nodes() {
        tokio::spawn(run_jobs(node.clone(), Arc::clone(&reports)));
    }
    written_by(&reports, &["node-0", "node-1", "node-2"]).await?;
    println!("node-1 crashes");
    cluster.kill(1).await;
    written_by(&reports, &["node-0", "node-2"]).await?;
    println!("node-1 is back");
    cluster.restart(1).await?;
    tokio::spawn(run_jobs(cluster.node(1).clone(), Arc::clone(&reports)));
    written_by(&reports, &["node-0", "node-1", "node-2"]).await?;
    for (job, (content, _)) in
        reports.written.lock().expect("no thread panics while it holds the lock").iter()
    {
        assert_eq!(*content, format!("the content of {job}"));
    }
    Ok(())
}
