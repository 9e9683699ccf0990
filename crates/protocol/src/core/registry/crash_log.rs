//! The local instances that were removed because their process crashed, from which this node's [crash list](crash_list) is written.
//!
//! Each crash sends the whole list to every member, so a new crash first drops the entries of an earlier incident. No timer is
//! needed, because the list matters only when an instance is deleted, and each deletion updates it first.

use crate::model::{CrashCause, InstanceId, Instant};
use crate::wire::crash_list::{self, CrashHash, ELEMENT_BYTES};
use std::collections::VecDeque;
use std::time::Duration;

/// A crash is listed for at least this long, which is enough for a member that has to repair its catalog.
const LISTED_MIN: Duration = Duration::from_secs(300);
/// The latest crashes stay listed at any age, for members that were away for longer.
const KEPT_MIN: usize = 32;
/// While the list says that it has overflowed, a deregistration looks like a crash.
const OVERFLOW_LASTS: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct CrashLog {
    /// The oldest first.
    crashes: VecDeque<(CrashHash, CrashCause, Instant)>,
    /// Until then, a member may still need a crash for which the list had no room.
    overflow_ends: Option<Instant>,
}

impl CrashLog {
    /// Notes that the instance `id` is about to be written or deleted. Returns the new list if it may have changed.
    pub(super) fn update(
        &mut self,
        id: &InstanceId,
        crash: Option<CrashCause>,
        bytes_max: usize,
        now: Instant,
    ) -> Option<Vec<u8>> {
        let (hash, before) = (CrashHash::of(id.as_str()), self.crashes.len());
        self.crashes.retain(|(listed, ..)| *listed != hash);
        let has_overflow_ended = self.overflow_ends.take_if(|end| *end <= now).is_some();
        if let Some(cause) = crash {
            self.crashes.push_back((hash, cause, now));
            self.trim(bytes_max, now);
        } else if self.crashes.len() == before && !has_overflow_ended {
            return None;
        }
        let crashes: Vec<_> = self.crashes.iter().map(|(hash, cause, _)| (*hash, *cause)).collect();
        Some(crash_list::encode(&crashes, self.overflow_ends.is_some(), bytes_max))
    }

    fn trim(&mut self, bytes_max: usize, now: Instant) {
        while let Some(&(.., at)) = self.crashes.front() {
            let is_outdated = self.crashes.len() > KEPT_MIN && now.since(at) >= LISTED_MIN;
            let elements = self.crashes.len() + usize::from(self.overflow_ends.is_some());
            if !is_outdated && elements * ELEMENT_BYTES <= bytes_max {
                return;
            }
            self.crashes.pop_front();
            if now.since(at) < OVERFLOW_LASTS {
                self.overflow_ends = Some(at + OVERFLOW_LASTS);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};
    use std::collections::BTreeMap;

    fn id(number: u32) -> InstanceId {
        InstanceId::new(number.to_string()).unwrap()
    }

    #[test]
    fn crash_list_never_omits_a_recent_crash_and_shrinks_afterwards() {
        for seed in shoal_testkit::seeds(0..100) {
            let mut rng = SmallRng::seed_from_u64(seed);
            let bytes_max = [256, 1_000, 16_384][rng.random_range(0..3)];
            let (mut log, mut list, mut now) = (CrashLog::default(), Vec::new(), Instant::START);
            let mut crashed: BTreeMap<u32, (CrashCause, Instant)> = BTreeMap::new();
            let mut last_crowded = None;
            for _ in 0..600 {
                now += Duration::from_secs(if rng.random_ratio(1, 100) { 100 } else { 0 });
                let number = rng.random_range(0..300);
                let causes = [CrashCause::Status(1), CrashCause::Signal(9), CrashCause::Unknown];
                let crash = causes.get(rng.random_range(0..4)).copied();
                list = log.update(&id(number), crash, bytes_max, now).unwrap_or(list);
                crashed.remove(&number);
                crashed.extend(crash.map(|cause| (number, (cause, now))));
                crashed.retain(|_, (_, at)| now.since(*at) < OVERFLOW_LASTS);
                if crashed.len() * ELEMENT_BYTES >= bytes_max {
                    last_crowded = Some(now);
                }

                assert!(list.len() <= bytes_max, "seed {seed}");
                let cause_of = crash_list::causes(&list);
                for (number, (cause, _)) in &crashed {
                    let read = cause_of(&number.to_string());
                    let is_shortened = bytes_max < 16_384 && read == Some(CrashCause::Unknown);
                    assert!(read == Some(*cause) || is_shortened, "seed {seed}: {number} is {read:?}");
                }
                if crash.is_none() && last_crowded.is_none_or(|at| now.since(at) >= OVERFLOW_LASTS) {
                    assert_eq!(crash_list::cause_of(&list, &number.to_string()), None, "seed {seed}");
                }
            }
            let list = log.update(&id(0), Some(CrashCause::Signal(9)), bytes_max, now + LISTED_MIN).unwrap();
            assert!(list.len() <= 2 * KEPT_MIN * ELEMENT_BYTES, "seed {seed}");
        }
    }
}
