//! Finds out which program is behind a connection, and which service that program provides.
//!
//! A process provides a service if it has registered that service and no other, or was started by its holder, such as `shoal
//! heartbeat`. An address provides the service of a local instance at that address, as containers and pods do.

use crate::core::callers::CallerIdentity;
use crate::host::os::{ProcessOrigin, process_origin};
use crate::model::Instant;
use crate::view::View;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Processes that are remembered, as callers and as providers.
const PROCESSES_MAX: usize = 1_024;
/// How long a process is not read again. It can send thousands of requests a second.
const KNOWN_FOR: Duration = Duration::from_secs(2);
/// How long a registration counts for a process that is hidden, because its ID may have been reused.
const HIDDEN_PROVIDES_FOR: Duration = Duration::from_secs(300);
/// The addresses of local instances are collected at most this often.
const ADDRESSES_EVERY: Duration = Duration::from_secs(1);
/// Generations between a holder and a process that counts as its service.
const ANCESTORS_MAX: usize = 4;
/// Programs that look services up for the process that started them.
const TOOLS: [&str; 3] = ["curl", "shoal", "wget"];

/// Where a lookup comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallerSource {
    /// The Unix socket. `pid` is missing or 0 for a process in another PID namespace.
    Process {
        uid: u32,
        pid: Option<i32>,
    },
    Address(IpAddr),
    Unknown,
}

/// What is known about a caller, apart from its user and its address.
#[derive(Debug, Default)]
pub(super) struct CallerNames {
    program: String,
    parent: String,
    service: String,
}

impl CallerSource {
    pub(super) fn identity(self, names: Option<&CallerNames>) -> CallerIdentity<&str> {
        let (address, uid) = match self {
            Self::Process { uid, .. } => (None, Some(uid)),
            Self::Address(ip) => (Some(ip.to_canonical()), None),
            Self::Unknown => (None, None),
        };
        let [program, parent, service] = names.map_or([""; 3], |it| [&*it.program, &it.parent, &it.service]);
        CallerIdentity { address, uid, program, parent, service }
    }
}

/// A process that has registered something.
#[derive(Debug)]
struct ProviderProcess {
    /// `None` if it has registered several services, as `shoal containers` does.
    service: Option<String>,
    /// See [`ProcessOrigin::started`].
    started: Option<u64>,
    is_holder: bool,
    seen: Instant,
}

/// A [`ProviderProcess`] in the file. Its watches reconnect after a restart of the agent before its next heartbeat.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SavedProvider {
    pid: i32,
    started: u64,
    service: Option<String>,
    is_holder: bool,
}

/// Caches what is known about callers.
#[derive(Debug, Default)]
pub(super) struct CallerIdentities {
    processes: BTreeMap<i32, (Instant, Arc<CallerNames>)>,
    providers: BTreeMap<i32, ProviderProcess>,
    addresses: BTreeMap<IpAddr, Arc<CallerNames>>,
    /// The index of this node when `addresses` were collected, and the time.
    collected: Option<(u64, Instant)>,
}

impl CallerIdentities {
    pub(super) fn new(saved: Vec<SavedProvider>, now: Instant) -> Self {
        let provider = |SavedProvider { pid, started, service, is_holder }| {
            (pid, ProviderProcess { service, started: Some(started), is_holder, seen: now })
        };
        Self { providers: saved.into_iter().take(PROCESSES_MAX).map(provider).collect(), ..Self::default() }
    }

    /// Hidden processes are omitted, because nothing tells them from a later one with their ID.
    pub(super) fn saved_providers(&self) -> Vec<SavedProvider> {
        let saved = |(pid, it): (&i32, &ProviderProcess)| {
            Some(SavedProvider {
                pid: *pid,
                started: it.started?,
                service: it.service.clone(),
                is_holder: it.is_holder,
            })
        };
        self.providers.iter().filter_map(saved).collect()
    }

    /// Call this before the response is sent, because a command exits as soon as it has that.
    pub(super) fn names(
        &mut self,
        source: CallerSource,
        view: &View,
        now: Instant,
    ) -> Option<Arc<CallerNames>> {
        match source {
            CallerSource::Process { pid, .. } => Some(self.of_process(pid.filter(|pid| *pid > 0)?, now)),
            CallerSource::Address(ip) if !ip.to_canonical().is_loopback() => {
                self.collect_addresses(view, now);
                self.addresses.get(&ip.to_canonical()).cloned()
            }
            CallerSource::Address(_) | CallerSource::Unknown => None,
        }
    }

