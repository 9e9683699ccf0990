//! Restarts with the saved catalog.

use super::*;
use crate::host::edge::disk::{DiskFile, OpenMode, disk};
use crate::virtual_time::disk::DiskFault::Slow;
use crate::virtual_time::host::key;
use crate::virtual_time::machine::{ip_of, machine};
use crate::virtual_time::plan::DayAction::HangWithoutAgent;
use crate::virtual_time::process::SimulatedProcess;
use crate::virtual_time::requests::command;
use futures_util::future::join_all;
use rand::RngExt as _;
use std::collections::BTreeSet;
use std::net::SocketAddr;

const SECOND: HostId = HostId(1);

fn set_cut(host: HostId, is_cut: bool) {
    machine(host, |machine| machine.gossip_cuts = is_cut.into());
}

async fn restart(day: &Rc<Day>, host: usize, downtime: u64) {
    begin(day, host, Outage(Kill, AtOnce), downtime).await.unwrap();
}

/// The status once lookups no longer wait.
async fn status(host: HostId) -> Value {
    get(host, PASSING).await;
    get_json(host, "/v1/shoal/status").await.unwrap()
}

async fn uses_primary(host: usize) -> bool {
    dig(HostId(host), "db.service.consul").await.unwrap().unwrap().first().unwrap().ip() == ip_of(FIRST)
}

async fn members(host: HostId) -> Vec<String> {
    let members = get_json(host, "/v1/shoal/members").await.unwrap();
    let describe = |member: &Value| format!("{} {}", member["name"], member["status"]).replace('"', "");
    members.as_array().unwrap().iter().map(describe).collect()
}

fn with_file<T>(day: &Day, host: HostId, edit: impl FnOnce(&mut dyn DiskFile) -> T) -> Option<T> {
    let path = day.host(host).dir.join("var/data/catalog");
    SimulatedProcess::on(host)?.enter(|| Some(edit(&mut *disk().open(&path, OpenMode::Write).ok()?)))
}

#[test]
fn instances_expire_on_time_however_often_the_agent_restarts() {
    script(&DayPlan::calm(2), async |day| {
        set_cut(SECOND, true);
        let cut_at = now();
        for downtime in [1, 200, 0, 400] {
            restart(day, 1, downtime).await;
            assert!(uses_primary(1).await);
            let status = status(SECOND).await;
            assert_eq!((&status["catalog_state"], &status["ready"]), (&json!("restored"), &json!(false)));
            let error = status["view"]["age_s"].as_f64().unwrap() - (now() - cut_at).as_secs_f64();
            assert!((0.0..5.0).contains(&error), "{error}");
        }
        sleep(seconds(30)).await;
        assert!(!uses_primary(1).await);
        restart(day, 1, 0).await;
        assert!(!uses_primary(1).await);
        restart(day, 1, 601).await;
        assert_eq!(status(SECOND).await["catalog_state"], "unreached");
    });
}

#[test]
fn closed_port_reopens_after_a_restart_of_all_agents_only_if_its_host_was_reached() {
    for (outlives_agent_by, reopens) in [(8, true), (0, false)] {
        script(&DayPlan::calm(3), async move |day| {
            sleep(seconds(5)).await;
            begin(day, 0, Outage(Kill, AtOnce), 120);
            sleep(seconds(outlives_agent_by)).await;
            for workload in Workload::ALL {
                applications::crash(day.host(FIRST), workload, now() + seconds(30));
            }
            sleep(seconds(18)).await;
            join_all([1, 2].map(|host| restart(day, host, 1))).await;
            assert!(!uses_primary(1).await);

            sleep(seconds(25)).await;

            assert_eq!([uses_primary(1).await, uses_primary(2).await], [reopens; 2]);
        });
    }
}

#[test]
fn hung_primary_gets_no_traffic_back_from_restarted_agents() {
    script(&DayPlan::calm(3), async |day| {
        sleep(seconds(5)).await;
        begin(day, 0, HangWithoutAgent(Duration::ZERO), 40);
        sleep(seconds(10)).await;
        assert!(!uses_primary(1).await);

        join_all([1, 2].map(|host| restart(day, host, 0))).await;

        while machine(FIRST, |machine| machine.hangs_until > now() + seconds(1)) {
            assert!(!uses_primary(1).await && !uses_primary(2).await);
            sleep(Duration::from_millis(250)).await;
        }
        sleep(seconds(2)).await;
        assert!(uses_primary(1).await && uses_primary(2).await);
    });
}

