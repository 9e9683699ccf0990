//! What ambiguous names mean while services and links come and go.

use super::*;
use rand::{RngExt as _, SeedableRng as _};
use shoal_view::view::LinkedCluster;
use std::collections::BTreeSet;

/// Instances, as their service and tag. The service's name is also the ID.
const INSTANCES: [(&str, &str); 6] =
    [("a.b.c", "x"), ("c", "a.b"), ("b.c", "a"), ("worker@1", "x"), ("worker", "x"), ("c|passing", "x")];
/// Names in the template, with the instances that they can mean in the order of precedence.
const NAMES: [(&str, &[&str]); 5] = [
    ("a.b.c", &["a.b.c", "c", "b.c"]),
    ("A.B.C|any", &["a.b.c", "c", "b.c"]),
    ("worker@1", &["worker@1"]),
    ("worker@1|passing", &["worker@1"]),
    ("c|passing", &["c|passing", "c"]),
];

fn ids_of(name: &str) -> String {
    format!("{{{{ service('{name}')|map(attribute='id')|join }}}};")
}

#[tokio::test]
async fn name_means_the_first_reading_ever_seen_through_random_outages_and_restarts() {
    for seed in shoal_testkit::seeds(0..8) {
        let mut random = rand::rngs::StdRng::seed_from_u64(seed);
        let world = World::new(&NAMES.map(|(name, _)| ids_of(name)).concat());
        let (mut running, mut seen) = (BTreeSet::new(), BTreeSet::new());
        let (input, out) = (world.path("in"), world.path("out"));
        let line = [input.as_str(), &out, "--debounce", "1ms"];
        for _restart in 0..5 {
            let (signal, signals) = mpsc::unbounded_channel();
            fs::remove_file(&out).ok();
            let operating = async {
                for _change in 0..4 {
                    let (name, tag) = INSTANCES[random.random_range(..INSTANCES.len())];
                    if running.remove(name) {
                        world.agent.world().no_service("n2", name);
                    } else {
                        world.agent.world().service("n2", service_record(name, name, &[tag], 80));
                        running.insert(name);
                        seen.insert(name);
                    }
                    let expected = NAMES.map(|(_, ids)| match ids.iter().find(|id| seen.contains(*id)) {
                        Some(id) if running.contains(id) => format!("{id};"),
                        _ => ";".to_owned(),
                    });
                    let expected = expected.concat();
                    let waited =
                        tokio::time::timeout(Duration::from_secs(60), world.until("out", &expected)).await;
                    assert!(waited.is_ok(), "seed {seed}: {}, expected {expected}", world.read("out"));
                }
                signal.send(Signal::SIGTERM).expect("it listens");
            };
            let ((exit, _), ()) = tokio::join!(world.run(&line, signals), operating);
            assert_eq!(exit.expect("ends well"), Exit::Done);
        }
    }
}

#[tokio::test]
async fn link_that_was_seen_stays_a_cluster_after_it_has_gone() {
    let world = World::new(&ids_of("web@eu"));
    let (exit, printed) = world.once(&[]).await;
    assert!(exit == Exit::Done && printed.contains("warning: service(\"web@eu\")"), "{printed}");
    let link = LinkedCluster {
        name: "eu".to_owned(),
        silent_since_unix_ms: None,
        rtt: None,
        live: 1,
        services: 1,
        speakers: Vec::new(),
        through: Vec::new(),
        is_stale: false,
    };
    let agent = world.agent.world();
    agent.clusters.lock().expect("not poisoned").insert("eu".to_owned(), agent.context.view.clone());
    agent.edit(|builder| builder.set_clusters(vec![link]));
    world.once(&[]).await;
    assert_eq!(world.read("out"), "w0;");

    agent.clusters.lock().expect("not poisoned").clear();
    agent.edit(|builder| builder.set_clusters(Vec::new()));
    let line = [&world.path("in"), &world.path("out"), "--once"];
    assert!(world.run(&line, mpsc::unbounded_channel().1).await.0.is_err());
    assert_eq!(world.read("out"), "w0;");
}

#[tokio::test]
async fn saved_names_are_read_and_a_damaged_file_causes_a_warning() {
    let world = World::new(&ids_of("web|any"));
    world.write(".out.names", r#"{"services":[{"name":"web|any"}],"clusters":[]}"#);
    assert_eq!((world.once(&[]).await.0, world.read("out").as_str()), (Exit::Done, ";"));
    world.write(".out.names", "{");
    let (exit, printed) = world.once(&[]).await;
    assert_eq!((exit, world.read("out").as_str()), (Exit::Done, "w0w1;"));
    assert!(printed.contains(".out.names cannot be read"), "{printed}");
}

#[tokio::test]
async fn chain_of_ambiguous_names_can_be_as_long_as_any_other() {
    let chain: String = (0..16).map(|step| format!("{{% if service('web~{step}|passing') %}}")).collect();
    let world = World::new(&format!("{chain}end{}", "{% endif %}".repeat(16)));
    let (exit, printed) = world.once(&[]).await;
    assert_eq!((exit, world.read("out").as_str()), (Exit::Done, "end"), "{printed}");
}

#[tokio::test]
async fn inherited_file_keeps_its_addresses_while_a_link_is_unknown() {
    let world = World::new(&ids_of("web@eu"));
    world.write("out", "10.1.0.5:80;");
    for _ in 0..2 {
        let (exit, printed) = world.once(&[]).await;
        assert_eq!((exit, world.read("out").as_str()), (Exit::No, "10.1.0.5:80;"));
        assert!(printed.contains("literal=true"), "{printed}");
    }
}

#[tokio::test]
async fn inherited_file_in_which_the_name_was_empty_follows_the_catalog() {
    let world = World::new(&(ids_of("worker@mail") + &ids_of("web")));
    world.write("out", ";w0;");
    assert_eq!(world.once(&[]).await.0, Exit::Done);
    world.web(&["10.0.0.5"]);
    assert_eq!((world.once(&[]).await.0, world.read("out").as_str()), (Exit::Done, ";;"));
}

#[tokio::test]
async fn numbered_name_holds_back_no_inherited_file() {
    let world = World::new(&(ids_of("worker@1") + &ids_of("web")));
    world.write("out", ";w0w1;");
    assert_eq!((world.once(&[]).await.0, world.read("out").as_str()), (Exit::Done, ";w0;"));
}
