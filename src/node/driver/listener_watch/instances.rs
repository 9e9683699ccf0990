//! Decides from readings of the table which instances have lost their listener. It does no I/O.
//!
//! An instance is *watched* once its port has had a listener, so placeholders and ports behind NAT are left alone. If the listener
//! is missing then, or is only on loopback or for the other IP version, a refused connection withdraws the instance.
//!
//! If an instance's checks pass without a listener, a firewall rule probably forwards its port, and a later listener may belong to
//! another program. Such a listener counts only once it has lasted. It cannot be ignored for good, because some servers open their
//! administrative port first. Nor may passing checks overrule the watch, because a TTL check outlasts its server.
//!
//! If that listener goes or returns before it counts, the checks run at once. So the wait costs nothing if a check connects to the server.
//! Heartbeats and scripts can pass while the server is still starting, and after it has died, so they suggest forwarding only once
//! no start could take that long.

use super::refusal::{AdvertisedAddress, ConnectionResult, RefusalOutcome, RefusalTest};
use super::{ListenerVerdict, LocalRegistrations, READ_EVERY};
use crate::host::os::listeners::ListeningSocket;
use crate::model::{
    CheckKind, CheckStatus, CheckTarget, InstanceId, Instant, LocalState, NodeKey, PackedService,
    ServiceRecord,
};
use crate::node::persist::WatchedListeners;
use crate::view::{HostDoubt, View};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// A server that has been gone for less than this is probably restarting.
const RESTART_TIME: Duration = Duration::from_secs(10);
/// A service's last primary is withdrawn only after this time, so that a quick restart causes no failover.
const LAST_PRIMARY_GRACE: Duration = Duration::from_secs(5);
/// The pause between two connections to an address without a listener. They go on after a withdrawal, because the table does not
/// show a new firewall rule, or that the address has moved to another host.
const CONFIRM_EVERY: Duration = Duration::from_secs(10);
/// A listener on a port that may be forwarded counts after this time, or after as long as the checks had passed without one.
const LATE_LISTENER_MIN: Duration = Duration::from_secs(60);
/// Unless a check connects to the server, a listener that appears this soon after the checks began to pass is the server's own.
const START_UP_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ListenerState {
    /// The port has never had a listener.
    Unseen,
    /// The instance's checks have passed without a listener, and none has lasted since.
    MaybeForwarded {
        passed_for: Duration,
        /// The last reading without a listener.
        free_at: Instant,
        late: LateListener,
    },
    Listening,
    Missing(MissingListener),
}

