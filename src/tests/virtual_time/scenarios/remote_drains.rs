//! Random days with remote drains, restarts, lost disks and partitions.

use super::*;
use crate::virtual_time::host::key;
use crate::virtual_time::machine::machine;
use crate::virtual_time::process::SimulatedProcess;
use crate::virtual_time::requests::{Addresses, command};
use futures_util::future::join_all;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

const HOSTS: usize = 5;

/// The host of each drain by its ID, and whether it covers `db`.
type ListedDrains = BTreeMap<String, (String, bool)>;

fn parse(rows: &Value) -> ListedDrains {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let row = |row: &Value| (text(&row["id"]), (text(&row["node"]), row["service"] != "web"));
    rows.as_array().unwrap().iter().map(row).collect()
}

async fn listed(host: HostId) -> Option<ListedDrains> {
    Some(parse(&get_json(host, "/v1/shoal/drains").await?))
}

async fn databases(host: HostId, query: &str) -> Option<Addresses> {
    get(host, &format!("/v1/health/service/db?passing&ranked{query}")).await?.instances().ok()
}

fn undrained(drains: &ListedDrains) -> impl Iterator<Item = HostId> {
    (0..HOSTS).filter(|host| drains.values().all(|drain| *drain != (format!("h{host}"), true))).map(HostId)
}

/// What operators were told, and what each host has been seen to know.
#[derive(Default)]
struct DrainWitness {
    /// Drains and ends that a second member has confirmed.
    begun: BTreeSet<String>,
    ended: BTreeSet<String>,
    /// The hosts for which anybody has asked for an end, with the time of the last request.
    released: BTreeMap<String, Duration>,
    issued_at: BTreeMap<String, (String, Duration)>,
    hosts: [HostMemory; HOSTS],
}

#[derive(Default)]
struct HostMemory {
    active: ListedDrains,
    ended: BTreeSet<String>,
}

impl DrainWitness {
    fn may_have_ended(&self, id: &str) -> bool {
        self.issued_at.get(id).is_none_or(|(node, at)| self.released.get(node).is_some_and(|end| end >= at))
    }
}

/// Judges one host. Only what it has shown for a second counts as saved.
async fn observe(host: HostId, witness: &RefCell<DrainWitness>) -> Option<()> {
    let process = SimulatedProcess::on(host)?;
    let before = listed(host).await?;
    for id in &witness.borrow().hosts[host.index()].ended {
        assert!(!before.contains_key(id), "drain {id} has returned on {host:?}");
    }
    for id in witness.borrow().hosts[host.index()].active.keys() {
        assert!(
            before.contains_key(id) || witness.borrow().may_have_ended(id),
            "{host:?} has lost drain {id}"
        );
    }
    let mut returned = databases(host, "").await.unwrap_or_default();
    returned.extend(dig(host, "db.service.consul").await?.unwrap_or_default());
    sleep(seconds(1)).await;
    if listed(host).await? != before || !process.is_alive() {
        return None;
    }
    for addr in returned {
        assert!(
            undrained(&before).any(|other| ip_of(other) == addr.ip()),
            "{host:?} returns {addr}: {before:?}"
        );
    }
    let memory = &mut witness.borrow_mut().hosts[host.index()];
    let earlier = std::mem::replace(&mut memory.active, before);
    memory.ended.extend(earlier.into_keys().filter(|id| !memory.active.contains_key(id)));
    Some(())
}

async fn operate(issuer: HostId, rng: &mut SmallRng, witness: &RefCell<DrainWitness>) {
    let (node, began) = (format!("h{}", rng.random_range(0..3)), now());
    let service = ["", "&service=db", "&service=web"][rng.random_range(0..3)];
    let method = if rng.random_bool(0.4) { "PUT" } else { "DELETE" };
    if method == "DELETE" {
        witness.borrow_mut().released.insert(node.clone(), began);
    }
    let response =
        command(issuer, method, &format!("/v1/shoal/drains/{node}?force{service}"), &Value::Null).await;
    let Some(outcome) = response.filter(|response| response.status == 200).map(|response| response.json())
    else {
        return;
    };
    let witness = &mut *witness.borrow_mut();
    for id in parse(&outcome["changed"]).into_keys() {
        if method == "PUT" {
            witness.issued_at.entry(id.clone()).or_insert((node.clone(), began));
        }
        if outcome["confirmed"] == true {
            if method == "PUT" { &mut witness.begun } else { &mut witness.ended }.insert(id);
        }
    }
}

