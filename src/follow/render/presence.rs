//! Tells the agent which services the templates depend on, so that they count as current callers.
//!
//! A template looks a service up only when that has changed, which may be never.
//! So the renderer repeats the blocking request `PUT /v1/shoal/callers/template`. It also sends
//! `X-Shoal-Purpose: template` with its lookups, so that the agent attributes them to a template.

use super::table::ANY_CLUSTER;
use crate::client::{Client, Error, LookupPurpose};
use crate::host::edge::task;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

/// The least time between two requests, and the time if the agent does not record callers.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_IF_REFUSED: Duration = Duration::from_secs(60);

/// Keeps a request open that names the services, until this is dropped.
#[derive(Default)]
pub(super) struct TemplatePresence {
    services: Vec<String>,
    _request: Option<AbortOnDropHandle<()>>,
}

impl TemplatePresence {
    pub(super) fn set(&mut self, services: Vec<String>, client: &Client, fails_over: bool) {
        if services == self.services {
            return;
        }
        let client = client.with_purpose(LookupPurpose::Template);
        let client = if fails_over { client.in_cluster(ANY_CLUSTER) } else { client };
        let request = (!services.is_empty())
            .then(|| tokio::spawn(task::inherit(keep_current(client, services.clone()))));
        *self = Self { services, _request: request.map(AbortOnDropHandle::new) };
    }
}

/// Errors are not reported: the files do not depend on this, and their own lookups report an outage.
async fn keep_current(client: Client, services: Vec<String>) {
    loop {
        let began = Instant::now();
        let is_refused =
            matches!(client.keep_template_current(&services).await, Err(Error::Api { status: 400..429, .. }));
        sleep_until(began + if is_refused { PAUSE_IF_REFUSED } else { PAUSE }).await;
    }
}
