mod clusters;
mod vacuous;

use super::*;
use crate::{Load, LoadKind};

/// Parses a file with these lines and five nodes.
fn file(lines: &str) -> Result<ScenarioFile, FileError> {
    parse("example.toml", &format!("lasts = \"60s\"\n{lines}\n[[nodes]]\ncount = 5\n"))
}

fn build(lines: &str) -> String {
    let parsed = file(lines).unwrap_or_else(|e| panic!("{e}"));
    let point = parsed.grid.points().remove(0);
    let scenario = parsed.scenario(&point, parsed.modes[0], 7).expect("it was checked");
    format!("{scenario:?}")
}

#[test]
fn resume_ends_a_freeze() {
    let fault =
        |at: u32, word: &str| format!("[[faults]]\nat = \"{at}s\"\ndo = \"{word}\"\nnodes = \"n1\"\n");
    let scenario = build(&(fault(1, "freeze") + &fault(9, "resume")));
    assert!(scenario.contains("Lift(") && scenario.contains("Resume("), "{scenario}");
}

#[test]
fn errors_name_file_line_key_value_and_expectation() {
    let table = [
        ("lasts = ", "example.toml: "),
        ("latss = \"60s\"", "example.toml:2: unknown key latss = \"60s\": expected one of"),
        ("latss = \"60s\"", "(did you mean lasts?)"),
        ("about = 7", "example.toml:2: about = 7: expected a text"),
        ("seeds = 0", "seeds = 0: expected a whole number from 1 to"),
        ("modes = \"swim\"", "modes = \"swim\": expected a list of"),
        ("modes = [\"swimm\"]", "modes = \"swimm\": expected one of"),
        ("modes = [\"swimm\"]", "(did you mean swim?)"),
        ("modes = [\"shoal\", \"shoal\"]", "modes = \"shoal\": expected one of"),
        ("calm_from = \"61s\"", "calm_from = \"61s\": expected at most lasts (60s)"),
        ("sample_every = \"1ms\"", "sample_every = \"1ms\": expected at least 10ms"),
        ("calm_from = 5", "calm_from = 5: expected a duration such as"),
        // parameters
        ("grid_sample.n = [1]", "grid_sample = { n = [1] }: expected a [grid]"),
        ("grid.n = []", "grid.n = []: expected a list of numbers or texts"),
        ("grid.n = [[1]]", "grid.n = [[1]]: expected a list of numbers or texts"),
        (
            "grid.n = [1]\ngrid_sample.m = [1]",
            "example.toml:3: grid_sample.m = [1]: expected a parameter of [grid]",
        ),
        (
            "network.loss = \"$loss\"",
            "network.loss = \"$loss\": expected a value, because there is no [grid]",
        ),
        (
            "grid.lost = [0.1]\nnetwork.loss = \"$loss\"",
            "expected a parameter: one of lost (did you mean lost?)",
        ),
        ("grid.l = [0.1, 2.0]\nnetwork.loss = \"$l\"", "network.loss = 2.0: expected a share from 0 to 1"),
        ("grid.l = [0.1, 2.0]\nnetwork.loss = \"$l\"", "(at l=2.0)"),
        // network
        ("network.loss = 1.5", "example.toml:2: network.loss = 1.5: expected a share from 0 to 1"),
        ("network.latency = \"moon\"", "network.latency = \"moon\": expected \"lan\", \"wan\""),
        ("network.latency = { min = \"2ms\", max = \"1ms\" }", "shortest first"),
        ("network.latency = { min = \"2ms\" }", "network.latency.max is not set: expected a duration"),
        (
            "network.jitter = \"2ms\"",
            "network.jitter = \"2ms\": expected a latency that is a single duration",
        ),
        ("network.mtu = 1", "network.mtu = 1: expected a whole number from 64"),
        ("network.unreachable_reports = 1", "expected true or false"),
        ("network.los = 0.1", "unknown key network.los = 0.1"),
        // faults
        ("faults = 3", "faults = 3: expected a list of tables, each under [[faults]]"),
        ("[[faults]]\nat = \"1s\"", "example.toml:2: faults.do is not set: expected one of power-off"),
        ("[[faults]]\nat = \"1s\"\ndo = \"crahs\"", "faults.do = \"crahs\": expected one of power-off"),
        ("[[faults]]\nat = \"1s\"\ndo = \"crahs\"", "(did you mean crash?)"),
        ("[[faults]]\ndo = \"crash\"\nnodes = \"n1\"", "faults.at is not set: expected a duration"),
        (
            "[[faults]]\nta = \"1s\"\ndo = \"crash\"\nnodes = \"n1\"",
            "unknown key faults.ta = \"1s\": expected one of at (did",
        ),
        (
            "[[faults]]\nat = \"61s\"\ndo = \"crash\"\nnodes = \"n1\"",
            "faults.at = \"61s\": expected at most lasts (60s)",
        ),
        ("[[faults]]\nat = \"1s\"\ndo = \"crash\"", "faults.nodes is not set: expected the affected nodes"),
        (
            "[[faults]]\nat = \"1s\"\ndo = \"crash\"\nnodes = \"n9\"",
            "example.toml:5: faults.nodes = \"n9\": expected a node or",
        ),
        (
            "[[faults]]\nat = \"1s\"\ndo = \"crash\"\nnodes = \"n3..n9\"",
            "expected nodes that exist: there is no n5",
        ),
        ("[[faults]]\nat = \"1s\"\ndo = \"crash\"\nnodes = 3", "faults.nodes = 3: expected a node, a range"),
        (
            "[[faults]]\nat = \"1s\"\ndo = \"crash\"\nnodes = \"web*\"",
            "faults.nodes = \"web*\": expected at least one node",
        ),
        (
            "[[faults]]\nat = \"1s\"\ndo = \"crash\"\nnodes = { pick = 6 }",
            "faults.nodes.pick = 6: expected at most 5",
        ),
        (
            "[[faults]]\nat = \"1s\"\ndo = \"crash\"\nnodes = { pick = 1, share = 0.5 }",
            "expected either pick or share",
        ),
        (
            "[[faults]]\nat = \"1s\"\ndo = \"crash\"\nnodes = { pcik = 1 }",
            "unknown key faults.nodes.pcik = 1: expected one of of, except, share, pick (did you mean pick?)",
        ),
        ("[[faults]]\nat = \"1s\"\ndo = \"crash\"\nnodes = \"n1#2\"", "expected n1#1 to n1#1"),
        ("[[faults]]\nat = \"1s\"\ndo = \"heal\"", "faults.do = \"heal\": expected an earlier fault"),
        (
            "[[faults]]\nat = \"1s\"\ndo = \"resume\"\nnodes = \"n1\"",
            "expected nodes that are paused: n1 is not",
        ),
        (
            "[[faults]]\nat = \"1s\"\ndo = \"start\"\nnodes = \"n1\"",
            "expected nodes that are down: no fault above this one stops n1",
        ),
        (
            "[[faults]]\nat = \"1s\"\ndo = \"start\"\nnodes = \"n1\"\nfor = \"1s\"",
            "expected nodes that are down",
        ),
        (
            "[[faults]]\nat = \"1s\"\ndo = \"set_tags\"\nnodes = \"n1\"\ntags = {a = \"b\"}\nfor = \"1s\"",
            "expected no duration, because set_tags takes no time",
        ),
        (
            "[[faults]]\nat = \"1s\"\ndo = \"crash\"\nnodes = \"n1\"\nrepeat = { pause = \"1s\" }",
            "faults.for is not set: expected the duration",
        ),
        (
            "[[faults]]\nat = \"5s\"\ndo = \"pause\"\nnodes = \"n1\"\nfor = \"1s\"\nrepeat = { pause = \"1s\", until = \"4s\" }",
            "expected from 5s",
        ),
        (
            "[[faults]]\nat = \"5s\"\ndo = \"pause\"\nnodes = \"n1\"\nfor = \"0s\"\nrepeat = { pause = \"0s\" }",
            "expected a pause of more than zero",
        ),
        (
            "[[faults]]\nat = \"5s\"\ndo = \"pause\"\nnodes = \"n1\"\nfor = \"1ns\"\nrepeat = { pause = \"1ns\" }",
            "expected at most 2000000 actions",
        ),
        (
            "[[faults]]\nat = \"5s\"\ndo = \"partition\"\ngroups = [\"n1\", \"n1..n2\"]",
            "expected each node on one side: n1 is on two",
        ),
        (
            "[[faults]]\nat = \"5s\"\ndo = \"loss_in\"\nnodes = \"n1\"",
            "faults.loss is not set: expected the share",
        ),
        (
            "[[faults]]\nat = \"5s\"\ndo = \"step_clock\"\nnodes = \"n1\"\nby = \"soon\"",
            "faults.by = \"soon\": expected a step such as",
        ),
        (
            "[[faults]]\nat = \"5s\"\ndo = \"clone_disk\"\nfrom = \"n1\"\nto = \"n2\"",
            "expected another host with the same name",
        ),
        (
            "[[faults]]\nat = \"5s\"\ndo = \"force_leave\"\nby = \"n1..n2\"\nnodes = \"n3\"",
            "faults.by = \"n1..n2\": expected one node, not 2",
        ),
        (
            "[[faults]]\nat = \"5s\"\ndo = \"hostile\"\nnodes = \"n1\"\nkind = \"evil\"",
            "faults.kind = \"evil\": expected one of random",
        ),
        // load
        ("[[load]]\ndo = \"register\"", "load.every is not set: expected the time between commands"),
        ("[[load]]\ndo = \"regster\"\nevery = \"1s\"", "(did you mean register or deregister?)"),
        ("[[load]]\ndo = \"flap\"\nevery = \"1s\"\nrate = 4", "load.rate = 4: expected either every or rate"),
        (
            "[[load]]\ndo = \"flap\"\nevery = \"0s\"",
            "load.every = \"0s\": expected a duration of more than zero",
        ),
        (
            "[[load]]\ndo = \"flap\"\nevery = \"1s\"\nfrom = \"2m\"",
            "load.from = \"2m\": expected at most lasts (60s)",
        ),
        (
            "[[load]]\ndo = \"flap\"\ncount = 5\nlasts = \"2s\"",
            "load.lasts = \"2s\": expected every or rate as well",
        ),
        (
            "[[faults]]\nat = \"1s\"\ndo = \"partition\"\nnodes = \"n1\"\napart = \"1s\"",
            "faults.apart = \"1s\": expected no value, because only these faults affect",
        ),
        (
            "[[faults]]\nat = \"1s\"\ndo = \"end_program\"\nnodes = \"n1\"\nservice = \"web\"",
            "faults.service = \"web\": expected a service of some node",
        ),
        // groups and expectations
        ("expect.\"loss=0.1\".false_failures = 0", "expected a parameter with its value"),
        (
            "grid.n = [1]\nexpect.\"n=1\".flase_failures = 0",
            "expect.\"n=1\".flase_failures = 0: expected a figure",
        ),
        ("groups.n1 = \"n2\"", "groups.n1 = \"n2\": expected a group whose name is not that of a node"),
        (
            "expect.detectd_full_p99 = \"< 5s\"",
            "expect.detectd_full_p99 = \"< 5s\": expected a figure: one of converged_within",
        ),
        ("expect.detectd_full_p99 = \"< 5s\"", "(did you mean detected_full_p99"),
        (
            "expect.detected_full_p99 = \"fast\"",
            "expect.detected_full_p99 = \"fast\": expected a number, or a text such as",
        ),
        ("expect.converged_within = 5", "expect.converged_within = 5: expected a duration"),
        ("expect.swim.flase_failures = 5", "expect.swim.flase_failures = 5: expected a figure"),
        ("swarm = true", "unknown key lasts = \"60s\""),
    ];
    for (lines, want) in table {
        let error = file(lines).err().unwrap_or_else(|| panic!("{lines:?} was accepted")).to_string();
        assert!(error.contains(want), "{lines:?} failed with {error:?}: expected {want:?}");
    }
}

