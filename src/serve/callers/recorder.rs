//! Writes the lookups of all interfaces into the table.
//!
//! A dotted name such as `v2.web` can mean the service `web` with the tag `v2`, or a service named `v2.web`. If no instance matches,
//! the lookup is recorded under both `web` and `v2.web`.
//!
//! A failover by an xDS client is not recorded with a cluster. `shoal watch --cluster any` is recorded twice: under `any`, and under
//! the cluster that it is streaming from.

use super::coverage::MemberLeave;
use super::identities::{CallerIdentities, CallerSource, SavedProvider};
use super::{ANY_SERVICE, aliases, is_defined, lock};
use crate::core::callers::{
    ANY_CLUSTER, CallerIdentity, CallerKey, CallerTable, LookupInterface, ServiceLookup,
};
use crate::host::edge::task;
use crate::model::Instant;
use crate::node::clock::Clock;
use crate::view::{View, ViewReader};
use nix::unistd::{Uid, User};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// A lookup as its interface sees it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ObservedLookup<'a> {
    pub(crate) service: &'a str,
    /// The linked cluster that was asked for, or `any`. Empty for this one.
    pub(crate) cluster: &'a str,
    pub(crate) interface: LookupInterface,
    pub(crate) source: CallerSource,
}

/// What one proxy says about one service.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProxyUse<'a> {
    pub(super) service: &'a str,
    pub(super) cluster: &'a str,
    pub(super) listen: &'a str,
    pub(super) uid: Option<u32>,
    pub(super) address: Option<IpAddr>,
    pub(super) attempts: u64,
    /// `None` if the proxy does not follow the service now.
    pub(super) has_returned: Option<bool>,
}

impl ProxyUse<'_> {
    fn lookup(&self) -> ServiceLookup<'_> {
        let Self { service, cluster, listen, uid, address, attempts, has_returned } = *self;
        ServiceLookup {
            service,
            cluster,
            interface: LookupInterface::Proxy,
            caller: CallerIdentity { address, uid, program: "shoal-proxy", parent: listen, service: "" },
            is_registered: attempts > 0 || has_returned == Some(true),
            has_returned,
            is_counted: false,
        }
    }
}

/// What a recorder starts with.
#[derive(Debug)]
pub(crate) struct RestoredCallers {
    pub(super) table: CallerTable,
    /// The processes that provided services.
    pub(super) providers: Vec<SavedProvider>,
    pub(super) last_leave: Option<MemberLeave>,
}

impl RestoredCallers {
    pub(crate) fn none(now: Instant) -> Self {
        Self { table: CallerTable::new(now), providers: Vec::new(), last_leave: None }
    }
}

#[derive(Debug)]
struct RecorderState {
    table: Mutex<CallerTable>,
    identities: Mutex<CallerIdentities>,
    restored_leave: Option<MemberLeave>,
    view: ViewReader,
    clock: Clock,
    /// Whether the table has changed since [`CallerRecorder::take_changed`].
    has_changed: AtomicBool,
    /// Wakes the store at the first change, and for each new caller of a registered service.
    changed: Notify,
}

/// Records this host's lookups. Clones share the table.
#[derive(Debug, Clone)]
pub(crate) struct CallerRecorder(Arc<RecorderState>);

/// An open watch. It counts as current until this is dropped.
#[derive(Debug)]
pub(crate) struct WatchRecord {
    recorder: CallerRecorder,
    key: CallerKey,
    ended_ago: Duration,
}

impl CallerRecorder {
    /// `clock` must be the clock of the node's loop, which reads the table.
    pub(crate) fn new(restored: RestoredCallers, view: ViewReader, clock: Clock) -> Self {
        let RestoredCallers { table, providers, last_leave } = restored;
        Self(Arc::new(RecorderState {
            table: Mutex::new(table),
            identities: Mutex::new(CallerIdentities::new(providers, clock.now())),
            restored_leave: last_leave,
            view,
            clock,
            has_changed: AtomicBool::new(false),
            changed: Notify::new(),
        }))
    }

    /// Records a lookup that has got its response. `view` is the local cluster's view.
    pub(crate) fn record(&self, view: &View, lookup: ObservedLookup<'_>, has_returned: bool) {
        self.write(view, lookup, (Some(has_returned), true), CallerTable::record);
    }

    /// Records a lookup that stays open.
    pub(crate) fn open_watch(&self, lookup: ObservedLookup<'_>) -> WatchRecord {
        let key = self.write(&self.0.view.load(), lookup, (None, true), CallerTable::open_watch);
        WatchRecord { recorder: self.clone(), key, ended_ago: Duration::ZERO }
    }

    /// Keeps an earlier lookup current, without counting another one.
    pub(crate) fn keep_current(&self, lookup: ObservedLookup<'_>) -> WatchRecord {
        let key = self.write(&self.0.view.load(), lookup, (None, false), CallerTable::open_watch);
        WatchRecord { recorder: self.clone(), key, ended_ago: Duration::ZERO }
    }

