//! Counts answered requests by path and class of status.
//!
//! Each path in the table of routes has its own counters, and all unknown paths share one set. So the number
//! of labels is limited. Counting takes a relaxed atomic addition.

use super::routes::ROUTES;
use crate::serve::api::call::reply::{HttpReply, StatusIsHealth};
use crate::view::Exposition;
use http::StatusCode;
use std::sync::atomic::{AtomicU64, Ordering};

const CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];

/// Counters since the start of the agent.
pub(crate) struct RequestCounts {
    classes: Vec<[AtomicU64; CLASSES.len()]>,
    /// Requests that failed because of an error in the agent, by path.
    failures: Vec<AtomicU64>,
}

impl Default for RequestCounts {
    fn default() -> Self {
        Self {
            classes: (0..=ROUTES.len()).map(|_| Default::default()).collect(),
            failures: (0..=ROUTES.len()).map(|_| Default::default()).collect(),
        }
    }
}

impl RequestCounts {
    /// Counts an answer. `position` is the position of the path in the table of routes; `None` for an unknown
    /// path.
    pub(crate) fn answered(&self, position: Option<usize>, reply: &HttpReply) {
        let status = reply.status();
        let position = position.unwrap_or(ROUTES.len());
        let class = usize::from(status.as_u16() / 100).clamp(1, CLASSES.len()) - 1;
        if let Some(count) = self.classes.get(position).and_then(|classes| classes.get(class)) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        // 501 reports a missing feature, and 503 is a regular answer where the caller asks for health.
        let failed = status.is_server_error()
            && status != StatusCode::NOT_IMPLEMENTED
            && reply.extensions().get::<StatusIsHealth>().is_none();
        if let Some(count) = self.failures.get(position).filter(|_| failed) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Appends all counters that are not 0.
    pub(crate) fn expose(&self, out: &mut Exposition) {
        for (position, classes) in self.classes.iter().enumerate() {
            for (class, count) in CLASSES.iter().zip(classes) {
                let count = count.load(Ordering::Relaxed);
                if count > 0 {
                    let labels = [("endpoint", label(position)), ("code", class)];
                    out.labelled("shoal_api_requests_total", &labels, count);
                }
            }
        }
        for (position, count) in self.failures.iter().enumerate() {
            let count = count.load(Ordering::Relaxed);
            // Always write one series, so that the metric exists before the first failure.
            if count > 0 || position == ROUTES.len() {
                out.labelled("shoal_api_failures_total", &[("endpoint", label(position))], count);
            }
        }
    }
}

fn label(position: usize) -> &'static str {
    ROUTES.get(position).map_or("other", |route| route.path)
}
