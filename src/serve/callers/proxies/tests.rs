use super::records::{FORGOTTEN_FROM_REVIEWS, ProxyRecords, ReportRefusal, SILENT_FROM_REVIEWS, USER_LIMITS};
use crate::core::callers::ServiceHash;
use crate::serve::callers::CallerSource;
use crate::view::Exposition;
use proptest::prelude::*;
use serde_json::json;
use shoal_types::api::{
    ConnectionCounts, ProxyPeerReport, ProxyPhase, ProxyReport, ProxyServiceReport, RESET_CAUSES,
};

const fn user(uid: u32) -> CallerSource {
    CallerSource::Process { uid, pid: None }
}

fn service(name: &str, opened: u64) -> ProxyServiceReport {
    let counts = ConnectionCounts { open: 1, opened, ..Default::default() };
    let instances = vec![ProxyPeerReport { address: "10.0.0.2:80".to_owned(), counts, ..Default::default() }];
    ProxyServiceReport {
        label: name.to_owned(),
        service: name.to_owned(),
        is_registered: true,
        instances,
        ..Default::default()
    }
}

fn report(run: u64, process: u32, phase: ProxyPhase, opened: u64) -> ProxyReport {
    let services = vec![service("web", opened)];
    ProxyReport {
        listen: "names".to_owned(),
        run,
        process,
        phase,
        is_first: true,
        services,
        ..Default::default()
    }
}

fn metrics(records: &ProxyRecords) -> String {
    let mut out = Exposition::default();
    records.expose(&mut out);
    out.into_text()
}

fn wait(records: &mut ProxyRecords, reviews: u32) -> bool {
    (0..reviews).fold(true, |_, _| records.review())
}

#[test]
fn silence_expires_and_another_user_can_neither_cause_nor_end_it() {
    let mut records = ProxyRecords::new(None);
    records.handle_report(user(1), report(7, 1, ProxyPhase::Serving, 3), 0).unwrap();
    records.handle_report(user(2), report(7, 1, ProxyPhase::Stopped, 0), 0).unwrap();

    wait(&mut records, SILENT_FROM_REVIEWS - 1);
    assert!(records.silent().is_empty());
    wait(&mut records, 1);
    assert_eq!(Vec::from_iter(records.silent()), ["names"]);

    assert!(!wait(&mut records, FORGOTTEN_FROM_REVIEWS));
    assert!(records.silent().is_empty() && !metrics(&records).contains("web"));
}

#[test]
fn proxies_that_have_run_at_the_same_time_do_not_replace_each_other() {
    let mut records = ProxyRecords::new(None);
    for run in [1, 2, 1] {
        records.handle_report(user(1), report(run, 1, ProxyPhase::Serving, 0), 0).unwrap();
    }

    for _ in 0..SILENT_FROM_REVIEWS {
        records.review();
        records.handle_report(user(1), report(2, 1, ProxyPhase::Serving, 0), 0).unwrap();
    }

    assert_eq!(Vec::from_iter(records.proxies().iter().map(|proxy| proxy.silent)), [true, false]);
}

#[test]
fn agent_that_has_restarted_asks_for_a_first_report() {
    let later = ProxyReport { is_first: false, ..report(1, 1, ProxyPhase::Serving, 0) };

    assert_eq!(ProxyRecords::new(None).handle_report(user(1), later, 0), Err(ReportRefusal::UnknownProcess));
}

#[test]
fn reports_are_bounded_for_each_user_and_metrics_for_all() {
    let mut records = ProxyRecords::new(None);
    let mut send = |uid, process: u32| {
        let services = (0..1_000).map(|number| service(&format!("s{process}-{number}"), 1)).collect();
        records.handle_report(
            user(uid),
            ProxyReport { services, ..report(1, process, ProxyPhase::Serving, 0) },
            0,
        )
    };

    assert_eq!((0..40).filter(|process| send(1, *process).is_ok()).count(), USER_LIMITS.1 / 2_000);
    assert_eq!(send(2, 0), Ok(()));

    assert_eq!(metrics(&records).matches("shoal_proxy_connections_total{").count(), 501);
    wait(&mut records, SILENT_FROM_REVIEWS);
    assert_eq!(
        records.handle_report(
            user(1),
            ProxyReport { services: vec![service("web", 1); 900], ..report(2, 1, ProxyPhase::Serving, 0) },
            0
        ),
        Ok(())
    );
}

#[test]
fn row_with_the_longest_texts_fits_into_a_small_datagram() {
    let (mut records, text) = (ProxyRecords::new(None), "é".repeat(1_000));
    let proxy_resets =
        RESET_CAUSES.iter().chain([&text.as_str()]).map(|cause| ((*cause).to_owned(), u64::MAX)).collect();
    let most = u64::MAX;
    let counts = ConnectionCounts {
        open: most,
        opened: most,
        failed_attempts: most,
        server_resets: most,
        proxy_resets,
        last_error_unix_ms: Some(0),
    };
    let users = (0..9).map(|number| format!("{number}a{text}")).collect();
    let instance =
        ProxyPeerReport { address: text.clone(), node: text.clone(), id: text.clone(), users, counts };
    let services =
        vec![ProxyServiceReport { cluster: Some(text), instances: vec![instance], ..service("web", 0) }];
    let listen = "[ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff%4294967295]:65535".to_owned();

    records
        .handle_report(user(1), ProxyReport { listen, services, ..report(1, 1, ProxyPhase::Serving, 0) }, 0)
        .unwrap();

    let rows = records.connections(ServiceHash::of("web"), u64::MAX);
    let bytes = crate::wire::codec::encode(rows.values().next().unwrap()).len();
    assert!(bytes <= 950, "{bytes}");
}

