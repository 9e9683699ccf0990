//! Keeps work on many instances off the threads that serve lookups.
//!
//! Such work waits for a lane, and another thread takes over the runtime's tasks while it runs. There is one lane for each order
//! of size. So a request waits only for others that are about as large, and memory is needed for only a few at a time.

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Mutex, MutexGuard};

/// Work on at most this many instances takes about a millisecond, and runs in place.
pub(crate) const IN_PLACE_MAX: usize = 256;

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct WorkLanes([Mutex<()>; 4]);

impl WorkLanes {
    /// Runs `work`, which reads this many `instances`.
    pub(crate) async fn run<T>(&self, instances: usize, work: impl FnOnce() -> T) -> T {
        if instances <= IN_PLACE_MAX {
            return work();
        }
        let _turn = self.turn(instances).await;
        step_aside(work)
    }

    /// For work that can use earlier results. It gets a budget of instances, and returns `None` if it needs more.
    pub(crate) async fn update<T>(&self, instances: usize, mut work: impl FnMut(usize) -> Option<T>) -> T {
        if let Some(result) = work(IN_PLACE_MAX) {
            return result;
        }
        let _turn = self.turn(instances).await;
        // The request that had the lane may have done most of it.
        work(IN_PLACE_MAX).or_else(|| step_aside(|| work(usize::MAX))).expect("no work exceeds that budget")
    }

    async fn turn(&self, instances: usize) -> MutexGuard<'_, ()> {
        let order = (instances / IN_PLACE_MAX).max(1).ilog(4) as usize;
        self.0[order.min(self.0.len() - 1)].lock().await
    }
}

fn step_aside<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, mpsc};
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn large_work_delays_neither_the_runtime_nor_smaller_work() {
        let lanes = Arc::new(WorkLanes::default());
        let (done, awaited) = mpsc::channel();
        let large = tokio::spawn(async move {
            let same = Arc::clone(&lanes);
            let work = move || {
                tokio::spawn(async move { same.run(1_000, || done.send(())).await });
                awaited.recv_timeout(Duration::from_secs(30))
            };
            lanes.run(20_000, work).await
        });
        assert_eq!(large.await.unwrap(), Ok(()));
    }
}
