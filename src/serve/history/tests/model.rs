//! Random changes, restarts and crashes. The history must list exactly the changes that the test made, and must repeat what
//! lookups returned at each moment. `SIM_SEEDS=2000` runs more seeds.

use super::*;
use crate::model::{Member, PRIORITY_KEY, ServiceHealth, Silence};
use crate::view::LookupRequest;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::BTreeMap;

const SERVICES: [&str; 3] = ["web", "db", "cart"];

/// Node, ID, health, and whether lookups return the instance.
type Seen = Vec<(String, String, String, bool)>;
/// Time, name, node and ID.
type Told = (u64, &'static str, String, String);

#[derive(Default)]
struct Truth {
    /// The status of each instance's check, by node and ID.
    instances: BTreeMap<(String, String), CheckStatus>,
    /// 0 is alive, 1 silent and 2 failed.
    members: [u8; 4],
    told: Vec<Told>,
    lookups: Vec<(u64, &'static str, Seen)>,
    healths: Vec<(u64, &'static str, Option<ServiceHealth>)>,
    gaps: Vec<(&'static str, u64)>,
}

impl Truth {
    /// Makes one change, and returns its name with the node and the ID.
    fn change(&mut self, bench: &mut Bench, rng: &mut SmallRng) -> (&'static str, String, String) {
        let n = rng.random_range(1..4_u8);
        let (node, service) = (format!("n{n}"), SERVICES[rng.random_range(0..3)]);
        let id = format!("{service}-{}", rng.random_range(0..3));
        let place = (node.clone(), id.clone());
        if rng.random_bool(0.2) {
            let state = &mut self.members[usize::from(n)];
            let (name, next) =
                [("member-silent", 1), ("member-failed", 2), ("member-returned", 0)][usize::from(*state)];
            *state = next;
            let status = if next == 2 { MemberStatus::Failed } else { MemberStatus::Alive };
            bench.builder.set_member(Member {
                silence: (next == 1).then_some(Silence::Host),
                ..member(&node, n, status)
            });
            return (name, node, String::new());
        }
        let name = match self.instances.get(&place).copied() {
            None => {
                let mut record = service_record(&id, service, &[], 80);
                record.meta.insert(PRIORITY_KEY.to_owned(), rng.random_range(0..2).to_string());
                bench.set_check(&node, &id, CheckStatus::Passing, "");
                bench.builder.put_service(key(&node), PackedService::new(&record));
                self.instances.insert(place, CheckStatus::Passing);
                "instance-registered"
            }
            Some(_) if rng.random_bool(0.3) => {
                bench.builder.remove_service(key(&node), &InstanceId::new(&id).expect("valid"));
                self.instances.remove(&place);
                "instance-deregistered"
            }
            Some(old) => {
                let others = [CheckStatus::Passing, CheckStatus::Warning, CheckStatus::Critical]
                    .into_iter()
                    .filter(|it| *it != old);
                let status = others.cycle().nth(rng.random_range(0..2)).expect("endless");
                bench.set_check(&node, &id, status, &"x".repeat(rng.random_range(1..500)));
                self.instances.insert(place, status);
                EventName::of_status(status).as_str()
            }
        };
        (name, node, id)
    }

    fn step(&mut self, bench: &mut Bench, rng: &mut SmallRng) {
        let (name, node, id) = self.change(bench, rng);
        let at_ms = if rng.random_bool(0.5) { bench.record() } else { bench.publish() };
        self.told.push((at_ms, name, node, id));
        let view = bench.view.load();
        for service in SERVICES {
            let request = LookupRequest::new(service, Some(view.scope_for(None)));
            let found = view.lookup(&request).instances.into_iter();
            let seen = found.map(|it| {
                (
                    it.node.record.name.to_string(),
                    it.record.id.to_owned(),
                    it.health.to_string(),
                    it.is_preferred(),
                )
            });
            self.lookups.push((at_ms, service, seen.collect()));
            self.healths.push((at_ms, service, view.health(service).map(|(health, _)| health)));
        }
    }
}

fn run(seed: u64) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let (has_disk, bytes_max) = (rng.random_bool(0.8), [64_000, 200_000, 64_000_000][rng.random_range(0..3)]);
    let (mut bench, mut truth) =
        (Bench::new(has_disk, if has_disk { bytes_max } else { 8 * bytes_max }), Truth::default());
    for _ in 0..300 {
        truth.step(&mut bench, &mut rng);
        if has_disk && rng.random_bool(0.02) {
            bench.deliver(Vec::new());
            let is_orderly = rng.random_bool(0.5);
            truth.gaps.push(if is_orderly {
                ("down", bench.now_ms)
            } else {
                ("crashed", bench.now_ms - 1_000)
            });
            if is_orderly {
                bench.stop();
            }
            bench.start();
        }
        let (saved, unsaved) = bench.segments.sizes();
        assert!(saved + unsaved <= bytes_max, "seed {seed}: {saved} + {unsaved} bytes");
    }
    bench.deliver(Vec::new());

    let events = bench.events(None);
    assert_eq!(events[0].name, EventName::HistoryBegins, "seed {seed}");
    let begin = events[0].at_ms;
    assert!(
        bytes_max < 1_000_000 || begin < truth.told[0].0,
        "seed {seed}: nothing is dropped within the limit"
    );
    assert!(events.is_sorted_by_key(|it| it.at_ms), "seed {seed}");
    let derived = ["instance-health", "instance-excluded", "instance-included", "service-", "agent-", "gap"];
    let is_made = |it: &&HistoryEvent| {
        it.at_ms > begin && !derived.iter().any(|name| it.name.as_str().starts_with(name))
    };
    let told = |events: &[HistoryEvent]| -> Vec<Told> {
        events
            .iter()
            .filter(is_made)
            .map(|it| (it.at_ms, it.name.as_str(), it.node.clone(), it.id.clone()))
            .collect()
    };
    truth.told.retain(|(at_ms, ..)| *at_ms > begin);
    assert_eq!(told(&events), truth.told, "seed {seed}");
    assert!(
        events.iter().all(|it| !it.is_late || it.name != EventName::InstanceHealth),
        "seed {seed}: nothing changed in a gap"
    );
    for service in SERVICES {
        let of_instances = |all: Vec<Told>| -> Vec<Told> {
            all.into_iter().filter(|(.., id)| id.starts_with(service)).collect()
        };
        let found = told(&bench.events(Some(service)));
        assert!(found.iter().all(|(.., id)| id.is_empty() || id.starts_with(service)), "seed {seed}");
        assert_eq!(of_instances(found), of_instances(truth.told.clone()), "seed {seed}: {service}");
    }
    for service in SERVICES {
        let lookups = truth.lookups.iter().filter(|(_, of, _)| *of == service);
        let mut was_usable = false;
        let turns =
            lookups.map(|(at_ms, _, seen)| (*at_ms, seen.iter().any(|(.., is_returned)| *is_returned)));
        let turns = turns.filter(|(at_ms, is_usable)| {
            std::mem::replace(&mut was_usable, *is_usable) != *is_usable && *at_ms > begin
        });
        let told = events.iter().filter(|it| it.at_ms > begin && it.service == service && it.id.is_empty());
        let told = told.filter(|it| it.name != EventName::ServiceHealth);
        let told: Vec<(u64, bool)> =
            told.map(|it| (it.at_ms, it.name == EventName::ServiceAvailable)).collect();
        assert_eq!(
            told,
            turns.collect::<Vec<_>>(),
            "seed {seed}: each outage of {service} has its begin and its end"
        );
    }
    for (at_ms, service, health) in
        truth.healths.into_iter().filter(|it| it.0 > begin && rng.random_bool(0.1))
    {
        let (past, _) = query::states_at(&bench.segments, service, at_ms).expect("is covered");
        assert_eq!(past.health, health, "seed {seed}: {service} at {at_ms}");
        let last = events.iter().rfind(|it| it.at_ms <= at_ms && it.service == service && it.id.is_empty());
        if let Some((health, last)) = health.filter(|health| health.is_available()).zip(last) {
            assert_eq!(
                last.status,
                health.as_str(),
                "seed {seed}: the last event of {service} until {at_ms}"
            );
        }
    }
    truth.gaps.retain(|(_, at_ms)| *at_ms > begin);
    let gaps = bench.gaps();
    let gaps: Vec<(&str, u64)> = gaps
        .iter()
        .map(|(why, at_ms, _)| (why.as_str(), *at_ms))
        .filter(|(_, at_ms)| *at_ms > begin)
        .collect();
    assert_eq!(gaps, truth.gaps, "seed {seed}");
    for (at_ms, service, seen) in truth.lookups.into_iter().filter(|_| rng.random_bool(0.1)) {
        let recorded = query::states_at(&bench.segments, service, at_ms).map(|(past, _)| {
            past.states
                .into_iter()
                .map(|it| (it.node, it.id, it.status, it.exclusion.is_empty()))
                .collect::<Seen>()
        });
        let want = if at_ms < begin { Err(NotCovered::BeginsAt(begin)) } else { Ok(seen) };
        assert_eq!(recorded, want, "seed {seed}: {service} at {at_ms}");
    }
}

#[test]
fn history_has_every_change_and_every_lookup_within_its_limit() {
    shoal_testkit::seeds(0..12).for_each(run);
}

#[test]
fn what_changed_while_the_agent_was_down_follows_its_start() {
    let mut bench = Bench::new(true, 1_000_000);
    for id in ["stays", "fails", "goes"] {
        bench.register("n1", "web", id);
    }
    bench.record();
    bench.stop();
    bench.set_check("n1", "fails", CheckStatus::Critical, "disk full");
    bench.builder.remove_service(key("n1"), &InstanceId::new("goes").expect("valid"));
    bench.register("n1", "web", "new");
    bench.start();

    let late = bench.events(Some("web")).into_iter().filter(|it| it.is_late);
    let late: Vec<String> = late.map(|it| format!("{} {} {}", it.id, it.text(), it.detail)).collect();
    assert_eq!(
        late,
        [
            "fails became critical disk full",
            "new registered at 10.0.0.1:80, passing ",
            "goes deregistered ",
            " is degraded 2 of 3 returned, 1 critical"
        ]
    );
}

#[test]
fn outage_that_began_or_ended_while_the_agent_was_down_follows_its_start() {
    let mut bench = Bench::new(true, 1_000_000);
    for service in ["stays", "fails", "goes"] {
        bench.register("n1", service, service);
    }
    bench.record();
    bench.stop();
    bench.set_check("n1", "fails", CheckStatus::Critical, "disk full");
    bench.builder.remove_service(key("n1"), &InstanceId::new("goes").expect("valid"));
    bench.register("n1", "new", "new");
    bench.start();

    let late = bench.events(None).into_iter().filter(|it| it.is_late && it.id.is_empty());
    let late: Vec<String> = late.map(|it| format!("{} {}", it.service, it.text())).collect();
    assert_eq!(late, ["fails is unavailable", "goes has no instance left", "new is healthy"]);
}

#[test]
fn events_of_a_node_belong_to_the_services_that_ran_on_it() {
    let mut bench = Bench::new(false, 1_000_000);
    bench.register("n1", "Web", "web");
    bench.register("n2", "db", "db");
    bench.record();
    bench.builder.set_member(member("n1", 1, MemberStatus::Left));
    bench.record();

    let has_leave = |service| bench.events(Some(service)).iter().any(|it| it.name == EventName::MemberLeft);
    assert_eq!((has_leave("web"), has_leave("db")), (true, false));
}
