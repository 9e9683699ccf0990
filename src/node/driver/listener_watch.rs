//! Withdraws the local instances whose listener has gone, whatever their checks say.
//!
//! Once a second, the watch reads the kernel's table of listeners, which needs no connection. An instance is *watched* once its
//! port has had a listener, so placeholders and ports behind NAT are left alone. If the listener is missing, or is only on loopback or
//! for the other IP version, the watch connects to the advertised address. It withdraws the instance only if that is refused, because a reading can miss a
//! listener, and because a firewall rule may forward the port.
//!
//! The watched instances are saved, so that a server that does not come back after a reboot is not returned either.

use super::jobs::BackgroundJobs;
use crate::core::Agent;
use crate::host::os::listeners::{ListeningSocket, TcpListeners};
use crate::host::os::{self, connect::connect_unseen};
use crate::model::{
    CheckKind, CheckTarget, Health, InstanceId, Instant, LocalState, PackedService, ServiceRecord,
    is_loopback,
};
use crate::node::host::HostNetwork;
use crate::node::persist::{CacheFile, WatchedListeners};
use crate::view::{Node, View, ViewReader};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

const READ_EVERY: Duration = Duration::from_secs(1);
/// A server that has just gone is probably restarting, so for [`RESTART_TIME`] the table is read this often.
const READ_EVERY_DURING_RESTART: Duration = Duration::from_millis(200);
const RESTART_TIME: Duration = Duration::from_secs(10);
/// The pause between a change of the registrations and a reading. It grows by [`PAUSE_PER_INSTANCE`], because the first reading
/// after a change looks at all instances.
const PAUSE_AFTER_CHANGE: Duration = Duration::from_millis(20);
const PAUSE_PER_INSTANCE: Duration = Duration::from_micros(50);
/// A service's last primary is withdrawn only after this time, so that a quick restart causes no failover.
const LAST_PRIMARY_GRACE: Duration = Duration::from_secs(5);
/// The pause between two connections to an address that has no listener.
const CONFIRM_EVERY: Duration = Duration::from_secs(10);

/// What a connection to an advertised address has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConnectionResult {
    /// Or a refusal would say nothing about the instance.
    Accepted,
    Refused,
    Unknown,
}

/// Where callers connect to an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AdvertisedAddress {
    host: String,
    /// `None` for a name, which is resolved only to confirm a refusal.
    ip: Option<IpAddr>,
    port: u16,
}

impl AdvertisedAddress {
    fn is_served_by(&self, socket: &ListeningSocket) -> bool {
        match self.ip {
            Some(ip) => socket.serves(ip),
            None => is_loopback(&self.host) || !socket.address.ip().is_loopback(),
        }
    }

    /// Whether a `socket` that does not serve this address shows a mistake. One at another address of the host does not, because
    /// a firewall rule may forward the port to it.
    fn is_missed_by(&self, socket: &ListeningSocket) -> bool {
        let ip = socket.address.ip();
        ip.is_unspecified() || (ip.is_loopback() && !is_loopback(&self.host))
    }

