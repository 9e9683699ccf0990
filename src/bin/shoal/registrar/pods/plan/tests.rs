use super::super::inventory::ObjectChange;
use super::super::objects::{KubeResource, ReceivedObject};
use super::*;
use serde_json::{Value, json};
use shoal_protocol::model::CheckStatus;

mod changes;

/// Merges `changes` into `base`, as a merge patch does.
fn patched(mut base: Value, changes: Value) -> Value {
    if base.is_null() {
        return changes;
    }
    let Value::Object(changes) = changes else { return changes };
    for (key, change) in changes {
        base[&key] = patched(base[&key].take(), change);
    }
    base
}

fn pod(name: &str, changes: Value) -> Value {
    let base = json!({
        "metadata": {"name": name, "namespace": "default", "uid": name, "labels": {"app": "shop"}},
        "spec": {"containers": [{"ports": [{"name": "http", "containerPort": 8080, "protocol": "TCP"}]}]},
        "status": {"phase": "Running", "podIP": "10.1.0.5", "conditions": [{"type": "Ready", "status": "True"}]},
    });
    patched(base, changes)
}

fn service(changes: Value) -> Value {
    let base = json!({
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {"selector": {"app": "shop"}, "ports": [{"port": 80, "protocol": "TCP", "targetPort": "http", "nodePort": 30080}]},
    });
    patched(base, changes)
}

fn annotated(annotations: Value) -> Value {
    json!({"metadata": {"annotations": annotations}})
}

fn rules() -> PodRules {
    PodRules { routes: vec![PodRoute::HostPort, PodRoute::NodePort, PodRoute::Pod], ..PodRules::default() }
}

fn entry<T: KubeResource>(object: &Value) -> (ObjectKey, T) {
    serde_json::from_value::<ReceivedObject<T>>(object.clone()).unwrap().into_entry()
}

fn inventory(pods: &[Value], services: &[Value]) -> Inventory {
    let mut inventory = Inventory::default();
    inventory.change_pods(ObjectChange::Listed(None, pods.iter().map(entry).collect()));
    inventory
        .change_services(ObjectChange::Listed(None, services.iter().map(entry).collect()), &BTreeSet::new());
    inventory
}

/// The instances of each pod, what is excluded, and the warnings.
fn lines(plan: NodePlan) -> Vec<String> {
    let show = |it: &WantedInstance| {
        let status = it.states.values().next().unwrap().status.as_str();
        format!("{} {} {} {status}", it.service(), it.id, it.endpoint())
    };
    let of_pod = |pod: PlannedPod| {
        pod.instances.iter().map(show).chain(pod.left_out).chain(pod.warnings).collect::<Vec<_>>()
    };
    plan.pods.into_iter().flat_map(of_pod).collect()
}

fn shown(rules: &PodRules, pods: &[Value], services: &[Value]) -> Vec<String> {
    lines(rules.plan(&inventory(pods, services)))
}

fn one(pod_changes: Value, service_changes: Value) -> String {
    shown(&rules(), &[pod("a", pod_changes)], &[service(service_changes)]).join("; ")
}

#[test]
fn host_port_comes_before_node_port_and_that_before_the_pod() {
    let local = json!({"spec": {"externalTrafficPolicy": "Local"}});
    let with_host_port = |ip: &str| {
        let port =
            json!({"name": "http", "containerPort": 8080, "protocol": "TCP", "hostPort": 81, "hostIP": ip});
        json!({"spec": {"containers": [{"ports": [port]}]}})
    };
    assert_eq!(one(json!({}), json!({})), "web default/web/a:80 10.1.0.5:8080 passing");
    assert_eq!(one(json!({}), local.clone()), "web default/web:80 NODE:30080 passing");
    assert_eq!(one(with_host_port(""), local.clone()), "web default/web/a:80 NODE:81 passing");
    assert_eq!(one(with_host_port("10.0.0.9"), local.clone()), "web default/web/a:80 10.0.0.9:81 passing");
    assert_eq!(one(with_host_port("127.0.0.1"), json!({})), "web default/web/a:80 10.1.0.5:8080 passing");
    assert_eq!(one(json!({"spec": {"hostNetwork": true}}), local), "web default/web/a:80 NODE:8080 passing");
    let only_nodes = PodRules { routes: vec![PodRoute::NodePort], ..rules() };
    assert!(shown(&only_nodes, &[pod("a", json!({}))], &[service(json!({}))])[0].contains("--reach"));
}

