use super::CallerFile;
use super::coverage::UnlistedMembers;
use super::identities::{CallerIdentities, CallerSource};
use super::report::{FinishedSurvey, SurveyScope};
use super::store::CallerFileContent;
use crate::core::callers::{
    CallerCoverage, CallerIdentity, CallerQuery, CallerRow, CallerSelection, CallerTable, LookupInterface,
    MemberCallers, SurveyOutcome,
};
use crate::model::{Instant, MemberStatus, NodeName, ServiceRecord};
use crate::serve::api::testing::{World, service_record};
use serde_json::{Value, json};
use std::time::Duration;

const HOUR_MS: u64 = 3_600_000;

/// Version 1 of the file, as every later release has to read it.
const SAVED: &str = r#"{"version":1,"node":"n1","saved_unix_ms":1800000000000,"created_unix_us":null,"content":{
"is_final":true,"providers":[{"pid":7,"started":9,"service":"shop","is_holder":false}],"table":{
"coverage":{"began_ms":7200000,"dropped_registered_ms":null,"dropped_unknown_ms":9},"dropped":[[[1,0,0,0,0,0,0,0],8]],
"registered":[{"service":"web","cluster":"","interface":5,"caller":{"address":null,"uid":33,"program":"php","parent":"",
"service":"shop"},"user":"www-data","count":4,"age_ms":0,"is_open":true,"has_returned":true}],
"unknown":[{"service":"wbe","cluster":"eu","interface":1,"caller":{"address":"10.0.0.7","uid":null,"program":"","parent":"",
"service":""},"user":"","count":1,"age_ms":5,"is_open":false,"has_returned":false}]}}}"#;
const SAVED_AT: u64 = 1_800_000_000_000;

/// The age of the recording, and each row's service and age.
fn content(table: &CallerTable) -> (u64, Vec<(String, u64)>) {
    let query = CallerQuery { selection: CallerSelection::All, within_ms: u64::MAX };
    let page = table.page(query, None, usize::MAX, Instant::START);
    let mut rows: Vec<_> = page.rows.into_iter().map(|row| (row.service, row.age_ms)).collect();
    rows.sort();
    (page.coverage.unwrap().began_ms, rows)
}

#[test]
fn saved_table_ages_with_the_downtime_and_admits_its_gaps() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("callers"), SAVED).unwrap();
    let load = |node, unix_ms| CallerFile::new(directory.path(), node).load(unix_ms, Instant::START).table;
    let rows = |age_ms| vec![("wbe".to_owned(), age_ms + 5), ("web".to_owned(), age_ms)];

    let mut saved: Value = serde_json::from_str(SAVED).unwrap();
    saved["content"]["table"]["registered"][0]["is_open"] = false.into();
    assert_eq!(json!(load("n1", SAVED_AT).snapshot(Instant::START)), saved["content"]["table"]);
    assert_eq!(content(&load("n1", SAVED_AT + HOUR_MS)), (3 * HOUR_MS, rows(HOUR_MS)));
    assert_eq!(content(&load("n1", 0)), (2 * HOUR_MS, rows(0)), "the clock was reset");
    assert_eq!(content(&load("n1", 2 * SAVED_AT)), (0, vec![]));
    assert_eq!(content(&load("clone", SAVED_AT)), (0, rows(0)));

    std::fs::write(
        directory.path().join("callers"),
        SAVED.replace(r#""is_final":true"#, r#""is_final":false"#),
    )
    .unwrap();
    assert_eq!(content(&load("n1", SAVED_AT + 9)).0, 2 * HOUR_MS + 9, "a crash");
    assert_eq!(
        content(&load("n1", SAVED_AT + HOUR_MS)),
        (0, rows(HOUR_MS)),
        "perhaps a snapshot of the disk"
    );
}

