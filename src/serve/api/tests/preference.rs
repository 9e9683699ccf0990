//! The preference rule in answers over HTTP.

use crate::model::{
    ALL_INSTANCES_KEY, CheckStatus, Generation, Member, MemberStatus, NodeId, NodeName, NodeRecord,
    PRIORITY_KEY, PreparedQuery, ServiceLocality, ServiceRecord, Silence, Version,
};
use crate::serve::api::access::Caller;
use crate::serve::api::testing::{Answer, World, key, member, service_record};
use crate::view::{PreferenceSettings, ZoneCallers};
use std::time::Duration;

/// Nodes n1, n2, ... in these zones. The agent runs on n1.
pub(super) fn hosts(zones: &[&str], settings: PreferenceSettings) -> World {
    let world = World::new();
    world.edit(|view| view.set_preference(settings));
    (1..).zip(zones).for_each(|(number, zone)| place(&world, number, zone));
    world
}

pub(super) fn place(world: &World, number: u8, zone: &str) {
    let name = format!("n{number}");
    let member = member(&name, number, MemberStatus::Alive);
    let mut record =
        NodeRecord::new(NodeName::new(&name).unwrap(), NodeId::from_random(number.into()), member.addr);
    record.tags.insert("zone".to_owned(), zone.to_owned());
    world.edit(|view| {
        view.set_member(member);
        view.set_node(key(&name), Some((Generation(1), Version(1), record)));
    });
}

fn web(id: &str) -> ServiceRecord {
    service_record(id, "web", &[id], 80)
}

fn with_meta(id: &str, key: &str, value: &str) -> ServiceRecord {
    ServiceRecord { meta: [(key.to_owned(), value.to_owned())].into(), ..web(id) }
}

/// One instance in each of two zones, and a standby in the first.
fn two_zones(settings: PreferenceSettings) -> World {
    let world = hosts(&["a", "b"], settings);
    world.service("n1", web("near"));
    world.service("n2", web("far"));
    world.service("n1", with_meta("spare", PRIORITY_KEY, "1"));
    world
}

fn silence(world: &World, number: u8, silence: Option<Silence>) {
    world.edit(|view| {
        view.set_member(Member { silence, ..member(&format!("n{number}"), number, MemberStatus::Alive) })
    });
}

/// The ids, each with its rank and the reason if it is left out.
fn shown(answer: &Answer) -> String {
    let one = |entry: &serde_json::Value| {
        let why = entry["LeftOut"].as_str().map(|why| format!(":{}:{why}", entry["Rank"]));
        format!("{}{}", entry["Service"]["ID"].as_str().unwrap(), why.unwrap_or_default())
    };
    answer.json().as_array().unwrap().iter().map(one).collect::<Vec<_>>().join(" ")
}

async fn ask(world: &World, query: &str) -> String {
    shown(&world.get(&format!("/v1/health/service/web?{query}")).await)
}

#[tokio::test]
async fn own_zone_comes_first_and_standbys_last() {
    let world = two_zones(PreferenceSettings::default());
    assert_eq!(ask(&world, "ranked").await, "near spare:2:standby far:1:zone");
    assert_eq!(ask(&world, "").await, "near spare far");
    assert_eq!(ask(&world, "passing").await, "near far");
    assert_eq!(ask(&world, "preferred").await, "near");
    world.checked_service("n1", web("near"), CheckStatus::Critical);
    assert_eq!(ask(&world, "ranked&passing").await, "spare:1:standby far");
    assert_eq!(shown(&world.get("/preferred/v1/health/service/web").await), "far");
    world.no_service("n2", "far");
    assert_eq!(ask(&world, "ranked&passing").await, "spare");
}

#[tokio::test]
async fn only_instances_that_fit_the_request_are_compared() {
    let world = two_zones(PreferenceSettings { in_passing: true, ..Default::default() });
    assert_eq!(ask(&world, "passing").await, "near");
    assert_eq!(ask(&world, "passing&tag=spare").await, "spare");
    assert_eq!(ask(&world, "passing&filter=Service.ID!=near").await, "far");
    assert_eq!(ask(&world, "ranked&node=n1").await, "near spare:1:standby far");
    let query = PreparedQuery {
        name: "q".into(),
        service: "web".into(),
        tags: vec!["!near".into()],
        ..Default::default()
    };
    world.edit(|view| view.set_query(key("n1"), "q", Some(query)));
    let found = &world.get("/v1/query/q/execute").await.json()["Nodes"];
    assert_eq!((found[0]["Service"]["ID"].as_str(), found.get(1)), (Some("far"), None));
}