/// The listener of a port that may be forwarded, before it counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LateListener {
    Absent,
    Present,
    /// The checks have not been run for that yet.
    GoneSince(Instant),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RefusalTestState {
    Due,
    Running,
    Done,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct MissingListener {
    since: Instant,
    confirmation: RefusalTestState,
    /// A listener of the port that callers cannot reach.
    elsewhere: Option<IpAddr>,
    /// It was there before, so it may be restarting.
    has_listened: bool,
    is_withdrawn: bool,
}

#[derive(Debug)]
struct WatchedInstance {
    service: Arc<ServiceRecord>,
    address: AdvertisedAddress,
    /// It has checks, and all pass. A warning does not count, because many scripts report a dead server that way.
    is_passing: bool,
    /// One of its checks connects to a server.
    has_network_check: bool,
    state: ListenerState,
}

impl WatchedInstance {
    /// Follows a reading of the listeners at its port.
    fn observe(&mut self, listeners: &[ListeningSocket], now: Instant) {
        let is_served = listeners.iter().any(|socket| self.address.is_served_by(socket));
        let elsewhere = listeners.iter().find(|socket| self.address.is_missed_by(socket));
        let elsewhere = elsewhere.map(|socket| socket.address.ip());
        let is_free = !is_served && elsewhere.is_none();
        self.state = match self.state {
            ListenerState::Unseen if is_free && self.is_passing => ListenerState::MaybeForwarded {
                passed_for: Duration::ZERO,
                free_at: now,
                late: LateListener::Absent,
            },
            ListenerState::Unseen if is_free => return,
            ListenerState::MaybeForwarded { mut passed_for, free_at, late } if is_free => {
                if self.is_passing {
                    passed_for += now.since(free_at).min(READ_EVERY);
                }
                let late = if late == LateListener::Present { LateListener::GoneSince(now) } else { late };
                ListenerState::MaybeForwarded { passed_for, free_at: now, late }
            }
            ListenerState::MaybeForwarded { passed_for, free_at, .. }
                if (self.has_network_check || passed_for >= START_UP_MAX)
                    && now.since(free_at) < passed_for.max(LATE_LISTENER_MIN) =>
            {
                ListenerState::MaybeForwarded { passed_for, free_at, late: LateListener::Present }
            }
            _ if is_served => ListenerState::Listening,
            ListenerState::Missing(missing) if missing.elsewhere == elsewhere => return,
            ListenerState::Missing(missing) => ListenerState::Missing(MissingListener {
                elsewhere,
                confirmation: RefusalTestState::Due,
                ..missing
            }),
            ListenerState::Unseen | ListenerState::MaybeForwarded { .. } | ListenerState::Listening => {
                ListenerState::Missing(MissingListener {
                    since: now,
                    confirmation: RefusalTestState::Due,
                    elsewhere,
                    has_listened: self.state == ListenerState::Listening,
                    is_withdrawn: false,
                })
            }
        };
    }

    /// `None` unless the instance is watched.
    const fn is_withdrawn(&self) -> Option<bool> {
        match self.state {
            ListenerState::Unseen | ListenerState::MaybeForwarded { .. } => None,
            ListenerState::Listening => Some(false),
            ListenerState::Missing(missing) => Some(missing.is_withdrawn),
        }
    }

    /// The output of its check, if it is withdrawn.
    fn fault(&self) -> Option<String> {
        let ListenerState::Missing(MissingListener { is_withdrawn: true, elsewhere, .. }) = self.state else {
            return None;
        };
        let port = self.address.port;
        let address = crate::client::Endpoint::join(&self.address.host, port);
        Some(match elsewhere {
            Some(ip) => format!("port {port} has a listener only on {ip}, so {address} refuses connections"),
            None => {
                format!("the server that listened on port {port} has gone, and {address} refuses connections")
            }
        })
    }

    fn verdict(&self) -> ListenerVerdict {
        ListenerVerdict::Judged { service: Arc::clone(&self.service), fault: self.fault() }
    }

    fn log_change(&self) {
        let id = &self.service.id;
        match self.fault() {
            Some(fault) => {
                tracing::warn!(target: "shoal::node::driver::listener_watch", %id, "an instance is critical, because {fault}");
            }
            None => tracing::info!(
                target: "shoal::node::driver::listener_watch",
                %id, port = self.address.port, "an instance's port accepts connections"
            ),
        }
    }
}

/// The instances of this host that serve TCP.
pub(super) struct WatchedInstances {
    own: NodeKey,
    instances: BTreeMap<InstanceId, WatchedInstance>,
    /// All confirmations are repeated together, so that they share one reading of the host's sockets.
    confirm_at: Instant,
    verdicts: Vec<ListenerVerdict>,
    has_unsaved_changes: bool,
}

impl WatchedInstances {
    pub(super) fn new(own: NodeKey, now: Instant) -> Self {
        let confirm_at = now + CONFIRM_EVERY;
        Self { own, instances: BTreeMap::new(), confirm_at, verdicts: Vec::new(), has_unsaved_changes: false }
    }

    pub(super) fn len(&self) -> usize {
        self.instances.len()
    }

    pub(super) const fn has_unsaved_changes(&self) -> bool {
        self.has_unsaved_changes
    }

    pub(super) fn expects_restart(&self, now: Instant) -> bool {
        self.instances.values().any(|instance| {
            matches!(instance.state, ListenerState::Missing(missing) if now.since(missing.since) < RESTART_TIME)
        })
    }

    /// Continues the watch of an earlier run. Call [`Self::follow`] first.
    pub(super) fn restore(
        &mut self,
        saved: WatchedListeners,
        has_rebooted: bool,
        node_ip: IpAddr,
        now: Instant,
    ) {
        for instance in self.instances.values_mut().filter(|instance| instance.is_passing) {
            instance.state = ListenerState::MaybeForwarded {
                passed_for: START_UP_MAX,
                free_at: now,
                late: LateListener::Absent,
            };
        }
        for (id, port, was_withdrawn) in saved.0 {
            let instance = self.instances.get_mut(id.as_str());
            let Some(instance) = instance.filter(|instance| instance.address.port == port) else { continue };
            let is_own = instance.address.ip.is_some_and(|ip| ip == node_ip || ip.is_loopback());
            instance.state = ListenerState::Missing(MissingListener {
                since: now,
                confirmation: RefusalTestState::Due,
                elsewhere: None,
                has_listened: true,
                is_withdrawn: was_withdrawn || (has_rebooted && is_own),
            });
        }
    }

    /// The verdicts that withdraw an instance.
    pub(super) fn withdrawals(&self) -> impl Iterator<Item = ListenerVerdict> {
        self.instances
            .values()
            .filter(|instance| instance.is_withdrawn() == Some(true))
            .map(WatchedInstance::verdict)
    }

    /// Registering an instance again does not end its watch, because configuration management does that all the time.
    pub(super) fn follow(&mut self, LocalRegistrations { local, node_ip }: &LocalRegistrations) {
        let mut earlier = std::mem::take(&mut self.instances);
        let mut repeated = Vec::new();
        for service in local.services.values().filter(|service| can_be_watched(service, local)) {
            // An address of another host is watched too, because it may float to this one.
            let address = AdvertisedAddress::of(service, *node_ip);
            let is_same = earlier.get(&service.id).is_some_and(|known| known.address == address);
            let known = if is_same { earlier.remove(&service.id) } else { None };
            let instance = WatchedInstance {
                service: Arc::clone(service),
                address,
                is_passing: is_passing(service, local),
                has_network_check: local
                    .checks
                    .of(Some(&service.id))
                    .any(|check| is_network_check(&check.definition.kind)),
                state: known.as_ref().map_or(ListenerState::Unseen, |known| known.state),
            };
            // The agent drops the check of an instance that was removed, even if it has come back since.
            if instance.is_withdrawn() == Some(true)
                && known.is_some_and(|known| !Arc::ptr_eq(&known.service, service))
            {
                repeated.push(instance.verdict());
            }
            self.instances.insert(service.id.clone(), instance);
        }
        let ended = earlier.into_values().filter(|instance| instance.is_withdrawn() == Some(true));
        self.verdicts
            .extend(ended.map(|instance| ListenerVerdict::Judged { service: instance.service, fault: None }));
        self.verdicts.append(&mut repeated);
        self.has_unsaved_changes = true;
    }

    /// Follows a reading of the table, which must be newer than the results of the checks.
    pub(super) fn observe(&mut self, mut listeners: Vec<ListeningSocket>, now: Instant) {
        listeners.sort_unstable_by_key(|socket| socket.address.port());
        for instance in self.instances.values_mut() {
            let (before, port) = (instance.is_withdrawn(), instance.address.port);
            let from = &listeners[listeners.partition_point(|socket| socket.address.port() < port)..];
            let had_none =
                matches!(instance.state, ListenerState::MaybeForwarded { late: LateListener::Absent, .. });
            instance.observe(&from[..from.partition_point(|socket| socket.address.port() == port)], now);
            // The server may be back.
            if had_none
                && matches!(instance.state, ListenerState::MaybeForwarded { late: LateListener::Present, .. })
            {
                self.verdicts.push(ListenerVerdict::Recheck(instance.service.id.clone()));
            }
            self.has_unsaved_changes |= instance.is_withdrawn() != before;
            if before == Some(true) && instance.is_withdrawn() != before {
                instance.log_change();
                self.verdicts.push(instance.verdict());
            }
        }
    }

    /// The connections to make now. Each outcome belongs in [`Self::handle_outcome`].
    pub(super) fn take_due_tests(&mut self, view: &View, now: Instant) -> Vec<RefusalTest> {
        let repeats = now >= self.confirm_at;
        if repeats {
            self.confirm_at = now + CONFIRM_EVERY;
        }
        let (mut tests, mut rechecks, mut best_priorities) = (Vec::new(), Vec::new(), BTreeMap::new());
        let mut has_grace = |service: &Arc<ServiceRecord>, gone_at: Instant| {
            now.since(gone_at) < LAST_PRIMARY_GRACE && {
                let best = best_priorities
                    .entry(service.name.clone())
                    .or_insert_with_key(|name| self.best_other_priority(name.as_str(), view));
                best.is_none_or(|best| best > PackedService::new(service).priority())
            }
        };
        for (id, instance) in &self.instances {
            if let ListenerState::MaybeForwarded { late: LateListener::GoneSince(at), .. } = instance.state
                && !has_grace(&instance.service, at)
            {
                rechecks.push(id.clone());
            }
            let ListenerState::Missing(missing) = instance.state else { continue };
            let is_due = match missing.confirmation {
                RefusalTestState::Due => true,
                RefusalTestState::Running => false,
                RefusalTestState::Done => repeats,
            };
            if !is_due
                || (missing.has_listened
                    && !missing.is_withdrawn
                    && has_grace(&instance.service, missing.since))
            {
                continue;
            }
            tests.push(RefusalTest {
                id: id.clone(),
                address: instance.address.clone(),
                elsewhere: missing.elsewhere,
            });
        }
        for id in rechecks {
            if let Some(ListenerState::MaybeForwarded { late, .. }) =
                self.instances.get_mut(&id).map(|known| &mut known.state)
            {
                *late = LateListener::Absent;
            }
            self.verdicts.push(ListenerVerdict::Recheck(id));
        }
        for test in &tests {
            if let Some(ListenerState::Missing(missing)) =
                self.instances.get_mut(&test.id).map(|known| &mut known.state)
            {
                missing.confirmation = RefusalTestState::Running;
            }
        }
        tests
    }

    /// The priority of what lookups would return without this host's instances that miss their listener.
    fn best_other_priority(&self, service: &str, view: &View) -> Option<u16> {
        let is_missing = |id: &str| {
            self.instances.get(id).is_some_and(|instance| {
                matches!(
                    instance.state,
                    ListenerState::Missing(_)
                        | ListenerState::MaybeForwarded { late: LateListener::GoneSince(_), .. }
                )
            })
        };
        let usable = view.instances_of(service).filter(|(node, other)| {
            let verdict = view.verdict(node, other);
            verdict.is_usable()
                && verdict.doubt != Some(HostDoubt::Silent)
                && !(node.key == self.own && is_missing(other.record.id()))
        });
        usable.map(|(_, other)| other.record.priority()).min()
    }

    pub(super) fn handle_outcome(&mut self, (test, result): &RefusalOutcome) {
        let instance = self.instances.get_mut(&test.id);
        let Some(instance) = instance.filter(|instance| instance.address == test.address) else { return };
        let ListenerState::Missing(missing @ MissingListener { confirmation: RefusalTestState::Running, .. }) =
            &mut instance.state
        else {
            return;
        };
        let was_withdrawn = missing.is_withdrawn;
        missing.confirmation = RefusalTestState::Done;
        missing.is_withdrawn = match result {
            ConnectionResult::Accepted => false,
            ConnectionResult::Refused => true,
            ConnectionResult::Unknown => was_withdrawn,
        };
        let is_withdrawn = missing.is_withdrawn;
        if is_withdrawn != was_withdrawn {
            instance.log_change();
            self.has_unsaved_changes = true;
        }
        // The fault's text may be new.
        if is_withdrawn || was_withdrawn {
            self.verdicts.push(instance.verdict());
        }
    }

    pub(super) fn take_verdicts(&mut self) -> Vec<ListenerVerdict> {
        std::mem::take(&mut self.verdicts)
    }

    /// What to save, unless nothing has changed since the last call.
    pub(super) fn take_unsaved(&mut self) -> Option<WatchedListeners> {
        if !std::mem::take(&mut self.has_unsaved_changes) {
            return None;
        }
        let row = |(id, instance): (&InstanceId, &WatchedInstance)| {
            Some((id.to_string(), instance.address.port, instance.is_withdrawn()?))
        };
        Some(WatchedListeners(self.instances.iter().filter_map(row).collect()))
    }
}

fn is_passing(service: &ServiceRecord, local: &LocalState) -> bool {
    let checks = local.checks.of(Some(&service.id));
    let mut checks = checks.filter(|check| check.definition.kind != CheckKind::Maintenance).peekable();
    checks.peek().is_some() && checks.all(|check| check.status == CheckStatus::Passing)
}

fn is_network_check(kind: &CheckKind) -> bool {
    matches!(kind, CheckKind::ActiveCheck(check) if !matches!(check.target, CheckTarget::Script { .. }))
}

/// Whether the instance serves TCP, and has not asked for patience with its failures.
fn can_be_watched(service: &ServiceRecord, local: &LocalState) -> bool {
    let (mut has_udp_check, mut has_tcp_check) = (false, false);
    for check in local.checks.of(Some(&service.id)) {
        let CheckKind::ActiveCheck(check) = &check.definition.kind else { continue };
        if check.failures_before_critical > 1 {
            return false;
        }
        has_udp_check |= matches!(check.target, CheckTarget::Udp { .. });
        has_tcp_check |= !matches!(check.target, CheckTarget::Udp { .. } | CheckTarget::Script { .. });
    }
    service.port != 0 && !service.excludes_tcp() && (has_tcp_check || !has_udp_check)
}