#[test]
fn rejects_invalid_programs_and_callers() {
    let table = [
        ("[[programs]]", "programs.service is not set: expected a service of some node"),
        (
            "[[programs]]\nservice = \"wbe\"",
            "programs.service = \"wbe\": expected a service of some node: one of web",
        ),
        (
            "[[programs]]\nservice = \"web\"\n[[programs]]\nservice = \"web\"",
            "expected a service that no [[programs]]",
        ),
        (
            "[[programs]]\nservice = \"web\"\ncapacity = 0",
            "programs.capacity = 0: expected a number from 0.001",
        ),
        ("[[programs]]\nservice = \"web\"\nqueue = 5", "programs.queue = 5: expected capacity as well"),
        (
            "[[programs]]\nservice = \"web\"\nheartbeat = \"1s\"",
            "expected more than zero, and nodes with services",
        ),
        (
            "[[programs]]\nservice = \"web\"\ncache = { keys = 5 }",
            "programs.cache.behind is not set: expected another",
        ),
        (
            "[[programs]]\nservice = \"web\"\ncache = { keys = 5, behind = \"web\" }",
            "programs.cache.behind = \"web\": expected another service",
        ),
        ("[[callers]]\nservice = \"web\"", "callers.nodes is not set: expected the nodes whose programs"),
        ("[[callers]]\nservice = \"web\"\nnodes = []", "callers.nodes = []: expected at least one node"),
        (
            "[[callers]]\nservice = \"web\"\nnodes = \"all\"",
            "callers.rate is not set: expected requests a second",
        ),
        (
            "[[callers]]\nservice = \"web\"\nnodes = \"all\"\nrate = 1_000_000",
            "callers.rate = 1000000: expected at most 20000000 requests in the whole run",
        ),
        (
            "[[callers]]\nservice = \"web\"\nnodes = \"all\"\nrate = 1\nretries = 11",
            "callers.retries = 11: expected a whole number from 0 to 10",
        ),
        (
            "[[callers]]\nservice = \"web\"\nnodes = \"all\"\nrate = 1\ntimeout = \"0s\"",
            "callers.timeout = \"0s\": expected more than zero",
        ),
        (
            "[[callers]]\nservice = \"web\"\nnodes = \"all\"\nrate = 1\n[[nodes]]\ncount = 500",
            "callers.nodes = \"all\": expected fewer: nodes with callers",
        ),
    ];
    for (lines, want) in table {
        let text = format!("lasts = \"60s\"\n{lines}\n[[nodes]]\ncount = 5\nservices = 1\n");
        let error = parse("weather.toml", &text).err().unwrap_or_else(|| panic!("{lines:?} was taken"));
        assert!(error.to_string().contains(want), "{lines:?} failed with {error}: expected {want:?}");
    }
    let one = "[[callers]]\nservice = \"web\"\nnodes = \"n0\"\nrate = 1\n".repeat(65);
    let text = format!("lasts = \"60s\"\n{one}\n[[nodes]]\ncount = 5\nservices = 1\n");
    let error = parse("weather.toml", &text).expect_err("there are too many").to_string();
    assert!(error.contains("expected at most 64 [[callers]]"), "{error}");
}

