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
    /// Calls also wait in an outage that the agent has not announced as a restart.
    retries_outages: bool,
    /// All calls share this deadline, so that a long outage fails fast.
    outage_ends: Mutex<Option<Instant>>,
}

impl AgentRoute {
    pub(super) fn new(retries_outages: bool) -> Self {
        Self { retries_outages, ..Self::default() }
    }

    pub(super) fn retries_outages(&self) -> bool {
        self.retries_outages
    }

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

    /// Whether the agent may just be restarting. Otherwise the caller's fallback must not have to wait.
    pub(super) fn may_retry(&self, address: &Address) -> bool {
        if self.answered.get() != Some(address) {
            return false;
        }
        if self.retries_outages {
            let now = Instant::now();
            return now < *self.outage_ends().get_or_insert(now + OUTAGE_MAX);
        }
        let Address::Unix(socket) = address else { return false };
        restarting_for(socket).is_some_and(|time| time < OUTAGE_MAX)
    }

    fn outage_ends(&self) -> MutexGuard<'_, Option<Instant>> {
        self.outage_ends.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An agent writes to its socket's lock file when it stops for a restart.
fn restarting_for(socket: &Path) -> Option<Duration> {
    // `canonicalize` fails while the socket is gone.
    let socket =
        socket.read_link().map_or_else(|_| socket.to_owned(), |target| socket.with_file_name(target));
    let mut lock = socket.into_os_string();
    lock.push(".lock");
    std::fs::metadata(lock).ok().filter(|file| file.len() > 0)?.modified().ok()?.elapsed().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_only_just_after_an_announced_restart() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("agent.sock", dir.path().join("link")).unwrap();
        let lock = std::fs::File::create(dir.path().join("agent.sock.lock")).unwrap();
        let (now, hour) = (std::time::SystemTime::now, Duration::from_secs(3_600));
        for name in ["agent.sock", "link"] {
            let (route, address) = (AgentRoute::default(), Address::Unix(dir.path().join(name)));
            route.note_answer(&address);
            for (length, written, waits) in [
                (1, now(), true),
                (0, now(), false),
                (1, now() - OUTAGE_MAX, false),
                (1, now() + hour, false),
            ] {
                lock.set_len(length).and_then(|()| lock.set_modified(written)).unwrap();
                assert_eq!(route.may_retry(&address), waits, "{name}: {length} bytes at {written:?}");
            }
        }
    }

    #[test]
    fn option_waits_once_in_each_outage() {
        let (route, address) = (AgentRoute::new(true), Address::Unix("/no/such/socket".into()));
        assert!(!route.may_retry(&address));
        for _ in 0..2 {
            route.note_answer(&address);
            assert!(route.may_retry(&address));
            route.outage_ends().iter_mut().for_each(|end| *end -= OUTAGE_MAX);
            assert!(!route.may_retry(&address));
        }
    }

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
