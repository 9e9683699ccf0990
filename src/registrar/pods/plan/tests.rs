use super::*;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Merges `changes` into `base`, as a merge patch does.
fn patched(mut base: Value, changes: Value) -> Value {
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

fn planned(rules: &PodRules, pods: &[Value], services: &[Value]) -> Vec<PlannedPort> {
    fn table<T: DeserializeOwned>(all: &[Value]) -> ObjectTable<T> {
        all.iter()
            .map(|it| serde_json::from_value::<KubeObject<T>>(it.clone()).unwrap())
            .map(|it| (it.key(), it))
            .collect()
    }
    rules.plan(&table(pods), &table(services))
}

fn shown(rules: &PodRules, pods: &[Value], services: &[Value]) -> Vec<String> {
    let show = |it: PlannedPort| match it.result {
        Ok(it) => {
            let status = it.states.values().next().unwrap().status.as_str();
            format!("{} {} {} {status}", it.service(), it.id, it.endpoint())
        }
        Err(why) => why.text,
    };
    planned(rules, pods, services).into_iter().map(show).collect()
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
    let all = planned(&rules(), &pods, &[service(json!({"spec": {"externalTrafficPolicy": "Local"}}))]);
    let all: Vec<_> = all.into_iter().map(|it| it.result.unwrap()).collect();
    assert!(all.len() == 3 && all.iter().all(|it| *it == all[0]));
    assert_eq!(all[0].definition["Weights"]["Passing"], 5);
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
    let only_test = PodRules { namespaces: vec!["test".to_owned()], ..rules() };
    assert!(shown(&only_test, &[pod("a", json!({}))], &[service(json!({}))])[0].starts_with("--namespace"));
}

#[test]
fn annotations_of_the_pod_override_those_of_its_service() {
    let (cart, shop) = (annotated(json!({"shoal.name": "cart"})), annotated(json!({"shoal.name": "shop"})));
    assert!(one(json!({}), shop.clone()).starts_with("shop "));
    assert!(one(cart.clone(), shop).starts_with("cart "));
    assert_eq!(one(annotated(json!({"shoal.ignore": "true"})), json!({})), "it is to be ignored");
    assert_eq!(
        one(annotated(json!({"shoal.nmae": "x"})), json!({})),
        "unknown annotation shoal.nmae (did you mean shoal.name?)"
    );
    assert!(
        one(annotated(json!({"shoal.80.check.script": "true"})), json!({})).contains("is for containers")
    );
    let twice = [service(json!({})), service(json!({"metadata": {"name": "web-headless"}}))];
    assert_eq!(shown(&rules(), &[pod("a", cart)], &twice).len(), 1);
}

#[test]
fn pod_without_a_service_is_registered_by_its_annotations() {
    let alone = |annotations| shown(&rules(), &[pod("a", annotated(annotations))], &[]);
    assert_eq!(alone(json!({"shoal.tags": "v2"})), ["shop default/a:8080 10.1.0.5:8080 passing"]);
    assert_eq!(
        alone(json!({"shoal.name": "dns", "shoal.port": "53/udp,9153"})),
        ["dns-53 default/a:53:udp 10.1.0.5:53 passing", "dns-9153 default/a:9153 10.1.0.5:9153 passing"]
    );
    assert_eq!(
        alone(json!({"shoal.port": "http"})),
        [r#"port = "http": expected ports such as 80 or 80,53/udp"#]
    );
    assert!(alone(json!({"other.io/name": "x"}))[0].starts_with("no Service selects it"));
}