async fn reinstall(day: &Rc<Day>, id: HostId, witness: &RefCell<DrainWitness>) {
    let host = day.host(id);
    let mut agent = host.reserve().await;
    let erase = async {
        sleep(seconds(2)).await;
        machine(id, |machine| machine.disk.erase(&host.dir.join("var/data")));
        witness.borrow_mut().hosts[id.index()] = HostMemory::default();
    };
    futures_util::future::join(host.restart(day, &mut agent, PowerCut, AtOnce, seconds(8)), erase).await;
}

#[test]
fn drain_holds_until_its_end_and_connected_agents_agree() {
    for seed in shoal_testkit::seeds(1..21) {
        let plan = DayPlan { seed, has_link: true, join: JoinStyle::TwoNames, ..DayPlan::calm(HOSTS) };
        script(&plan, async |day| {
            day.audits_writes.set(false);
            let (rng, witness) = (&mut SmallRng::seed_from_u64(seed), Rc::new(RefCell::default()));
            for host in plan.east() {
                let witness = Rc::clone(&witness);
                day.spawn(async move |_| {
                    loop {
                        observe(host, &witness).await;
                        sleep(Duration::from_millis(50)).await;
                    }
                });
            }
            let mut faults = Vec::new();
            for step in 0..50 {
                let (host, lasts) = (rng.random_range(0..HOSTS), rng.random_range(3..25));
                let fault = match rng.random_range(0..20) {
                    kind @ 0..4 => Some(Outage([Kill, Leave, PowerCut, Stop][kind], AtOnce)),
                    4 | 5 => Some(Partition(HostId(rng.random_range(0..HOSTS)))),
                    6 => Some(Freeze),
                    7 if step % 3 == 0 => Some(DayAction::FleetRestart),
                    _ => None,
                };
                match fault {
                    // A confirmation promises two copies, so only one disk may be lost.
                    _ if step == 35 => reinstall(day, HostId(host), &witness).await,
                    Some(fault) => faults.push(begin(day, host, fault, lasts)),
                    None => operate(HostId(host), rng, &witness).await,
                }
                sleep(Duration::from_millis(rng.random_range(100..3_000))).await;
            }
            join_all(faults).await;
            sleep(seconds(100)).await;

            let drains = listed(FIRST).await.unwrap();
            let usable: Vec<_> = undrained(&drains).map(ip_of).collect();
            for host in (0..plan.hosts()).map(HostId) {
                let is_linked = plan.west() == Some(host);
                assert_eq!(
                    listed(host).await.unwrap(),
                    if is_linked { ListedDrains::new() } else { drains.clone() }
                );
                let returned = databases(host, "&dc=east").await.unwrap();
                let checks = get_json(host, "/v1/health/state/critical?dc=east").await.unwrap();
                assert_eq!(
                    returned.iter().map(|addr| addr.ip()).collect::<Vec<_>>(),
                    usable,
                    "{host:?}: {checks}"
                );
            }
            let witness = witness.borrow();
            assert!(!witness.begun.is_empty());
            assert!(witness.ended.iter().all(|id| !drains.contains_key(id)));
            assert!(witness.begun.iter().all(|id| drains.contains_key(id) || witness.may_have_ended(id)));
        });
    }
}

