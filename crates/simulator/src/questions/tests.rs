use super::*;
use crate::file::{Point, parse, parse_including};
use crate::{Mode, Report};

const CLUSTER: &str = r#"
lasts = "1s"
[[nodes]]
name = "a"
count = 4
start = "settled"
tags = { zone = "a", rack = "r1" }
services = ["web", "ledger"]
[[nodes]]
name = "b"
count = 8
start = "settled"
profile = "lan"
tags = { zone = "b" }
services = ["web", { name = "db", count = 2 }]
"#;

fn rehearsal(question: &str, cluster: &str) -> Result<Rehearsal, String> {
    let description = parse("mine.toml", cluster).expect("valid").scenario(&Point::default(), Mode::Shoal, 1);
    question.parse::<Question>()?.rehearsal(&description.expect("valid"))
}

fn run(text: &str, cluster: &str) -> Report {
    let file =
        parse_including("question", text, ("mine.toml", cluster)).unwrap_or_else(|e| panic!("{e}\n{text}"));
    file.scenario(&Point::default(), Mode::Shoal, 1).expect("valid").run(1)
}

/// The answer, and the advice if there is one.
fn ask(question: &str, cluster: &str) -> String {
    let rehearsal = rehearsal(question, cluster).expect("it applies");
    let report = run(&rehearsal.file(), cluster);
    let before = |name: &str| report.figure(name);
    let better = rehearsal.remedy_file(&[&before]).map(|text| run(&text, cluster));
    let advice = better.and_then(|after| rehearsal.advice(&[&before], &[&|name| after.figure(name)]));
    format!("{}\n{}", rehearsal.answer(&[&before]), advice.map(|(Ok(it) | Err(it))| it).unwrap_or_default())
}

#[test]
fn each_question_gets_an_answer_and_only_advice_that_helps() {
    let hasty = format!("settings.restart_grace = \"0s\"\n{CLUSTER}");
    let cases: [(&str, &str, &[&str]); 8] = [
        (
            "host-dies",
            CLUSTER,
            &[
                "A host dies. At 1,000 calls a second to web, ",
                "fail within ",
                "All agents show the failure after 3.",
            ],
        ),
        ("power-loss=3", CLUSTER, &["3 of 12 hosts lose their power", "All agents show the failure after"]),
        (
            "zone-cut",
            CLUSTER,
            &["Zone a, 4 of 12 hosts,", "agree again after", "The service ledger runs only there."],
        ),
        (
            "migration=6s",
            CLUSTER,
            &["6 live hosts are marked failed", "Better with suspicion_min = \"6s\" and suspicion_mult = 6"],
        ),
        (
            "upgrade=25%",
            CLUSTER,
            &["upgraded, 3 every 5 s. No call to web fails. No live host is marked failed. The file has"],
        ),
        ("upgrade=25%", &hasty, &["No call to web fails."]),
        ("deployment=db", CLUSTER, &["db is deployed to its 8 hosts, 1 at a time.", "No call to db fails."]),
        ("noisy-rack=5%", CLUSTER, &["Rack r1, 4 of 12 hosts, loses 5 %", "No live host is marked failed."]),
    ];
    for (question, cluster, parts) in cases {
        let answer = ask(question, cluster);
        assert!(parts.iter().all(|part| answer.contains(part)), "{question}: {answer}");
    }
}

#[test]
fn remedy_that_makes_more_calls_fail_is_not_advised() {
    let rehearsal = rehearsal("migration=6s", CLUSTER).expect("it applies");
    let advice = rehearsal.advice(&[&|_| Some(1.0)], &[&|_| Some(2.0)]);
    let refusal = advice.expect("there is a remedy").expect_err("it does harm");
    assert!(
        refusal.starts_with("Not advised: with suspicion_min") && refusal.contains("more calls fail"),
        "{refusal}"
    );
}

#[test]
fn cluster_without_services_gets_answers_about_its_agents() {
    let answer = ask("host-dies", "lasts = \"1s\"\n[[nodes]]\ncount = 5\nstart = \"settled\"");
    assert!(
        answer.starts_with("A host dies. All agents show") && answer.contains("Better with profile"),
        "{answer}"
    );
}

#[test]
fn question_that_does_not_apply_says_what_it_needs() {
    for (question, want) in [
        ("zone", "expected host-dies, zone-cut[=ZONE]"),
        ("upgrade=5", "expected 1% to 100%, such as upgrade=5%"),
        ("migration=4", "expected a pause"),
        ("power-loss=12", "fewer hosts than the 12"),
        ("zone-cut=c", "one of the zones a, b"),
        ("deployment=cart", "a service of the cluster, such as db, ledger, web"),
    ] {
        let error = rehearsal(question, CLUSTER).expect_err(question);
        assert!(error.contains(want), "{error}");
    }
}