    pub(super) fn record_proxy(&self, usage: &ProxyUse<'_>) {
        self.change_table(usage.uid, |table| table.record_proxy(&usage.lookup(), usage.attempts, self.now()));
    }

    pub(super) fn keep_proxy_current(&self, usage: &ProxyUse<'_>) -> WatchRecord {
        let key = self.change_table(usage.uid, |table| table.open_watch(&usage.lookup(), self.now()));
        WatchRecord { recorder: self.clone(), key, ended_ago: Duration::ZERO }
    }

    /// Records what the alias checks of this host follow now. Call this before the table is read for a survey.
    pub(super) fn record_aliases(&self) {
        for (follower, target) in aliases::dependencies(&self.0.view.load()) {
            let lookup = ServiceLookup {
                service: &target,
                cluster: "",
                interface: LookupInterface::Alias,
                caller: CallerIdentity { service: &follower, ..CallerIdentity::default() },
                is_registered: true,
                has_returned: Some(true),
                is_counted: false,
            };
            self.table().record(&lookup, self.now());
        }
    }

    /// Notes that a process provides a service. A holder provides it through its descendants too.
    pub(crate) fn note_provider(&self, source: CallerSource, service: &str, is_holder: bool) {
        if let CallerSource::Process { pid: Some(pid @ 1..), .. } = source {
            lock(&self.0.identities).note_provider(pid, service, is_holder, self.now());
        }
    }

    fn write<T>(
        &self,
        view: &View,
        lookup: ObservedLookup<'_>,
        (has_returned, is_counted): (Option<bool>, bool),
        write: impl FnOnce(&mut CallerTable, &ServiceLookup<'_>, Instant) -> T,
    ) -> T {
        let (ObservedLookup { service, cluster, interface, source }, now) = (lookup, self.now());
        let is_anonymous = matches!(source, CallerSource::Address(ip) if ip.is_loopback());
        let names = if is_anonymous { None } else { lock(&self.0.identities).names(source, view, now) };
        let caller = source.identity(names.as_deref());
        let is_registered = has_returned == Some(true)
            || service == ANY_SERVICE
            || (["", ANY_CLUSTER].contains(&cluster) && is_defined(view, service));
        let lookup =
            ServiceLookup { service, cluster, interface, caller, is_registered, has_returned, is_counted };
        self.change_table(caller.uid, |table| write(table, &lookup, now))
    }

    /// `uid` is the user whose row changes.
    fn change_table<T>(&self, uid: Option<u32>, change: impl FnOnce(&mut CallerTable) -> T) -> T {
        let mut table = self.table();
        let additions = table.additions();
        let result = change(&mut table);
        let new_user = uid.filter(|uid| !table.knows_user(*uid));
        new_user.into_iter().for_each(|uid| table.set_user(uid, ""));
        let is_new = table.additions() != additions;
        drop(table);
        new_user.into_iter().for_each(|uid| self.find_user(uid));
        self.note_change(is_new);
        result
    }

    /// Users may come from a directory server, so their names are added later.
    fn find_user(&self, uid: u32) {
        let recorder = self.clone();
        task::spawn_blocking(move || {
            if let Ok(Some(user)) = User::from_uid(Uid::from_raw(uid)) {
                recorder.table().set_user(uid, &user.name);
            }
        });
    }

    fn note_change(&self, is_new_caller: bool) {
        if is_new_caller || !self.0.has_changed.load(Ordering::Relaxed) {
            self.0.has_changed.store(true, Ordering::Relaxed);
            self.0.changed.notify_one();
        }
    }

    pub(super) fn saved_providers(&self) -> Vec<SavedProvider> {
        lock(&self.0.identities).saved_providers()
    }

    /// The last leave of another member that an earlier run knew of.
    pub(super) fn restored_leave(&self) -> Option<&MemberLeave> {
        self.0.restored_leave.as_ref()
    }

    pub(super) fn last_leave(&self) -> Option<MemberLeave> {
        MemberLeave::latest(&self.0.view.load(), self.restored_leave())
    }

    pub(super) fn table(&self) -> MutexGuard<'_, CallerTable> {
        lock(&self.0.table)
    }

    pub(super) fn now(&self) -> Instant {
        self.0.clock.now()
    }

    /// Returns at the first change after [`Self::take_changed`], and when a registered service has a new caller.
    pub(super) async fn changed(&self) {
        self.0.changed.notified().await;
    }

    pub(super) fn take_changed(&self) -> bool {
        self.0.has_changed.swap(false, Ordering::Relaxed)
    }
}

impl WatchRecord {
    /// For a caller whose end was noticed only this much later.
    pub(super) fn end(mut self, ago: Duration) {
        self.ended_ago = ago;
    }

    /// Notes whether the watch's last response had an instance.
    pub(crate) fn set_returned(&self, has_returned: bool) {
        self.recorder.table().set_returned(self.key, has_returned);
    }
}

impl Drop for WatchRecord {
    fn drop(&mut self) {
        self.recorder.table().close_watch(self.key, self.recorder.now() - self.ended_ago);
        self.recorder.note_change(false);
    }
}
