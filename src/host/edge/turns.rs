//! Bounds the threads of calls that can hang and cannot be cancelled, such as resolving a name.
//!
//! Calls about the same subject take turns. A subject that hangs therefore occupies one thread, and delays no other subject.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};

/// Tokio has 512 threads for blocking calls, and the agent needs some for other work.
pub(crate) const SUBJECTS_MAX: usize = 128;

/// `T` is what a call can leave for the calls that have waited for it.
#[derive(Debug, Clone)]
pub(crate) struct CallTurns<T> {
    subjects: Arc<Mutex<BTreeMap<String, std::sync::Weak<tokio::sync::Mutex<T>>>>>,
    threads: Arc<Semaphore>,
}

/// Move this into the thread, because the call may outlast its caller.
pub(crate) struct CallTurn<T> {
    pub(crate) shared: OwnedMutexGuard<T>,
    _thread: OwnedSemaphorePermit,
}

impl<T> Default for CallTurns<T> {
    fn default() -> Self {
        Self { subjects: Arc::default(), threads: Arc::new(Semaphore::new(SUBJECTS_MAX)) }
    }
}

impl<T: Default> CallTurns<T> {
    pub(crate) async fn acquire(&self, subject: &str) -> CallTurn<T> {
        let queue = {
            let mut subjects = self.subjects.lock().unwrap_or_else(PoisonError::into_inner);
            subjects.retain(|_, queue| queue.strong_count() > 0);
            let entry = subjects.entry(subject.to_owned()).or_default();
            let queue = entry.upgrade().unwrap_or_default();
            *entry = Arc::downgrade(&queue);
            queue
        };
        let shared = queue.lock_owned().await;
        let thread = Arc::clone(&self.threads).acquire_owned().await.expect("it is never closed");
        CallTurn { shared, _thread: thread }
    }
}
