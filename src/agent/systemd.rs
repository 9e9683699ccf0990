//! Notifies systemd about the agent's state.
//!
//! The watchdog notification is sent from the driver loop. If the loop hangs, no notification is sent, even
//! if other threads still answer. Without systemd these functions do nothing.

use crate::edge::task;
use crate::model::{CatalogState, Instant};
use crate::view::ViewReader;
use sd_notify::NotifyState;
use std::time::Duration;
use tokio::runtime::Handle;

/// Sends a notification if systemd started this process.
pub(super) fn notify(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::warn!(%error, "cannot notify the service manager");
    }
}

/// Keeps systemd's status line up to date until the agent exits, and logs when it begins and ceases to be
/// unreached.
pub(super) async fn report_catalog_state(view: ViewReader) {
    view.settled_after_start().await;
    let (mut next, mut has_warned) = (Some(view.load().catalog_state()), false);
    while let Some(state) = next {
        if state == CatalogState::Unreached && !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(
                "the agent does not have its cluster's catalog yet; until then, lookups of services on other hosts fail"
            );
        } else if state == CatalogState::Restored {
            has_warned = true;
            tracing::warn!(
                age_ms = view.load().age_ms(),
                "the agent does not have its cluster's catalog yet, and answers from the saved catalog"
            );
        } else if state == CatalogState::Partial {
            has_warned = true;
            tracing::warn!(
                "the agent still does not have its cluster's catalog, and now serves what it knows"
            );
        } else if state == CatalogState::CutOff {
            has_warned = true;
            tracing::warn!("the agent {}", state.describe());
        } else if state.is_ready() && std::mem::take(&mut has_warned) {
            tracing::info!(state = state.as_str(), "the agent has stopped waiting for the catalog");
        }
        let line = format!("The agent {}", state.describe());
        drop(task::spawn_blocking(move || notify(&[NotifyState::Status(&line)])).await);
        next = view.state_after(state).await;
    }
}

/// Schedules the notifications of the watchdog.
#[derive(Debug)]
pub(super) struct Watchdog {
    every: Duration,
    next: Instant,
    /// The runtime that sends the notifications, so that the loop does not wait for systemd.
    runtime: Handle,
}

impl Watchdog {
    /// Returns a watchdog if systemd requires one. It notifies twice per watchdog period.
    pub(super) fn wanted(now: Instant, runtime: &Handle) -> Option<Self> {
        let within = sd_notify::watchdog_enabled().filter(|within| !within.is_zero())?;
        tracing::info!(?within, "the service manager monitors this agent with a watchdog");
        Some(Self { every: within / 2, next: now, runtime: runtime.clone() })
    }

    /// The latest time for the next turn of the loop.
    pub(super) const fn next(&self) -> Instant {
        self.next
    }

    /// Called in each turn of the loop; sends a notification if one is due.
    pub(super) fn turned(&mut self, now: Instant) {
        if self.next <= now {
            self.next = now + self.every;
            self.runtime.spawn_blocking(|| notify(&[NotifyState::Watchdog]));
        }
    }
}
