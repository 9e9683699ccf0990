use super::endpoints::Assignment;
use super::messages::{
    Any, Cluster, ClusterLoadAssignment, DeltaDiscoveryRequest, DeltaDiscoveryResponse, DiscoveryRequest,
    DiscoveryResponse, Listener, RouteConfiguration, RpcStatus as Reason, XdsNode, health,
};
use super::resource::{Resource, ResourceKind, configuration};
use super::session::{Incremental, NAMES_MAX, RequestMeaning, StateOfTheWorld, XdsSession};
use super::table::XdsTable;
use crate::model::{Generation, MemberStatus, NodeId, NodeName, NodeRecord, ServiceRecord, Version, Weights};
use crate::serve::api::testing::{World, key, member, service_record};
use axum::body::Body;
use bytes::{BufMut as _, Bytes, BytesMut};
use http::{Request, header};
use http_body_util::BodyExt as _;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tower::ServiceExt as _;

/// The endpoints of a resource: priority, zone, weight of the locality, and the address of each with its health.
type Shown = Vec<(u32, String, u32, Vec<(String, i32)>)>;

fn shown(body: &Bytes) -> Shown {
    let assignment = ClusterLoadAssignment::decode(body.clone()).expect("is valid");
    let localities = assignment.endpoints.into_iter().map(|locality| {
        let place = locality.locality.expect("has a place");
        let endpoints = locality.lb_endpoints.into_iter().map(|it| {
            let address = it.endpoint.and_then(|it| it.address?.socket_address).expect("has an address");
            (format!("{}:{}", address.address, address.port_value), it.health_status)
        });
        let weight = locality.load_balancing_weight.expect("gRPC needs one").value;
        (locality.priority, format!("{}{}", place.zone, place.sub_zone), weight, endpoints.collect())
    });
    localities.collect()
}

fn at(address: &str) -> (String, i32) {
    (address.to_owned(), health::HEALTHY)
}

fn endpoints_of(world: &World, name: &str) -> Shown {
    shown(&Assignment::new(name, &world.context.view.load(), []).resource.body)
}

fn weighing(record: ServiceRecord, passing: u16) -> ServiceRecord {
    ServiceRecord { weights: Weights { passing, warning: 0 }, ..record }
}

/// A world whose own node n1 is in zone a, as n2. n3 is in zone b.
fn with_zones() -> World {
    let world = World::new();
    for (node, number, zone) in [("n1", 1, "a"), ("n2", 2, "a"), ("n3", 3, "b")] {
        let member = member(node, number, MemberStatus::Alive);
        let name = NodeName::new(node).expect("is valid");
        let tags = [("zone".to_owned(), zone.to_owned())].into();
        let record = NodeRecord { tags, ..NodeRecord::new(name, NodeId([number; 16]), member.addr) };
        world.edit(|builder| {
            builder.set_member(member);
            builder.set_node(key(node), Some((Generation(1), Version(1), record)));
        });
    }
    world
}

#[tokio::test]
async fn own_zone_comes_first_and_weights_have_localities() {
    let world = with_zones();
    world.service("n1", service_record("w1", "web", &["v1"], 80));
    world.service("n2", weighing(service_record("w2", "web", &["v2"], 80), 3));
    world.service("n3", service_record("w3", "web", &["v2"], 80));
    let here = [
        (0, "aweight 1".to_owned(), 1, vec![at("10.0.0.1:80")]),
        (0, "aweight 3".to_owned(), 3, vec![at("10.0.0.2:80")]),
    ];
    let there = (1, "b".to_owned(), 1, vec![at("10.0.0.3:80")]);
    assert_eq!(endpoints_of(&world, "web"), [here.to_vec(), vec![there]].concat());
    // Priorities have no gaps.
    assert_eq!(endpoints_of(&world, "v2.WEB").len(), 2);
    world.edit(|builder| builder.set_member(member("n2", 2, MemberStatus::Failed)));
    assert_eq!(endpoints_of(&world, "v2.web"), [(0, "b".to_owned(), 1, vec![at("10.0.0.3:80")])]);
    assert_eq!(endpoints_of(&world, "v9.web"), []);
}

