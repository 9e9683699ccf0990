//! A crash degrades its service until it is replaced, dismissed or an hour old.

use super::*;
use crate::model::phrases::TTL_EXPIRED;
use crate::model::{CatalogState, CrashCause, CrashReport, InstanceCause, NODE_MAINTENANCE, ServiceHealth};
use crate::view::losses::LOSSES_MAX;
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
        let check = check_record(id, Some(id), status, output);
        self.world.check(node, CheckRecord { kind: "ttl".to_owned(), ..check });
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

    fn expire(&mut self, node: &str, id: &str) {
        self.report(node, id, CheckStatus::Critical, TTL_EXPIRED);
    }

    /// A new run of the agent, which has the saved losses before it gets the catalog.
    fn restart(&mut self) {
        let (earlier, mut world) = (self.world.publish(), World::new());
        world.builder.set_clock(self.now_ms);
        world.builder.restore_losses(earlier.losses().clone());
        world.builder.set_catalog_state(CatalogState::Pulling, Vec::new());
        for node in earlier.nodes() {
            let name = node.record.name.as_str();
            world.builder.set_member(member(name, MemberStatus::Alive));
            world.builder.set_node(node.key, versioned(node_record(name, "r1")));
            for instance in node.instances.values() {
                instance.checks.values().for_each(|check| world.check(name, check.record.unpack()));
                world.service(name, instance.record.unpack());
            }
            world.publish();
        }
        world.builder.set_catalog_state(CatalogState::Complete, Vec::new());
        self.world = world;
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
        "1 of 1 returned; 2 crashed: web on n1 exited with status 1, web on n2 exited with status 1"
    );
    shop.start("n2", "web");
    assert_eq!(shop.crashed(), ["n1"]);
    shop.start("n4", "web");
    assert_eq!(shop.crashed(), [""; 0]);
}

