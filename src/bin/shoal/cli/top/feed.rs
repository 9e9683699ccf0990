//! Polls the agent in a separate task, so that the screen never waits for an answer.
//!
//! The stream of changes provides the events. Everything else is polled: status and members at every
//! interval, and the long lists of checks and routing after a change, or when they are old: the stream does not report new
//! outputs.

use super::super::support::routing_status::routing_rows;
use super::super::support::service_health::{HealthTable, ServiceOverview};
use super::super::support::status_age::{Troubles, unix_ms};
use serde_json::Value;
use shoal::client::{Check, Client, Error, Member, Query};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// The agent's answers of one poll.
#[derive(Debug)]
pub(super) struct Polled {
    /// Time since the view started.
    pub(super) at: Duration,
    /// Wall clock time, in milliseconds since 1970.
    pub(super) unix_ms: Option<u64>,
    pub(super) status: Value,
    pub(super) members: Vec<Member>,
    /// `None` if the list of the last poll is new enough.
    pub(super) checks: Option<(Vec<Check>, Troubles, Vec<ServiceOverview>)>,
}

/// Maximum age of the list of checks.
const CHECKS_AGE_MAX: Duration = Duration::from_secs(5);

/// Set when the next poll must include the checks.
pub(super) type RefreshChecks = Arc<AtomicBool>;

pub(super) async fn poll_once(client: &Client, began: Instant, checks: bool) -> Result<Polled, Error> {
    let status = client.status().await?.all;
    let at = began.elapsed();
    let members = client.members().await?;
    let checks = if checks {
        let instances = routing_rows(client, None, &Query::default()).await?;
        let services = ServiceOverview::group(instances, HealthTable::fetch(client, None).await?, true);
        Some((client.checks().await?, Troubles::fetch(client).await, services))
    } else {
        None
    };
    Ok(Polled { at, unix_ms: Some(unix_ms()), status, members, checks })
}

/// Polls until the receiver of the answers is dropped.
pub(super) async fn poll(
    client: Client,
    began: Instant,
    every: Duration,
    refresh_checks: RefreshChecks,
    answers: mpsc::Sender<Result<Polled, Error>>,
) {
    let mut ticks = interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut checks_at = Instant::now();
    loop {
        ticks.tick().await;
        let checks = refresh_checks.swap(false, Ordering::Relaxed) || checks_at.elapsed() >= CHECKS_AGE_MAX;
        let answer = poll_once(&client, began, checks).await;
        match &answer {
            Ok(_) if checks => checks_at = Instant::now(),
            Err(_) if checks => refresh_checks.store(true, Ordering::Relaxed),
            Ok(_) | Err(_) => {}
        }
        if answers.send(answer).await.is_err() {
            return;
        }
    }
}