#[test]
fn drained_old_primary_causes_no_conflict_when_it_boots() {
    script(&DayPlan { join: JoinStyle::TwoNames, ..DayPlan::calm(3) }, async |day| {
        let (old, new) = (HostId(2), HostId(1));
        let writer = json!({"Name": "cart", "Port": 80, "Meta": {crate::model::SINGLE_WRITER_KEY: "true"}});
        let path = "/v1/shoal/drains/h2?service=cart";
        insist(old, REGISTER, &writer).await;
        sleep(seconds(2)).await;
        assert_eq!(
            command(FIRST, "PUT", path, &Value::Null).await.unwrap().status,
            409,
            "it is the last one"
        );
        begin(day, old.index(), Outage(PowerCut, AtOnce), 20);
        sleep(seconds(15)).await;
        assert_eq!(command(FIRST, "PUT", path, &Value::Null).await.unwrap().json()["confirmed"], true);
        insist(new, REGISTER, &writer).await;
        begin(day, 0, Outage(Leave, AtOnce), 60);

        let expected: Addresses = [(ip_of(new), 80).into()].into();
        for _ in 0..1_000 {
            assert_eq!(get(new, PASSING).await.unwrap().instances().as_ref(), Ok(&expected));
            let there = get(old, PASSING).await.and_then(|response| response.instances().ok());
            assert!(there.is_none_or(|addresses| addresses.is_subset(&expected)));
            sleep(Duration::from_millis(10)).await;
        }

        let own_health = async || get(old, "/v1/agent/health/service/id/cart").await.unwrap().status;
        insist(old, "/v1/agent/service/maintenance/cart?enable=true", &Value::Null).await;
        insist(old, "/v1/agent/service/maintenance/cart?enable=false", &Value::Null).await;
        assert_eq!(own_health().await, 503, "a boot script cannot end it");
        assert_eq!(
            command(old, "DELETE", path, &Value::Null).await.unwrap().status,
            409,
            "it is still a writer"
        );
        command(old, "DELETE", &format!("{path}&force"), &Value::Null).await;
        assert_eq!(own_health().await, 200);
    });
}

#[test]
fn agent_issues_at_most_256_drains_and_repeats_do_not_count() {
    script(&DayPlan::calm(1), async |_| {
        for count in 0..=256 {
            let response = command(FIRST, "PUT", &format!("/v1/shoal/drains/n{count}?force"), &Value::Null)
                .await
                .unwrap();
            assert_eq!(response.status, if count < 256 { 200 } else { 409 });
        }
        for reason in ["z", "z", "a"] {
            command(FIRST, "PUT", &format!("/v1/shoal/drains/n0?force&reason={reason}"), &Value::Null).await;
            let drains = list("/v1/shoal/drains").await;
            assert_eq!((drains.len(), &drains[0]["reason"]), (256, &json!(reason)));
        }
    });
}

#[test]
fn concurrent_drains_through_one_agent_leave_an_instance() {
    script(&DayPlan::calm(2), async |day| {
        day.audits_writes.set(false);
        let drain = async |node| {
            command(FIRST, "PUT", &format!("/v1/shoal/drains/{node}"), &Value::Null).await.unwrap().status
        };
        assert_eq!(BTreeSet::from_iter(join_all([drain("h0"), drain("h1")]).await), [200, 409].into());
    });
}

/// Two clusters with one name and different keys: h0 and h1, and h2 and h3. The drained h1 moves to the second, and back.
#[test]
fn host_that_switches_keys_spreads_no_drain_and_obeys_its_own_until_it_has_its_peers() {
    const MOVER: HostId = HostId(1);
    for seed in shoal_testkit::seeds(1..31) {
        script(&DayPlan { seed, ..DayPlan::calm(4) }, async |day| {
            day.audits_writes.set(false);
            let rng = &mut SmallRng::seed_from_u64(seed);
            let give_key = |host: HostId, number: u8, join: &str| {
                day.host(host).write("gossip.key", &key(number).to_base64());
                day.host(host).configure("east", join, None);
            };
            let witness = RefCell::default();
            for (host, join) in [(HostId(2), ""), (HostId(3), "'h2'")] {
                give_key(host, 50, join);
                reinstall(day, host, &witness).await;
            }
            for node in ["h1", "h3"] {
                insist(FIRST, &format!("/v1/shoal/drains/{node}?force"), &Value::Null).await;
            }
            sleep(seconds(10)).await;

            give_key(MOVER, 50, "'h2'");
            begin(day, 1, Outage(Stop, AtOnce), 0).await.unwrap();
            if rng.random() {
                sleep(Duration::from_millis(rng.random_range(0..30))).await;
                begin(day, 1, Outage(Kill, AtOnce), 0).await.unwrap();
            }
            for _ in 0..300 {
                assert_eq!(listed(HostId(2)).await.unwrap(), ListedDrains::new(), "seed {seed}");
                sleep(Duration::from_millis(100)).await;
            }
            assert_eq!(listed(MOVER).await.unwrap(), ListedDrains::new(), "seed {seed}");
            assert_eq!(databases(HostId(2), "").await.unwrap().len(), 3, "seed {seed}");

            // It returns, drained by the first cluster and now also by the second.
            insist(HostId(2), "/v1/shoal/drains/h1?force", &Value::Null).await;
            sleep(seconds(5)).await;
            give_key(MOVER, 1, "'h0'");
            let restart = begin(day, 1, Outage(Stop, AtOnce), 0);
            for step in 0..2_000 {
                let found = databases(FIRST, "").await.unwrap();
                assert!(found.iter().all(|addr| addr.ip() != ip_of(MOVER)), "seed {seed}, step {step}");
                sleep(Duration::from_millis(5)).await;
            }
            restart.await.unwrap();
            assert_eq!(listed(FIRST).await.unwrap().len(), 2, "seed {seed}");
            assert_eq!(listed(MOVER).await, listed(FIRST).await, "seed {seed}");
        });
    }
}