#[test]
fn rejects_invalid_clusters_and_lines() {
    let table = [
        ("cluster = \"a b\"", "", "nodes.cluster = \"a b\": expected 1 to 128 letters"),
        ("reads = \"web\"", "", "nodes.reads = \"web\": expected a list of services"),
        ("reads = [7]", "", "nodes.reads = [7]: expected a list of services"),
        ("", "latency = \"1s\"", "lines.clusters is not set: expected two different clusters"),
        ("", "clusters = [\"sim\"]", "lines.clusters = [\"sim\"]: expected two different clusters"),
        ("", "clusters = [\"sim\", \"sim\"]", "expected two different clusters"),
        (
            "",
            "clusters = [\"sim\", \"ue\"]",
            "lines.clusters = \"ue\": expected the cluster of some node: one of eu, sim",
        ),
        ("", "clusters = [\"sim\", \"eu\"]\nloss = 2", "lines.loss = 2: expected a share from 0 to 1"),
        (
            "",
            "clusters = [\"sim\", \"eu\"]\n[[lines]]\nclusters = [\"eu\", \"sim\"]",
            "expected two clusters that no [[lines]] above connects",
        ),
    ];
    for (node, line, want) in table {
        let line = if line.is_empty() { String::new() } else { format!("[[lines]]\n{line}\n") };
        let nodes = format!("[[nodes]]\nname = \"e\"\ncluster = \"eu\"\n[[nodes]]\nname = \"n\"\n{node}\n");
        let text = format!("lasts = \"60s\"\n{nodes}{line}");
        let error = parse("example.toml", &text).err().unwrap_or_else(|| panic!("{text:?} was accepted"));
        assert!(error.to_string().contains(want), "{text:?} failed with {error}: expected {want:?}");
    }
}