#[test]
fn open_ports_of_a_crashed_agent_survive_a_rolling_restart_and_one_of_all_agents() {
    script(&DayPlan::calm(4), async |day| {
        let watch = async |time: u64| {
            for _ in 0..2 * time {
                for host in 1..4 {
                    assert!(uses_primary(host).await, "h{host}");
                }
                sleep(Duration::from_millis(500)).await;
            }
        };
        sleep(seconds(5)).await;
        begin(day, 0, Outage(Kill, AtOnce), 900);
        watch(8).await;
        for host in 1..4 {
            restart(day, host, 0).await;
            watch(3).await;
        }
        let stop = |(host, downtime_ms)| {
            day.host(HostId(host)).interrupt(day, Stop, AtOnce, Duration::from_millis(downtime_ms))
        };
        join_all([(1, 3_000), (2, 500), (3, 430)].map(stop)).await;
        watch(65).await;
        restart(day, 2, 0).await;
        watch(3).await;

        insist(SECOND, "/v1/agent/force-leave/h0", &Value::Null).await;
        sleep(seconds(1)).await;
        assert!(!uses_primary(3).await);
    });
}

#[test]
fn forgotten_member_and_deregistered_instance_come_back_nowhere() {
    script(&DayPlan::calm(3), async |day| {
        insist(FIRST, REGISTER, &json!({"Name": "cart"})).await;
        sleep(seconds(1)).await;
        let outage = begin(day, 1, Outage(Kill, AtOnce), 90);
        begin(day, 2, Outage(Kill, AtOnce), 900);
        sleep(seconds(40)).await;
        insist(FIRST, "/v1/agent/service/deregister/cart", &Value::Null).await;
        // After this, the first host does not even remember whom it has forgotten.
        begin(day, 0, Outage(PowerCut, AtOnce), 0).await.unwrap();
        insist(FIRST, "/v1/shoal/stop-waiting", &Value::Null).await;
        outage.await.unwrap();
        for _ in 0..10 {
            for host in [SECOND, FIRST] {
                assert_eq!(get_json(host, PASSING).await, Some(json!([])));
                assert!(members(host).await.iter().all(|member| !member.starts_with("h2")));
            }
            sleep(seconds(1)).await;
        }
    });
}

#[test]
fn last_resorts_stay_and_withdrawn_instances_stay_away() {
    script(&DayPlan::calm(4), async |day| {
        for host in [1, 2] {
            insist(HostId(host), REGISTER, &json!({"Name": "cart"})).await;
        }
        for host in [1, 2] {
            sleep(seconds(10)).await;
            begin(day, host, Outage(Kill, AtOnce), 900);
        }
        sleep(seconds(10)).await;
        for (downtime, wanted) in [(1, &["h2"][..]), (1, &["h2"]), (300, &[])] {
            restart(day, 0, downtime).await;
            assert_eq!(Vec::from_iter(list(PASSING).await.iter().map(|row| &row["Node"]["Node"])), wanted);
        }
    });
}

#[test]
fn file_that_cannot_be_trusted_is_ignored_with_one_line() {
    for case in sample(0..6) {
        let timeline = script(&DayPlan::calm(2), async |day| {
            set_cut(SECOND, true);
            match case {
                0 => with_file(day, SECOND, |file| file.write_from(200, b"damage").unwrap()).unwrap(),
                1 => with_file(day, SECOND, |file| file.resize(file.size().unwrap() - 1).unwrap()).unwrap(),
                2 => machine(SECOND, |machine| machine.boots += 1),
                3 => day.host(SECOND).configure("north", "'h0'", None),
                4 => day.host(SECOND).write("gossip.key", &key(77).to_base64()),
                _ => day.host(SECOND).write("services.toml", "node = 'clone'"),
            }
            machine(SECOND, |machine| machine.disk.finish_calls());
            restart(day, 1, 0).await;
            let status = status(SECOND).await;
            assert_eq!(
                (&status["catalog_state"], &status["catalog"]["nodes"]),
                (&json!("unreached"), &json!(1))
            );
        });
        assert_eq!(timeline.text.matches("ignoring the saved catalog").count(), 1, "case {case}");
    }
}