    pub(super) async fn try_to_connect(&self, elsewhere: Option<IpAddr>) -> ConnectionResult {
        let Ok(addresses) = crate::host::edge::resolve(&self.host, self.port).await else {
            return ConnectionResult::Unknown;
        };
        let interfaces: BTreeSet<_> = HostNetwork::read().addresses().collect();
        let is_local =
            |address: &SocketAddr| address.ip().is_loopback() || interfaces.contains(&address.ip());
        // Callers may reach another host, a UDP server, or a firewall rule that does not apply to local connections.
        if !addresses.iter().all(is_local)
            || addresses.iter().copied().any(os::has_udp_socket_at)
            || (elsewhere.is_some_and(|ip| ip.is_ipv4() && ip.is_loopback()) && os::routes_to_loopback())
        {
            return ConnectionResult::Accepted;
        }
        let mut result = ConnectionResult::Unknown;
        for address in addresses {
            match connect_unseen(address).await {
                Ok(_) => return ConnectionResult::Accepted,
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
                    result = ConnectionResult::Refused
                }
                Err(_) => {}
            }
        }
        result
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ListenerState {
    /// The port has never had a listener.
    Unseen,
    Listening,
    Missing(MissingListener),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct MissingListener {
    since: Instant,
    /// When to connect next. `None` while a connection is under way.
    confirm_at: Option<Instant>,
    /// A listener of the port that callers cannot reach.
    elsewhere: Option<IpAddr>,
    /// It was there before, so it may be restarting.
    has_listened: bool,
    is_withdrawn: bool,
}

#[derive(Debug)]
struct WatchedInstance {
    address: AdvertisedAddress,
    state: ListenerState,
}

impl WatchedInstance {
    const fn port(&self) -> u16 {
        self.address.port
    }

    fn is_withdrawn(&self) -> bool {
        matches!(self.state, ListenerState::Missing(missing) if missing.is_withdrawn)
    }

    /// Follows a reading of the listeners at its port.
    fn observe(&mut self, listeners: &[ListeningSocket], now: Instant) {
        if listeners.iter().any(|socket| self.address.is_served_by(socket)) {
            self.state = ListenerState::Listening;
            return;
        }
        let elsewhere = listeners
            .iter()
            .find(|socket| self.address.is_missed_by(socket))
            .map(|socket| socket.address.ip());
        self.state = match self.state {
            ListenerState::Unseen if elsewhere.is_none() => return,
            ListenerState::Missing(missing) if missing.elsewhere == elsewhere => return,
            ListenerState::Missing(missing) => {
                ListenerState::Missing(MissingListener { elsewhere, confirm_at: Some(now), ..missing })
            }
            ListenerState::Unseen | ListenerState::Listening => ListenerState::Missing(MissingListener {
                since: now,
                confirm_at: Some(now),
                elsewhere,
                has_listened: self.state == ListenerState::Listening,
                is_withdrawn: false,
            }),
        };
    }

    /// The output of its check, if it is withdrawn.
    fn fault(&self) -> Option<String> {
        let ListenerState::Missing(MissingListener { is_withdrawn: true, elsewhere, .. }) = self.state else {
            return None;
        };
        let (address, port) = (crate::client::Endpoint::join(&self.address.host, self.port()), self.port());
        Some(match elsewhere {
            Some(ip) => format!("port {port} has a listener only on {ip}, so {address} refuses connections"),
            None => {
                format!("the server that listened on port {port} has gone, and {address} refuses connections")
            }
        })
    }
}

/// The listeners of this host's instances.
pub(super) struct ListenerWatch {
    instances: BTreeMap<InstanceId, WatchedInstance>,
    /// Open while there are instances.
    table: Option<TcpListeners>,
    view: ViewReader,
    file: Option<CacheFile<WatchedListeners>>,
    next_reading: Option<Instant>,
    has_new_registrations: bool,
}

impl ListenerWatch {
    /// Continues the watch of an earlier run. Call this before the agent's first datagram, so that no withdrawn instance returns.
    pub(super) fn resume(
        file: Option<CacheFile<WatchedListeners>>,
        has_rebooted: bool,
        view: ViewReader,
        agent: &mut Agent,
        now: Instant,
    ) -> Self {
        let saved = file.as_ref().map(CacheFile::content).unwrap_or_default();
        let mut watch = Self {
            instances: BTreeMap::new(),
            table: None,
            view,
            file,
            next_reading: Some(now),
            has_new_registrations: true,
        };
        watch.follow_registrations(agent, now);
        let node = agent.identity().addr.ip();
        for (id, port, was_withdrawn) in saved.0 {
            if let Some(instance) =
                watch.instances.get_mut(id.as_str()).filter(|instance| instance.port() == port)
            {
                let is_own = instance.address.ip.is_some_and(|ip| ip == node || ip.is_loopback());
                let is_withdrawn = was_withdrawn || (has_rebooted && is_own);
                instance.state = ListenerState::Missing(MissingListener {
                    since: now,
                    confirm_at: Some(now),
                    elsewhere: None,
                    has_listened: true,
                    is_withdrawn,
                });
            }
        }
        watch.read_table(agent, now);
        for (id, instance) in watch.instances.iter().filter(|(_, instance)| instance.is_withdrawn()) {
            agent.report_listener(id, instance.fault(), now);
        }
        // The agent's files may define further instances before the loop starts.
        watch.has_new_registrations = true;
        watch
    }

    pub(super) const fn next_wake(&self) -> Option<Instant> {
        self.next_reading
    }

    /// The registrations, the results of checks or the node's address have changed.
    pub(super) fn note_change(&mut self, now: Instant) {
        let soon = now + PAUSE_AFTER_CHANGE + PAUSE_PER_INSTANCE * self.instances.len() as u32;
        self.next_reading = Some(self.next_reading.map_or(soon, |at| at.min(soon)));
        self.has_new_registrations = true;
    }

    pub(super) fn handle_timeout(&mut self, agent: &mut Agent, jobs: &BackgroundJobs, now: Instant) {
        if self.next_reading.is_none_or(|at| at > now) {
            return;
        }
        let mut has_changed = std::mem::take(&mut self.has_new_registrations);
        if has_changed {
            self.follow_registrations(agent, now);
        }
        has_changed |= self.read_table(agent, now);
        let mut pause = READ_EVERY;
        for (id, instance) in &mut self.instances {
            let ListenerState::Missing(missing) = &mut instance.state else { continue };
            if now.since(missing.since) < RESTART_TIME {
                pause = READ_EVERY_DURING_RESTART;
            }
            if missing.confirm_at.is_some_and(|at| at <= now)
                && jobs.confirm_refusal(id, &instance.address, missing.elsewhere)
            {
                missing.confirm_at = None;
            }
        }
        self.next_reading = self.table.is_some().then_some(now + pause);
        if has_changed {
            self.save();
        }
    }

    /// A connection to the instance's `address` has ended.
    pub(super) fn handle_result(
        &mut self,
        id: &InstanceId,
        address: &AdvertisedAddress,
        result: ConnectionResult,
        agent: &mut Agent,
        now: Instant,
    ) {
        let Some(instance) = self.instances.get(id).filter(|instance| instance.address == *address) else {
            return;
        };
        let ListenerState::Missing(mut missing @ MissingListener { confirm_at: None, .. }) = instance.state
        else {
            return;
        };
        let grace_ends = missing.since + LAST_PRIMARY_GRACE;
        missing.confirm_at = Some(now + CONFIRM_EVERY);
        match result {
            ConnectionResult::Accepted => missing.is_withdrawn = false,
            ConnectionResult::Unknown => {}
            ConnectionResult::Refused if missing.is_withdrawn => {}
            ConnectionResult::Refused
                if missing.has_listened
                    && now < grace_ends
                    && self.is_last_primary(id, agent, &self.view.load()) =>
            {
                missing.confirm_at = Some(grace_ends);
            }
            ConnectionResult::Refused => missing.is_withdrawn = true,
        }
        let instance = self.instances.get_mut(id).expect("it was found above");
        let was_withdrawn = instance.is_withdrawn();
        instance.state = ListenerState::Missing(missing);
        agent.report_listener(id, instance.fault(), now);
        if was_withdrawn != missing.is_withdrawn {
            log_change(id, instance);
            self.note_change(now);
        }
    }

    /// Whether lookups would have to fail over, or return nothing, without this instance.
    fn is_last_primary(&self, id: &InstanceId, agent: &Agent, view: &View) -> bool {
        let Some(own) = agent.local().services.get(id).map(|record| PackedService::new(record)) else {
            return false;
        };
        let is_missing = |id: &str| {
            self.instances.get(id).is_some_and(|instance| matches!(instance.state, ListenerState::Missing(_)))
        };
        let is_here = |node: &Node| node.key == agent.identity().name.key();
        !view.instances_of(own.name()).any(|(node, other)| {
            other.record.priority() <= own.priority()
                && node.instance_health(other) <= Health::Warning
                && !node.is_silent_for(other)
                && if is_here(node) {
                    !is_missing(other.record.id())
                } else {
                    !is_loopback(other.record.read().address) || node.record.addr.ip().is_loopback()
                }
        })
    }

    fn follow_registrations(&mut self, agent: &mut Agent, now: Instant) {
        let (local, node) = (agent.local().clone(), agent.identity().addr.ip());
        let mut earlier = std::mem::take(&mut self.instances);
        for service in local.services.values().filter(|service| can_be_watched(service, &local)) {
            // An address of another host is watched too, because it may float to this one.
            let ip = service.address.parse::<IpAddr>().ok().map(|ip| ip.to_canonical());
            let ip = if service.address.is_empty() { Some(node) } else { ip };
            let host = ip.map_or_else(|| service.address.clone(), |ip| ip.to_string());
            let address = AdvertisedAddress { host, ip, port: service.port };
            let is_same = earlier.get(&service.id).is_some_and(|known| known.address == address);
            let known = if is_same { earlier.remove(&service.id) } else { None };
            let instance = known.unwrap_or(WatchedInstance { address, state: ListenerState::Unseen });
            // The agent drops the check of an instance that was removed, even if it has come back since.
            if instance.is_withdrawn() {
                agent.report_listener(&service.id, instance.fault(), now);
            }
            self.instances.insert(service.id.clone(), instance);
        }
        for (id, _) in earlier.iter().filter(|(_, instance)| instance.is_withdrawn()) {
            agent.report_listener(id, None, now);
        }
        self.table = if self.instances.is_empty() {
            None
        } else {
            self.table.take().or_else(crate::host::edge::tcp_listeners)
        };
    }

    /// Returns whether anything has changed.
    fn read_table(&mut self, agent: &mut Agent, now: Instant) -> bool {
        let Some(mut listeners) = self.table.as_ref().and_then(TcpListeners::read) else { return false };
        listeners.sort_unstable_by_key(|socket| socket.address.port());
        let mut has_changed = false;
        for (id, instance) in &mut self.instances {
            let (before, was_withdrawn, port) = (instance.state, instance.is_withdrawn(), instance.port());
            let from = &listeners[listeners.partition_point(|socket| socket.address.port() < port)..];
            instance.observe(&from[..from.partition_point(|socket| socket.address.port() == port)], now);
            has_changed |= instance.state != before;
            if was_withdrawn && !instance.is_withdrawn() {
                log_change(id, instance);
                agent.report_listener(id, None, now);
            }
        }
        has_changed
    }

    fn save(&self) {
        let Some(file) = &self.file else { return };
        let watched = self.instances.iter().filter(|(_, instance)| instance.state != ListenerState::Unseen);
        file.follow(&WatchedListeners(
            watched
                .map(|(id, instance)| (id.to_string(), instance.port(), instance.is_withdrawn()))
                .collect(),
        ));
    }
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

fn log_change(id: &InstanceId, instance: &WatchedInstance) {
    match instance.fault() {
        Some(fault) => tracing::warn!(%id, "an instance is critical, because {fault}"),
        None => tracing::info!(%id, port = instance.port(), "an instance's port accepts connections"),
    }
}
