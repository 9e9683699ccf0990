//! Asks an agent through each of its interfaces, and puts the responses into a form that can be compared.

use super::catalog::{AddressKind, ModelCatalog, pick};
use super::rule::{AskedAddress, AskedClusters, Group, ModelRequest};
use crate::agent::dns::{self, DnsServer};
use crate::agent::testing::TestAgent;
use crate::client::{Balancer, Client, Endpoint};
use crate::model::PreparedQuery;
use crate::serve::api::access::Caller;
use crate::serve::api::testing::{World, key};
use crate::serve::clusters::ClusterReader;
use crate::serve::dns::Options;
use crate::view::{ViewBuilder, ZoneCallers};
use domain::base::iana::Rtype;
use domain::base::{Message, MessageBuilder, Name};
use domain::rdata::AllRecordData;
use futures_util::StreamExt as _;
use rand::RngExt as _;
use rand::rngs::SmallRng;
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;
use tower::ServiceExt as _;

/// The instances of a response. Each is its port, with its weight if the interface has one, or its IP address.
pub(super) type Shown = BTreeSet<String>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Interface {
    /// `?passing`, `?preferred`, `?ranked`, or `?stale` for a client that drops critical entries itself, and
    /// whether the caller is on another host.
    Http(&'static str, bool),
    /// The record type, and whether the name is that of a prepared query.
    Dns(Rtype, bool),
    PreparedQuery,
    Xds,
    Client,
    ClientChoice,
    Embedded,
    EmbeddedChoice,
}

impl Interface {
    pub(super) fn draw(rng: &mut SmallRng) -> Self {
        match rng.random_range(0..38) {
            0..12 => Self::Http(pick(rng, &["passing", "preferred", "ranked", "stale"]), rng.random()),
            12..24 => Self::Dns(pick(rng, &[Rtype::A, Rtype::AAAA, Rtype::SRV]), rng.random_bool(0.3)),
            24..28 => Self::PreparedQuery,
            28..32 => Self::Xds,
            _ => pick(rng, &[Self::Client, Self::ClientChoice, Self::Embedded, Self::EmbeddedChoice]),
        }
    }

    /// A request that this interface can express.
    pub(super) fn draw_request(self, catalog: &ModelCatalog, rng: &mut SmallRng) -> ModelRequest {
        let local = ModelRequest::of_local_caller(catalog);
        let any = ModelRequest::draw(catalog, rng);
        let by_name = ModelRequest {
            tags: any.tags.iter().copied().take(usize::from(!any.named_port)).collect(),
            named_port: any.named_port,
            clusters: any.clusters,
            ..local.clone()
        };
        let prepared = ModelRequest {
            without_tag: rng.random_bool(0.2).then_some("y"),
            named_port: false,
            node: None,
            clusters: pick(rng, &[AskedClusters::Own, AskedClusters::Any]),
            ..any.clone()
        };
        match self {
            Self::Http(listing, is_remote) => {
                let has_zone_preference = if is_remote {
                    catalog.settings.zone_callers == ZoneCallers::All
                } else {
                    any.has_zone_preference
                };
                let any = ModelRequest { has_zone_preference, ..any };
                if listing == "stale" {
                    return ModelRequest {
                        only_passing: false,
                        only_priority: true,
                        named_port: false,
                        node: None,
                        ..any
                    };
                }
                if listing != "passing" {
                    return ModelRequest { chooses_one: rng.random_bool(0.3), ..any };
                }
                ModelRequest {
                    only_passing: true,
                    only_silence: !catalog.settings.in_passing,
                    named_port: false,
                    node: None,
                    ..any
                }
            }
            Self::Dns(rtype, is_prepared) => {
                let request = if is_prepared { prepared } else { by_name };
                let address = match rtype {
                    Rtype::A => AskedAddress::Ipv4,
                    Rtype::AAAA => AskedAddress::Ipv6,
                    _ => AskedAddress::Any,
                };
                ModelRequest {
                    address,
                    only_passing: request.only_passing || catalog.dns_only_passing,
                    ..request
                }
            }
            Self::PreparedQuery => prepared,
            Self::Xds => ModelRequest {
                address: AskedAddress::NoName,
                clusters: AskedClusters::Any,
                has_zone_preference: true,
                ..by_name
            },
            Self::Client => ModelRequest { clusters: any.clusters, ..local },
            Self::ClientChoice => ModelRequest { clusters: any.clusters, chooses_one: true, ..local },
            Self::Embedded => local,
            Self::EmbeddedChoice => ModelRequest { chooses_one: true, ..local },
        }
    }

    /// What this interface makes of a group.
    pub(super) fn show(self, group: &Group, request: &ModelRequest) -> Shown {
        let with_weights = |least: u16| {
            let found = group.iter().filter(|(_, weight)| *weight >= least);
            found.map(|(it, weight)| format!("{} x{weight}", it.port(request.named_port))).collect()
        };
        match self {
            Self::Dns(Rtype::SRV, _) | Self::Client | Self::Embedded => with_weights(0),
            Self::Xds | Self::ClientChoice | Self::EmbeddedChoice => with_weights(1),
            Self::Http("ranked", _) => {
                group.iter().map(|(it, weight)| format!("{} x{weight}", it.port(false))).collect()
            }
            Self::Http(..) | Self::PreparedQuery => {
                group.iter().map(|(it, _)| it.port(false).to_string()).collect()
            }
            Self::Dns(rtype, _) => {
                let ips: Shown = group
                    .iter()
                    .filter_map(|(it, _)| if rtype == Rtype::A { it.ipv4() } else { it.ipv6() })
                    .collect();
                let has_name = group.iter().any(|(it, _)| it.address == AddressKind::Name);
                if ips.is_empty() && has_name { ["alias".to_owned()].into() } else { ips }
            }
        }
    }

    pub(super) fn accepts(self, expected: &Shown, got: &Shown) -> bool {
        match self {
            Self::ClientChoice | Self::EmbeddedChoice => {
                got.is_subset(expected) && got.is_empty() == expected.is_empty()
            }
            _ => got == expected,
        }
    }
}

/// The agent's servers on real sockets, with a catalog that does not come from gossip.
pub(super) struct ServingAgent {
    agent: TestAgent,
    linked: ViewBuilder,
    dns: (SocketAddr, DnsServer),
    client: Client,
    follower: Balancer,
    runtime: Runtime,
}

impl ServingAgent {
    pub(super) fn start(catalog: &ModelCatalog) -> Self {
        let (agent, runtime) = (TestAgent::start(), Runtime::new().unwrap());
        let world = agent.world();
        let linked = catalog.link(&world);
        let sockets = dns::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let options = Options { only_passing: catalog.dns_only_passing, ..Options::default() };
        let clusters = ClusterReader::new(world.context.view.clone(), world.context.requests.clone());
        let dns = (
            sockets.addr().unwrap(),
            DnsServer::start(
                runtime.handle(),
                sockets,
                options,
                clusters,
                Arc::default(),
                &Default::default(),
                None,
            )
            .unwrap(),
        );
        let client = Client::connect(agent.socket()).unwrap();
        let follower = runtime.block_on(client.follow("web")).unwrap();
        let mut agent = Self { agent, linked, dns, client, follower, runtime };
        agent.show(catalog);
        agent
    }

    pub(super) fn show(&mut self, catalog: &ModelCatalog) {
        self.agent.world().edit(|builder| catalog.own.show(builder));
        catalog.linked.show(&mut self.linked);
        self.linked.publish();
    }

    pub(super) fn get(&self, path: &str) -> Value {
        self.runtime.block_on(self.agent.world().get(path)).json()
    }

    /// The instances in the first event of a stream with `?routing`.
    pub(super) fn streamed(&self) -> Vec<Value> {
        let response = self
            .runtime
            .block_on(self.agent.world().router.clone().oneshot(World::request(
                "GET",
                "/v1/shoal/watch?service=web&routing",
                "",
            )))
            .unwrap();
        let (mut body, mut text) = (response.into_body().into_data_stream(), Vec::new());
        while !text.ends_with(b"\n\n") {
            text.extend(self.runtime.block_on(body.next()).unwrap().unwrap());
        }
        let text = String::from_utf8(text).unwrap();
        let snapshot: Value = serde_json::from_str(text.split_once("data: ").unwrap().1).unwrap();
        snapshot["instances"].as_array().unwrap().clone()
    }

    /// What a client has that follows the service, as soon as that `is_right`, or after ten seconds.
    pub(super) fn followed_until(&self, is_right: impl Fn(&Shown) -> bool) -> Shown {
        let current = || shown(self.follower.endpoints());
        let poll = async {
            while !is_right(&current()) {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        drop(self.runtime.block_on(async { tokio::time::timeout(Duration::from_secs(10), poll).await }));
        current()
    }

    pub(super) fn ask(&self, interface: Interface, request: &ModelRequest) -> Shown {
        let world = self.agent.world();
        let cluster = request.clusters.name();
        let label = if request.named_port { Some("http.port") } else { request.tags.first().copied() };
        let name = label.map_or_else(|| "web".to_owned(), |label| format!("{label}.web"));
        let (client, view) = (self.client.in_cluster(cluster), world.context.view.load());
        match interface {
            Interface::Http(listing, is_remote) => {
                self.runtime.block_on(health(&world, listing, is_remote, cluster, request))
            }
            Interface::Dns(rtype, false) => self.dig(&format!("{name}.service.{cluster}.consul"), rtype),
            Interface::Dns(rtype, true) => {
                prepare(&world, request);
                self.dig("q.query.consul", rtype)
            }
            Interface::PreparedQuery => {
                prepare(&world, request);
                let response = self.runtime.block_on(world.get("/v1/query/q/execute")).json();
                response["Nodes"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|it| it["Service"]["Port"].to_string())
                    .collect()
            }
            Interface::Xds => {
                let endpoints = self.runtime.block_on(crate::serve::api::first_priority(&world, &name));
                endpoints.into_iter().map(|(port, weight)| format!("{port} x{weight}")).collect()
            }
            Interface::Client => shown(self.runtime.block_on(client.resolve("web")).unwrap()),
            Interface::ClientChoice => {
                shown((0..4).filter_map(|_| self.runtime.block_on(client.choose("web")).unwrap()))
            }
            Interface::Embedded => shown(crate::node::embed::members::endpoints(&view, "web", false)),
            Interface::EmbeddedChoice => {
                shown((0..16).filter_map(|_| crate::node::embed::members::choice(&view, "web")))
            }
        }
    }

    fn dig(&self, name: &str, rtype: Rtype) -> Shown {
        let mut query = MessageBuilder::new_vec().question();
        query.push((Name::vec_from_str(name).unwrap(), rtype)).unwrap();
        let query = query.finish();
        let mut stream = TcpStream::connect(self.dns.0).unwrap();
        stream.write_all(&[&u16::try_from(query.len()).unwrap().to_be_bytes(), &query[..]].concat()).unwrap();
        let mut length = [0; 2];
        stream.read_exact(&mut length).unwrap();
        let mut response = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut response).unwrap();
        let response = Message::from_octets(response).unwrap();
        let records = response.answer().unwrap().limit_to::<AllRecordData<_, _>>();
        let shown: Shown = records
            .map(|record| match record.unwrap().into_data() {
                AllRecordData::Srv(it) => format!("{} x{}", it.port(), it.weight()),
                AllRecordData::Cname(_) => "alias".to_owned(),
                other => other.to_string(),
            })
            .collect();
        // Records after an alias are those of its target.
        if shown.contains("alias") { ["alias".to_owned()].into() } else { shown }
    }
}

fn shown(endpoints: impl IntoIterator<Item = Endpoint>) -> Shown {
    endpoints.into_iter().map(|it| format!("{} x{}", it.port, it.weight)).collect()
}

async fn health(
    world: &World,
    listing: &str,
    is_remote: bool,
    cluster: &str,
    request: &ModelRequest,
) -> Shown {
    let mut parameters = vec![listing.to_owned(), format!("dc={cluster}")];
    parameters.extend(request.tags.iter().map(|tag| format!("tag={tag}")));
    parameters.extend(request.node.iter().map(|node| format!("node={node}")));
    let flags = [
        (request.named_port, "port=http"),
        (request.only_blue, "filter=Service.Meta.colour==blue"),
        (request.only_passing, "passing"),
        (request.chooses_one, "prefer=passing"),
    ];
    parameters.extend(flags.iter().filter(|(is_set, _)| *is_set).map(|(_, text)| (*text).to_owned()));
    let mut asked = World::request("GET", &format!("/v1/health/service/web?{}", parameters.join("&")), "");
    asked.headers_mut().insert("host", "localhost".parse().unwrap());
    asked
        .extensions_mut()
        .insert(Caller::Tcp(if is_remote { "10.9.9.9:1" } else { "127.0.0.1:1" }.parse().unwrap()));
    let entries = world.send(asked).await.json();
    let entries = entries.as_array().unwrap().iter();
    if listing == "ranked" {
        return entries
            .filter(|it| it["Rank"] == 0)
            .map(|it| format!("{} x{}", it["Service"]["Port"], it["Weight"]))
            .collect();
    }
    let is_usable =
        |entry: &&Value| entry["Checks"].as_array().unwrap().iter().all(|it| it["Status"] != "critical");
    // consul-template selects by status again. Only a last resort may have a warning.
    let passes = |entry: &&Value| {
        let checks = entry["Checks"].as_array().unwrap();
        checks[0]["Status"] == "warning" || checks.iter().all(|it| it["Status"] == "passing")
    };
    let used = entries.filter(|entry| match listing {
        "stale" => is_usable(entry),
        "passing" => passes(entry),
        _ => true,
    });
    used.map(|it| it["Service"]["Port"].to_string()).collect()
}

/// Defines the prepared query `q`.
fn prepare(world: &World, request: &ModelRequest) {
    let tags = request.tags.iter().map(|tag| (*tag).to_owned());
    let query = PreparedQuery {
        name: "q".to_owned(),
        service: "web".to_owned(),
        tags: tags.chain(request.without_tag.map(|tag| format!("!{tag}"))).collect(),
        service_meta: request
            .only_blue
            .then(|| ("colour".to_owned(), "blue".to_owned()))
            .into_iter()
            .collect(),
        only_passing: request.only_passing,
        nearest_clusters: (request.clusters == AskedClusters::Any).into(),
        ..PreparedQuery::default()
    };
    world.edit(|builder| builder.set_query(key("n1"), "q", Some(query)));
}
