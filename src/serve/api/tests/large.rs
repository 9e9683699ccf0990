//! Lists of a large service, which are made of pieces.

use crate::model::{CheckStatus, MemberStatus};
use crate::serve::api::testing::{World, service_record};
use serde_json::Value;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn updated_lists_equal_new_ones() {
    let world = World::new();
    let put = |number: u16, status| {
        let record = service_record(&format!("w{number:03}"), "web", &[], number);
        world.checked_service(&format!("n{}", 2 + number / 100), record, status);
    };
    (2..5).for_each(|number| world.node(&format!("n{number}"), number, MemberStatus::Alive));
    (0..300).for_each(|number| put(number, CheckStatus::Passing));
    for (step, passing) in [300, 270, 269, 169, 0].into_iter().enumerate() {
        match step {
            1 => (0..30).for_each(|number| put(number, CheckStatus::Critical)),
            2 => world.no_service("n3", "w150"),
            3 => world.node("n4", 4, MemberStatus::Failed),
            4 => (0..200).for_each(|number| put(number, CheckStatus::Critical)),
            _ => {}
        }
        for path in
            ["health/service/web?passing", "health/service/web?passing&pretty", "catalog/service/web?stale"]
        {
            let updated: Value = world.get(&format!("/v1/{path}")).await.json();
            // No earlier list has this question, and the order by distance is unknown.
            assert!(
                updated == world.get(&format!("/v1/{path}&near=nobody{step}")).await.json(),
                "{path} in step {step}"
            );
            assert!(!path.contains("passing") || updated.as_array().unwrap().len() == passing, "step {step}");
        }
    }
}
