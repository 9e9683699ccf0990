//! Facts about a healthy cluster, for tests to change.

use super::super::finding::{DoctorFinding, DoctorReport};
use super::Facts;
use super::hostile_names::{check_commands, with_hostile_names};
use serde_json::json;
use shoal::client::Member;
use shoal_protocol::model::{
    DiskFacts, Examination, JoinFacts, LinkFacts, ProcessFacts, SocketFacts, StrangerFacts, TripFacts,
};

pub(super) fn member(n: u8, status: &str) -> Member {
    let member = json!({"name": format!("n{n}"), "address": format!("10.0.0.{n}:7946"), "status": status,
        "id": format!("id-{n}"), "version": "0.8.0", "tags": {}, "rtt_ms": 0.5});
    serde_json::from_value(member).expect("a member")
}

pub(super) fn link(n: u8) -> LinkFacts {
    let answered = TripFacts { rtt_us: Some(400 + u64::from(n)), arrived: Some(true) };
    LinkFacts {
        node: format!("n{n}"),
        address: format!("10.0.0.{n}:7946"),
        status: "alive".to_owned(),
        small: answered,
        large: answered,
        saw: Some("10.0.0.1:7946".to_owned()),
        skew_ms: Some(3),
    }
}

/// Returns the facts of n1 in a healthy cluster of three members with encryption.
pub(super) fn healthy() -> Facts {
    let examination = Examination {
        node: "n1".to_owned(),
        node_id: "id-1".to_owned(),
        cluster: "shoal".to_owned(),
        version: "0.8.0".to_owned(),
        advertised: "10.0.0.1:7946".to_owned(),
        bound: "10.0.0.1:7946".to_owned(),
        sealed: true,
        others: 2,
        since_heard_ms: Some(300),
        process: ProcessFacts {
            uptime_ms: 3_600_000,
            load_milli: Some(500),
            processors: Some(2),
            files: Some(20),
            files_max: Some(1_024),
            ..ProcessFacts::default()
        },
        socket: SocketFacts {
            open_to_all_users: None,
            receive_buffer: Some(8 << 20),
            send_buffer: Some(8 << 20),
            buffer_wanted: 4 << 20,
            receive_buffer_max: Some(4 << 20),
            drops: Some(0),
            sends_failed: 0,
            datagram_max: 1_400,
        },
        disk: Some(DiskFacts {
            path: "/var/lib/shoal".to_owned(),
            free: Some(10 << 30),
            free_files: Some(1_000_000),
            ..DiskFacts::default()
        }),
        links: vec![link(2), link(3)],
        ..Examination::default()
    };
    Facts {
        locked_out: Vec::new(),
        proxies: Default::default(),
        names_path: Default::default(),
        restart: None,
        templates_failing: 0,
        services: Vec::new(),
        catalog_state: Default::default(),
        missing_members: Vec::new(),
        examination,
        members: (1..=3).map(|n| member(n, "alive")).collect(),
        is_about_one_node: false,
        keys: Vec::new(),
        key_report: Default::default(),
        links: Vec::new(),
        warnings: Vec::new(),
        certificate_defects: Vec::new(),
        xds: super::XdsFacts::default(),
        consul_servers: Vec::new(),
        refusals: Vec::new(),
        pools: Vec::new(),
        rejected: Vec::new(),
        drains: Vec::new(),
        restricts_changes: false,
        resolver: None,
        unix_ms: 1_800_000_000_000,
        socket: Some(super::SocketPermissions { path: "/run/shoal/agent.sock".to_owned(), mode: 0o600 }),
    }
}

/// Returns the findings of one examination after `change` was applied to the healthy facts.
pub(super) fn found(
    examine: fn(&Facts, &mut DoctorReport),
    change: impl FnOnce(&mut Facts),
) -> Vec<DoctorFinding> {
    let mut facts = healthy();
    change(&mut facts);
    let mut report = DoctorReport::default();
    examine(&facts, &mut report);
    for finding in &report.findings {
        assert!(
            !finding.seen.is_empty() && !finding.means.is_empty() && !finding.remedy.is_empty(),
            "{finding:?}"
        );
    }
    let mut hostile = DoctorReport::default();
    examine(&with_hostile_names(facts), &mut hostile);
    check_commands(&hostile);
    report.findings
}

/// Like [`found`], but returns only the names of the findings.
pub(super) fn names(
    examine: fn(&Facts, &mut DoctorReport),
    change: impl FnOnce(&mut Facts),
) -> Vec<&'static str> {
    found(examine, change).into_iter().map(|finding| finding.name.as_str()).collect()
}

#[test]
fn healthy_cluster_passes_all_examinations() {
    let report = super::judge(&healthy());
    assert!(report.findings.is_empty() && report.is_well(), "{:#?}", report.findings);
    let passed: Vec<&str> = report.passed.iter().map(|p| p.what).collect();
    for topic in [
        "reach",
        "size",
        "address",
        "names",
        "keys",
        "strangers",
        "clock",
        "buffers",
        "load",
        "disk",
        "socket",
        "records",
        "versions",
    ] {
        assert!(passed.contains(&topic), "{topic} in {passed:?}");
    }
}

#[test]
fn each_cause_has_one_finding() {
    fn stranger(facts: &mut Facts, why: &str) {
        let (address, why) = ("10.0.0.3:7946".to_owned(), why.to_owned());
        facts.examination.strangers.push(StrangerFacts {
            address,
            why,
            count: 3,
            ..StrangerFacts::default()
        });
    }
    fn silent(facts: &mut Facts, status: &str) {
        facts.members[2] = member(3, status);
        let (status, none) = (status.to_owned(), TripFacts::default());
        facts.examination.links[1] = LinkFacts { status, small: none, large: none, ..link(3) };
    }
    let all = |facts: &Facts, report: &mut DoctorReport| *report = super::judge(facts);
    let shared = names(all, |f| {
        silent(f, "suspect");
        f.members[1].address = f.members[2].address.clone();
    });
    assert_eq!(shared, ["address_shared"]);
    let moved = names(all, |f| {
        silent(f, "failed");
        stranger(f, "other_cluster");
    });
    assert_eq!(moved, ["member_moved"]);
    let all_left = names(all, |f| {
        f.members = vec![member(1, "alive"), member(2, "left"), member(3, "left")];
        (f.examination.links, f.examination.since_heard_ms) = (Vec::new(), Some(600_000));
    });
    assert_eq!(all_left, ["not_joined"], "a note");
    let typo = found(all, |f| {
        f.members.truncate(1);
        let e = &mut f.examination;
        (e.links, e.others, e.moved_from) = (Vec::new(), 0, Some("right".to_owned()));
        e.joins.push(JoinFacts { address: Some("10.0.0.2:7946".to_owned()), ..JoinFacts::default() });
    });
    assert!(
        matches!(&typo[..], [one] if one.remedy.contains("`cluster = \"right\"` on this host")),
        "{typo:?}"
    );
    assert_eq!(names(all, |f| stranger(f, "malformed")), ["malformed"]);
    assert_eq!(
        names(all, |f| f.examination.disk.as_mut().expect("has one").hangs_ms = Some(5_000)),
        ["disk_hangs"]
    );
}
