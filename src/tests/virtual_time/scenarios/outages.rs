//! Whether an outage counts as planned, across restarts of the agent that reports it.

use super::*;
use crate::virtual_time::requests::command;

const OWNER: HostId = HostId(1);

async fn is_planned() -> bool {
    let reports = list("/v1/shoal/services").await;
    let report = reports.iter().find(|report| report["service"] == "wiki").unwrap();
    assert_eq!(report["usable"], 0, "{report}");
    report["drained"] == true
}

#[test]
fn restarts_neither_begin_nor_end_a_page() {
    // The reason of a drain before the host goes down, how it does, and whether the outage is planned.
    for (reason, ending, expected) in [
        (Some("kernel"), Leave, true),
        (Some("kernel"), PowerCut, true),
        (Some("scale-in"), Leave, false),
        (Some("scale-in"), PowerCut, false),
        (None, Leave, false),
        (None, PowerCut, false),
    ] {
        script(&DayPlan { join: JoinStyle::TwoNames, ..DayPlan::calm(4) }, async move |day| {
            insist(OWNER, REGISTER, &json!({"Name": "wiki", "Port": 9_001})).await;
            sleep(seconds(2)).await;
            if let Some(reason) = reason {
                insist(OWNER, &format!("/v1/agent/maintenance?enable=true&reason={reason}"), &Value::Null)
                    .await;
                sleep(seconds(10)).await;
            }
            begin(day, OWNER.index(), Outage(ending, AtOnce), 150);
            sleep(seconds(20)).await;
            let context = format!("{reason:?}, {ending:?}");
            assert_eq!(is_planned().await, expected, "{context}");
            if reason.is_none() {
                command(FIRST, "PUT", "/v1/shoal/drains/h1?force", &Value::Null).await.unwrap();
            }

            for restart in [Stop, Kill, PowerCut] {
                sleep(seconds(5)).await;
                assert_eq!(is_planned().await, expected, "{context}, before {restart:?}");
                begin(day, 0, Outage(restart, AtOnce), 1).await.unwrap();
                sleep(seconds(15)).await;
                assert_eq!(is_planned().await, expected, "{context}, after {restart:?}");
            }
        });
    }
}