    /// The process has registered an instance of `service`, or has sent its heartbeat.
    pub(super) fn note_provider(&mut self, pid: i32, service: &str, is_holder: bool, now: Instant) {
        let service = service.to_lowercase();
        let is_same = |known: &ProviderProcess| known.service.as_ref().is_none_or(|known| *known == service);
        if self.providers.get(&pid).is_some_and(|known| is_same(known) && now < known.seen + KNOWN_FOR) {
            return;
        }
        let started = process_origin(pid).map(|origin| origin.started);
        let before = self.providers.remove(&pid).filter(|known| known.is_process(started, now));
        let service = match &before {
            Some(known) => known.service.clone().filter(|known| *known == service),
            None => Some(service),
        };
        if before.as_ref().is_none_or(|known| known.service != service) {
            self.processes.remove(&pid);
        }
        if self.providers.len() >= PROCESSES_MAX {
            // Most are commands that have exited.
            self.providers
                .retain(|pid, known| known.is_process(process_origin(*pid).map(|it| it.started), now));
            while self.providers.len() > PROCESSES_MAX / 2 {
                self.providers.pop_last();
            }
        }
        let is_holder = is_holder || before.is_some_and(|known| known.is_holder);
        self.providers.insert(pid, ProviderProcess { service, started, is_holder, seen: now });
    }

    fn of_process(&mut self, pid: i32, now: Instant) -> Arc<CallerNames> {
        if let Some((_, names)) = self.processes.get(&pid).filter(|(at, _)| now < *at + KNOWN_FOR) {
            return Arc::clone(names);
        }
        let origin = process_origin(pid);
        let service = self.service_of(pid, origin.clone(), now).unwrap_or_default();
        let is_tool = |it: &&ProcessOrigin| {
            TOOLS.contains(&it.name.as_str()) && pid.cast_unsigned() != std::process::id()
        };
        let parent = origin.as_ref().filter(is_tool).and_then(|it| process_origin(it.parent));
        let [program, parent] = [origin, parent].map(|it| it.map(|it| it.name).unwrap_or_default());
        if self.processes.len() >= PROCESSES_MAX {
            self.processes.clear();
        }
        let names = Arc::new(CallerNames { program, parent, service });
        self.processes.insert(pid, (now, Arc::clone(&names)));
        names
    }

    fn service_of(&self, mut pid: i32, mut origin: Option<ProcessOrigin>, now: Instant) -> Option<String> {
        for generation in 0..=ANCESTORS_MAX {
            let started = origin.as_ref().map(|it| it.started);
            let known = self.providers.get(&pid).filter(|it| it.is_process(started, now));
            if let Some(known) = known.filter(|it| generation == 0 || it.is_holder) {
                return known.service.clone();
            }
            pid = origin.filter(|_| self.providers.values().any(|it| it.is_holder))?.parent;
            origin = process_origin(pid);
        }
        None
    }

    fn collect_addresses(&mut self, view: &View, now: Instant) {
        if self.collected.is_some_and(|(_, at)| now < at + ADDRESSES_EVERY) {
            return;
        }
        let Some(node) = view.own_member().and_then(|own| view.node(own.record.name.as_str())) else {
            return;
        };
        if self.collected.replace((node.index, now)).is_some_and(|(index, _)| index == node.index) {
            return;
        }
        let mut services: BTreeMap<IpAddr, &str> = BTreeMap::new();
        for instance in node.instances.values() {
            let record = instance.record.read();
            // Any program of the host can use the node's address.
            if let Some(ip) = record.address.parse().ok().filter(|ip| *ip != node.record.addr.ip()) {
                // A pod with several ports has names such as `web` and `web-metrics`.
                services.entry(ip).and_modify(|name| *name = record.name.min(name)).or_insert(record.name);
            }
        }
        let names = |service: &str| {
            Arc::new(CallerNames { service: service.to_lowercase(), ..CallerNames::default() })
        };
        self.addresses = services.into_iter().map(|(ip, service)| (ip, names(service))).collect();
    }
}

impl ProviderProcess {
    /// Whether this is about the process that has its ID now, which started at this time.
    fn is_process(&self, started: Option<u64>, now: Instant) -> bool {
        self.started == started && (started.is_some() || now < self.seen + HIDDEN_PROVIDES_FOR)
    }
}

/// The name of the program that a process runs.
pub(crate) fn program_name(pid: i32) -> Option<String> {
    Some(process_origin(pid)?.name)
}