#[test]
fn callers_get_a_pod_while_it_is_ready_and_not_deleted() {
    let unready = json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}});
    assert!(one(unready, json!({})).ends_with("critical"));
    assert!(
        one(json!({"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}}), json!({}))
            .ends_with("critical")
    );
    assert_eq!(one(json!({"status": {"phase": "Failed"}}), json!({})), "it has ended");
    assert_eq!(one(json!({"status": {"podIP": ""}}), json!({})), "it has no address yet");
}

#[test]
fn node_port_is_one_instance_with_the_weight_of_its_ready_pods() {
    let pods = [
        pod("a", json!({"status": {"conditions": []}})),
        pod("b", json!({})),
        pod("c", annotated(json!({"shoal.weight": "4"}))),
    ];
    let plan =
        rules().plan(&inventory(&pods, &[service(json!({"spec": {"externalTrafficPolicy": "Local"}}))]));
    let all: Vec<_> =
        plan.pods.into_iter().flat_map(|pod| pod.instances).filter(|it| it.service() == "web").collect();
    assert!(all.len() == 3 && all.iter().all(|it| *it == all[0]));
    assert_eq!(all[0].definition.to_json()["Weights"]["Passing"], 5);
    assert_eq!(all[0].states["pod:default/web:80"].status, CheckStatus::Passing);
}

#[test]
fn services_select_pods_only_in_their_namespace_which_is_part_of_the_name() {
    let test = json!({"metadata": {"namespace": "test"}});
    assert_eq!(one(test.clone(), test.clone()), "test-web test/web/a:80 10.1.0.5:8080 passing");
    for other in [test, json!({"spec": {"selector": {"v": "2"}}}), json!({"spec": {"type": "ExternalName"}})]
    {
        assert!(one(json!({}), other).starts_with("no Service selects it"));
    }
}

#[test]
fn annotations_of_the_pod_override_those_of_its_service() {
    let (cart, shop) = (annotated(json!({"shoal.name": "cart"})), annotated(json!({"shoal.name": "shop"})));
    assert!(one(json!({}), shop.clone()).starts_with("shop "));
    assert!(one(cart.clone(), shop).starts_with("cart "));
    assert!(one(annotated(json!({"shoal.ignore": "true"})), json!({})).contains("it is to be ignored"));
    let twice = [service(json!({})), service(json!({"metadata": {"name": "web-headless"}}))];
    assert_eq!(shown(&rules(), &[pod("a", cart)], &twice).len(), 1);
}

#[test]
fn pod_without_a_service_is_registered_by_its_annotations() {
    let alone = |annotations| shown(&rules(), &[pod("a", annotated(annotations))], &[]);
    assert_eq!(alone(json!({"shoal.tags": "v2"})), ["shop default/a:8080 10.1.0.5:8080 passing"]);
    assert_eq!(
        alone(json!({"shoal.name": "dns", "shoal.port": "53/udp,9153"})),
        [
            "dns-53 default/a:53:udp 10.1.0.5:53 passing",
            "dns default/a:53:udp:first 10.1.0.5:53 passing",
            "dns-9153 default/a:9153 10.1.0.5:9153 passing"
        ]
    );
    assert!(alone(json!({"other.io/name": "x"}))[0].starts_with("no Service selects it"));
}

#[test]
fn invalid_annotation_is_reported_and_the_others_apply() {
    let long = vec!["x".repeat(200); 1_000].join(",");
    for (key, value, reason) in [
        ("shoal.nmae", "x", "unknown annotation shoal.nmae (did you mean shoal.name?)"),
        ("shoal.80.check.script", "true", "it is for containers only"),
        ("shoal.port", "http", "expected ports such as 80 or 80,53/udp"),
        ("shoal.weight", "heavy", "expected"),
        ("shoal.check.interval", "often", "often"),
        ("shoal.tags", &long, "expected"),
    ] {
        let said = one(json!({}), annotated(json!({"shoal.name": "cart", key: value})));
        let (instance, warning) = said.split_once("; ").unwrap_or_else(|| panic!("{key}: {said}"));
        assert_eq!(instance, "cart default/web/a:80 10.1.0.5:8080 passing", "{key}");
        let (what, why) = warning.split_once(" is ignored: ").unwrap();
        assert!(what.starts_with(&format!("Service default/web: the annotation {key}=")), "{warning}");
        assert!(why.contains(reason), "{warning}");
    }
}

#[test]
fn switch_with_an_unknown_word_is_reported_and_counts_as_true() {
    let said = one(json!({}), annotated(json!({"shoal.all_instances": "y"})));
    assert!(said.ends_with(r#"shoal.all_instances="y" counts as true: expected true or false"#), "{said}");
    let said = one(json!({}), annotated(json!({"shoal.ignore": "y"})));
    assert!(!said.contains("passing"), "{said}");
}

#[test]
fn bare_name_means_the_first_port_and_never_the_one_for_metrics() {
    let two = json!({"spec": {"ports": [{"port": 80, "targetPort": "http"}, {"port": 9090}]}});
    assert_eq!(
        shown(&rules(), &[pod("a", json!({}))], &[service(two)]),
        [
            "web-80 default/web/a:80 10.1.0.5:8080 passing",
            "web default/web/a:80:first 10.1.0.5:8080 passing",
            "web-9090 default/web/a:9090 10.1.0.5:9090 passing"
        ]
    );
    let metrics = json!({"metadata": {"name": "a-metrics"}, "spec": {"ports": [{"port": 9090}]}});
    let named = pod("a", annotated(json!({"shoal.name": "cart"})));
    assert_eq!(
        shown(&rules(), &[named], &[service(metrics), service(json!({}))]),
        [
            "cart default/web/a:80 10.1.0.5:8080 passing",
            "cart-9090 default/a-metrics/a:9090 10.1.0.5:9090 passing"
        ]
    );
}

#[test]
fn older_service_keeps_a_name_that_two_namespaces_produce() {
    let of = |namespace: &str, name: &str, year: u32| {
        let created = format!("{year}-01-01T00:00:00Z");
        service(json!({"metadata": {"namespace": namespace, "name": name, "creationTimestamp": created}}))
    };
    let pods = [pod("a", json!({"metadata": {"namespace": "shop"}}))];
    let with_other =
        |year| shown(&rules(), &pods, &[of("shop", "test-api", 2025), of("shop-test", "api", year)]);
    assert_eq!(with_other(2026), ["shop-test-api shop/test-api/a:80 10.1.0.5:8080 passing"]);
    assert!(with_other(2024)[0].contains("the older Service shop-test/api has the name shop-test-api"));
}

#[test]
fn one_number_with_two_protocols_is_two_instances() {
    let both = json!({"spec": {"ports": [{"port": 53, "protocol": "UDP"}, {"port": 53}]}});
    let said = one(json!({}), both);
    assert!(
        said.contains("web-53 default/web/a:53:udp 1") && said.contains("web-53 default/web/a:53 1"),
        "{said}"
    );
}
