//! Agents that find each other through programs, and the recipes of `docs/operations/autoscaling.md` with stand-ins for the tools.

use crate::support::{Agent, PATIENCE, Place, poll, shoal};
use serde_json::Value;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

fn write_program(path: &Path, script: &str) {
    // A child process writes it: a file that another thread's child still has open for writing cannot be run.
    let mut write = std::process::Command::new("sh");
    write.args(["-c", r#"printf '#!/bin/sh\n%s\n' "$1" > "$2""#, "sh", script]).arg(path);
    assert!(write.status().expect("runs").success());
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).expect("the file is ours");
}

fn has_members(agent: &Agent, count: usize) {
    agent.get_until("/v1/shoal/members", |members| members.as_array().is_some_and(|all| all.len() == count));
}

fn command(agent: &Agent, words: &[&str]) -> String {
    let ended = shoal().args(words).env("SHOAL_SOCKET", agent.socket()).output().expect("runs");
    String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned()
}

#[test]
fn first_lookup_of_a_new_host_waits_for_a_slow_program() {
    let places = [Place::new(), Place::new()];
    let first = places[0].start("first", &[]);
    first.put("/v1/agent/service/register", r#"{"Name": "web", "Port": 80}"#);
    let join = format!("exec=sh -c 'sleep 2; echo 127.0.0.1:1,{}' secret", first.gossip());
    let second = places[1].start("second", &["--join", &join]);
    assert_eq!(second.get("/v1/health/service/web?passing").json().as_array().map(Vec::len), Some(1));
    assert!(command(&second, &["doctor"]).contains("ok: joining: sh printed 2 addresses"));
    assert!(!second.get("/v1/agent/self").body.contains("sleep 2") && !second.log().contains("sleep 2"));
}

#[test]
fn failure_is_in_the_log_and_the_doctor_until_a_reload_finds_it_fixed() {
    let places = [Place::new(), Place::new()];
    let (first, program) = (places[0].start("first", &[]), places[1].path("list"));
    write_program(&program, "echo 'Unable to locate credentials' >&2; exit 253");
    let second =
        places[1].start("second", &["--join", &format!("{},exec={}", first.gossip(), program.display())]);
    has_members(&second, 2);
    let trouble = r#"exit code 253; last line: "Unable to locate credentials""#;
    poll(PATIENCE, || second.log().contains(&format!("{trouble:?}")).then_some(())).expect("is logged");
    let findings = || {
        serde_json::from_str::<Value>(&command(&second, &["doctor", "--format", "json"])).expect("is JSON")
    };
    let failed =
        || findings()["findings"].as_array()?.iter().find(|it| it["name"] == "join_program_failed").cloned();
    assert!(failed().is_some_and(|it| it["seen"].as_str().is_some_and(|seen| seen.ends_with(trouble))));
    write_program(&program, &format!("echo {}", first.gossip()));
    command(&second, &["reload"]);
    poll(PATIENCE, || failed().is_none().then_some(())).expect("it runs again");
}

#[test]
fn api_runs_no_program_and_an_agent_that_ends_leaves_none_behind() {
    let place = Place::new();
    let (marker, pid) = (place.path("ran"), place.path("pid"));
    let mut agent = place
        .start("one", &["--join", &format!("exec=sh -c 'echo $$ > {}; exec sleep 1000'", pid.display())]);
    let refusal = command(&agent, &["join", &format!("exec=touch {}", marker.display())]);
    assert!(refusal.contains("only in the agent's configuration or flags") && !marker.exists(), "{refusal}");
    let pid =
        poll(PATIENCE, || std::fs::read_to_string(&pid).ok()?.trim().parse::<u32>().ok()).expect("it runs");
    agent.signal(nix::sys::signal::Signal::SIGTERM);
    assert_eq!(agent.exit_code(PATIENCE), 0);
    let is_gone = || !std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| !line.is_empty());
    poll(PATIENCE, || is_gone().then_some(())).expect("it is killed");
}

/// Each stand-in takes only the arguments that the real tool takes for the recipe, and prints in its format.
#[test]
fn recipes_join_and_are_what_a_provider_line_is_answered_with() {
    let nics = ".ipConfigurations[] | [?privateIPAddressVersion=='IPv4'].privateIPAddress;--output;tsv";
    let recipes = [
        ("provider=aws region=eu-west-1 tag_key=shoal tag_value=prod", "aws", r"127.0.0.1:1\t%s\n",
         "ec2;describe-instances;--region;eu-west-1;--filters;Name=tag:shoal,Values=prod;Name=instance-state-name,Values=running;--query;Reservations[].Instances[].PrivateIpAddress;--output;text".to_owned()),
        ("provider=gce tag_value=shoal", "gcloud", r"%s\n\n",
         r#"compute;instances;list;--filter;status=RUNNING AND tags.items~"^shoal$";--format;value(networkInterfaces[0].networkIP)"#.to_owned()),
        ("provider=azure tag_name=shoal tag_value=prod", "az", r"%s\n", format!("network;nic;list;--query;[?tags.shoal=='prod']{nics}")),
        ("provider=azure resource_group=shop vm_scale_set=web", "az", r"%s\n",
         format!("vmss;nic;list;--resource-group;shop;--vmss-name;web;--query;[]{nics}")),
        ("provider=hcloud label_selector=\"shoal=prod\"", "hcloud", r"%s (net)\n-\n",
         "server;list;--selector;shoal=prod;-o;noheader;-o;columns=private_net".to_owned()),
    ];
    let page = include_str!("../../docs/operations/autoscaling.md");
    let section =
        &page[page.find("## Recipes").expect("is there")..page.find("## Images").expect("is there")];
    let lines: Vec<&str> = section.lines().filter(|line| line.starts_with("join = ")).collect();
    assert_eq!(lines.len(), recipes.len());
    let seed_place = Place::new();
    let seed = seed_place.start("seed", &[]);
    for (n, (line, (provider, tool, format, arguments))) in lines.into_iter().zip(recipes).enumerate() {
        let refusal =
            shoal().args(["config", "check", "--no-persist", "--join", provider]).output().expect("runs");
        let refusal = String::from_utf8_lossy(&refusal.stderr).into_owned();
        assert!(refusal.trim_end().ends_with(line), "{refusal}");
        let place = Place::new();
        std::fs::write(place.path("arguments"), arguments).expect("is written");
        let script = format!(
            r#"IFS=';'; [ "$*" = "$(cat {})" ] || exit 2; printf '{format}' {}"#,
            place.path("arguments").display(),
            seed.gossip()
        );
        write_program(&place.path(tool), &script);
        std::fs::write(place.path("shoal.toml"), line).expect("is written");
        let path = format!("{}:{}", place.path("").display(), std::env::var("PATH").expect("is set"));
        let agent = place.start_with_path(
            &format!("n{n}"),
            &["--config", &place.path("shoal.toml").display().to_string()],
            &path,
        );
        agent.get_until("/v1/shoal/members", |members| members.to_string().contains(r#""name":"seed""#));
        assert!(!agent.log().contains("the join program failed"), "{}", agent.log());
    }
}
