//! A crash degrades its service until it is replaced, dismissed or an hour old.

use super::*;
use crate::model::phrases::TTL_EXPIRED;
use crate::model::{CrashCause, NODE_MAINTENANCE, ServiceHealth};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

const NODES: [&str; 4] = ["n1", "n2", "n3", "n4"];
const FAILED: CrashCause = CrashCause::Status(1);

/// The service `web`, on hosts whose agents all run.
struct Shop {
    world: World,
    now_ms: u64,
}

impl Shop {
    /// Each of these hosts has had the instance `web` for a long time.
    fn with(nodes: &[&str]) -> Self {
        let mut shop = Self { world: World::with_nodes(&NODES), now_ms: 0 };
        nodes.iter().for_each(|node| shop.start(node, "web"));
        shop.wait_s(600);
        shop
    }

    fn wait_s(&mut self, seconds: u64) {
        self.now_ms += 1_000 * seconds;
        self.world.builder.set_clock(self.now_ms);
        self.world.builder.expire_held(0);
        self.world.publish();
    }

    fn report(&mut self, node: &str, id: &str, status: CheckStatus, output: &str) {
        self.world.check(node, check_record(id, Some(id), status, output));
        self.world.publish();
    }

    fn launch(&mut self, node: &str, id: &str) {
        self.report(node, id, CheckStatus::Critical, "");
        self.world.service(node, service_record(id, "web", &[], 80));
        self.world.publish();
    }

    fn start(&mut self, node: &str, id: &str) {
        self.launch(node, id);
        self.report(node, id, CheckStatus::Passing, "");
    }

    fn stop(&mut self, node: &str, id: &str) {
        self.world.no_service(node, id);
        self.world.no_check(node, id);
        self.world.publish();
    }

    fn crash(&mut self, node: &str, id: &str) {
        self.world.builder.remove_crashed(key(node), &InstanceId::new(id).unwrap(), FAILED);
        self.stop(node, id);
    }

    fn dismiss(&mut self) {
        self.world.builder.dismiss(&|_| Some(self.now_ms));
    }

    /// The hosts of the open crashes.
    fn crashed(&mut self) -> Vec<String> {
        let report = self.world.publish().health_report("web").unwrap();
        assert_eq!(report.health == ServiceHealth::Healthy, report.crashes.is_empty(), "{report:?}");
        report.crashes.into_iter().map(|crash| crash.node).collect()
    }
}

#[test]
fn crashes_are_named_until_any_host_replaces_them() {
    let mut shop = Shop::with(&["n1", "n2", "n3"]);

    shop.crash("n1", "web");
    shop.crash("n2", "web");

    assert_eq!(
        shop.world.publish().health_report("web").unwrap().reason,
        "1 passing; 2 crashed: web on n1 exited with status 1, web on n2 exited with status 1"
    );
    shop.start("n2", "web");
    assert_eq!(shop.crashed(), ["n1"]);
    shop.start("n4", "web");
    assert_eq!(shop.crashed(), [""; 0]);
}

#[test]
fn new_version_that_fails_alongside_the_old_one_is_no_crash() {
    let mut shop = Shop::with(&["n1"]);
    for launch in [Shop::launch, Shop::start] {
        launch(&mut shop, "n1", "green");
        shop.crash("n1", "green");
        assert_eq!(shop.crashed(), [""; 0]);
    }
}

#[test]
fn restarted_worker_that_crashes_is_a_crash_although_it_is_new() {
    for end in [Shop::stop, Shop::crash] {
        let mut shop = Shop::with(&["n1"]);
        shop.start("n1", "second");
        shop.wait_s(600);
        end(&mut shop, "n1", "second");
        shop.start("n1", "second");

        shop.crash("n1", "second");

        assert_eq!(shop.crashed(), ["n1"]);
    }
}

#[test]
fn crash_loop_degrades_its_service_even_while_the_instance_runs() {
    let mut shop = Shop::with(&["n1", "n2"]);
    for expected in [0, 0, 1, 1] {
        shop.crash("n2", "web");
        shop.start("n2", "web");
        shop.wait_s(20);
        assert_eq!(shop.crashed().len(), expected);
    }
    shop.wait_s(300);
    assert_eq!(shop.crashed(), [""; 0]);
}

#[test]
fn kill_during_maintenance_is_no_crash() {
    let mut shop = Shop::with(&["n1", "n2"]);
    shop.world.check("n2", check_record(NODE_MAINTENANCE, None, CheckStatus::Critical, ""));
    shop.crash("n2", "web");
    assert_eq!(shop.crashed(), [""; 0]);
}

#[test]
fn killed_holder_counts_until_it_is_replaced_dismissed_or_deregistered() {
    let ends: [fn(&mut Shop); 3] =
        [|shop| shop.start("n3", "web"), Shop::dismiss, |shop| shop.stop("n2", "web")];
    for end in ends {
        let mut shop = Shop::with(&["n1", "n2"]);
        shop.report("n2", "web", CheckStatus::Critical, TTL_EXPIRED);
        assert_eq!(shop.crashed(), ["n2"]);
        end(&mut shop);
        assert_eq!(shop.crashed(), [""; 0]);
    }
}

#[test]
fn number_of_crashes_is_limited() {
    let mut shop = Shop::with(&["n1"]);
    let ids: Vec<String> = (0..70).map(|id| id.to_string()).collect();
    ids.iter().for_each(|id| shop.start("n2", id));
    shop.wait_s(600);
    ids.iter().for_each(|id| shop.crash("n2", id));
    assert_eq!(shop.crashed().len(), 64);
}

/// The model counts events, whereas the view compares numbers of instances.
#[test]
fn each_crash_needs_one_new_instance_whatever_else_happens() {
    for seed in shoal_testkit::seeds(0..200) {
        let (mut rng, mut shop) = (SmallRng::seed_from_u64(seed), Shop::with(&["n1"]));
        let (mut running, mut open, mut stopped) =
            (Vec::<(&str, String)>::new(), 0_usize, Vec::<&str>::new());
        let mut log = Vec::new();
        for step in 0..18 {
            shop.wait_s(180);
            let (action, node) = (rng.random_range(0..10), NODES[rng.random_range(1..4)]);
            log.push((action, node));
            let position = running.iter().position(|(host, _)| *host == node);
            match (action, position) {
                (0..3, Some(position)) => {
                    let (_, id) = running.remove(position);
                    if action == 0 {
                        shop.stop(node, &id);
                        shop.world
                            .builder
                            .note_late_crashes(key(node), &|listed| (listed == id).then_some(FAILED));
                    } else {
                        shop.crash(node, &id);
                    }
                    open += 1;
                }
                (3..5, Some(position)) => {
                    shop.stop(node, &running.remove(position).1);
                    stopped.push(node);
                }
                (5, _) => {
                    shop.launch(node, "broken");
                    shop.crash(node, "broken");
                }
                (6, Some(_)) => {
                    shop.dismiss();
                    open = 0;
                }
                _ => {
                    shop.start(node, &step.to_string());
                    running.push((node, step.to_string()));
                    match stopped.iter().position(|host| *host == node) {
                        Some(position) => drop(stopped.remove(position)),
                        None => open = open.saturating_sub(1),
                    }
                }
            }
            if open == 0 {
                stopped.clear();
            }
            assert_eq!(shop.crashed().len(), open, "seed {seed}: {log:?}");
        }
        shop.wait_s(3_600);
        assert_eq!(shop.crashed(), [""; 0]);
    }
}