#[tokio::test]
async fn unusable_instances_are_left_out() {
    let world = World::new();
    let with = |id: &str, address: &str, port| {
        let record = service_record(id, "web", &[], port);
        ServiceRecord { address: address.to_owned(), ..record }
    };
    world.service("n1", with("a", "[fd00::1]", 80));
    world.service("n1", with("b", "db.example", 80));
    world.service("n1", with("c", "10.0.0.9", 0));
    world.service("n1", with("same-as-a", "fd00::1", 80));
    let view = world.context.view.load();
    let assignment = Assignment::new("web", &view, []);
    assert_eq!(assignment.unusable, 2);
    assert_eq!(shown(&assignment.resource.body), [(0, String::new(), 1, vec![at("fd00::1:80")])]);
}

fn ask(kind: ResourceKind, names: &[&str], nonce: &str) -> DiscoveryRequest {
    DiscoveryRequest {
        type_url: kind.type_url().to_owned(),
        resource_names: names.iter().map(|name| (*name).to_owned()).collect(),
        response_nonce: nonce.to_owned(),
        ..DiscoveryRequest::default()
    }
}

fn resource(text: &str) -> Resource {
    Resource::new(&ClusterLoadAssignment {
        cluster_name: text.to_owned(),
        ..ClusterLoadAssignment::default()
    })
}

#[test]
fn state_of_the_world_sends_each_version_once() {
    let mut session = StateOfTheWorld::of(None);
    let none = |_: &str| None;
    let one = |name: &str| Some(resource(name));
    assert_eq!(session.take(ask(ResourceKind::Endpoints, &["a", "b"], "")), RequestMeaning::Accepted);
    assert!(session.respond(&none).is_none(), "they are not known yet");
    let (_, first) = session.respond(&one).expect("both are new");
    assert_eq!(first.resources.len(), 2);
    // Nothing more until the client has answered.
    session.changed("a".into());
    let other = |name: &str| Some(resource(&format!("new {name}")));
    assert!(session.respond(&other).is_none());
    session.take(ask(ResourceKind::Endpoints, &["a", "b"], &first.nonce));
    let (_, second) = session.respond(&other).expect("one has changed");
    assert_eq!(second.resources.len(), 1);
    assert_ne!(first.version_info, second.version_info);
    // A request that crossed the response changes nothing, because the client repeats it.
    session.take(ask(ResourceKind::Endpoints, &["a"], &first.nonce));
    assert_eq!(session.names_of_endpoints().count(), 2);
    let error = Reason { message: "no".to_owned() };
    let rejection =
        DiscoveryRequest { error_detail: Some(error), ..ask(ResourceKind::Endpoints, &["a"], &second.nonce) };
    assert_eq!(session.take(rejection), RequestMeaning::Rejected(ResourceKind::Endpoints, "no".to_owned()));
    session.changed("a".into());
    assert!(session.respond(&other).is_none(), "a rejected version is not repeated");
    session.take(ask(ResourceKind::Endpoints, &["a", "b"], &second.nonce));
    assert!(session.respond(&other).is_some(), "b is a new subscription");
}

#[test]
fn responses_with_listeners_and_clusters_are_complete() {
    let mut session = StateOfTheWorld::of(None);
    let none = |_: &str| None;
    session.take(ask(ResourceKind::Cluster, &["a"], ""));
    let (_, first) = session.respond(&none).expect("exists");
    session.take(ask(ResourceKind::Cluster, &["a", "b", "xdstp://x/y"], &first.nonce));
    let (_, second) = session.respond(&none).expect("b is new");
    assert_eq!(second.resources.len(), 2);
    // Envoy asks for all listeners, and waits for an answer.
    session.take(ask(ResourceKind::Listener, &[], ""));
    let (_, third) = session.respond(&none).expect("is owed");
    assert_eq!((third.resources.len(), third.type_url.as_str()), (0, ResourceKind::Listener.type_url()));
}