#[test]
fn file_that_is_stale_copied_or_damaged_claims_no_coverage() {
    let directory = tempfile::tempdir().unwrap();
    let (file, path) = (CallerFile::new(directory.path(), "n1"), |name| directory.path().join(name));
    std::fs::write(path("callers"), SAVED).unwrap();
    let load = || file.load(SAVED_AT, Instant::START).table;
    let saved = CallerFileContent { table: load().snapshot(Instant::START), ..CallerFileContent::default() };
    std::os::unix::fs::symlink("/dev/full", path("callers.new")).unwrap();
    file.save(saved.clone(), SAVED_AT).unwrap_err();
    let (began_ms, rows) = content(&load());
    assert_eq!((began_ms, rows.len()), (0, 2));

    file.save(saved, SAVED_AT).unwrap();
    assert_eq!(content(&load()).0, 2 * HOUR_MS);
    // The kernel's clock for files advances in steps.
    let created = |name| std::fs::metadata(path(name)).unwrap().created().ok();
    if created("callers").is_some() {
        while std::fs::copy(path("callers"), path("backup")).is_ok()
            && created("backup") == created("callers")
        {
            std::fs::remove_file(path("backup")).unwrap();
        }
        std::fs::rename(path("backup"), path("callers")).unwrap();
        assert_eq!(content(&load()), (0, rows));
    }
    std::fs::write(path("callers"), &SAVED[..99]).unwrap();
    assert_eq!(content(&load()), (0, vec![]));
    assert!(path("callers.damaged-1800000000").exists() && !path("callers.stale").exists());
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn process_provides_the_only_service_that_it_has_registered() {
    let (world, own) = (World::new(), std::process::id().cast_signed());
    world.service(
        "n1",
        ServiceRecord { address: "10.9.0.2".to_owned(), ..service_record("p", "Pod", &[], 80) },
    );
    let view = world.context.view.load();
    let mut child = std::process::Command::new("cat").stdin(std::process::Stdio::piped()).spawn().unwrap();
    let (mut identities, mut now) = (CallerIdentities::default(), Instant::START);
    let mut services = |registered: Option<(&str, bool)>| {
        now += Duration::from_secs(10);
        identities = CallerIdentities::new(identities.saved_providers(), Instant::START);
        registered
            .into_iter()
            .for_each(|(service, is_holder)| identities.note_provider(own, service, is_holder, now));
        // Commands that have exited.
        (0..3_000).for_each(|n| identities.note_provider(i32::MAX - n, "other", false, now));
        let processes =
            [own, child.id().cast_signed()].map(|pid| CallerSource::Process { uid: 0, pid: Some(pid) });
        let sources =
            processes.into_iter().chain([CallerSource::Address("::ffff:10.9.0.2".parse().unwrap())]);
        let service =
            |it: CallerSource| it.identity(identities.names(it, &view, now).as_deref()).service.to_owned();
        sources.map(service).collect::<Vec<_>>()
    };
    assert_eq!(services(None), ["", "", "pod"]);
    assert_eq!(services(Some(("Web", false))), ["web", "", "pod"]);
    assert_eq!(services(Some(("web", true))), ["web", "web", "pod"]);
    assert_eq!(services(Some(("db", false))), ["", "", "pod"]);
    child.wait().unwrap();
}

fn member(name: &str, outcome: SurveyOutcome, coverage: Option<CallerCoverage>) -> MemberCallers {
    let row = CallerRow {
        service: "web".to_owned(),
        cluster: String::new(),
        interface: LookupInterface::Dns,
        caller: CallerIdentity::default(),
        user: String::new(),
        count: 1,
        age_ms: 0,
        is_open: false,
        has_returned: true,
    };
    MemberCallers {
        node: NodeName::new(name).unwrap().key(),
        outcome,
        coverage,
        rows: vec![row],
        connections: Vec::new(),
    }
}

#[tokio::test]
async fn report_names_each_member_that_could_not_tell_for_the_whole_period() {
    let world = World::new();
    for (number, status) in [
        (2, MemberStatus::Alive),
        (3, MemberStatus::Alive),
        (4, MemberStatus::Failed),
        (5, MemberStatus::Alive),
    ] {
        world.node(&format!("n{number}"), number, status);
    }
    let coverage = |hours: u64, dropped_registered_ms, dropped_unknown_ms| {
        Some(CallerCoverage { began_ms: hours * HOUR_MS, dropped_registered_ms, dropped_unknown_ms })
    };
    let members = [
        member("n1", SurveyOutcome::Complete, coverage(2, None, Some(0))),
        member("n2", SurveyOutcome::Complete, coverage(9, Some(4 * HOUR_MS), None)),
        member("n3", SurveyOutcome::NotRecording, None),
    ];
    let view = world.context.view.load();
    let gaps = |hours: u64, has_unknown| {
        let scope = SurveyScope {
            since_unix_ms: SAVED_AT - hours * HOUR_MS,
            now_unix_ms: SAVED_AT,
            has_registered: true,
            has_unknown,
        };
        let report = json!(
            FinishedSurvey { members: &members, view: &view, unlisted: UnlistedMembers::default(), scope }
                .of_service("web")
        );
        let gap = |it: &Value| format!("{} {}", it["reason"].as_str().unwrap(), it["name"].as_str().unwrap());
        report["gaps"].as_array().unwrap().iter().map(gap).collect::<Vec<_>>().join(", ")
    };
    let always = "no-response n5, failed n4, not-recording n3";
    assert_eq!(gaps(1, false), always);
    assert_eq!(gaps(1, true), format!("{always}, dropped-entries n1"));
    assert_eq!(gaps(5, false), format!("{always}, dropped-entries n2, short-memory n1"));
}
