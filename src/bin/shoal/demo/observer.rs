//! Watches the catalog through one agent, like any user, and reports what that agent believes.

use super::board::DemoEvent;
use super::shop::{DemoHost, DemoInstance, SERVICES};
use shoal::client::{Change, ChangeKind, Client, Health, Instance, Query, WatchEvent};
use shoal_protocol::model::MemberStatus;
use shoal_types::api::{ChangeEvent, MemberReport, SnapshotEvent, read_or_default};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Pause before asking an agent again that did not answer.
const PAUSE: Duration = Duration::from_millis(50);
/// Changes within this time are processed together.
const TOGETHER: Duration = Duration::from_millis(5);

/// An event with the time at which it was seen.
pub(super) type Dated = (Instant, DemoEvent);

/// Reports until the receiver is closed.
pub(super) async fn observe(observer: DemoHost, agent: Client, news: mpsc::Sender<Dated>) {
    // `follow` returns when the stream ends, for example because the agent was too busy to continue it.
    while !news.is_closed() {
        follow(observer, &agent, &news).await;
        tokio::time::sleep(PAUSE).await;
    }
}

async fn follow(observer: DemoHost, agent: &Client, news: &mpsc::Sender<Dated>) -> Option<()> {
    let mut changes = agent.watch_all().await.ok()?;
    let mut health: BTreeMap<DemoInstance, Health> = BTreeMap::new();
    loop {
        let mut event = changes.next().await?.ok()?;
        let mut look_again = false;
        let together = Instant::now() + TOGETHER;
        loop {
            let now = Instant::now();
            look_again |= !matches!(event, WatchEvent::Interrupted(_) | WatchEvent::Other { .. });
            for (host, status) in members(&event) {
                news.send((now, DemoEvent::Member { observer, host, status })).await.ok()?;
            }
            match tokio::time::timeout_at(together, changes.next()).await {
                Ok(next) => event = next?.ok()?,
                Err(_) => break,
            }
        }
        if look_again {
            let mut instances = Vec::new();
            for service in SERVICES {
                instances.extend(agent.health(service, &Query::default()).await.ok()?);
            }
            // An instance that has disappeared is unusable.
            health.values_mut().for_each(|it| *it = Health::Critical);
            health.extend(healths(&instances));
            news.send((Instant::now(), DemoEvent::Instances { observer, health: health.clone() }))
                .await
                .ok()?;
        }
    }
}

/// The members in an event, with their status.
fn members(event: &WatchEvent) -> Vec<(DemoHost, MemberStatus)> {
    let member = |member: MemberReport| {
        let status = match member.status.as_str() {
            "alive" => MemberStatus::Alive,
            "suspect" => MemberStatus::Suspect,
            "failed" => MemberStatus::Failed,
            "left" => MemberStatus::Left,
            _ => return None,
        };
        Some((DemoHost::named(&member.name)?, status))
    };
    match event {
        WatchEvent::Snapshot(all) => {
            read_or_default::<SnapshotEvent>(&all.raw).members.into_iter().filter_map(member).collect()
        }
        WatchEvent::Change(change) => {
            let Change { kind: ChangeKind::Member, raw, .. } = &**change else { return Vec::new() };
            read_or_default::<ChangeEvent>(raw).member.into_iter().flatten().filter_map(member).collect()
        }
        _ => Vec::new(),
    }
}

/// The health that lookups give each instance. A last resort is returned only for lack of anything that works.
fn healths(instances: &[Instance]) -> BTreeMap<DemoInstance, Health> {
    let health = |it: &Instance| if it.is_last_resort() { Health::Critical } else { it.health() };
    instances.iter().filter_map(|it| Some((DemoInstance::named(&it.service.id)?, health(it)))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn reads_members_from_snapshots_and_changes() {
        let member = |name: &str, status: &str| json!({"name": name, "status": status});
        let raw = json!({"members": [member("n1", "alive"), member("n9", "alive"), member("n2", "suspect")]});
        let seen = members(&WatchEvent::Snapshot(shoal::client::Snapshot { raw, ..Default::default() }));
        let host = |name: &str| DemoHost::named(name).expect("is there");
        assert_eq!(seen, [(host("n1"), MemberStatus::Alive), (host("n2"), MemberStatus::Suspect)]);
        let raw = json!({"member": member("n3", "failed")});
        let change = Change { kind: ChangeKind::Member, raw, ..Default::default() };
        assert_eq!(members(&WatchEvent::Change(Box::new(change))), [(host("n3"), MemberStatus::Failed)]);
    }
}