#[test]
fn incremental_sends_what_the_client_lacks() {
    let mut session = Incremental::of(Some(ResourceKind::Endpoints));
    let one = |name: &str| Some(resource(name));
    let version = |name: &str| format!("{:016x}", resource(name).version);
    let subscribe = |names: &[&str], known: &[(&str, String)]| DeltaDiscoveryRequest {
        resource_names_subscribe: names.iter().map(|name| (*name).to_owned()).collect(),
        initial_resource_versions: known.iter().map(|(k, v)| ((*k).to_owned(), v.clone())).collect(),
        ..DeltaDiscoveryRequest::default()
    };
    session.take(subscribe(&["a", "b"], &[("a", version("a"))]));
    let (_, first) = session.respond(&one).expect("b is new");
    assert_eq!(first.resources.iter().map(|it| it.name.as_str()).collect::<Vec<_>>(), ["b"]);
    let answer = DeltaDiscoveryRequest { response_nonce: first.nonce, ..DeltaDiscoveryRequest::default() };
    session.take(answer);
    assert!(session.respond(&one).is_none());
    // A repeated subscription asks for the resource again.
    session.take(subscribe(&["a"], &[("a", version("a"))]));
    assert_eq!(session.respond(&one).expect("is sent again").1.resources.len(), 1);
    // A client that has everything hears so.
    let mut session = Incremental::of(Some(ResourceKind::Endpoints));
    session.take(subscribe(&["a"], &[("a", version("a"))]));
    assert_eq!(session.respond(&one).expect("is owed").1.resources.len(), 0);
}

#[test]
fn names_are_limited_and_unknown_types_are_reported() {
    let names: Vec<String> = (0..=NAMES_MAX).map(|n| n.to_string()).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut session = StateOfTheWorld::of(None);
    assert_eq!(session.take(ask(ResourceKind::Route, &names[1..], "")), RequestMeaning::Accepted);
    assert_eq!(session.take(ask(ResourceKind::Cluster, &names[..1], "")), RequestMeaning::TooMany);
    let secret = DiscoveryRequest { type_url: "x".to_owned(), ..DiscoveryRequest::default() };
    assert_eq!(session.take(secret), RequestMeaning::UnknownType("x".to_owned()));
}

#[tokio::test]
async fn names_of_all_streams_are_limited() {
    let app = World::new().api().0;
    let inbox = Arc::default();
    let seat = |n: usize| XdsTable::subscribe(&app, &n.to_string().into(), &inbox);
    let mut seats: Vec<_> = (0..super::table::NAMES_MAX).map(seat).collect();
    assert!(seats.iter().all(Option::is_some));
    assert!(seat(usize::MAX).is_none() && seat(7).is_some());
    seats.pop();
    assert!(seat(usize::MAX).is_some(), "there is room again");
}

#[test]
fn configuration_leads_from_the_name_to_its_endpoints() {
    let listener = Listener::decode(configuration(ResourceKind::Listener, "web").body).expect("is valid");
    assert_eq!(listener.name, "web");
    let route = RouteConfiguration::decode(configuration(ResourceKind::Route, "web").body).expect("is valid");
    let action = route.virtual_hosts[0].routes[0].route.as_ref().expect("has an action");
    let cluster =
        Cluster::decode(configuration(ResourceKind::Cluster, &action.cluster).body).expect("is valid");
    assert_eq!(cluster.eds_cluster_config.expect("has one").service_name, "web");
}

/// A client on a stream, without a connection.
struct Client {
    send: mpsc::Sender<Bytes>,
    body: Body,
}

fn framed(message: &impl Message) -> Bytes {
    let mut frame = BytesMut::new();
    frame.put_u8(0);
    frame.put_u32(u32::try_from(message.encoded_len()).expect("is short"));
    message.encode(&mut frame).expect("fits");
    frame.freeze()
}

