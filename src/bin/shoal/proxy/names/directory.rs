//! Serves the names in the table.
//!
//! Every name has a listener, because a program may have cached its address. But only a name that is *awake* has a forwarder, and is
//! followed at the agent. A query or a caller wakes it. It sleeps again only to make room for others, because a sleeping name has
//! to accept its first caller without knowing whether the service is up.

use super::name::VirtualName;
use super::table::{NameEntry, NameRefusal, NameTable, NameUsage};
use super::{LISTENER_PORT, NameSettings};
use crate::proxy::follower::ServiceFollower;
use crate::proxy::listener::{PortAdmission, ProxyListener};
use crate::proxy::reporter::ProxyIdentity;
use crate::proxy::services::{PreparedService, ProxyServices};
use crate::proxy::store::{SocketKey, SocketSource};
use futures_util::{StreamExt as _, stream};
use shoal::client::Client;
use shoal_types::api::{NAMES_PROXY, ProxyReport, ServedNames};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::TaskTracker;

/// Beyond these numbers, the name that was asked for longest ago sleeps. One that has connections never does.
const AWAKE_MAX: usize = 1_024;
const AWAKE_UNUSED_MAX: usize = 128;
/// How long a query or a first caller waits for the agent. The name's port makes callers wait after that.
const FIRST_LOOKUP_WITHIN: Duration = Duration::from_millis(250);
/// The same for a name that gets an address only if it has a service.
const ADMISSION_WITHIN: Duration = Duration::from_secs(2);
const LOOKUPS_AT_ONCE: usize = 16;
/// The doctor hears of this many names without a service, for this long after their last use.
const MISSING_NAMED_MAX: usize = 32;
const USE_COUNTS_FOR: Duration = Duration::from_hours(1);
/// Long enough for a report to follow.
const USE_IS_NEWS_FOR: Duration = Duration::from_secs(7);
const RESTART_PAUSE: Duration = Duration::from_secs(1);
const COMPLAIN_EVERY: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NameWakefulness {
    Asleep,
    Waking,
    Awake,
}

struct ServedName {
    name: VirtualName,
    /// With the domain.
    label: String,
    address: Ipv4Addr,
    usage: RefCell<NameUsage>,
    state: watch::Sender<NameWakefulness>,
    asked_at: Cell<Instant>,
    /// The last query or waking caller, and whether the service had an instance at its last change.
    used_at: Cell<Option<Instant>>,
    has_service: Cell<bool>,
    /// A follower that has made its first lookup.
    prepared: Cell<Option<ServiceFollower>>,
}

impl ServedName {
    /// Returns when its port is in its first state.
    async fn wake(&self) {
        self.asked_at.set(Instant::now());
        if *self.state.borrow() == NameWakefulness::Asleep {
            self.state.send_replace(NameWakefulness::Waking);
        }
        self.state.subscribe().wait_for(|state| *state != NameWakefulness::Waking).await.ok();
    }

    fn is_awake(&self) -> bool {
        *self.state.borrow() == NameWakefulness::Awake
    }
}

pub(super) struct NameDirectory {
    pub(super) settings: NameSettings,
    pub(super) services: ProxyServices,
    pub(super) sockets: SocketSource,
    client: Client,
    table: Arc<Mutex<NameTable>>,
    served: RefCell<BTreeMap<VirtualName, Rc<ServedName>>>,
    /// One for each name.
    pub(super) tasks: TaskTracker,
    complained_at: Cell<Option<Instant>>,
}

impl NameDirectory {
    pub(super) fn new(
        settings: NameSettings,
        services: ProxyServices,
        sockets: SocketSource,
        client: Client,
    ) -> Self {
        let table = NameTable::new(&settings.directory, settings.range, settings.domain.clone());
        let (table, served, tasks) = (Arc::new(Mutex::new(table)), RefCell::default(), TaskTracker::new());
        Self { settings, services, sockets, client, table, served, tasks, complained_at: Cell::new(None) }
    }