/// A run of 40 s with 1,000 calls a second, and these figures.
fn invented(failed: f64, detected: f64, falsely_failed: f64) -> impl Fn(&str) -> Option<f64> {
    move |name| match name {
        "requests" => Some(40_000.0),
        "lasted_s" => Some(40.0),
        "requests_failed" => Some(failed),
        "requests_failed_until" => Some(11.5),
        "detected_full_max" => Some(detected),
        "members_falsely_failed" => Some(falsely_failed),
        _ => None,
    }
}

fn sources<F: Fn(&str) -> Option<f64>>(runs: &[F]) -> Vec<FigureSource<'_>> {
    runs.iter().map(|run| run as FigureSource<'_>).collect()
}

#[test]
fn answer_gives_the_typical_and_the_worst_run() {
    let runs = [invented(0.0, 3.0, 0.0), invented(283.0, f64::INFINITY, 0.0), invented(0.0, 4.0, 0.0)];
    assert_eq!(
        rehearsal("host-dies", CLUSTER).expect("applies").answer(&sources(&runs)),
        "A host dies. At 1,000 calls a second to web, none fails in a typical run, and 283 fail within 1.5 s in the worst \
         of 3. All agents show the failure after 4 s, but in 1 of 3 runs some agent does not show the failure. \
         The file has no callers of web, so 1,000 calls a second without retries are assumed."
    );
}

#[test]
fn answers_deny_only_what_no_run_saw_and_advice_never_does_more_harm() {
    use rand::RngExt as _;
    let mut rng = crate::seed::stream(1, "answers", 0);
    let mut advised = 0;
    for question in ["host-dies", "zone-cut", "power-loss", "migration", "deployment", "noisy-rack"] {
        let rehearsal = rehearsal(question, CLUSTER).expect("applies");
        for _ in 0..300 {
            let mut draw = |most: u32| f64::from(rng.random_range(0..most) * rng.random_range(0..2));
            let [old, new] = [500, 200].map(|most| [(); 5].map(|()| (draw(most), draw(3))));
            let [before, after] =
                [old, new].map(|runs| runs.map(|(failed, hosts)| invented(failed, 3.0, hosts)));
            let sum =
                |runs: [(f64, f64); 5]| runs.iter().fold((0.0, 0.0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
            let answer = rehearsal.answer(&sources(&before));
            assert_eq!(answer.contains("No call to"), sum(old).0 == 0.0, "{answer}");
            assert!(!answer.contains("No live host") || sum(old).1 == 0.0, "{answer}");
            if let Some(Ok(advice)) = rehearsal.advice(&sources(&before), &sources(&after)) {
                advised += 1;
                assert!(
                    sum(new).0 <= sum(old).0 && sum(new).1 <= sum(old).1 && sum(new) != sum(old),
                    "{advice}"
                );
                assert!(advice.contains("The price: "), "{advice}");
            }
        }
    }
    assert!(advised > 50, "{advised}");
}

#[test]
fn each_zone_sends_its_share_of_the_calls() {
    let report = run(&rehearsal("host-dies", CLUSTER).expect("applies").file(), CLUSTER);
    let [a, b] = [0, 1].map(|zone| report.groups[zone].requests as f64 / report.groups[zone].hosts as f64);
    // The host that dies sends nothing for three quarters of the run.
    assert!((0.75..1.25).contains(&(a / b)), "{a} and {b} calls of a host");
}

#[test]
fn host_that_dies_is_one_that_gets_calls_and_weights_count() {
    let cluster = |weight: u16| {
        format!(
            r#"lasts = "1s"
            nodes = [
                {{ name = "first", start = "settled", services = [{{ name = "db", weight = {weight} }}] }},
                {{ name = "second", start = "settled", services = ["db"] }},
                {{ count = 4, start = "settled", services = [{{ name = "db", priority = 1 }}] }},
            ]"#
        )
    };
    assert!(
        rehearsal("host-dies", &cluster(1)).expect("applies").file().contains(r#"of = ["first", "second"]"#)
    );
    let calls = "callers = [{ service = \"db\", nodes = \"n0\", rate = 2000 }]";
    let load = |weight| run(calls, &cluster(weight)).figure("instance_load_max").expect("applies");
    assert!((1.6..2.0).contains(&(load(9) / load(1))), "{} and {}", load(9), load(1));
}

#[test]
fn answer_does_not_depend_on_the_name_of_a_host() {
    let cluster = |name: &str| {
        format!(
            "lasts = \"60s\"\n[[nodes]]\nnames = [\"a1\", \"a2\"]\nstart = \"settled\"\ntags = {{ zone = \"a\" }}\nservices = 1\n\
             [[nodes]]\nnames = [\"{name}\"]\nstart = \"settled\"\ntags = {{ zone = \"b\" }}\n"
        )
    };
    for name in ["x", "all"] {
        let answer = ask("zone-cut=b", &cluster(name));
        assert!(answer.contains("fail throughout the cut"), "{name}: {answer}");
    }
}
