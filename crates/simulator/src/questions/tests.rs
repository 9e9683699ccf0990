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
    let better = rehearsal.remedy_file(&before).map(|text| run(&text, cluster));
    let advice = better.and_then(|after| rehearsal.advice(&before, &|name| after.figure(name)));
    format!("{}\n{}", rehearsal.answer(&before), advice.unwrap_or_default())
}

#[test]
fn each_question_gets_an_answer_and_only_advice_that_helps() {
    let hasty = format!("settings.restart_grace = \"0s\"\n{CLUSTER}");
    let cases: [(&str, &str, &[&str]); 8] = [
        (
            "host-dies",
            CLUSTER,
            &["A host dies. Some calls to web fail for ", "All agents show the failure after 3."],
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
            &[
                "6 live hosts are marked failed",
                "Better with suspicion_min = \"6s\" and suspicion_mult = 6:",
                "No live host is",
                "4 s later",
            ],
        ),
        (
            "upgrade=25%",
            CLUSTER,
            &["upgraded, 3 every 5 s. No call to web fails. No live host is marked failed.\n"],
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