    /// Serves the names that are new in the table or in `hosts`, the text of `/etc/hosts`. Those that were awake in the previous
    /// process wake at once. So do those in use, which then have instances to fall back on if the agent fails.
    pub(super) async fn refresh(self: &Rc<Self>, hosts: String) -> Result<(), NameRefusal> {
        let entries =
            self.with_table(move |table| table.refresh(&hosts).map(|()| table.entries().clone())).await?;
        let new = entries.into_iter().filter(|(name, _)| !self.served.borrow().contains_key(name));
        let prepare = async |(name, entry): (VirtualName, NameEntry)| {
            let inherited = self.services.inherited(&self.settings.domain.qualify(&name));
            let mut follower = None;
            if inherited.as_ref().is_some_and(|service| service.has_instances) {
                follower.insert(self.follower_of(&name, &entry.usage)).insist().await;
            }
            (name, entry, follower, inherited.is_some())
        };
        // No name is taken over before all can be.
        let prepared: Vec<_> =
            stream::iter(new).map(prepare).buffer_unordered(LOOKUPS_AT_ONCE).collect().await;
        let mut waking = Vec::new();
        for (name, entry, follower, was_awake) in prepared {
            let wakes = was_awake || (!entry.usage.is_unused() && waking.len() < AWAKE_MAX);
            let state = if wakes { NameWakefulness::Waking } else { NameWakefulness::Asleep };
            let served = self.serve(name, entry, state);
            served.prepared.set(follower);
            if wakes {
                waking.push(served);
            } else {
                // Its task has not run yet, and reports a failure.
                self.open_listener(&served).ok();
            }
        }
        for served in waking {
            served.wake().await;
        }
        Ok(())
    }

    /// What this proxy's reports say about it.
    pub(super) fn identity(self: &Rc<Self>) -> ProxyIdentity {
        let own = Rc::clone(self);
        ProxyIdentity {
            client: self.client.clone(),
            listen: NAMES_PROXY.to_owned(),
            complete: Box::new(move |report| own.complete(report)),
        }
    }

    fn complete(&self, report: &mut ProxyReport) {
        let served = self.served.borrow();
        let is_in_hosts = |served: &ServedName| served.usage.borrow().is_in_hosts;
        let is_used =
            |served: &ServedName, within| served.used_at.get().is_some_and(|at| at.elapsed() < within);
        let missing = |is_wanted: &dyn Fn(&ServedName) -> bool| {
            let all = served.values().filter(|served| served.is_awake() && !served.has_service.get());
            all.filter(|served| is_wanted(served))
                .take(MISSING_NAMED_MAX)
                .map(|served| served.label.clone())
                .collect()
        };
        report.asked_in_vain = missing(&|served| is_used(served, USE_IS_NEWS_FOR));
        report.names = Some(ServedNames {
            domain: format!("virtual.{}", self.settings.domain),
            name_server: self.settings.range.name_server().to_string(),
            has_hosts_lines: served.values().any(|served| is_in_hosts(served)),
            without_service: missing(&|served| is_in_hosts(served) || is_used(served, USE_COUNTS_FOR)),
        });
    }

    pub(super) fn address_if_awake(&self, name: &VirtualName) -> Option<Ipv4Addr> {
        let served = self.served.borrow();
        let served = served.get(name).filter(|served| served.is_awake())?;
        served.used_at.set(Some(Instant::now()));
        served.asked_at.set(Instant::now());
        Some(served.address)
    }

