//! Rendering with an agent that lacks its cluster's catalog.

use super::*;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use shoal_protocol::model::{CatalogState, SINGLE_WRITER_KEY};

const ALL: &str =
    "{% for s in services() %}{% for i in service(s.name) %}{{ i.id }} {% endfor %}{% endfor %};";

impl World {
    /// Runs a renderer until it has written `text` and saved its data.
    async fn keep_until(&self, text: &str) {
        self.keep_during(self.until("out", text)).await;
    }

    async fn keep_during(&self, wait: impl Future<Output = ()>) {
        let (signal, signals) = mpsc::unbounded_channel();
        let stop = async {
            wait.await;
            signal.send(Signal::SIGTERM).expect("the renderer runs");
        };
        let line = [&self.path("in"), &self.path("out"), "--debounce", "1ms"];
        tokio::join!(self.run(&line, signals), stop).0.0.expect("the agent responds");
    }

    /// Replaces the agent with one that knows only its own host.
    fn reboot(&mut self, state: CatalogState) {
        self.agent = TestAgent::start();
        self.agent.world().edit(|builder| builder.set_catalog_state(state, Vec::new()));
    }

    async fn keep_until_it_lists(&self, name: &str) {
        let listed = async {
            while !self.read("out").contains(name) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        self.keep_during(listed).await;
    }

    fn add(&self, node: &str, id: &str, name: &str, is_writer: bool) {
        let mut record = service_record(id, name, &[], 80);
        record.meta.insert(SINGLE_WRITER_KEY.to_owned(), is_writer.to_string());
        self.agent.world().service(node, record);
    }
}

#[tokio::test]
async fn unknown_names_keep_their_instances_and_known_ones_follow_the_catalog() {
    for seed in shoal_testkit::seeds(0..30) {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut world = World::new(ALL);
        let services = ["a", "b", "c", "d"]
            .map(|name| (name, ["n1", "n2"][random.random_range(0..2)], random.random_bool(0.3)));
        for (name, node, is_writer) in services {
            world.add(node, name, name, is_writer);
        }
        world.keep_until("a b c d w0 ;").await;

        world.reboot(CatalogState::CutOff);
        let mut expected = String::new();
        for (name, node, is_writer) in services {
            let is_known = random.random_bool(0.4);
            if is_known {
                world.add("n1", &format!("new-{name}"), name, is_writer);
            }
            match (is_writer, is_known, node) {
                (false, true, _) => expected += &format!("new-{name} "),
                (false, false, "n2") => expected += &format!("{name} "),
                _ => {}
            }
        }
        for _ in 0..2 {
            let (exit, printed) = world.once(&[]).await;
            assert!(
                exit == Exit::No && printed.contains("shoal join --stop-waiting"),
                "seed {seed}: {printed}"
            );
            assert_eq!(world.read("out"), format!("{expected}w0 ;"), "seed {seed}");
        }
    }
}

#[tokio::test]
async fn rows_that_releases_saved_are_kept() {
    let releases = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases")).expect("lists");
    let mut samples: Vec<_> =
        releases.map(|entry| entry.expect("is there").path().join("rendered")).collect();
    samples.retain(|sample| sample.join("rows").exists());
    assert!(!samples.is_empty(), "no release has the file");
    for sample in samples {
        let read = |name| std::fs::read_to_string(sample.join(name)).expect("is recorded");
        let mut world = World::new(&format!("changed\n{}", read("rows-template")));
        std::fs::write(world.path("out"), read("rows")).expect("is written");
        std::fs::write(world.path(".out.instances"), read(".rows.instances")).expect("is written");
        world.reboot(CatalogState::CutOff);

        world.once(&[]).await;

        assert_eq!(world.read("out"), format!("changed\n{}", read("rows")), "{}", sample.display());
    }
}

#[tokio::test]
async fn every_form_of_lookup_keeps_its_rows() {
    for rows in [
        "service('db', tag='main')",
        "service('main.db')",
        "service('db', node='n2')",
        "service('web', monitor=true)",
        "service('web|passing')",
        "(service('web') or service('spare'))",
        "nodes()[1:]",
    ] {
        let mut world = World::new(&format!("{{{{ {rows}|length }}}} {{{{ service('db')[0].id }}}}"));
        world.agent.world().service("n2", service_record("main", "db", &["main"], 80));
        world.keep_until("1 main").await;

        world.reboot(CatalogState::CutOff);
        world.add("n1", "replica", "db", false);
        assert_eq!((world.once(&[]).await.0, world.read("out").as_str()), (Exit::No, "1 replica"), "{rows}");
    }
}

#[tokio::test]
async fn whole_file_stays_unless_its_instances_were_saved() {
    for (file, text) in [(".out.instances", "{"), ("out", "edited"), ("in", "{{ service('other') }}")] {
        let mut world = World::new(ALL);
        world.keep_until("w0 ;").await;
        world.write(file, text);
        let before = world.read("out");

        world.reboot(CatalogState::CutOff);
        world.add("n1", "a", "a", false);
        let (exit, printed) = world.once(&[]).await;
        assert!(exit == Exit::No && printed.contains("remains unchanged"), "{file}: {printed}");
        assert_eq!(world.read("out"), before, "{file}");
    }
}

#[tokio::test]
async fn only_a_running_renderer_creates_a_file_with_unknown_names() {
    let mut world = World::new(ALL);
    world.reboot(CatalogState::CutOff);
    assert_eq!((world.once(&[]).await.0, world.read("out").as_str()), (Exit::No, ""));
    world.keep_until(";").await;
    world.add("n1", "a", "a", false);
    world.keep_until("a ;").await;
}

#[tokio::test]
async fn agent_that_knows_enough_renders_absent_names_but_fails_for_an_unconfirmed_writer() {
    for state in [CatalogState::Restored, CatalogState::Partial] {
        let mut world = World::new(ALL);
        world.keep_until("w0 ;").await;
        world.reboot(state);
        assert_eq!((world.once(&[]).await.0, world.read("out").as_str()), (Exit::Done, ";"));

        world.add("n1", "a", "a", false);
        world.add("n1", "db", "db", true);
        let (exit, printed) = world.once(&[]).await;
        assert_eq!((exit, world.read("out").as_str()), (Exit::No, "a ;"));
        assert!(printed.contains("single writer of service(\"db\")"), "{printed}");
    }
}

#[tokio::test]
async fn file_keeps_its_writer_only_while_a_restarted_agent_may_still_confirm_it() {
    let mut world = World::new(ALL);
    world.add("n1", "db", "db", true);
    world.keep_until("db w0 ;").await;
    let restarted = std::time::Instant::now();

    world.reboot(CatalogState::Restored);
    world.add("n1", "db", "db", true);
    world.keep_until(";").await;

    assert!(restarted.elapsed().as_secs() >= 3);
}

#[tokio::test]
async fn restarted_agent_keeps_only_the_writers_that_nothing_contradicts() {
    let mut world = World::new(ALL);
    for name in ["conflict", "moved", "same"] {
        world.add("n1", name, name, true);
    }
    world.keep_until("conflict moved same w0 ;").await;

    let restarted = std::time::Instant::now();
    world.reboot(CatalogState::Restored);
    for (id, name) in [("conflict", "conflict"), ("rival", "conflict"), ("same", "same")] {
        world.add("n1", id, name, true);
    }
    let mut moved = service_record("moved", "moved", &[], 81);
    moved.meta.insert(SINGLE_WRITER_KEY.to_owned(), "true".to_owned());
    world.agent.world().service("n1", moved);
    world.add("n1", "new", "new", false);

    world.keep_until_it_lists("new").await;

    let (text, is_late) = (world.read("out"), restarted.elapsed().as_secs() >= 3);
    assert!(text == "new same ;" || (is_late && text == "new ;"), "{text}");
}

#[tokio::test]
async fn agent_that_may_have_missed_a_switchover_presumes_no_writer() {
    let mut world = World::new(ALL);
    world.add("n1", "db", "db", true);
    world.keep_until("db w0 ;").await;
    world.reboot(CatalogState::Restored);
    world.agent.world().edit(|builder| builder.set_saved_age(Some(2_500)));
    world.add("n1", "db", "db", true);
    world.add("n1", "new", "new", false);

    world.keep_until_it_lists("new").await;

    assert_eq!(world.read("out"), "new ;");
}