#[test]
fn setting_turns_it_off_and_removes_the_file() {
    script(&DayPlan::calm(2), async |day| {
        assert!(with_file(day, SECOND, |_| ()).is_some());
        day.host(SECOND).write("services.toml", "save_catalog = false");
        restart(day, 1, 0).await;
        sleep(seconds(5)).await;
        assert!(with_file(day, SECOND, |_| ()).is_none());
    });
}

/// Changes `cart` on the first host `count` times. Its port is the number of the last change.
async fn churn(count: u16) {
    for port in 1..=count {
        let tags = Vec::from_iter((0..30).map(|tag| format!("{:0200}", port + tag)));
        insist(FIRST, REGISTER, &json!({"Name": "cart", "Port": port, "Tags": tags})).await;
        sleep(Duration::from_millis(200)).await;
    }
}

async fn saved_port(day: &Rc<Day>) -> Value {
    sleep(seconds(8)).await;
    set_cut(SECOND, true);
    restart(day, 1, 0).await;
    get_json(SECOND, PASSING).await.unwrap()[0]["Service"]["Port"].take()
}

#[test]
fn file_stays_small_and_right_under_churn() {
    script(&DayPlan::calm(2), async |day| {
        // From depth 100 upward, the changes add up to more than the limit.
        let changes = scaled(250).min(10_000) as u16;
        churn(changes).await;
        assert!(with_file(day, SECOND, |file| file.size().unwrap()).unwrap() < 1 << 20);
        assert_eq!(saved_port(day).await, changes);
    });
}

#[test]
fn file_is_written_again_after_a_fault_of_the_disk() {
    for fault in sample([Full(3 << 20), ReadOnly, Slow(seconds(25))]) {
        script(&DayPlan::calm(2), async |day| {
            let repair = begin(day, 1, Disk(fault), 25);
            churn(100).await;
            if let Full(_) = fault {
                assert!(with_file(day, SECOND, |_| ()).is_none(), "it has made room");
            }
            repair.await.unwrap();
            assert_eq!(saved_port(day).await, 100);
        });
    }
}

#[test]
fn agents_that_have_saved_different_tables_share_only_the_withdrawals() {
    for withdrawal in
        sample(["/v1/agent/service/maintenance/db?enable=true", "/v1/agent/service/deregister/db", ""])
    {
        script(&DayPlan::calm(3), async |day| {
            let outage = begin(day, 1, Outage(Kill, AtOnce), 8);
            insist(FIRST, REGISTER, &json!({"Name": "cart"})).await;
            if !withdrawal.is_empty() {
                insist(FIRST, withdrawal, &Value::Null).await;
            }
            sleep(seconds(1)).await;
            begin(day, 0, Outage(if withdrawal.is_empty() { Leave } else { Kill }, AtOnce), 900);
            sleep(seconds(5)).await;
            restart(day, 2, 0).await;
            outage.await.unwrap();
            for _ in 0..2 {
                assert!(!uses_primary(1).await, "{withdrawal}");
                let services = get_json(SECOND, "/v1/catalog/services").await.unwrap();
                assert!(services.get("cart").is_none(), "{services}");
                restart(day, 1, 0).await;
            }
        });
    }
}

#[test]
fn stale_peer_does_not_bring_back_a_host_that_has_failed_since_the_restart() {
    passes(&DayPlan::calm(3), async |day| {
        sleep(seconds(5)).await;
        begin(day, 2, Freeze, 45);
        begin(day, 0, Outage(PowerCut, AtOnce), 900);
        restart(day, 1, 1).await;
        sleep(seconds(40)).await;
        for _ in 0..100 {
            assert!(!uses_primary(1).await);
            sleep(Duration::from_millis(250)).await;
        }
    });
}

