//! Caches what was read from files that the host can change, such as certificates.
//!
//! One read runs at a time. If it fails or the disk hangs, callers get the previous value.

use crate::host::edge::task;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long a read may take before callers go on with the previous value.
const READ_MAX: Duration = Duration::from_millis(500);

static EXPIRIES: AtomicU64 = AtomicU64::new(0);

/// Has all files read again at their next use.
pub(crate) fn expire_cached_files() {
    EXPIRIES.fetch_add(1, Ordering::Relaxed);
}

#[derive(Clone)]
pub(crate) struct CachedFiles<T> {
    /// Returns `None` if it fails, or if nothing has changed.
    read: Arc<tokio::sync::Mutex<dyn FnMut() -> Option<T> + Send>>,
    last: Arc<Mutex<LastFileRead<T>>>,
}

struct LastFileRead<T> {
    value: Option<T>,
    began: Instant,
    expiries: u64,
    /// When the next read began, if it is running.
    next_began: Option<Instant>,
}

impl<T: Clone + Send + 'static> CachedFiles<T> {
    pub(crate) fn new(value: Option<T>, read: impl FnMut() -> Option<T> + Send + 'static) -> Self {
        let last = LastFileRead {
            value,
            began: Instant::now(),
            expiries: EXPIRIES.load(Ordering::Relaxed),
            next_began: None,
        };
        Self { read: Arc::new(tokio::sync::Mutex::new(read)), last: Arc::new(Mutex::new(last)) }
    }

    /// Reads the files unless that was done within `max_age`. Returns `None` if no read has ever succeeded.
    pub(crate) async fn get(&self, max_age: Duration) -> Option<T> {
        let now = Instant::now();
        let is_fresh = || {
            let last = self.last();
            let is_recent = last.began > now || now - last.began < max_age;
            last.value.is_some() && is_recent && last.expiries == EXPIRIES.load(Ordering::Relaxed)
        };
        let refresh = async {
            let mut read = Arc::clone(&self.read).lock_owned().await;
            if is_fresh() {
                return;
            }
            let (files, began, expiries) = (self.clone(), Instant::now(), EXPIRIES.load(Ordering::Relaxed));
            self.last().next_began = Some(began);
            let store = move || {
                let value = read();
                let last = &mut *files.last();
                *last =
                    LastFileRead { value: value.or(last.value.take()), began, expiries, next_began: None };
            };
            task::spawn_blocking(store).await.ok();
        };
        if self.last().value.is_none() {
            refresh.await;
        } else if !is_fresh() {
            let began = self.last().next_began.unwrap_or(now);
            timeout_at(began + READ_MAX, refresh).await.ok();
        }
        self.last().value.clone()
    }

    fn last(&self) -> MutexGuard<'_, LastFileRead<T>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> fmt::Debug for CachedFiles<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CachedFiles").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn previous_value_outlasts_reads_that_fail_or_hang() {
        let (disk, reads) = std::sync::mpsc::channel();
        let files = CachedFiles::new(None, move || reads.recv().ok()?);
        for (read, expected) in [(None, None), (Some(1), Some(1)), (None, Some(1))] {
            disk.send(read).unwrap();
            assert_eq!(files.get(Duration::ZERO).await, expected);
        }

        for _ in 0..100 {
            assert_eq!(files.get(Duration::ZERO).await, Some(1));
        }

        disk.send(Some(2)).unwrap();
        drop(files.read.lock().await);
        assert_eq!(files.get(Duration::MAX).await, Some(2));
    }
}
