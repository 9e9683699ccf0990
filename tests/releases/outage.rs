//! The files that releases saved during an outage, such as `members` and `catalog`, opened by an agent that reaches no peer.
//!
//! An agent starts even if it cannot read these files. Each test therefore also runs without its file, to show that the
//! responses depend on it.

use crate::data::{changes, differences};
use crate::samples::{FILES, Opened, Sample, outage_samples};
use crate::support::{PATIENCE, poll};
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::SocketAddr;

fn start_without(sample: &Sample, omitted: &[&str]) -> Opened {
    let files: Vec<&str> = FILES.iter().copied().filter(|file| !omitted.contains(file)).collect();
    sample.copy(&files).start(Vec::new())
}

/// The agent's status once its search for peers has ended.
fn settled_status(opened: &Opened) -> Value {
    let settled =
        || Some(opened.get("/v1/shoal/status")).filter(|status| status["catalog_state"] != "searching");
    poll(PATIENCE, settled).expect("the search ends")
}

/// Drops the indexes, which each run assigns anew. Lists become objects with a length, so that their items may gain fields.
fn comparable(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let kept = fields.iter().filter(|(name, _)| !name.ends_with("Index"));
            kept.map(|(name, field)| (name.clone(), comparable(field))).collect()
        }
        Value::Array(items) => {
            let numbered = items.iter().enumerate().map(|(at, item)| (at.to_string(), comparable(item)));
            numbered.chain([("length".to_owned(), items.len().into())]).collect()
        }
        _ => value.clone(),
    }
}

