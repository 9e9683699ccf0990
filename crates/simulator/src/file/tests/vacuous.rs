//! Files whose expectations would check nothing.

use super::*;
use crate::Report;
use crate::scenario::Unit;

/// Six settled nodes with an instance each, for twenty seconds.
fn six(lines: &str) -> Result<ScenarioFile, FileError> {
    let nodes = r#"nodes = [{ count = 6, start = "settled", services = 1 }]"#;
    parse("six.toml", &format!("lasts = \"20s\"\n{nodes}\n{lines}"))
}

fn first_run(file: Result<ScenarioFile, FileError>) -> Report {
    let file = file.unwrap_or_else(|error| panic!("{error}"));
    file.scenario(&file.grid.points()[0], Mode::Shoal, 1).expect("it was checked").run(1)
}

#[track_caller]
fn assert_refused(lines: &str, want: &str) {
    let error = six(lines).err().unwrap_or_else(|| panic!("{lines:?} was accepted")).to_string();
    assert!(error.contains(want), "{lines:?} failed with {error:?}: expected {want:?}");
}

fn warnings(file: Result<ScenarioFile, FileError>) -> String {
    let file = file.unwrap_or_else(|error| panic!("{error}"));
    let all = [file.idle_parts(), file.doubtful_parts(&[])].map(|it| it.expect("it was checked")).concat();
    all.iter().map(|warning| format!("{warning}\n")).collect()
}

#[track_caller]
fn assert_warned(lines: &str, want: &str) {
    let said = warnings(six(lines));
    assert!(said.contains(want), "{lines:?} got {said:?}: expected {want:?}");
}

#[track_caller]
fn assert_fails(report: &Report, want: &str) {
    assert!(report.failures.iter().any(|it| it.contains(want)), "{:?}: expected {want:?}", report.failures);
}

const CALLERS: &str = r#"callers = [{ service = "web", nodes = "n0", rate = 20 }]"#;
const CALM: &str = "expect.false_failures_total = 0";