    /// Gives the name an address if it has none, and wakes it. The log says why it gets none.
    pub(super) async fn resolve(self: &Rc<Self>, name: VirtualName, reads_table: bool) -> Option<Ipv4Addr> {
        let known = self.served.borrow().get(&name).cloned();
        let served = match known {
            Some(served) if !reads_table => served,
            Some(_) | None => {
                let label = self.settings.domain.qualify(&name);
                let entry = self
                    .admit(&name)
                    .await
                    .inspect_err(|why| self.complain(format!("{label} gets no address: {why}")));
                self.serve(name, entry.ok()?, NameWakefulness::Waking)
            }
        };
        served.used_at.set(Some(Instant::now()));
        tokio::select! {
            () = served.wake() => {}
            () = self.services.until_not_serving() => {}
        }
        Some(served.address)
    }

    async fn admit(&self, name: &VirtualName) -> Result<NameEntry, NameRefusal> {
        let refusal = match self.reserve(name, None).await {
            Err(refusal @ NameRefusal::TooManyUnused) => refusal,
            result => return result,
        };
        let mut follower = self.follower_of(name, &NameUsage::default());
        timeout(ADMISSION_WITHIN, follower.start()).await.ok();
        self.reserve(name, Some(follower.found_service().ok_or(refusal)?.to_owned())).await
    }

    async fn reserve(&self, name: &VirtualName, service: Option<String>) -> Result<NameEntry, NameRefusal> {
        let name = name.clone();
        self.with_table(move |table| table.reserve(&name, NameUsage { is_in_hosts: false, service })).await
    }