#[test]
fn clusters_join_their_own_nodes_and_are_groups() {
    let built = build(
        "[[nodes]]\nname = \"e\"\ncount = 2\ncluster = \"eu\"\n[[lines]]\nclusters = [\"sim\", \"eu\"]\n\
         [[faults]]\nat = \"1s\"\ndo = \"crash\"\nnodes = \"eu\"",
    );
    for what in [
        "join: [Host(HostId(0))], cluster: \"eu\", links: [(\"sim\", [HostId(2), HostId(3), HostId(4)])]",
        "join: [Host(HostId(2))], cluster: \"sim\", links: [(\"eu\", [HostId(0), HostId(1)])]",
        "(1s, Crash(HostId(0))), (1s, Crash(HostId(1)))",
    ] {
        assert!(built.contains(what), "{what} in {built}");
    }
}

#[test]
fn fault_befalls_one_node_after_the_other() {
    let built = build(
        "[[faults]]\nat = \"10s\"\ndo = \"readdress\"\nnodes = \"n1..n2\"\nfor = \"1s\"\napart = \"5s\"",
    );
    for what in [
        "(10s, Crash(HostId(1)))",
        "(10s, Readdress(HostId(1)))",
        "(11s, Start(HostId(1)))",
        "(15s, Crash(HostId(2)))",
        "(15s, Readdress(HostId(2)))",
        "(16s, Start(HostId(2)))",
    ] {
        assert!(built.contains(what), "{what} in {built}");
    }
}