#[test]
fn bounds_that_cannot_hold_are_refused() {
    for (line, want) in [
        (r#"requests_failed_share = ">= 5""#, "bounds that some value meets"),
        ("wrong_views = nan", "expected a number"),
        (r#"wrong_views = ["> 3", "< 4"]"#, "bounds that some value meets"),
        ("wrong_views = 0\nexpect.shoal.wrong_views = \"> 0\"", "does not contradict"),
    ] {
        assert_refused(&format!("{CALLERS}\nexpect.{line}"), want);
    }
}

#[test]
fn plain_number_is_a_maximum_for_every_metric() {
    first_run(six("expect.lasted_s = 21")).assert_met();
    assert_fails(&first_run(six("expect.members_alive_min = 5")), "expected at most 5");
}

#[test]
fn bounds_that_cannot_fail_get_a_warning() {
    for (line, want) in [
        ("members_alive_min = 6", r#"six.toml:4: expect.members_alive_min = 6: expected ">= 6", "= 6" or"#),
        (r#"members_alive_min = "6""#, "a plain number is a maximum"),
        ("instances_given_out_min = [0.5]", "a plain number is a maximum"),
        ("requests = 100", "a plain number is a maximum"),
        (r#"wrong_views = ">= 0""#, "a bound that a run can violate: it is a whole number from 0"),
        ("requests_failed_share = 5", "so 5 % is 0.05"),
        ("wrong_views = inf", "a bound that a run can violate"),
        ("wrong_views = []", "a bound that a run can violate"),
        (r#"members_alive_min = "<= 6""#, "only 6 agents ever run"),
        (r#"requests_failed_until = "< 20s""#, "the run ends at 20s"),
        ("requests_left_zone = 0", "not in different zones"),
        ("requests_to_standbys = 0.1", "no instance has a priority"),
        ("requests_behind_caches = 0", "no program is a cache"),
        ("requests_overloaded = 0", "no program has a capacity"),
        ("requests_retried = 0", "no caller retries"),
        ("refused_commands = 0", "no load or fault gives a command"),
    ] {
        assert_warned(&format!("{CALLERS}\nexpect.{line}"), want);
    }
    let early = "calm_from = \"1s\"\nfaults = [{ at = \"5s\", do = \"crash\", nodes = \"n1\" }]";
    assert_warned(&format!("{early}\nexpect.converged_within = \"1s\""), "calm_from is before the first");
    assert_eq!(warnings(six(r#"expect.batches_max = [">= 0", "<= 4"]"#)), "", "together they can fail");
}

/// The rule a second time: try many values of the metric, and see which of them meet the bounds.
#[test]
fn bounds_get_no_complaint_exactly_if_some_value_meets_them_and_another_does_not() {
    use rand::RngExt as _;
    const CLUSTER: &str = r#"
        lasts = "60s"
        programs = [{ service = "web", capacity = 9, cache = { keys = 9, behind = "db" } }]
        callers = [{ service = "web", nodes = "n0", rate = 1, retries = 1 }]
        load = [{ do = "register", count = 1 }]
        nodes = [
            { count = 6, start = "settled", services = 1, tags.zone = "a" },
            { count = 6, start = "settled", services = [{ name = "db", priority = 1 }] },
        ]"#;
    let mut rng = crate::seed::stream(1, "bounds", 0);
    for figure in FIGURES {
        let values = (0..=80).map(|eighths| f64::from(eighths) / 8.0);
        let values: Vec<f64> = match (figure.name, figure.unit) {
            ("instance_load_max", _) => values.filter(|it| *it >= 1.0).collect(),
            (_, Unit::Share) => values.filter(|it| *it <= 1.0).collect(),
            (_, Unit::Count) => values.filter(|it| it.fract() == 0.0).collect(),
            _ => values.collect(),
        };
        for _ in 0..12 {
            let mut draw = || {
                let sign = ["<", "<=", ">", ">=", "="][rng.random_range(0..5)];
                (sign, [-1.0, 0.0, 0.5, 1.0, 2.0, 5.0][rng.random_range(0..6)])
            };
            let both: [(&str, f64); 2] = [draw(), draw()];
            let bounds = &both[..rng.random_range(1..=2)];
            let meets = |value: &f64| {
                bounds.iter().all(|(sign, bound)| match value.total_cmp(bound) {
                    std::cmp::Ordering::Less => sign.contains('<'),
                    std::cmp::Ordering::Equal => sign.contains('='),
                    std::cmp::Ordering::Greater => sign.contains('>'),
                })
            };
            let texts: Vec<String> = bounds.iter().map(|(sign, bound)| format!("{sign} {bound}")).collect();
            let parsed = parse("any.toml", &format!("{CLUSTER}\nexpect.{} = {texts:?}", figure.name));
            assert_eq!(parsed.is_ok(), values.iter().any(meets), "{} = {texts:?}", figure.name);
            if parsed.is_ok() {
                let said = warnings(parsed);
                assert_eq!(said.is_empty(), !values.iter().all(meets), "{} = {texts:?}: {said}", figure.name);
            }
        }
        if figure.name.ends_with("_min") {
            let plain = format!("{CLUSTER}\nexpect.{} = 0.5", figure.name);
            assert!(
                warnings(parse("any.toml", &plain)).contains("is a maximum"),
                "{} is a minimum",
                figure.name
            );
        }
    }
}

#[test]
fn parts_that_do_nothing_get_a_warning() {
    let fault = |keys: &str| format!("faults = [{{ at = \"1s\", {keys} }}]");
    for (lines, want) in [
        (fault(r#"do = "crash", nodes = []"#), "faults.nodes = []: expected at least one node"),
        (fault(r#"do = "crash", nodes.pick = 0"#), "expected at least one node"),
        (fault(r#"do = "partition", groups = ["all"]"#), "nodes on both sides"),
        (fault(r#"do = "partition", groups = []"#), "nodes on both sides"),
        (fault(r#"do = "isolate", nodes = []"#), "nodes on both sides"),
        (fault(r#"do = "cut_one_way", from = "n1", to = "n1""#), "nodes on both sides"),
        (fault(r#"do = "loss", nodes = "n1", loss = 0"#), "a loss or delay of more than zero"),
        (fault(r#"do = "pause", nodes = "n1", for = "0s""#), "faults.for"),
        (fault(r#"do = "slow_cpu", nodes = "n1", cost = "0s""#), "a cost of more than zero"),
        (fault(r#"do = "network""#), "conditions that differ"),
        (r#"faults = [{ at = "20s", do = "crash", nodes = "n1" }]"#.to_owned(), "before the end"),
        (r#"load = [{ do = "register", rate = 1, from = "20s" }]"#.to_owned(), "load.from"),
        (r#"load = [{ do = "register", rate = 1, lasts = "0s" }]"#.to_owned(), "load.lasts"),
        (r#"load = [{ do = "register", rate = 1, nodes = [] }]"#.to_owned(), "load.nodes"),
        (r#"load = [{ do = "flap", rate = 1 }]"#.to_owned(), "checks to act on"),
        (CALLERS.replace("rate", r#"from = "20s", rate"#), "callers.from"),
        ("grid.loss = [0.0, 0.5]".to_owned(), "a parameter that the file uses"),
        (format!("grid.n = [0]\n{}", fault(r#"do = "crash", nodes.pick = "$n""#)), "at least one node"),
    ] {
        assert_warned(&lines, want);
        assert_warned(&format!("{lines}\n{CALM}"), want);
    }
    for (nodes, want) in
        [(r#"count = 3, start = "never""#, "a node that starts"), ("count = 1", "fewer than two")]
    {
        let file = parse("few.toml", &format!("lasts = \"5s\"\nnodes = [{{ {nodes} }}]\n{CALM}"));
        assert!(warnings(file).contains(want), "{want}");
    }
}

#[test]
fn control_point_of_a_grid_may_do_nothing() {
    let pause = r#"faults = [{ at = "1s", do = "pause", nodes.pick = "$n", for = "$for" }]"#;
    // Only one combination has an effect, and it is neither the first nor the last.
    let grid = "grid = { n = [0, 1], for = [\"1s\", \"0s\"] }";
    first_run(six(&format!("{grid}\n{pause}\n{CALM}"))).assert_met();
    let report = first_run(six("grid.most = [1, 0.1]\nexpect.probes_unanswered = \"$most\""));
    assert_eq!(report.expectations, 0, "a bound that cannot fail there is not claimed to be met");
}

#[test]
fn tables_that_apply_to_no_run_are_listed() {
    let unchecked = |table: &str, modes: &[Mode]| {
        let file = six(&format!("grid.loss = [0.0, 1.0]\nnetwork.loss = \"$loss\"\n{table}.wrong_views = 0"));
        let file = file.expect("valid");
        file.unchecked_tables(&file.grid.points()[..1], modes).map_err(|error| error.to_string())
    };
    assert_warned("expect.swim.wrong_views = 0", r#"add "swim" to modes"#);
    assert_warned("grid.loss = [0.0, 1.0]\nexpect.\"loss=0.5\".wrong_views = 0", "loss is one of 0.0, 1.0");
    assert_eq!(unchecked("expect.swim", &[Mode::Shoal]), Ok(vec!["[expect.swim]".into()]));
    assert_eq!(unchecked("expect.swim", &[Mode::Swim]), Ok(vec![]), "--mode selects it");
    assert_eq!(unchecked(r#"expect."loss=0""#, &[Mode::Shoal]), Ok(vec![]), "0 equals 0.0");
    assert_eq!(unchecked(r#"expect."loss=1.0""#, &[Mode::Shoal]), Ok(vec![r#"[expect."loss=1.0"]"#.into()]));
    assert_eq!(unchecked("expect", &[Mode::Swim]), Ok(vec!["[expect]".into()]));

    let base = format!("nodes = [{{ count = 3 }}]\n{CALM}");
    let file = parse_including("own.toml", "include = \"base.toml\"\nlasts = \"5s\"", ("base.toml", &base));
    let lost = file.expect("valid").unchecked_tables(&[Point::default()], &[Mode::Shoal]);
    assert_eq!(lost, Ok(vec!["[expect] of the included base.toml".into()]));
}

#[test]
fn run_fails_if_a_fault_a_load_or_a_caller_had_no_effect() {
    for (fault, more, want) in [
        (r#", { at = "5s", do = "pause", nodes = "n1" }"#, "", "fault 2 (pause, line 3) had no effect"),
        (r#", { at = "5s", do = "fail_checks", nodes = "n2" }"#, "", "fault 2 (fail_checks, line 3)"),
        (r#", { at = "5s", do = "force_leave", by = "n0", nodes = "n2" }"#, "", "commands were refused"),
        ("", r#"load = [{ do = "register", nodes = "n1", rate = 5, from = "2s" }]"#, "load 1 (line 4)"),
        ("", r#"callers = [{ service = "web", nodes = "n1", rate = 5, from = "2s" }]"#, "no request"),
    ] {
        let lines =
            format!("faults = [{{ at = \"1s\", do = \"power_off\", nodes = \"n1\" }}{fault}]\n{more}");
        assert_fails(&first_run(six(&format!("{lines}\n{CALM}"))), want);
        first_run(six(&lines)).assert_met();
    }
}

#[test]
fn events_that_never_happen_meet_no_bound() {
    let cut = r#"faults = [{ at = "1s", do = "partition", nodes = "n0..n2" }]"#;
    let load = r#"load = [{ do = "register", from = "2s", count = 1 }]"#;
    for (lines, want) in [
        (format!("{load}\nexpect.propagated_max = \"< 1h\""), "6 of 10 updates never arrived"),
        (format!("{load}\nexpect.propagated_max = \"> 1ms\""), "is never reached"),
        ("expect.converged_within = \"5s\"".to_owned(), "no convergence"),
    ] {
        assert_fails(&first_run(six(&format!("{cut}\n{lines}"))), want);
    }
    let all_crash = r#"faults = [{ at = "1s", do = "crash", nodes = "all" }]"#;
    assert_fails(&first_run(six(&format!("{all_crash}\nexpect.wrong_views = 0"))), "no agent is live");
}

#[test]
fn write_in_flight_at_the_end_counts_with_its_real_latency() {
    let lines = r#"
        network.latency = "100ms"
        load = [{ do = "register", from = "19999ms", count = 1 }]
        calm_from = "0s"
        expect.propagated_max = ["> 50ms", "< 1s"]"#;
    let report = first_run(six(lines));
    report.assert_met();
    assert_eq!(report.lasted, Duration::from_secs(20));
}

#[test]
fn share_of_no_requests_is_missing() {
    let callers = CALLERS.replace("rate", r#"lasts = "5s", rate"#);
    let report = first_run(six(&format!("{callers}\nexpect.requests_failed_at_end = 0")));
    assert_fails(&report, "no request ended in the last tenth");
}

#[test]
fn failed_requests_after_the_last_sample_count() {
    let lines = r#"
        sample_every = "15s"
        faults = [{ at = "16s", do = "end_program", nodes = "all" }]
        expect.requests_failed_peak = 0"#;
    assert_fails(&first_run(six(&format!("{CALLERS}\n{lines}"))), "requests_failed_peak is 0.");
}

#[test]
fn long_silence_that_some_agent_never_noticed_counts() {
    // n5 hears nothing after the first pause has been detected, and takes minutes to suspect anyone itself.
    let text = r#"
        lasts = "60s"
        nodes = [{ count = 5, start = "settled" }, { name = "n5", start = "settled", settings.probe_interval = "60s" }]
        faults = [
            { at = "1s", do = "pause", nodes = "n1", for = "15s" },
            { at = "25s", do = "isolate", nodes = "n5" },
            { at = "25s", do = "pause", nodes = "n2", for = "30s" },
        ]
        expect.silenced_full_max = "< 15s""#;
    assert_fails(&first_run(parse("pauses.toml", text)), "silenced_full_max is 30");
}

#[test]
fn program_that_is_returned_throughout_its_outage_counts() {
    let lines = r#"
        faults = [
            { at = "1s", do = "power_off", nodes = "n1" },
            { at = "1s", do = "end_program", nodes = "n2", for = "18s" },
        ]
        expect.instances_gone_max = "< 10s""#;
    assert_fails(&first_run(six(&format!("{CALLERS}\n{lines}"))), "instances_gone_max is 1");
}

#[test]
fn registration_that_never_crosses_a_line_counts() {
    let text = |faults: &str| {
        format!(
            r#"
            lasts = "20s"
            nodes = [
                {{ name = "us", cluster = "us", count = 2, start = "settled" }},
                {{ name = "eu", cluster = "eu", count = 2, start = "settled", reads = ["service0", "service1"] }},
            ]
            lines = [{{ clusters = ["us", "eu"], latency = "300ms" }}]
            load = [{{ do = "register_bare", nodes = "us", rate = 2, from = "5s" }}]
            faults = [{faults}]
            expect.linked_max = "< 10s""#
        )
    };
    first_run(parse("linked.toml", &text(""))).assert_met();
    let cut = text(r#"{ at = "12s", do = "partition", groups = ["us", "eu"] }"#);
    assert_fails(&first_run(parse("linked.toml", &cut)), "updates never arrived");
    for bound in [r#"converged_within = "5s""#, r#"converged_s = "< 5s""#] {
        let run =
            |text: &str| first_run(parse("linked.toml", &text.replace(r#"linked_max = "< 10s""#, bound)));
        run(&text("")).assert_met();
        assert_fails(&run(&cut), "never arrived in a linked cluster");
    }
}

#[test]
fn share_can_be_a_percentage() {
    let bounds = |bound: &str| {
        let file = six(&format!("expect.probes_unanswered = {bound:?}")).expect("valid");
        file.scenario(&Point::default(), Mode::Shoal, 1).expect("it was checked").expectations
    };
    assert_eq!(bounds("< 2.5 %"), bounds("< 0.025"));
    assert_warned(r#"expect.probes_unanswered = "<= 100%""#, "a bound that a run can violate");
    assert_refused(r#"expect.false_failures_total = "< 1%""#, "for shares");
}

#[test]
fn included_file_gives_the_duration_and_the_seeds_unless_this_one_does() {
    let base = ("base.toml", "lasts = \"90s\"\nseeds = 4\nnodes = [{ count = 3 }]");
    for (own, expected) in [("", (90, 4)), ("lasts = \"5s\"\nseeds = 1", (5, 1))] {
        let file =
            parse_including("own.toml", &format!("include = \"base.toml\"\n{own}"), base).expect("valid");
        let scenario = file.scenario(&Point::default(), Mode::Shoal, 1).expect("it was checked");
        assert_eq!((scenario.duration().as_secs(), file.seeds), expected);
    }
}
