//! When a service counts as down, and when its outage counts as planned.

use super::*;
use crate::model::CatalogState;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

const NODES: [&str; 3] = ["n2", "n3", "n4"];

/// One host, with one instance of `web`.
#[derive(Debug, Clone, Copy, Default)]
struct HostFacts {
    drain: Option<&'static str>,
    is_critical: bool,
    is_dead: bool,
}

impl HostFacts {
    const fn is_usable(self) -> bool {
        self.drain.is_none() && !self.is_critical && !self.is_dead
    }

    fn show(self, node: &str, world: &mut World) {
        world.service(node, service_record("web", "web", &[], 80));
        let status = if self.is_critical { CheckStatus::Critical } else { CheckStatus::Passing };
        world.check(node, check_record("web", Some("web"), status, ""));
        match self.drain {
            Some(reason) => {
                let check = check_record(NODE_MAINTENANCE, None, CheckStatus::Critical, "");
                world.check(node, CheckRecord { notes: reason.to_owned(), ..check });
            }
            None => world.no_check(node, NODE_MAINTENANCE),
        }
        world
            .builder
            .set_member(member(node, if self.is_dead { MemberStatus::Failed } else { MemberStatus::Alive }));
    }
}

/// A new run, which receives the catalog host by host.
fn restarted(earlier: &World, hosts: &[HostFacts]) -> World {
    let mut world = World::with_nodes(&NODES);
    world.builder.restore_losses(earlier.builder.losses().clone());
    world.builder.set_catalog_state(CatalogState::Pulling, Vec::new());
    for (node, facts) in NODES.iter().zip(hosts) {
        world.publish();
        facts.show(node, &mut world);
    }
    world.builder.set_catalog_state(CatalogState::Complete, Vec::new());
    world
}

#[test]
fn outage_is_planned_only_while_a_drain_explains_it_however_often_the_agent_restarts() {
    let mut outcomes = BTreeSet::new();
    for seed in shoal_testkit::seeds(0..100) {
        let (mut random, mut world) = (SmallRng::seed_from_u64(seed), World::with_nodes(&NODES));
        let mut hosts = vec![HostFacts::default(); random.random_range(1..=NODES.len())];
        NODES.iter().zip(&hosts).for_each(|(node, facts)| facts.show(node, &mut world));
        world.publish();
        let mut began_with_drain = false;
        for step in 0..200 {
            let (at, was_available) =
                (random.random_range(0..hosts.len()), hosts.iter().any(|it| it.is_usable()));
            let host = &mut hosts[at];
            match random.random_range(0..8) {
                0..=2 => host.drain = Some(["kernel", "kernel", "scale-in"][random.random_range(0..3)]),
                3 => host.is_critical = true,
                4 => host.is_dead = true,
                5 => host.drain = None,
                _ => *host = HostFacts::default(),
            }
            host.show(NODES[at], &mut world);
            if was_available {
                began_with_drain = host.drain == Some("kernel");
            }
            began_with_drain &= !hosts.iter().any(|host| host.is_dead && host.drain.is_none())
                && !hosts.iter().all(|host| host.drain == Some("scale-in"));
            let are_all_drained = hosts.iter().all(|host| host.drain.is_some());
            outcomes.insert((began_with_drain, are_all_drained));

            let mut is_planned = world.publish().health_report("web").unwrap().drained;
            if random.random_bool(0.2) {
                world = restarted(&world, &hosts);
                is_planned = world.publish().health_report("web").unwrap().drained;
            }

            assert_eq!(
                is_planned,
                began_with_drain && are_all_drained,
                "seed {seed}, step {step}: {hosts:?}"
            );
        }
    }
    assert_eq!(outcomes.len(), 4);
}

fn is_on_last_resort(world: &mut World, service: &str) -> bool {
    world.publish().health(service).unwrap().0 == crate::model::ServiceHealth::LastResort
}

#[test]
fn draining_a_last_resort_is_not_planned() {
    let mut world = World::with_nodes(&NODES);
    world.service("n2", service_record("web", "web", &[], 0));
    world.builder.set_member(member("n2", MemberStatus::Failed));
    assert!(is_on_last_resort(&mut world, "web"));

    world.check("n2", check_record(NODE_MAINTENANCE, None, CheckStatus::Critical, ""));

    assert!(!world.publish().health_report("web").unwrap().drained);
}

#[test]
fn closed_tcp_port_excludes_an_instance_unless_it_may_serve_only_udp() {
    for (id, kinds, is_kept) in [
        ("stats", &[][..], false),
        ("stats:udp", &[], true),
        ("stats", &["udp"], true),
        ("stats", &["udp", "ttl"], true),
        ("stats", &["udp", "tcp"], false),
        ("stats", &["udp", "http"], false),
    ] {
        for was_open in [false, true] {
            let mut world = World::with_nodes(&NODES);
            world.service("n2", service_record(id, "stats", &[], 53));
            for kind in kinds {
                let check = check_record(kind, Some(id), CheckStatus::Passing, "");
                world.check("n2", CheckRecord { kind: (*kind).to_owned(), ..check });
            }
            let open_ports = was_open.then(|| Arc::new([(53, 3)].into()));
            world.builder.set_member(Member { open_ports, ..member("n2", MemberStatus::Failed) });
            world.builder.set_member(member("n2", MemberStatus::Failed));

            assert_eq!(
                is_on_last_resort(&mut world, "stats"),
                is_kept && !was_open,
                "{id} {kinds:?} {was_open}"
            );
        }
    }
}