#[test]
fn expectations_can_apply_to_some_points_of_the_grid() {
    let text =
        "lasts = \"60s\"\ngrid.n = [3, 4]\n[[nodes]]\ncount = \"$n\"\n[expect.\"n=4\"]\nwrong_views = 0\n";
    let parsed = parse("weather.toml", text).unwrap_or_else(|e| panic!("{e}"));
    let expects = |point: &Point| {
        let scenario = parsed.scenario(point, Mode::Shoal, 1).expect("it was checked");
        format!("{scenario:?}").contains("wrong_views")
    };
    assert_eq!(parsed.grid.points().iter().map(expects).collect::<Vec<_>>(), [false, true]);
    assert!(parsed.figures_of_interest().iter().any(|figure| figure.name == "wrong_views"));
}

#[test]
fn rejects_invalid_node_tables() {
    let table = [
        ("", "example.toml:1: nodes is not set: expected at least one node"),
        ("[[nodes]]\ncount = -1", "nodes.count = -1: expected a whole number from 0"),
        ("[[nodes]]\ncount = 0", "expected at least one node"),
        (
            "[[nodes]]\nprofile = \"lan\"",
            "nodes.count is not set: expected the number of nodes, or the name of one node",
        ),
        ("[[nodes]]\nname = \"a b\"", "nodes.name = \"a b\": expected 1 to 128 letters"),
        ("[[nodes]]\nnames = [\"a\", 3]", "nodes.names = 3: expected 1 to 128 letters"),
        ("[[nodes]]\nnames = [\"a\"]\ncount = 2", "expected either names, or count with name"),
        (
            "[[nodes]]\ncount = 2\nprofile = \"moon\"",
            "nodes.profile = \"moon\": expected one of lan, fast, wan, local",
        ),
        (
            "[[nodes]]\ncount = 2\nsettings.porbe_interval = \"1s\"",
            "expected a setting: one of probe_interval",
        ),
        ("[[nodes]]\ncount = 2\nsettings.porbe_interval = \"1s\"", "(did you mean probe_interval"),
        (
            "[[nodes]]\ncount = 2\nsettings.probe_interval = 1",
            "nodes.settings.probe_interval = 1: expected a duration",
        ),
        (
            "[[nodes]]\ncount = 2\nsettings.gossip_fanout = \"x\"",
            "nodes.settings.gossip_fanout = \"x\": expected a whole number",
        ),
        (
            "[[nodes]]\ncount = 2\nsettings.gossip_fanout = 0",
            "nodes.settings.gossip_fanout = 0: expected 1 to 16",
        ),
        (
            "[[nodes]]\ncount = 2\nsettings.probe_timeout = \"2s\"",
            "nodes.settings.probe_timeout = 2s: expected less than probe_interval (1s)",
        ),
        ("[[nodes]]\ncount = 2\nstart = \"soon\"", "nodes.start = \"soon\": expected a time such as"),
        (
            "[[nodes]]\ncount = 2\nstart = \"settled\"\nramp = \"1s\"",
            "nodes.ramp = \"1s\": expected a start time",
        ),
        (
            "[[nodes]]\ncount = 2\napart = \"1s\"\nramp = \"1s\"",
            "nodes.ramp = \"1s\": expected either apart or ramp",
        ),
        (
            "[[nodes]]\ncount = 2\nstart = \"2m\"",
            "lasts = \"60s\": expected at least 120s, when the last node starts",
        ),
        ("[[nodes]]\ncount = 2\njoin = \"n7\"", "nodes.join = \"n7\": expected a node or group that exists"),
        (
            "[[nodes]]\ncount = 2\njoin = \"10.0.0.1:x\"",
            "nodes.join = \"10.0.0.1:x\": expected nodes, \"spread\", or addresses",
        ),
        (
            "[[nodes]]\ncount = 2\nsettings.withdraw_max = 101",
            "nodes.settings.withdraw_max = 101: expected 0 to 100 (percent)",
        ),
        (
            "[[nodes]]\ncount = 2\nsettings.on_agent_failure = \"ignore\"",
            "nodes.settings.on_agent_failure = \"ignore\": expected verify or critical",
        ),
        (
            "[[nodes]]\ncount = 2\nservices.address = \"10.0.0.9\"",
            "nodes.services.address = \"10.0.0.9\": expected a host name",
        ),
        ("[[nodes]]\ncount = 2\nservices = -1", "nodes.services = -1: expected a number from 0"),
        ("[[nodes]]\ncount = 2\nservices.name = \"\"", "nodes.services.name = \"\": expected a service name"),
        ("[[nodes]]\ncount = 2\ntags.rack = 1", "nodes.tags.rack = 1: expected a text"),
        ("[[nodes]]\ncount = 2\ncolour = 1", "example.toml:4: unknown key nodes.colour = 1"),
    ];
    for (lines, want) in table {
        let text = format!("lasts = \"60s\"\n{lines}\n");
        let error = parse("example.toml", &text).err().unwrap_or_else(|| panic!("{lines:?} was accepted"));
        assert!(error.to_string().contains(want), "{lines:?} failed with {error}: expected {want:?}");
    }
}