    /// Runs `work` on a thread that may wait for the disk.
    async fn with_table<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut NameTable) -> T + Send + 'static,
    ) -> T {
        let (mut table, log) = (Arc::clone(&self.table).lock_owned().await, self.services.log.clone());
        let done = tokio::task::spawn_blocking(move || {
            let result = work(&mut table);
            table.notes.drain(..).for_each(|note| log.problem("table", note));
            result
        });
        done.await.expect("changing the table does not panic")
    }

    fn follower_of(&self, name: &VirtualName, usage: &NameUsage) -> ServiceFollower {
        ServiceFollower::of_readings(&self.client, name.readings(usage.service.as_deref()))
    }

    /// Starts the name's task, unless it has one.
    fn serve(self: &Rc<Self>, name: VirtualName, entry: NameEntry, state: NameWakefulness) -> Rc<ServedName> {
        let start = |name: &VirtualName| {
            let served = Rc::new(ServedName {
                name: name.clone(),
                label: self.settings.domain.qualify(name),
                address: entry.address,
                usage: RefCell::default(),
                state: watch::Sender::new(state),
                asked_at: Cell::new(Instant::now()),
                used_at: Cell::new(None),
                has_service: Cell::new(false),
                prepared: Cell::new(None),
            });
            self.tasks.spawn_local(Rc::clone(self).attend(Rc::clone(&served)));
            served
        };
        let served = Rc::clone(self.served.borrow_mut().entry(name).or_insert_with_key(start));
        served.usage.borrow_mut().merge(entry.usage);
        served
    }

    async fn attend(self: Rc<Self>, served: Rc<ServedName>) {
        while self.services.is_serving() {
            // The future is large, and most names never need it.
            let result = match self.sleep_until_needed(&served).await {
                Ok(true) => Box::pin(self.forward(&served)).await,
                result => result.map(drop),
            };
            let has_failed = result.is_err() && self.services.is_serving();
            served.state.send_replace(NameWakefulness::Asleep);
            if let Err(error) = result
                && has_failed
            {
                self.complain(format!("cannot forward {}: {error}", served.label));
                sleep(RESTART_PAUSE).await;
            }
        }
        served.state.send_replace(NameWakefulness::Asleep);
    }

    fn listener_of(&self, served: &ServedName) -> io::Result<ProxyListener> {
        let sockets = self.sockets.get(SocketKey::Tcp((served.address, LISTENER_PORT).into()))?;
        ProxyListener::adopt(sockets, Some(self.settings.range))
    }

    fn open_listener(&self, served: &ServedName) -> io::Result<ProxyListener> {
        let mut listener = self.listener_of(served)?;
        listener.set_state(PortAdmission::Open).map_err(io::Error::other)?;
        Ok(listener)
    }

    /// Returns false if new callers are no longer this process's.
    async fn sleep_until_needed(&self, served: &ServedName) -> io::Result<bool> {
        let (mut state, mut orders) = (served.state.subscribe(), self.services.orders());
        while self.services.is_serving() && *state.borrow_and_update() == NameWakefulness::Asleep {
            // Unlike tokio's listener, a stream can wait for a caller without accepting it.
            let socket =
                tokio::net::TcpStream::from_std(self.open_listener(served)?.duplicate()?.remove(0).into())?;
            tokio::select! {
                _ = socket.readable() => {
                    served.used_at.set(Some(Instant::now()));
                    served.state.send_replace(NameWakefulness::Waking);
                }
                _ = state.changed() => {}
                // Another process may have changed the listener.
                _ = orders.changed() => {}
            }
        }
        Ok(self.services.is_serving())
    }

    async fn forward(self: &Rc<Self>, served: &Rc<ServedName>) -> io::Result<()> {
        served.asked_at.set(Instant::now());
        let follower = match served.prepared.take() {
            Some(follower) => follower,
            None => {
                let mut follower = self.follower_of(&served.name, &served.usage.borrow());
                timeout(FIRST_LOOKUP_WITHIN, follower.start()).await.ok();
                follower
            }
        };
        if !self.services.is_serving() {
            return Ok(());
        }
        self.note_service(served, &follower);
        let service = PreparedService {
            label: served.label.clone(),
            listener: self.listener_of(served)?,
            private_diag: Some(self.sockets.get_one(SocketKey::Diag)?.into()),
            follower,
            log: self.services.log.about(&served.label),
        };
        let forwarding = self.services.start(service, |follower| self.note_service(served, follower))?;
        served.state.send_replace(NameWakefulness::Awake);
        tokio::task::spawn_local(Rc::clone(self).make_room(served.usage.borrow().is_unused()));
        forwarding.await
    }

    /// Saves that the name has a service, so that it never means another one, and no longer counts as unused.
    fn note_service(self: &Rc<Self>, served: &Rc<ServedName>, follower: &ServiceFollower) {
        served.has_service.set(follower.found_service().is_some());
        let Some(service) = follower.found_service().filter(|_| served.usage.borrow().service.is_none())
        else {
            return;
        };
        served.usage.borrow_mut().service = Some(service.to_owned());
        let (own, name, service) = (Rc::clone(self), served.name.clone(), service.to_owned());
        self.services.errands.spawn_local(async move {
            if let Err(why) = own.reserve(&name, Some(service)).await {
                own.complain(why.to_string());
            }
        });
    }

    /// Puts one name to sleep if too many of its sort are awake.
    async fn make_room(self: Rc<Self>, is_unused: bool) {
        let is_rival =
            |other: &&Rc<ServedName>| other.is_awake() && other.usage.borrow().is_unused() == is_unused;
        let mut awake = Vec::from_iter(self.served.borrow().values().filter(is_rival).cloned());
        let excess = awake.len().saturating_sub(if is_unused { AWAKE_UNUSED_MAX } else { AWAKE_MAX });
        if excess == 0 {
            return;
        }
        awake.sort_by_key(|served| served.asked_at.get());
        // The newest ones may be about to get their first callers.
        for served in &awake[..awake.len() / 2] {
            // This also keeps a concurrent call from choosing the same name.
            let is_taken = served.asked_at.replace(Instant::now()) > awake[awake.len() / 2].asked_at.get();
            if !is_taken && self.services.retire_if_idle(&served.label).await {
                return;
            }
        }
    }

    fn complain(&self, line: String) {
        if self.complained_at.get().is_none_or(|at| at.elapsed() >= COMPLAIN_EVERY) {
            self.complained_at.set(Some(Instant::now()));
            self.services.log.problem("names", line);
        }
    }
}
