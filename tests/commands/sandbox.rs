//! `shoal sandbox` through the Rust client and its subcommands. The Python client's tests cover real servers and clean-up.

#![allow(clippy::unwrap_used, reason = "tests")]

use crate::support::{PATIENCE, poll};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use shoal_client::sandbox::{Host, Sandbox, control};
use shoal_client::{Error, Service};
use std::process::{Command, Output};

const SHOAL: &str = env!("CARGO_BIN_EXE_shoal");

async fn start(hosts: &str) -> Sandbox {
    Sandbox::start_with(SHOAL, &["--hosts", hosts]).await.unwrap()
}

fn subcommand(host: &Host, line: &str) -> Output {
    Command::new(SHOAL)
        .args(["sandbox", "--sandbox"])
        .arg(host.socket.parent().unwrap())
        .args(line.split(' '))
        .output()
        .unwrap()
}

#[tokio::test]
async fn standby_takes_over_after_a_power_cut() {
    let sandbox = start("web,main,spare").await;
    let [web, main, spare] = sandbox.hosts() else { unreachable!() };
    let run = |(host, priority): (&Host, &str)| {
        host.command(SHOAL).args(["run", "db", "--priority", priority, "--", "sleep", "600"]).spawn().unwrap()
    };
    let applications = [(main, "0"), (spare, "1")].map(run);
    web.wait_for("db", &[main]).await.unwrap();

    assert!(subcommand(web, "power-off main").status.success());

    assert_eq!(subcommand(web, "wait web db --on spare").stdout, format!("{}\n", spare.ip).as_bytes());
    let directory = web.socket.parent().unwrap().to_owned();
    drop(sandbox);
    assert_eq!(applications.map(|mut child| child.wait().unwrap().code()), [Some(137); 2]);
    assert!(!directory.exists());
}

#[tokio::test]
async fn cluster_recovers_from_any_sequence_of_faults() {
    for seed in 0..shoal_testkit::scaled(10) {
        let (sandbox, mut rng) = (start("3").await, SmallRng::seed_from_u64(seed));
        let hosts: Vec<&Host> = sandbox.hosts().iter().collect();
        for _ in 0..25 {
            let host = hosts[rng.random_range(0..3)];
            let result = match rng.random_range(0..9) {
                0 => host.power_off().await,
                1 => host.power_on().await,
                2 => host.freeze().await,
                3 => host.resume().await,
                4 => host.kill_agent().await,
                5 => host.start_agent().await,
                6 => host.restart_agent().await,
                7 => host.hang().await,
                _ => sandbox.partition(&[&[host]]).await,
            };
            assert!(
                result.as_ref().err().is_none_or(|error| error.to_string().ends_with(" first")),
                "seed {seed}: {result:?}"
            );
        }

        sandbox.heal().await.unwrap();
        for host in &hosts {
            // A host that is off refuses this.
            host.resume().await.ok();
            host.power_on().await.unwrap();
            host.client().register(Service::new("web").meta("shoal-all-instances", "true")).await.unwrap();
        }
        for host in &hosts {
            host.wait_for_within("web", &hosts, 4 * PATIENCE).await.unwrap();
        }
    }
}

#[tokio::test]
async fn closing_a_registration_reports_that_the_agent_is_gone() {
    let sandbox = start("1").await;
    let host = &sandbox.hosts()[0];
    let web = host.client().keep_alive(Service::new("web").ttl(4 * PATIENCE)).await.unwrap();
    host.kill_agent().await.unwrap();

    tokio::time::pause();
    let closed = web.close().await;

    assert!(matches!(closed, Err(Error::NoAgent { .. })), "{closed:?}");
}

#[tokio::test]
async fn client_waits_for_an_agent_that_was_stopped() {
    let sandbox = start("1").await;
    let (host, stopped_at) = (&sandbox.hosts()[0], std::time::Instant::now());
    let client = host.client();
    client.stop().await.unwrap();
    crate::support::poll(PATIENCE, || (!host.socket.exists()).then_some(())).expect("the agent stops");

    let members = client.members().await;

    assert!(matches!(members, Err(Error::NoAgent { .. })), "{members:?}");
    assert!(stopped_at.elapsed().as_secs() >= 1);
}

