//! A program written for release dc1c511: the calls of the client and of a node that are new in it.

use shoal::client::{Balancer, Client, Endpoint, Error, Query, RankedInstance, Service};
use shoal::node::{Members, Message, Node};
use shoal::testing::Cluster;
use std::path::Path;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);
const OLD_KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
const NEW_KEY: &str = "ICEiIyQlJicoKSorLC0uLzAxMjM0NTY3ODk6Ozw9Pj8=";

fn ports(endpoints: &[Endpoint]) -> Vec<u16> {
    endpoints.iter().map(|endpoint| endpoint.port).collect()
}

/// Uses standbys through the agent at `socket`, which is alone in its cluster, and stops it for a restart.
pub(crate) async fn run(socket: &Path) -> Result<(), Error> {
    let shoal: Client = Client::connect(socket)?;
    shoal.register(Service::new("db").id("primary").port(5432)).await?;
    shoal.register(Service::new("db").id("standby").port(5433).priority(1)).await?;
    assert_eq!(shoal.take_warning(), None);
    assert_eq!(ports(&shoal.resolve("db").await?), [5432]);

    let ranked: Vec<RankedInstance> = shoal.ranked("db", &Query::default(), None).await?;
    let groups: Vec<Vec<Endpoint>> = Endpoint::groups(&ranked);
    assert_eq!(groups.iter().map(|group| ports(group)).collect::<Vec<_>>(), [[5432], [5433]]);

    let balancer: Balancer = shoal.follow("db").await?;
    assert_eq!(ports(&balancer.endpoints()), [5432]);
    balancer.avoid(&groups[0][0], PATIENCE);
    assert_eq!(balancer.choose().map(|endpoint| endpoint.port), Some(5433));

    shoal.register(Service::new("etcd").id("etcd-1").port(2379).all_instances()).await?;
    shoal.register(Service::new("etcd").id("etcd-2").port(2380).all_instances().priority(1)).await?;
    assert_eq!(shoal.resolve("etcd").await?.len(), 2);
    shoal.stop().await
}

/// Uses majorities, tags, numbered messages and keys as a member of a cluster.
pub(crate) async fn run_nodes(data: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let one: Node = Node::builder("one").key(OLD_KEY).data_dir(data).prefer(false).start().await?;
    one.install_key(NEW_KEY).await?;
    one.use_key(NEW_KEY).await?;
    one.remove_key(OLD_KEY).await?;
    let two: Node = Node::builder("two").key(NEW_KEY).join([one.addr()]).start().await?;

    let members: Members = one.wait_for_peer(PATIENCE).await?;
    two.wait_for_peer(PATIENCE).await?;
    assert_eq!(members.live_count(), 2);
    assert!(members.has_majority() && members.has_majority_of(3) && !members.has_majority_of(4));
    assert_eq!(members.first_live().map(|member| member.name().to_owned()).as_deref(), Some("one"));
    assert_ne!(one.owns("key"), two.owns("key"));

    one.set_tag("role", "db").await?;
    assert_eq!(one.members().get("one").ok_or("a node is a member")?.tag("role"), Some("db"));
    one.register(Service::new("db").id("primary").port(5432)).await?;
    one.register(Service::new("db").id("standby").port(5433).priority(1)).await?;
    assert_eq!(one.resolve("db").len(), 2);

    let mut messages = one.subscribe("reload");
    two.broadcast("reload", "now")?;
    let Message { number, .. } = messages.next().await.ok_or("expected a message")?;
    assert!(number.is_some());

    two.leave(PATIENCE).await?;
    assert!(one.is_running() && !two.is_running() && !two.owns("key"));

    let cluster: Cluster = Cluster::start(2).await?;
    let network = cluster.network();
    assert_eq!(network.number_of(cluster.node(1).addr()), Some(1));
    assert!(network.is_reachable(0, 1));
    Ok(())
}
