//! Shares the process's limit of open files among its services.
//!
//! Callers beyond the limit wait in the listener's queue, so that an accepted one can reach a server. If services share the limit,
//! each may take only three quarters of what the others have left. So one that leaks connections cannot starve the rest.

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Descriptors for the agent, name servers, tests and further attempts.
const RESERVED_FILES: u64 = 32;
/// The same for a proxy of names, which also has listeners and forwarders for them. It is at most a quarter of the limit.
const RESERVED_FILES_FOR_NAMES: u64 = 32_768;
const FILES_MAX: u64 = 1 << 20;

/// One service's view of the limit.
#[derive(Debug)]
pub(super) struct ConnectionBudget {
    connections_max: usize,
    /// The connections of all services. `None` if there is only one service.
    total: Option<Arc<AtomicUsize>>,
    /// This service's part of the total.
    own: usize,
}

impl ConnectionBudget {
    /// Raises the limit of open files.
    pub(super) fn new(is_shared: bool) -> io::Result<Self> {
        let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
        let wanted = hard.min(FILES_MAX);
        let is_raised = soft < wanted && setrlimit(Resource::RLIMIT_NOFILE, wanted, hard).is_ok();
        let files = if is_raised { wanted } else { soft.min(FILES_MAX) };
        let reserved = if is_shared { RESERVED_FILES_FOR_NAMES.min(files / 4) } else { RESERVED_FILES };
        let connections_max = (files.saturating_sub(reserved) / 2).max(1) as usize;
        Ok(Self { connections_max, total: is_shared.then(Arc::default), own: 0 })
    }

    pub(super) fn for_another_service(&self) -> Self {
        Self { connections_max: self.connections_max, total: self.total.clone(), own: 0 }
    }

    /// Whether a service with this many connections may accept another.
    pub(super) fn has_room(&self, open: usize) -> bool {
        match &self.total {
            Some(total) => {
                open + open / 3 + (total.load(Ordering::Relaxed) - self.own) < self.connections_max
            }
            None => open < self.connections_max,
        }
    }

    /// Tells the other services how many connections this one has.
    pub(super) fn publish(&mut self, open: usize) {
        if let Some(total) = &self.total
            && open != self.own
        {
            total.fetch_add(open.wrapping_sub(self.own), Ordering::Relaxed);
            self.own = open;
        }
    }
}

impl Drop for ConnectionBudget {
    fn drop(&mut self) {
        self.publish(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_takes_most_of_what_the_others_have_left_and_returns_it() {
        let all = ConnectionBudget { connections_max: 1_000, total: Some(Arc::default()), own: 0 };
        let fill = || {
            let mut budget = all.for_another_service();
            budget.publish((0..).find(|open| !budget.has_room(*open)).unwrap());
            budget
        };

        let services = [fill(), fill(), fill()];
        assert_eq!(services.each_ref().map(|budget| budget.own), [750, 188, 47]);

        drop(services);
        assert_eq!(fill().own, 750);
    }
}