proptest! {
    /// One proxy connects, reloads, crashes, hangs, stops and starts. Time passes after each step.
    #[test]
    fn proxy_is_silent_exactly_while_it_is_dead_or_hangs_and_no_connection_is_lost(steps in prop::collection::vec(0..6_u8, 1..30)) {
        let mut records = ProxyRecords::new(None);
        let (mut run, mut process, mut own, mut total) = (0, 0, 0, 0);
        // `None` after a stop.
        let mut is_running = None;
        for step in steps {
            let mut send = |run, process, phase, opened| records.handle_report(user(1), report(run, process, phase, opened), 0).unwrap();
            match (step, is_running) {
                (0, Some(true)) => {
                    (own, total) = (own + 1, total + 1);
                }
                (1, Some(true)) => {
                    send(run, process + 1, ProxyPhase::Serving, 0);
                    send(run, process, ProxyPhase::Ended, own);
                    (process, own) = (process + 1, 0);
                }
                (2, Some(true)) => is_running = Some(false),
                (3, Some(false)) => is_running = Some(true),
                (4, Some(true)) => {
                    send(run, process, ProxyPhase::Stopped, own);
                    is_running = None;
                }
                (5, _) => (run, process, own, is_running) = (run + 1, 0, 0, Some(true)),
                _ => {}
            }
            for _ in 0..SILENT_FROM_REVIEWS {
                if is_running == Some(true) {
                    records.handle_report(user(1), report(run, process, ProxyPhase::Serving, own), 0).unwrap();
                }
                records.review();
            }
            prop_assert_eq!(!records.silent().is_empty(), is_running == Some(false));
            if let Some(row) = records.connections(ServiceHash::of("web"), 0).values().next() {
                prop_assert_eq!((row.opened, row.open), (total, u64::from(is_running.is_some())));
                let counter = format!("shoal_proxy_connections_total{{service=\"web\"}} {total}\n");
                prop_assert!(metrics(&records).contains(&counter));
            }
        }
    }
}

proptest! {
    #[test]
    fn reports_in_any_order_count_each_connection_once(totals in Just(Vec::from_iter(1..=6_u64)).prop_shuffle()) {
        let mut records = ProxyRecords::new(None);
        records.handle_report(user(1), report(1, 1, ProxyPhase::Serving, 0), 0).unwrap();

        for opened in totals {
            let later = ProxyReport { is_first: false, ..report(1, 1, ProxyPhase::Serving, opened) };
            records.handle_report(user(1), later, 0).unwrap();
        }

        let counter = "shoal_proxy_connections_total{service=\"web\"} 6\n";
        prop_assert!(metrics(&records).contains(counter));
        prop_assert_eq!(records.connections(ServiceHash::of("web"), 0).values().next().unwrap().opened, 6);
    }
}

/// A report with few different names, so that reports meet, and with extreme numbers.
fn any_report() -> impl Strategy<Value = serde_json::Value> {
    let number = || prop::sample::select(&[0, 1, 2, u64::MAX - 1, u64::MAX]);
    let text = || prop_oneof!["(web|WEB|db|)", "[\"\\\\\n{}é]{1,3}", "é{300}"];
    let instance = (text(), prop::array::uniform4(number())).prop_map(|(text, [open, opened, resets, at])| {
        let counts = json!({"open": open, "opened": opened, "failed_attempts": resets, "server_resets": resets,
            "proxy_resets": {"silent": resets, &text: 1}, "last_error_unix_ms": at});
        json!({"address": text, "node": text, "id": text, "users": [text], "counts": counts})
    });
    let service = (text(), text(), prop::option::of(text()), number(), prop::collection::vec(instance, 0..3))
        .prop_map(|(label, service, refusal, ms, instances)| {
            json!({"label": label, "service": service, "cluster": refusal, "is_registered": ms > 0, "refusal": refusal,
                "refusing_ms": ms, "instances": instances})
        });
    let listen = prop::sample::select(&["names", "127.0.0.1:1", "\n"]);
    let phase = prop::sample::select(&["serving", "retired", "ended", "stopped"]);
    (listen, phase, prop::array::uniform3(0..2_u8), text(), prop::collection::vec(service, 0..3)).prop_map(
        |(listen, phase, [run, process, first], text, services)| {
            json!({"listen": listen, "phase": phase, "run": run, "process": process, "is_first": first > 0,
                "version": text, "problems": [text], "asked_in_vain": [text], "services": services})
        },
    )
}

proptest! {
    #![proptest_config(shoal_testkit::cases(320))]

    #[test]
    fn any_reports_give_valid_metrics_and_are_forgotten(steps in prop::collection::vec((any_report(), 0..7_u32, any::<u64>()), 1..8)) {
        let mut records = ProxyRecords::new(None);
        for (body, reviews, unix_ms) in steps {
            records.handle_report(user(1), serde_json::from_value(body).unwrap(), unix_ms).ok();
            wait(&mut records, reviews);

            prop_assert!(records.proxies().len() <= 4);
            for row in records.connections(ServiceHash::of("web"), unix_ms).values() {
                prop_assert!(crate::wire::codec::encode(row).len() <= 950);
            }
            let text = metrics(&records);
            prop_assert!(text.lines().all(|line| line.starts_with("shoal_") || line.starts_with("# ")), "{}", text);
        }
        prop_assert!(!wait(&mut records, FORGOTTEN_FROM_REVIEWS + 1));
    }
}
