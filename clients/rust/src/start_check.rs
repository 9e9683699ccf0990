//! Keeps callers away from the instance of a command until the command serves them.
//!
//! The instance is registered before its command runs. Until the command has started, this check is critical. It is a
//! TTL check that never expires in practice: when heartbeats stop, the instance's other TTL check says so.
//!
//! The id contains the port. If another command registers the same instance with another port, this check is gone,
//! and the agent answers its next update with "unknown". That is how a command notices that it lost its instance.

use super::{Client, Error};
use crate::model::CheckStatus;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;

const PREFIX: &str = "_start:";
const TTL: &str = "8760h";

/// Whether a check with this id belongs to the instance of a command.
pub fn is_start_check(id: &str) -> bool {
    id.starts_with(PREFIX)
}

#[derive(Debug)]
pub(super) struct StartCheck {
    id: String,
    /// What the instance waits for, for people.
    waits_for: String,
    has_started: AtomicBool,
    is_removed: AtomicBool,
    started: Notify,
}

impl StartCheck {
    pub(super) fn new(instance: &str, port: u16, waits_for: String) -> Self {
        Self {
            id: format!("{PREFIX}{instance}:{port}"),
            waits_for,
            has_started: AtomicBool::new(false),
            is_removed: AtomicBool::new(false),
            started: Notify::new(),
        }
    }

    pub(super) fn definition(&self) -> Value {
        json!({"CheckID": self.id, "Name": "start of the command", "TTL": TTL, "Status": self.status().as_str()})
    }

    pub(super) fn status(&self) -> CheckStatus {
        if self.has_started.load(Ordering::Relaxed) { CheckStatus::Passing } else { CheckStatus::Critical }
    }

    /// The command serves callers.
    pub(super) fn set_started(&self) {
        self.has_started.store(true, Ordering::Relaxed);
        self.started.notify_one();
    }

    /// Waits for the next call of [`Self::set_started`].
    pub(super) async fn started(&self) {
        self.started.notified().await;
    }

    /// Reports the status. It names no holder: a heartbeat of this check would count for its long TTL.
    pub(super) async fn report(&self, client: &Client) -> Result<(), Error> {
        if self.is_removed() {
            return Ok(());
        }
        let status = self.status();
        let output = if status == CheckStatus::Passing { "" } else { &self.waits_for };
        client.heartbeat_check(&self.id, status, output).await
    }

    /// Another registration of the instance has removed this check.
    pub(super) fn set_removed(&self) {
        self.is_removed.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Relaxed)
    }
}