#[test]
fn waits_only_for_the_members_that_releases_saved() {
    for sample in outage_samples() {
        let awaited_without = |omitted: &[&str]| -> BTreeSet<SocketAddr> {
            let mut status = settled_status(&start_without(&sample, omitted));
            serde_json::from_value(status["missing_members"].take()).expect("are addresses")
        };
        assert_eq!(awaited_without(&["catalog"]), sample.answers.live_peers, "{}", sample.release.display());
        assert_ne!(awaited_without(&["catalog", "members"]), sample.answers.live_peers);
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux has a saved catalog")]
fn serves_lookups_from_the_catalogs_of_releases() {
    for sample in outage_samples() {
        let opened = start_without(&sample, &[]);
        let recorded = comparable(&sample.answers.instances.clone().into());
        let faults = differences("db", &recorded, &comparable(&opened.get("/v1/health/service/db")));
        assert!(faults.is_empty(), "{}:\n{}", sample.release.display(), faults.join("\n"));

        assert_eq!(settled_status(&start_without(&sample, &["catalog"]))["catalog_state"], "unreached");
    }
}

#[test]
fn applies_the_withdrawals_in_the_reserves_of_releases() {
    for sample in outage_samples() {
        let faults_without = |omitted: &[&str]| {
            let opened = start_without(&sample, omitted);
            let mut faults = changes("service", &sample.answers.services, &opened.get("/v1/agent/services"));
            faults.extend(changes("check", &sample.answers.checks, &opened.get("/v1/agent/checks")));
            faults
        };
        assert_eq!(faults_without(&[]), [""; 0], "{}", sample.release.display());
        assert_eq!(
            faults_without(&["reserve"]),
            [r#"service "removed" is new"#, r#"check "_service_maintenance:drained" is missing"#]
        );
    }
}

fn outage_samples_with(file: &str) -> Vec<Sample> {
    let samples: Vec<Sample> = outage_samples().into_iter().filter(|sample| sample.has(file)).collect();
    assert!(!samples.is_empty(), "no release has {file}");
    samples
}

/// The samples that have one kind of loss, each with its file: `losses`, or the `replaced_file` of releases before 0.8.0.
fn samples_of_losses(replaced_file: &'static str) -> impl Iterator<Item = (Sample, &'static str)> {
    [replaced_file, "losses"]
        .into_iter()
        .flat_map(|file| outage_samples_with(file).into_iter().map(move |sample| (sample, file)))
}

/// Checks that the services with this `health` are the `recorded` ones, with their reasons, and that `file` is why.
fn assert_health_depends_on(file: &str, health: &str, recorded: &[Value], sample: &Sample) {
    let reasons = |reports: &[Value]| -> Vec<String> {
        let matching = reports.iter().filter(|report| report["health"] == health);
        // The counts after the colon depend on whether the missing peers count as silent yet.
        let cause = |report: &Value| report["reason"].as_str()?.split(':').next().map(str::to_owned);
        matching.map(|report| format!("{}: {:?}", report["service"], cause(report))).collect()
    };
    let reported_without = |omitted: &[&str]| {
        reasons(start_without(sample, omitted).get("/v1/shoal/services").as_array().expect("is a list"))
    };
    assert_eq!(reported_without(&[]), reasons(recorded), "{}", sample.release.display());
    assert_ne!(reported_without(&[file]), reasons(recorded));
}

#[test]
fn reports_the_vanished_services_of_releases() {
    for (sample, file) in samples_of_losses("vanished") {
        assert_health_depends_on(file, "vanished", &sample.answers.vanished, &sample);
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux has a saved catalog")]
fn reports_the_lost_primaries_of_releases() {
    for (sample, file) in samples_of_losses("lost-primaries") {
        assert_health_depends_on(file, "standby", &sample.answers.on_standby, &sample);
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux has a saved catalog")]
fn reports_the_crashes_of_releases() {
    for (sample, file) in samples_of_losses("crashes") {
        let crashes = |reports: &[Value]| -> Vec<String> {
            let all = reports.iter().filter_map(|report| report["crashes"].as_array()).flatten();
            all.map(|crash| format!("{} on {} {}", crash["id"], crash["node"], crash["cause"])).collect()
        };
        let reported_without = |omitted: &[&str]| {
            crashes(start_without(&sample, omitted).get("/v1/shoal/services").as_array().expect("is a list"))
        };
        assert_eq!(reported_without(&[]), crashes(&sample.answers.crashed), "{}", sample.release.display());
        assert_ne!(reported_without(&[file]), crashes(&sample.answers.crashed));
    }
}

#[test]
fn withdraws_the_instances_whose_listener_releases_missed() {
    for sample in outage_samples_with("listeners") {
        let withdrawn_without = |omitted: &[&str]| -> Vec<String> {
            let checks = start_without(&sample, omitted).get("/v1/health/node/web-1");
            let ids = checks.as_array().into_iter().flatten().filter_map(|check| check["CheckID"].as_str());
            ids.filter_map(|id| id.strip_prefix("_listener:")).map(str::to_owned).collect()
        };
        let withdrawn = withdrawn_without(&[]);
        assert!(sample.answers.without_listener.iter().all(|id| withdrawn.contains(id)), "{withdrawn:?}");
        assert_eq!(withdrawn_without(&["listeners"]), [""; 0]);
    }
}

#[test]
fn keeps_the_remote_drains_of_releases() {
    for sample in outage_samples_with("remote-drains") {
        // The catalog has copies of the drains.
        let listed = start_without(&sample, &["catalog"]).get("/v1/shoal/drains");
        let recorded = comparable(&sample.answers.drains.clone().into());
        let faults = differences("drains", &recorded, &comparable(&listed));
        assert!(faults.is_empty(), "{}:\n{}", sample.release.display(), faults.join("\n"));

        let listed = start_without(&sample, &["catalog", "remote-drains"]).get("/v1/shoal/drains");
        assert_eq!(listed, Value::Array(Vec::new()));
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux has a saved catalog")]
fn remembers_which_outages_of_releases_were_planned() {
    for (sample, file) in samples_of_losses("outages") {
        let planned_without = |omitted: &[&str]| -> BTreeSet<String> {
            let opened = start_without(&sample, omitted);
            settled_status(&opened);
            let metrics = opened.request("/metrics").body;
            let series = metrics.lines().filter_map(|line| line.strip_prefix("shoal_service_maintenance{"));
            series.filter_map(|labels| labels.split('"').nth(1)).map(str::to_owned).collect()
        };
        assert_eq!(planned_without(&[]), sample.answers.planned_outages, "{}", sample.release.display());
        // This service was drained after it had failed.
        assert!(planned_without(&[file]).contains("broken"));
    }
}

/// An agent removes the ports that no instance has, so an agent that could not read the file would always leave it in
/// place. `tests/system/upgrade/test_recorded_files.py` checks the effect on port checks.
#[test]
fn keeps_the_ports_that_releases_found_to_ignore_eof_while_they_have_an_instance() {
    for sample in outage_samples_with("ignores-eof") {
        let with_instance = start_without(&sample, &[]);
        let without_instance = start_without(&sample, &["state", "reserve", "catalog"]);

        let file = without_instance.data().join("ignores-eof");
        assert!(poll(PATIENCE, || (!file.exists()).then_some(())).is_some(), "{}", sample.release.display());
        assert!(with_instance.stop().contains(&"ignores-eof".to_owned()), "{}", sample.release.display());
    }
}
