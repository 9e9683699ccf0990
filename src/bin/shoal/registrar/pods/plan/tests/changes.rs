//! Random changes of pods and Services.

use super::*;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

const NAMESPACES: [&str; 3] = ["default", "a", "a-b"];
/// With the namespaces and a port's number, several of these give the same name.
const NAMES: [&str; 5] = ["c", "b-c", "a-b-c", "shop", "metrics"];

fn pick<T: Copy>(rng: &mut SmallRng, all: &[T]) -> T {
    *all.choose(rng).unwrap()
}

fn random_annotations(rng: &mut SmallRng) -> Value {
    let all = [
        ("shoal.name", "cart"),
        ("shoal.name", "shop"),
        ("shoal.80.name", "front"),
        ("shoal.81.ignore", "true"),
        ("shoal.tags", "v2"),
        ("shoal.port", "80,8080"),
    ];
    (0..pick(rng, &[0, 0, 1, 2])).map(|_| pick(rng, &all)).collect()
}

fn random_pod(rng: &mut SmallRng) -> Value {
    let number = rng.random_range(0..4);
    let metadata = json!({
        "namespace": pick(rng, &NAMESPACES),
        "labels": {"app": pick(rng, &["shop", "c"])},
        "annotations": random_annotations(rng),
    });
    pod(&format!("p{number}"), json!({"metadata": metadata, "status": {"podIP": format!("10.1.0.{number}")}}))
}

fn random_port(rng: &mut SmallRng, number: usize) -> Value {
    let target = [json!("http"), json!("none"), json!(8080), json!(9090)].choose(rng).unwrap().clone();
    json!({"port": number, "targetPort": target, "nodePort": 30_000 + number, "name": pick(rng, &["x", "metrics"])})
}

/// It is created at the second `step`.
fn random_service(rng: &mut SmallRng, step: i64) -> Value {
    let metadata = json!({
        "namespace": pick(rng, &NAMESPACES),
        "name": pick(rng, &NAMES),
        "creationTimestamp": jiff::Timestamp::from_second(step).unwrap().to_string(),
        "annotations": random_annotations(rng),
    });
    let ports: Vec<Value> = (80..rng.random_range(81..83)).map(|number| random_port(rng, number)).collect();
    let (app, policy) = (pick(rng, &["shop", "c"]), pick(rng, &["Local", "Cluster"]));
    let spec = json!({"selector": {"app": app}, "ports": ports, "externalTrafficPolicy": policy});
    service(json!({"metadata": metadata, "spec": spec}))
}

fn values(objects: &BTreeMap<ObjectKey, Value>) -> Vec<Value> {
    objects.values().cloned().collect()
}

#[test]
fn node_that_has_seen_every_change_agrees_with_a_new_one() {
    for seed in shoal_testkit::seeds(0..20) {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let (mut pods, mut services) = (BTreeMap::new(), BTreeMap::new());
        let (mut followed, mut contested, mut known) = (Inventory::default(), BTreeSet::new(), Vec::new());
        for step in 0..60 {
            let is_deletion = rng.random_bool(0.25);
            let (objects, object, key, matters) = if rng.random_bool(0.3) {
                let object = random_pod(rng);
                let (key, pod) = entry(&object);
                let change = ObjectChange::Put(key.clone(), (!is_deletion).then_some(pod));
                (&mut pods, object, key, followed.change_pods(change))
            } else {
                let object = random_service(rng, step);
                let (key, service) = entry(&object);
                let change = ObjectChange::Put(key.clone(), (!is_deletion).then_some(service));
                (&mut services, object, key, followed.change_services(change, &contested))
            };
            if is_deletion {
                objects.remove(&key)
            } else {
                objects.insert(key, object)
            };
            if matters {
                let plan = rules().plan(&followed);
                contested.clone_from(&plan.contested);
                known = lines(plan);
            }
            assert_eq!(
                known,
                shown(&rules(), &values(&pods), &values(&services)),
                "seed {seed}, step {step}"
            );
        }
    }
}

#[test]
fn new_port_or_invalid_annotation_or_service_takes_no_name_from_a_pod() {
    for seed in shoal_testkit::seeds(0..60) {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let pods: Vec<Value> = (0..4).map(|_| random_pod(rng)).collect();
        let (mut services, mut before) = (BTreeMap::<ObjectKey, Value>::new(), BTreeSet::new());
        let (mut service_names, mut has_new_service) = (BTreeSet::new(), false);
        for step in 0..15 {
            let plan = rules().plan(&inventory(&pods, &values(&services)));
            let names = |pod: &PlannedPod| {
                pod.instances.iter().map(|it| (pod.name.clone(), it.service().to_owned())).collect::<Vec<_>>()
            };
            let after: BTreeSet<(String, String)> = plan.pods.iter().flat_map(names).collect();
            // One exception in the manual: a Service has the name that an annotated pod had from its label.
            let is_taken_over = |pod_name: &str| {
                let is_it = |it: &&Value| {
                    entry::<Pod>(it).0 == pod_name.split_once('/').map(|(a, b)| (a.into(), b.into())).unwrap()
                };
                let ((namespace, _), pod) = entry::<Pod>(pods.iter().rfind(is_it).unwrap());
                let own = default_name(&namespace, &pod.labels["app"]);
                !pod.annotations.is_empty() && has_new_service && service_names.contains(&own)
            };
            // The other one: the older of two Services with one name has gained a port that the newer one has.
            let collides = |name: &str| {
                let mut reasons = plan.pods.iter().flat_map(|pod| &pod.left_out);
                !has_new_service && reasons.any(|why| why.contains(&format!("has the name {name}: set")))
            };
            let lost: Vec<_> = before
                .difference(&after)
                .filter(|(pod, name)| !is_taken_over(pod) && !collides(name))
                .collect();
            assert!(
                lost.is_empty(),
                "seed {seed}, step {step}: {lost:?}\n{}\n{}",
                json!(pods),
                json!(values(&services))
            );
            before = after;
            let new = random_service(rng, step);
            let (key, _) = entry::<KubeService>(&new);
            has_new_service = !services.contains_key(&key);
            match services.get_mut(&key) {
                None => {
                    service_names.insert(default_name(&key.0, &key.1));
                    service_names
                        .extend(new["metadata"]["annotations"]["shoal.name"].as_str().map(str::to_owned));
                    services.insert(key, new);
                }
                Some(known) if rng.random_bool(0.5) => {
                    known["metadata"]["annotations"]["shoal.weight"] = "x".into()
                }
                Some(known) => {
                    let ports = known["spec"]["ports"].as_array_mut().unwrap();
                    ports.push(random_port(rng, 80 + ports.len()));
                }
            }
        }
    }
}
