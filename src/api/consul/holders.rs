//! Tracks which clients of earlier releases send heartbeats for an instance of this host. Later ones use `claims`.
//!
//! When a program is replaced, the old process often ends after the new one has started. Each of them runs
//! under a command that deregisters the instance when the program ends. So these commands send a random
//! number with each heartbeat, which identifies them as holders of the instance. Only the last holder
//! deregisters it. The holders are kept in memory. After a restart of the agent, the next heartbeats restore
//! them.
//!
//! A command learns only later that another one has registered the instance with another port, and its heartbeats can
//! arrive in any order with that registration. So a holder names its port, and counts only while the instance has it.

use crate::model::{CheckDefinition, CheckKind, InstanceId};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of holders per instance. Beyond that, the holder whose heartbeat expires first is removed.
const HOLDERS_MAX: usize = 16;

/// A command that keeps an instance alive.
#[derive(Debug, Clone, Copy)]
pub(crate) struct InstanceHolder {
    pub(crate) number: u64,
    /// The port at which it serves. Without one it holds the instance at any port.
    pub(crate) port: Option<u16>,
}

/// The last heartbeat of a holder.
#[derive(Debug)]
struct LastHeartbeat {
    until: Instant,
    port: Option<u16>,
}

impl LastHeartbeat {
    /// Whether it counts for an instance that has this port.
    fn counts(&self, port: Option<u16>) -> bool {
        self.until > Instant::now() && (self.port.is_none() || self.port == port)
    }
}

/// The holders of all instances.
#[derive(Debug, Default)]
pub(crate) struct Holders(Mutex<BTreeMap<InstanceId, BTreeMap<u64, LastHeartbeat>>>);

impl Holders {
    /// Records a heartbeat. It counts for the holder until the TTL of the check is over.
    pub(crate) fn record_heartbeat(&self, holder: InstanceHolder, check: &CheckDefinition) {
        let (CheckKind::Ttl { ttl }, Some(instance)) = (&check.kind, &check.service_id) else { return };
        let now = Instant::now();
        // A holder without a heartbeat for a day has ended without deregistering.
        let until = now + (*ttl).min(Duration::from_secs(24 * 3_600));
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len().is_power_of_two() {
            all.retain(|_, of| of.values().any(|last| last.until > now));
        }
        let of = all.entry(instance.clone()).or_default();
        of.insert(holder.number, LastHeartbeat { until, port: holder.port });
        if of.len() > HOLDERS_MAX
            && let Some(silent) = of.iter().min_by_key(|(_, last)| last.until).map(|(holder, _)| *holder)
        {
            of.remove(&silent);
        }
    }

    /// Whether the instance, which has `port`, has other holders.
    pub(crate) fn has_others(
        &self,
        instance: &InstanceId,
        port: Option<u16>,
        holder: InstanceHolder,
    ) -> bool {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(instance)
            .is_some_and(|of| of.iter().any(|(other, last)| *other != holder.number && last.counts(port)))
    }

    /// Forgets the holders of an instance that another command takes over.
    pub(crate) fn forget(&self, instance: &InstanceId) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(instance);
    }

    /// Removes a holder that has ended. Returns whether the instance, which has `port`, has others.
    pub(crate) fn leave(&self, instance: &InstanceId, port: Option<u16>, holder: InstanceHolder) -> bool {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(of) = all.get_mut(instance) else { return false };
        of.remove(&holder.number);
        of.retain(|_, last| last.counts(port));
        let others = !of.is_empty();
        if !others {
            all.remove(instance);
        }
        others
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::CheckId;

    const fn at_any_port(number: u64) -> InstanceHolder {
        InstanceHolder { number, port: None }
    }

    fn check(instance: usize) -> CheckDefinition {
        CheckDefinition::new(
            CheckId::new("beat").expect("valid"),
            Some(InstanceId::new(format!("web-{instance}")).expect("valid")),
            CheckKind::Ttl { ttl: Duration::from_secs(10) },
        )
    }

    #[tokio::test(start_paused = true)]
    async fn last_holder_sees_no_others() {
        let holders = Holders::default();
        let web = check(0).service_id.expect("is given");
        assert!(!holders.leave(&web, Some(80), at_any_port(1)), "there is no other holder");
        holders.record_heartbeat(at_any_port(1), &check(0));
        holders.record_heartbeat(at_any_port(2), &check(0));
        assert!(holders.leave(&web, Some(80), at_any_port(1)));
        assert!(!holders.leave(&web, Some(80), at_any_port(2)));
        // A killed holder counts until its last heartbeat expires.
        holders.record_heartbeat(at_any_port(1), &check(0));
        holders.forget(&web);
        holders.record_heartbeat(at_any_port(2), &check(0));
        assert!(!holders.leave(&web, Some(80), at_any_port(2)), "the other one no longer counts");
        holders.record_heartbeat(at_any_port(1), &check(0));
        tokio::time::advance(Duration::from_secs(5)).await;
        holders.record_heartbeat(at_any_port(2), &check(0));
        tokio::time::advance(Duration::from_secs(6)).await;
        assert!(!holders.leave(&web, Some(80), at_any_port(2)));
    }

    #[tokio::test(start_paused = true)]
    async fn limits_the_number_of_holders_and_drops_expired_ones() {
        let holders = Holders::default();
        for holder in 0..100 {
            holders.record_heartbeat(at_any_port(holder), &check(0));
        }
        assert_eq!(
            holders.0.lock().expect("not poisoned").values().map(BTreeMap::len).sum::<usize>(),
            HOLDERS_MAX
        );
        for instance in 0..64 {
            holders.record_heartbeat(at_any_port(1), &check(instance));
        }
        tokio::time::advance(Duration::from_secs(11)).await;
        holders.record_heartbeat(at_any_port(1), &check(100));
        assert_eq!(holders.0.lock().expect("not poisoned").len(), 1);
    }
}