/// Reinstalled hosts form a cluster with the new key and without drains, which the other hosts join early if it is large enough.
/// `join` always lists a host that keeps its disk, because this `join` is new, and the switch would otherwise be a move.
#[test]
fn drains_survive_the_rollout_of_a_key_file_in_which_hosts_are_reinstalled() {
    for seed in shoal_testkit::seeds(1..21) {
        script(&DayPlan { seed, ..DayPlan::calm(HOSTS) }, async |day| {
            day.audits_writes.set(false);
            let rng = &mut SmallRng::seed_from_u64(seed);
            for node in ["h1", "absent"] {
                insist(FIRST, &format!("/v1/shoal/drains/{node}?force"), &Value::Null).await;
            }
            sleep(seconds(10)).await;
            let drains = listed(FIRST).await.unwrap();
            assert_eq!(drains.len(), 2);

            let join = ["'h0', 'h4'", "'h0', 'h1', 'h4'", "'h0', 'h3', 'h4'"][rng.random_range(0..3)];
            let (reinstalled, witness) = (rng.random_range(1..HOSTS - 1), RefCell::default());
            for number in 0..HOSTS {
                let host = HostId(number);
                day.host(host).write("gossip.key", &key(50).to_base64());
                day.host(host).configure("east", join, None);
                if number < reinstalled {
                    reinstall(day, host, &witness).await;
                } else {
                    begin(day, number, Outage(Stop, AtOnce), 0).await.unwrap();
                }
                sleep(seconds(rng.random_range(1..20))).await;
            }
            sleep(seconds(60)).await;
            for host in (0..HOSTS).map(HostId) {
                assert_eq!(listed(host).await.unwrap(), drains, "seed {seed}, {host:?}");
            }
        });
    }
}

/// The seed has lost the drains with its disk, and the others cannot find each other through `join`.
#[test]
fn drains_survive_a_new_key_file_although_the_only_seed_is_reinstalled() {
    for seed in shoal_testkit::seeds(1..21) {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let hosts = rng.random_range(2..=HOSTS);
        script(&DayPlan { seed, ..DayPlan::calm(hosts) }, async |day| {
            day.audits_writes.set(false);
            for number in 0..hosts {
                day.host(HostId(number)).configure("east", "'h0'", None);
                begin(day, number, Outage(Stop, AtOnce), 0).await.unwrap();
                sleep(seconds(5)).await;
            }
            for node in ["h0", "h1", "absent"] {
                insist(FIRST, &format!("/v1/shoal/drains/{node}?force"), &Value::Null).await;
            }
            sleep(seconds(10)).await;
            let drains = listed(FIRST).await.unwrap();
            assert_eq!(drains.len(), 3);

            (0..hosts).for_each(|number| day.host(HostId(number)).write("gossip.key", &key(50).to_base64()));
            reinstall(day, FIRST, &RefCell::default()).await;
            let mut others = Vec::from_iter(1..hosts);
            others.shuffle(rng);
            for number in others {
                sleep(seconds([0, 5, 20, 1_200][rng.random_range(0..4)])).await;
                begin(day, number, Outage(if rng.random() { Stop } else { Kill }, AtOnce), 0).await.unwrap();
            }

            sleep(seconds(60)).await;
            for host in (0..hosts).map(HostId) {
                assert_eq!(listed(host).await.unwrap(), drains, "seed {seed}, {host:?}");
            }
        });
    }
}
