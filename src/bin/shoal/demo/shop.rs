//! The services of the shop, and the hosts that they run on.

use std::fmt;
use std::time::Duration;

/// Number of hosts, each with an agent.
pub(super) const HOSTS: usize = 5;
/// Interval of the HTTP checks.
pub(super) const CHECK_EVERY: Duration = Duration::from_secs(1);
/// TTL of the workers that send heartbeats.
pub(super) const HEARTBEAT_TTL: Duration = Duration::from_secs(4);
/// Interval of the heartbeats.
pub(super) const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);

/// The services of the shop; each has two instances.
pub(super) const SERVICES: [&str; 7] =
    ["frontend", "cart", "catalog", "payment", "orders", "inventory", "shipping"];

/// All instances with the index of their host. The two instances of a service are on different hosts and on
/// different sides of the suggested partition, so that one of them can always serve.
const INSTANCES: [(&str, &str, u8); 14] = [
    ("frontend-1", "frontend", 0),
    ("cart-1", "cart", 0),
    ("catalog-1", "catalog", 1),
    ("orders-1", "orders", 1),
    ("shipping-1", "shipping", 1),
    ("payment-2", "payment", 2),
    ("inventory-2", "inventory", 2),
    ("frontend-2", "frontend", 3),
    ("payment-1", "payment", 3),
    ("catalog-2", "catalog", 3),
    ("cart-2", "cart", 4),
    ("orders-2", "orders", 4),
    ("inventory-1", "inventory", 4),
    ("shipping-2", "shipping", 4),
];

/// One of the hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DemoHost(u8);

impl DemoHost {
    pub(super) fn all() -> impl DoubleEndedIterator<Item = Self> {
        (0..HOSTS as u8).map(Self)
    }

    pub(super) fn named(name: &str) -> Option<Self> {
        Self::all().find(|host| host.name() == name)
    }

    pub(super) const fn index(self) -> usize {
        self.0 as usize
    }

    pub(super) const fn number(self) -> u8 {
        self.0
    }

    /// Its node's name.
    pub(super) const fn name(self) -> &'static str {
        ["n1", "n2", "n3", "n4", "n5"][self.0 as usize]
    }

    pub(super) fn instances(self) -> impl Iterator<Item = DemoInstance> {
        DemoInstance::all().filter(move |instance| instance.host() == self)
    }

    /// The next host; the first one follows the last.
    pub(super) const fn next(self) -> Self {
        Self((self.0 + 1) % HOSTS as u8)
    }
}

impl fmt::Display for DemoHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// One of the instances.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DemoInstance(u8);

impl DemoInstance {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        (0..INSTANCES.len() as u8).map(Self)
    }

    pub(super) fn named(id: &str) -> Option<Self> {
        Self::all().find(|instance| instance.id() == id)
    }

    pub(super) const fn id(self) -> &'static str {
        INSTANCES[self.0 as usize].0
    }

    pub(super) const fn service(self) -> &'static str {
        INSTANCES[self.0 as usize].1
    }

    pub(super) const fn host(self) -> DemoHost {
        DemoHost(INSTANCES[self.0 as usize].2)
    }

    /// Whether it gets requests only while the other instance of its service is unusable.
    pub(super) fn is_standby(self) -> bool {
        self.id() == "payment-2"
    }

    /// Whether it reports by heartbeats. The others have an HTTP check.
    pub(super) fn sends_heartbeats(self) -> bool {
        self.service() == "shipping"
    }
}

impl fmt::Display for DemoInstance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.id())
    }
}

/// Formats a list as `a, b and c`.
pub(super) fn listed<T: fmt::Display>(items: impl IntoIterator<Item = T>) -> String {
    let mut names: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    let last = names.pop().unwrap_or_default();
    if names.is_empty() { last } else { format!("{} and {last}", names.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_service_survives_the_loss_of_any_host_and_either_side_of_a_partition() {
        for service in SERVICES {
            let hosts: Vec<usize> =
                DemoInstance::all().filter(|i| i.service() == service).map(|i| i.host().index()).collect();
            assert_eq!(hosts.len(), 2, "{service}");
            assert!(hosts[0] < 3 && hosts[1] >= 3, "{service}: {hosts:?}");
        }
        for instance in DemoInstance::all() {
            assert_eq!(DemoInstance::named(instance.id()), Some(instance));
            assert!(instance.id().starts_with(instance.service()));
        }
        assert_eq!(DemoHost::named("n3").map(DemoHost::index), Some(2));
    }

    #[test]
    fn formats_lists_with_commas_and_and() {
        assert_eq!(listed(["a"]), "a");
        assert_eq!(listed(["a", "b", "c"]), "a, b and c");
    }
}