#[tokio::test]
async fn client_can_opt_to_wait_for_a_crashed_agent() {
    let sandbox = start("1").await;
    let host = &sandbox.hosts()[0];
    let client = host.client().retry_outages().with_token("secret").unwrap();
    client.members().await.unwrap();
    host.kill_agent().await.unwrap();
    let killed_at = std::time::Instant::now();

    let members = client.members().await;

    assert!(matches!(members, Err(Error::NoAgent { .. })), "{members:?}");
    assert!(killed_at.elapsed().as_secs() >= 1);
}

#[tokio::test]
async fn control_api_needs_its_secret() {
    let sandbox = start("1").await;
    let description = std::fs::read(sandbox.hosts()[0].socket.with_file_name("sandbox.json")).unwrap();
    let description: Value = serde_json::from_slice(&description).unwrap();

    let refusal =
        control(&format!("{}0", description["control"].as_str().unwrap()), "heal", &json!({})).await;

    assert!(matches!(refusal, Err(Error::Api { status: 403, .. })), "{refusal:?}");
}

#[tokio::test]
async fn resolve_endpoint_agrees_with_the_command() {
    let sandbox = start("n1:a,n2:a,n3:b").await;
    let (hosts, mut rng) = (sandbox.hosts(), SmallRng::seed_from_u64(1));
    for port in 1..=40 {
        let status = ["passing", "warning", "critical"][rng.random_range(0..3)];
        let address = ["", "fd00::7", "db.test"][rng.random_range(0..3)];
        let definition = json!({
            "Name": format!("s{}", port % 8), "ID": format!("i{port}"), "Port": port, "Address": address,
            "Priority": rng.random_range(0..4) / 3, "Check": { "TTL": "1h", "Status": status },
        });
        hosts[rng.random_range(0..3)]
            .client()
            .put_json("/v1/agent/service/register", &definition)
            .await
            .unwrap();
    }
    for host in hosts {
        host.client().register(Service::new(host.name.as_str())).await.unwrap();
        hosts[1].wait_for(&host.name, &[host]).await.unwrap();
    }

    for service in 0..9 {
        let path = format!("/v1/shoal/resolve/s{service}");
        let (rows, _): (Vec<Value>, _) = hosts[1].client().get_with_index(&path).await.unwrap();
        let printed =
            hosts[1].command(SHOAL).args(["resolve", &format!("s{service}")]).output().unwrap().stdout;
        let endpoints: Vec<_> = rows.iter().map(|row| row["endpoint"].as_str().unwrap()).collect();
        assert_eq!(endpoints, Vec::from_iter(String::from_utf8(printed).unwrap().lines()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pending_list_fails_until_the_agent_runs() {
    let sandbox = start("1").await;
    let host = &sandbox.hosts()[0];
    host.client().register(Service::new("web")).await.unwrap();
    host.kill_agent().await.unwrap();

    let pending = host.client().follow_eventually("web").await;
    assert!(pending.get().unwrap_err().is_unreachable());
    host.start_agent().await.unwrap();

    assert_eq!(poll(PATIENCE, || pending.get().ok()).unwrap().endpoints().len(), 1);
}

#[test]
fn script_uses_its_own_sandbox_and_decides_the_exit_status() {
    let script = r#""$0" sandbox power-off n2 && "$0" sandbox exec n1 -- printenv SANDBOX_HOST && exit 7"#;

    let output = Command::new(SHOAL).args(["sandbox", "--", "sh", "-c", script, SHOAL]).output().unwrap();

    assert_eq!((output.status.code(), &output.stdout[..]), (Some(7), &b"n1\n"[..]), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("is powered off"), "{output:?}");
}

#[tokio::test]
async fn wait_fails_while_the_agent_refuses_callers() {
    let sandbox = start("3").await;
    for host in sandbox.hosts() {
        host.power_off().await.unwrap();
    }
    let host = &sandbox.hosts()[0];
    host.power_on().await.unwrap();

    let error = host.wait_for_within("web", &[], std::time::Duration::ZERO).await.unwrap_err();

    assert!(error.to_string().contains("lookups may fail"), "{error}");
}

#[test]
fn script_cannot_reach_the_agent_outside() {
    let script = r#"test "$SHOAL_SOCKET $CONSUL_HTTP_ADDR" = "$SANDBOX_DIRECTORY/use.sandbox.exec 127.0.0.1:1" && "$0" members"#;
    let mut command = Command::new(SHOAL);
    command
        .args(["sandbox", "--hosts=1", "--", "sh", "-c", script, SHOAL])
        .envs([("SHOAL_SOCKET", "/outside.sock"), ("CONSUL_HTTP_ADDR", "unix:///outside.sock")]);

    let output = command.output().unwrap();

    assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains("use.sandbox.exec"));
}

#[test]
fn script_keeps_its_exit_status_under_a_parent_that_ignores_sigchld() {
    let parent = r#"trap '' CHLD; exec "$0" sandbox --hosts=1 -- sh -c 'exit 7'"#;

    let output = Command::new("bash").args(["-c", parent, SHOAL]).output().unwrap();

    assert_eq!(output.status.code(), Some(7), "{output:?}");
}

#[test]
fn scripts_and_applications_bypass_the_proxy() {
    let print = r#"echo "$no_proxy $NO_PROXY""#;
    let script =
        format!(r#"{print}; no_proxy='*' NO_PROXY=corp "$0" sandbox exec n1 -- sh -c '{print} $SANDBOX_IP'"#);
    let mut command = Command::new(SHOAL);
    command.args(["sandbox", "--hosts=1", "--", "sh", "-c", &script, SHOAL]);

    let output = command.env_remove("no_proxy").env("NO_PROXY", "localhost,.test").output().unwrap();

    let output = String::from_utf8(output.stdout).unwrap();
    let ip = output.split_whitespace().last().unwrap();
    let inherited = format!("localhost,.test,127.0.0.1,{ip}");
    assert_eq!(output, format!("{inherited} {inherited}\n* corp,localhost,127.0.0.1,{ip} {ip}\n"));
}

#[tokio::test]
async fn requests_that_need_isolation_name_the_flag() {
    let sandbox = start("2").await;

    for line in ["cut n1 n2", "slow n1 200ms", "lose n1 30%", "forward n1 n2:80"] {
        let output = subcommand(&sandbox.hosts()[0], line);

        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("--isolate"),
            "{line}"
        );
    }
}

#[tokio::test]
async fn wait_for_a_service_to_go_succeeds_only_once_it_has_come_and_gone() {
    let sandbox = start("1").await;
    let host = &sandbox.hosts()[0];
    host.client().register(Service::new("web")).await.unwrap();
    host.client().register(Service::new("db")).await.unwrap();
    host.client().deregister("db").await.unwrap();

    let statuses = ["web", "db", "wbe"]
        .map(|name| subcommand(host, &format!("wait n1 {name} --gone --timeout 0s")).status);

    assert_eq!(statuses.map(|status| status.success()), [false, true, false]);
}

#[tokio::test]
async fn wait_prints_no_control_characters() {
    let sandbox = start("1").await;

    let output = subcommand(&sandbox.hosts()[0], "wait n1 \x1b[2Jweb --timeout 0s");

    assert!(!output.status.success() && !output.stderr.contains(&0x1b), "{output:?}");
}

#[tokio::test]
async fn power_cut_is_the_exit_status_of_a_daemon() {
    let sandbox = start("1").await;
    let host = &sandbox.hosts()[0];
    let daemon = r#"(while kill -0 $$; do :; done; exec "$0" run db -- sleep 600) 2>/dev/null &"#;
    let mut wrapper = host.command("sh").args(["-c", daemon, SHOAL]).spawn().unwrap();
    host.wait_for("db", &[host]).await.unwrap();

    host.power_off().await.unwrap();

    assert_eq!(wrapper.wait().unwrap().code(), Some(137));
}

#[tokio::test]
async fn report_opens_with_the_timeline() {
    let sandbox = start("web,db").await;
    let [web, db] = sandbox.hosts() else { unreachable!() };
    let mut server = db.command(SHOAL).args(["run", "db", "--", "sleep", "600"]).spawn().unwrap();
    web.wait_for("db", &[db]).await.unwrap();

    db.power_off().await.unwrap();

    server.wait().unwrap();
    let report = || String::from_utf8(subcommand(web, "report").stdout).unwrap();
    let report = poll(PATIENCE, || Some(report()).filter(|report| report.contains("ended with"))).unwrap();
    let positions =
        ["power-off db", "db: ended with the power cut", "\n\nweb ("].map(|text| report.find(text).unwrap());
    assert!(positions.is_sorted(), "{report}");
}

#[tokio::test]
async fn host_can_stutter_without_a_pause() {
    let sandbox = start("1").await;
    let host = &sandbox.hosts()[0];
    for _ in 0..2_000 {
        tokio::time::timeout(PATIENCE, host.freeze()).await.unwrap().unwrap();
        tokio::time::timeout(PATIENCE, host.resume()).await.unwrap().unwrap();
    }
    tokio::time::timeout(PATIENCE, host.client().services()).await.unwrap().unwrap();
}

#[tokio::test]
async fn wait_does_not_return_an_instance_from_before_a_reboot() {
    let sandbox = start("web,db").await;
    let [web, db] = sandbox.hosts() else { unreachable!() };
    for _ in 0..4 {
        db.client().register(Service::new("db").ttl("1h")).await.unwrap();
        web.wait_for("db", &[db]).await.unwrap();
        sandbox.partition(&[&[db]]).await.unwrap();
        db.power_off().await.unwrap();
        db.power_on().await.unwrap();

        assert!(web.wait_for_within("db", &[db], std::time::Duration::ZERO).await.is_err());

        sandbox.heal().await.unwrap();
    }
}

#[tokio::test]
async fn host_runs_its_configuration_without_what_reaches_outside() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().display();
    let settings = format!(
        "bind = '192.0.2.1'\ndata_dir = '{path}/data'\nkey_file = '{path}/missing'\nhttp_require_token = true\n"
    );
    let service = "[[service]]\nname = 'pg'\ncheck = { args = ['sh', '-c', 'test $OWN = $SANDBOX_DISK/x -a $SANDBOX_HOST = db'], interval = '1s' }";
    std::fs::write(directory.path().join("site.toml"), settings + service).unwrap();
    let flags = ["--hosts=web,db", &format!("--config-dir=db={path}"), "--env=OWN=$SANDBOX_DISK/x"];

    let sandbox = Sandbox::start_with(SHOAL, &flags).await.unwrap();

    let [web, db] = sandbox.hosts() else { unreachable!() };
    assert!(subcommand(web, "wait web pg --on db").status.success());
    assert_eq!(db.client().local_checks().await.unwrap()["service:pg"].status.as_str(), "passing");
    assert!(!directory.path().join("data").exists());
}

#[tokio::test]
async fn load_fails_only_after_a_restart_has_broken_the_application() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("sandbox.toml");
    let write = |state: &str| {
        let run = format!("echo {state} >state; exec {SHOAL} run db -- sleep 600");
        let probe = "probe = { on = 'db', run = 'grep -q working state' }";
        let text = format!("isolate = false\n{probe}\nhosts = [{{ names = ['db'], run = ['{run}'] }}]");
        std::fs::write(&file, text).unwrap();
    };
    write("working");
    let sandbox = Sandbox::start_with(SHOAL, &[file.to_str().unwrap(), "--format=json"]).await.unwrap();
    sandbox.start_load().await.unwrap();
    let before = sandbox.stop_load().await.unwrap();

    write("broken");
    sandbox.host("db").unwrap().restart().await.unwrap();
    sandbox.start_load().await.unwrap();
    let after = sandbox.stop_load().await.unwrap();

    assert!(before.probes >= 10 && before.failures.is_empty(), "{before:?}");
    assert!(after.probes >= 10 && after.failures.len() == after.probes, "{after:?}");
}

#[test]
fn exec_as_the_last_command_of_bash_does_not_wait_for_the_background_jobs() {
    let script =
        r#""$0" sandbox exec n1 -- sleep 600 >/dev/null 2>&1 & exec "$0" sandbox exec n1 -- sh -c 'exit 7'"#;
    let words = ["sandbox", "--hosts=1", "--", "sh", "-c", script, SHOAL].map(str::to_owned);
    assert_eq!(crate::support::finish(&words).code, Some(7));
}
