//! The proxies of this host, as their reports describe them.
//!
//! A *proxy* is what one user runs at one address. It has a *run* for each start, and a run has a process for each reload. A run is
//! *silent* if none of its processes reports that it serves, unless it was stopped, or a later run has taken its place. Silence is
//! counted in reviews rather than seconds, because an agent that was paused has heard nobody.

use super::metrics::ProxyMetrics;
use super::processes::{ReportedProcess, ReportedService, USERS_MAX, apply_limits, rows_of, total_of};
use crate::core::callers::{ConnectionRow, ConnectionRows, ServiceHash};
use crate::serve::callers::identities::CallerSource;
use crate::serve::callers::recorder::{CallerRecorder, ProxyUse, WatchRecord};
use crate::view::Exposition;
use nix::sys::signal::kill;
use nix::unistd::Pid;
use shoal_types::api::{
    ConnectionCounts, LocalProxy, NAMES_PROXY, ProxyPhase, ProxyReport, ProxyServiceReport,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

pub(super) const REVIEW_EVERY: Duration = Duration::from_secs(4);
/// That is after 16 to 20 s. An idle proxy reports every 8 s.
pub(super) const SILENT_FROM_REVIEWS: u32 = 5;
/// After an hour, a process is forgotten with its counts and its silence.
pub(super) const FORGOTTEN_FROM_REVIEWS: u32 = 900;
/// What one user may have, and all together: processes, and rows of services and instances.
pub(super) const USER_LIMITS: (usize, usize) = (1_024, 32_768);
const HOST_LIMITS: (usize, usize) = (4_096, 131_072);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ReportRefusal {
    #[error("listen is {0:?}: expected names, or an address with a port")]
    InvalidAddress(String),
    #[error("this agent has no earlier report of that process: expected is_first")]
    UnknownProcess,
    #[error("too many proxies, services or instances are reported on this host")]
    Full,
}

/// A user on the socket, or an address over TCP. Nobody can change another's records.
type ProxyOwner = (Option<u32>, Option<IpAddr>);

#[derive(Debug, Default)]
struct ReportedProxy {
    /// By run and process.
    processes: BTreeMap<(u64, u32), ReportedProcess>,
    /// They keep its rows in the callers' table current, by service and cluster.
    watches: BTreeMap<(ServiceHash, String), WatchRecord>,
}

impl ReportedProxy {
    /// The process that has served last in each run that has neither stopped nor been replaced, with whether it is silent.
    fn runs(&self) -> Vec<(u64, &ReportedProcess, bool)> {
        let mut runs = Vec::new();
        for processes in Vec::from_iter(&self.processes).chunk_by(|(a, _), (b, _)| a.0 == b.0) {
            let run = processes[0].0.0;
            let all = || processes.iter().map(|(_, process)| *process);
            let serving = all()
                .filter(|process| process.phase == ProxyPhase::Serving)
                .max_by_key(|process| process.served);
            let Some(newest) = serving.or_else(|| all().max_by_key(|process| process.served)) else {
                continue;
            };
            let is_silent = newest.missed_reviews >= SILENT_FROM_REVIEWS;
            // Two that have run at the same time are in different networks, as the sidecars of pods are.
            let is_replaced =
                self.processes.iter().any(|(key, other)| key.0 != run && other.began > newest.served);
            if !is_replaced && all().all(|process| process.phase != ProxyPhase::Stopped) {
                runs.push((run, newest, is_silent));
            }
        }
        runs
    }

    /// Each process, with whether its open connections count, and whether it is silent.
    fn with_liveness(&self) -> Vec<(&ReportedProcess, bool, bool)> {
        let runs = self.runs();
        let judge = |(&(run, _), process)| {
            let process: &ReportedProcess = process;
            let newest = runs.iter().find(|(own, ..)| *own == run);
            let is_silent =
                newest.is_some_and(|(_, newest, is_silent)| *is_silent && std::ptr::eq(*newest, process));
            let is_live = matches!(process.phase, ProxyPhase::Serving | ProxyPhase::Retired)
                && process.missed_reviews < SILENT_FROM_REVIEWS
                && newest.is_some();
            (process, is_live, is_silent)
        };
        self.processes.iter().map(judge).collect()
    }
}

#[derive(Debug)]
pub(in crate::serve::callers) struct ProxyRecords {
    /// By owner and address.
    proxies: BTreeMap<(ProxyOwner, String), ReportedProxy>,
    /// Numbers the reports.
    reports: u64,
    metrics: ProxyMetrics,
    recorder: Option<CallerRecorder>,
}

impl ProxyRecords {
    pub(super) fn new(recorder: Option<CallerRecorder>) -> Self {
        Self { proxies: BTreeMap::new(), reports: 0, metrics: ProxyMetrics::default(), recorder }
    }

    pub(super) fn handle_report(
        &mut self,
        source: CallerSource,
        mut report: ProxyReport,
        unix_ms: u64,
    ) -> Result<(), ReportRefusal> {
        let listen = match report.listen.parse::<SocketAddr>() {
            Ok(address) => address.to_string(),
            Err(_) if report.listen == NAMES_PROXY => NAMES_PROXY.to_owned(),
            Err(_) => return Err(ReportRefusal::InvalidAddress(report.listen.chars().take(64).collect())),
        };
        apply_limits(&mut report);
        let (owner, pid) = match source {
            CallerSource::Process { uid, pid } => ((Some(uid), None), pid.filter(|pid| *pid > 0)),
            CallerSource::Address(ip) => ((None, Some(ip.to_canonical())), None),
            CallerSource::Unknown => ((None, None), None),
        };
        let (key, id) = ((owner, listen), (report.run, report.process));
        let known = self.proxies.get(&key).and_then(|proxy| proxy.processes.get(&id));
        if known.is_none() && !report.is_first {
            return Err(ReportRefusal::UnknownProcess);
        }
        if let Some(known) = known.filter(|_| !report.is_first) {
            report.services.retain(|service| !known.has_later_counts(service));
        }
        let old_rows = |service: &ProxyServiceReport| {
            let (known, label) = (known?, &service.label);
            Some(rows_of(&known.services.get(&(*known.labels.get(label)?, label.clone()))?.report))
        };
        let more_rows = report
            .services
            .iter()
            .map(|service| rows_of(service).saturating_sub(old_rows(service).unwrap_or(0)));
        self.make_room(owner, (usize::from(known.is_none()), more_rows.sum()), (&key.1, id))?;

        self.reports += 1;
        let proxy = self.proxies.entry(key.clone()).or_default();
        let number = self.reports;
        let process = proxy.processes.entry(id).or_insert_with(|| ReportedProcess {
            began: number,
            served: number,
            ..Default::default()
        });
        let elapsed_ms = if process.missed_reviews < SILENT_FROM_REVIEWS {
            unix_ms.saturating_sub(process.reported_unix_ms)
        } else {
            0
        };
        let mut changed = BTreeSet::new();
        let updated = BTreeSet::from_iter(report.services.iter().map(|service| service.label.clone()));
        for service in report.services {
            let hash = ServiceHash::of(&service.service);
            let former = process.labels.insert(service.label.clone(), hash);
            let known = former.and_then(|former| process.services.remove(&(former, service.label.clone())));
            let (before, credited_ms) =
                known.map(|known| (total_of(&known.report), known.credited_ms)).unwrap_or_default();
            let total = total_of(&service);
            if service.is_registered || total.opened > 0 {
                self.metrics.admit(&service.service);
            }
            self.metrics.add_increase(&service.service, &before, &total);
            self.metrics.add_refusing(&service.service, service.refusing_ms.saturating_sub(credited_ms));
            let credited_ms = credited_ms.max(service.refusing_ms);
            process
                .services
                .insert((hash, service.label.clone()), ReportedService { report: service, credited_ms });
            changed.insert(hash);
        }
        // A service that goes on refusing has no change to report.
        for known in process.services.values_mut() {
            if known.report.refusal.is_some() && !updated.contains(&known.report.label) {
                known.credited_ms = known.credited_ms.saturating_add(elapsed_ms);
                self.metrics.add_refusing(&known.report.service, elapsed_ms);
            }
        }
        changed.extend(report.asked_in_vain.iter().filter_map(|label| process.labels.get(label)));
        let has_changed_state = process.began == number
            || process.phase != report.phase
            || process.missed_reviews >= SILENT_FROM_REVIEWS;
        (process.pid, process.version, process.phase) = (pid, report.version, report.phase);
        (process.problems, process.names, process.reported_unix_ms) =
            (report.problems, report.names, unix_ms);
        (process.asked_in_vain, process.missed_reviews) = (report.asked_in_vain, 0);
        if report.phase == ProxyPhase::Serving {
            process.served = number;
        }
        if has_changed_state {
            changed.extend(proxy.processes.values().flat_map(|process| process.labels.values()));
        }
        record_uses(self.recorder.as_ref(), &key, proxy, changed);
        Ok(())
    }

    /// Forgets the owner's oldest processes that no longer report, as far as that is needed. `spared` is the one that reports now.
    fn make_room(
        &mut self,
        owner: ProxyOwner,
        more: (usize, usize),
        spared: (&str, (u64, u32)),
    ) -> Result<(), ReportRefusal> {
        let fits = |records: &Self, only: Option<ProxyOwner>, limits: (usize, usize)| {
            let proxies = records.proxies.iter().filter(|((own, _), _)| only.is_none_or(|only| only == *own));
            let (count, rows) = (proxies.flat_map(|(_, proxy)| proxy.processes.values()))
                .fold(more, |(count, rows), process| (count + 1, rows + process.rows()));
            count <= limits.0 && rows <= limits.1
        };
        while more != (0, 0) && !(fits(self, Some(owner), USER_LIMITS) && fits(self, None, HOST_LIMITS)) {
            let own = self.proxies.iter().filter(|((own, _), _)| *own == owner);
            let all = own.flat_map(|(key, proxy)| {
                proxy.processes.iter().map(move |(id, process)| (key, *id, process))
            });
            let is_over = |process: &ReportedProcess| {
                process.missed_reviews >= SILENT_FROM_REVIEWS
                    || matches!(process.phase, ProxyPhase::Ended | ProxyPhase::Stopped)
            };
            let over = all.filter(|(key, id, process)| is_over(process) && (key.1.as_str(), *id) != spared);
            let (key, id, _) = over.min_by_key(|(.., process)| process.served).ok_or(ReportRefusal::Full)?;
            let key = key.clone();
            let proxy = self.proxies.get_mut(&key).expect("it was just found");
            proxy.processes.remove(&id);
            if proxy.processes.is_empty() {
                self.proxies.remove(&key);
            }
        }
        Ok(())
    }

    /// Call this at [`REVIEW_EVERY`]. Returns whether any proxy is left.
    pub(super) fn review(&mut self) -> bool {
        let mut has_forgotten = false;
        for (key, proxy) in &mut self.proxies {
            let mut changed = BTreeSet::new();
            for process in proxy.processes.values_mut() {
                process.missed_reviews += 1;
                if process.missed_reviews == SILENT_FROM_REVIEWS {
                    changed.extend(process.labels.values());
                }
            }
            record_uses(self.recorder.as_ref(), key, proxy, changed);
            let before = proxy.processes.len();
            proxy.processes.retain(|_, process| process.missed_reviews < FORGOTTEN_FROM_REVIEWS);
            has_forgotten |= proxy.processes.len() < before;
        }
        if has_forgotten {
            self.proxies.retain(|_, proxy| !proxy.processes.is_empty());
            let processes = self.proxies.values().flat_map(|proxy| proxy.processes.values());
            let reported = BTreeSet::from_iter(processes.flat_map(|process| process.labels.values()));
            self.metrics.retain(|service| reported.contains(&ServiceHash::of(service)));
        }
        !self.proxies.is_empty()
    }

    /// The addresses of the silent proxies.
    pub(super) fn silent(&self) -> BTreeSet<&str> {
        let silent =
            self.proxies.iter().filter(|(_, proxy)| proxy.runs().iter().any(|(.., is_silent)| *is_silent));
        silent.map(|((_, listen), _)| listen.as_str()).collect()
    }

    pub(super) fn proxies(&self) -> Vec<LocalProxy> {
        let mut listed = Vec::new();
        for ((_, listen), proxy) in &self.proxies {
            for (run, newest, is_silent) in proxy.runs() {
                // The kernel tells that sooner than the missing reports do.
                let has_exited =
                    newest.pid.map(|pid| kill(Pid::from_raw(pid), None) == Err(nix::Error::ESRCH));
                let silent = is_silent || has_exited == Some(true);
                let processes = proxy.processes.range((run, 0)..=(run, u32::MAX)).map(|(_, process)| process);
                let live = Vec::from_iter(processes.filter(|process| {
                    process.phase != ProxyPhase::Ended && process.missed_reviews < SILENT_FROM_REVIEWS
                }));
                let services = || newest.services.values().map(|known| &known.report);
                let is_in_use =
                    |service: &&ProxyServiceReport| listen != NAMES_PROXY || !service.instances.is_empty();
                let refusal =
                    |service: &ProxyServiceReport| Some((service.service.clone(), service.refusal.clone()?));
                let open = live
                    .iter()
                    .flat_map(|process| process.services.values())
                    .map(|known| total_of(&known.report).open);
                listed.push(LocalProxy {
                    listen: listen.clone(),
                    service: services()
                        .next()
                        .filter(|_| listen != NAMES_PROXY)
                        .map(|service| service.service.clone()),
                    version: newest.version.clone(),
                    pid: newest.pid,
                    silent,
                    has_exited: has_exited.filter(|_| silent),
                    reported_unix_ms: newest.reported_unix_ms,
                    open: open.fold(0, u64::saturating_add),
                    refusing: services().filter(is_in_use).filter_map(refusal).collect(),
                    problems: live.iter().flat_map(|process| process.problems.clone()).collect(),
                    names: newest.names.clone(),
                });
            }
        }
        listed
    }

    /// A row for each proxy and each instance of the service that the proxy has tried.
    pub(in crate::serve::callers) fn connections(
        &self,
        service: ServiceHash,
        unix_ms: u64,
    ) -> ConnectionRows {
        let mut sums: BTreeMap<u64, (ConnectionRow, ConnectionCounts)> = BTreeMap::new();
        for (key, proxy) in &self.proxies {
            for (process, is_live, is_silent) in proxy.with_liveness() {
                for report in process.reports_on(service) {
                    for instance in &report.instances {
                        let identity = format!("{key:?} {:?} {}", report.cluster, instance.address);
                        let (row, counts) =
                            sums.entry(xxhash_rust::xxh3::xxh3_64(identity.as_bytes())).or_default();
                        (row.proxy, row.cluster) =
                            (key.1.clone(), report.cluster.clone().unwrap_or_default());
                        (row.address, row.node, row.id) =
                            (instance.address.clone(), instance.node.clone(), instance.id.clone());
                        row.users = BTreeSet::from_iter(row.users.iter().chain(&instance.users))
                            .into_iter()
                            .take(USERS_MAX)
                            .cloned()
                            .collect();
                        row.is_silent |= is_silent;
                        // A proxy that hangs still has its connections.
                        let open = if is_live || is_silent { instance.counts.open } else { 0 };
                        counts.add(&ConnectionCounts { open, ..instance.counts.clone() });
                    }
                }
            }
        }
        let finish = |(row, counts): (ConnectionRow, ConnectionCounts)| ConnectionRow {
            open: counts.open,
            opened: counts.opened,
            failed_attempts: counts.failed_attempts,
            server_resets: counts.server_resets,
            proxy_resets: counts.proxy_resets.into_iter().collect(),
            error_age_ms: counts.last_error_unix_ms.map(|at| unix_ms.saturating_sub(at)),
            ..row
        };
        sums.into_iter().map(|(number, sum)| (number, finish(sum))).collect()
    }

    pub(super) fn expose(&self, out: &mut Exposition) {
        let runs = Vec::from_iter(self.proxies.values().flat_map(ReportedProxy::runs));
        for (state, is_silent) in [("running", false), ("silent", true)] {
            out.labelled(
                "shoal_proxies",
                &[("state", state)],
                runs.iter().filter(|run| run.2 == is_silent).count(),
            );
        }
        let live =
            self.proxies.values().flat_map(ReportedProxy::with_liveness).filter(|(_, is_live, _)| *is_live);
        let services = live.flat_map(|(process, ..)| process.services.values());
        self.metrics
            .expose(services.map(|known| (known.report.service.as_str(), total_of(&known.report).open)), out);
    }
}

/// Brings a proxy's rows for these services in the callers' table up to date.
fn record_uses(
    recorder: Option<&CallerRecorder>,
    ((uid, address), listen): &(ProxyOwner, String),
    proxy: &mut ReportedProxy,
    services: BTreeSet<ServiceHash>,
) {
    let Some(recorder) = recorder.filter(|_| !services.is_empty()) else { return };
    let mut uses: BTreeMap<(ServiceHash, String), (ProxyUse<'_>, bool)> = BTreeMap::new();
    let unheard_for =
        REVIEW_EVERY * proxy.processes.values().map(|process| process.missed_reviews).min().unwrap_or(0);
    let mut watches = std::mem::take(&mut proxy.watches);
    for (process, is_live, _) in proxy.with_liveness() {
        let is_serving = is_live && process.phase == ProxyPhase::Serving;
        for (hash, report) in
            services.iter().flat_map(|hash| process.reports_on(*hash).map(|report| (*hash, report)))
        {
            let (cluster, total) = (report.cluster.as_deref().unwrap_or_default(), total_of(report));
            let first = ProxyUse {
                service: &report.service,
                cluster,
                listen,
                uid: *uid,
                address: *address,
                attempts: 0,
                has_returned: None,
            };
            let (usage, is_current) = uses.entry((hash, cluster.to_owned())).or_insert((first, false));
            usage.attempts =
                usage.attempts.saturating_add(total.opened).saturating_add(total.failed_attempts);
            // A proxy of names also follows those that nobody has asked for since its start.
            let is_wanted = listen != NAMES_PROXY
                || !report.instances.is_empty()
                || process.asked_in_vain.contains(&report.label);
            if is_serving && (report.is_returned || is_wanted) {
                usage.has_returned = usage.has_returned.max(Some(report.is_returned));
            }
            *is_current |=
                (is_live && total.open > 0) || (is_serving && !report.is_returned && listen != NAMES_PROXY);
        }
    }
    for (key, (usage, is_current)) in uses {
        recorder.record_proxy(&usage);
        if is_current {
            watches.entry(key).or_insert_with(|| recorder.keep_proxy_current(&usage));
        } else if let Some(watch) = watches.remove(&key) {
            watch.end(unheard_for);
        }
    }
    proxy.watches = watches;
}
