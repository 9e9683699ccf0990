//! Tells apart the agents that share a process. Each thread of such an agent knows its host.

use std::cell::Cell;

thread_local! {
    static CURRENT: Cell<Option<GuestHost>> = const { Cell::new(None) };
}

/// One boot of a pretended host.
#[derive(Debug, Clone, Copy)]
pub struct GuestHost {
    pub name: &'static str,
    pub(super) boot_id: &'static str,
    /// Added to the environment of the programs that its agent runs.
    pub(crate) environment: &'static [(String, String)],
}

impl GuestHost {
    /// Leaks its texts, because a boot ID otherwise lasts as long as the process.
    pub fn boot(name: &str, environment: &std::collections::BTreeMap<String, String>) -> Self {
        Self {
            environment: Vec::from_iter(environment.clone()).leak(),
            name: name.to_owned().leak(),
            boot_id: format!("{:x}", super::random::<u64>()).leak(),
        }
    }

    pub(crate) fn current() -> Option<Self> {
        CURRENT.get()
    }

    /// Assigns the calling thread to `host`.
    pub fn enter(host: Option<Self>) {
        CURRENT.set(host);
    }
}