impl Client {
    async fn open(world: &World, method: &str) -> Self {
        let (send, receive) = mpsc::channel(8);
        let body = futures_util::stream::unfold(receive, |mut receive| async move {
            let bytes: Bytes = receive.recv().await?;
            Some((Ok::<_, std::convert::Infallible>(bytes), receive))
        });
        let reply = call(world, method, Body::from_stream(body)).await;
        assert!(!reply.headers().contains_key("grpc-status"), "{reply:?}");
        Self { send, body: reply.into_body() }
    }

    async fn ask(&self, request: &impl Message) {
        self.send.send(framed(request)).await.expect("the stream is open");
    }

    async fn receive<M: Message + Default>(&mut self) -> M {
        let frame = tokio::time::timeout(Duration::from_secs(10), self.body.frame()).await;
        let data = frame.expect("in time").expect("is open").expect("is valid").into_data().expect("is data");
        M::decode(data.slice(5..)).expect("is valid")
    }
}

async fn call(world: &World, path: &str, body: Body) -> http::Response<Body> {
    let mut request =
        Request::post(path).header(header::CONTENT_TYPE, "application/grpc").body(body).expect("is valid");
    *request.version_mut() = http::Version::HTTP_2;
    send(world, request).await
}

async fn send(world: &World, request: Request<Body>) -> http::Response<Body> {
    world.router.clone().oneshot(request).await.expect("routers do not fail")
}

const STREAM: &str = "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";
const DELTA: &str = "/envoy.service.endpoint.v3.EndpointDiscoveryService/DeltaEndpoints";

/// The port and the weight of each endpoint that a client of this name sends requests to.
pub(crate) async fn first_priority(world: &World, name: &str) -> Vec<(u32, u32)> {
    let mut client = Client::open(world, STREAM).await;
    client.ask(&ask(ResourceKind::Endpoints, &[name], "")).await;
    let response: DiscoveryResponse = client.receive().await;
    let assignment = ClusterLoadAssignment::decode(response.resources[0].value.clone()).expect("is valid");
    let endpoints =
        assignment.endpoints.into_iter().filter(|it| it.priority == 0).flat_map(|it| it.lb_endpoints);
    let shown = endpoints
        .filter(|it| it.health_status != health::DRAINING)
        .map(|it| Some((it.endpoint?.address?.socket_address?.port_value, it.load_balancing_weight?.value)));
    shown.map(|it| it.expect("has an address and a weight")).collect()
}

#[tokio::test]
async fn streams_get_changes_and_release_what_they_held() {
    let world = World::new();
    world.service("n1", service_record("w1", "web", &[], 80));
    let mut client = Client::open(&world, STREAM).await;
    client.ask(&ask(ResourceKind::Endpoints, &["web"], "")).await;
    let first: DiscoveryResponse = client.receive().await;
    let bodies = |resources: &[Any]| -> Vec<usize> {
        resources.iter().map(|it| shown(&it.value).iter().map(|it| it.3.len()).sum()).collect()
    };
    assert_eq!(bodies(&first.resources), [1]);
    client.ask(&ask(ResourceKind::Endpoints, &["web"], &first.nonce)).await;
    world.service("n1", service_record("w2", "web", &[], 81));
    let second: DiscoveryResponse = client.receive().await;
    assert_eq!(bodies(&second.resources), [2]);

    let mut other = Client::open(&world, DELTA).await;
    let node = Some(XdsNode { id: "me".to_owned(), user_agent_name: String::new() });
    let names = vec!["web".to_owned()];
    other.ask(&DeltaDiscoveryRequest { node, resource_names_subscribe: names, ..Default::default() }).await;
    let found: DeltaDiscoveryResponse = other.receive().await;
    assert_eq!(found.resources.len(), 1);
    let metrics = world.get("/metrics").await.body;
    for line in
        ["shoal_xds_streams 2\n", "shoal_xds_names 1\n", "shoal_xds_responses_total{type=\"endpoints\"} 3\n"]
    {
        assert!(metrics.contains(line), "{line}{metrics}");
    }
    drop((client, other));
    let metrics = world.get("/metrics").await.body;
    assert!(
        metrics.contains("shoal_xds_streams 0\n") && metrics.contains("shoal_xds_names 0\n"),
        "{metrics}"
    );
}

