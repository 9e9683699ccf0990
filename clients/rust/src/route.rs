//! Which socket a client uses, and how long it waits for an agent that has gone away.

use super::Address;
use super::socket::SYSTEM_SOCKET;
use super::trust::Trust;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Shorter than the limit of `KeepAlive::close`, so that it reports a missing agent instead of a timeout.
const OUTAGE_MAX: Duration = Duration::from_millis(1_800);
/// Only these fall back to the system's agent, so that nothing registers in a cluster by accident.
const LOOKUPS: [&str; 4] = ["/v1/health/", "/v1/catalog/service", "/v1/shoal/members", "/v1/shoal/watch"];

#[derive(Debug, Default)]
pub(super) struct AgentRoute {
    /// The first address that has answered.
    answered: OnceLock<Address>,
    outage_ends: Mutex<Option<Instant>>,
}

impl AgentRoute {
    pub(super) fn address(&self, own: &Address, trust: Trust, request_path: &str) -> Address {
        self.choose(
            own,
            Path::new(SYSTEM_SOCKET),
            trust == Trust::Own && LOOKUPS.iter().any(|path| request_path.starts_with(path)),
        )
    }

    fn choose(&self, own: &Address, system: &Path, may_fall_back: bool) -> Address {
        match (self.answered.get(), own) {
            _ if !may_fall_back => own.clone(),
            (Some(answered), _) => answered.clone(),
            // A socket that refuses connections belongs to a crashed agent, whose cluster may differ from the system's.
            (None, Address::Unix(path)) if path.symlink_metadata().is_err() && system.exists() => {
                Address::Unix(system.to_owned())
            }
            (None, _) => own.clone(),
        }
    }

    pub(super) fn note_answer(&self, address: &Address) {
        if self.answered.get_or_init(|| address.clone()) == address {
            *self.outage_ends() = None;
        }
    }

    /// Whether the agent may just be restarting. All calls share one deadline, so a long outage fails fast.
    pub(super) fn may_retry(&self, address: &Address) -> bool {
        let now = Instant::now();
        self.answered.get() == Some(address) && now < *self.outage_ends().get_or_insert(now + OUTAGE_MAX)
    }

    fn outage_ends(&self) -> MutexGuard<'_, Option<Instant>> {
        self.outage_ends.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookups_fall_back_only_until_a_socket_has_answered() {
        let [missing, present, system] =
            ["/no/such/socket", "/dev", "/"].map(|path| Address::Unix(path.into()));
        for (answered, own, may_fall_back, expected) in [
            (None, &missing, true, &system),
            (None, &missing, false, &missing),
            (None, &present, true, &present),
            (Some(&missing), &missing, true, &missing),
            (Some(&system), &present, true, &system),
        ] {
            let route = AgentRoute::default();
            answered.inspect(|address| route.note_answer(address));
            assert_eq!(route.choose(own, Path::new("/"), may_fall_back), *expected);
        }
    }
}