#[tokio::test]
async fn locality_of_an_instance_replaces_that_of_its_host() {
    let world = two_zones(PreferenceSettings::default());
    let mut moved = web("far");
    moved.set_locality(&ServiceLocality { region: String::new(), zone: "a".to_owned() });
    world.service("n2", moved);
    assert_eq!(ask(&world, "ranked").await, "near spare:1:standby far");
}

#[tokio::test]
async fn service_or_agent_can_turn_the_rule_off() {
    let off = two_zones(PreferenceSettings { is_off: true, ..Default::default() });
    assert_eq!(ask(&off, "ranked").await, "near spare far");
    let world = two_zones(PreferenceSettings::default());
    world.service("n2", with_meta("far", ALL_INSTANCES_KEY, "true"));
    assert_eq!(ask(&world, "ranked").await, "near spare far");
}

#[tokio::test]
async fn zones_count_for_the_configured_callers_also_in_cached_answers() {
    for (zone_callers, here, elsewhere) in [
        (ZoneCallers::Local, "near", "near far"),
        (ZoneCallers::All, "near", "near"),
        (ZoneCallers::Xds, "near far", "near far"),
    ] {
        let world = two_zones(PreferenceSettings { in_passing: true, zone_callers, is_off: false });
        for (from, expected) in
            [("127.0.0.1:1", here), ("10.0.0.9:1", elsewhere), ("10.0.0.1:1", here)].repeat(2)
        {
            let mut request = World::request("GET", "/v1/health/service/web?passing", "");
            request.headers_mut().insert("host", "localhost".parse().unwrap());
            request.extensions_mut().insert(Caller::Tcp(from.parse().unwrap()));
            assert_eq!(shown(&world.send(request).await), expected, "{from} with {zone_callers:?}");
        }
    }
}

#[tokio::test]
async fn zone_whose_agents_have_crashed_attracts_no_traffic() {
    let world = hosts(&["a", "b", "b"], PreferenceSettings::default());
    (1..=3).for_each(|n| world.service(&format!("n{n}"), web(&n.to_string())));
    for n in [2, 3] {
        let open_ports = Some(std::sync::Arc::new([(80, 1)].into()));
        world.edit(|view| {
            view.set_member(Member { open_ports, ..member(&format!("n{n}"), n, MemberStatus::Failed) })
        });
    }
    assert_eq!(ask(&world, "ranked").await, "1 2:1:zone 3:1:zone");
}

#[tokio::test]
async fn mute_port_only_ranks_and_hung_port_is_a_last_resort_whatever_withdraw_max_says() {
    use crate::model::PortTrouble::{Closed, Hung, Mute};
    let world = hosts(&["a"; 4], PreferenceSettings::default());
    world.edit(|view| view.set_withdraw_max(100));
    world.service("n2", web("first"));
    world.service("n3", web("second"));
    world.service("n4", with_meta("standby", PRIORITY_KEY, "1"));
    for (n, trouble, expected) in [
        (2, Mute, "second"),
        (3, Mute, "first second"),
        (2, Hung, "second"),
        (3, Hung, "standby"),
        (4, Closed, "first second"),
    ] {
        let open_ports = (trouble == Mute).then(|| std::sync::Arc::new([(80, 1)].into()));
        let failed = Member { open_ports, ..member(&format!("n{n}"), n, MemberStatus::Failed) };
        let troubles = std::sync::Arc::new([(80, trouble)].into());
        world.edit(|view| view.set_checked_member(failed, std::time::Duration::ZERO, Some(troubles)));
        assert_eq!(ask(&world, "preferred").await, expected, "after n{n} became {trouble:?}");
    }
}

