//! Agents inside this process: what a program that embeds them relies on.

use shoal::agent::{AgentArgs, AgentConfig, Ended, Running, Shell, StartError, Wiring};
use shoal::{Client, Service};
use std::path::Path;
use std::time::Duration;
use tokio::runtime::Handle;

fn config(dir: &Path, node: &str) -> AgentConfig {
    let args = AgentArgs {
        node: Some(node.to_owned()),
        bind: Some("127.0.0.1:0".to_owned()),
        profile: Some("local".to_owned()),
        socket: Some(dir.join(format!("{node}.sock"))),
        data_dir: Some(dir.join(node)),
        ..AgentArgs::default()
    };
    AgentConfig::load(&args).expect("is valid")
}

fn start(config: AgentConfig) -> Result<Running, StartError> {
    let runtime = &Handle::current();
    Shell::start(config, Wiring::new(runtime))
}

async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(20), future).await.expect("in time")
}

fn client(agent: &Running) -> Client {
    Client::connect(agent.socket()).expect("is an address")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn acknowledged_changes_survive_and_resources_are_released() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut agent = start(config(dir.path(), "one")).expect("starts");
    assert_ne!(agent.gossip_addr().port(), 0);
    within(client(&agent).register(Service::new("web").port(8080))).await.expect("is durable");
    agent.abort();
    assert_eq!(within(agent.wait()).await, Ended::Aborted);

    let mut again = start(config(dir.path(), "one")).expect("the directory and the socket are free");
    within(client(&again).deregister("web")).await.expect("was there");
    let twice = within(client(&again).deregister("web")).await.expect_err("is gone");
    assert!(twice.to_string().contains("Unknown service ID \"web\""), "{twice}");
    again.stop();
    assert_eq!(within(again.wait()).await, Ended::Left);
    assert_eq!(within(again.wait()).await, Ended::Left, "a second call returns the same result");
    assert!(!dir.path().join("one.sock").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn one_process_runs_several_agents_and_dropping_one_ends_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let one = start(config(dir.path(), "one")).expect("starts");
    let mut two = start(config(dir.path(), "two")).expect("starts");
    assert_ne!(one.gossip_addr(), two.gossip_addr());
    let taken = start(config(dir.path(), "one"));
    assert!(matches!(taken, Err(StartError::DataDir(_))), "{taken:?}");
    drop(one);
    let free = async {
        while start(config(dir.path(), "one")).is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    within(free).await;
    two.stop();
    assert_eq!(within(two.wait()).await, Ended::Left);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn impossible_joins_fail_with_a_reason() {
    let dir = tempfile::tempdir().expect("a directory");
    let agent = start(config(dir.path(), "one")).expect("starts");
    let join =
        async |addr: &str| within(client(&agent).join(addr)).await.expect_err("cannot work").to_string();
    let refusal = join("a b").await;
    assert!(refusal.contains("address \"a b\": expected HOST[:PORT]"), "{refusal}");
    let refusal = join("no-such-host.invalid").await;
    assert!(refusal.contains("no-such-host.invalid:7946: "), "{refusal}");
}