#[tokio::test]
async fn other_calls_are_refused_with_a_reason() {
    let world = World::new();
    let status = |reply: &http::Response<Body>| -> BTreeMap<String, String> {
        let headers = reply.headers().iter();
        headers.map(|(name, value)| (name.to_string(), value.to_str().expect("is text").to_owned())).collect()
    };
    let reply =
        call(&world, "/envoy.service.secret.v3.SecretDiscoveryService/StreamSecrets", Body::empty()).await;
    assert_eq!(status(&reply)["grpc-status"], "12");
    assert!(status(&reply)["grpc-message"].contains("AggregatedDiscoveryService"), "{reply:?}");
    let mut request = Request::get("/v1/agent/self").body(Body::empty()).expect("is valid");
    *request.version_mut() = http::Version::HTTP_2;
    assert_eq!(send(&world, request).await.status(), 415);
}

#[test]
fn cluster_lifts_the_limit_of_calls_in_flight() {
    let cluster = Cluster::decode(configuration(ResourceKind::Cluster, "web").body).expect("is valid");
    let limit = cluster.circuit_breakers.expect("has them").thresholds.remove(0).max_requests;
    assert_eq!(limit.map(|limit| limit.value), Some(0x7fff_ffff));
}

#[tokio::test(start_paused = true)]
async fn agent_without_its_cluster_answers_only_new_clients_of_known_services() {
    let world = World::new();
    let set_state = |state| world.edit(|builder| builder.set_catalog_state(state, Vec::new()));
    set_state(crate::model::CatalogState::Unreached);
    world.service("n1", service_record("w1", "web", &[], 80));
    let began = tokio::time::Instant::now();
    let seconds_until_answer = async |name: &str, version: &str| {
        let mut client = Client::open(&world, STREAM).await;
        client
            .ask(&DiscoveryRequest {
                version_info: version.to_owned(),
                ..ask(ResourceKind::Endpoints, &[name], "")
            })
            .await;
        client.body.frame().await.expect("is open").expect("is valid");
        began.elapsed().as_secs()
    };
    let (new, unknown, resumed, resumed_and_unknown, ()) = tokio::join!(
        seconds_until_answer("web", ""),
        seconds_until_answer("db", ""),
        seconds_until_answer("web", "1"),
        seconds_until_answer("db", "1"),
        async {
            tokio::time::sleep(Duration::from_secs(25)).await;
            set_state(crate::model::CatalogState::Complete);
        }
    );
    assert_eq!((new, unknown, resumed, resumed_and_unknown), (0, 25, 25, 25));
}

#[tokio::test]
async fn single_writer_has_no_other_endpoint() {
    let [own, linked] = [(); 2].map(|()| with_zones());
    linked.service("n3", service_record("far", "db", &[], 3));
    let endpoints = |own: &World| {
        let (own, linked) = (own.context.view.load(), linked.context.view.load());
        let localities = shown(&Assignment::new("db", &own, [&*linked]).resource.body);
        localities.into_iter().flat_map(|(.., endpoints)| endpoints).collect::<Vec<_>>()
    };
    let register = |node: &str, port: u16| {
        let mut record = service_record("db", "db", &[], port);
        record.meta.insert(crate::model::SINGLE_WRITER_KEY.to_owned(), "true".to_owned());
        own.service(node, record);
    };
    register("n1", 1);
    assert_eq!(endpoints(&own), [at("10.0.0.1:1")]);
    register("n2", 2);
    assert_eq!(endpoints(&own), [], "a conflict does not fail over");
    let drain = crate::model::CheckId::new(crate::model::NODE_MAINTENANCE).expect("is valid");
    let drain = crate::model::CheckRecord::new(drain, None, crate::model::CheckStatus::Critical);
    own.edit(|builder| builder.put_check(key("n1"), crate::model::PackedCheck::new(&drain)));
    assert_eq!(endpoints(&own), [at("10.0.0.2:2")], "the old writer does not drain alongside the new one");
}