#[test]
fn new_version_that_fails_has_crashed_only_if_it_was_ready() {
    let mut shop = Shop::with(&["n1"]);

    shop.launch("n1", "green");
    shop.crash("n1", "green");
    assert_eq!(shop.crashed(), [""; 0]);

    shop.start("n1", "green");
    shop.crash("n1", "green");
    assert_eq!(shop.crashed(), ["n1"]);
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
        shop.restart();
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
fn output_of_another_kind_of_check_is_no_crash() {
    let mut shop = Shop::with(&["n1", "n2"]);
    let check = |status, output| CheckRecord {
        kind: "http".to_owned(),
        ..check_record("page", Some("web"), status, output)
    };
    shop.world.check("n2", check(CheckStatus::Passing, ""));
    shop.world.publish();

    shop.world.check("n2", check(CheckStatus::Critical, TTL_EXPIRED));

    assert_eq!(shop.world.publish().health_report("web").unwrap().crashes, []);
}

#[test]
fn crashes_and_crash_loops_of_a_large_service_are_all_named() {
    let mut shop = Shop::with(&["n1"]);
    let ids: Vec<String> = (0..5_000).map(|id| id.to_string()).collect();
    let start_all = |shop: &mut Shop| {
        ids.iter().for_each(|id| shop.world.service("n2", service_record(id, "web", &[], 80)))
    };
    start_all(&mut shop);
    shop.wait_s(0);
    shop.wait_s(600);

    for looping in [0, 0, ids.len()] {
        for id in &ids {
            shop.world.builder.remove_crashed(key("n2"), &InstanceId::new(id).unwrap(), FAILED);
        }
        assert_eq!(shop.crashed().len(), ids.len());
        start_all(&mut shop);
        assert_eq!(shop.crashed().len(), looping);
    }
    shop.wait_s(300);
    assert_eq!(shop.crashed(), [""; 0]);
}

#[test]
fn losses_are_limited_but_the_largest_incident_is_still_counted() {
    let mut shop = Shop::with(&["n1", "n2"]);
    shop.world.service("n1", service_record("big", "big", &[], 80));
    let mut losses = ServiceLosses::default();
    losses.crashes.needed = 1 + LOSSES_MAX as u32;
    for id in (0..LOSSES_MAX).map(|n| n.to_string()) {
        let report = CrashReport { node: "n3".to_owned(), id, cause: "failed".to_owned(), since_unix_ms: 1 };
        losses.crashes.push(InstanceCrash { report, state: CrashState::Open, recent_ms: Vec::new() });
    }
    let mut ledger = LossLedger::default();
    ledger.set(&fold("big"), losses);
    shop.world.builder.restore_losses(ledger);

    shop.crash("n2", "web");

    assert_eq!(shop.crashed(), ["n2"]);
    assert!(shop.world.builder.losses().size() < LOSSES_MAX);
    for expected in [LOSSES_MAX, LOSSES_MAX - 1] {
        let reason = shop.world.publish().health_report("big").unwrap().reason;
        assert!(reason.contains(&format!("; {expected} crashed")), "{reason}");
        shop.world.service("n4", service_record("big", "big", &[], 80));
    }
    shop.dismiss();
    shop.world.publish();
    assert_eq!(shop.world.builder.losses().size(), 0);
}

/// Of the services from `s0` on.
fn open_crashes(view: &View, services: usize) -> usize {
    (0..services)
        .filter_map(|n| view.health_report(&format!("s{n}")))
        .map(|report| report.crashes.len())
        .sum()
}

/// The deletions of one host arrive in batches, each before or after the crash list that explains it.
#[test]
fn incident_of_any_size_is_reported_whole_until_each_instance_is_replaced() {
    for seed in shoal_testkit::seeds(0..60) {
        let (mut rng, mut shop) = (SmallRng::seed_from_u64(seed), Shop::with(&[]));
        let services = [1, 3, 200][rng.random_range(0..3)];
        let victims: Vec<(String, String)> =
            (0..rng.random_range(200..400)).map(|n| (n.to_string(), format!("s{}", n % services))).collect();
        let has_survivors = rng.random();
        for (id, name) in &victims {
            shop.world.service("n2", service_record(id, name, &[], 80));
            if has_survivors {
                shop.world.service("n1", service_record(name, name, &[], 80));
            }
        }
        shop.wait_s(0);
        shop.wait_s(600);

        shop.world.builder.set_observed(ObservationScope::Everything);
        let (mut listed, mut observations) = (0, Vec::new());
        let read_list = |shop: &mut Shop, listed: usize| {
            let cause_of = |id: &str| (id.parse::<usize>().unwrap() < listed).then_some(FAILED);
            shop.world.builder.note_late_crashes(key("n2"), &cause_of);
        };
        for (position, (id, _)) in victims.iter().enumerate() {
            if rng.random_ratio(1, 100) {
                listed = listed.max(position + rng.random_range(0..50));
                read_list(&mut shop, listed);
            }
            if position < listed {
                shop.world.builder.remove_crashed(key("n2"), &InstanceId::new(id).unwrap(), FAILED);
            }
            shop.world.no_service("n2", id);
            if rng.random_ratio(1, 4) {
                shop.world.publish();
                observations.append(&mut shop.world.builder.take_observations());
            }
        }
        read_list(&mut shop, victims.len());

        let view = shop.world.publish();
        let expected = if has_survivors { ServiceHealth::Degraded } else { ServiceHealth::Vanished };
        let reports = Vec::from_iter((0..services).filter_map(|n| view.health_report(&format!("s{n}"))));
        assert_eq!(
            reports.iter().filter(|report| report.health == expected).count(),
            services,
            "seed {seed}"
        );
        observations.append(&mut shop.world.builder.take_observations());
        assert_eq!(
            observations.iter().filter(|seen| seen.crash.is_some()).count(),
            victims.len(),
            "seed {seed}"
        );

        let suffix = ["", "-new"][rng.random_range(0..2)];
        for (position, (id, name)) in victims.iter().enumerate() {
            let open = open_crashes(&shop.world.publish(), services);
            assert_eq!(open, victims.len() - position, "seed {seed}");
            shop.world.service("n2", service_record(&format!("{id}{suffix}"), name, &[], 80));
        }
        assert_eq!(open_crashes(&shop.world.publish(), services), 0, "seed {seed}");
    }
}

#[test]
fn late_crash_does_not_revive_a_service_that_was_retired_afterwards() {
    let mut shop = Shop::with(&["n1", "n2"]);
    shop.stop("n1", "web");
    shop.stop("n2", "web");

    shop.world.builder.note_late_crashes(key("n1"), &|_| Some(FAILED));

    shop.start("n3", "web");
    assert_eq!(shop.crashed(), [""; 0]);
}

#[test]
fn many_instances_in_a_crash_loop_degrade_their_service() {
    let mut shop = Shop::with(&["n1"]);
    let ids: Vec<String> = (0..200).map(|id| id.to_string()).collect();
    ids.iter().for_each(|id| shop.start("n2", id));
    shop.wait_s(600);
    for _ in 0..3 {
        ids.iter().for_each(|id| shop.crash("n2", id));
        ids.iter().for_each(|id| shop.start("n2", id));
    }
    assert_eq!(shop.crashed().len(), 200);
}

/// The same events happen three times: with the words that deployments use, with other words, and at another pace.
#[test]
fn neither_spelling_nor_timing_changes_the_health() {
    const SPELLINGS: [[&str; 6]; 2] =
        [["v1", "v2", "blue", "green", "shard", "role"], ["3f2a9c1", "b71d04e", "east", "west", "a", "b"]];
    let run = |seed: u64, words: [&str; 6], pause_s: u64| {
        let (mut rng, mut shop) = (SmallRng::seed_from_u64(seed), Shop::with(&["n1"]));
        let (mut running, mut seen) = (Vec::<(&str, String)>::new(), Vec::new());
        for step in 0..20 {
            if running.is_empty() || rng.random() {
                let (node, id) = (NODES[rng.random_range(1..3)], step.to_string());
                let mut record = service_record(&id, "web", &[words[rng.random_range(0..4)]], 80);
                record.meta.insert(words[rng.random_range(4..6)].to_owned(), (step % 2).to_string());
                shop.report(node, &id, CheckStatus::Critical, "");
                shop.world.service(node, record);
                shop.report(node, &id, CheckStatus::Passing, "");
                running.push((node, id));
            } else {
                let (node, id) = running.remove(rng.random_range(0..running.len()));
                [Shop::stop, Shop::crash, Shop::expire][rng.random_range(0..3)](&mut shop, node, &id);
            }
            shop.wait_s(pause_s);
            seen.push(shop.crashed());
        }
        seen
    };
    for seed in shoal_testkit::seeds(0..200) {
        let expected = run(seed, SPELLINGS[0], 3);
        assert_eq!(run(seed, SPELLINGS[1], 3), expected, "seed {seed}");
        assert_eq!(run(seed, SPELLINGS[0], 150), expected, "seed {seed}");
    }
}

#[test]
fn workers_that_started_one_after_another_do_not_excuse_each_other() {
    let (mut shop, workers) = (Shop::with(&["n1"]), ["a", "b", "c", "d"]);
    for id in workers {
        shop.start("n2", id);
        shop.wait_s(2);
    }
    shop.wait_s(20);

    workers[..3].iter().for_each(|id| shop.expire("n2", id));

    assert_eq!(shop.crashed().len(), 3);
}

#[test]
fn silent_death_is_a_crash_whatever_has_started_next_to_it() {
    let changes: [fn(&mut Shop); 7] = [
        |shop| shop.start("n2", "green"),
        |shop| shop.start("n3", "green"),
        |shop| shop.launch("n2", "green"),
        |shop| {
            shop.start("n2", "green");
            shop.report("n2", "green", CheckStatus::Critical, "status 500");
        },
        |shop| {
            shop.start("n2", "green");
            shop.wait_s(120);
        },
        |shop| {
            shop.stop("n2", "second");
            shop.start("n2", "second");
        },
        |shop| {
            shop.crash("n2", "second");
            shop.wait_s(600);
            shop.start("n2", "second");
        },
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut shop = Shop::with(&["n1", "n2"]);
        shop.start("n2", "second");
        shop.wait_s(600);
        change(&mut shop);
        shop.wait_s(5);

        shop.expire("n2", "web");

        assert_eq!(shop.crashed(), ["n2"], "change {number}");
    }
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
            if rng.random_ratio(1, 4) {
                shop.restart();
            }
            assert_eq!(shop.crashed().len(), open, "seed {seed}: {log:?}");
        }
        shop.wait_s(3_600);
        assert_eq!(shop.crashed(), [""; 0]);
    }
}

#[test]
fn kept_lookup_shows_that_an_instance_has_retired() {
    let mut shop = Shop::with(&["n1", "n2"]);
    let request = LookupRequest::new("web", None);
    let causes = |found: &[FoundInstance<'_>]| Vec::from_iter(found.iter().map(|found| found.verdict.cause));
    shop.expire("n2", "web");
    let before = shop.world.publish();
    let kept = KeptLookup::default().update(&before, &request, usize::MAX, causes).unwrap();

    shop.dismiss();

    let after = shop.world.publish();
    let kept = kept.update(&after, &request, usize::MAX, causes).unwrap();
    assert_eq!(Vec::from_iter(kept.pieces()), [&[None, Some(InstanceCause::Retired)]]);
    assert!(after.lookup_index(&request) > before.lookup_index(&request));
}