#[test]
fn parses_a_file_with_every_feature() {
    let text = include_str!("tests/everything.toml");
    let parsed = parse("simulations/everything.toml", text).unwrap_or_else(|e| panic!("{e}"));
    assert_eq!((parsed.name.as_str(), parsed.seeds), ("everything", 3));
    assert_eq!(parsed.grid.points().len(), 6);
    assert_eq!(parsed.grid.sample().len(), 1);
    let point = parsed.grid.sample().remove(0);
    assert_eq!(point.to_string(), "blocked=2 far=wan");
    let built = |seed| format!("{:?}", parsed.scenario(&point, parsed.modes[0], seed).expect("checked"));
    assert_eq!(built(1), built(1), "equal seeds give equal scenarios");
    assert_ne!(built(1), built(2), "another seed picks other nodes");
}

#[test]
fn repeated_fault_begins_and_ends_each_time() {
    let built = build(
        "[[faults]]\nat = \"10s\"\ndo = \"pause\"\nnodes = \"n1\"\nfor = \"2s\"\nrepeat = { pause = \"3s\", until = \"21s\" }",
    );
    for what in [
        "(10s, Pause(HostId(1)))",
        "(12s, Resume",
        "(15s, Pause",
        "(17s, Resume",
        "(20s, Pause",
        "(22s, Resume",
    ] {
        assert!(built.contains(what), "{what} in {built}");
    }
    assert!(!built.contains("(25s, Pause"), "{built}");
}

#[test]
fn calm_begins_after_the_last_action_by_default() {
    let built = build("[[load]]\ndo = \"flap\"\nfrom = \"3s\"\nevery = \"1s\"\nlasts = \"20s\"");
    assert!(built.contains("calm: Some(23s)"), "{built}");
    let load = Load {
        hosts: (0..5).map(HostId).collect(),
        kind: LoadKind::Flap,
        every: Duration::from_secs(1),
        lasts: Duration::from_secs(20),
        at_once: 1,
    };
    assert!(built.contains(&format!("{load:?}")), "{built}");
}

#[test]
fn parameter_can_be_set_to_a_value_outside_its_list() {
    let parsed = file("grid.loss = [0.1, 0.2]\nnetwork.loss = \"$loss\"").expect("valid");
    let grid = parsed.grid.clone().fixed("loss", "0.35").expect("it exists");
    assert_eq!(grid.points().len(), 1);
    let built = parsed.scenario(&grid.points()[0], parsed.modes[0], 1).expect("valid");
    assert!(format!("{built:?}").contains("loss: 0.35"));
    let error = grid.fixed("lost", "1").expect_err("unknown");
    assert_eq!(error, "a parameter: one of loss (did you mean loss?)");
    let invalid = parsed.grid.clone().fixed("loss", "7").expect("it exists");
    let error = parsed.scenario(&invalid.points()[0], parsed.modes[0], 1).expect_err("not a share");
    assert_eq!(
        error.to_string(),
        "example.toml:3: network.loss = 7: expected a share from 0 to 1, such as 0.05 (at loss=7)"
    );
}