#[tokio::test]
async fn kind_of_port_check_is_stored_as_metadata_and_validated() {
    let world = World::new();
    world.register(r#"{"Name": "web", "port_check": "handshake"}"#).await;
    assert_eq!(world.get("/v1/agent/service/web").await.json()["Meta"]["shoal-port-check"], "handshake");
    let answer = world.put("/v1/agent/service/register", r#"{"Name": "web", "PortCheck": "syn"}"#).await;
    assert_eq!(answer.status, 400);
}

#[tokio::test]
async fn caller_from_any_address_of_the_host_gets_its_zone() {
    let world = two_zones(PreferenceSettings::default());
    world.edit(|view| view.set_host_addresses(["172.17.0.1".parse().unwrap()].into()));
    for (from, expected) in
        [("172.17.0.1:1", "near"), ("[::ffff:172.17.0.1]:1", "near"), ("172.17.0.2:1", "near far")]
    {
        let mut request = World::request("GET", "/v1/health/service/web?preferred", "");
        request.headers_mut().insert("host", "localhost".parse().unwrap());
        request.extensions_mut().insert(Caller::Tcp(from.parse().unwrap()));
        assert_eq!(shown(&world.send(request).await), expected, "{from}");
    }
}

#[tokio::test(start_paused = true)]
async fn silence_and_zones_wake_only_requests_for_ranked_answers() {
    let changes: [fn(&World); 2] =
        [|world| silence(world, 2, Some(Silence::Host)), |world| place(world, 1, "b")];
    for change in changes {
        let world = hosts(
            &["a", "a", "b", "", "", "", "", "", "", "", "", ""],
            PreferenceSettings { in_passing: true, ..Default::default() },
        );
        world.service("n2", web("a"));
        world.service("n3", web("b"));
        let [all, passing] = ["", "passing"].map(|query| {
            let world = world.clone();
            tokio::spawn(async move {
                let index = world.get(&format!("/v1/health/service/web?{query}")).await.index();
                ask(&world, &format!("{query}&index={index}")).await
            })
        });
        tokio::time::sleep(Duration::from_secs(1)).await;
        change(&world);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!((all.is_finished(), passing.is_finished()), (false, true));
        assert_eq!(passing.await.unwrap(), "b");
    }
}

#[tokio::test]
async fn silent_primary_comes_before_a_standby_and_a_silent_agent_affects_only_instances_without_a_port() {
    let world = hosts(&[""; 3], PreferenceSettings::default());
    world.service("n1", with_meta("spare", PRIORITY_KEY, "1"));
    world.service("n2", web("port"));
    silence(&world, 2, Some(Silence::Host));
    assert_eq!(ask(&world, "ranked").await, "spare:1:standby port");
    world.service("n2", ServiceRecord { port: 0, ..web("worker") });
    silence(&world, 2, Some(Silence::Agent));
    assert_eq!(ask(&world, "ranked").await, "spare:2:standby port worker:1:silent");
    silence(&world, 2, None);
    assert_eq!(ask(&world, "ranked").await, "spare:1:standby port worker");
}

#[tokio::test]
async fn silence_at_most_doubles_the_load_of_the_other_instances() {
    let world = hosts(&[""; 16], PreferenceSettings::default());
    (2..6).for_each(|n| world.service(&format!("n{n}"), web(&n.to_string())));
    (2..4).for_each(|n| silence(&world, n, Some(Silence::Host)));
    assert_eq!(ask(&world, "passing").await, "4 5");
    silence(&world, 4, Some(Silence::Host));
    assert_eq!(ask(&world, "passing").await, "2 3 4 5");
    (6..12).for_each(|n| silence(&world, n, Some(Silence::Host)));
    assert_eq!(ask(&world, "passing").await, "5", "most callers are gone as well");
}

#[tokio::test]
async fn priority_is_stored_as_metadata_and_validated() {
    let world = World::new();
    world.register(r#"{"Name": "web", "Priority": 2, "AllInstances": true}"#).await;
    let meta = &world.get("/v1/agent/service/web").await.json()["Meta"];
    assert_eq!((meta[PRIORITY_KEY].as_str(), meta[ALL_INSTANCES_KEY].as_str()), (Some("2"), Some("true")));
    for wrong in [
        r#""Priority": -1"#,
        r#""Priority": 65536"#,
        r#""Meta": {"shoal-priority": "high"}"#,
        r#""Meta": {"shoal-all-instances": "1"}"#,
    ] {
        let answer = world.put("/v1/agent/service/register", &format!(r#"{{"Name": "web", {wrong}}}"#)).await;
        assert_eq!(answer.status, 400, "{wrong}");
    }
}