#[test]
fn renamed_cluster_keeps_its_catalog() {
    script(&DayPlan::calm(2), async |day| {
        set_cut(SECOND, true);
        day.host(SECOND).configure("north", "'h0'", None);
        day.host(SECOND)
            .write("services.toml", "former_cluster = 'east'\nformer_until = 2027-01-15T12:00:00Z");
        restart(day, 1, 0).await;
        assert!(uses_primary(1).await);
    });
}

/// Installs a new key on `host`, and returns the status of the request to use it.
async fn try_new_key(host: HostId) -> u16 {
    let new = key(77);
    command(host, "PUT", "/v1/shoal/keyring/install", &json!({"Key": new.to_base64()})).await;
    sleep(seconds(2)).await;
    command(host, "PUT", &format!("/v1/shoal/keyring/use/{}", new.id()), &Value::Null).await.unwrap().status
}

#[test]
fn key_is_not_used_while_a_restored_member_lacks_it() {
    script(&DayPlan::calm(2), async |day| {
        set_cut(SECOND, true);
        restart(day, 1, 0).await;
        assert_eq!(try_new_key(SECOND).await, 409);
    });
}

#[test]
fn key_is_not_used_until_every_member_has_saved_it() {
    script(&DayPlan::calm(2), async |day| {
        let fault = begin(day, 1, Disk(Slow(seconds(4))), 4);
        assert_eq!(try_new_key(FIRST).await, 409);
        fault.await.unwrap();
        sleep(seconds(5)).await;
        assert_eq!(try_new_key(FIRST).await, 200);
    });
}

/// Lives a random day, after which a random part of the other hosts is lost for good. Returns the services and hosts that the
/// second host returns or renders once `verify_max` has passed.
fn served_after_a_loss(seed: u64, restarts: bool) -> BTreeSet<String> {
    let (plan, mut served) = (DayPlan::random(seed), BTreeSet::new());
    let timeline = run_with(&plan, async |day| {
        let mut rng = crate::sim::seed::stream(seed, "loss", 0);
        let kind = [Kill, PowerCut, Leave][seed as usize % 3];
        let mut outages = vec![(rng.random_range(0..60), 1, kind, rng.random_range(0..20))];
        let lost: Vec<HostId> = plan.east().filter(|host| *host != SECOND && rng.random_bool(0.8)).collect();
        outages.extend(lost.iter().map(|host| (rng.random_range(0..30), host.index(), PowerCut, 9_999)));
        for (at, host, kind, lasts) in outages.into_iter().skip(usize::from(!restarts)) {
            day.spawn(async move |day| {
                sleep(seconds(at)).await;
                begin(day, host, Outage(kind, AtOnce), lasts);
            });
        }
        sleep(seconds(700)).await;

        let file = machine(SECOND, |machine| machine.disk.text(&day.host(SECOND).proxy_file())).unwrap();
        // The thousands tell the service. The rest of the port can change when the host reboots.
        let place = |addr: SocketAddr| (addr.ip(), addr.port() / 1_000);
        let rendered = file.split([';', ' ', '\n']).filter_map(|word| word.parse().ok());
        served.extend(rendered.map(|addr| format!("file {:?}", place(addr))));
        for name in ["web", "db", "api", "job"] {
            let found = dig(SECOND, &format!("{name}.service.consul")).await.unwrap();
            served.extend(found.into_iter().flatten().map(|addr| format!("DNS {:?}", place(addr))));
        }
        let is_cut_off = get_json(SECOND, "/v1/shoal/status").await.unwrap()["cut_off"] == true;
        assert!(restarts || !is_cut_off, "seed {seed}");
        assert_eq!(get_json(SECOND, "/v1/catalog/services").await.is_none(), is_cut_off, "seed {seed}");
    });
    assert_eq!(timeline.broken, None, "seed {seed}, restarts: {restarts}");
    served
}

#[test]
fn restarted_agent_serves_whatever_one_that_kept_running_does() {
    for seed in shoal_testkit::seeds(1..4) {
        let [running, restarted] = [false, true].map(|restarts| served_after_a_loss(seed, restarts));
        assert!(restarted.is_superset(&running), "seed {seed}: {running:?} {restarted:?}");
    }
}