#[test]
fn settled_cluster_meets_its_expectations() {
    let parsed = file(
        "[[faults]]\nat = \"5s\"\ndo = \"crash\"\nnodes = \"n4\"\n[expect]\nconverged_within = \"30s\"\n\
         false_failures = 0\ndetected_full_p99 = [\"> 1s\", \"< 30s\"]",
    )
    .expect("valid");
    let scenario = parsed.scenario(&Point::default(), parsed.modes[0], 1).expect("valid");
    scenario.run(1).assert_met();
}

/// The TOML code blocks in a text. `prefix` is removed from the start of each line.
fn examples(text: &str, prefix: &str) -> Vec<String> {
    let mut blocks = Vec::new();
    let mut block: Option<String> = None;
    for line in text.lines() {
        let line = line.trim_prefix(prefix);
        match (&mut block, line.trim()) {
            (None, "```toml") => block = Some(String::new()),
            (Some(_), "```") => blocks.extend(block.take()),
            (Some(text), _) => *text += &format!("{}\n", line.trim_start()),
            (None, _) => {}
        }
    }
    blocks
}

#[test]
fn examples_in_the_documentation_are_valid() {
    let whole = [
        examples(include_str!("mod.rs"), "//!"),
        examples(include_str!("../../../../simulations/scenarios.md"), ""),
    ];
    for example in whole.iter().flatten() {
        parse("example.toml", example).unwrap_or_else(|error| panic!("{error}\n{example}"));
    }
    assert_eq!(whole.map(|list| list.len()), [1, 3]);
    let expect = examples(include_str!("expect.rs"), "//!").remove(0);
    file(&format!("[expect]\n{expect}")).unwrap_or_else(|error| panic!("{error}"));
    let targets = examples(include_str!("target.rs"), "//!").remove(0);
    assert!(targets.lines().count() > 6);
    for target in targets.lines() {
        let text = format!(
            "lasts = \"60s\"\ngroups.victims = \"n1..n3\"\n[[faults]]\nat = \"1s\"\ndo = \"crash\"\n{target}\n\
             [[nodes]]\ncount = 100\ntags.zone = \"a\"\n[[nodes]]\nname = \"web\"\ncount = 2\n[[nodes]]\nname = \"twin\"\n\
             [[nodes]]\nname = \"twin\"\n"
        );
        parse("example.toml", &text).unwrap_or_else(|error| panic!("{error}\n{target}"));
    }
}

mod never {
    use super::*;
    use proptest::prelude::*;

    const WORDS: [&str; 12] = [
        "-1",
        "0",
        "\"$blocked\"",
        "\"n0\"",
        "[]",
        "{}",
        "\"1s\"",
        "1e300",
        "\"\"",
        "true",
        "\"99999h\"",
        "[[0]]",
    ];

    proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        /// Replaces values, removes lines and duplicates lines. The parser must return a result or an error,
        /// and never panic.
        #[test]
        fn damaged_file_gives_an_error_without_a_panic(
            damage in prop::collection::vec((0_usize..250, 0_usize..WORDS.len() + 2), 1..4),
        ) {
            let mut lines: Vec<String> =
                include_str!("tests/everything.toml").lines().map(str::to_owned).collect();
            for (line, word) in damage {
                let line = line % lines.len();
                match WORDS.get(word) {
                    Some(word) => {
                        if let Some((key, _)) = lines[line].clone().split_once(" = ") {
                            lines[line] = format!("{key} = {word}");
                        }
                    }
                    None if word == WORDS.len() => {
                        lines.remove(line);
                    }
                    None => {
                        let twice = lines[line].clone();
                        lines.insert(line, twice);
                    }
                }
            }
            if let Err(error) = parse("damaged.toml", &lines.join("\n")) {
                let text = error.to_string();
                prop_assert!(text.starts_with("damaged.toml"), "{text}");
                prop_assert!(text.contains("expected") || text.contains("TOML"), "{text}");
            }
        }
    }
}
