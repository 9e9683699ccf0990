//! Caches the index for reverse lookups (names by address).
//!
//! The index is built from a complete view. This takes microseconds in a small cluster, and a good part of a
//! second with a million instances. Therefore it is built on demand, on a blocking thread, by one task at a
//! time, and not again before [`REST`] times its build time has passed.

use crate::host::edge::task;
use crate::node::clock;
use crate::serve::dns::Reverse;
use crate::view::View;
use std::sync::Arc;
use tokio::sync::Mutex;

/// Building the index uses at most one part in `REST` of a thread's time.
const REST: u64 = 10;

#[derive(Debug, Default)]
struct Made {
    names: Arc<Reverse>,
    /// The earliest time for the next build, in milliseconds since 1970.
    next_at: u64,
}

/// The latest index.
#[derive(Debug, Default)]
pub(super) struct Names(Mutex<Option<Made>>);

impl Names {
    /// Returns the index of `view`, or the previous one if it is too early to build it again.
    pub(super) async fn of(&self, view: Arc<View>) -> Arc<Reverse> {
        let mut made = self.0.lock().await;
        let start = clock::unix_millis();
        if let Some(made) = &*made
            && (made.names.is_of(&view) || (start < made.next_at && made.next_at - start < 60_000))
        {
            return Arc::clone(&made.names);
        }
        let job = task::spawn_blocking(move || Reverse::new(&view));
        let names = Arc::new(job.await.unwrap_or_default());
        let end = clock::unix_millis();
        let next_at = end + end.saturating_sub(start) * REST;
        *made = Some(Made { names: Arc::clone(&names), next_at });
        names
    }
}
